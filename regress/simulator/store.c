/*
 * store.c - the lock, the chain and checkpoints.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "world_int.h"

void
print_set(const struct cluster_set *s, const char *end)
{
    for (int i = 0; i < S.nodes; i++)
        if (s->inc[i] != 0)
            printf(" %lu.%u", s->inc[i] >> 32, (uint32_t)s->inc[i]);
    printf("%s\n", end);
}

uint64_t
etag_of(const struct cluster_lock *l)
{
    uint64_t h = hash_entry(hash_entry(l->version, l->put_id, l->term), l->holder,
                            l->lease + l->claimed);

    for (int i = 0; i < CLUSTER_MAX; i++)
        h = hash_entry(h, l->set.inc[i], (uint64_t)i);
    return h;
}

static void
print_lock(const struct cluster_lock *l)
{
    printf("%9.3f lock: term %lu holder %lu members", S.now / 1e6, l->term,
           l->holder >> 32);
    print_set(&l->set, l->epoch ? " votes" : l->lease ? "" : " released");
}

static bool
may_take_lock(uint64_t directory)
{
    for (int i = 0; i < S.nodes; i++)
        if (cluster_same_directory(S.lock.set.inc[i], directory) ||
            S.lock.set.inc[i] == CLUSTER_GIVEN_UP)
            return true;
    return cluster_set_is_empty(&S.lock.set);
}

void
give_up_members(void)
{
    for (int i = 0; i < S.nodes; i++)
        if (S.lock.set.inc[i] != 0)
            S.lock.set.inc[i] = CLUSTER_GIVEN_UP;
    S.lock.term += 10000000;
    S.lock.version++;
    S.lock.claimed = S.lock.for_majority = false;
    S.etag = etag_of(&S.lock);
    if (S.trace)
        print_lock(&S.lock);
}

static void
swap_lock(const struct event *e)
{
    const struct cluster_lock *l = e->data;
    struct event answer = {
        .kind = E_LOCK_SWAP, .node = e->node, .life = e->life, .id = e->id};

    if (chance(S.store_error)) { /* an error before the effect */
        answer.status = STORE_UNKNOWN;
    } else if (e->etag != S.etag) {
        answer.status = STORE_REFUSED;
    } else {
        if (S.trace && (l->term != S.lock.term || l->epoch != S.lock.epoch ||
                        memcmp(&l->set, &S.lock.set, sizeof(l->set)) != 0 || !l->lease))
            print_lock(l);
        if (l->term != S.lock.term && S.lock.epoch == 0 && !may_take_lock(l->holder))
            sim_fail("server %d takes the lock from its members", e->node);
        S.lock = *l;
        S.etag = etag_of(l);
        for (int i = 0; i < S.nodes && l->epoch == 0; i++)
            if (l->set.inc[i] == 0 || (S.n[i].up && l->set.inc[i] == S.n[i].c.inc))
                S.n[i].state = DISK_GOOD;
    }
    answer.etag = etag_of(l);
    from_store(answer);
}

/* Uploads the winner's log and a reset entry. The real server needs several requests. */
static void
jump(int i, uint64_t term)
{
    const struct image *f = &S.n[i].file;
    struct image *chain = &S.chain;

    for (; chain->last < f->last; chain->last++)
        chain->e[chain->last + 1] = f->e[chain->last + 1];
    S.values++;
    chain->e[chain->last + 1] = (struct entry){
        term, S.values, hash_entry(chain->e[chain->last].hash, term, S.values),
        chain->e[chain->last].list};
    chain->last++;
    check_jump(i);
    chain->generation++;
}

static void
take_chain(const struct event *e)
{
    const struct node *n = &S.n[e->node];
    struct event answer = {
        .kind = E_TAKEN, .node = e->node, .life = e->life, .term = e->term, .id = e->id};

    if (S.fence > e->term)
        answer.status = STORE_REFUSED;
    else
        S.fence = S.chain.promise = e->term;
    if (e->id != 0 && S.fence == e->term && n->life == e->life &&
        n->take_term == e->term && !is_before_jump(n))
        jump(e->node, e->term);
    answer.data = malloc(sizeof(S.chain));
    image_copy(answer.data, &S.chain);
    from_store(answer);
}

