/*
 * database.c - the checks of one open database and its cluster.  None of them blocks.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/env/inodes.h"
#include "base/units.h"
#include "doctor/doctor_int.h"
#include "format/unreadable.h"
#include "node/cluster.h"
#include "node/fitness.h"
#include "node/self_test.h"
#include "node/standby.h"
#include "plugin/object/probe.h"
#include "service/member_health.h"
#include "service/mirror.h"

static int64_t
gauge_of(const struct exam *e, enum metric id)
{
    return metric_get(node_metrics(service_node(e->service)), id);
}

/* Completes a finding that only repeats /readyz.  Its usual advice would miss a hung disk. */
static void
advise(struct exam *e, json_t *f, const struct disk_view *disk)
{
    if (f != NULL && disk->is_hung && !service_limits(e->service)->is_guest) {
        member_set_text(f, "advice",
                        "Check this server's disk, and replace it if it stays stuck.");
        finding_host_command(f, "dmesg", slice_str(""));
    } else {
        finding_command(f, "t4 status");
    }
}

static void
examine_readiness(struct exam *e, const struct node_health *h,
                  const struct node_cluster_view *v, const struct disk_view *disk)
{
    if (service_mirror_is_behind(e->service))
        finding_command(
            finding_add(e, FOUND_MIRROR_BEHIND, "", "This mirror is not following etcd."),
            "t4 mirror status");
    else if (!h->is_ready)
        advise(
            e,
            finding_add(e, FOUND_NOT_READY, h->why, "This server cannot accept writes."),
            disk);
    if (v->is_diverged)
        finding_command(finding_add(e, FOUND_DIVERGED, v->why,
                                    "This server's data differs from the cluster's."),
                        "t4 member list");
    if (gauge_of(e, METRIC_CHECK_UNDECIDED) != 0)
        finding_command(
            finding_add(e, FOUND_SERVERS_DIFFER, "",
                        "The servers' data differs, and the wrong one is not known yet."),
            "t4 status");
    if (e->status.corrupt)
        finding_command(
            finding_add(e, FOUND_CORRUPT, "", "A corruption alarm is active."),
            "t4 alarm list");
}

static void
examine_space(struct exam *e)
{
    const struct node_status *s = &e->status;
    struct t4_slice dir = slice_str(node_options_of(service_node(e->service))->data_dir);
    const char *working = s->leadership.refuses_writes ? "reads" : "reads and deletes";
    json_t *f;

    if (s->disk_full && inodes_are_used_up((const char *)dir.data)) {
        f = finding_add(e, FOUND_DISK_FULL, "",
                        "The disk has too many files: no inodes are free. Only %s work.",
                        working);
        finding_host_command(f, "df -i ", dir);
    } else if (s->disk_full) {
        f = finding_add(e, FOUND_DISK_FULL, "", "The disk is full. Only %s work.",
                        working);
        finding_host_command(f, "df -h ", dir);
    } else if (s->nospace) {
        f = finding_add(e, FOUND_QUOTA_FULL, "",
                        "The quota alarm is active. Only %s work.", working);
        finding_command(f, "t4 usage keys");
    }
    if (s->disk_lasts_s > 0 &&
        (double)s->disk_lasts_s < health_checks[FOUND_DISK_FILLING].limit) {
        f = finding_add(e, FOUND_DISK_FILLING, "",
                        "Without the object store, the disk is full in about %" PRIu64
                        " min.",
                        s->disk_lasts_s / 60);
        finding_host_command(finding_about(f, "", -(int64_t)s->disk_lasts_s), "df -h ",
                             dir);
    }
}

/* Such an object may be intact, and t4 recover could not read it either. */
static void
advise_on_unreadable(struct exam *e, json_t *f)
{
    if (f == NULL || service_limits(e->service)->is_guest ||
        !store_loss_is_unreadable(&e->status.loss))
        return;
    member_set_text(f, "advice", "As the store still has the data, " UNREADABLE_HINT ".");
    finding_store_command(e, f, "verify --deep");
}

