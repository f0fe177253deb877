/*
 * apply.c - turns a request's effects into an entry, and queues its response.
 *
 * Everything that can fail comes first: txn/ collects the effects, and we encode the
 * entry and reserve log space for it. Only then do the versions enter the memtable and
 * the caller update its tables. From that point the entry will commit unless the process
 * dies.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/log.h"
#include "base/units.h"
#include "base/usage/guests.h"
#include "format/jump.h"
#include "log/leadership/leadership.h"
#include "node/core/request_int.h"
#include "node/evaluation/evaluation_int.h"

#define DISK_COPIES 3u /* of an entry: in the log, the engine and the built-in store */

/* --- time ----------------------------------------------------------------------------------- */

void
apply_follow_time(struct evaluation *e)
{
    struct clock_view view;

    e->took_over_ns = e->time_boot_ns = core_now(e->core);
    e->core->newest_ms = e->time_ms;
    core_look_at_clock(e->core, &view); /* the store may have told its time by now */
}

/*
 * Returns the next entry's timestamp. It never decreases, because a search by time stops at
 * the first later entry. So the clock can be behind the newest entry, if it was ahead and
 * then corrected. Time then advances at half speed. If it stood still, retention periods
 * could last for years.
 */
uint64_t
apply_next_time_ms(struct evaluation *e)
{
    const struct node_options *o = &e->core->options;
    uint64_t now = core_now(e->core), passed = (now - e->time_boot_ns) / MILLISECOND;
    uint64_t next = server_clock_now_ms(o->clock, now);

    if (next < e->time_ms + passed / 2)
        next = e->time_ms + passed / 2;
    if (next == e->time_ms)
        return next;
    e->time_ms = next;
    e->time_boot_ns = now;
    atomic_store_explicit(&e->core->newest_ms, next, memory_order_relaxed);
    return next;
}

/* --- applying effects ----------------------------------------------------------------------- */

static struct mutation
as_logged(const struct evaluation *e, struct mutation m)
{
    if (e->core->identity.format < DATA_FORMAT_TRIGGER_MARKS)
        m.flags &= (uint8_t) ~(MUTATION_MARKED | MUTATION_TRIGGER_UPDATES);
    return m;
}

static void
insert_versions(struct evaluation *e, const struct entry *head, const struct mutation *m,
                size_t count)
{
    struct buffer ikey = {0};
    uint32_t sub = 0;

    for (size_t i = 0; i < count; i++) {
        struct mutation logged = as_logged(e, m[i]);
        struct version v;

        mutation_version(head, &logged, &sub, &ikey, &v);
        mvcc_insert(e->core->mvcc, buffer_slice(&ikey), &v);
    }
    buffer_free(&ikey);
}

/*
 * Every entry passes here, whoever has made it.  The stages after the log cannot refuse one,
 * and bounds.h proves that they need not.
 */
static enum etcd_error
check_size(const struct evaluation *e, const struct effects *f)
{
    const struct node_options *o = &e->core->options;
    uint64_t bytes = e->entry.len, free_bytes;

    if (bytes > entry_bytes_max(e->core->identity.format))
        return ETCD_CHANGE_TOO_LARGE;
    for (size_t i = 0; bytes > PAIR_BYTES_MAX && i < f->n; i++)
        if (f->mutation[i].key.len + f->mutation[i].value.len > PAIR_BYTES_MAX)
            return ETCD_REQUEST_TOO_LARGE;
    /* The log's reserve does not cover it, and all writes would wait behind it for room. */
    if (bytes > o->wal.segment_bytes &&
        o->env->free_space(o->env->state, e->core->data_dir, &free_bytes, NULL) ==
            T4_OK &&
        free_bytes < DISK_COPIES * bytes)
        return ETCD_NO_ROOM_FOR_CHANGE;
    return ETCD_OK;
}

/* Reserves log space for the entry. This is the last step that can fail. */
static enum etcd_error
reserve(struct evaluation *e, bool urgent)
{
    if (atomic_load_explicit(&e->limits->log_is_gone, memory_order_relaxed))
        return ETCD_LOG_IS_GONE;
    if (e->core->leadership != NULL && leadership_refuses_writes(e->core->leadership))
        return ETCD_STORE_IS_UNWRITABLE;
    switch (wal_reserve(e->core->wal, wal_frame_size(e->entry.len), urgent)) {
    case T4_OK: return ETCD_OK;
    case T4_E_NOSPACE:
        atomic_store(&e->limits->wal_full, true);
        limits_settle_space(e->limits);
        return ETCD_NO_SPACE;
    default: /* the log has failed, and the process is about to exit */
        return ETCD_STOPPED;
    }
}

