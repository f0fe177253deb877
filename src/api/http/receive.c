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
    usage_hold(&x->held_body, NULL, USAGE_HTTP_REQUEST_MEMORY, 0);
    buffer_free(&x->body);
}

static void
drop_body(struct exchange *x, unsigned refusal)
{
    exchange_free_body(x);
    x->refusal = refusal;
    http_enter_phase(x->connection, PHASE_READING, READ_TICKS);
}

/* The slowest upload of the largest account, unless even that is within its share. */
static struct exchange *
find_surplus(struct http_loop *l)
{
    struct exchange *loser = NULL;
    uint64_t most = 0;

    for (struct http_connection *c = TAILQ_FIRST(&l->in_phase[PHASE_UPLOADING]);
         c != NULL; c = TAILQ_NEXT(c, link)) {
        const struct usage_account *a = c->exchange->held_body.account;

        if (usage_held(a, USAGE_HTTP_REQUEST_MEMORY) > most &&
            !usage_has_room(a, USAGE_HTTP_REQUEST_MEMORY, 0)) {
            loser = c->exchange;
            most = usage_held(a, USAGE_HTTP_REQUEST_MEMORY);
        }
    }
    return loser;
}

/* libmicrohttpd cannot respond in the middle of a body, so a refused one is discarded. */
void
exchange_add_body(struct exchange *x, struct t4_slice bytes)
{
    struct http_loop *l = x->loop;
    struct http_connection *c = x->connection;
    struct exchange *loser;
    size_t before = x->body.len, charge = charge_for(before + bytes.len);

    if (x->refusal != 0)
        return;
    if (bytes.len > x->mount.max_body - before) {
        drop_body(x, MHD_HTTP_CONTENT_TOO_LARGE);
        return;
    }
    buffer_append_slice(&x->body, bytes);
    if (charge == charge_for(before))
        return;
    usage_hold(&x->held_body, http_account_of(l, c->peer), USAGE_HTTP_REQUEST_MEMORY,
               charge);
    http_enter_phase(c, PHASE_UPLOADING, READ_TICKS);
    /* A single body may exceed the limit. */
    while (x->refusal == 0 &&
           usage_held(l->clients, USAGE_HTTP_REQUEST_MEMORY) - charge >
               l->options.body_bytes &&
           (loser = find_surplus(l)) != NULL) {
        usage_refuse(loser->held_body.account, USAGE_HTTP_REQUEST_MEMORY, false);
        drop_body(loser, MHD_HTTP_TOO_MANY_REQUESTS);
    }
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

/* Returns false after responding. */
static bool
check_headers(struct exchange *x, bool well_formed)
{
    struct http_request *r = &x->request;
    const char *length = http_header(r, "content-length");
    const char *coding = http_header(r, "transfer-encoding");

    if (!find_mount(x))
        exchange_refuse_stopping(x);
    else if (!like_etcd_admits(x) || (x->is_mounted && !guard_admits(x)))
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

bool
exchange_accept(struct exchange *x, const char *method, struct t4_slice headers)
{
    x->is_dispatched = !check_headers(x, exchange_parse(x, method, headers));
    return !x->is_dispatched;
}

void
exchange_dispatch(struct exchange *x)
{
    struct http_request *r = &x->request;

    x->is_dispatched = true;
    /* The rest of an API's path may be a key. */
    LOG_DEBUG("HTTP request", "path", x->is_mounted ? x->mount.prefix : r->raw_path,
              "client", r->caller.peer->host, "certificate", r->caller.peer->common_name,
              NULL);
    if (x->body.len > 0)
        r->body = buffer_slice(&x->body);
    if (x->refusal != 0)
        refuse_body(x, x->refusal);
    else
        exchange_enter(x);
}

void
exchange_handle(struct exchange *x)
{
    struct http_request *r = &x->request;

    if (!x->is_mounted || r->service == NULL ||
        (like_etcd_admits_caller(x) && !access_log_in(r->service, x, x->mount.handle)))
        x->mount.handle(r);
}

/* --- lifetime ----------------------------------------------------------------------- */

struct exchange *
exchange_begin(struct http_connection *c, const char *target)
{
    struct exchange *x = mem_zalloc(sizeof *x);

    x->loop = c->loop;
    x->loop->n_exchanges++;
    x->connection = c;
    x->target = mem_strdup(target);
    x->request.caller.peer = peer_ref(c->peer);
    x->request.body = slice_str("");
    x->client_has_gone = c->hung_up;
    c->exchange = x;
    http_enter_phase(c, PHASE_READING, READ_TICKS);
    return x;
}

void
exchange_complete(struct exchange *x)
{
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
    exchange_free_body(x);
    usage_hold(&x->held_stream, NULL, USAGE_HTTP_STREAMS, 0);
    caller_release(&r->caller);
    peer_unref((struct peer *)(uintptr_t)r->caller.peer);
    fleet_leave(&r->use);
    mem_free(r->use.failure);
    l->n_exchanges--;
    mutex_lock(&l->lock);
    if (x->is_mounted && --l->n_mounted == 0)
        condition_broadcast(&l->progress);
    mutex_unlock(&l->lock);
    buffer_free(&x->headers);
    buffer_free(&x->token);
    mem_free(x->fields);
    mem_free(x->target);
    mem_free(x);
}
