/*
 * replication.h - the cluster protocol as a pure state machine.
 *
 * A struct cluster is one server. cluster_step() takes one event and returns actions, which
 * the caller performs in order. Nothing here allocates, blocks, reads a clock or starts a
 * thread. An entry is only an index and a term: the caller keeps its bytes.
 *
 * Invariants. The assertions cite their numbers.
 *  (1) A term and an index always identify the same entry. A term has one leader, and a
 *      restarted process takes a new term.
 *  (2) An entry is committed when the chain has it, or every member in the lock has synced
 *      it. While the outcome of a swap is unknown, both sets count. A member is a process:
 *      no other process counts for it, even on the same disk.
 *  (3) A server keeps what it acknowledged until a leader of a higher term truncates it.
 *  (4) A leader fences the chain and adds it to its log before it sends any entry. So no
 *      entry in the chain is ever replaced, and a leader may upload whatever it has synced.
 *      It may fence later if the previous term's leader has stepped down with the same log,
 *      because nothing else can then reach the chain.
 *  (5) Only a member vouches for its log. Any other winner of a lock with members first
 *      compares logs, and adopts the best. Without a member that vouches, it needs the logs of
 *      most members, or the operator's word. If the others stay silent, it jumps its revisions.
 *  (6) Clocks and evidence of a death affect only how long things take, never what is
 *      committed or read. The one exception is the end of that wait.
 *
 * Under the rule `votes`, these replace (2), (4) and (5):
 *  (7) Every committed entry is on a majority of the voters. A quorum is a majority of the
 *      listed processes, or all listed directories. A winner with less jumps its revisions.
 *      Each process of the committing quorum has the entry, or has pledged to vote as if it had.
 *  (8) Only committed entries are uploaded, so the chain is a prefix of every leader's log.
 *      Old disks can break that, so a winner checks it, unless most of its voters kept running.
 *  (9) While one server may take the lock, no open log can commit. The rule ends only after a
 *      committed closing entry, and a winner whose log is not open swaps the lock first.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef LOG_REPLICATION_H
#define LOG_REPLICATION_H

#include <stdint.h>

enum {
    CLUSTER_MAX = 32,     /* connected servers, plus absent members */
    CLUSTER_RUNS = 64,    /* term changes in the retained log */
    CLUSTER_MSG_RUNS = 4, /* term changes in one message */
    CLUSTER_READS = 32,   /* reads that wait for confirmation */
    CLUSTER_ACTIONS = 4 * CLUSTER_MAX + CLUSTER_READS /* the most that one step returns */
};

#define CLUSTER_FOREVER UINT64_MAX

/*
 * An incarnation is one process on one data directory. Its high half is the directory's, and
 * its low half is random.
 */
static inline uint64_t
cluster_incarnation(uint64_t directory, uint64_t random)
{
    return (directory & ~(uint64_t)UINT32_MAX) | (uint32_t)random | 1;
}

static inline bool
cluster_same_directory(uint64_t a, uint64_t b)
{
    return a != 0 && b != 0 && a >> 32 == b >> 32;
}

/*
 * A repaired lock names every server with this incarnation, made of the last leader's directory.
 * Any of them may win and compare logs, but only that directory's log proves completeness.
 */
static inline uint64_t
cluster_stand_in(uint64_t directory)
{
    return directory | UINT32_MAX;
}

/* True if the log of that incarnation counts for the member that a lock lists as `listed`. */
static inline bool
cluster_counts_log(uint64_t listed, uint64_t incarnation)
{
    return cluster_same_directory(listed, incarnation) ||
           listed == cluster_stand_in(listed);
}

/* `t4 recover --alone` names every member like this: the operator has given up the silent ones. */
#define CLUSTER_GIVEN_UP UINT64_MAX

/* The servers that must sync an entry before it is committed. inc[i] is the incarnation
 * of server i, or 0 if it is not a member. The empty set is the rule
 * `object`: the chain must store the entry. A set never has just one member. */
struct cluster_set {
    uint64_t inc[CLUSTER_MAX];
};

#define CLUSTER_THIS_ENTRY UINT64_MAX

