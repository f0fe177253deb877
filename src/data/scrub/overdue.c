/*
 * overdue.c - see overdue.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/scrub/overdue.h"

#include "base/assert.h"
#include "data/scrub/inventory_int.h"
#include "format/text.h"
#include "plugin/object/guest.h"

static const struct text_line duty_lines[] = {
    TEXT_LINE("since-ms", TEXT_NUMBER, struct scrub_times, since_ms),
    TEXT_LINE("seen-ms", TEXT_NUMBER, struct scrub_times, seen_ms),
    TEXT_LINE("round-ms", TEXT_NUMBER, struct scrub_times, round_ms),
};
const struct text_record scrub_times_text = TEXT_RECORD("t4-scrub-duty", 1, duty_lines);

static uint64_t
distance(uint64_t a, uint64_t b)
{
    return a > b ? a - b : b - a;
}

static void
load_duty(struct scrub_duty *d, const struct scrub_options *o)
{
    struct buffer text = {0};
    struct branch_folder own = object_folder(o->store);
    struct error error = {0};
    struct scrub_record r;

    if (scrub_get_hint(o, own, SCRUB_KEY, &text, &error) == T4_OK) {
        scrub_record_decode(buffer_slice(&text), &r);
        d->finished_ms = r.finished_ms;
        d->is_loaded = scrub_get_hint(o, own, SCRUB_DUTY_KEY, &text, &error) == T4_OK;
    }
    if (d->is_loaded) {
        if (text_decode(buffer_slice(&text), &scrub_times_text, &d->saved) != T4_OK)
            d->saved = (struct scrub_times){0};
        d->now.since_ms = d->saved.since_ms;
        d->now.seen_ms = d->saved.seen_ms;
        if (d->now.round_ms == 0)
            d->now.round_ms = d->saved.round_ms;
    }
    buffer_free(&text);
}

static void
save_duty(struct scrub_duty *d, const struct scrub_options *o)
{
    struct buffer text = {0};
    t4_status status;

    text_encode(&text, &scrub_times_text, &d->now);
    status = scrub_put(o->store, SCRUB_DUTY_KEY, buffer_slice(&text), o->timeout_ns);
    if (status == T4_OK)
        d->saved = d->now;
    else if (status == T4_E_NOTFOUND) /* a built-in store that is still empty */
        d->now.since_ms = d->now.seen_ms;
    buffer_free(&text);
}

/* A stop that goes unnoticed takes at most half of the time that a pass may be late. */
void
scrub_duty_note(struct scrub_duty *d, const struct scrub_options *o, bool may_write)
{
    uint64_t patience_ms = scrub_patience_ns(o->set.interval_ns) / MILLISECOND, ms;

    ASSERT(o->set.interval_ns > 0);
    object_work_in_background(true);
    if (!d->is_loaded)
        load_duty(d, o);
    ms = env_wall_ms(o->env);
    if (distance(ms, d->now.seen_ms) > patience_ms / 2)
        d->now.since_ms = ms;
    d->now.seen_ms = ms;
    if (d->is_loaded && may_write &&
        (distance(ms, d->saved.seen_ms) >= patience_ms / 4 ||
         distance(d->now.round_ms, d->saved.round_ms) >= patience_ms / 4))
        save_duty(d, o);
    object_work_in_background(false);
}

uint64_t
scrub_duty_overdue_ms(const struct scrub_duty *d, uint64_t interval_ns, uint64_t done_ms)
{
    uint64_t from_ms = done_ms > d->now.since_ms ? done_ms : d->now.since_ms;
    uint64_t allowed_ms = (interval_ns + scrub_patience_ns(interval_ns)) / MILLISECOND;

    return d->now.seen_ms > from_ms + allowed_ms ? d->now.seen_ms - from_ms : 0;
}
