/*
 * leadership.h - decides which server leads a prefix of the object store, and joins the
 * local log with the chain there.
 *
 * Each data directory has one store thread. It takes the term, waiting if another server
 * may lead, and joins the logs. It then uploads synced entries, renews the leadership
 * lease on demand, notices a take-over, and finally releases the lock. Only the segments'
 * PUTs run beside it, on objectlog's threads.
 *
 * There are two commit rules. Under OBJECT an entry commits when it is in the chain,
 * which the events report. Under LOCAL it commits when it is synced here, and is uploaded
 * later. That lag is limited by age and shown in the status.
 *
 * Invariants
 *  (1) Only synced entries are uploaded, in order and without a gap.
 *  (2) An entry is reported as uploaded only after the chain has accepted its segment
 *      and all earlier ones.
 *  (3) After a join, the local log holds every entry of the chain.
 *  (4) An acknowledged write is truncated only on request (discard_divergent_tail), or after
 *      its cluster went on without it. It is saved to a file first.
 *  (5) We record a term in the directory before asking for it. After a restart we can
 *      thus tell whether a lock that names us is our latest (I5).
 *  (6) A lease counts from before its renewal was sent, and is never reported as valid
 *      after it has run out (lease.pml).
 *  (7) A single server leads without its store only if its directory has left the lock
 *      unreleased under LOCAL, and has seen no sign of losing it since (kept_lock.c).
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef LEADERSHIP_LEADERSHIP_H
#define LEADERSHIP_LEADERSHIP_H

#include "base/env/env.h"
#include "base/hints.h"
#include "base/metrics.h"
#include "base/settings/settings.h"
#include "format/objects.h"
#include "log/wal/wal.h"
#include "plugin/object/object.h"

/* A single server without a lease checks its lock this often: 432 times a day. */
#define LOCK_LOOK_NS UINT64_C(200000000000)

/* This file in a data directory lets it start without its store. */
#define KEPT_LOCK_FILE "kept-lock"

struct leadership;
struct newest_manifest;

enum leadership_state {
    LEADERSHIP_SEEKING, /* not leading yet: waiting for the store or for the lock */
    LEADERSHIP_LEADING,
    LEADERSHIP_FOLLOWING, /* a standby has joined its store */
    LEADERSHIP_DEPOSED,   /* another server has taken over; final */
    LEADERSHIP_ENDED      /* stopped, or failed */
};

struct leadership_acquired {
    uint64_t term, generation;
    uint64_t object_frontier; /* index up to which the chain holds the log */
    int64_t object_revision;  /* of that entry */
    struct chain_floor place; /* where the chain continues */
    uint64_t gap_end;     /* the chain lacks a slot below this one; 0: none is known */
    bool all_leases_full; /* a reset entry was appended: every lease gets its full time */
    bool is_detached; /* a single server has not reached its store; `attached` follows */
};

struct leadership_options {
    struct env *env;
    struct object_store *store; /* owned by the caller */
    const char *data_dir;
    const char *address;   /* ours, for other servers' messages */
    enum commit_rule rule; /* the rule to lead by */
    uint64_t incarnation;
    struct lead_settings set; /* window: 1 to WINDOW_MAX */
    /*
     * This server was deposed and restarted itself. It must not depose a server that may
     * be alive.
     */
    bool returns;
    bool yields; /* with `returns`: fail instead of waiting for such a server */
    /*
     * The store is inside the data directory. The directory's lock proves leadership, and
     * nothing waits for the store. Requires the rule LOCAL.
     */
    bool built_in;
    bool wants_majority; /* see leadership_prepare() */
    bool is_probed;      /* this process has already checked the store's conditions */
    /* Not 0: a standby, which never leads, and reads its store this often. */
    uint64_t follow_ns;
    struct metrics *metrics;
    const char *server_dir; /* has a cluster's list of servers; may be NULL */

