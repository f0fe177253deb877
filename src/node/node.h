/*
 * node.h - one database: recovery, the commit pipeline, leases and watches.
 *
 * This is all that the layers above see. A struct node_request is independent of the
 * transport. Its callback gets a complete encoded response or an error.
 *
 * Invariant I1: no read, watch, lease or response reveals anything uncommitted. A request
 * is answered only after everything that it read has committed, even if it writes
 * nothing.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_NODE_H
#define NODE_NODE_H

#include "base/env/env.h"
#include "base/metrics.h"
#include "base/settings/settings.h"
#include "base/usage/budget.h"
#include "base/usage/workers.h"
#include "data/accounts/accounts.h"
#include "data/checkpoint/checkpoint.h"
#include "data/hydrate/hydrate.h"
#include "data/script/request.h"
#include "data/txn/request.h"
#include "data/txn/txn.h"
#include "data/watch/watch.h"
#include "format/mark.h"
#include "format/origin.h"
#include "format/wire/chain.h"
#include "format/wire/etcd_error.h"
#include "format/wire/failure.h"
#include "log/leadership/leadership.h"
#include "node/compactor.h"
#include "node/store_loss.h"

/* The etcd version that we reproduce, as reported by Status and /version. */
#define NODE_ETCD_MINOR "3.7"
#define NODE_ETCD_VERSION NODE_ETCD_MINOR ".5"

/*
 * This file in the data directory marks the engine as unusable. We create it on finding
 * damage, and delete it once the engine's folder is empty.
 */
#define NODE_ENGINE_DOOMED "engine-damaged"

struct node;
struct evaluation;
struct formats;
struct usage;
struct usage_account;
struct usage_refusal;

/* What keeps all databases of a process from rising to the newest data format (I15). */
struct format_holds {
    _Atomic bool by_peers, by_standby; /* some may be unable to read it */
    _Atomic bool
        are_over; /* the server's own database has it, so the others may follow */
};

/* The newest format that a server with these settings agrees to. */
static inline uint32_t
node_agreed_format(const struct database_settings *set)
{
    return set->data_format == DATA_FORMAT_PREVIOUS ? DATA_FORMAT_PREVIOUS
                                                    : DATA_FORMAT_NEWEST;
}

struct node_options {
    struct env *env;
    const char *data_dir;
    const char *server_dir;     /* in a cluster, it has a copy of the list of servers */
    const char *name;           /* --node-id, shown as the member's name */
    const char *advertise_urls; /* comma separated client URLs of this member */
    const struct t4_engine_ops *engine_ops; /* adopted table; NULL: the memory engine */
    void *engine_plugin;
    const char *engine_name;
    /*
     * The log's second home, or NULL. The caller owns the store but cannot reuse it,
     * because node_stop() cancels it.
     */
    struct object_store *store;
    bool store_is_built_in;       /* a folder of the data directory; rule LOCAL */
    bool store_is_probed;         /* the process has checked its conditions (I9) */
    enum commit_rule commit_rule; /* with a store: what makes an entry committed */
    uint64_t store_grace_ns;      /* how long startup waits for an unresponsive store */
    /* Called once, on any thread, when another server leads. Reads here are now stale. */
    void (*deposed)(void *arg, const struct error *why);
    /* Called when writes become possible, perhaps before node_open() returns. */
    void (*leading)(void *arg);
    void *deposed_arg;
    bool avoids_sigbus; /* no handler would have the engine rebuilt: see engine_sweep.c */
    /*
     * Optional. Called once after `deposed`, with the same argument and on a node thread,
     * when no server leads any more. To lead again, stop and close this node and reopen
     * it with `returns`.
     */
    void (*vacant)(void *arg);
    /*
     * Makes it a hosted database, whose lock says so.  Called with the same argument when
     * another process asks for the lock: close the node soon.  It must not block.
     */
    void (*hand_over)(void *arg);
    /*
     * Optional, for a hosted database in a cluster.  Asked with the same argument before it
     * takes a lock that is released, or held by a server that is not a host.  It may block.
     */
    t4_status (*may_take_lock)(void *arg, struct error *error);
    /*
     * Optional.  Called with the same argument, on every server, when a command has claimed the
     * lock or another site has marked it.  It must not block.
     */
    void (*lock_wanted)(void *arg);
    bool returns; /* reopened after `vacant`: never depose a server that may be alive */
    bool yields;  /* with `returns`: REFUSED instead of waiting for such a server */
    /* One of several servers (cluster.h). `vacant` then asks for a plain reopening. */
    bool clustered;
    struct node_standby *standby; /* instead: see standby.h */
    uint64_t new_member_id;       /* for a new data directory; 0: a random one */
    uint64_t new_cluster_id; /* likewise; a peer has told it, because the store is down */
    bool wants_majority;     /* so it starts and catches up without the store */
    struct usage *usage;     /* outlives the node; NULL: the node makes its own */
    struct usage_account *guest; /* a hosted database's account in `usage`; or NULL */
    uint64_t host_id; /* a guest's: identifies the set of servers that host it */
    struct shared_quota *shared_quota; /* outlives the node; may be NULL */
    /* Outlives the node.  NULL: only database.data_format raises it above the previous one. */
    struct format_holds *format_holds;
    struct scrub_settings scrub;
    struct store_loss known_loss; /* found while it slept */
    struct store_watch *watch;    /* a guest's host's */
    struct server_clock *clock;   /* a guest's host's; NULL: the node makes its own */
    const struct log_sink *sink; /* a guest's, for work that it does on others' threads */
    uint64_t backlog_bytes;      /* limit on uncommitted work */
    uint64_t hydration_bytes;    /* limit on checkpoint data in flight (hydrate.h) */
    uint64_t watch_bytes;        /* limit on undelivered events (watch.h) */

