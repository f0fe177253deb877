/*
 * log_buffer_int.h - entries on their way from evaluation to the log's disk: one group fills while
 * the one before is written.
 *
 * Threads: the commit role appends and kicks; the sync thread takes groups.
 * Lock: log_buffer.lock is a leaf.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_LOG_BUFFER_INT_H
#define NODE_LOG_BUFFER_INT_H

#include "node/commit/publication_int.h"

/* Entries that are written together, with what will be published when they are durable. */
struct log_group {
    struct wal_group wal;
    struct published after;
    size_t bytes;
};

enum sync_state {
    SYNC_AWAKE,
    SYNC_GATHERING, /* waits briefly for a larger group */
    SYNC_NAPPING,   /* waits for an entry, or for quiet_ns */
    SYNC_ASLEEP,    /* waits for an entry */
};

struct log_buffer {
    struct mutex lock;
    struct condition filled;
    uint64_t quiet_ns; /* [const] once the sync thread runs */
    struct log_group group[2];
    struct log_group *filling; /* [lock] the other one is the sync thread's */
    uint64_t taken;            /* [lock] groups so far */
    _Atomic uint32_t writers;  /* entries in both groups when the last sync ended */
    enum sync_state thread;    /* [lock] */
    bool lent;                 /* [lock] another thread does the sync thread's work */
    bool failed; /* [lock] it could not write its group, so no other may follow */
    bool hold;   /* [lock] test hook */
    bool stop;   /* [lock] */
    _Atomic uint64_t unsynced_bytes; /* in both groups */
};

void log_buffer_init(struct log_buffer *b);
void log_buffer_free(struct log_buffer *b);

/* Appends an entry. `after` is the state that it produces. [role] */
void log_buffer_append(struct log_buffer *b, const struct published *after,
                       struct t4_slice entry);
/* Wakes the sync thread if it sleeps and has work. Returns true if it did. */
bool log_buffer_kick(struct log_buffer *b);
/* Is the next group still far from complete? */
bool log_buffer_expects_many(struct log_buffer *b);
/* As node_hold_sync(). */
void log_buffer_hold(struct log_buffer *b, bool hold);
void log_buffer_start(struct log_buffer *b); /* undoes log_buffer_stop() */
/* Announces the end of input. The sync thread still takes what is buffered. */
void log_buffer_stop(struct log_buffer *b);

/* --- for the sync thread ---------------------------------------------------------------------- */

enum log_event {
    LOG_GROUP,  /* write *group, then call log_buffer_done() */
    LOG_QUIET,  /* nothing has come for quiet_ns */
    LOG_STOPPED /* and nothing is left */
};
/*
 * Waits for the next event. With many writers, a group may wait up to gather_ns to grow.
 * Returns LOG_QUIET only if tell_quiet is set.
 */
enum log_event log_buffer_take(struct log_buffer *b, uint64_t gather_ns, bool tell_quiet,
                               struct log_group **group);
/* Empties a group that has become durable. */
void log_buffer_done(struct log_buffer *b, struct log_group *group);
/* Waits up to a second for a signal. Returns false once stopped. */
bool log_buffer_pause(struct log_buffer *b);

/* --- for a thread that writes a group in its place ------------------------------------------ */

/* Succeeds if there are only a few writers, and the sync thread is idle. */
bool log_buffer_borrow(struct log_buffer *b);
struct log_group *log_buffer_take_borrowed(struct log_buffer *b);
/* Ends the loan. Kick afterwards. */
void log_buffer_give_back(struct log_buffer *b, bool failed);

#endif
