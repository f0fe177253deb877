/*
 * check_message_int.h - the bytes by which the servers of a cluster check each other.
 *
 * They begin like the protocol's messages (peer_message_int.h), with kinds that it does not
 * know.  A later version may add kinds and fields; this one ignores them.  Pure functions.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_CHECK_MESSAGE_INT_H
#define NODE_CHECK_MESSAGE_INT_H

#include "data/mvcc/digest.h"

#define CHECK_VOTES_MAX 32u

enum check_kind {
    CHECK_WISH =
        16,         /* to the leader: ask for the entries after `after`, or if 0, sweep */
    CHECK_QUESTION, /* from the leader: what to hash, and its own hash */
    CHECK_ANSWER,   /* to the leader: the sender's hash, if it can tell */
    CHECK_TALLY /* from the leader: the question again with all hashes, which differ */
};

struct check_vote {
    uint64_t server, hash;
};

struct check_message {
    enum check_kind kind;
    bool is_urgent;    /* WISH: the sender serves no clients until a sweep agrees */
    bool is_overtaken; /* ANSWER: a compaction or a flush came first, so ask again */
    uint64_t id, generation;
    uint64_t took_ns; /* ANSWER */
    /* The subject: a slice, or if its bounds are empty, entries after + 1 to slice.index. */
    uint64_t after;
    struct digest_slice slice;
    uint32_t n_votes;
    struct check_vote vote[CHECK_VOTES_MAX];
};

static inline bool
check_is_of_slice(const struct check_message *m)
{
    return m->slice.lo.len > 0;
}

/* Replaces the buffer's content. */
void check_message_encode(struct buffer *out, const struct check_message *m);
/* The bounds point into `bytes`.  Returns OK, CORRUPT or UNSUPPORTED. */
t4_status check_message_decode(struct t4_slice bytes, struct check_message *out);

#endif
