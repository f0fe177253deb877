/*
 * traffic.c - a ring of request counts and latency histograms.  See traffic.h.
 *
 * The first EXACT requests of a kind in a step are all measured.  After that, a measured
 * request also stands for the next ones of its thread, at most 1/EXACT of the step's
 * count.  That bounds the count's error, while the samples grow only with its logarithm.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "service/traffic.h"

#include "base/env/coarse.h"
#include "base/env/pages.h"
#include "base/memory.h"
#include "base/units.h"
#include "format/wire/decode.h"
#include "format/wire/fields.h"
#include "service/service_int.h"

#define STEP_NS (TRAFFIC_STEP_MS * MILLISECOND)
#define EXACT 1024u
#define BUCKETS 100u /* four for each power of two, from 1 microsecond to a minute */

struct step {
    _Atomic uint64_t number; /* [written with lock] of the coarse clock, in STEP_NS */
    struct {
        uint64_t requests;       /* [lock] */
        uint32_t took[BUCKETS];  /* [lock] */
        _Atomic uint64_t failed; /* exact, because a sample could miss the only one */
    } of[TRAFFIC_KINDS];
};

struct traffic {
    struct mutex lock;
    uint64_t started_ns; /* [const] */
    struct step ring[TRAFFIC_STEPS];
};

/* The requests that this thread has counted in advance, and the end of their step. */
static _Thread_local struct advance {
    uint64_t left, until_ns;
} advances[TRAFFIC_KINDS];

struct traffic *
traffic_new(void)
{
    struct traffic *t = pages_zalloc(sizeof *t);

    mutex_init(&t->lock);
    t->started_ns = coarse_now_ns();
    return t;
}

void
traffic_free(struct traffic *t)
{
    mutex_destroy(&t->lock);
    mem_free(t);
}

/* --- recording ---------------------------------------------------------------------- */

/* TRAFFIC_KINDS: not counted.  That keeps monitors and the console's polling out. */
static enum traffic_kind
kind_of(const struct service_request *r)
{
    switch (r->op) {
    case SERVICE_RANGE:
    case SERVICE_RANGE_PIECE: return TRAFFIC_READS;
    case SERVICE_PUT:
    case SERVICE_DELETE_RANGE:
    case SERVICE_LEASE_GRANT:
    case SERVICE_LEASE_REVOKE: return TRAFFIC_WRITES;
    case SERVICE_TXN:
        return txn_is_read_only(&r->node.txn) ? TRAFFIC_READS : TRAFFIC_WRITES;
    case SERVICE_SCRIPT:
        return r->node.script.op == SCRIPT_CALL ? TRAFFIC_CALLS : TRAFFIC_KINDS;
    default: return TRAFFIC_KINDS;
    }
}

static void
take_sample(struct service_request *r, struct advance *a)
{
    struct traffic *t = r->service->traffic;
    struct traffic_sample *sample = &r->sample;
    uint64_t number = r->began_ns / STEP_NS;
    struct step *step = &t->ring[number % TRAFFIC_STEPS];

    mutex_lock(&t->lock);
    if (step->number != number) {
        for (int kind = 0; kind < TRAFFIC_KINDS; kind++) {
            step->of[kind].requests = 0;
            step->of[kind].failed = 0;
            memset(step->of[kind].took, 0, sizeof step->of[kind].took);
        }
        step->number = number;
    }
    sample->weight = (uint32_t)(1 + step->of[sample->kind].requests / EXACT);
    step->of[sample->kind].requests += sample->weight;
    mutex_unlock(&t->lock);
    *a = (struct advance){sample->weight - 1, (number + 1) * STEP_NS};
    sample->began_ns = env_now_ns(node_env(r->service->node));
}

void
traffic_begin(struct service_request *r)
{
    enum traffic_kind kind = r->began_ns != 0 ? kind_of(r) : TRAFFIC_KINDS;
    struct advance *a;

    r->sample = (struct traffic_sample){.kind = (uint8_t)kind};
    if (kind == TRAFFIC_KINDS)
        return;
    r->sample.arrived_ns = r->began_ns;
    a = &advances[kind];
    if (a->left > 0 && r->began_ns < a->until_ns)
        a->left--;
    else
        take_sample(r, a);
}

