/*
 * collect.c - finds and removes objects that are no longer needed.
 *
 * A round reads the manifest, the registry of branches and everything that they list.  It
 * lists the store, and only then deletes.  An object goes if neither of the two reaches
 * it, and if it is as old as the newest checkpoint or has a lower term.  A later manifest
 * only names objects that the replaced one reaches, or newer ones.  So a removal may come
 * late without harm.  Folds are the exception: see is_spared().  History that is set aside
 * counts as listed.
 *
 * Raw segments go when an archive holds them.  This process knows those of archives that
 * it has made.  To find others, and late PUTs of former leaders, it lists wal/ from the
 * beginning, once at the start and then once a day.  Slots that an archive records as
 * skipped stay filled (I6).  Once the log begins above a slot, a fence replaces whatever else
 * is still there, because a leftover may have copies of acknowledged writes.
 *
 * SPDX-License-Identifier: Apache-2.0
 */

#include "base/array.h"
#include "base/hints.h"
#include "base/memory.h"
#include "data/checkpoint/checkpoint_int.h"
#include "log/objectlog/damage.h"
#include "plugin/object/fate.h"

#define REMOVE_KEYS 500u /* per request */
#define ROUNDS_MAX 10u
#define AHEAD_BYTES (4u << 20) /* a larger object is fetched when it is needed */
#define AHEAD 16u              /* checkpoints or archives that are requested together */

/*
 * --- keys to remove
 * ------------------------------------------------------------------------------
 */

struct doomed {
    struct buffer keys; /* each ends with a NUL */
    uint64_t *bytes;
    size_t n, capacity;
    const struct manifest_object *basis; /* does not reach them; NULL: no manifest will */
};

static void
doom(struct doomed *d, struct t4_slice key, uint64_t bytes)
{
    array_make_room(d->bytes, d->n, d->capacity);
    d->bytes[d->n++] = bytes;
    buffer_append_slice(&d->keys, key);
    buffer_append_u8(&d->keys, '\0');
}

static void
doomed_free(struct doomed *d)
{
    buffer_free(&d->keys);
    mem_free(d->bytes);
    *d = (struct doomed){0};
}

static t4_status
remove_all(struct collector *g, struct objectlog *log, const struct doomed *d,
           struct error *error)
{
    const char *key = (const char *)d->keys.data;
    t4_status status = T4_OK;

    for (size_t i = 0; i < d->n && status == T4_OK;) {
        struct t4_slice batch[REMOVE_KEYS];
        uint64_t bytes = 0;
        size_t n = 0;

        for (; n < REMOVE_KEYS && i < d->n; n++, i++) {
            batch[n] = slice_str(key);
            bytes += d->bytes[i];
            if (g->removing != NULL)
                g->removing(g->arg, key, d->bytes[i]);
            key += batch[n].len + 1;
        }
        /*
         * Check before each batch: another server may have taken over since the last one.
         */
        if (!g->dry_run && g->log != NULL)
            status = objectlog_check_term(g->log, g->term, error);
        /*
         * A reset and then a detach may lie between our reads (outside.pml).  So may the return of
         * history that was set aside.
         */
        if (status == T4_OK && d->basis != NULL &&
            (d->basis->generation != objectlog_manifest(g->log)->generation ||
             list_has_more_history(objectlog_manifest(g->log), d->basis))) {
            error_set(
                error, T4_E_PRECONDITION,
                "the database was restored, reset or repaired during the collection");
            status = error_hint(error, "run t4 gc again");
        }
        if (status == T4_OK && g->may_remove != NULL)
            status = g->may_remove(g->arg, error);
        if (status == T4_OK && !g->dry_run)
            status = objectlog_remove(log, batch, n, error);
        if (status == T4_OK) {
            g->result.objects += n;
            g->result.bytes += bytes;
        }
    }
    return status;
}

static t4_status
doom_listed(void *doomed, struct t4_slice key, const struct t4_object_info *info)
{
    doom(doomed, key, info->length);
    return T4_OK;
}

t4_status
collect_prefix(struct collector *g, struct objectlog *log, const char *prefix,
               struct error *error)
{
    struct doomed d = {0};
    t4_status status = objectlog_walk(log, prefix, NULL, doom_listed, &d, error);

