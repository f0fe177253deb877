/*
 * role.c - keeps a server in the role that its store has.  See role.h.
 *
 * The marks in the locks keep a server from leading a standby, so that depends on none of this.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/role.h"

#include "base/env/file.h"
#include "base/env/lazy.h"
#include "base/hints.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/units.h"
#include "data/branch/branch.h"
#include "fleet/catalog/catalog.h"
#include "fleet/forks.h"
#include "node/standby.h"
#include "plugin/object/place.h"
#include "plugin/object/redirect.h"
#include "plugin/object/seal.h"
#include "recover/promotion/promotion.h"
#include "recover/reseed/reseed.h"
#include "server/site_tenants.h"
#include "sites/standby/standby.h"

#define HURRIED_LOOK_NS (200 * MILLISECOND) /* during a switchover */
#define GLANCE_NS (2 * SECOND)              /* how long a silent store delays a restart */
#define FENCE_AGAIN_NS (2 * SECOND)
#define FENCE_REFUSED_NS (30 * SECOND) /* the old store answers, but is not what it was */
#define OTHER_LOOK_NS (5 * SECOND)
#define MOVES_MAX 16u /* marks may form a circle */

/* What other stores say about a promotion.  A lock with term 0 was not read. */
struct promotion_signs {
    struct site_object other_site;
    struct lock_object other_lock, former_lock;
};

struct site_watch {
    const struct run_options *options;
    struct role_events events;
    struct format_holds *holds;
    struct lazy_thread thread, other_thread;
    struct mutex lock;
    struct condition looked;
    /* [thread] The own store, and --next-object-store.  `url` and `objects` are set under the lock. */
    char *url, *next_url;
    struct object_options objects;
    struct sites sites;           /* [thread] its stores are set under the lock */
    struct site_object site;      /* [lock] */
    struct site_object opened;    /* [lock] what role_settle() has returned */
    struct node *node;            /* [lock] or NULL */
    struct fleet *fleet;          /* [lock] or NULL */
    struct branch_folder folder;  /* [lock] of the last node; before it, main's */
    bool is_spared;               /* [lock] it may serve, although `site` is YIELDING */
    uint64_t yields_to;           /* [lock] no note spares it in this switchover */
    struct fork_search *forks;    /* [lock] or NULL: no switchover has asked that fleet */
    bool must_reopen;             /* [lock] until role_settle() */
    struct error error;           /* [lock] of the last look */
    uint64_t n_begun, n_ended;    /* [lock] looks */
    struct object_store *other;   /* [lock to set] for other_thread */
    struct promotion_signs signs; /* [lock] until the next look takes them */
    bool has_seen_other;          /* [lock] or has failed to */
    _Atomic uint64_t doubted_ns;
    bool is_known;                        /* [lock] the store has shown us `site` */
    bool is_open, is_stopping;            /* [lock] */
    uint64_t since_ns, fence_ns, open_ns; /* [thread] */
    bool has_complained;                  /* [thread] about this version */
    bool is_unsaved; /* [thread] the data directory has an older version */
};

/* --- the two stores ----------------------------------------------------------------- */

t4_status
role_other_url(const struct run_options *o, const struct site_object *site,
               const char **out, struct error *error)
{
    struct site_object given = {0};

    if ((*out = o->set.standby.source) != NULL)
        site_set_other(&given, *out);
    if (*out != NULL && strcmp(given.other, site->replaced) != 0)
        return T4_OK;
    *out = site->other;
    if (site->counter > 0 && !site->has_parameters)
        return T4_OK;
    error_set(error, T4_E_INVALID, "the full URL of the other site is not known");
    return error_hint(error, "add --standby-of=%s",
                      site->counter > 0 ? "URL, with its parameters" : "URL");
}

t4_status
role_open_other(const struct run_options *o, const char *url, struct object_store **out,
                struct error *error)
{
    *out = NULL;
    return url_lacks_folder(o->other_site.env, url)
               ? error_set(error, T4_E_UNAVAILABLE, "the folder of %s does not exist",
                           url)
               : object_open(url, &o->other_site, out, error);
}

t4_status
role_open_sites_at(const struct run_options *o, const char *url,
                   struct object_options options, struct sites *out, struct error *error)
{
    t4_status status;

    *out = (struct sites){.env = options.env,
                          .own_url = url,
                          .each_tenant = o->set.fleet.enabled ? site_each_tenant : NULL,
                          .set = &o->set,
                          .timeout_ns = o->set.lead.timeout_ns,
                          .uses_threads = true};
    status = object_open(out->own_url, &options, &out->own, error);
    if (status == T4_OK && object_folder(out->own).id != 0)
        object_enter(out->own, (struct branch_folder){0});
    return status;
}

