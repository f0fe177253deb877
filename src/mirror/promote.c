/*
 * promote.c - the thread that polls etcd, and takes over from it.
 *
 *   prepare    everything that is slow or may fail, while writes continue
 *   fence      etcd refuses writes from here on
 *   complete   copy the rest, and log the promotion
 *
 * The fence is the only record of a promotion in progress, so a crash or a lost disk needs no
 * recovery of its own.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/env/ends.h"
#include "base/log.h"
#include "format/jump.h"
#include "format/wire/decode.h"
#include "format/wire/fields.h"
#include "mirror/mirror_int.h"
#include "node/restore.h"

#define POLL_NS SECOND
#define CATCH_UP_NS (30 * SECOND)
#define CONNECT_NS (3 * SECOND) /* above the follower's longest pause */

static t4_status
not_following(struct mirror *m, struct error *error)
{
    mutex_lock(&m->lock);
    error_set(error, T4_E_UNAVAILABLE, "%s",
              m->problem.status != T4_OK ? m->problem.message
                                         : "the mirror has not caught up with etcd");
    mutex_unlock(&m->lock);
    return T4_E_UNAVAILABLE;
}

/* Joins the follower's session, and reads etcd's revision. */
static t4_status
reach(struct mirror *m, struct response_header *theirs, struct error *error)
{
    struct line *line = &m->upkeep_line;
    uint64_t session = m->session;
    t4_status status = T4_OK;

    if (!m->hook.is_connected)
        return not_following(m, error);
    if (line->client == NULL || line->session != session)
        status = line_open(m, line, session, error);
    if (status == T4_OK)
        status = mirror_check(m, line->client, theirs, error);
    if (status == T4_OK)
        mirror_heard(m, theirs->revision);
    else
        mirror_session_failed(m, line, error);
    return status;
}

static t4_status
catch_up(struct mirror *m, struct error *error)
{
    uint64_t until = mirror_now(m) + CATCH_UP_NS;
    struct response_header theirs = {0};
    t4_status status = reach(m, &theirs, error);

    while (status == T4_OK && m->applied < theirs.revision) {
        if (m->stopping || !m->hook.is_connected || mirror_now(m) > until)
            return not_following(m, error);
        mirror_pause(m, MILLISECOND);
    }
    return status;
}

/* --- the steps ---------------------------------------------------------------------- */

static t4_status
check_health(struct mirror *m, struct error *error)
{
    struct node_status s;

    node_status(m->node, &s);
    if (s.nospace || s.corrupt)
        return error_set(error, T4_E_NOSPACE,
                         "t4 has an alarm, and would refuse writes; see t4 alarm list");
    if (s.quota_bytes >= 0 && s.quota_used_bytes >= (uint64_t)s.quota_bytes)
        return error_set(
            error, T4_E_NOSPACE,
            "the data exceeds t4's --quota-backend-bytes, so t4 would refuse writes");
    return mirror_set_phase(m, MIRROR_FOLLOWING, error); /* tests the object store */
}

static t4_status
compare_counts(struct mirror *m, struct service *service, struct error *error)
{
    struct service_request r = {SERVICE_RANGE, .may_keep_thread = true,
                                .range = {slice_of("", 1), slice_of("", 1),
                                          .revision = m->applied, .serializable = true,
                                          .count_only = true}};
    struct buffer bytes = {0};
    int64_t ours, theirs = 0;
    t4_status status =
        remote_key_count(m->upkeep_line.client, r.range.revision, &theirs, error);

    if (status != T4_OK)
        return status;
    service_submit_and_wait(service, &r);
    if (r.node.error != ETCD_OK)
        return error_set(error, T4_E_UNAVAILABLE, "%s", etcd_error_text(r.node.error));
    ours = (int64_t)wire_find_field(chain_flatten(&r.node.response, &bytes),
                                    PB_RANGE_RESPONSE_COUNT)
               .v;
    if (ours != theirs)
        status = error_set(error, T4_E_CORRUPT,
                           "at revision %" PRId64 " etcd has %" PRId64
                           " keys, but the mirror has %" PRId64
                           "; mirror it again into an empty database",
                           r.range.revision, theirs, ours);
    buffer_free(&bytes);
    chain_free(&r.node.response);
    return status;
}

static t4_status
prepare(struct mirror *m, const struct service_request *r, struct error *error)
{
    struct line *line = &m->upkeep_line;
    bool fenced;

    if (catch_up(m, error) != T4_OK || compare_counts(m, r->service, error) != T4_OK ||
        mirror_copy_rest(m, line->client, true, error) != T4_OK ||
        check_health(m, error) != T4_OK ||
        remote_is_fenced(line->client, m->self, &fenced, error) != T4_OK ||
        catch_up(m, error) != T4_OK)
        return error->status;
    if (m->stopping || service_is_abandoned(r))
        return error_set(error, T4_E_TIMEOUT,
                         "the request timed out, or the server is stopping");
    return T4_OK;
}

static void
announce(struct mirror *m, const char *text)
{
    m->etcd_revision = 0; /* nothing lags any more */
    mirror_note_applied(m);
    LOG_WARN(text, "last_revision_from_etcd", log_i64(m->applied).text, NULL);
    m->hook.is_promoted = true;
    metric_set(node_metrics(m->node), METRIC_MIRROR_CONNECTED, 0);
    mirror_wake_all(m);
}

