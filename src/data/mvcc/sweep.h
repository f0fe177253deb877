/*
 * sweep.h - checks that the engine holds exactly the records that were written to it.
 *
 * These functions return CORRUPT with what they found.  The caller must act on that.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef MVCC_SWEEP_H
#define MVCC_SWEEP_H

#include "data/mvcc/mvcc.h"

/* Checks space 's', the state and the mark, as the reader's snapshot has them.  Any thread. */
t4_status mvcc_check_system(struct mvcc_reader *r, struct error *error);

/* Checks every record of the reader's snapshot, which takes long.  Any thread. */
t4_status mvcc_check_all(struct mvcc_reader *r, struct error *error);

/* The same before anything uses the engine, so it does not call mvcc_options.damaged. */
t4_status mvcc_check_at_start(struct mvcc_reader *r, struct error *error);

struct sweep_slice {
    uint64_t records;
    bool is_first, is_last;
    bool made_hash; /* the engine had none, and now has that of this sweep: save it */
};

/*
 * Checks the next records, which takes about a millisecond.  Writes may come between two
 * slices.  After another failure than CORRUPT, the slice can be repeated.  [engine thread]
 */
t4_status mvcc_sweep(struct mvcc *m, struct sweep_slice *out, struct error *error);
/* True if the next start would continue the sweep elsewhere.  [engine thread] */
bool mvcc_sweep_is_unsaved(const struct mvcc *m);
/* Stores the hash and the sweep's position, as every other write does.  [engine thread] */
[[nodiscard]] t4_status mvcc_sweep_save(struct mvcc *m, struct error *error);

/*
 * Checks one snapshot of the engine, and copies its records for mvcc_import().  One thread at a
 * time.  Close it even if it failed to open.  UNAVAILABLE: the engine is incomplete.
 */
struct mvcc_export;
t4_status mvcc_export_open(struct mvcc *m, struct mvcc_export **out, uint64_t *flushed,
                           struct error *error);
/* Appends counted keys and values.  NOTFOUND: those were the last, and *hash is that of all. */
t4_status mvcc_export_next(struct mvcc_export *e, struct buffer *out, uint64_t *hash,
                           struct error *error);
void mvcc_export_close(struct mvcc_export *e); /* NULL is allowed */
/* Writes such records into a new engine that nothing else uses, and returns its hash so far. */
[[nodiscard]] t4_status mvcc_import(struct mvcc *m, struct t4_slice records,
                                    uint64_t flushed, uint64_t *hash,
                                    struct error *error);

#endif
