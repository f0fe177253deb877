/*
 * boot.c - reads the kernel's id of this boot.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/boot.h"

#include <stdatomic.h>

#include "base/crc32c.h"
#include "base/env/file.h"

uint64_t
env_boot_id(struct env *env)
{
    static _Atomic uint64_t of_process;
    char text[256];
    size_t n, more;
    uint64_t id;

    env_read_start(env, "/proc/sys/kernel/random/boot_id", text, sizeof text / 2, &n,
                   nullptr);
    if (n == 0) {
        env->random(env->state, &id, sizeof id);
        atomic_compare_exchange_strong(&of_process, &(uint64_t){0}, id);
        return of_process;
    }
    id = (uint64_t)crc32c(0, text, n / 2) << 32;
    /* A time namespace shifts the boot clock. */
    env_read_start(env, "/proc/self/timens_offsets", text + n, sizeof text - n, &more,
                   nullptr);
    return id | crc32c(0, text, n + more);
}
