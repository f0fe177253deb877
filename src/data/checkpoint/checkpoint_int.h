/*
 * checkpoint_int.h - shared by the files of this folder, which README.md lists.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CHECKPOINT_CHECKPOINT_INT_H
#define CHECKPOINT_CHECKPOINT_INT_H

#include "base/env/lazy.h"
#include "base/units.h"
#include "data/checkpoint/checkpoint.h"
#include "data/checkpoint/forget.h"
#include "data/checkpoint/list.h"
#include "data/history/history.h"
#include "format/ages.h"
#include "format/archive.h"
#include "format/codec/codec.h"
#include "format/sst/sst.h"
#include "log/objectlog/objectlog.h"

/*
 * How much log is sorted at a time.  It decides where runs end, so all nodes must agree
 * on it.
 */
#define BUILD_BYTES (32u << 20)
#define FOLD_RUNS 16u
/* With this many runs, a checkpoint folds them before it is published. */
#define RUNS_HIGH 60u
#define FOLDS_MAX (CHECKPOINT_RUNS_MAX / 2) /* each has two runs at least */
#define UPLOADS_MAX 3u

/*
 * --- writing a run
 * ---------------------------------------------------------------------------
 */

/* A file: its hash, and the rest of its name. */
struct file_name {
    uint8_t sha256[SHA256_BYTES];
    uint64_t term, index;
};

/* Names in ascending order.  Start with zeros. */
struct file_set {
    struct file_name *at;
    size_t n, capacity;
};

void file_set_add(struct file_set *s, const uint8_t hash[SHA256_BYTES], uint64_t term,
                  uint64_t index);
void file_set_sort(struct file_set *s); /* call it before the functions below */
/* Adds a name unless the set has it, and keeps the order. */
void file_set_insert(struct file_set *s, const uint8_t hash[SHA256_BYTES], uint64_t term,
                     uint64_t index);
/* Finds a name by its hash alone; NULL: there is none. */
const struct file_name *file_set_find(const struct file_set *s,
                                      const uint8_t hash[SHA256_BYTES]);
bool file_set_has(const struct file_set *s, const uint8_t hash[SHA256_BYTES],
                  uint64_t term, uint64_t index);
void file_set_free(struct file_set *s);

/* Runs up to this term and index are shared with the parent or a child.  Zeros: none. */
struct fork_point {
    uint64_t term, index;
};

struct file_upload {
    const struct run_target *target; /* NULL: none is in flight */
    char key[SST_KEY_BYTES];
    struct buffer object;
    struct thread thread;
    t4_status status;
    struct error error;
};

/* Where to write new objects. */
struct run_target {
    struct objectlog *log;
    uint64_t term, index; /* of the checkpoint that they are for */
    uint32_t data_format; /* of a store that has no lock yet; otherwise 0 will do */
    const struct file_set *reuse; /* files that may be named again; NULL: none */
    struct metrics *metrics;      /* may be NULL */
    struct record_copy copy;      /* for lost inputs of a fold */
    bool
        as_in_format_6; /* split no key and skim no block, whatever the store's format is */
    bool differs_from_format_6; /* set by run_write() */
    bool uploads_early;         /* do not wait for one file before making the next */
    uint32_t folded;            /* runs; set by fold_list() */
    int64_t compacted; /* a fold reduces by this, if its runs know no higher one */
    uint64_t reused;   /* total bytes so far */
    bool resumes;      /* look for each file before uploading it */
    /* Called between two files.  Any status but OK ends the writing.  May be NULL. */
    t4_status (*between)(void *arg, struct error *error);
    void *arg;
    struct file_upload upload[UPLOADS_MAX];
    unsigned n_uploads; /* so far */
};

/* The key contains the hash of the body, so anything else under it is damaged and replaced. */
[[nodiscard]] t4_status uploads_put(const struct run_target *t, const char *key,
                                    struct t4_slice body, struct error *error);
/* Exchanges *object for a spare buffer.  A failure is that of an earlier upload. */
[[nodiscard]] t4_status uploads_begin(struct run_target *t, const char key[SST_KEY_BYTES],
                                      struct buffer *object, struct error *error);
