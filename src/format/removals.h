/*
 * removals.h - probe/removed: the branches that a database has removed last.  Pure functions.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_REMOVALS_H
#define FORMAT_REMOVALS_H

#include "base/buffer.h"

#define REMOVED_MAX 1024u

struct removed_ids {
    uint64_t id[REMOVED_MAX]; /* oldest first */
    size_t n;
};

void removed_ids_encode(struct buffer *out, const struct removed_ids *r);
/* After a failure, the list is empty. */
bool removed_ids_decode(struct t4_slice text, struct removed_ids *out);

#endif
