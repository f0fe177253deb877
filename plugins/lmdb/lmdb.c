/*
 * lmdb.c - the LMDB storage engine: descriptor, open, close, stats, error texts.
 *
 * The environment is dir/data.mdb; the host guarantees that only one process uses it.
 * LMDB cannot create it atomically: it writes the two meta pages first and syncs them
 * with the first transaction.  If a crash comes before that, the file holds nothing, and
 * the next start creates it again; see file_is_unfinished().
 *
 * Entry point: t4_plugin_v1().  Runs on: load, open, close: the host's main thread;
 * stats: any.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "journal.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/magic.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/vfs.h>
#include <unistd.h>

#define MAX_PATH 4096

/* --- errors ------------------------------------------------------------------------- */

t4_status
store_status(int rc)
{
    switch (rc) {
    case 0: return T4_OK;
    case MDB_NOTFOUND: return T4_E_NOTFOUND;
    case MDB_MAP_FULL:
    case ENOSPC:
    case EDQUOT:
    case EFBIG: return T4_E_NOSPACE;
    case MDB_CORRUPTED:
    case MDB_PAGE_NOTFOUND:
    case MDB_INCOMPATIBLE: /* the record of a table is wrong */
    case MDB_INVALID: return T4_E_CORRUPT;
    case MDB_VERSION_MISMATCH: return T4_E_UNSUPPORTED;
    case MDB_BAD_VALSIZE: return T4_E_INVALID;
    case NO_ROOM_FOR_READERS:
    case MDB_READERS_FULL: return T4_E_BUSY;
    case NOT_IN_MEMORY: return T4_E_UNAVAILABLE;
    case EMFILE:
    case ENFILE:
    case ENOMEM: return T4_E_NOMEM;
    case EACCES:
    case EPERM: return T4_E_DENIED;
    }
    return rc > 0 || rc == MDB_PANIC ? T4_E_IO : T4_E_INTERNAL;
}

int
store_serious(int rc)
{
    t4_status status = store_status(rc);

    return status == T4_E_CORRUPT || status == T4_E_IO ? rc : 0;
}

/*
 * LMDB reports an incomplete write as EIO.  If the disk is full, or the process has reached
 * its limit for file sizes, that is the real reason.
 */
int
store_cause(const struct environment *environment, int rc)
{
    struct statvfs fs;
    struct rlimit limit;
    struct stat st;
    int fd;

    if (rc != EIO || environment == NULL || mdb_env_get_fd(environment->env, &fd) != 0)
        return rc;
    if (fstatvfs(fd, &fs) == 0 && (uint64_t)fs.f_bavail * fs.f_frsize < (1u << 20))
        return ENOSPC;
    if (fstat(fd, &st) == 0 && getrlimit(RLIMIT_FSIZE, &limit) == 0 &&
        limit.rlim_cur != RLIM_INFINITY && (uint64_t)st.st_size >= limit.rlim_cur)
        return EFBIG;
    return EIO;
}

/* A defragmentation and a larger map both open a second table of readers. */
static const char *
folder_to_blame(const struct t4_engine *e, const struct environment *environment, int rc)
{
    MDB_envinfo info;
    bool could_not_grow = rc == MDB_MAP_FULL && environment != NULL &&
                          mdb_env_info(environment->env, &info) == 0 &&
                          info.me_mapsize < e->store->map_size;

    return rc == NO_ROOM_FOR_READERS || could_not_grow ? readers_full_folder() : NULL;
}

t4_status
store_fail(const struct t4_engine *e, const struct environment *environment,
           struct t4_call *call, int rc, const char *what)
{
    const char *hint = NULL, *folder = folder_to_blame(e, environment, rc);
    char message[1024], full[256];

