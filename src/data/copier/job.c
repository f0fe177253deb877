/*
 * job.c - copies checkpoints beside a follower's rounds, so that the log need not wait.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/copier/follower_int.h"

#define RETRY_NS (2 * SECOND)

/*
 * A re-seed writes its state with other files, often under the key of the lost store's last
 * checkpoint.  This comes last, because the target's manifest needs the old object until then.
 */
static t4_status
replace_with_seed(struct follower *f, struct round *r)
{
    struct checkpoint_object *c = mem_alloc(2 * sizeof *c), *old = c + 1;
    char key[CHECKPOINT_KEY_BYTES], room[IMAGE_KEY_BYTES];
    struct t4_slice seed = buffer_slice(r->seed), path;
    struct t4_object_info version;
    t4_status status;

    CHECK(checkpoint_decode(seed, c) == T4_OK);
    checkpoint_key(key, c->term, c->revision, c->index);
    path = image_key(room, r->image->folder, key);
    status = copier_get_version(f->files, path, &r->body, &version, r->error);
    if (status == T4_OK && !slice_equal(buffer_slice(&r->body), seed)) {
        if (checkpoint_decode(buffer_slice(&r->body), old) == T4_OK &&
            old->place.next_slot >= c->place.next_slot)
            status = round_diverged(r);
        else if ((status = site_check_follows(f->options.site, r->error)) == T4_OK)
            status = copier_swap(f->files, path, seed, &version, r->error);
    }
    mem_free(c);
    return status;
}

static t4_status
copy_files(struct follower *f, struct error *error)
{
    struct follower_job *j = &f->job;
    struct buffer seed = {0};
    struct round r = {.copier = f->files,
                      .image = j->wanted,
                      .previous = j->had,
                      .seed = &seed,
                      .error = error};
    struct registry registry = {0};
    t4_status status = known_list(f->files, error);

    if (j->wanted->registry.len > 0)
        CHECK(registry_decode(buffer_slice(&j->wanted->registry), &registry) == T4_OK);
    if (status == T4_OK)
        status = round_copy_checkpoints(&r, &registry);
    if (status == T4_OK && seed.len > 0)
        status = replace_with_seed(f, &r);
    copier_rest(f->files);
    buffer_free(&seed);
    registry_free(&registry);
    buffer_free(&r.body);
    return status;
}

uint64_t
follower_job_turn(void *follower)
{
    struct follower *f = follower;
    struct follower_job *j = &f->job;

    if (j->state != JOB_RUNS)
        return UNTIL_WOKEN;
    j->result.status = copy_files(f, &j->result);
    j->state = JOB_DONE;
    if (f->options.wake != NULL)
        f->options.wake(f->options.arg);
    return UNTIL_WOKEN;
}

static void
set_ready(struct followed *b, const struct database_image *d)
{
    b->ready = d->manifest;
    b->files_failure.status = T4_OK;
    if (d->registry.len > 0)
        CHECK(registry_decode(buffer_slice(&d->registry), &b->ready_registry) == T4_OK);
}

static void
finish_files(struct follower *f, struct followed *b)
{
    const struct follower_job *j = &f->job;

    if (j->result.status == T4_OK && j->wanted->manifest.counter >= b->ready.counter) {
        set_ready(b, j->wanted);
    } else if (j->result.status != T4_OK) {
        /* The first failure may only mean that the source has retired a checkpoint. */
        if (b->files_failure.status != T4_OK && f->options.wake != NULL)
            b->retry_files_ns = env_now_ns(f->options.env) + RETRY_NS;
        b->files_failure = j->result;
    }
}

void
follower_finish_job(struct follower *f)
{
    struct follower_job *j = &f->job;

    if (j->state != JOB_DONE)
        return;
    if (j->wanted != NULL) {
        struct followed *b = follower_find(f, j->wanted->folder.id);

        if (b != NULL)
            finish_files(f, b);
        buffer_free(&j->wanted->registry);
    }
    mem_free(j->wanted);
    mem_free(j->had);
    *j = (struct follower_job){0};
}

static void
start_job(struct follower *f)
{
    if (f->must_list)
        known_forget(f->files);
    f->must_list = false;
    f->job.state = JOB_RUNS;
    if (f->options.wake != NULL) {
        lazy_wake(&f->thread);
    } else {
        follower_job_turn(f);
        follower_finish_job(f);
    }
}

static bool
has_files_of(const struct followed *b, const struct checkpoint_name *name)
{
    const struct registry *pins =
        b->ready_registry.counter > 0 ? &b->ready_registry : &b->stored_registry;

    for (uint32_t i = 0; i < b->ready.n_checkpoints; i++)
        if (memcmp(b->ready.checkpoint[i].sha256, name->sha256, HASH_BYTES) == 0)
            return true;
    for (size_t i = 0; i < pins->n; i++)
        if (memcmp(pins->line[i].checkpoint.sha256, name->sha256, HASH_BYTES) == 0)
            return true;
    return name->index == 0;
}

static bool
has_all_files(const struct followed *b)
{
    const struct manifest_object *m = &b->image.manifest;
    bool has_all =
        b->ready.counter > 0 || b->image.folder.id == 0; /* or it lacks `inherits` */

    for (uint32_t i = 0; has_all && i < m->n_checkpoints; i++)
        has_all = has_files_of(b, &m->checkpoint[i]);
    for (size_t i = 0; has_all && i < b->registry.n; i++)
        has_all = has_files_of(b, &b->registry.line[i].checkpoint);
    return has_all;
}

/* Main may always have a new checkpoint, and a branch without a copy must get its turn. */
static bool
must_let_others_go(const struct follower *f, const struct followed *b)
{
    for (size_t i = 0; b->ready.counter > 0 && i < f->n; i++)
        if (f->at[i]->ready.counter == 0 && f->at[i]->visited_ns != 0 &&
            f->at[i]->failure.status == T4_OK)
            return true;
    return false;
}

bool
follower_want_files(struct follower *f, struct followed *b)
{
    struct follower_job *j = &f->job;

    follower_finish_job(f);
    if (j->state == JOB_NONE && !has_all_files(b) && !must_let_others_go(f, b) &&
        env_now_ns(f->options.env) >= b->retry_files_ns) {
        j->had = mem_zalloc(sizeof *j->had);
        j->had->manifest = b->ready;
        j->wanted = mem_zalloc(sizeof *j->wanted);
        j->wanted->folder = b->image.folder;
        j->wanted->lock = b->image.lock;
        j->wanted->manifest = b->image.manifest;
        buffer_append_slice(&j->wanted->registry, buffer_slice(&b->image.registry));
        start_job(f);
    }
    if (!has_all_files(b))
        return false;
    set_ready(b, &b->image);
    return true;
}
