/*
 * errand.c - the steps of a restore in place, or of re-seeding, that run on the store thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "log/leadership/leadership_int.h"

struct errand {
    const struct checkpoint_object *restored; /* NULL: only report the place */
    struct lock_object *paused;               /* not NULL: pause, and report the lock */
    const bool *expects_restore;              /* the new value, or NULL for no change */
    struct error *error;                      /* why that change failed */
    t4_status status;
    bool checks, is_done;
    struct chain_floor place;
};

static void
skip(struct leadership *l, const struct checkpoint_object *c)
{
    uint64_t counter = newest_manifest_version(&l->check.manifest).counter;

    objectlog_skip(l->chain, c);
    upload_from(l, c->index);
    l->revision = c->revision;
    l->compacted = c->compacted;
    l->time_ms = c->time_ms;
    l->ids.generation = c->generation;
    l->memory.place = l->begun = c->place;
    l->base_term = c->term;
    l->base_index = c->index;
    mutex_lock(&l->lock);
    l->synced = l->object_index = c->index;
    l->object_revision = c->revision;
    mutex_unlock(&l->lock);
    metric_set(l->options.metrics, METRIC_OBJECT_INDEX, (int64_t)c->index);
    metric_set(l->options.metrics, METRIC_OBJECT_REVISION, c->revision);
    /* No log can give a restore back to a store that is set back to before it. */
    if (l->memory.manifest_counter < counter)
        l->memory.manifest_counter = counter;
    /* If this fails, the next start only reads more of the chain. */
    (void)store_memory_write(l, &(struct error){0});
}

void
errand_run(struct leadership *l)
{
    struct errand *e = l->errand; /* its sender waits as long as we lead */

    if (e->restored != NULL)
        skip(l, e->restored);
    if (e->paused != NULL) {
        store_check_declare_loss(l);
        l->options.reseeding(l->options.arg);
        *e->paused = *objectlog_lock(l->chain);
    }
    if (e->expects_restore != NULL) {
        l->expects_restore = *e->expects_restore;
        e->status = l->expects_restore ? kept_lock_drop(l, e->error) : T4_OK;
    }
    if (e->checks)
        l->check.last_ns = 0;
    kept_lock_tend(l);
    e->place = l->memory.place;
    mutex_lock(&l->lock);
    e->is_done = true;
    l->errand = NULL;
    condition_broadcast(&l->changed);
    mutex_unlock(&l->lock);
}

/* Returns false if the store thread stopped leading first, or has not reached the store yet. */
static bool
send_errand(struct leadership *l, struct errand *e)
{
    mutex_lock(&l->lock);
    while (!e->is_done && l->state == LEADERSHIP_LEADING && !l->is_detached) {
        if (l->errand == NULL)
            l->errand = e;
        condition_broadcast(&l->wake);
        condition_wait(&l->changed, &l->lock);
    }
    if (l->errand == e)
        l->errand = NULL;
    mutex_unlock(&l->lock);
    return e->is_done;
}

t4_status
leadership_place(struct leadership *l, struct chain_floor *place, struct error *error)
{
    struct errand e = {0};

    if (!send_errand(l, &e))
        return error_set(error, T4_E_UNAVAILABLE, "this server is not the leader");
    *place = e.place;
    return T4_OK;
}

void
leadership_skip(struct leadership *l, const struct checkpoint_object *restored)
{
    send_errand(l, &(struct errand){.restored = restored});
}

t4_status
leadership_expect_restore(struct leadership *l, bool expects, struct error *error)
{
    struct errand e = {.expects_restore = &expects, .error = error};

    if (kept_lock_is_wanted(l) && !send_errand(l, &e))
        return error_set(error, T4_E_UNAVAILABLE, "this server is not the leader");
    return e.status;
}

bool
leadership_pause_uploads(struct leadership *l, struct paused_leader *out)
{
    struct errand e = {.paused = &out->lock};

    if (!send_errand(l, &e))
        return false;
    out->place = e.place;
    return true;
}

bool
leadership_check_now(struct leadership *l)
{
    return send_errand(l, &(struct errand){.checks = true});
}
