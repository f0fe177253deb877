/*
 * server.c - starts and stops a server, and fills in struct transport.
 *
 * Connections go to the loops round-robin.  Each loop holds a reference to the server,
 * because api/grpc destroys the server before its queues.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>

#include "api/h2/h2_int.h"
#include "base/assert.h"
#include "base/env/coarse.h"
#include "base/memory.h"

#define LOOP_BYTES_MIN ((size_t)2 << 20)
#define CONNECTION_BYTES_MAX ((size_t)64 << 20) /* enough for 32,768 open streams */

static struct loop *
loop_of(grpc_completion_queue *q)
{
    return (struct loop *)(void *)q;
}

/* --- start --------------------------------------------------------------------- */

grpc_server *
h2_server_create(const struct h2_options *o)
{
    struct grpc_server *s = mem_zalloc(sizeof *s);

    s->options = *o;
    if (s->options.clients == NULL) {
        s->own_usage = usage_new((uintptr_t)s, coarse_now_ns);
        s->options.clients = usage_server(s->own_usage);
        usage_set_limit(s->options.clients, USAGE_REQUEST_MEMORY,
                        s->options.memory_bytes / 2);
    }
    atomic_init(&s->n_references, 1);
    s->callbacks = session_callbacks();
    s->option = session_option();
    CHECK(s->callbacks != NULL && s->option != NULL);
    return s;
}

static grpc_completion_queue *
queue_create(void *reserved)
{
    (void)reserved;
    return (grpc_completion_queue *)(void *)loop_new();
}

static void
register_queue(grpc_server *s, grpc_completion_queue *q, void *reserved)
{
    struct loop *l = loop_of(q);

    (void)reserved;
    l->server = s;
    l->number = s->n_loops;
    s->loops[s->n_loops++] = l;
    atomic_fetch_add(&s->n_busy, 1);
    atomic_fetch_add(&s->n_references, 1);
}

static void *
register_method(grpc_server *s, const char *path, const char *host,
                grpc_server_register_method_payload_handling payload, uint32_t flags)
{
    struct route *r = &s->routes[s->n_routes++];

    (void)host;
    (void)flags;
    CHECK(s->n_routes <= ROUTES_MAX);
    r->path = path;
    r->length = strlen(path);
    r->unary = payload == GRPC_SRM_PAYLOAD_READ_INITIAL_BYTE_BUFFER;
    r->is_write = s->options.is_write != NULL && s->options.is_write(path);
    r->is_large =
        s->options.large_path != NULL && strcmp(path, s->options.large_path) == 0;
    return r;
}

static void
start(grpc_server *s)
{
    size_t share = s->options.memory_bytes / 2 / s->n_loops;

    share = share > LOOP_BYTES_MIN ? share : LOOP_BYTES_MIN;
    for (uint32_t i = 0; i < s->n_loops; i++) {
        s->loops[i]->memory_max = share;
        s->loops[i]->connection_max =
            share < CONNECTION_BYTES_MAX ? share : CONNECTION_BYTES_MAX;
        if (s->options.handle != NULL)
            deputy_start(s->loops[i]);
    }
}

void
h2_serve_web(grpc_server *s, const struct h2_web *web)
{
    s->web = *web;
}

static void
add_connection(grpc_server *s, int fd, struct tls_session *session, struct peer *peer)
{
    struct connection *k = mem_zalloc(sizeof *k);
    uint64_t number = atomic_fetch_add_explicit(&s->next_number, 1, memory_order_relaxed);
    struct loop *l = s->loops[number % s->n_loops];

    k->loop = l;
    k->fd = fd;
    k->tls = session;
    k->peer = peer;
    k->number = number;
    loop_add(l, k);
}

void
h2_connect_tls(grpc_server *s, int fd, struct tls_session *session)
{
    add_connection(s, fd, session, peer_ref(tls_peer(session)));
}

static void
connect_fd(grpc_server *s, int fd, grpc_server_credentials *credentials,
           const char *listener)
{
    const struct peer_origin origin = {.listener = listener};

    (void)credentials;
    add_connection(s, fd, NULL, peer_new_from(fd, "", &origin));
}

/* --- stop ---------------------------------------------------------------------- */

static void
command_all(grpc_server *s, uint32_t commands)
{
    for (uint32_t i = 0; i < s->n_loops; i++)
        loop_command(s->loops[i], commands);
}

static void
drain(grpc_completion_queue *q, void *tag)
{
    loop_of(q)->drain_tag = tag;
    loop_command(loop_of(q), COMMAND_DRAIN);
}

static void
hang_up(grpc_server *s, bool answered)
{
    command_all(s, COMMAND_HANG_UP | (answered ? COMMAND_ANSWERED : 0));
}

static void
shut_down(grpc_server *s, grpc_completion_queue *q, void *tag)
{
    (void)q; /* always the first queue */
    s->shut_tag = tag;
    command_all(s, COMMAND_STOP);
}

static void
cancel_all_calls(grpc_server *s)
{
    command_all(s, COMMAND_CANCEL);
}

static void
queue_shutdown(grpc_completion_queue *q)
{
    loop_command(loop_of(q), COMMAND_EXIT);
}

static void
server_unref(struct grpc_server *s)
{
    if (atomic_fetch_sub(&s->n_references, 1) != 1)
        return;
    nghttp2_session_callbacks_del(s->callbacks);
    nghttp2_option_del(s->option);
    usage_free(s->own_usage);
    mem_free(s);
}

static void
queue_destroy(grpc_completion_queue *q)
{
    struct grpc_server *s = loop_of(q)->server;

    loop_free(loop_of(q));
    server_unref(s);
}

const struct transport h2_transport = {
    .queue_create = queue_create,
    .register_queue = register_queue,
    .register_method = register_method,
    .start = start,
    .connect = connect_fd,
    .request_registered_call = request_registered_call,
    .request_call = request_call,
    .queue_next = loop_next,
    .start_batch = start_batch,
    .free_message = message_free,
    .free_metadata = request_free_metadata,
    .copies_messages = true,
    .call_ref = call_ref,
    .call_unref = call_unref,
    .connection_of = connection_of,
    .peer_of = call_peer,
    .host_of = call_host,
    .drop = drop_call,
    .drain = drain,
    .hang_up = hang_up,
    .shutdown = shut_down,
    .cancel_all_calls = cancel_all_calls,
    .queue_shutdown = queue_shutdown,
    .server_destroy = server_unref,
    .queue_destroy = queue_destroy,
};
