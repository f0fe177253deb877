/*
 * checkpoint.h - the leader's checkpointer: makes runs and checkpoints from the log,
 * folds runs, makes archives, and removes what is no longer needed.
 *
 * One thread, t4-checkpoint, does this in turn, so only one thread of this server writes
 * the manifest.  Folds have threads of their own.  Clients never wait for any of them, but
 * writers are paced if checkpoints are too slow.  The checkpointer reads the local log and
 * the object store.  It reads the storage engine only to repair the store (I11).
 *
 * Threads: the store thread calls checkpointer_mark().  Any thread may call
 * checkpointer_look() and checkpointer_stop().  The thread that made the checkpointer
 * calls the rest.
 *
 * Invariants
 *  (1) a checkpoint ends at an accepted segment: everything in it is in the chain and committed
 *  (2) the same interval of the log gives the same objects on every node
 *  (3) everything that a manifest names was stored before it; an object from an earlier
 *      process is named only if the replaced manifest reaches it
 *  (4) the manifest's list decides: what it does not reach is never named again.  So a
 *      removal may come late, twice, or from a deposed leader (pin.pml)
 *  (5) nothing is deleted unless every listing, and every object that tells what is
 *      needed, was read completely (I8); the slot of a fence or a leftover is never free
 *      again (I6)
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CHECKPOINT_CHECKPOINT_H
#define CHECKPOINT_CHECKPOINT_H

#include "base/env/env.h"
#include "base/metrics.h"
#include "base/settings/settings.h"
#include "data/history/record_copy.h"
#include "format/objects.h"
#include "format/sst/sst.h"
#include "format/store_damage.h"
#include "log/wal/wal.h"
#include "plugin/object/object.h"

struct checkpointer;

/*
 * An accepted segment: the chain holds the log up to `index`, and continues at `place`.
 */
struct checkpoint_mark {
    uint64_t index;
    uint64_t bytes; /* of its entries, before compression */
    struct chain_floor place;
    /*
     * The revision of the last compaction up to `index`.  -1: none since the first mark.
     * 0: unknown, so the checkpointer has to read the log twice.
     */
    int64_t compacted;
};

/* What the checkpointer must know about the local disk. */
struct checkpoint_space {
    /* A checkpoint is due after this much log, so that the log can go; 0: no hurry. */
    uint64_t due_bytes;
    uint64_t room; /* how much it may write; UINT64_MAX: the store is on another disk */
    uint64_t history_bytes;  /* limit on everything but the newest checkpoint */
    uint64_t unfolded_bytes; /* up to this size, only the number of runs causes a fold */
    /* With limited room: the size of all data, as compacted up to this revision. */
    uint64_t live_bytes; /* UINT64_MAX: unknown */
    int64_t compacted;
};

/* Gets all records.  Of `state`, only the index and the revisions are set. */
struct checkpoint_seed;
typedef t4_status engine_state_fn(void *arg, const struct checkpoint_seed *state,
                                  struct sst_source records, struct error *error);

struct checkpointer_options {
    struct env *env;
    struct object_store *store;     /* belongs to the caller */
    uint64_t incarnation;           /* of this data directory */
    const char *address;            /* of this server; belongs to the caller */
    uint64_t timeout_ns;            /* for one request */
    struct newest_manifest *newest; /* see struct objectlog_options */
    uint64_t first_pause_ns;        /* before the second try; 0: 50 ms */
    uint64_t term, generation;      /* of this leader */
    /*
     * Entries come from here, or from the chain if this is NULL or does not reach back
     * far enough.
     */
    struct wal *wal;
    struct record_copy copy; /* for lost files that the log cannot give */
    bool has_gap; /* the store has lost a part of the log below the first mark */

    struct checkpoint_settings set;
    /*
     * The least time between two checkpoints; 0: 60 s, or the interval if that is less.
     */
    uint64_t least_interval_ns;
    uint64_t fold_runs; /* fold a small checkpoint at this many runs; 0: 16 */
    /* How much log makes one run; 0: 32 MiB, which only tests may change. */
    uint64_t build_bytes;
    bool trusts_entry_times; /* retire by them alone; only for tests that invent them */
    struct block_pool *pool; /* for sorting, or NULL; belongs to the caller */
    struct metrics *metrics;

