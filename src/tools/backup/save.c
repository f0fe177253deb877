/*
 * save.c - copies the catalog, then the databases that it lists, and writes the index last.
 *
 * The first pass saves the databases that need no leader's answer, such as sleepers.  It asks the
 * leaders of the others, and puts those off.  The second pass waits for all answers at once.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/hints.h"
#include "log/objectlog/uploads.h"
#include "plugin/object/guest.h"
#include "tools/backup/backup_int.h"

#define COPIES_TRIED 4
#define NOTE_EVERY_NS (10 * SECOND)

struct saving {
    struct backup *backup;
    struct backup_index last, unfinished;
    uint64_t noted_ns; /* [backup.lock] */
    uint64_t asked_ns; /* when the first pass ended */
};

/* A database or a branch whose lock the listing has shown. */
struct listed_lock {
    struct branch_folder folder;
    bool is_asked;
    struct uploads_request request;
    uint64_t index; /* its leader has uploaded this entry; or 0 */
};

static const uint8_t no_stamp[HASH_BYTES];

/*
 * Hashes the tags of all locks and registries, which takes one request.  A write needs a lock,
 * a fork changes a registry, and both have counters.  So while the locks are released, an equal
 * stamp proves that nothing has changed.  `locks` gets a struct listed_lock for each.
 * The seal key for the copy counts too, so that a rotation reaches the sleepers.
 */
static t4_status
take_stamp(struct backup_pair *p, const char *key, uint8_t stamp[HASH_BYTES],
           struct buffer *locks, struct error *error)
{
    struct object_cursor l = {.store = p->live};
    struct buffer tags = {0};
    bool is_tagged = true;
    t4_status status;

    while ((status = copier_list_next(p->backup->requests, &l, error)) == T4_OK &&
           !l.has_ended &&
           slice_compare(buffer_slice(&l.key), slice_str(LOCK_KEY)) <= 0) {
        struct t4_slice name = branch_relative_key(buffer_slice(&l.key));
        bool is_lock = slice_equal(name, slice_str(LOCK_KEY));

        if (!is_lock && !slice_equal(name, slice_str(REGISTRY_KEY)))
            continue;
        if (is_lock) {
            struct listed_lock lock = {0};

            branch_folder_parse(buffer_slice(&l.key), &lock.folder);
            buffer_append(locks, &lock, sizeof lock);
            is_tagged &= l.tag.len > 0;
        }
        buffer_append_counted(&tags, buffer_slice(&l.key));
        buffer_append_counted(&tags, l.tag);
    }
    buffer_append_slice(&tags, slice_str(key));
    sha256(buffer_slice(&tags), stamp);
    if (!is_tagged)
        memcpy(stamp, no_stamp, HASH_BYTES);
    buffer_free(&tags);
    object_cursor_free(&l);
    return status == T4_E_CORRUPT ? T4_OK : status; /* the round tells if that matters */
}

struct waiter {
    struct backup *backup;
    const char *database;
};

static bool
pass_on_news(void *waiter, const char *news)
{
    const struct waiter *w = waiter;

    if (news != NULL)
        backup_warn(w->backup, w->database, "%s", news);
    return true; /* backup_cancel() fails the next request */
}

/*
 * The first call asks the leaders, and puts the entry off if there are any.  The second waits.
 *
 * If a leader is silent, the database counts as failed.  We still copy it, because the bucket's
 * state is newer than the last backup's, and one dead branch must not keep main out.
 */
static t4_status
await_uploads(struct backup_pair *p, const struct backup_entry *e,
              struct backup_locks *locks, uint64_t asked_ns, struct error *error)
{
    struct backup *b = p->backup;
    struct listed_lock *lock = (void *)locks->listed.data;
    struct error silence = {0};
    bool is_second = locks->is_put_off;
    t4_status status = T4_OK;

