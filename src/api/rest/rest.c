/*
 * rest.c - the life of a call: route, permission, arguments, handler, response.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "api/rest/rest_int.h"
#include "base/memory.h"
#include "base/trace/trace.h"
#include "base/usage/usage.h"
#include "format/travel/content.h"

#define BODY_OVERHEAD_BYTES (1u << 20)
#define KEEPALIVE_BODY_BYTES 256u

static struct rest_call *
call_new(struct rest *rest, const struct fleet_use *use, const struct caller *caller)
{
    struct owned *memory;
    struct rest_call *c = owned_new(sizeof *c, &memory);

    c->rest = rest;
    fleet_share(use, &c->use); /* the call outlives its response */
    c->service = use->service;
    c->memory = memory;
    c->out = json_object();
    c->caller.peer = peer_ref((struct peer *)(uintptr_t)caller->peer);
    c->caller.is_gateway = caller->is_gateway;
    c->caller.form = FORM_REST;
    if (caller->token.data != NULL)
        c->caller.token = owned_copy(memory, caller->token);
    return c;
}

struct rest_call *
rest_call_copy(const struct rest_call *c)
{
    struct rest_call *copy = call_new(c->rest, &c->use, &c->caller);

    copy->route = c->route;
    copy->in = json_deep_copy(c->in);
    CHECK(copy->in != NULL);
    copy->origin.via = c->origin.via;
    copy->origin.user = owned_copy(copy->memory, c->origin.user);
    copy->origin.request_id = owned_copy(copy->memory, c->origin.request_id);
    copy->idempotency_key = owned_copy(copy->memory, c->idempotency_key);
    copy->is_admin = c->is_admin;
    copy->dry_run = c->dry_run;
    copy->object_durable = c->object_durable;
    return copy;
}

void
rest_call_free(struct rest_call *c)
{
    json_decref(c->in);
    json_decref(c->out);
    buffer_free(&c->items);
    accounts_unref(c->identity.accounts);
    usage_release(c->account, USAGE_WORK_MEMORY, c->held);
    caller_release(&c->caller);
    peer_unref((struct peer *)(uintptr_t)c->caller.peer);
    fleet_leave(&c->use);
    owned_free(c);
}

const struct usage_account *
rest_tenant(const struct rest_call *c)
{
    return usage_tenant(node_clients(service_node(c->service)));
}

/* --- responses ---------------------------------------------------------------------- */

void
rest_header(struct rest_call *c, const char *name, const char *format, ...)
{
    char text[REST_FORMAT_BYTES];
    va_list args;

    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    if (c->http != NULL)
        http_add_header(c->http, name, "%s", text);
}

const char *
rest_base(const struct rest_call *c)
{
    return c->http != NULL ? c->http->base : "";
}

static unsigned
status_of(const struct rest_call *c)
{
    return c->problem != PROBLEM_NONE ? problem_types[c->problem].status : c->status;
}

static void
send_body(struct rest_call *c, const char *type, struct buffer *body)
{
    if (c->revision != 0)
        rest_header(c, "T4-Revision", "%" PRId64, c->revision);
    if (c->problem == PROBLEM_UNAUTHENTICATED) /* Basic would open a browser's dialog */
        rest_header(c, "WWW-Authenticate", "Bearer realm=\"t4\"");
    if (c->problem == PROBLEM_SCRIPT_REFUSED && rest_has(c->out, "retry_after"))
        rest_header(c, "Retry-After", "%" PRId64, rest_int(c->out, "retry_after"));
    else if (problem_types[c->problem].retryable)
        rest_header(c, "Retry-After", "1");
    c->is_answered = true;
    http_respond(c->http, status_of(c), type, body);
}

void
rest_set_whole(struct rest_call *c, struct buffer *json)
{
    json_decref(c->out);
    c->out = rest_string(buffer_slice(json));
    buffer_free(json);
}

void
rest_send(struct rest_call *c, struct t4_slice bytes)
{
    struct buffer body = {0};

    buffer_append_slice(&body, bytes);
    send_body(c, c->route->media, &body);
}

/* Changes only the white space, so that numbers keep their digits. */
static void
append_indented(struct buffer *out, struct t4_slice json)
{
    bool in_string = false, is_escaped = false;
    uint8_t last = 0;
    int depth = 0;

    for (size_t i = 0; i < json.len; i++) {
        uint8_t byte = json.data[i];
        bool has_opened = last == '{' || last == '[', closes = byte == '}' || byte == ']';

        if (in_string) {
            in_string = is_escaped || byte != '"';
            is_escaped = !is_escaped && byte == '\\';
        } else if (byte <= ' ') {
            continue;
        } else {
            depth += has_opened - closes;
            if (last == ',' || has_opened != closes)
                buffer_printf(out, "\n%*s", 2 * depth, "");
            else if (last == ':')
                buffer_append_u8(out, ' ');
            in_string = byte == '"';
            last = byte;
        }
        buffer_append_u8(out, byte);
    }
}

