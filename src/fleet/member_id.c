/*
 * member_id.c - see member_id.h.
 *
 * A directory takes the server's id whenever it opens, so they differ only if the server has
 * had several.  Then one that did not close cleanly decides, and among those the newest.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "fleet/member_id.h"

#include <stdio.h>

#include "base/env/file.h"
#include "base/memory.h"
#include "fleet/fleet_int.h"

struct id_search {
    struct env *env;
    char *folder;
    uint64_t id, written_ns;
    bool is_unfinished;
};

static bool
stat_of(const struct id_search *s, const char *name, const char *suffix,
        struct env_stat *out)
{
    char path[SETTING_PATH_MAX + 64];

    snprintf(path, sizeof path, "%s/%s%s", s->folder, name, suffix);
    return s->env->stat(s->env->state, path, out, NULL) == T4_OK;
}

static void
consider_directory(void *search, const char *name)
{
    struct id_search *s = search;
    struct node_directory_view view;
    struct env_stat identity, note;
    bool is_unfinished;
    char *path;

    if (strchr(name, '.') != NULL || !stat_of(s, name, "/identity", &identity))
        return;
    is_unfinished = !stat_of(s, name, CLOSED_SUFFIX, &note);
    if (is_unfinished == s->is_unfinished ? identity.modified_ns < s->written_ns
                                          : !is_unfinished)
        return;
    path = env_path(s->folder, name);
    if (node_directory_look(s->env, path, &view, &(struct error){0}) == T4_OK) {
        s->id = view.member_id;
        s->written_ns = identity.modified_ns;
        s->is_unfinished = is_unfinished;
    }
    mem_free(path);
}

uint64_t
fleet_member_id_in(struct env *env, const char *data_dir)
{
    struct id_search s = {.env = env, .folder = env_path(data_dir, "db")};

    env->list(env->state, s.folder, consider_directory, &s, NULL);
    mem_free(s.folder);
    return s.id;
}
