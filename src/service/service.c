/*
 * service.c - the order of steps that every request takes, and the table of operations.
 *
 * A row of the table describes an operation: which function carries it out, its flags,
 * and how to check its form.  Everything else is the same for all, and is in
 * service_submit().  permit.c has the permissions that each operation needs.
 *
 * Threads: any.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/env/coarse.h"
#include "base/env/thread.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/trace/trace.h"
#include "base/usage/usage.h"
#include "format/wire/fields.h"
#include "node/cluster.h"
#include "node/erasure.h"
#include "node/standby.h"
#include "service/operation_int.h"
#include "service/service_int.h"
#include "service/slow.h"
#include "service/traffic.h"

struct operation_rule {
    const char *name;
    void (*carry_out)(struct service_request *r);
    enum mirror_way on_mirror;
    unsigned flags;
    /* Decides on the flags that depend on the arguments.  May be NULL. */
    bool (*is)(const struct service_request *r, enum operation_flag flag);
    /* Checks the form, without any state.  NULL: every request of this kind is valid. */
    enum etcd_error (*check)(const struct service *s, const struct service_request *r);
    enum node_op node_op; /* for operations that go through the log */
};

void
service_options_default(struct service_options *o)
{
    struct settings s;

    settings_default(&s);
    *o = (struct service_options){
        .set = s.requests, .max_long_reads = 1024, .auth = s.auth};
}

static void
start_auth(struct service *s)
{
    const struct service_options *o = &s->options;
    struct env *env = node_env(s->node);
    char database[NODE_DATABASE_ID_BYTES];
    uint64_t seed;

    node_database_id(s->node, database);
    env->random(env->state, &seed, sizeof seed);
    s->simple_tokens = simple_token_format(o->auth.token_ttl_ns / 1000000);
    s->tokens = tokens_new(o->jwt != NULL ? o->jwt : &s->simple_tokens, database,
                           token_system_clock);
    if (o->is_guest)
        tokens_make_guest(s->tokens, o->host->tokens, o->database);
    else
        tokens_accept_foreign(s->tokens, o->auth_stack, o->n_auth_stack);
    service_signing_init(s);
    s->passwords = password_queue_new((uint32_t)o->auth.threads, seed);
    password_queue_work_for(s->passwords, s->clients);
    s->trial = o->auth.trial ? trial_new(env) : NULL;
}

struct service *
service_new(const struct service_options *o)
{
    struct service *s = mem_zalloc(sizeof *s);

    s->options = *o;
    s->node = o->node;
    s->metrics = node_metrics(o->node);
    s->clients = node_clients(o->node);
    s->sink = o->is_guest ? log_get_sink() : NULL;
    usage_set_capacity(s->clients, USAGE_LONG_READS, o->max_long_reads);
    mutex_init(&s->describing);
    mutex_init(&s->disconnecting);
    mutex_init(&s->updated.lock);
    s->disconnects = usage_next_disconnect(node_usage(o->node));
    s->slow = slow_log_new();
    s->traffic = traffic_new();
    s->waiting = waiting_new(s);
    start_auth(s);
    service_heritage_init(s);
    if (o->audit != NULL && !o->is_guest)
        audit_file_report_to(o->audit, s->metrics);
    service_travel_init(s);
    return s;
}

void
service_stop(struct service *s)
{
    s->travel.stopping = true;
    waiting_stop(s->waiting);
    if (s->router != NULL)
        route_stop(s->router);
    password_queue_stop(s->passwords);
    lazy_stop(&s->signing.retries);
}

void
service_free(struct service *s)
{
    if (s == NULL)
        return;
    waiting_free(s->waiting);
    password_queue_stop(s->passwords);
    service_signing_free(s);
    workers_drain(node_disk_workers(s->node));
    workers_drain(node_workers(s->node)); /* a job may go on after its answer */
    service_travel_free(s);
    password_queue_free(s->passwords);
    service_heritage_free(s);
    tokens_free(s->tokens);
    trial_free(s->trial);
    route_free(s->router);
    slow_log_free(s->slow);
    traffic_free(s->traffic);
    mutex_destroy(&s->describing);
    mutex_destroy(&s->disconnecting);
    mutex_destroy(&s->updated.lock);
    if (s->options.audit != NULL && !s->options.is_guest)
        audit_file_report_to(s->options.audit, NULL);
    mem_free(s);
}

