/*
 * snapshot_command.h - downloads a server's snapshot.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_SNAPSHOT_COMMAND_H
#define CLI_SNAPSHOT_COMMAND_H

#include "cli/client_command.h"

#define CONSISTENCY_FLAG(in)                                                             \
    FLAG(in, consistency, "consistency", CHOICE, "l|s",                                  \
         "l: with all acknowledged writes; s: what this server has, even without a "     \
         "leader",                                                                       \
         .default_text = "l", .valid = "l|s")

typedef void download_progress_fn(void *arg, uint64_t bytes, uint64_t all);

/* The session must be connected.  `path` appears only when it is complete and synced. */
t4_status snapshot_download(struct client_session *s, const char *path, bool may_be_stale,
                            download_progress_fn *progress, void *arg,
                            struct error *error);

extern const struct command snapshot_restore_command;

#endif
