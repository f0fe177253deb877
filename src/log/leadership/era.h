/*
 * era.h - begins an era in a store: the one way in which a command continues after a loss.
 *
 * t4 recover, a re-seed, a forced promotion and the restore of a backup all end here.  They differ
 * in the copy that they have chosen, and in how they keep other writers out of the chain.
 *
 * An example: the chain ends at entry 40 and revision 33, and the chosen disk has the entries up to
 * 42.  We append 41 and 42 as they are.  Entry 43 then jumps the revisions above all that any
 * other copy may have used, and adds the era.  A disk that went on to an entry 43 of its own lacks
 * that era, so its server steps aside (node/core/succession.c).
 *
 * The caller's thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef LEADERSHIP_ERA_H
#define LEADERSHIP_ERA_H

#include "format/jump.h"
#include "log/objectlog/objectlog.h"
#include "log/wal/wal.h"

/* The origins of reset entries.  After the first, a member gives up its tail without being asked. */
#define ALONE_TASK "member-wait"
#define BACKUP_TASK "backup"
#define PROMOTION_TASK "standby promote"

/* The newest entry of a log. */
struct last_entry {
    uint64_t index, generation, time_ms;
    int64_t revision;
    struct era_list eras; /* their term is 0 if only a checkpoint has the entry */
};

/* Makes `entry` the newest.  CORRUPT: it cannot be decoded. */
t4_status last_entry_advance(struct last_entry *last, uint64_t index,
                             struct t4_slice entry, struct error *error);

/* A chain that no lock leads to yet, so its writer has the slots to itself. */
struct new_chain {
    const struct lock_object *lock; /* as it will be: ids, term and data format */
    uint64_t generation;
    struct chain_floor end;
};

/* `raw` has n entries from segment_entry_append(), or none for a fence.  It may be repeated. */
[[nodiscard]] t4_status new_chain_append(struct objectlog *log, struct new_chain *c,
                                         uint64_t n, struct t4_slice raw,
                                         struct error *error);

/* Passes the chosen copy's entries after `last` to `take`, in order. */
typedef t4_status era_tail_fn(void *arg, const struct last_entry *last,
                              wal_replay_fn *take, void *state, struct error *error);

struct era_start {
    enum era_cause cause;
    struct jump jump;  /* without `known` */
    era_tail_fn *tail; /* NULL: the chain itself is the chosen copy */
    void *arg;
    /* NULL: the handle has the lock, and has read the chain up to its fence. */
    struct new_chain *chain;
    /* ERA_ID_BYTES, for a command that must write the same bytes in each run.  NULL: random. */
    const uint8_t *id;
};

/*
 * *last is the end of the chain, and becomes the entry that jumps.  *kept, unless NULL, gets the
 * revision before that.  The caller then writes a released lock, and for a new chain first its manifest.
 */
[[nodiscard]] t4_status begin_era(struct objectlog *log, const struct era_start *start,
                                  struct last_entry *last, int64_t *kept,
                                  struct error *error);
/* For a run that finds the jump of an interrupted one: repeats its eras in the manifest. */
[[nodiscard]] t4_status era_publish(struct objectlog *log, const struct last_entry *last,
                                    struct error *error);

/*
 * Completes and encodes a reset entry that has its term, origin and `reset`, and the time of the
 * entry before it.  `revision` comes from jump_revision(), and e->revision may be higher.  The entry
 * begins `era`, unless that is NULL for an older data format.
 */
void era_encode_reset(uint64_t now_ms, struct entry *e, int64_t revision,
                      struct new_era *era, struct buffer *out);

#endif
