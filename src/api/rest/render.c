/*
 * render.c - writes a plain tree as the JSON that its schema describes.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "api/rest/schema_int.h"
#include "base/assert.h"
#include "base/encode.h"
#include "base/json_writer.h"

/* jansson passes whole characters, but does not escape U+0080 to U+009F. */
static int
append_dumped(const char *bytes, size_t n, void *out)
{
    const uint8_t *p = (const uint8_t *)bytes, *end = p + n, *lead;

    while ((lead = memchr(p, 0xc2, (size_t)(end - p))) != NULL && lead + 1 < end) {
        buffer_append(out, p, (size_t)(lead - p));
        if (utf8_is_control(lead))
            buffer_printf(out, "\\u%04x", lead[1]);
        else
            buffer_append(out, lead, 2);
        p = lead + 2;
    }
    buffer_append(out, p, (size_t)(end - p));
    return 0;
}

void
rest_dump(struct buffer *out, const json_t *value, size_t flags)
{
    size_t start = out->len;

    if (json_dump_callback(value, append_dumped, out, flags | JSON_ENCODE_ANY) != 0) {
        out->len = start;
        buffer_printf(out, "null");
    }
}

void
rest_write_encoded(struct buffer *out, const char *name, struct t4_slice json)
{
    jw_raw(out, name, slice_str(""));
    while (json.len > 0 && json.data[json.len - 1] <= ' ')
        json.len--; /* trailing space would suppress the next comma */
    append_dumped((const char *)json.data, json.len, out);
}

static void render_object(struct buffer *out, const char *name,
                          const struct rest_field *fields, const json_t *o,
                          struct buffer *items);

static void
render_value(struct buffer *out, const char *name, const struct rest_field *f,
             const json_t *value, bool as_base64)
{
    int64_t number = json_integer_value(value);
    struct buffer text = {0};

    ASSERT(f->choices == NULL ||
           choice_index(f->choices, (const char *)rest_slice(value).data) >= 0);
    if (f->is_encoded) {
        rest_write_encoded(out, name, rest_slice(value));
        return;
    }
    switch (f->type) {
    case REST_BOOL: jw_bool(out, name, json_is_true(value)); return;
    case REST_INT:
    case REST_TIME: jw_number(out, name, number); return;
    case REST_INT64: jw_i64(out, name, number); return;
    case REST_TEXT:
    case REST_BYTES:
        (as_base64 ? jw_base64 : jw_string)(out, name, rest_slice(value));
        return;
    case REST_OBJECT: render_object(out, name, f->of, value, nullptr); return;
    case REST_ID: buffer_printf(&text, "\"%016" PRIx64 "\"", (uint64_t)number); break;
    default: rest_dump(&text, value, JSON_COMPACT); break;
    }
    jw_raw(out, name, buffer_slice(&text));
    buffer_free(&text);
}

/* One element that is not UTF-8 puts a whole list into base64, which keeps its order. */
static bool
needs_base64(const json_t *value)
{
    for (size_t i = 0; i < json_array_size(value); i++)
        if (needs_base64(json_array_get(value, i)))
            return true;
    return !utf8_valid(rest_slice(value));
}

static void
render_map(struct buffer *out, const struct rest_field *f, json_t *map)
{
    jw_object(out, f->name);
    for (void *i = json_object_iter(map); i != NULL; i = json_object_iter_next(map, i))
        render_value(out, json_object_iter_key(i), f, json_object_iter_value(i), false);
    jw_object_end(out);
}

static void
render_member(struct buffer *out, const struct rest_field *f, json_t *value)
{
    bool as_base64 = f->type == REST_BYTES && needs_base64(value);
    char room[FIELD_NAME_BYTES];
    const char *name = as_base64 ? field_base64_name(f, room) : f->name;

    if (f->list) {
        jw_array(out, name);
        for (size_t i = 0; i < json_array_size(value); i++)
            render_value(out, NULL, f, json_array_get(value, i), as_base64);
        jw_array_end(out);
    } else if (f->map) {
        render_map(out, f, value);
    } else {
        render_value(out, name, f, value, as_base64);
    }
}

/* The items may take megabytes, so the text so far moves to their buffer. */
static void
insert_items(struct buffer *out, struct buffer *items)
{
    jw_array(out, "items");
    buffer_reserve(items, out->len);
    memmove(items->data + out->len, items->data, items->len);
    memcpy(items->data, out->data, out->len);
    items->len += out->len;
    buffer_free(out);
    *out = *items;
    *items = (struct buffer){};
    jw_array_end(out);
}

static void
render_object(struct buffer *out, const char *name, const struct rest_field *fields,
              const json_t *o, struct buffer *items)
{
    size_t members_without_field = json_object_size(o);

    if (json_is_string(o)) {
        jw_raw(out, name, rest_slice(o));
        return;
    }
    jw_object(out, name);
    EACH_FIELD (w, fields) {
        json_t *value = json_object_get(o, w.field->name);

        members_without_field -= value != NULL;
        if (items != nullptr && items->len > 0 && strcmp(w.field->name, "items") == 0)
            insert_items(out, items);
        else if (value != NULL || w.field->required)
            render_member(out, w.field, value);
    }
    jw_object_end(out);
    ASSERT(members_without_field == 0);
}

struct buffer
rest_render(const struct rest_field *fields, const json_t *o, struct buffer *items)
{
    struct buffer out = {};

    render_object(&out, nullptr, fields, o, items);
    return out;
}
