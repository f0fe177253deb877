/*
 * world.c - chance, the queue of events, and the clients.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "world_int.h"

struct sim S;

static struct event *heap;
static uint32_t heap_n, heap_size;

uint64_t
random_below(uint64_t n)
{
    uint64_t z = (S.random += 0x9e3779b97f4a7c15);

    z = (z ^ (z >> 30)) * 0xbf58476d1ce4e5b9;
    z = (z ^ (z >> 27)) * 0x94d049bb133111eb;
    z ^= z >> 31;
    return n == 0 ? z : z % n;
}

bool
chance(uint32_t thousandths)
{
    return thousandths != 0 && random_below(1000) < thousandths;
}

void
sim_fail(const char *format, ...)
{
    va_list ap;

    va_start(ap, format);
    vsnprintf(S.why, sizeof(S.why), format, ap);
    va_end(ap);
    for (int i = 0; i < S.nodes && S.trace; i++) {
        const struct cluster *c = &S.n[i].c;

        printf("server %d: process %lu.%u%s, disk %d, promise %lu, log %lu of term %lu, "
               "list %lu\n",
               i, c->inc >> 32, (uint32_t)c->inc, S.n[i].is_unlisted ? ", unlisted" : "",
               (int)S.n[i].state, c->promise, c->log.last, log_term(&c->log, c->log.last),
               c->voters.index);
    }
    longjmp(S.fail, 1);
}

static bool
before(const struct event *a, const struct event *b)
{
    return a->at != b->at ? a->at < b->at : a->order < b->order;
}

void
event_add(struct event e)
{
    uint32_t i = heap_n++;

    if (heap_n > heap_size) {
        heap_size = heap_size * 2 + 1024;
        struct event *larger = realloc(heap, heap_size * sizeof(*heap));

        if (larger == NULL)
            abort();
        heap = larger;
    }
    e.order = ++S.order;
    while (i > 0 && before(&e, &heap[(i - 1) / 2])) {
        heap[i] = heap[(i - 1) / 2];
        i = (i - 1) / 2;
    }
    heap[i] = e;
}

static struct event
event_take(void)
{
    struct event top = heap[0], e = heap[--heap_n];
    uint32_t i = 0, k;

    while ((k = 2 * i + 1) < heap_n) {
        if (k + 1 < heap_n && before(&heap[k + 1], &heap[k]))
            k++;
        if (!before(&heap[k], &e))
            break;
        heap[i] = heap[k];
        i = k;
    }
    heap[i] = e;
    return top;
}

const struct event *
event_pending(uint32_t nth)
{
    return nth < heap_n ? &heap[nth] : NULL;
}

void
event_after(uint64_t delay, enum kind kind, int node)
{
    event_add((struct event){.at = S.now + delay,
                             .kind = kind,
                             .node = node,
                             .life = node >= 0 ? S.n[node].life : 0});
}

void *
copy_of(const void *p, size_t n)
{
    return memcpy(malloc(n), p, n);
}

void
heal(void)
{
    memset(S.cut, 0, sizeof(S.cut));
    memset(S.slow, 0, sizeof(S.slow));
    memset(S.link, 0, sizeof(S.link));
    S.healed_at = S.now;
    S.lose = S.twice = S.late = 0;
    S.store_lose = S.store_late = S.store_twice = S.store_error = 0;
    S.store_down = false;
    S.slow_chain = S.slow_swaps = S.slow_takes = 0;
    S.calm_since = S.now;
    node_end_clone();
    for (int i = 0; i <= S.nodes; i++) {
        S.n[i].full = S.n[i].hangs = S.n[i].store_in = S.n[i].store_out = false;
        S.n[i].sync_cost = 2 * MS;
        S.n[i].trouble = 0;
        S.n[i].needs_lock = false;
        if (S.n[i].paused > S.now || (S.n[i].up && S.n[i].c.leaving))
            node_kill(i);
        if (!S.n[i].gone)
            node_start(i);
    }
}

static void
client_step(int k)
{
    struct request *r = &S.client[k];
    int i = (int)random_below((uint64_t)S.nodes + S.n[S.nodes].up);

    event_after(S.pace / 2 + random_below(S.pace), E_CLIENT, -1 - k);
    /* Half of the clients have a long timeout. */
    if (r->open && S.now - r->began > (k % 4 < 2 ? 300 * MS : 5 * SEC))
        r->open = false; /* unknown outcome */
    if (r->open || S.quiet)
        return;
    r->write = k % 2;
    if (r->write || chance(300)) {
        int l = leader();
        if (l >= 0 && !chance(100))
            i = l;
    }
    if (!r->write && S.favorite >= 0 && chance(800))
        i = S.favorite;
    if (!S.n[i].up)
        return;
    *r = (struct request){true, r->write, ++S.ids, S.floor, 0, S.now, i};
    event_add((struct event){.at = S.now,
                             .kind = E_CLIENT,
                             .node = i,
                             .life = S.n[i].life,
                             .id = r->id,
                             .term = (uint64_t)k + 1});
}

