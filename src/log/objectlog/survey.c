/*
 * survey.c - says where a store's log ends, and why.  See survey.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "log/objectlog/survey.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/hints.h"
#include "base/units.h"
#include "format/entry.h"
#include "format/site.h"
#include "format/text.h"
#include "log/objectlog/objectlog_int.h"

#define SEAL_MAGIC "t4seal"

static constexpr size_t LATER_SLOTS_MAX = 64; /* that we read after a gap */

/* --- `cluster`, the manifest and the lock ------------------------------------------- */

t4_status
stored_read(struct objectlog *c, const char *key, size_t limit, struct buffer *out,
            struct stored *s, struct error *error)
{
    t4_status status = objectlog_fetch_version(c, key, limit, out, &s->info, error);

    s->key = key;
    s->state = status == T4_OK          ? STORED_INTACT
               : status == T4_E_CORRUPT ? STORED_DAMAGED
                                        : STORED_MISSING;
    if (status != T4_OK)
        buffer_clear(out);
    return status == T4_E_NOTFOUND || status == T4_E_CORRUPT ? T4_OK : status;
}

t4_status
stored_judge(struct stored *s, struct t4_slice bytes, t4_status decoded,
             struct error *error)
{
    if (decoded == T4_OK || s->state != STORED_INTACT)
        return T4_OK;
    s->state = STORED_DAMAGED;
    /* The damage may have hit the number of the format. */
    if (decoded != T4_E_UNSUPPORTED || text_has_wrong_checksum(bytes))
        return T4_OK;
    error_set(error, decoded, "%s was written by a newer version of t4", s->key);
    return error_hint(error, "use that version");
}

static t4_status
read_root(struct objectlog *c, const char *key, struct stored *s, struct roots *r,
          struct error *error)
{
    t4_status status = stored_read(c, key, OBJECT_TEXT_MAX, &c->object, s, error);
    struct t4_slice text = buffer_slice(&c->object);

    if (status == T4_OK)
        status = stored_judge(s, text,
                              s == &r->cluster ? cluster_decode(text, &r->ids)
                              : s == &r->lock  ? lock_decode(text, &c->leader)
                                               : manifest_decode(text, &c->manifest),
                              error);
    r->is_sealed |= slice_has_prefix(text, slice_str(SEAL_MAGIC));
    if (s->state != STORED_INTACT)
        r->lost = key;
    return status;
}

/* A term enters the lock first, so a lock that is read after the manifest cannot be behind. */
t4_status
survey_roots(struct objectlog *c, struct roots *r, struct error *error)
{
    t4_status status;

    CHECK(c->term == 0);
    *r = (struct roots){};
    status = read_root(c, CLUSTER_KEY, &r->cluster, r, error);
    if (status == T4_OK)
        status = read_root(c, MANIFEST_KEY, &r->manifest, r, error);
    if (status == T4_OK)
        status = read_root(c, LOCK_KEY, &r->lock, r, error);
    if (r->cluster.state != STORED_INTACT)
        r->ids = (struct cluster_object){};
    if (r->manifest.state != STORED_INTACT)
        memset(&c->manifest, 0, sizeof c->manifest);
    if (r->lock.state != STORED_INTACT)
        c->leader = (struct lock_object){};
    r->has_old_lock = r->lost == nullptr && c->leader.term < c->manifest.term;
    return status;
}

/* --- slots -------------------------------------------------------------------------- */

static int64_t
last_revision(const struct segment *s)
{
    struct buffer raw = {};
    struct t4_slice entry;
    struct byte_reader all;
    struct entry e = {};

    decompress_append(&raw, s->payload, s->raw_bytes);
    for (all = reader_of(buffer_slice(&raw)); segment_entry_next(&all, &entry);) {
        entry_head(entry, &e);
    }
    buffer_free(&raw);
    return e.revision;
}

