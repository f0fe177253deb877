/*
 * databases.c - opens the database that a request names, to read it or to lead it.
 *
 * Every write goes through a node, so that it meets the same checks and triggers as any
 * other.  An awake branch lends us its node.  For an idle database we start a node without listeners, for this request only.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/task.h"
#include "base/env/thread.h"
#include "base/log.h"
#include "base/memory.h"
#include "data/sort/sort.h"
#include "log/objectlog/uploads.h"
#include "travel/travel_int.h"

#define TEMPORARY_LOG_BYTES (UINT64_C(1) << 20)

/* --- reading ------------------------------------------------------------------------ */

struct branch_options
travel_branch_options(const struct travel_context *c)
{
    return (struct branch_options){.env = c->env,
                                   .store = c->store,
                                   .timeout_ns = c->timeout_ns,
                                   .confined = c->is_confined,
                                   .host = c->host != NULL ? &c->host->branches : NULL};
}

struct usage_account *
travel_account(const struct travel_context *c)
{
    return c->budget != NULL ? c->budget->account : NULL;
}

struct past
travel_past(const struct travel_context *c)
{
    return (struct past){.env = c->env,
                         .tmp = c->tmp,
                         .timeout_ns = c->timeout_ns,
                         .cancelled = c->cancelled,
                         .account = travel_account(c),
                         .refusal = c->limit,
                         .floor = c->floor,
                         .scan_bytes = c->scan_bytes,
                         .graft = c->outside != NULL ? c->outside->source.graft : NULL,
                         .most_held = c->outside != NULL ? travel_outside_memory(c) : 0};
}

struct history_options
travel_history_options(const struct travel_context *c, const struct past_database *d)
{
    struct past p = travel_past(c);

    return past_history_options(&p, d);
}

struct history_moment
travel_moment(t4_moment m)
{
    return (struct history_moment){.index = (uint64_t)m.checkpoint,
                                   .revision = m.revision,
                                   .time_ms = (uint64_t)m.time_ms,
                                   .is_checkpoint = m.checkpoint != 0};
}

bool
travel_is_own(const struct travel_context *c, const struct object_store *store)
{
    return object_folder(store).id == object_folder(c->store).id &&
           !object_is_graft(store);
}

bool
travel_is_limited(const struct travel_context *c)
{
    return c->is_limited != NULL && *c->is_limited;
}

/* A built-in store belongs to main's data directory, whichever branch the caller names. */
static bool
has_data_dir(const struct travel_context *c, const struct object_store *store)
{
    return c->data_dir != NULL &&
           (c->node_options->store_is_built_in ? object_folder(store).id == 0
                                               : travel_is_own(c, store));
}

uint32_t
travel_directory_format(const struct travel_context *c)
{
    struct node_directory_view directory = {0};

    if (c->data_dir != NULL && c->node_options->store_is_built_in)
        node_directory_look(c->env, c->data_dir, &directory, &(struct error){0});
    return directory.data_format;
}

t4_status
travel_open_store(const struct travel_context *c, const char *name,
                  struct object_store **out, struct error *error)
{
    struct branch_options b = travel_branch_options(c);
    struct object_store *store = c->store;

    if (c->outside != NULL && travel_has_name(name) &&
        strcmp(name, c->outside->name) == 0)
        store = c->outside->source.graft;
    else if (travel_has_name(name))
        return branch_open(&b, name, out, error);
    *out = object_view(store, object_folder(store));
    return T4_OK;
}

/* The lock tells whether its holder acknowledges writes that the store lacks. */
static t4_status
flush_hosted(const struct travel_context *c, const char *name, struct past_database *d,
             struct error *error)
{
    const struct lock_object *lock = objectlog_lock(d->log);

    if (c->host == NULL || travel_is_own(c, d->store) || object_is_graft(d->store) ||
        !lock_is_hosted(lock) || (lock->rule == RULE_OBJECT && lock->n_members == 0))
        return T4_OK;
    if (c->host->flush(c->host->branches.arg, name, error) != T4_OK)
        return error->status;
    objectlog_close(d->log);
    d->log = NULL;
    return travel_open_log(c, d, error);
}

