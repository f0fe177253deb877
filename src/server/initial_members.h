/*
 * initial_members.h - stops a new member of `t4 etcd` whose --initial-cluster is split among
 * several databases.
 *
 * Members whose stores differ each create a database.  If they start together, none finds another
 * running before it does that.  So each keeps asking the others, until most have joined it.
 *
 * Threads: the main thread.  The checks run on one of their own.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_INITIAL_MEMBERS_H
#define SERVER_INITIAL_MEMBERS_H

#include "api/peer/network.h"
#include "server/options.h"

/* Takes the name and the address of the next other member.  *rest starts as `initial_cluster`. */
bool initial_members_next(const struct run_options *o, const char **rest,
                          struct listed_server *out);

/* Call this before the server registers.  If it never has, the checks are due from now on. */
t4_status initial_members_note(const struct run_options *o, struct error *error);

struct initial_members_options {
    const struct run_options *options;
    struct roster *roster;
    struct network *network;
    void (*fatal)(void *arg, const struct error *why); /* it ends the process */
    void *arg;
};

struct initial_members;
/* NULL: no checks are due. */
struct initial_members *initial_members_watch(const struct initial_members_options *o);
void initial_members_free(struct initial_members *w); /* accepts NULL */

#endif
