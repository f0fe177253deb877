/*
 * recover.c - rebuilds a node's state from the engine and the log.
 *
 * The engine holds everything up to its flushed index. We read leases, alarms and the
 * compacted revision from its space 's', and then replay later entries into memtables
 * exactly as they were first inserted. Entries carry effects, so replay evaluates
 * nothing.
 *
 * With an object store the engine is only a cache. If it does not match the log, we
 * discard and rebuild it. A damaged log is saved before anything of it is given up (I3).
 *
 * Threads: the main thread at startup, later the store thread with the role.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/env/file.h"
#include "base/hints.h"
#include "base/log.h"
#include "base/memory.h"
#include "data/accounts/signers.h"
#include "data/mvcc/sweep.h"
#include "data/script/receipt.h"
#include "format/merges.h"
#include "format/unfinished.h"
#include "node/core/disk_int.h"
#include "node/engine/engine_sweep_int.h"
#include "node/evaluation/evaluation_int.h"

/* --- system records ------------------------------------------------------------------------- */

/* Applies a record of space 's', or its deletion, to the evaluation state. */
static bool
system_record(struct evaluation *e, uint64_t index, struct t4_slice key,
              const struct t4_slice *value)
{
    int64_t id, ttl, remaining;

    if (slice_equal(key, slice_str(COMPACTED_KEY))) {
        struct byte_reader r;

        if (value == NULL)
            return false;
        r = reader_of(*value);
        e->now.compacted = (int64_t)reader_varint(&r);
        return !r.bad;
    }
    if (lease_key_decode(key, &id)) {
        struct lease *l = lease_find(e->leases, id);

        if (l != NULL)
            lease_remove(e->leases, l);
        if (value == NULL)
            return true;
        if (!lease_value_decode(*value, &ttl, &remaining))
            return false;
        l = lease_add(e->leases, id, ttl, remaining, lease_value_owner(*value), 0);
        l->logged_index = index;
        leases_charge(e, l, NULL);
        if (lease_value_rests(*value))
            lease_rest(e->leases, l);
        return true;
    }
    if (accounts_is_key(key))
        return accounts_apply(&e->accounts, key, value) &&
               prefix_uses_apply(&e->prefixes, key, value);
    if (prefix_use_is_key(key))
        return prefix_uses_apply(&e->prefixes, key, value);
    if (script_is_key(key))
        return catalog_apply(&e->catalog, key, value);
    if (receipt_is_key(key)) {
        e->receipts = RECEIPTS_DUE; /* a sleeper may be awake only briefly */
        return true;
    }
    if (mark_is_key(key) || slice_equal(key, slice_str(MERGES_KEY)))
        return true;
    if (slice_equal(key, slice_str(VOTERS_KEY))) {
        e->voters = (struct voters_record){0};
        return value == NULL || voters_decode(*value, &e->voters);
    }
    if (slice_equal(key, slice_str(ERAS_KEY))) {
        struct era_list eras;

        if (value == NULL || !eras_decode(*value, &eras))
            return false;
        core_set_eras(e->core, &eras);
        return true;
    }
    if (slice_equal(key, slice_str(UNFINISHED_KEY))) {
        core_set_unfinished(e->core, value);
        return true;
    }
    if (alarm_is_key(key))
        return alarm_record(e, key, value);
    if (slice_equal(key, slice_str(MIRROR_KEY))) {
        struct mirror_record record = {0};

        if (value != NULL && !mirror_record_decode(*value, &record))
            return false;
        mirroring_set(e, record);
        return true;
    }
    return false; /* written by a newer version */
}

