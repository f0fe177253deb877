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
    char loses[80]; /* as in struct failure_cost */
};

#define NO_LOSS "No data."
#define IN_BUCKET "Every acknowledged write is in the bucket."
#define UNCOUNTED "The writes that are not in the bucket yet"
#define WRITES_WAIT "Writes wait until it is back."

[[gnu::format(printf, 5, 6)]] static void
set_cost(struct failure_cost *f, const char *event, bool is_alarming, const char *loses,
         const char *outcome, ...)
{
    *f = (struct failure_cost){.event = event, .is_alarming = is_alarming};
    SAY(f->loses, "%s", loses);
    format_arguments(f->outcome, outcome);
}

static void
set_outage_cost(const struct node_status *s, const char *outcome, struct stakes *out)
{
    bool is_down = s->leadership.degraded;

    set_cost(&out->failure[IF_STORE_FAILS],
             is_down ? "the bucket stays unreachable" : "the bucket is unreachable",
             is_down, NO_LOSS, "%s", outcome);
}

static struct backlog
backlog_of(const struct node *node, const struct node_status *s)
{
    const struct leadership_view *v = &s->leadership;
    struct backlog b = {.now = NOTHING, .loses = NO_LOSS};
    char age[48];

    if (v->synced_index > v->object_index) {
        SAY(b.loses, "The last %.1f s of writes.", (double)v->waiting_ns / 1e9);
        SAY(b.now,
            "%" PRIu64 " writes (revisions %" PRId64 " to %" PRId64
            "), the oldest %.1f s old",
            v->synced_index - v->object_index, v->object_revision + 1, s->revision,
            (double)v->waiting_ns / 1e9);
    }
    value_format_duration(node_options_of(node)->lead.upload_age_ns, age, sizeof age);
    SAY(b.usually, "the writes that are not yet uploaded, about the last %s", age);
    return b;
}

static void
single_stakes(const struct node_status *s, const struct backlog *b, struct stakes *out)
{
    bool waits = s->leadership.rule == RULE_OBJECT;
    bool is_safe = waits || strcmp(b->loses, NO_LOSS) == 0;
    bool is_down = s->leadership.degraded;

    set_cost(&out->failure[IF_DISK_LOST], "the disk is lost", is_down,
             is_safe ? NO_LOSS : b->loses,
             "%s The service stops until a new server starts from the bucket.",
             is_safe ? IN_BUCKET : "They are not in the bucket yet.");
    set_cost(&out->failure[IF_SERVER_STOPS], "the process or the power fails", false,
             NO_LOSS, "The service stops until the server has restarted%s.",
             is_down ? ", which may need the bucket" : "");
    set_outage_cost(
        s, waits ? WRITES_WAIT : "Writes continue, so a lost disk costs more and more.",
        out);
    out->setup = waits ? "synchronous" : "asynchronous";
    out->one_server_loses = out->all_disks_lose = waits ? NOTHING : NOT_UPLOADED;
    SAY(out->now, "a disk lost now would lose %s",
        waits ? "nothing that was acknowledged" : b->now);
    SAY(out->promise,
        "Losing this server with its disk costs %s. The service then stops until a new "
        "server starts from the bucket.",
        waits ? "no acknowledged write" : b->usually);
}

/* Says what becomes of the writes if one more server fails. */
static void
describe_failover(const struct node_cluster_view *v, const struct stakes *s,
                  bool lacks_store, struct failure_cost *f)
{
    uint32_t needed = v->n_voters / 2 + 1;

    if (v->by_majority && s->n_servers < needed)
        SAY(f->outcome,
            "Writes have already stopped, because they need %u of the %u voters.", needed,
            v->n_voters);
    else if (v->leader == 0)
        SAY(f->outcome, "Writes have already stopped, because no server leads.");
    else if (s->survives_one_server && !lacks_store)
        SAY(f->outcome, "The service goes on with the other %s.",
            s->n_servers > 2 ? "servers" : "server");
    else if (v->by_majority)
        SAY(f->outcome,
            "All writes stop, because they need %u of the %u voters, and only %u are "
            "running.",
            needed, v->n_voters, s->n_servers);
    else if (lacks_store)
        SAY(f->outcome, "All writes stop until the bucket is back.");
    else
        SAY(f->outcome, "The service stops, because no other server is running.");
}

