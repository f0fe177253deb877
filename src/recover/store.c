/*
 * store.c - reads a store with its branches and tenants, a backup or a snapshot.
 *
 * It reads the small objects and the log since the newest checkpoint.  Only
 * inventory_check_store() reads everything.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/memory.h"
#include "base/units.h"
#include "base/usage/workers.h"
#include "data/history/history.h"
#include "data/snapshot/restore.h"
#include "fleet/catalog/catalog.h"
#include "fleet/catalog/stored.h"
#include "format/epoch.h"
#include "log/leadership/recovery.h"
#include "log/objectlog/compare.h"
#include "log/objectlog/site.h"
#include "log/objectlog/survey.h"
#include "plugin/object/redirect.h"
#include "plugin/object/seal.h"
#include "recover/recover_int.h"
#include "recover/repair/repair.h"
#include "sites/standby/standby.h"
#include "tools/backup/backup.h"

#define PATIENCE_NS                                                                      \
    (10 * SECOND) /* for one request; a lost store must not hold up the rest */

static struct object_options
options_for(const struct inventory *i, const struct found_copy *c)
{
    return c->is_other_site ? *i->other_site : backends_object_options(i->stores);
}

static struct objectlog_options
reader_options(const struct inventory *i, struct object_store *store)
{
    uint64_t timeout_ns = i->set->lead.timeout_ns;

    return (struct objectlog_options){
        .env = i->env,
        .store = store,
        .address = "",
        .timeout_ns = timeout_ns < PATIENCE_NS ? timeout_ns : PATIENCE_NS,
        .use = USE_EXAMINE};
}

/* Opening a directory store would create its folder.  *out stays NULL then. */
static t4_status
open_existing(const struct inventory *i, const struct found_copy *c, const char *url,
              struct object_store **out, struct error *error)
{
    const struct object_options options = options_for(i, c);

    *out = NULL;
    return url_lacks_folder(i->env, url) ? T4_OK : object_open(url, &options, out, error);
}

/* The store of the copy's own database. */
static t4_status
open_own(struct inventory *i, const struct found_copy *c, struct object_store **out,
         struct error *error)
{
    char *url =
        c->is_fleet ? catalog_url_below(c->url, FLEET_CATALOG) : mem_strdup(c->url);
    t4_status status = open_existing(i, c, url, out, error);

    mem_free(url);
    return status;
}

static t4_status
note_unless_probe(void *has, struct t4_slice key, const struct t4_object_info *info)
{
    return slice_has_prefix(key, slice_str(PROBE_PREFIX))
               ? T4_OK
               : object_note_any(has, key, info);
}

static bool
has_objects(struct inventory *i, const struct found_copy *c, const char *url,
            const char *prefix)
{
    struct object_store *store;
    bool has = false;

    if (open_existing(i, c, url, &store, &(struct error){0}) == T4_OK && store != NULL)
        object_list(store, slice_str(prefix), slice_str(""), OBJECT_PAGE,
                    OBJECT_RETRY(PATIENCE_NS), note_unless_probe, &has,
                    &(struct error){0});
    object_close(store);
    return has;
}

/* A directory store's listing leaves out the folders of other stores. */
static bool
has_objects_below(struct inventory *i, const struct found_copy *c, const char *path,
                  const char *prefix)
{
    char *url = catalog_url_below(c->url, path);
    bool has = has_objects(i, c, url, prefix);

    mem_free(url);
    return has;
}

/* A wrong setting or a newer format must not be mistaken for lost data. */
static void
note_failure(struct inventory *i, struct found_database *d, const struct error *error)
{
    /* A presumed tenant may have a seal key of its own, which only its record names. */
    bool blocks = (error->status == T4_E_INVALID && !d->is_presumed) ||
                  error->status == T4_E_UNSUPPORTED || error->status == T4_E_NOMEM;

    d->state = STATE_SILENT;
    d->has_state = false;
    d->problem = inventory_text(i, "%s%s%s", error->message,
                                blocks && error->hint[0] != '\0' ? "; " : "",
                                blocks ? error->hint : "");
    mutex_lock(&i->lock);
    d->copy->is_denied |= error->status == T4_E_DENIED && d->name[0] == '\0';
    if (blocks) {
        d->copy->problem = d->problem;
        d->copy->blocks = true;
    }
    mutex_unlock(&i->lock);
}

/* --- the small objects -------------------------------------------------------------- */

struct remains {
    bool has_log; /* a slot or a checkpoint */
    bool is_claimed;
};

static t4_status
note_claim(void *is_claimed, struct t4_slice key, const struct t4_object_info *)
{
    *(bool *)is_claimed |= slice_equal(key, slice_str(MOVING_KEY)) ||
                           slice_equal(key, slice_str(RESTORING_KEY));
    return T4_OK;
}

