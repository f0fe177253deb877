/*
 * pacing.c - holds writes back for checkpoints and watchers.  See pacing_int.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/commit/pacing_int.h"

#include "base/memory.h"
#include "node/core/request_int.h"

#define ENTRY_BYTES 64u             /* what the log adds to a request, roughly */
#define BURST_NS (10 * MILLISECOND) /* of unused rate that may be made up for */
#define TICK_NS MILLISECOND         /* small writes leave in batches */

static struct node_request *
first_of(const struct fair_lane *l)
{
    return container_of(l->head, struct node_request, queued);
}

static uint64_t
size_of(const struct node_request *r)
{
    return (uint64_t)r->bytes + ENTRY_BYTES;
}

static bool
is_limited(struct pacing_rate rate)
{
    return rate.bytes != 0 || rate.writes != 0;
}

static void
pay(struct pacing *p, const struct node_request *r, struct pacing_rate rate, uint64_t now)
{
    uint64_t bytes_ns = rate.bytes != 0 ? size_of(r) * SECOND / rate.bytes : 0;
    uint64_t write_ns = rate.writes != 0 ? SECOND / rate.writes : 0;

    if (!is_limited(rate))
        return;
    if (p->paid_ns + BURST_NS < now)
        p->paid_ns = now - BURST_NS;
    p->paid_ns += bytes_ns > write_ns ? bytes_ns : write_ns;
    /* Writes that could wait no longer must not leave a debt for later ones. */
    if (p->paid_ns > now + PACING_MAX_NS)
        p->paid_ns = now + PACING_MAX_NS;
}

bool
pacing_hold(struct pacing *p, struct node_request *r, struct pacing_rate rate,
            uint64_t now)
{
    if ((int)r->op >= NODE_INTERNAL || !(request_changes_data(r) || r->op == NODE_MIRROR))
        return false;
    /* A write that comes back, as after loading its keys, has paid already. */
    if (r->paced_until_ns != 0)
        return false;
    r->paced_until_ns = now + (rate.writes != 0 ? PACING_WATCH_MAX_NS : PACING_MAX_NS);
    if (p->held.length == 0) {
        if (!is_limited(rate) || p->paid_ns <= now) {
            pay(p, r, rate, now);
            return false;
        }
        p->due_ns = p->paid_ns;
    }
    fair_push(&p->held, &r->queued, r->account, false);
    return true;
}

static struct fair_lane *
longest_waiting(const struct pacing *p)
{
    struct fair_lane *l, *found = fair_next(&p->held);

    for (uint32_t at = 0; (l = fair_each(&p->held, &at)) != NULL;)
        if (first_of(l)->paced_until_ns < first_of(found)->paced_until_ns)
            found = l;
    return found;
}

struct node_request *
pacing_next(struct pacing *p, struct pacing_rate rate, uint64_t now)
{
    struct fair_lane *l = fair_next(&p->held);
    struct node_request *r;

    if (l == NULL || (is_limited(rate) && now < p->due_ns))
        return NULL;
    if (is_limited(rate) && p->paid_ns > now) {
        uint64_t until = first_of(l = longest_waiting(p))->paced_until_ns;

        if (until > now) {
            p->due_ns = p->paid_ns > now + TICK_NS ? p->paid_ns : now + TICK_NS;
            p->due_ns = until < p->due_ns ? until : p->due_ns;
            return NULL;
        }
    }
    r = first_of(l);
    fair_take(&p->held, l, &l->head);
    fair_done(&p->held, l, size_of(r));
    pay(p, r, rate, now);
    return r;
}
