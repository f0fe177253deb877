/*
 * unfork.c - removes branches, on request or when they expire.
 *
 * The mark in the branch's lock decides: after it no server can lead the branch, and no
 * fork of it can begin.  Anyone may repeat the steps that follow.  A branch with children
 * stays registered, with the files that they need, until the last of them has gone
 * (contrib/models/family.pml).
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/log.h"
#include "base/memory.h"
#include "base/usage/workers.h"
#include "data/branch/branch_int.h"
#include "data/checkpoint/checkpoint.h"
#include "format/removals.h"
#include "log/objectlog/ages.h"
#include "log/objectlog/hosted.h"

#define SILENT_MS 3600000 /* a live server answers a claim within minutes */

/* --- the lock ----------------------------------------------------------------------- */

t4_status
database_check_idle(const struct database *d, struct error *error)
{
    const struct lock_object *lock = objectlog_lock(d->log);

    /* A host is asked to close a branch, and is fenced if it does not. */
    if (lock->released || lock->move != MOVE_NONE ||
        (lock_is_hosted(lock) && object_folder(d->store).id != 0))
        return T4_OK;
    error_set(error, T4_E_PRECONDITION, "%s is in use by %s", d->name,
              lock->address[0] != '\0' ? lock->address : "a server");
    return error_hint(error, "stop that server first; if it was killed, add --force");
}

t4_status
database_mark(struct database *d, enum move_state mark, const char *branch,
              struct error *error)
{
    struct lock_object next = *objectlog_lock(d->log);
    uint64_t term = 0;

    if (!next.released && next.move == MOVE_NONE) {
        t4_status status = mark == MOVE_REMOVED && next.n_members > 0
                               ? objectlog_take_from_members(d->log, &term, error)
                           : lock_is_hosted(&next)
                               ? objectlog_take_from_host(d->log, &term, error)
                               : objectlog_take_over(d->log, &term, error);

        if (status != T4_OK)
            return status;
        next = *objectlog_lock(d->log);
    }
    if (next.data_format < DATA_FORMAT_BRANCHES)
        next.data_format = DATA_FORMAT_BRANCHES;
    next.move = mark;
    snprintf(next.moved, sizeof next.moved, "%s", branch);
    return objectlog_write_lock(d->log, &next, error);
}

/* --- edits of a registry ------------------------------------------------------------ */

static t4_status
set_removing(void *id, struct registry *r, struct error *)
{
    struct branch_line *line = registry_find(r, *(uint64_t *)id);

    if (line != NULL)
        line->state = BRANCH_REMOVING;
    return T4_OK;
}

static t4_status
drop_line(void *id, struct registry *r, struct error *)
{
    struct branch_line *line = registry_find(r, *(uint64_t *)id);

    if (line != NULL)
        registry_remove(r, line);
    return T4_OK;
}

/* `among` NULL: any hold. */
static bool
is_hold(const struct branch_line *line, const struct registry *among)
{
    return line->state == BRANCH_MAKING &&
           (among == NULL || registry_find(among, line->id) != NULL);
}

static size_t
count_holds(const struct registry *r, const struct registry *among)
{
    size_t n = 0;

    for (size_t i = 0; i < r->n; i++)
        n += is_hold(&r->line[i], among);
    return n;
}

static t4_status
drop_holds(void *among, struct registry *r, struct error *)
{
    for (size_t i = r->n; i-- > 0;)
        if (is_hold(&r->line[i], among))
            registry_remove(r, &r->line[i]);
    return T4_OK;
}

/*
 * Reads the registry, copies its expired lines to *expired, and removes the holds among
 * them, or only adds them to `leaving`.  `expired` NULL: removes all holds.
 */