static t4_status
list_remains(struct objectlog *log, struct remains *r, struct found_database *d,
             struct error *error)
{
    const struct {
        const char *prefix;
        t4_list_fn *note;
        bool *has;
    } kinds[] = {{RESEED_MARK_PREFIX, object_note_any, &d->has_reseed_mark},
                 {"checkpoint/", object_note_any, &r->has_log},
                 {"wal/", object_note_any, &r->has_log},
                 {MOVING_KEY, note_claim, &r->is_claimed},
                 {RESTORING_KEY, note_claim, &r->is_claimed}};

    for (size_t k = 0; k < sizeof kinds / sizeof kinds[0]; k++) {
        t4_status status =
            objectlog_list(log, kinds[k].prefix, "", kinds[k].note, kinds[k].has, error);

        r->has_log |= status == T4_E_CORRUPT; /* a truncated file */
        if (status != T4_OK && status != T4_E_CORRUPT)
            return status;
    }
    return T4_OK;
}

/*
 * A server may go on uploading to a prefix that was emptied.  And a database that was created there
 * gives `cluster` back, but leaves its segments.
 */
static t4_status
ask_last_segment(struct objectlog *log, struct found_database *d, struct error *error)
{
    struct chain_slot last;
    t4_status status = survey_last_slot(log, &last, error);

    if (last.state >= SLOT_FENCE) {
        d->has_two_owners = d->has_cluster && last.head.lineage != d->lineage;
        d->lineage = last.head.lineage;
    }
    /* The seal key is wrong, or was not given. */
    return status == T4_E_DENIED || status == T4_E_INVALID ? status : T4_OK;
}

/* Without that object, a seal can neither find nor add a checkpoint's files. */
static bool
has_lost_names(struct objectlog *log)
{
    struct error ignored = {0};
    struct buffer text = {0};
    t4_status status =
        objectlog_list(log, "sst/", "", object_note_any, &(bool){false}, &ignored);

    if (status != T4_E_UNAVAILABLE)
        return false;
    status = objectlog_fetch(log, SEAL_NAMES_KEY, OBJECT_TEXT_MAX, &text, &ignored);
    if (status == T4_OK && text.len > 0) /* it is a secret */
        explicit_bzero(text.data, text.len);
    buffer_free(&text);
    return status == T4_E_NOTFOUND || status == T4_E_CORRUPT;
}

static t4_status
read_roots(struct inventory *i, struct objectlog *log, struct found_database *d,
           struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(log);
    struct remains left = {};
    bool has_lock, has_manifest;
    struct roots r;
    t4_status status = survey_roots(log, &r, error);

    if (r.is_sealed) {
        error_set(error, T4_E_INVALID, "the store is sealed");
        return error_hint(
            error,
            "write seal+ before its URL, and add --object-store-encryption-key-file");
    }
    if (status == T4_OK && r.lost != NULL)
        status = list_remains(log, &left, d, error);
    if (status != T4_OK)
        return status;
    left.has_log |= r.lock.state != STORED_MISSING || r.manifest.state != STORED_MISSING;
    has_lock = r.lock.state == STORED_INTACT;
    /* A re-seed writes its manifest before the lock, and every leader raises the counter. */
    has_manifest =
        r.manifest.state == STORED_INTACT && (has_lock || !epoch_begins_at(m->counter));
    d->lock = *objectlog_lock(log);
    d->lineage = has_lock ? d->lock.lineage : has_manifest ? m->lineage : r.ids.lineage;
    d->has_cluster = r.cluster.state == STORED_INTACT;
    d->lock_counter = d->lock.counter;
    d->manifest_counter = has_manifest ? m->counter : 0;
    d->is_mixed = r.has_old_lock;
    d->state = left.is_claimed && !d->has_cluster ? STATE_UNFINISHED
               : r.lost == NULL && !d->is_mixed   ? STATE_SOUND
               : has_lock || has_manifest         ? STATE_DAMAGED
               : left.has_log                     ? STATE_ROOTLESS
                                                  : STATE_EMPTY;
    if (d->state == STATE_ROOTLESS && (status = ask_last_segment(log, d, error)) != T4_OK)
        return status;
    d->has_lost_names = d->name[0] == '\0' && d->state != STATE_EMPTY &&
                        seal_covers(d->place) && has_lost_names(log);
    if (d->state == STATE_UNFINISHED)
        d->problem = "a restore or a move has begun to fill it";
    else if (d->state == STATE_ROOTLESS)
        d->problem = "its lock and its manifest are lost";
    else if (d->is_mixed)
        d->problem = "its lock was replaced by an older one";
    else if (d->state == STATE_DAMAGED)
        d->problem = inventory_text(i, "its object %s is missing or damaged", r.lost);
    return T4_OK;
}

/* --- the log ------------------------------------------------------------------------ */

/* Some pairs can be told apart only by the store's entry at the other copy's end. */
static void
compare_with_earlier(const struct inventory *i, struct objectlog *log,
                     const struct found_database *stored)
{
    EACH_COPY (c, i) {
        struct found_database *d = c != stored->copy ? copy_find(c, stored->name) : NULL;
        enum copy_relation relation;
        struct copy_summary summary;
        struct era_list eras;

        if (d == NULL || !d->has_state || d->lineage != stored->lineage ||
            databases_compare(d, stored).relation != COPY_UNKNOWN)
            continue;
        summary = database_summary(d, &eras);
        if (objectlog_compare(log, &summary, &relation, &(struct error){0}) != T4_OK)
            continue;
        if (relation == COPY_SAME && summary.last_index < stored->summary.last_index)
            relation = COPY_BEHIND; /* the store was read only that far */
        d->relation_to[stored->copy->number] = (uint8_t)relation;
    }
}

