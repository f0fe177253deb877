/*
 * operation_int.h - the properties of a request, from its row in the table of service.c.
 *
 * An operation without flags is handled in the safest way: the leader runs it at most once,
 * and the audit log records it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVICE_OPERATION_INT_H
#define SERVICE_OPERATION_INT_H

#include "service/mirror.h"

enum operation_flag {
    OP_READ_ONLY = 1 << 0, /* audited only with --audit-reads, or if it is refused */
    OP_ALWAYS_AUDITED = 1 << 1,
    OP_READS_KEYS = 1 << 2, /* on a mirror: here, and after etcd if it is linearizable */
    OP_LOCAL = 1 << 3,      /* a follower runs it itself */
    OP_THEN_LEADER =
        1 << 4, /* and then the leader, which has the calls that we forwarded */
    OP_EACH_SERVER = 1 << 5,   /* and then every other server, for itself */
    OP_NO_CATCH_UP = 1 << 6,   /* a follower need not catch up before it answers */
    OP_KEYS_ONLY = 1 << 7,     /* a follower that has its revision has all its effects */
    OP_IF_DIVERGED = 1 << 8,   /* a server with wrong data still answers it */
    OP_SIZE_LIMIT = 1 << 9,    /* etcd's limit on the size of log entries applies */
    OP_NEEDS_CALLER = 1 << 10, /* see service_needs_caller() */
    OP_IN_LOG = 1 << 11        /* whatever it changes is in its log entry */
};

/* OP_LOCAL needs r->service. */
bool operation_is(const struct service_request *r, enum operation_flag flag);
/* If it is OP_IN_LOG. */
enum node_op operation_in_node(enum service_op op);
/* Unless it is OP_READS_KEYS. */
enum mirror_way operation_on_mirror(enum service_op op);

#endif