    /* All are called on the store thread, with no lock held. */
    void *arg;
    uint64_t (*now_ms)(void *arg); /* the time for an entry */
    /* The eras of the node's state, which has all that was applied, and perhaps more. */
    void (*read_eras)(void *arg, struct era_list *out);
    /* Marks the directory with at least this data format, before the log gets such entries. */
    t4_status (*raise_format)(void *arg, uint32_t data_format, struct error *error);
    /*
     * The local log is too far behind: rebuild the engine from this checkpoint. Runs
     * before the log starts, and `acquired` follows.  With `keeps_old`, the old engine may have
     * writes that the store lacks, and stays until the operator deletes it.
     */
    t4_status (*rebase)(void *arg, const struct checkpoint_object *c, bool keeps_old,
                        struct error *error);
    /*
     * The term is ours, but the store is too full for the log's tail, so `acquired` must
     * wait.  Deletes what it can, and is called again as long as that does not suffice.
     */
    void (*make_room)(void *arg, uint64_t term);
    /*
     * The term is ours, the log is joined and started.  Returning anything but OK ends the
     * leadership with `failed`.
     */
    t4_status (*acquired)(void *arg, const struct leadership_acquired *a,
                          struct error *error);
    /* Instead, on a standby, after each read.  The newest checkpoint ends at `covered`. */
    t4_status (*followed)(void *arg, const struct leadership_acquired *a,
                          uint64_t covered, struct error *error);
    /* The chain holds everything up to `index`; the revisions are those after that entry. */
    void (*uploaded)(void *arg, uint64_t index, int64_t revision, int64_t compacted);
    /*
     * Follows `uploaded`, for the checkpointer. The chain accepted `bytes` of entries and
     * continues at `place`.
     */
    void (*accepted)(void *arg, uint64_t index, int64_t compacted, uint64_t bytes,
                     const struct chain_floor *place);
    /* A detached server has taken this term.  The log must record it before this returns OK. */
    t4_status (*next_term)(void *arg, uint64_t term, struct error *error);
    /* After that, or leadership_attach(): the chain is fenced, and is a prefix of our log. */
    void (*attached)(void *arg, const struct leadership_acquired *a);
    /* Instead: it has entries that our log lacks. */
    void (*diverged)(void *arg, const struct error *why);
    /* The manifest is being replaced: make no checkpoints until the next `accepted`. */
    void (*reseeding)(void *arg);
    /* Another server leads.  Nothing may be acknowledged any more. */
    void (*deposed)(void *arg, const struct error *why);
    /*
     * Optional. After `deposed`: no server leads any more, and our log can be joined with
     * the store's. To lead again, start over with `returns`.
     */
    void (*vacant)(void *arg);
    /* Only for a hosted database: another process has asked for the lock. */
    void (*hand_over)(void *arg);
    /* Optional.  A command has claimed the lock, or another site has marked it.  Any thread. */
    void (*lock_wanted)(void *arg);
    /* The store is damaged, refuses us for good, or the log failed. Any thread. */
    void (*failed)(void *arg, const struct error *error);
    /*
     * A caller found leadership unproven, or a renewal ended that. The time in between must
     * not count against leases. It runs on any thread, under our lock.
     */
    void (*unproven)(void *arg, bool is_unproven);
    /*
     * The view's `state` or `degraded` has changed, or a wait needs leadership_tick().  Any
     * thread; may be NULL.
     */
    void (*changed)(void *arg);
    /* leadership_describe_loss() has another answer.  May be NULL. */
    void (*loss_changed)(void *arg);
    /* While idle, check the lock and the manifest only each nth time.  Under our lock; may be NULL. */
    uint32_t (*idle_rounds)(void *arg);
};

/* A store's identity. */
struct leadership_ids {
    bool found; /* false: the prefix is empty */
    uint64_t cluster_id, lineage, generation;
    /* In leadership_set_ids(): the lowest format to lead with. */
    uint32_t data_format;
    bool has_members; /* so the store may lack acknowledged writes */
};

/*
 * Reads the directory's memory of the store and makes the handle; no request is sent.  The
 * directory exists and is locked.  CORRUPT: the memory is damaged.
 */
t4_status leadership_new(const struct leadership_options *options,
                         struct leadership **out, struct error *error);
