/*
 * clock.c - remembers the date of the store's latest response.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "plugin/object/clock.h"

#include "base/units.h"
#include "plugin/object/object_int.h"

#define SLOW_NS (10 * SECOND) /* the date of a slower response may be that old */
#define RECENT_NS HOUR

void
object_note_date(struct object_store *s, int64_t date_ms, uint64_t sent_ns)
{
    const struct object_store *used = object_current(s);
    uint64_t now = env_now_ns(s->env);

    if (date_ms <= 0 || date_ms > INT64_MAX / 2 || now - sent_ns > SLOW_NS ||
        strcmp(used->layers[used->n_layers - 1].scheme, "file") == 0)
        return;
    s->owner->date_at_boot_ms = date_ms - (int64_t)(now / MILLISECOND);
    s->owner->dated_ns = now;
}

bool
object_has_clock(const struct object_store *s)
{
    return s->owner->dated_ns != 0;
}

int64_t
object_time_ms(const struct object_store *s)
{
    uint64_t now;

    if (s == NULL || !object_has_clock(s))
        return 0;
    now = env_now_ns(s->env);
    return now > s->owner->dated_ns + RECENT_NS
               ? 0
               : s->owner->date_at_boot_ms + (int64_t)(now / MILLISECOND);
}

uint64_t
object_checked_time_ms(const struct object_store *s)
{
    uint64_t wall = env_wall_ms(s->env);
    uint64_t store = (uint64_t)object_time_ms(s);

    return store != 0 && wall > store + CLOCK_TOLERANCE_MS ? store : wall;
}
