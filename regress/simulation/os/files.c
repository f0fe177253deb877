/*
 * files.c - system calls on open files: reading, writing, syncing, locking, mapping.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdarg.h>
#include <sys/file.h>
#include <sys/param.h>

#include "base/memory.h"
#include "os/inode.h"

#define LOCKS_MOST 4

/* t4 and LMDB lock only single bytes. */
struct byte_lock {
    off_t byte;
    short type;
    const void *owner; /* the process, or the open file; NULL: it is unused */
};

struct file {
    struct descriptor descriptor;
    struct inode *inode;
    struct file *next; /* of the same inode */
    uint64_t position;
    int flock; /* LOCK_SH, LOCK_EX or 0 */
    struct byte_lock locks[LOCKS_MOST];
};

int socket_ioctl(struct descriptor *d, unsigned long request, void *arg);

static const struct descriptor_kind file_kind;

static struct file *
file_of(int fd)
{
    return (struct file *)descriptor_get(fd, &file_kind);
}

struct inode *
file_inode(int fd)
{
    struct file *f = file_of(fd);

    return f != NULL ? f->inode : NULL;
}

int
file_open(struct inode *i, int flags)
{
    struct file *f = mem_zalloc(sizeof *f);

    f->descriptor = (struct descriptor){&file_kind, .flags = flags};
    f->inode = i;
    f->next = i->files;
    i->files = f;
    return descriptor_add(&f->descriptor);
}

static void
file_close(struct descriptor *d, struct sim_process *owner)
{
    struct file *f = (struct file *)d, **link = &f->inode->files;

    (void)owner;
    while (*link != f)
        link = &(*link)->next;
    *link = f->next;
    inode_settle(f->inode);
    mem_free(f);
}

static void
wait_for(const struct file *f, enum disk_access access)
{
    if (f->inode->is_in_memory)
        sim_yield();
    else
        disk_wait(f->inode->disk, access);
}

/* --- syncing ------------------------------------------------------------------------ */

static int
sync_file(const struct file *f)
{
    struct inode *i = f->inode;
    uint64_t writes = i->content.writes;

    wait_for(f, DISK_SYNC);
    if (inode_fails_to_sync(i)) {
        content_abandon(&i->content);
        return -EIO;
    }
    if (S_ISDIR(i->mode))
        names_sync(i);
    else
        content_sync(&i->content, writes);
    sim_yield();
    return 0;
}

SYS(int, fsync, int fd)
{
    const struct file *f = file_of(fd);

    return f != NULL ? (int)sys_result(sync_file(f)) : -1;
}

SYS(int, fdatasync, int fd)
{
    return sys_fsync(fd);
}

/* Nothing maps a file in order to write it. */
SYS(int, msync, void *address, size_t n, int flags)
{
    (void)address, (void)n, (void)flags;
    return (int)sys_result(-EINVAL);
}

/* --- reading and writing ------------------------------------------------------------ */

static ssize_t
read_at(const struct file *f, void *data, size_t n, uint64_t offset)
{
    const struct content *c = &f->inode->content;

    wait_for(f, DISK_READ);
    if (S_ISDIR(f->inode->mode))
        return -EISDIR;
    if ((f->descriptor.flags & O_ACCMODE) == O_WRONLY)
        return -EBADF;
    n = offset < c->size ? MIN(n, c->size - offset) : 0;
    content_read(c, data, n, offset);
    return (ssize_t)n;
}

/* How large can the file become now? */
static uint64_t
room_for(const struct inode *i)
{
    return i->is_in_memory ? FILE_BYTES_MOST
                           : MIN(FILE_BYTES_MOST, i->charged + disk_space_left(i->disk));
}

static int
no_space(const struct inode *i)
{
    disk_health(i->disk)->failures++;
    return -ENOSPC;
}

