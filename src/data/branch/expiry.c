/*
 * expiry.c - decides which holds and branches have had their time, and changes that time.
 *
 * The wall clock must be past the line's end, and the line's measured age must have reached
 * its lifetime (I8).  So it does no harm if the clock is wrong now, or was at the fork.
 *
 * A change of the expiry races with the removal.  Both swap the parent's registry, so one wins:
 * the removal first sets the line's end to its beginning, and such a line cannot be changed.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/assert.h"
#include "base/log.h"
#include "base/memory.h"
#include "data/branch/branch_int.h"
#include "format/branch_limits.h"
#include "log/objectlog/ages.h"

#define LATE_MS 60000u /* a shorter delay is not worth a warning */

static bool
expires(const struct branch_line *line)
{
    return line->state == BRANCH_MAKING ||
           (line->state == BRANCH_READY && line->until_ms != 0);
}

/* A branch has the id of the hold that made it, but must not get that hold's age. */
static uint64_t
age_id(const struct branch_line *line)
{
    return line->id + line->until_ms;
}

t4_status
database_find_expired(struct database *d, const struct registry *r,
                      struct registry *expired, struct error *error)
{
    struct age *ages = mem_zalloc((r->n + 1) * sizeof *ages);
    uint64_t now = env_wall_ms(d->options->env);
    const char *late = NULL;
    size_t n = 0;
    t4_status status;

    for (size_t i = 0; i < r->n; i++)
        if (expires(&r->line[i]))
            ages[n++].id = age_id(&r->line[i]);
    status = ages_measure(d->log, AGES_OF_BRANCHES, ages, n, error);
    n = 0;
    for (size_t i = 0; i < r->n; i++) {
        const struct branch_line *line = &r->line[i];
        uint64_t reached_ms;

        if (!expires(line))
            continue;
        reached_ms = line->created_ms + ages[n++].ms;
        if (line->until_ms > now)
            continue;
        if (reached_ms >= line->until_ms)
            registry_add(expired, line);
        else if (line->state == BRANCH_READY && reached_ms + LATE_MS < line->until_ms)
            late = line->name;
    }
    if (late != NULL && status == T4_OK)
        LOG_WARN("keeping a branch for now: only this machine's clock says that it has "
                 "expired",
                 "branch", late, "hint",
                 "check the clock; t4 branch unfork removes the branch at once", NULL);
    mem_free(ages);
    return status == T4_E_NOSPACE ? T4_OK : status; /* removal is what makes room */
}

t4_status
database_expiry(struct database *d, uint64_t *until_ms, struct error *error)
{
    struct branch_options anywhere = *d->options;
    struct database parent = {0}, again = {0};
    struct branch_line line;
    t4_status status;

    *until_ms = 0;
    if (object_folder(d->store).id == 0)
        return T4_OK;
    anywhere.confined = false;
    status = database_find_pair(&anywhere, d->name, &parent, &line, &again, error);
    if (status == T4_OK && line.state == BRANCH_READY)
        *until_ms = line.until_ms;
    database_close(&again);
    database_close(&parent);
    return status;
}

/* --- the end ------------------------------------------------------------------------ */

static bool
is_settled(const struct branch_line *line)
{
    return line->state == BRANCH_READY && line->until_ms != 0 &&
           line->until_ms <= line->created_ms;
}

bool
line_has_expired(const struct branch_line *line, const struct registry *expired)
{
    const struct branch_line *then = registry_find(expired, line->id);

    return line->state == BRANCH_READY && then != NULL &&
           (then->until_ms == line->until_ms || is_settled(line));
}

static t4_status
settle(void *arg, struct registry *r, struct error *error)
{
    const struct branch_line *seen = arg;
    struct branch_line *line = registry_find(r, seen->id);

    if (line == NULL || line->state == BRANCH_REMOVING || is_settled(line))
        return T4_OK;
    if (line->state != BRANCH_READY || line->until_ms != seen->until_ms)
        return error_set(error, T4_E_PRECONDITION, "the expiry of %s has changed",
                         line->name);
    line->until_ms = line->created_ms > 0 ? line->created_ms : line->until_ms;
    return T4_OK;
}

t4_status
database_settle_expiry(struct database *parent, const struct branch_line *line,
                       struct error *error)
{
    struct branch_line seen = *line;

    ASSERT(line->until_ms != 0);
    return objectlog_edit_registry(parent->log, settle, &seen, error);
}

/* --- changing the expiry ------------------------------------------------------------ */

struct change {
    struct database parent, branch;
    struct branch_line line;
    uint64_t now_ms, until_ms;
    const char *warning;
    branch_info_fn *fn;
    void *arg;
};

