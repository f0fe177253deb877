/*
 * transfer.c - recognizes a source, and reads and writes snapshots.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <sys/stat.h>
#include <unistd.h>

#include "data/script/catalog.h"
#include "data/snapshot/schema.h"
#include "tools/transfer/go_int.h"

t4_status
transfer_open(struct transfer *t, struct error *error)
{
    const char *path = t->options.source.path;
    uint8_t start[8];
    struct stat st;

    if (t->options.source.store != NULL || (stat(path, &st) == 0 && S_ISDIR(st.st_mode)))
        return go_bucket_open(t, error);
    t->lines = strcmp(path, "-") == 0 ? stdin : fopen(path, "re");
    if (t->lines == NULL)
        return error_set(error, T4_E_IO, "%s", strerror(errno));
    if (t->lines == stdin ||
        pread(fileno(t->lines), start, sizeof start, 0) != sizeof start)
        return T4_OK;
    if (memcmp(start, "\x1f\x8b", 2) == 0 || memcmp(start, "\x28\xb5\x2f\xfd", 4) == 0 ||
        memcmp(start, "\3757zXZ", 5) == 0 || memcmp(start, "PK\3\4", 4) == 0) {
        error_set(error, T4_E_INVALID, "the file is compressed");
        return error_hint(error, "decompress it; NDJSON can also come from a pipe, as -");
    }
    /* A snapshot begins with the number of its first page. */
    return get_u64le(start) == 0
               ? snapshot_open(env_posix(), path, t->options.skip_hash_check,
                               &t->snapshot, error)
               : T4_OK;
}

void
transfer_close(struct transfer *t)
{
    if (t->lines != NULL && t->lines != stdin)
        fclose(t->lines);
    snapshot_close(t->snapshot);
    go_bucket_close(t->bucket);
    draft_free(t->draft);
}

static t4_status
read_snapshot(struct transfer *t, struct error *error)
{
    t4_status status =
        snapshot_count(t->snapshot, BUCKET_MEMBERS, &t->omitted[OMIT_MEMBERS], error);

    show_progress(t, "checking the snapshot", 0, 0);
    if (status == T4_OK)
        status =
            snapshot_count(t->snapshot, BUCKET_ALARM, &t->omitted[OMIT_ALARMS], error);
    return status == T4_OK ? snapshot_read(t->snapshot, &t->content, error) : status;
}

static t4_status
copy_to_draft(struct draft *d, const struct snapshot_content *c, struct error *error)
{
    struct revisions_record r;
    t4_status status = T4_OK;

    d->revision = c->revision;
    d->compacted = c->compacted;
    d->auth = *accounts_state(c->facts.accounts);
    accounts_unref(d->accounts);
    d->accounts = accounts_ref((struct accounts *)c->facts.accounts);
    catalog_unref(d->catalog);
    d->catalog = catalog_ref((struct catalog *)c->facts.catalog);
    buffer_append(&d->leases, c->facts.lease, c->facts.n_leases * sizeof *c->facts.lease);
    for (uint64_t i = 0; i < c->n_versions && status == T4_OK; i++) {
        show_progress(d->transfer, "reading versions", i + 1, c->n_versions);
        status = c->next(c->state, &r, error);
        if (status == T4_OK)
            status = draft_add_version(d, &r, error);
    }
    return status;
}

t4_status
transfer_read(struct transfer *t, struct error *error)
{
    const struct transfer_filter *f = &t->options.filter;
    t4_status status;

    if (t->snapshot != NULL) {
        status = read_snapshot(t, error);
        if (status != T4_OK || (f->prefix == NULL && !f->no_history && !f->no_users))
            return status;
    }
    t->draft = draft_new(t);
    status = t->snapshot != NULL ? copy_to_draft(t->draft, &t->content, error)
             : t->bucket != NULL ? go_bucket_read(t->bucket, t->draft, error)
                                 : ndjson_read(t->draft, t->lines, error);
    return status == T4_OK ? draft_finish(t->draft, error) : status;
}

struct counter {
    struct transfer *transfer;
    uint64_t done;
};

static t4_status
next_counted(void *state, struct revisions_record *r, struct error *error)
{
    struct counter *counter = state;
    const struct snapshot_content *c = &counter->transfer->content;

    show_progress(counter->transfer, "writing versions", counter->done++, c->n_versions);
    return c->next(c->state, r, error);
}

t4_status
transfer_write_snapshot(struct transfer *t, const char *path, struct error *error)
{
    struct snapshot_content counted = t->content;
    struct counter counter = {t, 0};
    struct env *env = env_posix();
    struct env_file *file;
    t4_status status;

    counted.next = next_counted;
    counted.state = &counter;
    unlink(path);
    status = env->open(env->state, path, ENV_CREATE | ENV_EXCLUSIVE, &file, error);
    if (status != T4_OK)
        return status;
    status = snapshot_create(env, t->options.work_dir, file, &counted, error);
    if (status == T4_OK)
        status = env->sync(env->state, file, error);
    env->close(env->state, file);
    return status;
}
