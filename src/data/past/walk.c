/*
 * walk.c - finds keys and their versions in the layers of a view.
 *
 * A walk alternates two steps: find the next candidate key, then look it up.  The first
 * step takes a file's first key from the run index, so it never opens a file ahead of the
 * lookups.  One cursor per layer therefore serves both.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/past/past_int.h"

/* --- one layer ---------------------------------------------------------------------- */

/* Reads the next record or, with `seek`, the first one from that encoded key on. */
static t4_status
step(struct past_view *v, struct layer *l, const struct buffer *seek, struct error *error)
{
    struct t4_slice key, value;
    size_t held;
    t4_status status;

    if (l->run == NULL)
        status = sort_next(v->changes, &key, &value, error);
    else if (seek != NULL)
        status = sst_cursor_seek(&l->cursor, buffer_slice(seek), &key, &value, error);
    else
        status = sst_cursor_next(&l->cursor, &key, &value, error);
    l->has_record = status == T4_OK;
    l->ended = status == T4_E_NOTFOUND;
    if (status != T4_OK)
        return l->ended ? T4_OK : status;
    if (!record_verify(key, value) || !record_value_decode(value, &l->version) ||
        !record_key_decode(key, &l->scratch, &l->ikey, &l->version.stamp)) {
        error_set(error, T4_E_CORRUPT, "a record in %s is damaged",
                  l->run != NULL ? l->file->key : "the log");
        return error_hint(error, "check the store with t4 verify");
    }
    held = l->run != NULL ? l->cursor.raw.capacity : sort_bytes(v->changes);
    return held == l->held ? T4_OK : past_hold(v->past, &l->held, held, error);
}

static t4_status
use_file(struct past_view *v, struct layer *l, size_t which, struct error *error)
{
    bool whole = !v->is_for_lookups && !l->shared[which];
    t4_status status;

    if (l->file != NULL && l->which == which)
        return T4_OK;
    sst_cursor_free(&l->cursor);
    past_file_close(l->file);
    l->which = which;
    l->has_record = l->ended = false;
    status = past_file_open(v, l->run, which, whole, &l->file, error);
    sst_cursor_init(&l->cursor, l->file->sst);
    return status;
}

static bool
is_before(const struct layer *l, struct t4_slice ikey, uint64_t stamp)
{
    int order = l->has_record ? slice_compare(l->ikey, ikey) : -1;

    return !l->ended && (order < 0 || (order == 0 && l->version.stamp > stamp));
}

/* Moves to the first record from (ikey, stamp) on.  At a block's end, it skips ahead. */
static t4_status
advance(struct past_view *v, struct layer *l, struct t4_slice ikey, uint64_t stamp,
        struct error *error)
{
    t4_status status = T4_OK;

    while (status == T4_OK && is_before(l, ikey, stamp)) {
        bool seek = l->run != NULL && reader_left(&l->cursor.left) == 0;

        if (seek) {
            buffer_clear(&v->encoded);
            record_key_encode(&v->encoded, ikey, stamp);
        }
        status = step(v, l, seek ? &v->encoded : NULL, error);
        if (status == T4_OK && seek) /* one key may have any number of versions */
            status = past_check_cancelled(v->past, error);
    }
    return status;
}

/* *out is empty if the layer has no further key outside shared files. */
static t4_status
layer_candidate(struct past_view *v, struct layer *l, struct t4_slice *out,
                struct error *error)
{
    struct t4_slice lo = buffer_slice(&v->lo);
    t4_status status = T4_OK;

    *out = slice_of(NULL, 0);
    if (l->run != NULL) {
        const struct run_index *run = &l->run->index;

        while (l->candidate < run->n &&
               (l->shared[l->candidate] ||
                slice_compare(run->sst[l->candidate].info.last, lo) < 0))
            l->candidate++;
        if (l->candidate == run->n)
            return T4_OK;
        if (slice_compare(run->sst[l->candidate].info.first, lo) >= 0) {
            *out = run->sst[l->candidate].info.first;
            return T4_OK;
        }
        status = use_file(v, l, l->candidate, error);
    }
    if (status == T4_OK)
        status = advance(v, l, lo, STAMP_NEWEST, error);
    if (status == T4_OK && l->has_record)
        *out = l->ikey;
    return status;
}

