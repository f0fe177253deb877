/*
 * operations.c - one row for each operation on the past or on branches.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/travel/travel.h"

#define CHANGES_KEYS (WITH_KEYS | WITH_DRY_RUN)

/* clang-format off */
const struct travel_operation travel_operations[] = {
    [TRAVEL_READ] = {"Read", LANE_READS, OPEN_TO_READERS, .takes = WITH_KEYS},
    [TRAVEL_HISTORY] = {"History", LANE_READS, OPEN_TO_READERS, .takes = WITH_KEYS},
    [TRAVEL_DIFF] = {"Diff", LANE_READS, OPEN_TO_READERS, .takes = WITH_KEYS | WITH_STORE},
    [TRAVEL_REVISIONS] = {"Revisions", LANE_READS, OPEN_TO_READERS,
        .takes = WITH_KEYS | WITH_DELETED_ONLY | WITH_FILTERS},
    [TRAVEL_ACTIVITY] = {"Activity", LANE_READS, OPEN_TO_READERS, .takes = WITH_KEYS},
    [TRAVEL_CONTENTS] = {"Contents", LANE_READS, OPEN_TO_READERS, .takes = WITH_KEYS},
    [TRAVEL_WINDOW] = {"Window", LANE_READS, .right = OPEN_TO_USERS},
    [TRAVEL_LIST] = {"List", LANE_READS, .right = OPEN_TO_MONITORS},
    [TRAVEL_FORGOTTEN] = {"Forgotten", LANE_READS, .right = OPEN_TO_ROOT},

    [TRAVEL_RESTORE] = {"Restore", LANE_CHANGES, OPEN_TO_WRITERS, .writes = true, .origin = "restore",
        .takes = CHANGES_KEYS | WITH_DELETED_ONLY | WITH_IF_REVISION},
    [TRAVEL_UNDO] = {"Undo", LANE_CHANGES, OPEN_TO_WRITERS, .writes = true, .origin = "undo",
        .takes = CHANGES_KEYS | WITH_DELETED_ONLY | WITH_FILTERS | WITH_IF_REVISION},
    [TRAVEL_MERGE] = {"Merge", LANE_CHANGES, OPEN_TO_ROOT, .writes = true, .origin = "merge",
        .takes = CHANGES_KEYS | WITH_IF_REVISION | WITH_STORE},
    [TRAVEL_APPLY] = {"Apply", LANE_CHANGES, OPEN_TO_WRITERS, .writes = true, .origin = "apply",
        .takes = CHANGES_KEYS | WITH_IF_REVISION},
    [TRAVEL_MARK] = {"Mark", LANE_CHANGES, OPEN_TO_USERS, .writes = true},
    [TRAVEL_UNMARK] = {"Unmark", LANE_CHANGES, OPEN_TO_USERS, .writes = true},
    [TRAVEL_FORK] = {"Fork", LANE_CHANGES, OPEN_TO_ROOT, .writes = true},
    [TRAVEL_RESET] = {"Reset", LANE_CHANGES, OPEN_TO_ROOT, .writes = true},
    /* A promotion that has begun has retired the parent. */
    [TRAVEL_PROMOTE] = {"Promote", LANE_CHANGES, OPEN_TO_ROOT, .writes = true, .must_finish = true},
    [TRAVEL_UNFORK] = {"Unfork", LANE_CHANGES, OPEN_TO_ROOT, .writes = true},
    [TRAVEL_SET] = {"Set", LANE_CHANGES, OPEN_TO_ROOT, .writes = true},
    [TRAVEL_FORGET] = {"Forget", LANE_CHANGES, OPEN_TO_ROOT, .writes = true, .takes = WITH_DRY_RUN},

    [TRAVEL_CHECKPOINT] = {"Checkpoint", LANE_UPKEEP, OPEN_TO_BACKUPS, .writes = true},
    [TRAVEL_VERIFY] = {"Verify", LANE_UPKEEP, .right = OPEN_TO_BACKUPS},
    [TRAVEL_COLLECT] = {"Collect", LANE_UPKEEP, OPEN_TO_ROOT, .writes = true, .takes = WITH_DRY_RUN},
};
/* clang-format on */
