/*
 * leadership_int.h - what the files of this folder share.
 *
 * store_memory.c  what the data directory remembers of the store
 * acquire.c       from a URL to a term: bootstrap, take-over
 * probing.c       does the store honour conditions?
 * turn.c          whose turn it is: waiting for a lock that somebody else holds
 * built_in.c      the same for the store in the data directory
 * clustered.c     the same for one of several servers
 * kept_lock.c     the record that lets a single server start without its store
 * detached.c      such a start, and the store's return
 * loss.c          is the store's log as long as it is known to have been?
 * own_slots.c     notes what we put into slots, and restores those that get damaged
 * heal.c          replaces a damaged local log
 * join*.c         the local log and the chain become one: see join_int.h
 * upload.c        the leader's loop: segments, rule, lease, watch over the lock, release
 * store_check.c   does the store still have our lock and manifest?
 * readers.c       answers those who wait for our uploads
 * state.c         what must hold between two steps
 * leadership.c    the handle: threads, waits, views
 *
 * Lock: leadership.lock is a leaf; nothing is called with it held.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef LEADERSHIP_LEADERSHIP_INT_H
#define LEADERSHIP_LEADERSHIP_INT_H

#include "base/env/thread.h"
#include "base/units.h"
#include "log/leadership/lag.h"
#include "log/leadership/leadership.h"
#include "log/leadership/reseed.h"
#include "log/objectlog/damage.h"
#include "log/objectlog/newest.h"
#include "log/objectlog/objectlog.h"
#include "log/objectlog/survey.h"

#define MEMORY_NS (60 * SECOND) /* between routine writes of store-memory */
#define PATH_MAX_BYTES 4200
#define BUILT_IN_URL "(built-in)" /* stands for its URL in store-memory */

/* The entries of one segment. */
struct batch {
    uint64_t first, last;
    uint32_t entries, raw_bytes;
    uint64_t bytes;              /* as leadership_synced() counts them */
    int64_t revision, compacted; /* after the last one */
    uint64_t began_ns;
};

/* The lock as it was before we took it. */
struct previous_lock {
    bool was_ours; /* it named this directory with the last term it asked for or led */
    bool released; /* it was given back with everything in the chain */
    bool
        was_half_taken; /* by a command. Only a message needs this, so it is not stored */
    uint64_t released_index;
    uint32_t rule; /* in force */
};

/* What the directory remembers, <data>/store-memory. */
struct store_memory {
    uint64_t incarnation; /* of the directory that wrote this */
    char url[LOCATION_BYTES];
    bool probed; /* the store of this URL passed the probe */
    uint64_t cluster_id, lineage;
    uint64_t lock_counter, manifest_counter; /* highest seen */
    uint64_t term;                           /* last asked for */
    uint64_t led_term;          /* last one that the local log was started with */
    uint32_t rule;              /* of our last term; 0 if we never led */
    bool joining;               /* a standby, or a take-over was not completed: */
    struct previous_lock taken; /* ... from a lock that said this */
    struct chain_floor place;   /* read and accepted up to here */
};
extern const struct text_record store_memory_text;

/* <data>/kept-lock */
struct kept_lock {
    uint64_t incarnation; /* of the directory that wrote it */
    uint64_t term;        /* the highest that it vouches for, or 0 without a record */
    int64_t revision;     /* the store has at least this one */
    bool may_exist, has_failed; /* the file; the last write.  These two are not stored */
};
extern const struct text_record kept_lock_text;

struct probing {
    struct thread thread;
    bool runs, is_repeat;     /* [store thread, or before it starts] */
    uint64_t until_ns;        /* nothing waits longer for a repeated probe */
    bool has_tried, must_end; /* [leadership.lock] */
    _Atomic bool has_refused;
    t4_status status; /* [thread] until it has ended or refused */
    struct error error;
};

/* The thread of own_slots_begin_check(). */
struct own_check {
    struct object_store *store; /* its view; NULL: it was not begun */
    struct thread thread;
    bool runs;
    bool must_end; /* [leadership.lock] */
};

