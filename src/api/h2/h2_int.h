/*
 * h2_int.h - what the files of api/h2 share.  README.md lists the files.
 *
 * Everything belongs to the thread that runs the loop unless a comment says otherwise.
 * Times are milliseconds on the clock of loop.now.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef API_H2_H2_INT_H
#define API_H2_H2_INT_H

#include <stdatomic.h>
#include <sys/epoll.h>
#include <sys/queue.h>
#include <sys/uio.h>

#include <nghttp2/nghttp2.h>

#include "api/h2/h2.h"
#include "base/env/defer.h"
#include "base/env/pace.h"
#include "base/env/thread.h"
#include "base/usage/overload.h"
#include "base/usage/usage.h"

#define ROUTES_MAX 128
#define QUEUES_MAX 64
#define FRAME_HEADER_BYTES 9
#define PREFIX_BYTES 5u /* before each gRPC message: compressed flag and length */
#define HEADER_BYTES_MAX 65536u
#define WINDOW_BYTES (1 << 20) /* of a connection, and of an admitted large message */
#define IN_BYTES 65536u
#define SEND_BYTES (128u * 1024) /* a send is due once this much has accumulated */
/* One more frame always fits: nghttp2 makes none with more than 16 KiB of payload. */
#define OUT_BYTES (SEND_BYTES + 32768u)

struct connection;
struct loop;
struct slot;

static inline uint32_t
get_u32be(const uint8_t *p)
{
    return (uint32_t)p[0] << 24 | (uint32_t)p[1] << 16 | (uint32_t)p[2] << 8 | p[3];
}

/* --- frames.c ------------------------------------------------------------------- */

/* Tracks frame boundaries in a connection's input. */
struct frames {
    uint32_t skip;     /* bytes left of the current frame, or of the preface */
    int32_t opened;    /* the newest stream that the client has opened */
    bool acknowledged; /* a SETTINGS ACK has arrived */
    uint8_t held[FRAME_HEADER_BYTES + 5], n_held; /* too little of a frame to judge it */
};

void frames_init(struct frames *f);
/*
 * `bytes` starts with a copy of f->held.  Calls pass() with the parts that nghttp2 should
 * see, and returns false as soon as pass() does.
 */
bool frames_pass(struct frames *f, uint8_t *bytes, size_t n,
                 bool (*pass)(void *arg, const uint8_t *bytes, size_t n), void *arg);

/* --- budget.c ------------------------------------------------------------------- */

/* Reserves memory for an incoming request.  False: the caller must refuse the call. */
bool budget_reserve(struct connection *k, size_t n);
void budget_release(struct connection *k, size_t n);
/* The call leaves its connection.  Its headers count until it is freed. */
void budget_detach(struct grpc_call *c);
/* May the client send a large message of n bytes now?  True needs budget_admitted_end(). */
bool budget_admit(struct connection *k, size_t n);
void budget_admitted_end(struct connection *k, size_t n);
/* Does the connection hold request memory that others are short of? */
bool budget_hoards(const struct connection *k);
/* Counts a change of the connection's state: session, calls and unsent bytes. */
void budget_count(struct connection *k, size_t more, size_t less);
/* Closes the largest connections until their state fits.  Not from nghttp2 callbacks. */
void budget_enforce(struct loop *l);

#define TOO_MANY_REQUESTS "etcdserver: too many requests"

/* --- allocator.c ---------------------------------------------------------------- */

nghttp2_mem allocator_open(struct connection *k);
/* After the session is deleted. */
void allocator_close(struct connection *k);
/* Like mem_alloc() and mem_free(), through the loop's cache.  Returns the block's size. */
void *allocator_take(struct loop *l, size_t n);
size_t allocator_give(struct loop *l, void *p);
void allocator_free_cache(struct loop *l);

/* --- message.c ------------------------------------------------------------------ */

