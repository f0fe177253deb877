/*
 * watch_int.h - shared by the files of this folder.
 *
 * hub.c      the thread, its commands, the folder's interface
 * follow.c   reads the log: the tail for synced watchers, passes for the others
 * scan.c     below the log: makes events from the versions of keys
 * event.c    turns an entry of the log into events, and encodes each once
 * index.c    finds the watchers that match a key
 * stream.c   streams and watchers: carries out requests
 * queue.c    the queue of each stream, and sending it
 * readers.c  finds the rate of writes that the watchers can follow
 * survey.c   lists the watchers
 *
 * Everything belongs to the thread that has the turn (hub.c), except what is atomic or
 * marked [lock].
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef WATCH_WATCH_INT_H
#define WATCH_WATCH_INT_H

#include "base/env/defer.h"
#include "base/env/thread.h"
#include "base/hash_table.h"
#include "base/usage/usage.h"
#include "data/watch/survey.h"
#include "data/watch/watch.h"
#include "format/entry.h"

struct watcher;
struct batch;

/* --- index.c ------------------------------------------------------------------------ */

/*
 * Single keys are in a hash, ranges in a treap whose nodes know the largest end below
 * them.
 */
struct watch_index {
    uint64_t seed, buckets, singles, added;
    struct watcher **bucket;
    struct watcher *root;
};

void watch_index_init(struct watch_index *ix, uint64_t seed);
void watch_index_free(struct watch_index *ix);
bool watch_index_empty(const struct watch_index *ix);
void watch_index_add(struct watch_index *ix, struct watcher *w);
void watch_index_remove(struct watch_index *ix, struct watcher *w);
/*
 * Calls fn for each watcher whose range contains the key.  fn must not change the index.
 */
void watch_index_match(struct watch_index *ix, struct t4_slice key,
                       void (*fn)(struct watcher *w, void *arg), void *arg);

/* --- watchers and streams ----------------------------------------------------------- */

enum watcher_place {
    PLACE_SYNCED,  /* in hub.synced: has everything up to hub.done */
    PLACE_STALLED, /* in stream.stalled: behind, and its stream's backlog is full */
    PLACE_WAITING, /* in hub.waiting: behind, waits for a pass over the log */
    PLACE_PASS,    /* in a pass: is getting what it missed */
    /* In hub.below: starts before the oldest log entry, waits for a scan. */
    PLACE_BELOW,
};

struct watcher {
    struct hash_link link; /* in hub.ids */
    struct watch_stream *stream;
    struct watcher *stream_next, **stream_link; /* list of the stream's watchers */
    struct watcher *place_next, **place_link;   /* list of its place, unless synced */
    struct pass *pass;                          /* PLACE_PASS */
    struct watcher *refused_next;               /* hub.refused */
    int64_t id, start;                          /* as requested; start 0: from now on */
    int64_t next;               /* the first revision that it may still need */
    struct batch *first, *last; /* its batches in the stream's queue */
    struct item *notice;        /* its progress notification in the queue */
    uint64_t idle_since_ns;     /* for progress_notify */
    int64_t told;               /* revision of its last event or notification */
    /* In the index; for single keys, the next and the previous one in the bucket. */
    struct watcher *left, *right;
    struct t4_slice key, end; /* in `bytes`; end empty: a single key, or `open` */
    struct t4_slice max_end;  /* largest end in the subtree; valid unless max_open */
    uint64_t serial; /* orders equal keys; an address would differ from run to run */
    uint32_t priority;
    uint8_t place;       /* enum watcher_place */
    bool open, max_open; /* no upper bound: of the watcher, in the subtree */
    bool progress_notify, prev_kv, fragment, no_put, no_delete;
    bool refused; /* in hub.refused: had no room for the entry that is being given out */
    bool is_overwhelmed; /* and never will have */
    uint8_t bytes[];
};
/* 100,000 idle watchers must fit into 30 MB, hash tables included. */
_Static_assert(sizeof(struct watcher) <= 264, "an idle watcher has become larger");

