/*
 * updates.c - finds the writes that an API server would refuse as an update.
 *
 * Controllers and kubelets rely on those refusals: they never look again at a field that
 * cannot change.  updates.tbl has the rules of the built-in kinds, and a custom resource
 * has them in its definition.  A message names a field, but never a value.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "review.h"
#include "schema.h"

#define PATH_BYTES 256
#define FIXED_FIELDS_MAX 256 /* of one definition */
/* This ends the search for the items of one long list in another. */
#define STEPS_MAX (5 * TREE_VALUES_MAX)

#define RULE(name, text)
#define CONDITION(name, text)
#define UPDATE(kind, fields, rule, condition, stops)

enum rule {
#undef RULE
#define RULE(name, text) name,
#include "updates.tbl"
};
static const char *const rule_texts[] = {
#undef RULE
#define RULE(name, text) text,
#include "updates.tbl"
#undef RULE
#define RULE(name, text)
};

enum condition {
#undef CONDITION
#define CONDITION(name, text) name,
#include "updates.tbl"
};
static const char *const condition_texts[] = {
#undef CONDITION
#define CONDITION(name, text) text,
#include "updates.tbl"
#undef CONDITION
#define CONDITION(name, text)
};

enum effect { WARNS, STOPS };

static const struct limit {
    const char *kind, *fields;
    enum rule rule;
    enum condition condition;
    enum effect effect;
} limits[] = {
#undef UPDATE
#define UPDATE(kind, fields, rule, condition, effect)                                    \
    {kind, fields, rule, condition, effect},
#include "updates.tbl"
};
#define N_LIMITS (sizeof limits / sizeof limits[0])

/* The comparison of one object with what would take its place. */
struct update {
    json_t *now, *wanted;
    const struct limit *own[N_LIMITS]; /* the rows of its kind */
    size_t n_own;
    bool is_custom;
    char path[PATH_BYTES]; /* where the comparison is, or has found a difference */
    size_t steps;
};

/* One field in both objects.  Either value may be NULL. */
struct field {
    json_t *now, *wanted;
    int message; /* its row in the schema, or that of its items; negative if it has none */
    bool is_map;
    size_t path_length;
};

/* --- values ------------------------------------------------------------------------- */

static bool
is_set(const json_t *v)
{
    return v != NULL && !json_is_null(v);
}

/* Go does not tell these from a missing field, and the encodings differ in what they omit. */
static bool
is_empty(const json_t *v)
{
    return !is_set(v) || json_is_false(v) ||
           (json_is_string(v) && json_string_length(v) == 0) ||
           (json_is_integer(v) && json_integer_value(v) == 0) ||
           (json_is_array(v) && json_array_size(v) == 0) ||
           (json_is_object(v) && json_object_size(v) == 0);
}

/* Reads a quantity as the API server stores it, such as 1500M, 2Gi or 12e6. */
static double
quantity_of(const json_t *value)
{
    static const char units[] = "KMGTPE";
    const char *p = text_of(value), *unit;
    double n = 0, base = 1000;
    int power = 0;

    for (; *p >= '0' && *p <= '9'; p++)
        n = 10 * n + (*p - '0');
    if (*p == 'm')
        return n / 1000;
    if (*p == 'e') {
        for (base = 10, p++; *p >= '0' && *p <= '9' && power < 100; p++)
            power = 10 * power + (*p - '0');
    } else if (*p != '\0' && (unit = strchr(units, *p == 'k' ? 'K' : *p)) != NULL) {
        power = (int)(unit - units) + 1;
        base = p[1] == 'i' ? 1024 : 1000;
    }
    while (power-- > 0)
        n *= base;
    return n;
}

/* Returns the first item of a list whose member `name` is `text`, or NULL. */
static json_t *
find_item(const json_t *list, const char *name, const char *text)
{
    for (size_t i = 0; i < json_array_size(list); i++)
        if (strcmp(text_at(json_array_get(list, i), name), text) == 0)
            return json_array_get(list, i);
    return NULL;
}

static bool
has_condition(const json_t *status, const char *type)
{
    const json_t *found = find_item(json_object_get(status, "conditions"), "type", type);

    return has_text(json_object_get(found, "status"), "True");
}

