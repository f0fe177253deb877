/*
 * keys_int.h - shared by the routes that read and write keys.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef API_REST_KEYS_INT_H
#define API_REST_KEYS_INT_H

#include "api/rest/route.h"
#include "format/record.h"
#include "pb/etcd/rpc.pb-c.h"

/* Reads ranges at one moment: from this server, or below compaction from the store. */
struct key_scan {
    struct rest_call *call;
    t4_moment at; /* the first read sets the revision */
    bool keys_only;
    bool has_begun, is_from_store;
};
/* Returns the first keys of the range in `kvs`, and `more`.  Free it with owned_free(). */
t4_report *key_scan_read(struct key_scan *s, struct rest_range range, uint32_t max_keys);
bool key_scan_count(struct key_scan *s, struct rest_range range, int64_t *count);
/* Decodes a KeyValue message that this process has encoded. */
t4_kv key_decode(struct t4_slice message);

extern const struct rest_field rest_put_options[];
/*
 * Runs a transaction with the members of POST /txn.  Sets the revision in c->out, and the
 * effects of a dry run.  Returns NULL after a failure.
 */
const Etcdserverpb__TxnResponse *rest_transact(struct rest_call *c, const json_t *txn);
/* Returns the key with its whole value, as a member for c->out. */
json_t *rest_whole_kv(const Mvccpb__KeyValue *m);

#endif
