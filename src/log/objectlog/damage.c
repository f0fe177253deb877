/*
 * damage.c - finds and replaces damaged slots.  See damage.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "log/objectlog/damage.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/crc32c.h"
#include "base/hints.h"
#include "base/log.h"
#include "format/entry.h"
#include "format/site.h"
#include "log/objectlog/objectlog_int.h"

#define MARK "lost-end" /* the first half of a marked fence's put id */
#define MARK_BYTES (sizeof MARK - 1)
#define LATER_SLOTS_MAX 64u /* that a reader examines after a free one */

/* --- one slot ----------------------------------------------------------------------- */

void
objectlog_new_fence_id(struct objectlog *c, uint8_t id[PUT_ID_BYTES])
{
    objectlog_new_put_id(c, id);
    if (c->loss.has_damaged_end)
        memcpy(id, MARK, MARK_BYTES);
}

/* *s points into c->object. */
static t4_status
read_slot(struct objectlog *c, uint64_t slot, enum slot_state *state, struct segment *s,
          struct error *error)
{
    char key[SLOT_KEY_BYTES];
    t4_status status;

    slot_key(key, slot);
    status = objectlog_get(c, key, SEGMENT_OBJECT_MAX, &c->object, NULL, TRY, error);
    if (status == T4_OK &&
        (status = segment_decode(buffer_slice(&c->object), s)) != T4_OK)
        objectlog_damaged(key, status, error);
    if (status == T4_OK)
        *state = !s->fence                                  ? SLOT_SEGMENT
                 : memcmp(s->put_id, MARK, MARK_BYTES) == 0 ? SLOT_MARKED
                                                            : SLOT_FENCE;
    else
        *state = status == T4_E_CORRUPT ? SLOT_DAMAGED : SLOT_FREE;
    /* A newer format is for the reader to refuse, if it needs that slot. */
    if (status == T4_E_UNSUPPORTED)
        *state = SLOT_FENCE;
    return status == T4_E_CORRUPT || status == T4_E_NOTFOUND || status == T4_E_UNSUPPORTED
               ? T4_OK
               : status;
}

t4_status
objectlog_read_slot(struct objectlog *c, uint64_t slot, enum slot_state *state,
                    struct error *error)
{
    t4_status status = read_slot(c, slot, state, &(struct segment){0}, error);

    buffer_free(&c->object);
    return status;
}

static t4_status
keep_copy(struct objectlog *c, uint64_t slot, struct t4_slice bytes, struct error *error)
{
    char key[sizeof DAMAGED_SLOT_PREFIX + 32];
    t4_status status;

    snprintf(key, sizeof key, DAMAGED_SLOT_PREFIX "%020" PRIu64 "-%08" PRIx32, slot,
             crc32c(0, bytes.data, bytes.len));
    status = objectlog_create(c, key, bytes, error);
    return status == T4_E_EXISTS ? objectlog_replace(c, key, bytes, error) : status;
}

bool
saved_slot_key_parse(struct t4_slice key, uint64_t *slot)
{
    size_t n = sizeof DAMAGED_SLOT_PREFIX - 1;
    char name[SLOT_KEY_BYTES];

    if (key.len <= n + 20 || !slice_has_prefix(key, slice_str(DAMAGED_SLOT_PREFIX)))
        return false;
    snprintf(name, sizeof name, "wal/%.20s", (const char *)key.data + n);
    return slot_key_parse(slice_str(name), slot);
}

/* A new leader writes the manifest first, so what we saw before `term` there is not its object. */
t4_status
objectlog_mend_slot(struct objectlog *c, uint64_t term, uint64_t slot,
                    struct t4_slice body, bool *is_swapped, struct error *error)
{
    struct t4_object_info version;
    struct buffer old = {0};
    char key[SLOT_KEY_BYTES];
    t4_status status;
    bool has_bytes; /* a plugin with checksums of its own returns none */

