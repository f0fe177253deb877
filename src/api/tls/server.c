/*
 * server.c - the threads t4-tls.  They do all handshakes, so that those delay no request,
 * and relay HTTP/1.1 connections.
 *
 * Each state of a connection has one timeout and one queue, so every queue is sorted by
 * deadline.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <inttypes.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/queue.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "api/tls/tls_int.h"
#include "base/env/allowance.h"
#include "base/env/thread.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/metrics.h"

#define LANES_MAX 8
#define ARRIVALS_FEW 8u   /* a thread with fewer waiting connections keeps up */
#define ARRIVALS_MAX 128u /* a fraction of a second of its work */
#define EVENTS 64
#define ADMISSIONS 16 /* per turn; below EVENTS, so that begun handshakes finish first */
#define HANDSHAKES_MAX 4096u /* bounds the memory that strangers can occupy */
#define SPARE_RELAYS 8u /* a new connection must reach api/http to replace an idle one */
#define STOP_MS 1000u
#define REFUSAL_LOG_MS 10000u

enum state {
    HANDSHAKING, /* until the protocol is known */
    RELAYING,    /* api/http has the timeouts: a watch may be silent for days */
    BLOCKED,     /* relaying, but one side is not reading */
    /* Closing a socket with unread input resets it, and our last bytes would be lost. */
    LINGERING,
    CLOSED, /* freed once no epoll event can refer to it */
    STATES
};

/* A relay's timeout restarts with each event. */
static const uint64_t timeout_ms[STATES] = {[HANDSHAKING] = 10000,
                                            [RELAYING] = UINT64_MAX / 2,
                                            [BLOCKED] = 30000,
                                            [LINGERING] = 1000};

struct link {
    TAILQ_ENTRY(link) queue;
    enum state state;
    enum tls_for which;
    bool probes;
    char *listener; /* until it has a session */
    struct relay relay;
    uint32_t watched, watched_plain; /* epoll events */
    uint64_t deadline;
};
TAILQ_HEAD(links, link);

/* A thread and its connections. */
struct lane {
    struct tls *tls;
    struct thread thread;
    bool is_started; /* [the accepting thread] */
    int epoll, wake;

    struct mutex lock;
    struct links arrivals; /* [lock] */
    _Atomic uint32_t n_arrivals;

    /* Owned by the thread.  Times are in milliseconds. */
    struct tls_wire wire;
    struct links links[STATES];
    uint32_t count[STATES];
    uint64_t now, next_refresh;
};

struct tls {
    tls_pass *pass;
    void *pass_arg;
    uint32_t client_relays;
    struct lane lanes[LANES_MAX];
    uint32_t n_lanes;

    struct mutex lock;
    tls_take *take; /* [lock] */
    void *take_arg; /* [lock] */
    _Atomic bool stopping;

    struct mutex files;
    struct context context; /* [files] */
    struct expiry expiry;   /* [files] */
    struct cas cas;

    _Atomic uint32_t n_handshakes, relays[2]; /* relays of clients, and of probes */
    _Atomic uint64_t accepted, refused, next_refusal_log;
    _Atomic bool reload_failed;
};

/* --- states ------------------------------------------------------------------------- */

static void
enqueue(struct lane *l, struct link *k, enum state state)
{
    k->state = state;
    k->deadline = l->now + timeout_ms[state];
    TAILQ_INSERT_TAIL(&l->links[state], k, queue);
    l->count[state]++;
    if (state == HANDSHAKING)
        l->tls->n_handshakes++;
}

static void
set_state(struct lane *l, struct link *k, enum state state)
{
    TAILQ_REMOVE(&l->links[k->state], k, queue);
    l->count[k->state]--;
    if (k->state == HANDSHAKING)
        l->tls->n_handshakes--;
    enqueue(l, k, state);
}

/* A socket without events leaves the set, or epoll would report its hang-up forever. */
static bool
watch(struct lane *l, struct link *k, int fd, uint32_t *watched, short events)
{
    struct epoll_event event = {.events = (uint32_t)events, .data.ptr = k};
    int op = events == 0 ? EPOLL_CTL_DEL : *watched == 0 ? EPOLL_CTL_ADD : EPOLL_CTL_MOD;

    if (*watched == event.events)
        return true;
    *watched = event.events;
    return epoll_ctl(l->epoll, op, fd, &event) == 0;
}

