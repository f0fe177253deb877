/*
 * world.c - the simulated servers, network and store, and the checker.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "world.h"

struct sim S;

enum kind {
    E_TICK,
    E_MESSAGE,
    E_SYNCED,
    E_INSTALL,
    E_READ_LOCK, /* at the store */
    E_SWAP_LOCK, /* at the store */
    E_LOCK_READ, /* the answer */
    E_LOCK_SWAP, /* the answer */
    E_TAKE,      /* the chain, at the store */
    E_TAKEN,     /* the answer */
    E_PUT,       /* a segment, at the store */
    E_STORED,    /* the answer */
    E_BEGIN,
    E_LIST,
    E_ATTACH, /* at the store */
    E_ATTACHED,
    E_TAKE_AGAIN, /* retry timers */
    E_PUT_AGAIN,
    E_CLIENT,
    E_CHECKPOINT
};

struct event {
    uint64_t at, order, life;
    enum kind kind;
    int node;
    uint64_t id, etag, term;
    enum cluster_status status;
    void *data; /* freed when the event is done */
};

struct packet {
    struct cluster_msg m;
    uint64_t generation;
    struct entry e[64];
};

static struct event *heap;
static uint32_t heap_n, heap_size;
static struct cluster_actions out;

/* ---- random numbers, events ---- */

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

static void
push(struct event e)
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
pop(void)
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

static void
after(uint64_t delay, enum kind kind, int node)
{
    push((struct event){.at = S.now + delay,
                        .kind = kind,
                        .node = node,
                        .life = node >= 0 ? S.n[node].life : 0});
}

static void *
copy(const void *p, size_t n)
{
    return memcpy(malloc(n), p, n);
}

/* ---- logs and disks ---- */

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

static uint64_t
mix(uint64_t previous, uint64_t term, uint64_t value)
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

static void
log_write(struct node *n, struct write w)
{
    if (n->writes == OPS_MAX || (w.kind != W_TERM && w.index >= LOG_MAX))
        sim_fail("simulator: too many writes");
    apply_write(&n->file, &w);
    w.end = n->file.last;
    n->w[n->writes++] = w;
}

static void
begin_sync(int i)
{
    struct node *n = &S.n[i];

    if (n->syncing || !n->writes || n->hangs)
        return;
    n->syncing = n->writes;
    after(100 + random_below(n->sync_cost), E_SYNCED, i);
}

static void
make_durable(struct node *n, uint32_t count)
{
    for (uint32_t k = 0; k < count; k++)
        apply_write(&n->disk, &n->w[k]);
    n->writes -= count;
    memmove(n->w, n->w + count, sizeof(*n->w) * n->writes);
}

static void
terms_of(const struct image *d, uint64_t start, struct cluster_log *l)
{
    /* A checkpoint does not record the term of its last entry. */
    log_begin(l, start, start > d->start || chance(500) ? d->e[start].term : 0);
    for (uint64_t i = start + 1; i <= d->last; i++)
        log_grow(l, i, d->e[i].term);
}

/* ---- the checker ---- */

/* A jump ends the history that such a server still has. */
static bool
is_before_jump(const struct node *n)
{
    return n->file.generation < S.chain.generation;
}

const struct cluster_voters *
committed_voters(void)
{
    return &S.list[S.committed[S.last_committed].list].voters;
}

/* A voter's disk is good again once it has a committed list that names its process. */
static void
note_named(struct node *n)
{
    const struct cluster_voters *v = committed_voters();

    if (v->is_open && v->set.inc[n->number] == n->c.inc && n->applied >= v->index &&
        n->c.synced >= n->applied) {
        n->state = DISK_GOOD;
        n->sees_damage = n->c.o.lost_entries = false;
    }
}

/* With a bad disk and a silent voter, a jump may lose entries. Nothing is promised then. */
static void
check_voted_jump(void)
{
    bool has_bad_disk = S.n[S.nodes].number >= 0;

    S.voted_jumps++;
    for (int i = 0; i < S.nodes; i++)
        has_bad_disk |= S.n[i].state == DISK_BEHIND;
    if (has_bad_disk && S.member_wait != CLUSTER_FOREVER)
        longjmp(S.fail, 1);
}

static void
check_commit(int i, uint64_t index)
{
    struct node *n = &S.n[i];

    if (index > n->file.last)
        sim_fail("server %d commits %lu, its log ends at %lu", i, index, n->file.last);
    for (uint64_t k = n->applied + 1; k <= index; k++) {
        if (k <= n->file.start || is_before_jump(n))
            continue;
        if (k > S.last_committed) {
            S.committed[k] = n->file.e[k];
            S.committed_by[k] = n->c.term;
            S.last_committed = k;
        } else if (S.committed[k].hash != n->file.e[k].hash) {
            sim_fail("two contents for entry %lu: server %d", k, i);
        }
    }
    if (index > n->applied)
        n->applied = index;
    if (index <= n->c.synced && chance(100))
        n->disk.applied = index;
}