    rc = store_cause(environment, rc);
    switch (store_status(rc)) {
    case T4_E_NOSPACE:
        hint = rc == MDB_MAP_FULL ? "raise the setting lmdb.map_size and restart the "
                                    "server; reads still work"
                                  : "free space on that file system (see df -h and df "
                                    "-i); reads still work";
        break;
    case T4_E_CORRUPT:
    case T4_E_UNSUPPORTED:
        hint = "stop the server and delete that folder: the next start restores it from "
               "the log";
        break;
    case T4_E_NOMEM:
        hint =
            rc != ENOMEM
                ? "raise the limit of open files (ulimit -n)"
                : "lower the setting lmdb.map_size, or raise the limit of address space "
                  "(ulimit -v)";
        break;
    case T4_E_DENIED:
        hint = "the folder and its files must belong to the server's user";
        break;
    case T4_E_IO:
        if (rc == EIO || rc == MDB_PANIC)
            hint = "check the disk, then restart the server";
        break;
    default: break;
    }
    if (rc == ENODEV)
        hint =
            "that file system cannot map files into memory: move the data directory to "
            "another one, or use --storage-engine=memory";
    full[0] = '\0';
    if (rc == MDB_MAP_FULL)
        snprintf(full, sizeof full, "the map of %llu bytes (lmdb.map_size) is full",
                 (unsigned long long)e->store->map_size);
    if (folder != NULL || rc == NO_ROOM_FOR_READERS) {
        snprintf(full, sizeof full,
                 "%s is full, and LMDB needs room there for its readers",
                 folder != NULL ? folder : "a folder in memory");
        hint = "delete other files in that folder, or enlarge it";
    }
    snprintf(message, sizeof message, "%s: %s", e->dir, what);
    errno = rc > 0 ? rc : 0;
    return e->store->host->fail(call, store_status(rc), message,
                                full[0] != '\0' ? full : mdb_strerror(rc), hint);
}

/* --- file systems ------------------------------------------------------------------- */

/*
 * Returns the name of a network file system, where the file may differ from the mapped
 * memory, or NULL.
 */
static const char *
network_disk(const char *dir)
{
    static const struct {
        uint32_t type;
        const char *name;
    } known[] = {
        {NFS_SUPER_MAGIC, "NFS"}, {CIFS_SUPER_MAGIC, "SMB"},    {SMB2_SUPER_MAGIC, "SMB"},
        {SMB_SUPER_MAGIC, "SMB"}, {CEPH_SUPER_MAGIC, "CephFS"}, {AFS_SUPER_MAGIC, "AFS"},
        {AFS_FS_MAGIC, "AFS"},    {CODA_SUPER_MAGIC, "Coda"},   {V9FS_MAGIC, "9P"},
    };
    struct statfs fs;

    if (statfs(dir, &fs) == 0)
        for (size_t i = 0; i < sizeof known / sizeof known[0]; i++)
            if ((uint32_t)fs.f_type == known[i].type)
                return known[i].name;
    return NULL;
}

/*
 * Refuses to create an engine on a network file system; an existing one may continue
 * there.
 */
static t4_status
check_disk(const struct t4_engine *e, struct t4_call *call)
{
    const struct t4_host *host = e->store->host;
    const char *name = e->store->network_disk ? NULL : network_disk(e->dir);
    char path[MAX_PATH + 16], text[MAX_PATH + 256];
    struct stat st;

    if (name == NULL)
        return T4_OK;
    snprintf(path, sizeof path, "%s/data.mdb", e->dir);
    if (stat(path, &st) != 0) {
        snprintf(text, sizeof text, "%s is on a network file system (%s)", e->dir, name);
        return host->fail(call, T4_E_UNSUPPORTED, text, "LMDB does not work there",
                          "move the data directory to a disk of this machine, or use "
                          "--storage-engine=memory; if only this machine ever writes "
                          "there, use --plugin-option=lmdb.network_disk=true");
    }
    snprintf(
        text, sizeof text,
        "%s is on a network file system (%s), where LMDB may damage its file: move the "
        "data directory to a disk of this machine, or use --storage-engine=memory",
        e->dir, name);
    host->log(host, T4_LOG_WARN, text);
    return T4_OK;
}

/* --- the files ---------------------------------------------------------------------- */

static int
sync_folder(const char *path)
{
    int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC), rc = 0;

    if (fd < 0)
        return errno;
    if (fsync(fd) != 0)
        rc = errno;
    close(fd);
    return rc;
}

