/*
 * member.c - the interface of a clustered node (cluster.h), and its tick.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/crc32c.h"
#include "base/hints.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/units.h"
#include "node/keeper/erasure_int.h"
#include "node/member/member_int.h"
#include "node/node_int.h"

#define TICK_NS (SECOND / 20)
#define WATCH_PREFIX_NS (10 * SECOND) /* below prefix_mark_ns */
#define COMPLAIN_NS (3 * SECOND)      /* a problem that lasts this long is logged */
#define COMPLAIN_AGAIN_NS (60 * SECOND)
#define UNMET_NS (15 * SECOND)
#define NAMED_MAX                                                                        \
    4u /* missing members in a message, which must leave room for the advice */
#define JOIN_US 10000000u /* a healthy follower is in the sync set well before this */

/* --- the view ----------------------------------------------------------------------- */

/* [lock] */
static void
explain_no_leader(const struct member *m, char *out, size_t size)
{
    const struct lock_object *l = &m->known.body;

    /* A voter with the shorter log awaits nobody, but has the same problem. */
    if ((cluster_awaits_voters(&m->machine) || cluster_has_votes(&m->machine)) &&
        m->machine.o.is_superseded)
        snprintf(out, size,
                 "another server has gone on without this one after a recovery or a "
                 "restore, so an election could lose its writes; " RECOVER_HINT);
    else if (cluster_awaits_voters(&m->machine))
        snprintf(out, size,
                 "too few voters have kept running, so they wait for the silent ones; %s",
                 m->machine.o.member_wait == CLUSTER_FOREVER
                     ? "if those are lost, " RECOVER_HINT
                     : "they go on after --member-wait");
    else if (cluster_has_votes(&m->machine) ||
             (lock_has_votes(l) && m->store_error.status == T4_OK))
        snprintf(out, size,
                 "no leader, and an election needs a majority of the voters; start them; "
                 "if they are lost, " RECOVER_HINT);
    else if (m->store_error.status != T4_OK)
        snprintf(out, size, "no leader, and an election needs the object store: %.400s",
                 m->store_error.message);
    else if (l->move != MOVE_NONE)
        snprintf(out, size, "the store was moved or removed");
    else if (l->n_members > 0 && m->machine.asks_first)
        snprintf(out, size,
                 "%.200s leads, but this server cannot reach it; check the network, and "
                 "that no other server runs on a copy of this data directory",
                 l->address);
    else if (l->n_members > 0 &&
             !cluster_counts_log(m->machine.lock.set.inc[SELF], m->machine.inc))
        snprintf(
            out, size,
            "no contact with the %u members that have the newest writes (last leader: "
            "%.200s); start one of them; if their disks are lost, " RECOVER_HINT,
            l->n_members, l->address);
    else if (l->counter > 0 && l->n_members == 0 && !l->released &&
             !cluster_same_directory(l->holder, m->machine.inc))
        snprintf(out, size,
                 "%.200s holds the lock, but is down, unreachable or running without "
                 "--peer-listen; if its disk is lost, " RECOVER_HINT,
                 l->address);
    else if (l->counter > 0 && l->released && !lock_suits_cluster(l))
        snprintf(out, size,
                 "a repair has made the lock for a single server; " RECOVER_HINT);
    else
        snprintf(out, size, "waiting for a leader");
}

/* [lock] */
static void
explain_comparing(const struct member *m, char *out, size_t size)
{
    const struct cluster *c = &m->machine;
    const char *url = object_url(m->core->options.store);
    struct buffer text = {0};

    buffer_printf(&text, "this server has restarted, and compares logs before it leads");
    for (uint32_t i = 0, n = 0; i < c->o.nodes; i++)
        if (cluster_awaits(c, i) && n++ < NAMED_MAX)
            buffer_printf(&text, "; waiting for member %" PRIx64, m->peer[i].id);
    if (cluster_lacks_logs(c)) {
        buffer_printf(&text,
                      "; %s, so start the other members on their data directories; if "
                      "those are lost for good, give up any writes that only they had "
                      "with t4 recover --alone --object-store=",
                      c->o.lost_entries ? "its own log has lost entries"
                                        : "its own disk may be out of date");
        /* A part of the URL may be that of another database. */
        buffer_append_text(&text, text.len + strlen(url) < size ? url : "URL");
    } else if (m->witness != 0) {
        buffer_printf(&text,
                      "; member %" PRIx64
                      " has refused the store, and may have later writes; " RECOVER_HINT,
                      m->witness);
    } else {
        buffer_printf(&text, "; after --member-wait it goes on, and revisions jump");
    }
    snprintf(out, size, "%.*s", (int)text.len, (const char *)text.data);
    buffer_free(&text);
}

