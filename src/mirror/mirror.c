/*
 * mirror.c - starts and stops a mirror, and takes requests from the service.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/log.h"
#include "base/memory.h"
#include "mirror/mirror_int.h"

/* --- requests ----------------------------------------------------------------------- */

static const char *
state_of(const struct mirror *m)
{
    if (m->is_copying)
        return "copying";
    if (m->has_diverged)
        return "diverged";
    if (m->holds_writes)
        return "promoting";
    return m->hook.is_connected ? "following" : "disconnected";
}

static void
report(struct mirror *m, struct service_request *r)
{
    struct error problem;
    struct mirror_view view = {{MIRROR_FOLLOWING, .cluster_id = m->etcd},
                               .endpoint = "",
                               .problem = problem.message,
                               .hint = problem.hint,
                               .source_revision = m->etcd_revision};
    uint64_t heard_ns = m->heard_ns;

    view.silence_ms = (mirror_now(m) - heard_ns) / MILLISECOND;
    mutex_lock(&m->lock);
    view.state = state_of(m);
    if (m->access.n_endpoints > 0)
        view.endpoint = m->access.endpoint[m->session % m->access.n_endpoints];
    problem = m->problem;
    mutex_unlock(&m->lock);
    service_mirror_report(r, &view);
}

static void
request_promotion(struct mirror *m, struct service_request *r)
{
    bool is_over, is_taken;

    mutex_lock(&m->lock);
    is_over = mirror_is_over(m);
    is_taken = !is_over && m->promotion == NULL;
    if (is_taken)
        m->promotion = r;
    mutex_unlock(&m->lock);
    if (is_taken)
        mirror_wake_all(m);
    else if (m->stopping)
        service_mirror_answer(r, ETCD_STOPPED);
    else if (is_over)
        service_mirror_run_here(r);
    else
        service_mirror_answer(r, failure_set(r->node.failure, CODE_ABORTED,
                                             "t4: another promotion is running"));
}

static void
submit(void *arg, struct service_request *r, enum mirror_way way)
{
    struct mirror *m = arg;

    if (way != WAY_CONTROL)
        forwarder_submit(m->forwarder, r, way);
    else if (r->mirror.promote)
        request_promotion(m, r);
    else
        report(m, r);
}

/* --- start and stop ----------------------------------------------------------------- */

struct mirror *
mirror_open(struct node *node, const struct mirror_settings *set,
            void (*promoted)(void *))
{
    enum mirror_phase phase = node_mirror_record(node).phase;
    struct mirror *m;

    if (phase >= MIRROR_PROMOTED && set->endpoints != NULL)
        LOG_WARN("--mirror is ignored: this database has been promoted", NULL);
    if (phase >= MIRROR_PROMOTED && promoted != NULL)
        promoted(NULL);
    if (phase >= MIRROR_PROMOTED || (phase == MIRROR_NONE && set->endpoints == NULL))
        return NULL;
    m = mem_zalloc(sizeof *m);
    m->node = node;
    m->set = set;
    m->promoted = promoted;
    m->hook.submit = submit;
    m->hook.arg = m;
    mutex_init(&m->lock);
    mutex_init(&m->snapshot_lock);
    condition_init(&m->changed);
    condition_init(&m->advanced);
    m->follower_line.queue = client_queue_new();
    m->upkeep_line.queue = client_queue_new();
    m->forwarder = forwarder_start(m);
    thread_start(&m->follower, "t4-mirror", follower_main, m);
    thread_start(&m->upkeep, "t4-mirror-poll", upkeep_main, m);
    return m;
}

t4_status
mirror_wait(struct mirror *m, struct error *error)
{
    mutex_lock(&m->lock);
    if (!m->has_begun)
        condition_wait_for(&m->changed, &m->lock, REMOTE_POLL_NS);
    *error = m->begin_error;
    if (!m->has_begun && !node_leads(m->node))
        error_set(error, T4_E_BUSY, "waiting to take the lead, before mirroring etcd");
    else if (!m->has_begun)
        error_set(error, T4_E_BUSY,
                  "copying a snapshot of etcd: %" PRIu64 " MiB received",
                  m->copied_bytes >> 20);
    else if (error->status == T4_E_BUSY)
        error->status = T4_E_UNAVAILABLE;
    mutex_unlock(&m->lock);
    return error->status;
}

void
mirror_serve(struct mirror *m, struct service *service)
{
    service_attach_mirror(service, &m->hook);
}

void
mirror_stop(struct mirror *m)
{
    if (m == NULL)
        return;
    m->stopping = true;
    mirror_wake_all(m);
    forwarder_stop(m->forwarder);
}

/* These threads may wait for a commit, which only node_stop() ends. */
void
mirror_join(struct mirror *m)
{
    if (m == NULL)
        return;
    thread_join(&m->follower);
    thread_join(&m->upkeep);
    forwarder_join(m->forwarder);
}

void
mirror_free(struct mirror *m)
{
    if (m == NULL)
        return;
    forwarder_free(m->forwarder);
    client_queue_free(m->follower_line.queue);
    client_queue_free(m->upkeep_line.queue);
    remote_access_free(&m->access);
    condition_destroy(&m->changed);
    condition_destroy(&m->advanced);
    mutex_destroy(&m->snapshot_lock);
    mutex_destroy(&m->lock);
    mem_free(m);
}
