/*
 * read_ahead.c - requests the values that walks will read, if they are not in memory.
 *
 * Neighbouring keys were written at different times, so their values lie all over the
 * engine's file.  The kernel cannot foresee them, and a walk would wait for the disk once
 * per key.  So when a value is absent, a second iterator runs ahead and requests the next
 * ones, which the disk then reads in parallel.  We cannot know where the walk will stop, so
 * the window begins small and doubles.
 *
 * Asking whether a value is absent takes a system call.  So we ask less and less often
 * while the answer is no.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/pages.h"
#include "data/mvcc/mvcc_int.h"

#define WINDOW_MIN (64u << 10)
#define WINDOW_MAX (1u << 20)
#define TRUSTED_MAX (256u << 10)
#define STEPS_MAX 1024u /* records per window, most of which may be old versions */
#define GAP_MAX 4096u   /* between values that share a request */

/* Bytes that are not requested yet. */
struct extent {
    uintptr_t begin, end;
};

static void
request(const struct extent *x)
{
    pages_request((const void *)x->begin, x->end - x->begin);
}

static void
add_value(struct extent *x, struct t4_slice value)
{
    uintptr_t at = (uintptr_t)value.data;

    if (at < x->end || at - x->end > GAP_MAX) {
        request(x);
        x->begin = at;
    }
    x->end = at + value.len;
}

/* Requests from the current record on, and returns the bytes.  The walk reports any errors. */
static size_t
request_window(const struct mvcc_walk *w, struct t4_iter *it)
{
    struct engine *e = w->reader->mvcc->options.engine;
    struct buffer end = {0}, previous = {0};
    struct extent x = {0};
    struct t4_slice key, value;
    size_t bytes = 0;
    t4_status status = engine_seek(e, it, w->engine_key, &key, &value);

    record_key_encode(&end, w->hi, STAMP_NEWEST);
    for (unsigned i = 0; status == T4_OK && i < STEPS_MAX && bytes < w->ahead.window &&
                         key.len > 8 && slice_compare(key, buffer_slice(&end)) < 0;
         i++) {
        struct t4_slice stem = slice_of(key.data, key.len - 8);

        if (value.len > SMALL_VALUE &&
            (w->ahead.all_versions || !slice_equal(stem, buffer_slice(&previous)))) {
            add_value(&x, value);
            bytes += value.len;
        }
        if (~get_u64be(key.data + stem.len) <= w->stamp) /* it hides the older versions */
            buffer_assign(&previous, stem);
        status = engine_next(e, it, &key, &value);
    }
    request(&x);
    buffer_free(&end);
    buffer_free(&previous);
    return bytes;
}

static size_t
doubled(size_t bytes, size_t least, size_t most)
{
    return bytes < least ? least : bytes < most / 2 ? 2 * bytes : most;
}

void
mvcc_walk_read_ahead(struct mvcc_walk *w)
{
    struct engine *e = w->reader->mvcc->options.engine;
    struct t4_slice value = w->engine_value;
    struct t4_iter *it;

    if (w->ahead.left < value.len) {
        /* The middle, because the first and the last page also belong to other values. */
        if (!pages_are_absent(value.data + value.len / 2)) {
            w->ahead.left = w->ahead.trusted =
                doubled(w->ahead.trusted, value.len, TRUSTED_MAX);
        } else if (engine_iter(e, w->reader->snap, &it) == T4_OK) {
            w->ahead.trusted = 0;
            w->ahead.window = doubled(w->ahead.window, WINDOW_MIN, WINDOW_MAX);
            w->ahead.left = request_window(w, it);
            engine_iter_end(e, it);
        }
    }
    w->ahead.left -= w->ahead.left < value.len ? w->ahead.left : value.len;
}

void
mvcc_avoid_disk(struct mvcc_reader *r, bool avoids)
{
    if (r->avoids_disk != avoids)
        engine_avoid_disk(r->mvcc->options.engine, r->snap, avoids);
    r->avoids_disk = avoids;
}
