/*
 * upkeep.c - makes a checkpoint, verifies the store and collects garbage, on request.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/env/pause.h"
#include "base/hints.h"
#include "data/verify/verify.h"
#include "travel/travel_int.h"

#define CHECKPOINT_WAIT_NS UINT64_C(600000000000)
#define CHECKPOINT_POLL_NS UINT64_C(100000000)
#define PROBLEMS_MAX 100u
/* Lower than the command's, because the server has clients to serve. */
#define VERIFY_REQUESTS 2u
#define VERIFY_SORT_BYTES (8u << 20)

t4_status
travel_checkpoint(const struct travel_context *c, const struct travel_request *q,
                  t4_report *report, struct error *error)
{
    uint64_t wanted, began = c->env->boot_ns(c->env->state);
    struct node_status s;

    if (c->node == NULL || travel_has_name(q->branch))
        return error_set(error, T4_E_INVALID,
                         "a server only makes checkpoints of its own database");
    node_log(c->node, &wanted);
    if (travel_wait_for_store(c, error) != T4_OK)
        return error->status;
    for (;;) {
        node_checkpoint(c->node, 0, CHECKPOINT_POLL_NS);
        node_status(c->node, &s);
        report->at = (t4_moment){s.checkpoint.revision, (int64_t)s.checkpoint.time_ms,
                                 (int64_t)s.checkpoint.index};
        if (s.checkpoint.index >= wanted)
            return T4_OK;
        if (s.checkpoint.failing)
            return error_set(error, T4_E_UNAVAILABLE, "cannot make a checkpoint: %s",
                             s.checkpoint.why);
        if (*c->cancelled || !node_leads(c->node))
            return error_set(
                error, T4_E_UNAVAILABLE,
                "this server stopped leading before the checkpoint was done");
        if (c->env->boot_ns(c->env->state) - began > CHECKPOINT_WAIT_NS)
            return error_set(error, T4_E_TIMEOUT,
                             "the checkpoint is not done after 10 minutes");
        /* node_checkpoint() returns at once until the checkpointer has heard of the upload. */
        thread_pause(CHECKPOINT_POLL_NS);
    }
}

/* A built-in store does not exist until the first write, which is not an error. */
static bool
is_unused(const struct travel_context *c, const struct travel_request *q)
{
    uint64_t committed = 1;

    if (c->node != NULL && !travel_has_name(q->branch))
        node_log(c->node, &committed);
    return committed == 0;
}

static void
note_problem(void *arg, const char *object, const char *what)
{
    t4_report *r = arg;
    struct buffer text = {0};

    r->more = r->n_problems == PROBLEMS_MAX;
    if (r->more)
        return;
    buffer_printf(&text, "%s %s", object, what);
    travel_add_problem(r, buffer_slice(&text));
    buffer_free(&text);
}

static t4_status
find_checkpoint(const struct travel_context *c, const struct travel_request *q,
                int64_t *revision, struct error *error)
{
    struct past_database d;
    t4_status status = travel_open(c, q->branch, &d, error);
    const struct manifest_object *m = status == T4_OK ? objectlog_manifest(d.log) : NULL;

    for (uint32_t i = 0; m != NULL && i < m->n_checkpoints; i++)
        if (m->checkpoint[i].index == (uint64_t)q->at.checkpoint)
            *revision = m->checkpoint[i].revision;
    travel_close(&d);
    if (status == T4_OK && *revision == 0)
        return error_set(error, T4_E_NOTFOUND, "there is no checkpoint %" PRId64,
                         q->at.checkpoint);
    return status;
}

t4_status
travel_verify(const struct travel_context *c, const struct travel_request *q,
              t4_report *report, struct error *error)
{
    struct verify_options o = {.env = c->env,
                               .timeout_ns = c->timeout_ns,
                               .parallel = VERIFY_REQUESTS,
                               .deep = q->deep || q->at.checkpoint > 0,
                               .one_checkpoint = q->at.checkpoint > 0,
                               .tmp = c->tmp,
                               .part_bytes = VERIFY_SORT_BYTES,
                               .arg = report,
                               .bad = note_problem};
    struct verify_result result = {0};
    t4_status status =
        o.one_checkpoint ? find_checkpoint(c, q, &o.revision, error) : T4_OK;

    if (status == T4_OK)
        status = travel_open_store(c, q->branch, &o.store, error);
    if (status != T4_OK)
        return status;
    status = is_unused(c, q) ? T4_OK : verify_store(&o, &result, error);
    object_close(o.store);
    report->count = (int64_t)result.bad;
    report->objects = (int64_t)result.objects;
    report->bytes = (int64_t)result.bytes;
    report->at = (t4_moment){result.last_revision, (int64_t)env_wall_ms(c->env), 0};
    return status;
}

t4_status
travel_collect(const struct travel_context *c, const struct travel_request *q,
               t4_report *report, struct error *error)
{
    struct branch_options b = travel_branch_options(c);
    struct gc_options o = {.env = c->env,
                           .timeout_ns = c->timeout_ns,
                           .dry_run = q->dry_run,
                           .retention_ns = c->node_options->checkpoint.retention_ns};
    struct gc_result result = {0};
    t4_status status = travel_open_store(c, q->branch, &o.store, error);

    if (status != T4_OK)
        return status;
    b.store = o.store;
    if (q->force && !q->dry_run)
        status = branch_drop_holds(&b, error);
    if (status == T4_OK && !is_unused(c, q))
        status = checkpoint_gc(&o, &result, error);
    object_close(o.store);
    report->objects = (int64_t)result.objects;
    report->bytes = (int64_t)result.bytes;
    if (status != T4_OK || result.paused == GC_RUNS)
        return status;
    if (result.paused == GC_HELD) {
        error_set(error, T4_E_BUSY, "a fork or a copy is reading the store");
        return error_hint(error, "try again later; if it was killed, set force");
    }
    error_set(error, T4_E_PRECONDITION, REGISTRY_KEY " is missing or out of date");
    return error_hint(error, RECOVER_HINT);
}