void leadership_free(struct leadership *l);
/* Reads the ids from the store for a new directory, retrying for a few seconds. */
t4_status leadership_identify(struct leadership *l, struct leadership_ids *ids,
                              struct error *error);
/* Sets the directory's identity. */
void leadership_set_ids(struct leadership *l, const struct leadership_ids *ids,
                        uint64_t incarnation);
/* The commit rule this directory last led by; 0: it never led. */
enum commit_rule leadership_last_rule(const struct leadership *l);

/*
 * Names the checkpoint that the engine is still being filled from. The engine is useless
 * once the store stops listing it. NULL: none.
 */
void leadership_set_base(struct leadership *l, const struct checkpoint_object *c);
/* The engine is lost, and the local log begins at entry `begins`: a checkpoint is needed below it. */
void leadership_need_base(struct leadership *l, uint64_t begins);
/* Reads the entries up to `flushed` that a join will need, which wal_open() may not have. */
t4_status leadership_check_log(const struct leadership *l, struct wal *wal,
                               uint64_t flushed, struct error *error);
/*
 * Replaces a single server's log, whose damage *error describes. That error stays if the store
 * lacks the entries. *keeps_engine: the new log continues from `flushed`. *folder has the old
 * log; always free it.
 */
[[nodiscard]] t4_status leadership_heal_log(struct leadership *l,
                                            const struct wal_options *options,
                                            uint64_t flushed, bool *keeps_engine,
                                            char **folder, struct error *error);
/*
 * Hands over a log that is open but not started. `whole` is false if recovery found signs
 * that it has lost its end. Returns false if it has, by those signs or by the memory.
 */
bool leadership_set_log(struct leadership *l, struct wal *wal,
                        const struct wal_recovered *recovered, bool whole);
/* The node's state includes the log up to here, so a join must not silently cut below it. */
void leadership_set_applied(struct leadership *l, uint64_t index);

/* Starts the store thread of a single server. */
void leadership_start(struct leadership *l);

/*
 * Waits until the outcome is known, or at most ns; returns the state.  SEEKING: not yet, *why
 * says what is waited for.  ENDED: *why is the failure.
 */
enum leadership_state leadership_wait(struct leadership *l, uint64_t ns,
                                      struct error *why);
enum leadership_state leadership_state(struct leadership *l);

/* The log is durable here up to `index`; `bytes` more than at the last call.  Sync thread. */
void leadership_synced(struct leadership *l, uint64_t index, size_t bytes);
/*
 * Returns the chain index that store-memory durably records, from which the next start
 * will read. leadership_remember() updates it soon, and with the next segment. Any thread.
 */
uint64_t leadership_remembered(struct leadership *l);
void leadership_remember(struct leadership *l);
/* Uploads through `index` as soon as it is synced, for a waiting request. Any thread. */
void leadership_hurry(struct leadership *l, uint64_t index);
/* True while a damaged entry, which only this log had, stops the uploads. Any thread; cheap. */
bool leadership_is_stuck(struct leadership *l);
/*
 * True while the lock or the manifest is known to be missing, damaged or older. Nothing in the
 * store counts as durable then. Any thread; cheap; `l` may be NULL.
 */
bool leadership_store_is_lost(struct leadership *l);
/* The same. If true, it also says which. */
bool leadership_describe_loss(struct leadership *l, char *out, size_t size);
#define STORE_LOSS_ADVICE "only the servers' disks have the whole database; " RECOVER_HINT
/* Every handle that writes the manifest for this leader needs it as its option `newest`. */
struct newest_manifest *leadership_manifest(struct leadership *l);
/* Raises the store's lock to this format before any later entry is uploaded. Any thread. */
void leadership_require_format(struct leadership *l, uint32_t data_format);
/*
 * For a restore in place.  Both wait for the store thread.  The first returns where the
 * chain ends (UNAVAILABLE: not leading).  The second continues after the restore's
 * checkpoint: the local log must already do so, and everything before must be uploaded.
 */