/* Waits for all uploads.  Returns `status`, or if that is OK, the first failure. */
[[nodiscard]] t4_status uploads_end(struct run_target *t, t4_status status,
                                    struct error *error);

/*
 * Writes reduced records as a run.  The caller sets the members of `run` from first_index
 * to is_base, and the function adds the files.  *out describes the run for the
 * checkpoint.  NOTFOUND: there are no records, and so no run.
 */
[[nodiscard]] t4_status run_write(struct run_target *t, struct sst_source *records,
                                  struct run_index *run, struct checkpoint_run *out,
                                  struct error *error);
/* Writes all records of a state as the only run of *o. */
[[nodiscard]] t4_status seed_write_base(struct run_target *target,
                                        const struct checkpoint_seed *seed,
                                        struct sst_source records,
                                        struct checkpoint_object *o, struct error *error);

/* --- reading the log ---------------------------------------------------------------- */

/* The state after entry `index`, and a summary of the log since the newest checkpoint. */
struct survey {
    uint64_t index;
    int64_t revision, compacted;
    uint64_t time_ms, first_time_ms; /* first: of the oldest entry that was read */
    uint64_t bytes;
    bool worthy; /* there is something that deserves a checkpoint even if it is little */
};

log_entry_fn survey_entry; /* arg: struct survey */

/* --- building and folding ----------------------------------------------------------- */

/*
 * The runs of a checkpoint that is being made, newest first; older checkpoints' runs at
 * the end.
 */
struct run_list {
    struct checkpoint_run run[CHECKPOINT_RUNS_MAX];
    uint32_t n;
};

/* Replaces n runs from `at` on with one, or with none if that is NULL. */
void run_list_replace(struct run_list *list, uint32_t at, uint32_t n,
                      const struct checkpoint_run *with);
bool run_is_same(const struct checkpoint_run *a, const struct checkpoint_run *b);
bool runs_are_same(const struct checkpoint_object *a, const struct checkpoint_object *b);
uint64_t runs_size(const struct checkpoint_run *run,
                   uint32_t n); /* bytes of their files */

struct builder {
    struct run_target *target;
    struct run_list *list; /* new runs are added at its head */
    int64_t compacted;     /* the compacted revision at the end */
    uint64_t after, last;  /* the interval */
    uint64_t part_bytes;   /* log per run */
    /*
     * Called if the list is full.  It may shorten the list, and says how many of the newest
     * runs the builder may fold.  NULL: all.
     */
    t4_status (*await_room)(void *arg, struct run_list *list, uint32_t *available,
                            struct error *error);
    void *arg;

    struct sst_sorter part;
    /* Log in the current part; the part begins after entry part_first. */
    uint64_t bytes, part_first;
    uint64_t done_bytes; /* log in earlier parts */
    int64_t revision;
};

/* Starts with the interval (after, last]. */
void builder_begin(struct builder *b, struct run_target *target, struct run_list *list,
                   uint64_t after, uint64_t last, int64_t compacted, uint64_t part_bytes);
log_entry_fn builder_entry; /* arg: struct builder */
/* Writes the last part.  INVALID: not all entries were given. */
t4_status builder_end(struct builder *b, struct error *error);
/* How much of the log is in files by now. */
uint64_t builder_progress(const struct builder *b);
/* Folds runs if the list has RUNS_HIGH or more. */
t4_status builder_make_room(struct builder *b, struct error *error);
void builder_free(struct builder *b);

/* For a small checkpoint: true if it has `most` runs, or if the upper ones are large. */
bool fold_is_due(const struct checkpoint_run *run, uint32_t n, uint32_t most);
/*
 * How many of the newest runs a fold should merge.  That is all of them, unless the
 * database would stop sharing much more than it has written since the last fork.
 */
uint32_t fold_span(const struct checkpoint_run *run, uint32_t n,
                   struct fork_point shared);
t4_status fold_find_shared(struct objectlog *log, struct fork_point *shared,
                           struct error *error);
/* How many of the newest runs are not shared. */
uint32_t fold_own_runs(const struct checkpoint_run *run, uint32_t n,
                       struct fork_point shared);
/* How old the lowest of these runs must be before garbage alone makes a fold rewrite them. */
uint64_t fold_patience_ms(const struct checkpoint_run *run, uint32_t n,
                          uint64_t if_small);
