/*
 * sleepers.h - scrubs the databases that sleep, and remembers which have lost objects.
 *
 * Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FLEET_SLEEPERS_H
#define FLEET_SLEEPERS_H

#include "fleet/fleet.h"
#include "format/scrub_record.h"

struct sleepers *sleepers_new(struct fleet *f);
void sleepers_start(struct sleepers *s);
void sleepers_stop(struct sleepers *s);
void sleepers_free(struct sleepers *s);

/* Has it checked soon, and again until its store is complete.  `loss` may be NULL. */
void sleepers_suspect(struct sleepers *s, const char *name, uint64_t id,
                      const struct store_loss *loss);
/* If it is a suspect, checks it now: something may have repaired or removed it. */
void sleepers_hurry(struct sleepers *s, const char *name);
/* It opens, so its node takes the loss over, unless another database of that name had it. */
void sleepers_take(struct sleepers *s, const char *name, uint64_t id,
                   struct store_loss *out);
/*
 * OK if a sleeper's directory is only a cache.  CORRUPT: its store may lack something.
 * Otherwise the store has not answered.  It blocks.
 */
t4_status sleepers_check(struct sleepers *s, const char *name, uint64_t id);

/* The name of the server's own database.  Those of its branches begin with it. */
const char *sleepers_own_name(const struct sleepers *s);
/*
 * Calls `branch`, unless that is NULL, with the last word of each of its children.  Then calls fn,
 * if it sleeps and is ours.  NOTFOUND: it has gone.  It blocks, and only one thread may use it.
 */
typedef t4_status sleeper_fn(void *arg, struct object_store *store,
                             uint64_t retention_ns);
t4_status sleepers_visit(struct sleepers *s, const char *name, sleeper_fn *fn,
                         void (*branch)(void *arg, const char *word), void *arg);

/* True if the disk was too full to wake a tenant, after the last fleet_make_room(). */
bool fleet_lacks_room(const struct fleet *f);
/* The same now, for the live branches of a server without a catalog.  It blocks. */
bool fleet_lacks_room_for_branches(struct fleet *f);

/* All zeros while nothing is late, and on the servers that do not scrub. */
struct scrub_delays {
    uint64_t pass_ms;  /* without a finished pass over the server's own database */
    uint64_t round_ms; /* without a round that has reached all sleepers */
    size_t n_failing;  /* databases in which the visit to a sleeper keeps failing */
    char name[FLEET_NAME_BYTES]; /* of one such sleeper */
};
struct scrub_delays fleet_scrub_delays(struct fleet *f);

/* Calls fn for each database that has lost objects, asleep or awake, without a lock. */
typedef void fleet_loss_fn(void *arg, const char *name, const struct store_loss *loss);
void fleet_list_losses(struct fleet *f, fleet_loss_fn *fn, void *arg);
void fleet_suspect(struct fleet *f, const char *name);
/* True while it has a loss, or may have one that no check has confirmed yet. */
bool fleet_suspects(struct fleet *f, const char *name);

#endif
