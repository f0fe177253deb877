/*
 * http2.c - the transport for HTTP/2.  Each stream that api/h2 passes on is a connection.
 *
 * api/h2 calls in on its own threads.  They only move bytes under the lock, and list the
 * stream.  The loop's thread then brings it up to date in advance().
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <time.h>

#include "api/h2/web.h"
#include "api/http/http_int.h"

#define ADVANCES 1024       /* per turn */
#define SPARE_STREAMS 1024u /* beyond the limit: new ones, and those that they replace */

struct http2_stream {
    struct http_connection common;
    char *method, *target; /* until it starts */
    struct buffer headers; /* likewise */
    bool has_responded;

    TAILQ_ENTRY(http2_stream) link; /* [lock] */
    struct h2_stream *h2;           /* [lock] NULL once api/h2 is done */
    struct buffer input;            /* [lock] */
    bool has_started, is_listed;    /* [lock] */
    bool is_complete;               /* [lock] `input` has the end of the body */
    bool has_progressed;            /* [lock] api/h2 has taken output */
    bool is_starved;                /* [lock] api/h2 has found no output */
};

static struct http2_stream *
stream_of(struct http_connection *c)
{
    return container_of(c, struct http2_stream, common);
}

/* [lock] The loop sees it within a tick. */
static void
list_lazily(struct http2_stream *s)
{
    if (s->has_started && !s->is_listed) {
        TAILQ_INSERT_TAIL(&s->common.loop->streams, s, link);
        s->is_listed = true;
    }
}

/* [lock] */
static void
list_stream(struct http2_stream *s)
{
    list_lazily(s);
    http_loop_wake(s->common.loop);
}

/* --- on the loop's thread ----------------------------------------------------------- */

static void
schedule(struct http_connection *c)
{
    mutex_lock(&c->loop->lock);
    list_stream(stream_of(c));
    mutex_unlock(&c->loop->lock);
}

static void
start(struct http_connection *c, bool has_room)
{
    struct http2_stream *s = stream_of(c);
    bool is_wanted;

    mutex_lock(&c->loop->lock);
    s->has_started = true;
    is_wanted = s->h2 != NULL;
    list_stream(s);
    mutex_unlock(&c->loop->lock);
    if (has_room && is_wanted)
        exchange_accept(exchange_begin(c, s->target), s->method,
                        buffer_slice(&s->headers));
    else
        http_cut(c);
    mem_free(s->method);
    mem_free(s->target);
    buffer_free(&s->headers);
}

static void
forget(struct http2_stream *s)
{
    struct http_loop *l = s->common.loop;

    if (s->common.exchange != NULL)
        exchange_complete(s->common.exchange);
    http_forget(&s->common);
    mutex_lock(&l->lock);
    if (s->is_listed)
        TAILQ_REMOVE(&l->streams, s, link);
    l->n_streams--;
    mutex_unlock(&l->lock);
    buffer_free(&s->input);
    mem_free(s);
}

static void
append_date(struct buffer *headers)
{
    time_t now = time(NULL);
    struct tm parts;
    char text[40];

    if (gmtime_r(&now, &parts) != NULL &&
        strftime(text, sizeof text, "%a, %d %b %Y %H:%M:%S GMT", &parts) > 0)
        append_header(headers, "date", text);
}

/* [lock] */
static void
send_headers(struct http2_stream *s, struct exchange *x)
{
    bool has_content =
        x->status != MHD_HTTP_NO_CONTENT && x->status != MHD_HTTP_NOT_MODIFIED;
    struct buffer headers = {0};
    char number[24];

    snprintf(number, sizeof number, "%u", x->status);
    append_header(&headers, ":status", number);
    buffer_append_slice(&headers, buffer_slice(&x->headers));
    append_date(&headers);
    snprintf(number, sizeof number, "%zu", x->out.len);
    if (has_content && !x->is_stream)
        append_header(&headers, "content-length", number);
    h2_stream_respond(s->h2, &headers,
                      has_content && strcmp(x->request.method, "HEAD") != 0 &&
                          (x->is_stream || x->out.len > 0));
    s->has_responded = true;
}

static void
send_output(struct http2_stream *s, struct exchange *x)
{
    struct http_connection *c = &s->common;
    bool has_output, has_progressed;

    mutex_lock(&c->loop->lock);
    if (x->status != 0 && !s->has_responded && !x->is_broken && s->h2 != NULL)
        send_headers(s, x);
    has_output = x->out.len > 0 || x->is_ended;
    if (has_output && s->is_starved && s->h2 != NULL) {
        s->is_starved = false;
        h2_stream_resume(s->h2);
    }
    has_progressed = s->has_progressed;
    s->has_progressed = false;
    mutex_unlock(&c->loop->lock);
    if (has_output && (has_progressed || c->phase != PHASE_SENDING))
        http_enter_phase(c, PHASE_SENDING, SEND_TICKS);
    else if (!has_output && c->phase != PHASE_WAITING)
        http_enter_phase(c, PHASE_WAITING, PING_TICKS - 1);
}

