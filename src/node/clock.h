/*
 * clock.h - the time that a server puts on its entries, and whether its clocks agree.
 *
 * Entries never go back in time, so a clock that is ahead for a moment would spoil their
 * times for long.  A step of the wall clock is therefore followed only once it has lasted.
 * Until then the boot clock continues the old time.  No deletion rests on this time alone:
 * see log/objectlog/ages.h.
 *
 * Threads: any.  The databases of one server share a clock, so one that wakes knows of a step.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_CLOCK_H
#define NODE_CLOCK_H

#include "base/env/thread.h"
#include "plugin/object/clock.h"

/* An offset is a time of day minus the boot clock, in milliseconds. */
struct server_clock {
    struct env *env;                   /* [const] */
    struct object_store *store;        /* [const] may be NULL */
    struct mutex lock;                 /* a leaf */
    _Atomic int64_t offset;            /* [lock to set] the one that we follow */
    _Atomic bool has_step;             /* [lock to set] the wall clock has another one: */
    int64_t step_offset, step_boot_ms; /* [lock] which, and since when */
    bool has_seen_store;               /* [lock] */
    /* [lock] Entries up to this time may have wrong times. */
    int64_t wrong_until_ms;
};

enum clock_problem { CLOCKS_AGREE, CLOCK_STEPPED, CLOCK_UNLIKE_STORE, CLOCK_BEHIND_LOG };

struct clock_view {
    enum clock_problem problem;
    int64_t difference_ms; /* positive, or 0 if they agree */
    char why[160];
    const char *remedy;
    int64_t wrong_until_ms; /* also after they agree again */
};

void server_clock_init(struct server_clock *c, struct env *env,
                       struct object_store *store);
void server_clock_free(struct server_clock *c);
/* Takes no lock while the wall clock runs evenly. */
uint64_t server_clock_now_ms(struct server_clock *c, uint64_t boot_ns);
/* newest_ms: the time of a database's newest entry. */
void server_clock_look(struct server_clock *c, uint64_t newest_ms,
                       struct clock_view *out);

#define CLOCK_WARNING_BYTES 320
/* For a request that names `time_ms`.  False: there is no reason to doubt that time. */
bool clock_warning(const struct clock_view *v, int64_t time_ms, bool is_of_server,
                   char text[CLOCK_WARNING_BYTES]);

#endif
