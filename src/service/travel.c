/*
 * travel.c - runs requests about the past and about branches on workers of their own.
 *
 * They wait for the object store, so they must not take the workers of ordinary reads.
 * Changes have a separate queue: no number of readers can hold up a restore.
 * Upkeep can take hours, so it has a third one.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/env/task.h"
#include "base/memory.h"
#include "base/usage/usage.h"
#include "node/unfinished.h"
#include "service/conceal.h"
#include "service/host.h"
#include "service/member_health.h"
#include "service/predefined.h"
#include "service/service_int.h"
#include "travel/run.h"

#define WAITING_MAX 64u /* in each lane */

/* Changes run one at a time, and so does upkeep. */
static const struct workers_options lanes[] = {
    [LANE_READS] = {"t4-travel", .threads = 2, .spare = 1, USAGE_HISTORY_READS,
                    USAGE_READ_TIME},
    [LANE_CHANGES] = {"t4-travel", .threads = 1, .waiting = USAGE_HISTORY_CHANGES,
                      USAGE_READ_TIME},
    [LANE_UPKEEP] = {"t4-travel", .threads = 1, .waiting = USAGE_UPKEEP, USAGE_READ_TIME},
};

static enum etcd_error
fail(struct service_request *r, const struct error *error)
{
    if (r->travel.error != NULL)
        *r->travel.error = *error;
    return failure_from_error(r->node.failure, failure_code_of(error->status), error);
}

static bool
is_abandoned(void *arg)
{
    const struct service_request *r = arg;

    return !r->travel.has_begun &&
           !travel_operations[r->travel.request->op].must_finish &&
           service_is_abandoned(r);
}

static enum etcd_error
admit(void *arg, struct evaluation *e)
{
    struct service_request *r = arg;

    if (is_abandoned(r))
        return service_check_caller(r);
    return e != NULL ? service_permit_in_log(&r->node, e) : service_permit_after_read(r);
}

static enum etcd_error
admit_keys(void *arg, const struct t4_slice *keys, size_t n)
{
    struct service_request *r = arg;

    r->travel.found = keys;
    r->travel.n_found = n;
    return service_permit_again(r);
}

static bool
may_access(void *arg, uint32_t access, struct t4_slice key, struct t4_slice range_end)
{
    return service_may_access(arg, access, key, range_end);
}

/* As in etcd, a compaction ends ordinary access to what lies below it. */
static t4_status
refuse_history(void *arg, int64_t compacted, struct error *error)
{
    struct service_request *r = arg;
    const char *role = predefined_role_name(ROLE_HISTORY);

    metric_add(r->service->metrics, METRIC_AUTH_REFUSED, 1);
    audit_decision(r->service, r, r->node.origin.user, slice_str(""),
                   ETCD_PERMISSION_DENIED);
    *error = (struct error){0};
    error_set(error, T4_E_DENIED,
              "the history before revision %" PRId64
              " has been compacted, so it needs the role root or %s",
              compacted, role);
    return error_hint(
        error, "root can allow it with t4 role add %s and t4 user grant-role", role);
}

static void
describe(void *arg, struct evaluation *e, struct t4_caller *out)
{
    service_guard.describe(&((struct service_request *)arg)->node, e, out);
}

/* The accounts have a local user's roles.  Another issuer's user has them only in its token. */
static void
save_caller(void *arg, struct evaluation *e, struct buffer *out)
{
    const struct foreign_identity *foreign =
        ((struct service_request *)arg)->caller->foreign;

    if (!accounts_state(node_evaluated_accounts(e))->enabled)
        return;
    buffer_append_u8(out, foreign != NULL);
    for (size_t i = 0; foreign != NULL && i < foreign->user.n_roles; i++)
        buffer_append_counted(out, foreign->user.roles[i]);
}

static uint32_t
list_servers(void *arg, struct travel_server *out)
{
    struct cluster_health health;

    service_cluster_health(((struct service_request *)arg)->service, &health);
    for (uint32_t i = 0; i < health.n; i++) {
        const struct member_health *m = &health.member[i];

        out[i] =
            (struct travel_server){m->id, .is_reachable = m->state != MEMBER_UNREACHABLE};
        memcpy(out[i].name, m->name, sizeof out[i].name);
    }
    return health.n;
}

static struct travel_context
context_of(struct service *s)
{
    const struct node_options *o = node_options_of(s->node);

    return (struct travel_context){.env = o->env,
                                   .store = o->store,
                                   .tmp = node_temporary_dir(s->node),
                                   .timeout_ns = o->lead.timeout_ns,
                                   .cancelled = &s->travel.stopping,
                                   .node_options = o,
                                   .node = s->node,
                                   .host = s->travel.host};
}

