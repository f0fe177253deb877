/*
 * memory.c - charges the memory of views to the request's account.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/units.h"
#include "base/usage/budget.h"
#include "data/past/past_int.h"

#define STEP_BYTES (UINT64_C(64) << 10)
#define PATIENCE_NS (2 * SECOND) /* in all; it occupies one of few threads */

/* Root is never refused, because it must be able to undo what others have done. */
static const struct usage_refusal *
charge(struct past *p, uint64_t more)
{
    uint64_t patience = PATIENCE_NS - p->waited_ns;

    if (usage_is_privileged(p->account)) {
        usage_force(p->account, USAGE_WORK_MEMORY, more);
        return NULL;
    }
    if (p->charged + more > usage_capacity(p->account, USAGE_WORK_MEMORY)) {
        usage_refuse(p->account, USAGE_WORK_MEMORY, false);
        return &budget_too_large;
    }
    budget_await(p->account, more, &patience);
    p->waited_ns = PATIENCE_NS - patience;
    return usage_charge(p->account, USAGE_WORK_MEMORY, more);
}

t4_status
past_refuse_graft(const char *what, struct error *error)
{
    error_set(error, T4_E_NOSPACE, "reading the outside branch needs too much %s", what);
    return error_hint(error, "nothing was written; limit the request with --prefix");
}

t4_status
past_hold(struct past *p, size_t *held, size_t bytes, struct error *error)
{
    uint64_t total = p->held - *held + bytes;
    uint64_t wanted = (total + STEP_BYTES - 1) / STEP_BYTES * STEP_BYTES;

    if (p->graft != NULL && bytes > *held && total > p->most_held)
        return past_refuse_graft("memory", error);
    if (wanted > p->charged) {
        const struct usage_refusal *refusal = charge(p, wanted - p->charged);

        if (refusal != NULL) {
            *p->refusal = refusal;
            return error_set(error, T4_E_NOMEM, "%s", refusal->text);
        }
    } else if (wanted < p->charged) {
        usage_release(p->account, USAGE_WORK_MEMORY, p->charged - wanted);
    }
    p->charged = wanted;
    p->held = total;
    *held = bytes;
    return T4_OK;
}

/* Half of the pool stays free for what requests cannot do without. */
bool
past_can_spare(const struct past *p, uint64_t bytes)
{
    if (p->graft != NULL && p->held + bytes > p->most_held / 2)
        return false;
    return usage_has_room(p->account, USAGE_WORK_MEMORY,
                          bytes + usage_capacity(p->account, USAGE_WORK_MEMORY) / 2);
}
