/*
 * protojson.h - protobuf's JSON mapping, with the options of etcd's gateway.  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef API_PROTOJSON_PROTOJSON_H
#define API_PROTOJSON_PROTOJSON_H

#include <protobuf-c/protobuf-c.h>

#include "base/buffer.h"
#include "base/error.h"

/*
 * Reads the JSON object at *offset, advances *offset, and appends the message to `wire`.
 * Ignores unknown fields.  NOTFOUND: only white space remains.  INVALID: see `error`, which
 * never quotes the input.
 */
t4_status protojson_read(const ProtobufCMessageDescriptor *type, struct t4_slice json,
                         size_t *offset, struct buffer *wire, struct error *error);

/*
 * Appends a message that this server has encoded, without its default values.  `name` is
 * as in base/json_writer.h.
 */
void protojson_write(struct buffer *json, const char *name,
                     const ProtobufCMessageDescriptor *type, struct t4_slice wire);
/*
 * Appends the members for a part of such a message, and returns the bytes of its whole fields.
 * The elements of a list must be adjacent.  *list is the array that is still open, or nullptr.
 */
size_t protojson_write_part(struct buffer *json, const ProtobufCMessageDescriptor *type,
                            struct t4_slice wire, const ProtobufCFieldDescriptor **list);

#endif
