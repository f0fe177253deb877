/*
 * loop.h - connections, and one thread that keeps requests in flight on them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef LOAD_LOOP_H
#define LOAD_LOOP_H

#include "api/client/client.h"
#include "histogram.h"
#include "requests.h"

/* We give up on a server that is silent for this long. */
#define LOAD_PATIENCE_NS (60u * UINT64_C(1000000000))

struct load;

struct plan {
    enum request kind;
    bool mixed;          /* a random mix of half gets and half puts, instead of `kind` */
    bool in_order;       /* keys 0, 1, 2, ... instead of random keys */
    uint64_t operations; /* 0: until `seconds` are over */
    uint64_t seconds, rate; /* rate: 0: as fast as answers come */
};

struct result {
    uint64_t done, failed, lost,
        writes; /* done: correct responses, including lost races */
    uint64_t began_ns, ended_ns;
    struct histogram latency;
};

uint64_t now_ns(void);
/* Writes "t4-bench: ..." and ends the process with status 2. */
void give_up(const char *format, ...) __attribute__((format(printf, 1, 2), noreturn));
/* The same for a client error, with its hint. */
void give_up_for(const struct error *error) __attribute__((noreturn));

/* Opens all connections. Exits if the server is unreachable. */
struct load *load_new(const struct settings *s, struct requests *q);
void load_free(struct load *l);
/* Runs the plan and adds to *result. The caller zeroes the fields that it wants reset. */
void load_run(struct load *l, const struct plan *plan, struct result *result);

#endif
