/*
 * joint.c - joins the local log with the chain.
 *
 * We read the chain from the last place where both are known to agree, and compare the entries
 * that both have.  Entries that we lack are appended, so that watches, uploads and recovery need
 * only the local log.  If the log is far behind, or has left the store's history before the newest
 * checkpoint, we begin from that checkpoint.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/hints.h"
#include "base/log.h"
#include "base/memory.h"
#include "format/jump.h"
#include "log/leadership/join_int.h"
#include "log/replication/replication.h"

#define RESTORED_TRIES 10u
#define RESTORED_PAUSE_NS UINT64_C(1000000000)
/* Beyond this many entries, a checkpoint is faster than the log. */
#define FAR_BEHIND 200000u
/* --- reading the chain ---------------------------------------------------------------------------- */

static t4_status
restored_meanwhile(struct error *error)
{
    return error_set(error, T4_E_UNAVAILABLE,
                     "the database was restored while its log was being read");
}

static bool
must_explain(const struct leadership *l, uint64_t contradicted)
{
    return join_is_member(l) && contradicted <= l->applied &&
           !l->options.set.discard_divergent_tail;
}

static t4_status
come_late(struct leadership *l, struct error *error)
{
    l->is_latecomer = true;
    return error_set(error, T4_E_UNAVAILABLE,
                     "the cluster went on without entries that this server has applied");
}

/*
 * The chain contradicts entries that this member has applied, and the next reset entry says
 * why. If a leader went on without us, we must start over. Otherwise the operator decides.
 */
static t4_status
explain_contradiction(struct join *j, const struct entry *e, struct error *error)
{
    if (e->kind != ENTRY_RESET)
        return T4_OK;
    return slice_equal(e->origin.name, slice_str(ALONE_TASK))
               ? come_late(j->l, error)
               : join_refuse_tail(j, j->contradicted - 1, error);
}

static t4_status
on_entry(void *arg, uint64_t index, struct t4_slice entry, const struct segment *segment,
         struct error *error)
{
    struct join *j = arg;
    struct leadership *l = j->l;
    struct byte_reader r = reader_of(entry);
    struct entry e;
    bool same;
    t4_status status;

    if (!entry_decode_head(&r, &e)) /* objectlog has already checked this */
        return error_set(error, T4_E_CORRUPT,
                         "entry %" PRIu64 " in the store cannot be decoded", index);
    /* A lock that was restored or repaired may name a format that is too low. */
    if (eras_entry_format(&e, r) > l->ids.data_format) {
        status = join_follow_format(l, eras_entry_format(&e, r), error);
        if (status != T4_OK)
            return status;
    }
    if (index <= l->local_end && j->contradicted == 0) {
        status = join_compare_entry(j, index, entry, &same, error);
        if (status == T4_OK && !same && must_explain(l, index))
            j->contradicted = index;
        else if (status == T4_OK && !same)
            status = join_diverge(j, index - 1, error);
        if (status != T4_OK)
            return status;
    }
    if (j->contradicted != 0)
        return explain_contradiction(j, &e, error);
    if (index > (j->group.last_index != 0 ? j->group.last_index : l->local_end) + 1)
        return restored_meanwhile(error);
    l->revision = e.revision;
    l->time_ms = e.time_ms;
    if (e.kind != ENTRY_NORMAL)
        l->compacted = e.compact_revision;
    /* Its writer may have crashed, or never have learned that the store accepted it. */
    if (e.kind == ENTRY_RESET && index > l->local_end) {
        j->may_be_late = true;
        join_report_jump(
            slice_equal(e.origin.name, slice_str(BACKUP_TASK))
                ? "the database was restored from a backup, so its revisions jump"
            : slice_equal(e.origin.name, slice_str(PROMOTION_TASK))
                ? "a standby was promoted, so the revisions jump"
                : "the store's log has a jump of revisions: a leader could not prove "
                  "that it had every acknowledged write",
            &e);
    }
    if (e.kind == ENTRY_RESET && e.reset.generation > j->generation)
        j->generation = e.reset.generation;
    if (l->is_clustered && segment->term > j->term)
        j->term = segment->term;
    return index > l->local_end ? join_append(j, index, e.revision, entry, error) : T4_OK;
}

/* --- joining -------------------------------------------------------------------------------------------- */

