/*
 * merge.c - a three-way merge of fields, by the rules of server-side apply.  See merge.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "merge.h"

#include <stdlib.h>

/* --- shapes ------------------------------------------------------------------------- */

struct shape
shape_of_item(struct shape s)
{
    return (struct shape){.type = s.type,
                          .inferred = json_object_get(s.inferred, "items")};
}

struct shape
shape_of_member(struct shape s, const char *name)
{
    const json_t *inferred =
        json_object_get(json_object_get(s.inferred, "members"), name);
    const struct row *field;

    if (s.flags & MAP)
        return (struct shape){.type = s.type, .inferred = inferred};
    field = s.type >= 0 ? schema_field_named(s.type, name) : NULL;
    if (field != NULL)
        return (struct shape){field->type, field->flags, field->keys, inferred};
    return (struct shape){UNKNOWN_MESSAGE, 0,
                          json_string_value(json_object_get(inferred, "keys")), inferred};
}

static bool
has_separate_members(struct shape s)
{
    if (s.flags & (ATOMIC | MAP))
        return !(s.flags & ATOMIC);
    if (s.type == UNKNOWN_MESSAGE) /* a manager owns an atomic map without its members */
        return s.inferred == NULL || json_object_size(s.inferred) > 0;
    return s.type >= 0 && !(schema_rows[s.type].flags & (ATOMIC | UNION));
}

/* --- the parts of a field ----------------------------------------------------------- */

bool
merge_same(const json_t *a, const json_t *b)
{
    return a == b || json_equal(a, b);
}

static bool
is_zero(const json_t *v)
{
    return v == NULL || json_is_false(v) ||
           (json_is_string(v) && json_string_length(v) == 0) ||
           (json_is_integer(v) && json_integer_value(v) == 0);
}

char *
merge_item_id(struct reader *r, const char *keys, json_t *item)
{
    struct output id = {.reader = r};

    if (keys[0] == '\0')
        write_plain_json(&id, item);
    for (const char *key = keys; *key != '\0'; key += *key == ' ') {
        size_t length = strcspn(key, " ");
        char *name = strndup(key, length);

        if (name == NULL)
            tree_new(r, NULL);
        else if (!is_zero(json_object_get(item, name)))
            write_plain_json(&id, json_object_get(item, name));
        output_append(&id, kube_slice(","));
        free(name);
        key += length;
    }
    if (output_append(&id, (struct t4_slice){(const uint8_t *)"", 1}) == T4_OK)
        return (char *)id.data;
    free(id.data);
    return NULL;
}

json_t *
merge_index(struct reader *r, const char *keys, const json_t *list)
{
    json_t *index = tree_new(r, json_object());

    for (size_t i = 0; i < json_array_size(list) && r->status == T4_OK; i++) {
        char *id = merge_item_id(r, keys, json_array_get(list, i));

        tree_put(r, index, id, tree_new(r, json_incref(json_array_get(list, i))));
        free(id);
    }
    if (json_object_size(index) == json_array_size(list))
        return index;
    json_decref(index);
    return NULL;
}

void
merge_release(json_t *value[SIDES])
{
    for (int side = 0; side < SIDES; side++) {
        json_decref(value[side]);
        value[side] = NULL;
    }
}

enum parts
merge_split(struct reader *r, struct shape s, json_t *const value[SIDES],
            json_t *parts[SIDES])
{
    memset(parts, 0, SIDES * sizeof *parts);
    for (int side = 0; side < SIDES; side++) {
        if (s.keys != NULL && json_is_array(value[side]))
            parts[side] = merge_index(r, s.keys, value[side]);
        else if (s.keys == NULL && json_is_object(value[side]) && has_separate_members(s))
            parts[side] = json_incref(value[side]);
        if (value[side] != NULL && parts[side] == NULL) {
            merge_release(parts);
            return NO_PARTS;
        }
    }
    return s.keys != NULL ? ITEMS : MEMBERS;
}

void
merge_pick(json_t *const parts[SIDES], const char *name, json_t *part[SIDES])
{
    for (int side = 0; side < SIDES; side++)
        part[side] = json_object_get(parts[side], name);
}

json_t *
merge_names(struct reader *r, json_t *const parts[SIDES])
{
    json_t *names = tree_new(r, json_object());

    if ((json_is_object(parts[NOW]) && json_object_update(names, parts[NOW]) != 0) ||
        (json_is_object(parts[BEFORE]) && json_object_update(names, parts[BEFORE]) != 0))
        tree_new(r, NULL);
    return names;
}

/* --- the order of a list, which matters in env and initContainers ------------------- */

static bool
have_same_order(json_t *a, json_t *b)
{
    void *other = json_object_iter(b);

    for (void *at = json_object_iter(a); at != NULL; at = json_object_iter_next(a, at)) {
        if (json_object_get(b, json_object_iter_key(at)) == NULL)
            continue;
        while (json_object_get(a, json_object_iter_key(other)) == NULL)
            other = json_object_iter_next(b, other);
        if (strcmp(json_object_iter_key(at), json_object_iter_key(other)) != 0)
            return false;
        other = json_object_iter_next(b, other);
    }
    return true;
}

