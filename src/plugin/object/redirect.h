/*
 * redirect.h - for a process whose store was lost while it was open.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef OBJECT_REDIRECT_H
#define OBJECT_REDIRECT_H

#include "plugin/object/object.h"

/*
 * Sends all later calls of this store, and of every view of its family, to `successor`.  That
 * is no view, and now belongs to the family.  Calls may be running, but not of this function.
 */
void object_redirect(struct object_store *s, struct object_store *successor);

#endif
