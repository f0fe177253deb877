/*
 * descriptors.c - a process's table of descriptors, the calls that work on every kind, and
 * its standard output.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <fcntl.h>
#include <stdarg.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "base/assert.h"
#include "base/memory.h"
#include "os/content.h"
#include "os/kernel_int.h"

/* Of a file.  Its memory belongs to the disk. */
struct mapping {
    void *address;
    struct mapping *next;
};

ssize_t
sys_result(ssize_t result)
{
    if (result >= 0)
        return result;
    errno = (int)-result;
    return -1;
}

/* --- the table ----------------------------------------------------------------------- */

static int
put(struct sim_process *p, struct descriptor *d, int least)
{
    int fd = least;

    while (fd < SIM_DESCRIPTORS && p->descriptors[fd] != NULL)
        fd++;
    if (fd == SIM_DESCRIPTORS)
        sim_fail("descriptor-leak", "%s has used up its descriptors", p->machine->name);
    p->descriptors[fd] = d;
    d->references++;
    return fd;
}

int
descriptor_add(struct descriptor *d)
{
    static uint64_t last_serial = UINT64_C(1) << 40; /* above the inodes of files */

    d->serial = ++last_serial;
    d->references = 0;
    d->interests = NULL;
    return put(sim_self(), d, 0);
}

struct descriptor *
descriptor_get(int fd, const struct descriptor_kind *kind)
{
    struct descriptor *d =
        fd >= 0 && fd < SIM_DESCRIPTORS ? sim_self()->descriptors[fd] : NULL;

    if (d != NULL && (kind == NULL || d->kind == kind))
        return d;
    errno = EBADF;
    return NULL;
}

static void
drop(struct sim_process *p, int fd)
{
    struct descriptor *d = p->descriptors[fd];

    p->descriptors[fd] = NULL;
    if (d == NULL || --d->references > 0)
        return;
    poll_forget(d);
    d->kind->close(d, p);
}

void
descriptors_end(struct sim_process *p)
{
    for (int fd = 0; fd < SIM_DESCRIPTORS; fd++)
        drop(p, fd);
}

/* --- standard output and error ------------------------------------------------------- */

/* It never switches tasks, because the caller may be inside the C library's stdio. */
static void
output(const void *data, size_t n)
{
    struct sim_process *p = sim_self();
    uint8_t *end;

    buffer_append(&p->output, data, n);
    while (n > 0 && (end = memchr(p->output.data + p->line_start, '\n',
                                  p->output.len - p->line_start)) != NULL) {
        const char *line = (const char *)p->output.data + p->line_start;

        *end = '\0';
        sim_note("%s", line);
        messages_see_line(line);
        if (p->on_line != NULL)
            p->on_line(p->on_line_arg, line);
        *end = '\n';
        p->line_start = (size_t)(end + 1 - p->output.data);
    }
    *buffer_reserve(&p->output, 1) = '\0'; /* so that it is a string too */
}

static ssize_t
write_output(struct descriptor *d, const struct iovec *parts, int n_parts)
{
    size_t n = 0;

    (void)d;
    for (int i = 0; i < n_parts; n += parts[i++].iov_len)
        output(parts[i].iov_base, parts[i].iov_len);
    return (ssize_t)n;
}

static const struct descriptor_kind output_kind = {.write = write_output};

void
descriptors_begin(struct sim_process *p)
{
    static struct descriptor standard = {&output_kind, .references = 1};

    *buffer_reserve(&p->output, 1) = '\0';
    for (int fd = 0; fd <= STDERR_FILENO; fd++)
        put(p, &standard, fd);
}

static ssize_t
write_stream(void *cookie, const char *data, size_t n)
{
    (void)cookie;
    if (sim_self() == NULL)
        return write(STDERR_FILENO, data, n);
    output(data, n);
    return (ssize_t)n;
}

void
descriptors_take_streams(void)
{
    stdout = stderr =
        fopencookie(NULL, "w", (cookie_io_functions_t){.write = write_stream});
    setvbuf(stdout, NULL, _IONBF, 0);
}

