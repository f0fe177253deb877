/*
 * members.c - the servers of a cluster, its leader, and its alarms.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/rest/route.h"
#include "format/wire/fields.h"
#include "node/cluster.h"
#include "pb/etcd/rpc.pb-c.h"
#include "service/member_health.h"

static void
set_health(json_t *o, const struct member_health *h, const struct cluster_health *cluster)
{
    rest_set_text(o, "role", h->role);
    rest_set_bool(o, "reachable", h->state != MEMBER_UNREACHABLE);
    rest_set_text(o, "state", member_state_name(h->state));
    rest_set_text(o, "reason", h->reason[0] != '\0' ? h->reason : NULL);
    if (cluster->by_majority)
        rest_set_bool(o, "voter", h->is_syncing);
    if (cluster->knows_sync_set)
        rest_set_bool(o, "in_sync_set", h->is_syncing);
    if (h->lag >= 0)
        rest_set_int(o, "lag", h->lag);
    if (h->revision > 0)
        rest_set_int(o, "revision", h->revision);
}

static void
add_member(struct rest_call *c, const Etcdserverpb__Member *m, uint64_t self,
           const struct cluster_health *cluster)
{
    json_t *o = rest_add(c->out, "items");

    rest_set_int(o, "id", (int64_t)m->id);
    rest_set_text(o, "name", m->name);
    rest_set_text(o, "role", m->islearner ? "replica" : "follower");
    rest_set_text(o, "state", "unstarted");
    for (uint32_t i = 0; i < cluster->n; i++)
        if (cluster->member[i].id == m->id)
            set_health(o, &cluster->member[i], cluster);
    rest_set_bool(o, "self", m->id == self);
    rest_set_bool(o, "started", m->n_clienturls > 0);
    rest_set_text(o, "address", m->n_clienturls > 0 ? m->clienturls[0] : "");
    for (size_t i = 0; i < m->n_clienturls; i++)
        rest_add_bytes(o, "client_urls", slice_str(m->clienturls[i]));
    for (size_t i = 0; i < m->n_peerurls; i++)
        rest_add_bytes(o, "peer_urls", slice_str(m->peerurls[i]));
}

static void
list_members(struct rest_call *c)
{
    Etcdserverpb__MemberListRequest q = ETCDSERVERPB__MEMBER_LIST_REQUEST__INIT;
    const Etcdserverpb__MemberListResponse *r =
        rest_rpc(c, "/etcdserverpb.Cluster/MemberList", &q.base,
                 &etcdserverpb__member_list_response__descriptor);
    struct cluster_health cluster;

    if (r == NULL)
        return;
    service_cluster_health(c->service, &cluster);
    rest_set_text(c->out, "summary", cluster.summary);
    if (node_is_clustered(service_node(c->service)))
        rest_set_text(c->out, "elections", cluster.by_majority ? "majority" : "lock");
    for (size_t i = 0; i < r->n_members; i++)
        add_member(c, r->members[i], r->header->member_id, &cluster);
}

static void
remove_member(struct rest_call *c)
{
    Etcdserverpb__MemberRemoveRequest q = ETCDSERVERPB__MEMBER_REMOVE_REQUEST__INIT;

    q.id = (uint64_t)rest_int(c->in, "id");
    rest_rpc(c, "/etcdserverpb.Cluster/MemberRemove", &q.base,
             &etcdserverpb__member_remove_response__descriptor);
}

static void
promote_member(struct rest_call *c)
{
    Etcdserverpb__MemberPromoteRequest q = ETCDSERVERPB__MEMBER_PROMOTE_REQUEST__INIT;

    q.id = (uint64_t)rest_int(c->in, "id");
    rest_rpc(c, "/etcdserverpb.Cluster/MemberPromote", &q.base,
             &etcdserverpb__member_promote_response__descriptor);
}

static const char *
encode_transfer(struct service_request *r, struct chain *out)
{
    wire_varint_field(out, PB_MOVE_LEADER_REQUEST_TARGET_ID, r->transferee);
    return "/etcdserverpb.Maintenance/MoveLeader";
}

static void
transfer_leader(struct rest_call *c)
{
    struct service_request r = {.op = SERVICE_MOVE_LEADER,
                                .transferee = (uint64_t)rest_int(c->in, "to"),
                                .encode = encode_transfer,
                                .asks_leader = true};

    if (rest_submit(c, &r))
        chain_free(&r.node.response);
}

/* --- alarms ------------------------------------------------------------------------- */

static const Etcdserverpb__AlarmResponse *
ask_alarms(struct rest_call *c, const Etcdserverpb__AlarmMember *to_disarm)
{
    Etcdserverpb__AlarmRequest q = ETCDSERVERPB__ALARM_REQUEST__INIT;

    if (to_disarm != NULL) {
        q.action = ETCDSERVERPB__ALARM_REQUEST__ALARM_ACTION__DEACTIVATE;
        q.memberid = to_disarm->memberid;
        q.alarm = to_disarm->alarm;
    }
    return rest_rpc(c, "/etcdserverpb.Maintenance/Alarm", &q.base,
                    &etcdserverpb__alarm_response__descriptor);
}

