/*
 * encode.c - writes a tree in the bytes that an API server would store for it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <stdlib.h>

#include "schema.h"
#include "tree.h"

/* --- protobuf ----------------------------------------------------------------------- */

static void
write_varint(struct output *out, uint64_t value)
{
    uint8_t bytes[10];
    size_t n = 0;

    for (; value >= 0x80; value >>= 7)
        bytes[n++] = (uint8_t)(value | 0x80);
    bytes[n++] = (uint8_t)value;
    output_append(out, (struct t4_slice){bytes, n});
}

static void
write_integer(struct output *out, uint32_t number, json_int_t value)
{
    write_varint(out, number << 3 | VARINT);
    write_varint(out, (uint64_t)value);
}

static void
write_delimited(struct output *out, uint32_t number, struct t4_slice bytes)
{
    write_varint(out, number << 3 | DELIMITED);
    write_varint(out, bytes.len);
    output_append(out, bytes);
}

/* Frees `inner`. */
static void
write_nested(struct output *out, uint32_t number, struct output *inner)
{
    write_delimited(out, number, (struct t4_slice){inner->data, inner->len});
    free(inner->data);
}

static void write_members(struct output *, int message, json_t *object);

static void
write_field(struct output *out, uint32_t number, int type, json_t *value)
{
    struct output inner = {.reader = out->reader}, text = inner;

    if (wire_type_of(type) == VARINT) {
        write_integer(out, number, json_is_true(value) ? 1 : json_integer_value(value));
    } else if (type == DOUBLE) {
        write_varint(out, number << 3 | FIXED64);
        output_append(out, kube_string(value));
    } else if (json_is_string(value)) {
        write_delimited(out, number, kube_string(value));
    } else {
        if (type >= 0) {
            write_members(&inner, type, value);
        } else if (type == RAW) {
            write_plain_json(&text, value);
            write_nested(&inner, 1, &text);
        } else { /* a time */
            write_integer(&inner, 1, json_integer_value(value));
            write_integer(&inner, 2, 0);
        }
        write_nested(out, number, &inner);
    }
}

static void
write_map(struct output *out, const struct row *field, json_t *map)
{
    const char **names = sorted_names(map);

    if (names == NULL)
        tree_new(out->reader, NULL);
    for (size_t i = 0; names != NULL && i < json_object_size(map); i++) {
        struct output entry = {.reader = out->reader};

        write_delimited(&entry, 1, kube_slice(names[i]));
        write_field(&entry, 2, field->type, json_object_get(map, names[i]));
        write_nested(out, field->number, &entry);
    }
    free(names);
}

static void
write_unknown(struct output *out, int message, json_t *object)
{
    char prefix[16];
    const char *name;
    json_t *records;

    snprintf(prefix, sizeof prefix, UNKNOWN_FIELD_PREFIX, message);
    json_object_foreach(object, name, records)
    {
        if (kube_begins(kube_slice(name), kube_slice(prefix)))
            for (size_t i = 0; i < json_array_size(records); i++)
                output_append(out, kube_string(json_array_get(records, i)));
    }
}

static void
write_members(struct output *out, int message, json_t *object)
{
    for (const struct row *f = &schema_rows[message + 1]; f->number != 0; f++) {
        json_t *value = f->flags & INLINE ? object : json_object_get(object, f->name);

        if (value == NULL)
            continue;
        if (f->flags & MAP)
            write_map(out, f, value);
        else if (f->flags & LIST)
            for (size_t i = 0; i < json_array_size(value); i++)
                write_field(out, f->number, f->type, json_array_get(value, i));
        else
            write_field(out, f->number, f->type, value);
    }
    write_unknown(out, message, object);
}

void
write_protobuf(struct output *out, json_t *object)
{
    struct t4_slice version = kube_string(json_object_get(object, "apiVersion"));
    struct t4_slice kind = kube_string(json_object_get(object, "kind"));
    struct output type = {.reader = out->reader};

    output_append(out, PROTOBUF_MAGIC);
    write_delimited(&type, 1, version);
    write_delimited(&type, 2, kind);
    write_nested(out, 1, &type);
    write_field(out, 2, schema_message_of(version, kind), object);
    write_delimited(out, 3, kube_slice("")); /* no compression */
    write_delimited(out, 4, kube_slice("")); /* the default content type */
}

/* --- JSON --------------------------------------------------------------------------- */

void
write_plain_json(struct output *out, json_t *value)
{
    if (print_json(value, output_append, out) != T4_OK)
        tree_new(out->reader, NULL);
}

/* Takes a character or an escape sequence of print_json(), and returns Go's form of it. */
static struct t4_slice
take_as_go(struct t4_slice *rest)
{
    static const char *const forms[][2] = {
        {"\\\\", "\\\\"},           {"\\u0008", "\\b"},
        {"\\u0009", "\\t"},         {"\\u000c", "\\f"},
        {"\\u000d", "\\r"},         {"\\u007f", "\x7f"},
        {"<", "\\u003c"},           {">", "\\u003e"},
        {"&", "\\u0026"},           {"\xe2\x80\xa8", "\\u2028"},
        {"\xe2\x80\xa9", "\\u2029"}};
    struct t4_slice plain = {rest->data, 1};

    for (size_t i = 0; i < sizeof forms / sizeof forms[0]; i++)
        if (kube_begins(*rest, kube_slice(forms[i][0]))) {
            *rest = kube_after(*rest, strlen(forms[i][0]));
            return kube_slice(forms[i][1]);
        }
    while (plain.len < rest->len && !memchr("\\<>&\xe2", rest->data[plain.len], 5))
        plain.len++;
    *rest = kube_after(*rest, plain.len);
    return plain;
}

void
write_go_json(struct output *out, json_t *value)
{
    struct output plain = {.reader = out->reader};

    write_plain_json(&plain, value);
    for (struct t4_slice rest = {plain.data, plain.len}; rest.len > 0;)
        output_append(out, take_as_go(&rest));
    output_append(out, kube_slice("\n"));
    free(plain.data);
}
