/*
 * paths.c - system calls that open, examine, name and remove files.
 *
 * All processes have one user, who may do everything, and their working directory is /.
 * Each call waits first, and then does its work in one step.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "os/paths.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/magic.h>
#include <stdarg.h>
#include <stdio.h>
#include <sys/param.h>
#include <sys/statvfs.h>
#include <sys/vfs.h>

#include "base/memory.h"
#include "os/inode.h"

uid_t sys_geteuid(void);

static struct disk *
own_disk(void)
{
    return sim_self()->machine->disk;
}

static int
find(int at, const char *path, bool follows, struct place *out)
{
    struct inode *start = NULL;

    if (at != AT_FDCWD && path[0] != '/' && (start = file_inode(at)) == NULL)
        return -EBADF;
    return disk_find(own_disk(), start, path, follows, out);
}

static int
find_old(int at, const char *path, bool follows, struct place *out)
{
    int result = find(at, path, follows, out);

    return result == 0 && out->inode == NULL ? -ENOENT : result;
}

static int
find_new(int at, const char *path, struct place *out)
{
    int result = find(at, path, false, out);

    return result == 0 && out->inode != NULL ? -EEXIST : result;
}

/* NULL: errno says why. */
static struct inode *
inode_at(int at, const char *path, bool follows)
{
    struct place p;

    disk_wait(own_disk(), DISK_READ);
    return sys_result(find_old(at, path, follows, &p)) == 0 ? p.inode : NULL;
}

/* --- creating and opening ----------------------------------------------------------- */

static int
create(struct place *p, mode_t mode)
{
    struct inode *i;

    if (S_ISDIR(mode) && !p->folder->is_in_memory && disk_space_left(own_disk()) == 0)
        return -ENOSPC;
    i = inode_new(p->folder, mode);
    names_change(NULL, p, i);
    p->inode = i;
    return 0;
}

static int
open_at(int at, const char *path, int flags, mode_t mode)
{
    struct place p;
    int result;

    disk_wait(own_disk(), (flags & O_CREAT) != 0 ? DISK_WRITE : DISK_READ);
    if (sim_refuses(SIM_DESCRIPTOR))
        return -errno;
    if ((flags & O_CREAT) == 0)
        result = find_old(at, path, (flags & O_NOFOLLOW) == 0, &p);
    else if ((flags & O_EXCL) != 0)
        result = find_new(at, path, &p);
    else
        result = find(at, path, (flags & O_NOFOLLOW) == 0, &p);
    if (result == 0 && p.inode == NULL)
        result = create(&p, S_IFREG | (mode & 0755));
    if (result < 0)
        return result;
    if (S_ISLNK(p.inode->mode))
        return -ELOOP;
    if (S_ISDIR(p.inode->mode) && (flags & O_ACCMODE) != O_RDONLY)
        return -EISDIR;
    if (!S_ISDIR(p.inode->mode) && (flags & O_DIRECTORY) != 0)
        return -ENOTDIR;
    if ((flags & O_TRUNC) != 0) {
        content_resize(&p.inode->content, 0);
        inode_settle(p.inode);
    }
    return file_open(p.inode, flags);
}

SYS(int, openat, int at, const char *path, int flags, ...)
{
    va_list arguments;
    mode_t mode;

    va_start(arguments, flags);
    mode = (flags & O_CREAT) != 0 ? va_arg(arguments, mode_t) : 0;
    va_end(arguments);
    return (int)sys_result(open_at(at, path, flags, mode));
}

SYS(int, open, const char *path, int flags, ...)
{
    va_list arguments;
    mode_t mode;

    va_start(arguments, flags);
    mode = (flags & O_CREAT) != 0 ? va_arg(arguments, mode_t) : 0;
    va_end(arguments);
    return sys_openat(AT_FDCWD, path, flags, mode);
}

SYS(int, mkdirat, int at, const char *path, mode_t mode)
{
    struct place p;
    int result;

    disk_wait(own_disk(), DISK_WRITE);
    result = find_new(at, path, &p);
    return (int)sys_result(result < 0 ? result : create(&p, S_IFDIR | (mode & 0755)));
}

