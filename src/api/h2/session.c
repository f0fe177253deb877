/*
 * session.c - nghttp2's options and callbacks.
 *
 * nghttp2 handles frames, header compression, flow control and stream states.  Its HTTP
 * checks are off, because they reject the URL that etcdctl 3.4 sends as :authority.
 * request.c checks the headers instead.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <string.h>

#include "api/h2/h2_int.h"
#include "base/log.h"

/* Calls that time out under load are resets too, so the limit is generous. */
#define RESETS_BURST 20000u
#define RESETS_PER_MS 2u
#define STRIKES_MAX 2 /* early pings that are tolerated */
/* Between pings without an open stream, unless permit_without_stream is set. */
#define IDLE_PING_MS (2u * 3600 * 1000)

/* --- replies to pings ---------------------------------------------------------- */

/*
 * Go's client estimates the bandwidth with a ping after each response, unless one is still
 * unanswered.  That would double the wake-ups and sends of a small request, so the reply
 * waits.  The client sizes its window by what arrives meanwhile.  Waiting for more than its
 * first window of 64 KiB therefore also makes its window updates rarer.
 */
static const uint8_t probe[8] = {2, 4, 16, 16, 9, 14, 7, 7};
#define PROBE_BYTES (128u << 10)
#define PROBE_MS 1000u
#define QUIET_PROBE_MS 30000u /* if the last probe has met few bytes too */

void
session_answer_probe(struct connection *k)
{
    if (k->probe_due == 0)
        return;
    k->is_quiet = k->probe_bytes < PROBE_BYTES;
    k->probe_due = k->probe_bytes = 0;
    nghttp2_submit_ping(k->session, NGHTTP2_FLAG_ACK, probe);
    connection_dirty(k);
}

static void
count_for_probe(struct connection *k, size_t bytes)
{
    k->probe_bytes += bytes;
    if (k->probe_bytes >= PROBE_BYTES)
        session_answer_probe(k);
}

/* False: the client has too many unread replies. */
static bool
answer_ping(struct connection *k, const uint8_t *data)
{
    uint64_t ms = k->is_quiet ? QUIET_PROBE_MS : PROBE_MS;

    if (k->probe_due != 0 || memcmp(data, probe, sizeof probe) != 0) {
        session_answer_probe(k);
        return nghttp2_submit_ping(k->session, NGHTTP2_FLAG_ACK, data) == 0;
    }
    /* Rounded, so that one run of the timers serves all connections. */
    k->probe_due = (k->loop->now / ms + 1) * ms;
    timers_schedule(k, k->probe_due);
    count_for_probe(k, 0);
    return true;
}

/* --- received frames ----------------------------------------------------------- */

/* Most frames belong to the newest call, which needs no lookup. */
static struct grpc_call *
call_of(const struct connection *k, int32_t id)
{
    if (k->calls != NULL && k->calls->id == id)
        return k->calls;
    return nghttp2_session_get_stream_user_data(k->session, id);
}

static int
on_begin_headers(nghttp2_session *session, const nghttp2_frame *frame, void *user)
{
    struct connection *k = user;
    int32_t id = frame->hd.stream_id;

    if (frame->headers.cat == NGHTTP2_HCAT_REQUEST && !k->refusing)
        nghttp2_session_set_stream_user_data(session, id, call_new(k, id));
    return 0;
}

static int
on_header(nghttp2_session *session, const nghttp2_frame *frame, const uint8_t *name,
          size_t n_name, const uint8_t *value, size_t n_value, uint8_t flags, void *user)
{
    struct grpc_call *c = call_of(user, frame->hd.stream_id);

    (void)session;
    (void)flags;
    if (c != NULL && frame->headers.cat == NGHTTP2_HCAT_REQUEST)
        request_header(c, name, n_name, value, n_value);
    return 0;
}

static int
on_data(nghttp2_session *session, uint8_t flags, int32_t id, const uint8_t *bytes,
        size_t n, void *user)
{
    struct grpc_call *c = call_of(user, id);

    (void)flags;
    if (c != NULL && c->web != NULL) {
        web_data(c, bytes, n);
        return 0;
    }
    nghttp2_session_consume_connection(session, n);
    if (c != NULL)
        message_data(c, bytes, n);
    return 0;
}

