/*
 * ages.c - reads an object of ages, adds the time that has provably passed, and saves it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "log/objectlog/ages.h"

#include <stdlib.h>

#include "base/array.h"
#include "base/env/boot.h"
#include "base/memory.h"
#include "base/units.h"
#include "log/objectlog/objectlog_int.h"
#include "plugin/object/clock.h"

#define THROTTLED_TRIES 7u /* some stores take one write a second to an object */
#define STORE_TICK_MS 1000 /* HTTP dates have whole seconds */
/* A caller may not know yet of what another one has just added. */
#define NEWCOMER_MS 60000u
/* A reboot loses what was not saved, unless the store's clock confirms it. */
#define UNSAVED_MS 1000u
#define UNSAVED_WITH_CLOCK_MS 3600000u

/* --- clocks ------------------------------------------------------------------------- */

/* One attempt to update an object. */
struct update {
    const struct objectlog_options *options;
    const char *key;
    struct age_list list;
    struct t4_put put;
    struct tag tag;
    bool must_save;
};

/* The time since the object was written, by the store's own clock; 0: it has none. */
static t4_status
ask_store(const struct update *u, uint64_t *ms, struct error *error)
{
    const struct objectlog_options *o = u->options;
    struct t4_object_info info = {0};
    t4_status status = T4_OK;

    if (object_has_clock(o->store))
        status = object_head(o->store, slice_str(u->key), OBJECT_ONCE(o->timeout_ns),
                             &info, error);
    *ms = 0;
    if (info.modified_ms > 0 && info.date_ms > info.modified_ms &&
        info.date_ms - info.modified_ms > STORE_TICK_MS)
        *ms = (uint64_t)(info.date_ms - info.modified_ms - STORE_TICK_MS);
    return status;
}

/* Brings the list's ages up to the present. */
static t4_status
advance(struct update *u, struct error *error)
{
    const struct objectlog_options *o = u->options;
    const struct clock_reading then = u->list.as_of;
    struct clock_reading now = {.boot_id = env_boot_id(o->env)};
    bool is_same_boot =
        now.boot_id == then.boot_id && env_now_ns(o->env) / MILLISECOND >= then.boot_ms;
    uint64_t passed = 0, by_wall;
    t4_status status =
        is_same_boot || u->list.n == 0 ? T4_OK : ask_store(u, &passed, error);

    /* Only now, or the next update would count the time of that request again. */
    now.wall_ms = env_wall_ms(o->env);
    now.boot_ms = env_now_ns(o->env) / MILLISECOND;
    by_wall = now.wall_ms > then.wall_ms ? now.wall_ms - then.wall_ms : 0;
    if (is_same_boot)
        passed = now.boot_ms - then.boot_ms;
    else if (by_wall < passed)
        passed = by_wall;
    for (size_t i = 0; i < u->list.n; i++)
        u->list.at[i].ms += passed;
    u->list.as_of = now;
    u->must_save =
        !is_same_boot ||
        passed >= (object_has_clock(o->store) ? UNSAVED_WITH_CLOCK_MS : UNSAVED_MS);
    return status;
}

/* --- the list ----------------------------------------------------------------------- */

/* Gives the things their ages, and makes them the list. */
static void
merge(struct update *u, struct age *things, size_t n)
{
    struct age_list *l = &u->list;
    struct age *added = mem_alloc(n * sizeof *added);
    bool *is_named = mem_zalloc((l->n + 1) * sizeof *is_named);
    size_t n_added = 0, kept = 0;

    for (struct age *t = things; t < things + n; t++) {
        const struct age *known =
            l->n > 0 ? bsearch(t, l->at, l->n, sizeof *t, u64_order) : NULL;

        t->ms = known != NULL ? known->ms : 0;
        if (known != NULL)
            is_named[known - l->at] = true;
        else
            added[n_added++] = *t;
    }
    for (size_t i = 0; i < l->n; i++)
        if (is_named[i] || l->at[i].ms < NEWCOMER_MS)
            l->at[kept++] = l->at[i];
    if (n_added > AGES_MAX - kept)
        n_added = AGES_MAX - kept;
    l->n = kept + n_added;
    l->at = mem_realloc(l->at, l->n * sizeof *l->at);
    memcpy(l->at + kept, added, n_added * sizeof *added);
    qsort(l->at, l->n, sizeof *l->at, u64_order);
    u->must_save |= n_added > 0;
    mem_free(added);
    mem_free(is_named);
}

