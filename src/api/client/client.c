/*
 * client.c - the completion queue, messages and unary calls.  See client.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <grpc/byte_buffer.h>
#include <grpc/byte_buffer_reader.h>
#include <grpc/slice.h>
#include <grpc/support/alloc.h>
#include <grpc/support/time.h>
#include <stdio.h>
#include <string.h>

#include "api/client/client_int.h"
#include "api/core/library.h"
#include "base/memory.h"
#include "format/wire/etcd_error.h"

struct client_queue {
    grpc_completion_queue *core;
};

/*
 * Abseil measures the CPU's frequency when a thread first waits for a lock, and leaves ENOENT
 * in errno.  gRPC 1.51 takes a lock between connect() and its look at errno, so a good connection
 * can fail.  We have the measurement made beforehand, which takes about 5 ms.  The symbol is weak
 * because other builds of abseil name it differently.
 */
extern double
absl_measure_cpu(void) __asm__("_ZN4absl7debian313base_internal19NominalCPUFrequencyEv")
    __attribute__((weak));

/* --- the queue --------------------------------------------------------------------------- */

struct client_queue *
client_queue_new(void)
{
    struct client_queue *q = mem_zalloc(sizeof *q);

    if (absl_measure_cpu != NULL)
        absl_measure_cpu();
    core_library_init();
    q->core = grpc_completion_queue_create_for_next(NULL);
    return q;
}

void
client_queue_free(struct client_queue *q)
{
    grpc_event e;

    if (q == NULL)
        return;
    grpc_completion_queue_shutdown(q->core);
    do
        e = grpc_completion_queue_next(q->core, gpr_inf_future(GPR_CLOCK_MONOTONIC),
                                       NULL);
    while (e.type != GRPC_QUEUE_SHUTDOWN);
    grpc_completion_queue_destroy(q->core);
    mem_free(q);
    grpc_shutdown_blocking();
}

grpc_completion_queue *
queue_core(struct client_queue *q)
{
    return q->core;
}

gpr_timespec
deadline_in(uint64_t timeout_ns)
{
    if (timeout_ns > INT64_MAX / 2)
        return gpr_inf_future(GPR_CLOCK_MONOTONIC);
    return gpr_time_add(gpr_now(GPR_CLOCK_MONOTONIC),
                        gpr_time_from_nanos((int64_t)timeout_ns, GPR_TIMESPAN));
}

/* A call's tag is its address with the lowest bit set, so it needs no allocation. */
static void *
tag_of_call(struct client_call *call)
{
    return (void *)((uintptr_t)call | 1);
}

/*
 * Takes one event.  Sets *call to a completed call and *receiver to a stream that has a
 * message or has ended, or each to NULL.  False: timeout.
 */
static bool
next_event(struct client_queue *q, gpr_timespec until, struct client_call **call,
           struct client_stream **receiver)
{
    grpc_event e = grpc_completion_queue_next(q->core, until, NULL);

    *call = NULL;
    *receiver = NULL;
    if (e.type != GRPC_OP_COMPLETE)
        return false;
    if ((uintptr_t)e.tag & 1) {
        *call = (struct client_call *)((uintptr_t)e.tag & ~(uintptr_t)1);
        TAG_ARRIVED(*call);
        (*call)->code = (*call)->status;
        (*call)->done = true;
    } else {
        struct operation *op = e.tag;

        op->done = true;
        op->good = e.success != 0;
        *receiver = op->receiver;
    }
    return true;
}

bool
queue_wait(struct client_queue *q, const struct operation *op, uint64_t timeout_ns)
{
    gpr_timespec until = deadline_in(timeout_ns);

    while (!op->done) {
        struct client_call *call;
        struct client_stream *receiver;

        if (!next_event(q, until, &call, &receiver))
            return false;
    }
    return true;
}

struct client_call *
client_queue_next(struct client_queue *q, uint64_t timeout_ns)
{
    gpr_timespec until = deadline_in(timeout_ns);
    struct client_stream *receiver;
    struct client_call *call;

    while (next_event(q, until, &call, &receiver))
        if (call != NULL)
            return call;
    return NULL;
}

struct client_stream *
client_queue_next_stream(struct client_queue *q, uint64_t timeout_ns)
{
    gpr_timespec until = deadline_in(timeout_ns);
    struct client_stream *receiver;
    struct client_call *call;

    while (next_event(q, until, &call, &receiver))
        if (receiver != NULL)
            return receiver;
    return NULL;
}

/* --- messages --------------------------------------------------------------------------------- */

