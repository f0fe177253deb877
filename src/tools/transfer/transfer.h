/*
 * transfer.h - reads a database in one format and writes it in another.
 *
 * Call transfer_open(), transfer_read(), one writer, and transfer_close(), on one thread.
 * The same source and options always give the same bytes, which resuming depends on.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef TRANSFER_TRANSFER_H
#define TRANSFER_TRANSFER_H

#include <stdio.h>

#include "data/snapshot/content.h"
#include "plugin/object/object.h"

struct transfer_place {
    const char *path;           /* a file, a folder or "-" */
    struct object_store *store; /* instead of the path; belongs to the caller */
};

struct transfer_filter {
    const char *prefix; /* NULL: all keys */
    bool no_history, no_users;
};

struct transfer_options {
    struct transfer_place source;
    struct transfer_filter filter;
    bool skip_hash_check; /* of a snapshot */
    const char *work_dir; /* for sorting, and for what a later attempt reuses */
    /* `step` is a literal.  `all` is 0 if it is unknown.  May be NULL. */
    void (*progress)(void *arg, const char *step, uint64_t done, uint64_t all);
    void *arg;

    /* Only for a bucket of the Go implementation. */
    struct transfer_place ancestor;
    const char *key_file;
    bool live; /* the bucket may change while it is read */
    uint64_t timeout_ns;
};

enum omission {
#define OMISSION(symbol, name, text) OMIT_##symbol,
#include "tools/transfer/omissions.tbl"
#undef OMISSION
    OMISSIONS
};

struct transfer {
    struct transfer_options options; /* the caller sets these, and zeros the rest */
    struct snapshot_content content;
    uint64_t omitted[OMISSIONS];
    uint64_t reused; /* downloads or written versions from an earlier attempt */
    /* One of these is the source, unless the caller fills the draft itself (draft.h). */
    struct snapshot_file *snapshot;
    struct go_bucket *bucket;
    FILE *lines;
    struct draft *draft; /* NULL: the content comes straight from the snapshot */
};

/* Recognizes the source.  Errors of these two do not name it. */
t4_status transfer_open(struct transfer *t, struct error *error);
/* Reads and checks all of it, and sets t->content and t->omitted. */
t4_status transfer_read(struct transfer *t, struct error *error);
void transfer_close(struct transfer *t);

/* Both writers sync the file. */
t4_status transfer_write_snapshot(struct transfer *t, const char *path,
                                  struct error *error);
/*
 * NULL is the standard output.  It continues a file that an earlier attempt began, so the
 * caller must empty work_dir if the content may have changed.
 */
t4_status transfer_write_ndjson(struct transfer *t, const char *path,
                                struct error *error);

#endif
