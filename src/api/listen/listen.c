/*
 * listen.c - the accepting thread: waits for each connection's first bytes, hands it to
 * the right server, and enforces the connection limit.
 *
 * One table, indexed by descriptor, holds listening sockets, waiting connections and those
 * that were handed over.  The servers close the latter without telling us, so sweep()
 * compares inodes to find them.  It runs only at the limit and when metrics are read.
 *
 * Waiting connections are edge-triggered, so a partial greeting wakes the thread once.
 * They are listed in order of arrival, which is also the order of their deadlines.
 *
 * Invariants
 *  (1) n_connections is never less than the number of open connections
 *  (2) a hand-over holds the lock, so none happens after listen_close()
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/listen/listen.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "api/listen/listen_int.h"
#include "base/env/env.h"
#include "base/env/peer.h"
#include "base/env/thread.h"
#include "base/hash.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/metrics.h"
#include "base/units.h"
#include "base/usage/connections.h"
#include "base/usage/guests.h"

#define EVENTS 256
#define ACCEPTS 64        /* per address and turn */
#define PROBE_RESERVE 16u /* beyond the limit, so that clients cannot lock probes out */
#define CUT_RESERVE 8u /* of those, for connections that were cut and have yet to close */
#define WAITING_STEPS 64             /* of the search for a waiting connection to close */
#define SWEEP_NS (100 * MILLISECOND) /* between sweeps at the limit */
#define PAUSE_NS (100 * MILLISECOND) /* after running out of descriptors */
#define PACE_NS (10 * MILLISECOND)   /* while the handshakes are behind */
#define COMPLAIN_NS (10 * SECOND)
#define HOST_SLOTS 4096
#define NONE (-1)

enum slot_state { SLOT_FREE, SLOT_LISTENS, SLOT_WAITS, SLOT_TAKEN };

/* An address of one database. */
struct listen_socket {
    const char *database;
    size_t n;
    struct opened opened[];
};

/* Which protocols an address accepts. */
struct policy {
    enum listen_for which;
    bool tls, tls_only, http_only;
    const struct listen_socket *own; /* or NULL; not valid after the hand-over */
};

struct slot {
    enum slot_state state;
    struct policy policy;
    int next, previous; /* WAITS: descriptors, or NONE */
    uint64_t deadline;  /* WAITS */
    bool spoken_to;     /* WAITS: we sent SETTINGS, so it must be HTTP/2 */
    uint64_t inode;     /* WAITS, TAKEN */
    bool is_grpc;       /* TAKEN */
    uint64_t marks[2];  /* TAKEN: hashes of its database, and of that name's first part */
};

struct taker {
    listen_take *take;
    void *arg;
};

struct listen {
    struct listen_options options;
    struct usage *own_usage;
    struct thread thread;
    int epoll, wake;

    struct mutex lock; /* all below */
    struct taker http, grpc, tls;
    bool (*tls_is_busy)(void *arg);
    void *pace_arg;
    bool stopping;
    struct buffer paused; /* the listening descriptors that epoll ignores for now */
    struct slot *slots;   /* by descriptor */
    int n_slots;
    int first, last; /* waiting connections, oldest first, or NONE */
    int unspoken;    /* the first of them without our SETTINGS, or NONE */
    struct opened opened[LISTEN_FOR_COUNT][OPEN_MAX * 16];
    size_t n_opened[LISTEN_FOR_COUNT];
    bool uses_http_api[HOST_SLOTS]; /* by a hash of the client's address */
    uint32_t n_connections, n_cuts;
    int cut[CUT_RESERVE]; /* the newest ones that had to make room */
    uint64_t accepted, refused, silent;
    uint64_t swept_at, complained_at, explained_at, paused_until;
};

/* --- the table ----------------------------------------------------------------- */

static void
unlink_waiting(struct listen *l, int fd)
{
    struct slot *s = &l->slots[fd];

    if (l->unspoken == fd)
        l->unspoken = s->next;
    if (s->previous != NONE)
        l->slots[s->previous].next = s->next;
    else
        l->first = s->next;
    if (s->next != NONE)
        l->slots[s->next].previous = s->previous;
    else
        l->last = s->previous;
}

