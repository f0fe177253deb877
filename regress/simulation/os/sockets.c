/*
 * sockets.c - TCP over IPv4, as far as a program can tell.  No call blocks.
 *
 * Each socket has one timer, which sends what is due: a request to connect, data, the end of
 * the data, or a probe.  That arrives if the link to the peer passes it, and is acknowledged
 * if the link back does too.  Without an acknowledgement nothing new is sent.  The socket
 * tries again, later each time, until its timeout.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "os/sockets.h"

#include <arpa/inet.h>
#include <fcntl.h>
#include <linux/sockios.h>
#include <netdb.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>

#include "base/assert.h"
#include "base/memory.h"
#include "os/kernel_int.h"

#define BUFFER_BYTES (256u << 10) /* in each direction, at each end */
#define RESEND_NS (200 * MILLISECOND)
#define CONNECT_RESEND_NS SECOND
#define RESEND_MOST_NS (120 * SECOND)
#define TIMEOUT_NS (900 * SECOND)

enum state { FRESH, LISTENING, CONNECTING, CONNECTED, ENDED };

/* It is never freed, so its peer can always look at it. */
struct socket {
    struct descriptor descriptor;
    struct socket *next; /* of its machine; it leaves that list when it has ended */
    struct machine *machine, *peer_machine;
    struct socket *peer;
    uint16_t port, peer_port;
    enum state state;
    int error;
    bool is_orphan;    /* its descriptor is closed */
    bool has_shut_out; /* the end of the data follows `out` */
    bool has_sent_end, has_seen_end;
    struct buffer in, out;
    struct socket *backlog; /* a listener's oldest connection, or the one after this */

    struct timer timer;
    bool is_idle;             /* the timer is set only for a probe */
    uint64_t silent_since_ns; /* the first try without an acknowledgement; 0: none */
    uint64_t resend_ns;
    bool keeps_alive;
    uint64_t idle_ns, timeout_ns;
};

static struct link links[SIM_MACHINES][SIM_MACHINES];
static struct socket *sockets[SIM_MACHINES];
static const struct descriptor_kind socket_kind;

struct link *
link_between(const struct machine *from, const struct machine *to)
{
    return &links[from->index][to->index];
}

/* --- the wire ------------------------------------------------------------------------ */

static bool
passes(const struct machine *from, const struct machine *to)
{
    const struct link *l = link_between(from, to);

    return l->cuts == 0 && !from->is_off && !to->is_off &&
           (l->loss_percent == 0 || !sim_percent(l->loss_percent));
}

static uint64_t
delay(const struct socket *s)
{
    uint64_t most = link_between(s->machine, s->peer_machine)->delay_ns + 100000;

    return sim_between(most / 2, most);
}

static void
consume(struct buffer *b, size_t n)
{
    if (n < b->len)
        memmove(b->data, b->data + n, b->len - n);
    b->len -= n;
}

static void
finish(struct socket *s, int error)
{
    struct socket **link = &sockets[s->machine->index];

    if (s->state == ENDED)
        return;
    while (*link != s)
        link = &(*link)->next;
    *link = s->next;
    s->state = ENDED;
    s->error = error;
    event_cancel(&s->timer);
    buffer_free(&s->out);
    poll_notify(&s->descriptor, POLLHUP);
}

static bool
has_something_to_send(const struct socket *s)
{
    if (s->out.len > 0)
        return s->peer->in.len < BUFFER_BYTES || s->peer->state == ENDED;
    return s->has_shut_out && !s->has_sent_end;
}

/* Sets the timer for what is due next. */
static void
plan(struct socket *s)
{
    if (s->state != CONNECTED || (s->timer.place != 0 && !s->is_idle))
        return;
    s->is_idle = !has_something_to_send(s);
    if (!s->is_idle)
        event_set(&s->timer, sim_now() + delay(s));
    else if (s->is_orphan && s->has_sent_end)
        finish(s, 0);
    else if (s->keeps_alive || s->out.len > 0)
        event_set(&s->timer, sim_now() + (s->out.len > 0 ? SECOND : s->idle_ns));
}

static void transmit(struct timer *t);

static struct socket *
socket_new(struct machine *m)
{
    struct socket *s = mem_alloc(sizeof *s);

    *s = (struct socket){.descriptor = {&socket_kind, .flags = O_RDWR | O_NONBLOCK},
                         .next = sockets[m->index],
                         .machine = m,
                         .timer.fire = transmit,
                         .idle_ns = 7200 * SECOND,
                         .timeout_ns = TIMEOUT_NS};
    return sockets[m->index] = s;
}

static struct socket *
find_listener(const struct machine *m, uint16_t port)
{
    struct socket *s = sockets[m->index];

    while (s != NULL && (s->state != LISTENING || s->port != port))
        s = s->next;
    return s;
}

