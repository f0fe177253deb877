/*
 * pending.c - the index of the journal: a sorted array of pointers to entries.  See journal.h.
 *
 * Each transaction that changes the journal makes a new array, so readers need no lock.  That
 * copies 12 bytes for each entry, which costs far less than the leaves that it spares.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <stdlib.h>
#include <sys/param.h>

#include "journal.h"

#define GALLOP_MAX 64    /* beyond this distance, a hint is of little use */
#define SIZE_STEP 16384u /* entries; arrays of equal size can reuse each other's memory */

struct search {
    struct t4_slice key;
    const struct view *view; /* NULL: it may wait for the disk */
    bool has_failed;
};

static inline bool
is_before(const uint8_t *entry, struct search *s)
{
    if (s->view != NULL && (s->has_failed || !journal_may_touch(s->view, entry)))
        s->has_failed = true;
    return !s->has_failed && compare_keys(journal_key(entry), s->key) < 0;
}

static inline size_t
bisect(const struct pending *p, struct search *s, size_t hint)
{
    size_t lo = 0, hi = p->n;

    if (hint > 0 && is_before(p->entry[hint - 1], s)) {
        lo = hint;
        for (size_t step = 1; step <= GALLOP_MAX && lo + step <= hi; step *= 4) {
            if (is_before(p->entry[lo + step - 1], s))
                lo += step;
            else
                hi = lo + step - 1;
        }
    }
    while (lo < hi) {
        size_t middle = lo + (hi - lo) / 2;

        /* Each step misses the cache, so start on both of the possible next ones. */
        __builtin_prefetch(p->entry[lo + (middle - lo) / 2] + JOURNAL_HEAD);
        __builtin_prefetch(p->entry[middle + (hi - middle) / 2] + JOURNAL_HEAD);
        if (is_before(p->entry[middle], s))
            lo = middle + 1;
        else
            hi = middle;
    }
    return lo;
}

size_t
pending_seek(const struct pending *p, struct t4_slice key, size_t hint)
{
    return bisect(p, &(struct search){.key = key}, hint);
}

int
pending_search(const struct view *v, struct t4_slice key, size_t *hint)
{
    struct search s = {.key = key, .view = v};

    *hint = bisect(v->pending, &s, *hint <= v->pending->n ? *hint : 0);
    return s.has_failed ? NOT_IN_MEMORY : pending_verify_around(v->pending, *hint);
}

int
pending_verify(const struct pending *p, size_t at)
{
    return at >= p->n || journal_checksum(p->entry[at]) == p->checksum[at]
               ? 0
               : MDB_CORRUPTED;
}

int
pending_verify_around(const struct pending *p, size_t at)
{
    int rc = pending_verify(p, at);

    return rc == 0 && at > 0 ? pending_verify(p, at - 1) : rc;
}

int
pending_find(const struct pending *p, struct t4_slice key, size_t *hint,
             const uint8_t **entry)
{
    size_t at;

    *entry = NULL;
    if (p == NULL)
        return 0;
    at = *hint = pending_seek(p, key, *hint);
    if (at < p->n && compare_keys(journal_key(p->entry[at]), key) == 0)
        *entry = p->entry[at];
    return pending_verify_around(p, at);
}

static struct pending *
pending_new(size_t entries)
{
    size_t capacity = roundup(entries, SIZE_STEP);
    struct pending *p =
        malloc(sizeof *p + capacity * (sizeof p->entry[0] + sizeof p->checksum[0]));

    if (p != NULL)
        *p = (struct pending){.references = 1, .checksum = (void *)(p->entry + capacity)};
    return p;
}

static void
append(struct pending *p, const uint8_t *entry)
{
    p->checksum[p->n] = journal_checksum(entry);
    p->entry[p->n++] = entry;
}

void
pending_release(struct pending *p)
{
    if (p == NULL || --p->references > 0)
        return;
    free(p->own.bytes);
    free(p);
}

/* --- from the file ------------------------------------------------------------------ */

struct numbered {
    const uint8_t *entry;
    size_t number; /* higher is newer */
};

static int
by_key_and_age(const void *a, const void *b)
{
    const struct numbered *x = a, *y = b;
    int order = compare_keys(journal_key(x->entry), journal_key(y->entry));

    return order != 0 ? order : (x->number > y->number) - (x->number < y->number);
}

/* Without this, each page fault would read far more of the file than one block. */
static int
read_ahead(const struct view *v, const struct journal *j)
{
    for (uint64_t id = j->first; id < j->next; id++) {
        struct t4_slice block;
        int rc = journal_block(v, id, &block);

        if (rc != 0)
            return rc;
        request_pages(v->environment, block);
    }
    return 0;
}

