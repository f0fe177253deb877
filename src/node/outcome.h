/*
 * outcome.h - finds out from this server's log what became of a write that it forwarded.
 *
 * The write gets an id, which the leader logs with its entry.  Only the leader of one term may
 * do so, and only until it has logged a *cutoff* for that id.  So the write has taken effect if
 * its entry is committed, and never will if a later term or the cutoff is committed first (I19).
 *
 * Threads: any, but one at a time for each write.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_OUTCOME_H
#define NODE_OUTCOME_H

#include "node/node.h"

struct timer;

#define OUTCOME_HIDDEN_MESSAGE "forwarded writes may end with an unknown outcome"

enum outcome_state {
    OUTCOME_PENDING,
    OUTCOME_COMMITTED,
    OUTCOME_NO_EFFECT, /* so it may be sent again, with a new id */
    OUTCOME_HIDDEN     /* this server has skipped a part of the log */
};

struct outcome {
    struct write_id id; /* [const] */

    /* The rest is private to the node, under outcomes.lock. */
    struct node_request *request;
    struct outcome *next;
    struct timer *timer;
    enum outcome_state state;
    uint64_t index;                     /* the state holds once this entry is published */
    int64_t revision;                   /* after the write's entry */
    int64_t revision_before, compacted; /* before it */
    int64_t lease, ttl;                 /* that it granted, or has only begun to revoke */
    bool has_response, is_building;
};

/*
 * Gives the write an id for the leader of `term`.  Call it before sending.  The request's
 * arguments must stay valid, and its response belongs to the node, until node_outcome_end().
 * False: the data format has no ids.
 */
bool node_outcome_begin(struct node *n, struct outcome *o, struct node_request *r,
                        uint64_t term);
/* After OUTCOME_PENDING, the timer fires when it is worth asking again. */
enum outcome_state node_outcome_look(struct node *n, struct outcome *o,
                                     struct timer *timer);
/*
 * Rebuilds the response of a committed write, which may block.  OUTCOME_PENDING: it is a
 * revocation that takes several entries, and the last one is still to come.
 */
enum outcome_state node_outcome_respond(struct node *n, struct outcome *o);
/* Discards the response, unless `keeps_response`. */
void node_outcome_end(struct node *n, struct outcome *o, bool keeps_response);

#endif
