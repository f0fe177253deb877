/*
 * writes.c - tells whether a write is routine, and which field manager made it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "tree.h"

#define LEADER_ANNOTATION "control-plane.alpha.kubernetes.io/leader"
#define STEPS_MAX 1000000 /* of the search for a manager, which compares lists pairwise */
#define STEP_BYTES 64

bool
kube_has_controller(const json_t *object)
{
    const json_t *owners = kube_metadata(object, "ownerReferences");

    for (size_t i = 0; i < json_array_size(owners); i++)
        if (json_is_true(json_object_get(json_array_get(owners, i), "controller")))
            return true;
    return false;
}

static bool
is_deletion(const struct t4_change *c)
{
    return c->event != T4_ON_CREATE && c->event != T4_ON_UPDATE;
}

static bool
contains(struct t4_slice value, const char *text)
{
    return value.len > 0 && memmem(value.data, value.len, text, strlen(text)) != NULL;
}

/* --- routine writes ----------------------------------------------------------------- */

static json_t *
decode_without_heartbeats(const struct kubernetes *k, struct t4_slice key,
                          struct t4_slice value)
{
    json_t *object;

    if (kube_is_encrypted(value) ||
        kube_decode(k, key, value, KUBE_NO_MANAGED_FIELDS, &object, NULL) != T4_OK)
        return NULL;
    json_object_del(object, "status");
    json_object_del(kube_metadata(object, "annotations"), LEADER_ANNOTATION);
    return object;
}

static bool
is_routine_update(const struct kubernetes *k, const struct t4_change *c)
{
    json_t *old, *new;
    bool is_same;

    if (!contains(c->value, LEADER_ANNOTATION)) {
        if (kube_begins(c->value, PROTOBUF_MAGIC))
            return changes_only_status(c->old.value, c->value);
        if (!contains(c->value, "status"))
            return false;
    }
    old = decode_without_heartbeats(k, c->key, c->old.value);
    new = decode_without_heartbeats(k, c->key, c->value);
    is_same = json_equal(old, new);
    json_decref(old);
    json_decref(new);
    return is_same;
}

static bool
is_routine(const struct kubernetes *k, const struct t4_change *c,
           const struct t4_name *name)
{
    /* Nobody misses one of these, so even their deletion is routine. */
    if ((name->group.len == 0 || kube_is(name->group, "events.k8s.io")) &&
        (kube_is(name->kind, "Event") || kube_is(name->kind, "MasterLease") ||
         kube_is(name->kind, "PeerServerLease") || kube_is(name->kind, "Compaction")))
        return true;
    if (is_deletion(c))
        return false;
    if (kube_is(name->kind, "Lease") && kube_is(name->group, "coordination.k8s.io"))
        return true;
    return c->event == T4_ON_UPDATE && c->old.version > 0 && is_routine_update(k, c);
}

/* --- field managers ----------------------------------------------------------------- */

struct search {
    json_t *old, *new;
    long steps; /* that are left */
};

/* Counts a step that reads this many bytes. */
static bool
may_go_on(struct search *s, size_t bytes)
{
    s->steps -= 1 + (long)(bytes / STEP_BYTES);
    return s->steps > 0;
}

/* Like json_equal(), but it counts its steps, and two missing values are the same. */
static bool
same(struct search *s, json_t *a, json_t *b)
{
    const char *name;
    json_t *value;

    if (!may_go_on(s, json_string_length(a)) || a == NULL || b == NULL ||
        json_typeof(a) != json_typeof(b) || json_object_size(a) != json_object_size(b) ||
        json_array_size(a) != json_array_size(b))
        return a == b;
    for (size_t i = 0; i < json_array_size(a); i++)
        if (!same(s, json_array_get(a, i), json_array_get(b, i)))
            return false;
    json_object_foreach(a, name, value)
    {
        if (!may_go_on(s, strlen(name)) || !same(s, value, json_object_get(b, name)))
            return false;
    }
    return json_is_array(a) || json_is_object(a) || json_equal(a, b);
}

