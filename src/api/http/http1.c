/*
 * http1.c - the transport for HTTP/1.1, on libmicrohttpd.
 *
 * The library's own thread would not do.  It cannot see a client leave while a connection
 * is suspended, and any byte restarts its timeout.  Only the loop's thread calls the library.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <stdio.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include "api/http/http_int.h"
#include "base/log.h"
#include "base/shortage.h"

/* Of a request and its response together: the longest token, and 8 KiB for the rest. */
#define HEADER_BYTES ((size_t)24 << 10)
#define SEND_BYTES ((size_t)64 << 10) /* of a large body, per turn */
#define CHUNK_SEND_BYTES                                                                 \
    (8 * SEND_BYTES) /* the same for a chunk, which needs no buffer */

/*
 * Two features of later versions of the library.  They are given by number, and chosen at
 * run time, because a system's upgrade replaces the library under a program.
 *
 * Without MHD_USE_NO_THREAD_SAFETY, version 1.0 only queues a connection in
 * MHD_add_connection().  Version 0.9.75 ignores the flag.
 */
#define SINGLE_THREADED (1U << 19)

/*
 * An instance of the library.  Each resume scans all of its suspended connections, so a
 * loop starts more instances as connections grow.
 */
#define SHARDS 16
#define SHARD_DESCRIPTORS 512 /* consecutive ones share a shard */
struct shard {
    struct MHD_Daemon *daemon; /* NULL until it is needed */
    bool has_work;
};

struct socket_connection {
    struct http_connection common;
    struct MHD_Connection *library; /* NULL while it lingers */
    int fd;
    bool is_suspended;
    bool lingers;      /* we responded without reading the body */
    bool takes_chunks; /* the request is not HTTP/1.0 */
    /* See send_large_chunk().  chunk_bytes is 0 between such chunks. */
    size_t chunk_bytes, chunk_sent;
};

struct http1 {
    struct shard shards[SHARDS];
    struct socket_connection *starting;
    struct buffer headers; /* of the request that is being accepted */
};

static struct socket_connection *
socket_of(struct http_connection *c)
{
    return container_of(c, struct socket_connection, common);
}

static struct shard *
shard_of(const struct socket_connection *k)
{
    struct http_loop *l = k->common.loop;
    bool is_small = l->options.max_connections <= SHARD_DESCRIPTORS;

    return &l->http1->shards[is_small ? 0 : k->fd / SHARD_DESCRIPTORS % SHARDS];
}

/* Only from a callback of the library. */
static void
suspend(struct socket_connection *k)
{
    if (k->common.phase == PHASE_CUT)
        return;
    k->is_suspended = true;
    MHD_suspend_connection(k->library);
}

static void
resume(struct http_connection *c)
{
    struct socket_connection *k = socket_of(c);

    if (!k->is_suspended)
        return;
    k->is_suspended = false;
    MHD_resume_connection(k->library);
    shard_of(k)->has_work = true;
}

/* The library's next read or write fails. */
static void
cut(struct http_connection *c)
{
    shutdown(socket_of(c)->fd, SHUT_RDWR);
    resume(c);
}

/* Asks for one event: a hang-up that is not known yet, or one of `more`. */
static bool
watch_once(struct socket_connection *k, int operation, uint32_t more)
{
    return http_loop_watch(k->common.loop, operation, k->fd,
                           (k->common.hung_up ? 0 : EPOLLRDHUP) | EPOLLONESHOT | more, k);
}

/* --- responses ---------------------------------------------------------------------- */

/* [lock] The size of the next chunk or piece of the body. */
static size_t
next_piece(const struct exchange *x)
{
    struct t4_slice out = exchange_output(x);
    const uint8_t *end = x->line_per_chunk ? memchr(out.data, '\n', out.len) : NULL;

    return end != NULL ? (size_t)(end - out.data) + 1 : out.len;
}

/*
 * [lock] The library cannot make a chunk that exceeds its buffer.  But it has sent all
 * earlier chunks when it asks for the next, so we can put one in between.  This sends the
 * next part of it.  False: the connection has failed.
 */
