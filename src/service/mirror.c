/*
 * mirror.c - decides which requests of a mirror need etcd.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "service/mirror.h"

#include "base/memory.h"
#include "base/trace/trace.h"
#include "format/wire/fields.h"
#include "node/mirror.h"
#include "service/forward_int.h"
#include "service/operation_int.h"

/* The node refuses whatever else would change the data. */
static enum mirror_way
way_of(const struct service_request *r)
{
    enum mirror_way way = operation_on_mirror(r->op);
    bool first = r->op == SERVICE_RANGE_PIECE && r->piece.progress->revision == 0;

    if (r->node.dry_run || r->node.idempotency != NULL) /* etcd would ignore both */
        return WAY_READ;
    if (operation_is(r, OP_READS_KEYS))
        return service_read_is_linearizable(r, first) ? WAY_READ : WAY_LOCAL;
    return way == WAY_CONTROL && r->node.error != ETCD_OK ? WAY_LOCAL : way;
}

bool
service_mirror_takes(struct service_request *r, enum etcd_error refusal)
{
    const struct service_mirror *m = r->service->mirror;
    enum mirror_way way;

    if (m->is_promoted)
        return false;
    r->node.error = refusal;
    way = way_of(r);
    if (way == WAY_LOCAL ||
        ((way == WAY_WRITE || way == WAY_REPEAT) && !envelope_can_carry(r)))
        return false;
    trace_step(r->node.trace, TRACE_MIRROR);
    m->submit(m->arg, r, way);
    return true;
}

void
service_attach_mirror(struct service *s, const struct service_mirror *m)
{
    s->mirror = m;
}

bool
service_is_mirror(const struct service *s)
{
    return s->mirror != NULL && !s->mirror->is_promoted;
}

bool
service_mirror_is_behind(const struct service *s)
{
    return service_is_mirror(s) && !s->mirror->is_connected;
}

enum etcd_error
service_mirror_permit(struct service_request *r)
{
    if (r->caller != NULL && r->op != SERVICE_AUTHENTICATE &&
        r->permitted_by != service_accounts_serial(r->service))
        r->node.error = service_permit(r->service, r);
    return r->node.error;
}

enum etcd_error
service_mirror_permit_leases(struct service_request *r, struct evaluation *e)
{
    return service_permit_in_log(&r->node, e);
}

const char *
service_mirror_encode(struct service_request *r, struct chain *out)
{
    return envelope_message(r, out);
}

static void
run_on_worker(struct job *job)
{
    service_carry_out(container_of(job, struct service_request, job));
}

void
service_mirror_run_here(struct service_request *r)
{
    r->job.run = run_on_worker;
    if (service_mirror_permit(r) != ETCD_OK)
        service_refuse(r, r->node.error);
    else if (r->may_keep_thread) /* but not the mirror's */
        workers_submit_for(node_workers(r->service->node), &r->job, r->node.account);
    else
        service_carry_out(r);
}

void
service_mirror_answer(struct service_request *r, enum etcd_error error)
{
    if (error == ETCD_OK)
        service_answer(r, error);
    else
        service_refuse(r, error);
}

/* A message may end with a key in quotes, from etcd's events or its snapshot. */
static void
report_problem(struct service_request *r, const struct mirror_view *v)
{
    size_t shown = r->mirror.is_limited ? strcspn(v->problem, "\"") : strlen(v->problem);
    struct buffer text = {0};

    buffer_append(&text, v->problem, shown);
    if (v->problem[shown] != '\0')
        buffer_append_slice(&text, slice_str("(shown only to root)"));
    if (v->hint[0] != '\0') {
        buffer_append_slice(&text, slice_str("; "));
        buffer_append_slice(&text, slice_str(v->hint));
    }
    wire_bytes_field(&r->node.response, PB_MIRROR_RESPONSE_PROBLEM, buffer_slice(&text));
    buffer_free(&text);
}

/* Encodes a t4.v1.MirrorResponse. */
void
service_mirror_report(struct service_request *r, const struct mirror_view *v)
{
    struct chain *out = &r->node.response;
    struct response_header header;

    service_begin_answer(r, &header);
    wire_bytes_field(out, PB_MIRROR_RESPONSE_STATE, slice_str(v->state));
    wire_bytes_field(out, PB_MIRROR_RESPONSE_ENDPOINT, slice_str(v->endpoint));
    wire_varint_field(out, PB_MIRROR_RESPONSE_ETCD_CLUSTER_ID, v->record.cluster_id);
    wire_varint_field(out, PB_MIRROR_RESPONSE_ETCD_REVISION,
                      (uint64_t)v->source_revision);
    if (v->source_revision > header.revision)
        wire_varint_field(out, PB_MIRROR_RESPONSE_LAG,
                          (uint64_t)(v->source_revision - header.revision));
    wire_varint_field(out, PB_MIRROR_RESPONSE_SILENCE_MS, v->silence_ms);
    report_problem(r, v);
    wire_varint_field(out, PB_MIRROR_RESPONSE_FENCED, v->record.phase == MIRROR_PROMOTED);
    service_answer(r, ETCD_OK);
}

void
service_mirror_report_promotion(struct service_request *r)
{
    struct mirror_view view = {node_mirror_record(r->service->node), .state = "promoted",
                               .endpoint = "", .problem = "", .hint = ""};

    view.source_revision = view.record.revision;
    if (view.record.phase >= MIRROR_PROMOTED)
        service_mirror_report(r, &view);
    else
        service_refuse(r, failure_set(r->node.failure, CODE_FAILED_PRECONDITION,
                                      "t4: this server was not started with --mirror"));
}

static void
report_record(struct job *job)
{
    service_mirror_report_promotion(container_of(job, struct service_request, job));
}

void
service_former_mirror(struct service_request *r)
{
    r->job.run = report_record;
    service_give_to_worker(r);
}
