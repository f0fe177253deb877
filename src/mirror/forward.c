/*
 * forward.c - sends clients' writes to etcd, and makes reads wait for etcd's revision.
 *
 *   a read    PROBE -> CATCH_UP -> runs here
 *   a write   [PROBE -> CATCH_UP ->] PERMIT -> SEND -> SENT -> APPLY -> FINISH
 *
 * A probe asks etcd for its revision and the version of its users.  One probe serves all
 * requests that arrived before it started.  etcd sees only the mirror's user, so with
 * authentication a write needs a probe too: we check its permission against current users.
 *
 * Invariant: a write runs again, in etcd or here, only if etcd has certainly refused it.
 *
 * Threads: the dispatcher owns all tickets.  The receiver only waits for gRPC.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/memory.h"
#include "format/wire/fields.h"
#include "mirror/mirror_int.h"

#define TICK_NS (50 * MILLISECOND)
#define PATIENCE_NS (60 * SECOND)
#define OUTAGE_NS (7 * SECOND) /* etcd's request timeout */

enum step { ARRIVED, PROBE, CATCH_UP, PERMIT, SEND, SENT, APPLY, FINISH, DONE };

struct ticket {
    struct ticket *next;
    struct forwarder *owner;
    struct service_request *request;
    enum mirror_way way;
    enum step step;
    _Atomic bool is_busy; /* `call` or `local` is running */
    uint64_t arrived_ns, deadline_ns, retry_ns, charge;
    uint64_t probe, users_version; /* what it waits for */
    int64_t revision;              /* likewise */
    struct client_call call;
    struct node_request local;
    struct mirror_change change;
    struct mirror_lease lease;
};

struct probe {
    uint64_t started, completed, wanted; /* serial numbers */
    size_t n_calls;
    struct client_call call[2];
    _Atomic bool is_busy[2];
    int64_t floor, revision; /* ours when it started, and etcd's */
    uint64_t users_version, retry_ns;
};

struct forwarder {
    struct mirror *mirror;
    struct thread dispatcher, receiver;
    _Atomic uint64_t charged;

    /* [mirror.lock] */
    struct ticket *inbox, **inbox_end;
    struct condition called;
    uint32_t n_running; /* calls that the receiver has not seen yet */
    bool has_stopped, is_closed;

    /* [dispatcher] */
    struct ticket *tickets, **end;
    struct line line;
    bool needs_login;
    uint32_t n_calls; /* that have not been ended */
    struct probe probe;
    struct buffer bytes;
    uint64_t now;
};

/* --- calls -------------------------------------------------------------------------- */

static bool
is_usable(const struct forwarder *f)
{
    return f->line.client != NULL && !f->needs_login && f->mirror->hook.is_connected &&
           f->line.session == f->mirror->session;
}

static bool
must_cancel(const struct forwarder *f)
{
    return f->mirror->stopping || f->line.session != f->mirror->session;
}

/* Blocking calls use the queue, so the receiver must be idle. */
static void
reconnect(struct forwarder *f)
{
    struct mirror *m = f->mirror;
    uint64_t session = m->session;
    struct response_header header;
    struct error error = {0};

    if (is_usable(f) || f->n_calls > 0 || !m->hook.is_connected || mirror_is_over(m))
        return;
    f->needs_login = false;
    if (line_open(m, &f->line, session, &error) != T4_OK ||
        mirror_check(m, f->line.client, &header, &error) != T4_OK)
        mirror_session_failed(m, &f->line, &error);
}

static void
start_call(struct forwarder *f, struct client_call *call, _Atomic bool *is_busy,
           const char *method, struct t4_slice message, uint64_t timeout_ns)
{
    *is_busy = true;
    call->tag = (void *)is_busy;
    f->n_calls++;
    mutex_lock(&f->mirror->lock);
    f->n_running++;
    condition_signal(&f->called);
    mutex_unlock(&f->mirror->lock);
    client_call_start(f->line.client, client_method(f->line.client, method), message,
                      timeout_ns, call);
}

struct response {
    int code;
    struct error error;
    bool is_from_etcd; /* the error; otherwise the outcome is unknown */
    bool token_expired;
    struct response_header header;
    char text[512];       /* of the error, to pass it on unchanged */
    struct t4_slice body; /* after the header; valid until the next call */
};

