/*
 * inventory.c - keeps the copies, and compares their databases.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/assert.h"
#include "base/memory.h"
#include "recover/recover_int.h"

void
inventory_open(struct inventory *i, struct env *env)
{
    *i = (struct inventory){.env = env};
    mutex_init(&i->lock);
}

void
inventory_close(struct inventory *i)
{
    void **allocation;

    EACH_COPY (c, i) {
        EACH_DATABASE (d, c)
            buffer_free(&d->eras);
        buffer_free(&c->databases);
        buffer_free(&c->dropped);
    }
    EACH (allocation, i->allocations)
        mem_free(*allocation);
    buffer_free(&i->allocations);
    mutex_destroy(&i->lock);
}

void *
inventory_alloc(struct inventory *i, size_t n)
{
    void *p = mem_zalloc(n);

    mutex_lock(&i->lock);
    buffer_append(&i->allocations, &p, sizeof p);
    mutex_unlock(&i->lock);
    return p;
}

const char *
inventory_vtext(struct inventory *i, const char *format, va_list args)
{
    va_list again;
    size_t n;
    char *text;

    va_copy(again, args);
    n = (size_t)vsnprintf(NULL, 0, format, again) + 1;
    va_end(again);
    text = inventory_alloc(i, n);
    vsnprintf(text, n, format, args);
    return text;
}

const char *
inventory_text(struct inventory *i, const char *format, ...)
{
    const char *text;
    va_list args;

    va_start(args, format);
    text = inventory_vtext(i, format, args);
    va_end(args);
    return text;
}

/* --- copies ------------------------------------------------------------------------- */

struct found_copy *
inventory_add(struct inventory *i, enum copy_kind kind, const char *name)
{
    struct found_copy *c;

    if (i->n == COPIES_MAX)
        return NULL;
    c = i->copy[i->n] = inventory_alloc(i, sizeof *c);
    c->kind = kind;
    c->number = i->n++;
    c->name = inventory_text(i, "%s", name);
    return c;
}

struct found_database *
copy_add(struct inventory *i, struct found_copy *c, const char *name)
{
    struct found_database *d = inventory_alloc(i, sizeof *d);

    d->copy = c;
    d->name = inventory_text(i, "%s", name);
    mutex_lock(&i->lock);
    buffer_append(&c->databases, &d, sizeof(struct found_database *));
    mutex_unlock(&i->lock);
    return d;
}

static int
order_by_name(const void *a, const void *b)
{
    return strcmp((*(struct found_database *const *)a)->name,
                  (*(struct found_database *const *)b)->name);
}

void
copy_sort(struct found_copy *c)
{
    if (c->databases.len > 0)
        qsort(c->databases.data, c->databases.len / sizeof(void *), sizeof(void *),
              order_by_name);
}

struct found_database *
copy_find(const struct found_copy *c, const char *name)
{
    const struct found_database wanted = {.name = name}, *key = &wanted;
    struct found_database **found =
        c->databases.len == 0
            ? NULL
            : bsearch(&key, c->databases.data, c->databases.len / sizeof(void *),
                      sizeof(void *), order_by_name);

    return found != NULL ? *found : NULL;
}

struct found_copy *
inventory_store_at(const struct inventory *i, const char *address)
{
    EACH_COPY (c, i)
        if (c->kind == KIND_STORE && strcmp(c->address, address) == 0)
            return c;
    return NULL;
}

bool
copy_is_live(const struct found_copy *c)
{
    return c->kind == KIND_STORE || c->kind == KIND_DIRECTORY;
}

/* In a switchover the locks of both sites have marks, so `site` is asked first. */
static enum store_role
role_of_store(const struct found_copy *store)
{
    const struct found_database *own = own_database(store);
    bool has_lock = own != NULL && own->lock.counter > 0;

    if (store->site.role == SITE_YIELDING || store->site.role == SITE_OPENING)
        return STORE_IS_SWITCHING;
    return store_role_of(
        &(struct role_facts){.lock = has_lock ? &own->lock : NULL, .site = &store->site});
}

