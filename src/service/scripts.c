/*
 * scripts.c - the requests of t4.v1.Script, and calls that arrive as a put.
 *
 * A read-only function takes the path of a read, and everything else that of a write.
 *
 * Threads: any.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "base/parse.h"
#include "base/units.h"
#include "data/script/header.h"
#include "format/data_format.h"
#include "format/wire/decode.h"
#include "format/wire/fields.h"
#include "service/service_int.h"

enum etcd_error
service_check_script(const struct service *s, const struct service_request *r)
{
    const struct script_request *q = &r->node.script;
    /* A leader of the last release would ignore all but the last of these. */
    const char *novelty = q->prune                        ? "pruning"
                          : q->source.len > 0             ? "trying a source"
                          : q->if_revision != 0           ? "a condition on the revision"
                          : q->if_version != 0            ? "a condition on the version"
                          : q->op == SCRIPT_ROLLBACK_LOAD ? "rolling back a load"
                                                          : nullptr;

    if (q->source.len > 0 && !r->node.dry_run)
        return failure_set(r->node.failure, CODE_INVALID_ARGUMENT,
                           "t4: only a dry run can call a source that is not loaded");
    if (novelty != nullptr && node_data_format(s->node) < DATA_FORMAT_LOADS)
        return failure_set(r->node.failure, CODE_FAILED_PRECONDITION,
                           "t4: %s needs data format %u" HINT_MARK
                           "upgrade all members, and remove --data-format",
                           novelty, DATA_FORMAT_LOADS);
    if (r->node.script.idempotency_key.len > IDEMPOTENCY_KEY_MAX)
        return failure_set(r->node.failure, CODE_INVALID_ARGUMENT,
                           "t4: an idempotency key has at most %u bytes",
                           IDEMPOTENCY_KEY_MAX);
    if (r->node.script.wait_ms > SERVICE_WAIT_MS_MAX)
        return failure_set(r->node.failure, CODE_INVALID_ARGUMENT,
                           "t4: a call can wait for at most 24 hours");
    return ETCD_OK;
}

/* --- calls through a put ------------------------------------------------------------ */

static bool
puts_below(const struct txn_request *t, struct t4_slice prefix)
{
    for (uint32_t i = 0; i < t->n_success + t->n_failure; i++) {
        const struct operation *o =
            i < t->n_success ? &t->success[i] : &t->failure[i - t->n_success];

        if (o->kind == OPERATION_PUT
                ? slice_has_prefix(o->put.key, prefix)
                : o->kind == OPERATION_TXN && puts_below(&o->txn, prefix))
            return true;
    }
    return false;
}

/* The put that is all that the request does, or NULL. */
static const struct put_request *
lone_put(const struct service_request *r)
{
    const struct txn_request *t = &r->node.txn;

    if (r->op == SERVICE_PUT)
        return &r->node.put;
    return r->op == SERVICE_TXN && t->n_compare + t->n_failure == 0 &&
                   t->n_success == 1 && t->success->kind == OPERATION_PUT
               ? &t->success->put
               : NULL;
}

/* Reads PREFIX NAME[?wait=DURATION][/IDEMPOTENCY_KEY].  A bad duration is part of the name. */
static struct script_request
call_of_key(struct t4_slice prefix, struct t4_slice key)
{
    struct t4_slice rest = slice_of(key.data + prefix.len, key.len - prefix.len);
    struct script_request call = {SCRIPT_CALL, .name = script_split(&rest, '/')};
    struct t4_slice option = call.name, name = script_split(&option, '?');
    char text[32] = "";
    int64_t ns;

    call.idempotency_key = rest;
    if (option.len < sizeof text && slice_has_prefix(option, slice_str("wait="))) {
        memcpy(text, option.data, option.len);
        if (value_parse_duration(text + strlen("wait="), &ns)) {
            call.name = name;
            call.wait_ms = (uint64_t)ns / MILLISECOND;
        }
    }
    return call;
}

uint64_t
service_wait_ms(const struct service *s, const struct service_request *r)
{
    const char *prefix = s->options.call_prefix;
    const struct put_request *put;

    if (r->op == SERVICE_SCRIPT)
        return r->node.dry_run ? 0 : r->node.script.wait_ms;
    if (prefix == NULL || (put = lone_put(r)) == NULL || r->node.dry_run ||
        !slice_has_prefix(put->key, slice_str(prefix)))
        return 0;
    return call_of_key(slice_str(prefix), put->key).wait_ms;
}

