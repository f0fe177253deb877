/*
 * log.c - reads the chain by its rules.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/hints.h"
#include "base/usage/usage.h"
#include "base/usage/workers.h"
#include "format/entry.h"
#include "log/objectlog/damage.h"
#include "log/objectlog/objectlog_int.h"

#define READ_AHEAD 16u /* slots */
#define PROBE_AHEAD (2 * READ_AHEAD)
#define LOOKS 6u /* tries to read a slot that must exist: for some seconds */

t4_status
objectlog_broken(const char *key, struct error *error, const char *what)
{
    error_set(error, T4_E_CORRUPT, "the chain is broken at %s: %s", key, what);
    return error_hint(error, LOST_OBJECT_HINT);
}

t4_status
objectlog_led_by(const char *key, uint64_t term, struct error *error)
{
    return error_set(error, T4_E_PRECONDITION,
                     "%s has the higher term %" PRIu64 ": another server leads", key,
                     term);
}

static t4_status
deliver(struct objectlog *c, const char *key, const struct segment *s,
        objectlog_entry_fn *fn, void *arg, int64_t *revision, struct error *error)
{
    struct byte_reader r;
    struct t4_slice entry;
    uint64_t index = s->first_index;
    t4_status status = T4_OK;

    buffer_clear(&c->raw);
    if (!decompress_append(&c->raw, s->payload, s->raw_bytes))
        return objectlog_broken(key, error, "its entries cannot be decompressed");
    r = reader_of(buffer_slice(&c->raw));
    for (; status == T4_OK && segment_entry_next(&r, &entry); index++) {
        struct entry e;

        if (!entry_head(entry, &e) || e.index != index)
            return objectlog_broken(key, error,
                                    "an entry is not the one that belongs there");
        *revision = e.revision;
        status = fn(arg, index, entry, s, error);
    }
    if (status == T4_OK && (r.bad || r.next != r.end || index != s->last_index + 1))
        return objectlog_broken(key, error,
                                "it has another number of entries than it says");
    return status;
}

t4_status
objectlog_accept_decoded(struct objectlog *c, const char *key, struct t4_slice object,
                         const struct segment *s, const uint8_t *hash,
                         objectlog_entry_fn *fn, void *arg, struct objectlog_tail *t,
                         struct error *error)
{
    struct usage_holding memory = {0};
    t4_status status;

    if (s->cluster_id != c->leader.cluster_id || s->lineage != c->leader.lineage)
        return objectlog_broken(key, error, "it belongs to another cluster or history");
    if (c->term != 0 && s->term > c->term)
        return objectlog_led_by(key, s->term, error);
    if (c->term != 0 && s->term == c->term && s->fence &&
        s->writer != c->options.incarnation) {
        c->term_was_used = true;
        error_set(error, T4_E_CORRUPT,
                  "%s shows that another server has had term %" PRIu64
                  ": %s and %s were replaced by older versions",
                  key, s->term, LOCK_KEY, MANIFEST_KEY);
        return error_hint(error, RECOVER_HINT);
    }
    /* A leftover of a fenced leader: the term rule of chain.pml. */
    if (s->term < t->term)
        return T4_OK;
    t->term = s->term;
    if (s->fence) {
        /* A repair that knows of no leader writes 0. */
        if (s->writer != 0 && s->writer != c->options.incarnation) {
            t->foreign_fence = true;
            t->foreign_term = s->term;
            t->own_term = 0;
        } else if (s->writer != 0 && t->own_term == 0) {
            t->own_term = s->term;
        }
        return T4_OK;
    }
    if (memcmp(s->previous, t->hash, HASH_BYTES) != 0) {
        c->broken = END_STRAY_SLOT;
        return objectlog_broken(key, error, "it does not continue the segment before it");
    }
    if (!segment_follows(s, t->last_index))
        return objectlog_broken(key, error,
                                "its first entry does not follow the last one before it");
    ASSERT(hash == NULL || sha256_is(object, hash));
    if (hash != NULL)
        memcpy(t->hash, hash, HASH_BYTES);
    else
        sha256(object, t->hash);
    usage_hold(&memory, workers_account(), USAGE_WORK_MEMORY, object.len + s->raw_bytes);
    status = fn != nullptr ? deliver(c, key, s, fn, arg, &t->revision, error) : T4_OK;
    usage_hold(&memory, NULL, USAGE_WORK_MEMORY, 0);
    t->last_index = s->last_index;
    t->foreign_fence = false;
    t->segments++;
    return status;
}

