/*
 * connection.c - frames over one TLS connection.
 *
 * A sender writes to the socket itself, which saves a wake-up. The connection's thread sends
 * only what the socket did not take at once.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <unistd.h>

#include "api/peer/network_int.h"
#include "api/tls/peer_names.h"
#include "base/bounds.h"
#include "base/env/lookup.h"
#include "base/memory.h"

#define HELLO_MAX 1024u    /* the frame limit until the peer is authenticated */
#define CHUNK_BYTES 65536u /* encrypted or decrypted at a time */
#define CONNECT_MS 1500
#define HANDSHAKE_MS 10000

struct peer_connection *
peer_connection_new(struct network *n, int fd)
{
    struct peer_connection *c = mem_zalloc(sizeof *c);

    c->network = n;
    c->fd = fd;
    c->dialed = fd < 0;
    c->frame_max = HELLO_MAX;
    c->handshake_ms = HANDSHAKE_MS;
    c->wake = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    mutex_init(&c->lock);
    if (c->wake >= 0)
        return c;
    peer_connection_free(c);
    return NULL;
}

void
peer_connection_free(struct peer_connection *c)
{
    if (c->fd >= 0)
        close(c->fd);
    if (c->wake >= 0)
        close(c->wake);
    tls_free(c->session);
    tls_wire_free(&c->wire);
    buffer_free(&c->notice);
    buffer_free(&c->in.bytes);
    buffer_free(&c->out.bytes);
    streams_free(&c->arriving);
    streams_free(&c->waiting);
    mutex_destroy(&c->lock);
    mem_free(c);
}

void
peer_connection_cancel(struct peer_connection *c)
{
    c->cancelled = true;
    eventfd_write(c->wake, 1);
}

void
peer_connection_finish(struct peer_connection *c)
{
    mutex_lock(&c->lock);
    c->finishing = true;
    mutex_unlock(&c->lock);
    eventfd_write(c->wake, 1);
}

/* --- sending ------------------------------------------------------------------------ */

bool
peer_connection_has_output(const struct peer_connection *c)
{
    return c->wire.out.len > 0 || queue_length(&c->out) > 0 || c->waiting.unsent > 0;
}

/* [lock] Sends at most one chunk. */
static void
flush(struct peer_connection *c)
{
    struct buffer *wire = &c->wire.out;
    ssize_t sent;
    size_t n;

    /* One turn at least, or a busy own database would keep the others out. */
    while (wire->len == 0 && streams_take(&c->waiting, &c->out.bytes) &&
           queue_length(&c->out) < CHUNK_BYTES)
        continue;
    n = queue_length(&c->out) < CHUNK_BYTES ? queue_length(&c->out) : CHUNK_BYTES;
    if (wire->len == 0 && n > 0) {
        if (!tls_write(c->session, c->out.bytes.data + c->out.start, n))
            peer_connection_cancel(c);
        c->out.start += n;
        queue_compact(&c->out);
    }
    if (wire->len == 0)
        return;
    /* After an error, the thread reads the remaining input and then sees the end. */
    sent = send(c->fd, wire->data + c->wire_sent, wire->len - c->wire_sent,
                MSG_DONTWAIT | MSG_NOSIGNAL);
    if (sent <= 0)
        return;
    metric_add(c->network->options.metrics, METRIC_PEER_SENT, (uint64_t)sent);
    c->count[COUNT_SENT] += (uint64_t)sent;
    c->wire_sent += (size_t)sent;
    if (c->wire_sent == wire->len)
        wire->len = c->wire_sent = 0;
}

/* [lock] */
static size_t
unsent(const struct peer_connection *c, uint64_t stream)
{
    size_t n = c->waiting.unsent > 0 ? streams_unsent(&c->waiting, stream) : 0;

    return stream == STREAM_OWN ? n + queue_length(&c->out) : n;
}

bool
peer_connection_queue(struct peer_connection *c, enum frame_kind kind,
                      struct t4_slice body)
{
    bool accepted;

    mutex_lock(&c->lock);
    accepted = !c->finishing && body.len <= PEER_MESSAGE_MAX &&
               unsent(c, STREAM_OWN) < c->network->options.queue_bytes;
    if (accepted && c->is_shared && kind == FRAME_MESSAGE &&
        (body.len > PIECE_BYTES || streams_unsent(&c->waiting, STREAM_OWN) > 0)) {
        streams_queue(&c->waiting, STREAM_OWN, slice_str(""), body);
    } else if (accepted) {
        buffer_append_u32(&c->out.bytes, (uint32_t)body.len);
        buffer_append_u8(&c->out.bytes, (uint8_t)kind);
        buffer_append_slice(&c->out.bytes, body);
    } else if (!c->finishing) {
        metric_add(c->network->options.metrics, METRIC_HEARTBEATS_FAILED, 1);
    }
    mutex_unlock(&c->lock);
    return accepted;
}