static grpc_byte_buffer *
wrap(grpc_slice bytes)
{
    grpc_byte_buffer *b = grpc_raw_byte_buffer_create(&bytes, 1);

    grpc_slice_unref(bytes);
    return b;
}

grpc_byte_buffer *
pack(const void *message)
{
    size_t n = protobuf_c_message_get_packed_size(message);
    grpc_slice bytes = grpc_slice_malloc(n);

    protobuf_c_message_pack(message, GRPC_SLICE_START_PTR(bytes));
    return wrap(bytes);
}

void *
unpack(grpc_byte_buffer *bytes, const ProtobufCMessageDescriptor *descriptor)
{
    grpc_byte_buffer_reader reader;
    grpc_slice whole;
    void *message = NULL;

    if (bytes == NULL || !grpc_byte_buffer_reader_init(&reader, bytes))
        return NULL;
    whole = grpc_byte_buffer_reader_readall(&reader);
    message = protobuf_c_message_unpack(descriptor, NULL, GRPC_SLICE_LENGTH(whole),
                                        GRPC_SLICE_START_PTR(whole));
    grpc_slice_unref(whole);
    grpc_byte_buffer_reader_destroy(&reader);
    return message;
}

static t4_status
status_of(grpc_status_code code)
{
    switch (code) {
    case GRPC_STATUS_OK: return T4_OK;
    case GRPC_STATUS_CANCELLED: return T4_E_CANCELLED;
    case GRPC_STATUS_INVALID_ARGUMENT:
    case GRPC_STATUS_OUT_OF_RANGE: return T4_E_INVALID;
    case GRPC_STATUS_DEADLINE_EXCEEDED: return T4_E_TIMEOUT;
    case GRPC_STATUS_NOT_FOUND: return T4_E_NOTFOUND;
    case GRPC_STATUS_ALREADY_EXISTS: return T4_E_EXISTS;
    case GRPC_STATUS_PERMISSION_DENIED:
    case GRPC_STATUS_UNAUTHENTICATED: return T4_E_DENIED;
    case GRPC_STATUS_RESOURCE_EXHAUSTED: return T4_E_NOSPACE;
    case GRPC_STATUS_FAILED_PRECONDITION: return T4_E_PRECONDITION;
    case GRPC_STATUS_UNIMPLEMENTED: return T4_E_UNSUPPORTED;
    case GRPC_STATUS_UNAVAILABLE: return T4_E_UNAVAILABLE;
    case GRPC_STATUS_DATA_LOSS: return T4_E_CORRUPT;
    default: return T4_E_INTERNAL;
    }
}

static void
explain_unavailable(struct client *c, bool may_write, struct error *error)
{
    bool is_from_t4 = failure_plain(c->wire_text) != c->wire_text;

    if (is_from_t4 || tunnel_refused(c, c->tunnel, error))
        return;
    /* t4 answers plain text on a TLS address with an HTTP/1.1 error; etcd just closes. */
    if (c->uses_tls)
        error_hint(error, "%s was reached%s", c->endpoint,
                   may_write ? ", so a write may still have been applied"
                             : "; try again");
    else if (strstr(error->message, "http1.x") != NULL)
        needs_tls(c, error);
    else
        error_hint(error, "is a server running at %s?%s", c->endpoint,
                   strstr(error->message, "refused") != NULL
                       ? ""
                       : "  If it uses TLS, connect with https://");
}

static struct t4_slice
bytes_of(const grpc_slice *s)
{
    return slice_of(GRPC_SLICE_START_PTR(*s), GRPC_SLICE_LENGTH(*s));
}

static enum failure_cause
cause_of(const grpc_metadata_array *trailers)
{
    for (size_t i = 0; i < trailers->count; i++)
        if (grpc_slice_str_cmp(trailers->metadata[i].key, CAUSE_TRAILER) == 0)
            return failure_cause_named(bytes_of(&trailers->metadata[i].value));
    return CAUSE_OTHER;
}

void
client_skip_trigger_keys(struct client *c)
{
    c->skips_trigger_keys = true;
}

void
client_select_database(struct client *c, const char *name)
{
    c->options.database = name;
}

const char *
client_wire_text(const struct client *c, const struct error *error)
{
    return error->code != 0 && c->wire_text[0] != '\0' ? c->wire_text : error->message;
}

