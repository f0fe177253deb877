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

#define HTTP_TEXT "text/plain; charset=utf-8"
#define HTTP_MOUNTS 16
#define HTTP_HOSTS 1024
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
    PHASE_WAITING,   /* suspended until the handler has output */
    PHASE_SENDING,
    PHASE_CUT, /* the library has yet to notice */
    HTTP_PHASES
};

/*
 * An instance of the library.  Each resume scans all of its suspended connections, so a
 * loop starts more instances as connections grow.
 */
#define HTTP_SHARDS 16
#define SHARD_DESCRIPTORS 512 /* consecutive ones share a shard */
struct http_shard {
    struct MHD_Daemon *daemon; /* NULL until it is needed */
    bool has_work;
};

struct http_connection {
    TAILQ_ENTRY(http_connection) link;
    struct http_loop *loop;
    struct MHD_Connection *library; /* NULL while it lingers */
    struct peer *peer;
    struct exchange *exchange; /* or NULL */
    int fd;
    enum http_phase phase;
    uint64_t since;    /* the turn in which it entered its phase */
    uint64_t deadline; /* a tick */
    bool hung_up;      /* the client will send nothing more */
    bool lingers;      /* we responded without reading the body */
};
TAILQ_HEAD(http_connections, http_connection);

/* A request and its response.  Freed once both the handler and the library are done. */
struct exchange {
    struct http_request request;
    struct http_loop *loop;
    struct http_connection *connection; /* NULL once the library is done */
    struct http_mount mount;
    char *target;
    struct http_field *fields; /* followed by the text that the request points to */
    struct buffer body, token;
    unsigned refusal; /* the status for a body that is being discarded */
    bool is_mounted, is_dispatched, is_closed;
    _Atomic bool client_has_gone;
    struct job job;
    http_handler *run; /* on a worker */

    STAILQ_ENTRY(exchange) link;      /* [lock] */
    bool is_listed;                   /* [lock] in the loop's `changed` */
    http_handler *next;               /* [lock] to run on the loop's thread */
    const struct http_events *events; /* [lock] */
    uint32_t *host_streams;           /* its counter in the loop, once it has events */
    struct buffer headers;            /* [lock] name NUL value NUL ... */
    unsigned status;                  /* [lock] 0: no response yet */
    const char *ping;                 /* [lock] */
    struct buffer out;                /* [lock] */
    size_t sent;                      /* [lock] the part of `out` that the library has */
    bool line_per_chunk;              /* [lock] */
    bool is_stream, is_full, is_ended, is_broken; /* [lock] */
};
STAILQ_HEAD(exchanges, exchange);

enum http_mode { MODE_SERVING, MODE_DRAINING, MODE_CUTTING, MODE_EXITING };

/* A thread and its connections. */
struct http_loop {
    struct http_options options; /* [const] */
    struct http_mount pages;     /* [const] gets what no mount matches */
    struct workers *workers;     /* from the first mount on */
    struct http_shard shards[HTTP_SHARDS];
    struct thread thread;
    int epoll, wake;
    uint64_t tick, turn;
    struct http_connections in_phase[HTTP_PHASES]; /* oldest first */
    struct http_connection *starting;
    uint32_t n_connections, n_cut, n_exchanges;
    _Atomic size_t body_bytes;
    _Atomic uint32_t n_jobs;

    struct mutex lock;
    struct condition progress;             /* of seen_mode and n_mounted */
    bool is_asleep;                        /* [lock] */
    enum http_mode mode, seen_mode;        /* [lock] */
    struct http_connections arrivals;      /* [lock] */
    struct exchanges changed;              /* [lock] */
    struct http_mount mounts[HTTP_MOUNTS]; /* [lock] */
    struct service *service;               /* [lock] */
    uint32_t n_mounted, n_subscribed;      /* [lock] exchanges */
    uint32_t host_streams[HTTP_HOSTS];     /* [lock] subscribed, by hash of the host */
    size_t out_bytes;                      /* [lock] */
};

static inline uint64_t
http_now_ns(void)
{
    return env_posix()->boot_ns(env_posix()->state);
}

static inline struct exchange *
exchange_of(struct http_request *r)
{
    return container_of(r, struct exchange, request);
}

/* --- loop.c ------------------------------------------------------------------------- */

/* NULL: errno says why. */
struct http_loop *http_loop_start(const struct http_options *o,
                                  const struct http_mount *pages);
void http_loop_add(struct http_loop *l, int fd, struct peer *peer);
void http_loop_mount(struct http_loop *l, struct service *s, const struct http_mount *m);
/* Returns once the thread has told the affected handlers. */
void http_loop_set_mode(struct http_loop *l, enum http_mode mode);
/* Waits until the mounts have no requests, or until the time `end`. */
void http_loop_wait(struct http_loop *l, uint64_t end);
void http_loop_unmount(struct http_loop *l);
void http_loop_stop(struct http_loop *l); /* NULL does nothing */
void http_loop_wake(struct http_loop *l); /* [lock] */

/* Also suspends and resumes the connection.  Only a library callback may suspend. */
void http_enter_phase(struct http_connection *c, enum http_phase phase, uint32_t ticks);

/* --- receive.c: the library's callbacks --------------------------------------------- */

void *exchange_begin(void *loop, const char *target, struct MHD_Connection *library);
enum MHD_Result exchange_continue(void *loop, struct MHD_Connection *library,
                                  const char *url, const char *method,
                                  const char *version, const char *data, size_t *n,
                                  void **exchange);
void exchange_completed(void *loop, struct MHD_Connection *library, void **exchange,
                        enum MHD_RequestTerminationCode why);
void exchange_free_body(struct exchange *x);
void exchange_free(struct exchange *x);

/* --- respond.c ---------------------------------------------------------------------- */

/* Gives the response to the library, or suspends the connection until there is one. */
enum MHD_Result exchange_send(struct exchange *x);
/* Acts on whatever has changed, and runs the handler's callbacks.  May free x. */
void exchange_attend(struct exchange *x);
void exchange_ping(struct exchange *x);
/* Schedules exchange_attend(), which first runs `next` unless it is NULL.  Any thread. */
void exchange_notify(struct exchange *x, http_handler *next);
void exchange_refuse(struct exchange *x, unsigned status, const char *message);
void exchange_refuse_stopping(struct exchange *x);

/* --- fields.c, guard.c, access.c ---------------------------------------------------- */

/* Fills in the request from its target and headers.  False: a malformed escape. */
bool exchange_parse(struct exchange *x, const char *method);

/* Checks Host and Origin.  False: it has responded. */
bool guard_admits(struct exchange *x);

/*
 * If the request has a Basic password, starts a login and returns true.  Unless that
 * refuses the request, then() later runs on the loop's thread, with a token in the caller.
 */
bool access_log_in(struct service *s, struct exchange *x, http_handler *then);
/* May the caller see a page that needs a user?  False: it has responded. */
bool access_check(struct service *s, struct exchange *x);

#endif
