/*
 * content.h - a snapshot file as records, for converting it from and to other formats.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SNAPSHOT_CONTENT_H
#define SNAPSHOT_CONTENT_H

#include "data/snapshot/restore.h"
#include "data/snapshot/snapshot.h"
#include "format/jump.h"

struct snapshot_content {
    int64_t revision, compacted; /* compacted: -1 never */
    uint64_t n_versions;
    struct snapshot_facts facts;
    /* Like revisions_next().  The versions can be read only once. */
    t4_status (*next)(void *state, struct revisions_record *r, struct error *error);
    void *state;
};

/* For qsort(): the order of facts.lease. */
int lease_record_compare(const void *a, const void *b);

/* Checks the whole file first.  *out is valid until the next call on `f`. */
t4_status snapshot_read(struct snapshot_file *f, struct snapshot_content *out,
                        struct error *error);
/* Counts the records of a bucket.  A missing bucket has none. */
t4_status snapshot_count(struct snapshot_file *f, const char *bucket, uint64_t *n,
                         struct error *error);
/* Writes a snapshot and its hash into an empty file, without syncing it.  dir: for temporary files. */
[[nodiscard]] t4_status snapshot_create(struct env *env, const char *dir,
                                        struct env_file *file,
                                        const struct snapshot_content *content,
                                        struct error *error);

#endif