    /* The user's settings. A checkpoint.interval_ns of 0 disables checkpoints. */
    struct wal_settings wal;
    struct lead_settings lead;
    struct checkpoint_settings checkpoint;
    struct database_settings database;
    struct requests_settings requests;
    struct script_settings script;
    bool forbids_scripts; /* whatever needs a script fails, also a write with a trigger */
    const char *plugin_dir;        /* of script languages; NULL: the default */
    const struct formats *formats; /* of values; outlives the node; may be NULL */

    /*
     * Called once, on any thread, when the node must stop: the log's disk failed (I2), or
     * log or engine are damaged.  The process has to exit with a failure.
     */
    void (*fatal)(void *arg, const struct error *error);
    void *fatal_arg;
};

/* Fills in the defaults; env, data_dir, fatal are left to the caller. */
void node_options_default(struct node_options *o);
/*
 * Changes a server's options into those of a node that does one task and stops.  `holder`
 * names it in the lock.  It never deposes a server, discards data or removes history.
 */
void node_options_for_one_task(struct node_options *o, const char *holder);
/* Copies the user's settings into the options. */
void node_options_take(struct node_options *o, const struct settings *s);

/*
 * Locks the data directory, recovers and starts. Errors name the file and the remedy:
 * BUSY (another process has the directory), CORRUPT, INVALID (a copied directory or an
 * unknown format), NOSPACE, IO.
 *
 * With a store, the local log is joined with the store's. OK usually means that this
 * server leads. If the store is unreachable or another server's lease has yet to expire,
 * a directory with data still opens. The node then serves only serializable reads and
 * watches, and leads as soon as it can (node_status.leadership).
 */
t4_status node_open(const struct node_options *o, struct node **out, struct error *error);
/*
 * node_open() waits for threads, descriptors and memory.  To fail with T4_E_NOMEM instead,
 * call this before it, and thread_release() after it.
 */
t4_status node_reserve(unsigned more_threads, struct error *error);
/*
 * Refuses new requests (STOPPED), answers what is committed, ends watch streams, writes the
 * log's closing mark.  Requests that were evaluated and cannot be committed any more get
 * UNKNOWN_OUTCOME, and so do physical compactions that are committed and not yet done.
 * node_close() frees; no request may be outstanding.
 */
void node_stop(struct node *n);
/* Makes node_stop() release the store's lock even with --start-without-store. */
void node_release_lock_at_stop(struct node *n);
/* True once node_stop() has answered what it found.  Later requests must get STOPPED. */
bool node_has_stopped(const struct node *n);
void node_close(struct node *n);

/* --- requests ------------------------------------------------------------------------------ */