enum item_kind {
    ITEM_CREATED,
    ITEM_REFUSED,
    ITEM_CANCELED,
    ITEM_REVOKED,
    ITEM_COMPACTED,
    ITEM_PROGRESS,
    ITEM_NOTICE,
    ITEM_EVENTS
};

/* One thing to send, in its stream's queue. */
struct item {
    struct item *next, **link;
    enum item_kind kind;
    int64_t watch_id;
    int64_t revision; /* for the header; ITEM_EVENTS: of the newest event */
    union {
        const char *reason;      /* ITEM_REFUSED, ITEM_REVOKED; static */
        struct watcher *watcher; /* ITEM_NOTICE */
    };
    int64_t compacted; /* ITEM_COMPACTED */
};

/* Events of one watcher for one message: always whole revisions. */
struct batch {
    struct item item;
    struct batch *next;      /* of the same watcher */
    struct watcher *watcher; /* NULL: the watcher is gone */
    struct chain events;     /* one link for each event */
    uint32_t revisions;
    /* The state before its newest revision, for queue_undo(). */
    uint32_t links_before;
    int64_t revision_before;
    size_t charge_before;
    bool fragment;
    /* The batch takes more revisions while this equals the stream's seal. */
    uint64_t seal;
    size_t charge; /* in the stream's backlog */
};

enum { STREAM_IDLE, STREAM_BUSY, STREAM_BUSY_MORE };

struct command {
    enum {
        COMMAND_OPEN,
        COMMAND_CREATE,
        COMMAND_CANCEL,
        COMMAND_PROGRESS,
        COMMAND_SENT,
        COMMAND_FLOOD,
        COMMAND_SURVEY,
        COMMAND_CLOSE
    } kind;
    struct command *next;
    struct watch_stream *stream;
    /* Counted towards the bound; 0: the command is part of its stream. */
    size_t size;
    struct usage_account *payer; /* of `size`; NULL while few requests are queued */
    union {
        int64_t watch_id; /* to cancel */
        struct watch_survey *survey;
    };
    struct watch_create create; /* its key and range end follow this struct */
};

struct progress_rate {
    int64_t position; /* the revision at the last measurement; 0: unknown */
    uint64_t speed;   /* revisions per second, before that */
};

struct watch_stream {
    struct watch_hub *hub;
    struct watch_guard *guard; /* may be NULL */
    const struct watch_transport *transport;
    void *arg;
    struct watch_stream *next, **link; /* all streams of the hub */
    struct watch_stream *dirty_next;
    bool dirty; /* in hub.dirty: there may be something to send */
    bool ended; /* end() was called: nothing more is sent */
    struct watcher *watchers, *stalled;
    uint32_t n_watchers, n_unsynced, n_notified;
    int64_t next_id;
    int64_t latest_start;  /* no watcher starts later than this */
    bool latest_left;      /* the watcher with that start has left */
    struct watcher *owner; /* the first watcher that got an event of the entry */
    uint64_t owner_entry;  /* hub.entries at that time */
    struct item *queue, **queue_end;
    uint32_t n_answers;  /* items other than events */
    uint32_t n_progress; /* how many of them are ITEM_PROGRESS */
    uint64_t seal;       /* changes when waiting batches may not take more revisions */
    int64_t answered;    /* revision of the last ITEM_PROGRESS */
    struct watch_stream *eager_next, **eager_link; /* in hub.eager, or NULL */
    uint64_t eager_until_ns;
    /* The batch that is being sent in fragments; not in the queue. */
    struct batch *pieces;
    uint32_t piece; /* its next event */
    size_t backlog; /* bytes of events in queue and pieces, overhead included */
    size_t sending; /* the messages that the transport has, if they are large */
    /* Taken by the transport since readers_measure(), and in the period before. */
    size_t sent_bytes, read_bytes;
    struct progress_rate progress;
    bool has_sent; /* since the last look at its lag */
    size_t watcher_bytes;
    struct usage_holding held_watchers, held_memory, held_events; /* stream_settle() */
    /*
     * IDLE: the transport has no message.  BUSY: it has one.  BUSY_MORE: it has one, and
     * the hub wants to know when it is sent.
     */
    _Atomic int state;
    _Atomic size_t requests, request_bytes; /* queued, and not carried out yet */
    /* Each of these is queued at most once at a time, so it can be part of the stream. */
    _Atomic bool sent_queued, flood_queued;
    struct command open, sent, flood, close;
};

