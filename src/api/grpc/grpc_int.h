/*
 * grpc_int.h - what the files of api/grpc share.
 *
 *   server.c     the server's life: polling threads, connections, stop; the core's log
 *   transport.c  which transport carries the calls: gRPC's core, or api/h2
 *   methods.c    the table of methods
 *   call.c       unary calls: request slots, guards, answers
 *   database.c   which database a call is for; the streams of each database
 *   admit.c      charges calls and streams to their accounts
 *   answers.c    limits the memory of responses that clients have not read
 *   decode.c     bytes -> protobuf-c message -> struct *_request; metadata
 *   message.c    bytes out of and into the core's buffers, without copying what is large
 *   unary.c      KV, Lease, Maintenance, Cluster: from a message to the service
 *   auth.c       Auth
 *   branch.c     t4.v1.Branch
 *   catalog.c    t4.v1.Database
 *   mirror.c     t4.v1.Mirror
 *   quota.c      t4.v1.Quota
 *   usage.c      the Usage service
 *   script.c     t4.v1.Script
 *   store.c      t4.v1.Store
 *   forward.c    calls that a follower forwards to the leader
 *   gateway.c    etcd's JSON gateway, with gateway_http.c and gateway_paths.c
 *   counts.c     calls counted by method, status and client, for /metrics
 *   snapshot.c   the Snapshot stream
 *   unknown.c    unknown methods
 *   stream.c     what streams have in common
 *   watch.c      the Watch stream         keepalive.c   the LeaseKeepAlive stream
 *   range_stream.c  RangeStream           health.c      the health service
 *   contest.c    the Lock and Election services
 *
 * Locks, in this order: grpc_api.lock, then a stream kind's own lock, then stream.lock.  None
 * is held while the node, the hub or a worker is called, except watch_call.lock (watch.c).
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef API_GRPC_GRPC_INT_H
#define API_GRPC_GRPC_INT_H

#include <stdatomic.h>
#include <sys/queue.h>

#include <grpc/byte_buffer.h>
#include <grpc/grpc.h>
#include <grpc/slice.h>
#include <grpc/slice_buffer.h>
#include <protobuf-c/protobuf-c.h>

#include "api/core/library.h"
#include "api/grpc/grpc.h"
#include "api/h2/h2.h"
#include "base/env/thread.h"
#include "base/metrics.h"
#include "base/usage/usage.h"
#include "base/usage/workers.h"
#include "data/txn/request.h"
#include "fleet/select.h"
#include "format/wire/encode.h"
#include "format/wire/etcd_error.h"
#include "node/node.h"
#include "service/forward.h"
#include "service/service.h"

/* As in etcd, a gRPC message may exceed the request limit by this much. */
#define RECEIVE_OVERHEAD (512u * 1024)
/* A transaction, with its nested lists, may have max_txn_ops times this many items. */
#define TXN_ITEMS_PER_OP 64u
/* The field limit for other messages. The largest real one has 13. */
#define FLAT_ITEMS_MAX 1024u

/* --- completion queue ------------------------------------------------------------------- */

/* The tag of an event, embedded in the object that the event concerns. */
struct tag {
    void (*run)(struct tag *tag, bool ok);
};

struct call;
struct method;
struct stream;
#define METHODS_MAX 128

/* --- counts.c ------------------------------------------------------------------------------ */

#define STATUS_CODES 17
#define HANDLING_BUCKETS 11
#define VERSIONS_MAX 16
#define VERSION_BYTES 24
#define VERSION_OTHER "other"

/* Counters for one method on one queue. Only the queue's poller writes them. */
struct method_counts {
    _Atomic uint64_t started, received, sent, handled[STATUS_CODES];
    _Atomic uint64_t bucket[HANDLING_BUCKETS + 1], sum_ns; /* with --metrics=extensive */
    uint32_t n_begun; /* for metric_sample(); per method, as clients often alternate */
};

struct version_count {
    char name[VERSION_BYTES];
    _Atomic uint64_t n[2]; /* unary calls, streams */
};

/* Adds to a count that only the calling thread writes. */
static inline void
count(_Atomic uint64_t *n, uint64_t more)
{
    atomic_store_explicit(n, atomic_load_explicit(n, memory_order_relaxed) + more,
                          memory_order_relaxed);
}

