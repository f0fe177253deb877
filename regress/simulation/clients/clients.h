/*
 * clients.h - what the clients, the operations and the checks share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SIMULATION_CLIENTS_H
#define SIMULATION_CLIENTS_H

#include <jansson.h>

#include "clients/history.h"

#define PADDING_MOST 40000
#define TOKEN_BYTES 512
#define LOSS_NOTICE_NS (15 * SECOND) /* for a lost lock or manifest */
#define PASSWORD "secret"
/* Only below this prefix may a value be written twice, by an undo or a partial restore. */
#define RESTORABLE "/p/"
/* Keys with leases sort last, so that a check can leave them out. */
#define LEASED "/z/"
/* After them come those of sizes.c, which may be too large for one response. */
#define LARGE "/zz/"

struct clients {
    bool has_auth, has_scripts;
    size_t padding;          /* of the largest values */
    int64_t set_up_revision; /* older states lack the scripts */
    bool are_stopping, watches_are_stopping;
};

extern struct clients clients;

/* --- clients.c ----------------------------------------------------------------------- */

/* Any server, or a clone. */
struct server *client_server(void);
/* A store was replaced, so its terms begin again. */
void clients_forget_terms(void);

/* --- session.c: calls as root, whose errors are judged ------------------------------- */

void *ask(struct call *c, const char *method, const void *request);
void ask_begin(struct call *c, const char *method, const void *request);
void *ask_end(struct call *c);
/* For the set-up, when nothing may fail. */
void ask_or_fail(const char *method, const void *request);
bool log_in(struct server *s, const char *user, char token[TOKEN_BYTES]);
bool log_in_by(struct call c, const char *user, const char *password,
               char token[TOKEN_BYTES]);
/* Logs in there if it must.  NULL: authentication is off. */
const char *token_of_root(struct server *s);
bool some_server_is_damaged(void);
bool some_disk_was_full(void);
/* The value of a metric on a server's page, or -1. */
int64_t metric_in(const struct buffer *page, const char *name);
/* The same, but it gets the page. */
int64_t metric_of(struct server *s, const char *name);

/* --- keys.c: requests that are checked against the history --------------------------- */

/* Returns its revision, or 0. */
int64_t put(struct call *c, const char *key, size_t padding, int64_t lease);
/* The same in two steps. */
struct value put_begin(struct call *c, const char *key, size_t padding, int64_t lease);
int64_t put_end(struct call *c, const char *key, struct value *v);
/* `r` is the question, and then has the answer, until the caller waits. */
bool get(struct call *c, struct reading *r, bool is_serializable);
/* Reads a whole span in pages, at r->revision or the newest, without asking the model. */
bool get_pages(struct call *c, struct reading *r, bool is_serializable);
bool delete_span(struct call *c, struct span span);
Etcdserverpb__RangeRequest range_request(const struct reading *r);
Etcdserverpb__RequestOp put_op(Etcdserverpb__PutRequest *q);
bool write_many(void);

/* --- workloads: each function does one step ------------------------------------------ */

void writer_step(struct server *home);
void reader_step(struct server *home);
void watcher_step(struct server *home);
void lease_step(struct server *home);
void lock_step(struct server *home);
void election_step(struct server *home);
void counter_step(struct server *home);
void module_step(struct server *home);
void permission_step(struct server *home);
void guest_step(struct server *home);
void administrator_step(struct server *home);
void rest_step(struct server *home);

/* A task that watches all keys on one server. */
void watch_everything(void *server);
/* Returns the revision at which it was canceled as compacted, or 0. */
int64_t watch_with_previous(struct span span, int64_t from, uint64_t duration_ns);
bool load_module(const char *module);
void scripts_set_up(void);
void scripts_check_events(const struct row *events, size_t n);
void users_set_up(void);
/* That server must refuse a client that has not logged in. */
void users_check_stranger(struct server *s);
void leases_check_end(void);
void guests_set_up(void);
/* Each server must serve each guest, and then let it sleep. */
void guests_see_log(const char *line);
void guests_check_end(void);
void guests_check_bucket(void);
void tenants_set_up(void);
/* No guest is being created, reset, replaced or changed. */
bool guests_are_at_rest(void);
/* The catalog has jumped, and may have lost records. */
void tenants_doubt(void);
/* Dropped databases must be deleted.  It also lets all others sleep. */
void tenants_check_end(void);

/* --- catalogs.c ---------------------------------------------------------------------- */

/* These enclose a restore of a fleet's catalog.  False: it must not happen now. */
bool catalog_begin_restore(void);
void catalog_end_restore(void);
/* Then servers rightly report that a sleeper has lost its data. */
bool catalog_may_list_deleted(void);
bool catalog_save(void);
/* Starts the stopped servers, crashes them, and restores that snapshot.  False: there is none. */
bool catalog_restore_saved(void);

/* --- service.c: does the cluster work when it must? ---------------------------------- */

/* A point on a clock that runs only while one leader demonstrably works. */
struct service_mark {
    uint64_t term, served_ns;
};

