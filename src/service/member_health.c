/*
 * member_health.c - collects how each member is doing from the reports that they broadcast.
 *
 * Each server sends its report twice a second, so any of them can answer at once, even if
 * another is frozen.  A report has the varints state, index and revision, then the reason
 * with a varint length, then the number of rows of node_cluster_progress().  A row is an id,
 * whether it syncs, and its lag plus one.  Last come four flags: the sender is leaderless,
 * it leads but cannot take all writes, its disk has all keys, and it blames only the clocks.
 * Readers ignore further bytes.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "service/member_health.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/encode.h"
#include "base/log.h"
#include "node/cluster.h"
#include "service/conceal.h"
#include "service/forward_int.h"

#define REPORT_NS (500 * MILLISECOND)
/* A member that has been silent for this long is unreachable, even if it is connected. */
#define SILENCE_MS(t) ((4 * REPORT_NS + (t)->peers.election_ns) / MILLISECOND)

const char *
member_state_name(enum member_state state)
{
    static const char *const names[] = {[MEMBER_HEALTHY] = "healthy",
                                        [MEMBER_DEGRADED] = "degraded",
                                        [MEMBER_NOT_READY] = "not ready",
                                        [MEMBER_UNREACHABLE] = "unreachable",
                                        [MEMBER_UNKNOWN] = "unknown"};

    return names[state];
}

static void
set_state(struct member_health *m, enum member_state state, const char *subject,
          struct t4_slice reason)
{
    m->state = state;
    snprintf(m->reason, sizeof m->reason, "%s%.*s", subject, SLICE_ARGS(reason));
    utf8_repair(m->reason);
}

static void
look_at_self(const struct service *s, struct member_health *m)
{
    struct node_status status;
    struct node_health h;

    node_status(s->node, &status);
    service_health(s, &h);
    m->id = status.member_id;
    snprintf(m->name, sizeof m->name, "%s", status.name);
    m->index = status.index;
    m->revision = status.revision;
    m->holds_writes = h.holds_writes;
    m->has_all_keys = !status.began_from_checkpoint || status.hydration.complete;
    if (!h.is_ready)
        set_state(m, MEMBER_NOT_READY, "", slice_str(h.why));
    else if (status.corrupt)
        set_state(m, MEMBER_DEGRADED, "CORRUPT: ", slice_str("writes are refused"));
    else if (h.why[0] != '\0' && !h.blames_clock)
        set_state(m, MEMBER_DEGRADED, "", slice_str(h.why));
    else if (status.checkpoint.failing)
        set_state(m, MEMBER_DEGRADED, "checkpoints: ", slice_str(status.checkpoint.why));
    else
        set_state(m, MEMBER_HEALTHY, "", slice_str(""));
    m->blames_clock = m->state == MEMBER_HEALTHY && h.blames_clock;
    if (m->blames_clock)
        set_state(m, MEMBER_DEGRADED, "", slice_str(h.why));
}

/* --- reports ------------------------------------------------------------------------ */

void
member_report_encode(struct buffer *out, const struct member_health *self,
                     const struct node_progress *progress)
{
    buffer_append_varint(out, self->state);
    buffer_append_varint(out, self->index);
    buffer_append_varint(out, (uint64_t)self->revision);
    buffer_append_counted(out, slice_str(self->reason));
    buffer_append_varint(out, progress->n);
    for (uint32_t i = 0; i < progress->n; i++) {
        buffer_append_varint(out, progress->server[i].id);
        buffer_append_varint(out, progress->server[i].is_syncing);
        buffer_append_varint(out, (uint64_t)progress->server[i].lag + 1);
    }
    buffer_append_varint(out, progress->is_leaderless);
    buffer_append_varint(out, self->holds_writes);
    buffer_append_varint(out, self->has_all_keys);
    buffer_append_varint(out, self->blames_clock);
}

