/*
 * engine_work.c - the engine thread's inbox.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/engine/engine_work_int.h"

#define FLUSH_WAIT_NS 10000000u

void
engine_work_init(struct engine_work *w)
{
    mutex_init(&w->lock);
    lazy_init(&w->thread);
    condition_init(&w->wake);
    condition_init(&w->flushed);
}

void
engine_work_free(struct engine_work *w)
{
    condition_destroy(&w->flushed);
    condition_destroy(&w->wake);
    lazy_destroy(&w->thread);
    mutex_destroy(&w->lock);
}

void
engine_work_poke(struct engine_work *w)
{
    lazy_wake(&w->thread);
}

void
engine_work_wait_flush(struct engine_work *w)
{
    mutex_lock(&w->lock);
    engine_work_poke(w);
    if (!w->stop)
        condition_wait_for(&w->flushed, &w->lock, FLUSH_WAIT_NS);
    mutex_unlock(&w->lock);
}

void
engine_work_add(struct engine_work *w, struct node_request *r)
{
    struct node_request **list =
        r->op == NODE_DEFRAGMENT ? &w->defragmentations : &w->compactions;

    mutex_lock(&w->lock);
    r->next = *list;
    *list = r;
    engine_work_poke(w);
    mutex_unlock(&w->lock);
}

static uint64_t
cost_of(const struct node_request *r)
{
    return r->bytes + sizeof *r;
}

bool
engine_work_add_write(struct engine_work *w, struct node_request *r, uint64_t max_bytes)
{
    bool fits;

    mutex_lock(&w->lock);
    fits = w->write_bytes + cost_of(r) <= max_bytes;
    if (fits) {
        w->n_writes++;
        w->write_bytes += cost_of(r);
        r->next = w->writes;
        w->writes = r;
        engine_work_poke(w);
    }
    mutex_unlock(&w->lock);
    return fits;
}

void
engine_work_sleep(struct engine_work *w, uint64_t ns)
{
    mutex_lock(&w->lock);
    if (!w->stop)
        condition_wait_for(&w->wake, &w->lock, ns);
    mutex_unlock(&w->lock);
}

bool
engine_work_is_stopping(struct engine_work *w)
{
    bool stop;

    mutex_lock(&w->lock);
    stop = w->stop;
    mutex_unlock(&w->lock);
    return stop;
}

static struct node_request *
take_up_to(struct engine_work *w, struct node_request **link, int64_t revision)
{
    struct node_request *taken = NULL, *r;

    mutex_lock(&w->lock);
    while ((r = *link) != NULL) {
        bool is_write = r->op != NODE_COMPACT;

        if ((is_write ? r->awaited_compaction : r->compact.revision) > revision) {
            link = &r->next;
            continue;
        }
        if (is_write) {
            w->n_writes--;
            w->write_bytes -= cost_of(r);
        }
        *link = r->next;
        r->next = taken;
        taken = r;
    }
    mutex_unlock(&w->lock);
    return taken;
}

struct node_request *
engine_work_take_compactions(struct engine_work *w, int64_t revision)
{
    return take_up_to(w, &w->compactions, revision);
}

struct node_request *
engine_work_take_writes(struct engine_work *w, int64_t revision)
{
    return take_up_to(w, &w->writes, revision);
}

struct node_request *
engine_work_take_defragmentations(struct engine_work *w)
{
    struct node_request *taken;

    mutex_lock(&w->lock);
    taken = w->defragmentations;
    w->defragmentations = NULL;
    mutex_unlock(&w->lock);
    return taken;
}

void
engine_work_start(struct engine_work *w, lazy_turn *turn, void *arg)
{
    mutex_lock(&w->lock);
    w->stop = false;
    mutex_unlock(&w->lock);
    lazy_start(&w->thread, "t4-engine", turn, arg);
    atomic_store(&w->has_thread, true);
    engine_work_poke(w);
}

void
engine_work_stop(struct engine_work *w)
{
    mutex_lock(&w->lock);
    w->stop = true;
    condition_signal(&w->wake);
    mutex_unlock(&w->lock);
    lazy_stop(&w->thread);
}