    if (status == T4_OK)
        status = remove_all(g, log, &d, error);
    doomed_free(&d);
    return status;
}

/*
 * --- what is needed
 * ---------------------------------------------------------------------------------
 */

static struct known_run *
find_known(const struct collector *g, const struct checkpoint_run *run)
{
    struct known_run *k = g->known;

    while (k != NULL && (memcmp(k->name.sha256, run->sha256, SHA256_BYTES) != 0 ||
                         k->name.term != run->term || k->name.index != run->index))
        k = k->next;
    return k;
}

/*
 * An inherited run names only inherited files.  We keep all our copies of those instead of reading
 * it, so removal does not depend on the parent of an outside branch.
 */
static bool
spares_inherited(struct collector *g, const struct checkpoint_run *run)
{
    const struct object_store *store = objectlog_options(g->log)->store;

    if (!object_is_inherited(store, run->term))
        return false;
    g->spared_term = object_known_parent(store)->term;
    return true;
}

static t4_status
need_run(struct collector *g, const struct checkpoint_run *run, struct error *error)
{
    struct known_run *k = find_known(g, run);
    struct run_index index;
    t4_status status;

    if (spares_inherited(g, run))
        return T4_OK;
    if (k == NULL) {
        status = run_fetch(g->log, run, &index, error);
        if (status != T4_OK) /* that request may have been the first to find the parent */
            return spares_inherited(g, run) ? T4_OK : status;
        k = mem_zalloc(sizeof *k);
        memcpy(k->name.sha256, run->sha256, SHA256_BYTES);
        k->name.term = run->term;
        k->name.index = run->index;
        for (size_t i = 0; i < index.n; i++)
            file_set_add(&k->files, index.sst[i].info.sha256, index.sst[i].term,
                         index.sst[i].index);
        run_index_free(&index);
        k->next = g->known;
        g->known = k;
    }
    k->needed = true;
    return T4_OK;
}

/* Requests the checkpoints together, and then the runs that they add. */
static t4_status
need_checkpoints(struct collector *g, const struct checkpoint_name *name, uint32_t n,
                 struct error *error)
{
    struct object_store *store = objectlog_options(g->log)->store;
    struct checkpoint_object *o = mem_alloc(n * sizeof *o);
    char key[CHECKPOINT_KEY_BYTES + SST_KEY_BYTES];
    t4_status status = T4_OK;

    for (uint32_t i = 1; i < n; i++) {
        checkpoint_key(key, name[i].term, name[i].revision, name[i].index);
        object_ahead(store, slice_str(key), OBJECT_TEXT_MAX);
    }
    for (uint32_t i = 0; status == T4_OK && i < n; i++) {
        status = objectlog_fetch_checkpoint(g->log, &name[i], &o[i], error);
        for (uint32_t r = 0; status == T4_OK && n > 1 && r < o[i].n_runs; r++) {
            const struct checkpoint_run *run = &o[i].run[r];

            run_key(key, run->sha256, run->term, run->index);
            if (find_known(g, run) == NULL && !object_is_inherited(store, run->term))
                object_ahead(store, slice_str(key), AHEAD_BYTES);
        }
    }
    for (uint32_t i = 0; status == T4_OK && i < n; i++)
        for (uint32_t r = 0; status == T4_OK && r < o[i].n_runs; r++)
            status = need_run(g, &o[i].run[r], error);
    if (n > 1)
        object_ahead_end(store);
    mem_free(o);
    return status;
}

/* There may be thousands of these, so each is read only once. */
static t4_status
need_pin(struct collector *g, const struct checkpoint_name *name, struct error *error)
{
    struct known_pin *pin = g->pins;
    t4_status status = T4_OK;

    while (pin != NULL && memcmp(pin->sha256, name->sha256, SHA256_BYTES) != 0)
        pin = pin->next;
    if (pin == NULL) {
        struct known_pin fetched = {.next = g->pins};

        status = objectlog_fetch_checkpoint(g->log, name, &fetched.checkpoint, error);
        if (status != T4_OK)
            return status;
        memcpy(fetched.sha256, name->sha256, SHA256_BYTES);
        g->pins = pin = mem_alloc(sizeof *pin);
        *pin = fetched;
    }
    pin->needed = true;
    for (uint32_t i = 0; status == T4_OK && i < pin->checkpoint.n_runs; i++)
        status = need_run(g, &pin->checkpoint.run[i], error);
    return status;
}

