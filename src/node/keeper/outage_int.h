/*
 * outage_int.h - how long the disk lasts while the object store is down.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_OUTAGE_INT_H
#define NODE_OUTAGE_INT_H

#include "node/core/core_int.h"

struct disk_sample {
    uint64_t ns, free, logged;
};

struct outage {
    struct disk_sample older, newer;
};

/* True while this server's uploads fail, or those of its leader.  Any thread. */
bool outage_is_known(struct core *c);
/* [keeper] Updates METRIC_OUTAGE_DISK_LEFT.  False: there is no outage. */
bool outage_look(struct outage *o, struct core *c, uint64_t now_ns);

#endif
