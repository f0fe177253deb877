/*
 * given_store.c - opens the store that a command is about.  See given_store.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/given_store.h"

#include <libgen.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/memory.h"
#include "cli/endpoints.h"
#include "cli/travel_ask.h"
#include "cli/words.h"
#include "plugin/object/seal.h"
#include "server/fleet_start.h"
#include "server/run.h"

bool
directory_has_own_store(const char *data_dir)
{
    struct node_directory_view directory;
    t4_status status =
        node_directory_look(env_posix(), data_dir, &directory, &(struct error){0});

    return status == T4_OK ? directory.memory.built_in : travel_is_unstarted(data_dir);
}

const char *
directory_around_store(const struct invocation *v, const char *url,
                       struct node_directory_view *view)
{
    char *path;

    if (url == NULL || !name_matches("file://*", url))
        return NULL;
    url += strlen("file://");
    path = pool_copy(v->pool, slice_str(url));
    for (size_t n = strlen(path); n > 0 && path[n - 1] == '/';)
        path[--n] = '\0';
    if (!name_matches("*/store", path))
        return NULL;
    *strrchr(path, '/') = '\0';
    return path[0] != '\0' &&
                   node_directory_look(env_posix(), path, view, &(struct error){0}) ==
                       T4_OK &&
                   (view->memory.built_in || view->memory.url[0] == '\0')
               ? path
               : NULL;
}

static t4_status
read_settings(const struct invocation *v, const char *other_store,
              struct run_options *out, struct error *error)
{
    struct given_settings given = {.at = v->setting,
                                   .n = v->n_settings,
                                   .other_store = other_store,
                                   .file = v->settings_file,
                                   .for_command = true};
    t4_status status;
    struct stat st;

    /* A variable must not redirect a command that names a whole database with a flag. */
    for (size_t i = 0; i < v->n_settings; i++)
        if (strcmp(v->setting[i].setting->name, "data-dir") == 0)
            given.own_store = directory_has_own_store(v->setting[i].value);
    status = run_options_make(&given, v->environment, out, error);
    if (status != T4_OK || !flag_typed(v, "data-dir") || !out->data_dir_given ||
        stat(out->set.place.data_dir, &st) != 0 || !S_ISREG(st.st_mode))
        return status;
    error_set(error, T4_E_INVALID, "%s is a file, not a data directory",
              out->set.place.data_dir);
    return error_hint(error,
                      "t4 snapshot restore and t4 run --from-snapshot read a snapshot; "
                      "t4 import reads an export");
}

t4_status
given_settings(const struct invocation *v, const char *other_store,
               struct run_options *out, struct error *error)
{
    const struct command *c = v->command;
    t4_status status = read_settings(v, other_store, out, error);

    if (status != T4_OK)
        return status;
    for (size_t i = 0; i < out->n_warnings; i++)
        command_warn(v, "%s", out->warnings[i]);
    if (flag_typed(v, "data-dir") && out->data_dir_given &&
        out->backends.place.object_store != NULL && (c->takes & OPENS_DATABASE) == 0 &&
        !name_matches(c->settings, "data-dir"))
        command_warn(v, "--data-dir has no effect, because an object store is given too");
    return T4_OK;
}

struct invocation
given_with_setting(const struct invocation *v, const char *name, const char *value)
{
    const struct setting *setting = setting_find(SETTINGS_SERVER, name, strlen(name));
    struct invocation copy = *v;

    if (value == NULL)
        return copy;
    copy.setting = pool_alloc(v->pool, (v->n_settings + 1) * sizeof *copy.setting);
    copy.n_settings = 0;
    for (size_t i = 0; i < v->n_settings; i++)
        if (v->setting[i].setting != setting)
            copy.setting[copy.n_settings++] = v->setting[i];
    copy.setting[copy.n_settings++] = (struct given_setting){setting, value};
    return copy;
}

