/*
 * fleet_start.h - the steps of `t4 run` that tell a fleet from a single database.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_FLEET_START_H
#define SERVER_FLEET_START_H

#include "fleet/catalog/catalog.h"
#include "server/options.h"

/* INVALID: the data directory is of the other kind.  A fleet's is created. */
t4_status fleet_check_directory(const struct run_options *o, struct error *error);
/* INVALID: --fleet names the prefix of a single database. */
t4_status fleet_check_prefix(const struct run_options *o, bool may_be_down,
                             struct error *error);
/* Is this the prefix of a whole fleet?  False if the store does not answer. */
bool fleet_has_prefix(struct object_store *store);
/* The same, but it waits for the store, and fails without an answer. */
t4_status fleet_find_prefix(struct object_store *store, uint64_t timeout_ns, bool *has,
                            struct error *error);
/* After a start has failed with CORRUPT: says so if the store is a fleet's. */
void fleet_explain_failure(struct object_store *store, struct error *error);
/*
 * The member id that this server had before its catalog's directory was replaced, or 0.  The
 * locks of the databases that were awake still name it, and count on this server's logs.
 */
uint64_t fleet_earlier_member_id(const struct run_options *o);
/* NULL without --fleet. */
struct catalog *fleet_open_catalog(const struct run_options *o, struct fleet *fleet);

#endif