/* Reads older parts of the log, or versions of keys, for unsynced watchers. */
struct pass {
    struct wal_reader *reader; /* NULL: not in use, or the pass belongs to a scan */
    struct scan *scan;         /* the scan that it belongs to; NULL: it reads the log */
    struct watch_index index;
    struct watcher *members;
    int64_t done; /* the members have everything up to here */
};
#define PASSES 4

/*
 * The size of one slice of reading: small, so that requests and live events do not wait
 * long.
 */
#define SLICE_BYTES (1u << 20)
/* A watcher joins a pass that is at most this many revisions behind its start. */
#define NEAR 4096

/* A version that a scan has found, and that will become an event. */
struct found {
    int64_t revision; /* stored here because most comparisons need nothing else */
    struct found_key *key;
};

/* A search for events among the versions of a range of keys; see scan.c. */
struct scan {
    struct pass pass; /* the members, and how far they are */
    enum { SCAN_UNUSED, SCAN_COLLECTS, SCAN_GIVES } state;
    struct buffer lo, hi;    /* internal keys; hi empty: up to the end of the space */
    struct buffer position;  /* COLLECTS: the key whose versions come next */
    uint64_t position_stamp; /* COLLECTS: continue at this stamp or below */
    int64_t to;              /* the newest revision that the window may hold */
    int64_t lowest;          /* the lowest revision in the window */
    /* From `given` on; COLLECTS: a heap, GIVES: in the log's order. */
    struct found *window;
    size_t n, capacity, given, bytes;
    uint64_t parked; /* for a scan without members: its rank in losing the last one */
};
#define SCANS 4

/* As of the last readers_measure(). */
struct readers {
    uint64_t measured_ns, looked_ns;
    int64_t newest;           /* the published revision */
    struct progress_rate own; /* the hub's */
    bool are_behind;
    uint64_t unpaced; /* revisions per second, before writers were paced */
    uint64_t calm_ns; /* that figure stays until then */
};

struct watch_hub {
    struct watch_hub_options options;
    struct one_thread hub_thread; /* or whoever frees the hub */
    uint64_t seed;
    struct thread thread;
    _Atomic uint64_t term; /* shown in answers */
    bool started;          /* [the thread that starts and frees the hub] */

    struct mutex lock;
    struct condition wake;                     /* [lock] there may be something to do */
    struct condition over;                     /* [lock] `stopped` */
    struct command *head, **tail;              /* [lock] */
    bool sleeping, stopping, stopped, exiting; /* [lock] */
    _Atomic bool pausing;                      /* [written with lock] */
    uint64_t wake_ns;    /* [lock] when the sleeping thread's timer is due */
    bool paused;         /* [lock] */
    bool borrowed;       /* [lock] a publisher has the turn */
    int stop_error;      /* [lock] */
    _Atomic int refusal; /* [written with lock] see watch_hub_refuse() */
    /* leaf; these three must be read together. */
    struct mutex published_lock;
    struct {
        uint64_t index;
        int64_t revision, compacted;
    } published;             /* [published_lock] */
    _Atomic uint64_t index;  /* a copy, for looking without the lock */
    _Atomic bool ask_guards; /* permissions have changed */
    _Atomic bool interested; /* there are watchers, so publish() must wake the hub */
    struct deferred deliver; /* lets a publisher send its events */

