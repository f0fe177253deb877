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

/* Refuses the path of a file or a folder if it leads through a link that a commit could have made. */
t4_status key_path_check(const char *path, struct error *error);

/* Adds the folder's files, and sorts them.  It warns of skipped files that may have been meant. */
t4_status key_folder_read(const struct invocation *v, const char *path, struct keyfile *k,
                          struct error *error);
/*
 * PRECONDITION: the folder has other files that would be read as keys, and they may not be pruned.
 * Appends the counted path of each deleted file to `deleted`, even if it fails later.
 */
t4_status key_folder_write(const char *path, const struct keyfile *k, bool prunes,
                           struct buffer *deleted, struct error *error);

#endif