static void
broadcast_report(const struct router *t)
{
    struct node_progress progress;
    struct member_health self;
    struct buffer report = {0};

    look_at_self(t->service, &self);
    node_cluster_progress(t->service->node, &progress);
    member_report_encode(&report, &self, &progress);
    t->peers.broadcast_report(t->peers.arg, buffer_slice(&report));
    buffer_free(&report);
}

void
member_report_decode(struct t4_slice report, struct member_health *m,
                     struct node_progress *progress)
{
    struct byte_reader in = reader_of(report);
    uint64_t state = reader_varint(&in), index = reader_varint(&in);
    uint64_t revision = reader_varint(&in);
    struct t4_slice reason = reader_counted(&in);
    struct node_progress p = {0};
    bool holds_writes, has_all_keys, blames_clock;

    for (uint64_t n = reader_varint(&in); p.n < n && p.n < NODE_PROGRESS_MAX; p.n++) {
        p.server[p.n].id = reader_varint(&in);
        p.server[p.n].is_syncing = reader_varint(&in) != 0;
        p.server[p.n].lag = (int64_t)(reader_varint(&in) - 1);
    }
    p.is_leaderless = reader_varint(&in) != 0;
    holds_writes = reader_varint(&in) != 0;
    has_all_keys = reader_varint(&in) != 0;
    blames_clock = reader_varint(&in) != 0;
    if (in.bad)
        return;
    m->blames_clock = blames_clock;
    m->has_all_keys = has_all_keys;
    m->holds_writes = holds_writes;
    m->is_leaderless = p.is_leaderless;
    set_state(m, state < MEMBER_NOT_READY ? (enum member_state)state : MEMBER_NOT_READY,
              "", reason);
    m->index = index;
    m->revision = (int64_t)revision;
    if (progress != NULL)
        *progress = p;
}

/* If the peer leads, its report replaces *progress. */
static void
look_at_peer(const struct router *t, uint64_t leader, struct member_health *m,
             struct node_progress *progress)
{
    struct buffer report = {0};
    uint64_t silence_ms;
    bool is_connected = t->peers.last_report(t->peers.arg, m->id, &report, &silence_ms);

    set_state(m, MEMBER_UNKNOWN, "", slice_str("it is connected, but has not reported"));
    if (!is_connected) {
        set_state(m, MEMBER_UNREACHABLE, "", slice_str("it is not connected"));
    } else if (silence_ms >= SILENCE_MS(t)) {
        m->state = MEMBER_UNREACHABLE;
        snprintf(m->reason, sizeof m->reason, "it has been silent for %" PRIu64 " s",
                 silence_ms / 1000);
    } else if (report.len > 0) {
        member_report_decode(buffer_slice(&report), m, m->id == leader ? progress : NULL);
    }
    buffer_free(&report);
}

/* --- the whole cluster -------------------------------------------------------------- */

/* If the leader cannot tell a member's lag, we compare it with the most advanced one. */
static void
add_progress(struct cluster_health *c, const struct node_progress *progress)
{
    uint64_t newest = 0;

    c->knows_sync_set = progress->n > 0;
    for (const struct member_health *m = c->member; m < c->member + c->n; m++)
        newest = m->index > newest ? m->index : newest;
    for (struct member_health *m = c->member; m < c->member + c->n; m++) {
        m->lag = -1;
        for (uint32_t i = 0; i < progress->n; i++)
            if (progress->server[i].id == m->id) {
                m->is_syncing = progress->server[i].is_syncing;
                m->lag = progress->server[i].lag;
            }
        if (m->lag < 0 && m->revision > 0)
            m->lag = (int64_t)(newest - m->index);
    }
}

