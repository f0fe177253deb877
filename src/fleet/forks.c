/*
 * forks.c - see forks.h.
 *
 * Only a node compares its directory with the store, so each sleeper is opened once.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "fleet/forks.h"

#include "base/memory.h"
#include "base/units.h"
#include "fleet/fleet_int.h"
#include "node/standby.h"

#define AT_ONCE 64u
/* One that has gone, or that fails for another reason, must not keep the others from moving. */
#define PATIENCE_NS (3 * SECOND)

struct candidate {
    const char *name;                    /* in fork_search.names */
    uint64_t closed_ns;                  /* when it was first found closed; 0: never */
    bool must_stay;                      /* it would be awake without us */
    bool is_closed, has_forked, follows; /* at the last look */
};

struct fork_search {
    struct fleet *fleet;
    struct buffer names; /* each ends with a zero; some are there twice */
    size_t next;         /* the offset of the first that has not been looked at */
    struct candidate open[AT_ONCE];
    size_t n_open;
};

static void
add_name(void *names, const char *name)
{
    buffer_append(names, name, strlen(name) + 1);
}

struct fork_search *
fork_search_new(struct fleet *f)
{
    struct fork_search *s = mem_zalloc(sizeof *s);

    s->fleet = f;
    /* A database loses its note before it gets its mark, and gets it back before that goes. */
    marks_list(f, add_name, &s->names);
    cache_list_names(f, add_name, &s->names);
    marks_list(f, add_name, &s->names);
    if (s->names.len > 0)
        LOG_INFO("comparing the directories of branches and tenants with the store",
                 NULL);
    return s;
}

void
fork_search_free(struct fork_search *s)
{
    if (s != NULL)
        buffer_free(&s->names);
    mem_free(s);
}

static void
note_view(void *candidate, const struct fleet_view *view)
{
    struct candidate *c = candidate;

    c->is_closed = view->state == FLEET_ASLEEP || view->state == FLEET_FAILED;
    c->has_forked = view->failure != NULL && view->failure->cause == CAUSE_DIVERGENT_TAIL;
    c->follows =
        view->service != NULL && node_standby_follows(service_node(view->service));
}

/* Returns true once nothing more can be learned about it. */
static bool
examine(struct fleet *f, struct candidate *c)
{
    uint64_t now = env_now_ns(f->env);

    fleet_look(f, c->name, note_view, c);
    if (c->follows && c->closed_ns != 0 && !c->must_stay)
        table_close(f, c->name);
    if (!c->is_closed || c->has_forked)
        return c->follows;
    if (c->closed_ns == 0)
        c->closed_ns = now;
    if (now - c->closed_ns >= PATIENCE_NS)
        return true;
    table_wake(f, c->name);
    return false;
}

/* Clients keep half of --max-awake. */
static size_t
most_at_once(const struct fleet *f)
{
    uint64_t half = (f->options.set->fleet.max_awake + 1) / 2;

    return half > 0 && half < AT_ONCE ? (size_t)half : AT_ONCE;
}

enum fork_verdict
fork_search_step(struct fork_search *s, char name[FLEET_NAME_BYTES])
{
    struct fleet *f = s->fleet;
    size_t n = 0;

    if (fleet_find_forked(f, name))
        return FORKS_FOUND;
    for (size_t i = 0; i < s->n_open; i++)
        if (!examine(f, &s->open[i]))
            s->open[n++] = s->open[i];
    while (n < most_at_once(f) && s->next < s->names.len) {
        const char *next = (const char *)s->names.data + s->next;

        s->next += strlen(next) + 1;
        s->open[n] = (struct candidate){.name = next, .must_stay = mark_is_set(f, next)};
        n += !examine(f, &s->open[n]);
    }
    s->n_open = n;
    ASSERT(n > 0 || s->next == s->names.len);
    return n > 0 ? FORKS_UNKNOWN : FORKS_NONE;
}
