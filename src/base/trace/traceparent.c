/*
 * traceparent.c - the header of W3C Trace Context.
 *
 * It has four fields of lower-case hex digits, joined by dashes: version (2), trace id (32),
 * parent id (16) and flags (2). A later version may append more fields.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/encode.h"
#include "base/trace/trace.h"

#define INVALID_VERSION 0xff
#define FLAG_SAMPLED 1u

static uint64_t
read_hex(struct byte_reader *in, int digits)
{
    struct t4_slice text = reader_bytes(in, (size_t)digits);
    uint64_t value = 0;

    if (!in->bad && !hex_read(text.data, text.len, &value))
        in->bad = true;
    return value;
}

static uint64_t
read_after_dash(struct byte_reader *in, int digits)
{
    if (reader_u8(in) != '-')
        in->bad = true;
    return read_hex(in, digits);
}

bool
traceparent_parse(struct t4_slice header, struct traceparent *out)
{
    struct byte_reader in;
    struct traceparent p;
    uint64_t version;

    if (header.len < TRACEPARENT_LENGTH)
        return false;
    in = reader_of(header);
    version = read_hex(&in, 2);
    p.trace_high = read_after_dash(&in, 16);
    p.trace_low = read_hex(&in, 16);
    p.span = read_after_dash(&in, 16);
    p.sampled = (read_after_dash(&in, 2) & FLAG_SAMPLED) != 0;
    if (in.bad || version == INVALID_VERSION || (p.trace_high | p.trace_low) == 0 ||
        p.span == 0)
        return false;
    if (reader_left(&in) > 0 && (version == 0 || reader_u8(&in) != '-'))
        return false;
    *out = p;
    return true;
}

void
traceparent_format(const struct traceparent *p, char out[TRACEPARENT_LENGTH + 1])
{
    snprintf(out, TRACEPARENT_LENGTH + 1,
             "00-%016" PRIx64 "%016" PRIx64 "-%016" PRIx64 "-0%c", p->trace_high,
             p->trace_low, p->span, p->sampled ? '1' : '0');
}
