/*
 * survey.c - reads the checkpoints and the chain without trusting a manifest.
 *
 * Unlike a server's reader, it goes on after a gap, as long as a checkpoint or an archive
 * lies beyond it.  A listing only says where to go on: a GET decides about each gap (I8).
 * log/objectlog/survey.h tells what follows a gap.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "base/hints.h"
#include "format/archive.h"
#include "format/codec/codec.h"
#include "format/entry.h"
#include "recover/repair/repair_int.h"

#define UNLISTED_SLOTS 64u /* how far we follow a leader beyond the listing */

struct span {
    uint64_t first, last;
};

struct reading {
    struct repair *r;
    struct survey *s;
    struct log_survey log;
    struct buffer archives; /* struct span, as listed */
    size_t next_archive;    /* an offset in `archives` */
    struct buffer raw;
    uint64_t horizon;  /* the chain is known to have reached this slot */
    uint64_t settled;  /* the checkpoints before this slot have met their next segment */
    bool is_joined;    /* s->end has the hash of the last segment */
    bool has_segments; /* ... and its index */
};

static void
raise_to(uint64_t *n, uint64_t least)
{
    if (*n < least)
        *n = least;
}

/* --- checkpoints -------------------------------------------------------------------- */

static t4_status
list_checkpoint(void *names, struct t4_slice key, const struct t4_object_info *info)
{
    struct checkpoint_name name = {0};

    (void)info;
    if (checkpoint_key_parse(key, &name.term, &name.revision, &name.index))
        buffer_append(names, &name, sizeof name);
    return T4_OK;
}

static int
by_age(const void *a, const void *b)
{
    const struct checkpoint_name *x = a, *y = b;

    if (x->index != y->index)
        return x->index < y->index ? -1 : 1;
    return x->term < y->term ? -1 : x->term > y->term;
}

static t4_status
read_checkpoint(struct repair *r, const struct checkpoint_name *name, struct buffer *out,
                struct error *error)
{
    struct found_checkpoint c = {.name = *name};
    char key[CHECKPOINT_KEY_BYTES];
    struct stored at;
    t4_status status;

    checkpoint_key(key, name->term, name->revision, name->index);
    status = repair_read(r, key, OBJECT_TEXT_MAX, &at, error);
    if (status == T4_OK)
        status = repair_judge(
            r, &at, checkpoint_decode(buffer_slice(&r->text), &c.object), error);
    if (status != T4_OK || at.state != STORED_INTACT || c.object.term != name->term ||
        c.object.index != name->index || c.object.revision != name->revision ||
        !repair_is_ours(r, c.object.cluster_id, c.object.lineage))
        return status;
    c.name.time_ms = c.object.time_ms;
    c.name.restore = (struct checkpoint_restore){0};
    sha256(buffer_slice(&r->text), c.name.sha256);
    buffer_append(out, &c, sizeof c);
    return T4_OK;
}

t4_status
survey_checkpoints(struct repair *r, struct buffer *out, struct error *error)
{
    const struct checkpoint_name *name, *before = NULL;
    struct buffer names = {0};
    t4_status status =
        objectlog_walk(r->log, "checkpoint/", "", list_checkpoint, &names, error);

    buffer_append(&names, r->manifest.checkpoint,
                  r->manifest.n_checkpoints * sizeof *name);
    if (names.len > 0)
        qsort(names.data, names.len / sizeof *name, sizeof *name, by_age);
    EACH (name, names) {
        if (status == T4_OK && (before == NULL || by_age(before, name) != 0))
            status = read_checkpoint(r, name, out, error);
        before = name;
    }
    buffer_free(&names);
    return status;
}

/*
 * A restore writes its checkpoint before the manifest, so it may have been cancelled.  Only
 * what follows in the chain tells.  `next` is in the current slot; NULL: the chain ends.
 */
static void
test_checkpoints(struct reading *g, const struct segment *next)
{
    const struct survey *s = g->s;
    struct found_checkpoint *c;

    EACH (c, s->checkpoints) {
        const struct chain_floor *place = &c->object.place;

        if (place->next_slot < g->settled || place->next_slot > s->end.next_slot)
            continue;
        if (g->has_segments && c->name.index == s->end.last_index + 1)
            c->name.restore = (struct checkpoint_restore){c->name.revision, s->revision};
        if (next != NULL && next->fence)
            c->is_contradicted |= checkpoint_is_restored(&c->name) &&
                                  next->term > c->name.term &&
                                  next->generation < c->object.generation;
        else if (next != NULL)
            c->is_contradicted = next->first_index != c->name.index + 1 ||
                                 memcmp(next->previous, place->hash, HASH_BYTES) != 0;
    }
}