/* Leaves the object in c->object. */
static t4_status
read_slot(struct objectlog *c, struct chain_slot *slot, struct error *error)
{
    char key[SLOT_KEY_BYTES];
    struct segment s;
    t4_status status;

    slot_key(key, slot->number);
    status = objectlog_get(c, key, SEGMENT_OBJECT_MAX, &c->object, nullptr, TRY, error);
    if (status == T4_OK &&
        (status = segment_decode(buffer_slice(&c->object), &s)) == T4_OK)
        slot->head = s;
    slot->state = status == T4_E_NOTFOUND      ? SLOT_FREE
                  : status == T4_E_CORRUPT     ? SLOT_DAMAGED
                  : status == T4_E_UNSUPPORTED ? SLOT_NEWER
                  : status != T4_OK            ? SLOT_UNREAD
                  : !s.fence                   ? SLOT_SEGMENT
                  : fence_is_marked(&s)        ? SLOT_MARKED
                                               : SLOT_FENCE;
    return slot->state == SLOT_UNREAD ? status : T4_OK;
}

t4_status
survey_slot(struct objectlog *c, struct chain_slot *slot, struct error *error)
{
    t4_status status = slot->state == SLOT_UNREAD ? read_slot(c, slot, error) : T4_OK;

    if (slot->head.payload.len > 0)
        slot->revision = last_revision(&slot->head);
    slot->head.payload = (struct t4_slice){};
    buffer_free(&c->object);
    return status;
}

t4_status
objectlog_read_slot(struct objectlog *c, uint64_t slot, enum slot_state *state,
                    struct error *error)
{
    struct chain_slot read = {.number = slot};
    t4_status status = read_slot(c, &read, error);

    *state = read.state;
    buffer_free(&c->object);
    return status;
}

static t4_status
note_listed(void *survey, struct t4_slice key, const struct t4_object_info *)
{
    struct log_survey *s = survey;
    struct chain_slot slot = {};

    if (slot_key_parse(key, &slot.number)) {
        s->free += slot.number == s->free;
        s->last = slot.number;
        buffer_append(&s->slots, &slot, sizeof slot);
    }
    return T4_OK;
}

t4_status
survey_list(struct objectlog *c, uint64_t from, struct log_survey *s, struct error *error)
{
    char after[SLOT_KEY_BYTES] = "wal/";

    buffer_clear(&s->slots);
    s->free = from;
    s->last = 0;
    if (from > 0)
        slot_key(after, from - 1);
    return objectlog_walk(c, "wal/", after, note_listed, s, error);
}

t4_status
survey_last_slot(struct objectlog *c, struct chain_slot *slot, struct error *error)
{
    struct log_survey s = {};
    t4_status status = survey_list(c, 0, &s, error);

    *slot =
        (struct chain_slot){s.last, .state = s.slots.len > 0 ? SLOT_UNREAD : SLOT_FREE};
    log_survey_free(&s);
    return status == T4_OK ? survey_slot(c, slot, error) : status;
}

void
log_survey_free(struct log_survey *s)
{
    buffer_free(&s->slots);
}

/* --- how far the log can be read ---------------------------------------------------- */

struct reading {
    struct log_survey *survey;
    objectlog_entry_fn *fn;
    void *arg;
};

static t4_status
note_entry(void *reading, uint64_t index, struct t4_slice entry,
           const struct segment *segment, struct error *error)
{
    const struct reading *r = reading;
    struct entry e;

    if (index == segment->last_index && entry_head(entry, &e)) {
        r->survey->time_ms = e.time_ms;
        r->survey->segment_term = segment->term;
    }
    return r->fn != nullptr ? r->fn(r->arg, index, entry, segment, error) : T4_OK;
}

