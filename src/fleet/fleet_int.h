/*
 * fleet_int.h - what the files of fleet/ share.
 *
 * Nothing that can block or call back runs under fleet.lock.  Only the leaf lock of
 * endpoints.c is taken inside it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FLEET_FLEET_INT_H
#define FLEET_FLEET_INT_H

#include "base/env/thread.h"
#include "base/hash_table.h"
#include "base/log.h"
#include "fleet/branches_int.h"
#include "fleet/expiry.h"
#include "fleet/reseed.h"
#include "fleet/sleepers.h"
#include "fleet/tenant.h"

#define TRANSPORTS_MAX 2
#define CLOSED_SUFFIX ".closed" /* of the note beside a sleeper's; see cache.c */

/* What a database has only while it is waking, awake or closing. */
struct instance {
    struct fleet_database *database;
    struct log_sink sink;
    struct object_store *store; /* [lock to set] */
    uint64_t id;                /* names its directory; no other database has it */
    char *directory;
    struct buffer trail; /* of a branch, as its opening found it */
    struct usage_account *account;
    bool is_admitted;
    struct formats *formats; /* NULL: the server's */
    struct node_options options;
    struct service_options service_options;
    struct node *node;
    struct service *service;
    struct heritage *heritage; /* of a branch with inherited users; or NULL */
    struct fleet_link *link;   /* in a cluster */
    struct family_host host;
    _Atomic bool is_handing_over;
    _Atomic bool replaces_main;   /* a promoted branch, which is production now */
    _Atomic bool was_removed;     /* a branch that is kept only for recovery */
    _Atomic bool parent_has_auth; /* for a branch of a fleet's database */
    bool is_stored;    /* it has stopped, and the store has all of its writes */
    bool has_new_mark; /* this opening has set it */
    bool keeps_mark;   /* it has stopped, but will open again without a request */
    bool was_stored;   /* the same before it opened */

    /* Only in a fleet. */
    struct tenant tenant;              /* [lock] id 0: its record has not been read yet */
    _Atomic bool requires_auth;        /* !tenant.no_auth, for the service */
    bool must_find_again;              /* [lock] the record has changed meanwhile */
    struct object_store *tenant_store; /* `store` is a view of it */
    struct object_store *claim_store;  /* another one, for the object `fleet` */
    _Atomic bool is_claimed;           /* that object names this fleet */
    _Atomic bool is_disowned;          /* it does not */
};

struct fleet_database {
    struct hash_link link; /* [lock] */
    struct fleet *fleet;
    struct fleet_database *next, *previous; /* [lock] in fleet.busy */
    bool is_listed;                         /* [lock] there */
    enum fleet_state state;                 /* [lock] see fleet_set_state() */
    struct instance *instance;              /* [lock to set] */

    struct job job;     /* wakes or closes it */
    bool has_job;       /* [lock] it is queued or runs */
    bool must_close;    /* [lock] even if it is in use */
    bool must_wake;     /* [lock] even if nobody waits */
    bool is_open;       /* [lock] its node runs, though it may still be waking */
    bool is_ready;      /* [lock] in a cluster: its node may serve clients */
    bool is_dismissed;  /* [lock] it must close because its leader found it idle */
    bool is_known;      /* [lock] it has been found, so the entry is worth keeping */
    bool slept_idle;    /* [lock] it last closed because it was idle */
    bool is_unfinished; /* [lock] it is closed, but still has its mark */
    bool has_leases;    /* [lock] a hold has closed it while they were running */
    uint32_t n_holds;   /* [lock] */
    uint32_t n_pins;    /* [lock] keep the entry, but not the instance */

    uint32_t n_uses, n_active;                /* [lock] the active ones are not passive */
    struct fleet_use *waiting, **waiting_end; /* [lock] oldest first */
    uint32_t n_waiting;                       /* [lock] */
    uint64_t used_ns;                         /* [lock] or when it closed */
    uint64_t patience_ns;                     /* [lock] idle time before it sleeps */

    struct error *failure; /* [lock] why it failed, or is closing in order to fail */
    char *last_failure;    /* [lock] its message, until it is awake again */
    char *wait_reason;     /* [lock] why it is waking without a leader; or NULL */
    bool doubts_store; /* [lock] its directory contradicted the store at the last try */
    bool has_forked;   /* [lock] a divergent tail, until it is awake again */
    _Atomic bool has_bad_file; /* it failed for that, and still has that directory */
    _Atomic bool is_damaged;   /* damage in its directory has stopped its last opening */
    uint32_t n_failures;       /* [lock] in a row */
    uint64_t retry_ns;         /* [lock] */
    uint64_t last_id;          /* [job] of the last instance */
    char name[];
};

