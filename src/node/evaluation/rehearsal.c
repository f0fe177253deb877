/*
 * rehearsal.c - see rehearsal_int.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/array.h"
#include "base/memory.h"
#include "base/trace/trace.h"
#include "base/usage/usage.h"
#include "data/txn/notes.h"
#include "node/evaluation/evaluation_int.h"

#define DISK_THREADS 16u /* they mostly wait, and a disk reads in parallel */
#define LONG_THREADS 2u
#define SHORT_READ_KEYS 1000u
#define WRITTEN_BYTES_MAX (8u << 20) /* of the keys that are written during a rehearsal */

struct rehearsal {
    struct job job;
    struct rehearsals *all;
    struct node_request *request;
    struct intake *intake;
    int64_t lease; /* whose end it rehearses */

    /* The snapshot. */
    struct mvcc_reader reader;
    struct response_header header;
    int64_t compacted;

    /* The rest is for a long transaction. */
    struct rehearsal *next; /* [role] */
    uint64_t term, index;   /* [role] notes.written is complete up to this entry */
    bool is_spent; /* [role] if the request is evaluated again, it has no worker */
    struct txn_notes notes;
    enum etcd_error error;
    const struct usage_refusal *refusal;
    struct budget budget;
    struct chain response;
    void (*done)(struct node_request *r); /* the submitter's */
    _Atomic uint32_t users;               /* the worker and the pipeline */
    struct mutex lock;
    struct condition changed;
    bool is_evaluated; /* [lock] or refused */
    bool must_respond; /* set before that */
};

static struct txn *
begin_on_snapshot(struct rehearsal *h, struct budget *budget)
{
    struct txn *t = txn_new(h->all->hash_seed);

    h->reader.is_provisional = true;
    txn_begin(t, &h->reader, &request_any_lease, h->header.revision, h->compacted,
              &h->header);
    txn_use_budget(t, budget);
    return t;
}

static void
end_on_snapshot(struct rehearsal *h, struct txn *t)
{
    txn_delete(t);
    mvcc_read_end(&h->reader);
}

static bool
take_snapshot(struct rehearsal *h, struct published at)
{
    struct core *c = h->all->core;

    h->header = core_header(c, at.revision);
    h->compacted = at.compacted;
    if (c->stopping || !c->leading || mvcc_read_begin(c->mvcc, &h->reader) != T4_OK)
        return false;
    if (h->reader.complete && mvcc_compacted(c->mvcc) <= at.revision)
        return true;
    mvcc_read_end(&h->reader);
    return false;
}

static uint64_t
backlog_of(const struct node_request *r)
{
    return r->bytes + sizeof(struct rehearsal);
}

static void
return_to_queue(const struct rehearsals *all, struct node_request *r)
{
    chain_free(&r->response);
    if (r->account != NULL)
        usage_release(r->account, USAGE_BACKLOG, backlog_of(r));
    all->resubmit(r->intake, r);
}

/* --- keys on the disk --------------------------------------------------------------- */

/* The role meets any error again. */
static void
load_keys(struct job *job)
{
    struct rehearsal *h = container_of(job, struct rehearsal, job);
    const struct rehearsals *all = h->all;
    struct node_request *r = h->request;
    struct budget fixed = {.max_bytes = usage_limit(
                               usage_clients(all->core->usage, all->core->options.guest),
                               USAGE_WORK_MEMORY)};

    if (take_snapshot(h, publication_now(all->publication))) {
        struct txn *t = begin_on_snapshot(h, r->account != NULL ? &r->budget : &fixed);

        txn_limit_reads(t, SHORT_READ_KEYS);
        if (h->lease != 0)
            txn_expire(t, h->lease, &(bool){false});
        else
            request_evaluate_keys(r, t);
        end_on_snapshot(h, t);
    }
    mem_free(h);
    budget_reset(&r->budget);
    r->was_cold = true;
    return_to_queue(all, r);
}

/* --- long transactions -------------------------------------------------------------- */

/* Keeps the charge, so that the memory of the response is still there after the commit. */
static void
count_anew(struct budget *b)
{
    b->bytes = b->responded = b->deleted = b->steps = b->longest = 0;
}