/* Reconciles the lock's commit rule with ours, before we acknowledge anything. */
static t4_status
settle_rule(struct leadership *l, const struct previous_lock *j, struct error *error)
{
    bool all_uploaded = l->local_end <= l->uploaded;
    t4_status status;

    if (l->options.rule == RULE_OBJECT) {
        /* Entries acknowledged under LOCAL keep that rule until uploaded: see lead(). */
        if (all_uploaded || (j->rule == RULE_OBJECT && l->memory.rule == RULE_OBJECT))
            l->memory.rule = RULE_OBJECT;
        else
            l->memory.rule = RULE_LOCAL;
        return store_memory_write(l, error);
    }
    l->memory.rule = RULE_LOCAL;
    status = store_memory_write(l, error);
    /* Not j->rule, which also says LOCAL if only a jump was due. */
    if (status == T4_OK && objectlog_lock(l->chain)->rule != RULE_LOCAL)
        status = objectlog_change_rule(l->chain, RULE_LOCAL, error);
    return status;
}

/*
 * The built-in store is no safer than the synced log, so we upload nothing now. A full
 * disk must not prevent a start. If store-memory then still records a clean stop, writes
 * are refused until built_in_take() has replaced it.
 */
static t4_status
settle_built_in(struct leadership *l, struct error *error)
{
    t4_status status;

    l->memory.rule = RULE_LOCAL;
    l->memory.incarnation = l->options.incarnation;
    status = store_memory_write(l, error);
    return status == T4_E_NOSPACE ? T4_OK : status;
}

static t4_status
settle(struct leadership *l, const struct previous_lock *joint, struct error *error)
{
    if (l->options.built_in)
        return settle_built_in(l, error);
    wal_set_object_frontier(l->wal, l->uploaded);
    return settle_rule(l, joint, error);
}

/* --- where to begin ----------------------------------------------------------------- */

/*
 * Returns the first restore in place that the local log has not followed.  The index alone
 * cannot tell, because a deposed leader's tail may be longer.
 */
static const struct checkpoint_name *
missed_restore(const struct leadership *l)
{
    const struct manifest_object *m = objectlog_manifest(l->chain);
    const struct checkpoint_name *c = manifest_restore_after(m, l->begun.last_index);

    while (c != NULL && l->local_end >= c->index && l->recovered_term >= c->term &&
           !wal_has(l->wal, c->index))
        c = manifest_restore_after(m, c->index);
    return c;
}

struct agreement {
    struct join *join;
    uint64_t limit, last; /* compare up to `limit`; the logs agree up to `last` */
    uint64_t end;         /* the entry before the restore */
    bool is_known;
};

/* A member also needs to know whether the cluster went on without its tail. */
static t4_status
look_for_jump(struct agreement *a, uint64_t index, struct t4_slice entry,
              struct error *error)
{
    struct join *j = a->join;
    struct entry e;

    if (!join_is_member(j->l) || a->last >= j->l->local_end || index > a->end ||
        !entry_head(entry, &e))
        return T4_E_CANCELLED;
    if (e.kind != ENTRY_RESET)
        return T4_OK;
    j->may_be_late = true;
    j->contradicted = must_explain(j->l, a->last + 1) ? a->last + 1 : 0;
    return j->contradicted != 0 ? explain_contradiction(j, &e, error) : T4_E_CANCELLED;
}

static t4_status
extend_agreement(void *arg, uint64_t index, struct t4_slice entry, const struct segment *,
                 struct error *error)
{
    struct agreement *a = arg;
    bool same = false;
    t4_status status;

    if (a->is_known)
        return look_for_jump(a, index, entry, error);
    status = index <= a->limit ? join_compare_entry(a->join, index, entry, &same, error)
                               : T4_OK;
    if (status != T4_OK)
        return status;
    a->last = same ? index : index > a->limit ? a->limit : index - 1;
    a->is_known = !same;
    return same ? T4_OK : look_for_jump(a, index, entry, error);
}

/* Calls `diverged` if the local log has entries that the chain before the restore lacks. */
static t4_status
check_before_restore(struct join *j, const struct chain_floor *place,
                     t4_status (*diverged)(struct join *, uint64_t keep, struct error *),
                     struct error *error)
{
    struct leadership *l = j->l;
    uint64_t end = missed_restore(l)->index - 1;
    struct agreement a = {j, end < l->local_end ? end : l->local_end, place->last_index,
                          end, false};
    struct objectlog_tail tail;
    t4_status status;

