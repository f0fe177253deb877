/*
 * servers.c - a server around the state machine: performs its actions, and gives it events.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <string.h>

#include "world_int.h"

static struct cluster_actions out;

static void upload_more(int i);
static void perform_actions(int i, const struct packet *p, struct cluster_actions *o);

static uint64_t
clock_of(const struct node *n)
{
    return n->offset + S.now * n->rate / 1000;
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

void
node_step(int i, struct cluster_event ev, const struct packet *p)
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
        node_step(i, (struct cluster_event){.kind = EV_PROPOSE, .count = 1}, NULL);
    } else if (!cluster_accepts(&n->c) && !n->c.drained) {
        node_step(i, (struct cluster_event){.kind = EV_DRAINED, .id = n->c.yield_at},
                  NULL);
    }
}

static void
put_segment(int i)
{
    struct node *n = &S.n[i];

    to_store((struct event){.kind = E_PUT, .node = i, .id = n->up_try}, &n->seg,
             sizeof(n->seg));
    event_add((struct event){.at = S.now + SEC,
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

    if (!n->is_attached && cluster_may_fence(&n->c) && S.now >= n->up_at) {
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
            disk_write(n, (struct write){W_TERM, a->seq, a->term, 0, {0}});
            break;
        case ACT_CUT:
            disk_write(n, (struct write){W_CUT, a->seq, a->index, 0, {0}});
            break;
        case ACT_APPEND:
            for (j = a->first; j <= a->index; j++) {
                struct entry e = p->e[j - p->m.prev - 1];
                h = hash_entry(n->file.e[j - 1].hash, e.term, e.value);
                if (h != e.hash)
                    sim_fail("server %d appends entry %lu to a different history", i, j);
                disk_write(n, (struct write){W_ENTRY, a->seq, j, 0, e});
            }
            show_voters(n);
            break;
        case ACT_WRITE:
            for (j = a->first; j <= a->index; j++) {
                uint32_t list = n->writes_list ? n->writes_list : n->file.e[j - 1].list;

                n->writes_list = 0;
                h = hash_entry(n->file.e[j - 1].hash, a->term, ++S.values);
                disk_write(n, (struct write){
                                  W_ENTRY, a->seq, j, 0, {a->term, S.values, h, list}});
            }
            break;
        case ACT_INSTALL: event_after(20 * MS + random_below(SEC), E_INSTALL, i); break;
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
            event_after(0, E_TAKE_AGAIN, i);
            break;
        case ACT_BEGIN_UNFENCED:
            n->is_attached = n->up_open = false;
            n->up_at = 0;
            if (a->alone)
                check_voted_jump();
            event_after(random_below(5 * MS), E_BEGIN, i);
            break;
        case ACT_VOTERS:
            n->must_jump = a->alone;
            event_after(random_below(5 * MS), E_LIST, i);
            break;
        case ACT_BEGIN:
            n->is_attached = true;
            n->take_term = a->alone ? a->term : 0;
            n->takes_alone = a->alone;
            event_after(0, a->alone ? E_TAKE_AGAIN : E_BEGIN, i);
            break;
        case ACT_SEND: send_message(i, &a->msg); break;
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
            sim_fail("the leader of term %lu contradicts entry %lu of server %d", a->term,
                     a->index, i);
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
                  cluster_incarnation(n->directory, ++S.ids * 2), n->file.promise, &l);
    show_voters(n);
    event_after(random_below(50 * MS), E_TICK, i);
}

void
node_stop(int i, uint32_t durable)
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
    node_stop(i, S.n[i].writes);
}

void
node_suspect(int i, int peer)
{
    if (i != peer && S.n[i].number != peer)
        event_add((struct event){.at = S.now + MS + random_below(5 * MS),
                                 .kind = E_GONE,
                                 .node = i,
                                 .life = S.n[i].life,
                                 .id = (uint64_t)peer});
}

void
node_crash(int i)
{
    node_kill(i);
    for (int k = 0; k < S.nodes; k++)
        if (!S.cut[i][k] && !S.cut[k][i])
            node_suspect(k, i);
}

void
node_power_cut(int i)
{
    node_stop(i, (uint32_t)random_below(S.n[i].writes + 1));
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
        node_step(i, (struct cluster_event){.kind = EV_LEAVE}, NULL);
}

void
node_move_leader(int from, int to)
{
    if (S.n[from].up && S.n[from].leads && from != to)
        node_step(from, (struct cluster_event){.kind = EV_MOVE, .peer = (uint32_t)to},
                  NULL);
}

void
node_announce_long_write(int i, uint64_t allowance)
{
    if (S.n[i].up && S.n[i].paused <= S.now)
        node_step(
            i, (struct cluster_event){.kind = EV_LONG_WRITE, .count = 1, .id = allowance},
            NULL);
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
        disk_write(n, (struct write){W_TERM, 0, chain->promise, 0, {0}});
    if (k > n->file.start &&
        (k > n->file.last || n->file.e[k].hash != chain->e[k].hash)) {
        disk_write(n, (struct write){W_BEGIN, 0, k, 0, chain->e[k]});
        n->applied = k;
    }
    for (k++; k <= chain->last; k++) {
        if (k <= n->file.start ||
            (k <= n->file.last && n->file.e[k].hash == chain->e[k].hash))
            continue;
        if (k <= n->applied)
            sim_fail("the chain contradicts the applied entry %lu", k);
        disk_write(n, (struct write){W_ENTRY, 0, k, 0, chain->e[k]});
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

        node_stop(i, 0);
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
    node_step(i, ev, NULL);
    if (n->up && n->c.promise_seq != 0 && n->c.promise_seq <= seq)
        node_step(i, (struct cluster_event){.kind = EV_SYNCED, .seq = seq}, NULL);
}

static void
node_install(int i)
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

static void
request_arrives(int i, struct request *r, uint64_t id)
{
    struct node *n = &S.n[i];

    if (!r->open || r->id != id)
        return;
    if (!r->write) {
        node_step(i, (struct cluster_event){.kind = EV_READ, .id = id}, NULL);
    } else if (!n->hangs && cluster_accepts(&n->c) && n->c.log.last - n->c.commit < 300) {
        r->index = n->c.log.last + 1;
        node_step(i, (struct cluster_event){.kind = EV_PROPOSE, .count = 1}, NULL);
    } else {
        r->open = false; /* certainly not applied */
    }
}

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
    node_step(i, ev, NULL);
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

