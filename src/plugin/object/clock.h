/*
 * clock.h - the store's clock, as its responses have shown it.  Any thread; no requests.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef OBJECT_CLOCK_H
#define OBJECT_CLOCK_H

#include "plugin/object/object.h"

#define CLOCK_TOLERANCE_MS 60000 /* clocks that differ by less agree */

/* False for a directory, which has this machine's time, and until a response has a date. */
bool object_has_clock(const struct object_store *s);
/* The store's time now, to a few seconds.  0: no recent response tells it, or `s` is NULL. */
int64_t object_time_ms(const struct object_store *s);
/* For a command's entries: the wall clock, or the store's if ours is ahead of it. */
uint64_t object_checked_time_ms(const struct object_store *s);

#endif