enum node_op {
    NODE_PUT,
    NODE_DELETE_RANGE,
    NODE_TXN,
    NODE_COMPACT,
    NODE_LEASE_GRANT,
    NODE_LEASE_REVOKE,
    NODE_LEASE_KEEPALIVE,
    NODE_LEASE_TIME_TO_LIVE,
    NODE_LEASE_LEASES,
    NODE_BARRIER, /* does nothing: answered once everything evaluated before is committed */
    NODE_ALARM,
    NODE_ACCOUNTS, /* reads or changes users and roles */
    NODE_MARK,     /* labels the present moment; the response is empty */
    NODE_UNMARK,   /* removes marks; the response is empty */
    NODE_FORGET,   /* one step of struct node_forget; the response is empty */
    NODE_SCRIPT,   /* calls a function, or manages modules */
    NODE_MIRROR,   /* copies a change from the mirrored etcd (mirror.h) */
    /*
     * Shrinks the storage engine's file while serving, after earlier compactions have
     * finished. Needs no leadership.
     */
    NODE_DEFRAGMENT
};

/* etcd's numbers; others are possible */
enum node_alarm_kind { ALARM_NONE = 0, ALARM_NOSPACE = 1, ALARM_CORRUPT = 2 };
enum node_alarm_action {
    NODE_ALARM_GET = 0,
    NODE_ALARM_ACTIVATE = 1,
    NODE_ALARM_DEACTIVATE = 2
};

struct node_request;

/* Submit it until is_done.  With dry_run it logs nothing, but finds the same. */
struct node_forget {
    int64_t revision;    /* to compact, and up to which stored responses go */
    uint64_t index;      /* is raised to the last entry that has done any of that */
    struct buffer after; /* where the next step goes on; the caller frees it */
    bool is_done;
};

/* How a script asks about its caller.  `e` is NULL outside the commit role. */
struct node_guard {
    void (*describe)(struct node_request *r, struct evaluation *e, struct t4_caller *out);
    enum etcd_error (*keys)(struct node_request *r, uint32_t access, struct t4_slice key,
                            struct t4_slice range_end);
    enum etcd_error (*lease)(struct node_request *r, struct evaluation *e,
                             uint32_t access, int64_t id);
};

struct node_request {
    enum node_op op;
    union {
        struct put_request put;
        struct delete_range_request delete_range;
        struct txn_request txn;
        struct accounts_request accounts;
        struct script_request script;
        struct mirror_change *mirror;
        struct node_forget *forget;
        struct mark *mark; /* the node sets its revision and time */
        struct {
            const struct t4_slice *keys; /* of their records */
            size_t n;
        } unmark;
        struct {
            int64_t revision;
            bool physical;
        } compact;
        struct {
            int64_t id, ttl;
        } lease_grant;
        struct {
            int64_t id;
            bool keys;
            bool is_ending; /* the node's: this revocation takes several revisions */
            uint32_t limit; /* a list: only the lowest ids from `id` on; 0: all */
        } lease;
        struct {
            enum node_alarm_action action;
            uint64_t member;
            int32_t kind;
        } alarm;
        struct {
            uint64_t due_ns; /* by the leases' clock */
        } expire;            /* private to the node */
    };
    struct origin origin; /* recorded in the entry; its bytes stay valid until done() */
    uint32_t bytes;       /* size of the encoded request, for the backlog's bound */
    bool
        object_durable; /* answer only when everything seen is in the object store, too */
    bool ignores_loss;  /* with that: it needs the upload, but promises no durability */
    /*
     * Called exactly once, on any thread, perhaps before node_submit() returns.  May submit
     * again and may free the request.
     */
    void (*done)(struct node_request *r);
    /*
     * May be NULL.  Called when the request has its place in the log, just before it is
     * evaluated.  An error refuses it.  Must not block.
     */
    enum etcd_error (*admit)(struct node_request *r, struct evaluation *e);
    bool admit_reads_leases; /* first fetch the key lists of the request's leases */

    /* Commit nothing, and answer a write with a t4.v1.CallResponse about its effects. */
    bool dry_run;
    bool as_expiry; /* in a dry run: triggers see the deletions as an expiry */
    bool no_triggers;
    bool rights_changed;            /* set by admit(): a call must run again */
    const struct node_guard *guard; /* NULL: a script may do everything */
    struct failure_report *failure; /* explains ETCD_FAILURE; may be NULL */
    struct trace *trace;            /* NULL unless the request is traced */
    /* Who pays for the request; valid until done().  NULL: the server's own work. */
    struct usage_account *account;
    const struct usage_refusal *refusal; /* the limit behind an error, or NULL */
    struct budget budget; /* the submitter sets its limits, and releases its charge */
    bool is_relayed;      /* it arrived at a follower, at an unknown earlier time */
    bool
        may_be_overtaken; /* by later requests, while it reads much or waits for the disk */

