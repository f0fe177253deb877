/*
 * t4.h - a t4 database inside a program: libt4.
 *
 * The same database as behind `t4 run`, without a server: keys with revisions, transactions,
 * leases, watches, and a log on the disk and, optionally, in an object store.  The data
 * model is etcd's, version 3.  Guide: sql-like-docs/guide/embedding.md, reference:
 * ref/libt4.md.
 *
 * Handles.  A t4_db is one open database; all other handles belong to one.  A process may
 * open any number of databases, each in its own data directory; they share nothing.  Only
 * one process at a time can open a data directory.
 *
 * Threads.  Any thread may call any function of a t4_db, at any time.  A t4_txn, a
 * t4_iterator and a t4_options belong to one thread at a time.  For a t4_watch, see its
 * functions.  The library starts threads of its own, with all signals blocked; it
 * changes neither the locale nor the environment, and installs no signal handler unless
 * you set the option script_signal.  One library thread per database calls your functions
 * (callbacks), one after the other, with no lock held; they may call everything except
 * t4_close().  The log callback is the exception, see t4_options_set_log().
 *
 * fork().  A child must not use its parent's database: there, functions return
 * T4_E_INVALID and t4_close() does nothing.  The child also holds the lock on the data
 * directory until it calls exec().  So fork first, then open the database.
 *
 * Ownership.  The library borrows slices and structs that you pass in for the duration of
 * the call; exceptions are named.  What comes back through a pointer to a pointer is
 * yours: free results with t4_free(), and close handles with their close function.
 * Everything that a result points to is freed with it.
 *
 * Errors.  A function that can fail returns a t4_status: T4_OK (0), T4_DONE (1) where
 * documented, or one of T4_E_*, which are negative.  `error` receives the message; it may
 * be NULL, and is only changed by a failure.  There is no errno and no last error.  Later
 * versions may add statuses: treat an unknown one as T4_E_INTERNAL.  Besides the errors
 * listed at a function, any function of a t4_db may return:
 *   T4_E_INVALID      an argument is invalid, or the handle was inherited through fork()
 *   T4_E_CLOSED       t4_close() was called
 *   T4_E_IO           the log or the storage failed: close the database, check the disk,
 *                     reopen
 *   T4_E_CORRUPT      stored data is damaged; the message names it
 *   T4_E_NOMEM        no memory, thread or descriptor; nothing was done: try again
 *   T4_E_UNAVAILABLE  the object store does not answer, or another process leads now
 * and functions that write may return:
 *   T4_E_UNKNOWN      the write may or may not have happened: read to find out
 *   T4_E_NOSPACE      the disk is full; reads and deletes still work
 *   T4_E_BUSY         too much work is pending; nothing was done: try again
 *   T4_E_REFUSED      a trigger refused; it may choose INVALID, NOTFOUND or EXISTS instead
 * After every error except T4_E_UNKNOWN, nothing was done.  A call that has begun waits
 * while the system refuses it memory.  Acknowledged writes survive a crash,
 * kill -9 and a power failure.
 *
 * Versions.  Structs that you pass in begin with `size`: set it to sizeof.  Later
 * versions append members, and zero always means the default.  Use the T4_*_INIT macros,
 * or zero everything else.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef T4_H
#define T4_H

#include <stddef.h>
#include <stdint.h>

/*
 * For t4_status, T4_OK, T4_E_* and struct t4_slice; the rest of that header is for
 * plugins.
 */
#include "t4_plugin.h"

