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

#endif