/* What an entry says about the voters. */
struct cluster_voters {
    uint64_t index, term; /* of that entry; 0: there is none */
    uint64_t epoch;       /* as in the lock */
    bool is_open;         /* false: a closing entry */
    struct cluster_set set;
    uint64_t since[CLUSTER_MAX]; /* the process counts once this entry is committed */
};

/* The body of `leader-lock`. version and put_id make every body unique. */
struct cluster_lock {
    uint64_t version, put_id;
    uint64_t term;
    uint64_t holder; /* its directory */
    uint64_t
        epoch; /* not 0: the rule is `votes` since this version, and `set` has voters */
    struct cluster_set set;
    /* The holder answers a claim within this time. 0: released. CLUSTER_FOREVER: keep off. */
    uint64_t lease;
    bool claimed;      /* another server asks whether the holder is alive */
    bool for_majority; /* it does so for a majority that has no leader */
};

/* Where most of the servers that may lead are, as this one sees it. Only liveness needs it. */
enum cluster_majority {
    MAJORITY_NEAR,
    MAJORITY_LEADERLESS, /* they reach this server, and hear no leader either */
    MAJORITY_UNREACHABLE
};

/* What keeps a server from leading well.  These are bits, and a lower sum is a fitter server. */
enum cluster_trouble {
    TROUBLE_STORE = 1, /* it cannot write to the store */
    TROUBLE_SLOW = 2,  /* it stores or answers far more slowly than a majority does */
    TROUBLE_KEYS = 4,  /* it cannot fetch a part of its checkpoint */
    TROUBLE_UNABLE = 8 /* it can take no writes, or may not lead */
};

/* Consecutive entries of one term, starting at index `first`. */
struct cluster_run {
    uint64_t first, term;
};

struct cluster_log {
    uint64_t
        start; /* entries up to here are permanent, and peers get them from the chain */
    uint64_t last;
    uint32_t n;
    struct cluster_run run[CLUSTER_RUNS];
};

enum cluster_msg_kind {
    MSG_APPEND,
    MSG_ACK,
    MSG_READ,
    MSG_READ_OK,
    MSG_PULL, /* term, prev: a winner that compares logs wants the entries after prev */
    MSG_ENTRIES, /* term, prev, last: the caller adds as many as it can, all of one term */
    MSG_CAMPAIGN, /* id, term (0: a trial); end, prev_term: the candidate's last entry */
    MSG_VOTE, /* id, term, lost_entries; matched: granted; able: it has a better log; install: lacked_chain */
    MSG_LEADER_GONE, /* term, end, abstains: the sender has had EV_GONE for that leader */
    /* These have only an id.  The caller sends them the way of forwarded requests. */
    MSG_PING,
    MSG_PONG
};

struct cluster_msg {
    enum cluster_msg_kind kind;
    uint32_t from, to;
    uint64_t inc;  /* of the sender */
    uint64_t term; /* APPEND: the leader's; ACK: the sender's promise */
    uint64_t seq;  /* APPEND: increases within a term; ACK: echoed */
    bool abstains; /* the sender is leaving, full or a replica */

    /* APPEND: entries prev + 1 to last, with their terms in run[]. The caller adds their
     * bytes, see cluster_pause_peer(). */
    uint64_t prev, prev_term, last, commit;
    uint32_t nruns;
    struct cluster_run run[CLUSTER_MSG_RUNS];
    bool install;   /* entries were trimmed: fetch them from the chain */
    bool take_over; /* the receiver should campaign now */
    bool prepare;   /* it soon should, so it reads the lock while writes go on */
    bool able;      /* the leader confirmed its leadership recently */
    bool member;    /* the receiver must not leave yet */
    bool by_votes;  /* the leader's rule */
    bool is_notice; /* it only announces a commit, and needs no ACK */
    uint64_t reset; /* an incarnation that has lost entries, and must take a new id */

    /* ACK */
    bool matched;   /* true: synced up to `index`; false: resend after `index` */
    uint64_t index; /* READ_OK: the index to wait for; APPEND: one to pledge, or 0 */
    uint64_t end;   /* of the sender's log */
    bool is_fetching, lost_entries;
    bool wants_votes, needs_lock; /* its options */
    uint64_t synced, synced_term; /* its last durable entry */

