/*
 * catchup_receive.c - fetches a peer's engine and log into staged files.
 *
 * We ask for the next part before we write the last one, so two are in memory at most.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/log.h"
#include "data/mvcc/sweep.h"
#include "format/copies.h"
#include "format/segment.h"
#include "node/commit/intake_int.h"
#include "node/core/disk_int.h"
#include "node/member/member_int.h"

#define ASK_AGAIN_NS (5 * SECOND)
#define LOOK_NS (SECOND / 4)

struct reception {
    struct catchup *catchup;
    struct core *core;
    uint64_t peer, id, bytes;
    struct buffer question, message;
    struct catchup_message part; /* in `message` */
    struct copy_description copy;
    struct engine *engine;
    struct mvcc *mvcc;
    uint64_t hash;
    struct staged_log log;
};

/* --- asking ------------------------------------------------------------------------- */

static void
ask_source(struct reception *r, enum catchup_kind kind, uint64_t number,
           const struct copy_description *wish)
{
    struct catchup *k = r->catchup;

    catchup_message_encode(
        &r->question, &(struct catchup_message){kind, .id = r->id, .number = number});
    if (wish != NULL)
        copy_description_append(&r->question, wish);
    mutex_lock(&k->lock);
    k->peer = kind == CATCHUP_ASK ? r->peer : 0;
    k->id = r->id;
    k->number = number;
    buffer_clear(&k->part);
    if (kind == CATCHUP_CLOSE)
        buffer_free(&k->part);
    if (number > 0)
        snprintf(k->state, sizeof k->state,
                 "copying the data of member %" PRIx64 ": %" PRIu64 " of about %" PRIu64
                 " MiB",
                 r->peer, r->bytes >> 20, r->copy.bytes >> 20);
    mutex_unlock(&k->lock);
    catchup_send(k, r->peer, buffer_slice(&r->question));
}

static bool
take_arrived_part(struct reception *r)
{
    struct catchup *k = r->catchup;
    struct buffer spare = r->message;
    bool has_part;

    mutex_lock(&k->lock);
    if (k->part.len == 0)
        condition_wait_for(&k->arrived, &k->lock, LOOK_NS);
    has_part = k->part.len > 0;
    if (has_part) {
        r->message = k->part;
        k->part = spare;
    }
    mutex_unlock(&k->lock);
    return has_part && catchup_message_decode(buffer_slice(&r->message), &r->part);
}

/* A new leader may have had the entries that the last one lacked. */
static bool
is_superfluous(struct core *c)
{
    bool is_ready;

    mutex_lock(&c->member->lock);
    is_ready = c->member->is_ready;
    mutex_unlock(&c->member->lock);
    return c->stopping || (is_ready && mvcc_is_complete(c->mvcc));
}

/* A connection that breaks and comes back costs only the part in flight. */
static t4_status
await_part(struct reception *r, uint64_t patience_ns, struct error *error)
{
    uint64_t began = core_now(r->core), asked = began;

    for (;;) {
        uint64_t now = core_now(r->core);
        bool is_due = now - asked >= ASK_AGAIN_NS;

        if (is_superfluous(r->core))
            return error_set(error, T4_E_CANCELLED, "the copy is no longer needed");
        if (take_arrived_part(r))
            break;
        if (now - began >= patience_ns ||
            (is_due && !catchup_send(r->catchup, r->peer, buffer_slice(&r->question))))
            return error_set(error, T4_E_UNAVAILABLE, "it does not answer");
        if (is_due)
            asked = now;
    }
    if (r->part.kind == CATCHUP_CLOSE)
        return error_set(error, T4_E_UNAVAILABLE, "%.*s", (int)r->part.body.len,
                         (const char *)r->part.body.data);
    return T4_OK;
}

/* --- writing ------------------------------------------------------------------------ */

/* A new directory takes the database's ids.  Any directory follows its format first (I15). */
static t4_status
adopt_description(struct reception *r, enum catchup_kind kind, struct error *error)
{
    const struct copy_description *d = &r->copy;
    struct identity *id = &r->core->identity;
    struct member *m = r->core->member;
    t4_status status;

    if (r->part.kind != kind || !copy_description_decode(r->part.body, &r->copy) ||
        d->last_term != 0 || d->is_switching)
        return error_set(error, T4_E_CORRUPT, "its answer is malformed");
    role_take(m->role);
    if (id->fresh) {
        id->cluster_id = d->cluster_id;
        id->lineage = d->lineage;
        id->generation = d->generation;
        id->format = d->data_format;
        status = identity_write(r->core, error);
    } else if (id->cluster_id != d->cluster_id || id->lineage != d->lineage) {
        status = error_set(error, T4_E_INVALID, "it has another database");
    } else {
        status = identity_raise(r->core, d->data_format, error);
    }
    role_leave(m->role);
    intake_wake(m->intake);
    return status;
}

static t4_status
open_staged_files(struct reception *r, uint64_t *lacking, struct error *error)
{
    struct core *c = r->core;
    uint64_t needed = r->copy.bytes + r->copy.bytes / 8, room = disk_engine_room(c);
    struct mvcc_options options = {.env = c->options.env, .memtable_bytes = 65536};
    t4_status status;

    if (room < needed) {
        *lacking = needed - room;
        return error_set(error, T4_E_NOSPACE, "the disk of %s needs %" PRIu64 " MiB more",
                         c->data_dir, (*lacking >> 20) + 1);
    }
    status = core_open_incoming_engine(c, &r->engine, error);
    options.engine = r->engine;
    if (status == T4_OK)
        status = mvcc_open(&options, &r->mvcc, &(struct mvcc_state){0}, error);
    return status == T4_OK ? staged_log_open(c, &r->copy, &r->log, error) : status;
}