/* --- one object of the chain -------------------------------------------------------- */

static void
note_header(struct survey *s, const struct segment *o)
{
    raise_to(&s->term, o->term);
    raise_to(&s->generation, o->generation);
    /* A fence that has replaced expired history names no writer. */
    if (o->term < s->writer_term || (o->term == s->writer_term && o->writer == 0))
        return;
    s->writer_term = o->term;
    s->writer = o->writer;
    if (!o->fence)
        s->rule = o->rule;
}

static void
note_entries(struct reading *g, const struct segment *o)
{
    struct survey *s = g->s;
    struct byte_reader all;
    struct t4_slice bytes;

    buffer_clear(&g->raw);
    if (!decompress_append(&g->raw, o->payload, o->raw_bytes))
        return; /* verify reports it */
    for (all = reader_of(buffer_slice(&g->raw)); segment_entry_next(&all, &bytes);) {
        struct byte_reader reader = reader_of(bytes);
        struct mutation m;
        struct entry e;

        if (!entry_decode_head(&reader, &e))
            return;
        s->revision = e.revision;
        if (s->data_format < eras_entry_format(&e, reader))
            s->data_format = eras_entry_format(&e, reader);
        if (entry_needs_large_segment(bytes) &&
            s->data_format < DATA_FORMAT_LARGE_ENTRIES)
            s->data_format = DATA_FORMAT_LARGE_ENTRIES;
        while (s->data_format < DATA_FORMAT_TRIGGER_MARKS && e.mutations-- > 0 &&
               entry_next(&reader, &m))
            if (m.flags & (MUTATION_MARKED | MUTATION_TRIGGER_UPDATES))
                s->data_format = DATA_FORMAT_TRIGGER_MARKS;
            else if (m.flags > MUTATION_TOMBSTONE && s->data_format < DATA_FORMAT_COUNTS)
                s->data_format = DATA_FORMAT_COUNTS;
    }
}

/* Returns false if the object cannot be in the current slot. */
static bool
take(struct reading *g, const struct segment *o, struct t4_slice bytes)
{
    struct survey *s = g->s;
    uint64_t before = o->first_index - 1;
    bool counts = o->term >= s->end.term;

    note_header(s, o);
    if (counts && !o->fence && g->is_joined &&
        memcmp(o->previous, s->end.hash, HASH_BYTES) != 0)
        return false;
    if (counts)
        test_checkpoints(g, o);
    raise_to(&s->end.term, o->term);
    s->end.next_slot++;
    if (!counts || o->fence)
        return true;
    if (g->has_segments && o->first_index != s->end.last_index + 1)
        buffer_append(&s->restores, &before, sizeof before);
    if (!g->has_segments && o->first_index != s->start.last_index + 1)
        s->has_start = false;
    note_entries(g, o);
    sha256(bytes, s->end.hash);
    s->end.last_index = o->last_index;
    g->is_joined = g->has_segments = true;
    g->settled = s->end.next_slot;
    return true;
}

/* --- archives ----------------------------------------------------------------------- */

static t4_status
take_archived(struct reading *g, const struct archive_slot *a, struct t4_slice archive,
              struct error *error)
{
    struct t4_slice bytes = slice_of(archive.data + a->offset, (size_t)a->length);
    struct segment o;

    if (a->skipped) {
        raise_to(&g->s->end.term, a->term);
        g->s->end.next_slot++;
    } else if (segment_decode(bytes, &o) != T4_OK || !take(g, &o, bytes)) {
        error_set(error, T4_E_CORRUPT,
                  "the archive of segment %" PRIu64 " does not continue the log",
                  a->slot);
        return error_hint(error, RECOVER_HINT);
    }
    return T4_OK;
}

static t4_status
take_archive(struct reading *g, const struct archive *a, struct t4_slice bytes,
             struct error *error)
{
    struct survey *s = g->s;
    t4_status status = T4_OK;

    /* Below the floor, readers use nothing but archives. */
    if (s->floor.next_slot != s->end.next_slot || s->end.next_slot == 0) {
        s->end = s->start = a->begin;
        s->kept_from = g->settled = a->begin.next_slot;
        s->has_start = g->is_joined = true;
        g->has_segments = false;
    }
    for (size_t i = s->end.next_slot - a->begin.next_slot; i < a->n && status == T4_OK;
         i++)
        status = take_archived(g, &a->slot[i], bytes, error);
    s->floor = a->end;
    if (a->is_bare && s->data_format < DATA_FORMAT_BARE_ARCHIVES)
        s->data_format = DATA_FORMAT_BARE_ARCHIVES;
    return status;
}

