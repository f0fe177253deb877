/*
 * import_command.c - t4 import: creates a database from a file or a foreign bucket.
 *
 * It reserves the target before it reads the source.  Otherwise a server could start after
 * a failed import, and serve an empty database.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <unistd.h>

#include "cli/commands.h"
#include "cli/given_store.h"
#include "cli/transfer_job.h"
#include "data/checkpoint/claim.h"
#include "node/node.h"
#include "server/from_snapshot.h"
#include "server/owner.h"
#include "server/run.h"

struct import_flags {
    struct job_flags job;
    const char *tmp, *ancestor, *key_file;
    int64_t above_revision;
    bool dry_run, live, keep_revisions;
};

struct import {
    struct transfer_job job;
    const char *source; /* for messages: without secrets */
    struct run_options options;
    struct backends target;
    struct node_directory directory;
    bool holds_directory;
};

static t4_status
open_place(struct import *m, const char *name, struct transfer_place *out,
           struct error *error)
{
    struct object_options options = backends_object_options(&m->options.backends);

    /* Our file:// stores have a layout that the Go implementation never writes. */
    if (name != NULL && strncmp(name, "file://", strlen("file://")) == 0)
        name += strlen("file://");
    out->path = name;
    return is_url(name) ? object_open(name, &options, &out->store, error) : T4_OK;
}

static t4_status
open_source(struct import *m, struct error *error)
{
    const struct import_flags *f = m->job.v->flags;
    struct transfer_options *o = &m->job.transfer.options;
    t4_status status = open_place(m, m->job.v->word[0], &o->source, error);

    o->key_file = f->key_file;
    o->live = f->live;
    o->timeout_ns = (uint64_t)m->options.set.lead.timeout_ns;
    if (status == T4_OK)
        status = open_place(m, f->ancestor, &o->ancestor, error);
    if (status != T4_OK)
        return status;
    m->source = o->source.store != NULL ? object_url(o->source.store) : o->source.path;
    job_progress(&m->job, "opening the source", 0, 0);
    return job_open(&m->job, error) == T4_OK ? T4_OK : error_wrap(error, "%s", m->source);
}

/* --- the target --------------------------------------------------------------------- */

static t4_status
not_empty(const char *target, struct error *error)
{
    error_set(error, T4_E_INVALID, "%s is not empty", target);
    return error_hint(
        error,
        "an import creates a new database: give an empty --object-store or --data-dir");
}

static t4_status
hold_directory(struct import *m, bool dry_run, struct error *error)
{
    const char *dir = m->options.set.place.data_dir;
    t4_status status =
        data_dir_is_unused(dir) ? owner_check(dir, error) : not_empty(dir, error);

    /* The lock would be a new file, so nobody holds it. */
    if (dry_run && access(job_join(&m->job, dir, "/lock"), F_OK) != 0)
        return status;
    if (status == T4_OK)
        status = node_directory_hold(env_posix(), dir, &m->directory, error);
    m->holds_directory = status == T4_OK;
    return status;
}

static bool
has_target(const struct import *m)
{
    return m->options.data_dir_given || m->options.backends.place.object_store != NULL;
}

/* Such a target is empty. */
static bool
would_create_target(struct import *m)
{
    const char *url = m->options.backends.place.object_store;
    const char *dir = m->options.set.place.data_dir;

    return url != NULL ? given_place_is_new(url)
                       : given_place_is_new(dir) ||
                             given_place_is_new(job_join(&m->job, dir, "/store"));
}

static t4_status
reserve_target(struct import *m, bool dry_run, struct error *error)
{
    struct store_claim claim = {
        .options = {.env = env_posix(),
                    .address = "",
                    .timeout_ns = m->job.transfer.options.timeout_ns},
        .only_looks = dry_run};
    t4_status status = m->options.backends.place.object_store == NULL
                           ? hold_directory(m, dry_run, error)
                           : T4_OK;

    if (dry_run && would_create_target(m))
        return status;
    if (status == T4_OK)
        status = backends_open_store(&m->target, &m->options.backends, error);
    if (status != T4_OK)
        return status;
    m->job.target = object_url(m->target.store);
    claim.options.store = m->target.store;
    snprintf(claim.mark.source, sizeof claim.mark.source, "%s", m->source);
    status =
        strcmp(m->job.target, m->source) == 0 ? T4_E_EXISTS : store_claim(&claim, error);
    objectlog_close(claim.log);
    if (status == T4_E_EXISTS)
        status = not_empty(m->job.target, error);
    if (dry_run) /* the report would say that the keys are there */
        m->job.target = NULL;
    return status;
}

static void
show_upload(void *job, uint64_t done, uint64_t all)
{
    job_progress(job, "storing versions", done, all);
}

/* The report precedes the mark's removal, because no retry could print it after that. */
static t4_status
finish(void *job, struct error *)
{
    job_clear_work(job);
    job_report(job, stdout);
    return T4_OK;
}

static t4_status
restore(struct import *m, struct snapshot_file *snapshot, struct error *error)
{
    const struct run_options *o = &m->options;
    struct snapshot_restore_options options = {
        .env = env_posix(),
        .store = m->target.store,
        .dir = m->job.transfer.options.work_dir,
        .source = m->source,
        .address = "",
        .rule = o->backends.place.object_store != NULL && o->set.lead.sync_upload
                    ? RULE_OBJECT
                    : RULE_LOCAL,
        .timeout_ns = m->job.transfer.options.timeout_ns,
        .data_format = (uint32_t)o->set.database.data_format,
        .resumes = true,
        .stored = finish,
        .progress = show_upload,
        .arg = &m->job,
    };

    job_progress(&m->job, "sorting versions", 0, 0);
    return snapshot_restore(snapshot, &options, &m->job.restored, error);
}