static int
make_folder(const char *path)
{
    char parent[MAX_PATH + 8];
    char *slash;

    if (mkdir(path, 0700) != 0)
        return errno == EEXIST ? 0 : errno;
    snprintf(parent, sizeof parent, "%s", path);
    for (size_t n = strlen(parent); n > 1 && parent[n - 1] == '/'; n--)
        parent[n - 1] = '\0';
    slash = strrchr(parent, '/');
    if (slash == NULL)
        return sync_folder(".");
    slash[slash == parent] = '\0';
    return sync_folder(parent);
}

/*
 * Reads the first n bytes of the file, or all if there are fewer; the rest of `data`
 * stays as it is.
 */
static int
read_start(int fd, uint8_t *data, size_t n)
{
    size_t got = 0;
    ssize_t r;

    while (got < n && (r = pread(fd, data + got, n - got, (off_t)got)) != 0) {
        if (r > 0)
            got += (size_t)r;
        else if (errno != EINTR)
            return errno;
    }
    return 0;
}

/*
 * *unfinished: the file holds nothing, because a crash came before its first transaction.
 *
 * This relies on LMDB's format.  A meta page has a head of 16 bytes, or 24 since version
 * 1.0, and the file may be of either.  Then come 136 bytes, from the magic number (4 bytes) to the number of its transaction.  The rest of
 * the page is zero.  The first transaction, number 1, is valid only after both meta pages
 * and all of its own pages were synced.  So if no meta page has a number >= 1, nothing
 * was ever stored.  If these pages hold anything else, the file is not ours, and must not
 * be created again.  If the file cannot be read, the reason is returned.
 */
static int
file_is_unfinished(int fd, size_t page, bool *unfinished)
{
    enum { OLD_HEAD = 16, NEW_HEAD = 24, NUMBER_AT = 128, META_SIZE = 136 };
    static const uint8_t magic[4] = {0xde, 0xc0, 0xef, 0xbe};
    uint8_t *data = calloc(2, page);
    struct stat st;
    int rc = data == NULL ? ENOMEM : fstat(fd, &st) != 0 ? errno : 0;

    *unfinished = rc == 0 && (uint64_t)st.st_size <= 32 * page;
    if (*unfinished)
        rc = read_start(fd, data, 2 * page);
    for (int i = 0; i < 2 && rc == 0 && *unfinished; i++) {
        const uint8_t *p = data + (size_t)i * page;
        size_t head = memcmp(p + NEW_HEAD, magic, 4) == 0 ? NEW_HEAD : OLD_HEAD;

        if (memcmp(p + head, magic, 4) == 0 && load_u64(p + head + NUMBER_AT) > 0)
            *unfinished = false;
        for (size_t at = head + META_SIZE; at < page && *unfinished; at++)
            *unfinished = p[at] == 0;
    }
    free(data);
    return rc;
}

static int
begin_again_if_unfinished(const char *dir)
{
    char path[MAX_PATH + 16];
    bool unfinished;
    int fd, rc;

    snprintf(path, sizeof path, "%s/data.mdb", dir);
    fd = open(path, O_RDWR | O_CLOEXEC);
    if (fd < 0)
        return errno == ENOENT ? 0 : errno;
    rc = file_is_unfinished(fd, (size_t)sysconf(_SC_PAGESIZE), &unfinished);
    if (rc == 0 && unfinished && (ftruncate(fd, 0) != 0 || fsync(fd) != 0))
        rc = errno;
    close(fd);
    return rc;
}

/* --- open and close ----------------------------------------------------------------- */

/*
 * name NULL: another process reads while the server runs; then the file determines the
 * map's size.
 */
static int
open_file(struct t4_engine *e, const char *name, struct environment *environment)
{
    MDB_env *env = environment->env;
    char path[PATH_BYTES];
    int dead, rc = 0;

    if (name != NULL) {
        snprintf(path, sizeof path, "%s/%s", e->dir, name);
        rc = file_audit(environment, path);
    }
    if (rc == 0 && name != NULL)
        rc = mdb_env_set_mapsize(env, map_wanted(e, name));
    if (rc == 0)
        rc = mdb_env_set_maxreaders(env, MAX_READERS);
    if (rc == 0)
        rc = mdb_env_set_maxdbs(env, 6);
    if (rc == 0)
        rc = name != NULL ? environment_open_file(e, name, env)
                          : environment_open_reading(e, env);
    /* A file whose readers are in lock.mdb cannot be opened twice, so its map cannot grow. */
    if (rc == 0 && name != NULL && e->lock_fd < 0)
        rc = mdb_env_set_mapsize(env, e->store->map_size);
    if (rc == 0 && name != NULL)
        rc = mdb_reader_check(env, &dead);
    return rc;
}

