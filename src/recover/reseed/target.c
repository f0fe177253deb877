/*
 * target.c - looks at what a prefix still holds, and makes a database known there.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/hints.h"
#include "format/epoch.h"
#include "format/servers.h"
#include "format/site.h"
#include "log/leadership/recovery.h"
#include "log/objectlog/survey.h"
#include "recover/reseed/donor_int.h"

#define EPOCH_DIGITS 10

static t4_status
check_ids(const struct subject *s, uint64_t cluster_id, uint64_t lineage,
          struct error *error)
{
    if (store_role_check(&(struct role_facts){.url = object_url(s->store),
                                              .wanted = IDS_OF(&s->identity),
                                              .found = {cluster_id, lineage}},
                         USE_EXAMINE, error) == T4_OK)
        return T4_OK;
    error->status = T4_E_EXISTS;
    return error_hint(error, "use an empty prefix");
}

static bool
is_current(const struct subject *s, const struct lock_object *lock,
           const struct manifest_object *manifest)
{
    enum store_role role =
        store_role_of(&(struct role_facts){.wanted = IDS_OF(&s->identity), .lock = lock});

    return role != STORE_IS_FOREIGN && role != STORE_IS_MOVED &&
           lock->counter >= s->identity.memory.lock_counter &&
           manifest->counter >= s->identity.memory.manifest_counter;
}

static bool
glance_at(struct object_store *store, const char *key, struct buffer *text)
{
    buffer_clear(text);
    return object_get(store, slice_str(key), 0, T4_TO_THE_END, OBJECT_TEXT_MAX, GLANCE,
                      text, NULL, NULL) == T4_OK;
}

bool
target_is_usable(const struct subject *s, struct object_store *store)
{
    struct manifest_object manifest;
    struct lock_object lock;
    struct buffer text = {0};
    bool is_usable = glance_at(store, LOCK_KEY, &text) &&
                     lock_decode(buffer_slice(&text), &lock) == T4_OK &&
                     glance_at(store, MANIFEST_KEY, &text) &&
                     manifest_decode(buffer_slice(&text), &manifest) == T4_OK &&
                     is_current(s, &lock, &manifest);

    buffer_free(&text);
    return is_usable;
}

/* A missing object reads as empty.  If the store is wrong about that, our creation fails. */
static t4_status
fetch(const struct subject *s, const char *key, struct buffer *out, struct error *error)
{
    t4_status status = objectlog_fetch(s->log, key, SEGMENT_OBJECT_MAX, out, error);

    if (status == T4_E_NOTFOUND)
        buffer_clear(out);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/* A leader uploads for some seconds before it notices the loss. */
static t4_status
examine_slots(const struct subject *s, struct target_state *out, struct error *error)
{
    struct chain_slot last;
    t4_status status = survey_last_slot(s->log, &last, error);

    if (epoch_of(last.number) > out->epoch)
        out->epoch = epoch_of(last.number);
    /* Those without a writer come from an interrupted attempt. */
    if (status != T4_OK || last.head.writer == 0)
        return status;
    out->term = last.head.term > out->term ? last.head.term : out->term;
    out->last_index = last.head.last_index;
    return check_ids(s, last.head.cluster_id, last.head.lineage, error);
}

static t4_status
note_epoch(void *highest, struct t4_slice key, const struct t4_object_info *info)
{
    char digits[EPOCH_DIGITS + 1] = "";
    uint64_t epoch;

    (void)info;
    if (key.len != strlen(RESEED_MARK_PREFIX) + EPOCH_DIGITS)
        return T4_OK;
    memcpy(digits, (const char *)key.data + strlen(RESEED_MARK_PREFIX), EPOCH_DIGITS);
    epoch = strtoull(digits, NULL, 10);
    if (epoch <= EPOCH_MAX && epoch > *(uint64_t *)highest)
        *(uint64_t *)highest = epoch;
    return T4_OK;
}

t4_status
target_announce_epoch(const struct subject *s, uint64_t start, struct error *error)
{
    char key[sizeof RESEED_MARK_PREFIX + EPOCH_DIGITS];
    t4_status status;

    snprintf(key, sizeof key, RESEED_MARK_PREFIX "%0*" PRIu32, EPOCH_DIGITS,
             (uint32_t)epoch_of(start));
    status = objectlog_create(s->log, key, slice_str(key), error);
    return status == T4_E_EXISTS ? T4_OK : status;
}

/* That record would outlast the re-seed, and make repairs and the other site take us for a standby. */
static t4_status
check_site(const struct subject *s, struct error *error)
{
    struct buffer text = {0};
    struct site_object site;
    t4_status status = fetch(s, SITE_KEY, &text, error);

    if (status == T4_OK && site_decode(buffer_slice(&text), &site) == T4_OK &&
        site_follows(&site)) {
        error_set(error, T4_E_EXISTS, "%s is not empty: it has the remains of a standby",
                  object_url(s->store));
        status = error_hint(error, "add --to with an empty prefix");
    }
    buffer_free(&text);
    return status == T4_E_CORRUPT ? T4_OK : status; /* a damaged one says nothing */
}

static bool
is_to_be_replaced(const struct subject *s)
{
    const T4__V1__ReseedRequest *q = s->request;
    const char *name = q->name[0] != '\0'   ? q->name
                       : s->ancestry.n > 0  ? s->ancestry.name
                       : s->donor->is_fleet ? FLEET_CATALOG
                                            : OWN_DATABASE;

    for (size_t i = 0; i < q->n_replaces; i++)
        if (strcmp(q->replaces[i], name) == 0)
            return true;
    return false;
}

static t4_status
judge_roots(const struct subject *s, const struct roots *r, struct target_state *out,
            struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(s->log);
    const struct lock_object *lock = objectlog_lock(s->log);
    bool has_lock = r->lock.state == STORED_INTACT,
         has_manifest = r->manifest.state == STORED_INTACT;
    /* Every leader raises the counter, so nobody has ever used such a manifest. */
    bool is_unfinished = has_manifest && epoch_begins_at(m->counter);

    /* seed_retire_parent() knows neither the counters nor main's lineage. */
    if (lock->move == MOVE_PROMOTED && lock->cluster_id == s->identity.cluster_id) {
        out->is_stored = true;
        memcpy(out->successor, lock->moved, sizeof out->successor);
        return T4_OK;
    }
    if (r->cluster.state == STORED_INTACT &&
        check_ids(s, r->ids.cluster_id, r->ids.lineage, error) != T4_OK)
        return error->status;
    out->is_replaced = (out->lock.exists || out->manifest.exists) && is_to_be_replaced(s);
    /* Its mark is all that keeps this store from serving beside its successor. */
    if (out->is_replaced && !s->donor->options.is_primary &&
        (lock->move == MOVE_DONE || lock->move == MOVE_BEGUN)) {
        error_set(error, T4_E_EXISTS, "%s has moved to %s", object_url(s->store),
                  lock->moved);
        return error_hint(error,
                          "name that store with --to; if it is lost, " RECOVER_HINT);
    }
    out->is_stored =
        !out->is_replaced && has_lock && has_manifest && is_current(s, lock, m);
    out->was_reseeded = out->is_stored && epoch_of(lock->counter) > 0;
    if (out->is_stored)
        return T4_OK;
    if (!out->is_replaced &&
        (out->lock.exists || (out->manifest.exists && !is_unfinished))) {
        error_set(error, T4_E_EXISTS, "%s is not empty: it has %s", object_url(s->store),
                  out->lock.exists ? LOCK_KEY : MANIFEST_KEY);
        return error_hint(error, "add --to with an empty prefix; to use what is left "
                                 "in this one, " RECOVER_HINT);
    }
    out->epoch = epoch_of(lock->counter > m->counter ? lock->counter : m->counter);
    if (out->is_replaced)
        out->term = lock->term > m->term ? lock->term : m->term;
    return has_lock ? check_ids(s, lock->cluster_id, lock->lineage, error) : T4_OK;
}

t4_status
target_examine(const struct subject *s, struct target_state *out, struct error *error)
{
    struct roots r;
    t4_status status = survey_roots(s->log, &r, error);

    *out = (struct target_state){
        .lock = {LOCK_KEY, r.lock.state != STORED_MISSING, r.lock.info},
        .manifest = {MANIFEST_KEY, r.manifest.state != STORED_MISSING, r.manifest.info}};
    if (status == T4_OK)
        status = judge_roots(s, &r, out, error);
    if (status == T4_OK && !out->is_stored)
        status = check_site(s, error);
    if (status != T4_OK || out->is_stored)
        return status;
    status =
        objectlog_walk(s->log, RESEED_MARK_PREFIX, "", note_epoch, &out->epoch, error);
    return status == T4_OK ? examine_slots(s, out, error) : status;
}

/* Damage or a mark may keep us from fencing it, but then nobody can lead it either. */
t4_status
target_fence(const struct subject *s, uint64_t *term, int64_t *revision,
             struct error *error)
{
    uint64_t next = *term + 1;
    t4_status status = recovery_fence(
        s->donor->env, s->store, s->donor->options.set->lead.timeout_ns, &next, error);
    struct chain_end end = {0};
    struct jump old;

    if (status != T4_OK && status != T4_E_CORRUPT && status != T4_E_INVALID)
        return status;
    if (status == T4_OK)
        *term = next;
    status = survey_roots(s->log, &(struct roots){}, error);
    if (status == T4_OK)
        status = survey_end(s->log, UINT64_MAX, &end, error);
    old = objectlog_end_jump(s->log, &end);
    old.hidden = old.hidden < end.n_damaged ? old.hidden : end.n_damaged;
    if (jump_highest_known(old) > *revision)
        *revision = jump_highest_known(old);
    return status == T4_E_CORRUPT ? T4_OK : status;
}

static t4_status
note_object(void *found, struct t4_slice key, const struct t4_object_info *info)
{
    (void)info;
    *(bool *)found |= !slice_has_prefix(key, slice_str(PROBE_PREFIX)) &&
                      !slice_has_prefix(key, slice_str(BRANCHES_PREFIX));
    return *(bool *)found ? OBJECT_ENOUGH : T4_OK;
}

static t4_status
note_cluster_key(void *out, struct t4_slice key, const struct t4_object_info *info)
{
    (void)info;
    if (!slice_equal(branch_relative_key(key), slice_str(CLUSTER_KEY)))
        return T4_OK;
    buffer_append_slice(out, key);
    buffer_append(out, "", 1);
    return OBJECT_ENOUGH;
}

/* Main and its branches share a cluster id, and any of them may have come first. */
t4_status
target_check_family(const struct subject *s, struct error *error)
{
    struct objectlog_options options = *objectlog_options(s->log);
    struct buffer key = {0}, text = {0};
    struct cluster_object cluster;
    struct subject root = {0};
    t4_status status;

    options.store = object_view(s->store, (struct branch_folder){0, 0});
    root.log = objectlog_new(&options);
    status = fetch(&root, CLUSTER_KEY, &text, error);
    if (status == T4_OK && text.len == 0)
        status =
            objectlog_walk(root.log, BRANCHES_PREFIX, "", note_cluster_key, &key, error);
    if (key.len > 0)
        status = fetch(&root, (const char *)key.data, &text, error);
    if (status == T4_OK && cluster_decode(buffer_slice(&text), &cluster) == T4_OK)
        status = check_ids(s, cluster.cluster_id, s->identity.lineage, error);
    objectlog_close(root.log);
    object_close(options.store);
    buffer_free(&key);
    buffer_free(&text);
    return status;
}

/* With `cluster`, target_examine() knows whose the objects are.  Branches may come first. */
t4_status
target_check_empty(const struct subject *s, struct error *error)
{
    struct buffer text = {0};
    bool has_objects = false;
    t4_status status =
        objectlog_fetch(s->log, CLUSTER_KEY, OBJECT_TEXT_MAX, &text, error);

    buffer_free(&text);
    if (status == T4_E_NOTFOUND)
        status = objectlog_walk(s->log, "", "", note_object, &has_objects, error);
    if (!has_objects)
        return status;
    error_set(error, T4_E_EXISTS, "%s is not empty", object_url(s->store));
    return error_hint(error, "use an empty prefix");
}

/* --- registering -------------------------------------------------------------------- */

static t4_status
add_line(void *arg, struct registry *r, struct error *error)
{
    const struct branch_line *line = arg;
    struct branch_line *there = registry_find(r, line->id);

    if (there == NULL && registry_find_name(r, slice_str(line->name)) != NULL) {
        error_set(error, T4_E_EXISTS, "another branch is called %s", line->name);
        return error_hint(error,
                          "unfork that one, or leave out the server with the older one");
    }
    if (there == NULL)
        registry_add(r, line);
    else if (line->state != BRANCH_READY && branch_is_ready(there))
        there->state = line->state;
    return T4_OK;
}

static t4_status
create_if_missing(const struct subject *s, const char *key, struct t4_slice body,
                  struct error *error)
{
    t4_status status = objectlog_create(s->log, key, body, error);

    return status == T4_E_EXISTS ? T4_OK : status;
}

/* The line comes first, because the parent's collector deletes a folder that has none. */
static t4_status
register_branch(const struct subject *s, enum branch_state state, struct error *error)
{
    const struct ancestry *a = &s->ancestry;
    const ProtobufCBinaryData *inherits = &s->request->inherits;
    struct objectlog_options options = *objectlog_options(s->log);
    struct branch_line line = {.id = a->step[a->n - 1].id,
                               .state = state,
                               .created_ms =
                                   options.env->wall_ns(options.env->state) / 1000000,
                               .until_ms = s->request->until_ms};
    struct buffer text = {0};
    struct objectlog *parent;
    t4_status status;

    memcpy(line.name, a->step[a->n - 1].name, sizeof line.name);
    if (line.until_ms != 0 && line.until_ms < line.created_ms)
        line.until_ms = line.created_ms;
    options.store = object_view(s->store, ancestry_owner(a, ancestry_inherited(a)));
    parent = objectlog_new(&options);
    status = objectlog_edit_registry(parent, add_line, &line, error);
    objectlog_close(parent);
    object_close(options.store);
    registry_encode(&text, &(struct registry){.counter = 1});
    if (status == T4_OK)
        status = create_if_missing(s, REGISTRY_KEY, buffer_slice(&text), error);
    if (status == T4_OK)
        status = create_if_missing(s, INHERITS_KEY,
                                   slice_of(inherits->data, inherits->len), error);
    buffer_free(&text);
    return status;
}

t4_status
target_register(const struct subject *s, enum branch_state state, struct error *error)
{
    if (s->ancestry.n > 0)
        return register_branch(s, state, error);
    return s->place.id != 0
               ? create_if_missing(s, FLEET_KEY, catalog_claim(s->donor->url, s->store),
                                   error)
               : T4_OK;
}

static t4_status
raise_counter(void *start, struct registry *r, struct error *error)
{
    (void)error;
    if (r->counter < *(uint64_t *)start)
        r->counter = *(uint64_t *)start;
    return T4_OK;
}

/*
 * A standby has the lost registry, and would take a lower counter, or no registry, for damage.
 * With a higher one, the branches that were not saved count as removed there.
 */
t4_status
target_raise_registry(const struct subject *s, uint64_t start, struct error *error)
{
    struct buffer empty = {0};
    t4_status status;

    if (s->identity.data_format < DATA_FORMAT_BRANCHES && s->ancestry.n == 0)
        return T4_OK;
    registry_encode(&empty, &(struct registry){.counter = start});
    status = objectlog_create(s->log, REGISTRY_KEY, buffer_slice(&empty), error);
    buffer_free(&empty);
    return status == T4_E_EXISTS
               ? objectlog_edit_registry(s->log, raise_counter, &start, error)
               : status;
}
