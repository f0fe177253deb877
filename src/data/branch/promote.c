/*
 * promote.c - lets a branch replace its parent.
 *
 * The parent's clients continue with the branch, so its revisions must rise above all that
 * the parent issued (I10).  We mark the parent's lock first and read its revision second.
 * The last swap succeeds only if the lock still has our mark (contrib/models/promote.pml).
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/branch/branch_int.h"
#include "data/history/history.h"
#include "data/script/record.h"
#include "format/jump.h"
#include "log/objectlog/hosted.h"

struct promotion {
    const struct branch_promote *request;
    struct database parent, branch;
    struct branch_line line;
    struct system_records users; /* that the branch continues with */
    bool takes_scripts;          /* `users` also has the parent's modules */
    int64_t min_revision;
};

static t4_status
set_state(void *arg, struct registry *r, struct error *error)
{
    struct promotion *p = arg;
    struct branch_line *line = registry_find(r, p->line.id);

    if (line == NULL || !branch_is_ready(line))
        return p->request->abort ? T4_OK : branch_missing(p->branch.name, error);
    line->state = p->request->abort ? BRANCH_READY : BRANCH_PROMOTED;
    return T4_OK;
}

static bool
has_mark(const struct promotion *p, enum move_state mark)
{
    const struct lock_object *lock = objectlog_lock(p->parent.log);

    return lock->move == mark &&
           strncmp(lock->moved, p->branch.name, sizeof lock->moved - 1) == 0;
}

static t4_status
read_present(struct database *d, const char *wal_dir, struct moment *m,
             struct error *error)
{
    struct history_options source = {.env = d->options->env,
                                     .log = d->log,
                                     .wal_dir = object_folder(d->store).id == 0 ? wal_dir
                                                                                : NULL};
    t4_status status = objectlog_refresh_manifest(d->log, error);

    return status == T4_OK ? moment_open(m, &source, &(struct history_moment){0}, error)
                           : status;
}

/* Chooses the revision and the users from the newest states of both databases. */
static t4_status
plan(struct promotion *p, struct error *error)
{
    const struct lock_object *lock = objectlog_lock(p->parent.log);
    struct moment parent = {0}, branch = {0};
    struct auth_state before, after;
    t4_status status = read_present(&p->parent, p->request->wal_dir, &parent, error);

    system_records_free(&p->users);
    if (status == T4_OK)
        status = read_present(&p->branch, NULL, &branch, error);
    records_auth_state(&branch.system, &before);
    records_auth_state(&parent.system, &after);
    /* The parent's users must not switch the branch's authentication off. */
    if (status == T4_OK)
        status = system_records_carry_over(&branch.system, &parent.system,
                                           p->request->with_users ||
                                               (before.enabled && !after.enabled),
                                           &p->users, error);
    records_merge_revocations(&p->users, &branch.system);
    records_void_tokens(&p->users, p->parent.options->env, before.revision);
    /* Scripts have rights of their own, so the branch's root must not choose them. */
    p->takes_scripts = after.enabled && !p->request->with_users;
    system_records_delete_prefix(&p->users, SCRIPT_PREFIX);
    records_copy(&p->users, &parent.system, SCRIPT_PREFIX);
    /* Under the rule LOCAL, the parent's disk may have writes that the store lacks. */
    p->min_revision = jump_revision(
        (struct jump){lock->rule == RULE_LOCAL ? JUMP_LOST_TAIL : JUMP_REPLACED_STATE,
                      .known = parent.point.revision, .above = lock->released_revision});
    moment_close(&parent);
    moment_close(&branch);
    return status;
}

static void
edit_records(void *arg, struct system_records *records)
{
    struct promotion *p = arg;

    system_records_delete_prefix(records, ACCOUNTS_PREFIX);
    records_copy(records, &p->users, ACCOUNTS_PREFIX);
    if (p->takes_scripts) {
        system_records_delete_prefix(records, SCRIPT_PREFIX);
        records_copy(records, &p->users, SCRIPT_PREFIX);
    }
    records_set_leases(records, LEASES_RUN); /* their owners are coming */
}

static t4_status
complete(struct promotion *p, struct error *error)
{
    t4_status status = objectlog_edit_registry(p->parent.log, set_state, p, error);

    if (status == T4_OK)
        status = plan(p, error);
    if (status == T4_OK)
        status =
            p->request->raise(p->request->arg, p->min_revision, edit_records, p, error);
    if (status == T4_OK)
        status = database_mark(&p->parent, MOVE_PROMOTED, p->branch.name, error);
    if (status == T4_OK)
        database_unlist(&p->parent);
    if (status != T4_OK) {
        error_wrap(error, "the promotion of %s is not finished", p->branch.name);
        error_hint(error, "repeat the command, or add --abort to go back to %s",
                   p->parent.name);
    }
    return status;
}

