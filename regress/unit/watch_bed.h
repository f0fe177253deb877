/*
 * watch_bed.h - for tests of the watch hub: a store to watch, and clients that check
 * everything they receive.
 *
 * The store is a real log in its own folder, with real versions over the memory engine.
 * The reference is a plain array of all events. A client is a transport. It decodes each
 * message and checks it at once against the reference and the earlier messages:
 *
 *   - events: exactly those that match the range and filters from the start revision,
 *     each once, in order, with every field right. A revision never spans two messages,
 *     except as consecutive fragments. No event is unpublished or follows a cancel.
 *   - header: the ids, and a revision below which nothing is missing
 *   - responses: in request order. A progress message follows every event it covers.
 *   - the transport never holds two messages
 *
 * `why` keeps the first violation, and the bed's functions fail the test with it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef WATCH_BED_H
#define WATCH_BED_H

#include <limits.h>

#include "base/env/thread.h"
#include "data/watch/watch.h"
#include "engine_bed.h"
#include "format/wire/etcd_error.h"
#include "pb/etcd/rpc.pb-c.h"

#define BED_KEYS 48 /* "k00" to "k47" */
#define BED_EVENTS 200000
#define BED_CLUSTER 0xc1u
#define BED_MEMBER 0x3eu
#define BED_TERM 7u

struct past {
    int64_t revision;
    int key;
    bool deleted;
    struct t4_slice value;
    int64_t create_revision, version, lease;
    const struct past *before; /* same key's previous event; NULL or deleted: no value */
};

struct watch_bed {
    char dir[PATH_MAX];
    struct bed engine;
    struct wal *wal;
    struct mvcc *mvcc;
    struct watch_hub *hub;
    struct watch_hub_options options;
    struct metrics metrics;
    struct wal_group group; /* entries not yet written */
    uint64_t group_index[64];
    int64_t group_revision[64];
    struct chance chance;

    struct mutex lock;
    struct condition changed;
    char why[400];                    /* [lock] */
    struct past *past;                /* [lock] BED_EVENTS */
    size_t n_past;                    /* [lock] */
    const struct past *now[BED_KEYS]; /* [lock] newest event of each key */
    int64_t revision;                 /* [lock] of the newest entry made */
    uint64_t index;                   /* [lock] */
    int64_t written;                  /* [lock] revision in the log */
    uint64_t written_index;           /* [lock] */
    /* [lock] being passed to the hub, which never sends more */
    int64_t published, compacted;
    int64_t told;           /* [lock] known to the hub: new watches start here or above */
    int64_t next_compacted; /* [lock] compaction in an entry not yet published */
    int64_t largest;        /* [lock] most bytes of events in one revision */
    uint64_t failures;      /* [lock] calls of failed() */
    int64_t most_backlog;   /* [lock] */
    bool saw_unsynced;      /* [lock] */
};

enum watched_state {
    WATCHED_ASKED,
    WATCHED_REFUSED,
    WATCHED_CREATED,
    WATCHED_CANCELED,
    WATCHED_COMPACTED
};

/* A watch as its client sees it. */
struct watched {
    struct watched *next;
    struct t4_slice key, end;
    struct watch_create request;
    const char *refusal; /* expected refusal text, or NULL */
    enum watched_state state;
    bool cancel_asked;
    int64_t id, from; /* first revision */
    int64_t asked_at; /* `told` at the time of the request */
    int64_t newest;   /* revision of the newest event */
    int64_t progress; /* newest progress message that covers it */
    size_t at;        /* position in the reference */
    uint64_t events, messages, fragments, notices, with_prev, without_prev;
};

struct client {
    struct watch_bed *bed;
    struct watch_stream *stream;
    struct watched *watched, **end; /* in order of request */
    struct watched *open_fragment;
    bool reading;   /* takes messages as they come; if false, holds one */
    bool owes;      /* a message was not yet reported sent */
    bool unchecked; /* [const] its messages are not checked */
    int ended;      /* error, or 0 while open */
    bool closed;
    int64_t progress_asked[256], progress_newest;
    uint64_t n_asked, n_progress;
    uint64_t messages;
};

#define FROM(n) (&(struct watch_create){.start_revision = (n)})

/* Fills in defaults; change b->options and b->engine.ops before watch_bed_start(). */
struct watch_bed *watch_bed_new(void);
void watch_bed_start(struct watch_bed *b);
/*
 * Simulates a restart without a log. The new log starts after all existing entries, so
 * earlier events exist only as versions. No client may be open, and everything must be
 * published.
 */
void bed_lose_log(struct watch_bed *b);
/* Drops as many log segments as possible while everything keeps running. */
void bed_drop_segments(struct watch_bed *b);
void watch_bed_free(struct watch_bed *b);
/* Ends the test if a check has failed. */
void watch_bed_check(struct watch_bed *b);

struct change {
    int key;
    bool delete;
    size_t bytes; /* of the value */
};
/* Adds an entry with n changes (0: it changes no key). bed_write() writes it. */
void bed_entry(struct watch_bed *b, const struct change *changes, size_t n);
void bed_compaction(struct watch_bed *b, int64_t revision);
void bed_write(struct watch_bed *b);   /* writes and syncs, but does not publish */
void bed_publish(struct watch_bed *b); /* publishes what is written */
void bed_put(struct watch_bed *b, int key, size_t bytes); /* all three steps */
/* A random entry. */
void bed_random_entry(struct watch_bed *b, struct chance *c);
/* Flushes everything to the engine, and compacts it there. */
void bed_flush(struct watch_bed *b);

struct client *client_open(struct watch_bed *b, bool reading);
/* `range` is "k", "k end" or "k *" (no upper bound). *options (or NULL) sets the rest. */
struct watched *client_watch(struct client *c, const char *range,
                             const struct watch_create *options);
struct watched *client_watch_range(struct client *c, struct t4_slice key,
                                   struct t4_slice end,
                                   const struct watch_create *options,
                                   const char *refusal);
void client_cancel(struct client *c, struct watched *w);
void client_progress(struct client *c);
void client_stop_reading(struct client *c);
void client_read(struct client *c);   /* resumes reading */
void client_report(struct client *c); /* reports one message as sent, if there is one */
/* Waits until every request is answered and every watch has all published events. */
void client_settle(struct client *c);
/* Waits for a response (a refused create) that follows all earlier requests. */
void client_barrier(struct client *c);
void client_close(struct client *c);
/* Waits until `condition` is true. It is called with the bed's lock held. */
void bed_wait(struct watch_bed *b, const char *what, bool (*condition)(void *arg),
              void *arg);

#endif