static t4_status
read_system_space(struct evaluation *e, struct error *error)
{
    struct mvcc_reader reader;
    struct mvcc_walk walk;
    struct t4_slice ikey;
    struct version v;
    t4_status status = mvcc_read_begin(e->core->mvcc, &reader);

    if (status != T4_OK)
        return error_set(error, status, "cannot read the storage engine: %s",
                         status_text(status));
    status = mvcc_check_system(&reader, error);
    if (status != T4_OK) {
        mvcc_read_end(&reader);
        return status;
    }
    mvcc_walk_begin(&walk, &reader, slice_str("s"), slice_of(NULL, 0), STAMP_NEWEST);
    while ((status = mvcc_walk_next(&walk, &ikey, &v)) == T4_OK)
        if (!system_record(e, v.stamp, slice_of(ikey.data + 1, ikey.len - 1), &v.value)) {
            status = T4_E_CORRUPT;
            break;
        }
    mvcc_walk_end(&walk);
    mvcc_read_end(&reader);
    scripting_stage(e->scripting, e->now.index, true, e->catalog);
    e->scripting->evaluated_revision = e->now.revision;
    if (status == T4_E_NOTFOUND)
        return T4_OK;
    error_set(error, status, "the storage engine's system records cannot be read: %s",
              status_text(status));
    return error_hint(error, "stop the server and delete the engine's folder: the next "
                             "start rebuilds it from the log");
}

/* --- replay --------------------------------------------------------------------------------- */

struct replay {
    struct evaluation *evaluation;
    uint64_t commit; /* what is replayed may be published up to here */
};

static t4_status
damaged(uint64_t index, struct error *error)
{
    error_set(error, T4_E_CORRUPT,
              "log entry %llu has a valid checksum but cannot be decoded",
              (unsigned long long)index);
    return error_hint(error, "another version of t4 wrote it: start that version");
}

/* Flushes during replay, to limit memory. Uncommitted entries cannot be flushed. */
static t4_status
make_room(const struct replay *r, struct error *error)
{
    struct evaluation *e = r->evaluation;
    const struct node_options *o = &e->core->options;
    struct mvcc *mvcc = e->core->mvcc;

    while (mvcc_frozen_count(mvcc) >= FROZEN_MAX && e->now.index <= r->commit &&
           !atomic_load(&e->core->stopping)) {
        uint64_t pause;
        t4_status status;

        if (atomic_load(&e->engine_work->has_thread)) {
            engine_work_wait_flush(e->engine_work);
            continue;
        }
        status = mvcc_work(mvcc, &pause, error);
        /*
         * A full disk must not prevent startup. What we accepted while it was full fitted
         * in memory then, and does now. (If the engine was deleted, the log may be
         * longer.)
         */
        if (status == T4_E_NOSPACE &&
            mvcc_held_bytes(mvcc) <= o->backlog_bytes + 2 * o->database.memtable_bytes)
            break;
        if (status != T4_OK && status != T4_E_NOTFOUND)
            return status;
    }
    return T4_OK;
}

/* Applies an entry to the memtable and the tables. False if it cannot be decoded. */
static bool
replay_mutations(struct evaluation *e, const struct entry *head, struct byte_reader *r)
{
    struct buffer ikey = {0};
    uint32_t sub = 0, i;

    for (i = 0; i < head->mutations; i++) {
        struct mutation m;
        struct version v;

        if (!entry_next(r, &m))
            break;
        if (m.space == SPACE_SYSTEM &&
            !system_record(e, head->index, m.key,
                           m.flags & MUTATION_TOMBSTONE ? NULL : &m.value))
            break;
        mutation_version(head, &m, &sub, &ikey, &v);
        mvcc_insert(e->core->mvcc, buffer_slice(&ikey), &v);
    }
    buffer_free(&ikey);
    return i == head->mutations && entry_end(r);
}

static t4_status
replay_entry(void *arg, uint64_t index, struct t4_slice bytes, struct error *error)
{
    const struct replay *replay = arg;
    struct evaluation *e = replay->evaluation;
    uint64_t accounts_before = accounts_serial(e->accounts);
    struct byte_reader r = reader_of(bytes);
    struct entry head;

    if (!entry_decode_head(&r, &head) || head.index != index ||
        head.revision < e->now.revision)
        return damaged(index, error);
    if (outcomes_depend_on(&e->outcomes, &head))
        outcomes_note(e, &head, r);
    if (!replay_mutations(e, &head, &r))
        return damaged(index, error);
    if (index > replay->commit && accounts_serial(e->accounts) != accounts_before)
        publication_stage(e->publication, index, e->accounts);
    if (e->catalog->serial == 0) /* the entry changed a module */
        scripting_stage(e->scripting, index, index <= replay->commit, e->catalog);
    e->now.index = index;
    e->now.revision = head.revision;
    e->scripting->evaluated_revision = head.revision;
    e->time_ms = head.time_ms > e->time_ms ? head.time_ms : e->time_ms;
    atomic_store_explicit(&e->core->newest_ms, e->time_ms, memory_order_relaxed);
    /* Publish before the memtable can freeze: a flush takes only published entries. */
    if (index <= replay->commit)
        mvcc_publish(e->core->mvcc, index, e->now.compacted);
    if (!mvcc_entry_done(e->core->mvcc, index, head.revision, e->time_ms))
        return T4_OK;
    return make_room(replay, error);
}

