/*
 * descriptors.c - see descriptors.h.
 *
 * We plan at startup, so that connections can never use up the descriptor that the log
 * needs for its next file.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/descriptors.h"

#include <inttypes.h>
#include <stdio.h>
#include <sys/resource.h>

#include "base/log.h"

#define RESERVED 256u /* log, storage engine, requests to the object store, libraries */
#define LEAST 64u     /* the fewest connections that make a useful server */
#define FEW 1024u     /* warn below this */
#define MOST 1000000u /* the default's cap; memory_plan() usually sets a lower one */

static t4_status
too_few(uint64_t limit, uint32_t reserved, uint64_t connections, struct error *error)
{
    error_set(error, T4_E_INVALID,
              "the limit of open files is %" PRIu64 ", and %" PRIu64
              " are needed: %u for files, and one for each of %" PRIu64 " connections",
              limit, reserved + connections, reserved, connections);
    return error_hint(error,
                      "raise it: ulimit -n %" PRIu64
                      " before starting, or LimitNOFILE=%" PRIu64 " in the systemd unit",
                      reserved + connections, reserved + connections);
}

uint64_t
descriptors_raise(void)
{
    struct rlimit limit = {1024, 1024};

    if (getrlimit(RLIMIT_NOFILE, &limit) == 0 &&
        setrlimit(RLIMIT_NOFILE, &(struct rlimit){limit.rlim_max, limit.rlim_max}) == 0)
        limit.rlim_cur = limit.rlim_max;
    return limit.rlim_cur == RLIM_INFINITY ? UINT32_MAX : (uint64_t)limit.rlim_cur;
}

t4_status
descriptors_plan(int64_t wanted, uint32_t extra, uint32_t *max, struct error *error)
{
    uint32_t reserved = RESERVED + extra;
    uint64_t n = descriptors_raise(), room;
    char text[24];

    room = n > reserved ? n - reserved : 0;
    if (room < LEAST)
        return too_few(n, reserved, LEAST, error);
    if (wanted > 0 && (uint64_t)wanted > room)
        return too_few(n, reserved, (uint64_t)wanted, error);
    *max = wanted > 0 ? (uint32_t)wanted : room < MOST ? (uint32_t)room : MOST;
    if (wanted == 0 && room < FEW) {
        snprintf(text, sizeof text, "%" PRIu64, room);
        LOG_WARN("the limit of open files leaves room for few connections", "connections",
                 text, "remedy",
                 "raise it: ulimit -n 65536 before starting, or LimitNOFILE=65536 in the "
                 "systemd unit",
                 NULL);
    }
    return T4_OK;
}

uint32_t
descriptors_plan_pairs(int64_t wanted, uint32_t extra, uint32_t *max)
{
    struct rlimit limit = {1024, 1024};
    uint64_t room, pairs;

    getrlimit(RLIMIT_NOFILE, &limit);
    room = (uint64_t)limit.rlim_cur - RESERVED - extra;
    if (wanted == 0 && room >= FEW && *max > room - room / 4)
        *max = (uint32_t)(room - room / 4);
    pairs = (room - *max) / 2;
    return pairs < *max ? (uint32_t)pairs : *max;
}

uint64_t
descriptors_shared(void)
{
    struct rlimit limit = {1024, 1024};
    uint64_t n;

    getrlimit(RLIMIT_NOFILE, &limit);
    n = limit.rlim_max == RLIM_INFINITY ? UINT32_MAX : (uint64_t)limit.rlim_max;
    return n > RESERVED ? n - RESERVED : 1;
}
