/*
 * lag.c - bounds the log that no checkpoint holds, which a start on an empty disk replays.
 *
 * The lag drops only when a checkpoint is published, so pacing by it would be jerky.  We pace
 * by the *backlog*: the part of the lag that is not in a run yet.  It shrinks with every file.
 * If the backlog stays below half of the limit, then so does the checkpoint in progress, and
 * the lag stays below the limit.
 *
 *   backlog above   1/8 of the limit   a checkpoint is due at once
 *                   1/4                writers may fill the room up to 1/2 in SPREAD_SECONDS
 *
 * So writers settle at the checkpointer's speed.  They always get half of that speed, because
 * an outage may have used up the room.  Only slowness causes pacing: it ends when checkpoints
 * fail or cannot begin, and lapses when they make no progress.
 *
 * All functions need the checkpointer's lock.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/units.h"
#include "data/checkpoint/checkpoint_int.h"

#define SPREAD_SECONDS 2u
#define LAPSE_NS (5 * SECOND)

/* What a start on an empty disk takes, estimated for 25 ms per request to the store. */
#define START_MS 500u
#define REPLAYED_BYTES_PER_MS 100000u
#define REPLAYED_ENTRIES_PER_MS 500u

static uint64_t
limit(const struct checkpointer *c)
{
    return larger(c->options.set.max_lag_bytes, 16 * c->options.set.interval_bytes);
}

bool
lag_is_urgent(const struct checkpointer *c)
{
    return c->bytes >= limit(c) / 8;
}

/* In bytes per second; 0: any. */
static uint64_t
allowed_rate(const struct checkpointer *c)
{
    uint64_t backlog = c->bytes > c->lag.built ? c->bytes - c->lag.built : 0;
    uint64_t room = backlog < limit(c) / 2 ? limit(c) / 2 - backlog : 0;

    if (c->options.set.max_lag_bytes == 0 || backlog <= limit(c) / 4 || c->view.failing ||
        c->lag.is_blocked || c->stop)
        return 0;
    return larger(room / SPREAD_SECONDS, larger(c->lag.speed / 2, limit(c) / 1024));
}

void
lag_update(struct checkpointer *c)
{
    uint64_t rate = allowed_rate(c);

    ASSERT(mutex_is_held(&c->lock));
    if (c->options.pace != NULL && (rate != 0 || c->lag.rate != 0))
        c->options.pace(c->options.arg, rate, c->lag.progress_ns + LAPSE_NS);
    c->lag.rate = rate;
}

void
lag_note_progress(struct checkpointer *c, uint64_t built)
{
    struct checkpoint_lag *l = &c->lag;
    uint64_t now = checkpointer_now(c);

    l->window_bytes += built > l->built ? built - l->built : 0;
    l->built = built;
    l->progress_ns = now;
    if (now - l->window_ns >= SECOND) {
        uint64_t speed = l->window_bytes * 1000 / ((now - l->window_ns) / MILLISECOND);

        l->speed = (l->speed + speed) / 2;
        lag_begin_window(c);
    }
    lag_update(c);
}

void
lag_begin_window(struct checkpointer *c)
{
    c->lag.window_ns = checkpointer_now(c);
    c->lag.window_bytes = 0;
}

void
lag_describe(const struct checkpointer *c, struct checkpoint_view *out)
{
    uint64_t entries = c->mark.index > c->view.index ? c->mark.index - c->view.index : 0;

    out->pending_bytes = c->bytes;
    out->recovery_ms = START_MS + c->bytes / REPLAYED_BYTES_PER_MS +
                       (c->bytes > 0 ? entries / REPLAYED_ENTRIES_PER_MS : 0);
    out->paces = c->lag.rate != 0 && checkpointer_now(c) < c->lag.progress_ns + LAPSE_NS;
}