/* If one of them cannot tell what it needs, everything up to its index stays. */
static t4_status
need_aside(struct collector *g, const struct manifest_object *aside, struct error *error)
{
    t4_status status = T4_OK;

    for (uint32_t i = 0; status == T4_OK && i < aside->n_checkpoints; i++)
        if ((status = need_checkpoints(g, &aside->checkpoint[i], 1, error)) ==
            T4_E_CORRUPT)
            g->lost_pin_index = aside->checkpoint[i].index;
    return status == T4_E_CORRUPT ? T4_OK : status;
}

/* Frees the pins that this round did not need, and resets the others. */
static void
forget_pins(struct collector *g)
{
    struct known_pin **link = &g->pins, *pin;

    while ((pin = *link) != NULL) {
        if (pin->needed) {
            pin->needed = false;
            link = &pin->next;
        } else {
            *link = pin->next;
            mem_free(pin);
        }
    }
}

/* The runs and files that the list and the registry reach. */
struct needed {
    struct file_set runs, files;
};

static t4_status
find_needed(struct collector *g, const struct manifest_object *m,
            const struct registry *registry, struct needed *needed, struct error *error)
{
    struct object_store *store = objectlog_options(g->log)->store;
    struct known_run **link = &g->known, *k;
    uint32_t step = g->reads_ahead ? AHEAD : 1;
    t4_status status = T4_OK;

    for (k = g->known; k != NULL; k = k->next)
        k->needed = false;
    g->spared_term = 0;
    /* So that no request waits for a parent that hangs.  need_run() copes with a failure. */
    if (object_folder(store).id == 0 && registry_kept_line(registry) != NULL)
        object_find_parent(store, OBJECT_ONCE(objectlog_options(g->log)->timeout_ns),
                           &(const struct object_parent *){0}, &(struct error){0});
    for (uint32_t i = 0, n = m->n_checkpoints; status == T4_OK && i < n; i += step)
        status =
            need_checkpoints(g, &m->checkpoint[i], n - i < step ? n - i : step, error);
    g->lost_pin_index = 0;
    if (status == T4_OK && g->aside != NULL)
        status = need_aside(g, &g->aside->history, error);
    for (size_t i = 0; status == T4_OK && i < registry->n; i++) {
        const struct checkpoint_name *pin = &registry->line[i].checkpoint;

        if (pin->index != 0 && collector_heeds(g, &registry->line[i]))
            status = need_pin(g, pin, error);
        if (status == T4_E_CORRUPT && g->passes_lost_pins) {
            if (pin->index > g->lost_pin_index)
                g->lost_pin_index = pin->index;
            status = T4_OK;
        }
    }
    forget_pins(g);
    if (status == T4_E_CORRUPT)
        error_wrap(error, "nothing is deleted while needed objects cannot be read");
    if (status != T4_OK)
        return status;
    /*
     * Forget runs that nothing needs any more, so memory does not grow with the history.
     */
    while ((k = *link) != NULL) {
        if (!k->needed) {
            *link = k->next;
            file_set_free(&k->files);
            mem_free(k);
            continue;
        }
        file_set_add(&needed->runs, k->name.sha256, k->name.term, k->name.index);
        for (size_t i = 0; i < k->files.n; i++)
            file_set_add(&needed->files, k->files.at[i].sha256, k->files.at[i].term,
                         k->files.at[i].index);
        link = &k->next;
    }
    file_set_sort(&needed->runs);
    file_set_sort(&needed->files);
    return T4_OK;
}

/* --- what may go -------------------------------------------------------------------- */

struct sweep {
    const struct collector *g;
    const struct manifest_object *m;
    const struct needed *needed;
    struct doomed doomed;
    uint64_t kept, kept_bytes;
};

/*
 * False for objects of a checkpoint that is being made: they are newer than the newest
 * one.
 */
static bool
is_old(const struct manifest_object *m, uint64_t term, uint64_t index)
{
    if (term < m->term)
        return true;
    return m->n_checkpoints > 0 && term == m->newest.term && index <= m->newest.index;
}