static enum etcd_error
carry_out(struct service_request *r, t4_report *report, struct t4_slice root_hash)
{
    struct service *s = r->service;
    enum etcd_error refusal = ETCD_OK;
    struct travel_context c = context_of(s);
    struct error error = {0};
    enum travel_op op = r->travel.request->op;
    struct task task;
    t4_status status;

    c.root_hash = root_hash;
    c.origin = r->node.origin;
    c.budget = &r->node.budget;
    c.pages = s->travel.pages;
    c.is_confined = r->caller != NULL;
    c.admit = admit;
    c.admit_keys = r->caller != NULL ? admit_keys : NULL;
    c.may_access = may_access;
    c.save_caller = r->caller != NULL ? save_caller : NULL;
    c.is_abandoned = is_abandoned;
    c.has_begun = &r->travel.has_begun;
    c.describe = r->caller != NULL ? describe : NULL;
    c.list_servers = list_servers;
    c.arg = r;
    c.is_limited = &r->travel.is_limited;
    if (!service_caller_has_role(s, r->caller, ROLE_HISTORY))
        c.refuse_history = refuse_history;
    c.refusal = &refusal;
    c.limit = &r->node.refusal;
    r->travel.has_begun = false;
    if (travel_operations[op].lane != LANE_READS)
        task_begin(&task, node_tasks(s->node), travel_op_name(op));
    status = travel_run(&c, r->travel.request, report, &error);
    if (travel_operations[op].lane != LANE_READS)
        task_end(&task);
    service_conceal_error(s, &error);
    service_conceal_report(s, report);
    if (op == TRAVEL_FORGOTTEN)
        service_conceal_holders(s, report);
    if (r->travel.is_limited) /* it depends on other users' keys */
        report->bytes_read = 0;
    if (status == T4_OK)
        return travel_op_writes(r->travel.request->op) && !r->travel.request->dry_run
                   ? ETCD_OK
                   : service_permit_after_read(r);
    /* A stop may have cut off a request that the store still carries out. */
    if (status == T4_E_CANCELLED)
        return travel_op_writes(r->travel.request->op) ? ETCD_UNKNOWN_OUTCOME
                                                       : ETCD_STOPPED;
    if (status == T4_E_NOMEM && r->node.refusal != NULL)
        return ETCD_OVER_LIMIT;
    error.status = status;
    return refusal != ETCD_OK ? refusal : fail(r, &error);
}

static void
run(struct job *job)
{
    struct service_request *r = container_of(job, struct service_request, job);
    struct t4_slice password = r->travel.request->root_password;
    struct buffer hash = {0}, message = {0};
    t4_report *report = travel_report_new();
    struct response_header header;
    struct accounts *accounts; /* r->node.origin.user points into them */
    enum etcd_error error = service_permit_and_hold(r, &accounts);

    if (r->service->travel.stopping)
        error = ETCD_STOPPED;
    if (error == ETCD_OK) /* it may have been queued for long */
        error = service_is_orphaned(r) && !service_needs_caller(r)
                    ? ETCD_TIMEOUT
                    : service_check_caller(r);
    buffer_append_slice(&hash, r->travel.root_hash);
    if (error == ETCD_OK && password.len > 0 && hash.len == 0)
        error = r->service->options.auth_ops == NULL
                    ? ETCD_NO_USERS
                    : service_hash_password(r->service, password, &hash);
    if (error == ETCD_OK)
        error = carry_out(r, report, buffer_slice(&hash));
    r->travel.n_found = 0; /* they belong to the report */
    if (error == ETCD_OK && r->travel.report != NULL) {
        *r->travel.report = report;
        report = NULL;
    } else if (error == ETCD_OK) {
        service_begin_answer(r, &header);
        travel_report_encode(&message, report);
        chain_append(&r->node.response, message.data, message.len);
    }
    usage_release(r->node.account, USAGE_WORK_MEMORY, r->travel.request->content.len);
    accounts_unref(accounts);
    owned_free(report);
    buffer_free(&hash);
    buffer_free(&message);
    if (error == ETCD_FAILURE)
        service_refuse(r, error);
    else
        service_answer(r, error);
}

/* [travel.lock] Most servers never need these threads. */
static struct workers *
open_lane(struct service *s, enum travel_lane lane)
{
    if (s->travel.pages == NULL)
        s->travel.pages = travel_pages_new();
    if (s->travel.lane[lane] == NULL) {
        usage_set_capacity(s->clients, (enum usage_pool)lanes[lane].waiting, WAITING_MAX);
        s->travel.lane[lane] = workers_new_shared(&lanes[lane]);
    }
    return s->travel.lane[lane];
}

/* The content of an apply is far larger than other requests, and stays in memory while it waits. */
static const struct usage_refusal *
enqueue(struct workers *lane, struct service_request *r)
{
    size_t bytes = r->travel.request->content.len;
    const struct usage_refusal *refusal =
        bytes > 0 ? usage_charge(r->node.account, USAGE_WORK_MEMORY, bytes) : NULL;

    if (refusal == NULL &&
        (refusal = workers_offer(lane, &r->job, r->node.account)) != NULL)
        usage_release(r->node.account, USAGE_WORK_MEMORY, bytes);
    return refusal;
}

