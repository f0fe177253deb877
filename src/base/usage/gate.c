/*
 * gate.c - see gate.h.
 *
 * Invariant: whenever the lock is free, no waiter fits.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/usage/gate.h"

#include "base/assert.h"
#include "base/units.h"

#define ASK_NS (50 * MILLISECOND)

struct gate_waiter {
    struct gate_waiter *next;
    struct gate_party *party;
    uint32_t class;
    bool is_inside;
    struct condition let_in;
};

void
gate_init(struct gate *g, const struct gate_class *classes, uint32_t n)
{
    CHECK(n <= GATE_CLASSES_MAX);
    *g = (struct gate){0};
    for (uint32_t i = 0; i < n; i++)
        g->class[i] = classes[i];
    mutex_init(&g->lock);
}

void
gate_destroy(struct gate *g)
{
    ASSERT(g->inside == 0 && g->waiting == NULL);
    mutex_destroy(&g->lock);
}

static bool
fits(const struct gate *g, const struct gate_party *p, uint32_t class)
{
    const struct gate_class *most = &g->class[class];

    return g->inside < most->of_all && g->inside_of[class] < most->of_class &&
           p->inside < most->of_party;
}

static void
count_in(struct gate *g, struct gate_party *p, uint32_t class)
{
    g->inside++;
    g->inside_of[class]++;
    p->inside++;
    p->turn = ++g->turns;
}

bool
gate_admit(struct gate *g, struct gate_party *p, uint32_t class, gate_gives_up *gives_up,
           const void *arg)
{
    struct gate_waiter w = {.party = p, .class = class}, **link = &g->waiting;

    mutex_lock(&g->lock);
    if (fits(g, p, class)) {
        count_in(g, p, class);
        mutex_unlock(&g->lock);
        return true;
    }
    condition_init(&w.let_in);
    w.next = g->waiting;
    /* It leaves the list before we return. */
    g->waiting = &w;
    for (bool has_given_up = false; !w.is_inside && !has_given_up;) {
        condition_wait_for(&w.let_in, &g->lock, ASK_NS);
        if (w.is_inside || gives_up == NULL)
            continue;
        mutex_unlock(&g->lock);
        has_given_up = gives_up(arg);
        mutex_lock(&g->lock);
    }
    if (!w.is_inside) {
        while (*link != &w)
            link = &(*link)->next;
        *link = w.next;
    }
    mutex_unlock(&g->lock);
    condition_destroy(&w.let_in);
    return w.is_inside;
}

bool
gate_try(struct gate *g, struct gate_party *p, uint32_t class)
{
    bool has_room;

    mutex_lock(&g->lock);
    has_room = fits(g, p, class);
    if (has_room)
        count_in(g, p, class);
    mutex_unlock(&g->lock);
    return has_room;
}

/* [lock] Among equals the oldest wins, which is the last in the list. */
static struct gate_waiter **
find_next(struct gate *g)
{
    struct gate_waiter **best = NULL;

    for (struct gate_waiter **link = &g->waiting, *w; (w = *link) != NULL;
         link = &w->next)
        if (fits(g, w->party, w->class) &&
            (best == NULL || w->class < (*best)->class ||
             (w->class == (*best)->class && w->party->turn <= (*best)->party->turn)))
            best = link;
    return best;
}

void
gate_release(struct gate *g, struct gate_party *p, uint32_t class)
{
    struct gate_waiter **link;

    mutex_lock(&g->lock);
    ASSERT(p->inside > 0 && g->inside_of[class] > 0);
    g->inside--;
    g->inside_of[class]--;
    p->inside--;
    while ((link = find_next(g)) != NULL) {
        struct gate_waiter *w = *link;

        *link = w->next;
        count_in(g, w->party, w->class);
        w->is_inside = true;
        condition_signal(&w->let_in);
    }
    mutex_unlock(&g->lock);
}
