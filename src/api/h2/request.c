/*
 * request.c - checks a request's headers, and keeps its metadata and deadline.
 *
 * An invalid request gets a status once its headers end, with grpc-go's code and text where
 * grpc-go has one.  Like grpc-go, t4 does not insist on "te: trailers", which some proxies
 * remove.
 *
 * A request goes to web.c unless it has gRPC's content type or is a POST to a known method.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdckdint.h>
#include <stdio.h>
#include <string.h>

#include <grpc/slice.h>
#include <grpc/support/alloc.h>

#include "api/h2/h2_int.h"
#include "base/units.h"

#define PATH_KEPT 300u       /* bytes of an unknown path */
#define AUTHORITY_KEPT 300u  /* more than any host name and port */
#define TIMEOUT_DIGITS 8u    /* gRPC's limit */
#define TIMEOUT_MIN_NS 1000u /* no call can finish sooner */
#define CLOCK_SLACK_MS 20u   /* loop.now is coarse, and a deadline must not fire early */
#define HEADER_BYTES_FREE 1024u /* metadata beyond this counts as request memory */
#define VALUE_KEPT 100          /* bytes of an invalid value that the error quotes */
#define METADATA_USUAL 3u /* etcd's client sends its version, a token and hasleader */
enum { HTTP_BAD_REQUEST = 400, HTTP_METHOD = 405, HTTP_TYPE = 415 };

static bool
is(const uint8_t *bytes, size_t n, const char *text)
{
    return strlen(text) == n && memcmp(bytes, text, n) == 0;
}

/* The first refusal wins.  Proxies and browsers read `http`, gRPC clients `status`. */
static void
refuse(struct grpc_call *c, uint16_t http, grpc_status_code status, const char *text)
{
    if (c->refusal != 0)
        return;
    c->refusal = (uint8_t)status;
    c->refusal_text = text;
    c->http_status = http;
}

/* Appends the quoted value to the text. */
static void
refuse_value(struct grpc_call *c, uint16_t http, grpc_status_code status,
             const char *text, const uint8_t *value, size_t n)
{
    char whole[VALUE_KEPT + 100];
    int length = snprintf(whole, sizeof whole, "%s \"%.*s\"", text,
                          (int)(n < VALUE_KEPT ? n : VALUE_KEPT), (const char *)value);

    refuse(c, http, status,
           call_keep_text(c, (const uint8_t *)whole, (size_t)length + 1));
}

/* From this header on, web.c gets them all. */
static void
suspect_web(struct grpc_call *c, const char *name, const uint8_t *value, size_t n)
{
    if (c->loop->server->web.begin == NULL)
        return;
    web_open(c);
    web_header(c, slice_str(name), slice_of(value, n));
}

static void
take_path(struct grpc_call *c, const uint8_t *path, size_t n)
{
    const struct grpc_server *s = c->loop->server;

    for (c->route = 0; c->route < s->n_routes; c->route++) /* Range and Put come first */
        if (s->routes[c->route].length == n &&
            memcmp(s->routes[c->route].path, path, n) == 0)
            break;
    if (c->route == s->n_routes)
        suspect_web(c, ":path", path, n);
    if (c->route < s->n_routes) {
        c->n_text = (uint32_t)c->host.len; /* drops an authority that is not needed */
        return;
    }
    c->n_text = 0;
    c->host.len = 0;
    c->route = ROUTES_MAX;
    c->n_path = (uint32_t)(n < PATH_KEPT ? n : PATH_KEPT);
    call_keep_text(c, path, c->n_path); /* lands at the start of header_text */
}

/* web_open() needs one that precedes the path, and finds it at the start of header_text. */
static void
take_authority(struct grpc_call *c, const uint8_t *value, size_t n)
{
    if (c->loop->server->options.keeps_host) {
        n = n < AUTHORITY_KEPT ? n : AUTHORITY_KEPT;
        c->host = slice_of(call_keep_text(c, value, n), n);
    } else if (!c->has_path && n <= AUTHORITY_KEPT) {
        call_keep_text(c, value, n);
    }
}

