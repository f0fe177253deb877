/*
 * usage.c - decides which account a request is charged to.  See base/usage/README.md.
 *
 * Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/usage/usage.h"

#include "base/env/coarse.h"
#include "base/usage/guests.h"
#include "service/operation_int.h"
#include "service/service_int.h"

/* Takes over the reference, and returns what the caller's slot has afterwards. */
static struct usage_account *
keep(struct usage_account *_Atomic const *slot, struct usage_account *a)
{
    struct usage_account *first = NULL;

    if (atomic_compare_exchange_strong((struct usage_account * _Atomic *)(uintptr_t)slot,
                                       &first, a))
        return a;
    usage_account_unref(a);
    return first;
}

/* A connection that carries several guests or users, as a proxy's does, keeps only the first. */
struct usage_account *
service_address_account(const struct service *s, const struct caller *c)
{
    struct usage_account *a;

    if (c == NULL)
        return usage_local(node_usage(s->node));
    a = usage_of_address(s->clients, c->peer);
    if (a != NULL || (a = c->address) != NULL)
        return a;
    return keep(&c->address, usage_address_get(s->clients, c->peer));
}

struct usage_account *
service_user_account(const struct service *s, const struct caller *c,
                     struct t4_slice name)
{
    struct usage_account *a = usage_of_user(s->clients, c->peer, name);

    if (a != NULL || (a = c->account) != NULL)
        return a;
    return keep(&c->account, usage_account_get(s->clients, USAGE_USER, name));
}

/* True if they only delete, but for one read of `key`. */
static bool
only_delete(const struct operation *o, uint32_t n, struct t4_slice key)
{
    bool has_read = false;

    for (; n > 0; n--, o++) {
        if (o->kind == OPERATION_DELETE_RANGE)
            continue;
        if (has_read || o->kind != OPERATION_RANGE ||
            !range_is_single(o->range.range_end) || !slice_equal(o->range.key, key))
            return false;
        has_read = true;
    }
    return true;
}

/* Kubernetes deletes a key if it is unchanged, and reads it otherwise. */
static __attribute__((noinline)) bool
is_deletion(const struct txn_request *t)
{
    for (const struct operation *o = t->success; o < t->success + t->n_success; o++)
        if (o->kind == OPERATION_DELETE_RANGE)
            return only_delete(t->success, t->n_success, o->delete_range.key) &&
                   only_delete(t->failure, t->n_failure, o->delete_range.key);
    return false;
}

/* No quota may cost a client its leases, or keep it from giving something back. */
static bool
is_exempt(const struct service_request *r)
{
    switch (r->op) {
    case SERVICE_DESCRIBE: /* commands send it first, to check what they have reached */
    case SERVICE_LEASE_KEEPALIVE:
    case SERVICE_LEASE_REVOKE:
    case SERVICE_DELETE_RANGE: return true;
    case SERVICE_TXN: return is_deletion(&r->node.txn);
    case SERVICE_REST: return r->rest.is_exempt;
    default: return false;
    }
}

static void
leave_flight(struct service_request *r)
{
    usage_release_bytes(r->service->clients, r->bytes);
    r->done = r->guest_done;
    r->done(r);
}

/*
 * With authentication on, only users count.  Otherwise anybody who can name the database
 * could use up its limits.
 */
static __attribute__((noinline)) enum etcd_error
admit_to_guest(struct service_request *r)
{
    struct usage_account *a = r->node.account;
    uint32_t bytes = operation_is(r, OP_READ_ONLY) ? 0 : r->bytes;

    if (r->caller == NULL || r->op == SERVICE_AUTHENTICATE ||
        (usage_account_kind(a) == USAGE_ADDRESS &&
         node_auth_is_enabled(r->service->node)))
        return ETCD_OK;
    r->node.refusal = usage_admit_connection(a, r->caller->peer);
    if (r->node.refusal == NULL && is_exempt(r))
        return ETCD_OK;
    if (r->node.refusal == NULL)
        r->node.refusal = usage_admit_rate(a, coarse_now_ns());
    if (r->node.refusal == NULL)
        r->node.refusal = usage_admit_bytes(a, bytes);
    if (r->node.refusal != NULL)
        return ETCD_OVER_LIMIT;
    if (bytes > 0) {
        r->guest_done = r->done;
        r->done = leave_flight;
    }
    return ETCD_OK;
}

/*
 * A call counts once, on the server that the client asked, however many steps it takes.  Only
 * the messages of a stream of keepalives or watches count one by one.  A login may precede
 * the call, and is charged to the address.
 */
enum etcd_error
service_count_request(struct service_request *r)
{
    struct caller *c = (struct caller *)(uintptr_t)r->caller;

    if (r->is_forwarded || (c != NULL && c->is_counted))
        return ETCD_OK;
    if (c != NULL && r->op != SERVICE_LEASE_KEEPALIVE && r->op != SERVICE_WATCH &&
        r->op != SERVICE_AUTHENTICATE)
        c->is_counted = true;
    if (is_exempt(r))
        usage_spend(r->node.account, USAGE_REQUESTS, 1);
    else if ((r->node.refusal = usage_try_spend(
                  r->node.account, USAGE_REQUESTS, 1,
                  r->began_ns != 0 ? r->began_ns : coarse_now_ns())) != NULL)
        return ETCD_OVER_LIMIT;
    /* Last, so that a user beyond its own quota takes nothing from its database's. */
    return r->service->options.is_guest ? admit_to_guest(r) : ETCD_OK;
}

/* --- the work of one request -------------------------------------------------------- */

/* Examining this many keys takes about a tenth of a second. */
#define WRITE_STEPS_MAX 2000000u
#define READ_STEPS_MAX 32000000u

struct response_cost
service_response_cost(const struct caller *c)
{
    static const struct response_cost costs[] = {
        /* One flat copy, and base64 in a buffer that doubles. */
        [FORM_GATEWAY] = {.copies = 3, .key_bytes = 200},
        /* A tree of JSON values, and a text in which one byte may become six. */
        [FORM_REST] = {.copies = 7, .key_bytes = 1000},
    };

    return costs[c != NULL ? c->form : FORM_PROTOBUF];
}

void
service_begin_budget(struct service_request *r)
{
    bool reads = r->op == SERVICE_RANGE ||
                 (r->op == SERVICE_TXN && txn_is_read_only(&r->node.txn));
    struct budget *b = &r->node.budget;

    *b = (struct budget){.account = r->node.account,
                         .cost = service_response_cost(r->caller)};
    if (r->caller == NULL) /* the program that owns the database can hurt only itself */
        return;
    b->max_steps = reads ? READ_STEPS_MAX : WRITE_STEPS_MAX;
    b->adds_to_unread = !reads;
    if (r->is_forwarded && b->cost.copies < 2) /* the envelope, and the peer's queue */
        b->cost.copies = 2;
    if (r->object_durable) /* it hurries an upload */
        usage_spend(r->node.account, USAGE_BUCKET_REQUESTS, 1);
}

void
service_give_to_worker(struct service_request *r)
{
    const struct usage_refusal *refusal =
        workers_offer(node_workers(r->service->node), &r->job, r->node.account);

    if (refusal != NULL) {
        r->node.refusal = refusal;
        service_refuse(r, ETCD_TOO_MANY_REQUESTS);
    }
}

bool
service_is_orphaned(const struct service_request *r)
{
    return r->caller != NULL && !r->may_keep_thread && r->caller->peer->closed;
}