static void
forget(struct listen *l, int fd)
{
    l->slots[fd].state = SLOT_FREE;
    l->n_connections--;
    usage_connection_close(l->options.usage, fd, l->slots[fd].inode);
}

/* Resets the slot of a new descriptor.  Its previous connection must have closed. */
static struct slot *
fresh_slot(struct listen *l, int fd)
{
    struct slot *s;

    if (fd >= l->n_slots) {
        int n = l->n_slots > 0 ? l->n_slots : 64;

        while (n <= fd)
            n *= 2;
        l->slots = mem_realloc(l->slots, (size_t)n * sizeof *l->slots);
        memset(l->slots + l->n_slots, 0, (size_t)(n - l->n_slots) * sizeof *l->slots);
        l->n_slots = n;
    }
    s = &l->slots[fd];
    if (s->state == SLOT_TAKEN)
        forget(l, fd);
    *s = (struct slot){.next = NONE, .previous = NONE};
    return s;
}

/* Closes a connection that was not handed over. */
static void
drop_waiting(struct listen *l, int fd)
{
    unlink_waiting(l, fd);
    forget(l, fd);
    close(fd);
}

static void
forget_if_closed(struct listen *l, int fd)
{
    const struct slot *s = &l->slots[fd];
    struct stat found;

    if (s->state == SLOT_TAKEN && (fstat(fd, &found) != 0 || found.st_ino != s->inode))
        forget(l, fd);
}

/* Forgets the connections that their servers have closed. */
static void
sweep(struct listen *l, uint64_t now)
{
    l->swept_at = now;
    for (int fd = 0; fd < l->n_slots; fd++)
        forget_if_closed(l, fd);
}

/* Ends a connection of any kind.  Its server sees that as the client's leaving. */
static bool
end_connection(struct listen *l, int fd)
{
    if (l->slots[fd].state == SLOT_WAITS) {
        drop_waiting(l, fd);
        return true;
    }
    usage_connection_close(l->options.usage, fd, l->slots[fd].inode);
    return peer_cut(fd, l->slots[fd].inode);
}

/* --- one connection ------------------------------------------------------------ */

static void
mark(struct slot *s, const char *database)
{
    s->marks[0] = hash_bytes(0, database, strlen(database));
    s->marks[1] = hash_bytes(0, database, strcspn(database, "/"));
}

static void
hand_over(struct listen *l, int fd, const struct taker *to)
{
    struct slot *s = &l->slots[fd];
    enum listen_for which = s->policy.which;

    if (s->state == SLOT_WAITS) {
        unlink_waiting(l, fd);
        epoll_ctl(l->epoll, EPOLL_CTL_DEL, fd, NULL);
    }
    s->state = SLOT_TAKEN;
    s->is_grpc = to == &l->grpc;
    if (s->policy.own != NULL)
        mark(s, s->policy.own->database);
    to->take(to->arg, which, fd);
}

/*
 * Tells a client in plain text that it uses the wrong protocol.  Reads its request first,
 * because closing with unread input would reset the connection.
 */
static void
explain(struct listen *l, int fd)
{
    const char *text = l->slots[fd].policy.tls
                           ? "this address speaks TLS: connect with https://\n"
                           : "this address does not speak TLS: connect with http://\n";
    uint8_t ignored[16384];
    char answer[200];
    uint64_t now = posix_now_ns();

    snprintf(answer, sizeof answer,
             "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\n"
             "Connection: close\r\nContent-Length: %zu\r\n\r\n%s",
             strlen(text), text);
    (void)!recv(fd, ignored, sizeof ignored, MSG_DONTWAIT);
    (void)!send(fd, answer, strlen(answer), MSG_DONTWAIT | MSG_NOSIGNAL);
    shutdown(fd, SHUT_WR);
    drop_waiting(l, fd);
    if (l->explained_at != 0 && now - l->explained_at < COMPLAIN_NS)
        return;
    LOG_WARN("refused a client that uses the wrong protocol", "told", text, NULL);
    l->explained_at = now;
}

