/*
 * engine_hash.c - keeps the hash of the engine's records up to date.  See engine_hash.h.
 *
 * Key: 0x01 "hash".  Value: u8 format (1) · u64 epoch · u64 flushed index · u8 known ·
 * u64 writes · u64 newest stamp · total and swept, each as u64 records, all, system ·
 * the position · u32 CRC-32C of the key and of the bytes before it.
 *
 * We write the epoch 0.  A record with another one dates from a data format below 5, in which
 * t4 0.4.0 may have written without updating it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "base/crc32c.h"
#include "base/memory.h"
#include "data/mvcc/mvcc_int.h"

#define HASH_FORMAT 1

void
record_sums_add(struct record_sums *s, struct t4_slice key, uint64_t digest, int sign)
{
    s->records += (uint64_t)sign;
    s->all += (uint64_t)sign * digest;
    if (key.data[0] == SPACE_SYSTEM ||
        (key.data[0] == OWN_SPACE &&
         (slice_equal(key, mvcc_state_key()) || slice_equal(key, MARK_KEY))))
        s->system += (uint64_t)sign * digest;
}

void
engine_hash_note_stamp(struct engine_hash *h, struct t4_slice key)
{
    uint64_t stamp =
        key.len > 8 && key.data[0] == SPACE_KEYS ? ~get_u64be(key.data + key.len - 8) : 0;

    if (stamp > h->newest)
        h->newest = stamp;
}

/* --- the record --------------------------------------------------------------------- */

static void
sums_encode(struct buffer *out, const struct record_sums *s)
{
    buffer_append_u64(out, s->records);
    buffer_append_u64(out, s->all);
    buffer_append_u64(out, s->system);
}

static void
sums_decode(struct byte_reader *in, struct record_sums *s)
{
    s->records = reader_u64(in);
    s->all = reader_u64(in);
    s->system = reader_u64(in);
}

static void
encode(struct buffer *out, const struct engine_hash *h, uint64_t flushed)
{
    buffer_append_u8(out, HASH_FORMAT);
    buffer_append_u64(out, 0);
    buffer_append_u64(out, flushed);
    buffer_append_u8(out, h->is_known);
    buffer_append_u64(out, h->writes);
    buffer_append_u64(out, h->newest);
    sums_encode(out, &h->total);
    sums_encode(out, &h->swept);
    buffer_append_slice(out, buffer_slice(&h->position));
    buffer_append_u32(
        out, crc32c(crc32c(0, HASH_KEY.data, HASH_KEY.len), out->data, out->len));
}

/* An outdated record leaves *h unknown. */
static t4_status
decode(struct t4_slice value, uint64_t flushed, struct engine_hash *h)
{
    struct byte_reader in;

    if (!record_verify(HASH_KEY, value))
        return T4_E_CORRUPT;
    in = reader_of(slice_of(value.data, value.len - 4));
    if (reader_u8(&in) != HASH_FORMAT || reader_u64(&in) != 0 ||
        reader_u64(&in) != flushed)
        return T4_OK;
    h->is_known = reader_u8(&in) != 0;
    h->writes = reader_u64(&in);
    h->newest = reader_u64(&in);
    sums_decode(&in, &h->total);
    sums_decode(&in, &h->swept);
    if (in.bad)
        return T4_E_CORRUPT;
    buffer_assign(&h->position, slice_of(in.next, reader_left(&in)));
    return T4_OK;
}

t4_status
engine_hash_read(struct mvcc_reader *r, struct engine_hash *h)
{
    struct engine *e = r->mvcc->options.engine;
    struct t4_slice key, value;
    struct mvcc_state state;
    struct t4_iter *it;
    t4_status status = mvcc_reader_state(r, &state, &(struct error){0});

    *h = (struct engine_hash){0};
    if (status == T4_OK)
        status = engine_get(e, r->snap, HASH_KEY, &value);
    if (status == T4_OK)
        return decode(value, state.flushed, h);
    if (status != T4_E_NOTFOUND || (status = engine_iter(e, r->snap, &it)) != T4_OK)
        return status;
    status = engine_seek(e, it, slice_of("", 0), &key, &value);
    engine_iter_end(e, it);
    h->is_known = status == T4_E_NOTFOUND; /* a new engine */
    return h->is_known ? T4_OK : status;
}

static t4_status
cannot_read(struct mvcc *m, t4_status status, struct error *error)
{
    return error_set(error, mvcc_note_damage(m, status),
                     "cannot read the storage engine to update its hash: %s",
                     status_text(status));
}

