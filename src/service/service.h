/*
 * service.h - the one door of a database: every request passes through it, whatever
 * brought it.
 *
 * A transport decodes a request into a struct service_request, passes it to
 * service_submit(), and encodes the answer when done() is called.  Everything in between
 * is here, in this order:
 *
 *   1. is it valid?             form and bounds, in etcd's order of checks
 *   2. can this server do it?   the requested durability
 *   3. is it permitted?         who the caller is, and every key that the request touches
 *   4. is the data here?        if not, it is fetched from the object store first
 *   5. do it                    a write through the log, a read at the published state
 *   6. did this server lead?    checked after a linearizable read; if unsure, read again
 *   7. answer, once
 *
 * Any thread may submit.  done() may run on any thread, even before service_submit()
 * returns.  Nothing here blocks, except a read whose request allows keeping its thread,
 * and the functions that say so.
 *
 * Watches, snapshots and contests last longer than one answer, so they have their own
 * functions below.  README.md lists the few callers that go to the node directly, and why.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVICE_SERVICE_H
#define SERVICE_SERVICE_H

#include <stddef.h>
#include <stdint.h>

#include "auth/audit_file.h"
#include "auth/foreign.h"
#include "auth/password_queue.h"
#include "auth/token.h"
#include "base/env/peer.h"
#include "base/usage/workers.h"
#include "data/txn/request.h"
#include "data/txn/txn.h"
#include "format/travel/travel.h"
#include "format/wire/chain.h"
#include "format/wire/etcd_error.h"
#include "node/health.h"
#include "node/node.h"
#include "node/outcome.h"

struct service;

struct service_options {
    struct node *node; /* belongs to the caller; outlives the service */
    struct requests_settings set;
    uint32_t max_long_reads;  /* how many may wait for a worker, or have one */
    const char *call_prefix;  /* --call-key-prefix, or NULL */
    struct audit_file *audit; /* outlives the service; or NULL */
    struct tracer *tracer;    /* the same */
    /*
     * For MemberList.  Returns this database's URLs on a member, allocated, given that member's
     * own `urls`; NULL means this server.  Without the function, they are the member's own.
     */
    char *(*client_urls)(void *arg, const char *urls);
    void *client_urls_arg;
    const char *peer_url; /* that a single t4 etcd advertises; or NULL */
    bool awaits_users;    /* the start may still turn authentication on */

    /* A tenant or a branch: its root is not the server's administrator. */
    bool is_guest;
    /* Only for a guest.  They outlive the service. */
    const char *database;   /* its name */
    struct service *host;   /* of the server's own database */
    struct t4_slice tenant; /* in a fleet, the name without any branch */

    struct auth_settings auth;
    const struct token_format *jwt; /* NULL: simple tokens */
    /* The plugin outlives the node.  Without one, authentication lets no client in. */
    const struct t4_auth_ops *auth_ops;
    void *auth_plugin;
    const struct auth_layer *auth_stack; /* all plugins, for foreign tokens */
    size_t n_auth_stack;
};

/* Sets the defaults of the settings; the caller sets `node`. */
void service_options_default(struct service_options *o);
struct service *service_new(const struct service_options *o);
/* Ends password checks and forwarding.  Call it before node_stop(). */
void service_stop(struct service *s);
/* No request may be in progress. */
void service_free(struct service *s);
struct node *service_node(const struct service *s);
const struct service_options *service_limits(const struct service *s);
/* node_health(), and what a mirror adds to it. */
void service_health(const struct service *s, struct node_health *out);
/* ETCD_IS_STANDBY, and where the primary is.  Returns `text`. */
#define SERVICE_STANDBY_TEXT_BYTES 640
const char *service_standby_refusal(const struct service *s,
                                    char text[SERVICE_STANDBY_TEXT_BYTES]);
/* Its is_ready. */
bool service_is_ready(const struct service *s);
/* A hosted database that has found its engine damaged is rebuilt, so its clients should retry. */
enum etcd_error service_error_for_client(const struct service *s, enum etcd_error error);
/* True if requests need `encode` and `deadline_ns`: in a cluster, and on a mirror. */
bool service_forwards(const struct service *s);

