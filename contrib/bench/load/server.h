/*
 * server.h - the resource use of the server, from /proc and its metrics.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef LOAD_SERVER_H
#define LOAD_SERVER_H

#include "settings.h"

/* Counters of the process at one moment. */
struct server_usage {
    uint64_t at_ns, cpu_ns;         /* user and system CPU, including exited threads */
    struct thread_wakeups *threads; /* wake-ups by thread */
    uint64_t n_threads;
};

/* Exits if the process does not exist. */
struct server_usage server_usage(uint64_t pid);
void server_usage_free(struct server_usage *u);
uint64_t server_cpu_ns(uint64_t pid);
/*
 * Counts voluntary context switches between the two samples. Threads that exited in
 * between are left out, and *ended says how many there were.
 */
uint64_t server_wakeups(const struct server_usage *before,
                        const struct server_usage *after, uint64_t *ended);

/*
 * Call before the load. Waits until the server's idle CPU usage is the same in two
 * consecutive seconds, and returns it as a fraction of one CPU.
 */
double server_idle_cpu(uint64_t pid);
/*
 * Call after the load. Waits until the usage stays at `idle` for `seconds`. Returns false
 * if the server stays busy.
 */
bool server_settle(uint64_t pid, double idle, uint64_t seconds);

struct server_memory {
    uint64_t resident, anonymous; /* bytes; anonymous: not backed by a file */
};
struct server_memory server_memory(uint64_t pid);

/* Returns the number of log syncs, from the metrics page. */
uint64_t server_syncs(const char *metrics);

#endif
