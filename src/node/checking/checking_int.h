/*
 * checking_int.h - the servers of a cluster check each other, and a wrong one mends itself.
 *
 *   rebuild.c        the thread t4-rebuild: acts on the alarm DIVERGED
 *   check_peers.c    what both sides of a check use: messages, waits, this server's hashes
 *   check_verdict.c  decides whether this server is the wrong one
 *   check_ask.c      the leader's side
 *   check_answer.c   a follower's side
 *   checking.c       the thread t4-check, which runs those four
 *
 * Invariants
 *  (1) A hash covers only published entries, and depends only on the question.  A server
 *      that cannot be sure of that gives none, and a missing hash is never a difference.
 *  (2) Each server judges only itself.
 *
 * Lock: checking.lock is a leaf.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_CHECKING_INT_H
#define NODE_CHECKING_INT_H

#include "base/units.h"
#include "node/checking/check_message_int.h"
#include "node/cluster.h"
#include "node/core/core_int.h"

#define CHECK_LOOK_NS (SECOND / 2)      /* between questions about new entries */
#define CHECK_ANSWER_NS (2 * SECOND)    /* the leader waits this long for answers */
#define CHECK_PAUSE_MAX_NS (4 * SECOND) /* between the slices of a sweep */

/* A peer that takes part. */
struct check_peer {
    uint64_t id;
    bool has_answered; /* the newest question */
    bool
        has_spoken; /* since that question, which it may have missed while it restarted */
    bool has_hash, is_overtaken;
    uint64_t hash, took_ns;
};

/* What peers have asked for, since the leader last looked. */
struct check_wishes {
    bool sweep, is_urgent;
    uint64_t after[NODE_SERVERS_MAX]; /* the entries after each of these */
    uint32_t n_after;
};

/* This server's place in the cluster, at one moment. */
struct check_place {
    uint64_t leader, term, generation; /* leader 0: none, or this server is not ready */
};

struct checking {
    struct core *core;
    const char *temporary_dir;
    uint64_t interval_ns; /* between sweeps; 0: no checks */
    struct lazy_thread thread;
    bool has_threads;
    _Atomic bool rests;      /* checking_stir() must wake it */
    _Atomic bool is_stirred; /* since its turn began */
    struct {
        uint64_t seen; /* the alarm's serial */
        bool is_saved;
    } rebuild; /* belongs to t4-rebuild */

    struct mutex lock;
    struct condition wake;
    uint64_t asked;                           /* [lock] the id of our newest question */
    struct check_peer peer[NODE_SERVERS_MAX]; /* [lock] */
    uint32_t n_peers;                         /* [lock] */
    struct check_wishes wishes;               /* [lock] */
    struct buffer question, tally; /* [lock] the newest of each, until it is taken */

    /* The rest belongs to t4-check. */
    struct check_place place;
    uint64_t compared; /* the entries up to here */
    struct {
        uint64_t entries_ns, slice_ns;  /* when the next of each is due */
        struct buffer next;             /* where the sweep continues; empty: none runs */
        uint64_t sweep_ns, sweep_index; /* when the last one began */
        bool is_settled;                /* so did the one before, at the same index */
        bool is_wanted, is_urgent;
        uint32_t repeats; /* of this slice */
    } ask;
    struct {
        uint64_t floor;  /* an earlier process may have flushed entries up to here */
        uint64_t missed; /* entries up to here were applied, but not compared */
        uint64_t id;     /* of the last question that we gave a hash for */
        struct buffer
            agreed;        /* the sweep has agreed up to here; empty: we missed a slice */
        bool is_swept;     /* a whole one has, under this leader */
        uint64_t slice_ns; /* when the last slice was asked for */
        uint64_t wish_ns, wish_pause_ns; /* when to ask for a sweep again */
        uint64_t entries_ns;             /* when to ask for missed entries again */
    } answer;
};

/* checking.c */
void checking_init(struct checking *k, struct core *c);
void checking_free(struct checking *k);
/* Call this once the protocol runs. */
void checking_start(struct checking *k, const char *temporary_dir, uint64_t interval_ns);
/* core.stopping must be set, and the store cancelled. */
void checking_stop(struct checking *k);
/* Entries were applied, or the view has changed. */
void checking_stir(struct checking *k);
/* Takes a message of a kind that the protocol does not know.  False: it is malformed. */
bool checking_receive(struct checking *k, uint64_t peer, struct t4_slice message);

/* rebuild.c */
uint64_t rebuild_turn(void *checking);

/* check_peers.c */
struct check_place check_look(struct checking *k);
/* True if the place is still k->place. */
bool check_is_in_place(struct checking *k);
/* Peer 0 means all. */
void check_send(struct checking *k, uint64_t peer, const struct check_message *m);
/* [lock] Waits for a message.  False: the time is over, or the node is stopping. */
bool check_wait(struct checking *k, uint64_t until_ns);
/* Returns false if the node is stopping. */
bool check_pause(struct checking *k, uint64_t ns);
/* Raises m->after to what this server can hash. */
void check_limit_entries(struct checking *k, struct check_message *m);
bool check_hash_entries(struct checking *k, const struct check_message *m,
                        uint64_t *hash);
/* A sweep runs from the first of these bounds to the second. */
struct t4_slice check_sweep_begin(void);
struct t4_slice check_sweep_end(void);
/* The bound after the space that `key` lies in. */
struct t4_slice check_space_end(struct t4_slice key);

/* check_verdict.c.  The votes differ, and include ours.  This may take long. */
void check_judge(struct checking *k, const struct check_message *tally);

/* check_ask.c and check_answer.c.  Each does what is due, and returns when to come back. */
uint64_t check_ask(struct checking *k);
uint64_t check_answer(struct checking *k);
/* Ends the alarm of a rebuilt server. */
void check_serve_again(struct checking *k, const char *why);

#endif
