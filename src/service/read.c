/*
 * read.c - waits for the data, reads, checks that this server led, and answers or
 * repeats.
 *
 *   is the data here? ---no---> fetch it from the checkpoint --+
 *      | yes                                                   |
 *      v                                                       |
 *    read <----------------------------------------------------+  (on a worker)
 *      |                                                       |
 *      v                                                       |
 *   did this server lead? ---not sure---> wait for proof ------+
 *      | yes
 *      v
 *   answer (with object durability: when the store holds everything that was read)
 *
 * I5: a linearizable read is correct if this server led *after* the read.  A read that
 * may be stale is thrown away, never answered.
 *
 * In a cluster the proof comes first: a read waits for its read index, and runs once.
 *
 * The thread that submits a short read also does it.  If the read turns out to be long,
 * it is abandoned, and a worker does it again, unless the request allows keeping its
 * thread.  A short read that needs the disk goes to other workers, which run no long ones.
 *
 * Any thread.  A request waits for only one thing at a time.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "base/trace/trace.h"
#include "base/units.h"
#include "base/usage/usage.h"
#include "node/cluster.h"
#include "service/service_int.h"

/* The submitting thread reads up to this many keys. */
#define SHORT_READ_KEYS 1000u
/* An account with more long reads waiting than this floods the server. */
#define FLOOD_READS 32u
/* How often to repeat a linearizable read if leadership runs out meanwhile. */
#define REPEATS_MAX 3u
/* How long and how often a read tries to get memory that other requests hold. */
#define MEMORY_PATIENCE_NS (5 * SECOND)
#define MEMORY_ATTEMPTS_MAX 8u

/* What the current thread can afford. */
enum patience { MEMORY_ONLY, MAY_USE_DISK, MAY_TAKE_LONG };

static void look(struct service_request *r, enum patience patience);

/*
 * --- on which thread?
 * -----------------------------------------------------------------------
 */

static bool
floods(const struct usage_account *a)
{
    return usage_held(a, USAGE_LONG_READS) + usage_held(a, USAGE_WAITING_READS) >
           FLOOD_READS;
}

/* Abandoned attempts delay even keepalives, so an account that floods gets none. */
static bool
is_long(const struct service_request *r)
{
    switch (r->op) {
    case SERVICE_ACCOUNTS: return true;
    case SERVICE_TXN: return txn_is_heavy(&r->node.txn) || floods(r->node.account);
    case SERVICE_RANGE: return r->range.range_end.len > 0 && floods(r->node.account);
    default: return false;
    }
}

static void
read_on_worker(struct job *job)
{
    struct service_request *r = container_of(job, struct service_request, job);

    if (service_is_orphaned(r))
        service_refuse(r, ETCD_TIMEOUT);
    else
        look(r, MAY_TAKE_LONG);
}

static void
read_from_disk(struct job *job)
{
    look(container_of(job, struct service_request, job), MAY_USE_DISK);
}

/* The transport bounds their number, as for any short read. */
static void
give_to_disk_worker(struct service_request *r)
{
    metric_add(r->service->metrics, METRIC_COLD_REQUESTS, 1);
    r->job.run = read_from_disk;
    workers_submit_for(node_disk_workers(r->service->node), &r->job, r->node.account);
}

/* Functions have their own threads, so that slow ones cannot delay other reads. */
static void
give_to_script_thread(struct service_request *r)
{
    enum etcd_error error;

    chain_free(&r->node.response);
    error = node_script_queue(r->service->node, &r->node, &r->job);
    if (error != ETCD_OK)
        service_refuse(r, error);
}

/*
 * A read that may keep its thread is not counted: those threads have their own limit.
 */
static void
give_to_worker(struct service_request *r)
{
    trace_step(r->node.trace, TRACE_QUEUE);
    budget_reset(&r->node.budget);
    r->job.run = read_on_worker;
    if (r->op == SERVICE_SCRIPT)
        give_to_script_thread(r);
    else if (r->may_keep_thread)
        workers_submit_for(node_workers(r->service->node), &r->job, r->node.account);
    else if (r->wait_for_room != NULL)
        r->wait_for_room(r);
    else
        service_give_to_worker(r);
}

/* --- is the data here? -------------------------------------------------------------- */

