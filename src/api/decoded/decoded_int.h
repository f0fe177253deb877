/*
 * decoded_int.h - JSON as a tree that keeps the digits of its numbers.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef API_DECODED_DECODED_INT_H
#define API_DECODED_DECODED_INT_H

#include "api/decoded/decoded.h"

#define TREE_VALUES_MAX 200000

enum item_type { ITEM_LITERAL, ITEM_STRING, ITEM_ARRAY, ITEM_OBJECT };

struct item {
    enum item_type type;
    uint32_t n;             /* of `at` */
    struct item *at;        /* elements; or members, sorted by their unique names */
    struct t4_slice name;   /* of a member */
    struct t4_slice source; /* its JSON */
    struct t4_slice text;   /* of a string, unescaped; otherwise the source */
};

struct tree {
    struct item *items; /* the first is the root */
    size_t n;
    struct buffer strings;
};

/*
 * The tree points into `json`.  False: that is invalid, or has more than TREE_VALUES_MAX
 * values.  Always call tree_free().
 */
bool tree_parse(struct tree *t, struct t4_slice json);
void tree_free(struct tree *t);
/* Returns NULL if `object` lacks the member, or is not an object. */
const struct item *item_member(const struct item *object, struct t4_slice name);

#endif
