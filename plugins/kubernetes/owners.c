/*
 * owners.c - managedFields: what they reveal about a schema, and who owns a reversed field.
 *
 * Each entry has a set of fields as a tree.  "f:NAME" is a member, "k:KEYS" an item of a list
 * and "v:VALUE" an item of a set.  A node is in the set if it has no children, or has ".".
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "merge.h"

#define ENTRY_KEYS "manager operation subresource apiVersion"
#define ENTRIES_MAX 256 /* each takes a walk through the object */
#define KEYS_BYTES_MAX 256

static bool
names_member(const char *name)
{
    return strncmp(name, "f:", 2) == 0;
}

/* Returns the keys or the value of the item that a node names, or NULL. */
static json_t *
read_item(struct reader *r, const char *name)
{
    if (strncmp(name, "k:", 2) != 0 && strncmp(name, "v:", 2) != 0)
        return NULL;
    return read_json(r, kube_slice(name + 2), ELSEWHERE);
}

/* --- the shape of a custom resource ------------------------------------------------- */

static json_t *
child_of(struct reader *r, json_t *parent, const char *name)
{
    if (json_object_get(parent, name) == NULL)
        tree_put(r, parent, name, tree_new(r, json_object()));
    return json_object_get(parent, name);
}

/* An item may lack an optional key, so the longest list of keys wins. */
static void
infer_keys(struct reader *r, json_t *shape, json_t *item)
{
    struct output keys = {.reader = r};

    for (void *at = json_object_iter(item); at; at = json_object_iter_next(item, at)) {
        output_append(&keys, kube_slice(keys.len > 0 ? " " : ""));
        output_append(&keys, kube_slice(json_object_iter_key(at)));
    }
    if (keys.len >= json_string_length(json_object_get(shape, "keys")) &&
        keys.len <= KEYS_BYTES_MAX)
        tree_put(r, shape, "keys", tree_bytes(r, (struct t4_slice){keys.data, keys.len}));
    free(keys.data);
}

static void
infer_shape(struct reader *r, json_t *shape, json_t *set)
{
    const char *name;
    json_t *below;

    json_object_foreach(set, name, below)
    {
        json_t *item = read_item(r, name);

        if (names_member(name)) {
            infer_shape(r, child_of(r, child_of(r, shape, "members"), name + 2), below);
        } else if (item != NULL) {
            infer_keys(r, shape, name[0] == 'k' ? item : NULL);
            infer_shape(r, child_of(r, shape, "items"), below);
        }
        json_decref(item);
    }
}

json_t *
owners_infer_shape(struct reader *r, json_t *const entries[SIDES])
{
    json_t *shape = tree_new(r, json_object());

    for (int side = 0; side < SIDES; side++)
        for (size_t i = 0; i < json_array_size(entries[side]); i++)
            infer_shape(r, shape,
                        json_object_get(json_array_get(entries[side], i), "fieldsV1"));
    return shape;
}

/* --- one manager's set -------------------------------------------------------------- */

static bool
is_in_set(const json_t *node)
{
    return node != NULL && (json_object_size(node) == 0 || json_object_get(node, "."));
}

/* A field with parts only comes and goes.  The parts have their own owners. */
static bool
differs(enum parts kind, const json_t *a, const json_t *b)
{
    return kind == NO_PARTS ? !merge_same(a, b) : (a == NULL) != (b == NULL);
}

/* Ownership follows the value.  SIDES: the value never changed, though its owners may have. */
static enum side
deciding_side(enum parts kind, json_t *const value[SIDES])
{
    if (differs(kind, value[NOW], value[MERGED]))
        return BEFORE;
    if (differs(kind, value[NOW], value[AFTER]) ||
        differs(kind, value[NOW], value[BEFORE]))
        return NOW;
    return SIDES;
}

/* Finds the part that a node names, and returns its shape. */
static struct shape
find_part(struct reader *r, struct shape s, json_t *const parts[SIDES], const char *name,
          json_t *part[SIDES])
{
    json_t *item = s.keys != NULL ? read_item(r, name) : NULL;
    char *id = item != NULL ? merge_item_id(r, s.keys, item) : NULL;

    merge_pick(parts, names_member(name) ? name + 2 : id, part);
    free(id);
    json_decref(item);
    return names_member(name) ? shape_of_member(s, name + 2) : shape_of_item(s);
}

static json_t *merge_node(struct reader *, struct shape, json_t *const node[SIDES],
                          json_t *const value[SIDES]);

