/*
 * health.c - decides whether a server is ready, degraded or without a leader.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/health.h"

#include <stdio.h>

#include "base/shortage.h"
#include "format/unreadable.h"
#include "node/cluster.h"
#include "node/node_int.h"
#include "node/standby.h"

static void
explain(struct node_health *h, const char *subject, const char *reason)
{
    snprintf(h->why, sizeof h->why, "%s%.512s", subject, reason);
}

/* Returns true if this server is slow. */
static bool
look_at_cluster(struct node *n, struct node_health *h)
{
    struct node_cluster_view v;

    node_cluster_look(n, &v);
    /* A leader that is not ready accepts no writes, so it does not count. */
    if (v.is_ready || v.leader != n->core.identity.member_id)
        h->leader = v.leader;
    h->is_ready = v.is_ready && v.leader != 0;
    h->holds_writes = v.leader == n->core.identity.member_id && v.why[0] != '\0';
    explain(h, "", v.why[0] != '\0' || h->is_ready ? v.why : "waiting for a leader");
    return v.is_slow;
}

static void
look_at_single_server(struct node *n, struct node_health *h)
{
    struct leadership_view store = {.state = LEADERSHIP_LEADING};
    bool leads, is_stuck = false;

    if (n->core.leadership != NULL) {
        leadership_look(n->core.leadership, &store);
        is_stuck = leadership_is_stuck(n->core.leadership);
    }
    h->refuses_writes = is_stuck || store.refuses_writes;
    leads = atomic_load(&n->core.leading) && store.state == LEADERSHIP_LEADING;
    /* No other server could answer, so an outage of the store must not drive clients away. */
    h->is_ready = leads;
    if (h->is_ready)
        h->leader = n->core.identity.member_id;
    if (!leads)
        explain(h, store.state == LEADERSHIP_DEPOSED ? "deposed, " : "", store.why);
    else if (is_stuck)
        explain(h, "the log is damaged, and the object store lacks that part: ",
                "writes are refused; run t4 snapshot save before you stop this server");
    else if (store.refuses_writes)
        explain(h, "all writes are refused until the built-in store works: ", store.why);
    else if (store.degraded)
        explain(h, "object store: ", store.why);
}

bool
node_standby_look(const struct node *n, struct standby_report *out)
{
    struct node_standby *s = n->core.options.standby;

    if (s == NULL)
        return false;
    s->look(s, out);
    if (n->core.options.guest != NULL &&
        out->problem[0] != '\0') /* it may name other databases */
        snprintf(out->problem, sizeof out->problem,
                 "copying fails; the server's log says why");
    return true;
}

bool
node_standby_follows(const struct node *n)
{
    struct leadership_view view;

    leadership_look(n->core.leadership, &view);
    return view.state == LEADERSHIP_FOLLOWING && !view.degraded;
}

/* It stays ready while the primary is down, because that is when it is needed. */
static void
look_at_standby(struct node *n, struct node_health *h)
{
    struct standby_report r = {0};
    struct leadership_view store;

    leadership_look(n->core.leadership, &store);
    node_standby_look(n, &r);
    h->is_ready = store.state == LEADERSHIP_FOLLOWING;
    if (store.degraded || !h->is_ready)
        explain(h,
                "object store: ", store.why[0] != '\0' ? store.why : "reading the log");
    else if (r.problem[0] != '\0' || r.lag_ms > n->core.options.standby->max_lag_ms)
        snprintf(h->why, sizeof h->why, "the standby is %llu s behind its primary%s%s",
                 (unsigned long long)(r.lag_ms / 1000), r.problem[0] != '\0' ? ": " : "",
                 r.problem);
}

/* The members still commit writes, so this holds none. */
static void
look_at_uploads(struct node *n, struct node_health *h)
{
    struct leadership_view store;

    leadership_look(n->core.leadership, &store);
    if (store.degraded)
        explain(h, "object store: ", store.why);
}

/* It still serves, but could not take over or start again.  The scrub names lost objects. */
static void
look_at_self_test(struct node *n, struct node_health *h)
{
    struct self_test_view test;

    if (node_self_test_fails(n, &test) && test.blames != BLAMES_OBJECTS)
        explain(h, test.blames == BLAMES_STORE ? "object store: " : "", test.why);
}

static void
look_at_losses(struct node *n, struct node_health *h)
{
    uint32_t guests = n->core.loss.own_watch.n_damaged;
    struct store_loss loss;

    store_loss_look(&n->core, &loss);
    if (loss.level != LOSS_NONE)
        snprintf(h->why, sizeof h->why, "object store: %s, so %s", loss.what,
                 store_loss_is_unreadable(&loss) ? UNREADABLE_HINT
                 : loss.level == LOSS_OF_RECOVERY
                     ? STORE_LOSS_ADVICE
                     : "history or a branch is incomplete; run t4 verify");
    else if (guests > 0) /* anybody may read this, so it has no names */
        snprintf(h->why, sizeof h->why,
                 "object store: %u of the hosted databases and branches have lost "
                 "objects; the log names them",
                 guests);
}

