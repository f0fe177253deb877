/*
 * store.h - shared by the files of the LMDB plugin.
 *
 *   lmdb.c    descriptor, options, open and close, stats
 *   write.c   transactions, long keys on the way in
 *   packs.c   medium values, stored together
 *   clean.c   frees packs that are mostly dead
 *   journal.c changes of references that wait for their leaf; pending.c: their index
 *   read.c    snapshots, get, iterators
 *   tree.h    the verified pages below all reads; tables.c: below all writes
 *   skips.c   a cache for seeks that skip a prefix
 *   readers.c the table of readers, and readers in other processes
 *   copy.c    defragmentation: a second file that replaces the first
 *
 * Format of dir/data.mdb (README.md explains it).  One LMDB environment has these
 * databases:
 *   keys    <key of 1 to 480 bytes>                      -> value or reference
 *           <first 480 bytes of a longer key> 00         -> layer id, u64 little endian
 *   layers  <layer id, u64 big endian> <1 to 480 bytes>  -> value
 *           <layer id> <next 480 bytes of a longer rest> 00 -> layer id
 *   state   "state" -> struct state, little endian: STATE_SIZE bytes, more with a journal
 *           "seal" -> u64 transaction, checksum of the state, checksum of the journal
 *           'j' <block id, u64 big endian> -> entries of the journal (journal.h)
 *   packs   <pack id, u64 big endian> -> entries: u16 lengths of key and value, key, value
 *   usage   <pack id>                 -> u16 size of the pack, u16 bytes of live entries
 *   sparse  <grade, u8> <pack id, 7 bytes> -> nothing
 * Format 1 lacks the last three, and has no references.
 *
 * Invariants:
 *  (1) a record of 481 bytes after the id is a link; a shorter one ends a key
 *  (2) exactly one link leads to each layer, and no layer is empty
 *  (3) layer ids are never reused
 *  (4) each transaction that changes anything writes `state`
 *  (5) a value in `keys` that looks like a reference is one
 *  (6) an entry is live while its key refers to it, and every pack has a live entry
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef LMDB_STORE_H
#define LMDB_STORE_H

#include <endian.h>
#include <lmdb.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <string.h>

#include "t4_plugin.h"
#include "tree.h"

/* Orders our reads of the map.  ThreadSanitizer knows neither fences nor the map's writer. */
#ifdef __SANITIZE_THREAD__
#define MAP_FENCE(order) atomic_signal_fence(order)
#else
#define MAP_FENCE(order) atomic_thread_fence(order)
#endif

#define PATH_BYTES 4200
#define CHUNK 480             /* bytes of a key in one record */
#define ID_SIZE 8             /* size of a layer id or pack id */
#define LINK_SIZE (CHUNK + 1) /* without the id */
#define RECORD_KEY (ID_SIZE + LINK_SIZE)
#define MAX_KEY 65536
#define MAX_READERS 4096                /* 64 bytes each in LMDB's table */
#define MAX_DEPTH (MAX_KEY / CHUNK + 1) /* layers above a key's last record */

#define PACK_BYTES (65536 - 16) /* whole pages, with LMDB's header */
#define SMALL_VALUE_MAX 384     /* such a value stays in its leaf */
#define ENTRY_HEAD 4
#define REFERENCE_SIZE 16
#define REFERENCE_MAGIC "\377ref"

#define FORMAT_PLAIN 1
#define FORMAT_PACKS 2

#define STATE_KEY "state"
#define STATE_SIZE 56
#define PLAIN_STATE_SIZE 32                  /* format 1 ends after `layers` */
#define JOURNAL_STATE_SIZE (STATE_SIZE + 33) /* the position follows */

/* All zeros while there is none. */
struct journal {
    uint64_t first, next; /* its blocks have the ids from `first` to before `next` */
    uint64_t entries;     /* in all of them */
    uint64_t records;     /* how many more there are than in `keys`, modulo 2^64 */
    uint32_t checksum;    /* the sum of those of its entries */
    uint8_t sweep;        /* the number of the current one */
    size_t position_len;
    uint8_t position[CHUNK]; /* it has passed the keys below this one */
};

/* Blocks of the journal in memory.  Each has block_bytes, including the zeros at its end. */
struct blocks {
    uint8_t *bytes; /* from malloc() */
    size_t len, block_bytes, entries;
    uint64_t first; /* its id */
};

struct state {
    uint64_t format;
    uint64_t flushed;
    uint64_t next_layer; /* the first unused id */
    uint64_t layers;     /* number of layers, and so of links */
    uint64_t next_pack;  /* the first unused id */
    uint64_t live, dead; /* bytes of the entries in all packs */
    struct journal journal;
    bool is_sealed; /* false: a release without checksums wrote it */
};

