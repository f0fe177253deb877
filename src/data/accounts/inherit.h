/*
 * inherit.h - what remains of the users and roles that a branch has inherited.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ACCOUNTS_INHERIT_H
#define ACCOUNTS_INHERIT_H

#include "data/accounts/accounts.h"

/*
 * Returns a reference to `own`, less whatever `at_fork` has and `parent` no longer has.  An
 * inherited password follows the parent's, and the parent's revocations of tokens apply.  What
 * the parent has gained is not added.  If `at_fork` is NULL, everything counts as inherited.
 * Its users may have the SHA-256 of their hash.  A parent that gives up root takes only its password
 * and tokens away, and one that never had users takes nothing.
 *
 * The name of a user lies in the bytes of `own`, so it stays valid as long as either.
 */
struct accounts *accounts_inherit(struct accounts *own, const struct accounts *at_fork,
                                  const struct accounts *parent);

/* Stands in for a parent that cannot be read.  It takes everything away, and its revision is 0. */
struct accounts *accounts_new_unknown(void);

#endif