enum service_op {
    /* reads */
    SERVICE_RANGE,
    SERVICE_RANGE_PIECE,
    /* writes, and what is evaluated in their order */
    SERVICE_PUT,
    SERVICE_DELETE_RANGE,
    SERVICE_TXN, /* if it is read-only, it is done as a read */
    SERVICE_COMPACT,
    SERVICE_LEASE_GRANT,
    SERVICE_LEASE_REVOKE,
    SERVICE_LEASE_KEEPALIVE,
    SERVICE_LEASE_TIME_TO_LIVE,
    SERVICE_LEASE_LEASES,
    SERVICE_BARRIER,
    SERVICE_ALARM,
    SERVICE_DEFRAGMENT,
    /* the whole state */
    SERVICE_HASH,
    SERVICE_HASH_KV,
    /* the server and its cluster */
    SERVICE_STATUS,
    SERVICE_DESCRIBE,
    SERVICE_MEMBER_LIST,
    SERVICE_MEMBER_ADD,
    SERVICE_MEMBER_REMOVE,
    SERVICE_MEMBER_UPDATE,
    SERVICE_MEMBER_PROMOTE,
    SERVICE_MOVE_LEADER,
    SERVICE_DOWNGRADE,
    /* who uses what, on every server */
    SERVICE_USAGE,
    SERVICE_DISCONNECT,
    SERVICE_DIAGNOSE, /* the health checks; its arguments are in `usage` */
    /* users and roles; the arguments are in node.accounts and in auth */
    SERVICE_AUTHENTICATE,
    SERVICE_ACCOUNTS,
    SERVICE_SCRIPT,   /* the arguments are in node.script */
    SERVICE_TRAVEL,   /* the past and branches */
    SERVICE_MIRROR,   /* the status or the promotion of a mirror */
    SERVICE_RESEED,   /* a step of t4 store reseed; its arguments are in `database` */
    SERVICE_DATABASE, /* manages the databases of a fleet */
    SERVICE_REST,     /* admits a caller to a route of the REST API */
    /* only for service_permit() */
    SERVICE_WATCH,
    SERVICE_SNAPSHOT
};

/* Reads part of a range, without sort and filters, from where the last piece ended. */
struct service_piece {
    size_t max_bytes;  /* a single value may exceed it */
    uint32_t max_keys; /* how many keys to look at */
    /* All zeros before the first piece, which fixes the revision. */
    struct range_progress *progress;
    struct response_header *header; /* of the first piece */
};

struct service_travel {
    const struct travel_request *request;
    /* The rest is optional, for callers that need no encoded answer. */
    struct t4_slice root_hash;    /* of the request's root_password */
    t4_report **report;           /* receives the report; free it with owned_free() */
    struct error *error;          /* explains ETCD_FAILURE */
    bool is_limited;              /* private: the caller is not root */
    const struct t4_slice *found; /* private: the keys that an undo will write */
    size_t n_found;
    bool has_begun; /* private: a part is written, so the rest must follow */
};

/* A caller as the service sees it.  Release the accounts, even after a refusal. */
struct service_identity {
    struct accounts *accounts;
    const struct auth_user *user; /* NULL: anonymous or unknown */
    bool is_admin;                /* also if authentication is off */
};

struct service_rest {
    const char *action; /* for the audit log */
    bool needs_admin, writes;
    uint32_t roles; /* the predefined roles that also meet needs_admin */
    bool is_exempt; /* from the quota of requests */
    struct service_identity *identity; /* the result; starts as zeros */
};

struct service_usage {
    const char *sort;              /* USAGE: a pool's name, or "" */
    int64_t limit;                 /* USAGE, DIAGNOSE */
    bool with_details, is_fresh;   /* DIAGNOSE */
    struct t4_slice user, address; /* DISCONNECT: one of them */
};

struct service_database {
    const char *action; /* the method of t4.v1.Database, such as "Create" */
    const char *name;   /* for the audit log */
    const char *store;  /* likewise: the URL that the request names, or NULL */
    bool writes;
    const void *message; /* as protobuf-c has unpacked it */
};

struct service_member {
    uint64_t id;
    char *const *urls; /* peer URLs */
    size_t n_urls;
    bool is_learner;
};

/* The numbers are etcd's.  A request may have others. */
enum service_downgrade_action { DOWNGRADE_VALIDATE, DOWNGRADE_ENABLE, DOWNGRADE_CANCEL };

/* What a transport turns a response into. */
enum response_form { FORM_PROTOBUF, FORM_GATEWAY, FORM_REST };

