/*
 * network.c - keeps one connection per peer and channel.
 *
 * Each connection has a thread, from the dial to the close, and may get a second one
 * (standby.c). One more thread starts the dials and joins the threads that have finished.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <sys/socket.h>

#include "api/peer/network_int.h"
#include "base/bounds.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/shortage.h"
#include "base/units.h"

#define TESTS_MAX 6u           /* of new connections that may fail in a row */
#define DIAL_PAUSE_FIRST_MS 2u /* see note_closed() */
#define DIAL_PAUSE_MIN_MS 50u
#define DIAL_PAUSE_MAX_MS 1000u
#define NUMERIC_AFTER_MS 250u  /* without a connection, also dial the numeric address */
#define LOOK_MS 500u           /* a start waits this long for news of a twin */
#define LOOK_ACCEPTED_MS 3000u /* the same, if its listed address listens */
#define LINGER_MS 1000u
#define UNLISTED_MS 15000u /* lets a removed server hand over and leave */
#define REPLACE_AFTER_MS 5000u
#define NOTICE_BEHIND_MAX 16384u /* more unsent bytes than this would delay it */

/* [lock] */
static void
count(struct network *n, uint64_t peer, enum peer_count which)
{
    struct known_peer *p = known_peer_find(n, peer);

    if (p != NULL)
        p->count[which]++;
}

/* [lock] The pauses double from this one on. */
static void
dial_after(struct network *n, uint64_t pause_ms)
{
    uint64_t at = network_now_ms() + pause_ms;

    if (pause_ms < n->dial_pause_ms)
        n->dial_pause_ms = pause_ms;
    if (at < n->dial_at_ms)
        n->dial_at_ms = at;
    condition_broadcast(&n->changed);
}

/* The text is for a peer that cannot read the store. */
static void
send_roster(struct peer_connection *c, bool with_text)
{
    struct buffer body = {0}, text = {0};
    struct server_list list;

    roster_list(c->network->options.roster, &list);
    if (with_text)
        servers_encode(&text, &list);
    buffer_append_u64(&body, list.version);
    buffer_append_slice(&body, buffer_slice(&text));
    peer_connection_send(c, FRAME_ROSTER, buffer_slice(&body));
    buffer_free(&text);
    buffer_free(&body);
}

/* --- a connection's thread ---------------------------------------------------------- */

/* For about a second after a change.  A server is listed a moment before it listens. */
static bool
has_just_begun_dialing(struct network *n)
{
    bool is_early;

    mutex_lock(&n->lock);
    is_early = n->dial_pause_ms < DIAL_PAUSE_MAX_MS;
    mutex_unlock(&n->lock);
    return is_early;
}

static void
warn(struct peer_connection *c, const struct error *error)
{
    struct network *n = c->network;
    uint64_t now = network_now_ms(), last = n->warned_ms;
    struct peer *from;

    if (c->is_probe || c->route == ROUTE_NUMERIC || error->status == T4_E_NOTFOUND)
        return; /* these addresses are guesses */
    /* A caller that hangs up was not refused: it has stopped, or only checks the port. */
    if (error->status == T4_E_UNAVAILABLE && (!c->dialed || has_just_begun_dialing(n)))
        return;
    if (error->status == T4_E_DENIED)
        metric_add(n->options.metrics, METRIC_PEERS_REFUSED, 1);
    if (c->cancelled || (last != 0 && now < last + WARN_EVERY_MS) ||
        !atomic_compare_exchange_strong(&n->warned_ms, &last, now))
        return;
    if (c->dialed) {
        LOG_WARN("cannot connect to a peer", "name", c->to.name, "host", c->to.host,
                 "port", c->to.port, "reason", error->message, NULL);
        return;
    }
    from = peer_new(c->fd, "");
    LOG_WARN("refused a peer connection", "host", from->host, "reason", error->message,
             NULL);
    peer_unref(from);
}

static bool
authenticate(struct peer_connection *c)
{
    struct error error = {0};

    if ((!c->dialed || peer_connection_dial(c, &error) == T4_OK) &&
        peer_connection_secure(c, &error) == T4_OK) {
        if (hello_exchange(c, &error) == T4_OK)
            return true;
        if (!c->is_probe && c->network->options.refused != NULL)
            c->network->options.refused(c->network->options.arg);
    }
    warn(c, &error);
    return false;
}

/*
 * Both servers may dial at once. The one with the lower id confirms the first connection
 * and closes the others. The one with the higher id uses whichever is confirmed.
 */
