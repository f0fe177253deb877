/*
 * open.c - opens the chain of object stores that a URL names: schemes, plugins, settings.
 *
 * "fault+file:///x" has two layers.  The scheme of each layer is the name of its role
 * and, except for the two in `bundled`, of its plugin.  Layers are loaded and opened from
 * the inside out, so that a wrapper finds its inner store ready; they are closed in the
 * opposite order.  A plugin may be older or newer than the server, so its table is copied
 * into one of our own size.  Members that the plugin lacks are NULL there, and the open
 * fails and names them.
 *
 * Entry points: object_open(), object_dry_open(), object_close().  Runs on: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <string.h>

#include "base/env/env.h"
#include "base/memory.h"
#include "base/slice.h"
#include "plugin/object/dry_open.h"
#include "plugin/object/object_int.h"

#define MAX_URL 4096
#define MAX_SETTINGS 256

static const struct {
    const char *scheme, *plugin;
} bundled[] = {{"file", "dir"}, {"gs", "gcs"}, {"az", "azure"}};

static const char *
plugin_of(const char *scheme)
{
    for (size_t i = 0; i < sizeof bundled / sizeof bundled[0]; i++)
        if (strcmp(bundled[i].scheme, scheme) == 0)
            return bundled[i].plugin;
    return scheme;
}

/* --- the URL ------------------------------------------------------------------------ */

static t4_status
refuse_url(struct error *error, const char *why)
{
    error_set(error, T4_E_INVALID, "the object store's URL %s", why);
    error_hint(error,
               "write it as file:///path, s3://bucket/prefix, gs://bucket/prefix or "
               "az://account/container/prefix");
    return T4_E_INVALID;
}

bool
object_url_has_user(const char *url)
{
    const char *host = strstr(url, "://"), *after;

    if (host == NULL)
        return false;
    host += strlen("://");
    if (memchr(host, '@', strcspn(host, "/")) != NULL)
        return true;
    /* A password may contain a slash.  After a port or an IPv6 address, '@' is in the prefix. */
    after = host + strcspn(host, ":/?[");
    return *after == ':' && strchr(after, '@') != NULL &&
           strchr("/?", after[1 + strspn(after + 1, "0123456789")]) == NULL;
}

/*
 * Reads the schemes.  A URL with secrets is refused, not just hidden in messages: it
 * would already be visible in lists of processes.
 */
t4_status
open_read_url(struct object_store *s, const char *url, struct error *error)
{
    const char *rest = strstr(url, "://"), *p = url;

    if (strlen(url) > MAX_URL)
        return refuse_url(error, "is longer than 4096 bytes");
    if (rest == NULL)
        return refuse_url(error, "has no \"://\"");
    for (const char *c = rest; *c != '\0'; c++)
        if ((unsigned char)*c < 0x20 || *c == 0x7f)
            return refuse_url(error, "has a control character");
    if (object_url_has_user(url))
        return refuse_url(error, "contains a user or a password; pass credentials in the "
                                 "plugin's settings or the environment");
    while (p < rest) {
        size_t n = strcspn(p, "+:");
        struct layer *l = &s->layers[s->n_layers];

        if (s->n_layers == OBJECT_MAX_LAYERS)
            return refuse_url(error, "has more than 8 schemes");
        if (n == 0 || n >= sizeof l->scheme || p + n > rest ||
            strspn(p, "abcdefghijklmnopqrstuvwxyz0123456789_") < n)
            return refuse_url(error,
                              "must begin with schemes of a-z, 0-9 and _, joined by +");
        memcpy(l->scheme, p, n);
        s->n_layers++;
        p += n;
        if (p == rest)
            break;
        if (*p != '+' || ++p == rest)
            return refuse_url(error, "has something other than a scheme before \"://\"");
    }
    return s->n_layers > 0 ? T4_OK : refuse_url(error, "has no scheme");
}

bool
object_url_names(const char *url, const char *plugin, size_t n)
{
    const char *end = strstr(url, "://"), *known;
    char scheme[33];
    size_t length;

    for (const char *p = url; end != NULL && p < end; p += length + 1) {
        length = strcspn(p, "+:");
        snprintf(scheme, sizeof scheme, "%.*s", (int)length, p);
        known = plugin_of(scheme);
        if (strlen(known) == n && memcmp(known, plugin, n) == 0)
            return true;
    }
    return false;
}

/* --- one layer ---------------------------------------------------------------------- */

/* Picks the settings of one plugin, and removes the plugin's name from theirs. */
static t4_status
pick_settings(const struct object_options *o, const char *plugin,
              struct plugin_setting *out, size_t *n, struct error *error)
{
    size_t length = strlen(plugin);

