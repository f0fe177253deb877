/*
 * client_int.h - what the files of api/client share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLIENT_CLIENT_INT_H
#define CLIENT_CLIENT_INT_H

#include "api/client/client.h"
#include "format/wire/failure.h"

/* The completion tag of everything except a unary call. */
struct operation {
    bool done;
    bool good;
    struct client_stream *receiver; /* set while a stream waits for a message */
};

struct client {
    struct client_queue *queue;
    struct client_options options;
    char *endpoint;
    /* Parts of `endpoint`. */
    const char *target;    /* for the core */
    const char *authority; /* host:port */
    const char *port;      /* NULL for a unix socket */
    const char *path;      /* NULL unless it is a unix socket */
    char host[256];

    char wire_text[1024]; /* of the last call that failed */

    bool uses_tls;
    struct tls_client *default_tls; /* for https:// without options.tls */
    struct tls_tunnel *tunnel;
    bool broken;           /* a call has failed: do not reuse the tunnel */
    grpc_channel *channel; /* with TLS, NULL until connected */

    bool skips_trigger_keys;
    bool logged_in;
    grpc_slice token; /* empty: none */
};

/* --- client.c ----------------------------------------------------------------------- */

grpc_completion_queue *queue_core(struct client_queue *q);
/* Waits until op->done.  False: timeout. */
bool queue_wait(struct client_queue *q, const struct operation *op, uint64_t timeout_ns);
gpr_timespec deadline_in(uint64_t timeout_ns);
/* The caller destroys the result. */
grpc_byte_buffer *pack(const void *message);
/* NULL: the bytes are malformed. */
void *unpack(grpc_byte_buffer *bytes, const ProtobufCMessageDescriptor *descriptor);
/* Fills *error from a call's status, and returns the code. */
int failure(struct client *c, bool may_write, grpc_status_code code, grpc_slice details,
            const grpc_metadata_array *trailers, struct error *error);
/* Makes *op send the client's headers.  `storage` must live as long as the call. */
void send_headers(const struct client *c, grpc_op *op,
                  grpc_metadata storage[CLIENT_HEADERS]);
/* Like client_ask(), but neither connects nor logs in. */
int ask_once(struct client *c, const char *method, const void *request,
             const ProtobufCMessageDescriptor *answer, uint64_t timeout_ns, void *out,
             struct error *error);

/* --- connection.c ------------------------------------------------------------------- */

/* The time left until `deadline`, for poll(). */
int milliseconds_until(gpr_timespec deadline);
/* Opens a non-blocking socket for plain text.  *tunnel is set if TLS carries it. */
t4_status dial(const struct client *c, bool http2, gpr_timespec deadline, int *fd,
               struct tls_tunnel **tunnel, struct error *error);
/* If the server has refused the tunnel, which may be NULL, puts the reason in *error. */
bool tunnel_refused(const struct client *c, const struct tls_tunnel *tunnel,
                    struct error *error);
t4_status needs_tls(const struct client *c, struct error *error);

/* --- login.c ------------------------------------------------------------------------ */

t4_status read_token_file(struct client *c, struct error *error);
t4_status set_token(struct client *c, const char *token, struct error *error);
/* Connects and logs in, as far as needed.  Returns a gRPC code. */
int prepare_call(struct client *c, uint64_t timeout_ns, struct error *error);
/* For a refused login.  Returns the error's status. */
t4_status hint_at_blank(const struct client *c, struct error *error);

#endif
