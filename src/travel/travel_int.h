/*
 * travel_int.h - shared by the files of travel.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef TRAVEL_TRAVEL_INT_H
#define TRAVEL_TRAVEL_INT_H

#include "base/env/thread.h"
#include "data/branch/source.h"
#include "data/past/past.h"
#include "node/restore.h"
#include "travel/host.h"
#include "travel/run.h"

typedef t4_status travel_fn(const struct travel_context *c,
                            const struct travel_request *q, t4_report *report,
                            struct error *error);

/* run.c.  Waits until the store has every write that the node has acknowledged. */
t4_status travel_wait_for_store(const struct travel_context *c, struct error *error);

/* branches.c */
travel_fn travel_branches, travel_fork, travel_reset, travel_promote, travel_unfork,
    travel_set;

/* scripts.c.  travel_choose_scripts() is the review() of a restore, with this argument. */
struct travel_scripts {
    t4_report *report; /* lists what changes */
    bool keep;         /* today's modules and triggers stay */
};
void travel_choose_scripts(void *arg, struct system_records *present,
                           struct system_records *next);
travel_fn travel_preview_scripts;

/* window.c */
travel_fn travel_window;

/* marks.c */
travel_fn travel_mark, travel_unmark;
/* Adds the database's marks to the report's periods, oldest first. */
t4_status travel_list_marks(const struct travel_context *c, const struct past_database *d,
                            t4_report *report, struct error *error);
/* Replaces the labels in a request with the moments of their marks. */
t4_status travel_find_marks(const struct travel_context *c, struct travel_request *q,
                            struct error *error);

/* undo.c */
travel_fn travel_undo;

/* apply.c */
travel_fn travel_apply;

/* revisions.c */
travel_fn travel_revisions, travel_activity;
int64_t travel_revisions_limit(const struct travel_request *q);
/*
 * Completes the report of another operation.  If the limit on work ends the search, *known_after
 * is the revision up to which origins may be missing.  Otherwise it is 0.
 */
t4_status travel_origins(const struct travel_context *c, const struct travel_request *q,
                         t4_report *report, int64_t *known_after, struct error *error);

/*
 * pages.c.  Fills the report from a batch, which `read` supplies if necessary.  It clears
 * q->with_origins if it has added them.  False: the caller must read the page itself.
 */
bool travel_take_page(const struct travel_context *c, struct travel_request *q,
                      travel_fn *read, t4_report *report);
/* Notes what a page has cost that the caller has read itself. */
void travel_note_page(const struct travel_context *c, const struct travel_request *q,
                      const t4_report *report);

/* contents.c */
travel_fn travel_contents;

/* upkeep.c */
travel_fn travel_checkpoint, travel_verify, travel_collect;

/* forget.c */
travel_fn travel_forget, travel_forgotten;

/* reads.c, merge.c */
travel_fn travel_read, travel_history, travel_diff, travel_merge, travel_restore;

struct plan;
struct plan_step;
struct revival;
struct target;

/* objects.c */
travel_fn travel_restore_objects;

#define TRAVEL_NAME_A_MOMENT "to go back to an earlier state, name its moment with --to"

/* series.c.  The objects that were deleted last, each as it was before its deletion began. */
struct travel_series {
    struct owned *memory; /* the caller sets this and max_bytes */
    uint64_t max_bytes, bytes;
    struct t4_slice origin; /* without `values`: the one key whose deletion was found */
    struct buffer values;   /* an array of t4_kv, in the order of the keys */
};
int travel_newest_write_first(const void *a, const void *b); /* of struct past_write */
/* *began is the first write of the earliest of those deletions. */
t4_status travel_find_series(const struct travel_context *c,
                             const struct travel_request *q,
                             const struct past_database *d, struct travel_series *series,
                             int64_t *began, t4_report *report, struct error *error);

/*
 * deletion.c.  Sets q->at to the moment before the selected objects' deletion began.  It fills
 * `series` unless the request names one object or a namespace.
 */
t4_status travel_find_deletion(const struct travel_context *c, struct travel_request *q,
                               const struct past_database *d,
                               struct travel_series *series, t4_report *report,
                               struct error *error);
bool travel_is_deleting(const struct formats *formats, const t4_kv *kv);