    *n = 0;
    for (size_t i = 0; i < o->n_settings; i++) {
        const struct plugin_setting *s = &o->settings[i];

        if (strchr(s->name, '.') == NULL) {
            error_set(error, T4_E_INVALID, "setting \"%.64s\" names no plugin", s->name);
            error_hint(error, "write it as PLUGIN.NAME, such as s3.region");
            return T4_E_INVALID;
        }
        if (strncmp(s->name, plugin, length) != 0 || s->name[length] != '.')
            continue;
        if (*n == MAX_SETTINGS)
            return error_set(error, T4_E_INVALID,
                             "plugin \"%s\" has more than %d settings", plugin,
                             MAX_SETTINGS);
        out[(*n)++] = (struct plugin_setting){s->name + length + 1, s->value};
    }
    return T4_OK;
}

/*
 * A folder with your own plugins does not have to contain the bundled ones: plugins that
 * are not there are searched for in the default folder.
 */
static t4_status
load_plugin(struct layer *l, const struct object_options *o, struct error *error)
{
    struct plugin_setting settings[MAX_SETTINGS];
    const char *name = plugin_of(l->scheme);
    size_t n;
    t4_status st = pick_settings(o, name, settings, &n, error);

    if (st != T4_OK)
        return st;
    st = plugin_search(o->plugin_dir, name, settings, n, &l->plugin, error);
    if (st == T4_E_NOTFOUND)
        error_wrap(error, "there is no plugin for %s://", l->scheme);
    if (st == T4_E_NOTFOUND && strncmp(name, "http", 4) == 0)
        error_hint(
            error,
            "write s3://bucket/prefix, and give the service's address to --s3-endpoint");
    return st;
}

static t4_status
incomplete(const struct layer *l, const char *member, struct error *error)
{
    error_set(error, T4_E_INVALID,
              "object store \"%s\": its table lacks the function \"%s\"", l->scheme,
              member);
    error_hint(error,
               "the plugin is faulty or incomplete: build it against this server's "
               "t4_plugin.h");
    return T4_E_INVALID;
}

