/*
 * rebuild.c - the thread that acts on the alarm DIVERGED.
 *
 * It records the alarm, and leaves the cluster as for a planned stop.  Until that is done
 * the server keeps its promises: it writes and acknowledges entries, and hands them on.  It
 * then has its owner reopen the node, which discards the wrong data (divergence_open()).
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/log.h"
#include "base/units.h"
#include "node/checking/checking_int.h"
#include "node/member/member_int.h"

#define LOOK_NS (SECOND / 20)
#define SAVE_AGAIN_NS (5 * SECOND)

/* Tells the node's owner of the new view.  True if no other server needs what will go. */
static bool
leave(struct member *m, const struct divergence_state *s, bool is_news)
{
    bool has_left;

    mutex_lock(&m->lock);
    m->has_changed |= is_news;
    if (is_news && (s->phase == DIVERGENCE_LEAVING || s->phase == DIVERGENCE_WAITING))
        member_step(m, (struct cluster_event){.kind = EV_LEAVE}, NULL);
    has_left = m->has_left && !(m->is_needed && s->suspects_log);
    mutex_unlock(&m->lock);
    return has_left;
}

/* Returns how long to wait for a change before the next call. */
static uint64_t
act(struct core *c, const struct divergence_state *s, bool is_news, bool *is_saved)
{
    struct error error = {0};
    bool has_left = leave(c->member, s, is_news);

    if (!*is_saved && divergence_save(c, s, &error) != T4_OK) {
        /* Without the record, a reopened node would serve the wrong data again. */
        LOG_ERROR("cannot record the alarm DIVERGED; retrying", "reason", error.message,
                  NULL);
        return SAVE_AGAIN_NS;
    }
    *is_saved = true;
    if (s->phase == DIVERGENCE_LEAVING && has_left)
        divergence_advance(c, DIVERGENCE_LEAVING, DIVERGENCE_LEFT);
    if (s->phase == DIVERGENCE_LEFT && c->options.vacant != NULL &&
        !atomic_load(&c->stopping))
        c->options.vacant(c->options.deposed_arg);
    return s->phase == DIVERGENCE_LEAVING ? LOOK_NS : UNTIL_WOKEN;
}

uint64_t
rebuild_turn(void *checking)
{
    struct checking *k = checking;
    struct divergence *d = &k->core->divergence;
    struct divergence_state s;
    bool is_news;

    mutex_lock(&d->lock);
    s = d->state;
    is_news = d->serial != k->rebuild.seen;
    k->rebuild.seen = d->serial;
    mutex_unlock(&d->lock);
    k->rebuild.is_saved &= !is_news || (s.phase == DIVERGENCE_NONE && s.found_ms == 0);
    return act(k->core, &s, is_news, &k->rebuild.is_saved);
}