static t4_status
write_part(struct reception *r, struct error *error)
{
    struct byte_reader entries = reader_of(r->part.body);
    struct t4_slice entry;
    t4_status status = T4_OK;

    r->bytes += r->part.body.len;
    metric_add(&r->core->metrics, METRIC_PEER_COPIED, (int64_t)r->part.body.len);
    if (r->part.kind == CATCHUP_RECORDS)
        return mvcc_import(r->mvcc, r->part.body, r->copy.flushed, &r->hash, error);
    while (status == T4_OK && segment_entry_next(&entries, &entry))
        status = staged_log_add(&r->log, entry, error);
    return status;
}

static t4_status
receive_parts(struct reception *r, struct error *error)
{
    t4_status status;

    ask_source(r, CATCHUP_ASK, 1, NULL);
    while ((status = await_part(r, CATCHUP_SILENCE_NS, error)) == T4_OK &&
           (r->part.kind == CATCHUP_RECORDS || r->part.kind == CATCHUP_ENTRIES)) {
        ask_source(r, CATCHUP_ASK, r->part.number + 1, NULL);
        if ((status = write_part(r, error)) != T4_OK)
            return status;
    }
    if (status == T4_OK)
        status = adopt_description(r, CATCHUP_END, error);
    if (status == T4_OK && (r->hash != r->copy.hash || r->log.last != r->copy.last))
        return error_set(error, T4_E_CORRUPT, "the copy differs from what it has sent");
    return status == T4_OK ? staged_log_sync(&r->log, error) : status;
}

/* Decides what must stay of our own files, before the copy replaces them. */
static t4_status
compare_with_copy(struct reception *r, uint64_t generation, struct error *error)
{
    struct core *c = r->core;
    struct published now = publication_now(c->member->publication);
    struct era_list eras;
    struct copy_summary own = {&eras, wal_last_index(c->wal), .committed = now.index,
                               .sample = {now.index, now.revision},
                               .generation = generation};
    const struct copy_summary theirs = {&r->copy.eras,
                                        r->copy.last,
                                        r->copy.last,
                                        r->log.last_term,
                                        .sample = {r->copy.last, r->log.last_revision},
                                        .generation = r->copy.generation};
    struct copy_comparison found;

    if (own.last_index < own.committed) /* the log has not begun after a checkpoint yet */
        own.last_index = own.committed;
    core_recall_eras(c, &eras);
    wal_replay(c->wal,
               wal_has(c->wal, now.index + 1) ? now.index : wal_first_index(c->wal) - 1,
               own.last_index, eras_note_entry, &eras, &(struct error){0});
    own.last_term = eras.term;
    found = copies_compare(&own, &theirs);
    if (found.relation != COPY_FORKED && found.relation != COPY_UNKNOWN)
        return T4_OK;
    r->copy.saves_log = found.common == 0 || found.common < own.committed ||
                        (found.other_causes & ERAS_WITH_LOSS) != 0;
    if (found.common >= own.committed || wal_has(c->wal, found.common + 1) ||
        core_keep_engine(c))
        return T4_OK;
    return error_set(error, T4_E_NOSPACE, "cannot write to %s", c->data_dir);
}

t4_status
catchup_receive(struct catchup *k, uint64_t peer, uint64_t least, uint64_t *lacking,
                struct error *error)
{
    struct reception r = {.catchup = k, .core = k->core, .peer = peer};
    struct copy_description wish = {.last = least};
    struct env *env = k->core->options.env;
    t4_status status;
    char name[24];

    mutex_lock(&k->core->member->lock);
    wish.generation = k->core->member->own.generation;
    mutex_unlock(&k->core->member->lock);
    snprintf(name, sizeof name, "%" PRIx64, peer);
    env->random(env->state, &r.id, sizeof r.id);
    r.id |= 1;
    ask_source(&r, CATCHUP_ASK, 0, &wish);
    status = await_part(&r, ASK_AGAIN_NS, error) == T4_OK
                 ? adopt_description(&r, CATCHUP_OFFER, error)
                 : T4_E_NOTFOUND;
    if (status == T4_OK)
        status = open_staged_files(&r, lacking, error);
    if (status == T4_OK) {
        LOG_INFO("copying a peer's data, because the object store cannot supply it",
                 "member", name, NULL);
        status = receive_parts(&r, error);
    }
    ask_source(&r, CATCHUP_CLOSE, 0, NULL);
    r.copy.last_term = r.log.last_term;
    if (status == T4_OK)
        status = compare_with_copy(&r, wish.generation, error);
    staged_log_close(&r.log);
    mvcc_free(r.mvcc);
    engine_close(r.engine);
    buffer_free(&r.question);
    buffer_free(&r.message);
    if (status == T4_OK)
        status = catchup_stage(k->core, &r.copy, error);
    if (status != T4_OK) {
        catchup_discard(k->core);
        error_wrap(error, "cannot copy the data of member %s", name);
    }
    return status;
}
