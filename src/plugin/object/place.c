/*
 * place.c - finds a store's branch, and whether it shares the data directory's disk.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "plugin/object/place.h"

#include "base/encode.h"
#include "base/units.h"
#include "plugin/object/fate.h"
#include "plugin/object/object_int.h"

/* A server starts without its store, so the name of its branch must not hold it up. */
#define NAME_TIMEOUT_NS (3 * SECOND)

/* Appends the path of "file:///path" or "file://localhost/path", and a NUL. */
static void
append_path(struct buffer *out, struct t4_slice url)
{
    const char *p = (const char *)url.data, *end = p + url.len;

    p = strchr(strstr(p, "://") + 3, '/');
    if (p != NULL && p < end) {
        size_t n = (size_t)(end - p);

        out->len +=
            percent_decode(memcpy(buffer_reserve(out, n), p, n), n, &(bool){false});
    }
    buffer_append_u8(out, '\0');
}

/* A directory that does not exist yet will be created on its parent's file system. */
static bool
find_device(struct env *env, struct buffer *path, uint64_t *device)
{
    char *text = (char *)path->data;
    struct env_stat st;

    while (env->stat(env->state, text, &st, NULL) != T4_OK) {
        char *slash = strrchr(text, '/');

        if (strcmp(text, "/") == 0 || strcmp(text, ".") == 0 || text[0] == '\0')
            return false;
        if (slash == NULL)
            memcpy(text, ".", 2);
        else
            slash[slash == text] = '\0';
    }
    *device = st.device;
    return true;
}

static bool
shares_disk(const struct object_store *s, const char *data_dir)
{
    struct buffer store = {0}, data = {0};
    uint64_t a, b;
    bool is_same;

    if (data_dir == NULL || strcmp(s->layers[s->n_layers - 1].scheme, "file") != 0)
        return false;
    append_path(&store, object_place(s).main_url);
    buffer_append(&data, data_dir, strlen(data_dir) + 1);
    is_same = find_device(s->env, &store, &a) && find_device(s->env, &data, &b) && a == b;
    buffer_free(&store);
    buffer_free(&data);
    return is_same;
}

void
object_find_place(struct object_store *s, const char *data_dir)
{
    s->shares_disk = shares_disk(s, data_dir);
    if (s->folder.id != 0 && s->branch == NULL)
        view_read_ancestry(s, OBJECT_ONCE(NAME_TIMEOUT_NS), NULL);
}

struct object_place
object_place(const struct object_store *s)
{
    struct object_place p = {.branch = BRANCH_MAIN, .main_url = slice_str("")};
    const struct object_parent *parent;
    struct branch_folder folder;

    if (s == NULL)
        return p;
    p.main_url = slice_str(object_url(s));
    p.main_url.len = view_split_url((const char *)p.main_url.data, &folder);
    p.shares_disk = s->shares_disk;
    p.is_branch = s->folder.id != 0;
    if (p.is_branch)
        p.branch = s->branch != NULL ? s->branch : s->prefix;
    if ((parent = object_present_parent(s)) != NULL) {
        p.outside_name = parent->ancestry.name;
        p.parent_url = parent->url;
    }
    return p;
}
