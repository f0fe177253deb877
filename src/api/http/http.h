/*
 * http.h - the HTTP server: metrics, health, and the APIs that mount on it (request.h).
 *
 * This server starts before the log is recovered, so that a supervisor can tell
 * "starting" from "dead". api/listen passes it connections from the probe address and
 * from the client addresses, where etcd serves these pages too.  api/h2 passes it the
 * HTTP/2 requests that are not gRPC calls.
 *
 *   /metrics            Prometheus text format
 *   /healthz            200 while the process runs
 *   /livez, /readyz     etcd's probes, with ?verbose, ?exclude= and a page per check
 *   /health, /version   JSON, as in etcd
 *   /debug/vars         the part of etcd's page that is not about Go or Raft
 *   /auth/trial         the clients that authentication would refuse
 *   /status             the leader, what is durable where, and what losing the disk would
 *                       cost; JSON, or lines with ?format=text
 *
 * Each path also exists below /db/NAME, for another database of the process.
 *
 * Threads: there is one for each kind of connection, so clients cannot delay
 * probes. Any thread may call these functions, but the same one must start and stop.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef API_HTTP_HTTP_H
#define API_HTTP_HTTP_H

#include "base/buffer.h"
#include "base/env/peer.h"
#include "base/error.h"

struct doctor;
struct fleet;
struct h2_web;
struct http_server;
struct service;
struct usage;

enum http_state {
    HTTP_STARTING,
    HTTP_READY,
    HTTP_DEGRADED, /* serving, but something does not work: the reason says what */
    HTTP_STOPPING,
    HTTP_NOT_LEADING, /* serves only reads of already committed data */
};

/* The kind of address that a connection came to. */
enum http_door {
    HTTP_DOOR_BESIDE_GRPC, /* --listen */
    HTTP_DOOR_ALONE,       /* etcd's --listen-client-http-urls */
    HTTP_DOOR_PROBES,
};

#define HTTP_PROBE_CONNECTIONS 64u

/* For the client addresses.  The settings must outlive the server. */
struct http_options {
    struct usage *usage; /* outlives the server; NULL: it has its own accounts */
    uint32_t max_connections;
    size_t body_bytes, response_bytes; /* limits for all connections together */
    const struct settings *set;        /* for the accepted origins and host names */
    bool is_like_etcd;                 /* see like_etcd.c */
    bool has_http_addresses;           /* those of HTTP_DOOR_ALONE */
    bool is_for_probes;                /* private */
};

/* Starts the server in the state HTTP_STARTING. Errors: IO. */
t4_status http_start(const struct http_options *o, struct http_server **out,
                     struct error *error);
/*
 * Takes over the connection and a reference to its peer.  At the limit, it replaces
 * an idle or slow connection.  Does not block.
 */
void http_add_connection(struct http_server *s, enum http_door door, int fd,
                         struct peer *peer);
/* The callbacks for api/h2, which must stop before this server does. */
void http_over_h2(struct http_server *s, struct h2_web *out);
void http_set_state(struct http_server *s, enum http_state state, const char *reason);
/*
 * Sets the node whose metrics and alarms are shown, or NULL for none. When this returns,
 * no request uses the previous node.
 */
void http_set_service(struct http_server *s, struct service *service);
/*
 * Lets requests choose the fleet's other databases, until http_set_service(NULL).  Call it
 * before fleet_start().
 */
void http_set_fleet(struct http_server *s, struct fleet *fleet);
/* /readyz, /status and /metrics show its findings, until it is set to NULL. */
void http_set_doctor(struct http_server *s, const struct doctor *doctor);
/*
 * Adds a renderer to /metrics, up to 8 in all. render() runs on any thread, and
 * never after http_remove_metrics() has returned.
 */
typedef void http_render(void *arg, struct buffer *out);
void http_add_metrics(struct http_server *s, http_render *render, void *arg);
void http_remove_metrics(struct http_server *s, http_render *render);
/* Appends the part of /metrics that is about the process, with those renderers. */
http_render http_render_process;
/* Mounts refuse new requests from now on, and their streams are told to end. */
void http_begin_drain(struct http_server *s);
/* Cuts the requests that remain `grace_ns` after the drain began.  Before node_stop(). */
void http_finish_drain(struct http_server *s, uint64_t grace_ns);
/* Closes all connections and frees the server. Accepts NULL. */
void http_stop(struct http_server *s);

/* Version of the HTTP library, for `t4 version`. */
const char *http_library_version(void);

#endif
