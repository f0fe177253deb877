/*
 * marks.c - adds and removes marks.  They are rare, so only the storage engine keeps them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "base/usage/tally.h"
#include "format/mark.h"
#include "node/evaluation/evaluation_int.h"

#define MARK_KEY_BYTES (sizeof MARK_PREFIX - 1 + 8)

struct census {
    struct tally tally;
    uint8_t oldest[TALLY_OWNERS][MARK_KEY_BYTES];
};

/*
 * Finds the oldest mark of the user who has the most.  Leaves *oldest empty if there is room
 * for another one.
 */
static t4_status
find_surplus(struct evaluation *e, struct t4_slice user, struct buffer *oldest)
{
    struct mvcc_reader reader;
    struct mvcc_walk walk;
    struct census *census;
    struct t4_slice ikey;
    struct version v;
    size_t n = 0;
    t4_status status = mvcc_read_begin(e->core->mvcc, &reader);

    if (status != T4_OK)
        return status;
    census = mem_zalloc(sizeof *census);
    mvcc_walk_begin(&walk, &reader, slice_str("s" MARK_PREFIX),
                    slice_str("s" MARK_PREFIX_END), STAMP_NEWEST);
    while ((status = mvcc_walk_next(&walk, &ikey, &v)) == T4_OK) {
        struct mark m;

        if (ikey.len != 1 + MARK_KEY_BYTES || !mark_record_decode(v.value, &m))
            continue;
        n++;
        if (census->tally.amount[tally_owner(m.user)]++ == 0)
            memcpy(census->oldest[tally_owner(m.user)], ikey.data + 1, MARK_KEY_BYTES);
    }
    mvcc_walk_end(&walk);
    mvcc_read_end(&reader);
    if (n >= MARKS_MAX)
        buffer_append(oldest,
                      census->oldest[tally_loser(&census->tally, tally_owner(user))],
                      MARK_KEY_BYTES);
    mem_free(census);
    return status;
}

void
marks_evaluate(struct evaluation *e, struct node_request *r)
{
    uint8_t key[MARK_KEY_BYTES] = MARK_PREFIX;
    struct mutation record[2] = {{.space = SPACE_SYSTEM, .key = {key, sizeof key}},
                                 {.space = SPACE_SYSTEM, .flags = MUTATION_TOMBSTONE}};
    struct buffer value = {0}, oldest = {0};
    enum etcd_error error = etcd_read_error(find_surplus(e, r->mark->user, &oldest));

    r->mark->revision = e->now.revision;
    r->mark->time_ms = apply_next_time_ms(e);
    mark_record_encode(&value, r->mark);
    put_u64be(key + sizeof key - 8, e->now.index + 1);
    record[0].value = buffer_slice(&value);
    record[1].key = buffer_slice(&oldest);
    if (error == ETCD_OK)
        error = apply_effects(
            e, &(struct effects){.extra = record, .n_extra = oldest.len > 0 ? 2 : 1});
    buffer_free(&value);
    buffer_free(&oldest);
    apply_answer(e, r, error);
}

void
marks_remove(struct evaluation *e, struct node_request *r)
{
    struct mutation *record = mem_alloc(r->unmark.n * sizeof *record);
    enum etcd_error error;

    for (size_t i = 0; i < r->unmark.n; i++) {
        CHECK(mark_is_key(r->unmark.keys[i]));
        record[i] = (struct mutation){
            .space = SPACE_SYSTEM, .flags = MUTATION_TOMBSTONE, .key = r->unmark.keys[i]};
    }
    error = apply_effects(
        e, &(struct effects){.extra = record, .n_extra = (uint32_t)r->unmark.n});
    mem_free(record);
    apply_answer(e, r, error);
}
