/*
 * boot.h - tells one boot of a machine from every other.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ENV_BOOT_H
#define ENV_BOOT_H

#include "base/env/env.h"

/*
 * Processes with the same result share the page cache and the boot clock.  Without /proc, each
 * process counts as a boot.
 */
uint64_t env_boot_id(struct env *env);

#endif
