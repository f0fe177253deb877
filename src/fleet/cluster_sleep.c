/*
 * cluster_sleep.c - keeps a database awake on all servers or on none, and spreads the leads.
 *
 * Followers tell the leader when they are used.  When nobody has for long enough, it sends
 * them away, and then releases the lock like the last server of a cluster that stops.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "fleet/cluster_int.h"
#include "format/objects.h"
#include "node/cluster.h"
#include "node/erasure.h"
#include "service/member_health.h"

#define DISMISS_NS (5 * SECOND)
#define CLOSE_TOGETHER_NS (3 * SECOND)
#define SUSPEND_NS (5 * SECOND)
#define GLANCE_NS (2 * SECOND)
#define LOOK_NS (50 * MILLISECOND)
#define RETURN_AFTER_NS (3 * SECOND) /* a server has been up this long before it leads */
#define RETURN_LAG_MAX 1000

struct activity {
    uint64_t used_ns;
    bool is_in_use, is_awake, has_job, must_close, has_failed;
};

static struct activity
activity_of(const struct fleet_link *l)
{
    struct fleet_database *d = l->database;
    struct activity a;

    mutex_lock(&d->fleet->lock);
    a = (struct activity){.used_ns = d->used_ns,
                          .is_in_use = d->n_active > 0 || d->waiting != NULL,
                          .is_awake = d->state == FLEET_AWAKE,
                          .has_job = d->has_job,
                          .must_close = d->must_close,
                          .has_failed = d->failure != NULL};
    mutex_unlock(&d->fleet->lock);
    return a;
}

bool
link_leads(const struct fleet_link *l)
{
    return node_cluster_leader(l->instance->node) == l->cluster->network.self;
}

/* --- falling asleep ----------------------------------------------------------------- */

static bool
has_voters(const struct fleet_link *l)
{
    struct node_cluster_view view;

    node_cluster_look(l->instance->node, &view);
    return view.by_majority;
}

static bool
has_members(const struct fleet_link *l)
{
    struct node_cluster_view view;

    node_cluster_look(l->instance->node, &view);
    return view.n_members > 0;
}

/* Waits a little.  True: no follower that we hear has it open any more. */
static bool
followers_have_gone(struct fleet_link *l)
{
    bool is_alone = true;

    mutex_lock(&l->lock);
    for (const struct link_peer *p = l->peers; p != NULL; p = p->next)
        is_alone &=
            p->session[FLEET_REPLICATION] == 0 || !cluster_hears(l->cluster, p->id);
    if (!is_alone)
        condition_wait_for(&l->peer_left, &l->lock, LOOK_NS);
    mutex_unlock(&l->lock);
    return is_alone;
}

/* A follower cannot take back its leaving, and without the store it would stall all writes. */
static bool
store_answers(const struct fleet_link *l)
{
    struct error error = {0};
    struct buffer text = {0};
    t4_status status =
        object_get(l->instance->store, slice_str(LOCK_KEY), 0, T4_TO_THE_END,
                   OBJECT_TEXT_MAX, OBJECT_ONCE(GLANCE_NS), &text, NULL, &error);

    buffer_free(&text);
    return status == T4_OK;
}

bool
link_dismiss_followers(struct fleet_link *l)
{
    struct peer_ids peers;
    uint64_t until;

    if (!link_leads(l) || has_voters(l) || !store_answers(l) ||
        !table_is_idle(l->database))
        return false;
    link_peers(l, &peers);
    for (uint32_t i = 0; i < peers.n; i++)
        link_say(l, peers.id[i], SAY_SLEEP);
    for (until = cluster_now(l->cluster) + DISMISS_NS; !followers_have_gone(l);) {
        if (!table_is_idle(l->database))
            return false; /* link_tick() calls back those that have left */
        /* A follower whose disk hangs leaves the sync set, but never finishes closing. */
        if (cluster_now(l->cluster) >= until)
            return !has_members(l);
    }
    return true;
}

/* All threads that close databases may be stuck.  The next leader must not be such a server. */
static void
leave_early(struct fleet_link *l)
{
    if (!activity_of(l).has_failed)
        node_cluster_leave(l->instance->node, 0);
}

