/*
 * forget.h - finds what in a store still holds forgotten history, and records when nothing does.
 *
 * A checkpoint is *clean* if its base was folded after the request's compaction, so that no run
 * has a version from before the moment.  Any thread; a log belongs to one thread at a time.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CHECKPOINT_FORGET_H
#define CHECKPOINT_FORGET_H

#include "format/forgotten.h"
#include "log/objectlog/objectlog.h"

#define FORGOTTEN_STORE                                                                  \
    0u /* in the place of a member's id: the report on the store itself */

/* True if the checkpoint that this line of the registry keeps is clean. */
bool forget_pin_is_clean(struct objectlog *log, const struct forgetting *f,
                         const struct branch_line *line);
/* True unless all of them are. */
bool forget_is_pinned(struct objectlog *log, const struct forgetting *f);

struct forget_cut {
    uint32_t n_clean;             /* of the newest checkpoints */
    uint32_t n_kept;              /* of those; 0: a new checkpoint is needed */
    struct checkpoint_name first; /* the oldest one that is kept */
    struct chain_floor place;     /* where the log will begin */
};
/* Finds the oldest listed checkpoint from which all history can stay. */
t4_status forget_find_cut(struct objectlog *log, const struct forgetting *f,
                          struct forget_cut *out, struct error *error);

/* Returns NOTFOUND if the report is missing, damaged, or about another request. */
t4_status forget_read_report(struct objectlog *log, uint64_t member_id,
                             struct forgotten_report *out, struct error *error);
/* True if the store's report says that it has deleted what the manifest's request covers. */
bool forget_is_done(struct objectlog *log);
/*
 * Writes the report on the store.  An empty `problem` says that it is done; the saved bytes of
 * damaged slots are then listed, or deleted if the request says so.  Find `is_pinned` before the deletion.
 */
[[nodiscard]] t4_status forget_write_report(struct objectlog *log,
                                            const struct forgetting *f,
                                            const char *problem, bool is_pinned,
                                            struct error *error);

#endif