static void
establish(struct socket *s)
{
    struct socket *listener = find_listener(s->peer_machine, s->peer_port), *last;

    if (listener == NULL || link_between(s->machine, s->peer_machine)->rejects > 0) {
        finish(s, ECONNREFUSED);
        return;
    }
    s->peer = socket_new(s->peer_machine);
    s->peer->peer = s;
    s->peer->peer_machine = s->machine;
    s->peer->port = s->peer_port;
    s->peer->peer_port = s->port;
    s->peer->timeout_ns = listener->timeout_ns;
    s->state = s->peer->state = CONNECTED;
    for (last = listener; last->backlog != NULL; last = last->backlog)
        continue;
    last->backlog = s->peer;
    poll_notify(&listener->descriptor, POLLIN);
    poll_notify(&s->descriptor, POLLOUT);
}

/* Now and then only a part arrives, so that readers meet incomplete messages. */
static void
deliver(struct socket *s)
{
    struct socket *to = s->peer;
    size_t packet = link_between(s->machine, s->peer_machine)->packet_bytes;
    size_t room = BUFFER_BYTES - to->in.len, n = s->out.len < room ? s->out.len : room;

    if (packet > 0 && n > packet)
        n = packet;
    if (n > 1 && sim_below(64) == 0)
        n = sim_between(1, n);
    if (n > 0) {
        buffer_append(&to->in, s->out.data, n);
        consume(&s->out, n);
        poll_notify(&to->descriptor, POLLIN);
        poll_notify(&s->descriptor, POLLOUT);
    }
    if (s->out.len == 0 && s->has_shut_out && !s->has_sent_end) {
        s->has_sent_end = to->has_seen_end = true;
        poll_notify(&to->descriptor, POLLIN | POLLRDHUP);
    }
}

static void
transmit(struct timer *t)
{
    struct socket *s = container_of(t, struct socket, timer);
    size_t mtu = link_between(s->machine, s->peer_machine)->mtu_bytes;
    bool arrives = (mtu == 0 || s->out.len <= mtu) && passes(s->machine, s->peer_machine);
    bool is_answered = arrives && passes(s->peer_machine, s->machine);
    bool is_refused = s->state == CONNECTED &&
                      (s->peer->state == ENDED || (s->peer->is_orphan && s->out.len > 0));

    if (s->state == CONNECTED && arrives && !is_refused &&
        (is_answered || s->silent_since_ns == 0))
        deliver(s);
    if (is_answered) {
        s->silent_since_ns = 0;
        if (s->state == CONNECTING)
            establish(s);
        else if (is_refused)
            finish(s, ECONNRESET);
        plan(s);
        return;
    }
    if (s->silent_since_ns == 0) {
        s->silent_since_ns = sim_now();
        s->resend_ns = s->state == CONNECTING ? CONNECT_RESEND_NS : RESEND_NS;
    } else if (sim_now() - s->silent_since_ns >= s->timeout_ns) {
        finish(s, ETIMEDOUT);
        return;
    } else if (s->resend_ns < RESEND_MOST_NS) {
        s->resend_ns *= 2;
    }
    s->is_idle = false;
    event_set(t, sim_now() + s->resend_ns < s->silent_since_ns + s->timeout_ns
                     ? sim_now() + s->resend_ns
                     : s->silent_since_ns + s->timeout_ns);
}

/* The one packet that tells the peer may be lost. */
static void
reset(struct socket *s)
{
    if (s->state == CONNECTED && passes(s->machine, s->peer_machine))
        finish(s->peer, ECONNRESET);
    finish(s, ECONNRESET);
}

void
sockets_vanish(const struct machine *m)
{
    while (sockets[m->index] != NULL)
        finish(sockets[m->index], ECONNRESET);
}

void
sockets_reset(const struct machine *a, const struct machine *b)
{
    for (struct socket *s = sockets[a->index], *next; s != NULL; s = next) {
        next = s->next;
        if (s->state == CONNECTED && s->peer_machine == b && a != b)
            reset(s);
    }
}

/* --- the descriptor ------------------------------------------------------------------ */

static void
close_socket(struct descriptor *d, struct sim_process *owner)
{
    struct socket *s = (struct socket *)d;

    (void)owner;
    s->is_orphan = s->has_shut_out = true;
    if (s->state == LISTENING)
        for (struct socket *k = s->backlog; k != NULL; k = k->backlog)
            reset(k);
    if (s->state != CONNECTED || s->in.len > 0)
        reset(s);
    buffer_free(&s->in);
    plan(s);
}

static int
take_error(struct socket *s)
{
    int error = s->error;

    s->error = 0;
    return error;
}

