/*
 * pacing_int.h - holds writes back, so that checkpoints and watchers can follow the log.
 *
 * Writes wait here before they enter the intake's queue, so nothing else waits behind them.
 * Accounts share the allowed rate equally, and each account's writes keep their order.  A
 * write leaves after PACING_MAX_NS, even if that exceeds the rate.
 *
 * Threads: any, with the intake's lock.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_PACING_INT_H
#define NODE_PACING_INT_H

#include "base/units.h"
#include "node/node.h"

#define PACING_MAX_NS (150 * MILLISECOND)
/* For watchers.  API servers have thousands of writes in flight, which a short wait would not slow. */
#define PACING_WATCH_MAX_NS (2 * SECOND)

/* Per second; 0: any. */
struct pacing_rate {
    uint64_t bytes;  /* for checkpoints */
    uint64_t writes; /* for watchers */
};

/* Start with zeros. */
struct pacing {
    struct fair_queue held;
    uint64_t paid_ns; /* the writes so far have used up the rate until then */
    uint64_t due_ns;  /* no held write leaves before then */
};

/* Returns true if the request now waits here. */
bool pacing_hold(struct pacing *p, struct node_request *r, struct pacing_rate rate,
                 uint64_t now);
/* Returns a write that may go on.  After NULL, ask again at p->due_ns. */
struct node_request *pacing_next(struct pacing *p, struct pacing_rate rate, uint64_t now);

#endif
