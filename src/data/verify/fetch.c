/*
 * fetch.c - requests, many at once but taken in order, the listing.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "base/array.h"
#include "base/memory.h"
#include "base/usage/workers.h"
#include "data/verify/verify_int.h"
#include "format/servers.h"
#include "format/set_aside.h"
#include "format/site.h"

#define FIRST_PAUSE_NS UINT64_C(100000000)
#define LARGE_AT_ONCE 4u
#define SMALL_BYTES (UINT64_C(1) << 20)

/* --- one object --------------------------------------------------------------------- */

static bool
is_answer(t4_status status)
{
    return status == T4_OK || status == T4_E_NOTFOUND || status == T4_E_CORRUPT;
}

/* Hours of work must not end at one timeout. */
static struct object_policy
policy_of(const struct verify *v)
{
    return (struct object_policy){.timeout_ns = v->options->timeout_ns,
                                  .tries = OBJECT_TRIES,
                                  .first_pause_ns = FIRST_PAUSE_NS};
}

t4_status
fetch_object(struct verify *v, const char *key, size_t limit, struct buffer *out,
             struct error *error)
{
    const struct object_policy policy = policy_of(v);
    t4_status status;

    buffer_clear(out);
    status = object_get(v->options->store, slice_str(key), 0, T4_TO_THE_END, limit,
                        &policy, out, NULL, error);
    if (!is_answer(status))
        return error_wrap(error, "the object %s", key), status;
    if (status == T4_OK) {
        mutex_lock(&v->lock);
        v->result->objects++;
        v->result->bytes += out->len;
        mutex_unlock(&v->lock);
        task_advance(v->task, TASK_BYTES, out->len);
    }
    return status;
}

/* --- many --------------------------------------------------------------------------- */

/*
 * Each thread takes the next number, fetches and checks its object, and then waits for
 * its turn to hand it over.  So no more objects are in memory than there are threads, and
 * only a few of them are large.
 */
struct crew {
    struct verify *v;
    const struct fetch_plan *plan;
    struct mutex lock;
    struct condition turned;
    size_t turn;      /* [lock] the next to be taken */
    bool over;        /* [lock] */
    t4_status status; /* [lock] */
    struct error *error;
};

/*
 * Waits for the turn of f, and calls take() without the lock: no other thread has the
 * turn.
 */
static void
take_in_turn(struct crew *c, struct fetched *f)
{
    struct error error = {0};
    t4_status status = T4_E_CANCELLED;
    bool over;

    mutex_lock(&c->lock);
    while (!c->over && c->turn != f->i)
        condition_wait(&c->turned, &c->lock);
    over = c->over;
    mutex_unlock(&c->lock);
    if (!over && !is_answer(f->status)) {
        status = f->status;
        error = f->error;
    } else if (!over) {
        status = c->plan->take(c->plan->arg, f, &error);
        verify_phase(c->v, c->plan->phase);
    }
    mutex_lock(&c->lock);
    if (!over && status != T4_OK) {
        c->over = true;
        c->status = status;
        *c->error = error;
    }
    c->turn++;
    condition_broadcast(&c->turned);
    mutex_unlock(&c->lock);
}

static void
fetch_one(void *crew, size_t i)
{
    struct crew *c = crew;
    struct fetched f = {.i = i};
    bool over;

    c->plan->name(c->plan->arg, &f);
    mutex_lock(&c->lock);
    while (!c->over && f.bytes > SMALL_BYTES && i >= c->turn + LARGE_AT_ONCE)
        condition_wait(&c->turned, &c->lock);
    over = c->over;
    mutex_unlock(&c->lock);
    if (over)
        return;
    f.status = fetch_object(c->v, f.key, f.limit, &f.object, &f.error);
    if (f.status == T4_OK && c->plan->look != NULL)
        c->plan->look(c->plan->arg, &f);
    take_in_turn(c, &f);
    buffer_free(&f.object);
}

t4_status
fetch_all(struct verify *v, const struct fetch_plan *plan, struct error *error)
{
    struct crew c = {.v = v, .plan = plan, .error = error};

    mutex_init(&c.lock);
    condition_init(&c.turned);
    workers_each("t4-verify", v->options->parallel, plan->n, fetch_one, &c);
    condition_destroy(&c.turned);
    mutex_destroy(&c.lock);
    return c.status;
}

void
listed_key(char key[KEY_BYTES], const struct listed *o)
{
    if (o->kind == KIND_CHECKPOINT)
        checkpoint_key(key, o->term, o->revision, o->index);
    else if (o->kind == KIND_RUN)
        run_key(key, o->sha256, o->term, o->index);
    else
        sst_key(key, o->sha256, o->term, o->index);
}

/* An object has the index of the checkpoint that wrote it in its name. */
void
fetch_ahead(struct verify *v, uint64_t after, uint64_t last)
{
    uint32_t room = v->options->parallel - 1;

    object_ahead_end(v->options->store);
    for (size_t i = 0; i < v->listing.n && room > 0; i++) {
        const struct listed *o = &v->listing.object[i];
        char key[KEY_BYTES];

        if (o->index <= after || o->index > last || o->bytes > SMALL_BYTES ||
            (o->kind != KIND_CHECKPOINT &&
             name_set_find(o->kind == KIND_RUN ? &v->runs : &v->files, o->sha256, o->term,
                           o->index) != NULL))
            continue;
        listed_key(key, o);
        object_ahead(v->options->store, slice_str(key), SMALL_BYTES);
        room--;
    }
}

