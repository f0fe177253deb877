/*
 * wait.c - describes what a function waits for: the ranges that it read, and a time.
 *
 * The description may cover more than the function read, which only costs a needless run.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/units.h"
#include "data/script/script_int.h"
#include "format/wire/fields.h"

/* Beyond these, one range stands for all that were read. */
#define RANGES_MAX 256u
#define RANGES_BYTES_MAX (32u << 10)
/* A function that always names the present must not keep a thread busy. */
#define SOONEST_US (10 * MILLISECOND / 1000)

struct range {
    struct t4_slice key, end;
};

bool
script_waits(const struct script_work *w)
{
    return w->wait.is_wanted;
}

void
wait_at_most(struct script_work *w, uint64_t us)
{
    us = us > SOONEST_US ? us : SOONEST_US;
    if (w->wait.us == 0 || us < w->wait.us)
        w->wait.us = us;
}

/* Returns only ranges that the watch hub accepts: not empty, and with bounds that keys can have. */
static bool
next_range(struct byte_reader *reads, struct range *out)
{
    while (reader_left(reads) > 0) {
        out->key = reader_counted(reads);
        out->end = reader_counted(reads);
        if (out->key.len == 0)
            out->key = slice_of("", 1);
        if (out->key.len > KEY_BYTES_MAX)
            out->key.len = KEY_BYTES_MAX;
        if (out->end.len > KEY_BYTES_MAX + 1)
            out->end = slice_of("", 1);
        if (range_contains(out->key, out->end, out->key))
            return true;
    }
    return false;
}

/* An empty bound counts, too. */
static void
add_bound(struct chain *out, struct t4_slice bound)
{
    wire_message_head(out, PB_WAIT_BOUNDS, bound.len);
    if (bound.len > 0)
        chain_append(out, bound.data, bound.len);
}

static void
add_hull(struct byte_reader reads, struct chain *out)
{
    struct t4_slice first = {};
    struct buffer end = {};
    struct range r;

    while (next_range(&reads, &r)) {
        bool is_single = range_is_single(r.end);

        if (first.len == 0 || slice_compare(r.key, first) < 0)
            first = r.key;
        if (range_is_open(buffer_slice(&end)))
            continue;
        if (end.len == 0 || range_is_open(r.end) ||
            slice_compare(is_single ? r.key : r.end, buffer_slice(&end)) >= 0) {
            buffer_assign(&end, is_single ? r.key : r.end);
            if (is_single)
                buffer_append_u8(&end, 0);
        }
    }
    add_bound(out, first);
    add_bound(out, buffer_slice(&end));
    buffer_free(&end);
}

void
wait_encode(const struct script_work *w, struct chain *out)
{
    const struct byte_reader all = reader_of(buffer_slice(&w->reads));
    struct byte_reader reads = all;
    struct chain wait;
    struct range r;

    chain_init(&wait);
    for (size_t n = 0; next_range(&reads, &r); n++) {
        if (n == RANGES_MAX || wait.length > RANGES_BYTES_MAX) {
            chain_free(&wait);
            add_hull(all, &wait);
            break;
        }
        add_bound(&wait, r.key);
        add_bound(&wait, r.end);
    }
    wire_varint_field(&wait, PB_WAIT_US, w->wait.us);
    wire_varint_field(&wait, PB_WAIT_IS_PERSONAL, w->wait.knows_caller);
    wire_message_field(out, PB_CALL_RESPONSE_WAIT, &wait);
}
