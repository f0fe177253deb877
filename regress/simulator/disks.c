/*
 * disks.c - the logs of the servers, and the faults of their disks.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>

#include "world_int.h"

void
image_copy(struct image *to, const struct image *from)
{
    to->promise = from->promise;
    to->start = from->start;
    to->last = from->last;
    to->applied = from->applied;
    to->generation = from->generation;
    memcpy(&to->e[to->start], &from->e[to->start],
           sizeof(to->e[0]) * (to->last - to->start + 1));
}

uint64_t
hash_entry(uint64_t previous, uint64_t term, uint64_t value)
{
    uint64_t h = previous * 0x9e3779b97f4a7c15 + term * 0xff51afd7ed558ccd + value + 1;

    return (h ^ (h >> 29)) * 0xc4ceb9fe1a85ec53;
}

static void
apply_write(struct image *d, const struct write *w)
{
    switch (w->kind) {
    case W_TERM: d->promise = w->index; break;
    case W_CUT: d->last = w->index; break;
    case W_BEGIN: d->applied = d->start = w->index; /* fallthrough */
    case W_ENTRY:
        d->e[w->index] = w->e;
        d->last = w->index;
        break;
    }
}

void
disk_write(struct node *n, struct write w)
{
    if (n->writes == OPS_MAX || (w.kind != W_TERM && w.index >= LOG_MAX))
        sim_fail("simulator: too many writes");
    apply_write(&n->file, &w);
    w.end = n->file.last;
    n->w[n->writes++] = w;
}

void
begin_sync(int i)
{
    struct node *n = &S.n[i];

    if (n->syncing || !n->writes || n->hangs)
        return;
    n->syncing = n->writes;
    event_after(100 + random_below(n->sync_cost), E_SYNCED, i);
}

void
make_durable(struct node *n, uint32_t count)
{
    for (uint32_t k = 0; k < count; k++)
        apply_write(&n->disk, &n->w[k]);
    n->writes -= count;
    memmove(n->w, n->w + count, sizeof(*n->w) * n->writes);
}

void
terms_of(const struct image *d, uint64_t start, struct cluster_log *l)
{
    /* A checkpoint does not record the term of its last entry. */
    log_begin(l, start, start > d->start || chance(500) ? d->e[start].term : 0);
    for (uint64_t i = start + 1; i <= d->last; i++)
        log_grow(l, i, d->e[i].term);
}

void
new_directory(int i)
{
    struct node *n = &S.n[i];

    n->disk.promise = n->disk.start = n->disk.last = n->disk.applied = 0;
    n->disk.generation = 0;
    n->sees_damage = false;
    n->disk.e[0] = (struct entry){0};
    n->directory = ((uint64_t)(i + 1) * 1000 + n->directories++) << 32;
    node_snapshot(i);
}

void
node_lose_disk(int i)
{
    struct node *n = &S.n[i];

    node_stop(i, 0);
    new_directory(i);
    n->state = DISK_LOST;
    node_start(i);
}

void
node_snapshot(int i)
{
    image_copy(&S.n[i].snapshot, &S.n[i].disk);
}

void
node_set_back(int i)
{
    node_stop(i, 0);
    image_copy(&S.n[i].disk, &S.n[i].snapshot);
    S.n[i].state = DISK_BEHIND;
}

void
node_damage(int i, uint64_t entries)
{
    struct image *d = &S.n[i].disk;

    node_kill(i);
    d->last = d->last - d->start > entries ? d->last - entries : d->start;
    if (chance(500) && d->last > d->start) /* the promise was in that part, too */
        d->promise = d->e[d->last].term;
    S.n[i].state = DISK_BEHIND;
    S.n[i].sees_damage = chance(500);
}

void
node_clone(int i)
{
    struct node *clone = &S.n[S.nodes];

    clone->number = i;
    clone->directory = S.n[i].directory;
    image_copy(&clone->disk, &S.n[i].snapshot);
    node_start(S.nodes);
}

void
node_end_clone(void)
{
    struct node *clone = &S.n[S.nodes];

    if (clone->number < 0)
        return;
    node_kill(S.nodes);
    S.n[clone->number].state = DISK_BEHIND;
    clone->number = -1;
}

/* Whether the set keeps an intact member if this server loses its disk. */
static bool
survives(const struct cluster_set *s, int lost)
{
    uint32_t members = 0, intact = 0;

    for (int i = 0; i < S.nodes; i++) {
        members += s->inc[i] != 0;
        intact += cluster_same_directory(s->inc[i], S.n[i].directory) && i != lost &&
                  !S.n[i].gone;
    }
    return members == 0 || intact > 0;
}

bool
may_lose_disk(int i)
{
    const struct event *e;

    if (!survives(&S.lock.set, i) || S.n[S.nodes].number >= 0)
        return false;
    for (int k = 0; k < S.nodes; k++)
        if (k != i &&
            (S.uses_votes ? S.n[k].state != DISK_GOOD : S.n[k].state == DISK_BEHIND))
            return false;
    for (int k = 0; k < S.nodes; k++)
        if (S.n[k].up && S.n[k].c.swap.open && !survives(&S.n[k].c.swap.want.set, i))
            return false;
    for (uint32_t k = 0; (e = event_pending(k)) != NULL; k++)
        if (e->kind == E_SWAP_LOCK && e->etag == S.etag &&
            !survives(&((struct cluster_lock *)e->data)->set, i))
            return false;
    return true;
}

bool
may_spoil_disk(int i)
{
    for (int k = 0; k < S.nodes; k++)
        if (k != i && S.n[k].state != DISK_GOOD)
            return false;
    return may_lose_disk(i);
}