struct entry_check {
    struct found_database *directory[COPIES_MAX];
    size_t n;
    uint64_t store_bit;
};

static t4_status
check_entry(void *check, uint64_t index, struct t4_slice bytes,
            const struct segment *segment, struct error *error)
{
    const struct entry_check *c = check;
    struct byte_reader r = reader_of(bytes);
    struct entry e;

    (void)segment, (void)error;
    CHECK(entry_decode_head(&r, &e)); /* the reader has checked it */
    for (size_t k = 0; k < c->n; k++) {
        struct found_database *d = c->directory[k];
        const struct copy_summary *s = &d->summary;

        if ((index <= s->committed && s->last_term != 0 && e.term > s->last_term) ||
            (index == s->last_index && d->time_ms != 0 && e.time_ms != d->time_ms &&
             (index == s->committed || (e.term != 0 && e.term == s->last_term)))) {
            if (d->contradicting == 0)
                d->contradicted_index = index;
            d->contradicting |= c->store_bit;
            d->agreeing &= ~c->store_bit;
        }
    }
    return T4_OK;
}

/*
 * A branch or a tenant begins no era when it wakes on another of its hosts (I18).  If its store was set
 * back and has gone on, only the entries show that an old directory is not merely behind.
 */
static void
compare_entries(const struct inventory *i, struct objectlog *log,
                struct found_database *stored)
{
    const struct manifest_object *m = objectlog_manifest(log);
    struct entry_check check = {.store_bit = UINT64_C(1) << stored->copy->number};
    struct objectlog_tail tail;

    EACH_COPY (c, i) {
        struct found_database *d =
            c->kind == KIND_DIRECTORY ? copy_find(c, stored->name) : NULL;

        if (!database_contains(stored, d) && !database_contains(d, stored))
            continue;
        d->agreeing |= check.store_bit;
        if (!d->leads && !d->follows && d->summary.last_index > m->newest.index)
            check.directory[check.n++] = d;
    }
    if (check.n == 0)
        return;
    objectlog_begin_at(log, &m->newest.place);
    objectlog_read(log, check_entry, &check, &tail, &(struct error){0});
}

static void
take_end(struct objectlog *log, const struct recovery *r, struct found_database *d)
{
    const struct manifest_object *m = objectlog_manifest(log);
    struct chain_floor place;

    objectlog_place(log, &place);
    d->summary = r->last.index == m->newest.index
                     ? copy_of_checkpoint(m)
                     : (struct copy_summary){
                           .last_index = r->last.index,
                           .committed = r->last.index,
                           .last_term = r->last.eras.term,
                           .term = r->last.eras.term,
                           .sample = {r->last.index, r->last.revision, r->last.time_ms},
                           .generation = r->last.generation,
                           .slot = place.next_slot};
    d->summary.eras = NULL;
    if (r->last.eras.n > 0)
        eras_encode(&d->eras, &r->last.eras);
    d->checkpoint_index = m->n_checkpoints > 0 ? m->newest.index : 0;
    d->revision = r->last.revision;
    d->time_ms = r->last.time_ms;
    d->has_state = true;
}

static void
take_losses(const struct log_survey *s, uint64_t floor_index, struct found_database *d)
{
    const struct chain_end *rest = &s->rest;
    const uint64_t index = d->summary.last_index,
                   reached[] = {index,
                                s->by_lock.index,
                                s->proven.index,
                                s->voided.index,
                                log_is_broken(s) ? rest->known_index : 0,
                                log_is_broken(s) ? rest->intact.last_index : 0};

    for (size_t k = 0; k < sizeof reached / sizeof reached[0]; k++)
        if (reached[k] > d->stored_index)
            d->stored_index = reached[k];
    d->later_revision = rest->known_revision > d->lock.released_revision
                            ? rest->known_revision
                            : d->lock.released_revision;
    d->archived_index =
        s->end == END_LOST_ARCHIVE && index < floor_index ? floor_index : 0;
    d->has_archived_slots = d->archived_index != 0 && s->has_archived_slots;
    d->stray_slot = s->end == END_STRAY_SLOT ? s->tail.next_slot : 0;
    d->has_damaged_end = chain_end_is_lost(rest);
    d->has_lost_end = d->has_damaged_end || log_is_broken(s) || d->stored_index > index;
    d->has_free_slot = s->pending.index > index;
    d->has_lost_fence = d->has_lost_end && s->successor.number != 0;
    if (d->has_lost_end && d->problem == NULL)
        d->problem = d->archived_index != 0 ? "an archive of its log is lost or damaged"
                                            : "the end of its log is lost or damaged";
}

