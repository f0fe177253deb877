/*
 * member_waits.c - requests that wait for a read index, and then for its publication.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "node/member/member_int.h"

#define WAITS_MAX 65536u
#define WAIT_NS UINT64_C(5000000000) /* matches etcd's request timeout */

static void
append(struct wait_list *list, struct leadership_wait *w)
{
    w->next = NULL;
    *list->tail = w;
    list->tail = &w->next;
}

static bool
begin_wait(struct member *m, struct wait_list *list, struct leadership_wait *w)
{
    uint64_t now = core_now(m->core);
    bool taken;

    w->index = 0;
    w->until_ns = now + WAIT_NS;
    mutex_lock(&m->lock);
    taken = m->is_running && m->n_waits < WAITS_MAX;
    if (taken) {
        m->n_waits++;
        append(list, w);
        m->n_unasked += list == &m->unasked;
        m->has_confirmed |= list == &m->confirmed;
        if (list == &m->confirmed || (member_round_is_due(m, now) && !defer(&m->ask)))
            member_step(m, (struct cluster_event){.kind = EV_READ}, NULL);
    }
    mutex_unlock(&m->lock);
    return taken;
}

void
member_ask(struct deferred *d)
{
    struct member *m = container_of(d, struct member, ask);

    mutex_lock(&m->lock);
    member_step(m, (struct cluster_event){.kind = EV_READ}, NULL);
    mutex_unlock(&m->lock);
}

bool
member_confirm(struct member *m, struct leadership_wait *w)
{
    w->revision = 0;
    return begin_wait(m, &m->unasked, w);
}

bool
member_await_revision(struct member *m, int64_t revision, struct leadership_wait *w)
{
    w->term = 0;
    w->revision = revision;
    return begin_wait(m, &m->confirmed, w);
}

typedef bool wait_test(const struct member *m, const struct leadership_wait *w,
                       const void *arg);

/* [lock] Moves the waits that pass the test to `out`, in order. */
static void
take_if(struct member *m, struct wait_list *list, wait_test *test, const void *arg,
        struct wait_list *out)
{
    struct leadership_wait *w = list->head, *next;

    *list = (struct wait_list){.tail = &list->head};
    for (; w != NULL; w = next) {
        bool ends = test(m, w, arg);

        next = w->next;
        m->n_waits -= ends;
        append(ends ? out : list, w);
    }
}

static void
end_all(struct leadership_wait *w, bool proven)
{
    for (struct leadership_wait *next; w != NULL; w = next) {
        next = w->next;
        w->done(w, proven);
    }
}

static bool
is_satisfied(const struct member *, const struct leadership_wait *w, const void *arg)
{
    const struct published *now = arg;

    return w->index <= now->index && w->revision <= now->revision;
}

void
member_release(struct member *m, struct published now)
{
    struct wait_list ready = {.tail = &ready.head};

    mutex_lock(&m->lock);
    m->has_confirmed = false;
    m->applied = now.index;
    member_update_view(m);
    take_if(m, &m->confirmed, is_satisfied, &now, &ready);
    mutex_unlock(&m->lock);
    end_all(ready.head, true);
}

static bool
has_failed(const struct member *m, const struct leadership_wait *w, const void *now_ns)
{
    return !m->is_running || w->until_ns <= *(const uint64_t *)now_ns ||
           (w->term != 0 && w->term != m->led_term);
}

void
member_expire(struct member *m)
{
    struct wait_list failed = {.tail = &failed.head};
    uint64_t now = core_now(m->core);

    mutex_lock(&m->lock);
    take_if(m, &m->confirmed, has_failed, &now, &failed);
    take_if(m, &m->asked, has_failed, &now, &failed);
    take_if(m, &m->unasked, has_failed, &now, &failed);
    mutex_unlock(&m->lock);
    end_all(failed.head, false);
}