/* Browsers and HTTP pools connect ahead of time, and our SETTINGS would break that. */
static bool *
uses_http_api(struct listen *l, int fd)
{
    struct peer *peer = peer_new(fd, "");
    uint64_t hash = hash_bytes(0, peer->host, strlen(peer->host));

    peer_unref(peer);
    return &l->uses_http_api[hash % HOST_SLOTS];
}

/* Acts on the connection's first bytes.  False: it needs more. */
static bool
look_at(struct listen *l, int fd)
{
    const struct policy *policy = &l->slots[fd].policy;
    enum greeting greeting;
    uint8_t bytes[GREETING_BYTES];
    ssize_t n = recv(fd, bytes, sizeof bytes, MSG_PEEK | MSG_DONTWAIT);

    if (n < 0 && (errno == EAGAIN || errno == EINTR))
        return false;
    greeting = n <= 0 ? GREETING_NONE : greeting_of(bytes, (size_t)n);
    if (greeting == GREETING_TLS ? !policy->tls
                                 : policy->tls_only && greeting != GREETING_NONE &&
                                       greeting != GREETING_MORE) {
        explain(l, fd);
        return true;
    }
    switch (greeting) {
    case GREETING_MORE: return false;
    case GREETING_TLS: hand_over(l, fd, &l->tls); return true;
    case GREETING_HTTP1:
        if (l->slots[fd].spoken_to || greeting_is_for_api(bytes, (size_t)n))
            *uses_http_api(l, fd) = true;
        if (l->slots[fd].spoken_to)
            drop_waiting(l, fd);
        else
            hand_over(l, fd, &l->http);
        return true;
    case GREETING_HTTP2:
        if (policy->which == LISTEN_FOR_PROBES || policy->http_only)
            drop_waiting(l, fd);
        else
            hand_over(l, fd, &l->grpc);
        return true;
    default: drop_waiting(l, fd); return true;
    }
}

/* Closes the oldest one whose account is not smaller than the newcomer's. */
static bool
drop_a_waiting(struct listen *l, const struct usage_account *newcomer)
{
    uint64_t mine = usage_held(newcomer, USAGE_CONNECTIONS);
    int fd = l->first;

    for (int i = 0; i < WAITING_STEPS && fd != NONE; i++, fd = l->slots[fd].next)
        if (usage_connections_beside(l->options.usage, fd) >= mine) {
            l->silent++;
            drop_waiting(l, fd);
            return true;
        }
    return false;
}

/* The databases that are awake take their descriptors from the connections'. */
static uint32_t
max_connections(const struct listen *l)
{
    return (uint32_t)usage_connections_max(l->options.usage, l->options.max_connections);
}

/* It cannot wait for a sweep: a client that reconnects at once would use the few cuts up. */
static bool
take_one_back(struct listen *l, struct usage_account *newcomer)
{
    /* A flood of new connections must leave some of the reserve to a modest client. */
    bool is_modest = usage_held(newcomer, USAGE_CONNECTIONS) < CUT_RESERVE;
    uint32_t most = max_connections(l) + (is_modest ? CUT_RESERVE : CUT_RESERVE / 2);
    int fd;

    for (uint32_t i = 0; i < CUT_RESERVE && l->n_connections >= most; i++)
        forget_if_closed(l, l->cut[i]);
    fd = l->n_connections < most ? usage_connection_to_take_back(newcomer) : -1;
    if (fd < 0)
        return false;
    l->cut[l->n_cuts++ % CUT_RESERVE] = fd;
    l->refused += end_connection(l, fd);
    return true;
}