struct fleet {
    struct fleet_options options; /* [const] */
    struct env *env;
    const char *_Atomic new_url; /* see fleet_store_url() */
    uint64_t seed;
    struct meters *meters;
    struct fleet_transport transports[TRANSPORTS_MAX]; /* [const after the start] */
    size_t n_transports;
    const struct fleet_catalog
        *catalog;                  /* [const after the start] NULL without --fleet */
    struct mutex cache_lock;       /* a leaf; see cache.c */
    struct fleet_cluster *cluster; /* [const after the start] NULL: a single server */
    void (*on_announcement)(void *arg);
    void *announcement_arg;
    struct endpoints *endpoints;            /* [const] */
    _Atomic bool has_bound_names;           /* a certificate name has ever been bound */
    _Atomic uint64_t skips_claims_until_ns; /* see tenant_check_claim() */
    struct sleepers *sleepers;              /* [const] */
    struct expirer *expirer;                /* [const] */
    _Atomic bool lacks_room;                /* see fleet_lacks_room() */
    _Atomic size_t evicts_from;             /* see make_room_except_for() */
    struct bound_names *bound_names;        /* [const] */
    struct families *families;              /* [const] */
    struct branches *branches;              /* [const] */

    struct mutex lock;
    struct condition changed;    /* a state, or the number of uses of a closing one */
    struct hash_table table;     /* [lock] of databases, by name */
    struct fleet_database *busy; /* [lock] those that the timer must look at */
    uint32_t n_open;             /* [lock] entries with an instance */
    uint32_t n_waiting;          /* [lock] uses, of all entries */
    bool is_started, is_stopping, is_deposed; /* [lock] */
    bool branches_rest;                       /* [lock] */

    /* These start with the first wake. */
    struct workers *wakers, *closers; /* [lock to set] */
    struct thread timer;
    struct condition timer_wanted;
};

/* --- state.c: under the lock -------------------------------------------------------- */

/* The only place where a state changes.  Set the entry's other fields first. */
void fleet_set_state(struct fleet_database *d, enum fleet_state next);
void fleet_check_state(const struct fleet_database *d);

/* --- select.c ----------------------------------------------------------------------- */

/* The branch within its database, or NULL if the name is a database's own. */
const char *name_branch(const struct fleet *f, const char *name);

/* --- marks.c: which databases may hold the only copy of a write --------------------- */

[[nodiscard]] t4_status mark_set(struct fleet *f, const char *name, bool *is_new,
                                 struct error *error);
bool mark_is_set(struct fleet *f, const char *name);
void mark_clear(struct fleet *f, const char *name);
typedef void fleet_name_fn(void *arg, const char *name);
void marks_list(struct fleet *f, fleet_name_fn *fn, void *arg);

/* --- instance.c: these block, and run without the lock on the entry's job ----------- */

struct instance *instance_new(struct fleet_database *d);
/* After a failure, instance_free() is all that remains to do. */
t4_status instance_open(struct fleet_database *d, struct error *error);
/* Makes the next start cheap.  False: it has to stay awake. */
bool instance_prepare_sleep(struct fleet_database *d);
/* Answers what is outstanding.  Returns true if the store has all of its writes. */
bool instance_stop(struct fleet_database *d);
void instance_free(struct instance *i);
/* Makes the transports look at the health of a struct fleet_database again. */
void instance_tell_health(void *database);
/* Why no client may use it, or NULL.  It is awake. */
const char *instance_refusal(const struct fleet_database *d);
/* True if the entry that turns its authentication on may still be missing.  Takes no lock. */
bool instance_may_be_behind(const struct instance *i);

/* --- ancestors.c -------------------------------------------------------------------- */

/* Sets the heritage of an instance that has its store, if it needs one.  It blocks. */
t4_status ancestors_find(struct fleet_database *d, struct error *error);

/* --- stores.c ----------------------------------------------------------------------- */

