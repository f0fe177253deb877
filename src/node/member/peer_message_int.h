/*
 * peer_message_int.h - the bytes that the servers of a cluster exchange.
 *
 * A message is a counted header of varints, followed by counted log entries. A later
 * version may add kinds and header fields; this one ignores them. Pure functions.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_PEER_MESSAGE_INT_H
#define NODE_PEER_MESSAGE_INT_H

#include "base/buffer.h"
#include "format/objects.h"
#include "log/replication/replication.h"

/* What the manifest says the store has given up. */
struct given_up {
    uint64_t index;            /* the log up to here */
    struct forgetting request; /* zeros unless it `is_unlisted` */
};

/* What a server tells its peers besides the protocol. */
struct peer_news {
    uint64_t generation;
    uint32_t data_format; /* of the database, as far as it knows */
    bool accepts;         /* it leads and takes requests */
    bool is_filling;      /* it still needs the checkpoint that it started from */
    bool lacks_store;     /* it leads, and cannot upload */
    bool paces;           /* its watchers can follow only watch_rate writes a second */
    uint64_t watch_rate;
    uint64_t covered;         /* a checkpoint holds the log up to here */
    struct chain_floor place; /* the end of the chain */
    bool gives_up;            /* the next member counts */
    struct given_up given_up;
    /* What the store has lost. The text belongs to the sender, or to the message. */
    bool lacks_history, lacks_recovery;
    struct t4_slice lost;
    uint64_t stored_revision; /* with msg.yields: at the end of the chain */
    /* With DATA_FORMAT_ERAS.  The list is sent only to a peer that has shown another tag. */
    uint64_t era_tag;
    struct t4_slice eras; /* encoded, as of entry `applied`; or empty */
    uint64_t applied;
};

struct peer_message {
    struct cluster_msg msg;
    struct peer_news news;
    struct t4_slice entries; /* each as segment_entry_append() writes it */
};

/* Replaces the buffer's content with the header. The caller appends the entries. */
void peer_message_begin(struct buffer *out, const struct cluster_msg *msg,
                        const struct peer_news *news);

/* Derives msg.last and msg.run from the entries. Returns OK, CORRUPT or UNSUPPORTED. */
t4_status peer_message_decode(struct t4_slice bytes, struct peer_message *out);

#endif
