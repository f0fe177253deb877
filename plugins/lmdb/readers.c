/*
 * readers.c - LMDB's table of readers in memory, and readers in other processes.
 *
 * LMDB expects its lock file, which holds that table, next to the data file, and writes
 * to it through a mapping.  If such a write fails on a full disk, the process gets
 * SIGBUS.  This can happen where the file has a hole (each 64th reader is the first of a
 * page), or on file systems that write changed blocks to a new place (btrfs, ZFS).  So
 * the environment is opened in a folder in memory, with a link to the data file.  The
 * folder is removed at once, and the table lasts as long as the process.
 *
 * Other processes cannot see that table.  dir/lock.mdb is empty and only carries locks,
 * which write nothing and end with their process:
 *   byte 0   LMDB's own: the server holds it, so that a reader of an earlier version
 *            fails instead of reading pages that may be reused
 *   byte 1   each reader in another process holds it, from before its first snapshot
 * Before each transaction, the writer checks whether byte 1 is locked.  If so, it holds a
 * snapshot itself.  One transaction may have checked just before a reader began, and end
 * after that reader's snapshot.  That is safe, because it uses none of the pages of the
 * two newest states.
 *
 * If lock.mdb is not empty, LMDB uses it: it is from an earlier version, or from a server
 * that found no memory for the folder.  Then that file has the table for the readers of
 * all processes.
 *
 * Entry points: environment_open_file(), environment_open_reading(), readers_*().  Runs on: the
 * host's main thread; readers_mind() and a copy's opening: the writer.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "store.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/magic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <unistd.h>

#define SERVER_BYTE 0
#define READER_BYTE 1
#define TABLE_BYTES (MAX_READERS * 64 + 4096)

/* --- a table in memory -------------------------------------------------------------- */

static const char *const place[] = {"/dev/shm", "/run", "/tmp"};

static bool
is_memory(const char *path)
{
    struct statfs fs;

    return statfs(path, &fs) == 0 &&
           (fs.f_type == TMPFS_MAGIC || fs.f_type == (__typeof__(fs.f_type))RAMFS_MAGIC);
}

/*
 * Makes an empty file for the table and allocates its memory now: running out of it later
 * is SIGBUS, too.
 */
