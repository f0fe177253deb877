/*
 * uploads.h - proves to a reader that the store has every acknowledged write.
 *
 * A cluster or an asynchronous server acknowledges a write before it uploads it, and in the store
 * an idle leader looks like a dead one.  So a reader asks through the object UPLOADS_KEY.  Each
 * request has a number.  The leader reads it, uploads what it has acknowledged, and then writes
 * that it has answered that number.
 *
 * The answer to any request that is newer than the reader's first read is a proof, whoever made
 * that request.  So the leader also asks itself regularly, for readers that may not write.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef OBJECTLOG_UPLOADS_H
#define OBJECTLOG_UPLOADS_H

#include "base/units.h"
#include "log/objectlog/hosted.h"

#define UPLOADS_KEY PROBE_PREFIX "uploads"
#define UPLOADS_LOOK_NS (10 * SECOND) /* between a leader's reads of that object */
#define UPLOADS_IDLE_LOOK_NS                                                             \
    (60 * SECOND) /* at most, if a host has many idle databases */
#define UPLOADS_UNASKED_NS (300 * SECOND)

struct uploads_record {
    uint64_t asked, answered;
    uint64_t index; /* the chain had this entry at the last answer */
    /* Not stored: */
    enum { UPLOADS_INTACT, UPLOADS_MISSING, UPLOADS_UNREADABLE } found;
    struct t4_object_info version;
};

/* Each makes one request.  A missing or unreadable object reads as zeros. */
t4_status uploads_read(struct object_store *store, uint64_t timeout_ns,
                       struct uploads_record *out, struct error *error);
/* Replaces the version that was read.  PRECONDITION: it has changed. */
[[nodiscard]] t4_status uploads_write(struct object_store *store, uint64_t timeout_ns,
                                      const struct uploads_record *r,
                                      struct error *error);

/* True if the lock's holder may have acknowledged writes that the store lacks. */
bool lock_allows_late_uploads(const struct lock_object *l);

/*
 * Waits until the store has every write that was acknowledged before the call.  It goes by the
 * lock that `c` has read last, and sends no request if that suffices.  The chain then reaches at
 * least *index, which may be 0; open the log again to read it.  PRECONDITION: no leader has
 * answered.  The caller adds the hint, which says how to accept the older state.
 */
t4_status objectlog_await_uploads(struct objectlog *c, objectlog_waiting_fn *waiting,
                                  void *arg, uint64_t *index, struct error *error);

/* The same in two steps, so that the waits for many leaders overlap.  Start with zeros. */
struct uploads_request {
    uint64_t number; /* of the first request that is newer than we are; 0: unknown */
    bool is_read_only;
};
/* Makes the request.  If it cannot, the second step tries again and reports the failure. */
void objectlog_request_uploads(struct objectlog *c, struct uploads_request *request);
/* The leader's time to answer counts from `since_ns`.  It looks for the answer even after that. */
t4_status objectlog_await_request(struct objectlog *c, struct uploads_request request,
                                  uint64_t since_ns, objectlog_waiting_fn *waiting,
                                  void *arg, uint64_t *index, struct error *error);

#endif
