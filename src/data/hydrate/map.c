/*
 * map.c - which parts of the key space are ready: units, intervals within them, the mark.
 *
 * Units divide the spaces 'k' and 'l' at first keys of files, so the background reads
 * most files only once.  (Space 's' is seeded.)  If part of a unit was needed before its
 * turn, an interval in memory records that.  After a restart, it is fetched again when
 * needed.
 *
 * The mark (engine record): u8 format (1) · u32 length · the checkpoint's text
 * (format/objects.h) · u32 number of units · one bit for each, done or not · u32 CRC-32C.
 * The units follow from the checkpoint alone.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "base/array.h"
#include "base/crc32c.h"
#include "base/memory.h"
#include "base/scale.h"
#include "data/hydrate/hydrate_int.h"
#include "format/entry.h"

#define MARK_FORMAT 1

/* --- units -------------------------------------------------------------------------- */

static int
by_first(const void *a, const void *b)
{
    const struct run_sst *const *x = a, *const *y = b;
    int order = slice_compare((*x)->info.first, (*y)->info.first);

    /* Sort equal ones by name, because the units must come out the same each time. */
    return order != 0 ? order
                      : memcmp((*x)->info.sha256, (*y)->info.sha256, SHA256_BYTES);
}

static struct unit *
add_unit(struct hydration *h, struct t4_slice lo)
{
    struct unit *u;

    if (h->n_units % 64 == 0)
        h->unit = mem_realloc(h->unit, (h->n_units + 64) * sizeof *h->unit);
    u = &h->unit[h->n_units++];
    *u = (struct unit){0};
    buffer_append_slice(&u->lo, lo);
    return u;
}

/* Returns every file of every run, sorted by first key. */
static const struct run_sst **
all_files(const struct hydration *h, size_t *n)
{
    const struct run_sst **all;
    size_t total = 0;

    for (uint32_t r = 0; r < h->checkpoint.n_runs; r++)
        total += h->run[r].n;
    all = mem_alloc((total + 1) * sizeof *all);
    *n = 0;
    for (uint32_t r = 0; r < h->checkpoint.n_runs; r++)
        for (size_t i = 0; i < h->run[r].n; i++)
            all[(*n)++] = &h->run[r].sst[i];
    qsort(all, total, sizeof *all, by_first);
    return all;
}

bool
map_build(struct hydration *h)
{
    static const uint8_t begin[1] = {SPACE_KEYS};
    size_t n;
    const struct run_sst **file = all_files(h, &n);
    struct unit *u = add_unit(h, slice_of(begin, 1));

    for (size_t i = 0; i < n; i++) {
        const struct sst_info *info = &file[i]->info;

        if (u->bytes >= scaled(UNIT_BYTES) &&
            slice_compare(info->first, buffer_slice(&u->lo)) > 0)
            u = add_unit(h, info->first);
        u->bytes += info->raw_bytes;
        h->bytes += info->raw_bytes;
    }
    mem_free(file);
    if (h->mark_units == 0)
        return true;
    if (h->mark_units != h->n_units)
        return false;
    for (uint32_t i = 0; i < h->n_units; i++)
        if (h->mark_bits.data[i / 8] & 1u << i % 8)
            map_unit_done(h, i);
    return true;
}

uint32_t
map_unit_of(const struct hydration *h, struct t4_slice ikey)
{
    size_t n = partition_point(i, h->n_units,
                               slice_compare(buffer_slice(&h->unit[i].lo), ikey) <= 0);

    return n > 0 ? n - 1 : 0;
}

struct t4_slice
map_unit_end(const struct hydration *h, uint32_t unit)
{
    static const uint8_t end[1] = {SPACE_SYSTEM};

    return unit + 1 < h->n_units ? buffer_slice(&h->unit[unit + 1].lo) : slice_of(end, 1);
}

/* --- intervals ---------------------------------------------------------------------- */

static struct t4_slice
interval_lo(const struct interval *i)
{
    return slice_of(i->lo, i->lo_bytes);
}

static struct t4_slice
interval_hi(const struct interval *i)
{
    return slice_of(i->lo + i->lo_bytes, i->hi_bytes);
}

/* The number of intervals that begin at or below `ikey`. */
static uint32_t
begin_below(const struct unit *u, struct t4_slice ikey)
{
    return partition_point(i, u->n,
                           slice_compare(interval_lo(&u->interval[i]), ikey) <= 0);
}

bool
map_covers(const struct unit *u, struct t4_slice lo, struct t4_slice hi)
{
    uint32_t at = begin_below(u, lo);
    const struct interval *i;

    if (at == 0)
        return false;
    i = &u->interval[at - 1];
    return hi.len == 0 ? slice_compare(lo, interval_hi(i)) < 0
                       : slice_compare(hi, interval_hi(i)) <= 0;
}