static void
close_plain(struct lane *l, struct link *k)
{
    if (k->relay.plain < 0)
        return;
    watch(l, k, k->relay.plain, &k->watched_plain, 0);
    close(k->relay.plain);
    k->relay.plain = -1;
    l->tls->relays[k->probes]--;
}

static void
drop(struct lane *l, struct link *k)
{
    /* close() alone leaves a socket in the set while a forked child has a copy. */
    watch(l, k, k->relay.fd, &k->watched, 0);
    close_plain(l, k);
    relay_close(&k->relay);
    set_state(l, k, CLOSED);
}

static bool
watch_link(struct lane *l, struct link *k)
{
    const struct relay *r = &k->relay;

    return watch(l, k, r->fd, &k->watched, relay_events(&r->in, &r->out)) &&
           (r->plain < 0 ||
            watch(l, k, r->plain, &k->watched_plain, relay_events(&r->out, &r->in)));
}

/* --- one connection; each step returns false when this thread is done with it ------- */

static bool
linger(struct link *k)
{
    ssize_t n = tls_receive(k->relay.session, k->relay.fd); /* and discard it */

    if (n == 0 || (n < 0 && errno != EAGAIN) || !relay_flush(&k->relay))
        return false;
    return !relay_shut(&k->relay);
}

static bool
relay(struct lane *l, struct link *k)
{
    if (!relay_turn(&k->relay) || relay_shut(&k->relay))
        return false;
    if (k->relay.out.shut) {
        buffer_clear(&k->relay.in.pending); /* nobody reads it any more */
        close_plain(l, k);
    }
    set_state(l, k,
              k->relay.out.shut                                        ? LINGERING
              : k->relay.out.pending.len + k->relay.in.pending.len > 0 ? BLOCKED
                                                                       : RELAYING);
    return true;
}

static bool
begin_relay(struct lane *l, struct link *k)
{
    uint32_t max = (k->probes ? TLS_RELAYS : l->tls->client_relays) + SPARE_RELAYS;
    struct link *blocked = TAILQ_FIRST(&l->links[BLOCKED]);
    int fd;

    if (l->tls->relays[k->probes] >= max) { /* api/http cannot close a blocked relay */
        while (blocked != NULL && blocked->probes != k->probes)
            blocked = TAILQ_NEXT(blocked, queue);
        if (blocked == NULL)
            return false;
        drop(l, blocked);
    }
    fd = relay_begin(&k->relay);
    if (fd < 0)
        return false;
    l->tls->relays[k->probes]++;
    l->tls->pass(l->tls->pass_arg, k->which, fd, peer_ref(tls_peer(k->relay.session)));
    return relay(l, k);
}

static bool
hand_over(struct lane *l, struct link *k)
{
    struct relay *r = &k->relay;

    /* A probe may have shown no certificate, so it must never reach the API. */
    if (k->which != TLS_FOR_CLIENTS || r->out.pending.len > 0)
        return false;
    session_keep_input(r->session);
    watch(l, k, r->fd, &k->watched, 0);
    mutex_lock(&l->tls->lock);
    if (l->tls->take != NULL) {
        l->tls->take(l->tls->take_arg, r->fd, r->session);
        r->session = NULL;
        r->fd = -1;
    }
    mutex_unlock(&l->tls->lock);
    return false;
}

static bool
refuse(struct lane *l, struct link *k)
{
    atomic_fetch_add(&l->tls->refused, 1);
    if (l->now >= l->tls->next_refusal_log) {
        struct peer *peer = peer_new(k->relay.fd, "");

        l->tls->next_refusal_log = l->now + REFUSAL_LOG_MS;
        LOG_WARN("a TLS handshake failed", "client", peer->host, "port", peer->port,
                 "reason", session_failure(k->relay.session), NULL);
        peer_unref(peer);
    }
    k->relay.out.ended = true;
    set_state(l, k, LINGERING);
    return relay_flush(&k->relay) && linger(k);
}