static bool
become_open(struct peer_connection *c)
{
    struct network *n = c->network;
    bool decides = n->options.self.id < c->peer, open;
    struct peer_connection *other;
    struct frame f;

    if (!decides)
        peer_connection_send(c, FRAME_CONFIRM, slice_str(""));
    if (!peer_connection_receive(c, &f))
        return false;
    if (f.kind == FRAME_TWIN)
        twin_on_report(c, f.body);
    if (f.kind != FRAME_CONFIRM)
        return false;
    mutex_lock(&n->lock);
    for (;;) {
        bool is_first = twin_find_incumbent(c) == NULL; /* a twin may have been faster */

        other = network_find(n, c->peer, c->channel, CONNECTION_OPEN);
        open = is_first && other == NULL && n->running;
        if (!is_first ||
            ((other == NULL || decides) &&
             network_find(n, c->peer, c->channel, CONNECTION_CLOSING) == NULL))
            break;
        if (other != NULL)
            peer_connection_cancel(other);
        condition_wait(&n->changed, &n->lock);
    }
    if (open) {
        c->state = CONNECTION_OPEN;
        c->opened_ms = c->listed_ms = network_now_ms();
        if (decides)
            peer_connection_send(c, FRAME_CONFIRM, slice_str(""));
        condition_broadcast(&n->changed);
    }
    mutex_unlock(&n->lock);
    return open;
}

/* A later version may append to a report, so we keep its start. */
static void
keep_report(struct peer_connection *c, struct t4_slice report)
{
    mutex_lock(&c->network->lock);
    c->report_len = report.len < sizeof c->report ? report.len : sizeof c->report;
    memcpy(c->report, report.data, c->report_len);
    mutex_unlock(&c->network->lock);
}

/* A text is never answered, so the exchange ends.  One in a later format is skipped. */
static void
compare_rosters(struct peer_connection *c, struct t4_slice body)
{
    struct roster *roster = c->network->options.roster;
    uint64_t theirs = get_u64le(body.data), ours = roster_version(roster);
    struct t4_slice text = slice_of(body.data + 8, body.len - 8);
    struct server_list list;

    if (theirs < ours && text.len == 0 && c->channel == CHANNEL_REQUESTS)
        send_roster(c, true);
    if (theirs > ours && text.len > 0 && text.len <= SERVERS_TEXT_MAX &&
        servers_decode(text, &list) == T4_OK)
        roster_offer(roster, c->peer, &list);
    if (theirs != ours)
        roster_refresh(roster, 0);
}

/* Its hello was that of 0.6.0, so only its process id lets us refuse the next one. */
static void
drop_old_peer(struct peer_connection *c)
{
    struct network *n = c->network;
    struct known_peer *p;
    bool is_news;

    mutex_lock(&n->lock);
    p = known_peer_find(n, c->peer);
    is_news = p != NULL && p->old_process != c->process.id;
    if (is_news)
        p->old_process = c->process.id;
    mutex_unlock(&n->lock);
    if (is_news)
        LOG_WARN("refused a peer connection", "name", c->process.name, "reason",
                 PEER_TOO_OLD, NULL);
    peer_connection_cancel(c);
}

/* False: the piece, or the own database's message, is malformed. */
static bool
deliver_piece(struct peer_connection *c, struct t4_slice body)
{
    const struct network_options *o = &c->network->options;
    bool replicates = c->channel == CHANNEL_REPLICATION;
    struct stream_message m;
    bool is_valid = streams_receive(&c->arriving, body, &m);

    if (is_valid && m.id == STREAM_OWN) {
        c->active_ms = c->heard_ms;
        if (m.is_complete)
            is_valid = o->message(o->arg, c->peer, c->channel, m.bytes);
        else if (replicates)
            o->receiving(o->arg, c->peer);
    } else if (is_valid) {
        if (!c->is_shared && m.id != STREAM_SERVER)
            c->is_shared = true;
        if (m.is_complete &&
            !o->stream_message(o->arg, c->peer, c->channel, m.id, m.bytes))
            drop_old_peer(c);
        else if (!m.is_complete && replicates)
            o->stream_receiving(o->arg, c->peer, m.id);
    }
    buffer_free(&m.joined);
    return is_valid;
}