t4_status
given_store_flags(const struct invocation *v, const char **url, struct error *error)
{
    struct run_options o;
    t4_status status;

    if (v->n_settings == 0)
        return T4_OK;
    status = given_settings(v, *url, &o, error);
    if (status == T4_OK &&
        (flag_typed(v, "s3-bucket") || flag_typed(v, "gcs-bucket") ||
         (flag_typed(v, "config") && *url == NULL && !flag_typed(v, "data-dir") &&
          o.backends.place.object_store != NULL))) {
        const char *made = o.backends.place.object_store;

        if (*url != NULL)
            status = error_set(error, T4_E_INVALID,
                               "both --object-store and a bucket are given");
        else
            *url = pool_copy(v->pool, slice_str(made));
    }
    run_options_free(&o);
    return status;
}

t4_status
given_store_refuse_fleet(struct object_store *store, struct error *error)
{
    if (!fleet_has_prefix(store))
        return T4_OK;
    error_set(error, T4_E_INVALID, "the store %s belongs to a fleet of databases",
              object_url(store));
    return error_hint(error, "use the URLs that t4 database list --urls prints, and add "
                             "/" FLEET_CATALOG " for the catalog");
}

t4_status
given_store_open(const struct invocation *v, const char *url, const char *plugin_dir,
                 struct run_options *o, struct object_store **out, struct error *error)
{
    struct object_options options;
    t4_status status = read_settings(v, url, o, error);

    if (status != T4_OK)
        return status;
    options = backends_object_options(&o->backends);
    if (plugin_dir != NULL)
        options.plugin_dir = plugin_dir;
    status = object_open(url, &options, out, error);
    if (status != T4_OK)
        return status;
    status = given_store_refuse_fleet(*out, error);
    if (status == T4_OK)
        status = backends_prepare_store(&o->backends, &options, out, error);
    if (status != T4_OK) {
        object_close(*out);
        *out = NULL;
    }
    return status;
}

void
warn_of_clear_copy(const struct invocation *v, const char *source, const char *target)
{
    if (seal_covers(source) && !seal_covers(target))
        command_warn(v, "the source is sealed, but the copy is not encrypted");
}

const char *
given_copy_url(const struct invocation *v, const struct run_options *o,
               const char *source, const char *target)
{
    char *made = seal_copy_url(source, target, o->set.standby.unsealed);
    const char *url = pool_copy(v->pool, slice_str(made));

    mem_free(made);
    if (strcmp(url, target) != 0)
        command_warn(
            v, "the source is sealed, so the copy is too; its URL begins with seal+");
    warn_of_clear_copy(v, source, url);
    return url;
}

t4_status
given_check_copy(const struct invocation *v, const struct run_options *o,
                 const char *source, const char *target, struct error *error)
{
    t4_status status = seal_check_copy(source, target, o->set.standby.unsealed, error);

    if (status == T4_OK)
        warn_of_clear_copy(v, source, target);
    return status;
}

int
use_store_at(const struct invocation *v, const struct run_options *o, const char *url,
             use_store_fn *use)
{
    struct object_options options = backends_object_options(&o->backends);
    struct object_store *store;
    struct error error = {0};
    int status;

    if (object_open(url, &options, &store, &error) != T4_OK)
        return complain(v, &error, EXIT_FAILED);
    status =
        given_store_refuse_fleet(store, &error) == T4_OK &&
                backends_prepare_store(&o->backends, &options, &store, &error) == T4_OK
            ? use(v, o, store)
            : complain(v, &error, EXIT_FAILED);
    object_close(store);
    return status;
}

int
given_store_find(const struct invocation *v, bool only_reads, struct run_options *o,
                 struct buffer *url)
{
    struct error error = {0};
    t4_status status = read_settings(v, NULL, o, &error);
    const char *found = NULL;

    if (status == T4_OK && o->backends.place.object_store != NULL)
        buffer_printf(url, "%s%c", o->backends.place.object_store, '\0');
    else if (status == T4_OK &&
             (status = endpoints_find_store(v, o, only_reads, url, &error)) == T4_OK)
        found = (const char *)url->data;
    if (status == T4_OK) { /* only now do we know which plugins get settings */
        bool is_built_in = found != NULL && name_matches("file://*/store", found);

        run_options_free(o);
        status = given_settings(v, is_built_in ? NULL : found, o, &error);
    }
    return status == T4_OK
               ? EXIT_OK
               : complain(v, &error, status == T4_E_IO ? EXIT_FAILED : EXIT_USAGE);
}

