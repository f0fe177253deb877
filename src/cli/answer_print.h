/*
 * answer_print.h - prints responses in the formats of etcdctl 3.7.
 *
 * The output matches byte for byte (regress/t/551_etcdctl_alike.t) and goes to standard
 * output.  Main thread only.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_ANSWER_PRINT_H
#define CLI_ANSWER_PRINT_H

#include "base/buffer.h"
#include "pb/etcd/rpc.pb-c.h"

/* The values of --write-out, in the order of the enum. */
#define ANSWER_FORMS "simple|json|table|fields|protobuf"
enum answer_form {
    ANSWER_SIMPLE,
    ANSWER_JSON,
    ANSWER_TABLE,    /* etcdctl's; for other commands, see for_people() */
    ANSWER_FIELDS,   /* "Name" : value, one per line */
    ANSWER_PROTOBUF, /* the message's bytes */
};

struct answer_style {
    enum answer_form form;
    bool hex;        /* simple: keys and values as \x61\x62; fields: ids in hexadecimal */
    bool value_only; /* simple: values without their keys */
};

/*
 * Appends a message as Go's encoding/json writes etcd's generated structs: fields in their
 * order, defaults left out, numbers as numbers, bytes in base64.
 */
void message_json_append(struct buffer *out, const char *name,
                         const ProtobufCMessage *message);
/* Prints a response as JSON, fields or protobuf. */
void print_message(const struct answer_style *style, const void *message);

/* answer_fields.c */
void print_fields(const struct answer_style *style, const ProtobufCMessage *message);

void print_range(const struct answer_style *style,
                 const Etcdserverpb__RangeResponse *answer);
void print_put(const struct answer_style *style, const Etcdserverpb__PutResponse *answer);
void print_delete(const struct answer_style *style,
                  const Etcdserverpb__DeleteRangeResponse *answer);
void print_txn(const struct answer_style *style, const Etcdserverpb__TxnResponse *answer);
void print_watch(const struct answer_style *style,
                 const Etcdserverpb__WatchResponse *answer);
void print_lease_grant(const struct answer_style *style,
                       const Etcdserverpb__LeaseGrantResponse *answer);
void print_lease_keep_alive(const struct answer_style *style,
                            const Etcdserverpb__LeaseKeepAliveResponse *answer);
void print_lease_time(const struct answer_style *style, bool keys,
                      const Etcdserverpb__LeaseTimeToLiveResponse *answer);
void print_leases(const struct answer_style *style,
                  const Etcdserverpb__LeaseLeasesResponse *answer);

static inline struct t4_slice
slice_of_data(const ProtobufCBinaryData *d)
{
    return slice_of(d->data, d->len);
}

static inline ProtobufCBinaryData
data_of(struct t4_slice s)
{
    return (ProtobufCBinaryData){s.len, (uint8_t *)(uintptr_t)s.data};
}

#endif
