/*
 * log_writer.c - a queue of log lines and the thread that writes them.  See log_writer.h.
 *
 * Invariants
 *  (1) once the thread runs, only it calls write(2), and it holds no lock while it does
 *  (2) the lock is only held to copy one line, and never by a signal handler
 *  (3) one write(2) writes a whole line, so lines do not mix with those of other
 *      processes
 *  (4) nothing is allocated: logging works when memory is exhausted
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/log_writer.h"

#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "base/log.h"

#define QUEUE_BYTES 65536
#define STACK_BYTES 262144
#define WAIT_STILL_MS 1000 /* for a reader that takes nothing at all */
#define WAIT_MS 5000

static struct {
    pthread_mutex_t lock;
    char data[QUEUE_BYTES]; /* [lock] a ring of lines */
    size_t begin, used;     /* [lock] */
    sem_t wake;
    char last_words[512]; /* owned by the thread that set has_last_words */
    _Atomic bool running, has_last_words;
    _Atomic uint64_t accepted, settled; /* lines; settled: written or given up on */
    _Atomic uint64_t lost;
} queue = {.lock = PTHREAD_MUTEX_INITIALIZER};

static bool
write_whole(const char *p, size_t n)
{
    while (n > 0) {
        ssize_t done = write(STDERR_FILENO, p, n);

        if (done > 0) {
            p += done;
            n -= (size_t)done;
        } else if (done < 0 && errno == EAGAIN) {
            /* Another process that shares the descriptor made it non-blocking. */
            poll(&(struct pollfd){.fd = STDERR_FILENO, .events = POLLOUT}, 1, -1);
        } else if (done == 0 || errno != EINTR) {
            atomic_fetch_add(&queue.lost, 1);
            return false;
        }
    }
    return true;
}

/* --- the thread --------------------------------------------------------------------- */

/* Moves the oldest line to `line` and returns its length; 0 if the queue is empty. */
static size_t
take(char line[LOG_LINE_BYTES])
{
    size_t n = 0;

    pthread_mutex_lock(&queue.lock);
    while (queue.used > 0 && n < LOG_LINE_BYTES) {
        line[n++] = queue.data[queue.begin];
        queue.begin = (queue.begin + 1) % QUEUE_BYTES;
        queue.used--;
        if (line[n - 1] == '\n')
            break;
    }
    pthread_mutex_unlock(&queue.lock);
    return n;
}

/* Reports lost lines.  Call it when standard error has just accepted something. */
static void
say_lost(void)
{
    static uint64_t said;
    uint64_t lost = atomic_load(&queue.lost);

    if (lost == said)
        return;
    said = lost;
    LOG_ERROR("log lines are missing: standard error did not accept them", "since_start",
              log_u64(lost).text, NULL);
}

static void *
write_lines(void *arg)
{
    char line[LOG_LINE_BYTES];
    bool taken = false, has_last_words;
    size_t n;

    pthread_setname_np(pthread_self(), "t4-log");
    for (;;) {
        while (sem_wait(&queue.wake) != 0)
            ;
        /* Look before draining, or the last words could overtake an earlier line. */
        has_last_words = atomic_load(&queue.has_last_words);
        while ((n = take(line)) > 0) {
            taken = write_whole(line, n);
            atomic_fetch_add(&queue.settled, 1);
        }
        if (taken)
            say_lost();
        if (has_last_words) {
            write_whole(queue.last_words, strlen(queue.last_words));
            atomic_store(&queue.has_last_words, false);
            atomic_fetch_add(&queue.settled, 1);
        }
    }
    return arg;
}

void
log_writer_start(void)
{
    pthread_attr_t attr;
    pthread_t thread;

    if (sem_init(&queue.wake, 0, 0) != 0 || pthread_attr_init(&attr) != 0)
        return;
    pthread_attr_setdetachstate(&attr, PTHREAD_CREATE_DETACHED);
    pthread_attr_setstacksize(&attr, STACK_BYTES);
    if (pthread_create(&thread, &attr, write_lines, NULL) == 0)
        atomic_store(&queue.running, true);
    pthread_attr_destroy(&attr);
}

/* --- for every thread --------------------------------------------------------------- */

void
log_writer_put(const char *line, size_t n)
{
    bool fits;

    if (!atomic_load_explicit(&queue.running, memory_order_acquire)) {
        write_whole(line, n);
        return;
    }
    pthread_mutex_lock(&queue.lock);
    fits = queue.used + n <= QUEUE_BYTES;
    if (fits) {
        size_t end = (queue.begin + queue.used) % QUEUE_BYTES;
        size_t first = n < QUEUE_BYTES - end ? n : QUEUE_BYTES - end;

        memcpy(queue.data + end, line, first);
        memcpy(queue.data, line + first, n - first);
        queue.used += n;
        atomic_fetch_add(&queue.accepted, 1);
    }
    pthread_mutex_unlock(&queue.lock);
    if (fits)
        sem_post(&queue.wake);
    else
        atomic_fetch_add(&queue.lost, 1);
}

uint64_t
log_writer_lost(void)
{
    return atomic_load(&queue.lost);
}

void
log_writer_flush(void)
{
    const struct timespec pause = {0, 1000000};
    uint64_t until = atomic_load(&queue.accepted), settled, before = 0;

    for (int ms = 0, still = 0; ms < WAIT_MS && still < WAIT_STILL_MS; ms++, still++) {
        settled = atomic_load(&queue.settled);
        if (settled >= until)
            return;
        if (settled != before)
            still = 0;
        before = settled;
        nanosleep(&pause, NULL);
    }
}

void
log_writer_last_words(const char *text)
{
    static atomic_flag taken = ATOMIC_FLAG_INIT;
    size_t n = strlen(text);

    if (!atomic_load(&queue.running)) {
        write_whole(text, n);
        return;
    }
    /*
     * Another thread's last words are being written, or standard error never took them.
     */
    if (atomic_flag_test_and_set(&taken))
        return;
    n = n < sizeof queue.last_words ? n : sizeof queue.last_words - 1;
    memcpy(queue.last_words, text, n);
    queue.last_words[n] = '\0';
    atomic_fetch_add(&queue.accepted, 1);
    atomic_store(&queue.has_last_words, true);
    sem_post(&queue.wake);
    log_writer_flush();
    if (!atomic_load(&queue.has_last_words))
        atomic_flag_clear(&taken);
}

void
log_writer_abort(const char *format, ...)
{
    char text[sizeof queue.last_words];
    va_list ap;
    int n;

    va_start(ap, format);
    n = vsnprintf(text, sizeof text - 1, format, ap);
    va_end(ap);
    n = n < 0 ? 0 : n < (int)sizeof text - 1 ? n : (int)sizeof text - 2;
    memcpy(text + n, "\n", 2);
    log_writer_last_words(text);
    abort();
}