/* --- listing ------------------------------------------------------------------------ */

struct pages {
    struct verify *v;
    struct listing *out;
    uint64_t told_unknown;
};

static void
add_object(struct listing *l, const struct listed *o)
{
    array_make_room(l->object, l->n, l->capacity);
    l->object[l->n++] = *o;
}

#define UNKNOWN_TOLD 10u /* notes that name a key */

static void
take_unknown(struct pages *p, struct t4_slice key)
{
    struct branch_folder folder;

    if (branch_folder_parse(key, &folder)) {
        p->v->has_branches = true;
        return;
    }
    p->v->has_aside |= slice_equal(key, slice_str(ASIDE_KEY));
    if (slice_equal(key, slice_str("cluster")) ||
        slice_equal(key, slice_str("leader-lock")) ||
        slice_equal(key, slice_str(MANIFEST_KEY)) ||
        slice_equal(key, slice_str(INHERITS_KEY)) ||
        slice_equal(key, slice_str(ALIAS_KEY)) ||
        slice_equal(key, slice_str(ENDPOINTS_KEY)) ||
        slice_equal(key, slice_str(SITE_KEY)) ||
        slice_equal(key, slice_str(REGISTRY_KEY)) ||
        slice_equal(key, slice_str(SERVERS_KEY)) ||
        slice_equal(key, slice_str(ADDRESSES_KEY)) ||
        slice_equal(key, slice_str(ADOPTED_KEY)) ||
        slice_equal(key, slice_str(FLEET_KEY)) ||
        /* From a start-up probe in progress. */
        slice_has_prefix(key, slice_str("probe/")))
        return;
    p->v->result->unknown++;
    if (p->told_unknown++ < UNKNOWN_TOLD)
        verify_note(p->v, "%.*s is not an object that this version of t4 makes",
                    (int)key.len, (const char *)key.data);
}

static t4_status
take_key(void *arg, struct t4_slice key, const struct t4_object_info *info)
{
    struct pages *p = arg;
    struct listing *l = p->out;
    struct listed o = {.bytes = info->length};
    struct listed_archive a = {.bytes = info->length};
    uint64_t slot;

    if (l->all++ % OBJECT_PAGE == 0)
        verify_phase(p->v, "listing");
    task_advance(p->v->task, TASK_OBJECTS, 1);
    if (slot_key_parse(key, &slot)) {
        array_make_room(l->slot, l->n_slots, l->slot_capacity);
        l->slot[l->n_slots++] = slot;
        buffer_append(&l->slot_bytes, &info->length, sizeof info->length);
    } else if (archive_key_parse(key, &a.first, &a.last)) {
        array_make_room(l->archive, l->n_archives, l->archive_capacity);
        l->archive[l->n_archives++] = a;
    } else if (sst_key_parse(key, o.sha256, &o.term, &o.index)) {
        o.kind = KIND_FILE;
        add_object(l, &o);
    } else if (run_key_parse(key, o.sha256, &o.term, &o.index)) {
        o.kind = KIND_RUN;
        add_object(l, &o);
    } else if (checkpoint_key_parse(key, &o.term, &o.revision, &o.index)) {
        o.kind = KIND_CHECKPOINT;
        add_object(l, &o);
    } else {
        take_unknown(p, key);
        return T4_OK;
    }
    l->bytes += info->length;
    return T4_OK;
}

static int
by_first(const void *a, const void *b)
{
    const struct listed_archive *x = a, *y = b;

    if (x->first != y->first)
        return x->first < y->first ? -1 : 1;
    return x->last > y->last ? -1 : x->last < y->last;
}

static t4_status
list(struct verify *v, const char *prefix, struct listing *out, struct error *error)
{
    struct pages p = {.v = v, .out = out};
    const struct object_policy policy = policy_of(v);
    t4_status status = object_list(v->options->store, slice_str(prefix), slice_str(""),
                                   OBJECT_ALL, &policy, take_key, &p, error);

    if (status != T4_OK)
        return error_wrap(error, "listing %s", object_url(v->options->store)), status;
    if (out->n_archives > 0)
        qsort(out->archive, out->n_archives, sizeof *out->archive, by_first);
    if (p.told_unknown > UNKNOWN_TOLD)
        verify_note(v, "and %llu more keys like that",
                    (unsigned long long)(p.told_unknown - UNKNOWN_TOLD));
    return T4_OK;
}

t4_status
fetch_listing(struct verify *v, struct error *error)
{
    t4_status status;

    task_step(v->task, "listing the store", TASK_OBJECTS, 0);
    status = list(v, "", &v->listing, error);
    task_step(v->task, "checking the store", TASK_BYTES, v->listing.bytes);
    return status;
}

t4_status
fetch_archives(struct verify *v, struct listing *out, struct error *error)
{
    return list(v, "log/", out, error);
}

uint64_t
listing_slot_bytes(const struct listing *l, uint64_t slot)
{
    size_t at;

    return listing_has_slot(l, slot, &at) ? ((const uint64_t *)l->slot_bytes.data)[at]
                                          : 0;
}

void
listing_free(struct listing *l)
{
    mem_free(l->object);
    mem_free(l->archive);
    mem_free(l->slot);
    buffer_free(&l->slot_bytes);
    *l = (struct listing){0};
}
