/*
 * network.c - delays, loses and duplicates messages and requests to the store.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>
#include <string.h>

#include "world_int.h"

static uint64_t
travel(void)
{
    if (chance(S.late))
        return random_below(chance(100) ? 10 * SEC : 500 * MS);
    return 100 + random_below(400);
}

/* Ends the message before the term changes. */
static void
limit_to_one_term(const struct image *f, struct cluster_msg *m)
{
    uint64_t last = m->prev + 1;

    if (m->prev < f->start)
        sim_fail("a winner asks for entry %lu, which a checkpoint has", last);
    while (last < m->last && f->e[last + 1].term == f->e[last].term)
        last++;
    m->last = last;
    m->run[m->nruns++] = (struct cluster_run){m->prev + 1, f->e[last].term};
}

/* Returns when the message has left, or 0 if it is lost. */
static uint64_t
occupy(struct link *l, uint64_t entries)
{
    if (l->loses_entries && l->busy_until > S.now)
        return 0;
    if (l->busy_until < S.now)
        l->busy_until = S.now;
    if (!l->loses_entries || entries <= 1)
        return l->busy_until += entries * l->entry_cost;
    l->busy_until += l->reconnect;
    return 0;
}

void
send_message(int i, const struct cluster_msg *m)
{
    const struct node *n = &S.n[i];
    struct packet p;
    int copies = 1 + chance(S.twice);
    int to = n->meets_clone && S.n[S.nodes].number == (int)m->to ? S.nodes : (int)m->to;
    size_t size = offsetof(struct packet, e);
    uint64_t left;

    if (S.cut[i][to] || chance(S.lose))
        return;
    p.m = *m;
    p.generation = n->file.generation;
    if (m->kind == MSG_ENTRIES)
        limit_to_one_term(&n->file, &p.m);
    if (p.m.last > m->prev) {
        memcpy(p.e, &n->file.e[m->prev + 1], sizeof(p.e[0]) * (p.m.last - m->prev));
        size += sizeof(p.e[0]) * (p.m.last - m->prev);
    }
    left = occupy(&S.link[i][to], p.m.last - m->prev);
    p.queued_at = left > S.now ? S.now : 0;
    while (left != 0 && copies-- > 0)
        event_add((struct event){.at = left + travel() + S.slow[i][to],
                                 .kind = E_MESSAGE,
                                 .node = to,
                                 .life = 0,
                                 .data = copy_of(&p, size)});
}

static bool
reaches_store(int i)
{
    return !S.store_down && !S.n[i].store_out && !chance(S.store_lose);
}

void
to_store(struct event e, const void *data, size_t size)
{
    int copies = 1 + chance(S.store_twice);

    S.requests++;
    e.life = S.n[e.node].life;
    if ((S.slow_chain && e.kind == E_PUT) || (S.slow_swaps && e.kind == E_SWAP_LOCK)) {
        e.at = S.now + (e.kind == E_PUT ? S.slow_chain : S.slow_swaps);
        e.data = copy_of(data, size);
        event_add(e);
        return;
    }
    if (S.hold && e.kind == E_SWAP_LOCK &&
        memcmp(&((const struct cluster_lock *)data)->set, &S.lock.set,
               sizeof(S.lock.set))) {
        e.at = S.now + S.hold;
        e.data = copy_of(data, size);
        S.hold = 0;
        S.held = e.node;
        event_add(e);
        return;
    }
    if (!reaches_store(e.node)) {
        if (!chance(S.store_late))
            return;
        copies = 1;
        e.at = S.now + random_below(60 * SEC);
    } else {
        e.at = S.now + S.store_latency / 2 + random_below(S.store_latency) +
               (e.kind == E_TAKE ? S.slow_takes : 0);
        if (chance(10)) {
            e.at += random_below(300 * MS);
            S.spikes++;
        }
    }
    while (copies-- > 0) {
        e.data = data ? copy_of(data, size) : NULL;
        event_add(e);
        e.at += random_below(chance(S.store_late) ? 30 * SEC : 5 * MS);
    }
}

void
from_store(struct event e)
{
    if (S.n[e.node].store_in || S.store_down || chance(S.store_lose)) {
        free(e.data);
        return;
    }
    if (e.kind != E_LOCK_READ && chance(S.store_error))
        e.status = STORE_UNKNOWN; /* an error after the effect */
    e.at = S.now + S.store_latency / 4 + random_below(S.store_latency / 4 + 1);
    event_add(e);
}

void
node_isolate(int i, bool on)
{
    for (int k = 0; k <= S.nodes; k++)
        if (k != i)
            S.cut[i][k] = S.cut[k][i] = on;
}
