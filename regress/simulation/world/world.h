/*
 * world.h - one run: its settings, its servers, and what the faults have done.
 *
 * A run has these phases, each on the operator's machine:
 *   world_begin -> clients_begin -> faults and operations -> faults end -> clients_end
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SIMULATION_WORLD_H
#define SIMULATION_WORLD_H

#include "os/kernel.h"

#define SERVERS_MOST 5
#define CLIENT_PORT 3379
#define PEER_PORT 3380
#define PROBE_PORT 3381
#define FLEET_DIR "/data"
#define BUCKET_URL "sim://b"
#define STANDBY_URL "sim://standby/p"
/* The server's own database lies where a catalog does, so faults and checks fit both. */
#define DATA_DIR FLEET_DIR "/catalog"
#define OWN_PATH "/catalog" /* below world.fleet_url */
#define DOMAIN "t4.test"

struct server {
    struct machine *machine;
    struct sim_process *process; /* the newest; it may have ended */
    char name[16];               /* its --name, which a clone shares */
    bool is_replica, is_standby;
    bool is_busy;     /* a fault or an operation has it; see server_take() */
    bool is_crippled; /* it has a lasting fault, so nothing is expected of it */
    bool is_damaged;  /* it may exit at any time, when it meets a flipped bit */
    bool is_moved;    /* it starts with --moved */
    bool may_exit; /* until its next start: it is not restarted, and that is no failure */
    struct server *twin;          /* its clone or its original */
    const char *const *own_flags; /* instead of the cluster's; for a branch or a copy */
    const char *odd_flag;         /* that only this server has; may be NULL */
    const char *place;            /* instead of world.fleet_url; may be NULL */
    unsigned disk_failures;       /* up to its last start */
    bool
        had_disk_errors; /* its directories remember that, even if the disk is well again */
    uint64_t unsure_at; /* when it last gave a reason for unknown outcomes */
    struct waiters restarted;
};

struct world {
    uint64_t seed;
    struct machine *operator; /* runs the clients and the commands; it never fails */
    struct server *servers[SERVERS_MOST];
    unsigned n_servers;
    struct server *clone; /* while one runs beside its original; clients use it too */
    struct server *stray; /* the operator takes it for a member, but it is none */

    /* While the bucket lacks something, no fault damages the copy on this server. */
    struct server *keeper;

    /* Where the data is now.  The last is --object-store with the second. */
    const char *fleet_url, *store_url, *store_flag;
    unsigned data_format; /* that servers start with */
    bool wants_majority;  /* likewise */
    bool may_have_votes;  /* until the cluster is known to have switched off */
    /* Old damage has restarted a voter, which now waits forever for one with a lasting fault. */
    bool awaits_crippled;

    /* What the seed has chosen. */
    bool is_cluster;        /* the servers have --peer-listen; otherwise there is one */
    bool has_bucket;        /* otherwise the one server uses its built-in store */
    const char *wait_mode;  /* --follower-wait-mode, which voters do not get */
    bool waits_forever;     /* --member-wait=forever */
    bool commits_by_upload; /* a write is in the bucket before it is acknowledged */
    bool keeps_lock;        /* --start-without-store, until the checks at the end */
    bool has_losses;        /* the bucket loses objects */
    bool scrubs_often;      /* a run sees several passes */
    bool has_both_modes;    /* of --elections */
    bool has_standby;       /* a second site, with its own bucket */
    bool tests_promise;     /* of t4 doctor, instead of the usual checks at the end */
    bool has_guests;        /* live branches, or a fleet's databases */
    bool is_fleet;          /* the usual clients then use its catalog */
    uint64_t election_ns, member_wait_ns, sleep_after_ns, drop_retention_ns,
        history_retention_ns;
    uint64_t store_latency_ns, disk_latency_ns; /* at most, without a fault */
    uint64_t chaos_ns;                          /* how long faults and operations go on */
    uint64_t sized_bytes;                       /* that clients/sizes.c may still write */
    unsigned request_rate;                      /* of all clients together, per second */