t4_status
travel_open(const struct travel_context *c, const char *name, struct past_database *d,
            struct error *error)
{
    t4_status status;

    *d = (struct past_database){0};
    status = travel_open_store(c, name, &d->store, error);
    if (status == T4_OK)
        status = travel_open_log(c, d, error);
    if (status == T4_OK)
        status = flush_hosted(c, name, d, error);
    return status == T4_OK ? objectlog_check_role(d->log, USE_READ_PAST, error) : status;
}

/* A server hosts the branches below its own database, and nothing above or beside that. */
static bool
is_flushed(const struct travel_context *c, const struct past_database *d)
{
    uint64_t own = object_folder(c->store).id;
    const struct ancestry *a;

    if (c->host == NULL || d->log == NULL || object_is_graft(d->store) ||
        !lock_is_hosted(objectlog_lock(d->log)))
        return false;
    if (c->host->is_hosted || own == 0)
        return true;
    if (object_ancestry(d->store, &a, &(struct error){0}) != T4_OK)
        return false;
    for (size_t i = 0; i < a->n; i++)
        if (a->step[i].id == own)
            return true;
    return false;
}

bool
travel_keep_waiting(void *context, const char *news)
{
    const struct travel_context *c = context;

    if (news != NULL && c->say != NULL)
        c->say(news);
    else if (news != NULL)
        task_step(task_current(), news, TASK_UNCOUNTED, 0);
    return (c->cancelled == NULL || !*c->cancelled) &&
           (c->is_abandoned == NULL || !c->is_abandoned(c->arg));
}

/* A log on the disk has what the store lacks, and a server has waited for its own uploads. */
static bool
has_local_log(const struct travel_context *c, const struct object_store *store)
{
    return (c->node != NULL && travel_is_own(c, store)) ||
           (c->wal_dir != NULL && has_data_dir(c, store));
}

/* A time after the store's newest entry may include writes that are not uploaded. */
static bool
is_stored(const struct travel_context *c, t4_moment at, struct object_store *store)
{
    struct past_database d = {.store = store};
    struct history_point newest = {.time_ms = UINT64_MAX};
    struct history_options o;
    struct error why = {0}; /* the caller's own read reports it, if it matters */

    if (at.time_ms == 0)
        return (at.revision | at.checkpoint) != 0;
    if (travel_open_log(c, &d, &why) == T4_OK) {
        o = travel_history_options(c, &d);
        if (history_find(&o, &(struct history_moment){}, &newest, &why) != T4_OK)
            newest.time_ms = UINT64_MAX;
    }
    objectlog_close(d.log);
    return (uint64_t)at.time_ms < newest.time_ms;
}

t4_status
travel_await_uploads(const struct travel_context *c, t4_moment at,
                     struct past_database *d, struct error *error)
{
    struct travel_context waiter = *c;
    t4_status status;

    if (has_local_log(c, d->store) || is_flushed(c, d))
        return T4_OK;
    if (d->log == NULL) {
        d->log = objectlog_new(&(struct objectlog_options){
            .env = c->env, .store = d->store, .timeout_ns = c->timeout_ns});
        status = objectlog_look_at_lock(d->log, error);
        if (status != T4_OK) /* the caller's own read explains a lost lock better */
            return object_is_passing(status) ? status : T4_OK;
    }
    if (!lock_allows_late_uploads(objectlog_lock(d->log)) || is_stored(c, at, d->store))
        return T4_OK;
    status = objectlog_await_uploads(d->log, travel_keep_waiting, &waiter, &d->committed,
                                     error);
    if (status == T4_E_PRECONDITION)
        error_hint(error, "start its servers; or accept the older state by naming a "
                          "revision that t4 restore list shows");
    return status;
}

t4_status
travel_check_present(const struct travel_context *c, t4_moment at,
                     struct past_database *d, struct error *error)
{
    /* A server follows the roles by itself, and shows a replaced parent as such. */
    enum store_use use = c->node == NULL ? USE_READ_NEWEST : USE_READ_PAST;
    t4_status status;

