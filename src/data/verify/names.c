/*
 * names.c - sets of the names of files and run indexes.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "data/verify/verify_int.h"

struct name *
name_set_find(const struct hash_table *s, const uint8_t sha256[SHA256_BYTES],
              uint64_t term, uint64_t index)
{
    struct name *n = hash_table_find(s, get_u64le(sha256)); /* it is a hash already */

    while (n != NULL && (n->term != term || n->index != index ||
                         memcmp(n->sha256, sha256, SHA256_BYTES) != 0))
        n = hash_table_find_next(&n->link);
    return n;
}

struct name *
name_set_put(struct hash_table *s, const uint8_t sha256[SHA256_BYTES], uint64_t term,
             uint64_t index, bool *fresh)
{
    struct name *n = name_set_find(s, sha256, term, index);

    *fresh = n == NULL;
    if (*fresh) {
        n = mem_alloc(sizeof *n);
        *n = (struct name){.term = term, .index = index};
        memcpy(n->sha256, sha256, SHA256_BYTES);
        hash_table_add(s, n, get_u64le(sha256));
    }
    return n;
}