/* [lock] */
static void
explain(const struct member *m, const struct disk_view *disk, char *out, size_t size)
{
    const struct cluster *c = &m->machine;
    struct leadership_view store;

    if (c->role == CLUSTER_LEADER) {
        leadership_look(m->core->leadership, &store);
        if ((store.degraded || m->store_error.status != T4_OK) &&
            (cluster_set_is_empty(&c->set) || !cluster_set_equal(&c->set, &c->wanted)) &&
            (c->commit < c->log.last || !m->is_ready))
            snprintf(out, size, "writes wait for the object store: %.400s",
                     store.degraded ? store.why : m->store_error.message);
        else if (!cluster_is_able(c) && store.is_lost)
            snprintf(out, size, "object store: %.400s", store.why);
        else if (!cluster_is_able(c))
            snprintf(out, size,
                     "this leader cannot reach its members or the object store, or its "
                     "disk is stalled");
        else if (cluster_lacks_voters(c))
            snprintf(out, size,
                     "writes wait for a majority of the voters; start those that are "
                     "down, and check the disks of the others");
        else if (!m->is_ready)
            snprintf(out, size, "waiting for the first commit of this term");
    } else if (c->role == CLUSTER_COMPARING) {
        explain_comparing(m, out, size);
    } else if (m->is_ready) {
        return;
    } else if (disk->trouble != NULL && atomic_load(&m->leader) != 0) {
        snprintf(out, size, "%s, so this server cannot follow the leader", disk->trouble);
    } else if (c->fetching) {
        snprintf(out, size, "fetching the log from the object store");
    } else if (atomic_load(&m->leader) != 0) {
        snprintf(out, size, "catching up with the leader%s",
                 m->is_stalled ? ", but without progress" : "");
    } else {
        explain_no_leader(m, out, size);
    }
}

/*
 * A follower must answer, catch up and prove its speed, and then the lock must change.  So after a
 * start or an election, even a healthy one is outside the sync set for a while.
 */
static bool
is_joining(const struct member *m, uint32_t i)
{
    const struct cluster *c = &m->machine;
    uint64_t now = core_now(m->core) / 1000;

    if (c->role != CLUSTER_LEADER || i == SELF || c->set.inc[i] != 0 ||
        !m->peer[i].is_up || cluster_is_slow(c, i))
        return false;
    if (c->peer[i].abstains && !c->o.may_vote[i]) /* a replica never joins */
        return false;
    return c->wanted.inc[i] != 0 || now < m->peer[i].up_at + JOIN_US ||
           now < c->promised_at + JOIN_US;
}

static void
look(struct member *m, struct node_cluster_view *out)
{
    const struct cluster *c = &m->machine;
    struct disk_view disk;

    limits_look_at_disk(m->limits, &disk);
    mutex_lock(&m->lock);
    *out = (struct node_cluster_view){.leader = atomic_load(&m->leader),
                                      .term = c->promise,
                                      .is_ready = m->is_ready,
                                      .may_serve = m->may_serve,
                                      .is_slow = cluster_is_slow(c, SELF),
                                      .never_syncs = c->o.mode == CLUSTER_WAIT_NONE,
                                      .is_replica = c->o.replica};
    for (uint32_t i = 0; i < c->o.nodes && out->n_members < NODE_SERVERS_MAX; i++)
        if (c->role != CLUSTER_FOLLOWER && c->set.inc[i] != 0)
            out->n_members++;
    for (uint32_t i = 0; i < c->o.nodes; i++)
        out->n_joining += is_joining(m, i);
    out->by_majority = cluster_has_votes(c) && c->voters.is_open;
    for (uint32_t i = 0; i < c->o.nodes && out->n_voters < NODE_SERVERS_MAX; i++)
        if (out->by_majority && c->voters.set.inc[i] != 0)
            out->voter[out->n_voters++] = m->peer[i].id;
    explain(m, &disk, out->why, sizeof out->why);
    if (!m->is_ready)
        catchup_explain(&m->catchup, out->why, sizeof out->why);
    if (erasure_holds_clients(m->core->erasure)) {
        if (out->is_ready)
            snprintf(out->why, sizeof out->why, ERASURE_REASON);
        out->is_ready = out->may_serve = false;
    }
    divergence_show(m->core, out);
    mutex_unlock(&m->lock);
}

void
node_cluster_look(struct node *n, struct node_cluster_view *out)
{
    if (n->core.member != NULL)
        look(n->core.member, out);
    else
        *out = (struct node_cluster_view){.leader = node_cluster_leader(n),
                                          .term = n->core.term,
                                          .is_ready = n->core.leading,
                                          .may_serve = true};
}

void
node_cluster_progress(struct node *n, struct node_progress *out)
{
    struct member *m = n->core.member;
    const struct cluster *c = &m->machine;
    bool leads, has_read_lock, has_voters;

    _Static_assert(CLUSTER_MAX <= NODE_PROGRESS_MAX, "every peer has a row");
    mutex_lock(&m->lock);
    leads = c->role == CLUSTER_LEADER;
    has_read_lock = atomic_load(&m->leader) == 0 && m->store_error.status == T4_OK &&
                    c->lock.term != 0 && c->lock.term >= c->promise;
    out->is_leaderless = cluster_is_leaderless(c);
    has_voters = cluster_has_votes(c);
    out->n = leads || has_read_lock || has_voters ? c->o.nodes : 0;
    for (uint32_t i = 0; i < out->n; i++) {
        uint64_t match = i == SELF ? c->commit : c->peer[i].match;

        out->server[i].id = m->peer[i].id;
        out->server[i].is_syncing = (leads        ? &c->set
                                     : has_voters ? &c->voters.set
                                                  : &c->lock.set)
                                        ->inc[i] != 0;
        out->server[i].lag = !leads || match == 0 ? -1
                             : match < c->commit  ? (int64_t)(c->commit - match)
                                                  : 0;
    }
    mutex_unlock(&m->lock);
}

