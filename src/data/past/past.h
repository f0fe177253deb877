/*
 * past.h - read-only views of any kept moment, straight from the object store.
 *
 * A view is a checkpoint and the log after it, limited to a range of keys.  It fetches
 * only the files, or the single blocks, that a question needs.  It moves forward only:
 * each call must ask for a higher key than the call before.
 *
 * All functions block.  A struct past and its views belong to one thread at a time.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef PAST_PAST_H
#define PAST_PAST_H

#include "base/usage/usage.h"
#include "data/history/history.h"
#include "format/entry.h"
#include "include/t4.h"
#include "plugin/formats/formats.h"

/*
 * Hides the past as a compaction at this revision would: the states before it, and the log up
 * to it.  Views and scans then behave as if that part were no longer kept.
 */
struct past_floor {
    int64_t revision; /* 0: nothing is hidden */
    bool was_hit;     /* something was left out or refused because of it */
};

/* What the views of one request share.  Set the first members, and zero the rest. */
struct past {
    struct env *env;
    const char *tmp; /* a folder for sorting on disk */
    uint64_t timeout_ns;
    const _Atomic bool *cancelled; /* may be NULL */
    /* It pays for the views' memory; may be NULL.  Any call may then fail with NOMEM. */
    struct usage_account *account;
    const struct usage_refusal **refusal; /* receives the reason */
    /*
     * If one of the views reads a graft (plugin/object/graft.h), these are that store and the
     * most memory that all views may hold, even for root.  Otherwise they are zero.
     */
    const struct object_store *graft;
    uint64_t most_held;
    struct past_floor *floor; /* may be NULL */
    uint64_t scan_bytes;      /* a lower limit for past_is_spent(), or 0 */

    uint64_t bytes_read;
    uint64_t held, charged, waited_ns;
    struct past_run *runs; /* open ones, so that two views fetch them only once */
    struct past_file *files;
};

/* Sets what one part holds, which is in *held.  Less than before never fails. */
t4_status past_hold(struct past *p, size_t *held, size_t bytes, struct error *error);
t4_status past_check_cancelled(const struct past *p, struct error *error);
/* Has a task that began at this boot_ns() used up the bytes or the time of one request? */
bool past_is_spent(const struct past *p, uint64_t began_ns);

/* True if the floor hides the state at this revision, which then counts as a hit. */
bool past_hides(const struct past *p, int64_t revision);

struct past_database {
    struct object_store *store;
    struct objectlog *log; /* open on that store; opening a view changes its place */
    /* As in struct history_options. */
    const char *wal_dir;
    struct wal *wal;
    uint64_t committed;
};

struct past_view_options {
    struct past_database database;
    struct history_moment moment;
    /* If set, the view has every version after this revision, back to the last restore. */
    int64_t since;
    struct t4_slice key, range_end; /* as in etcd; no key: all keys */
    struct selection *selection;    /* walks and diffs skip other keys; may be NULL */
    bool system;                    /* show space 's' instead of the user's keys */
    bool is_for_lookups; /* the caller will only ask past_get() for a few keys */
};

struct history_options past_history_options(const struct past *p,
                                            const struct past_database *d);
/* Appends the internal keys that bound a range; `hi` is not part of it. */
void past_bounds(uint8_t space, struct t4_slice key, struct t4_slice range_end,
                 struct buffer *lo, struct buffer *hi);

/* The smallest range with some keys.  Start with zeros. */
struct past_span {
    struct buffer key, range_end;
};
void past_span_add(struct past_span *s, struct t4_slice key);
/* For looking up those keys in the newest state.  The result points into the span. */
struct past_view_options past_span_lookups(const struct past_span *s,
                                           const struct past_database *d);
void past_span_free(struct past_span *s);

struct past_view;
/* COMPACTED: the moment is no longer kept.  FUTURE: the revision does not exist yet. */
t4_status past_open(struct past *p, const struct past_view_options *o,
                    struct past_view **out, struct error *error);
void past_close(struct past_view *v); /* NULL is allowed */
t4_moment past_moment(const struct past_view *v);
/* A key that was deleted up to this revision may have left no trace. */
int64_t past_forgotten_below(const struct past_view *v);

