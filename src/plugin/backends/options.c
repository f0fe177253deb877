/*
 * options.c - makes the options for the storage engine and the object store from the settings.
 *
 * --s3-bucket and --s3-prefix are another way to write s3://bucket/prefix.  The same goes for
 * --gcs-bucket, --gcs-prefix and gs://bucket/prefix.  The other --s3-* and --gcs-* become
 * settings of the plugin of that name.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <string.h>

#include "base/memory.h"
#include "base/parse.h"
#include "plugin/backends/backends.h"
#include "plugin/object/seal.h"

#define MAX_URL 1000 /* the lock and the directory's memory have room for this */
#define BUILT_IN "file:///"

bool
backends_is_url(const char *text)
{
    return strstr(text, "://") != NULL && strlen(text) <= MAX_URL;
}

/* Makes a URL from a bucket and a prefix, if they are set. */
static const char *
make_url(struct backends_options *o, const char *scheme, const char *bucket,
         const char *prefix)
{
    size_t size;

    if (bucket == NULL)
        return prefix == NULL
                   ? NULL
                   : "has no effect without the bucket's flag; with --object-store the "
                     "prefix is part of the URL";
    if (o->place.object_store != NULL)
        return "names a second store, but there is an --object-store already: use one of "
               "them";
    size = strlen(scheme) + strlen(bucket) + (prefix != NULL ? strlen(prefix) : 0) + 5;
    o->url = mem_alloc(size);
    snprintf(o->url, size, "%s://%s%s%s", scheme, bucket,
             prefix != NULL && prefix[0] != '/' ? "/" : "", prefix != NULL ? prefix : "");
    /* A prefix may end with a slash, but keys must not get a second one after it. */
    for (size_t n = strlen(o->url); o->url[n - 1] == '/'; n--)
        o->url[n - 1] = '\0';
    o->place.object_store = o->url;
    return NULL;
}

/*
 * Keys imply seal+, so that a store is never left unencrypted by mistake.  A command with
 * two stores cannot know which one is meant.
 */
static const char *
apply_seal(struct backends_options *o)
{
    const char *url = o->place.object_store;
    char sealed[MAX_URL + 8];

    if (seal_covers(url))
        return NULL;
    if (o->other_store != NULL)
        return seal_covers(o->other_store)
                   ? NULL
                   : "needs seal+ before the URL of each sealed store in this command";
    if (url == NULL)
        return o->for_command
                   ? NULL
                   : "needs --object-store: the built-in store is not encrypted";
    snprintf(sealed, sizeof sealed, "seal+%s", url);
    mem_free(o->url);
    o->place.object_store = o->url = mem_strdup(sealed);
    return NULL;
}

static void
append(struct plugin_setting **settings, size_t *n, const char *name, const char *value)
{
    *settings = mem_realloc(*settings, (*n + 1) * sizeof **settings);
    (*settings)[(*n)++] = (struct plugin_setting){name, value};
}

bool
backends_options_add(struct backends_options *o, const char *name, const char *value)
{
    const char *dot = strchr(name, '.'), *engine = o->place.storage_engine;
    const char *url = o->place.object_store != NULL ? o->place.object_store : BUILT_IN;
    size_t n = dot != NULL ? (size_t)(dot - name) : 0;
    bool is_store =
        n > 0 && (object_url_names(url, name, n) ||
                  (o->next_store != NULL && object_url_names(o->next_store, name, n)) ||
                  (o->other_site != NULL && object_url_names(o->other_site, name, n)) ||
                  (o->other_store != NULL && object_url_names(o->other_store, name, n)));
    bool is_engine = n > 0 && strcmp(engine, "memory") != 0 && strlen(engine) == n &&
                     memcmp(engine, name, n) == 0;
    bool is_auth = n > 0 && value_list_has(o->auth_plugin, slice_of(name, n));
    const char *formats = o->place.value_formats;
    bool is_format = n > 0 && value_list_has(formats != NULL ? formats : FORMATS_DEFAULT,
                                             slice_of(name, n));

    if (is_store)
        append(&o->store_settings, &o->n_store_settings, name, value);
    if (is_engine)
        append(&o->engine_settings, &o->n_engine_settings, dot + 1, value);
    if (is_auth)
        append(&o->auth_settings, &o->n_auth_settings, name, value);
    if (is_format)
        append(&o->format_settings, &o->n_format_settings, name, value);
    return is_store || is_engine || is_auth || is_format;
}

