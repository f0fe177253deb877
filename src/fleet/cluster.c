/*
 * cluster.c - knows the other servers, and passes their messages to the open databases.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/cluster.h"
#include "base/array.h"
#include "base/hash.h"
#include "base/memory.h"
#include "fleet/cluster_int.h"

#define MOVES_PER_TICK 16u
#define QUESTION_NS (2 * SECOND)
#define OPENING_WAITS 2u /* times --member-wait, for a peer that opens nothing */

/* --- the peers ---------------------------------------------------------------------- */

void
cluster_say(struct fleet_cluster *c, struct fleet_address to, enum say kind,
            uint32_t number, struct t4_slice body)
{
    uint8_t head[SAY_HEAD_BYTES];

    said_encode_head(head, kind, number);
    c->network.send(c->network.arg, to, slice_of(head, sizeof head), body, true);
}

void
cluster_tell(struct fleet_cluster *c, uint64_t peer, enum say kind, uint32_t number,
             const char *name)
{
    const struct fleet_address to = {peer, FLEET_REPLICATION, FLEET_SERVER_STREAM};
    struct buffer body = {0};

    if (name != NULL)
        said_encode_name(&body, 0, name);
    cluster_say(c, to, kind, number, buffer_slice(&body));
    buffer_free(&body);
}

void
cluster_peers(const struct fleet_cluster *c, enum fleet_channel channel,
              struct peer_ids *out)
{
    ASSERT(mutex_is_held(&c->lock));
    out->n = 0;
    for (uint32_t i = 0; i < PEERS_MAX && !c->is_stopped; i++)
        if (c->peer[i].is_up[channel])
            out->id[out->n++] = c->peer[i].id;
}

/* [lock] */
static void
tell_all(struct fleet_cluster *c, enum say kind, const char *name)
{
    struct peer_ids peers;

    cluster_peers(c, FLEET_REPLICATION, &peers);
    for (uint32_t i = 0; i < peers.n; i++)
        cluster_tell(c, peers.id[i], kind, 0, name);
}

/* [lock] Returns a free entry if the peer has none, or NULL. */
static struct fleet_peer *
peer_entry(struct fleet_cluster *c, uint64_t id)
{
    struct fleet_peer *unused = NULL;

    for (struct fleet_peer *p = c->peer; p < c->peer + PEERS_MAX; p++) {
        if (!p->is_up[FLEET_REPLICATION] && !p->is_up[FLEET_REQUESTS])
            unused = p;
        else if (p->id == id)
            return p;
    }
    if (unused != NULL)
        *unused = (struct fleet_peer){.id = id};
    return unused;
}

uint32_t
cluster_next_serial(struct fleet_cluster *c)
{
    ASSERT(mutex_is_held(&c->lock));
    if (++c->serial == 0)
        c->serial++;
    return c->serial;
}

bool
cluster_hears(const struct fleet_cluster *c, uint64_t peer)
{
    /* Every server reports its health twice a second. */
    return c->network.silence_ms(c->network.arg, peer) <
           1000 + c->fleet->options.set->peers.election_ms;
}

bool
cluster_lists(struct fleet *f, uint64_t server)
{
    struct listed_server listed;

    return roster_find(f->cluster->network.roster, server, &listed);
}

bool
fleet_hears_all(struct fleet *f)
{
    struct fleet_cluster *c = f->cluster;
    struct server_list list;

    if (c == NULL)
        return true;
    roster_list(c->network.roster, &list);
    for (uint32_t i = 0; i < list.n; i++)
        if (list.server[i].id != c->network.self && !cluster_hears(c, list.server[i].id))
            return false;
    return !holds_are_overdue(c);
}

