/*
 * survey.c - finds out whether an interval of the log deserves a checkpoint.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "data/checkpoint/checkpoint_int.h"
#include "data/lease/lease.h"
#include "format/entry.h"

/*
 * True for the record of a lease that has less than its full time.  Its remaining time is
 * logged now and then, although nobody has written anything.
 */
static bool
is_remainder(const struct mutation *m)
{
    int64_t id, ttl, remaining;

    return m->space == SPACE_SYSTEM && !(m->flags & MUTATION_TOMBSTONE) &&
           lease_key_decode(m->key, &id) &&
           lease_value_decode(m->value, &ttl, &remaining) && remaining < ttl;
}

t4_status
survey_entry(void *arg, uint64_t index, struct t4_slice bytes, struct error *error)
{
    struct survey *s = arg;
    struct byte_reader r = reader_of(bytes);
    bool worthy = false;
    struct mutation m;
    struct entry e;

    if (!entry_decode_head(&r, &e))
        return error_set(error, T4_E_CORRUPT, "log entry %" PRIu64 " cannot be decoded",
                         index);
    for (uint32_t i = eras_of_entry(&r, NULL);
         i < e.mutations && !worthy && entry_next(&r, &m); i++)
        worthy = !is_remainder(&m);
    s->worthy |= (worthy && e.kind == ENTRY_NORMAL) || e.kind == ENTRY_RESET ||
                 (e.kind == ENTRY_COMPACTION && e.compact_revision > s->compacted);
    if (s->bytes == 0)
        s->first_time_ms = e.time_ms;
    s->bytes += bytes.len;
    s->index = index;
    s->revision = e.revision;
    s->time_ms = e.time_ms;
    if (e.kind != ENTRY_NORMAL)
        s->compacted = e.compact_revision;
    return T4_OK;
}
