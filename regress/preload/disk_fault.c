/*
 * disk_fault.c - LD_PRELOAD: a full or failing disk for the files of one folder.
 *
 * T4_FAULT_DIR names the folder. T4_FAULT_CONTROL names a file that selects the fault. We
 * read it before each call, so it may change at any time:
 *   no such file, or empty   nothing is wrong
 *   free N                   N bytes are free. A write that extends a file uses them up,
 *                            or fails with ENOSPC. Removing a file frees its bytes.
 *                            Overwrites always succeed, as on a file system without
 *                            copy-on-write.
 *   size N                   the folder is alone on a volume of N bytes
 *   eio                      fdatasync, fsync and writes through O_DSYNC fail with EIO
 *   once                     only the first of those fails. Later ones succeed, although
 *                            the kernel has lost the data of the first
 *   folders                  only the syncs of folders fail
 *   hang                     a sync on a thread that reads a socket creates CONTROL.hung, and waits
 *   engine                   so does a sync on the engine thread
 *   copy                     so does a sync on the thread that copies a peer's data
 *   slow                     every fdatasync takes 200 ms
 *   crawl                    the same with 600 ms, which the server calls slow
 *   rename TEXT              SIGKILL follows a rename to a path that ends in TEXT
 *   zeros                    like `hang`, for the write of a page of zeros on any thread. It then
 *                            removes CONTROL.hung
 *   kill                     a write of several pages ends after the first, with SIGKILL
 *   write                    writes fail with EIO
 *   read                     reads fail with EIO (not those of mapped memory)
 *   readonly                 whatever would change the folder fails with EROFS
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <limits.h>
#include <pthread.h>
#include <signal.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/uio.h>
#include <unistd.h>

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static int64_t used;          /* since the control file last changed */
static unsigned failed;       /* syncs that failed since then */
static struct timespec since; /* the control file's mtime */
static char renamed[64];      /* TEXT of "rename TEXT" */
static long long volume;      /* N of "size N"; 0: another fault */

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

enum fault {
    FAULT_NONE,
    FAULT_FULL,
    FAULT_EIO,
    FAULT_ONCE,
    FAULT_HANG,
    FAULT_ENGINE,
    FAULT_SLOW,
    FAULT_CRAWL,
    FAULT_COPY,
    FAULT_FOLDERS,
    FAULT_RENAME,
    FAULT_ZEROS,
    FAULT_KILL,
    FAULT_WRITE,
    FAULT_READ,
    FAULT_READONLY
};
static const struct {
    const char *word;
    enum fault fault;
} words[] = {{"eio", FAULT_EIO},           {"once", FAULT_ONCE},
             {"hang", FAULT_HANG},         {"write", FAULT_WRITE},
             {"readonly", FAULT_READONLY}, /* before its prefix, "read" */
             {"read", FAULT_READ},         {"zeros", FAULT_ZEROS},
             {"engine", FAULT_ENGINE},     {"kill", FAULT_KILL},
             {"copy", FAULT_COPY},         {"slow", FAULT_SLOW},
             {"folders", FAULT_FOLDERS},   {"crawl", FAULT_CRAWL}};

static int
add_file(const char *path, const struct stat *st, int kind)
{
    (void)path;
    used += kind == FTW_F ? st->st_size : 0;
    return 0;
}

/* Returns the current fault, and the free bytes in *left. Call with the lock held. */
static enum fault
fault(int64_t *left)
{
    const char *path = getenv("T4_FAULT_CONTROL");
    char text[64] = "";
    struct stat st;
    long long n;
    int fd = path != NULL ? REAL(open)(path, O_RDONLY | O_CLOEXEC) : -1;
    bool known = fd >= 0 && fstat(fd, &st) == 0;

    if (fd >= 0) {
        if (REAL(read)(fd, text, sizeof text - 1) < 0)
            text[0] = '\0';
        close(fd);
    }
    volume = 0;
    if (!known)
        return FAULT_NONE;
    if (memcmp(&since, &st.st_mtim, sizeof since) != 0) {
        since = st.st_mtim;
        used = 0;
        failed = 0;
    }
    for (size_t i = 0; i < sizeof words / sizeof words[0]; i++)
        if (strncmp(text, words[i].word, strlen(words[i].word)) == 0)
            return words[i].fault;
    if (sscanf(text, "rename %63s", renamed) == 1)
        return FAULT_RENAME;
    if (sscanf(text, "size %lld", &volume) == 1) {
        used = 0;
        ftw(getenv("T4_FAULT_DIR"), add_file, 8);
        *left = volume > used ? volume - used : 0;
        return FAULT_FULL;
    }
    if (sscanf(text, "free %lld", &n) != 1)
        return FAULT_NONE;
    *left = n - used;
    return FAULT_FULL;
}

/* True if a sync must fail now. Call with the lock held. */
static bool
sync_fails(enum fault f)
{
    return f == FAULT_EIO || (f == FAULT_ONCE && failed++ == 0);
}