/* Writes as much as fits. */
static ssize_t
write_now(struct inode *i, const void *data, size_t n, uint64_t offset)
{
    const struct disk_health *h = disk_health(i->disk);
    uint64_t room = room_for(i);

    if (n == 0)
        return 0;
    if (disk_fails(i->disk, h->failing_writes))
        return -EIO;
    if (offset >= room || (h->copies_on_write && disk_space_left(i->disk) == 0))
        return no_space(i);
    n = MIN(n, room - offset);
    content_write(&i->content, data, n, offset);
    inode_touch(i);
    inode_settle(i);
    return (ssize_t)n;
}

static ssize_t
write_at(const struct file *f, const void *data, size_t n, uint64_t offset)
{
    size_t first = PAGE_BYTES - offset % PAGE_BYTES;
    ssize_t done = 0, result;

    if ((f->descriptor.flags & O_ACCMODE) == O_RDONLY)
        return -EBADF;
    /* Linux copies page by page, so a kill or a reader can come in between. */
    if (first < n && sim_percent(20)) {
        done = write_now(f->inode, data, first, offset);
        if (done < (ssize_t)first)
            return done;
        sim_yield();
    }
    result = write_now(f->inode, (const char *)data + done, n - (size_t)done,
                       offset + (uint64_t)done);
    if (result < 0)
        return done > 0 ? done : result;
    if ((f->descriptor.flags & O_DSYNC) != 0 && sync_file(f) < 0)
        return -EIO;
    return done + result;
}

static ssize_t
file_read(struct descriptor *d, void *data, size_t n)
{
    struct file *f = (struct file *)d;
    ssize_t result = read_at(f, data, n, f->position);

    f->position += (uint64_t)MAX(result, 0);
    return result;
}

static ssize_t
file_write(struct descriptor *d, const struct iovec *parts, int n_parts)
{
    struct file *f = (struct file *)d;
    ssize_t done = 0;

    wait_for(f, DISK_WRITE);
    if ((d->flags & O_APPEND) != 0)
        f->position = f->inode->content.size;
    for (int i = 0; i < n_parts; i++) {
        ssize_t result = write_at(f, parts[i].iov_base, parts[i].iov_len, f->position);

        if (result < 0)
            return done > 0 ? done : result;
        f->position += (uint64_t)result;
        done += result;
        if ((size_t)result < parts[i].iov_len)
            break;
    }
    return done;
}

SYS(ssize_t, pread, int fd, void *data, size_t n, off_t offset)
{
    const struct file *f = file_of(fd);

    return f != NULL ? sys_result(read_at(f, data, n, (uint64_t)offset)) : -1;
}

SYS(ssize_t, pwrite, int fd, const void *data, size_t n, off_t offset)
{
    const struct file *f = file_of(fd);

    if (f == NULL)
        return -1;
    wait_for(f, DISK_WRITE);
    return sys_result(write_at(f, data, n, (uint64_t)offset));
}

SYS(off_t, lseek, int fd, off_t offset, int whence)
{
    struct file *f = file_of(fd);

    if (f == NULL)
        return -1;
    if (whence != SEEK_SET)
        offset += (off_t)(whence == SEEK_CUR ? f->position : f->inode->content.size);
    if (offset < 0)
        return sys_result(-EINVAL);
    f->position = (uint64_t)offset;
    return offset;
}

/* Holes take space too. */
static int
resize(int fd, uint64_t size, bool may_shrink)
{
    const struct file *f = file_of(fd);

    if (f == NULL)
        return -EBADF;
    wait_for(f, DISK_WRITE);
    if ((f->descriptor.flags & O_ACCMODE) == O_RDONLY)
        return -EINVAL;
    if (size > room_for(f->inode))
        return no_space(f->inode);
    if (may_shrink || size > f->inode->content.size)
        content_resize(&f->inode->content, size);
    inode_touch(f->inode);
    inode_settle(f->inode);
    return 0;
}

SYS(int, ftruncate, int fd, off_t size)
{
    return (int)sys_result(resize(fd, (uint64_t)size, true));
}

