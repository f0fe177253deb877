/*
 * grpc.c - gRPC over libnghttp2 and the simulated sockets.
 *
 * A call has a connection to itself, so the calling task does all the I/O.  Between calls,
 * connections wait in a pool.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <inttypes.h>
#include <nghttp2/nghttp2.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/param.h>

#include "base/assert.h"
#include "base/bounds.h"
#include "base/crc32c.h"
#include "base/memory.h"
#include "clients/grpc.h"
#include "os/sockets.h"

#define PREFIX_BYTES 5 /* of a message: a flag and its length */
/* After this much silence, a client notices that its server has lost power. */
#define KEEPALIVE_NS (2 * SECOND)

struct connection {
    struct connection *next;
    const struct sim_process *peer;
    int fd;
    bool is_broken, is_going_away;
    nghttp2_session *session;
    struct buffer unsent;
    struct call *call;
};

static struct connection *idle[SIM_MACHINES];

static const ProtobufCServiceDescriptor *const services[] = {
    &etcdserverpb__kv__descriptor,       &etcdserverpb__watch__descriptor,
    &etcdserverpb__lease__descriptor,    &etcdserverpb__maintenance__descriptor,
    &etcdserverpb__cluster__descriptor,  &etcdserverpb__auth__descriptor,
    &v3lockpb__lock__descriptor,         &t4__v1__script__descriptor,
    &t4__v1__branch__descriptor,         &t4__v1__server__descriptor,
    &v3electionpb__election__descriptor, &t4__v1__database__descriptor,
    &t4__v1__store__descriptor};

/* --- libnghttp2's callbacks ---------------------------------------------------------- */

static void
give_up(struct call *c, enum code code, const char *why)
{
    if (!c->is_over && !c->has_status) {
        c->code = code;
        snprintf(c->message, sizeof c->message, "%s", why);
    }
    c->is_over = true;
}

/* NULL: that call was cancelled. */
static struct call *
call_of(const struct connection *k, int32_t stream)
{
    return k->call != NULL && k->call->stream == stream ? k->call : NULL;
}

static int
on_header(nghttp2_session *session, const nghttp2_frame *frame, const uint8_t *name,
          size_t name_len, const uint8_t *value, size_t value_len, uint8_t flags, void *k)
{
    struct call *c = call_of(k, frame->hd.stream_id);

    (void)session, (void)name_len, (void)value_len, (void)flags;
    if (c != NULL && strcmp((const char *)name, "grpc-status") == 0) {
        c->code = (enum code)atoi((const char *)value);
        c->has_status = true;
    } else if (c != NULL && strcmp((const char *)name, "grpc-message") == 0) {
        snprintf(c->message, sizeof c->message, "%s", (const char *)value);
    }
    return 0;
}

static int
on_data(nghttp2_session *session, uint8_t flags, int32_t stream, const uint8_t *data,
        size_t n, void *k)
{
    struct call *c = call_of(k, stream);

    (void)session, (void)flags;
    if (c != NULL)
        buffer_append(&c->in, data, n);
    return 0;
}

static int
on_frame(nghttp2_session *session, const nghttp2_frame *frame, void *k)
{
    struct call *c = call_of(k, frame->hd.stream_id);

    (void)session;
    /* Only now, because the status and its message may arrive in two reads. */
    if (frame->hd.type == NGHTTP2_HEADERS && c != NULL && c->has_status)
        c->is_over = true;
    if (frame->hd.type == NGHTTP2_GOAWAY)
        ((struct connection *)k)->is_going_away = true;
    return 0;
}

static int
on_close(nghttp2_session *session, int32_t stream, uint32_t error, void *k)
{
    struct call *c = call_of(k, stream);

    (void)session;
    if (c != NULL)
        give_up(c, CODE_UNAVAILABLE, nghttp2_http2_strerror(error));
    return 0;
}

static ssize_t
on_room(nghttp2_session *session, int32_t stream, uint8_t *to, size_t room,
        uint32_t *flags, nghttp2_data_source *source, void *k)
{
    struct call *c = call_of(k, stream);
    size_t n = c != NULL ? c->out.len - c->out_at : 0;

    (void)session, (void)source;
    if (n == 0)
        return NGHTTP2_ERR_DEFERRED;
    if (n > room)
        n = room;
    memcpy(to, c->out.data + c->out_at, n);
    c->out_at += n;
    if (c->out_at == c->out.len && !c->is_stream)
        *flags |= NGHTTP2_DATA_FLAG_EOF;
    return (ssize_t)n;
}