static void
end_call(struct forwarder *f, struct client_call *call, struct response *out)
{
    struct byte_reader in;
    struct wire_field first;

    *out = (struct response){0};
    out->code = client_call_code(call, &out->error);
    if (out->code != 0)
        snprintf(out->text, sizeof out->text, "%s",
                 client_wire_text(call->client, &out->error));
    buffer_clear(&f->bytes);
    client_call_response(call, &f->bytes);
    client_call_end(call);
    f->n_calls--;
    in = reader_of(buffer_slice(&f->bytes));
    if (out->code == 0 &&
        (!wire_next_field(&in, &first) || !wire_read_header(first.bytes, &out->header) ||
         out->header.cluster_id != f->mirror->etcd)) {
        out->code = CODE_UNAVAILABLE;
        error_set(&out->error, T4_E_UNAVAILABLE,
                  "a response is malformed, or from another cluster");
    }
    if (out->code == 0) {
        out->body = slice_of(in.next, reader_left(&in));
        mirror_heard(f->mirror, out->header.revision);
        return;
    }
    out->is_from_etcd = out->code == CODE_RESOURCE_EXHAUSTED ||
                        slice_has_prefix(slice_str(out->text), slice_str("etcdserver:"));
    out->token_expired = client_needs_login(out->error.message);
    f->needs_login |= out->token_expired;
    if (out->code == CODE_UNAVAILABLE && !out->is_from_etcd)
        mirror_session_failed(f->mirror, &f->line, &out->error);
}

static void *
receiver_main(void *arg)
{
    struct forwarder *f = arg;
    struct mirror *m = f->mirror;

    mutex_lock(&m->lock);
    while (!f->is_closed) {
        struct client_call *call;

        if (f->n_running == 0) {
            condition_wait(&f->called, &m->lock);
            continue;
        }
        mutex_unlock(&m->lock);
        call = client_queue_next(f->line.queue, CLIENT_FOREVER);
        mutex_lock(&m->lock);
        f->n_running--;
        *(_Atomic bool *)call->tag = false;
        m->has_advanced = true;
        condition_signal(&m->advanced);
    }
    mutex_unlock(&m->lock);
    return NULL;
}

/* --- probes ------------------------------------------------------------------------- */

/* Asking costs etcd a log entry, so we skip it where authentication is not in use. */
static bool
checks_users(const struct mirror *m)
{
    return m->has_exact_users && (m->users_version != NO_USERS || m->set->user != NULL);
}

static void
start_probe(struct forwarder *f)
{
    static const uint8_t count_key_zero[] = {0x0a, 0x01, 0x00, 0x48, 0x01};
    struct probe *p = &f->probe;

    if (p->n_calls > 0 || p->wanted <= p->completed || f->now < p->retry_ns ||
        !is_usable(f) || mirror_is_over(f->mirror))
        return;
    p->started++;
    p->floor = f->mirror->applied;
    p->n_calls = checks_users(f->mirror) ? 2 : 1;
    start_call(f, &p->call[0], &p->is_busy[0], "/etcdserverpb.KV/Range",
               slice_of(count_key_zero, sizeof count_key_zero), REMOTE_TIMEOUT_NS);
    if (p->n_calls > 1)
        start_call(f, &p->call[1], &p->is_busy[1], "/etcdserverpb.Auth/AuthStatus",
                   slice_str(""), REMOTE_TIMEOUT_NS);
}

static void
end_probe(struct forwarder *f)
{
    struct probe *p = &f->probe;
    struct response range, users = {0};

    for (size_t i = 0; i < p->n_calls && must_cancel(f); i++)
        client_call_cancel(&p->call[i]);
    if (p->n_calls == 0 || p->is_busy[0] || p->is_busy[1])
        return;
    end_call(f, &p->call[0], &range);
    if (p->n_calls > 1)
        end_call(f, &p->call[1], &users);
    p->n_calls = 0;
    if (range.code != 0 || users.code != 0 || range.header.revision < p->floor ||
        must_cancel(f)) {
        p->retry_ns = f->now + TICK_NS;
        return;
    }
    p->completed = p->started;
    p->revision = range.header.revision;
    p->users_version = exact_users_version(
        wire_find_field(users.body, PB_AUTH_STATUS_RESPONSE_AUTH_REVISION).v,
        wire_find_field(users.body, PB_AUTH_STATUS_RESPONSE_ENABLED).v != 0);
    if (p->users_version > f->mirror->users_version)
        mirror_wake_all(f->mirror); /* the upkeep thread copies them */
}