/* How many of the newest n runs belong together by their size. */
uint32_t fold_tier(const struct checkpoint_run *run, uint32_t n);

struct fold_rules {
    uint32_t runs;      /* checkpointer_options.fold_runs */
    uint32_t available; /* the newest runs that no other fold has taken */
    struct fork_point shared;
    uint64_t unfolded_bytes; /* as in checkpoint_space */
    uint64_t base_age_ms;
};
/* How many of the newest runs should be folded now; 0: none. */
uint32_t fold_due_span(const struct checkpoint_run *run, uint32_t n,
                       const struct fold_rules *rules);
/*
 * Merges the list's newest `span` runs into one, or all if only a base has room for the
 * result.  Files that come out unchanged keep their names.
 */
t4_status fold_list(struct run_target *t, struct run_list *list, uint32_t span,
                    struct error *error);

/* --- the list ----------------------------------------------------------------------- */

/* Makes entry `i` of the list, which is `o`, the newest, and takes those above it off. */
void list_begin_at(struct manifest_object *m, uint32_t i,
                   const struct checkpoint_object *o);
/*
 * Takes checkpoints off that the retention window does not need.  The newest stays, and
 * with a retention of 0 the newest two.  At most a quarter of the window, or one checkpoint,
 * goes at a time.  now_ms: the end of the window.  Returns true if the list changed.
 */
bool list_retire(struct manifest_object *m, uint64_t now_ms, uint64_t retention_ms);
/* Takes off up to n of the oldest, whatever their age.  Returns true if any went. */
bool list_trim(struct manifest_object *m, uint32_t n);
/* The same, down to the newest one. */
bool list_trim_all(struct manifest_object *m);
bool list_has(const struct manifest_object *m, const struct checkpoint_name *name);
/* Adds an older one in its place, unless the list has one of that index. */
void list_insert(struct manifest_object *m, const struct checkpoint_name *name);
/* A full list cannot drop restored checkpoints, so they must not fill it. */
#define RESTORES_MAX 100u
uint32_t list_count_restores(const struct manifest_object *m);
/*
 * True if the oldest checkpoint is as old as the window, so the log below it is not
 * needed.
 */
bool list_oldest_serves(const struct manifest_object *m, uint64_t now_ms,
                        uint64_t retention_ms);

/* True if the log up to this place has all entries of the checkpoint. */
bool list_is_reached(const struct checkpoint_name *name, const struct chain_floor *place);
/*
 * The position of the oldest checkpoint to which the newer ones add nothing.  None below
 * the index `changed` is one.
 */
uint32_t list_find_present(const struct manifest_object *m, uint64_t changed);
/* The next checkpoint whose expiry frees objects, or NULL if no history is left. */
const struct checkpoint_name *list_next_to_expire(const struct manifest_object *m,
                                                  uint64_t changed);

/* --- garbage ------------------------------------------------------------------------ */

/* The files of a run.  They are remembered, because run indexes never change. */
struct known_run {
    struct file_name name;
    struct file_set files;
    bool needed;
    struct known_run *next;
};

/* A checkpoint that a branch began with. */
struct known_pin {
    uint8_t sha256[SHA256_BYTES];
    struct checkpoint_object checkpoint;
    bool needed;
    struct known_pin *next;
};

#define REPORTED_SLOTS_MAX 32u
#define ASIDE_FILES_MAX 128u

/* History that is set aside (aside.h). */
struct aside {
    /* Its checkpoints, and where its log begins.  Of the rest, only what aside.c stores is set. */
    struct manifest_object history;
    uint64_t until_term, until_index, until_slot; /* of a checkpoint after all of that */
    /* What was lost. */
    uint64_t slot[REPORTED_SLOTS_MAX];
    uint8_t file[ASIDE_FILES_MAX][SHA256_BYTES];
    uint32_t n_slots, n_files;
};

struct planned_archive {
    struct planned_archive *next;
    struct archive archive;
    uint64_t bytes;
    char key[ARCHIVE_KEY_BYTES];
};

/* What a dry run of `t4 gc --retire` has in memory, and the real run would have in the store. */
struct retirement_plan {
    struct manifest_object manifest;
    struct planned_archive *archives;
};