static void
examine_self_test(struct exam *e, bool uses_store)
{
    struct self_test_view test;
    json_t *f;

    if (!node_self_test_fails(service_node(e->service), &test))
        return;
    f = finding_add(e, FOUND_SELF_TEST_FAILING, test.why,
                    "This server fails its self-test, so it could not %s.",
                    test.blames == BLAMES_PEER   ? "rejoin after a restart"
                    : test.blames == BLAMES_DISK ? "store a write"
                    : uses_store                 ? "be replaced"
                                                 : "take over");
    if (f == NULL || service_limits(e->service)->is_guest)
        return;
    if (test.blames == BLAMES_PEER) {
        member_set_text(
            f, "advice",
            "Check the peer addresses, the firewall and the peer certificates.");
        finding_command(finding_about(f, "peers", 0), "t4 member list");
    } else if (test.blames == BLAMES_DISK) {
        member_set_text(f, "advice",
                        "Check this server's disk, and replace it if this lasts.");
        finding_host_command(finding_about(f, "disk", 0), "dmesg", slice_str(""));
    } else if (test.blames == BLAMES_OBJECTS) {
        member_set_text(f, "advice",
                        "Keep the disks, and find out what the store has lost.");
        finding_store_command(e, finding_about(f, "objects", 0), "verify");
    } else {
        finding_host_command(f, "t4 plugin check ", e->store);
    }
}

static void
report_failing_store(struct exam *e)
{
    const struct node_status *s = &e->status;
    json_t *f = finding_add(
        e, FOUND_STORE_FAILING, s->leadership.why, "The %s store is failing or slow%s.",
        s->store_is_built_in ? "built-in" : "object",
        s->leadership.refuses_writes ? ", so all writes are refused" : "");

    /* The usual advice is about credentials and a bucket. */
    if (f != NULL && s->store_is_built_in && !service_limits(e->service)->is_guest)
        member_set_text(
            f, "advice",
            "Check that the server can write to its data directory and to the "
            "folder store in it. The server keeps retrying.");
    finding_command(f, "t4 status");
}

/* Whoever has set --object-store-unsafe knows that, and gets a warning of its own. */
static void
examine_conditions(struct exam *e)
{
    const struct node_options *o = node_options_of(service_node(e->service));
    struct error why;

    if (o->store != nullptr && !o->lead.unsafe_store && object_is_unsafe(o->store, &why))
        finding_store_command(
            e,
            finding_add(
                e, FOUND_CONDITIONS_UNSAFE, why.message,
                "The object store's conditional writes are no longer reliable, so two "
                "servers could overwrite each other's data."),
            "store move --to=s3://BUCKET/PREFIX");
}

static void
examine_store(struct exam *e, const struct node_health *h, bool uses_store)
{
    const struct node_status *s = &e->status;
    json_t *f;

    examine_conditions(e);
    if (s->loss.level == LOSS_OF_HISTORY) {
        f = finding_add(
            e, FOUND_HISTORY_LOST, s->loss.what,
            "The object store has lost data that the past or a branch needs.");
        advise_on_unreadable(e, f);
        finding_store_command(e, f, "verify");
    }
    if (s->n_damaged_guests > 0) {
        f = finding_add(e, FOUND_HOSTED_DAMAGED, "",
                        "Hosted databases or branches have lost objects.");
        finding_command(f, "t4 recover");
    }
    if (s->loss.level == LOSS_OF_RECOVERY) {
        f = finding_add(e, FOUND_STORE_LOST, s->loss.what,
                        "No server could start from the object store%s.",
                        h->refuses_writes ? ", so writes are refused" : "");
        advise_on_unreadable(e, f);
        finding_command(f, "t4 recover");
    } else if (uses_store && s->leadership.degraded) {
        report_failing_store(e);
    } else {
        examine_self_test(e, uses_store);
    }
    if (s->checkpoint.failing) {
        f = finding_add(e, FOUND_CHECKPOINTS_FAILING, s->checkpoint.why,
                        "Checkpoints are failing.");
        finding_store_command(e, f, "verify");
    }
}

static void
examine_standby(struct exam *e)
{
    struct node *node = service_node(e->service);
    struct standby_report v;
    json_t *f = NULL;

    if (!node_standby_look(node, &v))
        return;
    if (v.problem[0] != '\0' || v.lag_ms > node_options_of(node)->standby->max_lag_ms)
        f = finding_add(e, FOUND_STANDBY_BEHIND, v.problem,
                        "This standby is not keeping up with its primary: it is %" PRIu64
                        " s behind.",
                        v.lag_ms / 1000);
    else if (!v.is_complete)
        f = finding_add(e, FOUND_STANDBY_INCOMPLETE, "",
                        "This standby's first copy is not complete.");
    finding_store_command(e, f, "standby status");
}

