/*
 * outside_notes.c - see outside_notes.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/outside_notes.h"

#include <stdio.h>

#include "data/branch/branch.h"

static void
note_if_outside(void *names, const struct branch_info *info)
{
    if (strcmp(info->state, BRANCH_STATE_OUTSIDE) == 0)
        name_list_add(names, info->name);
}

struct name_list
find_outside_branches(struct object_store *store, uint64_t timeout_ns)
{
    const struct branch_options o = {
        .env = env_posix(), .store = store, .timeout_ns = timeout_ns};
    struct name_list names = {0};

    branch_list(&o, note_if_outside, &names, &(struct error){0});
    return names;
}

void
warn_of_outside_branches(const struct invocation *v, struct name_list names,
                         const char *url)
{
    fflush(stdout); /* it qualifies what the command has just printed */
    if (names.n > 0)
        command_warn(v,
                     "the data that outside branches (%s) have written stays in their "
                     "own stores; before you give up the old store, restart those that "
                     "read it with --parent-store=%s",
                     name_list_closed(names).text, url);
}
