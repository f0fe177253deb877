/*
 * lock.c - Lock and Unlock: the owner of the oldest key below the name holds the lock.
 *
 * Threads: see contest_int.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/wire/fields.h"
#include "service/contest_int.h"

void
contest_locked(struct contest *c)
{
    struct chain out;

    chain_init(&out);
    wire_header_field(&out, PB_HEADER, &c->header);
    wire_bytes_field(&out, PB_LOCK_RESPONSE_KEY, buffer_slice(&c->key));
    contest_reply(c, &out);
}

void
contest_unlock(struct contest *c)
{
    c->request.op = SERVICE_DELETE_RANGE;
    c->request.node.delete_range =
        (struct delete_range_request){.key = buffer_slice(&c->key)};
    c->request.bytes = (uint32_t)c->key.len;
    contest_submit(c, contest_reply_header);
}