static void
credit(struct update *u, struct age *thing, size_t)
{
    struct age_list *l = &u->list;
    struct age *known =
        l->n > 0 ? bsearch(thing, l->at, l->n, sizeof *thing, u64_order) : NULL;

    u->must_save = true;
    if (known != NULL && known->ms < thing->ms)
        known->ms = thing->ms;
    if (known != NULL || l->n == AGES_MAX)
        return;
    l->at = mem_realloc(l->at, (l->n + 1) * sizeof *l->at);
    l->at[l->n++] = *thing;
    qsort(l->at, l->n, sizeof *l->at, u64_order);
}

/* --- the object --------------------------------------------------------------------- */

/* One that is damaged, or sealed with a key that is gone, starts again from zero. */
static t4_status
load(struct objectlog *log, struct update *u, struct buffer *text, struct error *error)
{
    t4_status status =
        objectlog_get(log, u->key, AGES_OBJECT_MAX, text, &u->tag, TRY, error);

    switch (status) {
    case T4_OK:
        age_list_decode(buffer_slice(text), &u->list);
        u->put.condition = T4_PUT_IF_MATCH;
        u->put.if_match = slice_of(u->tag.bytes, u->tag.length);
        return T4_OK;
    case T4_E_NOTFOUND: u->put.condition = T4_PUT_IF_ABSENT; return T4_OK;
    case T4_E_CORRUPT:
    case T4_E_INVALID:
    case T4_E_DENIED: u->put.condition = T4_PUT_ANY; return T4_OK;
    default: return status;
    }
}

static t4_status
save(struct update *u, struct buffer *text, struct error *error)
{
    const struct objectlog_options *o = u->options;

    buffer_clear(text);
    age_list_encode(text, &u->list);
    u->put.size = sizeof u->put;
    u->put.key = slice_str(u->key);
    u->put.body = buffer_slice(text);
    return object_put(o->store, &u->put, OBJECT_ONCE(o->timeout_ns), NULL, error);
}

static t4_status
edit_ages(struct objectlog *log, const char *key,
          void (*edit)(struct update *u, struct age *things, size_t n),
          struct age *things, size_t n, struct error *error)
{
    struct buffer text = {0};
    t4_status status = T4_OK;

    for (unsigned tries = 1; n > 0; tries++) {
        struct update u = {.options = &log->options, .key = key};

        if ((status = load(log, &u, &text, error)) != T4_OK)
            break;
        status = advance(&u, error);
        edit(&u, things, n);
        if (status == T4_OK && u.must_save)
            status = save(&u, &text, error);
        mem_free(u.list.at);
        if (status == T4_OK || status == T4_E_NOSPACE || status == T4_E_CANCELLED ||
            tries >= (status == T4_E_BUSY ? THROTTLED_TRIES : TRIES) ||
            (status = objectlog_pause(log, tries, error)) != T4_OK)
            break;
    }
    buffer_free(&text);
    /* Others keep writing it, so the ages do advance. */
    return status == T4_E_PRECONDITION ? T4_OK : status;
}

t4_status
ages_measure(struct objectlog *log, const char *key, struct age *things, size_t n,
             struct error *error)
{
    for (size_t i = 0; i < n; i++)
        things[i].ms = 0;
    return edit_ages(log, key, merge, things, n, error);
}

t4_status
ages_credit(struct objectlog *log, const char *key, struct age thing, struct error *error)
{
    return edit_ages(log, key, credit, &thing, 1, error);
}

t4_status
ages_store(const struct objectlog_options *o, const char *key,
           const struct age_list *present, struct error *error)
{
    struct update u = {
        .options = o, .key = key, .list = *present, .put.condition = T4_PUT_ANY};
    struct buffer text = {0};
    t4_status status;

    u.list.as_of = (struct clock_reading){
        env_boot_id(o->env), env_now_ns(o->env) / MILLISECOND, env_wall_ms(o->env)};
    status = save(&u, &text, error);
    buffer_free(&text);
    return status;
}

struct age_list
ages_recall(const struct objectlog_options *o, const char *key)
{
    struct update u = {.options = o, .key = key};
    struct buffer text = {0};
    struct error error = {0};

    if (object_get(o->store, slice_str(key), 0, T4_TO_THE_END, AGES_OBJECT_MAX,
                   OBJECT_ONCE(o->timeout_ns), &text, NULL, &error) == T4_OK &&
        age_list_decode(buffer_slice(&text), &u.list) == T4_OK)
        advance(&u, &error);
    buffer_free(&text);
    return u.list;
}
