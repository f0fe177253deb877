/*
 * times.c - formats times and durations.  See times.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "times.h"

#include <inttypes.h>
#include <stdio.h>
#include <time.h>

#define YEAR_0 INT64_C(-62167219200)
#define YEAR_10000 INT64_C(253402300800)
#define SECOND UINT64_C(1000000000)

bool
format_time(char to[TIME_TEXT_MAX], int64_t seconds, int micros)
{
    struct tm tm;
    size_t n;

    if (seconds < YEAR_0 || seconds >= YEAR_10000)
        return false;
    n = strftime(to, TIME_TEXT_MAX, "%04Y-%m-%dT%T", gmtime_r(&(time_t){seconds}, &tm));
    snprintf(to + n, TIME_TEXT_MAX - n, micros < 0 ? "Z" : ".%06dZ", micros);
    return true;
}

void
format_duration(char to[TIME_TEXT_MAX], int64_t nanoseconds)
{
    uint64_t left = nanoseconds < 0 ? -(uint64_t)nanoseconds : (uint64_t)nanoseconds;
    uint64_t minutes = left / (60 * SECOND), unit = SECOND;
    char *at = to;

    while (left > 0 && left < unit)
        unit /= 1000;
    if (nanoseconds < 0)
        *at++ = '-';
    if (minutes >= 60)
        at += sprintf(at, "%" PRIu64 "h", minutes / 60);
    if (minutes > 0)
        at += sprintf(at, "%" PRIu64 "m", minutes % 60);
    left %= 60 * SECOND;
    at += sprintf(at, "%" PRIu64 "%s", left / unit, left % unit > 0 ? "." : "");
    for (uint64_t digit = unit; left % digit > 0; digit /= 10)
        *at++ = (char)('0' + left % digit / (digit / 10));
    sprintf(at, "%ss",
            unit == 1       ? "n"
            : unit == 1000  ? "\xc2\xb5"
            : unit < SECOND ? "m"
                            : "");
}
