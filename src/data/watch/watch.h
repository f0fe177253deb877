/*
 * watch.h - the watch hub filters the log for many watchers.
 *
 * A watch is a filter over the log.  One hub owns all watchers.  It reads the
 * log's tail once for all watchers that are *synced* (caught up), and finds the matching
 * ones through an index by key range.  So the cost of an event is proportional to the
 * number of matching watchers.  A watcher is *unsynced* if it starts in the past, or if
 * it fell behind because its client does not read.  It catches up by reading older parts
 * of the log, together with others that are equally far behind.  Where the log does not
 * reach back far enough, it scans the versions of its keys.  An event is encoded once and
 * shared.
 *
 * Threads: any thread may call everything here.  Calls only queue work for the hub,
 * which calls the stream's functions in its next turn.  Turns never overlap.  They run on
 * the hub's thread, or briefly on a thread that publishes.
 *
 * Invariants
 *  (1) the answer to a create comes before every event of that watcher; answers on one
 *      stream come in the order of the requests
 *  (2) a watcher's events are sent in the order (revision, sub), each exactly once;
 *      events of one revision stay in one message unless the watcher asked for fragments
 *  (3) nothing from an unpublished entry is sent (I1)
 *  (4) a progress message for revision R follows every event with mod_revision <= R of
 *      the watchers that it covers
 *  (5) at most one message per stream is with the transport; what waits behind it is
 *      bounded per stream, and a watcher beyond the bound becomes unsynced (nothing is
 *      lost)
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef WATCH_WATCH_H
#define WATCH_WATCH_H

#include "base/metrics.h"
#include "data/mvcc/mvcc.h"
#include "format/wire/encode.h"
#include "log/wal/wal.h"

struct watch_hub;
struct watch_stream;
struct usage_account;

/*
 * What one stream may always hold, whatever the others do; see
 * watch_hub_options.memory_bytes.
 */
#define WATCH_STREAM_SHARE (16u * 1024)
#define WATCH_MEASURE_NS UINT64_C(500000000)

struct watch_hub_options {
    struct wal *wal;
    struct mvcc *mvcc;
    struct response_header header; /* ids and term; the hub fills in the revision */
    uint64_t progress_interval_ns; /* for progress_notify; etcd: 10 min */
    /* Split the messages of a fragmenting watcher at this size. */
    uint32_t fragment_bytes;
    uint32_t watchers_per_stream;  /* the limit; a create beyond it is refused */
    uint32_t stream_backlog_bytes; /* limit of what waits for one stream, e.g. 1 MiB */
    /*
     * Limit for the memory of events of all streams, waiting and being sent.  In
     * addition, each stream may hold WATCH_STREAM_SHARE and its message.  Above half of
     * the limit, streams whose clients do not read only get that share.
     */
    size_t memory_bytes;
    /*
     * A revision must be in memory as a whole.  A watcher that needs more than this for one
     * is canceled as if it were compacted, and watchers that need more together take turns.
     */
    uint64_t revision_bytes;
    uint32_t scan_bytes; /* limit of a scan's window, 4 MiB */
    /* Records to examine in a turn of the hub, e.g. 2,000; at least 2. */
    uint32_t scan_records;
    /* The average time between messages when writes have many watchers; 0: no limit. */
    uint64_t pace_ns;
    uint64_t max_lag_ns; /* of a client that reads, before writers are paced; 0: any */
    struct env *env;
    struct metrics *metrics;
    /*
     * Used while the engine is not complete: fetches what it lacks of this key at this
     * revision, however long that takes.  Returns early if it cannot: the object is lost
     * (then the event has no previous value), or the server stops.  NULL: the engine is
     * always complete.
     */
    void (*fetch)(void *arg, struct t4_slice key, int64_t revision);
    /*
     * Used while the engine is not complete: does it hold all of this range of internal
     * keys?  If not, the range is fetched, and watch_hub_wake() follows.  Does not block.
     * NULL means no.
     */
    bool (*range_ready)(void *arg, struct t4_slice lo, struct t4_slice hi);
    void *fetch_arg; /* for both functions */
    /*
     * Called once, in the hub's turn, if the engine cannot be read, or an entry cannot be
     * decoded.  By then, all streams have ended with ETCD_READ_FAILED.
     */
    void (*failed)(void *arg, const struct error *error);
    /* False if clients may have seen newer revisions elsewhere.  Takes no lock.  NULL: true. */
    bool (*has_newest)(void *arg);
    /*
     * Says how many writes a second the watchers can follow; 0: any.  A busy hub calls it several
     * times in WATCH_MEASURE_NS.  May be NULL.
     */
    void (*pace_writers)(void *arg, uint64_t per_second);
    void *failed_arg; /* for these three functions */
};