    *is_swapped = false;
    slot_key(key, slot);
    status = objectlog_fetch_version(c, key, SEGMENT_OBJECT_MAX, &old, &version, error);
    has_bytes = status == T4_OK;
    if (has_bytes)
        status = segment_decode(buffer_slice(&old), &(struct segment){0});
    if (status == T4_OK && slot != 0 && slot == c->loss.stray_slot)
        status = T4_E_CORRUPT;
    if (status != T4_E_CORRUPT) {
        buffer_free(&old);
        return has_bytes || status == T4_E_NOTFOUND ? T4_OK : status;
    }
    status = has_bytes ? keep_copy(c, slot, buffer_slice(&old), error) : T4_OK;
    buffer_free(&old);
    if (status == T4_OK)
        status = objectlog_check_term(c, term, error);
    if (status != T4_OK)
        return status;
    status = objectlog_replace_version(c, key, &version, body, error);
    *is_swapped = status == T4_OK;
    return status == T4_E_PRECONDITION || status == T4_E_CORRUPT
               ? (error->status = T4_E_UNAVAILABLE)
               : status;
}

/*
 * The fence has the highest term below the log's beginning.  So the writer of a leftover, if it
 * still repeats its request, learns that it is deposed.
 */
t4_status
objectlog_fence_old_slot(struct objectlog *c, uint64_t slot, struct error *error)
{
    const struct manifest_object *m = &c->manifest;
    struct t4_object_info version;
    struct buffer object = {0};
    char key[SLOT_KEY_BYTES];
    struct segment old = {0};
    t4_status status;

    CHECK(slot < m->archive.next_slot);
    slot_key(key, slot);
    status =
        objectlog_fetch_version(c, key, SEGMENT_OBJECT_MAX, &object, &version, error);
    if (status == T4_OK)
        status = segment_decode(buffer_slice(&object), &old);
    if (status == T4_E_CORRUPT ||
        (status == T4_OK && !old.fence && old.cluster_id == m->cluster_id &&
         old.lineage == m->lineage)) {
        buffer_clear(&object);
        segment_encode(&object, &(struct segment){.cluster_id = m->cluster_id,
                                                  .lineage = m->lineage,
                                                  .generation = m->generation,
                                                  .term = m->archive.term,
                                                  .fence = true});
        ASSERT(object.len == FENCE_OBJECT_BYTES);
        status =
            objectlog_replace_version(c, key, &version, buffer_slice(&object), error);
    }
    buffer_free(&object);
    if (status == T4_E_NOTFOUND || status == T4_E_UNSUPPORTED)
        return T4_OK;
    return status == T4_E_PRECONDITION || status == T4_E_CORRUPT
               ? (error->status = T4_E_UNAVAILABLE)
               : status;
}

/*
 * From the last slot down.  A member that restores slots meanwhile goes upwards, so what it has
 * restored lies before all marks.
 */
t4_status
objectlog_give_up_end(struct objectlog *c, struct segment *fence, struct error *error)
{
    struct buffer object = {0};
    t4_status status = T4_OK;

    CHECK(c->loss.has_damaged_end && fence->fence && fence->term == c->term);
    for (uint64_t slot = c->loss.last_slot + 1;
         status == T4_OK && slot-- > c->loss.damaged_from;) {
        bool is_swapped;

        objectlog_new_fence_id(c, fence->put_id);
        buffer_clear(&object);
        segment_encode(&object, fence);
        status = objectlog_mend_slot(c, c->term, slot, buffer_slice(&object), &is_swapped,
                                     error);
        if (is_swapped)
            objectlog_note_slot(c, slot, fence, buffer_slice(&object));
    }
    buffer_free(&object);
    return status;
}

/* --- the end of the chain ----------------------------------------------------------- */

struct listed_slots {
    struct chain_end *end;
    struct buffer numbers; /* ascending */
};

static t4_status
note_listed(void *arg, struct t4_slice key, const struct t4_object_info *info)
{
    struct listed_slots *l = arg;
    uint64_t slot;

    (void)info;
    if (slot_key_parse(key, &slot)) {
        l->end->first += slot == l->end->first;
        l->end->last = slot;
        buffer_append(&l->numbers, &slot, sizeof slot);
    }
    return T4_OK;
}

/* The slots of a re-seed lie billions above those of the store before it.  We go downwards. */
static uint64_t
skip_free_slots(struct listed_slots *l, uint64_t slot)
{
    const uint64_t *number = (const void *)l->numbers.data;
    size_t n = l->numbers.len / sizeof slot;
    uint64_t lower;

    while (n > 0 && number[n - 1] > slot)
        n--;
    l->numbers.len = n * sizeof slot;
    lower = n > 0 ? number[n - 1] : l->end->intact.next_slot;
    return slot > lower + WINDOW_MAX ? lower + WINDOW_MAX : slot;
}

