/*
 * files.c - copies checkpoints with their runs and files.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/copier/copier_int.h"
#include "format/epoch.h"
#include "format/sst/sst.h"

/* Where a branch's files lie at the source, and where readers of the target look for them. */
struct ancestries {
    struct ancestry source, target;
};

static t4_status
find_owner(const struct round *r, const struct ancestries *a, uint64_t term,
           struct branch_folder *out)
{
    *out = ancestry_owner(&a->source, term);
    return a->target.n == 0 || ancestry_owner(&a->target, term).id == out->id
               ? T4_OK
               : round_diverged(r);
}

/*
 * A re-seed gives a branch another `inherits`, by which it shares no file.  The target keeps its
 * own, which its older checkpoints need, and which also finds the newer files.
 */
static t4_status
copy_ancestry(struct round *r, struct ancestries *a)
{
    struct copier *c = r->copier;
    char room[IMAGE_KEY_BYTES];
    struct buffer there = {0};
    t4_status status = round_get(r, r->image->folder, INHERITS_KEY);

    if (status != T4_OK)
        return status;
    if (ancestry_decode(buffer_slice(&r->body), &a->source) != T4_OK)
        return round_damaged(r, INHERITS_KEY);
    if (c->options.target != NULL && round_presence(r, INHERITS_KEY) != OBJECT_ABSENT)
        status = copier_get(c, c->options.target,
                            image_key(room, r->image->folder, INHERITS_KEY),
                            BRANCH_OBJECT_MAX, &there, r->error);
    if (status == T4_E_NOTFOUND ||
        (status == T4_OK && ancestry_decode(buffer_slice(&there), &a->target) != T4_OK))
        status = round_put(r, r->image->folder, INHERITS_KEY);
    buffer_free(&there);
    return status;
}

/* The names of runs and files contain their hashes, so one that is listed is not compared. */
static t4_status
copy_run(struct round *r, const struct ancestries *a, const struct checkpoint_run *name)
{
    struct branch_folder owner;
    char key[SST_KEY_BYTES], room[IMAGE_KEY_BYTES];
    struct run_index run = {0};
    enum presence found;
    t4_status status = find_owner(r, a, name->term, &owner);

    if (status != T4_OK)
        return status;
    run_key(key, name->sha256, name->term, name->index);
    if ((found = known_get(r->copier, image_key(room, owner, key))) == OBJECT_CHECKED)
        return T4_OK;
    if ((status = round_get(r, owner, key)) == T4_OK)
        status = run_index_decode(buffer_slice(&r->body), &run, r->error);
    for (size_t i = 0; status == T4_OK && i < run.n; i++) {
        const struct run_sst *file = &run.sst[i];
        struct branch_folder writer;
        struct copier_object o = {.bytes = file->info.object_bytes};
        char file_key[SST_KEY_BYTES];

        status = find_owner(r, a, file->term, &writer);
        o.lineage = writer.id;
        sst_key(file_key, file->info.sha256, file->term, file->index);
        o.key = image_key(room, writer, file_key);
        if (status == T4_OK && known_get(r->copier, o.key) == OBJECT_ABSENT)
            status = copier_add(r->copier, &o, r->error);
    }
    run_index_free(&run);
    /* A run counts as checked only with all its files. */
    if ((status = copier_wait(r->copier, status, r->error)) != T4_OK)
        return status;
    if (found == OBJECT_LISTED)
        known_raise(r->copier, image_key(room, owner, key), OBJECT_CHECKED);
    return round_put(r, owner, key);
}

static bool
was_copied(const struct round *r, const struct checkpoint_name *name)
{
    for (uint32_t i = 0; r->previous != NULL && i < r->previous->manifest.n_checkpoints;
         i++)
        if (memcmp(r->previous->manifest.checkpoint[i].sha256, name->sha256,
                   HASH_BYTES) == 0)
            return r->previous->lock.move != MOVE_REMOVED;
    return false;
}

static t4_status
copy_checkpoint(struct round *r, const struct ancestries *a,
                const struct checkpoint_name *name)
{
    char key[CHECKPOINT_KEY_BYTES];
    struct checkpoint_object c;
    t4_status status;

    checkpoint_key(key, name->term, name->revision, name->index);
    if (was_copied(r, name) && round_presence(r, key) != OBJECT_ABSENT)
        return T4_OK;
    if ((status = round_get(r, r->image->folder, key)) != T4_OK)
        return status;
    if (!sha256_is(buffer_slice(&r->body), name->sha256) ||
        checkpoint_decode(buffer_slice(&r->body), &c) != T4_OK)
        return round_damaged(r, key);
    if (r->seed != NULL && r->seed->len == 0 && epoch_begins_at(c.place.next_slot) &&
        round_presence(r, key) != OBJECT_ABSENT)
        buffer_append_slice(r->seed, buffer_slice(&r->body));
    else
        status = round_put(r, r->image->folder, key);
    for (uint32_t i = 0; status == T4_OK && i < c.n_runs; i++)
        status = copy_run(r, a, &c.run[i]);
    return copier_wait(r->copier, status, r->error);
}

t4_status
round_copy_checkpoints(struct round *r, const struct registry *registry)
{
    const struct database_image *d = r->image;
    uint32_t n = d->lock.move == MOVE_REMOVED ? 0 : d->manifest.n_checkpoints;
    struct ancestries a = {0};
    t4_status status = d->folder.id != 0 ? copy_ancestry(r, &a) : T4_OK;

    while (status == T4_OK && n > 0) /* the oldest is the first to be deleted */
        status = copy_checkpoint(r, &a, &d->manifest.checkpoint[--n]);
    for (size_t i = 0; status == T4_OK && i < registry->n; i++)
        if (registry->line[i].checkpoint.index != 0)
            status = copy_checkpoint(r, &a, &registry->line[i].checkpoint);
    ancestry_free(&a.source);
    ancestry_free(&a.target);
    return copier_wait(r->copier, status, r->error);
}