/* A term enters the lock first.  A new leader may have come since we read it, so we look again. */
static bool
has_later_slots(struct objectlog *log, uint64_t term, const struct found_database *d)
{
    return d->state == STATE_SOUND && term > d->lock.term &&
           objectlog_look_at_lock(log, &(struct error){0}) == T4_OK &&
           term > objectlog_lock(log)->term;
}

static t4_status
check_runs(struct objectlog *log, const struct checkpoint_name *name)
{
    struct checkpoint_object c;
    struct error error = {0};
    t4_status status = objectlog_fetch_checkpoint(log, name, &c, &error);

    for (uint32_t k = 0; status == T4_OK && k < c.n_runs; k++) {
        struct run_index run = {0};

        status = run_fetch(log, &c.run[k], &run, &error);
        run_index_free(&run);
    }
    return status;
}

/* Only a database that a server has failed to open is worth these requests. */
static bool
lacks_checkpoint(const struct inventory *i, struct objectlog *log,
                 struct found_database *d)
{
    const struct manifest_object *m = objectlog_manifest(log);
    bool has_failed = false;

    EACH_COPY (c, i) {
        const struct found_database *held =
            c->kind == KIND_DIRECTORY ? copy_find(c, d->name) : NULL;

        has_failed |= held != NULL && held->failure != NULL;
    }
    for (uint32_t k = 0; has_failed && k < m->n_checkpoints; k++) {
        t4_status status = check_runs(log, &m->checkpoint[k]);

        if (status == T4_OK && k > 0 && m->checkpoint[k].index < m->archive.last_index) {
            d->older_revision = m->checkpoint[k].revision;
            d->older_index = (int64_t)m->checkpoint[k].index;
            break;
        }
        if (status != T4_E_CORRUPT)
            return false;
        if (checkpoint_is_restored(&m->checkpoint[k])) /* no log leads across it */
            break;
    }
    return has_failed && m->n_checkpoints > 0;
}

static t4_status
read_log(const struct inventory *i, struct objectlog *log, struct found_database *d,
         struct error *error)
{
    struct recovery *r = mem_zalloc(sizeof *r);
    struct log_survey s = {};
    t4_status status = recovery_survey(log, r, &s, error);

    if (status == T4_OK) {
        take_end(log, r, d);
        take_losses(&s, objectlog_manifest(log)->floor.last_index, d);
        d->lacks_checkpoint = lacks_checkpoint(i, log, d);
        d->has_later_slots = has_later_slots(log, s.rest.highest_term, d);
        d->has_lost_history = d->is_dropped && history_is_damaged(log);
        compare_with_earlier(i, log, d);
        if (d->copy->kind == KIND_STORE)
            compare_entries(i, log, d);
    }
    log_survey_free(&s);
    mem_free(r);
    return status;
}

/* --- databases ---------------------------------------------------------------------- */

static void
read_database(struct inventory *i, struct object_store *store, struct found_database *d,
              bool with_log)
{
    const struct objectlog_options options = reader_options(i, store);
    struct objectlog *log = objectlog_new(&options);
    struct error error = {0};
    t4_status status;

    d->place = inventory_text(i, "%s%s", object_url(store),
                              d->copy->url + strcspn(d->copy->url, "?"));
    d->problem = NULL;
    status = read_roots(i, log, d, &error);
    if (status == T4_OK && with_log && d->state == STATE_EMPTY)
        objectlog_list(log, BRANCHES_PREFIX, "", object_note_any, &d->has_left_branches,
                       &(struct error){0});
    if (status == T4_OK && with_log && d->manifest_counter > 0 &&
        d->state != STATE_UNFINISHED)
        status = read_log(i, log, d, &error);
    if (status != T4_OK)
        note_failure(i, d, &error);
    objectlog_close(log);
}

struct queued_branch {
    struct branch_folder folder;
    const char *name;
};

/* A database and its branches, which are read one depth after the other. */
struct family_reading {
    struct inventory *inventory;
    struct found_database *root;
    struct object_store *main;
    struct buffer level; /* struct queued_branch */
    struct buffer next;  /* [the inventory's lock] their children */
};

/* The log was readable, so the plan must not take the whole store for lost either. */
static void
note_unread_registry(struct inventory *i, struct found_database *d,
                     const struct error *error)
{
    const char *problem = inventory_text(i, "%s", error->message);

    if (d->name[0] != '\0') {
        note_failure(i, d, error);
        return;
    }
    mutex_lock(&i->lock);
    d->copy->problem = problem;
    d->copy->blocks = true;
    mutex_unlock(&i->lock);
}

static bool
stops_copies(const struct found_database *dropped)
{
    return dropped->state == STATE_SOUND
               ? dropped->has_damaged_end || dropped->has_lost_history
               : dropped->state != STATE_SILENT;
}

