/*
 * loss.c - detects that the store has lost part of the log.
 *
 * A log that lost segments simply looks shorter to a reader. We therefore compare it with
 * these witnesses:
 *   leader-lock       the log's end when the holder last wrote the lock
 *   the manifest      the place of the newest checkpoint
 *   store-memory      the place up to which this directory has read
 *   later segments    those sent only after the missing one was stored
 * A gap below segments that were in flight with it proves nothing, because a killed
 * leader leaves such gaps. We check before taking the term, or our fence would fill the
 * slot that the lost segment must be restored to.
 *
 * A cluster passes a gap that the newest checkpoint covers, and leaves the slot free. The
 * checkpointer reports it, and gives up that history if it lasts (data/checkpoint/repair.c).
 *
 * With --accept-loss we continue from the newest checkpoint if it is above the hole, and
 * otherwise from before the hole. We upload whatever our own log still has. If that is
 * not enough, a reset entry (joint.c) skips past every revision that was issued.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

#include "base/log.h"
#include "format/entry.h"
#include "log/leadership/leadership_int.h"

#define BEHIND_MAX 64u /* slots to examine after the gap */
#define LOOKS 3u       /* reads of a slot before we call it lost */
#define LOOK_NS (SECOND / 2)

/* The raw slots from some place on, and what they hold. */
struct findings {
    struct chain_floor from;
    uint64_t free;               /* first slot that is not there */
    uint64_t behind[BEHIND_MAX]; /* filled slots above it */
    uint32_t n_behind;
    uint64_t last; /* the highest of them; 0: none */
    /* The log up to the free slot, if it had to be read. */
    struct objectlog_tail tail;
    int64_t revision;
    /* The furthest point that a witness reports. */
    uint64_t known_index;
    int64_t known_revision;
    uint64_t lost_to; /* slots below it were there; 0: nothing is lost */
    char says[300];   /* the first witness's evidence */
};

/* --- what is there ---------------------------------------------------------------------------- */

static t4_status
note_slot(void *arg, struct t4_slice key, const struct t4_object_info *info)
{
    struct findings *f = arg;
    uint64_t slot;

    (void)info;
    if (!slot_key_parse(key, &slot) || slot < f->free)
        return T4_OK;
    if (slot == f->free) {
        f->free++;
        return T4_OK;
    }
    if (f->n_behind < BEHIND_MAX)
        f->behind[f->n_behind++] = slot;
    f->last = slot;
    return T4_OK;
}

static t4_status
list_slots(struct leadership *l, struct findings *f, struct error *error)
{
    char after[SLOT_KEY_BYTES] = "wal/";

    f->free = f->from.next_slot;
    f->n_behind = 0;
    f->last = 0;
    if (f->free > 0)
        slot_key(after, f->free - 1);
    return objectlog_walk(l->chain, "wal/", after, note_slot, f, error);
}

/*
 * Reads a slot several times: a listing can miss new objects, and one 404 can be wrong.
 */
static t4_status
is_there(struct leadership *l, uint64_t slot, bool *there, struct error *error)
{
    struct buffer object = {0};
    char key[SLOT_KEY_BYTES];
    t4_status status = T4_E_NOTFOUND;

    slot_key(key, slot);
    for (unsigned i = 0; i < LOOKS && status == T4_E_NOTFOUND; i++) {
        if (i > 0 && leadership_pause(l, LOOK_NS, error) != T4_OK)
            return T4_E_CANCELLED;
        status = objectlog_fetch(l->chain, key, SEGMENT_OBJECT_MAX, &object, error);
    }
    buffer_free(&object);
    *there = status == T4_OK || status == T4_E_CORRUPT;
    return *there || status == T4_E_NOTFOUND ? T4_OK : status;
}

/* A leader that still runs may have archived the slot meanwhile. */
static t4_status
follow_floor(struct leadership *l, struct findings *f, bool *moved, struct error *error)
{
    const struct chain_floor *floor = &objectlog_manifest(l->chain)->floor;
    t4_status status = objectlog_refresh_manifest(l->chain, error);

    *moved = floor->next_slot > f->free;
    if (*moved)
        f->from = *floor;
    return status;
}

/* --- the log up to the free slot ------------------------------------------------------------------ */

static t4_status
note_revision(void *arg, uint64_t index, struct t4_slice entry,
              const struct segment *segment, struct error *error)
{
    struct findings *f = arg;
    struct byte_reader r = reader_of(entry);
    struct entry e;

    (void)segment;
    if (!entry_decode_head(&r, &e))
        return error_set(error, T4_E_CORRUPT,
                         "entry %" PRIu64 " in the store cannot be decoded", index);
    f->revision = e.revision;
    return T4_OK;
}

static bool
remembers_place(const struct leadership *l)
{
    return l->memory.cluster_id == l->ids.cluster_id &&
           l->memory.lineage == l->ids.lineage && l->memory.place.next_slot > 0;
}

