/*
 * exporter.c - queues finished traces, and sends them in batches from its own thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "api/otlp/otlp_int.h"
#include "base/env/env.h"
#include "base/env/thread.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/metrics.h"

#define ATTEMPTS 4u
#define FIRST_RETRY_MS 500u
#define RETRY_AFTER_MAX_S 30u
#define LAST_EXPORT_MS 100u /* how long a stop waits for a working collector */

struct exporter {
    struct tracer tracer;
    struct otlp_config config; /* [const] */
    struct otlp_client *client;
    struct thread thread;
    _Atomic uint64_t exported, overflowed, failed; /* spans */
    _Atomic bool is_failing;

    struct mutex lock; /* protects the rest */
    struct condition changed;
    struct trace *head, **tail;
    uint64_t queued; /* spans */
    bool stopping, finished;
};

/* --- the queue ---------------------------------------------------------------------- */

static void
submit(struct tracer *tracer, struct trace *t)
{
    struct exporter *e = container_of(tracer, struct exporter, tracer);
    uint64_t batch = e->config.batch_spans;
    bool fits;

    mutex_lock(&e->lock);
    fits = e->queued + t->n_spans <= e->config.queue_spans;
    if (fits) {
        if (e->queued == 0 || (e->queued < batch && e->queued + t->n_spans >= batch))
            condition_broadcast(&e->changed);
        *e->tail = t;
        e->tail = &t->next;
        e->queued += t->n_spans;
    }
    mutex_unlock(&e->lock);
    if (!fits) {
        e->overflowed += t->n_spans;
        mem_free(t);
    }
}

/* Waits for a full batch or for the delay. Returns NULL when there will be no more. */
static struct trace *
take_batch(struct exporter *e, uint64_t *spans)
{
    struct trace *batch, **end = &batch;

    mutex_lock(&e->lock);
    while (e->head == NULL && !e->stopping)
        condition_wait(&e->changed, &e->lock);
    if (e->queued < e->config.batch_spans && !e->stopping)
        condition_wait_for(&e->changed, &e->lock, e->config.delay_ms * MILLISECOND);
    batch = e->head;
    for (*spans = 0; *end != NULL && *spans < e->config.batch_spans; end = &(*end)->next)
        *spans += (*end)->n_spans;
    e->head = *end;
    *end = NULL;
    if (e->head == NULL)
        e->tail = &e->head;
    e->queued -= *spans;
    mutex_unlock(&e->lock);
    return batch;
}

/* --- the thread --------------------------------------------------------------------- */

static void
set_flag(struct exporter *e, bool *flag)
{
    mutex_lock(&e->lock);
    *flag = true;
    condition_broadcast(&e->changed);
    mutex_unlock(&e->lock);
}

/* Returns false if the time ran out. */
static bool
wait_for_flag(struct exporter *e, const bool *flag, uint64_t ms)
{
    bool is_set;

    mutex_lock(&e->lock);
    while (!*flag && condition_wait_for(&e->changed, &e->lock, ms * MILLISECOND))
        continue;
    is_set = *flag;
    mutex_unlock(&e->lock);
    return is_set;
}

/* Logs only the start and the end of an outage. */
static void
note_health(struct exporter *e, const struct otlp_response *r)
{
    bool fails = r->status / 100 != 2;
    char status[40];

    if (atomic_exchange(&e->is_failing, fails) == fails)
        return;
    snprintf(status, sizeof status, "HTTP status %ld", r->status);
    if (fails)
        LOG_WARN("cannot export traces", "reason", r->status != 0 ? status : r->reason,
                 "hint",
                 "check the collector's address (OTLP over HTTP, usually port 4318), "
                 "certificates and headers",
                 NULL);
    else
        LOG_INFO("exporting traces again", NULL);
}

/* Returns 0 if OTLP forbids a retry. */
static uint64_t
retry_delay_ms(const struct otlp_response *r, uint32_t attempt)
{
    if (r->status != 0 && r->status != 429 && (r->status < 502 || r->status > 504))
        return 0;
    if (r->retry_after_s == 0)
        return (uint64_t)FIRST_RETRY_MS << (attempt - 1);
    return 1000 *
           (r->retry_after_s < RETRY_AFTER_MAX_S ? r->retry_after_s : RETRY_AFTER_MAX_S);
}

