/*
 * branch_limits.h - the objects that keep branches within their limits.
 *
 * Both are text records (format/text.h).  All releases ignore probe/, so every data format may
 * have them.  Pure functions, any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_BRANCH_LIMITS_H
#define FORMAT_BRANCH_LIMITS_H

#include "format/branches.h"

/* Of one database or branch. */
#define ENDPOINT_ADDRESSES_MAX 8u
#define ENDPOINT_CERTIFICATES_MAX 16u
#define ENDPOINT_LIMITS_TEXT "at most 8 addresses and 16 certificate names"

/* --- branches that a standby keeps although the primary has removed them ------------- */

/*
 * Values of until_ms in a READY line.  Older releases take them for the last day of the year 9999.
 * The first is for a branch whose children live on, and the second covers all below it too.
 */
#define UNTIL_REMOVED UINT64_C(253402214400000)
#define UNTIL_ALL_REMOVED (UNTIL_REMOVED + 1)

static inline bool
branch_was_removed(const struct branch_line *line)
{
    return line->state == BRANCH_READY &&
           (line->until_ms == UNTIL_REMOVED || line->until_ms == UNTIL_ALL_REMOVED);
}

/* --- what a fleet's database and its branches use of its quota ----------------------- */

#define SIZES_KEY "probe/sizes"

struct branch_size {
    struct branch_folder folder;
    uint64_t revision; /* at which it was measured */
    uint64_t base;     /* its size at the fork; 0: main, or not measured yet */
    uint64_t added;
};

/* `sizes` holds an array of struct branch_size.  A failure leaves it empty. */
void branch_sizes_encode(struct buffer *out, const struct buffer *sizes);
t4_status branch_sizes_decode(struct t4_slice text, struct buffer *sizes);

/* --- the certificate names that a server has ever bound ------------------------------ */

#define BOUND_NAMES_FILE "bound-names"
#define BOUND_NAMES_KEY "probe/" BOUND_NAMES_FILE
#define COMMON_NAME_MAX 256u

/* Start with zeros. */
struct text_set {
    char **name; /* sorted */
    size_t n, encoded_bytes;
};

bool text_set_has(const struct text_set *s, const char *name);
/* Returns false if it was there. */
bool text_set_add(struct text_set *s, const char *name);
void text_set_free(struct text_set *s);
void text_set_encode(struct buffer *out, const struct text_set *s);
/* Adds the record's names to *s. */
t4_status text_set_decode(struct t4_slice text, struct text_set *s);

#endif
