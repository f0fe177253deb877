/*
 * unused.h - warns of flags and variables that have no effect on a command.
 *
 * The parser refuses what a command does not know. The rest is accepted, because scripts
 * pass the same flags and variables to many commands, but never in silence.  An empty variable
 * is refused where ignoring it would do harm.
 *
 * Threads: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_UNUSED_H
#define CLI_UNUSED_H

#include "cli/command.h"

/* Flags that the command's tables show to have no effect. Call it after words_parse(). */
void warn_of_unused_flags(const struct invocation *v);
/* Variables that look as if they were meant for this command, which does not read them. */
void warn_of_unused_variables(const struct invocation *v);
/*
 * INVALID if a variable that selects or protects data is empty, and no flag overrides it.  A script
 * has most likely set it from one that was never set.  Call it before a file or a context fills in.
 */
t4_status refuse_empty_variables(const struct invocation *v, struct error *error);
/* --write-out and --hex, where the output does not change with them. */
void warn_of_unused_format(const struct invocation *v);
/* The flags of a connection, once the command knows that it will not make one. */
void warn_of_unused_connection(const struct invocation *v);

#endif
