/*
 * cluster_link.c - is the network for the node and the service of one open database.
 *
 * A peer is up while it has the database open.  Each opening has a session number, and a
 * message names the receiver's.  So a request that was meant for an opening that has said
 * goodbye never runs in the next one, after its sender has already repeated it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "fleet/cluster_int.h"
#include "node/cluster.h"
#include "service/forward.h"

#define REPORT_NS (2 * SECOND)

/* [lock] */
static struct link_peer *
find_peer(const struct fleet_link *l, uint64_t id)
{
    struct link_peer *p = l->peers;

    while (p != NULL && p->id != id)
        p = p->next;
    return p;
}

/* [lock] Returns NULL if it is down. */
static struct link_peer *
find_up(const struct fleet_link *l, uint64_t id, enum fleet_channel channel)
{
    struct link_peer *p = find_peer(l, id);

    return p != NULL && p->session[channel] != 0 ? p : NULL;
}

void
link_peers(struct fleet_link *l, struct peer_ids *out)
{
    out->n = 0;
    mutex_lock(&l->lock);
    for (const struct link_peer *p = l->peers; p != NULL; p = p->next)
        if (p->session[FLEET_REPLICATION] != 0 && out->n < PEERS_MAX)
            out->id[out->n++] = p->id;
    mutex_unlock(&l->lock);
}

/* --- sending ------------------------------------------------------------------------ */

static bool
send_to(struct fleet_link *l, uint64_t peer, enum fleet_channel channel, enum say kind,
        struct t4_slice body)
{
    const struct fleet_network *n = &l->cluster->network;
    const struct fleet_address to = {peer, channel, l->id};
    const struct link_peer *p;
    uint8_t head[SAY_HEAD_BYTES];
    bool is_sent = false;

    mutex_lock(&l->lock);
    if ((p = find_up(l, peer, channel)) != NULL) {
        said_encode_head(head, kind, p->session[channel]);
        is_sent = n->send(n->arg, to, slice_of(head, sizeof head), body, body.len == 0);
    }
    mutex_unlock(&l->lock);
    return is_sent;
}

void
link_say(struct fleet_link *l, uint64_t peer, enum say kind)
{
    send_to(l, peer, FLEET_REPLICATION, kind, slice_str(""));
}

void
link_say_open(struct fleet_link *l, uint64_t peer, enum fleet_channel channel,
              uint32_t their_session)
{
    const struct fleet_address to = {peer, channel, l->id};
    struct buffer body = {0};

    said_encode_name(&body, l->session, l->name);
    cluster_say(l->cluster, to, SAY_OPEN, their_session, buffer_slice(&body));
    buffer_free(&body);
}

/* --- from the node and the service -------------------------------------------------- */

static void
send_replication(void *link, uint64_t peer, struct t4_slice message)
{
    send_to(link, peer, FLEET_REPLICATION, SAY_DATA, message);
}

static bool
send_request(void *link, uint64_t peer, struct t4_slice message)
{
    return send_to(link, peer, FLEET_REQUESTS, SAY_DATA, message);
}

/* The peer gives up its requests as if the connection had ended, but only this database's. */
static void
reset_requests(void *link, uint64_t peer)
{
    send_to(link, peer, FLEET_REQUESTS, SAY_RESET, slice_str(""));
}

static uint64_t
unsent_requests(void *link, uint64_t peer)
{
    const struct fleet_link *l = link;
    const struct fleet_network *n = &l->cluster->network;
    const struct fleet_address to = {peer, FLEET_REQUESTS, l->id};

    return n->unsent(n->arg, to);
}

static uint64_t
silence_ms(void *link, uint64_t peer)
{
    struct fleet_link *l = link;
    const struct link_peer *p;
    uint64_t ms = 0;

    mutex_lock(&l->lock);
    if ((p = find_peer(l, peer)) != NULL)
        ms = (cluster_now(l->cluster) - p->heard_ns) / MILLISECOND;
    mutex_unlock(&l->lock);
    return ms;
}

static bool
is_connected(void *link, uint64_t peer)
{
    struct fleet_link *l = link;
    bool is_up;

    mutex_lock(&l->lock);
    is_up = find_up(l, peer, FLEET_REPLICATION) != NULL;
    mutex_unlock(&l->lock);
    return is_up;
}

static void
broadcast_report(void *link, struct t4_slice report)
{
    struct peer_ids peers;

    link_peers(link, &peers);
    for (uint32_t i = 0; i < peers.n; i++)
        send_to(link, peers.id[i], FLEET_REPLICATION, SAY_REPORT, report);
}

/* A database reports rarely, so the silence is that of the whole server. */
static bool
last_report(void *link, uint64_t peer, struct buffer *report, uint64_t *silent_ms)
{
    struct fleet_link *l = link;
    const struct fleet_network *n = &l->cluster->network;
    const struct link_peer *p;
    bool is_up;

    mutex_lock(&l->lock);
    p = find_up(l, peer, FLEET_REPLICATION);
    is_up = p != NULL;
    if (is_up)
        buffer_append_slice(report, buffer_slice(&p->report));
    mutex_unlock(&l->lock);
    *silent_ms = n->silence_ms(n->arg, peer);
    return is_up && *silent_ms != UINT64_MAX;
}