static void
warn_of_refusals(const struct listen *l)
{
    char most[16], awake[24];

    snprintf(most, sizeof most, "%" PRIu32, max_connections(l));
    snprintf(awake, sizeof awake, "%" PRIu64, usage_open_guests(l->options.usage));
    if (max_connections(l) < l->options.max_connections)
        LOG_WARN(
            "connections are refused: databases and branches take the other open files",
            "connections", most, "awake_databases", awake, "remedy",
            "raise the limit of open files (ulimit -n, LimitNOFILE=), or lower "
            "--max-awake",
            NULL);
    else
        LOG_WARN("connections are refused: the limit is reached", "connections", most,
                 "remedy",
                 "find the client with too many connections, or raise both "
                 "--max-connections and the limit of open files "
                 "(ulimit -n, LimitNOFILE=)",
                 NULL);
}

/* At the limit, another connection may give way.  False: none does. */
static bool
make_room(struct listen *l, enum listen_for which, struct usage_account *newcomer,
          uint64_t now)
{
    uint32_t max = max_connections(l) + (which == LISTEN_FOR_PROBES ? PROBE_RESERVE : 0);

    if (l->n_connections < max)
        return true;
    if (now - l->swept_at >= SWEEP_NS)
        sweep(l, now);
    if (l->n_connections < max)
        return true;
    if (now - l->complained_at >= COMPLAIN_NS) {
        l->complained_at = now;
        warn_of_refusals(l);
    }
    return take_one_back(l, newcomer) || drop_a_waiting(l, newcomer);
}

/* Returns a reference. */
static struct usage_account *
account_of(const struct listen *l, int fd, uint64_t *inode)
{
    struct peer *peer = peer_new(fd, "");
    char name[PEER_NETWORK_BYTES];

    peer_network(peer, name);
    *inode = peer->inode;
    peer_unref(peer);
    return usage_account_get(usage_server(l->options.usage), USAGE_ADDRESS,
                             slice_str(name));
}

static void
begin_connection(struct listen *l, const struct policy *as, int fd, uint64_t now)
{
    struct epoll_event event = {.events = EPOLLIN | EPOLLRDHUP | EPOLLET, .data.fd = fd};
    struct policy policy = *as; /* copied, because the table may move */
    struct slot *s = fresh_slot(l, fd);
    struct usage_account *account = account_of(l, fd, &s->inode);
    bool has_room = make_room(l, policy.which, account, now);

    if (has_room)
        usage_connection_open(account, fd, s->inode);
    else
        usage_refuse(account, USAGE_CONNECTIONS, false);
    usage_account_unref(account);
    if (!has_room) {
        l->refused++;
        close(fd);
        return;
    }
    s->policy = policy;
    l->n_connections++;
    l->accepted++;
    if (policy.which == LISTEN_FOR_PROBES &&
        !policy.tls) { /* api/http has its own limits */
        hand_over(l, fd, &l->http);
        return;
    }
    s->state = SLOT_WAITS;
    s->deadline = now + l->options.greeting_ns;
    s->previous = l->last;
    if (l->last != NONE)
        l->slots[l->last].next = fd;
    else
        l->first = fd;
    l->last = fd;
    if (l->unspoken == NONE)
        l->unspoken = fd;
    if (look_at(l, fd))
        return;
    if (epoll_ctl(l->epoll, EPOLL_CTL_ADD, fd, &event) != 0)
        drop_waiting(l, fd);
    else
        look_at(l, fd); /* bytes may have arrived meanwhile */
}

/* --- accepting ----------------------------------------------------------------- */

/* There may be thousands of listeners, so only those with clients are paused. */
static void
pause_listener(struct listen *l, int fd, uint64_t until)
{
    struct epoll_event event = {.data.fd = fd};

    if (l->paused.len == 0)
        l->paused_until = until;
    buffer_append(&l->paused, &fd, sizeof fd);
    epoll_ctl(l->epoll, EPOLL_CTL_MOD, fd, &event);
}

/* Starts at another one each time, or the first would take all the room. */
static void
resume_listeners(struct listen *l)
{
    size_t n = l->paused.len / sizeof(int);

    for (size_t i = 1; i <= n; i++) {
        struct epoll_event event = {.events = EPOLLIN};
        int fd;

        memcpy(&fd, l->paused.data + i % n * sizeof fd, sizeof fd);
        event.data.fd = fd;
        if (l->slots[fd].state == SLOT_LISTENS)
            epoll_ctl(l->epoll, EPOLL_CTL_MOD, fd, &event);
    }
    buffer_clear(&l->paused);
}

