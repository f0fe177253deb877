/*
 * copy_visit.c - brings a standby's copy of one of a fleet's databases up to date.
 *
 * Only a database that is in use keeps its stores and its follower between visits.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "fleet/catalog/copies_int.h"
#include "fleet/catalog/stored.h"
#include "format/branch_limits.h"
#include "format/codec/codec.h"
#include "log/objectlog/site.h"

void
tenant_copy_cancel(struct tenant_copy *t)
{
    if (t->source != NULL)
        object_cancel(t->source);
    if (t->target != NULL)
        object_cancel(t->target);
    if (t->follower != NULL)
        follower_cancel(t->follower);
}

static void
set_handles(struct tenant_copy *t, struct object_store *source,
            struct object_store *target, struct follower *f)
{
    mutex_lock(&t->all->lock);
    t->source = source;
    t->target = target;
    t->follower = f;
    if (t->all->is_stopping)
        tenant_copy_cancel(t);
    mutex_unlock(&t->all->lock);
}

void
tenant_copy_close(struct tenant_copy *t)
{
    struct object_store *source = t->source, *target = t->target;
    struct follower *f = t->follower;

    set_handles(t, NULL, NULL, NULL);
    follower_free(f);
    object_close(source);
    object_close(target);
}

static t4_status
get_original(const struct tenant_copy *t, const char *key, struct buffer *out,
             struct error *error)
{
    buffer_clear(out);
    return object_get(t->source, slice_str(key), 0, T4_TO_THE_END, BRANCH_OBJECT_MAX,
                      OBJECT_RETRY(t->all->options.timeout_ns), out, NULL, error);
}

/* A write needs a new term, which enters the manifest.  A fork creates a registry. */
static bool
is_unchanged(struct tenant_copy *t)
{
    struct error ignored = {0};
    struct buffer text = {0};
    bool is_same = get_original(t, MANIFEST_KEY, &text, &ignored) == T4_OK &&
                   t->is_at_rest && sha256_is(buffer_slice(&text), t->manifest);

    sha256(buffer_slice(&text), t->manifest);
    t->has_changed |= !is_same;
    is_same = is_same && t->registries == 0 &&
              get_original(t, REGISTRY_KEY, &text, &ignored) == T4_E_NOTFOUND;
    buffer_free(&text);
    return is_same;
}

static t4_status
begin_following(struct tenant_copy *t, struct error *error)
{
    const struct settings *set = t->all->catalog->set;
    struct follower_options o = t->all->options;
    struct object_store *target = NULL;
    t4_status status = stored_check_claim(set, o.source, t->source, error);

    if (status == T4_OK)
        status = stored_create_beside(set, o.target, &t->record, &target, error);
    set_handles(t, t->source, target, NULL);
    if (status == T4_OK)
        status = stored_claim(set, o.target, target, error);
    if (status != T4_OK) /* PRECONDITION would mean another history */
        return status == T4_E_PRECONDITION ? T4_E_INVALID : status;
    o.source = t->source;
    o.target = target;
    o.wake = NULL;
    set_handles(t, t->source, target, follower_new(&o));
    return T4_OK;
}

/* Without them, the branches would get their whole quota again. */
static t4_status
copy_sizes(struct tenant_copy *t, struct error *error)
{
    struct t4_put put = {
        .size = sizeof put, .condition = T4_PUT_ANY, .key = slice_str(SIZES_KEY)};
    struct buffer text = {0};
    t4_status status = get_original(t, SIZES_KEY, &text, error);

    put.body = buffer_slice(&text);
    if (status == T4_OK &&
        (status = site_check_follows(t->all->options.site, error)) == T4_OK)
        status = object_put(t->target, &put, OBJECT_ONCE(t->all->options.timeout_ns),
                            NULL, error);
    buffer_free(&text);
    return status == T4_E_NOTFOUND || status == T4_E_CORRUPT ? T4_OK : status;
}

/* After its last change, one pruning starts the ages, and later ones delete. */
static void
prune_copy(struct tenant_copy *t, uint64_t now)
{
    uint64_t keep_ns = t->all->options.keep_ns, every_ns = prune_every_ns(keep_ns);

    if (t->prune_ns != 0 && now >= t->prune_ns && !t->is_exact) {
        uint64_t ns;

        /* A round must drop the line of a removed branch in between. */
        if (follower_prune(t->follower) && t->registries > 0 &&
            follower_round(t->follower, false, &(struct follower_progress){0},
                           &(struct error){0}) == T4_OK)
            follower_prune(t->follower);
        ns = follower_prunes_again_in(t->follower);
        t->prune_ns = ns == UINT64_MAX ? 0 : now + (ns > every_ns ? ns : every_ns);
        t->has_changed = false;
    } else if (t->has_changed && (t->prune_ns == 0 || t->prune_ns > now + every_ns)) {
        t->prune_ns = now + every_ns;
    }
}

static t4_status
follow_original(struct tenant_copy *t, uint64_t now, struct error *error)
{
    struct follower_progress p;
    t4_status status = follower_round(t->follower, t->is_exact, &p, error);

    t->reached_ns = p.fresh_ns;
    if (status != T4_OK)
        return status;
    if (p.registries != t->registries)
        fleet_find_branches(t->all->catalog->fleet, t->record.name);
    t->has_changed |=
        p.registries != t->registries || p.manifests != t->manifests || p.is_in_use;
    t->manifests = p.manifests;
    t->registries = p.registries;
    t->is_at_rest = p.is_settled && !p.is_in_use;
    if (!t->is_exact && follower_forget(t->follower))
        t->is_at_rest = false;
    prune_copy(t, now);
    if (p.registries == 0 || (now < t->sizes_ns && (t->stays_open || !t->is_at_rest)))
        return T4_OK;
    t->sizes_ns = now + MINUTE;
    return copy_sizes(t, error);
}

static t4_status
visit_original(struct tenant_copy *t, struct error *error)
{
    uint64_t now = env_now_ns(t->all->options.env);
    struct object_store *source;
    t4_status status;

    /* A follower passes over resting branches, so only a new one can tell that all are at rest. */
    if (t->follower != NULL && (t->stays_open || !t->is_at_rest))
        return follow_original(t, now, error);
    tenant_copy_close(t);
    if ((status = stored_open_beside(t->all->catalog->set, t->all->options.source,
                                     &t->record, &source, error)) != T4_OK)
        return status;
    set_handles(t, source, NULL, NULL);
    if (is_unchanged(t) && !t->is_thorough)
        t->reached_ns = now;
    else if ((status = begin_following(t, error)) == T4_OK)
        status = follow_original(t, now, error);
    if (t->is_at_rest && (!t->stays_open || t->follower == NULL))
        tenant_copy_close(t);
    return status;
}

void
tenant_copy_run(struct job *job)
{
    struct tenant_copy *t = container_of(job, struct tenant_copy, job);
    struct error error = {0};

    if (!t->all->is_stopping && (error.status = visit_original(t, &error)) != T4_OK) {
        t->is_at_rest = false;
        tenant_copy_close(t);
        error_wrap(&error, "database %s", t->record.name);
        t->result = mem_alloc(sizeof error);
        *t->result = error;
    }
    t->is_running = false;
}
