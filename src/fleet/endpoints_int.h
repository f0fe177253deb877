/*
 * endpoints_int.h - what select.c asks the table of endpoints.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FLEET_ENDPOINTS_INT_H
#define FLEET_ENDPOINTS_INT_H

#include "fleet/fleet.h"

/* Returns how many names have bound this common name, and writes one of them. */
size_t endpoints_bound(struct fleet *f, const char *common_name,
                       char name[FLEET_NAME_BYTES]);

#endif
