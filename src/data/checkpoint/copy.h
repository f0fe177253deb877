/*
 * copy.h - restores a moment into an empty store, as an independent database.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CHECKPOINT_COPY_H
#define CHECKPOINT_COPY_H

#include "data/checkpoint/system_records.h"
#include "data/history/history.h"
#include "format/jump.h"

struct copy_request {
    struct history_options source;
    const char *source_name; /* for messages */
    struct history_moment moment;
    struct object_store *target; /* may be NULL in a dry run */
    bool dry_run;                /* only check the target, and describe the result */
    /* Optional.  The caller has put this mark into the target, and removes it later. */
    const struct restoring_object *mark;
    uint32_t data_format; /* the copy gets the source's, and at least this one */
    uint64_t timeout_ns;
    uint64_t now_ms; /* the copy's first time; 0: read the clocks */
    bool with_users;
    bool keep_revisions; /* continue at the moment's revision, with its history */
    struct jump jump;    /* otherwise: its cause, and `above` */
    /* Changes the records that the copy gets.  Not called if the newest state is damaged. */
    void (*review)(void *arg, struct system_records *present,
                   struct system_records *next);
    void *review_arg;
    bool keep_scripts; /* review() takes them from the newest state */
};

struct copy_result {
    struct history_point point;
    int64_t revision; /* of the new database */
};

/* Needs only read access to the source.  After a failure, repeat it with the same moment. */
[[nodiscard]] t4_status checkpoint_copy(const struct copy_request *q,
                                        struct copy_result *out, struct error *error);

#endif
