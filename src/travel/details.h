/*
 * details.h - what the log alone cannot tell about a transaction.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef TRAVEL_DETAILS_H
#define TRAVEL_DETAILS_H

#include "travel/travel_int.h"

#define TRAVEL_SAMPLE_KEYS 3 /* that a transaction lists */

/* A mirror writes on its own, but only repeats what the clients of its source wrote. */
static inline bool
travel_is_mirrored(const char *via, struct t4_slice name)
{
    return slice_equal(name, slice_str("mirror")) &&
           strcmp(via, origin_via_name(VIA_SERVER)) == 0;
}

/* False for a restore, a merge or a person at a shell, whose values name some earlier writer. */
bool travel_is_by_client(const char *via, struct t4_slice name);

/* The same change as a value format expects it. */
struct t4_change travel_change(const t4_difference *d);

/*
 * Gives the report's transactions what with_managers and with_changes ask for.  `writes` is
 * an array of struct past_write in the order of the revisions, either way.  Each is owned by
 * the index of its transaction.  If the limit on work or the size of a page ends the search,
 * *complete is the first such index that lacks its details.
 */
t4_status travel_add_details(const struct travel_context *c,
                             const struct travel_request *q,
                             const struct past_database *d, struct buffer *writes,
                             t4_report *report, size_t *complete, struct error *error);

/* Copies the key, the revision and both sides. */
t4_difference travel_copy_difference(struct owned *memory, const t4_difference *d);

#endif