static bool
same_member(struct search *s, const json_t *a, const json_t *b, const char *member)
{
    return same(s, json_object_get(a, member), json_object_get(b, member));
}

/* Does the set of fields `a` have one that `b` lacks? */
static bool
has_more_fields(struct search *s, json_t *a, const json_t *b)
{
    const char *name;
    json_t *below;
    bool has_more = false;

    json_object_foreach(a, name, below)
    {
        const json_t *other = json_object_get(b, name);

        /* "." appears when a field gets children, and says nothing new. */
        if (!may_go_on(s, strlen(name)) ||
            (has_more = other != NULL ? has_more_fields(s, below, other)
                                      : strcmp(name, ".") != 0))
            break;
    }
    return has_more;
}

/* Only the writer gains an entry, a later time or fields.  Others can only lose fields. */
static bool
has_advanced(struct search *s, const json_t *entry)
{
    const json_t *entries = kube_metadata(s->old, "managedFields");

    for (size_t i = 0; i < json_array_size(entries) && may_go_on(s, 0); i++) {
        const json_t *was = json_array_get(entries, i);

        if (same_member(s, was, entry, "manager") &&
            same_member(s, was, entry, "operation") &&
            same_member(s, was, entry, "subresource") &&
            same_member(s, was, entry, "apiVersion"))
            return !same_member(s, was, entry, "time") ||
                   has_more_fields(s, json_object_get(entry, "fieldsV1"),
                                   json_object_get(was, "fieldsV1"));
    }
    return true;
}

/* Finds the element that "k:{...}" names by some of its members, or "v:..." by its value. */
static json_t *
find_element(struct search *s, const json_t *list, char how, json_t *id)
{
    for (size_t i = 0; i < json_array_size(list) && may_go_on(s, 0); i++) {
        json_t *element = json_array_get(list, i);
        bool matches = how == 'k' || same(s, element, id);
        const char *name;
        json_t *value;

        json_object_foreach(id, name, value)
        {
            matches = matches && may_go_on(s, strlen(name)) &&
                      same(s, json_object_get(element, name), value);
        }
        if (matches)
            return element;
    }
    return NULL;
}

/* Did the write add or change one of these fields? */
static bool
owns_a_change(struct search *s, json_t *fields, json_t *old, json_t *new)
{
    const char *name;
    json_t *below;
    bool owns = false;

    if (new == NULL)
        return false;
    if (json_object_size(fields) == 0)
        return !same(s, old, new);
    json_object_foreach(fields, name, below)
    {
        json_t *id = NULL;

        if (owns || !may_go_on(s, strlen(name)))
            break;
        if (strncmp(name, "f:", 2) == 0)
            owns = owns_a_change(s, below, json_object_get(old, name + 2),
                                 json_object_get(new, name + 2));
        else if ((strncmp(name, "k:", 2) == 0 || strncmp(name, "v:", 2) == 0) &&
                 (id = json_loads(name + 2, JSON_DECODE_ANY, NULL)) != NULL)
            owns = owns_a_change(s, below, find_element(s, old, name[0], id),
                                 find_element(s, new, name[0], id));
        json_decref(id);
    }
    return owns;
}

/* A write sets the time of its entry, in whole seconds, unless it goes through /scale. */
static bool
has_latest_time(struct search *s, const json_t *entry)
{
    const json_t *entries = kube_metadata(s->new, "managedFields");
    struct t4_slice time = kube_string(json_object_get(entry, "time"));

    for (size_t i = 0;
         time.len > 0 && i < json_array_size(entries) && may_go_on(s, time.len); i++)
        if (kube_compare(kube_string(json_object_get(json_array_get(entries, i), "time")),
                         time) > 0)
            return false;
    return true;
}