/* False: the frame is malformed. */
static bool
deliver_frame(struct peer_connection *c, const struct frame *f)
{
    const struct network_options *o = &c->network->options;

    if (f->kind == FRAME_MESSAGE)
        return o->message(o->arg, c->peer, c->channel, f->body);
    if (f->kind == FRAME_NOTICE)
        return o->message(o->arg, c->peer, CHANNEL_REPLICATION, f->body);
    if (f->kind == FRAME_PIECE)
        return deliver_piece(c, f->body);
    if (f->kind == FRAME_TWIN)
        return twin_on_report(c, f->body);
    if (f->kind == FRAME_ALIVE)
        return twin_on_alive(c, f->body);
    if (f->kind == FRAME_REPORT)
        keep_report(c, f->body);
    if (f->kind == FRAME_ROSTER && f->body.len >= 8)
        compare_rosters(c, f->body);
    return true;
}

/*
 * [lock] An election may wait for the next dial's outcome.  A dying process can close its listener
 * last, so more dials follow closely.  A connection that fails at once must not cause a busy loop.
 */
static void
note_closed(struct peer_connection *c)
{
    struct known_peer *p = known_peer_find(c->network, c->peer);

    if (p != NULL)
        p->has_closed = true;
    if (network_now_ms() - c->opened_ms >= DIAL_PAUSE_MIN_MS)
        dial_after(c->network, DIAL_PAUSE_FIRST_MS);
}

static void
set_state(struct peer_connection *c, enum connection_state state)
{
    struct network *n = c->network;

    mutex_lock(&n->lock);
    c->state = state;
    if (state == CONNECTION_CLOSING) {
        counts_collect(c);
        if (c->channel == CHANNEL_REPLICATION)
            count(n, c->peer, COUNT_DISCONNECTS);
        dial_after(n, DIAL_PAUSE_MIN_MS);
    }
    if (state == CONNECTION_DOWN && c->channel == CHANNEL_REPLICATION)
        note_closed(c);
    condition_broadcast(&n->changed);
    mutex_unlock(&n->lock);
}

/*
 * Frames that arrived together are one batch, so their answers leave together.  One standby
 * cannot cover for many databases, so only the own one may wait for the disk here.
 */
static bool
deliver_batch(struct peer_connection *c, struct reading *r)
{
    bool is_valid, has_pieces = false;
    struct frame f;

    if (!peer_connection_receive(c, &f))
        return false;
    defer_begin();
    do {
        has_pieces |= f.kind == FRAME_PIECE;
        is_valid = deliver_frame(c, &f);
    } while (is_valid && peer_connection_has_frame(c) && peer_connection_receive(c, &f));
    defer_set_deputy(is_valid && !has_pieces ? &r->deputy : NULL);
    defer_end();
    defer_set_deputy(NULL);
    if (!is_valid) {
        LOG_WARN("a peer sent a malformed message; reconnecting", NULL);
        mutex_lock(&c->lock);
        c->count[COUNT_MALFORMED]++;
        mutex_unlock(&c->lock);
    }
    return is_valid;
}

static void *standby_main(void *connection);

/* Reads until the other thread takes over (true), or the connection ends (false). */
static bool
read_frames(struct peer_connection *c)
{
    const struct network_options *o = &c->network->options;
    struct reading r = standby_reading(c, standby_main);

    while (deliver_batch(c, &r))
        if (r.is_relieved)
            return true;
    standby_dismiss(c);
    set_state(c, CONNECTION_CLOSING);
    o->down(o->arg, c->peer, c->channel);
    shutdown(c->fd, SHUT_RDWR); /* a disk that hangs would delay the close */
    set_state(c, CONNECTION_DOWN);
    return false;
}

static void *
standby_main(void *connection)
{
    while (standby_wait(connection) && read_frames(connection))
        continue;
    return NULL;
}

static void
serve(struct peer_connection *c)
{
    c->frame_max = PEER_MESSAGE_MAX;
    c->deadline_ms = NO_DEADLINE;
    send_roster(c, false);
    if (c->channel == CHANNEL_REQUESTS) /* t4 0.6.0 sends none without this */
        peer_connection_send(c, FRAME_TAKES_NOTICES, slice_str(""));
    while (read_frames(c) && standby_wait(c))
        continue;
    standby_join(c);
}

static void
note_handshake(struct peer_connection *c)
{
    struct network *n = c->network;
    struct known_peer *p;

    mutex_lock(&n->lock);
    if ((p = known_peer_find(n, c->peer)) != NULL) {
        p->test_ms = network_now_ms() + n->options.test_ms;
        p->n_tests = 0;
    }
    mutex_unlock(&n->lock);
}