/* Who sent a request.  The transport keeps it valid until the request is done. */
struct caller {
    const struct peer *peer; /* address and verified certificate; never NULL */
    struct t4_slice token;   /* data is NULL if it sent none */
    enum response_form form;
    bool is_gateway;     /* its certificate names no user: a proxy's, or an outsider's */
    struct trace *trace; /* of its current request, or NULL */
    /* True once nobody waits for the answer.  May be NULL.  Any thread; must not block. */
    bool (*has_gone)(struct caller *c);
    /* Private; starts as NULL.  It keeps the name and roles of a foreign token valid. */
    struct foreign_identity *_Atomic foreign;
    struct usage_account *_Atomic account; /* the same; unless the peer keeps it */
    struct usage_account *_Atomic address; /* the same */
    _Atomic uint64_t disconnects;          /* the same; the service's at the last check */
    bool is_counted; /* the same; its further requests are steps of the first */
};

/* The transport calls this after the caller's last request is done. */
void caller_release(struct caller *c);

struct service_request;

/* Private: a request's way through a cluster. */
struct route {
    void (*done)(struct service_request *r); /* the transport's */
    struct service_request *next;
    uint64_t id, target, sent_ns; /* once it is forwarded */
    uint64_t hold_until_ns;
    bool needs_leader;
    uint32_t charged;    /* bytes that count against the limit */
    bool is_retry;       /* it has already run on this server */
    bool is_unconfirmed; /* a login that was let in without catching up */
    bool has_id;         /* `outcome` has begun and not ended */
    bool avoids_id;      /* the leader cannot log one */
    bool awaits_upload; /* it has its rebuilt response, but asked for object durability */
    struct outcome outcome;
};

/* For traffic.h. */
struct traffic_sample {
    uint64_t arrived_ns; /* by the coarse clock; 0: not counted */
    uint64_t began_ns;   /* by env's boot clock, if it has a weight */
    uint32_t weight;     /* how many requests it stands for */
    uint8_t kind;
    bool is_with_router; /* which may repeat it elsewhere, so a result is not final */
    bool is_pending;     /* a write that overload.h counts */
};

struct service_request {
    enum service_op op;
    const struct caller *caller; /* NULL: this process itself (libt4) */

    /* The request.  Its bytes belong to the caller until done(). */
    struct node_request node; /* arguments of all operations that go through the log */
    union {
        struct range_request range; /* RANGE, RANGE_PIECE, WATCH */
        bool linearizable;          /* MEMBER_LIST */
        int64_t hash_revision;      /* HASH_KV; 0: the current one */
        uint64_t transferee;        /* MOVE_LEADER */
        struct service_member member;
        struct service_travel travel;
        struct service_rest rest;
        struct service_usage usage;
        struct service_database database;
        struct {
            bool promote, force;
            int64_t bump_revision;
            bool is_limited; /* private: the caller is not root */
        } mirror;
        struct {
            int32_t action;
            const char *version;
        } downgrade;
        struct {
            struct t4_slice password, hash_in_base64;
            struct buffer hash; /* private */
        } auth;
        struct {                                     /* private */
            void (*done)(struct service_request *r); /* the transport's */
            struct accounts *accounts;      /* that `rights` belong to; or NULL */
            const struct t4_rights *rights; /* NULL: authentication is off */
            enum service_op sent_as;        /* SCRIPT, or PUT or TXN with a call key */
            struct t4_slice call_key;       /* for prev_kv; empty: not requested */
        } script;
    };
    struct service_piece piece; /* RANGE_PIECE */
    uint32_t bytes;             /* size of the encoded request */
    /* Wait until the object store holds what was read or written. */
    bool object_durable;
    /* The calling thread may do a long read; no worker is needed. */
    bool may_keep_thread;
    /* This continues a permitted request, so the token may have expired since. */
    bool running;
    bool in_order; /* a read-only transaction sees every write submitted before it */
    /*
     * Called if the read is long.  The transport lets a worker run r->job when it has
     * room for the answer.  Or it refuses the request itself, and then done() is not
     * called.  NULL: the service passes the job to a worker, within the limit of long
     * reads.
     */
    void (*wait_for_room)(struct service_request *r);

    /* These four matter only if service_forwards(); the first also if service_needs_caller(). */
    uint64_t deadline_ns; /* by env's boot clock; 0: none */
    /* Appends the client's message, and returns its gRPC method. May be NULL. */
    const char *(*encode)(struct service_request *r, struct chain *out);
    bool is_forwarded;
    bool asks_leader; /* MOVE_LEADER: forward it; etcd's followers refuse it */
    /* Private to service_submit_waiting(), but the first two must start as zeros. */
    bool may_wait;
    _Atomic uint8_t wait_state;
    struct waiting_call *waiting;

    /*
     * Called exactly once; it may free the request.  node.error has the result.  If that
     * is ETCD_OK, node.response is a complete message of etcd's API, which the callback
     * takes over.
     */
    void (*done)(struct service_request *r);

