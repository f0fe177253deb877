/*
 * select.c - points a store at the branch that the settings name.
 *
 * With --branch-prefix and --branch-checkpoint, a new prefix becomes an outside branch.  If the
 * branch has to stay in its parent's store, the prefix only stands for it.  An object `alias` on
 * each side then names the other.  So a start that forgets the flags cannot create an empty
 * database, and two prefixes cannot share one branch.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/log.h"
#include "data/branch/branch_int.h"
#include "data/branch/outside.h"
#include "plugin/object/parent.h"

/* Replaces the prefix of a URL.  For a directory, a relative prefix names a sibling. */
static void
source_url(const char *url, const char *prefix, struct buffer *out)
{
    const char *bucket = strstr(url, "://") + 3, *query = url + strcspn(url, "?");
    const char *end = bucket + strcspn(bucket, "/?");

    if (strstr(prefix, "://") != NULL) {
        buffer_append(out, prefix, strlen(prefix) + 1);
        return;
    }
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
note_foreign(void *is_used, struct t4_slice key, const struct t4_object_info *)
{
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
select_by_alias(const char *url, struct branch_folder folder,
                const struct object_options *options, struct object_store **store,
                struct error *error)
{
    struct branch_options here = {.env = options->env, .store = *store}, there = here;
    struct database own = {0}, branch = {0}, listed = {0};
    t4_status status = object_open(url, options, &there.store, error);

    if (status != T4_OK)
        return status;
    object_enter(there.store, folder);
    status = database_self(&there, &branch, error);
    if (status == T4_OK) { /* only the parent's registry knows where the branch lives */
        struct database parent = {0};
        struct branch_line line;

        status = database_find_pair(&there, branch.name, &parent, &line, &listed, error);
        database_close(&parent);
    }
    if (status == T4_OK)
        status = database_check_inside(&listed, error);
    if (status == T4_OK)
        status = database_self(&here, &own, error);
    if (status == T4_OK)
        status = link_alias(&own, &branch, error);
    database_close(&listed);
    database_close(&branch);
    database_close(&own);
    object_close(*store);
    *store = there.store;
    return status;
}

enum prefix_use { PREFIX_NEW, PREFIX_ALIAS, PREFIX_OUTSIDE };

/* A branch that has begun does not need its parent to start.  It may have been detached. */
static t4_status
find_use(const struct branch_options *o, struct branch_folder folder,
         enum prefix_use *use, struct error *error)
{
    struct cluster_object cluster;
    struct buffer text = {0};
    struct database own;
    t4_status status;

    database_at(o, object_folder(o->store), &own);
    status = objectlog_fetch(own.log, CLUSTER_KEY, OBJECT_TEXT_MAX, &text, error);
    if (status == T4_OK && cluster_decode(buffer_slice(&text), &cluster) == T4_OK &&
        cluster.lineage == folder.id) {
        *use = PREFIX_OUTSIDE;
    } else if (status == T4_OK || status == T4_E_NOTFOUND) {
        status = objectlog_fetch(own.log, ALIAS_KEY, LOCATION_BYTES, &text, error);
        *use = status == T4_OK ? PREFIX_ALIAS : PREFIX_NEW;
    }
    buffer_free(&text);
    database_close(&own);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

static t4_status
begin_outside(const struct branch_options *o, const char *url,
              struct branch_folder folder, enum prefix_use *use, struct error *error)
{
    t4_status status = outside_begin(o, url, folder, error);

    *use = status == T4_E_UNSUPPORTED ? PREFIX_ALIAS : PREFIX_OUTSIDE;
    if (status == T4_E_UNSUPPORTED)
        LOG_WARN("this branch writes below its parent's prefix", "reason", error->message,
                 NULL);
    else if (status == T4_OK)
        LOG_WARN(
            "this branch lives in its own prefix, so its parent's standby and backups "
            "do not cover it",
            "store", object_url(o->store), "hint",
            "back it up like any database; to keep a branch below its parent's prefix, "
            "serve it with --branch instead",
            NULL);
    return status == T4_E_UNSUPPORTED ? T4_OK : status;
}

static t4_status
select_by_checkpoint(const struct place_settings *place,
                     const struct object_options *options, struct object_store **store,
                     struct error *error)
{
    const struct branch_options o = {.env = options->env, .store = *store};
    enum prefix_use use = PREFIX_ALIAS;
    struct branch_folder folder;
    struct buffer url = {0};
    t4_status status = T4_OK;

    if (!branch_folder_parse(slice_str(place->branch_checkpoint), &folder)) {
        error_set(error, T4_E_INVALID, "--branch-checkpoint does not name a branch");
        return error_hint(error, "use the key that t4 branch fork --branch-id printed");
    }
    source_url(place->object_store, place->branch_prefix, &url);
    if (object_folder(*store).id == 0)
        status = find_use(&o, folder, &use, error);
    if (status == T4_OK && use == PREFIX_NEW)
        status = begin_outside(&o, (const char *)url.data, folder, &use, error);
    if (status == T4_OK && use == PREFIX_ALIAS)
        status = select_by_alias((const char *)url.data, folder, options, store, error);
    else if (status == T4_OK) /* so that its server can say what it is */
        status =
            object_find_parent(*store, NULL, &(const struct object_parent *){0}, error);
    buffer_free(&url);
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
        status = database_check_inside(&d, error);
    if (status == T4_OK)
        object_enter(*store, object_folder(d.store));
    database_close(&d);
    return status;
}
