/*
 * check_answer.c - a follower answers its leader's questions, and asks to be checked.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/log.h"
#include "node/checking/checking_int.h"
#include "node/member/member_int.h"

#define WISH_PAUSE_MAX_NS (64 * SECOND)
/* After this time without a slice, no sweep is running. */
#define SILENCE_NS (CHECK_PAUSE_MAX_NS + 3 * CHECK_ANSWER_NS)

void
check_serve_again(struct checking *k, const char *why)
{
    if (divergence_advance(k->core, DIVERGENCE_CHECKING, DIVERGENCE_NONE))
        LOG_INFO("this server has rebuilt itself and serves again; the alarm DIVERGED is "
                 "over",
                 "check", why, NULL);
}

/* --- hashing ------------------------------------------------------------------------ */

/* The commit usually arrives just before the question. */
static bool
has_applied(struct checking *k, uint64_t index)
{
    for (uint64_t pause = MILLISECOND;
         publication_now(k->core->member->publication).index < index; pause *= 2)
        if (pause > CHECK_ANSWER_NS / 2 || !check_pause(k, pause))
            return false;
    return true;
}

/* This takes many pieces if the leader has compacted away what we still hold. */
static t4_status
hash_slice(struct checking *k, struct digest_slice rest, uint64_t *hash)
{
    struct buffer lo = {0};
    t4_status status = T4_OK;

    while (status == T4_OK && slice_compare(rest.lo, rest.hi) < 0) {
        status = atomic_load(&k->core->stopping)
                     ? T4_E_CANCELLED
                     : mvcc_digest(k->core->mvcc, &rest, hash, &lo);
        rest.lo = buffer_slice(&lo);
    }
    buffer_free(&lo);
    return status;
}

/* PRECONDITION: the question came too late. */
static t4_status
hash_subject(struct checking *k, const struct check_message *q, uint64_t *hash,
             uint64_t *took_ns)
{
    uint64_t began_ns;
    t4_status status;

    if (q->generation != k->place.generation || !has_applied(k, q->slice.index))
        return T4_E_UNAVAILABLE;
    began_ns = core_now(k->core);
    if (!check_is_of_slice(q))
        status = check_hash_entries(k, q, hash) ? T4_OK : T4_E_UNAVAILABLE;
    else if (q->slice.index < k->answer.floor)
        status = T4_E_PRECONDITION;
    else
        status = hash_slice(k, q->slice, hash);
    *took_ns = core_now(k->core) - began_ns;
    return check_is_in_place(k) ? status : T4_E_UNAVAILABLE;
}

/* --- messages ----------------------------------------------------------------------- */

/* Takes k->question or k->tally, or waits for it.  Free *bytes. */
static bool
receive(struct checking *k, struct buffer *inbox, uint64_t until_ns, struct buffer *bytes,
        struct check_message *m)
{
    mutex_lock(&k->lock);
    while (inbox->len == 0 && check_wait(k, until_ns))
        continue;
    *bytes = *inbox;
    *inbox = (struct buffer){0};
    mutex_unlock(&k->lock);
    return bytes->len > 0 && check_message_decode(buffer_slice(bytes), m) == T4_OK;
}

static bool
counts_our_hash(const struct checking *k, const struct check_message *tally)
{
    for (uint32_t i = 0; i < tally->n_votes; i++)
        if (tally->vote[i].server == k->core->identity.member_id)
            return tally->id == k->answer.id;
    return false;
}

/* The leader may have given up on our answer, or died.  Two hashes then have to do. */
static void
await_tally(struct checking *k, struct check_message *q, struct check_vote own)
{
    struct check_message tally;
    struct buffer bytes;

    q->vote[q->n_votes++] = own;
    if (receive(k, &k->tally, core_now(k->core) + 2 * CHECK_ANSWER_NS, &bytes, &tally) &&
        counts_our_hash(k, &tally))
        q = &tally;
    check_judge(k, q);
    buffer_free(&bytes);
}

