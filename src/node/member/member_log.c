/*
 * member_log.c - the log thread of a clustered node.
 *
 * On a follower it writes and applies the leader's entries. On the leader it publishes.
 * It also fetches the chain and changes roles, so none of these steps overlap.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/log.h"
#include "base/memory.h"
#include "base/shortage.h"
#include "base/units.h"
#include "log/leadership/reseed.h"
#include "log/leadership/voter.h"
#include "node/commit/intake_int.h"
#include "node/evaluation/evaluation_int.h"
#include "node/lead/lead_int.h"
#include "node/member/member_int.h"

#define PAUSE_NS (1000 * MILLISECOND)
#define APPLY_ENTRIES 1024u /* per turn, beyond the number that the turn wrote */
/* A borrower without a deputy also reads heartbeats, so its turn must be short. */
#define BORROWED_REQUESTS 4u
#define BORROWED_BYTES 65536u
#define BORROWED_TURNS 16u /* in a row, with a deputy */

/* Returns false if the node is stopping. */
static bool
pause_for(struct member *m, uint64_t ns)
{
    bool is_running;

    mutex_lock(&m->lock);
    if (m->is_running)
        condition_wait_for(&m->left, &m->lock, ns);
    is_running = m->is_running;
    mutex_unlock(&m->lock);
    return is_running;
}

/* A request that arrived meanwhile relies on the role's holder to evaluate it. */
static void
leave_role(struct member *m)
{
    role_leave(m->role);
    intake_wake(m->intake);
    log_buffer_kick(m->log_buffer);
}

/* --- writing ------------------------------------------------------------------------ */

/* The leader drops us while we wait for space. */
static bool
must_retry(struct member *m, t4_status status)
{
    if (status != T4_E_NOSPACE)
        return false;
    atomic_store(&m->limits->wal_full, true);
    limits_settle_space(m->limits);
    return pause_for(m, PAUSE_NS);
}

/* A follower's lag does not show a stuck disk if the leader waits for it too. */
static void
note_disk_wait(struct member *m, bool waits)
{
    limits_wait_for_disk(m->limits, DISK_WAITER_FOLLOWER, waits);
}

/* A start frame makes the promise durable, and any truncation before it. */
static t4_status
write_start(struct member *m, uint64_t term, struct error *error)
{
    t4_status status;

    if (term > m->log_term)
        m->log_term = term;
    note_disk_wait(m, true);
    do
        status =
            wal_start(m->core->wal, m->core->identity.generation, m->log_term, error);
    while (must_retry(m, status));
    note_disk_wait(m, false);
    atomic_store(&m->core->term, m->log_term);
    if (m->core->hub != NULL)
        watch_hub_set_term(m->core->hub, m->log_term);
    return status;
}

/* The directory follows the cluster's data format before it gets another entry (I15). */
static t4_status
follow_format(struct member *m, uint32_t data_format, struct error *error)
{
    t4_status status;

    if (data_format <= m->core->identity.format)
        return T4_OK;
    do {
        role_take(m->role);
        note_disk_wait(m, true);
        status = identity_raise(m->core, data_format, error);
        note_disk_wait(m, false);
        leave_role(m);
    } while (must_retry(m, status));
    return status;
}

/* --- following ---------------------------------------------------------------------- */

static void
close_apply_reader(struct member *m)
{
    wal_reader_close(m->apply_reader);
    m->apply_reader = NULL;
}

/* [lock] */
static bool
waits_are_brief(const struct member *m)
{
    uint32_t n = 0;

    for (const struct leadership_wait *w = m->confirmed.head; w != NULL; w = w->next)
        if (!w->is_brief || ++n > BORROWED_REQUESTS)
            return false;
    return true;
}

/* Responses then share their packets with the watch events of the same writes. */
static void
release_if_brief(struct member *m)
{
    bool is_brief;

    mutex_lock(&m->lock);
    is_brief = m->confirmed.head != NULL && waits_are_brief(m);
    mutex_unlock(&m->lock);
    if (is_brief)
        member_release(m, publication_now(m->publication));
}

static bool
follows_leader(struct member *m)
{
    bool follows;

    mutex_lock(&m->lock);
    follows = m->machine.role == CLUSTER_FOLLOWER && m->machine.leader != CLUSTER_MAX;
    mutex_unlock(&m->lock);
    return follows;
}