#ifdef __cplusplus
extern "C" {
#endif

#if defined(__GNUC__)
#define T4_API __attribute__((visibility("default")))
#else
#define T4_API
#endif

/* --- status, errors, bytes ---------------------------------------------------------- */

/* In addition to those in t4_plugin.h. */
#define T4_DONE 1            /* nothing follows; not an error */
#define T4_E_COMPACTED (-64) /* the revision was compacted: its history is gone */
#define T4_E_FUTURE (-65)    /* the revision does not exist yet */
#define T4_E_CLOSED (-66)    /* the database or the watch was closed */
#define T4_E_REFUSED (-67)   /* a function or trigger refused the request, or failed */

typedef struct t4_error {
    t4_status status;
    char message[512]; /* what happened, and to which object */
    char hint[512];    /* what to do about it; may be empty */
} t4_error;

/* "not found", "compacted", ...: a static string, never NULL. */
T4_API const char *t4_status_text(t4_status status);
/* The library's version, for example "0.1.0"; a static string. */
T4_API const char *t4_version(void);

/* A slice of a string, without its NUL, or of bytes.  Both borrow what they are given. */
T4_API struct t4_slice t4_text(const char *text);
T4_API struct t4_slice t4_bytes(const void *data, size_t len);

/*
 * Ranges.  Functions that take `key` and `end` cover the keys from `key` up to, but not
 * including, `end`.  An empty end means `key` alone; T4_END means no upper bound.  For
 * all keys, use t4_all_keys(&key, &end).
 */
#define T4_END (t4_bytes("", 1))
T4_API void t4_all_keys(struct t4_slice *key, struct t4_slice *end);
/*
 * The end of the range of all keys that begin with `prefix`; pass `prefix` itself as the
 * key.  `room` needs prefix.len bytes, at least 1; the returned slice points into it.
 */
T4_API struct t4_slice t4_prefix_end(struct t4_slice prefix, void *room);

/* Frees a result that a function returned; NULL is allowed. */
T4_API void t4_free(void *result);

/* --- options ------------------------------------------------------------------------ */

typedef struct t4_options t4_options;

/*
 * Never returns NULL.  Free the options with t4_options_free(), at any time after
 * t4_open().
 */
T4_API t4_options *t4_options_new(void);
T4_API void t4_options_free(t4_options *options);
/*
 * Sets an option by its name in ref/libt4.md, such as "storage_engine" to "memory", or a
 * plugin's setting, such as "lmdb.map_size" to "1 GB".  The last value counts.  Both
 * strings are copied.  t4_open() checks them, and refuses unknown names and invalid
 * values.
 */
T4_API void t4_options_set(t4_options *options, const char *name, const char *value);

/* Levels are T4_LOG_ERROR to T4_LOG_DEBUG; `event` is one line without a line break. */
typedef void t4_log_fn(void *arg, int32_t level, const char *event);
/*
 * Receives what the database logs, up to `level`.  Without this function it logs nothing.
 * Any thread may call it, including yours, several at a time, and possibly with locks
 * held: it must not block for long, and must not call the library.  The last call may
 * come just before t4_close() returns.
 */
T4_API void t4_options_set_log(t4_options *options, int32_t level, t4_log_fn *fn,
                               void *arg);

typedef void t4_failed_fn(void *arg, const t4_error *error);
/*
 * Called once, as a callback, if the database fails for good (the log's disk failed, or
 * data is damaged) or if another process takes over its object store.  After a failure,
 * every call returns that error and nothing more is written.  After a takeover you can
 * still read the old state, with T4_SERIALIZABLE.
 */
T4_API void t4_options_set_failed(t4_options *options, t4_failed_fn *fn, void *arg);

/* --- the database ------------------------------------------------------------------- */

typedef struct t4_db t4_db;

/*
 * Opens the database in a directory, creates the directory if necessary, and recovers.
 * options may be NULL.  After an error, *out is NULL.
 *   T4_E_BUSY         the directory is already open, in another process or through
 *                     another handle
 *   T4_E_INVALID      an option is wrong, or the directory was copied or moved (see the
 *                     hint)
 *   T4_E_NOTFOUND     a plugin does not exist
 *   T4_E_NOSPACE, T4_E_DENIED, T4_E_UNAVAILABLE   from the disk or the object store
 */
T4_API t4_status t4_open(const char *data_dir, const t4_options *options, t4_db **out,
                         t4_error *error);
/*
 * Closes the database.  Calls in progress on other threads return T4_E_CLOSED, except
 * that a write which is already being logged returns its outcome.  Watches end, pending
 * callbacks are called, committed writes are on the disk, and uploads are finished as far
 * as the store answers.  After that, db is gone.  Iterators, snapshots, transactions and
 * watches that are still open return T4_E_CLOSED; close them as usual.  NULL is allowed.
 * T4_E_INVALID: a callback or a forked child called this; nothing was done.
 */
T4_API t4_status t4_close(t4_db *db);

typedef struct t4_info {
    size_t size;                /* set by the caller */
    int64_t revision;           /* the newest one */
    int64_t compacted_revision; /* reads below it fail; 0: nothing was compacted yet */
    uint64_t cluster_id, member_id;
    /* Size of the storage engine's file, and its used part. */
    uint64_t db_bytes, db_bytes_in_use;
    int32_t leads;    /* this process accepts writes */
    int32_t no_space; /* the disk is full */
} t4_info;
/* Fills *info up to info->size. */
T4_API t4_status t4_get_info(t4_db *db, t4_info *info, t4_error *error);
/* The metrics of this database in Prometheus' text format; free *text with t4_free(). */
T4_API t4_status t4_get_metrics(t4_db *db, char **text, t4_error *error);

/* --- results ------------------------------------------------------------------------ */

typedef struct t4_kv {
    struct t4_slice key, value;
    int64_t create_revision, mod_revision;
    int64_t version; /* 1 for a new key; each put adds 1 */
    int64_t lease;   /* 0: none */
} t4_kv;

#define T4_RESULT_RANGE 1
#define T4_RESULT_PUT 2
#define T4_RESULT_DELETE 3
#define T4_RESULT_TXN 4
#define T4_RESULT_LEASE 5

/* The result of any request; members that do not apply are zero. */
typedef struct t4_result {
    int32_t kind; /* T4_RESULT_* */
    int32_t more; /* RANGE: the limit cut the range short */
    /* After a write: its revision; after a read: the one that was read at. */
    int64_t revision;
    /* RANGE: keys in the range, ignoring the limit; DELETE: keys deleted. */
    int64_t count;
    /*
     * RANGE: the keys found.  PUT, DELETE with T4_PREV_KV: the previous keys and values.
     */
    size_t n_kvs;
    const t4_kv *kvs;
    /*
     * TXN: whether all comparisons held, and one result per operation of the branch
     * taken.
     */
    int32_t succeeded;
    int32_t reserved;
    size_t n_results;
    const struct t4_result *results;
    /*
     * LEASE: its id, seconds left and seconds granted; kvs: the attached keys, without
     * values.
     */
    int64_t lease, ttl, granted_ttl;
} t4_result;

/* --- writes ------------------------------------------------------------------------- */

#define T4_PREV_KV 1u /* return the previous key and value */
/*
 * put: keep the value and change only the lease; T4_E_NOTFOUND if the key does not exist
 */
#define T4_IGNORE_VALUE 2u
/* put: keep the lease; T4_E_NOTFOUND if the key does not exist */
#define T4_IGNORE_LEASE 4u
/*
 * Return only when the write is also in the object store, whatever the commit rule is.
 * T4_E_INVALID if the database has no object store.
 */
#define T4_OBJECT_DURABLE 8u

typedef struct t4_write_options {
    size_t size;
    uint32_t flags; /* T4_PREV_KV ... */
    uint32_t reserved;
    int64_t lease; /* put: delete the key when this lease ends; 0: none */
} t4_write_options;
#define T4_WRITE_OPTIONS_INIT                                                            \
    {                                                                                    \
        sizeof(t4_write_options), 0, 0, 0                                                \
    }

/*
 * Both functions return when the write is durable.  options and result may be NULL.
 *   T4_E_NOTFOUND   the lease does not exist; see also T4_IGNORE_VALUE
 *   T4_E_INVALID    the key is empty or above 16 KiB, or the request exceeds
 *                   max_request_bytes
 */
T4_API t4_status t4_put(t4_db *db, struct t4_slice key, struct t4_slice value,
                        const t4_write_options *options, t4_result **result,
                        t4_error *error);
/*
 * Deletes a range in one revision.  If the range is empty, result->count is 0: not an
 * error.
 */
T4_API t4_status t4_delete(t4_db *db, struct t4_slice key, struct t4_slice end,
                           const t4_write_options *options, t4_result **result,
                           t4_error *error);

/*
 * Reports the end of an asynchronous write.  With T4_OK, result is not NULL, and your
 * function must free it.  With any other status, error says why; it is valid during the
 * call.
 */
typedef void t4_done_fn(void *arg, t4_status status, t4_result *result,
                        const t4_error *error);
/*
 * The same without waiting.  key and value are copied.  If the function returns T4_OK,
 * `done` is called exactly once, as a callback; otherwise never.  Writes from one thread
 * take effect in the order of their calls.
 */
T4_API t4_status t4_put_async(t4_db *db, struct t4_slice key, struct t4_slice value,
                              const t4_write_options *options, t4_done_fn *done,
                              void *arg, t4_error *error);
T4_API t4_status t4_delete_async(t4_db *db, struct t4_slice key, struct t4_slice end,
                                 const t4_write_options *options, t4_done_fn *done,
                                 void *arg, t4_error *error);

/*
 * Returns when every write acknowledged so far is durable: on the disk, and with
 * T4_OBJECT_DURABLE also in the object store.
 */
T4_API t4_status t4_barrier(t4_db *db, uint32_t flags, t4_error *error);

/* Return only when the storage engine has removed the old versions. */
#define T4_PHYSICAL 1u
/*
 * Removes all versions that `revision` and later ones no longer show.  After that, reads
 * below `revision`, and watches that start below it, return T4_E_COMPACTED.  Nothing is
 * ever compacted unless you call this function or set the option
 * auto_compaction_retention.  T4_E_COMPACTED: this revision was compacted before;
 * T4_E_FUTURE: it does not exist yet.
 */
T4_API t4_status t4_compact(t4_db *db, int64_t revision, uint32_t flags, t4_error *error);

/*
 * Returns unused space in the storage engine's file to the file system.  This takes as
 * long as copying the used part; everything else continues meanwhile.
 */
T4_API t4_status t4_defragment(t4_db *db, t4_error *error);

/* --- reads -------------------------------------------------------------------------- */

/*
 * A revision to read at, held by a handle.  It does not keep that revision: once it is
 * compacted, reads return T4_E_COMPACTED.  Only t4_compact() and the option
 * auto_compaction_retention compact, so a program that needs its snapshots compacts below
 * the oldest one.
 */
typedef struct t4_snapshot t4_snapshot;
/* revision 0 means the newest one.  T4_E_COMPACTED, T4_E_FUTURE. */
T4_API t4_status t4_snapshot_open(t4_db *db, int64_t revision, t4_snapshot **out,
                                  t4_error *error);
T4_API int64_t t4_snapshot_revision(const t4_snapshot *snapshot);
T4_API void t4_snapshot_close(t4_snapshot *snapshot); /* NULL is allowed */

#define T4_KEYS_ONLY 16u  /* without values */
#define T4_COUNT_ONLY 32u /* range: only the count */
/* With an object store: do not wait for proof that this process still leads. */
#define T4_SERIALIZABLE 64u
#define T4_DESCEND 128u /* range: sort in descending order */

#define T4_SORT_KEY 0
#define T4_SORT_VERSION 1
#define T4_SORT_CREATE 2
#define T4_SORT_MOD 3
#define T4_SORT_VALUE 4

typedef struct t4_read_options {
    size_t size;
    uint32_t flags; /* T4_KEYS_ONLY ... */
    /* range: T4_SORT_*; ascending unless T4_DESCEND is set. */
    int32_t sort_by;
    const t4_snapshot *snapshot; /* read at this snapshot; NULL: see revision */
    int64_t revision;            /* read at this revision; 0: at the newest one */
    /* Range, iterator: the maximum number of keys; 0: no limit. */
    int64_t limit;
    /*
     * range: return only keys with revisions within these inclusive bounds; 0: no bound
     */
    int64_t min_mod_revision, max_mod_revision, min_create_revision, max_create_revision;
} t4_read_options;
#define T4_READ_OPTIONS_INIT                                                             \
    {                                                                                    \
        sizeof(t4_read_options), 0, 0, NULL, 0, 0, 0, 0, 0, 0                            \
    }

/*
 * Reads one key.  Free *out with t4_free(); it is NULL after an error.  T4_E_NOTFOUND:
 * the key does not exist (this is an answer, so `error` is not filled); T4_E_COMPACTED,
 * T4_E_FUTURE.
 */
T4_API t4_status t4_get(t4_db *db, struct t4_slice key, const t4_read_options *options,
                        t4_kv **out, t4_error *error);
/*
 * Reads a range into memory at once.  If it may be large, set a limit or use an iterator.
 */
T4_API t4_status t4_range(t4_db *db, struct t4_slice key, struct t4_slice end,
                          const t4_read_options *options, t4_result **out,
                          t4_error *error);

/*
 * Walks a range in key order.  The revision is fixed when the iterator opens.  It fetches
 * about 256 KiB at a time, so memory does not grow with the range.  It honours these
 * options: the flags T4_KEYS_ONLY and T4_SERIALIZABLE, snapshot, revision, limit.
 */
typedef struct t4_iterator t4_iterator;
T4_API t4_status t4_iterator_open(t4_db *db, struct t4_slice key, struct t4_slice end,
                                  const t4_read_options *options, t4_iterator **out,
                                  t4_error *error);
/*
 * Returns the next key in *out, which is valid until the next call on this iterator.
 * T4_DONE: there are no more keys, and *out is NULL.  T4_E_COMPACTED: the revision was
 * compacted in the meantime; all later calls return the same.
 */
T4_API t4_status t4_iterator_next(t4_iterator *iterator, const t4_kv **out,
                                  t4_error *error);
/*
 * The same for all keys that the iterator has fetched, which saves calls from another language.
 * *out is an array of *n keys, at least one.  Their keys and values alternate in one block, without gaps.
 */
T4_API t4_status t4_iterator_next_batch(t4_iterator *iterator, const t4_kv **out,
                                        size_t *n, t4_error *error);
T4_API int64_t t4_iterator_revision(const t4_iterator *iterator);
T4_API void t4_iterator_close(t4_iterator *iterator); /* NULL is allowed */

/* --- transactions ------------------------------------------------------------------- */

/*
 * etcd's model: if all comparisons hold, the operations of the success branch are carried
 * out, otherwise those of the failure branch; atomically, in one revision.  A branch may
 * put a key only once.  The functions that add to a transaction copy their arguments.
 * Mistakes are reported by the commit.
 */
typedef struct t4_txn t4_txn;
T4_API t4_txn *t4_txn_new(t4_db *db); /* never NULL */
T4_API void t4_txn_free(t4_txn *txn); /* NULL is allowed */

/* targets; if the key does not exist, all its numbers are 0. */
#define T4_COMPARE_VERSION 0
#define T4_COMPARE_CREATE 1 /* the revision that created it */
#define T4_COMPARE_MOD 2    /* the revision that changed it last */
#define T4_COMPARE_LEASE 4
#define T4_EQUAL 0 /* relations: the key's number or value compared with the given one */
#define T4_GREATER 1
#define T4_LESS 2
#define T4_NOT_EQUAL 3

/* The comparison must hold for every key of the range. */
T4_API void t4_txn_compare(t4_txn *txn, struct t4_slice key, struct t4_slice end,
                           int32_t target, int32_t relation, int64_t number);
/* Never holds for a key that does not exist. */
T4_API void t4_txn_compare_value(t4_txn *txn, struct t4_slice key, struct t4_slice end,
                                 int32_t relation, struct t4_slice value);

#define T4_SUCCESS 0 /* branches */
#define T4_FAILURE 1
/*
 * options may be NULL.  T4_OBJECT_DURABLE, T4_SERIALIZABLE and snapshots have no effect
 * here.
 */
T4_API void t4_txn_put(t4_txn *txn, int32_t branch, struct t4_slice key,
                       struct t4_slice value, const t4_write_options *options);
T4_API void t4_txn_delete(t4_txn *txn, int32_t branch, struct t4_slice key,
                          struct t4_slice end, const t4_write_options *options);
T4_API void t4_txn_range(t4_txn *txn, int32_t branch, struct t4_slice key,
                         struct t4_slice end, const t4_read_options *options);
/* Adds a transaction as an operation, and takes ownership of `nested`. */
T4_API void t4_txn_nest(t4_txn *txn, int32_t branch, t4_txn *nested);

/*
 * Carries out the transaction, and returns when it is durable.  You may commit it again.
 * flags: T4_OBJECT_DURABLE or 0.  A comparison that fails is not an error: see
 * result->succeeded.  result may be NULL.
 *   T4_E_INVALID   a key is put twice, a key is empty, there are more than max_txn_ops
 *                  operations, or the request is too large
 *   T4_E_NOTFOUND  a lease does not exist, or a key put with T4_IGNORE_VALUE or
 *   T4_IGNORE_LEASE
 */
T4_API t4_status t4_txn_commit(t4_txn *txn, uint32_t flags, t4_result **result,
                               t4_error *error);
/* Like t4_put_async().  Takes ownership of the transaction, even if the call fails. */
T4_API t4_status t4_txn_commit_async(t4_txn *txn, uint32_t flags, t4_done_fn *done,
                                     void *arg, t4_error *error);

/* --- leases ------------------------------------------------------------------------- */

/*
 * A lease ends `ttl` seconds after it was granted or last kept alive.  Keys that were put
 * with it are deleted then.  After a restart, every lease has the time that it had left.
 * *lease: the id that you want, or 0 to have one chosen and returned.  granted_ttl may be
 * NULL.  T4_E_EXISTS: the id is in use; T4_E_INVALID: ttl is too large.
 */
T4_API t4_status t4_lease_grant(t4_db *db, int64_t ttl, int64_t *lease,
                                int64_t *granted_ttl, t4_error *error);
/*
 * Restarts the lease's time.  *ttl (may be NULL) is what it has now.  T4_E_NOTFOUND: it
 * ended.
 */
T4_API t4_status t4_lease_keep_alive(t4_db *db, int64_t lease, int64_t *ttl,
                                     t4_error *error);
/* Ends the lease now.  T4_E_NOTFOUND. */
T4_API t4_status t4_lease_revoke(t4_db *db, int64_t lease, t4_error *error);
/*
 * Returns ttl, granted_ttl, and the attached keys as kvs.  T4_E_NOTFOUND: the lease
 * ended.
 */
T4_API t4_status t4_lease_time_to_live(t4_db *db, int64_t lease, t4_result **out,
                                       t4_error *error);
/* Returns all leases: one kv for each, with only `lease` set. */
T4_API t4_status t4_lease_list(t4_db *db, t4_result **out, t4_error *error);

/* --- locks and elections ------------------------------------------------------------ */

/*
 * As in etcd: each client that wants a lock creates a key below its name, and the oldest key
 * holds the lock.  The key is attached to a lease, so if the owner disappears, its lock
 * ends with the lease.  With lease 0, one of 60 seconds is granted.  In any case, keep
 * (*own)->lease alive while you need the lock.
 *
 * t4_lock() waits for the lock, at most timeout_ms; -1 means no limit.  Free *own with
 * t4_free(); it is NULL after an error.  (*own)->create_revision grows from owner to
 * owner, so use it as a fencing token: pass it to whatever the lock protects, and let
 * that refuse smaller ones.
 *   T4_E_TIMEOUT   the lock is still held (error is not filled); the attempt leaves
 *                  nothing behind
 *   T4_E_NOTFOUND  the lease does not exist, or it ended while waiting
 */
T4_API t4_status t4_lock(t4_db *db, struct t4_slice name, int64_t lease, int timeout_ms,
                         t4_kv **own, t4_error *error);
/* key: the key of *own.  If it is already gone, that is not an error. */
T4_API t4_status t4_unlock(t4_db *db, struct t4_slice key, t4_error *error);

/*
 * An election is a lock with a value, which tells the others what they need to know of
 * the leader.
 */
T4_API t4_status t4_campaign(t4_db *db, struct t4_slice name, struct t4_slice value,
                             int64_t lease, int timeout_ms, t4_kv **own, t4_error *error);
/* Changes the leader's value.  T4_E_NOTFOUND: `own` no longer leads. */
T4_API t4_status t4_proclaim(t4_db *db, const t4_kv *own, struct t4_slice value,
                             t4_error *error);
T4_API t4_status t4_resign(t4_db *db, const t4_kv *own, t4_error *error);
/*
 * Returns the leader's key and value; T4_E_NOTFOUND: there is no leader.  Free *out with
 * t4_free().
 */
T4_API t4_status t4_leader(t4_db *db, struct t4_slice name, t4_kv **out, t4_error *error);

/* --- watches ------------------------------------------------------------------------ */

#define T4_EVENT_PUT 0
/* kv has only the key and, as mod_revision, the revision of the delete. */
#define T4_EVENT_DELETE 1

typedef struct t4_event {
    int32_t type;
    int32_t reserved;
    t4_kv kv;
    const t4_kv *prev; /* with T4_PREV_KV: the previous state; NULL: none, or compacted */
} t4_event;

/* Events in order.  The events of one revision always arrive together. */
typedef struct t4_events {
    int64_t revision; /* every matching event up to here has been delivered */
    size_t n_events;  /* 0: a progress message */
    const t4_event *events;
} t4_events;

#define T4_NO_PUT 256u    /* leave out puts */
#define T4_NO_DELETE 512u /* leave out deletes */
/*
 * Send progress messages (a revision without events) from time to time while the watch is
 * idle.
 */
#define T4_PROGRESS 1024u

typedef struct t4_watch t4_watch;
/*
 * With T4_OK, `events` holds the next events, and your function must free them.  With any
 * other status the watch has ended: error says why (valid during the call), and this is
 * the last call.  t4_watch_close() ends a watch without such a call.  The first call may
 * come before t4_watch_open() returns.
 */
typedef void t4_watch_fn(void *arg, t4_status status, t4_events *events,
                         const t4_error *error);

typedef struct t4_watch_options {
    size_t size;
    uint32_t flags; /* T4_PREV_KV, T4_NO_PUT, T4_NO_DELETE, T4_PROGRESS */
    uint32_t reserved;
    int64_t start_revision; /* the first revision to deliver; 0: from now on */
    t4_watch_fn *callback;  /* NULL: take events with t4_watch_next() */
    void *callback_arg;
} t4_watch_options;
#define T4_WATCH_OPTIONS_INIT                                                            \
    {                                                                                    \
        sizeof(t4_watch_options), 0, 0, 0, NULL, NULL                                    \
    }

/*
 * Watches a range.  When it returns, the watch is in place and sees every later write.  A
 * slow consumer misses nothing: it catches up from the log, and its events take a bounded
 * amount of memory (about 1 MiB).  T4_E_COMPACTED: start_revision was compacted.
 */
T4_API t4_status t4_watch_open(t4_db *db, struct t4_slice key, struct t4_slice end,
                               const t4_watch_options *options, t4_watch **out,
                               t4_error *error);
/*
 * A file descriptor for poll() or epoll: it is readable while t4_watch_next() has
 * something to return.  It belongs to the watch, so do nothing but poll it.  -1 for a
 * watch with a callback.
 */
T4_API int t4_watch_fd(const t4_watch *watch);
/*
 * Returns the next events; free *out with t4_free().  Waits at most timeout_ms; -1 means
 * no limit.  One thread at a time.
 *   T4_E_TIMEOUT    nothing happened (error is not filled)
 *   T4_E_COMPACTED  the watch fell behind the compacted revision, and has ended
 *   T4_E_CLOSED     the database was closed
 */
T4_API t4_status t4_watch_next(t4_watch *watch, int timeout_ms, t4_events **out,
                               t4_error *error);
/* Asks for a progress message that follows everything published so far. */
T4_API t4_status t4_watch_progress(t4_watch *watch, t4_error *error);
/*
 * Ends the watch.  When this returns, the callback is not running and will not be called
 * again.  If the callback itself calls this, it returns at once, and the current call is
 * the last.  No other thread may be inside a function of this watch.  NULL is allowed.
 */
T4_API void t4_watch_close(t4_watch *watch);

/* --- scripts and triggers ----------------------------------------------------------- */

/*
 * These work like the methods of ref/api/script.md.  Scripts run on the library's threads.
 * Set the option script_signal to a signal that your program does not use, such as
 * SIGRTMIN + 1.  Without it, time limits and t4_script_kill() cannot interrupt a single
 * slow instruction.
 */

/* Stores new versions of all n modules, or of none.  Flags: T4_DRY_RUN, T4_OBJECT_DURABLE. */
T4_API t4_status t4_script_load(t4_db *db, const struct t4_slice *sources, size_t n,
                                uint32_t flags, t4_error *error);

typedef struct t4_module {
    const char *name, *sha256; /* the latter of the source, in hexadecimal */
    uint64_t version;
    int64_t time_ms; /* when it was loaded */
    int32_t current, reserved;
} t4_module;
typedef struct t4_modules {
    const t4_module *modules;
    size_t n_modules;
} t4_modules;
/* Lists the stored versions of a module, or with NULL the current ones of all. */
T4_API t4_status t4_script_list(t4_db *db, const char *name, t4_modules **out,
                                t4_error *error);
/* Version 0 is the one before the current one. */
T4_API t4_status t4_script_rollback(t4_db *db, const char *name, uint64_t version,
                                    t4_error *error);
T4_API t4_status t4_script_remove(t4_db *db, const char *name, t4_error *error);

#define T4_MODE_ON 0
#define T4_MODE_OFF 1
#define T4_MODE_LOG_ONLY 2
/* The name is "module/trigger". */
T4_API t4_status t4_script_set_trigger(t4_db *db, const char *name, int32_t mode,
                                       t4_error *error);

/* A failed script gives T4_OK, and the result describes the failure. */
#define T4_INLINE_FAILURE 1048576u
typedef struct t4_call_options {
    size_t size;
    uint32_t flags; /* T4_SERIALIZABLE, T4_OBJECT_DURABLE, T4_INLINE_FAILURE */
    uint32_t reserved;
    const struct t4_slice *strings; /* arguments after the first */
    size_t n_strings;
    struct t4_slice idempotency_key;
    /* How long the function may wait, up to a day.  t4_script_kill() and t4_close() end that. */
    uint64_t wait_ms;
} t4_call_options;
#define T4_CALL_OPTIONS_INIT                                                             \
    {                                                                                    \
        sizeof(t4_call_options), 0, 0, NULL, 0, {NULL, 0}, 0                             \
    }

typedef struct t4_call_result {
    const char *json;
    int64_t revision;
    uint64_t version, fuel; /* of the module; used */
    int32_t replayed;       /* this is the stored result for the idempotency key */
    int32_t code;           /* of an inline failure, as in gRPC; 0: the call succeeded */
    const char *message, *details; /* of that failure */
    const char *const *log;
    size_t n_log;
} t4_call_result;
/*
 * Runs "module.function" as one transaction.  `json` is its first argument, and may be
 * empty.  `options` and `result` may be NULL.  fail() gives T4_E_NOTFOUND, T4_E_EXISTS,
 * T4_E_INVALID or T4_E_REFUSED, by its code.  An error or a limit gives T4_E_REFUSED, and
 * t4_script_kill() gives T4_E_CANCELLED.
 */
T4_API t4_status t4_script_call(t4_db *db, const char *name, struct t4_slice json,
                                const t4_call_options *options, t4_call_result **result,
                                t4_error *error);
/* Stops the running scripts of a module, function or trigger; NULL: all.  `killed` may be NULL. */
T4_API t4_status t4_script_kill(t4_db *db, const char *name, size_t *killed,
                                t4_error *error);

/* --- the past, and branches --------------------------------------------------------- */

/* A state of a database.  To name one, set one member; all zeros mean the present. */
typedef struct t4_moment {
    int64_t revision;
    int64_t time_ms;    /* since 1970 */
    int64_t checkpoint; /* its number in t4 restore list */
} t4_moment;

/* What happens, or happened, to one key.  NULL means that the key does not exist. */
typedef struct t4_difference {
    struct t4_slice key;
    const t4_kv *before, *after; /* in a conflict: the target's and the source's */
    const t4_kv *base;           /* in a conflict: at the fork */
    /* In a history: when it happened.  With T4_COUNT_WRITES: the last write. */
    int64_t revision;
    int64_t first_revision, writes; /* with T4_COUNT_WRITES */
    int64_t same; /* with T4_COUNT_WRITES: it was written, but ended up as it began */
} t4_difference;

typedef struct t4_branch {
    const char *name, *parent;
    const char *state;
    const char *server; /* the address of its server; empty if it is idle */
    uint64_t id;
    int64_t fork_revision;
    int64_t created_ms, expires_ms; /* since 1970; expires_ms 0: never */
    const char *checkpoint;         /* after a fork: the value for --branch-checkpoint */
} t4_branch;

#define T4_PERIOD_WINDOW 1     /* every moment between the two can be restored */
#define T4_PERIOD_GAP 2        /* no moment between the two can be restored */
#define T4_PERIOD_CHECKPOINT 3 /* both moments are the checkpoint */
#define T4_PERIOD_RESTORE 4    /* the moments just before and just after a restore */
#define T4_PERIOD_MARK 5       /* both moments are the mark */
#define T4_PERIOD_RESTORING 6  /* both moments are the start of a restore in progress */
typedef struct t4_period {
    int64_t kind; /* T4_PERIOD_* */
    t4_moment first, last;
    int64_t restored;     /* RESTORE, RESTORING: the revision brought back; 0: unknown */
    const char *text;     /* MARK */
    struct t4_slice user; /* MARK: its author */
    int64_t bytes, runs;  /* CHECKPOINT, if sizes were requested */
} t4_period;

/* One revision: who wrote it, and what it changed within the requested range. */
typedef struct t4_transaction {
    int64_t revision, time_ms;
    const char *via; /* "api", "command", "console", "script", ...; empty: not recorded */
    struct t4_slice user, request_id;
    struct t4_slice name;   /* of the script, the trigger or the server's task */
    int64_t count, deleted; /* keys that it changed, and how many of them it deleted */
    size_t n_keys;
    const struct t4_slice *keys; /* up to three of them, deletions first */
    /* A restore of the whole database, which lists no keys: the revision brought back. */
    int64_t restored;
    /* With T4_WITH_MANAGERS: the program that wrote, if a value format can tell. */
    struct t4_slice manager;
    /* With T4_WITH_CHANGES: what it did to `keys`, as far as the old values are kept. */
    size_t n_changes;
    const t4_difference **changes;
    /* Not 0: in a very long restore or undo, it stands for all revisions from this one on. */
    int64_t first_revision;
} t4_transaction;

/* Counts the changes of one kind of object or, if `kind` is empty, under one prefix. */
typedef struct t4_tally {
    struct t4_slice format, kind, group; /* as a value format names them */
    struct t4_slice prefix;
    int64_t count;
    int64_t created, updated, deleted; /* only in a restore */
} t4_tally;

/* The keys of one kind of object, one namespace or one prefix, and their recent writes. */
typedef struct t4_contents {
    struct t4_slice kind, group, name_space, prefix;
    int64_t is_prefix;
    int64_t keys, bytes, keys_estimated, bytes_estimated;
    int64_t writes, written_bytes;
    struct t4_slice user, manager, busiest_key; /* empty: none stands out */
} t4_contents;

/* Something that a restore does not bring back as it was. */
typedef struct t4_warning {
    struct t4_slice key;
    const char *text;
    const char
        *danger;     /* its name, if it stops a change that does not accept it; or "" */
    int64_t missing; /* the object does not come back */
} t4_warning;

/* What a restore of the whole database does to a module or a trigger. */
typedef struct t4_script_change {
    const char *kind;   /* "module" or "trigger" */
    const char *name;   /* MODULE, or MODULE/TRIGGER */
    const char *change; /* "added", "removed" or "changed" */
    const char *detail; /* for people: versions, modes, and rights=definer */
} t4_script_change;

/*
 * The result of every function below.  Members that do not apply are zero.  Later versions
 * may append members to the report, and to the elements of its lists.
 */
typedef struct t4_report {
    t4_moment at;     /* the moment that was read, forked, merged or restored */
    t4_moment before; /* what it was compared with, or what it replaced */
    int64_t revision; /* that the call wrote; 0: it wrote nothing */
    int64_t more;     /* a limit cut a list short */
    /* Numbers of keys.  skipped: not written, because their lease does not exist. */
    int64_t count, created, updated, deleted, conflicting, skipped;
    int64_t bytes_read; /* of checkpoints and log, from the object store */
    size_t n_kvs, n_changes, n_conflicts, n_branches, n_periods;
    const t4_kv **kvs;
    const t4_difference **changes, **conflicts;
    const t4_branch **branches;
    const t4_period **periods;
    size_t n_transactions, n_buckets, n_problems;
    const t4_transaction **transactions;
    const int64_t *buckets;          /* changed keys in each interval of time */
    const struct t4_slice *problems; /* that a verification found, or a doubtful time */
    int64_t unresolved;              /* conflicts that prevent the write */
    int64_t target_revision; /* that a merge or a restore of keys was compared with */
    int64_t objects, bytes;  /* verified or collected */
    size_t n_scripts;
    const t4_script_change **scripts;
    int64_t leases; /* that had ended, and that an undo granted again */
    int64_t whole;  /* an undo restored the whole database */
    /* The request's selection of objects, deletions or routine writes was applied. */
    int64_t selected;
    int64_t routine; /* changes that T4_SKIP_ROUTINE left out */
    int64_t warned;  /* the number of warnings, including those beyond the list */
    size_t n_tallies, n_warnings, n_routine_buckets, n_deleted_buckets;
    const t4_tally **tallies; /* of the routine changes, or of all keys of a restore */
    const t4_warning **warnings;
    /* Two parts of `buckets`: routine changes, and deletions that are not routine. */
    const int64_t *routine_buckets, *deleted_buckets;
    size_t n_contents;
    const t4_contents **contents, *total;
    size_t n_dangers;
    const struct t4_slice *dangers; /* in a dry run: those that were not accepted */
    int64_t missing;                /* objects that do not come back; warnings say why */
    int64_t dependents;          /* objects beyond the selection that come back with it */
    struct t4_slice etcd_prefix; /* if the request or the database has its own */
} t4_report;

#define T4_MERGE_FAIL 0   /* after a conflict, write nothing */
#define T4_MERGE_OURS 1   /* the target keeps its value */
#define T4_MERGE_THEIRS 2 /* the source's value wins */

#define T4_DRY_RUN 2048u /* report the effects, and write nothing */
#define T4_COUNT_WRITES                                                                  \
    4096u                    /* diff: list every written key, with its number of writes */
#define T4_WITH_USERS 8192u  /* also take over the users and roles */
#define T4_FORCE 16384u      /* promote, unfork: even if a server holds the lock */
#define T4_ABORT 32768u      /* promote: undo an interrupted promotion */
#define T4_KEEP_FILES 65536u /* unfork: even if the branch has branches of its own */
#define T4_KEEP_SCRIPTS 131072u /* restore, reset: keep today's modules and triggers */
#define T4_SKIP_ROUTINE 262144u /* revisions, diff: only count heartbeats and the like */
#define T4_DELETED_ONLY 524288u /* revisions: deletions; restore: keys that are missing */
#define T4_WITH_MANAGERS 2097152u /* revisions: name the program that wrote */
#define T4_WITH_CHANGES 4194304u  /* revisions: add the old and the new values */
/* Required with `object` or `name_space`, so that an older library refuses the call. */
#define T4_OBJECTS 8388608u
#define T4_ONE_REVISION 16777216u /* restore, merge: even for several objects of a kind */
#define T4_NO_DEPENDENTS 33554432u /* restore: only list what a deletion took with it */

typedef struct t4_travel_options {
    size_t size;
    uint32_t flags;           /* those above, T4_KEYS_ONLY, T4_COUNT_ONLY */
    int32_t strategy;         /* merge: T4_MERGE_* */
    t4_moment at;             /* of `branch`, or of a diff's `after` */
    t4_moment before;         /* of a diff's `before` */
    struct t4_slice key, end; /* a range; no key: all keys */
    int64_t limit;            /* of each list; 0: only its size is limited, to 32 MiB */
    int64_t expires_ms;       /* fork: from now; 0: never */
    struct t4_slice root_password; /* fork: root becomes the only user */
    /* Within the range, only these objects, such as "deployment/web" in "shop". */
    struct t4_slice object, name_space;
    const char *accept; /* restore, merge: names of dangers, separated by commas */
} t4_travel_options;
#define T4_TRAVEL_OPTIONS_INIT                                                           \
    {                                                                                    \
        sizeof(t4_travel_options), 0, 0, {0, 0, 0}, {0, 0, 0}, {NULL, 0}, {NULL, 0}, 0,  \
            0, {NULL, 0}, {NULL, 0}, {NULL, 0}, NULL                                     \
    }

/*
 * A NULL branch means the open database.  `options` and `out` may be NULL; free *out with
 * t4_free().  These functions wait for the object store.
 *   T4_E_COMPACTED  the moment to read is no longer kept
 *   T4_E_NOTFOUND   there is no such branch
 *   T4_E_BUSY       another process has the database that would be changed
 *   T4_E_NOSPACE    a merge, or a change with T4_ONE_REVISION, is too large
 */

/* The keys at a moment, also below the compacted revision: kvs. */
T4_API t4_status t4_read_at(t4_db *db, const char *branch,
                            const t4_travel_options *options, t4_report **out,
                            t4_error *error);
/* The changes of options->key, or of one object, newest first. */
T4_API t4_status t4_history(t4_db *db, const char *branch,
                            const t4_travel_options *options, t4_report **out,
                            t4_error *error);
/* The changes from one branch or moment to another, in the order of the keys. */
T4_API t4_status t4_diff(t4_db *db, const char *before, const char *after,
                         const t4_travel_options *options, t4_report **out,
                         t4_error *error);
/* Who changed the range after options->before, up to options->at; newest first. */
T4_API t4_status t4_revisions(t4_db *db, const char *branch,
                              const t4_travel_options *options, t4_report **out,
                              t4_error *error);
/* Gives the present moment a label, which t4_restore_list() shows. */
T4_API t4_status t4_mark(t4_db *db, const char *text, t4_report **out, t4_error *error);
/* What can be restored: periods. */
T4_API t4_status t4_restore_list(t4_db *db, const char *branch,
                                 const t4_travel_options *options, t4_report **out,
                                 t4_error *error);
/* Restores a range or objects or, without a key, the whole database. */
T4_API t4_status t4_restore(t4_db *db, const char *branch,
                            const t4_travel_options *options, t4_report **out,
                            t4_error *error);

/* These do the same as the commands of t4 branch. */
T4_API t4_status t4_branch_list(t4_db *db, const char *branch,
                                const t4_travel_options *options, t4_report **out,
                                t4_error *error);
T4_API t4_status t4_branch_fork(t4_db *db, const char *branch,
                                const t4_travel_options *options, t4_report **out,
                                t4_error *error);
T4_API t4_status t4_branch_reset(t4_db *db, const char *branch,
                                 const t4_travel_options *options, t4_report **out,
                                 t4_error *error);
T4_API t4_status t4_branch_promote(t4_db *db, const char *branch,
                                   const t4_travel_options *options, t4_report **out,
                                   t4_error *error);
T4_API t4_status t4_branch_unfork(t4_db *db, const char *branch,
                                  const t4_travel_options *options, t4_report **out,
                                  t4_error *error);
/* A conflict is a result, not an error: check the report's `conflicting`. */
T4_API t4_status t4_branch_merge(t4_db *db, const char *branch, const char *into,
                                 const t4_travel_options *options, t4_report **out,
                                 t4_error *error);

#ifdef __cplusplus
}
#endif
#endif
