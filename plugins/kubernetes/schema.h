/*
 * schema.h - the fields of the built-in kinds, from messages.tbl.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef KUBERNETES_SCHEMA_H
#define KUBERNETES_SCHEMA_H

#include "kubernetes.h"

/* The type of a field is one of these, or the row of a message. */
enum {
    BOOL = -12,
    INT32,
    INT64,
    DOUBLE,
    STRING,
    BYTES,
    TIME,
    MICRO_TIME,
    DURATION,
    QUANTITY,
    INT_OR_STRING,
    RAW,             /* holds a value in any encoding */
    UNKNOWN_MESSAGE, /* the first row; it has no fields */
    UNKNOWN_KIND     /* has only metadata */
};

enum {
    LIST = 1,
    MAP = 2,        /* from strings to the type */
    INLINE = 4,     /* its fields belong to the parent */
    OMIT_EMPTY = 8, /* a zero is left out */
    OR_NULL = 16,   /* null if it is missing */
    UNION = 32,     /* a message that stands for the last field that it has */
    ATOMIC = 64,    /* a message or a map that only changes as a whole */
    ONE_OF = 128    /* a message whose structs exclude each other */
};

/* A message has the number 0, and its fields follow it in the order of their numbers. */
struct row {
    const char *name;
    /*
     * The members that identify an item of this list, separated by spaces.  Empty: the list
     * is a set.  NULL: it only changes as a whole.
     */
    const char *keys;
    uint32_t number;
    int16_t type;
    uint8_t flags;
};
extern const struct row schema_rows[];

/* In an exact tree, an unknown field is named by its message's row and then its number. */
#define UNKNOWN_FIELD_PREFIX "#%d."

enum wire_type { VARINT = 0, FIXED64 = 1, DELIMITED = 2, FIXED32 = 5 };

static inline enum wire_type
wire_type_of(int type)
{
    return type < DOUBLE ? VARINT : type == DOUBLE ? FIXED64 : DELIMITED;
}

int schema_message_of(struct t4_slice api_version, struct t4_slice kind);
/* Also looks into inlined messages.  NULL: there is no such field. */
const struct row *schema_field_named(int message, const char *name);

#endif
