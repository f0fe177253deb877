/*
 * scripting.c - catalogs by log index, the script threads, and the hooks of a work.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/evaluation/scripting_int.h"

#include "base/memory.h"
#include "base/usage/usage.h"
#include "format/wire/fields.h"

#define CALLS_MAX 4096u /* that wait for a thread */
#define MODULE_REQUESTS_MAX 1024u
#define STAGED_MAX 64u

struct staged_catalog {
    struct staged_catalog *older;
    uint64_t index;
    struct catalog *catalog;
};

/* --- catalogs ----------------------------------------------------------------------- */

static void
drop_catalogs(struct staged_catalog **list)
{
    while (*list != NULL) {
        struct staged_catalog *first = *list;

        *list = first->older;
        catalog_unref(first->catalog);
        mem_free(first);
    }
}

/* [lock] The oldest one is committed, so it also serves a reader that is behind it. */
static struct staged_catalog *
in_force_at(struct scripting *s, uint64_t index, uint32_t *newer)
{
    struct staged_catalog *at = s->staged;

    for (*newer = 0; at->index > index && at->older != NULL; ++*newer)
        at = at->older;
    return at;
}

void
scripting_stage(struct scripting *s, uint64_t index, bool is_committed, struct catalog *c)
{
    uint64_t committed = is_committed ? index : publication_now(s->publication).index;
    struct staged_catalog *staged = mem_alloc(sizeof *staged);
    uint32_t newer;

    catalog_seal(c);
    mutex_lock(&s->lock);
    *staged = (struct staged_catalog){s->staged, index, catalog_ref(c)};
    s->staged = staged;
    drop_catalogs(&in_force_at(s, committed, &newer)->older);
    mutex_unlock(&s->lock);
    publication_note_modules(s->publication, index);
}

bool
scripting_can_stage(struct scripting *s)
{
    uint64_t published = publication_now(s->publication).index;
    uint32_t newer;

    mutex_lock(&s->lock);
    in_force_at(s, published, &newer);
    mutex_unlock(&s->lock);
    return newer < STAGED_MAX;
}

struct catalog *
scripting_catalog(struct scripting *s, uint64_t index)
{
    struct catalog *c;
    uint32_t newer;

    mutex_lock(&s->lock);
    c = catalog_ref(in_force_at(s, index, &newer)->catalog);
    mutex_unlock(&s->lock);
    return c;
}

/* --- threads ------------------------------------------------------------------------ */

void
scripting_init(struct scripting *s)
{
    const struct node_options *o = &s->core->options;

    mutex_init(&s->lock);
    usage_set_capacity(usage_clients(s->core->usage, s->core->options.guest),
                       USAGE_SCRIPT_CALLS, CALLS_MAX);
    usage_set_capacity(usage_clients(s->core->usage, s->core->options.guest),
                       USAGE_MODULE_REQUESTS, MODULE_REQUESTS_MAX);
    o->env->random(o->env->state, &s->hash_seed, sizeof s->hash_seed);
    s->runtime = script_runtime_new(&(struct script_options){
        o->env, &s->core->metrics, o->plugin_dir, o->script, o->requests.max_bytes,
        o->formats, o->forbids_scripts, o->checkpoint.retention_ns});
}

static struct workers *
start_pool(const struct scripting *s, bool for_calls)
{
    return workers_new_shared(&(struct workers_options){
        "t4-script", .threads = for_calls ? (uint32_t)s->core->options.script.threads : 1,
        .spare = for_calls,
        .waiting = for_calls ? USAGE_SCRIPT_CALLS : USAGE_MODULE_REQUESTS,
        .time = USAGE_SCRIPT_TIME});
}

enum etcd_error
scripting_queue(struct scripting *s, struct node_request *r, struct job *job)
{
    bool is_call = r->script.op == SCRIPT_CALL;
    struct workers **pool = is_call ? &s->workers : &s->manager;
    const struct usage_refusal *refusal;
    enum etcd_error error = ETCD_OK;

    mutex_lock(&s->lock);
    if (!s->closed && *pool == NULL)
        *pool = start_pool(s, is_call);
    if (s->closed) {
        error = ETCD_STOPPED;
    } else if ((refusal = workers_offer(*pool, job, r->account)) != NULL) {
        r->refusal = refusal;
        error = ETCD_TOO_MANY_REQUESTS;
    }
    mutex_unlock(&s->lock);
    return error;
}

void
scripting_close(struct scripting *s)
{
    mutex_lock(&s->lock);
    s->closed = true;
    mutex_unlock(&s->lock);
    script_runtime_stop(s->runtime);
}

void
scripting_stop(struct scripting *s)
{
    if (s->workers != NULL)
        workers_free(s->workers);
    if (s->manager != NULL)
        workers_free(s->manager);
    s->workers = s->manager = NULL;
}

void
scripting_free(struct scripting *s)
{
    drop_catalogs(&s->staged);
    txn_delete(s->spare_overlay);
    script_runtime_free(s->runtime);
    mutex_destroy(&s->lock);
}

/* --- hooks -------------------------------------------------------------------------- */

static struct node_work *
node_work_of(struct script_work *w)
{
    return container_of(w, struct node_work, work);
}