/* outside.c.  The outside branch that a request reads. */
struct travel_outside {
    struct branch_source source;
    const char *name; /* as the request spells it */
};
/* Opens q->from_store.  Close o->source even after a failure. */
t4_status travel_open_outside(const struct travel_context *c,
                              const struct travel_request *q, struct travel_outside *o,
                              struct error *error);
/* The memory that the views of such a request may hold. */
uint64_t travel_outside_memory(const struct travel_context *c);
/* Refuses a plan with a key or a value that no client could put. */
t4_status travel_check_outside_plan(const struct plan *p, struct error *error);

/* --- dependents.c ------------------------------------------------------------------- */

struct travel_dependents {
    const struct t4_row *origins; /* sorted; each was deleted after its mod_revision */
    size_t n_origins;
    /* The request deals with these keys by itself.  Both may be empty. */
    struct selection *selection;
    const struct t4_row *rows;
    size_t n_rows;
    /* Receives each dependent that can come back.  NULL: they are all reported as missing. */
    past_difference_fn *restore;
    void *arg;
};
/* Finds what was deleted because of the origins, after report->at. */
void travel_find_dependents(const struct travel_context *c, const struct past_database *d,
                            const struct travel_dependents *what, t4_report *report);
/* Would anybody miss this object?  Only then can it be an origin or a dependent. */
bool travel_is_missed(const struct formats *formats, struct t4_slice key);
/* True for two versions of one object, even if a restore has created its key again. */
bool travel_is_same_object(const struct formats *formats, const t4_kv *a, const t4_kv *b);
/* The memory for lists of objects. */
uint64_t travel_max_held(const struct travel_context *c);

/* --- progress.c --------------------------------------------------------------------- */

/* Of a change that takes several transactions. */
struct travel_progress {
    struct travel_request
        request;              /* as it was given, but with the moments of its marks */
    bool has_begun;           /* the first transaction has been written */
    bool is_recorded;         /* so the next leader would finish it */
    int64_t began;            /* the revision before that transaction */
    int64_t planned, written; /* numbers of keys */
    uint32_t stage;           /* of the last written object */
    struct buffer record;
    struct mutation record_change;

    /* For a change that is resumed: `began`, which stands for the present.  Otherwise 0. */
    int64_t present;
    struct buffer done; /* a sorted array: the keys that it has already written */
};
/* [commit role] Adds the record to the plan's first transaction. */
t4_status travel_record_progress(struct plan *p, struct evaluation *e, int64_t revision,
                                 struct error *error);
/* Has a resumed change written this key?  *lease is then the one that it gave it. */
bool travel_has_written(const struct travel_context *c, struct t4_slice key,
                        int64_t *lease);
/* Removes the record unless the change will go on, and explains a failure. */
t4_status travel_end_progress(const struct travel_context *c, const t4_report *report,
                              t4_status status, struct error *error);
/* Was the last write refused for the database's quota or disk? */
bool travel_lacks_space(const struct travel_context *c);
#define TRAVEL_MAKE_ROOM                                                                 \
    "run t4 compact, which loses nothing that an undo needs, or raise the quota"
/* Ends early if the server stops. */
void travel_pause(const struct travel_context *c, uint64_t ns);

/* --- parts.c ------------------------------------------------------------------------ */

/* What decides when a key is written. */
struct travel_turn {
    struct t4_slice key;
    bool is_object;
    uint64_t kind; /* a hash */
    struct t4_order order;
    int place; /* a namespace is created after its objects, and changed or deleted before them */
    int64_t create_revision;
};
struct travel_turn travel_turn_of(const struct formats *formats, const t4_difference *d);
/* Objects are written in the order of these bytes, which are not all zero, and then by key. */
#define TURN_RANK_BYTES 24
void travel_rank_turn(const struct travel_turn *t, uint8_t rank[TURN_RANK_BYTES]);
/* Gives watchers the time to see the earlier stages. */
void travel_enter_stage(const struct travel_context *c, uint32_t stage, bool is_watched);

/* --- review.c ----------------------------------------------------------------------- */

/* times.c: adds one of the report's `problems` if the request's times cannot be trusted. */
void travel_check_times(const struct travel_context *c, const struct travel_request *q,
                        t4_report *report);