t4_status
recover_more(struct evaluation *e, uint64_t last, uint64_t commit, struct error *error)
{
    struct replay replay = {e, commit};
    t4_status status;

    ASSERT(role_is_held(e->role));
    CHECK(!atomic_load(&e->core->leading)); /* new entries must follow the replay */
    status = wal_replay(e->core->wal, e->now.index, last, replay_entry, &replay, error);
    /* Beyond `commit`, e->now may include a compaction that is later rolled back. */
    if (status == T4_OK && e->now.index <= commit)
        mvcc_publish(e->core->mvcc, e->now.index, e->now.compacted);
    return status;
}

bool
recover_may_wait(const struct evaluation *e, uint64_t commit)
{
    /* Each entry can freeze one memtable. */
    return mvcc_frozen_count(e->core->mvcc) + commit >= e->now.index + FROZEN_MAX;
}

t4_status
recover_follow(struct evaluation *e, struct wal_reader *reader, uint64_t commit,
               struct error *error)
{
    struct replay unpublished = {e, 0}, published = {e, commit};
    t4_status status = T4_OK;

    while (status == T4_OK && e->now.index < commit) {
        struct t4_slice entry;
        uint64_t index;

        status = wal_reader_next(reader, commit, &index, &entry, error);
        CHECK(status != T4_E_NOTFOUND); /* a follower commits only what it has */
        if (status == T4_OK)
            status = replay_entry(&unpublished, index, entry, error);
        if (status == T4_OK &&
            (index == commit || mvcc_frozen_count(e->core->mvcc) >= FROZEN_MAX)) {
            publication_advance(e->publication, e->now);
            status = make_room(&published, error);
        }
    }
    return status;
}

/* --- the engine ----------------------------------------------------------------------------- */

/* Adopts the engine's content at this position, and reads its system records. */
static t4_status
begin_at(struct evaluation *e, uint64_t index, int64_t revision, uint64_t time_ms,
         struct error *error)
{
    t4_status status;

    e->now = (struct published){index, revision, -1};
    e->time_ms = time_ms;
    status = read_system_space(e, error);
    if (status == T4_OK)
        mvcc_publish(e->core->mvcc, index, e->now.compacted);
    return status;
}

static t4_status
open_versions(struct evaluation *e, struct error *error)
{
    struct core *c = e->core;
    struct mvcc_options options = {
        .env = c->options.env,
        .engine = c->engine,
        .cluster_id = c->identity.cluster_id,
        .lineage = c->identity.lineage,
        .memtable_bytes = c->options.database.memtable_bytes,
        .pool = &c->pool,
        .flush_slice = disk_flush_slice(c),
        .flush_pause_ns = 5000000,
        .metrics = &c->metrics,
        .damaged = core_engine_damaged,
        .damaged_arg = c,
    };
    struct mvcc_state state;
    t4_status status = mvcc_open(&options, &c->mvcc, &state, error);

    return status == T4_OK
               ? begin_at(e, state.flushed, state.revision, state.time_ms, error)
               : status;
}

static void
forget_system_records(struct evaluation *e)
{
    lease_table_free(e->leases);
    e->leases = lease_table_new(e->core->identity.incarnation);
    limits_forget_alarms(e->limits);
    core_set_unfinished(e->core, NULL);
    core_set_eras(e->core, NULL);
    e->voters = (struct voters_record){0};
    mirroring_set(e, (struct mirror_record){0});
    accounts_unref(e->accounts);
    e->accounts = accounts_new();
    prefix_uses_clear(&e->prefixes);
    catalog_unref(e->catalog);
    e->catalog = catalog_new();
}