/* Its last user answers the request. */
static void
let_go(struct rehearsal *h)
{
    struct node_request *r = h->request;

    if (--h->users > 0)
        return;
    if (h->must_respond) {
        r->budget = h->budget;
        chain_free(&r->response);
        if (r->error == ETCD_OK && h->error != ETCD_OK)
            r->error = ETCD_TIMEOUT; /* clients know that it may have taken effect */
        if (r->error == ETCD_OK)
            chain_splice(&r->response, &h->response);
    }
    r->done = h->done;
    r->rehearsal = NULL;
    chain_free(&h->response);
    txn_notes_free(&h->notes);
    condition_destroy(&h->changed);
    mutex_destroy(&h->lock);
    mem_free(h);
    r->done(r);
}

static void
wake_its_worker(struct rehearsal *h)
{
    mutex_lock(&h->lock);
    h->is_evaluated = true;
    condition_signal(&h->changed);
    mutex_unlock(&h->lock);
}

static void
on_answer(struct node_request *r)
{
    wake_its_worker(r->rehearsal);
    let_go(r->rehearsal);
}

static void
give_role_back(const struct rehearsal *h)
{
    role_leave(h->all->role);
    h->all->left_role(h->intake);
}

static void
take_notes(struct rehearsal *h)
{
    struct node_request *r = h->request;
    const struct evaluation *e = role_take(h->all->role);
    bool has_snapshot = take_snapshot(h, e->now);
    struct txn *t = has_snapshot ? begin_on_snapshot(h, &r->budget) : NULL;

    if (has_snapshot)
        txn_take_notes(t, &h->notes);
    h->term = e->core->term;
    h->index = e->now.index;
    h->next = h->all->running;
    h->all->running = h;
    give_role_back(h);
    if (!has_snapshot)
        return;
    h->error = txn_txn(t, &r->txn, &r->response);
    end_on_snapshot(h, t);
    if (h->error == ETCD_OK)
        return;
    buffer_clear(&h->notes.path);
    h->refusal = r->budget.refusal;
    budget_reset(&r->budget);
}

static void
stop_noting(struct rehearsal *h)
{
    list_remove(&role_take(h->all->role)->rehearsals.running, h, next);
    give_role_back(h);
}

static void
run_long(struct job *job)
{
    struct rehearsal *h = container_of(job, struct rehearsal, job);
    struct node_request *r = h->request;

    mutex_init(&h->lock);
    condition_init(&h->changed);
    chain_init(&h->response);
    h->users = 2;
    h->done = r->done;
    r->done = on_answer;
    r->rehearsal = h;
    take_notes(h);
    return_to_queue(h->all, r);
    mutex_lock(&h->lock);
    while (!h->is_evaluated)
        condition_wait(&h->changed, &h->lock);
    mutex_unlock(&h->lock);
    if (h->must_respond) {
        struct txn *t = begin_on_snapshot(h, &h->budget);

        h->error = txn_respond(t, &h->notes, &r->txn, &h->response);
        end_on_snapshot(h, t);
    }
    stop_noting(h);
    let_go(h);
}

void
rehearsal_end(struct evaluation *e, struct node_request *r, int64_t revision,
              bool has_succeeded)
{
    struct rehearsal *h = r->rehearsal;

    if (h == NULL || h->is_spent)
        return;
    h->is_spent = true;
    h->must_respond = has_succeeded && txn_has_omitted_reads(e->txn);
    if (h->must_respond) {
        h->reader = e->reader;
        e->reader = (struct mvcc_reader){0};
        h->header = core_header(e->core, revision);
        h->budget = r->budget;
        count_anew(&h->budget);
        h->budget.max_steps = 0;
    }
    wake_its_worker(h);
}

void
rehearsals_note_entry(struct rehearsals *all, uint64_t index, const struct mutation *m,
                      size_t n)
{
    struct buffer ikey = {0};

    for (struct rehearsal *h = all->running; h != NULL; h = h->next) {
        struct memtable *written = h->notes.written;
        size_t i = 0;

        if (written == NULL || h->is_spent || h->index + 1 != index)
            continue;
        for (; i < n && memtable_bytes(written) < WRITTEN_BYTES_MAX; i++) {
            if (m[i].space != SPACE_KEYS)
                continue;
            buffer_clear(&ikey);
            buffer_append_u8(&ikey, SPACE_KEYS);
            buffer_append_slice(&ikey, m[i].key);
            memtable_insert(written, buffer_slice(&ikey),
                            &(struct version){.stamp = index});
        }
        h->index += i == n;
    }
    buffer_free(&ikey);
}