/* gRPC's libraries say the same whether our limit or the server's was passed. */
static void
explain_size(const struct client *c, struct error *error)
{
    char own[32];

    snprintf(own, sizeof own, " vs. %lld)", (long long)c->options.max_receive_bytes);
    if (strstr(error->message, "Sent message") != NULL)
        error_hint(error, "send less, or raise this command's --max-request-bytes");
    else if (strstr(error->message, own) != NULL)
        error_hint(error, "ask for less, or raise --max-recv-bytes");
    else
        error_hint(error, "send less, or raise the server's --max-request-bytes");
}

int
failure(struct client *c, bool may_write, grpc_status_code code, grpc_slice details,
        const grpc_metadata_array *trailers, struct error *error)
{
    struct t4_slice text;

    if (code == GRPC_STATUS_OK)
        return 0;
    text = bytes_of(&details);
    snprintf(c->wire_text, sizeof c->wire_text, "%.*s", SLICE_ARGS(text));
    failure_split(text, status_of(code), error);
    if (text.len == 0)
        error_set(error, status_of(code), "the server responded with code %d", (int)code);
    error_cause(error, cause_of(trailers));
    error->code = (uint16_t)code;
    if (code == GRPC_STATUS_UNAVAILABLE)
        c->broken = true;
    if (error->hint[0] != '\0')
        return code;
    if (error->cause == CAUSE_UNKNOWN_FIELD)
        error_hint(error, "upgrade the server, or leave out the newer flags");
    else if (code == GRPC_STATUS_UNAVAILABLE)
        explain_unavailable(c, may_write, error);
    else if (code == GRPC_STATUS_RESOURCE_EXHAUSTED &&
             strstr(error->message, " larger than max") != NULL)
        explain_size(c, error);
    else if (code == GRPC_STATUS_DEADLINE_EXCEEDED)
        error_hint(error, "%s did not respond in time%s%s", c->endpoint,
                   may_write ? "; a write may still have been applied" : "",
                   c->options.flag_prefix[0] == '\0' ? "; try t4 doctor" : "");
    else if (etcd_error_in(error->message, ETCD_USER_EMPTY))
        error_hint(error,
                   "authentication is on: log in with --%suser, or with --%scert if the "
                   "server has --client-tls-dir or --client-cert-auth",
                   c->options.flag_prefix, c->options.flag_prefix);
    return code;
}

/* --- calls -------------------------------------------------------------------------------------- */

void *
client_method(struct client *c, const char *method)
{
    return grpc_channel_register_call(c->channel, method, NULL, NULL);
}

static size_t
add_header(grpc_metadata *header, const char *name, const char *value)
{
    if (value != NULL)
        *header = (grpc_metadata){.key = grpc_slice_from_static_string(name),
                                  .value = grpc_slice_from_static_string(value)};
    return value != NULL;
}

void
send_headers(const struct client *c, grpc_op *op, grpc_metadata storage[CLIENT_HEADERS])
{
    size_t n = 0;

    if (!GRPC_SLICE_IS_EMPTY(c->token))
        storage[n++] = (grpc_metadata){.key = grpc_slice_from_static_string("token"),
                                       .value = c->token};
    n += add_header(&storage[n], "t4-via", c->options.via);
    n += add_header(&storage[n], "t4-database", c->options.database);
    n += add_header(&storage[n], "t4-branch", c->options.branch);
    n += add_header(&storage[n], "t4-skip-trigger-keys",
                    c->skips_trigger_keys ? "1" : NULL);
    op->op = GRPC_OP_SEND_INITIAL_METADATA;
    op->data.send_initial_metadata.count = n;
    op->data.send_initial_metadata.metadata = storage;
}

static void
start(struct client *c, void *method, grpc_byte_buffer *request, uint64_t timeout_ns,
      struct client_call *call)
{
    grpc_op ops[6];

    call->done = false;
    call->client = c;
    call->request = request;
    call->answer = NULL;
    call->error_text = NULL;
    grpc_metadata_array_init(&call->initial);
    grpc_metadata_array_init(&call->trailing);
    call->call = grpc_channel_create_registered_call(
        c->channel, NULL, GRPC_PROPAGATE_DEFAULTS, c->queue->core, method,
        deadline_in(timeout_ns), NULL);
    memset(ops, 0, sizeof ops);
    send_headers(c, &ops[0], call->headers);
    ops[1].op = GRPC_OP_SEND_MESSAGE;
    ops[1].data.send_message.send_message = call->request;
    ops[2].op = GRPC_OP_SEND_CLOSE_FROM_CLIENT;
    ops[3].op = GRPC_OP_RECV_INITIAL_METADATA;
    ops[3].data.recv_initial_metadata.recv_initial_metadata = &call->initial;
    ops[4].op = GRPC_OP_RECV_MESSAGE;
    ops[4].data.recv_message.recv_message = &call->answer;
    ops[5].op = GRPC_OP_RECV_STATUS_ON_CLIENT;
    ops[5].data.recv_status_on_client.trailing_metadata = &call->trailing;
    ops[5].data.recv_status_on_client.status = &call->status;
    ops[5].data.recv_status_on_client.status_details = &call->details;
    ops[5].data.recv_status_on_client.error_string = &call->error_text;
    TAG_STARTS(call);
    grpc_call_start_batch(call->call, ops, 6, tag_of_call(call), NULL);
}

