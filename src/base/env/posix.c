/*
 * posix.c - struct env on the real machine: files, clocks and random numbers.
 *
 * error_file() chooses the status of a failure.
 *
 * Entry points: env_posix(), inodes_are_used_up().  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/fs.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <sys/ioctl.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <time.h>
#include <unistd.h>

#include "base/env/coarse.h"
#include "base/env/env.h"
#include "base/env/inodes.h"
#include "base/log_writer.h"
#include "base/memory.h"
#include "base/shortage.h"

struct env_file {
    int fd;
    char path[]; /* for messages */
};

/*
 * Only works for a new, empty file.  Other file systems do not know the flag or need it.
 */
static void
write_in_place(int fd)
{
    int flags;

    if (ioctl(fd, FS_IOC_GETFLAGS, &flags) == 0 && (flags & FS_NOCOW_FL) == 0) {
        flags |= FS_NOCOW_FL;
        ioctl(fd, FS_IOC_SETFLAGS, &flags);
    }
}

/*
 * A failed step may have given a few back.  XFS and ZFS make inodes from free bytes, so they
 * report none when they are simply full.  btrfs counts none at all.
 */
bool
inodes_are_used_up(const char *folder)
{
    struct statvfs fs;

    return statvfs(folder, &fs) == 0 && fs.f_files > 0 && fs.f_favail < 8 &&
           (uint64_t)fs.f_bavail * fs.f_frsize > (1u << 20);
}

static t4_status
cannot_create(struct error *error, int number, const char *verb, const char *path)
{
    t4_status status = error_file(error, FILE_OP_CREATE, number, verb, path);
    const char *slash = strrchr(path, '/');
    char folder[PATH_MAX];

    snprintf(folder, sizeof folder, "%.*s.", slash != NULL ? (int)(slash + 1 - path) : 0,
             path);
    if (number == ENOSPC && inodes_are_used_up(folder))
        error_wrap(error, "no free inodes (see df -i)");
    return status;
}

/* Callers may take a failed open for a missing or damaged file, so a shortage never fails one. */
static int
open_patiently(const char *path, int mode)
{
    uint64_t waited_ns = 0;
    int fd;

    do
        fd = open(path, mode, 0600);
    while (fd < 0 && (errno == EINTR || shortage_wait_to_open(errno, &waited_ns)));
    return fd;
}

static t4_status
posix_open(void *, const char *path, unsigned flags, struct env_file **out,
           struct error *error)
{
    size_t n = strlen(path) + 1;
    struct env_file *f;
    int mode = O_CLOEXEC | O_NOCTTY, fd;

    mode |= flags & ENV_READONLY ? O_RDONLY : O_RDWR;
    if (flags & ENV_CREATE)
        mode |= O_CREAT;
    if (flags & ENV_EXCLUSIVE)
        mode |= O_EXCL;
    fd = open_patiently(path, mode);
    if (fd < 0)
        return flags & ENV_CREATE ? cannot_create(error, errno, "create", path)
                                  : error_file(error, FILE_OP_OPEN, errno, "open", path);
    if (flags & ENV_IN_PLACE)
        write_in_place(fd);
    f = mem_alloc(sizeof *f + n);
    f->fd = fd;
    memcpy(f->path, path, n);
    *out = f;
    return T4_OK;
}

static void
posix_close(void *, struct env_file *f)
{
    close(f->fd); /* everything important was synced, so the result does not matter */
    mem_free(f);
}

static t4_status
posix_pread(void *, struct env_file *f, void *data, size_t n, uint64_t offset,
            size_t *got, struct error *error)
{
    *got = 0;
    while (*got < n) {
        ssize_t r = pread(f->fd, (char *)data + *got, n - *got, (off_t)(offset + *got));

        if (r == 0)
            break;
        if (r > 0)
            *got += (size_t)r;
        else if (errno != EINTR)
            return error_file(error, FILE_OP_READ, errno, "read", f->path);
    }
    return T4_OK;
}

static t4_status
posix_pwrite(void *, struct env_file *f, const void *data, size_t n, uint64_t offset,
             struct error *error)
{
    size_t done = 0;

