/*
 * scrubbing_int.h - the thread that scrubs the store while this server leads, or is a standby's copier.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_SCRUBBING_INT_H
#define NODE_SCRUBBING_INT_H

#include "format/store_damage.h"
#include "node/core/core_int.h"

enum scrub_wish { SCRUB_CHECK = 1, SCRUB_PASS = 2, SCRUB_ANEW = 4 };

struct scrubbing {
    struct core *core;
    void (*repair)(void *arg, const struct store_damage *damage);
    void *arg;
    struct object_store *store; /* a view with its own object_cancel() */
    struct lazy_thread thread;
    struct timer delay; /* so that a short term starts no thread */
    _Atomic uint64_t end_slot;
    _Atomic unsigned wishes;
    _Atomic bool is_confirming; /* a known loss of history, before it asks for a repair */
    _Atomic bool is_stuck;      /* as in struct scrub_view */
    struct scrub *scrub;        /* [thread] */
};

/* Set the first three members before. */
void scrubbing_start(struct scrubbing *s);
/* This server leads or follows its store, and the chain ends at `end_slot`.  Any thread. */
void scrubbing_begin_term(struct scrubbing *s, uint64_t end_slot);
/* Any thread. */
void scrubbing_ask(struct scrubbing *s, enum scrub_wish wish);
/* These two accept one that has not started. */
void scrubbing_stop(struct scrubbing *s);
void scrubbing_free(struct scrubbing *s);

#endif
