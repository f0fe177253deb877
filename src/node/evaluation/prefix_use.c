/*
 * prefix_use.c - the table of prefixes with a quota, and how writes change their bytes.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/array.h"
#include "base/assert.h"
#include "base/memory.h"
#include "node/evaluation/prefix_use_int.h"

#define RECORD_FORMAT 1
#define KEY_HEAD_BYTES (sizeof PREFIX_USE_KEY - 1)

/* --- the table ---------------------------------------------------------------------- */

/* Returns the number of rows whose prefix does not sort after `key`. */
static size_t
rows_through(const struct prefix_uses *t, struct t4_slice key)
{
    return partition_point(i, t->n, slice_compare(t->row[i]->prefix, key) <= 0);
}

struct prefix_use *
prefix_uses_find(const struct prefix_uses *t, struct t4_slice prefix)
{
    size_t n = rows_through(t, prefix);

    return n > 0 && slice_equal(t->row[n - 1]->prefix, prefix) ? t->row[n - 1] : NULL;
}

static struct prefix_use *
find_or_add(struct prefix_uses *t, struct t4_slice prefix)
{
    struct prefix_use *p = prefix_uses_find(t, prefix);
    size_t i = rows_through(t, prefix);
    uint8_t *key;

    if (p != NULL)
        return p;
    p = mem_zalloc(sizeof *p + KEY_HEAD_BYTES + prefix.len);
    key = memcpy(p + 1, PREFIX_USE_KEY, KEY_HEAD_BYTES);
    p->prefix =
        slice_of(memcpy(key + KEY_HEAD_BYTES, prefix.data, prefix.len), prefix.len);
    p->key = slice_of(key, KEY_HEAD_BYTES + prefix.len);
    p->limit = QUOTA_NONE;
    t->row = mem_realloc(t->row, (t->n + 1) * sizeof *t->row);
    memmove(&t->row[i + 1], &t->row[i], (t->n++ - i) * sizeof *t->row);
    t->knows_parents = false;
    return t->row[i] = p;
}

static void
free_row(struct prefix_use *p)
{
    buffer_free(&p->next);
    mem_free(p);
}

static void
remove_row(struct prefix_uses *t, struct prefix_use *p)
{
    size_t next = rows_through(t, p->prefix);

    prefix_uses_begin(t); /* the list of touched rows may include it */
    memmove(&t->row[next - 1], &t->row[next], (t->n-- - next) * sizeof *t->row);
    t->knows_parents = false;
    free_row(p);
}

void
prefix_uses_clear(struct prefix_uses *t)
{
    while (t->n > 0)
        free_row(t->row[--t->n]);
    mem_free(t->row);
    t->row = NULL;
    t->touched = NULL;
    buffer_free(&t->ikey);
    buffer_free(&t->records);
}

/*
 * Returns the longest prefix of `key` among the first n rows, none of which sorts after it.
 * Any such prefix is also one of the last of those rows.
 */
static struct prefix_use *
innermost(const struct prefix_uses *t, size_t n, struct t4_slice key)
{
    struct prefix_use *p = n > 0 ? t->row[n - 1] : NULL;

    while (p != NULL && !slice_has_prefix(key, p->prefix))
        p = p->parent;
    return p;
}

static void
find_parents(struct prefix_uses *t)
{
    for (size_t i = 0; i < t->n; i++)
        t->row[i]->parent = innermost(t, i, t->row[i]->prefix);
    t->knows_parents = true;
}

/* --- records ------------------------------------------------------------------------ */

struct mutation
prefix_use_record(struct prefix_use *p, uint64_t bytes)
{
    p->value[0] = RECORD_FORMAT;
    put_u64le(p->value + 1, bytes);
    return (struct mutation){.space = SPACE_SYSTEM,
                             .key = p->key,
                             .value = slice_of(p->value, sizeof p->value)};
}

bool
prefix_use_decode(struct t4_slice value, uint64_t *bytes)
{
    struct byte_reader r = reader_of(value);
    bool is_known = reader_u8(&r) == RECORD_FORMAT;

    *bytes = reader_u64(&r);
    return is_known && !r.bad && reader_left(&r) == 0 && *bytes <= INT64_MAX;
}