void
node_cluster_count(struct node *n, uint32_t voters, uint32_t unreachable,
                   uint32_t leaderless)
{
    struct member *m = n->core.member;

    mutex_lock(&m->lock);
    m->machine.o.majority = 2 * leaderless > voters    ? MAJORITY_LEADERLESS
                            : 2 * unreachable > voters ? MAJORITY_UNREACHABLE
                                                       : MAJORITY_NEAR;
    mutex_unlock(&m->lock);
}

void
node_cluster_set_servers(struct node *n, const uint64_t *id, uint32_t count)
{
    struct member *m = n->core.member;
    struct cluster_set listed = {0};

    mutex_lock(&m->lock);
    for (uint32_t k = 0; k < count && m->is_running; k++) {
        uint32_t i = member_add(m, id[k], &listed);

        if (i < CLUSTER_MAX)
            listed.inc[i] = 1;
    }
    for (uint32_t i = 0; i < CLUSTER_MAX; i++)
        m->machine.o.may_vote[i] = listed.inc[i] != 0;
    mutex_unlock(&m->lock);
}

/* A leader judges the store by its uploads, and acts on that, so this must not mix in. */
void
node_cluster_note_store(struct node *n, const struct error *why)
{
    leadership_note_follower(n->core.leadership, n->core.leading ? NULL : why);
}

uint64_t
node_cluster_leader(const struct node *n)
{
    if (n->core.member == NULL)
        return n->core.leading ? n->core.identity.member_id : 0;
    return atomic_load(&n->core.member->leader);
}

uint64_t
node_cluster_leader_term(const struct node *n)
{
    return atomic_load(&n->core.member->counted_term);
}

bool
member_may_lack_writes(struct member *m, bool is_behind)
{
    bool may;

    mutex_lock(&m->lock);
    may = (is_behind || m->machine.o.lost_entries) && !m->must_record && !m->is_recorded;
    mutex_unlock(&m->lock);
    return may;
}

bool
node_is_diverged(const struct node *n)
{
    return atomic_load_explicit(&n->core.divergence.is_raised, memory_order_relaxed);
}

bool
node_is_stalled(const struct node *n)
{
    return n->core.member != NULL && atomic_load(&n->core.member->is_stalled);
}

bool
node_is_clustered(const struct node *n)
{
    return n->core.member != NULL;
}

/* --- the tick ----------------------------------------------------------------------- */

static void
log_elections(struct member *m, const struct node_cluster_view *v, uint64_t now)
{
    struct logged *said = &m->said;
    uint32_t listed = 0;
    bool is_as_wanted;

    if (v->by_majority != said->by_majority)
        LOG_INFO(v->by_majority ? "a majority of the voters elects the leader"
                                : "the lock in the object store elects the leader",
                 NULL);
    said->by_majority = v->by_majority;
    mutex_lock(&m->lock);
    is_as_wanted = v->by_majority == m->options.wants_majority || m->machine.o.needs_lock;
    for (uint32_t i = 0; i < CLUSTER_MAX; i++)
        listed += m->machine.o.may_vote[i];
    mutex_unlock(&m->lock);
    /* t4 etcd sets --elections by itself, even on one machine, where it makes no difference. */
    is_as_wanted |= listed < 2 && !v->by_majority;
    if (is_as_wanted || !v->is_ready || v->is_replica || said->unmet_ns == 0)
        said->unmet_ns = now + UNMET_NS;
    if (now < said->unmet_ns)
        return;
    said->unmet_ns = UINT64_MAX;
    LOG_WARN("the cluster does not follow this server's --elections yet", "needs",
             v->by_majority
                 ? "the object store, and --elections=lock on most voters"
                 : "the object store, three servers that are not replicas, and "
                   "--elections=majority on all",
             NULL);
}

static void
log_changes(struct member *m, struct logged *said, bool is_comparing, uint64_t now)
{
    struct node_cluster_view v;
    char number[24];
    uint64_t comparison;

    look(m, &v);
    log_elections(m, &v, now);
    comparison = v.term ^ (uint64_t)crc32c(0, v.why, strlen(v.why)) << 32;
    if (is_comparing && comparison != said->comparison) { /* a new reason */
        said->comparison = comparison;
        said->complain_ns = now + COMPLAIN_NS / 6;
    }
    if (v.why[0] == '\0') {
        said->complain_ns = now + COMPLAIN_NS;
    } else if (now >= said->complain_ns) {
        said->complain_ns = now + COMPLAIN_AGAIN_NS;
        LOG_WARN("this server cannot serve all requests", "reason", v.why, NULL);
    }
    if (v.leader == 0 || (v.term == said->term && v.n_members == said->n_members))
        return;
    said->term = v.term;
    said->n_members = v.n_members;
    if (v.leader != m->core->identity.member_id) {
        snprintf(number, sizeof number, "%" PRIu64, v.term);
        LOG_INFO("following", "leader", log_hex(v.leader).text, "term", number, NULL);
    } else if (v.n_members > 0) {
        snprintf(number, sizeof number, "%u", v.n_members);
        LOG_INFO(v.by_majority ? "writes commit on a majority of the members"
                               : "writes commit on the members",
                 "members", number, NULL);
    } else {
        LOG_INFO("writes commit in the object store", NULL);
    }
}