static t4_status
read_without_holds(struct database *d, struct registry *expired, struct registry *leaving,
                   const struct registry **r, struct error *error)
{
    t4_status status = objectlog_read_registry(d->log, r, error);

    if (status != T4_OK)
        return status;
    if (expired != NULL)
        status = database_find_expired(d, *r, expired, error);
    if (status == T4_E_DENIED && leaving != NULL) /* it could only not store the ages */
        status = T4_OK;
    if (status != T4_OK || count_holds(*r, expired) == 0)
        return status;
    status = database_check_role(d, USE_DROP_HOLDS, error);
    if (status == T4_OK && leaving == NULL)
        return objectlog_edit_registry(d->log, drop_holds, expired, error);
    for (size_t i = 0; status == T4_OK && i < (*r)->n; i++)
        if (is_hold(&(*r)->line[i], expired) && !is_hold(&(*r)->line[i], leaving))
            registry_add(leaving, &(*r)->line[i]);
    return status;
}

t4_status
branch_drop_holds(const struct branch_options *o, struct error *error)
{
    const struct registry *r;
    struct database d;
    t4_status status = database_self(o, &d, error);

    if (status == T4_OK)
        status = read_without_holds(&d, NULL, NULL, &r, error);
    database_close(&d);
    return status;
}

/* --- removal ------------------------------------------------------------------------ */

static struct gc_options
gc_of(const struct database *d)
{
    return (struct gc_options){
        .env = d->options->env, .store = d->store, .timeout_ns = d->options->timeout_ns};
}

/* Deletes the history of a removed database, except what its children need. */
static t4_status
shrink(struct database *d, struct error *error)
{
    struct manifest_object next = *objectlog_manifest(d->log);
    struct gc_options gc = gc_of(d);
    struct gc_result result;
    t4_status status = T4_OK;

    if (next.n_checkpoints > 0) {
        next.n_checkpoints = 0;
        next.archive = next.floor;
        next.term++; /* makes every file old enough to collect */
        status = objectlog_write_manifest(d->log, next.term - 1, &next, error);
    }
    return status == T4_OK ? checkpoint_gc(&gc, &result, error) : status;
}

/* Continues after the mark.  parent is NULL for main, which keeps its marked lock. */
static t4_status
finish(struct database *parent, struct database *d, struct error *error)
{
    uint64_t id = object_folder(d->store).id;
    struct gc_options gc = gc_of(d);
    const struct registry *r;
    char names[BRANCH_WORD_BYTES];
    /* A fork that began before the mark either loses its hold here, or is a child. */
    t4_status status = read_without_holds(d, NULL, NULL, &r, error);

    if (status == T4_OK && r->counter == 0) /* it may have children (I8) */
        return branch_registry_lost(d, error);
    if (status == T4_OK && parent != NULL)
        status = objectlog_edit_registry(parent->log, set_removing, &id, error);
    if (status != T4_OK)
        return status;
    if (parent != NULL)
        (void)database_note_removal(parent, id, &(struct error){});
    database_unlist(d);
    status = shrink(d, error); /* also deletes the leftovers of its own children */
    if (parent == NULL || registry_names(r, names, sizeof names) > 0)
        return status;
    if (status == T4_OK || status == T4_E_CORRUPT) /* damage must not keep it alive */
        status = objectlog_edit_registry(parent->log, drop_line, &id, error);
    /* A deposed server must still find its fence.  The parent's collector takes the rest. */
    if (status != T4_OK || !objectlog_lock(d->log)->released)
        return status;
    return checkpoint_erase(&gc, error);
}

static t4_status
check_unneeded(struct database *d, const struct branch_line *line,
               const struct branch_unfork *u, struct registry *leaving,
               struct error *error)
{
    enum move_state mark = objectlog_lock(d->log)->move;
    const struct registry *r;
    char names[300];
    struct registry expired = {0};
    t4_status status = read_without_holds(d, &expired, leaving, &r, error);
    size_t children = registry_names(r, names, sizeof names);