/* The branch of a dropped tenant is not listed, and its damage counts as the tenant's. */
static struct found_database *
read_branch(struct inventory *i, struct found_database *root, struct object_store *store,
            const char *name)
{
    struct found_database *d =
        root->is_dropped ? inventory_alloc(i, sizeof *d) : copy_add(i, root->copy, name);

    d->copy = root->copy;
    d->name = name;
    d->key_file = root->key_file;
    d->is_dropped = root->is_dropped;
    read_database(i, store, d, true);
    if (d->is_dropped) {
        mutex_lock(&i->lock);
        root->has_lost_history |= stops_copies(d);
        mutex_unlock(&i->lock);
        buffer_free(&d->eras);
    }
    return d;
}

/* A damaged registry is left to inventory_check_store(). */
static void
read_relative(void *family, size_t number)
{
    struct family_reading *f = family;
    struct inventory *i = f->inventory;
    const struct queued_branch *b =
        (struct queued_branch *)(void *)f->level.data + number;
    const struct objectlog_options options =
        reader_options(i, object_view(f->main, b->folder));
    struct objectlog *log = objectlog_new(&options);
    struct found_database *d =
        b->folder.id == 0 ? f->root : read_branch(i, f->root, options.store, b->name);
    const struct registry *children;
    struct error error = {0};
    t4_status status = objectlog_read_registry(log, &children, &error);

    /* Otherwise its branches would look as if the store had lost them. */
    if (status != T4_OK && status != T4_E_CORRUPT && d->has_state)
        note_unread_registry(i, d, &error);
    for (size_t k = 0; status == T4_OK && k < children->n; k++) {
        const struct branch_line *line = &children->line[k];
        struct queued_branch child = {{b->folder.id, line->id},
                                      inventory_text(i, "%s%s%s", b->name,
                                                     b->name[0] != '\0' ? "/" : "",
                                                     line->name)};

        mutex_lock(&i->lock);
        /* The name grows with the depth, so it also ends a circle of registries. */
        if (branch_is_ready(line) && strlen(child.name) < FLEET_NAME_BYTES)
            buffer_append(&f->next, &child, sizeof child);
        mutex_unlock(&i->lock);
    }
    objectlog_close(log);
    object_close(options.store);
}

static void
read_branches(struct inventory *i, struct found_database *root, struct object_store *main,
              const char *name)
{
    struct family_reading f = {i, root, main, {0}, {0}};

    buffer_append(&f.next, &(struct queued_branch){.name = name},
                  sizeof(struct queued_branch));
    while (f.next.len > 0) {
        f.level = f.next;
        f.next = (struct buffer){0};
        /* A fleet's tenants already run side by side. */
        workers_each("t4-recover", database_is_tenant(root) ? 2 : repair_at_once(),
                     f.level.len / sizeof(struct queued_branch), read_relative, &f);
        buffer_free(&f.level);
    }
}

struct tenant_job {
    struct job job;
    struct inventory *inventory;
    struct found_copy *copy;
    struct object_store *catalog; /* NULL: the record is presumed */
    const struct record *record;
};

/* Backups and standbys copy a dropped database too, so its damage stops them. */
static void
note_dropped(struct inventory *i, struct found_database *d)
{
    buffer_free(&d->eras);
    mutex_lock(&i->lock);
    d->copy->has_dropped_gap |= d->has_lost_end || d->has_free_slot;
    if (stops_copies(d))
        buffer_append(&d->copy->dropped, &d, sizeof(struct found_database *));
    mutex_unlock(&i->lock);
}

static void
read_tenant(struct job *job)
{
    struct tenant_job *t = container_of(job, struct tenant_job, job);
    struct inventory *i = t->inventory;
    bool is_ready = t->record->state == RECORD_READY;
    struct found_database *d =
        is_ready ? copy_add(i, t->copy, t->record->name) : inventory_alloc(i, sizeof *d);
    const char *key = member_text(t->record->json, "seal_key");
    char *url = catalog_url_of(t->copy->url, t->record);
    struct object_store *store = NULL;
    struct error error = {0};

    d->copy = t->copy;
    d->name = inventory_text(i, "%s", t->record->name);
    d->place = inventory_text(i, "%s", url);
    d->state = STATE_EMPTY;
    d->tenant_id = t->record->tenant.id;
    d->is_dropped = !is_ready;
    d->is_presumed = t->catalog == NULL;
    if (key[0] != '\0' && i->set->fleet.key_dir != NULL)
        d->key_file = inventory_text(i, "%s/%s", i->set->fleet.key_dir, key);
    if (key[0] != '\0' && d->key_file == NULL) {
        error_set(&error, T4_E_INVALID, "%s has a seal key of its own", d->name);
        error_hint(&error, "add --database-key-dir");
        note_failure(i, d, &error);
    } else if (!url_lacks_folder(i->env, url) &&
               (d->is_presumed ? open_existing(i, t->copy, url, &store, &error)
                               : stored_open_beside(i->set, t->catalog, t->record, &store,
                                                    &error)) != T4_OK)
        note_failure(i, d, &error);
    if (store != NULL) {
        read_database(i, store, d, true);
        read_branches(i, d, store, d->name);
    }
    if (!is_ready)
        note_dropped(i, d);
    object_close(store);
    mem_free(url);
}

static void
submit_tenant(struct workers *readers, struct tenant_job job)
{
    struct tenant_job *t = inventory_alloc(job.inventory, sizeof *t);

    *t = job;
    t->job.run = read_tenant;
    workers_submit(readers, &t->job);
}

