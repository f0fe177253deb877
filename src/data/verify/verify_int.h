/*
 * verify_int.h - shared by the files of this folder.
 *
 * verify.c       the order of the steps; cluster, lock, manifest; unused objects
 * fetch.c        requests with their retries, many at once in order, the listing
 * names.c        sets of names
 * checkpoints.c  checkpoints, and whether their runs fit together
 * run_check.c    a run's index and its files
 * chain.c        the rules of the chain, object by object
 * log_walk.c     the chain from place to place, through archives and raw slots
 * log_check.c    the whole chain, and what other objects say about it
 * team.c         what runs side by side share
 * replay.c       deep: from checkpoint to checkpoint along the log
 * spill.c        deep: the log, sorted in temporary files
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef VERIFY_VERIFY_INT_H
#define VERIFY_VERIFY_INT_H

#include "base/env/task.h"
#include "base/env/thread.h"
#include "base/hash_table.h"
#include "data/sort/sort.h"
#include "data/verify/verify.h"
#include "format/archive.h"
#include "format/codec/codec.h"
#include "format/entry.h"
#include "format/sst/sst.h"

#define KEY_BYTES 1025 /* longest key of a store, with its NUL */
#define WHAT_BYTES 700
#define MANIFEST_KEY "manifest/latest"

/* --- names.c ------------------------------------------------------------------------ */

/* An object of sst/ or run/ by its name. */
struct name {
    struct hash_link link;
    uint8_t sha256[SHA256_BYTES];
    uint64_t term, index;
    uint64_t facts; /* hash of what the index said about it when it was checked */
    bool bad;
};

/* The entry of that name, which is added when it is missing (*fresh).  mem_free() frees it. */
struct name *name_set_put(struct hash_table *s, const uint8_t sha256[SHA256_BYTES],
                          uint64_t term, uint64_t index, bool *fresh);
struct name *name_set_find(const struct hash_table *s, const uint8_t sha256[SHA256_BYTES],
                           uint64_t term, uint64_t index);

/* --- team.c: without a team, these do nothing --------------------------------------- */

struct verify;
/* Call it before reading so many bytes.  It may wait for other runs to end. */
void team_announce(struct verify *v, uint64_t bytes);
void team_leave(struct verify *v);
/* `facts` is as in struct name. */
void team_note_intact(struct verify *v, const struct run_sst *file, uint64_t facts);
bool team_found_intact(struct verify *v, const struct run_sst *file, uint64_t facts);

/* --- what the store holds ----------------------------------------------------------- */

enum kind { KIND_CHECKPOINT, KIND_RUN, KIND_FILE };

/* An object of the listing. */
struct listed {
    enum kind kind;
    uint8_t sha256[SHA256_BYTES]; /* unset for a checkpoint */
    uint64_t term, index, bytes;
    int64_t revision; /* of a checkpoint */
};
struct listed_archive {
    uint64_t first, last, bytes;
};

/* All keys, listed once, after the manifest was read. */
struct listing {
    struct listed *object;
    size_t n, capacity;
    struct listed_archive *archive; /* by first, the longest of equals first */
    size_t n_archives, archive_capacity;
    uint64_t *slot; /* ascending */
    size_t n_slots, slot_capacity;
    struct buffer slot_bytes; /* an array of uint64_t, one for each slot */
    uint64_t all;
    uint64_t bytes; /* of the log and the checkpoints */
};

/* --- checkpoints -------------------------------------------------------------------- */

enum verdict { FINE, BAD, RETIRED };

/* A run that was checked already, for the checkpoints that share it. */
struct known_run {
    struct checkpoint_run name;
    enum verdict verdict;
    uint64_t first_index, last_index, bytes;
    int64_t last_revision, compacted;
    uint64_t min_stamp; /* of its records of space 'k'; 0: none */
    bool is_base;
};

struct kept {
    struct checkpoint_object object;
    char key[CHECKPOINT_KEY_BYTES];
    enum verdict verdict;
};

/* --- the handle --------------------------------------------------------------------- */

/* A place of the chain that some object refers to, and what the walk found there. */
struct place_mark {
    uint64_t slot;
    bool reached;
    bool joined; /* hash and index are known */
    struct chain_floor place;
    uint64_t time_ms;
    int64_t revision, compacted;
    bool knows_entry, knows_compacted; /* the entry before the place was read */
};

