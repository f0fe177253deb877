/*
 * recheck.h - for permissions that change without an entry in the hub's log.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef WATCH_RECHECK_H
#define WATCH_RECHECK_H

struct watch_hub;

/* As watch_hub_ask_guards(), but the hub does not wait for the next entry.  Any thread. */
void watch_hub_recheck(struct watch_hub *h);

#endif
