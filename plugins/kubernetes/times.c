/*
 * times.c - formats times and durations.  See times.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "times.h"

#include <inttypes.h>
#include <stdio.h>

#define DAY 86400
#define DAYS_IN_400_YEARS 146097
#define YEAR_0 INT64_C(-62167219200)
#define YEAR_10000 INT64_C(253402300800)
#define SECOND UINT64_C(1000000000)

static int
is_leap(int year)
{
    return year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
}

/* gmtime_r() takes a lock and may read the time zone's file. */
bool
format_time(char to[TIME_TEXT_MAX], int64_t seconds, int micros)
{
    int months[] = {31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31};
    int days, clock, year, month = 0, n;

    if (seconds < YEAR_0 || seconds >= YEAR_10000)
        return false;
    days = (int)((seconds - YEAR_0) / DAY);
    clock = (int)((seconds - YEAR_0) % DAY);
    year = days / DAYS_IN_400_YEARS * 400;
    for (days %= DAYS_IN_400_YEARS; days >= 365 + is_leap(year); year++)
        days -= 365 + is_leap(year);
    for (months[1] += is_leap(year); days >= months[month]; month++)
        days -= months[month];
    n = snprintf(to, TIME_TEXT_MAX, "%04d-%02d-%02dT%02d:%02d:%02d", year, month + 1,
                 days + 1, clock / 3600, clock / 60 % 60, clock % 60);
    snprintf(to + n, TIME_TEXT_MAX - (size_t)n, micros < 0 ? "Z" : ".%06dZ", micros);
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