/* A fleet's database has no successor in its record, so only a branch is closed. */
static t4_status
retire_parent(struct promotion *p, struct error *error)
{
    t4_status status;

    if (object_folder(p->parent.store).id == 0 ||
        (p->parent.options->host == NULL &&
         !lock_is_hosted(objectlog_lock(p->parent.log))))
        return database_mark(&p->parent, MOVE_PROMOTING, p->branch.name, error);
    if (database_hold(&p->parent, error) != T4_OK)
        return error->status;
    status = database_read(&p->parent, error);
    if (status == T4_OK && !has_mark(p, MOVE_PROMOTING))
        status = objectlog_check_role(p->parent.log, USE_WRITE, error);
    if (status == T4_OK && !p->request->force)
        status = database_check_idle(&p->parent, error);
    if (status == T4_OK)
        status = database_mark(&p->parent, MOVE_PROMOTING, p->branch.name, error);
    database_release(&p->parent);
    return status;
}

/* A promoted branch never expires, so it would outlive its parent. */
static t4_status
check_expiry(struct promotion *p, struct error *error)
{
    uint64_t until_ms = 0;

    if (branch_is_confined(p->parent.options) &&
        database_expiry(&p->parent, &until_ms, error) != T4_OK)
        return error->status;
    if (until_ms == 0)
        return T4_OK;
    error_set(error, T4_E_DENIED, "%s expires, so only main's root may replace it",
              p->parent.name);
    return error_hint(error, "send the request to main, or use --object-store");
}

/* The caller has led the branch, so only its revision shows that nobody else has. */
static t4_status
check_not_stale(struct promotion *p, struct error *error)
{
    struct history_point newest;
    t4_status status;

    if (!p->line.may_be_outside || p->request->force)
        return T4_OK;
    status = history_find(
        &(struct history_options){.env = p->parent.options->env, .log = p->branch.log},
        &(struct history_moment){0}, &newest, error);
    if (status != T4_OK || newest.revision != p->line.revision)
        return status;
    error_set(error, T4_E_PRECONDITION,
              "%s has no writes here, and the two-step form may have put them in another "
              "store",
              p->branch.name);
    return error_hint(error,
                      "to keep those, merge them with --from; to promote the state of "
                      "the fork, add --force");
}

/* Another command may have been waiting for the same stop. */
static t4_status
await_parent(struct promotion *p, struct error *error)
{
    t4_status status = objectlog_await_voters(p->parent.log, p->request->waiting,
                                              p->request->arg, error);

    return status == T4_OK ? objectlog_check_role(p->parent.log, USE_WRITE, error)
                           : status;
}

static t4_status
promote(struct promotion *p, struct error *error)
{
    t4_status status = T4_OK;

    if (has_mark(p, MOVE_PROMOTED))
        return T4_OK;
    if (!has_mark(p, MOVE_PROMOTING))
        status = objectlog_check_role(p->parent.log, USE_WRITE, error);
    if (status == T4_OK)
        status = database_check_detached(&p->parent, error);
    if (status == T4_OK)
        status = check_expiry(p, error);
    if (status == T4_OK && p->request->waiting != NULL &&
        lock_has_votes(objectlog_lock(p->parent.log)))
        status = await_parent(p, error);
    if (status == T4_OK && !p->request->force)
        status = database_check_idle(&p->parent, error);
    if (status == T4_OK)
        status = database_read(&p->branch, error);
    if (status == T4_OK)
        status = check_not_stale(p, error);
    if (status == T4_OK) /* a rehearsal, so that a refusal leaves the parent running */
        status = plan(p, error);
    if (status == T4_OK)
        status = retire_parent(p, error);
    return status == T4_OK ? complete(p, error) : status;
}

static t4_status
abort_promotion(struct promotion *p, struct error *error)
{
    t4_status status = has_mark(p, MOVE_PROMOTING)
                           ? database_mark(&p->parent, MOVE_NONE, "", error)
                           : objectlog_check_role(p->parent.log, USE_WRITE, error);

    return status == T4_OK ? objectlog_edit_registry(p->parent.log, set_state, p, error)
                           : status;
}

t4_status
branch_promote(const struct branch_options *o, const struct branch_promote *request,
               struct error *error)
{
    struct promotion p = {.request = request};
    t4_status status =
        database_find_pair(o, request->name, &p.parent, &p.line, &p.branch, error);

    if (status == T4_OK)
        status = database_read(&p.parent, error);
    if (status == T4_OK)
        status = request->abort ? abort_promotion(&p, error) : promote(&p, error);
    system_records_free(&p.users);
    database_close(&p.branch);
    database_close(&p.parent);
    return status;
}
