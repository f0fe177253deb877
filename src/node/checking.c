/*
 * checking.c - the thread that compares this server with its peers, and its inbox.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/checking_int.h"
#include "node/member_int.h"

#define OFF_LOOK_NS SECOND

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
    k->has_news = true;
    condition_signal(&k->wake);
    mutex_unlock(&k->lock);
    return true;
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
turn(struct checking *k)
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
        return core_now(k->core) + OFF_LOOK_NS;
    return leads ? check_ask(k) : check_answer(k);
}

static void *
checking_main(void *arg)
{
    struct checking *k = arg;

    while (!atomic_load(&k->core->stopping)) {
        uint64_t until_ns = turn(k);

        mutex_lock(&k->lock);
        while (!k->has_news && check_wait(k, until_ns))
            continue;
        k->has_news = false;
        mutex_unlock(&k->lock);
    }
    return NULL;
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
}

void
checking_start(struct checking *k, const char *temporary_dir, uint64_t interval_ns)
{
    k->temporary_dir = temporary_dir;
    k->interval_ns = interval_ns;
    k->has_threads = true;
    thread_start(&k->rebuild_thread, "t4-rebuild", rebuild_main, k->core);
    thread_start(&k->thread, "t4-check", checking_main, k);
}

void
checking_stop(struct checking *k)
{
    struct divergence *d = &k->core->divergence;

    if (!k->has_threads)
        return;
    mutex_lock(&k->lock);
    condition_signal(&k->wake);
    mutex_unlock(&k->lock);
    thread_join(&k->thread);
    mutex_lock(&d->lock);
    condition_broadcast(&d->changed);
    mutex_unlock(&d->lock);
    thread_join(&k->rebuild_thread);
}

void
checking_free(struct checking *k)
{
    buffer_free(&k->question);
    buffer_free(&k->tally);
    buffer_free(&k->ask.next);
    buffer_free(&k->answer.agreed);
    condition_destroy(&k->wake);
    mutex_destroy(&k->lock);
}
