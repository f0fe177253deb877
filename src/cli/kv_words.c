/*
 * kv_words.c - turns arguments into requests.  See kv_words.h.
 *
 * The rules are etcdctl's, including what it refuses and how it treats an empty key.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/kv_words.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "base/bounds.h"
#include "base/buffer.h"
#include "cli/answer_print.h"

static uint8_t zero_key[1] = {0}; /* the smallest key; as a range end, unbounded */

ProtobufCBinaryData
data_of_text(const char *text)
{
    return (ProtobufCBinaryData){strlen(text), (uint8_t *)(uintptr_t)text};
}

void
range_of_prefix(struct pool *pool, ProtobufCBinaryData *key,
                ProtobufCBinaryData *range_end)
{
    *range_end =
        data_of(range_prefix_end(slice_of_data(key), pool_alloc(pool, key->len + 1)));
    if (key->len == 0)
        *key = *range_end;
}

void
range_from_key(ProtobufCBinaryData *key, ProtobufCBinaryData *range_end)
{
    *range_end = (ProtobufCBinaryData){1, zero_key};
    if (key->len == 0)
        *key = *range_end;
}

struct t4_slice
range_limit(struct pool *pool, struct t4_slice key, struct t4_slice range_end)
{
    if (range_end.len == 0)
        return slice_of(pool_copy(pool, key), key.len + 1);
    return slice_equal(range_end, slice_of(zero_key, 1)) ? slice_of(NULL, 0) : range_end;
}

/* --- put ------------------------------------------------------------------------------------ */

t4_status
refuse_request_size(const char *what, struct error *error)
{
    error_set(error, T4_E_INVALID,
              "%s is too large: no server accepts more than %uMiB, the highest "
              "--max-request-bytes",
              what, (unsigned)(REQUEST_BYTES_MAX >> 20));
    return error_hint(error, "split it; nothing was done");
}

/* Reads all of standard input. */
static t4_status
read_value(struct pool *pool, ProtobufCBinaryData *out, struct error *error)
{
    struct buffer all = {0};
    t4_status status = T4_OK;
    size_t got;

    do {
        got = fread(buffer_reserve(&all, 65536), 1, 65536, stdin);
        all.len += got;
    } while (got == 65536 && all.len <= REQUEST_BYTES_MAX);
    if (ferror(stdin)) { /* a part of the value must not be stored */
        status = error_system(error, T4_E_IO, errno, "cannot read the standard input");
    } else if (all.len > REQUEST_BYTES_MAX) {
        status = refuse_request_size("the value", error);
    } else if (all.len == 0) {
        error_set(error, T4_E_INVALID, "VALUE is missing");
        status = error_hint(error, "give it after the key or on standard input");
    } else {
        *out = (ProtobufCBinaryData){
            all.len, memcpy(pool_alloc(pool, all.len), all.data, all.len)};
    }
    buffer_free(&all);
    return status;
}

t4_status
put_request_make(struct invocation *v, Etcdserverpb__PutRequest *out, struct error *error)
{
    const struct put_flags *f = v->flags;

    etcdserverpb__put_request__init(out);
    if (f->ignore_value && v->n > 1) {
        error_set(error, T4_E_INVALID, "--ignore-value takes no value");
        return error_hint(error, "write put KEY --ignore-value");
    }
    out->key = data_of_text(v->word[0]);
    out->lease = f->lease;
    out->prev_kv = f->prev_kv;
    out->ignore_value = f->ignore_value;
    out->ignore_lease = f->ignore_lease;
    if (f->ignore_value)
        return T4_OK;
    if (v->n == 1)
        return read_value(v->pool, &out->value, error);
    out->value = data_of_text(v->word[1]);
    return T4_OK;
}

/* --- ranges ----------------------------------------------------------------------------------- */

t4_status
range_of_words(struct invocation *v, int first, bool prefix, bool from_key,
               ProtobufCBinaryData *key, ProtobufCBinaryData *end, struct error *error)
{
    if (prefix && from_key) {
        error_set(error, T4_E_INVALID, "--prefix and --from-key are mutually exclusive");
        return error_hint(error, "choose one");
    }
    if (v->n > first + 1 && (prefix || from_key)) {
        error_set(error, T4_E_INVALID, "unexpected argument \"%.64s\"",
                  v->word[first + 1]);
        return error_hint(error, "--prefix and --from-key take one key");
    }
    if (v->n <= first)
        return T4_OK;
    *key = data_of_text(v->word[first]);
    if (v->n > first + 1)
        *end = data_of_text(v->word[first + 1]);
    if (prefix)
        range_of_prefix(v->pool, key, end);
    if (from_key)
        range_from_key(key, end);
    return T4_OK;
}

/* etcd's clients send only positive bounds. */
static int64_t
bound(int64_t value)
{
    return value > 0 ? value : 0;
}

t4_status
get_request_make(struct invocation *v, Etcdserverpb__RangeRequest *out,
                 struct error *error)
{
    const struct get_flags *f = v->flags;
    t4_status status;

    etcdserverpb__range_request__init(out);
    status =
        range_of_words(v, 0, f->prefix, f->from_key, &out->key, &out->range_end, error);
    if (status != T4_OK)
        return status;
    if (f->keys_only && f->count_only) {
        error_set(error, T4_E_INVALID,
                  "--keys-only and --count-only are mutually exclusive");
        return error_hint(error, "choose one");
    }
    if ((f->max_create > 0 && f->min_create > f->max_create) ||
        (f->max_mod > 0 && f->min_mod > f->max_mod)) {
        error_set(error, T4_E_INVALID, "the minimum revision is above the maximum");
        return error_hint(error, "swap the values of the --min-* and --max-* flags");
    }
    /* Keys ascend by default, so spare the server the sort. */
    out->sort_target = (Etcdserverpb__RangeRequest__SortTarget)f->sort_by;
    out->sort_order = f->order == 1     ? ETCDSERVERPB__RANGE_REQUEST__SORT_ORDER__DESCEND
                      : f->sort_by == 0 ? ETCDSERVERPB__RANGE_REQUEST__SORT_ORDER__NONE
                                        : ETCDSERVERPB__RANGE_REQUEST__SORT_ORDER__ASCEND;
    out->serializable = f->consistency == 1;
    out->limit = f->limit;
    out->revision = bound(f->revision);
    out->keys_only = f->keys_only;
    out->count_only = f->count_only;
    out->min_create_revision = bound(f->min_create);
    out->max_create_revision = bound(f->max_create);
    out->min_mod_revision = bound(f->min_mod);
    out->max_mod_revision = bound(f->max_mod);
    return T4_OK;
}

t4_status
del_request_make(struct invocation *v, Etcdserverpb__DeleteRangeRequest *out,
                 struct error *error)
{
    const struct del_flags *f = v->flags;

    etcdserverpb__delete_range_request__init(out);
    out->prev_kv = f->prev_kv;
    return range_of_words(v, 0, f->prefix, f->from_key, &out->key, &out->range_end,
                          error);
}