/*
 * True for the objects of a fold that a later checkpoint may name.  The newest checkpoint
 * still has all inputs of such a fold, and they have lower indexes.
 */
static bool
is_spared(const struct collector *g, const struct manifest_object *m, uint64_t term,
          uint64_t index)
{
    bool spared = false;

    for (uint32_t i = 0; i < g->n_spared; i++)
        spared |= index == g->spared[i];
    for (uint32_t i = 0; g->spares_any_fold && i < m->newest.n_runs; i++)
        spared |= index > m->newest.run[i].index;
    return (spared && term == m->term) || index <= g->lost_pin_index ||
           (g->spared_term != 0 && term <= g->spared_term);
}

static bool
is_listed(const struct manifest_object *m, uint64_t term, int64_t revision,
          uint64_t index)
{
    for (uint32_t i = 0; i < m->n_checkpoints; i++)
        if (m->checkpoint[i].term == term && m->checkpoint[i].index == index &&
            m->checkpoint[i].revision == revision)
            return true;
    return false;
}

static bool
is_pinned(const struct collector *g, uint64_t term, uint64_t index)
{
    for (const struct known_pin *pin = g->pins; pin != NULL; pin = pin->next)
        if (pin->checkpoint.term == term && pin->checkpoint.index == index)
            return true;
    return index <= g->lost_pin_index ||
           (g->aside != NULL && manifest_lists(&g->aside->history, term, index));
}

/* The first slot of the log that stays, with what is set aside. */
static uint64_t
first_kept_slot(const struct collector *g, const struct manifest_object *m)
{
    uint64_t aside = g->aside != NULL ? g->aside->history.archive.next_slot : UINT64_MAX;

    return aside < m->archive.next_slot ? aside : m->archive.next_slot;
}

static t4_status
look_at(void *arg, struct t4_slice key, const struct t4_object_info *info)
{
    struct sweep *s = arg;
    uint8_t hash[SHA256_BYTES];
    uint64_t term, index;
    int64_t revision;
    bool goes = false;

    if (checkpoint_key_parse(key, &term, &revision, &index))
        goes = is_old(s->m, term, index) && !is_listed(s->m, term, revision, index) &&
               !is_pinned(s->g, term, index);
    else if (run_key_parse(key, hash, &term, &index))
        goes = is_old(s->m, term, index) && !is_spared(s->g, s->m, term, index) &&
               !file_set_has(&s->needed->runs, hash, term, index);
    else if (sst_key_parse(key, hash, &term, &index))
        goes = is_old(s->m, term, index) && !is_spared(s->g, s->m, term, index) &&
               !file_set_has(&s->needed->files, hash, term, index);
    else if (archive_key_parse(key, &term, &index)) /* term and index hold slots here */
        /* One that cannot be listed is not set aside, because it fails other listings too. */
        goes = index <
               (info->length > 0 ? first_kept_slot(s->g, s->m) : s->m->archive.next_slot);
    if (goes) {
        doom(&s->doomed, key, info->length);
    } else {
        s->kept++;
        s->kept_bytes += info->length;
    }
    return T4_OK;
}

/* --- raw slots ---------------------------------------------------------------------- */

static void
note_unfenced(struct collector *g, uint64_t slot)
{
    if (g->fences_due_at == 0 || slot < g->fences_due_at)
        g->fences_due_at = slot + 1;
}

void
collector_add_slots(struct collector *g, const struct archive *a)
{
    uint64_t term = a->begin.term;

    for (size_t i = 0; i < a->n; i++) {
        if (a->slot[i].term < term) /* a leftover */
            note_unfenced(g, a->slot[i].slot);
        else
            term = a->slot[i].term;
        if (a->slot[i].skipped)
            continue;
        array_make_room(g->slot, g->n_slots, g->slot_capacity);
        g->slot[g->n_slots++] = a->slot[i].slot;
    }
}

struct slots {
    uint64_t *at;    /* the slots that were listed below the floor, ascending */
    uint64_t *bytes; /* UINT64_MAX: it will be deleted */
    size_t n, capacity;
    uint64_t floor, begins; /* of the log */
    uint64_t kept_from; /* `begins`, or the first slot of an archive that reaches it */
    struct buffer archives; /* keys of archives that hold one of them */
};

