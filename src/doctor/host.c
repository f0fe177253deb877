/*
 * host.c - the checks of how a server is set up: store, cluster, access and certificates.
 *
 * The listeners lie above this folder, so their figures come from the series that the alerts
 * read.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/units.h"
#include "doctor/doctor_int.h"
#include "node/cluster.h"
#include "node/standby.h"
#include "plugin/object/place.h"
#include "service/member_health.h"

#define DAY_S 86400
#define SHOW_CERTIFICATE "openssl x509 -noout -issuer -enddate -in "
#define SYNC_SET_ENOUGH 3u

/* Returns 0 for a missing series.  Each line of `metrics` ends with a newline. */
static int64_t
series_value(struct t4_slice metrics, const char *prefix, const char *name)
{
    char start[100];
    size_t n = (size_t)snprintf(start, sizeof start, "\n%s%s ", prefix, name);
    const char *line =
        metrics.len > 0 ? memmem(metrics.data, metrics.len, start, n) : NULL;

    return line != NULL ? strtoll(line + n, NULL, 10) : 0;
}

/* The command only looks: t4 cert would overwrite the files of another CA. */
static void
examine_certificate(struct exam *e, struct t4_slice metrics, const char *prefix,
                    const char *whom, const char *path)
{
    struct env *env = node_env(service_node(e->service));
    int64_t expiry = series_value(metrics, prefix, "certificate_expiry_seconds");
    int64_t left = expiry - (int64_t)(env->wall_ns(env->state) / SECOND);
    json_t *f = NULL;

    if (expiry == 0 || path == NULL)
        return;
    if (left <= 0)
        f = finding_add(e, FOUND_CERTIFICATE_EXPIRED, "",
                        "The certificate for %s has expired.", whom);
    else if ((double)left < health_checks[FOUND_CERTIFICATE_EXPIRING].limit)
        f = finding_add(e, FOUND_CERTIFICATE_EXPIRING, "",
                        "The certificate for %s expires within %" PRId64 " day%s.", whom,
                        (left + DAY_S - 1) / DAY_S, left > DAY_S ? "s" : "");
    finding_host_command(finding_about(f, whom, -expiry), SHOW_CERTIFICATE,
                         slice_str(path));
    if (series_value(metrics, prefix, "reload_failed") != 0) {
        f = finding_add(
            e, FOUND_CERTIFICATE_UNUSABLE, "",
            "The changed TLS files for %s are unusable, so the old ones stay in use.",
            whom);
        finding_host_command(finding_about(f, whom, 0), SHOW_CERTIFICATE,
                             slice_str(path));
    }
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
    if (is_own && fleet_has_catalog(o->fleet))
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

static void
examine_replication(struct exam *e, const struct settings *set)
{
    struct node *node = service_node(e->service);
    struct node_cluster_view v;
    struct cluster_health c;
    uint32_t running = 0, keeping_up;
    json_t *f;

    node_cluster_look(node, &v);
    if (!node_is_clustered(node) || !v.is_ready)
        return;
    service_cluster_health(e->service, &c);
    for (const struct member_health *m = c.member; m < c.member + c.n; m++)
        running += !m->is_replica && m->state != MEMBER_UNREACHABLE;
    /* An empty set does not list the leader. */
    keeping_up = (v.n_members > 0 ? v.n_members : 1) + v.n_joining;
    if (v.leader == e->status.member_id && set->peers.wait_mode != NODE_WAIT_NONE &&
        keeping_up < running && keeping_up < SYNC_SET_ENOUGH) {
        f = finding_add(e, FOUND_SYNC_SET_SMALL, "",
                        "A running follower does not keep up.");
        finding_command(f, "t4 member list");
    }
    if (node_options_of(node)->wants_majority &&
        (!v.by_majority || v.n_voters < health_checks[FOUND_FEW_VOTERS].limit)) {
        f = finding_add(e, FOUND_FEW_VOTERS, "",
                        "Despite --elections=majority, the cluster could not fail over "
                        "without the object store.");
        finding_command(f, "t4 member list");
    }
}

void
examine_host(struct exam *e, const struct doctor_options *o, struct t4_slice metrics)
{
    const struct settings *set = o->settings.values;

    examine_access(e, o);
    examine_placement(e, set);
    examine_replication(e, set);
    examine_certificate(e, metrics, "t4_tls_", "clients", set->tls.cert_file);
    examine_certificate(e, metrics, "t4_peer_tls_", "peers", set->peers.cert_file);
    examine_limit(e, "connections", series_value(metrics, "t4_", "connections"),
                  series_value(metrics, "t4_", "connections_max"));
    examine_limit(e, "file descriptors", series_value(metrics, "process_", "open_fds"),
                  series_value(metrics, "process_", "max_fds"));
}