static void
cluster_costs(const struct node_status *s, const struct node_cluster_view *v,
              const struct backlog *b, bool waits, struct stakes *out)
{
    bool leads = v->leader == s->member_id, is_down = leads && s->leadership.degraded;
    /* The lock in the bucket elects the leader, and names the servers that must sync. */
    bool lacks_store = is_down && !v->by_majority;
    bool has_stopped =
        v->leader == 0 || (v->by_majority && out->n_servers <= v->n_voters / 2);
    bool is_uploaded = waits || (leads && strcmp(b->loses, NO_LOSS) == 0);
    /* A stopped server may have the only other copy of a write. */
    bool is_last_copy =
        !is_uploaded && (out->n_servers < 2 || (v->by_majority && has_stopped));
    struct failure_cost *stop = &out->failure[IF_SERVER_STOPS];

    set_cost(stop, "a server stops",
             has_stopped || lacks_store || !out->survives_one_server, NO_LOSS, "%s", "");
    describe_failover(v, out, lacks_store, stop);
    set_cost(&out->failure[IF_DISK_LOST], "a server's disk is lost", stop->is_alarming,
             is_last_copy ? UNCOUNTED ", unless a stopped server returns with them."
                          : NO_LOSS,
             "%s", stop->outcome);
    set_cost(&out->failure[IF_ALL_DISKS_LOST], "all disks are lost",
             is_down && !is_uploaded,
             is_uploaded ? NO_LOSS
             : leads     ? b->loses
                         : UNCOUNTED ".",
             "The service stops until you recover from the bucket.");
    set_outage_cost(s,
                    has_stopped      ? stop->outcome
                    : v->by_majority ? "Writes and failovers continue without it."
                    : waits          ? WRITES_WAIT
                            : "Writes continue until a server fails or restarts.",
                    out);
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
    cluster_costs(s, &v, b, waits, out);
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
    bool is_damaged = metric_get(node_metrics(node), METRIC_STORE_LOST) != 0;
    char cost[120], loses[140];

    if (is_damaged)
        SAY(cost, "data: the copy is damaged");
    else if (!v->is_complete)
        SAY(cost, "data: the first copy is not complete");
    else
        SAY(cost, "the writes of the last %.1f s%s", (double)v->lag_ms / 1e3,
            v->uploads_later ? ", and those that it has not uploaded yet" : "");
    SAY(loses, "%c%s.", cost[0] - 'a' + 'A', cost + 1);
    set_cost(&out->failure[IF_DISK_LOST], "the primary is lost",
             is_damaged || !v->is_complete || v->problem[0] != '\0', loses,
             "Writes stop until you promote this site.");
    set_cost(&out->failure[IF_ALL_DISKS_LOST], "this standby's disks are lost", false,
             NO_LOSS, "The primary goes on.");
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
    const char *loses = "Everything.", *outcome;

    if (!s->has_store || s->store_is_built_in) {
        out->setup = "no_bucket";
        why = "there is no object store but the one on it";
        outcome = "The only copy is on this disk. Give the server a bucket.";
        out->failure[IF_STORE_FAILS].event = nullptr;
    } else if (s->loss.level == LOSS_OF_RECOVERY) {
        if (is_clustered)
            cost = is_lost ? "could not be replaced, and would stop the cluster"
                           : "could not be replaced";
        else if (!is_lost)
            cost = "would lose acknowledged writes";
        why = "no server can start from the object store";
        loses = is_clustered ? "A server that cannot be replaced." : "Up to everything.";
        outcome = "No server can start from the bucket. Keep all data directories until "
                  "the bucket is repaired.";
        set_cost(&out->failure[IF_SERVER_STOPS], out->failure[IF_SERVER_STOPS].event,
                 true, NO_LOSS, "The service may stop until the bucket is repaired.");
        out->failure[IF_STORE_FAILS].event = nullptr;
    } else if (object_place(node_options_of(node)->store).shares_disk) {
        if (is_clustered)
            cost = "would lose this server and the object store";
        why = "the object store is on the same disk as the data directory";
        loses = is_clustered ? "That server and the store." : loses;
        outcome = "The store is on the same disk as the data directory. Move it to "
                  "another disk, or to a bucket.";
    } else {
        return;
    }
    set_cost(&out->failure[IF_DISK_LOST], out->failure[IF_DISK_LOST].event, true, loses,
             "%s", outcome);
    set_cost(&out->failure[IF_ALL_DISKS_LOST], out->failure[IF_ALL_DISKS_LOST].event,
             true, "Everything.", "Only a backup can bring the data back.");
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
        memset(out->failure, 0, sizeof out->failure);
        set_cost(&out->failure[IF_DISK_LOST], "this mirror's disks are lost", false,
                 NO_LOSS, "etcd has every write, and the clients must then use it.");
        out->setup = "mirror";
        out->one_server_loses = out->all_disks_lose = NOTHING;
        SAY(out->promise, "Losing this mirror's disks costs no write, because etcd has "
                          "them all. Its clients must then use etcd.");
    }
}
