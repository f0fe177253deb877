/*
 * script.c - the service t4.v1.Script: converts its messages to requests of the service.
 *
 * Threads: polling threads.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/grpc/grpc_int.h"
#include "pb/t4pb/script.pb-c.h"

static struct script_request *
begin(struct call *c, const char *name, int64_t number)
{
    c->request.node.script = (struct script_request){
        c->method->script_op, .name = slice_str(name), .number = number};
    return &c->request.node.script;
}

static void
take_strings(struct call *c, const ProtobufCBinaryData *in, size_t n)
{
    struct t4_slice *out = arena_alloc(&c->arena, n * sizeof *out);

    for (size_t i = 0; i < n; i++)
        out[i] = bytes_of(in[i]);
    c->request.node.script.strings = out;
    c->request.node.script.n_strings = n;
}

void
scripts_call(struct call *c, const ProtobufCMessage *message)
{
    const T4__V1__CallRequest *m = (const void *)message;
    struct script_request *q = begin(c, m->name, 0);

    q->json = bytes_of(m->json);
    q->idempotency_key = bytes_of(m->idempotency_key);
    q->source = bytes_of(m->source);
    q->serializable = m->serializable;
    q->inline_failure = m->inline_failure;
    q->wait_ms = m->wait_ms;
    q->if_revision = m->if_revision;
    q->if_version = m->if_version;
    take_strings(c, m->strings, m->n_strings);
    c->request.node.dry_run = m->dry_run;
    call_submit(c, SERVICE_SCRIPT);
}

void
scripts_load(struct call *c, const ProtobufCMessage *message)
{
    const T4__V1__LoadRequest *m = (const void *)message;

    begin(c, "", m->expect_version)->prune = m->prune;
    take_strings(c, m->sources, m->n_sources);
    c->request.node.dry_run = m->dry_run;
    call_submit(c, SERVICE_SCRIPT);
}

void
scripts_rollback_load(struct call *c, const ProtobufCMessage *message)
{
    const T4__V1__RollbackLoadRequest *m = (const void *)message;

    begin(c, "", (int64_t)m->load);
    c->request.node.dry_run = m->dry_run;
    call_submit(c, SERVICE_SCRIPT);
}

void
scripts_module(struct call *c, const ProtobufCMessage *message)
{
    const T4__V1__ModuleRequest *m = (const void *)message;

    begin(c, m->name, (int64_t)m->version)->if_version = m->if_version;
    call_submit(c, SERVICE_SCRIPT);
}

void
scripts_set_trigger(struct call *c, const ProtobufCMessage *message)
{
    const T4__V1__SetTriggerRequest *m = (const void *)message;

    begin(c, m->name, 0)->mode = (int32_t)m->mode;
    call_submit(c, SERVICE_SCRIPT);
}

void
scripts_running(struct call *c, const ProtobufCMessage *message)
{
    const T4__V1__RunningRequest *m = (const void *)message;

    begin(c, m->name, (int64_t)m->id);
    call_submit(c, SERVICE_SCRIPT);
}

/* An explanation is a dry run of the write itself. */
void
scripts_explain(struct call *c, const ProtobufCMessage *message)
{
    const T4__V1__ExplainRequest *m = (const void *)message;
    struct node_request *r = &c->request.node;

    r->dry_run = true;
    r->as_expiry = m->kind == T4__V1__EXPLAIN_REQUEST__KIND__EXPIRE;
    if (m->kind == T4__V1__EXPLAIN_REQUEST__KIND__PUT) {
        r->put =
            (struct put_request){bytes_of(m->key), bytes_of(m->value), .lease = m->lease};
        call_submit(c, SERVICE_PUT);
    } else if (m->kind == T4__V1__EXPLAIN_REQUEST__KIND__DELETE || r->as_expiry) {
        r->delete_range = (struct delete_range_request){bytes_of(m->key),
                                                        bytes_of(m->range_end), false};
        call_submit(c, SERVICE_DELETE_RANGE);
    } else {
        call_refuse(c, GRPC_STATUS_INVALID_ARGUMENT,
                    "t4: the kind must be PUT, DELETE or EXPIRE");
    }
}
