/*
 * past_int.h - shared by the files of past.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef PAST_PAST_INT_H
#define PAST_PAST_INT_H

#include "data/past/past.h"
#include "data/sort/sort.h"
#include "plugin/object/graft.h"

struct past_run {
    struct past_run *next;
    uint32_t references;
    uint8_t sha256[SHA256_BYTES];
    struct run_index index;
    size_t held;
};

struct past_file {
    struct past_file *next;
    uint32_t references;
    struct past *past;
    struct past_database database;
    struct past_run *run;
    uint64_t checkpoint; /* of the view that opened it */
    size_t which;        /* in the run */
    char key[SST_KEY_BYTES];
    struct sst *sst;
    struct buffer tail, block, whole; /* what was fetched; each may be empty */
    uint64_t block_offset;
    uint32_t single_blocks; /* that may still be fetched one by one */
    size_t held;
};

/* A position in one run, or in the sorted changes of the log. */
struct layer {
    struct past_run *run; /* NULL: the log */
    bool *shared;         /* for each file: the other view of a diff has it too */
    size_t candidate;     /* files before this one have no further candidate */
    size_t which;         /* the open file */
    struct past_file *file;
    struct sst_cursor cursor;
    bool has_record, ended; /* ended: the log or the open file */
    struct t4_slice ikey;
    struct version version;
    struct buffer scratch;
    size_t held; /* by the cursor, or by the sort */
};

struct past_view {
    struct past *past;
    struct past_database database;
    t4_moment moment;
    uint64_t checkpoint; /* for history_doubt_damage() */
    int64_t since;
    int64_t compacted; /* the view has every version after this revision */
    uint64_t stamp;    /* newer versions are invisible */
    bool is_single_key, is_for_lookups;
    struct buffer lo, hi; /* internal keys; lo advances with the view */
    struct selection *selection;
    struct sort *changes;
    uint64_t sorted_bytes;                       /* that went into it */
    struct sst_sorter scratch;                   /* for history_sort_entry() */
    struct layer layer[1 + CHECKPOINT_RUNS_MAX]; /* newest first */
    uint32_t n_layers;

    /* The current key, and the position among its versions. */
    struct buffer ikey, encoded;
    uint32_t current_layer;
    uint64_t below;
};

/* memory.c.  Is there room for memory that only saves requests to the store? */
bool past_can_spare(const struct past *p, uint64_t bytes);
/* Refuses a graft that needs too much of something, such as "memory". */
t4_status past_refuse_graft(const char *what, struct error *error);

/* files.c */
void past_run_prefetch(struct past_view *v, const struct checkpoint_run *name);
t4_status past_run_open(struct past_view *v, const struct checkpoint_run *name,
                        struct past_run **out, struct error *error);
void past_run_close(struct past *p, struct past_run *run); /* NULL is allowed */
/* `whole`: the caller will read most of it.  Close it even after a failure. */
t4_status past_file_open(struct past_view *v, struct past_run *run, size_t which,
                         bool whole, struct past_file **out, struct error *error);
void past_file_close(struct past_file *f); /* NULL is allowed */

/* walk.c */
/* Lowers *key to the view's next key outside shared files.  An empty *key is no bound. */
t4_status past_candidate(struct past_view *v, struct buffer *key, struct error *error);
/* If the key is not selected, moves on to where the next selected one can be. */
bool past_skip(struct past_view *v, struct t4_slice key);
/* After past_get(): the next older version.  At the end, its mod_revision is 0. */
t4_status past_older(struct past_view *v, t4_kv *out, struct error *error);

/* open.c: the revision of the newest restore at or below `revision`, or 0. */
int64_t past_last_restore(const struct past_database *d, int64_t revision);

#endif
