/*
 * budget.c - see budget.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/usage/budget.h"

#include "base/assert.h"
#include "base/bounds.h"
#include "base/env/pause.h"
#include "base/shortage.h"
#include "base/units.h"
#include "base/usage/usage_int.h"

#define SMALL_RESPONSE_BYTES 65536u
/* Each charge covers this part more than is needed, so that few are made. */
#define AHEAD_PART 16u
/* From this size on, a request goes on only while the system could give it as much again. */
#define LARGE_BYTES (4u << 20)
/* The rest is for the response's head, and for what needs no charge. */
#define RESPONDED_MAX (RESPONSE_BYTES_MAX - HEAD_ROOM - BUDGET_FREE_BYTES)
#define POLL_NS (5 * MILLISECOND)

const struct usage_refusal budget_too_large = {
    USAGE_WORK_MEMORY, false,
    "t4: the request needs more memory than the server allows for one request "
    "(limit: work_memory); split it into smaller ranges of keys, or raise "
    "--memory-limit"};

static const struct usage_refusal response_too_large = {
    USAGE_WORK_MEMORY, false,
    "t4: the response would exceed 2 GiB, the most that gRPC carries; set a limit, or "
    "split the request into smaller ranges of keys"};

static const struct usage_refusal *
charge_delete(const struct budget *b, uint64_t more)
{
    const struct usage_account *server = b->account->table->server;
    uint64_t capacity = usage_capacity(b->account, USAGE_WORK_MEMORY);
    uint64_t mine = b->charged + more,
             total = usage_held(server, USAGE_WORK_MEMORY) + more;
    uint64_t all = usage_limit(server, USAGE_WORK_MEMORY);

    if (mine > capacity &&
        (mine - capacity > capacity / 2 || (total > all && total - all > all / 2))) {
        const struct usage_refusal *r =
            usage_refuse(b->account, USAGE_WORK_MEMORY, false);

        return mine - capacity > capacity / 2 ? &budget_too_large : r;
    }
    usage_force(b->account, USAGE_WORK_MEMORY, more);
    return NULL;
}

static uint64_t
response_bytes(const struct budget *b)
{
    return b->responded / (1u + b->cost.copies);
}

static const struct usage_refusal *
charge(const struct budget *b, uint64_t more)
{
    const struct usage_refusal *refusal;

    if (b->account == NULL)
        return NULL;
    if (response_bytes(b) > RESPONDED_MAX)
        return &response_too_large;
    /* Or a client could queue many such requests, and never read their responses. */
    if (b->adds_to_unread && b->responded > SMALL_RESPONSE_BYTES &&
        !usage_has_room(b->account, USAGE_RESPONSE_MEMORY, 1))
        return usage_refuse(b->account, USAGE_RESPONSE_MEMORY, false);
    if (b->bytes >= LARGE_BYTES &&
        b->bytes <= usage_capacity(b->account, USAGE_WORK_MEMORY) &&
        !shortage_has_memory(b->bytes))
        return usage_note_refusal(b->account, &usage_no_memory);
    if (b->deleted > 0 && b->bytes - b->deleted <= SMALL_RESPONSE_BYTES)
        return charge_delete(b, more);
    refusal = usage_charge(b->account, USAGE_WORK_MEMORY, more);
    if (refusal != NULL &&
        b->charged + more > usage_capacity(b->account, USAGE_WORK_MEMORY))
        return &budget_too_large;
    return refusal;
}

bool
budget_extend(struct budget *b)
{
    uint64_t ahead = b->bytes / AHEAD_PART, more = b->bytes - b->charged;

    if (b->refusal != NULL)
        return false;
    if (b->max_bytes != 0) {
        if (b->bytes > b->max_bytes)
            b->refusal = usage_refusal_of(USAGE_WORK_MEMORY, true);
        return b->refusal == NULL;
    }
    /* Only a charge looks at the size of the response. */
    if (response_bytes(b) + ahead <= RESPONDED_MAX)
        more += ahead;
    if (b->reserved != 0)
        budget_release_room(b, more);
    b->refusal = charge(b, more);
    if (b->refusal == NULL)
        b->charged += more;
    return b->refusal == NULL;
}

/* It polls, because waiting is rare and a release must stay cheap. */
void
budget_await(struct usage_account *a, uint64_t bytes, uint64_t *patience_ns)
{
    while (*patience_ns > 0 && !usage_has_room(a, USAGE_WORK_MEMORY, bytes)) {
        thread_pause(POLL_NS);
        *patience_ns -= *patience_ns < POLL_NS ? *patience_ns : POLL_NS;
    }
}

void
budget_reserve_room(struct budget *b, uint64_t bytes, uint64_t *patience_ns)
{
    ASSERT(b->charged == 0 && b->reserved == 0);
    budget_await(b->account, bytes, patience_ns);
    if (*patience_ns > 0 && usage_charge(b->account, USAGE_WORK_MEMORY, bytes) == NULL)
        b->reserved = bytes;
}

void
budget_release_room(struct budget *b, uint64_t at_most)
{
    uint64_t bytes = b->reserved < at_most ? b->reserved : at_most;

    usage_release(b->account, USAGE_WORK_MEMORY, bytes);
    b->reserved -= bytes;
}

void
budget_reset(struct budget *b)
{
    if (b->charged != 0)
        usage_release(b->account, USAGE_WORK_MEMORY, b->charged);
    b->bytes = b->charged = b->responded = b->deleted = b->steps = b->longest = 0;
    b->refusal = NULL;
}