/* An incoming message.  grpc_byte_buffer_destroy() on `buffer` frees all of it. */
struct incoming {
    grpc_byte_buffer buffer; /* must be first */
    uint32_t have, room, length;
    uint8_t data[];
};

/* Takes the payload of a DATA frame. */
void message_data(struct grpc_call *c, const uint8_t *bytes, size_t n);
/* Makes the next message ready if all of it has arrived.  May refuse the call. */
void message_advance(struct grpc_call *c);
/* Gives the ready message to the caller.  NULL if there is none. */
grpc_byte_buffer *message_hand_over(struct grpc_call *c);
void message_free(grpc_byte_buffer *b);
/* Admits waiting large messages, oldest first. */
void message_admit_waiting(struct connection *k);
/* Frees the call's input and ignores any more. */
void message_discard(struct grpc_call *c);

/* --- call.c --------------------------------------------------------------------- */

/* For a web request, OP_DROP means web_apply(). */
enum { OP_SEND = 1, OP_STATUS = 2, OP_RECEIVE = 4, OP_CLOSE = 8, OP_DROP = 16 };

/* Operations that api/grpc has started together. */
struct batch {
    struct batch *next; /* in loop.remote */
    struct grpc_call *call;
    void *tag;
    uint32_t ops;
    bool more; /* another message is certain to follow */
    grpc_byte_buffer *message;
    grpc_byte_buffer **in;
    int *cancelled;
    uint32_t code;
    char *text; /* percent-encoded, or NULL */
    struct h2_trailers trailers;
};

/* At most one batch of each kind is in progress on a call. */
enum { BATCH_STATUS, BATCH_SEND, BATCH_RECEIVE, BATCH_CLOSE, BATCH_DROP, BATCH_KINDS };

#define TEXT_INLINE 384
/* Other threads use only the atomic and [const] members, and `batches`. */
struct grpc_call {
    struct loop *loop;                 /* [const] */
    struct connection *connection;     /* NULL: the stream is closed */
    struct grpc_call *next, *previous; /* in the connection; `next` also links spares */
    struct grpc_call *next_waiting;    /* for a slot */
    struct h2_stream *web;             /* NULL: a gRPC call */
    int32_t id;
    uint32_t route;              /* ROUTES_MAX: an unregistered path */
    _Atomic uint32_t references; /* the stream's and api/grpc's */
    uint64_t connection_number;  /* [const] */
    struct peer *peer;           /* [const] */
    uint64_t deadline;           /* 0: none */
    bool dispatched;             /* has a slot or waits for one */
    bool accepted;               /* has a slot, so api/grpc uses its metadata */
    bool detached;               /* api/grpc has been told that the call is over */

    /* The request headers. */
    bool has_path, has_method, has_scheme, has_authority, has_type, has_regular;
    bool unary, compressed;
    uint8_t refusal;      /* the status to send once the headers end; 0: none */
    uint16_t http_status; /* of the refusal; 0: 200 */
    const char *refusal_text;
    struct t4_slice host; /* with options.keeps_host */
    grpc_metadata_array metadata;
    uint32_t header_bytes, n_path, n_text;
    uint32_t header_reserved; /* from the request budget */
    void *more_text;          /* a list of blocks that continues header_text */

    /* The request messages. */
    bool half_closed, discarding;
    bool is_unread; /* it counts in loop.unread */
    uint8_t in_prefix[PREFIX_BYTES], n_in_prefix;
    struct incoming *part, *ready;
    struct incoming *backlog; /* unparsed bytes that follow `ready` */
    uint32_t backlog_at;
    bool throttled;       /* `part` is large and waits for admission */
    uint32_t admitted;    /* its length, once admitted */
    size_t withheld;      /* parsed bytes whose window is not returned yet */
    uint64_t input_since; /* when a message last began or ended */

    /* What api/grpc waits for. */
    grpc_byte_buffer **in;
    void *receive_tag, *send_tag, *status_tag, *close_tag;
    int *cancelled;

