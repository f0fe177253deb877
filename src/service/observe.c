/*
 * observe.c - Election/Observe: reports the leader's value, then every later one, also of
 * later leaders.
 *
 *   find the oldest key -> report it -> follow it until it is deleted -> find the next
 *   one if there is none: report the first key that is put
 *
 * Only one message is in flight at a time.  We look at the next event when it has been
 * sent, and the hub gives its next message after the last event.  So a client that does
 * not read costs two messages here, and whatever the hub keeps for a stream.
 *
 * Threads: see contest_int.h.  A thread of the transport calls contest_observe_next(),
 * and is then the one party at work.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/wire/fields.h"
#include "service/contest_int.h"

/*
 * Sends a message.  The next step is contest_observe_next(), which may start before this
 * returns.
 */
static void
tell(struct contest *c, const struct response_header *header, const struct key_value *kv)
{
    struct chain out;

    chain_init(&out);
    wire_header_field(&out, PB_HEADER, header);
    wire_key_value_field(&out, PB_LEADER_RESPONSE_KV, kv);
    c->client->send(c->arg, &out, false);
}

/* Sends the first message about a key. */
static void
tell_leader(struct contest *c, int64_t revision, const struct key_value *kv)
{
    struct response_header header = c->answer.header;

    header.revision = revision;
    buffer_assign(&c->key, kv->key);
    c->told = revision;
    c->following = false;
    tell(c, &header, kv);
}

/*
 * Sends the next event of the hub's message.  If there are no more, waits for another
 * message.
 */
static void
tell_next(struct contest *c)
{
    struct key_value kv;
    bool deleted;

    if (!contest_next_event(c, &deleted, &kv))
        contest_rest(c);
    else if (deleted)
        contest_observe(c);
    else
        tell(c, &c->answer.header, &kv);
}

static bool
changed(struct contest *c)
{
    c->following = !c->answer.canceled;
    if (c->following)
        tell_next(c);
    else
        contest_observe(c); /* a compaction has cancelled the watch */
    return true;
}

static void
follow(struct contest *c)
{
    struct watch_create watch = {
        .key = buffer_slice(&c->key),
        .start_revision = c->told + 1,
    };

    contest_watch(c, &watch, changed);
}

static bool
first_put(struct contest *c)
{
    struct key_value kv;
    bool deleted;

    if (c->answer.canceled) {
        contest_observe(c);
        return true;
    }
    while (contest_next_event(c, &deleted, &kv))
        if (!deleted) {
            tell_leader(c, kv.mod_revision, &kv);
            return true;
        }
    return false;
}

static void
looked(struct contest *c)
{
    struct watch_create watch = {
        .key = buffer_slice(&c->prefix),
        .range_end = buffer_slice(&c->prefix_end),
        .start_revision = c->answer.header.revision + 1,
    };

    if (c->answer.has_key)
        tell_leader(c, c->answer.header.revision, &c->answer.key);
    else
        contest_watch(c, &watch, first_put);
}

void
contest_observe(struct contest *c)
{
    contest_oldest(c);
    contest_read(c, true, looked);
}

void
contest_observe_next(struct contest *c)
{
    if (c->following)
        tell_next(c);
    else
        follow(c);
}