static bool
is_below(const char *path)
{
    const char *dir = getenv("T4_FAULT_DIR");

    return dir != NULL && strncmp(path, dir, strlen(dir)) == 0;
}

static bool
ours(int fd)
{
    const char *dir = getenv("T4_FAULT_DIR");
    char link[64], path[PATH_MAX];
    ssize_t n;

    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    n = readlink(link, path, sizeof path - 1);
    if (dir == NULL || n <= 0)
        return false;
    path[n] = '\0';
    return strncmp(path, dir, strlen(dir)) == 0;
}

/* Returns the errno for a write of n bytes at `at`, or 0 if it may proceed. */
static int
refuse_write(int fd, off_t at, size_t n)
{
    int64_t left, longer;
    enum fault f;
    struct stat st;
    int result = 0;

    if (!ours(fd) || fstat(fd, &st) != 0 || !S_ISREG(st.st_mode))
        return 0;
    pthread_mutex_lock(&lock);
    switch (f = fault(&left)) {
    case FAULT_EIO:
    case FAULT_ONCE:
        if ((fcntl(fd, F_GETFL) & (O_DSYNC | O_SYNC)) && sync_fails(f))
            result = EIO;
        break;
    case FAULT_WRITE: result = EIO; break;
    case FAULT_READONLY: result = EROFS; break;
    case FAULT_FULL:
        longer = (int64_t)at + (int64_t)n - (int64_t)st.st_size;
        if (longer > 0 && longer > left)
            result = ENOSPC;
        else if (longer > 0)
            used += longer;
        break;
    default: break;
    }
    pthread_mutex_unlock(&lock);
    return result;
}

static size_t
bytes_of(const struct iovec *v, int n)
{
    size_t sum = 0;

    for (int i = 0; i < n; i++)
        sum += v[i].iov_len;
    return sum;
}

static bool
fault_is(enum fault wanted)
{
    int64_t left;
    bool is;

    pthread_mutex_lock(&lock);
    is = fault(&left) == wanted;
    pthread_mutex_unlock(&lock);
    return is;
}

static void
hang_during(enum fault f)
{
    char path[PATH_MAX];

    if (!fault_is(f))
        return;
    snprintf(path, sizeof path, "%s.hung", getenv("T4_FAULT_CONTROL"));
    close(creat(path, 0600));
    while (fault_is(f))
        usleep(5000);
    if (f == FAULT_ZEROS)
        unlink(path);
}

static void
hang_if_zeros(int fd, const void *data, size_t n)
{
    static const char zeros[4096];

    if (n == sizeof zeros && memcmp(data, zeros, n) == 0 && ours(fd))
        hang_during(FAULT_ZEROS);
}

static void
kill_if_long(int fd, const void *data, size_t n, off64_t at)
{
    if (n > 4096 && ours(fd) && fault_is(FAULT_KILL) &&
        REAL(pwrite64)(fd, data, (size_t)(4096 - at % 4096), at) > 0)
        raise(SIGKILL);
}

#define WRITE_BODY(at, n, call)                                                          \
    int refused = refuse_write(fd, at, n);                                               \
    if (refused != 0) {                                                                  \
        errno = refused;                                                                 \
        return -1;                                                                       \
    }                                                                                    \
    return call

ssize_t
pwrite(int fd, const void *data, size_t n, off_t at)
{
    hang_if_zeros(fd, data, n);
    kill_if_long(fd, data, n, at);
    WRITE_BODY(at, n, REAL(pwrite)(fd, data, n, at));
}

ssize_t
pwrite64(int fd, const void *data, size_t n, off64_t at)
{
    hang_if_zeros(fd, data, n);
    kill_if_long(fd, data, n, at);
    WRITE_BODY(at, n, REAL(pwrite64)(fd, data, n, at));
}

ssize_t
pwritev(int fd, const struct iovec *v, int n, off_t at)
{
    WRITE_BODY(at, bytes_of(v, n), REAL(pwritev)(fd, v, n, at));
}

ssize_t
writev(int fd, const struct iovec *v, int n)
{
    WRITE_BODY(lseek(fd, 0, SEEK_CUR), bytes_of(v, n), REAL(writev)(fd, v, n));
}

ssize_t
write(int fd, const void *data, size_t n)
{
    WRITE_BODY(lseek(fd, 0, SEEK_CUR), n, REAL(write)(fd, data, n));
}

int
posix_fallocate(int fd, off_t at, off_t n)
{
    int refused = refuse_write(fd, at, (size_t)n);

    return refused != 0 ? refused : REAL(posix_fallocate)(fd, at, n);
}

