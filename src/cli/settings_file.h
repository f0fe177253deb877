/*
 * settings_file.h - --config: a file with settings of `t4 run`.
 *
 * Its values become variables of the invocation, unless those are set.  The server and the
 * commands that open its store therefore treat them exactly as they treat variables.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_SETTINGS_FILE_H
#define CLI_SETTINGS_FILE_H

#include "cli/command.h"
#include "server/options.h"

/* Reads the file that the flag or T4_CONFIG names, if any, and sets v->settings_file. */
t4_status settings_file_apply(struct invocation *v, struct error *error);
/* Checks the names.  run_options_make() checks the values. */
t4_status settings_file_read(struct pool *pool, const char *path,
                             struct settings_file *out, struct error *error);

#endif
