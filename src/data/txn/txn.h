/*
 * txn.h - the state machine: checks requests, reads, and turns requests into effects.
 *
 * Evaluation is deterministic.  It depends only on its arguments and on the newest state,
 * seen through a struct mvcc_reader over everything evaluated so far, durable or not.  It
 * collects the effects in a struct txn, and the caller (node/evaluation/apply.c) writes the log entry
 * and the memtable.  Responses are encoded on the way.
 *
 * API threads call txn_validate_*(), which are pure, before a request is queued; the
 * checks are in etcd's order.  Evaluation runs in the commit role, range_read() on any
 * thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef TXN_TXN_H
#define TXN_TXN_H

#include "base/buffer.h"
#include "base/usage/budget.h"
#include "data/mvcc/mvcc.h"
#include "data/txn/request.h"
#include "format/entry.h"
#include "format/wire/encode.h"
#include "format/wire/etcd_error.h"

/* --- checks that need no state ------------------------------------------------------ */

enum etcd_error txn_validate_range(const struct range_request *r);
enum etcd_error txn_validate_put(const struct put_request *r);
enum etcd_error txn_validate_delete_range(const struct delete_range_request *r);
/* max_ops: etcd's --max-txn-ops.  A nested level may use what its parent has left. */
enum etcd_error txn_validate_txn(const struct txn_request *r, uint32_t max_ops);
/* True if no operation can write, in either branch, nested ones included. */
bool txn_is_read_only(const struct txn_request *r);
/* True if it is read-only and all its ranges are serializable. */
bool txn_is_serializable(const struct txn_request *r);
/* True if it contains a transaction. */
bool txn_is_nested(const struct txn_request *r);
/*
 * True if it contains any put, whether or not it will be taken (refused under NOSPACE).
 */
bool txn_has_put(const struct txn_request *r);
/* True if it reads or deletes a range.  That may take long, so a worker evaluates it. */
bool txn_is_heavy(const struct txn_request *r);

/* The error of a request whose budget has run out. */
static inline enum etcd_error
txn_budget_error(const struct budget *b)
{
    return b->refusal != NULL ? ETCD_OVER_LIMIT : ETCD_TOO_MUCH_WORK;
}

/* --- reads -------------------------------------------------------------------------- */

/*
 * Appends a whole RangeResponse to `out`: the header with the given fields, kvs, more and
 * count, by etcd's order of processing.  Reads at r->revision, or at `latest` if that is
 * <= 0.  `max_keys` > 0 limits the work, so that a polling thread can pass a long request
 * on to a worker.  The read stops with *too_long = true and an empty chain after it has
 * read more than that many keys, collected more than that many KiB, or taken that many
 * steps to count the rest.  too_long may be NULL if max_keys is 0.
 * `out` must be empty, and is empty after an error.  `budget` counts the memory of a
 * range, and may be NULL.
 * Errors: OVER_LIMIT; FUTURE_REVISION; READ_FAILED; COMPACTED, by mvcc_compacted(), read
 * here, after the reader's snapshot.  COMPACTED for a read at `latest` means that a
 * compaction overtook the reader: get a newer `latest`, then a new reader, and try again.
 */
enum etcd_error range_read(struct mvcc_reader *reader, const struct range_request *r,
                           int64_t latest, const struct response_header *header,
                           uint32_t max_keys, bool *too_long, struct budget *budget,
                           struct chain *out);

/*
 * The progress of a range that is read in chunks, without a sort and without filters.
 * Start with {.revision = where to read} and pass it from call to call.  Free `next` at
 * the end.
 */
struct range_progress {
    int64_t revision;
    int64_t given; /* keys returned so far */
    int64_t count; /* keys seen so far */
    /* done: the range is read; more: there are keys beyond the limit. */
    bool more, done;
    struct buffer next; /* the key to continue at, or empty */
};
/*
 * Appends RangeResponse.kvs to `out`, which must be empty, until it holds max_bytes or
 * max_keys have been seen.  COMPACTED and READ_FAILED as for range_read(); then `out` is
 * empty.
 */
enum etcd_error range_read_chunk(struct mvcc_reader *reader,
                                 const struct range_request *r, size_t max_bytes,
                                 uint32_t max_keys, struct range_progress *p,
                                 struct chain *out);

/* --- evaluation --------------------------------------------------------------------- */

/* How evaluation asks whether a lease exists.  Called on evaluation's own thread. */
struct txn_leases {
    bool (*exists)(void *arg, int64_t lease);
    void *arg;
};

/* A reusable workspace for evaluation. */
struct txn;
struct txn *txn_new(uint64_t hash_seed);
void txn_delete(struct txn *t);

/*
 * Starts an evaluation, and forgets the last one.  `reader` sees everything evaluated so
 * far.  `revision` is the newest evaluated revision, and `compacted` the newest evaluated
 * compacted revision.  `header` is that of the response; evaluation sets its revision.
 * Keys are read at `revision`.  So any thread can also evaluate a read-only transaction
 * at a published revision, with its own struct txn.
 */
void txn_begin(struct txn *t, struct mvcc_reader *reader, const struct txn_leases *leases,
               int64_t revision, int64_t compacted, const struct response_header *header);
/*
 * Makes this evaluation count its memory and its steps.  It then fails with
 * txn_budget_error() when either runs out.  NULL ends the counting.
 */
void txn_use_budget(struct txn *t, struct budget *b);

/*
 * Each evaluates a validated request, and appends the whole response message to `out`.
 * After an error, the request has no effect and `out` is empty.
 */
enum etcd_error txn_put(struct txn *t, const struct put_request *r, struct chain *out);
enum etcd_error txn_delete_range(struct txn *t, const struct delete_range_request *r,
                                 struct chain *out);
enum etcd_error txn_txn(struct txn *t, const struct txn_request *r, struct chain *out);
/*
 * Deletes all keys attached to the lease, in key order, as one revision.  There is no
 * response.  The caller removes the lease's record in space 's'.
 */
enum etcd_error txn_revoke(struct txn *t, int64_t lease);
/* The same, but if the budget runs out, it deletes the first keys and sets *is_partial. */
enum etcd_error txn_expire(struct txn *t, int64_t lease, bool *is_partial);
/* The budget within which it deletes at most an entry of that size, and at least one key. */
uint64_t txn_memory_within(uint64_t entry_bytes);
uint64_t txn_memory_of_one_key(void);

/*
 * Returns the effects: at most one mutation per (space, key), in the order of the last
 * writes, then the attachments ('l').  The array and its bytes are valid until the next
 * txn_begin(), and bytes that came with the request as long as the request.
 * *wrote: the request uses up a revision, because it put or deleted a key.  That may
 * leave no mutation, and then the entry has none.  After an error there are no mutations,
 * and *wrote is false.
 */
const struct mutation *txn_mutations(struct txn *t, size_t *n, bool *wrote);

#endif
