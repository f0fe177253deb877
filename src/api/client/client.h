/*
 * client.h - a client of the etcd v3 API, on gRPC's C core and protobuf-c.
 *
 * Responses arrive on a queue, which any number of connections, calls and streams can
 * share.  A queue and everything on it belong to one thread.
 *
 * Functions that return an int return a gRPC status code, where 0 is OK.  On failure,
 * *error has the text and the closest T4_E_* status.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLIENT_CLIENT_H
#define CLIENT_CLIENT_H

#include <grpc/grpc.h>
#include <protobuf-c/protobuf-c.h>
#include <stdbool.h>

#include "api/tls/tls.h"
#include "base/buffer.h"
#include "base/error.h"
#include "pb/t4pb/server.pb-c.h"

struct client_queue;
struct client;
struct client_stream;

struct client_queue *client_queue_new(void);
void client_queue_free(struct client_queue *q); /* after all its clients */

/* --- connections -------------------------------------------------------------------- */

/* The default of --listen.  This layer cannot read settings.tbl; 553_man.t compares the two. */
#define CLIENT_DEFAULT_ENDPOINT "127.0.0.1:3379"

/* All zeros is valid.  What the members point to must outlive the client. */
struct client_options {
    /*
     * After this much silence during a call, the client pings the server and expects a
     * reply within the timeout.  Servers disconnect clients that ping more often than
     * CLIENT_KEEPALIVE_MIN_NS, so that is the minimum.  0: no pings.
     */
    uint64_t keepalive_time_ns, keepalive_timeout_ns;
    uint64_t setup_timeout_ns; /* for connecting and logging in before a stream; 0: 5 s */
    int64_t max_send_bytes, max_receive_bytes; /* per message; 0: no limit */
    /* With it, a bare host:port uses TLS.  Without it, https:// trusts the system's CAs. */
    struct tls_client *tls;
    const char *user, *password;  /* log in before the first call */
    const char *token;            /* or send this token, and never renew it */
    const char *token_file;       /* or send its content, and read it again if refused */
    const char *via;              /* the t4-via header, which the history records */
    const _Atomic bool *stopping; /* NULL, or ends the wait for a name server */
    /* The headers t4-database and t4-branch, or NULL.  etcd ignores them. */
    const char *database, *branch;
    const char *flag_prefix; /* as in tls_client_options */
    /* NULL, or lets client_make() refuse an endpoint that must not get these credentials. */
    t4_status (*check_endpoint)(const void *arg, const char *endpoint,
                                struct error *error);
    const void *check_arg;
};
#define CLIENT_KEEPALIVE_MIN_NS UINT64_C(10000000000)

/*
 * `endpoint` is host:port, optionally after http:// or https://, or unix:PATH, or
 * unixs:PATH.  `options` may be NULL.  The first call connects.  INVALID: bad endpoint.
 */
t4_status client_make(struct client_queue *q, const char *endpoint,
                      const struct client_options *options, struct client **out,
                      struct error *error);
void client_free(struct client *c);                  /* after all its calls and streams */
const char *client_endpoint(const struct client *c); /* as given */
/* For later calls.  The name must outlive the client. */
void client_select_database(struct client *c, const char *name);
/* Later ranges leave out the keys that triggers maintain.  etcd has none. */
void client_skip_trigger_keys(struct client *c);
/* Most likely a slip: cmd.exe's "echo secret > file" writes one. */
bool password_has_outer_blank(const char *password);
/* Connects, unless the connection is up.  DENIED: TLS failed, and will fail again. */
t4_status client_connect(struct client *c, uint64_t timeout_ns, struct error *error);

/* --- one call at a time ------------------------------------------------------------- */

#define CLIENT_FOREVER UINT64_MAX /* a timeout */
#define CLIENT_TIMEOUT 4          /* gRPC's DEADLINE_EXCEEDED */

/*
 * Sends `request` to `method` ("/etcdserverpb.KV/Range") and waits for a response of type
 * `answer`.  Free *out with protobuf_c_message_free_unpacked(*out, NULL).
 *
 * If `answer` is NULL, the caller encodes and decodes: `request` is a struct t4_slice, and
 * the response is appended to `out`, a struct buffer.
 */
