/*
 * connection.c - endpoints, sockets and channels.
 *
 * The core connects and reconnects a plain channel by itself.  With TLS we connect, and
 * give the core the plain end of a tunnel.  Such a channel lasts for one connection.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <limits.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <sys/un.h>
#include <unistd.h>

#include <grpc/grpc_posix.h>

#include "api/client/client_int.h"
#include "api/core/library.h"
#include "base/env/lookup.h"
#include "base/memory.h"
#include "base/units.h"

#define DEFAULT_SETUP_NS UINT64_C(5000000000)

/* --- endpoints ---------------------------------------------------------------------- */

static bool
skip_prefix(const char **text, const char *prefix)
{
    bool found = strncmp(*text, prefix, strlen(prefix)) == 0;

    if (found)
        *text += strlen(prefix);
    return found;
}

static bool
parse_endpoint(struct client *c)
{
    const char *rest = c->endpoint, *colon;
    int n;

    c->uses_tls = skip_prefix(&rest, "unixs:");
    if (c->uses_tls || skip_prefix(&rest, "unix:")) {
        skip_prefix(&rest, "//");
        c->target = c->endpoint;
        c->path = rest;
        c->authority = strcpy(c->host, "localhost");
        return rest[0] != '\0';
    }
    c->uses_tls = skip_prefix(&rest, "https://") ||
                  (!skip_prefix(&rest, "http://") && c->options.tls != NULL);
    colon = strrchr(rest, ':');
    if (colon == NULL || strpbrk(rest, "/@") != NULL)
        return false;
    c->target = c->authority = rest;
    c->port = colon + 1;
    n = (int)(colon - rest);
    if (rest[0] == '[' && colon[-1] == ']') {
        rest++;
        n -= 2;
    }
    return n > 0 &&
           snprintf(c->host, sizeof c->host, "%.*s", n, rest) < (int)sizeof c->host &&
           c->port[0] != '\0' && c->port[strspn(c->port, "0123456789")] == '\0';
}

static t4_status
refuse_endpoint(const struct client *c, const char *endpoint, struct error *error)
{
    if (strchr(endpoint, '@') != NULL) { /* do not repeat a password */
        error_set(error, T4_E_INVALID, "an endpoint cannot contain a user or password");
        return error_hint(error, "use --%suser", c->options.flag_prefix);
    }
    error_set(error, T4_E_INVALID, "\"%.200s\" is not an endpoint", endpoint);
    return error_hint(
        error, "write host:port, http://host:port, https://host:port or unix:PATH");
}

/* --- sockets ------------------------------------------------------------------------ */

int
milliseconds_until(gpr_timespec deadline)
{
    int left = gpr_time_to_millis(gpr_time_sub(deadline, deadline_in(0)));

    return left > 0 ? left : 0;
}

