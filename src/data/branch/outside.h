/*
 * outside.h - branches that live in a prefix or a bucket of their own.
 *
 * Such a branch has two halves.  In the parent's store, an ordinary branch that nobody serves
 * keeps the files of the fork.  In its own store, a main begins with that branch's first
 * checkpoint, and reads those files through plugin/object/parent.h.  Nothing here writes to the
 * parent's store.
 *
 * All functions block, and any thread may call them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BRANCH_OUTSIDE_H
#define BRANCH_OUTSIDE_H

#include "data/branch/branch.h"

/* The data format that the parent needs. */
#define DATA_FORMAT_OUTSIDE DATA_FORMAT_ERAS

/*
 * Makes o->store a database that begins with the fork in this folder of the store at `parent_url`.
 * It continues an interrupted call, and several callers may do it at once.  Returns UNSUPPORTED,
 * and writes nothing, if that branch cannot leave its parent's store.
 */
t4_status outside_begin(const struct branch_options *o, const char *parent_url,
                        struct branch_folder folder, struct error *error);

struct outside_detached {
    uint64_t files, bytes; /* that were copied */
    uint64_t lost;         /* files that only its history had needed, and that are gone */
};
/* Copies what o->store has inherited, and then forgets its parent.  Its server may run. */
t4_status outside_detach(const struct branch_options *o, struct outside_detached *out,
                         struct error *error);
/* Copies the same files, but leaves it a branch.  Returns CORRUPT if a needed one is gone. */
t4_status outside_save(const struct branch_options *o, struct error *error);

/*
 * Does the work of branch_base() for a reset.  A detach lets the files of a main's first
 * checkpoint go, so this also holds them (contrib/models/outside.pml).  Even after an error,
 * call outside_end_reset() with *hold and the reset's outcome.
 */
struct branch_hold;
t4_status outside_begin_reset(const struct branch_options *o,
                              struct checkpoint_name *first, struct branch_hold **hold,
                              struct error *error);
void outside_end_reset(struct branch_hold *hold, t4_status status);

#endif