/* [lock] The log thread leaves the store alone as long as we lead. */
static void
attach_to_store(struct member *m)
{
    if (!m->must_attach || !member_leads(m) || !cluster_may_fence(&m->machine) ||
        !leadership_can_attach(m->core->leadership) || thread_reserve(1, NULL) != T4_OK)
        return;
    m->must_attach = false;
    m->lead->term = m->led_term;
    leadership_attach(m->core->leadership, cluster_uploadable(&m->machine));
}

/* [lock] Only a full election begins a new data format, or deals with what was lost. */
static bool
needs_fence(const struct member *m)
{
    const struct core *c = m->core;

    if (identity_wanted_format(c) > c->identity.format ||
        m->own.data_format > c->identity.format || c->loss.level != LOSS_NONE ||
        c->options.lead.accept_loss || c->divergence.is_raised ||
        !filling_is_complete(m->lead->filling))
        return true;
    return member_leads(m) &&
           (m->must_attach || leadership_store_is_lost(c->leadership) ||
            leadership_state(c->leadership) != LEADERSHIP_LEADING);
}

/* [lock] */
static void
update_wishes(struct member *m)
{
    m->machine.o.wants_votes =
        m->options.wants_majority && m->core->identity.format >= DATA_FORMAT_VOTES;
    m->machine.o.needs_fence = needs_fence(m);
    m->machine.o.wants_swap =
        member_leads(m) && identity_wanted_format(m->core) > m->known.body.data_format;
    m->machine.o.is_superseded = m->refusing_generation > m->own.generation ||
                                 m->newest_generation > m->own.generation;
    m->machine.o.needs_lock = m->lock_holds > 0 || m->machine.now < m->suspended_until;
}

/* [lock] Which old entries a leader by votes can send, and which the keeper must leave it. */
static void
look_at_old_log(struct member *m)
{
    struct cluster *c = &m->machine;
    uint64_t first = wal_first_index(m->core->wal), everywhere = UINT64_MAX;

    if (first <= m->unreadable)
        first = m->unreadable + 1;
    c->oldest = first == 1 ? 1 : first + 1; /* an append names the term before it */
    for (uint32_t i = SELF + 1; i < c->o.nodes && member_leads(m) && c->by_votes; i++)
        if (c->o.may_vote[i] && c->peer[i].match < everywhere)
            everywhere = c->peer[i].match;
    m->on_all_voters = everywhere;
}

/* [lock] The leader also paces writes for the watchers of its followers. */
static void
exchange_watch_rates(struct member *m)
{
    const struct cluster *c = &m->machine;
    uint64_t now = core_now(m->core), rate = 0;

    m->own.watch_rate = watch_rate_get(&m->limits->own_watchers, now);
    m->own.paces = m->own.watch_rate != 0;
    for (uint32_t i = SELF + 1; i < c->o.nodes && member_leads(m); i++)
        if (m->peer[i].is_up && c->now - c->peer[i].heard < c->o.wait)
            rate = watch_rate_lower(rate, m->peer[i].watch_rate);
    watch_rate_set(&m->limits->peer_watchers, rate, now);
}

/* [lock] The leader's checks notice an emptied prefix.  But there may be none, or it may be cut off from the store. */
static void
watch_prefix(struct member *m)
{
    struct lock_worker *w = &m->reader;
    uint64_t now = core_now(m->core);

    if (w->watched_ns == 0) {
        w->watched_ns = now;
    } else if (now - w->watched_ns >= WATCH_PREFIX_NS && !member_leads(m) &&
               !m->core->awaits_copy && m->core->options.hand_over == NULL) {
        w->watched_ns = now;
        w->must_mark = true;
        lazy_wake(&w->thread);
    }
}

/* [lock] */
static void
tick(struct member *m, bool cannot_fetch)
{
    const struct cluster *c = &m->machine;
    struct cluster_event event = {.kind = EV_TICK, .busy = m->sync_writes};

    /* The log thread may be waiting for space, which only dropping old segments frees. */
    if (c->role == CLUSTER_FOLLOWER && atomic_load(&m->limits->disk_low) &&
        !c->o.is_halted && m->leader_covered > atomic_load(&m->publication->covered))
        atomic_store(&m->publication->covered, m->leader_covered);
    m->own.covered = atomic_load(&m->publication->covered);
    m->own.given_up = erasure_given_up(m->core->erasure);
    m->own.gives_up = m->own.given_up.index > 0;
    if (atomic_exchange(&m->core->erasure->has_let_in, false))
        m->has_changed = true;
    if (m->core->loss.level != LOSS_NONE || m->loss.level != LOSS_NONE) {
        store_loss_look(m->core, &m->loss);
        m->own.lacks_history = m->loss.level == LOSS_OF_HISTORY;
        m->own.lacks_recovery = m->loss.level == LOSS_OF_RECOVERY;
        m->own.lost = slice_str(m->loss.what);
    }
    m->own.is_filling = filling_advances(m->lead->filling);
    m->own.lacks_store = member_leads(m) && outage_is_known(m->core);
    exchange_watch_rates(m);
    look_at_old_log(m);
    update_wishes(m);
    attach_to_store(m);
    watch_prefix(m);
    member_examine(m, cannot_fetch, &event);
    member_step(m, event, NULL);
    member_log_drops(m);
    /* A reader keeps segments on the disk. */
    for (uint32_t i = 0; i < c->o.nodes; i++)
        if (!member_leads(m) || c->now - c->peer[i].kept > c->o.drop)
            member_close_reader(&m->peer[i]);
    /* Only a working leader counts down leases. A frozen one stops without being told. */
    core_run_lease_clock(
        m->core, member_leads(m) && atomic_load(&m->leader) != 0 ? c->o.wait * 1000 : 0);
}

