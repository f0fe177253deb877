/*
 * h2.h - a gRPC server transport on libnghttp2, in place of gRPC's C core.
 *
 * struct transport lists the functions of the core that api/grpc uses, with the core's
 * signatures and guarantees.  The handlers therefore run unchanged on either transport.
 * Slices, buffers and metadata keep the core's types.
 *
 * Threads: one thread at a time does all the work for a queue's connections.
 * Any thread may add connections, stop the server and operate on calls.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef API_H2_H2_H
#define API_H2_H2_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <grpc/byte_buffer.h>
#include <grpc/grpc.h>
#include <grpc/grpc_posix.h>

#include "api/h2/web.h"
#include "api/tls/tls.h"
#include "base/metrics.h"

struct usage_account;

#define H2_LIMIT_TRAILER "t4-limit"
#define H2_CAUSE_TRAILER "t4-cause"

/* The only trailers that can be sent besides the status.  Each is a static string, or NULL. */
struct h2_trailers {
    const char *limit, *cause;
};

struct h2_trailers h2_trailers_of(const grpc_op *status);

/* In the order of use.  <grpc/grpc.h> documents the functions that have no comment. */
struct transport {
    grpc_completion_queue *(*queue_create)(void *reserved);
    void (*register_queue)(grpc_server *s, grpc_completion_queue *q, void *reserved);
    void *(*register_method)(grpc_server *s, const char *path, const char *host,
                             grpc_server_register_method_payload_handling payload,
                             uint32_t flags);
    void (*start)(grpc_server *s);
    void (*connect)(grpc_server *s, int fd, grpc_server_credentials *credentials,
                    const char *listener); /* as in struct peer_origin */
    grpc_call_error (*request_registered_call)(
        grpc_server *s, void *method, grpc_call **call, gpr_timespec *deadline,
        grpc_metadata_array *metadata, grpc_byte_buffer **payload,
        grpc_completion_queue *bound, grpc_completion_queue *notified, void *tag);
    grpc_call_error (*request_call)(grpc_server *s, grpc_call **call,
                                    grpc_call_details *details,
                                    grpc_metadata_array *metadata,
                                    grpc_completion_queue *bound,
                                    grpc_completion_queue *notified, void *tag);
    grpc_event (*queue_next)(grpc_completion_queue *q, gpr_timespec deadline,
                             void *reserved);
    grpc_call_error (*start_batch)(grpc_call *c, const grpc_op *ops, size_t n, void *tag,
                                   void *reserved);
    /* Frees a received message.  [poller] */
    void (*free_message)(grpc_byte_buffer *b);
    /* Frees the array of a call's metadata.  [poller] */
    void (*free_metadata)(grpc_metadata_array *a);
    /* Once a send has completed, the transport no longer refers to the message's bytes. */
    bool copies_messages;
    void (*call_ref)(grpc_call *c);
    void (*call_unref)(grpc_call *c);
    /* Identifies the call's connection for as long as the call is held. */
    uint64_t (*connection_of)(grpc_call *c);
    /* The client.  Valid while the call is held. */
    const struct peer *(*peer_of)(grpc_call *c);
    /* Its :authority, if the server keeps that.  The core has no such function. */
    struct t4_slice (*host_of)(grpc_call *c);
    /* Ends a call whose client does not read the response.  The client sees code 8. */
    void (*drop)(grpc_call *c);
    /*
     * Tells the queue's clients to start no more calls (GOAWAY).  `tag` completes once
     * the queue accepts none.  The core has neither this function nor hang_up().
     */
    void (*drain)(grpc_completion_queue *q, void *tag);
    /*
     * Sends the finished responses and closes all connections.  `answered` means that no
     * handler has acted on the remaining calls, so their clients may safely retry them.
     * A connection with web requests stays until they end, or until cancel_all_calls().
     */
    void (*hang_up)(grpc_server *s, bool answered);
    void (*shutdown)(grpc_server *s, grpc_completion_queue *q, void *tag);
    void (*cancel_all_calls)(grpc_server *s);
    void (*queue_shutdown)(grpc_completion_queue *q);
    void (*server_destroy)(grpc_server *s);
    void (*queue_destroy)(grpc_completion_queue *q);
};

extern const struct transport h2_transport;

struct h2_options {
    uint32_t max_message_bytes;
    const char *large_path; /* a method with its own limit; may be NULL */
    uint32_t large_message_bytes;
    uint32_t max_streams;  /* per connection */
    uint64_t memory_bytes; /* half for incoming requests, half for connection state */
    /* Its USAGE_REQUEST_MEMORY is that first half.  NULL: the server has its own accounts. */
    struct usage_account *clients;
    uint64_t keepalive_min_ms;
    uint64_t keepalive_interval_ms; /* 0: the server does not ping */
    uint64_t keepalive_timeout_ms;
    bool permit_without_stream;
    bool keeps_host; /* for host_of() */
    /* The methods that an overload refuses, with status 8 and this text.  NULL: none. */
    bool (*is_write)(const char *path);
    const char *overload_text;
    uint64_t max_pending_writes;
    struct metrics *metrics;
    /*
     * If set, the transport calls this for each event, and queue_next() returns none.
     * While the polling thread sleeps, the call may come from a thread that has posted a
     * response.  A queue's events never run concurrently.
     */
    void (*handle)(void *tag, bool ok);
};

/* Like connect(), after a TLS handshake.  Takes over the session.  Any thread. */
void h2_connect_tls(grpc_server *s, int fd, struct tls_session *session);

/* Before the first connection.  Without this, every request counts as a gRPC call. */
void h2_serve_web(grpc_server *s, const struct h2_web *web);

/* The server is freed once it and all its queues are destroyed. */
grpc_server *h2_server_create(const struct h2_options *o);

#endif
