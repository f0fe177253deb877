/*
 * calls.c - runs functions on snapshots and compiles modules, outside the commit role.
 *
 * A function that may write reads the newest *evaluated* revision.  At the published one it
 * would conflict with every write that is still on its way to the disk.  Its response
 * therefore goes through the queue even if it fails or writes nothing (I1).  A read-only
 * function reads the published state, like any other read.
 *
 * Threads: a polling thread for a brief run, otherwise a script thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/coarse.h"
#include "base/memory.h"
#include "base/usage/usage.h"
#include "data/script/manage.h"
#include "format/data_format.h"
#include "format/wire/fields.h"
#include "node/node_int.h"

/* Unless we lead, we may lack entries that the term will have. */
static void
note_term(struct script_task *t)
{
    t->term = t->node->core.term;
    if (!atomic_load(&t->node->core.leading))
        t->term = 0;
}

/* Opens the snapshot of a task's attempt, with its catalog and an empty overlay. */
static t4_status
open_snapshot(struct script_task *t, bool published, struct mvcc_reader *reader)
{
    struct node *n = t->node;
    struct script_work *w = &t->attempt.work;
    bool was_complete = filling_is_complete(&n->filling);
    struct response_header header;
    struct published now;
    int64_t evaluated;
    t4_status status;

    note_term(t);
    t->epoch = n->filling.epoch;
    evaluated = published ? 0 : n->scripting.evaluated_revision;
    status = node_begin_read(n, &now, &header, reader);
    t->catalog = w->catalog =
        scripting_catalog(&n->scripting, published ? now.index : UINT64_MAX);
    t->overlay = atomic_exchange(&n->scripting.spare_overlay, NULL);
    if (t->overlay == NULL)
        t->overlay = txn_new(n->scripting.hash_seed);
    w->txn = t->overlay;
    t->attempt.reader = reader;
    w->revision = evaluated > now.revision ? evaluated : now.revision;
    w->is_filling = !was_complete || !filling_is_complete(&n->filling);
    txn_begin(w->txn, reader, NULL, w->revision, mvcc_compacted(n->core.mvcc), &header);
    return status;
}

static bool
is_read_only(const struct catalog *c, struct t4_slice name)
{
    const struct script_item *f = catalog_item(c, DECLARES_FUNCTION, name);

    return f != NULL && (f->is.flags & T4_FUNCTION_READ_ONLY);
}

static void
attempt_call(struct script_task *t, bool published, bool brief)
{
    struct script_work *w = &t->attempt.work;
    struct node_request *r = t->request;
    struct mvcc_reader reader;
    uint64_t began = coarse_now_ns(), ns;
    t4_status status;

    budget_reset(&r->budget);
    scripting_begin(&t->node->scripting, r, &t->attempt);
    r->rights_changed = false;
    w->ticket = published ? NULL : &t->ticket;
    w->brief = brief;
    status = open_snapshot(t, published, &reader);
    t->error = etcd_read_error(status);
    if (status != T4_OK)
        return;
    if (published && !is_read_only(w->catalog, r->script.name)) /* it was just replaced */
        w->retry = RETRY_IN_ROLE;
    else if (brief && w->is_filling)
        w->retry = RETRY_ON_WORKER;
    else
        t->error = script_call(w, &r->script);
    mvcc_read_end(&reader);
    t->attempt.reader = NULL;
    if (t->error == ETCD_OK && !budget_respond(&r->budget, 0, w->result.len))
        t->error = ETCD_OVER_LIMIT;
    /* The script threads count their own time.  Most brief runs measure 0. */
    if (brief && (ns = coarse_now_ns() - began) > 0)
        usage_spend(r->account, USAGE_SCRIPT_TIME, ns);
}

/* --- read-only functions ------------------------------------------------------------ */

bool
node_script_is_read_only(struct node *n, struct t4_slice name)
{
    struct catalog *c =
        scripting_catalog(&n->scripting, publication_now(&n->publication).index);
    bool read_only = is_read_only(c, name);

    catalog_unref(c);
    return read_only;
}

uint64_t
node_modules_serial(struct node *n)
{
    struct catalog *c =
        scripting_catalog(&n->scripting, publication_now(&n->publication).index);
    uint64_t serial = c->serial;

    catalog_unref(c);
    return serial;
}

enum etcd_error
node_script_read(struct node *n, struct node_request *r, bool may_take_long,
                 enum node_script_read *how)
{
    struct script_task t = {.node = n, .request = r};
    const struct script_work *w = &t.attempt.work;
    enum etcd_error error = ETCD_OK;

