/*
 * message.c - assembles and decompresses request messages.
 *
 * A call parses one message ahead of its handler.  Later bytes wait unparsed in the
 * backlog and keep their share of the flow-control window.  So a handler that stops
 * reading holds its client back, however small or well compressed the messages are.
 *
 * Memory grows with the bytes that have arrived, not with the announced length.
 *
 * Clients interleave their streams, so many large messages could fill the memory before
 * any is complete.  A message larger than the initial window therefore gets more window
 * only once budget.c admits it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <string.h>

#include <grpc/slice_buffer.h>
#include <zlib.h>

#include "api/h2/h2_int.h"
#include "base/memory.h"

#define FIRST_BYTES 8192u /* allocated before any payload has arrived */

/* --- flow control --------------------------------------------------------------- */

static void
return_window(struct grpc_call *c, size_t n)
{
    c->withheld += n;
    if (c->throttled)
        return;
    nghttp2_session_consume_stream(c->connection->session, c->id, c->withheld);
    c->withheld = 0;
}

static void
set_throttled(struct grpc_call *c, bool on)
{
    c->connection->n_throttled += (uint32_t)on - (uint32_t)c->throttled;
    c->throttled = on;
}

static bool
admit(struct grpc_call *c)
{
    set_throttled(c, !budget_admit(c->connection, c->part->length));
    if (c->throttled)
        return false;
    c->admitted = c->part->length;
    c->input_since = c->loop->now;
    nghttp2_session_set_local_window_size(c->connection->session, 0, c->id, WINDOW_BYTES);
    return_window(c, 0);
    return true;
}

static void
end_admission(struct grpc_call *c)
{
    if (c->throttled)
        set_throttled(c, false);
    if (c->admitted > 0)
        budget_admitted_end(c->connection, c->admitted);
    c->admitted = 0;
}

void
message_admit_waiting(struct connection *k)
{
    struct grpc_call *c = k->calls;

    k->admission_due = false;
    while (c != NULL && c->next != NULL)
        c = c->next;
    while (c != NULL && (!c->throttled || admit(c)))
        c = c->previous;
}

/* --- memory -------------------------------------------------------------------- */

/* Creates or enlarges *m.  False: the call was refused, and its input is freed. */
static bool
grow(struct grpc_call *c, struct incoming **m, size_t room)
{
    size_t was = *m != NULL ? sizeof **m + (*m)->room : 0;

    if (!budget_reserve(c->connection, sizeof **m + room - was)) {
        c->trailers.limit = usage_pools[USAGE_REQUEST_MEMORY].name;
        answer_refusal(c, GRPC_STATUS_RESOURCE_EXHAUSTED, TOO_MANY_REQUESTS);
        return false;
    }
    if (was == 0) { /* the core's gpr_free() is free() */
        *m = allocator_take(c->loop, sizeof **m + room);
        (*m)->have = 0;
    } else {
        *m = mem_realloc(*m, sizeof **m + room);
    }
    (*m)->room = (uint32_t)room;
    return true;
}

/* Takes *from out of the call and its budget. */
static struct incoming *
release(struct grpc_call *c, struct incoming **from)
{
    struct incoming *m = *from;

    if (m != NULL)
        budget_release(c->connection, sizeof *m + m->room);
    *from = NULL;
    return m;
}

void
message_discard(struct grpc_call *c)
{
    c->discarding = true;
    if (c->part == NULL && c->ready == NULL && c->backlog == NULL)
        return;
    end_admission(c);
    mem_free(release(c, &c->part));
    mem_free(release(c, &c->ready));
    mem_free(release(c, &c->backlog));
}

grpc_byte_buffer *
message_hand_over(struct grpc_call *c)
{
    struct incoming *m = release(c, &c->ready);
    grpc_byte_buffer *b;

    if (m == NULL)
        return NULL;
    b = &m->buffer;
    b->type = GRPC_BB_RAW;
    b->data.raw.compression = GRPC_COMPRESS_NONE;
    grpc_slice_buffer_init(&b->data.raw.slice_buffer);
    if (m->have > 0)
        grpc_slice_buffer_add(&b->data.raw.slice_buffer,
                              grpc_slice_from_static_buffer(m->data, m->have));
    return b;
}

void
message_free(grpc_byte_buffer *b)
{
    allocator_give(loop_here, b);
}

/* --- one message --------------------------------------------------------------- */

static uint32_t
limit_of(const struct grpc_call *c)
{
    const struct grpc_server *s = c->loop->server;

    return c->route != ROUTES_MAX && s->routes[c->route].is_large
               ? s->options.large_message_bytes
               : s->options.max_message_bytes;
}