    /* NODE_TXN: store the response under this key, or replay it.  May be NULL. */
    const struct idempotency *idempotency;
    /* NODE_TXN: a system record for the same entry, even if no key changes.  May be NULL. */
    const struct mutation *record;

    /* The answer: on ETCD_OK a complete response message, which the callback takes over. */
    enum etcd_error error;
    struct chain response;

    /* private to the node */
    struct node_request *next;
    struct fair_item queued;
    uint64_t release_index, evaluated_ns;
    uint64_t arrived_ns;        /* of a keepalive or an expiry, by the leases' clock */
    uint64_t paced_until_ns;    /* pacing holds it back until then at most */
    int64_t awaited_compaction; /* a write over the quota waits or waited for this one */
    struct intake *intake;
    struct publication *publication; /* while a cluster confirms the response */
    struct script_task *task;        /* NODE_SCRIPT */
    bool was_cold;                   /* its keys have been read from the disk */
    struct rehearsal *rehearsal;     /* of a long transaction, or NULL */
    uint32_t filling_epoch;          /* when its data was found to be on this disk */
    struct leadership_wait wait;
    struct hydration_wait hydration;
};

/*
 * True if this server certainly leads. Ask *after* a linearizable read. If false, the
 * result may be stale: wait with node_when_proven() and read again.
 *
 * In a cluster it is always false. Wait first: any read after a successful wait is current.
 */
bool node_is_proven(struct node *n);
/* As leadership_when_proven(). */
bool node_when_proven(struct node *n, struct leadership_wait *w);
/* Can a request ask for object durability here? */
bool node_has_store(const struct node *n);

/* The request must have been validated (txn_validate_*()).  Any thread; does not block. */
void node_submit(struct node *n, struct node_request *r);
/*
 * Calls r->done() when this server's engine has carried out r->compact, which must be
 * published here. Keeps r->response, unless the node stops first (UNKNOWN_OUTCOME).
 */
void node_when_compacted(struct node *n, struct node_request *r);

/*
 * Reads at the published state.  max_keys and *too_long as range_read(): pass 1,000 on a
 * polling thread and repeat with 0 on a worker.  Any thread.
 */
enum etcd_error node_range(struct node *n, const struct range_request *r,
                           uint32_t max_keys, bool *too_long, struct budget *budget,
                           struct chain *out);
/*
 * Reads the next chunk of a range (see range_read_chunk()). Start with a zeroed *p. The
 * first call fixes the revision and sets *header. Any thread.
 */
enum etcd_error node_range_chunk(struct node *n, const struct range_request *r,
                                 size_t max_bytes, uint32_t max_keys,
                                 struct range_progress *p, struct response_header *header,
                                 struct chain *out);
/* A read-only transaction.  Otherwise as node_range(), but it needs a budget. */
enum etcd_error node_txn_read_only(struct node *n, const struct txn_request *r,
                                   uint32_t max_keys, bool *too_long,
                                   struct budget *budget, struct chain *out);
/*
 * A short read of a range, or else a transaction, that does not wait for the disk.  After
 * READ_FAILED, repeat it with one of the functions above on node_disk_workers().
 */
enum etcd_error node_read_from_memory(struct node *n, const struct range_request *range,
                                      const struct txn_request *txn, uint32_t max_keys,
                                      bool *too_long, struct chain *out);

/*
 * Checks whether the data is on this disk or must be fetched from the checkpoint. Call
 * these before the reads above; node_submit() does its own check. After WAITS, w->done()
 * reports a failure or the time to ask again. After REFUSED, see w->status. Any thread.
 */
enum hydration_answer node_range_ready(struct node *n, const struct range_request *r,
                                       struct hydration_wait *w);
enum hydration_answer node_txn_ready(struct node *n, const struct txn_request *r,
                                     struct hydration_wait *w);
enum etcd_error node_hydration_error(t4_status status);

/*
 * Registers fn to run, on any thread, whenever node_leads() changes. It must not call
 * this function. NULL unregisters it, and waits for a running call.
 */
void node_on_lead_change(struct node *n, void (*fn)(void *arg), void *arg);
/*
 * Registers the function that the leader asks before leases expire.  It returns a time up to
 * which all keepalives that reached a follower have been submitted here.  If that is before
 * `wanted`, it sees to it that a later call returns `now`.  It must not block.  NULL
 * unregisters it, and waits for a running call.
 */