static void
count_keys(struct evaluation *e, const struct effects *f)
{
    int64_t puts = 0, deletes = 0, bytes = 0;

    for (size_t i = 0; i < f->n; i++) {
        const struct mutation *m = &f->mutation[i];

        if (m->space != SPACE_KEYS)
            continue;
        if (m->flags & MUTATION_TOMBSTONE) {
            deletes++;
            continue;
        }
        puts++;
        bytes += (int64_t)(m->key.len + m->value.len);
    }
    metric_add_alone(&e->core->metrics, METRIC_PUTS, puts);
    metric_add_alone(&e->core->metrics, METRIC_PUT_BYTES, bytes);
    metric_add_alone(&e->core->metrics, METRIC_DELETES, deletes);
}

/* Finds the new figures of the prefixes that the effects grow or shrink. */
static t4_status
weigh(struct evaluation *e, const struct effects *f, const struct mutation **figures,
      size_t *n)
{
    t4_status status = T4_OK;

    prefix_uses_begin(&e->prefixes);
    for (size_t i = 0; i < f->n && status == T4_OK; i++)
        status =
            prefix_uses_weigh(&e->prefixes, &e->reader, e->core->term, &f->mutation[i]);
    *figures = prefix_uses_records(&e->prefixes, n);
    return status;
}

/* A hosted database flushes early when the memtables of all of them hold too much. */
static void
keep_within_budget(struct evaluation *e)
{
    struct mvcc *mvcc = e->core->mvcc;

    if (usage_hold_memtables(e->core->options.guest, mvcc_held_bytes(mvcc)) ||
        mvcc_frozen_count(mvcc) > 0)
        return;
    mvcc_freeze(mvcc);
    engine_work_poke(e->engine_work);
}

/* The entry is certain now. */
static void
apply_eras(struct evaluation *e, const struct entry *head)
{
    struct byte_reader r = reader_of(buffer_slice(&e->entry));
    struct era_list eras;
    struct mutation record;
    struct entry decoded;

    CHECK(entry_decode_head(&r, &decoded) && entry_next(&r, &record) &&
          eras_decode(record.value, &eras));
    insert_versions(e, head, &record, 1);
    core_set_eras(e->core, &eras);
}

static void
add_eras(struct evaluation *e, const struct entry *head, const struct new_era *jump)
{
    struct era_list eras;

    core_next_eras(e->core, head, jump, publication_now(e->publication).index, &eras);
    eras_add_to_entry(&e->entry, &eras);
}

enum etcd_error
apply_effects(struct evaluation *e, const struct effects *f)
{
    struct entry head = {.kind = f->compact_to > 0 ? ENTRY_COMPACTION : ENTRY_NORMAL,
                         .compact_revision = f->compact_to,
                         .index = e->now.index + 1,
                         .term = e->core->term,
                         .revision = e->now.revision + f->new_revision,
                         .time_ms = apply_next_time_ms(e),
                         .mutations = (uint32_t)(f->n + f->n_extra)};
    const struct mutation *figures = NULL;
    size_t n_figures = 0;
    bool has_eras;
    enum etcd_error error;

    ASSERT(role_is_held(e->role));
    CHECK(!e->has_entry); /* apply_hand_over() must have taken the previous entry */
    CHECK(e->core->identity.format >= DATA_FORMAT_VOTES); /* I15; see data_format.h */
    if (e->prefixes.n > 0 &&
        (error = etcd_read_error(weigh(e, f, &figures, &n_figures))) != ETCD_OK)
        return error;
    if (f->jump != NULL) { /* a new generation would send the followers to the store */
        head.kind = ENTRY_RESET;
        head.revision = f->compact_to;
        head.reset = (struct entry_reset){e->core->identity.generation, e->now.index,
                                          e->now.revision};
    }
    has_eras = core_eras_are_due(e->core, &head);
    head.mutations += (uint32_t)n_figures + has_eras;
    head.origin = e->origin;
    head.result = e->result;
    entry_encode_head(&e->entry, &head);
    if (has_eras)
        add_eras(e, &head, f->jump);
    for (size_t i = 0; i < f->n; i++) {
        struct mutation m = as_logged(e, f->mutation[i]);

        entry_add(&e->entry, &m);
    }
    for (size_t i = 0; i < f->n_extra; i++)
        entry_add(&e->entry, &f->extra[i]);
    for (size_t i = 0; i < n_figures; i++)
        entry_add(&e->entry, &figures[i]);
    if ((error = check_size(e, f)) != ETCD_OK ||
        (error = reserve(e, f->urgent)) != ETCD_OK) {
        buffer_clear(&e->entry);
        return error;
    }
    /* Nothing below can fail, so it is now safe to change the state. */
    if (outcomes_depend_on(&e->outcomes, &head))
        outcomes_note(e, &head, reader_of(slice_str("")));
    e->now.index = head.index;
    e->now.revision = head.revision;
    if (f->compact_to > 0)
        e->now.compacted = f->compact_to;
    if (has_eras)
        apply_eras(e, &head);
    insert_versions(e, &head, f->mutation, f->n);
    insert_versions(e, &head, f->extra, f->n_extra);
    if (e->prefixes.touched != NULL) {
        insert_versions(e, &head, figures, n_figures);
        prefix_uses_commit(&e->prefixes);
    }
    if (mvcc_entry_done(e->core->mvcc, head.index, head.revision, head.time_ms))
        engine_work_poke(e->engine_work); /* a memtable is full */
    if (e->core->options.guest != NULL)
        keep_within_budget(e);
    if (f->n > 0)
        count_keys(e, f);
    if (e->rehearsals.running != NULL)
        rehearsals_note_entry(&e->rehearsals, head.index, f->mutation, f->n);
    atomic_store_explicit(&e->scripting->evaluated_revision, head.revision,
                          memory_order_release);
    e->has_entry = true;
    return ETCD_OK;
}