/* [store thread] A damaged slot that we can neither restore nor pass. */
struct damaged_end {
    bool is_suspected; /* so check_loss() must survey the end */
    bool is_refused;   /* by the last check_loss() */
    uint64_t met_end;  /* that slot plus 1, or 0 */
    uint64_t since_ns; /* when we first saw it */
    uint64_t term;     /* of the manifest then */
    uint64_t retried;  /* the highest slot that has had a second attempt */
};

struct store_check {
    struct newest_manifest manifest;
    _Atomic bool is_lost;

    /* [leadership.lock] */
    struct object_version lock; /* the newest that leadership_saw_lock() got */
    uint64_t fresh_until_ns;
    bool is_wanted, doubts_lock;
    char what[240], why[512]; /* of is_lost */

    /* [store thread] */
    uint64_t term, timeout_ns;
    uint64_t last_ns, synced; /* at the last check */
    unsigned findings;        /* checks in a row that found a fault; any pauses uploads */
};

struct readers {
    _Atomic uint64_t wanted, proven; /* numbers of requests, to the node and back; or 0 */

    /* [store thread] */
    uint64_t own, seen; /* the last request that we have made, and that we have read */
    uint64_t look_ns, answered_ns, burst_until_ns;
};

struct leadership {
    struct leadership_options options;
    char *data_dir, *address;
    struct leadership_ids ids;
    struct objectlog *chain; /* [store thread, or before it starts] */
    enum objectlog_found found;
    struct store_memory memory; /* [store thread, or before it starts] */
    struct store_memory stored; /* the copy on the disk */
    uint64_t stored_ns;

    struct wal *wal;
    bool is_elected;   /* the chain is being opened for a term that this member has won */
    bool is_attaching; /* it leads by votes or a handover, and has not joined the chain */
    bool is_clustered; /* the cluster protocol owns the lock */
    bool is_latecomer; /* see leadership_is_latecomer() */
    uint64_t unfenced_term; /* that the store thread must fence the chain for, or 0 */
    _Atomic bool delays_uploads;
    uint64_t applied;   /* see leadership_set_applied() */
    uint64_t local_end; /* [store thread] of the log at start, then as joined */
    bool log_is_whole;  /* it was found to hold everything this directory acknowledged */
    uint64_t recovered_term; /* newest in the local log at start */
    uint64_t recovered_generation, recovered_frontier; /* the same */
    uint64_t log_begins;      /* the log's first entry if the engine is lost, else 0 */
    struct chain_floor begun; /* place of the checkpoint that this process began from */
    struct era_list eras;     /* [store thread] see join_eras() */
    uint64_t eras_end;        /* they are those of this entry; 0: not read */
    bool place_is_proven;     /* this process has seen that the chain has memory.place */
    uint64_t
        was_uploaded; /* how far the log was in a chain whose place we have forgotten */
    bool tried_to_rebase; /* even a failed attempt may have deleted the engine */
    uint64_t base_term, base_index; /* of the checkpoint that the engine needs; 0: none */
    struct objectlog_loss loss;     /* [store thread] the store's loss, if accepted */
    uint64_t gap_end;    /* we pass a gap in the store's log below this slot; 0: none */
    uint64_t damage_end; /* the same for what a join could not read */
    uint64_t chain_term; /* the last one that may have written segments; 0: unknown */
    struct damaged_end damaged;
    struct own_check own_check;
    uint64_t boot_id;
    bool was_refused; /* <data>/store-refused exists */
    bool gap_was_end; /* nothing followed it, and our log may lack its writes */
    bool loss_accepted;
    bool log_is_short; /* the loss includes the newest entries */
    bool probed;       /* [store thread, or before it starts] in this process */
    struct probing probe;
    struct store_check check;
    struct readers readers;
    _Atomic uint64_t
        founded_ns; /* when this process found the prefix empty; 0: it did not */
    bool
        opened; /* [store thread, or before it starts] a moment ago, by leadership_identify() */

