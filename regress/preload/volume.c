/*
 * volume.c - LD_PRELOAD: makes a file system look like a different one.
 *
 * T4_VOLUME_ID     the id from statvfs(), in hex; a device number has up to 8 digits
 * T4_VOLUME_TYPE   the type from statfs() and fstatfs(), in hex (linux/magic.h)
 * T4_VOLUME_BIRTH  "no": files have no creation time
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <dlfcn.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/vfs.h>

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

int
statvfs(const char *path, struct statvfs *out)
{
    const char *id = getenv("T4_VOLUME_ID");
    int result = REAL(statvfs)(path, out);

    if (result == 0 && id != NULL)
        out->f_fsid = strtoul(id, NULL, 16);
    return result;
}

static int
with_type(int result, struct statfs *out)
{
    const char *type = getenv("T4_VOLUME_TYPE");

    if (result == 0 && type != NULL)
        out->f_type = (__typeof__(out->f_type))strtoul(type, NULL, 16);
    return result;
}

int
statfs(const char *path, struct statfs *out)
{
    return with_type(REAL(statfs)(path, out), out);
}

int
fstatfs(int fd, struct statfs *out)
{
    return with_type(REAL(fstatfs)(fd, out), out);
}

int
statx(int at, const char *path, int flags, unsigned mask, struct statx *out)
{
    const char *birth = getenv("T4_VOLUME_BIRTH");
    int result = REAL(statx)(at, path, flags, mask, out);

    if (result == 0 && birth != NULL)
        out->stx_mask &= ~STATX_BTIME;
    return result;
}
