/*
 * recovery.h - frees a store that has lost all its members, or most of its voters.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef LEADERSHIP_RECOVERY_H
#define LEADERSHIP_RECOVERY_H

#include "base/env/env.h"
#include "format/jump.h"
#include "format/objects.h"
#include "plugin/object/object.h"

struct recovery_options {
    struct env *env;
    struct object_store *store;
    uint64_t timeout_ns;
    bool is_alone;    /* let the surviving voters continue; not with accept_loss */
    bool accept_loss; /* false: only report */
    /* With accept_loss: a damaged or missing one, whatever the lock says. */
    bool gives_up_lost_end;
    int64_t above; /* with accept_loss: jump above it, even if nothing seems lost */
    bool checks_any_holder; /* wait for a sign of life even if nothing can be lost */
    /* Sleeps a second while we wait for a sign of life. NULL: do not wait. */
    void (*wait_second)(unsigned seconds_left);
};

struct recovery {
    struct lock_object lock; /* as found */
    bool is_needed;          /* it has members, or an earlier run was interrupted */
    uint64_t index, generation, time_ms, writer; /* of the store's newest entry */
    int64_t revision;
    int64_t new_revision; /* with accept_loss */
    struct era_list
        eras; /* as of that entry; their term is 0 if only a checkpoint has it */
};

/* BUSY: the cluster is running. CORRUPT: the store itself has lost entries. */
[[nodiscard]] t4_status recovery_run(const struct recovery_options *o,
                                     struct recovery *out, struct error *error);
/* Only takes the lock with at least *term, and stops every writer.  *term is then the new one. */
[[nodiscard]] t4_status recovery_fence(struct env *env, struct object_store *store,
                                       uint64_t timeout_ns, uint64_t *term,
                                       struct error *error);
/* True if recovery_run() has taken this lock, and has not released it. */
bool recovery_is_unfinished(const struct lock_object *lock);

#define PROMOTION_TASK "standby promote" /* the origin of a promotion's reset entry */

struct objectlog;
/* Reads the chain, and describes its newest entry in *r, which starts as zeros. */
t4_status recovery_find_end(struct objectlog *chain, struct recovery *r,
                            struct error *error);
/* The same up to a damaged slot.  The handle's next fence gives up the rest of the log. */
[[nodiscard]] t4_status recovery_give_up_damage(struct objectlog *chain,
                                                struct recovery *r, struct error *error);
/* Then the lock's holder jumps the revisions, from that entry on.  Sets new_revision and eras. */
[[nodiscard]] t4_status recovery_append_reset(struct objectlog *chain,
                                              enum era_cause cause, struct jump jump,
                                              struct recovery *r, struct error *error);
/* Puts the eras of that entry into the manifest. */
[[nodiscard]] t4_status recovery_publish_eras(struct objectlog *chain,
                                              const struct recovery *r,
                                              struct error *error);

#endif
