/*
 * background.c - the checks of work that nobody waits for, and that must have succeeded lately.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/units.h"
#include "doctor/doctor_int.h"
#include "fleet/backups.h"
#include "fleet/sleepers.h"
#include "node/scrubbing.h"
#include "node/standby.h"

#define HOUR_MS (HOUR / MILLISECOND)

static void
count_stuck(void *delays, const struct fleet_view *v)
{
    struct scrub_delays *d = delays;

    if (v->service != NULL && node_scrub_is_stuck(service_node(v->service)) &&
        d->n_failing++ == 0)
        snprintf(d->name, sizeof d->name, "%s", v->name);
}

static void
report_scrub(struct exam *e, json_t *f, const char *subject)
{
    finding_store_command(e, finding_about(f, subject, 0), "verify");
}

/* Only the server that scrubs a database reports it. */
static void
examine_scrub(struct exam *e, struct fleet *fleet)
{
    struct node *node = service_node(e->service);
    struct scrub_delays d = fleet_scrub_delays(fleet);
    json_t *f = NULL;

    if (node_options_of(node)->scrub.interval_ns == 0) {
        f = finding_add(e, FOUND_SCRUB_OFF, "",
                        "The background check of the bucket is off, so a lost object may "
                        "go unnoticed.");
        report_scrub(e, f, "");
        return;
    }
    if (d.pass_ms > 0)
        f = finding_add(
            e, FOUND_SCRUB_OVERDUE, "",
            "The background check of the bucket has not finished for over %" PRIu64 " h.",
            d.pass_ms / HOUR_MS);
    else if (node_scrub_is_stuck(node))
        f = finding_add(
            e, FOUND_SCRUB_OVERDUE, "",
            "The background check of the bucket keeps failing, or is too slow.");
    report_scrub(e, f, "");

    fleet_list(fleet, count_stuck, &d);
    if (d.n_failing > 0)
        f = finding_add(e, FOUND_SCRUB_OVERDUE, "",
                        "The background check of the bucket keeps failing, or is too "
                        "slow, for %zu of the hosted "
                        "databases and branches, such as %s.",
                        d.n_failing, d.name);
    else if (d.round_ms > 0 && f == NULL)
        f = finding_add(e, FOUND_SCRUB_OVERDUE, "",
                        "The background check of the bucket has not visited all sleeping "
                        "databases and branches "
                        "for over %" PRIu64 " h.",
                        d.round_ms / HOUR_MS);
    else
        return;
    if (fleet_scrub_delays(fleet).n_failing > 0)
        member_set_text(f, "advice", "Check its objects, and restore archived ones.");
    report_scrub(e, f, "hosted");
}

/* A standby has a copy of the record, but only the primary can change it. */
static void
examine_backups(struct exam *e, struct fleet *fleet)
{
    struct node *node = service_node(e->service);
    struct env *env = node_env(node);
    struct backup_times t = fleet_backup_times(fleet);
    uint64_t now = env_wall_ms(env);

    if (t.last_ms == 0 || t.overdue_ms == 0 || now <= t.overdue_ms ||
        node_is_standby(node))
        return;
    finding_command(finding_add(e, FOUND_BACKUP_OVERDUE, "",
                                "The last complete backup is %" PRIu64 " h old.",
                                (now - t.last_ms) / HOUR_MS),
                    "t4 backup save URL");
}

static void
examine_format(struct exam *e)
{
    struct node *node = service_node(e->service);
    const struct node_options *o = node_options_of(node);
    const struct format_holds *h = o->format_holds;
    bool is_asked = node_agreed_format(&o->database) < DATA_FORMAT_NEWEST;
    json_t *f;

    if (e->status.data_format >= DATA_FORMAT_NEWEST || node_is_standby(node) ||
        !(is_asked || (h != NULL && (h->by_peers || h->by_standby))))
        return;
    f = finding_add(
        e, FOUND_FORMAT_HELD, "",
        "%s the data format at %u. So a delete of more than 64 MiB is refused, "
        "a lease with more than that ends in several revisions, and a "
        "checkpoint has only 256 MiB for leases.",
        is_asked      ? "--data-format holds"
        : h->by_peers ? "A member that is down, older or held back keeps"
                      : "A standby that is silent, older or held back keeps",
        e->status.data_format);
    if (is_asked)
        member_set_text(f, "advice",
                        "Once you will not go back to t4 0.6.0, restart all servers "
                        "without that flag.");
}

/* The server's own database has a reserve, so it may not feel a full disk for a long time. */
void
examine_room(struct exam *e, bool lacks_room)
{
    const char *dir = node_options_of(service_node(e->service))->data_dir;

    if (lacks_room && !e->status.disk_full)
        finding_host_command(
            finding_add(e, FOUND_DISK_FULL, "",
                        "The disk is too full to wake a database or a branch."),
            "df -h ", slice_str(dir));
}

void
examine_background(struct exam *e, struct fleet *fleet)
{
    if (service_limits(e->service)->is_guest)
        return;
    examine_room(e, fleet_lacks_room(fleet));
    examine_scrub(e, fleet);
    examine_backups(e, fleet);
    examine_format(e);
    examine_hosted_history(e, fleet);
}
