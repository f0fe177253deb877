/*
 * metrics.c - observing histograms and rendering all metrics.  See metrics.h.
 *
 * Output: Prometheus' text format 0.0.4.  HELP and TYPE appear once per name, before its
 * first line.  Lines of one name stand together in metrics.tbl, so metrics_render() only
 * has to notice when the name changes.
 *
 * Invariant: the +Inf bucket of a histogram always equals its _count, even while other
 * threads observe values, because both are sums of the same reading of the buckets.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/metrics.h"
#include "base/units.h"

#include <inttypes.h>
#include <string.h>

enum kind {
    KIND_counter,
    KIND_gauge,
    KIND_gauge_ms, /* stored in milliseconds, shown in seconds */
    KIND_histogram,
    KIND_histogram_long,
    KIND_histogram_fine,
    KIND_COUNT
};

static const struct {
    enum metric id; /* whose value it is */
    const char *name, *labels, *help;
    enum kind kind;
} metric_table[] = {
#define METRIC(id, kind, name, labels, help)                                             \
    {METRIC_##id, name, labels, help, KIND_##kind},
#define ALIAS METRIC
#include "base/metrics.tbl"
#undef METRIC
#undef ALIAS
};

/* Bucket i ends at first << i, in units of 10^-digits seconds. */
struct bounds {
    uint64_t first, unit_ns;
    int digits, n;
};

static const struct bounds bounds_of_kind[KIND_COUNT] = {
    [KIND_histogram] = {1, 1000000, 3, 14},
    [KIND_histogram_long] = {100, 1000000, 3, 14},
    [KIND_histogram_fine] = {1, 100000, 4, 20},
};

static const struct bounds *
bounds_of(enum metric id)
{
    static const enum kind kinds[METRIC_COUNT] = {
#define METRIC(id, kind, name, labels, help) [METRIC_##id] = KIND_##kind,
#define ALIAS(id, kind, name, labels, help)
#include "base/metrics.tbl"
#undef METRIC
#undef ALIAS
    };

    return &bounds_of_kind[kinds[id]];
}

static inline void
observe(struct histogram *h, const struct bounds *b, uint64_t ns, uint32_t times)
{
    int i = 0;

    while (i < b->n && ns > (b->first * b->unit_ns) << i)
        i++;
    atomic_fetch_add_explicit(&h->bucket[i], times, memory_order_relaxed);
    atomic_fetch_add_explicit(&h->sum_ns, ns * times, memory_order_relaxed);
}

void
metric_observe_sample(struct metrics *m, enum metric id, uint64_t ns, uint32_t times)
{
    observe(&m->histogram[id], bounds_of(id), ns, times);
}

void
histogram_fine_observe(struct histogram *h, uint64_t ns)
{
    observe(h, &bounds_of_kind[KIND_histogram_fine], ns, 1);
}

void
metric_observe(struct metrics *m, enum metric id, uint64_t ns)
{
    metric_observe_sample(m, id, ns, 1);
}

void
metrics_head(struct buffer *out, const char *name, const char *kind, const char *help)
{
    buffer_printf(out, "# HELP %s %s\n# TYPE %s %s\n", name, help, name, kind);
}

static void
render_histogram(const struct histogram *h, const struct bounds *b, const char *name,
                 const char *labels, struct buffer *out)
{
    /* {op="put"} becomes {op="put",le="..."}. */
    int inside = labels[0] != '\0' ? (int)strlen(labels) - 2 : 0;
    const char *open = inside > 0 ? labels + 1 : "", *comma = inside > 0 ? "," : "";
    uint64_t sum = atomic_load_explicit(&h->sum_ns, memory_order_relaxed), count = 0;

    for (int i = 0; i < b->n; i++) {
        uint64_t bound = b->first << i, whole = SECOND / b->unit_ns;

        count += atomic_load_explicit(&h->bucket[i], memory_order_relaxed);
        buffer_printf(
            out, "%s_bucket{%.*s%sle=\"%" PRIu64 ".%0*" PRIu64 "\"} %" PRIu64 "\n", name,
            inside, open, comma, bound / whole, b->digits, bound % whole, count);
    }
    count += atomic_load_explicit(&h->bucket[b->n], memory_order_relaxed);
    buffer_printf(out, "%s_bucket{%.*s%sle=\"+Inf\"} %" PRIu64 "\n", name, inside, open,
                  comma, count);
    buffer_printf(out, "%s_sum%s %" PRIu64 ".%09" PRIu64 "\n", name, labels, sum / SECOND,
                  sum % SECOND);
    buffer_printf(out, "%s_count%s %" PRIu64 "\n", name, labels, count);
}

void
histogram_fine_render(const struct histogram *h, const char *name, const char *labels,
                      struct buffer *out)
{
    render_histogram(h, &bounds_of_kind[KIND_histogram_fine], name, labels, out);
}

void
metrics_render(const struct metrics *m, struct buffer *out)
{
    static const char *const kind_text[KIND_COUNT] = {
        "counter", "gauge", "gauge", "histogram", "histogram", "histogram"};
    const char *last = "";

    for (size_t i = 0; i < sizeof metric_table / sizeof metric_table[0]; i++) {
        enum metric id = metric_table[i].id;
        const char *name = metric_table[i].name, *labels = metric_table[i].labels;

        if (strcmp(name, last) != 0) {
            metrics_head(out, name, kind_text[metric_table[i].kind],
                         metric_table[i].help);
            last = name;
        }
        if (metric_table[i].kind >= KIND_histogram)
            render_histogram(&m->histogram[id], bounds_of(id), name, labels, out);
        else if (metric_table[i].kind == KIND_gauge_ms)
            buffer_printf(out, "%s%s %.3f\n", name, labels,
                          (double)metric_get(m, id) / 1000);
        else
            buffer_printf(out, "%s%s %" PRId64 "\n", name, labels, metric_get(m, id));
    }
}