/* Whether wal/ still has everything from this slot on that was ever archived. */
static bool
has_slots_from(const struct reading *g, uint64_t slot)
{
    const struct chain_slot *listed;
    uint64_t next = slot;

    EACH (listed, g->log.slots)
        next += listed->number == next;
    return next > slot && next >= g->horizon;
}

static t4_status
read_archive(struct reading *g, struct span name, struct error *error)
{
    struct repair *r = g->r;
    char key[ARCHIVE_KEY_BYTES];
    struct archive a = {0};
    struct buffer bytes;
    struct stored at;
    t4_status status;

    archive_key(key, name.first, name.last);
    status = repair_read(r, key, ARCHIVE_OBJECT_MAX, &at, error);
    if (status == T4_OK)
        status = repair_judge(
            r, &at, archive_decode(slice_str(key), buffer_slice(&r->text), &a), error);
    if (status != T4_OK || at.state != STORED_INTACT)
        return status;
    bytes = r->text;
    r->text = (struct buffer){0};
    if (repair_is_ours(r, a.cluster_id, a.lineage) && a.begin.next_slot == name.first &&
        a.end.next_slot == name.last + 1)
        status = take_archive(g, &a, buffer_slice(&bytes), error);
    archive_free(&a);
    buffer_free(&bytes);
    return status;
}

static t4_status
read_archives(struct reading *g, struct error *error)
{
    const struct survey *s = g->s;
    t4_status status = T4_OK;

    for (; g->next_archive < g->archives.len && status == T4_OK;
         g->next_archive += sizeof(struct span)) {
        struct span name;

        memcpy(&name, g->archives.data + g->next_archive, sizeof name);
        if (name.first > s->end.next_slot)
            break;
        /* If segments stand in for a lost archive, the floor must stay below them. */
        if (name.last >= s->end.next_slot &&
            !(g->has_segments && s->floor.next_slot < s->end.next_slot &&
              has_slots_from(g, s->end.next_slot)))
            status = read_archive(g, name, error);
    }
    return status;
}

/* --- gaps --------------------------------------------------------------------------- */

static t4_status
look_beyond(struct reading *g, struct error *error)
{
    const struct chain_floor *end = &g->s->end;

    g->log.tail =
        (struct objectlog_tail){end->next_slot, end->last_index, .term = end->term};
    memcpy(g->log.tail.hash, end->hash, HASH_BYTES);
    return survey_beyond(g->r->log, end->next_slot, &g->log, error);
}

/* The slot held no entries, but readers must pass it, and no late request may fill it (I6). */
static t4_status
pass_lost_fence(struct reading *g, const struct stored *at, bool *is_passed,
                struct error *error)
{
    const struct segment *next = &g->log.successor.head;
    t4_status status = look_beyond(g, error);
    struct buffer fence = {0};

    if (status != T4_OK || g->log.successor.number == 0 ||
        !repair_is_ours(g->r, next->cluster_id, next->lineage))
        return status;
    *is_passed = true;
    g->s->end.next_slot++;
    survey_encode_fence(&g->log, &fence);
    status = repair_write(g->r, at, buffer_slice(&fence),
                          "replaced by a fence, because it held no entries", error);
    buffer_free(&fence);
    return status;
}

/* Goes on at the next slot that is listed or archived. */
static void
pass_gap(struct reading *g)
{
    struct survey *s = g->s;
    uint64_t gap = s->end.next_slot, next = g->horizon;
    const struct chain_slot *listed;
    const struct span *archive;

    EACH (listed, g->log.slots)
        if (listed->number > gap && listed->number < next)
            next = listed->number;
    EACH (archive, g->archives)
        if (archive->last > gap && archive->first < next)
            next = archive->first > gap ? archive->first : gap + 1;
    s->kept_from = g->settled = s->end.next_slot = next;
    s->has_start = g->is_joined = g->has_segments = false;
}

/* Our term must be above all of theirs, so we read every later slot. */
static t4_status
note_later_slots(struct reading *g, struct error *error)
{
    struct survey *s = g->s;
    struct chain_slot *slot;
    t4_status status;

    EACH (slot, g->log.slots) {
        const struct segment *o = &slot->head;

        if (slot->number <= s->end.next_slot)
            continue;
        if ((status = survey_slot(g->r->log, slot, error)) != T4_OK)
            return status;
        if (slot->state == SLOT_NEWER)
            return error_set(error, T4_E_UNSUPPORTED,
                             "segment %" PRIu64 " was written by a newer version of t4",
                             slot->number);
        s->last_slot = slot->number;
        if (slot->state < SLOT_FENCE || !repair_is_ours(g->r, o->cluster_id, o->lineage))
            *slot = (struct chain_slot){slot->number, .state = SLOT_DAMAGED};
        else if (o->term >= s->end.term)
            note_header(s, o);
        /* Only a barrier is put after a free slot. */
        if (o->fence && o->term > s->end.term && slot->number > g->r->manifest.barrier)
            raise_to(&s->known_index, s->end.last_index + 1);
    }
    status = look_beyond(g, error);
    raise_to(&s->known_index, g->log.proven.index);
    return status;
}