t4_status
survey_read(struct objectlog *c, const struct chain_floor *from, objectlog_entry_fn *fn,
            void *arg, struct log_survey *s, struct error *error)
{
    /* The read refreshes the manifest, which may then be ahead of the tail. */
    const struct checkpoint_object *newest = &c->manifest.newest;
    const struct reach checkpoint = {newest->place.next_slot, newest->index,
                                     newest->revision};
    const struct lock_object *lock = &c->leader;
    struct objectlog_tail *t = &s->tail;
    int64_t revision = checkpoint.index > 0 && from->next_slot == checkpoint.slot
                           ? checkpoint.revision
                       : from->last_index == 0 ? 1
                                               : t->revision;
    t4_status status;

    s->segment_term = from->term;
    objectlog_begin_at(c, from);
    status = objectlog_read(c, note_entry, &(struct reading){s, fn, arg}, t, error);
    if (t->revision == 0)
        t->revision = revision;
    s->by_checkpoint = s->by_lock = (struct reach){};
    if (t->next_slot < checkpoint.slot)
        s->by_checkpoint = checkpoint;
    if (lock_shows_more(lock, t->last_index, t->revision) &&
        lock->released_revision >= checkpoint.revision)
        s->by_lock = (struct reach){t->next_slot + 1, lock->released_index,
                                    lock->released_revision};
    s->end = c->broken;
    if (status == T4_OK && (s->by_checkpoint.slot > 0 || s->by_lock.slot > 0))
        s->end = END_LOST_SLOT;
    return status;
}

/* --- what lies beyond --------------------------------------------------------------- */

static void
extend(struct reach *r, const struct chain_slot *slot)
{
    r->slot = slot->number;
    r->index = larger(r->index, slot->head.last_index);
    if (slot->revision > r->revision)
        r->revision = slot->revision;
}

/*
 * Say that the log ends with entry 20 of term 3, and slot 8 is free.  A segment in slot 9 that has
 *
 *   term 3, entries from 25, committed 20   may have overtaken slot 8, so it is only *pending*
 *   term 3, entries from 25, committed 24   was sent after slot 8 was stored: the loss is *proven*
 *   term 3, entries from 21                 proves it too: it had nothing to overtake
 *   term 4                                  proves it, since it was sent after its fence
 *   term 4, and the hash of slot 7          is the *successor*: slot 8 held only that fence
 *   term 2                                  is a leftover, unless it too was sent after slot 8
 *
 * In slot 12 any segment was sent after slot 8, because at most four are in flight.
 */
static void
weigh_later_slots(const struct objectlog *c, uint64_t gap, struct log_survey *s)
{
    const struct objectlog_tail *t = &s->tail;
    uint64_t term = t->term, segment_term = s->segment_term;
    const struct chain_slot *slot;

    s->pending = s->proven = s->voided = (struct reach){};
    s->successor = (struct chain_slot){};
    s->has_only_fences = true;
    EACH (slot, s->slots) {
        const struct segment *o = &slot->head;

        if (slot->number <= gap)
            continue;
        if (slot->state == SLOT_FREE)
            s->vanished = slot->number;
        if (slot->state == SLOT_SEGMENT || slot->state == SLOT_UNREAD) {
            s->last_segment = slot->number;
            s->later_term = larger(s->later_term, o->term);
        }
        s->has_only_fences &= o->fence;
        term = larger(term, o->term);
        /* Only a segment gives up others, because a fence's leader may not have finished. */
        if (slot->state != SLOT_SEGMENT ||
            segment_was_given_up(&c->manifest, slot->number, o->term, segment_term))
            continue;
        segment_term = larger(segment_term, o->term);
        if (o->term >= t->term)
            extend(&s->pending, slot);
        if (segment_proves_gap(o, slot->number - gap, t->term, t->last_index))
            extend(&s->proven, slot);
        else if (o->term < t->term && (slot->number - gap >= WINDOW_MAX ||
                                       segment_was_sent_after(o, t->term, t->last_index)))
            extend(&s->voided, slot);
        /* The first segment after a re-seed has no hash either, but lies far ahead. */
        if (s->successor.number == 0 && o->term == term && t->next_slot == gap &&
            slot->number - gap <= LATER_SLOTS_MAX &&
            memcmp(o->previous, t->hash, HASH_BYTES) == 0)
            s->successor = *slot;
    }
    ASSERT(s->proven.index <= s->pending.index && s->proven.slot <= s->pending.slot);
    if (s->end == END_TRUE && s->proven.slot > 0)
        s->end = END_LOST_SLOT;
}

