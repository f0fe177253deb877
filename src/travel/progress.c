/*
 * progress.c - finishes a change of several transactions after a crash or a failover.
 *
 * The first transaction stores the request in a system record, and a last entry removes it.
 * A new leader that finds the record runs the request again, for the same moments.  It leaves
 * out the keys that the log shows as written, because clients may have changed them since.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/env/pause.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/units.h"
#include "format/codec/codec.h"
#include "node/unfinished.h"
#include "travel/travel_int.h"

#define RETRY_NS (5000 * MILLISECOND)
#define PAUSE_SLICE_NS (100 * MILLISECOND)

void
travel_pause(const struct travel_context *c, uint64_t ns)
{
    for (uint64_t i = 0; i < ns && !(c->cancelled != NULL && *c->cancelled);
         i += PAUSE_SLICE_NS)
        thread_pause(PAUSE_SLICE_NS);
}

/* --- the record --------------------------------------------------------------------- */

/* The request as the target's own server must run it, at any later time. */
static struct travel_request
pinned_request(const struct plan *p)
{
    struct travel_request q = p->context->progress->request;

    q.branch = p->source;
    q.other = q.at_mark = q.before_mark = NULL;
    q.source_proof.len = 0;
    q.count_only = true;
    q.with_origins = false;
    if (q.op == TRAVEL_UNDO && q.at.revision == 0)
        q.at = (t4_moment){.revision = p->report->before.revision};
    else if (q.at.time_ms > 0 || (q.op == TRAVEL_MERGE && q.at.checkpoint == 0))
        q.at = (t4_moment){.revision = p->report->at.revision};
    return q;
}

t4_status
travel_record_progress(struct plan *p, struct evaluation *e, int64_t revision,
                       struct error *error)
{
    const struct travel_context *c = p->context;
    struct travel_progress *g = c->progress;
    struct travel_request q = pinned_request(p);
    struct buffer caller = {0}, request = {0};

    p->write.request.record = NULL; /* a merge moves its base at the end */
    if (g->has_begun)
        return T4_OK;
    /* Without a server, nothing but a repeated command can finish the other change. */
    if (p->is_watched && node_unfinished(p->node, &g->record)) {
        error_set(error, T4_E_BUSY,
                  "an earlier restore, undo or merge is still being written");
        return error_hint(error, "nothing was written; try again when it has finished");
    }
    g->began = revision;
    if (p->step == NULL)
        g->planned = p->report->count;
    /* Only a caller may make a server read an outside branch, so the next leader cannot. */
    g->is_recorded = c->outside == NULL;
    if (c->save_caller != NULL && p->node == c->node) /* a branch has other users */
        c->save_caller(c->arg, e, &caller);
    travel_request_encode(&request, &q);
    buffer_clear(&g->record);
    unfinished_encode(&g->record,
                      &(struct unfinished){.operation = slice_str(travel_op_name(q.op)),
                                           .began = revision,
                                           .is_limited = travel_is_limited(c),
                                           .user = c->origin.user.len > 0
                                                       ? c->origin.user
                                                       : c->origin.certified,
                                           .caller = buffer_slice(&caller),
                                           .request = buffer_slice(&request)});
    buffer_free(&caller);
    buffer_free(&request);
    g->record_change = (struct mutation){.space = SPACE_SYSTEM,
                                         .key = slice_str(UNFINISHED_KEY),
                                         .value = buffer_slice(&g->record)};
    if (g->is_recorded)
        p->write.request.record = &g->record_change;
    return T4_OK;
}

/* False: the record may still be there. */
static bool
remove_record(const struct travel_context *c, struct node *node)
{
    struct mutation removal = {.space = SPACE_SYSTEM,
                               .flags = MUTATION_TOMBSTONE,
                               .key = slice_str(UNFINISHED_KEY)};
    struct travel_write w = {.request = {.op = NODE_TXN,
                                         .origin = c->origin,
                                         .object_durable = true,
                                         .record = &removal}};
    t4_status status = travel_submit(c, node, &w, &(struct error){0});

    chain_free(&w.request.response);
    return status == T4_OK;
}

/* --- the end of a request ----------------------------------------------------------- */

