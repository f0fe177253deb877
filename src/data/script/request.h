/*
 * request.h - the requests of t4.v1.Script, independent of any transport.
 *
 * The members mean the same as the fields in proto/t4pb/script.proto.  Slices and arrays
 * are borrowed until the request is answered.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SCRIPT_REQUEST_H
#define SCRIPT_REQUEST_H

#include "base/slice.h"

#define RECEIPT_PREFIX "call/" /* of the records in receipt.h */

#define IDEMPOTENCY_KEY_MAX 256u
#define TXN_REPLAYED_FIELD 1000 /* marks a TxnResponse that comes from a receipt */

/* Asked like T4_ACCESS_READ, with a module's name as the key: may the caller use it? */
#define SCRIPT_ACCESS_MODULE 0x10000u
/* Added to an access that is only a question, so that the audit log gets no refusal. */
#define SCRIPT_ACCESS_QUESTION 0x20000u

/* Makes a transaction as safe to repeat as a call with an idempotency key. */
struct idempotency {
    struct t4_slice key;
    struct t4_slice digest; /* of the request */
};

enum script_op {
    SCRIPT_CALL,
    SCRIPT_LOAD,
    SCRIPT_LIST,
    SCRIPT_GET,
    SCRIPT_ROLLBACK,
    SCRIPT_REMOVE,
    SCRIPT_SET_TRIGGER,
    SCRIPT_LOADS,
    SCRIPT_ROLLBACK_LOAD,
    SCRIPT_ERRORS,
    SCRIPT_RUNNING,
    SCRIPT_KILL
};

static inline bool
script_op_only_reads(enum script_op op)
{
    return op == SCRIPT_LIST || op == SCRIPT_GET || op == SCRIPT_RUNNING ||
           op == SCRIPT_LOADS || op == SCRIPT_ERRORS;
}

/* These numbers are stored. */
enum trigger_mode { TRIGGER_ON, TRIGGER_OFF, TRIGGER_LOG_ONLY };

struct script_request {
    enum script_op op;
    int32_t mode; /* SET_TRIGGER: enum trigger_mode, unchecked until validated */
    struct t4_slice name;
    const struct t4_slice *strings; /* CALL: further arguments; LOAD: the sources */
    size_t n_strings;
    int64_t number;      /* the version, the expected version, the load or the id */
    bool prune;          /* LOAD */
    uint64_t if_version; /* CALL, ROLLBACK, REMOVE */
    /* CALL */
    int64_t if_revision;
    struct t4_slice source; /* of a dry run: the module to try */
    struct t4_slice json, idempotency_key;
    bool serializable, inline_failure;
    bool may_wait; /* this run may answer with a Wait instead of a result */
    uint64_t wait_ms;
};

#endif