static int
open_tables(struct environment *environment, MDB_txn *txn, enum table begin,
            enum table end, unsigned flags)
{
    int rc = 0;

    for (enum table t = begin; rc == 0 && t < end; t++)
        rc = mdb_dbi_open(txn, table_names[t], flags, &environment->dbi[t]);
    return rc;
}

/*
 * Creates the tables of an environment without any; MDB_INVALID: it holds something else.
 */
static int
create_tables(struct environment *environment, MDB_txn *txn, uint64_t format)
{
    struct state s = {.format = format, .next_layer = 1, .next_pack = 1};
    MDB_stat st;
    MDB_dbi root;
    int rc = mdb_dbi_open(txn, NULL, 0, &root);

    if (rc == 0)
        rc = mdb_stat(txn, root, &st);
    if (rc == 0 && st.ms_entries > 0)
        rc = MDB_INVALID;
    if (rc == 0)
        rc = open_tables(environment, txn, TABLE_KEYS,
                         format == FORMAT_PACKS ? TABLES : TABLE_PACKS, MDB_CREATE);
    return rc == 0 ? state_save(environment, txn, &s) : rc;
}

static int
load_tables(struct environment *environment, bool reading, uint64_t new_format)
{
    MDB_txn *txn;
    int rc = mdb_txn_begin(environment->env, NULL, reading ? MDB_RDONLY : 0, &txn);

    if (rc != 0)
        return rc;
    rc = open_tables(environment, txn, TABLE_KEYS, TABLE_PACKS, 0);
    if (rc == MDB_NOTFOUND)
        rc = reading ? MDB_INVALID : create_tables(environment, txn, new_format);
    if (rc == 0)
        rc = open_tables(environment, txn, TABLE_PACKS, TABLES, 0);
    environment->has_packs = rc == 0;
    if (rc != 0 && rc != MDB_NOTFOUND) {
        mdb_txn_abort(txn);
        return rc;
    }
    return mdb_txn_commit(txn);
}

static int
load_journal(const struct view *v, struct state *state)
{
    struct pending **pending = &v->environment->pending;
    int rc;

    paging_adjust(v, state);
    rc = pending_load(v, state, pending);
    if (rc == 0 && *pending != NULL && !state->is_sealed)
        rc = journal_examine(v, &state->journal, *pending);
    return rc;
}

/* No other thread knows the environment yet, so this needs no lock. */
static int
load_state(struct environment *environment, bool is_copy, struct state *state)
{
    struct view v;
    MDB_txn *txn;
    int rc = mdb_txn_begin(environment->env, NULL, MDB_RDONLY, &txn);

    if (rc != 0)
        return rc;
    rc = view_find_map(environment, txn);
    if (rc == 0)
        rc = view_take(environment, mdb_txn_id(txn), &v);
    if (rc == 0)
        rc = view_hash_free_list(&v, &environment->free_list_hash);
    if (rc == 0)
        rc = sums_open(&v, !is_copy);
    if (rc == 0)
        rc = state_load(&v, state);
    if (rc == 0 && environment->has_packs != (state->format == FORMAT_PACKS))
        rc = MDB_INVALID;
    if (rc == 0 && !environment->engine->reading)
        rc = load_journal(&v, state);
    mdb_txn_abort(txn);
    return rc;
}

/* LMDB asserts that its pages make sense, so this is damage like any memory fault in its map. */
static void
on_assertion(MDB_env *env, const char *message)
{
    (void)env, (void)message;
    raise(SIGBUS);
}

int
environment_open(struct t4_engine *e, const char *name, struct environment **out,
                 struct state *state)
{
    const struct t4_host *host = e->store->host;
    struct environment *environment = host->alloc(host, sizeof *environment);
    /* A copy keeps the format, so that the release that made the file can still read it. */
    uint64_t new_format = e->current != NULL ? e->committed.format : FORMAT_PACKS;
    int rc;