struct store { /* the plugin's state, which load() returns */
    const struct t4_host *host;
    uint64_t map_size;
    uint64_t copy_step;     /* how much one step of a defragmentation copies */
    uint64_t journal_above; /* bytes of leaves */
    uint64_t lock_bytes;    /* of each file, in memory */
    bool network_disk;      /* may a new file be on a network file system? */
};

#define WITNESSES 20u /* see map_pages() */

/*
 * An open file: the current one, an old one that snapshots still read, or an unfinished
 * copy.
 */
struct environment {
    struct t4_engine *engine;        /* [const] */
    MDB_env *env;                    /* [const] */
    MDB_dbi dbi[TABLES];             /* [const] */
    bool has_packs;                  /* [const] false in format 1 */
    const uint8_t *map;              /* [const] LMDB's */
    size_t page_bytes, mapped_pages; /* [const] */
    uint32_t serial;                 /* [const] of the map, in this process */
    struct view
        view; /* [lock] of the last commit; constant while the writer is not committing */
    uint32_t free_list_hash;          /* [writer] as the last commit left it */
    _Atomic bool is_damaged;          /* a commit may have copied a damaged page */
    struct sums_chunk *_Atomic *sums; /* [const] sums_file.c */
    _Atomic size_t summed_txn;   /* the last commit whose new pages have their sums */
    pthread_mutex_t free_lock;   /* a leaf */
    uint8_t *free_pages;         /* [free_lock] a bit for each page, or NULL */
    size_t free_txn;             /* [free_lock] of the view that they belong to */
    bool cannot_lock;            /* [writer] the system has refused */
    _Atomic size_t locked_bytes; /* in memory, from the start of the map */
    size_t mapped_steps;         /* [writer] that paging.c has gone through */
    void *witness[WITNESSES];    /* [writer] pages that it has mapped, or NULL */
    unsigned losses;             /* [writer] how often a witness has left memory */
    _Atomic bool is_scattered;   /* a page fault reads only its own page */
    /*
     * [lock] changed by the writer.  The journal's index, or NULL.  While transaction `next_txn`
     * commits, snapshots that already see it take the other one.
     */
    struct pending *pending, *next_pending;
    size_t next_txn; /* 0: none */
    /* [writer] a snapshot that protects readers in other processes. */
    MDB_txn *guard;
    /* [lock] one for the engine, and one for each snapshot, even if it is idle. */
    unsigned references;
    _Atomic bool skips_borrowed;
    struct skips *skips; /* [its borrower] NULL until it is needed */
    /* [writer] the pack that is being filled, and the one that is being emptied. */
    uint8_t open_pack[PACK_BYTES], old_pack[PACK_BYTES];
};

struct copy; /* a defragmentation in progress */

struct t4_engine {
    const struct store *store; /* [const] */
    char *dir;                 /* [const] */
    int lock_fd;  /* [const] once open; -1: LMDB uses lock.mdb, see readers.c */
    bool reading; /* [const] once open; another process may be writing */
    /* [const] once there are snapshots.  The host's test of a record, or NULL. */
    int32_t (*is_intact)(struct t4_slice key, struct t4_slice value);
    pthread_mutex_t lock;
    pthread_mutex_t gate;        /* before `lock`; held while is_growing */
    bool is_growing;             /* [lock] new snapshots wait at the gate */
    uint64_t grow_at;            /* [writer] bytes in use at which to try again */
    struct environment *current; /* [lock] changed by the writer */
    struct t4_snap *idle;        /* [lock] ended snapshots of `current`, for reuse */
    unsigned n_idle;             /* [lock] */
    struct state committed;      /* [writer] after the last commit */
    struct copy *copy;           /* [writer] NULL: no defragmentation */
    bool keeps_reserve;          /* [writer] puts leave the pages of the last commit */
    uint64_t pending_limit;      /* [writer] as of the last transaction's start */
    uint64_t sums_due_ns;        /* [writer] when to save the checksums again */
    _Atomic uint64_t flushed;    /* committed.flushed, for any thread */
    _Atomic uint64_t copied;     /* records in the new file of a defragmentation */
};

/* grow.c.  The size of the map with which to open this file. */
uint64_t map_wanted(const struct t4_engine *e, const char *name);
/* Enlarges the map if it is half full.  True: e->current has changed. */
bool map_grow(struct t4_engine *e, bool is_full);

