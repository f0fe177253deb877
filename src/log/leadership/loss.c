/*
 * loss.c - detects that the store has lost part of the log.
 *
 * The survey (log/objectlog/survey.h) compares the log with what the store itself shows.  We add
 * two witnesses from our directory:
 *   store-memory      the place up to which it has read
 *   store-slots       the slots that it has filled, if its log has lost their entries
 * We check before taking the term, or our fence would fill the slot that the lost segment must be
 * restored to.
 *
 * We pass a gap that the newest checkpoint or our own log covers, and leave its slots free.
 * The checkpointer then repairs it (data/checkpoint/repair.c). The directory that led last
 * simply uploads a lost end again.
 *
 * A damaged slot at the end may have held any entries.  Only the directory that filled it can
 * prove which (own_slots.c).  Failing that, a leader whose log may well have them gives up those
 * slots and uploads its log again, with a jump unless its election proves that it has everything.
 *
 * With --accept-loss we continue from the newest checkpoint if it is above the hole, and
 * otherwise from before the hole. We upload whatever our own log still has. If that is
 * not enough, a reset entry (join_reset.c) skips past every revision that was issued.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

#include "base/hints.h"
#include "base/log.h"
#include "format/entry.h"
#include "log/leadership/join_int.h"

#define LOOKS 3u /* reads of a slot before we call it lost */
#define LOOK_NS (SECOND / 2)
#define RESTORE_WAIT_NS (10 * SECOND) /* for another member to restore its slots */

struct findings {
    struct chain_floor from;
    struct log_survey log; /* from there on; it is read only if a witness doubts it */
    struct reach known; /* the furthest that a witness reports; slot 0: nothing is lost */
    char missing[200];  /* the keys of the lost slots */
    char says[300];     /* the first witness's evidence */
};

/* --- what is there ---------------------------------------------------------------------------- */

/* The highest filled slot after the free one, or 0. */
static uint64_t
last_behind(const struct findings *f)
{
    return f->log.last > f->log.free ? f->log.last : 0;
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

    *moved = floor->next_slot > f->log.free;
    if (*moved)
        f->from = *floor;
    /* It was intact a moment ago; the next opening decides. */
    return status == T4_E_CORRUPT ? (error->status = T4_E_UNAVAILABLE) : status;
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

    if (m->n_checkpoints > 0 && m->newest.place.next_slot >= place.next_slot &&
        m->newest.place.next_slot <= f->log.free)
        place = m->newest.place;
    if (remembers_place(l) && l->memory.place.next_slot > place.next_slot &&
        l->memory.place.next_slot <= f->log.free)
        place = l->memory.place;
    return survey_read(l->chain, &place, nullptr, nullptr, &f->log, error);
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
    if (index > f->known.index)
        f->known.index = index;
    if (revision > f->known.revision)
        f->known.revision = revision;
    if (to > f->known.slot)
        f->known.slot = to;
}

static void
ask_places(const struct leadership *l, struct findings *f)
{
    const struct manifest_object *m = objectlog_manifest(l->chain);
    const struct chain_floor *own = &l->memory.place;
    char key[CHECKPOINT_KEY_BYTES];

    if (m->n_checkpoints > 0 && m->newest.place.next_slot > f->log.free) {
        checkpoint_key(key, m->newest.term, m->newest.revision, m->newest.index);
        note_known(f, m->newest.index, m->newest.revision, m->newest.place.next_slot,
                   "%s covers the log up to segment %" PRIu64, key,
                   m->newest.place.next_slot - 1);
    }
    if (remembers_place(l) && own->next_slot > f->log.free)
        note_known(f, own->last_index, 0, own->next_slot,
                   "this data directory has read the log up to segment %" PRIu64,
                   own->next_slot - 1);
}

/* A log that still has those entries simply uploads them again. */
static void
ask_own_slots(const struct leadership *l, struct findings *f)
{
    struct chain_floor end;

    if (l->memory.led_term == 0 || l->memory.led_term != l->chain_term)
        return;
    end = leadership_last_upload(l->options.env, l->data_dir);
    if (end.term == l->chain_term && end.next_slot > f->log.free &&
        end.last_index > wal_last_index(l->wal) && end.last_index > l->local_end)
        note_known(f, end.last_index, 0, end.next_slot,
                   "this data directory has uploaded segment %" PRIu64
                   ", and no longer has its entries",
                   end.next_slot - 1);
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
    return !remembers_place(l) || l->memory.place.next_slot > f->log.free ||
           l->memory.place.last_index < lock->released_index;
}