/* --- in the role -------------------------------------------------------------------- */

bool
rehearsal_avoids_disk(const struct node_request *r)
{
    return r->may_be_overtaken && !r->was_cold && r->rehearsal == NULL;
}

enum etcd_error
rehearsal_evaluate(struct evaluation *e, struct node_request *r, bool may_omit_reads)
{
    struct rehearsal *h = r->rehearsal;
    enum etcd_error error;

    if (h != NULL)
        count_anew(&r->budget);
    if (h == NULL && r->may_be_overtaken) {
        txn_limit_reads(e->txn, SHORT_READ_KEYS);
    } else if (h != NULL && !h->is_spent && h->term == e->core->term) {
        r->refusal = h->refusal;
        if (h->error == ETCD_OVER_LIMIT || h->error == ETCD_TOO_MUCH_WORK)
            return h->error;
        if (h->index != e->now.index) /* it has missed some writes */
            buffer_clear(&h->notes.outcomes);
        txn_use_notes(e->txn, &h->notes, may_omit_reads);
    }
    mvcc_avoid_disk(&e->reader, rehearsal_avoids_disk(r));
    error = request_evaluate_keys(r, e->txn);
    mvcc_avoid_disk(&e->reader, false);
    return error;
}

static void
stand_aside(struct evaluation *e, struct node_request *r, bool is_long, int64_t lease)
{
    struct rehearsals *all = &e->rehearsals;
    struct rehearsal *h = mem_zalloc(sizeof *h);

    h->all = all;
    h->request = r;
    h->intake = r->intake;
    h->lease = lease;
    h->job.run = is_long ? run_long : load_keys;
    e->has_deferred = true;
    budget_reset(&r->budget);
    trace_step(r->trace, TRACE_READ);
    metric_add(&e->core->metrics,
               is_long ? METRIC_LONG_TRANSACTIONS : METRIC_COLD_REQUESTS, 1);
    if (r->account != NULL) /* it has just left the queue, so it had room */
        usage_force(r->account, USAGE_BACKLOG, backlog_of(r));
    /* A large delete may take much memory, so few of those run at once. */
    workers_submit_for(is_long || (r->account != NULL && request_is_heavy(r))
                           ? all->long_workers
                           : all->disk_workers,
                       &h->job, r->account);
}

bool
rehearsal_takes_over(struct evaluation *e, struct node_request *r, enum etcd_error error)
{
    bool is_long = error == ETCD_TOO_MUCH_WORK && r->op == NODE_TXN &&
                   r->may_be_overtaken && r->rehearsal == NULL;

    if (!is_long && !(error == ETCD_READ_FAILED && rehearsal_avoids_disk(r)))
        return false;
    stand_aside(e, r, is_long, r->op == NODE_LEASE_REVOKE ? r->lease.id : 0);
    return true;
}

void
rehearsal_take_expiry(struct evaluation *e, struct node_request *r, int64_t lease)
{
    stand_aside(e, r, false, lease);
}

/* --- lifetime ----------------------------------------------------------------------- */

void
rehearsals_init(struct rehearsals *all, uint64_t hash_seed)
{
    all->hash_seed = hash_seed;
    all->disk_workers = workers_new("t4-disk", DISK_THREADS);
    all->long_workers = workers_new_shared(
        &(struct workers_options){"t4-txn", .threads = LONG_THREADS, .spare = 1,
                                  .waiting = -1, .time = USAGE_WRITER_TIME});
}

void
rehearsals_stop(struct rehearsals *all)
{
    workers_drain(all->long_workers);
    workers_drain(all->disk_workers);
}

void
rehearsals_free(struct rehearsals *all)
{
    workers_free(all->long_workers);
    workers_free(all->disk_workers);
}