/* A completion queue and the one thread that polls it. */
struct queue {
    struct grpc_api *api;
    const struct transport *transport;
    grpc_completion_queue *core;
    struct thread thread;
    uint32_t n_slots;           /* [poller] waiting in the core; 0 only after shutdown */
    uint32_t n_calls;           /* [poller] unary calls in progress */
    _Atomic uint32_t n_serving; /* the calls that shutdown waits for */
    struct call *spare;         /* [poller] */
    uint32_t n_spare;           /* [poller] */
    struct method_counts counts[METHODS_MAX];    /* [written by the poller] ... */
    _Atomic uint64_t received_bytes, sent_bytes; /* of messages */
    struct version_count versions[VERSIONS_MAX]; /* the first is VERSION_OTHER */
    _Atomic uint32_t n_versions;
    bool drained; /* [api.lock] no slots: no handler runs or will run */
    bool idle;    /* [api.lock] no slots and no calls */
};

/* --- database.c --------------------------------------------------------------------- */

#define HEADER_DATABASE "t4-database"
#define HEADER_BRANCH "t4-branch"
#define STREAM_LISTS 2048
LIST_HEAD(stream_list, stream);

/* The database of a call or a stream. */
struct destination {
    struct fleet_use use; /* the owner sets `failure` and `done`, and clears `database` */
    char *probed; /* a health check has only this name, and no use; the owner frees it */
};

/* Selects the database, and continues like fleet_enter().  [poller] */
enum fleet_entry database_enter(struct queue *q, const struct method *m, grpc_call *core,
                                const grpc_metadata_array *metadata,
                                struct caller *caller, struct destination *to);
/* Runs the tag on the call's poller.  Any thread. */
void database_resume(struct queue *q, grpc_call *core, struct tag *tag);
void database_add_stream(struct grpc_api *api, struct stream *s);
void database_remove_stream(struct grpc_api *api, struct stream *s);
void database_follow_fleet(struct grpc_api *api);

/* --- admit.c ------------------------------------------------------------------------ */

/* The charge for a call or a stream. */
struct admission {
    struct usage_account *account; /* NULL: none is made; valid as long as the caller */
    _Atomic uint8_t *assured;      /* the connection's counter, if it was needed */
};

/* Each returns NULL, or the limit that was reached. */
const struct usage_refusal *admit_call(struct grpc_api *api, struct service *service,
                                       const struct caller *caller,
                                       struct admission *out);
/* A vital stream carries keepalives, or the health status. */
const struct usage_refusal *admit_stream(struct service *service,
                                         const struct caller *caller, bool is_vital,
                                         struct admission *out);
void admission_end(struct admission *a, enum usage_pool pool);
/* The strings must be static.  `memory` holds all trailers, and must outlive the batch. */
void add_trailer(grpc_op *status, grpc_metadata *memory, const char *name,
                 const char *value);

/* --- answers.c ------------------------------------------------------------------------------ */

struct taker;

/* A large response, or the read that builds it. Embedded in its call. */
struct answer {
    struct answer *next, *previous; /* [lock] its connection's list */
    struct answer *wait_next;       /* [lock] the list of waiting reads */
    struct taker *taker;            /* its connection; NULL if not tracked */
    grpc_call *core;
    size_t bytes;                  /* [lock] */
    struct usage_account *account; /* set it before the first use */
    const struct service *service; /* set it before answers_read() */
    /*
     * With ETCD_OK, hands the read to a worker. Otherwise fails it with `refused`. Either
     * way answers_read_over() must follow.
     */
    void (*go)(struct answer *a, enum etcd_error refused);
};

struct answers {
    struct mutex lock;
    struct condition changed;
    struct thread thread;
    struct metrics *metrics;
    size_t limit;                          /* [const] in bytes */
    struct taker *takers;                  /* [lock] */
    struct answer *waiting, **waiting_end; /* [lock] */
    size_t bytes;                          /* [lock] total of the built responses */
    bool stopping, asleep;                 /* [lock] */
    _Atomic bool crowded;                  /* more than half of the limit */
};