/* A provider's settings stay even if no URL uses them: the store may name another site. */
static void
add_services(struct backends_options *o, const struct settings *s)
{
    const struct plugin_setting given[] = {
        {"s3.endpoint", s->s3.endpoint},
        {"s3.region", s->s3.region},
        {"s3.profile", s->s3.profile},
        {"s3.access_key_id", s->s3.access_key_id},
        {"s3.secret_access_key", s->s3.secret_access_key},
        {"s3.session_token", s->s3.session_token},
        {"s3.ca_bundle", s->s3.ca_bundle},
        {"gcs.credentials_file", s->gcs.credentials_file},
        {"gcs.endpoint", s->gcs.endpoint},
        {"seal.key_file", s->seal.key_file},
        {"seal.key_env", s->seal.key_env},
        {"seal.key_command", s->seal.key_command},
        /* With --elections=majority, the command may need the cluster that is starting. */
        {"seal.background",
         s->peers.listen != NULL && s->peers.elections != 0 ? "true" : NULL},
        {"rbac.bcrypt_cost", s->auth.bcrypt_cost},
    };

    for (size_t i = 0; i < sizeof given / sizeof given[0]; i++)
        if (given[i].value != NULL &&
            !backends_options_add(o, given[i].name, given[i].value) &&
            value_list_has("s3,gcs",
                           slice_of(given[i].name, strcspn(given[i].name, "."))))
            append(&o->store_settings, &o->n_store_settings, given[i].name,
                   given[i].value);
}

const char *
backends_options_make(const struct settings *s, struct backends_options *out,
                      const char **name)
{
    const char *why;

    out->place = s->place;
    out->next_store = s->next.store;
    out->other_site = s->standby.source;
    out->auth_plugin = s->auth.plugin != NULL ? s->auth.plugin : "rbac";
    why = make_url(out, "s3", s->s3.bucket, s->s3.prefix);
    *name = s->s3.bucket != NULL ? "s3-bucket" : "s3-prefix";
    if (why != NULL)
        return why;
    why = make_url(out, "gs", s->gcs.bucket, s->gcs.prefix);
    *name = s->gcs.bucket != NULL ? "gcs-bucket" : "gcs-prefix";
    if (why != NULL)
        return why;
    *name = s->seal.key_file != NULL      ? "object-store-encryption-key-file"
            : s->seal.key_env != NULL     ? "object-store-encryption-key-env"
            : s->seal.key_command != NULL ? "object-store-encryption-key-command"
                                          : NULL;
    if (*name != NULL && (why = apply_seal(out)) != NULL)
        return why;
    *name = "object-store";
    if (out->place.object_store != NULL && !backends_is_url(out->place.object_store))
        return "is not a URL of at most 1000 bytes";
    *name = s->place.branch_prefix != NULL ? "branch-prefix" : "branch-checkpoint";
    if ((s->place.branch_prefix == NULL) != (s->place.branch_checkpoint == NULL))
        return "is not enough: give both --branch-prefix and --branch-checkpoint";
    if (s->place.branch_prefix != NULL &&
        (s->place.branch != NULL || out->place.object_store == NULL))
        return "needs an object store, and cannot be combined with --branch";
    *name = "parent-store";
    if (s->place.parent_store != NULL && (!backends_is_url(s->place.parent_store) ||
                                          object_url_is_branch(s->place.parent_store)))
        return "is not the URL of a whole store";
    add_services(out, s);
    return NULL;
}

struct object_options
backends_object_options(const struct backends_options *o)
{
    return (struct object_options){.env = env_posix(),
                                   .plugin_dir = o->place.plugin_dir,
                                   .settings = o->store_settings,
                                   .n_settings = o->n_store_settings,
                                   .parent_url = o->place.parent_store,
                                   .parent = o->parent};
}

struct object_options
backends_second_options(const struct backends_options *first, struct plugin_setting *all,
                        size_t n)
{
    struct object_options o = backends_object_options(first);

    o.settings = all;
    o.n_settings = n;
    for (size_t i = 0; i < first->n_store_settings; i++) {
        const char *name = first->store_settings[i].name;
        size_t compared = strcspn(name, ".");
        bool is_replaced = false;

        /* Flags such as --s3-access-key-id can then only be meant for the other site. */
        if (first->other_site != NULL && first->place.object_store != NULL &&
            !object_url_names(first->place.object_store, name, compared))
            compared = strlen(name);
        for (size_t k = 0; k < n; k++)
            is_replaced |= strncmp(all[k].name, name, compared + 1) == 0;
        if (!is_replaced)
            all[o.n_settings++] = first->store_settings[i];
    }
    return o;
}

void
backends_options_free(struct backends_options *o)
{
    mem_free(o->engine_settings);
    mem_free(o->store_settings);
    mem_free(o->auth_settings);
    mem_free(o->format_settings);
    mem_free(o->url);
    *o = (struct backends_options){0};
}