    *out = NULL;
    if (environment == NULL)
        return ENOMEM;
    memset(environment, 0, offsetof(struct environment, open_pack));
    environment->engine = e;
    environment->references = 1;
    rc = mdb_env_create(&environment->env);
    if (rc != 0) {
        host->free(host, environment);
        return rc;
    }
    pthread_mutex_init(&environment->free_lock, NULL);
    mdb_env_set_assert(environment->env, on_assertion);
    rc = open_file(e, name, environment);
    if (rc == 0)
        rc = load_tables(environment, name == NULL, new_format);
    if (rc == 0)
        rc =
            load_state(environment, name != NULL && strcmp(name, "data.mdb") != 0, state);
    if (rc != 0) {
        environment_close(e->store, environment);
        return rc;
    }
    *out = environment;
    return 0;
}

void
environment_close(const struct store *store, struct environment *environment)
{
    if (environment->guard != NULL)
        mdb_txn_abort(environment->guard);
    mdb_env_close(environment->env);
    sums_close(environment);
    free(environment->free_pages);
    pthread_mutex_destroy(&environment->free_lock);
    pending_release(environment->pending);
    store->host->free(store->host, environment->skips);
    store->host->free(store->host, environment);
}

struct environment *
environment_hold(struct t4_engine *e)
{
    struct environment *environment;

    pthread_mutex_lock(&e->lock);
    environment = e->current;
    environment->references++;
    pthread_mutex_unlock(&e->lock);
    return environment;
}

void
environment_release(struct t4_engine *e, struct environment *environment)
{
    bool last;

    pthread_mutex_lock(&e->lock);
    last = --environment->references == 0;
    pthread_mutex_unlock(&e->lock);
    if (last)
        environment_close(e->store, environment);
}

static void
store_close(struct t4_engine *e)
{
    const struct t4_host *host = e->store->host;

    copy_drop(e);
    store_snaps_close(e->idle);
    if (e->current != NULL) {
        sums_save(e);
        environment_release(e, e->current);
    }
    readers_end(e);
    pthread_mutex_destroy(&e->gate);
    pthread_mutex_destroy(&e->lock);
    host->free(host, e->dir);
    host->free(host, e);
}

/* Returns a handle without an environment; NULL: *st says why. */
static struct t4_engine *
handle_new(const struct store *store, struct t4_call *call, struct t4_slice dir,
           t4_status *st)
{
    const struct t4_host *host = store->host;
    struct t4_engine *e;

    if (dir.len == 0 || dir.len >= MAX_PATH || memchr(dir.data, 0, dir.len) != NULL) {
        *st = host->fail(call, T4_E_INVALID, "the name of the engine's folder is invalid",
                         NULL, NULL);
        return NULL;
    }
    *st = T4_E_NOMEM;
    e = host->alloc(host, sizeof *e);
    if (e == NULL)
        return NULL;
    memset(e, 0, sizeof *e);
    e->store = store;
    e->lock_fd = -1;
    pthread_mutex_init(&e->lock, NULL);
    pthread_mutex_init(&e->gate, NULL);
    e->dir = host->alloc(host, dir.len + 1);
    if (e->dir == NULL) {
        store_close(e);
        return NULL;
    }
    memcpy(e->dir, dir.data, dir.len);
    e->dir[dir.len] = '\0';
    *st = T4_OK;
    return e;
}

/* Returns the opened engine, or closes it after a failure. */
static t4_status
opened(struct t4_engine *e, struct t4_call *call, int rc, const char *what,
       struct t4_engine **out)
{
    t4_status st;

    if (rc == 0) {
        atomic_init(&e->flushed, e->committed.flushed);
        *out = e;
        return T4_OK;
    }
    st = store_fail(e, e->current, call, rc, what);
    store_close(e);
    return st;
}

static t4_status
store_open(void *plugin, struct t4_call *call, struct t4_slice dir,
           struct t4_engine **out)
{
    const char *what = "cannot create the folder";
    t4_status st;
    struct t4_engine *e = handle_new(plugin, call, dir, &st);
    int rc;