    if (b->options.accepts_loss || e->is_dropped)
        return T4_OK;
    locks->is_put_off = false;
    for (size_t i = 0; i < locks->listed.len / sizeof *lock && status == T4_OK; i++) {
        if (is_second && !lock[i].is_asked)
            continue;
        struct object_store *store = object_view(p->live, lock[i].folder);
        struct objectlog *log = objectlog_new(
            &(struct objectlog_options){.env = b->env,
                                        .store = store,
                                        .timeout_ns = b->options.set->lead.timeout_ns});
        bool is_catalog = e->id == 0 && lock[i].folder.id == 0;

        status = objectlog_look_at_lock(log, error);
        if (status == T4_OK && is_second) {
            status = objectlog_await_request(log, lock[i].request, asked_ns, pass_on_news,
                                             &(struct waiter){b, e->name}, &lock[i].index,
                                             error);
        } else if (status == T4_OK && lock_allows_late_uploads(objectlog_lock(log)) &&
                   !(b->options.is_flushed &&
                     (is_catalog || lock_is_hosted(objectlog_lock(log))))) {
            objectlog_request_uploads(log, &lock[i].request);
            locks->is_put_off = lock[i].is_asked = true;
        }
        if (status == T4_E_PRECONDITION)
            silence = *error;
        /* A branch may just have been removed.  The round reports a lost lock. */
        if (status == T4_E_PRECONDITION || status == T4_E_NOTFOUND ||
            status == T4_E_CORRUPT) {
            *error = (struct error){0};
            status = T4_OK;
        }
        objectlog_close(log);
        object_close(store);
    }
    locks->is_put_off &= status == T4_OK;
    if (status == T4_OK && silence.status != T4_OK) {
        error_hint(&silence,
                   "the backup gets the older state; start its servers and save "
                   "again, or add --accept-loss");
        backup_tell(b, e->name, &silence);
    }
    return status;
}

/* The last segment leaves no gap if it is missing. */
static t4_status
check_ends(const struct backup_pair *p, const struct buffer *locks, struct error *error)
{
    const struct listed_lock *lock = (const void *)locks->data;

    for (size_t i = 0; i < locks->len / sizeof *lock; i++) {
        const struct database_image *d = image_find(&p->image, lock[i].folder.id);

        if (d != NULL && d->lock.move != MOVE_REMOVED &&
            d->end.last_index < lock[i].index)
            return error_set(error, T4_E_CORRUPT,
                             "the end of the log is missing in the store");
    }
    return T4_OK;
}

static void
describe(struct backup_entry *e, const struct store_image *image, size_t n_locks)
{
    bool is_at_rest = n_locks == image->n;

    e->revision = image->at[0]->revision;
    e->branches = image->n - 1;
    for (size_t i = 0; i < image->n; i++) {
        const struct database_image *d = image->at[i];

        is_at_rest &= d->lock.released || d->lock.move == MOVE_REMOVED;
        if (d->revision > e->highest_revision)
            e->highest_revision = d->revision;
    }
    if (!is_at_rest)
        memcpy(e->stamp, no_stamp, HASH_BYTES);
}

/*
 * PRECONDITION: the copy has objects that `key` does not seal.  All of a finished copy has the key
 * of its first round, which wrote these two.  An interrupted run may have left anything.
 */
