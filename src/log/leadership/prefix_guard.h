/*
 * prefix_guard.h - holds back a new cluster until it knows that its prefix is unused.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef LEADERSHIP_PREFIX_GUARD_H
#define LEADERSHIP_PREFIX_GUARD_H

#include "log/leadership/leadership.h"

/* How long running servers may take to mark an emptied prefix.  Only tests change it. */
extern uint64_t prefix_mark_ns;

/*
 * Call it after leadership_identify() has found the prefix empty.  It repeats that call until the
 * prefix has a database or a mark, or has stayed empty for prefix_mark_ns.
 */
t4_status prefix_await_mark(struct leadership *l, struct leadership_ids *ids,
                            struct error *error);

#endif