    while (done < n) {
        ssize_t r =
            pwrite(f->fd, (const char *)data + done, n - done, (off_t)(offset + done));

        if (r > 0)
            done += (size_t)r;
        else if (r == 0)
            return error_file(error, FILE_OP_WRITE, EIO, "write", f->path);
        else if (errno != EINTR)
            return error_file(error, FILE_OP_WRITE, errno, "write", f->path);
    }
    return T4_OK;
}

static t4_status
sync_fd(int (*sync)(int), int fd, const char *path, struct error *error)
{
    int r;

    do
        r = sync(fd);
    while (r < 0 && errno == EINTR);
    return r == 0 ? T4_OK : error_file(error, FILE_OP_SYNC, errno, "sync", path);
}

static t4_status
posix_datasync(void *, struct env_file *f, struct error *error)
{
    return sync_fd(fdatasync, f->fd, f->path, error);
}

static t4_status
posix_sync(void *, struct env_file *f, struct error *error)
{
    return sync_fd(fsync, f->fd, f->path, error);
}

static t4_status
posix_truncate(void *, struct env_file *f, uint64_t size, struct error *error)
{
    int r;

    do
        r = ftruncate(f->fd, (off_t)size);
    while (r < 0 && errno == EINTR);
    return r == 0 ? T4_OK
                  : error_file(error, FILE_OP_WRITE, errno, "set the size of", f->path);
}

static t4_status
posix_allocate(void *, struct env_file *f, uint64_t size, struct error *error)
{
    int number;

    do /* glibc writes to every block if the file system cannot preallocate */
        number = posix_fallocate(f->fd, 0, (off_t)size);
    while (number == EINTR);
    return number == 0
               ? T4_OK
               : error_file(error, FILE_OP_WRITE, number, "allocate space for", f->path);
}

static uint64_t
ns_of(int64_t seconds, int64_t ns)
{
    return (uint64_t)seconds * 1000000000u + (uint64_t)ns;
}

static t4_status
posix_stat(void *, const char *path, struct env_stat *out, struct error *error)
{
    struct stat st;
    struct statvfs fs;
    struct statx more;

    if (stat(path, &st) != 0 || statvfs(path, &fs) != 0)
        return error_file(error, FILE_OP_READ, errno, "examine", path);
    *out = (struct env_stat){
        .size = (uint64_t)st.st_size,
        .inode = (uint64_t)st.st_ino,
        .device = fs.f_fsid != 0 ? (uint64_t)fs.f_fsid : (uint64_t)st.st_dev,
        .modified_ns = ns_of(st.st_mtim.tv_sec, st.st_mtim.tv_nsec),
        .volume_bytes = (uint64_t)fs.f_blocks * fs.f_frsize,
    };
    /* Old kernels, some file systems and some sandboxes do not report the birth time. */
    if (statx(AT_FDCWD, path, 0, STATX_BTIME, &more) != 0)
        return errno == ENOENT ? error_file(error, FILE_OP_READ, errno, "examine", path)
                               : T4_OK;
    if ((more.stx_mask & STATX_BTIME) != 0)
        out->born_ns = ns_of(more.stx_btime.tv_sec, more.stx_btime.tv_nsec);
    return T4_OK;
}

static t4_status
posix_lock(void *, struct env_file *f, struct error *error)
{
    int r;

    do
        r = flock(f->fd, LOCK_EX | LOCK_NB);
    while (r < 0 && errno == EINTR);
    if (r == 0)
        return T4_OK;
    if (errno == EWOULDBLOCK)
        return error_set(error, T4_E_BUSY, "%s is locked by another process", f->path);
    return error_file(error, FILE_OP_CREATE, errno, "lock", f->path);
}

static t4_status
posix_rename(void *, const char *from, const char *to, struct error *error)
{
    return rename(from, to) == 0
               ? T4_OK
               : error_file(error, FILE_OP_WRITE, errno, "rename", from);
}

