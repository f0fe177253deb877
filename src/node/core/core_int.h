/*
 * core_int.h - the state that all parts of a node share: options, identity, open
 * resources and a few flags.
 *
 *   core.c      setup, teardown and the flags
 *   identity.c  the data directory's lock, ids and copy detection
 *   engine.c    the storage engine's folder
 *
 * Threads: recovery sets engine, mvcc and wal, and node.c sets the hub, before anything
 * is served. After that the pointers are constant and any thread may use them.
 * Only `engine` can change again (replace.c).
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_CORE_INT_H
#define NODE_CORE_INT_H

#include <stdatomic.h>

#include "base/blocks.h"
#include "base/env/lazy.h"
#include "base/env/task.h"
#include "data/lease/lease.h"
#include "data/mvcc/mvcc.h"
#include "log/wal/wal.h"
#include "node/clock.h"
#include "node/core/divergence_int.h"
#include "node/core/eras_int.h"
#include "node/core/store_loss_int.h"
#include "node/node.h"

struct identity {
    /* A new directory may get these with a peer's copy, while other threads read them. */
    _Atomic uint64_t cluster_id, lineage, generation;
    uint64_t incarnation; /* of this data directory */
    uint64_t member_id;
    _Atomic uint32_t format; /* data format; changed only with the commit role */
    bool fresh;              /* not written yet */
    bool placed;             /* the file `place` exists for this incarnation */
    bool copied;             /* the directory is a copy: its engine is not trusted */
};

/* The files `identity` and `place` each have a part of this. */
struct identity_file {
    char version[64];
    struct identity id;
    struct env_stat self; /* the file that holds the text */
};
extern const struct text_record identity_text, place_text;

enum keeper_mode { KEEPER_RESTS, KEEPER_LOOKS, KEEPER_STIRRED };

struct core {
    struct node_options options;
    char *data_dir, *name, *advertise_urls, *engine_name, *plugin_dir;
    char lock_address[ADDRESS_BYTES];
    struct identity identity;
    struct env_file *lock_file;
    struct metrics metrics;
    struct usage *usage;
    struct task_list tasks;
    struct block_pool pool; /* for memtables and checkpoints */

    struct engine *engine;
    bool has_engine_aside; /* [engine thread, or while it does not run] */
    struct mvcc *mvcc;
    struct wal *wal;
    struct leadership *leadership; /* NULL without an object store */
    struct member *member;         /* NULL unless clustered */
    /* member_confirm(), for the parts below it */
    bool (*confirm)(struct member *m, struct leadership_wait *w);
    struct erasure *erasure; /* [const] see erasure_int.h */
    struct watch_hub *hub;   /* NULL: nothing is served yet */

    /* [const] It has no state to start from, so it only copies a peer's, and then reopens. */
    bool awaits_copy;
    /* [const] The store may lack even uploaded entries, so none is applied before a join. */
    bool awaits_fork;

    _Atomic uint64_t term;
    _Atomic bool follows;  /* a standby has joined its store, and started its log */
    _Atomic bool leading;  /* writes may be evaluated; core_set_leading() */
    _Atomic bool stopping; /* node_stop() has begun */
    _Atomic uint32_t
        owed_format;      /* the lock has it, but a leading member could not follow */
    _Atomic bool stopped; /* it only waits for the workers, or has returned */
    _Atomic bool failed;  /* core_fatal() has been called */
    _Atomic bool hub_stopped;
    _Atomic bool leads_alone; /* in a cluster: no other member shares its commits */
    _Atomic bool is_mirror;   /* and not promoted; mirroring_set() */
    struct lazy_thread keeper;
    _Atomic enum keeper_mode keeper_mode;
    _Atomic uint32_t n_unseen; /* core_note_write() calls since keeper_tick() acted */
    struct divergence divergence;
    struct node_eras eras;
    struct known_loss loss;
    struct server_clock own_clock;   /* use options.clock, which may be another */
    _Atomic uint64_t newest_ms;      /* the time of the newest entry */
    _Atomic uint64_t ahead_until_ms; /* the same, when it last lay in the future */
    _Atomic enum clock_problem clock_problem; /* as last logged */
    struct {
        struct mutex lock;
        void (*fn)(void *arg);     /* [lock], also held during the call */
        void *arg;                 /* [lock] */
        void (*resume)(void *arg); /* [lock] see node_on_unfinished() */
        void *resume_arg;          /* [lock] */
        struct buffer unfinished;  /* [lock] the evaluated record, or nothing */
    } lead_change;
    struct mutex lease_lock;        /* a leaf below all other locks */
    struct lease_clock lease_clock; /* [lease_lock] */
    struct lease_clock
        repair_clock; /* [lease_lock] runs on that one; see core_pause_leases() */
};