    objectlog_begin_at(l->chain, place);
    status = objectlog_read(l->chain, extend_agreement, &a, &tail, error);
    wal_reader_close(j->local);
    j->local = NULL;
    /* A member must have read as far as it wanted to. */
    if (status != T4_OK &&
        (!a.is_known || (join_is_member(l) && status != T4_E_CANCELLED)))
        return status;
    return a.last < l->local_end ? diverged(j, a.last, error) : T4_OK;
}

/* Where a join starts. */
enum beginning {
    BEGIN_BY_LOG,        /* read the chain from *place on */
    BEGIN_BY_CHECKPOINT, /* the newest one, then the chain after it */
    BEGIN_RESTORED,      /* the same, after comparing our tail */
    BEGIN_FORKED,        /* the same, after giving up what follows the fork */
    BEGIN_UNPROVEN       /* the same, but our tail can no longer be compared */
};

static enum beginning
choose_beginning(struct leadership *l, struct chain_floor *place)
{
    const struct manifest_object *m = objectlog_manifest(l->chain);
    bool behind, clean, readable, base_is_gone;
    struct copy_comparison c;

    *place = join_known_place(l);
    if (m->n_checkpoints == 0)
        return BEGIN_BY_LOG;
    c = join_compare_checkpoint(l);
    /* No local entry needs to be compared. */
    clean = place->last_index == l->local_end || l->log_begins > l->local_end ||
            (c.relation == COPY_BEHIND && c.common == l->local_end);
    behind = l->local_end < m->newest.index;
    readable = place->next_slot >= m->archive.next_slot &&
               place->last_index >= m->archive.last_index &&
               (join_is_member(l) || !behind || place->next_slot >= l->gap_end);
    /* If we do not know where exactly they part, the chain may still show it. */
    if (c.relation == COPY_FORKED && (!readable || c.common == c.fork))
        return BEGIN_FORKED;
    if (missed_restore(l) != NULL && readable)
        return clean ? BEGIN_BY_CHECKPOINT : BEGIN_RESTORED;
    /* What is left of such a log is all in the checkpoint. */
    clean |= !l->is_clustered && join_has_lost_its_end(l) && behind;
    /* With a longer log, node/engine/filling.c starts over once it misses a file of the base. */
    base_is_gone = l->base_index != 0 && !manifest_lists(m, l->base_term, l->base_index);
    if ((clean || join_is_member(l)) && behind &&
        (l->local_end == 0 || !readable || base_is_gone ||
         place->next_slot < l->gap_end || m->newest.index - l->local_end > FAR_BEHIND))
        return BEGIN_BY_CHECKPOINT;
    return readable ? BEGIN_BY_LOG : BEGIN_UNPROVEN;
}

static t4_status
look_at_entry(void *arg, uint64_t index, struct t4_slice entry, const struct segment *,
              struct error *error)
{
    struct join *j = arg;
    bool same = true;
    t4_status status = T4_OK;

    if (index <= j->l->local_end && join_tail_was_acknowledged(j->l, index - 1))
        status = join_compare_entry(j, index, entry, &same, error);
    return status == T4_OK && !same ? join_refuse_tail(j, index - 1, error) : status;
}

/* A log that has lost its end may not reach back to the only place that is still known. */
static uint64_t
last_proven(struct leadership *l, const struct chain_floor *place)
{
    uint64_t kept = l->log_begins > l->applied ? l->log_begins - 1 : l->applied,
             common = join_compare_checkpoint(l).common;

    if (!l->is_clustered && join_has_lost_its_end(l) && kept > place->last_index &&
        kept < objectlog_manifest(l->chain)->newest.index)
        return kept;
    if (l->log_begins > 0 && kept > common) /* this disk has nothing older */
        common = kept;
    return common > place->last_index ? common : place->last_index;
}

/* True if we have read another chain further than the newest checkpoint of this one reaches. */
static bool
has_read_other_chain(const struct leadership *l, const struct chain_floor *place)
{
    return place->last_index > objectlog_manifest(l->chain)->newest.index;
}

/*
 * Gives up the entries after the fork, or with `only_checks` finds out whether we may.  A member
 * does that unasked if the cluster has gone on without it.
 */
