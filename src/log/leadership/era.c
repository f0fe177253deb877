/*
 * era.c - see era.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "log/leadership/era.h"

#include <inttypes.h>

#include "base/assert.h"
#include "format/codec/codec.h"
#include "plugin/object/clock.h"

constexpr size_t SEGMENT_BYTES = 4 << 20;

t4_status
last_entry_advance(struct last_entry *last, uint64_t index, struct t4_slice entry,
                   struct error *error)
{
    struct byte_reader reader = reader_of(entry);
    struct entry e;

    if (!entry_decode_head(&reader, &e))
        return error_set(error, T4_E_CORRUPT, "entry %" PRIu64 " cannot be decoded",
                         index);
    last->index = index;
    last->revision = e.revision;
    last->time_ms = e.time_ms;
    if (e.kind == ENTRY_RESET && e.reset.generation > last->generation)
        last->generation = e.reset.generation;
    eras_of_entry(&reader, &last->eras);
    last->eras.term = e.term;
    return T4_OK;
}

t4_status
new_chain_append(struct objectlog *log, struct new_chain *c, uint64_t n,
                 struct t4_slice raw, struct error *error)
{
    struct segment s = {.cluster_id = c->lock->cluster_id,
                        .lineage = c->lock->lineage,
                        .generation = c->generation,
                        .term = c->lock->term,
                        .rule = RULE_OBJECT,
                        .fence = n == 0};
    struct buffer payload = {}, object = {};
    char key[SLOT_KEY_BYTES];
    t4_status status;

    if (n > 0) {
        compress_append(&payload, raw);
        s.raw_bytes = (uint32_t)raw.len;
        s.payload = buffer_slice(&payload);
        s.committed = c->end.last_index;
        s.first_index = c->end.last_index + 1;
        s.last_index = c->end.last_index += n;
        memcpy(s.previous, c->end.hash, HASH_BYTES);
    }
    objectlog_encode_segment(&object, &s);
    if (n > 0)
        sha256(buffer_slice(&object), c->end.hash);
    slot_key(key, c->end.next_slot++);
    status = objectlog_create(log, key, buffer_slice(&object), error);
    buffer_free(&payload);
    buffer_free(&object);
    return status;
}

void
era_encode_reset(uint64_t now_ms, struct entry *e, int64_t revision, struct new_era *era,
                 struct buffer *out)
{
    struct mutation m = {.space = SPACE_SYSTEM, .key = slice_str(COMPACTED_KEY)};
    struct buffer value = {};

    CHECK(jump_lies_between(e->reset.base_revision, revision));
    e->kind = ENTRY_RESET;
    e->index = e->reset.base_index + 1;
    e->revision = e->compact_revision =
        era != nullptr ? jump_into_era(revision, era) : revision;
    e->time_ms = now_ms > e->time_ms ? now_ms : e->time_ms;
    e->mutations = era != nullptr ? 2 : 1;
    buffer_append_varint(&value, (uint64_t)e->revision);
    m.value = buffer_slice(&value);
    entry_encode_head(out, e);
    if (era != nullptr)
        eras_add_to_entry(out, eras_begin_with(era, e));
    entry_add(out, &m);
    buffer_free(&value);
}

/* --- the entries -------------------------------------------------------------------- */

struct era_writer {
    struct objectlog *log;
    const struct era_start *start;
    struct last_entry *last;
    struct buffer raw; /* the entries after `stored`, up to *last */
    uint64_t stored;
};

static t4_status
flush(struct era_writer *w, struct error *error)
{
    const struct t4_slice raw = buffer_slice(&w->raw);
    uint64_t n = w->last->index - w->stored;
    t4_status status = w->start->chain != nullptr
                           ? new_chain_append(w->log, w->start->chain, n, raw, error)
                           : objectlog_append(w->log, w->stored + 1, w->stored + n,
                                              w->stored, raw, error);

    w->stored += n;
    buffer_clear(&w->raw);
    return status;
}

static t4_status
add_entry(void *writer, uint64_t index, struct t4_slice entry, struct error *error)
{
    struct era_writer *w = writer;

    CHECK(index == w->last->index + 1);
    if (w->raw.len > 0 && w->raw.len + entry.len > SEGMENT_BYTES &&
        flush(w, error) != T4_OK)
        return error->status;
    segment_entry_append(&w->raw, entry);
    return last_entry_advance(w->last, index, entry, error);
}

static const char *
task_of(enum era_cause cause)
{
    switch (cause) {
    case ERA_RESEED: return ALONE_TASK;
    case ERA_PROMOTION: return PROMOTION_TASK;
    case ERA_BACKUP: return BACKUP_TASK;
    case ERA_UNDROP: return "undrop";
    default: return "recover";
    }
}

/* The `in_doubt` entries before it have come from a disk, and may never have been committed. */
static t4_status
add_jump(struct era_writer *w, uint64_t in_doubt, struct error *error)
{
    const struct objectlog_options *o = objectlog_options(w->log);
    const struct era_start *s = w->start;
    const struct lock_object *lock =
        s->chain != nullptr ? s->chain->lock : objectlog_lock(w->log);
    const struct last_entry *last = w->last;
    struct era_list eras = last->eras;
    struct new_era era = {&eras, s->cause, .after_term = eras.term, .in_doubt = in_doubt,
                          .slot = s->chain != nullptr
                                      ? s->chain->end.next_slot
                                      : objectlog_manifest(w->log)->floor.next_slot};
    struct entry e = {.term = lock->term,
                      .time_ms = last->time_ms,
                      .reset = {last->generation + jump_generations(s->jump.cause),
                                last->index, last->revision}};
    struct jump jump = s->jump;
    struct buffer entry = {};
    t4_status status;

    jump.known = last->revision;
    if (lock->data_format >= DATA_FORMAT_ORIGINS)
        e.origin = origin_of_task(task_of(s->cause));
    if (s->id != nullptr)
        memcpy(era.id, s->id, sizeof era.id);
    else
        o->env->random(o->env->state, era.id, sizeof era.id);
    era_encode_reset(s->id != nullptr ? last->time_ms + 1
                                      : object_checked_time_ms(o->store),
                     &e, jump_revision(jump),
                     eras_are_kept(&eras, lock->data_format) ? &era : nullptr, &entry);
    status = add_entry(w, e.index, buffer_slice(&entry), error);
    buffer_free(&entry);
    return status;
}

t4_status
era_publish(struct objectlog *log, const struct last_entry *last, struct error *error)
{
    struct manifest_object next = *objectlog_manifest(log);

    if (eras_tag(&last->eras) == eras_tag(&next.eras))
        return T4_OK;
    next.eras = last->eras;
    return objectlog_write_manifest(log, objectlog_lock(log)->term, &next, error);
}

t4_status
begin_era(struct objectlog *log, const struct era_start *start, struct last_entry *last,
          int64_t *kept, struct error *error)
{
    struct era_writer w = {log, start, last, .stored = last->index};
    uint64_t chain_end = last->index;
    t4_status status = start->tail != nullptr
                           ? start->tail(start->arg, last, add_entry, &w, error)
                           : T4_OK;

    CHECK((ERA_BIT(start->cause) & ERAS_WITH_LOSS) != 0);
    if (kept != nullptr)
        *kept = last->revision;
    if (status == T4_OK)
        status = add_jump(&w, last->index - chain_end, error);
    if (status == T4_OK)
        status = flush(&w, error);
    buffer_free(&w.raw);
    return status == T4_OK && start->chain == nullptr ? era_publish(log, last, error)
                                                      : status;
}