SYS(int, posix_fallocate, int fd, off_t offset, off_t n)
{
    return -resize(fd, (uint64_t)(offset + n), false);
}

/* --- locks -------------------------------------------------------------------------- */

SYS(int, flock, int fd, int operation)
{
    struct file *f = file_of(fd);
    int kind = operation & (LOCK_SH | LOCK_EX);

    if (f == NULL)
        return -1;
    sim_yield();
    for (const struct file *other = f->inode->files; other != NULL && kind != 0;) {
        if (other == f || other->flock == 0 || (other->flock | kind) == LOCK_SH) {
            other = other->next;
            continue;
        }
        if ((operation & LOCK_NB) != 0)
            return (int)sys_result(-EWOULDBLOCK);
        sim_sleep(MILLISECOND);
        other = f->inode->files;
    }
    f->flock = kind;
    return 0;
}

static const struct byte_lock *
conflict(const struct inode *i, const struct byte_lock *wanted)
{
    for (const struct file *f = i->files; f != NULL; f = f->next)
        for (const struct byte_lock *l = f->locks; l < f->locks + LOCKS_MOST; l++)
            if (l->owner != NULL && l->owner != wanted->owner &&
                l->byte == wanted->byte && l->type != F_UNLCK &&
                wanted->type != F_UNLCK &&
                (l->type == F_WRLCK || wanted->type == F_WRLCK))
                return l;
    return NULL;
}

static int
set_lock(struct file *f, const struct byte_lock *wanted, bool waits)
{
    while (conflict(f->inode, wanted) != NULL) {
        if (!waits)
            return -EAGAIN;
        sim_sleep(MILLISECOND);
    }
    for (struct byte_lock *l = f->locks; l < f->locks + LOCKS_MOST; l++) {
        if (l->owner == NULL || (l->owner == wanted->owner && l->byte == wanted->byte)) {
            *l = *wanted;
            return 0;
        }
    }
    return -ENOLCK;
}

static int
file_fcntl(struct descriptor *d, int command, void *arg)
{
    struct file *f = (struct file *)d;
    struct flock *request = arg;
    bool of_file = command == F_OFD_GETLK || command == F_OFD_SETLK;
    struct byte_lock wanted;
    const struct byte_lock *found;

    if ((!of_file && command != F_GETLK && command != F_SETLK && command != F_SETLKW) ||
        request->l_whence != SEEK_SET || request->l_len != 1)
        return -EINVAL;
    wanted = (struct byte_lock){request->l_start, request->l_type,
                                of_file ? (void *)f : (void *)sim_self()};
    sim_yield();
    if (command != F_GETLK && command != F_OFD_GETLK)
        return set_lock(f, &wanted, command == F_SETLKW);
    found = conflict(f->inode, &wanted);
    request->l_type = found != NULL ? found->type : F_UNLCK;
    return 0;
}

/* --- the rest ----------------------------------------------------------------------- */

static int
file_map(struct descriptor *d, size_t length, off_t offset, void **out)
{
    struct content *c = &((struct file *)d)->inode->content;

    (void)length; /* what lies beyond the file must not be touched anyway */
    if (c->is_damaged)
        sim_expect_faults(sim_self());
    *out = content_map(c) + offset;
    return 0;
}

static unsigned
file_events(struct descriptor *d)
{
    (void)d;
    return POLLIN | POLLOUT;
}

SYS(int, ioctl, int fd, unsigned long request, ...)
{
    struct descriptor *d = descriptor_get(fd, NULL);
    va_list arguments;
    void *arg;

    if (d == NULL)
        return -1;
    va_start(arguments, request);
    arg = va_arg(arguments, void *);
    va_end(arguments);
    return (int)sys_result(d->kind == &file_kind ? -ENOTTY
                                                 : socket_ioctl(d, request, arg));
}

static const struct descriptor_kind file_kind = {
    .close = file_close,
    .read = file_read,
    .write = file_write,
    .fcntl = file_fcntl,
    .map = file_map,
    .events = file_events,
};
