/*
 * ahead.c - fetches objects before they are needed.
 *
 * A caller that knows which objects it will need, one after the other, names them.  They
 * are fetched in parallel, and object_get() of a whole object then finds the result, or
 * waits for it.  This is only for objects that never change once they exist.  If an
 * object was missing or its fetch failed, object_get() asks the store again, so a hint
 * can never make an answer wrong.
 *
 * For a client's request, the objects must fit into a part of work_memory.  Their sizes are
 * unknown, so each fetch gets a limit, and the others wait until one is taken.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "base/usage/usage.h"
#include "base/usage/workers.h"
#include "plugin/object/object_int.h"

#define ITEMS_MAX 64u /* room for all run indexes of a checkpoint */
#define MEMORY_PART 16u
#define CLIENT_FETCHES_MAX 16u
#define STACK_BYTES ((size_t)1 << 20) /* a limit on memory may count unused stacks too */

struct ahead_item {
    struct object_store *store;
    struct usage_account *account; /* a reference */
    struct buffer key, object;
    size_t limit;
    struct t4_object_info info;
    t4_status status;
    bool is_started, done; /* [lock] */
    struct thread thread;
    struct ahead_item *next;
};

void
ahead_init(struct ahead *a)
{
    mutex_init(&a->lock);
    condition_init(&a->came);
}

static void *
fetch(void *arg)
{
    struct ahead_item *i = arg;
    struct ahead *a = &i->store->ahead;

    i->info.size = sizeof i->info;
    i->status = object_get_now(i->store, buffer_slice(&i->key), 0, T4_TO_THE_END,
                               i->limit, 0, &i->object, &i->info, NULL);
    usage_spend(i->account, USAGE_BUCKET_REQUESTS, 1); /* this thread has no account */
    usage_force(i->account, USAGE_WORK_MEMORY, i->object.capacity);
    mutex_lock(&a->lock);
    i->done = true;
    condition_broadcast(&a->came);
    mutex_unlock(&a->lock);
    return NULL;
}

static void
free_item(struct ahead_item *i)
{
    if (i->is_started)
        thread_join(&i->thread);
    usage_release(i->account, USAGE_WORK_MEMORY, i->object.capacity);
    usage_account_unref(i->account);
    buffer_free(&i->key);
    buffer_free(&i->object);
    mem_free(i);
}

/* The lock must be held. */
static struct ahead_item **
find(struct ahead *a, struct t4_slice key)
{
    struct ahead_item **link = &a->items;

    while (*link != NULL && !slice_equal(buffer_slice(&(*link)->key), key))
        link = &(*link)->next;
    return link;
}

/* [lock] Starts fetches in the order of the hints, while there are memory and threads. */
static void
start_waiting(struct ahead *a)
{
    for (struct ahead_item *i = a->items; i != NULL; i = i->next) {
        uint64_t room = usage_capacity(i->account, USAGE_WORK_MEMORY) / MEMORY_PART;
        uint64_t limit = 2 * (uint64_t)a->last_bytes;

        if (i->is_started)
            continue;
        if (limit < room / CLIENT_FETCHES_MAX)
            limit = room / CLIENT_FETCHES_MAX;
        if (limit > i->limit)
            limit = i->limit;
        if (a->reserved + limit > room)
            return;
        i->limit = (size_t)limit;
        i->is_started = thread_try_start(&i->thread, "t4-ahead", fetch, i, STACK_BYTES);
        if (!i->is_started)
            return;
        a->reserved += limit;
    }
}

void
object_ahead(struct object_store *s, struct t4_slice key, size_t limit)
{
    struct ahead *a = &s->ahead;
    struct ahead_item **link, *i;

    mutex_lock(&a->lock);
    if (a->n < ITEMS_MAX && *(link = find(a, key)) == NULL) {
        i = *link = mem_zalloc(sizeof *i);
        i->store = s;
        i->account = usage_account_ref(workers_account());
        i->limit = limit;
        buffer_append_slice(&i->key, key);
        a->n++;
        start_waiting(a);
    }
    mutex_unlock(&a->lock);
}

bool
ahead_take(struct object_store *s, struct t4_slice key, size_t limit, struct buffer *out,
           struct t4_object_info *info)
{
    struct ahead *a = &s->ahead;
    struct ahead_item **link, *i;
    bool good;

    mutex_lock(&a->lock);
    /* Waiting releases the lock, and the list may change meanwhile. */
    while ((i = *(link = find(a, key))) != NULL && i->is_started && !i->done)
        condition_wait(&a->came, &a->lock);
    if (i != NULL) {
        *link = i->next;
        a->n--;
        a->reserved -= i->is_started ? i->limit : 0;
        start_waiting(a);
    }
    mutex_unlock(&a->lock);
    if (i == NULL)
        return false;
    good = i->is_started && i->status == T4_OK && i->object.len <= limit;
    if (good) {
        buffer_append_slice(out, buffer_slice(&i->object));
        if (info != NULL)
            *info = i->info;
    }
    free_item(i);
    return good;
}

void
object_ahead_end(struct object_store *s)
{
    struct ahead *a = &s->ahead;
    struct ahead_item *all;

    mutex_lock(&a->lock);
    all = a->items;
    a->items = NULL;
    a->n = 0;
    a->reserved = 0;
    mutex_unlock(&a->lock);
    while (all != NULL) {
        struct ahead_item *next = all->next;

        free_item(all);
        all = next;
    }
}

void
ahead_free(struct object_store *s)
{
    object_ahead_end(s);
    condition_destroy(&s->ahead.came);
    mutex_destroy(&s->ahead.lock);
}