    /* The response: the stash, then the rest of `out`, then the status. */
    bool responded, deferred, last_frame, status_due, status_sent;
    uint8_t prefix[PREFIX_BYTES]; /* serves as the stash while that is enough */
    uint8_t *stash;               /* copied messages, then the prefix of `out` */
    size_t stash_used, stash_room, stash_at;
    grpc_slice_buffer *out;
    size_t out_slice, out_at, out_left;
    uint32_t code;
    char *text;
    struct h2_trailers trailers;
    struct usage_holding headers; /* large ones, once the connection has let go */
    _Atomic bool dropped;

    /* call_new() does not clear the rest. */
    struct batch batches[BATCH_KINDS];
    char header_text[TEXT_INLINE];
};

struct grpc_call *call_new(struct connection *k, int32_t id);
/* For a write whose headers are complete.  False: too many are ahead of it. */
bool call_queue_write(struct grpc_call *c);
/* Copies header text into memory that lives as long as the call. */
char *call_keep_text(struct grpc_call *c, const uint8_t *bytes, size_t n);
/* Gives api/grpc the call or its next message, if either is due. */
void call_deliver(struct grpc_call *c);
/* Completes all that api/grpc waits for, and stops using the memory that it has lent. */
void call_detach(struct grpc_call *c);
/* The stream has closed: removes the call from its connection. */
void call_closed(struct grpc_call *c);
/* Returns all slots to api/grpc, empty. */
void slots_return(struct loop *l);
void calls_free_spares(struct loop *l);

/* For struct transport. */
void call_ref(grpc_call *c);
void call_unref(grpc_call *c);
uint64_t connection_of(grpc_call *c);
const struct peer *call_peer(grpc_call *c);
struct t4_slice call_host(grpc_call *c);
grpc_call_error request_registered_call(grpc_server *s, void *method, grpc_call **call,
                                        gpr_timespec *deadline,
                                        grpc_metadata_array *metadata,
                                        grpc_byte_buffer **payload,
                                        grpc_completion_queue *bound,
                                        grpc_completion_queue *notified, void *tag);
grpc_call_error request_call(grpc_server *s, grpc_call **call, grpc_call_details *details,
                             grpc_metadata_array *metadata, grpc_completion_queue *bound,
                             grpc_completion_queue *notified, void *tag);

/* --- answer.c ------------------------------------------------------------------- */

grpc_call_error start_batch(grpc_call *c, const grpc_op *ops, size_t n, void *tag,
                            void *reserved);
void drop_call(grpc_call *c);
/* Applies a list from loop.remote, oldest batch first. */
void answer_remote(struct batch *b);
/* Ends the call with a status, or with a reset if a message is partly sent. */
void answer_refusal(struct grpc_call *c, uint32_t code, const char *text);
/* Ends the call with RST_STREAM. */
void answer_reset(struct grpc_call *c, uint32_t error);
/* nghttp2 callback: writes one DATA frame to loop.out. */
int answer_data(nghttp2_session *session, nghttp2_frame *frame, const uint8_t *head,
                size_t length, nghttp2_data_source *source, void *user);

/* --- holes.c -------------------------------------------------------------------- */

#define HOLE_BYTES_MIN 4096u
#define HOLES_MAX (OUT_BYTES / HOLE_BYTES_MIN)

struct hole {
    uint8_t *at; /* in loop.out */
    struct iovec content;
    grpc_slice owner; /* keeps the content alive */
};

/* Notes that n bytes of the slice belong at `to`. */
void holes_add(struct loop *l, uint8_t *to, const grpc_slice *from, size_t offset,
               size_t n);
/* Describes all of loop.out, and returns the number of parts. */
size_t holes_list(struct loop *l, struct iovec parts[2 * HOLES_MAX + 1]);
/* Completes loop.out from that offset on, and releases the slices. */
void holes_close(struct loop *l, size_t from);

/* --- request.c ------------------------------------------------------------------ */

void request_header(struct grpc_call *c, const uint8_t *name, size_t n_name,
                    const uint8_t *value, size_t n_value);
