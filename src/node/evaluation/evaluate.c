/*
 * evaluate.c - admits and dispatches one request, within the commit role.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/log.h"
#include "data/txn/notes.h"
#include "format/jump.h"
#include "format/wire/fields.h"
#include "node/evaluation/evaluation_int.h"

void
evaluation_init(struct evaluation *e)
{
    struct env *env = e->core->options.env;
    uint64_t seed;

    env->random(env->state, &seed, sizeof seed);
    e->leases = lease_table_new(seed);
    e->txn = txn_new(seed);
    rehearsals_init(&e->rehearsals, seed);
    outcomes_init(&e->outcomes, env, seed);
    e->accounts = accounts_new();
    e->catalog = catalog_new();
}

void
evaluation_free(struct evaluation *e)
{
    accounts_unref(e->accounts);
    prefix_uses_clear(&e->prefixes);
    catalog_unref(e->catalog);
    txn_delete(e->txn);
    lease_table_free(e->leases);
    outcomes_free(&e->outcomes);
    buffer_free(&e->entry);
}

/* --- keys ----------------------------------------------------------------------------------- */

/* Triggers may change the response, so they need all of it. */
static enum etcd_error
evaluate_with_reads(struct evaluation *e, struct node_request *r)
{
    enum etcd_error error;

    chain_free(&r->response);
    mvcc_read_end(&e->reader);
    error = leases_begin_txn(e);
    return error == ETCD_OK ? rehearsal_evaluate(e, r, false) : error;
}

static void
evaluate_keys(struct evaluation *e, struct node_request *r)
{
    enum etcd_error error = leases_begin_txn(e);
    bool is_plain = !r->dry_run && r->idempotency == NULL && r->record == NULL;
    int64_t revision = e->now.revision;
    struct effects f = {0};

    if (error != ETCD_OK) {
        apply_answer(e, r, error);
        return;
    }
    if (r->idempotency != NULL && scripts_replay_write(e, r))
        return;
    mvcc_keep_previous(&e->reader, revision);
    error = rehearsal_evaluate(e, r, is_plain);
    if (error != ETCD_OK && rehearsal_takes_over(e, r, error)) {
        mvcc_read_end(&e->reader);
        return;
    }
    is_plain = is_plain && (error != ETCD_OK || !triggers_cover_writes(e, r));
    if (!is_plain && txn_has_omitted_reads(e->txn))
        error = evaluate_with_reads(e, r);
    metric_add(&e->core->metrics,
               r->op == NODE_PUT   ? METRIC_REQUESTS_PUT
               : r->op == NODE_TXN ? METRIC_REQUESTS_TXN
                                   : METRIC_REQUESTS_DELETE,
               1);
    f.urgent = !request_needs_space(r);
    if (error == ETCD_OK && !is_plain) {
        rehearsal_end(e, r, revision, false);
        scripts_finish_write(e, r, f.urgent);
        return;
    }
    if (error == ETCD_OK && !f.urgent && e->prefixes.n > 0)
        error = quotas_check_writes(e, r);
    if (error == ETCD_OK)
        f.mutation = txn_mutations(e->txn, &f.n, &f.new_revision);
    /* A request that wrote nothing needs no entry. It waits for the entries it read. */
    if (error == ETCD_OK && f.new_revision)
        error = apply_effects(e, &f);
    rehearsal_end(e, r, revision, error == ETCD_OK);
    mvcc_read_end(&e->reader);
    if (error == ETCD_PREFIX_FULL)
        quotas_refuse(e, r);
    else
        apply_answer(e, r, error);
}

/* --- compaction ----------------------------------------------------------------------------- */

static void
evaluate_compact(struct evaluation *e, struct node_request *r)
{
    struct response_header header = core_header(e->core, e->now.revision);
    int64_t revision = r->compact.revision;
    enum etcd_error error = ETCD_OK;

    metric_add(&e->core->metrics, METRIC_REQUESTS_COMPACT, 1);
    if (revision <= e->now.compacted)
        error = ETCD_COMPACTED;
    else if (revision > e->now.revision)
        error = ETCD_FUTURE_REVISION;
    else if (revision > 0)
        error = apply_compaction(e, revision);
    else /* etcd accepts Compact(0) once; nothing to remember */
        e->now.compacted = revision;
    if (error == ETCD_OK)
        wire_header_field(&r->response, PB_HEADER, &header);
    apply_answer(e, r, error);
}

/* Sends the active memtable to the engine even though it is not full. */
static void
evaluate_freeze(struct evaluation *e, struct node_request *r)
{
    mvcc_freeze(e->core->mvcc);
    apply_answer(e, r, ETCD_OK);
}

/* A cutoff needs an entry, because the follower may not get our response. */
static void
evaluate_barrier(struct evaluation *e, struct node_request *r)
{
    enum etcd_error error = ETCD_OK;

    if (r->origin.id.is_cutoff &&
        (error = apply_effects(e, &(struct effects){.urgent = true})) == ETCD_OK)
        outcomes_add_cutoff(&e->outcomes, &r->origin.id);
    apply_answer(e, r, error);
}

