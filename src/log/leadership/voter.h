/*
 * voter.h - what a restarted voter asks its store, without depending on an answer.
 *
 * Its disk may be old.  So may those of the others, and then only the store knows better.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef LEADERSHIP_VOTER_H
#define LEADERSHIP_VOTER_H

#include "log/leadership/leadership.h"

/*
 * After leadership_prepare(): whether the store has given up the state that this directory would
 * serve, as t4 forget does.  It waits for two seconds at most.
 */
bool leadership_is_outdated(struct leadership *l);

/*
 * For the winner of `term`, whose voters began with that `epoch`.  Compares the local log with
 * the chain, and changes neither.  `applied` is as for leadership_set_applied().
 *   OK             the log contains the chain
 *   EXISTS         it does not: either it *is_behind, or the two have forked
 *   PRECONDITION   the lock shows a later leader, or leadership_abandon() was called
 *   UNAVAILABLE    the store cannot tell, or has failed for some seconds
 */
t4_status leadership_compare(struct leadership *l, uint64_t term, uint64_t epoch,
                             uint64_t applied, bool *is_behind, struct error *error);

/* Saves the entries after `keep` to a file, and reports that.  The store thread may be running. */
[[nodiscard]] t4_status leadership_save_tail(struct leadership *l, uint64_t keep,
                                             struct error *error);

#endif
