/*
 * tree.h - how the three encodings become a jansson tree, and how a tree becomes text.
 *
 * A function that returns a value returns NULL after it has recorded a failure in the
 * reader.  A function that takes a value owns it, and passes on a NULL as a failure.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef KUBERNETES_TREE_H
#define KUBERNETES_TREE_H

#include "kubernetes.h"

#define TREE_DEPTH_MAX 200
#define TREE_VALUES_MAX 200000 /* each takes up to 300 bytes */

/* The state of one decoding.  Zero it, and set the first two members. */
struct reader {
    uint32_t flags; /* of kube_decode() */
    bool is_secret; /* unknown bytes may be a secret, so do not look into them */
    int depth;
    size_t n_values;
    t4_status status;
    const char *why;
    /*
     * Lose nothing, so that the tree can be stored again.  Protobuf keeps its zeros and its
     * unknown fields.  Its strings, bytes, times and quantities become strings of raw bytes.
     */
    bool is_exact;
};

/* Bytes that grow.  A failure is recorded in the reader.  Free `data` at the end. */
struct output {
    struct reader *reader;
    uint8_t *data;
    size_t len, capacity;
};

/* Where a value is in an object.  The items of a list are where the list is. */
enum place { AT_TOP, IN_METADATA, IN_MANAGED_FIELDS, ELSEWHERE, SKIPPED };

/* --- tree.c ------------------------------------------------------------------------- */

/* Records that the value is corrupt.  Returns NULL. */
json_t *tree_fail(struct reader *, const char *why);
/* Counts a value that jansson has just made, or failed to make. */
json_t *tree_new(struct reader *, json_t *value);
/* As Go does, replaces each byte that is not UTF-8 with U+FFFD. */
json_t *tree_text(struct reader *, struct t4_slice);
json_t *tree_bytes(struct reader *, struct t4_slice); /* need not be UTF-8 */
json_t *tree_base64(struct reader *, struct t4_slice);
json_t *tree_real(struct reader *, double);
bool tree_put(struct reader *, json_t *object, const char *name, json_t *value);
/* For a name that comes from the stored value. */
bool tree_set(struct reader *, json_t *object, struct t4_slice name, json_t *value);
bool tree_append(struct reader *, json_t *array, json_t *value);
/* Call tree_leave() even if this fails. */
bool tree_enter(struct reader *);
/* Returns `container`, or releases it if the reader has failed. */
json_t *tree_leave(struct reader *, json_t *container);
enum place tree_place_of(const struct reader *, enum place parent, struct t4_slice name);
/* Has a reader of metadata seen all that it wants? */
bool tree_is_complete(const struct reader *, enum place, const json_t *object);
/* The length of the UTF-8 character that a non-empty slice begins with; 0: invalid. */
size_t tree_character_length(struct t4_slice);
t4_sink_fn output_append; /* takes a struct output */

/* --- json.c, cbor.c, protobuf.c ----------------------------------------------------- */

#define CBOR_MAGIC "\xd9\xd9\xf7" /* the tag "self-described CBOR" */
#define PROTOBUF_MAGIC ((struct t4_slice){(const uint8_t *)"k8s", 4})

/* Each takes a whole value, with its magic number. */
json_t *read_json(struct reader *, struct t4_slice, enum place);
json_t *read_cbor(struct reader *, struct t4_slice, enum place);
json_t *read_protobuf(struct reader *, struct t4_slice, enum place);
struct t4_slice kind_in_json(struct t4_slice);
struct t4_slice kind_in_cbor(struct t4_slice);
struct t4_slice kind_in_protobuf(struct t4_slice);
/* Compares two protobuf values without decoding them.  It ignores managedFields. */
bool changes_only_status(struct t4_slice old, struct t4_slice new);
/* The bytes of the field 1, 2 or 3 of a message; empty if it is missing or damaged. */
struct t4_slice protobuf_field(struct t4_slice message, int number);
/* Reads any of the three; in decode.c. */
json_t *read_any(struct reader *, struct t4_slice, enum place);

/* --- encode.c ----------------------------------------------------------------------- */

/*
 * Appends an object that read_protobuf() has read exactly.  A time may also be an integer of
 * seconds, and a RAW field may be an object.
 */
void write_protobuf(struct output *, json_t *object);
void write_plain_json(struct output *, json_t *);
/* Appends JSON with the same escape sequences as Go, and a line end. */
void write_go_json(struct output *, json_t *);

/* --- definitions.c ------------------------------------------------------------------ */

/* Leaves any other object as it is.  False: out of memory. */
bool convert_definition(json_t *object);

/* --- print.c ------------------------------------------------------------------------ */

/* Returns the names of an object's members in order; free the array.  NULL: no memory. */
const char **sorted_names(json_t *object);
/* Writes compact JSON with sorted members, as kubectl orders them. */
t4_status print_json(json_t *, t4_sink_fn *, void *arg);

#endif
