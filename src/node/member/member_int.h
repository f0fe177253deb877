/*
 * member_int.h - runs the cluster protocol (log/replication) for a node.
 *
 *   member_voters.c numbers the servers, and tracks the lists of voters in the log
 *   member_eras.c   keeps out peers of another history
 *   member_step.c   feeds the state machine, and performs or queues its actions
 *   member_waits.c  requests that wait for a read index
 *   member_lock.c   the threads that read and swap the lock
 *   member_fitness.c finds out what keeps this server from leading well
 *   member_log.c    the log thread: writes and applies a leader's entries, changes roles
 *   member.c        the interface in cluster.h, and the tick
 *
 * The state machine has no thread. Whichever thread has an event takes the lock and steps.
 * If that leaves a routine turn for the sleeping log thread, it takes the turn, too. A turn
 * that uses the disk needs a deputy (base/env/defer.h), so heartbeats never wait for it.
 *
 * Invariants
 *  (1) One thread writes the log at a time: the sync thread during our own term, and the
 *      log thread otherwise. Either may lend its turn to another thread.
 *  (2) A follower applies only committed entries. A leader that steps down first discards
 *      all that it evaluated and did not publish.
 *  (3) A server takes no entries and no read index from a leader of another generation.
 *
 * Lock order: the role, member.lock, then the locks of publication, leadership and the log.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_MEMBER_INT_H
#define NODE_MEMBER_INT_H

#include "base/env/defer.h"
#include "format/voters.h"
#include "log/objectlog/newest.h"
#include "node/catchup/catchup_int.h"
#include "node/cluster.h"
#include "node/commit/log_buffer_int.h"
#include "node/commit/publication_int.h"
#include "node/core/core_int.h"
#include "node/fitness.h"
#include "node/member/peer_message_int.h"

#define SELF 0u /* our number in the state machine; the numbers are local */

struct member_peer {
    uint64_t id;
    uint64_t up_at; /* when it last connected, in the state machine's time */
    bool is_up, is_filling;
    bool is_dropped; /* it is leaving the sync set, and we have logged that */
    uint64_t watch_rate, era_tag; /* as in its last message */
    size_t sent_bytes;            /* since it was last paused or idle */
    struct wal_reader *reader;    /* while it catches up */
    uint64_t reader_next;
    uint64_t old_index, old_term; /* the last entry that was read for it */
};

/* An action for the log thread. */
struct log_task {
    struct log_task *next;
    enum cluster_action_kind kind;
    uint64_t seq, term, index;
    int64_t stored_revision; /* ACT_BEGIN_UNFENCED: the chain has at least this */
    bool alone, in_doubt;
    struct wal_group entries;
};

/* As the lock's claimant. */
#define MAJORITY_CLAIMANT UINT64_MAX

struct lock_version {
    struct lock_object body;
    struct t4_object_info info; /* its tag; in a swap, the tag to replace */
};

/* A thread that makes one kind of request for the lock. A newer request replaces a queued one. */
struct lock_worker {
    struct member *member;
    struct lazy_thread thread;
    uint64_t timeout_ns; /* [thread] 0: the last request was answered */
    uint64_t id;         /* [lock] */
    bool is_due;         /* [lock] */
    uint64_t refused_ns; /* [lock] see node_peer_refused() */
    uint64_t watched_ns; /* [lock] see watch_prefix() */
    bool must_mark;      /* [lock] see mark_prefix() */
    uint32_t n_misses;   /* [thread] reads in a row that found no usable lock */
    uint64_t mark_at_ns; /* [thread] a missing lock asks for that again */
};

/* Its times are on the machine's clock. */
struct member_fitness {
    struct lazy_thread
        tester; /* of its own, because the other requests may hang for long */
    bool must_test;
    uint64_t had_thread_at; /* when no write last waited for a thread */
    uint64_t fetched_at;    /* when no part of the checkpoint last failed to arrive */
    int tests; /* of the store: so many in a row have passed; negative: failed */
    uint64_t tested_at, test_at; /* the last one; the earliest time for the next */
    _Atomic uint64_t waited_ns;  /* see node_cluster_note_wait(); 0 after a tick */
    uint64_t gave_way_in;        /* the last term whose handover we have logged */
};

struct wait_list {
    struct leadership_wait *head, **tail;
};

/* What the server's log has already said. */
struct logged {
    uint64_t term, complain_ns;
    uint32_t n_members;
    bool by_majority;
    uint64_t unmet_ns; /* when to say that --elections has had no effect */
    uint64_t
        comparison; /* identifies the term in which it compares logs, and the reason */
};