void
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
        node_step(i,
                  (struct cluster_event){.kind = EV_TICK,
                                         .full = n->full,
                                         .trouble = n->trouble,
                                         .busy = n->hangs},
                  NULL);
        if (n->up && n->life == e->life)
            event_after(50 * MS, E_TICK, i);
        break;
    case E_MESSAGE: {
        struct packet *p = e->data;

        if (p->queued_at != 0 && p->queued_at <= S.healed_at)
            break;
        /* As node/member/member.c does. */
        if (p->generation != n->file.generation && p->m.kind == MSG_APPEND &&
            (p->m.commit > 0 || p->m.last > 0)) {
            p->m.install = true;
            p->m.prev = p->m.last = UINT64_MAX;
        } else if (p->m.kind == MSG_CAMPAIGN) {
            p->m.is_outdated = p->generation < n->file.generation;
        } else if (p->m.kind == MSG_VOTE) {
            if (p->generation > n->file.generation)
                break;
        } else if (p->generation != n->file.generation && p->m.kind >= MSG_READ_OK) {
            break;
        }
        node_step(i, (struct cluster_event){.kind = EV_MESSAGE, .msg = &p->m}, p);
        break;
    }
    case E_GONE:
        node_step(i, (struct cluster_event){.kind = EV_GONE, .peer = (uint32_t)e->id},
                  NULL);
        break;
    case E_SYNCED: {
        if (!n->syncing)
            break;
        struct write last = n->w[n->syncing - 1];
        make_durable(n, n->syncing);
        n->syncing = 0;
        node_step(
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
            node_step(i, (struct cluster_event){.kind = EV_PROPOSE, .count = 1}, NULL);
        break;
    case E_INSTALL: node_install(i); break;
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
        event_after(SEC, E_TAKE_AGAIN, i);
        break;
    case E_PUT_AGAIN:
        if (n->up_open && n->leads && n->up_try == e->id)
            put_segment(i);
        break;
    case E_CLIENT: request_arrives(i, &S.client[e->term - 1], e->id); break;
    default: answered(i, e);
    }
}