/* As at a fork, only main's root can let a branch outlive its parent. */
static t4_status
choose_end(struct change *c, uint64_t expires_ms, struct error *error)
{
    const struct branch_options *o = c->parent.options;
    uint64_t now = env_wall_ms(o->env), limit = 0;
    struct database own = {0};
    t4_status status;

    c->now_ms = now > c->line.created_ms ? now : c->line.created_ms;
    c->until_ms = expires_ms != 0 ? c->now_ms + expires_ms : 0;
    if (!branch_is_confined(o))
        return T4_OK;
    status = database_expiry(&c->parent, &limit, error);
    /* A parent that was removed has no expiry any more, but the caller's branch may. */
    if (status == T4_OK && limit == 0 &&
        (status = database_self(o, &own, error)) == T4_OK)
        status = database_expiry(&own, &limit, error);
    database_close(&own);
    if (status != T4_OK || limit == 0 || (c->until_ms != 0 && c->until_ms <= limit))
        return status;
    if (limit <= c->now_ms) {
        error_set(error, T4_E_PRECONDITION, "%s has expired", c->parent.name);
        return error_hint(error, "to keep its branch, send the request to main");
    }
    c->until_ms = limit;
    c->warning = "expires with its parent; only a request that is sent to main can give "
                 "it longer";
    return T4_OK;
}

static t4_status
refuse_too_late(const struct change *c, struct error *error)
{
    error_set(error, T4_E_PRECONDITION, "the removal of %s has begun", c->branch.name);
    return error_hint(error, "its expiry can no longer be changed");
}

static t4_status
check_parent_role(struct change *c, struct error *error)
{
    enum move_state mark = MOVE_NONE;

    branch_read_mark(c->parent.options, object_folder(c->parent.store), &mark,
                     &(struct error){0});
    return database_check_role(&c->parent, mark == MOVE_REMOVED ? USE_MAINTAIN : USE_FORK,
                               error);
}

static t4_status
set_end(void *arg, struct registry *r, struct error *error)
{
    struct change *c = arg;
    struct branch_line *line = registry_find(r, c->line.id);

    /* At every attempt, because a swap that we have lost may have been a copier's. */
    if (check_parent_role(c, error) != T4_OK)
        return error->status;
    if (line == NULL || !branch_is_ready(line) || is_settled(line) ||
        branch_was_removed(line) || c->branch.all_were_removed)
        return refuse_too_late(c, error);
    if (line->state == BRANCH_PROMOTED && c->until_ms != 0) {
        error_set(error, T4_E_PRECONDITION,
                  "%s has replaced its parent, so it never expires", c->branch.name);
        return error_hint(error, "t4 branch unfork removes it");
    }
    line->until_ms = c->until_ms;
    c->line = *line;
    return T4_OK;
}

static void
pass_on(void *arg, const struct branch_info *info)
{
    const struct change *c = arg;
    struct branch_info warned = *info;

    if (warned.warning == NULL)
        warned.warning = c->warning;
    c->fn(c->arg, &warned);
}

/* An unfork, or the expiry of an older release, marks the lock before it edits the line. */
static t4_status
confirm(struct change *c, struct error *error)
{
    const struct registry *own = NULL;
    struct error ignored = {0};

    if (objectlog_read_registry(c->branch.log, &own, &ignored) != T4_OK ||
        objectlog_look_at_lock(c->branch.log, &ignored) != T4_OK)
        own = NULL;
    else if (objectlog_lock(c->branch.log)->move == MOVE_REMOVED)
        return refuse_too_late(c, error);
    if (own != NULL && c->until_ms != 0 && c->warning == NULL &&
        registry_has_child_after(own, c->until_ms))
        c->warning =
            "now expires before some of its branches, which keep their own expiry";
    database_report(&c->branch, &c->line, own, pass_on, c);
    return T4_OK;
}

t4_status
branch_set_expiry(const struct branch_options *o, const char *name, uint64_t expires_ms,
                  branch_info_fn *fn, void *arg, struct error *error)
{
    struct change c = {.fn = fn, .arg = arg};
    t4_status status = database_find_pair(o, name, &c.parent, &c.line, &c.branch, error);

    ASSERT(expires_ms <= BRANCH_LIFETIME_MAX_MS);
    if (status == T4_OK)
        status = choose_end(&c, expires_ms, error);
    if (status == T4_OK)
        status = objectlog_edit_registry(c.parent.log, set_end, &c, error);
    /* A switchover or a move marks the lock, and then copies the registry for the last time. */
    if (status == T4_OK && check_parent_role(&c, error) != T4_OK) {
        error_wrap(error, "the expiry of %s may or may not have changed", c.branch.name);
        error_hint(error, "repeat the command where the database is served now");
        status = error->status = T4_E_UNKNOWN;
    }
    /*
     * The new end has a new age.  We credit it with the lifetime up to now, so exactly the
     * rest has to be measured, whatever the clock says.  If this fails, the branch goes late.
     */
    if (status == T4_OK && c.until_ms != 0)
        (void)ages_credit(
            c.parent.log, AGES_OF_BRANCHES,
            (struct age){.id = age_id(&c.line), .ms = c.now_ms - c.line.created_ms},
            &(struct error){0});
    if (status == T4_OK)
        status = confirm(&c, error);
    database_close(&c.branch);
    database_close(&c.parent);
    return status;
}
