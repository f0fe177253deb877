/*
 * cluster_message_int.h - what the fleets of a cluster say to each other.
 *
 * A message is a kind (1 byte), a number (4 bytes, little endian) and a body.  README.md
 * lists them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FLEET_CLUSTER_MESSAGE_INT_H
#define FLEET_CLUSTER_MESSAGE_INT_H

#include "base/buffer.h"
#include "fleet/fleet.h"

#define SAY_HEAD_BYTES 5u
#define SAY_REPORT_MAX 1024u

/* Receivers skip the kinds that later versions add. */
enum say {
    /* In a database's stream.  The number is the receiver's session, or 0 if it is unknown. */
    SAY_DATA = 1,
    SAY_OPEN,
    SAY_OPENING,
    SAY_CLOSED,
    SAY_RESET,
    SAY_REPORT,
    SAY_BUSY,
    SAY_SLEEP,
    /* In the server's stream.  The number is that of a hold, or 0. */
    SAY_HELLO,
    SAY_LEAVING,
    SAY_WAKE,
    SAY_CLOSE,
    SAY_HOLD,
    SAY_HELD,
    SAY_RELEASE,
    SAY_ANNOUNCE,
    SAY_RETRY,
    /* In a database's stream.  The number is that of the question. */
    SAY_ASK_LEAD,
    SAY_LEADING,
    SAY_SUSPECT, /* in the server's stream */
    SAY_WITNESS  /* like SAY_OPENING */
};

struct said {
    uint8_t kind;
    uint32_t number;
    struct t4_slice body;
    uint32_t session;            /* SAY_OPEN: the sender's; never 0 */
    char name[FLEET_NAME_BYTES]; /* of the kinds that have one; never empty */
};

/* False: it is malformed. */
bool said_decode(struct t4_slice bytes, struct said *out);
void said_encode_head(uint8_t out[SAY_HEAD_BYTES], enum say kind, uint32_t number);
/* The body of SAY_OPEN, or without a session that of the other kinds with a name. */
void said_encode_name(struct buffer *out, uint32_t session, const char *name);

#endif
