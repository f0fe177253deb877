/*
 * snapshot.h - the whole state of the database: its history in the order of revisions,
 * etcd's hash of it, and etcd's snapshot files, written and read.
 *
 * The storage engine sorts versions by key, but etcd hashes and saves them by revision.
 * A *history* converts between the two: it reads the engine once, in slices, and sorts on
 * disk.  Everything here takes long.  So it runs on its own thread, holds nothing that a
 * write waits for, and calls stop() all the time.
 *
 * Content of a snapshot file: sql-like-docs/internals/formats.md.
 *
 * A history or file belongs to one thread at a time.  Errors: CANCELLED: stop() returned
 * true; those of env, which name the folder; others as documented.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SNAPSHOT_SNAPSHOT_H
#define SNAPSHOT_SNAPSHOT_H

#include "data/accounts/accounts.h"
#include "data/mvcc/mvcc.h"
#include "format/wire/encode.h"

/* --- the order of revisions (revisions.c) ------------------------------------------- */

struct revisions_options {
    struct env *env;
    const char *dir; /* for temporary files; belongs to the caller */
    struct mvcc *mvcc;
    size_t memory;  /* how much to sort at a time; 0: the default of data/sort/sort.h */
    uint32_t slice; /* keys and versions to read with one reader; 0: 4,096 */
    bool holds;     /* later compactions wait for the reading; see mvcc_hold_history() */
    bool (*stop)(void *arg);
    void *arg;
};

struct revisions;

/*
 * Reads all versions of user keys up to `revision` (which must be published) that no
 * compaction has removed yet.  Each slice has its own reader, so nothing of the engine is
 * held in between.  PRECONDITION: there was a compaction above `revision`, before the call
 * or, unless it `holds`, during it; start again with a newer one.  CORRUPT, IO: from the engine.
 */
t4_status revisions_open(const struct revisions_options *options, int64_t revision,
                         struct revisions **out, struct error *error);
void revisions_free(struct revisions *h); /* NULL is allowed */
int64_t revisions_revision(const struct revisions *h);
/* The compacted revision when the last version was read, at most the history's; -1: never. */
int64_t revisions_compacted(const struct revisions *h);
/* With `holds`: true if it found another number of keys than the stored counts give. */
bool revisions_contradict_counts(const struct revisions *h);

struct revisions_record {
    struct key_value kv; /* a tombstone has only key and mod_revision; borrowed */
    uint32_t sub;
    bool tombstone;
    bool is_by_trigger; /* VERSION_BY_TRIGGER */
    /* Revision of the key's next version, if that is in the history; 0: there is none. */
    int64_t superseded;
};
/*
 * Returns the next version in the order (revision, sub).  Leaves out those that etcd
 * would not have any more: versions superseded at or below the compacted revision, and
 * tombstones below it.  NOTFOUND at the end.  Valid until the next call.
 */
t4_status revisions_next(struct revisions *h, struct revisions_record *r,
                         struct error *error);

/*
 * Encodes the record like etcd: a key of 17 bytes (18 for a tombstone), and an
 * mvccpb.KeyValue.
 */
void revisions_etcd_record(const struct revisions_record *r, struct buffer *key,
                           struct buffer *value);

/* Computes the HashKV of etcd 3.6 at the history's revision.  Reads the whole history. */
t4_status revisions_hash(struct revisions *h, uint32_t *hash, struct error *error);
uint32_t revisions_hash_of_none(void); /* the hash of a history without versions */

/* --- snapshots (save.c) ------------------------------------------------------------- */

struct lease_record {
    int64_t id, ttl, remaining; /* seconds */
};

/* Facts in a snapshot besides the history. */
struct snapshot_facts {
    uint64_t member_id, index, term;
    /* Of the member; lists are comma-separated. */
    const char *name, *peer_url, *client_urls;
    const struct lease_record *lease; /* sorted by id as an unsigned number */
    size_t n_leases;
    const struct accounts *accounts;
    const struct catalog *catalog; /* may be NULL */
};

/*
 * Writes a snapshot as a bbolt file, into a temporary file without a name.  The caller
 * closes it.
 */
[[nodiscard]] t4_status snapshot_write(struct env *env, const char *dir,
                                       struct revisions *h,
                                       const struct snapshot_facts *facts,
                                       struct env_file **out, uint64_t *size,
                                       struct error *error);
/* CRC-32C of the same, without trigger marks and facts that differ between etcd's members. */
t4_status snapshot_hash(struct revisions *h, const struct snapshot_facts *facts,
                        uint32_t *hash, struct error *error);

#endif
