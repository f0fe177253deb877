/*
 * glance.c - finds out, for many resting branches at once, that they need no visit.
 *
 * A write needs the lock, a repair changes the manifest, and a fork the registry.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/copier/follower_int.h"

struct glance {
    const struct follower *follower;
    const struct followed *b;
    struct thread thread;
    struct buffer body;
    bool is_unchanged;
};

/* One try, because a visit follows any failure, and reports it. */
static bool
read_root(struct glance *g, const char *key)
{
    const struct follower_options *o = &g->follower->options;
    char room[IMAGE_KEY_BYTES];

    buffer_clear(&g->body);
    return object_get(o->source, image_key(room, g->b->image.folder, key), 0,
                      T4_TO_THE_END, BRANCH_OBJECT_MAX, OBJECT_ONCE(o->timeout_ns),
                      &g->body, NULL, NULL) == T4_OK;
}

static void *
glance_main(void *glance)
{
    struct glance *g = glance;
    const struct database_image *d = &g->b->image;
    struct manifest_object *m = mem_alloc(sizeof *m);
    struct lock_object lock;

    g->is_unchanged = read_root(g, LOCK_KEY) &&
                      lock_decode(buffer_slice(&g->body), &lock) == T4_OK &&
                      memcmp(lock.put_id, d->lock.put_id, PUT_ID_BYTES) == 0 &&
                      read_root(g, MANIFEST_KEY) &&
                      manifest_decode(buffer_slice(&g->body), m) == T4_OK &&
                      memcmp(m->put_id, d->manifest.put_id, PUT_ID_BYTES) == 0 &&
                      read_root(g, REGISTRY_KEY) &&
                      slice_equal(buffer_slice(&g->body), buffer_slice(&d->registry));
    buffer_free(&g->body);
    mem_free(m);
    return NULL;
}

void
follower_glance(const struct follower *f, struct followed *const *at, size_t n)
{
    uint64_t began_ns = env_now_ns(f->options.env);
    struct glance g[COPIER_THREADS_MAX];

    CHECK(n <= COPIER_THREADS_MAX);
    for (size_t i = 0; i < n; i++) {
        g[i] = (struct glance){.follower = f, .b = at[i]};
        thread_start_or_run(&g[i].thread, "t4-copier", glance_main, &g[i]);
    }
    for (size_t i = 0; i < n; i++) {
        thread_join(&g[i].thread);
        if (g[i].is_unchanged)
            at[i]->visited_ns = at[i]->fresh_ns = began_ns;
        else
            at[i]->is_settled = false;
    }
}
