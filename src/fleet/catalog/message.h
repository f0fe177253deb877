/*
 * message.h - converts between the messages of t4.v1.Database and JSON trees.
 *
 * Members have the names of the fields, and empty fields are left out.  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CATALOG_MESSAGE_H
#define CATALOG_MESSAGE_H

#include "base/owned.h"
#include <jansson.h>
#include <protobuf-c/protobuf-c.h>

/* Leaves out the header, and fields of bytes.  Strings are not checked. */
json_t *message_to_json(const ProtobufCMessage *m);
/* Ignores other members.  The message borrows its strings from `o`. */
void *message_from_json(const ProtobufCMessageDescriptor *type, const json_t *o,
                        struct owned *memory);

#endif