static void
append_if_merged(struct reader *r, json_t *list, const json_t *merged, const char *id)
{
    json_t *item = json_object_get(merged, id);

    if (item != NULL)
        tree_append(r, list, json_incref(item));
}

json_t *
merge_order(struct reader *r, json_t *const items[SIDES])
{
    bool goes_back = !have_same_order(items[BEFORE], items[AFTER]) &&
                     have_same_order(items[AFTER], items[NOW]);
    json_t *lead = items[goes_back ? BEFORE : NOW],
           *rest = items[goes_back ? NOW : BEFORE];
    json_t *list = tree_new(r, json_array());
    void *follower = json_object_iter(rest);

    /* An item that `lead` lacks stays behind the item that it follows in `rest`. */
    for (void *at = json_object_iter(lead);; at = json_object_iter_next(lead, at)) {
        for (; follower != NULL && !json_object_get(lead, json_object_iter_key(follower));
             follower = json_object_iter_next(rest, follower))
            append_if_merged(r, list, items[MERGED], json_object_iter_key(follower));
        if (at == NULL)
            return list;
        append_if_merged(r, list, items[MERGED], json_object_iter_key(at));
        follower = json_object_iter_next(
            rest, json_object_iter_at(rest, json_object_iter_key(at)));
    }
}

/* --- the merge ---------------------------------------------------------------------- */

/* After an upgrade, the API server writes zeros for the fields that are new. */
static bool
mean_the_same(struct shape s, const json_t *a, const json_t *b)
{
    return merge_same(a, b) || ((s.flags & OMIT_EMPTY) && is_zero(a) && is_zero(b));
}

static bool
has_only_strings(json_t *object)
{
    for (void *at = json_object_iter(object); at; at = json_object_iter_next(object, at))
        if (!json_is_string(json_object_iter_value(at)))
            return false;
    return true;
}

/*
 * A missing list or map is an empty one.  But half of a struct, such as a probe without its
 * handler, may be invalid, and no API server checks the result.
 */
static bool
may_be_missing(struct shape s, json_t *const value[SIDES])
{
    if (s.keys != NULL || (s.flags & MAP))
        return true;
    return s.type == UNKNOWN_MESSAGE && !(s.flags & LIST) &&
           has_only_strings(value[BEFORE]) && has_only_strings(value[AFTER]) &&
           has_only_strings(value[NOW]);
}

static bool
has_structs_of(const json_t *a, json_t *b)
{
    for (void *at = json_object_iter(b); at != NULL; at = json_object_iter_next(b, at))
        if (json_is_object(json_object_iter_value(at)) &&
            json_object_get(a, json_object_iter_key(at)) == NULL)
            return false;
    return true;
}

static bool
may_merge_parts(struct shape s, json_t *const value[SIDES])
{
    if (value[BEFORE] == NULL || value[AFTER] == NULL || value[NOW] == NULL)
        return may_be_missing(s, value);
    /* A volume must not end up with two sources. */
    return s.type < 0 || !(schema_rows[s.type].flags & ONE_OF) ||
           (has_structs_of(value[BEFORE], value[AFTER]) &&
            has_structs_of(value[AFTER], value[NOW]) &&
            has_structs_of(value[NOW], value[BEFORE]));
}

static json_t *
merge_parts(struct merge *m, struct shape s, enum parts kind, json_t *parts[SIDES])
{
    struct reader *r = &m->reader;
    json_t *names = merge_names(r, parts);
    struct shape item = shape_of_item(s);

    item.flags = LIST; /* an item is never a map */
    parts[MERGED] = tree_new(r, json_object());
    for (void *at = json_object_iter(names); at != NULL && r->status == T4_OK;
         at = json_object_iter_next(names, at)) {
        const char *name = json_object_iter_key(at);
        json_t *part[SIDES], *merged;

        merge_pick(parts, name, part);
        merged = merge_field(m, kind == ITEMS ? item : shape_of_member(s, name), part);
        if (merged != NULL)
            tree_put(r, parts[MERGED], name, merged);
    }
    json_decref(names);
    if (json_object_size(parts[MERGED]) == 0 &&
        (parts[BEFORE] == NULL || parts[NOW] == NULL || (s.flags & MAP)))
        return NULL;
    return kind == ITEMS ? merge_order(r, parts) : json_incref(parts[MERGED]);
}

json_t *
merge_field(struct merge *m, struct shape s, json_t *const value[SIDES])
{
    enum parts kind = NO_PARTS;
    json_t *parts[SIDES], *merged;

    if (mean_the_same(s, value[BEFORE], value[AFTER]) ||
        mean_the_same(s, value[BEFORE], value[NOW]))
        return json_incref(value[NOW]);
    if (mean_the_same(s, value[AFTER], value[NOW]))
        return json_incref(value[BEFORE]);
    if (may_merge_parts(s, value))
        kind = merge_split(&m->reader, s, value, parts);
    if (kind == NO_PARTS) {
        m->has_conflict = true;
        return json_incref(value[m->overwrites ? BEFORE : NOW]);
    }
    merged = merge_parts(m, s, kind, parts);
    merge_release(parts);
    return merged;
}