static t4_status
apply(struct member *m, uint64_t commit, struct error *error)
{
    /* A winner also applies its own tail, which shows nothing about a rollback. */
    bool has_followed = m->core->eras.has_followed || follows_leader(m);
    struct evaluation *e = role_take(m->role);
    /* In a batch we send the watch events ourselves. But a batch must not wait for a flush. */
    bool is_batch = !recover_may_wait(e, commit);
    t4_status status = T4_OK;

    CHECK(commit <= wal_last_index(m->core->wal)); /* replication.h (2) */
    if (is_batch)
        defer_begin();
    if (m->apply_reader == NULL)
        status =
            wal_reader_open_at(m->core->wal, e->now.index + 1, &m->apply_reader, error);
    atomic_store_explicit(&m->is_applying, true, memory_order_relaxed);
    if (status == T4_OK)
        status = recover_follow(e, m->apply_reader, commit, error);
    atomic_store_explicit(&m->is_applying, false, memory_order_relaxed);
    m->core->eras.has_followed = has_followed;
    leases_changed(e);
    leave_role(m);
    if (is_batch) {
        release_if_brief(m);
        defer_end();
    }
    return status;
}

static uint64_t
below_cuts(const struct log_task *t, uint64_t index)
{
    for (; t != NULL; t = t->next)
        if (t->kind == ACT_CUT && t->index < index)
            index = t->index;
    return index;
}

/*
 * Applies the committed entries that are on the disk, while the tasks from `next` on still
 * wait.  Only applied entries can be dropped, which may be the only way to make room.
 */
static t4_status
apply_written(struct member *m, const struct log_task *next, struct error *error)
{
    uint64_t commit = below_cuts(next, wal_last_index(m->core->wal));
    t4_status status;

    mutex_lock(&m->lock);
    commit =
        below_cuts(m->tasks, commit < m->machine.commit ? commit : m->machine.commit);
    mutex_unlock(&m->lock);
    if (commit <= m->applied)
        return T4_OK;
    status = apply(m, commit, error);
    member_release(m, publication_now(m->publication));
    return status;
}

static t4_status
append(struct member *m, struct log_task *t, struct error *error)
{
    t4_status status = wal_write(m->core->wal, &t->entries, error);

    core_note_write(m->core);
    while (must_retry(m, status)) {
        status = apply_written(m, t, error);
        if (status != T4_OK)
            return status;
        status = wal_write(m->core->wal, &t->entries, error);
    }
    m->is_marked = false;
    return status == T4_OK ? limits_sync_log(m->limits, error) : status;
}

static t4_status
note_write(void *has_writes, uint64_t, struct t4_slice bytes, struct error *)
{
    struct byte_reader r = reader_of(bytes);
    struct voters_record list;
    struct entry e;

    *(bool *)has_writes |= !entry_decode_head(&r, &e) || !voters_of_entry(r, &list);
    return T4_OK;
}

/* A failed election leaves only a list of voters behind, which is not worth a file. */
static t4_status
save_tail(struct member *m, uint64_t keep, struct error *error)
{
    struct wal *wal = m->core->wal;
    bool has_writes = false;
    t4_status status =
        wal_replay(wal, keep, wal_last_index(wal), note_write, &has_writes, error);

    if (status != T4_OK || !has_writes)
        return status;
    do
        status = leadership_save_tail(m->core->leadership, keep, error);
    while (must_retry(m, status));
    return status;
}

static t4_status
cut(struct member *m, const struct log_task *t, struct error *error)
{
    t4_status status = T4_OK;
    char first[24];

    CHECK(t->index >= m->applied); /* replication.h (3) */
    snprintf(first, sizeof first, "%" PRIu64, t->index + 1);
    if (t->in_doubt)
        status = save_tail(m, t->index, error);
    else
        LOG_INFO("replacing entries that no leader has committed", "from_index", first,
                 NULL);
    return status == T4_OK ? wal_cut(m->core->wal, t->index, error) : status;
}

static t4_status
write_task(struct member *m, struct log_task *t, struct error *error)
{
    struct wal *wal = m->core->wal;
    t4_status status = T4_OK;

    CHECK(m->led_term == 0); /* one writer */
    note_disk_wait(m, true);
    if (t->kind == ACT_APPEND)
        status = append(m, t, error);
    else if (t->kind == ACT_CUT)
        status = cut(m, t, error);
    note_disk_wait(m, false);
    if (status == T4_OK && t->kind != ACT_APPEND)
        status = write_start(m, t->term, error);
    if (status != T4_OK)
        return status;
    mutex_lock(&m->lock);
    member_step(m,
                (struct cluster_event){
                    .kind = EV_SYNCED, .seq = t->seq, .index = wal_last_index(wal)},
                NULL);
    mutex_unlock(&m->lock);
    return t->kind == ACT_APPEND && t->next != NULL ? apply_written(m, t->next, error)
                                                    : T4_OK;
}

/* Notes how far the leader has uploaded and checkpointed, once we have applied that far. */
static void
follow_store(struct member *m, const struct peer_news *news)
{
    if (news->place.last_index > m->applied ||
        (news->place.next_slot == m->followed_slot &&
         news->covered == m->followed_covered))
        return;
    leadership_follow(m->core->leadership, &news->place,
                      news->covered != m->followed_covered);
    if (news->covered > atomic_load(&m->publication->covered))
        atomic_store(&m->publication->covered, news->covered);
    core_note_write(m->core);
    mutex_lock(&m->lock);
    m->followed_slot = news->place.next_slot;
    m->followed_covered = news->covered;
    mutex_unlock(&m->lock);
}

