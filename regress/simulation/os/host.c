/*
 * host.c - what a process may ask about its machine, and the calls that it cannot make.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <sched.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/utsname.h>
#include <unistd.h>

#include "os/kernel_int.h"
#include "os/sockets.h"

#define CORES 2
#define PAGE_BYTES 4096
#define MEMORY_BYTES (UINT64_C(2) << 30)

/* The caller cleans up the arguments, so one without parameters serves for all. */
#define GIVES(name, result)                                                              \
    SYS(long, name, void)                                                                \
    {                                                                                    \
        errno = ENOSYS;                                                                  \
        return result;                                                                   \
    }
#define ABSENT(name)                                                                     \
    SYS(void, name, void)                                                                \
    {                                                                                    \
        sim_fail("not-simulated", "t4 has called " #name "()");                          \
    }

SYS(ssize_t, getrandom, void *out, size_t n, unsigned flags)
{
    (void)flags;
    sim_random_bytes(out, n);
    return (ssize_t)n;
}

SYS(const char *, getenv, const char *name)
{
    return strcmp(name, "T4_PLUGIN_DIR") == 0 ? PLUGIN_DIR : NULL;
}

SYS(const char *, secure_getenv, const char *name)
{
    return sys_getenv(name);
}

SYS(int, gethostname, char *out, size_t n)
{
    snprintf(out, n, "%s", sim_self()->machine->name);
    return 0;
}

SYS(int, uname, struct utsname *out)
{
    *out = (struct utsname){.sysname = "Linux", .release = "6.1.0"};
    return 0;
}

SYS(long, sysconf, int name)
{
    switch (name) {
    case _SC_PAGESIZE: return PAGE_BYTES;
    case _SC_PHYS_PAGES: return MEMORY_BYTES / PAGE_BYTES;
    case _SC_NPROCESSORS_ONLN: return CORES;
    case _SC_CLK_TCK: return 100;
    default: return sys_result(-EINVAL);
    }
}

SYS(int, sched_getaffinity, pid_t pid, size_t n, cpu_set_t *out)
{
    (void)pid;
    CPU_ZERO_S(n, out);
    for (size_t i = 0; i < CORES; i++)
        CPU_SET_S(i, n, out);
    return 0;
}

SYS(int, getrlimit, int resource, struct rlimit *out)
{
    out->rlim_cur = out->rlim_max = resource == RLIMIT_NOFILE ? 4096 : RLIM_INFINITY;
    return 0;
}

/* Every process is root's, and has no terminal. */
GIVES(geteuid, 0)
GIVES(getegid, 0)
GIVES(fchownat, 0)
GIVES(getpwuid, 0)
GIVES(isatty, 0)
GIVES(umask, 0)
/* These only tune. */
GIVES(mallopt, 0)
GIVES(malloc_trim, 0)
GIVES(setrlimit, -1)
GIVES(syscall, -1)
GIVES(getifaddrs, -1)
/* Lua's watchdog interrupts a script that computes for too long, and none does here. */
GIVES(tgkill, 0)
/* t4 chooses gRPC's resolver before the simulation begins, and gRPC is left out. */
GIVES(setenv, 0)

ABSENT(alarm)
ABSENT(chdir)
ABSENT(dprintf)
ABSENT(fork)
ABSENT(fstatat)
ABSENT(grpc_init)
ABSENT(mkostemp)
ABSENT(mkstemp)
ABSENT(pause)
ABSENT(pipe2)
ABSENT(posix_spawn)
ABSENT(pthread_key_create)
ABSENT(scandir)
ABSENT(scandirat)
ABSENT(select)
ABSENT(sem_wait)
ABSENT(sendfile)
ABSENT(sendto)
ABSENT(sigwait)
ABSENT(socketpair)
ABSENT(syncfs)
ABSENT(tcgetattr)
ABSENT(tcsetattr)
ABSENT(usleep)
ABSENT(waitpid)
