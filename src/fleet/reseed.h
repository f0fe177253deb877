/*
 * reseed.h - what re-seeding needs of the hosted databases.  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FLEET_RESEED_H
#define FLEET_RESEED_H

#include "fleet/fleet.h"

#define DAMAGED_SUFFIX ".damaged" /* of a directory that was set aside */

struct object_store *fleet_own_store(const struct fleet *f);
/* The fleet's --object-store, or the URL that has replaced it.  That must outlive the fleet. */
const char *fleet_store_url(const struct fleet *f);
void fleet_set_store_url(struct fleet *f, const char *url);

/* As fleet_open_store(), beside any store of a catalog.  It needs no running fleet. */
t4_status fleet_open_store_beside(struct object_store *own, const struct settings *set,
                                  const char *url, const char *seal_key,
                                  struct object_store **out, struct error *error);

/* Returns the node of a database that is awake, for a use that ends with fleet_leave(). */
struct node *fleet_borrow_node(struct fleet *f, const char *name, struct fleet_use *u);
/* As fleet_hold() and fleet_release(), but only on this server. */
t4_status table_hold(struct fleet *f, const char *name, struct error *error);
void table_release(struct fleet *f, const char *name);
/* The same, but unless `may_be_cured`, its last failure stays on show. */
void table_end_hold(struct fleet *f, const char *name, bool may_be_cured);

#endif