/* The numeric address is only a guess, so its refusal says nothing about the peer. */
static void
note_refusal(struct peer_connection *c)
{
    struct network *n = c->network;
    struct known_peer *p;
    bool is_gone;

    mutex_lock(&n->lock);
    p = known_peer_find(n, c->peer);
    is_gone = p != NULL && p->has_closed && c->route == ROUTE_ADVERTISED &&
              network_find(n, c->peer, CHANNEL_REPLICATION, CONNECTION_OPEN) == NULL;
    if (is_gone)
        p->has_closed = false;
    mutex_unlock(&n->lock);
    if (is_gone)
        n->options.gone(n->options.arg, c->peer);
}

static void *
connection_main(void *arg)
{
    struct peer_connection *c = arg;
    const struct network_options *o = &c->network->options;
    bool is_authentic = authenticate(c);

    if (is_authentic)
        note_handshake(c);
    else if (c->was_refused)
        note_refusal(c);
    if (is_authentic && (c->is_probe || c->peer == o->self.id)) {
        twin_talk(c);
    } else if (is_authentic && twin_admit(c) && become_open(c) &&
               o->up(o->arg, c->peer, c->channel)) {
        serve(c);
    }
    set_state(c, CONNECTION_CLOSED);
    return NULL;
}

/* --- the network's thread ----------------------------------------------------------- */

/* [lock] */
static void
launch(struct network *n, struct peer_connection *c)
{
    if (!thread_try_start(&c->thread, "t4-peer", connection_main, c,
                          THREAD_STACK_BYTES)) {
        shortage_note(RESOURCE_THREADS);
        peer_connection_free(c); /* it is dialed again */
        return;
    }
    c->next = n->connections;
    n->connections = c;
}

/* [lock] */
static void
reap(struct network *n)
{
    uint64_t peers = 0;

    for (struct peer_connection **at = &n->connections, *c; (c = *at) != NULL;) {
        peers += c->state == CONNECTION_OPEN && c->channel == CHANNEL_REPLICATION;
        if (c->state != CONNECTION_CLOSED) {
            at = &c->next;
            continue;
        }
        *at = c->next;
        thread_join(&c->thread);
        peer_connection_free(c);
    }
    metric_set(n->options.metrics, METRIC_PEERS, peers);
}

/* [lock] Does nothing if that dial is under way, or has nowhere to go. */
static void
dial(struct network *n, const struct listed_server *to, enum channel channel,
     enum route route)
{
    struct peer_connection *c;

    if (route == ROUTE_NUMERIC &&
        (to->numeric.ip[0] == '\0' ||
         numeric_address_equal(&to->numeric, &n->options.self.numeric)))
        return;
    for (c = n->connections; c != NULL; c = c->next)
        if (c->state == CONNECTION_OPENING && c->dialed && c->peer == to->id &&
            c->channel == channel && c->route == route)
            return;
    if ((c = peer_connection_new(n, -1)) == NULL)
        return;
    c->to = *to;
    c->peer = to->id;
    c->channel = channel;
    c->route = route;
    c->is_test = network_find(n, to->id, channel, CONNECTION_OPEN) != NULL;
    c->is_probe = c->is_test || n->process.is_starting || to->id == n->options.self.id;
    launch(n, c);
}

/* [lock] */
static void
connect_peer(struct network *n, struct known_peer *p, const struct listed_server *to,
             uint64_t now)
{
    uint64_t since = p->missed_ms != 0 ? p->missed_ms : now;

    p->missed_ms = 0;
    for (enum channel channel = 0; channel < CHANNELS; channel++) {
        if (network_find(n, p->id, channel, CONNECTION_OPEN) != NULL)
            continue;
        p->missed_ms = since;
        /* Stands for the heartbeats that etcd would fail to send: its alerts expect them. */
        if (channel == CHANNEL_REPLICATION && since != now)
            p->count[COUNT_UNSENT]++;
        dial(n, to, channel, ROUTE_ADVERTISED);
        if (now - since >= NUMERIC_AFTER_MS)
            dial(n, to, channel, ROUTE_NUMERIC);
    }
}

/*
 * [lock] An open connection outlives a new firewall rule, a wrong name or an expired certificate,
 * so only a new one shows that the two could meet after a restart.
 */
