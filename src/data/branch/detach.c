/*
 * detach.c - makes an outside branch an ordinary database.  See outside.h.
 *
 * Reads prefer the branch's own prefix, so we only have to copy the inherited files there.  A
 * running server cannot begin to need others: its first checkpoint names all that it can inherit,
 * and keeps our copies from its collector.  `inherits` goes last, so we can be repeated.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/task.h"
#include "base/hints.h"
#include "base/memory.h"
#include "data/branch/branch_int.h"
#include "data/branch/outside.h"
#include "data/history/history.h"
#include "format/branch_limits.h"
#include "plugin/object/parent.h"

#define FILES_AHEAD 4

struct detach {
    struct database own;
    const struct object_parent *parent;
    struct text_set present, lost; /* keys */
    struct checkpoint_object checkpoint;
    struct buffer object;
    bool may_lose; /* history, because the parent no longer keeps its files */
    struct outside_detached *result;
    bool keeps_parent;
};

static t4_status
note_present(void *present, struct t4_slice key, const struct t4_object_info *)
{
    char text[SST_KEY_BYTES] = "";

    if (key.len < sizeof text)
        text_set_add(present, memcpy(text, key.data, key.len));
    return T4_OK;
}

static bool
is_wanted(const struct detach *d, const char *key, uint64_t term)
{
    return term <= d->parent->term && !text_set_has(&d->present, key);
}

static t4_status
copy_object(struct detach *d, const char *key, const uint8_t sha256[SHA256_BYTES],
            size_t limit, struct error *error)
{
    t4_status status = objectlog_fetch(d->own.log, key, limit, &d->object, error);

    if (status == T4_E_NOTFOUND ||
        (status == T4_OK && !sha256_is(buffer_slice(&d->object), sha256))) {
        text_set_add(&d->lost, key);
        return error_set(error, T4_E_CORRUPT, "the inherited object %s is %s in %s", key,
                         status == T4_OK ? "damaged" : "missing", d->parent->url);
    }
    if (status == T4_OK)
        status = objectlog_create(d->own.log, key, buffer_slice(&d->object), error);
    if (status != T4_OK)
        return status;
    text_set_add(&d->present, key);
    d->result->files++;
    d->result->bytes += d->object.len;
    task_advance(task_current(), TASK_BYTES, d->object.len);
    return T4_OK;
}

/* One lost file must not keep us from saving the others. */
static bool
goes_on(t4_status *worst, t4_status status, const struct error *why, struct error *error)
{
    if (status != T4_OK) {
        *worst = status;
        *error = *why;
    }
    return status == T4_OK || status == T4_E_CORRUPT;
}

static t4_status
copy_run(struct detach *d, const struct checkpoint_run *name, struct error *error)
{
    char key[SST_KEY_BYTES];
    struct run_index run;
    size_t announced = 0;
    t4_status status = T4_OK;

    run_key(key, name->sha256, name->term, name->index);
    if (is_wanted(d, key, name->term))
        status = copy_object(d, key, name->sha256, RUN_OBJECT_MAX, error);
    if (status == T4_OK)
        status = run_fetch(d->own.log, name, &run, error);
    if (status != T4_OK)
        return status;
    for (size_t i = 0; i < run.n; i++) {
        const struct run_sst *f = &run.sst[i];
        struct error why = {0};

        for (; announced < run.n && announced <= i + FILES_AHEAD; announced++) {
            const struct run_sst *next = &run.sst[announced];

            sst_key(key, next->info.sha256, next->term, next->index);
            if (is_wanted(d, key, next->term))
                run_prefetch_file(d->own.log, next);
        }
        sst_key(key, f->info.sha256, f->term, f->index);
        if (is_wanted(d, key, f->term) &&
            !goes_on(&status,
                     copy_object(d, key, f->info.sha256, sst_fetch_limit(&f->info), &why),
                     &why, error))
            break;
    }
    run_index_free(&run);
    return status;
}

static t4_status
copy_checkpoint(struct detach *d, const struct checkpoint_name *name, struct error *error)
{
    t4_status status =
        objectlog_fetch_checkpoint(d->own.log, name, &d->checkpoint, error);
    uint32_t n = status == T4_OK ? d->checkpoint.n_runs : 0;

    for (uint32_t i = 0; i < n; i++) {
        struct error why = {0};

        /* A server writes a new base in place of a broken checkpoint, so it stops early. */
        if (!goes_on(&status, copy_run(d, &d->checkpoint.run[i], &why), &why, error) ||
            (d->keeps_parent && status != T4_OK))
            break;
    }
    return status;
}

/* Returns true if the parent's store says that it still keeps the files of the fork. */
static bool
is_registered(struct detach *d)
{
    const struct ancestry *a = &d->parent->ancestry;
    struct branch_options there = {.env = d->own.options->env,
                                   .timeout_ns = d->own.options->timeout_ns};
    struct database parent = {0}, fork = {0};
    struct error ignored = {0};
    struct branch_line line;
    bool is_found =
        object_view_parent(d->own.store, &there.store, &ignored) == T4_OK &&
        database_find_pair(&there, a->name, &parent, &line, &fork, &ignored) == T4_OK;

    database_close(&fork);
    database_close(&parent);
    object_close(there.store);
    return is_found && line.id == ancestry_id(a) && branch_is_ready(&line);
}

