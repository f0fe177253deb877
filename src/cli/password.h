/*
 * password.h - reads a password from a file, standard input or the terminal.
 *
 * The results live in a pool, which wipes them.  Main thread only.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_PASSWORD_H
#define CLI_PASSWORD_H

#include "cli/command.h"

/* Reads the first line of a file, or the next line of standard input if `path` is "-". */
t4_status password_read(struct pool *pool, const char *path, const char **out,
                        struct error *error);
/* The same for a password that is being set.  It warns of a likely slip. */
t4_status password_read_new(const struct invocation *v, const char *path,
                            const char **out, struct error *error);
#define PASSWORD_HAS_BLANK "begins or ends with a space or a tab, which is part of it"
/* Asks on the terminal, without echo.  NOTFOUND: there is no terminal. */
t4_status password_prompt(struct pool *pool, const char *prompt, const char **out,
                          struct error *error);
/* Asks for a user's new password, and for a confirmation. */
t4_status password_prompt_twice(struct pool *pool, const char *user, const char **out,
                                struct error *error);

#endif
