/*
 * retire.c - the manifest's list of checkpoints: which ones to add and
 * which to remove.
 * Pure.
 *
 * A checkpoint never returns to the list, unless it was set aside (aside.h).  From then on,
 * objects that only it reached may be deleted (pin.pml: mark = not listed).
 *
 * A restored checkpoint stays as long as anything from before it does.  Otherwise a reader
 * could replay the log across it, and bring the abandoned state back (history.pml).
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/checkpoint/checkpoint_int.h"

#define KEPT_LEAST 2u

void
list_take_off(struct manifest_object *m, uint32_t i)
{
    memmove(&m->checkpoint[i], &m->checkpoint[i + 1],
            (m->n_checkpoints - i - 1) * sizeof m->checkpoint[0]);
    m->n_checkpoints--;
    memset(&m->checkpoint[m->n_checkpoints], 0, sizeof m->checkpoint[0]);
}

/*
 * Takes off one that lies between two of almost the same time.  The newest two stay,
 * because recovery needs them, and so does the oldest, because it limits how far back a
 * restore can go.
 */
static void
make_room(struct manifest_object *m)
{
    uint32_t best = KEPT_LEAST;
    uint64_t least = UINT64_MAX;

    for (uint32_t i = KEPT_LEAST; i + 1 < m->n_checkpoints; i++) {
        uint64_t newer = m->checkpoint[i - 1].time_ms,
                 older = m->checkpoint[i + 1].time_ms;
        uint64_t gap = newer > older ? newer - older : 0;

        if (gap < least && !checkpoint_is_restored(&m->checkpoint[i])) {
            least = gap;
            best = i;
        }
    }
    list_take_off(m, best);
}

void
list_begin_at(struct manifest_object *m, uint32_t i, const struct checkpoint_object *o)
{
    while (i-- > 0)
        list_take_off(m, 0);
    m->newest = *o;
}

void
list_add(struct manifest_object *m, const struct checkpoint_object *newest,
         const uint8_t sha256[SHA256_BYTES])
{
    struct checkpoint_name *name = &m->checkpoint[0];

    if (m->n_checkpoints == MANIFEST_CHECKPOINTS_MAX)
        make_room(m);
    memmove(&m->checkpoint[1], &m->checkpoint[0],
            m->n_checkpoints * sizeof m->checkpoint[0]);
    m->n_checkpoints++;
    m->newest = *newest;
    *name = (struct checkpoint_name){.term = newest->term,
                                     .index = newest->index,
                                     .time_ms = newest->time_ms,
                                     .revision = newest->revision};
    memcpy(name->sha256, sha256, SHA256_BYTES);
}

bool
list_has(const struct manifest_object *m, const struct checkpoint_name *name)
{
    return manifest_lists(m, name->term, name->index);
}

void
list_insert(struct manifest_object *m, const struct checkpoint_name *name)
{
    uint32_t i;

    for (i = 0; i < m->n_checkpoints; i++)
        if (m->checkpoint[i].index == name->index)
            return;
    if (m->n_checkpoints == MANIFEST_CHECKPOINTS_MAX)
        make_room(m);
    for (i = m->n_checkpoints++; i > 0 && m->checkpoint[i - 1].index < name->index; i--)
        m->checkpoint[i] = m->checkpoint[i - 1];
    m->checkpoint[i] = *name;
}

bool
list_has_more_history(const struct manifest_object *now,
                      const struct manifest_object *old)
{
    for (const struct checkpoint_name *c = now->checkpoint;
         c < now->checkpoint + now->n_checkpoints; c++)
        if (c->index <= old->newest.index && !list_has(old, c))
            return true;
    return now->archive.next_slot < old->archive.next_slot;
}

uint32_t
list_count_restores(const struct manifest_object *m)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < m->n_checkpoints; i++)
        n += checkpoint_is_restored(&m->checkpoint[i]);
    return n;
}

static bool
oldest_may_go(const struct manifest_object *m, uint32_t least)
{
    const struct checkpoint_name *oldest;

    if (m->n_checkpoints <= least)
        return false;
    oldest = &m->checkpoint[m->n_checkpoints - 1];
    return !checkpoint_is_restored(oldest) || m->archive.last_index >= oldest->index;
}

bool
list_trim(struct manifest_object *m, uint32_t n)
{
    uint32_t before = m->n_checkpoints;

    while (n-- > 0 && oldest_may_go(m, KEPT_LEAST))
        list_take_off(m, m->n_checkpoints - 1);
    return m->n_checkpoints < before;
}

bool
list_trim_all(struct manifest_object *m)
{
    uint32_t before = m->n_checkpoints;

    while (oldest_may_go(m, 1))
        list_take_off(m, m->n_checkpoints - 1);
    return m->n_checkpoints < before;
}

/* Once the newest has left the window, it alone has every state within it. */
static uint32_t
kept_least(uint64_t retention_ms)
{
    return retention_ms > 0 ? 1 : KEPT_LEAST;
}

bool
list_retire(struct manifest_object *m, uint64_t now_ms, uint64_t retention_ms)
{
    uint64_t begin = now_ms > retention_ms ? now_ms - retention_ms : 0, bound = begin;
    bool changed = false;

    /* If the clock has jumped, one round must not empty the whole window (I8). */
    if (retention_ms > 0 && m->n_checkpoints > 0) {
        uint64_t oldest = m->checkpoint[m->n_checkpoints - 1].time_ms;

        if (bound > oldest + retention_ms / 4)
            bound = oldest + retention_ms / 4;
    }
    /*
     * The oldest one goes if the next one is also as old as the window, and can take its
     * place.  The bound does not apply to the first one that goes.  Otherwise, if nothing
     * was written for longer than a quarter of the window, no round could ever pass that
     * pause.
     */
    while (oldest_may_go(m, kept_least(retention_ms)) &&
           m->checkpoint[m->n_checkpoints - 2].time_ms <= (changed ? bound : begin)) {
        list_take_off(m, m->n_checkpoints - 1);
        changed = true;
    }
    return changed;
}

bool
list_oldest_serves(const struct manifest_object *m, uint64_t now_ms,
                   uint64_t retention_ms)
{
    return m->n_checkpoints >= kept_least(retention_ms) &&
           m->checkpoint[m->n_checkpoints - 1].time_ms + retention_ms <= now_ms;
}

bool
list_is_reached(const struct checkpoint_name *name, const struct chain_floor *place)
{
    return place->last_index + checkpoint_is_restored(name) >= name->index;
}

/* No checkpoint below a run's index has it.  Those that came during its fold lack it too. */
uint32_t
list_find_present(const struct manifest_object *m, uint64_t changed)
{
    uint32_t i = 0;

    for (uint32_t k = 0; k < m->newest.n_runs; k++)
        if (m->newest.run[k].index > changed)
            changed = m->newest.run[k].index;
    while (i + 1 < m->n_checkpoints && m->checkpoint[i + 1].index >= changed &&
           m->checkpoint[i + 1].revision == m->newest.revision)
        i++;
    return i;
}

const struct checkpoint_name *
list_next_to_expire(const struct manifest_object *m, uint64_t changed)
{
    uint32_t oldest = m->n_checkpoints - 1;

    if (m->n_checkpoints == 0)
        return NULL;
    if (!list_is_reached(&m->checkpoint[oldest], &m->archive))
        return &m->checkpoint[oldest];
    return oldest > list_find_present(m, changed) ? &m->checkpoint[oldest - 1] : NULL;
}
