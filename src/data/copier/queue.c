/*
 * queue.c - copies objects on several threads, in bounded memory.
 *
 * The first failure drops the objects that wait.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/copier/copier_int.h"

#define MEMORY_BYTES ((uint64_t)256 << 20)

struct copy_task {
    struct copier_object object;
    struct buffer body; /* empty: it must be read first */
    uint8_t key[];
};

static t4_status
copy(struct copier *c, struct copy_task *t, struct error *error)
{
    const struct copier_object *o = &t->object;
    t4_status status = T4_OK;

    if (o->entry != NULL)
        return sync_copy(c, *o, &t->body, error);
    if (t->body.len == 0 && (status = copier_get(c, c->options.source, o->key, o->bytes,
                                                 &t->body, error)) == T4_OK)
        status = copier_check(c, o, buffer_slice(&t->body), error);
    if (status == T4_E_NOTFOUND)
        error_set(error, status, "the object %.*s of %s is missing", (int)o->key.len,
                  (const char *)o->key.data, object_url(c->options.source));
    if (status == T4_OK && c->options.target != NULL)
        status = copier_create(c, o->key, buffer_slice(&t->body), o->is_at_target, error);
    if (status == T4_OK && c->has_listed)
        known_raise(c, o->key, OBJECT_CHECKED);
    if (status == T4_OK && c->options.copied != NULL)
        c->options.copied(c->options.arg, o->bytes);
    return status;
}

/* When an object is compared, both copies are in memory. */
static uint64_t
weight(const struct copier_object *o)
{
    return o->is_at_target ? 2 * o->bytes : o->bytes;
}

/* [lock] Also ends the pauses of the workers. */
static void
note_result(struct copier *c, t4_status status, const struct error *error)
{
    if (status == T4_OK || c->failure.status != T4_OK)
        return;
    c->failure = *error;
    c->failure.status = status;
    condition_broadcast(&c->pause);
}

/* [lock, released meanwhile] */
static void
run_task(struct copier *c)
{
    struct copy_task *t = c->queue[c->first];

    c->first = (c->first + 1) % COPIER_QUEUE;
    c->queued--;
    if (c->failure.status == T4_OK) {
        struct error error = {0};
        t4_status status;

        c->running++;
        mutex_unlock(&c->lock);
        status = copy(c, t, &error);
        mutex_lock(&c->lock);
        c->running--;
        note_result(c, status, &error);
    }
    c->held -= weight(&t->object);
    buffer_free(&t->body);
    mem_free(t);
    condition_broadcast(&c->room);
}

static void *
copy_main(void *copier)
{
    struct copier *c = copier;

    mutex_lock(&c->lock);
    while (!c->is_closed)
        if (c->queued > 0)
            run_task(c);
        else
            condition_wait(&c->work, &c->lock);
    mutex_unlock(&c->lock);
    return NULL;
}

t4_status
copier_add_body(struct copier *c, const struct copier_object *o, struct buffer *body,
                struct error *error)
{
    struct copy_task *t = mem_alloc(sizeof *t + o->key.len);
    t4_status status;

    t->object = *o;
    t->object.key.data = memcpy(t->key, o->key.data, o->key.len);
    t->body = *body;
    *body = (struct buffer){0};
    mutex_lock(&c->lock);
    while (c->queued == COPIER_QUEUE ||
           (c->held > 0 && c->held + weight(o) > c->options.memory_bytes))
        condition_wait(&c->room, &c->lock);
    c->held += weight(o);
    c->queue[(c->first + c->queued++) % COPIER_QUEUE] = t;
    if (c->n_threads < c->max_threads && c->n_threads < c->queued + c->running)
        c->n_threads += thread_try_start(&c->thread[c->n_threads], "t4-copier", copy_main,
                                         c, THREAD_STACK_BYTES);
    if (c->n_threads == 0)
        run_task(c);
    condition_signal(&c->work);
    if ((status = c->failure.status) != T4_OK)
        *error = c->failure;
    mutex_unlock(&c->lock);
    return status;
}

t4_status
copier_add(struct copier *c, const struct copier_object *o, struct error *error)
{
    return copier_add_body(c, o, &(struct buffer){0}, error);
}

t4_status
copier_wait(struct copier *c, t4_status status, struct error *error)
{
    mutex_lock(&c->lock);
    note_result(c, status, error);
    while (c->queued + c->running > 0)
        condition_wait(&c->room, &c->lock);
    if ((status = c->failure.status) != T4_OK)
        *error = c->failure;
    c->failure.status = T4_OK;
    mutex_unlock(&c->lock);
    return status;
}

struct copier *
copier_new(const struct copier_options *options)
{
    struct copier *c = mem_zalloc(sizeof *c);

    c->options = *options;
    c->max_threads = COPIER_THREADS;
    if (options->memory_bytes == 0)
        c->options.memory_bytes = MEMORY_BYTES;
    mutex_init(&c->lock);
    condition_init(&c->work);
    condition_init(&c->room);
    condition_init(&c->pause);
    return c;
}

void
copier_cancel(struct copier *c)
{
    mutex_lock(&c->lock);
    c->is_cancelled = true;
    condition_broadcast(&c->pause);
    mutex_unlock(&c->lock);
}

void
copier_rest(struct copier *c)
{
    mutex_lock(&c->lock);
    CHECK(c->queued + c->running == 0);
    c->is_closed = true;
    condition_broadcast(&c->work);
    mutex_unlock(&c->lock);
    for (size_t i = 0; i < c->n_threads; i++)
        thread_join(&c->thread[i]);
    c->n_threads = 0;
    c->is_closed = false;
}

void
copier_free(struct copier *c)
{
    if (c == NULL)
        return;
    copier_rest(c);
    condition_destroy(&c->pause);
    condition_destroy(&c->room);
    condition_destroy(&c->work);
    mutex_destroy(&c->lock);
    mem_free(c->known);
    mem_free(c);
}