/* Moves to the current key's next version.  DONE: this layer has none. */
static t4_status
layer_version(struct past_view *v, struct layer *l, struct error *error)
{
    struct t4_slice ikey = buffer_slice(&v->ikey);
    const struct run_index *run = l->run != NULL ? &l->run->index : NULL;
    uint64_t stamp = v->below - 1;
    t4_status status = T4_OK;

    if (run != NULL && (l->ended || is_before(l, ikey, stamp))) {
        if (!run_may_hold(run, ikey))
            return T4_DONE;
        status = use_file(v, l, run_find_version(run, ikey, stamp), error);
    }
    if (status == T4_OK)
        status = advance(v, l, ikey, stamp, error);
    if (status == T4_OK && run != NULL && l->ended &&
        run_file_is_continued(run, l->which)) {
        status = use_file(v, l, l->which + 1, error);
        if (status == T4_OK)
            status = advance(v, l, ikey, stamp, error);
    }
    if (status != T4_OK)
        return status;
    return l->has_record && slice_equal(l->ikey, ikey) ? T4_OK : T4_DONE;
}

/* --- the view ----------------------------------------------------------------------- */

static struct t4_slice
user_key(struct t4_slice ikey)
{
    return slice_of(ikey.data + 1, ikey.len - 1);
}

t4_status
past_candidate(struct past_view *v, struct buffer *key, struct error *error)
{
    struct t4_slice hi = buffer_slice(&v->hi), least = hi;
    t4_status status = past_check_cancelled(v->past, error);

    if (slice_compare(buffer_slice(&v->lo), hi) >= 0)
        return status;
    for (uint32_t i = 0; i < v->n_layers && status == T4_OK; i++) {
        struct t4_slice ikey = buffer_slice(&v->lo);

        if (!v->is_single_key)
            status = layer_candidate(v, &v->layer[i], &ikey, error);
        if (ikey.len > 0 && slice_compare(ikey, least) < 0)
            least = ikey;
    }
    if (least.data != hi.data &&
        (key->len == 0 || slice_compare(user_key(least), buffer_slice(key)) < 0)) {
        buffer_clear(key);
        buffer_append_slice(key, user_key(least));
    }
    return status;
}

bool
past_skip(struct past_view *v, struct t4_slice key)
{
    struct t4_slice next;

    if (selection_has(v->selection, key))
        return false;
    next = selection_skip(v->selection, key);
    v->lo.len = next.len > 0; /* the space */
    buffer_append_slice(&v->lo, next.len > 0 ? next : buffer_slice(&v->hi));
    return true;
}

t4_status
past_older(struct past_view *v, t4_kv *out, struct error *error)
{
    *out = (t4_kv){.key = user_key(buffer_slice(&v->ikey))};
    for (; v->current_layer < v->n_layers; v->current_layer++) {
        struct layer *l = &v->layer[v->current_layer];
        t4_status status = layer_version(v, l, error);

        if (status == T4_DONE)
            continue;
        if (status == T4_OK) {
            v->below = l->version.stamp;
            *out = past_kv(out->key, &l->version);
        }
        return status;
    }
    return T4_OK;
}

t4_status
past_get(struct past_view *v, struct t4_slice key, t4_kv *out, struct error *error)
{
    v->lo.len = 1; /* the space */
    buffer_append_slice(&v->lo, key);
    buffer_assign(&v->ikey, buffer_slice(&v->lo));
    buffer_append_u8(&v->lo, 0); /* the next possible key */
    v->current_layer = 0;
    v->below = v->stamp + 1;
    return past_older(v, out, error);
}

bool
past_narrow(struct past_view *v, struct t4_slice key, struct t4_slice range_end)
{
    uint8_t space = v->lo.data[0];

    if (slice_compare(key, user_key(buffer_slice(&v->lo))) < 0)
        return false;
    buffer_clear(&v->lo);
    buffer_clear(&v->hi);
    past_bounds(space, key, range_end, &v->lo, &v->hi);
    return true;
}

t4_status
past_next(struct past_view *v, t4_kv *out, struct error *error)
{
    t4_status status;

    do {
        buffer_clear(&v->ikey);
        status = past_candidate(v, &v->ikey, error);
        out->version = 0;
        if (status == T4_OK && v->ikey.len == 0)
            status = T4_DONE;
        else if (status == T4_OK && !past_skip(v, buffer_slice(&v->ikey)))
            status = past_get(v, buffer_slice(&v->ikey), out, error);
    } while (status == T4_OK && out->version == 0);
    return status;
}

t4_kv
past_kv(struct t4_slice key, const struct version *v)
{
    if (v->flags & VERSION_TOMBSTONE)
        return (t4_kv){.key = key, .mod_revision = (int64_t)v->stamp};
    return (t4_kv){.key = key,
                   .value = v->value,
                   .create_revision = v->create_revision,
                   .mod_revision = (int64_t)v->stamp,
                   .version = v->version > 0 ? v->version : 1, /* space 's' has none */
                   .lease = v->lease};
}

const t4_kv *
past_existing(const t4_kv *kv)
{
    return kv->version > 0 ? kv : NULL;
}

bool
past_same(const t4_kv *a, const t4_kv *b)
{
    return (a->version > 0) == (b->version > 0) && a->lease == b->lease &&
           slice_equal(a->value, b->value);
}