enum etcd_error
service_recognize_call(const struct service *s, struct service_request *r)
{
    struct t4_slice prefix = slice_str(s->options.call_prefix);
    const struct txn_request *t = &r->node.txn;
    struct put_request put;

    if (r->op == SERVICE_PUT && slice_has_prefix(r->node.put.key, prefix))
        put = r->node.put;
    else if (r->op != SERVICE_TXN || !puts_below(t, prefix))
        return ETCD_OK;
    else if (lone_put(r) != NULL)
        put = t->success->put;
    else
        return failure_set(
            r->node.failure, CODE_INVALID_ARGUMENT,
            "t4: a put below %s is a call, so it must be alone in its transaction",
            s->options.call_prefix);
    if (put.lease != 0 || put.ignore_value || put.ignore_lease)
        return failure_set(r->node.failure, CODE_INVALID_ARGUMENT,
                           "t4: a put below %s is a call, so it takes no lease, "
                           "ignore_value or ignore_lease",
                           s->options.call_prefix);
    r->node.script = call_of_key(prefix, put.key);
    r->node.script.json = put.value;
    r->node.script.may_wait = r->may_wait;
    if (r->node.script.idempotency_key.len == 0 && r->node.idempotency != NULL)
        r->node.script.idempotency_key = r->node.idempotency->key;
    r->script.sent_as = r->node.dry_run ? SERVICE_SCRIPT : r->op;
    r->script.call_key = slice_of(put.key.data, put.prev_kv ? put.key.len : 0);
    r->op = SERVICE_SCRIPT;
    return service_check_script(s, r);
}

void
service_answer_as_put(struct service_request *r)
{
    struct chain *out = &r->node.response, put, operation;
    uint8_t *bytes = mem_alloc(out->length);
    struct byte_reader fields = reader_of(slice_of(bytes, out->length));
    struct key_value kv = {.key = r->script.call_key, .version = 1};
    struct response_header header = {0};
    struct wire_field f;

    chain_copy(out, bytes);
    while (wire_next_field(&fields, &f)) {
        if (f.number == PB_CALL_RESPONSE_WAIT) { /* the answer is still to come */
            mem_free(bytes);
            return;
        }
        if (f.number == PB_HEADER)
            wire_read_header(f.bytes, &header);
        else if (f.number == PB_CALL_RESPONSE_RESULT)
            kv.value = f.bytes;
    }
    chain_free(out);
    kv.create_revision = kv.mod_revision = header.revision;
    chain_init(&put);
    wire_header_field(&put, PB_HEADER, &header);
    if (kv.key.len > 0)
        wire_key_value_field(&put, PB_PUT_RESPONSE_PREV_KV, &kv);
    mem_free(bytes);
    if (r->script.sent_as == SERVICE_PUT) {
        chain_splice(out, &put);
        return;
    }
    chain_init(&operation);
    wire_message_field(&operation, PB_RESPONSE_OP_RESPONSE_PUT, &put);
    wire_header_field(out, PB_HEADER, &header);
    wire_varint_field(out, PB_TXN_RESPONSE_SUCCEEDED, true);
    wire_message_field(out, PB_TXN_RESPONSE_RESPONSES, &operation);
}

/* --- carrying out ------------------------------------------------------------------- */

static void
script_done(struct service_request *r)
{
    enum script_op op = r->node.script.op;

    accounts_unref(r->script.accounts);
    if (r->node.error == ETCD_OK && (op == SCRIPT_RUNNING || op == SCRIPT_KILL))
        waiting_list(r->service->waiting, &r->node.script, &r->node.response);
    if (r->node.error == ETCD_OK && r->script.sent_as != SERVICE_SCRIPT)
        service_answer_as_put(r);
    r->done = r->script.done;
    r->done(r);
}

/*
 * Scripts never run on the threads of a program that uses libt4.  We know nothing about
 * their stacks, and their signals are not ours.  Nor do they run on the thread that talks
 * to the other servers, where they would delay heartbeats.
 */
bool
service_script_may_run_here(const struct service_request *r)
{
    return r->caller != NULL && !r->is_forwarded;
}

void
service_script(struct service_request *r)
{
    const struct script_request *q = &r->node.script;
    enum etcd_error error;

    r->script.done = r->done;
    r->done = script_done;
    r->script.accounts = NULL;
    error = service_pin_rights(r);
    if (error != ETCD_OK)
        service_refuse(r, error);
    else if (q->op == SCRIPT_CALL && q->source.len == 0 &&
             node_script_is_read_only(r->service->node, q->name))
        service_read(r);
    else
        service_write(r);
}