/* Decompresses c->part into c->ready, or refuses the call.  The usual limit always applies. */
static void
decompress(struct grpc_call *c)
{
    size_t limit = c->loop->server->options.max_message_bytes;
    size_t room = 4 * (size_t)c->part->have + 1024;
    z_stream z = {.next_in = c->part->data, .avail_in = c->part->have};
    int result = inflateInit2(&z, MAX_WBITS + 32); /* detects gzip and zlib */
    char text[96];

    while (result == Z_OK && z.avail_out == 0 && z.total_out <= limit &&
           grow(c, &c->ready, room <= limit ? room : limit + 1)) {
        z.next_out = c->ready->data + z.total_out;
        z.avail_out = c->ready->room - (uint32_t)z.total_out;
        result = inflate(&z, Z_NO_FLUSH);
        c->ready->have = (uint32_t)z.total_out;
        room *= 2;
    }
    if (z.total_out > limit) {
        snprintf(text, sizeof text,
                 "grpc: received message after decompression larger than max %zu", limit);
        answer_refusal(c, GRPC_STATUS_RESOURCE_EXHAUSTED, text);
    } else if (result != Z_STREAM_END) {
        answer_refusal(c, GRPC_STATUS_INTERNAL, "grpc: failed to decompress the message");
    }
    inflateEnd(&z);
    mem_free(release(c, &c->part));
}

/* Checks the complete prefix and creates c->part.  False: the call was refused. */
static bool
begin(struct grpc_call *c)
{
    uint32_t length = get_u32be(c->in_prefix + 1);
    uint32_t limit = limit_of(c);
    char text[80];

    if (length > limit) {
        snprintf(text, sizeof text, "grpc: received message larger than max (%u vs. %u)",
                 length, limit);
        answer_refusal(c, GRPC_STATUS_RESOURCE_EXHAUSTED, text);
    } else if (c->in_prefix[0] > 1) {
        snprintf(text, sizeof text, "grpc: received unexpected payload format %u",
                 c->in_prefix[0]);
        answer_refusal(c, GRPC_STATUS_INTERNAL, text);
    } else if (c->in_prefix[0] == 1 && !c->compressed) {
        answer_refusal(c, GRPC_STATUS_INTERNAL,
                       "grpc: compressed flag set with identity or empty encoding");
    } else if (grow(c, &c->part, length < FIRST_BYTES ? length : FIRST_BYTES)) {
        c->part->length = c->connection->message_bytes = length;
        c->input_since = c->loop->now;
        if (length > NGHTTP2_INITIAL_WINDOW_SIZE)
            admit(c);
        return true;
    }
    return false;
}

static void
complete(struct grpc_call *c)
{
    end_admission(c);
    c->n_in_prefix = 0;
    c->input_since = c->loop->now;
    if (c->in_prefix[0] != 0) {
        decompress(c);
    } else {
        c->ready = c->part;
        c->part = NULL;
    }
    /* A bad second message must not report a failure for a write that took effect. */
    if (c->unary)
        c->discarding = true;
}

/* Reads to the end of the current message at most.  Returns the number of bytes used. */
static size_t
parse(struct grpc_call *c, const uint8_t *bytes, size_t n)
{
    size_t used = 0, take, need;

    if (c->part == NULL) {
        while (used < n && c->n_in_prefix < PREFIX_BYTES)
            c->in_prefix[c->n_in_prefix++] = bytes[used++];
        if (c->n_in_prefix < PREFIX_BYTES || !begin(c))
            return n;
    }
    take = c->part->length - c->part->have;
    take = take < n - used ? take : n - used;
    need = c->part->have + take;
    if (need > c->part->room &&
        !grow(c, &c->part, 2 * need < c->part->length ? 2 * need : c->part->length))
        return n;
    memcpy(c->part->data + c->part->have, bytes + used, take);
    c->part->have = (uint32_t)need;
    if (need == c->part->length)
        complete(c);
    return used + take;
}

/* --- the stream of messages ---------------------------------------------------- */

static void
add_to_backlog(struct grpc_call *c, const uint8_t *bytes, size_t n)
{
    struct incoming *b = c->backlog;

    if (b == NULL || b->have + n > b->room) {
        size_t room = 2 * n;

        if (b != NULL) {
            b->have -= c->backlog_at;
            memmove(b->data, b->data + c->backlog_at, b->have);
            room += 2 * (size_t)b->have;
        }
        c->backlog_at = 0;
        if ((b == NULL || room > b->room) && !grow(c, &c->backlog, room))
            return;
    }
    memcpy(c->backlog->data + c->backlog->have, bytes, n);
    c->backlog->have += (uint32_t)n;
}

void
message_data(struct grpc_call *c, const uint8_t *bytes, size_t n)
{
    size_t used = 0;

    if (!c->discarding && c->ready == NULL && c->backlog == NULL)
        used = parse(c, bytes, n);
    if (!c->discarding && used < n)
        add_to_backlog(c, bytes + used, n - used);
    return_window(c, c->discarding ? n : used);
}

void
message_advance(struct grpc_call *c)
{
    if (c->ready == NULL && c->backlog != NULL) {
        nghttp2_session *session = c->connection->session;
        size_t left = c->backlog->have - c->backlog_at;
        size_t used = parse(c, c->backlog->data + c->backlog_at, left);

        c->backlog_at += (uint32_t)used;
        if (used == left)
            mem_free(release(c, &c->backlog));
        return_window(c, used);
        if (nghttp2_session_want_write(session))
            connection_dirty(c->connection);
    }
    if (c->half_closed && c->n_in_prefix > 0 && !c->discarding)
        answer_refusal(c, GRPC_STATUS_UNKNOWN, "unexpected EOF");
}
