/*
 * retry.c - decides whether a failed request is sent again, and waits before that.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/pause.h"
#include "base/units.h"
#include "plugin/object/object_int.h"

#define BUSY_TRIES 7u /* their pauses outlast a limit of one write a second */
#define FIRST_PAUSE_NS (50 * MILLISECOND)
#define LONGEST_PAUSE_NS (5 * SECOND)
#define ABSENT_NS (5 * SECOND) /* shorter than an attempt to connect to a dead host */
#define TICK_NS (50 * MILLISECOND)

bool
object_is_passing(t4_status status)
{
    return status == T4_E_BUSY || status == T4_E_UNAVAILABLE || status == T4_E_TIMEOUT ||
           status == T4_E_UNKNOWN || status == T4_E_IO || status == T4_E_INTERNAL;
}

uint64_t
object_pause_ns(struct env *env, uint64_t first_ns, unsigned tries)
{
    uint64_t ns = first_ns != 0 ? first_ns : FIRST_PAUSE_NS, jitter;

    while (tries-- > 1 && ns < LONGEST_PAUSE_NS)
        ns *= 2;
    if (ns > LONGEST_PAUSE_NS)
        ns = LONGEST_PAUSE_NS;
    env->random(env->state, &jitter, sizeof jitter);
    return ns / 2 + jitter % (ns / 2 + 1);
}

uint64_t
object_busy_ns(struct env *env)
{
    uint64_t chance;

    env->random(env->state, &chance, sizeof chance);
    return SECOND + chance % (SECOND / 2);
}

struct retry
retry_begin(const struct object_policy *policy)
{
    struct retry r = {.began_ns = posix_now_ns()};

    if (policy != NULL)
        r.policy = *policy;
    if (r.policy.timeout_ns == 0)
        r.policy.timeout_ns = OBJECT_DEFAULT_TIMEOUT_NS;
    return r;
}

static bool
deserves_retry(const struct retry *r, t4_status status)
{
    const struct object_policy *p = &r->policy;
    uint64_t spent_ns = posix_now_ns() - r->began_ns;
    bool is_loss = status == T4_E_NOTFOUND || status == T4_E_CORRUPT;

    if (p->tries == OBJECT_UNTIL_ANSWERED)
        return !is_loss && status != T4_E_PRECONDITION && status != T4_E_CANCELLED;
    if (p->busy_pause_ns != 0 && status != T4_E_BUSY)
        return false;
    if (!object_is_passing(status) && !(is_loss && p->doubts_loss))
        return false;
    if (p->tries != 0)
        return r->tries < p->tries;
    if (spent_ns >= p->timeout_ns)
        return false;
    return status == T4_E_BUSY ? r->tries < BUSY_TRIES
                               : r->tries < OBJECT_TRIES && spent_ns < ABSENT_NS;
}

/* It counts the ticks, because a test may have stopped the clock of env. */
static void
pause_until_cancelled(const struct object_store *s, uint64_t ns)
{
    for (uint64_t tick; ns > 0 && !__atomic_load_n(s->cancel, __ATOMIC_ACQUIRE);
         ns -= tick) {
        tick = ns < TICK_NS ? ns : TICK_NS;
        thread_pause(tick);
    }
}

void
object_pace(const struct object_store *s)
{
    if (traits_of(s)->limits_writes)
        pause_until_cancelled(s, SECOND);
}

bool
retry_again(const struct object_store *s, struct retry *r, t4_status status,
            struct error *error)
{
    const struct object_policy *p = &r->policy;
    uint64_t ns = p->busy_pause_ns;

    ASSERT(p->timeout_ns != 0); /* it comes from retry_begin() */
    r->tries++;
    if (status == T4_E_BUSY && p->is_scratch) {
        traits_of(s)->limits_writes = true;
        ns = SECOND; /* without a jitter, because no other process writes that name */
    }
    if (status == T4_OK || !deserves_retry(r, status))
        return false;
    if (ns == 0)
        ns = object_pause_ns(s->env, p->first_pause_ns, r->tries);
    if (p->pause != NULL)
        return p->pause(p->arg, r->tries, ns, error);
    pause_until_cancelled(s, ns); /* if it is, the next try says so */
    return true;
}
