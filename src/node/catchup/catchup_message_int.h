/*
 * catchup_message_int.h - the messages by which a server copies a peer's data.  Pure functions.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_CATCHUP_MESSAGE_INT_H
#define NODE_CATCHUP_MESSAGE_INT_H

#include "format/objects.h"

/* The receiver asks for each part by its number.  The parts come in this order. */
enum catchup_kind {
    CATCHUP_ASK = 48, /* number 0 begins a copy; its body says what the copy must reach */
    CATCHUP_CLOSE,    /* from either side; a source's body says why */
    CATCHUP_OFFER,    /* the copy's description */
    CATCHUP_RECORDS,  /* of the engine, as mvcc_export_next() writes them */
    CATCHUP_ENTRIES,  /* of the log, as segment_entry_append() writes them */
    CATCHUP_END       /* the description again, now complete */
};

struct catchup_message {
    enum catchup_kind kind;
    uint64_t id, number; /* of the copy; of the part */
    struct t4_slice body;
};

/* A text record, which the receiver also stores beside a complete copy. */
struct copy_description {
    uint64_t cluster_id, lineage, generation;
    uint32_t data_format;
    uint64_t flushed, hash; /* of the engine */
    uint64_t base, last;    /* the log has the entries base + 1 to last */
    uint64_t bytes;         /* of both, roughly */
    /* What the source remembers of the store */
    uint64_t lock_counter, manifest_counter;
    struct chain_floor place;
    struct era_list eras; /* as of `last`; empty in older formats */
    /* The receiver's */
    uint64_t last_term;
    bool saves_log;    /* its old log may have writes that the cluster has given up */
    bool is_switching; /* its old files may be gone */
};

/* Replaces the buffer's content.  The caller may append to the body. */
void catchup_message_encode(struct buffer *out, const struct catchup_message *m);
/* False: it is another message, or malformed. */
bool catchup_message_decode(struct t4_slice bytes, struct catchup_message *out);
void copy_description_append(struct buffer *out, const struct copy_description *d);
bool copy_description_decode(struct t4_slice text, struct copy_description *out);

#endif