    chain_init(&t.modules);
    attempt_call(&t, true, !may_take_long);
    *how = w->retry == RETRY_ON_WORKER ? SCRIPT_READ_TOO_LONG
           : w->retry == RETRY_IN_ROLE ? SCRIPT_READ_NEEDS_LOG
                                       : SCRIPT_READ_DONE;
    if (*how == SCRIPT_READ_DONE)
        error = scripting_respond(&t.attempt, t.error, w->revision, 1);
    scripting_forget(&t);
    return error;
}

enum etcd_error
node_script_queue(struct node *n, struct node_request *r, struct job *job)
{
    return scripting_queue(&n->scripting, r, job);
}

/* --- everything that goes through the log ------------------------------------------- */

static void
submit_attempt(struct script_task *t)
{
    const struct script_work *w = &t->attempt.work;

    t->attempts++;
    t->is_light = w->brief;
    t->request->bytes =
        t->request_bytes + (uint32_t)(w->written_bytes + w->result.len + w->reads.len);
    node_submit(t->node, t->request);
}

static void
run_task(struct job *job)
{
    struct script_task *t = container_of(job, struct script_task, job);
    struct scripting *s = &t->node->scripting;
    struct script_work *w = &t->attempt.work;

    scripting_forget(t);
    if (t->request->script.op == SCRIPT_CALL) {
        attempt_call(t, false, false);
    } else {
        scripting_begin(s, t->request, &t->attempt);
        t->request->rights_changed = false;
        note_term(t);
        t->catalog = w->catalog = scripting_catalog(s, UINT64_MAX);
        w->records_loads = node_data_format(t->node) >= DATA_FORMAT_LOADS;
        t->error = script_manage(w, &t->request->script, &t->modules, &t->next);
    }
    submit_attempt(t);
}

static void
task_done(struct node_request *r)
{
    r->done = r->task->done;
    script_close_ticket(&r->task->attempt.work); /* if it never reached its commit */
    scripting_forget(r->task);
    mem_free(r->task);
    r->done(r);
}

static void
answer_now(struct node_request *r, enum etcd_error error)
{
    r->error = error;
    r->done(r);
}

/* This bypasses the queue, because the script to kill may be holding the role. */
static void
list_running(struct node *n, struct node_request *r)
{
    struct response_header header =
        core_header(&n->core, publication_now(&n->publication).revision);

    wire_header_field(&r->response, PB_HEADER, &header);
    script_runtime_list(n->scripting.runtime, &r->script, &r->response);
    answer_now(r, ETCD_OK);
}

/* These are this server's own, so it answers even if it does not lead. */
static void
list_errors(struct node *n, struct node_request *r)
{
    struct published now = publication_now(&n->publication);
    struct response_header header = core_header(&n->core, now.revision);
    struct script_task t = {.node = n, .request = r};

    chain_init(&t.modules);
    scripting_begin(&n->scripting, r, &t.attempt);
    t.catalog = t.attempt.work.catalog = scripting_catalog(&n->scripting, now.index);
    wire_header_field(&r->response, PB_HEADER, &header);
    t.error = script_manage(&t.attempt.work, &r->script, &r->response, &t.next);
    scripting_forget(&t);
    answer_now(r, t.error);
}

void
node_script_metrics(struct node *n, struct buffer *out)
{
    script_runtime_render(n->scripting.runtime, out);
}

uint32_t
node_data_format(const struct node *n)
{
    return n->core.identity.format;
}

void
node_script_submit(struct node *n, struct node_request *r, bool may_run_here)
{
    struct script_task *t;
    enum etcd_error error;

    r->op = NODE_SCRIPT;
    r->awaited_compaction = 0;
    chain_init(&r->response);
    if (r->script.op == SCRIPT_RUNNING || r->script.op == SCRIPT_KILL) {
        list_running(n, r);
        return;
    }
    if (r->script.op == SCRIPT_ERRORS) {
        list_errors(n, r);
        return;
    }
    if (!atomic_load(&n->core.leading)) {
        answer_now(r, ETCD_NO_LEADER);
        return;
    }
    r->task = t = mem_alloc(sizeof *t);
    *t =
        (struct script_task){{.run = run_task}, n, r, r->done, .request_bytes = r->bytes};
    chain_init(&t->modules);
    t->ticket.name = r->script.name;
    r->done = task_done;
    if (may_run_here && r->script.op == SCRIPT_CALL) {
        attempt_call(t, false, true);
        if (t->attempt.work.retry != RETRY_ON_WORKER) {
            submit_attempt(t);
            return;
        }
        scripting_forget(t);
    }
    error = scripting_queue(&n->scripting, r, &t->job);
    if (error != ETCD_OK)
        answer_now(r, error);
}
