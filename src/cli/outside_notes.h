/*
 * outside_notes.h - what commands that copy or replace a store say about outside branches.
 *
 * Main thread only.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_OUTSIDE_NOTES_H
#define CLI_OUTSIDE_NOTES_H

#include "cli/command.h"
#include "fleet/rotation/census.h"

/* Returns the store's outside branches, as far as it can be read. */
struct name_list find_outside_branches(struct object_store *store, uint64_t timeout_ns);
/* Says that they did not come along to `url`, and how they find it.  The list may be empty. */
void warn_of_outside_branches(const struct invocation *v, struct name_list names,
                              const char *url);

#endif