typedef uint64_t node_followers_heard(void *arg, uint64_t wanted, uint64_t now);
void node_on_expiry(struct node *n, node_followers_heard *fn, void *arg);
/* True if this server believes that it leads, and accepts writes. Any thread. */
bool node_leads(const struct node *n);

/* --- users and roles ---------------------------------------------------------------- */

/*
 * The published accounts; release them with accounts_unref().  They are at least as new as
 * any data that was read before the call.  Any thread.
 */
struct accounts *node_accounts(struct node *n);
/* Two facts about them, without a lock.  To get both, ask in this order. */
uint64_t node_accounts_serial(const struct node *n);
bool node_auth_is_enabled(const struct node *n);

/* The same on every server of this database, and different for a branch. */
#define NODE_DATABASE_ID_BYTES 33
void node_database_id(const struct node *n, char out[NODE_DATABASE_ID_BYTES]);

/* For admit(): the state after all earlier requests, committed or not. */
struct accounts *node_evaluated_accounts(struct evaluation *e);
bool node_evaluated_has_lease(struct evaluation *e, int64_t id);
/* End the reader before admit() returns. */
enum etcd_error node_evaluated_read(struct evaluation *e, struct mvcc_reader *reader,
                                    int64_t *revision, int64_t *compacted);
/* Gets a lease's keys in order.  It may set *skip_to to a range_end.  An error stops. */
typedef enum etcd_error node_key_visitor(void *arg, struct t4_slice key,
                                         struct t4_slice *skip_to);
enum etcd_error node_visit_lease(struct evaluation *e, int64_t id,
                                 node_key_visitor *visit, void *arg);
/* Who granted it.  Empty if nobody was logged in, or if there is no such lease. */
struct t4_slice node_lease_owner(struct evaluation *e, int64_t id);
enum etcd_error node_visit_all_leases(struct evaluation *e, node_key_visitor *visit,
                                      void *arg);

/* --- scripts ------------------------------------------------------------------------ */

/*
 * node_submit() for NODE_SCRIPT.  A short call runs on this thread if `may_run_here`, and
 * everything else on a script thread.
 */
void node_script_submit(struct node *n, struct node_request *r, bool may_run_here);
/* True if the published modules declare this function read-only. */
bool node_script_is_read_only(struct node *n, struct t4_slice name);
/* Appends the metrics of each function and trigger. */
void node_script_metrics(struct node *n, struct buffer *out);
/* The data format that this server has reached. */
uint32_t node_data_format(const struct node *n);

/* Identifies the published modules.  The watch hub asks its guards when they change. */
uint64_t node_modules_serial(struct node *n);

enum node_script_read { SCRIPT_READ_DONE, SCRIPT_READ_TOO_LONG, SCRIPT_READ_NEEDS_LOG };
/*
 * Runs a read-only function at the published state.  After TOO_LONG, repeat it on a script
 * thread with `may_take_long`.  After NEEDS_LOG, use node_script_submit().
 */
enum etcd_error node_script_read(struct node *n, struct node_request *r,
                                 bool may_take_long, enum node_script_read *how);
/* Queues a job of this request for a script thread. */
enum etcd_error node_script_queue(struct node *n, struct node_request *r,
                                  struct job *job);

/* --- the whole state -------------------------------------------------------------------------- */

/*
 * These jobs read the whole database, one at a time on a dedicated thread. They wait for
 * hydration with the same timeout as a read.
 */
struct node_state_job {
    struct job job;
    struct usage_account *account; /* who pays for it */
    _Atomic bool cancelled;        /* any thread may set this to end the job early */
};
/* Queues a job. Returns false if too many are waiting. Any thread. */
bool node_state_submit(struct node *n, struct node_state_job *job);
/* Closes a temporary file on that thread, because freeing gigabytes takes seconds. */
void node_state_discard(struct node *n, struct env_file *file);

struct node_kv_hash {
    struct response_header header; /* with the current revision */
    uint32_t hash;
    int64_t revision, compacted; /* as hashed; compacted is -1 if never */
};
/*
 * etcd's HashKV and Hash. Revision 0 means the current one, and a negative revision
 * hashes nothing. Call on the job's thread.
 */
enum etcd_error node_hash_kv(struct node *n, struct node_state_job *job, int64_t revision,
                             struct node_kv_hash *out);
enum etcd_error node_hash(struct node *n, struct node_state_job *job,
                          struct node_kv_hash *out);