static void
free_intervals(struct unit *u)
{
    for (uint32_t i = 0; i < u->n; i++)
        mem_free(u->interval[i].lo);
    mem_free(u->interval);
    u->interval = NULL;
    u->n = u->capacity = 0;
}

void
map_add_interval(struct unit *u, struct t4_slice lo, struct t4_slice hi)
{
    static const uint8_t zero[1] = {0};
    uint32_t at = begin_below(u, lo), end;
    struct buffer merged = {0};
    struct interval new;

    if (u->done || map_covers(u, lo, hi))
        return;
    buffer_append_slice(&merged, lo);
    new.lo_bytes = (uint32_t)lo.len;
    buffer_append_slice(&merged, hi.len > 0 ? hi : lo);
    if (hi.len == 0) /* a single key: the interval ends at the next possible key */
        buffer_append(&merged, zero, 1);
    new.hi_bytes = (uint32_t)(merged.len - lo.len);
    new.lo = mem_alloc(merged.len);
    memcpy(new.lo, merged.data, merged.len);
    buffer_free(&merged);
    /*
     * Remove intervals within the new one.  One that only overlaps may stay: it does no
     * harm.
     */
    for (end = at; end < u->n &&
                   slice_compare(interval_hi(&u->interval[end]), interval_hi(&new)) <= 0;
         end++)
        mem_free(u->interval[end].lo);
    array_make_room(u->interval, u->n, u->capacity);
    memmove(&u->interval[at + 1], &u->interval[end], (u->n - end) * sizeof *u->interval);
    u->interval[at] = new;
    u->n = at + 1 + (u->n - end);
}

void
map_unit_done(struct hydration *h, uint32_t unit)
{
    struct unit *u = &h->unit[unit];

    ASSERT(mutex_is_held(&h->lock));
    if (u->done)
        return;
    u->done = true;
    u->failed = false;
    h->n_done++;
    h->bytes_done += u->bytes;
    free_intervals(u);
}

void
map_free(struct hydration *h)
{
    for (uint32_t i = 0; i < h->n_units; i++) {
        free_intervals(&h->unit[i]);
        buffer_free(&h->unit[i].lo);
    }
    mem_free(h->unit);
    h->unit = NULL;
    h->n_units = 0;
}

/* --- the mark ----------------------------------------------------------------------- */

void
mark_encode(const struct hydration *h, uint32_t extra, struct buffer *out)
{
    size_t start = out->len;
    struct buffer text = {0};

    ASSERT(mutex_is_held(&h->lock));
    checkpoint_encode(&text, &h->checkpoint);
    buffer_append_u8(out, MARK_FORMAT);
    buffer_append_u32(out, (uint32_t)text.len);
    buffer_append_slice(out, buffer_slice(&text));
    buffer_append_u32(out, h->n_units);
    for (uint32_t i = 0; i < h->n_units; i += 8) {
        uint8_t bits = 0;

        for (uint32_t k = i; k < i + 8 && k < h->n_units; k++)
            if (h->unit[k].done || k == extra)
                bits = (uint8_t)(bits | 1u << k % 8);
        buffer_append_u8(out, bits);
    }
    buffer_append_u32(out, crc32c(0, out->data + start, out->len - start));
    buffer_free(&text);
}

bool
mark_decode(struct hydration *h, struct t4_slice mark)
{
    struct byte_reader r = reader_of(mark);
    struct t4_slice text, bits;

    if (mark.len < 13 || reader_u8(&r) != MARK_FORMAT ||
        crc32c(0, mark.data, mark.len - 4) != get_u32le(mark.data + mark.len - 4))
        return false;
    text = reader_bytes(&r, reader_u32(&r));
    h->mark_units = reader_u32(&r);
    bits = reader_bytes(&r, (h->mark_units + 7) / 8);
    if (r.bad || r.end - r.next != 4 || checkpoint_decode(text, &h->checkpoint) != T4_OK)
        return false;
    buffer_append_slice(&h->mark_bits, bits);
    return true;
}

bool
hydration_mark_read(struct t4_slice mark, struct hydration_mark *out)
{
    struct hydration *h = mem_zalloc(sizeof *h);
    bool good = mark_decode(h, mark);

    *out = (struct hydration_mark){h->checkpoint.revision, h->mark_units, 0};
    for (uint32_t i = 0; good && i < h->mark_units; i++)
        out->done += h->mark_bits.data[i / 8] >> i % 8 & 1u;
    buffer_free(&h->mark_bits);
    mem_free(h);
    return good;
}
