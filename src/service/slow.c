/*
 * slow.c - a list of slow requests. See slow.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "service/slow.h"

#include "base/env/coarse.h"
#include "base/env/pages.h"
#include "base/memory.h"
#include "base/units.h"
#include "base/usage/tally.h"
#include "base/usage/usage.h"
#include "service/service_int.h"

struct slow_log {
    struct mutex lock;
    /* [lock] In an overload every call is slow, so adding one must not move the others. */
    struct slow_call call[SLOW_CALLS_KEPT];
    struct kept_call {
        uint16_t owner, slot;
    } by_age[SLOW_CALLS_KEPT]; /* the oldest comes first */
    size_t n;
    struct tally tally;
};

struct slow_log *
slow_log_new(void)
{
    struct slow_log *log = pages_zalloc(sizeof *log);

    mutex_init(&log->lock);
    return log;
}

void
slow_log_free(struct slow_log *log)
{
    mutex_destroy(&log->lock);
    mem_free(log);
}

static struct t4_slice
subject_of(const struct service_request *r)
{
    switch (r->op) {
    case SERVICE_RANGE:
    case SERVICE_RANGE_PIECE: return r->range.key;
    case SERVICE_PUT: return r->node.put.key;
    case SERVICE_DELETE_RANGE: return r->node.delete_range.key;
    case SERVICE_SCRIPT: return r->node.script.name;
    case SERVICE_TRAVEL: return r->travel.request->key;
    default: return (struct t4_slice){0};
    }
}

/* [lock] Forgets the oldest call of the account that has the most, and returns its slot. */
static uint16_t
make_room(struct slow_log *log, uint32_t newcomer)
{
    uint64_t *amount = log->tally.amount;
    uint32_t loser = newcomer;
    uint16_t slot;
    size_t i;

    /* Like tally_loser(), which would visit eight times as many owners. */
    for (i = 0; i < log->n && 2 * amount[loser] < log->n; i++)
        if (amount[log->by_age[i].owner] > amount[loser])
            loser = log->by_age[i].owner;
    for (i = 0; log->by_age[i].owner != loser; i++)
        ASSERT(i + 1 < log->n);
    slot = log->by_age[i].slot;
    amount[loser]--;
    log->n--;
    memmove(log->by_age + i, log->by_age + i + 1, (log->n - i) * sizeof *log->by_age);
    return slot;
}

static void
add(const struct service_request *r, uint64_t duration_ns)
{
    struct slow_log *log = r->service->slow;
    struct env *env = node_env(r->service->node);
    struct t4_slice subject = subject_of(r);
    uint32_t owner = tally_owner(usage_account_name(r->node.account));
    uint16_t slot;
    struct slow_call c = {.time_ms = env_wall_ms(env),
                          .duration_ms = duration_ns / MILLISECOND,
                          .request = service_op_name(r->op),
                          .error = r->node.error};

    if (r->op == SERVICE_TRAVEL)
        c.action = travel_op_name(r->travel.request->op);
    memcpy(c.client, r->caller->peer->host, sizeof c.client);
    c.subject_len = subject.len < sizeof c.subject ? subject.len : sizeof c.subject;
    if (c.subject_len > 0)
        memcpy(c.subject, subject.data, c.subject_len);
    mutex_lock(&log->lock);
    slot = log->n < SLOW_CALLS_KEPT ? (uint16_t)log->n : make_room(log, owner);
    log->tally.amount[owner]++;
    log->by_age[log->n++] = (struct kept_call){(uint16_t)owner, slot};
    log->call[slot] = c;
    mutex_unlock(&log->lock);
}

void
slow_log_note(struct service_request *r)
{
    uint64_t duration_ns;

    if (r->began_ns == 0)
        return;
    duration_ns = coarse_now_ns() - r->began_ns;
    /* Password checks are slow on purpose. */
    if (duration_ns < SLOW_CALL_MS * MILLISECOND || r->op == SERVICE_AUTHENTICATE)
        return;
    r->began_ns = 0; /* in a cluster, a response passes here twice */
    add(r, duration_ns);
}

size_t
service_slow_calls(struct service *s, struct slow_call out[SLOW_CALLS_KEPT])
{
    struct slow_log *log = s->slow;
    size_t n;

    mutex_lock(&log->lock);
    for (n = 0; n < log->n; n++)
        out[n] = log->call[log->by_age[log->n - 1 - n].slot];
    mutex_unlock(&log->lock);
    return n;
}