    bool is_preparing; /* after `prepare`: it has not read the lock yet */

    /*
     * ACK: the sender led the previous term, and stepped down with a log that ended at `end`.
     * APPEND: it expects to say so.
     */
    bool yields;
    /* READ, READ_OK; ACK: its pledge in this term; APPEND to a successor: the lock's version */
    uint64_t id;

    bool is_slow;               /* APPEND: the receiver is; ACK: the sender is */
    bool lacks_keys, has_store; /* ACK: its fitness */
    bool
        blames_leader; /* ACK: it answers pings slowly; APPEND: it may be slow, so ping */
    uint64_t allowance; /* APPEND: what is left of that of a long write */

    bool is_outdated; /* CAMPAIGN: the receiver's caller has a later generation */
};

enum cluster_role {
    CLUSTER_FOLLOWER,
    CLUSTER_JOINING,   /* won a term, and the caller is working on its log */
    CLUSTER_COMPARING, /* between ACT_CHAIN_TAKE and ACT_BEGIN, if it cannot vouch */
    CLUSTER_LEADER
};

enum cluster_event_kind {
    /*
     * Every 50 ms or so.  full: the disk is; busy: a write is under way; trouble: what this
     * server knows that it has; doubts: what it cannot rule out; id: how long its clients' oldest
     * request has waited for the leader.
     */
    EV_TICK,
    EV_MESSAGE,   /* msg */
    EV_SYNCED,    /* seq, index: writes up to seq are durable and end at index */
    EV_INSTALLED, /* log: the local log now, all synced; writer: the highest term seen */
    EV_TRIMMED,   /* index: only a checkpoint has the entries up to here */
    EV_LOCK_READ, /* id, status, lock, etag */
    EV_LOCK_SWAP, /* id, status, etag */
    EV_CHAIN_TAKEN,  /* the same, and status; index: the end of the chain */
    EV_BEGUN,        /* the same */
    EV_CHAIN_STORED, /* term, status, index: the chain has the log up to here */
    EV_PROPOSE,      /* count: entries to append */
    EV_READ,         /* id: a linearizable read has arrived; repeat it until answered */
    EV_LEAVE,        /* planned stop */
    EV_RESIGN,       /* end the term, and campaign for the next */
    EV_MOVE,         /* peer: hand the lead to it */
    EV_DRAINED,      /* id: yield_at; no more proposals will come */
    EV_LONG_WRITE,   /* count: so many entries come next; id: they may take this long */
    EV_GONE          /* peer: its connection has closed, and a new one was refused */
};

/* Outcome of a request to the store. */
enum cluster_status {
    STORE_DONE,
    STORE_REFUSED, /* the condition failed, or a higher term fenced the chain */
    STORE_UNKNOWN  /* timeout, reset, 409, 5xx: may still take effect */
};

struct cluster_event {
    enum cluster_event_kind kind;
    uint64_t now; /* monotonic, microseconds; read after the event has arrived */
    uint64_t id, seq, index, term, writer, etag;
    uint32_t count, peer, trouble, doubts;
    bool full, busy;
    enum cluster_status status;
    const struct cluster_msg *msg;
    const struct cluster_lock *lock;
    const struct cluster_log *log;
};

enum cluster_action_kind {
    /* Ordered writes to the local log. Each has a seq, and one sync may cover many. */
    ACT_PROMISE, /* term */
    ACT_CUT, /* index: the log ends there; `in_doubt`: the rest may have been committed */
    ACT_APPEND,     /* first to index, from the current message */
    ACT_WRITE,      /* first to index, term: proposals */
                    /* Requests. An event reports the result of each. */
    ACT_INSTALL,    /* term: after earlier writes, add the chain to the log */
    ACT_LOCK_READ,  /* id */
    ACT_LOCK_SWAP,  /* id, etag (If-Match), lock: the whole body */
    ACT_CHAIN_TAKE, /* term: the same, but fence it first */
    ACT_BEGIN, /* term: prepare to lead; `alone`: first put a jump of revisions in the chain */
    /*
     * term, alone: the same without the store; then EV_BEGUN.  `in_doubt`: first compare the log
     * with the chain, if the store answers.  If that has more, send EV_RESIGN and EV_INSTALLED.
     */
    ACT_BEGIN_UNFENCED,
    ACT_VOTERS, /* propose an entry with the list `next`; `alone`: and a jump of revisions */
                /* Notifications. */
    ACT_SEND,     /* msg */
    ACT_COMMIT,   /* index: publish and acknowledge up to here */
    ACT_ROLE,     /* role, term; a new leader must propose an entry */
    ACT_READ,     /* id: answer from a state at `index` or above */
    ACT_RESET,    /* restart with a new incarnation */
    ACT_CONFLICT, /* index, term: that leader contradicts a committed entry; final */
    ACT_LEFT /* after EV_LEAVE: the server may exit; `alone`: its log is still needed */
};

