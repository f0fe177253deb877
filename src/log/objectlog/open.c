/*
 * open.c - finds out what the store holds, and sets up an empty prefix.
 *
 * Order of a bootstrap: leader-lock, manifest/latest, cluster.  `cluster` marks the
 * prefix as complete: nothing is acknowledged before it exists, and without it the lock's
 * holder resumes.  So a crash can leave nothing, the lock, the lock and the manifest, or
 * all three.  Any other combination did not come from this protocol.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/pages.h"
#include "base/hints.h"
#include "base/memory.h"
#include "log/objectlog/objectlog_int.h"

t4_status
objectlog_damaged(const char *key, t4_status status, struct error *error)
{
    if (status == T4_E_UNSUPPORTED) {
        error_set(error, status, "the object %s was written by a newer version of t4",
                  key);
        return error_hint(error, "start that version, or a newer one");
    }
    error_set(error, T4_E_CORRUPT, "the object %s is damaged", key);
    if (slot_key_parse(slice_str(key), &(uint64_t){0}))
        return error_hint(error,
                          "do not delete it: start the servers that wrote it on their "
                          "own data directories; if they are lost, " RECOVER_HINT);
    return error_hint(error, "do not delete it; " RECOVER_HINT);
}

t4_status
objectlog_adopt_lock(struct objectlog *c, const struct tag *tag, struct error *error)
{
    struct lock_object l;
    t4_status status = lock_decode(buffer_slice(&c->object), &l);

    if (status != T4_OK)
        return objectlog_damaged(LOCK_KEY, status, error);
    if (c->term != 0 &&
        version_check(LOCK_KEY, VERSION_OF(&l), VERSION_OF(&c->leader), error) != T4_OK)
        return error->status = T4_E_CORRUPT;
    c->leader = l;
    c->leader_tag = *tag;
    return T4_OK;
}

t4_status
objectlog_read_lock(struct objectlog *c, struct error *error)
{
    struct tag tag;
    t4_status status =
        objectlog_get(c, LOCK_KEY, OBJECT_TEXT_MAX, &c->object, &tag, TRY, error);

    ONE_THREAD(&c->caller);
    c->has_leader = status == T4_OK;
    return status == T4_OK ? objectlog_adopt_lock(c, &tag, error) : status;
}

t4_status
objectlog_adopt_manifest(struct objectlog *c, const struct tag *tag,
                         struct object_version known, struct error *error)
{
    struct manifest_object m;
    t4_status status = manifest_decode(buffer_slice(&c->object), &m);

    if (status != T4_OK)
        return objectlog_damaged(MANIFEST_KEY, status, error);
    if (version_check(MANIFEST_KEY, VERSION_OF(&m), known, error) != T4_OK)
        return error->status = T4_E_UNAVAILABLE; /* until the leader has rewritten it */
    c->manifest = m;
    c->manifest_tag = *tag;
    newest_manifest_note(c->options.newest, &m);
    return T4_OK;
}

t4_status
objectlog_read_manifest(struct objectlog *c, struct error *error)
{
    struct object_version known = newest_manifest_version(c->options.newest);
    struct tag tag;
    t4_status status;

    ONE_THREAD(&c->caller);
    if (c->options.assumed_manifest != NULL) {
        c->manifest = *c->options.assumed_manifest;
        c->has_manifest = true;
        return T4_OK;
    }
    status =
        objectlog_get(c, MANIFEST_KEY, OBJECT_TEXT_MAX, &c->object, &tag, TRY, error);
    c->has_manifest = status == T4_OK;
    return status == T4_OK ? objectlog_adopt_manifest(c, &tag, known, error) : status;
}

static t4_status
read_cluster(struct objectlog *c, struct error *error)
{
    t4_status status =
        objectlog_get(c, CLUSTER_KEY, OBJECT_TEXT_MAX, &c->object, NULL, TRY, error);

    c->has_cluster = status == T4_OK;
    if (status != T4_OK)
        return status;
    status = cluster_decode(buffer_slice(&c->object), &c->cluster);
    return status == T4_OK ? T4_OK : objectlog_damaged(CLUSTER_KEY, status, error);
}

