/*
 * forks.h - finds out whether a standby's directories of branches and tenants have forked.
 *
 * One thread at a time.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FLEET_FORKS_H
#define FLEET_FORKS_H

#include "fleet/fleet.h"

enum fork_verdict { FORKS_NONE, FORKS_UNKNOWN, FORKS_FOUND };

/* Lists the directories.  Those that the standby makes later begin from its store. */
struct fork_search *fork_search_new(struct fleet *f);
void fork_search_free(struct fork_search *s); /* accepts NULL */
/* Repeat it while the verdict is unknown.  It does not wait.  FORKS_FOUND fills `name`. */
enum fork_verdict fork_search_step(struct fork_search *s, char name[FLEET_NAME_BYTES]);

#endif
