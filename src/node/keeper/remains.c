/*
 * remains.c - see remains_int.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/keeper/remains_int.h"

#include <stdio.h>

#include "base/encode.h"
#include "base/env/file.h"
#include "base/memory.h"

#define DEPTH_MAX 8u /* links may form a circle */
#define FILE_SCHEME "file://"

/* --- one entry ---------------------------------------------------------------------- */

struct search {
    struct env *env;
    const char *path;
    unsigned depth;
    bool has_bytes;
};

static bool has_bytes(struct env *env, const char *path, unsigned depth);

static void
search_entry(void *search, const char *name)
{
    struct search *s = search;
    char *path = env_path(s->path, name);

    s->has_bytes = s->has_bytes || has_bytes(s->env, path, s->depth + 1);
    mem_free(path);
}

/* False for a socket, an empty file, and a folder with nothing else.  True if it cannot tell. */
static bool
has_bytes(struct env *env, const char *path, unsigned depth)
{
    struct search s = {env, path, depth, false};
    struct env_stat st;
    t4_status status;

    if (depth < DEPTH_MAX && env->list(env->state, path, search_entry, &s, NULL) == T4_OK)
        return s.has_bytes;
    status = env->stat(env->state, path, &st, NULL);
    return status == T4_OK ? st.size > 0 : status != T4_E_NOTFOUND;
}

/* True if the database's store is this folder or lies in it, whatever path its URL takes. */
static bool
holds_store(const struct core *c, const char *path)
{
    const char *url = strstr(object_url(c->options.store), FILE_SCHEME);
    struct env *env = c->options.env;
    struct env_stat ours, st;
    bool is_same = false, is_malformed;
    char *folder, *end;

    if (url == NULL || env->stat(env->state, path, &ours, NULL) != T4_OK)
        return false;
    folder = mem_strdup(url + strlen(FILE_SCHEME));
    end = folder + percent_decode(folder, strlen(folder), &is_malformed);
    for (; !is_same && end != NULL; end = strrchr(folder, '/')) {
        *end = '\0';
        is_same = env->stat(env->state, folder, &st, NULL) == T4_OK &&
                  st.device == ours.device && st.inode == ours.inode;
    }
    mem_free(folder);
    return is_same;
}

/* --- the walk ----------------------------------------------------------------------- */

struct walk {
    const struct core *core;
    remains_fn *fn;
    void *arg;
    const char *top;
    char own[32];       /* db/ID for a hosted database; otherwise empty */
    bool is_of_host;    /* `top` is the directory of the server that hosts it */
    const char *folder; /* the one that is being listed, relative to `top`; or NULL */
    t4_status status;
    struct error *error;
};

static bool
is_ours(const struct walk *w, enum place_kind kind, const char *name)
{
    const struct node_options *o = &w->core->options;
    bool is_twin = slice_has_prefix(slice_str(name), slice_str(w->own));

    if (kind == PLACE_TEMPORARY)
        return !w->is_of_host || is_twin;
    if (kind == PLACE_UNAPPLIED)
        return !w->is_of_host;
    if (kind != PLACE_FOREIGN || (o->store_is_built_in && strcmp(name, "store") == 0))
        return false;
    /* The plugin's defragment() answers for its files.  The memory engine has none. */
    return !slice_has_prefix(slice_str(name), slice_str("engine/")) ||
           o->engine_ops == NULL || strcmp(o->engine_name, "lmdb") == 0;
}

/* A tenant is not told where the server keeps its files. */
static void
report(const struct walk *w, enum place_kind kind, const char *name, const char *path)
{
    char *shown = env_path(w->own, name);

    w->fn(w->arg, kind,
          kind == PLACE_UNAPPLIED || w->is_of_host ? name
          : w->own[0] != '\0'                      ? shown
                                                   : path);
    mem_free(shown);
}

static void walk_folder(struct walk *w, const char *name, const char *path,
                        bool may_fail);

static void
visit(void *walk, const char *entry)
{
    struct walk *w = walk;
    char *name = w->folder != NULL ? env_path(w->folder, entry) : mem_strdup(entry);
    char *path = env_path(w->top, name);
    enum place_kind kind = place_of_file(slice_str(name));

    if (kind == PLACE_FOLDER || kind == PLACE_LOST_AND_FOUND)
        walk_folder(w, name, path, kind == PLACE_LOST_AND_FOUND);
    else if (is_ours(w, kind, name) && !holds_store(w->core, path) &&
             (kind == PLACE_UNAPPLIED || has_bytes(w->core->options.env, path, 0)))
        report(w, kind, name, path);
    mem_free(path);
    mem_free(name);
}

static void
walk_folder(struct walk *w, const char *name, const char *path, bool may_fail)
{
    struct env *env = w->core->options.env;
    const char *outer = w->folder;
    struct error error = {0};
    t4_status status;

    w->folder = name;
    status = env->list(env->state, path, visit, w, &error);
    w->folder = outer;
    if (status != T4_OK && status != T4_E_NOTFOUND && !may_fail) {
        w->status = status;
        *w->error = error;
    }
}

t4_status
remains_walk(const struct core *c, remains_fn *fn, void *arg, struct error *error)
{
    struct walk w = {c, fn, arg, .top = c->data_dir, .error = error};
    char *host = mem_strdup(c->data_dir), *id = strrchr(host, '/');
    bool is_hosted = c->options.guest != NULL && id != NULL && id - host > 3 &&
                     memcmp(id - 3, "/db", 3) == 0;

    if (is_hosted)
        snprintf(w.own, sizeof w.own, "%s", id - 2);
    walk_folder(&w, NULL, w.top, false);
    if (is_hosted) {
        id[-3] = '\0';
        w.top = host;
        w.is_of_host = true;
        walk_folder(&w, NULL, w.top, false);
    }
    mem_free(host);
    return w.status;
}
