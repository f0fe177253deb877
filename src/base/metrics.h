/*
 * metrics.h - counters, gauges and histograms of one server, listed once in metrics.tbl.
 *
 * A struct metrics belongs to one database, so two databases in one process do not mix.
 * Updates are relaxed atomics, from any thread.  A reader sees each value as of some
 * recent moment.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BASE_METRICS_H
#define BASE_METRICS_H

#include <stdatomic.h>
#include <stdint.h>

#include "base/buffer.h"

enum metric {
#define METRIC(id, kind, name, labels, help) METRIC_##id,
#define ALIAS(id, kind, name, labels, help)
#include "base/metrics.tbl"
#undef METRIC
#undef ALIAS
    METRIC_COUNT
};

/*
 * Bucket bounds, as in etcd: 1 ms * 2^n with n = 0..13; for histogram_long 100 ms * 2^n;
 * for histogram_fine 0.1 ms * 2^n with n = 0..19.
 */
#define HISTOGRAM_BUCKETS 20

struct histogram {
    _Atomic uint64_t bucket[HISTOGRAM_BUCKETS + 1]; /* the last one is +Inf */
    _Atomic uint64_t sum_ns;
};

struct metrics {
    _Atomic int64_t value[METRIC_COUNT]; /* counters and gauges */
    struct histogram histogram[METRIC_COUNT];
};

static inline void
metric_add(struct metrics *m, enum metric id, int64_t n)
{
    atomic_fetch_add_explicit(&m->value[id], n, memory_order_relaxed);
}

/*
 * The same for a counter that only one thread at a time writes, such as the thread with
 * the commit role.  It costs a load and a store, no locked instruction.
 */
static inline void
metric_add_alone(struct metrics *m, enum metric id, int64_t n)
{
    atomic_store_explicit(&m->value[id],
                          atomic_load_explicit(&m->value[id], memory_order_relaxed) + n,
                          memory_order_relaxed);
}

static inline void
metric_set(struct metrics *m, enum metric id, int64_t n)
{
    atomic_store_explicit(&m->value[id], n, memory_order_relaxed);
}

static inline int64_t
metric_get(const struct metrics *m, enum metric id)
{
    return atomic_load_explicit(&m->value[id], memory_order_relaxed);
}

/* Writes the HELP and TYPE lines of a metric that is counted elsewhere. */
void metrics_head(struct buffer *out, const char *name, const char *kind,
                  const char *help);

void metric_observe(struct metrics *m, enum metric id, uint64_t ns);
/* Records one measurement that stands for `times` events, as metric_sample() says. */
void metric_observe_sample(struct metrics *m, enum metric id, uint64_t ns,
                           uint32_t times);

/*
 * For events that are too frequent to read the clock each time: measure one in 16.
 * Returns 0 to skip this event, otherwise the number of events that it stands for.  `n`
 * is the caller's counter; start it at 0.
 */
#define METRIC_SAMPLE_EVERY 16u
static inline uint32_t
metric_sample(uint32_t *n)
{
    if ((*n)++ % METRIC_SAMPLE_EVERY != 0)
        return 0;
    return *n == 1 ? 1 : METRIC_SAMPLE_EVERY;
}

/* For a histogram_fine whose labels, such as {To="1f"}, are known only at run time. */
void histogram_fine_observe(struct histogram *h, uint64_t ns);
void histogram_fine_render(const struct histogram *h, const char *name,
                           const char *labels, struct buffer *out);

/* Appends all metrics in Prometheus' text format. */
void metrics_render(const struct metrics *m, struct buffer *out);

#endif