/* [lock] A listed server that is not connected may come back with any version. */
static void
review_format(struct fleet_cluster *c)
{
    struct server_list list;
    bool holds = false;

    roster_list(c->network.roster, &list);
    for (const struct listed_server *s = list.server; s < list.server + list.n; s++) {
        const struct fleet_peer *p = peer_entry(c, s->id);

        holds |= s->id != c->network.self && (p == NULL || !p->is_up[FLEET_REPLICATION] ||
                                              p->data_format < DATA_FORMAT_NEWEST);
    }
    if (c->fleet->options.node.format_holds != NULL)
        c->fleet->options.node.format_holds->by_peers = holds;
}

void
fleet_roster_changed(struct fleet *f)
{
    mutex_lock(&f->cluster->lock);
    review_format(f->cluster);
    mutex_unlock(&f->cluster->lock);
}

/* Rendezvous hashing: a server that comes or goes changes the answer only for its share. */
uint64_t
cluster_preferred(struct fleet_cluster *c, const char *name)
{
    uint64_t best = c->network.self, best_score = 0;
    struct peer_ids able = {0};

    mutex_lock(&c->lock);
    if (c->leave_until_ns == 0)
        able.id[able.n++] = c->network.self;
    for (const struct fleet_peer *p = c->peer; p < c->peer + PEERS_MAX; p++)
        if (p->is_up[FLEET_REPLICATION] && !p->is_leaving && able.n < PEERS_MAX)
            able.id[able.n++] = p->id;
    mutex_unlock(&c->lock);
    for (uint32_t i = 0; i < able.n; i++) {
        uint64_t id = able.id[i], score = hash_bytes(id, name, strlen(name));
        struct listed_server listed;

        if (score >= best_score && (id == c->network.self || cluster_hears(c, id)) &&
            roster_find(c->network.roster, id, &listed) && !listed.is_replica) {
            best = id;
            best_score = score;
        }
    }
    return best;
}

/* --- the open databases ------------------------------------------------------------- */

bool
cluster_add_link(struct fleet_link *l)
{
    struct fleet_cluster *c = l->cluster;
    struct peer_ids peers;
    bool is_leaving;

    mutex_lock(&c->lock);
    l->same_slot = c->slot[l->id % LINK_SLOTS];
    c->slot[l->id % LINK_SLOTS] = l;
    l->is_listed = true;
    c->n_links++;
    /* Requests first, so that a follower can forward as soon as it knows its leader. */
    for (enum fleet_channel k = FLEET_CHANNELS; k-- > 0;) {
        cluster_peers(c, k, &peers);
        for (uint32_t i = 0; i < peers.n; i++)
            link_say_open(l, peers.id[i], k, 0);
    }
    is_leaving = c->leave_until_ns != 0;
    mutex_unlock(&c->lock);
    return is_leaving;
}

void
cluster_remove_link(struct fleet_link *l)
{
    struct fleet_cluster *c = l->cluster;
    struct peer_ids peers;

    mutex_lock(&c->lock);
    list_remove(&c->slot[l->id % LINK_SLOTS], l, same_slot);
    l->is_listed = false;
    c->n_links--;
    while (l->n_calls > 0)
        condition_wait(&c->changed, &c->lock);
    for (enum fleet_channel k = 0; k < FLEET_CHANNELS; k++) {
        cluster_peers(c, k, &peers);
        for (uint32_t i = 0; i < peers.n; i++)
            cluster_say(c, (struct fleet_address){peers.id[i], k, l->id}, SAY_CLOSED, 0,
                        slice_str(""));
    }
    mutex_unlock(&c->lock);
}

static struct fleet_link *
take_link(struct fleet_cluster *c, uint64_t id)
{
    struct fleet_link *l;

    mutex_lock(&c->lock);
    for (l = c->slot[id % LINK_SLOTS]; l != NULL && l->id != id;)
        l = l->same_slot;
    if (l != NULL)
        l->n_calls++;
    mutex_unlock(&c->lock);
    return l;
}

static void
give_back(struct fleet_link *l)
{
    struct fleet_cluster *c = l->cluster;

    mutex_lock(&c->lock);
    if (--l->n_calls == 0 && !l->is_listed)
        condition_broadcast(&c->changed);
    mutex_unlock(&c->lock);
}