struct grpc_api {
    struct grpc_api_options options;      /* [const after start] */
    struct service *service;              /* of the server's own database */
    struct fleet *fleet;                  /* or NULL */
    const struct service_options *limits; /* the service's */
    struct node *node;
    bool clustered, forwards;
    struct metrics *metrics;
    struct usage_account *clients;        /* above the accounts of all callers */
    const struct transport *transport;    /* [const after start] */
    grpc_server *core;                    /* the transport's */
    grpc_server_credentials *credentials; /* require nothing from clients */
    struct queue *queues;
    uint32_t n_queues;
    struct queue *gateway;         /* the last one, with its own transport */
    void *registered[METHODS_MAX]; /* the core's handles, in the order of the table */

    struct mutex lock;
    struct condition changed; /* shut, drained, idle, n_streams or n_writes */
    struct stream *streams;   /* [lock] accepted and not yet released */
    uint32_t n_streams;       /* [lock] */
    uint32_t n_writes;        /* [lock] those that shutdown treats as calls */
    uint32_t n_late;          /* [lock] streams that arrived during shutdown */
    struct call *late;        /* [lock] such calls, held until connections close */
    _Atomic bool stopping;    /* [written with lock] start nothing new */
    bool cut;                 /* [lock] the connections are closed */
    bool shut;                /* [lock] the core has released everything */
    uint32_t n_accepting;     /* [lock] queues whose GOAWAY is not final yet */
    struct tag on_goaway, on_shut;

    _Atomic uint32_t snapshots; /* Snapshot streams that were accepted and not released */
    struct answers answers;
    _Atomic uint64_t small_bytes; /* responses that `answers` does not track */
    struct stream_list by_database[STREAM_LISTS]; /* [lock] the started streams */
};

/* False: the request is for the server's own database. */
static inline bool
may_select(const struct queue *q, bool has_header, const struct peer *peer)
{
    return q->api->fleet != NULL && (has_header || q == q->api->gateway ||
                                     fleet_peer_selects(q->api->fleet, peer));
}

void answers_start(struct grpc_api *api);
/* Refuses the waiting reads and all later ones. */
void answers_stop(struct grpc_api *api);
void answers_free(struct grpc_api *api);
/* Refuses the waiting reads of one database. */
void answers_refuse_waiting(struct grpc_api *api, const struct service *service,
                            enum etcd_error error);
/*
 * Admits a long read. a->go() runs once the response has room, possibly before this
 * returns. It does not run if this returns an error.
 */
enum etcd_error answers_read(struct queue *q, struct answer *a, grpc_call *core);
/*
 * On the worker: is there still room?  If not, the read waits again, a->go() runs once more,
 * and answers_read_over() must not be called.
 */
bool answers_may_build(struct grpc_api *api, struct answer *a);
/*
 * Returns the argument for answers_read_over(). Save it early: the call may be freed
 * before the worker is done.
 */
struct taker *answers_reader(struct answer *a);
void answers_read_over(struct grpc_api *api, struct taker *reader);
/* Records a response that is about to be sent. */
void answers_add(struct queue *q, struct answer *a, grpc_call *core,
                 struct chain *message);
/* The response has been sent or abandoned. */
void answers_taken(struct grpc_api *api, struct answer *a);
/* True if memory is short and this connection holds more than its share. */
bool answers_refuse(struct queue *q, grpc_call *core, struct usage_account *account);

/* --- transport.c --------------------------------------------------------------------------- */

/* Creates api->core from api->options, without registering queues or methods. */
void transport_begin(struct grpc_api *api);
void transport_end(struct grpc_api *api);

/* --- gateway.c ---------------------------------------------------------------------- */

/* Sets the queue's transport and core. */
void gateway_begin(struct queue *q);
/* Returns the queue's slots. */
void gateway_stop(struct queue *q);
/* Takes a use of the database that api/http has selected.  [poller] */
void gateway_enter(grpc_call *call, struct caller *caller, struct fleet_use *use);
/* Lets a unary call learn that its client has gone.  False: too many do already.  [poller] */
bool gateway_subscribe(grpc_call *call);

/* --- methods.c ----------------------------------------------------------------------------- */

struct stream_kind;

struct method {
    const char *path;
    uint32_t slots; /* requests that the core can hand over without waiting for us */
    bool write;     /* goes into the log: etcd's request limit applies */
    const ProtobufCMessageDescriptor *type;
    const struct wire_schema *schema;
    void (*handle)(struct call *call, const ProtobufCMessage *message); /* unary */
    const struct stream_kind *kind;                                     /* stream */
    bool strict_text;             /* its strings must be UTF-8 without a zero byte */
    enum travel_op travel_op;     /* for branch_call() */
    enum accounts_op accounts_op; /* for auth_accounts() and quota_call() */
    enum script_op script_op;     /* for script.c */
};

