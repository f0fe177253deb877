/*
 * outcomes_int.h - the forwarded writes whose entries this server looks for (outcome.h), and the
 * cutoffs that it has logged as the leader.
 *
 * Invariants
 *  (1) Every entry passes outcomes_note() before it changes the state, or outcomes_skip() has
 *      said that some are missing.
 *  (2) A response that needs the keys before its entry is built before a compaction or a
 *      checkpoint removes them.
 *
 * Lock: outcomes.lock is taken after the role, and before publication.lock.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_OUTCOMES_INT_H
#define NODE_OUTCOMES_INT_H

#include "base/env/thread.h"
#include "format/entry.h"
#include "node/outcome.h"

/* Entries come in order for each account, so a write is nearly always the first of its list. */
#define OUTCOME_LISTS 64u

struct outcomes {
    uint64_t sender, hash_seed; /* [const] */
    struct mutex lock;
    struct condition built;
    uint64_t serial; /* [lock] of the newest write */
    struct {
        struct outcome *first, **last;
    } list[OUTCOME_LISTS]; /* [lock] by serial */
    uint64_t term,
        term_index; /* [written with role and lock] the newest, and its first entry */

    struct buffer cutoffs; /* [role] of struct write_id, one for each sender */
};

void outcomes_init(struct outcomes *all, struct env *env, uint64_t seed);
void outcomes_free(struct outcomes *all);

/* The rest needs the role. */

static inline bool
outcomes_depend_on(const struct outcomes *all, const struct entry *head)
{
    return head->origin.id.sender == all->sender || head->term != all->term ||
           head->kind != ENTRY_NORMAL;
}
/* Call it for such an entry, before applying it.  Our own writes need their `mutations`. */
void outcomes_note(struct evaluation *e, const struct entry *head,
                   struct byte_reader mutations);
/* The entries after this one are taken back. */
void outcomes_roll_back(struct evaluation *e, uint64_t index);
/* A checkpoint is about to replace the state. */
void outcomes_skip(struct evaluation *e);

/* Refuses a follower's write if that follower could miss its entry. */
enum etcd_error outcomes_admit(const struct evaluation *e, const struct write_id *id);
void outcomes_add_cutoff(struct outcomes *all, const struct write_id *id);

#endif