/* A new leader's log must hold everything that an earlier term committed. */
static void
check_leader(int i, uint64_t term)
{
    const struct image *f = &S.n[i].file;
    uint64_t k = S.last_committed;

    S.leaders++;
    if (term == S.led_term)
        sim_fail("term %lu has two leaders", term);
    S.led_term = term;
    if (is_before_jump(&S.n[i]))
        return;
    while (k > 0 && S.committed_by[k] >= term)
        k--;
    if (k > f->last || (k >= f->start && f->e[k].hash != S.committed[k].hash))
        sim_fail("leader %d of term %lu lacks the committed entry %lu", i, term, k);
}

/* Whether server k has long been able to answer the winner i. */
static bool
could_answer(int k, int i)
{
    const struct node *n = &S.n[k];
    bool has_twin =
        S.n[S.nodes].number == n->number || S.n[S.nodes].number == S.n[i].number;

    return n->up && n->paused < S.calm_since && !S.cut[i][k] && !S.cut[k][i] && !S.lose &&
           !S.late && !S.store_down && !n->store_in && !n->store_out && !has_twin &&
           !n->is_old && !is_before_jump(n) && S.now - S.calm_since > 5 * SEC &&
           cluster_same_directory(S.lock.set.inc[n->number], n->directory);
}

/* The chain has just got this server's log and a jump. What the log lacks is now lost. */
static void
check_jump(int i)
{
    uint64_t k = S.chain.start;

    while (k < S.last_committed && k + 1 < S.chain.last &&
           S.committed[k + 1].hash == S.chain.e[k + 1].hash)
        k++;
    for (int other = 0; other < S.nodes && k < S.last_committed; other++)
        if (other != i && could_answer(other, i) && S.n[other].disk.last > k &&
            S.n[other].disk.e[k + 1].hash == S.committed[k + 1].hash)
            sim_fail("server %d gives up entry %lu, which server %d has", i, k + 1,
                     other);
    if (k < S.last_committed && S.member_wait == CLUSTER_FOREVER)
        sim_fail("server %d gives up entry %lu instead of waiting", i, k + 1);
    if (S.trace)
        printf("%9.3f server %d jumps, and gives up %lu entries\n", S.now / 1e6, i,
               S.last_committed - k);
    S.lost += S.last_committed - k;
    S.last_committed = k;
    if (S.floor > k)
        S.floor = k;
    for (int c = 0; c < CLIENTS; c++)
        if (S.client[c].floor > k)
            S.client[c].floor = k;
}

static void
check_response(struct request *r, uint64_t index, uint64_t hash)
{
    if (is_before_jump(&S.n[r->node])) {
        S.stale++;
        r->open = false;
        return;
    }
    if (index < r->floor || (r->write && index == r->floor))
        sim_fail("%s answered at %lu by server %d; %lu had been seen before it began",
                 r->write ? "write" : "read", index, r->node, r->floor);
    if (index != 0 && S.committed[index].hash != hash)
        sim_fail("%s answered from another history at %lu", r->write ? "write" : "read",
                 index);
    if (index > S.floor)
        S.floor = index;
    r->open = false;
    if (r->write) {
        S.acknowledged++;
        if (S.gap_from != 0 && S.now - S.gap_from > S.longest_gap)
            S.longest_gap = S.now - S.gap_from;
        S.gap_from = S.last_ack = S.now;
    } else {
        S.reads++;
    }
}

/* Responds to the requests that the applied state now covers. */
static void
answer_clients(int i)
{
    struct node *n = &S.n[i];

    for (int k = 0; k < CLIENTS; k++) {
        struct request *r = &S.client[k];
        if (!r->open || r->node != i || r->index == 0 || r->index > n->applied)
            continue;
        if (r->write)
            check_response(r, r->index, n->file.e[r->index].hash);
        else
            check_response(r, n->applied, n->file.e[n->applied].hash);
    }
}

/* ---- servers ---- */

static uint64_t
clock_of(const struct node *n)
{
    return n->offset + S.now * n->rate / 1000;
}

static void upload_more(int i);
static void perform_actions(int i, const struct packet *p, struct cluster_actions *o);

static void
print_set(const struct cluster_set *s, const char *end)
{
    for (int i = 0; i < S.nodes; i++)
        if (s->inc[i] != 0)
            printf(" %lu.%u", s->inc[i] >> 32, (uint32_t)s->inc[i]);
    printf("%s\n", end);
}