static t4_status
take_slot(void *arg, struct t4_slice key, const struct t4_object_info *info)
{
    struct slots *s = arg;
    uint64_t slot;

    if (!slot_key_parse(key, &slot) || slot >= s->floor)
        return T4_OK;
    if (s->n == s->capacity) {
        s->capacity = s->capacity * 2 + 128;
        s->at = mem_realloc(s->at, s->capacity * sizeof *s->at);
        s->bytes = mem_realloc(s->bytes, s->capacity * sizeof *s->bytes);
    }
    s->bytes[s->n] = info->length;
    s->at[s->n++] = slot;
    return T4_OK;
}

/* Returns the first listed slot at or above this one. */
static size_t
first_at(const struct slots *s, uint64_t slot)
{
    return partition_point(i, s->n, s->at[i] < slot);
}

static t4_status
walk_archives(struct collector *g, t4_list_fn *fn, void *arg, struct error *error)
{
    const struct planned_archive *p = g->plan != NULL ? g->plan->archives : NULL;
    t4_status status = objectlog_walk_archives(g->log, fn, arg, error);

    for (; status == T4_OK && p != NULL; p = p->next)
        status = fn(arg, slice_str(p->key), &(struct t4_object_info){.length = p->bytes});
    return status;
}

static t4_status
take_archive(void *arg, struct t4_slice key, const struct t4_object_info *)
{
    struct slots *s = arg;
    uint64_t first, last;
    size_t i;

    if (!archive_key_parse(key, &first, &last))
        return T4_OK;
    /* It has the hashes of its leftovers, which `t4 verify` compares. */
    if (first < s->kept_from && last >= s->begins)
        s->kept_from = first;
    i = first_at(s, first);
    if (i == s->n || s->at[i] > last)
        return T4_OK;
    buffer_append_slice(&s->archives, key);
    buffer_append_u8(&s->archives, '\0');
    return T4_OK;
}

/* Marks the listed slots for removal whose accepted segments the archive holds. */
static void
doom_slots_of(struct slots *s, const struct archive *a, struct doomed *d)
{
    for (size_t i = 0; i < a->n; i++) {
        char name[SLOT_KEY_BYTES];
        size_t at = first_at(s, a->slot[i].slot);

        if (a->slot[i].skipped || at == s->n || s->at[at] != a->slot[i].slot ||
            s->bytes[at] == UINT64_MAX)
            continue;
        slot_key(name, a->slot[i].slot);
        doom(d, slice_str(name), s->bytes[at]);
        s->bytes[at] = UINT64_MAX; /* another archive may have it, too */
    }
}

/* The same for the archive with this key. */
static t4_status
doom_held(struct collector *g, struct slots *s, const char *key, struct buffer *object,
          struct doomed *d, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(g->log);
    const struct planned_archive *p = g->plan != NULL ? g->plan->archives : NULL;
    struct archive a;
    t4_status status;

    for (; p != NULL; p = p->next)
        if (strcmp(p->key, key) == 0) {
            doom_slots_of(s, &p->archive, d);
            return T4_OK;
        }
    status = objectlog_fetch(g->log, key, ARCHIVE_OBJECT_MAX, object, error);
    if (status == T4_OK &&
        archive_decode(slice_str(key), buffer_slice(object), &a) != T4_OK) {
        error_set(error, T4_E_CORRUPT, "the object %s is damaged", key);
        return error_hint(error, LOST_OBJECT_HINT);
    }
    if (status != T4_OK)
        return status;
    /* An archive of another database tells nothing about our slots. */
    if (a.cluster_id == m->cluster_id && a.lineage == m->lineage)
        doom_slots_of(s, &a, d);
    archive_free(&a);
    return T4_OK;
}

/*
 * True for an archive that nobody will read any more.  If it is damaged, fences replace
 * its raw segments.
 */
static bool
is_below_archives(const struct collector *g, const char *key)
{
    uint64_t first, last;

    return archive_key_parse(slice_str(key), &first, &last) &&
           last < collector_manifest(g)->archive.next_slot;
}

