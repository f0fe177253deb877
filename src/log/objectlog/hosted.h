/*
 * hosted.h - the lock of a hosted database, and its host's object `endpoints`.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef OBJECTLOG_HOSTED_H
#define OBJECTLOG_HOSTED_H

#include "log/objectlog/objectlog.h"

/* A host that uploads asynchronously has no lease, but looks for claims this often. */
#define HOSTED_LOOK_NS UINT64_C(5000000000)

/* The advice if a branch's own server is in the way of its parent.  It takes the branch's name. */
#define BRANCH_SERVER_HINT                                                               \
    "stop the branch's server; if it was killed, start and stop it once; or give the "   \
    "branch up with t4 branch unfork %s --force"

/*
 * If a host holds the lock, asks it to release the lock, and waits.  OK does not mean that
 * it has: objectlog_lock() tells.  *silent_ns is when the lock last changed, or 0.
 */
t4_status objectlog_await_handover(struct objectlog *c, uint64_t *silent_ns,
                                   struct error *error);
/*
 * Like objectlog_take_over(), for a command.  The lock still counts as hosted, so a host takes it
 * back if the command is killed or aborted.  Under the rule LOCAL, that needs --take-over-now.
 */
[[nodiscard]] t4_status objectlog_take_from_host(struct objectlog *c, uint64_t *term,
                                                 struct error *error);
/* `news` is for the operator, or NULL.  Returns false to give up. */
typedef bool objectlog_waiting_fn(void *arg, const char *news);
/*
 * For a command that needs a released lock, but has found voters.  Asks them to elect through the
 * lock for some minutes, and waits until they have stopped.
 */
t4_status objectlog_await_voters(struct objectlog *c, objectlog_waiting_fn *waiting,
                                 void *arg, struct error *error);
/* Like objectlog_keep(), and tells whether the lock had such a request. */
[[nodiscard]] t4_status objectlog_keep_hosted(struct objectlog *c, bool *is_asked,
                                              struct error *error);

/* Returns true if it has changed the list.  It may be called again, with a newer one. */
typedef bool hosted_edit_fn(void *arg, struct hosted_list *l);
/*
 * Reads `endpoints` into *l, and swaps it if `edit` changes it.  A missing or damaged object
 * counts as empty, because its servers have copies.
 */
[[nodiscard]] t4_status objectlog_edit_hosted(struct objectlog *c, hosted_edit_fn *edit,
                                              void *arg, struct hosted_list *l,
                                              struct error *error);

#endif
