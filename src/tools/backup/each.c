/*
 * each.c - works on many databases at once, and checks a backup that way.
 *
 * SPDX-License-Identifier: Apache-2.0
 */

#include "base/usage/workers.h"
#include "tools/backup/backup_int.h"

#define THREADS 16

struct team {
    struct backup *backup;
    backup_entry_fn *fn;
    void *arg;
    bool is_second;
};

void
backup_tell(struct backup *b, const char *database, const struct error *what)
{
    mutex_lock(&b->lock);
    b->result.counts.failed += what->status != T4_OK;
    b->options.tell(b->options.arg, database, what);
    mutex_unlock(&b->lock);
}

void
backup_warn(struct backup *b, const char *database, const char *format, ...)
{
    struct error note = {};

    format_arguments(note.message, format);
    backup_tell(b, database, &note);
}

static void
take_entry(void *team, size_t database)
{
    struct team *t = team;
    struct backup *b = t->backup;
    size_t i = database + 1; /* the catalog comes first */
    struct error error = {0};

    if (t->is_second && !b->locks[i].is_put_off)
        return;
    error.status = t->fn(t->arg, &b->index.at[i], &error);
    if (error.status != T4_OK)
        backup_tell(b, b->index.at[i].name, &error);
    mutex_lock(&b->lock);
    b->result.counts.done += t->is_second || b->locks == NULL || !b->locks[i].is_put_off;
    b->options.progress(b->options.arg, &b->result.counts);
    mutex_unlock(&b->lock);
}

void
backup_each(struct backup *b, backup_entry_fn *fn, void *arg, bool is_second)
{
    b->result.counts.all = b->index.n - 1;
    workers_each("t4-backup", THREADS, b->index.n - 1, take_entry,
                 &(struct team){b, fn, arg, is_second});
}

static t4_status
verify_entry(void *backup, struct backup_entry *e, struct error *error)
{
    struct backup_pair p = {.backup = backup};
    t4_status status =
        e->is_dropped && e->saved_in == 0 ? T4_OK : pair_replay(&p, e, error);

    pair_close(&p);
    return status;
}

t4_status
backup_verify(struct backup *b, struct error *error)
{
    t4_status status = backup_load(b, error);

    if (status != T4_OK)
        return status;
    if (verify_entry(b, b->index.at, error) != T4_OK)
        backup_tell(b, FLEET_CATALOG, error);
    backup_each(b, verify_entry, b, false);
    return T4_OK;
}