    /* [store thread] --start-without-store */
    struct kept_lock kept;
    bool is_detached;     /* [lock to set] we lead, and have not joined the chain yet */
    bool expects_restore; /* see leadership_expect_restore() */
    bool must_reopen;     /* we were deposed, but not by another server */
    bool has_said_obstacle;
    _Atomic bool must_release;   /* [any thread] see leadership_release_at_stop() */
    _Atomic bool refuses_writes; /* [any thread] see leadership_refuses_writes() */

    /* [store thread] the built-in store */
    uint64_t built_in_term; /* our term, even before it is taken */
    bool is_fenced;         /* lock, manifest and fence have that term */
    bool taken;             /* ... and the chain is ready for our segments */
    uint64_t retry_ns;      /* when to retry that, or a stuck upload; else 0 */

    struct mutex lock;
    struct condition wake;       /* the store thread */
    struct condition changed;    /* threads waiting for the state */
    enum leadership_state state; /* [lock] */
    struct error why;            /* [lock] */
    t4_status sought;            /* [store thread] status of `why` while seeking */
    uint64_t said_ns;            /* [store thread] when we last logged it, or 0 */
    bool degraded;               /* [lock] */
    char degraded_why[512];      /* [lock] */
    char follower_why[512];      /* [lock] see leadership_note_follower(); or empty */
    _Atomic bool store_is_full;
    bool stopping, finish;         /* [lock] finish: upload, release, end */
    bool sleeping, woken;          /* [lock] */
    bool started, thread_ended;    /* [lock] */
    struct leadership_wait *waits; /* [lock] */
    uint32_t n_waits;              /* [lock] */
    uint64_t synced, synced_ns;    /* [lock] last index, and since when */
    uint64_t waiting_bytes;        /* [lock] of entries not uploaded ... */
    uint64_t waiting_since_ns;     /* [lock] of the oldest of them; 0: none */
    uint64_t unsent_bytes;         /* [lock] of those in no segment yet ... */
    uint64_t unsent_since_ns;      /* [lock] */
    uint64_t object_index;         /* [lock] */
    int64_t object_revision;       /* [lock] */
    uint64_t hurry_to;             /* [lock] an index whose upload somebody waits for */
    uint64_t term_shown;           /* [lock] */
    struct lag_history lag;        /* [lock] of the current term */

    struct errand *errand; /* [lock] waits for the leader's loop */
    struct thread thread;
    _Atomic bool leads;
    _Atomic bool is_stuck; /* see leadership_is_stuck() */
    _Atomic uint64_t lease_until_ns;
    _Atomic bool renew_wanted;
    _Atomic bool lease_used;     /* since the last look */
    _Atomic uint64_t remembered; /* memory.place.last_index on the disk */
    _Atomic bool remember;       /* save the memory after the next segment */
    bool is_reminded;            /* [lock] and now, because there may be no next one */
    _Atomic uint32_t required;   /* see leadership_require_format() */
    bool is_unproven;            /* [lock] as last reported */

    /* [store thread] the newest uploaded entry */
    uint64_t uploaded;
    int64_t revision, compacted;
    uint64_t time_ms;
    uint64_t looked_ns;     /* last successful lock check; starts the lease */
    uint64_t used_ns;       /* last use of the lease */
    uint64_t not_before_ns; /* when to retry a failed check */
    uint64_t noted_ns;      /* last write of the lock */
    bool misses_lock;       /* the last look found none */
    uint64_t proved_ns;     /* last attempt to write the missing lock */
    uint64_t put_ns;        /* how long the last segment's PUT took */
    uint32_t last_entries, entries_before; /* in the last two segments */
    uint64_t answered_ns;                  /* when we answered the last one's clients */

    /* [store thread] segments in flight, a ring, and the log read for them */
    uint64_t sent; /* the newest entry in flight or uploaded */
    struct batch flights[WINDOW_MAX];
    unsigned oldest, n_flights;
    struct buffer raw;
    struct wal_reader *reader; /* positioned after `sent` */
};