static t4_status
ask_survey(struct leadership *l, struct findings *f, struct error *error)
{
    const struct log_survey *s = &f->log;
    /* Nothing is in flight under a released lock. */
    const struct reach *later =
        objectlog_lock(l->chain)->released ? &s->pending : &s->proven;
    char key[SLOT_KEY_BYTES];

    if (s->by_lock.slot > 0)
        note_known(f, s->by_lock.index, s->by_lock.revision, s->free + 1,
                   "leader-lock says that the log reached entry %" PRIu64
                   ", revision %" PRId64 ", but it ends with entry %" PRIu64,
                   s->by_lock.index, s->by_lock.revision, s->tail.last_index);
    slot_key(key, later->slot);
    if (later->slot > 0)
        note_known(f, later->index, later->revision, later->slot,
                   "%s exists and was written after it", key);
    if (s->vanished == 0)
        return T4_OK;
    slot_key(key, s->vanished);
    /* It may be the only proof.  If it was archived meanwhile, the next listing lacks it too. */
    if (!l->options.set.accept_loss)
        return error_set(error, T4_E_UNAVAILABLE, "%s is listed in %s, but missing", key,
                         object_url(l->options.store));
    note_known(f, s->tail.last_index + 1, 0, s->vanished, "%s is listed, but missing",
               key);
    return T4_OK;
}

/* --- the check ------------------------------------------------------------------------------------------ */

/* Then our place is not beyond a gap in this chain, but in a history that was set back (I18). */
static bool
contradicts_place(const struct leadership *l, const struct findings *f)
{
    uint64_t index = f->log.tail.last_index;
    struct entry_state own;

    if (!remembers_place(l) || l->memory.place.next_slot <= f->log.free)
        return false;
    /* In one chain, a later slot would hold later entries. */
    if (index > l->memory.place.last_index)
        return true;
    return f->log.time_ms != 0 && wal_has(l->wal, index) &&
           join_own_state(l, index, &own, &(struct error){0}) == T4_OK &&
           (own.time_ms != f->log.time_ms || own.revision != f->log.tail.revision);
}

/* "wal/...5", "wal/...5, wal/...7 and 3 more" */
static void
name_missing(struct findings *f)
{
    uint64_t next = f->log.free, more = f->known.slot - f->log.free;
    const struct chain_slot *slot, *filled = (const void *)f->log.slots.data;
    const size_t n = f->log.slots.len / sizeof *slot;
    char key[SLOT_KEY_BYTES];
    size_t len = 0, i = 0;

    /* The slots of a re-seed lie too far ahead to count them one by one. */
    EACH (slot, f->log.slots)
        more -= slot->number > f->log.free && slot->number < f->known.slot;
    for (unsigned named = 0; named < 3 && more > 0; named++, more--) {
        for (; i < n && filled[i].number <= next; i++)
            next += filled[i].number == next;
        slot_key(key, next++);
        len += (size_t)snprintf(f->missing + len, sizeof f->missing - len, "%s%s",
                                named > 0 ? ", " : "", key);
    }
    if (more > 0)
        snprintf(f->missing + len, sizeof f->missing - len, " and %" PRIu64 " more",
                 more);
}

static t4_status
look_once(struct leadership *l, struct findings *f, struct error *error)
{
    t4_status status;

    *f = (struct findings){.from = f->from, .log.slots = f->log.slots};
    status = survey_list(l->chain, f->from.next_slot, &f->log, error);
    if (status != T4_OK)
        return status;
    ask_places(l, f);
    ask_own_slots(l, f);
    if (f->known.slot == 0 && last_behind(f) == 0 && !lock_knows_more(l, f))
        return T4_OK;
    status = read_log(l, f, error);
    if (status == T4_OK)
        status = survey_beyond(l->chain, f->log.free, &f->log, error);
    if (status == T4_OK)
        status = ask_survey(l, f, error);
    if (f->known.slot > 0)
        name_missing(f);
    return status;
}

/* Examines the slots from f->from on, and repeats until a gap is certain. */
static t4_status
look(struct leadership *l, struct findings *f, struct error *error)
{
    for (unsigned i = 0; i < LOOKS; i++) {
        bool there = false, moved = false;
        t4_status status = look_once(l, f, error);

        if (status == T4_OK && contradicts_place(l, f)) {
            join_forget_place(l);
            status = look_once(l, f, error);
        }
        if (status == T4_OK && f->known.slot > 0)
            status = is_there(l, f->log.free, &there, error);
        if (status == T4_OK && f->known.slot > 0 && !there)
            status = follow_floor(l, f, &moved, error);
        if (status != T4_OK || f->known.slot == 0 || (!there && !moved))
            return status;
    }
    return error_set(error, T4_E_UNAVAILABLE,
                     "the listing of %s lacks segment %" PRIu64 ", although it exists",
                     object_url(l->options.store), f->log.free);
}

