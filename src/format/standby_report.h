/*
 * standby_report.h - the object `probe/copier`: who copies into a standby, and how far it is.
 *
 * Pure functions, any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_STANDBY_REPORT_H
#define FORMAT_STANDBY_REPORT_H

#include "format/objects.h"

#define STANDBY_REPORT_KEY "probe/copier"

struct standby_report {
    uint64_t counter;
    uint64_t holder; /* a random number of the copier's process; 0: it has stopped */
    uint64_t home;   /* the same in each process of one server */
    char name[ADDRESS_BYTES];
    uint64_t time_ms; /* when it was written, by the copier's clock */
    /* The copy has all that the source had this long before.  At first: the time since it began. */
    uint64_t lag_ms;
    bool is_complete; /* the first copy is */
    int64_t revision;
    char leader[ADDRESS_BYTES]; /* of the primary; may be empty */
    bool uploads_later; /* that leader acknowledges writes before its store has them */
    char problem[512];
};

/*
 * The upper half of `holder` has the newest data format that the copier agrees to.  It is not a
 * line of its own, because t4 0.6.0 could then not share a standby with this version.
 */
uint64_t standby_holder(uint32_t random, uint32_t data_format);
/* 0: the copier has stopped, or does not say. */
uint32_t standby_holder_format(uint64_t holder);

void standby_report_encode(struct buffer *out, const struct standby_report *r);
/* Returns OK, CORRUPT, or UNSUPPORTED: a newer version wrote it. */
t4_status standby_report_decode(struct t4_slice text, struct standby_report *r);

#endif