struct collector {
    struct objectlog *log;
    uint64_t term; /* only act on a manifest of this term */
    bool dry_run;
    const struct registry *leaving; /* see gc_options */
    struct retirement_plan *plan;   /* usually NULL */
    void *arg;
    /* May be NULL. */
    void (*removing)(void *arg, const char *key, uint64_t bytes);
    t4_status (*may_remove)(void *arg, struct error *error);
    bool is_standby; /* its copier looks after the registry and the folders of branches */

    /* The indexes of folds that no checkpoint names yet. */
    uint64_t spared[FOLDS_MAX];
    uint32_t n_spared;
    bool spares_any_fold; /* another process leads, and its folds are unknown */

    /* For a store that is too full to take this manifest: acts as if it had.  Usually NULL. */
    const struct manifest_object *assumed;
    bool only_checkpoints;
    /* If a branch's checkpoint cannot be read, keep everything up to its index, and go on. */
    bool passes_lost_pins;
    uint64_t lost_pin_index;
    uint64_t spared_term; /* the runs and files up to this term stay; 0: none */

    /* As of aside_read().  A record that is stored may be void, and `aside` is NULL then. */
    enum { ASIDE_UNREAD, ASIDE_ABSENT, ASIDE_STORED } aside_state;
    struct aside *aside;
    struct buffer aside_text; /* as the store has it */
    bool aside_is_assumed;    /* a dry run has shortened `aside` */

    bool reads_ahead; /* someone is waiting; a server takes its time */
    struct known_run *known;
    struct known_pin *pins;
    uint64_t registry_counter; /* the highest one seen */
    bool registry_is_trusted;  /* it had every branch that a listing found */
    /* Accepted segments that our archives hold, and that are not deleted yet. */
    uint64_t *slot;
    size_t n_slots, slot_capacity;
    bool slots_are_known; /* this process has listed wal/ from the beginning */
    /* Once the log begins here or later, a slot below it may need a fence.  0: none will. */
    uint64_t fences_due_at;

    struct gc_result result; /* totals so far */
};

static inline bool
collector_heeds(const struct collector *g, const struct branch_line *line)
{
    return g->leaving == NULL || registry_find(g->leaving, line->id) == NULL;
}

/* The stored manifest, or the one that a dry run has planned. */
static inline const struct manifest_object *
collector_manifest(const struct collector *g)
{
    return g->plan != NULL ? &g->plan->manifest : objectlog_manifest(g->log);
}

void collector_free(struct collector *g);
/* After a round by this manifest.  False: it was paused, or a full store refused a fence. */
bool collector_has_finished(const struct collector *g, const struct manifest_object *m);
void collector_add_slots(struct collector *g, const struct archive *a);
/*
 * Does one round of removal.  all_slots: list wal/ from the beginning.  PRECONDITION: the
 * manifest has another term than ours.
 */
t4_status collect(struct collector *g, bool all_slots, struct error *error);
/* Deletes everything below a prefix of `log`, which need not be g->log. */
t4_status collect_prefix(struct collector *g, struct objectlog *log, const char *prefix,
                         struct error *error);
/* Confirms a 404 for the registry by creating an empty one, or sets result.paused. */
t4_status pins_prove_none(struct collector *g, struct error *error);
/* Reads the registry and sets result.paused.  thorough: also lists the children. */
t4_status pins_read(struct collector *g, bool thorough, const struct registry **out,
                    struct error *error);

/* --- the handle --------------------------------------------------------------------- */

/* A fold that no checkpoint names yet. */
struct fold {
    struct checkpointer *owner;
    struct objectlog *log; /* its own handle */
    uint64_t index;        /* in the names of its objects */
    int64_t compacted;     /* as of the checkpoint where it began */
    struct run_list before;
    struct run_list after;        /* belongs to its thread until it has ended */
    uint32_t span;                /* [lock] its inputs are the newest runs of `before` */
    bool is_cancelled, has_ended; /* [lock] */
    t4_status status;             /* [lock] once it has ended */
    bool may_yield;               /* checkpoints do not wait for it */
    uint64_t file_ns;             /* when its thread began the current file */
    struct error error;
    struct thread thread;
    struct fold *next;
};