t4_status
objectlog_count_objects(void *arg, struct t4_slice key, const struct t4_object_info *)
{
    uint32_t *n = arg;

    *n += !slice_has_prefix(key, slice_str(PROBE_PREFIX));
    return T4_OK;
}

/*
 * There are objects but no lock, so we cannot know whose they are.  (A probe may be
 * running, or may have left its scratch object when it was cut short.)  Look for the lock
 * again after the listing: a bootstrap that began meanwhile creates it first.
 */
static t4_status
check_is_empty(struct objectlog *c, struct error *error)
{
    uint32_t n = 0;
    t4_status status = objectlog_list(c, "", "", objectlog_count_objects, &n, error);

    if (status != T4_OK || n == 0)
        return status;
    status = objectlog_read_lock(c, error);
    if (status != T4_E_NOTFOUND)
        return status;
    if (n == 1 && objectlog_refuse_alias(c, error) != T4_OK)
        return T4_E_INVALID;
    error_set(error, T4_E_CORRUPT, "the store %s has objects but no %s",
              object_url(c->options.store), LOCK_KEY);
    return error_hint(error,
                      "for a new database, use an empty prefix; otherwise " RECOVER_HINT);
}

t4_status
objectlog_check_role(const struct objectlog *c, enum store_use use, struct error *error)
{
    return store_role_check(
        &(struct role_facts){.url = object_url(c->options.store), .lock = &c->leader},
        use, error);
}

static enum store_use
use_of(const struct objectlog *c)
{
    return c->options.use == USE_READ && c->options.incarnation != 0 ? USE_WRITE
                                                                     : c->options.use;
}

/* A raise precedes what needs it (I15), so a later read of the lock covers earlier reads. */
t4_status
objectlog_data_format(struct objectlog *c, uint32_t *data_format, struct error *error)
{
    t4_status status = T4_OK;

    if (c->has_leader && c->leader.data_format < DATA_FORMAT_NEWEST)
        status = objectlog_read_lock(c, error);
    if (c->leader.data_format > *data_format)
        *data_format = c->leader.data_format;
    return status;
}

/*
 * Without `cluster`: is this prefix the target of a move?  A move first puts `moving`,
 * then looks for a lock.  A bootstrap first puts its lock, then looks for `moving`.  So
 * at least one of them sees the other.
 */
static t4_status
refuse_target(struct objectlog *c, struct error *error)
{
    struct moving_object m;
    t4_status status =
        objectlog_get(c, MOVING_KEY, OBJECT_TEXT_MAX, &c->object, NULL, TRY, error);

    if (status != T4_OK)
        return status == T4_E_NOTFOUND ? T4_OK : status;
    status = moving_decode(buffer_slice(&c->object), &m);
    if (status != T4_OK)
        return objectlog_damaged(MOVING_KEY, status, error);
    error_set(error, T4_E_INVALID, "the move of the store %s to %s is not finished",
              m.source, object_url(c->options.store));
    return error_hint(error,
                      "repeat the command t4 store move to finish it, or run it with "
                      "--abort to undo it");
}

/* The same for a restore. */
static t4_status
refuse_restored(struct objectlog *c, struct error *error)
{
    struct restoring_object r;
    t4_status status =
        objectlog_get(c, RESTORING_KEY, OBJECT_TEXT_MAX, &c->object, NULL, TRY, error);

    if (status != T4_OK)
        return status == T4_E_NOTFOUND ? T4_OK : status;
    status = restoring_decode(buffer_slice(&c->object), &r);
    if (status != T4_OK)
        return objectlog_damaged(RESTORING_KEY, status, error);
    error_set(error, T4_E_INVALID, "the restore of %s into %s is not finished", r.source,
              object_url(c->options.store));
    return error_hint(error,
                      "repeat t4 restore or t4 import, or start again with "
                      "--from-snapshot and the same file; or delete all "
                      "objects of the prefix, because nothing was served from there yet");
}

