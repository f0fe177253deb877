/*
 * branches.c - reads and swaps `branches/latest`, and keeps servers off removed branches.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "log/objectlog/objectlog_int.h"

#define SWAPS_MAX 200u
#define SWAP_PAUSE_STEPS 4u /* pauses between lost swaps stop doubling here */

static t4_status
read_registry(struct objectlog *c, struct error *error)
{
    t4_status status = objectlog_get(c, REGISTRY_KEY, BRANCH_OBJECT_MAX, &c->object,
                                     &c->registry_tag, TRY, error);

    registry_free(&c->registry);
    c->has_registry = status == T4_E_NOTFOUND;
    if (status != T4_OK)
        return c->has_registry ? T4_OK : status;
    status = registry_decode(buffer_slice(&c->object), &c->registry);
    c->has_registry = status == T4_OK;
    return status == T4_OK ? T4_OK : objectlog_damaged(REGISTRY_KEY, status, error);
}

t4_status
objectlog_read_registry(struct objectlog *c, const struct registry **out,
                        struct error *error)
{
    *out = &c->registry;
    return read_registry(c, error);
}

static t4_status
swap_registry(struct objectlog *c, struct error *error)
{
    const struct tag *tag = c->registry.counter++ > 0 ? &c->registry_tag : NULL;

    objectlog_new_put_id(c, c->registry.put_id);
    registry_encode(&c->scratch, &c->registry);
    return objectlog_put(c, REGISTRY_KEY, buffer_slice(&c->scratch), tag,
                         objectlog_is_buffer, &c->scratch, TRY, &c->object,
                         &c->registry_tag, error);
}

t4_status
objectlog_edit_registry(struct objectlog *c, registry_edit_fn *edit, void *arg,
                        struct error *error)
{
    for (unsigned tries = 1; tries <= SWAPS_MAX; tries++) {
        t4_status status = c->has_registry ? T4_OK : read_registry(c, error);

        c->has_registry = false; /* the copy is about to differ from the store */
        if (status == T4_OK)
            status = edit(arg, &c->registry, error);
        if (status != T4_OK)
            return status;
        status = swap_registry(c, error);
        c->has_registry = status == T4_OK;
        if (status != T4_E_PRECONDITION)
            return status;
        status = objectlog_pause(c, tries < SWAP_PAUSE_STEPS ? tries : SWAP_PAUSE_STEPS,
                                 error);
        if (status != T4_OK)
            return status;
    }
    error_set(error, T4_E_BUSY, "too many commands are changing the branches of %s",
              object_url(c->options.store));
    return error_hint(error, "run fewer of them at the same time");
}

t4_status
objectlog_refuse_removed(const char *url, struct error *error)
{
    const struct lock_object removed = {.move = MOVE_REMOVED};

    return store_role_check(&(struct role_facts){.url = url, .lock = &removed}, USE_READ,
                            error);
}

t4_status
objectlog_check_registered(struct objectlog *c,
                           t4_status (*meanwhile)(struct objectlog *, struct error *),
                           struct error *error)
{
    struct objectlog_options options = c->options;
    const struct branch_line *line;
    const struct ancestry *a;
    struct objectlog *parent;
    t4_status status = object_ancestry(c->options.store, &a, error);

    if (status != T4_OK)
        return status;
    if (a->n == 0)
        return meanwhile(c, error);
    options.store = object_view(options.store, ancestry_owner(a, ancestry_inherited(a)));
    options.degraded = NULL;
    parent = objectlog_new(&options);
    objectlog_prefetch(parent, REGISTRY_KEY, BRANCH_OBJECT_MAX); /* the view is private */
    status = meanwhile(c, error);
    if (status == T4_OK)
        status = read_registry(parent, error);
    line = registry_find(&parent->registry, object_folder(c->options.store).id);
    if (status == T4_OK && (line == NULL || !branch_is_ready(line)))
        status = objectlog_refuse_removed(object_url(c->options.store), error);
    objectlog_close(parent);
    object_close(options.store);
    return status;
}

t4_status
objectlog_refuse_alias(struct objectlog *c, struct error *error)
{
    if (objectlog_get(c, ALIAS_KEY, LOCATION_BYTES, &c->object, NULL, TRY, error) !=
        T4_OK)
        return T4_OK;
    error_set(error, T4_E_INVALID, "the prefix %s stands for a branch",
              object_url(c->options.store));
    return error_hint(error,
                      "add --branch-prefix and --branch-checkpoint, or use "
                      "--object-store=%.*s",
                      (int)c->object.len, (const char *)c->object.data);
}
