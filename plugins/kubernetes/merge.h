/*
 * merge.h - takes one change out of an object, and keeps what was changed since.
 *
 * NULL stands for a field that is absent.  A failure is recorded in the reader, and makes
 * every result meaningless.  Results share parts with the arguments.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef KUBERNETES_MERGE_H
#define KUBERNETES_MERGE_H

#include "schema.h"
#include "tree.h"

/* The versions of a field.  A merge takes the first three. */
enum side { BEFORE, AFTER, NOW, MERGED, SIDES };

/* What the tables, or else the object's managedFields, say about a field. */
struct shape {
    int type;
    uint8_t flags;
    const char *keys;       /* as in struct row */
    const json_t *inferred; /* from owners_infer_shape(); may be NULL */
};

struct merge {
    struct reader reader;
    bool overwrites; /* in a conflict, BEFORE wins instead of NOW */
    bool has_conflict;
};

/* --- merge.c ------------------------------------------------------------------------ */

struct shape shape_of_member(struct shape, const char *name);
struct shape shape_of_item(struct shape);
bool merge_same(const json_t *a, const json_t *b);
/* Returns the name that merge_split() gives an item of a list.  Free it. */
char *merge_item_id(struct reader *, const char *keys, json_t *item);
/* Maps the ids of a list's items to the items.  NULL: two have the same id. */
json_t *merge_index(struct reader *, const char *keys, const json_t *list);

enum parts { NO_PARTS, MEMBERS, ITEMS };
/*
 * Gives each version of a field as an object of its parts, for merge_release().  NO_PARTS:
 * the field only changes as a whole.
 */
enum parts merge_split(struct reader *, struct shape, json_t *const value[SIDES],
                       json_t *parts[SIDES]);
void merge_release(json_t *value[SIDES]);
/* Looks up one name in each version. */
void merge_pick(json_t *const parts[SIDES], const char *name, json_t *part[SIDES]);
/* Returns an object with the names of BEFORE and NOW, which are all that a result can have. */
json_t *merge_names(struct reader *, json_t *const parts[SIDES]);
/* Returns the items of MERGED as a list, in the order that the other versions imply. */
json_t *merge_order(struct reader *, json_t *const items[SIDES]);
/* Returns NOW without the change from BEFORE to AFTER. */
json_t *merge_field(struct merge *, struct shape, json_t *const value[SIDES]);

/* --- owners.c ----------------------------------------------------------------------- */

/* Learns the keys of lists and the atomic maps from each version's managedFields. */
json_t *owners_infer_shape(struct reader *, json_t *const entries[SIDES]);
/* Returns the managedFields of object[MERGED]. */
json_t *owners_merge(struct reader *, struct shape, json_t *const entries[SIDES],
                     json_t *const object[SIDES]);

#endif