/*
 * Writes the state as an etcd database to an unnamed file, which the caller closes
 * through node_env(). Call on the job's thread.
 */
enum etcd_error node_snapshot(struct node *n, struct node_state_job *job,
                              struct env_file **file, uint64_t *size);
struct env *node_env(struct node *n);
/* As given to node_open().  Of the strings, only engine_name and plugin_dir are valid. */
const struct node_options *node_options_of(const struct node *n);
const char *node_temporary_dir(const struct node *n);
/* The local log, for reading up to the entry *committed.  Any thread. */
struct wal *node_log(struct node *n, uint64_t *committed);

struct workers *node_workers(struct node *n);
/* For short requests that wait for the disk. */
struct workers *node_disk_workers(struct node *n);
struct watch_hub *node_watch_hub(struct node *n);
struct metrics *node_metrics(struct node *n);
struct usage *node_usage(struct node *n);
/* The account above those of its clients: its own if it is a guest, or else the server's. */
struct usage_account *node_clients(struct node *n);
/* What the client is told about r->error.  It may lie in r->failure. */
const char *node_error_text(const struct node_request *r);

#define NODE_ALARMS_MAX 32u /* active at once; more are refused */
struct node_alarm {
    uint64_t member_id;
    int32_t kind;
};

struct node_status {
    uint64_t cluster_id, member_id, term, index, applied_index;
    int64_t revision, compacted_revision;
    uint64_t db_bytes, db_in_use_bytes, db_records; /* including internal records */
    uint64_t db_coming_bytes; /* what memtables are about to add there */
    bool nospace;             /* any NOSPACE alarm is active */
    bool disk_full;           /* the one alarm that clears without being disarmed */
    bool corrupt;             /* any CORRUPT alarm is active */
    bool stopping;
    struct node_alarm alarm[NODE_ALARMS_MAX + 1]; /* all active alarms */
    uint32_t n_alarms;
    uint32_t data_format;
    int64_t quota_bytes;       /* negative: none */
    uint64_t quota_used_bytes; /* the engine's bytes in use, plus memtables */
    bool has_store, store_is_built_in;
    struct store_loss loss;
    uint32_t n_damaged_guests;         /* 0 for a guest */
    uint64_t disk_lasts_s;             /* during an outage of the store; else 0 */
    struct leadership_view leadership; /* with a store */
    bool began_from_checkpoint;        /* this run started or resumed hydration */
    struct hydration_view hydration;
    struct checkpoint_view checkpoint; /* while this server leads */
    const char *name, *advertise_urls; /* valid as long as the node */
    const char *engine_name;
};
void node_status(struct node *n, struct node_status *out);
/* The node must have a store. See log/leadership/lag.h. */
struct lag_history;
void node_lag_history(struct node *n, struct lag_history *out);
/* The long work in progress. See base/env/task.h. */
struct task_list *node_tasks(struct node *n);
/* Header with ids, term and the published revision. */
void node_header(struct node *n, struct response_header *out);
/* Brings the gauges (revision, sizes, queue) up to date before metrics are rendered. */
void node_refresh_metrics(struct node *n);

/*
 * Test hook: while held, the sync thread takes no group, so that nothing new is committed.
 * Used by the I1 test through the environment variable T4_TEST_HOLD_SYNC (see the server).
 */
void node_hold_sync(struct node *n, bool hold);

/*
 * Locks a data directory as a server would, for a command that works on its built-in
 * store. Errors: BUSY if it is in use, INVALID if it is a copy.
 */
struct node_directory {
    struct env *env;
    struct env_file *lock;
    struct leadership_recollection memory; /* of its store */
};
t4_status node_directory_hold(struct env *env, const char *data_dir,
                              struct node_directory *out, struct error *error);
void node_directory_release(struct node_directory *d);
/* Only takes the lock, so it accepts a copy.  Close *lock if it is set, even after a failure. */
t4_status node_directory_lock(struct env *env, const char *data_dir,
                              struct env_file **lock, struct error *error);

/*
 * A data directory's identity, read without locking or writing. NOTFOUND means that the
 * directory does not exist or is not t4's.
 */
struct node_directory_view {
    uint64_t cluster_id, lineage, generation, incarnation, member_id;
    uint32_t data_format;
    bool copied;                           /* the directory is a copy */
    struct leadership_recollection memory; /* of its store */
};
t4_status node_directory_look(struct env *env, const char *data_dir,
                              struct node_directory_view *out, struct error *error);

#endif
