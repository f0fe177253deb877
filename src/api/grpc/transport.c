/*
 * transport.c - selects and configures the transport: api/h2 or gRPC's C core.
 *
 * Both are tables of functions with the core's signatures, so the handlers do not know
 * which one they use.  The core is initialised either way, for its slices and buffers.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>
#include <string.h>

#include <grpc/grpc_posix.h>
#include <grpc/grpc_security.h>
#include <grpc/support/alloc.h>

#include "api/core/library.h"
#include "api/grpc/grpc_int.h"
#include "base/hash.h"
#include "base/memory.h"
#include "base/units.h"
#include "format/travel/content.h"

/*
 * The core refuses larger messages with its own text.  Smaller oversized ones reach us
 * and get etcd's text.  The resource quota limits their total.
 */
#define CORE_RECEIVE_MIN (16u << 20)
#define CORE_RECEIVE_EXTRA (8u << 20)
#define METADATA_BYTES 65536
#define CONNECTION_STREAMS_MAX 32768u

/* --- the core ------------------------------------------------------------------------------- */

/*
 * The core names a connection "fd:N" and keeps N open until its last call is released.
 * So a peer stays valid until the same descriptor is handed over again.
 */
static struct {
    struct mutex lock;
    struct peer **by_fd; /* [lock] */
    size_t n;            /* [lock] */
} core_peers;

static void
core_connect(grpc_server *s, int fd, grpc_server_credentials *credentials,
             const char *listener)
{
    const struct peer_origin origin = {.listener = listener};
    struct peer *peer = peer_new_from(fd, "", &origin);

    mutex_lock(&core_peers.lock);
    if ((size_t)fd >= core_peers.n) {
        size_t n = 2 * (size_t)fd + 1;

        core_peers.by_fd = mem_realloc(core_peers.by_fd, n * sizeof *core_peers.by_fd);
        while (core_peers.n < n)
            core_peers.by_fd[core_peers.n++] = NULL;
    }
    TAG_ARRIVED(&core_peers.by_fd);
    peer_unref(core_peers.by_fd[fd]);
    core_peers.by_fd[fd] = peer;
    mutex_unlock(&core_peers.lock);
    grpc_server_add_channel_from_fd(s, fd, credentials);
}

/* Tells ThreadSanitizer that a call's use of its peer precedes the descriptor's reuse. */
static void
core_call_unref(grpc_call *c)
{
    TAG_STARTS(&core_peers.by_fd);
    grpc_call_unref(c);
}

static const struct peer *
core_peer_of(grpc_call *c)
{
    static struct peer unknown = {.host = "unknown", .common_name = ""};
    char *name = grpc_call_get_peer(c);
    size_t fd = strncmp(name, "fd:", 3) == 0 ? strtoul(name + 3, NULL, 10) : SIZE_MAX;
    const struct peer *peer;

    gpr_free(name);
    mutex_lock(&core_peers.lock);
    peer = fd < core_peers.n ? core_peers.by_fd[fd] : NULL;
    mutex_unlock(&core_peers.lock);
    return peer != NULL ? peer : &unknown;
}

static uint64_t
core_connection_of(grpc_call *c)
{
    char *peer = grpc_call_get_peer(c);
    uint64_t number = hash_bytes(0, peer, strlen(peer));

    gpr_free(peer);
    return number;
}

static void
core_drop(grpc_call *c)
{
    grpc_call_cancel_with_status(
        c, (grpc_status_code)etcd_error_code(ETCD_TOO_MANY_REQUESTS),
        etcd_error_text(ETCD_TOO_MANY_REQUESTS), NULL);
}

static const struct transport core_transport = {
    .queue_create = grpc_completion_queue_create_for_next,
    .register_queue = grpc_server_register_completion_queue,
    .register_method = grpc_server_register_method,
    .start = grpc_server_start,
    .connect = core_connect,
    .request_registered_call = grpc_server_request_registered_call,
    .request_call = grpc_server_request_call,
    .queue_next = grpc_completion_queue_next,
    .start_batch = grpc_call_start_batch,
    .free_message = grpc_byte_buffer_destroy,
    .free_metadata = grpc_metadata_array_destroy,
    .call_ref = grpc_call_ref,
    .call_unref = core_call_unref,
    .connection_of = core_connection_of,
    .peer_of = core_peer_of,
    .drop = core_drop,
    .shutdown = grpc_server_shutdown_and_notify,
    .cancel_all_calls = grpc_server_cancel_all_calls,
    .queue_shutdown = grpc_completion_queue_shutdown,
    .server_destroy = grpc_server_destroy,
    .queue_destroy = grpc_completion_queue_destroy,
};

static int
milliseconds(uint64_t ns)
{
    uint64_t ms = ns / MILLISECOND;

    return ms < 1 ? 1 : ms > INT32_MAX ? INT32_MAX : (int)ms;
}

static int
core_receive_limit(uint32_t max_request_bytes)
{
    uint64_t n = (uint64_t)max_request_bytes + CORE_RECEIVE_EXTRA;

    return n < CORE_RECEIVE_MIN ? (int)CORE_RECEIVE_MIN
           : n > INT32_MAX      ? INT32_MAX
                                : (int)n;
}

