/*
 * copy.c - defragmentation: copies everything into a new file, which replaces the old
 * one.
 *
 * It works in steps.  Writes continue between two steps, and reads all the time.  A step
 * copies records in the order of keys from a snapshot, up to lmdb.copy_step bytes, in one
 * synced transaction, and notes the last key.  Writes between two steps go into the old
 * file.  Those at or below that key also go into the new one; a later step will copy the
 * others.  Each step copies at least twice as much as was written since the last one, so
 * that writers cannot outrun it.  The last step renames the new file to data.mdb.
 * Snapshots of the old file continue to read it, and its space is free when the last of
 * them ends.
 *
 * Keys come in ascending order, so LMDB fills the pages of `keys` (MDB_APPEND).
 *
 * A crash leaves the old file, and a part of the new one under another name, which the
 * next start removes.  After the rename it leaves the new one.  Both have the same
 * content.
 *
 * If LMDB's table of readers is on the disk (readers.c), each environment has its own,
 * which LMDB finds by name.  The table is renamed before its data file.  A reader in
 * another process may open both in between (store_open_reading()).  It then reads the old
 * file, which is no longer written to, so it needs no slot in the table.
 *
 * Entry points: store_defragment(), copy_follow(), copy_drop(): the writer's thread;
 * copy_clean(): open.
 *
 * Invariants
 *  (1) the new file holds exactly the current records with keys at or below `position`
 *  (2) a failure of the new file never makes a write fail; the next step reports it
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "store.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/statvfs.h>
#include <unistd.h>

/* Stays free on the file system, for the log and others; 1/64 of a small one. */
#define ROOM_LEFT ((uint64_t)32 << 20)
#define COPY_NAME "data.mdb.new"
#define LOCK_NAME COPY_NAME "-lock" /* LMDB chooses this name */

struct copy {
    struct environment *to;
    struct state state; /* of the new file */
    int failed;         /* error number of a failure in copy_follow() */
    uint64_t written;   /* bytes of operations since the last step */
    size_t position_len;
    uint8_t position[MAX_KEY]; /* the last key that was copied */
};

/* --- files -------------------------------------------------------------------------- */

static void
path_of(const char *dir, const char *name, char out[PATH_BYTES])
{
    snprintf(out, PATH_BYTES, "%s/%s", dir, name);
}

int
copy_clean(const char *dir)
{
    static const char *const name[] = {COPY_NAME, LOCK_NAME};
    char path[PATH_BYTES];

    for (size_t i = 0; i < sizeof name / sizeof name[0]; i++) {
        path_of(dir, name[i], path);
        if (unlink(path) != 0 && errno != ENOENT)
            return errno;
    }
    return 0;
}

void
copy_drop(struct t4_engine *e)
{
    const struct t4_host *host = e->store->host;
    struct copy *c = e->copy;

    if (c == NULL)
        return;
    if (c->to != NULL)
        environment_close(e->store, c->to);
    copy_clean(e->dir); /* if it cannot remove something, the next start will */
    host->free(host, c);
    e->copy = NULL;
    e->copied = 0;
}

/*
 * Is there enough space for the rest of the copy?  Checked before each step: a copy that
 * fills the disk would stop the log, which is worse than a large file.
 */
static t4_status
check_room(struct t4_engine *e, struct t4_call *call, uint64_t copied)
{
    const struct t4_host *host = e->store->host;
    uint64_t file, in_use, records, free_bytes, left;
    struct statvfs fs;
    char why[200];
    int rc = environment_stats(e->current, &file, &in_use, &records);

    if (rc == 0 && statvfs(e->dir, &fs) != 0)
        rc = errno;
    if (rc != 0)
        return store_fail(e, e->current, call, rc,
                          "cannot find out how much space is free");
    free_bytes = (uint64_t)fs.f_bavail * fs.f_frsize;
    in_use /=
        4; /* after deletes, pages may be only a quarter full; the copy fills them */
    in_use = in_use > copied ? in_use - copied : 0;
    left = (uint64_t)fs.f_blocks * fs.f_frsize / 64;
    if (left > ROOM_LEFT)
        left = ROOM_LEFT;
    if (free_bytes >= in_use + left)
        return T4_OK;
    snprintf(why, sizeof why,
             "at least %llu MiB are still to be copied, and %llu MiB must stay free for "
             "the log, "
             "but only %llu MiB are free",
             (unsigned long long)(in_use >> 20), (unsigned long long)(left >> 20),
             (unsigned long long)(free_bytes >> 20));
    return host->fail(call, T4_E_NOSPACE, "not enough space for a copy of data.mdb", why,
                      "free space on that file system, then defragment again; until "
                      "then, free pages in the file are reused");
}