static void
show_voters(struct node *n)
{
    uint32_t k = n->file.e[n->file.last].list;
    struct cluster_voters v = S.list[k].voters;

    v.is_open &= S.list[k].generation >= n->file.generation;
    cluster_set_voters(&n->c, &v);
}

/* Makes the next entry hold the list that the leader has asked for, if any. */
static void
prepare_list(int i)
{
    struct node *n = &S.n[i];
    struct cluster_voters v = n->c.next;

    if (!n->c.has_next)
        return;
    if (++S.lists == LISTS_MAX)
        sim_fail("lists of voters multiply without limit");
    v.index = n->file.last + 1;
    v.term = n->c.term;
    for (int k = 0; k < S.nodes; k++)
        if (v.since[k] == CLUSTER_THIS_ENTRY)
            v.since[k] = v.index;
    if (S.trace) {
        printf("%9.3f server %d logs %s list %lu%s:", S.now / 1e6, i,
               v.is_open ? "open" : "closed", v.index, n->must_jump ? " and jumps" : "");
        print_set(&v.set, "");
    }
    if (S.on_list != NULL)
        S.on_list(i);
    n->writes_list = S.lists;
    S.list[S.lists].voters = v;
    S.list[S.lists].generation = n->file.generation;
    cluster_set_voters(&n->c, &v);
}

static void
step(int i, struct cluster_event ev, const struct packet *p)
{
    struct node *n = &S.n[i];

    ev.now = clock_of(n);
    cluster_step(&n->c, &ev, &out);
    perform_actions(i, p, &out);
    if (!n->up || !n->leads)
        return;
    upload_more(i);
    if (n->c.log.last < n->c.base) {
        prepare_list(i);
        step(i, (struct cluster_event){.kind = EV_PROPOSE, .count = 1}, NULL);
    } else if (!cluster_accepts(&n->c) && !n->c.drained) {
        step(i, (struct cluster_event){.kind = EV_DRAINED, .id = n->c.yield_at}, NULL);
    }
}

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

static void
send(int i, const struct cluster_msg *m)
{
    const struct node *n = &S.n[i];
    struct packet p;
    int copies = 1 + chance(S.twice);
    int to = n->meets_clone && S.n[S.nodes].number == (int)m->to ? S.nodes : (int)m->to;
    size_t size = offsetof(struct packet, e);

    if (S.cut[i][to] || chance(S.lose) || (m->kind == MSG_PULL && S.n[to].is_old))
        return;
    p.m = *m;
    p.generation = n->file.generation;
    if (n->is_old) {
        p.m.compares = p.m.is_fetching = p.m.lost_entries = false;
        p.m.synced = p.m.synced_term = 0;
    }
    if (m->kind == MSG_ENTRIES)
        limit_to_one_term(&n->file, &p.m);
    if (p.m.last > m->prev) {
        memcpy(p.e, &n->file.e[m->prev + 1], sizeof(p.e[0]) * (p.m.last - m->prev));
        size += sizeof(p.e[0]) * (p.m.last - m->prev);
    }
    while (copies-- > 0)
        push((struct event){.at = S.now + travel() + S.slow[i][to],
                            .kind = E_MESSAGE,
                            .node = to,
                            .life = 0,
                            .data = copy(&p, size)});
}

static bool
reaches_store(int i)
{
    return !S.store_down && !S.n[i].store_out && !chance(S.store_lose);
}

/* Sends a request, which may be lost, duplicated or delayed. */
static void
to_store(struct event e, const void *data, size_t size)
{
    int copies = 1 + chance(S.store_twice);

    S.requests++;
    e.life = S.n[e.node].life;
    if ((S.slow_chain && e.kind == E_PUT) || (S.slow_swaps && e.kind == E_SWAP_LOCK)) {
        e.at = S.now + (e.kind == E_PUT ? S.slow_chain : S.slow_swaps);
        e.data = copy(data, size);
        push(e);
        return;
    }
    if (S.hold && e.kind == E_SWAP_LOCK &&
        memcmp(&((const struct cluster_lock *)data)->set, &S.lock.set,
               sizeof(S.lock.set))) {
        e.at = S.now + S.hold;
        e.data = copy(data, size);
        S.hold = 0;
        S.held = e.node;
        push(e);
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
        e.data = data ? copy(data, size) : NULL;
        push(e);
        e.at += random_below(chance(S.store_late) ? 30 * SEC : 5 * MS);
    }
}