t4_status
role_open_sites(const struct run_options *o, struct sites *out, struct error *error)
{
    return role_open_sites_at(o, o->backends.place.object_store,
                              backends_object_options(&o->backends), out, error);
}

/*
 * The writers of a store that was moved or re-seeded elsewhere are at the URL in its mark.  As for
 * a running server, that keeps the kind and the settings of the store.
 */
static bool
follow_move(const struct run_options *o, const char *url, struct object_store **store)
{
    const struct sites timing = {.env = o->other_site.env, .timeout_ns = OTHER_LOOK_NS};
    struct objectlog *root = sites_handle(&timing, *store);
    char from[LOCATION_BYTES], to[LOCATION_BYTES] = "", *next_url = NULL;
    const char *mark = objectlog_lock(root)->moved, *last;
    struct object_store *next = NULL;
    struct error ignored = {0};
    bool has_lock;

    url_address(url, o->set.fleet.enabled, from);
    if (objectlog_look_at_lock(root, &ignored) == T4_OK &&
        objectlog_lock(root)->move == MOVE_DONE && (last = strrchr(mark, '/')) != NULL)
        url_address(mark, o->set.fleet.enabled && strcmp(last + 1, FLEET_CATALOG) == 0,
                    to);
    objectlog_close(root);
    if (strncmp(from, to, strcspn(from, "/") + 2) == 0)
        next_url = url_readdress(url, from, to);
    has_lock = next_url != NULL &&
               role_open_other(o, next_url, &next, &ignored) == T4_OK &&
               object_head(next, slice_str(LOCK_KEY), OBJECT_RETRY(OTHER_LOOK_NS), NULL,
                           &ignored) == T4_OK;
    mem_free(next_url);
    object_close(has_lock ? *store : next);
    if (has_lock)
        *store = next;
    return has_lock;
}

t4_status
role_reach_other(const struct run_options *o, const struct site_object *site,
                 struct object_store **out, struct error *error)
{
    const char *url;
    t4_status status = role_other_url(o, site, &url, error);

    *out = NULL;
    if (status == T4_OK)
        status = role_open_other(o, url, out, error);
    if (status != T4_OK)
        return status;
    status =
        object_head(*out, slice_str(LOCK_KEY), OBJECT_RETRY(5 * SECOND), NULL, error);
    for (unsigned n = 0; status == T4_OK && site->must_fence && n < MOVES_MAX; n++)
        if (!follow_move(o, url, out))
            break;
    if (status == T4_OK || status == T4_E_NOTFOUND)
        return T4_OK;
    object_close(*out);
    *out = NULL;
    return status;
}

/* Returns NOTFOUND if the primary answers, and lacks the branch too. */
static t4_status
find_branch_at_primary(const struct run_options *o, const struct site_object *site,
                       struct error *error)
{
    struct object_store *store = NULL;
    const char *url;
    t4_status status = role_other_url(o, site, &url, error);

    if (status == T4_OK)
        status = role_open_other(o, url, &store, error);
    if (status == T4_OK)
        status = object_head(store, slice_str(LOCK_KEY), OBJECT_ONCE(OTHER_LOOK_NS), NULL,
                             error);
    status = status == T4_OK
                 ? branch_select(&o->backends.place, &o->other_site, &store, error)
                 : T4_E_UNAVAILABLE;
    object_close(store);
    return status;
}

t4_status
role_await_branch(const struct run_options *o, const struct site_object *site,
                  struct object_store **store, void (*waiting)(void *, const char *),
                  void *arg, struct error *error)
{
    const struct object_options options = backends_object_options(&o->backends);
    const struct timespec pause = {.tv_nsec = 250000000};
    bool is_at_primary = false;
    t4_status status;

    while ((status = branch_select(&o->backends.place, &options, store, error)) ==
               T4_E_NOTFOUND ||
           object_is_passing(status)) {
        if (!is_at_primary &&
            (status = find_branch_at_primary(o, site, error)) == T4_E_NOTFOUND)
            return status;
        is_at_primary |= status == T4_OK;
        error_set(error, T4_E_BUSY, "waiting for the copy of the branch %s",
                  o->backends.place.branch);
        waiting(arg, error->message);
        nanosleep(&pause, NULL);
    }
    if (status == T4_OK)
        object_find_place(*store, o->backends.place.data_dir);
    return status;
}

void
role_close_sites(struct sites *s)
{
    object_close(s->other);
    object_close(s->own);
    s->own = s->other = NULL;
}

