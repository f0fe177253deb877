/*
 * env.h - the only way to files, clocks and random numbers.
 *
 * The log, the identity and other metadata access files only through struct env.  So a
 * test can supply its own clock, and a simulated disk that loses, tears and reorders
 * unsynced writes.  env_posix() is the real one.  (Storage plugins do their own I/O.)
 *
 * Any thread may call any function.  pwrite and sync of a file may overlap with pread.
 * Errors are returned as t4_status, with the reason in *error (which may be NULL):
 * NOTFOUND, EXISTS, NOSPACE (ENOSPC, EDQUOT: nothing about the file is in doubt), BUSY
 * (another process holds the lock), and IO for everything else.  After a sync fails with
 * IO, the file's content is unknown.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ENV_ENV_H
#define ENV_ENV_H

#include <stddef.h>
#include <stdint.h>

#include "base/error.h"

struct env_file; /* opaque; belongs to whichever code opened it */

#define ENV_CREATE 1u /* create; with EXCLUSIVE, fail with EXISTS if the file exists */
#define ENV_EXCLUSIVE 2u
#define ENV_READONLY 4u
/*
 * With CREATE: overwriting must not need new disk space, even on a file system that
 * normally copies on write, if it lets us choose (btrfs).  Our files have checksums of
 * their own.
 */
#define ENV_IN_PLACE 8u

struct env_stat {
    uint64_t size, inode;
    /*
     * The file system's id.  An id of more than 32 bits is stable: it comes from the
     * volume itself.  A smaller one is a device number, which can change after a reboot,
     * or when the volume is attached again (XFS, NFS, FUSE, virtiofs).
     */
    uint64_t device;
    /* When the inode was created, which nobody can forge; 0: unknown. */
    uint64_t born_ns;
    uint64_t modified_ns;  /* when the file was last written; anybody can change this */
    uint64_t volume_bytes; /* size of the file system; 0: unknown */
};

/* [[nodiscard]] for a pointer to a function.  `(void)!` discards the result on purpose. */
#define MUST_CHECK [[gnu::warn_unused_result]]

struct env {
    void *state; /* belongs to the implementation; first argument of each function */

    /* Creates files with mode 0600. */
    t4_status (*open)(void *, const char *path, unsigned flags, struct env_file **,
                      struct error *);
    void (*close)(void *, struct env_file *);
    /* Reads less than n bytes only at the end of the file. */
    t4_status (*pread)(void *, struct env_file *, void *data, size_t n, uint64_t offset,
                       size_t *got, struct error *);
    /* Writes all n bytes, or fails. */
    MUST_CHECK t4_status (*pwrite)(void *, struct env_file *, const void *data, size_t n,
                                   uint64_t offset, struct error *);
    MUST_CHECK t4_status (*datasync)(void *, struct env_file *,
                                     struct error *); /* fdatasync */
    MUST_CHECK t4_status (*sync)(void *, struct env_file *, struct error *); /* fsync */
    MUST_CHECK t4_status (*truncate)(void *, struct env_file *, uint64_t size,
                                     struct error *);
    /* Extends a file to `size` bytes that read as zeros, and reserves their disk space. */
    MUST_CHECK t4_status (*allocate)(void *, struct env_file *, uint64_t size,
                                     struct error *);
    t4_status (*stat)(void *, const char *path, struct env_stat *, struct error *);
    /* Takes an exclusive lock; BUSY if another process holds it. */
    t4_status (*lock)(void *, struct env_file *, struct error *);
    MUST_CHECK t4_status (*rename)(void *, const char *from, const char *to,
                                   struct error *);
    t4_status (*unlink)(void *, const char *path, struct error *);
    t4_status (*mkdir)(void *, const char *path, struct error *); /* 0700; EXISTS is OK */
    MUST_CHECK t4_status (*sync_dir)(void *, const char *path, struct error *);
    /* Calls fn for each entry of a directory except . and .., in no particular order. */
    t4_status (*list)(void *, const char *path, void (*fn)(void *arg, const char *name),
                      void *arg, struct error *);

    /* Free bytes on the file system of `path`; ignores quotas. */
    t4_status (*free_space)(void *, const char *path, uint64_t *bytes, struct error *);

    uint64_t (*wall_ns)(void *); /* CLOCK_REALTIME */
    /* CLOCK_BOOTTIME: never goes back, counts while suspended. */
    uint64_t (*boot_ns)(void *);
    void (*random)(void *, void *buffer, size_t n);
};

/* The real implementation; static, never freed. */
struct env *env_posix(void);

static inline uint64_t
env_now_ns(const struct env *env)
{
    return env->boot_ns(env->state);
}

/* Since 1970. */
static inline uint64_t
env_wall_ms(const struct env *env)
{
    return env->wall_ns(env->state) / 1000000;
}

/* Never 0. */
static inline uint64_t
env_random_id(const struct env *env)
{
    uint64_t id = 0;

    while (id == 0)
        env->random(env->state, &id, sizeof id);
    return id;
}

/* The real boot_ns, for code whose clock no test replaces. */
uint64_t posix_now_ns(void);

#endif