/* All headers have arrived.  Refuses the call if they are invalid. */
void request_complete(struct grpc_call *c);
void request_free_metadata(grpc_metadata_array *a);
/* Is this the content type of gRPC? */
bool request_is_grpc(const uint8_t *type, size_t n);

/* --- web.c: all but the first need c->web --------------------------------------- */

/* The request may not be a gRPC call, so all its headers are needed. */
void web_open(struct grpc_call *c);
void web_header(struct grpc_call *c, struct t4_slice name, struct t4_slice value);
/* All headers have arrived.  False: it is a gRPC call after all, and c->web is NULL. */
bool web_begin(struct grpc_call *c);
void web_data(struct grpc_call *c, const uint8_t *bytes, size_t n);
void web_half_closed(struct grpc_call *c);
/* Does what the web server has asked for. */
void web_apply(struct grpc_call *c);
void web_check_deadline(struct grpc_call *c);
void web_closed(struct grpc_call *c);
/* Any thread. */
void web_free(struct grpc_call *c);

/* --- session.c ------------------------------------------------------------------ */

nghttp2_session_callbacks *session_callbacks(void);
nghttp2_option *session_option(void);
bool session_start(struct connection *k);
/* Sends the delayed reply to a bandwidth probe, if there is one. */
void session_answer_probe(struct connection *k);

/* --- connection.c --------------------------------------------------------------- */

enum connection_state {
    CONNECTION_OPEN,
    CONNECTION_LINGERING, /* everything is sent; waits for the client to read it */
    CONNECTION_DEAD,      /* freed once no epoll event can refer to it */
};

struct connection {
    struct loop *loop;
    struct connection *next, *previous, *next_dirty;
    TAILQ_ENTRY(connection) queue_link, timed_link;
    bool is_timed;
    uint64_t number;
    int fd;
    struct peer *peer;
    struct tls_session *tls; /* NULL: plain text */
    enum connection_state state;
    bool dirty, queued, wants_out;
    bool refusing; /* the final GOAWAY is submitted: new streams are ignored */
    bool closing;  /* closes once its output is sent */
    bool hangs_up; /* closes once n_web is 0 */
    bool out_of_memory;
    bool owes_table_size; /* the next header block must confirm the client's setting */
    nghttp2_session *session;
    uint8_t *arena; /* see allocator.c */
    size_t arena_used;
    uint32_t n_admitted, n_throttled; /* large messages */
    bool admission_due;
    size_t memory, request_memory; /* see budget.c */
    struct usage_holding requests;
    struct grpc_call *calls;
    uint32_t n_web;    /* requests that the web server has */
    uint64_t idle_due; /* some time after the last of them; 0: none */
    struct frames frames;
    uint64_t expires;    /* timeout of the greeting or of closing; 0: none */
    uint64_t goaway_due; /* of the final GOAWAY, once the first is out; else 0 */
    uint64_t last_read;
    uint64_t ping_sent;
    uint64_t ping_received; /* 0: none since the last response */
    uint32_t strikes;       /* pings that came too early */
    uint64_t probe_due;     /* of the delayed reply to a bandwidth probe; 0: none */
    size_t probe_bytes;     /* of responses since the last such reply */
    bool is_quiet;          /* that reply came after few of them */
    uint64_t resets_paid;   /* see on_reset() */
    uint8_t *pending;       /* bytes that the socket did not take */
    size_t pending_at, pending_length;
    uint64_t served;        /* see share.c */
    uint32_t n_unread;      /* its part of loop.unread */
    uint32_t message_bytes; /* of the last request message, or piece of a body */
};

void connection_begin(struct connection *k);
/* Reads up to `most` bytes, and returns their number. */
size_t connection_readable(struct connection *k, size_t most);
void connection_writable(struct connection *k);
/* Schedules a flush for the end of the turn. */
void connection_dirty(struct connection *k);
/*
 * Schedules a flush for a stream's message.  Each turn does only a few of these, so that
 * requests do not wait while an event goes to thousands of connections.
 */
