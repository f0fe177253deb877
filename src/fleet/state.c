/*
 * state.c - the states of a database: the legal moves, and what holds in each state.
 *
 * The numbers in the comments are those of the invariants in README.md.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "fleet/fleet_int.h"

#define TO(state) (1u << FLEET_##state)

static const struct {
    const char *name;
    unsigned moves;
} states[] = {
    [FLEET_ASLEEP] = {"asleep", TO(WAKING)},
    [FLEET_WAKING] = {"waking", TO(AWAKE) | TO(CLOSING) | TO(ASLEEP) | TO(FAILED)},
    [FLEET_AWAKE] = {"awake", TO(CLOSING)},
    [FLEET_CLOSING] = {"closing", TO(ASLEEP) | TO(FAILED)},
    [FLEET_FAILED] = {"failed", TO(ASLEEP)},
};

const char *
fleet_state_name(enum fleet_state state)
{
    return states[state].name;
}

void
fleet_check_state(const struct fleet_database *d)
{
    const struct fleet *f = d->fleet;

    ASSERT(mutex_is_held(&f->lock));
    ASSERT(d->n_active <= d->n_uses);
    ASSERT(d->n_uses == 0 || d->instance != NULL); /* 4 */
    ASSERT((d->waiting == NULL) == (d->n_waiting == 0) && d->n_waiting <= f->n_waiting);
    switch (d->state) {
    case FLEET_ASLEEP:
    case FLEET_FAILED:
        ASSERT(d->instance == NULL && !d->has_job && !d->is_open && !d->must_close);
        ASSERT((d->failure != NULL) == (d->state == FLEET_FAILED));
        ASSERT(!d->is_unfinished || d->must_wake || d->n_holds > 0 || f->is_stopping ||
               f->is_deposed); /* 3 */
        break;
    case FLEET_WAKING:
        ASSERT(d->n_uses == 0 && (d->has_job || d->is_open));
        ASSERT(d->n_holds == 0 || d->must_close);
        break;
    case FLEET_AWAKE:
        ASSERT(d->instance != NULL && d->is_open && (d->is_ready || f->cluster == NULL));
        ASSERT(d->n_holds == 0 || d->must_close);
        ASSERT(d->failure == NULL || d->must_close); /* 5 */
        break;
    case FLEET_CLOSING: ASSERT(d->has_job && d->is_open); break;
    }
}

void
fleet_set_state(struct fleet_database *d, enum fleet_state next)
{
    CHECK((states[d->state].moves & (1u << next)) != 0);
    d->state = next;
    fleet_check_state(d);
}

bool
fleet_has_catalog(const struct fleet *f)
{
    return f->options.set->fleet.enabled;
}

struct service *
fleet_own_service(const struct fleet *f)
{
    return f->options.own;
}