struct checkpoint_lag {
    uint64_t built;       /* log that the checkpoint in progress has put into files */
    uint64_t progress_ns; /* when the checkpointer last got something done */
    uint64_t speed;       /* bytes of log per second of work */
    uint64_t window_ns, window_bytes; /* for the next measurement of the speed */
    uint64_t rate;                    /* what writers were last allowed */
    bool is_blocked;                  /* a checkpoint is urgent, but may not begin */
};

/* Something that every look since then has found lost. */
struct lasting_loss {
    uint64_t id, since_ns;
};

/* What the next pass of repairs must look at. */
struct repair_reports {
    bool raw_slots, checkpoints, newest_files;
    uint64_t slot[REPORTED_SLOTS_MAX];
    uint32_t n_slots;
};

struct repair_state {
    struct repair_reports reports; /* [lock] */
    struct file_set suspects;      /* [lock] files that may be damaged */
    uint64_t due_ns;               /* [lock] UINT64_MAX: nothing is known to be lost */
    char why[512];                 /* [lock] names a loss whose wait has not ended */
    struct lasting_loss *loss;
    size_t n_losses;
    struct chain_floor gap;   /* follows the log's last gap; zeros: none */
    struct file_set hopeless; /* files and run indexes that could not be rebuilt */
    unsigned blocked;         /* the kinds of work that wait for the repair */
    /* When failed requests no longer put off a new base; 0: none has failed. */
    uint64_t patient_until_ns;
};

struct forget_state {
    struct forgetting wanted; /* [lock] the newest request, which the manifest may lack */
    uint64_t due_ns;          /* [lock] UINT64_MAX: nothing is left to do */
    struct forget_fold {
        uint64_t number, index; /* of the request that it was begun for, and its own */
    } fold;
    struct forget_cut cut; /* n_kept 0: not found yet */
    struct file_set read;  /* files of the newest checkpoints that were found intact */
    char said[128];        /* the problem in the store's report */
};

#define KNOWN_SLOTS 512u /* an archive that is further behind hashes the segments again */

struct checkpointer {
    struct checkpointer_options options;

    struct mutex lock;
    struct condition wake;       /* of the thread, while it waits for a fold */
    struct checkpoint_mark mark; /* [lock] the newest one; index 0: none */
    uint64_t bytes;              /* [lock] log since the newest checkpoint */
    uint64_t raw_bytes;          /* [lock] log above the floor */
    /* [lock] when the oldest of it arrived; 0: there is none. */
    uint64_t first_ns;
    uint64_t floor_slot; /* [lock] as in the manifest */
    uint64_t first_slot; /* [const] of the first mark */
    uint64_t hurried;    /* [lock] someone waits for a checkpoint of this index */
    bool stop;           /* [lock] */
    bool paused, busy;   /* [lock] checkpointer_pause(); the thread is working */
    struct condition idle;
    struct checkpoint_view view; /* [lock] */
    struct condition shown;      /* the view has changed */
    struct checkpoint_lag lag;   /* [lock] */
    struct fold *folds;          /* newest first; take the lock to change the list */
    uint64_t marked_ns;          /* [lock] when the log last grew */
    uint64_t purge_ns;           /* [lock] no look for garbage before this */
    bool awaits_fold;            /* [lock] */
    /* [lock] the places of the latest marks, by next_slot modulo KNOWN_SLOTS */
    struct chain_floor known[KNOWN_SLOTS];
    struct lazy_thread thread;
    bool started;
    bool has_ended;   /* [lock] it does no more work */
    bool is_settling; /* [lock] checkpointer_settle() waits until nothing is due */