/* --- leading ------------------------------------------------------------------------ */

static void
publish(struct member *m)
{
    struct published to = {0}, mark;
    size_t at = 0;

    mutex_lock(&m->lock);
    for (; at < m->marks.len; at += sizeof mark) {
        memcpy(&mark, m->marks.data + at, sizeof mark);
        if (mark.index > m->led_commit)
            break;
        ASSERT(mark.index <= m->machine.commit); /* replication.h (2) */
        to = mark;
    }
    if (at > 0) {
        m->marks.len -= at;
        memmove(m->marks.data, m->marks.data + at, m->marks.len);
    }
    mutex_unlock(&m->lock);
    if (at > 0)
        publication_advance(m->publication, to);
}

/* [role] */
static void
set_accepting(struct member *m, const struct evaluation *e, bool accepts)
{
    if (accepts && !atomic_load(&m->core->leading))
        core_set_leading(m->core, true);
    mutex_lock(&m->lock);
    m->own.accepts = accepts;
    m->drain_to = e->now.index;
    m->upload_to = publication_awaited_upload(m->publication);
    member_update_view(m);
    mutex_unlock(&m->lock);
    if (!accepts && atomic_load(&m->core->leading))
        core_set_leading(m->core, false);
}

/* [role] Logs the list of voters that the state machine has asked for, or an empty entry. */
static bool
log_own_entry(struct member *m, struct evaluation *e, const char *task)
{
    struct voters_record list;
    bool has_list, jumps;
    char kept[24];

    mutex_lock(&m->lock);
    has_list = m->must_list;
    jumps = has_list && m->must_jump;
    m->must_list = false;
    member_next_voters(m, e->now.index + 1, &list);
    mutex_unlock(&m->lock);
    e->origin = origin_of_task(jumps ? ALONE_TASK : task);
    snprintf(kept, sizeof kept, "%" PRId64, e->now.revision);
    if ((has_list ? apply_voters(e, &list, jumps)
                  : apply_effects(e, &(struct effects){.urgent = true})) != ETCD_OK)
        return false;
    if (jumps)
        LOG_WARN(
            "going on without a quorum of voters that kept running: nothing is lost "
            "unless a disk was damaged or set back; revisions continue above all that "
            "may have been issued",
            "newest_kept", kept, "revision", log_i64(e->now.revision).text, NULL);
    return true;
}

static void
log_voters(struct member *m)
{
    struct evaluation *e = role_take(m->role);
    bool is_written = log_own_entry(m, e, "voters");

    apply_hand_over(e);
    leave_role(m);
    if (!is_written)
        member_stored(m, m->led_term, NULL);
}

/* A leader cannot wait for room.  Its entries keep the old format until the keeper succeeds. */
static void
raise_while_leading(struct member *m, uint32_t data_format)
{
    struct error error = {0};

    role_take(m->role);
    if (identity_raise(m->core, data_format, &error) != T4_OK) {
        m->core->owed_format = data_format;
        LOG_WARN("cannot raise the data format; retrying", "reason", error.message, NULL);
    }
    leave_role(m);
}

/* The commit of the term's first entry tells us what earlier terms committed. */
static void
begin_term(struct member *m)
{
    struct evaluation *e = role_take(m->role);
    bool is_written = log_own_entry(m, e, "election");

    set_accepting(m, e, is_written);
    apply_hand_over(e);
    leave_role(m);
    if (is_written)
        lead_announce(m->lead);
    else
        member_stored(m, m->led_term, NULL);
}

/* Stops or resumes accepting requests, around a handover. */
static void
steer(struct member *m, bool accepts)
{
    const struct cluster *c = &m->machine;

    if (accepts != m->own.accepts) {
        set_accepting(m, role_take(m->role), accepts);
        leave_role(m);
    }
    if (accepts)
        return;
    mutex_lock(&m->lock);
    if (member_has_drained(m))
        member_step(m, (struct cluster_event){.kind = EV_DRAINED, .id = c->yield_at},
                    NULL);
    mutex_unlock(&m->lock);
}

static bool
sync_is_busy(struct member *m)
{
    bool writes;

    mutex_lock(&m->lock);
    writes = m->sync_writes;
    mutex_unlock(&m->lock);
    return writes || atomic_load(&m->log_buffer->unsynced_bytes) > 0;
}