/* --- work in the node --------------------------------------------------------------- */

static void
local_done(struct node_request *r)
{
    struct ticket *t = container_of(r, struct ticket, local);
    struct mirror *m = t->owner->mirror;

    t->is_busy = false;
    mirror_wake_forwarder(m);
}

static void
submit_local(struct ticket *t)
{
    t->is_busy = true;
    t->local.done = local_done;
    t->local.origin = origin_of_task("mirror");
    node_submit(t->owner->mirror->node, &t->local);
}

static enum etcd_error
permit_leases(struct node_request *r, struct evaluation *e)
{
    return service_mirror_permit_leases(container_of(r, struct ticket, local)->request,
                                        e);
}

/* --- steps; each returns the next one ----------------------------------------------- */

static enum step
answer(struct ticket *t, enum etcd_error error)
{
    service_mirror_answer(t->request, error);
    return DONE;
}

static enum step
run_here(struct ticket *t)
{
    service_mirror_run_here(t->request);
    return DONE;
}

static bool
runs_in_etcd(const struct ticket *t)
{
    return t->way == WAY_WRITE || t->way == WAY_REPEAT;
}

static enum step
arrive(struct forwarder *f, struct ticket *t)
{
    if (f->now < t->retry_ns || !is_usable(f) ||
        (runs_in_etcd(t) && f->mirror->holds_writes))
        return ARRIVED;
    if (runs_in_etcd(t) && !checks_users(f->mirror) &&
        !t->request->node.admit_reads_leases)
        return CATCH_UP;
    t->probe = f->probe.wanted = f->probe.started + 1;
    return PROBE;
}

static enum step
await_probe(const struct probe *p, struct ticket *t)
{
    if (p->completed < t->probe)
        return PROBE;
    t->revision = p->revision;
    t->users_version = p->users_version;
    return CATCH_UP;
}

static enum step
catch_up(const struct mirror *m, struct ticket *t)
{
    struct service_request *r = t->request;

    if (m->users_version < t->users_version)
        return CATCH_UP;
    if (service_mirror_permit(r) != ETCD_OK)
        return answer(t, r->node.error);
    if ((t->way == WAY_READ || r->node.admit_reads_leases) && m->applied < t->revision)
        return CATCH_UP;
    if (!runs_in_etcd(t))
        return run_here(t);
    t->local = (struct node_request){NODE_BARRIER, .admit = permit_leases};
    if (r->node.admit_reads_leases)
        submit_local(t);
    return PERMIT;
}

static enum step
send_request(struct forwarder *f, struct ticket *t)
{
    struct chain message;
    const char *method;

    /* After a wait, the permission needs another check. */
    if (!is_usable(f) || f->mirror->holds_writes) {
        t->retry_ns = f->now + TICK_NS;
        return ARRIVED;
    }
    chain_init(&message);
    method = service_mirror_encode(t->request, &message);
    buffer_clear(&f->bytes);
    chain_copy(&message, buffer_reserve(&f->bytes, message.length + 1));
    start_call(f, &t->call, &t->is_busy, method, slice_of(f->bytes.data, message.length),
               t->deadline_ns - f->now);
    chain_free(&message);
    return SENT;
}

static enum etcd_error
error_of(struct ticket *t, const struct response *r)
{
    for (enum etcd_error e = ETCD_OK + 1; e < ETCD_ERROR_COUNT; e++)
        if (strcmp(r->text, etcd_error_text(e)) == 0)
            return e;
    if (!r->is_from_etcd || t->request->node.failure == NULL)
        return ETCD_TIMEOUT; /* to etcd's clients, this means an unknown outcome */
    return failure_set(t->request->node.failure, (enum failure_code)r->code, "%s",
                       r->text);
}