static void
summarize(struct cluster_health *c, uint64_t self)
{
    size_t n;

    for (uint32_t i = 0; i < c->n; i++)
        c->n_reachable += c->member[i].state != MEMBER_UNREACHABLE;
    snprintf(c->summary, sizeof c->summary, "%u of %u member%s %s reachable",
             c->n_reachable, c->n, c->n == 1 ? "" : "s",
             c->n_reachable == 1 ? "is" : "are");
    for (const struct member_health *m = c->member; m < c->member + c->n; m++) {
        if (m->state == MEMBER_HEALTHY || m->state == MEMBER_UNKNOWN)
            continue;
        n = strlen(c->summary);
        snprintf(c->summary + n, sizeof c->summary - n, "; %.100s is %s", m->name,
                 member_state_name(m->state));
        if ((c->trouble == NULL || (c->trouble->blames_clock && !m->blames_clock)) &&
            m->id != self)
            c->trouble = m;
    }
    utf8_repair(c->summary);
}

void
service_cluster_health(const struct service *s, struct cluster_health *out)
{
    const struct router *t = s->router;
    struct node_progress progress = {0};
    struct server_list list;
    struct node_health h;
    uint64_t leader = node_cluster_leader(s->node);
    bool is_leaderless;

    *out = (struct cluster_health){0};
    service_health(s, &h);
    if (t == NULL) {
        look_at_self(s, &out->member[out->n++]);
        out->member->role = h.leads ? "leader" : "follower";
        progress.n = 1; /* its sync set is empty */
    } else {
        struct node_cluster_view view;

        node_cluster_look(s->node, &view);
        out->by_majority = view.by_majority;
        roster_list(t->peers.roster, &list);
        node_cluster_progress(s->node, &progress);
        is_leaderless = progress.is_leaderless;
        for (; out->n < list.n; out->n++) {
            const struct listed_server *listed = &list.server[out->n];
            struct member_health *m = &out->member[out->n];

            m->id = listed->id;
            snprintf(m->name, sizeof m->name, "%s", listed->name);
            m->role = m->id == h.leader    ? "leader"
                      : listed->is_replica ? "replica"
                                           : "follower";
            m->is_replica = listed->is_replica;
            m->is_leaderless = m->id == t->self && is_leaderless;
            if (m->id == t->self)
                look_at_self(s, m);
            else
                look_at_peer(t, leader, m, &progress);
        }
    }
    for (uint32_t i = 0; i < out->n; i++)
        service_conceal(s, out->member[i].reason);
    add_progress(out, &progress);
    summarize(out, t != NULL ? t->self : out->member->id);
}

void
service_roster_changed(struct service *s)
{
    struct server_list list;
    uint64_t id[SERVERS_MAX];
    uint32_t n = 0;

    roster_list(s->router->peers.roster, &list);
    for (uint32_t i = 0; i < list.n; i++)
        if (!list.server[i].is_replica)
            id[n++] = list.server[i].id;
    node_cluster_set_servers(s->node, id, n);
}

void
member_health_tick(struct router *t, uint64_t now, bool leader_changed)
{
    uint64_t leader = node_cluster_leader(t->service->node);
    bool leader_stalls = false;
    uint32_t voters = 0, unreachable = 0, leaderless = 0;
    struct cluster_health c;

    if (!leader_changed && (now - t->reported_ns < REPORT_NS ||
                            (leader != 0 && now - t->reported_ns < t->peers.report_ns)))
        return;
    t->reported_ns = now;
    broadcast_report(t);
    service_cluster_health(t->service, &c);
    metric_set(t->service->metrics, METRIC_MEMBERS, c.n);
    metric_set(t->service->metrics, METRIC_MEMBERS_UNREACHABLE, c.n - c.n_reachable);
    for (const struct member_health *m = c.member; m < c.member + c.n; m++) {
        leader_stalls |= m->id == leader && m->holds_writes;
        if (m->is_replica)
            continue;
        voters++;
        unreachable += m->state == MEMBER_UNREACHABLE;
        leaderless += m->is_leaderless;
    }
    /* A new leader reports before its first commit, so one report proves nothing. */
    t->leader_stalls = leader_stalls && t->leader_stalled && !leader_changed;
    t->leader_stalled = leader_stalls && !leader_changed;
    node_cluster_count(t->service->node, voters, unreachable, leaderless);
    service_roster_changed(t->service);
}