/* --- connections --------------------------------------------------------------------- */

static void
flush(struct connection *k)
{
    const uint8_t *data;
    ssize_t n;

    while ((n = nghttp2_session_mem_send(k->session, &data)) > 0)
        buffer_append(&k->unsent, data, (size_t)n);
    if (k->unsent.len == 0 || k->is_broken)
        return;
    n = sys_write(k->fd, k->unsent.data, k->unsent.len);
    if (n < 0) {
        k->is_broken = errno != EAGAIN;
        return;
    }
    k->unsent.len -= (size_t)n;
    memmove(k->unsent.data, k->unsent.data + n, k->unsent.len);
}

static void
receive(struct connection *k)
{
    uint8_t data[16384];
    ssize_t n = sys_read(k->fd, data, sizeof data), used;

    if (n <= 0) {
        k->is_broken = n == 0 || errno != EAGAIN;
        return;
    }
    used = nghttp2_session_mem_recv(k->session, data, (size_t)n);
    if (used < 0)
        sim_fail("bad-http2", "%s", nghttp2_strerror((int)used));
}

static void
disconnect(struct connection *k)
{
    sys_close(k->fd);
    nghttp2_session_del(k->session);
    buffer_free(&k->unsent);
    mem_free(k);
}

static struct connection *
dial(const struct server *s, uint64_t deadline)
{
    static nghttp2_session_callbacks *callbacks;
    int fd = socket_dial(s->machine, CLIENT_PORT, deadline);
    struct connection *k;

    if (fd < 0)
        return NULL;
    if (callbacks == NULL) {
        CHECK(nghttp2_session_callbacks_new(&callbacks) == 0);
        nghttp2_session_callbacks_set_on_header_callback(callbacks, on_header);
        nghttp2_session_callbacks_set_on_data_chunk_recv_callback(callbacks, on_data);
        nghttp2_session_callbacks_set_on_frame_recv_callback(callbacks, on_frame);
        nghttp2_session_callbacks_set_on_stream_close_callback(callbacks, on_close);
    }
    k = mem_alloc(sizeof *k);
    *k = (struct connection){.peer = s->process, .fd = fd};
    CHECK(nghttp2_session_client_new(&k->session, callbacks, k) == 0);
    CHECK(nghttp2_submit_settings(k->session, NGHTTP2_FLAG_NONE, NULL, 0) == 0);
    return k;
}

/* Its descriptors mean nothing in a command's process. */
static bool
has_pool(void)
{
    return sim_self()->machine == world.operator;
}

/* A connection to a former process would make a healthy server look broken. */
static struct connection *
connect_to(const struct server *s, uint64_t deadline)
{
    struct connection *k;

    while (has_pool() && (k = idle[s->machine->index]) != NULL) {
        idle[s->machine->index] = k->next;
        receive(k);
        if (!k->is_broken && !k->is_going_away && k->peer == s->process && server_runs(s))
            return k;
        disconnect(k);
    }
    return dial(s, deadline);
}

/* A client that gives up either resets its stream or closes the connection. */
static void
release(struct call *c)
{
    struct connection *k = c->connection;
    bool is_open = nghttp2_session_find_stream(k->session, c->stream) != NULL;

    k->call = NULL;
    c->connection = NULL;
    if (k->is_broken || !has_pool() || (is_open && sim_percent(30))) {
        disconnect(k);
        return;
    }
    if (is_open)
        nghttp2_submit_rst_stream(k->session, NGHTTP2_FLAG_NONE, c->stream,
                                  NGHTTP2_CANCEL);
    flush(k);
    if (k->unsent.len > 0) {
        disconnect(k);
        return;
    }
    k->next = idle[c->server->machine->index];
    idle[c->server->machine->index] = k;
}