t4_status
role_read(const struct sites *s, struct object_store *store, struct site_object *out,
          struct error *error)
{
    struct objectlog *root = sites_handle(s, store);
    t4_status status = site_read(root, out, error);

    if (status == T4_OK)
        status = site_restore(root, out, error);
    objectlog_close(root);
    return status;
}

/* [lock] */
static void
cancel_if_stopping(struct site_watch *w)
{
    if (w->is_stopping && w->sites.own != NULL)
        object_cancel(w->sites.own);
    if (w->is_stopping && w->sites.other != NULL)
        object_cancel(w->sites.other);
    if (w->is_stopping && w->other != NULL)
        object_cancel(w->other);
}

static void
set_sites(struct site_watch *w, const struct sites *sites)
{
    mutex_lock(&w->lock);
    w->sites = *sites;
    cancel_if_stopping(w);
    mutex_unlock(&w->lock);
}

static void
set_other(struct site_watch *w, struct object_store *store)
{
    struct object_store *old = w->sites.other;
    struct sites next = w->sites;

    next.other = store;
    set_sites(w, &next);
    object_close(old);
}

/* --- a promotion that has not fenced us ---------------------------------------------- */

static void
set_watched(struct site_watch *w, struct object_store *store)
{
    struct object_store *old = w->other;

    mutex_lock(&w->lock);
    w->other = store;
    cancel_if_stopping(w);
    mutex_unlock(&w->lock);
    object_close(old);
}

/* NOTFOUND: it has no `site`.  The lock is read only if that site may have replaced ours. */
static t4_status
read_other(struct site_watch *w, const struct site_object *own,
           struct promotion_signs *out)
{
    const struct run_options *o = w->options;
    const struct sites timing = {.env = o->other_site.env, .timeout_ns = OTHER_LOOK_NS};
    struct object_store *store;
    struct error error = {0};
    struct objectlog *root;
    const char *url;
    t4_status status;

    if (w->other == NULL) {
        if ((status = role_other_url(o, own, &url, &error)) != T4_OK ||
            (status = role_open_other(o, url, &store, &error)) != T4_OK)
            return status;
        set_watched(w, store);
    }
    root = sites_handle(&timing, w->other);
    status = site_read(root, &out->other_site, &error);
    if (status == T4_OK &&
        (out->other_site.jump > 0 ||
         (out->other_site.change != 0 && own->counter == 0)) &&
        (status = objectlog_look_at_lock(root, &error)) == T4_OK)
        out->other_lock = *objectlog_lock(root);
    objectlog_close(root);
    return status == T4_OK && out->other_site.counter == 0 ? T4_E_NOTFOUND : status;
}

/* `status` and `other` come from read_other().  A standby that is silent may be an old one. */
static bool
standby_holds_format(struct site_watch *w, t4_status status,
                     const struct site_object *other)
{
    struct standby_report report;

    if (w->options->set.standby.source == NULL || w->holds->are_over ||
        status == T4_E_NOTFOUND || (status == T4_OK && other->role == SITE_FENCED))
        return false;
    return status != T4_OK || other->role != SITE_STANDBY ||
           standby_read_report(w->options->other_site.env, w->other, OTHER_LOOK_NS,
                               &report, &(struct error){0}) != T4_OK ||
           standby_holder_format(report.holder) < DATA_FORMAT_NEWEST;
}

/* It has its own thread, because a standby that hangs must not delay the looks at our store. */
static uint64_t
look_at_other(void *watch)
{
    struct site_watch *w = watch;
    struct promotion_signs signs = {0};
    t4_status status = T4_E_UNAVAILABLE;
    struct site_object own;

    mutex_lock(&w->lock);
    own = w->site;
    mutex_unlock(&w->lock);
    if (own.role == SITE_PRIMARY) /* the old primary is not a standby until fenced */
        status = own.must_fence ? T4_E_NOTFOUND : read_other(w, &own, &signs);
    w->holds->by_standby = standby_holds_format(w, status, &signs.other_site);
    if (status != T4_OK)
        set_watched(w, NULL);
    mutex_lock(&w->lock);
    w->signs.other_site = signs.other_site;
    w->signs.other_lock = signs.other_lock;
    w->has_seen_other = true;
    condition_broadcast(&w->looked);
    mutex_unlock(&w->lock);
    return OTHER_LOOK_NS;
}

void
role_note_former_lock(void *watch, const struct lock_object *lock)
{
    struct site_watch *w = watch;

    mutex_lock(&w->lock);
    w->signs.former_lock = *lock;
    mutex_unlock(&w->lock);
    lazy_wake(&w->thread);
}