static void
from_store(struct event e)
{
    if (S.n[e.node].store_in || S.store_down || chance(S.store_lose)) {
        free(e.data);
        return;
    }
    if (e.kind != E_LOCK_READ && chance(S.store_error))
        e.status = STORE_UNKNOWN; /* an error after the effect */
    e.at = S.now + S.store_latency / 4 + random_below(S.store_latency / 4 + 1);
    push(e);
}

static void
put_segment(int i)
{
    struct node *n = &S.n[i];

    to_store((struct event){.kind = E_PUT, .node = i, .id = n->up_try}, &n->seg,
             sizeof(n->seg));
    push((struct event){.at = S.now + SEC,
                        .kind = E_PUT_AGAIN,
                        .node = i,
                        .life = n->life,
                        .id = n->up_try});
}

static void
upload_more(int i)
{
    struct node *n = &S.n[i];
    struct segment *s = &n->seg;
    uint64_t last = cluster_uploadable(&n->c);

    if (!n->is_attached && cluster_holds_lock(&n->c) && S.now >= n->up_at) {
        n->up_at = S.now + SEC;
        to_store((struct event){.kind = E_ATTACH, .node = i, .term = n->c.term}, NULL, 0);
    }
    if (!n->is_attached || n->up_open || n->c.chain_match >= last ||
        (S.now < n->up_at && !cluster_needs_chain(&n->c)))
        return;
    n->up_open = true;
    n->up_try++;
    s->term = n->c.term;
    s->first = n->c.chain_match + 1;
    s->last = last < s->first + SEGMENT_MAX ? last : s->first + SEGMENT_MAX - 1;
    n->up_at = s->last < last ? 0 : S.now + random_below(3 * SEC);
    s->before = n->file.e[s->first - 1].hash;
    memcpy(s->e, &n->file.e[s->first], sizeof(s->e[0]) * (s->last - s->first + 1));
    put_segment(i);
}

static void
end_requests(int i)
{
    for (int k = 0; k < CLIENTS; k++)
        if (S.client[k].node == i)
            S.client[k].open = false; /* unknown outcome */
}

static void
perform_actions(int i, const struct packet *p, struct cluster_actions *o)
{
    struct node *n = &S.n[i];

    for (uint32_t k = 0; k < o->n; k++) {
        const struct cluster_action *a = &o->a[k];
        uint64_t j, h;

        switch (a->kind) {
        case ACT_PROMISE:
            log_write(n, (struct write){W_TERM, a->seq, a->term, 0, {0}});
            break;
        case ACT_CUT:
            log_write(n, (struct write){W_CUT, a->seq, a->index, 0, {0}});
            break;
        case ACT_APPEND:
            for (j = a->first; j <= a->index; j++) {
                struct entry e = p->e[j - p->m.prev - 1];
                h = mix(n->file.e[j - 1].hash, e.term, e.value);
                if (h != e.hash)
                    sim_fail("server %d appends entry %lu to a different history", i, j);
                log_write(n, (struct write){W_ENTRY, a->seq, j, 0, e});
            }
            show_voters(n);
            break;
        case ACT_WRITE:
            for (j = a->first; j <= a->index; j++) {
                uint32_t list = n->writes_list ? n->writes_list : n->file.e[j - 1].list;

                n->writes_list = 0;
                h = mix(n->file.e[j - 1].hash, a->term, ++S.values);
                log_write(n, (struct write){
                                 W_ENTRY, a->seq, j, 0, {a->term, S.values, h, list}});
            }
            break;
        case ACT_INSTALL: after(20 * MS + random_below(SEC), E_INSTALL, i); break;
        case ACT_LOCK_READ:
            to_store((struct event){.kind = E_READ_LOCK, .node = i, .id = a->id}, NULL,
                     0);
            break;
        case ACT_LOCK_SWAP:
            S.swaps++;
            to_store(
                (struct event){
                    .kind = E_SWAP_LOCK, .node = i, .id = a->id, .etag = a->etag},
                &a->lock, sizeof(a->lock));
            break;
        case ACT_CHAIN_TAKE:
            n->take_term = a->term;
            n->up_open = n->takes_alone = false;
            after(0, E_TAKE_AGAIN, i);
            break;
        case ACT_BEGIN_VOTED:
            n->is_attached = n->up_open = false;
            n->up_at = 0;
            if (a->alone)
                check_voted_jump();
            after(random_below(5 * MS), E_BEGIN, i);
            break;
        case ACT_VOTERS:
            n->must_jump = a->alone;
            after(random_below(5 * MS), E_LIST, i);
            break;
        case ACT_BEGIN:
            n->is_attached = true;
            n->take_term = a->alone ? a->term : 0;
            n->takes_alone = a->alone;
            after(0, a->alone ? E_TAKE_AGAIN : E_BEGIN, i);
            break;
        case ACT_SEND: send(i, &a->msg); break;
        case ACT_COMMIT:
            check_commit(i, a->index);
            answer_clients(i);
            break;
        case ACT_ROLE:
            if (S.trace)
                printf("%9.3f server %d %s term %lu log %lu\n", S.now / 1e6, i,
                       a->role == CLUSTER_LEADER ? "leads" : "follows", a->term,
                       n->file.last);
            n->leads = a->role == CLUSTER_LEADER;
            if (n->leads)
                check_leader(i, a->term);
            else
                end_requests(i);
            break;
        case ACT_READ:
            for (j = 0; j < CLIENTS; j++) {
                struct request *r = &S.client[j];
                if (!r->open || r->id != a->id || r->node != i)
                    continue;
                r->index = a->index ? a->index : 1;
            }
            answer_clients(i);
            break;
        case ACT_RESET: node_lose_disk(i); return;
        case ACT_CONFLICT:
            if (!S.expects_conflict)
                sim_fail("the leader of term %lu contradicts entry %lu of server %d",
                         a->term, a->index, i);
            break;
        case ACT_LEFT: n->left_at = S.now; break;
        }
    }
    begin_sync(i);
    if (n->left_at == S.now)
        node_kill(i);
}