/* --- the walk ----------------------------------------------------------------------- */

static t4_status
list_archive(void *reading, struct t4_slice key, const struct t4_object_info *)
{
    struct reading *g = reading;
    struct span p;

    if (archive_key_parse(key, &p.first, &p.last)) {
        buffer_append(&g->archives, &p, sizeof p);
        raise_to(&g->horizon, p.last + 1);
    }
    return T4_OK;
}

/* A checkpoint at the end may be ahead of the last segment. */
static void
settle_end(struct reading *g)
{
    const struct lock_object *lock = &g->r->lock;
    struct survey *s = g->s;
    struct found_checkpoint *c;

    test_checkpoints(g, NULL);
    EACH (c, s->checkpoints) {
        c->is_contradicted |= checkpoint_is_restored(&c->name) && lock->released &&
                              !lock_is_repaired(lock) && lock->term >= c->name.term &&
                              lock->released_index < c->name.index;
        if (c->is_contradicted || c->name.index <= s->end.last_index)
            continue;
        s->end.last_index = c->name.index;
        s->revision = c->name.revision;
    }
}

static t4_status
walk(struct reading *g, struct error *error)
{
    struct repair *r = g->r;
    struct survey *s = g->s;
    char key[SLOT_KEY_BYTES];
    struct stored at;

    for (;;) {
        bool is_passed = false;
        struct segment o;
        t4_status status = read_archives(g, error);

        slot_key(key, s->end.next_slot);
        if (status == T4_OK)
            status = repair_read(r, key, SEGMENT_OBJECT_MAX, &at, error);
        if (status == T4_OK)
            status =
                repair_judge(r, &at, segment_decode(buffer_slice(&r->text), &o), error);
        if (status != T4_OK)
            return status;
        if (at.state == STORED_INTACT && !repair_is_ours(r, o.cluster_id, o.lineage))
            at.state = STORED_DAMAGED;
        if (at.state == STORED_INTACT)
            is_passed = take(g, &o, buffer_slice(&r->text));
        else if (g->is_joined &&
                 (status = pass_lost_fence(g, &at, &is_passed, error)) != T4_OK)
            return status;
        if (!is_passed && s->end.next_slot >= g->horizon)
            break;
        if (!is_passed)
            pass_gap(g);
        /* We would never catch up with a busy leader.  The fence finds the real end. */
        if (s->end.next_slot > g->horizon + UNLISTED_SLOTS &&
            s->end.next_slot > g->log.last + UNLISTED_SLOTS)
            return T4_OK;
    }
    settle_end(g);
    if (at.state != STORED_MISSING)
        s->known_index = s->end.last_index + 1;
    return note_later_slots(g, error);
}

t4_status
survey_make(struct repair *r, uint64_t slot, struct survey *s, struct error *error)
{
    struct reading g = {.r = r, .s = s, .settled = slot, .is_joined = slot == 0};
    const struct found_checkpoint *c;
    t4_status status;

    survey_free(s);
    *s = (struct survey){.kept_from = slot,
                         .has_start = slot == 0,
                         .end.next_slot = slot,
                         .revision = 1,
                         .generation = 1,
                         .data_format = DATA_FORMAT_OLDEST};
    status = survey_checkpoints(r, &s->checkpoints, error);
    g.horizon = first_needed_slot(&r->manifest);
    EACH (c, s->checkpoints) {
        raise_to(&g.horizon, c->object.place.next_slot);
        raise_to(&s->term, c->name.term);
    }
    if (status == T4_OK)
        status = survey_list(r->log, slot, &g.log, error);
    if (status == T4_OK)
        status = objectlog_walk(r->log, "log/", "", list_archive, &g, error);
    if (status == T4_OK)
        status = walk(&g, error);
    log_survey_free(&g.log);
    buffer_free(&g.archives);
    buffer_free(&g.raw);
    return status;
}

void
survey_free(struct survey *s)
{
    buffer_free(&s->checkpoints);
    buffer_free(&s->restores);
}
