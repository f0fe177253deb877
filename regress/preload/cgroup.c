/*
 * cgroup.c - LD_PRELOAD: the folder T4_TEST_CGROUP stands in for /sys/fs/cgroup, and its file
 * `self` for /proc/self/cgroup.  T4_TEST_CORES is how many cores the machine seems to have.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <dlfcn.h>
#include <limits.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define ROOT "/sys/fs/cgroup/"

FILE *
fopen(const char *path, const char *mode)
{
    __typeof__(&fopen) real = (__typeof__(&fopen))dlsym(RTLD_NEXT, "fopen");
    const char *folder = getenv("T4_TEST_CGROUP");
    char other[PATH_MAX];

    if (folder != NULL && strcmp(path, "/proc/self/cgroup") == 0)
        path = ROOT "self";
    if (folder == NULL || strncmp(path, ROOT, strlen(ROOT)) != 0)
        return real(path, mode);
    snprintf(other, sizeof other, "%s/%s", folder, path + strlen(ROOT));
    return real(other, mode);
}

int
sched_getaffinity(pid_t pid, size_t n, cpu_set_t *out)
{
    __typeof__(&sched_getaffinity) real =
        (__typeof__(&sched_getaffinity))dlsym(RTLD_NEXT, "sched_getaffinity");
    const char *cores = getenv("T4_TEST_CORES");

    if (cores == NULL)
        return real(pid, n, out);
    CPU_ZERO_S(n, out);
    for (size_t i = 0; i < strtoul(cores, NULL, 10); i++)
        CPU_SET_S(i, n, out);
    return 0;
}