static void
hang_if_polling(void)
{
    char name[16] = "";

    pthread_getname_np(pthread_self(), name, sizeof name);
    if (strcmp(name, "t4-grpc") == 0 || strcmp(name, "t4-peer") == 0)
        hang_during(FAULT_HANG);
    else if (strcmp(name, "t4-engine") == 0)
        hang_during(FAULT_ENGINE);
    else if (strcmp(name, "t4-copy") == 0)
        hang_during(FAULT_COPY);
}

static int
sync_call(int fd, int (*call)(int))
{
    struct stat st;
    int64_t left;
    bool fails;

    hang_if_polling();
    pthread_mutex_lock(&lock);
    fails = ours(fd) &&
            (fault(&left) == FAULT_FOLDERS ? fstat(fd, &st) == 0 && S_ISDIR(st.st_mode)
                                           : sync_fails(fault(&left)));
    pthread_mutex_unlock(&lock);
    if (!fails)
        return call(fd);
    errno = EIO;
    return -1;
}

int
fdatasync(int fd)
{
    if (fault_is(FAULT_SLOW))
        usleep(200000);
    if (fault_is(FAULT_CRAWL))
        usleep(600000);
    return sync_call(fd, REAL(fdatasync));
}

int
fsync(int fd)
{
    return sync_call(fd, REAL(fsync));
}

int
statvfs(const char *path, struct statvfs *out)
{
    int result = REAL(statvfs)(path, out);
    int64_t left;

    pthread_mutex_lock(&lock);
    if (result == 0 && is_below(path) && fault(&left) == FAULT_FULL) {
        if (volume > 0)
            out->f_blocks = (uint64_t)volume / out->f_frsize;
        out->f_bfree = out->f_bavail = (uint64_t)left / out->f_frsize;
    }
    pthread_mutex_unlock(&lock);
    return result;
}

/* --- reads ----------------------------------------------------------------------------------- */

#define READ_BODY(call)                                                                  \
    if (ours(fd) && fault_is(FAULT_READ)) {                                              \
        errno = EIO;                                                                     \
        return -1;                                                                       \
    }                                                                                    \
    return call

ssize_t
pread(int fd, void *data, size_t n, off_t at)
{
    READ_BODY(REAL(pread)(fd, data, n, at));
}

ssize_t
pread64(int fd, void *data, size_t n, off64_t at)
{
    READ_BODY(REAL(pread64)(fd, data, n, at));
}

ssize_t
read(int fd, void *data, size_t n)
{
    READ_BODY(REAL(read)(fd, data, n));
}

/* --- a folder that cannot be changed --------------------------------------------------------- */

static bool
is_readonly(const char *path)
{
    if (!is_below(path) || !fault_is(FAULT_READONLY))
        return false;
    errno = EROFS;
    return true;
}

#define OPEN_BODY(path, call)                                                            \
    va_list rest;                                                                        \
    mode_t mode = 0;                                                                     \
                                                                                         \
    va_start(rest, flags);                                                               \
    if (flags & (O_CREAT | O_TMPFILE))                                                   \
        mode = va_arg(rest, mode_t);                                                     \
    va_end(rest);                                                                        \
    if ((flags & (O_WRONLY | O_RDWR | O_CREAT | O_TRUNC)) && is_readonly(path))          \
        return -1;                                                                       \
    return call

int
open(const char *path, int flags, ...)
{
    OPEN_BODY(path, REAL(open)(path, flags, mode));
}

int
open64(const char *path, int flags, ...)
{
    OPEN_BODY(path, REAL(open64)(path, flags, mode));
}

int
mkdir(const char *path, mode_t mode)
{
    return is_readonly(path) ? -1 : REAL(mkdir)(path, mode);
}

int
rename(const char *from, const char *to)
{
    int result = is_readonly(to) ? -1 : REAL(rename)(from, to);
    int64_t left;

    pthread_mutex_lock(&lock);
    if (result == 0 && fault(&left) == FAULT_RENAME && strlen(to) >= strlen(renamed) &&
        strcmp(to + strlen(to) - strlen(renamed), renamed) == 0)
        raise(SIGKILL);
    pthread_mutex_unlock(&lock);
    return result;
}

int
ftruncate(int fd, off_t size)
{
    if (ours(fd) && fault_is(FAULT_READONLY)) {
        errno = EROFS;
        return -1;
    }
    return REAL(ftruncate)(fd, size);
}

static int
remove_by(const char *path, int (*call)(const char *))
{
    struct stat st;
    bool gives =
        is_below(path) && stat(path, &st) == 0 && S_ISREG(st.st_mode) && st.st_nlink == 1;
    int64_t left;
    int result;

    if (is_readonly(path))
        return -1;
    pthread_mutex_lock(&lock);
    if (fault(&left) == FAULT_FULL && gives)
        used -= st.st_size;
    result = call(path);
    pthread_mutex_unlock(&lock);
    return result;
}

int
unlink(const char *path)
{
    return remove_by(path, REAL(unlink));
}

/* The C library's remove() does not go through the unlink() above. */
int
remove(const char *path)
{
    return remove_by(path, REAL(remove));
}