/* Is a move or a restore writing to this prefix?  Call it after creating the lock. */
static t4_status
refuse_claimed(struct objectlog *c, struct error *error)
{
    t4_status status = refuse_target(c, error);

    return status == T4_OK && !c->options.restoring ? refuse_restored(c, error) : status;
}

static t4_status
check_complete(struct objectlog *c, struct error *error)
{
    const char *missing = !c->has_leader     ? LOCK_KEY
                          : !c->has_manifest ? MANIFEST_KEY
                                             : NULL;

    if (missing != NULL && (c->leader.move == MOVE_DONE ||
                            c->leader.move == MOVE_FENCED)) /* lives elsewhere */
        return objectlog_check_role(c, USE_WRITE, error);
    if (missing != NULL) {
        error_set(error, T4_E_CORRUPT, "the store %s has %s but no %s",
                  object_url(c->options.store), CLUSTER_KEY, missing);
        return error_hint(error, RECOVER_HINT);
    }
    if (c->leader.cluster_id != c->cluster.cluster_id ||
        c->manifest.cluster_id != c->cluster.cluster_id ||
        c->leader.lineage != c->cluster.lineage ||
        c->manifest.lineage != c->cluster.lineage)
        return error_set(error, T4_E_CORRUPT,
                         "%s, %s and %s in %s do not belong to one cluster and history",
                         CLUSTER_KEY, LOCK_KEY, MANIFEST_KEY,
                         object_url(c->options.store));
    return objectlog_check_role(c, use_of(c), error);
}

/* An empty listing saves four reads.  A bootstrap checks again, once it has the lock. */
static bool
is_listed_as_empty(struct objectlog *c)
{
    uint32_t n = 0;

    return object_list(c->options.store, slice_of(NULL, 0), slice_of(NULL, 0),
                       OBJECT_PAGE, OBJECT_ONCE(c->options.timeout_ns),
                       objectlog_count_objects, &n, &(struct error){0}) == T4_OK &&
           n == 0;
}

/* Without the lock, only the newest data format is sure to cover what we read. */
static t4_status
look_without_lock(struct objectlog *c, enum objectlog_found *found, struct error *error)
{
    const struct manifest_object *m = &c->manifest;
    t4_status status = objectlog_refresh_manifest(c, error);

    *found = OBJECTLOG_COMPLETE;
    c->cluster = (struct cluster_object){m->cluster_id, m->lineage, WINDOW_MAX};
    c->leader = c->options.assumed_lock != NULL
                    ? *c->options.assumed_lock
                    : (struct lock_object){.data_format = DATA_FORMAT_NEWEST,
                                           .cluster_id = m->cluster_id,
                                           .lineage = m->lineage,
                                           .term = m->term,
                                           .rule = RULE_OBJECT};
    return status;
}

static t4_status
look(struct objectlog *c, enum objectlog_found *found, struct error *error)
{
    t4_status status = read_cluster(c, error);

    if (status == T4_E_NOTFOUND && c->options.overlaps_reads &&
        object_folder(c->options.store).id == 0 && is_listed_as_empty(c)) {
        *found = OBJECTLOG_EMPTY;
        return T4_OK;
    }
    if (status == T4_OK || status == T4_E_NOTFOUND)
        status = objectlog_read_lock(c, error);
    if (status == T4_OK || status == T4_E_NOTFOUND)
        status = objectlog_read_manifest(c, error);
    if (status != T4_OK && status != T4_E_NOTFOUND)
        return status;
    if (c->has_cluster) {
        *found = OBJECTLOG_COMPLETE;
        return check_complete(c, error);
    }
    if (object_folder(c->options.store).id != 0) /* only a fork creates a branch */
        return objectlog_refuse_removed(object_url(c->options.store), error);
    /* Its first copy is not complete, so there is nothing to read either. */
    if (c->has_leader && lock_is_read_only(&c->leader) &&
        (status = objectlog_check_role(c, use_of(c) == USE_READ ? USE_WRITE : use_of(c),
                                       error)) != T4_OK)
        return status;
    status = refuse_claimed(c, error);
    if (status == T4_OK && !c->has_leader && !c->options.restoring)
        status = check_is_empty(c, error);
    *found = c->has_leader ? OBJECTLOG_UNFINISHED : OBJECTLOG_EMPTY;
    return status;
}