struct node *
service_node(const struct service *s)
{
    return s->node;
}

const struct service_options *
service_limits(const struct service *s)
{
    return &s->options;
}

bool
service_render_trial(struct service *s, struct buffer *out)
{
    if (s->trial == NULL || node_auth_is_enabled(s->node))
        return false;
    trial_render(s->trial, out);
    return true;
}

/* --- answers ------------------------------------------------------------------------ */

const char *
service_standby_refusal(const struct service *s, char text[SERVICE_STANDBY_TEXT_BYTES])
{
    const char *store =
        s->options.is_guest ? "" : node_options_of(s->node)->standby->primary;
    struct standby_report r = {0};

    node_standby_look(s->node, &r);
    snprintf(text, SERVICE_STANDBY_TEXT_BYTES, "%.120s%s%.200s%s%.280s",
             etcd_error_text(ETCD_IS_STANDBY), r.leader[0] != '\0' ? ", " : "", r.leader,
             store[0] != '\0' ? ", whose store is " : "", store);
    return text;
}

static __attribute__((noinline)) enum etcd_error
name_primary(struct service_request *r)
{
    char text[SERVICE_STANDBY_TEXT_BYTES];

    return r->node.failure == NULL
               ? ETCD_IS_STANDBY
               : failure_set(r->node.failure, CODE_UNAVAILABLE, "%s",
                             service_standby_refusal(r->service, text));
}

enum etcd_error
service_error_for_client(const struct service *s, enum etcd_error error)
{
    return error == ETCD_READ_FAILED && s->options.is_guest && node_has_failed(s->node)
               ? ETCD_STOPPED
               : error;
}

/* The charge lasts while the transport copies the response.  It may free the request. */
void
service_finish(struct service_request *r)
{
    struct budget *b = &r->node.budget;
    uint64_t charged = b->charged;
    struct usage_account *payer = charged > 0 ? usage_account_ref(b->account) : NULL;

    if (r->node.error == ETCD_OVER_LIMIT && r->node.refusal == NULL)
        r->node.refusal = b->refusal;
    if (r->node.error == ETCD_NO_LEADER && r->caller != NULL &&
        node_is_standby(r->service->node))
        r->node.error = name_primary(r);
    r->node.error = service_error_for_client(r->service, r->node.error);
    b->charged = 0;
    slow_log_note(r);
    traffic_end(r);
    if (r->sample.is_pending && !r->sample.is_with_router) {
        r->sample.is_pending = false;
        r->service->overload.answered++;
    }
    trace_step(r->node.trace, TRACE_IDLE);
    r->done(r);
    if (payer != NULL) {
        usage_release(payer, USAGE_WORK_MEMORY, charged);
        usage_account_unref(payer);
    }
}

void
service_answer(struct service_request *r, enum etcd_error error)
{
    r->node.error = error;
    if (error != ETCD_OK)
        chain_free(&r->node.response);
    service_finish(r);
}

void
service_refuse(struct service_request *r, enum etcd_error error)
{
    metric_add(r->service->metrics, METRIC_REQUESTS_FAILED, 1);
    service_answer(r, error);
}

void
service_begin_answer(struct service_request *r, struct response_header *header)
{
    node_header(r->service->node, header);
    wire_header_field(&r->node.response, PB_HEADER, header);
}

/* --- callers that give up ----------------------------------------------------------- */

bool
service_needs_caller(const struct service_request *r)
{
    return operation_is(r, OP_NEEDS_CALLER);
}

bool
service_is_abandoned(const struct service_request *r)
{
    struct caller *c = (struct caller *)(uintptr_t)r->caller;
    struct env *env;

    if (!service_needs_caller(r))
        return false;
    env = node_env(r->service->node);
    return (r->deadline_ns != 0 && env->boot_ns(env->state) >= r->deadline_ns) ||
           (c != NULL && c->has_gone != NULL && c->has_gone(c));
}

enum etcd_error
service_check_caller(const struct service_request *r)
{
    if (!service_is_abandoned(r))
        return ETCD_OK;
    LOG_WARN("dropping a request, because its client has given up", "request",
             r->op == SERVICE_TRAVEL ? travel_op_name(r->travel.request->op)
                                     : service_op_name(r->op),
             NULL);
    return ETCD_TIMEOUT;
}

/* --- what goes through the log ------------------------------------------------------ */