/*
 * Adds the formats' warnings about sorted rows, and raises their zeroed `order`.  PRECONDITION:
 * this is not a dry run, and it has not accepted all dangers.  If the rows are only a part of the
 * change, `order` is NULL, and only dangers are reported.
 */
t4_status travel_review(const struct travel_context *c, const struct travel_request *q,
                        const struct past_database *d, const struct t4_row *rows,
                        size_t n, struct t4_order *order, t4_report *report,
                        struct error *error);
/* A warning that an object does not come back. */
void travel_warn_missing(t4_report *r, struct t4_slice key, const char *text);
/* Gives that warning if a namespace comes back as it was after its deletion had begun. */
void travel_warn_if_terminating(const struct travel_context *c, struct travel_turn turn,
                                const t4_kv *wanted, t4_report *r);
/* A warning about the whole request, unless another step has given it. */
void travel_warn_once(t4_report *r, const char *text);
/* An empty key stands for the whole request. */
void travel_warn(t4_report *r, struct t4_slice key, const char *text);
/* Appends the name of the key's object.  False: it has none, and this appended the key. */
bool travel_append_label(struct buffer *out, const struct formats *formats,
                         struct t4_slice key, struct t4_name *name);
bool travel_may_read(const struct travel_context *c, struct t4_slice key,
                     struct t4_slice range_end);
bool travel_may_change(const struct travel_context *c, struct t4_slice key);
struct t4_row travel_row(const t4_kv *kv);

/* --- databases.c -------------------------------------------------------------------- */

struct branch_options travel_branch_options(const struct travel_context *c);
struct history_options travel_history_options(const struct travel_context *c,
                                              const struct past_database *d);
struct history_moment travel_moment(t4_moment m);
struct usage_account *travel_account(const struct travel_context *c);
struct past travel_past(const struct travel_context *c);
/* Is this the database that received the request? */
bool travel_is_own(const struct travel_context *c, const struct object_store *store);
/* Is the caller a user other than root? */
bool travel_is_limited(const struct travel_context *c);

/* The format of main's data directory if it has a built-in store, whose lock lags; or 0. */
uint32_t travel_directory_format(const struct travel_context *c);

t4_status travel_open_store(const struct travel_context *c, const char *name,
                            struct object_store **out, struct error *error);
/* Opens a database for reading.  Close it even after a failure. */
t4_status travel_open(const struct travel_context *c, const char *name,
                      struct past_database *d, struct error *error);
/*
 * The same for a reader of the state at `at`.  The present needs a store that is not abandoned,
 * and that has every acknowledged write.  Whoever names a moment takes what is there.
 */
t4_status travel_open_at(const struct travel_context *c, const char *name, t4_moment at,
                         struct past_database *d, struct error *error);
/* That check alone, after travel_open().  It may open d->log again. */
t4_status travel_check_present(const struct travel_context *c, t4_moment at,
                               struct past_database *d, struct error *error);
/* Its wait for uploads, which reads only the lock unless d->log is open. */
t4_status travel_await_uploads(const struct travel_context *c, t4_moment at,
                               struct past_database *d, struct error *error);
/* An objectlog_waiting_fn for a struct travel_context. */
bool travel_keep_waiting(void *context, const char *news);
#define START_THE_TARGET "start its servers, and send them the request with --endpoints"
/* Opens the database that `q` changes.  A dry run has no node that would show it the present. */
t4_status travel_open_target(const struct travel_context *c,
                             const struct travel_request *q, const char *name,
                             struct past_database *d, struct error *error);
/* Like travel_open(), if d->store is already open.  It also opens a removed database. */
t4_status travel_open_log(const struct travel_context *c, struct past_database *d,
                          struct error *error);
void travel_close(struct past_database *d);
/* How far the log in `store` reaches, according to its leader in this process; 0: unknown. */
uint64_t travel_stored_index(const struct travel_context *c, const char *name,
                             const struct object_store *store);

struct travel_leader {
    struct shared_quota *quota; /* of a temporary node */
    struct node *node;
    struct object_store *store;

    const struct travel_host *host;
    void *loan;       /* the node is the host's */
    const char *held; /* or the host keeps this branch closed */