static void
test_peer(struct network *n, struct known_peer *p, const struct listed_server *to,
          uint64_t now)
{
    const struct peer_connection *c =
        network_find(n, p->id, CHANNEL_REPLICATION, CONNECTION_OPEN);

    /* A silent peer is reported as unreachable. */
    if (c == NULL || now > c->heard_ms + n->options.timeout_ms) {
        p->n_tests = 0;
    } else if (now >= p->test_ms) {
        p->test_ms = now + n->options.test_ms / TESTS_MAX;
        p->n_tests += p->n_tests <= TESTS_MAX;
        dial(n, to, CHANNEL_REQUESTS, ROUTE_ADVERTISED);
        if (p->n_tests > 1)
            dial(n, to, CHANNEL_REQUESTS, ROUTE_NUMERIC);
    }
}

/* [lock] This finds a twin that was out of reach when one of the two started. */
static void
probe_rival(struct network *n)
{
    struct listed_server rival;

    if (!roster_find_rival(n->options.roster, &rival))
        return;
    if (!servers_advertise_alike(&rival, &n->options.self))
        dial(n, &rival, CHANNEL_REQUESTS, ROUTE_ADVERTISED);
    dial(n, &rival, CHANNEL_REQUESTS, ROUTE_NUMERIC);
}

/* [lock] Makes n->known the other servers of the list. */
static void
update_known(struct network *n, struct server_list *list)
{
    struct known_peer **at = &n->known, *p;

    while ((p = *at) != NULL) {
        if (servers_find(list, p->id) != NULL) {
            at = &p->next;
            continue;
        }
        *at = p->next;
        mem_free(p);
    }
    for (const struct listed_server *s = list->server; s < list->server + list->n; s++) {
        if (s->id == n->options.self.id || known_peer_find(n, s->id) != NULL)
            continue;
        p = *at = mem_zalloc(sizeof *p);
        p->id = s->id;
        at = &p->next;
    }
}

/*
 * [lock] Has every listed server changed to the CA?  One that lists no key has.  A removed one
 * may first hand over on its old connections.
 */
static bool
are_all_certified(const struct network *n)
{
    struct server_list list;

    for (const struct peer_connection *c = n->connections; c != NULL; c = c->next)
        if (c->state == CONNECTION_OPEN && !c->is_certified)
            return false;
    roster_list(n->options.roster, &list);
    for (const struct listed_server *s = list.server; s < list.server + list.n; s++)
        if (s->id != n->options.self.id && servers_has_key(s) &&
            network_find(n, s->id, CHANNEL_REPLICATION, CONNECTION_OPEN) == NULL)
            return false;
    return true;
}

/* [lock] Connects to the listed servers, and disconnects from the others. */
static void
follow_roster(struct network *n, uint64_t now)
{
    const struct listed_server *lost = NULL;
    struct server_list list;

    roster_list(n->options.roster, &list);
    update_known(n, &list);
    for (struct known_peer *p = n->known; p != NULL; p = p->next) {
        connect_peer(n, p, servers_find(&list, p->id), now);
        test_peer(n, p, servers_find(&list, p->id), now);
        if (p->n_tests > TESTS_MAX)
            lost = servers_find(&list, p->id);
    }
    if (n->options.cannot_redial != NULL)
        n->options.cannot_redial(n->options.arg, lost != NULL ? lost->name : NULL);
    probe_rival(n);
    for (struct peer_connection *c = n->connections; c != NULL; c = c->next) {
        if (c->state == CONNECTION_OPEN && c->channel == CHANNEL_REPLICATION)
            counts_sample_round_trip(c);
        if (c->state != CONNECTION_OPEN || servers_find(&list, c->peer) != NULL)
            c->listed_ms = now;
        else if (now - c->listed_ms >= UNLISTED_MS)
            peer_connection_cancel(c);
        /* Its hello was accepted just before the change to a CA ended. */
        if (c->state == CONNECTION_OPEN && !c->is_certified &&
            !mutual_accepts_keys(n->options.tls))
            peer_connection_cancel(c);
    }
}

/*
 * [lock] A pod that lost its disk returns with its old name and port, but with a new id and
 * address. It removes its old entry. If that server is alive after all, it registers again.
 */
static void
forget_predecessors(struct network *n)
{
    struct server_list list;
    const struct listed_server *self;

    roster_list(n->options.roster, &list);
    self = servers_find(&list, n->options.self.id);
    for (const struct listed_server *s = list.server; self != NULL && s < self; s++)
        if (strcmp(s->name, self->name) == 0 && strcmp(s->port, self->port) == 0 &&
            network_find(n, s->id, CHANNEL_REPLICATION, CONNECTION_OPEN) == NULL)
            roster_change(
                n->options.roster,
                &(struct roster_edit){.action = ROSTER_FORGET, .member.id = s->id}, NULL,
                NULL);
}