/*
 * [lock] While all is well, a hosted database needs a tick only for each heartbeat.  Those of
 * all databases then leave in one packet.
 */
static uint64_t
tick_period(const struct member *m)
{
    const struct cluster *c = &m->machine;
    uint64_t half = c->o.heartbeat * 1000 / 2;

    if (core_batches_upkeep(m->core) && m->is_ready && atomic_load(&m->leader) != 0 &&
        (member_leads(m) ? cluster_set_equal(&c->set, &c->wanted) && !c->leaving
                         : c->now - m->heard_at < 3 * c->o.heartbeat))
        return half * 5 / 2;
    return half < TICK_NS ? half : TICK_NS;
}

static void
on_timer(struct timer *t)
{
    struct member *m = container_of(t, struct member, timer);
    uint64_t now = core_now(m->core), interval;
    bool is_due = keeper_tick(m->keeper, now), has_changed, has_led, is_comparing;
    bool cannot_fetch = m->ticked_as_leader && filling_fails(m->lead->filling, NULL, 0);
    struct disk_view disk;

    limits_look_at_disk(m->limits, &disk);
    mutex_lock(&m->lock);
    if (!m->is_running) {
        mutex_unlock(&m->lock);
        return;
    }
    member_watch_progress(m, &disk);
    tick(m, cannot_fetch);
    interval = tick_period(m);
    is_comparing = m->machine.role == CLUSTER_COMPARING;
    m->ticked_as_leader = member_leads(m);
    has_led = is_due && m->applied != m->ticked_index && member_leads(m);
    if (is_due)
        m->ticked_index = m->applied;
    has_changed = m->has_changed;
    m->has_changed = false;
    mutex_unlock(&m->lock);
    if (has_changed && m->options.changed != NULL)
        m->options.changed(m->options.arg);
    if (has_changed || has_led)
        checking_stir(m->checking);
    member_expire(m);
    log_changes(m, &m->said, is_comparing, now);
    timer_set_tick(t, interval);
}

/* --- the network -------------------------------------------------------------------- */

bool
node_peer_up(struct node *n, uint64_t peer)
{
    const struct cluster_set none = {0};
    struct member *m = n->core.member;
    uint32_t others = 0, i = CLUSTER_MAX;

    mutex_lock(&m->lock);
    for (uint32_t k = 0; k < CLUSTER_MAX; k++)
        others += m->peer[k].is_up && m->peer[k].id != peer;
    if (m->is_running && others + 1 < NODE_SERVERS_MAX && peer != m->peer[SELF].id)
        i = member_add(m, peer, &none);
    if (i < CLUSTER_MAX) {
        m->peer[i].is_up = true;
        m->peer[i].up_at = core_now(m->core) / 1000;
    }
    mutex_unlock(&m->lock);
    return i < CLUSTER_MAX;
}

void
node_peer_down(struct node *n, uint64_t peer)
{
    struct member *m = n->core.member;
    uint32_t i;

    mutex_lock(&m->lock);
    i = member_find(m, peer);
    if (i < CLUSTER_MAX) {
        m->peer[i].is_up = false;
        m->peer[i].era_tag = 0; /* it may come back with another disk */
        if (i == m->machine.leader)
            cluster_end_allowance(&m->machine);
        member_update_view(m);
        if (m->core->options.hand_over == NULL && member_leads(m)) {
            m->reader.must_mark = true;
            lazy_wake(&m->reader.thread);
        }
    }
    mutex_unlock(&m->lock);
}

void
node_peer_gone(struct node *n, uint64_t peer)
{
    struct member *m = n->core.member;
    uint32_t i;

    mutex_lock(&m->lock);
    i = member_find(m, peer);
    if (i != SELF && i < CLUSTER_MAX && !m->peer[i].is_up) {
        member_step(m, (struct cluster_event){.kind = EV_GONE, .peer = i}, NULL);
        member_log_drops(m);
    }
    mutex_unlock(&m->lock);
}

void
node_peer_refused(struct node *n)
{
    struct member *m = n->core.member;

    mutex_lock(&m->lock);
    if (m->is_running && core_now(m->core) - m->reader.refused_ns >= SECOND) {
        m->reader.refused_ns = core_now(m->core);
        m->reader.must_mark = true;
        lazy_wake(&m->reader.thread);
    }
    mutex_unlock(&m->lock);
}

