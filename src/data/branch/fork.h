/*
 * fork.h - forks a database whose server knows how much it has uploaded.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BRANCH_FORK_H
#define BRANCH_FORK_H

#include "data/branch/branch.h"

/* As branch_fork().  CORRUPT: the parent's log in the store ends before `stored_index`. */
t4_status branch_fork_served(const struct branch_options *o,
                             const struct branch_fork *fork, uint64_t stored_index,
                             branch_info_fn *fn, void *arg, struct error *error);

#endif
