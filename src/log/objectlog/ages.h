/*
 * ages.h - measures how long things have existed, so that no wrong clock deletes them (I8).
 *
 * An age starts at zero when a caller first names the thing.  It is a lower bound: it grows
 * by the boot clock, which nobody can set.  Across a reboot or a change of machine, it grows
 * by what both the wall clock and the store's own clock have counted.
 *
 * The ages are kept in the store.  Every version of that object is a lower bound, so a late,
 * lost or damaged write can only delay a deletion.  Any process may write it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef OBJECTLOG_AGES_H
#define OBJECTLOG_AGES_H

#include "format/ages.h"
#include "log/objectlog/objectlog.h"

#define AGES_OF_CHECKPOINTS AGES_PREFIX "checkpoints"
#define AGES_OF_BRANCHES AGES_PREFIX "branches"
#define AGES_OF_CLAIMS AGES_PREFIX "claims"
#define AGES_OF_DROPS AGES_PREFIX "drops"
#define AGES_OF_REVISIONS AGES_PREFIX "revisions"

/*
 * Sets the age of each of n things, given their ids.  They must exist already, and be all
 * of their kind: the object `key` forgets others.  Beyond AGES_MAX, an age stays zero until
 * there is room.  The ages are lower bounds even after a failure, which is never PRECONDITION.
 */
t4_status ages_measure(struct objectlog *log, const char *key, struct age *things,
                       size_t n, struct error *error);

/* Lets one thing begin with this age, or raises its age to that.  It forgets no other. */
[[nodiscard]] t4_status ages_credit(struct objectlog *log, const char *key,
                                    struct age thing, struct error *error);

/* For a caller that counts by itself while it runs.  Neither repeats a request. */
[[nodiscard]] t4_status ages_store(const struct objectlog_options *o, const char *key,
                                   const struct age_list *present, struct error *error);
/* The stored ages, brought up to the present.  After a failure they are lower, or missing. */
struct age_list ages_recall(const struct objectlog_options *o, const char *key);

#endif