static const struct operation_rule rules[];

/*
 * etcd's limit applies to the proposal that it would send to its log.  That is the
 * request as a field of InternalRaftRequest (a tag of one byte, and the length), after a
 * header with the request's id: 14 bytes more in all.
 */
bool
service_is_too_large(const struct service *s, uint32_t request_bytes)
{
    return 14 + 1 + varint_size(request_bytes) + (uint64_t)request_bytes >
           s->options.set.max_bytes;
}

/* The node has already counted requests that it refuses. */
static void
log_done(struct node_request *node)
{
    service_finish(container_of(node, struct service_request, node));
}

static enum etcd_error
admit_script(struct node_request *node, struct evaluation *e)
{
    enum etcd_error error =
        service_check_caller(container_of(node, struct service_request, node));

    return error == ETCD_OK ? service_permit_in_log(node, e) : error;
}

void
service_through_log(struct service_request *r, void (*done)(struct node_request *))
{
    r->node.op = rules[r->op].node_op;
    r->node.bytes = r->bytes;
    r->node.is_relayed = r->is_forwarded;
    r->node.may_be_overtaken =
        r->caller != NULL; /* libt4 promises the order of its calls */
    r->node.object_durable = r->object_durable;
    r->node.ignores_loss = false;
    r->node.admit = r->op == SERVICE_SCRIPT ? admit_script : service_permit_in_log;
    r->node.done = done;
    if (r->op == SERVICE_SCRIPT)
        node_script_submit(r->service->node, &r->node, service_script_may_run_here(r));
    else
        node_submit(r->service->node, &r->node);
}

void
service_write(struct service_request *r)
{
    service_through_log(r, log_done);
}

/*
 * A read-only transaction does not go through the log, unless it must see writes that the
 * same program has submitted without waiting for them.
 */
static void
transact(struct service_request *r)
{
    if (r->in_order || !txn_is_read_only(&r->node.txn))
        service_write(r);
    else
        service_read(r);
}

/* --- form and bounds ---------------------------------------------------------------- */

static enum etcd_error
check_range(const struct service *, const struct service_request *r)
{
    return txn_validate_range(&r->range);
}

/* The same checks as for etcd's RangeStream. */
static enum etcd_error
check_piece(const struct service *s, const struct service_request *r)
{
    const struct range_request *q = &r->range;
    enum etcd_error e = check_range(s, r);

    if (e != ETCD_OK)
        return e;
    /* Without an order, etcd accepts any target and ignores it.  (Range sorts by it.) */
    if (q->sort_order == SORT_DESCEND ||
        (q->sort_order == SORT_ASCEND && q->sort_target != SORT_KEY))
        return ETCD_STREAM_SORT;
    if (q->min_mod_revision != 0 || q->max_mod_revision != 0 ||
        q->min_create_revision != 0 || q->max_create_revision != 0)
        return ETCD_STREAM_FILTER;
    return ETCD_OK;
}

static enum etcd_error
check_put(const struct service *, const struct service_request *r)
{
    return txn_validate_put(&r->node.put);
}

static enum etcd_error
check_delete_range(const struct service *, const struct service_request *r)
{
    return txn_validate_delete_range(&r->node.delete_range);
}

static enum etcd_error
check_txn(const struct service *s, const struct service_request *r)
{
    return txn_validate_txn(&r->node.txn, s->options.set.max_txn_ops);
}

static enum etcd_error
check_alarm(const struct service *, const struct service_request *r)
{
    return (unsigned)r->node.alarm.action > NODE_ALARM_DEACTIVATE ? ETCD_NO_ALARM_ACTION
                                                                  : ETCD_OK;
}

/* --- flags that depend on the arguments --------------------------------------------- */

static bool
range_is(const struct service_request *r, enum operation_flag flag)
{
    return flag == OP_LOCAL && !r->object_durable;
}

static bool
txn_is(const struct service_request *r, enum operation_flag flag)
{
    switch (flag) {
    case OP_READ_ONLY:
    case OP_READS_KEYS: return txn_is_read_only(&r->node.txn);
    case OP_SIZE_LIMIT: return !txn_is_read_only(&r->node.txn);
    case OP_LOCAL:
        return !r->object_durable && !r->node.dry_run && txn_is_read_only(&r->node.txn);
    default: return false;
    }
}