struct member {
    struct core *core;
    struct role *role;
    struct limits *limits;
    struct publication *publication;
    struct log_buffer *log_buffer;
    struct intake *intake;
    struct lead *lead;
    struct node_cluster_options options;
    struct checking *checking;
    struct keeper *keeper;
    struct thread log_thread;
    struct timer timer;
    struct logged said;    /* [timer] */
    uint64_t ticked_index; /* [timer] what was applied at the last tick */
    bool ticked_as_leader; /* [timer] */
    bool has_threads;
    struct deferred nudge;          /* runs member_log_nudge() */
    struct deferred ask;            /* runs member_ask() */
    _Atomic uint64_t leader;        /* as in the view */
    _Atomic uint64_t on_all_voters; /* as their leader knows it; else UINT64_MAX */
    _Atomic bool leader_lacks_store;
    uint64_t witness; /* [lock] a peer that we wait for, and that refuses the store */
    _Atomic bool is_stalled;  /* node_is_stalled() */
    _Atomic bool is_applying; /* the log thread or its borrower does */
    struct catchup catchup;

    struct mutex lock; /* protects all of the following, up to the log thread's part */
    struct condition log_wake, left;
    bool is_running;
    bool log_sleeps, log_is_lent; /* the log thread; another thread is taking its turn */
    bool log_has_failed;          /* in such a turn */
    uint64_t loans;               /* how many have used the disk */
    struct cluster machine;
    struct cluster_actions actions;
    struct member_peer peer[CLUSTER_MAX];
    struct buffer message;
    struct store_loss loss;      /* [lock] has the text of `own` */
    struct peer_news own, heard; /* ours; the leader's */
    uint64_t leader_covered;     /* the newest `covered`, even if `heard` is older */
    uint64_t last_leader;
    _Atomic uint64_t
        counted_term; /* the last one with a leader; also read without the lock */
    uint64_t heard_term, heard_at; /* of its last message */
    struct log_task *tasks, *last_task;
    struct member_fitness fitness;

    /* Leading */
    uint64_t led_term;   /* the evaluation is a leader's of this term, or 0 */
    uint64_t led_commit; /* the newest entry that we committed in it */
    uint64_t drain_to;   /* the last entry before we stopped accepting */
    uint64_t upload_to;  /* requests of that time wait for the chain to reach this */
    bool sync_writes;    /* the sync thread is using the log */
    uint64_t sync_seq;
    struct buffer newest; /* the last group's entries, which the log may still lack */
    uint64_t newest_first;
    struct buffer marks; /* a struct published for each unpublished group */
    uint64_t unreadable; /* the newest entry that we could not read for a peer */
    bool must_trim;      /* a peer needs entries that our log has dropped */

    /* Votes */
    struct buffer lists;        /* of struct voters_record, see member_voters.c */
    bool must_list, must_jump;  /* after ACT_VOTERS */
    bool must_raise;            /* our directory to own.data_format */
    bool must_attach;           /* this term has not started the store thread yet */
    uint64_t newest_generation; /* that a leader has shown us */
    uint64_t
        refusing_generation; /* of a voter that has refused us since the last commit */
    bool leader_has_votes;   /* as last heard */
    uint64_t offered, unoffered_bytes; /* to the store thread: the last entry; the rest */
    uint64_t suspended_until; /* on the machine's clock; see member_suspend_votes() */
    uint32_t lock_holds;      /* see node_cluster_hold_lock() */

    /* The lock */
    struct lock_version known, swap;
    bool swap_needs_consent;             /* [lock] of node_options.may_take_lock */
    const struct lock_version *arriving; /* during the step that reports it */
    struct lock_worker reader, swapper;
    struct error store_error; /* of the last request */

    /* Reads move from one list to the next. */
    struct wait_list unasked, asked, confirmed;
    uint32_t n_waits, n_unasked, n_asked;
    uint32_t readers;         /* in those two lists when the last round ended */
    uint64_t gather_until_ns; /* the next round waits for as many until then; or 0 */
    uint64_t read_id, read_sent;
    bool has_confirmed; /* the log thread must look at `confirmed` */

    /* The view */
    uint64_t catch_up_to, catch_up_since; /* a recent commit index that we lack, or 0 */
    uint64_t leader_commit; /* as last heard; UINT64_MAX in another generation */
    uint64_t progress, progress_seen_at, stalled_for; /* see member_watch_progress() */
    bool has_caught_up, is_ready, may_serve, has_left, has_changed;
    bool must_reset;
    uint64_t inherited_end;        /* of the log that this process has found */
    bool has_met_fork;             /* and has reported the divergence */
    bool is_needed;                /* it has left, but its log may have unique writes */
    bool must_record, is_recorded; /* see identity_record_catching_up() */

    /* [log thread] or its borrower */
    uint64_t applied, log_term, followed_slot, followed_covered;
    uint64_t short_end; /* our log ended here when the chain had more; or 0 */
    struct wal_reader *apply_reader;
    bool is_marked;
};

/* member_voters.c; all but the last need the lock */

