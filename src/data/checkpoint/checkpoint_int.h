/*
 * checkpoint_int.h - shared by the files of this folder.
 *
 * checkpoint.c  the handle and its thread: what is due when, failures
 * publish.c     turns a mark into a checkpoint in the manifest; drops one if the list is
 * full
 * survey.c      finds out whether an interval of the log deserves a checkpoint
 * build.c       turns an interval of the log into runs
 * fold.c        folds runs into one base
 * run_write.c   turns sorted records into files and a run index in the store
 * archive.c     moves raw slots of the chain into archives
 * collect.c     finds and removes objects that are no longer needed
 * pins.c        decides whether the registry of branches allows that
 * seed.c        creates a store that begins with a checkpoint
 * retire.c      decides which checkpoints come off the list (pure)
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CHECKPOINT_CHECKPOINT_INT_H
#define CHECKPOINT_CHECKPOINT_INT_H

#include "base/env/thread.h"
#include "base/units.h"
#include "data/checkpoint/checkpoint.h"
#include "data/history/history.h"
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
#define RUNS_HIGH 48u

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

/* Where to write new objects. */
struct run_target {
    struct objectlog *log;
    uint64_t term, index;         /* of the checkpoint that they are for */
    const struct file_set *reuse; /* files that may be named again; NULL: none */
    struct metrics *metrics;      /* may be NULL */
    struct fork_point shared;     /* set by fold_list() */
    uint64_t uploaded, reused;    /* total bytes so far */
    bool resumes;                 /* look for each file before uploading it */
    /* Called between two files.  Any status but OK ends the writing.  May be NULL. */
    t4_status (*between)(void *arg, struct error *error);
    void *arg;
};

/*
 * Writes reduced records as a run.  The caller sets the members of `run` from first_index
 * to is_base, and the function adds the files.  *out describes the run for the
 * checkpoint.  NOTFOUND: there are no records, and so no run.
 */
t4_status run_write(struct run_target *t, struct sst_source *records,
                    struct run_index *run, struct checkpoint_run *out,
                    struct error *error);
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

struct builder {
    struct run_target *target;
    struct run_list *list; /* new runs are added at its head */
    int64_t compacted;     /* the compacted revision at the end */
    uint64_t after, last;  /* the interval */
    uint64_t part_bytes;   /* log per run */

    struct sst_sorter part;
    /* Log in the current part; the part begins after entry part_first. */
    uint64_t bytes, part_first;
    int64_t revision;
};

/* Starts with the interval (after, last]. */
void builder_begin(struct builder *b, struct run_target *target, struct run_list *list,
                   uint64_t after, uint64_t last, int64_t compacted, uint64_t part_bytes);
log_entry_fn builder_entry; /* arg: struct builder */
/* Writes the last part.  INVALID: not all entries were given. */
t4_status builder_end(struct builder *b, struct error *error);
/* Folds the list into one run if it has RUNS_HIGH or more. */
t4_status builder_make_room(struct builder *b, struct error *error);
void builder_free(struct builder *b);

/* True if the upper runs are so large, compared with the rest, that folding is due. */
bool fold_is_due(const struct checkpoint_run *run, uint32_t n, uint32_t most);
/*
 * How many of the newest runs a fold should merge.  That is all of them, unless the
 * database would stop sharing much more than it has written since the last fork.
 */
uint32_t fold_span(const struct checkpoint_run *run, uint32_t n,
                   struct fork_point shared);
/*
 * Merges the list's newest fold_span() runs into one.  Files that come out unchanged keep
 * their names.
 */
t4_status fold_list(struct run_target *t, struct run_list *list, struct error *error);

/* --- the list ----------------------------------------------------------------------- */

/* Makes entry `i` of the list, which is `o`, the newest, and takes those above it off. */
void list_begin_at(struct manifest_object *m, uint32_t i,
                   const struct checkpoint_object *o);
/*
 * Puts the checkpoint at the head of the list.  If the list is full, one from the middle
 * goes.
 */
void list_add(struct manifest_object *m, const struct checkpoint_object *newest,
              const uint8_t sha256[SHA256_BYTES]);
/*
 * Takes checkpoints off that the retention window does not need.  At least two stay, and
 * at most a quarter of the window, or one checkpoint, goes at a time.  now_ms: the time
 * of the newest entry.  Returns true if the list changed.
 */
bool list_retire(struct manifest_object *m, uint64_t now_ms, uint64_t retention_ms);
/* Takes off up to n of the oldest, whatever their age.  Returns true if any went. */
bool list_trim(struct manifest_object *m, uint32_t n);
/* A full list cannot drop restored checkpoints, so they must not fill it. */
#define RESTORES_MAX 100u
uint32_t list_count_restores(const struct manifest_object *m);
/*
 * True if the oldest checkpoint is as old as the window, so the log below it is not
 * needed.
 */
bool list_oldest_serves(const struct manifest_object *m, uint64_t now_ms,
                        uint64_t retention_ms);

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

struct collector {
    struct objectlog *log;
    uint64_t term; /* only act on a manifest of this term */
    bool dry_run;
    void *arg;
    /* May be NULL. */
    void (*removing)(void *arg, const char *key, uint64_t bytes);