int client_ask(struct client *c, const char *method, const void *request,
               const ProtobufCMessageDescriptor *answer, uint64_t timeout_ns, void *out,
               struct error *error);

/*
 * Asks which database and branch the server serves.  Any user may.  Free *out as above.
 * etcd returns CLIENT_UNIMPLEMENTED.
 */
#define CLIENT_UNIMPLEMENTED 12
#define NOT_OUR_SERVER "etcd, or an older t4" /* what answers like that */
int client_describe(struct client *c, uint64_t timeout_ns, T4__V1__DescribeResponse **out,
                    struct error *error);

/*
 * The server has refused a request with `reason`.  Returns true if the token was the
 * problem and the caller should retry; the next call or stream then logs in again.
 * *retries counts consecutive refusals, and limits them.
 */
bool client_renew_token(struct client *c, const char *reason, unsigned *retries);
/* True if this refusal is about a missing or outdated token. */
bool client_needs_login(const char *reason);

/*
 * Appends the body of an HTTP page of at most 64 KiB.  INVALID: the response is not from
 * a t4 server.  DENIED; UNAVAILABLE.
 */
t4_status client_get_page(struct client *c, const char *path, struct buffer *body,
                          struct error *error);

/* --- streams ------------------------------------------------------------------------ */

int client_stream_open(struct client *c, const char *method, uint64_t timeout_ns,
                       struct client_stream **out, struct error *error);
int client_stream_send(struct client_stream *s, const void *request, struct error *error);
/* Half-closes the stream. */
int client_stream_send_end(struct client_stream *s, struct error *error);
/*
 * Receives the next message.  0 with *out NULL: the server has ended the stream normally.
 * CLIENT_TIMEOUT: nothing has arrived yet; try again unless client_stream_ended().
 */
int client_stream_receive(struct client_stream *s,
                          const ProtobufCMessageDescriptor *answer, uint64_t timeout_ns,
                          void *out, struct error *error);
bool client_stream_ended(const struct client_stream *s);
void client_stream_close(struct client_stream *s); /* cancels it; NULL does nothing */

/*
 * For many streams at once.  After client_stream_ask(), the queue returns the stream once,
 * when it has a message or has ended.  NULL: timeout.  Wait for nothing else in between,
 * or the stream's event is lost.
 */
void client_stream_ask(struct client_stream *s);
struct client_stream *client_queue_next_stream(struct client_queue *q,
                                               uint64_t timeout_ns);
/* The raw message, which the caller destroys.  NULL: the stream has ended. */
grpc_byte_buffer *client_stream_take(struct client_stream *s);

/* --- many calls at once, after client_connect(); these do not log in ---------------- */

#define CLIENT_HEADERS 5

/* The caller provides the memory, and keeps it until client_call_end(). */
struct client_call {
    void *tag; /* for the caller */
    int code;  /* set on completion */
    grpc_byte_buffer *answer;
    /* private */
    bool done;
    struct client *client;
    grpc_call *call;
    grpc_byte_buffer *request;
    grpc_metadata headers[CLIENT_HEADERS];
    grpc_metadata_array initial, trailing;
    grpc_status_code status;
    grpc_slice details;
    const char *error_text;
};

/* The core's handle for a method.  Valid until the client connects again. */
void *client_method(struct client *c, const char *method);
void client_call_start(struct client *c, void *method, struct t4_slice message,
                       uint64_t timeout_ns, struct client_call *call);
/* The next completed call, or NULL on timeout.  Another thread may start calls meanwhile. */
struct client_call *client_queue_next(struct client_queue *q, uint64_t timeout_ns);
/* Returns the call's code, and fills *error if it has failed. */
int client_call_code(const struct client_call *call, struct error *error);
/* The client's newest error as the server sent it, before its hint was split off. */
const char *client_wire_text(const struct client *c, const struct error *error);
/* Appends the response of a call that has succeeded.  False: there is none. */
bool client_call_response(const struct client_call *call, struct buffer *out);
/* Makes the call complete soon.  The queue still returns it. */
void client_call_cancel(struct client_call *call);
void client_call_end(struct client_call *call);

#endif
