/*
 * unfinished.h - the system record that a change of several entries keeps until it has ended.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_UNFINISHED_H
#define FORMAT_UNFINISHED_H

#include "base/buffer.h"

#define UNFINISHED_KEY "unfinished"

struct unfinished {
    struct t4_slice operation; /* its name */
    int64_t began;             /* after this revision */
    bool is_limited;
    struct t4_slice user, caller, request;
};

void unfinished_encode(struct buffer *out, const struct unfinished *u);
/* The slices point into the value. */
bool unfinished_decode(struct t4_slice value, struct unfinished *out);

#endif
