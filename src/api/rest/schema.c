/*
 * schema.c - lists of fields, and plain trees.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdarg.h>

#include "api/rest/schema_int.h"
#include "base/assert.h"

bool
field_next(struct field_walk *w)
{
    while (w->depth >= 0) {
        const struct rest_field *f = w->next[w->depth];

        if (f == NULL || f->type == REST_END) {
            w->depth--;
            continue;
        }
        w->next[w->depth]++;
        if (f->type != REST_INCLUDE) {
            w->field = f;
            return true;
        }
        CHECK(w->depth + 1 < INCLUDE_DEPTH_MAX);
        w->next[++w->depth] = f->of;
    }
    return false;
}

const struct rest_field *
field_find(const struct rest_field *fields, const char *name)
{
    EACH_FIELD (w, fields) {
        size_t n = strlen(w.field->name);

        if (strncmp(name, w.field->name, n) == 0 &&
            (name[n] == '\0' ||
             (w.field->type == REST_BYTES && strcmp(name + n, BASE64_SUFFIX) == 0)))
            return w.field;
    }
    return NULL;
}

const char *
field_base64_name(const struct rest_field *f, char name[FIELD_NAME_BYTES])
{
    snprintf(name, FIELD_NAME_BYTES, "%s" BASE64_SUFFIX, f->name);
    return name;
}

int
choice_index(const char *choices, const char *word)
{
    for (int i = 0; *choices != '\0'; i++) {
        size_t n = strcspn(choices, "|");

        if (slice_equal(slice_of(choices, n), slice_str(word)))
            return i;
        choices += n + (choices[n] == '|');
    }
    return -1;
}

/* --- reading ------------------------------------------------------------------------ */

bool
rest_has(const json_t *o, const char *name)
{
    return json_object_get(o, name) != NULL;
}

bool
rest_bool(const json_t *o, const char *name)
{
    return json_is_true(json_object_get(o, name));
}

int64_t
rest_int(const json_t *o, const char *name)
{
    return json_integer_value(json_object_get(o, name));
}

struct t4_slice
rest_slice(const json_t *string)
{
    return json_is_string(string)
               ? slice_of(json_string_value(string), json_string_length(string))
               : slice_str("");
}

struct t4_slice
rest_bytes(const json_t *o, const char *name)
{
    return rest_slice(json_object_get(o, name));
}

char *
rest_text(const json_t *o, const char *name)
{
    return (char *)(uintptr_t)rest_bytes(o, name).data;
}

int
rest_choice(const json_t *o, const char *name, const char *choices)
{
    return rest_has(o, name) ? choice_index(choices, rest_text(o, name)) : 0;
}

/* --- building ----------------------------------------------------------------------- */

json_t *
rest_string(struct t4_slice bytes)
{
    return json_stringn_nocheck(bytes.len > 0 ? (const char *)bytes.data : "", bytes.len);
}

/* A lost member would change the meaning, so jansson waits for memory (cli/main.c). */
json_t *
rest_set(json_t *o, const char *name, json_t *value)
{
    CHECK(json_object_set_new_nocheck(o, name, value) == 0);
    return value;
}

json_t *
rest_append(json_t *o, const char *name, json_t *value)
{
    json_t *list = json_object_get(o, name);

    if (list == NULL)
        list = rest_set(o, name, json_array());
    CHECK(json_array_append_new(list, value) == 0);
    return value;
}

void
rest_set_bool(json_t *o, const char *name, bool value)
{
    rest_set(o, name, json_boolean(value));
}

void
rest_set_int(json_t *o, const char *name, int64_t value)
{
    rest_set(o, name, json_integer(value));
}

void
rest_set_bytes(json_t *o, const char *name, struct t4_slice bytes)
{
    rest_set(o, name, rest_string(bytes));
}

void
rest_set_text(json_t *o, const char *name, const char *text)
{
    if (text != NULL)
        rest_set_bytes(o, name, slice_str(text));
}

void
rest_set_format(json_t *o, const char *name, const char *format, ...)
{
    char text[REST_FORMAT_BYTES];
    va_list args;

    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    rest_set_text(o, name, text);
}

json_t *
rest_object(json_t *o, const char *name)
{
    json_t *member = json_object_get(o, name);

    return member != NULL ? member : rest_set(o, name, json_object());
}

json_t *
rest_add(json_t *o, const char *name)
{
    return rest_append(o, name, json_object());
}

void
rest_add_int(json_t *o, const char *name, int64_t value)
{
    rest_append(o, name, json_integer(value));
}

void
rest_add_bytes(json_t *o, const char *name, struct t4_slice bytes)
{
    rest_append(o, name, rest_string(bytes));
}