    /* The callbacks run on the checkpointer's thread, with no lock held. */
    void *arg;
    /* The manifest now has a checkpoint that holds everything up to `index`. */
    void (*covered)(void *arg, uint64_t index);
    /*
     * Returns the index up to which this data directory durably remembers having read the
     * chain.  The store keeps the log above it, so that this directory finds its place
     * after a restart.  NULL: nobody needs that.
     */
    uint64_t (*remembered)(void *arg);
    /*
     * Returns whether this server is still filling its engine from a checkpoint.
     * Meanwhile, no checkpoint comes off the list.  NULL: never.
     */
    bool (*filling)(void *arg);
    /* Optional.  True: uploads wait for space, so removal is urgent. */
    bool (*store_is_full)(void *arg);
    /* Returns true while no work may begin.  It is asked once a second.  NULL: never. */
    bool (*held)(void *arg);
    /* Changes *space if the local disk is low or holds the store.  May be NULL. */
    void (*space)(void *arg, struct checkpoint_space *space);
    /*
     * Removes expired branches and holds after a round of removal, if the database has a
     * registry.  `daily` is set once a day.  May be NULL.
     */
    void (*tend_branches)(void *arg, bool daily);
    /*
     * Asks that writers add at most this much to the log, until that time or the next
     * call.  0: any amount.  Unlike the others, it runs under the checkpointer's lock, on
     * any thread.  May be NULL.
     */
    void (*pace)(void *arg, uint64_t bytes_per_second, uint64_t until_ns);
    /* Optional.  The eras of the log, at least up to the newest mark. */
    void (*read_eras)(void *arg, struct era_list *out);
    /* Optional.  The store seems to have lost an object. */
    void (*suspects)(void *arg);
    /*
     * For repairs, and checkpoints of an idle database; both or neither.  The first verifies the engine and passes its committed
     * state to fn.  The second asks for the upload of an entry, and logs an empty one if the log
     * ends earlier.  It does not wait, and may have to be repeated.
     */
    t4_status (*read_engine)(void *arg, engine_state_fn *fn, void *fn_arg,
                             struct error *error);
    void (*advance)(void *arg, uint64_t index);
    /* The manifest has another term, and the thread ends. */
    void (*deposed)(void *arg, const struct error *why);
    /* Optional; around each task.  The first may block.  False: it runs without one. */
    bool (*take_permit)(void *arg);
    void (*return_permit)(void *arg);
};

struct checkpointer *checkpointer_new(const struct checkpointer_options *options);
/*
 * Runs rounds of removal on the caller's thread, for a term that has no checkpointer yet.
 * It needs no local log.
 */
t4_status checkpointer_make_room(const struct checkpointer_options *options,
                                 struct error *error);
/*
 * Reads the whole store of a database that nobody leads, rebuilds what it can, and gives up
 * the history that is lost.  CORRUPT: the newest checkpoint stays incomplete.  It does not
 * look at the raw slots after that checkpoint.
 */
t4_status checkpointer_repair(const struct checkpointer_options *options,
                              struct error *error);
/* `mark`: the current end of the chain. */
void checkpointer_start(struct checkpointer *c, const struct checkpoint_mark *mark);
void checkpointer_mark(struct checkpointer *c, const struct checkpoint_mark *mark);
/* Asks for a repair.  Any thread; it does not wait, and may be repeated. */
void checkpointer_mend(struct checkpointer *c, const struct store_damage *damage);
/* Has the manifest take this request, unless its number is old.  Any thread; it does not wait. */
void checkpointer_forget(struct checkpointer *c, const struct forgetting *request);
/* Makes it ask options.space() again. */
void checkpointer_wake(struct checkpointer *c);
/*
 * Waits up to timeout_ns until no work is due, or some fails.  Meanwhile an archive is due at
 * SETTLED_SLOTS, so that the next start has few objects to read.
 */
#define SETTLED_SLOTS 32u
void checkpointer_settle(struct checkpointer *c, uint64_t timeout_ns);
/*
 * Asks the thread to end.  A request in progress ends at its timeout, or by
 * object_cancel().
 */
void checkpointer_stop(struct checkpointer *c);
/*
 * A restore pauses the thread, to write the manifest itself.  The pause interrupts the
 * current work and waits for it.  Report the new checkpoint before any later mark.
 */
void checkpointer_pause(struct checkpointer *c);
void checkpointer_restored(struct checkpointer *c,
                           const struct checkpoint_object *restored);
void checkpointer_resume(struct checkpointer *c);
void checkpointer_free(struct checkpointer *c); /* stops and waits; NULL is allowed */

/* What can keep history beyond the retention. */
enum history_keeper {
    KEPT_BY_CLOCKS,
    KEPT_BY_UPLOADS,
    KEPT_BY_LOSS,
    KEPT_BY_BRANCHES,
    KEPT_BY_HOLD,
    KEPT_BY_SLEEP,
    KEPT_REASONS
};

/* Times of day; 0: never. */
struct history_delays {
    uint64_t late_ms;               /* from when the oldest history is overdue */
    uint64_t from_ms[KEPT_REASONS]; /* from when that keeps some which is overdue */
};

