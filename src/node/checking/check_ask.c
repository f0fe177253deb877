/*
 * check_ask.c - the leader asks its followers for hashes, one question at a time.
 *
 * It asks for the entries since its last question, and for the next slice of a sweep
 * through all data.  Once nothing is written any more, it asks nothing.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/checking/checking_int.h"
#include "node/member/member_int.h"

#define URGENT_PERCENT 25u /* of the time, at least, while a rebuilt server waits */
#define REPEATS_MAX 3u

struct outcome {
    bool is_overtaken;
    bool is_incomplete; /* a peer gave no hash, for whatever reason */
    uint64_t took_ns;
};

/* [lock] */
static bool
all_have_answered(const struct checking *k)
{
    for (uint32_t i = 0; i < k->n_peers; i++)
        if (!k->peer[i].has_answered)
            return false;
    return true;
}

/* [lock] We do not wait for a silent peer again, until it has spoken. */
static struct outcome
collect(struct checking *k, struct check_message *m)
{
    struct outcome o = {0};
    uint32_t kept = 0;

    for (uint32_t i = 0; i < k->n_peers; i++) {
        const struct check_peer p = k->peer[i];

        if (!p.has_answered && !p.has_spoken)
            continue;
        k->peer[kept++] = p;
        o.is_overtaken |= p.is_overtaken;
        o.is_incomplete |= !p.has_hash;
        o.took_ns = p.took_ns > o.took_ns ? p.took_ns : o.took_ns;
        if (p.has_hash)
            m->vote[m->n_votes++] = (struct check_vote){p.id, p.hash};
    }
    k->n_peers = kept;
    return o;
}

static struct outcome
compare(struct checking *k, struct check_message *m, uint64_t hash)
{
    uint64_t until_ns = core_now(k->core) + CHECK_ANSWER_NS;
    struct outcome o = {0};
    bool differs = false;

    if (!check_is_in_place(k))
        return o;
    m->kind = CHECK_QUESTION;
    m->generation = k->place.generation;
    m->vote[m->n_votes++] = (struct check_vote){k->place.leader, hash};
    mutex_lock(&k->lock);
    m->id = ++k->asked;
    for (uint32_t i = 0; i < k->n_peers; i++)
        k->peer[i] = (struct check_peer){.id = k->peer[i].id};
    mutex_unlock(&k->lock);
    check_send(k, 0, m);
    mutex_lock(&k->lock);
    while (!all_have_answered(k) && check_wait(k, until_ns))
        continue;
    o = collect(k, m);
    mutex_unlock(&k->lock);

    for (uint32_t i = 1; i < m->n_votes; i++)
        differs |= m->vote[i].hash != hash;
    metric_add(&k->core->metrics, METRIC_CHECKS, m->n_votes > 1);
    if (differs) {
        m->kind = CHECK_TALLY;
        check_send(k, 0, m);
        check_judge(k, m);
    }
    return o;
}

static struct digest_slice
slice_now(struct checking *k)
{
    struct published now = publication_now(k->core->member->publication);

    return (struct digest_slice){.index = now.index,
                                 .revision = now.revision,
                                 .compacted = now.compacted > 0 ? now.compacted : 0};
}

/* Returns the last entry that it has dealt with. */
static uint64_t
ask_for_entries(struct checking *k, uint64_t after)
{
    struct check_message m = {.after = after, .slice = slice_now(k)};
    uint64_t hash;

    if (m.after >= m.slice.index)
        return after;
    check_limit_entries(k, &m);
    if (m.after < m.slice.index && check_hash_entries(k, &m, &hash))
        compare(k, &m, hash);
    return m.slice.index;
}

