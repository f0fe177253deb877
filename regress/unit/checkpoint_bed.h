/*
 * checkpoint_bed.h - for tests of checkpoints: a leader that appends entries to a store,
 * its checkpointer, and a plain model of what must be in both.
 *
 * The test runs the checkpointer's steps one by one instead of starting its thread. The
 * model keeps every entry's bytes and every version as a record. A few lines, independent
 * of the code under test, compute what a checkpoint must hold.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CHECKPOINT_BED_H
#define CHECKPOINT_BED_H

#include <stdatomic.h>

#include "data/checkpoint/checkpoint_int.h"
#include "format/entry.h"
#include "scratch.h"
#include "sst_bed.h"

/* The expected log. */
struct log_model {
    struct buffer *entry;          /* [i]: entry i + 1 */
    int64_t *revision, *compacted; /* after each entry */
    uint64_t *time_ms;
    size_t *records; /* records in `all` up to each entry */
    uint64_t n;
    size_t capacity;
    struct records all;   /* in log order */
    unsigned keys;        /* number of distinct keys written */
    size_t value_bytes;   /* values have 1 to twice this many bytes */
    bool random_values;   /* incompressible values */
    bool has_seen_counts; /* assert_store_is_whole() has compared those of several runs */
    struct buffer compared; /* the hashes of the checkpoints that it has compared */
    struct buffer key_sums; /* [i]: one byte of a checksum of all.r[i].ikey */
};

/* Appends a random entry: puts, deletes, leases, attachments or, rarely, a compaction. */
void log_model_entry(struct log_model *m, struct chance *c);
/* Appends an entry that puts one key. */
void log_model_put(struct log_model *m, const char *key, const char *value);
/* Appends an entry with this kind and these mutations. */
void log_model_add(struct log_model *m, struct entry *e, const struct mutation *mutation,
                   size_t n);
void log_model_free(struct log_model *m);
/* Returns the sorted records of the state after entry `index`. */
void log_model_state(const struct log_model *m, uint64_t index, struct records *out);

struct lead {
    struct object_store *store;
    struct objectlog_options options;
    struct objectlog *chain;
    struct log_model *model;
    uint64_t term, uploaded;
    struct checkpointer *checkpointer; /* not started */
    struct checkpointer_options check;
    char control[SCRATCH_ROOM + 64]; /* the fault plugin's control file */
    _Atomic bool removing;           /* for tests that wait for it */
};

/* The folder that holds all of this program's stores. The first call creates it. */
const char *lead_folder(void);
/* Opens the named store through the fault plugin. A NULL seed disables random faults. */
struct object_store *lead_store(const char *name, const char *seed, const char *control);
void lead_init(struct lead *l, const char *name, const char *seed,
               struct log_model *model, uint64_t incarnation);
/* Takes the term and creates a checkpointer. May fail, for example with PRECONDITION. */
t4_status lead_take(struct lead *l, struct error *error);
/* Uploads the model's entries up to `last` as one segment, and passes on the mark. */
t4_status lead_upload(struct lead *l, uint64_t last, struct error *error);
/* Runs one piece of work. */
t4_status lead_work(struct lead *l, unsigned work, struct error *error);
/* Like lead_work(), but the work must succeed. */
void lead_do(struct lead *l, unsigned work);
/* Like lead_take() and lead_upload(), but they must succeed. */
void lead_must_take(struct lead *l);
void lead_must_upload(struct lead *l, uint64_t last);
/* The manifest as the checkpointer has last read or written it. */
const struct manifest_object *lead_manifest(const struct lead *l);
/* Appends two entries, and makes a checkpoint of them. */
void lead_add_checkpoint(struct lead *l, struct chance *c);
/* Makes consecutive checkpoints, with folds and archives. Only the last two are to be kept. */
void lead_add_history(struct lead *l, struct chance *c, int checkpoints);
/* Writes the fault plugin's control file. */
void lead_control(const struct lead *l, const char *text);
void lead_free(struct lead *l);

/* Number of objects with the prefix. */
size_t count_objects(struct object_store *s, const char *prefix);
/* Appends all keys with the prefix, one per line. */
void list_objects(struct object_store *s, const char *prefix, struct buffer *out);
/* A callback for objectlog_read() that stores each index in the uint64_t at `arg`. */
t4_status note_last_entry(void *arg, uint64_t index, struct t4_slice entry,
                          const struct segment *segment, struct error *error);

/*
 * Checks that everything the manifest lists is readable and correct. The chain must be
 * readable to its end from each listed position. A read from the beginning must succeed
 * too, or be refused if the beginning is gone.
 */
void assert_store_is_whole(struct lead *l);

#endif
