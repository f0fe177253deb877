/*
 * pairs.c - collects and sorts names and values, within the limits of one request.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <ctype.h>
#include <stdlib.h>

#include "api/keyfile/keyfile.h"
#include "base/encode.h"
#include "format/record.h"
#include "format/travel/content.h"

/* /app would give the key /appport, and pruning it would delete /apple. */
t4_status
keyfile_new(struct t4_slice prefix, struct keyfile **k, struct error *error)
{
    uint8_t last = prefix.len > 0 ? prefix.data[prefix.len - 1] : 'a';
    struct owned *memory;

    *k = NULL;
    if (isalnum(last) || last >= 0x80) {
        error_set(error, T4_E_INVALID,
                  "the prefix %s does not end in a separator, so it would also cover "
                  "longer names",
                  excerpt_of(prefix).text);
        return error_hint(error, "end it with a slash, or with another separator such "
                                 "as a colon");
    }
    *k = owned_new(sizeof **k, &memory);
    **k = (struct keyfile){.prefix = prefix, .memory = memory};
    return T4_OK;
}

void
keyfile_free(struct keyfile *k)
{
    if (k != NULL)
        buffer_free(&k->pairs);
    owned_free(k);
}

t4_status
keyfile_add(struct keyfile *k, struct keyfile_pair pair, struct error *error)
{
    size_t key_bytes = k->prefix.len + pair.name.len;

    if (key_bytes > KEY_BYTES_MAX)
        return error_set(error, T4_E_INVALID, "the key %s is longer than 16 KiB",
                         excerpt_of(pair.name).text);
    k->bytes += key_bytes + pair.value.len + CONTENT_PAIR_OVERHEAD;
    if (k->bytes > CONTENT_BYTES_MAX || k->pairs.len / sizeof pair == KEYFILE_KEYS_MAX) {
        error_set(error, T4_E_NOSPACE,
                  "there are more than a million keys, or more than %u MiB of keys and "
                  "values",
                  (unsigned)(CONTENT_BYTES_MAX >> 20));
        error_cause(error, CAUSE_TOO_LARGE);
        return error_hint(error, "split them among longer prefixes");
    }
    pair.name = owned_copy(k->memory, pair.name);
    pair.value = owned_copy(k->memory, pair.value);
    buffer_append(&k->pairs, &pair, sizeof pair);
    return T4_OK;
}

static int
compare_pairs(const void *left, const void *right)
{
    const struct keyfile_pair *a = left, *b = right;
    int order = slice_compare(a->name, b->name);

    return order != 0 ? order : (a->line > b->line) - (a->line < b->line);
}

t4_status
keyfile_sort(struct keyfile *k, struct error *error)
{
    size_t n;
    struct keyfile_pair *pair = keyfile_pairs(k, &n);

    if (n > 1)
        qsort(pair, n, sizeof *pair, compare_pairs);
    for (size_t i = 1; i < n; i++) {
        if (!slice_equal(pair[i - 1].name, pair[i].name))
            continue;
        error_set(error, T4_E_INVALID, "the key %s is given twice",
                  excerpt_of(pair[i].name).text);
        if (pair[i].line > 0)
            error_wrap(error, "lines %u and %u", pair[i - 1].line, pair[i].line);
        return error_hint(error, "remove one of them");
    }
    return T4_OK;
}

void
keyfile_encode(struct buffer *out, const struct keyfile *k)
{
    const struct keyfile_pair *pair;

    buffer_reserve(out, k->bytes + 1);
    EACH (pair, k->pairs)
        content_append(out, k->prefix, pair->name, pair->value);
}
