/*
 * http_int.h - what the files of api/http share.
 *
 * A field without a mark belongs to the loop's thread.  [lock] is the loop's lock.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef API_HTTP_HTTP_INT_H
#define API_HTTP_HTTP_INT_H

#include <microhttpd.h>
#include <sys/queue.h>

#include "api/http/request.h"
#include "base/env/thread.h"
#include "base/memory.h"
#include "base/usage/usage.h"

#define HTTP_TEXT "text/plain; charset=utf-8"
#define HTTP_MOUNTS 16
/* Bodies and responses up to this size are always accepted. */
#define HTTP_SMALL_BYTES ((size_t)16 << 10)

/* Timeouts, in ticks of a second.  Ticks stop while the process is stalled. */
#define READ_TICKS 10u  /* for the headers, and for each HTTP_SMALL_BYTES of a body */
#define SEND_TICKS 60u  /* without progress */
#define IDLE_TICKS 120u /* between the requests of an API client */
#define PING_TICKS 15u
#define LINGER_TICKS 2u

enum http_phase {
    PHASE_READING,   /* idle, headers or a small body */
    PHASE_UPLOADING, /* a large body */
    PHASE_WAITING,   /* until the handler has output */
    PHASE_SENDING,
    PHASE_CUT, /* the transport has yet to end it */
    HTTP_PHASES
};

struct http_connection;
struct http2_stream;

/*
 * What differs between HTTP/1.1 and HTTP/2.  A transport feeds requests to receive.c, takes
 * their output, and ends each connection with http_forget().
 */
struct http_transport {
    /* Serves a new connection, or refuses it. */
    void (*start)(struct http_connection *c, bool has_room);
    /* The connection is leaving PHASE_WAITING. */
    void (*resume)(struct http_connection *c);
    /* Ends the connection soon, in a way that the client sees as a failure. */
    void (*cut)(struct http_connection *c);
};

/* Carries one request at a time: an HTTP/1.1 connection, or an HTTP/2 stream. */
struct http_connection {
    TAILQ_ENTRY(http_connection) link;
    const struct http_transport *transport; /* [const] */
    struct http_loop *loop;                 /* [const] */
    struct peer *peer;                      /* [const] */
    enum http_door door;                    /* [const] HTTP/2 exists only beside gRPC */
    struct exchange *exchange;              /* or NULL */
    enum http_phase phase;
    uint64_t since;    /* the turn in which it entered its phase */
    uint64_t deadline; /* a tick */
    bool hung_up;      /* the client will send nothing more */
    struct usage_holding held;
};
TAILQ_HEAD(http_connections, http_connection);

/* A request and its response.  Freed once the handler and the transport are done. */
struct exchange {
    struct http_request request;
    struct http_loop *loop;
    struct http_connection *connection; /* NULL once the transport is done */
    struct http_mount mount;
    char *target;
    struct http_field *fields;     /* followed by the text that the request points to */
    struct t4_slice path_selector; /* NAME in /db/NAME/, decoded */
    struct buffer body, token;
    struct usage_holding held_body;
    unsigned refusal; /* the status for a body that is being discarded */
    bool is_mounted, is_dispatched, is_closed;
    _Atomic bool client_has_gone;
    struct job job;
    http_handler *run; /* on a worker */

    STAILQ_ENTRY(exchange) link;      /* [lock] */
    bool is_listed;                   /* [lock] in the loop's `changed` */
    http_handler *next;               /* [lock] to run on the loop's thread */
    const struct http_events *events; /* [lock] */
    struct usage_holding held_stream; /* [lock] once it has events */
    struct usage_holding held_out;    /* [lock] */
    struct buffer headers;            /* [lock] name NUL value NUL ... */
    unsigned status;                  /* [lock] 0: no response yet */
    const char *ping;                 /* [lock] */
    struct buffer out;                /* [lock] */
    size_t sent;                      /* [lock] the part of `out` that has left */
    bool line_per_chunk;              /* [lock] */
    bool is_stream, is_full, is_ended, is_broken; /* [lock] */
    TAILQ_ENTRY(exchange) guest_link;             /* [lock] */
    bool is_in_guests;                            /* [lock] */
    bool is_evicted, is_overdue;                  /* [lock] its database is closing */
};
TAILQ_HEAD(guest_exchanges, exchange);
STAILQ_HEAD(exchanges, exchange);
TAILQ_HEAD(http2_streams, http2_stream);

enum http_mode { MODE_SERVING, MODE_DRAINING, MODE_CUTTING, MODE_EXITING };

/* A thread and its connections. */
struct http_loop {
    struct http_options options;   /* [const] */
    struct http_mount pages;       /* [const] gets what no mount matches */
    struct workers *workers;       /* from the first mount on */
    struct usage *own_usage;       /* [const] or NULL */
    struct usage_account *clients; /* [const] above the accounts of all of them */
    struct http1 *http1;
    struct thread thread;
    int epoll, wake;
    uint64_t tick, turn;
    struct http_connections in_phase[HTTP_PHASES]; /* oldest first */
    uint32_t n_connections, n_cut, n_exchanges;

    struct mutex lock;
    struct condition progress;             /* of seen_mode and n_mounted */
    bool is_asleep;                        /* [lock] */
    enum http_mode mode, seen_mode;        /* [lock] */
    struct http_connections arrivals;      /* [lock] */
    struct exchanges changed;              /* [lock] */
    struct http2_streams streams;          /* [lock] that http2_run() must look at */
    uint32_t n_streams;                    /* [lock] of HTTP/2, including arrivals */
    struct http_mount mounts[HTTP_MOUNTS]; /* [lock] */
    struct service *service;               /* [lock] */
    struct fleet *fleet;                   /* [lock] may be NULL */
    struct guest_exchanges guests;         /* [lock] they keep another database open */
    uint32_t n_mounted;                    /* [lock] exchanges */
    size_t out_bytes;                      /* [lock] */
};