/* Of the directories that use this store, the one whose catalog has come furthest; or NULL. */
static const struct found_copy *
newest_directory(const struct inventory *i, const struct found_copy *store)
{
    const struct found_copy *newest = NULL;

    EACH_COPY (c, i)
        if (c->kind == KIND_DIRECTORY && strcmp(c->address, store->address) == 0 &&
            own_database(c) != NULL &&
            (newest == NULL ||
             own_database(c)->revision > own_database(newest)->revision))
            newest = c;
    return newest;
}

/* Tenants outlive their catalog.  A directory has each one's name, and its id in a folder's name. */
static void
presume_tenants(struct inventory *i, struct found_copy *c, struct workers *readers)
{
    const struct found_copy *directory = newest_directory(i, c);

    if (directory == NULL || site_follows(&c->site))
        return;
    EACH_DATABASE (d, directory) {
        const char *folder = strrchr(d->place, '/');
        struct record *r;

        if (!database_is_tenant(d) || folder == NULL)
            continue;
        r = inventory_alloc(i, sizeof *r);
        snprintf(r->name, sizeof r->name, "%s", d->name);
        r->state = RECORD_READY;
        r->tenant.id = strtoull(folder + 1, NULL, 16);
        submit_tenant(readers,
                      (struct tenant_job){.inventory = i, .copy = c, .record = r});
    }
}

/* `catalog` is NULL if it has no state. */
static void
read_tenants(struct inventory *i, struct found_copy *c, struct object_store *catalog)
{
    struct workers *readers = workers_new("t4-recover", repair_at_once());
    struct stored_records records = {0};

    /* inventory_check_store() reports a catalog that cannot be read. */
    if ((catalog == NULL || stored_records_read(i->set, catalog, i->tmp, 0, &records,
                                                &(struct error){0}) != T4_OK) &&
        records.n == 0)
        presume_tenants(i, c, readers);
    for (const struct stored_record *r = records.at;
         r != NULL && r < records.at + records.n; r++)
        if (r->is_valid && stored_is_at_both_sites(&r->record))
            submit_tenant(readers, (struct tenant_job){{0}, i, c, catalog, &r->record});
    workers_free(readers);
    stored_records_free(&records);
}

static bool
lacks_inherited(struct objectlog *log)
{
    const struct objectlog_options *o = objectlog_options(log);
    const struct checkpoint_object *newest = &objectlog_manifest(log)->newest;
    struct error error = {0};
    t4_status status = T4_OK;

    for (uint32_t k = 0; k < newest->n_runs && status == T4_OK; k++) {
        struct run_index run = {0};
        char key[SST_KEY_BYTES];

        status = run_fetch(log, &newest->run[k], &run, &error);
        if (status == T4_E_CORRUPT && !object_is_inherited(o->store, newest->run[k].term))
            status = T4_OK; /* the usual steps repair that */
        for (const struct run_sst *f = run.sst; status == T4_OK && f < run.sst + run.n;
             f++) {
            sst_key(key, f->info.sha256, f->term, f->index);
            if (object_is_inherited(o->store, f->term))
                status = object_head(o->store, slice_str(key),
                                     OBJECT_RETRY(o->timeout_ns), NULL, &error);
        }
        run_index_free(&run);
    }
    return status == T4_E_CORRUPT || status == T4_E_NOTFOUND;
}

static void
read_parent(struct inventory *i, struct found_copy *c, struct object_store *store)
{
    const struct objectlog_options options = reader_options(i, store);
    struct parent_report *r = inventory_alloc(i, sizeof *r);
    struct error error = {0};
    struct objectlog *log;

    if (object_look_at_parent(store, OBJECT_RETRY(options.timeout_ns), r, &error) !=
            T4_OK ||
        r->fate == PARENT_NONE)
        return;
    c->parent = r;
    if ((r->fate == PARENT_KEEPS || r->fate == PARENT_RELEASED) &&
        objectlog_open(&options, &log, &(enum objectlog_found){0}, &error) == T4_OK) {
        c->lacks_inherited = lacks_inherited(log);
        objectlog_close(log);
    }
    if ((c->lacks_inherited || r->fate == PARENT_UNKNOWN) &&
        own_database(c)->problem == NULL)
        own_database(c)->problem = r->fate != PARENT_KEEPS
                                       ? r->why.message
                                       : "its parent has lost inherited files";
}

/* A switchover that has begun meanwhile must not make its marks look like leftovers. */
static void
read_site_again(struct inventory *i, struct found_copy *c, struct object_store *store)
{
    const struct objectlog_options options = reader_options(i, store);
    struct objectlog *log = objectlog_new(&options);
    struct site_object now;

    if (site_read(log, &now, &(struct error){0}) == T4_OK && now.counter > 0)
        c->site = now;
    objectlog_close(log);
}

