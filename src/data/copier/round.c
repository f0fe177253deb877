/*
 * round.c - the order of a round.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/copier/copier_int.h"
#include "log/objectlog/store_role.h"
#include "log/objectlog/survey.h"

#define ATTEMPTS 8 /* each copies less than the one before */

/* The target's manifest. */
struct published {
    struct manifest_object manifest; /* counter 0: it has none */
    struct buffer text;
    struct t4_object_info version;
};

t4_status
round_decoded(const struct round *r, const char *key, t4_status status)
{
    if (status == T4_E_UNSUPPORTED)
        return error_set(r->error, status,
                         "a newer version of t4 wrote the object %s of %s", key,
                         object_url(r->copier->options.source));
    return status == T4_OK ? T4_OK : round_damaged(r, key);
}

static t4_status
read_lock(struct round *r, struct lock_object *out)
{
    t4_status status = round_get(r, r->image->folder, LOCK_KEY);

    return status == T4_OK
               ? round_decoded(r, LOCK_KEY, lock_decode(buffer_slice(&r->body), out))
               : status;
}

/* One of main's objects that may be absent, if no key begins with `prefix` (I8).  It is empty then. */
static t4_status
read_optional(struct round *r, const char *key, const char *prefix)
{
    struct object_cursor l = {.store = r->copier->options.source,
                              .prefix = slice_str(prefix)};
    t4_status status = round_get(r, (struct branch_folder){0}, key);
    struct error missing = *r->error;

    if (status != T4_E_NOTFOUND)
        return status;
    buffer_clear(&r->body);
    status = copier_list_next(r->copier, &l, r->error);
    object_cursor_free(&l);
    return l.has_ended ? status : (*r->error = missing).status;
}

/* Only a main that was never forked has none. */
t4_status
round_read_registry(struct round *r)
{
    struct database_image *d = r->image;
    t4_status status = d->folder.id == 0 ? read_optional(r, REGISTRY_KEY, BRANCHES_PREFIX)
                                         : round_get(r, d->folder, REGISTRY_KEY);

    buffer_append_slice(&d->registry, buffer_slice(&r->body));
    return status;
}

t4_status
round_read_roots(struct round *r)
{
    struct database_image *d = r->image;
    t4_status status;

    if ((status = read_lock(r, &d->lock)) == T4_OK)
        status = round_get(r, d->folder, MANIFEST_KEY);
    if (status == T4_OK)
        status = round_decoded(r, MANIFEST_KEY,
                               manifest_decode(buffer_slice(&r->body), &d->manifest));
    if (status == T4_OK && (d->manifest.cluster_id != d->lock.cluster_id ||
                            d->manifest.lineage != d->lock.lineage))
        status = round_damaged(r, MANIFEST_KEY);
    return status;
}

static t4_status
read_source(struct round *r)
{
    struct database_image *d = r->image;
    t4_status status;

    if (r->wanted != NULL) {
        d->lock = r->wanted->lock;
        d->manifest = r->wanted->manifest;
        buffer_append_slice(&d->registry, buffer_slice(&r->wanted->registry));
        return T4_OK;
    }
    status = round_read_roots(r);
    if (status == T4_OK)
        status = store_role_check(
            &(struct role_facts){.url = object_url(r->copier->options.source),
                                 .lock = &d->lock},
            USE_BACK_UP, r->error);
    return status == T4_OK ? round_read_registry(r) : status;
}

static bool
continues(const struct manifest_object *next, const struct manifest_object *old)
{
    return next->cluster_id == old->cluster_id && next->lineage == old->lineage &&
           next->counter >= old->counter;
}

static t4_status
read_target(struct round *r, struct published *p)
{
    char room[IMAGE_KEY_BYTES];
    t4_status status = T4_OK;

    if (r->copier->options.target != NULL)
        status =
            copier_get_version(r->copier, image_key(room, r->image->folder, MANIFEST_KEY),
                               &p->text, &p->version, r->error);
    if (status != T4_OK || p->version.tag_length == 0) {
        r->previous = NULL; /* whatever it has copied is gone */
        return status;
    }
    return manifest_decode(buffer_slice(&p->text), &p->manifest) == T4_OK &&
                   continues(&r->image->manifest, &p->manifest)
               ? T4_OK
               : round_diverged(r);
}

static t4_status
publish(struct round *r, struct published *p, const struct manifest_object *m)
{
    char room[IMAGE_KEY_BYTES];

    manifest_encode(&r->body, m);
    if (r->copier->options.target == NULL ||
        slice_equal(buffer_slice(&r->body), buffer_slice(&p->text)))
        return T4_OK;
    manifest_encode(&p->text, m);
    return copier_swap(r->copier, image_key(room, r->image->folder, MANIFEST_KEY),
                       buffer_slice(&p->text), &p->version, r->error);
}