/* Compares everything in wal/ below the floor with all archives. */
static t4_status
find_all_slots(struct collector *g, struct slots *s, struct doomed *d,
               struct error *error)
{
    struct buffer object = {0};
    struct object_store *store = objectlog_options(g->log)->store;
    const char *key, *end, *ahead;
    t4_status status = objectlog_walk(g->log, "wal/", NULL, take_slot, s, error);

    if (status == T4_OK && s->n > 0)
        status = walk_archives(g, take_archive, s, error);
    ahead = key = (const char *)s->archives.data;
    end = key + s->archives.len;
    for (; status == T4_OK && key < end; key += strlen(key) + 1) {
        for (; g->reads_ahead && ahead < end && ahead < key + AHEAD * (strlen(key) + 1);
             ahead += strlen(ahead) + 1)
            object_ahead(store, slice_str(ahead), AHEAD_BYTES);
        status = doom_held(g, s, key, &object, d, error);
        if (status == T4_E_CORRUPT && is_below_archives(g, key))
            status = T4_OK;
    }
    if (g->reads_ahead)
        object_ahead_end(store);
    buffer_free(&object);
    return status;
}

static t4_status
fence_slot(struct collector *g, uint64_t slot, uint64_t bytes, struct error *error)
{
    char key[SLOT_KEY_BYTES];
    t4_status status = g->may_remove != NULL ? g->may_remove(g->arg, error) : T4_OK;

    slot_key(key, slot);
    if (status == T4_OK && g->removing != NULL)
        g->removing(g->arg, key, bytes);
    if (status == T4_OK && !g->dry_run)
        status = objectlog_check_term(g->log, g->term, error);
    if (status == T4_OK && !g->dry_run &&
        slot < objectlog_manifest(g->log)->archive.next_slot)
        status = objectlog_fence_old_slot(g->log, slot, error);
    if (status == T4_OK) {
        g->result.objects++;
        g->result.bytes += bytes;
    }
    return status;
}

/* Swaps what is neither deleted nor a fence, if the log begins above it. */
static t4_status
fence_slots(struct collector *g, const struct slots *s, struct error *error)
{
    t4_status status = T4_OK;

    g->fences_due_at = 0;
    for (size_t i = 0; i < s->n; i++) {
        bool is_due = status == T4_OK && s->at[i] < s->kept_from;

        if (s->bytes[i] == UINT64_MAX || s->bytes[i] == FENCE_OBJECT_BYTES)
            continue;
        if (is_due)
            status = fence_slot(g, s->at[i], s->bytes[i], error);
        if (!is_due || status != T4_OK)
            note_unfenced(g,
                          status == T4_OK && s->at[i] < s->begins ? s->begins : s->at[i]);
    }
    return status == T4_E_NOSPACE ? T4_OK : status; /* the deletions will make room */
}

struct saved_slots {
    struct collector *g;
    uint64_t begins; /* the log */
    struct doomed doomed;
};

/* The copy of a damaged slot has the same values as the log there, so it goes with that log. */
static t4_status
take_saved_slot(void *arg, struct t4_slice key, const struct t4_object_info *info)
{
    struct saved_slots *s = arg;
    uint64_t slot;

    if (!saved_slot_key_parse(key, &slot))
        return T4_OK;
    if (slot < s->begins)
        doom(&s->doomed, key, info->length);
    else
        note_unfenced(s->g, slot);
    return T4_OK;
}

static t4_status
remove_saved_slots(struct collector *g, uint64_t begins, struct error *error)
{
    struct saved_slots s = {.g = g, .begins = begins};
    t4_status status =
        objectlog_walk(g->log, DAMAGED_SLOT_PREFIX, NULL, take_saved_slot, &s, error);

    if (status == T4_OK)
        status = remove_all(g, g->log, &s.doomed, error);
    doomed_free(&s.doomed);
    return status;
}

/* `m` is the manifest that the round goes by. */
static t4_status
remove_slots(struct collector *g, const struct manifest_object *m, bool all,
             struct error *error)
{
    const struct manifest_object *stored = collector_manifest(g);
    struct slots s = {.floor = stored->floor.next_slot, .begins = first_kept_slot(g, m)};
    struct doomed d = {0};
    t4_status status = T4_OK;