struct cluster_action {
    enum cluster_action_kind kind;
    uint64_t seq, first, index, term, id, etag;
    enum cluster_role role;
    bool alone, in_doubt;
    union {
        struct cluster_lock lock;
        struct cluster_msg msg;
    };
};

struct cluster_actions {
    uint32_t n;
    struct cluster_action a[CLUSTER_ACTIONS];
};

enum cluster_mode { CLUSTER_WAIT_NONE, CLUSTER_WAIT_QUORUM, CLUSTER_WAIT_ALL };

/* All times in microseconds of the server's own clock. */
struct cluster_options {
    uint32_t node, nodes; /* the caller may raise `nodes` between steps */
    uint64_t directory;   /* its id */
    bool is_halted;       /* as after ACT_CONFLICT: it keeps its log, and takes no part */
    bool lost_entries;    /* recovery found that the log is damaged or old */
    uint64_t
        member_wait; /* for silent members, while comparing logs; or CLUSTER_FOREVER */
    enum cluster_mode mode;
    bool replica;                   /* never a member, never a candidate */
    enum cluster_majority majority; /* the caller may change it between steps */
    /* And these: the operator's choice; something needs the other rule for now; the servers. */
    bool wants_votes, needs_lock, may_vote[CLUSTER_MAX];
    bool needs_fence; /* this too: a handover must read the store before writes resume */
    bool wants_swap;  /* this too: it leads, and has news for the lock */
    bool is_superseded; /* this too: it has heard from a server of a later generation */
    bool awaits_store;  /* this too: it is comparing its log with the chain */
    bool
        lacked_chain; /* this too: that has shown a loss, and it has not caught up with a leader since */
    /* This too: our promise, if it comes from another history than the lock; or 0. */
    uint64_t foreign_promise;
    bool take_over;     /* campaign as soon as that is safe */
    uint64_t heartbeat; /* the longest interval between appends */
    uint64_t wait;      /* election timeout */
    uint64_t jitter;    /* the most that is added to `wait` at random */
    uint64_t drop;      /* a member that is silent or stalled this long is dropped */
    uint64_t settle;    /* a server that keeps up for that long is added */
    uint64_t able;      /* a leader unconfirmed this long allows elections */
    uint64_t stuck;     /* so does one whose sync or join takes this long */
    uint64_t
        lock_lease; /* without members, the leader reads the lock twice in this time */
    uint64_t idle_read; /* with members, it reads the lock at this interval */
    uint64_t retry;     /* the first retry delay for the store; it then doubles */
    uint32_t batch;     /* entries in a message */
    uint32_t window;    /* entries in flight to one peer */
};

/* A peer's log, as it described it to a winner that compares logs. */
struct cluster_answer {
    bool is_given, lost_entries;
    uint64_t last, term; /* 0: it has nothing that continues our permanent entries */
};

/* How long a server takes to store the leader's entries, or to answer a follower's pings. */
struct cluster_pace {
    uint64_t index, began; /* the entry or ping that is being timed, or 0; its start */
    uint64_t took, ended;  /* the one before; 0: none */
    uint64_t debt;         /* grows during slow ones, and shrinks in the time between */
    uint64_t slow_until;
};