/* Returns the pause before the next slice, which goes by the slowest server. */
static uint64_t
ask_for_slice(struct checking *k)
{
    struct check_message m = {.slice = slice_now(k)};
    uint64_t began_ns = core_now(k->core), hash = 0, took_ns;
    uint64_t percent = k->core->options.database.check_percent;
    struct buffer end = {0};
    struct outcome o;

    m.slice.lo = buffer_slice(&k->ask.next);
    m.slice.hi = check_space_end(m.slice.lo);
    if (mvcc_digest(k->core->mvcc, &m.slice, &hash, &end) != T4_OK)
        return CHECK_LOOK_NS;
    took_ns = core_now(k->core) - began_ns;
    m.slice.hi = buffer_slice(&end);
    o = compare(k, &m, hash);
    /* One gap voids the sweep that a rebuilt server is waiting for. */
    if (!(o.is_overtaken || (o.is_incomplete && k->ask.is_urgent)) ||
        ++k->ask.repeats > REPEATS_MAX) {
        k->ask.repeats = 0;
        buffer_assign(&k->ask.next, buffer_slice(&end));
    }
    if (slice_equal(buffer_slice(&k->ask.next), check_sweep_end())) {
        buffer_free(&k->ask.next);
        k->ask.is_urgent = false;
        metric_add(&k->core->metrics, METRIC_CHECK_SWEEPS, 1);
    }
    buffer_free(&end);
    took_ns = o.took_ns > took_ns ? o.took_ns : took_ns;
    took_ns = took_ns < CHECK_PAUSE_MAX_NS ? took_ns : CHECK_PAUSE_MAX_NS;
    if (k->ask.is_urgent && percent < URGENT_PERCENT)
        percent = URGENT_PERCENT;
    took_ns = took_ns * (100 - percent) / percent;
    return took_ns < CHECK_PAUSE_MAX_NS ? took_ns : CHECK_PAUSE_MAX_NS;
}

/* Returns false if no peer takes part. */
static bool
take_wishes(struct checking *k)
{
    struct check_wishes w;
    bool has_peers;

    mutex_lock(&k->lock);
    w = k->wishes;
    k->wishes = (struct check_wishes){0};
    has_peers = k->n_peers > 0;
    mutex_unlock(&k->lock);
    /* Each gets a question of its own, because it may be unable to hash earlier entries. */
    for (uint32_t i = 0; i < w.n_after; i++)
        ask_for_entries(k, w.after[i]);
    if (w.is_urgent && !k->ask.is_urgent) { /* start over, so that it need not wait */
        buffer_free(&k->ask.next);
        k->ask.is_urgent = true;
        k->ask.slice_ns = 0;
    }
    k->ask.is_wanted |= w.sweep;
    return has_peers;
}

/* One more sweep follows the last write, because flushes and compactions come late. */
static void
consider_sweep(struct checking *k, uint64_t now)
{
    uint64_t index = slice_now(k).index;
    bool is_same = index == k->ask.sweep_index;

    if (!k->ask.is_wanted &&
        (now - k->ask.sweep_ns < k->interval_ns || (is_same && k->ask.is_settled)))
        return;
    k->ask.is_settled = is_same && !k->ask.is_wanted;
    k->ask.is_wanted = false;
    k->ask.sweep_ns = now;
    k->ask.sweep_index = index;
    buffer_assign(&k->ask.next, check_sweep_begin());
}

static uint64_t
next_sweep(struct checking *k, bool has_peers)
{
    bool is_settled = k->ask.is_settled && slice_now(k).index == k->ask.sweep_index;

    return !has_peers || is_settled || k->interval_ns > UNTIL_WOKEN - k->ask.sweep_ns
               ? UNTIL_WOKEN
               : k->ask.sweep_ns + k->interval_ns;
}

uint64_t
check_ask(struct checking *k)
{
    bool has_peers = take_wishes(k);
    bool has_entries = k->compared < slice_now(k).index;
    uint64_t now = core_now(k->core);

    if (now >= k->ask.entries_ns) {
        k->ask.entries_ns = now + CHECK_LOOK_NS;
        has_entries &= !core_batches_upkeep(k->core); /* its tick reports later ones */
        k->compared = ask_for_entries(k, k->compared);
    }
    if (has_peers && k->ask.next.len == 0)
        consider_sweep(k, now);
    if (!has_peers || k->ask.next.len == 0)
        return has_entries ? k->ask.entries_ns : next_sweep(k, has_peers);
    if (now >= k->ask.slice_ns) {
        uint64_t pause_ns = ask_for_slice(k);

        k->ask.slice_ns = core_now(k->core) + pause_ns;
    }
    return k->ask.slice_ns < k->ask.entries_ns ? k->ask.slice_ns : k->ask.entries_ns;
}
