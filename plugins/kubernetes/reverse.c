/*
 * reverse.c - undoes a change of an object, with the bookkeeping of an API server.
 *
 * The result is never compressed, and CBOR becomes JSON.  Every API server reads both.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <stdlib.h>

#include "merge.h"
#include "times.h"

#define ROLLOUT_ANNOTATION "deployment.kubernetes.io/revision"
#define TEMPLATE_ANNOTATION "deprecated.daemonset.template.generation"

struct undoing {
    struct merge merge;
    struct kubernetes *plugin;
    const struct t4_reversal *request;
    bool is_final; /* the result will be stored */
    json_t *object[SIDES];
    bool is_protobuf[SIDES];
};

static json_t *
metadata_of(const json_t *object)
{
    return json_object_get(object, "metadata");
}

static json_t *
annotations_of(const json_t *object)
{
    return kube_metadata(object, "annotations");
}

static bool
has_kind(const json_t *object, const char *kind)
{
    return kube_is(kube_string(json_object_get(object, "kind")), kind);
}

static bool
agree_on(const json_t *a, const json_t *b, const char *member)
{
    return merge_same(json_object_get(a, member), json_object_get(b, member));
}

/* A NULL value removes the member. */
static void
set_member(struct undoing *u, json_t *object, const char *name, json_t *value)
{
    if (value != NULL && json_is_object(object))
        tree_put(&u->merge.reader, object, name, json_incref(value));
    else
        json_object_del(object, name);
}

static bool
has_content_of(const json_t *a, json_t *b)
{
    for (void *at = json_object_iter(b); at != NULL; at = json_object_iter_next(b, at)) {
        const char *name = json_object_iter_key(at);

        if (strcmp(name, "metadata") != 0 && strcmp(name, "status") != 0 &&
            !agree_on(a, b, name))
            return false;
    }
    return true;
}

/* Content is everything but the metadata and the status. */
static bool
have_same_content(json_t *a, json_t *b)
{
    return has_content_of(a, b) && has_content_of(b, a);
}

/* --- counters, which only go forward ------------------------------------------------ */

static void
forget_counters(json_t *object)
{
    json_object_del(metadata_of(object), "generation");
    if (has_kind(object, "Deployment"))
        json_object_del(annotations_of(object), ROLLOUT_ANNOTATION);
    if (has_kind(object, "DaemonSet"))
        json_object_del(annotations_of(object), TEMPLATE_ANNOTATION);
    if (json_object_size(annotations_of(object)) == 0)
        json_object_del(metadata_of(object), "annotations");
}

static void
advance_generation(json_t *object)
{
    json_t *generation = kube_metadata(object, "generation");
    json_int_t n = json_integer_value(generation);

    if (n > 0 && n < INT64_MAX) /* some kinds have none */
        json_integer_set(generation, n + 1);
}

/* The controller takes pods with the present number as up to date, whatever they run. */
static void
advance_template_generation(struct undoing *u, json_t *daemon_set)
{
    json_t *counter = json_object_get(annotations_of(daemon_set), TEMPLATE_ANNOTATION);
    char text[24];

    if (!json_is_string(counter))
        return;
    snprintf(text, sizeof text, "%llu",
             strtoull(json_string_value(counter), NULL, 10) + 1);
    if (json_string_set(counter, text) != 0)
        tree_new(&u->merge.reader, NULL);
}

static void
advance_counters(struct undoing *u)
{
    json_t *now = u->object[NOW], *merged = u->object[MERGED];

    /* A Deployment passes its annotations on to its ReplicaSets. */
    if (!have_same_content(now, merged) ||
        kube_is_terminating(now) != kube_is_terminating(merged) ||
        (has_kind(now, "Deployment") &&
         !merge_same(annotations_of(now), annotations_of(merged))))
        advance_generation(merged);
    if (has_kind(now, "DaemonSet") &&
        !agree_on(json_object_get(now, "spec"), json_object_get(merged, "spec"),
                  "template"))
        advance_template_generation(u, merged);
}

/* --- an update ---------------------------------------------------------------------- */

/*
 * The next `kubectl apply` removes the fields that are only in its copy of the last manifest.
 * So that copy is merged like the object.  This leaves the result as a change to reverse.
 */