    if (s.begins > stored->archive.next_slot)
        s.begins = stored->archive.next_slot;
    s.kept_from = s.begins;
    all |= g->fences_due_at != 0 && g->fences_due_at <= s.begins;
    for (size_t i = 0; !all && i < g->n_slots; i++) { /* a listing finds these too */
        char key[SLOT_KEY_BYTES];

        slot_key(key, g->slot[i]);
        doom(&d, slice_str(key), 0);
    }
    if (all)
        status = find_all_slots(g, &s, &d, error);
    if (status == T4_OK)
        status = remove_all(g, g->log, &d, error);
    if (status == T4_OK && all)
        status = fence_slots(g, &s, error);
    if (status == T4_OK && all)
        status = remove_saved_slots(g, s.begins, error);
    doomed_free(&d);
    buffer_free(&s.archives);
    mem_free(s.at);
    mem_free(s.bytes);
    if (status != T4_OK)
        return status;
    g->n_slots = 0;
    g->slots_are_known |= all;
    return T4_OK;
}

/* --- a round ------------------------------------------------------------------------ */

static t4_status
sweep(struct collector *g, struct sweep *s, struct error *error)
{
    static const char *const prefix[] = {"checkpoint/", "run/", "sst/", "log/"};
    size_t n = sizeof prefix / sizeof prefix[0];
    t4_status status = T4_OK;

    /*
     * Keep archives until their raw segments are gone: only they tell which slots may go.
     */
    n -= !g->slots_are_known;
    if (g->only_checkpoints)
        n = 1;
    for (size_t i = 0; i < n && status == T4_OK; i++)
        status = strcmp(prefix[i], "log/") == 0
                     ? walk_archives(g, look_at, s, error)
                     : objectlog_walk(g->log, prefix[i], NULL, look_at, s, error);
    return status;
}

t4_status
collect(struct collector *g, bool all_slots, struct error *error)
{
    struct needed needed = {0};
    struct manifest_object m;
    struct sweep s = {.g = g, .m = &m, .needed = &needed};
    const struct registry *registry;
    t4_status status = objectlog_check_term(g->log, g->term, error);

    if (status != T4_OK)
        return status;
    m = *(g->assumed != NULL ? g->assumed : collector_manifest(g));
    s.doomed.basis = g->assumed == NULL && g->plan == NULL ? &m : NULL;
    status = pins_read(g, all_slots, &registry, error); /* after the manifest: fork.pml */
    if (status != T4_OK || g->result.paused != GC_RUNS)
        return status;
    /* A standby keeps everything for a while anyway. */
    if (!g->is_standby && !g->aside_is_assumed)
        status = aside_read(g, &m, error);
    if (status == T4_OK)
        status = find_needed(g, &m, registry, &needed, error);
    if (status == T4_OK)
        status = remove_slots(g, &m, all_slots, error);
    if (status == T4_OK)
        status = sweep(g, &s, error);
    if (status == T4_OK && s.doomed.n > 0 && registry->counter == 0 && !g->dry_run &&
        !g->is_standby)
        status = pins_prove_none(g, error);
    if (status == T4_OK && g->result.paused == GC_RUNS)
        status = remove_all(g, g->log, &s.doomed, error);
    g->result.kept = s.kept;
    g->result.kept_bytes = s.kept_bytes;
    doomed_free(&s.doomed);
    file_set_free(&needed.runs);
    file_set_free(&needed.files);
    return status;
}

bool
collector_has_finished(const struct collector *g, const struct manifest_object *m)
{
    return g->result.paused == GC_RUNS &&
           (g->fences_due_at == 0 || g->fences_due_at > first_kept_slot(g, m));
}

void
collector_free(struct collector *g)
{
    while (g->known != NULL) {
        struct known_run *k = g->known;

        g->known = k->next;
        file_set_free(&k->files);
        mem_free(k);
    }
    forget_pins(g);
    mem_free(g->slot);
    buffer_free(&g->aside_text);
    mem_free(g->aside);
    *g = (struct collector){0};
}

/*
 * --- started by hand
 * ------------------------------------------------------------------------------------
 */

static void
show_retirements(const struct gc_options *o, const struct manifest_object *m)
{
    struct manifest_object next = *m;
    uint64_t now_ms = env_wall_ms(o->env);

    if (now_ms < m->newest.time_ms)
        now_ms = m->newest.time_ms;
    if (o->retiring == NULL || m->n_checkpoints == 0)
        return;
    list_retire(&next, now_ms, o->retention_ns / MILLISECOND);
    for (uint32_t i = next.n_checkpoints; i < m->n_checkpoints; i++)
        o->retiring(o->arg, &m->checkpoint[i]);
}

