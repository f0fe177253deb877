/*
 * answer.c - turns the operations of api/grpc into response frames.
 *
 * A message is sent from api/grpc's memory, so its operation completes once flow control
 * has let all of it pass.  If another message is certain to follow, a small one is copied
 * to the stash instead, and both leave together.
 *
 * Operations that other threads start are posted to the loop's thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <string.h>

#include <grpc/slice.h>

#include "api/h2/h2_int.h"
#include "base/assert.h"
#include "base/memory.h"
#include "base/prefetch.h"

#define STASH_MAX 65536u

#define HEADER(name, value)                                                              \
    {                                                                                    \
        (uint8_t *)(uintptr_t)(name), (uint8_t *)(uintptr_t)(value), sizeof(name) - 1,   \
            sizeof(value) - 1,                                                           \
            NGHTTP2_NV_FLAG_NO_COPY_NAME | NGHTTP2_NV_FLAG_NO_COPY_VALUE                 \
    }

/* --- statuses ------------------------------------------------------------------ */

/* gRPC's percent encoding.  HTTP/2 forbids a space at either end of a value. */
static char *
encode_text(const uint8_t *p, size_t n)
{
    static const char hex[] = "0123456789ABCDEF";
    char *text = mem_alloc(3 * n + 1), *t = text;

    for (size_t i = 0; i < n; i++) {
        if (p[i] >= 0x20 && p[i] < 0x7f && p[i] != '%' &&
            !(p[i] == ' ' && (i == 0 || i + 1 == n))) {
            *t++ = (char)p[i];
        } else {
            *t++ = '%';
            *t++ = hex[p[i] >> 4];
            *t++ = hex[p[i] & 15];
        }
    }
    *t = '\0';
    return text;
}

/* A close operation in the status's batch has no event of its own. */
static void
status_submitted(struct grpc_call *c)
{
    c->status_sent = true;
    if (c->close_tag == NULL && c->cancelled != NULL) {
        *c->cancelled = 0;
        c->cancelled = NULL;
    }
    loop_complete_once(c->loop, &c->status_tag, true);
}

static void
set_value(nghttp2_nv *header, const char *text)
{
    header->value = (uint8_t *)(uintptr_t)text;
    header->valuelen = strlen(text);
    header->flags = NGHTTP2_NV_FLAG_NO_COPY_NAME;
}

/* Up to four headers with the call's status. */
static size_t
status_headers(const struct grpc_call *c, nghttp2_nv out[4], char number[12])
{
    const nghttp2_nv status = HEADER("grpc-status", "0"),
                     message = HEADER("grpc-message", ""),
                     limit = HEADER(H2_LIMIT_TRAILER, ""),
                     cause = HEADER(H2_CAUSE_TRAILER, "");
    size_t n = 2;

    out[0] = status;
    if (c->code != 0) {
        snprintf(number, 12, "%u", c->code);
        set_value(&out[0], number);
    }
    if (c->text == NULL)
        return 1;
    out[1] = message;
    set_value(&out[1], c->text);
    if (c->trailers.limit != NULL) {
        out[n] = limit;
        set_value(&out[n++], c->trailers.limit);
    }
    if (c->trailers.cause != NULL) {
        out[n] = cause;
        set_value(&out[n++], c->trailers.cause);
    }
    return n;
}

static void
submit_trailer(struct grpc_call *c)
{
    nghttp2_nv headers[4];
    char number[12];
    size_t n = status_headers(c, headers, number);

    nghttp2_submit_trailer(c->connection->session, c->id, headers, n);
    status_submitted(c);
}

/*
 * The trailer of a success is always the same, so it need not pass through nghttp2's queues
 * and header table.  nghttp2 ends the stream with the last DATA frame instead.
 */
static bool
has_plain_trailer(const struct grpc_call *c)
{
    return c->code == 0 && c->text == NULL && c->half_closed &&
           !c->connection->owes_table_size;
}

/* Moves END_STREAM from the last frame in loop.out to such a trailer. */
static void
append_plain_trailer(struct grpc_call *c, uint8_t *frame)
{
    static const char block[] = "\0\013grpc-status\0010"; /* a literal without indexing */
    const uint8_t length = sizeof block - 1;
    const uint8_t head[] = {0, 0, length, NGHTTP2_HEADERS,
                            NGHTTP2_FLAG_END_STREAM | NGHTTP2_FLAG_END_HEADERS};
    uint8_t *to = c->loop->out + c->loop->out_length;

    frame[4] = NGHTTP2_FLAG_NONE;
    memcpy(to, frame, FRAME_HEADER_BYTES); /* for the stream's id */
    memcpy(to, head, sizeof head);
    memcpy(to + FRAME_HEADER_BYTES, block, length);
    c->loop->out_length += FRAME_HEADER_BYTES + length;
    status_submitted(c);
}

