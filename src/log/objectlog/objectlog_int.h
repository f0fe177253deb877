/*
 * objectlog_int.h - shared by the files of this folder.
 *
 * store.c   one request with its retries; the two conditional writes and their outcomes
 * open.c    what the store holds; bootstrap
 * take.c    take-over; the holder's changes to its lock
 * log.c     reads the chain
 * append.c  appends to it, several segments in flight
 * archive.c reads and makes archives
 * survey.c  says where the chain ends, and why
 * damage.c  replaces damaged slots
 *
 * Locks: objectlog.lock is a leaf.  note_lock is held while the callback `degraded` runs,
 * and no other lock of this folder is taken under it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef OBJECTLOG_OBJECTLOG_INT_H
#define OBJECTLOG_OBJECTLOG_INT_H

#include "base/env/lazy.h"
#include "format/archive.h"
#include "format/codec/codec.h"
#include "log/objectlog/newest.h"
#include "log/objectlog/objectlog.h"
#include "log/objectlog/own_segments.h"
#include "log/objectlog/survey.h"

/* The tag of an object that is changed by compare-and-swap, as received. */
struct tag {
    uint32_t length;
    char bytes[T4_TAG_MAX];
};

/* A segment on its way into a slot. */
struct flight {
    struct objectlog *chain;
    struct lazy_thread thread; /* puts the segments of this place, one after the other */
    bool has_thread;           /* that is set up */
    bool is_queued;            /* [lock] the thread has yet to take it */
    bool is_decided;           /* [lock] status and error are set */
    uint64_t slot;             /* [lock] */
    struct segment head;       /* without its payload */
    uint8_t hash[HASH_BYTES];
    struct buffer body, there; /* there: the object that was found in a slot instead */
    t4_status status;
    struct error error;
};

struct objectlog {
    struct objectlog_options options;
    struct one_thread caller; /* has everything that is not marked [lock] */
    struct mutex lock;
    struct condition wake; /* ends pauses */
    bool stop;             /* [lock] */
    struct mutex note_lock;
    bool is_degraded;  /* [note_lock] */
    unsigned repeated; /* [note_lock] how many failed requests are being repeated */
    struct buffer scratch, object, raw;

    struct lock_object leader;
    struct tag leader_tag;
    bool has_leader;
    struct manifest_object manifest;
    /* When the store last replaced the manifest, and last throttled that; 0: never. */
    uint64_t manifest_written_ns, manifest_throttled_ns;
    struct tag manifest_tag;
    bool has_manifest;
    struct cluster_object cluster;
    bool has_cluster;
    struct registry registry;
    struct tag registry_tag;
    bool has_registry;
    uint32_t wanted_format; /* objectlog_want_format() */
    objectlog_own_fn *own;  /* may be NULL */
    void *own_arg;

    uint64_t index;             /* how far the chain has come, for the lock */
    int64_t revision;           /* 0: not known yet */
    struct objectlog_loss loss; /* an accepted loss, for the take-over */
    /* Where the next read starts; zeros: at the first entry. */
    struct chain_floor begin;
    uint64_t seen_term; /* the highest term in the chain when it was read */
    uint64_t term;      /* our own; 0: not taken over */
    uint64_t fence_slot;
    bool term_was_used;
    enum log_end
        broken; /* why the last read has failed; END_TRUE: not because of the log */
    uint64_t failed_slot;
    uint64_t ahead_to;  /* slots below this are already being fetched */
    uint64_t listed_to; /* a listing has shown no slot from here on; 0: unknown */
    /* No object of a lower term can reach this slot or a later one. */
    uint64_t settled;
    bool positioned;          /* objectlog_read() has come to the fence */
    struct chain_floor place; /* the end of what was accepted */
    /* The same including segments in flight; next_slot: [lock]. */
    struct chain_floor end;

    struct flight flights[WINDOW_MAX];
    unsigned oldest, n_flights; /* [lock] a ring */
    struct condition decision;  /* a flight was decided */
};

/*
 * How long a request is repeated.  SETTLE: until it is decided, however long that takes
 * (a leader's slot).  TRY: as long as its outcome is unknown; after a few certain
 * failures it returns.
 */
enum persistence { TRY, SETTLE };
#define TRIES OBJECT_TRIES /* after certain failures, with persistence TRY */

/* Pauses before try number `tries`.  CANCELLED: told to stop. */
t4_status objectlog_pause(struct objectlog *c, unsigned tries, struct error *error);

t4_status objectlog_head(struct objectlog *c, const char *key,
                         struct t4_object_info *info, struct error *error);
/* Reads a whole object; NOTFOUND is an answer. */
t4_status objectlog_get(struct objectlog *c, const char *key, size_t limit,
                        struct buffer *out, struct tag *tag, enum persistence how,
                        struct error *error);
/*
 * Stores `body` under a condition (tag NULL: only if absent).  OK: it is stored, and
 * *new_tag is its tag.  PRECONDITION: the precondition failed, and *current holds the
 * existing object.  `mine` recognises our own body by its put id.
 */
[[nodiscard]] t4_status objectlog_put(struct objectlog *c, const char *key,
                                      struct t4_slice body, const struct tag *tag,
                                      bool (*mine)(struct t4_slice object, void *arg),
                                      void *arg, enum persistence how,
                                      struct buffer *current, struct tag *new_tag,
                                      struct error *error);