/* Of two mirrors that fence the same etcd, at least one sees the other's alarm here. */
static t4_status
complete(struct mirror *m, struct error *error)
{
    struct line *line = &m->upkeep_line;
    bool fenced;

    if (catch_up(m, error) != T4_OK ||
        mirror_copy_rest(m, line->client, false, error) != T4_OK ||
        remote_is_fenced(line->client, m->self, &fenced, error) != T4_OK)
        return error->status;
    if (!fenced)
        return error_set(error, T4_E_REFUSED,
                         "the fence was disarmed during the promotion");
    if (mirror_set_phase(m, MIRROR_PROMOTED, error) != T4_OK)
        return error->status;
    announce(m, "promoted: this server has taken over, and etcd refuses writes");
    return T4_OK;
}

static t4_status
force(struct mirror *m, const struct service_request *r, struct error *error)
{
    struct mirror_record record = {MIRROR_FORCED, .cluster_id = m->etcd};
    /* etcd may have acknowledged writes that we never got (I10). */
    struct jump jump = {JUMP_LOST_TAIL, .known = m->applied, .above = m->etcd_revision};
    struct node_restore_request request = {.origin = origin_of_task("mirror"),
                                           .mirror = &record};

    if (r->mirror.bump_revision > 0)
        jump = (struct jump){JUMP_BUMP, .known = m->applied,
                             .size = r->mirror.bump_revision};
    request.min_revision = jump_revision(jump);
    if (node_restore(m->node, &request, &(struct node_restored){0}, error) != T4_OK)
        return error_hint(
            error,
            "etcd was not touched; t4 mirror status shows whether t4 has taken over");
    announce(m,
             "promoted by force: etcd is not fenced, and must not serve clients again");
    return T4_OK;
}

/* A mirror that is only catching up has not lost etcd, so force does not apply. */
static bool
has_lost_etcd(struct mirror *m)
{
    bool lost;

    mutex_lock(&m->lock);
    lost = m->problem.status != T4_OK && !m->is_copying && !m->stopping &&
           (m->has_diverged || mirror_now(m) - m->heard_ns >= CONNECT_NS ||
            m->access.n_endpoints == 0);
    mutex_unlock(&m->lock);
    return lost;
}

/* The hint of an error says what state both sides are in. */
static t4_status
promote(struct mirror *m, const struct service_request *r, struct error *error)
{
    uint64_t until = mirror_now(m) + CATCH_UP_NS;
    struct response_header theirs;
    t4_status status;

    while ((status = reach(m, &theirs, error)) != T4_OK && !has_lost_etcd(m) &&
           !m->stopping && mirror_now(m) < until)
        mirror_pause(m, REMOTE_POLL_NS);
    if (status != T4_OK && has_lost_etcd(m))
        return r->mirror.force
                   ? force(m, r, error)
                   : error_hint(error,
                                "nothing has changed; if etcd is gone for good, --force "
                                "takes over the keys of revision %" PRId64,
                                m->applied);
    if (status != T4_OK || prepare(m, r, error) != T4_OK)
        return error_hint(
            error, "nothing has changed: t4 is still a mirror, and did not touch etcd");
    m->holds_writes = true;
    status = remote_set_fence(m->upkeep_line.client, m->self, true, error);
    if (status != T4_OK)
        return error_hint(error, "t4 is still a mirror, and etcd may be fenced; if it "
                                 "is, t4 takes over by itself: see t4 mirror status");
    if (complete(m, error) == T4_OK)
        return T4_OK;
    return error_hint(error, "etcd was fenced, but t4 has not confirmed the takeover; it "
                             "retries by itself: see t4 mirror status");
}

/* --- the thread --------------------------------------------------------------------- */

static void
poll_etcd(struct mirror *m)
{
    struct line *line = &m->upkeep_line;
    struct response_header theirs;
    struct error error = {0};
    t4_status status;
    bool fenced;

    if (reach(m, &theirs, &error) != T4_OK)
        return;
    status = remote_is_fenced(line->client, m->self, &fenced, &error);
    if (status == T4_OK) {
        m->holds_writes = fenced;
        status = fenced ? complete(m, &error)
                        : mirror_copy_rest(m, line->client, false, &error);
    }
    if (status != T4_OK)
        mirror_session_failed(m, line, &error);
}

static void
serve_promotion(struct mirror *m, struct service_request *r)
{
    struct error error = {0};

    if (!mirror_is_over(m) && promote(m, r, &error) != T4_OK)
        LOG_ERROR("the promotion failed", "reason", error.message, "hint", error.hint,
                  NULL);
    mutex_lock(&m->lock);
    m->promotion = NULL;
    mutex_unlock(&m->lock);
    if (m->hook.is_promoted)
        service_mirror_report_promotion(r);
    else if (error.status == T4_OK)
        service_mirror_answer(r, ETCD_STOPPED);
    else
        service_mirror_answer(
            r, failure_from_error(r->node.failure, CODE_FAILED_PRECONDITION, &error));
}

void *
upkeep_main(void *arg)
{
    struct mirror *m = arg;

    for (bool over = false; !over;) {
        struct service_request *r;
        struct tls_client *tls;

        mutex_lock(&m->lock);
        if (m->promotion == NULL && !mirror_is_over(m))
            condition_wait_for(&m->changed, &m->lock, POLL_NS);
        r = m->promotion;
        over = mirror_is_over(m);
        tls = m->has_begun && !over ? m->access.options.tls : NULL;
        mutex_unlock(&m->lock);
        ends_announce(m, "The certificate in --mirror-cert or --mirror-cacert",
                      tls != NULL ? tls_client_end(tls) : END_NEVER);
        if (r != NULL)
            serve_promotion(m, r);
        else if (!over)
            poll_etcd(m);
    }
    line_close(&m->upkeep_line);
    if (m->hook.is_promoted && m->promoted != NULL)
        m->promoted(NULL);
    return NULL;
}