t4_status
hashing_load(struct mvcc *m, struct error *error)
{
    struct hashing *h = &m->hashing;
    struct mvcc_reader r = {.mvcc = m}; /* without a pin: seeding keeps readers out */
    struct engine_hash stored = {0};
    t4_status status;

    if (h->state == HASH_CURRENT)
        return T4_OK;
    status = engine_snap(m->options.engine, &r.snap);
    if (status != T4_OK)
        return cannot_read(m, status, error);
    status = engine_hash_read(&r, &stored);
    mvcc_read_end(&r);
    /* A write may have been applied although it failed. */
    if (status == T4_OK && (h->state == HASH_UNREAD || stored.writes != h->hash.writes)) {
        hashing_reset(h);
        h->hash = stored;
        buffer_assign(&h->stored_position, buffer_slice(&stored.position));
    } else {
        buffer_free(&stored.position);
    }
    if (status != T4_OK)
        return cannot_read(m, status, error);
    h->state = HASH_CURRENT;
    return T4_OK;
}

void
hashing_reset(struct hashing *h)
{
    buffer_free(&h->hash.position);
    buffer_free(&h->stored_position);
    *h = (struct hashing){0};
}

/* --- a write ------------------------------------------------------------------------ */

static void
change(struct engine_hash *h, struct t4_slice key, uint64_t digest, int sign)
{
    record_sums_add(&h->total, key, digest, sign);
    if (h->position.len > 0 && slice_compare(key, buffer_slice(&h->position)) < 0)
        record_sums_add(&h->swept, key, digest, sign);
}

static void
apply(struct engine_hash *h, const struct t4_op *op, uint64_t replaces)
{
    if (replaces != REPLACES_NOTHING)
        change(h, op->key, replaces, -1);
    if (op->kind == T4_OP_PUT) {
        change(h, op->key, digest_record(op->key, op->value), 1);
        engine_hash_note_stamp(h, op->key);
    }
}

static int
by_key_then_place(const void *a, const void *b)
{
    const struct t4_op *x = *(const struct t4_op *const *)a;
    const struct t4_op *y = *(const struct t4_op *const *)b;
    int order = slice_compare(x->key, y->key);

    return order != 0 ? order : (x > y) - (x < y);
}

static void
sort(const struct t4_op **op, size_t n)
{
    size_t sorted = 1;

    while (sorted < n && by_key_then_place(&op[sorted - 1], &op[sorted]) < 0)
        sorted++;
    if (sorted < n)
        qsort(op, n, sizeof(const struct t4_op *), by_key_then_place);
}

/*
 * Asks the engine what these operations replace.  We seek only when they have passed the
 * record that we found last, so a piece of a checkpoint that fills a gap takes one seek.
 */
static t4_status
look_up_and_apply(struct engine *e, struct engine_hash *h, const struct t4_op **op,
                  size_t n)
{
    struct t4_slice key = slice_of("", 0), value = {0};
    struct t4_snap *snap;
    struct t4_iter *it;
    t4_status status = engine_snap(e, &snap);

    if (status != T4_OK)
        return status;
    status = engine_iter(e, snap, &it);
    if (status == T4_OK) {
        sort(op, n);
        for (size_t i = 0; i < n; i++) {
            if (i + 1 < n && slice_equal(op[i]->key, op[i + 1]->key))
                continue; /* the last one wins */
            if (status == T4_OK && slice_compare(key, op[i]->key) < 0)
                status = engine_seek(e, it, op[i]->key, &key, &value);
            apply(h, op[i],
                  status == T4_OK && slice_equal(key, op[i]->key)
                      ? digest_record(key, value)
                      : REPLACES_NOTHING);
        }
        engine_iter_end(e, it);
    }
    engine_snap_end(e, snap);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

static t4_status
apply_slice(struct mvcc *m, struct engine_hash *h)
{
    const struct mvcc_job *job = &m->job;
    const struct t4_op **unknown =
        mem_alloc((job->n_ops + 1) * sizeof(const struct t4_op *));
    t4_status status = T4_OK;
    size_t n = 0;

    for (size_t i = 0; i < job->n_ops; i++)
        if (job->replaces[i] == REPLACES_UNKNOWN)
            unknown[n++] = &job->op[i];
        else
            apply(h, &job->op[i], job->replaces[i]);
    if (n > 0)
        status = look_up_and_apply(m->options.engine, h, unknown, n);
    mem_free(unknown);
    return status;
}

t4_status
hashing_write(struct mvcc *m, uint64_t flushed, struct error *error)
{
    struct mvcc_job *job = &m->job;
    struct buffer value = {0};
    struct engine_hash next;
    t4_status status = hashing_load(m, error);

    CHECK(job->n_ops < job->op_capacity);
    if (status != T4_OK)
        return status;
    next = m->hashing.hash;
    next.writes++;
    status = apply_slice(m, &next);
    if (status != T4_OK)
        return cannot_read(m, status, error);
    encode(&value, &next, flushed);
    job->op[job->n_ops] =
        (struct t4_op){.kind = T4_OP_PUT, .key = HASH_KEY, .value = buffer_slice(&value)};
    status = engine_write(m->options.engine, job->op, job->n_ops + 1, flushed, error);
    buffer_free(&value);
    if (status == T4_OK) {
        m->hashing.hash = next;
        buffer_assign(&m->hashing.stored_position, buffer_slice(&next.position));
    } else {
        m->hashing.state = HASH_AFTER_FAILURE;
    }
    return mvcc_note_damage(m, status);
}