static bool
script_is(const struct service_request *r, enum operation_flag flag)
{
    enum script_op op = r->node.script.op;

    switch (flag) {
    case OP_READ_ONLY: return script_op_only_reads(op);
    case OP_READS_KEYS:
    case OP_KEYS_ONLY: return op == SCRIPT_CALL;
    case OP_THEN_LEADER:
        return op == SCRIPT_RUNNING || op == SCRIPT_KILL || op == SCRIPT_ERRORS;
    case OP_LOCAL:
        return op != SCRIPT_CALL
                   ? script_is(r, OP_THEN_LEADER)
                   : !r->object_durable && r->node.script.source.len == 0 &&
                         node_script_is_read_only(r->service->node, r->node.script.name);
    case OP_NEEDS_CALLER:
        return op == SCRIPT_LOAD || op == SCRIPT_ROLLBACK || op == SCRIPT_REMOVE ||
               op == SCRIPT_SET_TRIGGER || op == SCRIPT_ROLLBACK_LOAD ||
               (op == SCRIPT_CALL && r->node.script.wait_ms > 0);
    default: return false;
    }
}

static bool
travel_is(const struct service_request *r, enum operation_flag flag)
{
    const struct travel_request *q = r->travel.request;

    if (flag == OP_ALWAYS_AUDITED)
        return travel_has_name(q->from_store);
    return travel_op_writes(q->op) ? flag == OP_NEEDS_CALLER && !q->dry_run
                                   : flag == OP_READ_ONLY;
}

static bool
accounts_is(const struct service_request *r, enum operation_flag flag)
{
    return (flag == OP_READ_ONLY && r->node.accounts.op < ACCOUNTS_ENABLE) ||
           (flag == OP_LOCAL && r->node.accounts.op == ACCOUNTS_QUOTA_LIST);
}

static bool
alarm_is(const struct service_request *r, enum operation_flag flag)
{
    return flag == OP_READ_ONLY && r->node.alarm.action == NODE_ALARM_GET;
}

static bool
mirror_is(const struct service_request *r, enum operation_flag flag)
{
    return flag == (r->mirror.promote ? OP_NEEDS_CALLER : OP_READ_ONLY);
}

static bool
database_is(const struct service_request *r, enum operation_flag flag)
{
    return flag == (r->database.writes ? OP_NEEDS_CALLER : OP_READ_ONLY);
}

static bool
reseed_is(const struct service_request *r, enum operation_flag flag)
{
    return flag == OP_READ_ONLY && !r->database.writes;
}

/* Only the client's server knows its socket for a hosted database, whose leader has no newer list. */
static bool
member_list_is(const struct service_request *r, enum operation_flag flag)
{
    return flag == OP_LOCAL &&
           (!r->linearizable || r->service->options.client_urls != NULL);
}

static bool
move_leader_is(const struct service_request *r, enum operation_flag flag)
{
    return flag == OP_LOCAL && !r->asks_leader;
}

static bool
rest_is(const struct service_request *r, enum operation_flag flag)
{
    return (flag == OP_READ_ONLY && !r->rest.writes) ||
           (flag == OP_IF_DIVERGED && strcmp(r->rest.action, "get_status") == 0);
}

/* --- the table ---------------------------------------------------------------------- */

/* A row does not compile without its way on a mirror and its flags. */
#define ROW(op, name_, carry_out_, way, flags_, ...)                                     \
    [SERVICE_##op] = {.name = name_,                                                     \
                      .carry_out = carry_out_,                                           \
                      .on_mirror = WAY_##way,                                            \
                      .flags = flags_,                                                   \
                      __VA_ARGS__}
#define ABOUT_SERVER (OP_READ_ONLY | OP_LOCAL | OP_IF_DIVERGED)