    struct known_run *known;
    struct known_pin *pins;
    uint64_t registry_counter; /* the highest one seen */
    bool registry_is_trusted;  /* it had every branch that a listing found */
    /* Accepted segments that our archives hold, and that are not deleted yet. */
    uint64_t *slot;
    size_t n_slots, slot_capacity;
    bool slots_are_known; /* this process has listed wal/ from the beginning */

    struct gc_result result; /* totals so far */
};

void collector_free(struct collector *g);
void collector_add_slots(struct collector *g, const struct archive *a);
/*
 * Does one round of removal.  all_slots: list wal/ from the beginning.  PRECONDITION: the
 * manifest has another term than ours.
 */
t4_status collect(struct collector *g, bool all_slots, struct error *error);
/* Deletes everything below a prefix of `log`, which need not be g->log. */
t4_status collect_prefix(struct collector *g, struct objectlog *log, const char *prefix,
                         struct error *error);
/* Reads the registry and sets result.paused.  thorough: also lists the children. */
t4_status pins_read(struct collector *g, bool thorough, const struct registry **out,
                    struct error *error);

/* --- the handle --------------------------------------------------------------------- */

struct checkpointer {
    struct checkpointer_options options;

    struct mutex lock;
    struct condition wake;
    struct checkpoint_mark mark; /* [lock] the newest one; index 0: none */
    uint64_t bytes;              /* [lock] log since the newest checkpoint */
    uint64_t raw_bytes;          /* [lock] log above the floor */
    /* [lock] when the oldest of it arrived; 0: there is none. */
    uint64_t first_ns;
    uint64_t floor_slot; /* [lock] as in the manifest */
    uint64_t hurried;    /* [lock] someone waits for a checkpoint of this index */
    bool stop;           /* [lock] */
    bool paused, busy;   /* [lock] checkpointer_pause(); the thread is working */
    struct condition idle;
    struct checkpoint_view view; /* [lock] */
    struct condition shown;      /* the view has changed */
    struct thread thread;
    bool started;

    /* Only the thread uses the rest. */
    struct objectlog *log; /* take the lock to change it */
    struct survey survey;  /* of the log after the newest checkpoint */
    struct collector collector;
    uint64_t published_ns, collected_ns, listed_ns; /* 0: not yet in this process */
    uint64_t retry_ns;                              /* do nothing before this */
    unsigned failures;                              /* in a row */
    unsigned failing;   /* the kinds of work whose last attempt failed */
    unsigned last_work; /* the kind that ran last; 0: the thread was idle since */
    unsigned archives_in_a_row;
    struct checkpoint_space space; /* as of the last look at what is due */
    bool suspect; /* part of a checkpoint was damaged, perhaps of the newest one */
    bool dirty;   /* there may be new garbage since the last round */
    bool has_fold;
    uint32_t fold_inputs; /* how many of the last runs were folded ... */
    struct checkpoint_run folded_run[CHECKPOINT_RUNS_MAX];
    struct run_list fold;     /* ... into these */
    struct fork_point shared; /* as of the last fold */
};

enum work {
    WORK_OPEN = 1,
    WORK_ARCHIVE = 2,
    WORK_CHECKPOINT = 4,
    WORK_FOLD = 8,
    WORK_COLLECT = 16,
    WORK_STOP = 32
};
/* Does the most urgent of the given work.  Only on the thread. */
t4_status checkpointer_do(struct checkpointer *c, unsigned work, struct error *error);
uint64_t checkpoint_bytes(const struct checkpoint_object *o); /* of its runs' files */
uint64_t checkpointer_now(const struct checkpointer *c);
/* Called between two files of a run.  CANCELLED: told to stop. */
t4_status checkpointer_between(void *c, struct error *error);
/* The same, but also makes archives that are due, because a fold may take long. */
t4_status checkpointer_between_archiving(void *c, struct error *error);

/* publish.c: turns the log up to the mark into a checkpoint. */
t4_status publish(struct checkpointer *c, const struct checkpoint_mark *mark,
                  struct error *error);
t4_status publish_survey(struct checkpointer *c, uint64_t last, struct error *error);
t4_status publish_fold(struct checkpointer *c, struct error *error);
/* Writes `next` as the manifest, with our term and generation. */
t4_status publish_manifest(struct checkpointer *c, struct manifest_object *next,
                           struct error *error);

/*
 * If the newest checkpoint has lost its object or the index of a run, it is useless, and
 * every later one would have the same fault.  So if an older one on the list is whole,
 * this takes off the newest and everything in between, and the next checkpoint starts
 * from the older one.  publish.c
 */
t4_status publish_without_damaged(struct checkpointer *c, struct error *error);

/* Writes the object of a checkpoint; *sha: its hash. */
t4_status checkpoint_put(struct objectlog *log, const struct checkpoint_object *o,
                         uint8_t sha[SHA256_BYTES], struct error *error);

/* Retires checkpoints in the manifest, and the log below them.  publish.c */
t4_status publish_retirement(struct checkpointer *c, struct error *error);
/*
 * The same after something on the list was found damaged.  Nothing is removed while it is
 * on the list, so it must come off with age like any other.
 */
void publish_retirement_of_damaged(struct checkpointer *c);

/* archive.c */
bool archive_is_due(struct checkpointer *c);
bool archive_is_due_locked(const struct checkpointer *c); /* [lock] */
t4_status archive_step(struct checkpointer *c, struct error *error);

#endif
