/*
 * store.h - shared by the files of the LMDB plugin.
 *
 *   lmdb.c    descriptor, options, open and close, stats
 *   write.c   transactions, long keys on the way in
 *   read.c    snapshots, get, iterators
 *   skips.c   a cache for seeks that skip a prefix
 *   readers.c the table of readers, and readers in other processes
 *   copy.c    defragmentation: a second file that replaces the first
 *
 * Format of dir/data.mdb (README.md explains it).  One LMDB environment has three
 * databases:
 *   keys    <key of 1 to 480 bytes>                      -> value
 *           <first 480 bytes of a longer key> 00         -> layer id, u64 little endian
 *   layers  <layer id, u64 big endian> <1 to 480 bytes>  -> value
 *           <layer id> <next 480 bytes of a longer rest> 00 -> layer id
 *   state   "state" -> struct state, little endian, STATE_SIZE bytes
 *
 * Invariants:
 *  (1) a record of 481 bytes after the id is a link; a shorter one ends a key
 *  (2) exactly one link leads to each layer, and no layer is empty
 *  (3) layer ids are never reused
 *  (4) each transaction that changes anything writes `state`
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef LMDB_STORE_H
#define LMDB_STORE_H

#include <lmdb.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <string.h>

#include "t4_plugin.h"

#define CHUNK 480             /* bytes of a key in one record */
#define ID_SIZE 8             /* size of a layer id */
#define LINK_SIZE (CHUNK + 1) /* without the id */
#define RECORD_KEY (ID_SIZE + LINK_SIZE)
#define MAX_KEY 65536
#define MAX_READERS 4096                /* 64 bytes each in LMDB's table */
#define MAX_DEPTH (MAX_KEY / CHUNK + 1) /* layers above a key's last record */

#define STATE_KEY "state"
#define STATE_FORMAT 1
#define STATE_SIZE 32

struct state {
    uint64_t format;
    uint64_t flushed;
    uint64_t next_layer; /* the first unused id */
    uint64_t layers;     /* number of layers, and so of links */
};

struct store { /* the plugin's state, which load() returns */
    const struct t4_host *host;
    uint64_t map_size;
    uint64_t copy_step; /* how much one step of a defragmentation copies */
    bool network_disk;  /* may a new file be on a network file system? */
};

/*
 * An open file: the current one, an old one that snapshots still read, or an unfinished
 * copy.
 */
struct environment {
    MDB_env *env;                /* [const] */
    MDB_dbi keys, layers, state; /* [const] */
    /* [writer] a snapshot that protects readers in other processes. */
    MDB_txn *guard;
    /* [lock] one for the engine, and one for each snapshot, even if it is idle. */
    unsigned references;
    _Atomic bool skips_borrowed;
    struct skips *skips; /* [its borrower] NULL until it is needed */
};

struct copy; /* a defragmentation in progress */

struct t4_engine {
    const struct store *store; /* [const] */
    char *dir;                 /* [const] */
    int lock_fd; /* [const] once open; -1: LMDB uses lock.mdb, see readers.c */
    pthread_mutex_t lock;
    struct environment *current; /* [lock] changed by the writer */
    struct t4_snap *idle;        /* [lock] ended snapshots of `current`, for reuse */
    unsigned n_idle;             /* [lock] */
    struct state committed;      /* [writer] after the last commit */
    struct copy *copy;           /* [writer] NULL: no defragmentation */
    _Atomic uint64_t flushed;    /* committed.flushed, for any thread */
};

/* A write transaction. */
struct writer {
    struct environment *environment;
    MDB_txn *txn;
    MDB_cursor *keys; /* kept, because sorted operations often hit the page where it is */
    MDB_cursor *layers;
    struct state state;
    unsigned append; /* MDB_APPEND: keys come in order, after all existing ones */
};

/* The key of a record at level 0 (`keys`) or below (`layers`). */
struct record {
    uint8_t bytes[RECORD_KEY];
    MDB_val key;
};

/*
 * Sets the record's key for `part`, the bytes of a key from this level on.  Returns true
 * for a link.
 */
static inline bool
record_set(struct record *r, unsigned level, uint64_t layer, const uint8_t *part,
           size_t len)
{
    bool link = len > CHUNK;
    size_t n = link ? CHUNK : len;
    uint8_t *p = r->bytes;

    if (level == 0 && !link) { /* use the caller's bytes: there is nothing to copy */
        r->key = (MDB_val){len, (void *)(uintptr_t)part};
        return false;
    }
    if (level > 0)
        for (int i = 0; i < ID_SIZE; i++)
            *p++ = (uint8_t)(layer >> (8 * (ID_SIZE - 1 - i)));
    memcpy(p, part, n);
    p += n;
    if (link)
        *p++ = 0;
    r->key = (MDB_val){(size_t)(p - r->bytes), r->bytes};
    return link;
}

static inline uint64_t
load_u64(const uint8_t *p)
{
    uint64_t v = 0;

    for (int i = 7; i >= 0; i--)
        v = v << 8 | p[i];
    return v;
}