struct objectlog *
objectlog_new(const struct objectlog_options *options)
{
    struct objectlog *c = pages_zalloc(sizeof *c);

    c->options = *options;
    c->wanted_format = DATA_FORMAT_OLDEST;
    mutex_init(&c->lock);
    mutex_init(&c->note_lock);
    condition_init(&c->wake);
    condition_init(&c->decision);
    return c;
}

const struct objectlog_options *
objectlog_options(const struct objectlog *c)
{
    return &c->options;
}

/*
 * The view is private, so that no other thread takes one of these results for a fresh read
 * of its own.  A missing object is read again in its turn, as a bootstrap requires.
 */
static t4_status
look_in_parallel(struct objectlog *c, enum objectlog_found *found, struct error *error)
{
    struct object_store *shared = c->options.store;
    t4_status status;

    c->options.store = object_view(shared, object_folder(shared));
    object_ahead(c->options.store, slice_str(LOCK_KEY), OBJECT_TEXT_MAX);
    object_ahead(c->options.store, slice_str(MANIFEST_KEY), OBJECT_TEXT_MAX);
    status = look(c, found, error);
    object_close(c->options.store);
    c->options.store = shared;
    return status;
}

t4_status
objectlog_open(const struct objectlog_options *options, struct objectlog **out,
               enum objectlog_found *found, struct error *error)
{
    struct objectlog *c = objectlog_new(options);
    t4_status status = options->assumed_lock != NULL ? look_without_lock(c, found, error)
                       : options->overlaps_reads     ? look_in_parallel(c, found, error)
                                                     : look(c, found, error);

    if (status == T4_E_CORRUPT && options->needs_no_lock &&
        look_without_lock(c, found, &(struct error){0}) == T4_OK)
        status = T4_OK;
    *out = NULL;
    if (status != T4_OK) {
        objectlog_close(c);
        return status;
    }
    *out = c;
    return T4_OK;
}

void
objectlog_close(struct objectlog *c)
{
    if (c == NULL)
        return;
    objectlog_end_flights(c);
    registry_free(&c->registry);
    buffer_free(&c->scratch);
    buffer_free(&c->object);
    buffer_free(&c->raw);
    condition_destroy(&c->decision);
    condition_destroy(&c->wake);
    mutex_destroy(&c->note_lock);
    mutex_destroy(&c->lock);
    mem_free(c);
}

void
objectlog_close_with_view(struct objectlog *c)
{
    struct object_store *view = objectlog_options(c)->store;

    objectlog_close(c);
    object_close(view);
}

const struct lock_object *
objectlog_lock(const struct objectlog *c)
{
    return &c->leader;
}

const struct manifest_object *
objectlog_manifest(const struct objectlog *c)
{
    return &c->manifest;
}

/* --- bootstrap ---------------------------------------------------------------------- */

bool
objectlog_is_buffer(struct t4_slice object, void *buffer)
{
    return slice_equal(object, buffer_slice(buffer));
}

t4_status
objectlog_create_lock(struct objectlog *c, const struct lock_object *first,
                      struct error *error)
{
    struct lock_object l = *first;
    t4_status status;

    l.counter = 1;
    objectlog_new_put_id(c, l.put_id);
    if (c->options.address != NULL)
        lock_sign(&l, c->options.writer, c->options.address);
    lock_encode(&c->scratch, &l);
    status =
        objectlog_put(c, LOCK_KEY, buffer_slice(&c->scratch), NULL, objectlog_is_my_lock,
                      l.put_id, TRY, &c->object, &c->leader_tag, error);
    if (status != T4_OK)
        return status;
    c->leader = l;
    c->has_leader = true;
    return T4_OK;
}