static t4_status
step_down(struct member *m, struct error *error)
{
    struct evaluation *e = role_take(m->role);
    t4_status status;

    LOG_INFO("no longer leading", "term", log_u64(m->led_term).text, NULL);
    set_accepting(m, e, false);
    leadership_abandon(m->core->leadership, false);
    lead_stop(m->lead);
    publish(m);
    status = recover_roll_back(e, error);
    leave_role(m);

    mutex_lock(&m->lock);
    m->led_term = m->catch_up_to = 0;
    m->must_list = m->must_attach = false;
    buffer_clear(&m->marks);
    buffer_free(&m->newest);
    mutex_unlock(&m->lock);
    member_expire(m);
    while (status == T4_OK && sync_is_busy(m))
        if (!pause_for(m, MILLISECOND))
            status = T4_E_CANCELLED;
    m->is_marked = false;
    return status;
}

/* --- the chain ---------------------------------------------------------------------- */

static t4_status
note_term(void *log, uint64_t index, struct t4_slice bytes, struct error *error)
{
    struct entry e;

    if (!entry_head(bytes, &e))
        return error_set(error, T4_E_CORRUPT, "log entry %" PRIu64 " cannot be decoded",
                         index);
    log_grow(log, index, e.term);
    return T4_OK;
}

/* Starts the list of terms at the applied entry, which only a checkpoint may have. */
static void
begin_terms(struct member *m, struct cluster_log *log, uint64_t applied)
{
    struct error ignored;

    log_begin(log, applied - (applied > 0), 0);
    wal_replay(m->core->wal, log->last, applied, note_term, log, &ignored);
    log_begin(log, applied, log_term(log, applied));
}

static t4_status
read_terms(struct member *m, struct cluster_log *log, struct error *error)
{
    t4_status status = wal_replay(m->core->wal, log->last, wal_last_index(m->core->wal),
                                  note_term, log, error);

    return status == T4_OK ? member_load_voters(m, log, error) : status;
}

/* Describes the log after a fetch, which may have changed it even if it failed. */
static t4_status
describe_log(struct member *m, uint64_t was_applied, bool only_grew,
             struct cluster_log *log, struct error *error)
{
    uint64_t applied = publication_now(m->publication).index;

    mutex_lock(&m->lock);
    *log = m->machine.log;
    mutex_unlock(&m->lock);
    if (applied != was_applied) /* it started over from a checkpoint */
        log_begin(log, applied, 0);
    else if (!only_grew)
        log_cut(log, applied > log->start ? applied : log->start);
    return read_terms(m, log, error);
}

/* [lock] */
static void
note_term_begun(struct member *m, uint64_t term, uint64_t last)
{
    m->led_term = term;
    m->led_commit = m->unoffered_bytes = 0;
    m->offered = last;
    m->catch_up_since = m->machine.now;
    m->catch_up_to = m->newest_first = last + 1;
}

/* [lock] Tells the state machine about a successful fetch. */
static void
note_fetched(struct member *m, const struct leadership_acquired *a,
             enum cluster_action_kind kind, struct cluster_log *log)
{
    m->own.generation = a->generation;
    if (m->core->identity.format > m->own.data_format)
        m->own.data_format = m->core->identity.format;
    m->own.place = a->place;
    member_show_voters(m); /* a new generation has none */
    if (kind == ACT_BEGIN) {
        note_term_begun(m, a->term, log->last);
        /* Under the lock, so that the store thread's events follow ours. */
        leadership_upload(m->core->leadership, a->term);
    } else if (kind == ACT_INSTALL && a->object_frontier > log->start) {
        log->start = a->object_frontier;
    }
}

/* Stops the protocol, and asks the node's owner to reopen it. */
static t4_status
start_over(struct member *m)
{
    const struct node_options *o = &m->core->options;

    mutex_lock(&m->lock);
    m->is_running = false;
    mutex_unlock(&m->lock);
    if (o->vacant != NULL)
        o->vacant(o->deposed_arg);
    return T4_OK;
}

/* Applied entries cannot be taken back, so the engine must go before they can be cut off. */
static t4_status
start_over_as_latecomer(struct member *m)
{
    LOG_WARN(
        "the cluster went on without entries that this server has applied; rebuilding "
        "its storage engine",
        NULL);
    for (bool is_first = true; !core_doom_history(m->core); is_first = false) {
        if (is_first)
            LOG_ERROR("cannot write to the data directory; make room on its disk",
                      "data_dir", m->core->data_dir, NULL);
        if (!must_retry(m, T4_E_NOSPACE))
            return T4_E_CANCELLED;
    }
    return start_over(m);
}

/* [lock], which it releases. Gives the log back to the state machine. */
static t4_status
return_log(struct member *m, struct cluster_event event, struct error *error)
{
    bool leads;

    member_step(m, event, NULL);
    leads = member_leads(m);
    mutex_unlock(&m->lock);
    if (leads)
        begin_term(m);
    return leads || m->led_term == 0 ? T4_OK : step_down(m, error);
}

