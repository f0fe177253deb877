/*
 * metrics.h - the fleet on /metrics.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FLEET_METRICS_H
#define FLEET_METRICS_H

#include "fleet/tenant.h"

/*
 * Appends the metrics of the server's own node, with the others' added where a sum makes
 * sense, and then the fleet's.  Only `with_names` adds series for single databases.
 */
void fleet_render_metrics(struct fleet *f, bool with_names, struct buffer *out);

/* These two give the health checks the conditions behind the series. */
struct open_troubles {
    bool no_leader, no_space, store_fails, bucket_commits;
};
struct open_troubles fleet_troubles_of(struct node *node);
/* True if it has long been waking without a leader.  `why` may be NULL. */
bool fleet_wakes_without_leader(struct fleet *f, const char *name, struct error *why);
/* Calls fn for each tenant, without a lock. */
void fleet_list_health(const struct fleet *f, tenant_health_fn *fn, void *arg);

/* --- for the rest of fleet/ --------------------------------------------------------- */

struct meters;

enum fleet_event { FLEET_FAILURE, FLEET_REFUSAL, FLEET_EVENTS };

struct meters *meters_new(void);
void meters_free(struct meters *all);
/* Takes no lock. */
void meters_count(struct meters *all, enum fleet_event event);
/* These two enclose the life of a node.  They wait for a scrape that is in progress. */
void meters_add(struct meters *all, const char *name, struct node *node,
                uint64_t wake_ns);
void meters_remove(struct meters *all, const struct node *node);

#endif