/* Moves bytes once.  False: nothing happened until then. */
static bool
pump(struct call *c, uint64_t until)
{
    struct connection *k = c->connection;
    uint64_t deadline = c->began + c->patience_ns;
    uint64_t wake = MIN(MIN(until, deadline), sim_now() + KEEPALIVE_NS);

    flush(k);
    if (k->is_broken)
        give_up(c, CODE_UNAVAILABLE, "the connection was lost");
    else if (sim_now() >= deadline)
        give_up(c, CODE_DEADLINE, "the client gave up");
    else if (socket_wait(k->fd, k->unsent.len > 0 ? POLLIN | POLLOUT : POLLIN, wake))
        receive(k);
    else if (k->peer->has_ended)
        k->is_broken = true;
    else
        return sim_now() < until;
    return true;
}

/* --- messages ------------------------------------------------------------------------ */

static void
pack(struct call *c, const ProtobufCMessage *m)
{
    size_t n = protobuf_c_message_get_packed_size(m);
    uint8_t *to = buffer_reserve(&c->out, PREFIX_BYTES + n);

    CHECK(m->descriptor == c->method->input);
    for (int i = 0; i < PREFIX_BYTES; i++)
        to[i] = (uint8_t)((uint64_t)n >> (8 * (PREFIX_BYTES - 1 - i)));
    c->out.len += PREFIX_BYTES + protobuf_c_message_pack(m, to + PREFIX_BYTES);
    if (sim_is_verbose)
        describe(c->name, "asks", m);
}

/* NULL: no whole message has arrived. */
static void *
unpack(struct call *c)
{
    static ProtobufCMessage *response;
    size_t left = c->in.len - c->in_at, n = 0;
    const uint8_t *from;

    if (left < PREFIX_BYTES)
        return NULL;
    from = c->in.data + c->in_at;
    for (int i = 1; i < PREFIX_BYTES; i++)
        n = n << 8 | from[i];
    if (n > RESPONSE_BYTES_MAX)
        sim_fail("bad-response", "%s: no gRPC client accepts its %zu bytes", c->name, n);
    if (left - PREFIX_BYTES < n)
        return NULL;
    protobuf_c_message_free_unpacked(response, NULL);
    response = protobuf_c_message_unpack(c->method->output, NULL, n, from + PREFIX_BYTES);
    if (response == NULL)
        sim_fail("bad-response", "%s: its %zu bytes do not decode", c->name, n);
    sim_mix(crc32c(0, from, PREFIX_BYTES + n));
    if (sim_is_verbose)
        describe(c->name, "gets", response);
    c->in_at += PREFIX_BYTES + n;
    if (c->in_at == c->in.len)
        c->in_at = c->in.len = 0;
    return response;
}

/* --- calls --------------------------------------------------------------------------- */

static const ProtobufCServiceDescriptor *
service_of(const char *method)
{
    size_t n = strcspn(method, "/");

    for (size_t i = 0;; i++) {
        CHECK(i < sizeof services / sizeof *services);
        if (strncmp(services[i]->short_name, method, n) == 0)
            return services[i];
    }
}

static nghttp2_nv
header(const char *name, const char *value)
{
    return (nghttp2_nv){bytes_of(name).data, bytes_of(value).data, strlen(name),
                        strlen(value), NGHTTP2_NV_FLAG_NONE};
}

/* Writes the headers that choose a database, and returns their number. */
static size_t
select_database(const struct call *c, nghttp2_nv *out)
{
    static char first[40], host[80];
    const char *name = c->guest != NULL ? c->guest : world.is_fleet ? "catalog" : NULL;
    const char *branch;

    out[0] = header(":authority", c->server->machine->ip);
    if (name == NULL || (c->server->own_flags != NULL && !c->server->is_standby))
        return 1;
    branch = strchr(name, '/');
    if (branch != NULL && !world.is_fleet) {
        out[1] = header("t4-branch", name);
        return 2;
    }
    snprintf(first, sizeof first, "%.*s", (int)strcspn(name, "/"), name);
    if (sim_percent(50)) {
        snprintf(host, sizeof host, "%s%s%s." DOMAIN, first, branch != NULL ? "--" : "",
                 branch != NULL ? branch + 1 : "");
        out[0] = header(":authority", host);
        return 1;
    }
    out[1] = header(world.is_fleet ? "t4-database" : "t4-branch", first);
    if (branch == NULL)
        return 2;
    out[2] = header("t4-branch", branch + 1);
    return 3;
}

