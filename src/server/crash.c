/*
 * crash.c - see crash.h.
 *
 * An engine such as LMDB maps its file, and has no checksums on its own pages. One flipped
 * bit there ends in a memory fault, which we cannot tell from any other. The engine is only
 * a cache (I11), so we give it up after each.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/crash.h"

#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <unistd.h>

#include "base/log_writer.h"
#include "node/node.h"

static const int faults[] = {SIGSEGV, SIGBUS};
static struct sigaction previous[sizeof faults / sizeof faults[0]];
static char marker[PATH_MAX];

static void
on_fault(int number, siginfo_t *info, void *context)
{
    (void)context;
    if (info->si_code > 0 || info->si_pid == getpid()) { /* not kill(1) */
        close(open(marker, O_WRONLY | O_CREAT | O_CLOEXEC, 0600));
        log_writer_last_words(
            "t4: ended by a memory fault; the storage engine may be damaged, so "
            "the next start rebuilds it; also check the disk\n");
    }
    /* The instruction faults again, for the core dump or a sanitizer's report. */
    for (size_t i = 0; i < sizeof faults / sizeof faults[0]; i++)
        sigaction(faults[i], &previous[i], NULL);
    if (info->si_code <= 0)
        raise(number);
}

void
crash_guard(const char *data_dir)
{
    const struct sigaction action = {.sa_sigaction = on_fault,
                                     .sa_flags = SA_SIGINFO | SA_ONSTACK};

    if (marker[0] != '\0') /* the node was reopened */
        return;
    snprintf(marker, sizeof marker, "%s/" NODE_ENGINE_DOOMED, data_dir);
    for (size_t i = 0; i < sizeof faults / sizeof faults[0]; i++)
        sigaction(faults[i], &action, &previous[i]);
}
