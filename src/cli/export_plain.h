/*
 * export_plain.h - the forms of t4 export that have only keys and values, for t4 apply.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_EXPORT_PLAIN_H
#define CLI_EXPORT_PLAIN_H

#include "api/keyfile/keyfile.h"
#include "cli/client_command.h"

struct plain_export {
    const char *path; /* "-": standard output */
    const char *prefix;
    bool is_folder;
    enum keyfile_form form; /* otherwise */
    bool prunes, is_serializable;
};

/* Prints the report or the error, and returns the exit status. */
int export_plain(struct client_session *s, const struct plain_export *o);

#endif
