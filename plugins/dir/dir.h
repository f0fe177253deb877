/*
 * dir.h - shared by the files of the directory store.
 *
 * The format is in README.md.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef DIR_DIR_H
#define DIR_DIR_H

#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>

#include "t4_plugin.h"

#define DIR_MAX_KEY 1024
/* A key as a path: at most 3 bytes for each byte, and 2 more for each 200 of these. */
#define DIR_MAX_NAME (3 * DIR_MAX_KEY + 64)
#define DIR_CUT 200 /* an encoded part of this length continues in a folder of its own */

#define DIR_FOLDER '+' /* a folder's name ends with it: the key has a '/' there */
/* A folder's name ends with it: the same part of the key continues. */
#define DIR_MORE '~'

#define DIR_TRAILER 32 /* bytes after the body in each object's file */
#define DIR_TAG 32     /* length of a tag: 16 bytes in hexadecimal */

struct dir_plugin {
    const struct t4_host *host;
};

struct t4_store {
    const struct t4_host *host; /* [const] */
    char *path;                 /* [const] for messages */
    int fd;                     /* [const] the directory */
    pthread_mutex_t mutex;
    pthread_cond_t freed; /* the gate is free again; CLOCK_MONOTONIC */
    bool taken;           /* [mutex] a thread of this store has the gate */
};

/* --- names.c ------------------------------------------------------------------------ */

/* Writes the path of a key's file below the root; false: the key is empty or too long. */
bool dir_path_of(struct t4_slice key, char out[DIR_MAX_NAME]);
/*
 * Decodes one name of a directory.  `out` receives the bytes of the key, with a '/' at
 * the end for a folder.  Returns their number, or -1 if the name cannot come from a key.
 * *folder: there are names below it.
 */
int dir_part_of(const char *name, char out[256], bool *folder);

/* --- dir.c -------------------------------------------------------------------------- */

/* Reports errno `number` from doing `what` to the file of `key` (or to the directory). */
t4_status dir_fail(const struct t4_store *s, struct t4_call *call, int number,
                   t4_status otherwise, const char *what, struct t4_slice key);
/* Returns TIMEOUT or CANCELLED if the call's deadline has passed or it was cancelled. */
t4_status dir_check_call(const struct t4_store *s, struct t4_call *call);
/* Checks that the directory still exists, before a caller answers "not found". */
t4_status dir_check_root(const struct t4_store *s, struct t4_call *call);
int64_t dir_wall_ms(void);

/*
 * Enters the gate.  At most one thread of all processes that use the directory is inside.
 * *out is for dir_leave().  After BUSY, TIMEOUT, CANCELLED or DENIED the thread is not
 * inside.
 */
t4_status dir_enter(struct t4_store *s, struct t4_call *call, int *out);
void dir_leave(struct t4_store *s, int lock);

/* --- read.c ------------------------------------------------------------------------- */

/*
 * Reads the trailer of an open file.  Never returns NOTFOUND; CORRUPT: it has no trailer.
 */
t4_status dir_read_info(const struct t4_store *s, struct t4_call *call, int fd,
                        struct t4_slice key, struct t4_object_info *info);
/* Does the open file hold exactly the body of this put? */
bool dir_has_body(struct t4_store *s, struct t4_call *call, int fd,
                  const struct t4_put *put);
t4_status dir_get(struct t4_store *s, struct t4_call *call, struct t4_slice key,
                  uint64_t offset, uint64_t length, t4_sink_fn *sink, void *arg,
                  struct t4_object_info *info);
t4_status dir_head(struct t4_store *s, struct t4_call *call, struct t4_slice key,
                   struct t4_object_info *info);

/* --- write.c ------------------------------------------------------------------------ */

/* Creates the folder for temporary files, and sweeps it. */
t4_status dir_clean(struct t4_store *s, struct t4_call *call);
/* Removes the temporary files of dead writers, and makes the objects they created durable. */
t4_status dir_sweep(struct t4_store *s, struct t4_call *call);
t4_status dir_put(struct t4_store *s, struct t4_call *call, const struct t4_put *put,
                  struct t4_object_info *info);
t4_status dir_remove(struct t4_store *s, struct t4_call *call,
                     const struct t4_slice *keys, size_t n);

/* --- list.c ------------------------------------------------------------------------- */

t4_status dir_list(struct t4_store *s, struct t4_call *call, struct t4_slice prefix,
                   struct t4_slice after, uint32_t max, t4_list_fn *fn, void *arg);

#endif
