/*
 * copier_int.h - what the files of copier/ share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef COPIER_COPIER_INT_H
#define COPIER_COPIER_INT_H

#include "base/env/thread.h"
#include "base/memory.h"
#include "data/copier/copier.h"
#include "format/archive.h"
#include "format/codec/codec.h"

#define COPIER_THREADS 8u
#define COPIER_THREADS_MAX 32u
#define COPIER_QUEUE 64u

enum presence { OBJECT_ABSENT, OBJECT_LISTED, OBJECT_CHECKED };

struct copier {
    struct copier_options options; /* [const] */
    struct thread thread[COPIER_THREADS_MAX];
    size_t n_threads, max_threads;
    bool has_listed; /* the target */

    struct mutex lock;
    struct condition work, room, pause; /* for workers, for the caller, between tries */
    struct copy_task *queue[COPIER_QUEUE]; /* [lock] a ring */
    size_t first, queued, running;         /* [lock] */
    uint64_t held;                         /* [lock] bytes of queued and running tasks */
    bool is_closed, is_cancelled;          /* [lock] */
    struct error failure;                  /* [lock] the first since copier_wait() */
    struct known_key *known;               /* [lock] a hash table */
    size_t n_known, capacity;              /* [lock] */
};

/* One database in one attempt at a round. */
struct round {
    struct copier *copier;
    struct database_image *image;
    const struct database_image *previous, *wanted; /* either may be NULL */
    bool is_last_attempt;
    /* For a standby: several slots are in flight, and none is newer than its manifest or lock. */
    bool is_following;
    unsigned n_in_flight;
    /* Optional.  Gets the checkpoint of a re-seed instead of the target, if that has its key. */
    struct buffer *seed;
    struct buffer body; /* from round_get() */
    struct error *error;
};

/* The target's version of an object that changes. */
struct target_object {
    struct buffer text;
    struct t4_object_info version;
};

/* request.c.  A version without a tag stands for no object. */
t4_status copier_get_version(struct copier *c, struct t4_slice key, struct buffer *out,
                             struct t4_object_info *version, struct error *error);
[[nodiscard]] t4_status copier_swap(struct copier *c, struct t4_slice key,
                                    struct t4_slice body, struct t4_object_info *version,
                                    struct error *error);

/* sync.c */
t4_status sync_copy(struct copier *c, struct copier_object o, struct buffer *body,
                    struct error *error);

/* known.c: what the target has. */
enum presence known_get(struct copier *c, struct t4_slice key);
void known_raise(struct copier *c, struct t4_slice key, enum presence to);
t4_status known_list(struct copier *c, struct error *error);
void known_forget(struct copier *c);

/* object.c.  round_get() checks the object, and round_put() queues what it has read. */
t4_status copier_check(const struct copier *c, const struct copier_object *o,
                       struct t4_slice body, struct error *error);
t4_status round_get(struct round *r, struct branch_folder folder, const char *key);
[[nodiscard]] t4_status round_put(struct round *r, struct branch_folder folder,
                                  const char *key);
[[nodiscard]] t4_status round_copy(struct round *r, const char *key);
enum presence round_presence(const struct round *r, const char *key);
t4_status round_damaged(const struct round *r, const char *key);
t4_status round_diverged(const struct round *r);

/* queue.c.  Takes over a body that is checked. */
[[nodiscard]] t4_status copier_add_body(struct copier *c, const struct copier_object *o,
                                        struct buffer *body, struct error *error);
/* Ends the threads of an empty queue. */
void copier_rest(struct copier *c);
/* Ends the pauses between tries, for good.  Any thread. */
void copier_cancel(struct copier *c);

/* files.c */
t4_status round_copy_checkpoints(struct round *r, const struct registry *registry);

/* chain.c, in this order.  NOTFOUND: start the round again. */
t4_status round_plan_chain(struct round *r);
t4_status round_copy_archives(struct round *r);
t4_status round_copy_slots(struct round *r, uint64_t end);
t4_status round_copy_tail(struct round *r);
/* Finds the image's revision and time if only an archive has the last entry. */
t4_status round_read_archived_end(struct round *r);

/* chain.c, for a standby.  These continue at image->end. */
t4_status round_check_end(struct round *r);
/*
 * Copies the slots below `until` that archives hold.  Each archive follows its slots, and raises
 * *floor.  With `is_history`, nobody reads this part yet, so whole archives need no slots.
 */
t4_status round_unpack_archives(struct round *r, struct chain_floor *floor,
                                uint64_t until, bool is_history);
t4_status round_read_to_end(struct round *r);
/* Raises *slot to the first one below image->end that the source does not list, or to that end. */
t4_status round_skip_listed_slots(struct round *r, uint64_t *slot);

/* round.c */
t4_status round_decoded(const struct round *r, const char *key, t4_status status);
t4_status round_read_roots(struct round *r); /* the lock and the manifest */
t4_status round_read_registry(struct round *r);
t4_status round_copy_cluster(struct round *r);

#endif