static enum step
receive(struct forwarder *f, struct ticket *t)
{
    struct service_request *r = t->request;
    struct response_header header;
    struct response response;
    enum etcd_error error;

    end_call(f, &t->call, &response);
    error = response.code != 0 ? error_of(t, &response) : ETCD_OK;
    /* A fenced etcd still answers keepalives, but after the promotion they do not count. */
    if (response.token_expired || error == ETCD_CORRUPT ||
        (t->way == WAY_REPEAT && (f->mirror->holds_writes || error == ETCD_TIMEOUT))) {
        t->retry_ns = f->now + TICK_NS;
        return ARRIVED;
    }
    if (error != ETCD_OK)
        return answer(t, error);
    node_header(f->mirror->node, &header);
    if (t->way == WAY_WRITE)
        t->revision = header.revision = response.header.revision;
    wire_header_field(&r->node.response, PB_HEADER, &header);
    chain_append(&r->node.response, response.body.data, response.body.len);
    if (r->op == SERVICE_LEASE_GRANT) {
        t->lease = (struct mirror_lease){
            (int64_t)wire_find_field(response.body, PB_LEASE_GRANT_RESPONSE_ID).v,
            (int64_t)wire_find_field(response.body, PB_LEASE_GRANT_RESPONSE_TTL).v};
        t->change = (struct mirror_change){.leases = &t->lease, .n_leases = 1};
    } else if (r->op == SERVICE_LEASE_REVOKE) {
        t->lease = (struct mirror_lease){r->node.lease.id, 0};
        t->change = (struct mirror_change){.leases = &t->lease, .n_leases = 1};
    } else if (r->op == SERVICE_COMPACT) {
        t->change.compact_to = r->node.compact.revision;
    }
    return t->way == WAY_WRITE ? APPLY : answer(t, ETCD_OK);
}

static bool
is_overdue(const struct forwarder *f, const struct ticket *t)
{
    return f->now >= t->deadline_ns ||
           (!f->mirror->hook.is_connected &&
            (t->way == WAY_USERS || f->now - t->arrived_ns >= OUTAGE_NS));
}

/* A forced promotion may leave the write behind in etcd. */
static enum step
await_apply(struct forwarder *f, struct ticket *t)
{
    bool is_over = mirror_is_over(f->mirror);

    if (f->mirror->applied < t->revision || f->mirror->stopping)
        return is_over || is_overdue(f, t) ? answer(t, ETCD_TIMEOUT) : APPLY;
    t->local = (struct node_request){NODE_MIRROR, .mirror = &t->change,
                                     .object_durable = t->request->object_durable};
    if (t->change.n_leases > 0 || t->change.compact_to > 0 || t->local.object_durable)
        submit_local(t);
    return FINISH;
}

/* A promotion with a fence has copied the change itself. */
static enum step
finish(struct mirror *m, struct ticket *t)
{
    bool is_here = t->local.error == ETCD_OK ||
                   (t->local.error == ETCD_NOT_LEADER &&
                    node_mirror_record(m->node).phase == MIRROR_PROMOTED);

    return answer(t, is_here ? ETCD_OK : ETCD_TIMEOUT);
}

static enum step
next_step(struct forwarder *f, struct ticket *t)
{
    struct mirror *m = f->mirror;

    if (t->is_busy) {
        if (t->step == SENT &&
            (must_cancel(f) || (t->way == WAY_REPEAT && m->hook.is_promoted)))
            client_call_cancel(&t->call);
        return t->step;
    }
    if (t->step < SENT && m->stopping)
        return answer(t, ETCD_STOPPED);
    if (t->step < SENT && is_overdue(f, t))
        return t->way == WAY_USERS ? run_here(t) : answer(t, ETCD_MIRROR_BEHIND);
    if (t->step < SENT && m->hook.is_promoted)
        return run_here(t);
    switch (t->step) {
    case ARRIVED: return arrive(f, t);
    case PROBE: return await_probe(&f->probe, t);
    case CATCH_UP: return catch_up(m, t);
    case PERMIT: return t->local.error == ETCD_OK ? SEND : answer(t, t->local.error);
    case SEND: return send_request(f, t);
    case SENT: return receive(f, t);
    case APPLY: return await_apply(f, t);
    case FINISH: return finish(m, t);
    case DONE: break;
    }
    return DONE;
}

