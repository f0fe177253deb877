/*
 * catalog_int.h - what the files of catalog/ share.
 *
 * catalog.lock is a leaf.  Unless they say otherwise, these functions block.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CATALOG_CATALOG_INT_H
#define CATALOG_CATALOG_INT_H

#include "base/env/thread.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/units.h"
#include "fleet/catalog/catalog.h"
#include "fleet/catalog/record.h"
#include "fleet/reseed.h"
#include "format/site.h"
#include "log/objectlog/objectlog.h"
#include "pb/t4pb/database.pb-c.h"
#include "plugin/object/redirect.h"
#include "service/catalog.h"

#define DROPPED_PREFIX "dropped/"   /* NAME.ID */
#define DETACHED_PREFIX "detached/" /* NAME */
#define DELETED_PREFIX "deleted/"   /* ID */
/* A detach can be repeated this long. */
#define DETACHED_KEEP_MS (7 * 24 * INT64_C(3600000))
/* A server that was down during a deletion may come back this late, and remove its copy. */
#define DELETED_KEEP_MS (30 * 24 * INT64_C(3600000))
#define HOME_KEY "home"
#define AWAKE_KEY PROBE_PREFIX "awake" /* an object of the catalog's store */
#define CATALOG_KEY_BYTES 80
#define UPLOADS_MAX 8u

/* What a server remembers of each database.  Everything else stays in the catalog. */
struct listed {
    char name[TENANT_NAME_BYTES];
    bool is_ready, never_sleeps, is_stale, has_new_size;
    bool no_auth, has_client_ca;
    bool lacks_unit;      /* see record_lacks_unit() */
    uint64_t unit_due_ns; /* of the next attempt to add it */
    bool has_arrived;     /* see arrivals.c */
    uint64_t arrival_due_ns;
    uint64_t id, creator, size_bytes;
    uint64_t seen_ns; /* when its record was last written */
    int64_t quota_bytes, woken_for_quota, recorded_bytes;
    json_t *alarms, *new_alarms; /* in its record, and on their way there; may be NULL */
    uint64_t alarms_due_ns;      /* when those may be written */
    bool has_loss, must_check_loss; /* its record says so; the scrub has yet to be told */
};

/* An open store of a database. */
struct place {
    struct catalog *catalog;
    struct object_store *store;
    struct place *next; /* [lock] so that a stop can cancel it */
};

struct creation {
    const char *name;
    struct creation *next; /* [lock] */
};

struct upload {
    uint64_t id, used_ns; /* id 0: the slot is free */
    uint32_t n_users;
};

struct chore {
    struct job job;
    struct catalog *catalog;
    uint64_t due_ns; /* [lock] */
    bool is_running; /* [lock] */
};
#define N_CHORES 9

struct catalog {
    struct catalog_options options; /* [const] and so are the next ones */
    const struct settings *set;
    struct fleet *fleet;
    struct service *service;
    struct env *env;
    uint64_t member_id;
    struct service_catalog for_service;
    struct fleet_catalog for_fleet;
    struct workers *readers, *changers, *chore_workers;
    struct thread follower;
    bool is_started, began_empty;
    _Atomic uint64_t home; /* the value of HOME_KEY; 0: not known yet */

    struct mutex lock;
    struct condition changed;
    _Atomic bool is_stopping;   /* [lock to set] */
    uint32_t n_requests;        /* [lock] queued or running */
    struct listed **listed;     /* [lock] by name; only the follower adds and removes */
    size_t n_listed;            /* [lock] */
    int64_t applied;            /* [lock] the revision that they have reached */
    struct place *places;       /* [lock] */
    struct creation *creations; /* [lock] in progress on this server */
    struct upload uploads[UPLOADS_MAX]; /* [lock] */
    struct chore chores[N_CHORES];
    bool must_prune;                    /* [lock] a database has gone */
    uint64_t prune_ns;                  /* [its chore] when to prune again; 0: never */
    bool has_searched;                  /* [its chore] see losses_search() */
    uint64_t seed_epoch, seed_retry_ns; /* [its chore] see losses_follow_reseed() */
    uint64_t looked_ms;                 /* [its chore] */
    int64_t backup_revision;            /* [its chore] see backup_watch() */
    uint64_t forget_ns; /* [its chore] when to look for expired records again */

