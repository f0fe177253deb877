/*
 * decode.c - messages of etcd's API, read field by field.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/wire/decode.h"

#include "format/wire/fields.h"

bool
wire_next_field(struct byte_reader *r, struct wire_field *f)
{
    uint64_t tag;

    if (reader_left(r) == 0)
        return false;
    tag = reader_varint(r);
    *f = (struct wire_field){.number = (uint32_t)(tag >> 3)};
    switch (tag & 7) {
    case 0: f->v = reader_varint(r); break;
    case 2: f->bytes = reader_counted(r); break;
    default: r->bad = true; /* etcd's messages use no other wire types */
    }
    return !r->bad;
}

bool
wire_read_header(struct t4_slice message, struct response_header *out)
{
    struct byte_reader r = reader_of(message);
    struct wire_field f;

    *out = (struct response_header){0};
    while (wire_next_field(&r, &f)) {
        switch (f.number) {
        case PB_RESPONSE_HEADER_CLUSTER_ID: out->cluster_id = f.v; break;
        case PB_RESPONSE_HEADER_MEMBER_ID: out->member_id = f.v; break;
        case PB_RESPONSE_HEADER_REVISION: out->revision = (int64_t)f.v; break;
        case PB_RESPONSE_HEADER_RAFT_TERM: out->raft_term = f.v; break;
        default: break;
        }
    }
    return !r.bad;
}

struct wire_field
wire_find_field(struct t4_slice message, uint32_t number)
{
    struct byte_reader r = reader_of(message);
    struct wire_field f;

    while (wire_next_field(&r, &f))
        if (f.number == number)
            return f;
    return (struct wire_field){.bytes = slice_of("", 0)};
}

int64_t
wire_response_revision(const struct chain *response)
{
    struct response_header header = {};
    struct buffer bytes = {};

    wire_read_header(wire_find_field(chain_flatten(response, &bytes), PB_HEADER).bytes,
                     &header);
    buffer_free(&bytes);
    return header.revision;
}

bool
wire_read_key_value(struct t4_slice message, struct key_value *out)
{
    struct byte_reader r = reader_of(message);
    struct wire_field f;

    *out = (struct key_value){.key = slice_of("", 0), .value = slice_of("", 0)};
    while (wire_next_field(&r, &f)) {
        switch (f.number) {
        case PB_KEY_VALUE_KEY: out->key = f.bytes; break;
        case PB_KEY_VALUE_CREATE_REVISION: out->create_revision = (int64_t)f.v; break;
        case PB_KEY_VALUE_MOD_REVISION: out->mod_revision = (int64_t)f.v; break;
        case PB_KEY_VALUE_VERSION: out->version = (int64_t)f.v; break;
        case PB_KEY_VALUE_VALUE: out->value = f.bytes; break;
        case PB_KEY_VALUE_LEASE: out->lease = (int64_t)f.v; break;
        default: break;
        }
    }
    return !r.bad;
}

bool
wire_same_version(const struct key_value *a, const struct key_value *b)
{
    if (a->version == 0 || b->version == 0)
        return a->version == b->version;
    return a->version == b->version && a->create_revision == b->create_revision &&
           a->mod_revision == b->mod_revision && a->lease == b->lease &&
           slice_equal(a->value, b->value);
}