t4_status
objectlog_accept(struct objectlog *c, const char *key, struct t4_slice object,
                 const uint8_t *hash, objectlog_entry_fn *fn, void *arg,
                 struct objectlog_tail *t, struct error *error)
{
    struct segment s;
    t4_status status = segment_decode(object, &s);

    return status == T4_OK
               ? objectlog_accept_decoded(c, key, object, &s, hash, fn, arg, t, error)
               : objectlog_damaged(key, status, error);
}

/*
 * A slot is missing: that is the tail, unless the manifest's floor has moved above it
 * since.
 */
static t4_status
is_tail(struct objectlog *c, uint64_t slot, bool *tail, struct error *error)
{
    t4_status status = objectlog_read_manifest(c, error);

    *tail = c->manifest.floor.next_slot <= slot;
    return status;
}

static t4_status
head_slot(struct objectlog *c, uint64_t slot)
{
    char key[SLOT_KEY_BYTES];

    slot_key(key, slot);
    return object_head(c->options.store, slice_str(key),
                       OBJECT_ONCE(c->options.timeout_ns), NULL, &(struct error){0});
}

/*
 * Reads a slot into c->object that was filled when we put our fence after it.  One 404 does not
 * prove a loss.  Nor do many, while the store also denies the fence that it has just accepted.
 */
static t4_status
look_again(struct objectlog *c, const char *key, struct error *error)
{
    t4_status status = T4_E_NOTFOUND;
    bool denies_fence = false;

    for (unsigned i = 1; i < LOOKS && status == T4_E_NOTFOUND; i++) {
        if ((status = objectlog_pause(c, i, error)) != T4_OK)
            return status;
        denies_fence |= head_slot(c, c->fence_slot) == T4_E_NOTFOUND;
        status = objectlog_get(c, key, SEGMENT_OBJECT_MAX, &c->object, NULL, TRY, error);
    }
    if (status == T4_E_NOTFOUND && denies_fence)
        return error_set(error, T4_E_UNAVAILABLE,
                         "the object store does not show %s, or the fence that it has "
                         "just accepted",
                         key);
    return status == T4_E_NOTFOUND
               ? objectlog_broken(key, error, "it is missing below our own fence")
               : status;
}

/*
 * Fetches the next slots at the same time: after a take-over, up to our fence.  A reader
 * without a fence starts this when it has found two slots in a row.
 */
static void
look_ahead(struct objectlog *c, uint64_t slot, unsigned met)
{
    uint64_t last = slot + READ_AHEAD;
    char key[SLOT_KEY_BYTES];

    if (c->term != 0 && last > c->fence_slot)
        last = c->fence_slot;
    if (c->term == 0 && (met < 2 || slot == c->listed_to))
        return;
    if (slot < c->listed_to && last > c->listed_to)
        last = c->listed_to;
    if (c->ahead_to <= slot)
        c->ahead_to = slot;
    else if (c->ahead_to > slot + READ_AHEAD / 2)
        return;
    while (c->ahead_to <= last) {
        slot_key(key, c->ahead_to++);
        object_ahead(c->options.store, slice_str(key), SEGMENT_OBJECT_MAX);
    }
}

/*
 * Near the tail, fetching ahead finds nothing, so a busy leader fills slots faster than we read
 * them.  A slot that is free now lies above all that the chain had when we began, so we may
 * stop there.  Returns such a slot, or UINT64_MAX.
 */
static uint64_t
probe_for_end(struct objectlog *c, uint64_t slot)
{
    return head_slot(c, slot) == T4_E_NOTFOUND ? slot : UINT64_MAX;
}

/*
 * Reads raw slots from t->next_slot on.  *tail false: the floor has moved above the slot.
 */
static t4_status
read_slots(struct objectlog *c, objectlog_entry_fn *fn, void *arg,
           struct objectlog_tail *t, bool *tail, struct error *error)
{
    uint64_t end = objectlog_slot_limit(c);

