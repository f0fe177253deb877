/*
 * notes.c - see notes.h.  compare.c and evaluate.c take and use the notes.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/txn/txn_int.h"

#define WRITTEN_BYTES (1u << 20) /* a hint */

void
txn_notes_free(struct txn_notes *notes)
{
    buffer_free(&notes->path);
    buffer_free(&notes->outcomes);
    buffer_free(&notes->witnesses);
    memtable_delete(notes->written);
}

void
txn_limit_reads(struct txn *t, uint32_t keys)
{
    t->reads.max_keys = keys;
}

void
txn_take_notes(struct txn *t, struct txn_notes *notes)
{
    t->reads.taken = notes;
    notes->written = memtable_new(WRITTEN_BYTES, t->hash_seed, NULL);
}

void
txn_use_notes(struct txn *t, const struct txn_notes *notes, bool may_omit_reads)
{
    t->reads.used = notes;
    t->reads.may_omit = may_omit_reads;
}

bool
txn_has_omitted_reads(const struct txn *t)
{
    return t->reads.has_omitted;
}

void
txn_note_path(struct txn *t)
{
    struct t4_slice path = slice_of(t->path, t->n_path * sizeof *t->path);

    if (t->reads.taken != NULL)
        buffer_append_slice(&t->reads.taken->path, path);
    if (t->reads.may_omit)
        t->reads.may_omit = slice_equal(path, buffer_slice(&t->reads.used->path));
}
