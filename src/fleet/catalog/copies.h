/*
 * copies.h - keeps a standby's copies of a fleet's databases up to date.
 *
 * The caller follows the catalog itself.  One thread calls these functions.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CATALOG_COPIES_H
#define CATALOG_COPIES_H

#include "data/copier/follower.h"
#include "fleet/catalog/catalog.h"

struct tenant_copies;
/* `o` has the stores of the two catalogs.  The running catalog says which databases exist. */
struct tenant_copies *tenant_copies_new(struct catalog *c,
                                        const struct follower_options *o);
/* Cancels the work, and waits for it.  Call it before the catalog closes.  It accepts NULL. */
void tenant_copies_free(struct tenant_copies *k);

/*
 * Starts what is due on other threads.  *p comes from the catalog's round, and then describes the
 * whole fleet.  A failure names one database; the others are still being copied.
 */
t4_status tenant_copies_round(struct tenant_copies *k, bool is_exact,
                              struct follower_progress *p, struct error *error);

#endif