struct checkpoint_view {
    uint64_t index; /* of the newest checkpoint; 0: none */
    int64_t revision;
    uint64_t time_ms, runs, bytes; /* bytes: of its runs' files */
    uint64_t kept;                 /* checkpoints on the list */
    uint64_t archived;             /* slots of the chain that are in archives */
    uint64_t raw_slots;            /* those above them, with the fences */
    uint64_t pending_bytes;        /* uploaded log that is not in a checkpoint yet */
    uint64_t recovery_ms;          /* estimate for a start on an empty disk */
    bool paces;                    /* writers are asked to slow down */
    bool failing;
    bool lacks_data; /* it fails because something that it needs is damaged or missing */
    bool repair_fails;
    bool repairs;  /* a repair is due, or waits before it gives up lost history */
    bool purges;   /* a fold of a compaction's garbage is not in a checkpoint yet */
    char why[512]; /* the newest failure, until the next success */
    struct history_delays delays; /* as of the last round of removal */
};
void checkpointer_look(struct checkpointer *c, struct checkpoint_view *out);
/*
 * Asks for a checkpoint now if at least `bytes` of log are in none.  Waits for it
 * up to timeout_ns.  Any thread.
 */
void checkpointer_hurry(struct checkpointer *c, uint64_t bytes, uint64_t timeout_ns);

/* --- a store that begins with a checkpoint ------------------------------------------ */

/*
 * Turns an empty store, which `log` has opened for a restore, into one whose first
 * checkpoint holds the records.  They must come in the order of sst_merge, from the
 * spaces k, l and s, and have no stamp above `index` in l and s.  The same records and values give the
 * same objects, so this may be repeated after any failure.
 */
struct checkpoint_seed {
    bool resumes; /* an earlier attempt may have uploaded files */
    uint64_t cluster_id, lineage, holder, index, time_ms;
    enum commit_rule rule;
    uint32_t data_format;        /* 0: the newest */
    int64_t revision, compacted; /* compacted: in force; -1: never */
};
#define CHECKPOINT_SEED_INDEX 1 /* the index for records from a snapshot */
struct objectlog;
[[nodiscard]] t4_status checkpoint_seed(struct objectlog *log,
                                        const struct checkpoint_seed *seed,
                                        struct sst_source records, struct error *error);
/* The eras of a database that begins with this checkpoint. */
void checkpoint_found_eras(const struct checkpoint_object *first, struct era_list *out);
/* Writes only the base of such a checkpoint, and enters it in *c, which has all else. */
[[nodiscard]] t4_status checkpoint_write_base(struct objectlog *log, uint32_t data_format,
                                              struct sst_source records,
                                              struct checkpoint_object *c,
                                              struct error *error);
/* Returns the key, the bytes and the hash of the object that stores `c`. */
void checkpoint_pack(const struct checkpoint_object *c, char key[CHECKPOINT_KEY_BYTES],
                     struct buffer *object, uint8_t sha[HASH_BYTES]);
/* Returns the released lock and the manifest of a store that begins with `c`. */
void checkpoint_first_objects(const struct checkpoint_object *c,
                              const uint8_t sha[HASH_BYTES], uint32_t data_format,
                              struct lock_object *lock, struct manifest_object *manifest);

/* --- t4 gc -------------------------------------------------------------------------- */

/* One removal, started by hand. */
struct gc_options {
    struct env *env;
    struct object_store *store;
    uint64_t timeout_ns;
    bool dry_run;
    const struct registry
        *leaving; /* a dry run takes these branches and holds for removed */
    bool retires; /* the history that is older than retention_ns */
    /* With dry_run, shows which checkpoints this would retire. */
    uint64_t retention_ns;
    void *arg;
    /* Optional, for a standby.  Asked before each request that deletes. */
    t4_status (*may_remove)(void *arg, struct error *error);
    /* Called for each object that is deleted, or would be. */
    void (*removing)(void *arg, const char *key, uint64_t bytes);
    /*
     * Called for each checkpoint that the leader would take off the list in its next
     * round.
     */
    void (*retiring)(void *arg, const struct checkpoint_name *checkpoint);
};
struct gc_result {
    uint64_t objects, bytes;   /* deleted, or would be */
    uint64_t kept, kept_bytes; /* of the same kinds: needed, or too new to decide */
    /* Unless it is GC_RUNS, no checkpoint, file or archive was deleted. */
    enum { GC_RUNS, GC_HELD, GC_REGISTRY_LOST } paused;
};
/* Deletes what `old`, an earlier manifest of a standby, and its present registry do not need.  BUSY: some is left. */
t4_status checkpoint_gc_standby(const struct gc_options *o,
                                const struct manifest_object *old, struct error *error);
/*
 * Deletes objects that the manifest does not reach, if they are older than its newest
 * checkpoint or have a lower term.  Takes no lock, and writes only if it retires.  NOTFOUND: the
 * store is not complete.  CORRUPT.  PRECONDITION: another server has taken over
 * meanwhile.
 */
t4_status checkpoint_gc(const struct gc_options *options, struct gc_result *result,
                        struct error *error);
/* Deletes every object of options->store, a branch that is no longer registered. */
[[nodiscard]] t4_status checkpoint_erase(const struct gc_options *options,
                                         struct error *error);

#endif