/* False: the store does not answer, so *out has only what the directory remembers. */
static bool
read_own_lock(struct site_watch *w, struct lock_object *out)
{
    struct objectlog *root =
        w->sites.own != NULL ? sites_handle(&w->sites, w->sites.own) : NULL;
    struct node_directory_view directory;
    struct error ignored = {0};
    bool is_read = root != NULL && objectlog_look_at_lock(root, &ignored) == T4_OK;

    *out = is_read ? *objectlog_lock(root) : (struct lock_object){0};
    objectlog_close(root);
    if (!is_read && node_directory_look(env_posix(), w->options->own_dir, &directory,
                                        &ignored) == T4_OK)
        *out = (struct lock_object){.cluster_id = directory.cluster_id,
                                    .lineage = directory.lineage,
                                    .term = directory.memory.place.term};
    return is_read;
}

/*
 * A switchover adds only one term, so the terms that a re-seed has skipped must not count.
 * Returns 0 if the store does not answer.
 */
static uint64_t
term_before_reseed(struct site_watch *w, uint64_t term)
{
    struct objectlog *root = sites_handle(&w->sites, w->sites.own);
    const struct era_list *eras = &objectlog_manifest(root)->eras;

    if (objectlog_look_at_lock(root, &(struct error){0}) != T4_OK ||
        objectlog_refresh_manifest(root, &(struct error){0}) != T4_OK)
        term = 0;
    for (uint32_t i = term > 0 ? eras->n : 0; i-- > 0;) {
        if (eras->era[i].cause == ERA_RESEED)
            term = eras->era[i].after_term;
        if (ERA_BIT(eras->era[i].cause) & ERAS_OF_NEW_STORE)
            break;
    }
    objectlog_close(root);
    return term;
}

/*
 * Turns *site into a fenced one if the signs show a promotion, and returns whether they do.
 * Voters serve without their store, so they must also stop without it.
 */
static bool
heed_promotion(struct site_watch *w, const struct promotion_signs *signs,
               struct site_object *site)
{
    struct site_object own = {0}, named = {0},
                       fenced = {.role = SITE_FENCED, .counter = 1};
    struct lock_object lock;
    struct role_facts facts = {.url = own.other,
                               .lock = &lock,
                               .site = site,
                               .other_lock = &signs->other_lock,
                               .other_url = named.other};
    struct error error = {0};
    const char *url;
    bool has_store;

    if (signs->former_lock.term > 0)
        facts.former_lock = &signs->former_lock;
    if (signs->other_lock.term > 0 &&
        role_other_url(w->options, site, &url, &error) == T4_OK) {
        facts.other_site = &signs->other_site;
        site_set_other(&named, url);
    }
    if (site->role != SITE_PRIMARY ||
        (facts.former_lock == NULL && facts.other_site == NULL))
        return false;
    site_set_other(&own, w->url);
    has_store = read_own_lock(w, &lock);
    if (facts.former_lock == NULL && signs->other_site.jump == 0)
        lock.term = has_store ? term_before_reseed(w, lock.term) : 0;
    if (lock.term == 0 || store_role_of(&facts) != STORE_IS_FENCED)
        return false;
    site_set_other(&fenced, store_role_successor(&facts));
    /* The fence stops the servers that cannot see these signs, and every later start. */
    if (has_store &&
        promotion_fence_own(&w->sites, site, fenced.other, &error) == T4_E_PRECONDITION)
        return true; /* *site is the newer version, and the signs will come again */
    if (site->role != SITE_FENCED)
        *site = fenced;
    return true;
}

/* --- the thread --------------------------------------------------------------------- */

static void
fill_copy(void *site, const struct env_stat *, struct buffer *text)
{
    site_encode(text, site);
}

/* [lock] */
static bool
must_yield(const struct site_watch *w)
{
    return w->site.role == SITE_YIELDING &&
           (!w->is_spared || w->site.change == w->yields_to);
}

/* [lock] */
static bool
is_outdated(const struct site_watch *w)
{
    if (site_follows(&w->opened))
        return w->site.role == SITE_PRIMARY && w->site.counter > 0;
    /* Without a switchover, a new server has only taken our emptied prefix for a new one. */
    return must_yield(w) || (site_follows(&w->site) && w->site.change != 0);
}

static t4_status
check_may_serve(const struct site_watch *w, const struct site_object *site,
                struct error *error)
{
    struct site_object own = {0};

    site_set_other(&own, w->url != NULL ? w->url : "");
    return store_role_check(&(struct role_facts){.url = own.other, .site = site},
                            USE_SERVE, error);
}