static t4_status
refuse(struct leadership *l, const struct findings *f, struct error *error)
{
    error_set(error, T4_E_CORRUPT, "the store %s has lost a part of the log: %s; %s",
              object_url(l->options.store), f->missing, f->says);
    error_cause(error, CAUSE_LOG_LOST);
    return error_hint(error, "restore what is missing from the store's versions or from "
                             "a backup; otherwise " RECOVER_HINT);
}

/* If our remembered place is in the lost part, falls back to an earlier one. */
static void
step_back(struct leadership *l, uint64_t first_lost)
{
    const struct manifest_object *m = objectlog_manifest(l->chain);
    struct chain_floor *place = &l->memory.place;

    if (place->next_slot <= first_lost)
        return;
    if (m->n_checkpoints > 0 && m->newest.place.next_slot <= first_lost &&
        m->newest.index <= place->last_index)
        *place = m->newest.place;
    else
        *place = (struct chain_floor){0};
}

/* Continues the log at the free slot. */
static void
accept_loss(struct leadership *l, const struct findings *f, struct chain_floor begins)
{
    struct objectlog_loss loss = {.begins = begins,
                                  .gap_end = l->gap_end,
                                  .last_slot = last_behind(f),
                                  .last_term = f->log.later_term,
                                  .index = f->known.index};
    uint64_t entries = f->known.index > f->log.tail.last_index
                           ? f->known.index - f->log.tail.last_index
                           : 0;

    /* An entry has one revision at most. */
    loss.revision = f->log.tail.revision + (int64_t)entries;
    if (loss.revision < f->known.revision)
        loss.revision = f->known.revision;
    l->loss = loss;
    l->loss_accepted = true;
    l->log_is_short = f->known.slot > 0;
    objectlog_accept_loss(l->chain, &loss);
    step_back(l, f->log.free);
}

/* --- gaps that cost no write -------------------------------------------------------- */

/* True if no other directory has written to the chain since our log was joined with it. */
static bool
led_last(const struct leadership *l)
{
    uint64_t term = objectlog_manifest(l->chain)->term;

    return l->memory.incarnation == l->options.incarnation && l->memory.led_term > 0 &&
           (l->memory.led_term >= term ||
            lock_shows_repair_of(objectlog_lock(l->chain), term, l->memory.led_term) ||
            objectlog_manifest_is_signed(l->chain, l->memory.led_term) ||
            (l->memory.joining && l->memory.taken.was_ours && turn_is_ours(l)));
}

/* True if a checkpoint can be made without the store's log up to this entry. */
static bool
has_entries_to(const struct leadership *l, uint64_t index)
{
    uint64_t covered = objectlog_manifest(l->chain)->newest.index;

    return index <= wal_last_index(l->wal) &&
           (index <= covered || wal_has(l->wal, covered + 1));
}

/*
 * Our predecessor must not be writing beyond the slot that we will fence.  A single server knows
 * that it is dead.  A cluster's winner may be a copy, but members then compare their logs.
 */
static bool
may_upload_again(const struct leadership *l, uint64_t index)
{
    const struct lock_object *lock = objectlog_lock(l->chain);

    return led_last(l) && l->log_is_whole && has_entries_to(l, index) &&
           (l->is_clustered ? lock->n_members > 0
                            : l->options.built_in || turn_is_ours(l));
}

static t4_status
replace_lost_fence(struct leadership *l, const struct log_survey *s, struct error *error)
{
    struct buffer object = {0};
    char key[SLOT_KEY_BYTES];
    t4_status status;

    slot_key(key, s->tail.next_slot);
    survey_encode_fence(s, &object);
    status = objectlog_refill(l->chain, objectlog_manifest(l->chain)->term, key,
                              buffer_slice(&object), error);
    buffer_free(&object);
    return status;
}

/* True if a lost fence cannot have voided a segment of this term. */
static bool
is_last_term(const struct leadership *l, uint64_t term)
{
    return term == l->chain_term || term == objectlog_manifest(l->chain)->term ||
           lock_shows_repair_of(objectlog_lock(l->chain), l->chain_term, term) ||
           (led_last(l) && term == l->memory.led_term);
}

/* NOTFOUND unless our log has the first entry of this slot. */
static t4_status
check_first_entry(struct leadership *l, uint64_t slot, struct error *error)
{
    struct buffer object = {0};
    char key[SLOT_KEY_BYTES];
    struct segment s;
    t4_status status;

    slot_key(key, slot);
    status = objectlog_fetch(l->chain, key, SEGMENT_OBJECT_MAX, &object, error);
    if (status == T4_E_CORRUPT ||
        (status == T4_OK && (segment_decode(buffer_slice(&object), &s) != T4_OK ||
                             !join_has_first_entry(l, &s))))
        status = T4_E_NOTFOUND;
    buffer_free(&object);
    return status;
}

