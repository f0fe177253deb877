/*
 * log_check.c - walks the whole log that is kept, then compares it with what other
 * objects say.
 *
 * Archives, the manifest and each checkpoint name places of the chain (*claims*).  The
 * walk records what it finds at those places (*marks*).  What archives hold is compared
 * with the raw slots that are still there.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdlib.h>

#include "base/array.h"
#include "base/memory.h"
#include "data/verify/verify_int.h"

/* --- archives against raw slots ----------------------------------------------------- */

static void
name_held(void *arg, struct fetched *f)
{
    const struct log_walk *l = arg;

    slot_key(f->key, l->held[f->i].slot.slot);
    f->limit = SEGMENT_OBJECT_MAX;
    f->bytes = listing_slot_bytes(&l->walk.v->listing, l->held[f->i].slot.slot);
}

/*
 * A deposed leader's put that was carried out after the slot's own segment had been
 * removed.
 */
static bool
is_late(const struct verify *v, const struct held *h, struct t4_slice object)
{
    struct segment s;

    return !h->slot.skipped && segment_decode(object, &s) == T4_OK &&
           s.cluster_id == v->manifest.cluster_id && s.lineage == v->manifest.lineage &&
           s.term < h->slot.term;
}

static t4_status
take_held(void *arg, struct fetched *f, struct error *error)
{
    struct log_walk *l = arg;
    struct verify *v = l->walk.v;
    const struct held *h = &l->held[f->i];
    char archive[ARCHIVE_KEY_BYTES];
    struct segment s;
    t4_status status;
    bool is_spare;

    archive_key(archive, h->first, h->last);
    if (f->status == T4_E_NOTFOUND)
        return h->slot.skipped
                   ? walk_wrong(&l->walk, f->key, error,
                                "is missing: %s says that it is a fence or a leftover, "
                                "which must never be deleted",
                                archive)
                   : T4_OK;
    if (f->status == T4_OK && sha256_is(buffer_slice(&f->object), h->slot.hash)) {
        if (segment_decode(buffer_slice(&f->object), &s) == T4_OK &&
            s.term == h->slot.term)
            return T4_OK;
        return walk_wrong(&l->walk, archive, error,
                          "says that %s has term %" PRIu64 ", which is wrong", f->key,
                          h->slot.term);
    }
    if (f->status == T4_OK && is_late(v, h, buffer_slice(&f->object))) {
        v->result->late++;
        return T4_OK;
    }
    is_spare = !h->slot.skipped && h->slot.slot < v->manifest.floor.next_slot &&
               (f->status != T4_OK ||
                segment_decode(buffer_slice(&f->object), &s) == T4_E_CORRUPT);
    status = is_spare ? walk_wrong(&l->walk, f->key, error,
                                   "is damaged, but %s has an intact copy: t4 store "
                                   "repair deletes it",
                                   archive)
                      : walk_wrong(&l->walk, f->key, error,
                                   "is not the object that %s has in its place", archive);
    if (is_spare && v->options->unused != NULL)
        v->options->unused(v->options->arg, f->key);
    return status;
}

static t4_status
check_held(struct log_walk *l, struct error *error)
{
    struct fetch_plan plan = {.n = l->n_held,
                              .phase = "segments that archives also hold",
                              .arg = l,
                              .name = name_held,
                              .take = take_held};
    struct verify *v = l->walk.v;
    t4_status status = fetch_all(v, &plan, error);

    if (v->result->late > 0)
        verify_note(v,
                    "%" PRIu64 " segments are late uploads of former leaders: nothing "
                    "reads them, and garbage collection removes them",
                    v->result->late);
    return status;
}

/*
 * --- what other objects say about places
 * ------------------------------------------------------------
 */

static const struct place_mark *
find_mark(const struct verify *v, uint64_t slot)
{
    struct place_mark key = {.slot = slot};

    return v->n_marks > 0 ? bsearch(&key, v->mark, v->n_marks, sizeof *v->mark, u64_order)
                          : NULL;
}

/* A restore before the oldest checkpoint is no longer listed. */
static bool
restore_is_at(const struct verify *v, uint64_t index)
{
    const struct manifest_object *m = &v->manifest;
    const struct checkpoint_name *c = manifest_restore_after(m, index - 1);

    return (c != NULL && c->index == index) ||
           (m->generation > 1 && m->n_checkpoints > 0 &&
            index < m->checkpoint[m->n_checkpoints - 1].index);
}