/* Returns NULL, or why it failed. */
static const char *
connect_socket(const struct sockaddr *to, socklen_t n, int timeout_ms, int *fd)
{
    struct pollfd p = {
        .fd = socket(to->sa_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0),
        .events = POLLOUT};
    int reason = ETIMEDOUT;

    if (p.fd < 0)
        return strerror(errno);
    if (connect(p.fd, to, n) != 0 && errno != EINPROGRESS)
        reason = errno;
    else if (poll(&p, 1, timeout_ms) > 0)
        getsockopt(p.fd, SOL_SOCKET, SO_ERROR, &reason, &(socklen_t){sizeof reason});
    if (reason != 0) {
        close(p.fd);
        return strerror(reason);
    }
    setsockopt(p.fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    *fd = p.fd;
    return NULL;
}

static const char *
connect_unix(const char *path, gpr_timespec deadline, int *fd)
{
    struct sockaddr_un to = {.sun_family = AF_UNIX};

    if (strlen(path) >= sizeof to.sun_path)
        return strerror(ENAMETOOLONG);
    strcpy(to.sun_path, path);
    return connect_socket((struct sockaddr *)&to, sizeof to, milliseconds_until(deadline),
                          fd);
}

static const char *
connect_tcp(const struct client *c, gpr_timespec deadline, int *fd)
{
    struct addrinfo *list;
    int code = lookup_host(c->host, c->port,
                           (uint64_t)milliseconds_until(deadline) * MILLISECOND,
                           c->options.stopping, &list);
    const char *why = "it has no address";

    if (code != 0)
        return gai_strerror(code);
    /* An address that drops packets must leave time for the next one. */
    for (struct addrinfo *a = list; a != NULL && why != NULL; a = a->ai_next)
        why = connect_socket(a->ai_addr, a->ai_addrlen,
                             milliseconds_until(deadline) / (a->ai_next != NULL ? 2 : 1),
                             fd);
    freeaddrinfo(list);
    return why;
}

t4_status
dial(const struct client *c, bool http2, gpr_timespec deadline, int *fd,
     struct tls_tunnel **tunnel, struct error *error)
{
    const char *why = c->path != NULL ? connect_unix(c->path, deadline, fd)
                                      : connect_tcp(c, deadline, fd);

    *tunnel = NULL;
    if (why != NULL) {
        error_set(error, T4_E_UNAVAILABLE, "no answer from %s: %s", c->endpoint, why);
        return error_hint(error, "is the server running, and listening on this address?");
    }
    if (c->uses_tls &&
        tls_tunnel_open(c->options.tls, fd, c->host, http2, milliseconds_until(deadline),
                        tunnel, error) != T4_OK)
        return error_wrap(error, "%s", c->endpoint);
    return T4_OK;
}

bool
tunnel_refused(const struct client *c, const struct tls_tunnel *tunnel,
               struct error *error)
{
    struct error why = {0};

    if (tunnel == NULL || tls_tunnel_status(tunnel, &why) != T4_E_DENIED)
        return false;
    *error = why;
    error_wrap(error, "%s", c->endpoint);
    return true;
}

t4_status
needs_tls(const struct client *c, struct error *error)
{
    error_set(error, T4_E_UNAVAILABLE, "%s expects TLS, or does not serve this request",
              c->endpoint);
    return error_hint(
        error,
        "connect with https:// and --%scacert, to an address of the server's --listen",
        c->options.flag_prefix);
}

/* --- channels ----------------------------------------------------------------------- */

static grpc_arg
integer(const char *name, int64_t value)
{
    return (grpc_arg){GRPC_ARG_INTEGER,
                      (char *)(uintptr_t)name,
                      {.integer = value < INT_MAX ? (int)value : INT_MAX}};
}

static grpc_arg
string(const char *name, const char *value)
{
    return (grpc_arg){
        GRPC_ARG_STRING, (char *)(uintptr_t)name, {.string = (char *)(uintptr_t)value}};
}

static int64_t
keepalive_ms(uint64_t ns)
{
    if (ns == 0)
        return INT_MAX;
    return (int64_t)((ns > CLIENT_KEEPALIVE_MIN_NS ? ns : CLIENT_KEEPALIVE_MIN_NS) /
                     1000000);
}

/* Takes over `fd`.  With -1, the core connects. */
static void
open_channel(struct client *c, int fd)
{
    const struct client_options *o = &c->options;
    grpc_arg list[] = {
        integer(GRPC_ARG_USE_LOCAL_SUBCHANNEL_POOL, 1), /* do not share the connection */
        integer(GRPC_ARG_ENABLE_RETRIES, 0),
        integer(GRPC_ARG_ENABLE_HTTP_PROXY, 0),
        integer(GRPC_ARG_MAX_RECEIVE_MESSAGE_LENGTH,
                o->max_receive_bytes > 0 ? o->max_receive_bytes : -1),
        integer(GRPC_ARG_MAX_SEND_MESSAGE_LENGTH,
                o->max_send_bytes > 0 ? o->max_send_bytes : -1),
        integer(GRPC_ARG_KEEPALIVE_TIME_MS, keepalive_ms(o->keepalive_time_ns)),
        integer(GRPC_ARG_KEEPALIVE_TIMEOUT_MS,
                (int64_t)(o->keepalive_timeout_ns / 1000000)),
        integer(CORE_ARG_PING_TIMEOUT_MS, /* 0 would fail every ping */
                o->keepalive_timeout_ns > 0 ? (int64_t)(o->keepalive_timeout_ns / 1000000)
                                            : 60000),
        integer(GRPC_ARG_HTTP2_MAX_PINGS_WITHOUT_DATA, 0), /* a watch may be silent */
        string(GRPC_ARG_DEFAULT_AUTHORITY, c->authority),
        string(GRPC_ARG_HTTP2_SCHEME, c->uses_tls ? "https" : "http"),
    };
    const grpc_channel_args args = {sizeof list / sizeof list[0], list};
    grpc_channel_credentials *none = grpc_insecure_credentials_create();

    c->channel = fd < 0 ? grpc_channel_create(c->target, none, &args)
                        : grpc_channel_create_from_fd(c->authority, fd, none, &args);
    grpc_channel_credentials_release(none);
}

static void
disconnect(struct client *c)
{
    if (c->channel != NULL)
        grpc_channel_destroy(c->channel);
    tls_tunnel_close(c->tunnel);
    c->channel = NULL;
    c->tunnel = NULL;
    c->broken = false;
}

static t4_status
connect_tls(struct client *c, gpr_timespec deadline, struct error *error)
{
    struct error ignored;
    t4_status status;
    int fd = -1;

    if (c->tunnel != NULL && !c->broken &&
        tls_tunnel_status(c->tunnel, &ignored) == T4_OK)
        return T4_OK;
    disconnect(c);
    status = dial(c, true, deadline, &fd, &c->tunnel, error);
    if (status == T4_OK)
        open_channel(c, fd);
    return status;
}

t4_status
client_connect(struct client *c, uint64_t timeout_ns, struct error *error)
{
    gpr_timespec until = deadline_in(timeout_ns);
    struct operation changed = {.good = true};

    if (c->uses_tls)
        return connect_tls(c, until, error);
    while (changed.good) {
        grpc_connectivity_state state =
            grpc_channel_check_connectivity_state(c->channel, 1);

        if (state == GRPC_CHANNEL_READY)
            return T4_OK;
        if (state == GRPC_CHANNEL_TRANSIENT_FAILURE || state == GRPC_CHANNEL_SHUTDOWN)
            break;
        changed.done = false;
        grpc_channel_watch_connectivity_state(c->channel, state, until,
                                              queue_core(c->queue), &changed);
        queue_wait(c->queue, &changed, CLIENT_FOREVER); /* it has its own deadline */
    }
    error_set(error, T4_E_UNAVAILABLE, "no connection to %s %s", c->endpoint,
              changed.good ? "could be made" : "came up in time");
    return error_hint(
        error, "is a server running there?  If it uses TLS, connect with https://");
}

/* --- clients ------------------------------------------------------------------------ */

/* The name goes into a header as it is.  The server checks the rest. */
static t4_status
check_name(const char *name, const char *kind, struct error *error)
{
    for (const char *p = name; p != NULL && *p != '\0'; p++)
        if (*p <= ' ' || *p > '~') {
            error_set(error, T4_E_INVALID, "the %s name is not valid", kind);
            return error_hint(error, "t4 %s list shows the names", kind);
        }
    return T4_OK;
}

t4_status
client_make(struct client_queue *q, const char *endpoint,
            const struct client_options *options, struct client **out,
            struct error *error)
{
    struct client *c = mem_zalloc(sizeof *c);
    t4_status status;

    *out = NULL;
    c->queue = q;
    c->endpoint = mem_strdup(endpoint);
    c->token = grpc_empty_slice();
    if (options != NULL)
        c->options = *options;
    if (c->options.setup_timeout_ns == 0)
        c->options.setup_timeout_ns = DEFAULT_SETUP_NS;
    if (c->options.flag_prefix == NULL)
        c->options.flag_prefix = "";
    status = parse_endpoint(c) ? T4_OK : refuse_endpoint(c, endpoint, error);
    if (status == T4_OK && c->options.check_endpoint != NULL)
        status = c->options.check_endpoint(c->options.check_arg, endpoint, error);
    if (status == T4_OK)
        status = check_name(c->options.database, "database", error);
    if (status == T4_OK)
        status = check_name(c->options.branch, "branch", error);
    if (status == T4_OK && c->options.token != NULL)
        status = set_token(c, c->options.token, error);
    if (status == T4_OK && c->options.token_file != NULL)
        status = read_token_file(c, error);
    if (status == T4_OK && c->uses_tls && c->options.tls == NULL) {
        status = tls_client_new(
            &(struct tls_client_options){.flag_prefix = c->options.flag_prefix},
            &c->default_tls, error);
        c->options.tls = c->default_tls;
    }
    if (status != T4_OK) {
        client_free(c);
        return status;
    }
    if (!c->uses_tls)
        open_channel(c, -1);
    *out = c;
    return T4_OK;
}

void
client_free(struct client *c)
{
    if (c == NULL)
        return;
    disconnect(c);
    tls_client_free(c->default_tls);
    grpc_slice_unref(c->token);
    mem_free(c->endpoint);
    mem_free(c);
}

const char *
client_endpoint(const struct client *c)
{
    return c->endpoint;
}