    registry_free(&expired);
    if (status == T4_OK)
        status = database_check_detached(d, error);
    if (status != T4_OK)
        return status;
    if (objectlog_check_role(d->log, USE_HAND_OFF, error) != T4_OK)
        return T4_E_INVALID;
    if (r->counter == 0 && line->id != 0)
        return branch_registry_lost(d, error);
    /* No flag lifts this: a script that cleans up after a git branch passes them all. */
    if (children > 0 && line->id == 0 && mark != MOVE_PROMOTED) {
        error_set(error, T4_E_PRECONDITION,
                  "main cannot be removed, because no branch has replaced it");
        return error_hint(error,
                          "nothing was changed; only t4 branch promote retires main");
    }
    if (children > 0 && !u->keep_branches) {
        error_set(error, T4_E_PRECONDITION, "%s has branches: %s", d->name, names);
        return error_hint(error, "unfork them first, or add --keep-branches");
    }
    if (children == 0 && line->id == 0) {
        error_set(error, T4_E_INVALID, "main is the only database in the store");
        return error_hint(error, "to remove it, delete the store's prefix");
    }
    /* A promoted branch is production now, so no flag ends its server either. */
    if (line->state == BRANCH_PROMOTED && database_check_idle(d, error) != T4_OK) {
        error_wrap(error, "a branch that has replaced its parent cannot be removed now");
        return error_hint(error,
                          "stop its server first; if that was killed, start and stop it");
    }
    if (u->force)
        return T4_OK;
    if (line->state == BRANCH_PROMOTED && mark == MOVE_NONE) {
        error_set(error, T4_E_PRECONDITION, "%s has replaced its parent", d->name);
        return error_hint(error, "add --force to delete it anyway");
    }
    if (count_holds(r, NULL) > (leaving != NULL ? count_holds(r, leaving) : 0)) {
        error_set(error, T4_E_PRECONDITION, "another command is reading %s", d->name);
        return error_hint(error, "wait for it; if it was killed, add --force");
    }
    return database_check_idle(d, error);
}

/*
 * Reads the branch's lock, and then its line again.  A promotion changes both, so either we
 * see it in the line, or our swap of the lock fails.
 */
static t4_status
read_child(struct database *parent, struct branch_line *line, struct database *d,
           struct error *error)
{
    const struct registry *r;
    t4_status status = database_read(d, error);

    if (status != T4_OK)
        return status;
    status = objectlog_read_registry(parent->log, &r, error);
    if (status == T4_OK && registry_find(r, line->id) != NULL)
        *line = *registry_find(r, line->id);
    return status;
}

/* `seen` is the line on which the decision rests. */
static t4_status
commit_removal(struct database *parent, const struct branch_line *seen,
               struct database *d, const struct branch_unfork *u, struct error *error)
{
    if (u->is_expiry && database_settle_expiry(parent, seen, error) != T4_OK)
        return error->status;
    return database_mark(d, MOVE_REMOVED, d->name, error);
}

/* We check before we close the branch, so that a refusal does not disturb its clients. */
static t4_status
mark_removed(struct database *parent, struct branch_line *line, struct database *d,
             const struct branch_unfork *u, struct error *error)
{
    const struct branch_line seen = *line;
    t4_status status = check_unneeded(d, line, u, NULL, error);

    if (status != T4_OK)
        return status;
    if (parent == NULL ||
        (d->options->host == NULL && !lock_is_hosted(objectlog_lock(d->log))))
        return commit_removal(parent, &seen, d, u, error);
    if (database_hold(d, error) != T4_OK)
        return error->status;
    status = read_child(parent, line, d, error);
    if (status == T4_OK && objectlog_lock(d->log)->move != MOVE_REMOVED) {
        status = check_unneeded(d, line, u, NULL, error);
        if (status == T4_OK)
            status = commit_removal(parent, &seen, d, u, error);
    }
    database_release(d);
    return status;
}

static bool
is_unregistered(struct database *parent, uint64_t id)
{
    const struct registry *r;

    return parent != NULL &&
           objectlog_read_registry(parent->log, &r, &(struct error){0}) == T4_OK &&
           r->counter > 0 && registry_find(r, id) == NULL;
}

