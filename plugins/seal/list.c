/*
 * list.c - lists objects in the order of their plain names.
 *
 * Encryption shuffles the names within sst/ and run/.  A page that begins or ends in such
 * a folder therefore reads the whole folder, and keeps the lowest names.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>
#include <string.h>

#include "seal.h"

#define PAGE 1000u

struct entry {
    struct t4_object_info info;
    struct t4_slice name; /* in `bytes` */
    uint8_t bytes[];
};

struct listing {
    struct t4_store *store;
    struct t4_call *call;
    struct t4_slice prefix, after;
    struct entry **entry;
    size_t n, room;
    struct stored_key key;
    struct t4_slice last; /* the stored name after which the next page begins */
    uint8_t last_bytes[NAME_BYTES];
};

static int
compare(struct t4_slice a, struct t4_slice b)
{
    size_t n = a.len < b.len ? a.len : b.len;
    int order = n > 0 ? memcmp(a.data, b.data, n) : 0;

    return order != 0 ? order : (a.len > b.len) - (a.len < b.len);
}

static int
by_name(const void *a, const void *b)
{
    return compare((*(struct entry *const *)a)->name, (*(struct entry *const *)b)->name);
}

/* The part of a name that sorts the same whether it is encrypted or not. */
static struct t4_slice
stable_part(struct t4_slice name)
{
    size_t folder = name_hashed_folder(name);

    return (struct t4_slice){name.data, folder > 0 ? folder : name.len};
}

static t4_status
add(void *arg, struct t4_slice key, const struct t4_object_info *info)
{
    struct listing *l = arg;
    const struct t4_host *host = l->store->host;
    struct entry *e;

    if (key.len > NAME_BYTES)
        return T4_E_CORRUPT;
    if (l->n == l->room) {
        struct entry **more = host->alloc(host, (2 * l->n + PAGE) * sizeof *more);

        if (more == NULL)
            return T4_E_NOMEM;
        if (l->n > 0)
            memcpy(more, l->entry, l->n * sizeof *more);
        host->free(host, l->entry);
        l->entry = more;
        l->room = 2 * l->n + PAGE;
    }
    e = host->alloc(host, sizeof *e + key.len);
    if (e == NULL)
        return T4_E_NOMEM;
    e->info = *info;
    e->info.length = plain_length(info->length);
    e->name = (struct t4_slice){memcpy(e->bytes, key.data, key.len), key.len};
    l->entry[l->n++] = e;
    return T4_OK;
}

static void
drop(struct listing *l, size_t i)
{
    l->store->host->free(l->store->host, l->entry[i]);
    l->entry[i] = l->entry[--l->n];
}

/* Decrypts the new page, which begins at `first`, and keeps the `max` lowest matches. */
static t4_status
sift(struct listing *l, size_t first, uint32_t max)
{
    struct t4_slice last = l->entry[l->n - 1]->name;

    l->last = (struct t4_slice){memcpy(l->last_bytes, last.data, last.len), last.len};
    for (size_t i = l->n; i-- > first;) {
        struct entry *e = l->entry[i];
        struct name name;
        t4_status status = name_reveal(l->store, l->call, e->name, &l->key, &name);

        if (status != T4_OK)
            return status;
        memmove(e->bytes, name.plain.data, name.plain.len);
        e->name.len = name.plain.len;
        if (!starts_with(e->name, l->prefix) || compare(e->name, l->after) <= 0 ||
            compare(e->name, TEXT(NAMES_OBJECT)) == 0)
            drop(l, i);
    }
    qsort(l->entry, l->n, sizeof *l->entry, by_name);
    while (l->n > max)
        drop(l, l->n - 1);
    return T4_OK;
}

/* True if no later page can hold a name below the highest one kept. */
static bool
is_settled(const struct listing *l)
{
    return l->n == 0 || name_hashed_folder(l->last) == 0 ||
           !starts_with(l->entry[l->n - 1]->name, stable_part(l->last));
}

t4_status
seal_list(struct t4_store *s, struct t4_call *call, struct t4_slice prefix,
          struct t4_slice after, uint32_t max, t4_list_fn *fn, void *arg)
{
    struct listing l = {s, call, prefix, after, .last = stable_part(after)};
    t4_status status = keyring_await(s->keyring, call);
    bool more = max > 0;

    for (uint32_t page = max; status == T4_OK && more; page = PAGE) {
        size_t first = l.n;

        status = s->inner_ops->list(s->inner, call, stable_part(prefix), l.last, page,
                                    add, &l);
        more = l.n - first == page;
        if (status == T4_OK && l.n > first)
            status = sift(&l, first, max);
        more = more && (l.n < max || !is_settled(&l));
    }
    for (size_t i = 0; i < l.n; i++) {
        if (status == T4_OK)
            status = fn(arg, l.entry[i]->name, &l.entry[i]->info);
        s->host->free(s->host, l.entry[i]);
    }
    s->host->free(s->host, l.entry);
    explicit_bzero(&l.key, sizeof l.key);
    return status;
}