/* Looks for a segment after the gap that connects to the chain before it, or to our log. */
static t4_status
find_successor(struct leadership *l, struct findings *f, uint64_t gap,
               struct error *error)
{
    uint64_t term = f->log.tail.term, intact = 0, next = gap + 1;
    const struct chain_slot *slot;

    if (f->log.successor.number != 0)
        return replace_lost_fence(l, &f->log, error);
    EACH (slot, f->log.slots) {
        const struct segment *s = &slot->head;
        t4_status status;

        /* After damage, a free slot may be the end of the log. */
        if (slot->number <= gap || (gap < f->log.free && slot->number > f->log.free))
            continue;
        intact = s->term == 0 ? 0 : slot->number == next ? intact + 1 : 1;
        next = slot->number + 1;
        term = s->term > term ? s->term : term;
        if (slot->state != SLOT_SEGMENT || s->term < term ||
            (intact < WINDOW_MAX && !is_last_term(l, term)) ||
            !has_entries_to(l, s->first_index) ||
            (status = check_first_entry(l, slot->number, error)) == T4_E_NOTFOUND)
            continue;
        if (status != T4_OK)
            return status;
        f->from = (struct chain_floor){
            .next_slot = slot->number, .term = term, .last_index = s->first_index - 1};
        memcpy(f->from.hash, s->previous, HASH_BYTES);
        l->memory.place = f->from;
        l->gap_end = slot->number;
        return T4_OK;
    }
    return T4_E_NOTFOUND;
}

/* The last leader's log has whatever the newest checkpoint has. */
static void
remember_checkpoint(struct leadership *l)
{
    const struct checkpoint_object *newest = &objectlog_manifest(l->chain)->newest;

    if (!l->is_clustered && led_last(l) && newest->index <= l->local_end &&
        l->memory.place.next_slot < newest->place.next_slot)
        l->memory.place = newest->place;
}

/* If nothing follows the gap up to this slot, it may have writes that our log lacks. */
static void
note_passed_gap(struct leadership *l, const struct findings *f, uint64_t next_slot)
{
    bool log_is_short =
        !l->log_is_whole || l->local_end < objectlog_manifest(l->chain)->newest.index;
    bool has_members = l->is_clustered && objectlog_lock(l->chain)->n_members > 0;
    /* A member that led alone may have crashed between its fence and its jump. */
    uint64_t last =
        l->is_clustered && !has_members ? f->log.last_segment : last_behind(f);
    /* Members compare their logs instead. */
    bool has_all =
        led_last(l) && (has_members || (!log_is_short && last == last_behind(f)));

    l->gap_was_end = (last == 0 || last + 1 < next_slot) && !has_all;
}

/* Moves f->from past the slot f->log.free, or fills that slot.  NOTFOUND: we lack its entries. */
static t4_status
pass_gap(struct leadership *l, struct findings *f, struct error *error)
{
    const struct chain_floor *covered = &objectlog_manifest(l->chain)->newest.place;

    if (remembers_place(l) && l->memory.place.next_slot > f->log.free &&
        has_entries_to(l, l->memory.place.last_index) &&
        (covered->next_slot <= f->log.free ||
         l->memory.place.next_slot < covered->next_slot)) {
        f->from = l->memory.place;
    } else if (covered->next_slot > f->log.free) {
        f->from = *covered;
        remember_checkpoint(l);
    } else {
        return find_successor(l, f, f->log.free, error);
    }
    note_passed_gap(l, f, f->from.next_slot);
    if (l->gap_end < f->from.next_slot)
        l->gap_end = f->from.next_slot;
    return T4_OK;
}

static void
warn_of_loss(const char *message, const struct findings *f)
{
    LOG_WARN(message, "missing", f->missing, "known_by", f->says, NULL);
}

static void
warn_of_passed_gap(const struct leadership *l, const struct findings *f)
{
    warn_of_loss(l->gap_was_end
                     ? "the store has lost a part of the log; continuing, although this "
                       "disk cannot prove that it has the last writes"
                     : "the store has lost a part of the log; continuing, because no "
                       "write is missing here",
                 f);
}