/* [lock] */
static void
close_all(struct network *n)
{
    uint64_t until = network_now_ms() + LINGER_MS;

    for (reap(n); n->connections != NULL; reap(n)) {
        bool lingers = network_now_ms() < until;

        for (struct peer_connection *c = n->connections; c != NULL; c = c->next) {
            if (lingers && c->state == CONNECTION_OPEN)
                peer_connection_finish(c);
            else
                peer_connection_cancel(c);
        }
        condition_wait_for(&n->changed, &n->lock, LINGER_MS * MILLISECOND);
    }
}

static void *
network_main(void *arg)
{
    struct network *n = arg;
    uint64_t replace_at = network_now_ms() + REPLACE_AFTER_MS;

    mutex_lock(&n->lock);
    while (n->running) {
        struct mutual_tls *tls = n->options.tls;
        bool ends_change =
            mutual_has_ca(tls) && mutual_accepts_keys(tls) && are_all_certified(n);
        uint64_t now;

        mutex_unlock(&n->lock);
        if (ends_change)
            mutual_end_change(tls);
        mutual_refresh(tls);
        mutex_lock(&n->lock);
        now = network_now_ms();
        reap(n);
        if (now >= n->dial_at_ms) {
            follow_roster(n, now);
            n->dial_pause_ms = 2 * n->dial_pause_ms < DIAL_PAUSE_MAX_MS
                                   ? 2 * n->dial_pause_ms
                                   : DIAL_PAUSE_MAX_MS;
            n->dial_at_ms = now + n->dial_pause_ms;
        }
        if (now >= replace_at) {
            forget_predecessors(n);
            replace_at = NO_DEADLINE;
        }
        if (n->running)
            condition_wait_for(&n->changed, &n->lock,
                               (n->dial_at_ms - now) * MILLISECOND);
    }
    close_all(n);
    mutex_unlock(&n->lock);
    return NULL;
}

/* --- the interface ------------------------------------------------------------------ */

/* [lock] Queues c's notice, on the peer's other connection if that saves a packet. */
static void
queue_notice(struct peer_connection *c)
{
    struct peer_connection *other;

    if (c->notice.len == 0)
        return;
    other = network_find(c->network, c->peer, CHANNEL_REQUESTS, CONNECTION_OPEN);
    if (c->is_due || other == NULL || !other->is_due ||
        peer_connection_unsent(other, STREAM_OWN) > NOTICE_BEHIND_MAX ||
        !peer_connection_queue(other, FRAME_NOTICE, buffer_slice(&c->notice)))
        c->is_due |= peer_connection_queue(c, FRAME_MESSAGE, buffer_slice(&c->notice));
    buffer_clear(&c->notice);
}

/* The messages of a batch share one system call per connection. */
static void
flush_due(struct deferred *d)
{
    struct network *n = container_of(d, struct network, flush);

    mutex_lock(&n->lock);
    for (struct peer_connection *c = n->connections; c != NULL; c = c->next)
        queue_notice(c);
    for (struct peer_connection *c = n->connections; c != NULL; c = c->next) {
        if (c->is_due && c->state == CONNECTION_OPEN)
            peer_connection_flush(c);
        c->is_due = false;
    }
    mutex_unlock(&n->lock);
}

struct network *
network_new(const struct network_options *o)
{
    struct network *n = mem_zalloc(sizeof *n);

    n->options = *o;
    n->began_ms = network_now_ms();
    while (n->process.id == 0)
        env_posix()->random(env_posix()->state, &n->process.id, sizeof n->process.id);
    n->process.is_starting = true;
    snprintf(n->process.name, sizeof n->process.name, "%s", o->self.name);
    snprintf(n->process.host, sizeof n->process.host, "%s", o->self.host);
    snprintf(n->process.port, sizeof n->process.port, "%s", o->self.port);
    n->flush.run = flush_due;
    n->dial_pause_ms = DIAL_PAUSE_MIN_MS;
    mutex_init(&n->lock);
    condition_init(&n->changed);
    return n;
}

/* [lock] A process that listens at our address is worth a longer wait than a silent peer. */
static uint64_t
look_ms(const struct network *n)
{
    for (const struct peer_connection *c = n->connections; c != NULL; c = c->next)
        if (c->peer == n->options.self.id && c->was_accepted)
            return LOOK_ACCEPTED_MS;
    return LOOK_MS;
}

