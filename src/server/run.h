/*
 * run.h - `t4 run`: one server from start to stop.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_RUN_H
#define SERVER_RUN_H

#include "server/initial_users.h"

#define EXIT_OK 0     /* success, or stopped by a signal */
#define EXIT_FAILED 1 /* the server could not start, or had to stop */
#define EXIT_USAGE 2  /* a flag or variable is wrong */

/* Runs the server and returns the exit status. Call it before any other thread exists. */
int server_run(const struct given_settings *given, char *const *environment,
               users_applier *apply_users);

#endif
