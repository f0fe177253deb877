/*
 * count_table.c - reads and writes the table of counts, a group of intervals per record.
 *
 * Name: the internal key at which the group ends, so a seek finds the group of a key.
 * Value: varint keys of all intervals · varint their largest `changed` · varint length,
 * first key · for each interval: its first key (count_key_encode()) · varint keys · varint
 * load · varint changed.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/array.h"
#include "base/memory.h"
#include "data/mvcc/mvcc_int.h"

static t4_status
take(struct mvcc *m, const struct count_head *head, t4_status status,
     struct count_record *record, struct group *g)
{
    if (status != T4_OK && status != T4_E_NOTFOUND)
        return status;
    /* The groups cover the whole space, so there is one for every key. */
    if (status != T4_OK || record->epoch != head->epoch || record->kind != COUNT_TABLE)
        return mvcc_note_damage(m, T4_E_CORRUPT);
    g->n = 0;
    g->keys = (int64_t)reader_varint(&record->value);
    g->changed = (int64_t)reader_varint(&record->value);
    g->first = reader_counted(&record->value);
    g->encoded = record->value;
    return T4_OK;
}

t4_status
group_find(struct mvcc_reader *r, const struct count_head *head, struct t4_slice ikey,
           struct group *g)
{
    struct count_record record = {0};
    t4_status status;

    if (!head->has_table) {
        g->n = 0;
        g->changed = UNCOUNTED;
        g->first = KEYS_BEGIN;
        g->encoded = (struct byte_reader){0};
        group_append(g, KEYS_BEGIN, (struct interval){.changed = UNCOUNTED});
        buffer_assign(&g->end, KEYS_END);
        return T4_OK;
    }
    status = count_record_seek(r, head->epoch, COUNT_TABLE, ikey, &record);
    if (status == T4_OK && slice_equal(record.name, ikey))
        status = count_record_next(r, &record);
    status = take(r->mvcc, head, status, &record, g);
    if (status != T4_OK)
        return status;
    if (slice_compare(g->first, ikey) > 0 || slice_compare(ikey, record.name) >= 0)
        return mvcc_note_damage(r->mvcc, T4_E_CORRUPT);
    buffer_assign(&g->end, record.name);
    return T4_OK;
}

t4_status
group_next(struct mvcc_reader *r, const struct count_head *head, struct group *g)
{
    struct count_record record = {0};
    t4_status status = take(r->mvcc, head, count_record_next(r, &record), &record, g);

    if (status != T4_OK)
        return status;
    if (!slice_equal(g->first, buffer_slice(&g->end)))
        return mvcc_note_damage(r->mvcc, T4_E_CORRUPT);
    buffer_assign(&g->end, record.name);
    return T4_OK;
}

t4_status
group_decode(struct mvcc *m, struct group *g)
{
    struct byte_reader *in = &g->encoded;
    struct buffer first = {0};

    buffer_append_slice(&first, g->first);
    while (reader_left(in) > 0) {
        struct interval interval = {0};

        count_key_decode(in, &first);
        interval.keys = (int64_t)reader_varint(in);
        interval.load = (int64_t)reader_varint(in);
        interval.changed = (int64_t)reader_varint(in);
        group_append(g, buffer_slice(&first), interval);
    }
    buffer_free(&first);
    return in->bad || g->n == 0 ? mvcc_note_damage(m, T4_E_CORRUPT) : T4_OK;
}

void
group_append(struct group *g, struct t4_slice first, struct interval interval)
{
    if (g->n == 0)
        buffer_clear(&g->bytes);
    array_make_room(g->interval, g->n, g->capacity);
    interval.at = g->bytes.len;
    interval.length = first.len;
    buffer_append_slice(&g->bytes, first);
    g->interval[g->n++] = interval;
}

static void
encode(struct buffer *out, const struct group *g, size_t from, size_t to)
{
    int64_t keys = 0, changed = 0;

    for (size_t i = from; i < to; i++) {
        keys += g->interval[i].keys;
        if (g->interval[i].changed > changed)
            changed = g->interval[i].changed;
    }
    buffer_append_varint(out, (uint64_t)keys);
    buffer_append_varint(out, (uint64_t)changed);
    buffer_append_counted(out, group_key(g, from));
    for (size_t i = from; i < to; i++) {
        count_key_encode(out, group_key(g, i > from ? i - 1 : i), group_key(g, i));
        buffer_append_varint(out, (uint64_t)g->interval[i].keys);
        buffer_append_varint(out, (uint64_t)g->interval[i].load);
        buffer_append_varint(out, (uint64_t)g->interval[i].changed);
    }
}

void
group_put(struct mvcc *m, const struct count_head *head, const struct group *g)
{
    size_t records = (g->n + GROUP_INTERVALS - 1) / GROUP_INTERVALS;
    struct buffer value = {0};

    for (size_t i = 0; i < records; i++) {
        size_t from = i * g->n / records, to = (i + 1) * g->n / records;

        buffer_clear(&value);
        encode(&value, g, from, to);
        count_record_write(m, head->epoch, COUNT_TABLE, group_key(g, to), &value);
    }
    buffer_free(&value);
}

void
group_free(struct group *g)
{
    mem_free(g->interval);
    buffer_free(&g->bytes);
    buffer_free(&g->end);
}