int64_t
objectlog_last_revision(const struct segment *s)
{
    struct buffer raw = {0};
    struct t4_slice entry;
    struct byte_reader all;
    struct entry e = {0};

    decompress_append(&raw, s->payload, s->raw_bytes);
    for (all = reader_of(buffer_slice(&raw)); segment_entry_next(&all, &entry);) {
        struct byte_reader head = reader_of(entry);

        entry_decode_head(&head, &e);
    }
    buffer_free(&raw);
    return e.revision;
}

struct surveyed_segment {
    uint64_t slot;
    struct segment segment; /* only its numbers stay valid */
};

/* `surveyed` goes downwards.  A fence replaces nothing, because its leader may not have finished. */
static struct surveyed_segment
newest_valid(const struct manifest_object *m, const struct buffer *surveyed)
{
    const struct surveyed_segment *all = (const void *)surveyed->data;
    struct surveyed_segment newest = {0};
    uint64_t term = 0;

    for (size_t n = surveyed->len / sizeof *all; n-- > 0;) {
        const struct segment *s = &all[n].segment;

        if (segment_was_given_up(m, all[n].slot, s->term, term))
            continue;
        if (!s->fence && s->term > term)
            term = s->term;
        if (s->last_index > 0 && s->last_index >= newest.segment.last_index)
            newest = all[n];
    }
    return newest;
}

static t4_status
note_revision(void *revision, uint64_t index, struct t4_slice entry,
              const struct segment *segment, struct error *error)
{
    struct byte_reader r = reader_of(entry);
    struct entry e;

    (void)index, (void)segment, (void)error;
    if (entry_decode_head(&r, &e))
        *(int64_t *)revision = e.revision;
    return T4_OK;
}

/* Reads the archives after the newest checkpoint.  *t is where it has stopped. */
static t4_status
read_last_archives(struct objectlog *c, int64_t *revision, struct objectlog_tail *t,
                   struct error *error)
{
    const struct manifest_object *m = &c->manifest;
    const struct chain_floor *from =
        m->n_checkpoints > 0 ? &m->newest.place : &m->archive;
    t4_status status = T4_OK;

    *t = (struct objectlog_tail){
        .next_slot = from->next_slot, .last_index = from->last_index, .term = from->term};
    memcpy(t->hash, from->hash, HASH_BYTES);
    if (t->next_slot < m->floor.next_slot)
        status = objectlog_read_archives(c, note_revision, revision, t, error);
    buffer_free(&c->raw);
    return status;
}

/* The manifest does not say which revision the floor has, and the archives may hold any jump. */
static t4_status
read_floor_revision(struct objectlog *c, struct chain_end *e, struct error *error)
{
    struct objectlog_tail t;
    t4_status status = read_last_archives(c, &e->revision, &t, error);

    /* A server that has those entries can still go on. */
    e->lacks_archive = status == T4_E_CORRUPT;
    return e->lacks_archive ? T4_OK : status;
}

t4_status
objectlog_find_archived_slots(struct objectlog *c, bool *are_left, struct error *error)
{
    struct objectlog_tail t;
    int64_t revision;
    t4_status status = read_last_archives(c, &revision, &t, error);

    if (status == T4_E_CORRUPT)
        status = T4_OK;
    for (; status == T4_OK && t.next_slot < c->manifest.floor.next_slot; t.next_slot++) {
        char key[SLOT_KEY_BYTES];

        slot_key(key, t.next_slot);
        status = objectlog_get(c, key, SEGMENT_OBJECT_MAX, &c->object, NULL, TRY, error);
        if (status == T4_OK)
            status = objectlog_accept(c, key, buffer_slice(&c->object), note_revision,
                                      &revision, &t, error);
    }
    buffer_free(&c->object);
    buffer_free(&c->raw);
    *are_left = status == T4_OK;
    return status == T4_E_CORRUPT || status == T4_E_NOTFOUND ? T4_OK : status;
}

t4_status
objectlog_survey_end(struct objectlog *c, uint64_t down_to, struct chain_end *e,
                     struct error *error)
{
    const struct manifest_object *m = &c->manifest;
    char after[SLOT_KEY_BYTES] = "wal/";
    struct listed_slots listed = {.end = e};
    struct surveyed_segment newest;
    struct buffer surveyed = {0};
    uint64_t marked_term = 0, fenced_term = 0, resumes_at = UINT64_MAX;
    t4_status status;