    /* Only the thread that has the turn uses the rest. */
    uint64_t limit;                 /* index that was published when the turn began */
    int64_t revision, compacted;    /* and its revisions */
    struct wal_reader *tail_reader; /* NULL: no watcher is synced */
    struct t4_slice ahead;          /* its last entry, if that is not given out yet */
    uint64_t entries;               /* entries given out so far, through any index */
    uint64_t tail_entries;          /* those given to synced watchers in this turn */
    int64_t done;        /* synced watchers have all events up to this revision */
    uint64_t done_index; /* between turns: they have the whole log up to here */
    struct watch_index synced;
    struct watcher *waiting;
    struct pass pass[PASSES];
    uint32_t next_pass; /* the pass whose turn comes next */
    /* The compacted revision that members were last checked against. */
    int64_t passes_compacted;
    /* The log is known not to reach back to this revision; 0: no such revision. */
    int64_t log_missing;
    struct watcher *below, **below_end;
    struct scan scan[SCANS];
    uint32_t next_scan; /* the scan whose turn comes next */
    uint64_t n_parked;  /* how often a scan has lost its last member */
    /* The warning about watches above the newest revision was logged. */
    bool told_of_later;
    struct watch_stream *streams, *dirty;
    struct hash_table ids; /* hash of (stream, id) */
    uint64_t n_streams, n_watchers, n_unsynced;
    struct block_account *memory; /* for events that wait or are being sent */
    size_t backlog;               /* total of all streams */
    /* In the backlog, and in messages that are being made. */
    uint64_t n_events;
    uint64_t n_sent;     /* events passed to the transport */
    uint32_t n_messages; /* for metric_sample() */
    uint64_t n_notified; /* watchers with progress_notify */
    uint64_t next_tick_ns;
    struct watch_stream *eager; /* those that have just asked for progress */
    int64_t announced;          /* they have been told of this revision; 0: look again */
    uint64_t announce_ns;       /* they are told nothing more before this time */
    uint64_t
        retry_ns; /* when streams that got no memory at all try again; 0: none waits */
    struct readers readers;
    uint64_t n_batches;      /* made so far */
    uint64_t paced_until_ns; /* see pace() */
    bool pacing;             /* new entries wait until then */
    struct watcher *owner;   /* like a stream's, for the bound `revision_bytes` */
    uint64_t owner_entry;
    struct watcher *refused;   /* had no room for the current entry; stalled after it */
    struct mvcc_reader reader; /* for values, during one slice of entries */
    bool reads_all;            /* the engine was complete when the reader began */
    bool reading;
    uint64_t bytes_read;  /* bytes of values that were read for scans */
    struct chain scratch; /* the head of a message */
    struct buffer ikey;
    int ended;        /* the error that streams get (stopped, or failed); 0: running */
    int refusal_seen; /* `refusal`, as of this turn */
};

/* stream.c */
void stream_command(struct watch_hub *h, struct command *c);
void stream_free(struct watch_stream *s);
static inline struct usage_account *
stream_account(const struct watch_stream *s)
{
    return s->guard != NULL ? s->guard->account : NULL;
}
/* Brings the charges to the stream's account up to date. */
void stream_settle(struct watch_stream *s);
/* Cancels the watchers that their guards no longer permit. */
void streams_ask_guards(struct watch_hub *h);
/* Ends all streams with an error, and all that are opened later. */
void streams_end(struct watch_hub *h, int error);
/* Ends the streams if `refusal` has just been set. */
void streams_follow_refusal(struct watch_hub *h);
/*
 * Ends a watcher because its next events are compacted.  Events that it got before are
 * still sent.
 */
void watcher_compacted(struct watcher *w, int64_t compacted);
/*
 * Sends messages without events to watchers with progress_notify that were idle.  Returns
 * the earliest time at which the next can be due.
 */
uint64_t streams_notify(struct watch_hub *h, uint64_t now_ns);
/* Announces hub.done to streams that have just asked for progress, unless it is too soon. */
void streams_announce(struct watch_hub *h);
static inline bool
streams_await_announcement(const struct watch_hub *h)
{
    return h->eager != NULL && h->announced != h->done;
}

/* readers.c: cheap enough for every turn. */
void readers_measure(struct watch_hub *h);

/* survey.c */
void survey_run(struct watch_hub *h, struct watch_survey *survey);

/* queue.c */
struct item *queue_answer(struct watch_stream *s, enum item_kind kind, int64_t watch_id,
                          int64_t revision);