void
store_read_databases(struct inventory *i, struct found_copy *c)
{
    struct found_database *own = own_database(c);
    struct object_store *store = NULL;
    struct error error = {0};

    if (own == NULL || own->state == STATE_SILENT)
        return;
    i->looking(c->name);
    c->has_leftovers =
        own->state == STATE_EMPTY &&
        (has_objects(i, c, c->url, "") || has_objects_below(i, c, FLEET_CATALOG, ""));
    if (open_own(i, c, &store, &error) != T4_OK)
        note_failure(i, own, &error);
    if (store != NULL)
        read_database(i, store, own, true);
    if (own->has_state) {
        if (!c->is_fleet)
            read_parent(i, c, store);
        read_branches(i, own, store, c->is_fleet ? FLEET_CATALOG : "");
    }
    if (c->is_fleet && own->state != STATE_SILENT && own->state != STATE_UNFINISHED)
        read_tenants(i, c, own->has_state ? store : NULL);
    if (store != NULL && c->site.counter > 0 && c->site.role == SITE_PRIMARY)
        read_site_again(i, c, store);
    object_close(store);
    copy_sort(c);
}

/* --- what a URL holds --------------------------------------------------------------- */

static void
read_site_and_servers(struct inventory *i, struct found_copy *c,
                      struct object_store *store)
{
    const struct objectlog_options options = reader_options(i, store);
    struct server_list *list = mem_zalloc(sizeof *list);
    struct objectlog *log = objectlog_new(&options);
    struct standby_report report;
    struct error ignored = {0};
    struct buffer text = {0};

    if (site_read(log, &c->site, &ignored) != T4_OK) /* then the lock tells the role */
        c->site = (struct site_object){0};
    if (objectlog_fetch(log, SERVERS_KEY, SERVERS_TEXT_MAX, &text, &ignored) != T4_OK ||
        servers_decode(buffer_slice(&text), list) != T4_OK)
        list->n = 0;
    for (const struct listed_server *s = list->server; s < list->server + list->n; s++)
        if (!s->is_replica) {
            c->server_id[c->n_servers] = s->id;
            c->server_name[c->n_servers++] =
                inventory_text(i, "%s at %s", s->name, s->client_urls);
        }
    if (site_follows(&c->site) &&
        standby_read_report(i->env, store, options.timeout_ns, &report, &ignored) ==
            T4_OK &&
        report.problem[0] != '\0')
        c->copier_problem = inventory_text(i, "%s", report.problem);
    objectlog_close(log);
    buffer_free(&text);
    mem_free(list);
}

/* Through a seal, every object of a plain store looks damaged. */
static bool
is_plain(struct inventory *i, const struct found_copy *c, const char *url)
{
    struct cluster_object cluster;
    struct object_store *store;
    struct buffer text = {0};
    struct error ignored = {0};
    bool is = open_existing(i, c, object_url_inner(url), &store, &ignored) == T4_OK &&
              store != NULL &&
              object_get(store, slice_str(CLUSTER_KEY), 0, T4_TO_THE_END, OBJECT_TEXT_MAX,
                         OBJECT_RETRY(PATIENCE_NS), &text, NULL, &ignored) == T4_OK &&
              cluster_decode(buffer_slice(&text), &cluster) == T4_OK;

    object_close(store);
    buffer_free(&text);
    return is;
}

/* Returns false if the place has no trace of a database. */
static bool
read_own_roots(struct inventory *i, struct found_copy *c, struct found_database *own)
{
    struct object_store *store;
    struct error error = {0};

    own->state = STATE_EMPTY;
    if (open_own(i, c, &store, &error) != T4_OK)
        note_failure(i, own, &error);
    if (store != NULL)
        read_database(i, store, own, false);
    if (own->state == STATE_ROOTLESS && seal_covers(c->url) &&
        is_plain(i, c, own->place)) {
        error_set(&error, T4_E_INVALID, "the store is not sealed");
        error_hint(&error, "leave out the keys, or name a sealed store first");
        note_failure(i, own, &error);
    }
    if (store != NULL && own->state != STATE_SILENT)
        read_site_and_servers(i, c, store);
    object_close(store);
    return own->state != STATE_EMPTY || own->lineage != 0 || c->site.counter > 0;
}

/* A directory store without a parent is out of reach, not empty. */
static bool
is_unmounted(struct inventory *i, const char *url)
{
    return url_lacks_folder(
        i->env, inventory_text(i, "%.*s", (int)(strrchr(url, '/') - url + 1), url));
}

void
store_read_links(struct inventory *i, struct found_copy *c)
{
    struct found_database *own = copy_add(i, c, "");

    i->looking(c->name);
    own->place = c->url;
    if (is_unmounted(i, c->url)) {
        own->problem = "the folder above it does not exist";
        return;
    }
    if (read_own_roots(i, c, own))
        return;
    c->is_fleet = !c->is_fleet;
    if (read_own_roots(i, c, own))
        return;
    c->is_fleet = !c->is_fleet;
    own->place = c->url;
    if (has_objects_below(i, c, "index", "backups/"))
        c->kind = KIND_FLEET_BACKUP;
}

/* --- backups ------------------------------------------------------------------------ */

