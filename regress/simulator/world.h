/*
 * world.h - a cluster in virtual time.
 *
 * One seed drives the servers, network, disks, clocks and object store, so a run replays
 * exactly. The checker examines every commit, new leader and response during the run.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SIMULATOR_WORLD_H
#define SIMULATOR_WORLD_H

#include <setjmp.h>

#include "log/replication/replication.h"

enum {
    NODES_MAX = 6, /* five servers and a clone */
    LOG_MAX = 30000,
    OPS_MAX = 32768,
    CLIENTS = 12,
    LISTS_MAX = 2048,
    SEGMENT_MAX = 1024
};

#define MS ((uint64_t)1000)
#define SEC (1000 * MS)

/* `hash` covers all entries up to this one: equal hashes are equal histories. */
struct entry {
    uint64_t term, value, hash;
    uint32_t list; /* the last list of voters up to here, in S.list */
};

/* What a log file holds. */
struct image {
    uint64_t promise, start, last;
    uint64_t applied;    /* the engine has flushed this entry */
    uint64_t generation; /* counts the jumps of revisions */
    struct entry e[LOG_MAX];
};

struct write { /* not yet durable */
    enum { W_TERM, W_CUT, W_ENTRY, W_BEGIN } kind;
    uint64_t seq, index, end;
    struct entry e;
};

struct request { /* from a client */
    bool open, write;
    uint64_t id, floor, index, began;
    int node;
};

struct segment {
    uint64_t term, first, last, before;
    struct entry e[SEGMENT_MAX];
};

struct node {
    bool up, gone;
    uint64_t life; /* counts processes */
    int number;    /* in the protocol; a clone has its original's */
    uint64_t directory, directories;
    /* Until a leader has made it a member again, or dropped it: */
    enum { DISK_GOOD, DISK_LOST, DISK_BEHIND } state;
    bool sees_damage; /* the next start notices it */
    bool meets_clone; /* its messages for the cloned server go to the clone */
    struct image snapshot;
    struct cluster c;
    struct image disk, file; /* durable; as written */
    struct write *w;
    uint32_t writes, syncing;
    uint64_t sync_cost;
    bool hangs; /* in a write without entries, which holds up all others */
    uint64_t applied, paused, rate, offset;
    bool leads, store_out, store_in; /* requests, answers are lost */
    /* Requests to the chain, retried until the outcome is known. */
    uint64_t take_term, up_at;
    bool takes_alone; /* the request is for ACT_BEGIN, and must jump */
    uint32_t up_try;
    bool up_open;
    struct segment seg;
    bool full;
    uint32_t trouble; /* that it knows of */
    bool wants_votes, needs_lock;
    bool is_unlisted;     /* the list of servers does not let it vote */
    bool is_attached;     /* this leader has fenced the chain */
    bool must_jump;       /* with its next list of voters */
    uint32_t writes_list; /* the one that its next entry has, or 0 */
    uint64_t left_at;
};

/* One direction of a TCP connection on which entries hold up all that follows them. */
struct link {
    bool loses_entries;  /* several in one message, as with a wrong MTU */
    uint64_t reconnect;  /* nothing arrives for that long afterwards */
    uint64_t entry_cost; /* the time that each entry takes */
    uint64_t busy_until;
};

struct sim {
    uint64_t seed, random, now, order;
    int nodes;
    struct node n[NODES_MAX]; /* the servers, and then the clone */
    uint64_t member_wait;
    bool cut[NODES_MAX][NODES_MAX];      /* from, to */
    uint64_t slow[NODES_MAX][NODES_MAX]; /* extra latency */
    struct link link[NODES_MAX][NODES_MAX];
    uint64_t healed_at;         /* what was then queued on a slow link is lost */
    uint32_t lose, twice, late; /* messages, in thousandths */
    uint64_t hold;              /* delays the next swap that changes the set */
    int held;                   /* the server that sent the delayed swap; -1: none yet */
    int favorite;               /* server that clients read from most; -1: none */
    uint32_t store_lose, store_late, store_twice, store_error;
    bool store_down;
    uint64_t store_latency, slow_chain, slow_swaps, slow_takes;
    uint64_t spikes; /* counts the requests that a healthy store has delayed */

    /* the store */
    struct cluster_lock lock;
    uint64_t etag;
    uint64_t fence;
    struct image chain;
    uint64_t checkpoint, checkpoint_by; /* last index; term of its writer */

    /* votes */
    bool uses_votes;
    struct {
        struct cluster_voters voters;
        uint64_t generation;
    } list[LISTS_MAX]; /* all that were ever written; the first stands for none */
    uint32_t lists;
    uint64_t voted_jumps;
    void (*on_list)(int server); /* optional: it is about to write and send one */
    uint64_t led_term;           /* of the last server that began to lead */

    /* the checker */
    struct entry committed[LOG_MAX];
    uint64_t committed_by[LOG_MAX]; /* term */
    uint64_t last_committed, floor; /* newest index that any client has seen */
    struct request client[CLIENTS];
    uint64_t values, ids, acknowledged, reads, leaders, faults, swaps, requests;
    uint64_t last_ack, longest_gap, gap_from, slowest_write;
    uint64_t lost;       /* committed entries that a jump has given up */
    uint64_t stale;      /* responses from before a jump, given after it */
    uint64_t calm_since; /* no fault has begun or ended since */
    uint64_t pace;       /* between two requests of a client */
    bool quiet;
    enum cluster_mode mode;

    uint64_t best, worst; /* times without writes, over the seeds of a scenario */
    char why[200];        /* empty after a longjmp(): the run has left what is promised */
    jmp_buf fail;
    bool trace;
};

extern struct sim S;

void image_copy(struct image *to, const struct image *from);

void sim_begin(uint64_t seed, int nodes);
void sim_run(uint64_t time);
bool sim_until(bool (*done)(void), uint64_t limit);
void sim_fail(const char *format, ...) __attribute__((format(printf, 1, 2), noreturn));
uint64_t random_below(uint64_t n);
bool chance(uint32_t thousandths);

void node_start(int i);
void node_kill(int i);      /* unsynced writes survive */
void node_crash(int i);     /* the same, and its machine tells the peers */
void node_power_cut(int i); /* what was not synced is lost, or torn */
void node_lose_disk(int i); /* restarts empty, as a new incarnation */
void node_pause(int i, uint64_t time);
void node_leave(int i);
void node_move_leader(int from, int to);
void node_announce_long_write(int i, uint64_t allowance);
/* Gives server `i` evidence that `peer` has died, whether that is true or not. */
void node_suspect(int i, int peer);
void node_isolate(int i, bool on); /* from its peers */
void heal(void);
void give_up_members(void); /* t4 recover --alone */
void node_snapshot(int i);
/* These two stop the server, and leave it down. */
void node_set_back(int i);                 /* to its snapshot */
void node_damage(int i, uint64_t entries); /* its log loses that many at the end */
/* Starts the clone, server number S.nodes, on that server's snapshot. */
void node_clone(int i);
/* Stops the clone. It may have been the member, so its original's disk is then behind. */
void node_end_clone(void);
int leader(void); /* of the highest term; -1: none */
const struct cluster_voters *committed_voters(void);
bool may_lose_disk(int i);
/* One disk at a time may be damaged, set back or cloned. */
bool may_spoil_disk(int i);

#endif