static t4_status
remove_database(struct database *parent, struct branch_line *line, struct database *d,
                const struct branch_unfork *u, struct error *error)
{
    t4_status status = T4_OK;

    /* Without the branch, the parent's mark could be neither finished nor aborted. */
    if (parent != NULL && objectlog_look_at_lock(parent->log, error) == T4_OK &&
        objectlog_lock(parent->log)->move == MOVE_PROMOTING)
        return objectlog_check_role(parent->log, USE_WRITE, error);
    if (objectlog_lock(d->log)->move != MOVE_REMOVED)
        status =
            u->only_resume ? T4_E_PRECONDITION : mark_removed(parent, line, d, u, error);
    if (status != T4_OK)
        return status;
    /* A collector that sees the mark does the same work, and may be ahead of us. */
    status = finish(parent, d, error);
    if (status == T4_E_PRECONDITION)
        status = finish(parent, d, error);
    if ((status == T4_E_CORRUPT || status == T4_E_NOTFOUND || status == T4_E_INVALID) &&
        is_unregistered(parent, line->id))
        return T4_OK;
    if (status != T4_OK) {
        error_wrap(error, "%s was removed, but some of its objects remain", d->name);
        error_hint(error, "t4 gc deletes them");
    }
    return status;
}

/* A branch that has lost its lock or manifest cannot be marked, nor can it start. */
static t4_status
remove_damaged(struct database *parent, struct database *d, struct error *error)
{
    uint64_t id = object_folder(d->store).id;
    struct gc_options gc = gc_of(d);
    const struct registry *r;
    char names[300];
    t4_status status = read_without_holds(d, NULL, NULL, &r, error);

    if (status == T4_OK && registry_names(r, names, sizeof names) > 0) {
        error_set(error, T4_E_PRECONDITION, "%s is damaged, and has branches: %s",
                  d->name, names);
        return error_hint(error, "unfork them first");
    }
    if (status == T4_OK && r->counter == 0)
        status = database_check_no_folders(d, error);
    if (status != T4_OK)
        return status;
    (void)database_note_removal(parent, id, &(struct error){});
    status = checkpoint_erase(&gc, error);
    return status == T4_OK ? objectlog_edit_registry(parent->log, drop_line, &id, error)
                           : status;
}

/* *above: the name of the parent if it was removed earlier, or else NULL. */
static t4_status
unfork_one(const struct branch_options *o, const struct branch_unfork *u, char **above,
           struct error *error)
{
    struct database parent = {0}, d = {0};
    struct branch_line line = {.id = 0};
    bool is_main = strcmp(u->name, BRANCH_MAIN) == 0;
    t4_status status = is_main
                           ? database_find(o, u->name, &d, error)
                           : database_find_pair(o, u->name, &parent, &line, &d, error);

    *above = NULL;
    if (status == T4_OK)
        status =
            is_main ? database_read(&d, error) : read_child(&parent, &line, &d, error);
    if (status == T4_OK)
        status = remove_database(is_main ? NULL : &parent, &line, &d, u, error);
    else if (u->force && line.id != 0 &&
             (status == T4_E_CORRUPT || status == T4_E_INVALID))
        status = remove_damaged(&parent, &d, error);
    if (status == T4_OK && !is_main &&
        objectlog_look_at_lock(parent.log, error) == T4_OK &&
        objectlog_lock(parent.log)->move == MOVE_REMOVED)
        *above = mem_strdup(parent.name);
    database_close(&d);
    database_close(&parent);
    return status;
}

static t4_status
check_unlisted(void *id, struct registry *r, struct error *error)
{
    const struct branch_line *line = registry_find(r, *(uint64_t *)id);

    if (r->counter == 0)
        return error_set(error, T4_E_NOTFOUND, "its parent has no registry of branches");
    if (line == nullptr || line->name[0] == '\0')
        return T4_OK;
    error_set(error, T4_E_PRECONDITION, "that branch has come back under the name %s",
              line->name);
    return error_hint(error, "to delete it, unfork it under that name");
}

/* Gives a standby the proof that it lacks.  The swap of the registry makes it look for that. */
static t4_status
unfork_missing(const struct branch_options *o, const char *name, uint64_t id,
               struct error *error)
{
    char *above = branch_parent_name(name);
    struct database parent = {};
    const struct registry *r;
    t4_status status = database_find(o, above, &parent, error);

