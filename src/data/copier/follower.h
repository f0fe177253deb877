/*
 * follower.h - keeps a standby's copy of one database and its branches up to date.
 *
 * It has no state that the two stores lack, so it may be replaced at any moment, and several may
 * run.  One thread calls it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef COPIER_FOLLOWER_H
#define COPIER_FOLLOWER_H

#include "log/objectlog/objectlog.h"

struct follower_options {
    struct env *env;
    struct object_store *source, *target; /* of main; they outlive the follower */
    struct objectlog *site;               /* of the store with the object `site` */
    uint64_t timeout_ns;
    uint64_t keep_ns; /* the target keeps what the source has deleted for this long */
    /* Optional.  Each pruning raises it to when the last such history goes, by env_now_ns(). */
    _Atomic uint64_t *keeps_until_ns;
    /*
     * With this, other threads prune and copy checkpoints, and call it when one has arrived.
     * Without it, the caller's thread does that work, and the log waits.
     */
    void (*wake)(void *arg);
    void *arg;
};

struct follower_progress {
    /* The target has every entry that the source had then, by env_now_ns().  0: not yet. */
    uint64_t fresh_ns;
    bool is_settled;         /* it also has the checkpoints and the registries */
    int64_t revision;        /* of main's copy */
    struct lock_object lock; /* of main in the source */
    bool is_in_use;          /* a server holds one of the source's locks */
    uint64_t manifests;      /* changes with them */
    uint64_t registries;     /* changes with them; 0: it was never forked */
};

struct follower;
struct follower *follower_new(const struct follower_options *options);
/* Makes a round end soon, and all later ones fail.  Any thread. */
void follower_cancel(struct follower *f);
void follower_free(struct follower *f); /* accepts NULL */

/*
 * Copies what is new.  Exact rounds visit every branch in turn, and keep none whose removal is proven.
 * It fills *out even if it fails.  PRECONDITION: the source has another history.  CORRUPT: it is
 * damaged or empty.  CANCELLED: the target is no longer a standby, or a slot is missing
 * from it.  The caller must then free this follower.
 */
t4_status follower_round(struct follower *f, bool is_exact, struct follower_progress *out,
                         struct error *error);
/* Deletes what has been kept long enough.  Call it after a successful round.  False: it is busy. */
bool follower_prune(struct follower *f);
/* Prunes now and then while t4 forget waits for that, and returns true until it is done. */
bool follower_forget(struct follower *f);
/* Without options.wake: the time from the last pruning until more can go.  UINT64_MAX: none. */
uint64_t follower_prunes_again_in(const struct follower *f);

#endif