t4_status
network_look_for_twin(struct network *n, struct error *error)
{
    const struct listed_server *self = &n->options.self, *listed;
    uint64_t began = network_now_ms(), waited;
    struct server_list list;
    bool is_known;

    roster_list(n->options.roster, &list);
    listed = servers_find(&list, self->id);
    if (listed == NULL)
        return T4_OK;
    /* The others would refuse a new key. */
    is_known = !mutual_accepts_keys(n->options.tls) ||
               memcmp(listed->fingerprint, self->fingerprint, FINGERPRINT_BYTES) == 0;
    mutex_lock(&n->lock);
    for (const struct listed_server *s = list.server; s < list.server + list.n; s++) {
        if (s != listed && !is_known)
            continue;
        dial(n, s, CHANNEL_REQUESTS, ROUTE_ADVERTISED);
        dial(n, s, CHANNEL_REQUESTS, ROUTE_NUMERIC);
    }
    for (; n->connections != NULL && !n->yields &&
           (waited = network_now_ms() - began) < look_ms(n);
         reap(n))
        condition_wait_for(&n->changed, &n->lock, (look_ms(n) - waited) * MILLISECOND);
    close_all(n);
    mutex_unlock(&n->lock);
    return twin_verdict(n, error);
}

void
network_start(struct network *n)
{
    mutex_lock(&n->lock);
    n->running = true;
    n->process.is_starting = false;
    mutex_unlock(&n->lock);
    thread_start(&n->thread, "t4-dial", network_main, n);
}

void
network_accept(struct network *n, int fd)
{
    struct peer_connection *c = peer_connection_new(n, fd);

    if (c == NULL)
        return;
    mutex_lock(&n->lock);
    if (n->running)
        launch(n, c);
    else
        peer_connection_free(c);
    mutex_unlock(&n->lock);
}

void
network_roster_changed(struct network *n)
{
    mutex_lock(&n->lock);
    for (struct peer_connection *c = n->connections; c != NULL; c = c->next)
        if (c->state == CONNECTION_OPEN && c->channel == CHANNEL_REQUESTS)
            send_roster(c, true);
    dial_after(n, DIAL_PAUSE_MIN_MS);
    mutex_unlock(&n->lock);
}

/* [lock] */
static void
after_queueing(struct network *n, uint64_t peer, struct peer_connection *c,
               bool is_queued)
{
    if (is_queued && defer(&n->flush))
        c->is_due = true;
    else if (is_queued)
        peer_connection_flush(c);
    else
        count(n, peer, COUNT_UNSENT);
}

bool
network_send(struct network *n, uint64_t peer, enum channel channel,
             struct t4_slice message)
{
    struct peer_connection *c;
    bool sent;

    mutex_lock(&n->lock);
    c = network_find(n, peer, channel, CONNECTION_OPEN);
    sent = c != NULL && peer_connection_queue(c, FRAME_MESSAGE, message);
    after_queueing(n, peer, c, sent);
    mutex_unlock(&n->lock);
    return sent;
}

bool
network_send_stream(struct network *n, uint64_t peer, enum channel channel,
                    const struct stream_send *m)
{
    struct peer_connection *c;
    bool sent;

    ASSERT(m->stream != STREAM_OWN);
    mutex_lock(&n->lock);
    c = network_find(n, peer, channel, CONNECTION_OPEN);
    sent = c != NULL && peer_connection_queue_stream(c, m);
    after_queueing(n, peer, c, sent);
    mutex_unlock(&n->lock);
    return sent;
}

void
network_send_notice(struct network *n, uint64_t peer, struct t4_slice message)
{
    struct peer_connection *c;

    if (!defer(&n->flush)) {
        network_send(n, peer, CHANNEL_REPLICATION, message);
        return;
    }
    mutex_lock(&n->lock);
    c = network_find(n, peer, CHANNEL_REPLICATION, CONNECTION_OPEN);
    if (c != NULL) {
        queue_notice(c); /* an earlier one */
        buffer_append_slice(&c->notice, message);
    }
    mutex_unlock(&n->lock);
}

void
network_reset(struct network *n, uint64_t peer, enum channel channel)
{
    struct peer_connection *c;

    mutex_lock(&n->lock);
    c = network_find(n, peer, channel, CONNECTION_OPEN);
    if (c != NULL)
        peer_connection_cancel(c);
    mutex_unlock(&n->lock);
}