static bool
send_large_chunk(struct socket_connection *k, struct exchange *x)
{
    char head[24], tail[] = "\r\n";
    struct iovec parts[] = {
        {head, (size_t)snprintf(head, sizeof head, "%zx\r\n", k->chunk_bytes)},
        {x->out.data + x->sent, k->chunk_bytes},
        {tail, strlen(tail)}};
    struct msghdr message = {.msg_iov = parts, .msg_iovlen = 3};
    size_t total = 0, skip = k->chunk_sent, room = CHUNK_SEND_BYTES;
    ssize_t n;

    for (struct iovec *p = parts; p < parts + 3; p++) {
        size_t done = skip < p->iov_len ? skip : p->iov_len;

        total += p->iov_len;
        skip -= done;
        p->iov_base = (char *)p->iov_base + done;
        p->iov_len = p->iov_len - done < room ? p->iov_len - done : room;
        room -= p->iov_len;
    }
    n = sendmsg(k->fd, &message, MSG_DONTWAIT | MSG_NOSIGNAL);
    if (n < 0)
        return errno == EAGAIN;
    k->chunk_sent += (size_t)n;
    if (k->chunk_sent == total) {
        exchange_sent(x, k->chunk_bytes);
        k->chunk_bytes = k->chunk_sent = 0;
    }
    return true;
}

static ssize_t
read_output(void *arg, uint64_t position, char *to, size_t max)
{
    struct exchange *x = arg;
    struct http_connection *c = x->connection;
    struct socket_connection *k = socket_of(c);
    bool ended, broken, is_large;
    size_t n;

    (void)position;
    mutex_lock(&x->loop->lock);
    ended = x->is_ended;
    broken = x->is_broken;
    n = k->chunk_bytes > 0 ? k->chunk_bytes : next_piece(x);
    is_large = k->chunk_bytes > 0 || (n > max && x->is_stream && k->takes_chunks);
    if (!broken && is_large) {
        k->chunk_bytes = n;
        broken = !send_large_chunk(k, x);
    } else if (!broken) {
        n = n < max ? n : max;
        memcpy(to, exchange_output(x).data, n);
        exchange_sent(x, n);
    }
    mutex_unlock(&x->loop->lock);
    if (broken || (is_large && !watch_once(k, EPOLL_CTL_MOD, EPOLLOUT))) {
        /* The library cleans up at once after a failed write, but not after our error. */
        http_enter_phase(c, PHASE_CUT, 0);
        *to = '\0';
        return 1;
    }
    if (n == 0 && ended)
        return MHD_CONTENT_READER_END_OF_STREAM;
    if (n == 0)
        http_enter_phase(c, PHASE_WAITING, PING_TICKS - 1);
    else
        http_enter_phase(c, PHASE_SENDING, SEND_TICKS);
    if (n > 0 && !is_large)
        return (ssize_t)n;
    suspend(k);
    return 0;
}

/* A response that lacks a header could mean something else. */
static void
add_header(struct MHD_Response *response, const char *name, const char *value)
{
    uint64_t waited_ns = 0;

    for (errno = 0;
         MHD_add_response_header(response, name, value) != MHD_YES && errno == ENOMEM;
         errno = 0)
        shortage_wait(RESOURCE_MEMORY, &waited_ns);
}

/* [lock] A small response leaves together with its headers, in one system call. */
static struct MHD_Response *
make_response(struct exchange *x)
{
    struct t4_slice headers = buffer_slice(&x->headers);
    struct MHD_Response *response;
    const char *name, *value;

    if (x->is_stream) /* chunks bypass the response's own buffer */
        response = MHD_create_response_from_callback(MHD_SIZE_UNKNOWN, 1024, read_output,
                                                     x, NULL);
    else if (x->out.len > HTTP_SMALL_BYTES)
        response = MHD_create_response_from_callback(
            x->out.len, x->out.len > 4 * SEND_BYTES ? SEND_BYTES : HTTP_SMALL_BYTES,
            read_output, x, NULL);
    else
        response = MHD_create_response_from_buffer(x->out.len, x->out.data,
                                                   MHD_RESPMEM_MUST_COPY);
    while (response != NULL && next_header(&headers, &name, &value))
        add_header(response, name, value);
    if (response != NULL && x->request.caller.peer->is_stale)
        add_header(response, MHD_HTTP_HEADER_CONNECTION, "close");
    return response;
}

/* Gives the response to the library, or suspends the connection until there is one. */
static enum MHD_Result
send_response(struct socket_connection *k, struct exchange *x)
{
    struct MHD_Response *response;
    enum MHD_Result result;
    unsigned status;

    mutex_lock(&x->loop->lock);
    status = x->status;
    response = status != 0 && !x->is_broken ? make_response(x) : NULL;
    mutex_unlock(&x->loop->lock);
    if (status == 0) {
        http_enter_phase(&k->common, PHASE_WAITING, PING_TICKS);
        suspend(k);
        return MHD_YES;
    }
    if (response == NULL)
        return MHD_NO;
    http_enter_phase(&k->common, PHASE_SENDING, SEND_TICKS);
    result = MHD_queue_response(k->library, status, response);
    MHD_destroy_response(response);
    return result;
}