static void
submit(struct call *c, const char *service)
{
    char path[80], timeout[24];
    nghttp2_nv headers[11];
    uint64_t deadline = c->began + c->patience_ns;
    size_t n = 0;

    snprintf(path, sizeof path, "/%s/%s", service, c->method->name);
    headers[n++] = header(":method", "POST");
    headers[n++] = header(":scheme", "http");
    headers[n++] = header(":path", path);
    n += select_database(c, headers + n);
    headers[n++] = header("content-type", "application/grpc");
    headers[n++] = header("te", "trailers");
    if (c->token != NULL && c->token[0] != '\0')
        headers[n++] = header("token", c->token);
    if (c->wants_upload)
        headers[n++] = header("t4-durability", "object");
    if (!c->hides_deadline) {
        snprintf(timeout, sizeof timeout, "%" PRIu64 "m",
                 (deadline > sim_now() ? deadline - sim_now() : 0) / MILLISECOND + 1);
        headers[n++] = header("grpc-timeout", timeout);
    }
    c->connection->call = c;
    c->stream =
        nghttp2_submit_request(c->connection->session, NULL, headers, n,
                               &(nghttp2_data_provider){.read_callback = on_room}, NULL);
    CHECK(c->stream > 0);
    c->was_sent = true;
}

void
grpc_begin(struct call *c, const char *method, const void *request)
{
    static unsigned n_calls;
    const ProtobufCServiceDescriptor *service = service_of(method);

    c->method = protobuf_c_service_descriptor_get_method_by_name(service,
                                                                 strchr(method, '/') + 1);
    CHECK(c->method != NULL && c->began == 0);
    snprintf(c->name, sizeof c->name, "%s %u on %s", c->method->name, ++n_calls,
             c->server->machine->name);
    c->is_stream = strcmp(method, "Watch/Watch") == 0;
    c->began = sim_now();
    c->process = c->server->process;
    if (c->patience_ns == 0)
        c->patience_ns = PATIENCE;
    pack(c, request);
    c->connection = connect_to(c->server, c->began + c->patience_ns);
    if (c->connection != NULL)
        submit(c, service->name);
    else
        give_up(c, CODE_UNAVAILABLE, "cannot connect");
}

void
grpc_send(struct call *c, const void *request)
{
    if (c->is_over)
        return;
    pack(c, request);
    nghttp2_session_resume_data(c->connection->session, c->stream);
}

void *
grpc_next(struct call *c)
{
    void *response;

    while ((response = unpack(c)) == NULL && !c->is_over)
        pump(c, SIM_NEVER);
    return response;
}

bool
grpc_wait(struct call *c, uint64_t until)
{
    while (!c->is_over)
        if (!pump(c, until))
            return false;
    return true;
}

void *
grpc_end(struct call *c)
{
    void *response = NULL;

    give_up(c, CODE_CANCELLED, "the client cancelled");
    if (c->connection != NULL)
        release(c);
    if (c->code == CODE_OK)
        response = unpack(c);
    else if (sim_is_verbose)
        sim_detail("%s fails with code %d: %s", c->name, (int)c->code, c->message);
    sim_mix(c->code);
    buffer_free(&c->in);
    buffer_free(&c->out);
    return response;
}

bool
call_says(const struct call *c, const char *text)
{
    return c->code != CODE_OK && strstr(c->message, text) != NULL;
}

/* See sql-like-docs/errors.md. */
bool
call_was_refused(const struct call *c)
{
    if (!c->was_sent || !c->has_status)
        return !c->was_sent;
    if (c->code == CODE_UNAVAILABLE)
        return strcmp(c->message, "etcdserver: no leader") == 0 ||
               strcmp(c->message, "etcdserver: server stopped") == 0 ||
               call_says(c, "not applied") || call_says(c, "did not give in time");
    return c->code != CODE_OK && c->code != CODE_CANCELLED && c->code != CODE_UNKNOWN &&
           c->code != CODE_DEADLINE && c->code != CODE_INTERNAL;
}
