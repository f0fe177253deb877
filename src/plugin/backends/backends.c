/*
 * backends.c - loads a storage engine and opens an object store.  See backends.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "plugin/backends/backends.h"

#include <string.h>

#include "base/memory.h"
#include "data/branch/branch.h"
#include "log/route/route.h"
#include "plugin/backends/built_in_store.h"
#include "plugin/object/place.h"

t4_status
backends_load_engine(struct backends *b, const struct backends_options *o,
                     struct error *error)
{
    t4_status st;

    if (strcmp(o->place.storage_engine, "memory") == 0)
        return T4_OK;
    st = plugin_search(o->place.plugin_dir, o->place.storage_engine, o->engine_settings,
                       o->n_engine_settings, &b->engine_plugin, error);
    if (st != T4_OK)
        return st;
    return plugin_role(b->engine_plugin, T4_ROLE_ENGINE, o->place.storage_engine,
                       &b->engine_ops, sizeof b->engine_ops, error);
}

static t4_status
check_position(const struct backends *b, const char *name, struct error *error)
{
    const struct t4_auth_ops *ops = &b->auth[b->n_auth - 1].ops;

    if (b->n_auth == 1 && ops->authorize == NULL) {
        error_set(error, T4_E_INVALID,
                  "auth plugin \"%s\" only verifies tokens, so it cannot be first", name);
        return error_hint(error, "use --auth-plugin=rbac,%s", name);
    }
    if (b->n_auth > 1 && ops->verify_token == NULL) {
        error_set(error, T4_E_INVALID,
                  "auth plugin \"%s\" verifies no tokens, so it must be first", name);
        return error_hint(error,
                          "only the first plugin checks passwords and permissions");
    }
    return T4_OK;
}

/* Loads the first plugin that `list` names, and appends it to the stack. */
static t4_status
load_auth_layer(struct backends *b, const struct backends_options *o, const char *list,
                struct error *error)
{
    struct auth_layer *layer = &b->auth[b->n_auth];
    struct plugin_setting *own;
    size_t length = strcspn(list, ","), n = 0;
    char name[64] = ""; /* a truncated name is still too long to load */
    t4_status st;

    if (b->n_auth == AUTH_STACK_MAX)
        return error_set(error, T4_E_INVALID, "--auth-plugin names more than %d plugins",
                         AUTH_STACK_MAX);
    memcpy(name, list, length < sizeof name ? length : sizeof name - 1);
    for (size_t i = 0; i < b->n_auth; i++)
        if (strcmp(plugin_descriptor(b->auth[i].plugin)->name, name) == 0)
            return error_set(error, T4_E_INVALID, "--auth-plugin names %s twice", name);
    own = plugin_own_settings(name, o->auth_settings, o->n_auth_settings, &n);
    st = plugin_search(o->place.plugin_dir, name, own, n, &layer->plugin, error);
    mem_free(own);
    if (st != T4_OK)
        return st;
    b->n_auth++;
    st = plugin_auth_role(layer->plugin, name, &layer->ops, error);
    return st == T4_OK ? check_position(b, name, error) : st;
}

t4_status
backends_load_auth(struct backends *b, const struct backends_options *o,
                   struct error *error)
{
    const char *list = o->auth_plugin;
    t4_status st = load_auth_layer(b, o, list, error);

    while (st == T4_OK && (list = strchr(list, ',')) != NULL)
        st = load_auth_layer(b, o, ++list, error);
    return st;
}

t4_status
backends_load_formats(struct backends *b, const struct backends_options *o,
                      struct error *error)
{
    return formats_load(o->place.plugin_dir, o->place.value_formats, o->format_settings,
                        o->n_format_settings, &b->formats, error);
}

t4_status
backends_hash_password(const struct backends_options *o, struct t4_slice password,
                       struct buffer *hash, struct error *error)
{
    struct backends b = {0};
    t4_status st = load_auth_layer(&b, o, o->auth_plugin, error);

    if (st == T4_OK) {
        st = b.auth[0].ops.hash_password(
            plugin_state(b.auth[0].plugin), &(struct t4_call){.error = error}, password,
            buffer_reserve(hash, T4_PASSWORD_HASH_MAX), &hash->len);
        if (st != T4_OK || hash->len == 0 || hash->len > T4_PASSWORD_HASH_MAX)
            st = error->status = T4_E_UNSUPPORTED;
        if (st != T4_OK && error->message[0] == '\0')
            error_set(error, st, "the auth plugin returned no password hash");
    }
    backends_close(&b);
    return st;
}

static t4_status
open_built_in(struct backends *b, const struct backends_options *o,
              const struct object_options *options, struct error *error)
{
    struct env *env = options->env;
    struct buffer url = {0};
    t4_status st = env->mkdir(env->state, o->place.data_dir, error);

    if (st != T4_OK)
        return error_hint(error,
                          "create the directory, or choose another data directory");
    st = built_in_store_url(o->place.data_dir, &url, error);
    if (st == T4_OK)
        st = object_open((const char *)url.data, options, &b->store, error);
    if (st == T4_OK) /* its branches must know that too */
        object_find_place(b->store, o->place.data_dir);
    buffer_free(&url);
    return st;
}

t4_status
backends_prepare_store(const struct backends_options *o,
                       const struct object_options *options, struct object_store **store,
                       struct error *error)
{
    t4_status st = o->next_store != NULL
                       ? route_open(*store, o->next_store, o->is_fleet, &o->next, error)
                       : T4_OK;

    return st == T4_OK ? branch_select(&o->place, options, store, error) : st;
}

t4_status
backends_open_store(struct backends *b, const struct backends_options *o,
                    struct error *error)
{
    struct object_options options = backends_object_options(o);
    t4_status st;

    if (o->place.object_store == NULL && o->place.branch != NULL &&
        strcmp(o->place.branch, BRANCH_MAIN) != 0) {
        error_set(error, T4_E_INVALID,
                  "a branch needs the object store that it was forked in");
        return error_hint(error,
                          "for a built-in store, use --object-store=file://DIR/store, "
                          "where DIR is the data directory of main");
    }
    if (o->place.object_store == NULL)
        return open_built_in(b, o, &options, error);
    st = object_open(o->place.object_store, &options, &b->store, error);
    if (st == T4_OK)
        st = backends_prepare_store(o, &options, &b->store, error);
    if (st == T4_OK)
        object_find_place(b->store, o->place.data_dir);
    return st;
}

void
backends_close(struct backends *b)
{
    object_close(b->store);
    if (b->engine_plugin != NULL)
        plugin_unload(b->engine_plugin);
    formats_free(b->formats);
    while (b->n_auth > 0)
        plugin_unload(b->auth[--b->n_auth].plugin);
    *b = (struct backends){0};
}
