/*
 * follow.c - follows this server's copy of the catalog, and passes its changes on.
 *
 * It needs neither a leader nor the bucket.  A restore or a compaction cancels the watch,
 * and then all records are read again.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <stdlib.h>

#include "base/array.h"
#include "fleet/catalog/catalog_int.h"
#include "fleet/crashes.h"
#include "format/wire/decode.h"
#include "format/wire/fields.h"

#define TICK_NS SECOND
#define PAUSE_NS (50 * MILLISECOND)
#define AWAIT_NS (5 * SECOND)

/* --- the list ----------------------------------------------------------------------- */

static size_t
position_of(const struct catalog *c, const char *name)
{
    return partition_point(i, c->n_listed, strcmp(c->listed[i]->name, name) < 0);
}

struct listed *
follow_find(const struct catalog *c, const char *name)
{
    size_t i = position_of(c, name);

    ASSERT(mutex_is_held(&c->lock));
    return i < c->n_listed && strcmp(c->listed[i]->name, name) == 0 ? c->listed[i] : NULL;
}

struct listed *
follow_find_owner(const struct catalog *c, const char *name)
{
    char database[FLEET_NAME_BYTES];

    snprintf(database, sizeof database, "%.*s", (int)strcspn(name, "/"), name);
    return follow_find(c, database);
}

void
follow_free(struct listed *l)
{
    if (l == NULL)
        return;
    json_decref(l->alarms);
    json_decref(l->new_alarms);
    mem_free(l);
}

static struct listed *
add(struct catalog *c, const char *name)
{
    size_t i = position_of(c, name);

    c->listed = mem_realloc(c->listed, (c->n_listed + 1) * sizeof *c->listed);
    memmove(c->listed + i + 1, c->listed + i, (c->n_listed++ - i) * sizeof *c->listed);
    c->listed[i] = mem_zalloc(sizeof **c->listed);
    snprintf(c->listed[i]->name, TENANT_NAME_BYTES, "%s", name);
    return c->listed[i];
}

static void
forget(struct catalog *c, const char *name)
{
    struct listed *l;

    mutex_lock(&c->lock);
    l = follow_find(c, name);
    if (l != NULL) {
        size_t i = position_of(c, name);

        memmove(c->listed + i, c->listed + i + 1,
                (--c->n_listed - i) * sizeof *c->listed);
        c->must_prune = true;
    }
    mutex_unlock(&c->lock);
    if (l != NULL) {
        reach_publish(c, name, NULL);
        crashes_clear(c->fleet, name);
    }
    fleet_retune(c->fleet, name, NULL);
    follow_free(l);
}

static void
remember(struct catalog *c, const struct record *r)
{
    bool is_ready = r->state == RECORD_READY, is_replaced;
    bool has_loss = json_object_get(r->json, "lost") != NULL;
    int64_t size = member_int(r->json, "size_bytes");
    struct listed *l;

    mutex_lock(&c->lock);
    l = follow_find(c, r->name);
    is_replaced = l != NULL && l->is_ready && (l->id != r->tenant.id || !is_ready);
    mutex_unlock(&c->lock);
    if (is_replaced)
        forget(c, r->name);
    mutex_lock(&c->lock);
    if ((l = follow_find(c, r->name)) == NULL)
        l = add(c, r->name);
    l->id = r->tenant.id;
    l->is_ready = is_ready;
    l->is_stale = false;
    l->lacks_unit = record_lacks_unit(r->json);
    l->has_arrived = is_ready && member_bool(r->json, "arrived");
    l->arrival_due_ns = 0;
    l->never_sleeps = is_ready && r->tenant.never_sleeps;
    l->creator = strtoull(member_text(r->json, "creator"), NULL, 16);
    l->seen_ns = env_now_ns(c->env);
    if (l->recorded_bytes != size && !l->has_new_size)
        l->size_bytes = (uint64_t)size;
    l->recorded_bytes = size;
    l->quota_bytes = r->tenant.quota_bytes;
    json_decref(l->alarms);
    l->alarms = json_deep_copy(json_object_get(r->json, "alarms"));
    l->must_check_loss = has_loss && (l->must_check_loss || !l->has_loss);
    l->has_loss = has_loss;
    l->no_auth = r->tenant.no_auth;
    l->has_client_ca = member_text(r->json, "client_ca")[0] != '\0';
    mutex_unlock(&c->lock);
    if (!is_ready)
        return;
    reach_publish(c, r->name, r);
    fleet_retune(c->fleet, r->name, &r->tenant);
}

/* `r` is NULL if the key was deleted.  An invalid record counts as none. */
static bool
take(void *catalog, struct t4_slice key, struct record *r, const struct error *why)
{
    struct t4_slice rest =
        slice_of(key.data + strlen(LIVE_PREFIX), key.len - strlen(LIVE_PREFIX));
    char name[TENANT_NAME_BYTES];

    snprintf(name, sizeof name, "%.*s", SLICE_ARGS(rest));
    if (why != NULL)
        LOG_WARN("ignoring an invalid record in the catalog", "name", name, "reason",
                 why->message, NULL);
    if (r != NULL && why == NULL)
        remember(catalog, r);
    else if (strlen(name) == rest.len && strchr(name, '/') == NULL)
        forget(catalog, name);
    return true;
}

static void
set_applied(struct catalog *c, int64_t revision)
{
    mutex_lock(&c->lock);
    if (revision > c->applied)
        c->applied = revision;
    condition_broadcast(&c->changed);
    mutex_unlock(&c->lock);
}

