/*
 * unfinished.c - see unfinished.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/unfinished.h"

#include "node/evaluation/evaluation_int.h"
#include "node/node_int.h"

void
node_on_unfinished(struct node *n, void (*fn)(void *arg), void *arg)
{
    mutex_lock(&n->core.lead_change.lock);
    n->core.lead_change.resume = fn;
    n->core.lead_change.resume_arg = arg;
    mutex_unlock(&n->core.lead_change.lock);
    core_tell_unfinished(&n->core);
}

void
node_tell_unfinished(struct node *n)
{
    core_tell_unfinished(&n->core);
}

bool
node_unfinished(struct node *n, struct buffer *out)
{
    size_t had = out->len;

    mutex_lock(&n->core.lead_change.lock);
    buffer_append_slice(out, buffer_slice(&n->core.lead_change.unfinished));
    mutex_unlock(&n->core.lead_change.lock);
    return out->len > had;
}

bool
node_has_room_for_unfinished(struct evaluation *e, uint64_t bytes)
{
    struct node_request all = {.bytes = bytes < UINT32_MAX ? (uint32_t)bytes : UINT32_MAX,
                               .dry_run = true};

    return !alarm_lacks_space(e, &all);
}
