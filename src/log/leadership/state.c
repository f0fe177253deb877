/*
 * state.c - what holds of a struct leadership between two steps of its store thread.
 *
 * The numbers in the comments are those of the invariants in leadership.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "log/leadership/leadership_int.h"

#ifdef T4_ASSERTIONS

/* The segments in flight have exactly the entries between `uploaded` and `sent`, in order. */
static void
check_flights(const struct leadership *l)
{
    uint64_t last = l->uploaded;
    int64_t revision = l->revision;

    ASSERT(l->n_flights <= l->options.set.window);
    for (unsigned i = 0; i < l->n_flights; i++) {
        const struct batch *b = &l->flights[(l->oldest + i) % WINDOW_MAX];

        ASSERT(b->first == last + 1 && b->entries > 0 && b->last == last + b->entries);
        ASSERT(b->revision >= revision);
        last = b->last;
        revision = b->revision;
    }
    ASSERT(last == l->sent);
}

static void
check_loss_state(const struct leadership *l)
{
    ASSERT(l->loss_accepted || (!l->log_is_short && !l->loss.has_damaged_end));
    ASSERT(!l->loss_accepted || !l->damaged.is_refused);
    /* Only a member that leads before its fence may give up slots without a jump (I10). */
    ASSERT(!l->loss.has_damaged_end || l->log_is_short || l->unfenced_term != 0);
}

/* The disk must say what we may have acknowledged, before we acknowledge it. */
static void
check_single_leader(const struct leadership *l)
{
    const struct lock_object *lock = objectlog_lock(l->chain);

    ASSERT(!l->memory.joining && !l->stored.joining);
    ASSERT(l->stored.term == l->term_shown &&
           l->stored.led_term == l->term_shown); /* 5 */
    ASSERT(lock->term >= l->term_shown);
    if (l->options.rule == RULE_LOCAL) {
        ASSERT(l->stored.rule == RULE_LOCAL);
        ASSERT(lock->term != l->term_shown || lock->rule == RULE_LOCAL); /* I5 */
    }
}

static void
check_leader(const struct leadership *l)
{
    ASSERT(l->options.follow_ns == 0 && l->chain != NULL);
    ASSERT(l->memory.led_term == l->term_shown || l->options.built_in);
    ASSERT(l->sent <= l->synced); /* 1 */
    /* 2: other threads see as uploaded exactly what the chain has accepted. */
    ASSERT(l->object_index == l->uploaded && l->object_revision == l->revision);
    ASSERT(l->memory.place.last_index == l->uploaded);
    if (l->options.built_in)
        ASSERT(l->taken || l->n_flights == 0); /* no segment precedes the fence */
    else if (!l->is_clustered)
        check_single_leader(l);
}

void
leadership_check_locked(const struct leadership *l)
{
    bool leads_alone = l->state == LEADERSHIP_LEADING && !l->is_clustered;

    ASSERT(mutex_is_held(&l->lock));
    check_flights(l);
    check_loss_state(l);
    ASSERT((l->waits == NULL) == (l->n_waits == 0));
    /* I5: nothing else is proof for a read, and a lease rests on the rule OBJECT. */
    ASSERT(l->leads == leads_alone);
    ASSERT(l->lease_until_ns == 0 || (leads_alone && l->options.rule == RULE_OBJECT));
    /* The log is trimmed up to `remembered`, so the next start must find that place. */
    ASSERT(l->remembered == 0 || l->remembered == l->stored.place.last_index);
    ASSERT(l->memory.manifest_counter >= l->stored.manifest_counter);
    switch (l->state) {
    case LEADERSHIP_LEADING:
        /* Once the protocol has ended a term, the views may be the next one's. */
        if (l->is_detached) /* 7 */
            ASSERT(kept_lock_is_wanted(l) && l->stored.rule == RULE_LOCAL &&
                   l->n_flights == 0);
        else if (!l->stopping)
            check_leader(l);
        break;
    case LEADERSHIP_FOLLOWING:
        ASSERT(l->options.follow_ns != 0 && l->n_flights == 0);
        ASSERT(l->synced == l->object_index); /* it has no entries of its own */
        ASSERT(l->stored.joining); /* so that a promoted server asks the store first */
        break;
    case LEADERSHIP_DEPOSED: ASSERT(!l->is_clustered && l->why.status != T4_OK); break;
    default: break;
    }
}

void
leadership_check(struct leadership *l)
{
    mutex_lock(&l->lock);
    leadership_check_locked(l);
    mutex_unlock(&l->lock);
}

#endif
