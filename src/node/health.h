/*
 * health.h - the one answer to "does this server work?".
 *
 * Every probe, status page and metric derives from it, so they cannot disagree. Add a new
 * reason here or in node_cluster_look(), never in a page.
 *
 * Threads: any, from node_open() to node_close().
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_HEALTH_H
#define NODE_HEALTH_H

#include "node/clock.h"
#include "node/node.h"

struct node_health {
    uint64_t leader;     /* the member that accepts writes, or 0 */
    bool leads;          /* that is this server */
    bool is_ready;       /* it can answer or forward every request, or is a standby */
    bool holds_writes;   /* it leads, and `why` keeps it from taking some or all writes */
    bool refuses_writes; /* all of them, although it may be ready for reads */
    bool blames_clock;   /* `why` is about clocks, so any other problem matters more */
    char why[600];       /* why it is not ready. If it is: what is degraded, or empty */
    struct clock_view clock;
};

void node_health(struct node *n, struct node_health *out);
/* True from just before node_options.fatal is called. */
bool node_has_failed(const struct node *n);

#endif
