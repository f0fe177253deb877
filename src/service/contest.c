/*
 * contest.c - locks and elections: a client creates its own key, bound to a lease, and
 * waits until all older keys of the name are gone.
 *
 *   grant (if it has no lease) -> enrol -> find the next older key -> wait for its end ->
 *   find
 *
 * Each contender only waits for the one before it, so when one ends, only one waiter
 * wakes up.  Once there is "no older key", that stays true, because later keys have
 * higher revisions.  So this is read without proof of leadership.  Our own key may
 * disappear while we wait, so we read it last, and linearizably.
 *
 * If a contender's client is gone, or the contender fails, it removes its key.
 *
 * Threads: see contest_int.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/usage/usage.h"
#include "service/contest_int.h"

/* --- names and answers -------------------------------------------------------------- */

static void
name_it(struct contest *c, struct t4_slice name)
{
    buffer_append_slice(&c->prefix, name);
    buffer_append_u8(&c->prefix, CONTEST_SEPARATOR);
    buffer_append_slice(&c->prefix_end, name);
    buffer_append_u8(&c->prefix_end, CONTEST_SEPARATOR + 1);
}

void
contest_oldest(struct contest *c)
{
    c->range = (struct range_request){
        .key = buffer_slice(&c->prefix),
        .range_end = buffer_slice(&c->prefix_end),
        .limit = 1,
        .sort_order = SORT_ASCEND,
        .sort_target = SORT_CREATE,
    };
}

static bool
is_campaign(const struct contest *c)
{
    return c->op == CONTEST_CAMPAIGN;
}

/* --- steps -------------------------------------------------------------------------- */

void
contest_compare_creation(struct contest *c)
{
    c->compare = (struct compare){
        .result = COMPARE_EQUAL,
        .target = COMPARE_CREATE,
        .key = buffer_slice(&c->key),
        .number = c->revision,
    };
}

void
contest_put_own_key(struct contest *c)
{
    c->done_if = (struct operation){
        .kind = OPERATION_PUT,
        .put = {.key = buffer_slice(&c->key),
                .value = buffer_slice(&c->value),
                .lease = c->lease},
    };
}

static void
take_down(struct contest *c)
{
    if (c->revision == 0)
        return;
    contest_compare_creation(c);
    c->done_if = (struct operation){
        .kind = OPERATION_DELETE_RANGE,
        .delete_range = {.key = buffer_slice(&c->key)},
    };
    c->done_else = (struct operation){.kind = OPERATION_NONE};
    contest_undo_transact(c);
}

static void
won(struct contest *c)
{
    if (is_campaign(c))
        contest_elected(c);
    else
        contest_locked(c);
}

static void
checked(struct contest *c)
{
    if (!c->answer.has_key || c->answer.key.create_revision != c->revision) {
        contest_fail(c, is_campaign(c) ? ETCD_ELECTION_SESSION_EXPIRED
                                       : ETCD_SESSION_EXPIRED);
        return;
    }
    if (!is_campaign(c))
        c->header = c->answer.header;
    won(c);
}

static void
check_own_key(struct contest *c)
{
    c->range = (struct range_request){.key = buffer_slice(&c->key), .keys_only = true};
    contest_read(c, true, checked);
}

static void look(struct contest *c);

static bool
older_ended(struct contest *c)
{
    look(c); /* also if a compaction has cancelled the watch */
    return true;
}

static void
looked(struct contest *c)
{
    struct watch_create watch = {0};

    /* A follower that lacks our own key may lack older ones too. */
    if (c->answer.header.revision < c->revision) {
        contest_fail(c, ETCD_TIMEOUT);
        return;
    }
    if (!c->answer.has_key) {
        if (c->waited)
            check_own_key(c);
        else
            won(c);
        return;
    }
    c->waited = true;
    watch.key = c->answer.key.key;
    watch.start_revision = c->answer.header.revision + 1;
    watch.no_put = true;
    contest_watch(c, &watch, older_ended);
}

/* Finds the youngest of the older keys. */
static void
look(struct contest *c)
{
    contest_oldest(c);
    c->range.sort_order = SORT_DESCEND;
    c->range.max_create_revision = c->revision - 1;
    c->range.keys_only = true;
    contest_read(c, false, looked);
}