static const char *
alarm_name(const Etcdserverpb__AlarmMember *a)
{
    const ProtobufCEnumValue *value = protobuf_c_enum_descriptor_get_value(
        &etcdserverpb__alarm_type__descriptor, a->alarm);

    return value != NULL ? value->name : "OTHER";
}

static void
list_alarms(struct rest_call *c)
{
    const Etcdserverpb__AlarmResponse *r = ask_alarms(c, NULL);

    for (size_t i = 0; r != NULL && i < r->n_alarms; i++) {
        json_t *o = rest_add(c->out, "items");

        rest_set_text(o, "name", alarm_name(r->alarms[i]));
        rest_set_int(o, "member", (int64_t)r->alarms[i]->memberid);
    }
}

static void
disarm_alarms(struct rest_call *c)
{
    const Etcdserverpb__AlarmResponse *r = ask_alarms(c, NULL);

    for (size_t i = 0; c->problem == PROBLEM_NONE && i < r->n_alarms; i++)
        if (!rest_has(c->in, "name") ||
            strcmp(rest_text(c->in, "name"), alarm_name(r->alarms[i])) == 0)
            ask_alarms(c, r->alarms[i]);
    if (c->problem == PROBLEM_NONE)
        list_alarms(c);
}

/* clang-format off */
static const struct rest_field id_fields[] = {REQUIRED("id", ID, "The member's id."), {0}};

static const struct rest_field alarms_fields[] = {
    REQUIRED("items", OBJECT, "The active alarms.", .list = true, .title = "Alarm", .of = FIELDS(
        REQUIRED("name", TEXT, "`NOSPACE` refuses new data, and `CORRUPT` refuses all writes."),
        REQUIRED("member", ID, "The member that raised it."))),
    {0}};

const struct rest_route rest_member_routes[] = {
    ROUTE(GET, "/members", list_members, "List the servers",
          .doc = "This server answers from its own view, so it needs no leader. "
                 "To add a server, start it on the same store.",
          .access = REST_USER, .scope = REST_SERVER_TOO,
          .response = FIELDS(
            REQUIRED("summary", TEXT, "For people: `2 of 3 members are reachable; c is unreachable`."),
            OPTIONAL("elections", TEXT, "What elects a cluster's leader now.", .choices = "lock|majority"),
            REQUIRED("items", OBJECT, "The servers.", .list = true, .of = FIELDS(
              INCLUDE(id_fields),
              REQUIRED("name", TEXT, "Its `--node-id`."),
              REQUIRED("role", TEXT, "Its role. A stopped server is still listed.",
                       .choices = "leader|follower|replica"),
              REQUIRED("reachable", BOOL, "This server is connected to it, and has heard from it lately."),
              REQUIRED("state", TEXT, "A degraded member still serves clients. An unknown one has not reported yet.",
                       .choices = MEMBER_STATES "|unstarted"),
              OPTIONAL("reason", TEXT, "Why it is not healthy."),
              OPTIONAL("in_sync_set", BOOL, "Writes wait for its disk. Missing if this server cannot tell."),
              OPTIONAL("voter", BOOL, "Present while a majority elects. Writes then wait only for most voters."),
              OPTIONAL("lag", INT, "The committed log entries that it lacks, if that is known."),
              OPTIONAL("revision", INT64, "Its newest revision, if it is reachable."),
              REQUIRED("self", BOOL, "It is the server that answered."),
              REQUIRED("started", BOOL, "False if etcd's `MemberAdd` has announced it, and it has not joined yet. "
                                        "It then has no name and no client URLs."),
              REQUIRED("address", TEXT, "Its first client URL."),
              REQUIRED("client_urls", TEXT, "Where clients reach it.", .list = true),
              REQUIRED("peer_urls", TEXT, "Where other servers reach it.", .list = true))))),
    ROUTE(DELETE, "/members/{id}", remove_member, "Remove a server", .scope = REST_SERVER_ONLY, .params = id_fields),
    ROUTE(POST, "/members/{id}:promote", promote_member, "Turn a replica into a full member",
          .scope = REST_SERVER_ONLY, .params = id_fields),
    ROUTE(POST, "/leader:transfer", transfer_leader, "Make another server the leader",
          .doc = "Any server accepts this request. It responds once the new leader has taken over.",
          .scope = REST_SERVER_ONLY,
          .body = FIELDS(REQUIRED("to", ID, "The new leader's id."))),
    ROUTE(GET, "/alarms", list_alarms, "List the alarms", .access = REST_USER, .response = alarms_fields),
    ROUTE(DELETE, "/alarms", disarm_alarms, "Disarm alarms",
          .doc = "The response lists the alarms that remain. The alarm for a full disk clears only "
                 "when there is space again.",
          .params = FIELDS(OPTIONAL("name", TEXT, "Only this kind.", .choices = "NOSPACE|CORRUPT")),
          .response = alarms_fields),
    {0}};
/* clang-format on */