/* The log will begin after the checkpoint, and so without the eras' record. */
static t4_status
begin_at_checkpoint(struct evaluation *e, const struct checkpoint_object *c,
                    struct error *error)
{
    t4_status status = begin_at(e, c->index, c->revision, c->time_ms, error);

    if (status == T4_OK && e->core->eras.tag == 0)
        core_forget_saved_eras(e->core);
    else if (status == T4_OK)
        core_save_eras(e->core, c->index);
    return status;
}

t4_status
recover_from_seed(struct evaluation *e, const struct checkpoint_object *c,
                  struct error *error)
{
    forget_system_records(e);
    return begin_at_checkpoint(e, c, error);
}

t4_status
recover_roll_back(struct evaluation *e, struct error *error)
{
    struct published at = publication_now(e->publication);
    t4_status status;

    publication_roll_back(e->publication);
    if (at.index == e->now.index)
        return T4_OK;
    outcomes_roll_back(e, at.index);
    mvcc_roll_back(e->core->mvcc, at.index, at.revision);
    forget_system_records(e);
    status = begin_at(e, at.index, at.revision, e->time_ms, error);
    accounts_unref(e->accounts); /* keep the copy that sessions already refer to */
    e->accounts = publication_accounts(e->publication);
    leases_changed(e);
    return status;
}

/* Starts over with an empty engine, keeping the log. */
static t4_status
begin_without_engine(struct evaluation *e, enum old_engine old, struct error *error)
{
    struct core *c = e->core;
    t4_status status;

    CHECK(c->hub == NULL); /* the old engine has no readers yet */
    /* Free each before what it writes to: filling, then mvcc, then the engine. */
    filling_free(e->filling);
    mvcc_free(c->mvcc);
    c->mvcc = NULL;
    forget_system_records(e);
    status = core_open_engine(c, old, error);
    return status == T4_OK ? open_versions(e, error) : status;
}

t4_status
recover_from_checkpoint(struct evaluation *e, const struct checkpoint_object *c,
                        struct error *error)
{
    t4_status status = begin_without_engine(e, OLD_ENGINE_DELETE, error);

    if (status == T4_OK)
        status = filling_begin(e->filling, c, error);
    if (status == T4_OK)
        status = begin_at_checkpoint(e, c, error);
    if (status != T4_OK)
        return status;
    /* The old engine's state may have had this compaction, so publishing need not announce it. */
    if (e->now.compacted > 0)
        mvcc_compact(e->core->mvcc, e->now.compacted);
    LOG_INFO("beginning from a checkpoint", "revision", log_i64(c->revision).text,
             "index", log_u64(c->index).text, NULL);
    return T4_OK;
}

/* Resumes from the existing engine. A damaged one is set aside. */
static t4_status
resume_engine(struct evaluation *e, struct error *error)
{
    t4_status status = open_versions(e, error);

    if (status == T4_OK)
        status = engine_sweep_if_small(e->core, error);
    if (status == T4_OK)
        status = filling_resume(e->filling, error);
    if (status != T4_E_CORRUPT)
        return status;
    LOG_ERROR(
        "the storage engine is damaged; rebuilding it from the log and the object store",
        "reason", error->message, NULL);
    return begin_without_engine(e, OLD_ENGINE_DAMAGED, error);
}

/* --- the log -------------------------------------------------------------------------------- */

/* False for a single server's log that is about to join a cluster: it may be the only copy. */
static bool
log_is_replicated(const struct core *c)
{
    return c->options.clustered && leadership_last_rule(c->leadership) == RULE_OBJECT;
}

static void
report_damage(const char *message, const struct error *damage, const char *folder)
{
    char hint[sizeof damage->hint];

    snprintf(hint, sizeof hint,
             "have the disk checked; t4 wal export --data-dir=%s shows what was saved",
             folder);
    LOG_ERROR(message, "reason", damage->message, "saved", folder, "hint", hint, NULL);
}