static void
settle_last_applied(struct undoing *u, struct shape shape)
{
    struct merge m = {.overwrites = u->merge.overwrites};
    struct reader *r = &u->merge.reader;
    struct output out = {.reader = r};
    json_t *text[SIDES], *manifest[SIDES] = {0}, *wanted = NULL;

    for (int side = BEFORE; side <= NOW; side++)
        text[side] = json_object_get(annotations_of(u->object[side]), KUBE_LAST_APPLIED);
    if (merge_same(text[BEFORE], text[AFTER]) || merge_same(text[AFTER], text[NOW]))
        return;
    for (int side = BEFORE; side <= NOW; side++)
        manifest[side] = text[side] != NULL
                             ? read_json(&m.reader, kube_string(text[side]), ELSEWHERE)
                             : tree_fail(&m.reader, "it was not applied");
    if (m.reader.status == T4_OK)
        manifest[MERGED] = merge_field(&m, shape, manifest);
    if (m.reader.status == T4_E_NOMEM) {
        tree_new(r, NULL);
    } else if (m.reader.status == T4_OK && !merge_same(manifest[MERGED], manifest[NOW])) {
        write_go_json(&out, manifest[MERGED]);
        wanted = tree_bytes(r, (struct t4_slice){out.data, out.len});
    }
    set_member(u, annotations_of(u->object[BEFORE]), KUBE_LAST_APPLIED, wanted);
    set_member(u, annotations_of(u->object[AFTER]), KUBE_LAST_APPLIED,
               wanted != NULL ? text[NOW] : NULL);
    json_decref(wanted);
    merge_release(manifest);
    free(out.data);
}

static bool
begins_deletion(const struct undoing *u)
{
    return kube_is_terminating(u->object[AFTER]) &&
           !kube_is_terminating(u->object[BEFORE]);
}

/* A newer status stays, and is never a conflict, unless it describes a cancelled deletion. */
static void
settle_status(struct undoing *u)
{
    json_t **o = u->object, *present = json_object_get(o[NOW], "status");

    if (agree_on(o[AFTER], o[NOW], "status"))
        return;
    if (!begins_deletion(u) || !kube_is_terminating(o[NOW]))
        set_member(u, o[BEFORE], "status", present);
    set_member(u, o[AFTER], "status", present);
}

static enum side
conflict_of_whole(struct undoing *u)
{
    u->merge.has_conflict = true;
    return u->merge.overwrites ? BEFORE : NOW;
}

/* Makes a result that can be edited. */
static json_t *
edit_copy(struct undoing *u, const json_t *object, enum side encoded_as)
{
    u->is_protobuf[MERGED] = u->is_protobuf[encoded_as];
    return u->object[MERGED] = tree_new(&u->merge.reader, json_deep_copy(object));
}

static enum side
reverse_fields(struct undoing *u)
{
    struct reader *r = &u->merge.reader;
    json_t **o = u->object, *entries[SIDES] = {0}, *inferred, *merged;
    struct shape shape = {
        .type = schema_message_of(kube_string(json_object_get(o[NOW], "apiVersion")),
                                  kube_string(json_object_get(o[NOW], "kind")))};
    bool stays;

    for (int side = BEFORE; side <= NOW; side++) {
        entries[side] = json_incref(kube_metadata(o[side], "managedFields"));
        json_object_del(metadata_of(o[side]), "managedFields");
    }
    shape.inferred = inferred = owners_infer_shape(r, entries);
    settle_last_applied(u, shape);
    settle_status(u);
    forget_counters(o[BEFORE]);
    forget_counters(o[AFTER]);
    merged = merge_field(&u->merge, shape, o);
    edit_copy(u, merged, NOW);
    entries[MERGED] = owners_merge(r, shape, entries, o);
    stays = merge_same(merged, o[NOW]) && merge_same(entries[MERGED], entries[NOW]);
    set_member(u, metadata_of(o[MERGED]), "managedFields", entries[MERGED]);
    if (u->is_final)
        advance_counters(u);
    merge_release(entries);
    json_decref(merged);
    json_decref(inferred);
    return stays ? NOW : MERGED;
}