/* What the leader knows of another server.  Its own row, and a follower's, has only `pace`. */
struct cluster_peer {
    uint64_t inc;               /* the incarnation that the other fields describe */
    uint64_t match, sent;       /* acknowledged; sent at least once */
    uint64_t pledged;           /* it votes as if it had our log up to here */
    uint64_t paused_at;         /* no entries are sent until it acknowledges this one */
    uint64_t seq, match_seq;    /* last acknowledged; last sent when `match` grew */
    uint64_t rewound_seq;       /* last sent when `sent` went back */
    uint64_t heard, kept;       /* when it last responded; when it last made progress */
    uint64_t kept_since, again; /* since when it keeps up; when it may rejoin */
    uint64_t last_sent, told;   /* told: the commit index in the last message */
    uint32_t flaps, trouble;
    struct cluster_pace pace;
    bool abstains, reset, lost_entries, wants_votes, needs_lock;
    bool blames_leader;
    bool was_invited; /* in this handover */
    bool is_preparing;
    struct cluster_answer answer;
};

struct cluster_read {
    uint64_t id;
    uint64_t after; /* it needs a response to a later request than this */
    uint32_t from;
};

/* What one process contributes to a quorum: a vote, an index or a message's number. */
struct cluster_vote {
    uint64_t inc, value;
    bool lost_entries;
};

struct cluster_poll {
    uint64_t id;       /* 0: closed */
    bool lacked_chain; /* one of those who granted it */
    struct cluster_vote vote[CLUSTER_MAX];
};

enum cluster_switch {
    SWITCH_NONE,
    SWITCH_PREPARING, /* uploads catch up */
    SWITCH_PAUSED,    /* it takes no writes */
    SWITCH_DECIDED    /* it answers nothing until it knows the lock's rule */
};

/* How far a follower is with a leader whose process seems to be gone. */
enum cluster_death {
    DEATH_NONE,
    DEATH_SUSPECTED,
    DEATH_WITNESSED, /* another server has lost it in the same way */
    DEATH_OUR_TURN   /* the election timeout counts as over */
};

/* A server that has lost the leader, as it described itself.  inc 0: it has not. */
struct cluster_witness {
    uint64_t inc, last;
    bool abstains;
};

struct cluster {
    struct cluster_options o;
    uint64_t inc, random;
    uint64_t ids; /* numbers appends and lock requests in one sequence */

    /* The local log, as written, and how much of it is durable. */
    uint64_t promise;
    /*
     * The caller can also send the entries from this one up to log.start, and fills in their
     * terms. 0: none. Only a leader by votes uses them; others leave that to the store.
     */
    uint64_t oldest;
    struct cluster_log log;
    uint64_t synced, disk_seq, cut_seq;
    uint64_t promise_seq, promised_at; /* of a promise that is not durable yet, or 0 */
    bool fetching;                     /* the caller is adding the chain to it */
    uint64_t fetch_at;                 /* the earliest time for the next ACT_INSTALL */

    enum cluster_role role;
    uint64_t term;   /* the current leader's; 0: none */
    uint32_t leader; /* CLUSTER_MAX: unknown */
    uint64_t commit;
    bool leaving, full;
    uint32_t trouble, doubts; /* as in the last tick */
    /* While a long write is on its way, heartbeats are late, so the timeouts stand still. */
    uint64_t allowed_until, long_index;
    uint64_t pings_until; /* a follower sends pings, and a leader asks for that */

    /* Follower */
    uint64_t heard;    /* when the election timer started */
    uint64_t patience; /* the election timeout, with jitter */
    uint64_t matched;  /* the log is the leader's up to here */
    uint64_t seq;
    uint64_t starved_at; /* of the last heartbeat that was no service; 0: served since */
    bool look;           /* read the lock without waiting for the timeout */
    uint64_t invited;    /* the leader of this term asked us to take over */
    bool inviter_abstains, inviter_yields;
    bool is_preparing;
    uint64_t suspect; /* the directory of the leader that we presume gone */
    bool
        asks_first; /* it lost a term while comparing, so it claims before it campaigns */
    bool leader_counts_us; /* `member` in its last append */
    struct {
        enum cluster_death phase; /* a restart of the election timer ends it */
        uint64_t witnessed_at;
        struct cluster_witness witness[CLUSTER_MAX];
    } death;

