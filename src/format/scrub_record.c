/*
 * scrub_record.c - encodes and decodes the records t4-scrub and t4-store-loss.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/scrub_record.h"

#include "format/text.h"

#define FORMAT 1

static const struct text_line scrub_lines[] = {
    TEXT_LINE("finished-ms", TEXT_NUMBER, struct scrub_record, finished_ms),
    TEXT_LINE("after", TEXT_SENTENCE, struct scrub_record, after),
    TEXT_LINE("suspects", TEXT_NUMBER, struct scrub_record, n),
};
static const struct text_line loss_lines[] = {
    TEXT_LINE("level", TEXT_NUMBER, struct store_loss, level),
    TEXT_LINE("what", TEXT_SENTENCE, struct store_loss, what),
};

void
scrub_record_encode(struct buffer *out, const struct scrub_record *r)
{
    text_begin(out, "t4-scrub", FORMAT);
    TEXT_LINES(out, scrub_lines, r);
    for (uint32_t i = 0; i < r->n; i++)
        text_string(out, "key", r->suspect[i]);
    text_end(out);
}

t4_status
scrub_record_decode(struct t4_slice text, struct scrub_record *r)
{
    struct text_reader in;
    unsigned format;
    t4_status status;

    text_open(&in, text, "t4-scrub", &format);
    TEXT_READ_LINES(&in, scrub_lines, r);
    in.bad = in.bad || r->n > SCRUB_SUSPECTS_MAX;
    for (uint32_t i = 0; !in.bad && i < r->n; i++)
        text_read_string(&in, "key", r->suspect[i], SCRUB_KEY_BYTES);
    status = text_verdict(&in, format, FORMAT);
    if (status != T4_OK)
        memset(r, 0, sizeof *r);
    return status;
}

void
store_loss_encode(struct buffer *out, const struct store_loss *l)
{
    text_begin(out, "t4-store-loss", FORMAT);
    TEXT_LINES(out, loss_lines, l);
    text_end(out);
}

t4_status
store_loss_decode(struct t4_slice text, struct store_loss *l)
{
    struct text_reader in;
    unsigned format;
    t4_status status;

    text_open(&in, text, "t4-store-loss", &format);
    TEXT_READ_LINES(&in, loss_lines, l);
    in.bad = in.bad || (unsigned)l->level > LOSS_OF_RECOVERY;
    status = text_verdict(&in, format, FORMAT);
    if (status != T4_OK)
        *l = (struct store_loss){0};
    return status;
}