void connection_queue(struct connection *k);
void connection_flush(struct connection *k);
/* Sends what is ready, then closes. */
void connection_close(struct connection *k);
/* Closes at once.  Not from nghttp2 callbacks. */
void connection_end(struct connection *k);
void connection_free(struct connection *k);
/* Counts and logs why the server is about to close the connection. */
void connection_blame(struct connection *k, enum metric reason, const char *text);

/* --- share.c -------------------------------------------------------------------- */

#define SHARE_ACCOUNTS 16u

/* The accounts are only compared, so they need no references. */
struct share {
    bool is_shared;  /* in this turn */
    bool is_flooded; /* a hosted database has used up its part of this turn */
    uint64_t until;
    const struct usage_account *last; /* whose input was read last */
    uint64_t n_served;
    uint32_t n_accounts;
    struct {
        const struct usage_account *account;
        uint32_t cost;
    } accounts[SHARE_ACCOUNTS]; /* served since the last poll */
};

/* Before each poll. */
void share_end_turn(struct loop *l);
/* After each poll.  May reorder loop.ready. */
void share_begin_turn(struct loop *l);
/* Handles epoll's events, unless the account has had its part.  Returns the bytes read. */
size_t share_serve(struct connection *k, uint32_t events);

/* --- goaway.c ------------------------------------------------------------------- */

#define GOAWAY_PING "t4 stops" /* the 8 bytes of the PING between the two GOAWAYs */

/* Sends the first GOAWAY of a graceful stop. */
void goaway_announce(struct connection *k);
/* Sends the GOAWAY that names the last accepted stream. */
void goaway_final(struct connection *k, uint32_t error, const char *debug);
/* The stop no longer waits for this connection. */
void goaway_settle(struct connection *k);
/* See hang_up() in struct transport. */
void goaway_hang_up(struct connection *k, bool answered);

/* --- timers.c ------------------------------------------------------------------- */

/* Makes sure that the connection's timers run at `when` or soon after. */
void timers_schedule(struct connection *k, uint64_t when);
/* Has the time come?  If not, schedules the timers for it.  0 means never. */
bool timers_is_due(struct connection *k, uint64_t when);
void timers_forget(struct connection *k);
/* Runs those of all connections soon. */
void timers_hurry(struct loop *l);
void timers_run(struct loop *l);

/* --- loop.c --------------------------------------------------------------------- */

/* Matches the calls of one route with slots.  One of the two lists is empty. */
struct matcher {
    struct slot *slots;
    struct grpc_call *waiting, **waiting_tail;
};

/* What other threads ask of a loop during a stop, in this order. */
enum {
    COMMAND_DRAIN = 1,
    COMMAND_HANG_UP = 2,
    COMMAND_ANSWERED = 4, /* the argument of COMMAND_HANG_UP */
    COMMAND_STOP = 8,
    COMMAND_CANCEL = 16,
    COMMAND_EXIT = 32,
};

#define READY_MAX 256
#define CACHE_CLASSES 52

/* This transport's grpc_completion_queue. */
struct loop {
    struct grpc_server *server;
    uint32_t number;
    grpc_event *events; /* a ring; `room` is a power of two */
    uint32_t first, n, room;
    uint64_t now, timers_due, timers_ran, sweep_due;
    uint64_t blamed; /* when the log last named a client; 0: never */
    int epoll, wake;
    struct epoll_event ready[READY_MAX];
    int ready_at, n_ready;
    struct share share;
    struct pace pace;                          /* of the polling thread */
    uint64_t responses, alert_until, pause_ns; /* see handle_and_adapt() */
    uint32_t busy_turns;                       /* since the sockets were last polled */