static t4_status
check_key(struct backup_pair *p, const char *key, bool has_previous, struct error *error)
{
    static const char *const oldest[] = {SEAL_NAMES_KEY, CLUSTER_KEY};
    struct key_census left = {0};
    char id[SEAL_ID_BYTES];
    t4_status status = T4_OK;

    for (size_t i = 0; i < 2 && status == T4_OK; i++) {
        status = seal_key_of(p->copy, oldest[i], id, error);
        if (status == T4_OK && strcmp(id, key) != 0)
            status = T4_E_PRECONDITION;
        if (status == T4_E_NOTFOUND || status == T4_E_CORRUPT) /* the round's business */
            status = T4_OK;
    }
    if (status == T4_OK && !has_previous) {
        status = census_add(&left, p->copy, "", error);
        if (left.n_old > 0 || status == T4_E_CORRUPT)
            status = T4_E_PRECONDITION;
        census_free(&left);
    }
    if (status == T4_E_PRECONDITION)
        return error_set(error, status, "key \"%s\" does not seal its earlier copy", key);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/* PRECONDITION: that copy cannot be continued.  `key` is empty without a seal. */
static t4_status
extend_copy(struct backup_pair *p, struct backup_entry *e, const char *key,
            bool has_previous, struct error *error)
{
    struct store_image next = {0};
    struct buffer bytes = {0};
    t4_status status = pair_open_copy(p, e, error);

    if (status == T4_OK && key[0] != '\0')
        status = check_key(p, key, has_previous, error);
    if (status == T4_OK && has_previous &&
        (status = pair_read_image(p, e, error)) == T4_E_CORRUPT)
        status = T4_E_PRECONDITION;
    pair_set_direction(p, p->live, p->copy);
    if (status == T4_OK)
        status = copier_round(p->copier, has_previous ? &p->image : NULL, &next, error);
    if (status == T4_OK) {
        image_encode(&bytes, &next);
        status = backup_put_state(p->copier, buffer_slice(&bytes), e->image, error);
    }
    image_free(&p->image);
    p->image = next;
    buffer_free(&bytes);
    return status;
}

/* *e has what the last backup, or an interrupted run of this one, knew. */
static t4_status
save_pair(struct backup_pair *p, struct backup_entry *e, struct backup_locks *locks,
          uint64_t asked_ns, struct error *error)
{
    struct backup *b = p->backup;
    uint64_t number = b->index.number;
    bool continues = e->saved_in == number || (e->saved_in > 0 && !b->options.is_full);
    uint8_t stamp[HASH_BYTES] = {0}; /* one that was put off was awake */
    struct object_store *with_keys = e->seal_key[0] != '\0' ? p->live : b->indexes;
    char key[SEAL_ID_BYTES] = "";
    t4_status status = seal_covers(object_url(with_keys))
                           ? seal_key_of(with_keys, "", key, error)
                           : T4_OK;

    if (status == T4_OK && !locks->is_put_off)
        status = take_stamp(p, key, stamp, &locks->listed, error);
    if (status != T4_OK)
        return status;
    if (continues && e->id != 0 && memcmp(stamp, no_stamp, HASH_BYTES) != 0 &&
        memcmp(stamp, e->stamp, HASH_BYTES) == 0) {
        e->saved_in = number;
        mutex_lock(&b->lock);
        b->result.counts.unchanged++;
        mutex_unlock(&b->lock);
        return T4_OK;
    }
    if ((status = await_uploads(p, e, locks, asked_ns, error)) != T4_OK ||
        locks->is_put_off)
        return status;
    e->saved_in = number;
    memcpy(e->stamp, stamp, HASH_BYTES);
    for (int tries = 1;; tries++, continues = false) {
        if (!continues)
            e->copy = e->copy < number ? number : e->copy + 1;
        status = extend_copy(p, e, key, continues, error);
        if (status != T4_E_PRECONDITION || tries == COPIES_TRIED)
            break;
        error_wrap(error, "copying all of it again");
        error->status = T4_OK;
        backup_tell(b, e->name, error);
    }
    if (status == T4_OK)
        status = check_ends(p, &locks->listed, error);
    if (status == T4_OK)
        describe(e, &p->image, locks->listed.len / sizeof(struct listed_lock));
    if (status == T4_E_CORRUPT && error->hint[0] == '\0')
        error_hint(error, "try again; if this lasts, " RECOVER_HINT);
    return status;
}

static t4_status
save_entry(void *saving, struct backup_entry *entry, struct error *error)
{
    struct saving *s = saving;
    struct backup *b = s->backup;
    const struct record *r = stored_records_find(&b->records, entry->id);
    struct backup_pair p = {.backup = b};
    struct backup_entry e = *entry;
    struct backup_locks *locks = &b->locks[entry - b->index.at];
    t4_status status = pair_open_live(&p, r, error);
    struct name_list outside;
    bool is_due;

    if (status == T4_OK)
        status = save_pair(&p, &e, locks, s->asked_ns, error);
    if (status != T4_OK || !locks->is_put_off)
        buffer_free(&locks->listed);
    if (status == T4_OK && (outside = pair_outside_branches(&p)).n > 0)
        backup_warn(b, e.name,
                    "the backup has what its outside branches (%s) inherit, but not "
                    "their own data",
                    outside.text);
    pair_close(&p);
    if (status != T4_OK && (status == T4_E_CORRUPT || object_lacks_folder(error)) &&
        member_bool(r->json, "forced"))
        return T4_OK; /* it was dropped because of that damage */
    /* A seal reports some damage as an outage. */
    if (status == T4_E_UNAVAILABLE && member_bool(r->json, "forced")) {
        error_wrap(error, "leaving out this database, which was dropped as damaged");
        error->status = T4_OK;
        backup_tell(b, e.name, error);
        return T4_OK;
    }
    if (status != T4_OK)
        return status;
    mutex_lock(&b->lock);
    *entry = e;
    is_due = env_now_ns(b->env) >= s->noted_ns + NOTE_EVERY_NS;
    if (is_due)
        s->noted_ns = env_now_ns(b->env);
    mutex_unlock(&b->lock);
    if (is_due) /* it only saves the next run some reads */
        (void)backup_write_index(b, 0, error);
    return T4_OK;
}

static struct backup_entry
known_entry(const struct saving *s, uint64_t id, const char *name)
{
    const struct backup_entry *known = backup_index_find(&s->unfinished, id);
    struct backup_entry e = {.id = id};

    if (known != NULL || (known = backup_index_find(&s->last, id)) != NULL)
        e = *known;
    snprintf(e.name, sizeof e.name, "%s", name);
    return e;
}

static void
list_databases(struct saving *s, const struct backup_entry *catalog)
{
    struct backup *b = s->backup;
    struct backup_index *x = &b->index;

    x->at = mem_alloc((b->records.n + 1) * sizeof *x->at);
    x->at[x->n++] = *catalog;
    for (size_t i = 0; i < b->records.n; i++) {
        const struct stored_record *stored = &b->records.at[i];
        const struct record *r = &stored->record;
        struct backup_entry *e = &x->at[x->n];
        struct error why = {0};

        if (!stored->is_valid || (stored_has_data(stored) &&
                                  stored_records_find(&b->records, r->tenant.id) != r)) {
            error_set(&why, T4_E_INVALID, "its record %.*s is invalid",
                      (int)stored->key.len, (const char *)stored->key.data);
            error_hint(&why, "t4 database list says why");
            backup_tell(b, FLEET_CATALOG, &why);
        } else if (stored_has_data(stored)) {
            *e = known_entry(s, r->tenant.id, r->name);
            e->is_dropped = r->state == RECORD_DROPPED;
            snprintf(e->seal_key, sizeof e->seal_key, "%s",
                     member_text(r->json, "seal_key"));
            x->n++;
        }
    }
    backup_index_sort(x);
}

/* Servers that start on an emptied bucket make a new fleet, which must not become the newest backup. */
static t4_status
check_fleet(struct saving *s, struct error *error)
{
    struct backup *b = s->backup;
    struct cluster_object cluster = {0};
    struct buffer text = {0};
    t4_status status = copier_get(b->requests, b->catalog, slice_str(CLUSTER_KEY),
                                  OBJECT_TEXT_MAX, &text, error);

    if (status == T4_E_NOTFOUND ||
        (status == T4_OK && cluster_decode(buffer_slice(&text), &cluster) != T4_OK)) {
        error_set(error, T4_E_INVALID, "%s does not hold the catalog of a fleet",
                  object_url(b->catalog));
        status = error_hint(
            error, "check --object-store; t4 snapshot save backs up a single database");
    } else if (status == T4_OK && s->last.n > 0 && cluster.lineage != s->last.lineage) {
        error_set(error, T4_E_INVALID, "the earlier backups there are of another fleet");
        status = error_hint(error,
                            "restore that fleet, or save this one under another prefix");
    }
    b->index.lineage = cluster.lineage;
    buffer_free(&text);
    return status;
}

/* The records come from the copy, so that they are exactly those that a restore brings back. */
static t4_status
save_catalog(struct saving *s, struct error *error)
{
    struct backup *b = s->backup;
    struct backup_entry e = known_entry(s, 0, FLEET_CATALOG);
    struct backup_pair p = {.backup = b, .live = b->catalog};
    struct backup_locks locks = {0};
    t4_status status = save_pair(&p, &e, &locks, 0, error);

    if (status == T4_OK && locks.is_put_off)
        status = save_pair(&p, &e, &locks, env_now_ns(b->env), error);
    buffer_free(&locks.listed);
    if (status == T4_OK)
        status = stored_records_read(b->options.set, p.copy, b->options.tmp,
                                     p.image.at[0]->end.last_index, &b->records, error);
    if (status == T4_OK &&
        (status = backup_put_state(p.copier, buffer_slice(&b->records.bytes),
                                   b->index.records, error)) == T4_E_PRECONDITION)
        error_hint(error, "add --full");
    if (status == T4_OK)
        list_databases(s, &e);
    pair_close(&p);
    return status == T4_OK ? T4_OK : error_wrap(error, "cannot save the catalog");
}

t4_status
backup_save(struct backup *b, struct error *error)
{
    struct saving s = {.backup = b, .noted_ns = env_now_ns(b->env)};
    struct backup_index *x = &b->index;
    t4_status status = backup_read_newest(b, &s.last, &x->number, error);

    x->number++;
    x->time_ms = env_wall_ms(b->env);
    x->is_full = b->options.is_full;
    if (status == T4_OK)
        status = check_fleet(&s, error);
    if (status == T4_OK &&
        s.last.n == 0) /* only conditions keep it from overwriting (I9) */
        status = object_probe(b->indexes, slice_str(PROBE_PREFIX), error);
    if (status == T4_OK && backup_read_index(b, 0, &s.unfinished, error) == T4_OK &&
        (s.unfinished.number != x->number || s.unfinished.lineage != x->lineage ||
         s.unfinished.is_full != x->is_full))
        backup_index_free(&s.unfinished);
    if (status == T4_OK)
        status = save_catalog(&s, error);
    if (status == T4_OK) {
        b->locks = mem_zalloc(x->n * sizeof *b->locks);
        backup_each(b, save_entry, &s, false);
        s.asked_ns = env_now_ns(b->env);
        backup_each(b, save_entry, &s, true);
        mem_free(b->locks);
        b->locks = NULL;
        status = backup_write_index(b, x->number, error);
    }
    backup_index_free(&s.last);
    backup_index_free(&s.unfinished);
    return status;
}