/* state.c: for the store thread between two steps, or for its owner while none runs. */
#ifdef T4_ASSERTIONS
void leadership_check(struct leadership *l);
void leadership_check_locked(const struct leadership *l);
#else
#define leadership_check(l) ((void)(l))
#define leadership_check_locked(l) ((void)(l))
#endif

/* store_memory.c */
t4_status store_memory_read(struct leadership *l, struct error *error);
[[nodiscard]] t4_status store_memory_write(struct leadership *l, struct error *error);
bool store_memory_was_standby(const struct store_memory *m);
/* Records whether a join with the chain has refused a voter's writes. */
void store_memory_note_verdict(struct leadership *l, t4_status status,
                               const struct error *why);

/* acquire.c: retries until we lead or hit a permanent error. CANCELLED means stopped. */
t4_status acquire(struct leadership *l, struct leadership_acquired *out,
                  struct error *error);
t4_status acquire_attempt(struct leadership *l, struct leadership_acquired *out,
                          struct error *error);
t4_status acquire_bootstrap(struct leadership *l, struct error *error);
void acquire_log_creation(const struct leadership *l);
/* Will asking the store again help? */
bool acquire_is_passing(t4_status status);
t4_status acquire_open(struct leadership *l, struct error *error);
/* [lock] Sets the metric t4_store_degraded. */
void acquire_show_degraded(struct leadership *l);
/* Sleeps ns, or until stopped (then CANCELLED). */
t4_status leadership_pause(struct leadership *l, uint64_t ns, struct error *error);
/* Is this the store that the directory knows? */
t4_status acquire_check_role(const struct leadership *l, const struct lock_object *lock,
                             enum store_use use, struct error *error);
t4_status acquire_check_store(struct leadership *l, struct error *error);
/* Writes down what the store showed: its counters, and that it is this directory's. */
[[nodiscard]] t4_status acquire_note_counters(struct leadership *l, struct error *error);
/* Records what we are waiting for. Logs it on a change, and rarely otherwise. */
void leadership_seek(struct leadership *l, t4_status status, const struct error *why);

/*
 * loss.c: before a term is taken.  CORRUPT: a part of the log is missing; or, if that is accepted, the
 * next take-over goes on without it.
 */
t4_status check_loss(struct leadership *l, struct error *error);
/*
 * After an attempt to join.  Turns CORRUPT into UNAVAILABLE if the next one can pass the damage in
 * the store's log, or if we follow a leader, which will repair it.
 */
t4_status loss_pass_damage(struct leadership *l, t4_status status, bool follows);
/* Lets a read without a fence stop before a damaged end, which the next leader deals with. */
t4_status loss_skip_damaged_end(struct leadership *l, struct error *error);

/* own_slots.c: objectlog_options.note_slot.  Any thread. */
void own_slots_note(void *leadership, uint64_t slot, const struct segment *head,
                    const uint8_t hash[HASH_BYTES], bool is_stored);
#define SLOT_NOTE_BYTES 152u
struct slot_note {
    uint64_t slot, boot;
    struct segment head;
    uint8_t hash[HASH_BYTES];
    bool is_stored;
};
void slot_note_encode(uint8_t p[SLOT_NOTE_BYTES], const struct slot_note *n);
bool slot_note_decode(const struct buffer *file, uint64_t position, struct slot_note *n);
struct slots_restored {
    bool has_restored;
    uint64_t left_end; /* the slot after the highest one that is still damaged, or 0 */
};
/* Restores the damaged ones among our newest slots, as far as our log has their entries. */
[[nodiscard]] t4_status own_slots_restore(const struct leadership *l,
                                          struct objectlog *chain,
                                          struct slots_restored *out,
                                          struct error *error);
/* True if the notes prove that this disk went back to before it filled that slot. */
bool own_slots_are_older(const struct leadership *l, uint64_t slot);
/* For a directory that leaves its history: the other one may use the same terms and slots. */
void own_slots_forget(struct env *env, const char *data_dir);
/* Restores them in the background, because another member may win the election. */
void own_slots_begin_check(struct leadership *l);
void own_slots_end_check(struct leadership *l);

