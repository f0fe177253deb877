/*
 * unary.c - handlers that turn an unpacked unary message into a service request.
 *
 * Threads: polling threads. Nothing here blocks.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/grpc/grpc_int.h"
#include "data/lease/lease.h"
#include "pb/etcd/rpc.pb-c.h"
#include "pb/t4pb/server.pb-c.h"

/* --- KV --------------------------------------------------------------------------------------- */

void
kv_range(struct call *c, const ProtobufCMessage *m)
{
    decode_range(m, &c->request.range);
    c->request.range.skips_trigger_keys =
        c->request.range.range_end.len > 0 && call_has_switch(c, "t4-skip-trigger-keys");
    call_submit(c, SERVICE_RANGE);
}

void
kv_put(struct call *c, const ProtobufCMessage *m)
{
    decode_put(m, &c->request.node.put);
    call_submit(c, SERVICE_PUT);
}

void
kv_delete_range(struct call *c, const ProtobufCMessage *m)
{
    decode_delete_range(m, &c->request.node.delete_range);
    call_submit(c, SERVICE_DELETE_RANGE);
}

void
kv_txn(struct call *c, const ProtobufCMessage *m)
{
    decode_txn(m, &c->arena, &c->request.node.txn);
    call_submit(c, SERVICE_TXN);
}

void
kv_compact(struct call *c, const ProtobufCMessage *message)
{
    const Etcdserverpb__CompactionRequest *m = (const void *)message;

    c->request.node.compact.revision = m->revision;
    c->request.node.compact.physical = m->physical;
    call_submit(c, SERVICE_COMPACT);
}

/* --- Lease ------------------------------------------------------------------------------------ */

void
lease_grant(struct call *c, const ProtobufCMessage *message)
{
    const Etcdserverpb__LeaseGrantRequest *m = (const void *)message;

    c->request.node.lease_grant.id = m->id;
    c->request.node.lease_grant.ttl = m->ttl;
    call_submit(c, SERVICE_LEASE_GRANT);
}

void
lease_revoke(struct call *c, const ProtobufCMessage *message)
{
    const Etcdserverpb__LeaseRevokeRequest *m = (const void *)message;

    c->request.node.lease.id = m->id;
    c->request.node.lease.keys = false;
    call_submit(c, SERVICE_LEASE_REVOKE);
}

void
lease_time_to_live(struct call *c, const ProtobufCMessage *message)
{
    const Etcdserverpb__LeaseTimeToLiveRequest *m = (const void *)message;

    c->request.node.lease.id = m->id;
    c->request.node.lease.keys = m->keys;
    call_submit(c, SERVICE_LEASE_TIME_TO_LIVE);
}

const ProtobufCMessageUnknownField *
grpc_extra_field(const ProtobufCMessage *m, uint32_t number)
{
    for (size_t i = 0; i < m->n_unknown_fields; i++)
        if (m->unknown_fields[i].tag == number)
            return &m->unknown_fields[i];
    return nullptr;
}

uint64_t
grpc_extra_number(const ProtobufCMessage *m, uint32_t number)
{
    const ProtobufCMessageUnknownField *f = grpc_extra_field(m, number);

    if (f == nullptr || f->wire_type != PROTOBUF_C_WIRE_TYPE_VARINT)
        return 0;
    return reader_varint(&(struct byte_reader){f->data, f->data + f->len, false});
}

void
lease_leases(struct call *c, const ProtobufCMessage *m)
{
    c->request.node.lease.id = (int64_t)grpc_extra_number(m, LEASE_FIRST_FIELD);
    c->request.node.lease.limit = (uint32_t)grpc_extra_number(m, LEASE_LIMIT_FIELD);
    call_submit(c, SERVICE_LEASE_LEASES);
}

/* --- Maintenance ------------------------------------------------------------------------------ */

void
maintenance_status(struct call *c, const ProtobufCMessage *m)
{
    (void)m;
    call_submit(c, SERVICE_STATUS);
}

