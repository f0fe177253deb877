/*
 * message.c - see message.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "fleet/catalog/message.h"

#include "fleet/catalog/record.h"

/* protobuf-c shows a map as a list of these. */
struct map_entry {
    ProtobufCMessage base;
    char *key, *value;
};

static bool
is_map(const ProtobufCFieldDescriptor *f)
{
    return f->type == PROTOBUF_C_TYPE_MESSAGE &&
           protobuf_c_message_descriptor_get_field_by_name(f->descriptor, "key") != NULL;
}

static json_t *
list_to_json(const ProtobufCFieldDescriptor *f, void *const *items, size_t n)
{
    json_t *out = is_map(f) ? json_object() : json_array();

    for (size_t i = 0; i < n; i++) {
        const struct map_entry *entry = items[i];

        if (is_map(f))
            member_set(out, entry->key, json_string_nocheck(entry->value));
        else
            CHECK(json_array_append_new(out, f->type == PROTOBUF_C_TYPE_STRING
                                                 ? json_string_nocheck(items[i])
                                                 : message_to_json(items[i])) == 0);
    }
    return out;
}

json_t *
message_to_json(const ProtobufCMessage *m)
{
    json_t *o = json_object();

    for (unsigned i = 0; i < m->descriptor->n_fields; i++) {
        const ProtobufCFieldDescriptor *f = &m->descriptor->fields[i];
        const void *at = (const char *)m + f->offset;
        const size_t *n = (const void *)((const char *)m + f->quantifier_offset);

        if (f->label == PROTOBUF_C_LABEL_REPEATED) {
            if (*n > 0)
                member_set(o, f->name, list_to_json(f, *(void *const *const *)at, *n));
        } else if (f->type == PROTOBUF_C_TYPE_STRING) {
            member_set_text(o, f->name, *(char *const *)at);
        } else if (f->type == PROTOBUF_C_TYPE_INT64) {
            member_set_int(o, f->name, *(const int64_t *)at);
        } else if (f->type == PROTOBUF_C_TYPE_BOOL && *(const protobuf_c_boolean *)at) {
            member_set(o, f->name, json_true());
        } else if (f->type == PROTOBUF_C_TYPE_MESSAGE && *(void *const *)at != NULL &&
                   strcmp(f->name, "header") != 0) {
            member_set(o, f->name, message_to_json(*(void *const *)at));
            if (json_object_size(json_object_get(o, f->name)) == 0)
                member_set(o, f->name, NULL);
        }
    }
    return o;
}

static char *
text_of(const json_t *value)
{
    return (char *)(uintptr_t)(json_is_string(value) ? json_string_value(value) : "");
}

static void **
list_from_json(const ProtobufCFieldDescriptor *f, json_t *value, size_t *n,
               struct owned *memory)
{
    void **items = owned_add(
        memory, (json_array_size(value) + json_object_size(value) + 1) * sizeof *items);

    for (size_t i = 0; !is_map(f) && i < json_array_size(value); i++)
        items[(*n)++] =
            f->type == PROTOBUF_C_TYPE_STRING
                ? text_of(json_array_get(value, i))
                : message_from_json(f->descriptor, json_array_get(value, i), memory);
    for (void *i = json_object_iter(value); is_map(f) && i != NULL;
         i = json_object_iter_next(value, i)) {
        struct map_entry *entry = message_from_json(f->descriptor, NULL, memory);

        entry->key = (char *)(uintptr_t)json_object_iter_key(i);
        entry->value = text_of(json_object_iter_value(i));
        items[(*n)++] = entry;
    }
    return items;
}

void *
message_from_json(const ProtobufCMessageDescriptor *type, const json_t *o,
                  struct owned *memory)
{
    char *m = owned_add(memory, type->sizeof_message);

    protobuf_c_message_init(type, m);
    for (unsigned i = 0; i < type->n_fields; i++) {
        const ProtobufCFieldDescriptor *f = &type->fields[i];
        json_t *value = json_object_get(o, f->name);
        void *at = m + f->offset, *n = m + f->quantifier_offset;

        if (value == NULL)
            continue;
        if (f->label == PROTOBUF_C_LABEL_REPEATED)
            *(void ***)at = list_from_json(f, value, n, memory);
        else if (f->type == PROTOBUF_C_TYPE_STRING)
            *(char **)at = text_of(value);
        else if (f->type == PROTOBUF_C_TYPE_INT64)
            *(int64_t *)at = json_integer_value(value);
        else if (f->type == PROTOBUF_C_TYPE_BOOL)
            *(protobuf_c_boolean *)at = json_is_true(value);
        else if (f->type == PROTOBUF_C_TYPE_MESSAGE)
            *(void **)at = message_from_json(f->descriptor, value, memory);
    }
    return m;
}