/* Only an API server can convert, so the old object can only come back as a whole. */
static enum side
reverse_across_versions(struct undoing *u)
{
    const struct t4_reversal *q = u->request;
    json_t *metadata;

    if (have_same_content(u->object[BEFORE], u->object[NOW]) ||
        (kube_compare(q->after.value, q->now.value) != 0 && conflict_of_whole(u) == NOW))
        return NOW;
    metadata = metadata_of(edit_copy(u, u->object[BEFORE], BEFORE));
    set_member(u, metadata, "generation", kube_metadata(u->object[NOW], "generation"));
    if (u->is_final)
        advance_generation(u->object[MERGED]);
    return MERGED;
}

static bool
is_same_object(const json_t *a, const json_t *b)
{
    return a == NULL || b == NULL ? a == b
                                  : agree_on(metadata_of(a), metadata_of(b), "uid");
}

static bool
is_stored_like_now(const struct undoing *u, enum side side)
{
    return u->is_protobuf[side] == u->is_protobuf[NOW] &&
           agree_on(u->object[side], u->object[NOW], "apiVersion") &&
           agree_on(u->object[side], u->object[NOW], "kind");
}

static enum side
reverse_update(struct undoing *u)
{
    json_t **o = u->object;

    if (is_same_object(o[AFTER], o[NOW]))
        return is_stored_like_now(u, BEFORE) && is_stored_like_now(u, AFTER)
                   ? reverse_fields(u)
                   : reverse_across_versions(u);
    if (o[NOW] == NULL && begins_deletion(u))
        return BEFORE;
    /* Controllers replace their objects all the time. */
    if (kube_has_controller(o[AFTER]) || kube_is_terminating(o[BEFORE]))
        return NOW;
    return conflict_of_whole(u);
}

/* --- a creation or a deletion ------------------------------------------------------- */

/* Removes what the control plane fills in once an object exists. */
static void
forget_assigned(json_t *object)
{
    static const struct {
        const char *kind, *parent, *name;
    } assigned[] = {{"Pod", "spec", "nodeName"},
                    {"PersistentVolume", "spec", "claimRef"},
                    {"PersistentVolumeClaim", "spec", "volumeName"},
                    {"PersistentVolumeClaim", "spec", "storageClassName"},
                    {"ServiceAccount", NULL, "secrets"}};

    for (size_t i = 0; i < sizeof assigned / sizeof assigned[0]; i++)
        if (has_kind(object, assigned[i].kind))
            json_object_del(assigned[i].parent != NULL
                                ? json_object_get(object, assigned[i].parent)
                                : object,
                            assigned[i].name);
    if (has_kind(object, "ClusterRole") && json_object_get(object, "aggregationRule"))
        json_object_del(object, "rules");
    if (kube_is(kube_string(json_object_get(object, "type")),
                "kubernetes.io/service-account-token"))
        json_object_del(object, "data");
    forget_counters(object);
}

/* Would deleting the created object lose what somebody has written since? */
static bool
has_later_work(struct undoing *u)
{
    const struct t4_reversal *q = u->request;
    struct t4_change later = {T4_ON_UPDATE, 0, "client", q->now.key,
                              q->now.value, 0, q->after};
    struct t4_write write = {.size = sizeof write};
    json_t *created = u->object[AFTER], *now;
    bool is_same;

    kube_examine(u->plugin, &later, T4_WRITE_ROUTINE, &write);
    if (write.flags != 0 || kube_has_controller(created))
        return false;
    now = tree_new(&u->merge.reader, json_deep_copy(u->object[NOW]));
    forget_assigned(created);
    forget_assigned(now);
    is_same =
        have_same_content(created, now) &&
        has_content_of(kube_metadata(now, "labels"), kube_metadata(created, "labels")) &&
        has_content_of(annotations_of(now), annotations_of(created));
    json_decref(now);
    return !is_same;
}

/* Its finalizers then release a load balancer or a volume, and the last one removes it. */
static enum side
request_deletion(struct undoing *u)
{
    struct reader *r = &u->merge.reader;
    json_t *metadata = metadata_of(edit_copy(u, u->object[NOW], NOW));
    int64_t seconds = u->request->time_ms / 1000;
    char text[TIME_TEXT_MAX] = "";

    format_time(text, seconds, -1);
    tree_put(r, metadata, "deletionTimestamp",
             u->is_protobuf[NOW] ? json_integer(seconds) : json_string(text));
    tree_put(r, metadata, "deletionGracePeriodSeconds", json_integer(0));
    advance_generation(u->object[MERGED]);
    return MERGED;
}

