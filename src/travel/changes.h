/*
 * changes.h - finds the changes that a request selects, each with its old and its new value.
 *
 * A list of revisions and an undo both use this, so the same filters select the same changes.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef TRAVEL_CHANGES_H
#define TRAVEL_CHANGES_H

#include "travel/travel_int.h"

struct change_search {
    const struct travel_context *context;
    const struct travel_request *request;
    const struct past_database *database;
    t4_report *report; /* counts the bytes read */
    /* Unlike in routine.h, frequent updates are not routine: they may be the incident. */
    bool skips_routine;
    /* It takes as long as it needs, and fails if the history lacks a change. */
    bool is_exhaustive;
    /*
     * Gets each change with its T4_MATCH_*, in no useful order.  Any status but OK ends the
     * search.
     */
    t4_status (*take)(struct change_search *s, const t4_difference *d, uint32_t verdict,
                      struct error *error);
    bool
        has_enough; /* take() may set this; the search then ends at the next checkpoint */

    /* About the change that take() is getting. */
    bool is_merged; /* a merge wrote it */
    bool is_trigger_creation;

    int64_t routine; /* changes that were skipped */
    t4_moment cut;   /* as in struct past_scan */
};
t4_status changes_find(struct change_search *s, struct error *error);

/* These two need only the log. */
bool changes_selects_key(const struct travel_request *q, const struct mutation *m);
bool changes_selects_entry(const struct travel_request *q, const struct entry *e);
bool changes_is_merge(const struct entry *e);

#endif
