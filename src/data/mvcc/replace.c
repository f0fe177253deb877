/*
 * replace.c - keeps readers out while the engine and the memtables are replaced.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/mvcc/mvcc_int.h"

#define POLL_NS 1000000u /* we poll, so that ending a read needs no lock */
#define CLOSING_NS 20000000u

bool
mvcc_pin_locked(struct mvcc *m)
{
    /* The caller may already hold a pin, so it must not wait here without a limit. */
    if (m->gate == GATE_CLOSING)
        condition_wait_for(&m->gate_changed, &m->view_lock, CLOSING_NS);
    while (m->gate == GATE_CLOSED)
        condition_wait(&m->gate_changed, &m->view_lock);
    if (m->gate == GATE_FAILED)
        return false;
    atomic_fetch_add_explicit(&m->pins, 1, memory_order_relaxed);
    return true;
}

bool
mvcc_pin(struct mvcc *m)
{
    bool pinned;

    mutex_lock(&m->view_lock);
    pinned = mvcc_pin_locked(m);
    mutex_unlock(&m->view_lock);
    return pinned;
}

void
mvcc_unpin(struct mvcc *m)
{
    atomic_fetch_sub_explicit(&m->pins, 1, memory_order_release);
}

void
mvcc_exclude_readers(struct mvcc *m)
{
    mutex_lock(&m->view_lock);
    m->gate = GATE_CLOSING;
    while (atomic_load(&m->pins) > 0)
        condition_wait_for(&m->gate_changed, &m->view_lock, POLL_NS);
    m->gate = GATE_CLOSED;
    atomic_store(&m->incomplete, true);
    mutex_unlock(&m->view_lock);
}

void
mvcc_reset(struct mvcc *m, struct engine *engine)
{
    struct memtable *old = m->active;

    mvcc_use_engine(m, engine);
    hashing_reset(&m->hashing);
    running_hash_restart(&m->running_hash, 0);
    excerpts_clear(&m->excerpts);
    previous_clear(&m->previous);
    if (m->job.flushing != NULL)
        memtable_unref(m->job.flushing);
    buffer_clear(&m->job.tidy_from);
    m->job.flushing = NULL;
    m->job.flush_stuck = m->job.compacting = m->job.compaction_next = false;
    m->active = memtable_new(m->options.memtable_bytes, m->hash_seed, m->options.pool);
    mvcc_view_change(m, m->active, old);
    while ((old = mvcc_oldest_frozen(m)) != NULL) {
        mvcc_view_change(m, NULL, old);
        memtable_unref(old);
    }
    mvcc_view_flushed(m, NULL);
    atomic_store(&m->frozen_count, 0);
    atomic_store(&m->active_bytes, 0);
    atomic_store(&m->bytes_flushed, atomic_load(&m->bytes_frozen));
}

void
mvcc_admit_readers(struct mvcc *m, bool usable)
{
    mutex_lock(&m->view_lock);
    m->gate = usable ? GATE_OPEN : GATE_FAILED;
    condition_broadcast(&m->gate_changed);
    mutex_unlock(&m->view_lock);
}
