/*
 * ages.c - encodes and decodes the record t4-ages.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/ages.h"

#include "base/memory.h"
#include "format/text.h"

#define FORMAT 1

static const struct text_line reading_lines[] = {
    TEXT_LINE("boot", TEXT_ID, struct clock_reading, boot_id),
    TEXT_LINE("boot-ms", TEXT_NUMBER, struct clock_reading, boot_ms),
    TEXT_LINE("wall-ms", TEXT_NUMBER, struct clock_reading, wall_ms),
};
static const struct text_line age_lines[] = {
    TEXT_LINE("id", TEXT_ID, struct age, id),
    TEXT_LINE("age-ms", TEXT_NUMBER, struct age, ms),
};

void
age_list_encode(struct buffer *out, const struct age_list *l)
{
    text_begin(out, "t4-ages", FORMAT);
    TEXT_LINES(out, reading_lines, &l->as_of);
    text_u64(out, "lines", l->n);
    for (size_t i = 0; i < l->n; i++)
        TEXT_LINES(out, age_lines, &l->at[i]);
    text_end(out);
}

t4_status
age_list_decode(struct t4_slice text, struct age_list *l)
{
    struct text_reader r;
    unsigned format;
    t4_status status;
    uint64_t n;

    text_open(&r, text, "t4-ages", &format);
    TEXT_READ_LINES(&r, reading_lines, &l->as_of);
    n = text_read_u64(&r, "lines");
    r.bad |= n > AGES_MAX;
    if (!r.bad)
        l->at = mem_realloc(l->at, (n + 1) * sizeof *l->at);
    for (size_t i = 0; !r.bad && i < n; i++) {
        TEXT_READ_LINES(&r, age_lines, &l->at[i]);
        r.bad = r.bad || (i > 0 && l->at[i].id < l->at[i - 1].id);
    }
    status = text_verdict(&r, format, FORMAT);
    l->n = status == T4_OK ? n : 0;
    return status;
}
