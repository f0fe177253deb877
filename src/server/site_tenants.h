/*
 * site_tenants.h - lets a switchover or a promotion reach the databases of a fleet.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_SITE_TENANTS_H
#define SERVER_SITE_TENANTS_H

#include "sites/switchover/switchover.h"

/* For sites.each_tenant.  It needs sites.set. */
t4_status site_each_tenant(const struct sites *s, enum site_side side, family_fn *fn,
                           void *fn_arg, struct error *error);
/* Appends the databases that `own` lists but has no copy of, with commas; also after a failure. */
t4_status site_name_uncopied(const struct sites *s, struct buffer *names,
                             struct error *error);

#endif