static inline struct exchange *
exchange_of(struct http_request *r)
{
    return container_of(r, struct exchange, request);
}

/* Valid as long as the peer. */
static inline struct usage_account *
http_account_of(const struct http_loop *l, const struct peer *peer)
{
    return peer != NULL ? usage_of_connection(l->clients, peer) : NULL;
}

/* --- loop.c ------------------------------------------------------------------------- */

/* NULL: errno says why. */
struct http_loop *http_loop_start(const struct http_options *o,
                                  const struct http_mount *pages);
void http_loop_add(struct http_connection *c); /* [lock] */
void http_loop_mount(struct http_loop *l, struct service *s, const struct http_mount *m);
/* Returns once the thread has told the affected handlers. */
void http_loop_set_mode(struct http_loop *l, enum http_mode mode);
/* Waits until the mounts have no requests, or until the time `end`. */
void http_loop_wait(struct http_loop *l, uint64_t end);
void http_loop_unmount(struct http_loop *l);
void http_loop_stop(struct http_loop *l); /* NULL does nothing */
void http_loop_wake(struct http_loop *l); /* [lock] */

/* Passes the descriptor's events to http1_event(). */
bool http_loop_watch(struct http_loop *l, int operation, int fd, uint32_t events,
                     void *owner);

void http_enter_phase(struct http_connection *c, enum http_phase phase, uint32_t ticks);
void http_cut(struct http_connection *c);
void http_hang_up(struct http_connection *c);
/* Removes a connection that has no exchange.  Its transport then frees it. */
void http_forget(struct http_connection *c);

/* --- http1.c ------------------------------------------------------------------------ */

bool http1_open(struct http_loop *l);
void http1_close(struct http_loop *l);
/* Takes over the socket and a reference to the peer.  Any thread. */
void http1_add(struct http_loop *l, enum http_door door, int fd, struct peer *peer);
void http1_event(struct http_loop *l, void *owner, uint32_t events);
bool http1_has_work(const struct http_loop *l);
void http1_run(struct http_loop *l);

/* --- http2.c ------------------------------------------------------------------------ */

void http2_describe(struct http_loop *l, struct h2_web *out);
void http2_run(struct http_loop *l);

/* --- receive.c: a transport calls the first five in this order ---------------------- */

struct exchange *exchange_begin(struct http_connection *c, const char *target);
/* `headers` is name NUL value NUL ...  False: it has responded, so skip the next two. */
bool exchange_accept(struct exchange *x, const char *method, struct t4_slice headers);
void exchange_add_body(struct exchange *x, struct t4_slice bytes);
void exchange_dispatch(struct exchange *x);
/* The response is sent or abandoned.  Valid at any point. */
void exchange_complete(struct exchange *x);
/* Calls the handler, after the database has been chosen. */
void exchange_handle(struct exchange *x);
void exchange_free_body(struct exchange *x);
void exchange_free(struct exchange *x);

/* --- database.c --------------------------------------------------------------------- */

/* Chooses and wakes the database, and then refuses the request or calls exchange_handle(). */
void exchange_enter(struct exchange *x);
/* As fleet_transport.closing.  Any thread. */
void http_loop_evict(struct http_loop *l, const struct fleet_database *d,
                     bool is_overdue);

/* --- respond.c ---------------------------------------------------------------------- */

void exchange_list(struct exchange *x); /* [lock] schedules exchange_attend() */

/* [lock] The output that the transport has yet to send. */
struct t4_slice exchange_output(const struct exchange *x);
void exchange_sent(struct exchange *x, size_t n); /* [lock] */
/* Acts on whatever has changed, and runs the handler's callbacks.  May free x. */
void exchange_attend(struct exchange *x);
void exchange_ping(struct exchange *x);
/* Schedules exchange_attend(), which first runs `next` unless it is NULL.  Any thread. */
void exchange_notify(struct exchange *x, http_handler *next);
void exchange_refuse(struct exchange *x, unsigned status, const char *message);
void exchange_refuse_stopping(struct exchange *x);

/* --- fields.c, guard.c, access.c ---------------------------------------------------- */

/* Fills in the request from its target and headers.  False: a malformed escape. */
bool exchange_parse(struct exchange *x, const char *method, struct t4_slice headers);
/* Takes the first header from a list of name NUL value NUL ...  False: it is empty. */
bool next_header(struct t4_slice *list, const char **name, const char **value);
void append_header(struct buffer *list, const char *name, const char *value);

/* Checks Host and Origin.  False: it has responded. */
bool guard_admits(struct exchange *x);
/* Applies --host-whitelist to pages too.  `is_strict`: no other name is ours. */
bool guard_admits_host_like_etcd(struct exchange *x, bool is_strict);

/* --- like_etcd.c -------------------------------------------------------------------- */

/* Does the request's address have its path?  False: it has responded. */
bool like_etcd_admits(struct exchange *x);
/* The same for the caller of an API, once the request has its service. */
bool like_etcd_admits_caller(struct exchange *x);
/* Appends the text and a NUL, with a placeholder for each URL. */
void like_etcd_hide_urls(const char *text, struct buffer *out);

/*
 * If the request has a Basic password, starts a login and returns true.  Unless that
 * refuses the request, then() later runs on the loop's thread, with a token in the caller.
 */
bool access_log_in(struct service *s, struct exchange *x, http_handler *then);
/* May the caller see a page that needs a user?  False: it has responded. */
bool access_check(struct service *s, struct exchange *x, bool needs_monitor);

#endif