/* Calls fn without a lock, for each database that is open now. */
static void
each_link(struct fleet_cluster *c, void (*fn)(struct fleet_link *l, void *arg), void *arg)
{
    uint64_t *ids;
    size_t n = 0;

    mutex_lock(&c->lock);
    ids = mem_alloc((c->n_links + 1) * sizeof *ids);
    for (size_t i = 0; n < c->n_links; i++)
        for (const struct fleet_link *l = c->slot[i]; l != NULL; l = l->same_slot)
            ids[n++] = l->id;
    mutex_unlock(&c->lock);
    for (size_t i = 0; i < n; i++) {
        struct fleet_link *l = take_link(c, ids[i]);
        const struct log_sink *sink;

        if (l == NULL)
            continue;
        sink = log_set_sink(&l->instance->sink);
        fn(l, arg);
        log_set_sink(sink);
        give_back(l);
    }
    mem_free(ids);
}

/* --- peers that are still opening --------------------------------------------------- */

void
cluster_note_opened(struct fleet_link *l, uint64_t peer)
{
    struct fleet_cluster *c = l->cluster;
    struct fleet_peer *p;

    mutex_lock(&c->lock);
    if ((p = peer_entry(c, peer)) != NULL)
        p->opened_ns = cluster_now(c);
    l->opening = (struct opening_wait){0};
    mutex_unlock(&c->lock);
}

/*
 * A peer that opens other databases is working through its queue, so the wait starts again.  It
 * does so at most once per open database, so that later wakes cannot hide an opening that hangs.
 */
bool
opening_wait_lasts(struct opening_wait *w, uint64_t now, uint64_t opened_ns,
                   size_t n_databases, uint64_t member_wait_ns)
{
    ASSERT(w->since_ns <= now && opened_ns <= now);
    if (w->since_ns == 0) {
        w->since_ns = now;
    } else if (opened_ns > w->since_ns && w->n_renewals < n_databases) {
        w->since_ns = opened_ns;
        w->n_renewals++;
    }
    return (now - w->since_ns) / OPENING_WAITS < member_wait_ns;
}

bool
cluster_awaits_opening(struct fleet_link *l, uint64_t peer)
{
    struct fleet_cluster *c = l->cluster;
    const struct fleet_peer *p;
    bool awaits;

    mutex_lock(&c->lock);
    awaits = (p = peer_entry(c, peer)) != NULL &&
             opening_wait_lasts(&l->opening, cluster_now(c), p->opened_ns, c->n_links,
                                c->fleet->options.set->peers.member_wait_ns);
    mutex_unlock(&c->lock);
    return awaits;
}

/* --- announcements ------------------------------------------------------------------ */

static void
run_announcement(struct job *job)
{
    struct fleet_cluster *c = container_of(job, struct fleet_cluster, announcement);

    mutex_lock(&c->lock);
    c->is_announcing = false;
    mutex_unlock(&c->lock);
    c->fleet->on_announcement(c->fleet->announcement_arg);
}

/* [lock] */
static void
hear_announcement(struct fleet_cluster *c)
{
    if (c->is_announcing || c->is_stopped || c->fleet->on_announcement == NULL)
        return;
    if (c->announcer == NULL)
        c->announcer = workers_new("t4-announce", 1);
    c->is_announcing = true;
    workers_submit(c->announcer, &c->announcement);
}

void
fleet_on_announcement(struct fleet *f, void (*fn)(void *arg), void *arg)
{
    if (f->cluster != NULL)
        mutex_lock(&f->cluster->lock);
    f->announcement_arg = arg;
    f->on_announcement = fn;
    if (f->cluster != NULL)
        mutex_unlock(&f->cluster->lock);
}

void
fleet_announce(struct fleet *f)
{
    if (f->cluster == NULL)
        return;
    mutex_lock(&f->cluster->lock);
    tell_all(f->cluster, SAY_ANNOUNCE, NULL);
    mutex_unlock(&f->cluster->lock);
}