/* The last slot knows most.  But it may be a leftover, so we go on with those next to the gap. */
static t4_status
read_later_slots(struct objectlog *c, uint64_t gap, uint64_t first, bool stops_at_proof,
                 struct log_survey *s, struct error *error)
{
    struct chain_slot *slots = (void *)s->slots.data;
    size_t n = s->slots.len / sizeof *slots, asked = 0;
    t4_status status = T4_OK;

    for (size_t i = 0; status == T4_OK && i < n && asked < LATER_SLOTS_MAX; i++) {
        struct chain_slot *slot = &slots[(i + n - 1) % n];

        if (slot->number < first)
            continue;
        asked++;
        status = survey_slot(c, slot, error);
        if (stops_at_proof && slot->state == SLOT_SEGMENT &&
            segment_proves_gap(&slot->head, slot->number - gap, s->tail.term,
                               s->tail.last_index))
            break;
    }
    weigh_later_slots(c, gap, s);
    return status;
}

t4_status
survey_beyond(struct objectlog *c, uint64_t gap, struct log_survey *s,
              struct error *error)
{
    return read_later_slots(c, gap, gap + 1, false, s, error);
}

void
survey_encode_fence(const struct log_survey *s, struct buffer *out)
{
    const struct segment *like = &s->successor.head;

    CHECK(s->successor.state == SLOT_SEGMENT && like->term >= s->tail.term);
    segment_encode(out, &(struct segment){.cluster_id = like->cluster_id,
                                          .lineage = like->lineage,
                                          .generation = like->generation,
                                          .term = like->term,
                                          .writer = like->writer,
                                          .fence = true});
}

/* --- a damaged end ------------------------------------------------------------------ */

/* Reads the listed slots downwards, until an intact segment lies below `down_to` and every gap. */
static t4_status
describe_end(struct objectlog *c, struct log_survey *s, uint64_t down_to,
             struct chain_end *e, struct error *error)
{
    struct chain_slot *slots = (void *)s->slots.data;
    uint64_t marked_term = 0;
    t4_status status = T4_OK;

    e->first = s->free;
    e->last = s->last;
    for (size_t i = s->slots.len / sizeof *slots;
         i-- > 0 && (status = survey_slot(c, &slots[i], error)) == T4_OK;) {
        const struct chain_slot *slot = &slots[i];
        const struct segment *o = &slot->head;

        e->highest_term = larger(e->highest_term, o->term);
        if (o->last_index > e->known_index) {
            e->known_index = o->last_index;
            e->known_revision = slot->revision;
        }
        if (slot->state == SLOT_SEGMENT && slot->number >= down_to && e->n_damaged == 0)
            e->last_term = larger(e->last_term, o->term);
        if (slot->state == SLOT_SEGMENT && slot->number < e->first &&
            slot->number < down_to) {
            e->intact = (struct chain_floor){slot->number + 1, o->term,
                                             .last_index = o->last_index};
            e->revision = slot->revision;
            break;
        }
        if (slot->state == SLOT_MARKED)
            marked_term = larger(marked_term, o->term);
        if (slot->state == SLOT_DAMAGED && e->n_damaged++ == 0)
            e->last_damaged = slot->number;
        if ((slot->state == SLOT_DAMAGED || slot->state == SLOT_MARKED) &&
            slot->number < e->first)
            e->first = slot->number;
    }
    ASSERT(e->intact.next_slot <= e->first);
    /* The leader that put the marks may have gone on in a free slot below them. */
    e->is_marked = marked_term > e->intact.term;
    return status;
}