/*
 * A request that its client has reset keeps its place until the handler responds.  Otherwise
 * a client could start any amount of work.
 */
static void
on_ended(struct http2_stream *s)
{
    struct http_connection *c = &s->common;
    bool is_running;

    mutex_lock(&c->loop->lock);
    is_running = c->phase == PHASE_WAITING && c->exchange->status == 0;
    mutex_unlock(&c->loop->lock);
    if (!is_running)
        forget(s);
    else if (!c->hung_up)
        http_hang_up(c);
}

/* Returns false if no stream is listed. */
static bool
advance(struct http_loop *l)
{
    struct http2_stream *s;
    struct exchange *x;
    struct buffer input;
    bool is_open, is_cut, is_complete;

    mutex_lock(&l->lock);
    s = TAILQ_FIRST(&l->streams);
    if (s == NULL) {
        mutex_unlock(&l->lock);
        return false;
    }
    TAILQ_REMOVE(&l->streams, s, link);
    s->is_listed = false;
    x = s->common.exchange;
    input = s->input;
    s->input = (struct buffer){0};
    is_open = s->h2 != NULL;
    is_cut = s->common.phase == PHASE_CUT;
    is_complete = s->is_complete;
    if (is_open && is_cut)
        h2_stream_reset(s->h2, x != NULL && x->is_dispatched);
    else if (is_open && input.len > 0)
        h2_stream_consume(s->h2, input.len);
    mutex_unlock(&l->lock);
    if (!is_open) {
        on_ended(s);
    } else if (!is_cut) {
        if (!x->is_dispatched && input.len > 0)
            exchange_add_body(x, buffer_slice(&input));
        if (!x->is_dispatched && is_complete)
            exchange_dispatch(x);
        if (x->is_dispatched)
            send_output(s, x);
    }
    buffer_free(&input);
    return true;
}

void
http2_run(struct http_loop *l)
{
    for (int i = 0; i < ADVANCES && advance(l); i++)
        ;
}

/* --- on the threads of api/h2 ------------------------------------------------------- */

static void *
on_begin(void *loop, struct h2_stream *h2, const struct h2_request *r)
{
    static const struct http_transport transport = {start, schedule, schedule};
    struct http_loop *l = loop;
    struct http2_stream *s = NULL;

    mutex_lock(&l->lock);
    if (l->n_streams < l->options.max_connections + SPARE_STREAMS) {
        l->n_streams++;
        s = mem_alloc(sizeof *s);
        *s = (struct http2_stream){.common = {.transport = &transport,
                                              .loop = l,
                                              .peer = peer_ref(r->peer),
                                              .door = HTTP_DOOR_BESIDE_GRPC},
                                   .method = mem_strdup(r->method),
                                   .target = mem_strdup(r->target),
                                   .h2 = h2};
        buffer_append_slice(&s->headers, r->headers);
        http_loop_add(&s->common);
    }
    mutex_unlock(&l->lock);
    return s;
}

static void
on_receive(void *state, struct t4_slice bytes, bool is_last)
{
    struct http2_stream *s = state;

    mutex_lock(&s->common.loop->lock);
    buffer_append_slice(&s->input, bytes);
    s->is_complete = is_last;
    list_stream(s);
    mutex_unlock(&s->common.loop->lock);
}

/* The connection keeps its exchange from the response's headers until on_end(). */
static size_t
on_read(void *state, uint8_t *to, size_t max, bool *is_last)
{
    struct http2_stream *s = state;
    struct exchange *x = s->common.exchange;
    struct t4_slice out;
    size_t n;

    mutex_lock(&x->loop->lock);
    out = exchange_output(x);
    n = out.len < max ? out.len : max;
    memcpy(to, out.data, n);
    exchange_sent(x, n);
    *is_last = n == out.len && x->is_ended && !x->is_broken;
    s->is_starved = n == 0;
    s->has_progressed |= n > 0;
    if (n < out.len)
        list_lazily(s);
    else if (n > 0 && !*is_last)
        list_stream(s);
    mutex_unlock(&x->loop->lock);
    return n;
}

static void
on_end(void *state)
{
    struct http2_stream *s = state;
    struct http_loop *l = s->common.loop;

    mutex_lock(&l->lock);
    s->h2 = NULL;
    list_stream(s);
    mutex_unlock(&l->lock);
}

void
http2_describe(struct http_loop *l, struct h2_web *out)
{
    *out = (struct h2_web){on_begin, on_receive, on_read, on_end, l};
}