/* The damage is described in *error. */
static t4_status
save_tail(struct core *c, struct error *error)
{
    struct error damage = *error;
    char *folder;
    t4_status status = wal_save_tail(c->wal, c->data_dir, &folder, error);

    if (status == T4_OK)
        report_damage("the end of the log is damaged; continuing without it", &damage,
                      folder);
    mem_free(folder);
    return status;
}

/* A lock that was set back may hide the members that have committed a damaged entry. */
static void
may_have_had(struct recovered *out, uint64_t index)
{
    if (index > out->lost_index)
        out->lost_index = index;
}

/*
 * Starts a member over with an empty log and engine. The damage is described in *error.
 * After a crash in between, the next start finds an engine without its log, and drops it.
 */
static t4_status
replace_log(struct evaluation *e, struct wal_options *options, struct recovered *out,
            struct error *error)
{
    struct error damage = *error;
    struct wal_remains remains = {0};
    char *folder;
    t4_status status;

    /* On a follower, nothing else would show that the store has been set back (I16). */
    wal_find_remains(options, &remains, &(struct error){0});
    out->lost_index = e->now.index;
    may_have_had(out, remains.object_frontier);
    may_have_had(out, remains.last + remains.is_torn);
    may_have_had(out, remains.proven_last);
    status = wal_set_aside(options, e->core->data_dir, &folder, error);
    if (status == T4_OK)
        report_damage("the log is damaged; fetching it again from the object store and "
                      "the other servers",
                      &damage, folder);
    mem_free(folder);
    out->log_was_short = out->accounts_in_doubt = true;
    if (status == T4_OK)
        status = begin_without_engine(e, OLD_ENGINE_SET_ASIDE, error);
    return status == T4_OK
               ? wal_open(options, 0, NULL, NULL, &e->core->wal, &out->log, error)
               : status;
}

/* The same for a single server, which keeps its engine and its newest writes if it can. */
static t4_status
heal_log(struct evaluation *e, struct wal_options *options, struct recovered *out,
         struct error *error)
{
    struct core *c = e->core;
    struct error damage = *error;
    bool keeps_engine;
    char *folder;
    t4_status status;

    wal_close(c->wal);
    c->wal = NULL;
    status = leadership_heal_log(c->leadership, options, e->now.index, &keeps_engine,
                                 &folder, error);
    if (status == T4_OK)
        report_damage("the log was damaged; repaired it from the object store", &damage,
                      folder);
    mem_free(folder);
    out->log_was_healed = true;
    if (status == T4_OK && !keeps_engine)
        status = begin_without_engine(e, OLD_ENGINE_SET_ASIDE, error);
    options->begins_anywhere = e->now.index == 0;
    return status == T4_OK
               ? wal_open(options, e->now.index, NULL, NULL, &c->wal, &out->log, error)
               : status;
}

/* A host retries without end, so it handles read errors itself, and saves only one copy. */
static bool
is_unreadable(const struct core *c, t4_status status, const struct error *error)
{
    return c->options.hand_over == NULL && wal_is_unreadable(status, error);
}

/* If the log may have lost an acknowledged write, the join must jump revisions (I10). */
static t4_status
judge_tail(struct core *c, struct recovered *out, struct error *error)
{
    bool is_in_doubt = out->log.may_be_short && c->leadership != NULL &&
                       leadership_last_rule(c->leadership) != RULE_OBJECT;

    if (out->log.damaged) {
        out->log_was_short = true;
        may_have_had(out, out->log.last_index + 1);
        return save_tail(c, error);
    }
    out->log_was_short |= is_in_doubt;
    if (out->log.torn && is_in_doubt) {
        LOG_WARN("the log ends in an incomplete write; skipping it and its revisions",
                 "reason",
                 "either a power failure interrupted it, or the disk damaged it later",
                 NULL);
    } else if (out->log.torn) {
        LOG_INFO("the log ends in a write that a crash interrupted; skipping it", NULL);
    }
    return T4_OK;
}

