/*
 * expiry.c - see expiry.h.
 *
 * A visit leaves its result in probe/expiry.  While the manifest, the registry and the retention
 * are the same, later visits read only that.  It is a hint, which can only delay a deletion.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/checkpoint/expiry.h"

#include "base/memory.h"
#include "data/checkpoint/checkpoint_int.h"
#include "format/text.h"

#define PLAN_KEY PROBE_PREFIX "expiry"

static const struct text_line plan_lines[] = {
    TEXT_LINE("manifest", TEXT_DIGEST, struct expiry_plan, manifest),
    TEXT_LINE("registry", TEXT_NUMBER, struct expiry_plan, registry),
    TEXT_LINE("retention-ms", TEXT_NUMBER, struct expiry_plan, retention_ms),
    TEXT_LINE("made-ms", TEXT_NUMBER, struct expiry_plan, made_ms),
    TEXT_LINE("due-ms", TEXT_NUMBER, struct expiry_plan, due_ms),
    TEXT_LINE("clocks-ms", TEXT_NUMBER, struct expiry_plan,
              delays.from_ms[KEPT_BY_CLOCKS]),
    TEXT_LINE("branches-ms", TEXT_NUMBER, struct expiry_plan,
              delays.from_ms[KEPT_BY_BRANCHES]),
};
const struct text_record expiry_plan_text = TEXT_RECORD("t4-expiry", 1, plan_lines);

struct visit {
    struct expiry_options options;
    struct checkpointer *c; /* it has no thread */
    uint64_t lock_counter;
    struct window window;
    struct expiry_plan plan;
    struct expiry_result *result;
};

/* --- the plan ----------------------------------------------------------------------- */

/* Describes the store as it is now. */
static t4_status
begin_plan(struct visit *v, struct error *error)
{
    struct env *env = v->options.env;
    const struct registry *registry;
    t4_status status = objectlog_read_registry(v->c->log, &registry, error);

    memcpy(v->plan.manifest, objectlog_manifest(v->c->log)->put_id, PUT_ID_BYTES);
    v->plan.registry = status == T4_OK ? registry->counter : 0;
    v->plan.retention_ms = v->options.set.retention_ns / MILLISECOND;
    v->plan.made_ms = env_wall_ms(env);
    return status;
}

/* True if the stored plan says that nothing is due.  The result is then set. */
static bool
follow_plan(struct visit *v)
{
    const struct expiry_plan *now = &v->plan;
    struct buffer text = {0};
    struct expiry_plan p = {0};
    bool holds =
        objectlog_fetch(v->c->log, PLAN_KEY, OBJECT_TEXT_MAX, &text,
                        &(struct error){0}) == T4_OK &&
        text_decode(buffer_slice(&text), &expiry_plan_text, &p) == T4_OK &&
        memcmp(p.manifest, now->manifest, PUT_ID_BYTES) == 0 &&
        p.registry == now->registry && p.retention_ms == now->retention_ms &&
        (p.due_ms == 0 || (p.made_ms <= now->made_ms && now->made_ms < p.due_ms));

    buffer_free(&text);
    if (holds && p.due_ms != 0)
        v->result->wait_ns = (p.due_ms - now->made_ms) * MILLISECOND;
    if (holds)
        v->result->delays = p.delays;
    return holds;
}

static t4_status
save_plan(struct visit *v, struct error *error)
{
    struct t4_put put = {sizeof put, T4_PUT_ANY, .key = slice_str(PLAN_KEY)};
    struct buffer text = {0};
    t4_status status;

    memcpy(v->plan.manifest, objectlog_manifest(v->c->log)->put_id, PUT_ID_BYTES);
    v->plan.delays = v->result->delays;
    if (v->result->wait_ns != UINT64_MAX)
        v->plan.due_ms = v->plan.made_ms + v->result->wait_ns / MILLISECOND;
    text_encode(&text, &expiry_plan_text, &v->plan);
    put.body = buffer_slice(&text);
    status = object_put(v->options.store, &put, OBJECT_ONCE(v->options.timeout_ns), NULL,
                        error);
    buffer_free(&text);
    return status;
}

/* --- the work ----------------------------------------------------------------------- */

/* A wake, a move and a switchover all change the lock first. */
static t4_status
may_write(void *visit, struct error *error)
{
    struct visit *v = visit;
    t4_status status = objectlog_look_at_lock(v->c->log, error);

    if (status == T4_OK &&
        (objectlog_lock(v->c->log)->counter != v->lock_counter ||
         (v->options.may_write != NULL && !v->options.may_write(v->options.arg))))
        return error_set(error, T4_E_BUSY, "the database is in use");
    return status;
}

static void
return_in(struct visit *v, uint64_t ms)
{
    if (ms < v->result->wait_ns / MILLISECOND)
        v->result->wait_ns = ms * MILLISECOND;
}

static void
need_leader_in(struct visit *v, uint64_t ms)
{
    v->result->needs_leader |= ms == 0;
    return_in(v, ms);
}

