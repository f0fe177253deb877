/*
 * write.c - put and remove of the directory store.
 *
 * A put writes and syncs a temporary file, then gives it its name.  Create-if-absent uses
 * link(), which fails if the name exists; other puts use rename() inside the gate.  Only
 * then are the folders synced, and only then is the put answered.  An error before the
 * file has its name certainly means no effect; a later error means UNKNOWN.
 *
 * An archive that has the same bytes as a segment shares that one's file: its temporary file
 * is a link, and nothing is written.
 *
 * A temporary file is locked as long as its writer lives, so any process may remove one
 * that is not locked.  If link() has given it a name, its writer may have died before the
 * sync of the folders.  A copier would take that object for stored, so whoever removes the
 * file syncs them first.  Empty folders are removed without a lock: a writer whose folder
 * disappears creates it again.
 *
 * Entry points: dir_put(), dir_remove(), dir_clean(), dir_sweep().  Runs on: any thread.
 *
 * Invariants:
 *  (1) a file is complete and synced before it gets its name
 *  (2) a name's file is replaced or removed only inside the gate; it may be created
 *      outside
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "dir.h"

#define TEMPORARY ".tmp"
#define NAME_MOST 255
#define TEMPORARY_BYTES (sizeof TEMPORARY "/" + NAME_MOST)
#define SLASH ',' /* in a temporary file's name; no key's path has it */
#define PIECE ((size_t)1 << 20)
#define TRIES 100
#define SLOT_DIGITS 20

static const struct t4_slice no_key;

static int sync_folders(int root, const char *path);

/* --- temporary files ---------------------------------------------------------------- */

static void
replace_all(char *text, char from, char to)
{
    while ((text = strchr(text, from)) != NULL)
        *text++ = to;
}

/* A temporary file's name ends with the folders of its object. */
static int
sync_destination(int root, const char *name)
{
    const char *slash = strchr(name, SLASH);
    char path[NAME_MOST + 1];

    if (slash == NULL)
        return 0;
    snprintf(path, sizeof path, ".%s", slash);
    replace_all(path, SLASH, '/');
    return sync_folders(root, path + 2);
}

/* Returns 0, or the errno of a sync. */
static int
remove_if_dead(int root, int folder, const char *name)
{
    int fd = openat(folder, name, O_RDWR | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK);
    int number = 0;
    struct stat st;

    if (fd < 0)
        return 0;
    if (flock(fd, LOCK_EX | LOCK_NB) == 0) {
        if (fstat(fd, &st) != 0 || st.st_nlink > 1)
            number = sync_destination(root, name);
        if (number == 0)
            unlinkat(folder, name, 0); /* while holding the lock: see open_temporary() */
    }
    close(fd);
    return number;
}

/* What a command of root has made would lock the store's server out. */
static void
leave_to_owner(int root, const char *path)
{
    struct stat st;

    if (geteuid() == 0 && fstat(root, &st) == 0 && st.st_uid != 0)
        (void)!fchownat(root, path, st.st_uid, st.st_gid, AT_SYMLINK_NOFOLLOW);
}

t4_status
dir_clean(struct t4_store *s, struct t4_call *call)
{
    if (mkdirat(s->fd, TEMPORARY, 0700) == 0)
        leave_to_owner(s->fd, TEMPORARY);
    else if (errno != EEXIST && errno != EROFS &&
             errno != EACCES) /* a read-only store is allowed */
        return dir_fail(s, call, errno, T4_E_IO, "create the folder " TEMPORARY, no_key);
    return dir_sweep(s, call);
}

t4_status
dir_sweep(struct t4_store *s, struct t4_call *call)
{
    struct dirent *entry;
    DIR *dir;
    int fd, number = 0;

    fd = openat(s->fd, TEMPORARY, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0 && errno == ENOENT)
        return T4_OK;
    dir = fd >= 0 ? fdopendir(fd) : NULL;
    if (dir == NULL) {
        t4_status st =
            dir_fail(s, call, errno, T4_E_IO, "open the folder " TEMPORARY, no_key);

        if (fd >= 0)
            close(fd);
        return st;
    }
    while (number == 0 && (entry = readdir(dir)) != NULL)
        if (entry->d_name[0] != '.')
            number = remove_if_dead(s->fd, fd, entry->d_name);
    closedir(dir);
    if (number != 0)
        return dir_fail(s, call, number, T4_E_IO, "sync the folder of an unfinished put",
                        no_key);
    return T4_OK;
}