/* [lock], which it releases */
static t4_status
return_log_as_it_is(struct member *m, struct error *error)
{
    struct cluster_log log = m->machine.log;

    return return_log(m,
                      (struct cluster_event){
                          .kind = EV_INSTALLED, .status = STORE_UNKNOWN, .log = &log},
                      error);
}

/* ACT_INSTALL, ACT_CHAIN_TAKE and ACT_BEGIN all lend the log to log/leadership. */
static t4_status
fetch(struct member *m, const struct log_task *t, uint64_t commit, struct error *error)
{
    bool is_done;
    uint64_t applied = publication_now(m->publication).index;
    struct leadership_acquired a;
    struct cluster_log log;
    struct cluster_event event = {.kind = t->kind == ACT_INSTALL ? EV_INSTALLED
                                          : t->kind == ACT_BEGIN ? EV_BEGUN
                                                                 : EV_CHAIN_TAKEN,
                                  .log = &log};
    t4_status status = T4_OK;

    /* A fetch never truncates applied entries. */
    if (applied < commit) {
        status = apply(m, commit, error);
        applied = commit;
    }
    if (status != T4_OK)
        return status;
    close_apply_reader(m);
    status = t->kind == ACT_BEGIN
                 ? lead_finish_log(m->lead, t->term, t->alone, &a, error)
                 : lead_fetch(m->lead, t->term, t->kind == ACT_CHAIN_TAKE, &a, error);
    is_done = status == T4_OK;
    if (leadership_is_latecomer(m->core->leadership))
        return start_over_as_latecomer(m);
    if (status == T4_E_UNAVAILABLE)
        LOG_WARN("cannot fetch the log from the object store; retrying", "reason",
                 error->message, "hint", error->hint, NULL);
    else if (!is_done)
        return status;
    status = is_done && t->kind != ACT_INSTALL ? T4_OK : write_start(m, a.term, error);
    if (status == T4_OK)
        status = describe_log(m, applied, t->kind == ACT_BEGIN, &log, error);
    if (status == T4_OK && is_done && t->kind == ACT_BEGIN)
        status = lead_begin_term(m->lead, &a, error);
    intake_wake(m->intake);
    if (status != T4_OK)
        return status;
    event.status = is_done ? STORE_DONE : STORE_UNKNOWN;
    event.index = a.object_frontier;
    event.writer = a.term;

    /* A leader needs t4-store.  Waiting for it under the lock would stop ticks and peers. */
    for (uint64_t ns = 0;
         is_done && t->kind == ACT_BEGIN && thread_reserve(1, NULL) != T4_OK;)
        shortage_wait(RESOURCE_THREADS, &ns);
    mutex_lock(&m->lock);
    if (is_done)
        note_fetched(m, &a, t->kind, &log);
    return return_log(m, event, error);
}

/* The leader lacks what we need. While the store does not answer, catchup.c asks a peer. */
static t4_status
install(struct member *m, const struct log_task *t, uint64_t commit, struct error *error)
{
    uint64_t last = wal_last_index(m->core->wal);
    t4_status status;

    if (catchup_begin_fetch(&m->catchup)) {
        status = fetch(m, t, commit, error);
        catchup_end_fetch(&m->catchup, wal_last_index(m->core->wal) != last);
        return status;
    }
    mutex_lock(&m->lock);
    return return_log_as_it_is(m, error);
}

/* After votes or a handover, the log is complete. The tick connects it to the store later. */
static t4_status
begin_unfenced(struct member *m, const struct log_task *t, uint64_t commit,
               struct error *error)
{
    struct leadership_acquired a = {.term = t->term,
                                    .generation = m->core->identity.generation,
                                    .object_revision = t->stored_revision,
                                    .all_leases_full = t->alone};
    t4_status status =
        publication_now(m->publication).index < commit ? apply(m, commit, error) : T4_OK;
    uint64_t applied = publication_now(m->publication).index;
    struct cluster_log log;

    close_apply_reader(m);
    mutex_lock(&m->lock);
    log = m->machine.log;
    if (m->heard.place.last_index > m->own.place.last_index)
        m->own.place = m->heard.place;
    a.object_frontier =
        m->own.place.last_index < applied ? m->own.place.last_index : applied;
    mutex_unlock(&m->lock);
    if (status == T4_OK)
        status = lead_begin_unfenced(m->lead, &a, error);
    intake_wake(m->intake);
    if (status != T4_OK)
        return status;
    mutex_lock(&m->lock);
    note_term_begun(m, t->term, log.last);
    m->must_attach = true;
    return return_log(
        m,
        (struct cluster_event){.kind = EV_BEGUN, .log = &log, .index = a.object_frontier},
        error);
}

