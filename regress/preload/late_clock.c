/*
 * late_clock.c - sets a process's clocks back, so that a test can write an hour of
 * history in seconds.
 *
 * LATE_CLOCK_FILE holds the seconds as an int64_t. A second one, if any, sets only the wall clock
 * ahead. The test may overwrite them at any time.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static const volatile int64_t *seconds;

__attribute__((constructor)) static void
map_file(void)
{
    const char *path = getenv("LATE_CLOCK_FILE");
    int fd = path != NULL ? open(path, O_RDONLY) : -1;

    seconds = mmap(NULL, 2 * sizeof *seconds, PROT_READ, MAP_SHARED, fd, 0);
    if (seconds == MAP_FAILED)
        abort();
    close(fd);
}

int
clock_gettime(clockid_t clock, struct timespec *t)
{
    int result = (int)syscall(SYS_clock_gettime, clock, t);

    if (result == 0 && clock == CLOCK_REALTIME && seconds != NULL)
        t->tv_sec += seconds[1] - seconds[0];
    if (result == 0 && clock == CLOCK_REALTIME_COARSE && seconds != NULL) /* of tokens */
        t->tv_sec += seconds[1];
    /* t4 distrusts a wall clock that jumps alone. The extra day keeps this one positive. */
    if (result == 0 && clock == CLOCK_BOOTTIME && seconds != NULL)
        t->tv_sec += 86400 - *seconds;
    return result;
}