/* A write transaction. */
struct writer {
    struct environment *environment;
    MDB_txn *txn;
    struct view view; /* of the last commit */
    struct table_access {
        /* Both are kept, because sorted operations often hit the page where they are. */
        MDB_cursor *cursor; /* NULL until the first use */
        struct cursor committed;
        bool has_changed;
        const struct page *shrinking; /* the leaf of the last delete */
        size_t gap;                   /* its unused bytes after that */
        bool knows_siblings;
    } table[TABLES];
    uint8_t *verified; /* a bit for each leaf that `committed` has reached, or NULL */
    struct state state;
    unsigned append; /* MDB_APPEND: keys come in order, after all existing ones */
    bool avoid_packs;
    uint16_t filled; /* bytes in the open pack */
    /* Only in the current file: */
    size_t hint;         /* for searches in view.pending */
    bool defers;         /* changes of references go to the journal */
    struct blocks fresh; /* its new entries */
    bool sweeps;
    size_t applied_begin, applied_end; /* in view.pending */
};

static inline MDB_val
val_of(struct t4_slice s)
{
    return (MDB_val){s.len, (void *)(uintptr_t)s.data};
}

static inline MDB_val
text_val(const char *text)
{
    return (MDB_val){strlen(text), (void *)(uintptr_t)text};
}

static inline struct t4_slice
slice_of_val(const MDB_val *v)
{
    return (struct t4_slice){v->mv_data, v->mv_size};
}

static inline int
compare_keys(struct t4_slice a, struct t4_slice b)
{
    size_t n = a.len < b.len ? a.len : b.len;
    int order = n > 0 ? memcmp(a.data, b.data, n) : 0;

    return order != 0 ? order : a.len < b.len ? -1 : a.len > b.len;
}

/* Ids in keys are big endian, so that they sort as numbers. */
static inline uint64_t
load_id(const uint8_t *p)
{
    uint64_t id;

    memcpy(&id, p, ID_SIZE);
    return be64toh(id);
}

static inline void
store_id(uint8_t *p, uint64_t id)
{
    id = htobe64(id);
    memcpy(p, &id, ID_SIZE);
}

static inline enum table
table_at(unsigned level)
{
    return level == 0 ? TABLE_KEYS : TABLE_LAYERS;
}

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
    if (level > 0) {
        store_id(p, layer);
        p += ID_SIZE;
    }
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
    uint64_t v;

    memcpy(&v, p, sizeof v);
    return le64toh(v);
}

static inline void
store_u64(uint8_t *p, uint64_t v)
{
    for (int i = 0; i < 8; i++)
        p[i] = (uint8_t)(v >> (8 * i));
}

static inline uint16_t
load_u16(const uint8_t *p)
{
    return (uint16_t)(p[0] | p[1] << 8);
}

static inline void
store_u16(uint8_t *p, size_t v)
{
    p[0] = (uint8_t)v;
    p[1] = (uint8_t)(v >> 8);
}

/* Where a value is in a pack. */
struct reference {
    uint64_t pack;
    size_t offset, len;
};

/* For values in `keys`.  The size comes first, so a large value's pages stay untouched. */
static inline bool
is_reference(const struct environment *environment, const MDB_val *value)
{
    return value->mv_size == REFERENCE_SIZE && environment->has_packs &&
           memcmp(value->mv_data, REFERENCE_MAGIC, 4) == 0;
}

static inline struct reference
reference_load(const uint8_t *p)
{
    return (struct reference){load_u64(p + 4), load_u16(p + 12), load_u16(p + 14)};
}

static inline void
reference_store(uint8_t *p, struct reference r)
{
    memcpy(p, REFERENCE_MAGIC, 4);
    store_u64(p + 4, r.pack);
    store_u16(p + 12, r.offset);
    store_u16(p + 14, r.len);
}

/*
 * After a search in layer `layer`: does the record that was found belong to that layer?
 */
static inline bool
record_in_layer(const MDB_val *key, uint64_t layer)
{
    return key->mv_size > ID_SIZE && load_id(key->mv_data) == layer;
}

/* For the search of a record that another one refers to. */
static inline int
must_exist(int rc)
{
    return rc == MDB_NOTFOUND ? MDB_CORRUPTED : rc;
}

static inline int
record_examine(const struct t4_engine *e, struct t4_slice key, struct t4_slice value)
{
    return e->is_intact == NULL || e->is_intact(key, value) ? 0 : MDB_CORRUPTED;
}

/* For a read transaction.  Unless another process writes, only damage can outgrow the map. */
static inline int
begin_failure(const struct t4_engine *e, int rc)
{
    return rc == MDB_MAP_RESIZED && !e->reading ? MDB_CORRUPTED : rc;
}

