/*
 * request_int.h - classifies requests, and answers lists of them. Uses no node state.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_REQUEST_INT_H
#define NODE_REQUEST_INT_H

#include "node/core/core_int.h"

/* Requests that only the node makes, beyond enum node_op. */
enum {
    NODE_INTERNAL = 100,
    NODE_INTERNAL_EXPIRE = NODE_INTERNAL,
    NODE_INTERNAL_REMAINDERS,
    NODE_INTERNAL_COUNT,
    NODE_INTERNAL_RECEIPTS,
    NODE_INTERNAL_MODULES,
    NODE_INTERNAL_FREEZE
};

/* True if it may be slow, so a polling thread leaves it to a worker. */
bool request_is_heavy(const struct node_request *r);
/* True if it may create a revision. */
bool request_needs_revision(const struct node_request *r);
/* True if NOSPACE refuses it, even when its put is in a branch that would not run. */
bool request_needs_space(const struct node_request *r);
/* True if CORRUPT refuses it. Reads, keepalives and alarms still work, as in etcd. */
bool request_changes_data(const struct node_request *r);
/* True if it may write, and is not the server's own work, a login, a keepalive or an alarm. */
bool request_is_client_write(const struct node_request *r);
/* True if its response is valid only while this server leads. */
bool request_needs_proof(const struct node_request *r);
/* True if it judges leases by the time of its arrival. */
static inline bool
request_counts_from_arrival(const struct node_request *r)
{
    return r->op == NODE_LEASE_KEEPALIVE || (int)r->op == NODE_INTERNAL_EXPIRE;
}

/* True if it concerns only this server's engine, so that a follower evaluates it too. */
bool request_is_local(const struct node_request *r);
/* True if such requests are evaluated. A single server must lead for that. */
bool request_local_is_taken(const struct core *c);

/* Returns the key that its evaluation reads first, or an empty one. */
struct t4_slice request_first_key(const struct node_request *r);

/* For an evaluation outside the commit role, which is the one that checks leases. */
extern const struct txn_leases request_any_lease;
/* Evaluates a put, a delete or a transaction into its response. */
enum etcd_error request_evaluate_keys(struct node_request *r, struct txn *t);
/* Adds an alarm to the response. */
void request_list_alarm(struct node_request *r, uint64_t member, int32_t kind);

/* Answers a list of requests. An error discards their prepared responses. */
void request_answer_all(struct node_request *r, enum etcd_error error);

/* A revocation that has deleted some keys cannot be refused any more: the lease will end. */
static inline enum etcd_error
request_outcome(const struct node_request *r, enum etcd_error error)
{
    return error != ETCD_OK && r->op == NODE_LEASE_REVOKE && r->lease.is_ending
               ? ETCD_TIMEOUT
               : error;
}

#endif