static t4_status
open_log(struct evaluation *e, struct recovered *out, struct error *error)
{
    struct core *c = e->core;
    char *dir = env_path(c->data_dir, "wal");
    struct wal_options options = {
        .env = c->options.env,
        .dir = dir,
        .cluster_id = c->identity.cluster_id,
        .lineage = c->identity.lineage,
        .segment_bytes = c->options.wal.segment_bytes,
        .reserve_bytes = c->options.wal.reserve_bytes,
        .starts_small = true,
        .metrics = &c->metrics,
        .begins_anywhere = c->leadership != NULL && e->now.index == 0,
        .cuts_damaged_tail = c->leadership != NULL, /* only a join can keep I10 */
        .is_replicated = log_is_replicated(c),
        .is_only_copy = c->leadership != NULL && c->options.commit_rule == RULE_LOCAL,
    };
    bool can_heal = c->leadership != NULL && !options.is_replicated, is_damaged;
    t4_status status = wal_finish_repair(&options, c->data_dir, error);

    if (status == T4_OK)
        status = wal_open(&options, e->now.index, NULL, NULL, &c->wal, &out->log, error);
    if (status == T4_OK && can_heal) {
        struct error older; /* *error may describe a damaged tail */

        status = leadership_check_log(c->leadership, c->wal, e->now.index, &older);
        if (status != T4_OK)
            *error = older;
    }
    is_damaged = status == T4_E_CORRUPT || is_unreadable(c, status, error);
    if (is_damaged && options.is_replicated)
        status = replace_log(e, &options, out, error);
    else if (is_damaged && can_heal)
        status = heal_log(e, &options, out, error);
    if (status == T4_OK)
        status = judge_tail(c, out, error);
    mem_free(dir);
    return status;
}

/*
 * The engine takes only synced entries, so the log has lost some. The loss may include
 * acknowledged entries beyond those in the engine.
 */
static t4_status
log_is_short(struct evaluation *e, uint64_t last, struct error *error)
{
    error_set(
        error, T4_E_CORRUPT,
        "the log in %s/wal ends at entry %llu, but the storage engine holds entries "
        "up to %llu: segments of the log are missing",
        e->core->data_dir, (unsigned long long)last, (unsigned long long)e->now.index);
    error_at(error, FILE_OP_READ, e->core->data_dir);
    return error_hint(error, "put the missing segments back; otherwise " RECOVER_HINT);
}

/*
 * Handles a log that ends before the engine's last entry. With a store we discard the
 * engine, because the store's history may lack its extra entries.
 */
static t4_status
follow_short_log(struct evaluation *e, struct recovered *out, struct error *error)
{
    t4_status status;

    if (e->core->leadership == NULL)
        return log_is_short(e, out->log.last_index, error);
    LOG_WARN("the local log ends before the storage engine's last entry; rebuilding the "
             "engine from the log and the object store",
             NULL);
    /* An engine fresh from a checkpoint is normally ahead of the unstarted log. */
    out->log_was_short |= e->filling->hydration == NULL;
    wal_close(e->core->wal);
    e->core->wal = NULL;
    status = begin_without_engine(e, OLD_ENGINE_SET_ASIDE, error);
    return status == T4_OK ? open_log(e, out, error) : status;
}

/* --- how far to go -------------------------------------------------------------------------- */

/* How far the log is known to be committed before the store has been asked. */
static uint64_t
committed_here(const struct evaluation *e, const struct wal_recovered *recovered)
{
    const struct core *c = e->core;
    uint64_t known = recovered->object_frontier;

    /* The store that this log was uploaded to may not be the one that we are about to join. */
    if (c->awaits_fork)
        return e->now.index;
    if (!c->identity.copied && leadership_last_rule(c->leadership) != RULE_OBJECT)
        known = recovered->last_index;
    if (known > recovered->last_index)
        known = recovered->last_index;
    return known > e->now.index ? known : e->now.index;
}

/* Without a store no other server can have continued the log, so all of it counts. */
static t4_status
replay_alone(struct evaluation *e, const struct wal_recovered *log, struct error *error)
{
    /* A term is never resumed; etcd's first term on a fresh single node is 2. */
    uint64_t term = log->last_term < 1 ? 2 : log->last_term + 1;
    t4_status status = recover_more(e, log->last_index, log->last_index, error);

    atomic_store(&e->core->term, term);
    return status == T4_OK
               ? wal_start(e->core->wal, e->core->identity.generation, term, error)
               : status;
}

