/*
 * txn.c - transactions, and the dry runs and idempotency keys of all writes to keys.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/rest/keys_int.h"
#include "base/json_writer.h"
#include "format/codec/codec.h"
#include "pb/t4pb/script.pb-c.h"

#define OPERATORS "=|>|<|!=" /* in the order of enum compare_result */
#define GETS_KEYS_MAX 100000 /* the sum of the limits of all gets */

typedef Etcdserverpb__TxnRequest TxnRequest;
typedef Etcdserverpb__TxnResponse TxnResponse;
typedef Etcdserverpb__RequestOp RequestOp;

/* --- the request; after a failure the functions continue, and the call has the problem */

struct builder {
    struct rest_call *call;
    bool writes;
    uint32_t depth;
    int64_t keys_to_read;
};

static void *
new_message(const struct builder *b, const ProtobufCMessageDescriptor *type)
{
    void *m = owned_add(b->call->memory, type->sizeof_message);

    protobuf_c_message_init(type, m);
    return m;
}

static void
take_range(const struct builder *b, const json_t *o, ProtobufCBinaryData *key,
           ProtobufCBinaryData *end)
{
    struct rest_range range;

    rest_explicit_range(b->call, o, &range);
    *key = rest_to_pb(range.key);
    *end = rest_to_pb(range.end);
}

static Etcdserverpb__Compare *
build_compare(const struct builder *b, const json_t *o)
{
    /* In the order of enum compare_target, which is also that of the message's fields. */
    static const char *const targets[] = {"version", "create_revision", "mod_revision",
                                          "value", "lease"};
    Etcdserverpb__Compare *m = new_message(b, &etcdserverpb__compare__descriptor);
    int n_targets = 0;

    take_range(b, o, &m->key, &m->range_end);
    m->result = rest_choice(o, "op", OPERATORS);
    for (int i = 0; i <= COMPARE_LEASE; i++) {
        if (!rest_has(o, targets[i]))
            continue;
        n_targets++;
        m->target = i;
        m->target_union_case = ETCDSERVERPB__COMPARE__TARGET_UNION_VERSION + i;
        if (i == COMPARE_VALUE)
            m->value = rest_to_pb(rest_bytes(o, "value"));
        else /* the numbers share their place in the union */
            m->version = rest_int(o, targets[i]);
    }
    if (n_targets != 1)
        rest_fail(b->call, PROBLEM_INVALID,
                  "a comparison needs exactly one of value, version, create_revision, "
                  "mod_revision and lease");
    return m;
}

static Etcdserverpb__RangeRequest *
build_get(struct builder *b, const json_t *o)
{
    Etcdserverpb__RangeRequest *m =
        new_message(b, &etcdserverpb__range_request__descriptor);

    take_range(b, o, &m->key, &m->range_end);
    m->limit = rest_int(o, "limit");
    m->revision = rest_int(o, "rev");
    m->keys_only = rest_bool(o, "keys_only");
    b->keys_to_read += m->range_end.len > 0 ? m->limit : 1;
    if (b->keys_to_read > GETS_KEYS_MAX)
        rest_fail(b->call, PROBLEM_TOO_LARGE,
                  "a transaction can read %d keys; lower the limits of its gets",
                  GETS_KEYS_MAX);
    return m;
}

static Etcdserverpb__PutRequest *
build_put(struct builder *b, const json_t *o)
{
    Etcdserverpb__PutRequest *m = new_message(b, &etcdserverpb__put_request__descriptor);

    b->writes = true;
    m->key = rest_to_pb(rest_bytes(o, "key"));
    m->value = rest_to_pb(rest_bytes(o, "value"));
    m->lease = rest_int(o, "lease");
    m->ignore_lease = rest_bool(o, "keep_lease");
    m->prev_kv = rest_bool(o, "prev_kv");
    return m;
}

static Etcdserverpb__DeleteRangeRequest *
build_delete(struct builder *b, const json_t *o)
{
    Etcdserverpb__DeleteRangeRequest *m =
        new_message(b, &etcdserverpb__delete_range_request__descriptor);

    b->writes = true;
    take_range(b, o, &m->key, &m->range_end);
    return m;
}