    /* The lock as last seen, and the requests in flight. */
    struct cluster_lock lock;
    uint64_t etag, lock_seen; /* when this etag was first seen */
    uint64_t read_id, read_at, claim_at;
    uint64_t fresh_until; /* an invited server need not read it again before this */
    uint64_t read_floor;  /* responses to reads up to this id are outdated */
    uint64_t first_term;  /* of the first lock that this process saw, plus one */
    uint64_t pause_id, pause_until; /* a leader waits for this read, but not for long */
    struct {
        bool open, refused;
        uint64_t id, last, tries;
        struct cluster_lock want;
    } swap;

    /* Comparing */
    struct {
        uint64_t from;    /* our log is permanent up to here */
        uint64_t seq;     /* of the first question */
        uint64_t since;   /* when the wait began, or entries last arrived */
        uint64_t source;  /* the incarnation that we pull from */
        uint64_t pulled;  /* our log is the source's up to here */
        uint64_t pull_at; /* when to ask it again */
        bool is_blocked;  /* see cluster_lacks_logs() */
    } compare;

    /* Votes */
    struct cluster_voters voters;   /* the last list in the log */
    struct cluster_voters electors; /* the one that this candidate or leader counts by */
    struct cluster_voters next; /* with `has_next`: after ACT_VOTERS, not logged yet */
    bool has_next;
    bool by_votes;              /* this leader's rule */
    bool trusts_disks;          /* it campaigns, or has won, with a jump of revisions */
    bool doubts_disks;          /* too few of those who elected it kept running */
    struct cluster_set trusted; /* the processes that it then relies on */
    uint64_t needed_until;      /* it has lately refused a candidate with a worse log */
    struct cluster_poll trial, ballot;
    uint64_t trial_at,
        name_at;     /* the earliest times for a trial, and to name a process */
    uint64_t outbid; /* the highest promise of another server */
    uint64_t
        empty_promise; /* the same, if neither its log nor the store shows that term */
    struct {
        uint64_t id; /* 0: none */
        uint32_t to;
    } owed; /* a vote that waits for our promise to be durable */
    struct {
        uint64_t term, index;
    } pledge; /* we elect no log that ends before this entry (7) */
    struct {
        uint64_t since, seen, outdone_until;
        uint64_t stalled_at; /* when a leader first asked for pledges, or 0 */
    } waiting; /* for silent or lagging voters; only a commit or a jump ends it */
    struct {
        enum cluster_switch phase;
        uint64_t since, again;
        uint64_t index, read_id; /* what it waits for while preparing */
    } change;

    /* Leader */
    struct cluster_set set;    /* the current rule; an open swap's set also applies */
    struct cluster_set wanted; /* the rule that it is working towards */
    uint64_t base;             /* first entry of the term */
    uint64_t chain_match;
    uint64_t round,
        lock_proof; /* ids: first of the newest round; read that showed our term */
    uint64_t confirmed_id, confirmed_at, working_at;
    bool is_outvoted; /* a majority that it cannot serve has claimed the lock */
    struct cluster_peer peer[CLUSTER_MAX];
    struct cluster_read read[CLUSTER_READS];
    uint32_t reads;

    /* Handover. CLUSTER_MAX: no such server. */
    uint32_t target, successor; /* requested; invited */
    uint64_t target_at, invited_at, hold_until;
    uint64_t blamed_until, clearing_at; /* see cluster_is_blamed() and clears_link() */
    uint64_t relieved_at, bears_slowness_until; /* meanwhile, only a hung write counts */
    uint32_t
        held_trouble; /* it had this when a handover failed; more ends `hold_until` */
    bool has_no_successor; /* it is leaving, and no invitation was taken up */
    uint64_t yield_at;     /* when it stopped accepting requests, or 0 */
    bool drained;
    struct {
        uint32_t peer;
        uint64_t seq, at; /* of the first request to prepare; seq 0: none */
    } preparing;
    struct {
        uint64_t term, last;
    } yielded; /* the last term that it handed over, and the end of its log */
    uint32_t predecessor;
    uint64_t yield_until; /* a winner waits until then for its predecessor's ACK; or 0 */

    uint64_t now, ticked;
    struct cluster_actions *out;
};

