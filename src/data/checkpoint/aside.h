/*
 * aside.h - keeps the intact history that a lost object has cut off (I8).
 *
 * Readers and copiers need a manifest without gaps, so a repair takes that history out of it.
 * The object ASIDE_KEY then protects it from removal until its retention ends.  If the lost
 * object comes back before that, so does the history.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CHECKPOINT_ASIDE_H
#define CHECKPOINT_ASIDE_H

#include "data/checkpoint/checkpoint.h"
#include "format/set_aside.h"

struct file_set;

/*
 * Sets aside what `before` has and `next` lacks.  Call it before `next` is written.  `gap_end` follows
 * a lost part of the log, or is 0.  `lost_files` may be NULL.
 */
[[nodiscard]] t4_status aside_add(struct objectlog *log,
                                  const struct manifest_object *before,
                                  const struct manifest_object *next, uint64_t gap_end,
                                  const struct file_set *lost_files, struct error *error);

/* For a database that nobody leads.  Lists again whatever is complete by now. */
t4_status checkpointer_take_back(const struct checkpointer_options *options,
                                 struct error *error);

#endif