/* --- the command -------------------------------------------------------------------- */

static t4_status
convert(struct import *m, const struct import_flags *f, struct error *error)
{
    struct transfer *t = &m->job.transfer;
    const char *path = job_join(&m->job, t->options.work_dir, "/snapshot");
    struct snapshot_file *converted = NULL, *snapshot = t->snapshot;
    t4_status status = T4_OK;

    if (transfer_read(t, error) != T4_OK)
        return error_wrap(error, "%s", m->source);
    if (t->draft != NULL) {
        status = transfer_write_snapshot(t, path, error);
        if (status == T4_OK)
            status = snapshot_open(env_posix(), path, false, &converted, error);
        snapshot = converted;
        unlink(path);
    }
    if (status == T4_OK && f->keep_revisions)
        snapshot_bump(snapshot, 0);
    else if (status == T4_OK)
        snapshot_jump(snapshot, f->above_revision);
    if (status == T4_OK)
        status =
            f->dry_run ? snapshot_check(snapshot, error) : restore(m, snapshot, error);
    if (status == T4_OK && f->dry_run)
        job_report(&m->job, stdout);
    snapshot_close(converted);
    return status;
}

static void
warn_of_source(const struct import *m, const struct import_flags *f)
{
    const char *unused = f->key_file != NULL   ? "source-key-file"
                         : f->ancestor != NULL ? "ancestor"
                         : f->live             ? "live"
                                               : NULL;

    if (m->job.transfer.bucket == NULL && unused != NULL)
        command_warn(m->job.v, "--%s has no effect, because the source is not a bucket",
                     unused);
    else if (f->key_file != NULL && has_target(m))
        warn_of_clear_copy(m->job.v, "seal://", m->options.backends.place.object_store);
}

static t4_status
run_import(struct import *m, const struct import_flags *f, struct error *error)
{
    const struct transfer_options *o = &m->job.transfer.options;
    t4_status status = job_begin(&m->job, job_join(&m->job, f->tmp, "/t4-import.work"),
                                 "run the same command again to resume", error);

    if (status == T4_OK)
        status = open_source(m, error);
    if (status == T4_OK)
        warn_of_source(m, f);
    if (status == T4_OK && has_target(m))
        status = reserve_target(m, f->dry_run, error);
    if (status == T4_OK)
        status = convert(m, f, error);
    job_end(&m->job, status != T4_OK);
    object_close(o->source.store);
    if (o->ancestor.store != NULL)
        object_close(o->ancestor.store);
    backends_close(&m->target);
    if (m->holds_directory)
        node_directory_release(&m->directory);
    return status;
}

static int
import(struct invocation *v)
{
    const struct import_flags *f = v->flags;
    const char *url = is_url(v->word[0])    ? v->word[0]
                      : is_url(f->ancestor) ? f->ancestor
                                            : NULL;
    struct import m = {.job = {.v = v, .flags = &f->job}};
    struct error error = {0};
    int status = EXIT_OK;

    if (given_settings(v, url, &m.options, &error) != T4_OK)
        status = complain(v, &error, EXIT_USAGE);
    else if (!f->dry_run && !has_target(&m))
        status = misused(
            v, "add --object-store=URL or --data-dir=DIR; only --dry-run needs none",
            "the target is missing");
    else if (run_import(&m, f, &error) != T4_OK)
        status = complain(v, &error, EXIT_FAILED);
    run_options_free(&m.options);
    return status;
}

static const struct flag import_flags[] = {
    SHOWN_SETTING("object-store", "URL", "the target: an empty store"),
    SHOWN_SETTING("data-dir", "DIR",
                  "the target without --object-store: an empty directory"),
    SWITCH(import_flags, dry_run, "dry-run",
           "check the source, and the target if one is given, and print the report"),
    SWITCH(import_flags, keep_revisions, "keep-revisions",
           "keep the source's revision and history; only for the last state of a stopped "
           "source",
           .not_with = "above-revision"),
    FLAG(import_flags, above_revision, "above-revision", NUMBER, "REVISION",
         "continue far above both this revision and the source's",
         .valid = "0 to 1000000000000000000"),
    JOB_FLAGS(import_flags),
    FLAG(import_flags, tmp, "tmp", PATH, "DIR",
         "where to create the work folder t4-import.work", .default_text = "."),
    FLAG(import_flags, key_file, "source-key-file", PATH, "FILE",
         "the key of an encrypted source bucket"),
    FLAG(import_flags, ancestor, "ancestor", PATH, "SOURCE",
         "the parent, if the source bucket is a branch"),
    SWITCH(import_flags, live, "live",
           "accept a source bucket that changes during the import"),
    FLAGS_END,
};

const struct command import_command = {
    .name = "import",
    .what = "create a database from an export or a Go t4 bucket",
    .usage = "--object-store=URL [--FLAG=VALUE]... SOURCE\n"
             "--data-dir=DIR [--FLAG=VALUE]... SOURCE",
    .text = "SOURCE is an NDJSON file from t4 export (- is standard input), a snapshot,\n"
            "the URL of a Go t4 bucket, or a folder with a copy of that bucket.\n"
            "To resume an interrupted import, run the same command again.\n",
    .flags = import_flags,
    .flags_bytes = sizeof(struct import_flags),
    .takes = TAKES_SETTINGS,
    .settings = "wal-sync-upload data-format",
    .least = 1,
    .most = 1,
    .run = import,
};