static grpc_arg
integer(const char *key, int value)
{
    grpc_arg a;

    memset(&a, 0, sizeof a);
    a.type = GRPC_ARG_INTEGER;
    a.key = (char *)(uintptr_t)key; /* the core only reads it */
    a.value.integer = value;
    return a;
}

/* One connection may use at most half of the server's calls and streams. */
static uint32_t
streams_of_connection(const struct grpc_api_options *o)
{
    uint32_t all = o->max_calls < o->max_streams ? o->max_calls : o->max_streams;
    uint32_t most = all / 2 < CONNECTION_STREAMS_MAX ? all / 2 : CONNECTION_STREAMS_MAX;

    return o->set.connection_streams < most ? (uint32_t)o->set.connection_streams : most;
}

static grpc_server *
create_core(const struct grpc_api_options *o, uint32_t max_request_bytes)
{
    grpc_resource_quota *quota = grpc_resource_quota_create("t4");
    grpc_arg list[] = {
        integer(GRPC_ARG_ENABLE_CHANNELZ, 0),
        integer(GRPC_ARG_HTTP2_BDP_PROBE, 0),
        integer(GRPC_ARG_MAX_METADATA_SIZE, METADATA_BYTES),
        integer(GRPC_ARG_MAX_RECEIVE_MESSAGE_LENGTH,
                core_receive_limit(max_request_bytes)),
        integer(GRPC_ARG_HTTP2_MIN_RECV_PING_INTERVAL_WITHOUT_DATA_MS,
                milliseconds(o->set.keepalive_min_time_ns)),
        integer(GRPC_ARG_KEEPALIVE_PERMIT_WITHOUT_CALLS, o->set.permit_without_stream),
        integer(GRPC_ARG_KEEPALIVE_TIME_MS,
                o->set.keepalive_interval_ns == 0
                    ? INT32_MAX
                    : milliseconds(o->set.keepalive_interval_ns)),
        integer(GRPC_ARG_KEEPALIVE_TIMEOUT_MS, milliseconds(o->set.keepalive_timeout_ns)),
        integer(CORE_ARG_PING_TIMEOUT_MS, milliseconds(o->set.keepalive_timeout_ns)),
        {.type = GRPC_ARG_POINTER,
         .key = (char *)(uintptr_t)GRPC_ARG_RESOURCE_QUOTA,
         .value.pointer = {quota, grpc_resource_quota_arg_vtable()}},
        integer(GRPC_ARG_MAX_CONCURRENT_STREAMS, (int)streams_of_connection(o)),
    };
    grpc_channel_args args = {sizeof list / sizeof list[0], list};
    grpc_server *core;

    grpc_resource_quota_resize(quota, o->set.memory_bytes);
    core = grpc_server_create(&args, NULL);
    grpc_resource_quota_unref(quota);
    return core;
}

/* --- our own -------------------------------------------------------------------------------- */

static bool
may_write_keys(const char *path)
{
    return strcmp(path, "/etcdserverpb.KV/Put") == 0 ||
           strcmp(path, "/etcdserverpb.KV/DeleteRange") == 0 ||
           strcmp(path, "/etcdserverpb.KV/Txn") == 0;
}

static grpc_server *
create_own(const struct grpc_api *api, uint32_t max_request_bytes)
{
    const struct grpc_api_options *o = &api->options;

    return h2_server_create(&(struct h2_options){
        .max_message_bytes = max_request_bytes + RECEIVE_OVERHEAD,
        .large_path = "/t4.v1.Branch/Apply",
        .large_message_bytes = CONTENT_REQUEST_MAX,
        .max_streams = streams_of_connection(o),
        .memory_bytes = o->set.memory_bytes,
        .keepalive_min_ms = o->set.keepalive_min_time_ns / MILLISECOND,
        .keepalive_interval_ms = o->set.keepalive_interval_ns / MILLISECOND,
        .keepalive_timeout_ms = o->set.keepalive_timeout_ns / MILLISECOND,
        .permit_without_stream = o->set.permit_without_stream,
        .keeps_host = o->selects_by_host,
        .is_write = may_write_keys,
        .overload_text = etcd_error_text(ETCD_TOO_MANY_REQUESTS),
        .max_pending_writes = api->limits->set.max_pending_writes,
        .metrics = api->metrics,
        .clients = api->clients,
        .handle = queue_handle,
    });
}

void
transport_begin(struct grpc_api *api)
{
    const struct grpc_api_options *o = &api->options;
    uint32_t max_request_bytes = (uint32_t)api->limits->set.max_bytes;
    bool own = o->set.transport == TRANSPORT_OWN;

    core_library_init();
    mutex_init(&core_peers.lock);
    api->credentials = grpc_insecure_server_credentials_create();
    api->transport = own ? &h2_transport : &core_transport;
    api->core =
        own ? create_own(api, max_request_bytes) : create_core(o, max_request_bytes);
}

void
transport_end(struct grpc_api *api)
{
    grpc_shutdown_blocking();
    grpc_server_credentials_release(api->credentials);
    while (core_peers.n > 0)
        peer_unref(core_peers.by_fd[--core_peers.n]);
    mem_free(core_peers.by_fd);
    core_peers.by_fd = NULL;
    mutex_destroy(&core_peers.lock);
}