/* Fails if the store is sealed and its keys do not open it. */
t4_status stores_check_key(struct object_store *store, struct error *error);
/* Gives the unused view of a branch its own turns, counts and object_cancel(). */
void stores_adopt(struct fleet *f, struct object_store *view);
/*
 * Opens the store of a database, with the server's client and an object_cancel() of its own.
 * `seal_key` names a file in --database-key-dir; NULL or "": the server's keys, if it has any.
 * Close it with object_close(), after its views.  It may block.
 */
t4_status stores_open(struct fleet *f, const char *url, const char *seal_key,
                      struct object_store **out, struct error *error);

/* Changes `text`, which is empty if the object is missing or damaged.  False: no change. */
typedef bool stores_edit_fn(void *arg, struct buffer *text);
/* Reads a small object and swaps it, again if somebody else was faster.  It blocks briefly. */
t4_status stores_edit(struct object_store *store, const char *key, stores_edit_fn *edit,
                      void *arg, struct error *error);

/* --- crashes.c ---------------------------------------------------------------------- */

/* Gives up its engine after a crash, and refuses it after two.  It has its directory. */
t4_status crashes_check(struct fleet_database *d, struct error *error);
/* As crashes_forget(), but only on this server. */
void crashes_forget_here(struct fleet *f, const char *database);

/* --- damage.c: the instance has its store and its directory -------------------------- */

/* True if a node's failure puts the whole disk in doubt, so that the process must end (I2). */
bool damage_ends_server(const struct fleet_database *d, const struct error *error);
/* True if one of its files is damaged, or the disk cannot read or write it. */
bool damage_is_in_directory(const struct fleet_database *d, const struct error *error);
/* Remembers such damage if an opening may miss it: that neither reads the older log nor writes every file. */
void damage_note(struct fleet_database *d, const struct error *error);
bool damage_is_noted(const struct fleet_database *d);
/* Replaces a hint that only the owner of the server can follow. */
void damage_adapt_hint(struct error *error);
/*
 * Sets the directory of a closed node aside, unless it may have the only copy of a write.
 * *error describes the damage.  After false, it also says what to do.  It blocks.
 */
bool damage_set_aside(struct fleet_database *d, struct error *error);

/* --- share.c: what a database gets of the server ------------------------------------- */

/* Fits the instance's options to its share. */
void share_open(struct fleet_database *d);
/* The free space that the new log of a hosted database needs. */
uint64_t share_log_bytes(const struct fleet *f);
/* Refuses it if the server is close to a limit of the system. */
t4_status share_admit(struct fleet_database *d, struct error *error);
/* Applies a tenant's record to it or its branch, before the node opens. */
void share_limit(struct fleet_database *d, const struct tenant *t);
/* Gives the instance the account and the log events of its id. */
void share_identify(struct fleet_database *d);
/* After its node has closed.  It is harmless without share_open(). */
void share_close(struct instance *i);

/* --- cluster*.c: only in a cluster, and without the lock ---------------------------- */

/* Lets the server that should lead the database open it while we do. */
void cluster_wake_leader(struct fleet_database *d);
/* Makes the other servers call crashes_forget_here(). */
void cluster_forget_crashes(struct fleet *f, const char *database);
/* Makes them call sleepers_suspect(). */
void cluster_suspect(struct fleet *f, const char *name);
bool cluster_lists(struct fleet *f, uint64_t server);
/* Asks the peer, and waits briefly.  False: it does not lead that database, or is silent. */
bool cluster_peer_leads(struct fleet *f, uint64_t peer, uint64_t id);
/* The same on all servers, until one is added or replaced. */
uint64_t cluster_hosts_id(const struct fleet *f);
void cluster_on_closed(struct fleet *f, const char *name);
void cluster_tick(struct fleet *f);
/* After the last database has closed.  The network is not used any more. */
void cluster_stop(struct fleet *f);
void cluster_free(struct fleet_cluster *c);

/* Sets the instance's link, starts the protocol, and wakes it on the other servers. */
void link_open(struct fleet_database *d);
bool link_leads(const struct fleet_link *l); /* this one may run under the lock */
/* Before the leader sleeps.  It blocks.  False: it has to stay awake. */
bool link_dismiss_followers(struct fleet_link *l);
/* Before node_stop().  It blocks.  True: nobody needs this server's log. */
bool link_withdraw(struct fleet_link *l);
void link_close(struct fleet_link *l); /* after node_stop() */
void link_free(struct fleet_link *l);  /* after node_close() */