    *e = (struct chain_end){.intact = m->floor, .revision = 1};
    if (m->n_checkpoints > 0)
        e->revision = m->newest.revision;
    /* Slots below the floor are archived, so a missing or damaged one loses no data. */
    if (m->n_checkpoints > 0 && m->newest.place.next_slot >= m->floor.next_slot)
        e->intact = m->newest.place;
    e->first = e->intact.next_slot;
    if (e->first > 0)
        slot_key(after, e->first - 1);
    status = objectlog_walk(c, "wal/", after, note_listed, &listed, error);
    for (uint64_t slot = e->last + 1; status == T4_OK && slot-- > e->intact.next_slot;) {
        enum slot_state state;
        struct segment s = {0};

        slot = skip_free_slots(&listed, slot);
        status = read_slot(c, slot, &state, &s, error);
        if (status == T4_OK && state != SLOT_DAMAGED && s.term > e->highest_term)
            e->highest_term = s.term;
        if (status == T4_OK && state != SLOT_DAMAGED && slot < e->first &&
            s.term > fenced_term)
            fenced_term = s.term;
        if (status == T4_OK && state == SLOT_SEGMENT && slot > e->first &&
            s.first_index < resumes_at)
            resumes_at = s.first_index;
        if (status == T4_OK && state == SLOT_SEGMENT && s.last_index > e->known_index) {
            e->known_index = s.last_index;
            e->known_revision = objectlog_last_revision(&s);
        }
        if (status == T4_OK && state == SLOT_SEGMENT)
            buffer_append(&surveyed, &(struct surveyed_segment){slot, s}, sizeof newest);
        if (status == T4_OK && state == SLOT_SEGMENT && slot >= down_to &&
            e->n_damaged == 0 && s.term > e->last_term)
            e->last_term = s.term;
        if (status == T4_OK && state == SLOT_SEGMENT && slot < e->first &&
            slot < down_to) {
            e->intact = (struct chain_floor){
                .next_slot = slot + 1, .term = s.term, .last_index = s.last_index};
            e->revision = objectlog_last_revision(&s);
        }
        if (status != T4_OK || (state != SLOT_DAMAGED && state != SLOT_MARKED))
            continue;
        if (state == SLOT_MARKED && s.term > marked_term)
            marked_term = s.term;
        if (state == SLOT_DAMAGED && e->n_damaged++ == 0)
            e->last_damaged = slot;
        if (slot < e->first)
            e->first = slot;
    }
    /* The leader that put the marks may have gone on in a free slot below them. */
    e->is_marked = marked_term > e->intact.term;
    newest = newest_valid(m, &surveyed);
    e->valid_slot = newest.slot;
    e->valid_term = newest.segment.term;
    e->valid_index = newest.segment.last_index;
    e->has_proven_gap =
        !newest.segment.fence && e->valid_term >= e->intact.term &&
        segment_was_sent_after(
            &newest.segment, fenced_term > e->intact.term ? fenced_term : e->intact.term,
            e->intact.last_index);
    e->has_empty_gap = resumes_at == e->intact.last_index + 1;
    if (status == T4_OK && chain_end_is_lost(e) &&
        e->intact.next_slot == m->floor.next_slot)
        status = read_floor_revision(c, e, error);
    buffer_free(&surveyed);
    buffer_free(&listed.numbers);
    buffer_free(&c->object);
    return status;
}

/* --- a gap that looks like the end -------------------------------------------------- */

static t4_status
note_segment(void *slots, struct t4_slice key, const struct t4_object_info *info)
{
    uint64_t slot;

    if (slot_key_parse(key, &slot) && info->size != FENCE_OBJECT_BYTES)
        buffer_append(slots, &slot, sizeof slot);
    return T4_OK;
}