void core_init(struct core *c, const struct node_options *o);
void core_free(struct core *c);
/* Tells the node's owner, once, that the process must exit. Any thread. */
void core_fatal(struct core *c, const struct error *error);
/* Sets `leading` and calls the function registered with core_on_lead_change(). */
void core_set_leading(struct core *c, bool leading);
/* Only calls that function, because node_health() has changed. */
void core_tell_lead_change(struct core *c);
void core_on_lead_change(struct core *c, void (*fn)(void *arg), void *arg);
/* See unfinished.h.  NULL removes the record. */
void core_set_unfinished(struct core *c, const struct t4_slice *record);
void core_tell_unfinished(struct core *c);
/* Ends all watch streams. Later calls do nothing. */
void core_stop_hub(struct core *c, enum etcd_error why);
/* As node_is_proven(). In a cluster, leading is enough: responses are confirmed later. */
bool core_is_proven(struct core *c);
/* As server_clock_look(), and logs a change. Any thread. */
void core_look_at_clock(struct core *c, struct clock_view *out);
/* The time by which leases expire, and lease_clock_run() for it. */
uint64_t core_lease_now(struct core *c);
void core_run_lease_clock(struct core *c, uint64_t ns);
/* Stops that time while writes await a repair, because a script's renewal is a write too. */
void core_pause_leases(struct core *c, bool pauses);

/* True if only the store would make a write durable, but no server could recover it from there. */
static inline bool
core_writes_await_repair(const struct core *c)
{
    return c->loss.level == LOSS_OF_RECOVERY && c->leading &&
           (c->member != NULL ? c->leads_alone : c->options.commit_rule == RULE_OBJECT);
}

/* Call it after anything that may give the keeper work.  It then looks for a few seconds. */
static inline void
core_stir(struct core *c)
{
    if (atomic_load(&c->keeper_mode) != KEEPER_STIRRED &&
        atomic_exchange(&c->keeper_mode, KEEPER_STIRRED) == KEEPER_RESTS)
        lazy_wake(&c->keeper);
}

/*
 * A server may host thousands of databases that each take a write a second.  Waking their
 * threads for each would cost more than the write, so in a cluster keeper_tick() does that.
 */
static inline bool
core_batches_upkeep(const struct core *c)
{
    return c->options.guest != NULL && c->member != NULL;
}

/* After this long without an entry the log gets a mark.  An idle control plane writes sooner. */
static inline uint64_t
core_quiet_ns(const struct core *c)
{
    return core_batches_upkeep(c) ? UINT64_C(2500000000) : UINT64_C(1000000000);
}

/* core_stir() for the ordinary progress of the log. */
static inline void
core_note_write(struct core *c)
{
    if (core_batches_upkeep(c))
        atomic_fetch_add(&c->n_unseen, 1);
    else
        core_stir(c);
}

static inline uint64_t
core_now(const struct core *c)
{
    return c->options.env->boot_ns(c->options.env->state);
}

/* Returns the response header for this revision. */
static inline struct response_header
core_header(const struct core *c, int64_t revision)
{
    return (struct response_header){c->identity.cluster_id, c->identity.member_id,
                                    c->term, revision};
}