/* --- tenant.c: only in a fleet ------------------------------------------------------ */

/* Reads the record, applies its settings, and opens `tenant_store`.  It blocks. */
t4_status tenant_find(struct fleet_database *d, struct error *error);
/* Reads the record of an open struct fleet_database again.  NOTFOUND: it has gone. */
t4_status tenant_confirm(void *database, struct error *error);
/* Refuses an empty prefix.  The instance has its store and its directory. */
t4_status tenant_check_store(struct fleet_database *d, struct error *error);
/* Lets nothing be written to the instance's store unless it belongs to this fleet. */
void tenant_guard_store(struct fleet_database *d);
/* After node_open() has returned `status`.  It stops the node of another fleet's database. */
t4_status tenant_check_claim(struct fleet_database *d, t4_status status,
                             struct error *error);
const char *tenant_refusal(const struct fleet_database *d); /* [lock] */
bool tenant_stays_awake(struct fleet_database *d);

/* --- cache.c ------------------------------------------------------------------------ */

/* Makes room, and protects the instance's directory until cache_close(). */
t4_status cache_open(struct fleet_database *d, struct error *error);
void cache_close(const struct instance *i);
/* True if only marked databases may open. */
bool cache_is_full(const struct fleet *f);
bool cache_has(struct fleet *f, uint64_t id);
struct cached {
    uint64_t id, closed_ns;
    uint64_t due_ns; /* for the caller */
};
/* Returns the sleepers' directories, oldest first.  Free them. */
struct cached *cache_list(struct fleet *f, size_t *n);
/* Calls fn for each directory that has a note with its name, also if it is open. */
void cache_list_names(struct fleet *f, fleet_name_fn *fn, void *arg);
/* False if that directory is open or gone. */
bool cache_name(struct fleet *f, uint64_t id, char name[FLEET_NAME_BYTES]);
/* As node_directory_oldest_ms(). */
uint64_t cache_oldest_ms(struct fleet *f, uint64_t id, const struct manifest_object *m);
/* True if that database has a directory here, and did not close with its writes stored. */
bool cache_is_unfinished(struct fleet *f, uint64_t id);
/* Notes a branch's trail in its directory, which must exist. */
void cache_save_trail(struct fleet *f, struct instance *i);
/* Leaves *trail empty if that directory has no intact note. */
t4_status cache_read_trail(struct fleet *f, uint64_t id, struct buffer *trail,
                           struct error *error);
/* Makes cache_delete() set that directory aside instead. */
t4_status cache_spare(struct fleet *f, uint64_t id, struct error *error);
/* Deletes the directory of a closed database that has ceased to exist. */
void cache_delete(struct fleet *f, uint64_t id);

/* --- table.c ------------------------------------------------------------------------ */

/* Closes an open database because of an error, and makes requests fail with it. */
void table_fail(struct fleet_database *d, const struct error *error);
/* True once an opening should give up. */
bool table_must_close(struct fleet_database *d);
/* Wakes it without a request. */
void table_wake(struct fleet *f, const char *name);
/* The same, and it counts as a use.  Returns true if it is opening now. */
bool table_wake_for_peer(struct fleet *f, const char *name, bool *doubts_store);
/* Commits to opening the database.  Returns false if it must close instead. */
bool table_commit_to_open(struct fleet_database *d);
/* Its clustered node may serve clients. */
void table_ready(struct fleet_database *d);
/* It may not, because it has long had no leader.  NULL: that is over. */
void table_note_wait(struct fleet_database *d, const char *reason);
/* It was used on another server. */
void table_touch(struct fleet_database *d);
bool table_is_idle(struct fleet_database *d);
/* Begins to close it, unless it is in use or was used after `used_ns`. */
bool table_sleep(struct fleet_database *d, uint64_t used_ns);

/* As in fleet.h, but only on this server. */
void table_close(struct fleet *f, const char *name);
/* Closes a branch that has opened with another instance.was_removed. */
void table_note_removal(struct fleet *f, const char *name, bool was_removed);
void table_begin_hold(struct fleet *f, const char *name); /* does not wait */
/* Waits until it is closed.  A failure ends the hold. */
t4_status table_finish_hold(struct fleet *f, const char *name, struct error *error);
bool table_is_closed(struct fleet *f, const char *name);

#endif