/* A second write within a second, or a second `kubectl scale`, leaves its entry as it was. */
static bool
explains_change(struct search *s, const json_t *entry)
{
    json_t *fields = json_object_get(entry, "fieldsV1");

    return json_object_size(fields) > 0 && has_latest_time(s, entry) &&
           owns_a_change(s, fields, s->old, s->new);
}

enum { ADVANCED = 1, EXPLAINS = 2 };

/* Counts the managers that pass these tests, up to 2, and returns one of them in *name. */
static int
count_managers(struct search *s, int tests, struct t4_slice *name)
{
    const json_t *entries = kube_metadata(s->new, "managedFields");
    int n = 0;

    for (size_t i = 0; i < json_array_size(entries) && n < 2 && may_go_on(s, 0); i++) {
        const json_t *entry = json_array_get(entries, i);
        struct t4_slice manager = kube_string(json_object_get(entry, "manager"));

        if ((n > 0 && kube_compare(manager, *name) == 0) ||
            ((tests & ADVANCED) && !has_advanced(s, entry)) ||
            ((tests & EXPLAINS) && !explains_change(s, entry)))
            continue;
        *name = manager;
        n++;
    }
    return n;
}

struct t4_slice
kube_find_manager(json_t *old, json_t *new)
{
    struct search s = {old, new, STEPS_MAX};
    struct t4_slice name;
    int n;

    /* A request to delete has no manager, although it changes fields that others own. */
    if (!same_member(&s, json_object_get(old, "metadata"),
                     json_object_get(new, "metadata"), "deletionTimestamp"))
        return kube_slice("");
    n = count_managers(&s, ADVANCED, &name);
    /* The first apply also makes entries for the fields that nobody owned. */
    if (n != 1 && old != NULL)
        n = count_managers(&s, n == 0 ? EXPLAINS : ADVANCED | EXPLAINS, &name);
    return n == 1 && s.steps > 0 ? name : kube_slice("");
}

static bool
name_tool(const struct kubernetes *k, const struct t4_change *c, char *tool)
{
    json_t *old = NULL, *new = NULL;
    struct t4_slice name = {0};
    bool is_found;

    if ((c->event == T4_ON_CREATE ||
         (c->old.version > 0 &&
          kube_decode(k, c->key, c->old.value, 0, &old, NULL) == T4_OK)) &&
        kube_decode(k, c->key, c->value, 0, &new, NULL) == T4_OK)
        name = kube_find_manager(old, new);
    is_found = name.len > 0 && name.len < T4_TOOL_MAX && !memchr(name.data, 0, name.len);
    if (is_found) {
        memcpy(tool, name.data, name.len);
        tool[name.len] = '\0';
    }
    json_decref(old);
    json_decref(new);
    return is_found;
}

static bool
is_deleting(const struct kubernetes *k, const struct t4_change *c)
{
    json_t *object;
    bool has_begun;

    if (kube_decode(k, c->key, c->value, KUBE_ONLY_METADATA | KUBE_NO_MANAGED_FIELDS,
                    &object, NULL) != T4_OK)
        return false;
    has_begun = kube_is_terminating(object);
    json_decref(object);
    return has_begun;
}

t4_status
kube_examine(void *plugin, const struct t4_change *change, uint32_t wanted,
             struct t4_write *out)
{
    struct t4_name name = {.size = sizeof name};

    if (kube_name(plugin, change->key, kube_slice(""), &name) != T4_OK)
        return T4_E_NOTFOUND;
    if ((wanted & T4_WRITE_ROUTINE) && is_routine(plugin, change, &name))
        out->flags |= T4_WRITE_ROUTINE;
    if (is_deletion(change))
        return T4_OK;
    if ((wanted & T4_WRITE_DELETING) && is_deleting(plugin, change))
        out->flags |= T4_WRITE_DELETING;
    if ((wanted & T4_WRITE_TOOL) && name_tool(plugin, change, out->tool))
        out->flags |= T4_WRITE_TOOL;
    return T4_OK;
}