static TxnRequest *build_txn(struct builder *b, const json_t *o);

static RequestOp *
build_operation(struct builder *b, const json_t *o)
{
    RequestOp *m = new_message(b, &etcdserverpb__request_op__descriptor);

    if (json_object_size(o) != 1) {
        rest_fail(b->call, PROBLEM_INVALID,
                  "an operation needs exactly one of get, put, delete and txn");
    } else if (rest_has(o, "get")) {
        m->request_case = ETCDSERVERPB__REQUEST_OP__REQUEST_REQUEST_RANGE;
        m->request_range = build_get(b, json_object_get(o, "get"));
    } else if (rest_has(o, "put")) {
        m->request_case = ETCDSERVERPB__REQUEST_OP__REQUEST_REQUEST_PUT;
        m->request_put = build_put(b, json_object_get(o, "put"));
    } else if (rest_has(o, "delete")) {
        m->request_case = ETCDSERVERPB__REQUEST_OP__REQUEST_REQUEST_DELETE_RANGE;
        m->request_delete_range = build_delete(b, json_object_get(o, "delete"));
    } else if (b->depth == TXN_DEPTH_MAX) {
        rest_fail_service(b->call, ETCD_NESTING_TOO_DEEP, NULL);
    } else {
        m->request_case = ETCDSERVERPB__REQUEST_OP__REQUEST_REQUEST_TXN;
        m->request_txn = build_txn(b, json_object_get(o, "txn"));
    }
    return m;
}

static RequestOp **
build_operations(struct builder *b, const json_t *list, size_t *n)
{
    RequestOp **all = owned_add(b->call->memory, json_array_size(list) * sizeof *all);

    *n = json_array_size(list);
    for (size_t i = 0; i < *n; i++)
        all[i] = build_operation(b, json_array_get(list, i));
    return all;
}

static TxnRequest *
build_txn(struct builder *b, const json_t *o)
{
    TxnRequest *m = new_message(b, &etcdserverpb__txn_request__descriptor);
    const json_t *compare = json_object_get(o, "compare");

    m->n_compare = json_array_size(compare);
    m->compare = owned_add(b->call->memory, m->n_compare * sizeof *m->compare);
    for (size_t i = 0; i < m->n_compare; i++)
        m->compare[i] = build_compare(b, json_array_get(compare, i));
    b->depth++;
    m->success = build_operations(b, json_object_get(o, "then"), &m->n_success);
    m->failure = build_operations(b, json_object_get(o, "else"), &m->n_failure);
    b->depth--;
    return m;
}

/* --- the response ------------------------------------------------------------------- */

static void
write_kv(struct buffer *out, const char *name, const Mvccpb__KeyValue *m, size_t preview)
{
    t4_kv kv = {rest_from_pb(m->key), rest_from_pb(m->value),
                m->create_revision,   m->mod_revision,
                m->version,           m->lease};

    rest_write_kv(&(struct rest_view){.preview = preview}, out, name, &kv);
}

json_t *
rest_whole_kv(const Mvccpb__KeyValue *m)
{
    struct buffer text = {};
    json_t *json;

    write_kv(&text, nullptr, m, REST_WHOLE_VALUE);
    json = rest_string(buffer_slice(&text));
    buffer_free(&text);
    return json;
}

static const json_t *
operation_of(const json_t *request, const TxnResponse *m, size_t i)
{
    return json_array_get(json_object_get(request, m->succeeded ? "then" : "else"), i);
}