void
server_describe(struct call *c, const ProtobufCMessage *m)
{
    (void)m;
    call_submit(c, SERVICE_DESCRIBE);
}

void
server_diagnose(struct call *c, const ProtobufCMessage *message)
{
    const T4__V1__DiagnoseRequest *m = (const void *)message;

    c->request.usage = (struct service_usage){
        .sort = "", .limit = m->limit, .with_details = m->details, .is_fresh = m->fresh};
    call_submit(c, SERVICE_DIAGNOSE);
}

void
maintenance_alarm(struct call *c, const ProtobufCMessage *message)
{
    const Etcdserverpb__AlarmRequest *m = (const void *)message;

    c->request.node.alarm.action = (enum node_alarm_action)m->action;
    c->request.node.alarm.member = m->memberid;
    c->request.node.alarm.kind = (int32_t)m->alarm;
    call_submit(c, SERVICE_ALARM);
}

void
maintenance_defragment(struct call *c, const ProtobufCMessage *m)
{
    (void)m;
    call_submit(c, SERVICE_DEFRAGMENT);
}

void
maintenance_hash(struct call *c, const ProtobufCMessage *m)
{
    (void)m;
    call_submit(c, SERVICE_HASH);
}

void
maintenance_hash_kv(struct call *c, const ProtobufCMessage *message)
{
    const Etcdserverpb__HashKVRequest *m = (const void *)message;

    c->request.hash_revision = m->revision;
    call_submit(c, SERVICE_HASH_KV);
}

void
maintenance_move_leader(struct call *c, const ProtobufCMessage *message)
{
    const Etcdserverpb__MoveLeaderRequest *m = (const void *)message;

    c->request.transferee = m->targetid;
    call_submit(c, SERVICE_MOVE_LEADER);
}

void
maintenance_downgrade(struct call *c, const ProtobufCMessage *message)
{
    const Etcdserverpb__DowngradeRequest *m = (const void *)message;

    c->request.downgrade.action = (int32_t)m->action;
    c->request.downgrade.version = m->version;
    call_submit(c, SERVICE_DOWNGRADE);
}

/* --- Cluster ---------------------------------------------------------------------------------- */

void
cluster_member_list(struct call *c, const ProtobufCMessage *message)
{
    const Etcdserverpb__MemberListRequest *m = (const void *)message;

    c->request.linearizable = m->linearizable;
    call_submit(c, SERVICE_MEMBER_LIST);
}

static void
change_member(struct call *c, enum service_op op, struct service_member member)
{
    c->request.member = member;
    call_submit(c, op);
}

void
cluster_member_add(struct call *c, const ProtobufCMessage *message)
{
    const Etcdserverpb__MemberAddRequest *m = (const void *)message;

    change_member(c, SERVICE_MEMBER_ADD,
                  (struct service_member){.urls = m->peerurls,
                                          .n_urls = m->n_peerurls,
                                          .is_learner = m->islearner});
}

void
cluster_member_remove(struct call *c, const ProtobufCMessage *message)
{
    const Etcdserverpb__MemberRemoveRequest *m = (const void *)message;

    change_member(c, SERVICE_MEMBER_REMOVE, (struct service_member){.id = m->id});
}

void
cluster_member_update(struct call *c, const ProtobufCMessage *message)
{
    const Etcdserverpb__MemberUpdateRequest *m = (const void *)message;

    change_member(c, SERVICE_MEMBER_UPDATE,
                  (struct service_member){
                      .id = m->id, .urls = m->peerurls, .n_urls = m->n_peerurls});
}

void
cluster_member_promote(struct call *c, const ProtobufCMessage *message)
{
    const Etcdserverpb__MemberPromoteRequest *m = (const void *)message;

    change_member(c, SERVICE_MEMBER_PROMOTE, (struct service_member){.id = m->id});
}