/* A trailers-only response. */
static void
submit_status_alone(struct grpc_call *c)
{
    nghttp2_nv headers[7] = {HEADER(":status", "200"),
                             HEADER("content-type", "application/grpc")};
    char number[12], http[12];
    size_t n = 2 + status_headers(c, headers + 2, number);

    if (c->http_status != 0) {
        snprintf(http, sizeof http, "%u", c->http_status);
        set_value(&headers[0], http);
    }
    if (c->code == GRPC_STATUS_UNIMPLEMENTED && c->refusal != 0) {
        const nghttp2_nv known = HEADER("grpc-accept-encoding", "identity,deflate,gzip");

        headers[n++] = known;
    }
    nghttp2_submit_response(c->connection->session, c->id, headers, n, NULL);
    c->responded = true;
    if (c->peer->is_stale)
        goaway_final(c->connection, NGHTTP2_NO_ERROR, "");
    status_submitted(c);
    connection_dirty(c->connection);
}

/* --- messages ------------------------------------------------------------------ */

static size_t
stashed(const struct grpc_call *c)
{
    return c->stash_used - c->stash_at;
}

/* nghttp2 asks for the size of the next DATA frame, at most `length`. */
static ssize_t
on_read(nghttp2_session *session, int32_t id, uint8_t *buffer, size_t length,
        uint32_t *flags, nghttp2_data_source *source, void *user)
{
    struct grpc_call *c = source->ptr;
    size_t left = stashed(c) + c->out_left;

    (void)session;
    (void)id;
    (void)buffer;
    (void)user;
    if (left == 0 && !c->status_due) {
        c->deferred = true;
        return NGHTTP2_ERR_DEFERRED;
    }
    c->last_frame = left <= length && c->status_due;
    if (c->last_frame) {
        *flags |= NGHTTP2_DATA_FLAG_EOF;
        if (left == 0 || !has_plain_trailer(c))
            *flags |= NGHTTP2_DATA_FLAG_NO_END_STREAM;
        if (left == 0)
            submit_trailer(c);
    }
    if (left > 0)
        *flags |= NGHTTP2_DATA_FLAG_NO_COPY;
    return (ssize_t)(left < length ? left : length);
}

/* Moves the next n bytes of c->out to `to`. */
static void
copy_message(struct grpc_call *c, uint8_t *to, size_t n, bool may_leave_holes)
{
    while (n > 0) {
        grpc_slice *p = &c->out->slices[c->out_slice];
        size_t left = GRPC_SLICE_LENGTH(*p) - c->out_at, take = left < n ? left : n;

        if (may_leave_holes && take >= HOLE_BYTES_MIN)
            holes_add(c->loop, to, p, c->out_at, take);
        else
            memcpy(to, GRPC_SLICE_START_PTR(*p) + c->out_at, take);
        to += take;
        c->out_at += take;
        c->out_left -= take;
        n -= take;
        if (take == left) {
            /* api/grpc tells a slow reader from a stuck one by the blocks released. */
            if (c->out_left > 0 && c->out->length > STASH_MAX) {
                grpc_slice_unref(*p);
                *p = grpc_empty_slice();
            }
            c->out_slice++;
            c->out_at = 0;
        }
    }
}

static void
message_sent(struct grpc_call *c)
{
    c->out = NULL;
    if (c->stash != NULL) {
        budget_count(c->connection, 0, c->stash_room);
        mem_free(c->stash);
        c->stash = NULL;
    }
    c->stash_at = c->stash_used = c->stash_room = 0;
    loop_complete_once(c->loop, &c->send_tag, true);
}

int
answer_data(nghttp2_session *session, nghttp2_frame *frame, const uint8_t *head,
            size_t length, nghttp2_data_source *source, void *user)
{
    struct grpc_call *c = source->ptr;
    struct loop *l = c->loop;
    uint8_t *to = l->out + l->out_length;
    size_t first = stashed(c) < length ? stashed(c) : length;

    (void)session;
    (void)user;
    l->out_length += FRAME_HEADER_BYTES + length;
    CHECK(l->out_length <= OUT_BYTES && length - first <= c->out_left);
    memcpy(to, head, FRAME_HEADER_BYTES);
    to += FRAME_HEADER_BYTES;
    memcpy(to, (c->stash != NULL ? c->stash : c->prefix) + c->stash_at, first);
    c->stash_at += first;
    copy_message(c, to + first, length - first, true);
    if (c->out_left == 0 && stashed(c) == 0)
        message_sent(c);
    if (frame->hd.flags & NGHTTP2_FLAG_END_STREAM)
        append_plain_trailer(c, to - FRAME_HEADER_BYTES);
    else if (c->last_frame)
        submit_trailer(c);
    return l->out_length < SEND_BYTES ? 0 : NGHTTP2_ERR_PAUSE;
}