static bool
handshake(struct lane *l, struct link *k)
{
    struct relay *r = &k->relay;
    ssize_t n = tls_receive(r->session, r->fd);
    enum protocol protocol;

    if (n <= 0)
        return n < 0 && errno == EAGAIN && relay_flush(r);
    if (tls_peer(r->session) == NULL) {
        switch (session_handshake(r->session)) {
        case HANDSHAKE_FAILED: return refuse(l, k);
        case HANDSHAKE_MORE: return relay_flush(r);
        case HANDSHAKE_DONE: break;
        }
        atomic_fetch_add(&l->tls->accepted, 1);
        session_identify(r->session, r->fd, l->tls->context.set->client_certificates);
        /* We send no ticket, so a client with Nagle's algorithm would wait 40 ms. */
        setsockopt(r->fd, IPPROTO_TCP, TCP_QUICKACK, &(int){1}, sizeof(int));
    }
    protocol = session_protocol(r->session);
    if (!relay_flush(r))
        return false;
    switch (protocol) {
    case PROTOCOL_HTTP1: return begin_relay(l, k);
    case PROTOCOL_HTTP2: return hand_over(l, k);
    default: return protocol == PROTOCOL_UNKNOWN;
    }
}

static void
on_event(struct lane *l, struct link *k)
{
    bool keep;

    switch (k->state) {
    case HANDSHAKING: keep = handshake(l, k); break;
    case RELAYING:
    case BLOCKED: keep = relay(l, k); break;
    case LINGERING: keep = linger(k); break;
    default: return;
    }
    if (!keep || !watch_link(l, k))
        drop(l, k);
}

/* --- the thread --------------------------------------------------------------------- */

static void
refresh(struct lane *l)
{
    l->next_refresh = l->now + REFRESH_MS;
    mutex_lock(&l->tls->files);
    atomic_store(&l->tls->reload_failed, !context_refresh(&l->tls->context));
    expiry_watch(&l->tls->expiry, l->tls->context.end, l->tls->context.set->cert_file,
                 "the server's certificate expires soon",
                 "the server's certificate has expired, and clients refuse it");
    mutex_unlock(&l->tls->files);
}

static void
begin(struct lane *l, struct link *k)
{
    struct tls_session *s;

    if (l->tls->n_handshakes >= HANDSHAKES_MAX && l->count[HANDSHAKING] > 0)
        drop(l, TAILQ_FIRST(&l->links[HANDSHAKING]));
    refresh(l);
    enqueue(l, k, HANDSHAKING);
    mutex_lock(&l->tls->files);
    s = k->relay.session = session_new(l->tls->context.ssl, &l->wire);
    mutex_unlock(&l->tls->files);
    if (s != NULL) {
        s->fd = k->relay.fd;
        s->lacks_http2 = k->which != TLS_FOR_CLIENTS;
    }
    if (s == NULL || !watch_link(l, k)) {
        mem_free(k->listener);
        drop(l, k);
    } else if (k->probes) {
        if (k->which ==
            TLS_FOR_PROBES) /* kubelet and load balancers have no certificate */
            SSL_set_verify(s->ssl, SSL_VERIFY_NONE, NULL);
    } else {
        s->listener = k->listener;
        cas_install(&l->tls->cas, s);
    }
}

/* Returns whether more connections may be waiting. */
static bool
admit(struct lane *l)
{
    for (int i = 0; i < ADMISSIONS; i++) {
        struct link *k;

        mutex_lock(&l->lock);
        k = TAILQ_FIRST(&l->arrivals);
        if (k != NULL)
            TAILQ_REMOVE(&l->arrivals, k, queue);
        mutex_unlock(&l->lock);
        if (k == NULL)
            return false;
        l->n_arrivals--;
        begin(l, k);
    }
    return true;
}