/* A transaction may have thousands of results, so they are written without a tree. */
static void
write_result(struct buffer *out, const json_t *request, const Etcdserverpb__ResponseOp *m)
{
    jw_object(out, nullptr);
    switch (m->response_case) {
    case ETCDSERVERPB__RESPONSE_OP__RESPONSE_RESPONSE_RANGE:
        size_t preview = rest_preview(json_object_get(request, "get"));

        jw_object(out, "get");
        jw_array(out, "items");
        for (size_t i = 0; i < m->response_range->n_kvs; i++)
            write_kv(out, nullptr, m->response_range->kvs[i], preview);
        jw_array_end(out);
        jw_i64(out, "count", m->response_range->count);
        jw_object_end(out);
        break;
    case ETCDSERVERPB__RESPONSE_OP__RESPONSE_RESPONSE_PUT:
        jw_object(out, "put");
        if (m->response_put->prev_kv != nullptr)
            write_kv(out, "previous", m->response_put->prev_kv, REST_WHOLE_VALUE);
        jw_object_end(out);
        break;
    case ETCDSERVERPB__RESPONSE_OP__RESPONSE_RESPONSE_DELETE_RANGE:
        jw_object(out, "delete");
        jw_i64(out, "deleted", m->response_delete_range->deleted);
        jw_object_end(out);
        break;
    case ETCDSERVERPB__RESPONSE_OP__RESPONSE_RESPONSE_TXN:
        const TxnResponse *nested = m->response_txn;

        jw_object(out, "txn");
        jw_bool(out, "succeeded", nested->succeeded);
        jw_array(out, "results");
        for (size_t i = 0; i < nested->n_responses; i++)
            write_result(out, operation_of(json_object_get(request, "txn"), nested, i),
                         nested->responses[i]);
        jw_array_end(out);
        jw_object_end(out);
        break;
    default: break;
    }
    jw_object_end(out);
}

/* --- running it --------------------------------------------------------------------- */

static const TxnResponse *
run_dry(struct rest_call *c, const TxnRequest *request)
{
    /* A put below --call-key-prefix is a call, whose dry run has no TxnResponse. */
    static const TxnResponse of_call = {.succeeded = true};
    struct service_request r = {.node.dry_run = true};
    const T4__V1__CallResponse *m =
        rest_rpc_with(c, &r, "/etcdserverpb.KV/Txn", &request->base,
                      &t4__v1__call_response__descriptor);

    if (c->error == ETCD_PERMISSION_DENIED)
        rest_fail(c, PROBLEM_DENIED,
                  "your roles do not allow this; a dry run needs the permissions of the "
                  "write, and permission to read what it would delete or keep");
    if (m == NULL)
        return NULL;
    rest_set_effects(c, &m->base);
    return m->txn != NULL ? m->txn : &of_call;
}

static const TxnResponse *
run(struct rest_call *c, const TxnRequest *request, bool writes)
{
    uint8_t digest[SHA256_BYTES] = {0};
    struct idempotency idempotency = {c->idempotency_key,
                                      slice_of(digest, sizeof digest)};
    struct service_request r = {0};
    const TxnResponse *m;

    if (writes && idempotency.key.len > 0) {
        uint8_t *bytes =
            owned_add(c->memory, protobuf_c_message_get_packed_size(&request->base));

        sha256(slice_of(bytes, protobuf_c_message_pack(&request->base, bytes)), digest);
        r.node.idempotency = &idempotency;
    }
    c->has_written = writes;
    m = rest_rpc_with(c, &r, "/etcdserverpb.KV/Txn", &request->base,
                      &etcdserverpb__txn_response__descriptor);
    for (size_t i = 0; m != NULL && i < m->base.n_unknown_fields; i++)
        if (m->base.unknown_fields[i].tag == TXN_REPLAYED_FIELD)
            rest_header(c, "T4-Idempotent-Replay", "true");
    return m;
}

const TxnResponse *
rest_transact(struct rest_call *c, const json_t *txn)
{
    struct builder b = {.call = c};
    const TxnRequest *request = build_txn(&b, txn);
    const TxnResponse *response;

    if (c->problem != PROBLEM_NONE)
        return nullptr;
    response = c->dry_run && b.writes ? run_dry(c, request) : run(c, request, b.writes);
    if (response != nullptr)
        rest_set_int(c->out, "revision", c->revision);
    return response;
}

static void
run_transaction(struct rest_call *c)
{
    const TxnResponse *m = rest_transact(c, c->in);
    struct buffer text = {};

    if (m == nullptr)
        return;
    rest_set_bool(c->out, "succeeded", m->succeeded);
    for (size_t i = 0; i < m->n_responses; i++) {
        buffer_clear(&text);
        write_result(&text, operation_of(c->in, m, i), m->responses[i]);
        rest_add_bytes(c->out, "results", buffer_slice(&text));
    }
    buffer_free(&text);
}