static void
data_came(struct hydration_wait *w, t4_status status)
{
    struct service_request *r = container_of(w, struct service_request, hydration);

    trace_rename_step(r->node.trace, TRACE_HYDRATE);
    usage_spend(r->node.account, USAGE_BUCKET_REQUESTS, 1);
    if (status == T4_OK)
        give_to_worker(r);
    else
        service_refuse(r, node_hydration_error(status));
}

/* False: the read continues when the data arrives, or was refused. */
static bool
is_here(struct service_request *r)
{
    struct node *n = r->service->node;
    enum hydration_answer answer = HYDRATION_READY;

    r->hydration.done = data_came;
    if (r->op == SERVICE_TXN)
        answer = node_txn_ready(n, &r->node.txn, &r->hydration);
    else if (r->op == SERVICE_RANGE)
        answer = node_range_ready(n, &r->range, &r->hydration);
    else if (r->op ==
             SERVICE_RANGE_PIECE) /* pieces count in the engine, so they need it all */
        answer = node_range_ready(
            n,
            &(struct range_request){.key = r->range.key,
                                    .range_end = r->range.range_end,
                                    .revision = r->range.revision,
                                    .serializable = r->range.serializable},
            &r->hydration);
    if (answer == HYDRATION_REFUSED)
        service_refuse(r, node_hydration_error(r->hydration.status));
    return answer == HYDRATION_READY;
}

/* --- did this server lead? ---------------------------------------------------------- */

static void
refuse_unproven(struct service_request *r)
{
    metric_add(r->service->metrics, METRIC_READS_UNPROVEN, 1);
    service_refuse(r, ETCD_NO_LEADER);
}

static void
proof_came(struct leadership_wait *w, bool proven)
{
    struct service_request *r = container_of(w, struct service_request, proof);

    if (proven && node_is_clustered(r->service->node) && !is_long(r) &&
        r->op != SERVICE_SCRIPT)
        look(r, MEMORY_ONLY);
    else if (proven)
        give_to_worker(r);
    else
        refuse_unproven(r);
}

/*
 * The content of a revision never changes, so only the piece that fixes the revision
 * needs proof.
 */
bool
service_read_is_linearizable(const struct service_request *r, bool is_first_piece)
{
    if (r->op == SERVICE_MEMBER_LIST)
        return r->linearizable;
    if (r->op == SERVICE_ACCOUNTS)
        return true;
    if (r->service->options.set.read_consistency == READS_SERIALIZABLE)
        return false;
    if (r->op == SERVICE_TXN)
        return !txn_is_serializable(&r->node.txn);
    if (r->op == SERVICE_SCRIPT)
        return !r->node.script.serializable;
    return !r->range.serializable && (r->op != SERVICE_RANGE_PIECE || is_first_piece);
}

/* Forgets a result that may be stale, and reads again once leadership is proven. */
static void
wait_for_proof(struct service_request *r)
{
    chain_free(&r->node.response);
    budget_reset(&r->node.budget);
    if (r->op == SERVICE_RANGE_PIECE) {
        buffer_free(&r->piece.progress->next);
        *r->piece.progress = (struct range_progress){0};
    }
    metric_add(r->service->metrics, METRIC_READS_WAITED, 1);
    trace_step(r->node.trace, TRACE_CONFIRM_LEADER);
    r->proof.done = proof_came;
    r->proof.is_brief = r->op == SERVICE_RANGE && r->range.range_end.len == 0;
    if (r->repeated++ >= REPEATS_MAX || !node_when_proven(r->service->node, &r->proof))
        refuse_unproven(r);
}

/* --- object durability -------------------------------------------------------------- */

static void
store_has_all(struct node_request *node)
{
    struct service_request *r = container_of(node, struct service_request, node);
    enum etcd_error error = r->node.error;

    chain_free(&r->node.response);
    chain_splice(&r->node.response, &r->held);
    service_answer(r, error);
}

static void
wait_for_store(struct service_request *r)
{
    chain_init(&r->held);
    chain_splice(&r->held, &r->node.response);
    r->node.op = NODE_BARRIER;
    r->node.bytes = 0;
    r->node.object_durable = true;
    r->node.ignores_loss = false;
    r->node.admit = NULL;
    r->node.done = store_has_all;
    node_submit(r->service->node, &r->node);
}

/* --- reading ------------------------------------------------------------------------ */