int
use_given_store(const struct invocation *v, bool only_reads, use_store_fn *use)
{
    struct run_options options;
    struct buffer url = {0};
    int result = given_store_find(v, only_reads, &options, &url);

    if (result == EXIT_OK)
        result = use_store_at(v, &options, (const char *)url.data, use);
    run_options_free(&options);
    buffer_free(&url);
    return result;
}

/* Errors never quote a value, which may be a secret (I14). */
t4_status
given_second_store(const struct invocation *v, const struct run_options *o,
                   const char *flag, const struct text_list *own, const char *url,
                   struct object_options *out, struct error *error)
{
    const struct backends_options *first = &o->backends;
    struct plugin_setting *all =
        pool_alloc(v->pool, (own->n + first->n_store_settings + 1) * sizeof *all);
    size_t n_own = 0;

    for (size_t i = 0; i < own->n; i++) {
        const char *text = own->text[i];
        size_t n = strlen(text) + 1, dot = strcspn(text, ".="),
               equals = strcspn(text, "=");
        char *copy = memcpy(pool_alloc(v->pool, n), text, n);

        if (text[equals] == '\0' || text[dot] != '.') {
            error_set(error, T4_E_INVALID, "--%s: not of the form PLUGIN.NAME=VALUE",
                      flag);
            return error_hint(error, "for example: --%s=s3.region=eu-west-1", flag);
        }
        /* The servers' variable describes their --backup-store, which need not be this store. */
        if (!object_url_names(url, text, dot) && name_matches("backup*", flag) &&
            !flag_typed(v, flag)) {
            command_warn(v,
                         "ignoring %.*s in T4_BACKUP_PLUGIN_OPTION, because %.*s does "
                         "not use that plugin",
                         (int)(equals < 64 ? equals : 64), text, (int)strcspn(url, "?"),
                         url);
            continue;
        }
        if (!object_url_names(url, text, dot)) {
            error_set(error, T4_E_INVALID, "--%s: %.*s does not use plugin %.*s", flag,
                      (int)strcspn(url, "?"), url, (int)(dot < 64 ? dot : 64), text);
            return error_hint(error, "use --plugin-option for the %s's settings",
                              name_matches("backup*", flag) ? "fleet" : "source");
        }
        copy[equals] = '\0';
        all[n_own++] = (struct plugin_setting){copy, copy + equals + 1};
    }
    *out = backends_second_options(first, all, n_own);
    return T4_OK;
}

/* Strips wrappers such as "fault+" from a URL. */
static const char *
inner(const char *url)
{
    const char *end = strstr(url, "://"), *p = url;

    while (end != NULL && (p = memchr(url, '+', (size_t)(end - url))) != NULL)
        url = p + 1;
    return url;
}

bool
stores_overlap(const char *a, const char *b)
{
    const char *x = inner(a), *y = inner(b), *longer = strlen(x) > strlen(y) ? x : y;
    size_t n = strlen(longer == x ? y : x);

    return n > 0 && strncmp(x, y, n) == 0 &&
           (longer[n] == '\0' || longer[n] == '/' || longer[n - 1] == '/');
}

void
warn_of_catalog_copy(const struct invocation *v, const char *source)
{
    if (source != NULL &&
        name_matches("*/" FLEET_CATALOG " */" FLEET_CATALOG "/", source))
        command_warn(
            v, "a copy of a fleet's catalog has the names and settings of its databases, "
               "but none of their data; t4 backup save copies the whole fleet");
}

bool
given_place_is_new(const char *place)
{
    const char *scheme = strstr(place, "file://");
    char *path;
    bool is_new;

    if (scheme == NULL && strstr(place, "://") != NULL)
        return false;
    path = mem_strdup(scheme != NULL ? scheme + strlen("file://") : place);
    if (scheme != NULL)
        path[strcspn(path, "?")] = '\0';
    /* Without a folder above it that we may write to, opening it only fails. */
    is_new = access(path, F_OK) != 0 && access(dirname(path), W_OK) == 0;
    mem_free(path);
    return is_new;
}