/* Returns NULL, or what is wrong. */
static const char *
place_misfit(const struct verify *v, const struct claim *c, const struct place_mark *m)
{
    const struct checkpoint_object *o = c->checkpoint;
    uint64_t found = m->place.last_index, claimed = c->place.last_index;
    /* A place has two indexes if a restore happened there. */
    bool at_restore = (found + 1 == claimed && restore_is_at(v, claimed)) ||
                      (found == claimed + 1 && restore_is_at(v, found));

    if (!m->joined) /* after an error that was reported */
        return NULL;
    if (m->place.term != c->place.term)
        return "names a place of the chain, but the chain has another term there";
    if ((found != claimed && !at_restore) ||
        memcmp(m->place.hash, c->place.hash, HASH_BYTES) != 0)
        return "names a place of the chain, but the chain has another hash or index "
               "there";
    if (at_restore)
        return o != NULL && m->knows_entry && o->revision <= m->revision
                   ? "is a restore that does not raise the revision"
                   : NULL;
    if (o != NULL && m->knows_entry &&
        (m->revision != o->revision || m->time_ms != o->time_ms))
        return "differs from its log entry in revision or time";
    if (o != NULL && m->knows_compacted && m->compacted != o->compacted)
        return "differs from the log in its compacted revision";
    return NULL;
}

static t4_status
check_claim(struct log_walk *l, const struct claim *c, struct error *error)
{
    struct verify *v = l->walk.v;
    const struct place_mark *m = find_mark(v, c->place.next_slot);
    const char *what;

    if (c->place.next_slot < v->manifest.archive.next_slot) {
        if (c->checkpoint == NULL)
            return T4_OK;
        if (c->checkpoint->index == v->manifest.newest.index)
            return walk_wrong(
                &l->walk, c->key, error,
                "is the newest checkpoint, but the log above it is not kept");
        verify_note(v, "%s: the log right above it is no longer kept", c->key);
        return T4_OK;
    }
    if (m == NULL || !m->reached) {
        if (c->place.next_slot <= l->walk.at.next_slot)
            return T4_OK; /* in a part that could not be read: it was reported */
        return walk_wrong(&l->walk, c->key, error,
                          "names segment %" PRIu64
                          ", but the log ends before segment %" PRIu64
                          ": its newest segments are missing",
                          c->place.next_slot, l->walk.at.next_slot);
    }
    if (c->place.last_index == 0 && !bytes_are_zero(c->place.hash, HASH_BYTES))
        what = "names a place without an entry, but with a hash";
    else
        what = place_misfit(v, c, m);
    return what != NULL ? walk_wrong(&l->walk, c->key, error, "%s", what) : T4_OK;
}

static t4_status
check_claims(struct log_walk *l, struct error *error)
{
    t4_status status = T4_OK;

    for (size_t i = 0; i < l->n_claims && status == T4_OK; i++)
        status = check_claim(l, &l->claim[i], error);
    return status;
}

/* The slots at which the walk must record where it is. */
static void
make_marks(struct verify *v, const struct log_walk *l)
{
    size_t n = 0, most = l->n_claims + 2 * v->listing.n_archives;

    v->mark = mem_zalloc((most + 1) * sizeof *v->mark);
    for (size_t i = 0; i < l->n_claims; i++)
        v->mark[v->n_marks++].slot = l->claim[i].place.next_slot;
    for (size_t i = 0; i < v->listing.n_archives; i++) {
        v->mark[v->n_marks++].slot = v->listing.archive[i].first;
        v->mark[v->n_marks++].slot = v->listing.archive[i].last + 1;
    }
    if (v->n_marks > 0)
        qsort(v->mark, v->n_marks, sizeof *v->mark, u64_order);
    for (size_t i = 0; i < v->n_marks; i++)
        if (n == 0 || v->mark[n - 1].slot != v->mark[i].slot)
            v->mark[n++] = v->mark[i];
    v->n_marks = n;
}

/* --- the end ------------------------------------------------------------------------ */

/*
 * A lock that was not released says how far the log had come when the lock was last
 * written.  After a reset entry the log may be shorter than that, but its revisions never
 * are.
 */
static bool
ends_below_lock(const struct walk *w, const struct lock_object *lock)
{
    if (!w->joined ||
        (!lock->released && w->has_entry && w->revision > lock->released_revision))
        return false;
    return w->at.last_index < lock->released_index ||
           (lock->released && w->at.last_index == lock->released_index && w->has_entry &&
            w->revision != lock->released_revision);
}