struct watch_hub *watch_hub_new(const struct watch_hub_options *options);
/* Sets the term that answers show from now on.  Any thread. */
void watch_hub_set_term(struct watch_hub *h, uint64_t term);
/* Starts the thread.  Call watch_hub_publish() first, for the initial state. */
void watch_hub_start(struct watch_hub *h);
/*
 * Ends all streams through end() with `error` (an enum etcd_error, not ETCD_OK).  When
 * this returns, the streams have ended, and the hub no longer reads log and mvcc.  The
 * thread continues, to release streams that are closed.  Streams opened from now on end
 * at once, and other calls for streams do nothing.
 */
void watch_hub_stop(struct watch_hub *h, int error);
/*
 * Ends all streams with `error` in the hub's next turn, and so every new one, until a call
 * with ETCD_OK.  Does not wait.
 */
void watch_hub_refuse(struct watch_hub *h, int error);
/*
 * Between these two calls the hub reads neither the log nor mvcc, so both can be replaced.
 * Publish the new state before resuming.  Each watcher then continues where it was, or is
 * cancelled if that revision is compacted.
 */
void watch_hub_pause(struct watch_hub *h);
void watch_hub_resume(struct watch_hub *h);
/* Joins the thread.  All streams must have been released (closed() was called). */
void watch_hub_free(struct watch_hub *h);

/*
 * Announces that entries up to `index` are committed and published, with the newest
 * revision and the compacted one.  This is cheap: it holds no lock for long, and wakes
 * the hub only if somebody watches.  Within a batch (base/env/defer.h), the caller may
 * send the events itself at the batch's end.
 */
void watch_hub_publish(struct watch_hub *h, uint64_t index, int64_t revision,
                       int64_t compacted);

/*
 * Call this when the engine has become complete (mvcc_hydrated()), or has got a range
 * that watchers below the log wait for.  Any thread.
 */
void watch_hub_wake(struct watch_hub *h);

/*
 * What the hub needs from a transport.  The hub calls it in its turn, with no lock held.
 * None of the functions may block.
 */
struct watch_transport {
    /*
     * Sends one WatchResponse.  `more`: another message will follow as soon as this one
     * is sent (a hint for batching writes).  The transport takes over the chain's
     * content.  When it can take the next message, it calls watch_stream_sent().
     */
    void (*send)(void *arg, struct chain *message, bool more);
    /*
     * Ends the stream with an enum etcd_error; nothing is sent after that.  The transport
     * must still call watch_stream_close().
     */
    void (*end)(void *arg, int error);
    /*
     * The hub's last call for this stream.  When it returns, no other thread may still be
     * in a call for the stream.  (watch_stream_sent() can come late: protect it and
     * watch_stream_close() with a lock, or wait here.)
     */
    void (*closed)(void *arg);
};

/* Decides which ranges a stream may watch.  The hub asks on its own thread. */
struct watch_guard {
    /* Returns NULL, or a static reason to cancel.  `running`: the watcher exists. */
    const char *(*refusal)(struct watch_guard *g, struct t4_slice key,
                           struct t4_slice range_end, bool running);
    /* An enum etcd_error.  If refusal() sets it for a running watcher, the whole stream ends. */
    int ends_with;
    /* Pays for the stream, and stays valid until closed().  refusal() may change it. */
    struct usage_account *_Atomic account;
};
/* What a watcher adds to USAGE_WATCH_MEMORY, besides its key and its range_end. */
#define WATCHER_BYTES 256u
/*
 * Makes the hub ask again for every watcher, before it looks at anything that is published
 * later.  This only sets a flag; watch_hub_publish() must follow.
 */
void watch_hub_ask_guards(struct watch_hub *h);

/* The guard must stay valid until closed(). */
struct watch_stream *watch_stream_open_guarded(struct watch_hub *h,
                                               struct watch_guard *guard,
                                               const struct watch_transport *transport,
                                               void *arg);
/* The same for a stream that may watch everything. */
struct watch_stream *watch_stream_open(struct watch_hub *h,
                                       const struct watch_transport *transport,
                                       void *arg);
/* The transport can take the next message.  send() itself may call this. */
void watch_stream_sent(struct watch_stream *s);
/* For send(): how many bytes the transport may queue before it makes the hub wait. */
size_t watch_stream_burst(const struct watch_stream *s);
/* The client or the connection is gone.  closed() follows. */
void watch_stream_close(struct watch_stream *s);

struct watch_create {
    struct t4_slice key, range_end; /* as in the request; copied */
    int64_t start_revision, watch_id;
    bool progress_notify, prev_kv, fragment, no_put, no_delete;
};
/*
 * These queue requests; the answers come as messages.  If a client sends requests faster
 * than the hub handles them, or does not read the answers, its stream ends with
 * ETCD_TOO_MANY_REQUESTS.
 */
void watch_stream_create(struct watch_stream *s, const struct watch_create *request);
void watch_stream_cancel(struct watch_stream *s, int64_t watch_id);
void watch_stream_progress(struct watch_stream *s);

#endif
