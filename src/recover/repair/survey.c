/*
 * survey.c - reads the checkpoints and the chain without trusting a manifest.
 *
 * Unlike a server's reader, it goes on after a gap, as long as a checkpoint or an archive
 * lies beyond it.  A listing only says where to go on: a GET decides about each gap (I8).
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "base/hints.h"
#include "format/archive.h"
#include "format/codec/codec.h"
#include "format/entry.h"
#include "recover/repair/repair_int.h"

#define PEEK_SLOTS 64u /* how far we look for the segment after a lost fence */

struct span {
    uint64_t first, last;
};

struct reading {
    struct repair *r;
    struct survey *s;
    struct buffer slots, archives; /* struct span, as listed; adjacent slots are merged */
    size_t next_archive;           /* an offset in `archives` */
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

static bool
continues(const struct reading *g, const struct segment *o)
{
    return memcmp(o->previous, g->s->end.hash, HASH_BYTES) == 0;
}

/* Returns false if the object cannot be in the current slot. */
static bool
take(struct reading *g, const struct segment *o, struct t4_slice bytes)
{
    struct survey *s = g->s;
    uint64_t before = o->first_index - 1;
    bool counts = o->term >= s->end.term;

    note_header(s, o);
    if (counts && !o->fence && g->is_joined && !continues(g, o))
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

/* `o` points into r->text. */
struct slot {
    char key[SLOT_KEY_BYTES];
    struct stored at;
    struct segment o;
};

static t4_status
read_slot(struct repair *r, uint64_t number, struct slot *out, struct error *error)
{
    t4_status status;

    slot_key(out->key, number);
    status = repair_read(r, out->key, SEGMENT_OBJECT_MAX, &out->at, error);
    if (status == T4_OK)
        status = repair_judge(r, &out->at,
                              segment_decode(buffer_slice(&r->text), &out->o), error);
    if (out->at.state == STORED_INTACT &&
        !repair_is_ours(r, out->o.cluster_id, out->o.lineage))
        out->at.state = STORED_DAMAGED;
    return status;
}

/* The slot held no entries, but readers must pass it, and no late request may fill it (I6). */
static t4_status
put_fence(struct reading *g, const struct stored *at, uint64_t term, uint64_t writer,
          struct error *error)
{
    struct buffer bytes = {0};
    t4_status status;

    segment_encode(&bytes, &(struct segment){.cluster_id = g->r->ids.cluster_id,
                                             .lineage = g->r->ids.lineage,
                                             .generation = g->s->generation,
                                             .term = term,
                                             .writer = writer,
                                             .fence = true});
    status = repair_write(g->r, at, buffer_slice(&bytes),
                          "replaced by a fence, because it held no entries", error);
    buffer_free(&bytes);
    return status;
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
    return status;
}

/* Whether wal/ still has everything from this slot on that was ever archived. */
static bool
has_slots_from(const struct reading *g, uint64_t slot)
{
    const struct span *p;

    EACH (p, g->slots)
        if (p->first <= slot && slot <= p->last)
            return p->last + 1 >= g->horizon;
    return false;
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
        status = repair_judge(r, &at, archive_decode(buffer_slice(&r->text), &a), error);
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

/* The first slot above this one that a span holds, or UINT64_MAX. */
static uint64_t
first_above(const struct buffer *spans, uint64_t slot)
{
    const struct span *p;

    EACH (p, *spans)
        if (p->last > slot)
            return p->first > slot ? p->first : slot + 1;
    return UINT64_MAX;
}

/* If the next segment has the hash of the last one, then no entry lay between them. */
static t4_status
pass_lost_fence(struct reading *g, const struct stored *at, bool *is_passed,
                struct error *error)
{
    struct survey *s = g->s;
    struct segment first = {0};
    struct slot next;

    for (uint64_t n = first_above(&g->slots, s->end.next_slot);
         g->is_joined && n - s->end.next_slot <= PEEK_SLOTS;
         n = first_above(&g->slots, n)) {
        t4_status status = read_slot(g->r, n, &next, error);

        if (status != T4_OK)
            return status;
        if (next.at.state != STORED_INTACT || next.o.term < s->end.term)
            continue;
        if (first.term == 0)
            first = next.o;
        if (next.o.fence)
            continue;
        if (!continues(g, &next.o))
            break;
        *is_passed = true;
        s->end.next_slot++;
        return put_fence(g, at, first.term, first.writer, error);
    }
    return T4_OK;
}

static void
pass_gap(struct reading *g)
{
    struct survey *s = g->s;
    uint64_t slot = first_above(&g->slots, s->end.next_slot),
             archived = first_above(&g->archives, s->end.next_slot);

    slot = archived < slot ? archived : slot;
    s->kept_from = g->settled = s->end.next_slot = g->horizon < slot ? g->horizon : slot;
    s->has_start = g->is_joined = g->has_segments = false;
}

/* A killed leader leaves segments after a free slot too, but only those that were in flight. */
static t4_status
look_beyond_end(struct reading *g, struct error *error)
{
    struct survey *s = g->s;
    struct slot next;

    for (uint64_t n = first_above(&g->slots, s->end.next_slot); n != UINT64_MAX;
         n = first_above(&g->slots, n)) {
        t4_status status = read_slot(g->r, n, &next, error);

        if (status != T4_OK)
            return status;
        s->last_slot = n;
        if (next.at.state != STORED_INTACT || next.o.term < s->end.term)
            continue;
        note_header(s, &next.o);
        if (next.o.fence && next.o.term > s->end.term && n > g->r->manifest.barrier)
            raise_to(&s->known_index, s->end.last_index + 1);
        if (segment_proves_gap(&next.o, n - s->end.next_slot, s->end.term,
                               s->end.last_index))
            raise_to(&s->known_index, next.o.last_index);
    }
    return T4_OK;
}

/* --- the walk ----------------------------------------------------------------------- */

static t4_status
list_chain(void *arg, struct t4_slice key, const struct t4_object_info *info)
{
    struct reading *g = arg;
    struct span p, *slots = (void *)g->slots.data;
    size_t n = g->slots.len / sizeof p;

    (void)info;
    if (archive_key_parse(key, &p.first, &p.last)) {
        buffer_append(&g->archives, &p, sizeof p);
        raise_to(&g->horizon, p.last + 1);
    } else if (slot_key_parse(key, &p.first)) {
        p.last = p.first;
        if (n > 0 && slots[n - 1].last + 1 == p.first)
            slots[n - 1].last++;
        else
            buffer_append(&g->slots, &p, sizeof p);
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
    struct survey *s = g->s;
    struct slot slot;

    for (;;) {
        bool is_passed = false;
        t4_status status = read_archives(g, error);

        if (status == T4_OK)
            status = read_slot(g->r, s->end.next_slot, &slot, error);
        if (status != T4_OK)
            return status;
        if (slot.at.state == STORED_INTACT)
            is_passed = take(g, &slot.o, buffer_slice(&g->r->text));
        else if ((status = pass_lost_fence(g, &slot.at, &is_passed, error)) != T4_OK)
            return status;
        if (!is_passed && s->end.next_slot >= g->horizon)
            break;
        if (!is_passed)
            pass_gap(g);
        /* We would never catch up with a busy leader.  The fence finds the real end. */
        if (s->end.next_slot > g->horizon + PEEK_SLOTS &&
            first_above(&g->slots, s->end.next_slot - PEEK_SLOTS) == UINT64_MAX)
            return T4_OK;
    }
    settle_end(g);
    if (slot.at.state != STORED_MISSING)
        s->known_index = s->end.last_index + 1;
    return look_beyond_end(g, error);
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
    g.horizon = r->manifest.floor.next_slot;
    raise_to(&g.horizon, r->manifest.newest.place.next_slot);
    EACH (c, s->checkpoints) {
        raise_to(&g.horizon, c->object.place.next_slot);
        raise_to(&s->term, c->name.term);
    }
    if (status == T4_OK)
        status = objectlog_walk(r->log, "wal/", "", list_chain, &g, error);
    if (status == T4_OK)
        status = objectlog_walk(r->log, "log/", "", list_chain, &g, error);
    if (status == T4_OK)
        status = walk(&g, error);
    buffer_free(&g.slots);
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
