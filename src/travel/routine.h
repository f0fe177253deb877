/*
 * routine.h - tells routine writes, such as heartbeats, from the changes that people look for.
 *
 * The rules are in ref/t4-log.md.  One thread at a time.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef TRAVEL_ROUTINE_H
#define TRAVEL_ROUTINE_H

#include "travel/details.h"

/* A put is routine after this many updates of its key by the same user within the period. */
#define ROUTINE_UPDATES 10
#define ROUTINE_PERIOD_MS (15 * 60 * 1000)

/* Remembers the recent writes of a log, in memory that `p` pays for. */
struct routine;
struct routine *routine_new(const struct formats *formats, struct past *p);
void routine_forget(struct routine *r);
void routine_free(struct routine *r); /* NULL is allowed */
void routine_begin_entry(struct routine *r);
/*
 * Takes the mutations in the order of the log.  `rest` has those of the entry that follow `m`.
 * NOMEM: the account has no room.
 */
t4_status routine_judge(struct routine *r, const struct entry *e,
                        const struct mutation *m, struct byte_reader rest,
                        bool *is_routine, struct error *error);

/* The same for the net change of a key in `period_ms`, which is 0 if it is unknown. */
bool routine_is_difference(const struct formats *formats, const t4_difference *d,
                           int64_t period_ms);

/* Routine changes by kind or by prefix.  The last count is for all further groups. */
#define ROUTINE_GROUPS 64
struct routine_counts {
    int64_t of[ROUTINE_GROUPS + 1];
};
/*
 * The routine changes of a list, each noted at the item that follows it.  So the list can be cut
 * into pages anywhere.  Start with zeros, and free `notes`.
 */
struct routine_groups {
    size_t n;
    t4_tally at[ROUTINE_GROUPS]; /* their names belong to the report that was read */
    struct buffer notes;
};
/* Returns the index of the mutation's count.  `range` is the first key of the request. */
size_t routine_group(struct routine_groups *g, const struct formats *formats,
                     struct t4_slice range, const struct mutation *m, t4_report *report);
/* Call it in the order of the items. */
void routine_note(struct routine_groups *g, size_t item, size_t group, int64_t count);
/*
 * Sets the report's `routine` and its tallies, largest first, for its n items from `first` on.
 * The last page also gets the changes after them.
 */
void routine_report(const struct routine_groups *g, size_t first, size_t n,
                    t4_report *report);
/* Reports a whole read, and then passes the notes on to c->routine or frees them. */
void routine_conclude(const struct travel_context *c, struct routine_groups *g, size_t n,
                      t4_report *report);

/* A put with a lease, or the server's own write.  An undo of a period leaves these alone. */
bool routine_is_upkeep(const struct entry *e, const struct mutation *m);

#endif
