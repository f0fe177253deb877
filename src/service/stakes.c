/*
 * stakes.c - see stakes.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "service/stakes.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/parse.h"
#include "node/cluster.h"
#include "node/standby.h"
#include "plugin/object/place.h"
#include "service/member_health.h"
#include "service/mirror.h"

#define NOTHING "nothing"
#define NOT_UPLOADED "not_uploaded"
#define EVERYTHING "everything"
#define SAY(text, ...) snprintf(text, sizeof text, __VA_ARGS__)

/* The writes that only the disks have. */
struct backlog {
    char now[120], usually[120];
};

static struct backlog
backlog_of(const struct node *node, const struct node_status *s)
{
    const struct leadership_view *v = &s->leadership;
    struct backlog b = {.now = NOTHING};
    char age[48];

    if (v->synced_index > v->object_index)
        SAY(b.now,
            "%" PRIu64 " writes (revisions %" PRId64 " to %" PRId64
            "), the oldest %.1f s old",
            v->synced_index - v->object_index, v->object_revision + 1, s->revision,
            (double)v->waiting_ns / 1e9);
    value_format_duration(node_options_of(node)->lead.upload_age_ns, age, sizeof age);
    SAY(b.usually, "the writes that are not yet uploaded, about the last %s", age);
    return b;
}

static void
single_stakes(const struct node_status *s, const struct backlog *b, struct stakes *out)
{
    bool waits = s->leadership.rule == RULE_OBJECT;

    out->setup = waits ? "synchronous" : "asynchronous";
    out->one_server_loses = out->all_disks_lose = waits ? NOTHING : NOT_UPLOADED;
    SAY(out->now, "a disk lost now would lose %s",
        waits ? "nothing that was acknowledged" : b->now);
    SAY(out->promise,
        "Losing this server with its disk costs %s. The service then stops until a new "
        "server starts from the bucket.",
        waits ? "no acknowledged write" : b->usually);
}

static void
cluster_stakes(const struct service *service, const struct node_status *s,
               const struct backlog *b, struct stakes *out)
{
    struct node_cluster_view v;
    struct cluster_health c;
    bool waits, always_waits;
    char who[48];

    node_cluster_look(service_node(service), &v);
    service_cluster_health(service, &c);
    out->n_servers = 0;
    for (const struct member_health *m = c.member; m < c.member + c.n; m++)
        out->n_servers += m->state != MEMBER_UNREACHABLE && !m->is_replica &&
                          (m->is_syncing || !v.by_majority);
    /* Without a sync set, the bucket commits each write.  A follower learns that too late. */
    waits = v.leader == s->member_id && v.n_members == 0;
    out->setup = v.by_majority ? "majority" : "lock";
    out->survives_one_server = out->n_servers > (v.by_majority ? v.n_voters / 2 + 1 : 1);
    out->one_server_loses = NOTHING;
    /* A promise must outlast the moment in which a follower joins. */
    always_waits = v.never_syncs || (waits && c.n == 1);
    out->all_disks_lose = always_waits ? NOTHING : NOT_UPLOADED;
    SAY(out->now, "a disk lost now would lose nothing that was acknowledged; %s%s",
        waits ? "nor would all disks" : "all disks would lose ",
        waits ? ""
        : v.leader == s->member_id
            ? b->now
            : "the writes that are not yet uploaded, which only the leader can count");
    SAY(who, "one of the %u %s", out->n_servers, v.by_majority ? "voters" : "servers");
    SAY(out->promise,
        "Losing %s with its disk costs no acknowledged write, %s. Losing all disks costs "
        "%s, and stops the service until you recover from the bucket.",
        out->n_servers > 1 ? who : "the leader",
        out->survives_one_server ? "and the service goes on" : "but stops the service",
        always_waits ? "none either" : b->usually);
}

static void
standby_stakes(struct node *node, const struct standby_report *v, struct stakes *out)
{
    char cost[120];

    if (metric_get(node_metrics(node), METRIC_STORE_LOST) != 0)
        SAY(cost, "data: the copy is damaged");
    else if (!v->is_complete)
        SAY(cost, "data: the first copy is not complete");
    else
        SAY(cost, "the writes of the last %.1f s%s", (double)v->lag_ms / 1e3,
            v->uploads_later ? ", and those that it has not uploaded yet" : "");
    out->setup = "standby";
    out->one_server_loses = out->all_disks_lose = NOTHING;
    SAY(out->now, "a primary lost now would cost %s", cost);
    SAY(out->promise,
        "Losing this standby's disks costs no write. Losing the primary stops writes "
        "until you promote this site, and costs %s.",
        cost);
}

/* Replaces what the set-up would promise, if its store would not outlast the disk. */
static void
doubt_store(const struct node *node, const struct node_status *s, struct stakes *out)
{
    bool is_clustered = node_is_clustered(node), is_lost = s->leadership.is_lost;
    const char *cost = "would lose everything", *why;

    if (!s->has_store || s->store_is_built_in) {
        out->setup = "no_bucket";
        why = "there is no object store but the one on it";
    } else if (s->loss.level == LOSS_OF_RECOVERY) {
        if (is_clustered)
            cost = is_lost ? "could not be replaced, and would stop the cluster"
                           : "could not be replaced";
        else if (!is_lost)
            cost = "would lose acknowledged writes";
        why = "no server can start from the object store";
    } else if (object_place(node_options_of(node)->store).shares_disk) {
        if (is_clustered)
            cost = "would lose this server and the object store";
        why = "the object store is on the same disk as the data directory";
    } else {
        return;
    }
    out->one_server_loses = out->all_disks_lose = EVERYTHING;
    out->survives_one_server = false;
    SAY(out->now, "a disk lost now %s: %s", cost, why);
    SAY(out->promise,
        "A disk failure can destroy all data and stop the service, because %s.",
        !s->has_store || s->store_is_built_in ? "this server has no bucket" : why);
}

void
service_stakes(const struct service *service, struct stakes *out)
{
    struct node *node = service_node(service);
    struct standby_report standby;
    struct node_status s;
    struct backlog b;

    *out = (struct stakes){.n_servers = 1};
    if (node_standby_look(node, &standby)) {
        standby_stakes(node, &standby, out);
        return;
    }
    node_status(node, &s);
    b = backlog_of(node, &s);
    if (node_is_clustered(node))
        cluster_stakes(service, &s, &b, out);
    else
        single_stakes(&s, &b, out);
    doubt_store(node, &s, out);
    if (service_is_mirror(service)) {
        out->setup = "mirror";
        out->one_server_loses = out->all_disks_lose = NOTHING;
        SAY(out->promise, "Losing this mirror's disks costs no write, because etcd has "
                          "them all. Its clients must then use etcd.");
    }
}
