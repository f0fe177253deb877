/*
 * forgotten.h - the object `probe/forgotten-ID`: a server says that it has carried out `t4 forget`.
 *
 * Pure functions, any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_FORGOTTEN_H
#define FORMAT_FORGOTTEN_H

#include "format/objects.h"

#define FORGOTTEN_PREFIX "probe/forgotten-"
#define FORGOTTEN_KEY_BYTES (sizeof FORGOTTEN_PREFIX + 16)

struct forgotten_report {
    uint64_t lineage, member_id;
    uint64_t number; /* of the request that it is about */
    char name[ADDRESS_BYTES];
    /* Why its log or its engine still has that past.  Empty: neither has. */
    char problem[512];
    /* Waiting does not help.  Store: a branch kept some of that past.  Server: the problem lasts. */
    bool is_pinned;
    /* Other files that may have old values: their number, and the names that fit. */
    uint64_t n_unapplied;
    char unapplied[1024];
};

void forgotten_key(char key[FORGOTTEN_KEY_BYTES], uint64_t member_id);
bool forgotten_key_parse(struct t4_slice key, uint64_t *member_id);
void forgotten_encode(struct buffer *out, const struct forgotten_report *r);
/* Returns OK, CORRUPT, or UNSUPPORTED: a newer version wrote it. */
t4_status forgotten_decode(struct t4_slice text, struct forgotten_report *r);

#endif