    if (e == NULL)
        return st;
    rc = make_folder(e->dir);
    if (rc == 0) {
        st = check_disk(e, call);
        if (st != T4_OK) {
            store_close(e);
            return st;
        }
        /* LMDB would refuse a file that a crash left unfinished, so look at it first. */
        what = "cannot examine data.mdb";
        rc = begin_again_if_unfinished(e->dir);
    }
    if (rc == 0) {
        what = "cannot remove an unfinished copy";
        rc = copy_clean(e->dir);
    }
    if (rc == 0) {
        what = "cannot open lock.mdb";
        rc = readers_begin(e);
    }
    if (rc == 0) {
        what = "cannot open data.mdb as a store of this format";
        rc = environment_open(e, "data.mdb", &e->current, &e->committed);
    }
    if (rc == 0) {
        what = "cannot sync the folder";
        rc = sync_folder(e->dir);
    }
    return opened(e, call, rc, what, out);
}

/* Looks at data.mdb and lock.mdb; if there is no lock.mdb, its inode is 0. */
static int
look_at_files(const struct t4_engine *e, struct stat found[2])
{
    char path[MAX_PATH + 16];

    snprintf(path, sizeof path, "%s/data.mdb", e->dir);
    if (stat(path, &found[0]) != 0)
        return errno;
    snprintf(path, sizeof path, "%s/lock.mdb", e->dir);
    if (stat(path, &found[1]) != 0)
        found[1].st_ino = 0;
    return 0;
}

/*
 * A defragmentation replaces data.mdb (copy.c), and lock.mdb with it if LMDB uses that
 * one.  If either was replaced while both were being opened, they are opened again.
 */
static t4_status
store_open_reading(void *plugin, struct t4_call *call, struct t4_slice dir,
                   struct t4_engine **out)
{
    const char *what = "cannot open the environment for reading";
    struct stat before[2], after[2];
    t4_status st;
    struct t4_engine *e = handle_new(plugin, call, dir, &st);
    int rc;

    if (e == NULL)
        return st;
    e->reading = true;
    do {
        if (e->current != NULL)
            environment_release(e, e->current);
        readers_end(e);
        e->current = NULL;
        rc = look_at_files(e, before);
        if (rc == ENOENT || rc == ENOTDIR) {
            store_close(e);
            return T4_E_NOTFOUND;
        }
        if (rc == 0)
            rc = environment_open(e, NULL, &e->current, &e->committed);
        if (rc == 0)
            rc = look_at_files(e, after);
    } while (rc == 0 && (before[0].st_ino != after[0].st_ino ||
                         before[1].st_ino != after[1].st_ino));
    return opened(e, call, rc, what, out);
}

/* --- small calls -------------------------------------------------------------------- */

static t4_status
store_sync(struct t4_engine *e, struct t4_call *call)
{
    (void)e; /* write() has already synced */
    (void)call;
    return T4_OK;
}

static t4_status
store_flushed(struct t4_engine *e, uint64_t *out)
{
    *out = atomic_load_explicit(&e->flushed, memory_order_acquire);
    return T4_OK;
}

/* Counts the pages of a table, and adds its records to *records. */
int
environment_stats(struct environment *environment, uint64_t *file, uint64_t *in_use,
                  uint64_t *records)
{
    struct state state;
    struct view v;
    struct stat st;
    MDB_txn *txn = NULL;
    int fd, rc;

    pthread_mutex_lock(&environment->engine->lock);
    rc = mdb_txn_begin(environment->env, NULL, MDB_RDONLY, &txn);
    if (rc == 0)
        rc = view_take(environment, mdb_txn_id(txn), &v);
    pthread_mutex_unlock(&environment->engine->lock);
    if (rc == 0)
        rc = state_load(&v, &state);
    if (txn != NULL)
        mdb_txn_abort(txn);
    if (rc != 0 || (rc = mdb_env_get_fd(environment->env, &fd)) != 0)
        return begin_failure(environment->engine, rc);
    if (fstat(fd, &st) != 0)
        return errno;
    /* The host wrote no links. */
    *records = v.tree[TABLE_KEYS].entries + v.tree[TABLE_LAYERS].entries - state.layers +
               state.journal.records;
    *file = (uint64_t)st.st_size;
    *in_use = view_used_pages(&v) * environment->page_bytes - state.dead;
    return *in_use <= *file ? 0 : MDB_CORRUPTED;
}