static t4_status
adopt(struct layer *l, bool innermost, struct error *error)
{
    t4_status st =
        plugin_role(l->plugin, T4_ROLE_OBJECT, l->scheme, &l->ops, sizeof l->ops, error);
    bool wraps = (l->ops.caps & T4_OBJECT_WRAPS) != 0;

    if (st != T4_OK)
        return st;
#define REQUIRE(m)                                                                       \
    if (l->ops.m == NULL)                                                                \
    return incomplete(l, #m, error)
    REQUIRE(open);
    REQUIRE(close);
    REQUIRE(put);
    REQUIRE(get);
    REQUIRE(remove);
    REQUIRE(head);
    REQUIRE(list);
#undef REQUIRE
    if (wraps && innermost) {
        error_set(error, T4_E_INVALID,
                  "object store \"%s\" only works on top of another one", l->scheme);
        error_hint(error, "use %s+URL, such as %s+file:///path", l->scheme, l->scheme);
        return T4_E_INVALID;
    }
    if (!wraps && !innermost) {
        error_set(error, T4_E_INVALID, "object store \"%s\" cannot wrap another one",
                  l->scheme);
        error_hint(error, "remove either the scheme itself or what follows its +");
        return T4_E_INVALID;
    }
    return T4_OK;
}

t4_status
open_plugin(struct layer *l, const struct object_options *o, bool innermost,
            struct error *error)
{
    t4_status st = load_plugin(l, o, error);

    return st == T4_OK ? adopt(l, innermost, error) : st;
}

t4_status
open_handle(struct layer *l, const struct layer *inner, const char *url,
            const int32_t *cancelled, struct error *error)
{
    struct t4_store_open arguments = {.size = sizeof arguments, .url = slice_str(url)};
    struct t4_call call = {.error = error, .cancelled = cancelled};
    struct error own = {0};
    t4_status st;

    if (inner != NULL) {
        arguments.inner_ops = &inner->ops;
        arguments.inner = inner->handle;
    }
    /* A plugin may always write a report, even if the caller does not want one. */
    if (call.error == NULL)
        call.error = &own;
    error_clear(call.error);
    call.deadline_ns = posix_now_ns() + OBJECT_DEFAULT_TIMEOUT_NS;
    st = l->ops.open(plugin_state(l->plugin), &call, &arguments, &l->handle);
    if (st > T4_OK || st < T4_E_IO || (st == T4_OK && l->handle == NULL))
        st = error_set(call.error, T4_E_INTERNAL, "open() returned %s",
                       st == T4_OK ? "OK but no handle" : "an unknown status");
    if (st != T4_OK) {
        l->handle = NULL;
        if (call.error->message[0] == '\0')
            error_set(call.error, st, "%s", status_text(st));
        call.error->status = st;
        error_wrap(call.error, "cannot open");
        object_blame(call.error, l->scheme);
    }
    return st;
}

/* --- the chain ---------------------------------------------------------------------- */

struct object_store *
object_new(struct env *env)
{
    struct object_store *s = mem_zalloc(sizeof *s);

    s->env = env;
    s->owner = s;
    s->cancel = &s->cancelled;
    s->database = &s->own_database;
    s->own_database.since_ns = env != NULL ? env_now_ns(env) : 0;
    s->traits = &s->own_traits;
    ahead_init(&s->ahead);
    mutex_init(&s->ancestry_lock);
    return s;
}

t4_status
object_open(const char *url, const struct object_options *options,
            struct object_store **out, struct error *error)
{
    struct object_store *s = object_new(options->env);
    struct branch_folder folder;
    char main_url[MAX_URL + 1];
    t4_status st;

    *out = NULL;
    s->caps = T4_OBJECT_IF_ABSENT | T4_OBJECT_IF_MATCH;
    st = open_read_url(s, url, error);
    if (st != T4_OK)
        goto fail_store;
    s->url = mem_strdup(url);
    s->url[strcspn(url, "?")] = '\0'; /* parameters for the plugin may be secret */
    s->query = mem_strdup(url + strlen(s->url));
    /* The plugins open main's prefix, because a branch also reads its ancestors' files. */
    snprintf(main_url, sizeof main_url, "%.*s%s", (int)view_split_url(url, &folder), url,
             url + strlen(s->url));
    object_enter(s, folder);
    for (size_t i = s->n_layers; i-- > 0;) {
        const struct layer *inner = i + 1 < s->n_layers ? &s->layers[i + 1] : NULL;
        const char *inner_url = main_url;

        /*
         * A wrapper gets the URL from its inner layer's scheme on; the innermost gets its
         * own.
         */
        for (size_t skip = inner == NULL ? i : i + 1; skip > 0; skip--)
            inner_url = strchr(inner_url, '+') + 1;
        st = open_plugin(&s->layers[i], options, inner == NULL, error);
        if (st == T4_OK)
            st = open_handle(&s->layers[i], inner, inner_url, s->cancel, error);
        if (st != T4_OK)
            goto fail_store;
        s->caps &= s->layers[i].ops.caps;
    }
    s->link = parent_link_new(options);
    *out = s;
    return T4_OK;

fail_store:
    object_close(s);
    return st;
}

/* The plugin "dir" cannot be asked, because it creates and tidies its folder when it opens. */
static t4_status
check_folder_url(const char *url, struct error *error)
{
    const char *path = url + strlen("file://");

    if (path[0] != '/' && strncmp(path, "localhost/", strlen("localhost/")) != 0)
        return refuse_url(error, "has a relative path");
    return strpbrk(path, "?#") != NULL ? refuse_url(error, "has a ? or a # in its path")
                                       : T4_OK;
}

t4_status
object_dry_open(const char *url, const struct object_options *options,
                struct error *error)
{
    struct object_store *s = object_new(options->env);
    t4_status st = open_read_url(s, url, error);
    bool runs_command = false;

    for (size_t i = 0; i < options->n_settings; i++)
        runs_command |= strcmp(options->settings[i].name, "seal.key_command") == 0;
    for (size_t i = 0; st == T4_OK && i < s->n_layers; i++) {
        struct layer *l = &s->layers[i];
        bool is_innermost = i + 1 == s->n_layers;

        if (!runs_command || strcmp(l->scheme, "seal") != 0)
            st = open_plugin(l, options, is_innermost, error);
        if (!is_innermost)
            url += strlen(l->scheme) + 1;
        else if (st == T4_OK && strcmp(l->scheme, "file") == 0)
            st = check_folder_url(url, error);
        else if (st == T4_OK &&
                 (strcmp(l->scheme, "s3") == 0 || plugin_of(l->scheme) != l->scheme))
            st = open_handle(l, NULL, url, s->cancel,
                             error); /* these connect only later */
    }
    object_close(s);
    return st;
}

size_t
object_close(struct object_store *s)
{
    size_t left = 0;

    if (s == NULL)
        return 0;
    ahead_free(s);
    if (s->detour.handle != NULL)
        s->detour.ops.close(s->detour.handle);
    left = object_close(s->successor) + parent_link_free(s->link);
    guest_free_host(s->guests);
    ancestry_free(&s->ancestry);
    mutex_destroy(&s->ancestry_lock);
    if (s->owner != s)
        s->n_layers = 0;
    for (size_t i = 0; i < s->n_layers; i++)
        if (s->layers[i].handle != NULL)
            s->layers[i].ops.close(s->layers[i].handle);
    for (size_t i = 0; i < s->n_layers; i++)
        if (!s->layers[i].is_borrowed)
            left += plugin_unload(s->layers[i].plugin);
    mem_free(s->query);
    mem_free(s->url);
    mem_free(s);
    return left;
}
