/*
 * host.c - the checks of how a server is set up: store, cluster and access.
 *
 * The listeners lie above this folder, so their figures come from the series that the alerts
 * read.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "doctor/doctor_int.h"
#include "node/cluster.h"
#include "node/standby.h"
#include "plugin/object/place.h"
#include "service/member_health.h"

#define SYNC_SET_ENOUGH 3u

int64_t
series_value(struct t4_slice metrics, const char *prefix, const char *name)
{
    char start[100];
    size_t n = (size_t)snprintf(start, sizeof start, "\n%s%s ", prefix, name);
    const char *line =
        metrics.len > 0 ? memmem(metrics.data, metrics.len, start, n) : NULL;

    return line != NULL ? strtoll(line + n, NULL, 10) : 0;
}

static void
examine_limit(struct exam *e, const char *what, int64_t used, int64_t most)
{
    json_t *f;

    if (most <= 0 ||
        (double)used <= health_checks[FOUND_CONNECTIONS].limit * (double)most)
        return;
    f = finding_add(e, FOUND_CONNECTIONS, "", "%" PRId64 " of %" PRId64 " %s are in use.",
                    used, most, what);
    finding_command(finding_about(f, what, used), "t4 usage list --sort=connections");
}

static void
examine_access(struct exam *e, const struct doctor_options *o)
{
    bool is_own = !service_limits(e->service)->is_guest;
    bool is_exposed = is_own && o->exposure != EXPOSED_TO_NOBODY;
    json_t *f;

    if (o->exposure == EXPOSED_WITHOUT_TLS) {
        f = finding_add(e, FOUND_NO_TLS, "",
                        "Clients on other machines can connect without TLS.");
        finding_host_command(f, "t4 cert", slice_str(""));
    }
    if (node_auth_is_enabled(service_node(e->service)))
        return;
    if (e->has_protected_tenants)
        f = finding_add(e, FOUND_OPEN_ACCESS, "",
                        "The catalog has authentication off, so any client can copy and "
                        "drop the databases that require a login or a certificate.");
    else if (is_own && fleet_has_catalog(o->fleet))
        f = finding_add(e, is_exposed ? FOUND_OPEN_ACCESS : FOUND_CATALOG_OPEN, "",
                        "The catalog has authentication off, so any client can create, "
                        "take over and drop every database.");
    else if (is_exposed)
        f = finding_add(e, FOUND_OPEN_ACCESS, "",
                        "Authentication is off, so anyone on the network can read, "
                        "change and delete everything.");
    else
        f = finding_add(
            e, FOUND_NO_AUTH, "",
            "Authentication is off, so every client that can connect has all rights.");
    if (f != NULL && node_is_standby(service_node(e->service))) {
        member_set_text(
            f, "advice",
            "A standby copies its users. Turn authentication on at the primary.");
        finding_command(f, "t4 status");
    } else {
        finding_command(f, "t4 auth enable");
    }
}

static void
examine_placement(struct exam *e, const struct settings *set)
{
    const struct node_options *o = node_options_of(service_node(e->service));
    json_t *f;

    if (set->lead.unsafe_store) {
        f = finding_add(e, FOUND_UNSAFE_STORE, "",
                        "With --object-store-unsafe, two servers on this store may "
                        "destroy each other's log.");
        finding_host_command(f, "t4 plugin check ", e->store);
    }
    if (o->store_is_built_in || object_place(o->store).shares_disk) {
        f = finding_add(e, FOUND_SAME_DISK, "",
                        "The object store is on the same disk as the data directory, so "
                        "a lost disk takes both.");
        finding_store_command(e, f, "store move --to=s3://BUCKET/PREFIX");
    }
}

/* One machine is a usual set-up for t4 etcd, which makes it a cluster without being asked. */
static void
report_size(struct exam *e, enum check_id id, bool is_one_etcd, const char *text)
{
    json_t *f = finding_add(e, id, "", "%s", text);

    finding_command(f, "t4 member list");
    if (f != NULL && is_one_etcd) {
        member_set_text(f, "severity", "note");
        member_set_text(f, "advice",
                        "To survive the loss of a machine, add two members.");
    }
}

static void
examine_replication(struct exam *e, const struct settings *set)
{
    struct node *node = service_node(e->service);
    struct node_cluster_view v;
    struct cluster_health c;
    bool is_etcd = service_limits(e->service)->peer_url != NULL, is_alone;
    uint32_t running = 0, candidates = 0, keeping_up;
    json_t *f;

    node_cluster_look(node, &v);
    if (!node_is_clustered(node) || !v.is_ready)
        return;
    service_cluster_health(e->service, &c);
    for (const struct member_health *m = c.member; m < c.member + c.n; m++) {
        candidates += !m->is_replica;
        running += !m->is_replica && m->state != MEMBER_UNREACHABLE;
    }
    /* Voters and a sync set are known before the list of members is. */
    is_alone = candidates == 1 && v.n_voters <= 1 && v.n_members <= 1 &&
               (v.is_replica || v.leader == e->status.member_id);
    if (is_alone)
        report_size(e, FOUND_ONE_MEMBER, is_etcd,
                    "Only one member can lead, so no other could take over.");
    /* An empty set does not list the leader. */
    keeping_up = (v.n_members > 0 ? v.n_members : 1) + v.n_joining;
    if (v.leader == e->status.member_id && set->peers.wait_mode != NODE_WAIT_NONE &&
        keeping_up < running && keeping_up < SYNC_SET_ENOUGH) {
        f = finding_add(e, FOUND_SYNC_SET_SMALL, "",
                        "A running follower does not keep up.");
        finding_command(f, "t4 member list");
    }
    if (node_options_of(node)->wants_majority &&
        (!v.by_majority || v.n_voters < health_checks[FOUND_FEW_VOTERS].limit))
        report_size(e, FOUND_FEW_VOTERS, is_etcd && is_alone,
                    is_etcd ? "The cluster could not fail over without the object store."
                            : "Despite --elections=majority, the cluster could not fail "
                              "over without the object store.");
}

void
examine_host(struct exam *e, const struct doctor_options *o, struct t4_slice metrics)
{
    const struct settings *set = o->settings.values;

    examine_access(e, o);
    examine_placement(e, set);
    examine_replication(e, set);
    examine_expiry(e, o, metrics);
    if (series_value(metrics, "t4_peer_tls_", "accepts_keys") != 0)
        finding_command(finding_add(e, FOUND_PEER_CA_PENDING, "",
                                    "The change to a peer CA is not finished, so listed "
                                    "peer keys are still accepted."),
                        "t4 member list");
    examine_limit(e, "connections", series_value(metrics, "t4_", "connections"),
                  series_value(metrics, "t4_", "connections_max"));
    examine_limit(e, "file descriptors", series_value(metrics, "process_", "open_fds"),
                  series_value(metrics, "process_", "max_fds"));
}
