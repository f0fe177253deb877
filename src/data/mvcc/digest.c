/*
 * digest.c - hashes of versions and entries.
 *
 * Bytes go through CRC-32C, which processors compute quickly and alike.  Its values are
 * linear, so a mix follows before they are added up.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/mvcc/digest.h"

#include "base/crc32c.h"

#define ODD UINT64_C(0x9e3779b97f4a7c15)

/* One to one in each argument, so a change of a single field always shows. */
static uint64_t
absorb(uint64_t h, uint64_t field)
{
    return (h + field) * ODD;
}

static uint64_t
mix(uint64_t h)
{
    h = (h ^ h >> 32) * ODD;
    return h ^ h >> 29;
}

uint64_t
digest_version(struct t4_slice ikey, const struct version *v)
{
    bool is_key = ikey.data[0] == SPACE_KEYS;
    uint64_t h = absorb(crc32c(0, ikey.data, ikey.len), (uint64_t)ikey.len << 32);

    if (is_key)
        h = absorb(absorb(h, v->stamp), v->sub);
    if (v->flags & VERSION_TOMBSTONE)
        return mix(h);
    h = absorb(mix(h),
               crc32c(0, v->value.data, v->value.len) | (uint64_t)v->value.len << 32);
    if (is_key)
        h = absorb(absorb(absorb(h, (uint64_t)v->create_revision), (uint64_t)v->version),
                   (uint64_t)v->lease);
    return mix(h);
}

uint64_t
digest_entry(uint64_t index, int64_t revision, uint64_t versions)
{
    return mix(absorb(absorb(versions, index), (uint64_t)revision));
}

uint64_t
digest_record(struct t4_slice key, struct t4_slice value)
{
    size_t body = value.len >= 4 ? value.len - 4 : value.len;
    uint64_t h = absorb(body < value.len ? get_u32le(value.data + body) : 0,
                        (uint64_t)value.len << 32);

    if (key.data[0] < SPACE_KEYS) /* not a version, so it may end otherwise */
        h = absorb(mix(h), crc32c(crc32c(0, key.data, key.len), value.data, body));
    return mix(absorb(h, key.len)) | UINT64_C(1) << 63;
}
