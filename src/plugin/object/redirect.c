/*
 * redirect.c - see redirect.h.
 *
 * Nothing is replaced or freed, so a running call keeps its handle, and a URL stays valid.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "plugin/object/redirect.h"

#include "plugin/object/object_int.h"

struct object_store *
object_current(const struct object_store *store)
{
    struct object_store *s = (struct object_store *)(uintptr_t)store;

    for (; !s->is_direct && s->owner->successor != NULL; s = s->successor)
        if (s->successor == NULL) {
            struct object_store *view = object_view(s->owner->successor, s->folder);
            struct object_store *none = NULL;

            if (!atomic_compare_exchange_strong(&s->successor, &none, view))
                object_close(view);
        }
    return s;
}

void
object_redirect(struct object_store *s, struct object_store *successor)
{
    if (successor->folder.id != s->owner->folder.id) /* others may be reading its URL */
        object_enter(successor, s->owner->folder);
    object_current(s->owner)->successor = successor;
}

struct layer *
object_first_layer(const struct object_store *s)
{
    return object_detour_of(s) != NULL ? &s->owner->detour : object_current(s)->layers;
}

void
object_detour(struct object_store *s, const struct t4_object_ops *ops,
              struct t4_store *handle)
{
    s->owner->detour = (struct layer){.ops = *ops, .handle = handle};
}

struct t4_store *
object_detour_of(const struct object_store *s)
{
    return s->is_direct ? NULL : s->owner->detour.handle;
}

struct object_store *
object_direct(struct object_store *s)
{
    struct object_store *view = object_view(s, (struct branch_folder){0});

    view->is_direct = true;
    view->host = NULL; /* the calls that wait in a detour hold the turns */
    return view;
}

const char *
object_url_inner(const char *url)
{
    while (url[strcspn(url, "+:")] == '+')
        url = strchr(url, '+') + 1;
    return url;
}