struct backup_reading {
    struct inventory *inventory;
    struct found_copy *copy;
    uint64_t newest;
    bool takes_entries;
};

static void
take_index(void *reading, const struct backup_index *x)
{
    struct backup_reading *r = reading;
    struct found_database *own = own_database(r->copy);

    r->newest = x->number;
    for (const struct backup_entry *e = x->at; r->takes_entries && e < x->at + x->n;
         e++) {
        struct found_database *d;

        if (e->saved_in == 0 || e->is_dropped)
            continue;
        d = e == x->at ? own : copy_add(r->inventory, r->copy, e->name);
        d->has_state = true;
        d->tenant_id = e->id;
        d->revision = e->revision;
        d->branch_revision = e->branches > 0 ? e->highest_revision : 0;
        d->time_ms = e->saved_in == x->number ? x->time_ms : 0;
    }
}

static void
ignore_damaged_index(void *arg, const char *database, const struct error *what)
{
    (void)arg, (void)database, (void)what;
}

/* Only the newest backup whose index can be read counts. */
static t4_status
read_fleet_backup(struct inventory *i, struct found_copy *c, struct error *error)
{
    struct backup_reading reading = {.inventory = i, .copy = c};
    t4_status status = T4_OK;

    for (int pass = 0; pass < 2 && status == T4_OK; pass++) {
        struct backup *b;

        reading.takes_entries = pass == 1;
        status = backup_open(&(struct backup_options){.set = i->set,
                                                      .url = c->url,
                                                      .objects = options_for(i, c),
                                                      .number = reading.newest,
                                                      .tell = ignore_damaged_index,
                                                      .arg = &reading},
                             &b, error);
        if (status == T4_OK)
            status = backup_list(b, take_index, error);
        backup_close(b, &(struct backup_result){0});
    }
    c->is_fleet = true;
    c->backup_number = reading.newest;
    return status;
}

static t4_status
read_snapshot(struct inventory *i, struct found_copy *c, struct error *error)
{
    struct found_database *d = copy_add(i, c, "");
    struct snapshot_file *file = NULL;
    struct snapshot_status facts;
    t4_status status = snapshot_open(i->env, c->path, false, &file, error);

    if (status == T4_OK)
        status = snapshot_status(file, i->tmp, &facts, error);
    if (status == T4_OK)
        status = snapshot_check(file, error);
    snapshot_close(file);
    d->has_state = status == T4_OK;
    if (d->has_state) {
        d->revision = facts.revision;
        d->time_ms = c->modified_ms;
    }
    return status;
}

void
backup_read(struct inventory *i, struct found_copy *c)
{
    struct error error = {0};

    i->looking(c->name);
    if (c->kind == KIND_RESTORED_COPY)
        store_read_databases(i, c);
    else if ((c->kind == KIND_SNAPSHOT ? read_snapshot
                                       : read_fleet_backup)(i, c, &error) != T4_OK)
        c->problem = inventory_text(i, "%s", error.message);
    copy_sort(c);
}

/* --- all objects -------------------------------------------------------------------- */

struct checking {
    struct inventory *inventory;
    struct found_copy *copy;
    struct store_check *check;
};

static void
note_news(void *checking, const char *database, enum repair_news kind, const char *text)
{
    struct checking *c = checking;

    if (kind != REPAIR_NOTE && c->check->first == NULL)
        c->check->first = inventory_text(c->inventory, "%s: %s", database, text);
    EACH_DATABASE (d, c->copy)
        d->is_forked_from_other_site |=
            kind == REPAIR_FORK && d->place != NULL &&
            slice_equal(slice_of(d->place, strcspn(d->place, "?")), slice_str(database));
}

const struct store_check *
inventory_check_store(struct inventory *i, struct found_copy *c,
                      const struct found_copy *standby)
{
    const struct object_options objects = options_for(i, c),
                                other = options_for(i, standby != NULL ? standby : c);
    bool is_standby = site_follows(&c->site); /* it is checked only against its primary */
    struct checking checking = {
        i, c, standby != NULL && !is_standby ? &c->check_with_standby : &c->check};
    struct store_check *check = checking.check;
    struct repair_result result = {0};
    struct object_store *store;
    struct error error = {0};
    t4_status status;

    if (check->is_done)
        return check;
    i->looking(inventory_text(i, "all objects of %s", c->name));
    status = open_existing(i, c, c->url, &store, &error);
    if (status == T4_OK && store != NULL)
        status = repair_store(
            &(struct repair_options){.env = i->env,
                                     .set = i->set,
                                     .objects = &objects,
                                     .url = c->url,
                                     .tmp = i->tmp,
                                     .copy_url = standby != NULL ? standby->url : NULL,
                                     .copy_objects = &other,
                                     .dry_run = true,
                                     .arg = &checking,
                                     .tell = note_news},
            store, &result, &error);
    object_close(store);
    check->is_done = true;
    check->repairs = result.changes;
    check->problems = result.losses;
    check->has_failed = status != T4_OK;
    if (status != T4_OK)
        check->first = inventory_text(i, "%s", error.message);
    return check;
}
