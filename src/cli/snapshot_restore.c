/*
 * snapshot_restore.c - t4 snapshot restore: t4 run --from-snapshot without the server.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cli/given_store.h"
#include "cli/output.h"
#include "cli/snapshot_command.h"
#include "cli/words.h"
#include "server/first_start.h"
#include "server/from_snapshot.h"
#include "server/owner.h"
#include "server/progress.h"
#include "server/run.h"

/* etcdutl needs these to form a cluster. Our servers find each other in the store. */
struct restore_flags {
    const char *name, *cluster, *token, *peer_urls;
};

static t4_status
restore_with(const struct run_options *o, struct error *error)
{
    const char *file = o->set.begin.from_snapshot, *dir = o->set.place.data_dir;
    struct backends target = {0};
    t4_status status;

    if (access(file, R_OK) != 0)
        return error_set(error, T4_E_IO, "cannot read %s: %s", file, strerror(errno));
    if (!data_dir_is_unused(dir)) {
        error_set(error, T4_E_EXISTS, "the data directory %s is not empty", dir);
        return error_hint(error,
                          "a restore creates a new database: give another --data-dir");
    }
    umask(077);
    status = owner_check(dir, error);
    if (status == T4_OK)
        status = backends_open_store(&target, &o->backends, error);
    if (status == T4_OK)
        status = from_snapshot(o, target.store, error);
    if (status == T4_OK && o->set.place.object_store != NULL)
        status = first_start_note_store(o, target.store, error);
    backends_close(&target);
    return status;
}

/* The parser has left room for one setting per word, and one more. */
static void
add_setting(struct invocation *v, const char *name, const char *value)
{
    v->setting[v->n_settings++] =
        (struct given_setting){setting_find(SETTINGS_SERVER, name, strlen(name)), value};
}

static void
print_next_step(const struct invocation *v, const struct run_options *o)
{
    printf("Restored %s into %s\n", v->word[0], o->set.place.data_dir);
    if (v->is_etcdctl && o->set.place.object_store == NULL)
        printf("To serve it, start etcd with this --data-dir. If the members have an "
               "--object-store,\n"
               "give all of them the same new, empty prefix.\n");
    else
        printf("To serve it, start %s with --data-dir=%s%s\n",
               v->is_etcdctl ? "etcd" : "t4 run", o->set.place.data_dir,
               o->set.place.object_store != NULL
                   ? " and the object store that you restored into"
                   : "");
}

static int
restore(struct invocation *v)
{
    const struct restore_flags *f = v->flags;
    struct run_options o;
    struct error error = {0};
    int status = EXIT_OK;

    if (v->is_etcdctl && !flag_typed(v, "data-dir")) /* as in etcdutl */
        add_setting(
            v, "data-dir",
            pool_printf(v->pool, "%s.etcd", f->name != NULL ? f->name : "default"));
    if (!flag_typed(v, "data-dir") || flag_typed(v, "from-snapshot"))
        return misused(
            v,
            "write t4 snapshot restore FILE --data-dir=NEW; t4 run --from-snapshot=FILE "
            "restores and serves in one step",
            flag_typed(v, "data-dir") ? "the file is given twice"
                                      : "--data-dir is missing");
    add_setting(v, "from-snapshot", v->word[0]);
    if (given_settings(v, NULL, &o, &error) != T4_OK) {
        status = complain(v, &error, EXIT_USAGE);
    } else {
        progress_begin(v->name, "run the same command again to resume", NULL);
        progress_show("restoring %s", v->word[0]);
        status = restore_with(&o, &error) == T4_OK ? EXIT_OK : EXIT_FAILED;
        progress_end();
        if (status != EXIT_OK)
            complain(v, &error, status);
        else if (!PRINT_FACTS(TEXT_FACT("file", v->word[0]),
                              TEXT_FACT("data_dir", o.set.place.data_dir)))
            print_next_step(v, &o);
    }
    run_options_free(&o);
    return status;
}

#define ETCDUTL "ignored; accepted for compatibility with etcdutl"

static const struct flag restore_flags[] = {
    SHOWN_SETTING("data-dir", "DIR", "the new data directory"),
    SHOWN_SETTING("object-store", "URL",
                  "an empty store for the new database, instead of the built-in one"),
    SHOWN_SETTING(
        "skip-hash-check", NULL,
        "accept a missing or wrong hash, as in the database file of an etcd member"),
    SHOWN_SETTING("keep-revisions", NULL,
                  "keep the snapshot's revision and history; only for the last snapshot "
                  "of a stopped source"),
    SHOWN_SETTING(
        "bump-revision", "N",
        "continue exactly N revisions above the snapshot, instead of far above it"),
    SHOWN_SETTING("mark-compacted", NULL,
                  "required with --bump-revision: makes watchers read the keys again"),
    SHOWN_SETTING("above-revision", "REVISION",
                  "instead of --bump-revision: continue far above both this revision and "
                  "the snapshot's"),
    FLAG(restore_flags, name, "name", TEXT, "NAME",
         "when t4 runs as etcdutl, make NAME.etcd the default data directory; otherwise "
         "ignored"),
    FLAG(restore_flags, cluster, "initial-cluster", TEXT, "LIST", ETCDUTL),
    FLAG(restore_flags, token, "initial-cluster-token", TEXT, "TOKEN", ETCDUTL),
    FLAG(restore_flags, peer_urls, "initial-advertise-peer-urls", TEXT, "URLS", ETCDUTL),
    FLAGS_END,
};

const struct command snapshot_restore_command = {
    .name = "restore",
    .what = "create a data directory from a snapshot file",
    .usage = "--data-dir=NEW [--FLAG=VALUE]... FILE",
    .text =
        "The snapshot may be from t4 or from etcd 3.4 to 3.7.  No existing database is\n"
        "changed.  For a cluster, restore once with --object-store, and then start all\n"
        "servers on that store.\n",
    .flags = restore_flags,
    .flags_bytes = sizeof(struct restore_flags),
    .takes = TAKES_SETTINGS,
    .settings = "data-dir from-snapshot wal-sync-upload data-format",
    .unused = "name initial-*",
    .least = 1,
    .most = 1,
    .run = restore,
};