    if (status == T4_OK)
        status = database_check_role(&parent, USE_DROP_HOLDS, error);
    if (status == T4_OK &&
        (status = objectlog_read_registry(parent.log, &r, error)) == T4_OK)
        status = check_unlisted(
            &id, &(struct registry){r->counter, .line = r->line, r->n}, error);
    if (status == T4_OK)
        status = database_note_removal(&parent, id, error);
    if (status == T4_OK)
        status = objectlog_edit_registry(parent.log, check_unlisted, &id, error);
    database_close(&parent);
    mem_free(above);
    return status;
}

t4_status
branch_unfork(const struct branch_options *o, const struct branch_unfork *unfork,
              struct error *error)
{
    char *name;
    t4_status status = unfork_one(o, unfork, &name, error);
    uint64_t id = missing_name_id(unfork->name);

    if (status == T4_E_NOTFOUND && id != 0 && !unfork->only_resume)
        status = unfork_missing(o, unfork->name, id, error);
    /* Removed ancestors may have waited for this branch.  If this fails, t4 gc retries. */
    while (name != NULL) {
        struct branch_unfork next = {.name = name, .only_resume = true};
        struct error ignored;
        char *above;

        unfork_one(o, &next, &above, &ignored);
        mem_free(name);
        name = above;
    }
    return status;
}

/* --- expiry ------------------------------------------------------------------------- */

/* How long the lock has been as it is now, at least. */
static uint64_t
age_of_claim(struct database *d)
{
    struct age age = {.id = objectlog_lock(d->log)->counter};

    ages_measure(d->log, AGES_OF_CLAIMS, &age, 1, &(struct error){0});
    return age.ms;
}

struct folder_size {
    uint64_t objects, bytes;
};

static t4_status
add_object(void *folder_size, struct t4_slice key, const struct t4_object_info *info)
{
    struct folder_size *size = folder_size;

    if (!slice_has_prefix(key, slice_str(PROBE_PREFIX))) { /* a look may write these */
        size->objects++;
        size->bytes += info->length;
    }
    return T4_OK;
}

static bool
keeps_children(const struct registry *own, const struct registry *leaving)
{
    for (const struct branch_line *line = own->line; line < own->line + own->n; line++)
        if (line->name[0] != '\0' &&
            (leaving == NULL || registry_find(leaving, line->id) == NULL))
            return true;
    return false;
}

/* `own` is the branch's registry. */
static t4_status
remove_expired(struct database *parent, struct branch_line *line, struct database *d,
               const struct registry *own, const struct branch_unfork *u,
               const struct branch_expiry *x, struct error *error)
{
    bool keeps_folder = keeps_children(own, x->leaving);
    struct folder_size size = {};
    t4_status status = x->removed == NULL || keeps_folder
                           ? T4_OK
                           : objectlog_walk(d->log, "", NULL, add_object, &size, error);

    if (status == T4_OK)
        status = x->leaving != NULL ? check_unneeded(d, line, u, x->leaving, error)
                                    : remove_database(parent, line, d, u, error);
    if (status != T4_OK)
        return status;
    if (x->leaving == NULL)
        LOG_INFO("removed an expired branch", "branch", d->name, NULL);
    else if (!keeps_folder)
        registry_add(x->leaving, line);
    if (x->removed != NULL)
        x->removed(x->arg, d->name, size.objects, size.bytes);
    return T4_OK;
}

/*
 * The store's clock must say too that the time has come.  A server that was
 * killed never releases its lock, so we claim the lock, and a later round sees the silence.
 */
