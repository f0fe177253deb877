/*
 * transfer_job.c - the work folder, progress and report of an import or export.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/transfer_job.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/json_writer.h"
#include "base/report.h"
#include "data/script/catalog.h"
#include "server/progress.h"

#define SHOW_EVERY_NS UINT64_C(1000000000)

/* --- the work folder ---------------------------------------------------------------- */

const char *
job_join(const struct transfer_job *j, const char *a, const char *b)
{
    return pool_printf(j->v->pool, "%s%s", a, b);
}

/* Its name is predictable and we trust its files, so nobody else may write there. */
static t4_status
lock_folder(int fd, const char *path, struct error *error)
{
    struct stat st;

    if (fstat(fd, &st) != 0 || st.st_uid != geteuid() ||
        (st.st_mode & (S_IWGRP | S_IWOTH)) != 0) {
        error_set(error, T4_E_DENIED, "other users can write to %s", path);
        return error_hint(error, "remove it, or work in another folder");
    }
    if (flock(fd, LOCK_EX | LOCK_NB) != 0 && errno == EWOULDBLOCK) {
        error_set(error, T4_E_BUSY, "another process is using %s", path);
        return error_hint(error, "wait for it, or work in another folder");
    }
    return T4_OK;
}

t4_status
job_begin(struct transfer_job *j, const char *work_dir, const char *how_to_resume,
          struct error *error)
{
    t4_status status;

    j->transfer.options.filter = j->flags->filter;
    j->transfer.options.skip_hash_check = j->flags->skip_hash_check;
    j->transfer.options.work_dir = work_dir;
    j->transfer.options.progress = job_progress;
    j->transfer.options.arg = j;
    progress_begin(j->v->name, how_to_resume, NULL);
    j->lock = -1;
    if (mkdir(work_dir, 0700) == 0 || errno == EEXIST)
        j->lock = open(work_dir, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (j->lock < 0)
        return error_set(error, T4_E_IO, "cannot create the work folder %s: %s", work_dir,
                         strerror(errno));
    status = lock_folder(j->lock, work_dir, error);
    if (status != T4_OK) {
        close(j->lock);
        j->lock = -1;
    }
    return status;
}

t4_status
job_open(struct transfer_job *j, struct error *error)
{
    t4_status status = transfer_open(&j->transfer, error);

    if (status == T4_OK && j->flags->skip_hash_check && j->transfer.snapshot == nullptr)
        command_warn(
            j->v,
            "--skip-hash-check has no effect, because the source is not a snapshot");
    return status;
}

static void
remove_file(void *folder, const char *name)
{
    unlinkat(*(int *)folder, name, 0);
}

void
job_clear_work(const struct transfer_job *j)
{
    struct env *env = env_posix();
    int folder = j->lock;

    env->list(env->state, j->transfer.options.work_dir, remove_file, &folder, NULL);
}

void
job_end(struct transfer_job *j, bool keep)
{
    progress_end();
    transfer_close(&j->transfer);
    if (j->lock < 0)
        return;
    if (!keep)
        job_clear_work(j);
    rmdir(j->transfer.options.work_dir);
    close(j->lock);
}

/* --- output ------------------------------------------------------------------------- */

void
job_progress(void *job, const char *step, uint64_t done, uint64_t all)
{
    struct transfer_job *j = job;
    struct env *env = env_posix();
    uint64_t now = env->boot_ns(env->state);
    char count[48] = "";

    if (step == j->step && now - j->shown_ns < SHOW_EVERY_NS)
        return;
    j->step = step;
    j->shown_ns = now;
    if (all > 0)
        snprintf(count, sizeof count, ": %" PRIu64 " of %" PRIu64, done, all);
    else if (done > 0)
        snprintf(count, sizeof count, ": %" PRIu64, done);
    if (j->flags->progress)
        fprintf(stderr, "%s%s\n", step, count);
    else
        progress_show("%s%s", step, count);
}

static void
report_omissions(struct report *r, const struct transfer *t)
{
    static const struct {
        const char *name, *text;
    } omissions[] = {
#define OMISSION(symbol, name, text) {name, text},
#include "tools/transfer/omissions.tbl"
#undef OMISSION
    };
    struct buffer json = {0};

    jw_object(&json, NULL);
    for (size_t i = 0; i < OMISSIONS; i++) {
        if (t->omitted[i] == 0)
            continue;
        jw_number(&json, omissions[i].name, (int64_t)t->omitted[i]);
        buffer_printf(&r->lines, "not taken: %s: %" PRIu64 "\n", omissions[i].text,
                      t->omitted[i]);
    }
    jw_object_end(&json);
    report_json(r, "not_taken", buffer_slice(&json));
    buffer_free(&json);
    if (t->snapshot != NULL)
        report_line(r, "never taken: tokens, branches, restore points, and the time and "
                       "author of changes");
    if (t->bucket != NULL)
        report_line(
            r,
            "never taken: older checkpoints, and writes that were not yet in the bucket");
}

void
job_report(const struct transfer_job *j, FILE *out)
{
    const struct snapshot_content *c = &j->transfer.content;
    struct report r = {0};
    const struct buffer *text = j->flags->json ? &r.json : &r.lines;
    uint64_t modules = 0;

    for (size_t i = 0; i < c->facts.catalog->n_records; i++)
        modules +=
            slice_has_prefix(c->facts.catalog->records[i]->key, slice_str(MODULE_PREFIX));
    if (j->target != NULL)
        report_text(&r, "target", "imported into", j->target);
    report_i64(&r, "revision", "revision", c->revision);
    if (j->restored.revision > c->revision)
        report_i64(&r, "new_revision", "continues at revision", j->restored.revision);
    report_i64(&r, "compact_revision", "compacted revision",
               c->compacted > 0 ? c->compacted : 0);
    report_u64(&r, "versions", "versions", c->n_versions);
    report_u64(&r, "leases", "leases", c->facts.n_leases);
    report_u64(&r, "users", "users", accounts_n_users(c->facts.accounts));
    report_u64(&r, "roles", "roles", accounts_n_roles(c->facts.accounts));
    report_bool(&r, "auth_enabled", "authentication",
                accounts_state(c->facts.accounts)->enabled);
    report_u64(&r, "modules", "script modules", modules);
    report_u64(&r, "reused",
               j->transfer.reused == 0      ? NULL
               : j->transfer.bucket != NULL ? "reused downloads"
                                            : "reused versions",
               j->transfer.reused);
    report_omissions(&r, &j->transfer);
    if (j->used_range)
        report_line(&r, "never taken: the history, because this server has no snapshots");
    report_end(&r);
    progress_hold(true);
    fwrite(text->data, 1, text->len, out);
    fflush(out);
    report_free(&r);
}