/* clang-format off */
static const struct operation_rule rules[] = {
    ROW(RANGE, "Range", service_read, READ, OP_READ_ONLY | OP_READS_KEYS | OP_NO_CATCH_UP,
        .is = range_is, .check = check_range),
    ROW(RANGE_PIECE, "RangeStream", service_read, READ, OP_READ_ONLY | OP_READS_KEYS | OP_LOCAL,
        .check = check_piece),

    ROW(PUT, "Put", service_write, WRITE, OP_SIZE_LIMIT | OP_KEYS_ONLY | OP_IN_LOG,
        .check = check_put, .node_op = NODE_PUT),
    ROW(DELETE_RANGE, "DeleteRange", service_write, WRITE, OP_SIZE_LIMIT | OP_KEYS_ONLY | OP_IN_LOG,
        .check = check_delete_range, .node_op = NODE_DELETE_RANGE),
    ROW(TXN, "Txn", transact, WRITE, OP_KEYS_ONLY | OP_IN_LOG,
        .is = txn_is, .check = check_txn, .node_op = NODE_TXN),
    ROW(COMPACT, "Compact", service_write, WRITE, OP_SIZE_LIMIT | OP_IN_LOG, .node_op = NODE_COMPACT),
    ROW(LEASE_GRANT, "LeaseGrant", service_write, WRITE, OP_SIZE_LIMIT | OP_KEYS_ONLY | OP_IN_LOG,
        .node_op = NODE_LEASE_GRANT),
    ROW(LEASE_REVOKE, "LeaseRevoke", service_write, WRITE, OP_SIZE_LIMIT | OP_KEYS_ONLY | OP_IN_LOG,
        .node_op = NODE_LEASE_REVOKE),
    ROW(ALARM, "Alarm", service_write, LOCAL, OP_SIZE_LIMIT | OP_IN_LOG,
        .is = alarm_is, .check = check_alarm, .node_op = NODE_ALARM),

    /* These go through the log's queue to keep their order, and write little or nothing. */
    ROW(LEASE_KEEPALIVE, "LeaseKeepAlive", service_write, REPEAT, OP_READ_ONLY | OP_NO_CATCH_UP,
        .node_op = NODE_LEASE_KEEPALIVE),
    ROW(LEASE_TIME_TO_LIVE, "LeaseTimeToLive", service_write, REPEAT, OP_READ_ONLY | OP_NO_CATCH_UP,
        .node_op = NODE_LEASE_TIME_TO_LIVE),
    ROW(LEASE_LEASES, "LeaseLeases", service_write, REPEAT, OP_READ_ONLY | OP_NO_CATCH_UP,
        .node_op = NODE_LEASE_LEASES),
    ROW(BARRIER, "Barrier", service_write, READ, OP_READ_ONLY, .node_op = NODE_BARRIER),
    ROW(DEFRAGMENT, "Defragment", service_write, LOCAL, OP_LOCAL, .node_op = NODE_DEFRAGMENT),

    ROW(TRAVEL, "Branch", service_travel, LOCAL, 0, .is = travel_is),
    ROW(MIRROR, "Mirror", service_former_mirror, CONTROL, 0, .is = mirror_is),
    ROW(DATABASE, "Database", service_database, LOCAL, OP_LOCAL, .is = database_is),
    ROW(RESEED, "Reseed", service_reseed, LOCAL, OP_LOCAL | OP_IF_DIVERGED, .is = reseed_is),
    ROW(HASH, "Hash", service_hash, LOCAL, ABOUT_SERVER),
    ROW(HASH_KV, "HashKV", service_hash, LOCAL, ABOUT_SERVER),

    ROW(STATUS, "Status", service_status, LOCAL, ABOUT_SERVER),
    ROW(DESCRIBE, "Describe", service_describe, LOCAL, ABOUT_SERVER),
    ROW(MEMBER_LIST, "MemberList", service_read, LOCAL, OP_READ_ONLY | OP_NO_CATCH_UP, .is = member_list_is),
    ROW(MEMBER_ADD, "MemberAdd", service_member_add, LOCAL, 0, .check = service_check_member_add),
    ROW(MEMBER_REMOVE, "MemberRemove", service_member_remove, LOCAL, 0),
    ROW(MEMBER_UPDATE, "MemberUpdate", service_member_update, LOCAL, 0),
    ROW(MEMBER_PROMOTE, "MemberPromote", service_member_promote, LOCAL, 0),
    ROW(MOVE_LEADER, "MoveLeader", service_move_leader, LOCAL, 0, .is = move_leader_is),
    ROW(DOWNGRADE, "Downgrade", service_downgrade, LOCAL, OP_LOCAL),

    ROW(USAGE, "Usage", service_survey, LOCAL, OP_READ_ONLY | OP_LOCAL | OP_EACH_SERVER,
        .check = service_check_usage),
    ROW(DISCONNECT, "Disconnect", service_survey, LOCAL, OP_LOCAL | OP_EACH_SERVER,
        .check = service_check_disconnect),
    ROW(DIAGNOSE, "Diagnose", service_diagnose, LOCAL, ABOUT_SERVER | OP_EACH_SERVER,
        .check = service_check_usage),

    ROW(AUTHENTICATE, "Authenticate", service_authenticate, USERS, OP_READ_ONLY | OP_ALWAYS_AUDITED | OP_LOCAL),
    ROW(ACCOUNTS, "Auth", service_accounts, USERS, OP_SIZE_LIMIT | OP_IN_LOG,
        .is = accounts_is, .check = service_check_accounts, .node_op = NODE_ACCOUNTS),
    ROW(SCRIPT, "Script", service_script, LOCAL, OP_SIZE_LIMIT | OP_IN_LOG,
        .is = script_is, .check = service_check_script, .node_op = NODE_SCRIPT),
    ROW(REST, "Rest", service_identify, LOCAL, OP_LOCAL, .is = rest_is),

    ROW(WATCH, "Watch", NULL, LOCAL, OP_READ_ONLY),
    ROW(SNAPSHOT, "Snapshot", NULL, LOCAL, OP_READ_ONLY | OP_ALWAYS_AUDITED),
};
/* clang-format on */

