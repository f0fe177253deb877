/*
 * counts.c - compares the counts in run indexes with the records.
 *
 * A file alone tells how many of its keys are live.  Whether a key existed before a run takes
 * the older runs, so that is checked while all runs of a checkpoint are merged.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/verify/counts_int.h"

#include "format/entry.h"
#include "format/record.h"

/* True if the record is the newest version of a user key.  *last: the key before it. */
static bool
begins_key(struct buffer *last, struct t4_slice key)
{
    if (key.len <= 8 || key.data[0] != SPACE_KEYS ||
        slice_equal(slice_of(key.data, key.len - 8), buffer_slice(last)))
        return false;
    buffer_clear(last);
    buffer_append(last, key.data, key.len - 8);
    return true;
}

static bool
is_live(struct t4_slice value)
{
    struct version v;

    return record_value_decode(value, &v) && !(v.flags & VERSION_TOMBSTONE);
}

void
file_count_add(struct file_count *c, struct t4_slice key, struct t4_slice value)
{
    if (!begins_key(&c->last, key))
        return;
    c->keys++;
    c->live += is_live(value);
}

static void
settle(struct existence_check *c, bool existed)
{
    if (c->has_claim && c->claim != existed)
        c->wrong++;
    c->has_claim = false;
}

/* A run's newest version of a key settles what the next newer run has claimed about it. */
static t4_status
next_checked(void *state, struct t4_slice *key, struct t4_slice *value,
             struct error *error)
{
    struct existence_check *c = state;
    t4_status status = sst_merge_next(c->merge, key, value, error);
    bool is_new_key = status == T4_OK && begins_key(&c->last, *key);
    size_t source;

    if (status == T4_E_NOTFOUND || is_new_key) {
        settle(c, false);
        c->source = SIZE_MAX;
    }
    if (status != T4_OK || key->data[0] != SPACE_KEYS)
        return status;
    source = sst_merge_origin(c->merge);
    if (source != c->source && c->run[source] != NULL) {
        settle(c, is_live(*value));
        c->has_claim = c->run[source]->counted;
        c->claim = run_key_existed(c->run[source], c->keys[source]++);
    }
    c->source = source;
    return T4_OK;
}

struct sst_source
existence_check_source(struct existence_check *c)
{
    return (struct sst_source){next_checked, c};
}
