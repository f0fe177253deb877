/*
 * record_copy.h - a copy of the data outside the store, from which files can be rebuilt.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef HISTORY_RECORD_COPY_H
#define HISTORY_RECORD_COPY_H

#include "format/sst/sst.h"

/* Zeros: there is none. */
struct record_copy {
    /* Adds what it has of the file's records.  The result is not trusted.  Any thread. */
    void (*read)(void *arg, const struct run_index *run, const struct sst_info *file,
                 struct sst_sorter *out);
    void *arg;
};

#endif