/* Reads from the last known place to the gap. */
static t4_status
read_log(struct leadership *l, struct findings *f, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(l->chain);
    struct chain_floor place = f->from;

    f->revision = place.last_index == 0 ? 1 : 0; /* 0: not known */
    if (m->n_checkpoints > 0 && m->newest.place.next_slot >= place.next_slot &&
        m->newest.place.next_slot <= f->free) {
        place = m->newest.place;
        f->revision = m->newest.revision;
    }
    if (remembers_place(l) && l->memory.place.next_slot > place.next_slot &&
        l->memory.place.next_slot <= f->free) {
        place = l->memory.place;
        f->revision = 0;
    }
    objectlog_begin_at(l->chain, &place);
    return objectlog_read(l->chain, note_revision, f, &f->tail, error);
}

/* --- witnesses ------------------------------------------------------------------------------------- */

/*
 * Records evidence that the log reached this entry and filled the slots below `to`. The
 * error message quotes the first witness.
 */
static void __attribute__((format(printf, 5, 6)))
note_known(struct findings *f, uint64_t index, int64_t revision, uint64_t to,
           const char *format, ...)
{
    va_list args;

    va_start(args, format);
    if (f->says[0] == '\0')
        vsnprintf(f->says, sizeof f->says, format, args);
    va_end(args);
    if (index > f->known_index)
        f->known_index = index;
    if (revision > f->known_revision)
        f->known_revision = revision;
    if (to > f->lost_to)
        f->lost_to = to;
}

static void
ask_places(const struct leadership *l, struct findings *f)
{
    const struct manifest_object *m = objectlog_manifest(l->chain);
    const struct chain_floor *own = &l->memory.place;
    char key[CHECKPOINT_KEY_BYTES];

    if (m->n_checkpoints > 0 && m->newest.place.next_slot > f->free) {
        checkpoint_key(key, m->newest.term, m->newest.revision, m->newest.index);
        note_known(f, m->newest.index, m->newest.revision, m->newest.place.next_slot,
                   "%s covers the log up to slot %" PRIu64, key,
                   m->newest.place.next_slot - 1);
    }
    if (remembers_place(l) && own->next_slot > f->free)
        note_known(f, own->last_index, 0, own->next_slot,
                   "this data directory has read the log up to slot %" PRIu64,
                   own->next_slot - 1);
}

/* True if the lock reports entries beyond the places that we can still find. */
static bool
lock_knows_more(const struct leadership *l, const struct findings *f)
{
    const struct lock_object *lock = objectlog_lock(l->chain);
    const struct manifest_object *m = objectlog_manifest(l->chain);

    if (lock->released_index <= f->from.last_index ||
        (m->n_checkpoints > 0 && m->newest.index >= lock->released_index))
        return false;
    return !remembers_place(l) || l->memory.place.next_slot > f->free ||
           l->memory.place.last_index < lock->released_index;
}

static void
ask_lock(const struct leadership *l, struct findings *f)
{
    const struct lock_object *lock = objectlog_lock(l->chain);

    /* After a reset the log may have fewer entries than before, but higher revisions. */
    if (f->revision > lock->released_revision ||
        f->tail.last_index >= lock->released_index)
        return;
    note_known(f, lock->released_index, lock->released_revision, f->free + 1,
               "leader-lock says that the log reached entry %" PRIu64
               ", revision %" PRId64 ", but it ends with entry %" PRIu64,
               lock->released_index, lock->released_revision, f->tail.last_index);
}