/*
 * The reader's view of the engine may be older than data that has just arrived.  The two
 * readers overlap, so that the engine cannot be replaced in between.
 */
static enum etcd_error
renew_reader(struct node_work *n)
{
    struct mvcc *mvcc = n->scripting->core->mvcc;
    struct mvcc_reader fresh;
    t4_status status = mvcc_read_begin(mvcc, &fresh);

    if (status != T4_OK)
        return etcd_read_error(status);
    mvcc_read_end(n->reader);
    *n->reader = fresh;
    txn_forget_reads(n->work.txn);
    return mvcc_compacted(mvcc) <= n->work.revision ? ETCD_OK : ETCD_NOT_HYDRATED;
}

/* Only a script thread may block until the data arrives. */
static enum etcd_error
need_keys(struct script_work *w, const struct range_request *r)
{
    struct node_work *n = node_work_of(w);
    struct range_request range = *r;
    enum etcd_error error = ETCD_OK;

    if (!w->is_filling)
        return ETCD_OK;
    range.revision = r->revision > 0 ? r->revision : w->revision;
    if (n->evaluation == NULL) {
        error = filling_confirm_range(n->scripting->filling, &range);
    } else if (!filling_range_is_here(n->scripting->filling, &range)) {
        n->missing = range;
        n->missing.key = txn_keep(w->txn, r->key);
        n->missing.range_end = txn_keep(w->txn, r->range_end);
        n->has_missing = true;
        error = ETCD_NOT_HYDRATED;
    }
    return error == ETCD_OK ? renew_reader(n) : error;
}

static enum etcd_error
need_lease_keys(struct script_work *w, int64_t id)
{
    struct node_work *n = node_work_of(w);

    if (!w->is_filling)
        return ETCD_OK;
    return filling_lease_ready(n->scripting->filling, id, true) ? renew_reader(n)
                                                                : ETCD_NOT_HYDRATED;
}

static enum etcd_error
permit_keys(struct script_work *w, uint32_t access, struct t4_slice key,
            struct t4_slice range_end)
{
    struct node_request *r = node_work_of(w)->request;

    return r->guard != NULL && r->guard->keys != NULL
               ? r->guard->keys(r, access, key, range_end)
               : ETCD_OK;
}

static enum etcd_error
permit_lease(struct script_work *w, uint32_t access, int64_t id)
{
    struct node_work *n = node_work_of(w);
    struct node_request *r = n->request;

    return r->guard != NULL ? r->guard->lease(r, n->evaluation, access, id) : ETCD_OK;
}

static void
describe_caller(struct script_work *w, struct t4_caller *out)
{
    struct node_work *n = node_work_of(w);

    if (n->request != NULL && n->request->guard != NULL)
        n->request->guard->describe(n->request, n->evaluation, out);
}

/* --- works -------------------------------------------------------------------------- */

void
scripting_begin(struct scripting *s, struct node_request *r, struct node_work *out)
{
    static const struct script_hooks hooks = {need_keys, need_lease_keys, permit_keys,
                                              permit_lease, describe_caller};

    *out = (struct node_work){{s->runtime, .hooks = &hooks}, s, .request = r};
    if (r != NULL) {
        out->work.user = r->origin.user;
        out->work.budget = &r->budget;
        out->work.explains = r->dry_run;
        out->work.is_limited =
            r->dry_run &&
            permit_keys(&out->work, T4_ACCESS_ADMIN | SCRIPT_ACCESS_QUESTION,
                        slice_of(NULL, 0), slice_of(NULL, 0)) != ETCD_OK;
    }
}

void
scripting_forget(struct script_task *t)
{
    script_work_free(&t->attempt.work);
    t->attempt.work.function = NULL;
    catalog_unref(t->catalog);
    catalog_unref(t->next);
    if (t->overlay != NULL && t->attempt.work.brief)
        t->overlay = atomic_exchange(&t->attempt.scripting->spare_overlay, t->overlay);
    txn_delete(t->overlay);
    chain_free(&t->modules);
    t->catalog = t->next = NULL;
    t->overlay = NULL;
    t->is_light = t->needs_space = false;
}

enum etcd_error
scripting_respond(struct node_work *n, enum etcd_error error, int64_t revision,
                  uint32_t attempts)
{
    struct core *core = n->scripting->core;
    struct response_header header = core_header(core, revision);
    struct node_request *r = n->request;
    bool is_call = attempts > 0;

    metric_add(&core->metrics, METRIC_SCRIPT_CALLS, is_call && !script_waits(&n->work));
    if (is_call && !script_waits(&n->work))
        script_count_call(&n->work);
    if (error != ETCD_OK)
        metric_add(&core->metrics, METRIC_SCRIPT_FAILURES, is_call);
    if (error != ETCD_OK && error != ETCD_FAILURE)
        return error;
    if (error == ETCD_FAILURE && !r->dry_run && !(is_call && r->script.inline_failure))
        return script_report(&n->work, r->failure);
    chain_free(&r->response);
    wire_header_field(&r->response, PB_HEADER, &header);
    wire_varint_field(&r->response, PB_CALL_RESPONSE_ATTEMPTS, attempts);
    script_respond(&n->work, error, &r->response);
    return ETCD_OK;
}
