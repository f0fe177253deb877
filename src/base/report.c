/*
 * report.c - facts as aligned lines and as JSON.  See report.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/report.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/encode.h"
#include "base/json_writer.h"

static struct buffer *
object_of(struct report *r)
{
    if (r->json.len == 0)
        jw_object(&r->json, NULL);
    return &r->json;
}

static void
line(struct report *r, const char *label, const char *value)
{
    const uint8_t *p = (const uint8_t *)value;

    if (label == NULL)
        return;
    buffer_printf(&r->lines, "%-*s", REPORT_LABEL_COLUMNS, label);
    while (*p != '\0') {
        size_t n = utf8_length(p, 4); /* it stops at the NUL */

        buffer_append_slice(&r->lines, n == 0 || utf8_is_control(p) ? slice_str("?")
                                                                    : slice_of(p, n));
        p += n > 0 ? n : 1;
    }
    buffer_append_u8(&r->lines, '\n');
}

void
report_text(struct report *r, const char *key, const char *label, const char *value)
{
    if (key != NULL)
        jw_text(object_of(r), key, value);
    line(r, label, value);
}

static void
bare(struct report *r, const char *key, const char *label, const char *value)
{
    jw_raw(object_of(r), key, slice_str(value));
    line(r, label, value);
}

void
report_json(struct report *r, const char *key, struct t4_slice value)
{
    jw_raw(object_of(r), key, value);
}

void
report_u64(struct report *r, const char *key, const char *label, uint64_t value)
{
    char text[24];

    snprintf(text, sizeof text, "%" PRIu64, value);
    bare(r, key, label, text);
}

void
report_i64(struct report *r, const char *key, const char *label, int64_t value)
{
    char text[24];

    snprintf(text, sizeof text, "%" PRId64, value);
    bare(r, key, label, text);
}

void
report_hex(struct report *r, const char *key, const char *label, uint64_t value)
{
    char text[24];

    snprintf(text, sizeof text, "%016" PRIx64, value);
    report_text(r, key, label, text);
}

void
report_bool(struct report *r, const char *key, const char *label, bool value)
{
    jw_bool(object_of(r), key, value);
    line(r, label, value ? "yes" : "no");
}

void
report_line(struct report *r, const char *text)
{
    buffer_printf(&r->lines, "%s\n", text);
}

void
report_end(struct report *r)
{
    jw_object_end(object_of(r));
    buffer_append_u8(&r->json, '\n');
}

void
report_free(struct report *r)
{
    buffer_free(&r->lines);
    buffer_free(&r->json);
}
