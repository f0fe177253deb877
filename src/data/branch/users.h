/*
 * users.h - the users and leases of a database that is new, or a copy of another one.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BRANCH_USERS_H
#define BRANCH_USERS_H

#include "base/env/env.h"
#include "data/checkpoint/system_records.h"

/* Makes root the only user, and turns authentication on.  With no hash it has no password. */
void branch_first_users(struct system_records *s, struct env *env,
                        struct t4_slice root_hash);
struct accounts;
struct branch_options;
/* Reads the newest accounts of o->store.  Release them with accounts_unref(). */
t4_status branch_read_accounts(const struct branch_options *o, struct accounts **out,
                               struct error *error);
/*
 * The same for those that the branch took from its parent.  After a fork that reset the users,
 * that is only the state of authentication.
 */
t4_status branch_read_inherited(const struct branch_options *o, struct accounts **out,
                                struct error *error);
/*
 * The same from the records that a fork writes since data format 7.  They outlast the fork's
 * checkpoint, but reading them takes the branch's log.  NOTFOUND: there are none.
 */
t4_status branch_read_noted(const struct branch_options *o, struct accounts **out,
                            struct error *error);
/* Gives every lease its full time, also those that rest in a branch. */
void branch_run_leases(struct system_records *s);

#endif