/* A leader fences the chain late, which must then be a prefix of what it has committed. */
static void
attach_chain(struct event e)
{
    const struct node *n = &S.n[e.node];
    uint64_t k = S.chain.last;

    if (S.fence > e.term)
        e.status = STORE_REFUSED;
    else
        S.fence = S.chain.promise = e.term;
    if (S.fence == e.term && n->leads && n->c.term == e.term && !n->is_attached &&
        (k > n->c.commit ||
         (k >= n->file.start && n->file.e[k].hash != S.chain.e[k].hash)))
        sim_fail("the chain is not a prefix of the log of leader %d", e.node);
    e.kind = E_ATTACHED;
    e.id = k;
    from_store(e);
}

static void
put_chain(const struct event *e)
{
    const struct segment *s = e->data;
    struct event answer = {
        .kind = E_STORED, .node = e->node, .life = e->life, .id = e->id};
    uint64_t i = s->first;

    if (S.fence > s->term) {
        answer.status = STORE_REFUSED;
        from_store(answer);
        return;
    }
    if (s->first <= S.chain.start) /* a duplicate of an archived segment */
        i = S.chain.start + 1;
    else if (s->first > S.chain.last + 1 || S.chain.e[s->first - 1].hash != s->before)
        sim_fail("the chain is broken at %lu, term %lu", s->first, s->term);
    while (i <= s->last && i <= S.chain.last &&
           S.chain.e[i].hash == s->e[i - s->first].hash)
        i++;
    if (i <= s->last) {
        if (i <= S.chain.last)
            sim_fail("entry %lu is replaced in the chain", i);
        for (; i <= s->last; i++)
            S.chain.e[i] = s->e[i - s->first];
        S.chain.last = s->last;
    }
    from_store(answer);
}

void
make_checkpoint(void)
{
    int l = (int)random_below((uint64_t)S.nodes + 1);
    const struct cluster *c = &S.n[l].c;

    /* Only the leader that fenced the chain writes checkpoints. */
    if (S.n[l].up && S.n[l].leads && c->term == S.fence && !S.store_down &&
        !S.n[l].store_out && chance(500)) {
        uint64_t i = c->commit < c->chain_match ? c->commit : c->chain_match;
        if (i > S.checkpoint) {
            if (chance(500))
                S.chain.start = S.checkpoint;
            S.checkpoint = i;
            S.checkpoint_by = c->term;
        }
    }
    for (int k = 0; k < S.nodes; k++) {
        struct node *n = &S.n[k];
        if (!n->up || is_before_jump(n) || !chance(300) || n->disk.last < S.checkpoint ||
            n->writes != 0 || n->c.fetching || n->applied < S.checkpoint ||
            n->c.commit < S.checkpoint)
            continue;
        node_step(k, (struct cluster_event){.kind = EV_TRIMMED, .index = S.checkpoint},
                  NULL);
        n->disk.start = n->file.start = S.checkpoint;
    }
    event_after(SEC + random_below(4 * SEC), E_CHECKPOINT, -1);
}

void
at_store(struct event *e)
{
    switch (e->kind) {
    case E_READ_LOCK:
        from_store((struct event){.kind = E_LOCK_READ,
                                  .node = e->node,
                                  .life = e->life,
                                  .id = e->id,
                                  .etag = S.etag,
                                  .data = copy_of(&S.lock, sizeof(S.lock))});
        break;
    case E_SWAP_LOCK: swap_lock(e); break;
    case E_ATTACH: attach_chain(*e); break;
    case E_TAKE: take_chain(e); break;
    default: put_chain(e);
    }
}
