/*
 * limits.c - why writes wait or are refused: the disk's state, alarms, the quota.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/core/limits_int.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/env/file.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/shortage.h"
#include "node/core/disk_int.h"

#define STUCK_NS (2 * SECOND)
#define PERIOD_NS (150 * SECOND) /* two of them are the window of the alert T4DiskSlow */
#define SLOW_SYNCS_MIN 3u        /* any busy machine has one or two */
#define LOG_AGAIN_NS (60 * SECOND)

/* Identifies the folder in which a relative data directory begins. */
static uint64_t
working_directory(const struct core *c)
{
    struct env_stat st = {0};

    if (c->data_dir[0] != '/')
        c->options.env->stat(c->options.env->state, ".", &st, NULL);
    return st.inode;
}

void
limits_init(struct limits *l, struct core *core, const struct filling *filling,
            const _Atomic bool *intake_is_stalled)
{
    l->core = core;
    l->filling = filling;
    l->intake_is_stalled = intake_is_stalled;
    l->working_directory = working_directory(core);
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

/* --- the disk ------------------------------------------------------------------------------- */

void
limits_wait_for_disk(struct limits *l, enum disk_waiter who, bool waits)
{
    atomic_store_explicit(&l->disk_wait_ns[who], waits ? core_now(l->core) : 0,
                          memory_order_relaxed);
}

/* Two databases that sync at the same instant may lose a sample, which does not matter. */
t4_status
limits_sync_log(struct limits *l, struct error *error)
{
    struct sync_times *s = &l->core->options.watch->syncs;
    uint64_t began = core_now(l->core);
    t4_status status = wal_sync(l->core->wal, NULL, error);
    uint64_t now = core_now(l->core), number = now / PERIOD_NS;
    struct sync_period *p = &s->period[number % 2];

    if (atomic_exchange(&p->number, number) != number)
        p->n = p->n_slow = 0;
    p->n++;
    p->n_slow += now - began > SLOW_SYNC_NS;
    s->average_ns = (3 * s->average_ns + now - began) / 4;
    return status;
}

static void
look_at_syncs(const struct sync_times *s, uint64_t now, struct disk_view *v)
{
    for (const struct sync_period *p = s->period; p < s->period + 2; p++)
        if (p->number + 1 >= now / PERIOD_NS) {
            v->n_slow_syncs += p->n_slow;
            v->n_syncs += p->n;
        }
    v->sync_ns = v->n_syncs > 0 ? s->average_ns : 0;
    /* The 99th percentile alone would take minutes to show that a busy disk has turned slow. */
    v->is_slow = v->n_slow_syncs >= SLOW_SYNCS_MIN &&
                 (v->n_slow_syncs > v->n_syncs / 100 || v->sync_ns > SLOW_SYNC_NS);
}

static uint64_t
waited_ns(struct limits *l, enum disk_waiter who, uint64_t now)
{
    uint64_t since = atomic_load(&l->disk_wait_ns[who]);

    if (since == 0 || since > now ||
        (who == DISK_WAITER_ENGINE && !atomic_load(l->intake_is_stalled) &&
         mvcc_frozen_count(l->core->mvcc) < FROZEN_MAX))
        return 0;
    return now - since;
}

static void
look_at_waits(struct limits *l, uint64_t now, struct disk_view *v)
{
    const char *shortage = atomic_load(&l->disk_full)     ? "the disk is full"
                           : shortage_of(RESOURCE_FILES)  ? "out of file descriptors"
                           : shortage_of(RESOURCE_MEMORY) ? "out of memory"
                                                          : NULL;

    for (enum disk_waiter who = 0; who < DISK_WAITERS; who++) {
        uint64_t ns = waited_ns(l, who, now);

        if (ns > STUCK_NS)
            v->trouble = shortage != NULL ? shortage : "the disk does not respond";
        /* A restore brackets many calls, so it may take long on a sound disk. */
        if (shortage == NULL && who != DISK_WAITER_RESTORE && ns > v->pending_ns)
            v->pending_ns = ns;
    }
    v->is_hung = v->pending_ns > STUCK_NS;
    ASSERT(!v->is_hung || v->trouble != NULL);
}

static bool
may_log(_Atomic uint64_t *next_ns, uint64_t now)
{
    uint64_t due = atomic_load(next_ns);

    return now >= due &&
           atomic_compare_exchange_strong(next_ns, &due, now + LOG_AGAIN_NS);
}

/* Whoever looks also logs, because any one thread may hang with the disk. */
void
limits_look_at_disk(struct limits *l, struct disk_view *out)
{
    struct sync_times *s = &l->core->options.watch->syncs;
    uint64_t now = core_now(l->core);
    char text[24];

    *out = (struct disk_view){.is_gone = atomic_load(&l->log_is_gone)};
    look_at_waits(l, now, out);
    look_at_syncs(s, now, out);
    if (out->is_hung && may_log(&s->log_hung_at_ns, now)) {
        snprintf(text, sizeof text, "%" PRIu64, out->pending_ns / SECOND);
        LOG_WARN("the disk does not respond, so this server cannot write", "data_dir",
                 l->core->data_dir, "seconds", text, "hint",
                 "check the disk with dmesg, and replace it if this lasts", NULL);
        atomic_store(&l->has_logged_hang, true);
    } else if (out->trouble == NULL && atomic_exchange(&l->has_logged_hang, false)) {
        LOG_INFO("the disk responds again", NULL);
    }
    if (out->is_slow && out->sync_ns > SLOW_SYNC_NS / 4 &&
        may_log(&s->log_slow_at_ns, now)) {
        snprintf(text, sizeof text, "%" PRIu64, out->sync_ns / MILLISECOND);
        LOG_WARN("syncs of the log are slow, and writes wait for them", "data_dir",
                 l->core->data_dir, "average_ms", text, "hint",
                 "move other writers off the disk, or use a faster one", NULL);
    }
}

/* Returns NOTFOUND only if the folder is gone. */
static t4_status
stat_log(struct limits *l, const char *path, struct env_stat *st)
{
    struct env *env = l->core->options.env;
    t4_status status = env->stat(env->state, path, st, NULL);

    /* A program that embeds us may have changed its working directory. */
    return status == T4_E_NOTFOUND && working_directory(l->core) != l->working_directory
               ? T4_E_IO
               : status;
}

bool
limits_lacks_log(struct limits *l)
{
    char *path = env_path(l->core->data_dir, "wal");
    struct env_stat st;
    bool lacks =
        l->core->options.store_is_built_in &&
        (atomic_load(&l->log_is_gone) || stat_log(l, path, &st) == T4_E_NOTFOUND);

    mem_free(path);
    return lacks;
}

/*
 * The open files of a removed folder still take writes, but no restart would find them, and only
 * a bucket would have a copy.  The folder may come back, but a new one of that name is not ours.
 */
bool
limits_find_log(struct limits *l)
{
    bool was_gone = atomic_load(&l->log_is_gone);
    struct env_stat st;
    t4_status status;
    char *path;

    if (!l->core->options.store_is_built_in)
        return true;
    path = env_path(l->core->data_dir, "wal");
    status = stat_log(l, path, &st);
    if (status == T4_E_NOTFOUND && !was_gone) {
        atomic_store(&l->log_is_gone, true);
        LOG_ERROR("the log's folder was removed or moved; refusing further writes",
                  "path", path, "hint",
                  "put it back, or run t4 snapshot save before you stop this server, and "
                  "restore from that snapshot",
                  NULL);
    } else if (status == T4_OK && !was_gone) {
        l->log_folder = st;
    } else if (status == T4_OK && st.inode == l->log_folder.inode &&
               st.born_ns == l->log_folder.born_ns) {
        atomic_store(&l->log_is_gone, false);
        LOG_INFO("the log's folder is back; accepting writes", NULL);
    }
    mem_free(path);
    return !atomic_load(&l->log_is_gone);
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
