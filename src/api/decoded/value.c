/*
 * value.c - one value as JSON.  See decoded.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/decoded/decoded.h"
#include "api/protojson/scanner.h"
#include "base/encode.h"
#include "base/json_writer.h"

static bool
is_json(struct t4_slice text, bool only_containers, struct error *error)
{
    struct scanner s = {.input = text, .error = error};
    int first = scanner_peek(&s);

    if (only_containers && first != '{' && first != '[')
        return false;
    scanner_skip_value(&s);
    if (scanner_peek(&s) >= 0)
        scanner_fail(&s, "expected the end");
    buffer_free(&s.text);
    return !s.failed;
}

/* Appends valid JSON without white space, and escapes the controls that JSON allows. */
static void
append_compact(struct buffer *out, struct t4_slice json)
{
    bool in_string = false;
    size_t plain = 0; /* where the bytes begin that are not copied yet */

    for (size_t i = 0; i < json.len; i++) {
        uint8_t byte = json.data[i];

        if (in_string ? utf8_is_control(json.data + i) : byte <= ' ') {
            buffer_append(out, json.data + plain, i - plain);
            i += byte == 0xc2;
            plain = i + 1;
            if (in_string)
                buffer_printf(out, "\\u%04x", json.data[i]);
        }
        i += byte == '\\';
        in_string ^= byte == '"';
    }
    buffer_append(out, json.data + plain, json.len - plain);
}

enum decoded_as
decoded_value(const struct decoder *d, const struct t4_row *row, uint32_t flags,
              struct buffer *out, struct error *error)
{
    struct buffer json = {0};
    struct error why = {0};
    enum decoded_as as = DECODED_FAILED;
    t4_status status = formats_render(
        d->formats, row, flags | (d->show_secrets ? T4_RENDER_SECRETS : 0), &json, &why);

    if (status == T4_E_NOTFOUND)
        as = is_json(row->value, true, &why) ? DECODED_JSON : DECODED_NOTHING;
    else if (status != T4_OK)
        *error = why;
    else if (is_json(buffer_slice(&json), false, &why))
        as = DECODED_FORMAT;
    else
        error_set(error, T4_E_CORRUPT, "the decoded value cannot be shown: %s",
                  why.message);
    if (as == DECODED_JSON || as == DECODED_FORMAT)
        append_compact(out, as == DECODED_JSON ? row->value : buffer_slice(&json));
    buffer_free(&json);
    return as;
}

bool
decoded_allows_raw(const struct decoder *d, enum decoded_as as)
{
    return as == DECODED_FAILED ? d->show_secrets : as != DECODED_FORMAT;
}

bool
decoded_is_masked(const struct decoder *d, const struct t4_row *row)
{
    struct buffer masked = {0}, open = {0};
    struct error error = {0};
    bool differs =
        !d->show_secrets &&
        formats_render(d->formats, row, 0, &masked, &error) == T4_OK &&
        formats_render(d->formats, row, T4_RENDER_SECRETS, &open, &error) == T4_OK &&
        !slice_equal(buffer_slice(&masked), buffer_slice(&open));

    buffer_free(&masked);
    buffer_free(&open);
    return differs;
}

void
decoded_write_name(struct buffer *out, const struct decoder *d, struct t4_slice key,
                   struct t4_slice value)
{
    struct t4_name name;
    const char *format = formats_name(d->formats, key, value, &name);

    if (format != NULL)
        formats_write_name(out, "object", format, &name);
}

bool
decoded_write_value(struct buffer *out, const struct decoder *d, const struct t4_row *row)
{
    struct buffer json = {0};
    struct error error = {0};
    enum decoded_as as = decoded_value(d, row, 0, &json, &error);

    if (as == DECODED_FAILED)
        jw_text(out, "decode_error", error.message);
    else if (as != DECODED_NOTHING)
        jw_raw(out, "decoded", buffer_slice(&json));
    buffer_free(&json);
    return decoded_allows_raw(d, as);
}
