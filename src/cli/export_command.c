/*
 * export_command.c - t4 export: writes a database as NDJSON or as a snapshot.
 *
 * The work folder holds the server's snapshot and the unfinished output, which gets its
 * final name only when it is complete.  The file `request` says what they belong to.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <signal.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/env/file.h"
#include "base/env/text.h"
#include "cli/commands.h"
#include "cli/endpoints.h"
#include "cli/export_plain.h"
#include "cli/export_range.h"
#include "cli/snapshot_command.h"
#include "cli/transfer_job.h"
#include "cli/unused.h"
#include "cli/words.h"
#include "mirror/remote.h"
#include "server/progress.h"
#include "server/run.h"
#include "server/values.h"

enum { FORMAT_NDJSON, FORMAT_SNAPSHOT, FORMAT_YAML, FORMAT_JSON, FORMAT_FOLDER };

struct export_flags {
    struct job_flags job;
    const char *from;
    int64_t format, consistency;
    bool resume, prune;
};

static const char *
work_file(const struct transfer_job *j, const char *name)
{
    return job_join(j, j->transfer.options.work_dir, name);
}

/* Describes everything that the output depends on. */
static void
request_text(void *job, const struct env_stat *, struct buffer *text)
{
    const struct invocation *v = ((const struct transfer_job *)job)->v;
    const struct export_flags *f = v->flags;
    const struct transfer_filter *filter = &f->job.filter;
    const char *source = f->from != NULL ? f->from : v->client.endpoints;
    struct env *env = env_posix();
    struct env_stat st = {0};

    if (f->from != NULL)
        env->stat(env->state, f->from, &st, NULL);
    buffer_printf(text, "%s %" PRId64 " %d %d %" PRIu64 " %" PRIu64 "\n%s\n%s\n",
                  T4_VERSION, f->format, filter->no_history, filter->no_users, st.size,
                  st.modified_ns, source != NULL ? source : "",
                  filter->prefix != NULL ? filter->prefix : "");
}

static t4_status
prepare_work(struct transfer_job *j, struct error *error)
{
    const struct export_flags *f = j->v->flags;
    struct buffer earlier = {0}, ours = {0};
    t4_status status = T4_OK;

    request_text(j, NULL, &ours);
    if (!f->resume || (f->from == NULL && access(work_file(j, "/download"), F_OK) != 0) ||
        text_read_file(work_file(j, "/request"), "request", &earlier,
                       &(struct error){0}) != T4_OK) {
        job_clear_work(j);
        status = env_replace_file(env_posix(), j->transfer.options.work_dir, "request",
                                  request_text, j, error);
    } else if (!slice_equal(buffer_slice(&earlier), buffer_slice(&ours))) {
        error_set(error, T4_E_INVALID,
                  "the interrupted export used a different source or different flags");
        status =
            error_hint(error, "repeat its command, or leave out --resume to start over");
    }
    buffer_free(&earlier);
    buffer_free(&ours);
    return status;
}

static void
show_download(void *job, uint64_t done, uint64_t all)
{
    job_progress(job, "downloading bytes", done, all);
}

static t4_status
read_source(struct transfer_job *j, struct client_session *s, struct error *error)
{
    const struct export_flags *f = j->v->flags;
    const char *path = f->from != NULL ? f->from : work_file(j, "/download");

    if (f->from == NULL && access(path, F_OK) != 0) {
        job_progress(j, "waiting for the server's snapshot", 0, 0);
        if (endpoints_connect(s->v, s->queue, &s->client, error) != T4_OK)
            return error->status;
        if (snapshot_download(s, path, f->consistency != 0, show_download, j, error) !=
            T4_OK)
            return remote_lacks_method(error)
                       ? export_range(s, j, f->consistency != 0, error)
                       : error->status;
    }
    j->transfer.options.source.path = path;
    if (job_open(j, error) != T4_OK || transfer_read(&j->transfer, error) != T4_OK)
        return error_wrap(error, "%s", path);
    return T4_OK;
}

static t4_status
write_file(struct transfer_job *j, const char *path, struct error *error)
{
    const struct export_flags *f = j->v->flags;
    const char *output = work_file(j, "/output");
    struct env *env = env_posix();
    t4_status status = f->format == FORMAT_NDJSON
                           ? transfer_write_ndjson(&j->transfer, output, error)
                           : transfer_write_snapshot(&j->transfer, output, error);

    if (status == T4_OK)
        status = env->rename(env->state, output, path, error);
    return status == T4_OK ? env->sync_dir(env->state, work_file(j, "/.."), error)
                           : status;
}

static bool
is_special(const char *path)
{
    struct stat st;

    return path[0] == '\0' || strcmp(path, "-") == 0 ||
           (lstat(path, &st) == 0 && !S_ISREG(st.st_mode));
}