/* Extends the stash by n bytes and returns them. */
static uint8_t *
stash_extend(struct grpc_call *c, size_t n)
{
    size_t at = c->stash_used;

    c->stash_used += n;
    if (c->stash == NULL && c->stash_used <= sizeof c->prefix)
        return c->prefix + at;
    if (c->stash_used > c->stash_room) {
        size_t room = 2 * c->stash_used + 256;

        c->stash = mem_realloc(c->stash, room);
        if (c->stash_room == 0)
            memcpy(c->stash, c->prefix, sizeof c->prefix);
        budget_count(c->connection, room, c->stash_room);
        c->stash_room = room;
    }
    return c->stash + at;
}

/* Copies the rest of c->out to the stash.  False: it is too large. */
static bool
stash_message(struct grpc_call *c)
{
    if (c->stash_used + c->out_left >= STASH_MAX)
        return false;
    copy_message(c, stash_extend(c, c->out_left), c->out_left, false);
    c->out = NULL;
    return true;
}

/* Starts or resumes the response, so that nghttp2 calls on_read(). */
static void
respond(struct grpc_call *c)
{
    static const nghttp2_nv headers[] = {HEADER(":status", "200"),
                                         HEADER("content-type", "application/grpc")};
    nghttp2_data_provider from = {{.ptr = c}, on_read};

    if (!c->responded) {
        nghttp2_submit_response(c->connection->session, c->id, headers, 2, &from);
        c->responded = true;
    } else if (c->deferred) {
        c->deferred = false;
        nghttp2_session_resume_data(c->connection->session, c->id);
    }
    if (c->status_due)
        connection_dirty(c->connection);
    else
        connection_queue(c->connection);
}

static void
send_message(struct grpc_call *c, const struct batch *b)
{
    grpc_slice_buffer *m = &b->message->data.raw.slice_buffer;
    const uint8_t head[PREFIX_BYTES] = {0, (uint8_t)(m->length >> 24),
                                        (uint8_t)(m->length >> 16),
                                        (uint8_t)(m->length >> 8), (uint8_t)m->length};

    memcpy(stash_extend(c, sizeof head), head, sizeof head);
    c->out = m;
    c->out_slice = c->out_at = 0;
    c->out_left = m->length;
    c->loop->responses++;
    c->loop->unflushed += m->length;
    if (b->more && stash_message(c))
        loop_complete(c->loop, b->tag, true);
    else if (!(b->ops & OP_STATUS))
        c->send_tag = b->tag;
}

/* --- operations ---------------------------------------------------------------- */

static void
apply_close(struct grpc_call *c, struct batch *b)
{
    if (c->detached) {
        *b->cancelled = !c->status_sent;
        if (b->ops == OP_CLOSE)
            loop_complete(c->loop, b->tag, true);
        return;
    }
    c->cancelled = b->cancelled;
    if (b->ops == OP_CLOSE)
        c->close_tag = b->tag;
}

static void
apply(struct batch *b)
{
    struct grpc_call *c = b->call;

    if (b->ops == 0) { /* as in the core, an empty batch only posts its event */
        loop_complete(c->loop, b->tag, true);
        return;
    }
    if (b->ops == OP_DROP) {
        if (c->web != NULL)
            web_apply(c);
        else
            answer_reset(c, NGHTTP2_ENHANCE_YOUR_CALM);
        call_unref(c);
        return;
    }
    if (b->ops & OP_CLOSE)
        apply_close(c, b);
    if (b->ops == OP_CLOSE)
        return;
    if (b->ops & OP_RECEIVE) {
        c->in = b->in;
        c->receive_tag = b->tag;
        call_deliver(c);
        return;
    }
    if (c->detached) {
        mem_free(b->text);
        loop_complete(c->loop, b->tag, false);
        return;
    }
    if (b->ops & OP_STATUS) {
        c->status_tag = b->tag;
        c->status_due = true;
        c->code = b->code;
        c->text = b->text;
        c->trailers = b->trailers;
    }
    if (b->ops & OP_SEND)
        send_message(c, b);
    else if (!c->responded && stashed(c) == 0) {
        submit_status_alone(c);
        return;
    }
    if (c->out != NULL || c->status_due)
        respond(c);
}

