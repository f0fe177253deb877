/*
 * named_branch.h - no command ignores the branch that --branch or T4_BRANCH selects.
 *
 * A command that opens a store enters that branch. A request to a server names it in a
 * header, which etcd ignores, so the command first asks what it has
 * reached. The same goes for --database. A data directory holds only one database.
 *
 * Threads: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_NAMED_BRANCH_H
#define CLI_NAMED_BRANCH_H

#include "api/client/client.h"
#include "cli/command.h"

/* The selected branch's name, or NULL. */
const char *named_branch(const struct invocation *v);
/* The value for the header t4-branch, or NULL. */
const char *named_branch_header(const struct invocation *v);
/* Is there anything to check? */
bool named_branch_needs_check(const struct invocation *v);

/* These return PRECONDITION if the server or the directory holds another branch. */
t4_status named_branch_check(const struct invocation *v, const char *endpoint,
                             const char *served, const char *database_id,
                             struct error *error);
t4_status named_branch_check_server(const struct invocation *v, struct client *client,
                                    struct error *error);
/* Returns PRECONDITION, for a server that has ignored the header t4-database. */
t4_status named_database_ignored(const struct invocation *v, const char *endpoint,
                                 struct error *error);
t4_status named_branch_check_directory(const struct invocation *v, const char *data_dir,
                                       struct error *error);

/*
 * For a command whose arguments name branches; `other` may be NULL. One of them must be the
 * selected branch or lie below it, and then main's server may do the work. Returns the exit
 * status.
 */
int named_branch_check_arguments(struct invocation *v, const char *name,
                                 const char *other);

#endif
