/*
 * glance.c - finds out, for many resting branches at once, that they need no visit.
 *
 * A write needs the lock, a repair changes the manifest, and a fork the registry.  The lock
 * is read every time.  A dormant branch's manifest can wait for the next visit.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/copier/follower_int.h"

#define REGISTRY_EVERY 3u /* glances at a dormant branch without children */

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

static bool
has_same_lock(struct glance *g)
{
    struct lock_object lock;

    return read_root(g, LOCK_KEY) &&
           lock_decode(buffer_slice(&g->body), &lock) == T4_OK &&
           memcmp(lock.put_id, g->b->image.lock.put_id, PUT_ID_BYTES) == 0;
}

static bool
has_same_manifest(struct glance *g)
{
    struct manifest_object *m = mem_alloc(sizeof *m);
    bool is_same = read_root(g, MANIFEST_KEY) &&
                   manifest_decode(buffer_slice(&g->body), m) == T4_OK &&
                   memcmp(m->put_id, g->b->image.manifest.put_id, PUT_ID_BYTES) == 0;

    mem_free(m);
    return is_same;
}

static bool
has_same_registry(struct glance *g)
{
    return read_root(g, REGISTRY_KEY) &&
           slice_equal(buffer_slice(&g->body), buffer_slice(&g->b->image.registry));
}

/* The removal of a child locks its users out, so that must not be late. */
static bool
skips_registry(const struct followed *b)
{
    char names[BRANCH_WORD_BYTES];

    return followed_is_dormant(b) && b->n_glances % REGISTRY_EVERY != 0 &&
           registry_names(&b->registry, names, sizeof names) == 0;
}

static void *
glance_main(void *glance)
{
    struct glance *g = glance;

    g->is_unchanged = has_same_lock(g) &&
                      (followed_is_dormant(g->b) || has_same_manifest(g)) &&
                      (skips_registry(g->b) || has_same_registry(g));
    buffer_free(&g->body);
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
        at[i]->n_glances++;
        if (g[i].is_unchanged)
            at[i]->visited_ns = at[i]->fresh_ns = began_ns;
        else
            at[i]->is_settled = false;
    }
}