/* Slots below the floor are archived, so a missing or damaged one loses no data. */
static t4_status
list_needed_slots(struct objectlog *c, struct log_survey *s, struct chain_end *e,
                  struct error *error)
{
    const struct manifest_object *m = &c->manifest;
    uint64_t first = first_needed_slot(m);
    bool has_checkpoint = m->n_checkpoints > 0;

    *e = (struct chain_end){.first = first,
                            .intact = has_checkpoint && m->newest.place.next_slot == first
                                          ? m->newest.place
                                          : m->floor,
                            .revision = has_checkpoint ? m->newest.revision : 1};
    return survey_list(c, first, s, error);
}

/* The manifest does not say which revision the floor has, and the archives may hold any jump. */
static t4_status
read_floor_revision(struct objectlog *c, struct chain_end *e, struct error *error)
{
    const struct manifest_object *m = &c->manifest;
    struct objectlog_tail t =
        tail_at(m->n_checkpoints > 0 ? &m->newest.place : &m->archive);
    struct reading reading = {.survey = &(struct log_survey){}};
    t4_status status = objectlog_read_archives(c, note_entry, &reading, &t, error);

    buffer_free(&c->raw);
    if (t.revision != 0)
        e->revision = t.revision;
    /* A server that has those entries can still go on. */
    e->lacks_archive = status == T4_E_CORRUPT;
    return e->lacks_archive ? T4_OK : status;
}

t4_status
survey_end(struct objectlog *c, uint64_t down_to, struct chain_end *e,
           struct error *error)
{
    struct log_survey s = {};
    t4_status status = list_needed_slots(c, &s, e, error);

    if (status == T4_OK)
        status = describe_end(c, &s, down_to, e, error);
    if (status == T4_OK && chain_end_is_lost(e) &&
        e->intact.next_slot == c->manifest.floor.next_slot)
        status = read_floor_revision(c, e, error);
    log_survey_free(&s);
    return status;
}

/*
 * Each term has a fence and perhaps a barrier, and any other slot has an entry.  So if the intact
 * log ends in term 3, and term 4 wrote last, five damaged slots held three entries at least.
 */
uint64_t
chain_end_entries(const struct chain_end *e, uint64_t term)
{
    uint64_t fences = term > e->intact.term ? 2 * (term - e->intact.term) : 0;

    return e->n_damaged > fences ? e->n_damaged - fences : 0;
}

/* The end may hide jumps.  Each takes a slot, and a term has one at most. */
struct jump
objectlog_end_jump(const struct objectlog *c, const struct chain_end *e)
{
    uint64_t slots = e->last + 1 - e->first,
             terms = c->manifest.term - e->intact.term + 1;

    return (struct jump){.cause = JUMP_LOST_TAIL,
                         .known = e->known_revision > e->revision ? e->known_revision
                                                                  : e->revision,
                         .above = c->leader.released_revision,
                         .hidden = slots < terms ? slots : terms};
}

/* --- the whole survey --------------------------------------------------------------- */

static t4_status
find_archived_slots(struct objectlog *c, struct log_survey *s, struct error *error)
{
    struct reading reading = {.survey = &(struct log_survey){}};
    t4_status status = T4_OK;

    for (struct objectlog_tail t = s->tail;
         status == T4_OK && t.next_slot < c->manifest.floor.next_slot; t.next_slot++) {
        char key[SLOT_KEY_BYTES];

        slot_key(key, t.next_slot);
        status =
            objectlog_get(c, key, SEGMENT_OBJECT_MAX, &c->object, nullptr, TRY, error);
        if (status == T4_OK)
            status = objectlog_accept(c, key, buffer_slice(&c->object), nullptr,
                                      note_entry, &reading, &t, error);
    }
    buffer_free(&c->object);
    buffer_free(&c->raw);
    s->has_archived_slots = status == T4_OK;
    return status == T4_E_CORRUPT || status == T4_E_NOTFOUND ? T4_OK : status;
}

