/*
 * stakes.h - what the next failure would cost: the last lines of t4 status and t4 doctor.
 *
 * guide/durability.md makes the same promises.  Threads: any; nothing here blocks.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVICE_STAKES_H
#define SERVICE_STAKES_H

#include "service/service.h"

#define STAKES_BYTES 400

/* t4.v1.FailureCost explains the members.  A row without an event does not apply. */
struct failure_cost {
    const char *event;
    char loses[160], outcome[240];
    bool is_alarming;
};
enum {
    IF_DISK_LOST,
    IF_SERVER_STOPS,
    IF_ALL_DISKS_LOST,
    IF_STORE_FAILS,
    N_FAILURE_COSTS
};

/* t4.v1.Promise explains the members, and lists the values of the strings. */
struct stakes {
    const char *setup, *one_server_loses, *all_disks_lose;
    bool survives_one_server;
    uint32_t n_servers;
    char promise[STAKES_BYTES]; /* sentences that hold if no check finds anything */
    char now[STAKES_BYTES];     /* the cost at this moment, as /status says it */
    struct failure_cost failure[N_FAILURE_COSTS];
};

void service_stakes(const struct service *s, struct stakes *out);

#endif