/* --- closing on all servers --------------------------------------------------------- */

void
cluster_note_closing(struct fleet_cluster *c, const char *name)
{
    mutex_lock(&c->lock);
    for (size_t i = 0; i < LINK_SLOTS; i++)
        for (struct fleet_link *l = c->slot[i]; l != NULL; l = l->same_slot)
            if (strcmp(l->name, name) == 0)
                l->closes_everywhere = true;
    mutex_unlock(&c->lock);
}

static void
close_here(struct fleet *f, const char *name)
{
    cluster_note_closing(f->cluster, name);
    table_close(f, name);
}

void
fleet_close(struct fleet *f, const char *name)
{
    if (f->cluster == NULL) {
        table_close(f, name);
        return;
    }
    close_here(f, name);
    mutex_lock(&f->cluster->lock);
    tell_all(f->cluster, SAY_CLOSE, name);
    mutex_unlock(&f->cluster->lock);
}

void
cluster_forget_crashes(struct fleet *f, const char *database)
{
    mutex_lock(&f->cluster->lock);
    tell_all(f->cluster, SAY_RETRY, database);
    mutex_unlock(&f->cluster->lock);
}

void
cluster_suspect(struct fleet *f, const char *name)
{
    mutex_lock(&f->cluster->lock);
    tell_all(f->cluster, SAY_SUSPECT, name);
    mutex_unlock(&f->cluster->lock);
}

/* --- asking who leads --------------------------------------------------------------- */

struct question {
    struct question *next;
    uint32_t number;
    bool is_confirmed;
};

uint64_t
cluster_hosts_id(const struct fleet *f)
{
    struct server_list list;
    uint64_t id = 0;

    roster_list(f->cluster->network.roster, &list);
    for (uint32_t i = 0; i < list.n; i++)
        if (!list.server[i].is_replica)
            id ^= list.server[i].id;
    return id;
}

bool
cluster_peer_leads(struct fleet *f, uint64_t peer, uint64_t id)
{
    struct fleet_cluster *c = f->cluster;
    uint64_t now = cluster_now(c), until = now + QUESTION_NS;
    struct question q = {0};

    if (!cluster_hears(c, peer))
        return false;
    mutex_lock(&c->lock);
    q.number = cluster_next_serial(c);
    q.next = c->questions;
    c->questions = &q;
    cluster_say(c, (struct fleet_address){peer, FLEET_REPLICATION, id}, SAY_ASK_LEAD,
                q.number, slice_str(""));
    for (; !q.is_confirmed && now < until; now = cluster_now(c))
        condition_wait_for(&c->changed, &c->lock, until - now);
    list_remove(&c->questions, &q, next);
    mutex_unlock(&c->lock);
    return q.is_confirmed;
}

static void
confirm(struct fleet_cluster *c, uint32_t number)
{
    mutex_lock(&c->lock);
    for (struct question *q = c->questions; q != NULL; q = q->next)
        q->is_confirmed |= q->number == number;
    condition_broadcast(&c->changed);
    mutex_unlock(&c->lock);
}

/* --- from the network --------------------------------------------------------------- */

void
fleet_peer_up(struct fleet *f, uint64_t peer, enum fleet_channel channel)
{
    cluster_say(f->cluster, (struct fleet_address){peer, channel, FLEET_SERVER_STREAM},
                SAY_HELLO, node_agreed_format(&f->options.set->database), slice_str(""));
}

static void
take_down(struct fleet_link *l, void *address)
{
    const struct fleet_address *a = address;

    link_down(l, a->peer, a->channel);
}

void
fleet_peer_down(struct fleet *f, uint64_t peer, enum fleet_channel channel)
{
    struct fleet_cluster *c = f->cluster;
    struct fleet_address address = {peer, channel, 0};
    struct fleet_peer *p;

    mutex_lock(&c->lock);
    if ((p = peer_entry(c, peer)) != NULL)
        p->is_up[channel] = false;
    review_format(c);
    condition_broadcast(&c->changed);
    mutex_unlock(&c->lock);
    each_link(c, take_down, &address);
    if (channel == FLEET_REPLICATION)
        holds_end(c, peer);
}