/* A start without the store and a re-seed take the role from this copy. */
static void
save_site(struct site_watch *w, struct site_object *site)
{
    const char *dir = w->options->set.place.data_dir;
    struct env *env = w->objects.env;
    struct error error = {0};
    t4_status status = env->mkdir(env->state, dir, &error);

    if (status == T4_OK)
        status = env_replace_file(env, dir, SITE_KEY, fill_copy, site, &error);
    if (status != T4_OK && !w->is_unsaved)
        LOG_WARN("cannot save the role of this site in the data directory; retrying",
                 "reason", error.message, NULL);
    w->is_unsaved = status != T4_OK;
}

static void
adopt_site(struct site_watch *w, struct site_object *site)
{
    struct env *env = w->objects.env;
    bool is_news = !site_is_same(site, &w->site), was_open, must_reopen;
    struct error error = {0};

    if (is_news || !w->is_known) {
        w->since_ns = env_now_ns(env);
        w->has_complained = false;
    }
    if (is_news || w->is_unsaved)
        save_site(w, site);
    if (is_news && site->counter > 0)
        LOG_INFO("the role of this site", "role", site_role_name(site->role), "other",
                 site->other, NULL);
    mutex_lock(&w->lock);
    w->site = *site;
    w->is_known = true;
    was_open = w->is_open;
    must_reopen = was_open && is_outdated(w);
    w->is_open &= !must_reopen;
    w->must_reopen |= must_reopen;
    if (w->fleet != NULL && !site_follows(&w->opened))
        fleet_rest_branches(w->fleet, site->role != SITE_PRIMARY);
    if (w->node != NULL)
        metric_set(node_metrics(w->node), METRIC_STANDBY_UNFENCED, site->must_fence);
    condition_broadcast(&w->looked);
    mutex_unlock(&w->lock);
    if (was_open && check_may_serve(w, site, &error) != T4_OK)
        w->events.fenced(w->events.arg, &error);
    else if (must_reopen)
        w->events.outdated(w->events.arg);
}

/* A reseed or an online move gives a running server's store another URL.  NULL: it has not. */
static char *
moved_url(const struct site_watch *w, const char *old, struct object_options *objects)
{
    char *url = reseed_follow(env_posix(), w->options->set.place.data_dir, old);

    if (url == NULL || w->next_url == NULL || !reseed_lies_in(w->next_url, url))
        return url;
    mem_free(url);
    *objects = w->options->backends.next;
    return mem_strdup(w->next_url);
}

char *
role_own_url(struct site_watch *w, struct object_options *objects)
{
    char *known, *url;

    mutex_lock(&w->lock);
    known = mem_strdup(w->url);
    *objects = w->objects;
    mutex_unlock(&w->lock);
    if ((url = moved_url(w, known, objects)) == NULL) /* our thread may be asleep */
        return known;
    mem_free(known);
    return url;
}

static void
follow_own_store(struct site_watch *w)
{
    struct object_options objects = w->objects;
    char *url = moved_url(w, w->url, &objects);
    struct sites old = w->sites;

    if (url == NULL)
        return;
    set_sites(w, &(struct sites){0});
    role_close_sites(&old);
    mutex_lock(&w->lock);
    mem_free(w->url);
    w->url = url;
    w->objects = objects;
    mutex_unlock(&w->lock);
}

/* A primary that has lost its store and its disk would become the standby of its own standby. */
static t4_status
check_is_no_circle(const struct site_watch *w, struct error *error)
{
    const char *source = w->options->set.standby.source;
    struct site_object ours = {0}, theirs = {0};
    struct object_store *other;
    t4_status status = role_open_other(w->options, source, &other, error);

    if (status == T4_OK) {
        struct objectlog *root = sites_handle(&w->sites, other);

        status = site_read(root, &theirs, error);
        objectlog_close(root);
        object_close(other);
    }
    if (status == T4_E_INVALID) {
        error_wrap(error, "cannot use --standby-of");
        return status;
    }
    if (status != T4_OK) { /* nothing could be copied yet anyway */
        error_wrap(error, "waiting for the copy of %.*s", (int)strcspn(source, "?"),
                   source);
        return error->status = T4_E_UNAVAILABLE;
    }
    site_set_other(&ours, w->url);
    if (theirs.role != SITE_STANDBY ||
        strcmp(object_url_inner(theirs.other), object_url_inner(ours.other)) != 0)
        return T4_OK;
    error_set(error, T4_E_INVALID, "the store %s is empty, but %.*s is still its standby",
              ours.other, (int)strcspn(source, "?"), source);
    return error_hint(error, RECOVER_HINT);
}