/* service_depart() waits for the answer, so the service outlives the request. */
static void
serve_forwarded(void *link, struct forwarded *request)
{
    const struct fleet_link *l = link;
    const struct fleet *f = l->cluster->fleet;
    const struct fleet_transport *t = f->transports;

    while (t->serve_forwarded == NULL)
        CHECK(++t < f->transports + f->n_transports);
    t->serve_forwarded(t->arg, l->database, request);
}

static void
on_leaderless(void *link)
{
    const struct fleet_link *l = link;
    const struct fleet *f = l->cluster->fleet;

    for (size_t i = 0; i < f->n_transports; i++)
        if (f->transports[i].leaderless != NULL)
            f->transports[i].leaderless(f->transports[i].arg, l->database);
}

/*
 * A restarted server serves what its disk has.  A sleeper's disk may be arbitrarily old, so it
 * catches up first.  A diverged one never does, but its operator must be able to reach it.
 */
void
link_look(struct fleet_link *l)
{
    struct node_cluster_view view;

    node_cluster_look(l->instance->node, &view);
    if ((view.is_ready && view.may_serve) || view.is_diverged)
        table_ready(l->database);
    else
        table_note_wait(l->database,
                        service_is_leaderless(l->instance->service) ? view.why : NULL);
    /* A new leader has not been told of the followers' requests. */
    if (view.leader != 0 && atomic_exchange(&l->leader, view.leader) != view.leader &&
        view.leader == l->cluster->network.self)
        table_touch(l->database);
}

static void
on_view_changed(void *link)
{
    struct fleet_link *l = link;

    service_leader_changed(l->instance->service);
    link_look(l);
    instance_tell_health(l->database);
}

/* --- from the peers ----------------------------------------------------------------- */

void
link_down(struct fleet_link *l, uint64_t peer, enum fleet_channel channel)
{
    struct link_peer **at = &l->peers, *p;
    bool was_up;

    mutex_lock(&l->lock);
    while ((p = *at) != NULL && p->id != peer)
        at = &p->next;
    was_up = p != NULL && p->session[channel] != 0;
    if (was_up)
        p->session[channel] = 0;
    if (was_up && p->session[FLEET_REPLICATION] == 0 && p->session[FLEET_REQUESTS] == 0) {
        *at = p->next;
        buffer_free(&p->report);
        mem_free(p);
    }
    condition_broadcast(&l->peer_left);
    mutex_unlock(&l->lock);
    if (was_up && channel == FLEET_REPLICATION)
        node_peer_down(l->instance->node, peer);
    else if (was_up)
        service_peer_down(l->instance->service, peer);
}

static void
on_open(struct fleet_link *l, struct fleet_address from, const struct said *m)
{
    struct link_peer *p;
    bool is_known;

    /* The answer must leave before any data. */
    if (m->number == 0)
        link_say_open(l, from.peer, from.channel, m->session);
    mutex_lock(&l->lock);
    p = find_peer(l, from.peer);
    is_known = p != NULL && p->session[from.channel] == m->session;
    mutex_unlock(&l->lock);
    if (is_known)
        return;
    link_down(l, from.peer, from.channel);
    mutex_lock(&l->lock);
    if ((p = find_peer(l, from.peer)) == NULL) {
        p = mem_zalloc(sizeof *p);
        p->id = from.peer;
        p->next = l->peers;
        l->peers = p;
    }
    p->session[from.channel] = m->session;
    p->up_ns = p->heard_ns = cluster_now(l->cluster);
    mutex_unlock(&l->lock);
    l->may_return_lead = true;
    if (from.channel == FLEET_REPLICATION) {
        cluster_note_opened(l, from.peer);
        node_peer_up(l->instance->node, from.peer);
    }
    service_leader_changed(l->instance->service); /* sends it our report */
}

/* Returns false if the peer is down.  Reports do not end a silence. */
static bool
hear(struct fleet_link *l, struct fleet_address from, const struct t4_slice *report)
{
    struct link_peer *p;
    bool is_up;

    mutex_lock(&l->lock);
    p = find_up(l, from.peer, from.channel);
    is_up = p != NULL;
    if (is_up && report != NULL) {
        buffer_clear(&p->report);
        buffer_append(&p->report, report->data,
                      report->len < SAY_REPORT_MAX ? report->len : SAY_REPORT_MAX);
    } else if (is_up) {
        p->heard_ns = cluster_now(l->cluster);
    }
    mutex_unlock(&l->lock);
    return is_up;
}

static void
on_data(struct fleet_link *l, struct fleet_address from, struct t4_slice bytes)
{
    struct instance *i = l->instance;

    if (from.channel == FLEET_REPLICATION
            ? node_peer_message(i->node, from.peer, bytes)
            : service_peer_message(i->service, from.peer, bytes))
        return;
    LOG_WARN("ignoring a peer's malformed message", NULL);
    if (from.channel == FLEET_REQUESTS) { /* one of us waits for a response in vain */
        reset_requests(l, from.peer);
        service_peer_down(i->service, from.peer);
    }
}

