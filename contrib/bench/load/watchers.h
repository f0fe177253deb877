/*
 * watchers.h - watchers of the whole key space, and whether each gets every event.
 *
 * Watchers share connections, with one stream on each. A separate thread and completion
 * queue count their responses, so that they do not delay the load. Any error prints its
 * reason and ends the process.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef LOAD_WATCHERS_H
#define LOAD_WATCHERS_H

#include "settings.h"

struct watchers;

/* Returns once all watchers are established. */
struct watchers *watchers_start(const struct settings *s);
/*
 * Waits until each watcher has exactly `events` events. Returns the arrival time of the
 * last one, in ns.
 */
uint64_t watchers_wait(struct watchers *w, uint64_t events);
/* After watchers_wait(): the number of responses that carried the events. */
uint64_t watchers_responses(const struct watchers *w);
void watchers_end(struct watchers *w); /* frees it */

#endif