static inline void
store_u64(uint8_t *p, uint64_t v)
{
    for (int i = 0; i < 8; i++)
        p[i] = (uint8_t)(v >> (8 * i));
}

/*
 * After a search in layer `layer`: does the record that was found belong to that layer?
 */
static inline bool
record_in_layer(const MDB_val *key, uint64_t layer)
{
    const uint8_t *p = key->mv_data;
    uint64_t id = 0;

    if (key->mv_size <= ID_SIZE)
        return false;
    for (int i = 0; i < ID_SIZE; i++)
        id = id << 8 | p[i];
    return id == layer;
}

/* Converts an error number of LMDB or the system to a status. */
t4_status store_status(int rc);
/*
 * The same, with a report: what was attempted (in `environment`, which may be NULL), why
 * it failed, what to do.
 */
t4_status store_fail(const struct t4_engine *e, const struct environment *environment,
                     struct t4_call *call, int rc, const char *what);

/*
 * Opens the file and its tables, and creates them if needed; *out is NULL on failure.
 * name NULL: opens data.mdb for reading while a server may run.
 */
int environment_open(struct t4_engine *e, const char *name, struct environment **out,
                     struct state *state);
void environment_close(const struct store *store, struct environment *environment);
/* Returns the current environment with a new reference. */
struct environment *environment_hold(struct t4_engine *e);
/* Releases a reference; the last one closes the environment. */
void environment_release(struct t4_engine *e, struct environment *environment);
/*
 * Returns the size of the file, how much of it is in use, and the number of the host's
 * records.
 */
int environment_stats(struct environment *environment, uint64_t *file, uint64_t *in_use,
                      uint64_t *records);
/* The part of opening that belongs to LMDB: readers.c. */
int environment_open_file(struct t4_engine *e, const char *name, MDB_env *env);
int environment_open_reading(struct t4_engine *e, MDB_env *env);
/* Takes lock.mdb, unless LMDB needs it.  Call readers_end() also after a failure. */
int readers_begin(struct t4_engine *e);
void readers_end(struct t4_engine *e);
/* Call it before each transaction: it protects readers in other processes. */
int readers_mind(struct t4_engine *e);
/* Makes a folder's entries durable. */
int sync_folder(const char *path);

/* Reads the state record.  MDB_NOTFOUND: the environment is new. */
int state_load(const struct environment *environment, MDB_txn *txn, struct state *out);
int state_save(const struct environment *environment, MDB_txn *txn,
               const struct state *s);

/*
 * Begin, operations, commit; call writer_abort() after any failure except that of a
 * commit.
 */
int writer_begin(struct writer *w, struct environment *environment,
                 const struct state *state);
int writer_put(struct writer *w, struct t4_slice key, struct t4_slice value);
int writer_delete(struct writer *w, struct t4_slice key);
int writer_commit(struct writer *w);
void writer_abort(struct writer *w);

/* Removes what a crash has left of a copy. */
int copy_clean(const char *dir);
/* Repeats operations that were just committed in the part that is already copied. */
void copy_follow(struct t4_engine *e, const struct t4_op *ops, size_t n);
void copy_drop(struct t4_engine *e);
t4_status store_defragment(struct t4_engine *e, struct t4_call *call, int32_t *more);

t4_status store_write(struct t4_engine *e, struct t4_call *call, const struct t4_op *ops,
                      size_t n, uint64_t flushed);

/* Returns NULL if the table is in use, the snapshot is old, or memory is short. */
struct skips *skips_borrow(const struct t4_host *host, struct environment *environment,
                           size_t txn_id);
void skips_return(struct environment *environment);
/* The record that a seek has found. */
struct landing {
    const void *place; /* of its key in the map, which identifies it */
    struct t4_slice key, value;
};
/* The seek starts at the place `from`, and skips a prefix of that key.  NULL: unknown. */
const struct landing *skips_find(struct skips *s, const void *from, size_t prefix);
/* The key must be in the map.  Does nothing if the table is full. */
void skips_add(struct skips *s, const void *from, size_t prefix, struct t4_slice key,
               struct t4_slice value);

t4_status store_snap(struct t4_engine *e, struct t4_snap **out);
void store_snap_end(struct t4_snap *s);
/* Frees idle snapshots: a list that was taken off the engine. */
void store_snaps_close(struct t4_snap *idle);
t4_status store_get(struct t4_snap *s, struct t4_slice key, struct t4_slice *value);
t4_status store_iter(struct t4_snap *s, struct t4_iter **out);
void store_iter_end(struct t4_iter *it);
t4_status store_seek(struct t4_iter *it, struct t4_slice key, struct t4_slice *out_key,
                     struct t4_slice *out_value);
t4_status store_next(struct t4_iter *it, struct t4_slice *key, struct t4_slice *value);
t4_status store_prev(struct t4_iter *it, struct t4_slice *key, struct t4_slice *value);

#endif
