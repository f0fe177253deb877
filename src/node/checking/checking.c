/*
 * checking.c - the thread that compares this server with its peers, and its inbox.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/checking/checking_int.h"
#include "node/member/member_int.h"

/* --- messages ----------------------------------------------------------------------- */

/* [lock] A peer that is new here was not asked, so we do not wait for it yet. */
static struct check_peer *
enlist(struct checking *k, uint64_t id)
{
    for (uint32_t i = 0; i < k->n_peers; i++)
        if (k->peer[i].id == id)
            return &k->peer[i];
    if (k->n_peers == NODE_SERVERS_MAX)
        return NULL;
    k->peer[k->n_peers] = (struct check_peer){.id = id, .has_answered = true};
    return &k->peer[k->n_peers++];
}

/* [lock] */
static void
take_from_follower(struct checking *k, uint64_t peer, const struct check_message *m)
{
    struct check_peer *p = enlist(k, peer);
    struct check_wishes *w = &k->wishes;

    if (p != NULL)
        p->has_spoken = true;
    if (m->kind == CHECK_WISH && m->after == 0) {
        w->sweep = true;
        w->is_urgent |= m->is_urgent;
    } else if (m->kind == CHECK_WISH) {
        if (w->n_after < NODE_SERVERS_MAX)
            w->after[w->n_after++] = m->after;
    } else if (p != NULL && m->id == k->asked) {
        *p = (struct check_peer){.id = peer,
                                 .has_answered = true,
                                 .has_hash = m->n_votes > 0,
                                 .is_overtaken = m->is_overtaken,
                                 .hash = m->vote[0].hash,
                                 .took_ns = m->took_ns};
    }
}

bool
checking_receive(struct checking *k, uint64_t peer, struct t4_slice message)
{
    struct check_message m;
    t4_status status = check_message_decode(message, &m);

    if (status != T4_OK)
        return status == T4_E_UNSUPPORTED;
    mutex_lock(&k->lock);
    if (m.kind == CHECK_WISH || m.kind == CHECK_ANSWER)
        take_from_follower(k, peer, &m);
    else if (m.vote[0].server == peer)
        check_message_encode(m.kind == CHECK_TALLY ? &k->tally : &k->question, &m);
    condition_signal(&k->wake);
    mutex_unlock(&k->lock);
    lazy_wake(&k->thread);
    return true;
}

void
checking_stir(struct checking *k)
{
    atomic_store(&k->is_stirred, true);
    if (atomic_exchange(&k->rests, false))
        lazy_wake(&k->thread);
}

/* --- the thread --------------------------------------------------------------------- */

/* A sweep ends with its leader's term. */
static void
notice_place(struct checking *k)
{
    struct check_place p = check_look(k);

    if (p.leader != 0 && k->answer.floor == 0)
        k->answer.floor = k->answer.missed =
            publication_now(k->core->member->publication).index;
    if (p.term != k->place.term || p.generation != k->place.generation) {
        buffer_free(&k->ask.next);
        buffer_free(&k->answer.agreed);
        k->ask.is_urgent = k->answer.is_swept = false;
        k->answer.wish_ns = k->answer.wish_pause_ns = 0;
        k->answer.slice_ns = core_now(k->core);
    }
    k->place = p;
}

/* Returns when to come back. */
static uint64_t
check(struct checking *k)
{
    enum divergence_phase phase = divergence_state(k->core).phase;
    bool leads;

    notice_place(k);
    leads = k->place.leader == k->core->identity.member_id;
    /* Its data comes straight from the store, like that of any new leader. */
    if (leads)
        check_serve_again(k, "none yet, because it was elected");
    else if (k->place.leader != 0 && k->interval_ns == 0)
        check_serve_again(k, "none, because --peer-check-interval is 0");
    /* Data that is known to be wrong must not count for a majority. */
    if (k->interval_ns == 0 || (phase != DIVERGENCE_NONE && phase != DIVERGENCE_CHECKING))
        return UNTIL_WOKEN;
    return leads ? check_ask(k) : check_answer(k);
}

static uint64_t
turn(void *arg)
{
    struct checking *k = arg;
    uint64_t until_ns, now;

    if (atomic_load(&k->core->stopping))
        return UNTIL_WOKEN;
    atomic_store(&k->is_stirred, false);
    until_ns = check(k);
    now = core_now(k->core);
    atomic_store(&k->rests, until_ns > now + CHECK_LOOK_NS);
    if (until_ns > now + CHECK_LOOK_NS && atomic_load(&k->is_stirred))
        return CHECK_LOOK_NS;
    return until_ns == UNTIL_WOKEN ? UNTIL_WOKEN : until_ns > now ? until_ns - now : 0;
}

/* --- lifetime ----------------------------------------------------------------------- */

void
checking_init(struct checking *k, struct core *c)
{
    k->core = c;
    /* An answer to an earlier process must not match. */
    c->options.env->random(c->options.env->state, &k->asked, sizeof k->asked);
    mutex_init(&k->lock);
    condition_init(&k->wake);
    lazy_init(&k->thread);
}

void
checking_start(struct checking *k, const char *temporary_dir, uint64_t interval_ns)
{
    k->temporary_dir = temporary_dir;
    k->interval_ns = interval_ns;
    k->has_threads = true;
    k->rebuild.is_saved = true;
    lazy_start(&k->core->divergence.rebuilder, "t4-rebuild", rebuild_turn, k);
    if (divergence_state(k->core).found_ms != 0 || k->core->divergence.is_raised)
        lazy_wake(&k->core->divergence.rebuilder);
    lazy_start(&k->thread, "t4-check", turn, k);
    lazy_wake(&k->thread);
}

void
checking_stop(struct checking *k)
{
    if (!k->has_threads)
        return;
    mutex_lock(&k->lock);
    condition_signal(&k->wake);
    mutex_unlock(&k->lock);
    lazy_stop(&k->thread);
    lazy_stop(&k->core->divergence.rebuilder);
    rebuild_turn(k); /* a late alarm is still recorded */
}

void
checking_free(struct checking *k)
{
    buffer_free(&k->question);
    buffer_free(&k->tally);
    buffer_free(&k->ask.next);
    buffer_free(&k->answer.agreed);
    lazy_destroy(&k->thread);
    condition_destroy(&k->wake);
    mutex_destroy(&k->lock);
}
