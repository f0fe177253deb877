/*
 * prefix_guard.c - keeps a second database out of a prefix that was emptied.
 *
 * The servers with the data put `cluster` back, which no start passes.  A new cluster gives them
 * time for that.  If a new server was faster, they leave a copy of it as their protest, and that
 * server gives way.  The protest goes through the store, because anybody can dial a server.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "log/leadership/prefix_guard.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/hints.h"
#include "base/log.h"
#include "log/leadership/leadership_int.h"

#define PROTEST_KEY PROBE_PREFIX "older-database"
#define TIMEOUT_NS (2 * SECOND)
#define LOOK_AGAIN_NS SECOND
/* A forgotten server must not end a database that has long been in use. */
#define YOUNG_NS (10 * MINUTE)

static t4_status
get(struct leadership *l, const char *key, struct cluster_object *out)
{
    struct buffer text = {0};
    t4_status status =
        object_get(l->options.store, slice_str(key), 0, T4_TO_THE_END, OBJECT_TEXT_MAX,
                   OBJECT_ONCE(TIMEOUT_NS), &text, NULL, NULL);

    if (status == T4_OK)
        status = cluster_decode(buffer_slice(&text), out);
    buffer_free(&text);
    return status;
}

static t4_status
put(struct leadership *l, const char *key, const struct cluster_object *c)
{
    struct t4_put request = {.size = sizeof request, .key = slice_str(key)};
    struct buffer text = {0};
    t4_status status;

    cluster_encode(&text, c);
    request.body = buffer_slice(&text);
    status = object_put(l->options.store, &request, OBJECT_ONCE(TIMEOUT_NS), NULL, NULL);
    buffer_free(&text);
    return status;
}

/* No start creates a hosted database or a branch, and no other server has a built-in store. */
static bool
is_guarded(const struct leadership *l)
{
    return l->options.hand_over == NULL && !l->options.built_in &&
           object_folder(l->options.store).id == 0;
}

t4_status
prefix_await_mark(struct leadership *l, struct leadership_ids *ids, struct error *error)
{
    uint64_t now = env_now_ns(l->options.env), until = now + prefix_mark_ns;
    t4_status status = T4_OK;
    char wait[24];

    ASSERT(!ids->found);
    if (!is_guarded(l) || now == until)
        return T4_OK;
    snprintf(wait, sizeof wait, "%" PRIu64 "s", prefix_mark_ns / SECOND);
    LOG_INFO("the store is empty; waiting before creating a database, in case running "
             "servers still use this prefix",
             "store", object_url(l->options.store), "wait", wait, NULL);
    /* Only a look that begins after the wait shows that nobody has marked it. */
    while (status == T4_OK && !ids->found && now < until) {
        status = leadership_pause(
            l, until - now < LOOK_AGAIN_NS ? until - now : LOOK_AGAIN_NS, error);
        now = env_now_ns(l->options.env);
        if (status == T4_OK)
            status = leadership_identify(l, ids, error);
    }
    return status;
}

/* The name has the new database's id, so a protest that is left over stops no later one. */
static const char *
protest_key(char out[64], uint64_t cluster_id)
{
    snprintf(out, 64, PROTEST_KEY "-%016" PRIx64, cluster_id);
    return out;
}

static t4_status
explain(struct leadership *l, uint64_t older, struct error *error)
{
    error_set(error, T4_E_INVALID,
              "this server has a new database in %s, but running servers still "
              "have the database %016" PRIx64 ", whose objects were deleted there",
              object_url(l->options.store), older);
    return error_hint(error, "leave those servers running, " RECOVER_HINT);
}

t4_status
prefix_give_way(struct leadership *l, struct error *error)
{
    struct cluster_object older;
    char key[64];

    if (!is_guarded(l) || l->founded_ns == 0 ||
        env_now_ns(l->options.env) - l->founded_ns > YOUNG_NS ||
        get(l, protest_key(key, l->ids.cluster_id), &older) != T4_OK ||
        put(l, CLUSTER_KEY, &older) != T4_OK) /* so that a restart is refused too */
        return T4_OK;
    return explain(l, older.cluster_id, error);
}

void
leadership_mark_prefix(struct leadership *l)
{
    const struct cluster_object own = {l->ids.cluster_id, l->ids.lineage, WINDOW_MAX};
    struct cluster_object found, older;
    struct error error = {0};
    char key[64];
    t4_status status;

    if (!is_guarded(l))
        return;
    status = get(l, CLUSTER_KEY, &found);
    if (status == T4_E_NOTFOUND)
        objectlog_mark_prefix(l->options.store, own.cluster_id, own.lineage, TIMEOUT_NS);
    if (status != T4_OK)
        return;
    if (found.cluster_id == own.cluster_id) {
        if (prefix_give_way(l, &error) != T4_OK)
            l->options.failed(l->options.arg, &error);
        return;
    }
    status = get(l, protest_key(key, own.cluster_id), &older);
    if (status == T4_E_NOTFOUND) {
        put(l, protest_key(key, found.cluster_id), &own);
    } else if (status == T4_OK && older.cluster_id == found.cluster_id) {
        explain(l, older.cluster_id, &error); /* our database's creator has given way */
        l->options.failed(l->options.arg, &error);
    }
}
