/*
 * tenants.h - what the files of the fleet's administrator share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SIMULATION_TENANTS_H
#define SIMULATION_TENANTS_H

#include "clients/guests.h"

#define ID_BYTES 17

/* --- tenants.c ----------------------------------------------------------------------- */

/* NULL: the model does not know it. */
struct guest *tenant_with_id(const char *id);
T4__V1__DatabaseRequest tenant_request(struct guest *g);
/* False: it has ended with NotFound, which `may_be_missing` must allow, or is forsaken. */
bool tenant_insist(struct guest *g, const char *method, const void *request,
                   bool may_be_missing);
/* Waits until no copy of an earlier request for it can be on its way. */
void tenant_await_requests(struct guest *g);
/* Under its present name. */
bool tenant_attach(struct guest *g, bool force);
/* NULL: the server has not answered, or may be out of date. */
const T4__V1__DatabaseListResponse *tenants_list(struct call *c, bool of_dropped);
/* Pauses before another attempt.  It fails the run if they have failed too long without faults. */
void tenants_expect_healing(const char *name, uint64_t began, const char *what,
                            const char *why);
/* Stops the administrator.  False: its requests have not ended in time, so it goes on. */
bool tenants_pause(void);
/* Lets it go on.  It no longer knows the tenants' settings. */
void tenants_resume(void);

#endif