/* A refusal leaves the prefix empty, for a sealed standby or for a recovery. */
static t4_status
create_standby(struct site_watch *w, struct objectlog *root, struct site_object *out,
               struct error *error)
{
    const struct settings *set = &w->options->set;
    t4_status status = site_read(root, out, error);

    if (status == T4_OK && out->counter == 0)
        status = object_head(w->sites.own, slice_str(CLUSTER_KEY),
                             OBJECT_RETRY(w->sites.timeout_ns), NULL, error);
    if (status != T4_E_NOTFOUND)
        return status;
    status = seal_check_copy(set->standby.source, w->url, set->standby.unsealed, error);
    if (status == T4_OK)
        status = check_is_no_circle(w, error);
    return status == T4_OK ? site_create(root, set->standby.source, out, error) : status;
}

static t4_status
read_site(struct site_watch *w, struct site_object *out, struct error *error)
{
    const struct run_options *o = w->options;
    struct objectlog *root;
    struct sites sites;
    t4_status status;

    follow_own_store(w);
    if (w->sites.own == NULL) {
        if ((status = role_open_sites_at(o, w->url, w->objects, &sites, error)) != T4_OK)
            return status;
        set_sites(w, &sites);
    }
    root = sites_handle(&w->sites, w->sites.own);
    /* A primary whose store was emptied must not become a standby. */
    status = !w->is_known && o->set.standby.source != NULL &&
                     (site_follows(&w->site) || !directory_has(o->own_dir, "identity"))
                 ? create_standby(w, root, out, error)
                 : site_read(root, out, error);
    if (status == T4_OK && (!w->is_known || site_follows(&w->site)))
        status = site_restore(root, out, error);
    /* Only this object says that the old site still needs its fence. */
    if (status == T4_OK && out->counter == 0 && w->is_known &&
        w->site.role == SITE_PRIMARY && w->site.must_fence &&
        (status = objectlog_look_at_lock(root, error)) == T4_OK)
        status = site_swap(root, out, &w->site, error);
    if (status == T4_OK && out->counter == 0 && w->is_known) /* I8 */
        *out = w->site;
    objectlog_close(root);
    return status;
}

static t4_status
reach_other(struct site_watch *w, const struct site_object *site, struct error *error)
{
    struct object_store *store;
    t4_status status;

    if (w->sites.other != NULL)
        return T4_OK;
    status = role_reach_other(w->options, site, &store, error);
    set_other(w, store);
    return status;
}

static void
fence_old_site(struct site_watch *w, const struct site_object *site)
{
    struct error error = {0};
    t4_status status = reach_other(w, site, &error);
    bool is_refused = false;

    if (status == T4_OK) {
        status = promotion_fence(&w->sites, &error);
        is_refused =
            status == T4_E_INVALID || status == T4_E_NOTFOUND || status == T4_E_CORRUPT;
    }
    w->fence_ns = posix_now_ns() + (is_refused ? FENCE_REFUSED_NS : FENCE_AGAIN_NS);
    if (status == T4_OK)
        LOG_INFO("the old primary is fenced", "store", site->other, NULL);
    else if (!w->has_complained)
        LOG_WARN("the old primary is not fenced, and may accept writes; retrying",
                 "store", site->other, "reason", error.message, NULL);
    w->has_complained = true;
}

static void
tend(struct site_watch *w, struct site_object *site)
{
    struct error error = {0};
    t4_status status = site->role == SITE_TAKING ? reach_other(w, site, &error) : T4_OK;

    if (site->role == SITE_OPENING && posix_now_ns() < w->open_ns)
        return;
    if (status == T4_OK)
        status = sites_tend(&w->sites, site, posix_now_ns() - w->since_ns, &error);
    if (status == T4_E_CORRUPT) /* each attempt leaves a fence */
        w->open_ns = posix_now_ns() + FENCE_REFUSED_NS;
    adopt_site(w, site);
    if (status != T4_OK && status != T4_E_CANCELLED && !w->has_complained) {
        LOG_WARN("cannot continue the change of this site's role; retrying", "reason",
                 error.message, NULL);
        w->has_complained = true;
    }
    if (site->role == SITE_PRIMARY && site->must_fence && posix_now_ns() >= w->fence_ns)
        fence_old_site(w, site);
    if (site->role != SITE_TAKING)
        set_other(w, NULL);
}