enum etcd_error
apply_record(struct evaluation *e, const struct mutation *record, bool urgent)
{
    struct effects f = {.extra = record, .n_extra = 1, .urgent = urgent};

    return apply_effects(e, &f);
}

enum etcd_error
apply_compaction(struct evaluation *e, int64_t revision)
{
    struct mutation record = {.space = SPACE_SYSTEM, .key = slice_str(COMPACTED_KEY)};
    struct effects f = {
        .extra = &record, .n_extra = 1, .compact_to = revision, .urgent = true};
    struct buffer value = {0};
    enum etcd_error error;

    buffer_append_varint(&value, (uint64_t)revision);
    record.value = buffer_slice(&value);
    error = apply_effects(e, &f);
    buffer_free(&value);
    return error;
}

enum etcd_error
apply_voters(struct evaluation *e, const struct voters_record *list, bool jumps)
{
    struct mutation record[] = {{.space = SPACE_SYSTEM, .key = slice_str(VOTERS_KEY)},
                                {.space = SPACE_SYSTEM, .key = slice_str(COMPACTED_KEY)}};
    struct effects f = {.extra = record, .n_extra = jumps ? 2 : 1, .urgent = true};
    struct new_era era = {.cause = ERA_ALONE};
    struct buffer voters = {0}, compacted = {0};
    enum etcd_error error;

    if (jumps) {
        struct env *env = e->core->options.env;

        env->random(env->state, era.id, sizeof era.id);
        f.jump = &era;
        f.compact_to = jump_into_era(
            jump_revision((struct jump){JUMP_LOST_TAIL, .known = e->now.revision}), &era);
    }
    voters_encode(&voters, list);
    buffer_append_varint(&compacted, (uint64_t)f.compact_to);
    record[0].value = buffer_slice(&voters);
    record[1].value = buffer_slice(&compacted);
    error = apply_effects(e, &f);
    if (error == ETCD_OK)
        e->voters = *list;
    buffer_free(&voters);
    buffer_free(&compacted);
    return error;
}

void
apply_hand_over(struct evaluation *e)
{
    if (e->has_entry)
        log_buffer_append(e->log_buffer, &e->now, buffer_slice(&e->entry));
    e->has_entry = false;
    buffer_clear(&e->entry);
}

void
apply_answer(struct evaluation *e, struct node_request *r, enum etcd_error error)
{
    ASSERT(role_is_held(e->role));
    error = request_outcome(r, error);
    e->last = error;
    e->last_steps = r->budget.steps;
    if (error == ETCD_OVER_LIMIT && r->refusal == NULL)
        r->refusal = r->budget.refusal;
    /* Without an entry, no commit will show that we still led when we evaluated it. */
    r->wait.term = 0;
    if (e->core->member != NULL && !e->has_entry && error != ETCD_NO_LEADER &&
        (int)r->op < NODE_INTERNAL && !request_is_local(r))
        r->wait.term = e->core->term;
    if (error != ETCD_OK) {
        chain_free(&r->response);
        metric_add(&e->core->metrics, METRIC_REQUESTS_FAILED, 1);
    }
    /*
     * Queue the response first. The entry may be published as soon as it is in the
     * buffer, and a response that missed that would wait for the next publication.
     */
    publication_answer(e->publication, r, e->now.index, error);
    apply_hand_over(e);
}
