/*
 * keyfile.h - the keys under a prefix with their values, and their forms in YAML and JSON.
 *
 * One thread at a time.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef API_KEYFILE_KEYFILE_H
#define API_KEYFILE_KEYFILE_H

#include <stdio.h>

#include "base/buffer.h"
#include "base/error.h"
#include "base/owned.h"

#define KEYFILE_KEYS_MAX 1000000u
#define KEYFILE_DEPTH_MAX 32u /* of mappings */
/* A mapping with only this name stands for the bytes that its value encodes. */
#define KEYFILE_BASE64 "$base64"

struct keyfile_pair {
    struct t4_slice name; /* the key without the prefix */
    struct t4_slice value;
    uint32_t line; /* 0: it is not from a text */
};

struct keyfile {
    struct t4_slice prefix; /* borrowed */
    struct owned *memory;
    struct buffer pairs; /* an array */
    size_t bytes;        /* at least those of keyfile_encode() */
};

enum keyfile_form { KEYFILE_YAML, KEYFILE_JSON, KEYFILE_EITHER };

static inline struct keyfile_pair *
keyfile_pairs(const struct keyfile *k, size_t *n)
{
    *n = k->pairs.len / sizeof(struct keyfile_pair);
    return (struct keyfile_pair *)(void *)k->pairs.data;
}

/* --- pairs.c ------------------------------------------------------------------------ */

/* INVALID: the prefix does not end in a separator.  *k is then NULL. */
t4_status keyfile_new(struct t4_slice prefix, struct keyfile **k, struct error *error);
void keyfile_free(struct keyfile *k); /* NULL is allowed */
/* Copies the pair.  INVALID: the key is too long.  NOSPACE: one request cannot hold them all. */
t4_status keyfile_add(struct keyfile *k, struct keyfile_pair pair, struct error *error);
/* INVALID: a name occurs twice. */
t4_status keyfile_sort(struct keyfile *k, struct error *error);
/* Appends the `content` of a struct travel_request.  The pairs must be sorted. */
void keyfile_encode(struct buffer *out, const struct keyfile *k);

/* --- read.c, write.c ---------------------------------------------------------------- */

/* Adds the pairs of a text, and sorts them.  Messages call it `name`.  INVALID, NOSPACE, IO. */
t4_status keyfile_read(struct keyfile *k, FILE *in, const char *name,
                       enum keyfile_form form, struct error *error);
/* Appends one flat mapping.  INVALID: JSON cannot hold a name that is not UTF-8. */
t4_status keyfile_write(struct buffer *out, const struct keyfile *k,
                        enum keyfile_form form, struct error *error);

#endif
