/*
 * purge.c - runs the deletions of dropped databases side by side.
 *
 * A prefix may stop answering for any length of time, which must delay only its own database.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "fleet/catalog/catalog_int.h"

#define PURGES_AT_ONCE 16u
#define WARN_AGAIN_NS (10 * MINUTE)

struct purge {
    struct job job;
    struct catalog *catalog;
    struct record record;
    struct purge *next; /* [lock] */
    uint64_t warn_ns;   /* [lock] when it counts as slow; 0: it has not begun */
};

/* [lock] Returns the end of the list if that database has none. */
static struct purge **
link_to(struct catalog *c, uint64_t id)
{
    struct purge **link = &c->purges;

    while (*link != NULL && (*link)->record.tenant.id != id)
        link = &(*link)->next;
    return link;
}

static void
run_purge(struct job *job)
{
    struct purge *p = container_of(job, struct purge, job);
    struct catalog *c = p->catalog;
    struct work w = {.catalog = c};

    mutex_lock(&c->lock);
    p->warn_ns = env_now_ns(c->env) + c->set->lead.timeout_ns;
    mutex_unlock(&c->lock);
    if (!c->is_stopping && node_leads(service_node(c->service)) &&
        drop_purge(&w, &p->record) != T4_OK && !w.has_lost_race && !c->is_stopping)
        LOG_WARN("cannot delete a dropped database yet", "name", p->record.name, "reason",
                 w.error.message, NULL);
    mutex_lock(&c->lock);
    *link_to(c, p->record.tenant.id) = p->next;
    mutex_unlock(&c->lock);
    record_free(&p->record);
    mem_free(p);
}

void
purge_begin(struct catalog *c, struct record *r)
{
    uint64_t now = env_now_ns(c->env);
    struct purge **link, *p;
    bool is_slow;

    if (c->purgers == NULL)
        c->purgers = workers_new("t4-db-purge", PURGES_AT_ONCE);
    mutex_lock(&c->lock);
    link = link_to(c, r->tenant.id);
    if ((p = *link) == NULL) {
        p = *link = mem_alloc(sizeof *p);
        *p = (struct purge){.job.run = run_purge, .catalog = c, .record = *r};
        *r = (struct record){0};
        workers_submit(c->purgers, &p->job);
    }
    is_slow = p->warn_ns != 0 && now >= p->warn_ns;
    if (is_slow)
        p->warn_ns = now + WARN_AGAIN_NS;
    mutex_unlock(&c->lock);
    if (is_slow)
        LOG_WARN("the deletion of a dropped database has not finished", "name", r->name,
                 "hint", "unless it is large, check that its prefix answers", NULL);
}
