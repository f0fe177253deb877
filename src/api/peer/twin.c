/*
 * twin.c - finds two processes with one member id, and stops one of them. See README.md.
 *
 * Invariant: of two twins that have joined, only the one with the lower process id decides,
 * and only once. Their terms change while they talk, so two verdicts could stop both.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>

#include "api/peer/network_int.h"
#include "base/hints.h"
#include "base/log.h"
#include "base/units.h"

#define ANSWER_MS 750u /* a process that is silent this long loses its connections */
#define PROCESS_ADDRESS_BYTES 272

/* --- this server's twin ------------------------------------------------------------- */

void
twin_describe_self(struct network *n, struct process_info *out)
{
    mutex_lock(&n->lock);
    *out = n->process;
    mutex_unlock(&n->lock);
    out->age_ms = network_now_ms() - n->began_ms;
    out->term = out->is_starting ? 0 : n->options.term(n->options.arg);
}

static const char *
address_of(const struct process_info *p, char out[PROCESS_ADDRESS_BYTES])
{
    bool v6 = strchr(p->host, ':') != NULL;

    snprintf(out, PROCESS_ADDRESS_BYTES, "%s%s%s%s%s", v6 ? "[" : "", p->host,
             v6 ? "]" : "", p->port[0] != '\0' ? ":" : "", p->port);
    return out;
}

/* [lock] A twin comes back with every dial. */
static bool
is_news(struct sighting *last, uint64_t process)
{
    uint64_t now = network_now_ms();

    if (last->process == process && now < last->again_ms)
        return false;
    *last = (struct sighting){process, now + WARN_EVERY_MS};
    return true;
}

static bool
outranks(const struct process_info *a, const struct process_info *b)
{
    return a->term != b->term ? a->term > b->term : a->age_ms >= b->age_ms;
}

/* [lock] */
static bool
must_yield(struct network *n, const struct process_info *own,
           const struct process_info *twin)
{
    if (own->is_starting || twin->is_starting)
        return own->is_starting;
    if (twin->outranks == own->id)
        return true;
    if (twin->id < own->id || twin->id == n->process.outranks)
        return false;
    if (!outranks(own, twin))
        return true;
    n->process.outranks = twin->id;
    return false;
}

void
twin_meet(struct network *n, const struct process_info *twin)
{
    char address[PROCESS_ADDRESS_BYTES];
    struct process_info own;
    bool logs;

    twin_describe_self(n, &own);
    if (twin->id == own.id)
        return;
    mutex_lock(&n->lock);
    if (!n->yields && must_yield(n, &own, twin)) {
        n->yields = true;
        n->winner = *twin;
        condition_broadcast(&n->changed);
    }
    logs = !n->yields && is_news(&n->own_twin, twin->id);
    mutex_unlock(&n->lock);
    if (logs)
        LOG_WARN("another process runs on a copy of this server's data directory", "name",
                 twin->name, "address", address_of(twin, address), "remedy",
                 "stop the copy, " RECOVER_HINT, NULL);
}

t4_status
twin_verdict(struct network *n, struct error *error)
{
    char address[PROCESS_ADDRESS_BYTES];
    t4_status st = T4_OK;

    mutex_lock(&n->lock);
    if (n->yields) {
        error_set(error, T4_E_INVALID,
                  "member %" PRIx64 " is already running as \"%s\" at %s; one of the two "
                  "data directories is a copy of the other",
                  n->options.self.id, n->winner.name, address_of(&n->winner, address));
        st = error_hint(error, "a new server needs a data directory of its own; to "
                               "replace the other one, stop it, " RECOVER_HINT);
    }
    mutex_unlock(&n->lock);
    return st;
}

/* Call this after answering, so that the others learn of the twin too. */
static void
stop_if_outranked(struct network *n)
{
    struct error error = {0};
    bool has_joined;

    mutex_lock(&n->lock);
    has_joined = !n->process.is_starting;
    mutex_unlock(&n->lock);
    if (has_joined && twin_verdict(n, &error) != T4_OK)
        n->options.outranked(n->options.arg, &error);
}

static void
send_process(struct peer_connection *c, const struct process_info *p)
{
    struct buffer b = {0};

    process_encode(&b, p);
    peer_connection_send(c, FRAME_TWIN, buffer_slice(&b));
    buffer_free(&b);
}

bool
twin_on_report(struct peer_connection *c, struct t4_slice body)
{
    struct byte_reader r = reader_of(body);
    struct process_info twin, own;
    struct buffer answer = {0};

    if (!process_decode(&r, &twin))
        return false;
    twin_meet(c->network, &twin);
    twin_describe_self(c->network, &own);
    buffer_append_u64(&answer, twin.id);
    process_encode(&answer, &own);
    peer_connection_send(c, FRAME_ALIVE, buffer_slice(&answer));
    buffer_free(&answer);
    stop_if_outranked(c->network);
    return true;
}

void
twin_talk(struct peer_connection *c)
{
    struct network *n = c->network;
    struct process_info own;
    struct frame f;

    if (c->peer == n->options.self.id) {
        twin_meet(n, &c->process);
        twin_describe_self(n, &own);
        send_process(c, &own); /* with the verdict, if it is ours */
        stop_if_outranked(n);
    }
    if (peer_connection_receive(c, &f) && f.kind == FRAME_TWIN)
        twin_on_report(c, f.body);
}

