/*
 * engine_copy.h - the storage engine as a source for lost checkpoint files.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef HYDRATE_ENGINE_COPY_H
#define HYDRATE_ENGINE_COPY_H

#include "format/sst/sst.h"

/* For struct record_copy.  Any thread. */
void engine_copy_records(void *mvcc, const struct run_index *run,
                         const struct sst_info *file, struct sst_sorter *out);

struct engine_records;
struct mvcc_reader;
/*
 * Verifies the reader's snapshot, and opens all its records as of a published entry.  No later
 * entry may have been published when the read began.  UNAVAILABLE: the engine is incomplete.
 */
t4_status engine_records_open(struct mvcc_reader *r, uint64_t index, int64_t revision,
                              struct engine_records **out, struct error *error);
/* In the order of sst_merge, and not reduced. */
struct sst_source engine_records_source(struct engine_records *e);
void engine_records_close(struct engine_records *e); /* NULL is allowed */

#endif
