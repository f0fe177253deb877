/*
 * status.c - what a server says about itself, as etcd's Status and as Describe.
 *
 * Threads: any; nothing here blocks.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/env/task.h"
#include "format/wire/fields.h"
#include "node/cluster.h"
#include "plugin/formats/formats.h"
#include "plugin/object/place.h"
#include "service/conceal.h"
#include "service/forward_int.h"
#include "service/member_health.h"
#include "service/mirror.h"
#include "service/predefined.h"
#include "service/service_int.h"

/* Formats the alarm as Go prints the message. */
static void
describe_alarm(const struct node_alarm *a, char *out, size_t n)
{
    static const char *const name[] = {"", "NOSPACE", "CORRUPT"};
    char member[40] = "", kind[24] = "";

    if (a->member_id != 0)
        snprintf(member, sizeof member, "memberID:%" PRIu64, a->member_id);
    if (a->kind == ALARM_NOSPACE || a->kind == ALARM_CORRUPT)
        snprintf(kind, sizeof kind, "alarm:%s", name[a->kind]);
    else if (a->kind != ALARM_NONE)
        snprintf(kind, sizeof kind, "alarm:%" PRId32, a->kind);
    snprintf(out, n, "%s%s%s", member, member[0] != '\0' && kind[0] != '\0' ? " " : "",
             kind);
}

bool
service_forwards(const struct service *s)
{
    return s->mirror != NULL || node_is_clustered(s->node);
}

void
service_health(const struct service *s, struct node_health *out)
{
    node_health(s->node, out);
    service_conceal(s, out->why);
    out->refuses_writes |= s->options.auth.audit_stops_writes &&
                           s->options.audit != NULL &&
                           audit_file_is_failing(s->options.audit);
    if (service_mirror_is_behind(s)) {
        out->is_ready = out->blames_clock = false;
        snprintf(out->why, sizeof out->why,
                 "the mirror is not in sync with etcd; see t4 mirror status");
    } else if ((out->why[0] == '\0' || out->blames_clock) && !out->leads &&
               s->router != NULL && s->router->leader_stalls) {
        out->blames_clock = false;
        snprintf(out->why, sizeof out->why,
                 "the leader cannot take all writes; t4 member list shows why");
    }
}

bool
service_is_ready(const struct service *s)
{
    struct node_health health;

    service_health(s, &health);
    return health.is_ready;
}

void
service_status(struct service_request *r)
{
    struct chain *out = &r->node.response;
    struct response_header header;
    struct node_status status;
    struct node_cluster_view view;
    struct node_health health;
    char text[sizeof health.why + 16];

    node_status(r->service->node, &status);
    node_cluster_look(r->service->node, &view);
    service_health(r->service, &health);
    service_begin_answer(r, &header);
    wire_bytes_field(out, PB_STATUS_RESPONSE_VERSION, slice_str(NODE_ETCD_VERSION));
    wire_varint_field(out, PB_STATUS_RESPONSE_DB_SIZE,
                      status.db_bytes + status.db_coming_bytes);
    wire_varint_field(out, PB_STATUS_RESPONSE_LEADER, health.leader);
    /* etcd's log is never empty, and its JSON omits a zero, so clients expect both indexes. */
    wire_varint_field(out, PB_STATUS_RESPONSE_RAFT_INDEX,
                      status.index > 0 ? status.index : 1);
    wire_varint_field(out, PB_STATUS_RESPONSE_RAFT_TERM, status.term);
    wire_varint_field(out, PB_STATUS_RESPONSE_RAFT_APPLIED_INDEX,
                      status.applied_index > 0 ? status.applied_index : 1);
    if (health.leader == 0 && !health.is_ready)
        wire_bytes_field(out, PB_STATUS_RESPONSE_ERRORS,
                         slice_str(etcd_error_text(ETCD_NO_LEADER)));
    if (!health.is_ready) {
        snprintf(text, sizeof text, "t4: not ready: %s", health.why);
        wire_bytes_field(out, PB_STATUS_RESPONSE_ERRORS, slice_str(text));
    }
    for (uint32_t i = 0; i < status.n_alarms; i++) {
        describe_alarm(&status.alarm[i], text, sizeof text);
        wire_bytes_field(out, PB_STATUS_RESPONSE_ERRORS, slice_str(text));
    }
    if (view.is_diverged) {
        snprintf(text, sizeof text, "memberID:%" PRIu64 " alarm:DIVERGED",
                 status.member_id);
        wire_bytes_field(out, PB_STATUS_RESPONSE_ERRORS, slice_str(text));
    }
    wire_varint_field(out, PB_STATUS_RESPONSE_DB_SIZE_IN_USE,
                      status.db_in_use_bytes + status.db_coming_bytes);
    wire_varint_field(out, PB_STATUS_RESPONSE_IS_LEARNER, view.is_replica);
    wire_bytes_field(out, PB_STATUS_RESPONSE_STORAGE_VERSION,
                     slice_str(NODE_ETCD_MINOR ".0"));
    wire_varint_field(out, PB_STATUS_RESPONSE_DB_SIZE_QUOTA,
                      (uint64_t)status.quota_bytes);
    /* downgradeInfo: present, with no downgrade in progress. */
    wire_message_head(out, PB_STATUS_RESPONSE_DOWNGRADE_INFO, 0);
    service_answer(r, ETCD_OK);
}