/* probing.c.  A repeated probe begins only once the store answers. */
void probing_begin(struct leadership *l, bool store_answers);
/* Waits for the result; OK if none is needed. Call it before taking a term (I9). */
t4_status probing_result(struct leadership *l, struct error *error);
/* UNSUPPORTED if a repeated probe has refused the store by now. Does not wait. */
t4_status probing_refusal(struct leadership *l, struct error *error);
void probing_end(struct leadership *l);

/* follow.c: a standby's store thread.  CANCELLED means stopped. */
t4_status follow_chain(struct leadership *l, struct error *error);
/* joint.c: after join_clustered(), appends what the chain has gained.  UNAVAILABLE: join anew. */
t4_status join_more(struct leadership *l, struct leadership_acquired *a,
                    struct error *error);

/* store_check.c */
void store_check_begin(struct leadership *l);
/* [lock] Returns when the next check is due. */
uint64_t store_check_at(const struct leadership *l);
/* PRECONDITION: the term is over. */
t4_status store_check(struct leadership *l, struct error *error);
/* Shows what the store has lost, or with NULL that we know of no loss. */
void store_check_report(struct leadership *l, const char *what);

/* Treats the store as lost until a check finds otherwise. */
void store_check_declare_loss(struct leadership *l);

/* readers.c.  A look follows each check that has found the store intact. */
void readers_begin(struct leadership *l);
void readers_after_check(struct leadership *l, bool is_intact);
/* Returns when readers_tend() is due. */
uint64_t readers_at(const struct leadership *l);
void readers_tend(struct leadership *l);

/* reseed.c: continues in a re-seeded store.  It fails only if the term is over. */
t4_status reseed_continue(struct leadership *l, struct error *error);

/* prefix_guard.c.  INVALID: we have created a database where running servers had theirs. */
t4_status prefix_give_way(struct leadership *l, struct error *error);

/* turn.c */
/* Does the lock name this directory, as it last asked for it or led? */
bool turn_is_ours(const struct leadership *l);
/* For a server of a cluster: the part of turn_wait() that concerns hosts. */
t4_status turn_meet_host(struct leadership *l, struct error *error);
/* Waits until the lock may be taken. */
t4_status turn_wait(struct leadership *l, struct error *error);
/* After being deposed, waits until no server leads. Returns false if we stop first. */
bool turn_comes_back(struct leadership *l, bool has_tail);

/* join_history.c */
/* After an opening of the store: forgets what we remember of it, if that is of another history. */
void join_meet_store(struct leadership *l);
/* Two logs with the same entry agree on all earlier ones. */
bool join_has_first_entry(struct leadership *l, const struct segment *s);
/* The next join then compares the entries from an earlier place on. */
void join_forget_place(struct leadership *l);
/* Forgets the remembered place if the chain has other segments there. */
t4_status join_verify_place(struct leadership *l, struct error *error);
/* True if a member may start without reading the chain of this manifest. */
bool join_may_skip_chain(struct leadership *l, const struct manifest_object *m);

/* joint.c and join_late.c */
/*
 * A leader may remove what a member is about to read, also one that has just deposed it. So
 * damage counts only if the manifest still has this counter. Otherwise returns UNAVAILABLE.
 */
t4_status join_unless_overtaken(struct leadership *l, uint64_t counter, t4_status status);
/* As leadership_fetch(), on an open chain. */
t4_status join_clustered(struct leadership *l, uint64_t term,
                         struct leadership_acquired *out, struct error *error);
/* Checks a fenced chain against a log that is in use. EXISTS: it is not a prefix of it. */
t4_status join_late(struct leadership *l, uint64_t term, struct leadership_acquired *out,
                    struct error *error);
/* As leadership_begin_term(). */
t4_status join_begin_term(struct leadership *l, uint64_t term, bool alone,
                          uint64_t once_had, struct leadership_acquired *out,
                          struct error *error);