/* Closes and frees the connections that are due at `now`.  Returns the next deadline. */
static uint64_t
expire(struct lane *l, uint64_t now)
{
    uint64_t next = l->next_refresh;
    struct link *k, *after;

    for (enum state state = 0; state < CLOSED; state++) {
        while ((k = TAILQ_FIRST(&l->links[state])) != NULL && k->deadline <= now)
            drop(l, k);
        if (k != NULL && k->deadline < next)
            next = k->deadline;
    }
    for (k = TAILQ_FIRST(&l->links[CLOSED]); k != NULL; k = after) {
        after = TAILQ_NEXT(k, queue);
        mem_free(k);
    }
    TAILQ_INIT(&l->links[CLOSED]);
    l->count[CLOSED] = 0;
    return next;
}

/* Waits until `limit` at the latest, which must lie in the future. */
static void
turn(struct lane *l, uint64_t limit)
{
    struct epoll_event events[EVENTS];
    bool more = admit(l);
    uint64_t next = expire(l, l->now);
    int n = epoll_wait(l->epoll, events, EVENTS,
                       more ? 0 : (int)((next < limit ? next : limit) - l->now));

    l->now = tls_now_ms();
    for (int i = 0; i < n; i++) {
        if (events[i].data.ptr != NULL)
            on_event(l, events[i].data.ptr);
        else
            eventfd_read(l->wake, &(eventfd_t){0});
    }
    if (l->now >= l->next_refresh)
        refresh(l);
}

static void *
tls_main(void *arg)
{
    struct lane *l = arg;

    while (!atomic_load(&l->tls->stopping))
        turn(l, UINT64_MAX);
    for (uint64_t end = l->now + STOP_MS;
         l->count[RELAYING] + l->count[BLOCKED] > 0 && l->now < end;)
        turn(l, end);
    while (admit(l))
        expire(l, UINT64_MAX);
    expire(l, UINT64_MAX);
    return NULL;
}

/* --- for other threads -------------------------------------------------------------- */

static bool
lane_open(struct tls *t, struct lane *l)
{
    struct epoll_event event = {.events = EPOLLIN, .data.ptr = NULL};

    l->tls = t;
    mutex_init(&l->lock);
    TAILQ_INIT(&l->arrivals);
    for (enum state state = 0; state < STATES; state++)
        TAILQ_INIT(&l->links[state]);
    l->epoll = epoll_create1(EPOLL_CLOEXEC);
    l->wake = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    return l->epoll >= 0 && l->wake >= 0 &&
           epoll_ctl(l->epoll, EPOLL_CTL_ADD, l->wake, &event) == 0;
}

static void
lane_start(struct lane *l)
{
    l->now = tls_now_ms();
    l->next_refresh = l->now + REFRESH_MS;
    l->is_started = true;
    thread_start(&l->thread, "t4-tls", tls_main, l);
}

static uint32_t
lanes_wanted(void)
{
    uint32_t n = allowed_cores();

    return n < LANES_MAX ? n : LANES_MAX;
}

static void
destroy(struct tls *t)
{
    for (struct lane *l = t->lanes; l < t->lanes + t->n_lanes; l++) {
        if (l->epoll >= 0)
            close(l->epoll);
        if (l->wake >= 0)
            close(l->wake);
        tls_wire_free(&l->wire);
        mutex_destroy(&l->lock);
    }
    tls_choose_cas(t, &(struct tls_cas){0});
    context_close(&t->context);
    mutex_destroy(&t->cas.lock);
    mutex_destroy(&t->files);
    mutex_destroy(&t->lock);
    mem_free(t);
}

t4_status
tls_start(const struct tls_settings *set, uint32_t client_relays, tls_pass *pass,
          void *arg, struct tls **out, struct error *error)
{
    struct tls *t = mem_zalloc(sizeof *t);
    t4_status status = T4_OK;

    *out = NULL;
    t->client_relays = client_relays;
    t->pass = pass;
    t->pass_arg = arg;
    mutex_init(&t->lock);
    mutex_init(&t->files);
    mutex_init(&t->cas.lock);
    for (uint32_t n = lanes_wanted(); t->n_lanes < n && status == T4_OK;)
        if (!lane_open(t, &t->lanes[t->n_lanes++])) {
            error_set(error, T4_E_IO, "cannot start the TLS thread: %s", strerror(errno));
            status = error_hint(error, "raise the limit of open files (ulimit -n)");
        }
    if (status == T4_OK)
        status = context_open(&t->context, set, error);
    if (status != T4_OK) {
        destroy(t);
        return status;
    }
    t->context.lock = &t->files;
    if (set->client_certificates && set->ca_file == NULL)
        LOG_WARN("a certificate from any CA that this system trusts can connect",
                 "remedy", "name your own CA with --client-tls-ca", NULL);
    refresh(&t->lanes[0]);
    lane_start(&t->lanes[0]);
    *out = t;
    return T4_OK;
}

