/*
 * forced.c - promotes a standby without its primary, and fences that primary later.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/jump.h"
#include "recover/promotion/promotion.h"
#include "sites/switchover/pass.h"

/* --- promoting ---------------------------------------------------------------------- */

static t4_status
check_has_copy(const struct site_hold *h, struct error *error)
{
    struct buffer text = {0};
    t4_status status =
        objectlog_fetch(h->root, CLUSTER_KEY, OBJECT_TEXT_MAX, &text, error);

    if (status == T4_OK)
        status = objectlog_fetch(h->root, MANIFEST_KEY, OBJECT_TEXT_MAX, &text, error);
    buffer_free(&text);
    return status != T4_E_NOTFOUND
               ? status
               : error_set(error, status,
                           "the standby %s has not finished its first copy",
                           url_of_log(h->root));
}

static t4_status
decide_promotion(const struct sites *s, struct site_hold *h, struct error *error)
{
    struct site_object next = h->site;
    t4_status status = check_has_copy(h, error);

    next.jump = jump_promotion_size(next.role == SITE_TAKING);
    next.role = SITE_OPENING;
    next.change = sites_new_id(s);
    next.must_fence = true;
    if (status == T4_OK)
        status = site_swap(h->root, &h->site, &next, error);
    return status == T4_E_PRECONDITION ? T4_OK : status;
}

t4_status
promotion_run(const struct sites *s, struct error *error)
{
    struct site_hold h;
    t4_status status = hold_open(s, s->own, &h, error);

    while (status == T4_OK && site_follows(&h.site))
        status = decide_promotion(s, &h, error);
    if (status == T4_OK && h.site.role == SITE_PRIMARY &&
        (h.site.jump > 0 || s->accepts_loss))
        status = open_rest(s, &h, error);
    if (status == T4_OK)
        status = h.site.role == SITE_OPENING ? open_site(s, SIDE_OWN, &h, error)
                                             : refuse_role(&h, error);
    objectlog_close(h.root);
    return status;
}

/* --- fencing ------------------------------------------------------------------------ */

/*
 * Voters serve without their lock, so its loss must not hold up the fence.  We then get only the
 * database's ids, and a term of 0.
 */
static t4_status
read_own_lock(struct objectlog *c, struct lock_object *out, struct error *error)
{
    t4_status status = need_lock(c, error);
    struct cluster_object cluster;
    struct buffer text = {0};
    struct error ignored = {0};

    *out = *objectlog_lock(c);
    if (status == T4_E_CORRUPT &&
        objectlog_fetch(c, CLUSTER_KEY, OBJECT_TEXT_MAX, &text, &ignored) == T4_OK &&
        cluster_decode(buffer_slice(&text), &cluster) == T4_OK) {
        *out = (struct lock_object){.cluster_id = cluster.cluster_id,
                                    .lineage = cluster.lineage};
        status = T4_OK;
    }
    buffer_free(&text);
    return status;
}

/*
 * The mark stops whoever reads the lock, and the fence whoever only uploads.  Voters outlive their
 * store, so even a missing lock gets the mark.  A released lock says that both are done.
 */
static t4_status
fence_database(struct visit *v, struct error *error)
{
    const struct site_object *old = &v->pass->hold->site;
    t4_status status = objectlog_look_at_lock(v->other, error);
    struct lock_object next = *objectlog_lock(v->other);
    struct objectlog *c;

    if (status == T4_E_NOTFOUND)
        status = read_own_lock(v->own, &next, error);
    if (status != T4_OK || lock_is_retired(&next) ||
        (next.move == MOVE_FENCED && next.released))
        return status;
    if (objectlog_check_role(v->other, USE_FENCE, error) != T4_OK)
        return T4_E_INVALID;
    /* A lock was lost or set back.  If the manifest does not show that now, it will at a retry. */
    if (objectlog_refresh_manifest(v->other, &(struct error){0}) == T4_OK &&
        objectlog_manifest(v->other)->term > next.term)
        next.term = objectlog_manifest(v->other)->term + FENCE_TERMS;
    else if (next.move != MOVE_FENCED)
        next.term += FENCE_TERMS;
    next.move = MOVE_FENCED;
    memcpy(next.moved, old->other, sizeof next.moved);
    status = seize(v, v->other, &next, &c, error);
    /* Our mark hides that the manifest is missing, which must not end the pass. */
    if (status == T4_E_INVALID &&
        objectlog_refresh_manifest(v->other, &(struct error){0}) == T4_E_CORRUPT)
        status = error_set(error, T4_E_CORRUPT, "the store %s has no " MANIFEST_KEY,
                           url_of_log(v->other));
    if (status == T4_OK)
        status = drop_holds(v, v->other, false, error);
    next.released = true;
    if (status == T4_OK)
        status = objectlog_write_lock(c, &next, error);
    objectlog_close(c);
    return status;
}

