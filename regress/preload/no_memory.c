/*
 * no_memory.c - LD_PRELOAD: a program's n-th allocation, thread start or open fails.
 *
 * T4_NOMEM_CONTROL names a mapped file holding a `struct control`. A test arms it from
 * outside and reads the result there. We count such calls on any thread by the program
 * and by the libraries in T4_NOMEM_OBJECTS (file name prefixes, separated by colons).
 * Others, including libc's own, are left alone. Nothing changes unless the file is given
 * and armed.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#undef _FORTIFY_SOURCE /* it defines open() */
#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <link.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

enum kind { MEMORY, THREADS, FILES };

/* regress/lib/nomemory.py uses the same layout. */
struct control {
    _Atomic uint32_t armed;
    _Atomic uint32_t kind;
    _Atomic uint64_t nth;              /* which call fails, counting from 1 */
    _Atomic uint64_t seen;             /* calls so far */
    _Atomic uint64_t failed;           /* calls that failed */
    _Atomic uint64_t for_ms, until_ms; /* the later ones fail for this long */
};

static struct control *_Atomic control;

__attribute__((constructor)) static void
begin(void)
{
    const char *path = getenv("T4_NOMEM_CONTROL");
    int fd = path != NULL ? open(path, O_RDWR | O_CLOEXEC) : -1;
    void *p;

    if (fd < 0)
        return;
    p = mmap(NULL, sizeof(struct control), PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    close(fd);
    if (p != MAP_FAILED)
        control = p;
}

/* True if the code at `from` is under test. */
static bool
counts(const void *from)
{
    const char *names = getenv("T4_NOMEM_OBJECTS"), *file, *slash;
    struct dl_find_object found;
    size_t n;

    if (_dl_find_object((void *)(uintptr_t)from, &found) != 0)
        return false;
    file = found.dlfo_link_map->l_name;
    if (file[0] == '\0')
        return true; /* the program */
    slash = strrchr(file, '/');
    file = slash != NULL ? slash + 1 : file;
    while (names != NULL && *names != '\0') {
        n = strcspn(names, ":");
        if (strncmp(file, names, n) == 0)
            return true;
        names += n + (names[n] == ':');
    }
    return false;
}

static uint64_t
now_ms(void)
{
    struct timespec now;

    clock_gettime(CLOCK_MONOTONIC, &now);
    return (uint64_t)now.tv_sec * 1000 + (uint64_t)now.tv_nsec / 1000000;
}

static bool
fails(enum kind kind, const void *from)
{
    static const int of_open[] = {ENOMEM, EMFILE, ENFILE};
    struct control *c = atomic_load_explicit(&control, memory_order_relaxed);

    if (c == NULL || !c->armed || c->kind != kind || !counts(from))
        return false;
    if (++c->seen == c->nth)
        c->until_ms = now_ms() + c->for_ms;
    else if (now_ms() >= c->until_ms)
        return false;
    c->failed++;
    errno = kind == FILES ? of_open[c->nth % 3] : ENOMEM;
    return true;
}

#define FROM __builtin_return_address(0)
#define REAL(name)                                                                       \
    static __typeof__(&name) real;                                                       \
    if (real == NULL)                                                                    \
    real = (__typeof__(&name))dlsym(RTLD_NEXT, #name)

void *
malloc(size_t n)
{
    REAL(malloc);
    return fails(MEMORY, FROM) ? NULL : real(n);
}

void *
calloc(size_t n, size_t size)
{
    REAL(calloc);
    return fails(MEMORY, FROM) ? NULL : real(n, size);
}

void *
realloc(void *p, size_t n)
{
    REAL(realloc);
    return fails(MEMORY, FROM) ? NULL : real(p, n);
}

int
posix_memalign(void **out, size_t alignment, size_t n)
{
    REAL(posix_memalign);
    return fails(MEMORY, FROM) ? ENOMEM : real(out, alignment, n);
}

void *
aligned_alloc(size_t alignment, size_t n)
{
    REAL(aligned_alloc);
    return fails(MEMORY, FROM) ? NULL : real(alignment, n);
}

int
pthread_create(pthread_t *out, const pthread_attr_t *attributes, void *(*fn)(void *),
               void *arg)
{
    REAL(pthread_create);
    return fails(THREADS, FROM) ? EAGAIN : real(out, attributes, fn, arg);
}

static int
open_for(const void *from, int at, const char *path, int flags, va_list more)
{
    mode_t mode =
        flags & O_CREAT || (flags & O_TMPFILE) == O_TMPFILE ? va_arg(more, mode_t) : 0;

    REAL(openat);
    return fails(FILES, from) ? -1 : real(at, path, flags, mode);
}

#define OPEN(name, at, ...)                                                              \
    int name(__VA_ARGS__, int flags, ...)                                                \
    {                                                                                    \
        va_list more;                                                                    \
        int fd;                                                                          \
                                                                                         \
        va_start(more, flags);                                                           \
        fd = open_for(FROM, at, path, flags, more);                                      \
        va_end(more);                                                                    \
        return fd;                                                                       \
    }

OPEN(open, AT_FDCWD, const char *path)
OPEN(open64, AT_FDCWD, const char *path)
OPEN(openat, at, int at, const char *path)

DIR *
opendir(const char *path)
{
    REAL(opendir);
    return fails(FILES, FROM) ? NULL : real(path);
}

int
eventfd(unsigned count, int flags)
{
    REAL(eventfd);
    return fails(FILES, FROM) ? -1 : real(count, flags);
}
