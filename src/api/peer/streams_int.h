/*
 * streams_int.h - the messages of many databases on one connection.  See README.md.
 *
 * A stream keeps its messages in order.  Long ones travel in pieces, and the streams take
 * turns.  A struct streams is one direction of a connection.  Start with zeros.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef PEER_STREAMS_INT_H
#define PEER_STREAMS_INT_H

#include "base/buffer.h"

#define FRAME_HEADER_BYTES 5u /* the body's length, then the kind */
#define PIECE_BYTES 16384u
#define STREAM_SLOTS 256u

/* Receivers skip the kinds that later versions add. */
enum frame_kind {
    FRAME_HELLO = 1,
    FRAME_CONFIRM,
    FRAME_MESSAGE,
    FRAME_ROSTER,
    FRAME_TWIN,
    FRAME_ALIVE,
    FRAME_REPORT,
    FRAME_TAKES_NOTICES,
    FRAME_NOTICE,
    FRAME_PIECE,
    FRAME_LOST,
    FRAME_WELCOME,
    FRAME_FOREIGN
};

/* A buffer that is consumed from the front. */
struct byte_queue {
    struct buffer bytes;
    size_t start;
};

static inline size_t
queue_length(const struct byte_queue *q)
{
    return q->bytes.len - q->start;
}

/* Reclaims the consumed part once it outweighs the rest. */
void queue_compact(struct byte_queue *q);

/* It has only the streams with unsent pieces, or with an incomplete message. */
struct streams {
    struct stream *slot[STREAM_SLOTS];
    struct stream *first, *last; /* the order of their turns */
    size_t unsent;               /* bytes */
};

void streams_free(struct streams *s);

/* Appends the frames of one message, which is `head` followed by `body`. */
void pieces_write(struct buffer *out, uint64_t id, struct t4_slice head,
                  struct t4_slice body);
/* The same, but the frames wait for the stream's turns. */
void streams_queue(struct streams *s, uint64_t id, struct t4_slice head,
                   struct t4_slice body);
size_t streams_unsent(const struct streams *s, uint64_t id);
/* Appends the frames of the next turn.  False: nothing waits. */
bool streams_take(struct streams *s, struct buffer *out);

struct stream_message {
    uint64_t id;
    bool is_complete;
    struct t4_slice bytes; /* if so; in the frame, or in `joined` */
    struct buffer joined;  /* the caller frees it */
};

/* Takes the body of a FRAME_PIECE.  False: it is malformed. */
bool streams_receive(struct streams *s, struct t4_slice body, struct stream_message *out);

#endif