void
tls_serve_http2(struct tls *t, tls_take *take, void *arg)
{
    mutex_lock(&t->lock);
    t->take = take;
    t->take_arg = arg;
    mutex_unlock(&t->lock);
}

void
tls_choose_cas(struct tls *t, const struct tls_cas *cas)
{
    cas_set(&t->cas, cas);
}

/* The first one that keeps up, so that further threads start only under load. */
static struct lane *
choose_lane(struct tls *t)
{
    struct lane *best = t->lanes;

    for (uint32_t i = 1; i < t->n_lanes && best->n_arrivals >= ARRIVALS_FEW; i++)
        if (t->lanes[i].n_arrivals < best->n_arrivals)
            best = &t->lanes[i];
    return best;
}

/* Begun handshakes do not count, or clients that never finish theirs could stop all others. */
bool
tls_is_busy(void *t)
{
    return choose_lane(t)->n_arrivals >= ARRIVALS_MAX;
}

void
tls_accept(struct tls *t, enum tls_for which, int fd, const char *listener)
{
    bool probes = which == TLS_FOR_PROBES || which == TLS_FOR_CERTIFIED_PROBES;
    struct link *k = mem_alloc(sizeof *k);
    struct lane *l = choose_lane(t);

    *k =
        (struct link){.which = which, .probes = probes, .relay = {.fd = fd, .plain = -1}};
    k->listener = listener != NULL ? mem_strdup(listener) : NULL;
    if (!l->is_started && thread_reserve(1, NULL) == T4_OK)
        lane_start(l);
    if (!l->is_started)
        l = &t->lanes[0];
    mutex_lock(&l->lock);
    /* Probes must not wait behind a crowd of clients. */
    if (probes)
        TAILQ_INSERT_HEAD(&l->arrivals, k, queue);
    else
        TAILQ_INSERT_TAIL(&l->arrivals, k, queue);
    l->n_arrivals++;
    mutex_unlock(&l->lock);
    eventfd_write(l->wake, 1);
}

void
tls_stop(struct tls *t)
{
    if (t == NULL)
        return;
    atomic_store(&t->stopping, true);
    for (uint32_t i = 0; i < t->n_lanes; i++)
        eventfd_write(t->lanes[i].wake, 1);
    for (uint32_t i = 0; i < t->n_lanes; i++)
        if (t->lanes[i].is_started)
            thread_join(&t->lanes[i].thread);
    destroy(t);
}

void
tls_render_metrics(void *arg, struct buffer *out)
{
    struct tls *t = arg;

    metrics_head(out, "t4_tls_handshakes_total", "counter", "Completed TLS handshakes");
    buffer_printf(out, "t4_tls_handshakes_total %" PRIu64 "\n",
                  atomic_load(&t->accepted));
    metrics_head(out, "t4_tls_refused_total", "counter",
                 "TLS handshakes that either side refused");
    buffer_printf(out, "t4_tls_refused_total %" PRIu64 "\n", atomic_load(&t->refused));
    metrics_head(out, "t4_tls_certificate_expiry_seconds", "gauge",
                 "When the server's certificate or a CA that clients need expires, in "
                 "seconds since 1970");
    buffer_printf(out, "t4_tls_certificate_expiry_seconds %" PRId64 "\n",
                  atomic_load(&t->expiry.at));
    metrics_head(out, "t4_tls_reload_failed", "gauge",
                 "1 while a changed TLS file is unusable");
    buffer_printf(out, "t4_tls_reload_failed %d\n", (int)atomic_load(&t->reload_failed));
}