SYS(int, mkdir, const char *path, mode_t mode)
{
    return sys_mkdirat(AT_FDCWD, path, mode);
}

SYS(int, symlink, const char *target, const char *path)
{
    struct place p;
    int result;

    disk_wait(own_disk(), DISK_WRITE);
    result = strlen(target) < PATH_MAX ? find_new(AT_FDCWD, path, &p) : -ENAMETOOLONG;
    if (result == 0 && (result = create(&p, S_IFLNK | 0777)) == 0)
        content_write(&p.inode->content, target, strlen(target), 0);
    return (int)sys_result(result);
}

/* --- names -------------------------------------------------------------------------- */

SYS(int, linkat, int old_at, const char *old, int new_at, const char *new, int flags)
{
    struct place from, to;
    int result;

    disk_wait(own_disk(), DISK_WRITE);
    result = find_old(old_at, old, (flags & AT_SYMLINK_FOLLOW) != 0, &from);
    if (result == 0)
        result = S_ISDIR(from.inode->mode) ? -EPERM : find_new(new_at, new, &to);
    if (result == 0)
        names_change(NULL, &to, from.inode);
    return (int)sys_result(result);
}

/* May a call that expects a folder, or anything else, take this name away? */
static int
check_removal(const struct place *p, bool expects_folder)
{
    if (p->folder == NULL)
        return -EBUSY;
    if (S_ISDIR(p->inode->mode) != expects_folder)
        return expects_folder ? -ENOTDIR : -EISDIR;
    return p->inode->n_names > 0 ? -ENOTEMPTY : 0;
}

SYS(int, renameat, int old_at, const char *old, int new_at, const char *new)
{
    struct place from, to;
    int result;

    disk_wait(own_disk(), DISK_WRITE);
    result = find_old(old_at, old, false, &from);
    if (result == 0)
        result = find(new_at, new, false, &to);
    if (result < 0 || to.inode == from.inode)
        return (int)sys_result(result);
    if (to.inode != NULL)
        result = check_removal(&to, S_ISDIR(from.inode->mode));
    if (result == 0)
        names_change(&from, &to, from.inode);
    return (int)sys_result(result);
}

SYS(int, rename, const char *old, const char *new)
{
    return sys_renameat(AT_FDCWD, old, AT_FDCWD, new);
}

SYS(int, unlinkat, int at, const char *path, int flags)
{
    struct place p;
    int result;

    disk_wait(own_disk(), DISK_WRITE);
    result = find_old(at, path, false, &p);
    if (result == 0)
        result = check_removal(&p, (flags & AT_REMOVEDIR) != 0);
    if (result == 0)
        names_change(&p, NULL, NULL);
    return (int)sys_result(result);
}

SYS(int, unlink, const char *path)
{
    return sys_unlinkat(AT_FDCWD, path, 0);
}

SYS(int, rmdir, const char *path)
{
    return sys_unlinkat(AT_FDCWD, path, AT_REMOVEDIR);
}

SYS(int, remove, const char *path)
{
    return sys_unlink(path) == 0 ? 0 : errno == EISDIR ? sys_rmdir(path) : -1;
}

SYS(int, chmod, const char *path, mode_t mode)
{
    struct inode *i = inode_at(AT_FDCWD, path, true);

    if (i == NULL)
        return -1;
    i->mode = (i->mode & S_IFMT) | mode;
    return 0;
}

/* --- examining files ---------------------------------------------------------------- */

static int
describe(const struct inode *i, struct stat *out)
{
    if (i == NULL)
        return -1;
    *out = (struct stat){
        .st_dev = disk_id(i->disk),
        .st_ino = i->number,
        .st_mode = i->mode,
        .st_nlink = i->links,
        .st_uid = sys_geteuid(),
        .st_size = (off_t)i->content.size,
        .st_blksize = PAGE_BYTES,
        .st_blocks = (blkcnt_t)(i->charged / 512),
        .st_mtim = {(time_t)(i->modified_ns / SECOND), (long)(i->modified_ns % SECOND)},
    };
    out->st_ctim = out->st_mtim;
    return 0;
}