extern const struct method methods[];
extern const uint32_t n_methods;

static inline uint32_t
method_index(const struct method *m)
{
    return (uint32_t)(m - methods);
}

/* "unary", "server_stream", "bidi_stream": what clients see, however it is served. */
const char *method_grpc_type(const struct method *m);

static inline struct method_counts *
counts_of(struct queue *q, const struct method *m)
{
    return &q->counts[method_index(m)];
}

/*
 * counts.c. The start time of a sampled call. Without --metrics=extensive we time one
 * call in 16.
 */
struct call_time {
    uint64_t began_ns;
    uint32_t times; /* the sample's weight; 0 if not sampled */
};
struct call_time count_begun(struct queue *q, const struct method *m); /* [poller] */
void count_handled(struct queue *q, const struct method *m, uint32_t code,
                   struct call_time time);
/* `version` is the metadata client-api-version; its data is NULL if there is none. */
void count_version(struct queue *q, bool is_stream, struct t4_slice version);

/* --- decode.c ------------------------------------------------------------------------------ */

/* A request's memory, freed all at once. The first block is inside the struct. */
struct arena_block;
#define ARENA_FIRST 2048 /* holds the compare-and-set of a Kubernetes lease */
struct arena {
    ProtobufCAllocator allocator; /* for protobuf-c; frees nothing */
    struct arena_block *blocks;
    void *owned; /* a root of base/owned.h that is freed with the arena, or NULL */
    uint8_t *next, *end;
    _Alignas(16) uint8_t first[ARENA_FIRST];
};
void arena_init(struct arena *a);
void *arena_alloc(struct arena *a, size_t n); /* aligned to 16 */
void arena_reset(struct arena *a);

enum decode_result { DECODE_OK, DECODE_MALFORMED, DECODE_TOO_DEEP, DECODE_TOO_MANY };
/*
 * Checks the bytes against the limits, then unpacks them into the arena. The message does
 * not point into `bytes`.
 */
enum decode_result decode_message(const struct method *method, struct t4_slice bytes,
                                  uint32_t max_txn_ops, struct arena *arena,
                                  ProtobufCMessage **out);

/* What that returns for a method of Branch. Do not pass it to protobuf-c. */
struct branch_message {
    ProtobufCMessage base;
    const struct travel_request *request; /* NULL: it has an unknown field */
    size_t length;
    uint8_t bytes[]; /* as received, for the leader */
};
/* branch.c. NULL: it is malformed. */
ProtobufCMessage *branch_decode(const struct method *method, struct t4_slice bytes,
                                struct arena *arena);

/* Convert unpacked messages to requests, which borrow from message and arena. */
void decode_range(const ProtobufCMessage *m, struct range_request *out);
void decode_put(const ProtobufCMessage *m, struct put_request *out);
void decode_delete_range(const ProtobufCMessage *m, struct delete_range_request *out);
void decode_txn(const ProtobufCMessage *m, struct arena *arena, struct txn_request *out);

/*
 * Checks a request's metadata and counts the client's version. Sets *object_durable (may
 * be NULL) if the response must wait until the object store holds everything that the
 * request read or wrote. Puts the token into *caller, and sets *has_selector if a
 * header names a database or a branch. [poller]
 */
enum etcd_error check_metadata(const grpc_metadata_array *metadata, struct queue *q,
                               bool is_stream, bool *object_durable,
                               struct origin *origin, struct caller *caller,
                               bool *has_selector);

/* Returns the trace of a new call, or NULL if it is not sampled. Needs a tracer. */
struct trace *trace_call(const struct queue *q, const struct method *method,
                         const grpc_metadata_array *metadata);

/* True if the client prefers an error to a server without a leader. */
bool requires_leader(const grpc_metadata_array *metadata);

static inline bool
misses_leader(const struct queue *q, const struct service *service,
              const grpc_metadata_array *metadata)
{
    return q->api->clustered && service_is_leaderless(service) &&
           requires_leader(metadata);
}

static inline struct t4_slice
slice_of_core(const grpc_slice *s)
{
    return slice_of(GRPC_SLICE_START_PTR(*s), GRPC_SLICE_LENGTH(*s));
}