/* Decoded values are the users' own JSON, whose depth needs a bound. */
static void
indent(const struct rest_call *c, struct buffer *body)
{
    struct buffer indented = {0};

    if (c->view.decodes) {
        decoded_append_indented(&indented, buffer_slice(body));
        indented.len--; /* its line end */
    } else {
        append_indented(&indented, buffer_slice(body));
    }
    buffer_free(body);
    *body = indented;
}

static void
send_json(struct rest_call *c, const char *type, const struct rest_field *fields)
{
    struct buffer body = rest_render(fields, c->out, &c->items);

    if (rest_bool(c->in, "pretty"))
        indent(c, &body);
    buffer_append_u8(&body, '\n');
    send_body(c, type, &body);
}

static void
respond(struct rest_call *c)
{
    if (c->problem != PROBLEM_NONE)
        send_json(c, MEDIA_PROBLEM, rest_problem_fields);
    else if (c->status == 204 || c->status == 304)
        send_body(c, NULL, NULL);
    else
        send_json(c, MEDIA_JSON,
                  c->status == 202 ? operation_fields : c->route->response);
}

/* The trace gets the route's pattern, because the URL contains keys. */
static void
end_trace(const struct rest_call *c, struct trace *t)
{
    if (c->route != NULL) {
        t->method = c->route->method;
        t->route_root = REST_ROOT;
        t->route = c->route->path;
    }
    if (c->problem != PROBLEM_NONE)
        t->error = problem_types[c->problem].name;
    trace_end(t, status_of(c));
}

void
rest_defer(struct rest_call *c)
{
    c->deferrals++;
}

void
rest_finish(struct rest_call *c)
{
    if (c->deferrals-- > 0)
        return;
    trace_step(c->caller.trace, TRACE_RESPOND);
    if (!c->is_answered)
        respond(c);
    if (c->caller.trace != NULL)
        end_trace(c, c->caller.trace);
    rest_call_free(c);
}

/* --- requests ----------------------------------------------------------------------- */

static void
read_origin(struct rest_call *c)
{
    const char *via = http_header(c->http, "T4-Via");
    const char *id = http_header(c->http, "X-Request-Id");

    /* A client must not pass for the server, a script or a trigger. */
    c->origin.via = VIA_API;
    if (via != NULL && strcmp(via, "console") == 0)
        c->origin.via = VIA_CONSOLE;
    else if (via != NULL && strcmp(via, "command") == 0)
        c->origin.via = VIA_COMMAND;
    if (id != NULL && id[0] != '\0') {
        c->origin.request_id = slice_of(id, strnlen(id, ORIGIN_FIELD_MAX));
        rest_header(c, "X-Request-Id", "%.*s", SLICE_ARGS(c->origin.request_id));
    }
}

static void
begin_trace(struct rest_call *c)
{
    struct tracer *tracer = service_limits(c->service)->tracer;
    const char *parent;

    if (tracer == NULL)
        return;
    parent = http_header(c->http, "traceparent");
    c->caller.trace =
        trace_begin(tracer, slice_str(parent != NULL ? parent : ""), TRACE_REST, NULL);
}

static void
fail_for_role(struct rest_call *c)
{
    struct buffer others = {0};

    for (uint32_t role = 1; role <= ROLE_LAST; role <<= 1)
        if (c->route->roles & role)
            buffer_printf(&others, " or %s", predefined_role_name(role));
    rest_fail(c, PROBLEM_DENIED, "this request needs the role root%.*s", (int)others.len,
              others.len > 0 ? (const char *)others.data : "");
    buffer_free(&others);
}

bool
rest_may_read(const struct rest_call *c, struct t4_slice key, struct t4_slice end)
{
    struct auth_permission wanted = {PERMISSION_READ, key.len > 0 ? key : slice_of("", 1),
                                     end};
    struct service_verdict verdict;

    return c->is_admin ||
           (c->identity.user != NULL &&
            service_would_permit(c->service, c->identity.accounts, c->identity.user,
                                 &wanted, &verdict) == ETCD_OK &&
            verdict.allowed);
}

