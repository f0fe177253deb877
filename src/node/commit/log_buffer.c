/*
 * log_buffer.c - entries on their way from evaluation to the log's disk.
 *
 * The first group is written at once, and the next holds whatever arrived meanwhile.
 * Many busy writers would then split into small groups that wait for each other's sync.
 * So we wait briefly for the writers that the last sync has released: see gather().
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/commit/log_buffer_int.h"

#include "node/commit/gather_int.h"

#define PAUSE_NS 1000000000u
#define WRITERS_MIN 5u            /* fewer never wait for each other */
#define GATHER_BYTES (256u << 10) /* a larger group gains little from sharing its sync */

void
log_buffer_init(struct log_buffer *b)
{
    mutex_init(&b->lock);
    condition_init(&b->filled);
    b->filling = &b->group[0];
}

void
log_buffer_free(struct log_buffer *b)
{
    wal_group_free(&b->group[0].wal);
    wal_group_free(&b->group[1].wal);
    condition_destroy(&b->filled);
    mutex_destroy(&b->lock);
}

void
log_buffer_append(struct log_buffer *b, const struct published *after,
                  struct t4_slice entry)
{
    size_t bytes = wal_frame_size(entry.len);
    struct log_group *g;

    atomic_fetch_add(&b->unsynced_bytes, bytes);
    mutex_lock(&b->lock);
    g = b->filling;
    wal_group_add(&g->wal, after->index, after->revision, entry);
    g->after = *after;
    g->bytes += bytes;
    mutex_unlock(&b->lock);
}

/* [lock] Have all recent writers added to the filling group? */
static bool
is_gathered(const struct log_buffer *b)
{
    return b->filling->wal.entries >= b->writers || b->filling->bytes >= GATHER_BYTES;
}

/* [lock] */
static bool
has_work(const struct log_buffer *b)
{
    return b->filling->wal.entries > 0 && (!b->hold || b->stop) && !b->lent && !b->failed;
}

bool
log_buffer_kick(struct log_buffer *b)
{
    bool wake;

    mutex_lock(&b->lock);
    wake = b->thread != SYNC_AWAKE && has_work(b) &&
           (b->thread != SYNC_GATHERING || is_gathered(b));
    if (wake)
        b->thread = SYNC_AWAKE;
    mutex_unlock(&b->lock);
    if (wake) /* after unlocking, or the thread would wake only to wait for the lock */
        condition_signal(&b->filled);
    return wake;
}

bool
log_buffer_expects_many(struct log_buffer *b)
{
    bool many;

    mutex_lock(&b->lock);
    many = b->filling->wal.entries + WRITERS_MIN <= b->writers && !is_gathered(b);
    mutex_unlock(&b->lock);
    return many;
}

void
log_buffer_hold(struct log_buffer *b, bool hold)
{
    mutex_lock(&b->lock);
    b->hold = hold;
    condition_signal(&b->filled);
    mutex_unlock(&b->lock);
}

void
log_buffer_start(struct log_buffer *b)
{
    mutex_lock(&b->lock);
    b->stop = false;
    mutex_unlock(&b->lock);
}

void
log_buffer_stop(struct log_buffer *b)
{
    mutex_lock(&b->lock);
    b->stop = true;
    b->hold = false;
    condition_broadcast(&b->filled);
    mutex_unlock(&b->lock);
}

/* [lock] Waits until as many entries are here as were in flight during the last sync. */
static void
gather(struct log_buffer *b, uint64_t most_ns)
{
    bool is_alone = b->filling->wal.entries == 1 && most_ns > GATHER_BRIEF_NS;

    if (b->writers < WRITERS_MIN || most_ns == 0 || is_gathered(b) || b->stop)
        return;
    b->thread = SYNC_GATHERING;
    /* A write that stays alone has come after a burst, so a long wait would gain nothing. */
    condition_wait_for(&b->filled, &b->lock, is_alone ? GATHER_BRIEF_NS : most_ns);
    if (is_alone && b->filling->wal.entries > 1 && !is_gathered(b) && !b->stop)
        condition_wait_for(&b->filled, &b->lock, most_ns - GATHER_BRIEF_NS);
    b->thread = SYNC_AWAKE;
}

/* [lock] Sleeps until a signal. Returns true if quiet_ns have passed without any entry. */
static bool
rest(struct log_buffer *b, bool tell_quiet)
{
    uint64_t taken = b->taken;
    bool timed_out = false;

    b->thread = tell_quiet && !b->hold ? SYNC_NAPPING : SYNC_ASLEEP;
    if (b->thread == SYNC_NAPPING)
        timed_out = !condition_wait_for(&b->filled, &b->lock, b->quiet_ns);
    else
        condition_wait(&b->filled, &b->lock);
    b->thread = SYNC_AWAKE;
    return timed_out && b->taken == taken && !b->lent && b->filling->wal.entries == 0;
}

/* [lock] */
static struct log_group *
swap_groups(struct log_buffer *b)
{
    struct log_group *full = b->filling;

    b->filling = &b->group[++b->taken % 2];
    return full;
}

enum log_event
log_buffer_take(struct log_buffer *b, uint64_t gather_ns, bool tell_quiet,
                struct log_group **group)
{
    enum log_event event = LOG_GROUP;

    mutex_lock(&b->lock);
    gather(b, gather_ns);
    while (event == LOG_GROUP && !has_work(b)) {
        if (b->stop && !b->lent) /* stop only after everything has been written */
            event = LOG_STOPPED;
        else if (rest(b, tell_quiet))
            event = LOG_QUIET;
    }
    if (event == LOG_GROUP)
        *group = swap_groups(b);
    mutex_unlock(&b->lock);
    return event;
}

/* Only while the sync thread naps, because then it will mark the end of the log by itself. */
bool
log_buffer_borrow(struct log_buffer *b)
{
    bool lend;

    mutex_lock(&b->lock);
    lend = b->thread == SYNC_NAPPING && has_work(b) && !b->stop &&
           b->writers + b->filling->wal.entries < WRITERS_MIN;
    b->lent |= lend;
    mutex_unlock(&b->lock);
    return lend;
}

struct log_group *
log_buffer_take_borrowed(struct log_buffer *b)
{
    struct log_group *group;

    mutex_lock(&b->lock);
    group = swap_groups(b);
    mutex_unlock(&b->lock);
    return group;
}

void
log_buffer_give_back(struct log_buffer *b, bool failed)
{
    mutex_lock(&b->lock);
    b->lent = false;
    b->failed = failed;
    if (b->stop)
        condition_signal(&b->filled);
    mutex_unlock(&b->lock);
}

void
log_buffer_done(struct log_buffer *b, struct log_group *group)
{
    mutex_lock(&b->lock);
    b->writers = group->wal.entries + b->filling->wal.entries;
    mutex_unlock(&b->lock);
    atomic_fetch_sub(&b->unsynced_bytes, group->bytes);
    group->bytes = 0;
    wal_group_clear(&group->wal);
}

bool
log_buffer_pause(struct log_buffer *b)
{
    bool stop;

    mutex_lock(&b->lock);
    if (!b->stop)
        condition_wait_for(&b->filled, &b->lock, PAUSE_NS);
    stop = b->stop;
    mutex_unlock(&b->lock);
    return !stop;
}