void
node_start(int i)
{
    struct node *n = &S.n[i];
    struct cluster_options o;
    struct cluster_log l;

    if (n->up || n->number < 0)
        return;
    n->up = true;
    n->life++;
    if (n->disk.applied < n->disk.start || n->disk.applied > n->disk.last)
        n->disk.applied = n->disk.start;
    image_copy(&n->file, &n->disk);
    n->writes = n->syncing = 0;
    n->applied = n->file.applied;
    n->leads = n->up_open = false;
    n->take_term = n->left_at = 0;
    n->paused = 0;
    cluster_defaults(&o, (uint32_t)n->number, (uint32_t)S.nodes, SEC);
    o.directory = n->directory;
    o.lost_entries = n->sees_damage;
    n->sees_damage &= S.uses_votes;
    o.member_wait = S.member_wait;
    o.mode = S.mode;
    o.batch = 64;
    o.window = 512;
    terms_of(&n->file, n->applied, &l);
    cluster_start(&n->c, &o, clock_of(n), random_below(0),
                  n->is_old ? n->directory
                            : cluster_incarnation(n->directory, ++S.ids * 2),
                  n->file.promise, &l);
    show_voters(n);
    after(random_below(50 * MS), E_TICK, i);
}

static void
stop(int i, uint32_t durable)
{
    struct node *n = &S.n[i];

    if (!n->up)
        return;
    if (S.trace)
        printf("%9.3f server %d down, log %lu\n", S.now / 1e6, i, n->file.last);
    make_durable(n, durable);
    n->up = n->leads = false;
    n->life++;
    end_requests(i);
}

void
node_kill(int i)
{
    stop(i, S.n[i].writes);
}

void
node_power_cut(int i)
{
    stop(i, (uint32_t)random_below(S.n[i].writes + 1));
}

static void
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

    stop(i, 0);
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
    stop(i, 0);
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

void
node_pause(int i, uint64_t time)
{
    if (S.trace)
        printf("%9.3f server %d paused for %lu ms\n", S.now / 1e6, i, time / MS);
    S.n[i].paused = S.now + time;
}

void
node_leave(int i)
{
    if (S.n[i].up)
        step(i, (struct cluster_event){.kind = EV_LEAVE}, NULL);
}

void
node_move_leader(int from, int to)
{
    if (S.n[from].up && S.n[from].leads && from != to)
        step(from, (struct cluster_event){.kind = EV_MOVE, .peer = (uint32_t)to}, NULL);
}

void
node_isolate(int i, bool on)
{
    for (int k = 0; k <= S.nodes; k++)
        if (k != i)
            S.cut[i][k] = S.cut[k][i] = on;
}

void
heal(void)
{
    memset(S.cut, 0, sizeof(S.cut));
    memset(S.slow, 0, sizeof(S.slow));
    S.lose = S.twice = S.late = 0;
    S.store_lose = S.store_late = S.store_twice = S.store_error = 0;
    S.store_down = false;
    S.slow_chain = S.slow_swaps = S.slow_takes = 0;
    S.calm_since = S.now;
    node_end_clone();
    for (int i = 0; i <= S.nodes; i++) {
        S.n[i].full = S.n[i].hangs = S.n[i].store_in = S.n[i].store_out = false;
        S.n[i].sync_cost = 2 * MS;
        S.n[i].needs_lock = false;
        if (S.n[i].paused > S.now || (S.n[i].up && S.n[i].c.leaving))
            node_kill(i);
        if (!S.n[i].gone)
            node_start(i);
    }
}