/* The alarm DIVERGED keeps it awake, because this server cannot leave. */
void
link_on_sleep(struct fleet_link *l, uint64_t leader)
{
    if (node_is_diverged(l->instance->node) || node_is_erasing(l->instance->node) ||
        !table_sleep(l->database, l->told_ns))
        link_say(l, leader, SAY_BUSY);
    else
        leave_early(l);
}

/* A node that has failed must write nothing more (I2), so its peers elect a leader instead. */
bool
link_withdraw(struct fleet_link *l)
{
    uint64_t until;

    if (activity_of(l).has_failed)
        return false;
    /* Voters never release the lock.  This hold ends with the node. */
    if (l->closes_everywhere && (l->instance->options.wants_majority || has_voters(l)))
        node_cluster_hold_lock(l->instance->node, SUSPEND_NS, &(struct error){0});
    until = cluster_now(l->cluster) + CLOSE_TOGETHER_NS;
    /* Otherwise it would hand the lead to a server that is closing too. */
    while (l->closes_everywhere && link_leads(l) && !followers_have_gone(l) &&
           cluster_now(l->cluster) < until)
        continue;
    return link_leave(l) &&
           !has_voters(l); /* a voter's directory is never just a cache */
}

/* --- the tick ----------------------------------------------------------------------- */

/* A peer may have refused to open it before, or have left for a sleep that was called off. */
static void
call_absent_peers(struct fleet_link *l, const struct peer_ids *connected)
{
    struct peer_ids present;

    link_peers(l, &present);
    for (uint32_t i = 0; i < connected->n; i++) {
        bool is_present = false;

        for (uint32_t k = 0; k < present.n; k++)
            is_present |= present.id[k] == connected->id[i];
        if (!is_present && cluster_hears(l->cluster, connected->id[i]))
            link_say_open(l, connected->id[i], FLEET_REPLICATION, 0);
    }
}

static bool
is_fit_to_lead(struct fleet_link *l, uint64_t peer)
{
    struct cluster_health *health;
    struct node_health own;
    bool is_fit = false;

    mutex_lock(&l->lock);
    for (const struct link_peer *p = l->peers; p != NULL; p = p->next)
        is_fit |= p->id == peer && cluster_now(l->cluster) - p->up_ns >= RETURN_AFTER_NS;
    mutex_unlock(&l->lock);
    if (!is_fit)
        return false;
    health = mem_alloc(sizeof *health);
    service_cluster_health(l->instance->service, health);
    service_health(l->instance->service, &own);
    is_fit = false;
    /* If the store's clock or the log's time is wrong, every member is degraded for long. */
    for (const struct member_health *m = health->member; m < health->member + health->n;
         m++)
        is_fit |= m->id == peer &&
                  (m->state == MEMBER_HEALTHY || (m->blames_clock && own.blames_clock)) &&
                  m->has_all_keys && m->lag >= 0 && m->lag < RETURN_LAG_MAX;
    mem_free(health);
    return is_fit;
}

/* Once after a peer has come up, so that a failed handover or an operator's is not repeated. */
static void
return_lead(struct fleet_link *l, uint64_t leader, uint32_t *n_moves)
{
    uint64_t preferred = cluster_preferred(l->cluster, l->name);

    if (preferred == leader) {
        l->may_return_lead = false;
    } else if (link_leads(l) && *n_moves > 0 && is_fit_to_lead(l, preferred) &&
               node_cluster_move_leader(l->instance->node, preferred) == T4_OK) {
        l->may_return_lead = false;
        --*n_moves;
    }
}

void
link_tick(struct fleet_link *l, const struct peer_ids *connected, uint32_t *n_moves)
{
    uint64_t leader = node_cluster_leader(l->instance->node);
    struct activity a = activity_of(l);

    if (l->closes_everywhere && leader != 0 && !link_leads(l) &&
        !l->instance->options.wants_majority && !has_voters(l))
        leave_early(l);
    if (a.has_job || a.must_close)
        return;
    if (!a.is_awake)
        link_look(l);
    if (leader == 0 || link_leads(l)) {
        call_absent_peers(l, connected);
    } else if (atomic_exchange(&l->told_ns, a.used_ns) != a.used_ns || a.is_in_use) {
        link_say(l, leader, SAY_BUSY);
    }
    if (leader != 0 && l->may_return_lead)
        return_lead(l, leader, n_moves);
}
