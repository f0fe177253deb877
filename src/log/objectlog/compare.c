/*
 * compare.c - describes a store as of a copy's last entry, for copies_compare().
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "log/objectlog/compare.h"

#include "base/assert.h"

struct reading {
    struct copy_summary store; /* up to the last entry that was read */
    struct era_list eras;
    uint64_t until;
};

static t4_status
extend_summary(void *arg, uint64_t index, struct t4_slice bytes,
               const struct segment *segment, struct error *error)
{
    struct byte_reader mutations = reader_of(bytes);
    struct reading *r = arg;
    struct entry e;

    CHECK(entry_decode_head(&mutations, &e)); /* the reader has checked it */
    eras_of_entry(&mutations, &r->eras);
    /* Only a command's segments have no writer. */
    r->store.is_seed &= segment->writer == 0 && e.kind != ENTRY_RESET;
    r->store.last_index = r->store.committed = index;
    r->store.last_term = e.term;
    r->store.sample = (struct copy_sample){index, e.revision, e.time_ms};
    if (e.reset.generation > r->store.generation)
        r->store.generation = e.reset.generation;
    return index < r->until
               ? T4_OK
               : error_set(error, T4_E_CANCELLED, "the rest of the log is not needed");
}

static bool
is_decided(struct copy_comparison c)
{
    return c.relation == COPY_SAME || c.relation == COPY_BEHIND ||
           c.relation == COPY_FORKED;
}

t4_status
objectlog_compare(struct objectlog *c, const struct copy_summary *copy,
                  enum copy_relation *out, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(c);
    bool is_recent = m->n_checkpoints > 0 && copy->last_index >= m->newest.index;
    struct reading r = {copy_of_manifest(m), m->eras, copy->last_index};
    struct copy_comparison found = copies_compare(copy, &r.store);
    struct objectlog_tail tail;
    t4_status status = T4_OK;

    *out = found.relation;
    if (is_decided(found))
        return T4_OK;
    r.store = is_recent ? copy_of_checkpoint(m) : copy_of_log_start(m);
    r.store.eras = &r.eras;
    /* An empty list would pass for an older format. */
    if (r.eras.n < ERAS_MAX || r.eras.era[0].after < r.store.last_index)
        eras_cut(&r.eras, r.store.last_index);
    objectlog_begin_at(c, is_recent ? &m->newest.place : &m->archive);
    if (r.store.last_index < r.until)
        status = objectlog_read(c, extend_summary, &r, &tail, error);
    if (status != T4_OK && r.store.last_index < r.until)
        return status;
    *out = copies_compare(copy, &r.store).relation;
    return T4_OK;
}