    /* The rest is private to the service. */
    struct service *service;
    struct job job;
    union {
        struct leadership_wait proof;
        struct hydration_wait hydration;
        struct password_job password_job;
    };
    uint64_t began_ns;     /* for slow.h; 0: not timed */
    uint64_t permitted_by; /* the serial of the accounts at the last check */
    bool outdated;         /* it arrived with a JWT of older accounts */
    uint32_t repeated;
    void (*guest_done)(struct service_request *r); /* the transport's */
    struct traffic_sample sample;
    struct route route;
    struct service_waiter *waiter; /* of service_submit_and_wait() */
    struct chain held;             /* the result of a read that waits for the store */
    struct node_state_job state;   /* for a hash of the whole state */
};

void service_submit(struct service *s, struct service_request *r);
/* The same, but blocks until the request is answered.  It sets done() itself. */
void service_submit_and_wait(struct service *s, struct service_request *r);
/* Appends a TxnRequest, whose operations must each concern one key and use no options. */
void service_encode_plain_txn(struct chain *out, const struct txn_request *txn);
/*
 * True for a change that may be prepared for long, such as a restore, a merge or the load of
 * a module.  Landing late, it would undo what its client did after giving up.  So it is
 * dropped once its deadline has passed or its caller has gone, which the transport must report.
 */
bool service_needs_caller(const struct service_request *r);
/* True if such a request must be dropped. */
bool service_is_abandoned(const struct service_request *r);
/* Does only steps 1 and 2. */
enum etcd_error service_check(const struct service *s, const struct service_request *r);
/* Does only step 3, for what a transport sends by itself, such as HTTP pages. */
enum etcd_error service_permit(struct service *s, struct service_request *r);
/* The same, for those who cannot wait for a leader: NO_LEADER replaces a doubtful denial. */
enum etcd_error service_permit_now(struct service *s, struct service_request *r);

/*
 * The account that the caller's requests will be charged to, for what a transport holds
 * before it submits one.  It stays valid as long as the caller.
 */
struct usage_account *service_account_of(struct service *s, const struct caller *c);

struct service_verdict {
    bool allowed;
    const struct auth_role *role; /* these two explain a yes, or are NULL */
    const struct auth_permission *rule;
};
/* Would this user of these accounts be permitted, with authentication on? */
enum etcd_error service_would_permit(struct service *s, struct accounts *a,
                                     const struct auth_user *user,
                                     const struct auth_permission *wanted,
                                     struct service_verdict *out);

/* Appends the clients that authentication would refuse.  False: no trial is running. */
bool service_render_trial(struct service *s, struct buffer *out);

/* What the caller's transport adds to the memory of a response. */
struct response_cost service_response_cost(const struct caller *c);

/* Would etcd refuse a write of this size for its log? */
bool service_is_too_large(const struct service *s, uint32_t request_bytes);

/* --- calls that wait ---------------------------------------------------------------- */

#define SERVICE_WAIT_MS_MAX 86400000u

/* How long the client lets its function wait.  0: it is not such a call. */
uint64_t service_wait_ms(const struct service *s, const struct service_request *r);
/*
 * service_submit() for such a call.  The transport sets `deadline_ns` and `caller.has_gone`,
 * and reports a lost client with service_cancel_wait().
 */
void service_submit_waiting(struct service *s, struct service_request *r);
/* Call it at most once, at any time while *r exists.  done() may run inside. */
void service_cancel_wait(struct service_request *r);
/* Ends the calls that are waiting now with ETCD_STOPPED.  It does not block. */
void service_end_waits(struct service *s);

/* --- watches ------------------------------------------------------------------------ */

/* Part of the transport's stream.  It must stay valid until the hub calls closed(). */
struct service_watch {
    const struct caller *caller; /* both as in struct service_request */
    bool running;
    bool is_counted; /* its one watcher has been counted as a request */
    /* The rest is private to the service. */
    struct service *service;
    struct watch_guard guard;
    enum etcd_error refusal;           /* [the hub's thread] the last one */
    const struct usage_refusal *limit; /* [the hub's thread] behind it, or NULL */
};

/* Opens a stream at the hub.  Its watchers last as long as the caller may read them. */
struct watch_stream *service_watch_open(struct service *s, struct service_watch *w,
                                        const struct watch_transport *transport,
                                        void *arg);

struct watch_survey;
struct watcher_view;
/* Lists this server's watchers.  It checks nothing, so SERVICE_REST must come first. */
void service_watch_survey(struct service *s, struct watch_survey *survey);
/* Whose watcher the survey has found.  NULL: this process's. */
const struct caller *service_watch_caller(const struct watcher_view *view);

