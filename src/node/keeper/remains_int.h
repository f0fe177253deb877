/*
 * remains_int.h - finds what in a data directory may hold old values, besides its log and its engine.
 *
 * It goes by format/places.tbl, and changes nothing.  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_REMAINS_INT_H
#define NODE_REMAINS_INT_H

#include "format/places.h"
#include "node/core/core_int.h"

/*
 * The kind is FOREIGN, TEMPORARY or UNAPPLIED.  The name of an UNAPPLIED one is relative to the
 * database's directory.  The others are only for people.
 */
typedef void remains_fn(void *arg, enum place_kind kind, const char *name);

/* A hosted database also looks at its server's directory, where anyone may have copied it. */
t4_status remains_walk(const struct core *c, remains_fn *fn, void *arg,
                       struct error *error);

#endif
