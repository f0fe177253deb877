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
