/*
 * kv_words.h - turns the arguments of put, get and del into requests, also for t4 txn.
 *
 * Main thread only.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_KV_WORDS_H
#define CLI_KV_WORDS_H

#include "cli/decode.h"
#include "pb/etcd/rpc.pb-c.h"

struct put_flags {
    int64_t lease;
    bool prev_kv, ignore_value, ignore_lease;
};

struct get_flags {
    int64_t consistency, order, sort_by; /* indexes of choices in get_command.c */
    const char *at;
    int64_t limit, revision;
    bool prefix, from_key, keys_only, count_only, value_only, stream;
    int64_t min_create, max_create, min_mod, max_mod;
    struct decode_flags decode;
};

struct del_flags {
    bool prefix, from_key, prev_kv, range;
};

/*
 * Each fills in a request from the parsed arguments.  Keys and values point into the
 * arguments or the pool.  INVALID: the arguments conflict.
 */
t4_status put_request_make(struct invocation *v, Etcdserverpb__PutRequest *out,
                           struct error *error);
t4_status get_request_make(struct invocation *v, Etcdserverpb__RangeRequest *out,
                           struct error *error);
t4_status del_request_make(struct invocation *v, Etcdserverpb__DeleteRangeRequest *out,
                           struct error *error);

/* Reads KEY [END], starting at argument `first`.  Without a KEY, the range stays empty. */
t4_status range_of_words(struct invocation *v, int first, bool prefix, bool from_key,
                         ProtobufCBinaryData *key, ProtobufCBinaryData *end,
                         struct error *error);
/*
 * The ranges of --prefix and --from-key, as etcd's clients compute them.  An empty *key
 * becomes the smallest key.
 */
void range_of_prefix(struct pool *pool, ProtobufCBinaryData *key,
                     ProtobufCBinaryData *range_end);
void range_from_key(ProtobufCBinaryData *key, ProtobufCBinaryData *range_end);
/* Returns the exclusive end of a range as in etcd; empty if it has no end. */
struct t4_slice range_limit(struct pool *pool, struct t4_slice key,
                            struct t4_slice range_end);
/* The result points into `text`. */
ProtobufCBinaryData data_of_text(const char *text);

/* Returns INVALID for a request that is larger than any server accepts. */
t4_status refuse_request_size(const char *what, struct error *error);

#endif