/* When all streams together have too much, only those with a backlog are refused. */
bool
peer_connection_queue_stream(struct peer_connection *c, const struct stream_send *m)
{
    size_t most = c->network->options.queue_bytes, n = m->head.len + m->body.len;
    bool accepted;

    mutex_lock(&c->lock);
    if (c->waiting.unsent >= 2 * most && most > CHUNK_BYTES)
        most = CHUNK_BYTES;
    accepted = !c->finishing && n <= PEER_MESSAGE_MAX &&
               (m->is_exempt || unsent(c, m->stream) < most);
    if (accepted && c->waiting.unsent == 0 && n <= PIECE_BYTES &&
        queue_length(&c->out) < CHUNK_BYTES)
        pieces_write(&c->out.bytes, m->stream, m->head, m->body);
    else if (accepted)
        streams_queue(&c->waiting, m->stream, m->head, m->body);
    mutex_unlock(&c->lock);
    return accepted;
}

uint64_t
peer_connection_unsent(struct peer_connection *c, uint64_t stream)
{
    uint64_t bytes;

    mutex_lock(&c->lock);
    bytes = unsent(c, stream);
    mutex_unlock(&c->lock);
    return bytes;
}

void
peer_connection_flush(struct peer_connection *c)
{
    bool wake;

    mutex_lock(&c->lock);
    if (c->wire.out.len == 0) /* or the socket is full, and the thread waits for room */
        flush(c);
    wake = c->asleep && peer_connection_has_output(c);
    c->asleep = c->asleep && !wake;
    mutex_unlock(&c->lock);
    if (wake)
        eventfd_write(c->wake, 1);
}

void
peer_connection_send(struct peer_connection *c, enum frame_kind kind,
                     struct t4_slice body)
{
    if (peer_connection_queue(c, kind, body))
        peer_connection_flush(c);
}

/* --- receiving ---------------------------------------------------------------------- */

/* Returns the socket's events, or -1 after the deadline or a cancellation. */
static int
wait_for(struct peer_connection *c, short events)
{
    struct pollfd p[] = {{.fd = c->fd, .events = events},
                         {.fd = c->wake, .events = POLLIN}};
    int timeout = -1;
    eventfd_t count;

    if (c->deadline_ms != NO_DEADLINE) {
        uint64_t now = network_now_ms();

        if (now >= c->deadline_ms)
            return -1;
        timeout = (int)(c->deadline_ms - now);
    }
    if (!c->cancelled && poll(p, 2, timeout) > 0 && p[1].revents != 0)
        eventfd_read(c->wake, &count);
    return c->cancelled ? -1 : p[0].revents;
}

/* Sends queued output until input arrives. False: the connection has ended. */
static bool
exchange(struct peer_connection *c)
{
    ssize_t n = 0;
    bool alive = true;

    mutex_lock(&c->lock);
    while (alive && n <= 0) {
        int events;

        flush(c);
        c->asleep = !peer_connection_has_output(c);
        if (c->asleep && c->finishing)
            shutdown(c->fd, SHUT_WR);
        events = c->asleep ? POLLIN : POLLIN | POLLOUT;
        mutex_unlock(&c->lock);
        events = wait_for(c, (short)events);
        mutex_lock(&c->lock);
        c->asleep = false;
        alive = events >= 0;
        if (alive && (events & ~POLLOUT) != 0) {
            n = tls_receive(c->session, c->fd);
            alive = n > 0 || (n < 0 && (errno == EAGAIN || errno == EINTR));
        }
    }
    if (alive)
        c->count[COUNT_RECEIVED] += (uint64_t)n;
    mutex_unlock(&c->lock);
    if (alive) {
        c->heard_ms = network_now_ms();
        metric_add(c->network->options.metrics, METRIC_PEER_RECEIVED, (uint64_t)n);
    }
    return alive;
}

/* Appends all received plain text to c->in. False: the session has failed. */
static bool
decrypt(struct peer_connection *c)
{
    struct buffer *in = &c->in.bytes;
    ssize_t n;

    mutex_lock(&c->lock);
    while ((n = tls_read(c->session, buffer_reserve(in, CHUNK_BYTES), CHUNK_BYTES)) > 0)
        in->len += (size_t)n;
    mutex_unlock(&c->lock);
    return n == 0;
}

bool
peer_connection_has_frame(const struct peer_connection *c)
{
    size_t n = queue_length(&c->in);

    return n >= FRAME_HEADER_BYTES &&
           n - FRAME_HEADER_BYTES >= get_u32le(c->in.bytes.data + c->in.start);
}