static void
pause_accepting(struct listen *l, int listener, int reason, uint64_t now)
{
    pause_listener(l, listener, now + PAUSE_NS);
    if (now - l->complained_at < COMPLAIN_NS)
        return;
    l->complained_at = now;
    LOG_WARN("cannot accept connections: no file descriptor is available", "reason",
             strerror(reason), "remedy",
             "raise the limit of open files (ulimit -n, LimitNOFILE=), or lower "
             "--max-connections",
             NULL);
}

static void
accept_some(struct listen *l, int listener, uint64_t now)
{
    const struct policy policy = l->slots[listener].policy;

    for (int i = 0; i < ACCEPTS; i++) {
        int fd;

        if (policy.tls && policy.which == LISTEN_FOR_CLIENTS && l->tls_is_busy != NULL &&
            l->tls_is_busy(l->pace_arg)) {
            pause_listener(l, listener, now + PACE_NS);
            return;
        }
        fd = accept4(listener, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC);
        if (fd >= 0) {
            begin_connection(l, &policy, fd, now);
        } else if (errno == EMFILE || errno == ENFILE || errno == ENOBUFS ||
                   errno == ENOMEM) {
            pause_accepting(l, listener, errno, now);
            return;
        } else if (errno == EAGAIN || errno == EBADF || errno == EINVAL) {
            return;
        } /* otherwise the client has already left */
    }
}

/* --- the thread ---------------------------------------------------------------- */

/* When a silent connection gets our SETTINGS.  README.md says why. */
static uint64_t
silence_ends(const struct listen *l, int fd)
{
    return l->slots[fd].deadline - l->options.greeting_ns + l->options.silence_ns;
}

static void
speak_first(struct listen *l, uint64_t now)
{
    static const uint8_t settings[9] = {0, 0, 0, 4}; /* empty, of stream 0 */

    while (l->unspoken != NONE && silence_ends(l, l->unspoken) <= now) {
        int fd = l->unspoken;

        l->unspoken = l->slots[fd].next;
        if (l->slots[fd].policy.tls || l->slots[fd].policy.http_only ||
            *uses_http_api(l, fd))
            continue; /* the client speaks first */
        l->slots[fd].spoken_to = true;
        if (send(fd, settings, sizeof settings, MSG_DONTWAIT | MSG_NOSIGNAL) < 0)
            drop_waiting(l, fd); /* it is gone */
    }
}

static void
expire(struct listen *l, uint64_t now)
{
    while (l->first != NONE && l->slots[l->first].deadline <= now) {
        l->silent++;
        drop_waiting(l, l->first);
    }
    if (l->paused.len > 0 && l->paused_until <= now)
        resume_listeners(l);
}

/* Milliseconds until the next timeout, or -1. */
static int
time_to_wait(const struct listen *l, uint64_t now)
{
    uint64_t next = UINT64_MAX;

    if (l->first != NONE)
        next = l->slots[l->first].deadline;
    if (l->unspoken != NONE && silence_ends(l, l->unspoken) < next)
        next = silence_ends(l, l->unspoken);
    if (l->paused.len > 0 && l->paused_until < next)
        next = l->paused_until;
    if (next == UINT64_MAX)
        return -1;
    return next <= now ? 0 : (int)((next - now) / MILLISECOND) + 1;
}

/* Has the client closed its side? */
static bool
is_gone(int fd)
{
    struct pollfd p = {.fd = fd, .events = POLLRDHUP};

    return poll(&p, 1, 0) > 0;
}

/* The descriptor may have been reused since the event.  That is harmless. */
static void
on_event(struct listen *l, int fd, uint64_t now)
{
    if (fd >= l->n_slots)
        return;
    if (l->slots[fd].state == SLOT_LISTENS)
        accept_some(l, fd, now);
    else if (l->slots[fd].state == SLOT_WAITS && !look_at(l, fd) && is_gone(fd))
        drop_waiting(l, fd); /* the greeting will never be complete */
}