bool
operation_is(const struct service_request *r, enum operation_flag flag)
{
    const struct operation_rule *rule = &rules[r->op];

    ASSERT(rule->name != NULL);
    return (rule->flags & flag) != 0 || (rule->is != NULL && rule->is(r, flag));
}

enum node_op
operation_in_node(enum service_op op)
{
    return rules[op].node_op;
}

enum mirror_way
operation_on_mirror(enum service_op op)
{
    return rules[op].on_mirror;
}

const char *
service_op_name(enum service_op op)
{
    return rules[op].name;
}

/* --- the door ----------------------------------------------------------------------- */

enum etcd_error
service_check(const struct service *s, const struct service_request *r)
{
    const struct operation_rule *rule = &rules[r->op];
    enum etcd_error error = rule->check != NULL ? rule->check(s, r) : ETCD_OK;

    if (error == ETCD_OK && service_is_too_large(s, r->bytes) &&
        operation_is(r, OP_SIZE_LIMIT))
        error = ETCD_REQUEST_TOO_LARGE;
    if (error == ETCD_OK && r->object_durable && !node_has_store(s->node))
        error = ETCD_DURABILITY_UNREACHABLE;
    return error;
}

/* True if the operation traces its own steps, or has none. */
static bool
traces_itself(const struct operation_rule *rule)
{
    return rule->carry_out == service_read || rule->carry_out == service_write ||
           rule->carry_out == transact || rule->carry_out == service_identify;
}

void
service_carry_out(struct service_request *r)
{
    if (r->node.trace != NULL && !traces_itself(&rules[r->op]))
        trace_step(r->node.trace, TRACE_RUN);
    service_begin_budget(r);
    r->repeated = 0;
    r->node.error = ETCD_OK;
    if (r->service->router == NULL || !members_carry_out(r))
        rules[r->op].carry_out(r);
}

/* These still work while the server stops. */
static bool
describes_server(enum service_op op)
{
    return op == SERVICE_STATUS || op == SERVICE_DESCRIBE || op == SERVICE_REST;
}

/* These need a leader, but do not find that out in the log. */
static bool
changes_store(const struct service_request *r)
{
    switch (r->op) {
    case SERVICE_TRAVEL:
    case SERVICE_DATABASE:
    case SERVICE_RESEED:
    case SERVICE_MOVE_LEADER:
    case SERVICE_MEMBER_ADD:
    case SERVICE_MEMBER_REMOVE:
    case SERVICE_MEMBER_UPDATE:
    case SERVICE_MEMBER_PROMOTE: return !operation_is(r, OP_READ_ONLY);
    default: return false;
    }
}

/* The client's own server decides, so a refused write costs the leader nothing. */
static bool
is_shed(struct service *s, struct service_request *r)
{
    if (r->caller == NULL || r->node.account == NULL || r->is_forwarded ||
        !(r->op == SERVICE_PUT || r->op == SERVICE_DELETE_RANGE ||
          (r->op == SERVICE_TXN && !txn_is_read_only(&r->node.txn))))
        return false;
    if (overload_is_reached(&s->overload, s->options.set.max_pending_writes,
                            r->began_ns) &&
        usage_held(r->node.account, USAGE_CALLS) > OVERLOAD_LIGHT_CALLS) {
        metric_add(s->metrics, METRIC_WRITES_SHED, 1);
        r->node.refusal = usage_refuse(r->node.account, USAGE_BACKLOG, false);
        return true;
    }
    r->sample.is_pending = true;
    s->overload.admitted++;
    return false;
}

