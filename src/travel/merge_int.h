/*
 * merge_int.h - what the files of a merge share.
 *
 * sql-like-docs/internals/branches.md explains the method.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef TRAVEL_MERGE_INT_H
#define TRAVEL_MERGE_INT_H

#include "base/memory.h"
#include "format/merges.h"
#include "travel/travel_int.h"

/*
 * A gap stands for a source whose own merges are unknown.  Its timeline is this plus its
 * revision, so that no other state covers it, and later merges pass it on.
 */
#define GAP_TIMELINE (INT64_C(1) << 62)

/* A database at one moment: the source, the target, or a state that both contain. */
struct merge_side {
    struct past_database database;
    struct history_moment moment;
    t4_moment at;
    bool can_record, has_scripts;
    bool can_record_began;      /* of a merged_state */
    struct buffer stored;       /* its record; empty: it has none */
    struct merge_record record; /* decoded, and with the side's own state added last */
    struct past_view *deletions, *undone_deletions;
    struct buffer leases; /* ids, big endian and sorted; only of the source */
};

struct merge {
    const struct travel_context *context;
    const struct travel_request *request;
    struct past past;
    struct plan plan;
    struct merge_side source, target;
    struct t4_slice lo, hi; /* the request's range, as in a merged_state */

    /* The earlier of the forks by which the two left their common ancestor. */
    struct past_database fork_database;
    struct checkpoint_name fork;
    struct past_view *fork_view, *undone_fork_view; /* each can look up a key only once */

    bool has_gap; /* the records may lack merges that brought keys to the source */
};

/* --- merge_sides.c ------------------------------------------------------------------ */

/* Completes a side whose database is open.  Close it even after a failure. */
t4_status merge_side_read(struct merge *m, struct merge_side *s, t4_moment at,
                          struct error *error);
/* Refuses an outside branch that has lost writes that the target has merged. */
t4_status merge_check_not_behind(const struct merge *m, struct error *error);
void merge_side_close(struct merge_side *s);
/* Returns the newest state of a timeline that the record has for this key, or NULL. */
const struct merged_state *merge_newest(const struct merge_record *r,
                                        const struct merged_state *timeline,
                                        struct t4_slice key);
/* Did the side go on from this state, by forks and restores? */
bool merge_continues(const struct merge_side *side, const struct merged_state *state);
/* The revision of `of` up to which `by` contains it, for this key; 0: no record says. */
int64_t merge_shared_revision(const struct merge_side *of, const struct merge_side *by,
                              struct t4_slice key);
/* False if the two may have exchanged this key in merges that the records lack. */
bool merge_is_recorded(const struct merge *m, struct t4_slice key);
plan_record_fn merge_write_record;

/* --- merge_base.c ------------------------------------------------------------------- */

/* Adds the keys that the merge must write to the plan. */
t4_status merge_plan(struct merge *m, struct error *error);

/* --- merge_undone.c ----------------------------------------------------------------- */

/* False if merge_plan_undone() would take no key. */
bool merge_has_undo(const struct merge *m);
/*
 * Sets *is_taken and plans the key if one side's version comes from undoing a merge of the other.
 * d->before is the target's version, d->after the source's.
 */
t4_status merge_plan_undone(struct merge *m, const t4_difference *d, bool *is_taken,
                            struct error *error);

/* --- merge_versions.c --------------------------------------------------------------- */

/* Both open *view if it is NULL.  The second also finds a deletion since the fork, if that is kept. */
t4_status merge_read_fork(struct merge *m, struct past_view **view, struct t4_slice key,
                          t4_kv *out, struct error *error);
t4_status merge_read_side(struct merge *m, const struct merge_side *s,
                          struct past_view **view, struct t4_slice key, t4_kv *out,
                          struct error *error);
/* Sets *never if the logs prove that nothing was merged on either side since the fork. */
t4_status merge_find_earlier(struct merge *m, bool *never, struct error *error);
/* Sets *may if the source may have had the target's key with this lease, and deleted it. */
t4_status merge_may_have_deleted(struct merge *m, const t4_kv *leased, bool *may,
                                 struct error *error);
/* Plans a key without a base.  d->before is the target's version, d->after the source's. */
t4_status merge_by_versions(struct merge *m, const t4_difference *d, struct error *error);

#endif