static void *
accept_main(void *arg)
{
    struct listen *l = arg;
    struct epoll_event events[EVENTS];
    int wait = -1;

    for (;;) {
        int n = epoll_wait(l->epoll, events, EVENTS, wait);
        uint64_t now = posix_now_ns();

        mutex_lock(&l->lock);
        if (l->stopping) {
            mutex_unlock(&l->lock);
            return NULL;
        }
        for (int i = 0; i < n; i++)
            on_event(l, events[i].data.fd, now);
        speak_first(l, now);
        expire(l, now);
        wait = time_to_wait(l, now);
        mutex_unlock(&l->lock);
    }
}

/* --- for others ---------------------------------------------------------------- */

t4_status
listen_start(const struct listen_options *o, struct listen **out, struct error *error)
{
    struct listen *l = mem_zalloc(sizeof *l);
    struct epoll_event event = {.events = EPOLLIN};

    *out = NULL;
    l->options = *o;
    l->first = l->last = l->unspoken = NONE;
    l->epoll = epoll_create1(EPOLL_CLOEXEC);
    l->wake = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    event.data.fd = l->wake;
    if (l->epoll < 0 || l->wake < 0 ||
        epoll_ctl(l->epoll, EPOLL_CTL_ADD, l->wake, &event) != 0) {
        error_set(error, T4_E_IO, "cannot wait for connections: %s", strerror(errno));
        if (l->epoll >= 0)
            close(l->epoll);
        if (l->wake >= 0)
            close(l->wake);
        mem_free(l);
        return error_hint(error, "raise the limit of open files (ulimit -n)");
    }
    if (o->usage == NULL)
        l->options.usage = l->own_usage = usage_new(posix_now_ns(), posix_now_ns);
    mutex_init(&l->lock);
    thread_start(&l->thread, "t4-accept", accept_main, l);
    *out = l;
    return T4_OK;
}

void
listen_serve_http(struct listen *l, listen_take *take, void *arg)
{
    mutex_lock(&l->lock);
    l->http = (struct taker){take, arg};
    mutex_unlock(&l->lock);
}

void
listen_serve_grpc(struct listen *l, listen_take *take, void *arg)
{
    mutex_lock(&l->lock);
    l->grpc = (struct taker){take, arg};
    mutex_unlock(&l->lock);
}

void
listen_serve_tls(struct listen *l, listen_take *take, void *arg)
{
    mutex_lock(&l->lock);
    l->tls = (struct taker){take, arg};
    mutex_unlock(&l->lock);
}

void
listen_pace_tls(struct listen *l, bool (*is_busy)(void *arg), void *arg)
{
    mutex_lock(&l->lock);
    l->tls_is_busy = is_busy;
    l->pace_arg = arg;
    mutex_unlock(&l->lock);
}

const char *
listen_database(const struct listen *l, int fd)
{
    const struct listen_socket *own = l->slots[fd].policy.own;

    ASSERT(mutex_is_held(&l->lock));
    return own != NULL ? own->database : NULL;
}

bool
listen_is_http_only(const struct listen *l, int fd)
{
    ASSERT(mutex_is_held(&l->lock));
    return l->slots[fd].policy.http_only;
}

t4_status
listen_open(struct listen *l, enum listen_for which, const struct listen_address *a,
            const char *flag, struct error *error)
{
    struct opened opened[OPEN_MAX];
    size_t n;
    t4_status status = open_address(&l->options, a, flag, opened, &n, error);

    if (status != T4_OK)
        return status;
    mutex_lock(&l->lock);
    for (size_t i = 0; i < n; i++) {
        if (l->n_opened[which] < sizeof l->opened[0] / sizeof l->opened[0][0])
            l->opened[which][l->n_opened[which]++] = opened[i];
        else
            open_close(&opened[i]);
    }
    mutex_unlock(&l->lock);
    return T4_OK;
}