void
link_receive(struct fleet_link *l, struct fleet_address from, const struct said *m)
{
    if (m->kind == SAY_CLOSED) {
        link_down(l, from.peer, from.channel);
    } else if (m->kind == SAY_OPEN && (m->number == 0 || m->number == l->session)) {
        on_open(l, from, m);
    } else if (m->kind == SAY_OPENING && m->number == l->session) {
        if (cluster_awaits_opening(l, from.peer))
            node_cluster_await_peer(l->instance->node, from.peer);
    } else if (m->kind == SAY_WITNESS && m->number == l->session) {
        node_cluster_await_witness(l->instance->node, from.peer);
    } else if (m->number == l->session &&
               hear(l, from, m->kind == SAY_REPORT ? &m->body : NULL)) {
        switch (m->kind) {
        case SAY_DATA: on_data(l, from, m->body); break;
        case SAY_RESET: service_peer_down(l->instance->service, from.peer); break;
        case SAY_BUSY: table_touch(l->database); break;
        case SAY_SLEEP: link_on_sleep(l, from.peer); break;
        default: break;
        }
    }
}

void
link_receiving(struct fleet_link *l, uint64_t peer)
{
    if (hear(l, (struct fleet_address){peer, FLEET_REPLICATION, 0}, NULL))
        node_peer_receiving(l->instance->node, peer);
}

/* --- opening and closing ------------------------------------------------------------ */

void
cluster_wake_leader(struct fleet_database *d)
{
    struct fleet_cluster *c = d->fleet->cluster;
    uint64_t leader = cluster_preferred(c, d->name);

    if (leader != c->network.self)
        cluster_tell(c, leader, SAY_WAKE, 0, d->name);
}

static bool
is_replica(const struct fleet_cluster *c)
{
    struct listed_server self;

    return roster_find(c->network.roster, c->network.self, &self)
               ? self.is_replica
               : c->fleet->options.set->peers.replica;
}

static void
start_protocol(struct fleet_link *l)
{
    struct fleet_cluster *c = l->cluster;
    const struct peers_settings *set = &c->fleet->options.set->peers;
    const struct service_peers peers = {.roster = c->network.roster,
                                        .election_ns = set->election_ms * MILLISECOND,
                                        .backlog_bytes = c->network.backlog_bytes,
                                        .report_ns = REPORT_NS,
                                        .borrows_roster = true,
                                        .arg = l,
                                        .send = send_request,
                                        .reset = reset_requests,
                                        .unsent = unsent_requests,
                                        .silence_ms = silence_ms,
                                        .is_connected = is_connected,
                                        .broadcast_report = broadcast_report,
                                        .last_report = last_report,
                                        .serve = serve_forwarded,
                                        .leaderless = on_leaderless};
    const struct node_cluster_options protocol = {
        .wait_mode = (enum node_wait_mode)set->wait_mode,
        .wants_majority = l->instance->options.wants_majority,
        .is_replica = is_replica(c),
        .lets_others_campaign = cluster_preferred(c, l->name) != c->network.self,
        .member_wait_ns = set->member_wait_ns,
        .election_ns = set->election_ms * MILLISECOND,
        .check_ns = set->check_ns,
        .arg = l,
        .send = send_replication,
        .send_request = send_request,
        .changed = on_view_changed};

    service_join(l->instance->service, &peers);
    node_cluster_start(l->instance->node, &protocol);
}

void
link_open(struct fleet_database *d)
{
    struct fleet_cluster *c = d->fleet->cluster;
    struct fleet_link *l = mem_zalloc(sizeof *l);

    l->cluster = c;
    l->database = d;
    l->instance = d->instance;
    l->id = d->instance->id;
    l->name = d->name;
    mutex_init(&l->lock);
    condition_init(&l->peer_left);
    mutex_lock(&c->lock);
    l->session = cluster_next_serial(c);
    mutex_unlock(&c->lock);
    d->instance->link = l;
    start_protocol(l);
    if (cluster_add_link(l))
        node_cluster_leave(l->instance->node, 0);
    if (!is_replica(c)) /* fleet_promote() may have run just before we were listed */
        node_cluster_promote(l->instance->node);
}

bool
link_leave(struct fleet_link *l)
{
    struct fleet_cluster *c = l->cluster;
    uint64_t now = cluster_now(c), until;

    mutex_lock(&c->lock);
    until = c->leave_until_ns != 0 ? c->leave_until_ns : now + LEAVE_NS;
    mutex_unlock(&c->lock);
    return node_cluster_leave(l->instance->node, until > now ? until - now : 0);
}

void
link_close(struct fleet_link *l)
{
    service_depart(l->instance->service);
    cluster_remove_link(l);
}

void
link_free(struct fleet_link *l)
{
    if (l == NULL)
        return;
    for (struct link_peer *p = l->peers, *next; p != NULL; p = next) {
        next = p->next;
        buffer_free(&p->report);
        mem_free(p);
    }
    condition_destroy(&l->peer_left);
    mutex_destroy(&l->lock);
    mem_free(l);
}
