/*
 * decode.h - messages of etcd's API, read field by field without protobuf-c.
 *
 * For answers that this process has encoded itself; malformed bytes are still an error.
 * Requests from clients go through wire_scan() and protobuf-c.  Pure functions, any
 * thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef WIRE_DECODE_H
#define WIRE_DECODE_H

#include "base/encode.h"
#include "format/wire/encode.h"

struct wire_field {
    uint32_t number;
    uint64_t v;            /* a varint */
    struct t4_slice bytes; /* text, bytes, message; data is NULL for a varint */
};

/* Returns false at the end, or if the message is malformed (then r->bad is set). */
bool wire_next_field(struct byte_reader *r, struct wire_field *f);
/* The first field with this number, or else an empty one. */
struct wire_field wire_find_field(struct t4_slice message, uint32_t number);
/* The revision in a response's header. */
int64_t wire_response_revision(const struct chain *response);
/* Both results borrow from the message.  False: malformed. */
bool wire_read_header(struct t4_slice message, struct response_header *out);
bool wire_read_key_value(struct t4_slice message, struct key_value *out);
/* Compares two versions of one key.  Version 0 is a deleted or missing key. */
bool wire_same_version(const struct key_value *a, const struct key_value *b);

#endif
