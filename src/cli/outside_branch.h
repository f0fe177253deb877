/*
 * outside_branch.h - t4 branch fork --into, and t4 branch detach.
 *
 * Main thread only.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_OUTSIDE_BRANCH_H
#define CLI_OUTSIDE_BRANCH_H

#include "cli/travel_ask.h"

/*
 * Like travel_ask_over() for a fork, and then begins the branch in the store at `url`.  Close
 * *store afterwards, also after a failure.
 */
int outside_fork(struct travel_link *l, const struct travel_request *q, const char *url,
                 struct object_store **store, t4_report **out);

extern const struct command branch_detach_command;

#endif