static void
write_health(struct chain *out, const struct member_health *m)
{
    struct chain one;

    chain_init(&one);
    wire_varint_field(&one, PB_MEMBER_HEALTH_ID, m->id);
    wire_bytes_field(&one, PB_MEMBER_HEALTH_NAME, slice_str(m->name));
    wire_bytes_field(&one, PB_MEMBER_HEALTH_ROLE, slice_str(m->role));
    wire_varint_field(&one, PB_MEMBER_HEALTH_REACHABLE, m->state != MEMBER_UNREACHABLE);
    wire_bytes_field(&one, PB_MEMBER_HEALTH_STATE,
                     slice_str(member_state_name(m->state)));
    wire_bytes_field(&one, PB_MEMBER_HEALTH_REASON, slice_str(m->reason));
    wire_varint_field(&one, PB_MEMBER_HEALTH_IN_SYNC_SET, m->is_syncing);
    wire_varint_field(&one, PB_MEMBER_HEALTH_LAG, (uint64_t)m->lag);
    wire_varint_field(&one, PB_MEMBER_HEALTH_REVISION, (uint64_t)m->revision);
    wire_message_field(out, PB_DESCRIBE_RESPONSE_MEMBERS, &one);
}

/* Any user may ask, so the amounts stay out. */
static void
write_tasks(struct chain *out, struct node *node)
{
    struct task_view task[TASKS_SHOWN];
    size_t n = task_list_look(node_tasks(node), task, TASKS_SHOWN);

    for (size_t i = 0; i < n; i++) {
        struct chain one;

        chain_init(&one);
        wire_bytes_field(&one, PB_TASK_METHOD, slice_str(task[i].name));
        wire_bytes_field(&one, PB_TASK_STEP, slice_str(task[i].step));
        wire_varint_field(&one, PB_TASK_PERCENT, (uint64_t)task_percent(&task[i]));
        wire_message_field(out, PB_DESCRIBE_RESPONSE_TASKS, &one);
    }
}

void
service_describe(struct service_request *r)
{
    const struct node_options *o = node_options_of(r->service->node);
    struct object_place place = object_place(o->store);
    struct chain *out = &r->node.response;
    struct response_header header;
    struct cluster_health cluster;
    char id[NODE_DATABASE_ID_BYTES];
    /* A backup job warns if its copy of a sealed store is not encrypted. */
    bool shows_stores =
        !r->service->options.is_guest &&
        service_caller_has_role(r->service, r->caller, ROLE_MONITOR | ROLE_BACKUP);

    service_cluster_health(r->service, &cluster);
    service_begin_answer(r, &header);
    wire_bytes_field(out, PB_DESCRIBE_RESPONSE_BRANCH, slice_str(place.branch));
    if (shows_stores)
        wire_bytes_field(out, PB_DESCRIBE_RESPONSE_OBJECT_STORE, place.main_url);
    wire_varint_field(out, PB_DESCRIBE_RESPONSE_BUILT_IN_STORE, o->store_is_built_in);
    for (uint32_t i = 0; i < cluster.n; i++)
        write_health(out, &cluster.member[i]);
    wire_bytes_field(out, PB_DESCRIBE_RESPONSE_SUMMARY, slice_str(cluster.summary));
    wire_varint_field(out, PB_DESCRIBE_RESPONSE_KNOWS_SYNC_SET, cluster.knows_sync_set);
    wire_varint_field(out, PB_DESCRIBE_RESPONSE_BY_MAJORITY, cluster.by_majority);
    write_tasks(out, r->service->node);
    wire_bytes_field(out, PB_DESCRIBE_RESPONSE_DATABASE, r->service->options.tenant);
    wire_bytes_field(out, PB_DESCRIBE_RESPONSE_ETCD_PREFIX, formats_prefix(o->formats));
    if (place.outside_name != NULL && !r->service->options.is_guest) {
        wire_bytes_field(out, PB_DESCRIBE_RESPONSE_OUTSIDE_BRANCH,
                         slice_str(place.outside_name));
        wire_bytes_field(out, PB_DESCRIBE_RESPONSE_PARENT_STORE,
                         slice_str(shows_stores ? place.parent_url : ""));
    }
    node_database_id(r->service->node, id);
    wire_bytes_field(out, PB_DESCRIBE_RESPONSE_DATABASE_ID, slice_str(id));
    service_answer(r, ETCD_OK);
}