static void
proclaimed(struct contest *c)
{
    if (c->answer.number != 0)
        look(c);
    else
        contest_fail(c, ETCD_ELECTION_NOT_LEADER);
}

/* The key already exists, from an earlier call with the same lease. */
static void
enrolled_before(struct contest *c)
{
    c->revision = c->answer.key.create_revision;
    if (!is_campaign(c) || slice_equal(c->answer.key.value, buffer_slice(&c->value))) {
        look(c);
        return;
    }
    contest_compare_creation(c);
    contest_put_own_key(c);
    c->done_else = (struct operation){.kind = OPERATION_NONE};
    contest_transact(c, proclaimed);
}

static void
enrolled(struct contest *c)
{
    c->header = c->answer.header;
    if (c->answer.number != 0) {
        c->revision = c->answer.header.revision;
        look(c);
    } else {
        enrolled_before(c);
    }
}

/* A lock that may not read its queue must fail before it writes its key, as in etcd. */
static enum etcd_error
permit_lock(struct contest *c)
{
    contest_oldest(c);
    c->request.op = SERVICE_RANGE;
    c->request.range = c->range;
    return service_permit(c->service, &c->request);
}

static void
enrol(struct contest *c)
{
    enum etcd_error refusal = is_campaign(c) ? ETCD_OK : permit_lock(c);
    char lease[24];
    int n;

    if (refusal != ETCD_OK) {
        contest_fail(c, refusal);
        return;
    }
    n = c->lease < 0 ? snprintf(lease, sizeof lease, "-%" PRIx64, -(uint64_t)c->lease)
                     : snprintf(lease, sizeof lease, "%" PRIx64, (uint64_t)c->lease);
    buffer_append_slice(&c->key, buffer_slice(&c->prefix));
    buffer_append(&c->key, lease, (size_t)n);
    contest_compare_creation(c); /* revision 0: the key must not exist yet */
    contest_put_own_key(c);
    c->done_else = (struct operation){
        .kind = OPERATION_RANGE,
        .range = {.key = buffer_slice(&c->key)},
    };
    contest_transact(c, enrolled);
}

static void
granted(struct contest *c)
{
    c->lease = c->answer.number;
    enrol(c);
}

static void
enter(struct contest *c)
{
    c->undo = take_down;
    if (c->lease == 0)
        contest_grant(c, granted);
    else
        enrol(c);
}

/* --- the service -------------------------------------------------------------------- */

void
service_contest_begin(struct contest *c, const struct contest_request *q)
{
    c->op = q->op;
    c->lease = q->lease;
    c->object_durable = q->object_durable;
    c->request.caller = q->caller;
    c->watch = (struct service_watch){.caller = q->caller, .running = true};
    c->request.node.origin = q->origin;
    name_it(c, q->name);
    buffer_append_slice(&c->value, q->value);
    buffer_append_slice(&c->key, q->key);
    c->revision = q->key_revision;
    switch (q->op) {
    case CONTEST_LOCK:
    case CONTEST_CAMPAIGN: enter(c); break;
    case CONTEST_UNLOCK: contest_unlock(c); break;
    case CONTEST_PROCLAIM: contest_proclaim(c); break;
    case CONTEST_LEADER: contest_leader(c); break;
    case CONTEST_RESIGN: contest_resign(c); break;
    case CONTEST_OBSERVE: contest_observe(c); break;
    }
}

void
service_contest_sent(struct contest *c)
{
    if (c->op == CONTEST_OBSERVE)
        contest_observe_next(c);
}

const char *
service_contest_error_text(const struct contest *c, enum etcd_error error)
{
    const struct usage_refusal *limit =
        c->request.node.refusal != NULL ? c->request.node.refusal : c->watch.limit;

    return error == ETCD_OVER_LIMIT && limit != NULL ? limit->text
                                                     : etcd_error_text(error);
}

void
service_contest_key(const struct contest *c, struct key_value *out)
{
    *out = (struct key_value){.key = buffer_slice(&c->key),
                              .value = buffer_slice(&c->value),
                              .create_revision = c->revision,
                              .lease = c->lease};
}