static t4_status
retire(struct visit *v, struct error *error)
{
    struct checkpointer *c = v->c;
    const struct manifest_object *m = objectlog_manifest(c->log);
    const struct registry *registry;
    uint64_t counter = 0, wait_ms;
    t4_status status = pins_read(&c->collector, false, &registry, error);

    if (status == T4_OK)
        status = aside_read(&c->collector, m, error);
    if (status == T4_OK && v->options.only_looks)
        status = window_measure(c, &v->window, error);
    while (status == T4_OK && !v->options.only_looks &&
           c->collector.result.paused == GC_RUNS && counter != m->counter) {
        counter = m->counter;
        status = publish_retirement(c, &v->window, error);
    }
    if (status == T4_OK)
        status = collect(&c->collector, true, error);
    if (status != T4_OK)
        return status;
    if (c->collector.result.paused != GC_RUNS) {
        return_in(v, window_step_ms(c));
        return T4_OK;
    }
    if (v->options.only_looks && c->collector.result.objects > 0)
        need_leader_in(v, 0);
    if (c->collector.aside != NULL) {
        return_in(v, window_step_ms(c));
        v->result->needs_leader |= v->options.only_looks;
    }
    if ((wait_ms = window_wait_ms(c, &v->window)) == UINT64_MAX)
        return T4_OK;
    if (v->options.only_looks || window_needs_checkpoint(c))
        need_leader_in(v, wait_ms);
    else
        return_in(v, wait_ms > window_step_ms(c) ? wait_ms : window_step_ms(c));
    return T4_OK;
}

/* Writes that no checkpoint has, and the garbage of a compaction, need a new checkpoint. */
static t4_status
look_for_leaders_work(struct visit *v, uint64_t last_index, struct error *error)
{
    struct checkpointer *c = v->c;
    const struct checkpoint_object *newest = &objectlog_manifest(c->log)->newest;
    uint64_t patience_ms = c->options.set.interval_ns / MILLISECOND, wait_ms;
    t4_status status = T4_OK;
    uint32_t span;

    c->survey = (struct survey){.index = newest->index, .compacted = newest->compacted};
    if (last_index > newest->index)
        status = publish_survey(c, last_index, error);
    if (patience_ms < window_step_ms(c))
        patience_ms = window_step_ms(c);
    if (status == T4_OK && c->survey.worthy) {
        uint64_t age_ms = window_now_ms(c) - c->survey.first_time_ms;

        need_leader_in(v, age_ms < patience_ms ? patience_ms - age_ms : 0);
    }
    if (status != T4_OK || newest->compacted <= 0)
        return status;
    folding_follow_manifest(c);
    status = fold_find_shared(c->log, &c->shared, error);
    if (status == T4_OK)
        status = folding_find_garbage(c, false, &span, &wait_ms, error);
    if (status == T4_OK && span > 0)
        need_leader_in(v, wait_ms);
    return status;
}

static t4_status
examine(struct visit *v, struct error *error)
{
    const struct expiry_options *o = &v->options;
    struct checkpointer *c = v->c;
    const struct lock_object *lock = objectlog_lock(c->log);
    uint64_t last_index = o->only_looks ? o->last_index : lock->released_index;
    t4_status status = T4_OK;

    if (lock->move != MOVE_NONE)
        return T4_OK;
    if (!o->only_looks && (!lock->released || lock->term < c->options.term))
        return error_set(error, T4_E_BUSY, "the database is in use");
    v->lock_counter = lock->counter;
    if (!o->only_looks && ((status = begin_plan(v, error)) != T4_OK || follow_plan(v)))
        return status;
    status = retire(v, error);
    window_explain(c, &v->window, status);
    v->result->delays = c->view.delays;
    if (status == T4_OK)
        status = look_for_leaders_work(v, last_index, error);
    if (status != T4_OK || o->only_looks || v->result->needs_leader ||
        c->collector.result.paused != GC_RUNS)
        return status;
    if (v->plan.registry == 0) /* a deletion may have created it */
        status = begin_plan(v, error);
    if (status == T4_OK)
        status = may_write(v, error);
    return status == T4_OK ? save_plan(v, error) : status;
}

t4_status
expiry_visit(const struct expiry_options *o, struct expiry_result *out,
             struct error *error)
{
    struct visit *v;
    enum objectlog_found found;
    struct objectlog *log;
    t4_status status =
        objectlog_open(&(struct objectlog_options){.env = o->env,
                                                   .store = o->store,
                                                   .address = "",
                                                   .timeout_ns = o->timeout_ns,
                                                   .use = USE_MAINTAIN},
                       &log, &found, error);

    *out = (struct expiry_result){.wait_ns = UINT64_MAX};
    if (status != T4_OK || found != OBJECTLOG_COMPLETE) {
        objectlog_close(log);
        return status;
    }
    v = mem_alloc(sizeof *v);
    *v = (struct visit){.options = *o, .result = out};
    v->c = checkpointer_new(&(struct checkpointer_options){
        .env = o->env, .term = objectlog_manifest(log)->term, .set = o->set});
    v->c->log = log;
    v->c->collector = (struct collector){.log = log,
                                         .term = v->c->options.term,
                                         .dry_run = o->only_looks,
                                         .arg = v,
                                         .may_remove = o->only_looks ? NULL : may_write};
    status = examine(v, error);
    checkpointer_free(v->c);
    mem_free(v);
    return status;
}