static t4_status
pass_gaps(struct leadership *l, struct findings *f, struct error *error)
{
    const struct checkpoint_object *newest = &objectlog_manifest(l->chain)->newest;
    const struct findings first = *f; /* for the warning */
    t4_status status = T4_OK;

    while (status == T4_OK && f->known.slot > 0) {
        bool may_upload =
            f->log.has_only_fences && f->log.free >= newest->place.next_slot &&
            f->log.tail.next_slot == f->log.free && may_upload_again(l, f->known.index);

        /* Followers remember the lost segment, so a cluster prefers to rebuild the same one. */
        status = may_upload && !l->is_clustered ? T4_E_NOTFOUND : pass_gap(l, f, error);
        if (status == T4_E_NOTFOUND && may_upload) {
            if (l->memory.place.next_slot > f->log.free)
                objectlog_place(l->chain, &l->memory.place);
            accept_loss(l, f, (struct chain_floor){0});
            l->log_is_short &= !l->is_clustered; /* members go on to compare their logs */
            /* A member notes its term only after the fence, which it may not reach. */
            if (l->is_clustered)
                l->loss.led_term = l->memory.led_term;
            status = T4_OK;
            break;
        }
        if (status == T4_E_NOTFOUND)
            return refuse(l, f, error);
        if (status == T4_OK)
            status = look(l, f, error);
    }
    if (status == T4_OK)
        warn_of_passed_gap(l, &first);
    return status;
}

/* --- a damaged end ------------------------------------------------------------------ */

/* A damaged slot that we could not pass belongs to the end, even if intact segments follow it. */
static t4_status
find_damaged_end(struct leadership *l, struct chain_end *e, struct error *error)
{
    uint64_t met_end = l->damaged.met_end;

    return survey_end(l->chain, met_end != 0 ? met_end - 1 : UINT64_MAX, e, error);
}

static void
note_damage(struct leadership *l, uint64_t slot)
{
    if (l->damaged.met_end == slot + 1)
        return;
    l->damaged.met_end = slot + 1;
    l->damaged.since_ns = env_now_ns(l->options.env);
    l->damaged.term = objectlog_manifest(l->chain)->term;
}

static bool
awaits_members(const struct leadership *l)
{
    return l->is_clustered &&
           env_now_ns(l->options.env) - l->damaged.since_ns < RESTORE_WAIT_NS;
}

/* True if votes or a handover have shown that our log has all that the chain ever had. */
static bool
leads_without_fence(const struct leadership *l)
{
    return l->is_clustered && l->unfenced_term == objectlog_lock(l->chain)->term;
}

struct own_tail {
    uint64_t term;    /* of the last leader */
    uint64_t entries; /* of that term and earlier ones */
    bool has_term;    /* an entry has that term, or a later one */
};

static t4_status
count_entry(void *arg, uint64_t, struct t4_slice bytes, struct error *)
{
    struct own_tail *t = arg;
    struct entry e;

    if (!entry_head(bytes, &e))
        return T4_E_CORRUPT;
    t->entries += e.term <= t->term;
    t->has_term |= e.term >= t->term;
    return T4_OK;
}

/* False if anything shows that our log lacks entries of the damaged slots. */
static bool
may_have_end(const struct leadership *l, const struct chain_end *e, uint64_t known)
{
    uint64_t end = l->is_clustered ? wal_last_index(l->wal) : l->local_end;
    struct own_tail own = {.term = e->last_term != 0 ? e->last_term : l->damaged.term};

    if (l->is_clustered ? !has_entries_to(l, known) : !may_upload_again(l, known))
        return false;
    if (e->is_marked) /* an interrupted leader has decided that */
        return true;
    if (end <= e->intact.last_index)
        own.has_term = false;
    else if (wal_replay(l->wal, e->intact.last_index, end, count_entry, &own,
                        &(struct error){0}) != T4_OK)
        return false;
    if (own.entries < chain_end_entries(e, own.term))
        return false;
    if (l->is_clustered)
        return own.has_term;
    return l->memory.joining || !own_slots_are_older(l, e->last_damaged);
}

static void
name_end(const struct chain_end *e, char *text, size_t size)
{
    char first[SLOT_KEY_BYTES], last[SLOT_KEY_BYTES];

    slot_key(first, e->first);
    slot_key(last, e->n_damaged > 0 ? e->last_damaged : e->last);
    if (strcmp(first, last) == 0)
        snprintf(text, size, "%s", first);
    else
        snprintf(text, size, "%s to %s", first, last);
}

static t4_status
refuse_end(struct leadership *l, const char *slots, struct error *error)
{
    l->damaged.is_refused = true;
    error_set(
        error, T4_E_CORRUPT,
        "the store %s has lost a part of the log: its end is damaged (%s), and this "
        "data directory cannot show that it has those writes",
        object_url(l->options.store), slots);
    error_cause(error, CAUSE_LOG_LOST);
    return error_hint(error, "start the server that led last on its own data directory; "
                             "if that is lost, " RECOVER_HINT);
}