/* Up to the last slash that fits into a name, after its 25 other bytes. */
static int
folders_length(const char *path)
{
    int length = 0;

    for (int i = 0; i < NAME_MOST - 25 && path[i] != '\0'; i++)
        if (path[i] == '/')
            length = i + 1;
    return length;
}

/* `name` becomes a path below the root. */
static void
name_temporary(struct t4_store *s, const char *path, char name[TEMPORARY_BYTES])
{
    size_t n = (size_t)snprintf(name, TEMPORARY_BYTES, TEMPORARY "/");
    uint8_t random[12];

    s->host->random(random, sizeof random);
    for (size_t k = 0; k < sizeof random; k++)
        n += (size_t)snprintf(name + n, TEMPORARY_BYTES - n, "%02x", random[k]);
    snprintf(name + n, TEMPORARY_BYTES - n, "/%.*s", folders_length(path), path);
    replace_all(name + n, '/', SLASH);
}

/* 0 if that is unknown. */
static nlink_t
count_links(int fd)
{
    struct stat st;

    return fstat(fd, &st) == 0 ? st.st_nlink : 0;
}

/* Creates and locks a new file; returns -1 and errno on failure. */
static int
open_temporary(struct t4_store *s, const char *path, char name[TEMPORARY_BYTES])
{
    for (int i = 0; i < TRIES; i++) {
        int fd;

        name_temporary(s, path, name);
        fd = openat(s->fd, name, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
        if (fd < 0 && errno == ENOENT && mkdirat(s->fd, TEMPORARY, 0700) == 0) {
            leave_to_owner(s->fd, TEMPORARY);
            continue; /* the folder had been removed */
        }
        if (fd < 0)
            return -1;
        leave_to_owner(s->fd, name);
        /*
         * dir_sweep() of another thread may have removed the file before it was locked.
         */
        if (flock(fd, LOCK_EX | LOCK_NB) == 0 && count_links(fd) > 0)
            return fd;
        unlinkat(s->fd, name, 0);
        close(fd);
    }
    errno = EAGAIN;
    return -1;
}

/* The archive log/N-N may have the same bytes as the segment wal/N beside it. */
static bool
find_twin(const char *path, char twin[DIR_MAX_NAME])
{
    size_t n = strlen(path), tail = strlen("log+/-") + 2 * SLOT_DIGITS;

    if (n < tail || strncmp(path + n - tail, "log+/", strlen("log+/")) != 0)
        return false;
    snprintf(twin, DIR_MAX_NAME, "%.*swal+/%s", (int)(n - tail), path,
             path + n - SLOT_DIGITS);
    return true;
}

/* Like open_temporary() and fill(), but with a file that has the body already; or returns -1. */
static int
share_twin(struct t4_store *s, struct t4_call *call, const struct t4_put *put,
           const char *path, char name[TEMPORARY_BYTES])
{
    char twin[DIR_MAX_NAME];
    int fd = find_twin(path, twin)
                 ? openat(s->fd, twin, O_RDWR | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK)
                 : -1;

    if (fd < 0)
        return -1;
    if (dir_has_body(s, call, fd, put) && flock(fd, LOCK_EX | LOCK_NB) == 0) {
        nlink_t before = count_links(fd);

        name_temporary(s, path, name);
        /* The count shows that nobody has replaced the twin since we opened it. */
        if (linkat(s->fd, twin, s->fd, name, 0) == 0 && before > 0 &&
            count_links(fd) > before)
            return fd;
        unlinkat(s->fd, name, 0);
    }
    close(fd);
    return -1;
}

static int
write_all(int fd, const void *data, size_t n)
{
    size_t done = 0;

    while (done < n) {
        ssize_t r = write(fd, (const char *)data + done, n - done);

        if (r > 0)
            done += (size_t)r;
        else if (r == 0)
            return EIO;
        else if (errno != EINTR)
            return errno;
    }
    return 0;
}

/*
 * Writes and syncs body and trailer.  The tag is a random number, so no two versions
 * share one.
 */
static t4_status
fill(struct t4_store *s, struct t4_call *call, const struct t4_put *put, int fd)
{
    uint8_t trailer[DIR_TRAILER] = "t4object";
    uint64_t length = put->body.len;
    int number = 0;
    t4_status st;

    for (size_t at = 0; at < put->body.len && number == 0; at += PIECE) {
        size_t n = put->body.len - at < PIECE ? put->body.len - at : PIECE;

        st = dir_check_call(s, call);
        if (st != T4_OK)
            return st;
        number = write_all(fd, put->body.data + at, n);
    }
    for (int i = 0; i < 8; i++)
        trailer[8 + i] = (uint8_t)(length >> (8 * i));
    s->host->random(trailer + 16, 16);
    if (number == 0)
        number = write_all(fd, trailer, sizeof trailer);
    if (number == 0 && fsync(fd) != 0)
        number = errno;
    if (number != 0)
        return dir_fail(s, call, number, T4_E_UNAVAILABLE, "write", put->key);
    return dir_check_call(s, call);
}

/* --- folders ------------------------------------------------------------------------ */

/* Creates every folder of the path; returns 0 or errno. */
static int
make_folders(int root, const char *path)
{
    char part[DIR_MAX_NAME];
    size_t n = strlen(path);

    memcpy(part, path, n + 1);
    for (size_t i = 1; i < n; i++) {
        if (part[i] != '/')
            continue;
        part[i] = '\0';
        if (mkdirat(root, part, 0700) == 0)
            leave_to_owner(root, part);
        else if (errno != EEXIST)
            return errno;
        part[i] = '/';
    }
    return 0;
}

static int
sync_folder(int root, const char *path)
{
    int fd = openat(root, path, O_RDONLY | O_DIRECTORY | O_CLOEXEC), number = 0;

    if (fd < 0)
        return errno;
    if (fsync(fd) != 0)
        number = errno;
    close(fd);
    return number;
}

/*
 * Syncs the folder of the file and all folders above it: another writer may have created
 * one of them without syncing it yet.  A folder that has disappeared held none of our
 * files.
 */
static int
sync_folders(int root, const char *path)
{
    char part[DIR_MAX_NAME];
    char *slash;
    int number;

    strcpy(part, path);
    while ((slash = strrchr(part, '/')) != NULL) {
        *slash = '\0';
        number = sync_folder(root, part);
        if (number != 0 && number != ENOENT)
            return number;
    }
    return fsync(root) == 0 ? 0 : errno;
}

/* --- put ---------------------------------------------------------------------------- */

/* Does the object's current tag match the put's condition? */
static t4_status
check_match(struct t4_store *s, struct t4_call *call, const struct t4_put *put,
            const char *path)
{
    struct t4_object_info info = {.size = sizeof info};
    int fd = openat(s->fd, path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK);
    t4_status st;

    if (fd < 0 && errno == ENOENT) {
        st = dir_check_root(s, call);
        return st == T4_OK ? T4_E_PRECONDITION : st;
    }
    if (fd < 0)
        return dir_fail(s, call, errno, T4_E_UNAVAILABLE, "open", put->key);
    st = dir_read_info(s, call, fd, put->key, &info);
    close(fd);
    if (st != T4_OK) /* the put has not changed anything yet */
        return st == T4_E_IO ? T4_E_UNAVAILABLE : st;
    if (put->if_match.len != info.tag_length ||
        memcmp(put->if_match.data, info.tag, info.tag_length) != 0)
        return T4_E_PRECONDITION;
    return T4_OK;
}

/* Gives the file its name; returns 0 or errno.  ENOENT: a folder has disappeared. */
static int
give_name(struct t4_store *s, const struct t4_put *put, int fd, const char *temporary,
          const char *path)
{
    nlink_t before = count_links(fd);

    if (put->condition != T4_PUT_IF_ABSENT)
        return renameat(s->fd, temporary, s->fd, path) == 0 ? 0 : errno;
    if (linkat(s->fd, temporary, s->fd, path, 0) == 0)
        return 0;
    if (errno != EEXIST)
        return errno;
    /*
     * Over NFS, link() may succeed although its answer is lost.  The repeated call then finds
     * that the name exists, with this very file.
     */
    return before > 0 && count_links(fd) > before ? 0 : EEXIST;
}

static t4_status
publish(struct t4_store *s, struct t4_call *call, const struct t4_put *put, int fd,
        const char *temporary, const char *path)
{
    int number, lock = -1;
    t4_status st = T4_OK;

    if (put->condition != T4_PUT_IF_ABSENT) /* (2) */
        st = dir_enter(s, call, &lock);
    if (st == T4_OK && put->condition == T4_PUT_IF_MATCH)
        st = check_match(s, call, put, path);
    if (st != T4_OK)
        goto leave;
    for (int i = 0; i < TRIES; i++) {
        number = make_folders(s->fd, path);
        if (number == 0)
            number = give_name(s, put, fd, temporary, path);
        if (number != ENOENT)
            break;
        st = dir_check_root(s, call);
        if (st != T4_OK)
            goto leave;
    }
    if (number == EEXIST)
        st = T4_E_PRECONDITION;
    else if (number != 0)
        st = dir_fail(s, call, number, number == ENOENT ? T4_E_UNAVAILABLE : T4_E_UNKNOWN,
                      "give its name to", put->key);
leave:
    if (lock >= 0)
        dir_leave(s, lock);
    return st;
}

t4_status
dir_put(struct t4_store *s, struct t4_call *call, const struct t4_put *put,
        struct t4_object_info *info)
{
    char path[DIR_MAX_NAME], temporary[TEMPORARY_BYTES];
    t4_status st = dir_check_call(s, call);
    int fd, number;

    if (st != T4_OK)
        return st;
    if (!dir_path_of(put->key, path))
        return s->host->fail(call, T4_E_INVALID, "a key has 1 to 1024 bytes", NULL, NULL);
    if (put->condition > T4_PUT_IF_MATCH)
        return s->host->fail(call, T4_E_UNSUPPORTED, "unknown condition", NULL, NULL);
    fd = share_twin(s, call, put, path, temporary);
    if (fd < 0 && (fd = open_temporary(s, path, temporary)) >= 0)
        st = fill(s, call, put, fd); /* (1) */
    if (fd < 0) {
        number = errno;
        st = dir_check_root(s, call);
        return st != T4_OK ? st
                           : dir_fail(s, call, number, T4_E_UNAVAILABLE,
                                      "create a temporary file", no_key);
    }
    if (st == T4_OK)
        st = publish(s, call, put, fd, temporary, path);
    /* A writer that repeats a put takes its own object for stored, so a refusal syncs too. */
    if (st == T4_OK || st == T4_E_PRECONDITION) {
        number = sync_folders(s->fd, path);
        if (number != 0) {
            st = st == T4_OK ? T4_E_UNKNOWN : T4_E_UNAVAILABLE;
            dir_fail(s, call, number, st, "sync the folder of", put->key);
        }
    }
    if (st == T4_OK)
        st = dir_read_info(s, call, fd, put->key, info);
    unlinkat(s->fd, temporary, 0); /* after rename() it is already gone */
    close(fd);
    return st;
}

/* --- remove ------------------------------------------------------------------------- */

static void
remove_empty_folders(int root, char *path)
{
    char *slash;

    while ((slash = strrchr(path, '/')) != NULL) {
        *slash = '\0';
        if (unlinkat(root, path, AT_REMOVEDIR) != 0)
            return;
    }
}

static t4_status
remove_one(struct t4_store *s, struct t4_call *call, struct t4_slice key, char *path)
{
    t4_status st;
    int lock, number;

    st = dir_enter(s, call, &lock); /* (2) */
    if (st != T4_OK)
        return st;
    number = unlinkat(s->fd, path, 0) == 0 ? 0 : errno;
    dir_leave(s, lock);
    if (number == ENOENT)
        return dir_check_root(s, call);
    return number == 0 ? T4_OK : dir_fail(s, call, number, T4_E_IO, "remove", key);
}

/*
 * Keys usually come in order, so each folder is synced only once for consecutive keys in
 * it.
 */
t4_status
dir_remove(struct t4_store *s, struct t4_call *call, const struct t4_slice *keys,
           size_t n)
{
    char path[DIR_MAX_NAME], next[DIR_MAX_NAME];
    t4_status st = dir_check_call(s, call);
    int number;

    for (size_t i = 0; i < n && st == T4_OK; i++) {
        char *slash, *next_slash;

        if (!dir_path_of(keys[i], path))
            return s->host->fail(call, T4_E_INVALID, "a key has 1 to 1024 bytes", NULL,
                                 NULL);
        st = remove_one(s, call, keys[i], path);
        if (st != T4_OK)
            break;
        slash = strrchr(path, '/');
        /* If the next key is in the same folder, sync the folder after that one. */
        if (i + 1 < n && dir_path_of(keys[i + 1], next)) {
            next_slash = strrchr(next, '/');
            if ((slash == NULL) == (next_slash == NULL) &&
                (slash == NULL || (slash - path == next_slash - next &&
                                   memcmp(path, next, (size_t)(slash - path)) == 0)))
                continue;
        }
        number = sync_folders(s->fd, path);
        if (number != 0)
            st = dir_fail(s, call, number, T4_E_IO, "sync the folder of", keys[i]);
        remove_empty_folders(s->fd, path);
    }
    return st;
}
