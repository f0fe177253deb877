/*
 * receive.c - takes a request from its first line to its handler.  On the loop's thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <stdlib.h>

#include "api/http/http_int.h"
#include "base/log.h"

/* --- the body ----------------------------------------------------------------------- */

/* Small bodies count as part of their connection. */
static size_t
charge_for(size_t bytes)
{
    return bytes - bytes % HTTP_SMALL_BYTES;
}

void
exchange_free_body(struct exchange *x)
{
    x->loop->body_bytes -= charge_for(x->body.len);
    buffer_free(&x->body);
}

static void
drop_body(struct exchange *x, unsigned refusal)
{
    exchange_free_body(x);
    x->refusal = refusal;
    http_enter_phase(x->connection, PHASE_READING, READ_TICKS);
}

/* The library cannot respond in the middle of a body, so a refused one is discarded. */
static void
add_to_body(struct exchange *x, const char *data, size_t n)
{
    struct http_loop *l = x->loop;
    struct http_connection *c = x->connection;
    size_t before = x->body.len, charge = charge_for(before + n);

    if (x->refusal != 0)
        return;
    if (n > x->mount.max_body - before) {
        drop_body(x, MHD_HTTP_CONTENT_TOO_LARGE);
        return;
    }
    buffer_append(&x->body, data, n);
    if (charge == charge_for(before))
        return;
    l->body_bytes += charge - charge_for(before);
    http_enter_phase(c, PHASE_UPLOADING, READ_TICKS);
    /* The slowest uploads give way.  A single body may exceed the limit. */
    while (x->refusal == 0 && l->body_bytes - charge > l->options.body_bytes)
        drop_body(TAILQ_FIRST(&l->in_phase[PHASE_UPLOADING])->exchange,
                  MHD_HTTP_TOO_MANY_REQUESTS);
}

static void
refuse_body(struct exchange *x, unsigned status)
{
    char text[80] = "the server is receiving too many large requests; try again";

    if (status == MHD_HTTP_CONTENT_TOO_LARGE)
        snprintf(text, sizeof text, "the request body is larger than %zu bytes",
                 x->mount.max_body);
    exchange_refuse(x, status, text);
}

/* --- the headers -------------------------------------------------------------------- */

static bool
matches(const char *path, const char *prefix)
{
    size_t n = strlen(prefix);

    return strncmp(path, prefix, n) == 0 &&
           (path[n] == '\0' || (n > 1 && path[n] == '/'));
}

/* Returns false if the mount takes no requests now. */
static bool
find_mount(struct exchange *x)
{
    struct http_loop *l = x->loop;
    const struct http_mount *m = l->mounts;
    bool serves;

    mutex_lock(&l->lock);
    while (m->prefix != NULL && !matches(x->request.raw_path, m->prefix))
        m++;
    x->mount = m->prefix != NULL ? *m : l->pages;
    x->is_mounted = m->handle != NULL;
    l->n_mounted += x->is_mounted;
    serves = m->prefix == NULL || (x->is_mounted && l->mode == MODE_SERVING);
    x->request.service = l->service;
    mutex_unlock(&l->lock);
    x->request.mount_arg = x->mount.arg;
    return serves;
}

/* Returns false after responding.  The library then closes the connection. */
static bool
accept_headers(struct exchange *x, const char *method)
{
    struct http_request *r = &x->request;
    bool well_formed = exchange_parse(x, method);
    const char *length = http_header(r, "content-length");
    const char *coding = http_header(r, "transfer-encoding");

    if (!find_mount(x))
        exchange_refuse_stopping(x);
    else if (x->is_mounted && !guard_admits(x))
        return false;
    else if (x->is_mounted && !well_formed)
        exchange_refuse(x, MHD_HTTP_BAD_REQUEST,
                        "the URL has a malformed escape; write a percent sign as %25");
    else if (coding != NULL && (length != NULL || strcasecmp(coding, "chunked") != 0))
        exchange_refuse(x, MHD_HTTP_BAD_REQUEST,
                        "send either Content-Length or Transfer-Encoding: chunked");
    else if (length != NULL ? strtoull(length, NULL, 10) > x->mount.max_body
                            : coding != NULL && x->mount.max_body == 0)
        refuse_body(x, MHD_HTTP_CONTENT_TOO_LARGE);
    else
        return true;
    return false;
}

