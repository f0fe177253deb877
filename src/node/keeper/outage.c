/*
 * outage.c - estimates how long the disk lasts while the object store is down.
 *
 * No log can be deleted meanwhile.  The volume's free space also shows the engine, other
 * databases and other programs, but it falls in large steps, and may rise.  So the log's own
 * growth is the least that we assume.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/keeper/outage_int.h"

#include "base/units.h"
#include "node/core/disk_int.h"
#include "node/member/member_int.h"

#define WINDOW_NS (600 * SECOND)        /* the rate is that of one to two of these */
#define SECONDS_MAX (365.0 * 24 * 3600) /* an idle disk */

bool
outage_is_known(struct core *c)
{
    if (c->leadership == NULL || c->options.store_is_built_in)
        return false;
    if (c->member != NULL && !c->leading)
        return c->member->leader_lacks_store;
    return metric_get(&c->metrics, METRIC_STORE_DEGRADED) != 0;
}

static int64_t
seconds_left(const struct disk_sample *then, const struct disk_sample *now)
{
    uint64_t used = now->logged - then->logged;
    double seconds = SECONDS_MAX;

    if (then->free > now->free && then->free - now->free > used)
        used = then->free - now->free;
    if (used > 0)
        seconds =
            (double)now->free / (double)used * (double)(now->ns - then->ns) / SECOND;
    return seconds < 1 ? 1 : (int64_t)(seconds < SECONDS_MAX ? seconds : SECONDS_MAX);
}

bool
outage_look(struct outage *o, struct core *c, uint64_t now_ns)
{
    struct disk_sample now = {.ns = now_ns};

    if (!outage_is_known(c)) {
        metric_set(&c->metrics, METRIC_OUTAGE_DISK_LEFT, 0);
        o->older.ns = 0;
        return false;
    }
    now.free = wal_nospace(c->wal) ? 0 : disk_free_bytes(c);
    now.logged = (uint64_t)metric_get(&c->metrics, METRIC_WAL_BYTES);
    if (o->older.ns == 0)
        o->older = o->newer = now;
    if (now.ns - o->newer.ns >= WINDOW_NS) {
        o->older = o->newer;
        o->newer = now;
    }
    if (now.ns - o->older.ns >= SECOND)
        metric_set(&c->metrics, METRIC_OUTAGE_DISK_LEFT,
                   now.free > 0 ? seconds_left(&o->older, &now) : 1);
    return true;
}