static t4_status
check_is_old_site(const struct site_hold *own, const struct site_hold *old,
                  struct error *error)
{
    struct lock_object lock;
    t4_status status = read_own_lock(own->root, &lock, error);

    if (own->site.jump < old->site.jump && old->site.must_fence)
        return error_set(error, T4_E_INVALID,
                         "%s was promoted too, and will fence this site",
                         url_of_log(old->root));
    if (status != T4_OK)
        return status;
    status = objectlog_look_at_lock(old->root, error);
    if (status == T4_OK)
        return store_role_check(&(struct role_facts){.url = url_of_log(old->root),
                                                     .wanted = IDS_OF(&lock),
                                                     .lock = objectlog_lock(old->root)},
                                USE_EXAMINE, error);
    return status == T4_E_NOTFOUND || status == T4_E_CORRUPT ? T4_OK : status;
}

static t4_status
fence_databases(const struct sites *s, struct site_hold *old, struct error *error)
{
    _Atomic uint64_t n_damaged = 0;
    t4_status status =
        pass_run(&(struct pass){.sites = s,
                                .n_damaged = &n_damaged,
                                .hold = old,
                                .side = SIDE_OTHER,
                                .visit = fence_database,
                                .deadline_ns = env_now_ns(s->env) + 60 * SECOND},
                 error);

    return status != T4_OK || n_damaged == 0
               ? status
               : error_set(error, T4_E_CORRUPT,
                           "%s has damaged databases, which cannot be fenced",
                           url_of_log(old->root));
}

static t4_status
fence_site(const struct sites *s, const struct site_hold *own, struct site_hold *old,
           struct error *error)
{
    struct site_object next = {.role = SITE_FENCED, .change = own->site.change};
    t4_status status = check_is_old_site(own, old, error);

    site_set_other(&next, s->own_url);
    while (status == T4_OK && old->site.role != SITE_FENCED) {
        if (site_follows(&old->site))
            return T4_OK; /* it has closed its databases itself */
        if ((status = hold_check(own, error)) == T4_OK &&
            (status = site_swap(old->root, &old->site, &next, error)) ==
                T4_E_PRECONDITION)
            status = check_is_old_site(own, old, error);
    }
    return status == T4_OK ? fence_databases(s, old, error) : status;
}

t4_status
promotion_fence_own(const struct sites *s, struct site_object *site, const char *promoted,
                    struct error *error)
{
    struct site_object next = {.role = SITE_FENCED, .change = sites_new_id(s)};
    struct site_hold own = {.root = sites_handle(s, s->own), .site = *site};
    struct sites both = *s;
    t4_status status = T4_OK;

    both.other = s->own;
    site_set_other(&next, promoted);
    next.has_parameters = true; /* a mark does not tell whether its URL is complete */
    if (own.site.role != SITE_FENCED)
        status = site_swap(own.root, &own.site, &next, error);
    *site = own.site;
    if (status == T4_OK)
        status = fence_databases(&both, &own, error);
    objectlog_close(own.root);
    return status;
}

static t4_status
end_fencing(const struct sites *s, bool fences, struct error *error)
{
    struct site_hold own, old = {0};
    t4_status status = hold_open(s, s->own, &own, error);
    struct site_object next = own.site;

    if (status == T4_OK && own.site.role != SITE_PRIMARY)
        status = refuse_role(&own, error);
    if (status == T4_OK && own.site.must_fence) {
        if (fences && (status = hold_open(s, s->other, &old, error)) == T4_OK)
            status = fence_site(s, &own, &old, error);
        next.must_fence = false;
        if (status == T4_OK)
            status = site_swap(own.root, &own.site, &next, error);
        if (status != T4_OK && site_read(own.root, &next, &(struct error){0}) == T4_OK &&
            next.role == SITE_PRIMARY && next.counter > 0 && !next.must_fence)
            status = T4_OK; /* another process was faster */
    }
    objectlog_close(old.root);
    objectlog_close(own.root);
    return status;
}

t4_status
promotion_fence(const struct sites *s, struct error *error)
{
    return end_fencing(s, true, error);
}

t4_status
promotion_forget(const struct sites *s, struct error *error)
{
    return end_fencing(s, false, error);
}
