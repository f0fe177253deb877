/*
 * content.c - the bytes of a file, in the cache and on the disk.
 *
 * The cache, the disk and all images share pages until one is written, and a page of zeros
 * is NULL.  So allocating, syncing and taking an image copy no bytes.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "os/content.h"

#include <sys/mman.h>
#include <sys/param.h>

#include "base/memory.h"

struct page {
    size_t references;
    uint8_t bytes[PAGE_BYTES];
};

struct block {
    struct page *cached, *durable;
    uint64_t dirtied_by; /* the number of the oldest unsynced write, or 0 */
};

static const uint8_t zeros[PAGE_BYTES];

/* --- pages -------------------------------------------------------------------------- */

static const uint8_t *
bytes_of(const struct page *p)
{
    return p != NULL ? p->bytes : zeros;
}

static void
set_page(struct page **place, struct page *p)
{
    if (p != NULL)
        p->references++;
    if (*place != NULL && --(*place)->references == 0)
        mem_free(*place);
    *place = p;
}

static uint8_t *
writable(struct page **place)
{
    if (*place == NULL || (*place)->references > 1) {
        struct page *p = mem_alloc(sizeof *p);

        p->references = 0;
        memcpy(p->bytes, bytes_of(*place), PAGE_BYTES);
        set_page(place, p);
    }
    return (*place)->bytes;
}

static struct block *
block_at(struct content *c, size_t number)
{
    if (number >= c->n_blocks) {
        size_t n = MAX(number + 1, 2 * c->n_blocks);

        c->blocks = mem_realloc(c->blocks, n * sizeof *c->blocks);
        memset(c->blocks + c->n_blocks, 0, (n - c->n_blocks) * sizeof *c->blocks);
        c->n_blocks = n;
    }
    return &c->blocks[number];
}

/*
 * A damaged file leads its reader beyond its end, or makes it write to the mapping.  Both must
 * fault, as they do in Linux.  Other files are spared the cost.
 */
static void
protect(const struct content *c, bool is_on)
{
    if (!c->is_damaged || c->mapping == NULL)
        return;
    mprotect(c->mapping, REACH_BYTES, is_on ? PROT_NONE : PROT_READ | PROT_WRITE);
    if (is_on)
        mprotect(c->mapping, c->size, PROT_READ);
}

/* Clears everything from `size` on, in the cache or on the disk. */
static void
cut(struct content *c, uint64_t size, bool on_disk)
{
    for (size_t i = size / PAGE_BYTES; i < c->n_blocks; i++) {
        struct page **p = on_disk ? &c->blocks[i].durable : &c->blocks[i].cached;
        size_t kept = i == size / PAGE_BYTES ? size % PAGE_BYTES : 0;

        if (*p == NULL)
            continue;
        if (!on_disk && c->mapping != NULL)
            memset(c->mapping + i * PAGE_BYTES + kept, 0, PAGE_BYTES - kept);
        if (kept == 0)
            set_page(p, NULL);
        else
            memset(writable(p) + kept, 0, PAGE_BYTES - kept);
    }
}

/* --- the cache ---------------------------------------------------------------------- */

void
content_read(const struct content *c, void *out, size_t n, uint64_t offset)
{
    for (size_t done = 0, part; done < n; done += part) {
        size_t number = (offset + done) / PAGE_BYTES, at = (offset + done) % PAGE_BYTES;
        const struct page *p = number < c->n_blocks ? c->blocks[number].cached : NULL;

        part = MIN(n - done, PAGE_BYTES - at);
        memcpy((uint8_t *)out + done, bytes_of(p) + at, part);
    }
}

static void
write_in_block(struct content *c, size_t number, size_t at, const void *data, size_t n)
{
    struct block *b = block_at(c, number);

    if (b->cached == NULL && b->durable == NULL && memcmp(data, zeros, n) == 0)
        return;
    if (b->dirtied_by == 0) {
        b->dirtied_by = c->writes;
        buffer_append_u32(&c->dirty, (uint32_t)number);
    } else if (!c->is_cut && sim_percent(10)) {
        set_page(&b->durable, b->cached); /* the kernel has written it back meanwhile */
    }
    memcpy(writable(&b->cached) + at, data, n);
    if (c->mapping != NULL)
        memcpy(c->mapping + number * PAGE_BYTES + at, data, n);
}

void
content_write(struct content *c, const void *data, size_t n, uint64_t offset)
{
    c->writes++;
    protect(c, false);
    for (size_t done = 0, part; done < n; done += part) {
        size_t at = (offset + done) % PAGE_BYTES;

        part = MIN(n - done, PAGE_BYTES - at);
        write_in_block(c, (offset + done) / PAGE_BYTES, at, (const uint8_t *)data + done,
                       part);
    }
    if (n > 0)
        c->size = MAX(c->size, offset + n);
    protect(c, true);
}