    for (unsigned met = 0;; t->next_slot++, met++) {
        const struct objectlog_tail before = *t;
        char key[SLOT_KEY_BYTES];
        t4_status status;

        if (c->term != 0 && t->next_slot > c->fence_slot) {
            *tail = true; /* after our own fence, only what we put there counts */
            return T4_OK;
        }
        if (c->term == 0 && c->loss.has_damaged_end)
            end =
                c->loss.damaged_from > t->next_slot ? c->loss.damaged_from : t->next_slot;
        if (t->next_slot >= end)
            return is_tail(c, end, tail, error);
        look_ahead(c, t->next_slot, met);
        if (c->term == 0 && end == UINT64_MAX && (met + 1) % PROBE_AHEAD == 0)
            end = probe_for_end(c, t->next_slot + PROBE_AHEAD);
        slot_key(key, t->next_slot);
        status = objectlog_get(c, key, SEGMENT_OBJECT_MAX, &c->object, NULL, TRY, error);
        if (status == T4_E_NOTFOUND) {
            status = is_tail(c, t->next_slot, tail, error);
            if (status != T4_OK || !*tail || c->term == 0)
                return status;
            status = look_again(c, key, error);
        }
        if (status == T4_OK)
            status = objectlog_accept(c, key, buffer_slice(&c->object), nullptr, fn, arg,
                                      t, error);
        if (status == T4_E_CORRUPT) {
            *t = before;
            c->failed_slot = t->next_slot;
            if (segment_decode(buffer_slice(&c->object), &(struct segment){}) != T4_OK)
                c->broken = END_DAMAGED_SLOT;
            else if (c->broken != END_STRAY_SLOT)
                c->broken = END_INVALID_SLOT;
        }
        if (status != T4_OK)
            return status;
    }
}

t4_status
objectlog_read(struct objectlog *c, objectlog_entry_fn *fn, void *arg,
               struct objectlog_tail *tail, struct error *error)
{
    struct objectlog_tail t = tail_at(&c->begin);
    const struct checkpoint_name *restore;
    bool at_tail = false;
    t4_status status = T4_OK;

    ONE_THREAD(&c->caller);
    c->broken = END_TRUE;
    c->failed_slot = 0;
    /* The floor may move above us while we read: then continue in the archives. */
    while (status == T4_OK && !at_tail) {
        if (t.next_slot < c->manifest.floor.next_slot)
            status = objectlog_read_archives(c, fn, arg, &t, error);
        if (status == T4_E_CORRUPT ||
            (status == T4_E_INVALID && t.next_slot < c->manifest.archive.next_slot))
            c->broken = END_LOST_ARCHIVE;
        if (status == T4_OK)
            status = read_slots(c, fn, arg, &t, &at_tail, error);
    }
    buffer_free(&c->object); /* they are as large as the largest segment */
    buffer_free(&c->raw);
    *tail = t;
    if (status != T4_OK)
        return status;
    restore = manifest_restore_after(&c->manifest, t.last_index);
    if (restore != NULL && restore->index == t.last_index + 1)
        t.last_index++; /* nothing was written since the restore */
    /* The manifest was old when we began, and fences have replaced the last segments since. */
    if (c->begin.next_slot < c->manifest.archive.next_slot &&
        t.last_index < c->manifest.archive.last_index) {
        c->broken = END_LOST_ARCHIVE;
        return objectlog_expired(c, error);
    }
    *tail = t;
    object_ahead_end(c->options.store);
    c->ahead_to = 0;
    c->place = (struct chain_floor){.next_slot = t.next_slot, .last_index = t.last_index};
    memcpy(c->place.hash, t.hash, HASH_BYTES);
    c->end = c->place;
    c->seen_term = t.term;
    c->positioned = c->term != 0 && c->n_flights == 0;
    return T4_OK;
}

bool
objectlog_term_was_used(const struct objectlog *c)
{
    return c->term_was_used;
}

uint64_t
objectlog_failed_slot(const struct objectlog *c)
{
    return c->failed_slot;
}

void
objectlog_accept_loss(struct objectlog *c, const struct objectlog_loss *loss)
{
    c->loss = *loss;
}

void
objectlog_comes_to(struct objectlog *c, uint64_t index, int64_t revision)
{
    c->index = index;
    c->revision = revision;
}

void
objectlog_begin_at(struct objectlog *c, const struct chain_floor *place)
{
    c->begin = *place;
}

void
objectlog_place(const struct objectlog *c, struct chain_floor *place)
{
    *place = c->place;
    place->term = c->term > c->seen_term ? c->term : c->seen_term;
}

void
objectlog_skip(struct objectlog *c, const struct checkpoint_object *restored)
{
    CHECK(c->end.last_index == c->place.last_index &&
          restored->index == c->end.last_index + 1);
    c->place.last_index = c->end.last_index = restored->index;
    c->manifest.generation = restored->generation;
    objectlog_comes_to(c, restored->index, restored->revision);
}

void
objectlog_prefetch(struct objectlog *c, const char *key, size_t limit)
{
    object_ahead(c->options.store, slice_str(key), limit);
}
