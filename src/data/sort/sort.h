/*
 * sort.h - sorts records on disk, in bounded memory.
 *
 * Add records in any order, and get them back in the order of their keys' bytes; equal
 * keys come one after the other.  What does not fit into memory goes to a temporary file.
 * Its name is removed at once, so nothing stays behind, whatever happens to the process.
 *
 * A sort belongs to one thread at a time.  Errors come from env, and name the folder; IO
 * also if a temporary file does not return what was written.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SORT_SORT_H
#define SORT_SORT_H

#include "base/env/env.h"
#include "format/sst/sst.h"

#define SORT_MEMORY (32u << 20)

struct sort;

/*
 * dir: for temporary files; copied.  memory: how many bytes to sort at a time; 0:
 * SORT_MEMORY.
 */
struct sort *sort_new(struct env *env, const char *dir, size_t memory);
void sort_free(struct sort *s); /* NULL is allowed */
/* Adds a copy of a record.  INVALID: it is above SNAPSHOT_RECORD_MAX. */
[[nodiscard]] t4_status sort_add(struct sort *s, struct t4_slice key,
                                 struct t4_slice value, struct error *error);
/*
 * Returns the records in order.  After the first call, nothing more can be added.
 * NOTFOUND at the end.  Key and value are valid until the next call.
 */
t4_status sort_next(struct sort *s, struct t4_slice *key, struct t4_slice *value,
                    struct error *error);
/* After sort_next() has been called: lets it begin with the first record again. */
void sort_rewind(struct sort *s);
struct sst_source sort_source(struct sort *s);
/* What it holds now: at most about twice `memory`, and two of its largest records. */
size_t sort_bytes(const struct sort *s);

/*
 * Creates a temporary file below dir, and removes its name.  If a crash comes in between,
 * a file "tmp-..." stays, and temporary_clean() removes it.
 */
t4_status temporary_open(struct env *env, const char *dir, struct env_file **out,
                         struct error *error);
/* Returns an unused path below dir, which temporary_clean() would remove.  Free it. */
char *temporary_path(struct env *env, const char *dir);
void temporary_remove(struct env *env, const char *path); /* a file, or a whole folder */
/* Creates the folder if necessary, and empties it. */
t4_status temporary_clean(struct env *env, const char *dir, struct error *error);

#endif
