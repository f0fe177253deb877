/*
 * store_damage.h - describes an object that the store has lost, for those who repair it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_STORE_DAMAGE_H
#define FORMAT_STORE_DAMAGE_H

#include "format/objects.h"

enum damaged_kind {
    DAMAGED_RECORD, /* `cluster`, the lock, the manifest, `inherits` or the registry */
    DAMAGED_SEGMENT,
    DAMAGED_ARCHIVE,
    DAMAGED_CHECKPOINT,
    DAMAGED_RUN, /* its index */
    DAMAGED_FILE
};

struct store_damage {
    enum damaged_kind kind;
    char key[128];   /* of a missing archive, only "log/FIRST-" */
    bool is_missing; /* else it has wrong bytes */
    bool is_needed;  /* by a server with an empty disk; else only history is lost */
    uint64_t slot;   /* of a segment; the first of an archive */
    struct checkpoint_run run; /* of the last two kinds */
};

#endif