/* The data of the event in progress. sim_begin() frees it after a longjmp(). */
static void *handled_data;

static void
handle(struct event *e)
{
    bool store = e->kind == E_READ_LOCK || e->kind == E_SWAP_LOCK || e->kind == E_TAKE ||
                 e->kind == E_PUT || e->kind == E_ATTACH;

    handled_data = e->data;
    if (store) {
        at_store(e);
    } else if (e->kind == E_CHECKPOINT) {
        make_checkpoint();
    } else if (e->node < 0) {
        client_step(-1 - e->node);
    } else if (S.n[e->node].up && (e->life == 0 || e->life == S.n[e->node].life)) {
        if (S.n[e->node].paused > S.now) {
            e->at = S.n[e->node].paused;
            event_add(*e);
            handled_data = NULL; /* the event keeps it */
            return;
        }
        at_server(e);
    }
    free(e->data);
    handled_data = NULL;
}

void
sim_run(uint64_t time)
{
    uint64_t end = S.now + time;

    while (heap_n > 0 && heap[0].at <= end) {
        struct event e = event_take();
        if (S.order > 5000000)
            sim_fail("messages multiply without limit");
        S.now = e.at;
        handle(&e);
    }
    S.now = end;
}

bool
sim_until(bool (*done)(void), uint64_t limit)
{
    uint64_t end = S.now + limit;

    while (!done()) {
        if (S.now >= end)
            return false;
        sim_run(5 * MS);
    }
    return true;
}

void
sim_begin(uint64_t seed, int nodes)
{
    free(handled_data);
    handled_data = NULL;
    while (heap_n > 0)
        free(heap[--heap_n].data);
    /* The large arrays are not cleared: nothing reads past what was written. */
    for (int i = 0; i < NODES_MAX; i++) {
        struct node *n = &S.n[i];
        n->up = n->gone = n->leads = n->store_out = n->store_in = n->up_open = false;
        n->sees_damage = n->meets_clone = false;
        n->state = DISK_GOOD;
        n->number = i < nodes ? i : -1;
        n->life = n->directories = n->paused = n->applied = n->left_at = n->take_term = 0;
        n->writes = n->syncing = 0;
        n->up_at = 0;
        if (n->w == NULL)
            n->w = malloc(sizeof(*n->w) * OPS_MAX);
        n->wants_votes = S.uses_votes;
        n->is_unlisted = false;
        n->writes_list = 0;
        new_directory(i);
    }
    memset(S.cut, 0, sizeof(S.cut));
    memset(S.slow, 0, sizeof(S.slow));
    S.hold = S.slow_chain = 0;
    S.held = S.favorite = -1;
    memset(S.client, 0, sizeof(S.client));
    S.chain.promise = S.chain.start = S.chain.last = S.chain.generation = 0;
    S.lost = S.stale = S.voted_jumps = S.led_term = S.lists = 0;
    S.on_list = NULL;
    S.chain.e[0] = S.committed[0] = (struct entry){0};
    S.committed_by[0] = 0;
    S.last_committed = S.floor = S.fence = S.checkpoint = S.checkpoint_by = 0;
    S.values = S.ids = S.acknowledged = S.reads = S.leaders = S.faults = S.swaps = 0;
    S.last_ack = S.longest_gap = S.gap_from = 0;
    S.quiet = false;
    S.seed = S.random = seed;
    S.now = SEC;
    S.order = 0;
    S.nodes = nodes;
    S.why[0] = 0;
    S.store_latency = 40 * MS;
    S.pace = 40 * MS;
    /* The lock of a new database. */
    memset(&S.lock, 0, sizeof(S.lock));
    S.lock.version = 1;
    S.etag = etag_of(&S.lock);
    for (int i = 0; i <= nodes; i++) {
        S.n[i].rate = 900 + random_below(201); /* clocks differ by up to a fifth */
        S.n[i].offset = random_below(1000) * SEC;
    }
    heal();
    for (int k = 0; k < CLIENTS; k++)
        event_after(random_below(S.pace), E_CLIENT, -1 - k);
    event_after(SEC, E_CHECKPOINT, -1);
}