static t4_status
posix_unlink(void *, const char *path, struct error *error)
{
    return remove(path) == 0 ? T4_OK
                             : error_file(error, FILE_OP_WRITE, errno, "remove", path);
}

static t4_status
posix_mkdir(void *, const char *path, struct error *error)
{
    struct stat st;
    int number;

    if (mkdir(path, 0700) == 0)
        return T4_OK;
    number = errno;
    if (number == EEXIST && stat(path, &st) == 0) {
        if (S_ISDIR(st.st_mode))
            return T4_OK;
        error_set(error, T4_E_IO, "cannot create directory %s: a file is in its place",
                  path);
        error_at(error, FILE_OP_CREATE, path);
        return T4_E_IO;
    }
    return cannot_create(error, number, "create directory", path);
}

static t4_status
posix_sync_dir(void *, const char *path, struct error *error)
{
    int fd = open_patiently(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    t4_status status;

    if (fd < 0)
        return error_file(error, FILE_OP_OPEN, errno, "open directory", path);
    status = sync_fd(fsync, fd, path, error);
    close(fd);
    return status;
}

static t4_status
posix_list(void *, const char *path, void (*fn)(void *arg, const char *name), void *arg,
           struct error *error)
{
    uint64_t waited_ns = 0;
    DIR *dir;
    struct dirent *e;
    int number;

    do
        dir = opendir(path);
    while (dir == NULL && shortage_wait_to_open(errno, &waited_ns));
    if (dir == NULL)
        return error_file(error, FILE_OP_OPEN, errno, "open directory", path);
    while (errno = 0, (e = readdir(dir)) != NULL)
        if (strcmp(e->d_name, ".") != 0 && strcmp(e->d_name, "..") != 0)
            fn(arg, e->d_name);
    number = errno;
    closedir(dir);
    return number == 0 ? T4_OK
                       : error_file(error, FILE_OP_READ, number, "read directory", path);
}

static t4_status
posix_free_space(void *, const char *path, uint64_t *bytes, struct error *error)
{
    struct statvfs st;
    int r;

    do
        r = statvfs(path, &st);
    while (r < 0 && errno == EINTR);
    if (r < 0)
        return error_file(error, FILE_OP_READ, errno, "examine the file system of", path);
    *bytes = (uint64_t)st.f_bavail * st.f_frsize;
    return T4_OK;
}

static uint64_t
now(clockid_t clock)
{
    struct timespec t;

    clock_gettime(clock, &t);
    return ns_of(t.tv_sec, t.tv_nsec);
}

uint64_t
posix_now_ns(void)
{
    return env_now_ns(env_posix());
}

uint64_t
coarse_now_ns(void)
{
    return now(CLOCK_MONOTONIC_COARSE);
}

static uint64_t
posix_wall_ns(void *)
{
    return now(CLOCK_REALTIME);
}

static uint64_t
posix_boot_ns(void *)
{
    return now(CLOCK_BOOTTIME);
}

/* Identities depend on random numbers, so without them the process must not continue. */
static void
posix_random(void *, void *buffer, size_t n)
{
    size_t done = 0;

    while (done < n) {
        ssize_t r = getrandom((char *)buffer + done, n - done, 0);

        if (r > 0) {
            done += (size_t)r;
        } else if (errno != EINTR) {
            log_writer_abort("t4: cannot get random numbers: %s; stopping",
                             strerror(errno));
        }
    }
}

struct env *
env_posix(void)
{
    static struct env posix = {
        .open = posix_open,
        .close = posix_close,
        .pread = posix_pread,
        .pwrite = posix_pwrite,
        .datasync = posix_datasync,
        .sync = posix_sync,
        .truncate = posix_truncate,
        .allocate = posix_allocate,
        .stat = posix_stat,
        .lock = posix_lock,
        .rename = posix_rename,
        .unlink = posix_unlink,
        .mkdir = posix_mkdir,
        .sync_dir = posix_sync_dir,
        .list = posix_list,
        .free_space = posix_free_space,
        .wall_ns = posix_wall_ns,
        .boot_ns = posix_boot_ns,
        .random = posix_random,
    };

    return &posix;
}
