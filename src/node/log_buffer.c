/*
 * log_buffer.c - entries on their way from evaluation to the log's disk.
 *
 * Group commit needs no timer. The first group is written at once, and the next holds
 * whatever arrived meanwhile.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/log_buffer_int.h"

#define QUIET_NS 1000000000u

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

bool
log_buffer_kick(struct log_buffer *b)
{
    bool wake;

    mutex_lock(&b->lock);
    wake = b->sleeping && b->filling->wal.entries > 0 && !b->hold;
    if (wake)
        b->sleeping = false;
    mutex_unlock(&b->lock);
    if (wake) /* after unlocking, or the thread would wake only to wait for the lock */
        condition_signal(&b->filled);
    return wake;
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
    condition_signal(&b->filled);
    mutex_unlock(&b->lock);
}

enum log_event
log_buffer_take(struct log_buffer *b, bool tell_quiet, struct log_group **group)
{
    enum log_event event = LOG_GROUP;

    mutex_lock(&b->lock);
    while (b->filling->wal.entries == 0 || (b->hold && !b->stop)) {
        bool quiet = false;

        if (b->stop) { /* stop only after everything has been written */
            event = LOG_STOPPED;
            break;
        }
        b->sleeping = true;
        if (tell_quiet && !b->hold)
            quiet = !condition_wait_for(&b->filled, &b->lock, QUIET_NS);
        else
            condition_wait(&b->filled, &b->lock);
        b->sleeping = false;
        if (quiet && b->filling->wal.entries == 0) {
            event = LOG_QUIET;
            break;
        }
    }
    if (event == LOG_GROUP) {
        *group = b->filling;
        b->filling = *group == &b->group[0] ? &b->group[1] : &b->group[0];
    }
    mutex_unlock(&b->lock);
    return event;
}

void
log_buffer_done(struct log_buffer *b, struct log_group *group)
{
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
        condition_wait_for(&b->filled, &b->lock, QUIET_NS);
    stop = b->stop;
    mutex_unlock(&b->lock);
    return !stop;
}