/* Pseudo-headers must come first, and only once each. */
static void
take_pseudo(struct grpc_call *c, const uint8_t *name, size_t n_name, const uint8_t *value,
            size_t n_value)
{
    bool *seen = is(name, n_name, ":path")        ? &c->has_path
                 : is(name, n_name, ":method")    ? &c->has_method
                 : is(name, n_name, ":scheme")    ? &c->has_scheme
                 : is(name, n_name, ":authority") ? &c->has_authority
                                                  : NULL;

    if (seen == NULL || *seen || c->has_regular) {
        refuse(c, HTTP_BAD_REQUEST, GRPC_STATUS_INTERNAL,
               "malformed request: unknown, repeated or misplaced pseudo-header");
        return;
    }
    if (seen == &c->has_path) {
        take_path(c, value, n_value);
    } else if (seen == &c->has_authority) {
        take_authority(c, value, n_value);
    } else if (seen == &c->has_method && !is(value, n_value, "POST")) {
        if (!c->has_path)
            suspect_web(c, ":method", value, n_value);
        refuse_value(c, HTTP_METHOD, GRPC_STATUS_INTERNAL,
                     "the :method of a gRPC request must be POST, not", value, n_value);
    }
    *seen = true;
}

/* "application/grpc", maybe with "+proto" or parameters. */
bool
request_is_grpc(const uint8_t *type, size_t n)
{
    static const char wanted[] = "application/grpc";
    const size_t length = sizeof wanted - 1;

    return n >= length && memcmp(type, wanted, length) == 0 &&
           (n == length || type[length] == '+' || type[length] == ';');
}

static void
take_type(struct grpc_call *c, const uint8_t *value, size_t n)
{
    c->has_type = true;
    if (!request_is_grpc(value, n))
        refuse_value(c, HTTP_TYPE, GRPC_STATUS_INVALID_ARGUMENT,
                     "invalid gRPC request content-type", value, n);
}

static void
take_encoding(struct grpc_call *c, const uint8_t *value, size_t n)
{
    c->compressed = is(value, n, "gzip") || is(value, n, "deflate");
    if (!c->compressed && !is(value, n, "identity"))
        refuse_value(c, 0, GRPC_STATUS_UNIMPLEMENTED,
                     "grpc: Decompressor is not installed for grpc-encoding", value, n);
}

/* Parses up to 8 digits and a unit. */
static bool
read_timeout(const uint8_t *value, size_t n, uint64_t *ns)
{
    static const struct {
        uint8_t unit;
        uint64_t ns;
    } units[] = {{'n', 1},
                 {'u', 1000},
                 {'m', 1000000},
                 {'S', 1000000000},
                 {'M', 60 * 1000000000ull},
                 {'H', 3600 * 1000000000ull}};
    uint64_t amount = 0;
    size_t i;

    for (i = 0; i < n && i < TIMEOUT_DIGITS && value[i] >= '0' && value[i] <= '9'; i++)
        amount = 10 * amount + (uint64_t)(value[i] - '0');
    if (i == 0 || i + 1 != n)
        return false;
    for (size_t u = 0; u < sizeof units / sizeof units[0]; u++) {
        if (value[i] != units[u].unit)
            continue;
        if (ckd_mul(ns, amount, units[u].ns))
            *ns = UINT64_MAX;
        return true;
    }
    return false;
}

/* A call that has already expired never reaches its handler. */
static void
take_timeout(struct grpc_call *c, const uint8_t *value, size_t n)
{
    struct loop *l = c->loop;
    uint64_t ns;

    if (!read_timeout(value, n, &ns)) {
        refuse_value(c, HTTP_BAD_REQUEST, GRPC_STATUS_INTERNAL,
                     "malformed grpc-timeout:", value, n);
        return;
    }
    if (ns < TIMEOUT_MIN_NS)
        refuse(c, 0, GRPC_STATUS_DEADLINE_EXCEEDED, "context deadline exceeded");
    c->deadline = l->now + CLOCK_SLACK_MS + ns / MILLISECOND;
    timers_schedule(c->connection, c->deadline);
}