static void
watch_listener(struct listen *l, struct opened *o, enum listen_for which,
               const struct listen_socket *own)
{
    struct epoll_event event = {.events = EPOLLIN, .data.fd = o->fd};
    struct slot *s = fresh_slot(l, o->fd);

    o->listens = true;
    s->state = SLOT_LISTENS;
    s->policy = (struct policy){which, o->address.tls, o->address.tls_only,
                                o->address.http_only, own};
    epoll_ctl(l->epoll, EPOLL_CTL_ADD, o->fd, &event);
}

t4_status
listen_begin(struct listen *l, enum listen_for which, struct error *error)
{
    t4_status status = T4_OK;

    mutex_lock(&l->lock);
    for (size_t i = 0; i < l->n_opened[which] && status == T4_OK; i++) {
        struct opened *o = &l->opened[which][i];

        if (o->listens)
            continue;
        status = open_listen(o, error);
        if (status == T4_OK)
            watch_listener(l, o, which, NULL);
    }
    mutex_unlock(&l->lock);
    return status;
}

void
listen_close(struct listen *l, enum listen_for which)
{
    mutex_lock(&l->lock);
    for (size_t i = 0; i < l->n_opened[which]; i++) {
        if (l->opened[which][i].listens)
            l->slots[l->opened[which][i].fd].state = SLOT_FREE;
        open_close(&l->opened[which][i]);
    }
    l->n_opened[which] = 0;
    for (int fd = l->first, next; fd != NONE; fd = next) {
        next = l->slots[fd].next;
        if (l->slots[fd].policy.which == which)
            drop_waiting(l, fd);
    }
    mutex_unlock(&l->lock);
}

static t4_status
open_own(struct listen *l, const struct listen_address *a, uint32_t unix_mode,
         struct opened *opened, size_t *n, struct error *error)
{
    struct listen_options options = l->options;
    t4_status status;

    *n = 0;
    options.unix_mode = unix_mode;
    if (!usage_open_socket(l->options.usage)) {
        error_set(error, T4_E_UNAVAILABLE,
                  "too few descriptors are left for another address");
        return error_hint(error,
                          "raise the limit of open files (ulimit -n, LimitNOFILE=), "
                          "or use --database-domain");
    }
    status = open_address(&options, a, "listen", opened, n, error);
    if (status != T4_OK)
        usage_close_socket(l->options.usage);
    return status;
}

t4_status
listen_add(struct listen *l, const char *database, const struct listen_address *a,
           uint32_t unix_mode, struct listen_socket **out, struct error *error)
{
    struct opened opened[OPEN_MAX];
    struct listen_socket *s;
    size_t n;
    t4_status status = open_own(l, a, unix_mode, opened, &n, error);

    if (status != T4_OK)
        return status;
    for (size_t i = 0; i < n && out != NULL && status == T4_OK; i++)
        status = open_listen(&opened[i], error);
    if (status != T4_OK || out == NULL) {
        while (n > 0)
            open_close(&opened[--n]);
        usage_close_socket(l->options.usage);
        return status;
    }
    s = *out = mem_alloc(sizeof *s + n * sizeof *opened + strlen(database) + 1);
    s->database = memcpy(s->opened + n, database, strlen(database) + 1);
    s->n = n;
    mutex_lock(&l->lock);
    for (size_t i = 0; i < n; i++) {
        s->opened[i] = opened[i];
        s->opened[i].address.host = s->opened[i].address.port = NULL; /* the caller's */
        watch_listener(l, &s->opened[i], LISTEN_FOR_CLIENTS, s);
    }
    mutex_unlock(&l->lock);
    return T4_OK;
}

void
listen_remove(struct listen *l, struct listen_socket *s)
{
    mutex_lock(&l->lock);
    for (size_t i = 0; i < s->n; i++) {
        l->slots[s->opened[i].fd].state = SLOT_FREE;
        epoll_ctl(l->epoll, EPOLL_CTL_DEL, s->opened[i].fd, NULL);
    }
    for (int fd = l->first, next; fd != NONE; fd = next) {
        next = l->slots[fd].next;
        if (l->slots[fd].policy.own == s)
            drop_waiting(l, fd);
    }
    mutex_unlock(&l->lock);
    for (size_t i = 0; i < s->n; i++)
        open_close(&s->opened[i]);
    usage_close_socket(l->options.usage);
    mem_free(s);
}