/* Checks I15.  A leader may have raised the format meanwhile, so read the lock again. */
static t4_status
check_data_format(struct walk *w, struct error *error)
{
    struct buffer text = {0};
    struct lock_object now;
    t4_status status;

    if (w->data_format <= w->v->leader.data_format)
        return T4_OK;
    status = fetch_object(w->v, LOCK_KEY, OBJECT_TEXT_MAX, &text, error);
    if (status == T4_OK && lock_decode(buffer_slice(&text), &now) == T4_OK &&
        now.data_format < w->data_format)
        status =
            walk_wrong(w, LOCK_KEY, error,
                       "has data format %u, but the log has entries of data format %u: "
                       "start a server on it, which raises the format",
                       now.data_format, w->data_format);
    buffer_free(&text);
    return status == T4_E_NOTFOUND || status == T4_E_CORRUPT ? T4_OK : status;
}

static t4_status
check_end(struct log_walk *l, struct error *error)
{
    struct verify *v = l->walk.v;
    const struct walk *w = &l->walk;
    const struct lock_object *lock = &v->leader;
    t4_status status = T4_OK;

    if (w->at.term > v->manifest.term)
        status = verify_look_again(v, error); /* has there been a take-over since? */
    if (status == T4_OK && w->at.term > v->manifest.term && w->at.term > v->now.term)
        status =
            walk_wrong(&l->walk, MANIFEST_KEY, error,
                       "is of term %" PRIu64 ", but the chain is already of term %" PRIu64
                       ": an old version of it was put back",
                       v->manifest.term, w->at.term);
    if (status == T4_OK && ends_below_lock(w, lock))
        status = walk_wrong(
            &l->walk, "leader-lock", error,
            "says that the log reached entry %" PRIu64 ", revision %" PRId64
            ", but the chain ends with entry %" PRIu64 ", revision %" PRId64
            ": its newest segments are missing",
            lock->released_index, lock->released_revision, w->at.last_index, w->revision);
    if (l->hole != UINT64_MAX && l->behind > 0)
        verify_note(v,
                    "segment %" PRIu64 " does not exist, and %" PRIu64
                    " empty ones follow it: a new leader was taking over",
                    l->hole, l->behind);
    return status;
}

static void
note_span(struct log_walk *l)
{
    struct verify_result *r = l->walk.v->result;
    const struct walk *w = &l->walk;

    l->walk.v->tail = w->at;
    if (l->hole != UINT64_MAX)
        l->walk.v->tail.next_slot = l->hole;
    r->last_index = w->at.last_index;
    r->first_index = r->entries > 0 ? w->first_index : 0;
    r->last_revision = w->has_entry ? w->revision : 1;
    /* A fork, a copy and a restore make a checkpoint without an entry. */
    if (w->v->manifest.newest.revision > r->last_revision)
        r->last_revision = w->v->manifest.newest.revision;
}

static t4_status
check_all(struct log_walk *l, struct error *error)
{
    struct verify *v = l->walk.v;
    t4_status status;

    log_claim(l, &v->manifest.floor, MANIFEST_KEY, NULL);
    for (uint32_t i = 0; i < v->manifest.n_checkpoints; i++)
        if (v->kept[i].verdict != RETIRED && v->kept[i].object.index != 0)
            log_claim(l, &v->kept[i].object.place, v->kept[i].key, &v->kept[i].object);
    make_marks(v, l);
    l->walk.mark = v->mark;
    l->walk.n_marks = v->n_marks;
    status = log_walk_go(l, error);
    walk_pass_restore(&l->walk);
    if (status == T4_OK)
        status = check_held(l, error);
    if (status == T4_OK)
        status = check_claims(l, error);
    if (status == T4_OK)
        status = check_data_format(&l->walk, error);
    return status == T4_OK ? check_end(l, error) : status;
}

t4_status
check_log(struct verify *v, struct error *error)
{
    const struct listing *listing = &v->listing;
    const struct chain_floor *begin = &v->manifest.archive;
    struct log_walk l = {
        .walk = {.v = v,
                 .counts = true,
                 .at = *begin,
                 .joined = true,
                 .compacted = -1,
                 .knows_compacted = begin->next_slot == 0 && begin->last_index == 0}};
    t4_status status;

    l.walk.end = listing->n_slots > 0 ? listing->slot[listing->n_slots - 1] + 1 : 0;
    if (l.walk.end < v->manifest.floor.next_slot)
        l.walk.end = v->manifest.floor.next_slot;
    status = check_all(&l, error);
    note_span(&l);
    v->log_is_good = !l.walk.failed;
    log_walk_free(&l);
    return status;
}