static void
hear_of_loss(struct core *c, const struct peer_news *news)
{
    struct store_loss loss = {.level = news->lacks_recovery  ? LOSS_OF_RECOVERY
                                       : news->lacks_history ? LOSS_OF_HISTORY
                                                             : LOSS_NONE};

    if (news->lost.len > 0 && news->lost.len < sizeof loss.what)
        memcpy(loss.what, news->lost.data, news->lost.len);
    store_loss_set(c, &loss);
}

/*
 * [lock] A restore or a recovery starts a new generation, which may replace even committed
 * entries. We then treat the leader's log as out of reach, and so fetch the chain.
 */
static void
hear_leader(struct member *m, struct peer_message *p)
{
    struct cluster_msg *msg = &p->msg;
    bool has_joined = msg->commit > 0 || msg->last > 0;
    /* A notice may overtake other messages, or fall behind them. */
    bool is_newest = msg->term != m->machine.term || msg->seq >= m->machine.seq;

    if (msg->term < m->machine.promise)
        return;
    m->heard_term = msg->term;
    if (msg->needs_lock)
        member_suspend_votes(m);
    if (msg->able)
        m->heard_at = m->machine.now;
    if (is_newest) {
        m->heard.accepts = p->news.accepts;
        m->last_leader = m->peer[msg->from].id;
        if (atomic_exchange(&m->leader_lacks_store, p->news.lacks_store) !=
            p->news.lacks_store)
            core_stir(m->core);
        m->leader_has_votes = msg->by_votes;
        m->leader_commit = has_joined && p->news.generation != m->own.generation
                               ? UINT64_MAX
                               : msg->commit;
    }
    if (is_newest &&
        (p->news.lost.len > 0 || (p->news.accepts && m->core->loss.level != LOSS_NONE)))
        hear_of_loss(m->core, &p->news);
    if (is_newest && p->news.gives_up)
        erasure_hear(m->core->erasure, &p->news.given_up);
    if (has_joined && p->news.generation != m->own.generation) {
        msg->install = true;
        msg->prev = msg->last = UINT64_MAX;
    } else if (has_joined && is_newest) {
        /* Its place in the chain is ours only if our log is known to be the same. */
        if (msg->term == m->machine.term &&
            m->machine.matched >= p->news.place.last_index)
            m->heard = p->news;
        m->leader_covered = p->news.covered;
        if (m->catch_up_to == 0) {
            m->catch_up_to = msg->commit;
            m->catch_up_since = m->machine.now;
        }
    }
}

/*
 * [lock] Voters that a recovery has given up can still elect each other, in any term. Nobody
 * follows their leader, and they stop once they hear of the new generation.
 */
static bool
admit_generation(struct member *m, struct peer_message *p)
{
    uint64_t theirs = p->news.generation;

    if (p->msg.kind == MSG_APPEND && theirs > m->own.generation &&
        theirs > m->newest_generation) {
        m->newest_generation = theirs;
        if (m->machine.by_votes)
            member_step(m, (struct cluster_event){.kind = EV_RESIGN}, NULL);
        if (m->machine.role == CLUSTER_FOLLOWER)
            member_show_voters(m);
    }
    if (p->msg.by_votes && (theirs < m->own.generation || theirs < m->newest_generation))
        return false;
    /* A voter's disk may have been set back to before a restore.  Its vote may still be needed. */
    if (p->msg.kind == MSG_CAMPAIGN) {
        /* An older candidate must hear of us, or it would go on as if we were silent. */
        p->msg.is_outdated = theirs < m->own.generation;
        return true;
    }
    if (p->msg.kind == MSG_VOTE) {
        if (theirs > m->refusing_generation && !p->msg.matched)
            m->refusing_generation = theirs;
        return theirs <= m->own.generation;
    }
    return p->msg.kind < MSG_READ_OK || theirs == m->own.generation;
}

bool
node_peer_message(struct node *n, uint64_t peer, struct t4_slice message)
{
    struct member *m = n->core.member;
    struct peer_message p;
    t4_status status = peer_message_decode(message, &p);

    if (status != T4_OK)
        return status == T4_E_UNSUPPORTED &&
               (catchup_deliver(&m->catchup, peer, message) ||
                checking_receive(&n->checking, peer, message));
    mutex_lock(&m->lock);
    p.msg.from = member_find(m, peer);
    if (p.msg.from != SELF && p.msg.from < CLUSTER_MAX && member_admit_history(m, &p) &&
        admit_generation(m, &p)) {
        m->peer[p.msg.from].is_filling = p.news.is_filling;
        m->peer[p.msg.from].watch_rate = p.news.watch_rate;
        if (p.msg.kind == MSG_APPEND)
            hear_leader(m, &p);
        member_step(m, (struct cluster_event){.kind = EV_MESSAGE, .msg = &p.msg}, &p);
    }
    mutex_unlock(&m->lock);
    return true;
}

void
node_cluster_note_wait(struct node *n, uint64_t ns)
{
    atomic_store(&n->core.member->fitness.waited_ns, ns);
}

bool
node_peer_ping(struct node *n, uint64_t peer, struct t4_slice rest)
{
    struct member *m = n->core.member;
    struct byte_reader in = reader_of(rest);
    struct cluster_msg msg = {.kind = reader_u8(&in) != 0 ? MSG_PONG : MSG_PING};

    msg.id = reader_u64(&in);
    mutex_lock(&m->lock);
    msg.from = member_find(m, peer);
    if (!in.bad && msg.from != SELF && msg.from < CLUSTER_MAX)
        member_step(m, (struct cluster_event){.kind = EV_MESSAGE, .msg = &msg}, NULL);
    mutex_unlock(&m->lock);
    return !in.bad;
}