static int
export_database(struct client_session *s)
{
    const struct export_flags *f = s->v->flags;
    const char *path = s->v->word[0];
    bool to_stdout = strcmp(path, "-") == 0;
    struct transfer_job j = {.v = s->v, .flags = &f->job};
    struct error error = {0};
    t4_status status;

    if (is_special(path) && (!to_stdout || f->format != FORMAT_NDJSON || f->resume))
        return misused(s->v,
                       "- is standard output, but only for NDJSON without --resume; for "
                       "a folder of keys, end PATH in /",
                       "PATH must be a regular file");
    if (f->resume && f->from != NULL && is_special(f->from))
        return misused(s->v, "leave out --resume",
                       "only an export from a server or a regular file can resume");
    if (f->from != NULL)
        warn_of_unused_connection(s->v);
    /* A reader such as head closes the pipe early, and we must still clean up. */
    signal(SIGPIPE, SIG_IGN);
    status = job_begin(
        &j, to_stdout ? "t4-export.work" : job_join(&j, path, ".t4-export.work"),
        to_stdout ? "the output is incomplete"
                  : "add --resume to the same command to continue",
        &error);
    if (status == T4_OK)
        status = prepare_work(&j, &error);
    if (status == T4_OK)
        status = read_source(&j, s, &error);
    progress_hold(to_stdout && isatty(STDOUT_FILENO));
    if (status == T4_OK)
        status = to_stdout ? transfer_write_ndjson(&j.transfer, NULL, &error)
                           : write_file(&j, path, &error);
    if (status == T4_OK)
        job_report(&j, to_stdout ? stderr : stdout);
    job_end(&j, status != T4_OK && !to_stdout &&
                    (access(work_file(&j, "/download"), F_OK) == 0 ||
                     access(work_file(&j, "/output"), F_OK) == 0));
    return status == T4_OK ? EXIT_OK : complain(s->v, &error, EXIT_FAILED);
}

/* A .json file stays NDJSON, because backups may have such names. */
static int64_t
format_of(const struct invocation *v)
{
    const struct export_flags *f = v->flags;

    return flag_given(v, "format")                    ? f->format
           : name_matches("*.yaml *.yml", v->word[0]) ? FORMAT_YAML
           : name_matches("*/", v->word[0])           ? FORMAT_FOLDER
                                                      : FORMAT_NDJSON;
}

static int
run_export(struct client_session *s)
{
    const struct export_flags *f = s->v->flags;
    int64_t format = format_of(s->v);
    struct plain_export plain = {.path = s->v->word[0],
                                 .prefix = f->job.filter.prefix,
                                 .is_folder = format == FORMAT_FOLDER,
                                 .form =
                                     format == FORMAT_JSON ? KEYFILE_JSON : KEYFILE_YAML,
                                 .prunes = f->prune,
                                 .is_serializable = f->consistency != 0};
    bool to_stdout = strcmp(plain.path, "-") == 0;

    if (f->prune && !plain.is_folder)
        return misused(s->v, "leave it out, or add --format=folder",
                       "--prune is only for an export to a folder");
    if (f->job.skip_hash_check && f->from == NULL)
        return misused(s->v, "leave it out, or name the file with --from",
                       "--skip-hash-check is only for a snapshot file");
    if (format < FORMAT_YAML)
        return export_database(s);
    if (f->from != NULL || f->resume || f->job.progress)
        return misused(
            s->v, "leave them out, or add --format=ndjson",
            "--from, --resume and --progress are only for NDJSON and snapshots");
    if (plain.is_folder ? to_stdout : !to_stdout && is_special(plain.path))
        return misused(
            s->v, "- is standard output for YAML and JSON; a folder's name ends in /",
            "PATH must be a %s", plain.is_folder ? "folder" : "regular file");
    return export_plain(s, &plain);
}

static const struct flag export_flags[] = {
    FLAG(export_flags, format, "format", CHOICE, "FORMAT",
         "output format; the default is yaml for *.yaml and *.yml, folder for */, and "
         "otherwise ndjson",
         .valid = "ndjson|snapshot|yaml|json|folder"),
    SWITCH(export_flags, prune, "prune",
           "delete the folder's files that are not among the keys"),
    FLAG(export_flags, from, "from", PATH, "FILE",
         "convert this snapshot or NDJSON file instead of asking a server"),
    SWITCH(export_flags, resume, "resume",
           "continue an interrupted export at its revision"),
    CONSISTENCY_FLAG(export_flags),
    JOB_FLAGS(export_flags),
    FLAGS_END,
};

const struct command export_command = {
    .name = "export",
    .what = "write a whole database for t4 import, or a prefix for t4 apply",
    .usage = "[--FLAG=VALUE]... PATH",
    .text = "ndjson and snapshot have everything.  yaml, json and folder have only the\n"
            "keys and values under --prefix.  - is standard output.\n"
            "The server may be etcd, kine, t4db/t4 or another one with etcd's API.\n",
    .flags = export_flags,
    .flags_bytes = sizeof(struct export_flags),
    .takes = TAKES_CLIENT_FLAGS | HAS_OWN_FORMS,
    .unused = "debug",
    .least = 1,
    .most = 1,
    .ask = run_export,
};
