/*
 * context_import.h - makes a context from what t4 database create or the operator provide.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_CONTEXT_IMPORT_H
#define CLI_CONTEXT_IMPORT_H

#include "cli/context_file.h"

/* Fills in *out from a JSON file, from standard input for "-", or from a mounted Secret. */
t4_status context_import(struct pool *pool, const char *path, struct context *out,
                         struct error *error);

/*
 * For t4 database create --save-context.  The first checks that the context can be added.
 * The second adds it, and gets root's password, or "".  Both return an exit status.
 */
int context_check_new(const struct invocation *v, const char *name);
int context_add_database(const struct invocation *v, const char *name,
                         const char *database, const char *password);

/* Checks the context, makes its paths absolute, and saves it in place of any of that name. */
t4_status context_store(struct contexts *all, struct context *c, struct error *error);
/* Fails if the name is invalid or taken. */
t4_status context_check_name(struct contexts *all, const char *name, struct error *error);

#endif
