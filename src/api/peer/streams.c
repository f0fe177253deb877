/*
 * streams.c - see streams_int.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/peer/streams_int.h"

#include "base/bounds.h"
#include "base/encode.h"
#include "base/memory.h"

#define PIECE_HEAD_BYTES 9u   /* the stream's id, and whether more pieces follow */
#define KEEP_BYTES (4u << 20) /* an empty queue frees a larger buffer */

struct stream {
    uint64_t id;
    struct stream *same_slot, *next;
    struct byte_queue queue; /* whole frames to send, or the message received so far */
};

void
queue_compact(struct byte_queue *q)
{
    size_t n = queue_length(q);

    /* Moving the rest whenever half is gone would copy each large message once more. */
    if (q->start == 0 || q->start < (q->start < KEEP_BYTES / 2 ? 8 * n : n))
        return;
    memmove(q->bytes.data, q->bytes.data + q->start, n);
    q->bytes.len = n;
    q->start = 0;
    if (n == 0 && q->bytes.capacity > KEEP_BYTES)
        buffer_free(&q->bytes);
}

static struct stream *
find(const struct streams *s, uint64_t id)
{
    struct stream *t = s->slot[id % STREAM_SLOTS];

    while (t != NULL && t->id != id)
        t = t->same_slot;
    return t;
}

static struct stream *
add(struct streams *s, uint64_t id)
{
    struct stream *t = mem_zalloc(sizeof *t);

    t->id = id;
    t->same_slot = s->slot[id % STREAM_SLOTS];
    s->slot[id % STREAM_SLOTS] = t;
    return t;
}

static void
discard(struct streams *s, struct stream *t)
{
    struct stream **at = &s->slot[t->id % STREAM_SLOTS];

    while (*at != t)
        at = &(*at)->same_slot;
    *at = t->same_slot;
    buffer_free(&t->queue.bytes);
    mem_free(t);
}

void
streams_free(struct streams *s)
{
    for (size_t i = 0; i < STREAM_SLOTS; i++)
        while (s->slot[i] != NULL)
            discard(s, s->slot[i]);
}

/* --- sending ------------------------------------------------------------------------ */

/* Moves up to n bytes from the front of *from, and returns how many are still wanted. */
static size_t
move_bytes(struct buffer *out, struct t4_slice *from, size_t n)
{
    size_t taken = n < from->len ? n : from->len;

    if (taken > 0) {
        buffer_append(out, from->data, taken);
        *from = slice_of((const uint8_t *)from->data + taken, from->len - taken);
    }
    return n - taken;
}

void
pieces_write(struct buffer *out, uint64_t id, struct t4_slice head, struct t4_slice body)
{
    do {
        size_t left = head.len + body.len, n = left < PIECE_BYTES ? left : PIECE_BYTES;

        buffer_append_u32(out, (uint32_t)(PIECE_HEAD_BYTES + n));
        buffer_append_u8(out, FRAME_PIECE);
        buffer_append_u64(out, id);
        buffer_append_u8(out, n < left);
        move_bytes(out, &body, move_bytes(out, &head, n));
    } while (head.len + body.len > 0);
}

static void
get_in_line(struct streams *s, struct stream *t)
{
    t->next = NULL;
    *(s->first != NULL ? &s->last->next : &s->first) = t;
    s->last = t;
}

void
streams_queue(struct streams *s, uint64_t id, struct t4_slice head, struct t4_slice body)
{
    struct stream *t = find(s, id);
    size_t before;

    if (t == NULL) {
        t = add(s, id);
        get_in_line(s, t);
    }
    before = t->queue.bytes.len;
    pieces_write(&t->queue.bytes, id, head, body);
    s->unsent += t->queue.bytes.len - before;
}

size_t
streams_unsent(const struct streams *s, uint64_t id)
{
    const struct stream *t = find(s, id);

    return t != NULL ? queue_length(&t->queue) : 0;
}

bool
streams_take(struct streams *s, struct buffer *out)
{
    struct stream *t = s->first;
    const uint8_t *frames;
    size_t n = 0;

    if (t == NULL)
        return false;
    frames = t->queue.bytes.data + t->queue.start;
    while (n < PIECE_BYTES && n < queue_length(&t->queue))
        n += FRAME_HEADER_BYTES + get_u32le(frames + n);
    buffer_append(out, frames, n);
    t->queue.start += n;
    s->unsent -= n;
    s->first = t->next;
    if (queue_length(&t->queue) == 0) {
        discard(s, t);
    } else {
        queue_compact(&t->queue);
        get_in_line(s, t);
    }
    return true;
}

/* --- receiving ---------------------------------------------------------------------- */

bool
streams_receive(struct streams *s, struct t4_slice body, struct stream_message *out)
{
    struct byte_reader r = reader_of(body);
    uint64_t id = reader_u64(&r);
    uint8_t has_more = reader_u8(&r);
    struct stream *t = find(s, id);

    *out = (struct stream_message){.id = id, .is_complete = !has_more};
    /* Only a full piece may leave a stream open, so memory grows only as bytes arrive. */
    if (r.bad || has_more > 1 || (has_more && reader_left(&r) < PIECE_BYTES) ||
        (t != NULL && t->queue.bytes.len + reader_left(&r) > PEER_MESSAGE_MAX))
        return false;
    out->bytes = reader_bytes(&r, reader_left(&r));
    if (t == NULL && !has_more)
        return true;
    if (t == NULL)
        t = add(s, id);
    buffer_append_slice(&t->queue.bytes, out->bytes);
    if (has_more)
        return true;
    out->joined = t->queue.bytes;
    out->bytes = buffer_slice(&out->joined);
    t->queue.bytes = (struct buffer){0};
    discard(s, t);
    return true;
}
