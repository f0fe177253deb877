/*
 * election.c - Campaign, Proclaim, Leader, Resign.  The owner of the oldest key below the
 * election's name leads, and the key's value is the leader's message.  Observe:
 * observe.c.
 *
 * Threads: see contest_int.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/wire/fields.h"
#include "service/contest_int.h"

/* --- Campaign ----------------------------------------------------------------------- */

void
contest_elected(struct contest *c)
{
    struct chain out, leader;

    chain_init(&out);
    chain_init(&leader);
    wire_header_field(&out, PB_HEADER, &c->header);
    wire_bytes_field(&leader, PB_LEADER_KEY_NAME,
                     slice_of(c->prefix.data, c->prefix.len - 1));
    wire_bytes_field(&leader, PB_LEADER_KEY_KEY, buffer_slice(&c->key));
    wire_varint_field(&leader, PB_LEADER_KEY_REV, (uint64_t)c->revision);
    wire_varint_field(&leader, PB_LEADER_KEY_LEASE, (uint64_t)c->lease);
    wire_message_field(&out, PB_CAMPAIGN_RESPONSE_LEADER, &leader);
    contest_reply(c, &out);
}

/*
 * --- Proclaim, Resign: the leader changes its own key
 * --------------------------------------------
 */

static void
proclaimed(struct contest *c)
{
    if (c->answer.number != 0)
        contest_reply_header(c);
    else
        contest_fail(c, ETCD_ELECTION_NOT_LEADER);
}

static void
put_announcement(struct contest *c)
{
    contest_compare_creation(c);
    contest_put_own_key(c);
    contest_transact(c, proclaimed);
}

static void
lease_came(struct contest *c)
{
    c->lease = c->answer.number;
    put_announcement(c);
}

void
contest_proclaim(struct contest *c)
{
    if (c->lease == 0)
        contest_grant(c, lease_came);
    else
        put_announcement(c);
}

void
contest_resign(struct contest *c)
{
    contest_compare_creation(c);
    c->done_if = (struct operation){
        .kind = OPERATION_DELETE_RANGE,
        .delete_range = {.key = buffer_slice(&c->key)},
    };
    contest_transact(c, contest_reply_header);
}

/* --- Leader ------------------------------------------------------------------------- */

static void
found(struct contest *c)
{
    struct chain out;

    if (!c->answer.has_key) {
        contest_fail(c, ETCD_ELECTION_NO_LEADER);
        return;
    }
    chain_init(&out);
    wire_header_field(&out, PB_HEADER, &c->answer.header);
    wire_key_value_field(&out, PB_LEADER_RESPONSE_KV, &c->answer.key);
    contest_reply(c, &out);
}

void
contest_leader(struct contest *c)
{
    contest_oldest(c);
    contest_read(c, true, found);
}