/* Otherwise it would go again at once.  A Namespace has lost more, and the review warns of it. */
static enum side
bring_back(struct undoing *u)
{
    json_t *metadata;

    if (!kube_is_terminating(u->object[BEFORE]) ||
        has_kind(u->object[BEFORE], "Namespace"))
        return BEFORE;
    metadata = metadata_of(edit_copy(u, u->object[BEFORE], BEFORE));
    json_object_del(metadata, "deletionTimestamp");
    json_object_del(metadata, "deletionGracePeriodSeconds");
    return MERGED;
}

static enum side
reverse_existence(struct undoing *u)
{
    json_t **o = u->object;

    if (is_same_object(o[BEFORE], o[NOW]) && have_same_content(o[BEFORE], o[NOW]))
        return NOW;
    if (!is_same_object(o[AFTER], o[NOW]) || (o[NOW] != NULL && has_later_work(u)))
        return conflict_of_whole(u);
    return BEFORE;
}

/* Returns the version that the key should have. */
static enum side
choose_result(struct undoing *u)
{
    json_t **o = u->object;
    enum side side = !is_same_object(o[BEFORE], o[AFTER]) ? reverse_existence(u)
                     : o[AFTER] != NULL                   ? reverse_update(u)
                                                          : NOW;

    if (side != BEFORE || !u->is_final)
        return side;
    if (o[BEFORE] != NULL)
        return bring_back(u);
    /* No controller has worked on a first version.  A Namespace would take others' objects along. */
    if (json_array_size(kube_metadata(o[NOW], "finalizers")) == 0 ||
        u->request->now.version == 1 || has_kind(o[NOW], "Namespace"))
        return BEFORE;
    return kube_is_terminating(o[NOW]) ? NOW : request_deletion(u);
}

/* --- bytes -------------------------------------------------------------------------- */

static t4_status
read_side(struct undoing *u, enum side side, struct t4_slice value)
{
    struct reader r = {.is_exact = true};
    void *inflated = NULL;

    r.status = kube_inflate(&value, &inflated);
    u->is_protobuf[side] = kube_begins(value, PROTOBUF_MAGIC);
    if (r.status == T4_OK)
        u->object[side] = read_any(&r, value, AT_TOP);
    if (!json_is_object(metadata_of(u->object[side])))
        tree_fail(&r, "it is not an object");
    free(inflated);
    return r.status;
}

t4_status
kube_reverse(void *plugin, struct t4_call *call, const struct t4_reversal *q,
             t4_sink_fn *sink, void *arg, uint32_t *outcome)
{
    const struct t4_row *row[] = {&q->before, &q->after, &q->now};
    struct undoing u = {
        .merge = {.reader.is_exact = true, .overwrites = q->flags & T4_REVERSE_OVERWRITE},
        .plugin = plugin,
        .request = q,
        .is_final = !(q->flags & T4_REVERSE_INTERIM)};
    struct reader *r = &u.merge.reader;
    struct output out = {.reader = r};
    enum side result = NOW;
    t4_status st = T4_OK;

    if (!kube_parse_key(plugin, q->now.key, &(struct kube_key){0}))
        return T4_E_NOTFOUND;
    for (enum side side = BEFORE; side <= NOW && r->status == T4_OK; side++)
        if (row[side]->version > 0)
            r->status = read_side(&u, side, row[side]->value);
    if (r->status == T4_OK)
        result = choose_result(&u);
    if (r->status == T4_OK && result == MERGED)
        (u.is_protobuf[MERGED] ? write_protobuf : write_go_json)(&out, u.object[MERGED]);
    *outcome = u.merge.has_conflict ? T4_REVERSED_CONFLICT : 0;
    if (r->status == T4_E_NOMEM)
        st = u.plugin->host->fail(call, T4_E_NOMEM, "out of memory", NULL, NULL);
    else if (r->status != T4_OK) /* encrypted, damaged or too large */
        st = T4_E_NOTFOUND;
    else if (u.object[result] == NULL)
        *outcome |= T4_REVERSED_MISSING;
    else
        st = sink(arg, result == MERGED ? (struct t4_slice){out.data, out.len}
                                        : row[result]->value);
    merge_release(u.object);
    free(out.data);
    return st;
}
