/*
 * limits.c - why writes are refused: a full disk, alarms, the quota.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/limits_int.h"

#include "base/log.h"
#include "base/units.h"
#include "node/disk_int.h"

void
limits_init(struct limits *l, struct core *core, const struct filling *filling)
{
    l->core = core;
    l->filling = filling;
    mutex_init(&l->lock);
}

void
limits_free(struct limits *l)
{
    mutex_destroy(&l->lock);
}

static void
show(struct limits *l)
{
    metric_set(&l->core->metrics, METRIC_NOSPACE,
               atomic_load(&l->nospace) || atomic_load(&l->disk_full));
    metric_set(&l->core->metrics, METRIC_CORRUPT, atomic_load(&l->corrupt));
}

/* --- a full or stuck disk ------------------------------------------------------------------- */

void
limits_wait_for_disk(struct limits *l, enum disk_waiter who, bool waits)
{
    atomic_store_explicit(&l->disk_wait_ns[who], waits ? core_now(l->core) : 0,
                          memory_order_relaxed);
}

bool
limits_disk_is_stuck(struct limits *l)
{
    for (int who = 0; who < DISK_WAITERS; who++) {
        uint64_t since = atomic_load(&l->disk_wait_ns[who]);

        if (since != 0 && core_now(l->core) > since + 2 * SECOND)
            return true;
    }
    return false;
}

void
limits_settle_space(struct limits *l)
{
    bool full = atomic_load(&l->wal_full) || atomic_load(&l->engine_full);

    if (atomic_exchange(&l->disk_full, full) == full)
        return;
    show(l);
    if (full)
        disk_log_full(l->core, atomic_load(&l->store_needs));
    else
        LOG_INFO("there is space again: alarm NOSPACE cleared", NULL);
}

/* --- the quota ------------------------------------------------------------------------------ */

/*
 * Stores the engine's size minus the bytes flushed so far (modulo 2^64).  Adding the bytes
 * inserted then counts every memtable exactly once.  During a flush, part of one would count
 * twice, so nothing is measured then.
 */
void
limits_measure(struct limits *l)
{
    struct t4_engine_stats stats = {.size = sizeof stats};
    bool is_complete = filling_is_complete(l->filling);
    uint64_t bytes = 0;
    t4_status status;

    if (mvcc_is_flushing(l->core->mvcc))
        return;
    if (!is_complete)
        l->is_estimate = true;
    status = engine_stats(l->core->engine, &stats);
    if (status == T4_OK)
        bytes = stats.in_use_bytes;
    else if (status == T4_E_CORRUPT)
        core_engine_damaged(l->core);
    /* Clients can already read what has not arrived from the checkpoint yet. */
    bytes += filling_missing_bytes(l->filling);
    atomic_store_explicit(&l->engine_measure, bytes - mvcc_flushed_bytes(l->core->mvcc),
                          memory_order_relaxed);
    l->is_estimate = !is_complete;
}

uint64_t
limits_used(const struct limits *l)
{
    return atomic_load_explicit(&l->engine_measure, memory_order_relaxed) +
           mvcc_inserted_bytes(l->core->mvcc);
}

/* --- the table of alarms -------------------------------------------------------------------- */

/* Returns the alarm's index in the table, or n_alarms if it is not active. */
static uint32_t
place_of(const struct limits *l, uint64_t member, int32_t kind)
{
    uint32_t i = 0;

    while (i < l->n_alarms &&
           (l->alarms[i].member != member || l->alarms[i].kind != kind))
        i++;
    return i;
}

static bool
has_kind(const struct limits *l, int32_t kind)
{
    for (uint32_t i = 0; i < l->n_alarms; i++)
        if (l->alarms[i].kind == kind)
            return true;
    return false;
}

bool
limits_has_alarm(const struct limits *l, uint64_t member, int32_t kind)
{
    /* No lock is needed: only the commit role changes the table, and the caller holds it. */
    return place_of(l, member, kind) < l->n_alarms;
}

bool
limits_alarms_are_full(const struct limits *l)
{
    return l->n_alarms == NODE_ALARMS_MAX;
}

bool
limits_set_alarm(struct limits *l, uint64_t member, int32_t kind, bool up, uint64_t index)
{
    bool fits = true;
    uint32_t i;

    mutex_lock(&l->lock);
    i = place_of(l, member, kind);
    if (!up && i < l->n_alarms) {
        l->alarms[i] = l->alarms[--l->n_alarms];
    } else if (up && i == l->n_alarms) {
        fits = l->n_alarms < NODE_ALARMS_MAX;
        if (fits)
            l->alarms[l->n_alarms++] = (struct alarm){member, kind, index};
    }
    atomic_store(&l->nospace, has_kind(l, ALARM_NOSPACE));
    atomic_store(&l->corrupt, has_kind(l, ALARM_CORRUPT));
    mutex_unlock(&l->lock);
    show(l);
    return fits;
}

void
limits_forget_alarms(struct limits *l)
{
    while (l->n_alarms > 0)
        limits_set_alarm(l, l->alarms[0].member, l->alarms[0].kind, false, 0);
}

uint32_t
limits_look(struct limits *l, uint64_t published,
            struct node_alarm out[NODE_ALARMS_MAX + 1])
{
    uint64_t self = l->core->identity.member_id;
    bool full = atomic_load(&l->disk_full);
    uint32_t shown = 0;

    mutex_lock(&l->lock);
    for (uint32_t i = 0; i < l->n_alarms; i++) {
        const struct alarm *a = &l->alarms[i];

        if (a->since > published)
            continue; /* raised, and not yet committed */
        out[shown++] = (struct node_alarm){a->member, a->kind};
        if (a->member == self && a->kind == ALARM_NOSPACE)
            full = false; /* it is listed once, whatever the causes */
    }
    mutex_unlock(&l->lock);
    if (full)
        out[shown++] = (struct node_alarm){self, ALARM_NOSPACE};
    return shown;
}
