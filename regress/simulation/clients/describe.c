/*
 * describe.c - prints a protobuf message on one line of the timeline.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "clients/grpc.h"

#define ITEMS_SHOWN 4
#define BYTES_SHOWN 40

static void print_message(struct buffer *b, const ProtobufCMessage *m);

static void
print_bytes(struct buffer *b, ProtobufCBinaryData text)
{
    size_t n = 0;

    while (n < text.len && n < BYTES_SHOWN && text.data[n] >= ' ' && text.data[n] <= '~')
        n++;
    buffer_printf(b, "\"%.*s\"", (int)n, n > 0 ? (const char *)text.data : "");
    if (n < text.len)
        buffer_printf(b, "+%zu", text.len - n);
}

/* Prints the ith of the values at `at`.  Returns false if that is its type's default. */
static bool
print_value(struct buffer *b, ProtobufCType type, const void *at, size_t i)
{
    int64_t number;

    switch (type) {
    case PROTOBUF_C_TYPE_MESSAGE:
        if (((const ProtobufCMessage *const *)at)[i] == NULL)
            return false;
        print_message(b, ((const ProtobufCMessage *const *)at)[i]);
        return true;
    case PROTOBUF_C_TYPE_STRING:
        print_bytes(b, bytes_of(((const char *const *)at)[i]));
        return ((const char *const *)at)[i][0] != '\0';
    case PROTOBUF_C_TYPE_BYTES:
        print_bytes(b, ((const ProtobufCBinaryData *)at)[i]);
        return ((const ProtobufCBinaryData *)at)[i].len > 0;
    case PROTOBUF_C_TYPE_INT64:
    case PROTOBUF_C_TYPE_UINT64: number = ((const int64_t *)at)[i]; break;
    default: number = ((const int32_t *)at)[i];
    }
    buffer_printf(b, "%" PRId64, number);
    return number != 0;
}

static void
print_field(struct buffer *b, const ProtobufCMessage *m,
            const ProtobufCFieldDescriptor *f)
{
    const void *at = (const char *)m + f->offset;
    const void *quantifier = (const char *)m + f->quantifier_offset;
    size_t before = b->len, n = 1;
    bool is_set = false;

    if (f->label == PROTOBUF_C_LABEL_REPEATED) {
        n = *(const size_t *)quantifier;
        at = *(const void *const *)at;
    } else if (f->flags & PROTOBUF_C_FIELD_FLAG_ONEOF) {
        n = *(const uint32_t *)quantifier == f->id;
    }
    for (size_t i = 0; i < n && i < ITEMS_SHOWN; i++) {
        buffer_printf(b, " %s=", f->name);
        is_set |= print_value(b, f->type, at, i);
    }
    if (n > ITEMS_SHOWN)
        buffer_printf(b, " and %zu more", n - ITEMS_SHOWN);
    if (!is_set)
        b->len = before;
}

static void
print_message(struct buffer *b, const ProtobufCMessage *m)
{
    if (m->descriptor == &etcdserverpb__response_header__descriptor) {
        const Etcdserverpb__ResponseHeader *h = (const void *)m;

        buffer_printf(b, "{revision=%" PRId64 " term=%" PRIu64 "}", h->revision,
                      h->raft_term);
        return;
    }
    buffer_append_text(b, "{");
    for (unsigned i = 0; i < m->descriptor->n_fields; i++)
        print_field(b, m, &m->descriptor->fields[i]);
    buffer_append_text(b, " }");
}

void
describe(const char *name, const char *verb, const ProtobufCMessage *m)
{
    struct buffer b = {0};

    print_message(&b, m);
    sim_detail("%s %s %.*s", name, verb, (int)b.len, (const char *)b.data);
    buffer_free(&b);
}