/* Returns `rc`, or the lack of space that is behind it. */
int store_cause(const struct environment *environment, int rc);
/* Converts an error number of LMDB or the system to a status. */
t4_status store_status(int rc);
/* For work that a later write repeats: returns only the errors that the host must know. */
int store_serious(int rc);
/* Returns the free bytes of the disk or of the map, whichever has fewer.  [writer] */
uint64_t store_room(struct t4_engine *e);
/*
 * Like store_status(), with a report: what was attempted (in `environment`, which may be NULL), why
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
/* The first folder in memory that is too full for a table of readers, or NULL. */
const char *readers_full_folder(void);
#define NO_ROOM_FOR_READERS (NOT_IN_MEMORY - 1)
/* Takes lock.mdb, unless LMDB needs it.  Call readers_end() also after a failure. */
int readers_begin(struct t4_engine *e);
void readers_end(struct t4_engine *e);
/* Call it before each transaction: it protects readers in other processes. */
int readers_mind(struct t4_engine *e);

/* Starts to read exactly these bytes of the file, and does not wait for them. */
void request_pages(const struct environment *environment, struct t4_slice bytes);
bool file_is_large(const struct environment *environment);
/* Like request_pages(), unless the value or the file is too small to be worth a system call. */
void request_value(const struct environment *environment, struct t4_slice value);
/* Tells the kernel whether to read around page faults. */
void paging_adjust(const struct view *v, const struct state *s);
/* Maps the pages that a commit has added, so that they stay in memory while there is room. */
void paging_keep(struct environment *environment);
/* Does that for the pages of a map that is about to end. */
void paging_take_over(struct environment *larger, const struct environment *old);

/* Reads the state record. */
int state_load(const struct view *v, struct state *out);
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
/* Finds the value of a short key in `keys` or in the journal, and does not resolve it. */
int writer_find(struct writer *w, struct t4_slice key, MDB_val *value);
int writer_commit(struct writer *w);
void writer_abort(struct writer *w);
/* The same for the current file.  The end commits if `rc` is 0, and aborts otherwise. */
int transaction_begin(struct t4_engine *e, struct writer *w);
int transaction_end(struct t4_engine *e, struct writer *w, int rc);

/* Like LMDB's functions for cursors.  `op` is MDB_SET or MDB_SET_RANGE. */
int table_get(struct writer *w, enum table table, MDB_val *key, MDB_val *value,
              MDB_cursor_op op);
int table_put(struct writer *w, enum table table, MDB_val key, MDB_val *value,
              unsigned flags);
int table_delete(struct writer *w, enum table table, MDB_val key);

/* Is such a record cheaper in a pack? */
bool pack_suits(size_t key_len, size_t value_len);
/* Adds an entry to the open pack. */
int pack_add(struct writer *w, const MDB_val *key, const MDB_val *value,
             uint8_t reference[REFERENCE_SIZE]);
/* Stores the open pack, if there is one. */
int pack_close(struct writer *w);
/* Counts an entry as dead, and deletes its pack if no live one is left. */
int pack_release(struct writer *w, size_t key_len, struct reference r);
/* Does not touch the pack's own pages. */
int pack_find(struct cursor *packs, uint64_t id, MDB_val *pack);
/* Does the reference lead to an entry with this key?  MDB_NOTFOUND: the pack is gone. */
int pack_confirm(struct cursor *packs, struct t4_slice key, struct reference r);
/* Starts to read what that needs, if the file is large. */
void pack_request(struct cursor *packs, size_t key_len, struct reference r);
/* MDB_NOTFOUND: all packs are nearly full. */
int pack_sparsest(struct writer *w, uint64_t *id, MDB_val *pack);

/*
 * The first brings the dead bytes below their limit.  The second frees what it can after a
 * write has found no space.  Both fail only for damage and I/O errors.
 */
int clean_excess(struct t4_engine *e);
int clean_for_space(struct t4_engine *e);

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
void store_avoid_disk(struct t4_snap *s, int32_t avoids);
int32_t store_is_in_memory(struct t4_snap *s, struct t4_slice value);
t4_status store_get(struct t4_snap *s, struct t4_slice key, struct t4_slice *value);
t4_status store_iter(struct t4_snap *s, struct t4_iter **out);
void store_iter_end(struct t4_iter *it);
t4_status store_seek(struct t4_iter *it, struct t4_slice key, struct t4_slice *out_key,
                     struct t4_slice *out_value);
t4_status store_next(struct t4_iter *it, struct t4_slice *key, struct t4_slice *value);
t4_status store_prev(struct t4_iter *it, struct t4_slice *key, struct t4_slice *value);

#endif