    /* The rest is for a temporary node. */
    struct env *env;
    const _Atomic bool *cancelled;
    struct object_store *node_store;
    char *directory;
    struct thread supervisor;
    struct mutex lock;
    struct condition changed;
    bool must_stop; /* [lock] */
};
/*
 * Returns the running node if it has this database, and otherwise starts a temporary one.
 * BUSY: another server has it.  Release the leader even after a failure.
 */
t4_status travel_lead(const struct travel_context *c, const char *name,
                      struct travel_leader *l, struct error *error);
/* The same, but it closes a hosted branch instead of using its node. */
t4_status travel_lead_alone(const struct travel_context *c, const char *name,
                            struct travel_leader *l, struct error *error);
void travel_release(struct travel_leader *l);

struct travel_write {
    struct node_request request;
    const struct travel_context *context;
    const struct node *node;
    struct failure_report failure;
    struct mutex lock;
    struct condition changed;
    bool is_answered; /* [lock] */
};
/* Submits w->request and waits for its answer.  The caller frees the response. */
t4_status travel_submit(const struct travel_context *c, struct node *node,
                        struct travel_write *w, struct error *error);
/* The same in two halves, so that several writes can share a commit. */
void travel_begin_write(const struct travel_context *c, struct node *node,
                        struct travel_write *w);
t4_status travel_await_write(struct travel_write *w, struct error *error);
/* Checks the caller's permission again, as the admit() of a travel_write. */
enum etcd_error travel_admit_write(struct node_request *r, struct evaluation *e);
/*
 * Checks the caller's permission for keys that the request does not name, now and at each later
 * write.  They must last until the next call, travel_forget_keys(), or the end of the request.
 */
t4_status travel_admit_keys(const struct travel_context *c, const struct t4_slice *keys,
                            size_t n, struct error *error);
void travel_forget_keys(const struct travel_context *c);
/* Calls node_restore() with the caller's permission and origin, and fills the report. */
t4_status travel_restore_node(const struct travel_context *c,
                              const struct travel_leader *l,
                              const struct node_restore_request *request,
                              t4_report *report, struct error *error);

/* --- reads.c ------------------------------------------------------------------------ */

#define TRAVEL_ITEM_BYTES 256 /* memory of an item besides its keys and values */

/* One list of a report, which grows up to the request's limits. */
struct travel_page {
    const struct travel_request *request;
    t4_report *report;
    struct budget *budget; /* may be NULL */
    int64_t bytes;
};
int64_t travel_page_bytes(const struct travel_request *q);
/* Accounts for one more item in a list of n.  False: it does not fit. */
bool travel_fits(struct travel_page *p, size_t n, size_t bytes);
/* Appends a copy to the changes or the conflicts.  False: it does not fit. */
bool travel_list(struct travel_page *p, const t4_difference *d, bool conflict);
past_difference_fn travel_note_change; /* lists and counts it; takes a page */
t4_kv travel_copy_kv(struct owned *memory, const t4_kv *kv, bool keys_only);

/* The caller adds the database. */
struct past_view_options travel_view_options(const struct travel_request *q,
                                             t4_moment at);
struct travel_comparison {
    struct past_view_options before, after;
    past_difference_fn *fn;
    void *arg;
    bool count_writes;
};
/* Passes the differences to fn, and notes both moments in the report. */
t4_status travel_compare(const struct travel_context *c,
                         const struct travel_comparison *what, t4_report *report,
                         struct error *error);

/* --- plan.c ------------------------------------------------------------------------- */

/*
 * [commit role] Encodes the record of merges that follows `stored`, or nothing if it stays.
 * `revision` is the target's.  False: the plan was made for another record.
 */
typedef bool plan_record_fn(struct plan *p, struct t4_slice stored, int64_t revision,
                            struct buffer *out);

/*
 * [commit role] Adapts the planned value to what the target has now.  It may set *conflict to
 * the value that the report shows against that.  The results live in p->memory.  `note` is
 * what the plan's maker has added with the key.
 */
typedef t4_status plan_revise_fn(struct plan *p, struct t4_slice note, const t4_kv *now,
                                 t4_kv *wanted, const t4_kv **conflict,
                                 struct error *error);

/*
 * [commit role] Adds the keys that differ in the target now, in order, unless they are planned
 * already.  It runs before each comparison that is not a probe.
 */
typedef t4_status plan_gather_fn(struct plan *p, struct target *t, int64_t revision,
                                 int64_t compacted, struct error *error);

