/*
 * encode.h - etcd's response messages, encoded by hand into chains.
 *
 * Field numbers are those of proto/etcd.  Fields with their default value are left out,
 * as in proto3.  A response is a complete message, header included, for any transport.
 * Pure functions, any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef WIRE_ENCODE_H
#define WIRE_ENCODE_H

#include "format/wire/chain.h"

/* The storage version in snapshots: both etcd 3.6 and 3.7 restore it. */
#define ETCD_SNAPSHOT_VERSION "3.6.0"

/* mvccpb.KeyValue */
struct key_value {
    struct t4_slice key, value;
    int64_t create_revision, mod_revision, version, lease;
};

/* etcdserverpb.ResponseHeader.  Nested responses of a Txn only set the revision. */
struct response_header {
    uint64_t cluster_id, member_id, raft_term;
    int64_t revision;
};

static inline size_t
varint_size(uint64_t v)
{
    return 1 + (size_t)(63 - __builtin_clzll(v | 1)) / 7;
}

/* Single fields.  A zero integer or an empty slice writes nothing. */
void wire_varint_field(struct chain *c, uint32_t field, uint64_t v);
void wire_bytes_field(struct chain *c, uint32_t field, struct t4_slice s);
/*
 * Writes tag and length of an embedded message; the caller then writes its `length`
 * bytes.
 */
void wire_message_head(struct chain *c, uint32_t field, size_t length);
/*
 * Adds an embedded message that is already encoded in `inner`, and leaves `inner` empty.
 */
void wire_message_field(struct chain *c, uint32_t field, struct chain *inner);

void wire_header_field(struct chain *c, uint32_t field, const struct response_header *h);
/*
 * The size of the header with tag and length; then writes it to `p`, and returns its end.
 */
size_t wire_header_field_size(const struct response_header *h);
uint8_t *wire_header_field_write(uint8_t *p, uint32_t field,
                                 const struct response_header *h);
/* The size of a KeyValue message, without tag and length. */
size_t wire_key_value_size(const struct key_value *kv);
/* Writes that message to `p`, which must have room for it, and returns its end. */
uint8_t *wire_key_value_write(uint8_t *p, const struct key_value *kv);
/* A KeyValue as field `field` (RangeResponse.kvs 2, PutResponse.prev_kv 2, prev_kvs 3). */
void wire_key_value_field(struct chain *c, uint32_t field, const struct key_value *kv);

#define WIRE_EVENT_PUT 0
#define WIRE_EVENT_DELETE 1
/* One WatchResponse.events (field 11), in a block of its exact size; prev may be NULL. */
struct block *wire_event_field(int type, const struct key_value *kv,
                               const struct key_value *prev,
                               struct block_account *account);

/*
 * Checks a message before protobuf-c unpacks it.  It walks the bytes without recursion,
 * and checks the nesting depth and the number of items.  `schema` says which fields are
 * messages.
 *
 * max_depth: how deep messages may be nested below the outermost one, at most
 * WIRE_SCAN_DEPTH_MAX (a Txn nested n levels with a plain operation at the bottom has 2 n).
 * max_items: counts everything that costs protobuf-c more memory than its bytes suggest:
 * embedded messages, repeated fields (whose number is not above that of the field
 * before), and fields numbered above 64, which etcd does not have.
 */
#define WIRE_SCAN_DEPTH_MAX 64u
enum wire_scan_result {
    WIRE_SCAN_OK,
    WIRE_SCAN_MALFORMED,
    WIRE_SCAN_TOO_DEEP,
    WIRE_SCAN_TOO_MANY
};

/*
 * The fields of a message type that hold messages, with their types; ends with field 0.
 */
struct wire_schema {
    uint32_t field;
    const struct wire_schema *type;
};

/*
 * For etcdserverpb.TxnRequest, for WatchRequest, and for messages without embedded ones.
 */
extern const struct wire_schema wire_schema_txn[];
extern const struct wire_schema wire_schema_watch[];
extern const struct wire_schema wire_schema_flat[];
/*
 * Have one message: in field 1 (a LeaderKey), 2 (a Permission) or 3 (options of a user).
 */
extern const struct wire_schema wire_schema_leader[];
extern const struct wire_schema wire_schema_permission[];
extern const struct wire_schema wire_schema_user[];
extern const struct wire_schema wire_schema_quota[];

enum wire_scan_result wire_scan(struct t4_slice message, const struct wire_schema *schema,
                                uint32_t max_depth, uint32_t max_items);

#endif