static t4_status
leave_fork(struct join *j, bool only_checks, struct error *error)
{
    struct leadership *l = j->l;
    struct copy_comparison c = join_compare_checkpoint(l);
    uint64_t keep = c.common;

    CHECK(c.relation == COPY_FORKED && keep < l->local_end);
    if (!wal_has(l->wal, keep + 1))
        return join_refuse_state(l, error);
    if (only_checks)
        return join_tail_was_acknowledged(l, keep) &&
                       !l->options.set.discard_divergent_tail
                   ? join_refuse_tail(j, keep, error)
                   : T4_OK;
    if (must_explain(l, keep + 1) &&
        (c.other_causes & (ERA_BIT(ERA_ALONE) | ERA_BIT(ERA_RESEED))) != 0)
        return come_late(l, error);
    j->may_be_late =
        c.other_next == NULL ? c.next == NULL : (c.other_causes & ERAS_WITH_LOSS) != 0;
    return join_diverge(j, keep, error);
}

/*
 * Another directory's fence does not condemn the entries that we wrote after a later fence of ours.
 * Nor does it condemn those of its own term, which we read from the store before we put that fence.
 */
static bool
is_fenced_off(const struct leadership *l, const struct objectlog_tail *tail)
{
    struct entry_state first = {0};

    if (tail->foreign_fence && tail->own_term != 0)
        join_own_state(l, tail->last_index + 1, &first, &(struct error){0});
    return tail->foreign_fence &&
           (tail->own_term == 0 ||
            (first.term < tail->own_term && first.term != tail->foreign_term));
}

/* A start that will be refused must not depose the leader. */
t4_status
check_tail(struct leadership *l, struct error *error)
{
    struct join j = {.l = l};
    struct chain_floor place;
    struct objectlog_tail tail;
    enum beginning beginning;
    t4_status status;

    if (l->local_end == 0)
        return T4_OK;
    beginning = choose_beginning(l, &place);
    if (beginning == BEGIN_FORKED)
        return leave_fork(&j, true, error);
    if (beginning == BEGIN_UNPROVEN && has_read_other_chain(l, &place))
        return join_refuse_state(l, error);
    /* Under the rule OBJECT, only entries that another chain had were acknowledged. */
    if (l->options.set.discard_divergent_tail ||
        (l->memory.rule == RULE_OBJECT &&
         (l->was_uploaded == 0 || beginning != BEGIN_BY_LOG)))
        return T4_OK;
    switch (beginning) {
    case BEGIN_BY_CHECKPOINT: return T4_OK;
    case BEGIN_RESTORED: return check_before_restore(&j, &place, join_refuse_tail, error);
    case BEGIN_UNPROVEN: return join_refuse_tail(&j, last_proven(l, &place), error);
    default: break;
    }
    objectlog_begin_at(l->chain, &place);
    status = objectlog_read(l->chain, look_at_entry, &j, &tail, error);
    wal_reader_close(j.local);
    if (status == T4_OK && l->local_end > tail.last_index &&
        join_tail_was_acknowledged(l, tail.last_index) && is_fenced_off(l, &tail))
        status = join_refuse_tail(&j, tail.last_index, error);
    return status;
}

/*
 * Starts from the newest checkpoint or, if it is damaged, from an older one that the
 * chain still continues. Returns the one used in *out.
 */
static t4_status
begin_from_checkpoint(struct join *j, struct checkpoint_object *out, struct error *error)
{
    struct leadership *l = j->l;
    const struct manifest_object *m = objectlog_manifest(l->chain);
    struct error other;
    t4_status status;

    *out = m->newest;
    l->tried_to_rebase = true;
    status = l->options.rebase(l->options.arg, out, j->keeps_engine, error);
    /* All members need a restore's checkpoint at once, so wrong 404s would end them all. */
    if (l->is_clustered && j->had > 0 && checkpoint_is_restored(&m->checkpoint[0]))
        for (unsigned i = 0; i < RESTORED_TRIES && status == T4_E_CORRUPT; i++)
            if ((status = leadership_pause(l, RESTORED_PAUSE_NS, error)) == T4_OK)
                status = l->options.rebase(l->options.arg, out, j->keeps_engine, error);
    for (uint32_t i = 1; i < m->n_checkpoints && status == T4_E_CORRUPT; i++) {
        if (checkpoint_is_restored(&m->checkpoint[i - 1]))
            break; /* an older one would undo the restore */
        if (objectlog_fetch_checkpoint(l->chain, &m->checkpoint[i], out, &other) !=
                T4_OK ||
            out->place.next_slot < m->archive.next_slot)
            continue;
        LOG_WARN("the newest checkpoint is damaged; beginning from an older one",
                 "reason", error->message, "revision", log_i64(out->revision).text, NULL);
        status = l->options.rebase(l->options.arg, out, j->keeps_engine, &other);
        if (status != T4_OK && status != T4_E_CORRUPT)
            *error = other;
    }
    return status;
}

