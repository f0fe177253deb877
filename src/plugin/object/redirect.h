/*
 * redirect.h - for a process whose store is lost or moves while it is open.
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

/*
 * Sends the calls of an unused store and its views to this table instead, which reaches the plugins
 * through object_table().  object_close() closes the handle.
 */
void object_detour(struct object_store *s, const struct t4_object_ops *ops,
                   struct t4_store *handle);
struct t4_store *object_detour_of(const struct object_store *s); /* or NULL */
/* Returns a view of main that neither a redirection nor a detour affects. */
struct object_store *object_direct(struct object_store *s);

const char *object_url_inner(const char *url); /* without its wrappers */

#endif