static void
look_at_limits(struct node *n, const struct disk_view *disk, struct node_health *h)
{
    if (atomic_load(&n->limits.disk_full))
        explain(h,
                "NOSPACE: ", "the disk is full, writes are refused until there is room");
    else if (atomic_load(&n->limits.nospace))
        explain(h, "NOSPACE: ", "writes are refused until the alarm is disarmed");
    else if (disk->trouble != NULL)
        explain(h, disk->trouble, ", so writes wait");
}

static void
look_at_hydration(struct node *n, struct node_health *h)
{
    char why[sizeof h->why];

    if (filling_fails(&n->filling, why, sizeof why))
        explain(h, "some keys are not on this disk yet, and cannot be fetched: ", why);
}

static void
look_at_shortages(struct node_health *h)
{
    struct error error;

    for (enum resource r = 0; r < RESOURCES; r++)
        if (shortage_of(r)) {
            shortage_error(r, &error);
            snprintf(h->why, sizeof h->why, "requests wait or are refused: %.80s",
                     error.message);
        }
}

/* Other failures of checkpoints pass by themselves. */
static void
look_at_checkpoints(struct node *n, struct node_health *h)
{
    struct checkpointer *c = lead_hold_checkpoints(&n->lead);
    struct checkpoint_view v = {0};

    if (c != NULL)
        checkpointer_look(c, &v);
    lead_release_checkpoints(&n->lead);
    if (v.lacks_data)
        explain(h, "checkpoints fail: ", v.why);
}

void
node_health(struct node *n, struct node_health *out)
{
    bool is_slow = false;
    struct disk_view disk;

    *out = (struct node_health){0};
    limits_look_at_disk(&n->limits, &disk);
    if (node_is_clustered(n))
        is_slow = look_at_cluster(n, out);
    else if (n->core.options.standby != NULL)
        look_at_standby(n, out);
    else
        look_at_single_server(n, out);
    if (out->is_ready && erasure_holds_clients(&n->erasure)) {
        out->is_ready = false;
        explain(out, "", ERASURE_REASON);
    }
    if (disk.is_gone) /* the built-in store fails too, but this matters more */
        explain(out, "the log was removed from the data directory: ",
                "writes are refused; run t4 snapshot save before you stop this server");
    out->refuses_writes |= disk.is_gone;
    if (out->is_ready && !disk.is_gone && core_writes_await_repair(&n->core)) {
        out->refuses_writes = true;
        look_at_losses(n, out);
    }
    out->leads = out->leader == n->core.identity.member_id;
    if (out->is_ready && atomic_load(&n->restoring.is_stalled)) {
        out->is_ready = false;
        explain(out, "writes wait for a restore, ", "which waits for the object store");
    }
    ASSERT(!out->is_ready || out->leader != 0 || n->core.options.standby != NULL);
    if (out->is_ready && out->why[0] == '\0')
        look_at_limits(n, &disk, out);
    if (out->is_ready && out->why[0] == '\0')
        look_at_hydration(n, out);
    if (out->is_ready && out->why[0] == '\0')
        look_at_shortages(out);
    out->holds_writes |= out->leads && out->why[0] != '\0';
    if (out->leads && out->why[0] == '\0' && node_is_clustered(n))
        look_at_uploads(n, out);
    if (out->is_ready && out->why[0] == '\0' && n->core.options.wants_majority &&
        n->core.loss.level == LOSS_NONE && outage_is_known(&n->core))
        explain(out, "object store: ", "the leader cannot upload");
    if (out->leads && out->why[0] == '\0' && n->core.loss.level == LOSS_NONE)
        look_at_checkpoints(n, out);
    if (out->is_ready && out->why[0] == '\0')
        look_at_losses(n, out);
    if (out->is_ready && out->why[0] == '\0')
        look_at_self_test(n, out);
    if (out->why[0] == '\0' && out->is_ready &&
        metric_get(&n->core.metrics, METRIC_ANSWERS_CROWDED) > 0)
        explain(out, "clients are not reading their responses: ",
                "long reads wait for memory");
    if (out->why[0] == '\0' && out->is_ready && is_slow)
        explain(out, "this server stores writes far more slowly than the others; ",
                "check its disk, its network and its load");
    core_look_at_clock(&n->core, &out->clock);
    out->blames_clock =
        out->why[0] == '\0' && out->is_ready && out->clock.problem != CLOCKS_AGREE;
    if (out->blames_clock)
        snprintf(out->why, sizeof out->why, "%s; %s", out->clock.why, out->clock.remedy);
}

bool
node_has_failed(const struct node *n)
{
    return atomic_load(&n->core.failed);
}
