/*
 * keepalives.h - leases kept alive over streams, one on each connection.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef LOAD_KEEPALIVES_H
#define LOAD_KEEPALIVES_H

#include "loop.h"

/*
 * Keeps the granted leases alive for the configured operations or seconds. Each stream
 * has in_flight keepalives pending, at most one per lease. A response without a TTL, or
 * for another lease, is a failure.
 */
void keepalives_run(const struct settings *s, const struct requests *q,
                    struct result *result);

#endif