static bool
holds(const struct update *u, enum condition condition)
{
    const json_t *spec = json_object_get(u->now, "spec");
    const json_t *status = json_object_get(u->now, "status");

    switch (condition) {
    case IF_TERMINATING:
        return kube_is_terminating(u->now) && kube_is_terminating(u->wanted);
    case IF_IMMUTABLE: return json_is_true(json_object_get(u->now, "immutable"));
    case IF_ESTABLISHED: return has_condition(status, "Established");
    case IF_SUSPENDED: /* if the Job has run, its controller must have stopped it */
        return json_is_true(json_object_get(spec, "suspend")) &&
               json_integer_value(json_object_get(status, "active")) == 0 &&
               (is_empty(json_object_get(status, "startTime")) ||
                has_condition(status, "Suspended"));
    case IF_NOT_INDEXED:
        return !has_text(json_object_get(spec, "completionMode"), "Indexed");
    case IF_GATED: return !is_empty(json_object_get(spec, "schedulingGates"));
    case IF_CLASS_APPLIED:
        return !is_empty(json_object_get(status, "currentVolumeAttributesClassName"));
    case IF_LOAD_BALANCER:
        return has_text(json_object_get(spec, "type"), "LoadBalancer") &&
               has_text(member(u->wanted, "spec", "type"), "LoadBalancer");
    default: return true;
    }
}

/* --- walking through both objects --------------------------------------------------- */

static size_t
extend_path(struct update *u, size_t length, const char *separator, const char *name)
{
    snprintf(u->path + length, sizeof u->path - length, "%s%s", separator, name);
    return length + strlen(u->path + length);
}

static struct field
member_of(struct update *u, const struct field *f, const char *name)
{
    const struct row *row =
        f->message >= 0 && !f->is_map ? schema_field_named(f->message, name) : NULL;

    return (struct field){
        json_object_get(f->now, name), json_object_get(f->wanted, name),
        row != NULL ? row->type
        : f->is_map ? f->message
                    : RAW,
        row != NULL && (row->flags & MAP),
        extend_path(u, f->path_length, f->path_length > 0 ? "." : "", name)};
}

static struct field
item_of(struct update *u, const struct field *f, size_t now, size_t wanted)
{
    return (struct field){json_array_get(f->now, now), json_array_get(f->wanted, wanted),
                          f->message, false, extend_path(u, f->path_length, "", "[]")};
}

/* Takes the next path off a list of them.  It is empty at the end. */
static struct t4_slice
take_path(const char **fields)
{
    struct t4_slice path = {(const uint8_t *)*fields, strcspn(*fields, " ")};

    *fields += path.len + ((*fields)[path.len] == ' ');
    return path;
}

static bool
has_own_row(const struct update *u)
{
    for (size_t i = 0; i < u->n_own; i++)
        for (const char *fields = u->own[i]->fields; *fields != '\0';)
            if (kube_is(take_path(&fields), u->path) && holds(u, u->own[i]->condition))
                return true;
    return false;
}

static bool differs(struct update *, const struct field *);

/* Does one of the lists have an item that the other lacks?  Most items keep their place. */
static bool
has_extra_item(struct update *u, const struct field *f, bool in_wanted)
{
    size_t n = json_array_size(in_wanted ? f->wanted : f->now);
    size_t others = json_array_size(in_wanted ? f->now : f->wanted);
    bool is_found = true;

    for (size_t i = 0; i < n && is_found; i++) {
        is_found = false;
        for (size_t k = 0; k < others && !is_found && u->steps++ < STEPS_MAX; k++) {
            size_t other = (i + k) % others;
            struct field item =
                item_of(u, f, in_wanted ? other : i, in_wanted ? i : other);

            is_found = !differs(u, &item);
        }
    }
    u->path[f->path_length] = '\0';
    return !is_found;
}

static bool
lists_differ(struct update *u, const struct field *f)
{
    if (json_array_size(f->now) != json_array_size(f->wanted))
        return true;
    if (u->is_custom) /* its lists may be sets or maps, whose order does not count */
        return has_extra_item(u, f, false) || has_extra_item(u, f, true);
    for (size_t i = 0; i < json_array_size(f->now); i++) {
        struct field item = item_of(u, f, i, i);

        if (differs(u, &item))
            return true;
    }
    return false;
}

/* We cannot know the rules of a field that is newer than our tables, so it may change. */
static bool
member_differs(struct update *u, const struct field *f, const char *name)
{
    bool is_struct = f->message >= 0 && !f->is_map;
    struct field inner = member_of(u, f, name);

    if (json_equal(inner.now, inner.wanted) || has_own_row(u))
        return false;
    if (is_struct)
        return schema_field_named(f->message, name) != NULL && differs(u, &inner);
    return inner.now == NULL || inner.wanted == NULL || differs(u, &inner);
}