struct verify {
    const struct verify_options *options;
    struct verify_result *result;
    struct task *task; /* the caller's */
    struct mutex lock; /* protects result->objects and bytes */

    struct cluster_object cluster;
    struct manifest_object manifest; /* the one that is judged */
    struct manifest_object now;      /* the newest one that was read */
    struct lock_object leader;
    struct listing listing;
    bool has_branches; /* or is one */
    bool has_aside;    /* history that a lost object has cut off */
    bool is_empty;     /* the store has no object at all */
    bool is_large;     /* and has its team's leave to go on */

    struct kept *kept; /* as in manifest.checkpoint */
    struct known_run *run;
    size_t n_runs, run_capacity;
    struct hash_table runs, files; /* the names that a kept checkpoint refers to */

    struct place_mark *mark; /* ascending by slot, each once */
    size_t n_marks;
    bool log_is_good;        /* no part of the chain was missing or wrong */
    struct chain_floor tail; /* where it ends */
};

void verify_bad(struct verify *v, const char *object, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
void verify_note(struct verify *v, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
void verify_phase(struct verify *v, const char *phase);
/*
 * Reads the manifest again into v->now.  If it is damaged, v->now keeps the one before.
 */
t4_status verify_look_again(struct verify *v, struct error *error);

/* --- fetch.c ------------------------------------------------------------------------ */

/*
 * Reads a whole object and tries a few times.  OK, NOTFOUND and CORRUPT (longer than
 * limit) are answers.  Any other status means that the store cannot be read.
 */
t4_status fetch_object(struct verify *v, const char *key, size_t limit,
                       struct buffer *out, struct error *error);

/* One object of many. */
struct fetched {
    size_t i;
    char key[KEY_BYTES];
    size_t limit;
    uint64_t bytes; /* as expected */
    struct buffer object;
    t4_status status; /* of fetch_object(), then of look() */
    struct error error;
};

/* Objects 0 to n - 1, fetched by options.parallel threads. */
struct fetch_plan {
    size_t n;
    const char *phase; /* for the progress */
    void *arg;
    /* Sets key, limit and bytes of f->i; any thread. */
    void (*name)(void *arg, struct fetched *f);
    /* After a fetch that worked; any thread; or NULL. */
    void (*look)(void *arg, struct fetched *f);
    /* In order, one at a time.  Any status but OK ends fetch_all(). */
    t4_status (*take)(void *arg, struct fetched *f, struct error *error);
};
t4_status fetch_all(struct verify *v, const struct fetch_plan *plan, struct error *error);
/* Begins to fetch the small, unchecked objects of the checkpoints between these indexes. */
void fetch_ahead(struct verify *v, uint64_t after, uint64_t last);
void listed_key(char key[KEY_BYTES], const struct listed *o);

t4_status fetch_listing(struct verify *v, struct error *error);
/* Lists the archives again: there may be new ones by now. */
t4_status fetch_archives(struct verify *v, struct listing *out, struct error *error);
uint64_t listing_slot_bytes(const struct listing *l, uint64_t slot); /* 0: not listed */
void listing_free(struct listing *l);

/* --- checkpoints.c, run_check.c ----------------------------------------------------- */

t4_status check_checkpoints(struct verify *v, struct error *error);
/*
 * Does the newest manifest still list checkpoint number i?  If not, a note says that it
 * was retired.
 */
t4_status still_listed(struct verify *v, uint32_t i, bool *listed, struct error *error);
/*
 * Checks a run of kept checkpoint i, or recalls the result.  *out is an index of v->run.
 */
t4_status check_run(struct verify *v, uint32_t i, const struct checkpoint_run *name,
                    size_t *out, struct error *error);

/* --- chain.c ------------------------------------------------------------------------ */

typedef t4_status chain_entry_fn(void *arg, const struct entry *e, struct t4_slice bytes,
                                 struct error *error);

/* A walk along the chain. */
struct walk {
    struct verify *v;
    /* Report nothing; the first error ends the walk with CORRUPT. */
    bool quiet;
    bool counts;  /* into the result */
    uint64_t end; /* the walk ends before this slot */
    /* next_slot: the next one; the rest: what was accepted before it. */
    struct chain_floor at;
    bool joined; /* hash and index of `at` are known */
    bool has_entry;
    uint64_t first_index; /* of the first entry that was accepted */
    uint64_t time_ms, entry_term;
    uint32_t data_format; /* the highest that an entry needs */
    int64_t revision, compacted;
    bool knows_compacted;
    bool failed; /* an error was found */
    chain_entry_fn *fn;
    void *arg;
    struct buffer raw;
    struct place_mark *mark; /* the walk fills them when it passes */
    size_t n_marks, next_mark;
};

void walk_free(struct walk *w);
void walk_pass_marks(struct walk *w);
/* Skips the next index if a listed restore has taken it. */
void walk_pass_restore(struct walk *w); /* at each new place */
/* Reports the error, or returns CORRUPT if the walk is quiet. */
t4_status walk_wrong(struct walk *w, const char *key, struct error *error,
                     const char *format, ...) __attribute__((format(printf, 4, 5)));
/*
 * Takes the object of slot at.next_slot.  `key` names it in messages.  *accepted: it is a
 * data segment.
 */
t4_status walk_object(struct walk *w, const char *key, struct t4_slice object,
                      bool *accepted, struct error *error);
/* Passes over a slot, because an archive says so. */
void walk_skip(struct walk *w, uint64_t term);

/* --- log_walk.c, log_check.c -------------------------------------------------------- */

/* A slot of an archive whose raw object is, or must be, in the store, too. */
struct held {
    struct archive_slot slot;
    uint64_t first, last; /* of the archive */
};

/* What an object says about a place in the chain. */
struct claim {
    struct chain_floor place;
    char key[CHECKPOINT_KEY_BYTES];
    const struct checkpoint_object *checkpoint; /* or NULL */
};

struct log_walk {
    struct walk walk;
    struct listing newer; /* the archives, listed again; or none */
    uint64_t hole;        /* a free slot on the way; UINT64_MAX: none */
    uint64_t behind;      /* fences after it, and what may be in flight */
    /* The walk has reported that slots below this one cannot be read. */
    uint64_t told;
    size_t *chosen; /* what to fetch: indexes of the listing */
    /* These are for checks of the archives themselves; only if the walk is not quiet. */
    struct held *held;
    size_t n_held, held_capacity;
    struct claim *claim;
    size_t n_claims, claim_capacity;
};

/* Notes a claim, to be compared with what the walk finds at that place. */
void log_claim(struct log_walk *l, const struct chain_floor *place, const char *key,
               const struct checkpoint_object *checkpoint);
/* *at (may be NULL): the first listed slot that is not below `slot`. */
bool listing_has_slot(const struct listing *l, uint64_t slot, size_t *at);
/* Walks from the current place to the end. */
t4_status log_walk_go(struct log_walk *l, struct error *error);
void log_walk_free(struct log_walk *l);

t4_status check_log(struct verify *v, struct error *error);
/*
 * Reads the entries between two places.  CORRUPT: the log cannot be read; NOTFOUND: the
 * leader removed it properly meanwhile.
 */
t4_status read_log(struct verify *v, const struct chain_floor *from,
                   const struct chain_floor *to, chain_entry_fn *fn, void *arg,
                   struct error *error);

/* --- replay.c, spill.c -------------------------------------------------------------- */

t4_status check_deep(struct verify *v, struct error *error);

struct spill;
/* Tests the folder for temporary files first, before the work of hours is in vain. */
t4_status spill_check(const struct verify *v, struct error *error);
struct spill *spill_new(struct verify *v);
void spill_free(struct spill *s);
t4_status spill_entry(void *arg, const struct entry *e, struct t4_slice bytes,
                      struct error *error); /* arg: struct spill */
/* After the last entry: all records, in order. */
struct sst_source spill_source(struct spill *s);

/*
 * The files of a run as a source of records, with one file in memory at a time.
 * load: puts the bytes of file i into *object; NOTFOUND: there are no more.
 */
struct file_walk {
    t4_status (*load)(void *arg, size_t i, struct buffer *object, struct error *error);
    void *arg;
    size_t next;
    struct buffer object;
    struct sst *sst;
    struct sst_cursor cursor;
};
struct sst_source file_walk_source(struct file_walk *w);
void file_walk_close(struct file_walk *w);

#endif