static void
take_metadata(struct grpc_call *c, const uint8_t *name, size_t n_name,
              const uint8_t *value, size_t n_value)
{
    grpc_metadata_array *a = &c->metadata;
    grpc_metadata *m;

    if (c->header_bytes > HEADER_BYTES_FREE) {
        size_t cost = n_name + n_value + 2 * sizeof *m;

        if (!budget_reserve(c->connection, cost)) {
            c->trailers.limit = usage_pools[USAGE_REQUEST_MEMORY].name;
            refuse(c, 0, GRPC_STATUS_RESOURCE_EXHAUSTED, TOO_MANY_REQUESTS);
            return;
        }
        c->header_reserved += (uint32_t)cost;
    }
    if (a->capacity == 0) {
        a->capacity = METADATA_USUAL;
        a->metadata = allocator_take(c->loop, a->capacity * sizeof *m);
    } else if (a->count == a->capacity) {
        a->capacity *= 2;
        a->metadata = gpr_realloc(a->metadata, a->capacity * sizeof *m);
    }
    m = &a->metadata[a->count++];
    m->key = grpc_slice_from_static_buffer(call_keep_text(c, name, n_name), n_name);
    m->value = grpc_slice_from_static_buffer(call_keep_text(c, value, n_value), n_value);
}

void
request_header(struct grpc_call *c, const uint8_t *name, size_t n_name,
               const uint8_t *value, size_t n_value)
{
    if (c->web != NULL)
        web_header(c, slice_of(name, n_name), slice_of(value, n_value));
    if (c->refusal != 0)
        return;
    c->header_bytes += (uint32_t)(n_name + n_value) + 32; /* as RFC 9113 counts */
    if (c->header_bytes > HEADER_BYTES_MAX) {
        refuse(c, 0, GRPC_STATUS_RESOURCE_EXHAUSTED,
               "received metadata size exceeds the limit of 64 KiB");
        return;
    }
    if (n_name > 0 && name[0] == ':') {
        take_pseudo(c, name, n_name, value, n_value);
        return;
    }
    c->has_regular = true;
    if (is(name, n_name, "content-type"))
        take_type(c, value, n_value);
    else if (is(name, n_name, "grpc-encoding"))
        take_encoding(c, value, n_value);
    else if (is(name, n_name, "grpc-timeout"))
        take_timeout(c, value, n_value);
    else if (c->web == NULL && !is(name, n_name, "te") &&
             !is(name, n_name, "user-agent") && !is(name, n_name, "grpc-accept-encoding"))
        take_metadata(c, name, n_name, value, n_value);
}

void
request_complete(struct grpc_call *c)
{
    if (c->web != NULL && web_begin(c))
        return;
    if (!c->has_path || !c->has_method)
        refuse(c, HTTP_BAD_REQUEST, GRPC_STATUS_INTERNAL,
               "malformed request: :path or :method is missing");
    if (!c->has_type)
        refuse(c, HTTP_TYPE, GRPC_STATUS_INVALID_ARGUMENT,
               "invalid gRPC request content-type \"\"");
    if (c->refusal == 0 && c->route != ROUTES_MAX &&
        c->loop->server->routes[c->route].is_write && !call_queue_write(c))
        refuse(c, 0, GRPC_STATUS_RESOURCE_EXHAUSTED,
               c->loop->server->options.overload_text);
    if (c->refusal != 0)
        answer_refusal(c, c->refusal, c->refusal_text);
    else
        c->unary = c->route != ROUTES_MAX && c->loop->server->routes[c->route].unary;
}

void
request_free_metadata(grpc_metadata_array *a)
{
    if (a->metadata != NULL)
        allocator_give(loop_here, a->metadata);
}