/* Prepares a take-over that swaps the damaged slots for fences, and continues before them. */
static t4_status
give_up_end(struct leadership *l, const struct chain_end *e, struct error *error)
{
    const struct lock_object *lock = objectlog_lock(l->chain);
    bool is_proven = leads_without_fence(l), may_have;
    bool is_accepted = l->options.set.accept_loss && !is_proven; /* it could not jump */
    uint64_t known =
        e->known_index > lock->released_index ? e->known_index : lock->released_index;
    char slots[2 * SLOT_KEY_BYTES + 8];

    name_end(e, slots, sizeof slots);
    if (!e->is_marked && !is_accepted && awaits_members(l))
        return error_set(error, T4_E_UNAVAILABLE,
                         "the end of the store's log is damaged (%s); waiting for the "
                         "server that wrote it",
                         slots);
    if (remembers_place(l) && l->memory.place.last_index > known)
        known = l->memory.place.last_index;
    may_have = may_have_end(l, e, known);
    if (!may_have && !is_accepted)
        return refuse_end(l, slots, error);
    /* If that archive came back, we would start with too small a jump (I10). */
    if (e->lacks_archive && wal_last_index(l->wal) < e->intact.last_index) {
        error_set(error, T4_E_CORRUPT,
                  "the end of the log in %s is damaged, and so is an archive below log/",
                  object_url(l->options.store));
        return error_hint(error, RECOVER_HINT);
    }
    l->loss = (struct objectlog_loss){
        .gap_end = l->gap_end,
        .last_slot = e->last,
        /* Marks may be our own, from an earlier attempt in this term. */
        .last_term = is_accepted && !e->is_marked ? e->highest_term : 0,
        .index = may_have ? l->local_end : known,
        .revision = may_have ? lock->released_revision
                             : jump_highest_known(objectlog_end_jump(l->chain, e)),
        .has_damaged_end = true,
        .damaged_from = e->first};
    objectlog_accept_loss(l->chain, &l->loss);
    l->loss.index = UINT64_MAX; /* for the join, no log is long enough to need no jump */
    l->loss_accepted = true;
    l->log_is_short = !is_proven;
    step_back(l, e->first);
    LOG_WARN(is_proven ? "the end of the store's log is damaged; uploading it again"
             : may_have
                 ? "the end of the store's log is damaged; uploading it again, with "
                   "a jump, because this disk cannot prove that it has every write"
                 : "the end of the store's log is damaged; continuing without it "
                   "because of --accept-loss",
             "objects", slots, NULL);
    return T4_OK;
}

/* Sets l->loss_accepted if it gives up the end. */
static t4_status
check_end(struct leadership *l, struct error *error)
{
    const struct chain_floor *own = &l->memory.place;
    struct slots_restored restored;
    struct chain_end e;
    t4_status status = own_slots_restore(l, l->chain, &restored, error);
    uint64_t damaged_end = 0;

    /* A built-in store shares our disk, and a full disk must not stop a start. */
    if (status == T4_OK || status == T4_E_NOSPACE)
        status = find_damaged_end(l, &e, error);
    if (status != T4_OK)
        return status;
    if (e.n_damaged > 0)
        damaged_end = e.last_damaged + 1;
    /* Damage before the restored slots needs a repair too, and no read of ours would meet it. */
    else if (restored.left_end > objectlog_manifest(l->chain)->newest.place.next_slot &&
             e.first >= own->next_slot)
        damaged_end = restored.left_end;
    /* We know the hash after those slots, so the chain can go on, as after any other gap. */
    if (damaged_end > 0 && !e.is_marked && remembers_place(l) &&
        own->next_slot >= damaged_end && has_entries_to(l, own->last_index)) {
        l->gap_end = l->damage_end = own->next_slot;
        l->loss.gap_end = l->gap_end;
        objectlog_accept_loss(l->chain, &l->loss);
        return T4_OK;
    }
    if (!chain_end_is_lost(&e))
        return T4_OK;
    note_damage(l, e.first);
    return give_up_end(l, &e, error);
}

/* A start that remembers the end would not read it otherwise, and would build on it. */
static t4_status
glance_at_end(struct leadership *l, const struct findings *f, struct error *error)
{
    const uint64_t ends[] = {f->log.free, last_behind(f) + 1};
    uint64_t covered = objectlog_manifest(l->chain)->newest.place.next_slot;
    t4_status status = T4_OK;

    for (unsigned i = 0; i < (last_behind(f) > 0 ? 2u : 1u) && status == T4_OK; i++) {
        enum slot_state state = SLOT_FREE;

        if (ends[i] > covered)
            status = objectlog_read_slot(l->chain, ends[i] - 1, &state, error);
        l->damaged.is_suspected |= state == SLOT_DAMAGED || state == SLOT_MARKED;
    }
    return status;
}

