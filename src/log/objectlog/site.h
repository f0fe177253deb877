/*
 * site.h - reads and swaps the object `site`, and the locks of a standby.
 *
 * The handles may come from objectlog_new().  `root` is that of main, or of a fleet's catalog.
 * Threads may share it, except in site_create().
 *
 * One rule keeps late writers harmless: read the version that you will replace, then check that
 * `site` still allows the change, and then swap.  A change of role replaces all such versions.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef OBJECTLOG_SITE_H
#define OBJECTLOG_SITE_H

#include "format/site.h"
#include "log/objectlog/objectlog.h"

/* A missing object reads as a primary with counter 0. */
t4_status site_read(struct objectlog *root, struct site_object *out, struct error *error);
/* The same for a data directory's copy, which only servers that know of two sites have. */
t4_status site_read_copy(struct env *env, const char *data_dir, struct site_object *out,
                         struct error *error);
/*
 * Replaces *site, as it was read, by *next, whose counter and put id are filled in.
 * PRECONDITION: another writer was faster.  *site is then that version, and otherwise ours.
 */
[[nodiscard]] t4_status site_swap(struct objectlog *root, struct site_object *site,
                                  const struct site_object *next, struct error *error);
/*
 * Reads `site`.  An empty prefix first becomes a standby of the URL `source`.  One with
 * objects stays what it is.
 */
[[nodiscard]] t4_status site_create(struct objectlog *root, const char *source,
                                    struct site_object *out, struct error *error);
/* If *site is missing but the lock is a standby's, creates it again.  Not for shared handles. */
[[nodiscard]] t4_status site_restore(struct objectlog *root, struct site_object *site,
                                     struct error *error);
/* CANCELLED unless the store is still a standby. */
t4_status site_check_follows(struct objectlog *root, struct error *error);

/*
 * Creates or updates the marked lock of the standby's database `c`, after `source`, the lock of
 * its original.  Set its term to at least that of the manifest.  With `is_complete`, the copy
 * has the log up to where `source` says.  CANCELLED: the store is no longer a standby.
 */
[[nodiscard]] t4_status site_mirror_lock(struct objectlog *root, struct objectlog *c,
                                         const struct lock_object *source,
                                         bool is_complete, struct error *error);
/* Copies the addresses and certificate names of the branches.  Not for shared handles. */
[[nodiscard]] t4_status site_mirror_endpoints(struct objectlog *root,
                                              struct objectlog *source,
                                              struct error *error);
/* Like objectlog_write_lock(), but it also drops members, and creates a missing lock. */
[[nodiscard]] t4_status
site_force_lock(struct objectlog *c, const struct lock_object *next, struct error *error);

#endif