static void
report_gone(struct fleet_link *l, void *peer)
{
    node_peer_gone(l->instance->node, *(const uint64_t *)peer);
}

void
fleet_peer_gone(struct fleet *f, uint64_t peer)
{
    each_link(f->cluster, report_gone, &peer);
}

/* [lock] Tells the peer all that it may have missed. */
static void
on_hello(struct fleet_cluster *c, struct fleet_peer *p, enum fleet_channel channel)
{
    p->is_up[channel] = true;
    if (channel == FLEET_REPLICATION) {
        p->is_leaving = false;
        if (c->leave_until_ns != 0)
            cluster_tell(c, p->id, SAY_LEAVING, 0, NULL);
        holds_peer_up(c, p->id);
        hear_announcement(c);
    }
    for (size_t i = 0; i < LINK_SLOTS; i++)
        for (struct fleet_link *l = c->slot[i]; l != NULL; l = l->same_slot)
            link_say_open(l, p->id, channel, 0);
}

/* Returns what a peer that waits for this server should hear, or 0. */
static enum say
wake_for_peer(struct fleet_cluster *c, const char *name)
{
    bool is_leaving, is_opening, doubts_store = false;

    mutex_lock(&c->lock);
    is_leaving = c->leave_until_ns != 0;
    mutex_unlock(&c->lock);
    is_opening = !is_leaving && table_wake_for_peer(c->fleet, name, &doubts_store);
    return doubts_store ? SAY_WITNESS : is_opening ? SAY_OPENING : 0;
}

static void
receive_for_server(struct fleet_cluster *c, struct fleet_address from,
                   const struct said *m)
{
    struct fleet_peer *p;

    switch (m->kind) {
    case SAY_WAKE: wake_for_peer(c, m->name); return;
    case SAY_CLOSE: close_here(c->fleet, m->name); return;
    case SAY_SUSPECT: sleepers_suspect(c->fleet->sleepers, m->name, 0, NULL); return;
    case SAY_RETRY: crashes_forget_here(c->fleet, m->name); return;
    case SAY_HOLD:
    case SAY_HELD:
    case SAY_RELEASE: holds_receive(c, from.peer, m); return;
    default: break;
    }
    mutex_lock(&c->lock);
    p = peer_entry(c, from.peer);
    if (m->kind == SAY_HELLO && p != NULL) {
        p->data_format = m->number;
        on_hello(c, p, from.channel);
        review_format(c);
    } else if (m->kind == SAY_LEAVING && p != NULL)
        p->is_leaving = true;
    else if (m->kind == SAY_ANNOUNCE)
        hear_announcement(c);
    mutex_unlock(&c->lock);
}

bool
fleet_peer_message(struct fleet *f, struct fleet_address from, struct t4_slice bytes)
{
    struct fleet_cluster *c = f->cluster;
    struct fleet_link *l;
    enum say answer;
    struct said m;

    if (!said_decode(bytes, &m)) {
        LOG_WARN("ignoring a peer's malformed message about a database", NULL);
        return true;
    }
    if (m.kind == SAY_HELLO && m.number < DATA_FORMAT_ERAS)
        return false;
    if (from.stream == FLEET_SERVER_STREAM) {
        receive_for_server(c, from, &m);
        return true;
    }
    if (m.kind == SAY_LEADING) {
        confirm(c, m.number);
        return true;
    }
    l = take_link(c, from.stream);
    /* We look the name up ourselves, so a peer cannot bring back a removed database. */
    if (m.kind == SAY_OPEN && m.number == 0 && from.channel == FLEET_REPLICATION &&
        (answer = wake_for_peer(c, m.name)) != 0 && l == NULL)
        cluster_say(c, from, answer, m.session, slice_str(""));
    if (l != NULL) {
        const struct log_sink *sink = log_set_sink(&l->instance->sink);

        if (m.kind != SAY_ASK_LEAD)
            link_receive(l, from, &m);
        else if (link_leads(l))
            cluster_say(c, from, SAY_LEADING, m.number, slice_str(""));
        log_set_sink(sink);
        give_back(l);
    }
    return true;
}