enum store_role
copy_role(const struct inventory *i, const struct found_copy *c)
{
    const struct found_copy *store = inventory_store_at(i, c->address);
    const struct found_database *own = own_database(c), *stored = own_database(store);
    enum store_role role;

    if (c->becomes_primary)
        return STORE_IS_PRIMARY;
    /*
     * A standby's servers elect no leader, so its objects must have got into our prefix.  If we
     * had looked during a switchover instead, the store would have all our writes.
     */
    if (c->kind == KIND_DIRECTORY && own != NULL && own->has_state &&
        own->standing == STANDING_KEPT && (own->leads || own->follows) &&
        stored != NULL && role_of_store(store) == STORE_IS_STANDBY &&
        !database_contains(stored, own))
        return STORE_IS_PRIMARY;
    if (c->kind != KIND_DIRECTORY || own == NULL || stored == NULL ||
        stored->lineage != own->lineage || stored->lock.counter == 0 ||
        stored->standing == STANDING_GIVEN_UP)
        return role_of_store(c);
    role = role_of_store(store); /* the directory may have stopped before a change */
    return role == STORE_IS_MOVED || role == STORE_IS_MOVING ? role_of_store(c) : role;
}

/* --- comparing ---------------------------------------------------------------------- */

struct copy_summary
database_summary(const struct found_database *d, struct era_list *eras)
{
    struct copy_summary s = d->summary;

    if (d->eras.len > 0 && eras_decode(buffer_slice(&d->eras), eras))
        s.eras = eras;
    return s;
}

static enum copy_relation
reversed(enum copy_relation r)
{
    return r == COPY_AHEAD ? COPY_BEHIND : r == COPY_BEHIND ? COPY_AHEAD : r;
}

/* True if `other` is a store that contradicts `d`, or agrees with one and only seems to contain `d`. */
static bool
is_contradicted(const struct found_database *d, const struct found_database *other,
                enum copy_relation relation)
{
    return (d->contradicting & UINT64_C(1) << other->copy->number) != 0 ||
           ((d->contradicting & other->agreeing) != 0 &&
            copy_contains(reversed(relation)));
}

struct kinship
databases_compare(const struct found_database *d, const struct found_database *other)
{
    struct era_list eras, other_eras;
    const struct copy_summary first = database_summary(d, &eras),
                              second = database_summary(other, &other_eras);
    const struct copy_comparison c = copies_relate(&first, &second),
                                 back = copies_compare(&second, &first);
    const uint32_t promotion = ERA_BIT(ERA_PROMOTION);
    struct kinship k = {c.relation, c.succession, .common = c.common};

    CHECK(d->has_state && other->has_state);
    if (d->lineage != other->lineage)
        return (struct kinship){.relation = COPY_UNKNOWN};
    if (k.relation == COPY_UNKNOWN)
        k.relation = d->relation_to[other->copy->number];
    if (k.relation == COPY_UNKNOWN)
        k.relation = reversed(other->relation_to[d->copy->number]);
    if (is_contradicted(d, other, k.relation))
        k = (struct kinship){COPY_FORKED, .common = d->contradicted_index - 1};
    else if (is_contradicted(other, d, reversed(k.relation)))
        k = (struct kinship){COPY_FORKED, .common = other->contradicted_index - 1};
    if (c.next != NULL)
        k.next = *c.next;
    if (c.other_next != NULL)
        k.other_next = *c.other_next;
    k.causes = back.other_causes;
    k.other_was_promoted = (c.other_causes & ~back.other_causes & promotion) != 0;
    return k;
}

bool
database_contains(const struct found_database *d, const struct found_database *other)
{
    return d != NULL && other != NULL && d->has_state && other->has_state &&
           (d == other || copy_contains(databases_compare(d, other).relation));
}