static bool
is_temporary(const struct travel_context *c, t4_status status)
{
    switch (c->refusal != NULL ? *c->refusal : ETCD_OK) {
    case ETCD_OK:
        return status == T4_E_UNKNOWN || status == T4_E_CANCELLED ||
               status == T4_E_UNAVAILABLE || status == T4_E_TIMEOUT ||
               status == T4_E_BUSY || status == T4_E_NOMEM;
    case ETCD_NO_LEADER:
    case ETCD_STOPPED:
    case ETCD_TIMEOUT:
    case ETCD_UNKNOWN_OUTCOME:
    case ETCD_BACKLOG_FULL: return true;
    default: return false;
    }
}

bool
travel_lacks_space(const struct travel_context *c)
{
    return c->refusal != NULL && *c->refusal == ETCD_NO_SPACE;
}

static t4_status
check_conflicts(const t4_report *report, t4_status status, struct error *error)
{
    if (status != T4_OK || report->unresolved == 0)
        return status;
    return error_set(error, T4_E_PRECONDITION,
                     "others changed %" PRId64 " of them meanwhile", report->unresolved);
}

/* The usual errors would tell the caller that nothing was written. */
static t4_status
explain_stop(const struct travel_progress *g, bool goes_on, bool lacks_space,
             t4_status status, struct error *error)
{
    bool is_unknown = goes_on || status == T4_E_UNKNOWN || status == T4_E_CANCELLED;

    error->status = is_unknown             ? T4_E_UNKNOWN
                    : status == T4_E_NOMEM ? T4_E_UNAVAILABLE
                                           : status;
    error_wrap(error, "the %s stopped after writing %s%" PRId64 " of %" PRId64 " keys",
               travel_operations[g->request.op].origin, is_unknown ? "at least " : "",
               g->written, g->planned);
    if (goes_on)
        return error_hint(error, "if any key was written, the server writes the rest by "
                                 "itself; --dry-run shows what is left");
    return error_hint(
        error,
        "to finish it, %srepeat the command for the same moment; to go back, "
        "restore the same keys to revision %" PRId64,
        lacks_space ? TRAVEL_MAKE_ROOM "; then disarm the alarm, and " : "", g->began);
}

t4_status
travel_end_progress(const struct travel_context *c, const t4_report *report,
                    t4_status status, struct error *error)
{
    const struct travel_request *q = &c->progress->request;
    bool goes_on = c->progress->is_recorded, lacks_space = travel_lacks_space(c);
    struct travel_leader leader;

    if (goes_on) {
        if (travel_lead(c, q->op == TRAVEL_MERGE ? q->other : q->branch, &leader,
                        &(struct error){0}) == T4_OK) {
            goes_on = is_temporary(c, status) || !remove_record(c, leader.node);
            if (goes_on)
                node_tell_unfinished(leader.node);
        }
        travel_release(&leader);
    }
    if (c->refusal != NULL)
        *c->refusal = ETCD_OK;
    status = check_conflicts(report, status, error);
    return status == T4_OK
               ? T4_OK
               : explain_stop(c->progress, goes_on, lacks_space, status, error);
}

/* --- resuming ----------------------------------------------------------------------- */

/* There may be millions, so we keep only a digest of each key. */
struct written {
    uint8_t digest[16];
    int64_t lease;
};

static struct written
written_of(struct t4_slice key, int64_t lease)
{
    struct written w = {.lease = lease};
    uint8_t digest[SHA256_BYTES];

    sha256(key, digest);
    memcpy(w.digest, digest, sizeof w.digest);
    return w;
}

static int
compare_written(const void *a, const void *b)
{
    return memcmp(a, b, sizeof((struct written){0}).digest);
}

struct resumption {
    struct past_scan scan;
    struct travel_context context;
    struct travel_progress progress;
    struct travel_request *request;
    bool is_limited, is_partial;
    enum etcd_error refusal;
};

static t4_status
decode_record(struct resumption *s, struct error *error)
{
    static const enum travel_op ops[] = {TRAVEL_RESTORE, TRAVEL_UNDO, TRAVEL_MERGE};
    struct unfinished u;
    bool is_whole = unfinished_decode(buffer_slice(&s->progress.record), &u) &&
                    s->context.load_caller(s->context.arg, u.user, u.caller);

    s->progress.began = s->progress.present = u.began;
    s->is_limited = u.is_limited;
    s->context.origin.user = u.user;
    for (size_t i = 0; i < sizeof ops / sizeof ops[0] && is_whole; i++)
        if (slice_equal(u.operation, slice_str(travel_op_name(ops[i]))))
            s->request = travel_request_decode(ops[i], u.request);
    if (s->request == NULL)
        return error_set(error, T4_E_CORRUPT, "its record is damaged");
    return T4_OK;
}

