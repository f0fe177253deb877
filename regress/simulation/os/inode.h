/*
 * inode.h - what disk.c offers to the system calls in files.c and paths.c.
 *
 * Errors are -errno.  An inode may be freed whenever a task waits, unless it is open.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SIMULATION_INODE_H
#define SIMULATION_INODE_H

#include <limits.h>
#include <sys/stat.h>

#include "os/content.h"
#include "os/disk.h"

struct name {
    char *text;
    struct inode *inode;
};

struct inode {
    struct disk *disk;
    uint64_t number, born_ns, modified_ns;
    mode_t mode;
    bool is_in_memory;      /* below /dev/shm: it takes no space and no time */
    unsigned links;         /* how many names it has */
    unsigned holds;         /* by unsynced changes of names */
    struct file *files;     /* those that have it open */
    uint64_t charged;       /* its share of the disk's used bytes */
    struct content content; /* of a file, or the target of a symbolic link */
    struct inode *parent;   /* of a folder */
    struct name *names;     /* in a folder, sorted */
    size_t n_names;
    struct disk *mounted; /* a path to it leads to the root of that disk */
    struct inode *copy;   /* while the disk is being copied */
};

/* A name in a folder. */
struct place {
    struct inode *folder;
    struct inode *inode; /* NULL: the name does not exist */
    char name[NAME_MAX + 1];
};

enum disk_access { DISK_READ, DISK_WRITE, DISK_SYNC };

/* Lets other tasks run, and takes as long as the disk needs. */
void disk_wait(struct disk *d, enum disk_access access);
/* Draws whether an access fails with EIO. */
bool disk_fails(struct disk *d, unsigned percent);
/* The file system's ID, which an image keeps. */
uint64_t disk_id(const struct disk *d);
/* A relative path begins at `start`, or at the root if that is NULL. */
int disk_find(struct disk *d, struct inode *start, const char *path, bool follows,
              struct place *out);

/* It has no name yet. */
struct inode *inode_new(struct inode *folder, mode_t mode);
/* Call it after a change of size, links, holds or files.  It may free the inode. */
void inode_settle(struct inode *i);
void inode_touch(struct inode *i);
/* Draws whether a sync fails with EIO. */
bool inode_fails_to_sync(const struct inode *i);

/* In one atomic step, `to` comes to name the inode and `from` is removed.  One may be NULL. */
void names_change(const struct place *from, const struct place *to, struct inode *inode);
void names_sync(const struct inode *folder);

/* --- files.c ------------------------------------------------------------------------- */

/* NULL, with EBADF: that is not an open file. */
struct inode *file_inode(int fd);
/* Returns the new descriptor. */
int file_open(struct inode *i, int flags);

#endif
