/*
 * still_time.c - keeps the passing of time out of the counts of regress/lib/counting.py.
 *
 * A thread echoes each byte from the socket STILL_TIME_SOCKET, after a call of
 * end_window() at which callgrind writes its counts.  From the first byte on, the clocks
 * advance only by a fixed step for each event, and long waits never time out.  So the
 * process does the same work for a request, however slowly it runs.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <dlfcn.h>
#include <errno.h>
#include <linux/futex.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

#define MILLISECOND INT64_C(1000000)
#define SECOND (1000 * MILLISECOND)
#define EVENT_NS (2 * MILLISECOND) /* as if 500 requests came in a second */
#define READING_NS 1000            /* so that nothing seems to take no time */
#define LONG_NS (40 * MILLISECOND) /* a request may depend on a shorter wait */
#define CLOCKS (CLOCK_BOOTTIME + 1)

static atomic_bool is_still;
static int64_t stopped_ns[CLOCKS];
static _Atomic int64_t passed_ns;
static long (*real_syscall)(long, ...);

static int64_t
to_ns(const struct timespec *t)
{
    return t->tv_sec * SECOND + t->tv_nsec;
}

static struct timespec
from_ns(int64_t ns)
{
    return (struct timespec){ns / SECOND, ns % SECOND};
}

static int64_t
real_ns(clockid_t clock)
{
    struct timespec t;

    return syscall(SYS_clock_gettime, clock, &t) == 0 ? to_ns(&t) : 0;
}

/* --- windows ------------------------------------------------------------------------ */

void end_window(void);

__attribute__((noinline)) void
end_window(void)
{
    for (clockid_t clock = 0; !is_still && clock < CLOCKS; clock++)
        stopped_ns[clock] = real_ns(clock);
    is_still = 1;
}

static void *
echo(void *arg)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    char byte;

    snprintf(address.sun_path, sizeof address.sun_path, "%s",
             getenv("STILL_TIME_SOCKET"));
    if (connect(fd, (struct sockaddr *)&address, sizeof address) != 0)
        abort();
    while (read(fd, &byte, 1) == 1) {
        end_window();
        if (write(fd, &byte, 1) != 1)
            break;
    }
    return arg;
}

static void
start_echo(void)
{
    pthread_t thread;

    if (pthread_create(&thread, NULL, echo, NULL) != 0)
        abort();
}

/* --- clocks and waits --------------------------------------------------------------- */

int
clock_gettime(clockid_t clock, struct timespec *t)
{
    if (!is_still || clock < 0 || clock >= CLOCKS)
        return (int)syscall(SYS_clock_gettime, clock, t);
    *t = from_ns(stopped_ns[clock] + (passed_ns += READING_NS));
    return 0;
}

int
epoll_wait(int epoll, struct epoll_event *events, int most, int ms)
{
    /* A constructor would also run in the programs that launch valgrind. */
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    int n;

    pthread_once(&once, start_echo);
    if (!is_still)
        return epoll_pwait(epoll, events, most, ms, NULL);
    n = epoll_pwait(epoll, events, most, ms * MILLISECOND < LONG_NS ? ms : -1, NULL);
    if (n >= 0)
        passed_ns += n > 0 ? EVENT_NS : ms * MILLISECOND;
    return n;
}

/* All of t4's condition variables use the monotonic clock. */
int
pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex,
                       const struct timespec *until)
{
    struct timespec real_until;
    int64_t ns;
    int result;

    if (!is_still)
        return pthread_cond_clockwait(condition, mutex, CLOCK_MONOTONIC, until);
    ns = to_ns(until) - stopped_ns[CLOCK_MONOTONIC] - passed_ns;
    if (ns >= LONG_NS)
        return pthread_cond_wait(condition, mutex);
    real_until = from_ns(real_ns(CLOCK_MONOTONIC) + ns);
    result = pthread_cond_clockwait(condition, mutex, CLOCK_MONOTONIC, &real_until);
    if (result == ETIMEDOUT && ns > 0)
        passed_ns += ns;
    return result;
}

/* gRPC's library has a timer thread, which waits in this way even if it has nothing to do. */
long
syscall(long number, ...)
{
    long a[6];
    va_list list;

    va_start(list, number);
    for (int i = 0; i < 6; i++)
        a[i] = va_arg(list, long);
    va_end(list);
    if (number == SYS_futex && is_still &&
        ((a[1] & FUTEX_CMD_MASK) == FUTEX_WAIT ||
         (a[1] & FUTEX_CMD_MASK) == FUTEX_WAIT_BITSET))
        a[3] = 0;
    if (real_syscall == NULL)
        real_syscall = dlsym(RTLD_NEXT, "syscall");
    return real_syscall(number, a[0], a[1], a[2], a[3], a[4], a[5]);
}