t4_status leadership_place(struct leadership *l, struct chain_floor *place,
                           struct error *error);
void leadership_skip(struct leadership *l, const struct checkpoint_object *restored);
/*
 * Brackets the time in which the manifest may have a restore that the log lacks, so that a start
 * after a crash asks the store.  It waits for the store thread.  Do not swap after a failure.
 */
[[nodiscard]] t4_status leadership_expect_restore(struct leadership *l, bool expects,
                                                  struct error *error);

/*
 * True if this server certainly leads at this moment.  Under OBJECT that is the lease; asking
 * is what keeps it renewed.  Any thread; cheap.
 */
bool leadership_is_proven(struct leadership *l);

/* A wait for proof. done() runs once, on any thread, but never inside the call below. */
struct leadership_wait {
    void (*done)(struct leadership_wait *w, bool proven);
    struct leadership_wait *next;
    uint64_t until_ns;
    /* In a cluster (node/member/member_waits.c): what must be published, and the term to confirm. */
    uint64_t index, term;
    int64_t revision;
    bool is_brief; /* done() reads one key at most, so a busy thread may call it */
};
/* False: not the leader, or too many wait; done() will not be called. */
bool leadership_when_proven(struct leadership *l, struct leadership_wait *w);
/* Ends the waits that have timed out. Call it a few times a second. */
void leadership_tick(struct leadership *l);

/*
 * Uploads the rest, releases the lock and ends the thread, giving up on the store after
 * timeout_ns. Stop the log's sync thread first.
 */
void leadership_stop(struct leadership *l, uint64_t timeout_ns);
/* If it has failed, waits for the thread.  leadership_stop() then leaves the store usable. */
void leadership_await_end(struct leadership *l);
/* With --start-without-store, that keeps the lock unless this comes first.  Any thread. */
void leadership_release_at_stop(struct leadership *l);
/* True while the store refuses a write for lack of space; never for the built-in one. */
bool leadership_store_is_full(struct leadership *l);
/* True while a built-in store looks complete, and we cannot take its lock.  Any thread. */
bool leadership_refuses_writes(struct leadership *l);

/* For status and metrics.  Any thread. */
struct leadership_view {
    enum leadership_state state;
    enum commit_rule rule;
    uint64_t term, synced_index, object_index, waiting_bytes;
    int64_t object_revision;
    uint64_t waiting_ns; /* age of the oldest entry that is not in the store; 0: none */
    bool degraded;
    bool is_detached;    /* it leads, and has not reached its store; implies degraded */
    bool is_lost;        /* see leadership_store_is_lost(); implies degraded */
    bool refuses_writes; /* see leadership_refuses_writes() */
    char url[1024], why[512]; /* why: of degraded, seeking or deposed */
};
void leadership_look(struct leadership *l, struct leadership_view *out);

/* What a data directory, which the caller holds, remembers of its store. */
struct leadership_recollection {
    char url[1024]; /* "": nothing is remembered */
    bool built_in;
    /* Built-in store only: the last server stopped cleanly and uploaded everything. */
    bool all_in_store;
    bool was_standby; /* it has followed a standby's store, and has not led since */
    uint64_t lock_counter, manifest_counter; /* highest seen */
    struct chain_floor place;                /* the chain has been this long */
    uint64_t term;                           /* the last that it has asked for */
    uint32_t rule; /* enum commit_rule of its own newest term; 0: it never led */
};
/* CORRUPT: the memory is damaged. */
t4_status leadership_recall(struct env *env, const char *data_dir,
                            struct leadership_recollection *out, struct error *error);
/* Replaces the memory of a directory that is not open, and now has a copy of a peer's log. */
[[nodiscard]] t4_status
leadership_adopt_memory(struct env *env, const char *data_dir,
                        const struct leadership_ids *ids,
                        const struct leadership_recollection *from, struct error *error);
/* Makes the next start of a directory that is not open wait for its store. */
[[nodiscard]] t4_status leadership_disown_lock(struct env *env, const char *data_dir,
                                               struct error *error);
/* Makes one request.  It waits for five seconds at most. */
bool leadership_store_answers(struct object_store *store);