t4_status
survey_log(struct objectlog *c, objectlog_entry_fn *fn, void *arg, struct log_survey *s,
           struct error *error)
{
    const struct chain_floor from = c->manifest.newest.place;
    struct error why = {};
    t4_status status = list_needed_slots(c, s, &s->rest, error);

    if (c->leader.cluster_id == 0) { /* a reader takes the ids from the lock */
        c->leader.cluster_id = c->manifest.cluster_id;
        c->leader.lineage = c->manifest.lineage;
    }
    c->listed_to = s->last + 1;
    if (status == T4_OK)
        status = survey_read(c, &from, fn, arg, s, error);
    c->listed_to = 0;
    if (status != T4_OK && !log_is_broken(s))
        return status;
    status = describe_end(c, s, UINT64_MAX, &s->rest, &why);
    if (s->tail.revision > s->rest.revision)
        s->rest.revision = s->tail.revision;
    if (status == T4_OK)
        status = s->end == END_LOST_ARCHIVE
                     ? find_archived_slots(c, s, &why)
                     : survey_beyond(c, s->tail.next_slot, s, &why);
    return status == T4_OK ? T4_OK : (*error = why).status;
}

/* --- for readers -------------------------------------------------------------------- */

/* The listing comes after a first read, so that it is short, and usually empty. */
t4_status
objectlog_read_to_end(struct objectlog *c, objectlog_entry_fn *fn, void *arg,
                      struct objectlog_tail *tail, uint64_t *lost_to, struct error *error)
{
    /* A standby's slots arrive in any order. */
    uint64_t unordered = c->leader.move == MOVE_STANDBY ? SITE_SLOTS_AHEAD : 1;
    /* Our own fence, or the caller, may have fixed the end. */
    bool may_go_on = c->term == 0 && c->options.assumed_manifest == nullptr;
    struct chain_floor place = c->begin;
    struct log_survey s = {};
    t4_status status = survey_read(c, &place, fn, arg, &s, error);

    if (status == T4_OK && may_go_on)
        status = survey_list(c, s.tail.next_slot, &s, error);
    if (status == T4_OK && s.slots.len > 0) {
        objectlog_place(c, &place);
        status = survey_read(c, &place, fn, arg, &s, error);
    }
    if (status == T4_OK)
        status = read_later_slots(c, s.tail.next_slot, s.tail.next_slot + unordered, true,
                                  &s, error);
    *tail = s.tail;
    *lost_to =
        status == T4_OK && may_go_on
            ? larger(s.proven.index, larger(s.by_checkpoint.index, s.by_lock.index))
            : 0;
    log_survey_free(&s);
    return status;
}

t4_status
objectlog_refuse_gap(const struct objectlog *c, const struct objectlog_tail *tail,
                     struct error *error)
{
    char key[SLOT_KEY_BYTES], after[48] = "";

    slot_key(key, tail->next_slot);
    if (tail->revision > 0)
        snprintf(after, sizeof after, " after revision %" PRId64, tail->revision);
    error_set(error, T4_E_CORRUPT,
              "the object %s is missing in %s, so the log%s cannot be read", key,
              object_url(c->options.store), after);
    return error_hint(error, "try again; if it stays missing, " LOST_OBJECT_HINT);
}

t4_status
objectlog_check_chain(struct objectlog *c, struct error *error)
{
    const struct chain_floor from = c->manifest.archive;
    struct log_survey s = {};
    t4_status status = survey_read(c, &from, nullptr, nullptr, &s, error);

    return status == T4_OK && s.end != END_TRUE ? objectlog_refuse_gap(c, &s.tail, error)
                                                : status;
}