/* [lock] A database that this server cannot join would have no leader on either site. */
static bool
can_serve_all(struct site_watch *w)
{
    char name[FLEET_NAME_BYTES];
    enum fork_verdict verdict;

    if (!w->is_open || w->fleet == NULL || !node_is_standby(w->node) ||
        !node_standby_follows(w->node))
        return false;
    if (w->forks == NULL)
        w->forks = fork_search_new(w->fleet);
    if ((verdict = fork_search_step(w->forks, name)) != FORKS_FOUND)
        return verdict == FORKS_NONE;
    if (!w->has_complained)
        LOG_WARN("cannot take over: this disk has writes that the store lacks",
                 "database", name, "hint", RECOVER_HINT, NULL);
    w->has_complained = true;
    return false;
}

/* A switchover closes the branches first, and lets production serve meanwhile. */
static t4_status
read_sparing(struct site_watch *w, const struct site_object *site, struct error *error)
{
    struct branch_folder folder;
    bool is_spared = false;
    t4_status status;

    if (site->role != SITE_YIELDING)
        return T4_OK;
    mutex_lock(&w->lock);
    folder = w->folder;
    mutex_unlock(&w->lock);
    status = sites_is_spared(&w->sites, w->sites.own, folder, site, &is_spared, error);
    mutex_lock(&w->lock);
    if (status == T4_OK)
        w->is_spared = is_spared;
    mutex_unlock(&w->lock);
    return status;
}

static uint64_t
look_at_site(void *watch)
{
    struct site_watch *w = watch;
    struct promotion_signs signs;
    struct site_object site;
    struct error error = {0};
    t4_status status;
    bool can_take_over;

    mutex_lock(&w->lock);
    w->n_begun++;
    signs = w->signs;
    w->signs = (struct promotion_signs){0};
    mutex_unlock(&w->lock);
    if ((status = read_site(w, &site, &error)) != T4_OK ||
        (status = read_sparing(w, &site, &error)) != T4_OK)
        site = w->site;
    if (heed_promotion(w, &signs, &site) || status == T4_OK)
        adopt_site(w, &site);
    mutex_lock(&w->lock);
    w->error = error;
    w->error.status = status;
    w->n_ended++;
    can_take_over = status == T4_OK && site.role == SITE_ASKED && can_serve_all(w);
    condition_broadcast(&w->looked);
    mutex_unlock(&w->lock);
    if (status != T4_OK)
        return ROLE_LOOK_NS;
    if (site.counter == 0)
        return w->options->set.standby.source != NULL ? ROLE_LOOK_NS : UNTIL_WOKEN;
    if (can_take_over || site.role != SITE_ASKED)
        tend(w, &site);
    return site.role != SITE_PRIMARY && site.role != SITE_STANDBY &&
                   posix_now_ns() - w->since_ns < 60 * SECOND
               ? HURRIED_LOOK_NS
               : ROLE_LOOK_NS;
}

/* --- the main thread ---------------------------------------------------------------- */

static bool
has_store(const struct site_watch *w)
{
    return w->options->backends.place.object_store != NULL;
}

struct site_watch *
role_new(const struct run_options *o, struct format_holds *holds,
         const struct role_events *events)
{
    struct site_watch *w = mem_zalloc(sizeof *w);
    const char *next = o->backends.next_store;

    w->options = o;
    w->events = *events;
    w->holds = holds;
    holds->by_standby = o->set.standby.source != NULL;
    w->objects = backends_object_options(&o->backends);
    if (has_store(w))
        w->url = mem_strdup(o->backends.place.object_store);
    if (next != NULL)
        w->next_url = o->set.fleet.enabled ? catalog_url_below(next, FLEET_CATALOG)
                                           : mem_strdup(next);
    if (has_store(w))
        site_read_copy(env_posix(), o->set.place.data_dir, &w->site, NULL);
    mutex_init(&w->lock);
    condition_init(&w->looked);
    lazy_init(&w->thread);
    if (has_store(w))
        lazy_start(&w->thread, "t4-site", look_at_site, w);
    lazy_init(&w->other_thread);
    lazy_start(&w->other_thread, "t4-other-site", look_at_other, w);
    return w;
}

void
role_free(struct site_watch *w)
{
    mutex_lock(&w->lock);
    w->is_stopping = true;
    w->is_open = false;
    cancel_if_stopping(w);
    mutex_unlock(&w->lock);
    lazy_destroy(&w->other_thread);
    lazy_destroy(&w->thread);
    fork_search_free(w->forks);
    object_close(w->other);
    role_close_sites(&w->sites);
    condition_destroy(&w->looked);
    mutex_destroy(&w->lock);
    mem_free(w->url);
    mem_free(w->next_url);
    mem_free(w);
}