/*
 * Starts from a checkpoint, changing the engine before the log. After a power failure the
 * next start then finds an engine ahead of its log, or a log without its base, but never
 * an unexplained hole.
 */
static t4_status
rebase(struct join *j, struct error *error)
{
    struct leadership *l = j->l;
    struct checkpoint_object *c = mem_alloc(sizeof *c);
    t4_status status = begin_from_checkpoint(j, c, error);

    if (status == T4_OK) {
        /* A server that crashed during its own restore has lost no entry. */
        if (c->index == j->had + 1 && missed_restore(l) != NULL)
            j->had = c->index;
        wal_skip(l->wal, c->index);
        l->local_end = c->index;
        l->revision = c->revision;
        l->compacted = c->compacted;
        l->time_ms = c->time_ms;
        j->rebased = true;
        l->begun = c->place;
        l->eras_end = 0;
        l->base_term = c->term;
        l->base_index = c->index;
        objectlog_begin_at(l->chain, &c->place);
    }
    mem_free(c);
    return status;
}

/* Gives up the entries that the store can no longer confirm. */
static t4_status
drop_unproven(struct join *j, uint64_t proven, struct error *error)
{
    const struct leadership *l = j->l;
    const struct lock_object *lock = objectlog_lock(l->chain);

    /* With synchronous upload, the checkpoint has whatever a single server acknowledged. */
    if (!join_is_member(l))
        return join_cut_tail(j, proven, l->memory.rule != RULE_OBJECT, error);
    if (l->options.set.discard_divergent_tail)
        return join_diverge(j, proven, error);
    for (uint32_t i = 0; i < lock->n_members && !lock_has_votes(lock); i++)
        if (cluster_same_directory(lock->member[i].incarnation, l->options.incarnation))
            return join_refuse_tail(j, proven, error); /* they may be committed */
    return l->applied < objectlog_manifest(l->chain)->newest.index
               ? T4_OK
               : join_refuse_tail(j, proven, error);
}

/* Nothing shows that the checkpoint has all that we had, so we keep what it replaces. */
static t4_status
save_unproven(struct join *j, const struct chain_floor *place, bool was_compared,
              struct error *error)
{
    struct leadership *l = j->l;
    uint64_t keep = place->last_index;
    t4_status status = T4_OK;

    if (!join_chain_has_place(l, place)) {
        j->keeps_engine = l->applied > 0;
        keep = wal_first_index(l->wal) - 1;
    } else if (was_compared) {
        return T4_OK;
    }
    if (keep < l->local_end && wal_has(l->wal, keep + 1)) {
        j->may_be_late = true;
        status = join_save_tail(j, keep, error);
    }
    if (!join_is_member(l))
        join_report_tail(j, "nothing shows that the store has this directory's writes; "
                            "saved them, and continuing with the store's history");
    return status;
}

static t4_status
begin_reading(struct join *j, struct error *error)
{
    struct leadership *l = j->l;
    struct chain_floor place;
    enum beginning beginning = choose_beginning(l, &place);
    bool is_unproven = beginning != BEGIN_BY_LOG && join_is_unproven(l);
    uint64_t end = l->local_end;
    t4_status status = T4_OK;

    switch (beginning) {
    case BEGIN_BY_LOG: objectlog_begin_at(l->chain, &place); return T4_OK;
    case BEGIN_RESTORED:
        status = check_before_restore(j, &place, join_diverge, error);
        break;
    case BEGIN_FORKED: status = leave_fork(j, false, error); break;
    case BEGIN_UNPROVEN:
        status = has_read_other_chain(l, &place)
                     ? join_refuse_state(l, error)
                     : drop_unproven(j, last_proven(l, &place), error);
        break;
    default: break;
    }
    if (status == T4_OK && is_unproven && beginning != BEGIN_FORKED)
        status = save_unproven(j, &place, beginning == BEGIN_RESTORED, error);
    /* After a crash, the divergent entries would pass for the continuation of the new engine. */
    if (status == T4_OK && l->local_end < end && l->local_end >= l->applied)
        status = wal_sync_cut(l->wal, error);
    /* A watch must not read entries that were never compared with the chain. */
    if (status == T4_OK && join_is_member(l) && l->log_begins == 0 &&
        beginning != BEGIN_FORKED)
        status = wal_cut(
            l->wal, place.last_index > l->applied ? place.last_index : l->applied, error);
    return status == T4_OK ? rebase(j, error) : status;
}