    bool is_standby;      /* [const] */
    json_t *awake;        /* [lock] see awake.c; NULL until this server leads */
    json_t *stored_awake; /* [its chore] and so are the next two */
    uint64_t awake_term, copies_prune_ns;

    struct workers *purgers; /* [its chore] they start with the first deletion */
    struct purge *purges;    /* [lock] queued or running */

    struct watch_stream *watch;            /* [follower] */
    struct buffer events;                  /* [lock] one message of the watch */
    bool watch_has_ended, watch_is_closed; /* [lock] */
};

/* A request's message.  Only the pointer of its type is set. */
struct catalog_request {
    const T4__V1__DatabaseRequest *named;
    const T4__V1__DatabaseCreateRequest *create;
    const T4__V1__DatabaseSetRequest *set;
    const T4__V1__DatabaseAttachRequest *attach;
    const T4__V1__DatabaseListRequest *list;
    const T4__V1__DatabaseUploadRequest *upload;
    const T4__V1__DatabaseFlushRequest *flush;
};

/* One request, or one step of the server's own. */
struct work {
    struct catalog *catalog;
    struct service_request *request; /* NULL: the server's own */
    struct catalog_request in;
    json_t *out; /* the response as a tree */
    struct error error;
    bool has_lost_race; /* nothing was written, so it may start again */
    bool is_deleting;
    bool
        is_stored; /* the bucket has the catalog as this attempt has read or changed it */
};

/* --- keys.c: the records in the catalog --------------------------------------------- */

/* A repeated request may have found a change that only the servers' disks have yet. */
t4_status keys_await_store(struct work *w);
/* Gets each key from `first` on with that prefix.  `why` is NULL if the record is valid. */
typedef bool keys_fn(void *arg, struct t4_slice key, struct record *r,
                     const struct error *why);
/* Reads the local copy, until fn returns false.  `revision` may be NULL. */
t4_status keys_scan(struct catalog *c, const char *prefix, struct t4_slice first,
                    keys_fn *fn, void *arg, int64_t *revision, struct error *error);
/* For a follower, which sends this folder's transactions to the leader. */
const char *keys_encode_txn(struct service_request *r, struct chain *out);
/* Also checks that the record belongs under this key. */
t4_status keys_decode(struct catalog *c, struct t4_slice key, struct t4_slice value,
                      struct record *out, struct error *error);
/* Reads the local copy.  NOTFOUND, or CORRUPT if the record is invalid. */
t4_status keys_get(struct catalog *c, const char *prefix, const char *name,
                   struct record *out, struct error *error);
/* True if this fleet has lately deleted the database with this id. */
bool keys_is_deleted(struct catalog *c, uint64_t id);
/* The ready database with that name and, unless `id` is empty, that id. */
t4_status keys_get_named(struct work *w, const char *name, const char *id,
                         struct record *out);
/* The same for a name that may have a branch, such as blue/preview. */
t4_status keys_get_owner(struct work *w, const char *name, const char *id,
                         struct record *out);
/*
 * Replaces a record in one transaction, which moves it if its state has another key.  Either
 * may be NULL.  Unless `unchanged_since` is 0, no database may have been written after it.
 */
[[nodiscard]] t4_status keys_replace(struct work *w, const struct record *old,
                                     struct record *next, int64_t unchanged_since);
/* The same, and `heir` takes the key that `old` leaves. */
t4_status keys_succeed(struct work *w, const struct record *old, struct record *next,
                       struct record *heir, int64_t unchanged_since);
/* For a key that is not a record.  A missing one reads as empty. */
t4_status keys_get_plain(struct catalog *c, const char *key, struct buffer *out,
                         struct error *error);
