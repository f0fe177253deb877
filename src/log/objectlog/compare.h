/*
 * compare.h - compares a copy with a store, by its chain where the manifest does not suffice.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef OBJECTLOG_COMPARE_H
#define OBJECTLOG_COMPARE_H

#include "format/copies.h"
#include "log/objectlog/objectlog.h"

/* How `copy` relates to the store of an open handle.  It only reads, at most up to the copy's end. */
t4_status objectlog_compare(struct objectlog *c, const struct copy_summary *copy,
                            enum copy_relation *out, struct error *error);

#endif