static t4_status
create_manifest(struct objectlog *c, const struct manifest_object *first,
                struct error *error)
{
    struct manifest_object m = *first;
    t4_status status;

    m.counter = 1;
    objectlog_new_put_id(c, m.put_id);
    manifest_encode(&c->scratch, &m);
    status = objectlog_put(c, MANIFEST_KEY, buffer_slice(&c->scratch), NULL,
                           objectlog_is_my_manifest, m.put_id, TRY, &c->object,
                           &c->manifest_tag, error);
    if (status != T4_OK)
        return status;
    c->manifest = m;
    c->has_manifest = true;
    return T4_OK;
}

static t4_status
create_cluster(struct objectlog *c, struct error *error)
{
    struct cluster_object o = {c->leader.cluster_id, c->leader.lineage, WINDOW_MAX};
    t4_status status;

    cluster_encode(&c->scratch, &o);
    status =
        objectlog_put(c, CLUSTER_KEY, buffer_slice(&c->scratch), NULL,
                      objectlog_is_buffer, &c->scratch, TRY, &c->object, NULL, error);
    if (status != T4_OK)
        return status;
    c->cluster = o;
    c->has_cluster = true;
    return T4_OK;
}

/* `cluster` never changes, so this does no harm if the store has only missed it. */
void
objectlog_mark_prefix(struct object_store *store, uint64_t cluster_id, uint64_t lineage,
                      uint64_t timeout_ns)
{
    struct t4_put put = {
        .size = sizeof put, .condition = T4_PUT_IF_ABSENT, .key = slice_str(CLUSTER_KEY)};
    struct buffer text = {0};
    struct error ignored = {0};

    if (object_head(store, slice_str(LOCK_KEY), OBJECT_ONCE(timeout_ns), NULL,
                    &ignored) != T4_E_NOTFOUND ||
        object_head(store, put.key, OBJECT_ONCE(timeout_ns), NULL, &ignored) !=
            T4_E_NOTFOUND)
        return;
    cluster_encode(&text, &(struct cluster_object){cluster_id, lineage, WINDOW_MAX});
    put.body = buffer_slice(&text);
    (void)object_put(store, &put, OBJECT_ONCE(timeout_ns), NULL, &ignored);
    buffer_free(&text);
}

static t4_status
faster(struct error *error)
{
    error_set(error, T4_E_PRECONDITION, "another server is setting up this store");
    return error_hint(error,
                      "start again: this server will find what the other one has made");
}

t4_status
objectlog_bootstrap(struct objectlog *c, uint64_t cluster_id, uint64_t lineage,
                    enum commit_rule rule, struct error *error)
{
    struct lock_object lock = {.data_format = c->wanted_format,
                               .cluster_id = cluster_id,
                               .lineage = lineage,
                               .term = 1,
                               .holder = c->options.incarnation,
                               .rule = rule,
                               .lease_ms = c->options.lease_ms};
    struct manifest_object manifest = {
        .cluster_id = c->has_leader ? c->leader.cluster_id : cluster_id,
        .lineage = c->has_leader ? c->leader.lineage : lineage,
        .generation = 1,
        .term = c->has_leader ? c->leader.term : 1};

    return objectlog_bootstrap_as(c, &lock, &manifest, error);
}

t4_status
objectlog_bootstrap_as(struct objectlog *c, const struct lock_object *lock,
                       const struct manifest_object *manifest, struct error *error)
{
    t4_status status = T4_OK;

    if (!c->has_leader) {
        status = objectlog_create_lock(c, lock, error);
        if (status == T4_OK)
            status = refuse_claimed(c, error);
    } else if (c->leader.holder != lock->holder) {
        status = T4_E_PRECONDITION;
    }
    if (status == T4_OK && !c->has_manifest)
        status = create_manifest(c, manifest, error);
    if (status == T4_OK)
        status = create_cluster(c, error);
    return status == T4_E_PRECONDITION ? faster(error) : status;
}
