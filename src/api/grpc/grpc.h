/*
 * grpc.h - serves the etcd v3 API over gRPC for the databases of a server.
 *
 * This is the folder's only public header. README.md describes the threads, the life of a
 * call and of a stream, and the limits.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef API_GRPC_GRPC_H
#define API_GRPC_GRPC_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/buffer.h"
#include "base/error.h"
#include "base/settings/settings.h"

struct grpc_api;
struct fleet;
struct forwarded;
struct http_server;
struct tls_session;
struct service;
struct service_request;
struct ProtobufCMessage;
struct ProtobufCMessageUnknownField;

struct grpc_api_options {
    struct service *service; /* owned by the caller; must outlive the API */
    struct fleet
        *fleet; /* the other databases, or NULL; stop it before the API is freed */
    bool selects_by_host; /* the fleet needs the :authority of each call */
    /*
     * set.memory_bytes limits the core's memory: connections (12 KiB when idle), open
     * calls (12 KiB each) and incomplete messages. Above it the core resets streams with
     * ENHANCE_YOUR_CALM and closes idle connections.
     */
    struct grpc_settings set;

    /* Limits across all connections. Above them a call gets "too many requests". */
    uint32_t max_calls;          /* unary calls in progress */
    uint32_t max_streams;        /* open watch and keepalive streams */
    uint64_t max_response_bytes; /* responses that clients have not read yet */
};

/* Fills in the defaults (etcd's where etcd has one); service is left to the caller. */
void grpc_api_options_default(struct grpc_api_options *o);
/* Returns how many threads serve connections: the setting, or what suits the cores. */
uint32_t grpc_api_threads(const struct grpc_settings *set);

/* Starts the server. Connections arrive through grpc_api_connect(). */
struct grpc_api *grpc_api_start(const struct grpc_api_options *o);

/*
 * Takes over a connection whose first bytes, still unread, are HTTP/2. Any thread may
 * call this, but not after grpc_api_drain(). `listener` is the database whose own
 * address it came to, or NULL.
 */
void grpc_api_connect(struct grpc_api *api, int fd, const char *listener);

/* The same for a TLS session. The C core does not support this. */
void grpc_api_connect_tls(struct grpc_api *api, int fd, struct tls_session *session);

/*
 * Passes requests that are not gRPC calls to `http`. Call it before the first connection.
 * The C core cannot do that, and refuses them.
 */
void grpc_api_pass_http(struct grpc_api *api, struct http_server *http);

/* Serves etcd's JSON gateway. Call http_set_service(NULL) before grpc_api_free(). */
void grpc_api_mount_gateway(struct grpc_api *api, struct http_server *http);

/* For a cluster (service/forward.h). Any thread. */
void grpc_api_serve_forwarded(struct grpc_api *api, struct forwarded *f);
void grpc_api_health_changed(void *api);
/* Ends the streams that require a leader. */
void grpc_api_leaderless(struct grpc_api *api);

/*
 * Calls a unary method of the service without a transport, and waits for it. *r supplies
 * the caller, the origin and the options, and receives the error and the response.
 */
void grpc_call_direct(struct service *s, const char *method,
                      const struct ProtobufCMessage *message, struct service_request *r);
/* For the fields that t4 adds to etcd's messages.  A missing one is NULL, or 0. */
const struct ProtobufCMessageUnknownField *
grpc_extra_field(const struct ProtobufCMessage *m, uint32_t number);
uint64_t grpc_extra_number(const struct ProtobufCMessage *m, uint32_t number);

/* Appends the call metrics. The signature suits http_add_metrics(). */
void grpc_api_render_metrics(void *api, struct buffer *out);

/*
 * A graceful shutdown has three steps. One thread, not a polling thread, runs them all.
 *
 * 1. grpc_api_drain() sends GOAWAY if the transport can, then holds new calls without
 *    starting them. Running calls get grace_ns to finish, then streams end with
 *    "etcdserver: server stopped" (14). It returns true if all finished in time: every
 *    call was then either answered or never started.
 * 2. The caller closes the connections. The core must not, because during its shutdown it
 *    answers new calls with code 1, "cancelled", which tells clients not to retry.
 * 3. grpc_api_stop() returns once no API thread is in the node or can enter it. The node
 *    may still hold requests, which node_stop() answers.
 */
bool grpc_api_drain(struct grpc_api *api, uint64_t grace_ns);
void grpc_api_stop(struct grpc_api *api);
/*
 * Performs step 2 if the transport can (see hang_up() in api/h2/h2.h). Otherwise it does
 * nothing and returns false.
 */
bool grpc_api_hang_up(struct grpc_api *api, bool answered);

/*
 * Waits for the last request that the node or a worker holds, then frees everything. Call
 * it before node_close().
 */
void grpc_api_free(struct grpc_api *api);

#endif
