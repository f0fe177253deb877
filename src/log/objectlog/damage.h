/*
 * damage.h - slots whose bytes are damaged, as a power cut leaves them on some stores.
 *
 * Such a slot is never deleted, so no late request can fill it (I6).  It is swapped: either for
 * the very bytes that it had, or, when a new leader gives up the damaged end of the chain, for a
 * *marked* fence.  That leader's own fence is marked too, so until a segment follows, the last
 * slot shows that the chain was once longer.  Older releases see ordinary fences.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef OBJECTLOG_DAMAGE_H
#define OBJECTLOG_DAMAGE_H

#include "format/jump.h"
#include "log/objectlog/objectlog.h"

#define DAMAGED_SLOT_PREFIX PROBE_PREFIX "damaged-slot-"

enum slot_state { SLOT_FREE, SLOT_DAMAGED, SLOT_FENCE, SLOT_MARKED, SLOT_SEGMENT };

t4_status objectlog_read_slot(struct objectlog *c, uint64_t slot, enum slot_state *state,
                              struct error *error);
/*
 * Saves a damaged slot under DAMAGED_SLOT_PREFIX, and swaps it for `body`.  An intact or free
 * slot stays as it is.  PRECONDITION: the manifest does not have this term.
 */
[[nodiscard]] t4_status objectlog_mend_slot(struct objectlog *c, uint64_t term,
                                            uint64_t slot, struct t4_slice body,
                                            bool *is_swapped, struct error *error);

/* Reads the slot from the key of such a copy. */
bool saved_slot_key_parse(struct t4_slice key, uint64_t *slot);

/* No segment with entries is this short, so a listing tells fences from the rest. */
#define FENCE_OBJECT_BYTES 140u
/*
 * Swaps what a slot below the manifest's `archive` holds for a fence.  It leaves a free slot, and
 * an object of another database or a newer release.  UNAVAILABLE: it has changed.
 */
[[nodiscard]] t4_status objectlog_fence_old_slot(struct objectlog *c, uint64_t slot,
                                                 struct error *error);

/* The slots after the last intact segment, the newest checkpoint and the archives. */
struct chain_end {
    uint64_t first; /* the lowest that is damaged, marked or free */
    uint64_t last;  /* the highest that is filled */
    uint64_t n_damaged;
    uint64_t last_damaged;
    bool is_marked; /* some were given up, and no segment has followed yet */
    /* The chain before them.  Its hash is not set. */
    struct chain_floor intact;
    int64_t revision;
    bool lacks_archive;     /* so that revision may be too low */
    uint64_t known_index;   /* the newest entry of any intact segment */
    int64_t known_revision; /* after that entry; the gap before it may hide jumps */
    /* The newest segment, without those that entries of a later term have replaced. */
    uint64_t valid_slot;
    uint64_t valid_term;
    uint64_t valid_index;
    bool has_proven_gap; /* it was sent only after a missing slot had been filled */
    bool
        has_empty_gap; /* one continues the log, so the slots before it held only fences */
    uint64_t highest_term; /* of the intact slots */
    uint64_t last_term; /* of the intact segments after all damage; 0: there are none */
};

static inline bool
chain_end_is_lost(const struct chain_end *e)
{
    return e->n_damaged > 0 || e->is_marked;
}

int64_t objectlog_last_revision(const struct segment *s);
/* Intact segments above the slot `down_to` count as a part of the end.  UINT64_MAX: none do. */
t4_status objectlog_survey_end(struct objectlog *c, uint64_t down_to, struct chain_end *e,
                               struct error *error);
/* Can the slots still replace the lost archives after the newest checkpoint? */
t4_status objectlog_find_archived_slots(struct objectlog *c, bool *are_left,
                                        struct error *error);
/*
 * Like objectlog_read(), but it also asks the lock, the newest checkpoint and the later slots
 * whether the log went on after the tail.  *lost_to is then an entry that it has reached, and
 * otherwise 0.  It changes the place at which the next read begins.
 */
t4_status objectlog_read_to_end(struct objectlog *c, objectlog_entry_fn *fn, void *arg,
                                struct objectlog_tail *tail, uint64_t *lost_to,
                                struct error *error);
/* Returns CORRUPT, for a reader that needs what follows the tail. */
t4_status objectlog_refuse_gap(const struct objectlog *c,
                               const struct objectlog_tail *tail, struct error *error);
/* Reads all of the chain that is kept.  CORRUPT: a part is lost or damaged. */
t4_status objectlog_check_chain(struct objectlog *c, struct error *error);
/* The slot at which the last objectlog_read() has met an intact segment of another chain, or 0. */
uint64_t objectlog_stray_slot(const struct objectlog *c);
/* The slot at which the last objectlog_read() has failed with CORRUPT, or 0. */
uint64_t objectlog_failed_slot(const struct objectlog *c);
/* The jump of a leader that continues without that end, and has no log that tells of it. */
struct jump objectlog_end_jump(const struct objectlog *c, const struct chain_end *e);

#endif