SYS(int, stat, const char *path, struct stat *out)
{
    return describe(inode_at(AT_FDCWD, path, true), out);
}

SYS(int, lstat, const char *path, struct stat *out)
{
    return describe(inode_at(AT_FDCWD, path, false), out);
}

SYS(int, fstat, int fd, struct stat *out)
{
    sim_yield();
    if (descriptor_get(fd, NULL) == NULL)
        return -1;
    if (describe(file_inode(fd), out) < 0)
        *out = (struct stat){.st_mode = S_IFSOCK | 0600};
    return 0;
}

/* fstat() in libraries that were built before glibc 2.33. */
SYS(int, __fxstat, int version, int fd, struct stat *out)
{
    (void)version;
    return sys_fstat(fd, out);
}

SYS(int, statx, int at, const char *path, int flags, unsigned mask, struct statx *out)
{
    const struct inode *i = inode_at(at, path, (flags & AT_SYMLINK_NOFOLLOW) == 0);

    if (i == NULL)
        return -1;
    *out = (struct statx){.stx_mask = mask & STATX_BTIME};
    out->stx_btime.tv_sec = (int64_t)(i->born_ns / SECOND);
    out->stx_btime.tv_nsec = (uint32_t)(i->born_ns % SECOND);
    return 0;
}

SYS(int, faccessat, int at, const char *path, int mode, int flags)
{
    (void)mode;
    return inode_at(at, path, (flags & AT_SYMLINK_NOFOLLOW) == 0) != NULL ? 0 : -1;
}

SYS(int, access, const char *path, int mode)
{
    return sys_faccessat(AT_FDCWD, path, mode, 0);
}

SYS(ssize_t, readlink, const char *path, char *out, size_t n)
{
    const struct inode *i = inode_at(AT_FDCWD, path, false);

    if (i == NULL || !S_ISLNK(i->mode))
        return i == NULL ? -1 : sys_result(-EINVAL);
    n = MIN(n, i->content.size);
    content_read(&i->content, out, n, 0);
    return (ssize_t)n;
}

/* t4 needs only a path that is absolute. */
SYS(char *, realpath, const char *path, char *out)
{
    if (inode_at(AT_FDCWD, path, true) == NULL)
        return NULL;
    if (out == NULL)
        out = mem_alloc(PATH_MAX);
    snprintf(out, PATH_MAX, "%s%s", path[0] == '/' ? "" : "/", path);
    return out;
}

SYS(char *, getcwd, char *out, size_t n)
{
    if (out == NULL)
        return mem_strdup("/");
    snprintf(out, n, "/");
    return out;
}

/* --- examining the volume ----------------------------------------------------------- */

static int
describe_volume(const struct inode *i, struct statvfs *out)
{
    if (i == NULL)
        return -1;
    *out = (struct statvfs){
        .f_bsize = PAGE_BYTES,
        .f_frsize = PAGE_BYTES,
        .f_blocks = disk_health(i->disk)->volume_bytes / PAGE_BYTES,
        .f_bfree = disk_space_left(i->disk) / PAGE_BYTES,
        .f_bavail = disk_space_left(i->disk) / PAGE_BYTES,
        .f_fsid = disk_id(i->disk),
        .f_namemax = NAME_MAX,
    };
    return 0;
}

SYS(int, statvfs, const char *path, struct statvfs *out)
{
    return describe_volume(inode_at(AT_FDCWD, path, true), out);
}

SYS(int, fstatvfs, int fd, struct statvfs *out)
{
    return describe_volume(file_inode(fd), out);
}

/* LMDB avoids fdatasync() on ext4 with some kernels, so this is XFS. */
static int
describe_type(const struct inode *i, struct statfs *out)
{
    if (i == NULL)
        return -1;
    *out = (struct statfs){.f_type = i->is_in_memory ? TMPFS_MAGIC : XFS_SUPER_MAGIC};
    return 0;
}

SYS(int, statfs, const char *path, struct statfs *out)
{
    return describe_type(inode_at(AT_FDCWD, path, true), out);
}

SYS(int, fstatfs, int fd, struct statfs *out)
{
    return describe_type(file_inode(fd), out);
}
