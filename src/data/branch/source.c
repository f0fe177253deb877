/*
 * source.c - see source.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/branch/source.h"

#include "data/branch/branch_int.h"
#include "data/history/history.h"

/* The line of a two-step fork is ordinary.  Merges could not tell its two halves apart. */
static t4_status
check_unwritten(struct database *d, const struct branch_line *line, struct error *error)
{
    struct history_point newest;
    t4_status status = database_read(d, error);

    if (status == T4_OK)
        status =
            history_find(&(struct history_options){.env = d->options->env, .log = d->log},
                         &(struct history_moment){0}, &newest, error);
    if (status != T4_OK || newest.revision == line->revision)
        return status;
    error_set(error, T4_E_PRECONDITION, "the branch %s has writes in its parent's store",
              d->name);
    return error_hint(error, "to use those, leave out --from");
}

static t4_status
find_registered(const struct branch_options *o, const char *name,
                struct object_store **out, struct error *error)
{
    struct database parent = {0}, d = {0};
    struct branch_line line;
    t4_status status = database_find_pair(o, name, &parent, &line, &d, error);

    if (status == T4_OK && !branch_is_ready(&line))
        status = branch_missing(name, error);
    if (status == T4_OK && !line.is_outside)
        status = check_unwritten(&d, &line, error);
    if (status == T4_OK)
        *out = object_view(d.store, object_folder(d.store));
    database_close(&d);
    database_close(&parent);
    return status;
}

/* Opening a directory as a store would create it, and delete its temporary files. */
static bool
is_foreign_directory(struct env *env, const char *url)
{
    struct buffer path = {0};
    struct env_stat st;
    t4_status status;

    if (!object_url_names(url, "dir", strlen("dir")) || strchr(url, '?') != NULL)
        return false;
    buffer_printf(&path, "%s/" CLUSTER_KEY "%c", strstr(url, "://") + 3, '\0');
    status = env->stat(env->state, (const char *)path.data, &st, NULL);
    buffer_free(&path);
    return status != T4_OK;
}

static t4_status
refuse_stranger(const char *name, struct error *error)
{
    *error = (struct error){0};
    error_set(error, T4_E_NOTFOUND, "the store at that URL does not hold the branch %s",
              name);
    return error_hint(error, "give --from the --object-store of the branch's server; if "
                             "it is sealed, its keys are needed too");
}

/* Until this has succeeded, no error may show anything that the store contains. */
static t4_status
check_lineage(const struct branch_options *o, const char *name,
              struct object_store *graft, struct error *error)
{
    struct cluster_object cluster;
    struct buffer text = {0};
    t4_status status =
        object_get(graft, slice_str(CLUSTER_KEY), 0, T4_TO_THE_END, OBJECT_TEXT_MAX,
                   OBJECT_RETRY(o->timeout_ns), &text, NULL, error);
    bool is_ours = status == T4_OK &&
                   cluster_decode(buffer_slice(&text), &cluster) == T4_OK &&
                   cluster.lineage == object_folder(graft).id;

    buffer_free(&text);
    if (is_ours || object_is_passing(status) || status == T4_E_CANCELLED)
        return status;
    if (status != T4_E_DENIED)
        return refuse_stranger(name, error);
    *error = (struct error){0};
    error_set(error, T4_E_DENIED, "the store at that URL may not be read");
    return error_hint(error, "a server reads it with the credentials and keys of its own "
                             "store, and a command with those of --object-store");
}

static t4_status
check_beginning(const struct branch_options *o, const char *name,
                const struct branch_source *s, struct error *error)
{
    struct branch_options here = *o, there = *o;
    struct checkpoint_name ours, theirs;
    t4_status status;

    here.store = s->registered;
    there.store = s->graft;
    if (branch_base(&here, &ours, error) != T4_OK)
        return error->status;
    status = branch_base(&there, &theirs, error);
    if (status != T4_OK && status != T4_E_NOTFOUND)
        return status;
    if (status == T4_OK && memcmp(ours.sha256, theirs.sha256, SHA256_BYTES) == 0)
        return T4_OK;
    error_set(error, T4_E_PRECONDITION, "%s no longer begins with the fork of %s",
              object_url(s->graft), name);
    return error_hint(error,
                      "it was detached or re-seeded, so it is a database of its own; "
                      "t4 export copies its keys");
}

t4_status
branch_source_open(const struct branch_options *o, const char *name, const char *url,
                   const struct graft_options *options, struct branch_source *s,
                   struct error *error)
{
    t4_status status;

    *s = (struct branch_source){0};
    status = find_registered(o, name, &s->registered, error);
    if (status == T4_OK && is_foreign_directory(o->env, url))
        return refuse_stranger(name, error);
    if (status == T4_OK)
        status = object_open_graft(s->registered, url, options, &s->graft, error);
    if (status == T4_OK)
        status = check_lineage(o, name, s->graft, error);
    return status == T4_OK ? check_beginning(o, name, s, error) : status;
}

void
branch_source_close(struct branch_source *s)
{
    object_close(s->graft);
    object_close(s->registered);
    *s = (struct branch_source){0};
}