void
node_peer_receiving(struct node *n, uint64_t peer)
{
    struct member *m = n->core.member;
    struct cluster *c = &m->machine;

    mutex_lock(&m->lock);
    if (c->role == CLUSTER_FOLLOWER && c->leader < CLUSTER_MAX &&
        m->peer[c->leader].id == peer) {
        cluster_defer_election(c);
        m->heard_at = c->now;
    }
    mutex_unlock(&m->lock);
}

void
node_cluster_await_witness(struct node *n, uint64_t peer)
{
    struct member *m = n->core.member;
    bool is_given_up;

    mutex_lock(&m->lock);
    is_given_up = m->machine.set.inc[SELF] == CLUSTER_GIVEN_UP;
    m->witness = is_given_up ? 0 : peer;
    mutex_unlock(&m->lock);
    if (!is_given_up)
        node_cluster_await_peer(n, peer);
}

void
node_cluster_await_peer(struct node *n, uint64_t peer)
{
    struct member *m = n->core.member;
    uint32_t i;

    mutex_lock(&m->lock);
    i = member_find(m, peer);
    if (i < CLUSTER_MAX && cluster_awaits(&m->machine, i))
        m->machine.compare.since = m->machine.now;
    if (i < CLUSTER_MAX && cluster_awaits_voters(&m->machine) &&
        m->machine.voters.set.inc[i] != 0)
        m->machine.waiting.since = m->machine.now;
    mutex_unlock(&m->lock);
}

/* --- requests ----------------------------------------------------------------------- */

bool
node_when_applied(struct node *n, int64_t revision, struct leadership_wait *w)
{
    return publication_now(&n->publication).revision < revision &&
           member_await_revision(n->core.member, revision, w);
}

t4_status
node_cluster_move_leader(struct node *n, uint64_t peer)
{
    struct member *m = n->core.member;
    t4_status status = T4_OK;
    uint32_t i;

    mutex_lock(&m->lock);
    update_wishes(m);
    i = member_find(m, peer);
    if (!member_leads(m))
        status = T4_E_PRECONDITION;
    else if (i != SELF && (i == CLUSTER_MAX || !cluster_is_eligible(&m->machine, i)))
        status = T4_E_INVALID;
    else if (i != SELF)
        member_step(m, (struct cluster_event){.kind = EV_MOVE, .peer = i}, NULL);
    mutex_unlock(&m->lock);
    return status;
}

void
node_cluster_promote(struct node *n)
{
    struct member *m = n->core.member;

    mutex_lock(&m->lock);
    m->machine.o.replica = false;
    mutex_unlock(&m->lock);
}

/* [lock] */
static bool
may_have_votes(const struct member *m)
{
    const struct cluster *c = &m->machine;

    if (c->role == CLUSTER_FOLLOWER)
        return cluster_has_votes(c) || m->leader_has_votes;
    return c->by_votes || c->change.phase != SWITCH_NONE ||
           (cluster_accepts(c) && !m->own.accepts);
}

t4_status
node_cluster_hold_lock(struct node *n, uint64_t timeout_ns, struct error *error)
{
    struct member *m = n->core.member;
    uint64_t began = core_now(m->core);
    bool has_failed;

    mutex_lock(&m->lock);
    m->lock_holds++;
    update_wishes(m);
    while (m->is_running && may_have_votes(m) && core_now(m->core) - began < timeout_ns)
        condition_wait_for(&m->left, &m->lock, TICK_NS / 5);
    has_failed = may_have_votes(m);
    m->lock_holds -= has_failed;
    mutex_unlock(&m->lock);
    if (!has_failed)
        return T4_OK;
    error_set(error, T4_E_UNAVAILABLE,
              "the cluster could not suspend --elections=majority in time");
    return error_hint(
        error, "that needs the object store and most voters; try again when both answer");
}

void
node_cluster_release_lock(struct node *n)
{
    struct member *m = n->core.member;

    mutex_lock(&m->lock);
    CHECK(m->lock_holds > 0);
    m->lock_holds--;
    mutex_unlock(&m->lock);
}

bool
node_cluster_leave(struct node *n, uint64_t timeout_ns)
{
    struct member *m = n->core.member;
    uint64_t until = core_now(m->core) + timeout_ns, now;
    bool has_left;

    mutex_lock(&m->lock);
    if (m->core->awaits_copy) /* it takes no part in the protocol, but keeps its log */
        m->has_left = m->is_needed = true;
    update_wishes(m);
    member_step(m, (struct cluster_event){.kind = EV_LEAVE}, NULL);
    while (m->is_running && !m->has_left && (now = core_now(m->core)) < until)
        condition_wait_for(&m->left, &m->lock, until - now);
    has_left = m->has_left && !m->is_needed;
    mutex_unlock(&m->lock);
    return has_left;
}

/* --- lifetime ----------------------------------------------------------------------- */

static void
each_condition(struct member *m, void (*fn)(struct condition *))
{
    fn(&m->log_wake);
    fn(&m->left);
}