static t4_status
compare_with_store(struct member *m, uint64_t term, bool *is_behind, struct error *error)
{
    uint64_t epoch, last = wal_last_index(m->core->wal);
    t4_status status;

    mutex_lock(&m->lock);
    epoch = m->machine.electors.epoch;
    m->machine.o.awaits_store = true;
    mutex_unlock(&m->lock);
    status = leadership_compare(m->core->leadership, term, epoch, m->applied, is_behind,
                                error);
    mutex_lock(&m->lock);
    m->machine.o.awaits_store = false;
    mutex_unlock(&m->lock);
    /* A store that fails now does not take back what it has shown. */
    if (status == T4_E_UNAVAILABLE && m->short_end == last) {
        *is_behind = true;
        return T4_E_EXISTS;
    }
    if (*is_behind || status == T4_OK)
        m->short_end = *is_behind ? last : 0;
    return status;
}

/* Once we have fetched the rest, nothing else shows that a jump is due. */
static t4_status
note_short_end(struct member *m, struct error *error)
{
    t4_status status;

    note_disk_wait(m, true);
    do
        status = identity_note_short_end(m->core, m->short_end, error);
    while (must_retry(m, status));
    note_disk_wait(m, false);
    mutex_lock(&m->lock);
    m->machine.o.lacked_chain = true;
    m->is_recorded = m->must_record = false;
    mutex_unlock(&m->lock);
    return status;
}

/*
 * The disks that have elected us may all be old.  If the store has more, we fetch it as a follower,
 * because it may have later terms and other voters.  The next election then jumps the revisions.
 */
static t4_status
begin_in_doubt(struct member *m, const struct log_task *t, uint64_t commit,
               struct error *error)
{
    struct error why = {0};
    bool is_behind = false;
    t4_status status = compare_with_store(m, t->term, &is_behind, &why);

    if (status == T4_E_UNAVAILABLE)
        LOG_WARN("the restarted voters continue without comparing their log with the "
                 "object store",
                 "reason", why.message, NULL);
    if (status == T4_OK || status == T4_E_UNAVAILABLE)
        return begin_unfenced(m, t, commit, error);
    if (is_behind)
        LOG_WARN("the object store has writes that the voters' disks have lost; fetching "
                 "them before the next election",
                 NULL);
    else if (status == T4_E_EXISTS)
        divergence_raise(m->core, why.message, false);
    if (is_behind && (status = note_short_end(m, error)) != T4_OK)
        return status;
    mutex_lock(&m->lock);
    member_step(m, (struct cluster_event){.kind = EV_RESIGN}, NULL);
    if (!is_behind)
        return return_log_as_it_is(m, error);
    mutex_unlock(&m->lock);
    return fetch(m, &(struct log_task){.kind = ACT_INSTALL, .term = t->term}, commit,
                 error);
}

/* --- starting ----------------------------------------------------------------------- */

/* Even the last entry may be the one that began the votes. */
static bool
has_open_log(struct member *m, const struct recovered *r)
{
    struct voters_record last;
    struct cluster_log log;

    log_begin(&log, wal_last_index(m->core->wal), 0);
    if (!m->core->options.wants_majority || r->needs_base ||
        member_load_voters(m, &log, &(struct error){0}) != T4_OK || m->lists.len == 0)
        return false;
    memcpy(&last, m->lists.data + m->lists.len - sizeof last, sizeof last);
    return last.is_open;
}

/* A voter has not asked the store yet.  A hosted database waits for a leader anyway. */
static bool
has_forgotten_state(struct member *m)
{
    if (m->core->options.guest != NULL || !leadership_is_outdated(m->core->leadership))
        return false;
    LOG_INFO(
        "the object store has given up the state on this disk; serving nothing until "
        "this server has caught up with a leader",
        NULL);
    return true;
}

t4_status
member_open(struct member *m, const struct recovered *r, struct error *error)
{
    struct cluster_log *log = &m->machine.log;
    struct leadership_acquired a = {0};
    bool is_voter = !m->core->awaits_copy && has_open_log(m, r);
    t4_status status =
        m->core->awaits_copy ? T4_OK : lead_prepare(m->lead, r, is_voter, &a, error);

    if (m->core->awaits_copy) {
        log_begin(log, 0, 0);
        m->own.generation = m->core->identity.generation;
        m->is_marked = true; /* nothing may write to the log */
        return T4_OK;
    }

    if (status == T4_OK)
        status = write_start(m, a.term, error);
    if (status != T4_OK)
        return status;
    m->applied = publication_now(m->publication).index;
    m->own.generation = a.generation;
    m->own.data_format = m->core->identity.format;
    m->may_serve =
        !m->lead->was_fresh && !r->needs_base && !r->accounts_in_doubt &&
        !r->history_in_doubt && !m->core->awaits_fork &&
        a.object_frontier <= m->applied &&
        !(m->core->options.wants_majority && identity_has_lost_entries(m->core)) &&
        !(is_voter && has_forgotten_state(m));
    begin_terms(m, log, m->applied);
    return read_terms(m, log, error);
}