void
fleet_peer_receiving(struct fleet *f, uint64_t peer, uint64_t stream)
{
    struct fleet_link *l = take_link(f->cluster, stream);

    if (l == NULL)
        return;
    link_receiving(l, peer);
    give_back(l);
}

/* --- for all open databases --------------------------------------------------------- */

struct tick {
    struct peer_ids connected;
    uint32_t n_moves;
};

static void
tick_link(struct fleet_link *l, void *arg)
{
    struct tick *t = arg;

    link_tick(l, &t->connected, &t->n_moves);
}

void
cluster_tick(struct fleet *f)
{
    struct fleet_cluster *c = f->cluster;
    struct tick t = {.n_moves = MOVES_PER_TICK};

    mutex_lock(&c->lock);
    if (c->leave_until_ns == 0)
        cluster_peers(c, FLEET_REPLICATION, &t.connected);
    mutex_unlock(&c->lock);
    each_link(c, tick_link, &t);
    holds_end(c, 0);
}

static void
promote(struct fleet_link *l, void *)
{
    node_cluster_promote(l->instance->node);
}

void
fleet_promote(struct fleet *f)
{
    each_link(f->cluster, promote, NULL);
}

static void
begin_leaving(struct fleet_link *l, void *)
{
    node_cluster_leave(l->instance->node, 0);
}

void
fleet_begin_leaving(struct fleet *f)
{
    struct fleet_cluster *c = f->cluster;
    bool is_first;

    mutex_lock(&c->lock);
    is_first = c->leave_until_ns == 0;
    if (is_first) {
        c->leave_until_ns = cluster_now(c) + LEAVE_NS;
        tell_all(c, SAY_LEAVING, NULL);
    }
    mutex_unlock(&c->lock);
    if (is_first)
        each_link(c, begin_leaving, NULL);
}

static void
suspend_link_votes(struct fleet_link *l, void *until_ns)
{
    uint64_t now = cluster_now(l->cluster), until = *(uint64_t *)until_ns;

    node_cluster_hold_lock(l->instance->node, until > now ? until - now : 0,
                           &(struct error){0});
}

void
fleet_suspend_votes(struct fleet *f)
{
    uint64_t until_ns = cluster_now(f->cluster) + 2 * LEAVE_NS;

    each_link(f->cluster, suspend_link_votes, &until_ns);
}

static void
finish_leaving(struct fleet_link *l, void *has_left)
{
    *(bool *)has_left &= link_leave(l);
}

bool
fleet_finish_leaving(struct fleet *f)
{
    bool has_left = true;

    each_link(f->cluster, finish_leaving, &has_left);
    return has_left;
}

/* --- start and stop ----------------------------------------------------------------- */

void
fleet_join(struct fleet *f, const struct fleet_network *network)
{
    struct fleet_cluster *c = mem_zalloc(sizeof *c);

    c->fleet = f;
    c->network = *network;
    c->announcement.run = run_announcement;
    mutex_init(&c->lock);
    condition_init(&c->changed);
    f->cluster = c;
}

void
cluster_stop(struct fleet *f)
{
    struct fleet_cluster *c = f->cluster;
    struct workers *announcer;

    mutex_lock(&c->lock);
    c->is_stopped = true;
    announcer = c->announcer;
    c->announcer = NULL;
    condition_broadcast(&c->changed);
    mutex_unlock(&c->lock);
    if (announcer != NULL)
        workers_free(announcer);
}

void
cluster_free(struct fleet_cluster *c)
{
    if (c == NULL)
        return;
    holds_free(c);
    condition_destroy(&c->changed);
    mutex_destroy(&c->lock);
    mem_free(c);
}