/* --- one of several servers (clustered.c) --------------------------------------------- */

/* These replace leadership_start() and _stop(). One thread at a time, except where noted. */

/* Sets up the store that leadership_identify() found empty. Another server may be faster. */
[[nodiscard]] t4_status leadership_create(struct leadership *l, struct error *error);
/*
 * Makes the store and a directory of this data format fit for a cluster, waiting for the
 * store if it must. out->term is the term to promise.
 * A voter with an intact directory asks no store. With `wants_majority`, UNAVAILABLE means
 * that the store is down, and only a peer can supply a state.
 */
t4_status leadership_prepare(struct leadership *l, uint32_t data_format, bool is_voter,
                             struct leadership_acquired *out, struct error *error);
/*
 * Makes the local log contain the chain. A server that `leads` this term fences it first.
 * UNAVAILABLE: try again. Even then the log may have changed, and needs wal_start() with
 * out->term. Other errors are permanent.
 */
t4_status leadership_fetch(struct leadership *l, uint64_t term, bool leads,
                           struct leadership_acquired *out, struct error *error);
/*
 * True after a fetch that failed because the cluster went on without entries that the node
 * has applied. The node must reopen with an empty engine; the next fetch then saves them.
 */
bool leadership_is_latecomer(const struct leadership *l);
/*
 * Follows a leader's fetch, once its log is complete. With `alone`, it uploads the log and
 * a reset entry (I10). `once_had` is the last entry of a log that this directory has lost,
 * or 0. Errors are as for the fetch.
 */
[[nodiscard]] t4_status leadership_begin_term(struct leadership *l, uint64_t term,
                                              bool alone, uint64_t once_had,
                                              struct leadership_acquired *out,
                                              struct error *error);
/* Then starts the store thread. It only uploads. */
void leadership_upload(struct leadership *l, uint64_t term);
/*
 * After votes or a handover, these two replace the last three, and neither waits. The first
 * begins the term, with what is known of the chain. Voters then report only committed
 * entries as synced. Once the lock has its term, the second starts the store thread, which
 * fences the chain and uploads. That needs leadership_can_attach() and a reserved thread.
 */
void leadership_begin_unfenced(struct leadership *l, const struct leadership_acquired *a);
void leadership_attach(struct leadership *l, uint64_t committed);
/* False while the store thread of an earlier term is still in a request. */
bool leadership_can_attach(struct leadership *l);
bool leadership_is_abandoned(struct leadership *l);
/* Records why the store is failing, or with NULL that it has recovered. Any thread. */
void leadership_note_degraded(struct leadership *l, const struct error *why);
/*
 * The same for a follower's own requests. This is only reported: by the metric, and by the
 * second function, which returns false if they succeed. Any thread.
 */
void leadership_note_follower(struct leadership *l, const struct error *why);
bool leadership_follower_fails(struct leadership *l, char *why, size_t size);
/* Reports a lock that was just read or written, or with NULL an unusable one. Any thread. */
void leadership_saw_lock(struct leadership *l, const struct lock_object *lock);
/* Reports a loss for a leader by votes that cannot attach. It may ask the store first. */
void leadership_lacks_lock(struct leadership *l, const struct error *why);
/* Keeps new databases out of the prefix, if it was emptied. Any thread; it blocks. */
void leadership_mark_prefix(struct leadership *l);
/* With `delay`, segments wait until they are full or old. Any thread. */
void leadership_delay_uploads(struct leadership *l, bool delay);
/* Cancels the uploads or the fetch, without waiting. Any thread. */
void leadership_abandon(struct leadership *l, bool for_good);
/* A follower's log is known to contain the chain up to this place. */
void leadership_follow(struct leadership *l, const struct chain_floor *place, bool save);
/* Waits for the abandoned store thread, and saves the memory. */
void leadership_end(struct leadership *l);

/* The end of what a directory uploaded in its last term as the leader, without the hash; or zeros. */
struct chain_floor leadership_last_upload(struct env *env, const char *data_dir);

#endif
