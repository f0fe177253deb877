/*
 * awake.c - tells a standby which databases may be changing, through the object `probe/awake`.
 *
 * A database is awake on all servers or on none, so the catalog's leader sees every wake.  Each
 * leader begins a new series, which makes a standby look at all databases once.  A standby keeps
 * a copy, and wakes those databases when it takes over, so that their leases run.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "fleet/catalog/catalog_int.h"

#define CLOSED_MAX 256u /* a standby that has missed more looks at all */
#define BYTES_MAX (4u << 20)
#define REQUEST_NS (3 * SECOND)

t4_status
awake_read(struct object_store *catalog, json_t **out, struct error *error)
{
    struct buffer text = {0};
    t4_status status = object_get(catalog, slice_str(AWAKE_KEY), 0, T4_TO_THE_END,
                                  BYTES_MAX, OBJECT_ONCE(REQUEST_NS), &text, NULL, error);

    *out =
        status == T4_OK ? json_loadb((const char *)text.data, text.len, 0, NULL) : NULL;
    buffer_free(&text);
    return status == T4_E_NOTFOUND || status == T4_E_CORRUPT ? T4_OK : status;
}

t4_status
awake_write(struct object_store *catalog, const json_t *list, struct error *error)
{
    struct t4_put put = {
        .size = sizeof put, .condition = T4_PUT_ANY, .key = slice_str(AWAKE_KEY)};
    size_t n = json_dumpb(list, NULL, 0, JSON_COMPACT);
    char *text = mem_alloc(n + 1);
    t4_status status;

    put.body = slice_of(text, json_dumpb(list, text, n, JSON_COMPACT));
    status = object_put(catalog, &put, OBJECT_ONCE(REQUEST_NS), NULL, error);
    mem_free(text);
    return status;
}

void
awake_note_closing(struct catalog *c, const char *name)
{
    json_t *closed = json_object_get(c->awake, "closed");

    ASSERT(mutex_is_held(&c->lock));
    if (closed == NULL)
        return;
    if (json_array_size(closed) == CLOSED_MAX)
        json_array_remove(closed, 0);
    json_array_append_new(closed, json_string(name));
    member_set_int(c->awake, "count", member_int(c->awake, "count") + 1);
}

static void
add_open(void *open, const struct fleet_view *view)
{
    member_set(open, view->name, json_true());
}

static t4_status
begin_series(struct catalog *c, struct object_store *store)
{
    json_t *old, *open, *next;
    t4_status status = awake_read(store, &old, &(struct error){0});

    if (status != T4_OK)
        return status;
    open = member_bool(old, "is_copy") ? json_object_get(old, "open") : NULL;
    for (void *i = json_object_iter(open); i != NULL; i = json_object_iter_next(open, i))
        if (json_object_iter_key(i)[0] != '\0' &&
            strlen(json_object_iter_key(i)) < FLEET_NAME_BYTES)
            fleet_wake(c->fleet, json_object_iter_key(i));
    json_decref(old);
    next = json_object();
    member_set_id(next, "series", env_random_id(c->env));
    member_set(next, "closed", json_array());
    mutex_lock(&c->lock);
    old = c->awake;
    c->awake = next;
    mutex_unlock(&c->lock);
    json_decref(old);
    return T4_OK;
}

/* The open ones come first, so that one that closes meanwhile is in either list. */
static void
store_news(struct catalog *c, struct object_store *store)
{
    json_t *open = json_object(), *next;

    fleet_list(c->fleet, add_open, open);
    mutex_lock(&c->lock);
    next = json_deep_copy(c->awake);
    mutex_unlock(&c->lock);
    member_set(next, "open", open);
    if (!c->is_stopping && !json_equal(next, c->stored_awake)) {
        json_decref(c->stored_awake);
        c->stored_awake = awake_write(store, next, &(struct error){0}) == T4_OK
                              ? json_incref(next)
                              : NULL;
    }
    json_decref(next);
}

/* In an earlier format, a leader of 0.4.0 could leave the object out of date. */
void
awake_publish(struct catalog *c)
{
    struct node *n = service_node(c->service);
    struct object_store *store = node_options_of(n)->store;
    struct node_status status;

    node_status(n, &status);
    if (!node_leads(n) || status.leadership.degraded ||
        status.loss.level == LOSS_OF_RECOVERY)
        return;
    if (c->awake_term != status.term && begin_series(c, store) != T4_OK)
        return;
    c->awake_term = status.term;
    store_news(c, store);
}
