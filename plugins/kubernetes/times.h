/*
 * times.h - times and durations as Kubernetes writes them in JSON.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef KUBERNETES_TIMES_H
#define KUBERNETES_TIMES_H

#include <stdbool.h>
#include <stdint.h>

#define TIME_TEXT_MAX 64

/* RFC 3339 in UTC.  `micros` is negative for whole seconds.  False: not a 4-digit year. */
bool format_time(char to[TIME_TEXT_MAX], int64_t seconds, int micros);
/* As Go does: "1h30m0s", "1.5ms". */
void format_duration(char to[TIME_TEXT_MAX], int64_t nanoseconds);

#endif