static void
expel(struct connection *k, enum metric reason, const char *text)
{
    if (k->closing)
        return;
    connection_blame(k, reason, text);
    goaway_final(k, NGHTTP2_ENHANCE_YOUR_CALM, text);
    connection_close(k);
}

/* As in grpc-go, a ping is a strike if it comes early and no response preceded it. */
static void
on_ping(struct connection *k, const uint8_t *data)
{
    const struct h2_options *o = &k->loop->server->options;
    uint64_t now = k->loop->now;
    uint64_t least =
        k->calls != NULL || o->permit_without_stream ? o->keepalive_min_ms : IDLE_PING_MS;
    bool is_early = k->ping_received != 0 && now < k->ping_received + least;

    if (!answer_ping(k, data) || (is_early && ++k->strikes > STRIKES_MAX))
        expel(k, METRIC_HTTP2_PINGS, "too_many_pings"); /* clients look for this text */
    k->ping_received = now;
}

/*
 * Limits how fast a client may abandon calls, which would let it start more work than
 * its stream limit allows.  Each reset pays with a slice of time, and the debt is capped.
 * Cancelling a watch or a keepalive stream after a response is routine, and free.
 */
static void
on_reset(struct connection *k, const struct grpc_call *c)
{
    uint64_t now = k->loop->now * RESETS_PER_MS;

    if (c->responded)
        return;
    k->resets_paid = (k->resets_paid > now ? k->resets_paid : now) + 1;
    if (k->resets_paid > now + RESETS_BURST)
        expel(k, METRIC_HTTP2_PROTOCOL, "too_many_resets");
}

static void
on_settings(struct connection *k, const nghttp2_settings *settings)
{
    if (!k->closing)
        k->expires = 0; /* the greeting is complete */
    for (size_t i = 0; i < settings->niv; i++)
        if (settings->iv[i].settings_id == NGHTTP2_SETTINGS_HEADER_TABLE_SIZE)
            k->owes_table_size = true;
}

static void
on_connection_frame(struct connection *k, const nghttp2_frame *frame)
{
    if (frame->hd.type == NGHTTP2_SETTINGS)
        on_settings(k, &frame->settings);
    if (frame->hd.type != NGHTTP2_PING)
        return;
    if (!(frame->hd.flags & NGHTTP2_FLAG_ACK))
        on_ping(k, frame->ping.opaque_data);
    else if (k->goaway_due != 0 && memcmp(frame->ping.opaque_data, GOAWAY_PING, 8) == 0)
        goaway_final(k, NGHTTP2_NO_ERROR, "");
}

static int
on_frame(nghttp2_session *session, const nghttp2_frame *frame, void *user)
{
    struct grpc_call *c;

    (void)session;
    if (frame->hd.stream_id == 0) {
        on_connection_frame(user, frame);
        return 0;
    }
    c = call_of(user, frame->hd.stream_id);
    if (c == NULL)
        return 0;
    if (frame->hd.type == NGHTTP2_RST_STREAM)
        on_reset(user, c);
    if (frame->hd.type != NGHTTP2_HEADERS && frame->hd.type != NGHTTP2_DATA)
        return 0;
    if (frame->hd.flags & NGHTTP2_FLAG_END_STREAM)
        c->half_closed = true;
    if (frame->hd.type == NGHTTP2_HEADERS && frame->headers.cat == NGHTTP2_HCAT_REQUEST)
        request_complete(c);
    if (c->web == NULL)
        call_deliver(c);
    else if (c->half_closed)
        web_half_closed(c);
    return 0;
}

/* --- sent frames --------------------------------------------------------------- */

static void
on_goaway_sent(struct connection *k, const nghttp2_goaway *goaway)
{
    if (goaway->error_code != NGHTTP2_NO_ERROR && !k->closing) { /* nghttp2's own */
        char reason[160];

        snprintf(reason, sizeof reason, "%s %.*s",
                 nghttp2_http2_strerror(goaway->error_code), (int)goaway->opaque_data_len,
                 goaway->opaque_data != NULL ? (const char *)goaway->opaque_data : "");
        connection_blame(k, METRIC_HTTP2_PROTOCOL, reason);
        connection_close(k);
    } else if (k->goaway_due != 0) { /* not earlier: a PING overtakes other frames */
        nghttp2_submit_ping(k->session, 0, (const uint8_t *)GOAWAY_PING);
    }
}

