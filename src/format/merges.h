/*
 * merges.h - the record of the other states that a database contains.
 *
 * Merges find their base in it, as git does in the parents of commits.  A *timeline* is a
 * database from its beginning, or from a restore, up to the next restore.  So a later state
 * of a timeline contains all earlier ones.  Needs DATA_FORMAT_MERGES.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_MERGES_H
#define FORMAT_MERGES_H

#include "format/branches.h"

#define MERGES_KEY "merges" /* in space 's' */
#define MERGES_STATES_MAX 512u
#define MERGES_BYTES_MAX (128u << 10)

enum merged_how {
    MERGED_CONTINUED, /* the database went on from it, by a fork or a restore */
    MERGED_WRITTEN,   /* a merge took it, and all that the merge wrote came from there */
    MERGED_OTHER,     /* any other merge took it, or took a state that contains it */
    MERGED_UNDONE /* it repeats a state whose merge was undone; needs DATA_FORMAT_UNDONE_MERGES */
};

struct merged_state {
    struct branch_folder database;
    int64_t timeline; /* the revision of the restore that began it, or 0 */
    int64_t revision;
    uint64_t
        fork; /* a child of `database` whose first checkpoint holds the state, or 0 */
    enum merged_how how;
    int64_t since; /* the revision from which the record's database contains it */
    /*
     * The undo or the merge wrote the revisions after this, up to `since`.  0: at most `since`.
     * Only MERGED_UNDONE and MERGED_OTHER have it, and it needs DATA_FORMAT_UNDONE_MERGES.
     */
    int64_t began;
    struct t4_slice lo, hi; /* lo <= key < hi; an empty hi is no bound */
};

/* Start with zeros.  The slices are borrowed. */
struct merge_record {
    int64_t timeline; /* of the database itself */
    /* The highest `since` of a state that was dropped; of one that no other state covered. */
    int64_t trimmed, forgotten;
    struct merged_state *state; /* oldest first */
    size_t n;
};

bool merged_same_timeline(const struct merged_state *a, const struct merged_state *b);
bool merged_has_key(const struct merged_state *s, struct t4_slice key);

/* True if one of the states from number `first` on contains `s`, in all of its range. */
bool merge_record_covers(const struct merge_record *r, size_t first,
                         const struct merged_state *s);
void merge_record_add(struct merge_record *r, const struct merged_state *s);
/* First drops the states that exceed the limits. */
void merge_record_encode(struct buffer *out, struct merge_record *r);
/* Free the record even after a failure. */
bool merge_record_decode(struct t4_slice value, struct merge_record *r);
void merge_record_free(struct merge_record *r);

/*
 * For a main with this lineage.  If it began as an outside branch, it has inherited states of
 * another family, whose main would pass for itself.  This drops them.
 */
void merge_record_drop_foreign(struct merge_record *r, uint64_t lineage);

/*
 * Encodes the record of a database that goes on from a state, whose own record is `then`
 * (NULL: none).  The caller sets from.database, .revision, .since and, for a fork, .fork.
 * `lineage` is that of from.database.
 */
void merge_record_continue(struct buffer *out, const struct t4_slice *then,
                           struct merged_state from, uint64_t lineage);

#endif