    uint64_t
        clock_ahead_until; /* a wall clock was minutes ahead until then, or still is */
    uint64_t
        torn_at; /* the last start after a power failure or a failed write; 0: none */
    uint64_t set_back_at;     /* when the whole bucket last went back; 0: never */
    uint64_t suspended_until; /* a command may keep the votes off until then */
    bool has_two_members;     /* in the sync set, as a leader has last logged */
    bool is_bucket_down;      /* until the voters have shown that they do without it */
    bool awaits_scrub;        /* perhaps nothing else can find a lasting fault */
    bool is_calm;             /* the faults and operations are over */
    /* The largest share by which a clock runs fast or slow, in millionths. */
    uint32_t drift_ppm;
};

extern struct world world;

/* Makes another key the one that seals new objects.  False: the store is not sealed. */
bool settings_rotate_key(void);
/* What goes before the URL of a second store. */
const char *settings_seal_prefix(void);
/* Servers that start from now on wait for member_wait_ns, not forever. */
void settings_limit_member_wait(void);
/* An unused place for world.fleet_url. */
const char *settings_new_place(void);
/* Servers and commands use that place from now on, also instead of a built-in store. */
void settings_use_place(const char *url);
/* The text stays valid. */
const char *text_of(const char *format, ...) __attribute__((format(printf, 1, 2)));
const char *settings_format_flag(void); /* for world.data_format */

/* --- servers.c ----------------------------------------------------------------------- */

/* A server on a new machine.  It is not one of world.servers, and does not run yet. */
struct server *server_new(const char *name);
/* Runs `t4 run`.  If that exits by itself without a good reason, the run fails. */
void server_start(struct server *s);
/* Ends it with SIGKILL or SIGTERM, and waits.  It stays down until server_start(). */
void server_end(struct server *s, int signal);
/* Cuts the machine's power.  The server stays down until server_start(). */
void server_lose_power(struct server *s);
bool server_runs(const struct server *s);
/* False: another fault or operation has it.  Clear is_busy afterwards. */
bool server_take(struct server *s);
/* Takes all of world.servers, or none.  It waits some seconds for them. */
bool servers_take(void);
/* Starts those that are down, and gives all back. */
void servers_release(void);
/* How many of them are not replicas. */
unsigned servers_that_may_vote(void);
/* One of world.servers, at random. */
struct server *server_any(void);
/* The one that says that it leads, or NULL.  It asks them, so it takes time. */
struct server *server_leader(void);
/* The leader half of the time. */
struct server *server_victim(void);
/* GETs a page of the probes' port.  Returns the status, or 0.  `body` may be NULL. */
int server_page(struct server *s, const char *path, struct buffer *body);
/*
 * The same for any request.  `text` has it, and then the whole response with a NUL.
 * `peer` gets the process that was asked, and may be NULL.
 */
int server_exchange(struct server *s, int port, uint64_t deadline, struct buffer *text,
                    const struct sim_process **peer);

/* --- commands.c ---------------------------------------------------------------------- */

#define WORDS(...) ((const char *[]){__VA_ARGS__, NULL})
#define COMMAND_NS (30 * MINUTE) /* a slow store may hold thousands of segments */

/*
 * Runs `t4 WORDS...` on a machine, for commands that need no server.  It is killed after
 * `limit_ns`.  The result has the status and the output, and stays valid.
 */
const struct sim_process *command_run_on(struct machine *m, uint64_t limit_ns,
                                         const char *const *words);
/* A machine for commands that, unlike world.operator, suffers the faults of the store. */
struct machine *workstation(void);
/* If so, its lock may delay a database's next wake by a lease. */
bool command_was_killed(void);
/* The command may be killed at any time, its answers get lost, and its writes land late. */
const struct sim_process *command_run_roughly(struct machine *m,
                                              const char *const *words);
/* Repeats it, roughly at first, until it succeeds or fails without any fault. */
const struct sim_process *command_finish(struct machine *m, const char *const *words);
/* The same, but that failure fails the run. */
const struct sim_process *command_insist(struct machine *m, const char *const *words);
bool process_said(const struct sim_process *p, const char *text);
const char *last_output(const struct sim_process *p);

/* --- faults.c ------------------------------------------------------------------------ */