struct h2_trailers
h2_trailers_of(const grpc_op *status)
{
    const grpc_metadata *m = status->data.send_status_from_server.trailing_metadata;
    size_t n = status->data.send_status_from_server.trailing_metadata_count;
    struct h2_trailers t = {0};

    for (size_t i = 0; i < n; i++) {
        const char *value = (const char *)GRPC_SLICE_START_PTR(m[i].value);

        if (grpc_slice_str_cmp(m[i].key, H2_LIMIT_TRAILER) == 0)
            t.limit = value;
        else
            t.cause = value;
    }
    return t;
}

static void
add_operation(struct batch *b, const grpc_op *op)
{
    switch (op->op) {
    case GRPC_OP_SEND_MESSAGE:
        b->ops |= OP_SEND;
        b->message = op->data.send_message.send_message;
        b->more = (op->flags & GRPC_WRITE_BUFFER_HINT) != 0;
        break;
    case GRPC_OP_SEND_STATUS_FROM_SERVER: {
        const grpc_slice *details = op->data.send_status_from_server.status_details;

        b->ops |= OP_STATUS;
        b->trailers = h2_trailers_of(op);
        b->code = (uint32_t)op->data.send_status_from_server.status;
        if (details != NULL && GRPC_SLICE_LENGTH(*details) > 0)
            b->text =
                encode_text(GRPC_SLICE_START_PTR(*details), GRPC_SLICE_LENGTH(*details));
        break;
    }
    case GRPC_OP_RECV_MESSAGE:
        b->ops |= OP_RECEIVE;
        b->in = op->data.recv_message.recv_message;
        break;
    case GRPC_OP_RECV_CLOSE_ON_SERVER:
        b->ops |= OP_CLOSE;
        b->cancelled = op->data.recv_close_on_server.cancelled;
        break;
    default: break; /* the headers go out with the first message or the status */
    }
}

void
drop_call(grpc_call *c)
{
    if (atomic_exchange(&c->dropped, true))
        return;
    call_ref(c);
    c->batches[BATCH_DROP] = (struct batch){.call = c, .ops = OP_DROP};
    loop_post(c->loop, &c->batches[BATCH_DROP]);
}

grpc_call_error
start_batch(grpc_call *c, const grpc_op *ops, size_t n, void *tag, void *reserved)
{
    struct loop *l = c->loop;
    struct batch *b, made = {.call = c, .tag = tag};

    (void)reserved;
    for (size_t i = 0; i < n; i++)
        add_operation(&made, &ops[i]);
    if (loop_here == l) {
        apply(&made);
        return GRPC_CALL_OK;
    }
    b = &c->batches[made.ops & OP_STATUS    ? BATCH_STATUS
                    : made.ops & OP_SEND    ? BATCH_SEND
                    : made.ops & OP_RECEIVE ? BATCH_RECEIVE
                                            : BATCH_CLOSE];
    *b = made;
    loop_post(l, b);
    return GRPC_CALL_OK;
}

void
answer_remote(struct batch *b)
{
    struct batch *in_order = NULL;

    while (b != NULL) {
        struct batch *next = b->next;

        prefetch(b->call, offsetof(struct grpc_call, batches));
        b->next = in_order;
        in_order = b;
        b = next;
    }
    while (in_order != NULL) {
        b = in_order;
        in_order = b->next;
        apply(b); /* the call lives at least until its event is polled */
    }
}

/* --- refusals ------------------------------------------------------------------ */

void
answer_reset(struct grpc_call *c, uint32_t error)
{
    if (c->detached || c->status_sent)
        return;
    c->status_due = false;
    call_detach(c);
    nghttp2_submit_rst_stream(c->connection->session, 0, c->id, error);
    connection_dirty(c->connection);
}

void
answer_refusal(struct grpc_call *c, uint32_t code, const char *text)
{
    message_discard(c);
    if (c->detached || (c->status_due && c->out == NULL))
        return;
    if (c->out != NULL && (c->status_due || !stash_message(c))) {
        answer_reset(c, code == GRPC_STATUS_RESOURCE_EXHAUSTED ? NGHTTP2_ENHANCE_YOUR_CALM
                                                               : NGHTTP2_CANCEL);
        return;
    }
    call_detach(c);
    c->code = code;
    c->text = encode_text((const uint8_t *)text, strlen(text));
    c->status_due = true;
    if (!c->responded && stashed(c) == 0)
        submit_status_alone(c);
    else
        respond(c);
}