static void
record_catching_up(struct member *m)
{
    role_take(m->role);
    note_disk_wait(m, true);
    identity_record_catching_up(m->core);
    note_disk_wait(m, false);
    leave_role(m);
    mutex_lock(&m->lock);
    m->must_record = false;
    m->is_recorded = true;
    m->machine.o.lost_entries = m->machine.o.lacked_chain = false;
    mutex_unlock(&m->lock);
}

/* --- the thread --------------------------------------------------------------------- */

void
member_free_tasks(struct log_task *list)
{
    for (struct log_task *next; list != NULL; list = next) {
        next = list->next;
        wal_group_free(&list->entries);
        mem_free(list);
    }
}

/* The state at one moment. The commit index refers to the log after the tasks. */
struct turn {
    struct log_task *tasks;
    uint64_t commit;
    struct peer_news heard;
    uint32_t data_format;
    bool leads, accepts, must_list, must_raise, must_reset, must_record, is_quiet;
};

/* [lock] */
static struct turn
begin_turn(struct member *m, bool is_quiet)
{
    struct turn t = {.tasks = m->tasks,
                     .commit = m->machine.commit,
                     .heard = m->heard,
                     .data_format = m->own.data_format,
                     .leads = member_leads(m),
                     .accepts = cluster_accepts(&m->machine),
                     .must_list = m->must_list,
                     .must_raise = m->must_raise,
                     .must_reset = m->must_reset,
                     .must_record = m->must_record,
                     .is_quiet = is_quiet};

    m->tasks = m->last_task = NULL;
    m->must_raise = false;
    return t;
}

/* [lock] Sleeps until a signal. True: the log has not been used for a while. */
static bool
rest(struct member *m)
{
    uint64_t loans = m->loans;

    if (m->gather_until_ns != 0) { /* we keep the time for the waiting reads */
        uint64_t now = core_now(m->core);

        if (now < m->gather_until_ns)
            condition_wait_for(&m->log_wake, &m->lock, m->gather_until_ns - now);
        member_step(m, (struct cluster_event){.kind = EV_READ}, NULL);
        return false;
    }
    if (m->led_term != 0 || (!m->log_is_lent && m->is_marked)) {
        condition_wait(&m->log_wake, &m->lock);
        return false;
    }
    return !condition_wait_for(&m->log_wake, &m->lock, core_quiet_ns(m->core)) &&
           !m->log_is_lent && loans == m->loans;
}

static bool
wait_for_turn(struct member *m, struct turn *t)
{
    bool is_quiet = false, goes_on;

    mutex_lock(&m->lock);
    m->log_sleeps = true;
    while (m->is_running && !is_quiet && (m->log_is_lent || !member_log_has_work(m)))
        is_quiet = rest(m);
    m->log_sleeps = false;
    while (m->log_is_lent)
        condition_wait(&m->log_wake, &m->lock);
    goes_on = m->is_running && !m->log_has_failed;
    if (goes_on)
        *t = begin_turn(m, is_quiet);
    mutex_unlock(&m->lock);
    return goes_on;
}

static t4_status
run_task(struct member *m, struct log_task *t, uint64_t commit, struct error *error)
{
    switch (t->kind) {
    case ACT_INSTALL: return install(m, t, commit, error);
    case ACT_CHAIN_TAKE:
    case ACT_BEGIN: return fetch(m, t, commit, error);
    case ACT_BEGIN_UNFENCED:
        return (t->in_doubt ? begin_in_doubt : begin_unfenced)(m, t, commit, error);
    default: return write_task(m, t, error);
    }
}

static t4_status
follow(struct member *m, const struct turn *turn, struct error *error)
{
    t4_status status = m->led_term != 0 ? step_down(m, error) : T4_OK;
    uint64_t limit = m->applied + APPLY_ENTRIES;

    if (status == T4_OK && turn->must_reset) { /* it gets a new incarnation */
        LOG_WARN("the leader says that this server has lost entries; rejoining", NULL);
        return start_over(m);
    }
    if (status == T4_OK)
        status = follow_format(m, turn->data_format, error);
    for (struct log_task *t = turn->tasks; t != NULL && status == T4_OK; t = t->next) {
        limit +=
            t->entries.entries; /* or a busy follower would fall ever further behind */
        status = run_task(m, t, turn->commit, error);
    }
    if (status != T4_OK || m->led_term != 0 ||
        leadership_is_latecomer(m->core->leadership))
        return status;
    follow_store(m, &turn->heard);
    if (turn->commit > m->applied)
        status = apply(m, turn->commit < limit ? turn->commit : limit, error);
    if (status == T4_OK && turn->is_quiet) {
        m->is_marked = true;
        note_disk_wait(m, true);
        if (wal_mark(m->core->wal, error) == T4_E_IO)
            status = T4_E_IO;
        note_disk_wait(m, false);
    }
    return status;
}

