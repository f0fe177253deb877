/*
 * transit.h - the state of a move, and the mark of an online one in a lock.
 *
 * The object lies in the old store, beside the lock of main, of a catalog or of a tenant, and
 * covers their branches.  Pure functions, any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_TRANSIT_H
#define FORMAT_TRANSIT_H

#include "format/objects.h"

#define TRANSIT_KEY "probe/transit"

enum transit_phase {
    TRANSIT_OPEN,
    TRANSIT_CLOSING, /* a catalog's; a write of a tenant that has not moved reopens it */
    TRANSIT_FROZEN,  /* no request to the old store gets its answer */
    TRANSIT_MOVED
};

struct transit {
    uint64_t counter; /* 0: there is no such object */
    uint64_t run;     /* only this run of the move may go on; 0: it was aborted */
    uint32_t phase;
    bool is_split;        /* a catalog's: some tenants may have moved */
    uint64_t patience_ms; /* a server ends a freeze that has held it up this long */
    uint64_t question;    /* not 0: each server writes it into the new store */
    char to[LOCATION_BYTES];
};

void transit_encode(struct buffer *out, const struct transit *t);
/* Returns OK, CORRUPT or UNSUPPORTED. */
t4_status transit_decode(struct t4_slice text, struct transit *t);

/* True for the lock of main or of a branch, as main's store names it. */
bool transit_is_lock(struct t4_slice key);
bool transit_has_mark(const struct lock_object *l);
/*
 * Edits a lock's text: MOVE_BEGUN adds the mark, MOVE_NONE removes it, and MOVE_DONE makes it
 * final.  False: there is nothing to change, or the lock has another mark or is damaged.
 */
bool transit_mark(struct buffer *text, enum move_state mark, const char *to);

#endif