static bool
make_table(const char *folder)
{
    char path[PATH_BYTES];
    int fd;
    bool made;

    snprintf(path, sizeof path, "%s/lock.mdb", folder);
    fd = open(path, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    made = fd >= 0 && posix_fallocate(fd, 0, TABLE_BYTES) == 0;
    if (fd >= 0)
        close(fd);
    return made;
}

static void
remove_folder(const char *folder)
{
    static const char *const name[] = {"data.mdb", "lock.mdb"};
    char path[PATH_BYTES];

    for (size_t i = 0; i < sizeof name / sizeof name[0]; i++) {
        snprintf(path, sizeof path, "%s/%s", folder, name[i]);
        unlink(path);
    }
    rmdir(folder);
}

/* Makes a folder in memory whose data.mdb is a link to `data`. */
static bool
make_folder_in_memory(const struct store *store, const char *data, char folder[64])
{
    char link[PATH_BYTES];
    uint64_t random;

    for (size_t i = 0; i < sizeof place / sizeof place[0]; i++) {
        if (!is_memory(place[i]))
            continue;
        store->host->random(&random, sizeof random);
        snprintf(folder, 64, "%s/t4-%016llx", place[i], (unsigned long long)random);
        if (mkdir(folder, 0700) != 0)
            continue;
        snprintf(link, sizeof link, "%s/data.mdb", folder);
        if (make_table(folder) && symlink(data, link) == 0)
            return true;
        remove_folder(folder);
    }
    return false;
}

const char *
readers_full_folder(void)
{
    struct statfs fs;

    for (size_t i = 0; i < sizeof place / sizeof place[0]; i++)
        if (is_memory(place[i]) && statfs(place[i], &fs) == 0 &&
            ((fs.f_blocks > 0 && fs.f_bavail * (uint64_t)fs.f_bsize < TABLE_BYTES) ||
             (fs.f_files > 0 && fs.f_ffree < 3)))
            return place[i];
    return NULL;
}

/* --- the lock file ------------------------------------------------------------------ */

static int
lock_byte(int fd, int command, short type, off_t byte, bool *held)
{
    struct flock lock = {
        .l_type = type, .l_whence = SEEK_SET, .l_start = byte, .l_len = 1};

    if (fcntl(fd, command, &lock) != 0)
        return errno;
    if (held != NULL)
        *held = lock.l_type != F_UNLCK;
    return 0;
}

static int
open_lock_file(struct t4_engine *e, int flags, off_t *size)
{
    char path[PATH_BYTES];
    struct stat st;
    int rc;

    snprintf(path, sizeof path, "%s/lock.mdb", e->dir);
    e->lock_fd = open(path, flags | O_CLOEXEC, 0600);
    if (e->lock_fd < 0)
        return errno;
    if (fstat(e->lock_fd, &st) != 0) {
        rc = errno;
        readers_end(e);
        return rc;
    }
    *size = st.st_size;
    return 0;
}

void
readers_end(struct t4_engine *e)
{
    if (e->lock_fd >= 0)
        close(e->lock_fd); /* also releases the locks */
    e->lock_fd = -1;
}

int
readers_begin(struct t4_engine *e)
{
    bool in_use = false;
    off_t size;
    int rc = open_lock_file(e, O_RDWR | O_CREAT, &size);

    if (rc == 0 && size > 0) {
        rc = lock_byte(e->lock_fd, F_OFD_GETLK, F_WRLCK, SERVER_BYTE, &in_use);
        if (rc == 0 && !in_use && ftruncate(e->lock_fd, 0) != 0)
            rc = errno;
    }
    if (rc == 0 && !in_use)
        rc = lock_byte(e->lock_fd, F_OFD_SETLK, F_RDLCK, SERVER_BYTE, NULL);
    if (rc != 0 || in_use)
        readers_end(e);
    return rc == ENOLCK ? 0 : rc;
}

int
readers_mind(struct t4_engine *e)
{
    struct environment *environment = e->current;
    bool held = false;

    if (e->lock_fd < 0)
        return 0;
    lock_byte(e->lock_fd, F_OFD_GETLK, F_WRLCK, READER_BYTE, &held);
    if (held && environment->guard == NULL)
        return mdb_txn_begin(environment->env, NULL, MDB_RDONLY, &environment->guard);
    if (!held && environment->guard != NULL) {
        mdb_txn_abort(environment->guard);
        environment->guard = NULL;
    }
    return 0;
}

/* --- opening ------------------------------------------------------------------------ */

int
environment_open_file(struct t4_engine *e, const char *name, MDB_env *env)
{
    bool is_copy = strcmp(name, "data.mdb") != 0;
    char path[PATH_BYTES], folder[64];
    char *dir = realpath(e->dir, NULL);
    int rc;

    if (dir == NULL)
        return errno;
    snprintf(path, sizeof path, "%s/%s", dir, name);
    free(dir);
    if (e->lock_fd >= 0) {
        if (make_folder_in_memory(e->store, path, folder)) {
            rc = mdb_env_open(env, folder, MDB_NOTLS, 0600);
            remove_folder(folder);
            return rc;
        }
        if (e->current != NULL)
            return readers_full_folder() != NULL ? NO_ROOM_FOR_READERS : ENOMEM;
        readers_end(e); /* LMDB will use lock.mdb for its table */
    }
    return mdb_env_open(env, is_copy ? path : e->dir,
                        MDB_NOTLS | (is_copy ? MDB_NOSUBDIR : 0), 0600);
}

int
environment_open_reading(struct t4_engine *e, MDB_env *env)
{
    unsigned flags = MDB_NOTLS | MDB_RDONLY;
    off_t size = 0;
    int rc = open_lock_file(e, O_RDONLY, &size);

    if (rc != 0 && rc != ENOENT)
        return rc;
    if (size > 0)
        readers_end(e);
    else
        flags |= MDB_NOLOCK;
    if (e->lock_fd >= 0) {
        rc = lock_byte(e->lock_fd, F_OFD_SETLK, F_RDLCK, READER_BYTE, NULL);
        if (rc != 0)
            return rc;
    }
    return mdb_env_open(env, e->dir, flags, 0600);
}