[[nodiscard]] t4_status keys_create_plain(struct work *w, const char *key,
                                          struct t4_slice value);
[[nodiscard]] t4_status keys_put_plain(struct work *w, const char *key,
                                       struct t4_slice value);

/* --- place.c: where a database lies in the bucket ----------------------------------- */

char *place_url(const struct catalog *c, const struct record *r); /* free it */
/* `url` has passed place_check_url(). */
void place_set_url(const struct catalog *c, struct record *r, const char *url);
bool place_is_at(const struct catalog *c, const struct record *r, const char *url);
/* False: it lies where a creation puts it. */
bool place_is_chosen(const struct record *r);
/* INVALID unless this fleet may serve a database there.  It makes no request. */
t4_status place_check_url(const char *fleet, const char *url, struct error *error);
/* The path within the bucket. */
struct t4_slice place_path(const char *url);
/* True if the paths are equal, or one is below the other. */
bool place_overlaps(struct t4_slice a, struct t4_slice b);
t4_status place_open_store(struct catalog *c, const struct record *r,
                           struct object_store **out, struct error *error);
/* Start with zeros, and close it even after a failure. */
t4_status place_open(struct catalog *c, const struct record *r, struct place *out,
                     struct error *error);
void place_close(struct place *p);
struct objectlog_options place_log_options(const struct place *p,
                                           struct object_store *store);
/* NOTFOUND: the prefix holds no complete database. */
t4_status place_check_complete(struct place *p, struct error *error);
/* Sets a record's lineage, which only copies of the same prefix share. */
void place_set_lineage(json_t *record, uint64_t cluster_id, uint64_t lineage);
t4_status place_read_lineage(struct place *p, json_t *record, struct error *error);
/* erase.c.  Deletes its own objects.  With `keeps_locks`, the locks and the seal stay. */
[[nodiscard]] t4_status place_erase(struct place *p, bool keeps_locks,
                                    struct error *error);
/* The object `fleet` names the fleet that serves the database.  PRECONDITION: another. */
[[nodiscard]] t4_status place_claim(struct place *p, bool force, struct error *error);
/* The same for a creation.  PRECONDITION also means that the database was detached since. */
[[nodiscard]] t4_status place_claim_first(struct place *p, struct error *error);
t4_status place_refuse_claim(struct error *error);
/* As fleet_catalog.check_claim(). */
t4_status place_judge_claim(void *catalog, struct object_store *store,
                            struct t4_slice text, struct error *error);
/* PRECONDITION: it names another fleet.  NOTFOUND: no fleet has the database. */
t4_status place_check_claim(struct place *p, struct error *error);
[[nodiscard]] t4_status place_disclaim(struct place *p, struct error *error);

/* --- follow.c: this server's list of the databases ---------------------------------- */

t4_status follow_start(struct catalog *c, struct error *error);
/* [lock] */
struct listed *follow_find(const struct catalog *c, const char *name);
/* [lock] The same for a name that may have a branch. */
struct listed *follow_find_owner(const struct catalog *c, const char *name);
void follow_free(struct listed *l);
/* Waits a moment.  False: it is `end_ns`, or the catalog is stopping. */
bool follow_pause(struct catalog *c, uint64_t end_ns);
/* Waits briefly until the list, the endpoints and the open databases have that revision. */
bool follow_await(struct catalog *c, int64_t revision);

/* --- reach.c: how clients reach a database -------------------------------------- */

/* *revision: for keys_replace(), or 0 if the record has nothing that must be unique. */
t4_status reach_check(struct work *w, const struct record *r, int64_t *revision);
void reach_start(struct catalog *c);
/* `r` is NULL if the database has gone. */
void reach_publish(struct catalog *c, const char *name, const struct record *r);
json_t *reach_urls(struct catalog *c, const char *name);

/* --- family.c: a database together with its branches -------------------------------- */

struct relative {
    char *name;
    struct object_store *store;
    struct objectlog *log; /* it has read the lock */
    bool is_held;
};

