/*
 * standby_report.c - see standby_report.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/standby_report.h"

#include "format/text.h"

#define HOLDER_MARK UINT64_C(0x743466) /* "t4f" */
#define FORMAT 1
#define LINE(form, name, member)                                                         \
    TEXT_LINE(name, TEXT_##form, struct standby_report, member)

static const struct text_line lines[] = {
    LINE(NUMBER, "counter", counter),
    LINE(ID, "holder", holder),
    LINE(ID, "home", home),
    LINE(SENTENCE, "name", name),
    LINE(NUMBER, "time-ms", time_ms),
    LINE(NUMBER, "lag-ms", lag_ms),
    LINE(NUMBER, "complete", is_complete),
    LINE(NUMBER, "revision", revision),
    LINE(SENTENCE, "leader", leader),
    LINE(NUMBER, "uploads-later", uploads_later),
    LINE(SENTENCE, "problem", problem),
};

uint64_t
standby_holder(uint32_t random, uint32_t data_format)
{
    return HOLDER_MARK << 40 | (uint64_t)data_format << 32 | random;
}

uint32_t
standby_holder_format(uint64_t holder)
{
    return holder >> 40 == HOLDER_MARK ? (uint8_t)(holder >> 32) : 0;
}

static const struct text_record record = TEXT_RECORD("t4-copier", FORMAT, lines);

void
standby_report_encode(struct buffer *out, const struct standby_report *r)
{
    text_encode(out, &record, r);
}

t4_status
standby_report_decode(struct t4_slice text, struct standby_report *r)
{
    memset(r, 0, sizeof *r);
    return text_decode(text, &record, r);
}
