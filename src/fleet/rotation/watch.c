/*
 * watch.c - see watch.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "fleet/rotation/watch.h"

#include "base/env/lazy.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/units.h"
#include "fleet/reseed.h"
#include "node/standby.h"
#include "plugin/object/guest.h"

#define LOOK_NS (5 * SECOND)
#define REST_FACTOR 20         /* times the duration of a census */
#define SETTLE_NS (2 * MINUTE) /* by then, every writer has reread its keys */
#define DONE_NS (24 * HOUR)

struct key_watch {
    const struct settings *set;
    struct fleet *fleet;
    struct node *node;
    struct object_store *store; /* a view with its own object_cancel() */
    struct catalog *catalog;    /* [const] once it has started; or NULL */
    struct lazy_thread thread;

    /* [thread] */
    uint64_t stamp; /* of what the last census depended on */
    struct key_files files;
    uint64_t due_ns, rest_ns, settled_ns;
    bool counts_own;    /* the stores that have the server's keys */
    bool has_counted;   /* any store, in this census */
    bool is_unfinished; /* so a key that has left the list may still be needed */

    struct mutex lock;
    _Atomic bool is_stopping;         /* [lock to set] */
    struct object_store *tenant;      /* [lock] the one that is being counted */
    struct key_watch_view view;       /* [lock] */
    uint64_t view_ns;                 /* [lock] */
    char problem[SEAL_PROBLEM_BYTES]; /* [lock] */
    struct lost_keys lost;            /* [lock] */
};

static void
publish(struct key_watch *w, const struct key_watch_view *view, uint64_t since_ns)
{
    mutex_lock(&w->lock);
    w->view = *view;
    w->view_ns = since_ns;
    mutex_unlock(&w->lock);
}

/* An earlier result stays on show while the census is only repeated. */
static void
begin_counting(struct key_watch *w)
{
    w->has_counted = true;
    mutex_lock(&w->lock);
    if (w->view.state == ROTATION_NONE)
        w->view.state = ROTATION_COUNTING;
    mutex_unlock(&w->lock);
}

static void
close_tenant(void *watch, struct object_store *store)
{
    struct key_watch *w = watch;

    mutex_lock(&w->lock);
    w->tenant = NULL;
    mutex_unlock(&w->lock);
    object_close(store);
}

static t4_status
open_tenant(void *watch, const struct record *r, struct object_store **out,
            struct error *error)
{
    struct key_watch *w = watch;
    const char *key = member_text(r->json, "seal_key");
    t4_status status;
    char *url;

    if (key[0] == '\0' && !w->counts_own)
        return T4_OK;
    url = catalog_url_of(fleet_store_url(w->fleet), r);
    status = fleet_open_store(w->fleet, url, key, out, error);
    mem_free(url);
    mutex_lock(&w->lock);
    w->tenant = *out;
    if (w->is_stopping)
        status = error_set(error, T4_E_CANCELLED, "the server stops");
    mutex_unlock(&w->lock);
    if (status == T4_OK && (key[0] == '\0' || w->is_unfinished ||
                            census_has_several_keys(*out, &(uint64_t){0}))) {
        begin_counting(w);
    } else if (status == T4_OK) {
        close_tenant(w, *out);
        *out = NULL;
    }
    return status;
}

static void
count_site(struct key_watch *w, struct key_census *c)
{
    const char *name = w->catalog != NULL ? FLEET_CATALOG : "main";
    struct stored_records records = {0};
    struct error error = {0};

    w->has_counted = false;
    if (w->counts_own) {
        begin_counting(w);
        if (census_add(c, w->store, name, &error) != T4_OK)
            census_add_unknown(c, name, &error);
    }
    if (w->catalog == NULL || (!w->counts_own && w->set->fleet.key_dir == NULL))
        return;
    if (stored_records_ask(w->catalog, &records, &error) == T4_OK)
        census_add_databases(c, &(struct census_fleet){&records, node_is_standby(w->node),
                                                       open_tenant, close_tenant, w});
    else
        census_add_unknown(c, "the databases", &error);
    stored_records_free(&records);
}

