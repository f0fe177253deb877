/*
 * disk.h - a machine's disk, with its file system.
 *
 * The file system promises only what POSIX does.  A sync of a file does not save its name,
 * and unsynced sectors and names reach the disk in any order.  A rename is atomic.
 *
 * These functions work outside any process.  They never wait, and their changes are durable.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SIMULATION_DISK_H
#define SIMULATION_DISK_H

#include "os/kernel.h"

/* Faults change these at any time. */
struct disk_health {
    uint64_t volume_bytes;
    uint64_t foreign_bytes;  /* what other programs take of the volume */
    bool copies_on_write;    /* on a full disk, overwriting fails too */
    uint64_t sync_ns;        /* on average */
    uint64_t write_ns;       /* the same, for writes and changes of names */
    bool syncs_hang;         /* see disk_resume() */
    bool everything_hangs;   /* even reads */
    unsigned failing_writes; /* the percentage that fails with EIO */
    /* The same.  As in Linux, the data stays in the cache, and is never written. */
    unsigned failing_syncs;
    const char *failing_folder; /* all syncs in it fail; may be NULL */
    unsigned failures;          /* counts those two, and ENOSPC */
};

/* It has the empty folders /data, /tmp, /proc and /dev/shm. */
struct disk *disk_new(void);
struct disk_health *disk_health(struct disk *d);
/* Ends a hang. */
void disk_resume(struct disk *d);
uint64_t disk_space_left(const struct disk *d);
/* Call it after the machine's processes have ended.  Unsynced writes may be lost or torn. */
void disk_lose_power(struct disk *d);

/* A block-level snapshot, with the cache flushed.  It keeps inode numbers and birth times. */
struct disk *disk_image(const struct disk *d);
/* Gives the disk the content of an image.  No process may have a file open. */
void disk_restore(struct disk *d, const struct disk *image);
/* The same for one folder.  It is removed if the image lacks it. */
void disk_restore_folder(struct disk *d, struct disk *image, const char *path);
void disk_free(struct disk *image);
/* Gives all files new inode numbers and birth times, as copying them with cp does. */
void disk_copy_files(struct disk *d);

/* Creates or replaces a file, and creates its folders. */
void disk_put_file(struct disk *d, const char *path, const void *data, size_t n,
                   mode_t mode);
/* Appends the content to `out`, which may be NULL.  False: it does not exist. */
bool disk_get_file(struct disk *d, const char *path, struct buffer *out);
/* The nth name in a folder, in bytewise order; NULL after the last. */
const char *disk_name_in(struct disk *d, const char *folder, size_t nth);
/* Removes a file or a whole folder, if it exists. */
void disk_remove(struct disk *d, const char *path);
/* For good.  It does nothing if the path exists. */
void disk_mount(struct disk *d, const char *path, struct disk *other);
void disk_flip_bit(struct disk *d, const char *path, uint64_t offset, unsigned bit);

#endif
