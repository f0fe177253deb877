/*
 * independent.c - turns a saved database, or one of its branches, into an independent database.
 *
 * Every object of a database has its lineage, and a fleet never serves two with the same one.
 * So this writes a new first checkpoint, as t4 restore --into does.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/branch/users.h"
#include "data/checkpoint/copy.h"
#include "data/script/request.h"
#include "tools/backup/backup_int.h"

/* Returns NULL if it has no such branch.  An empty word finds the one that was promoted. */
static const struct database_image *
find_child(const struct store_image *image, const struct database_image *parent,
           struct t4_slice word, struct branch_line *found)
{
    const struct database_image *child = NULL;
    struct registry registry = {0};

    if (registry_decode(buffer_slice(&parent->registry), &registry) != T4_OK)
        registry_free(&registry);
    for (size_t i = 0; i < registry.n && child == NULL; i++) {
        const struct branch_line *line = &registry.line[i];

        if (word.len == 0
                ? line->state == BRANCH_PROMOTED
                : branch_is_ready(line) && slice_equal(word, slice_str(line->name))) {
            child = image_find(image, line->id);
            *found = *line;
        }
    }
    registry_free(&registry);
    return child;
}

t4_status
independent_choose(const struct backup_pair *p, const char *name,
                   const struct database_image **out, struct error *error)
{
    const struct database_image *d = p->image.at[0];
    struct branch_line child = {.is_outside = false};

    for (const char *word = strchr(name, '/'); d != NULL && word != NULL;
         word = strchr(word + 1, '/')) {
        size_t n = strcspn(word + 1, "/");

        d = n > 0 ? find_child(&p->image, d, slice_of(word + 1, n), &child) : NULL;
    }
    if (d == NULL)
        return error_set(error, T4_E_NOTFOUND, "backup %" PRIu64 " has no branch %.200s",
                         p->backup->index.number, name);
    if (child.is_outside) {
        error_set(error, T4_E_INVALID,
                  "%.200s lives in a store of its own, so this backup lacks its writes",
                  name);
        return error_hint(error, "use a backup of that store");
    }
    *out = d;
    if (!lock_is_retired(&d->lock))
        return T4_OK;
    error_set(error, T4_E_INVALID,
              "%.200s had been replaced or removed before this backup", name);
    if (find_child(&p->image, d, slice_str(""), &child) != NULL)
        error_hint(error, "its promoted branch is --only=%.200s/%s", name, child.name);
    return T4_E_INVALID;
}

/*
 * The copy is a new database.  Its requests must not match the old one's receipts, and leases that
 * were resting in a branch must start to run.
 */
static void
make_independent(void *, struct system_records *, struct system_records *next)
{
    system_records_delete_prefix(next, RECEIPT_PREFIX);
    branch_run_leases(next);
}

static t4_status
count_written(struct backup *b, struct object_store *target, struct error *error)
{
    struct backup_progress *counts = &b->result.counts;
    struct object_cursor l = {.store = target};
    t4_status status;

    while ((status = copier_list_next(b->requests, &l, error)) == T4_OK && !l.has_ended) {
        counts->objects++;
        counts->bytes += l.bytes;
    }
    object_cursor_free(&l);
    return status;
}

/* The copy also has what later backups have added, so the image says where its log ends. */
t4_status
independent_write(struct backup_pair *p, const struct database_image *d,
                  struct object_store *target, const struct restoring_object *mark,
                  struct error *error)
{
    struct backup *b = p->backup;
    struct objectlog_options saved = {.env = b->env,
                                      .store = object_view(p->copy, d->folder),
                                      .address = "",
                                      .timeout_ns = b->options.set->lead.timeout_ns,
                                      .use = USE_EXAMINE,
                                      .assumed_lock = &d->lock,
                                      .assumed_manifest = &d->manifest,
                                      .assumed_end = d->end.next_slot};
    struct copy_request q = {
        .source = {.env = b->env, .tmp = b->options.tmp, .committed = d->end.last_index},
        .source_name = mark->source,
        .target = target,
        .mark = mark,
        .timeout_ns = saved.timeout_ns,
        .jump = {JUMP_TEMPLATE, .above = (int64_t)mark->holder},
        .review = make_independent};
    enum objectlog_found found;
    struct copy_result result;
    t4_status status =
        d->manifest.floor.next_slot <= d->end.next_slot
            ? objectlog_open(&saved, &q.source.log, &found, error)
            : error_set(error, T4_E_CORRUPT, "its image in the backup is damaged");

    if (status == T4_OK)
        status = checkpoint_copy(&q, &result, error);
    objectlog_close(q.source.log);
    object_close(saved.store);
    if (status == T4_E_CORRUPT) /* the usual hints are about a live store */
        error_hint(error, "run t4 backup verify, or choose another backup with --number");
    return status == T4_OK ? count_written(b, target, error) : status;
}