/* The last one knows most.  But it may be a leftover, so we go on with those next to the tail. */
static t4_status
ask_later_slots(struct objectlog *c, const struct objectlog_tail *t,
                const struct buffer *listed, uint64_t *lost_to, struct error *error)
{
    const uint64_t *slots = (const void *)listed->data;
    /* A standby's slots arrive in any order. */
    uint64_t first =
        t->next_slot + (c->leader.move == MOVE_STANDBY ? SITE_SLOTS_AHEAD : 0);
    size_t n = listed->len / sizeof *slots, asked = 0;
    t4_status status = T4_OK;

    for (size_t i = 0;
         status == T4_OK && *lost_to == 0 && i < n && asked < LATER_SLOTS_MAX; i++) {
        uint64_t slot = slots[(i + n - 1) % n];
        enum slot_state state;
        struct segment s;

        if (slot < first)
            continue;
        asked++;
        status = read_slot(c, slot, &state, &s, error);
        if (status == T4_OK && state == SLOT_SEGMENT &&
            segment_proves_gap(&s, slot - t->next_slot, t->term, t->last_index))
            *lost_to = s.last_index;
    }
    buffer_free(&c->object);
    return status;
}

/*
 * A leader may have filled the free slot before our listing, and one 404 may be wrong (I8).  So a
 * listed segment counts only if a read that has begun after the listing still ends before it.
 */
static t4_status
read_past_listing(struct objectlog *c, objectlog_entry_fn *fn, void *arg,
                  struct objectlog_tail *t, uint64_t *lost_to, struct error *error)
{
    char after[SLOT_KEY_BYTES] = "wal/";
    struct buffer listed = {0};
    int64_t revision = t->revision;
    t4_status status;

    if (t->next_slot > 0)
        slot_key(after, t->next_slot - 1);
    status = objectlog_walk(c, "wal/", after, note_segment, &listed, error);
    if (status == T4_OK && listed.len > 0) {
        objectlog_place(c, &c->begin);
        status = objectlog_read(c, fn, arg, t, error);
    }
    if (t->revision == 0)
        t->revision = revision;
    if (status == T4_OK)
        status = ask_later_slots(c, t, &listed, lost_to, error);
    buffer_free(&listed);
    return status;
}

t4_status
objectlog_read_to_end(struct objectlog *c, objectlog_entry_fn *fn, void *arg,
                      struct objectlog_tail *tail, uint64_t *lost_to, struct error *error)
{
    /* The read refreshes the manifest, which may then be ahead of the tail. */
    const struct checkpoint_object newest = c->manifest.newest;
    const struct lock_object *lock = &c->leader;
    t4_status status = objectlog_read(c, fn, arg, tail, error);

    *lost_to = 0;
    /* Our own fence, or the caller, has already fixed the end. */
    if (status != T4_OK || c->term != 0 || c->options.assumed_manifest != NULL)
        return status;
    if ((status = read_past_listing(c, fn, arg, tail, lost_to, error)) != T4_OK)
        return status;
    if (tail->next_slot < newest.place.next_slot && newest.index > *lost_to)
        *lost_to = newest.index;
    /* After a reset the log may have fewer entries than before, but higher revisions. */
    if (lock->released_index > tail->last_index && lock->released_index > *lost_to &&
        lock->released_revision >= tail->revision &&
        lock->released_revision >= newest.revision)
        *lost_to = lock->released_index;
    return T4_OK;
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

static t4_status
ignore_entry(void *arg, uint64_t index, struct t4_slice entry,
             const struct segment *segment, struct error *error)
{
    (void)arg, (void)index, (void)entry, (void)segment, (void)error;
    return T4_OK;
}

t4_status
objectlog_check_chain(struct objectlog *c, struct error *error)
{
    struct objectlog_tail tail;
    t4_status status;

    objectlog_begin_at(c, &c->manifest.archive);
    status = objectlog_read(c, ignore_entry, NULL, &tail, error);
    if (status == T4_OK && c->manifest.n_checkpoints > 0 &&
        tail.last_index < c->manifest.newest.index)
        return error_set(error, T4_E_CORRUPT,
                         "the log in %s ends before its newest checkpoint",
                         object_url(c->options.store));
    if (status == T4_OK && objectlog_lock(c)->released &&
        tail.last_index < objectlog_lock(c)->released_index)
        return error_set(error, T4_E_CORRUPT,
                         "the log in %s ends before its last leader's last entry",
                         object_url(c->options.store));
    return status;
}

uint64_t
objectlog_stray_slot(const struct objectlog *c)
{
    return c->stray_slot;
}

uint64_t
objectlog_failed_slot(const struct objectlog *c)
{
    return c->failed_slot;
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