void
service_travel(struct service_request *r)
{
    struct service *s = r->service;
    enum travel_lane lane = travel_operations[r->travel.request->op].lane;
    const struct usage_refusal *refusal = NULL;
    enum etcd_error error = ETCD_OK;

    r->job.run = run;
    mutex_lock(&s->travel.lock);
    if (node_options_of(s->node)->store == NULL) {
        error = ETCD_DURABILITY_UNREACHABLE;
    } else if (r->travel.request->root_password.len > PASSWORD_BYTES_MAX) {
        error = ETCD_PASSWORD_TOO_LONG;
    } else {
        refusal = enqueue(open_lane(s, lane), r);
    }
    mutex_unlock(&s->travel.lock);
    if (refusal != NULL) {
        r->node.refusal = refusal;
        error = ETCD_TOO_MANY_REQUESTS;
    }
    if (error != ETCD_OK)
        service_refuse(r, error);
}

/* The caller of a change that was interrupted. */
struct absent_caller {
    struct service *service;
    bool is_checked, is_foreign;
    struct auth_user user; /* has roles only if it is foreign */
    struct buffer roles;
};

static bool
load_caller(void *arg, struct t4_slice user, struct t4_slice saved)
{
    struct absent_caller *a = arg;
    struct byte_reader r = reader_of(saved);

    a->is_checked = saved.len > 0;
    a->is_foreign = a->is_checked && reader_u8(&r) != 0;
    for (; reader_left(&r) > 0 && !r.bad; a->user.n_roles++) {
        struct t4_slice role = reader_counted(&r);

        buffer_append(&a->roles, &role, sizeof role);
    }
    a->user.name = user;
    a->user.roles = (void *)a->roles.data;
    return !r.bad;
}

/* NULL: it has been deleted. */
static const struct auth_user *
absent_user(const struct absent_caller *a, const struct accounts *accounts)
{
    return a->is_foreign
               ? &a->user
               : accounts_user(accounts, accounts_find_user(accounts, a->user.name));
}

static bool
absent_may_access(void *arg, uint32_t access, struct t4_slice key,
                  struct t4_slice range_end)
{
    const struct absent_caller *a = arg;
    struct accounts *accounts = service_current_accounts(a->service);
    const struct auth_user *user = absent_user(a, accounts);
    struct auth_permission wanted = {
        access == T4_ACCESS_READ ? PERMISSION_READ : PERMISSION_WRITE, key, range_end};
    struct service_verdict verdict = {.allowed = !a->is_checked ||
                                                 !accounts_state(accounts)->enabled};

    if (!verdict.allowed && user != NULL)
        service_would_permit(a->service, accounts, user, &wanted, &verdict);
    accounts_unref(accounts);
    return verdict.allowed;
}

static void
describe_absent(void *arg, struct evaluation *e, struct t4_caller *out)
{
    const struct absent_caller *a = arg;
    const struct auth_user *user =
        a->is_checked ? absent_user(a, node_evaluated_accounts(e)) : NULL;

    if (user != NULL) {
        out->roles = user->roles;
        out->n_roles = user->n_roles;
    }
}

static void
finish_change(struct job *job)
{
    struct service *s = container_of(job, struct service, travel.finishing);
    struct travel_context c = context_of(s);
    struct absent_caller caller = {.service = s};

    c.load_caller = load_caller;
    c.may_access = absent_may_access;
    c.describe = describe_absent;
    c.arg = &caller;
    mutex_lock(&s->travel.lock);
    s->travel.will_finish = false;
    mutex_unlock(&s->travel.lock);
    travel_finish(&c);
    buffer_free(&caller.roles);
}

static void
queue_finishing(void *arg)
{
    struct service *s = arg;

    mutex_lock(&s->travel.lock);
    if (!s->travel.will_finish && !s->travel.stopping) {
        s->travel.will_finish = true;
        s->travel.finishing.run = finish_change;
        workers_submit(open_lane(s, LANE_CHANGES), &s->travel.finishing);
    }
    mutex_unlock(&s->travel.lock);
}

void
service_travel_init(struct service *s)
{
    mutex_init(&s->travel.lock);
    if (node_options_of(s->node)->store != NULL)
        node_on_unfinished(s->node, queue_finishing, s);
}

void
service_set_host(struct service *s, const struct travel_host *host)
{
    s->travel.host = host;
}

void
service_travel_free(struct service *s)
{
    node_on_unfinished(s->node, NULL, NULL);
    for (size_t i = 0; i < sizeof s->travel.lane / sizeof s->travel.lane[0]; i++)
        if (s->travel.lane[i] != NULL)
            workers_free(s->travel.lane[i]);
    travel_pages_free(s->travel.pages);
    mutex_destroy(&s->travel.lock);
}
