/*
 * allowance.h - how much of the machine this process may use.
 *
 * Each call reads a few small files, so ask once, at the start.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ENV_ALLOWANCE_H
#define ENV_ALLOWANCE_H

#include <stdint.h>

/* These consider the machine, the process's limits, and its cgroup, such as a container's. */
uint32_t allowed_cores(void);
uint64_t allowed_memory(void);
uint64_t allowed_threads(void);
uint64_t allowed_mappings(void);

#endif