/* Looks for segments that were sent only after the missing slot had been filled. */
static t4_status
ask_later_segments(struct leadership *l, struct findings *f, struct error *error)
{
    bool released = objectlog_lock(l->chain)->released;
    struct buffer object = {0};
    t4_status status = T4_OK;

    for (uint32_t i = 0; i < f->n_behind && status == T4_OK; i++) {
        char key[SLOT_KEY_BYTES];
        struct segment s;

        slot_key(key, f->behind[i]);
        status = objectlog_fetch(l->chain, key, SEGMENT_OBJECT_MAX, &object, error);
        if (status != T4_OK || segment_decode(buffer_slice(&object), &s) != T4_OK ||
            s.fence || s.term < f->tail.term)
            continue; /* no evidence, or a leftover */
        if (!released && f->behind[i] - f->free < WINDOW_MAX &&
            !segment_was_sent_after(&s, f->tail.last_index))
            continue;
        note_known(f, s.last_index, 0, f->behind[i], "%s exists and was written after it",
                   key);
    }
    buffer_free(&object);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/* --- the check ------------------------------------------------------------------------------------------ */

static t4_status
look_once(struct leadership *l, struct findings *f, struct error *error)
{
    t4_status status;

    *f = (struct findings){.from = f->from};
    status = list_slots(l, f, error);
    if (status != T4_OK)
        return status;
    ask_places(l, f);
    if (f->lost_to == 0 && f->n_behind == 0 && !lock_knows_more(l, f))
        return T4_OK;
    status = read_log(l, f, error);
    if (status != T4_OK)
        return status;
    ask_lock(l, f);
    return f->n_behind > 0 ? ask_later_segments(l, f, error) : T4_OK;
}

/* Examines the slots from f->from on, and repeats until a gap is certain. */
static t4_status
look(struct leadership *l, struct findings *f, struct error *error)
{
    for (unsigned i = 0; i < LOOKS; i++) {
        bool there = false, moved = false;
        t4_status status = look_once(l, f, error);

        if (status == T4_OK && f->lost_to > 0)
            status = is_there(l, f->free, &there, error);
        if (status == T4_OK && f->lost_to > 0 && !there)
            status = follow_floor(l, f, &moved, error);
        if (status != T4_OK || f->lost_to == 0 || (!there && !moved))
            return status;
    }
    return error_set(error, T4_E_UNAVAILABLE,
                     "the listing of %s lacks slot %" PRIu64 ", although it exists",
                     object_url(l->options.store), f->free);
}

/* "wal/...5", "wal/...5, wal/...7 and 3 more" */
static void
name_missing(const struct findings *f, char *text, size_t size)
{
    uint64_t slot = f->free, missing = 0;
    size_t len = 0;
    char key[SLOT_KEY_BYTES];

    for (uint32_t i = 0; slot < f->lost_to; slot++) {
        if (i < f->n_behind && f->behind[i] == slot) {
            i++;
            continue;
        }
        slot_key(key, slot);
        if (missing++ < 3)
            len += (size_t)snprintf(text + len, size - len, "%s%s", len > 0 ? ", " : "",
                                    key);
    }
    if (missing > 3)
        snprintf(text + len, size - len, " and %" PRIu64 " more", missing - 3);
}

static t4_status
refuse(struct leadership *l, const struct findings *f, struct error *error)
{
    char missing[200];

    name_missing(f, missing, sizeof missing);
    error_set(error, T4_E_CORRUPT, "the store %s has lost a part of the log: %s; %s",
              object_url(l->options.store), missing, f->says);
    error_cause(error, CAUSE_LOG_LOST);
    return error_hint(error,
                      "restore what is missing from the store's versions or from a "
                      "backup; if it is gone for good, start with --accept-loss to "
                      "continue with what is left, above all revisions that were issued");
}

/* If our remembered place is in the lost part, falls back to an earlier one. */
static void
step_back(struct leadership *l, const struct findings *f)
{
    const struct manifest_object *m = objectlog_manifest(l->chain);
    struct chain_floor *place = &l->memory.place;

    if (place->next_slot <= f->free)
        return;
    if (m->n_checkpoints > 0 && m->newest.place.next_slot <= f->free &&
        m->newest.index <= place->last_index)
        *place = m->newest.place;
    else
        *place = (struct chain_floor){0};
}

static void
accept_loss(struct leadership *l, const struct findings *f, const struct findings *first)
{
    struct objectlog_loss loss = {.last_slot = f->last, .index = f->known_index};
    uint64_t entries =
        f->known_index > f->tail.last_index ? f->known_index - f->tail.last_index : 0;
    char missing[200];

    if (f->from.next_slot > first->from.next_slot)
        loss.begins = f->from;
    /* An entry has one revision at most. */
    loss.revision = f->revision + (int64_t)entries;
    if (loss.revision < f->known_revision)
        loss.revision = f->known_revision;
    l->loss = loss;
    l->loss_accepted = true;
    l->log_is_short = f->lost_to > 0;
    objectlog_accept_loss(l->chain, &loss);
    step_back(l, f);
    name_missing(first, missing, sizeof missing);
    LOG_WARN("the store has lost a part of the log; continuing because of --accept-loss",
             "missing", missing, "known_by", first->says, NULL);
}

static void
pass_gap(struct leadership *l, const struct findings *f, uint64_t gap_end)
{
    char missing[200];

    l->gap_end = gap_end;
    name_missing(f, missing, sizeof missing);
    LOG_WARN("the store has lost a part of the log; continuing, because a checkpoint "
             "covers it",
             "missing", missing, "hint", "restore what is missing to keep all history",
             NULL);
}

t4_status
check_loss(struct leadership *l, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(l->chain);
    struct findings first = {0}, second;
    t4_status status;

    l->loss = (struct objectlog_loss){0}; /* forget any earlier attempt */
    l->loss_accepted = l->log_is_short = false;
    l->gap_end = 0;
    if (l->found != OBJECTLOG_COMPLETE)
        return T4_OK;
    first.from = m->floor;
    status = look(l, &first, error);
    if (status != T4_OK || first.lost_to == 0)
        return status;
    if (!l->options.set.accept_loss && !l->is_clustered)
        return refuse(l, &first, error);
    second = first;
    if (m->n_checkpoints > 0 && m->newest.place.next_slot > first.free) {
        second.from = m->newest.place; /* nothing below it is needed */
        status = look(l, &second, error);
    }
    if (status != T4_OK)
        return status;
    if (l->options.set.accept_loss)
        accept_loss(l, &second, &first);
    else if (second.lost_to == 0)
        pass_gap(l, &first, second.from.next_slot);
    else
        return refuse(l, &second, error);
    return T4_OK;
}
