/*
 * counts.c - by how much a run changes the number of keys in a range.
 *
 * A key adds 1 if its newest version in the run is a put, and takes 1 away if it existed
 * before the run.  The records do not tell the latter once the run is reduced.  So the index
 * has a bit for each key, which comes from the key's oldest change: from the log when a run
 * is built, and from the oldest run with that key in a fold.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "format/entry.h"
#include "format/sst/sst_int.h"

bool
run_key_existed(const struct run_index *run, uint64_t number)
{
    return number / 8 < run->existed.len &&
           run->existed.data[number / 8] >> number % 8 & 1;
}

static uint64_t
keys_of(const struct run_index *run, size_t files)
{
    uint64_t keys = 0;

    for (size_t i = 0; i < files; i++)
        keys += run->sst[i].info.keys;
    return keys;
}

/* --- collecting the bits ------------------------------------------------------------ */

/* Did the key of the record that was just read exist before the source of that record? */
static t4_status
existed_before(struct run_counter *c, bool is_new_key, bool *existed)
{
    const struct run_index *input;
    size_t i;

    if (c->sorter != NULL) {
        enum key_change change = sst_sorter_change(c->sorter);

        *existed = change != CHANGE_CREATES;
        return change != CHANGE_UNKNOWN ? T4_OK : T4_E_NOTFOUND;
    }
    i = sst_merge_origin(c->merge);
    input = c->input[i].run;
    c->input[i].keys += is_new_key || i != c->last_input;
    c->last_input = i;
    *existed = run_key_existed(input, c->input[i].keys - 1);
    return input->counted ? T4_OK : T4_E_NOTFOUND;
}

/* Versions come newest first, so each one overrules what the one before it has said. */
static t4_status
next_counted(void *state, struct t4_slice *key, struct t4_slice *value,
             struct error *error)
{
    struct run_counter *c = state;
    struct run_index *run = c->run;
    t4_status status = c->source.next(c->source.state, key, value, error);
    bool is_new_key, existed;
    uint8_t *byte, bit;

    if (status != T4_OK || key->len < RECORD_KEY_MIN || key->data[0] != SPACE_KEYS)
        return status;
    is_new_key = !slice_equal(key_without_stamp(*key), buffer_slice(&c->current));
    if (is_new_key) {
        buffer_assign(&c->current, key_without_stamp(*key));
        if (c->keys++ % 8 == 0)
            buffer_append_u8(&run->existed, 0);
    } else {
        run->known_keys -= c->is_known;
    }
    c->is_known = existed_before(c, is_new_key, &existed) == T4_OK;
    run->known_keys += c->is_known;
    byte = &run->existed.data[run->existed.len - 1];
    bit = (uint8_t)(1u << (c->keys - 1) % 8);
    *byte = (uint8_t)(existed ? *byte | bit : *byte & ~bit);
    return T4_OK;
}

struct sst_source
run_count_sorted(struct run_counter *c, struct run_index *run, struct sst_sorter *sorter)
{
    *c = (struct run_counter){
        .run = run, .source = sst_sorter_source(sorter), .sorter = sorter};
    return run->is_base ? c->source : (struct sst_source){next_counted, c};
}

struct sst_source
run_count_merged(struct run_counter *c, struct run_index *run, struct sst_merge *merge,
                 const struct run_index *const *input, size_t n)
{
    *c = (struct run_counter){.run = run,
                              .source = sst_merge_source(merge),
                              .merge = merge,
                              .input = mem_zalloc(n * sizeof *c->input)};
    for (size_t i = 0; i < n; i++)
        c->input[i].run = input[i];
    return run->is_base ? c->source : (struct sst_source){next_counted, c};
}

void
run_counter_free(struct run_counter *c)
{
    buffer_free(&c->current);
    mem_free(c->input);
}

bool
run_can_count(const struct run_index *run)
{
    return run->is_base || run->known_keys == keys_of(run, run->n);
}

/* --- in the index ------------------------------------------------------------------- */

void
run_counts_encode(struct buffer *out, const struct run_index *run)
{
    for (size_t i = 0; i < run->n; i++) {
        buffer_append_varint(out, run->sst[i].info.keys);
        buffer_append_varint(out, run->sst[i].info.live);
    }
    buffer_append_slice(out, buffer_slice(&run->existed));
}

bool
run_counts_decode(struct t4_slice bytes, struct run_index *run)
{
    struct byte_reader r = reader_of(bytes);
    uint64_t keys = 0;

    for (size_t i = 0; i < run->n; i++) {
        struct sst_info *info = &run->sst[i].info;

        info->keys = reader_varint(&r);
        info->live = reader_varint(&r);
        if (info->live > info->keys || info->keys > info->records ||
            info->keys > (info->continues ? 0 : UINT32_MAX))
            return false;
        keys += info->keys;
    }
    if (r.bad || reader_left(&r) != (run->is_base ? 0 : (keys + 7) / 8))
        return false;
    buffer_append_slice(&run->existed, reader_bytes(&r, reader_left(&r)));
    run->counted = true;
    return true;
}

/* --- counting ----------------------------------------------------------------------- */

/* How many of the run's first keys existed before it? */
static int64_t
existed_among(const struct run_index *run, uint64_t keys)
{
    int64_t n = 0;
    uint64_t i = 0;

    for (; i + 64 <= keys && i / 8 + 8 <= run->existed.len; i += 64)
        n += __builtin_popcountll(get_u64le(run->existed.data + i / 8));
    for (; i < keys && i / 8 < run->existed.len; i++)
        n += run_key_existed(run, i);
    return n;
}

bool
run_count_needs_file(const struct run_index *run, struct t4_slice ikey, size_t *which)
{
    size_t to;

    run_find(run, ikey, ikey, which, &to);
    return *which < to && slice_compare(run->sst[*which].info.first, ikey) < 0;
}

/* Adds the file's keys below ikey to *keys, and those that are not deleted to *live. */
static t4_status
count_in_file(const struct sst *file, struct t4_slice ikey, uint64_t *keys, int64_t *live,
              struct error *error)
{
    struct buffer end = {0}, current = {0};
    struct sst_cursor cursor;
    struct t4_slice key, value;
    t4_status status;

    record_key_encode(&end, ikey, STAMP_NEWEST);
    sst_cursor_init(&cursor, file);
    while ((status = sst_cursor_next(&cursor, &key, &value, error)) == T4_OK &&
           slice_compare(key, buffer_slice(&end)) < 0) {
        if (key.len < RECORD_KEY_MIN || key.data[0] != SPACE_KEYS ||
            slice_equal(key_without_stamp(key), buffer_slice(&current)))
            continue;
        buffer_assign(&current, key_without_stamp(key));
        ++*keys;
        *live += record_is_put(value);
    }
    sst_cursor_free(&cursor);
    buffer_free(&current);
    buffer_free(&end);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

t4_status
run_count_below(const struct run_index *run, struct t4_slice ikey, const struct sst *file,
                int64_t *net, struct error *error)
{
    size_t files;
    bool needs_file = run_count_needs_file(run, ikey, &files);
    uint64_t keys = keys_of(run, files);
    t4_status status;

    *net = 0;
    for (size_t i = 0; i < files; i++)
        *net += (int64_t)run->sst[i].info.live;
    status = needs_file ? count_in_file(file, ikey, &keys, net, error) : T4_OK;
    *net -= existed_among(run, keys);
    return status;
}
