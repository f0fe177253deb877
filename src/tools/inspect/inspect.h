/*
 * inspect.h - shows people what a data directory holds: keys, their history, differences.
 *
 * A server may have the directory open.  Inspecting writes nothing, takes none of the
 * server's locks, and never makes the server wait: it reads the engine through a snapshot
 * of its own process, and then the newer part of the log from its files.  So it shows the
 * state at one moment during the call of inspection_open().  While an inspection is open,
 * the engine cannot reuse pages of older versions, and its file may grow.
 *
 * The newest entries of a log are not always committed.  With an object store and
 * synchronous upload, a server may still find that others have continued without them.
 * Inspecting shows them, and inspection_facts says where they begin.
 *
 * Memory: the part of the log that the engine does not hold yet
 * (inspection_options.log_bytes); nothing grows with the database.  Threads: one.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef INSPECT_INSPECT_H
#define INSPECT_INSPECT_H

#include "base/env/env.h"
#include "format/entry.h"
#include "include/t4_plugin.h"
#include "node/node.h"

struct inspection;

struct inspection_options {
    struct env *env;
    const char *data_dir;
    const struct t4_engine_ops *engine_ops; /* of the plugin; NULL: the memory engine */
    void *engine_plugin;
    const char *engine_name;
    const char *engine_folder; /* in data_dir; NULL: the one in use */
    uint64_t log_bytes;        /* largest part of the log to hold in memory; 0: 1 GiB */
    bool ignores_engine; /* read only the log, which must begin with the first entry */
    uint64_t last_index; /* ignore the log after it, and any damage there; 0: none */
};

struct inspection_facts {
    struct node_directory_view directory;
    uint64_t index, flushed; /* newest entry; newest one in the engine */
    uint64_t term, generation;
    int64_t revision, compacted; /* compacted -1: never */
    uint64_t log_segments, log_bytes;
    uint64_t uncommitted_from; /* first entry that may not be committed; 0: none */
    struct t4_engine_stats engine;
    /* The engine lacks parts of a checkpoint: there are only facts. */
    bool hydrating;
    int64_t checkpoint_revision;
    uint64_t units, units_done;
};

/*
 * Errors: NOTFOUND (no such directory, not a directory of t4, no engine in it),
 * UNSUPPORTED (the engine cannot be read this way), CORRUPT (what, and where), NOSPACE
 * (log_bytes), DENIED, IO.
 */
t4_status inspection_open(const struct inspection_options *options,
                          struct inspection **out, struct error *error);
void inspection_close(struct inspection *i);
const struct inspection_facts *inspection_facts(const struct inspection *i);
struct mvcc_reader *inspection_reader(struct inspection *i);

/* --- questions that both a directory and a server can answer ------------------------ */

/* One version of a key.  Only valid during a call. */
struct inspected_version {
    struct t4_slice key, value;
    int64_t revision, create_revision, version, lease;
    bool deleted;
    /* The versions just before this one that a scan has left out, and the oldest of them. */
    uint64_t skipped;
    int64_t first_skipped;
};

/* The net effect of all changes of a key between two revisions. */
enum change_kind {
    CHANGE_CREATED,
    CHANGE_DELETED,
    CHANGE_UPDATED,
    CHANGE_RECREATED,           /* deleted, then created again */
    CHANGE_CREATED_AND_DELETED, /* it did not exist before, and does not exist now */
};
struct inspected_change {
    struct t4_slice key;
    int64_t first, last; /* revisions */
    uint64_t operations;
    bool was, is;                    /* did it exist at the beginning, at the end? */
    int64_t was_created, is_created; /* create revisions at those two moments */
    struct t4_slice before, after;
};
enum change_kind change_kind(const struct inspected_change *c);
const char *change_kind_name(enum change_kind k);

/* Receive one item; return false to stop. */
typedef bool inspect_version_fn(void *arg, const struct inspected_version *v);
typedef bool inspect_change_fn(void *arg, const struct inspected_change *c);

/*
 * Visits the user keys in [lo, hi) in order; an empty `hi` is unbounded.  For each, it gives
 * the versions in (from, to], newest first, and then the one that was valid at `from`, unless
 * that is a deletion.  Suppose that a key was put at 3, 5 and 9, and deleted at 7:
 *
 *   its state at 6      from 6, to 6     gives 5
 *   its history         from 0, to 9     gives 9, 7, 5, 3
 *   a diff of 4 and 8   from 4, to 8     gives 7, 5, 3
 */
struct version_scan {
    struct t4_slice lo, hi;
    int64_t from, to;
    bool only_changed; /* leave out the keys without a version after `from` */
    uint64_t most;     /* of a key's versions after `from` are needed; 0: all */
    inspect_version_fn *give;
    bool (*end_key)(void *arg); /* may be NULL; a key's versions stay valid until then */
    void *arg;
};

/* UNAVAILABLE: the disk is being filled from a checkpoint. */
t4_status inspection_scan(struct inspection *i, const struct version_scan *q,
                          struct error *error);

/* --- the log in an object store ----------------------------------------------------- */

struct stored_log {
    struct env *env;
    struct object_store *store;
    uint64_t cluster_id; /* that the store must have; 0: any */
    /* Entries before this index, or before this revision, may be skipped. */
    uint64_t from_index;
    int64_t from_revision;
    /* Unless NULL, gets the index of the newest change, even if only a checkpoint has it. */
    uint64_t *last_index;
};
/* Passes the entries to `take` in order, until it returns CANCELLED.  Takes no lock. */
t4_status stored_log_read(const struct stored_log *s, wal_replay_fn *take, void *arg,
                          struct error *error);

/* --- who wrote a revision ----------------------------------------------------------- */

/* Start with zeros, name the revisions newest first, then read logs while some are missing. */
struct origins {
    struct wanted_revision *wanted;
    size_t n, capacity, missing;
};
void origins_want(struct origins *o, int64_t revision);
t4_status origins_read_directory(struct origins *o, struct env *env, const char *data_dir,
                                 struct error *error);
t4_status origins_read_store(struct origins *o, const struct stored_log *log,
                             struct error *error);
/* The head of the revision's entry, valid until origins_free().  False: no log had it. */
bool origins_get(const struct origins *o, int64_t revision, struct entry *out);
void origins_free(struct origins *o);

#endif
