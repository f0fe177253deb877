/*
 * fleet_start.c - see fleet_start.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/fleet_start.h"

#include <stdlib.h>

#include "base/env/file.h"
#include "base/memory.h"
#include "base/units.h"
#include "fleet/member_id.h"

#define CHECK_NS (2 * SECOND)

t4_status
fleet_check_directory(const struct run_options *o, struct error *error)
{
    const char *dir = o->set.place.data_dir;
    struct env *env = env_posix();
    char *above;
    t4_status status;

    if (!o->set.fleet.enabled && directory_has(dir, FLEET_CATALOG "/identity")) {
        error_set(error, T4_E_INVALID, "the data directory %s belongs to a fleet", dir);
        return error_hint(error, "add --fleet, or use another --data-dir");
    }
    if (!o->set.fleet.enabled)
        return T4_OK;
    if (directory_has(dir, "identity")) {
        error_set(error, T4_E_INVALID,
                  "the data directory %s belongs to a single database", dir);
        return error_hint(error, "give the fleet an empty --data-dir");
    }
    if ((status = env->mkdir(env->state, dir, error)) != T4_OK)
        return error_hint(error,
                          "create the directory, or choose another data directory");
    above = env_path(dir, "..");
    (void)!env->sync_dir(env->state, above, NULL); /* it need not be readable */
    mem_free(above);
    return status;
}

static t4_status
head(struct object_store *store, const char *key, uint64_t timeout_ns,
     struct error *error)
{
    return object_head(store, slice_str(key), OBJECT_RETRY(timeout_ns), NULL, error);
}

/* Only a first start looks, so a server still restarts while the bucket is down. */
t4_status
fleet_check_prefix(const struct run_options *o, bool may_be_down, struct error *error)
{
    struct object_options options = backends_object_options(&o->backends);
    const char *url = o->set.place.object_store;
    struct object_store *store;
    t4_status status;

    if (!o->set.fleet.enabled || directory_has(o->own_dir, "identity"))
        return T4_OK;
    /* The lock has the same name below a seal, which would set itself up here. */
    if (strncmp(url, "seal+", 5) == 0)
        url += 5;
    if ((status = object_open(url, &options, &store, error)) != T4_OK)
        return status;
    status = may_be_down && !leadership_store_answers(store)
                 ? T4_E_NOTFOUND
                 : head(store, LOCK_KEY, o->set.lead.timeout_ns, error);
    if (status == T4_OK) {
        error_set(error, T4_E_INVALID, "the store %s holds a single database",
                  object_url(store));
        status =
            error_hint(error, "give the fleet an empty prefix beside it, and add the "
                              "database with t4 database attach");
    }
    object_close(store);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

t4_status
fleet_find_prefix(struct object_store *store, uint64_t timeout_ns, bool *has,
                  struct error *error)
{
    const char *path = strstr(object_url(store), "file://");
    struct object_store *view = object_view(store, object_folder(store));
    t4_status status = T4_OK;

    object_cancel_alone(view); /* a failed node has cancelled the store */
    /* A directory store does not show the objects of the stores below it. */
    *has = path != NULL
               ? directory_has(path + strlen("file://"), FLEET_CATALOG)
               : (status = head(view, FLEET_CATALOG "/" LOCK_KEY, timeout_ns, error)) ==
                     T4_OK;
    /* A single database may have another one below it that is called catalog. */
    *has = *has && (status = head(view, LOCK_KEY, timeout_ns, error)) == T4_E_NOTFOUND;
    object_close(view);
    return status == T4_E_NOTFOUND || status == T4_E_CORRUPT ? T4_OK : status;
}

bool
fleet_has_prefix(struct object_store *store)
{
    bool has;

    fleet_find_prefix(store, CHECK_NS, &has, &(struct error){0});
    return has;
}

void
fleet_explain_failure(struct object_store *store, struct error *error)
{
    if (!fleet_has_prefix(store))
        return;
    error_set(error, error->status, "the store %s belongs to a fleet", object_url(store));
    error_hint(error, "add --fleet, or use the URL that t4 database detach prints");
}

uint64_t
fleet_earlier_member_id(const struct run_options *o)
{
    return o->set.fleet.enabled && !directory_has(o->own_dir, "identity")
               ? fleet_member_id_in(env_posix(), o->set.place.data_dir)
               : 0;
}

struct catalog *
fleet_open_catalog(const struct run_options *o, struct fleet *fleet)
{
    const char *period = getenv("T4_TEST_LOOK_PERIOD");
    struct catalog_options options = {.set = &o->set, .fleet = fleet};
    int64_t ns;

    if (period != NULL && value_parse_duration(period, &ns) && ns >= (int64_t)MILLISECOND)
        options.look_ns = (uint64_t)ns;
    return o->set.fleet.enabled ? catalog_open(&options) : NULL;
}