/* --- message.c ----------------------------------------------------------------------------- */

/*
 * Returns the bytes of a received message, valid as long as `b`. A fragmented message is
 * assembled in *copy, which the caller frees with mem_free(). Otherwise *copy is NULL.
 */
struct t4_slice message_bytes(const grpc_byte_buffer *b, void **copy);

/* An outgoing message that lives in its call. */
void message_init(grpc_byte_buffer *b);
/* Moves a chain's content into b, which is empty; c is left empty. */
void message_take(grpc_byte_buffer *b, struct chain *c);
void message_clear(grpc_byte_buffer *b); /* frees the content; b can be reused */
/* The same pair for a message in the caller's memory, which needs no reference count. */
void message_copy(grpc_byte_buffer *b, struct chain *c, uint8_t *memory);
void message_forget(grpc_byte_buffer *b);

/* --- call.c -------------------------------------------------------------------------------- */

struct call {
    struct tag requested, entered, answered, closed;
    struct call *next; /* spare, or late */
    struct queue *queue;
    const struct method *method;
    grpc_call *core;
    gpr_timespec deadline;
    grpc_metadata_array metadata;
    grpc_byte_buffer *payload;
    const ProtobufCMessage *message; /* in the arena */
    struct forwarded *forwarded;     /* if set, a follower sent it and `core` is NULL */
    bool is_direct;         /* from grpc_call_direct(); `core` and `queue` are NULL */
    uint32_t message_bytes; /* of the request */
    uint32_t code;          /* of the answer */
    struct call_time time;
    int cancelled;
    bool late;        /* arrived during shutdown */
    uint8_t n_events; /* [poller] still to come, of `answered` and `closed` */
    _Atomic bool is_closed;
    bool out_in_arena;
    grpc_byte_buffer out;
    size_t out_bytes;
    struct caller caller;
    struct service *service; /* do not use it after the answer */
    struct destination to;
    _Atomic uint8_t n_using; /* of to.use: the handler, and the answer to come */
    struct service_request request;
    struct admission admission;
    struct usage_holding request_memory; /* while a large request waits */
    grpc_metadata trailers[2];
    enum failure_cause cause; /* set it before the call is refused */
    struct answer answer;
    struct job job; /* runs a long read once its response has room */
    struct failure_report failure;
    struct arena arena; /* last, because it is large */
};

/* Puts one request slot of a unary method into the queue.  [poller, or before it starts] */
void call_post(struct queue *q, const struct method *method);
void call_free_spares(struct queue *q);

/*
 * Each of these answers the call, exactly once, from any thread; the call must not be touched
 * afterwards.  call_reply() takes over the chain's content, which is only sent on ETCD_OK.
 */
