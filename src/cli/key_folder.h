/*
 * key_folder.h - keys as a folder with one file for each, for t4 apply and t4 export.
 *
 * A file's bytes are the value.  ref/t4-apply.md says how names are escaped.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_KEY_FOLDER_H
#define CLI_KEY_FOLDER_H

#include "api/keyfile/keyfile.h"
#include "cli/command.h"

/* Adds the folder's files, and sorts them.  It warns of skipped files that may have been meant. */
t4_status key_folder_read(const struct invocation *v, const char *path, struct keyfile *k,
                          struct error *error);
/* PRECONDITION: the folder has other files that would be read as keys, and `prunes` is false. */
t4_status key_folder_write(const char *path, const struct keyfile *k, bool prunes,
                           struct error *error);

#endif