bool
prefix_uses_apply(struct prefix_uses *t, struct t4_slice key,
                  const struct t4_slice *value)
{
    struct prefix_use *p;
    struct quota quota;
    uint64_t bytes = 0;

    if (prefix_use_is_key(key)) {
        if (value != NULL && !prefix_use_decode(*value, &bytes))
            return false;
        p = find_or_add(t, slice_of(key.data + KEY_HEAD_BYTES, key.len - KEY_HEAD_BYTES));
        p->is_logged = value != NULL;
        p->bytes = bytes;
        buffer_free(&p->next);
    } else if (quota_decode(key, value, &quota) && quota.subject == QUOTA_PREFIX) {
        p = find_or_add(t, quota.name);
        p->limit = quota.limit[QUOTA_BYTES];
    } else {
        return true;
    }
    if (!p->is_logged && p->limit == QUOTA_NONE)
        remove_row(t, p);
    else if (!p->is_logged || p->limit == QUOTA_NONE)
        atomic_store(&t->is_unsettled, true);
    return true;
}

void
prefix_use_enter_term(struct prefix_use *p, uint64_t term)
{
    if (p->is_logged || p->term == term)
        return;
    p->term = term;
    p->bytes = 0;
    p->is_new = false;
    buffer_clear(&p->next);
}

/* --- writes ------------------------------------------------------------------------- */

void
prefix_uses_begin(struct prefix_uses *t)
{
    for (; t->touched != NULL; t->touched = t->touched->next_touched)
        t->touched->is_touched = false;
}

static t4_status
growth_of(struct prefix_uses *t, struct mvcc_reader *before, const struct mutation *m,
          int64_t *growth)
{
    struct version old;
    t4_status status;

    buffer_clear(&t->ikey);
    buffer_append_u8(&t->ikey, SPACE_KEYS);
    buffer_append_slice(&t->ikey, m->key);
    status = mvcc_get(before, buffer_slice(&t->ikey), STAMP_NEWEST, &old);
    *growth = m->flags & MUTATION_TOMBSTONE ? 0 : (int64_t)(m->key.len + m->value.len);
    if (status == T4_OK && !(old.flags & VERSION_TOMBSTONE))
        *growth -= (int64_t)(m->key.len + old.value.len);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

t4_status
prefix_uses_weigh(struct prefix_uses *t, struct mvcc_reader *before, uint64_t term,
                  const struct mutation *m)
{
    struct prefix_use *p;
    int64_t growth = 0;
    t4_status status;

    if (!t->knows_parents)
        find_parents(t);
    p = m->space == SPACE_KEYS ? innermost(t, rows_through(t, m->key), m->key) : NULL;
    status = p != NULL ? growth_of(t, before, m, &growth) : T4_OK;
    for (; p != NULL && growth != 0; p = p->parent) {
        if (!p->is_touched) {
            prefix_use_enter_term(p, term);
            p->growth = p->counted_growth = 0;
            p->is_touched = true;
            p->next_touched = t->touched;
            t->touched = p;
        }
        p->growth += growth;
        if (p->is_logged || slice_compare(m->key, buffer_slice(&p->next)) < 0)
            p->counted_growth += growth;
    }
    return status;
}

static uint64_t
bytes_after(const struct prefix_use *p)
{
    int64_t bytes = (int64_t)p->bytes + p->counted_growth;

    ASSERT(bytes >= 0);
    return bytes > 0 ? (uint64_t)bytes : 0;
}

const struct mutation *
prefix_uses_records(struct prefix_uses *t, size_t *n)
{
    buffer_clear(&t->records);
    for (struct prefix_use *p = t->touched; p != NULL; p = p->next_touched) {
        struct mutation record = prefix_use_record(p, bytes_after(p));

        if (p->is_logged && p->growth != 0)
            buffer_append(&t->records, &record, sizeof record);
    }
    *n = t->records.len / sizeof(struct mutation);
    return (const void *)t->records.data;
}

void
prefix_uses_commit(struct prefix_uses *t)
{
    for (struct prefix_use *p = t->touched; p != NULL; p = p->next_touched)
        p->bytes = bytes_after(p);
}
