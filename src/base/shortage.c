/*
 * shortage.c - see shortage.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/shortage.h"

#include <errno.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

#include "base/log.h"
#include "base/log_writer.h"
#include "base/units.h"

#define LASTS_NS (250 * MILLISECOND) /* after the last refusal; longer than any pause */
#define WARNING_NS (10 * SECOND)
#define PAUSE_MAX_NS (100 * MILLISECOND)
#define GIVE_UP_NS (3 * SECOND)
#define PLUGIN_WAIT_NS (30 * SECOND)
#define PLUGIN_FILES 8u                  /* more than one call of a plugin opens */
#define RESERVE_BYTES ((size_t)32 << 20) /* never touched, so it takes no real memory */

struct shortages process_shortages;
static _Thread_local bool insists;

static const struct {
    const char *message, *hint;
} texts[RESOURCES] = {
    [RESOURCE_MEMORY] = {"out of memory",
                         "raise ulimit -v or ulimit -d, or lower --memory-limit"},
    [RESOURCE_THREADS] = {"cannot start a thread",
                          "raise the limit on threads (ulimit -u, TasksMax=), or on the "
                          "memory for their stacks (ulimit -v)"},
    [RESOURCE_FILES] = {"out of file descriptors",
                        "raise the limit of open files (ulimit -n, LimitNOFILE=, "
                        "fs.file-max)"},
};

static uint64_t
now_ns(void)
{
    struct timespec now;

    clock_gettime(CLOCK_MONOTONIC, &now);
    return (uint64_t)now.tv_sec * SECOND + (uint64_t)now.tv_nsec;
}

/* --- the reserve -------------------------------------------------------------------- */

static void *
map(size_t bytes)
{
    void *p =
        mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);

    return p != MAP_FAILED ? p : NULL;
}

static void
set_reserve(void *reserve)
{
    void *old = atomic_exchange(&process_shortages.reserve, reserve);

    if (old != NULL)
        munmap(old, RESERVE_BYTES);
}

void
shortage_give_up_soon(void)
{
    process_shortages.gives_up = true;
}

void
shortage_give_up_after(uint64_t ns)
{
    process_shortages.stop_ns = now_ns() + ns;
}

void
shortage_begin_serving(void)
{
    process_shortages.gives_up = false;
    if (!atomic_exchange(&process_shortages.keeps_reserve, true))
        set_reserve(map(RESERVE_BYTES));
}

/* --- waiting ------------------------------------------------------------------------ */

/* A second thread would end the process before the first one's message is written. */
static bool
is_first_to_end(void)
{
    return !atomic_exchange(&process_shortages.is_ending, true);
}

void
shortage_note(enum resource r)
{
    struct shortages *s = &process_shortages;
    uint64_t last = s->last_ns[r], warn = s->warn_ns[r], now = now_ns();
    bool gives_up = s->gives_up || (s->stop_ns != 0 && now >= s->stop_ns);
    char words[256];

    if (last == 0 || now >= last + SECOND)
        s->first_ns[r] = now;
    s->last_ns[r] = now;
    if (now >= warn && !gives_up &&
        atomic_compare_exchange_strong(&s->warn_ns[r], &warn, now + WARNING_NS))
        LOG_WARN(texts[r].message, "effect", "work waits or is refused meanwhile", "hint",
                 texts[r].hint, NULL);
    if (r == RESOURCE_MEMORY)
        set_reserve(NULL);
    if (!gives_up || now < s->first_ns[r] + GIVE_UP_NS || !is_first_to_end())
        return;
    snprintf(words, sizeof words, "t4: %s\n  %s\n", texts[r].message, texts[r].hint);
    log_writer_last_words(words);
    _exit(EXIT_FAILURE);
}

static void
pause_after(uint64_t *waited_ns)
{
    uint64_t ns = *waited_ns < PAUSE_MAX_NS ? *waited_ns + MILLISECOND : PAUSE_MAX_NS;

    nanosleep(&(struct timespec){.tv_nsec = (long)ns}, NULL);
    *waited_ns += ns;
}

void
shortage_wait(enum resource r, uint64_t *waited_ns)
{
    shortage_note(r);
    pause_after(waited_ns);
}

bool
shortage_wait_to_open(int number, uint64_t *waited_ns)
{
    if (number != EMFILE && number != ENFILE && number != ENOMEM)
        return false;
    shortage_wait(RESOURCE_FILES, waited_ns);
    return true;
}

bool
shortage_insist(bool on)
{
    bool before = insists;

    insists = on;
    return before;
}

/* The plugin may have a limit of its own, so we wait for long only if the system refuses too. */
bool
shortage_wait_for_plugin(uint64_t *waited_ns)
{
    if (!insists || (*waited_ns >= PLUGIN_WAIT_NS && shortage_has_memory(RESERVE_BYTES)))
        return false;
    for (uint64_t ns = 0; !shortage_has_files(PLUGIN_FILES);)
        pause_after(&ns);
    shortage_wait(RESOURCE_MEMORY, waited_ns);
    return true;
}

/* --- refusing ----------------------------------------------------------------------- */

bool
shortage_of(enum resource r)
{
    struct shortages *s = &process_shortages;
    uint64_t last = atomic_load_explicit(&s->last_ns[r], memory_order_relaxed);

    if (last == 0)
        return false;
    if (now_ns() < last + LASTS_NS)
        return true;
    if (r == RESOURCE_MEMORY && s->keeps_reserve && s->reserve == NULL)
        set_reserve(map(RESERVE_BYTES));
    return false;
}

/* malloc() comes second, because freeing a large block changes its thresholds. */
bool
shortage_has_memory(size_t bytes)
{
    void *volatile p = map(bytes); /* or the compiler would drop the malloc() */

    if (p != NULL) {
        munmap(p, bytes);
        return true;
    }
    p = malloc(bytes);
    if (p == NULL) {
        shortage_note(RESOURCE_MEMORY);
        return false;
    }
    free(p);
    return true;
}

bool
shortage_has_files(unsigned n)
{
    int fd = eventfd(0, EFD_CLOEXEC);
    bool has;

    if (fd < 0) {
        shortage_note(RESOURCE_FILES);
        return false;
    }
    has = n <= 1 || shortage_has_files(n - 1);
    close(fd);
    return has;
}

t4_status
shortage_error(enum resource r, struct error *error)
{
    error_set(error, T4_E_NOMEM, "%s", texts[r].message);
    error_hint(error, "try again; if it continues, %s", texts[r].hint);
    return T4_E_NOMEM;
}
