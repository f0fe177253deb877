/*
 * select.c - points a store at the branch that the settings name.
 *
 * With --branch-prefix and --branch-checkpoint, the store's own prefix only stands for the
 * branch.  An object `alias` on each side names the other.  So a start that forgets the
 * flags cannot create an empty database, and two prefixes cannot share one branch.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "data/branch/branch_int.h"

/* Replaces the prefix of a URL.  For a directory, a relative prefix names a sibling. */
static void
source_url(const char *url, const char *prefix, struct buffer *out)
{
    const char *bucket = strstr(url, "://") + 3, *query = url + strcspn(url, "?");
    const char *end = bucket + strcspn(bucket, "/?");

    /* In az://account/container/prefix, the bucket's name has two parts. */
    if (object_url_names(url, "azure", strlen("azure")) && *end == '/')
        end += 1 + strcspn(end + 1, "/?");
    if (end == bucket && prefix[0] != '/')
        for (const char *p = bucket; p + 1 < query; p++)
            if (*p == '/')
                end = p;
    buffer_append(out, url, (size_t)(end - url));
    buffer_append_u8(out, '/');
    buffer_append_slice(out, slice_str(prefix + (prefix[0] == '/')));
    while (out->data[out->len - 1] == '/')
        out->len--;
    buffer_append(out, query, strlen(query) + 1);
}

static t4_status
note_foreign(void *is_used, struct t4_slice key, const struct t4_object_info *info)
{
    (void)info;
    *(bool *)is_used |= !slice_equal(key, slice_str(ALIAS_KEY)) &&
                        !slice_has_prefix(key, slice_str(PROBE_PREFIX));
    return T4_OK;
}

static t4_status
link_alias(struct database *own, struct database *branch, struct error *error)
{
    const char *own_url = object_url(own->store);
    struct buffer lock = {0};
    bool is_used = false;
    t4_status status = objectlog_list(own->log, "", "", note_foreign, &is_used, error);

    if (status == T4_OK && !is_used) { /* the listing may be short */
        status = objectlog_fetch(own->log, LOCK_KEY, OBJECT_TEXT_MAX, &lock, error);
        is_used = status == T4_OK;
        status = status == T4_E_NOTFOUND ? T4_OK : status;
        buffer_free(&lock);
    }
    if (status == T4_OK && is_used) {
        error_set(error, T4_E_INVALID, "%s is not empty, so it cannot stand for a branch",
                  own_url);
        return error_hint(error, "use an empty prefix, or start with --branch");
    }
    if (status == T4_OK)
        status = objectlog_create(branch->log, ALIAS_KEY, slice_str(own_url), error);
    if (status == T4_E_EXISTS) {
        error_set(error, T4_E_INVALID, "another prefix already stands for the branch %s",
                  branch->name);
        return error_hint(error, "fork once for each prefix");
    }
    /* The prefix may have stood for an earlier branch, which keeps its name and data. */
    return status == T4_OK
               ? objectlog_replace(own->log, ALIAS_KEY,
                                   slice_str(object_url(branch->store)), error)
               : status;
}

static t4_status
select_by_checkpoint(const struct place_settings *place,
                     const struct object_options *options, struct object_store **store,
                     struct error *error)
{
    struct branch_options here = {.env = options->env, .store = *store}, there = here;
    struct database own = {0}, branch = {0};
    struct branch_folder folder;
    struct buffer url = {0};
    t4_status status;

    if (!branch_folder_parse(slice_str(place->branch_checkpoint), &folder)) {
        error_set(error, T4_E_INVALID, "--branch-checkpoint does not name a branch");
        return error_hint(error, "use the key that t4 branch fork --branch-id printed");
    }
    source_url(place->object_store, place->branch_prefix, &url);
    status = object_open((const char *)url.data, options, &there.store, error);
    buffer_free(&url);
    if (status != T4_OK)
        return status;
    object_enter(there.store, folder);
    status = database_self(&there, &branch, error);
    if (status == T4_OK)
        status = database_self(&here, &own, error);
    if (status == T4_OK)
        status = link_alias(&own, &branch, error);
    database_close(&branch);
    database_close(&own);
    object_close(*store);
    *store = there.store;
    return status;
}

t4_status
branch_select(const struct place_settings *place, const struct object_options *options,
              struct object_store **store, struct error *error)
{
    struct branch_options o = {.env = options->env, .store = *store};
    struct database d = {0};
    t4_status status;

    if (place->branch_checkpoint != NULL)
        return select_by_checkpoint(place, options, store, error);
    if (place->branch == NULL)
        return T4_OK;
    status = database_find(&o, place->branch, &d, error);
    if (status == T4_OK)
        object_enter(*store, object_folder(d.store));
    database_close(&d);
    return status;
}