/* The same for a new object that its bytes identify.  `hash` is their SHA-256, or NULL. */
[[nodiscard]] t4_status objectlog_put_new(struct objectlog *c, const char *key,
                                          struct t4_slice body, const uint8_t *hash,
                                          enum persistence how, struct buffer *current,
                                          struct error *error);

/* For objectlog_put(): return whether the object has this put id. */
bool objectlog_is_my_lock(struct t4_slice object, void *put_id);
bool objectlog_is_my_manifest(struct t4_slice object, void *put_id);
bool objectlog_is_my_segment(struct t4_slice object, void *put_id);
void objectlog_new_put_id(struct objectlog *c, uint8_t id[PUT_ID_BYTES]);
/* For objectlog_put(): returns whether the object equals the struct buffer. */
bool objectlog_is_buffer(struct t4_slice object, void *buffer);
/* branches.c.  These return INVALID for a prefix that no server may lead. */
t4_status objectlog_refuse_removed(const char *url, struct error *error);
t4_status objectlog_refuse_alias(struct objectlog *c, struct error *error);
/* Runs `meanwhile` while it reads the parent's registry, and passes its failure on. */
t4_status objectlog_check_registered(struct objectlog *c,
                                     t4_status (*meanwhile)(struct objectlog *,
                                                            struct error *),
                                     struct error *error);
/* These make c->object the current version.  After an error, the last good one stays. */
t4_status objectlog_adopt_lock(struct objectlog *c, const struct tag *tag,
                               struct error *error);
t4_status objectlog_adopt_manifest(struct objectlog *c, const struct tag *tag,
                                   struct object_version known, struct error *error);
t4_status objectlog_read_lock(struct objectlog *c, struct error *error);
[[nodiscard]] t4_status objectlog_create_lock(struct objectlog *c,
                                              const struct lock_object *first,
                                              struct error *error);
t4_status objectlog_read_manifest(struct objectlog *c, struct error *error);
/* Swaps the lock to `next`, which becomes the current one if that succeeds. */
[[nodiscard]] t4_status objectlog_swap_lock(struct objectlog *c,
                                            const struct lock_object *next,
                                            enum persistence how, struct error *error);
/*
 * Checks one object of the chain against what was accepted before it (*t).  Passes the
 * entries of an accepted segment to fn, and counts objects to skip.  CORRUPT, or
 * PRECONDITION (a higher term).  `hash` is its SHA-256, or NULL if that is not known.
 */
t4_status objectlog_accept(struct objectlog *c, const char *key, struct t4_slice object,
                           const uint8_t *hash, objectlog_entry_fn *fn, void *arg,
                           struct objectlog_tail *t, struct error *error);
/* The same for a decoded object.  Without `fn`, it leaves the entries unread. */
t4_status objectlog_accept_decoded(struct objectlog *c, const char *key,
                                   struct t4_slice object, const struct segment *s,
                                   const uint8_t *hash, objectlog_entry_fn *fn, void *arg,
                                   struct objectlog_tail *t, struct error *error);
/* Reads archives from t->next_slot at least up to the manifest's floor. */
t4_status objectlog_read_archives(struct objectlog *c, objectlog_entry_fn *fn, void *arg,
                                  struct objectlog_tail *t, struct error *error);
/* Makes an archive from the slots, for a reader that has failed at *t. */
[[nodiscard]] t4_status objectlog_replace_archive(struct objectlog *c,
                                                  const struct objectlog_tail *t,
                                                  struct error *error);
/* INVALID: the reader needs a part of the log below the manifest's `archive`. */
t4_status objectlog_expired(const struct objectlog *c, struct error *error);
t4_status objectlog_damaged(const char *key, t4_status status, struct error *error);
t4_status objectlog_broken(const char *key, struct error *error, const char *what);
t4_status objectlog_led_by(const char *key, uint64_t term, struct error *error);
/* damage.c.  The put id is marked if this take-over gives up a damaged end. */
void objectlog_new_fence_id(struct objectlog *c, uint8_t id[PUT_ID_BYTES]);
bool fence_is_marked(const struct segment *fence);
/* After the take-over's fence: swaps the damaged slots of c->loss for fences like it. */
t4_status objectlog_give_up_end(struct objectlog *c, struct segment *fence,
                                struct error *error);
/* append.c: tells options.note_slot that the slot holds this object. */
void objectlog_note_slot(struct objectlog *c, uint64_t slot, const struct segment *head,
                         struct t4_slice object);
/* append.c: ends the threads, and waits for their requests in progress. */
void objectlog_end_flights(struct objectlog *c);

static inline struct objectlog_tail
tail_at(const struct chain_floor *place)
{
    struct objectlog_tail t = {place->next_slot, place->last_index, .term = place->term};

    memcpy(t.hash, place->hash, HASH_BYTES);
    return t;
}

/* Reads of the chain use no slot from this one on. */
static inline uint64_t
objectlog_slot_limit(const struct objectlog *c)
{
    return c->options.assumed_manifest != NULL ? c->options.assumed_end : UINT64_MAX;
}

#endif
