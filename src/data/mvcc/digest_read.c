/*
 * digest_read.c - hashes a slice of the database as readers would see it (digest.h).
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/mvcc/mvcc_int.h"

#define PIECE_STEPS 4096u /* keys and versions; about a millisecond */
#define PIECE_BYTES (2u << 20)

struct piece {
    const struct digest_slice *slice;
    struct mvcc_scan scan;
    struct buffer key;
    uint64_t oldest, sum, steps, bytes;
};

/* True if the piece ends before this place, which is then in p->key. */
static bool
ends_before(struct piece *p, struct t4_slice ikey, uint64_t stamp)
{
    buffer_clear(&p->key);
    record_key_encode(&p->key, ikey, stamp);
    if (slice_compare(buffer_slice(&p->key), p->slice->hi) < 0)
        return ++p->steps > PIECE_STEPS || p->bytes > PIECE_BYTES;
    buffer_assign(&p->key, p->slice->hi);
    return true;
}

/* NOTFOUND: the key is done.  OK: the piece ends within it. */
static t4_status
add_versions(struct piece *p, struct t4_slice ikey)
{
    struct version v;
    t4_status status;

    while ((status = mvcc_scan_version(&p->scan, &v)) == T4_OK) {
        if (ends_before(p, ikey, v.stamp))
            return T4_OK;
        if (slice_compare(buffer_slice(&p->key), p->slice->lo) >= 0)
            p->sum += digest_in_slice(p->slice, ikey, &v);
        p->bytes += ikey.len + v.value.len;
        if (v.stamp <= p->oldest)
            return T4_E_NOTFOUND;
    }
    return status;
}

/* The search starts no lower than `oldest`, to know which version is the newest there. */
static t4_status
add_keys(struct piece *p, struct mvcc_reader *r, struct t4_slice lo, uint64_t lo_stamp)
{
    uint8_t space = lo.data[0];
    struct t4_slice ikey;
    t4_status status;
    bool is_first = true;

    p->oldest = digest_oldest(p->slice, space);
    mvcc_scan_begin(&p->scan, r, lo, lo_stamp > p->oldest ? lo_stamp : p->oldest,
                    slice_of(NULL, 0), 0, digest_newest(p->slice, space));
    while ((status = mvcc_scan_key(&p->scan, &ikey)) == T4_OK) {
        if (!is_first && ends_before(p, ikey, STAMP_NEWEST))
            break;
        is_first = false;
        status = add_versions(p, ikey);
        if (status != T4_E_NOTFOUND)
            break;
    }
    mvcc_scan_end(&p->scan);
    if (status == T4_E_NOTFOUND)
        buffer_assign(&p->key, p->slice->hi);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/* Ask after the read has begun.  Spaces 's' and 'l' lose their past to each flush. */
static bool
can_see(const struct mvcc_reader *r, const struct digest_slice *s)
{
    if (s->lo.data[0] == SPACE_KEYS)
        return mvcc_compacted(r->mvcc) <= s->compacted;
    return atomic_load(&r->mvcc->flush_reach) <= s->index &&
           mvcc_flushed_index(r->mvcc) <= s->index;
}

t4_status
mvcc_digest(struct mvcc *m, const struct digest_slice *slice, uint64_t *sum,
            struct buffer *end)
{
    struct piece p = {.slice = slice};
    struct buffer scratch = {0};
    struct mvcc_reader r;
    struct t4_slice lo;
    uint64_t lo_stamp;
    t4_status status = mvcc_read_begin(m, &r);

    if (status != T4_OK)
        return status;
    if (!record_key_decode(slice->lo, &scratch, &lo, &lo_stamp))
        status = T4_E_INVALID;
    else if (!r.complete)
        status = T4_E_UNAVAILABLE;
    else if (!can_see(&r, slice))
        status = T4_E_PRECONDITION;
    else
        status = add_keys(&p, &r, lo, lo_stamp);
    mvcc_read_end(&r);
    if (status == T4_OK) {
        *sum += p.sum;
        buffer_assign(end, buffer_slice(&p.key));
    }
    buffer_free(&scratch);
    buffer_free(&p.key);
    return status;
}
