/*
 * limits_int.h - why writes wait or are refused: the disk's state, alarms, the quota.
 *
 * An alarm is a pair {member, kind} that stays until a client disarms it.  Alarms are stored in
 * the log (alarm.c); this part keeps the table of active ones.  As in etcd, kinds other than
 * NOSPACE and CORRUPT are stored and listed but have no effect.
 *
 * A full disk is also listed as NOSPACE, but that alarm is local to this server.  It is not
 * logged, cannot be disarmed, and clears when its cause is gone.
 *
 * The quota counts the engine's pages in use plus the memtables.  etcd counts the whole file.
 * LMDB reuses free pages first, so here a compaction alone makes room.
 *
 * Threads: any thread may read.  The commit role and recovery change the table, and the engine
 * thread measures.  limits.lock is a leaf.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_LIMITS_INT_H
#define NODE_LIMITS_INT_H

#include "node/core/core_int.h"
#include "node/engine/filling_int.h"
#include "node/fitness.h"

#define FROZEN_MAX 3u /* replay waits for the flush at this many frozen memtables */

struct alarm {
    uint64_t member;
    int32_t kind;
    uint64_t since; /* log index */
};

/* Who holds up writes while it waits for the disk. */
enum disk_waiter {
    DISK_WAITER_LOG,
    DISK_WAITER_FOLLOWER,
    DISK_WAITER_ENGINE, /* only while evaluation or replay waits for its flush */
    DISK_WAITER_RESTORE,
    DISK_WAITERS
};

struct watch_rate {
    _Atomic uint64_t per_second, set_ns;
};

static inline void
watch_rate_set(struct watch_rate *r, uint64_t per_second, uint64_t now)
{
    r->set_ns = now;
    r->per_second = per_second;
}

/* Writes per second; 0: any.  A rate lapses unless it is set again. */
static inline uint64_t
watch_rate_get(const struct watch_rate *r, uint64_t now)
{
    return now < r->set_ns + 2 * WATCH_MEASURE_NS ? r->per_second : 0;
}

static inline uint64_t
watch_rate_lower(uint64_t a, uint64_t b)
{
    return a != 0 && (b == 0 || a < b) ? a : b;
}

struct limits {
    struct core *core;
    const struct filling *filling;
    const _Atomic bool *intake_is_stalled;
    _Atomic bool engine_full;      /* the last flush found no space */
    _Atomic bool wal_full;         /* the log could not prepare a segment */
    _Atomic bool disk_full;        /* one of them: limits_settle_space() */
    _Atomic bool disk_low;         /* full, or nearly: reclaim.c */
    _Atomic uint64_t store_needs;  /* bytes that the built-in store has yet to write */
    _Atomic bool nospace, corrupt; /* alarms of any member, in the list below */
    _Atomic uint64_t disk_wait_ns[DISK_WAITERS]; /* since when; 0: it does not wait */
    _Atomic bool has_logged_hang;
    _Atomic bool log_is_gone;   /* limits_find_log() */
    struct env_stat log_folder; /* [keeper] as it last found it */
    uint64_t working_directory; /* [const] */
    /* Bytes that the engine held, less those flushed until then: see limits_measure(). */
    _Atomic uint64_t engine_measure;
    _Atomic bool is_estimate; /* it was measured while the engine was being filled */
    /* What the checkpointer allows writers: bytes per second (0: any), and until when. */
    _Atomic uint64_t pace, pace_until_ns;
    /* What the watchers of this server, and those of its followers, can follow. */
    struct watch_rate own_watchers, peer_watchers;
    struct mutex lock;
    struct alarm alarms[NODE_ALARMS_MAX]; /* [lock] changed by the role only */
    uint32_t n_alarms;                    /* [lock] */
};

void limits_init(struct limits *l, struct core *core, const struct filling *filling,
                 const _Atomic bool *intake_is_stalled);
void limits_free(struct limits *l);

/* Brackets such a wait. */
void limits_wait_for_disk(struct limits *l, enum disk_waiter who, bool waits);
/* As wal_sync(), and notes how long it took. */
[[nodiscard]] t4_status limits_sync_log(struct limits *l, struct error *error);
/* As node_look_at_disk(). */
void limits_look_at_disk(struct limits *l, struct disk_view *out);
/* Sets or clears log_is_gone, and returns false while it is set.  [keeper] */
bool limits_find_log(struct limits *l);
/* As !limits_find_log(), but it changes nothing.  Any thread. */
bool limits_lacks_log(struct limits *l);
/* Raises or clears the full-disk alarm.  Set engine_full or wal_full first. */
void limits_settle_space(struct limits *l);
/* Measures the engine for the quota.  [engine thread, or before it runs] */
void limits_measure(struct limits *l);
/* What counts for the quota. */
uint64_t limits_used(const struct limits *l);

/* [role, or recovery] */
bool limits_has_alarm(const struct limits *l, uint64_t member, int32_t kind);
bool limits_alarms_are_full(const struct limits *l);
/* Returns false if the table is full.  `index`: the log entry with the change. */
bool limits_set_alarm(struct limits *l, uint64_t member, int32_t kind, bool up,
                      uint64_t index);
void limits_forget_alarms(struct limits *l); /* recovery begins again */

/* Lists the alarms raised up to log index `published`; returns the count.  Any thread. */
uint32_t limits_look(struct limits *l, uint64_t published,
                     struct node_alarm out[NODE_ALARMS_MAX + 1]);

#endif