/* Tells a synced watcher that it has everything up to hub.done. */
void queue_notice(struct watcher *w, uint64_t now_ns);
/* Returns true if the stream has room for the events of another revision. */
bool queue_has_room(const struct watch_stream *s);
/* Returns true if the watcher already has an event of this revision. */
bool queue_has_revision(const struct watcher *w, int64_t revision);
/* Adds an encoded event to the watcher's queue. */
void queue_event(struct watcher *w, int64_t revision, struct block *event);
/* Takes back the events of the newest revision that the watcher got. */
void queue_undo(struct watcher *w);
/* Updates the metrics. */
void queues_tell(struct watch_hub *h);
/*
 * For a watcher that ends: queue_drop() drops its events, except fragments that were
 * begun; queue_orphan() still sends them.
 */
void queue_drop(struct watcher *w);
void queue_orphan(struct watcher *w);
void queue_free(struct watch_stream *s);
/* Sends as much as possible on all dirty streams. */
void queues_pump(struct watch_hub *h);
void queue_mark_dirty(struct watch_stream *s);

/* follow.c */
/* Adds a watcher to a place; removes it before it is freed. */
void follow_place(struct watch_hub *h, struct watcher *w, enum watcher_place place);
void follow_displace(struct watch_hub *h, struct watcher *w);
/* Both move a watcher that already has a place. */
void follow_move(struct watch_hub *h, struct watcher *w, enum watcher_place place);
void follow_join(struct watch_hub *h, struct watcher *w, struct pass *p);
/* Stalls the watchers that had no room for the last entry. */
void follow_stall_refused(struct watch_hub *h);
/* Called when enough of a stream's backlog has been sent. */
void follow_unstall(struct watch_stream *s);
/* Gives synced watchers everything up to hub.limit. */
void follow_tail(struct watch_hub *h);
/* The same, but stops before it becomes expensive.  follow_tail() does the rest. */
void follow_tail_briefly(struct watch_hub *h);
/* Does a slice of one pass, or more if the log grows fast. */
void follow_passes(struct watch_hub *h);
/* Returns true if follow_passes() has something to do. */
bool follow_has_passes(struct watch_hub *h);
void follow_close(struct watch_hub *h);
/* Makes all watchers unsynced, and closes the readers. */
void follow_detach(struct watch_hub *h);
/* Continues at the published state, in a log that may have a gap. */
void follow_attach(struct watch_hub *h);
/* The log or the engine cannot be read: reports it, and ends all streams. */
void follow_failed(struct watch_hub *h, const struct error *error);

/* scan.c */
/*
 * Puts a watcher that starts before the oldest log entry into a scan, or lets it wait for
 * one.
 */
void scans_take(struct watch_hub *h, struct watcher *w);
/* Does a slice of work, or more if the log grows fast. */
void scans_run(struct watch_hub *h);
/* Returns true if scans_run() has something to do. */
bool scans_have_work(struct watch_hub *h);
/* Called when hub.compacted has grown. */
void scans_overtaken(struct watch_hub *h);
/* Called when the last member has left a scan. */
void scan_left(struct watch_hub *h, struct scan *s);
/* Frees all scans.  No watcher may be in one. */
void scans_close(struct watch_hub *h);

/* event.c */
/*
 * Gives the entry's events to the watchers of an index.  *revision: that of the database
 * after the entry.  CORRUPT: the entry cannot be decoded.  Other errors come from reading
 * a previous value.
 */
t4_status events_of_entry(struct watch_hub *h, struct watch_index *ix,
                          struct t4_slice entry, int64_t *revision, struct error *error);
/* The same for one version of a user key in mvcc, and the change that made it. */
t4_status events_of_version(struct watch_hub *h, struct watch_index *ix,
                            struct t4_slice key, int64_t revision, bool deleted,
                            struct error *error);
/* Estimates the entry's work for the synced watchers.  May stop early above `most`. */
size_t events_cost(struct watch_hub *h, struct t4_slice entry, size_t most);
/* Starts the reader for values.  Otherwise, the first value that is needed starts it. */
t4_status events_begin_slice(struct watch_hub *h, struct error *error);
/* Ends the reader.  Call this before sending anything. */
void events_end_slice(struct watch_hub *h);

#endif