static t4_status
copy_log(struct round *r, struct published *p)
{
    struct database_image *d = r->image;
    struct lock_object now;
    t4_status status = round_copy_archives(r);

    if (status == T4_OK)
        status = round_copy_slots(r, d->manifest.newest.place.next_slot);
    if (status == T4_OK)
        status = publish(r, p, &d->manifest);
    if (status == T4_OK)
        status = round_copy_tail(r);
    if (status == T4_OK)
        status = round_read_archived_end(r);
    /* We read the lock before the log, so a running leader cannot cause this. */
    if (status == T4_OK && r->wanted == nullptr &&
        lock_shows_more(&d->lock, d->end.last_index, d->revision))
        status = error_set(r->error, T4_E_NOTFOUND,
                           "the log of %s ends at entry %llu, but its lock shows that it "
                           "had reached entry %llu",
                           object_url(r->copier->options.source),
                           (unsigned long long)d->end.last_index,
                           (unsigned long long)d->lock.released_index);
    /* The data format may have been raised for something that we have copied (I15). */
    if (status == T4_OK && r->wanted == NULL && (status = read_lock(r, &now)) == T4_OK &&
        now.data_format > d->lock.data_format)
        d->lock.data_format = now.data_format;
    return status;
}

t4_status
round_copy_cluster(struct round *r)
{
    struct cluster_object c;
    t4_status status;

    if (round_presence(r, CLUSTER_KEY) != OBJECT_ABSENT)
        return T4_OK;
    if ((status = round_get(r, r->image->folder, CLUSTER_KEY)) == T4_OK)
        status =
            round_decoded(r, CLUSTER_KEY, cluster_decode(buffer_slice(&r->body), &c));
    return status == T4_OK ? round_put(r, r->image->folder, CLUSTER_KEY) : status;
}

/* Adds its children to `family`.  A removed database has only what they need. */
static t4_status
copy_database(struct round *r, struct store_image *family)
{
    struct database_image *d = r->image;
    struct published *p = mem_zalloc(sizeof *p);
    struct registry registry = {0};
    t4_status status = read_source(r);
    bool has_log = d->lock.move != MOVE_REMOVED;

    if (status == T4_OK && d->registry.len > 0)
        status = round_decoded(r, REGISTRY_KEY,
                               registry_decode(buffer_slice(&d->registry), &registry));
    if (status == T4_OK)
        status = read_target(r, p);
    if (status == T4_OK && has_log)
        status = round_plan_chain(r);
    if (status == T4_OK)
        status = round_copy_checkpoints(r, &registry);
    if (status == T4_OK)
        status = has_log ? copy_log(r, p) : publish(r, p, &d->manifest);
    if (status == T4_OK)
        status = round_copy_cluster(r);
    for (size_t i = 0; i < registry.n; i++)
        if (registry.line[i].name[0] != '\0' &&
            image_find(family, registry.line[i].id) == NULL)
            image_add(family, (struct branch_folder){d->folder.id, registry.line[i].id});
    registry_free(&registry);
    buffer_free(&p->text);
    mem_free(p);
    return copier_wait(r->copier, status, r->error);
}

static t4_status
read_extras(struct round *r, struct store_image *out)
{
    for (const char *const *key = r->copier->options.extras; key != NULL && *key != NULL;
         key++) {
        t4_status status = read_optional(r, *key, *key);

        if (status == T4_OK && r->body.len == 0)
            continue;
        if (status != T4_OK)
            return status;
        buffer_append_counted(&out->extras, slice_str(*key));
        buffer_append_counted(&out->extras, buffer_slice(&r->body));
    }
    return T4_OK;
}

static t4_status
attempt(struct round *r, const struct store_image *previous,
        const struct store_image *wanted, struct store_image *out)
{
    t4_status status = known_list(r->copier, r->error);
    char room[IMAGE_KEY_BYTES];

    image_free(out);
    image_add(out, (struct branch_folder){0});
    for (size_t i = 0; status == T4_OK && i < out->n; i++) {
        r->image = out->at[i];
        r->previous = image_find(previous, r->image->folder.id);
        r->wanted = image_find(wanted, r->image->folder.id);
        status = copy_database(r, out);
    }
    for (size_t i = out->n;
         status == T4_OK && r->copier->options.target != NULL && i-- > 0;)
        if (out->at[i]->registry.len > 0)
            status = copier_replace(r->copier,
                                    image_key(room, out->at[i]->folder, REGISTRY_KEY),
                                    buffer_slice(&out->at[i]->registry), r->error);
    return status == T4_OK && wanted == NULL ? read_extras(r, out) : status;
}

/* The source's leader may delete any object meanwhile.  One that stays missing is lost. */
static t4_status
run(struct copier *c, const struct store_image *previous,
    const struct store_image *wanted, struct store_image *out, struct error *error)
{
    struct round r = {.copier = c, .error = error};
    t4_status status = T4_E_NOTFOUND;

    for (int i = 1; status == T4_E_NOTFOUND && i <= ATTEMPTS; i++) {
        r.is_last_attempt = i == ATTEMPTS;
        status = attempt(&r, previous, wanted, out);
    }
    buffer_free(&r.body);
    return status == T4_E_NOTFOUND ? (error->status = T4_E_CORRUPT) : status;
}

t4_status
copier_round(struct copier *c, const struct store_image *previous,
             struct store_image *out, struct error *error)
{
    return run(c, previous, NULL, out, error);
}

t4_status
copier_repeat(struct copier *c, const struct store_image *image, struct error *error)
{
    struct store_image copied = {0};
    t4_status status = run(c, NULL, image, &copied, error);

    image_free(&copied);
    return status;
}