void
listen_mark(struct listen *l, int fd, const char *database)
{
    mutex_lock(&l->lock);
    mark(&l->slots[fd], database);
    mutex_unlock(&l->lock);
}

void
listen_cut_database(struct listen *l, const char *database)
{
    uint64_t hash = hash_bytes(0, database, strlen(database));

    mutex_lock(&l->lock);
    for (int fd = 0; fd < l->n_slots; fd++)
        if (l->slots[fd].state == SLOT_TAKEN &&
            (l->slots[fd].marks[0] == hash || l->slots[fd].marks[1] == hash))
            end_connection(l, fd);
    mutex_unlock(&l->lock);
}

static void
cut(const struct listen *l, int fd, bool answered)
{
    /* GOAWAY with NO_ERROR and last stream 0: no open call has started. */
    static const uint8_t go_away[17] = {0, 0, 8, 7};
    int same = peer_duplicate(fd, l->slots[fd].inode);

    if (same < 0)
        return; /* already closed, or the core will have to close it */
    /* All responses are out, so this cannot land inside another frame. */
    if (answered)
        (void)!send(same, go_away, sizeof go_away, MSG_DONTWAIT | MSG_NOSIGNAL);
    shutdown(same, SHUT_WR);
    close(same);
}

void
listen_cut_grpc(struct listen *l, bool answered)
{
    mutex_lock(&l->lock);
    for (int fd = 0; fd < l->n_slots; fd++)
        if (l->slots[fd].state == SLOT_TAKEN && l->slots[fd].is_grpc)
            cut(l, fd, answered);
    mutex_unlock(&l->lock);
}

void
listen_stop(struct listen *l)
{
    const uint64_t one = 1;
    ssize_t ignored;

    if (l == NULL)
        return;
    for (int which = 0; which < LISTEN_FOR_COUNT; which++)
        listen_close(l, (enum listen_for)which);
    mutex_lock(&l->lock);
    l->stopping = true;
    mutex_unlock(&l->lock);
    ignored = write(l->wake, &one, sizeof one);
    (void)ignored;
    thread_join(&l->thread);
    for (int fd = 0; fd < l->n_slots; fd++)
        if (l->slots[fd].state == SLOT_TAKEN)
            forget(l, fd);
    close(l->epoll);
    close(l->wake);
    mutex_destroy(&l->lock);
    usage_free(l->own_usage);
    buffer_free(&l->paused);
    mem_free(l->slots);
    mem_free(l);
}

void
listen_render_metrics(void *arg, struct buffer *out)
{
    struct listen *l = arg;

    mutex_lock(&l->lock);
    sweep(l, posix_now_ns());
    metrics_head(out, "t4_connections", "gauge",
                 "Open connections, of clients and probes");
    buffer_printf(out, "t4_connections %" PRIu32 "\n", l->n_connections);
    metrics_head(out, "t4_connections_max", "gauge", "The limit on open connections");
    buffer_printf(out, "t4_connections_max %" PRIu32 "\n", l->options.max_connections);
    metrics_head(out, "t4_connections_accepted_total", "counter", "Accepted connections");
    buffer_printf(out, "t4_connections_accepted_total %" PRIu64 "\n", l->accepted);
    metrics_head(out, "t4_connections_refused_total", "counter",
                 "Connections closed because the limit was reached");
    buffer_printf(out, "t4_connections_refused_total %" PRIu64 "\n", l->refused);
    metrics_head(out, "t4_connections_silent_total", "counter",
                 "Connections closed because they sent no greeting in time");
    buffer_printf(out, "t4_connections_silent_total %" PRIu64 "\n", l->silent);
    mutex_unlock(&l->lock);
}
