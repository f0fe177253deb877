/*
 * scrub_record.h - what the scrub remembers in the store, and a server on its disk.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_SCRUB_RECORD_H
#define FORMAT_SCRUB_RECORD_H

#include "base/buffer.h"

/* All releases ignore probe/, so every data format may have this object. */
#define SCRUB_KEY "probe/scrub"
#define SCRUB_KEY_BYTES 128
#define SCRUB_SUSPECTS_MAX 64u

/* Only a hint: nothing counts as lost because of it. */
struct scrub_record {
    uint64_t finished_ms;        /* when everything was last read; 0: never */
    char after[SCRUB_KEY_BYTES]; /* the current pass has read up to this key */
    uint32_t n;
    char suspect[SCRUB_SUSPECTS_MAX][SCRUB_KEY_BYTES];
};

enum loss_level {
    LOSS_NONE,
    LOSS_OF_HISTORY, /* only the past or a branch needs the objects */
    LOSS_OF_RECOVERY /* a server with an empty disk needs them */
};

/* What a database's store is known to have lost. */
struct store_loss {
    enum loss_level level;
    char what[240];
};

void scrub_record_encode(struct buffer *out, const struct scrub_record *r);
void store_loss_encode(struct buffer *out, const struct store_loss *l);
/* After a failure, these leave zeros. */
t4_status scrub_record_decode(struct t4_slice text, struct scrub_record *r);
t4_status store_loss_decode(struct t4_slice text, struct store_loss *l);

#endif