/* identity.c */
/* Reads the identity, or generates one (identity.fresh) for identity_write() to save. */
t4_status identity_open(struct core *c, struct error *error);
[[nodiscard]] t4_status identity_write(struct core *c, struct error *error);
/* Durably marks the directory with this data format, unless it has it or a higher one. */
t4_status identity_raise(struct core *c, uint32_t format, struct error *error);
/* The least format that the database should have while we lead it.  Any thread. */
uint32_t identity_wanted_format(const struct core *c);
/* Brings the directory's files up to date after a successful start. */
t4_status identity_upgrade(struct core *c, struct error *error);
/* Records that the log is new.  Until it has caught up, it vouches for nothing in a re-seed. */
[[nodiscard]] t4_status identity_note_new_log(struct core *c, struct error *error);
/* Records that the directory has lost entries, and takes a new incarnation. */
[[nodiscard]] t4_status identity_renew(struct core *c, uint64_t lost_index,
                                       struct error *error);
/* True from then until the next function has run, also across restarts. */
bool identity_has_lost_entries(struct core *c);
/* Where a voter's log ended when the store had more, or 0.  The note lasts until it has caught up. */
uint64_t identity_short_end(struct core *c);
t4_status identity_note_short_end(struct core *c, uint64_t end, struct error *error);
/* Returns the highest `lost_index` since the directory last caught up, or 0. */
uint64_t identity_lost_index(struct core *c);
/* Records that this process has caught up with a leader. A failure costs availability at most. */
void identity_record_catching_up(struct core *c);
/* Logs a warning if etcd or Go t4 has left a database in the directory. */
void identity_warn_of_foreign_data(const struct core *c);
void identity_close(struct core *c);

/*
 * succession.c.  The first returns true if this directory has been replaced, and must step aside
 * instead of refusing.  The second then does that at the next opening, under the directory's lock.
 */
bool succession_accept(struct core *c, const struct error *refusal);
[[nodiscard]] t4_status succession_finish(struct core *c, struct error *error);

/* engine.c */
/* These take a name in the data directory; the last also NULL, for that directory. */
bool core_has_file(const struct core *c, const char *name);
void core_remove_file(const struct core *c, const char *name); /* or a whole folder */
[[nodiscard]] t4_status core_sync_folder(const struct core *c, const char *name,
                                         struct error *error);
#define ENGINE_INCOMING "engine/incoming"
enum old_engine {
    OLD_ENGINE_KEEP,      /* unless it is damaged: then it is set aside */
    OLD_ENGINE_DAMAGED,   /* it is set aside */
    OLD_ENGINE_SET_ASIDE, /* it is sound, but may not match the log or the store */
    OLD_ENGINE_DELETE     /* it is sound, and a checkpoint supersedes it */
};
t4_status core_open_engine(struct core *c, enum old_engine old, struct error *error);
void core_delete_engine_aside(struct core *c);
/* For catchup_int.h.  The last two replace the closed engine with the incoming one. */
t4_status core_open_incoming_engine(struct core *c, struct engine **out,
                                    struct error *error);
[[nodiscard]] t4_status core_delete_engine(struct core *c, struct error *error);
[[nodiscard]] t4_status core_adopt_engine(struct core *c, struct error *error);
/* Adds what the operator should know of such an engine to the failure of a start. */
void core_explain_engine_aside(const struct core *c, struct error *error);
/* Makes the next start empty the engine. False: that could not be recorded. */
bool core_doom_engine(struct core *c);
/* The same for a latecomer, whose next start must also leave its log unapplied. */
bool core_doom_history(struct core *c);
/* True once after that. */
bool core_history_was_doomed(struct core *c);
/* The next replacement of the engine keeps the old one until the operator deletes it. */
bool core_keep_engine(struct core *c);
/* As engine_stats(), from any thread, even while the engine is being replaced. */
t4_status core_engine_stats(struct core *c, struct t4_engine_stats *stats);
/*
 * Reports a damaged record: the process exits, and the next start empties the engine.
 * `arg` is the core.
 */
void core_engine_damaged(void *arg);

#endif