/* A sweep counts if its slices agreed without a gap. */
static void
note_slice(struct checking *k, const struct digest_slice *s, bool agrees)
{
    struct buffer *agreed = &k->answer.agreed;

    k->answer.slice_ns = core_now(k->core);
    if (slice_equal(s->lo, check_sweep_begin()))
        buffer_assign(agreed, s->lo);
    if (slice_compare(s->lo, buffer_slice(agreed)) > 0)
        buffer_clear(agreed);
    else if (agrees && slice_compare(s->hi, buffer_slice(agreed)) > 0)
        buffer_assign(agreed, s->hi);
    if (!slice_equal(buffer_slice(agreed), check_sweep_end()))
        return;
    buffer_free(agreed);
    k->answer.is_swept = true;
    metric_add(&k->core->metrics, METRIC_CHECK_SWEEPS, 1);
    check_serve_again(k, "all its data agrees with the leader's");
}

static void
answer(struct checking *k, struct check_message *q)
{
    struct check_message a = {.kind = CHECK_ANSWER, .id = q->id};
    struct check_vote *own = &a.vote[0];
    uint64_t leader = q->vote[0].server;
    t4_status status = leader == k->place.leader
                           ? hash_subject(k, q, &own->hash, &a.took_ns)
                           : T4_E_UNAVAILABLE;

    own->server = k->core->identity.member_id;
    a.n_votes = status == T4_OK;
    a.is_overtaken = status == T4_E_PRECONDITION;
    check_send(k, leader, &a);
    if (check_is_of_slice(q))
        note_slice(k, &q->slice, status == T4_OK && own->hash == q->vote[0].hash);
    else if (status != T4_OK || q->after > k->compared)
        k->answer.missed = q->slice.index;
    else
        k->compared = q->slice.index;
    if (status != T4_OK)
        return;
    k->answer.id = q->id;
    metric_add(&k->core->metrics, METRIC_CHECKS, 1);
    if (own->hash != q->vote[0].hash)
        await_tally(k, q, *own);
}

/* It asks only once, because the leader may be unable to hash them. */
static void
wish_for_entries(struct checking *k, uint64_t now)
{
    struct check_message m = {.kind = CHECK_WISH, .after = k->compared};

    if (k->place.leader == 0 || k->answer.missed <= k->compared ||
        now < k->answer.entries_ns)
        return;
    k->answer.entries_ns = now + SECOND;
    k->compared = k->answer.missed;
    check_limit_entries(k, &m);
    check_send(k, k->place.leader, &m);
}

/* Asks each new leader, until a whole sweep has agreed. */
static void
wish_for_sweep(struct checking *k, uint64_t now)
{
    struct check_message m = {.kind = CHECK_WISH,
                              .is_urgent = atomic_load(&k->core->divergence.is_raised)};
    uint64_t *pause_ns = &k->answer.wish_pause_ns;

    if (k->place.leader == 0 || !mvcc_is_complete(k->core->mvcc)) {
        k->answer.slice_ns = now;
        return;
    }
    if (now - k->answer.slice_ns >= SILENCE_NS) {
        buffer_clear(&k->answer.agreed);
        check_serve_again(k, "none, because the leader compares no data");
    }
    if (k->answer.is_swept || k->answer.agreed.len > 0 || now < k->answer.wish_ns)
        return;
    *pause_ns = *pause_ns == 0                  ? SECOND
                : *pause_ns < WISH_PAUSE_MAX_NS ? 2 * *pause_ns
                                                : *pause_ns;
    k->answer.wish_ns = now + *pause_ns;
    check_send(k, k->place.leader, &m);
}

static bool
has_wishes(const struct checking *k)
{
    return !k->answer.is_swept || k->answer.missed > k->compared ||
           k->answer.agreed.len > 0 || atomic_load(&k->core->divergence.is_raised);
}

uint64_t
check_answer(struct checking *k)
{
    struct check_message m;
    struct buffer tally, question = {0};
    uint64_t next_ns = 0; /* after a message, look at this server's state again */

    if (receive(k, &k->tally, 0, &tally, &m) && counts_our_hash(k, &m)) {
        check_judge(k, &m);
    } else if (receive(k, &k->question, 0, &question, &m)) {
        answer(k, &m);
    } else {
        wish_for_entries(k, core_now(k->core));
        wish_for_sweep(k, core_now(k->core));
        next_ns = has_wishes(k) ? core_now(k->core) + CHECK_LOOK_NS : UNTIL_WOKEN;
    }
    buffer_free(&tally);
    buffer_free(&question);
    return next_ns;
}
