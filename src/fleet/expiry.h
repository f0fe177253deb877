/*
 * expiry.h - lets the history of sleeping databases and branches expire.
 *
 * Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FLEET_EXPIRY_H
#define FLEET_EXPIRY_H

#include "fleet/fleet.h"

struct expirer *expirer_new(struct fleet *f);
void expirer_start(struct expirer *x);
void expirer_stop(struct expirer *x); /* after sleepers_stop(), which ends a visit */
void expirer_free(struct expirer *x);

/* It has closed, or its settings have changed, which also concerns its branches. */
void expirer_note(struct expirer *x, const char *name, uint64_t retention_ns,
                  bool with_branches);

/* Calls fn, without a lock, for each sleeper whose history is late, or will be. */
typedef void fleet_delays_fn(void *arg, const char *name, const struct history_delays *d);
void fleet_list_delays(struct fleet *f, fleet_delays_fn *fn, void *arg);

#endif