bool
peer_connection_receive(struct peer_connection *c, struct frame *out)
{
    do {
        if (queue_length(&c->in) >= FRAME_HEADER_BYTES) {
            const uint8_t *header = c->in.bytes.data + c->in.start;
            size_t n = get_u32le(header);

            if (n > c->frame_max)
                return false;
            if (header[4] != FRAME_REPORT && header[4] != FRAME_PIECE)
                c->active_ms = c->heard_ms;
            if (queue_length(&c->in) - FRAME_HEADER_BYTES >= n) {
                *out =
                    (struct frame){header[4], slice_of(header + FRAME_HEADER_BYTES, n)};
                c->in.start += FRAME_HEADER_BYTES + n;
                return true;
            }
            if (n > HELLO_MAX /* so it is open */ && header[4] != FRAME_PIECE &&
                c->channel == CHANNEL_REPLICATION)
                c->network->options.receiving(c->network->options.arg, c->peer);
        }
        queue_compact(&c->in);
    } while (exchange(c) && decrypt(c));
    return false;
}

/* --- opening ------------------------------------------------------------------------ */

/* Returns 0 or an errno. */
static int
connect_to(struct peer_connection *c, const struct addrinfo *a)
{
    int reason = ETIMEDOUT, events;
    socklen_t size = sizeof reason;

    if (c->fd >= 0)
        close(c->fd);
    c->fd = socket(a->ai_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (c->fd < 0 ||
        (connect(c->fd, a->ai_addr, a->ai_addrlen) != 0 && errno != EINPROGRESS))
        return errno;
    c->deadline_ms = network_now_ms() + CONNECT_MS;
    while ((events = wait_for(c, POLLOUT)) == 0)
        continue;
    if (events > 0)
        getsockopt(c->fd, SOL_SOCKET, SO_ERROR, &reason, &size);
    return reason;
}

/* Resolves the name each time, because a pod's address changes. */
t4_status
peer_connection_dial(struct peer_connection *c, struct error *error)
{
    bool numeric = c->route == ROUTE_NUMERIC;
    struct addrinfo *list;
    int reason = lookup_host(numeric ? c->to.numeric.ip : c->to.host,
                             numeric ? c->to.numeric.port : c->to.port, UINT64_MAX,
                             &c->cancelled, &list);

    if (reason != 0)
        return error_set(error, T4_E_UNAVAILABLE, "%s", gai_strerror(reason));
    reason = EADDRNOTAVAIL;
    for (const struct addrinfo *a = list; a != NULL && reason != 0; a = a->ai_next) {
        reason = connect_to(c, a);
        c->was_refused = reason == ECONNREFUSED || (c->was_refused && reason != 0);
    }
    freeaddrinfo(list);
    c->was_accepted = reason == 0;
    return reason == 0 ? T4_OK
                       : error_set(error, T4_E_UNAVAILABLE, "%s", strerror(reason));
}

/* The kernel detects a dead peer, so an idle connection wakes no thread. */
static void
set_socket_options(const struct peer_connection *c)
{
    const int on = 1, seconds = 1;
    const unsigned timeout = (unsigned)c->network->options.timeout_ms;

    setsockopt(c->fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    setsockopt(c->fd, SOL_SOCKET, SO_KEEPALIVE, &on, sizeof on);
    setsockopt(c->fd, IPPROTO_TCP, TCP_KEEPIDLE, &seconds, sizeof seconds);
    setsockopt(c->fd, IPPROTO_TCP, TCP_KEEPINTVL, &seconds, sizeof seconds);
    setsockopt(c->fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &timeout, sizeof timeout);
}

/* No other thread uses the session before the connection is open. */
t4_status
peer_connection_secure(struct peer_connection *c, struct error *error)
{
    unsigned checks = c->network->options.checks;
    t4_status st;

    set_socket_options(c);
    c->deadline_ms = network_now_ms() + c->handshake_ms;
    c->session = mutual_session(c->network->options.tls, !c->dialed, &c->wire);
    if (c->session == NULL)
        return error_set(error, T4_E_NOMEM, "out of memory");
    while ((st = mutual_handshake(c->session, error)) == T4_E_BUSY && exchange(c))
        continue;
    flush(c); /* the last flight, or an alert */
    if (st == T4_E_BUSY || (st == T4_OK && !decrypt(c)))
        return error_set(error, T4_E_UNAVAILABLE, "the TLS handshake did not finish");
    c->is_certified = st == T4_OK && mutual_peer_is_certified(c->session);
    if (!c->is_certified || checks == 0)
        return st;
    return c->dialed
               ? peer_check_dialed(c->session, checks, c->to.host, error)
               : peer_check_accepted(c->session, checks, c->fd, &c->cancelled, error);
}