static void
take_census(struct key_watch *w, bool reseal)
{
    struct env *env = node_env(w->node);
    struct key_census c = {.reseal = reseal};
    struct key_watch_view view = {0};
    uint64_t began_ns = env_now_ns(env), rest_ns;
    bool was_unfinished = w->is_unfinished;

    object_work_in_background(true);
    count_site(w, &c);
    object_work_in_background(false);
    /* Without a rotation, a tenant's missing key file is the business of key_files.c. */
    if (w->has_counted) {
        view = (struct key_watch_view){
            .state = ROTATION_COUNTED, .unknown = c.unknown, .failure = c.failure};
        memcpy(view.current, c.current.id, sizeof view.current);
        if (c.n_old > 0)
            view.users = c.old[0].users;
        for (size_t i = 0; i < c.n_old; i++)
            name_list_add(&view.keys, c.old[i].id);
    }
    publish(w, &view, began_ns);
    w->is_unfinished = view.keys.n + view.unknown.n > 0;
    if (c.resealed > 0 && !w->is_unfinished)
        LOG_INFO("the standby's store is resealed, and needs no old key", NULL);
    rest_ns = (env_now_ns(env) - began_ns) * REST_FACTOR;
    w->rest_ns = env_now_ns(env) + (rest_ns < HOUR ? rest_ns : HOUR);
    /* After an unfinished one, the next shows whether the old keys have left the list too. */
    w->due_ns = w->is_unfinished || was_unfinished           ? w->rest_ns
                : w->has_counted && began_ns < w->settled_ns ? w->settled_ns
                                                             : began_ns + DONE_NS;
    census_free(&c);
}

static uint64_t
turn(void *watch)
{
    struct key_watch *w = watch;
    const struct node_standby *standby = node_options_of(w->node)->standby;
    bool reseal = standby != NULL && standby->is_copier, has_several;
    uint64_t stamp = 1 + (uint64_t)reseal, now = env_now_ns(node_env(w->node));
    char problem[SEAL_PROBLEM_BYTES] = "";

    seal_find_problem(w->store, problem);
    key_files_look(&w->files, w->catalog);
    mutex_lock(&w->lock);
    memcpy(w->problem, problem, sizeof problem);
    w->lost = w->files.lost;
    mutex_unlock(&w->lock);
    /* Doctor asks all servers of a primary, but those of a standby do not know each other. */
    if (standby == NULL && !node_leads(w->node)) {
        publish(w, &(struct key_watch_view){0}, now);
        w->stamp = 0;
        return LOOK_NS;
    }
    has_several = census_has_several_keys(w->store, &stamp);
    /* To learn the keys of thousands of tenants, we would have to load a plugin for each. */
    stamp += w->files.stamp;
    if (stamp != w->stamp) {
        w->stamp = stamp;
        w->due_ns = has_several ? now : w->rest_ns;
        w->settled_ns = now + SETTLE_NS;
        publish(w,
                &(struct key_watch_view){.state = w->is_unfinished ? ROTATION_COUNTING
                                                                   : ROTATION_NONE},
                now);
    }
    w->counts_own =
        has_several || (w->is_unfinished && seal_covers(object_url(w->store)));
    if (now >= w->due_ns)
        take_census(w, reseal);
    return LOOK_NS;
}

struct key_watch *
key_watch_new(const struct settings *set, struct fleet *fleet, struct node *node)
{
    struct object_store *store = node_options_of(node)->store;
    struct key_watch *w;

    if (store == NULL || (!seal_covers(object_url(store)) && set->fleet.key_dir == NULL))
        return NULL;
    w = mem_zalloc(sizeof *w);
    w->set = set;
    w->fleet = fleet;
    w->node = node;
    w->files = (struct key_files){node_env(node), fleet, set->fleet.key_dir,
                                  .is_stopping = &w->is_stopping};
    w->store = object_view(store, (struct branch_folder){0});
    object_cancel_alone(w->store);
    mutex_init(&w->lock);
    lazy_init(&w->thread);
    return w;
}

void
key_watch_start(struct key_watch *w, struct catalog *catalog)
{
    if (w == NULL)
        return;
    w->catalog = catalog;
    lazy_start(&w->thread, "t4-keys", turn, w);
    lazy_wake(&w->thread);
}

void
key_watch_stop(struct key_watch *w)
{
    if (w == NULL)
        return;
    mutex_lock(&w->lock);
    w->is_stopping = true;
    if (w->tenant != NULL)
        object_cancel(w->tenant);
    mutex_unlock(&w->lock);
    object_cancel(w->store);
    lazy_stop(&w->thread);
}

void
key_watch_free(struct key_watch *w)
{
    if (w == NULL)
        return;
    lazy_destroy(&w->thread);
    key_files_free(&w->files);
    object_close(w->store);
    mutex_destroy(&w->lock);
    mem_free(w);
}

void
key_watch_look(struct key_watch *w, struct key_watch_view *out)
{
    *out = (struct key_watch_view){0};
    if (w == NULL)
        return;
    mutex_lock(&w->lock);
    *out = w->view;
    memcpy(out->problem, w->problem, sizeof out->problem);
    out->lost = w->lost;
    out->age_ms = (env_now_ns(node_env(w->node)) - w->view_ns) / MILLISECOND;
    mutex_unlock(&w->lock);
}