static enum etcd_error
read_now(struct service_request *r, uint32_t max_keys, bool *too_long)
{
    struct node *n = r->service->node;
    struct chain *out = &r->node.response;
    struct budget *b = &r->node.budget;

    switch (r->op) {
    case SERVICE_TXN:
        return node_txn_read_only(n, &r->node.txn, max_keys, too_long, b, out);
    case SERVICE_RANGE_PIECE:
        return node_range_chunk(n, &r->range, r->piece.max_bytes, r->piece.max_keys,
                                r->piece.progress, r->piece.header, out);
    case SERVICE_MEMBER_LIST: service_members_write(r); return ETCD_OK;
    case SERVICE_ACCOUNTS: return service_quotas_write(r);
    default: /* a short read is too small and too brief to be worth a charge */
        return node_range(n, &r->range, max_keys, too_long, max_keys > 0 ? NULL : b, out);
    }
}

/*
 * Two large reads may each fit, but not together.  The one that is refused lets go of its
 * memory, and starts again when it can get further.  It reserves that room, or two that
 * were both refused would start together and be refused again.
 */
static enum etcd_error
read_long(struct service_request *r)
{
    uint64_t capacity = usage_limit(r->service->clients, USAGE_WORK_MEMORY);
    uint64_t patience = MEMORY_PATIENCE_NS;
    bool too_long;

    for (uint32_t attempts = 1;; attempts++) {
        enum etcd_error error = read_now(r, 0, &too_long);
        uint64_t reached = r->node.budget.bytes;

        if (attempts > 1)
            budget_release_room(&r->node.budget, UINT64_MAX);
        if (error != ETCD_OVER_LIMIT || reached > capacity / 8 * 7 || patience == 0 ||
            attempts == MEMORY_ATTEMPTS_MAX)
            return error;
        budget_reset(&r->node.budget);
        budget_reserve_room(&r->node.budget, reached + (capacity - reached) / 2,
                            &patience);
    }
}

/* Runs a read-only function.  False: it needs the log's order, and has gone there. */
static bool
call_now(struct service_request *r, bool may_take_long, bool *too_long,
         enum etcd_error *error)
{
    enum node_script_read how;

    *error = node_script_read(r->service->node, &r->node, may_take_long, &how);
    *too_long = how == SCRIPT_READ_TOO_LONG;
    if (how == SCRIPT_READ_NEEDS_LOG)
        service_write(r);
    return how != SCRIPT_READ_NEEDS_LOG;
}

static void
look(struct service_request *r, enum patience patience)
{
    bool may_take_long = patience == MAY_TAKE_LONG;
    bool avoids_disk =
        patience == MEMORY_ONLY && (r->op == SERVICE_RANGE || r->op == SERVICE_TXN);
    bool first = r->op == SERVICE_RANGE_PIECE && r->piece.progress->revision == 0;
    bool too_long = false, is_clustered = node_is_clustered(r->service->node);
    enum etcd_error error, refusal;

    if (is_clustered && r->repeated == 0 && service_read_is_linearizable(r, first)) {
        wait_for_proof(r);
        return;
    }
    trace_step(r->node.trace, TRACE_READ);
    if (!is_here(r))
        return;
    if (avoids_disk)
        error = node_read_from_memory(
            r->service->node, r->op == SERVICE_RANGE ? &r->range : NULL, &r->node.txn,
            SHORT_READ_KEYS, &too_long, &r->node.response);
    else if (r->op != SERVICE_SCRIPT)
        error = may_take_long ? read_long(r) : read_now(r, SHORT_READ_KEYS, &too_long);
    else if (!call_now(r, may_take_long, &too_long, &error))
        return;
    refusal = service_permit_after_read(r);
    if (refusal != ETCD_OK)
        service_refuse(r, refusal);
    else if (too_long || (r->op == SERVICE_SCRIPT && r->node.rights_changed))
        give_to_worker(r);
    else if (avoids_disk && error == ETCD_READ_FAILED)
        give_to_disk_worker(r);
    else if (!is_clustered && service_read_is_linearizable(r, first) &&
             !node_is_proven(r->service->node))
        wait_for_proof(r);
    else if (error == ETCD_OK && r->object_durable)
        wait_for_store(r);
    else
        service_answer(r, error);
}

void
service_read(struct service_request *r)
{
    if (r->op == SERVICE_SCRIPT ? !service_script_may_run_here(r)
                                : is_long(r) && !r->may_keep_thread)
        give_to_worker(r);
    else
        look(r, r->may_keep_thread ? MAY_TAKE_LONG : MEMORY_ONLY);
}
