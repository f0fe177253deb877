/*
 * scrub.h - slowly checks that the store still has a database's objects.
 *
 * It takes no lock, and works beside a leader.  One thread at a time; object_cancel() ends
 * a step.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SCRUB_SCRUB_H
#define SCRUB_SCRUB_H

#include "base/settings/settings.h"
#include "base/units.h"
#include "format/scrub_record.h"
#include "format/store_damage.h"
#include "plugin/object/object.h"

/* A start and a short wake have enough requests to make. */
#define SCRUB_DELAY_NS (5 * MINUTE)

/* How late a pass may be.  Tests set intervals in which no pass could succeed. */
static inline uint64_t
scrub_patience_ns(uint64_t interval_ns)
{
    return interval_ns > 10 * SECOND ? interval_ns : 10 * SECOND;
}

/* How long the scrub may keep failing. */
static inline uint64_t
scrub_grace_ns(uint64_t interval_ns)
{
    return scrub_patience_ns(interval_ns < HOUR ? interval_ns : HOUR);
}

struct scrub;

struct scrub_options {
    struct env *env;
    struct object_store *store; /* belongs to the caller */
    uint64_t timeout_ns;
    struct scrub_settings set;
    /* Up to when --scrub-rate is spent.  All scrubs of a server share it. */
    _Atomic uint64_t *spent_until_ns;
    bool is_hosted; /* so other scrubs read the files of its ancestors */
    bool is_tenant; /* of a fleet */
    bool
        lacks_history; /* an earlier scrub has found that, so only a check of all can end it */
    bool
        is_brief; /* it checks only that a recovery finds its objects, and writes nothing */

    _Atomic uint64_t *end_slot; /* or NULL; the chain has all slots below this one */
    /* Only for a leader, which checks its lock and its manifest itself. */
    struct newest_manifest *newest;
    /* Called for each missing or damaged object, whenever a check finds it still lost. */
    void (*repair)(void *arg, const struct store_damage *damage);
    void *arg;
};

struct scrub_view {
    struct store_loss loss;
    bool is_certain;   /* the store has answered, and no finding awaits confirmation */
    bool is_idle;      /* certain, and no pass is under way */
    bool lacks_record; /* a DAMAGED_RECORD is among the losses */
    bool is_stuck;     /* some work keeps failing, or the pass takes too long */
    uint64_t finished_ms, bytes; /* bytes: read by the last step */
    t4_status status;            /* of the last step */
};

struct scrub *scrub_new(const struct scrub_options *options);
void scrub_free(struct scrub *s); /* accepts NULL */
/* Does one piece of work, if any is due.  Returns the time until the next. */
uint64_t scrub_step(struct scrub *s, struct scrub_view *out);
/* Makes a check due now.  With `reads_all`, also a pass, at most once an hour. */
void scrub_hurry(struct scrub *s, bool reads_all);

#endif