/* Returns a server's number, or CLUSTER_MAX if it has none. */
uint32_t member_find(const struct member *m, uint64_t id);
/* The same, but assigns a number if one outside `keep` is free. */
uint32_t member_add(struct member *m, uint64_t id, const struct cluster_set *keep);
void member_close_reader(struct member_peer *p);
/* Gives the state machine the last list. */
void member_show_voters(struct member *m);
/* The log gets an entry, whose head has been read; or it now ends at `last`. */
void member_note_voters(struct member *m, struct byte_reader mutations);
void member_cut_voters(struct member *m, uint64_t last);
/* A command has asked for elections through the lock, so that a stop releases it. */
void member_suspend_votes(struct member *m);
void member_lock_wanted(struct member *m); /* the same, and it takes the lock */
/* The record that ACT_VOTERS asks for, as entry `index`. */
void member_next_voters(const struct member *m, uint64_t index,
                        struct voters_record *out);
/* Finds the lists again after the log or the state was replaced. It takes the role. */
t4_status member_load_voters(struct member *m, struct cluster_log *log,
                             struct error *error);

/* member_eras.c; both need the lock */

/* Begins a message for that peer in m->message. */
void member_begin_message(struct member *m, const struct cluster_msg *msg);
/* False: the sender has committed entries of another history, so its terms mean nothing here. */
bool member_admit_history(struct member *m, const struct peer_message *p);

/* member_step.c; all need the lock, except where noted */

/*
 * `from`: the message of an EV_MESSAGE. EV_READ only announces new waits, and needs no id.
 * Does nothing unless the protocol is running.
 */
void member_step(struct member *m, struct cluster_event event,
                 const struct peer_message *from);
void member_update_view(struct member *m);
/* True while the state machine still leads the term that the evaluation is in. */
bool member_leads(const struct member *m);
/* True if a leader that is handing over has nothing left to propose, and must say so. */
bool member_has_drained(const struct member *m);
bool member_log_has_work(const struct member *m);
/* True if the waiting reads should get their round now. */
bool member_round_is_due(const struct member *m, uint64_t now_ns);
/* The lock that this leader by votes would write. */
void member_describe_lock(const struct member *m, struct lock_object *out);

/*
 * The sync thread brackets its writes with these, without the lock. The first sends the
 * group to the peers, or returns false if our term is over. g is NULL for a mark
 * or zeros.
 */
bool member_begin_write(struct member *m, const struct log_group *g);
/* Before it, and sent before it: a long group takes the servers a while to copy. */
void member_announce_write(struct member *m, const struct log_group *g);
void member_end_write(struct member *m, const struct log_group *g);

/* The store thread's events, without the lock. NULL: another leader fenced the chain. */
void member_stored(struct member *m, uint64_t term, const struct chain_floor *place);
bool member_peer_is_filling(struct member *m);

/* For a restore in place, also without the lock. The next term's join loads its checkpoint. */
bool member_accepts(struct member *m);
void member_resign(struct member *m);

/* member_waits.c; these take the lock */

/* Waits for a read index; with w->term, one that we confirm as the leader of that term. */
bool member_confirm(struct member *m, struct leadership_wait *w);
bool member_await_revision(struct member *m, int64_t revision, struct leadership_wait *w);
/* Starts a round for the reads of a batch. */
void member_ask(struct deferred *d);
/* Ends the waits that the published state satisfies. */
void member_release(struct member *m, struct published now);
/* Fails the waits that timed out or cannot succeed any more. */
void member_expire(struct member *m);

/* member_fitness.c; all but the first need the lock */

/* The turn of the thread that tests the store. */
uint64_t member_test_store(void *member);
/* Decides node_is_stalled(). */
void member_watch_progress(struct member *m, const struct disk_view *disk);
/* Fills in the tick's `full`, `trouble` and `doubts`. */
void member_examine(struct member *m, bool cannot_fetch, struct cluster_event *tick);
/* Logs why this leader drops a member. */
void member_log_drops(struct member *m);

/* member_lock.c */
uint64_t member_lock_turn(void *worker);
/* One attempt.  A lock that is older than `known` is CORRUPT. */
t4_status member_get_lock(const struct core *c, uint64_t timeout_ns,
                          struct object_version known, struct lock_version *v,
                          struct error *error);
/* Whether that outcome means that the store has no usable lock. */
bool member_lock_is_lost(t4_status status);

/* member_log.c */
struct recovered;
/* Prepares the store and the log, before anything is served. */
t4_status member_open(struct member *m, const struct recovered *r, struct error *error);
void *member_log_main(void *member);
/* Wakes the log thread, or takes its turn. */
void member_log_nudge(struct deferred *d);
void member_free_tasks(struct log_task *list);

/* member.c */
struct member *member_new(struct node *n);
/* Has it never caught up with a leader, although it `is_behind` its log or has lost entries? */
bool member_may_lack_writes(struct member *m, bool is_behind);
void member_stop(struct member *m);
void member_free(struct member *m);

#endif
