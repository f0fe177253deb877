/*
 * history.c - the check that names what keeps history beyond --history-retention.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/units.h"
#include "doctor/doctor_int.h"
#include "fleet/expiry.h"
#include "node/standby.h"

static const struct {
    const char *subject, *text, *advice, *command;
} reasons[KEPT_REASONS] = {
    [KEPT_BY_CLOCKS] = {"clocks",
                        "its measured age and its timestamps do not both say so yet",
                        "Wait, or check the clocks. A move, a reboot or an upgrade can "
                        "restart the ages.",
                        "t4 restore list"},
    [KEPT_BY_UPLOADS] = {"uploads", "the writes that replace it are not uploaded",
                         "Check the object store.", "t4 status"},
    [KEPT_BY_LOSS] = {"incomplete", "the object store is incomplete",
                      "Repair the store first.", "t4 recover"},
    [KEPT_BY_BRANCHES] = {"branches", "branches were forked from it",
                          "Unfork the branches that you no longer need.",
                          "t4 branch list"},
    [KEPT_BY_HOLD] = {"holds", "a fork, a copy or a backup holds the store",
                      "If that command was killed, run t4 gc --drop-holds.",
                      "t4 branch list"},
    [KEPT_BY_SLEEP] = {"asleep", "it needs a checkpoint, but no server opens it",
                       "Start a server for it, or send it requests, and keep it open for "
                       "an hour so that it writes a checkpoint.",
                       "t4 status"},
};

static bool
has_come(uint64_t at_ms, uint64_t now_ms)
{
    return at_ms != 0 && at_ms <= now_ms;
}

/* The checkpointer rests in two cases, so it cannot name them itself. */
static struct history_delays
delays_of(struct node *node, const struct node_status *s)
{
    struct history_delays d = s->checkpoint.delays;

    if (!node_leads(node))
        return (struct history_delays){0};
    if (s->loss.level == LOSS_OF_RECOVERY)
        d.from_ms[KEPT_BY_LOSS] = d.late_ms;
    if (s->leadership.waiting_ns > node_options_of(node)->checkpoint.retention_ns +
                                       node_options_of(node)->lead.upload_age_ns + MINUTE)
        d.from_ms[KEPT_BY_UPLOADS] = 1;
    return d;
}

static void
advise(json_t *f, enum history_keeper k, const char *subject)
{
    if (finding_about(f, subject, 0) == NULL)
        return;
    member_set_text(f, "advice", reasons[k].advice);
    finding_command(f, "%s", reasons[k].command);
}

void
examine_history(struct exam *e)
{
    struct node *node = service_node(e->service);
    const struct node_standby *standby = node_options_of(node)->standby;
    struct history_delays d = delays_of(node, &e->status);

    for (enum history_keeper k = 0; k < KEPT_REASONS; k++)
        if (has_come(d.from_ms[k], (uint64_t)doctor_time_ms(e->service)))
            advise(finding_add(e, FOUND_HISTORY_OVERDUE, "",
                               "History is kept beyond the retention, because %s.",
                               reasons[k].text),
                   k, reasons[k].subject);
    if (standby != NULL && standby->is_copier && !service_limits(e->service)->is_guest &&
        env_now_ns(node_env(node)) < standby->keeps_until_ns)
        finding_command(
            finding_about(finding_add(e, FOUND_HISTORY_OVERDUE, "",
                                      "This standby keeps history that its primary has "
                                      "given up, for --standby-keep-deleted."),
                          "standby", 0),
            "t4 standby status");
}

/* --- hosted databases and branches -------------------------------------------------- */

struct tally {
    uint64_t now_ms;
    size_t n[KEPT_REASONS];
    char first[KEPT_REASONS][FLEET_NAME_BYTES];
};

static void
count(void *tally, const char *name, const struct history_delays *d)
{
    struct tally *t = tally;

    for (int k = 0; k < KEPT_REASONS; k++)
        if (has_come(d->from_ms[k], t->now_ms) && t->n[k]++ == 0)
            snprintf(t->first[k], sizeof t->first[k], "%s", name);
}

static void
count_awake(void *tally, const struct fleet_view *v)
{
    struct history_delays d;
    struct node_status s;

    if (v->service == NULL)
        return;
    node_status(service_node(v->service), &s);
    d = delays_of(service_node(v->service), &s);
    count(tally, v->name, &d);
}

void
examine_hosted_history(struct exam *e, struct fleet *fleet)
{
    struct tally t = {.now_ms = (uint64_t)doctor_time_ms(e->service)};

    if (e->only_alarms)
        return;
    fleet_list(fleet, count_awake, &t);
    fleet_list_delays(fleet, count, &t);
    for (enum history_keeper k = 0; k < KEPT_REASONS; k++) {
        char subject[32];

        snprintf(subject, sizeof subject, "hosted-%s", reasons[k].subject);
        if (t.n[k] > 0)
            advise(finding_add(e, FOUND_HISTORY_OVERDUE, "",
                               "In hosted databases or branches, such as %s, history is "
                               "kept beyond the retention, because %s.",
                               t.first[k], reasons[k].text),
                   k, subject);
    }
}