int
leader(void)
{
    int best = -1;

    for (int i = 0; i <= S.nodes; i++)
        if (S.n[i].up && S.n[i].leads && (best < 0 || S.n[i].c.term > S.n[best].c.term))
            best = i;
    return best;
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
    if (!survives(&S.lock.set, i) || S.n[S.nodes].number >= 0)
        return false;
    for (int k = 0; k < S.nodes; k++)
        if (k != i &&
            (S.uses_votes ? S.n[k].state != DISK_GOOD : S.n[k].state == DISK_BEHIND))
            return false;
    for (int k = 0; k < S.nodes; k++)
        if (S.n[k].up && S.n[k].c.swap.open && !survives(&S.n[k].c.swap.want.set, i))
            return false;
    for (uint32_t k = 0; k < heap_n; k++)
        if (heap[k].kind == E_SWAP_LOCK && heap[k].etag == S.etag &&
            !survives(&((struct cluster_lock *)heap[k].data)->set, i))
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

/* ---- the store ---- */

/* Like S3, uses a hash of the body. */
static uint64_t
etag_of(const struct cluster_lock *l)
{
    uint64_t h =
        mix(mix(l->version, l->put_id, l->term), l->holder, l->lease + l->claimed);

    for (int i = 0; i < CLUSTER_MAX; i++)
        h = mix(h, l->set.inc[i], (uint64_t)i);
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
        if (cluster_same_directory(S.lock.set.inc[i], directory))
            return true;
    return cluster_set_is_empty(&S.lock.set);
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
    chain->e[chain->last + 1] =
        (struct entry){term, S.values, mix(chain->e[chain->last].hash, term, S.values),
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

/* A leader by votes fences the chain, which must be a prefix of what it has committed. */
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

/* Committed entries that the chain holds are folded into a checkpoint; logs may forget them. */
static void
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
        step(k, (struct cluster_event){.kind = EV_TRIMMED, .index = S.checkpoint}, NULL);
        n->disk.start = n->file.start = S.checkpoint;
    }
    after(SEC + random_below(4 * SEC), E_CHECKPOINT, -1);
}

/* Whether a jump has given up entries that this server has applied. */
static bool
is_latecomer(const struct node *n, const struct image *chain)
{
    uint64_t k = n->applied < chain->last ? n->applied : chain->last;

    return n->file.generation < chain->generation && k >= chain->start &&
           (k < n->file.start || n->file.e[k].hash != chain->e[k].hash);
}

/* Makes the log contain the chain, as leadership/joint.c does. A longer log stays. */
static void
join_chain(struct node *n, const struct image *chain)
{
    uint64_t k = chain->start;

    n->file.generation = n->disk.generation = chain->generation;
    if (n->file.promise < chain->promise)
        log_write(n, (struct write){W_TERM, 0, chain->promise, 0, {0}});
    if (k > n->file.start &&
        (k > n->file.last || n->file.e[k].hash != chain->e[k].hash)) {
        log_write(n, (struct write){W_BEGIN, 0, k, 0, chain->e[k]});
        n->applied = k;
    }
    for (k++; k <= chain->last; k++) {
        if (k <= n->file.start ||
            (k <= n->file.last && n->file.e[k].hash == chain->e[k].hash))
            continue;
        if (k <= n->applied)
            sim_fail("the chain contradicts the applied entry %lu", k);
        log_write(n, (struct write){W_ENTRY, 0, k, 0, chain->e[k]});
    }
}

/* Gives the log back to the state machine. `chain` is NULL if it could not be read. */
static void
end_fetch(int i, const struct image *chain, struct cluster_event ev)
{
    struct node *n = &S.n[i];
    struct cluster_log l;
    uint64_t seq;

    if (chain != NULL && is_latecomer(n, chain)) { /* it rebuilds itself */
        uint64_t promise = n->file.promise;

        stop(i, 0);
        image_copy(&n->disk, chain);
        n->disk.promise = promise > chain->promise ? promise : chain->promise;
        node_start(i);
        return;
    }
    if (chain != NULL) {
        join_chain(n, chain);
        ev.index = chain->last;
        ev.writer = chain->promise;
    }
    make_durable(n, n->writes);
    n->syncing = 0;
    n->take_term = 0;
    if (ev.kind == EV_BEGUN && chain == NULL) {
        l = n->c.log;
    } else {
        terms_of(&n->file, n->file.start, &l);
        l.start = n->c.log.start > l.start ? n->c.log.start : l.start;
    }
    if (ev.kind == EV_INSTALLED && ev.index > l.start)
        l.start = ev.index;
    ev.log = &l;
    show_voters(n);
    seq = n->c.disk_seq;
    step(i, ev, NULL);
    if (n->up && n->c.promise_seq != 0 && n->c.promise_seq <= seq)
        step(i, (struct cluster_event){.kind = EV_SYNCED, .seq = seq}, NULL);
}

static void
install(int i)
{
    bool fails = S.store_down || S.n[i].store_in || S.n[i].store_out;
    const struct image *source = fails ? NULL : &S.chain;
    static struct image committed;
    int l = leader();

    /* A leader by votes sends its committed state itself. */
    if (l >= 0 && S.n[l].c.by_votes && S.n[l].c.term == S.n[i].c.term && !S.cut[l][i]) {
        image_copy(&committed, &S.n[l].file);
        committed.last =
            S.n[l].applied > S.n[l].c.log.start ? S.n[l].applied : S.n[l].c.log.start;
        source = &committed;
    }
    end_fetch(i, source, (struct cluster_event){.kind = EV_INSTALLED});
}

/* ---- clients ---- */

static void
client(int k)
{
    struct request *r = &S.client[k];
    int i = (int)random_below((uint64_t)S.nodes + S.n[S.nodes].up);

    after(S.pace / 2 + random_below(S.pace), E_CLIENT, -1 - k);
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
    push((struct event){.at = S.now,
                        .kind = E_CLIENT,
                        .node = i,
                        .life = S.n[i].life,
                        .id = r->id,
                        .term = (uint64_t)k + 1});
}

static void
arrive(int i, struct request *r, uint64_t id)
{
    struct node *n = &S.n[i];

    if (!r->open || r->id != id)
        return;
    if (!r->write) {
        step(i, (struct cluster_event){.kind = EV_READ, .id = id}, NULL);
    } else if (!n->hangs && cluster_accepts(&n->c) && n->c.log.last - n->c.commit < 300) {
        r->index = n->c.log.last + 1;
        step(i, (struct cluster_event){.kind = EV_PROPOSE, .count = 1}, NULL);
    } else {
        r->open = false; /* certainly not applied */
    }
}

/* ---- the loop ---- */

static void
answered(int i, struct event *e)
{
    struct node *n = &S.n[i];
    struct cluster_event ev = {.id = e->id, .etag = e->etag, .status = e->status};

    switch (e->kind) {
    case E_LOCK_READ:
        ev.kind = EV_LOCK_READ;
        ev.lock = e->data;
        break;
    case E_LOCK_SWAP: ev.kind = EV_LOCK_SWAP; break;
    case E_ATTACHED:
        if (!n->leads || n->c.term != e->term || n->is_attached ||
            e->status == STORE_UNKNOWN)
            return;
        n->is_attached = true;
        ev.kind = EV_CHAIN_STORED;
        ev.term = e->term;
        ev.index = e->id;
        break;
    case E_TAKEN:
        if (n->take_term != e->term || e->id != n->takes_alone ||
            e->status == STORE_UNKNOWN)
            return;
        ev.kind = n->takes_alone ? EV_BEGUN : EV_CHAIN_TAKEN;
        end_fetch(i, e->status == STORE_DONE ? e->data : NULL, ev);
        return;
    default:
        if (!n->up_open || e->id != n->up_try || e->status == STORE_UNKNOWN)
            return;
        n->up_open = false;
        ev.kind = EV_CHAIN_STORED;
        ev.term = n->seg.term;
        ev.index = n->seg.last;
    }
    step(i, ev, NULL);
}

/* As service/member_health.c counts. */
static enum cluster_majority
majority_seen_by(int i)
{
    int voters = 0, unreachable = 0, leaderless = 0;

    for (int k = 0; k < S.nodes; k++) {
        if (S.n[k].c.o.replica)
            continue;
        voters++;
        if (k != i && (!S.n[k].up || S.cut[i][k] || S.cut[k][i]))
            unreachable++;
        else
            leaderless += cluster_is_leaderless(&S.n[k].c);
    }
    return 2 * leaderless > voters    ? MAJORITY_LEADERLESS
           : 2 * unreachable > voters ? MAJORITY_UNREACHABLE
                                      : MAJORITY_NEAR;
}

static void
at_server(struct event *e)
{
    int i = e->node;
    struct node *n = &S.n[i];

    switch (e->kind) {
    case E_TICK:
        n->c.o.majority = majority_seen_by(i);
        n->c.o.wants_votes = n->wants_votes;
        n->c.o.needs_lock = n->needs_lock;
        if (S.uses_votes)
            n->c.o.replica = n->is_unlisted;
        for (int k = 0; k < S.nodes; k++)
            n->c.o.may_vote[k] = !S.n[k].is_unlisted;
        note_named(n);
        step(i,
             (struct cluster_event){.kind = EV_TICK, .full = n->full, .busy = n->hangs},
             NULL);
        if (n->up && n->life == e->life)
            after(50 * MS, E_TICK, i);
        break;
    case E_MESSAGE: {
        struct packet *p = e->data;

        /* As node/member.c does. */
        if (p->generation != n->file.generation && p->m.kind == MSG_APPEND &&
            (p->m.commit > 0 || p->m.last > 0)) {
            p->m.install = true;
            p->m.prev = p->m.last = UINT64_MAX;
        } else if (p->generation != n->file.generation && p->m.kind >= MSG_READ_OK) {
            break;
        }
        step(i, (struct cluster_event){.kind = EV_MESSAGE, .msg = &p->m}, p);
        break;
    }
    case E_SYNCED: {
        if (!n->syncing)
            break;
        struct write last = n->w[n->syncing - 1];
        make_durable(n, n->syncing);
        n->syncing = 0;
        step(
            i,
            (struct cluster_event){.kind = EV_SYNCED, .seq = last.seq, .index = last.end},
            NULL);
        if (n->c.synced > n->disk.last ||
            n->disk.e[n->c.synced].hash != n->file.e[n->c.synced].hash)
            sim_fail("server %d takes entry %lu for durable", i, n->c.synced);
        break;
    }
    case E_LIST:
        prepare_list(i);
        if (n->writes_list != 0)
            step(i, (struct cluster_event){.kind = EV_PROPOSE, .count = 1}, NULL);
        break;
    case E_INSTALL: install(i); break;
    case E_BEGIN:
        end_fetch(i, NULL,
                  (struct cluster_event){.kind = EV_BEGUN, .index = n->c.chain_match});
        break;
    case E_TAKE_AGAIN:
        if (n->take_term != 0 && n->take_term != n->c.term)
            end_fetch(
                i, NULL,
                (struct cluster_event){.kind = EV_CHAIN_TAKEN, .status = STORE_UNKNOWN});
        if (n->take_term == 0)
            break;
        to_store(
            (struct event){
                .kind = E_TAKE, .node = i, .term = n->take_term, .id = n->takes_alone},
            NULL, 0);
        after(SEC, E_TAKE_AGAIN, i);
        break;
    case E_PUT_AGAIN:
        if (n->up_open && n->leads && n->up_try == e->id)
            put_segment(i);
        break;
    case E_CLIENT: arrive(i, &S.client[e->term - 1], e->id); break;
    default: answered(i, e);
    }
}

static void
at_store(struct event *e)
{
    switch (e->kind) {
    case E_READ_LOCK:
        from_store((struct event){.kind = E_LOCK_READ,
                                  .node = e->node,
                                  .life = e->life,
                                  .id = e->id,
                                  .etag = S.etag,
                                  .data = copy(&S.lock, sizeof(S.lock))});
        break;
    case E_SWAP_LOCK: swap_lock(e); break;
    case E_ATTACH: attach_chain(*e); break;
    case E_TAKE: take_chain(e); break;
    default: put_chain(e);
    }
}

static void
handle(struct event *e)
{
    bool store = e->kind == E_READ_LOCK || e->kind == E_SWAP_LOCK || e->kind == E_TAKE ||
                 e->kind == E_PUT || e->kind == E_ATTACH;

    if (store) {
        at_store(e);
    } else if (e->kind == E_CHECKPOINT) {
        make_checkpoint();
    } else if (e->node < 0) {
        client(-1 - e->node);
    } else if (S.n[e->node].up && (e->life == 0 || e->life == S.n[e->node].life)) {
        if (S.n[e->node].paused > S.now) {
            e->at = S.n[e->node].paused;
            push(*e);
            return; /* keeps its data */
        }
        at_server(e);
    }
    free(e->data);
}

void
sim_run(uint64_t time)
{
    uint64_t end = S.now + time;

    while (heap_n > 0 && heap[0].at <= end) {
        struct event e = pop();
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
    while (heap_n > 0)
        free(heap[--heap_n].data);
    /* The large arrays are not cleared: nothing reads past what was written. */
    for (int i = 0; i < NODES_MAX; i++) {
        struct node *n = &S.n[i];
        n->up = n->gone = n->leads = n->store_out = n->store_in = n->up_open = false;
        n->is_old = n->sees_damage = n->meets_clone = false;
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
    S.expects_conflict = false;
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
        after(random_below(S.pace), E_CLIENT, -1 - k);
    after(SEC, E_CHECKPOINT, -1);
}
