/*
 * inflate.c - unpacks what an API server stores with --storage-compression-config.
 *
 *   "\0k8s" ALGORITHM CRC BODY
 *
 * The CRC-32C is little endian, and covers all other bytes.  With algorithm 0, the body is
 * the value.  With 1, it is the value's length as a varint, and then raw DEFLATE.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#define ZLIB_CONST
#include <stdlib.h>
#include <zlib.h>

#include "kubernetes.h"

#define CRC_AT 5
#define BODY_AT 9
#define LENGTH_BYTES_MAX 3 /* so a value has less than 2 MiB */

enum { STORED, DEFLATED };

bool
kube_is_compressed(struct t4_slice value)
{
    return kube_begins(value, (struct t4_slice){(const uint8_t *)"\0k8s", 4});
}

static bool
has_checksum(struct t4_slice frame)
{
    uint32_t table[16], crc = UINT32_MAX, stated = 0;

    for (uint32_t i = 0; i < 16; i++) {
        table[i] = i;
        for (int bit = 0; bit < 4; bit++)
            table[i] = table[i] >> 1 ^ (table[i] & 1) * 0x82f63b78u;
    }
    for (size_t i = 0; i < frame.len; i++) {
        if (i >= CRC_AT && i < BODY_AT) {
            stated |= (uint32_t)frame.data[i] << 8 * (i - CRC_AT);
            continue;
        }
        crc ^= frame.data[i];
        crc = crc >> 4 ^ table[crc & 15];
        crc = crc >> 4 ^ table[crc & 15];
    }
    return stated == ~crc;
}

static t4_status
inflate_body(struct t4_slice body, struct t4_slice *value, void **to_free)
{
    size_t length = 0, used = 0;
    z_stream z = {0};
    int result;

    do {
        if (used == body.len || used == LENGTH_BYTES_MAX)
            return T4_E_CORRUPT;
        length |= (size_t)(body.data[used] & 127) << 7 * used;
    } while (body.data[used++] & 128);
    if ((*to_free = malloc(length + 1)) == NULL || inflateInit2(&z, -MAX_WBITS) != Z_OK)
        return T4_E_NOMEM;
    z.next_in = body.data + used;
    z.avail_in = (uInt)(body.len - used);
    z.next_out = *to_free;
    z.avail_out = (uInt)length;
    result = inflate(&z, Z_FINISH);
    inflateEnd(&z);
    if (result != Z_STREAM_END || z.avail_in > 0 || z.avail_out > 0)
        return result == Z_MEM_ERROR ? T4_E_NOMEM : T4_E_CORRUPT;
    *value = (struct t4_slice){*to_free, length};
    return T4_OK;
}

t4_status
kube_inflate(struct t4_slice *value, void **to_free)
{
    *to_free = NULL;
    if (!kube_is_compressed(*value))
        return T4_OK;
    if (value->len < BODY_AT || value->data[4] > DEFLATED || !has_checksum(*value))
        return T4_E_CORRUPT;
    if (value->data[4] == DEFLATED)
        return inflate_body(kube_after(*value, BODY_AT), value, to_free);
    *value = kube_after(*value, BODY_AT);
    return T4_OK;
}
