/*
 * first_start.h - keeps a server from serving an empty or a stale database by accident.
 *
 * `t4 run` continues from whatever its store has.  Tools that manage etcd expect that an empty
 * data directory means a new member, so `t4 etcd` checks their flags against the store first.
 * sql-like-docs/ref/t4-etcd.md has the table of cases.
 *
 * Threads: the main thread, before the node opens.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_FIRST_START_H
#define SERVER_FIRST_START_H

#include "server/peers.h"

/* For every server.  INVALID: serving would hide etcd's data in the directory. */
t4_status first_start_refuse_etcd(const struct run_options *o, struct error *error);

/* Tells the first start of `t4 etcd` which store holds the directory's database. */
t4_status first_start_note_store(const struct run_options *o, struct object_store *store,
                                 struct error *error);

/* Ignores --mirror if the directory already belongs to a member of a cluster. */
void first_start_drop_mirror(struct run_options *o);

struct first_start {
    struct run_options *options; /* loses the flags that were meant for another start */
    struct object_store *store;
    struct peers *peers; /* NULL for a single server */
    void (*show_wait)(void *arg, const char *reason);
    void *arg;
};

/* After these errors, the first start waits and tries again. */
static inline bool
first_start_retries(t4_status st)
{
    return st == T4_E_BUSY || st == T4_E_UNAVAILABLE || st == T4_E_TIMEOUT ||
           st == T4_E_UNKNOWN || st == T4_E_PRECONDITION;
}

/* For `t4 etcd`.  It may wait, and asks the store only if the directory is new. */
t4_status first_start_admit(const struct first_start *f, struct error *error);
/* Call this once the node is open. */
void first_start_finish(const struct run_options *o);

#endif