/* [lock] True if the next turn only publishes a small group, and releases a few gets. */
static bool
turn_is_small(const struct member *m)
{
    if (m->tasks != NULL || m->must_reset || m->must_list || m->must_raise ||
        !waits_are_brief(m))
        return false;
    if (m->led_term == 0)
        return m->has_confirmed && m->machine.commit <= m->applied;
    return member_leads(m) && m->own.accepts && cluster_accepts(&m->machine) &&
           m->machine.log.last - m->applied <= BORROWED_REQUESTS &&
           (m->marks.len == 0 || (m->marks.len == sizeof(struct published) &&
                                  m->newest.len <= BORROWED_BYTES));
}

/* [lock] True if the next turn only writes and applies the leader's entries. */
static bool
turn_is_routine(const struct member *m)
{
    for (const struct log_task *t = m->tasks; t != NULL; t = t->next)
        if (t->kind != ACT_APPEND)
            return false;
    return m->led_term == 0 && !m->must_reset && !m->must_record &&
           member_log_has_work(m);
}

/* False: it has failed, and no other turn may follow. */
static bool
run_turn(struct member *m, const struct turn *turn)
{
    uint64_t applied = m->applied;
    struct error error = {0};
    t4_status status = T4_OK;

    if (turn->leads) {
        CHECK(turn->tasks == NULL);
        defer_begin();
        publish(m);
        defer_end();
        if (turn->must_list) /* an opening entry comes before any write */
            log_voters(m);
        if (turn->must_raise)
            raise_while_leading(m, turn->data_format);
        steer(m, turn->accepts);
    } else {
        bool insisted = shortage_insist(true);

        status = follow(m, turn, &error);
        shortage_insist(insisted);
    }
    member_free_tasks(turn->tasks);
    defer_begin();
    member_release(m, publication_now(m->publication));
    defer_end();
    if (status == T4_OK && turn->must_record)
        record_catching_up(m);
    /* Not before a commit has arrived, or a lone write's watchers would wait for it. */
    if (status == T4_OK && m->led_term == 0 && m->applied > applied &&
        wal_wants_zeros(m->core->wal)) {
        note_disk_wait(m, true);
        status = wal_zero_ahead(m->core->wal, &error);
        note_disk_wait(m, false);
    }
    if (status != T4_OK && !atomic_load(&m->core->stopping))
        core_fatal(m->core, &error);
    return status == T4_OK;
}

/* [lock] While reads gather, the log thread must wake anyway, to keep their time. */
static bool
may_borrow(const struct member *m)
{
    return m->is_running && m->log_sleeps && !m->log_has_failed &&
           m->gather_until_ns == 0;
}

/* [lock], which it releases meanwhile. Takes routine turns if a deputy can stand in. */
static void
follow_here(struct member *m)
{
    bool is_out;

    mutex_unlock(&m->lock);
    is_out = defer_step_out();
    mutex_lock(&m->lock);
    if (!is_out)
        return;
    for (uint32_t i = 0; i < BORROWED_TURNS && may_borrow(m) && turn_is_routine(m); i++) {
        struct turn turn = begin_turn(m, false);
        bool is_done;

        mutex_unlock(&m->lock);
        is_done = run_turn(m, &turn);
        mutex_lock(&m->lock);
        m->log_has_failed = !is_done;
        m->loans++;
    }
    mutex_unlock(&m->lock);
    defer_step_in();
    mutex_lock(&m->lock);
}

void
member_log_nudge(struct deferred *d)
{
    struct member *m = container_of(d, struct member, nudge);
    bool wake = false;

    mutex_lock(&m->lock);
    if (!m->log_is_lent && may_borrow(m)) {
        bool was_marked = m->is_marked;

        m->log_is_lent = true;
        if (turn_is_small(m)) {
            mutex_unlock(&m->lock);
            publish(m);
            member_release(m, publication_now(m->publication));
            mutex_lock(&m->lock);
        } else if (turn_is_routine(m)) {
            follow_here(m);
        }
        m->log_is_lent = false;
        wake = was_marked && !m->is_marked; /* it must wait for a quiet second again */
    }
    /* Otherwise the borrower does this after its turn. */
    wake |= !m->log_is_lent &&
            (!m->log_sleeps || m->gather_until_ns != 0 || member_log_has_work(m));
    mutex_unlock(&m->lock);
    if (wake) /* after unlocking, or the thread would wake only to wait for the lock */
        condition_signal(&m->log_wake);
}

void *
member_log_main(void *member)
{
    struct member *m = member;
    struct turn turn;

    while (wait_for_turn(m, &turn) && run_turn(m, &turn))
        continue;
    close_apply_reader(m);
    return NULL;
}
