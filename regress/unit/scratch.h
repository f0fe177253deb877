/*
 * scratch.h - temporary folders for tests, removed with their content. Any failure ends
 * the test.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SCRATCH_H
#define SCRATCH_H

#include <stddef.h>

#define SCRATCH_ROOM 256 /* bytes for a folder's name */

/*
 * Creates <parent>/<name>-<unique suffix>, or uses /tmp if that path exceeds `room`.
 * Callers that put sockets in the folder have little room, because a socket's path must
 * be shorter than 108 bytes.
 */
void scratch_make(char *folder, size_t room, const char *name);
/*
 * Uses a memory file system if there is one. For tests that sync often but need no disk.
 */
void scratch_make_in_memory(char *folder, size_t room, const char *name);
/* A missing folder is not an error. */
void scratch_remove(const char *folder);

/* TMPDIR or /tmp, with symbolic links resolved, as in file:// URLs and /proc. */
const char *scratch_parent(void);

#endif