    /* For other threads. */
    _Atomic bool sleeping;
    _Atomic(struct batch *) remote; /* newest first */
    _Atomic uint32_t n_posting;     /* threads inside loop_post() */
    struct deferred deliver;        /* sends what a thread has posted */
    struct mutex loan;              /* held by a thread that borrows the loop */
    bool vacant;                    /* [loan] the polling thread waits for the sockets */
    struct {
        struct deputy calls;
        struct thread thread;
        int epoll;
        bool started;
        _Atomic bool on_duty; /* the polling thread waits for the disk */
    } deputy;
    struct mutex lock;
    struct connection *newcomers; /* [lock] */
    uint32_t commands;            /* [lock] */
    _Atomic bool signalled;       /* there are newcomers or commands */
    void *drain_tag;              /* set before COMMAND_DRAIN */

    bool draining, stopping, quiet, exiting;
    uint32_t n_announced; /* connections between their two GOAWAYs */
    struct matcher matchers[ROUTES_MAX + 1];
    struct connection *connections, *dirty, *dead;
    TAILQ_HEAD(connection_list, connection) queued; /* see connection_queue() */
    struct connection_list timed;                   /* see timers.c */
    size_t memory, memory_max, connection_max;      /* connection state; see budget.c */
    struct {
        void *first;
        size_t bytes;
    } cache[CACHE_CLASSES]; /* free blocks: see allocator.c */
    struct grpc_call *spare;
    uint32_t n_spare;
    struct overload unread; /* writes whose message has not arrived */
    struct slot *spare_slots;
    size_t unflushed; /* bytes of responses since the last flush */
    size_t out_length, n_holes;
    struct hole hole[HOLES_MAX];
    struct tls_wire wire;
    uint8_t in[IN_BYTES], out[OUT_BYTES];
};

extern _Thread_local struct loop *loop_here; /* the loop that this thread runs */

struct loop *loop_new(void);
void loop_free(struct loop *l);
/* Queues an event for api/grpc. */
void loop_complete(struct loop *l, void *tag, bool ok);
/* The same unless *tag is NULL.  Clears *tag. */
void loop_complete_once(struct loop *l, void **tag, bool ok);
grpc_event loop_next(grpc_completion_queue *q, gpr_timespec deadline, void *reserved);
/* Takes one turn without sleeping, and runs the handlers. */
void loop_step(struct loop *l);
/* True: nothing is left to do, and any new work makes loop.epoll readable. */
bool loop_may_rest(struct loop *l);
/* The milliseconds until the timers are due, up to `most`. */
int loop_timeout(const struct loop *l, uint32_t most);

/* Any thread. */
void loop_add(struct loop *l, struct connection *k);
void loop_command(struct loop *l, uint32_t commands);
void loop_post(struct loop *l, struct batch *b);

/* --- deputy.c ------------------------------------------------------------------- */

/* If this fails, the polling thread never waits for the disk. */
void deputy_start(struct loop *l);
void deputy_stop(struct loop *l);

/* --- server.c ------------------------------------------------------------------- */

struct route {
    const char *path;
    size_t length;
    bool unary; /* the call is dispatched with its only message */
    bool is_write;
    bool is_large;
};

/* [const after start], except for the atomic members. */
struct grpc_server {
    struct h2_options options;
    struct h2_web web;
    struct route routes[ROUTES_MAX];
    uint32_t n_routes;
    struct loop *loops[QUEUES_MAX];
    uint32_t n_loops;
    _Atomic uint64_t next_number;  /* for a new connection */
    _Atomic uint32_t n_busy;       /* loops that still have connections during a stop */
    _Atomic uint32_t n_references; /* one per loop, and the server's own */
    void *shut_tag;                /* set before COMMAND_STOP */
    struct usage *own_usage;       /* or NULL */
    _Atomic uint64_t admitted;     /* announced bytes of admitted large messages */
    nghttp2_session_callbacks *callbacks;
    nghttp2_option *option;
};

static inline struct usage_account *
connection_account(const struct connection *k)
{
    return usage_of_connection(k->loop->server->options.clients, k->peer);
}

#endif
