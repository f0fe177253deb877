/*
 * allowance.c - see allowance.h.
 *
 * A cgroup's limit is the lowest among the process's group and its ancestors. In a
 * container that sees its own group as the root, the path from the kernel does not exist,
 * and the root holds the limit.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/allowance.h"
#include "base/parse.h"

#include <inttypes.h>
#include <sched.h>
#include <stdio.h>
#include <string.h>
#include <sys/resource.h>
#include <unistd.h>

#define PATH_BYTES 4096

/* The files of a limit in each version of cgroups; NULL if that version has none. */
struct limit {
    const char *controller, *file_v1, *file_v2;
    const char *period_v1; /* version 2 has a period as the second number of its file */
};

/* Returns how many numbers it read.  A file without a limit contains "max" or -1. */
static int
read_numbers(const char *folder, const char *file, uint64_t *first, uint64_t *second)
{
    char path[PATH_BYTES + 128];
    FILE *f;
    int n;

    snprintf(path, sizeof path, "%s/%s", folder, file);
    if ((f = fopen(path, "re")) == NULL)
        return 0;
    n = fscanf(f, "%" SCNu64 " %" SCNu64, first, second);
    fclose(f);
    return n;
}

/* Lowers *least to the number in a file, divided by its period and rounded up. */
static void
take_least(const char *folder, const char *file, const char *period_file, uint64_t *least)
{
    uint64_t n = 0, period = 1;

    if (read_numbers(folder, file, &n, &period) < 1 ||
        (period_file != NULL &&
         read_numbers(folder, period_file, &period, &(uint64_t){0}) < 1))
        return;
    if (n > 0 && period > 0 && (n - 1) / period + 1 < *least)
        *least = (n - 1) / period + 1;
}

/* The limits of a group and of all above it. */
static void
look_at_group(const char *root, char *group, const char *file, const char *period_file,
              uint64_t *least)
{
    char folder[PATH_BYTES + 64], *end;

    for (;;) {
        snprintf(folder, sizeof folder, "%s%s", root, group);
        take_least(folder, file, period_file, least);
        end = strrchr(group, '/');
        if (end == NULL)
            return;
        *end = '\0';
    }
}

/* Lines of "number:controllers:path"; version 2 has no controllers there. */
static void
look_at_groups(struct limit limit, uint64_t *least)
{
    char line[PATH_BYTES], root[64], *controllers, *group;
    FILE *f = fopen("/proc/self/cgroup", "re");

    if (f == NULL)
        return;
    snprintf(root, sizeof root, "/sys/fs/cgroup/%s", limit.controller);
    while (fgets(line, sizeof line, f) != NULL) {
        line[strcspn(line, "\n")] = '\0';
        controllers = strchr(line, ':');
        group = controllers != NULL ? strchr(controllers + 1, ':') : NULL;
        if (group == NULL)
            continue;
        *group++ = '\0';
        if (controllers[1] == '\0')
            look_at_group("/sys/fs/cgroup", group, limit.file_v2, NULL, least);
        else if (limit.file_v1 != NULL &&
                 value_list_has(controllers + 1, slice_str(limit.controller)))
            look_at_group(root, group, limit.file_v1, limit.period_v1, least);
    }
    fclose(f);
}

uint32_t
allowed_cores(void)
{
    cpu_set_t cores;
    uint64_t least =
        sched_getaffinity(0, sizeof cores, &cores) == 0 ? (uint64_t)CPU_COUNT(&cores) : 1;

    look_at_groups((struct limit){.controller = "cpu",
                                  .file_v1 = "cpu.cfs_quota_us",
                                  .period_v1 = "cpu.cfs_period_us",
                                  .file_v2 = "cpu.max"},
                   &least);
    return (uint32_t)least;
}

uint64_t
allowed_memory(void)
{
    long pages = sysconf(_SC_PHYS_PAGES), bytes = sysconf(_SC_PAGESIZE);
    uint64_t least =
        pages > 0 && bytes > 0 ? (uint64_t)pages * (uint64_t)bytes : UINT64_MAX;

    look_at_groups((struct limit){.controller = "memory",
                                  .file_v1 = "memory.limit_in_bytes",
                                  .file_v2 = "memory.max"},
                   &least);
    /* Above this one, the kernel slows the process almost to a halt. */
    look_at_groups((struct limit){.controller = "memory", .file_v2 = "memory.high"},
                   &least);
    return least;
}

uint64_t
allowed_threads(void)
{
    struct rlimit processes;
    uint64_t least =
        getrlimit(RLIMIT_NPROC, &processes) == 0 ? processes.rlim_cur : UINT64_MAX;

    take_least("/proc/sys/kernel", "pid_max", NULL, &least);
    take_least("/proc/sys/kernel", "threads-max", NULL, &least);
    look_at_groups((struct limit){.controller = "pids",
                                  .file_v1 = "pids.max",
                                  .file_v2 = "pids.max"},
                   &least);
    return least;
}

uint64_t
allowed_mappings(void)
{
    uint64_t least = UINT64_MAX;

    take_least("/proc/sys/vm", "max_map_count", NULL, &least);
    return least;
}