/* --- the dispatcher ----------------------------------------------------------------- */

static void
advance_all(struct forwarder *f)
{
    for (f->end = &f->tickets; *f->end != NULL;) {
        struct ticket *t = *f->end;
        enum step before = t->step;

        t->step = next_step(f, t);
        if (t->step == DONE) {
            *f->end = t->next;
            f->charged -= t->charge;
            mem_free(t);
        } else if (t->step == before) {
            f->end = &t->next;
        }
    }
}

/* Returns false when nothing is left, and nothing more will come. */
static bool
wait_for_work(struct forwarder *f)
{
    struct mirror *m = f->mirror;
    bool is_open;

    mutex_lock(&m->lock);
    if (!m->has_advanced)
        condition_wait_for(&m->advanced, &m->lock,
                           f->tickets != NULL || mirror_is_over(m) ? TICK_NS
                                                                   : PATIENCE_NS);
    m->has_advanced = false;
    *f->end = f->inbox;
    f->inbox = NULL;
    f->inbox_end = &f->inbox;
    is_open = !mirror_is_over(m) || f->tickets != NULL || f->n_calls > 0;
    f->is_closed = !is_open;
    f->has_stopped = m->stopping || f->is_closed;
    if (f->has_stopped)
        condition_broadcast(&f->called);
    mutex_unlock(&m->lock);
    return is_open;
}

static void *
dispatcher_main(void *arg)
{
    struct forwarder *f = arg;

    while (wait_for_work(f)) {
        reconnect(f);
        f->now = mirror_now(f->mirror);
        end_probe(f);
        advance_all(f);
        start_probe(f);
    }
    line_close(&f->line);
    return NULL;
}

void
forwarder_submit(struct forwarder *f, struct service_request *r, enum mirror_way way)
{
    struct mirror *m = f->mirror;
    struct ticket *t = mem_alloc(sizeof *t);
    bool is_closed, is_full;

    *t = (struct ticket){.owner = f,
                         .request = r,
                         .way = way,
                         .arrived_ns = mirror_now(m),
                         .charge = sizeof *t + r->bytes};
    t->deadline_ns = t->arrived_ns + PATIENCE_NS;
    if (r->deadline_ns != 0 && r->deadline_ns < t->deadline_ns)
        t->deadline_ns = r->deadline_ns;
    mutex_lock(&m->lock);
    is_closed = f->is_closed;
    is_full = f->charged >= node_options_of(m->node)->backlog_bytes;
    if (!is_closed && !is_full) {
        f->charged += t->charge;
        *f->inbox_end = t;
        f->inbox_end = &t->next;
        m->has_advanced = true;
        condition_signal(&m->advanced);
        t = NULL;
    }
    mutex_unlock(&m->lock);
    if (is_closed && !m->stopping)
        service_mirror_run_here(r);
    else if (is_closed || is_full)
        service_mirror_answer(r, is_closed ? ETCD_STOPPED : ETCD_BACKLOG_FULL);
    mem_free(t);
}

struct forwarder *
forwarder_start(struct mirror *m)
{
    struct forwarder *f = mem_zalloc(sizeof *f);

    f->mirror = m;
    f->inbox_end = &f->inbox;
    f->end = &f->tickets;
    f->line.queue = client_queue_new();
    condition_init(&f->called);
    thread_start(&f->dispatcher, "t4-mirror-send", dispatcher_main, f);
    thread_start(&f->receiver, "t4-mirror-recv", receiver_main, f);
    return f;
}

void
forwarder_stop(struct forwarder *f)
{
    mutex_lock(&f->mirror->lock);
    while (!f->has_stopped)
        condition_wait(&f->called, &f->mirror->lock);
    mutex_unlock(&f->mirror->lock);
}

void
forwarder_join(struct forwarder *f)
{
    thread_join(&f->dispatcher);
    thread_join(&f->receiver);
}

void
forwarder_free(struct forwarder *f)
{
    client_queue_free(f->line.queue);
    condition_destroy(&f->called);
    buffer_free(&f->bytes);
    mem_free(f);
}