/* One 404 must not cost any history (I8), so the parent's registry has to agree with it. */
static t4_status
accept_loss(struct detach *d, struct error *error)
{
    d->may_lose = d->may_lose || !is_registered(d);
    if (d->may_lose)
        return T4_OK;
    error_hint(error,
               "the branch was not detached, so try again; to give up the history that "
               "needs this object, first unfork %s in its parent",
               d->parent->ancestry.name);
    return T4_E_CORRUPT;
}

/* Once the parent has given files up, only the present and the children must be whole. */
static t4_status
copy_what_is_left(struct detach *d, const struct registry *r, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(d->own.log);
    t4_status status = T4_OK;

    for (uint32_t i = 0; i < m->n_checkpoints && status == T4_OK; i++) {
        status = copy_checkpoint(d, &m->checkpoint[i], error);
        if (status == T4_E_CORRUPT && i > 0 && (status = accept_loss(d, error)) != T4_OK)
            return status;
    }
    for (size_t i = 0; i < r->n && status == T4_OK; i++)
        if (r->line[i].name[0] != '\0' && r->line[i].checkpoint.index != 0)
            status = copy_checkpoint(d, &r->line[i].checkpoint, error);
    if (status == T4_E_CORRUPT)
        error_hint(error, "the branch was not detached. If the parent has moved, add "
                          "--parent-store; otherwise " RECOVER_HINT);
    return status;
}

static t4_status
drop_kept_line(void *, struct registry *r, struct error *)
{
    struct branch_line *kept = registry_kept_line(r);

    if (kept != NULL)
        registry_remove(r, kept);
    return T4_OK;
}

static t4_status
detach(struct detach *d, struct error *error)
{
    const struct registry *r = NULL;
    struct t4_slice inherits = slice_str(INHERITS_KEY);
    t4_status status = database_read(&d->own, error);

    if (status == T4_OK)
        status = objectlog_check_role(d->own.log, USE_MAINTAIN, error);
    if (status == T4_OK)
        status = objectlog_read_registry(d->own.log, &r, error);
    if (status == T4_OK && r->counter == 0) /* it may have the KEPT line (I8) */
        return branch_registry_lost(&d->own, error);
    if (status == T4_OK)
        status = objectlog_walk(d->own.log, "run/", "", note_present, &d->present, error);
    if (status == T4_OK)
        status = objectlog_walk(d->own.log, "sst/", "", note_present, &d->present, error);
    if (status != T4_OK)
        return status;
    task_step(task_current(), "copying inherited files", TASK_BYTES, 0);
    if (registry_kept_line(r) != NULL)
        status = copy_checkpoint(d, &registry_kept_line(r)->checkpoint, error);
    if (registry_kept_line(r) == NULL ||
        (status == T4_E_CORRUPT && accept_loss(d, error) == T4_OK))
        status = copy_what_is_left(d, r, error);
    d->result->lost = d->lost.n;
    if (d->keeps_parent)
        return status;
    if (status == T4_OK && registry_kept_line(r) != NULL)
        status = objectlog_edit_registry(d->own.log, drop_kept_line, NULL, error);
    return status == T4_OK ? objectlog_remove(d->own.log, &inherits, 1, error) : status;
}

static t4_status
run(const struct branch_options *o, bool keeps_parent, struct outside_detached *out,
    struct error *error)
{
    struct detach *d = mem_zalloc(sizeof *d);
    t4_status status = object_find_parent(o->store, NULL, &d->parent, error);

    *out = (struct outside_detached){0};
    d->result = out;
    d->keeps_parent = keeps_parent;
    database_at(o, (struct branch_folder){0, 0}, &d->own);
    if (status == T4_OK && (d->parent == NULL || object_folder(o->store).id != 0)) {
        error_set(error, T4_E_INVALID, "%s is not a branch in a prefix of its own",
                  object_url(o->store));
        status =
            error_hint(error, "to make an independent database from any other branch, "
                              "run t4 restore with --branch and --into");
    }
    if (status == T4_OK)
        status = detach(d, error);
    database_close(&d->own);
    text_set_free(&d->present);
    text_set_free(&d->lost);
    buffer_free(&d->object);
    mem_free(d);
    return status;
}

t4_status
outside_detach(const struct branch_options *o, struct outside_detached *out,
               struct error *error)
{
    return run(o, false, out, error);
}

t4_status
outside_save(const struct branch_options *o, struct error *error)
{
    return run(o, true, &(struct outside_detached){0}, error);
}

/* --- resets that race with it ------------------------------------------------------- */

t4_status
outside_begin_reset(const struct branch_options *o, struct checkpoint_name *first,
                    struct branch_hold **hold, struct error *error)
{
    t4_status status = branch_base(o, first, error);

    *hold = NULL;
    if (status != T4_OK || object_folder(o->store).id != 0)
        return status;
    status = hold_begin(o, NULL, hold, error);
    return status == T4_OK ? branch_base(o, first, error) : status;
}

void
outside_end_reset(struct branch_hold *hold, t4_status status)
{
    if (hold != NULL && status == T4_E_UNKNOWN)
        hold_free(hold); /* the reset may still land, so the hold has to lapse */
    else
        hold_release(hold);
}