static bool
admit(struct rest_call *c)
{
    struct service_request r = {
        .op = SERVICE_REST,
        .rest = {.action = c->route->id,
                 .needs_admin = c->route->access == REST_ADMIN,
                 .roles = c->route->roles,
                 .writes = c->route->audited || operation_is_wanted(c),
                 .is_exempt = c->route->is_exempt,
                 .identity = &c->identity}};

    if (c->route->access == REST_PUBLIC)
        return true;
    if (!rest_submit(c, &r)) {
        if (c->error == ETCD_PERMISSION_DENIED || c->error == ETCD_USER_NOT_FOUND)
            fail_for_role(c);
        return false;
    }
    c->origin.user = r.node.origin.user;
    c->is_admin = c->identity.is_admin;
    return true;
}

static bool
is_in_scope(struct rest_call *c)
{
    return c->route->scope != REST_SERVER_ONLY || c->use.database == NULL ||
           rest_fail(c, PROBLEM_DENIED,
                     "this request is for the server's administrator; send it without "
                     "choosing a database or branch");
}

/* A background operation is a copy of the call, and needs no client. */
static bool
has_gone(struct caller *caller)
{
    return http_client_has_gone(container_of(caller, struct rest_call, caller)->http);
}

static void
serve(struct http_request *r)
{
    struct rest_call *c = call_new(r->mount_arg, &r->use, &r->caller);
    json_t *params = json_object();

    c->http = r;
    c->caller.has_gone = has_gone;
    c->in = json_object();
    begin_trace(c);
    read_origin(c);
    if (route_find(c, params) && admit(c) && is_in_scope(c) &&
        arguments_read(c, params)) {
        c->status = route_status(c->route);
        if (operation_is_wanted(c))
            operation_start(c);
        else
            c->route->handle(c);
    }
    json_decref(params);
    rest_finish(c);
}

static void
handle(struct http_request *r)
{
    struct t4_slice path = r->path, action = slice_str(":keepalive");

    if (slice_has_prefix(path, slice_str(REST_ROOT "/leases/")) &&
        r->body.len < KEEPALIVE_BODY_BYTES &&
        slice_equal(slice_of(path.data + path.len - action.len, action.len), action))
        http_run_express(r, serve);
    else
        http_run_blocking(r, serve);
}

/* Without a route, the answer is an error that names the path. */
static bool
is_for_server(const struct http_request *r)
{
    const char *pattern;
    const struct rest_route *route = route_of(r, &pattern);

    return route == NULL || route->scope != REST_DATABASE;
}

static enum rest_problem
problem_of_refusal(const struct http_request *r, unsigned status)
{
    switch (status) {
    case 401: return PROBLEM_UNAUTHENTICATED;
    case 403: return r->use.error != ETCD_OK ? PROBLEM_DENIED : PROBLEM_FOREIGN;
    case 404: return PROBLEM_NO_DATABASE;
    case 413: return PROBLEM_TOO_LARGE;
    case 421: return PROBLEM_MISDIRECTED;
    case 429: return PROBLEM_BUSY;
    default: return status < 500 ? PROBLEM_INVALID : PROBLEM_UNAVAILABLE;
    }
}

static void
refuse(struct http_request *r, unsigned status, const char *message)
{
    struct rest_call c = {.http = r, .out = json_object()};

    if (r->use.error == ETCD_FAILURE)
        message = failure_plain(message);
    rest_fail(&c, problem_of_refusal(r, status), "%s", message);
    send_json(&c, MEDIA_PROBLEM, rest_problem_fields);
    json_decref(c.out);
}

static void
mount(struct rest *rest, const char *prefix, size_t max_body)
{
    http_mount(rest->options.http, &(struct http_mount){.prefix = prefix,
                                                        .max_body = max_body,
                                                        .handle = handle,
                                                        .refuse = refuse,
                                                        .is_for_server = is_for_server,
                                                        .arg = rest});
}

struct rest *
rest_start(const struct rest_options *o)
{
    struct rest *rest = mem_zalloc(sizeof *rest);
    struct service *own = fleet_own_service(o->fleet);
    /* Base64 and JSON's escapes make a body larger than the request that it encodes. */
    size_t max_body =
        2 * (size_t)service_limits(own)->set.max_bytes + BODY_OVERHEAD_BYTES;

    json_object_seed(0); /* before two threads race to do it */
    rest->options = *o;
    mutex_init(&rest->lock);
    usage_set_limit(usage_server(node_usage(service_node(own))), USAGE_REST_HISTORY,
                    TRAVELLING_MAX);
    rest->watch_thread = workers_new("t4-rest-watch", 1);
    rest->operations = operations_new();
    mount(rest, REST_ROOT REST_APPLY_PATH, CONTENT_TEXT_MAX); /* the first match wins */
    mount(rest, REST_ROOT, max_body);
    return rest;
}

void
rest_free(struct rest *rest)
{
    if (rest == NULL)
        return;
    workers_free(rest->watch_thread);
    operations_free(rest->operations);
    mutex_destroy(&rest->lock);
    mem_free(rest);
}
