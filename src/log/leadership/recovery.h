/*
 * recovery.h - frees a store that has lost all its members, or most of its voters.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef LEADERSHIP_RECOVERY_H
#define LEADERSHIP_RECOVERY_H

#include "log/leadership/era.h"

struct recovery_options {
    struct env *env;
    struct object_store *store;
    uint64_t timeout_ns;
    bool is_alone;    /* let the surviving voters continue; not with accept_loss */
    bool accept_loss; /* false: only report */
    /* With accept_loss: a damaged or missing one, whatever the lock says. */
    bool gives_up_lost_end;
    int64_t above; /* with accept_loss: jump above it, even if nothing seems lost */
    /*
     * With accept_loss: a re-seed, whose disk continues the log.  Its tail is first called without
     * `take`, while the store is unchanged.
     */
    const struct era_start *reseed;
    uint32_t data_format;   /* that those entries need */
    bool checks_any_holder; /* wait for a sign of life even if nothing can be lost */
    /* Sleeps a second while we wait for a sign of life. NULL: do not wait. */
    void (*wait_second)(unsigned seconds_left);
};

struct recovery {
    struct lock_object lock; /* as found */
    bool is_needed;          /* it has members, or an earlier run was interrupted */
    bool meets_lost_archive; /* after `last`, and nothing can rebuild it */
    struct last_entry last;  /* of the store */
    uint64_t writer;         /* of that entry's segment */
    int64_t new_revision;    /* with accept_loss */
};

/* BUSY: the cluster is running. CORRUPT: the store itself has lost entries. */
[[nodiscard]] t4_status recovery_run(const struct recovery_options *o,
                                     struct recovery *out, struct error *error);
/* BUSY if the holder of the lock gives a sign of life within 75 seconds. */
[[nodiscard]] t4_status recovery_await_silence(const struct recovery_options *o,
                                               struct error *error);
/* Only takes the lock with at least *term, and stops every writer.  *term is then the new one. */
[[nodiscard]] t4_status recovery_fence(struct env *env, struct object_store *store,
                                       uint64_t timeout_ns, uint64_t *term,
                                       struct error *error);
/* True if recovery_run() has taken this lock, and has not released it. */
bool recovery_is_unfinished(const struct lock_object *lock);

struct log_survey;

/* Reads the chain, and describes its newest entry in *r, which starts as zeros. */
t4_status recovery_find_end(struct objectlog *chain, struct recovery *r,
                            struct error *error);
/* The same with survey_log(), so a broken log is not an error. */
t4_status recovery_survey(struct objectlog *chain, struct recovery *r,
                          struct log_survey *s, struct error *error);
/* The same up to a damaged slot.  The handle's next fence gives up the rest of the log. */
[[nodiscard]] t4_status recovery_give_up_damage(struct objectlog *chain,
                                                struct recovery *r, struct error *error);

/* True if acknowledged writes may be on the holder's disk only. */
bool lock_needs_holders_disk(const struct lock_object *lock);

#endif