/* Replaces a lost engine. The newest checkpoint supplies everything before log_begins. */
static t4_status
replace_engine(struct join *j, struct error *error)
{
    struct leadership *l = j->l;
    const struct manifest_object *m = objectlog_manifest(l->chain);
    t4_status status;

    if (l->log_begins == 0 || j->rebased)
        return T4_OK;
    if (m->n_checkpoints == 0 || l->log_begins > m->newest.index + 1 ||
        l->local_end < m->newest.index) {
        error_set(
            error, T4_E_CORRUPT,
            "the storage engine of %s is missing, and its log begins at entry %" PRIu64
            ": the store %s has no checkpoint that reaches that entry",
            l->data_dir, l->log_begins, object_url(l->options.store));
        error_at(error, FILE_OP_READ, l->data_dir);
        error_cause(error, CAUSE_WRONG_DIRECTORY);
        return error_hint(error, "put the engine's folder back; otherwise " RECOVER_HINT);
    }
    status = l->options.rebase(l->options.arg, &m->newest, false, error);
    if (status == T4_OK)
        l->log_begins = 0;
    l->eras_end = 0;
    return status;
}

/*
 * A new directory's log is about to get entries that are all in the store. Without this
 * record, a start after a crash would take them for writes that only this disk has.
 */
static t4_status
remember_origin(struct join *j, struct error *error)
{
    struct leadership *l = j->l;

    if (j->had > 0 || l->memory.rule != 0 || l->options.built_in ||
        objectlog_manifest(l->chain)->n_checkpoints == 0)
        return T4_OK;
    l->memory.rule = RULE_OBJECT;
    l->memory.place = l->begun;
    return acquire_note_counters(l, error);
}

/* Reads the chain into the local log; *tail is where it ends. */
static t4_status
read_chain(struct join *j, struct objectlog_tail *tail, struct error *error)
{
    struct leadership *l = j->l;
    t4_status status;

    *tail = (struct objectlog_tail){0};
    if (l->found == OBJECTLOG_EMPTY || l->found == OBJECTLOG_UNFINISHED)
        return T4_OK; /* the built-in store, before its first segment */
    if (objectlog_manifest(l->chain)->generation > j->generation)
        j->generation = objectlog_manifest(l->chain)->generation;
    status = begin_reading(j, error);
    if (status == T4_OK)
        status = remember_origin(j, error);
    if (status == T4_OK)
        status = objectlog_read(l->chain, on_entry, j, tail, error);
    if (status == T4_OK && j->contradicted != 0)
        status = join_refuse_tail(j, j->contradicted - 1, error);
    if (status == T4_OK)
        status = join_flush(j, error);
    if (status == T4_OK && l->local_end > tail->last_index && !join_is_member(l) &&
        (l->is_clustered || is_fenced_off(l, tail)))
        status = join_diverge(j, tail->last_index, error);
    /* What the chain lacks cannot be uploaded either, so it was left out of the store. */
    if (status == T4_OK && l->local_end > tail->last_index && !l->is_clustered &&
        !wal_has(l->wal, tail->last_index + 1))
        status = join_refuse_state(l, error);
    /* Only a reader without a fence can be overtaken by a restore. */
    if (status == T4_OK && missed_restore(l) != NULL)
        status = restored_meanwhile(error);
    if (status == T4_OK && tail->last_index > 0 && !j->rebased &&
        (tail->segments == 0 ||
         tail->last_index == objectlog_manifest(l->chain)->newest.index)) {
        struct entry_state newest = {l->revision, l->time_ms, 0};

        status = join_state_at(l, tail->last_index, &newest, error);
        l->revision = newest.revision;
        l->time_ms = newest.time_ms;
    }
    if (status == T4_OK)
        status = replace_engine(j, error);
    if (status == T4_OK) {
        objectlog_place(l->chain, &l->memory.place);
        l->place_is_proven = true;
    }
    return status;
}

/*
 * True if the local log has every acknowledged write. We sync before uploading, so a
 * chain that is ahead of our own log means that the disk was rolled back. It may then
 * have lost other entries too.
 */
