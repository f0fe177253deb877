/*
 * stepwise.h - a transaction that is made one operation at a time, as scripts do.
 *
 * Call these between txn_begin() and txn_mutations().  They encode no responses.  Only
 * the net effect of the writes counts: a key's version grows by one, however often it is
 * written.  Values that they return are valid as long as the reader and the writes.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef TXN_STEPWISE_H
#define TXN_STEPWISE_H

#include "data/txn/txn.h"

/* Revision 0 includes the transaction's own writes.  A missing key has version 0. */
enum etcd_error txn_get(struct txn *t, struct t4_slice key, int64_t revision,
                        struct key_value *kv);
/* Returns false to stop.  It must not write, and kv->key is valid only during the call. */
typedef bool txn_visitor(void *arg, const struct key_value *kv);
enum etcd_error txn_scan(struct txn *t, struct t4_slice key, struct t4_slice range_end,
                         int64_t revision, txn_visitor *visit, void *arg);
/* A running count of the keys that scans have passed, including deleted ones. */
uint64_t txn_count_scanned(const struct txn *t);
/* Visits the keys of a lease: first those that the transaction has not written. */
enum etcd_error txn_scan_lease(struct txn *t, int64_t lease, txn_visitor *visit,
                               void *arg);

/* Call this after replacing the reader. */
void txn_forget_reads(struct txn *t);

/* Puts a key, or deletes it if value is NULL.  The bytes are borrowed. */
enum etcd_error txn_write(struct txn *t, struct t4_slice key,
                          const struct t4_slice *value, int64_t lease);
/* Copies bytes; the copy lives until the next txn_begin(). */
struct t4_slice txn_keep(struct txn *t, struct t4_slice bytes);

size_t txn_count_writes(const struct txn *t);
/* Write number i, or NULL if a later one replaced it.  Valid until the next write. */
const struct mutation *txn_write_at(const struct txn *t, size_t i);
/* Notes that triggers have made all but the first n writes. */
void txn_credit_triggers(struct txn *t, size_t n);
/* Undoes all but the first n writes. */
void txn_roll_back(struct txn *t, size_t n);

/* Was a key of the range put or deleted after `revision`?  Yes, if that is compacted. */
enum etcd_error txn_changed_since(struct txn *t, struct t4_slice key,
                                  struct t4_slice range_end, int64_t revision,
                                  bool *changed);

#endif
