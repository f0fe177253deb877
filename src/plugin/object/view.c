/*
 * view.c - presents a branch as a store of its own.
 *
 * A view puts the branch's folder before every key.  Reads of run indexes and files are
 * the exception: the term in their name says which ancestor wrote them.  Writes and deletes
 * never leave the folder, so nothing that a branch does can reach its parent.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/hints.h"
#include "base/memory.h"
#include "format/sst/sst.h"
#include "plugin/object/graft.h"
#include "plugin/object/object_int.h"

size_t
view_split_url(const char *url, struct branch_folder *folder)
{
    const size_t name = BRANCH_FOLDER_BYTES - 2, whole = strcspn(url, "?");
    size_t n = whole;

    while (n > 0 && url[n - 1] == '/')
        n--;
    if (n > name && url[n - name - 1] == '/' &&
        branch_folder_parse(slice_of(url + n - name, name), folder))
        return n - name - 1;
    *folder = (struct branch_folder){0, 0};
    return whole;
}

bool
object_url_is_branch(const char *url)
{
    struct branch_folder folder;

    view_split_url(url, &folder);
    return folder.id != 0;
}

void
object_enter(struct object_store *s, struct branch_folder folder)
{
    size_t root = view_split_url(s->url, &s->folder);

    object_ahead_end(s);
    if (s->owner != s)
        object_close(atomic_exchange(&s->successor, NULL));
    s->branch = NULL;
    ancestry_free(&s->ancestry);
    s->folder = folder;
    branch_folder_key(s->prefix, folder);
    s->url[root] = '\0';
    if (folder.id == 0)
        return;
    root -= s->url[root - 1] == '/';
    s->url = mem_realloc(s->url, root + BRANCH_FOLDER_BYTES);
    snprintf(s->url + root, BRANCH_FOLDER_BYTES, "/%.*s", (int)BRANCH_FOLDER_BYTES - 2,
             s->prefix);
}

struct object_store *
object_view(struct object_store *s, struct branch_folder folder)
{
    struct object_store *view = object_new(s->env);

    view->owner = s->owner;
    view->is_direct = s->is_direct;
    view->cancel = s->cancel;
    view->host = s->host;
    view->database = s->database;
    view->traits = s->traits;
    memcpy(view->layers, s->layers, sizeof view->layers);
    view->n_layers = s->n_layers;
    view->caps = s->caps;
    view->url = mem_strdup(s->url);
    object_limit_puts(view, s->room, s->room_arg);
    object_guard_puts(view, s->guard, s->guard_arg);
    if (object_is_graft(s))
        view->folder = s->folder;
    else
        object_enter(view, folder);
    return view;
}

void
object_cancel_alone(struct object_store *view)
{
    view->cancel = &view->cancelled;
}

struct branch_folder
object_folder(const struct object_store *s)
{
    return s->folder;
}

t4_status
view_ancestry_damaged(const struct object_store *s, struct error *error)
{
    error_set(error, T4_E_CORRUPT, "the object %s of %s is damaged", INHERITS_KEY,
              s->url);
    error_hint(error, RECOVER_HINT);
    return T4_E_CORRUPT;
}

t4_status
object_set_ancestry(struct object_store *s, struct t4_slice text, struct error *error)
{
    struct ancestry a = {0};

    if (ancestry_decode(text, &a) == T4_OK && ancestry_id(&a) == s->folder.id) {
        s->ancestry = a;
        s->branch = a.name;
        return T4_OK;
    }
    ancestry_free(&a);
    return view_ancestry_damaged(s, error);
}

t4_status
view_read_ancestry(struct object_store *s, const struct object_policy *policy,
                   struct error *error)
{
    struct buffer text = {0};
    t4_status status = object_get(s, slice_str(INHERITS_KEY), 0, T4_TO_THE_END,
                                  BRANCH_OBJECT_MAX, policy, &text, NULL, error);

    if (status == T4_E_NOTFOUND) {
        error_set(error, status, "there is no branch at %s", s->url);
        error_hint(error, "it may have been removed; t4 branch list shows the branches");
    } else if (status == T4_OK) {
        status = object_set_ancestry(s, buffer_slice(&text), error);
    }
    buffer_free(&text);
    return status;
}

static t4_status
ancestry_of(struct object_store *s, const struct object_policy *policy,
            const struct ancestry **out, struct error *error)
{
    t4_status status = T4_OK;

    mutex_lock(&s->ancestry_lock);
    if (s->ancestry.name == NULL && s->folder.id == 0)
        s->ancestry.name = mem_strdup(BRANCH_MAIN);
    else if (s->ancestry.name == NULL)
        status = view_read_ancestry(s, policy, error);
    mutex_unlock(&s->ancestry_lock);
    *out = &s->ancestry;
    return status;
}

t4_status
object_ancestry(struct object_store *s, const struct ancestry **out, struct error *error)
{
    return ancestry_of(s, NULL, out, error);
}

struct t4_slice
view_key(const char *prefix, struct t4_slice key, char room[VIEW_KEY_BYTES])
{
    size_t n = strlen(prefix);

    if (n == 0)
        return key;
    memcpy(room, prefix, n);
    if (key.len > 0)
        memcpy(room + n, key.data, key.len);
    return slice_of(room, n + key.len);
}

t4_status
view_locate(struct object_store *s, struct t4_slice *key, char room[VIEW_KEY_BYTES],
            struct error *error)
{
    struct branch_folder owner = s->folder;
    char prefix[BRANCH_FOLDER_BYTES];
    uint8_t hash[SHA256_BYTES];
    uint64_t term, index;

    if (owner.id != 0 && (sst_key_parse(*key, hash, &term, &index) ||
                          run_key_parse(*key, hash, &term, &index))) {
        const struct ancestry *a;
        /* This is a part of one try, which the caller may repeat. */
        t4_status status = ancestry_of(s, OBJECT_ONCE(0), &a, error);

        if (status != T4_OK)
            return status;
        owner = ancestry_owner(a, term);
    }
    branch_folder_key(prefix, owner);
    *key = view_key(prefix, *key, room);
    return T4_OK;
}