static bool
is_whole(const struct join *j, const struct previous_lock *joint,
         const struct objectlog_tail *tail)
{
    const struct leadership *l = j->l;

    if (!l->log_is_short &&
        (joint->rule != RULE_LOCAL ||
         (joint->released && joint->released_index == tail->last_index)))
        return true;
    return joint->was_ours && l->log_is_whole && tail->last_index <= j->had &&
           l->loss.index <= j->had;
}

/*
 * Uploads our tail before we acknowledge anything. It may hold a reset entry, from this
 * start or an earlier one, that the next leader must see. For the built-in store we wait
 * only in that case, because writes are refused until the reset is stored.
 */
static t4_status
upload_tail(struct leadership *l, struct error *error)
{
    struct entry_state end = {l->revision, l->time_ms, 0};
    t4_status status = T4_OK;

    if (l->options.built_in && l->local_end > l->uploaded)
        status = join_state_at(l, l->local_end, &end, error);
    if (status != T4_OK || (l->options.built_in && !l->loss_accepted &&
                            !jump_lies_between(l->revision, end.revision)))
        return status;
    if (l->options.built_in)
        status = built_in_take(l, error);
    if (status == T4_E_BUSY) /* a full disk must not prevent a start */
        return T4_OK;
    if (status == T4_OK)
        status = upload_all(l, l->local_end, error);
    /* From now on the lock records the log's actual end, not the lost one. */
    objectlog_comes_to(l->chain, l->uploaded, l->revision);
    if (status == T4_OK && l->loss_accepted)
        status = objectlog_renew(l->chain, 0, error);
    return status;
}

t4_status
join_logs(struct leadership *l, const struct previous_lock *joint, uint64_t term,
          struct leadership_acquired *out, struct error *error)
{
    struct join j = {.l = l,
                     .joint = joint,
                     .had = l->local_end,
                     .term = term,
                     .generation = l->ids.generation,
                     .is_ahead_of_store = l->gap_was_end};
    struct objectlog_tail tail;
    bool whole;
    t4_status status;

    status = join_follow_format(l, objectlog_lock(l->chain)->data_format, error);
    if (status != T4_OK)
        return status;
    l->revision = 1; /* of an empty store */
    l->compacted = -1;
    status = read_chain(&j, &tail, error);
    whole = is_whole(&j, joint, &tail);
    if (status == T4_OK && !whole)
        status = join_append_reset(&j, tail.last_index, error);
    if (status == T4_OK)
        status = join_start_log(&j, error);
    wal_reader_close(j.local);
    wal_group_free(&j.group);
    if (status != T4_OK)
        return status;
    upload_from(l, tail.last_index);
    /* A tail from an outage may be long, and the next outage must not find us waiting for it. */
    if (!whole || l->loss_accepted || !kept_lock_is_valid(l))
        status = upload_tail(l, error);
    if (status != T4_OK)
        return status;
    l->memory.led_term = term;
    l->memory.joining = false;
    status = settle(l, joint, error);
    if (status == T4_OK && j.appended > 0)
        LOG_INFO("the log was fetched from the object store", "entries",
                 log_u64(j.appended).text, NULL);
    l->ids.generation = j.generation;
    join_describe(&j, !whole, out);
    return status;
}

t4_status
join_unless_overtaken(struct leadership *l, uint64_t counter, t4_status status)
{
    if ((status == T4_E_INVALID || status == T4_E_CORRUPT) &&
        (objectlog_refresh_manifest(l->chain, &(struct error){0}) != T4_OK ||
         objectlog_manifest(l->chain)->counter != counter))
        return T4_E_UNAVAILABLE;
    return status;
}

t4_status
join_clustered(struct leadership *l, uint64_t term, struct leadership_acquired *out,
               struct error *error)
{
    const struct previous_lock joint = {.rule = RULE_OBJECT};
    const struct manifest_object *m = objectlog_manifest(l->chain);
    struct join j = {.l = l, .joint = &joint, .generation = l->ids.generation};
    uint64_t counter = m->counter;
    struct objectlog_tail tail = {0};
    t4_status status;

