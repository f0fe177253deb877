/*
 * process.c - see process_int.h. README.md has the format.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/peer/process_int.h"

void
process_encode(struct buffer *out, const struct process_info *p)
{
    buffer_append_u64(out, p->id);
    buffer_append_u64(out, p->age_ms);
    buffer_append_u64(out, p->term);
    buffer_append_u64(out, p->outranks);
    buffer_append_u8(out, p->is_starting);
    buffer_append_counted(out, slice_str(p->name));
    buffer_append_counted(out, slice_str(p->host));
    buffer_append_counted(out, slice_str(p->port));
}

/* `out` is all zeros. */
static bool
read_text(struct byte_reader *r, char *out, size_t size)
{
    struct t4_slice text = reader_counted(r);

    if (r->bad || text.len >= size)
        return false;
    if (text.len > 0)
        memcpy(out, text.data, text.len);
    return true;
}

bool
process_decode(struct byte_reader *r, struct process_info *out)
{
    memset(out, 0, sizeof *out);
    out->id = reader_u64(r);
    out->age_ms = reader_u64(r);
    out->term = reader_u64(r);
    out->outranks = reader_u64(r);
    out->is_starting = reader_u8(r) != 0;
    return read_text(r, out->name, sizeof out->name) &&
           read_text(r, out->host, sizeof out->host) &&
           read_text(r, out->port, sizeof out->port);
}
