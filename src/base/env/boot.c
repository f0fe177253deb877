/*
 * boot.c - reads the kernel's id of this boot.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/boot.h"

#include <stdatomic.h>

#include "base/crc32c.h"

static size_t
read_start(struct env *env, const char *path, char *text, size_t size)
{
    struct error ignored = {0};
    struct env_file *file;
    size_t n = 0;

    if (env->open(env->state, path, ENV_READONLY, &file, &ignored) != T4_OK)
        return 0;
    if (env->pread(env->state, file, text, size, 0, &n, &ignored) != T4_OK)
        n = 0;
    env->close(env->state, file);
    return n;
}

uint64_t
env_boot_id(struct env *env)
{
    static _Atomic uint64_t of_process;
    char text[256];
    size_t n = read_start(env, "/proc/sys/kernel/random/boot_id", text, sizeof text / 2);
    uint64_t id;

    if (n == 0) {
        env->random(env->state, &id, sizeof id);
        atomic_compare_exchange_strong(&of_process, &(uint64_t){0}, id);
        return of_process;
    }
    id = (uint64_t)crc32c(0, text, n / 2) << 32;
    /* A time namespace shifts the boot clock. */
    n += read_start(env, "/proc/self/timens_offsets", text + n, sizeof text - n);
    return id | crc32c(0, text, n);
}