/* Lists the entries that are not applied yet, the oldest first. */
static int
list_entries(const struct view *v, struct state *s, struct numbered *list, size_t *n)
{
    uint64_t seen = 0;
    uint32_t checksum = 0;

    for (uint64_t id = s->journal.first; id < s->journal.next; id++) {
        struct t4_slice block;
        const uint8_t *entry;
        int rc = journal_block(v, id, &block);

        while (rc == 0 && (rc = journal_next(&block, &entry)) == 0) {
            if (++seen > s->journal.entries)
                return MDB_CORRUPTED;
            checksum += journal_checksum(entry);
            if (!journal_is_applied(s, entry))
                list[(*n)++] = (struct numbered){entry, seen};
        }
        if (rc != MDB_NOTFOUND)
            return rc;
    }
    if (!s->is_sealed)
        s->journal.checksum = checksum;
    return seen == s->journal.entries && checksum == s->journal.checksum ? 0
                                                                         : MDB_CORRUPTED;
}

int
pending_load(const struct view *v, struct state *s, struct pending **out)
{
    const struct journal *j = &s->journal;
    struct numbered *list;
    struct pending *p = NULL;
    size_t n = 0;
    int rc = read_ahead(v, j);

    *out = NULL;
    if (rc != 0 || j->entries == 0)
        return rc;
    if (j->first >= j->next || j->entries / PACK_BYTES > j->next - j->first)
        return MDB_CORRUPTED;
    list = malloc(j->entries * sizeof *list);
    rc = list != NULL ? list_entries(v, s, list, &n) : ENOMEM;
    if (rc == 0 && (p = pending_new(n)) == NULL)
        rc = ENOMEM;
    if (rc == 0) {
        qsort(list, n, sizeof *list, by_key_and_age);
        for (size_t i = 0; i < n; i++)
            if (list[i].entry[0] != JOURNAL_CANCEL &&
                (i + 1 == n || compare_keys(journal_key(list[i].entry),
                                            journal_key(list[i + 1].entry)) < 0))
                append(p, list[i].entry);
    }
    free(list);
    *out = p;
    return rc;
}

/* --- from the previous index -------------------------------------------------------- */

/* Finds the addresses that the blocks have now that they are committed. */
static int
locate(const struct writer *w, const struct blocks *b, const uint8_t **address)
{
    for (size_t i = 0; i * b->block_bytes < b->len; i++) {
        struct t4_slice block;
        int rc = journal_block(&w->view, b->first + i, &block);

        if (rc != 0)
            return rc;
        address[i] = block.data;
    }
    return 0;
}

static void
copy_entries(struct pending *to, const struct pending *from, size_t begin, size_t end,
             const uint8_t *const *address)
{
    const struct blocks own = from->own;
    const uint8_t **out = to->entry + to->n;

    for (size_t i = begin; i < end; i++) {
        size_t at = (uintptr_t)from->entry[i] - (uintptr_t)own.bytes;

        *out++ = at < own.len ? address[at / own.block_bytes] + at % own.block_bytes
                              : from->entry[i];
    }
    if (end > begin)
        memcpy(to->checksum + to->n, from->checksum + begin,
               (end - begin) * sizeof *to->checksum);
    to->n += end - begin;
}

static void
sort_fresh(const struct blocks *b, struct numbered *list)
{
    size_t n = 0;

    for (size_t at = 0; at < b->len; at += b->block_bytes) {
        struct t4_slice block = {b->bytes + at, MIN(b->block_bytes, b->len - at)};

        for (const uint8_t *entry; journal_next(&block, &entry) == 0; n++)
            list[n] = (struct numbered){entry, n};
    }
    qsort(list, n, sizeof *list, by_key_and_age);
}

int
pending_build(struct writer *w, struct pending **out)
{
    static const struct pending empty;
    const struct pending *old = w->view.pending != NULL ? w->view.pending : &empty;
    size_t blocks = old->own.len > 0 ? howmany(old->own.len, old->own.block_bytes) : 0;
    const uint8_t **address = malloc((blocks + 1) * sizeof *address);
    struct numbered *fresh = malloc((w->fresh.entries + 1) * sizeof *fresh);
    struct pending *p = pending_new(old->n + w->fresh.entries);
    size_t done = w->applied_end;
    int rc = address != NULL && fresh != NULL && p != NULL ? locate(w, &old->own, address)
                                                           : ENOMEM;

    if (rc == 0) {
        /* A transaction either applies entries or adds some. */
        copy_entries(p, old, 0, w->applied_begin, address);
        sort_fresh(&w->fresh, fresh);
        for (size_t i = 0; i < w->fresh.entries; i++) {
            size_t at = done;
            const uint8_t *replaced;

            rc = pending_find(old, journal_key(fresh[i].entry), &at, &replaced);
            if (at < done) /* the stored entries are out of order */
                rc = MDB_CORRUPTED;
            if (rc != 0)
                break;
            copy_entries(p, old, done, at, address);
            done = at + (replaced != NULL);
            if (fresh[i].entry[0] != JOURNAL_CANCEL)
                append(p, fresh[i].entry);
        }
    }
    if (rc == 0) {
        copy_entries(p, old, done, old->n, address);
        p->own = w->fresh;
        w->fresh.bytes = NULL;
        *out = p;
    } else {
        pending_release(p);
    }
    free(address);
    free(fresh);
    return rc;
}
