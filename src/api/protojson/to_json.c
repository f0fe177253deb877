/*
 * to_json.c - writes a message in wire format as JSON, without unpacking it.
 *
 * Fields may come in any order, so we first note where each one is.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/protojson/protojson.h"
#include "base/assert.h"
#include "base/json_writer.h"
#include "format/wire/decode.h"
#include "pb/etcd/mvcc.pb-c.h"

constexpr unsigned FIELDS_MAX = 64; /* of a message */

static void
write_unless_zero(struct buffer *out, const char *name, int64_t number)
{
    if (number != 0)
        jw_i64(out, name, number);
}

/* Lists and events consist of little else, and the descriptors make them slower. */
static void
write_key_value(struct buffer *out, const char *name, struct t4_slice wire)
{
    struct key_value kv;

    wire_read_key_value(wire, &kv);
    jw_object(out, name);
    if (kv.key.len > 0)
        jw_base64(out, "key", kv.key);
    write_unless_zero(out, "create_revision", kv.create_revision);
    write_unless_zero(out, "mod_revision", kv.mod_revision);
    write_unless_zero(out, "version", kv.version);
    if (kv.value.len > 0)
        jw_base64(out, "value", kv.value);
    write_unless_zero(out, "lease", kv.lease);
    jw_object_end(out);
}

static void
write_value(struct buffer *out, const char *name, const ProtobufCFieldDescriptor *f,
            const struct wire_field *value)
{
    const ProtobufCEnumValue *known;

    switch (f->type) {
    case PROTOBUF_C_TYPE_MESSAGE:
        if (f->descriptor == &mvccpb__key_value__descriptor)
            write_key_value(out, name, value->bytes);
        else
            protojson_write(out, name, f->descriptor, value->bytes);
        break;
    case PROTOBUF_C_TYPE_BYTES: jw_base64(out, name, value->bytes); break;
    case PROTOBUF_C_TYPE_STRING: jw_string(out, name, value->bytes); break;
    case PROTOBUF_C_TYPE_BOOL: jw_bool(out, name, value->v != 0); break;
    case PROTOBUF_C_TYPE_INT64: jw_i64(out, name, (int64_t)value->v); break;
    case PROTOBUF_C_TYPE_UINT64: jw_u64(out, name, value->v); break;
    case PROTOBUF_C_TYPE_ENUM:
        known = protobuf_c_enum_descriptor_get_value(f->descriptor, (int)value->v);
        if (known != NULL)
            jw_text(out, name, known->name);
        else
            jw_number(out, name, (int32_t)value->v);
        break;
    default: jw_number(out, name, (int64_t)value->v); break;
    }
}

static bool
is_omitted(const ProtobufCFieldDescriptor *f, const struct wire_field *value)
{
    return f->type != PROTOBUF_C_TYPE_MESSAGE &&
           (f->flags & PROTOBUF_C_FIELD_FLAG_ONEOF) == 0 &&
           (value->bytes.data != NULL ? value->bytes.len : value->v) == 0;
}

static void
write_list(struct buffer *out, const ProtobufCFieldDescriptor *f, struct t4_slice wire)
{
    struct byte_reader reader = reader_of(wire);
    struct wire_field value;

    jw_array(out, f->name);
    while (wire_next_field(&reader, &value))
        if (value.number == f->id)
            write_value(out, NULL, f, &value);
    jw_array_end(out);
}

/* Most messages number their fields from 1, without gaps. */
static const ProtobufCFieldDescriptor *
find_field(const ProtobufCMessageDescriptor *type, uint32_t number)
{
    return number - 1 < type->n_fields && type->fields[number - 1].id == number
               ? &type->fields[number - 1]
               : protobuf_c_message_descriptor_get_field(type, number);
}

void
protojson_write(struct buffer *json, const char *name,
                const ProtobufCMessageDescriptor *type, struct t4_slice wire)
{
    const ProtobufCFieldDescriptor *fields = type->fields, *f;
    struct byte_reader reader = reader_of(wire);
    struct wire_field value, last[FIELDS_MAX];
    uint64_t present = 0;

    CHECK(type->n_fields <= FIELDS_MAX);
    while (wire_next_field(&reader, &value)) {
        if ((f = find_field(type, value.number)) != nullptr) {
            last[f - fields] = value;
            present |= UINT64_C(1) << (f - fields);
        }
    }
    jw_object(json, name);
    for (; present != 0; present &= present - 1) {
        f = &fields[__builtin_ctzll(present)];
        if (f->label == PROTOBUF_C_LABEL_REPEATED)
            write_list(json, f, wire);
        else if (!is_omitted(f, &last[f - fields]))
            write_value(json, f->name, f, &last[f - fields]);
    }
    jw_object_end(json);
}

size_t
protojson_write_part(struct buffer *json, const ProtobufCMessageDescriptor *type,
                     struct t4_slice wire, const ProtobufCFieldDescriptor **list)
{
    struct byte_reader reader = reader_of(wire);
    struct wire_field value;
    size_t done = 0;

    for (; wire_next_field(&reader, &value); done = wire.len - reader_left(&reader)) {
        const ProtobufCFieldDescriptor *f = find_field(type, value.number);

        if (f == nullptr)
            continue;
        if (f != *list) {
            if (*list != nullptr)
                jw_array_end(json);
            *list = f->label == PROTOBUF_C_LABEL_REPEATED ? f : nullptr;
            if (*list != nullptr)
                jw_array(json, f->name);
        }
        if (*list != nullptr || !is_omitted(f, &value))
            write_value(json, *list != nullptr ? nullptr : f->name, f, &value);
    }
    return done;
}