static inline __attribute__((always_inline)) void
submit(struct service *s, struct service_request *r)
{
    enum etcd_error error;

    r->node.trace = r->caller != NULL ? r->caller->trace : NULL;
    r->node.account = NULL;
    r->node.refusal = NULL;
    r->node.budget = (struct budget){0};
    trace_step(r->node.trace, TRACE_CHECK);
    error = service_check(s, r);
    if (r->op == SERVICE_SCRIPT) {
        r->script.sent_as = r->op;
        r->node.script.may_wait = r->may_wait;
    } else if (error == ETCD_OK && s->options.call_prefix != NULL) {
        error = service_recognize_call(s, r);
    }
    if (error == ETCD_OK && node_is_diverged(s->node) && !operation_is(r, OP_IF_DIVERGED))
        error =
            r->is_forwarded ? ETCD_NO_LEADER : ETCD_DIVERGED; /* the follower retries */
    if (error == ETCD_OK && r->caller != NULL && node_erases_first(s->node) &&
        !operation_is(r, OP_IF_DIVERGED))
        error = ETCD_NO_LEADER;
    if (error == ETCD_OK && node_has_stopped(s->node) && !describes_server(r->op))
        error = r->is_forwarded ? ETCD_NO_LEADER : ETCD_STOPPED;
    r->service = s;
    r->began_ns = r->caller != NULL ? coarse_now_ns() : 0;
    traffic_begin(r);
    r->node.guard = r->caller != NULL ? &service_guard : NULL;
    chain_init(&r->node.response);
    if (error != ETCD_OK) {
        service_refuse(r, error);
        return;
    }
    error = service_permit(s, r);
    if (service_count_request(r) != ETCD_OK) {
        service_refuse(r, ETCD_OVER_LIMIT);
        return;
    }
    if (error == ETCD_OK && changes_store(r) && node_is_standby(s->node))
        error = ETCD_NO_LEADER;
    if (s->mirror != NULL && service_mirror_takes(r, error))
        return;
    if (error == ETCD_OK && is_shed(s, r))
        service_refuse(r, ETCD_TOO_MANY_REQUESTS);
    else if (s->router != NULL)
        route_submit(s->router, r, error);
    else if (error == ETCD_OK)
        service_carry_out(r);
    else
        service_refuse(r,
                       service_is_ready(s) ? error : service_withhold_denial(r, error));
}

/* The calling thread serves all databases.  Its sink also tells a crash whose request it was. */
static __attribute__((noinline)) void
submit_to_guest(struct service *s, struct service_request *r)
{
    const struct log_sink *sink = log_set_sink(s->sink);
    struct trace *trace = r->caller != NULL ? r->caller->trace : NULL;

    if (trace != NULL)
        snprintf(trace->database, sizeof trace->database, "%s", s->options.database);
    submit(s, r);
    log_set_sink(sink);
}

void
service_submit(struct service *s, struct service_request *r)
{
    if (s->options.is_guest)
        submit_to_guest(s, r);
    else
        submit(s, r);
}

struct service_waiter {
    struct mutex lock;
    struct condition changed;
    bool is_answered; /* [lock] */
};

static void
wake_waiter(struct service_request *r)
{
    struct service_waiter *w = r->waiter;

    mutex_lock(&w->lock);
    w->is_answered = true;
    condition_signal(&w->changed);
    mutex_unlock(&w->lock);
}

void
service_submit_and_wait(struct service *s, struct service_request *r)
{
    struct service_waiter w = {0};

    mutex_init(&w.lock);
    condition_init(&w.changed);
    r->waiter = &w;
    r->done = wake_waiter;
    service_submit(s, r);
    mutex_lock(&w.lock);
    while (!w.is_answered)
        condition_wait(&w.changed, &w.lock);
    mutex_unlock(&w.lock);
    r->waiter = NULL;
    condition_destroy(&w.changed);
    mutex_destroy(&w.lock);
}