static ssize_t
receive(struct socket *s, void *data, size_t n, bool peeks)
{
    bool was_full = s->in.len >= BUFFER_BYTES;

    if (s->in.len == 0)
        return s->has_seen_end ? 0 : s->state == ENDED ? -take_error(s) : -EAGAIN;
    n = n < s->in.len ? n : s->in.len;
    memcpy(data, s->in.data, n);
    if (!peeks)
        consume(&s->in, n);
    if (was_full)
        plan(s->peer);
    return (ssize_t)n;
}

static ssize_t
read_socket(struct descriptor *d, void *data, size_t n)
{
    return receive((struct socket *)d, data, n, false);
}

static ssize_t
write_socket(struct descriptor *d, const struct iovec *parts, int n_parts)
{
    struct socket *s = (struct socket *)d;
    size_t before = s->out.len;

    if (s->state == ENDED || s->has_shut_out)
        return s->error != 0 ? -take_error(s) : -EPIPE;
    if (s->state != CONNECTED || before == BUFFER_BYTES)
        return -EAGAIN;
    for (int i = 0; i < n_parts; i++) {
        size_t room = BUFFER_BYTES - s->out.len;

        buffer_append(&s->out, parts[i].iov_base,
                      parts[i].iov_len < room ? parts[i].iov_len : room);
    }
    plan(s);
    return (ssize_t)(s->out.len - before);
}

static unsigned
socket_events(struct descriptor *d)
{
    const struct socket *s = (struct socket *)d;

    switch (s->state) {
    case LISTENING: return s->backlog != NULL ? POLLIN : 0;
    case CONNECTED:
        return (s->in.len > 0 ? POLLIN : 0) | (s->has_seen_end ? POLLIN | POLLRDHUP : 0) |
               (s->out.len < BUFFER_BYTES / 2 ? POLLOUT : 0) |
               (s->has_seen_end && s->has_shut_out ? POLLHUP : 0);
    case ENDED:
        return POLLIN | POLLOUT | POLLRDHUP | POLLHUP | (s->error != 0 ? POLLERR : 0);
    default: return 0;
    }
}

static const struct descriptor_kind socket_kind = {close_socket, read_socket,
                                                   write_socket, .events = socket_events};

int
socket_ioctl(struct descriptor *d, unsigned long request, void *arg)
{
    if (d->kind != &socket_kind || request != SIOCOUTQ)
        return -ENOTTY;
    *(int *)arg = (int)((struct socket *)d)->out.len;
    return 0;
}

/* --- system calls -------------------------------------------------------------------- */

static struct socket *
socket_of(int fd)
{
    sim_yield();
    return (struct socket *)descriptor_get(fd, &socket_kind);
}

static int
write_address(const struct machine *m, uint16_t port, struct sockaddr *out,
              socklen_t *length)
{
    const struct sockaddr_in a = {AF_INET, htons(port), {htonl(m->address)}, {0}};

    CHECK(*length >= sizeof a);
    memcpy(out, &a, *length = sizeof a);
    return 0;
}

SYS(int, socket, int family, int type, int protocol)
{
    (void)protocol;
    if (family != AF_INET)
        return (int)sys_result(-EAFNOSUPPORT);
    CHECK(type & SOCK_NONBLOCK);
    if (sim_refuses(SIM_DESCRIPTOR))
        return -1;
    return descriptor_add(&socket_new(sim_self()->machine)->descriptor);
}

SYS(int, bind, int fd, const struct sockaddr_in *address, socklen_t length)
{
    struct socket *s = socket_of(fd);

    CHECK(s != NULL && length >= sizeof *address);
    s->port = ntohs(address->sin_port);
    return (int)sys_result(find_listener(s->machine, s->port) != NULL ? -EADDRINUSE : 0);
}

SYS(int, listen, int fd, int backlog)
{
    struct socket *s = socket_of(fd);

    CHECK(s != NULL && backlog > 0);
    s->state = LISTENING;
    return 0;
}

SYS(int, accept4, int fd, struct sockaddr *address, socklen_t *length, int flags)
{
    struct socket *listener = socket_of(fd), *s;

    CHECK(flags & SOCK_NONBLOCK);
    if (listener == NULL)
        return -1;
    s = listener->backlog;
    if (s == NULL)
        return (int)sys_result(-EAGAIN);
    if (sim_refuses(SIM_DESCRIPTOR))
        return -1;
    listener->backlog = s->backlog;
    if (address != NULL)
        write_address(s->peer_machine, s->peer_port, address, length);
    return descriptor_add(&s->descriptor);
}