/*
 * A t4_kv with version 0 stands for a key that does not exist.  Its mod_revision is that
 * of the deletion, if known.  Its bytes are valid until the next call on the view.
 */
t4_status past_get(struct past_view *v, struct t4_slice key, t4_kv *out,
                   struct error *error);
/*
 * Limits past_next() to a range within the one that the view was opened with.  False: the
 * view has already passed its start.
 */
bool past_narrow(struct past_view *v, struct t4_slice key, struct t4_slice range_end);
/* Returns the next existing key, or DONE. */
t4_status past_next(struct past_view *v, t4_kv *out, struct error *error);

t4_kv past_kv(struct t4_slice key, const struct version *v);
/* Do they have the same value and lease, or are both missing? */
bool past_same(const t4_kv *a, const t4_kv *b);
/* Returns kv, or NULL if the key does not exist. */
const t4_kv *past_existing(const t4_kv *kv);

/* Receives one item, valid during the call.  Returns false to stop. */
typedef bool past_difference_fn(void *arg, const t4_difference *d);

/*
 * Reports the keys that differ between two unused views of the same range, in order.  If
 * `after` was opened with `since`, it reports every written key, and counts the writes.
 */
t4_status past_diff(struct past_view *before, struct past_view *after,
                    past_difference_fn *fn, void *arg, struct error *error);

/*
 * Reports the changes of o->key from o->moment back to the start of the window, newest
 * first.  Each has `revision` and `after`.  *at is the moment that was found.
 */
t4_status past_history(struct past *p, const struct past_view_options *o, t4_moment *at,
                       past_difference_fn *fn, void *arg, struct error *error);

struct past_write {
    struct t4_slice key;
    int64_t revision;
    size_t owner; /* for the caller */
};
typedef void past_write_fn(void *arg, const struct past_write *w, const t4_difference *d);
/*
 * Reports the versions before and after each write, if they are still kept.  It takes only
 * the leading writes that lie between the same two checkpoints, reorders them, and sets *n to
 * their number.  *view is NULL or from the last call; the caller closes it at the end.
 */
t4_status past_find_writes(struct past *p, const struct past_database *d,
                           struct past_write *writes, size_t *n, struct past_view **view,
                           past_write_fn *fn, void *arg, struct error *error);
/*
 * The same for one write, in a view that was opened with `since`.  Keys must ascend, and the
 * writes of one key must come newest first.
 */
t4_status past_find_write(struct past_view *v, const struct past_write *w,
                          past_write_fn *fn, void *arg, struct error *error);

/* --- the log itself ----------------------------------------------------------------- */

/* Reads the kept log in intervals, each from one checkpoint to the next. */
struct past_scan {
    /* Revisions or times; zero is no bound.  `after` is excluded, and `until` is included. */
    t4_moment after, until;
    const int64_t *revisions; /* sorted; if there are any, only these */
    size_t n_revisions;
    bool oldest_first; /* the order of the intervals; within one, entries always ascend */
    /* Both return false to stop.  `mutations` is positioned for entry_next(). */
    bool (*entry)(struct past_scan *s, const struct entry *e,
                  struct byte_reader *mutations);
    /*
     * Both or neither are set.  For each interval, context() gets the entries that entry()
     * does not get, from up to `look_back_ms` before the interval on.  So the two together
     * see the same entries, whatever the bounds are.
     */
    void (*interval_begins)(struct past_scan *s);
    bool (*context)(struct past_scan *s, const struct entry *e,
                    struct byte_reader *mutations);
    uint64_t look_back_ms;
    bool (*interval_done)(struct past_scan *s); /* may be NULL */
    /*
     * May be NULL.  Follows the entries of an interval that ends in a restore of the whole
     * database.  `e` has the restore's revision, time and, if it is known, origin.
     */
    bool (*restore)(struct past_scan *s, const struct entry *e, int64_t restored);

    /* The checkpoint at which the limit on work ended the scan; zeros if it did not. */
    t4_moment cut;
};
t4_status past_scan(struct past *p, const struct past_database *d, struct past_scan *s,
                    struct error *error);
/* Does the kept log reach back to the first entry that the scan asks for? */
bool past_scan_is_kept(const struct past_database *d, const struct past_scan *s);

#endif
