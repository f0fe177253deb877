/*
 * counts_int.h - compares the counts in run indexes with the records.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef VERIFY_COUNTS_INT_H
#define VERIFY_COUNTS_INT_H

#include "format/objects.h"
#include "format/sst/sst.h"

/* Of a checkpoint: the files and the system records of each run, and the log. */
#define SOURCES_MAX (2 * CHECKPOINT_RUNS_MAX + 1)

/* Start with zeros, and free `last`. */
struct file_count {
    uint64_t keys, live;
    struct buffer last;
};

void file_count_add(struct file_count *c, struct t4_slice key, struct t4_slice value);

/* Set the first two members, and free `last`. */
struct existence_check {
    struct sst_merge *merge;
    const struct run_index *const
        *run;                   /* for each source: its run if it gives the files */
    uint64_t wrong;             /* the result: the number of wrong bits */
    uint64_t keys[SOURCES_MAX]; /* that each source has given */
    struct buffer last;
    size_t source;         /* of the last record */
    bool has_claim, claim; /* the oldest run so far says that the key existed before it */
};

/* Passes the merge's records on. */
struct sst_source existence_check_source(struct existence_check *c);

#endif