void call_reply(struct call *c, enum etcd_error error, struct chain *body);
void call_refuse(struct call *c, grpc_status_code code, const char *static_text);
void call_fail(struct call *c, enum etcd_error error);
void call_refuse_formatted(struct call *c, grpc_status_code code, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Submits c->request, whose arguments are filled in, and sends the response. */
void call_submit(struct call *c, enum service_op op);
/* Does the call have this header with the value 1? */
bool call_has_switch(const struct call *c, const char *header);

/* --- forward.c ---------------------------------------------------------------------- */

/* Copies the call's deadline into its request. */
void forward_note_deadline(struct call *c);
/* Lets the service forward this call. */
void forward_prepare(struct call *c, const ProtobufCMessage *message);
/* Each answers a forwarded call and frees it. */
void forward_done(struct service_request *r);
void forward_refuse(struct call *c, grpc_status_code code, struct t4_slice text);

/* --- handlers named in the table ------------------------------------------- */

void kv_range(struct call *c, const ProtobufCMessage *m);
void kv_put(struct call *c, const ProtobufCMessage *m);
void kv_delete_range(struct call *c, const ProtobufCMessage *m);
void kv_txn(struct call *c, const ProtobufCMessage *m);
void kv_compact(struct call *c, const ProtobufCMessage *m);
void lease_grant(struct call *c, const ProtobufCMessage *m);
void lease_revoke(struct call *c, const ProtobufCMessage *m);
void lease_time_to_live(struct call *c, const ProtobufCMessage *m);
void lease_leases(struct call *c, const ProtobufCMessage *m);
void maintenance_status(struct call *c, const ProtobufCMessage *m);
void server_diagnose(struct call *c, const ProtobufCMessage *message);
void server_describe(struct call *c, const ProtobufCMessage *m);
void maintenance_alarm(struct call *c, const ProtobufCMessage *m);
void maintenance_defragment(struct call *c, const ProtobufCMessage *m);
void maintenance_hash(struct call *c, const ProtobufCMessage *m);
void maintenance_hash_kv(struct call *c, const ProtobufCMessage *m);
void cluster_member_list(struct call *c, const ProtobufCMessage *m);
void maintenance_move_leader(struct call *c, const ProtobufCMessage *m);
void maintenance_downgrade(struct call *c, const ProtobufCMessage *m);
void cluster_member_add(struct call *c, const ProtobufCMessage *m);
void cluster_member_remove(struct call *c, const ProtobufCMessage *m);
void cluster_member_update(struct call *c, const ProtobufCMessage *m);
void cluster_member_promote(struct call *c, const ProtobufCMessage *m);
void branch_call(struct call *c, const ProtobufCMessage *m);
extern const struct wire_schema wire_schema_database[];
void database_call(struct call *c, const ProtobufCMessage *m);
void store_reseed_call(struct call *c, const ProtobufCMessage *m);
void quota_call(struct call *c, const ProtobufCMessage *m);
void mirror_status_call(struct call *c, const ProtobufCMessage *m);
void mirror_promote_call(struct call *c, const ProtobufCMessage *m);
void usage_list_call(struct call *c, const ProtobufCMessage *message);
void usage_disconnect_call(struct call *c, const ProtobufCMessage *message);
void usage_revoke_call(struct call *c, const ProtobufCMessage *message);
void auth_authenticate(struct call *c, const ProtobufCMessage *m);
void auth_accounts(struct call *c, const ProtobufCMessage *m);
void scripts_call(struct call *c, const ProtobufCMessage *m);
void scripts_load(struct call *c, const ProtobufCMessage *m);
void scripts_rollback_load(struct call *c, const ProtobufCMessage *m);
void scripts_module(struct call *c, const ProtobufCMessage *m);
void scripts_set_trigger(struct call *c, const ProtobufCMessage *m);
void scripts_explain(struct call *c, const ProtobufCMessage *m);
void scripts_running(struct call *c, const ProtobufCMessage *m);
void health_check(struct call *c, const ProtobufCMessage *m);
void health_list(struct call *c, const ProtobufCMessage *m);

/* --- unknown.c ----------------------------------------------------------------------------- */

/* Posts a slot for unknown methods. [poller, or before it starts] */
void unknown_post(struct queue *q);

/* --- stream.c ------------------------------------------------------------------------------ */

/*
 * A stream. Some calls with a single request are streams too: those with many responses,
 * and those that wait so long that they must notice a lost client. Their message()
 * returns false and their half_closed() is stream_no_request().
 *
 * Each outstanding batch holds a reference. So does anything else that may use the
 * stream, such as the hub or a request in the node.
 *
 * Invariants
 *  (1) At most one receive and one send are outstanding. The close operation starts
 *      once, when the stream opens. The status is sent once, after the last send.
 *  (2) If the kind has started, kind->end() runs once after stream_finish().
 *  (3) kind->release() runs as soon as only batches refer to a finished stream.  It then
 *      leaves its database, so a client that does not read cannot keep that open.
 */
struct stream {
    struct tag opened, entered, received, sent, closed, finished;
    struct queue *queue;
    const struct method *method;
    struct stream *next, *previous;   /* [api.lock] */
    bool late;                        /* [api.lock] arrived during shutdown */
    LIST_ENTRY(stream) same_database; /* [api.lock] from the start to the release */
    struct service *service;          /* valid for as long */
    struct destination to;
    grpc_call *core;
    gpr_timespec deadline;
    grpc_metadata_array metadata;
    struct caller caller;
    struct admission admission;
    const struct usage_refusal *refusal; /* [lock] behind the status, or NULL */
    grpc_metadata limit;
    struct trace *trace;  /* or NULL */
    grpc_byte_buffer *in; /* of the outstanding receive */
    grpc_byte_buffer out; /* of the outstanding send */
    size_t out_bytes;     /* [lock] */
    struct call_time time;
    int cancelled;        /* filled in by the close operation */
    struct origin origin; /* points into the metadata */
    bool object_durable;  /* t4-durability: object; for kinds that write */
    struct arena arena;   /* [poller] holds the current message */

    struct mutex lock;
    uint32_t references;    /* [lock] */
    uint32_t n_batches;     /* [lock] those of them whose event has not begun */
    bool started, released; /* [lock] the kind */
    bool metadata_sent;     /* [lock] */
    bool sending;           /* [lock] */
    bool finishing;         /* [lock] only the status remains to be sent */
    bool status_sent;       /* [lock] */
    grpc_status_code code;  /* [lock] */
    const char *text;       /* [lock] lives as long as the stream */
    char own_text[160];     /* [poller] space for a formatted status text */
};

struct stream_kind {
    const char *grpc_type; /* what the metrics call it; NULL: bidi_stream */
    size_t size;           /* of the struct that begins with struct stream */
    /* A single write, which ends by itself. Cutting it off leaves its outcome unknown. */
    bool is_write;
    /* Called first, once its database is open. [poller] */
    void (*start)(struct stream *s);
    /* Handles a message. Returns false to pause until stream_receive(). [poller] */
    bool (*message)(struct stream *s, const ProtobufCMessage *m);
    /* The client will send nothing more.  [poller] */
    void (*half_closed)(struct stream *s);
    /* The last stream_send() has completed, so another may start. [poller] */
    void (*sent)(struct stream *s);
    /* The stream is over: stream_send() does nothing from now on.  Any thread. */
    void (*end)(struct stream *s);
    /* The last call.  A send may still be outstanding.  Any thread. */
    void (*release)(struct stream *s);
};

void stream_post(struct queue *q, const struct method *method); /* as call_post() */
void stream_ref(struct stream *s);
/* Takes a reference unless the stream is released. */
bool stream_try_ref(struct stream *s);
void stream_unref(struct stream *s);
/* Reads the next message; does nothing once the stream finishes. */
void stream_receive(struct stream *s);
/*
 * Sends one message, taking over the chain's content. Wait for kind->sent() before
 * sending another. If the stream has ended, drops the content and returns false. `more`
 * promises another message, so the core may delay writing. Any thread.
 */
bool stream_send(struct stream *s, struct chain *message, bool more);
/* Ends the stream with this status after any outstanding send. Any thread. */
void stream_finish(struct stream *s, grpc_status_code code, const char *text);
void stream_fail(struct stream *s, enum etcd_error error);
/* The same, and names the limit unless `refusal` is NULL. */
void stream_refuse(struct stream *s, enum etcd_error error,
                   const struct usage_refusal *refusal);

/* half_closed() for single-request kinds: reports the missing request. */
void stream_no_request(struct stream *s);

extern const struct stream_kind watch_stream_kind, keepalive_stream_kind;
extern const struct stream_kind range_stream_kind, health_stream_kind,
    snapshot_stream_kind;
/* contest.c */
extern const struct stream_kind lock_lock_kind, lock_unlock_kind;
extern const struct stream_kind election_campaign_kind, election_proclaim_kind,
    election_leader_kind, election_resign_kind, election_observe_kind;

/* --- health.c ------------------------------------------------------------------------------ */

/* Sends the health status if it has changed. Any thread. */
void health_tell(struct stream *s);

/* --- server.c ------------------------------------------------------------------------------ */

/*
 * Adds a new stream to the list that shutdown ends, even if it returns an error.
 * After STOPPED it ends with its connection.
 */
enum etcd_error api_add_stream(struct grpc_api *api, struct stream *s);
/* Forgets a stream whose memory and call have been freed. */
void api_remove_stream(struct grpc_api *api, struct stream *s);
/* A slot, or a unary call, of the queue is gone.  [poller] */
void queue_slot_gone(struct queue *q);
/* Runs the handler of an event, which is a struct tag. */
void queue_handle(void *event, bool ok);
/* Holds a call that arrived during shutdown until its connection closes. */
void api_keep_late(struct grpc_api *api, struct call *c);
/* True if a call may be served. Call queue_served() after answering it. [poller] */
bool queue_serves(struct queue *q);
void queue_served(struct queue *q);
void queue_call_gone(struct queue *q);

static inline struct t4_slice
bytes_of(ProtobufCBinaryData b)
{
    return slice_of(b.data, b.len);
}

#endif