/* --- requests ----------------------------------------------------------------------- */

/* Only this callback sees the target before the library decodes it. */
static void *
on_target(void *arg, const char *target, struct MHD_Connection *library)
{
    struct socket_connection *k =
        MHD_get_connection_info(library, MHD_CONNECTION_INFO_SOCKET_CONTEXT)
            ->socket_context;

    (void)arg;
    return exchange_begin(&k->common, target != NULL ? target : "");
}

static enum MHD_Result
on_header(void *list, enum MHD_ValueKind kind, const char *name, const char *value)
{
    (void)kind;
    append_header(list, name, value);
    return MHD_YES;
}

/* Runs after the headers, for each piece of the body, and then until there is a response. */
static enum MHD_Result
on_request(void *arg, struct MHD_Connection *library, const char *url, const char *method,
           const char *version, const char *data, size_t *n, void **exchange)
{
    struct http1 *h = arg;
    struct exchange *x = *exchange;
    struct socket_connection *k;

    (void)url;
    if (x == NULL || x->connection->phase == PHASE_CUT)
        return MHD_NO;
    k = socket_of(x->connection);
    if (x->fields == NULL) {
        k->takes_chunks = strcmp(version, MHD_HTTP_VERSION_1_0) != 0;
        buffer_clear(&h->headers);
        MHD_get_connection_values(library, MHD_HEADER_KIND, on_header, &h->headers);
        if (exchange_accept(x, method, buffer_slice(&h->headers)))
            return MHD_YES;
        k->lingers = true; /* the library closes the connection after the response */
    } else if (*n > 0) {
        exchange_add_body(x, slice_of(data, *n));
        *n = 0;
        return MHD_YES;
    } else if (!x->is_dispatched) {
        exchange_dispatch(x);
    }
    return send_response(k, x);
}

static void
on_completed(void *arg, struct MHD_Connection *library, void **exchange,
             enum MHD_RequestTerminationCode why)
{
    (void)arg;
    (void)library;
    (void)why;
    if (*exchange != NULL)
        exchange_complete(*exchange);
    *exchange = NULL;
}

/* --- connections -------------------------------------------------------------------- */

static void
forget(struct socket_connection *k)
{
    http_forget(&k->common);
    mem_free(k);
}

/* Closing a socket with unread input resets it, and the client would lose our response. */
static bool
begin_lingering(struct socket_connection *k)
{
    k->library = NULL;
    k->fd = fcntl(k->fd, F_DUPFD_CLOEXEC, 0);
    if (k->fd < 0)
        return false;
    http_enter_phase(&k->common, PHASE_READING, LINGER_TICKS);
    if (http_loop_watch(k->common.loop, EPOLL_CTL_ADD, k->fd, EPOLLIN, k))
        return true;
    close(k->fd);
    return false;
}

static void
linger(struct socket_connection *k)
{
    uint8_t ignored[65536];
    ssize_t n = recv(k->fd, ignored, sizeof ignored, MSG_DONTWAIT);

    if (k->common.phase != PHASE_CUT && (n > 0 || (n < 0 && errno == EAGAIN)))
        return;
    http_loop_watch(k->common.loop, EPOLL_CTL_DEL, k->fd, 0, NULL);
    close(k->fd);
    forget(k);
}

static void
on_connection(void *arg, struct MHD_Connection *library, void **context,
              enum MHD_ConnectionNotificationCode what)
{
    struct http1 *h = arg;
    struct socket_connection *k = *context;

    if (what == MHD_CONNECTION_NOTIFY_STARTED) {
        *context = k = h->starting;
        h->starting = NULL;
        k->library = library;
        if (!watch_once(k, EPOLL_CTL_ADD, 0))
            http_cut(&k->common);
        return;
    }
    if (k->common.exchange != NULL)
        exchange_complete(k->common.exchange);
    http_loop_watch(k->common.loop, EPOLL_CTL_DEL, k->fd, 0, NULL);
    if (!k->lingers || k->common.phase == PHASE_CUT || !begin_lingering(k))
        forget(k);
}

static void
on_socket(struct socket_connection *k, uint32_t events)
{
    if (events != EPOLLOUT)
        http_hang_up(&k->common);
    else
        watch_once(k, EPOLL_CTL_MOD, 0);
    if (k->common.phase == PHASE_SENDING)
        resume(&k->common);
}

