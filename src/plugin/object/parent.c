/*
 * parent.c - see parent.h.
 *
 * Only a missing file makes us look for `inherits`, so other databases pay nothing.  Its absence
 * is never remembered, because one 404 proves nothing (I8).
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "plugin/object/parent.h"

#include <string.h>

#include "base/assert.h"
#include "base/memory.h"
#include "format/sst/sst.h"
#include "plugin/object/parent_int.h"
#include "plugin/object/seal.h"

/* --- the settings ------------------------------------------------------------------- */

static size_t
room_for(const char *text)
{
    return text != NULL ? strlen(text) + 1 : 0;
}

/* The room was reserved, so earlier copies stay in place. */
static const char *
keep(struct buffer *strings, const char *text)
{
    size_t at = strings->len;

    if (text == NULL)
        return NULL;
    ASSERT(at + room_for(text) <= strings->capacity);
    buffer_append(strings, text, room_for(text));
    return (const char *)strings->data + at;
}

struct parent_link *
parent_link_new(const struct object_options *own)
{
    const struct object_options *o = own->parent != NULL ? own->parent : own;
    struct plugin_setting *settings = mem_alloc((o->n_settings + 1) * sizeof *settings);
    struct parent_link *link = mem_zalloc(sizeof *link);
    size_t bytes = room_for(own->plugin_dir) + room_for(own->parent_url);

    for (size_t i = 0; i < o->n_settings; i++)
        bytes += room_for(o->settings[i].name) + room_for(o->settings[i].value);
    if (bytes > 0)
        buffer_reserve(&link->strings, bytes);
    for (size_t i = 0; i < o->n_settings; i++) {
        settings[i].name = keep(&link->strings, o->settings[i].name);
        settings[i].value = keep(&link->strings, o->settings[i].value);
    }
    link->options =
        (struct object_options){.env = own->env,
                                .plugin_dir = keep(&link->strings, own->plugin_dir),
                                .settings = settings,
                                .n_settings = o->n_settings};
    link->given_url = keep(&link->strings, own->parent_url);
    mutex_init(&link->lock);
    return link;
}

size_t
parent_link_free(struct parent_link *link)
{
    size_t left;

    if (link == NULL)
        return 0;
    left = object_close(link->store);
    if (link->strings.len > 0) /* some settings are secrets */
        explicit_bzero(link->strings.data, link->strings.len);
    buffer_free(&link->strings);
    mem_free((void *)(uintptr_t)link->options.settings);
    ancestry_free(&link->parent.ancestry);
    mutex_destroy(&link->lock);
    mem_free(link);
    return left;
}

/* --- finding the parent ------------------------------------------------------------- */

const struct object_parent *
object_known_parent(const struct object_store *s)
{
    const struct parent_link *link = link_of(s);

    return link != NULL && link->is_known ? &link->parent : NULL;
}

static t4_status
learn(struct object_store *root, struct t4_slice text, struct error *error)
{
    struct parent_link *link = link_of(root);
    struct ancestry a;

    if (ancestry_decode(text, &a) != T4_OK || a.parent_url == NULL) {
        ancestry_free(&a);
        return view_ancestry_damaged(root, error);
    }
    mutex_lock(&link->lock);
    if (link->is_known) {
        ancestry_free(&a);
    } else {
        if (link->given_url != NULL) { /* a sealed store moves with its seal */
            char *given = seal_copy_url(a.parent_url, link->given_url, false);

            mem_free(a.parent_url);
            a.parent_url = given;
            a.parent_url[strcspn(a.parent_url, "?")] = '\0';
        }
        /* The fork has written its own runs one term above its parent. */
        link->parent =
            (struct object_parent){a, a.parent_url, ancestry_inherited(&a) + 1};
        link->is_known = true;
    }
    mutex_unlock(&link->lock);
    return T4_OK;
}

t4_status
object_find_parent(struct object_store *s, const struct object_policy *policy,
                   const struct object_parent **out, struct error *error)
{
    t4_status status = T4_OK;

    if (link_of(s) != NULL && object_known_parent(s) == NULL) {
        struct object_store *root = object_view(s, (struct branch_folder){0, 0});
        struct buffer text = {0};

        status = object_get(root, slice_str(INHERITS_KEY), 0, T4_TO_THE_END,
                            BRANCH_OBJECT_MAX, policy, &text, NULL, error);
        if (status == T4_OK)
            status = learn(root, buffer_slice(&text), error);
        buffer_free(&text);
        object_close(root);
    }
    *out = object_known_parent(s);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/* --- its store ---------------------------------------------------------------------- */

t4_status
object_open_parent(const struct object_store *s, const char *url,
                   struct object_store **out, struct error *error)
{
    t4_status status;

    CHECK(link_of(s) != NULL);
    status = object_open(url, &link_of(s)->options, out, error);
    if (status != T4_OK)
        return status;
    parent_link_free((*out)->link);
    (*out)->link = NULL;
    (*out)->is_read_only = true;
    return T4_OK;
}

static t4_status
open_once(struct object_store *s, struct object_store **out, struct error *error)
{
    struct parent_link *link = link_of(s);
    struct object_store *opened, *none = NULL;

    CHECK(link->is_known);
    if (link->store == NULL) {
        char *url = seal_copy_url(
            link->parent.url,
            link->given_url != NULL ? link->given_url : link->parent.url, false);
        t4_status status = object_open_parent(s, url, &opened, error);

        mem_free(url);
        if (status != T4_OK) {
            error_wrap(error, "the parent's store %s", link->parent.url);
            /* Callers would take NOTFOUND for the loss of the file that they want. */
            if (status == T4_E_NOTFOUND)
                status = T4_E_UNAVAILABLE;
            if (error != NULL)
                error->status = status;
            return status;
        }
        if (!atomic_compare_exchange_strong(&link->store, &none, opened))
            object_close(opened);
    }
    *out = link->store;
    return T4_OK;
}

t4_status
object_view_parent(struct object_store *s, struct object_store **out, struct error *error)
{
    struct object_store *parent = NULL;
    t4_status status = open_once(s, &parent, error);

    *out = NULL;
    if (status == T4_OK) {
        *out = object_view(parent, (struct branch_folder){0, 0});
        (*out)->cancel = s->cancel;
    }
    return status;
}

/* --- reads -------------------------------------------------------------------------- */

t4_status
parent_locate(struct object_store *s, struct t4_slice *key, char room[VIEW_KEY_BYTES],
              uint64_t timeout_ns, struct object_store **from, struct error *error)
{
    const struct object_parent *parent;
    char prefix[BRANCH_FOLDER_BYTES], file[SST_KEY_BYTES];
    uint8_t hash[SHA256_BYTES];
    struct error why = {0};
    uint64_t term, index;
    t4_status status;

    if (!sst_key_parse(*key, hash, &term, &index) &&
        !run_key_parse(*key, hash, &term, &index))
        return T4_E_NOTFOUND;
    status = object_find_parent(s, OBJECT_ONCE(timeout_ns), &parent, &why);
    if (status == T4_OK && (parent == NULL || term > parent->term))
        return T4_E_NOTFOUND;
    if (status == T4_OK)
        status = open_once(s, from, &why);
    if (status != T4_OK) {
        if (error != NULL)
            *error = why;
        return status;
    }
    CHECK(key->len < sizeof file);
    memcpy(file, key->data, key->len); /* the key may lie in `room` */
    branch_folder_key(prefix, ancestry_owner(&parent->ancestry, term));
    if (prefix[0] != '\0')
        *key = view_key(prefix, slice_of(file, key->len), room);
    return T4_OK;
}