/* The bucket's durations are below this. */
static uint64_t
bucket_end_us(uint32_t i)
{
    return i < 4 ? i + 1 : (uint64_t)(5 + i % 4) << (i / 4 - 1);
}

static uint32_t
bucket_of(uint64_t us)
{
    uint32_t i = 0;

    for (; us >= 8; us /= 2)
        i += 4;
    return i + us < BUCKETS ? i + (uint32_t)us : BUCKETS - 1;
}

/* A call may ask for its failure as a part of a normal response, as REST does. */
static bool
has_inline_failure(const struct service_request *r)
{
    struct buffer bytes = {};
    bool found;

    if (r->op != SERVICE_SCRIPT || !r->node.script.inline_failure)
        return false;
    found = wire_find_field(chain_flatten(&r->node.response, &bytes),
                            PB_CALL_RESPONSE_FAILURE)
                .number != 0;
    buffer_free(&bytes);
    return found;
}

void
traffic_end(struct service_request *r)
{
    struct traffic_sample *sample = &r->sample;
    struct traffic *t;
    struct step *step;
    uint64_t number;
    uint32_t bucket;
    bool has_failed;

    if (sample->arrived_ns == 0 || sample->is_with_router)
        return;
    has_failed = r->node.error != ETCD_OK || has_inline_failure(r);
    if (sample->weight == 0 && !has_failed)
        return;
    t = r->service->traffic;
    number = sample->arrived_ns / STEP_NS;
    step = &t->ring[number % TRAFFIC_STEPS];
    sample->arrived_ns = 0;
    if (has_failed && step->number == number)
        step->of[sample->kind].failed++;
    if (sample->weight == 0)
        return;
    bucket =
        bucket_of((env_now_ns(node_env(r->service->node)) - sample->began_ns) / 1000);
    mutex_lock(&t->lock);
    if (step->number == number)
        step->of[sample->kind].took[bucket] += sample->weight;
    mutex_unlock(&t->lock);
}

/* --- reading ------------------------------------------------------------------------ */

static uint64_t
percentile_us(const uint32_t took[BUCKETS], uint64_t percent)
{
    uint64_t total = 0, seen = 0;

    for (uint32_t i = 0; i < BUCKETS; i++)
        total += took[i];
    for (uint32_t i = 0; total > 0 && i < BUCKETS; i++)
        if ((seen += took[i]) * 100 >= total * percent)
            return bucket_end_us(i);
    return 0;
}

size_t
service_traffic(struct service *s, struct traffic_step out[TRAFFIC_STEPS])
{
    struct traffic *t = s->traffic;
    uint64_t now_ns = coarse_now_ns(), newest = now_ns / STEP_NS;
    uint64_t number = t->started_ns / STEP_NS;
    size_t n = 0;

    if (newest - number >= TRAFFIC_STEPS)
        number = newest - TRAFFIC_STEPS + 1;
    for (; number <= newest; number++, n++) {
        const struct step *step = &t->ring[number % TRAFFIC_STEPS];
        uint64_t from_ns = number * STEP_NS;
        uint64_t to_ns = number < newest ? from_ns + STEP_NS : now_ns;

        if (from_ns < t->started_ns)
            from_ns = t->started_ns;
        out[n] = (struct traffic_step){.age_ms = (now_ns - from_ns) / MILLISECOND,
                                       .length_ms = (to_ns - from_ns) / MILLISECOND};
        mutex_lock(&t->lock);
        for (int kind = 0; step->number == number && kind < TRAFFIC_KINDS; kind++)
            out[n].of[kind] =
                (struct traffic_figures){step->of[kind].requests, step->of[kind].failed,
                                         percentile_us(step->of[kind].took, 50),
                                         percentile_us(step->of[kind].took, 99)};
        mutex_unlock(&t->lock);
    }
    return n;
}