bool
network_is_connected(struct network *n, uint64_t peer)
{
    bool found;

    mutex_lock(&n->lock);
    found = network_find(n, peer, CHANNEL_REPLICATION, CONNECTION_OPEN) != NULL;
    mutex_unlock(&n->lock);
    return found;
}

uint64_t
network_unsent(struct network *n, uint64_t peer, enum channel channel, uint64_t stream)
{
    struct peer_connection *c;
    uint64_t bytes;

    mutex_lock(&n->lock);
    c = network_find(n, peer, channel, CONNECTION_OPEN);
    bytes = c != NULL ? peer_connection_unsent(c, stream) : 0;
    mutex_unlock(&n->lock);
    return bytes;
}

uint64_t
network_silence_ms(struct network *n, uint64_t peer)
{
    uint64_t heard = 0;

    mutex_lock(&n->lock);
    for (const struct peer_connection *c = n->connections; c != NULL; c = c->next) {
        if (c->state != CONNECTION_OPEN || c->peer != peer)
            continue;
        if (c->active_ms > heard)
            heard = c->active_ms;
    }
    mutex_unlock(&n->lock);
    return heard != 0 ? network_now_ms() - heard : 0;
}

void
network_broadcast_report(struct network *n, struct t4_slice report)
{
    ASSERT(report.len <= NETWORK_REPORT_MAX);
    mutex_lock(&n->lock);
    for (struct peer_connection *c = n->connections; c != NULL; c = c->next)
        if (c->state == CONNECTION_OPEN && c->channel == CHANNEL_REPLICATION)
            peer_connection_send(c, FRAME_REPORT, report);
    mutex_unlock(&n->lock);
}

bool
network_last_report(struct network *n, uint64_t peer, struct buffer *report,
                    uint64_t *silence_ms)
{
    const struct peer_connection *c;

    mutex_lock(&n->lock);
    c = network_find(n, peer, CHANNEL_REPLICATION, CONNECTION_OPEN);
    if (c != NULL) {
        uint64_t heard = c->heard_ms;

        if (report != NULL)
            buffer_append(report, c->report, c->report_len);
        *silence_ms = network_now_ms() - heard;
    }
    mutex_unlock(&n->lock);
    return c != NULL;
}

void
network_stop(struct network *n)
{
    bool was_running;

    mutex_lock(&n->lock);
    was_running = n->running;
    n->running = false;
    condition_broadcast(&n->changed);
    mutex_unlock(&n->lock);
    if (was_running)
        thread_join(&n->thread);
}

void
network_free(struct network *n)
{
    if (n == NULL)
        return;
    deferred_wait(&n->flush);
    update_known(n, &(struct server_list){0});
    condition_destroy(&n->changed);
    mutex_destroy(&n->lock);
    mem_free(n);
}

/* A member hangs up on this hello.  A server with an empty disk answers it (welcome.c). */
static t4_status
probe_listener(struct peer_connection *c)
{
    struct frame f;
    t4_status st;

    c->handshake_ms = LOOK_ACCEPTED_MS;
    st = peer_connection_secure(c, &(struct error){0});
    if (st == T4_E_UNAVAILABLE && network_now_ms() >= c->deadline_ms)
        return T4_E_TIMEOUT;
    /* A TCP proxy accepts a connection before it finds that nothing is behind it. */
    if (st == T4_E_UNAVAILABLE && c->count[COUNT_RECEIVED] == 0)
        return T4_E_UNAVAILABLE;
    if (st != T4_OK)
        return T4_E_DENIED;
    hello_send_anonymous(c);
    return peer_connection_receive(c, &f) && f.kind == FRAME_LOST ? T4_E_UNAVAILABLE
                                                                  : T4_OK;
}

t4_status
network_probe(struct mutual_tls *tls, const struct listed_server *server)
{
    struct metrics *unused = mem_zalloc(sizeof *unused);
    struct network *n = network_new(&(struct network_options){
        .tls = tls, .metrics = unused, .queue_bytes = SERVERS_TEXT_MAX});
    struct peer_connection *c = peer_connection_new(n, -1);
    struct error ignored = {0};
    t4_status st = T4_E_NOMEM;

    if (c != NULL) {
        c->to = *server;
        st = peer_connection_dial(c, &ignored);
        if (st == T4_OK)
            st = probe_listener(c);
        peer_connection_free(c);
    }
    network_free(n);
    mem_free(unused);
    return st;
}
