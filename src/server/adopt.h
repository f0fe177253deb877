/*
 * adopt.h - `t4 etcd --adopt-store`: continues a database whose servers are all lost.
 *
 * The flag stays in kubeadm's manifests.  Months later, a member may lose its disk while the
 * others are switched off, and must not adopt the store again.  So each value of the flag works
 * once, and the object `adopted` has a line for each used one.
 *
 * Threads: the main thread.  Every step can be repeated.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_ADOPT_H
#define SERVER_ADOPT_H

#include "server/first_start.h"

/* A missing list reads as an empty one. */
t4_status adopt_read_servers(const struct first_start *f, struct server_list *list,
                             struct t4_object_info *info, struct error *error);
/* Frees the lock and removes all members.  INVALID: a leader lives, or the word was used. */
t4_status adopt_store(const struct first_start *f, struct error *error);
t4_status adopt_use_up_word(const struct first_start *f, struct error *error);
/* Read and extend the object `adopted` of f->store. */
t4_status adopt_find_line(const struct first_start *f, const char *line, bool *is_found,
                          struct error *error);
t4_status adopt_add_line(const struct first_start *f, const char *line,
                         struct error *error);

#endif
