/*
 * quoted.h - Go-style quoted strings and word splitting, for the input of `t4 txn`.
 *
 * Pure functions; main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_QUOTED_H
#define CLI_QUOTED_H

#include "base/buffer.h"
#include "cli/command.h"

/*
 * Appends the content of the "..." (with Go's escapes) or `...` at *p, and advances *p
 * past it. Returns false if there is no such string or an escape is malformed.
 */
bool quoted_append(struct buffer *out, const char **p);

/* Appends `text` in quotes, as Go's %q writes it: what is not printable is escaped. */
void quoted_write(struct buffer *out, struct t4_slice text);

/*
 * Splits a line as etcdctl does. A word is "..." with escapes, a literal '...', or a run
 * of non-blanks. The words are C strings in the pool. Returns false if a quote is not
 * closed, or if an escape is malformed or produces a NUL. It stops after one word too many.
 */
#define QUOTED_WORDS_MAX 64
bool quoted_split(struct pool *pool, const char *line, char *words[QUOTED_WORDS_MAX + 1],
                  int *n);

#endif