static bool
note_written(struct past_scan *scan, const struct entry *e, struct byte_reader *r)
{
    struct resumption *s = container_of(scan, struct resumption, scan);
    struct mutation m;

    if (!slice_equal(e->origin.name, slice_str(travel_operations[s->request->op].origin)))
        return true;
    for (uint32_t i = 0; i < e->mutations && entry_next(r, &m); i++)
        if (m.space == SPACE_KEYS) {
            struct written w = written_of(m.key, m.lease);

            buffer_append(&s->progress.done, &w, sizeof w);
        }
    return true;
}

static t4_status
find_written(struct resumption *s, struct error *error)
{
    struct buffer *done = &s->progress.done;
    struct past_database database;
    t4_status status = travel_open(&s->context, NULL, &database, error);

    for (int64_t after = s->progress.began; after > 0 && status == T4_OK;
         after = s->scan.cut.revision) {
        struct past past = travel_past(&s->context);

        s->scan = (struct past_scan){
            .after.revision = after, .oldest_first = true, .entry = note_written};
        status = past_scan(&past, &database, &s->scan, error);
    }
    travel_close(&database);
    if (done->len > 0)
        qsort(done->data, done->len / sizeof(struct written), sizeof(struct written),
              compare_written);
    else if (status == T4_OK)
        return error_set(error, T4_E_COMPACTED,
                         "the history no longer has its beginning");
    return status;
}

bool
travel_has_written(const struct travel_context *c, struct t4_slice key, int64_t *lease)
{
    const struct buffer *done = &c->progress->done;
    const struct written *found;
    struct written w;

    if (done->len == 0)
        return false;
    w = written_of(key, 0);
    found = bsearch(&w, done->data, done->len / sizeof w, sizeof w, compare_written);
    if (found != NULL)
        *lease = found->lease;
    return found != NULL;
}

static t4_status
resume(struct resumption *s, struct error *error)
{
    t4_report *report = travel_report_new();
    t4_status status = decode_record(s, error);

    s->context.progress = &s->progress;
    s->context.is_limited = &s->is_limited;
    s->context.refusal = &s->refusal;
    if (status == T4_OK)
        status = travel_wait_for_store(&s->context, error);
    if (status == T4_OK)
        status = find_written(s, error);
    if (status == T4_OK)
        status = travel_run(&s->context, s->request, report, error);
    status = check_conflicts(report, status, error);
    s->is_partial = report->missing > 0;
    owned_free(report);
    return status;
}

void
travel_finish(const struct travel_context *c)
{
    struct resumption s = {.context = *c,
                           .progress = {.has_begun = true, .is_recorded = true}};
    struct error error = {0};
    t4_status status;
    char began[24];

    if (!node_leads(c->node) || !node_unfinished(c->node, &s.progress.record))
        return;
    status = resume(&s, &error);
    snprintf(began, sizeof began, "%" PRId64, s.progress.began);
    if (is_temporary(&s.context, status) || !remove_record(&s.context, c->node)) {
        LOG_WARN("cannot finish an interrupted restore, undo or merge yet",
                 "after_revision", began, "reason", error.message, NULL);
        travel_pause(c, RETRY_NS);
        node_tell_unfinished(c->node);
    } else if (status == T4_OK && s.is_partial) {
        LOG_WARN("an interrupted restore or undo has ended, but objects stay missing",
                 "after_revision", began, "hint", "repeat it with --dry-run to list them",
                 NULL);
    } else if (status == T4_OK) {
        LOG_INFO("finished an interrupted restore, undo or merge", "after_revision",
                 began, NULL);
    } else {
        LOG_ERROR("some keys of an interrupted restore, undo or merge stay unwritten",
                  "after_revision", began, "reason", error.message, "hint",
                  "repeat the command", NULL);
    }
    owned_free(s.request);
    buffer_free(&s.progress.done);
    buffer_free(&s.progress.record);
}