/* Returns the number of spans that the collector accepted. */
static uint64_t
send_batch(struct exporter *e, struct t4_slice body, uint64_t spans)
{
    struct otlp_response r;
    uint64_t rejected;

    for (uint32_t attempt = 1;; attempt++) {
        uint64_t delay_ms;

        otlp_post(e->client, body, &r);
        note_health(e, &r);
        if (!e->is_failing)
            break;
        delay_ms = retry_delay_ms(&r, attempt);
        if (attempt == ATTEMPTS || delay_ms == 0 ||
            wait_for_flag(e, &e->stopping, delay_ms))
            return 0;
    }
    rejected = otlp_rejected_spans(slice_of(r.body, r.length));
    return rejected < spans ? spans - rejected : 0;
}

static void *
exporter_main(void *arg)
{
    struct exporter *e = arg;
    struct buffer body = {0};
    struct trace *batch;
    uint64_t spans;

    while ((batch = take_batch(e, &spans)) != NULL) {
        uint64_t accepted;

        buffer_clear(&body);
        otlp_encode(&body, &e->config.resource, batch);
        for (struct trace *next; batch != NULL; batch = next) {
            next = batch->next;
            mem_free(batch);
        }
        accepted = send_batch(e, buffer_slice(&body), spans);
        e->exported += accepted;
        e->failed += spans - accepted;
    }
    buffer_free(&body);
    set_flag(e, &e->finished);
    return NULL;
}

/* --- the interface ------------------------------------------------------------------ */

static struct tracer *
exporter_start(const struct otlp_config *config, struct otlp_client *client)
{
    struct exporter *e = mem_zalloc(sizeof *e);
    struct env *env = env_posix();
    char ratio[32];

    e->config = *config;
    e->client = client;
    e->tail = &e->head;
    e->tracer.ratio = config->ratio;
    e->tracer.follows_parent = config->follows_parent;
    e->tracer.submit = submit;
    env->random(env->state, e->tracer.seeds, sizeof e->tracer.seeds);
    mutex_init(&e->lock);
    condition_init(&e->changed);
    thread_start(&e->thread, "t4-traces", exporter_main, e);
    snprintf(ratio, sizeof ratio, "%g", config->ratio);
    LOG_INFO("tracing is on", "sampling_ratio", ratio, NULL);
    return &e->tracer;
}

t4_status
otlp_start(const struct settings *set, const enum setting_source *source,
           struct tracer **out, struct error *error)
{
    struct otlp_client *client = NULL;
    struct otlp_config config;
    t4_status status = otlp_configure(set, source, &config, error);

    if (status == T4_OK)
        status = otlp_client_open(&config, &client, error);
    if (status == T4_OK) {
        *out = exporter_start(&config, client);
        return T4_OK;
    }
    *out = NULL;
    otlp_config_free(&config);
    if (set->tracing.enabled)
        return status;
    if (status != T4_E_NOTFOUND) /* the variables may be meant for other programs */
        LOG_WARN("tracing is off", "reason", error->message, "hint", error->hint, NULL);
    return T4_OK;
}

void
otlp_stop(struct tracer *tracer)
{
    struct exporter *e = container_of(tracer, struct exporter, tracer);

    set_flag(e, &e->stopping);
    if (!e->is_failing)
        wait_for_flag(e, &e->finished, LAST_EXPORT_MS);
    otlp_client_cancel(e->client);
    thread_join(&e->thread);
    otlp_client_close(e->client);
    otlp_config_free(&e->config);
    condition_destroy(&e->changed);
    mutex_destroy(&e->lock);
    mem_free(e);
}

void
otlp_render_metrics(void *tracer, struct buffer *out)
{
    struct exporter *e = container_of(tracer, struct exporter, tracer);

    metrics_head(out, "t4_trace_spans_exported_total", "counter",
                 "Spans that the collector accepted");
    buffer_printf(out, "t4_trace_spans_exported_total %" PRIu64 "\n",
                  atomic_load(&e->exported));
    metrics_head(out, "t4_trace_spans_dropped_total", "counter", "Spans that were lost");
    buffer_printf(out,
                  "t4_trace_spans_dropped_total{reason=\"queue_full\"} %" PRIu64 "\n"
                  "t4_trace_spans_dropped_total{reason=\"export_failed\"} %" PRIu64 "\n",
                  atomic_load(&e->overflowed), atomic_load(&e->failed));
}