    if ((at.revision | at.checkpoint) != 0)
        return T4_OK;
    if (at.time_ms != 0)
        use = USE_READ_PAST;
    status = objectlog_check_role(d->log, use, error);
    if (status != T4_OK || !lock_allows_late_uploads(objectlog_lock(d->log)) ||
        has_local_log(c, d->store) || is_flushed(c, d))
        return status;
    if ((status = travel_await_uploads(c, at, d, error)) != T4_OK)
        return status;
    objectlog_close(d->log);
    d->log = NULL;
    status = travel_open_log(c, d, error);
    return status == T4_OK ? objectlog_check_role(d->log, use, error) : status;
}

t4_status
travel_open_at(const struct travel_context *c, const char *name, t4_moment at,
               struct past_database *d, struct error *error)
{
    t4_status status = travel_open(c, name, d, error);

    return status == T4_OK ? travel_check_present(c, at, d, error) : status;
}

t4_status
travel_open_target(const struct travel_context *c, const struct travel_request *q,
                   const char *name, struct past_database *d, struct error *error)
{
    t4_status status = travel_open(c, name, d, error);

    if (status == T4_OK && q->dry_run &&
        (status = travel_check_present(c, (t4_moment){0}, d, error)) == T4_E_PRECONDITION)
        error_hint(error, START_THE_TARGET);
    return status;
}

t4_status
travel_open_log(const struct travel_context *c, struct past_database *d,
                struct error *error)
{
    struct objectlog_options o = {.env = c->env,
                                  .store = d->store,
                                  .address = "",
                                  .use = USE_EXAMINE,
                                  .needs_no_lock = c->needs_no_lock,
                                  .timeout_ns = c->timeout_ns};
    enum objectlog_found found;
    t4_status status;

    if (c->node != NULL && travel_is_own(c, d->store))
        d->wal = node_log(c->node, &d->committed);
    status = objectlog_open(&o, &d->log, &found, error);
    d->wal_dir = has_data_dir(c, d->store) ? c->wal_dir : NULL;
    if (status != T4_OK || found == OBJECTLOG_COMPLETE)
        return status;
    /* A built-in store is empty until its first upload. */
    if (d->wal_dir != NULL || d->wal != NULL)
        return T4_OK;
    error_set(error, T4_E_NOTFOUND, "there is no database in %s", object_url(d->store));
    return error_hint(error, "use the --object-store that the server was started with");
}

uint64_t
travel_stored_index(const struct travel_context *c, const char *name,
                    const struct object_store *store)
{
    struct node_status status = {0};
    struct node *node = NULL;
    void *loan = NULL;

    if (travel_is_own(c, store))
        node = c->node;
    else if (c->host != NULL && !object_is_graft(store))
        node = c->host->borrow(c->host->branches.arg, name, &loan);
    if (node != NULL &&
        object_folder(node_options_of(node)->store).id == object_folder(store).id)
        node_status(node, &status);
    if (loan != NULL)
        c->host->give_back(loan);
    return status.leadership.state == LEADERSHIP_LEADING ? status.leadership.object_index
                                                         : 0;
}

void
travel_close(struct past_database *d)
{
    objectlog_close(d->log);
    if (d->store != NULL)
        object_close(d->store);
    *d = (struct past_database){0};
}

/* --- leading ------------------------------------------------------------------------ */

/* The node must stop, but the process may be the server of another database. */
static void
on_fatal(void *arg, const struct error *error)
{
    struct travel_leader *l = arg;

    LOG_ERROR("a temporary node failed", "reason", error->message, "hint", error->hint,
              NULL);
    mutex_lock(&l->lock);
    l->must_stop = true;
    condition_broadcast(&l->changed);
    mutex_unlock(&l->lock);
}

/* Stopping the node ends whatever the request is waiting for. */
static void *
supervise(void *arg)
{
    struct travel_leader *l = arg;

    mutex_lock(&l->lock);
    while (!l->must_stop && !(l->cancelled != NULL && *l->cancelled))
        condition_wait_for(&l->changed, &l->lock, 100000000);
    mutex_unlock(&l->lock);
    node_stop(l->node);
    return NULL;
}

