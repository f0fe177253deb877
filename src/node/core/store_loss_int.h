/*
 * store_loss_int.h - keeps what the store is known to have lost, also across a restart.
 *
 * During a LOSS_OF_RECOVERY nothing is acknowledged as durable in the store, and the
 * local log is kept.  See also core_writes_await_repair().  Only leadership.lock is taken inside the lock.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_STORE_LOSS_INT_H
#define NODE_STORE_LOSS_INT_H

#include "base/env/thread.h"
#include "node/store_loss.h"

struct core;

struct known_loss {
    struct mutex lock;
    struct store_loss found; /* [lock] by the scrub, the leader, or the last process */
    struct store_loss shown; /* [lock] that, unless the lock or the manifest is lost */
    _Atomic enum loss_level level; /* [lock to set] of `shown` */
    enum loss_level saved;         /* [keeper] */
    struct store_watch own_watch;  /* use options.watch, which may be another */
};

void store_loss_init(struct core *c);
void store_loss_free(struct core *c);
/* The file in the data directory. */
void store_loss_load(struct core *c);
void store_loss_save(struct core *c);
/* With NULL, it only asks leadership again. */
void store_loss_set(struct core *c, const struct store_loss *found);
void store_loss_look(struct core *c, struct store_loss *out);

#endif
