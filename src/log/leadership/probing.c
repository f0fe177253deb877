/*
 * probing.c - probes the store at every start, beside the first reads (I9).
 *
 * A store that the directory does not know must pass.  One that has passed before is probed
 * again, because another service may stand behind its URL by now.  But then only a proof counts
 * against it: if the probe fails or is slow, we lead, and it goes on in the background.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/log.h"
#include "log/leadership/leadership_int.h"

#define PATIENCE_NS (5 * SECOND)
#define UNNOTICED_NS SECOND /* a longer wait for the probe is logged */
#define FIRST_PAUSE_NS (2 * SECOND)
#define PAUSE_MAX_NS (3600 * SECOND)

static bool
has_passed_before(const struct leadership *l)
{
    return l->memory.probed && strcmp(l->memory.url, object_url(l->options.store)) == 0;
}

/* Returns *flag, as soon as it is set or the time has come. */
static bool
await_flag(struct leadership *l, const bool *flag, uint64_t until_ns)
{
    uint64_t now;
    bool is_set;

    mutex_lock(&l->lock);
    while (!*flag && (now = env_now_ns(l->options.env)) < until_ns)
        condition_wait_for(&l->changed, &l->lock, until_ns - now);
    is_set = *flag;
    mutex_unlock(&l->lock);
    return is_set;
}

static void
set_flag(struct leadership *l, bool *flag)
{
    mutex_lock(&l->lock);
    *flag = true;
    condition_broadcast(&l->changed);
    mutex_unlock(&l->lock);
}

static void *
probe_once(void *arg)
{
    struct leadership *l = arg;

    l->probe.status =
        object_probe(l->options.store, slice_str(PROBE_PREFIX), &l->probe.error);
    return NULL;
}

static void *
probe_new_store(void *arg)
{
    struct leadership *l = arg;

    probe_once(l);
    set_flag(l, &l->probe.has_tried);
    return NULL;
}

static void *
probe_until_decided(void *arg)
{
    struct leadership *l = arg;
    struct probing *p = &l->probe;

    for (uint64_t pause = FIRST_PAUSE_NS;; pause *= pause < PAUSE_MAX_NS ? 2 : 1) {
        probe_once(l);
        p->has_refused = p->status == T4_E_UNSUPPORTED;
        set_flag(l, &p->has_tried);
        if (p->has_refused)
            l->options.failed(l->options.arg, &p->error);
        if (p->has_refused || p->status == T4_OK || p->status == T4_E_CANCELLED)
            return NULL;
        if (pause == FIRST_PAUSE_NS)
            LOG_WARN(
                "cannot probe the object store; trusting its last result, and retrying",
                "reason", p->error.message, NULL);
        if (await_flag(l, &p->must_end, env_now_ns(l->options.env) + pause))
            return NULL;
    }
}

void
probing_begin(struct leadership *l, bool store_answers)
{
    struct probing *p = &l->probe;

    if (p->runs || l->options.built_in || l->probed)
        return;
    p->has_tried = false;
    if (!has_passed_before(l)) {
        p->runs = true;
        thread_start_or_run(&p->thread, "t4-probe", probe_new_store, l);
        return;
    }
    /* A host's databases all lie in its bucket, so its own probe speaks for them. */
    if (!store_answers || l->options.hand_over != NULL || l->options.set.unsafe_store)
        return;
    p->runs = p->is_repeat = true;
    p->until_ns = env_now_ns(l->options.env) + PATIENCE_NS;
    thread_start(&p->thread, "t4-probe", probe_until_decided, l);
}

t4_status
probing_refusal(struct leadership *l, struct error *error)
{
    if (!l->probe.has_refused)
        return T4_OK;
    l->memory.probed = false;
    (void)store_memory_write(l, NULL);
    *error = l->probe.error;
    return T4_E_UNSUPPORTED;
}

t4_status
probing_result(struct leadership *l, struct error *error)
{
    struct probing *p = &l->probe;
    uint64_t notice_ns = env_now_ns(l->options.env) + UNNOTICED_NS;
    t4_status status;

    if (!p->runs)
        return T4_OK;
    if ((!p->is_repeat || notice_ns < p->until_ns) &&
        !await_flag(l, &p->has_tried, notice_ns))
        LOG_INFO("waiting for the probe that tests the object store's conditional writes",
                 NULL);
    if (p->is_repeat) {
        await_flag(l, &p->has_tried, p->until_ns);
        return probing_refusal(l, error);
    }
    thread_join(&p->thread);
    p->runs = false;
    status = p->status;
    if (status != T4_OK)
        *error = p->error;
    if (status == T4_E_UNSUPPORTED && l->options.set.unsafe_store) {
        LOG_WARN(
            "the store does not honour conditions; continuing because of "
            "--object-store-unsafe, but two servers on it would destroy each other's log",
            "found", p->error.message, NULL);
        status = T4_OK;
    }
    l->probed = status == T4_OK;
    /* Refused credentials are a configuration error if we never led, else an outage. */
    return status == T4_E_DENIED && l->memory.led_term == 0 ? T4_E_INVALID : status;
}

void
probing_end(struct leadership *l)
{
    if (!l->probe.runs)
        return;
    set_flag(l, &l->probe.must_end);
    thread_join(&l->probe.thread);
}