static bool
differs(struct update *u, const struct field *f)
{
    const json_t *either = is_empty(f->now) ? f->wanted : f->now;
    const char *name;
    json_t *value;

    u->steps++;
    if (is_empty(either))
        return false;
    if (json_is_array(either))
        return lists_differ(u, f);
    if (json_is_number(f->now) && json_is_number(f->wanted) &&
        json_is_real(f->now) != json_is_real(f->wanted))
        return json_number_value(f->now) != json_number_value(f->wanted);
    if (!json_is_object(either))
        return !json_equal(f->now, f->wanted);
    json_object_foreach(f->now, name, value)
    {
        if (member_differs(u, f, name))
            return true;
    }
    json_object_foreach(f->wanted, name, value)
    {
        if (json_object_get(f->now, name) == NULL && member_differs(u, f, name))
            return true;
    }
    return false;
}

/* --- the rules ---------------------------------------------------------------------- */

static bool
loses_entry(const struct field *map)
{
    const char *name;
    json_t *value;

    json_object_foreach(map->now, name, value)
    {
        if (!json_equal(value, json_object_get(map->wanted, name)))
            return true;
    }
    return false;
}

static bool
loses_version(struct update *u, const struct field *stored)
{
    const json_t *versions = member(u->wanted, "spec", "versions");

    for (size_t i = 0; i < json_array_size(stored->now); i++)
        if ((u->steps += json_array_size(versions)) > STEPS_MAX ||
            find_item(versions, "name", text_of(json_array_get(stored->now, i))) == NULL)
            return true;
    return has_extra_item(u, stored, false);
}

static bool
breaks(struct update *u, enum rule rule, const struct field *f)
{
    switch (rule) {
    case FIXED: return differs(u, f);
    case FIXED_ONCE_SET: return !is_empty(f->now) && differs(u, f);
    case NO_OTHER_VALUE: return is_set(f->now) && is_set(f->wanted) && differs(u, f);
    case STAYS_SET: return !is_empty(f->now) && is_empty(f->wanted);
    case ONLY_FALLS:
        return f->now != NULL && (f->wanted == NULL || json_integer_value(f->wanted) >
                                                           json_integer_value(f->now));
    case ABOVE_CAPACITY:
        return quantity_of(f->wanted) < quantity_of(f->now) &&
               quantity_of(f->wanted) <=
                   quantity_of(
                       json_object_get(member(u->now, "status", "capacity"), "storage"));
    case KEEPS_ITEMS: return has_extra_item(u, f, false);
    case KEEPS_ENTRIES: return loses_entry(f);
    case NO_NEW_ITEMS: return has_extra_item(u, f, true);
    case KEEPS_VERSIONS: return loses_version(u, f);
    default: return false;
    }
}

/* Applies a rule to what `path` names below a field. */
static bool
breaks_at(struct update *u, enum rule rule, const struct field *f, struct t4_slice path)
{
    char name[PATH_BYTES];
    struct field inner;
    size_t length = 0;

    if (path.len == 0)
        return breaks(u, rule, f);
    if (kube_begins(path, kube_slice("[]"))) {
        for (size_t i = 0; i < json_array_size(f->now); i++) {
            inner = item_of(u, f, i, i);
            if (breaks_at(u, rule, &inner, kube_after(path, 2)))
                return true;
        }
        return false;
    }
    path = kube_after(path, path.data[0] == '.');
    while (length < path.len && path.data[length] != '.' && path.data[length] != '[')
        length++;
    snprintf(name, sizeof name, "%.*s", (int)length, (const char *)path.data);
    inner = member_of(u, f, name);
    return breaks_at(u, rule, &inner, kube_after(path, length));
}

/* Tells of the first of a row's fields that breaks its rule, and returns whether one does. */
static bool
check_limit(const struct review *r, size_t row, struct update *u, const struct limit *l)
{
    struct field top = {.now = u->now, .wanted = u->wanted, .message = RAW};

    if (!holds(u, l->condition))
        return false;
    if (!u->is_custom)
        top.message =
            schema_message_of(kube_string(json_object_get(u->now, "apiVersion")),
                              kube_string(json_object_get(u->now, "kind")));
    for (const char *fields = l->fields; *fields != '\0';) {
        if (!breaks_at(u, l->rule, &top, take_path(&fields)))
            continue;
        review_tell(r, row, l->effect == STOPS ? "refused-update" : NULL,
                    "the API server would refuse this update, because %s %s%s", u->path,
                    rule_texts[l->rule], condition_texts[l->condition]);
        return true;
    }
    return false;
}

/*
 * Returns whether the row updates the present object.  With another UID it replaces it, and
 * only an API server can compare two versions of a kind.  Release both objects in any case.
 */
