/*
 * restore.h - takes a running database back to an earlier moment.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_RESTORE_H
#define NODE_RESTORE_H

#include "data/checkpoint/moment.h"
#include "node/node.h"

struct node_restore_request {
    struct history_moment moment; /* zeros: the present */
    bool with_users;              /* also restore users and roles */
    int64_t min_revision;         /* the new revision is at least this */
    int64_t if_revision; /* not 0: fail with PRECONDITION unless this is the newest one */
    struct origin origin;
    /*
     * May be NULL.  Runs within the commit role, before the restore begins and again just
     * before it takes effect.  Returning false refuses it with DENIED.
     */
    bool (*admit)(void *arg, struct evaluation *e);
    /*
     * May be NULL.  Asked on any thread, often, and for the last time just before the restore
     * takes effect.  True ends it with TIMEOUT.
     */
    bool (*is_abandoned)(void *arg);
    /* May be NULL.  Changes the system records that the database will continue with. */
    void (*edit)(void *arg, struct system_records *records);
    void *arg;
    /* May be NULL.  Runs before edit(), and also sees the records that are being replaced. */
    void (*review)(void *arg, struct system_records *present,
                   struct system_records *next);
    void *review_arg;

    /* Required on a mirror, and refused elsewhere: the record to continue with. */
    const struct mirror_record *mirror;
    /* May replace `moment` on a mirror.  Its revision is kept, and must be above ours. */
    struct foreign_state *foreign;
};

struct node_restored {
    struct history_point point; /* the moment that was restored */
    int64_t previous;           /* the last revision before: restore it to undo */
    int64_t revision;           /* the new revision, which is also the compacted one */
};

/*
 * Blocks until the node serves the restored state.  Call it on a thread that may wait and
 * has no open reader.  UNKNOWN means that the restore may have happened.  After any other
 * error it has not: INVALID (the moment, the users, the data format), BUSY (another restore
 * is running), UNAVAILABLE (this server does not lead), TIMEOUT (it was abandoned, or has
 * held up a cluster's writes for too long), and the store's errors.
 */
t4_status node_restore(struct node *n, const struct node_restore_request *request,
                       struct node_restored *out, struct error *error);

struct node_restore_view {
    bool is_running;
    bool holds_writes;
    uint64_t began_ms; /* since 1970 */
    int64_t revision;  /* that it brings back; 0: not known yet */
};
/* Any thread; does not block. */
void node_restore_look(struct node *n, struct node_restore_view *out);

/*
 * Makes a checkpoint now if at least `bytes` of uploaded log are in none.  Waits for it up
 * to timeout_ns, and does not report a failure.
 */
void node_checkpoint(struct node *n, uint64_t bytes, uint64_t timeout_ns);
/* As checkpointer_forget(), if this server has a checkpointer. */
void node_forget(struct node *n, const struct forgetting *request);

#endif
