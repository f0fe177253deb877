/*
 * bolt.h - files of bbolt, the embedded database in which etcd keeps its state: one file
 * of pages, with named buckets of sorted keys.
 *
 * This only does what snapshots need: it writes a file from beginning to end from sorted
 * records, and reads one from beginning to end, both in bounded memory.  Nothing here
 * knows what etcd stores in it.  Format: see the top of writer.c, and layout.h for the
 * bytes of a page.
 *
 * A writer or reader belongs to one thread at a time.  The env_file belongs to the
 * caller.
 *
 * Errors: CORRUPT names page and bucket.  INVALID: the caller broke the contract or, when
 * opening, the file is of another kind.  Others come from env.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BOLT_BOLT_H
#define BOLT_BOLT_H

#include "base/bounds.h"
#include "base/buffer.h"
#include "base/env/env.h"

#define BOLT_NAME_MAX 255 /* bytes of a bucket's name */
#define BOLT_KEY_MAX 32768u

/* --- writing (writer.c) ------------------------------------------------------------- */

struct bolt_writer;

/* Writes into an empty file, in pages of 4 KiB. */
struct bolt_writer *bolt_writer_new(struct env *env, struct env_file *file);
void bolt_writer_free(struct bolt_writer *w); /* NULL is allowed */
/*
 * Starts a bucket for the following records.  Names may come in any order, but only once.
 */
t4_status bolt_writer_bucket(struct bolt_writer *w, struct t4_slice name,
                             struct error *error);
/*
 * Adds a record.  Keys must ascend within a bucket, and have 1 to BOLT_KEY_MAX bytes.
 * Copies all.
 */
t4_status bolt_writer_put(struct bolt_writer *w, struct t4_slice key,
                          struct t4_slice value, struct error *error);
/*
 * Completes the file, but does not sync it.  *size: its bytes.  After this, only free the
 * writer.
 */
t4_status bolt_writer_finish(struct bolt_writer *w, uint64_t *size, struct error *error);

/* --- reading (reader.c) ------------------------------------------------------------- */

struct bolt_reader;

/*
 * Opens the first `size` bytes of a file, as of its newest valid transaction.  INVALID:
 * it is not such a file, has another version, or was written by a machine with another
 * byte order.
 */
t4_status bolt_reader_open(struct env *env, struct env_file *file, uint64_t size,
                           struct bolt_reader **out, struct error *error);
void bolt_reader_close(struct bolt_reader *r);           /* NULL is allowed */
uint64_t bolt_reader_bytes(const struct bolt_reader *r); /* up to the last used page */

/*
 * Goes to the first record of a bucket; NULL means the list of buckets.  NOTFOUND: the
 * bucket does not exist.
 */
t4_status bolt_reader_bucket(struct bolt_reader *r, const char *name,
                             struct error *error);
/*
 * Returns the next record.  Keys ascend, and each page is read at most once, whatever the
 * file says.  NOTFOUND at the end.  Key and value are valid until the next call.  In the
 * list of buckets, the key is the name, and the value means nothing to you.
 */
t4_status bolt_reader_next(struct bolt_reader *r, struct t4_slice *key,
                           struct t4_slice *value, struct error *error);

#endif
