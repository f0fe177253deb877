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
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "base/log.h"
#include "base/log_writer.h"
#include "base/memory.h"
#include "fleet/crashes.h"
#include "node/node.h"

static const int faults[] = {SIGSEGV, SIGBUS, SIGABRT};

/* The simulation has many processes in one, and swaps this pointer. */
static struct guard {
    struct sigaction previous[sizeof faults / sizeof faults[0]];
    char marker[PATH_MAX];
    size_t folder_bytes; /* of `path`, with the slash */
    bool has_blamed;     /* several threads may fault at once */
    char path[PATH_MAX + CRASHES_FILE_BYTES];
} * process_guard;

static void
blame(struct guard *g, const char *database)
{
    static const char end[] = "; the next start rebuilds its storage engine\n";
    char words[FLEET_NAME_BYTES + 128] = "t4: crashed while working for the database ";
    struct timespec clock;
    uint64_t now;
    int fd;

    if (__atomic_exchange_n(&g->has_blamed, true, __ATOMIC_SEQ_CST))
        return;
    clock_gettime(CLOCK_REALTIME, &clock);
    now = (uint64_t)clock.tv_sec;
    crashes_file(database, g->path + g->folder_bytes);
    fd = open(g->path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    if (write(fd, &now, sizeof now) != sizeof now)
        log_writer_last_words("t4: cannot record the crash in the data directory\n");
    close(fd);
    memcpy(words + strlen(words), database, strnlen(database, FLEET_NAME_BYTES));
    memcpy(words + strlen(words), end, sizeof end);
    log_writer_last_words(words);
}

static void
on_fault(int number, siginfo_t *info, void *)
{
    const struct log_sink *sink = log_get_sink();
    struct guard *g = process_guard;
    bool is_ours = info->si_code > 0 || info->si_pid == getpid(); /* not kill(1) */

    if (is_ours && sink != NULL && sink->database != NULL) {
        blame(g, sink->database);
    } else if (is_ours && number != SIGABRT) {
        close(open(g->marker, O_WRONLY | O_CREAT | O_CLOEXEC, 0600));
        log_writer_last_words(
            "t4: ended by a memory fault; the storage engine may be damaged, so "
            "the next start rebuilds it; also check the disk\n");
    }
    /* The instruction faults again, for the core dump or a sanitizer's report. */
    for (size_t i = 0; i < sizeof faults / sizeof faults[0]; i++)
        sigaction(faults[i], &g->previous[i], NULL);
    if (info->si_code <= 0)
        raise(number);
}

#ifdef __SANITIZE_ADDRESS__
#include <sanitizer/common_interface_defs.h>

__attribute__((visibility("default"))) void __ubsan_on_report(void);

/* gcc's UndefinedBehaviorSanitizer prints its own stack trace to stderr, despite log_path. */
void
__ubsan_on_report(void)
{
    __sanitizer_print_stack_trace();
}
#endif

void
crash_guard(const char *data_dir, const char *own_dir)
{
    const struct sigaction action = {.sa_sigaction = on_fault,
                                     .sa_flags = SA_SIGINFO | SA_ONSTACK};
    struct guard *g;

    if (process_guard != NULL) /* the node was reopened */
        return;
    g = process_guard = mem_zalloc(sizeof *g);
    snprintf(g->marker, sizeof g->marker, "%s/" NODE_ENGINE_DOOMED, own_dir);
    snprintf(g->path, PATH_MAX, "%s/", data_dir);
    g->folder_bytes = strlen(g->path);
    for (size_t i = 0; i < sizeof faults / sizeof faults[0]; i++)
        sigaction(faults[i], &action, &g->previous[i]);
}
