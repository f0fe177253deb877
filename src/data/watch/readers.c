/*
 * readers.c - finds the rate of writes that the watchers can follow.
 *
 * A watcher that falls ever further behind is cancelled by a compaction, and its client then
 * lists everything again.  So twice a second we measure how many revisions each stream has
 * advanced.  If one would need longer than max_lag_ns to catch up, writers get three quarters of
 * its speed.  The hub's own position counts like a stream.
 *
 * We look at the lags more often.  Pacing should begin before a stream's backlog is full, because
 * its events must then be made again from the log.
 *
 * No client may stop the database.  So we ignore a stream that is far behind, or far slower than
 * the writers were before they were paced.  That includes one whose client does not read.
 *
 * Runs in the hub's turn.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/units.h"
#include "data/watch/watch_int.h"
#include "format/jump.h"

#define SPEED_MIN 1000u /* revisions per second */
#define SLOWER_MAX 4u   /* times slower than the writers */
#define LAG_MIN 1000u   /* revisions; one group commit may bring as many */
#define HOPELESS_SECONDS 30u
#define LOOK_NS (WATCH_MEASURE_NS / 10)
#define CALM_NS                                                                          \
    (10 * SECOND) /* after pacing, until the writers' rate is their own again */

/* The transport has taken all of the stream's events up to about this revision. */
static int64_t
position_of(const struct watch_stream *s)
{
    int64_t at = s->hub->done;

    if (s->queue != NULL && s->queue->kind == ITEM_EVENTS)
        at = s->queue->revision;
    for (const struct watcher *w = s->watchers; s->n_unsynced > 0 && w != NULL;
         w = w->stream_next) {
        int64_t done = w->place == PLACE_PASS && w->pass->done >= w->next ? w->pass->done
                                                                          : w->next - 1;

        if (w->place != PLACE_SYNCED && done < at)
            at = done;
    }
    return at;
}

static uint64_t
per_second(int64_t from, int64_t to, uint64_t ns)
{
    return to > from && !jump_lies_between(from, to)
               ? (uint64_t)(to - from) * 1000 / (ns / MILLISECOND)
               : 0;
}

static void
advance_to(struct progress_rate *p, int64_t position, uint64_t ns)
{
    p->speed = p->position > 0 ? per_second(p->position, position, ns) : 0;
    p->position = position;
}

static void
measure_speeds(struct watch_hub *h, int64_t newest, uint64_t now)
{
    struct readers *r = &h->readers;
    uint64_t ns = now - r->measured_ns;

    if (now >= r->calm_ns)
        r->unpaced = per_second(r->newest, newest, ns);
    r->measured_ns = now;
    r->newest = newest;
    advance_to(&r->own, h->done, ns);
    for (struct watch_stream *s = h->streams; s != NULL; s = s->next) {
        s->read_bytes = s->sent_bytes / (ns / WATCH_MEASURE_NS);
        s->sent_bytes = 0;
        advance_to(&s->progress, s->read_bytes > 0 ? position_of(s) : 0, ns);
    }
}

/* Lowers *slowest to the speed of a reader that the writers should wait for. */
static void
weigh(const struct watch_hub *h, uint64_t speed, uint64_t lag, uint64_t *slowest)
{
    uint64_t allowed = speed * (h->options.max_lag_ns / MILLISECOND) / 1000;

    if (speed >= SPEED_MIN && speed * SLOWER_MAX >= h->readers.unpaced && lag > allowed &&
        lag > LAG_MIN && lag <= allowed + HOPELESS_SECONDS * speed &&
        (*slowest == 0 || speed < *slowest))
        *slowest = speed;
}

void
readers_measure(struct watch_hub *h)
{
    struct readers *r = &h->readers;
    uint64_t now, slowest = 0;
    int64_t newest;

    if (h->options.pace_writers == NULL)
        return;
    now = env_now_ns(h->options.env);
    if (now - r->looked_ns < LOOK_NS)
        return;
    r->looked_ns = now;
    mutex_lock(&h->published_lock);
    newest = h->published.revision;
    mutex_unlock(&h->published_lock);
    if (now - r->measured_ns >= WATCH_MEASURE_NS)
        measure_speeds(h, newest, now);
    if (h->options.max_lag_ns == 0)
        return;
    weigh(h, r->own.speed, (uint64_t)(newest - h->done), &slowest);
    for (struct watch_stream *s = h->streams; s != NULL; s = s->next) {
        if (s->progress.speed >= SPEED_MIN && (s->has_sent || r->are_behind))
            weigh(h, s->progress.speed, (uint64_t)(newest - position_of(s)), &slowest);
        s->has_sent = false;
    }
    r->are_behind = slowest > 0;
    if (r->are_behind)
        r->calm_ns = now + CALM_NS;
    h->options.pace_writers(h->options.failed_arg, slowest / 4 * 3);
}
