/*
 * dry_open.h - checks a store's URL and settings without using the store.  open.c has the code.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef OBJECT_DRY_OPEN_H
#define OBJECT_DRY_OPEN_H

#include "plugin/object/object.h"

/*
 * Fails as object_open() would, as far as that is known without a connection, a write or a
 * key command.  Only the bundled stores' URLs are checked beyond their schemes.
 */
t4_status object_dry_open(const char *url, const struct object_options *options,
                          struct error *error);

#endif