bool
follow_await(struct catalog *c, int64_t revision)
{
    uint64_t now = env_now_ns(c->env), end = now + AWAIT_NS;
    bool has_reached;

    mutex_lock(&c->lock);
    for (; c->applied < revision && !c->is_stopping && now < end;
         now = env_now_ns(c->env))
        condition_wait_for(&c->changed, &c->lock, end - now);
    has_reached = c->applied >= revision;
    mutex_unlock(&c->lock);
    return has_reached;
}

bool
follow_pause(struct catalog *c, uint64_t end_ns)
{
    mutex_lock(&c->lock);
    condition_wait_for(&c->changed, &c->lock, PAUSE_NS);
    mutex_unlock(&c->lock);
    return !c->is_stopping && env_now_ns(c->env) < end_ns;
}

/* --- the watch ---------------------------------------------------------------------- */

static void
on_message(void *catalog, struct chain *message, bool)
{
    struct catalog *c = catalog;

    mutex_lock(&c->lock);
    chain_flatten(message, &c->events);
    condition_broadcast(&c->changed);
    mutex_unlock(&c->lock);
    chain_free(message);
}

static void
announce(struct catalog *c, bool *event)
{
    mutex_lock(&c->lock);
    *event = true;
    condition_broadcast(&c->changed);
    mutex_unlock(&c->lock);
}

static void
on_end(void *catalog, int)
{
    announce(catalog, &((struct catalog *)catalog)->watch_has_ended);
}

static void
on_closed(void *catalog)
{
    announce(catalog, &((struct catalog *)catalog)->watch_is_closed);
}

static void
close_watch(struct catalog *c)
{
    if (c->watch == NULL)
        return;
    watch_stream_close(c->watch);
    c->watch = NULL;
    mutex_lock(&c->lock);
    while (!c->watch_is_closed)
        condition_wait(&c->changed, &c->lock);
    c->watch_is_closed = c->watch_has_ended = false;
    buffer_free(&c->events);
    mutex_unlock(&c->lock);
}

static t4_status
read_all(struct catalog *c, struct error *error)
{
    static const struct watch_transport transport = {on_message, on_end, on_closed};
    uint8_t room[sizeof LIVE_PREFIX];
    struct watch_create watch = {.key = slice_str(LIVE_PREFIX)};
    int64_t revision;
    t4_status status;

    for (size_t i = 0; i < c->n_listed; i++) /* no other thread uses this flag */
        c->listed[i]->is_stale = true;
    status = keys_scan(c, LIVE_PREFIX, watch.key, take, c, &revision, error);
    if (status != T4_OK)
        return status;
    for (size_t i = c->n_listed; i-- > 0;)
        if (c->listed[i]->is_stale)
            forget(c, c->listed[i]->name);
    set_applied(c, revision);
    watch.range_end = range_prefix_end(watch.key, room);
    watch.start_revision = revision + 1;
    c->watch = watch_stream_open(node_watch_hub(service_node(c->service)), &transport, c);
    watch_stream_create(c->watch, &watch);
    return T4_OK;
}

static int64_t
apply_event(struct catalog *c, struct t4_slice event)
{
    struct byte_reader in = reader_of(event);
    struct key_value kv = {0};
    struct record record = {0};
    struct error why = {0};
    struct wire_field f;
    bool is_deleted = false;

    while (wire_next_field(&in, &f)) {
        is_deleted |= f.number == PB_EVENT_TYPE && f.v != 0;
        if (f.number == PB_EVENT_KV)
            wire_read_key_value(f.bytes, &kv);
    }
    if (is_deleted)
        take(c, kv.key, NULL, NULL);
    else
        take(c, kv.key, &record,
             keys_decode(c, kv.key, kv.value, &record, &why) == T4_OK ? NULL : &why);
    record_free(&record);
    return kv.mod_revision;
}

/* Returns false if the watch was cancelled. */
static bool
apply_message(struct catalog *c, struct t4_slice message)
{
    struct byte_reader in = reader_of(message);
    struct wire_field f;
    int64_t revision = 0;

    while (wire_next_field(&in, &f)) {
        if (f.number == PB_WATCH_RESPONSE_CANCELED && f.v != 0)
            return false;
        if (f.number == PB_WATCH_RESPONSE_EVENTS)
            revision = apply_event(c, f.bytes);
    }
    set_applied(c, revision);
    return true;
}

static void *
follow(void *catalog)
{
    struct catalog *c = catalog;

    mutex_lock(&c->lock);
    while (!c->is_stopping) {
        struct buffer message = c->events;
        bool has_ended = c->watch_has_ended;
        struct error error = {0};

        c->events = (struct buffer){0};
        chores_tick(c);
        mutex_unlock(&c->lock);
        if (has_ended || (message.len > 0 && !apply_message(c, buffer_slice(&message))))
            close_watch(c);
        else if (message.len > 0)
            watch_stream_sent(c->watch);
        /* A hub that ends one stream may end the next as well, so that waits for a tick. */
        if (c->watch == NULL && !has_ended && read_all(c, &error) != T4_OK)
            LOG_DEBUG("cannot follow the catalog yet", "reason", error.message, NULL);
        buffer_free(&message);
        mutex_lock(&c->lock);
        if (!c->is_stopping && c->events.len == 0 && !c->watch_has_ended)
            condition_wait_for(&c->changed, &c->lock, TICK_NS);
    }
    mutex_unlock(&c->lock);
    close_watch(c);
    return NULL;
}

t4_status
follow_start(struct catalog *c, struct error *error)
{
    t4_status status = read_all(c, error);

    c->began_empty = c->n_listed == 0;
    if (status == T4_OK)
        thread_start(&c->follower, "t4-catalog", follow, c);
    return status;
}