void service_saw(const struct call *c, uint64_t term, bool has_written);
struct service_mark service_mark(void);
/* For how long has the newest leader worked since then, at least? */
uint64_t service_since(struct service_mark mark);
/* The longest time that a round trip to a server, its disk and the store takes without faults. */
uint64_t usual_latency(void);
/* The slowest failover in the manual, which is that from a leader whose disk hangs. */
uint64_t failover_ns(void);
/* As clients_are_served_by().  Otherwise `why` has the reason. */
bool server_serves(struct server *s, struct buffer *why);
/* A task that checks one server while it takes no writes. */
void service_monitor(void *server);

/* --- members.c ----------------------------------------------------------------------- */

void members_see_log(const struct server *s, const char *line);
/* A task that runs `t4 recover --alone` if a server asks for it, and waits only for lost disks. */
void members_attend(void *unused);
/*
 * A rebuilt directory is a new voter.  If another voter restarts before the list says so, they
 * wait for the old one, perhaps forever.  Returns true if the operator has ended such a wait.
 */
bool members_end_wait_for_directory(void);

/* --- sick.c -------------------------------------------------------------------------- */

bool server_is_sick(const struct server *s);
void sick_see_log(const char *line);

/* --- promise.c ----------------------------------------------------------------------- */

_Noreturn void promise_check(void);

/* --- voters.c ------------------------------------------------------------------------ */

void voters_see_log(const struct server *s, const char *line);
/* Voters have jumped while a disk was bad and the bucket did not answer (I4). */
bool voters_may_lack_uploads(void);
/* That server has just taken a write. */
void voters_see_write(const struct call *c);
/* How long a majority around that server may wait before it elects.  SIM_NEVER: there is none. */
uint64_t voters_wait_ns(const struct server *s);

/* --- standby.c, standby_store.c ------------------------------------------------------ */

void standby_set_up(void);
/* The standby must catch up. */
void standby_check_end(void);
/* A task. */
void standby_verify_each_state(void *unused);

/* --- times.c ------------------------------------------------------------------------- */

/* By how much two clocks may have drifted apart. */
uint64_t clock_skew(void);
void times_see_write(const struct call *c, int64_t revision);
/* The history of all writes so far may be gone. */
void times_forget(void);
bool check_retention(void);
/* It sets all clocks right. */
void times_check_end(void);

/* --- losses.c ------------------------------------------------------------------------ */

/*
 * No server has a copy of an old checkpoint that only a branch needs, so t4 asks for a backup.
 * False: the message names no object that a fault has harmed.
 */
bool losses_restore_named(const char *message);
void losses_see_log(const struct server *s, const char *line);

/* --- formats.c ----------------------------------------------------------------------- */

void formats_set_up(void);
/* The database has at least this data format. */
unsigned stored_format(void);

/* --- rest.c -------------------------------------------------------------------------- */

/* The caller frees the result.  NULL: the request has failed. */
json_t *rest_get(struct server *s, const char *path);
/* "" if it has no such text. */
const char *text_in(const json_t *object, const char *name);
/* Returns the new revision or 0, once the server no longer works on it. */
int64_t restore_in_background(struct call *c, int64_t target);

/* --- operations ---------------------------------------------------------------------- */

bool restore_all(void);
bool restore_keys(void);
bool read_past(void);
bool merge_both_ways(void);
bool fork_branch(void);
bool copy_database(void);
bool save_snapshot(void);
bool move_leader(void);
bool replace_member(void);
bool reset_branch(void);
bool promote_branch(void);
bool move_store_away(void);
bool recover_cluster(void);
bool raise_format(void);
bool switch_elections(void);
bool recover_alone(void);
bool work_in_background(void);
bool aim_at_limits(void);

/* Calls `run` for each database in the bucket: every branch and tenant has a lock of its own. */
void for_each_lock(void (*run)(const char *store_flag));
/* After a failure, `file` is empty. */
bool snapshot_fetch(struct call *c, struct buffer *file);
/* Compares the response of Branch/Read with the model. */
void check_page(const struct call *c, struct span span, int64_t revision,
                const T4__V1__Report *a);
bool overwrite_and_compact(struct server *s);
/* False: the server should be asked again. */
bool compare_hash(struct server *s, int64_t revision);
/* Runs `t4 verify --deep`.  `flag` may be NULL. */
void verify_deeply(const char *flag);
void collect_garbage(void);

/* --- spares.c: further servers, for branches and copies ------------------------------ */

struct spare {
    struct server *server;
    char token[TOKEN_BYTES];
    bool is_for_guest; /* whose clients log in themselves */
    bool may_be_refused;
    char flags[4][96];
    const char *words[5];
};

/* Makes the spare's machine if it has none yet. */
struct machine *spare_machine(struct spare *s, const char *name);
/* Starts it in /data/DIR.  False: it has not become ready, and has been stopped. */
bool spare_start(struct spare *s, const char *dir, const char *store, const char *flag);
/* Starts a server with an empty disk there, and stops it.  True: it has become ready. */
bool spare_serves_empty(const char *store);
/* Such a server must not start there. */
void spare_expect_refusal(const char *store, bool is_member);
struct call spare_call(struct spare *s);
/* Serves the forks, copies and snapshots that were kept, and compares them with the model. */
void copies_check(void);
/* After a loss in the bucket: no disk has a copy of the kept fork. */
void copies_forget_fork(void);
/* Lets the kept fork replace main, which nothing can use afterwards. */
void copies_promote_fork(void);

#endif