/* The oldest and the newest revision that an undo reverses, and that a merge wrote.  0: none. */
struct undone_merges {
    int64_t first, last;
};
/* merge_undone.c: the record that follows an undo of the plan's undone_merges. */
plan_record_fn merge_record_undo;

struct plan {
    const struct travel_context *context;
    const struct travel_request *request;
    t4_report *report;
    void *root;
    struct owned *memory;             /* of the keys and values */
    struct buffer items, operations;  /* arrays, in the order of the keys */
    uint64_t keys, bytes, base_bytes; /* including what was too much to keep */
    uint64_t max_bytes;               /* of one transaction */
    uint64_t object_bytes; /* the part of `bytes` that need not be in one transaction */
    struct buffer turns;   /* an array: the objects that the first transaction left */
    bool is_watched;       /* its node serves clients */
    const char *source;    /* of a merge: its full name */
    /* Its leases, unless it is an ancestor of the target: ids, big endian and sorted. */
    const struct buffer *source_leases;
    struct usage_holding held;
    struct plan_step *step;  /* may be NULL */
    struct revival *revival; /* may be NULL */
    bool
        lacks_leases; /* the last comparison needs some of those, which are not granted */
    bool has_granted;
    struct {
        bool may_fire;        /* for a key that the last comparison wrote or withheld */
        bool needs_probes;    /* so the last transaction was left empty */
        bool is_unseen;       /* a dry run whose result the caller does not see */
        bool is_probing;      /* such a dry run, for triggers.c */
        bool writes_withheld; /* that dry run ignores conflicts and leases */
        bool is_unsure;       /* a key that they maintain may have stayed in the plan */
        unsigned searches;    /* for such keys */
        bool are_skipped;     /* in the last transaction, a user's dry run */
        struct buffer writes; /* an array: where the stored keys differ from the plan */
        uint64_t write_bytes; /* of those */
        bool is_cut;          /* there were too many to keep */
    } triggers;
    /* Of a merge: the keys whose lease has ended in the source.  See expiry.c. */
    struct {
        struct buffer keys; /* an array of slices, in order; also outside the range */
        uint64_t bytes;     /* of those, including what was too much to keep */
        struct buffer due;  /* those that the target has, and that fire a trigger there */
        struct t4_slice missing;      /* one that would, but the target lacks it */
        const struct t4_slice *tried; /* what the present probe lets expire */
        size_t n_tried;
        bool is_cut;    /* the target has such triggers, and `keys` is incomplete */
        bool is_unsure; /* the probes may have missed a write */
    } expiry;
    plan_gather_fn *gather;       /* for a plan that begins empty; may be NULL */
    plan_revise_fn *revise;       /* may be NULL */
    plan_record_fn *write_record; /* may be NULL */
    struct undone_merges undone_merges;
    struct buffer record;
    struct mutation record_change;
    bool is_outdated; /* it failed only because of another merge, or a restore */
    struct node *node;
    struct travel_write write;
    int64_t answered_at;  /* the revision in its response */
    struct error failure; /* within the commit role */
};
void plan_init(struct plan *p, const struct travel_context *c,
               const struct travel_request *q, t4_report *report);
past_difference_fn plan_add; /* takes a plan */
/* What a change adds to a plan's size, and the limit of that size. */
uint64_t plan_bytes(const t4_difference *d);
uint64_t plan_max_bytes(const struct travel_context *c);
/* Adds a key that is in conflict unless the target already has the wanted value. */
void plan_add_conflict(struct plan *p, const t4_difference *d);
/*
 * Lists a merge's keys whose lease has ended in the source.  Call it once the plan is made.  For all
 * planned keys, the target contains the source up to the revision `merged`.
 */
t4_status plan_find_expiries(struct plan *p, struct past *past,
                             const struct past_view_options *fork,
                             const struct past_view_options *source, int64_t merged,
                             bool has_scripts, struct error *error);
/* Returns the request's list of keys in order.  The caller frees it. */
struct t4_slice *travel_named_keys(const struct travel_request *q);
/* Writes the plan to the target, which is called `name`, and fills the report. */
t4_status plan_apply(struct plan *p, const char *name, const struct past_database *target,
                     struct error *error);
void plan_free(struct plan *p);

#endif