/* Before a term is taken: would our tail be refused? */
t4_status check_tail(struct leadership *l, struct error *error);
t4_status join_logs(struct leadership *l, const struct previous_lock *j, uint64_t term,
                    struct leadership_acquired *out, struct error *error);

/* built_in.c: one attempt, which needs no room in the store. */
t4_status acquire_built_in(struct leadership *l, struct leadership_acquired *out,
                           struct error *error);
/*
 * Takes the term in the store, before anything is put there.  BUSY: its disk is full or fails;
 * try again at l->retry_ns.
 */
t4_status built_in_take(struct leadership *l, struct error *error);
/* True if the data directory was moved or removed.  An exit would then lose the last copy. */
bool built_in_is_away(const struct leadership *l, t4_status status,
                      const struct error *why);

/* kept_lock.c */
bool kept_lock_is_wanted(const struct leadership *l);
/* True if the directory's record is its own, and has not expired. */
bool kept_lock_is_valid(const struct leadership *l);
/* True if the open chain's lock is as this directory has left it. */
bool kept_lock_is_in_store(const struct leadership *l);
void kept_lock_read(struct leadership *l);
/* Both remove the record.  The second only logs a failure. */
[[nodiscard]] t4_status kept_lock_drop(struct leadership *l, struct error *error);
void kept_lock_forget(struct leadership *l);
/* These remove it if the store that was just opened, or the thread's end, speaks against it. */
void kept_lock_meet_store(struct leadership *l);
void kept_lock_meet_end(struct leadership *l, t4_status status, const struct error *why);
/* Carries a valid record over to a term that we have just taken. */
void kept_lock_extend(struct leadership *l, uint64_t term);
/* For a leader: writes the record if it is missing, or removes it while the store is lost. */
void kept_lock_tend(struct leadership *l);

/* detached.c */
/* Makes one short request if this start could do without the store, and returns its result. */
t4_status detached_glance(struct leadership *l, struct error *error);
/* True if this failure is an outage, and the directory may lead through it. */
bool detached_may_lead(struct leadership *l, t4_status status, const struct error *why);
/* Starts the log in such an outage, which *error describes. */
t4_status detached_begin(struct leadership *l, struct leadership_acquired *out,
                         struct error *error);
/* Waits until the chain is joined.  Returns PRECONDITION if we are deposed. */
t4_status detached_attach(struct leadership *l, struct error *error);
/* acquire() calls these while we are detached.  The first notes how far the log has grown. */
void detached_catch_up(struct leadership *l);
t4_status detached_check_turn(struct leadership *l, struct error *error);
t4_status detached_join(struct leadership *l, uint64_t term,
                        struct leadership_acquired *out, struct error *error);
/* True if a detached server keeps trying after this failure, as it would repeat an upload. */
bool detached_outlasts(const struct leadership *l, t4_status status,
                       const struct error *why);

/* leadership.c: wakes the store thread to check for work. Any thread. */
void leadership_wake(void *leadership);
/* Resets the view and the upload counters after a join. */
void leadership_show_term(struct leadership *l, uint64_t term);

/* errand.c: the leader's loop calls this when l->errand is set. */
void errand_run(struct leadership *l);

/* upload.c */
t4_status lead(struct leadership *l, struct error *error);
/* The chain ends with this entry; nothing is in flight. */
void upload_from(struct leadership *l, uint64_t uploaded);
/* Uploads the whole log, and a reset entry that the log does not have yet. */
[[nodiscard]] t4_status upload_with_reset(struct leadership *l, const struct entry *reset,
                                          struct t4_slice bytes, struct error *error);
/* Uploads the log up to `last`, without sending events. */
[[nodiscard]] t4_status upload_all(struct leadership *l, uint64_t last,
                                   struct error *error);

/* Uploads the rest, and releases the lock. */
[[nodiscard]] t4_status upload_finish(struct leadership *l, struct error *error);

#endif