/* Start with zeros, and close it even after a failure. */
struct family {
    struct place place;
    struct relative *at; /* the database first */
    size_t n;
    char digest[2 * HASH_BYTES + 1]; /* of the locks' counters */
    char ends[2 * HASH_BYTES + 1];   /* of the ends of the logs, which both sites share */
};

/* Like fleet_hold(), but lets an opening finish first. */
t4_status family_hold(struct fleet *fleet, const char *name, struct error *error);
/* With `holds`, it keeps them all closed until family_close(). */
t4_status family_open(struct catalog *c, const struct record *r, bool holds,
                      struct family *out, struct error *error);
/* PRECONDITION: a lock is not released. */
t4_status family_check_idle(const struct family *f, struct error *error);
/* Holds them, with all writes in the store.  It wakes those that a crash has left behind. */
t4_status family_retire(struct catalog *c, const struct record *r, struct family *out,
                        struct error *error);
/* Raises the counter of the database's lock, so that no earlier drop can delete it. */
t4_status family_touch(struct family *f, struct error *error);
/* After family_retire(), in our own database.  It may change the locks and the digest. */
t4_status family_shut_out(struct work *w, struct family *f);
/* Wakes those whose lock is not released: a disk may have their newest writes. */
void family_wake_unfinished(const struct family *f);
void family_close(struct family *f);
/*
 * Wakes the database or one of its branches, and has its leader carry a request out.
 * `revision` gets that of the response, and may be NULL.
 */
t4_status family_ask(struct catalog *c, const struct record *r, const char *name,
                     struct service_request *request, int64_t *revision,
                     struct error *error);

/* --- the requests ------------------------------------------------------------------- */

/* show.c.  The first adds `database` to the response. */
void show_answer(struct work *w, const struct record *r, bool is_repeated);
t4_status show_database(struct work *w);
t4_status show_list(struct work *w);
t4_status show_summary(struct work *w);
uint64_t show_size(struct service *s);
void show_health(void *catalog, tenant_health_fn *fn, void *arg);

/* home.c */
void home_check(struct catalog *c, bool may_write);
void home_watch(struct catalog *c);

/* backup.c */
t4_status backup_flush(struct work *w);
/* Adds `last_backup` to the response. */
void backup_show(struct work *w);
void backup_watch(struct catalog *c); /* a chore */

/* revisions.c.  The highest that is known of any database that has had the name; 0: none has. */
t4_status revisions_find_last(struct work *w, const char *name, int64_t *revision);
/* Lets a dropped family continue above the databases that have had its new name meanwhile. */
t4_status revisions_pass_heirs(struct work *w, const struct record *dropped,
                               const struct family *f);

/* arrivals.c.  A chore. */
void arrivals_settle(struct catalog *c);

/* upload.c */
t4_status upload_piece(struct work *w);
/* Keeps the file until upload_release().  Free the path. */
t4_status upload_take(struct work *w, const char *id, char **path);
void upload_release(struct catalog *c, const char *id, bool is_used_up);
void upload_expire(struct catalog *c);
char *
upload_folder(const struct catalog *c); /* also for other temporary files; free it */

/* seed.c: fills the empty prefix of a record that is being created. */
struct snapshot_file;
t4_status seed_database(struct work *w, const struct record *r, struct place *p,
                        struct snapshot_file *snapshot);

/* create.c */
/* Sets the member root_hash. */
t4_status create_hash(struct work *w, struct t4_slice password, json_t *o);
/* A ready record with the request's name and settings. */
t4_status create_record(struct work *w, const T4__V1__DatabaseInfo *asked, uint64_t id,
                        struct record *out);
/* Gives a record the settings of the one that it replaces. */
void create_inherit(struct record *r, const struct record *old);
t4_status create_database(struct work *w);
/* Finishes an interrupted one, unless this server is working on it. */
t4_status create_resume(struct work *w, const char *name);