/* --- the copy ----------------------------------------------------------------------- */

static bool
is_copied(const struct copy *c, struct t4_slice key)
{
    return compare_keys(key, (struct t4_slice){c->position, c->position_len}) <= 0;
}

void
copy_follow(struct t4_engine *e, const struct t4_op *ops, size_t n)
{
    struct copy *c = e->copy;
    struct writer w = {0};
    int rc = 0;

    for (size_t i = 0; i < n && rc == 0 && c->failed == 0; i++) {
        c->written += ops[i].key.len + ops[i].value.len;
        if (!is_copied(c, ops[i].key))
            continue;
        if (w.txn == NULL)
            rc = writer_begin(&w, c->to, &c->state);
        if (rc == 0)
            rc = ops[i].kind == T4_OP_PUT ? writer_put(&w, ops[i].key, ops[i].value)
                                          : writer_delete(&w, ops[i].key);
    }
    if (w.txn == NULL && rc == 0)
        return;
    if (rc != 0)
        writer_abort(&w);
    else
        rc = writer_commit(&w);
    if (rc == 0)
        c->state = w.state;
    else
        c->failed = rc; /* (2) */
}

static t4_status
begin(struct t4_engine *e, struct t4_call *call)
{
    const struct t4_host *host = e->store->host;
    t4_status st = check_room(e, call, 0);
    int rc;

    if (st != T4_OK)
        return st;
    e->copy = host->alloc(host, sizeof *e->copy);
    if (e->copy == NULL)
        return T4_E_NOMEM;
    memset(e->copy, 0, sizeof *e->copy);
    rc = copy_clean(e->dir);
    if (rc == 0)
        rc = environment_open(e, COPY_NAME, &e->copy->to, &e->copy->state);
    return rc == 0
               ? T4_OK
               : store_fail(e, e->current, call, rc, "cannot start a copy of data.mdb");
}

/* Lets the disk read the values of a step in parallel.  copy_records() reports any errors. */
static void
request_records(const struct environment *from, const struct copy *c, struct t4_iter *it,
                uint64_t most)
{
    struct t4_slice key, value;
    t4_status st =
        store_seek(it, (struct t4_slice){c->position, c->position_len}, &key, &value);

    for (uint64_t bytes = 0; st == T4_OK && bytes < most;
         st = store_next(it, &key, &value)) {
        request_value(from, value);
        bytes += key.len + value.len;
    }
}

/* Copies records from the position on; *st NOTFOUND: that was the last one. */
static int
copy_records(struct copy *c, struct t4_iter *it, struct writer *w, uint64_t most,
             t4_status *st)
{
    struct t4_slice from = {c->position, c->position_len}, key, value;
    uint64_t bytes = 0;
    int rc = 0;

    *st = store_seek(it, from, &key, &value);
    if (*st == T4_OK && compare_keys(key, from) == 0)
        *st = store_next(it, &key, &value);
    while (*st == T4_OK && bytes < most) {
        if (key.len > MAX_KEY)
            return MDB_CORRUPTED;
        /* A damaged long key would move away from the neighbours that give it away. */
        if (key.len > CHUNK)
            rc = record_examine(c->to->engine, key, value);
        if (rc == 0)
            rc = writer_put(w, key, value);
        if (rc != 0)
            return rc;
        bytes += key.len + value.len;
        memcpy(c->position, key.data, key.len);
        c->position_len = key.len;
        *st = store_next(it, &key, &value);
    }
    return 0;
}

