/*
 * removals.h - probe/removed: the branches that a database has removed last, and the names of
 * those that have gone without such a record.  Pure functions.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_REMOVALS_H
#define FORMAT_REMOVALS_H

#include "format/branches.h"

#define REMOVED_KEY "probe/removed"
#define REMOVED_MAX 1024u

struct removed_ids {
    uint64_t id[REMOVED_MAX]; /* oldest first */
    size_t n;
};

void removed_ids_encode(struct buffer *out, const struct removed_ids *r);
/* After a failure, the list is empty. */
bool removed_ids_decode(struct t4_slice text, struct removed_ids *out);
bool removed_ids_has(const struct removed_ids *r, uint64_t id);

/*
 * A branch is *missing* if the primary lacks it, and has no record of its removal.  A standby may
 * then have its only copy.  Its line there is marked like that of a removed branch, and the name
 * becomes NAME-missing-ID.  A fork cannot make such a line, because it draws the id last.
 */
bool branch_is_missing(const struct branch_line *line);
/* The ID at the end of such a name, or 0. */
uint64_t missing_name_id(const char *name);
/* These give the line the name of a missing branch, or NAME-removed-ID. */
void branch_name_as_missing(struct branch_line *line);
void branch_name_as_removed(struct branch_line *line);

#define MISSING_HINT                                                                     \
    "save it with t4 restore --from if you need it, then unfork it at the primary "      \
    "under this name"

#endif