static t4_status
look_for_doubts(void *recovered, uint64_t index, struct t4_slice bytes,
                struct error *error)
{
    struct recovered *found = recovered;
    struct byte_reader r = reader_of(bytes);
    struct entry head;
    struct mutation m;

    if (!entry_decode_head(&r, &head))
        return damaged(index, error);
    for (uint32_t i = 0; i < head.mutations && entry_next(&r, &m); i++) {
        if (m.space != SPACE_SYSTEM)
            continue;
        found->accounts_in_doubt |= accounts_is_key(m.key) &&
                                    !slice_equal(m.key, slice_str(ACCOUNTS_SIGNERS_KEY));
        found->history_in_doubt |= slice_equal(m.key, slice_str(COMPACTED_KEY));
    }
    return T4_OK;
}

/* Replays what is certainly committed. The store thread decides about the rest. */
static t4_status
replay_committed(struct evaluation *e, struct recovered *r, struct error *error)
{
    uint64_t committed;
    t4_status status;

    atomic_store(&e->core->term, r->log.last_term);
    r->needs_base = r->log.begins > 0;
    if (r->needs_base) {
        LOG_WARN("the storage engine is missing, and the log does not reach back to the "
                 "beginning: beginning from the newest checkpoint of the object store",
                 NULL);
        return T4_OK;
    }
    committed = committed_here(e, &r->log);
    status =
        wal_replay(e->core->wal, committed, r->log.last_index, look_for_doubts, r, error);
    r->history_in_doubt &= e->now.index > 0; /* an empty engine has removed nothing */
    return status == T4_OK ? recover_more(e, committed, committed, error) : status;
}

static t4_status
raise_for_entry(void *core, uint64_t, struct t4_slice bytes, struct error *error)
{
    return entry_needs_large_segment(bytes)
               ? identity_raise(core, DATA_FORMAT_LARGE_ENTRIES, error)
               : T4_OK;
}

/* The log may have an entry that its own data format cannot upload. */
static t4_status
raise_for_large_entries(struct core *c, const struct wal_recovered *log,
                        struct error *error)
{
    uint64_t first = wal_first_index(c->wal);
    t4_status status;

    if (c->identity.format >= DATA_FORMAT_LARGE_ENTRIES || c->leadership == NULL)
        return T4_OK;
    status = wal_replay(c->wal,
                        first > log->object_frontier ? first - 1 : log->object_frontier,
                        log->last_index, raise_for_entry, c, error);
    if (c->identity.format >= DATA_FORMAT_LARGE_ENTRIES && !c->options.clustered)
        leadership_require_format(c->leadership, c->identity.format);
    /* Whoever needs a damaged entry reports it. */
    return status == T4_E_NOSPACE ? status : T4_OK;
}

t4_status
recover(struct evaluation *e, struct recovered *out, struct error *error)
{
    t4_status status = resume_engine(e, error);

    /* The engine came first, because it tells us where to start reading the log. */
    if (status == T4_OK)
        status = open_log(e, out, error);
    if (status == T4_OK && out->log.last_index < e->now.index)
        status = follow_short_log(e, out, error);
    if (status == T4_OK)
        status = raise_for_large_entries(e->core, &out->log, error);
    if (status == T4_OK)
        status = e->core->leadership != NULL ? replay_committed(e, out, error)
                                             : replay_alone(e, &out->log, error);
    if (status != T4_OK)
        return status;
    if (wal_first_index(e->core->wal) > 1) /* it may be the copy of a peer's */
        core_save_eras(e->core, e->now.index);
    lease_restart_all(e->leases, core_lease_now(e->core), 0);
    publication_begin(e->publication, e->now);
    publication_stage(e->publication, e->now.index, e->accounts);
    if (e->now.compacted > 0)
        mvcc_compact(e->core->mvcc, e->now.compacted);
    return T4_OK;
}