/* --- dispatch ------------------------------------------------------------------------------- */

bool
evaluate_store_is_behind(const struct evaluation *e)
{
    int64_t stored =
        atomic_load_explicit(&e->publication->stored_revision, memory_order_relaxed);

    /* Voters go on without the store, even after a jump. */
    if (e->voters.is_open && e->voters.term == e->core->term && e->core->member != NULL)
        return false;
    return e->core->leadership != NULL && (jump_lies_between(stored, e->now.revision) ||
                                           leadership_is_stuck(e->core->leadership));
}

void
evaluate_measured(struct evaluation *e, enum node_op op, uint64_t ns, uint32_t times)
{
    /* The metric after each of these counts the failures. */
    static const enum metric metric_of[] = {
        [NODE_PUT] = METRIC_APPLY_PUT,
        [NODE_DELETE_RANGE] = METRIC_APPLY_DELETE,
        [NODE_TXN] = METRIC_APPLY_TXN,
        [NODE_COMPACT] = METRIC_APPLY_COMPACT,
        [NODE_LEASE_GRANT] = METRIC_APPLY_GRANT,
        [NODE_LEASE_REVOKE] = METRIC_APPLY_REVOKE,
    };

    if (times > 0 && !e->has_deferred &&
        (size_t)op < sizeof metric_of / sizeof metric_of[0])
        metric_observe_sample(&e->core->metrics, metric_of[op] + (e->last != ETCD_OK), ns,
                              times);
}

static void
admit_and_dispatch(struct evaluation *e, struct node_request *r)
{
    enum etcd_error refusal;

    ASSERT(role_is_held(e->role));
    e->observer = NULL;
    refusal = r->admit != NULL ? r->admit(r, e) : ETCD_OK;
    e->origin = r->origin;
    if (e->origin.via == VIA_NONE)
        e->origin.via = VIA_SERVER;
    /*
     * Check again: we may have lost leadership while the request was queued. And wrong
     * data must not get into the log, not even through the expiry of a lease.
     */
    if ((!atomic_load_explicit(&e->core->leading, memory_order_relaxed) ||
         atomic_load_explicit(&e->core->divergence.is_raised, memory_order_relaxed)) &&
        !((e->core->member != NULL || e->core->follows) && request_is_local(r))) {
        apply_answer(e, r, ETCD_NO_LEADER);
        return;
    }
    if (refusal == ETCD_OK && r->origin.id.sender != 0)
        refusal = outcomes_admit(e, &r->origin.id);
    if (request_needs_revision(r) && evaluate_store_is_behind(e))
        refusal = ETCD_BACKLOG_FULL;
    /* A removed log is why uploads are stuck, and a defragmentation would end the process. */
    if ((refusal == ETCD_BACKLOG_FULL || r->op == NODE_DEFRAGMENT) &&
        atomic_load(&e->limits->log_is_gone))
        refusal = ETCD_LOG_IS_GONE;
    if (mirror_is_active(e->mirror.phase) && mirroring_refuses(r))
        refusal = ETCD_IS_MIRROR;
    if (refusal == ETCD_NO_SPACE) {
        alarm_refuse_space(e, r);
        return;
    }
    if (refusal != ETCD_OK) {
        apply_answer(e, r, refusal);
        return;
    }
    if (alarm_refuses(e, r))
        return;
    switch ((int)r->op) {
    case NODE_PUT:
    case NODE_DELETE_RANGE:
    case NODE_TXN: evaluate_keys(e, r); break;
    case NODE_COMPACT: evaluate_compact(e, r); break;
    case NODE_DEFRAGMENT: /* the engine thread takes over after the commit */
    case NODE_INTERNAL_FREEZE: evaluate_freeze(e, r); break;
    case NODE_BARRIER: evaluate_barrier(e, r); break;
    case NODE_ALARM: alarm_evaluate(e, r); break;
    case NODE_ACCOUNTS: users_evaluate(e, r); break;
    case NODE_INTERNAL_COUNT: quotas_settle(e, r); break;
    case NODE_MARK: marks_evaluate(e, r); break;
    case NODE_UNMARK: marks_remove(e, r); break;
    case NODE_FORGET: forget_evaluate(e, r); break;
    case NODE_INTERNAL_RECEIPTS: forget_expire_receipts(e, r); break;
    case NODE_INTERNAL_MODULES: forget_expire_versions(e, r); break;
    case NODE_SCRIPT: scripts_evaluate(e, r); break;
    case NODE_MIRROR: mirroring_evaluate(e, r); break;
    default: leases_evaluate(e, r); break;
    }
}

void
evaluate(struct evaluation *e, struct node_request *r)
{
    e->budget = &r->budget;
    e->last_steps = 0;
    e->has_deferred = false;
    admit_and_dispatch(e, r);
    e->budget = NULL;
}
