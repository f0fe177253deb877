/*
 * standby.h - what each server of a standby runs beside its nodes: the election of one copier,
 * and that copier's rounds.
 *
 * Any thread may call these.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef STANDBY_STANDBY_H
#define STANDBY_STANDBY_H

#include "node/standby.h"

struct standby_options {
    struct env *env;
    const struct settings *set;
    struct object_store *store; /* this site's; it outlives the standby, as `set` does */
    const char *source_url;
    /* Called until it succeeds, because a standby must start while the primary is down. */
    t4_status (*open_source)(void *arg, const char *url, struct object_store **out,
                             struct error *error);
    void *arg;
};

struct standby;
struct standby *standby_start(const struct standby_options *options);
/* Ends the copying, and lets another server take it over at once.  Both accept NULL. */
void standby_stop(struct standby *s);
void standby_free(struct standby *s);

/* A fleet's databases are copied once its catalog runs.  Stop the standby before that catalog. */
struct catalog;
void standby_set_catalog(struct standby *s, struct catalog *c);
/* For node_options.standby. */
struct node_standby *standby_for_nodes(struct standby *s);
/* Waits briefly.  BUSY: the store has no database yet or does not answer, and *error says why. */
t4_status standby_wait_for_copy(struct standby *s, struct error *error);

/* For a command.  The lag is as of now.  NOTFOUND: no copier has run. */
t4_status standby_read_report(struct env *env, struct object_store *store,
                              uint64_t timeout_ns, struct standby_report *out,
                              struct error *error);

#endif