SYS(int, connect, int fd, const struct sockaddr_in *address, socklen_t length)
{
    static unsigned turn;
    struct socket *s = socket_of(fd);

    CHECK(s != NULL && s->state == FRESH && length >= sizeof *address);
    s->peer_machine = machine_at(ntohl(address->sin_addr.s_addr));
    if (s->peer_machine == NULL)
        return (int)sys_result(-ENETUNREACH);
    s->port = (uint16_t)(32768 + turn++ % 28000);
    s->peer_port = ntohs(address->sin_port);
    s->state = CONNECTING;
    event_set(&s->timer, sim_now() + 2 * delay(s));
    return (int)sys_result(-EINPROGRESS);
}

SYS(int, shutdown, int fd, int how)
{
    struct socket *s = socket_of(fd);

    if (s == NULL)
        return -1;
    s->has_seen_end |= how != SHUT_WR;
    s->has_shut_out |= how != SHUT_RD;
    plan(s);
    poll_notify(&s->descriptor, POLLHUP);
    return 0;
}

SYS(ssize_t, recv, int fd, void *data, size_t n, int flags)
{
    struct socket *s = socket_of(fd);

    return s != NULL ? sys_result(receive(s, data, n, flags & MSG_PEEK)) : -1;
}

SYS(ssize_t, __recv_chk, int fd, void *data, size_t n, size_t room, int flags)
{
    CHECK(n <= room);
    return sys_recv(fd, data, n, flags);
}

SYS(ssize_t, send, int fd, const void *data, size_t n, int flags)
{
    (void)flags;
    return sys_write(fd, data, n);
}

SYS(ssize_t, sendmsg, int fd, const struct msghdr *message, int flags)
{
    struct socket *s = socket_of(fd);

    (void)flags;
    if (s == NULL)
        return -1;
    return sys_result(
        write_socket(&s->descriptor, message->msg_iov, (int)message->msg_iovlen));
}

SYS(int, getsockname, int fd, struct sockaddr *address, socklen_t *length)
{
    const struct socket *s = socket_of(fd);

    return s != NULL ? write_address(s->machine, s->port, address, length) : -1;
}

SYS(int, getpeername, int fd, struct sockaddr *address, socklen_t *length)
{
    const struct socket *s = socket_of(fd);

    if (s == NULL || s->state != CONNECTED)
        return (int)sys_result(-ENOTCONN);
    return write_address(s->peer_machine, s->peer_port, address, length);
}

SYS(int, setsockopt, int fd, int level, int name, const int *value, socklen_t length)
{
    struct socket *s = socket_of(fd);

    (void)length;
    if (s == NULL)
        return -1;
    if (level == SOL_SOCKET && name == SO_KEEPALIVE)
        s->keeps_alive = *value != 0;
    else if (level == IPPROTO_TCP && name == TCP_KEEPIDLE)
        s->idle_ns = (uint64_t)*value * SECOND;
    else if (level == IPPROTO_TCP && name == TCP_USER_TIMEOUT && *value > 0)
        s->timeout_ns = (uint64_t)*value * MILLISECOND;
    plan(s);
    return 0;
}

SYS(int, getsockopt, int fd, int level, int name, int *value, socklen_t *length)
{
    struct socket *s = socket_of(fd);

    (void)length;
    if (s == NULL || level != SOL_SOCKET || name != SO_ERROR)
        return (int)sys_result(-ENOPROTOOPT);
    *value = take_error(s);
    return 0;
}

/* Resolves only numeric addresses. */
SYS(int, getaddrinfo, const char *host, const char *port, const struct addrinfo *hints,
    struct addrinfo **out)
{
    struct sockaddr_in a = {.sin_family = AF_INET,
                            .sin_port = htons((uint16_t)atoi(port))};

    (void)hints;
    if (host == NULL || inet_pton(AF_INET, host, &a.sin_addr) != 1)
        return EAI_NONAME;
    *out = mem_alloc(sizeof **out + sizeof a);
    **out = (struct addrinfo){.ai_family = AF_INET,
                              .ai_socktype = SOCK_STREAM,
                              .ai_addrlen = sizeof a,
                              .ai_addr = memcpy(*out + 1, &a, sizeof a)};
    return 0;
}

SYS(void, freeaddrinfo, struct addrinfo *list)
{
    mem_free(list);
}

int
socket_dial(const struct machine *to, int port, uint64_t deadline)
{
    int fd = sys_socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
    struct sockaddr_in address;

    write_address(to, (uint16_t)port, (struct sockaddr *)&address,
                  &(socklen_t){sizeof address});
    sys_connect(fd, &address, sizeof address);
    if (socket_wait(fd, POLLOUT, deadline) && socket_of(fd)->state == CONNECTED)
        return fd;
    sys_close(fd);
    return -1;
}
