/*
 * count_journal.c - the creates and deletes of recent flushes, for counts in the past.
 *
 * The changes of one flush are sorted by key, and cut into chunks.  Each chunk has the sum
 * of those before it, so two chunks tell what the whole flush did to a range.
 *
 * Name: u64 big endian revision of the flush's newest change · the internal key at which the
 * chunk ends; the last one ends with the space.  Value: varint revision of the flush's oldest
 * change · varint creates minus deletes in the chunks before · for each change: its key
 * (count_key_encode()) · varint 2 * (its revision - the oldest), plus 1 for a delete.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/mvcc/mvcc_int.h"

#define CHUNK_BYTES (12u * INTERVAL_KEYS)
#define CHUNKS_MAX (40u * INTERVAL_KEYS) /* also if nobody compacts */

static void
name_encode(struct buffer *out, int64_t newest, struct t4_slice ikey)
{
    buffer_clear(out);
    put_u64be(buffer_reserve(out, 8), (uint64_t)newest);
    out->len = 8;
    buffer_append_slice(out, ikey);
}

/* --- reading ------------------------------------------------------------------------ */

struct chunk {
    int64_t oldest, newest, before;
    struct t4_slice end;
    struct byte_reader changes;
};

/*
 * Finds the first chunk that ends at or above ikey, in the first flush with a change at or
 * above the revision.
 */
static t4_status
chunk_find(struct mvcc_reader *r, const struct count_head *head, int64_t revision,
           struct t4_slice ikey, struct chunk *c)
{
    struct count_record record;
    t4_status status;

    name_encode(&r->key, revision, ikey);
    status =
        count_record_seek(r, head->epoch, COUNT_JOURNAL, buffer_slice(&r->key), &record);
    if (status != T4_OK)
        return status;
    if (record.epoch != head->epoch || record.kind != COUNT_JOURNAL ||
        record.name.len < 8)
        return T4_E_NOTFOUND;
    c->newest = (int64_t)get_u64be(record.name.data);
    c->end = slice_of(record.name.data + 8, record.name.len - 8);
    c->oldest = (int64_t)reader_varint(&record.value);
    c->before = (int64_t)reader_varint(&record.value);
    c->changes = record.value;
    return T4_OK;
}

/* Adds the chunk's changes from lo up to hi to *net. */
static void
chunk_add(struct change_sum *s, struct chunk *c, struct t4_slice lo, struct t4_slice hi,
          int64_t *net)
{
    struct buffer *key = &s->reader->key;
    uint64_t n = 0;

    buffer_clear(key);
    for (; reader_left(&c->changes) > 0; n++) {
        uint64_t change;
        int64_t revision;

        count_key_decode(&c->changes, key);
        change = reader_varint(&c->changes);
        revision = c->oldest + (int64_t)(change / 2);
        if (slice_compare(buffer_slice(key), hi) >= 0)
            break;
        if (revision > s->after && revision <= s->through &&
            slice_compare(buffer_slice(key), lo) >= 0)
            *net += change % 2 == 0 ? 1 : -1;
    }
    take_steps(&s->steps, LOOKUP_STEPS / 2 + n / CHANGES_PER_STEP);
}

/* As chunk_find(), within a flush that exists. */
static t4_status
chunk_of(struct change_sum *s, const struct count_head *head, int64_t newest,
         struct t4_slice ikey, struct chunk *c)
{
    t4_status status = s->hurried && s->steps == 0
                           ? T4_E_BUSY
                           : chunk_find(s->reader, head, newest, ikey, c);

    return status == T4_E_NOTFOUND || (status == T4_OK && c->newest != newest)
               ? mvcc_note_damage(s->reader->mvcc, T4_E_CORRUPT)
               : status;
}

/* For a flush whose changes all count: sums those below ikey. */
static t4_status
sum_below(struct change_sum *s, const struct count_head *head, int64_t newest,
          struct t4_slice ikey, int64_t *net)
{
    struct chunk c;
    t4_status status = chunk_of(s, head, newest, ikey, &c);

    if (status == T4_OK) {
        *net = c.before;
        chunk_add(s, &c, KEYS_BEGIN, ikey, net);
    }
    return status;
}