/* --- snapshots ---------------------------------------------------------------------- */

/*
 * A download of the whole state as an etcd database file.  Start with zeros, and call
 * begin, build, next until is_complete, and end.  One thread at a time may use it.  The
 * transport limits the number of downloads, and sets their pace.
 */
struct service_snapshot {
    uint64_t left;    /* bytes of the file after the last piece, without the hash */
    bool is_complete; /* the last piece was the hash */
    /* The rest is private to the service. */
    struct service *service;
    const struct caller *caller;
    void (*built)(struct service_snapshot *d, enum etcd_error error);
    struct node_state_job state;
    struct env_file *file;
    uint64_t offset;
    struct sha256_stream *hash;
};

/* Only checks the permission, so that a refused caller need not count against a limit. */
enum etcd_error service_snapshot_begin(struct service *s, struct service_snapshot *d,
                                       const struct caller *caller);
/*
 * Lets the node write the file, and call built() on its thread.  False: too many are
 * already waiting, and built() is not called.
 */
bool service_snapshot_build(struct service_snapshot *d,
                            void (*built)(struct service_snapshot *d,
                                          enum etcd_error error));
/*
 * Checks the permission again, and reads the next *n bytes; this blocks.  The last piece
 * is the file's SHA-256, so `room` must be at least 32.
 */
enum etcd_error service_snapshot_next(struct service_snapshot *d, uint8_t *piece,
                                      size_t room, size_t *n);
/* Ends the build early; built() is still called.  Any thread may call these two. */
void service_snapshot_cancel(struct service_snapshot *d);
bool service_snapshot_is_cancelled(const struct service_snapshot *d);
/* Releases what a successful build left.  Never call it while built() is still to come. */
void service_snapshot_end(struct service_snapshot *d);

/* --- locks and elections ------------------------------------------------------------ */

/*
 * A contest: the owner of the oldest key below a name has the lock, or leads.  Its
 * requests take several steps and may wait for long, so the client may go away meanwhile.
 */
enum contest_op {
    CONTEST_LOCK,
    CONTEST_UNLOCK,
    CONTEST_CAMPAIGN,
    CONTEST_PROCLAIM,
    CONTEST_LEADER,
    CONTEST_RESIGN,
    CONTEST_OBSERVE /* sends many answers */
};

struct contest_request {
    enum contest_op op;
    const struct caller *caller; /* as in struct service_request */
    struct t4_slice name;        /* LOCK, CAMPAIGN, LEADER, OBSERVE */
    struct t4_slice value;       /* CAMPAIGN, PROCLAIM */
    struct t4_slice key;  /* UNLOCK, PROCLAIM, RESIGN: the key from Lock or Campaign */
    int64_t key_revision; /* PROCLAIM, RESIGN: at which the key was created */
    int64_t lease;        /* 0: grant one of a minute */
    struct origin origin; /* not copied: its bytes must outlive the contest */
    bool object_durable;
};

/*
 * The transport's side.  Any thread may call it, but never send() and fail() at the same
 * time.
 */
struct contest_client {
    /*
     * Sends a message of etcd's API, and takes over its content.  `last`: the request is
     * done.  Otherwise, the next message comes after service_contest_sent().  Returns
     * false if the client is gone.
     */
    bool (*send)(void *arg, struct chain *message, bool last);
    /* The request has failed.  This is the last call for it. */
    void (*fail)(void *arg, enum etcd_error error);
    /* Count the parties that work for the contest.  Do not free it while there is one. */
    void (*ref)(void *arg);
    void (*unref)(void *arg);
};

struct contest *service_contest_new(struct service *s,
                                    const struct contest_client *client, void *arg);
/* Call it once.  Copies the bytes of `q`. */
void service_contest_begin(struct contest *c, const struct contest_request *q);
void service_contest_sent(struct contest *c);
/*
 * Call it once, when the client is gone or its request is over.  From then on nothing is
 * sent.  If the contest has created a key and not won, the key is removed.
 */
void service_contest_end(struct contest *c);
/*
 * The winning key, after a LOCK or CAMPAIGN was answered.  Valid until the contest is
 * freed.
 */
void service_contest_key(const struct contest *c, struct key_value *out);
/* The text for the error that fail() was given.  It is a constant. */
const char *service_contest_error_text(const struct contest *c, enum etcd_error error);
/* Call it after service_contest_end(), when there are no references. */
void service_contest_free(struct contest *c);

#endif