/* A leaf of `layers` does not have the whole keys, which the records' checksums cover. */
static uint64_t
store_verify_with(struct t4_engine *e,
                  int32_t (*is_intact)(struct t4_slice key, struct t4_slice value))
{
    e->is_intact = is_intact;
    return CHUNK;
}

static t4_status
store_stats(struct t4_engine *e, struct t4_engine_stats *out)
{
    struct environment *environment = environment_hold(e);
    int rc = environment_stats(environment, &out->file_bytes, &out->in_use_bytes,
                               &out->records);

    environment_release(e, environment);
    out->copied_records = e->copied;
    return store_status(rc);
}

/* --- the descriptor ----------------------------------------------------------------- */

static t4_status
load(const struct t4_host *host, struct t4_call *call, const struct t4_values *values,
     void **plugin)
{
    struct store *s = host->alloc(host, sizeof *s);

    (void)call;
    if (s == NULL)
        return T4_E_NOMEM;
    s->host = host;
    s->map_size = (uint64_t)values->value[0].number;
    s->copy_step = (uint64_t)values->value[1].number;
    s->network_disk = values->n > 2 && values->value[2].number != 0;
    s->journal_above = values->n > 3 ? (uint64_t)values->value[3].number : UINT64_MAX;
    s->lock_bytes = values->n > 4 ? (uint64_t)values->value[4].number : 0;
    *plugin = s;
    return T4_OK;
}

static void
unload(void *plugin)
{
    struct store *s = plugin;

    s->host->free(s->host, s);
}

static const struct t4_engine_ops ops = {
    .size = sizeof ops,
    .caps = T4_ENGINE_DURABLE,
    .max_key = MAX_KEY,
    .open = store_open,
    .close = store_close,
    .write = store_write,
    .sync = store_sync,
    .flushed = store_flushed,
    .snap = store_snap,
    .snap_end = store_snap_end,
    .get = store_get,
    .iter = store_iter,
    .seek = store_seek,
    .next = store_next,
    .prev = store_prev,
    .iter_end = store_iter_end,
    .stats = store_stats,
    .open_reading = store_open_reading,
    .defragment = store_defragment,
    .verify_with = store_verify_with,
    .avoid_disk = store_avoid_disk,
    .is_in_memory = store_is_in_memory,
};

static const struct t4_option options[] = {
    {
        .name = "map_size",
        .type = T4_OPTION_SIZE,
        .default_value = "128 GB",
        .min = "1 MB",
        .max = "64 TB",
        .doc = "the most address space for the data file, which cannot grow beyond it",
    },
    {
        .name = "copy_step",
        .type = T4_OPTION_SIZE,
        .default_value = "4 MB",
        .min = "1 kB",
        .max = "64 MB",
        .doc = "how much a defragmentation copies at a time, between writes",
    },
    {
        .name = "network_disk",
        .type = T4_OPTION_BOOL,
        .default_value = "false",
        .doc = "allow a new engine on a network file system, although LMDB's file may be "
               "damaged there",
    },
    {
        .name = "journal_above",
        .type = T4_OPTION_SIZE,
        .default_value = "8 MB",
        .min = "0",
        .max = "64 TB",
        .doc = "the size of the tree of keys above which its changes are collected in a "
               "journal",
    },
    {
        .name = "lock_memory",
        .type = T4_OPTION_SIZE,
        .default_value = "0",
        .min = "0",
        .max = "64 TB",
        .doc = "how much of each engine's file is read at a start and locked in memory",
    },
};

static const struct t4_role roles[] = {
    {.kind = T4_ROLE_ENGINE, .name = "lmdb", .ops = &ops},
};

const struct t4_plugin *
t4_plugin_v1(void)
{
    static const struct t4_plugin plugin = {
        T4_PLUGIN_HEAD("lmdb", "1.0", 6),
        .license = "Apache-2.0",
        .summary = "storage engine on LMDB",
        .options = options,
        .n_options = sizeof options / sizeof options[0],
        .roles = roles,
        .n_roles = sizeof roles / sizeof roles[0],
        .load = load,
        .unload = unload,
    };

    return &plugin;
}