    /* Only the thread uses the rest. */
    struct objectlog *log; /* take the lock to change it */
    struct survey survey;  /* of the log after the newest checkpoint */
    struct collector collector;
    struct repair_state repair;
    struct forget_state forget;
    uint64_t published_ns, collected_ns, listed_ns; /* 0: not yet in this process */
    uint64_t retire_ns; /* when more history will have expired; 0: there is none */
    uint64_t renew_ns;  /* when window_needs_checkpoint() is to get one; 0: never */
    uint64_t
        changed; /* the checkpoints below this index have other runs than the newest */
    int64_t
        purged; /* no garbage of the compactions up to this revision is left to fold */
    uint32_t receipt_runs; /* a run above this many may delete a receipt in them; or 0 */
    uint64_t retry_ns;     /* do nothing before this */
    unsigned failures;     /* in a row */
    unsigned failing;      /* the kinds of work whose last attempt failed */
    unsigned last_work;    /* the kind that ran last; 0: the thread was idle since */
    unsigned archives_in_a_row;
    uint64_t published_bytes;      /* log in the last checkpoint */
    struct checkpoint_space space; /* as of the last look at what is due */
    bool store_is_full;            /* at the last look */
    bool dirty;                    /* there may be new garbage since the last round */
    struct fork_point shared;      /* as of the last fold */
    struct checkpoint_run base;    /* the lowest run of the newest checkpoint ... */
    uint64_t base_ms;              /* ... and the time of the first one that had it */
};

enum work {
    WORK_OPEN = 1,
    WORK_ARCHIVE = 2,
    WORK_CHECKPOINT = 4,
    WORK_FOLD = 8,
    WORK_COLLECT = 16,
    WORK_REPAIR = 32,
    WORK_FORGET = 64,
    WORK_STOP = 128
};
/* Does the most urgent of the given work.  Only on the thread. */
t4_status checkpointer_do(struct checkpointer *c, unsigned work, struct error *error);
uint64_t checkpoint_bytes(const struct checkpoint_object *o); /* of its runs' files */
bool
checkpointer_fills_disk(const struct checkpointer *c); /* its store is on a full one */
uint64_t checkpointer_now(const struct checkpointer *c);
struct checkpoint_mark checkpointer_newest_mark(struct checkpointer *c);
/* Makes a checkpoint at the newest mark, whether or not it is due.  `base`: see publish(). */
t4_status checkpointer_publish_now(struct checkpointer *c,
                                   const struct checkpoint_object *base,
                                   struct error *error);
void checkpointer_tell_covered(struct checkpointer *c);
/* Called between two files of a run.  CANCELLED: told to stop. */
t4_status checkpointer_between(void *c, struct error *error);
struct run_target checkpointer_target(const struct checkpointer *c, struct objectlog *log,
                                      uint64_t index);

/* folding.c */
bool folding_has_work(const struct checkpointer *c);          /* [lock] */
bool folding_is_under_way(const struct checkpointer *c);      /* [lock] */
bool folding_holds_checkpoints(const struct checkpointer *c); /* [lock] */
/* [lock] When to check whether a compaction has left garbage; UINT64_MAX: never. */
uint64_t folding_purge_at(const struct checkpointer *c);
/* [lock] True if a fold has ended that may have removed some, and needs a checkpoint. */
bool folding_awaits_name(const struct checkpointer *c);
/* Sets how many of the newest runs have such garbage, and how long their fold must wait. */
t4_status folding_find_garbage(struct checkpointer *c, bool is_hurried, uint32_t *span,
                               uint64_t *wait_ms, struct error *error);
/* Reports a fold that has failed, or begins one that is due. */
t4_status folding_step(struct checkpointer *c, struct error *error);
/* Folds the newest runs.  If the checkpointer has no thread, this waits for the result. */
t4_status folding_begin(struct checkpointer *c, uint32_t span, struct error *error);
/* True if a fold of all runs has this index, and no checkpoint names it yet. */
bool folding_has_base(struct checkpointer *c, uint64_t index, bool *has_result);
/* [lock] Replaces the inputs of finished folds with their results. */
void folding_apply(const struct checkpointer *c, struct run_list *list);
/* For builder.await_room. */
t4_status folding_await_room(void *c, struct run_list *list, uint32_t *available,
                             struct error *error);
/* Forgets the folds whose inputs the newest checkpoint no longer has. */
void folding_follow_manifest(struct checkpointer *c);
void folding_interrupt(struct checkpointer *c); /* [lock] any thread; does not wait */
void folding_cancel(struct checkpointer *c);
/* The most that their results take in the store. */
uint64_t folding_unnamed_bytes(struct checkpointer *c);

/* forgetting.c */
void forgetting_open(struct checkpointer *c);
t4_status forgetting_step(struct checkpointer *c, struct error *error);

