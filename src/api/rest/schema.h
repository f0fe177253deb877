/*
 * schema.h - describes JSON once, for validation, responses and the OpenAPI document.
 *
 * Handlers never see the wire form.  They read and build *plain* trees of jansson, where a
 * string holds any bytes and every integer is an integer.  The schema converts between the
 * two, so a response cannot have a member that the document lacks.
 *
 * Pure functions, any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef API_REST_SCHEMA_H
#define API_REST_SCHEMA_H

#include <jansson.h>

#include "base/buffer.h"

enum rest_type {
    REST_END,
    REST_BOOL,
    REST_INT,    /* a JSON number */
    REST_INT64,  /* a decimal string, such as a revision; requests may send a number */
    REST_ID,     /* 64 bits in hexadecimal, as the commands print leases and members */
    REST_TIME,   /* milliseconds since 1970; requests may also send a time or a label */
    REST_MOMENT, /* only in requests: a revision, a time or a label; see rest_moment() */
    REST_TEXT,   /* UTF-8 without NUL; in a response, other bytes become U+FFFD */
    REST_BYTES,  /* NAME if it is UTF-8, and otherwise NAME_base64 */
    REST_OBJECT, /* has the members in `of`; in a response, a string is its wire form */
    REST_ANY,    /* any JSON, unchanged */
    REST_INCLUDE /* not a member: stands for all fields in `of` */
};

struct rest_field {
    const char *name;
    enum rest_type type;
    const char *doc;
    /* A request must send it.  A response has it, as zero or empty if it was not set. */
    bool required;
    bool list;       /* an array of this type */
    bool map;        /* an object with any names, and values of this type */
    bool is_encoded; /* the plain tree has its JSON text; in a body, only at the top */
    const struct rest_field *of;
    const char *title;   /* names `of` in the document; recursive objects need it */
    const char *choices; /* TEXT: "on|off|log" */
    /* The rest is for requests. */
    int64_t min, max;   /* of a number, or of a string's bytes; max 0: no limit */
    const char *preset; /* the default, written as in a query */
};

/* The arguments after the type are the description, then any designated members. */
/* clang-format off */
#define OPTIONAL(name_, type_, ...) {.name = name_, .type = REST_##type_, .doc = __VA_ARGS__}
#define REQUIRED(name_, type_, ...) \
    {.name = name_, .type = REST_##type_, .required = true, .doc = __VA_ARGS__}
#define INCLUDE(fields) {.type = REST_INCLUDE, .of = fields}
/* A list of fields in place.  A named array ends with {0} instead. */
#define FIELDS(...) (const struct rest_field[]){__VA_ARGS__, {0}}
/* clang-format on */

/* --- reading a plain tree; a missing member reads as zero or empty ------------------ */

bool rest_has(const json_t *o, const char *name);
bool rest_bool(const json_t *o, const char *name);
int64_t rest_int(const json_t *o, const char *name); /* INT, INT64, ID, TIME */
char *rest_text(const json_t *o, const char *name); /* not const, for protobuf-c's sake */
struct t4_slice rest_bytes(const json_t *o, const char *name);
struct t4_slice rest_slice(const json_t *string); /* for an element of a list */
/* The position of the member's value in "a|b|c". */
int rest_choice(const json_t *o, const char *name, const char *choices);

/* --- building a plain tree; everything is copied ------------------------------------ */

void rest_set_bool(json_t *o, const char *name, bool value);
void rest_set_int(json_t *o, const char *name, int64_t value);
void rest_set_text(json_t *o, const char *name, const char *text); /* NULL: not set */
void rest_set_bytes(json_t *o, const char *name, struct t4_slice bytes); /* or TEXT */
#define REST_FORMAT_BYTES 4096 /* a longer result is truncated */
void rest_set_format(json_t *o, const char *name, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Returns the object or map with this name, and creates it if needed. */
json_t *rest_object(json_t *o, const char *name);
/* These append to the list with this name.  The first returns the new object. */
json_t *rest_add(json_t *o, const char *name);
void rest_add_int(json_t *o, const char *name, int64_t value);
void rest_add_bytes(json_t *o, const char *name, struct t4_slice bytes);
/* These two take over the value, and return it. */
json_t *rest_set(json_t *o, const char *name, json_t *value);
json_t *rest_append(json_t *o, const char *name, json_t *value);
json_t *rest_string(struct t4_slice bytes);

/* Appends any JSON as it is.  `flags` are jansson's. */
void rest_dump(struct buffer *out, const json_t *value, size_t flags);
/* Writes a value that is JSON already.  `name` is as in base/json_writer.h. */
void rest_write_encoded(struct buffer *out, const char *name, struct t4_slice json);
/*
 * Returns the wire form of a plain object.  Unless `items` is NULL or empty, it has the elements
 * of the list "items" in their wire form, and the result takes over its memory.
 */
struct buffer rest_render(const struct rest_field *fields, const json_t *o,
                          struct buffer *items);

#endif