/* Like look(), but first deals with a damaged end. */
static t4_status
look_past_damage(struct leadership *l, struct findings *f, struct error *error)
{
    t4_status status = look(l, f, error);
    bool is_unread = status == T4_E_CORRUPT;

    if (status == T4_OK)
        status = glance_at_end(l, f, error);
    if (status != T4_E_CORRUPT && (status != T4_OK || !l->damaged.is_suspected))
        return status;
    status = check_end(l, error);
    if (status != T4_OK || l->loss_accepted)
        return status;
    l->damaged.is_suspected = false;
    /* We go on after the damage, and after a gap that no read can reach because of it. */
    if (is_unread && f->known.slot > 0 &&
        (objectlog_manifest(l->chain)->newest.place.next_slot > f->log.free ||
         (l->damage_end > f->log.free && l->damage_end == l->memory.place.next_slot))) {
        status = pass_gap(l, f, error);
        if (status == T4_OK)
            warn_of_passed_gap(l, f);
        l->loss.gap_end = l->gap_end;
        objectlog_accept_loss(l->chain, &l->loss);
    }
    return status == T4_OK ? look(l, f, error) : status;
}

t4_status
loss_skip_damaged_end(struct leadership *l, struct error *error)
{
    struct chain_end e;
    t4_status status;

    if (!l->damaged.is_suspected || (l->local_end == 0 && !l->options.set.accept_loss))
        return T4_OK;
    status = find_damaged_end(l, &e, error);
    if (status == T4_OK && e.n_damaged > 0)
        objectlog_accept_loss(
            l->chain,
            &(struct objectlog_loss){.has_damaged_end = true, .damaged_from = e.first});
    return status;
}

/* For --accept-loss.  Nothing below the newest checkpoint is needed. */
static t4_status
give_up_gap(struct leadership *l, struct findings *f, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(l->chain);
    const struct findings first = *f; /* its list of slots is not used */
    struct chain_floor begins = {0};

    if (m->n_checkpoints > 0 && m->newest.place.next_slot > f->log.free) {
        t4_status status;

        f->from = m->newest.place;
        if ((status = look(l, f, error)) != T4_OK)
            return status;
        begins = f->from;
        if (f->known.slot == 0) /* otherwise the loss brings its own jump */
            note_passed_gap(l, &first, begins.next_slot);
    }
    accept_loss(l, f, begins);
    warn_of_loss(
        "the store has lost a part of the log; continuing because of --accept-loss",
        &first);
    return T4_OK;
}

t4_status
check_loss(struct leadership *l, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(l->chain);
    struct findings f = {.from = m->floor};
    t4_status status;

    l->loss = (struct objectlog_loss){0}; /* forget any earlier attempt */
    l->loss_accepted = l->log_is_short = l->damaged.is_refused = false;
    l->gap_end = l->damage_end;
    l->gap_was_end &= l->is_clustered; /* a single server keeps that in memory.taken */
    if (l->found != OBJECTLOG_COMPLETE)
        return T4_OK;
    /* An earlier attempt of ours may have raised the manifest's term. */
    if (m->term != l->memory.term || l->chain_term == 0)
        l->chain_term = m->term;
    if (l->memory.place.next_slot < m->archive.next_slot) /* a command has cut the log */
        remember_checkpoint(l);
    status = look_past_damage(l, &f, error);
    if (status == T4_OK && !l->loss_accepted && f.known.slot > 0) {
        if (l->options.set.accept_loss) {
            status = give_up_gap(l, &f, error);
        } else {
            status = pass_gaps(l, &f, error);
            l->loss.gap_end = l->gap_end;
            objectlog_accept_loss(l->chain, &l->loss);
        }
    }
    log_survey_free(&f.log);
    return status;
}

/* --- damage ------------------------------------------------------------------------- */

/* True if the next attempt may restore this damaged slot, or give it up. */
static bool
leave_to_check(struct leadership *l, uint64_t slot)
{
    bool is_new = l->damaged.met_end != slot + 1 || !l->damaged.is_suspected;
    struct chain_end e;

    note_damage(l, slot);
    if (find_damaged_end(l, &e, &(struct error){0}) != T4_OK)
        return true;
    l->damaged.is_suspected = chain_end_is_lost(&e) && e.first <= slot;
    return (is_new && l->damaged.is_suspected) || awaits_members(l);
}

/*
 * True if the next attempt will not meet the damage that follows this place.  Sets *is_out if an
 * outage of the store has kept us from finding that out.
 */