/* [lock] Waits for a look that begins now, or for GLANCE_NS. */
static void
glance(struct site_watch *w)
{
    uint64_t n = w->n_begun, now = posix_now_ns(), until = now + GLANCE_NS;

    mutex_unlock(&w->lock);
    lazy_wake(&w->thread);
    mutex_lock(&w->lock);
    for (; w->n_ended <= n && now < until; now = posix_now_ns())
        condition_wait_for(&w->looked, &w->lock, until - now);
}

/* [lock] Begins the looks at the other site, and waits for the first, or for GLANCE_NS. */
static void
glance_at_other(struct site_watch *w)
{
    uint64_t now = posix_now_ns(), until = now + GLANCE_NS;

    mutex_unlock(&w->lock);
    lazy_wake(&w->other_thread);
    mutex_lock(&w->lock);
    for (; !w->has_seen_other && now < until; now = posix_now_ns())
        condition_wait_for(&w->looked, &w->lock, until - now);
}

/* [lock] BUSY: *error says what to wait for. */
static t4_status
judge_site(const struct site_watch *w, bool is_new, struct error *error)
{
    t4_status failure = w->error.status;

    if (!w->is_known && is_new && w->site.counter == 0)
        return failure == T4_E_INVALID || failure == T4_E_CORRUPT ||
                       failure == T4_E_UNSUPPORTED || failure == T4_E_NOTFOUND ||
                       failure == T4_E_DENIED
                   ? (*error = w->error).status
                   : error_set(error, T4_E_BUSY, "reading the role of this site%s%.400s",
                               failure != T4_OK ? ": " : "", w->error.message);
    if (check_may_serve(w, &w->site, error) != T4_OK)
        return T4_E_INVALID;
    if (must_yield(w))
        return error_set(error, T4_E_BUSY, "waiting for the switchover to %.400s",
                         w->site.other);
    return w->site.role == SITE_OPENING
               ? error_set(error, T4_E_BUSY, "waiting until this site is the primary")
               : T4_OK;
}

t4_status
role_settle(struct site_watch *w, struct site_object *out, struct error *error)
{
    bool is_named = has_store(w) && w->options->set.standby.source != NULL;
    bool is_new = is_named && !directory_has(w->options->own_dir, "identity");
    t4_status status;

    mutex_lock(&w->lock);
    w->must_reopen = false;
    if (is_named && !w->has_seen_other)
        glance_at_other(w);
    if (!w->is_known && (is_named || w->site.counter > 0))
        glance(w);
    while ((status = judge_site(w, is_new, error)) == T4_E_BUSY) {
        mutex_unlock(&w->lock);
        w->events.waiting(w->events.arg, error->message);
        mutex_lock(&w->lock);
        condition_wait_for(&w->looked, &w->lock, HURRIED_LOOK_NS);
    }
    *out = w->opened = w->site;
    mutex_unlock(&w->lock);
    return status;
}

void
role_watch(struct site_watch *w, struct node *node)
{
    mutex_lock(&w->lock);
    w->node = node;
    if (node != NULL && has_store(w))
        w->folder = object_folder(node_options_of(node)->store);
    w->fleet = NULL;
    fork_search_free(w->forks);
    w->forks = NULL;
    w->is_open = node != NULL;
    mutex_unlock(&w->lock);
}

void
role_watch_fleet(struct site_watch *w, struct fleet *fleet)
{
    mutex_lock(&w->lock);
    w->fleet = fleet;
    mutex_unlock(&w->lock);
}

bool
role_is_outdated(struct site_watch *w, struct site_object *out)
{
    bool is;

    mutex_lock(&w->lock);
    *out = w->site;
    is = w->must_reopen;
    mutex_unlock(&w->lock);
    return is;
}

bool
role_explains_failure(struct site_watch *w)
{
    bool explains;

    mutex_lock(&w->lock);
    if (has_store(w))
        glance(w);
    explains = !site_is_same(&w->site, &w->opened);
    /* A branch's server has taken main's note for its own, and has met the mark. */
    if (w->site.role == SITE_YIELDING && w->yields_to != w->site.change) {
        w->yields_to = w->site.change;
        explains = true;
    }
    mutex_unlock(&w->lock);
    return explains;
}

void
role_doubt(struct site_watch *w)
{
    uint64_t now = posix_now_ns();

    /* Each heartbeat of the leader repeats the call. */
    if (now - w->doubted_ns >= ROLE_LOOK_NS) {
        w->doubted_ns = now;
        lazy_wake(&w->thread);
    }
}
