/*
 * budget.h - counts the memory and the steps of one request while it runs.
 *
 * Memory is charged to the account's USAGE_WORK_MEMORY as it grows.  It includes the copies
 * that the transport will make of the response, so that a write is refused before it happens.
 *
 * Deletes run one at a time, on the writer, and cannot wait there for room.  So a request that
 * needs little else may use the pool's capacity whatever the others hold, and half more alone.
 *
 * A step is the work of examining one small key.  Steps do not depend on the clock.
 *
 * A budget of zeros has no limits.  It belongs to one thread at a time.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef USAGE_BUDGET_H
#define USAGE_BUDGET_H

#include <stdint.h>

struct usage_account;
struct usage_refusal;

/* This much is covered by the charge for the request itself. */
#define BUDGET_FREE_BYTES 4096u

/* What a response costs on its way to the client. */
struct response_cost {
    uint16_t copies;    /* further bytes for each of its bytes */
    uint16_t key_bytes; /* further bytes for each key in it */
};

struct budget {
    struct usage_account *account; /* borrowed */
    struct response_cost cost;
    uint32_t max_steps;  /* 0: no limit */
    uint64_t max_bytes;  /* a fixed limit instead of a charge; or 0 */
    bool adds_to_unread; /* no transport has made it wait for room for its response */

    const struct usage_refusal *refusal; /* why it got no more memory, or NULL */
    uint64_t bytes, charged;
    uint64_t reserved;           /* held besides `charged`, which takes from it first */
    uint64_t responded, deleted; /* parts of `bytes` */
    uint64_t steps, longest;     /* in all, and of one operation */
};

/* The refusal of a request that would not fit even on an idle server. */
extern const struct usage_refusal budget_too_large;

bool budget_extend(struct budget *b); /* for budget_hold() */

/* Returns false if the request must stop. */
static inline bool
budget_hold(struct budget *b, uint64_t bytes)
{
    b->bytes += bytes;
    return b->bytes <= b->charged + BUDGET_FREE_BYTES || budget_extend(b);
}

static inline uint64_t
response_memory(struct response_cost cost, uint64_t keys, uint64_t bytes)
{
    return bytes * (1u + cost.copies) + keys * cost.key_bytes;
}

static inline bool
budget_respond(struct budget *b, uint64_t keys, uint64_t bytes)
{
    uint64_t memory = response_memory(b->cost, keys, bytes);

    b->responded += memory;
    return budget_hold(b, memory);
}

/* Counts memory for keys that the request deletes. */
static inline bool
budget_delete(struct budget *b, uint64_t bytes)
{
    b->deleted += bytes;
    return budget_hold(b, bytes);
}

/*
 * Counts one operation.  The longest does not count against the limit, so that a request can
 * always pass over a range once, whatever its size.
 */
static inline bool
budget_work(struct budget *b, uint64_t steps)
{
    b->steps += steps;
    if (steps > b->longest)
        b->longest = steps;
    return b->max_steps == 0 || b->steps - b->longest <= b->max_steps;
}

/* Makes held bytes available to the same request again. */
static inline void
budget_drop(struct budget *b, uint64_t bytes)
{
    b->bytes -= bytes;
}

/* Blocks until the account has room for that much, but not beyond *patience_ns, which it reduces. */
void budget_await(struct usage_account *a, uint64_t bytes, uint64_t *patience_ns);
/* Also takes that room if it can, so that no other waiter counts on it.  Call budget_release_room() afterwards. */
void budget_reserve_room(struct budget *b, uint64_t bytes, uint64_t *patience_ns);
void budget_release_room(struct budget *b, uint64_t at_most);

/* Releases the charge and forgets what was counted, at the end or for another attempt. */
void budget_reset(struct budget *b);

#endif