/* clang-format off */
const struct rest_field rest_put_options[] = {
    OPTIONAL("lease", ID, "Attach the key to this lease."),
    OPTIONAL("keep_lease", BOOL, "Keep the lease of the existing key."),
    OPTIONAL("prev_kv", BOOL, "Return the replaced key."),
    {0},
};

static const struct rest_field comparison[] = {
    INCLUDE(rest_range_fields),
    OPTIONAL("op", TEXT, "How the key's property compares with the given one.",
             .choices = OPERATORS, .preset = "="),
    OPTIONAL("value", BYTES, "Compare the value."),
    OPTIONAL("version", INT64, "Compare the version. A missing key has 0."),
    OPTIONAL("create_revision", INT64, "Compare the revision that created the key."),
    OPTIONAL("mod_revision", INT64, "Compare the revision of its last change."),
    OPTIONAL("lease", ID, "Compare the lease."),
    {0},
};

/* Transactions nest, so these two are declared ahead. */
static const struct rest_field transaction[4], outcome[3];

static const struct rest_field operation[] = {
    OPTIONAL("get", OBJECT, "Read keys.", .of = FIELDS(
        INCLUDE(rest_range_fields),
        INCLUDE(rest_preview_fields),
        OPTIONAL("rev", INT64, "Read at this revision, unless it is compacted.", .min = 1),
        OPTIONAL("limit", INT, "The most keys to return.",
                 .min = 1, .max = REST_LIMIT_MAX, .preset = "100"))),
    OPTIONAL("put", OBJECT, "Write a key.", .of = FIELDS(
        REQUIRED("key", BYTES, "The key.", .min = 1, .max = KEY_BYTES_MAX),
        REQUIRED("value", BYTES, "The new value."),
        INCLUDE(rest_put_options))),
    OPTIONAL("delete", OBJECT, "Delete keys.", .of = rest_range_fields),
    OPTIONAL("txn", OBJECT, "Run a nested transaction.", .of = transaction, .title = "Txn"),
    {0},
};

static const struct rest_field transaction[] = {
    OPTIONAL("compare", OBJECT, "Conditions. Each compares one property.",
             .list = true, .of = comparison, .title = "TxnComparison"),
    OPTIONAL("then", OBJECT, "The operations to run if all conditions hold.",
             .list = true, .of = operation, .title = "TxnOperation"),
    OPTIONAL("else", OBJECT, "The operations to run otherwise.",
             .list = true, .of = operation, .title = "TxnOperation"),
    {0},
};

static const struct rest_field result[] = {
    OPTIONAL("get", OBJECT, "The result of a get.", .of = FIELDS(
        REQUIRED("items", OBJECT, "The keys.", .list = true, REST_KV),
        REQUIRED("count", INT64, "The keys in the range, ignoring the limit."))),
    OPTIONAL("put", OBJECT, "The result of a put.", .of = FIELDS(
        OPTIONAL("previous", OBJECT, "With `prev_kv`: the replaced key.", REST_KV))),
    OPTIONAL("delete", OBJECT, "The result of a delete.", .of = FIELDS(
        REQUIRED("deleted", INT64, "The number of deleted keys."))),
    OPTIONAL("txn", OBJECT, "The result of a nested transaction.",
             .of = outcome, .title = "TxnOutcome"),
    {0},
};

static const struct rest_field outcome[] = {
    REQUIRED("succeeded", BOOL, "All conditions held."),
    REQUIRED("results", OBJECT, "One for each operation that ran.",
             .list = true, .of = result, .title = "TxnResult"),
    {0},
};

const struct rest_route rest_txn_routes[] = {
    ROUTE(POST, "/txn", run_transaction, "Run a transaction",
          .doc = "All writes get one revision. A failed condition is not an error.",
          .access = REST_RIGHTS, .dry_run = true, .idempotent = true,
          .body = transaction, .needs_body = true,
          .response = FIELDS(
              REQUIRED("revision", INT64, "The revision after the request."),
              INCLUDE(outcome),
              INCLUDE(rest_effects_fields))),
    {0},
};
/* clang-format on */
