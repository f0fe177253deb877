/*
 * streams.c - the C library's streams of bytes and of names, on simulated files.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fts.h>
#include <ftw.h>
#include <stdio.h>

#include "base/memory.h"
#include "os/inode.h"
#include "os/paths.h"

/* --- stdio -------------------------------------------------------------------------- */

static ssize_t
stream_read(void *fd, char *data, size_t n)
{
    return sys_read(*(int *)fd, data, n);
}

static ssize_t
stream_write(void *fd, const char *data, size_t n)
{
    ssize_t result = sys_write(*(int *)fd, data, n);

    return result > 0 ? result : 0;
}

static int
stream_close(void *fd)
{
    int result = sys_close(*(int *)fd);

    mem_free(fd);
    return result;
}

SYS(FILE *, fdopen, int fd, const char *mode)
{
    static const cookie_io_functions_t functions = {
        .read = stream_read, .write = stream_write, .close = stream_close};
    int *cookie = mem_alloc(sizeof *cookie);

    *cookie = fd;
    return fopencookie(cookie, mode, functions);
}

SYS(FILE *, fopen, const char *path, const char *mode)
{
    int flags = strchr(mode, '+') != NULL ? O_RDWR : mode[0] == 'r' ? O_RDONLY : O_WRONLY;
    int fd;

    if (mode[0] != 'r')
        flags |= O_CREAT | (mode[0] == 'a' ? O_APPEND : O_TRUNC);
    fd = sys_open(path, flags | (strchr(mode, 'x') != NULL ? O_EXCL : 0), 0666);
    return fd >= 0 ? sys_fdopen(fd, mode) : NULL;
}

/* --- folders ------------------------------------------------------------------------ */

/* It has the names of the moment at which it was opened, and returns them in any order. */
struct listing {
    int fd;
    struct dirent entry;
    size_t left;
    char *names[];
};

SYS(DIR *, fdopendir, int fd)
{
    const struct inode *folder = file_inode(fd);
    struct listing *l;

    if (folder == NULL)
        return NULL;
    l = mem_zalloc(sizeof *l + folder->n_names * sizeof l->names[0]);
    l->fd = fd;
    for (; l->left < folder->n_names; l->left++)
        l->names[l->left] = mem_strdup(folder->names[l->left].text);
    return (DIR *)l;
}

SYS(DIR *, opendir, const char *path)
{
    int fd = sys_open(path, O_RDONLY | O_DIRECTORY);

    return fd >= 0 ? sys_fdopendir(fd) : NULL;
}

SYS(struct dirent *, readdir, DIR *dir)
{
    struct listing *l = (struct listing *)dir;
    size_t i;

    if (l->left == 0)
        return NULL;
    i = sim_below(l->left);
    snprintf(l->entry.d_name, sizeof l->entry.d_name, "%s", l->names[i]);
    mem_free(l->names[i]);
    l->names[i] = l->names[--l->left];
    return &l->entry;
}

SYS(int, closedir, DIR *dir)
{
    struct listing *l = (struct listing *)dir;
    int fd = l->fd;

    while (l->left > 0)
        mem_free(l->names[--l->left]);
    mem_free(l);
    return sys_close(fd);
}

/* Always as with FTW_DEPTH and FTW_PHYS. */
SYS(int, nftw, const char *path,
    int (*fn)(const char *, const struct stat *, int, struct FTW *), int most, int flags)
{
    struct stat st;
    int result = sys_lstat(path, &st);
    DIR *dir = result == 0 && S_ISDIR(st.st_mode) ? sys_opendir(path) : NULL;
    const struct dirent *e;

    while (dir != NULL && result == 0 && (e = sys_readdir(dir)) != NULL) {
        char below[PATH_MAX];

        snprintf(below, sizeof below, "%s/%s", path, e->d_name);
        result = sys_nftw(below, fn, most, flags);
    }
    if (dir != NULL)
        sys_closedir(dir);
    return result != 0 ? result
                       : fn(path, &st, dir != NULL ? FTW_DP : FTW_F, &(struct FTW){0});
}

SYS(char *, mkdtemp, char *pattern)
{
    snprintf(pattern + strlen(pattern) - 6, 7, "%06x", (unsigned)sim_below(1 << 24));
    return sys_mkdir(pattern, 0700) == 0 ? pattern : NULL;
}

/* t4 uses fts only to look for files of other users, and there are none. */
SYS(FTS *, fts_open, char *const *paths, int options,
    int (*order)(const FTSENT **, const FTSENT **))
{
    (void)paths, (void)options, (void)order;
    errno = ENOSYS;
    return NULL;
}

SYS(FTSENT *, fts_read, FTS *tree)
{
    (void)tree;
    return NULL;
}

SYS(int, fts_close, FTS *tree)
{
    (void)tree;
    return 0;
}
