/*
 * inspect_int.h - shared by the files of this folder.
 *
 * open.c  identity, the engine's snapshot, the log above it
 * read.c  the versions of keys
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef INSPECT_INSPECT_INT_H
#define INSPECT_INSPECT_INT_H

#include "data/mvcc/mvcc.h"
#include "tools/inspect/inspect.h"

struct inspection {
    struct inspection_options options;
    struct inspection_facts facts;
    struct engine *engine;
    struct mvcc *mvcc; /* its active memtable holds the log above the engine's snapshot */
    struct mvcc_reader reader; /* one snapshot for everything */
    bool reading;
};

#endif