static bool
read_update(struct review *r, size_t row, const struct t4_row *now, struct update *u)
{
    t4_status status = review_decode(r, now, true, &u->now);

    if (status == T4_OK && has_text(kube_metadata(u->now, "uid"), r->objects[row].uid))
        status = review_decode(r, &r->rows[row], true, &u->wanted);
    r->is_out_of_memory |= status == T4_E_NOMEM;
    if (status != T4_OK)
        WARN(r, row, "it cannot be decoded, so its immutable fields were not checked");
    return u->wanted != NULL && has_text(json_object_get(u->now, "apiVersion"),
                                         text_at(u->wanted, "apiVersion"));
}

void
review_update(struct review *r, size_t row, const struct t4_row *now)
{
    const struct object *o = &r->objects[row];
    struct update u = {0};
    bool has_told[] = {[WARNS] = false, [STOPS] = false};

    for (size_t i = 0; i < N_LIMITS; i++)
        if (key_is_of(&o->key, limits[i].kind) ||
            (o->is_deleting && limits[i].kind[0] == '*'))
            u.own[u.n_own++] = &limits[i];
    if (u.n_own > 0 && o->uid[0] != '\0' && read_update(r, row, now, &u))
        for (size_t i = 0; i < u.n_own; i++)
            if (!has_told[u.own[i]->effect])
                has_told[u.own[i]->effect] = check_limit(r, row, &u, u.own[i]);
    json_decref(u.now);
    json_decref(u.wanted);
}

/* --- custom resources --------------------------------------------------------------- */

static bool
forbids_change(const json_t *schema)
{
    const json_t *rules = json_object_get(schema, "x-kubernetes-validations");

    for (size_t i = 0; i < json_array_size(rules); i++) {
        char text[24] = "";
        size_t n = 0;

        for (const char *p = text_at(json_array_get(rules, i), "rule");
             *p != '\0' && n + 1 < sizeof text; p++)
            if (strchr(" \t\r\n", *p) == NULL)
                text[n++] = *p;
        if (strcmp(text, "self==oldSelf") == 0 || strcmp(text, "oldSelf==self") == 0)
            return true;
    }
    return false;
}

/* Appends the paths of the fields that cannot change.  It does not enter lists and maps. */
static void
list_fixed_fields(struct review *r, const json_t *schema, char path[PATH_BYTES],
                  size_t length, json_t *paths, size_t *room)
{
    const char *name;
    json_t *inner;

    json_object_foreach(json_object_get(schema, "properties"), name, inner)
    {
        size_t end =
            length + (size_t)snprintf(path + length, PATH_BYTES - length, ".%s", name);

        if (end >= PATH_BYTES || *room == 0 || name[0] == '\0' ||
            strpbrk(name, ". [") != NULL)
            continue;
        if (forbids_change(inner)) {
            --*room;
            r->is_out_of_memory |=
                json_array_append_new(paths, json_string_nocheck(path)) != 0;
        } else {
            list_fixed_fields(r, inner, path, end, paths, room);
        }
    }
}

json_t *
review_fixed_fields(struct review *r, const json_t *definition)
{
    const json_t *versions = member(definition, "spec", "versions");
    json_t *all = json_object();
    size_t room = FIXED_FIELDS_MAX;
    char path[PATH_BYTES];

    for (size_t i = 0; i < json_array_size(versions); i++) {
        const json_t *version = json_array_get(versions, i);
        json_t *paths = json_array();

        list_fixed_fields(r, member(version, "schema", "openAPIV3Schema"), path, 0, paths,
                          &room);
        if (json_array_size(paths) > 0)
            r->is_out_of_memory |=
                json_object_set_nocheck(all, text_at(version, "name"), paths) != 0;
        json_decref(paths);
    }
    return all;
}

struct custom {
    struct review *review;
    size_t row;
};

static t4_status
check_custom(void *arg, const struct t4_row *now)
{
    const struct custom *c = arg;
    const json_t *paths = c->review->objects[c->row].fixed_fields;
    struct update u = {.is_custom = true};
    bool is_over = !read_update(c->review, c->row, now, &u);

    for (size_t i = 0; i < json_array_size(paths) && !is_over; i++)
        is_over = check_limit(c->review, c->row, &u,
                              &(struct limit){"", text_of(json_array_get(paths, i)),
                                              NO_OTHER_VALUE, ALWAYS, STOPS});
    json_decref(u.now);
    json_decref(u.wanted);
    return T4_OK;
}

t4_status
review_custom_update(struct review *r, size_t row)
{
    const struct object *o = &r->objects[row];

    if (o->fixed_fields == NULL || !o->exists || o->uid[0] == '\0')
        return T4_OK;
    return r->host->scan(r->host->arg, r->rows[row].key, kube_slice(""), check_custom,
                         &(struct custom){r, row});
}