struct member *
member_new(struct node *n)
{
    struct member *m = mem_zalloc(sizeof *m);

    m->core = &n->core;
    m->role = &n->role;
    m->limits = &n->limits;
    m->publication = &n->publication;
    m->log_buffer = &n->log_buffer;
    m->intake = &n->intake;
    m->lead = &n->lead;
    m->checking = &n->checking;
    m->keeper = &n->keeper;
    m->nudge.run = member_log_nudge;
    m->ask.run = member_ask;
    m->reader.member = m->swapper.member = m;
    m->unasked.tail = &m->unasked.head;
    m->asked.tail = &m->asked.head;
    m->confirmed.tail = &m->confirmed.head;
    mutex_init(&m->lock);
    each_condition(m, condition_init);
    m->on_all_voters = UINT64_MAX;
    catchup_init(&m->catchup, m->core);
    timer_init(&m->timer, on_timer);
    lazy_init(&m->reader.thread);
    lazy_init(&m->swapper.thread);
    lazy_init(&m->fitness.tester);
    return m;
}

void
node_cluster_start(struct node *n, const struct node_cluster_options *o)
{
    static const enum cluster_mode modes[] = {[NODE_WAIT_NONE] = CLUSTER_WAIT_NONE,
                                              [NODE_WAIT_QUORUM] = CLUSTER_WAIT_QUORUM,
                                              [NODE_WAIT_ALL] = CLUSTER_WAIT_ALL};
    struct member *m = n->core.member;
    struct env *env = n->core.options.env;
    struct cluster_log log = m->machine.log; /* from member_open() */
    struct cluster_options protocol;
    uint64_t random[3];

    cluster_defaults(&protocol, SELF, 1,
                     (o->election_ns != 0 ? o->election_ns : SECOND) / 1000);
    protocol.directory = n->core.identity.incarnation;
    protocol.lost_entries = identity_has_lost_entries(&n->core);
    m->short_end = identity_short_end(&n->core);
    protocol.lacked_chain = m->short_end != 0;
    protocol.is_halted = divergence_state(&n->core).phase == DIVERGENCE_WAITING;
    protocol.member_wait =
        o->member_wait_ns == SETTING_FOREVER ? CLUSTER_FOREVER : o->member_wait_ns / 1000;
    protocol.mode = modes[o->wait_mode];
    protocol.replica = o->is_replica;
    protocol.take_over = n->core.options.lead.take_over_now;
    protocol.lock_lease = n->core.options.lead.lease_ns / 1000;
    env->random(env->state, random, sizeof random);
    m->said.complain_ns = core_now(m->core) + COMPLAIN_NS;
    lazy_start(&m->reader.thread, "t4-lock", member_lock_turn, &m->reader);
    lazy_start(&m->swapper.thread, "t4-lock", member_lock_turn, &m->swapper);
    lazy_start(&m->fitness.tester, "t4-lock", member_test_store, m);

    mutex_lock(&m->lock);
    m->options = *o;
    m->inherited_end = log.last;
    if (o->send_notice == NULL)
        m->options.send_notice = o->send;
    m->peer[SELF].id = n->core.identity.member_id;
    m->read_id = random[0]; /* a response to an earlier process must not match */
    cluster_start(&m->machine, &protocol, core_now(m->core) / 1000, random[1],
                  cluster_incarnation(protocol.directory, random[2]), m->log_term, &log);
    m->machine.look = !o->lets_others_campaign || protocol.take_over;
    member_show_voters(m);
    update_wishes(m);
    m->is_running = m->has_threads = true;
    mutex_unlock(&m->lock);
    thread_start(&m->log_thread, "t4-apply", member_log_main, m);
    timer_set(&m->timer, 0);
    catchup_start(&m->catchup);
    checking_start(&n->checking, n->whole_state.temporary_dir, o->check_ns);
}

void
member_stop(struct member *m)
{
    mutex_lock(&m->lock);
    m->is_running = false;
    each_condition(m, condition_broadcast);
    mutex_unlock(&m->lock);
    leadership_abandon(m->core->leadership, true);
    lead_stop(m->lead);
    object_cancel(m->core->options.store);
    catchup_stop(&m->catchup);
    timer_stop(&m->timer);
    lazy_stop(&m->reader.thread);
    lazy_stop(&m->swapper.thread);
    lazy_stop(&m->fitness.tester);
    if (m->has_threads)
        thread_join(&m->log_thread);
    leadership_end(m->core->leadership);
    member_expire(m);
}

void
member_free(struct member *m)
{
    if (m == NULL)
        return;
    deferred_wait(&m->ask);
    deferred_wait(&m->nudge);
    for (uint32_t i = 0; i < CLUSTER_MAX; i++)
        member_close_reader(&m->peer[i]);
    member_free_tasks(m->tasks);
    buffer_free(&m->message);
    buffer_free(&m->newest);
    buffer_free(&m->marks);
    buffer_free(&m->lists);
    catchup_free(&m->catchup);
    timer_destroy(&m->timer);
    lazy_destroy(&m->reader.thread);
    lazy_destroy(&m->swapper.thread);
    lazy_destroy(&m->fitness.tester);
    each_condition(m, condition_destroy);
    mutex_destroy(&m->lock);
    mem_free(m);
}
