/*
 * file.h - small files that are always written as a whole.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ENV_FILE_H
#define ENV_FILE_H

#include "base/buffer.h"
#include "base/env/env.h"

/*
 * Replaces the file `name` in `dir`.  It writes and syncs <name>.new, renames it, and
 * syncs the directory, so a crash leaves either the old file or the new one.  `fill`
 * appends the text; it gets the new file's inode, which the rename keeps.  Errors are
 * those of env.h.
 */
typedef void env_fill_fn(void *arg, const struct env_stat *st, struct buffer *text);
[[nodiscard]] t4_status env_replace_file(struct env *env, const char *dir,
                                         const char *name, env_fill_fn *fill, void *arg,
                                         struct error *error);

/* Two such functions, for a string and for a struct t4_slice. */
env_fill_fn env_fill_text, env_fill_slice;

/* Appends such a file to *out.  CORRUPT: it has more than `limit` bytes. */
t4_status env_read_file(struct env *env, const char *dir, const char *name, size_t limit,
                        struct buffer *out, struct error *error);

/* Reads up to n bytes from the start of a file.  *got is 0 after a failure. */
t4_status env_read_start(struct env *env, const char *path, void *data, size_t n,
                         size_t *got, struct error *error);

/* False if it is missing, or cannot be examined. */
bool env_has_file(struct env *env, const char *dir, const char *name);
/* These do not sync the directory.  `flags` may be ENV_EXCLUSIVE. */
[[nodiscard]] t4_status env_create_empty_file(struct env *env, const char *dir,
                                              const char *name, unsigned flags,
                                              struct error *error);
t4_status env_remove_file(struct env *env, const char *dir, const char *name,
                          struct error *error);

/* Returns dir/name; free it with mem_free(). */
char *env_path(const char *dir, const char *name);

#endif