static t4_status
expire(struct database *parent, struct branch_line *line, struct database *d,
       const struct branch_expiry *x, struct error *error)
{
    const struct lock_object *lock = objectlog_lock(d->log);
    struct t4_object_info info;
    struct branch_unfork u = {.name = d->name, .is_expiry = true};
    const struct registry *own;
    char names[300];
    t4_status status = object_head(d->store, slice_str(LOCK_KEY),
                                   OBJECT_RETRY(d->options->timeout_ns), &info, error);

    if (status != T4_OK || (info.date_ms > 0 && (uint64_t)info.date_ms < line->until_ms))
        return status;
    if (lock->is_watched && lock->move == MOVE_NONE && lock->claimant == 0 &&
        !lock_is_hosted(lock) && x->leaving == NULL &&
        (status = objectlog_claim(d->log, error)) != T4_OK)
        return status;
    u.force = lock->is_watched && lock->claimant != 0 &&
              age_of_claim(d) > SILENT_MS + 2 * lock->lease_ms;
    if (objectlog_read_registry(d->log, &own, error) != T4_OK)
        return error->status;
    u.keep_branches = registry_is_within_limits(own);
    if (!u.keep_branches && registry_names(own, names, sizeof names) > 0)
        LOG_WARN("keeping an expired branch, because it has branches, and was re-seeded "
                 "or forked by an older release",
                 "branch", d->name, "branches", names, "hint", "unfork them", NULL);
    return remove_expired(parent, line, d, own, &u, x, error);
}

static t4_status
tend_child(struct database *parent, struct branch_line *line, struct database *d,
           const struct registry *expired, const struct branch_expiry *x,
           struct error *error)
{
    t4_status status = line_has_expired(line, expired)
                           ? read_child(parent, line, d, error)
                           : database_read(d, error);

    if (status != T4_OK)
        return status;
    if (objectlog_lock(d->log)->move == MOVE_REMOVED)
        return x->leaving != NULL ? T4_OK : finish(parent, d, error);
    if (!line_has_expired(line, expired))
        return T4_OK;
    status = expire(parent, line, d, x, error);
    return status == T4_E_PRECONDITION ? T4_OK : status; /* it is still needed */
}

struct survey {
    const struct database *parent;
    const struct registry *due, *expired;
    bool *needs_nothing; /* for each line of `due` */
};

/* Most branches have no children or holds, and are neither expired nor removed. */
static void
survey_child(void *survey, size_t i)
{
    const struct survey *s = survey;
    const struct registry *own;
    struct error ignored = {0};
    struct database child;

    if (line_has_expired(&s->due->line[i], s->expired))
        return;
    database_child(s->parent, &s->due->line[i], &child);
    s->needs_nothing[i] = objectlog_read_registry(child.log, &own, &ignored) == T4_OK &&
                          own->n == 1 && registry_kept_line(own) != NULL &&
                          database_read(&child, &ignored) == T4_OK &&
                          objectlog_lock(child.log)->move != MOVE_REMOVED;
    database_close(&child);
}

/* One damaged branch must not keep the others alive, so we go on after its error. */
static t4_status
tend(struct database *d, const struct branch_expiry *x, struct error *error)
{
    struct registry due = {0}, expired = {0};
    struct survey survey = {d, &due, &expired, NULL};
    const struct registry *r;
    t4_status status = read_without_holds(d, &expired, x->leaving, &r, error);

    for (size_t i = 0; status == T4_OK && i < r->n; i++)
        if (r->line[i].name[0] != '\0' &&
            (x->deep || line_has_expired(&r->line[i], &expired)))
            registry_add(&due, &r->line[i]);
    survey.needs_nothing = mem_zalloc(due.n + 1);
    if (x->deep && due.n > 1)
        workers_each("t4-branches", BRANCHES_AT_ONCE, due.n, survey_child, &survey);
    for (size_t i = 0; i < due.n; i++) {
        struct error why = {0};
        struct database child;
        t4_status result;

        if (survey.needs_nothing[i])
            continue;
        database_child(d, &due.line[i], &child);
        result = tend(&child, x, &why); /* its children may expire with it */
        if (result == T4_OK)
            result = tend_child(d, &due.line[i], &child, &expired, x, &why);
        database_close(&child);
        if (result == T4_OK)
            continue;
        status = result;
        *error = why;
        if (result != T4_E_CORRUPT && result != T4_E_INVALID)
            break;
    }
    mem_free(survey.needs_nothing);
    registry_free(&due);
    registry_free(&expired);
    return status;
}

t4_status
branch_expire(const struct branch_options *o, const struct branch_expiry *expiry,
              struct error *error)
{
    struct database d;
    t4_status status = database_self(o, &d, error);

    if (status == T4_OK)
        status = tend(&d, expiry, error);
    database_close(&d);
    return status;
}