static json_t *
merge_children(struct reader *r, struct shape s, json_t *const node[SIDES],
               json_t *const parts[SIDES])
{
    json_t *names = merge_names(r, node), *children = tree_new(r, json_object());

    json_object_del(names, ".");
    for (void *at = json_object_iter(names); at != NULL && r->status == T4_OK;
         at = json_object_iter_next(names, at)) {
        const char *name = json_object_iter_key(at);
        json_t *child[SIDES], *part[SIDES], *merged;
        struct shape shape = find_part(r, s, parts, name, part);

        merge_pick(node, name, child);
        merged = merge_node(r, shape, child, part);
        if (merged != NULL)
            tree_put(r, children, name, merged);
    }
    json_decref(names);
    return children;
}

static json_t *
merge_node(struct reader *r, struct shape s, json_t *const node[SIDES],
           json_t *const value[SIDES])
{
    json_t *parts[SIDES], *merged;
    enum parts kind;
    enum side side;

    if (merge_same(node[BEFORE], node[NOW]))
        return json_incref(node[NOW]);
    kind = merge_split(r, s, value, parts);
    side = deciding_side(kind, value);
    if (kind == NO_PARTS && side != SIDES)
        return json_incref(node[side]);
    if (side == SIDES)
        side = is_in_set(node[NOW]) == is_in_set(node[AFTER]) ? BEFORE : NOW;
    merged = merge_children(r, s, node, parts);
    merge_release(parts);
    if (json_object_size(merged) > 0 && is_in_set(node[side]))
        tree_put(r, merged, ".", tree_new(r, json_object()));
    if (json_object_size(merged) > 0 || is_in_set(node[side]))
        return merged;
    json_decref(merged);
    return NULL;
}

/* --- the entries -------------------------------------------------------------------- */

static json_t *
read_set(struct reader *r, const json_t *entry)
{
    json_t *set = json_object_get(entry, "fieldsV1");
    struct t4_slice raw = protobuf_field(kube_string(set), 1);

    return raw.len > 0 ? read_any(r, raw, ELSEWHERE) : json_incref(set);
}

/* Returns NULL if the manager is left without a field. */
static json_t *
merge_entry(struct reader *r, struct shape s, json_t *const entry[SIDES],
            json_t *const object[SIDES])
{
    json_t *set[SIDES] = {0}, *merged = NULL;
    enum side side = NOW; /* that gives the time */

    if (merge_same(entry[BEFORE], entry[NOW]))
        return json_incref(entry[NOW]);
    if (entry[BEFORE] != NULL &&
        (entry[NOW] == NULL || merge_same(entry[AFTER], entry[NOW])))
        side = BEFORE;
    for (int i = BEFORE; i <= NOW; i++)
        set[i] = read_set(r, entry[i]);
    set[MERGED] = merge_children(r, s, set, object);
    if (merge_same(set[MERGED], set[side])) {
        merged = json_incref(entry[side]);
    } else if (json_object_size(set[MERGED]) > 0) {
        merged = tree_new(r, json_object());
        if (json_is_object(entry[side]) && json_object_update(merged, entry[side]) != 0)
            tree_new(r, NULL);
        tree_put(r, merged, "fieldsV1", json_incref(set[MERGED]));
    }
    merge_release(set);
    return merged;
}

json_t *
owners_merge(struct reader *r, struct shape s, json_t *const entries[SIDES],
             json_t *const object[SIDES])
{
    json_t *index[SIDES] = {0}, *names, *list = NULL;

    for (int side = BEFORE; side <= NOW; side++)
        if (json_array_size(entries[side]) > ENTRIES_MAX ||
            (index[side] = merge_index(r, ENTRY_KEYS, entries[side])) == NULL)
            tree_fail(r, "it has too many managers, or one of them twice");
    names = merge_names(r, index);
    index[MERGED] = tree_new(r, json_object());
    for (void *at = json_object_iter(names); at != NULL && r->status == T4_OK;
         at = json_object_iter_next(names, at)) {
        json_t *entry[SIDES], *merged;

        merge_pick(index, json_object_iter_key(at), entry);
        merged = merge_entry(r, s, entry, object);
        if (merged != NULL)
            tree_put(r, index[MERGED], json_object_iter_key(at), merged);
    }
    if (json_object_size(index[MERGED]) > 0)
        list = merge_order(r, index);
    json_decref(names);
    merge_release(index);
    return list;
}