static bool
pass_damage(struct leadership *l, struct findings *f, bool *is_out)
{
    const struct manifest_object *m = objectlog_manifest(l->chain);
    uint64_t slot = f->log.tail.next_slot;
    t4_status status;

    if (f->from.next_slot < m->newest.place.next_slot) {
        remember_checkpoint(l);
        /* A place beyond it may be the only proof of a loss. */
        if (!l->is_clustered && l->memory.place.next_slot < m->newest.place.next_slot)
            join_skip_to_checkpoint(l);
        l->gap_end = m->newest.place.next_slot;
        return true;
    }
    if (f->from.next_slot < m->floor.next_slot) { /* perhaps in an archive */
        if (!has_entries_to(l, m->floor.last_index) ||
            (l->is_clustered
                 ? m->floor.last_index > l->applied || m->generation != l->ids.generation
                 : !led_last(l)))
            return false;
        l->memory.place = m->floor;
        l->gap_end = m->floor.next_slot;
        return true;
    }
    if (f->log.end != END_DAMAGED_SLOT)
        return false;
    status = survey_list(l->chain, slot, &f->log, &(struct error){0});
    if (status == T4_OK)
        status = survey_beyond(l->chain, slot, &f->log, &(struct error){0});
    if (status == T4_OK)
        status = find_successor(l, f, slot, &(struct error){0});
    log_survey_free(&f->log);
    *is_out = acquire_is_passing(status);
    return status == T4_OK || (!*is_out && leave_to_check(l, slot));
}

/* Our place may lie in an end that a later leader has given up.  Its marks then surround it. */
static bool
forget_lost_place(struct leadership *l)
{
    uint64_t next = l->memory.place.next_slot;
    uint64_t covered = objectlog_manifest(l->chain)->newest.place.next_slot;
    enum slot_state state = SLOT_FREE;

    for (uint64_t i = 0; i < 2 && next > covered && state != SLOT_MARKED; i++)
        objectlog_read_slot(l->chain, next - i, &state, &(struct error){0});
    if (state == SLOT_MARKED)
        step_back(l, next - 1);
    return state == SLOT_MARKED;
}

/*
 * If both sites were rolled back, the primary uploads its entries again in other segments.  A
 * standby's place then belongs to no chain, and the join must compare the entries instead.
 */
static bool
forget_stray_place(struct leadership *l)
{
    const struct chain_floor *checkpoint = &objectlog_manifest(l->chain)->newest.place;

    if (l->options.follow_ns == 0 || l->memory.place.next_slot <= checkpoint->next_slot ||
        survey_read(l->chain, checkpoint, nullptr, nullptr, &(struct log_survey){},
                    &(struct error){0}) != T4_OK)
        return false;
    step_back(l, checkpoint->next_slot);
    return true;
}

/* Another member may have restored the slot since our attempt, so each slot gets one more. */
static bool
retries_slot(struct leadership *l, uint64_t slot)
{
    if (!l->is_clustered || slot <= l->damaged.retried)
        return false;
    l->damaged.retried = slot;
    return true;
}

t4_status
loss_pass_damage(struct leadership *l, t4_status status, bool follows)
{
    struct findings f = {.from = l->memory.place};
    const struct manifest_object *m;
    struct slots_restored restored;
    bool is_out = false;
    uint64_t failed;
    t4_status read;

    if (status != T4_E_CORRUPT || l->chain == NULL || l->found != OBJECTLOG_COMPLETE ||
        l->damaged.is_refused || objectlog_term_was_used(l->chain))
        return status;
    m = objectlog_manifest(l->chain);
    failed = objectlog_failed_slot(l->chain);
    if (f.from.last_index > l->local_end || f.from.next_slot < m->archive.next_slot)
        f.from = m->archive;
    if (l->local_end == 0 || f.from.next_slot < l->damage_end)
        f.from = m->newest.place;
    read = survey_read(l->chain, &f.from, nullptr, nullptr, &f.log, &(struct error){0});
    if (read != T4_E_CORRUPT) /* without an outage, the damage is elsewhere */
        return acquire_is_passing(read) || retries_slot(l, failed) ? T4_E_UNAVAILABLE
                                                                   : status;
    if ((f.log.end == END_STRAY_SLOT && forget_stray_place(l)) ||
        acquire_is_passing(
            own_slots_restore(l, l->chain, &restored, &(struct error){0})) ||
        restored.has_restored || forget_lost_place(l))
        return T4_E_UNAVAILABLE;
    if (!pass_damage(l, &f, &is_out))
        return follows || is_out || retries_slot(l, failed) ? T4_E_UNAVAILABLE : status;
    l->damage_end = l->gap_end;
    return T4_E_UNAVAILABLE;
}
