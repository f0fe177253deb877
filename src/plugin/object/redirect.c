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

    for (; s->owner->successor != NULL; s = s->successor)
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
    object_enter(successor, s->owner->folder);
    object_current(s->owner)->successor = successor;
}