static t4_status
start_node(const struct travel_context *c, struct travel_leader *l, struct error *error)
{
    struct node_options o = *c->node_options;
    t4_status status;

    node_options_for_one_task(&o, "a t4 branch or t4 restore command");
    o.returns = !c->takes_over;
    if (c->node != NULL) /* a server's --data-format is for its own database */
        o.database.data_format = 0;
    o.fatal = on_fatal;
    o.fatal_arg = l;
    o.store = l->node_store = object_view(l->store, object_folder(l->store));
    object_cancel_alone(o.store); /* node_stop() cancels it */
    o.data_dir = c->data_dir;
    if (!has_data_dir(c, l->store)) {
        o.data_dir = l->directory = temporary_path(c->env, c->tmp);
        o.advertise_urls = TEMPORARY_HOLDER;
        o.store_is_built_in = false;
        o.commit_rule = RULE_OBJECT;
        o.wal.segment_bytes = o.wal.reserve_bytes = TEMPORARY_LOG_BYTES;
    }
    if (l->host != NULL)
        o.shared_quota = l->quota = l->host->join_quota(l->host->branches.arg, l->store);
    status = node_reserve(1, error);
    if (status == T4_OK)
        status = node_open(&o, &l->node, error);
    if (status == T4_OK)
        thread_start(&l->supervisor, "t4-supervise", supervise, l);
    else if (status == T4_E_BUSY || status == T4_E_REFUSED) {
        error->status = T4_E_BUSY;
        status = error_hint(
            error, "send the request to that server with --endpoints, or stop it first");
    }
    thread_release();
    return status;
}

static t4_status
lead_hosted(const struct travel_context *c, const char *name, bool may_borrow,
            struct travel_leader *l, struct error *error)
{
    const struct branch_host *host = &c->host->branches;

    l->host = c->host;
    l->node = may_borrow ? c->host->borrow(host->arg, name, &l->loan) : NULL;
    if (l->node != NULL &&
        object_folder(node_options_of(l->node)->store).id != object_folder(l->store).id)
        return error_set(error, T4_E_BUSY, "the branch %s was replaced meanwhile", name);
    if (l->node != NULL)
        return T4_OK;
    if (host->hold(host->arg, name, error) != T4_OK)
        return error->status;
    l->held = name;
    return start_node(c, l, error);
}

static t4_status
lead_named(const struct travel_context *c, const char *name, bool may_borrow,
           struct travel_leader *l, struct error *error)
{
    struct past_database d;
    t4_status status = travel_open(c, name, &d, error); /* never create a database */

    *l = (struct travel_leader){
        .store = d.store, .env = c->env, .cancelled = c->cancelled};
    mutex_init(&l->lock);
    condition_init(&l->changed);
    d.store = NULL;
    travel_close(&d);
    if (status != T4_OK)
        return status;
    if (c->node == NULL || !travel_is_own(c, l->store))
        return c->host != NULL ? lead_hosted(c, name, may_borrow, l, error)
                               : start_node(c, l, error);
    l->node = c->node;
    return T4_OK;
}

t4_status
travel_lead(const struct travel_context *c, const char *name, struct travel_leader *l,
            struct error *error)
{
    return lead_named(c, name, true, l, error);
}

t4_status
travel_lead_alone(const struct travel_context *c, const char *name,
                  struct travel_leader *l, struct error *error)
{
    return lead_named(c, name, false, l, error);
}

void
travel_release(struct travel_leader *l)
{
    if (l->node_store != NULL && l->node != NULL) {
        mutex_lock(&l->lock);
        l->must_stop = true;
        condition_broadcast(&l->changed);
        mutex_unlock(&l->lock);
        thread_join(&l->supervisor);
        node_close(l->node);
    }
    if (l->quota != NULL)
        l->host->leave_quota(l->quota);
    if (l->loan != NULL)
        l->host->give_back(l->loan);
    if (l->held != NULL)
        l->host->branches.release(l->host->branches.arg, l->held);
    if (l->directory != NULL)
        temporary_remove(l->env, l->directory);
    mem_free(l->directory);
    object_close(l->node_store);
    if (l->store != NULL)
        object_close(l->store);
    condition_destroy(&l->changed);
    mutex_destroy(&l->lock);
}

/* --- writing ------------------------------------------------------------------------ */

static void
answered(struct node_request *r)
{
    struct travel_write *w = container_of(r, struct travel_write, request);

    mutex_lock(&w->lock);
    w->is_answered = true;
    condition_signal(&w->changed);
    mutex_unlock(&w->lock);
}

