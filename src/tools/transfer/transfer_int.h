/*
 * transfer_int.h - shared by the readers and writers.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef TRANSFER_TRANSFER_INT_H
#define TRANSFER_TRANSFER_INT_H

#include <jansson.h>

#include "data/sort/sort.h"
#include "tools/transfer/draft.h"

#define NDJSON_TYPE "t4-export"
#define NDJSON_FORMAT 1

/* By etcd's number.  PERMISSION_CALL is "call". */
#define PERMISSION_NAMES                                                                 \
    {                                                                                    \
        "read", "write", "readwrite"                                                     \
    }

static inline void
show_progress(const struct transfer *t, const char *step, uint64_t done, uint64_t all)
{
    if (t->options.progress != NULL)
        t->options.progress(t->options.arg, step, done, all);
}

/* Empty unless it is a string. */
static inline struct t4_slice
slice_of_json(const json_t *string)
{
    return json_is_string(string)
               ? slice_of(json_string_value(string), json_string_length(string))
               : slice_str("");
}

/* --- draft.c ------------------------------------------------------------------------ */

/* A sort key that groups equal keys, with the highest stamp first.  Overwrites *out. */
struct t4_slice newest_first(struct buffer *out, struct t4_slice key, uint64_t stamp);
/* Decodes it into *key and *stamp.  True if that changes *key. */
bool newest_first_next(struct t4_slice encoded, struct buffer *key, uint64_t *stamp);

/* --- ndjson_read.c ------------------------------------------------------------------ */

t4_status ndjson_read(struct draft *d, FILE *in, struct error *error);

#endif