/* What does not hinder requests yet. */
static void
examine_risks(struct exam *e, const struct node_health *h, const struct disk_view *disk)
{
    const struct node_status *s = &e->status;
    struct audit_file *audit = service_limits(e->service)->audit;
    uint64_t lag_ns = h->leads ? s->leadership.waiting_ns : 0;
    uint64_t allowed_ns =
        (uint64_t)node_options_of(service_node(e->service))->lead.upload_age_ns;
    double share =
        s->quota_bytes > 0 ? (double)s->quota_used_bytes / (double)s->quota_bytes : 0;
    json_t *f;

    if (h->clock.problem != CLOCKS_AGREE) {
        f = finding_add(e, FOUND_CLOCK, h->clock.why,
                        "Clocks disagree, so writes may have wrong times.");
        finding_host_command(f, "timedatectl status", slice_str(""));
    }
    ASSERT(health_checks[FOUND_DISK_SLOW].limit * SECOND == SLOW_SYNC_NS);
    if (disk->is_slow) {
        f = finding_add(
            e, FOUND_DISK_SLOW, "",
            "The disk is slow: %u of the last %u syncs of the log took over %.1f s.",
            disk->n_slow_syncs, disk->n_syncs, health_checks[FOUND_DISK_SLOW].limit);
        finding_host_command(f, "cat /proc/pressure/io", slice_str(""));
    }
    if (audit != NULL && audit_file_is_failing(audit)) {
        f = finding_add(e, FOUND_AUDIT_FAILING, "",
                        "The server cannot write its audit log.");
        finding_host_command(f, "df -h", slice_str(""));
    }
    if (gauge_of(e, METRIC_STANDBY_UNFENCED) != 0) {
        f = finding_add(e, FOUND_NOT_FENCED, "",
                        "The old primary has not been told of the promotion, and may "
                        "still accept writes.");
        finding_store_command(e, f, "standby status");
    }
    if (lag_ns > 2 * allowed_ns &&
        (double)lag_ns / 1e9 > health_checks[FOUND_UPLOADS_BEHIND].limit) {
        f = finding_add(e, FOUND_UPLOADS_BEHIND, "",
                        "The object store is %" PRIu64 " s behind.", lag_ns / SECOND);
        finding_command(f, "t4 status");
    }
    if ((double)s->checkpoint.recovery_ms / 1e3 >
        health_checks[FOUND_RECOVERY_SLOW].limit) {
        f = finding_add(e, FOUND_RECOVERY_SLOW, "",
                        "A start on an empty disk would take %" PRIu64 " s.",
                        s->checkpoint.recovery_ms / 1000);
        finding_command(f, "t4 status");
    }
    if (!s->nospace && share > health_checks[FOUND_QUOTA_NEARLY_FULL].limit) {
        int64_t percent = (int64_t)(100 * share);

        f = finding_add(e, FOUND_QUOTA_NEARLY_FULL, "",
                        "The database uses %" PRId64 " %% of its quota.", percent);
        finding_command(finding_about(f, "", percent), "t4 usage keys");
    }
}

/* /status has one alarm for all members. */
static void
examine_members(struct exam *e)
{
    struct cluster_health c;

    service_cluster_health(e->service, &c);
    for (const struct member_health *m = c.member; m < c.member + c.n; m++) {
        enum check_id id = m->state == MEMBER_UNREACHABLE ? FOUND_MEMBER_UNREACHABLE
                                                          : FOUND_MEMBER_UNHEALTHY;
        json_t *f = NULL;

        if (m->id == e->status.member_id || m->state == MEMBER_HEALTHY ||
            m->state == MEMBER_UNKNOWN)
            continue;
        if (!e->only_alarms)
            f = finding_add(e, id, m->reason, "The server %s is %s.", m->name,
                            member_state_name(m->state));
        else if (m == c.trouble)
            f = finding_add(e, id, m->reason, "%s.", c.summary);
        finding_command(finding_about(f, m->name, 0), "t4 member list");
    }
}

void
examine_database(struct exam *e)
{
    struct node *node = service_node(e->service);
    struct node_cluster_view v;
    struct node_health h;
    struct disk_view disk;

    ASSERT(json_array_size(e->findings) == 0);
    service_health(e->service, &h);
    node_cluster_look(node, &v);
    node_look_at_disk(node, &disk);
    examine_readiness(e, &h, &v, &disk);
    examine_space(e);
    if (disk.is_gone) /* the advice for a failing store would lose the data */
        finding_command(
            finding_add(
                e, FOUND_LOG_REMOVED, "",
                "The log was removed from the data directory, so writes are refused."),
            "t4 snapshot save rescue.db");
    else
        examine_store(e, &h,
                      node_is_standby(node) ||
                          (node_is_clustered(node) ? v.leader == e->status.member_id
                                                   : node_leads(node)));
    examine_standby(e);
    /* Whatever /readyz reports must be listed, even if it has no check of its own. */
    if (json_array_size(e->findings) == 0 && h.why[0] != '\0' && !h.blames_clock)
        advise(e, finding_add(e, FOUND_DEGRADED, h.why, "This server is degraded."),
               &disk);
    examine_parent(e);
    examine_risks(e, &h, &disk);
    examine_history(e);
    examine_members(e);
}