/* lag.c: all need the lock. */
bool lag_is_urgent(const struct checkpointer *c);
/* Tells the writers how fast they may be. */
void lag_update(struct checkpointer *c);
void lag_note_progress(struct checkpointer *c, uint64_t built);
/* The thread was idle, which says nothing about its speed. */
void lag_begin_window(struct checkpointer *c);
void lag_describe(const struct checkpointer *c, struct checkpoint_view *out);

/*
 * publish.c: turns the log up to the mark into a checkpoint.  It continues the index and the runs
 * of `base`, or if that is NULL, of the newest checkpoint.
 */
[[nodiscard]] t4_status publish(struct checkpointer *c,
                                const struct checkpoint_mark *mark,
                                const struct checkpoint_object *base,
                                struct error *error);
t4_status publish_survey(struct checkpointer *c, uint64_t last, struct error *error);
/* Writes `next` as the manifest, with our term and generation. */
[[nodiscard]] t4_status publish_manifest(struct checkpointer *c,
                                         struct manifest_object *next,
                                         struct error *error);
/* Each new manifest gets the eras.  One that may have lost writes does not wait for that. */
[[nodiscard]] t4_status publish_eras(struct checkpointer *c, struct error *error);

/*
 * If the newest checkpoint has lost its object or the index of a run, it is useless, and
 * every later one would have the same fault.  So if an older one on the list is whole,
 * this takes off the newest and everything in between, and the next checkpoint starts
 * from the older one.  publish.c
 */
[[nodiscard]] t4_status publish_without_damaged(struct checkpointer *c,
                                                struct error *error);

/* Writes the object of a checkpoint; *sha: its hash. */
[[nodiscard]] t4_status checkpoint_put(struct objectlog *log,
                                       const struct checkpoint_object *o,
                                       uint8_t sha[SHA256_BYTES], struct error *error);

/* window.c */
struct window {
    uint64_t
        end_ms; /* now, or earlier, so that it covers all whose measured age is too low */
    uint64_t length_ms;
    struct age age[2 * MANIFEST_CHECKPOINTS_MAX]; /* with those that are set aside */
    uint32_t n_ages;
};
uint64_t window_step_ms(const struct checkpointer *c);
uint64_t window_now_ms(const struct checkpointer *c); /* not before the newest entry */
t4_status window_measure(struct checkpointer *c, struct window *w, struct error *error);
/* The time until more history may go; UINT64_MAX: there is none. */
uint64_t window_wait_ms(const struct checkpointer *c, const struct window *w);
/* Without a retention two checkpoints stay, so only a new one lets the last past go. */
bool window_needs_checkpoint(const struct checkpointer *c);
/* Only archived log can go, so this archives what has left the window. */
t4_status window_archive(struct checkpointer *c, struct window *w, bool is_hurried,
                         struct error *error);
/* As run_check_checkpoint(). */
t4_status window_read_newest(struct checkpointer *c, uint64_t after_term,
                             const struct record_copy *source, struct error *error);
/* Does that if `next` gives up the last history, which might bring a lost file back (I16). */
t4_status window_check_last(struct checkpointer *c, const struct manifest_object *next,
                            struct error *error);
/* Sets view.delays after a round that has ended with `status`. */
void window_explain(struct checkpointer *c, const struct window *w, t4_status status);

/* Retires checkpoints in the manifest, and the log below them.  It measures *w.  publish.c */
[[nodiscard]] t4_status publish_retirement(struct checkpointer *c, struct window *w,
                                           struct error *error);
/*
 * The same after something on the list was found damaged.  Nothing is removed while it is
 * on the list, so it must come off with age like any other.
 */
void publish_retirement_of_damaged(struct checkpointer *c);

/*
 * The same for t4 gc, as far as the retention allows, and even in a store that refuses all writes.
 * A dry run only fills *planned.
 */
[[nodiscard]] t4_status publish_retirement_by_hand(struct collector *g,
                                                   const struct gc_options *o,
                                                   struct error *error);

/* aside.c.  Sets g->aside.  `m` must have been read before. */
t4_status aside_read(struct collector *g, const struct manifest_object *m,
                     struct error *error);