static t4_status
step(struct t4_engine *e, struct t4_call *call, bool *end)
{
    struct copy *c = e->copy;
    struct environment *from = e->current;
    uint64_t most = e->store->copy_step;
    struct t4_snap *snap;
    struct t4_iter *it;
    struct writer w;
    t4_status st = store_snap(e, &snap), read = T4_OK;
    int rc;

    if (st != T4_OK)
        return st;
    st = store_iter(snap, &it);
    if (st != T4_OK) {
        store_snap_end(snap);
        return st;
    }
    rc = writer_begin(&w, c->to, &c->state);
    if (rc == 0) {
        /* The records come in order, and after all that are in the new file. */
        w.append = MDB_APPEND;
        most = most > 2 * c->written ? most : 2 * c->written;
        if (from->is_scattered)
            request_records(from, c, it, most);
        rc = copy_records(c, it, &w, most, &read);
        c->written = 0;
        w.state.flushed = e->committed.flushed;
        if (rc == 0 && (read == T4_OK || read == T4_E_NOTFOUND))
            rc = writer_commit(&w);
        else
            writer_abort(&w);
    }
    store_iter_end(it);
    store_snap_end(snap);
    if (rc != 0)
        return store_fail(e, c->to, call, rc, "cannot write a copy of data.mdb");
    if (read != T4_OK && read != T4_E_NOTFOUND)
        return store_fail(e, from, call, read == T4_E_NOMEM ? ENOMEM : MDB_CORRUPTED,
                          "cannot read data.mdb");
    c->state = w.state;
    *end = read == T4_E_NOTFOUND;
    return T4_OK;
}

/* Replaces the old file with the new one. */
static t4_status
take_over(struct t4_engine *e, struct t4_call *call)
{
    const struct t4_host *host = e->store->host;
    struct copy *c = e->copy;
    struct environment *old = e->current;
    struct t4_snap *idle;
    char from[PATH_BYTES], to[PATH_BYTES];
    /* First, while a lack of descriptors does no harm. */
    int rc, folder = open(e->dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);

    if (folder < 0)
        return store_fail(e, c->to, call, errno, "cannot open the folder");
    path_of(e->dir, LOCK_NAME, from);
    path_of(e->dir, "lock.mdb", to);
    if (e->lock_fd < 0 && rename(from, to) != 0) {
        rc = errno;
        close(folder);
        return store_fail(e, c->to, call, rc, "cannot rename the copy's lock file");
    }
    /*
     * From here on, a failure is final.  The old file's lock file has lost its name, and
     * after a crash either file may be there, but only one of them is written to.
     */
    path_of(e->dir, COPY_NAME, from);
    path_of(e->dir, "data.mdb", to);
    rc = rename(from, to) != 0 || fsync(folder) != 0 ? errno : 0;
    close(folder);
    if (rc != 0)
        return host->fail(call, T4_E_IO, "cannot rename the copy of data.mdb",
                          mdb_strerror(rc), "check the disk, then restart the server");
    e->committed = c->state;
    pthread_mutex_lock(&e->lock);
    e->current = c->to;
    idle = e->idle;
    e->idle = NULL;
    e->n_idle = 0;
    pthread_mutex_unlock(&e->lock);
    store_snaps_close(idle);
    environment_release(e, old);
    sums_replace(e);
    c->to = NULL;
    copy_drop(e);
    return T4_OK;
}

t4_status
store_defragment(struct t4_engine *e, struct t4_call *call, int32_t *more)
{
    bool end = false;
    uint64_t file = 0, in_use = 0, records = 0;
    t4_status st = T4_OK;

    *more = 0;
    if (e->copy == NULL)
        st = begin(e, call);
    if (st == T4_OK && e->copy->failed != 0)
        st = store_fail(e, e->copy->to, call, e->copy->failed,
                        "cannot write a copy of data.mdb");
    if (st == T4_OK && environment_stats(e->copy->to, &file, &in_use, &records) == 0)
        st = check_room(e, call, in_use);
    e->copied = records;
    if (st == T4_OK)
        st = step(e, call, &end);
    if (st == T4_OK && end)
        st = take_over(e, call);
    if (st != T4_OK)
        copy_drop(e);
    *more = st == T4_OK && !end;
    return st;
}