/* Derives all timeouts from `election`, the longest wait for a silent leader. */
void cluster_defaults(struct cluster_options *o, uint32_t node, uint32_t nodes,
                      uint64_t election);

/* Starts with the promise and log that recovery found. Both must be durable. `seed` and
 * `incarnation` must differ at every start. */
void cluster_start(struct cluster *c, const struct cluster_options *o, uint64_t now,
                   uint64_t seed, uint64_t incarnation, uint64_t promise,
                   const struct cluster_log *log);

void cluster_step(struct cluster *c, const struct cluster_event *ev,
                  struct cluster_actions *out);

/* Whether this server is comparing logs, and has no answer from that member. */
bool cluster_awaits(const struct cluster *c, uint32_t peer);
/* Whether only another log or the operator can end that wait. */
bool cluster_lacks_logs(const struct cluster *c);

/*
 * Reports the last list in the log: after the start, with each action or fetch that changes it,
 * and just before the EV_PROPOSE of its entry.
 */
void cluster_set_voters(struct cluster *c, const struct cluster_voters *list);
/* Whether this server elects and commits by votes, as far as it knows. */
bool cluster_has_votes(const struct cluster *c);
/* Whether this server is a voter, but its process does not count yet. */
bool cluster_awaits_naming(const struct cluster *c);
/* Whether this follower waits out `member_wait`. */
bool cluster_awaits_voters(const struct cluster *c);
/* Whether this leader cannot commit, because too few voters sync its entries. */
bool cluster_lacks_voters(const struct cluster *c);
/* After ACT_BEGIN_UNFENCED: whether this leader may now fence the chain, and upload. */
bool cluster_may_fence(const struct cluster *c);
/* The newest entry that this leader may upload. */
uint64_t cluster_uploadable(const struct cluster *c);

/* Whether this server leads and takes new requests. If a leader does not, send EV_DRAINED. */
bool cluster_accepts(const struct cluster *c);
/* Restarts the election timer. Safety never depends on that timer. */
void cluster_defer_election(struct cluster *c);

/* Whether this server follows, and no leader has served it for an election timeout. */
bool cluster_is_leaderless(const struct cluster *c);

/* False if this leader has lately been unable to confirm its term, or to sync its log. */
bool cluster_is_able(const struct cluster *c);

/* The leader's connection has closed, so a long write no longer explains its silence. */
void cluster_end_allowance(struct cluster *c);

/* Whether that server, or this one, is far slower than a majority. */
bool cluster_is_slow(const struct cluster *c, uint32_t peer);
/* Whether this follower has lately found the leader slow.  It then pings at every tick. */
bool cluster_doubts_leader(const struct cluster *c);
/* Whether most servers find that this leader answers far more slowly than the others. */
bool cluster_is_blamed(const struct cluster *c);
/* The trouble that this leader has, or that a peer may have. */
uint32_t cluster_trouble(const struct cluster *c, uint32_t peer);

/* Whether something waits for this leader's uploads. Otherwise they may be delayed. */
bool cluster_needs_chain(const struct cluster *c);

/* Whether this leader could make the peer a member, or hand over to it. */
bool cluster_is_eligible(const struct cluster *c, uint32_t peer);

/* Limits bytes in flight: the append just returned ends at `last`, and no entries follow
 * until the peer acknowledges it. */
void cluster_pause_peer(struct cluster *c, uint32_t peer, uint64_t last);

/* Frees a peer's number for another server. Returns false if it is still in use. */
bool cluster_forget_peer(struct cluster *c, uint32_t peer);

bool cluster_set_is_empty(const struct cluster_set *s);
bool cluster_set_equal(const struct cluster_set *a, const struct cluster_set *b);
uint32_t cluster_set_count(const struct cluster_set *s);

/* terms.c */
/* Starts an empty log after entry `start`, whose term may be 0 for unknown. */
void log_begin(struct cluster_log *l, uint64_t start, uint64_t term);
uint64_t log_term(const struct cluster_log *l, uint64_t index);
uint64_t log_run_first(const struct cluster_log *l, uint64_t index);
void log_grow(struct cluster_log *l, uint64_t last, uint64_t term);
void log_cut(struct cluster_log *l, uint64_t last);

#endif