void
content_resize(struct content *c, uint64_t size)
{
    protect(c, false);
    if (size < c->size) {
        cut(c, size, false);
        c->cut_to = c->is_cut ? MIN(c->cut_to, size) : size;
        c->is_cut = true;
    }
    c->size = size;
    protect(c, true);
}

uint8_t *
content_map(struct content *c)
{
    if (c->mapping != NULL)
        return c->mapping;
    c->mapping = mmap(NULL, REACH_BYTES, PROT_READ | PROT_WRITE,
                      MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    if (c->mapping == MAP_FAILED)
        sim_fail("simulator", "no address space is left to map a file");
    for (size_t i = 0; i < c->n_blocks; i++)
        if (c->blocks[i].cached != NULL)
            memcpy(c->mapping + i * PAGE_BYTES, c->blocks[i].cached->bytes, PAGE_BYTES);
    protect(c, true);
    return c->mapping;
}

/* --- the disk ----------------------------------------------------------------------- */

void
content_sync(struct content *c, uint64_t writes)
{
    size_t left = 0;

    if (c->is_cut)
        cut(c, c->cut_to, true);
    c->is_cut = false;
    c->durable_size = c->size;
    for (size_t at = 0; at < c->dirty.len; at += 4) {
        uint32_t number = get_u32le(c->dirty.data + at);
        struct block *b = &c->blocks[number];

        if (b->dirtied_by > writes) {
            put_u32le(c->dirty.data + left, number);
            left += 4;
        } else {
            set_page(&b->durable, b->cached);
            b->dirtied_by = 0;
        }
    }
    c->dirty.len = left;
}

void
content_abandon(struct content *c)
{
    for (size_t at = 0; at < c->dirty.len; at += 4)
        c->blocks[get_u32le(c->dirty.data + at)].dirtied_by = 0;
    buffer_clear(&c->dirty);
}

/* Each unsynced sector below `end` reaches the disk, or does not. */
static void
tear(struct content *c, uint64_t end)
{
    unsigned percent = SIM_PICK(unsigned, 0, 20, 50, 90, 100);

    for (size_t i = 0; i < c->dirty.len; i += 4) {
        uint64_t start = (uint64_t)get_u32le(c->dirty.data + i) * PAGE_BYTES;
        struct block *b = &c->blocks[start / PAGE_BYTES];

        for (size_t at = 0; at < PAGE_BYTES && start + at < end; at += SECTOR_BYTES)
            if (sim_percent(percent))
                memcpy(writable(&b->durable) + at, bytes_of(b->cached) + at,
                       MIN(SECTOR_BYTES, end - start - at));
    }
}

void
content_lose_power(struct content *c)
{
    bool has_new_size = (c->is_cut || c->size != c->durable_size) && sim_percent(50);

    if (has_new_size && c->is_cut)
        cut(c, c->cut_to, true);
    if (c->dirty.len > 0)
        tear(c, c->is_cut && !has_new_size ? c->cut_to : c->size);
    if (has_new_size)
        c->durable_size = c->size;
    c->size = c->durable_size;
    c->is_cut = false;
    cut(c, c->size, true);
    content_abandon(c);
    protect(c, false);
    for (size_t i = 0; i < c->n_blocks; i++) {
        struct block *b = &c->blocks[i];

        if (b->cached != b->durable && c->mapping != NULL)
            memcpy(c->mapping + i * PAGE_BYTES, bytes_of(b->durable), PAGE_BYTES);
        set_page(&b->cached, b->durable);
    }
    protect(c, true);
}

void
content_copy(struct content *to, const struct content *from)
{
    *to = (struct content){
        .size = from->size, .is_damaged = from->is_damaged, .durable_size = from->size};
    for (size_t i = from->n_blocks; i-- > 0;) {
        if (from->blocks[i].cached != NULL) {
            struct block *b = block_at(to, i);

            set_page(&b->cached, from->blocks[i].cached);
            set_page(&b->durable, b->cached);
        }
    }
}

void
content_flip_bit(struct content *c, uint64_t offset, unsigned bit)
{
    struct block *b = block_at(c, offset / PAGE_BYTES);

    writable(&b->cached)[offset % PAGE_BYTES] ^= (uint8_t)(1u << bit);
    set_page(&b->durable, b->cached);
    c->is_damaged = true;
    protect(c, false);
    if (c->mapping != NULL)
        c->mapping[offset] ^= (uint8_t)(1u << bit);
    protect(c, true);
}

void
content_free(struct content *c)
{
    if (c->mapping != NULL)
        munmap(c->mapping, REACH_BYTES);
    c->mapping = NULL;
    cut(c, 0, false);
    cut(c, 0, true);
    mem_free(c->blocks);
    buffer_free(&c->dirty);
}