void
client_call_start(struct client *c, void *method, struct t4_slice message,
                  uint64_t timeout_ns, struct client_call *call)
{
    start(c, method,
          wrap(grpc_slice_from_copied_buffer((const char *)message.data, message.len)),
          timeout_ns, call);
}

int
client_call_code(const struct client_call *call, struct error *error)
{
    return failure(call->client, true, call->status, call->details, &call->trailing,
                   error);
}

bool
client_call_response(const struct client_call *call, struct buffer *out)
{
    grpc_byte_buffer_reader reader;
    grpc_slice *piece;

    if (call->answer == NULL || !grpc_byte_buffer_reader_init(&reader, call->answer))
        return false;
    while (grpc_byte_buffer_reader_peek(&reader, &piece))
        buffer_append(out, GRPC_SLICE_START_PTR(*piece), GRPC_SLICE_LENGTH(*piece));
    grpc_byte_buffer_reader_destroy(&reader);
    return true;
}

void
client_call_cancel(struct client_call *call)
{
    grpc_call_cancel(call->call, NULL);
}

void
client_call_end(struct client_call *call)
{
    grpc_slice_unref(call->details);
    gpr_free((void *)(uintptr_t)call->error_text);
    grpc_metadata_array_destroy(&call->initial);
    grpc_metadata_array_destroy(&call->trailing);
    grpc_byte_buffer_destroy(call->request);
    grpc_byte_buffer_destroy(call->answer);
    grpc_call_unref(call->call);
}

#define STOP_POLL_NS UINT64_C(100000000)

/* gRPC may be waiting for a name server. A call that was sent keeps its chance to finish. */
static bool
stops_unconnected(const struct client *c)
{
    return c->options.stopping != NULL && *c->options.stopping &&
           grpc_channel_check_connectivity_state(c->channel, 0) != GRPC_CHANNEL_READY;
}

/* It only chooses a hint, so a method that is missing here counts as a write. */
static bool
method_only_reads(const char *method)
{
    static const char *const endings[] = {
        "/Range",       "Get",           "List",
        "Status",       "/Authenticate", "/LeaseTimeToLive",
        "/LeaseLeases", "/Describe",     "/Diagnose",
        "/Show",        "/Summary",      "/Running",
        "/Explain",     "/Read",         "/History",
        "/Diff",        "/Window",       "/Revisions",
        "/Activity",    "/Contents"};
    size_t length = strlen(method);

    for (size_t i = 0; i < sizeof endings / sizeof *endings; i++) {
        size_t n = strlen(endings[i]);

        if (n <= length && strcmp(method + length - n, endings[i]) == 0)
            return true;
    }
    return false;
}

int
ask_once(struct client *c, const char *method, const void *request,
         const ProtobufCMessageDescriptor *answer, uint64_t timeout_ns, void *out,
         struct error *error)
{
    struct client_call call = {0};
    void *message = NULL;
    int code;

    if (answer != NULL)
        start(c, client_method(c, method), pack(request), timeout_ns, &call);
    else
        client_call_start(c, client_method(c, method), *(const struct t4_slice *)request,
                          timeout_ns, &call);
    while (!call.done) { /* the call has its own deadline */
        client_queue_next(c->queue,
                          c->options.stopping != NULL ? STOP_POLL_NS : CLIENT_FOREVER);
        if (!call.done && stops_unconnected(c))
            client_call_cancel(&call);
    }
    code = failure(c, !method_only_reads(method), call.status, call.details,
                   &call.trailing, error);
    if (code == 0 && (answer != NULL ? (message = unpack(call.answer, answer)) == NULL
                                     : !client_call_response(&call, out))) {
        code = GRPC_STATUS_INTERNAL;
        error_set(error, T4_E_INTERNAL, "%s sent a malformed response to %s", c->endpoint,
                  method);
    }
    client_call_end(&call);
    if (answer != NULL)
        memcpy(out, &message, sizeof message);
    return code;
}