    /* Only an election raises a cluster's format, whatever this server was asked for. */
    l->ids.data_format = objectlog_lock(l->chain)->data_format;
    status = join_follow_format(l, l->ids.data_format, error);
    l->recovered_term = term > l->recovered_term ? term : l->recovered_term;
    j.term = m->term > l->recovered_term ? m->term : l->recovered_term;
    l->local_end = wal_last_index(l->wal);
    if (l->local_end <
        l->begun.last_index) /* a failed attempt got as far as wal_skip() */
        l->local_end = l->begun.last_index;
    j.had = l->local_end;
    if (join_is_member(l))
        join_skip_to_checkpoint(l);
    l->revision = 1;
    l->compacted = -1;
    if (status == T4_OK)
        status = read_chain(&j, &tail, error);
    /* Without a fence, a lost segment looks like the end.  The checkpoint knows better. */
    if (status == T4_OK && m->counter == counter && l->local_end < m->newest.index &&
        l->gap_end <= tail.next_slot)
        l->gap_end = m->newest.place.next_slot;
    if (status != T4_OK)
        object_ahead_end(l->options.store);
    status = join_unless_overtaken(l, counter, status);
    /* Only a jump of revisions gives up committed entries. */
    if (status == T4_OK && !j.may_be_late)
        join_report_tail(&j, NEVER_ACKNOWLEDGED);
    join_report_given_up(&j);
    wal_reader_close(j.local);
    wal_group_free(&j.group);
    out->term = j.term; /* entries of a newer leader may have raised it */
    if (status == T4_OK)
        status = wal_start(l->wal, j.generation, j.term, error);
    if (status != T4_OK)
        return status;
    upload_from(l, tail.last_index);
    l->ids.generation = j.generation;
    l->log_begins = 0;
    l->options.set.discard_divergent_tail = false; /* it applies to the start only */
    join_describe(&j, false, out);
    return T4_OK;
}

t4_status
join_more(struct leadership *l, struct leadership_acquired *a, struct error *error)
{
    const struct previous_lock joint = {.rule = RULE_OBJECT};
    struct join j = {.l = l,
                     .joint = &joint,
                     .term = a->term,
                     .generation = a->generation,
                     .wal_started = true};
    struct objectlog_tail tail = {0};
    t4_status status;

    objectlog_begin_at(l->chain, &l->memory.place);
    status = objectlog_read(l->chain, on_entry, &j, &tail, error);
    if (status == T4_OK)
        status = join_flush(&j, error);
    if (status == T4_OK &&
        (j.contradicted != 0 ||
         manifest_restore_after(objectlog_manifest(l->chain), l->uploaded) != NULL))
        status = restored_meanwhile(error);
    if (status == T4_OK && (j.term != a->term || j.generation != a->generation))
        status = wal_start(l->wal, j.generation, j.term, error);
    join_report_tail(&j, NEVER_ACKNOWLEDGED);
    wal_reader_close(j.local);
    wal_group_free(&j.group);
    if (status != T4_OK) {
        object_ahead_end(l->options.store);
        return status;
    }
    objectlog_place(l->chain, &l->memory.place);
    upload_from(l, tail.last_index);
    l->ids.generation = j.generation;
    join_describe(&j, false, a);
    return T4_OK;
}

t4_status
join_begin_term(struct leadership *l, uint64_t term, bool alone, uint64_t once_had,
                struct leadership_acquired *out, struct error *error)
{
    const struct previous_lock joint = {.rule = RULE_OBJECT};
    struct join j = {.l = l,
                     .joint = &joint,
                     .term = term,
                     .generation = l->ids.generation,
                     .is_alone = alone};
    bool jumps;
    t4_status status;

    /* Without members, only the chain commits.  So our log is all that shows later writes. */
    j.is_ahead_of_store =
        objectlog_lock(l->chain)->n_members == 0 &&
        (l->applied > l->uploaded || once_had > l->uploaded || l->gap_was_end);
    jumps = alone || l->log_is_short || j.is_ahead_of_store;
    l->local_end = wal_last_index(l->wal);
    l->eras_end = 0; /* the protocol may have replaced the tail */
    /* Invariants (3) and (4) of replication.h. */
    CHECK(l->memory.led_term == term && l->local_end >= l->uploaded);
    status = jumps ? join_append_reset(&j, l->uploaded, error) : T4_OK;
    wal_group_free(&j.group);
    if (status != T4_OK)
        return status;
    l->ids.generation = j.generation;
    l->options.set.accept_loss = false; /* it applies to the start only */
    l->gap_was_end = false;
    join_describe(&j, jumps, out);
    return T4_OK;
}
