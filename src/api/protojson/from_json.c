/*
 * from_json.c - turns a JSON object into a message in wire format.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <ctype.h>

#include "api/protojson/protojson.h"
#include "api/protojson/scanner.h"
#include "base/assert.h"
#include "base/encode.h"

#define VARINT_BYTES 10

static void read_message(struct scanner *s, const ProtobufCMessageDescriptor *type,
                         struct buffer *out);

/* --- values ------------------------------------------------------------------------- */

static uint64_t
read_integer(struct scanner *s, uint64_t max, bool is_signed)
{
    struct scanned_number n = scanner_number(s);

    if (n.negative)
        max = is_signed ? max + 1 : 0;
    if (!n.is_integer || n.magnitude > max)
        scanner_fail(s, "the number is out of range or not an integer");
    return n.negative ? 0 - n.magnitude : n.magnitude;
}

/* Returns false for an unknown name, which etcd ignores like an unknown field. */
static bool
read_enum(struct scanner *s, const ProtobufCEnumDescriptor *type, uint64_t *value)
{
    if (scanner_peek(s) != '"') {
        *value = read_integer(s, INT32_MAX, true);
        return true;
    }
    scanner_string(s);
    for (unsigned i = 0; i < type->n_values; i++) {
        *value = (uint64_t)type->values[i].value;
        if (slice_equal(buffer_slice(&s->text), slice_str(type->values[i].name)))
            return true;
    }
    return false;
}

/* As in Go: either alphabet, optional padding, line breaks, and any unused bits. */
static void
read_base64(struct scanner *s, struct buffer *out)
{
    struct buffer *text = &s->text;
    size_t n = 0, missing;
    bool url_safe;

    scanner_string(s);
    url_safe = strpbrk((const char *)text->data, "-_") != NULL;
    for (size_t i = 0; i < text->len; i++)
        if (text->data[i] != '\n' && text->data[i] != '\r')
            text->data[n++] = text->data[i];
    text->len = n;
    while (n % 4 == 0 && text->len > 0 && n - text->len < 2 &&
           text->data[text->len - 1] == '=')
        text->len--;
    /* Complete the last group with zeros, and drop the bytes that they add. */
    missing = (4 - text->len % 4) % 4;
    buffer_append(text, "AAA", missing);
    if (missing < 3 &&
        (url_safe ? base64url_decode : base64_decode)(out, buffer_slice(text)))
        out->len -= missing;
    else
        scanner_fail(s, "expected base64");
}

/* Inserts the length of everything from `start` on before it. */
static void
insert_length(struct buffer *out, size_t start)
{
    size_t length = out->len - start, n;
    uint8_t varint[VARINT_BYTES];

    buffer_append_varint(out, length);
    n = out->len - start - length;
    memcpy(varint, out->data + start + length, n);
    memmove(out->data + start + n, out->data + start, length);
    memcpy(out->data + start, varint, n);
}

static void
read_delimited(struct scanner *s, const ProtobufCFieldDescriptor *f, struct buffer *out)
{
    size_t start;

    buffer_append_varint(out, f->id << 3 | PROTOBUF_C_WIRE_TYPE_LENGTH_PREFIXED);
    start = out->len;
    if (f->type == PROTOBUF_C_TYPE_MESSAGE) {
        read_message(s, f->descriptor, out);
    } else if (f->type == PROTOBUF_C_TYPE_BYTES) {
        read_base64(s, out);
    } else {
        scanner_string(s);
        buffer_append_slice(out, buffer_slice(&s->text));
    }
    insert_length(out, start);
}

static void
read_value(struct scanner *s, const ProtobufCFieldDescriptor *f, struct buffer *out)
{
    uint64_t value = 0;

    switch (f->type) {
    case PROTOBUF_C_TYPE_MESSAGE:
    case PROTOBUF_C_TYPE_BYTES:
    case PROTOBUF_C_TYPE_STRING: read_delimited(s, f, out); return;
    case PROTOBUF_C_TYPE_INT64: value = read_integer(s, INT64_MAX, true); break;
    case PROTOBUF_C_TYPE_UINT64: value = read_integer(s, UINT64_MAX, false); break;
    case PROTOBUF_C_TYPE_UINT32: value = read_integer(s, UINT32_MAX, false); break;
    case PROTOBUF_C_TYPE_BOOL:
        value = scanner_take(s, "true");
        if (value == 0 && !scanner_take(s, "false"))
            scanner_fail(s, "expected true or false");
        break;
    case PROTOBUF_C_TYPE_ENUM:
        if (!read_enum(s, f->descriptor, &value))
            return;
        break;
    default: scanner_fail(s, "this field has no JSON form");
    }
    buffer_append_varint(out, f->id << 3 | PROTOBUF_C_WIRE_TYPE_VARINT);
    buffer_append_varint(out, value);
}

/* --- messages ----------------------------------------------------------------------- */

static bool
is_camel_case_of(struct t4_slice given, const char *name)
{
    size_t i = 0;

    for (; *name != '\0' && i < given.len; name++, i++) {
        int wanted = (uint8_t)*name;

        if (wanted == '_' && name[1] != '\0') {
            name++;
            wanted = toupper((uint8_t)*name);
        }
        if (given.data[i] != wanted)
            return false;
    }
    return *name == '\0' && i == given.len;
}

static const ProtobufCFieldDescriptor *
find_field(const ProtobufCMessageDescriptor *type, struct t4_slice name)
{
    for (unsigned i = 0; i < type->n_fields; i++)
        if (slice_equal(name, slice_str(type->fields[i].name)) ||
            is_camel_case_of(name, type->fields[i].name))
            return &type->fields[i];
    return NULL;
}

/* None of etcd's messages has two oneofs. */
static void
read_field(struct scanner *s, const ProtobufCFieldDescriptor *f, bool *has_oneof,
           struct buffer *out)
{
    if (scanner_take(s, "null"))
        return;
    if ((f->flags & PROTOBUF_C_FIELD_FLAG_ONEOF) != 0) {
        if (*has_oneof)
            scanner_fail(s, "an alternative to this field is already set");
        *has_oneof = true;
    }
    if (f->label != PROTOBUF_C_LABEL_REPEATED)
        read_value(s, f, out);
    else
        for (size_t i = 0; scanner_element(s, i); i++)
            read_value(s, f, out);
}

/* Recursive.  The scanner limits the depth. */
static void
read_message(struct scanner *s, const ProtobufCMessageDescriptor *type,
             struct buffer *out)
{
    const char *outer = s->field;
    bool seen[64] = {false}, has_oneof = false;

    CHECK(type->n_fields <= sizeof seen);
    for (size_t i = 0; scanner_member(s, i); i++) {
        const ProtobufCFieldDescriptor *f = find_field(type, buffer_slice(&s->text));

        if (f == NULL) {
            scanner_skip_value(s);
            continue;
        }
        s->field = f->name;
        if (seen[f - type->fields])
            scanner_fail(s, "the field appears twice");
        seen[f - type->fields] = true;
        read_field(s, f, &has_oneof, out);
        s->field = outer;
    }
}

t4_status
protojson_read(const ProtobufCMessageDescriptor *type, struct t4_slice json,
               size_t *offset, struct buffer *wire, struct error *error)
{
    struct scanner s = {.input = json, .at = *offset, .error = error};

    if (scanner_peek(&s) < 0)
        return T4_E_NOTFOUND;
    read_message(&s, type, wire);
    buffer_free(&s.text);
    *offset = s.at;
    return s.failed ? T4_E_INVALID : T4_OK;
}