/* A fault or an operation.  run() may take long, and returns false if it did nothing. */
struct action {
    const char *name;
    unsigned weight;
    bool (*run)(void);
};

/* Each list ends with a NULL name.  A seed uses a subset of each. */
extern const struct action process_faults[], network_faults[], clock_faults[],
    disk_faults[], store_faults[], operations[], losses[], lasting_faults[];

void nap(uint64_t low_ms, uint64_t high_ms);
/* While they are paused, no fault or operation begins.  Pausing waits for running faults. */
void faults_pause(bool on);
/* Does this seed run two operations at a time? */
bool operations_overlap(void);
/* The lock is about to get or lose the rule `votes`.  It must not wait. */
void faults_see_switch(void);
/* Sets the wall clocks of all servers right. */
void clocks_correct(void);

/* What the checks must make allowance for. */
enum trouble {
    TROUBLE_ANY,       /* any fault: a leader may be missing, or a request may be slow */
    TROUBLE_SILENCE,   /* a server was down, frozen, hung or cut off */
    TROUBLE_BAD_DISK,  /* a disk lacked what it had synced, until its server caught up */
    TROUBLE_FULL_DISK, /* a disk was full; NOSPACE may last some seconds longer */
    TROUBLE_CLOCK,     /* a wall clock was set wrong */
    TROUBLE_LISTING,   /* listings were short: requests may fail, and garbage may stay */
    TROUBLE_BUCKET, /* the database was not whole in its place, so work on it may fail */
    TROUBLE_LOCK,   /* the same, and no server may be able to lead */
    TROUBLE_MISS,   /* the bucket has wrongly missed objects */
    TROUBLE_FAULT,  /* a fault other than a loss in the bucket */
    TROUBLE_JUMP,   /* the operator has run a command that may jump the revisions */
    TROUBLE_LOSS, /* all disks were lost, and with them the writes that were not uploaded */
    TROUBLES
};

/* They nest.  Every fault is TROUBLE_ANY by itself. */
void trouble_begin(enum trouble kind);
void trouble_end(enum trouble kind);
/* For how much of that interval of true time was there such trouble? */
uint64_t trouble_during(enum trouble kind, uint64_t from, uint64_t to);
bool trouble_since(enum trouble kind, uint64_t from);

/* --- the clients (../clients) -------------------------------------------------------- */

/* Waits for the new cluster, sets up users and scripts, and starts the clients. */
void clients_begin(void);
/*
 * Returns once every server that is not crippled is ready and has taken a write.  Fails the
 * run if that takes too long.
 */
void clients_expect_service(const char *after_what);
/* True if it is ready, and serves a linearizable read and a write now.  It takes time. */
bool clients_are_served_by(struct server *s);
/* One linearizable read, which soon gives up. */
void clients_read_briefly(struct server *s);
/* The leader must hand over, although a write waits for its upload. */
void clients_expect_handover(void);
/* False if it knows of voters, but these are not exactly the servers that may vote. */
bool voters_are_complete(struct server *s);
/* Fails the run unless all servers soon use that mode.  It restarts them if it must. */
void elections_expect(bool by_majority);
/* A fault: the votes are to begin while most servers have only just joined, and lag. */
bool switch_with_newcomers(void);
/* Gives that server's engine branch pages and packs, and then a journal. */
void clients_fill_engine(struct server *s);
/* Lists all keys there, and gets them one by one. */
void clients_read_all(struct server *s);
/* Fails the run if it cannot make a checkpoint, although nothing hinders it. */
void clients_expect_checkpoint(struct server *s);
/* As clients_are_served_by(), for all guests.  It may wait for the administrator. */
bool guests_are_served_by(struct server *s);
/* Makes one server half-broken, or all equally slow, if the seed chooses that. */
void sick_server_check(void);
extern const char *const sicknesses[]; /* their names, up to a NULL */
/* After the faults: stops the clients and the servers, and makes all remaining checks. */
void clients_end(void);
/* Sees each line that a server logs.  It runs in the server's task, and must not wait. */
void clients_see_log(struct server *s, const char *line);

#endif