/* change.c */
t4_status change_settings(struct work *w);
t4_status change_sleep(struct work *w);
t4_status change_wake(struct work *w);

/* drop.c */
t4_status drop_database(struct work *w);
/* Unless `heir` is NULL, it takes the name in the same transaction, even if there is damage. */
t4_status drop_record(struct work *w, const struct record *old, struct record *heir,
                      int64_t unchanged_since);
/* Marks a dropped database as forced, if its prefix is empty. */
t4_status drop_force_if_empty(struct work *w, const struct record *r);
t4_status drop_undo(struct work *w);
/* Deletes the data and the record, or notes in the record why it may not. */
t4_status drop_purge(struct work *w, const struct record *r);

/* purge.c.  Takes the record over and calls drop_purge() later, unless that is under way. */
void purge_begin(struct catalog *c, struct record *r);

/* attach.c */
/* Refuses a copy of a live database's prefix.  *revision: for keys_replace(). */
t4_status attach_check_unique(struct work *w, const struct record *r, int64_t *revision);
t4_status attach_database(struct work *w);
t4_status attach_undo(struct work *w);

/* --- alarms.c and losses.c: the tenants' trouble ------------------------------------ */

/*
 * Records store these bits.  WAS_FULL: it has had NOSPACE with over half of its quota in use.
 * Without AUTH_ON or AUTH_OFF, its authentication is off exactly if it has no_auth.
 */
enum { HAS_NOSPACE = 1, HAS_CORRUPT = 2, WAS_FULL = 4, AUTH_ON = 8, AUTH_OFF = 16 };

/* Whether the database's own authentication is on, even while it sleeps. */
bool alarms_has_auth(struct catalog *c, const char *database, const json_t *recorded,
                     bool no_auth);
/* Records that in `next`, if its no_auth differs. */
void alarms_keep_auth(struct catalog *c, const struct record *old, struct record *next);

/* Maps the names of the database and its branches to their bits, unless those are 0. */
json_t *alarms_find(struct catalog *c, const char *database, json_t *recorded);
/* Wakes those in such a map, and ends NOSPACE if there is room.  `ends_all`: the others too. */
t4_status alarms_end(struct work *w, const struct record *r, json_t *alarms,
                     bool ends_all);
void alarms_note_closing(struct catalog *c, const char *name, struct service *service);
/* Maps each database with a loss to the name of a branch that has it, or to its own. */
json_t *losses_find(struct catalog *c);
/* These are chores. */
void alarms_watch(struct catalog *c);
void alarms_save(struct catalog *c);
void losses_search(struct catalog *c);
void losses_follow_reseed(struct catalog *c);
void losses_save(struct catalog *c);

/* --- awake.c and copy_prune.c: for a standby ---------------------------------------- */

/* *out is NULL if the object is missing or damaged. */
t4_status awake_read(struct object_store *catalog, json_t **out, struct error *error);
[[nodiscard]] t4_status awake_write(struct object_store *catalog, const json_t *list,
                                    struct error *error);
void awake_note_closing(struct catalog *c, const char *name); /* [lock] */
/* These are chores. */
void awake_publish(struct catalog *c);
void copies_prune(struct catalog *c);

static inline uint64_t
prune_every_ns(uint64_t keep_ns)
{
    return keep_ns > 0 && keep_ns < 4 * HOUR ? keep_ns / 4 : HOUR;
}

/* --- chores.c ----------------------------------------------------------------------- */

/* [lock] Starts those that are due. */
void chores_tick(struct catalog *c);
/* Runs `step` for each database that passes the test, which runs under the lock. */
typedef bool listed_test(struct catalog *c, struct listed *l, void *arg);
void chores_for_each(struct catalog *c, const char *what, listed_test *test, void *arg,
                     t4_status (*step)(struct work *w, const char *name));
t4_status chores_wake(struct work *w, const char *name);
/* ages_measure() in the catalog's store. */
void chores_measure(struct catalog *c, const char *key, struct age *things, size_t n);

#endif