/* --- system calls -------------------------------------------------------------------- */

int
sys_close(int fd)
{
    sim_yield();
    if (descriptor_get(fd, NULL) == NULL)
        return -1;
    drop(sim_self(), fd);
    return 0;
}

ssize_t
sys_read(int fd, void *data, size_t n)
{
    struct descriptor *d;

    sim_yield();
    d = descriptor_get(fd, NULL);
    return sys_result(d != NULL && d->kind->read != NULL ? d->kind->read(d, data, n)
                                                         : -EBADF);
}

SYS(ssize_t, __read_chk, int fd, void *data, size_t n, size_t room)
{
    CHECK(n <= room);
    return sys_read(fd, data, n);
}

SYS(ssize_t, writev, int fd, const struct iovec *parts, int n_parts)
{
    struct descriptor *d;

    if (fd > STDERR_FILENO) /* the log has a lock that all processes share */
        sim_yield();
    d = descriptor_get(fd, NULL);
    return sys_result(
        d != NULL && d->kind->write != NULL ? d->kind->write(d, parts, n_parts) : -EBADF);
}

ssize_t
sys_write(int fd, const void *data, size_t n)
{
    return sys_writev(fd, &(struct iovec){(void *)(uintptr_t)data, n}, 1);
}

SYS(int, fcntl, int fd, int command, ...)
{
    struct descriptor *d = descriptor_get(fd, NULL);
    va_list args;
    void *arg;

    va_start(args, command);
    arg = va_arg(args, void *);
    va_end(args);
    if (d == NULL)
        return -1;
    switch (command) {
    case F_DUPFD:
    case F_DUPFD_CLOEXEC: return put(sim_self(), d, (int)(intptr_t)arg);
    case F_GETFD: return FD_CLOEXEC;
    case F_SETFD: return 0;
    case F_GETFL: return d->flags;
    case F_SETFL:
        d->flags = (d->flags & ~O_NONBLOCK) | ((int)(intptr_t)arg & O_NONBLOCK);
        return 0;
    default:
        return (int)sys_result(d->kind->fcntl != NULL ? d->kind->fcntl(d, command, arg)
                                                      : -EINVAL);
    }
}

/* --- memory -------------------------------------------------------------------------- */

SYS(void *, mmap, void *hint, size_t length, int protection, int flags, int fd,
    off_t offset)
{
    struct descriptor *d;
    struct mapping *m;
    void *address = NULL;

    if (flags & MAP_ANONYMOUS)
        return mmap(hint, length, protection, flags, -1, 0);
    d = descriptor_get(fd, NULL);
    if (sys_result(d != NULL && d->kind->map != NULL
                       ? d->kind->map(d, length, offset, &address)
                       : -EBADF) < 0)
        return MAP_FAILED;
    m = mem_alloc(sizeof *m);
    *m = (struct mapping){address, sim_self()->mappings};
    sim_self()->mappings = m;
    return address;
}

SYS(int, munmap, void *address, size_t length)
{
    for (struct mapping **link = &sim_self()->mappings, *m; (m = *link) != NULL;
         link = &m->next)
        if (m->address == address) {
            *link = m->next;
            mem_free(m);
            return 0;
        }
    return munmap(address, length);
}

/* Huge pages would cost more to clear than a short run gains from them. */
SYS(int, madvise, void *address, size_t length, int advice)
{
    (void)address;
    (void)length;
    (void)advice;
    return 0;
}

SYS(int, mlock, const void *address, size_t length)
{
    (void)address;
    (void)length;
    return 0;
}

/* Every third page seems to be on the disk only, so that servers also read ahead. */
SYS(int, mincore, void *address, size_t length, unsigned char *state)
{
    static unsigned calls;

    (void)address;
    for (size_t at = 0; at < length; at += PAGE_BYTES)
        *state++ = ++calls % 3 != 0;
    return 0;
}
