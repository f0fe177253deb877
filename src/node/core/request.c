/*
 * request.c - classifies requests, and answers lists of them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/core/request_int.h"

#include "data/accounts/signers.h"
#include "format/wire/fields.h"
#include "node/evaluation/scripting_int.h"

bool
request_is_heavy(const struct node_request *r)
{
    switch ((int)r->op) {
    case NODE_PUT:
    case NODE_COMPACT:
    case NODE_BARRIER:
    case NODE_ALARM:
    case NODE_DEFRAGMENT:
    case NODE_LEASE_GRANT:
    case NODE_LEASE_KEEPALIVE: return false;
    case NODE_DELETE_RANGE: return !range_is_single(r->delete_range.range_end);
    case NODE_TXN: return txn_is_heavy(&r->txn) || txn_is_nested(&r->txn);
    case NODE_SCRIPT: return !r->task->is_light;
    case NODE_LEASE_TIME_TO_LIVE: return r->lease.keys;
    default: return true;
    }
}

bool
request_needs_revision(const struct node_request *r)
{
    return r->op == NODE_PUT || r->op == NODE_DELETE_RANGE || r->op == NODE_TXN ||
           (r->op == NODE_SCRIPT && r->script.op == SCRIPT_CALL) ||
           r->op == NODE_LEASE_REVOKE || (int)r->op == NODE_INTERNAL_EXPIRE;
}

bool
request_needs_space(const struct node_request *r)
{
    return r->op == NODE_PUT || r->op == NODE_LEASE_GRANT || r->op == NODE_MARK ||
           (r->op == NODE_TXN && txn_has_put(&r->txn));
}

bool
request_changes_data(const struct node_request *r)
{
    return request_needs_revision(r) || r->op == NODE_COMPACT || r->op == NODE_MARK ||
           r->op == NODE_UNMARK || r->op == NODE_FORGET || r->op == NODE_LEASE_GRANT ||
           (int)r->op == NODE_INTERNAL_RECEIPTS || (int)r->op == NODE_INTERNAL_MODULES;
}

bool
request_is_client_write(const struct node_request *r)
{
    if (r->origin.via == VIA_NONE || r->origin.via == VIA_SERVER)
        return false;
    switch ((int)r->op) {
    case NODE_TXN: return r->record != NULL || !txn_is_read_only(&r->txn);
    case NODE_SCRIPT: return !script_op_only_reads(r->script.op);
    case NODE_ACCOUNTS:
        return r->accounts.op >= ACCOUNTS_ENABLE &&
               !accounts_request_adds_signer(&r->accounts);
    default: return request_changes_data(r);
    }
}

bool
request_needs_proof(const struct node_request *r)
{
    return r->op == NODE_LEASE_KEEPALIVE || r->op == NODE_LEASE_TIME_TO_LIVE ||
           r->op == NODE_LEASE_LEASES || r->op == NODE_ACCOUNTS || r->op == NODE_SCRIPT ||
           (r->op == NODE_ALARM && r->alarm.action == NODE_ALARM_GET);
}

bool
request_is_local(const struct node_request *r)
{
    return r->op == NODE_DEFRAGMENT || (int)r->op == NODE_INTERNAL_FREEZE;
}

bool
request_local_is_taken(const struct core *c)
{
    return c->member != NULL || c->follows || atomic_load(&c->leading);
}

struct t4_slice
request_first_key(const struct node_request *r)
{
    if (r->op == NODE_PUT)
        return r->put.key;
    if (r->op == NODE_DELETE_RANGE)
        return r->delete_range.key;
    if (r->op == NODE_TXN && r->txn.n_compare > 0)
        return r->txn.compare[0].key;
    return slice_of("", 0);
}

static bool
is_any_lease(void *, int64_t)
{
    return true;
}

const struct txn_leases request_any_lease = {is_any_lease, NULL};

enum etcd_error
request_evaluate_keys(struct node_request *r, struct txn *t)
{
    switch (r->op) {
    case NODE_PUT: return txn_put(t, &r->put, &r->response);
    case NODE_DELETE_RANGE: return txn_delete_range(t, &r->delete_range, &r->response);
    default: return txn_txn(t, &r->txn, &r->response);
    }
}

void
request_list_alarm(struct node_request *r, uint64_t member, int32_t kind)
{
    struct chain one;

    chain_init(&one);
    wire_varint_field(&one, PB_ALARM_MEMBER_MEMBER_ID, member);
    wire_varint_field(&one, PB_ALARM_MEMBER_ALARM, (uint64_t)(int64_t)kind);
    wire_message_field(&r->response, PB_ALARM_RESPONSE_ALARMS, &one);
}

void
request_answer_all(struct node_request *r, enum etcd_error error)
{
    while (r != NULL) {
        /* Read this first: done() may free the request. */
        struct node_request *next = r->next;

        if (error != ETCD_OK)
            chain_free(&r->response);
        r->error = request_outcome(r, error);
        r->done(r);
        r = next;
    }
}
