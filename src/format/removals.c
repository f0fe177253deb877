/*
 * removals.c - see removals.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/removals.h"

#include "format/text.h"

#define KIND "t4-removed"
#define FORMAT 1

void
removed_ids_encode(struct buffer *out, const struct removed_ids *r)
{
    text_begin(out, KIND, FORMAT);
    text_u64(out, "lines", r->n);
    for (size_t i = 0; i < r->n; i++)
        text_hex(out, "id", r->id[i]);
    text_end(out);
}

bool
removed_ids_decode(struct t4_slice text, struct removed_ids *out)
{
    struct text_reader in;
    unsigned format;

    text_open(&in, text, KIND, &format);
    out->n = 0;
    for (uint64_t n = text_read_u64(&in, "lines"); out->n < n && out->n < REMOVED_MAX;)
        out->id[out->n++] = text_read_hex(&in, "id");
    if (text_verdict(&in, format, FORMAT) == T4_OK)
        return true;
    out->n = 0;
    return false;
}