static void
dispatch(struct exchange *x)
{
    struct http_request *r = &x->request;

    /* The rest of an API's path may be a key. */
    LOG_DEBUG("HTTP request", "path", x->is_mounted ? x->mount.prefix : r->raw_path,
              "client", r->caller.peer->host, "certificate", r->caller.peer->common_name,
              NULL);
    if (x->body.len > 0)
        r->body = buffer_slice(&x->body);
    if (x->refusal != 0)
        refuse_body(x, x->refusal);
    else if (!x->is_mounted || !access_log_in(r->service, x, x->mount.handle))
        x->mount.handle(r);
}

/* --- the library's callbacks -------------------------------------------------------- */

/* Only this callback sees the target before the library decodes it. */
void *
exchange_begin(void *loop, const char *target, struct MHD_Connection *library)
{
    struct http_connection *c =
        MHD_get_connection_info(library, MHD_CONNECTION_INFO_SOCKET_CONTEXT)
            ->socket_context;
    struct exchange *x = mem_zalloc(sizeof *x);

    x->loop = loop;
    x->loop->n_exchanges++;
    x->connection = c;
    x->target = mem_strdup(target != NULL ? target : "");
    x->request.caller.peer = peer_ref(c->peer);
    x->request.body = slice_str("");
    x->client_has_gone = c->hung_up;
    c->exchange = x;
    http_enter_phase(c, PHASE_READING, READ_TICKS);
    return x;
}

/* Runs after the headers, for each piece of the body, and then until there is a response. */
enum MHD_Result
exchange_continue(void *loop, struct MHD_Connection *library, const char *url,
                  const char *method, const char *version, const char *data, size_t *n,
                  void **exchange)
{
    struct exchange *x = *exchange;

    (void)loop;
    (void)library;
    (void)url;
    (void)version;
    if (x == NULL || x->connection->phase == PHASE_CUT)
        return MHD_NO;
    if (x->fields == NULL) {
        if (accept_headers(x, method))
            return MHD_YES;
        x->connection->lingers = true;
    } else if (*n > 0) {
        add_to_body(x, data, *n);
        *n = 0;
        return MHD_YES;
    } else if (!x->is_dispatched) {
        dispatch(x);
    }
    x->is_dispatched = true;
    return exchange_send(x);
}

void
exchange_completed(void *loop, struct MHD_Connection *library, void **exchange,
                   enum MHD_RequestTerminationCode why)
{
    struct exchange *x = *exchange;

    (void)loop;
    (void)library;
    (void)why;
    if (x == NULL)
        return;
    *exchange = NULL;
    http_enter_phase(x->connection, PHASE_READING,
                     x->is_mounted ? IDLE_TICKS : READ_TICKS);
    x->connection->exchange = NULL;
    x->connection = NULL;
    http_abort(&x->request); /* drops any further output */
}

void
exchange_free(struct exchange *x)
{
    struct http_loop *l = x->loop;
    struct http_request *r = &x->request;

    if (r->release != NULL)
        r->release(r);
    caller_release(&r->caller);
    peer_unref((struct peer *)(uintptr_t)r->caller.peer);
    exchange_free_body(x);
    l->n_exchanges--;
    mutex_lock(&l->lock);
    if (x->events != NULL) {
        l->n_subscribed--;
        --*x->host_streams;
    }
    if (x->is_mounted && --l->n_mounted == 0)
        condition_broadcast(&l->progress);
    mutex_unlock(&l->lock);
    buffer_free(&x->headers);
    buffer_free(&x->token);
    mem_free(x->fields);
    mem_free(x->target);
    mem_free(x);
}
