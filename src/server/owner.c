/*
 * owner.c - detects files in the data directory that this user cannot open.
 *
 * They appear when root has run the server once or restored a copy. We check the whole
 * tree at startup. Otherwise a file deep in the built-in store would fail much later,
 * while the server is serving.
 *
 * Threads: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/owner.h"

#include <errno.h>
#include <fcntl.h>
#include <pwd.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <fts.h>

#include "base/env/file.h"
#include "base/memory.h"

#define NAME_BYTES 64

/* The user's name, or else the number. */
static void
name_of(uid_t user, char out[NAME_BYTES])
{
    const struct passwd *p = getpwuid(user);

    if (p != NULL)
        snprintf(out, NAME_BYTES, "%s", p->pw_name);
    else
        snprintf(out, NAME_BYTES, "%lu", (unsigned long)user);
}

static bool
is_denied(const char *path, const struct stat *st)
{
    int mode = S_ISDIR(st->st_mode) ? R_OK | W_OK | X_OK : R_OK | W_OK;

    return !S_ISLNK(st->st_mode) && faccessat(AT_FDCWD, path, mode, AT_EACCESS) != 0 &&
           errno == EACCES;
}

static t4_status
refuse(const char *data_dir, const char *path, const struct stat *st, struct error *error)
{
    char theirs[NAME_BYTES], ours[NAME_BYTES];

    name_of(st->st_uid, theirs);
    name_of(geteuid(), ours);
    error_set(error, T4_E_DENIED, "cannot open %s: %s", path, strerror(EACCES));
    if (st->st_uid == geteuid())
        return error_hint(
            error,
            "this user owns it: run chmod -R u+rwX '%s', or give another --data-dir",
            data_dir);
    return error_hint(
        error,
        "it belongs to %s, and this server runs as %s; as root: chown -R %s "
        "'%s'",
        theirs, ours, ours, data_dir);
}

t4_status
owner_check(const char *data_dir, struct error *error)
{
    /* Check only our own files. Users and file systems may keep others here. */
    static const char *const ours[] = {
        "lock",        "identity", "place", "store-memory", "store-loss",
        "store-slots", "restored", "wal",   "engine",       "store"};
    enum { N = sizeof ours / sizeof ours[0] };
    char *path[N + 1] = {NULL};
    t4_status status = T4_OK;
    const FTSENT *e;
    struct stat st;
    FTS *tree;

    if (stat(data_dir, &st) != 0) /* it will be created */
        return T4_OK;
    if (is_denied(data_dir, &st))
        return refuse(data_dir, data_dir, &st, error);
    for (size_t i = 0; i < N; i++)
        path[i] = env_path(data_dir, ours[i]);
    tree = fts_open(path, FTS_PHYSICAL | FTS_NOCHDIR, NULL);
    while (tree != NULL && status == T4_OK && (e = fts_read(tree)) != NULL)
        if (e->fts_info != FTS_NS && e->fts_info != FTS_ERR && e->fts_info != FTS_DP &&
            is_denied(e->fts_path, e->fts_statp))
            status = refuse(data_dir, e->fts_path, e->fts_statp, error);
    if (tree != NULL)
        fts_close(tree);
    for (size_t i = 0; i < N; i++)
        mem_free(path[i]);
    return status;
}

t4_status
owner_require(const char *data_dir, struct error *error)
{
    char *identity = env_path(data_dir, "identity");
    struct stat st;
    /* An empty volume often belongs to root, whoever uses it. */
    bool has_owner =
        stat(identity, &st) == 0 || (stat(data_dir, &st) == 0 && st.st_uid != 0);

    mem_free(identity);
    if (!has_owner || st.st_uid == geteuid())
        return owner_check(data_dir, error);
    error_set(error, T4_E_DENIED, "the data directory %s belongs to another user",
              data_dir);
    return error_hint(error, "run the command as that user: sudo -u '#%lu' t4 ...",
                      (unsigned long)st.st_uid);
}