static t4_status
sum_whole_flush(struct change_sum *s, const struct count_head *head, int64_t newest)
{
    int64_t below_lo = 0, below_hi = 0;
    t4_status status = sum_below(s, head, newest, s->lo, &below_lo);

    if (status == T4_OK)
        status = sum_below(s, head, newest, s->hi, &below_hi);
    s->net += below_hi - below_lo;
    return status;
}

static t4_status
sum_part_of_flush(struct change_sum *s, const struct count_head *head, int64_t newest)
{
    struct buffer at = {0};
    struct chunk c;
    t4_status status;

    buffer_assign(&at, s->lo);
    while ((status = chunk_of(s, head, newest, buffer_slice(&at), &c)) == T4_OK) {
        chunk_add(s, &c, s->lo, s->hi, &s->net);
        if (slice_compare(c.end, s->hi) >= 0)
            break;
        buffer_assign(&at, c.end);
        buffer_append_u8(&at, 0);
    }
    buffer_free(&at);
    return status;
}

t4_status
sum_journal(struct change_sum *s, const struct count_head *head)
{
    struct chunk c = {.newest = s->after};
    t4_status status = T4_OK;

    ASSERT(s->after >= head->since);
    while (status == T4_OK && c.newest < s->through) {
        status = chunk_find(s->reader, head, c.newest + 1, KEYS_BEGIN, &c);
        if (status == T4_OK && c.oldest <= s->through)
            status = c.oldest > s->after && c.newest <= s->through
                         ? sum_whole_flush(s, head, c.newest)
                         : sum_part_of_flush(s, head, c.newest);
    }
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/* --- writing ------------------------------------------------------------------------ */

void
journal_put(struct mvcc *m, struct count_head *head, const struct change *change,
            size_t n)
{
    int64_t oldest = INT64_MAX, newest = 0, net = 0;
    struct buffer name = {0}, value = {0};

    for (size_t i = 0; i < n; i++) {
        oldest = change[i].revision < oldest ? change[i].revision : oldest;
        newest = change[i].revision > newest ? change[i].revision : newest;
    }
    for (size_t i = 0; i < n; head->chunks++) {
        struct t4_slice before = {0};

        buffer_clear(&value);
        buffer_append_varint(&value, (uint64_t)oldest);
        buffer_append_varint(&value, (uint64_t)net);
        /* The changes of one key stay together. */
        for (; i < n && (value.len < CHUNK_BYTES || slice_equal(change[i].ikey, before));
             i++) {
            count_key_encode(&value, before, change[i].ikey);
            buffer_append_varint(&value, 2 * (uint64_t)(change[i].revision - oldest) +
                                             (change[i].what == CHANGE_DELETES));
            net += change_net(change[i].what);
            before = change[i].ikey;
        }
        name_encode(&name, newest, i < n ? change[i].ikey : KEYS_END);
        count_record_write(m, head->epoch, COUNT_JOURNAL, buffer_slice(&name), &value);
    }
    buffer_free(&name);
    buffer_free(&value);
}

/* Takes a record of the current epoch off the head, unless it is still needed. */
static bool
give_up(struct mvcc_reader *r, struct count_head *head, const struct count_record *record)
{
    int64_t newest;

    if (record->kind != COUNT_JOURNAL || record->name.len < 8)
        return false;
    newest = (int64_t)get_u64be(record->name.data);
    /* While the engine is filled, counts start from the checkpoint's, and need it all. */
    if (newest > head->since && (!r->complete || (newest > mvcc_compacted(r->mvcc) &&
                                                  head->chunks <= CHUNKS_MAX)))
        return false;
    if (newest > head->since)
        head->since = newest;
    head->chunks--;
    return true;
}

t4_status
journal_trim(struct mvcc_reader *r, struct count_head *head, bool *more)
{
    struct count_record record;
    t4_status status = count_record_seek(r, 0, COUNT_JOURNAL, slice_of("", 0), &record);

    *more = false;
    for (; status == T4_OK; status = count_record_next(r, &record)) {
        *more = mvcc_slice_full(r->mvcc);
        if (*more || (record.epoch == head->epoch && !give_up(r, head, &record)))
            break;
        mvcc_slice_delete(&r->mvcc->job, record.key);
    }
    return status == T4_E_NOTFOUND ? T4_OK : status;
}