/* The library logs only routine events, such as disconnected clients. */
__attribute__((format(printf, 2, 0))) static void
library_log(void *arg, const char *format, va_list ap)
{
    char text[512];

    (void)arg;
    vsnprintf(text, sizeof text, format, ap);
    text[strcspn(text, "\n")] = '\0';
    LOG_DEBUG("HTTP library", "text", text, NULL);
}

static bool
start_shard(struct http_loop *l, struct shard *shard)
{
    struct http1 *h = l->http1;

    if (shard->daemon != NULL)
        return true;
    /* Version 0.9.75 deadlocks at its own connection limit, so that is out of reach. */
    shard->daemon = MHD_start_daemon(
        MHD_USE_EPOLL | MHD_USE_ERROR_LOG | MHD_USE_NO_LISTEN_SOCKET |
            MHD_ALLOW_SUSPEND_RESUME | SINGLE_THREADED,
        0, NULL, NULL, on_request, h, MHD_OPTION_EXTERNAL_LOGGER, library_log, NULL,
        MHD_OPTION_CONNECTION_LIMIT, (unsigned)INT32_MAX, MHD_OPTION_NOTIFY_CONNECTION,
        on_connection, h, MHD_OPTION_CONNECTION_MEMORY_LIMIT, HEADER_BYTES,
        MHD_OPTION_URI_LOG_CALLBACK, on_target, NULL, MHD_OPTION_NOTIFY_COMPLETED,
        on_completed, NULL, MHD_OPTION_END);
    if (shard->daemon == NULL)
        return false;
    if (http_loop_watch(
            l, EPOLL_CTL_ADD,
            MHD_get_daemon_info(shard->daemon, MHD_DAEMON_INFO_EPOLL_FD)->epoll_fd,
            EPOLLIN, shard))
        return true;
    MHD_stop_daemon(shard->daemon);
    shard->daemon = NULL;
    return false;
}

static void
start(struct http_connection *c, bool has_room)
{
    /* The library insists on an address, but only the peer is ever read. */
    const struct sockaddr_in unused = {.sin_family = AF_INET};
    struct socket_connection *k = socket_of(c);
    struct http1 *h = c->loop->http1;

    h->starting = k;
    if (has_room && start_shard(c->loop, shard_of(k))) /* closes the socket if it fails */
        MHD_add_connection(shard_of(k)->daemon, k->fd, (const struct sockaddr *)&unused,
                           sizeof unused);
    else
        close(k->fd);
    if (h->starting != NULL)
        forget(k);
}

/* --- for the loop ------------------------------------------------------------------- */

void
http1_add(struct http_loop *l, enum http_door door, int fd, struct peer *peer)
{
    static const struct http_transport transport = {start, resume, cut};
    struct socket_connection *k = mem_alloc(sizeof *k);

    *k = (struct socket_connection){
        .common = {.transport = &transport, .loop = l, .peer = peer, .door = door},
        .fd = fd};
    mutex_lock(&l->lock);
    http_loop_add(&k->common);
    mutex_unlock(&l->lock);
}

/* `owner` is a shard or a connection. */
void
http1_event(struct http_loop *l, void *owner, uint32_t events)
{
    struct shard *shard = owner;
    struct socket_connection *k = owner;

    if ((uintptr_t)owner - (uintptr_t)l->http1->shards < sizeof l->http1->shards)
        shard->has_work = true;
    else if (k->library != NULL)
        on_socket(k, events);
    else
        linger(k);
}

bool
http1_has_work(const struct http_loop *l)
{
    for (size_t i = 0; i < SHARDS; i++)
        if (l->http1->shards[i].has_work)
            return true;
    return false;
}

void
http1_run(struct http_loop *l)
{
    MHD_UNSIGNED_LONG_LONG unused; /* the library has no timeouts, so this is 0 */

    for (struct shard *s = l->http1->shards; s < l->http1->shards + SHARDS; s++) {
        if (!s->has_work)
            continue;
        s->has_work = false;
        MHD_run(s->daemon);
        s->has_work |= MHD_get_timeout(s->daemon, &unused) == MHD_YES;
    }
}

bool
http1_open(struct http_loop *l)
{
    l->http1 = mem_zalloc(sizeof *l->http1);
    return start_shard(l, l->http1->shards);
}

void
http1_close(struct http_loop *l)
{
    if (l->http1 == NULL)
        return;
    for (size_t i = 0; i < SHARDS; i++)
        if (l->http1->shards[i].daemon != NULL)
            MHD_stop_daemon(l->http1->shards[i].daemon);
    buffer_free(&l->http1->headers);
    mem_free(l->http1);
}