void
travel_begin_write(const struct travel_context *c, struct node *node,
                   struct travel_write *w)
{
    struct node_request *r = &w->request;

    w->context = c;
    w->node = node;
    r->account = node == c->node ? travel_account(c) : NULL;
    r->done = answered;
    r->failure = &w->failure;
    w->is_answered = false;
    mutex_init(&w->lock);
    condition_init(&w->changed);
    node_submit(node, r);
}

t4_status
travel_await_write(struct travel_write *w, struct error *error)
{
    const struct travel_context *c = w->context;
    const struct node_request *r = &w->request;

    mutex_lock(&w->lock);
    while (!w->is_answered)
        condition_wait(&w->changed, &w->lock);
    mutex_unlock(&w->lock);
    condition_destroy(&w->changed);
    mutex_destroy(&w->lock);
    if (r->error == ETCD_OK)
        return T4_OK;
    if (r->error == ETCD_FAILURE)
        return failure_to_error(
            &w->failure,
            w->failure.cause == CAUSE_PREFIX_FULL ? T4_E_NOSPACE : T4_E_REFUSED, error);
    if (c->refusal != NULL && w->node == c->node)
        *c->refusal = r->error;
    return failure_split(
        slice_str(etcd_error_text(r->error)),
        r->error == ETCD_UNKNOWN_OUTCOME ? T4_E_UNKNOWN : T4_E_UNAVAILABLE, error);
}

t4_status
travel_submit(const struct travel_context *c, struct node *node, struct travel_write *w,
              struct error *error)
{
    travel_begin_write(c, node, w);
    return travel_await_write(w, error);
}

static enum etcd_error
admit(const struct travel_context *c, const struct node *node, struct evaluation *e)
{
    /* The caller is a user of our database, not of the idle one. */
    return c->admit != NULL ? c->admit(c->arg, node == c->node ? e : NULL) : ETCD_OK;
}

enum etcd_error
travel_admit_write(struct node_request *r, struct evaluation *e)
{
    const struct travel_write *w = container_of(r, struct travel_write, request);

    return admit(w->context, w->node, e);
}

t4_status
travel_admit_keys(const struct travel_context *c, const struct t4_slice *keys, size_t n,
                  struct error *error)
{
    if (c->admit_keys == NULL ||
        (*c->refusal = c->admit_keys(c->arg, keys, n)) == ETCD_OK)
        return T4_OK;
    return error_set(error, T4_E_DENIED, "%s",
                     failure_plain(etcd_error_text(*c->refusal)));
}

void
travel_forget_keys(const struct travel_context *c)
{
    if (c->admit_keys != NULL)
        c->admit_keys(c->arg, NULL, 0);
}

struct admission {
    const struct travel_context *context;
    const struct node *node;
    const struct node_restore_request *request;
};

static bool
admit_restore(void *arg, struct evaluation *e)
{
    const struct admission *a = arg;

    return admit(a->context, a->node, e) == ETCD_OK && !travel_is_limited(a->context);
}

static bool
is_abandoned(void *arg)
{
    const struct travel_context *c = ((const struct admission *)arg)->context;

    return c->is_abandoned != NULL && c->is_abandoned(c->arg);
}

static void
edit_restore(void *arg, struct system_records *records)
{
    const struct admission *a = arg;

    a->request->edit(a->request->arg, records);
}

t4_status
travel_restore_node(const struct travel_context *c, const struct travel_leader *l,
                    const struct node_restore_request *request, t4_report *report,
                    struct error *error)
{
    struct admission a = {c, l->node, request};
    struct node_restore_request r = *request;
    struct node_restored done;
    t4_status status;

    r.origin = c->origin;
    r.admit = admit_restore;
    r.is_abandoned = is_abandoned;
    r.edit = request->edit != NULL ? edit_restore : NULL;
    r.arg = &a;
    status = node_restore(l->node, &r, &done, error);
    if (status == T4_OK) {
        report->at = (t4_moment){done.point.revision, (int64_t)done.point.time_ms, 0};
        report->before.revision = done.previous;
        report->revision = done.revision;
    }
    return status;
}