/* --- the twins of a peer ------------------------------------------------------------ */

/* [lock] */
static bool
is_incumbent(const struct peer_connection *o, const struct peer_connection *newcomer)
{
    return o->state == CONNECTION_OPEN && o->peer == newcomer->peer &&
           o->process.id != newcomer->process.id;
}

struct peer_connection *
twin_find_incumbent(const struct peer_connection *newcomer)
{
    struct peer_connection *o = newcomer->network->connections;

    while (o != NULL && !is_incumbent(o, newcomer))
        o = o->next;
    return o;
}

bool
twin_on_alive(struct peer_connection *c, struct t4_slice body)
{
    struct network *n = c->network;
    struct byte_reader r = reader_of(body);
    uint64_t newcomer = reader_u64(&r);
    struct process_info alive;

    if (!process_decode(&r, &alive))
        return false;
    mutex_lock(&n->lock);
    c->asked_ms = 0;
    for (struct peer_connection *w = n->connections; w != NULL; w = w->next)
        if (w->incumbent != NULL && w->peer == c->peer && w->process.id == newcomer)
            *w->incumbent = alive;
    condition_broadcast(&n->changed);
    mutex_unlock(&n->lock);
    return true;
}

/*
 * [lock] Reports the newcomer to the connected process. Returns when the oldest unanswered
 * report was sent, which may have been for an earlier connection of the same newcomer.
 */
static uint64_t
ask_incumbent(const struct peer_connection *c)
{
    uint64_t now = network_now_ms(), oldest = now;

    for (struct peer_connection *o = c->network->connections; o != NULL; o = o->next) {
        if (!is_incumbent(o, c))
            continue;
        send_process(o, &c->process);
        if (o->asked_ms == 0)
            o->asked_ms = now;
        if (o->asked_ms < oldest)
            oldest = o->asked_ms;
    }
    return oldest;
}

/* [lock] An answer may queue behind a large message. */
static bool
was_heard_since(const struct peer_connection *c, uint64_t asked_ms)
{
    bool heard = false;

    for (struct peer_connection *o = c->network->connections; o != NULL; o = o->next)
        heard = heard || (is_incumbent(o, c) && o->heard_ms > asked_ms);
    for (struct peer_connection *o = c->network->connections; o != NULL; o = o->next)
        if (heard && is_incumbent(o, c))
            o->asked_ms = 0;
    return heard;
}

/* [lock] Waits for the answer, which fills *alive. False: the process is gone or silent. */
static bool
incumbent_lives(struct peer_connection *c, struct process_info *alive)
{
    struct network *n = c->network;
    uint64_t asked_ms = ask_incumbent(c), now;

    c->incumbent = alive;
    while (alive->id == 0 && twin_find_incumbent(c) != NULL &&
           (now = network_now_ms()) < asked_ms + ANSWER_MS)
        condition_wait_for(&n->changed, &n->lock,
                           (asked_ms + ANSWER_MS - now) * MILLISECOND);
    c->incumbent = NULL;
    return alive->id != 0 || was_heard_since(c, asked_ms);
}

/* [lock] */
static void
disconnect_incumbent(const struct peer_connection *c)
{
    struct network *n = c->network;

    for (struct peer_connection *o = n->connections; o != NULL; o = o->next)
        if (is_incumbent(o, c))
            peer_connection_cancel(o);
    for (const struct peer_connection *o;
         (o = twin_find_incumbent(c)) != NULL && o->cancelled;)
        condition_wait(&n->changed, &n->lock);
}

static void
log_twins(const struct peer_connection *c, const struct process_info *incumbent)
{
    char member[24], first[PROCESS_ADDRESS_BYTES], second[PROCESS_ADDRESS_BYTES];

    snprintf(member, sizeof member, "%" PRIx64, c->peer);
    LOG_WARN("refused a second process of a connected member; one runs on a copy of the "
             "other's data directory",
             "member", member, "connected", incumbent->name, "connected_address",
             address_of(incumbent, first), "refused", c->process.name, "refused_address",
             address_of(&c->process, second), NULL);
}

/*
 * Authentication may have waited for the store.  A process that has died meanwhile must not be
 * reported to its successor, which might yield to it.
 */
static bool
has_hung_up(const struct peer_connection *c)
{
    struct pollfd p = {.fd = c->fd, .events = POLLRDHUP};

    return poll(&p, 1, 0) > 0;
}

bool
twin_admit(struct peer_connection *c)
{
    struct network *n = c->network;
    struct process_info known = {0}, alive = {0};
    const struct peer_connection *o;
    bool refuses = false, logs;
    struct frame f;

    if (has_hung_up(c))
        return false;
    mutex_lock(&n->lock);
    if ((o = twin_find_incumbent(c)) != NULL) {
        known = o->process;
        refuses = incumbent_lives(c, &alive);
        if (!refuses && !c->process.is_starting)
            disconnect_incumbent(c);
    }
    logs = refuses && is_news(&n->peer_twin, c->process.id);
    mutex_unlock(&n->lock);
    if (logs)
        log_twins(c, &known);
    if (alive.id !=
        0) { /* only an answer proves it; other bytes may be a dead one's last */
        send_process(c, &alive);
        peer_connection_finish(c);
        while (
            peer_connection_receive(c, &f)) /* unread input would reset the connection */
            continue;
    }
    return !refuses && !c->process.is_starting;
}