void aside_encode(struct buffer *out, const struct aside *a);
bool aside_decode(struct t4_slice text, struct aside *a);
/* True if it has some that `m` lacks. */
bool aside_has_checkpoints(const struct aside *a, const struct manifest_object *m);
bool aside_has_history(const struct aside *a, const struct manifest_object *m);
bool aside_names_file(const struct aside *a, const uint8_t hash[SHA256_BYTES]);
bool aside_may_return(const struct aside *a, const struct manifest_object *m);
/* Stores the collector's record, or deletes it if the manifest has all of it. */
[[nodiscard]] t4_status aside_save(struct checkpointer *c, struct error *error);
/* Drops, in memory, what has left the window, or everything if the disk needs the room. */
[[nodiscard]] t4_status aside_shorten(struct checkpointer *c, const struct window *w,
                                      bool needs_room, bool *changed,
                                      struct error *error);
[[nodiscard]] t4_status aside_save_shorter(struct checkpointer *c, struct error *error);

/* --- repairs ------------------------------------------------------------------------ */

struct repair_pass {
    struct checkpointer *c;
    struct repair_reports reports;
    uint64_t began_ns;
    bool is_manual;      /* read everything, and wait for nothing */
    bool is_final;       /* a wait has ended, so this pass may give something up */
    bool yields;         /* it has stopped early, to let other work run */
    struct aside *aside; /* not NULL: it only looks for what can return from there */
    struct buffer object;

    struct file_set listed;        /* the files in the store */
    bool listing_has_failed;       /* at a damaged file, so `listed` ends there */
    struct file_set whole, broken; /* the runs that were checked */
    struct error broken_why;
    uint64_t inherited; /* ancestry_inherited() */
    bool in_history;    /* the newest checkpoint is complete */

    struct lasting_loss *loss;
    size_t n_losses;
    struct error pending;        /* a loss that must wait; status OK: none */
    struct manifest_object next; /* without what is given up */
    bool drops_restore;
    int64_t log_begins; /* the revision where `next` cuts the log; 0: it does not */
};

/* repair.c.  This kind of work has met damage. */
void repair_suspect(struct checkpointer *c, unsigned work);
t4_status repair_step(struct checkpointer *c, bool is_manual, struct error *error);
/* Lists again what was set aside and is complete now. */
t4_status repair_take_back(struct checkpointer *c, bool is_manual, struct error *error);
/* Waits until the chain has this entry.  An idle database logs an empty one for it. */
t4_status repair_await_entry(struct checkpointer *c, uint64_t index, struct error *error);
void repair_state_free(struct repair_state *r);
/* CORRUPT: it is too long, fails its seal, or neither a read nor a listing finds it. */
t4_status repair_fetch(struct checkpointer *c, const char *key, size_t limit,
                       struct buffer *object, struct error *error);
/* Notes a loss.  A pass that does not note the same id restarts its wait. */
bool repair_may_give_up(struct repair_pass *p, uint64_t id, const struct error *why);
/* repair_log.c.  Sets repair.gap, and describes that in *why. */
t4_status repair_log(struct repair_pass *p, struct error *why, struct error *error);
/* Makes the archives reach back to `begin`.  NOTFOUND: a gap remains, and *end follows it. */
t4_status repair_archives(struct repair_pass *p, struct chain_floor begin,
                          struct chain_floor *end, struct error *error);
/* repair_runs.c.  CORRUPT: the checkpoint stays incomplete. */
t4_status repair_newest_checkpoint(struct repair_pass *p, struct error *error);
/* Call it second.  Takes those that are given up off p->next. */
t4_status repair_older_checkpoints(struct repair_pass *p, struct error *error);
/* Moves the complete ones from p->aside to p->next. */
t4_status repair_aside_checkpoints(struct repair_pass *p, struct error *error);

/* archive.c */
void archive_note_floor(struct checkpointer *c);
/* The place after a slot that this leader has filled lately, or any other place. */
struct chain_floor archive_place_after(void *c, uint64_t slot);
bool archive_is_due_locked(const struct checkpointer *c); /* [lock] */
/* Makes one archive that ends with this listed checkpoint at the latest.  NOTFOUND: it cannot. */
[[nodiscard]] t4_status archive_up_to(struct checkpointer *c, uint64_t index,
                                      struct error *error);
t4_status archive_step(struct checkpointer *c, struct error *error);

#endif