/* A running server may retire and delete a checkpoint that we were about to read. */
static t4_status
collect_beside_server(struct collector *g, struct error *error)
{
    for (unsigned tries = 1;; tries++) {
        uint64_t counter = objectlog_manifest(g->log)->counter;
        t4_status status = collect(g, true, error);

        if ((status != T4_E_CORRUPT && status != T4_E_NOTFOUND) || tries == ROUNDS_MAX ||
            objectlog_refresh_manifest(g->log, &(struct error){0}) != T4_OK ||
            (tries > 1 && objectlog_manifest(g->log)->counter == counter))
            return status;
    }
}

t4_status
checkpoint_gc(const struct gc_options *o, struct gc_result *result, struct error *error)
{
    struct objectlog_options options = {.env = o->env,
                                        .store = o->store,
                                        .address = "",
                                        .timeout_ns = o->timeout_ns,
                                        .use = USE_MAINTAIN};
    struct collector g = {.dry_run = o->dry_run,
                          .reads_ahead = true,
                          .leaving = o->leaving,
                          .arg = o->arg,
                          .removing = o->removing};
    struct retirement_plan plan = {0};
    enum objectlog_found found;
    t4_status status = objectlog_open(&options, &g.log, &found, error);

    *result = (struct gc_result){0};
    if (status == T4_OK && found != OBJECTLOG_COMPLETE) {
        error_set(error, T4_E_NOTFOUND, "the store %s is empty or incomplete",
                  object_url(o->store));
        status = error_hint(error, "check the bucket and the prefix");
    }
    if (status == T4_OK) {
        const struct lock_object *lock = objectlog_lock(g.log);

        g.term = objectlog_manifest(g.log)->term;
        /* The lock may have been read before the manifest's term began. */
        g.spares_any_fold =
            lock->term < g.term ||
            (!lock->released && lock->data_format >= DATA_FORMAT_LONG_FOLDS);
        if (o->retires && o->dry_run) {
            plan.manifest = *objectlog_manifest(g.log);
            g.plan = &plan;
        }
        if (o->retires)
            status = publish_retirement_by_hand(&g, o, error);
        else if (o->dry_run)
            show_retirements(o, objectlog_manifest(g.log));
        if (status == T4_OK)
            status = collect_beside_server(&g, error);
        *result = g.result;
    }
    for (struct planned_archive *p; (p = plan.archives) != NULL; mem_free(p)) {
        plan.archives = p->next;
        archive_free(&p->archive);
    }
    objectlog_close(g.log);
    g.log = NULL;
    collector_free(&g);
    return status;
}

t4_status
checkpoint_gc_standby(const struct gc_options *o, const struct manifest_object *old,
                      struct error *error)
{
    struct collector g = {.arg = o->arg,
                          .may_remove = o->may_remove,
                          .is_standby = true,
                          .spares_any_fold = true,
                          .assumed = old};
    t4_status status =
        objectlog_open(&(struct objectlog_options){.env = o->env,
                                                   .store = o->store,
                                                   .timeout_ns = o->timeout_ns,
                                                   .use = USE_EXAMINE},
                       &g.log, &(enum objectlog_found){0}, error);

    if (status != T4_OK)
        return status;
    g.term = objectlog_manifest(g.log)->term;
    status = collect(&g, true, error);
    if (status == T4_OK && !collector_has_finished(&g, old))
        status = T4_E_BUSY;
    objectlog_close(g.log);
    collector_free(&g);
    return status;
}

t4_status
checkpoint_erase(const struct gc_options *o, struct error *error)
{
    struct objectlog *log = objectlog_new(&(struct objectlog_options){
        .env = o->env, .store = o->store, .timeout_ns = o->timeout_ns});
    struct collector g = {.arg = o->arg, .may_remove = o->may_remove};
    t4_status status;

    CHECK(object_folder(o->store).id != 0);
    status = collect_prefix(&g, log, "", error);
    objectlog_close(log);
    return status;
}
