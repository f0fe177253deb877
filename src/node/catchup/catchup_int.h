/*
 * catchup_int.h - copies a peer's engine and log, when the store cannot supply them.
 *
 *   catchup_switch.c   the staged files; puts a complete copy in place when the node opens
 *   catchup_source.c   sends this server's data
 *   catchup_receive.c  fetches a peer's data
 *   catchup.c          decides when to copy, and from whom
 *
 * A copy is what the source would find on its own disk after a crash, without its uncommitted
 * entries.  So any server can be the source, and a change of leader does not disturb it.
 *
 * Invariants
 *  (1) A copy holds only committed entries.
 *  (2) Its log has every entry above the chain's end, so its owner can upload and lead.
 *  (3) The receiver's log is untouched until the copy is durable.  The new log then gets its
 *      promise, and its entries that continue the copy.
 *
 * `lock` is a leaf.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_CATCHUP_INT_H
#define NODE_CATCHUP_INT_H

#include "base/units.h"
#include "node/catchup/catchup_message_int.h"
#include "node/cluster.h"
#include "node/core/core_int.h"

#define CATCHUP_SILENCE_NS (30 * SECOND) /* either side then gives up */

struct copy_request {
    uint64_t peer; /* 0: none */
    struct buffer message;
};

struct catchup {
    struct core *core;
    struct lazy_thread source, receiver;
    struct copy_session *sessions; /* [source] one for each peer that copies from here */
    uint64_t failed_peer, pause_ns, retry_ns; /* [receiver] after a copy that broke off */
    _Atomic bool needs_room;                  /* an engine that was set aside must go */

    struct mutex lock; /* protects the rest */
    struct condition arrived;
    struct copy_request request[NODE_SERVERS_MAX];
    uint64_t peer, id, number; /* the part that the receiver waits for */
    struct buffer part;
    bool is_copying, is_fetching; /* from a peer; from the store.  Never both */
    uint32_t failed_fetches;      /* in a row */
    uint64_t behind_until_ns; /* the leader has just said that it lacks what we need */
    uint64_t store_until_ns;  /* the store has just answered */
    char state[400];          /* for people; or empty */
};

/* catchup_switch.c */
struct staged_log {
    struct wal *wal;
    struct wal_group group;
    uint64_t last, last_term;
    int64_t last_revision;
};
/* Opens or creates it, and ends it after d->last at the latest. */
t4_status staged_log_open(struct core *c, const struct copy_description *d,
                          struct staged_log *out, struct error *error);
[[nodiscard]] t4_status staged_log_add(struct staged_log *s, struct t4_slice entry,
                                       struct error *error);
[[nodiscard]] t4_status staged_log_sync(struct staged_log *s, struct error *error);
void staged_log_close(struct staged_log *s);
/* Declares the staged files complete. */
[[nodiscard]] t4_status catchup_stage(struct core *c, const struct copy_description *d,
                                      struct error *error);
void catchup_discard(struct core *c);
/* Before the engine, the log and the store's memory are opened. */
[[nodiscard]] t4_status catchup_switch(struct core *c, struct error *error);

/* catchup_source.c */
/* False: the peer is not connected. */
bool catchup_send(struct catchup *k, uint64_t peer, struct t4_slice message);
uint64_t catchup_source_turn(void *catchup);
void catchup_source_close(struct catchup *k);

/* catchup_receive.c */
/*
 * Stages a copy that reaches entry `least`.  NOTFOUND: the peer has not offered one.  NOSPACE:
 * *lacking says how many more bytes it needs, if that is known.
 */
t4_status catchup_receive(struct catchup *k, uint64_t peer, uint64_t least,
                          uint64_t *lacking, struct error *error);

/* catchup.c */
void catchup_init(struct catchup *k, struct core *c);
void catchup_start(struct catchup *k);
void catchup_stop(struct catchup *k); /* after the store was cancelled */
void catchup_free(struct catchup *k);
/* False: it is not one of our messages. */
bool catchup_deliver(struct catchup *k, uint64_t peer, struct t4_slice message);
/*
 * The log thread brackets a follower's fetch from the store with these.  False: leave the store
 * alone, because waiting for it would keep this server from voting.
 */
bool catchup_begin_fetch(struct catchup *k);
void catchup_end_fetch(struct catchup *k, bool is_done);
/* Replaces the text if a copy is under way, or has failed. */
void catchup_explain(struct catchup *k, char *out, size_t size);

#endif