static int
on_sent(nghttp2_session *session, const nghttp2_frame *frame, void *user)
{
    struct connection *k = user;
    struct grpc_call *c;

    if (frame->hd.type == NGHTTP2_GOAWAY)
        on_goaway_sent(k, &frame->goaway);
    if (frame->hd.type == NGHTTP2_HEADERS)
        k->owes_table_size = false;
    if (frame->hd.type == NGHTTP2_HEADERS || frame->hd.type == NGHTTP2_DATA) {
        k->ping_received = 0;
        k->strikes = 0;
        count_for_probe(k, frame->hd.length);
    }
    if (frame->hd.type != NGHTTP2_HEADERS || !(frame->hd.flags & NGHTTP2_FLAG_END_STREAM))
        return 0;
    /* Tells a client that is still sending that the rest is not needed. */
    c = nghttp2_session_get_stream_user_data(session, frame->hd.stream_id);
    if (c != NULL && !c->half_closed && c->web == NULL)
        nghttp2_submit_rst_stream(session, 0, frame->hd.stream_id, NGHTTP2_NO_ERROR);
    return 0;
}

static int
on_stream_close(nghttp2_session *session, int32_t id, uint32_t error, void *user)
{
    struct grpc_call *c = nghttp2_session_get_stream_user_data(session, id);

    (void)error;
    (void)user;
    if (c != NULL)
        call_closed(c);
    return 0;
}

static int
on_error(nghttp2_session *session, int code, const char *text, size_t n, void *user)
{
    (void)session;
    (void)n;
    (void)user;
    LOG_DEBUG("HTTP/2", "text", text, "reason", nghttp2_strerror(code), NULL);
    return 0;
}

/* --- setup --------------------------------------------------------------------- */

nghttp2_session_callbacks *
session_callbacks(void)
{
    nghttp2_session_callbacks *c;

    if (nghttp2_session_callbacks_new(&c) != 0)
        return NULL;
    nghttp2_session_callbacks_set_on_begin_headers_callback(c, on_begin_headers);
    nghttp2_session_callbacks_set_on_header_callback(c, on_header);
    nghttp2_session_callbacks_set_on_data_chunk_recv_callback(c, on_data);
    nghttp2_session_callbacks_set_on_frame_recv_callback(c, on_frame);
    nghttp2_session_callbacks_set_on_frame_send_callback(c, on_sent);
    nghttp2_session_callbacks_set_on_stream_close_callback(c, on_stream_close);
    nghttp2_session_callbacks_set_send_data_callback(c, answer_data);
    nghttp2_session_callbacks_set_error_callback2(c, on_error);
    return c;
}

nghttp2_option *
session_option(void)
{
    nghttp2_option *o;

    if (nghttp2_option_new(&o) != 0)
        return NULL;
    nghttp2_option_set_no_auto_window_update(o, 1);
    nghttp2_option_set_no_auto_ping_ack(o, 1);
    nghttp2_option_set_no_closed_streams(o, 1);
    nghttp2_option_set_no_http_messaging(o, 1);
    /* on_reset() replaces this limit, whose GOAWAY disowns calls that still run. */
    nghttp2_option_set_stream_reset_rate_limit(o, UINT32_MAX, UINT32_MAX);
    nghttp2_option_set_max_reserved_remote_streams(o, 0);
    nghttp2_option_set_max_deflate_dynamic_table_size(o, 1024);
    return o;
}

bool
session_start(struct connection *k)
{
    const struct grpc_server *s = k->loop->server;
    nghttp2_mem memory = allocator_open(k);
    const nghttp2_settings_entry settings[] = {
        {NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS, s->options.max_streams},
        {NGHTTP2_SETTINGS_MAX_HEADER_LIST_SIZE, HEADER_BYTES_MAX},
    };

    if (nghttp2_session_server_new3(&k->session, s->callbacks, k, s->option, &memory) !=
        0) {
        k->session = NULL; /* nghttp2 leaves it dangling */
        return false;
    }
    return nghttp2_submit_settings(k->session, 0, settings,
                                   sizeof settings / sizeof settings[0]) == 0 &&
           nghttp2_session_set_local_window_size(k->session, 0, 0, WINDOW_BYTES) == 0;
}
