/*
 * moment.h - turns any kept moment into a checkpoint, for a restore or a fork.
 *
 * The new checkpoint shares the runs of the checkpoint below the moment.  It adds runs for
 * the log in between, and one for the system records that must differ.  The cost does not
 * depend on the size of the database.
 *
 *   moment_open()                 the past; a second time, with zeros, for the present
 *   system_records_carry_over()   chooses users, drops alarms
 *   moment_write_runs()
 *   moment_write_checkpoint()     the caller then names it in a manifest
 *
 * The caller must keep the base checkpoint and the log from being deleted meanwhile.
 * One thread at a time.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CHECKPOINT_MOMENT_H
#define CHECKPOINT_MOMENT_H

#include "data/checkpoint/system_records.h"
#include "data/history/history.h"

/* Callers may read the members up to `system`. */
struct moment {
    struct history_point point;
    struct checkpoint_object base; /* index 0: the empty database */
    struct system_records system;
    struct history_options source;
    struct buffer entries; /* the log from the base on, unless it is too long */
    bool was_listed;       /* the base, when it was chosen */
    bool is_too_long;
    struct checkpoint_run run[CHECKPOINT_RUNS_MAX];
    uint32_t n_runs;
    uint32_t data_format; /* set it before writing to a store that has no lock yet */
};

/* Only reads.  Errors: as history_replay().  Close the moment even after a failure. */
t4_status moment_open(struct moment *m, const struct history_options *source,
                      const struct history_moment *when, struct error *error);
void moment_close(struct moment *m);

/*
 * Writes the log up to the moment as runs, with `term` and `index` in their keys.  `to`
 * must be able to read the base's files, because too many runs are folded.
 */
[[nodiscard]] t4_status moment_write_runs(struct moment *m, struct objectlog *to,
                                          uint64_t term, uint64_t index,
                                          struct error *error);
/* A state from another database.  Its records are those of checkpoint_seed(). */
struct foreign_state {
    struct sst_source records; /* without space 's' */
    int64_t revision, compacted;
    struct system_records system; /* complete once `records` has ended */
};
/* Replaces moment_open() and moment_write_runs() for such a state. */
[[nodiscard]] t4_status moment_write_foreign(struct moment *m,
                                             const struct foreign_state *state,
                                             struct objectlog *to, uint64_t term,
                                             uint64_t index, struct error *error);
/*
 * Writes the checkpoint, with `system` as its system records.  The caller sets all members
 * of *c except the runs.  c->index must be above the moment's index.  This function
 * records c->compacted in `system`, and returns the object's hash in `sha`.
 */
[[nodiscard]] t4_status moment_write_checkpoint(struct moment *m, struct objectlog *to,
                                                struct system_records *system,
                                                struct checkpoint_object *c,
                                                uint8_t sha[HASH_BYTES],
                                                struct error *error);
/* Writes only the run of system records, for a caller that stores *c itself. */
[[nodiscard]] t4_status moment_write_system(struct moment *m, struct objectlog *to,
                                            struct system_records *system,
                                            struct checkpoint_object *c,
                                            struct error *error);
/* Returns the records of that last run, for a caller that merges them itself. */
void moment_system_changes(struct moment *m, struct system_records *system,
                           uint64_t index, int64_t compacted, struct sst_sorter *out);

/* --- restoring in place ------------------------------------------------------------- */

/* Checks that the leader of `term` can add a restore to the manifest. */
t4_status moment_check_restore(struct objectlog *log, uint64_t term, struct error *error);
/* Swaps the manifest.  After any error but UNKNOWN, the swap has not happened. */
[[nodiscard]] t4_status
moment_publish_restore(struct objectlog *log, const struct checkpoint_object *c,
                       const uint8_t sha[HASH_BYTES], struct checkpoint_restore facts,
                       const struct era_list *eras, struct error *error);

#endif
