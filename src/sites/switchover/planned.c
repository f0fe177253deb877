/*
 * planned.c - the order of a switchover and of its abort, and the servers' part in them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/hints.h"
#include "sites/switchover/pass.h"

#define ANSWER_LOOK_NS (100 * MILLISECOND)
#define HELP_AFTER_NS (5 * SECOND) /* until then, servers leave the work to the command */
#define LATE_PASSES_MOST 3u

struct switchover {
    const struct sites *sites;
    struct site_hold to, from; /* the standby `own`, and the primary `other` */
    uint64_t patience_ns;
    struct outlook outlook;
    bool has_outlook;
    struct buffer finished; /* the ids of the branches that are closed and copied */
};

static bool
is_begun(const struct site_object *to)
{
    return to->role == SITE_ASKED || to->role == SITE_TAKING;
}

static bool
is_decided(const struct switchover *w)
{
    return w->from.site.change == w->to.site.change && w->from.site.role == SITE_STANDBY;
}

static bool
is_aborted(const struct switchover *w)
{
    return w->from.site.change == w->to.site.change &&
           (w->from.site.role == SITE_PRIMARY || w->from.site.role == SITE_OPENING);
}

static uint64_t
deadline_of(const struct switchover *w)
{
    return env_now_ns(w->sites->env) + w->patience_ns;
}

/* A switchover's id enters the primary's site once, so an aborted one cannot begin again. */
static t4_status
tell_primary(struct switchover *w, enum site_role role, struct error *error)
{
    struct site_object next = {.role = role,
                               .change = w->to.site.change,
                               .patience_ms = w->patience_ns / MILLISECOND};
    const char *replaced =
        w->from.site.jump > 0 ? w->from.site.other : w->from.site.replaced;
    t4_status status = hold_check(&w->to, error);

    site_set_other(&next, w->sites->own_url);
    if (strcmp(replaced, next.other) != 0)
        memcpy(next.replaced, replaced, sizeof next.replaced);
    return status == T4_OK ? site_swap(w->from.root, &w->from.site, &next, error)
                           : status;
}

/* --- aborting ----------------------------------------------------------------------- */

static t4_status
abort_once(struct switchover *w, struct error *error)
{
    const struct site_object *from = &w->from.site;
    t4_status status = site_read(w->to.root, &w->to.site, error);
    bool is_ours;

    if (status == T4_OK && w->sites->other != NULL)
        status = site_read(w->from.root, &w->from.site, error);
    if (status != T4_OK)
        return status;
    is_ours = from->change == w->to.site.change;
    if (!site_follows(&w->to.site) || (is_begun(&w->to.site) && is_decided(w))) {
        error_set(error, T4_E_EXISTS, "it is too late to abort: %s has taken over",
                  url_of_log(w->to.root));
        return error_hint(error,
                          "repeat the switchover to finish it, and then switch back");
    }
    if (is_ours && from->role == SITE_YIELDING)
        status = hold_set_role(&w->from, SITE_OPENING, error);
    else if (!is_ours && from->role == SITE_PRIMARY && w->to.site.role == SITE_TAKING)
        status = tell_primary(w, SITE_PRIMARY, error);
    else if (!is_begun(&w->to.site) && !(is_ours && from->role == SITE_OPENING))
        return error_set(error, T4_E_NOTFOUND, "no switchover to %s is in progress",
                         url_of_log(w->to.root));
    if (status == T4_OK && is_ours && from->role == SITE_OPENING)
        status = open_site(w->sites, SIDE_OTHER, &w->from, error);
    if (status == T4_OK && is_begun(&w->to.site) &&
        (status = hold_set_role(&w->to, SITE_STANDBY, error)) == T4_E_PRECONDITION &&
        w->to.site.role == SITE_STANDBY)
        status = T4_OK;
    return status;
}

static t4_status
abort_switchover(struct switchover *w, struct error *error)
{
    t4_status status = abort_once(w, error);

    while (status == T4_E_PRECONDITION) /* each time, a site has moved on */
        status = abort_once(w, error);
    return status;
}

/* --- the steps ---------------------------------------------------------------------- */

static t4_status
check_primary(const struct switchover *w, struct error *error)
{
    const struct site_object *from = &w->from.site;

    if (from->role != SITE_PRIMARY)
        return refuse_role(&w->from, error);
    if (!from->must_fence)
        return T4_OK;
    error_set(error, T4_E_INVALID,
              "the primary has not yet told its old site, %s, of the promotion",
              from->other);
    return error_hint(error,
                      "wait for that; if that site will never return, " RECOVER_HINT);
}

static t4_status
look_ahead(struct switchover *w, struct error *error)
{
    w->has_outlook = true;
    return pass_run(&(struct pass){.sites = w->sites,
                                   .hold = &w->to,
                                   .side = SIDE_OTHER,
                                   .visit = await_recent_copy,
                                   .deadline_ns = deadline_of(w),
                                   .arg = &w->outlook},
                    error);
}

static t4_status
ask_standby_once(struct switchover *w, struct error *error)
{
    struct site_object next = w->to.site;
    t4_status status = look_ahead(w, error);

    next.role = SITE_ASKED;
    next.patience_ms = w->patience_ns / MILLISECOND;
    next.change = sites_new_id(w->sites);
    if (status == T4_OK)
        status = site_swap(w->to.root, &w->to.site, &next, error);
    /* Our response was lost, and a server has answered already. */
    return status == T4_E_PRECONDITION && w->to.site.change == next.change ? T4_OK
                                                                           : status;
}

/* Its copier may record a new URL of the primary meanwhile. */
static t4_status
ask_standby(struct switchover *w, struct error *error)
{
    const struct site_object before = w->to.site;
    t4_status status = ask_standby_once(w, error);
    struct site_object now;

    if (status == T4_OK || site_read(w->to.root, &now, &(struct error){0}) != T4_OK ||
        now.role != SITE_STANDBY || strcmp(now.other, before.other) == 0)
        return status;
    w->to.site = now;
    return ask_standby_once(w, error);
}

/* Without a server there, the switchover would only stop the database. */
static t4_status
await_answer(struct switchover *w, struct error *error)
{
    uint64_t deadline = deadline_of(w);
    t4_status status = T4_OK;

    while (status == T4_OK && w->to.site.role == SITE_ASKED) {
        error_set(error, T4_E_TIMEOUT, "no server of the standby %s has answered",
                  url_of_log(w->to.root));
        if (env_now_ns(w->sites->env) >= deadline)
            return error_hint(error, "start one with --standby-of; the log of a running "
                                     "one says why it cannot take over");
        sites_pause(w->sites, ANSWER_LOOK_NS, error->message);
        status = site_read(w->to.root, &w->to.site, error);
    }
    return status != T4_OK || w->to.site.role == SITE_TAKING
               ? status
               : error_set(error, T4_E_CANCELLED,
                           "another process has ended the switchover");
}

/* The note must be there before any server sees the version that it is about. */
static t4_status
spare_production(struct switchover *w, struct error *error)
{
    struct site_object next = {.role = SITE_YIELDING,
                               .counter = w->from.site.counter + 1,
                               .change = w->to.site.change};

    site_set_other(&next, w->sites->own_url);
    return sites_spare(w->sites, w->outlook.production, &next, error);
}

static t4_status
begin_yielding(struct switchover *w, struct error *error)
{
    t4_status status = check_primary(w, error);

    if (status == T4_OK && (!is_begun(&w->to.site) || is_aborted(w)))
        status = ask_standby(w, error);
    if (status == T4_OK)
        status = await_answer(w, error);
    if (status == T4_OK && !w->has_outlook) /* it continues another command's work */
        status = look_ahead(w, error);
    if (status == T4_OK && w->outlook.has_branches)
        status = spare_production(w, error);
    return status == T4_OK ? tell_primary(w, SITE_YIELDING, error) : status;
}

static t4_status
close_branches(struct switchover *w, struct error *error)
{
    struct pass p = {.sites = w->sites,
                     .hold = &w->from,
                     .side = SIDE_OTHER,
                     .visit = close_branch,
                     .finished = &w->finished,
                     .deadline_ns = deadline_of(w),
                     .arg = &w->to};
    t4_status status = pass_run(&p, error);
    size_t before = SIZE_MAX;

    /* Production can still be forked, and the first pass may have taken long. */
    p.skips_tenants = true;
    for (unsigned i = 0;
         status == T4_OK && i < LATE_PASSES_MOST && w->finished.len != before; i++) {
        before = w->finished.len;
        status = pass_run(&p, error);
    }
    return status;
}

/* Closes the branches while production serves.  The next version of `site` begins its pause. */
static t4_status
settle_branches(struct switchover *w, struct error *error)
{
    const struct site_object before = w->from.site;
    struct site_object now;
    t4_status status = close_branches(w, error);

    if (status == T4_OK)
        status = tell_primary(w, SITE_YIELDING, error);
    if (status == T4_OK || site_read(w->from.root, &now, &(struct error){0}) != T4_OK ||
        now.role != SITE_YIELDING || now.change != before.change ||
        now.counter == before.counter)
        return status;
    w->from.site = now; /* another run was faster, or our response was lost */
    return T4_OK;
}

/* For a run that continues another's work.  It skips the tenants, because writes may pause. */
static t4_status
is_still_spared(struct switchover *w, bool *is_spared, struct error *error)
{
    t4_status status = pass_run(&(struct pass){.sites = w->sites,
                                               .hold = &w->from,
                                               .side = SIDE_OTHER,
                                               .visit = find_production,
                                               .skips_tenants = true,
                                               .arg = &w->outlook},
                                error);

    return status == T4_OK
               ? sites_is_spared(w->sites, w->sites->other, w->outlook.production,
                                 &w->from.site, is_spared, error)
               : status;
}

static t4_status
decide(struct switchover *w, struct error *error)
{
    struct pass p = {.sites = w->sites,
                     .hold = &w->from,
                     .side = SIDE_OTHER,
                     .visit = close_database,
                     .finished = &w->finished,
                     .arg = &w->to};
    t4_status status = T4_OK;
    bool has_branches_open = false;

    if (is_aborted(w) && w->from.site.role == SITE_OPENING)
        status = open_site(w->sites, SIDE_OTHER, &w->from, error);
    if (status == T4_OK && (w->from.site.role != SITE_YIELDING ||
                            w->from.site.change != w->to.site.change)) {
        status = begin_yielding(w, error);
        has_branches_open = w->outlook.has_branches;
    } else if (status == T4_OK) {
        status = is_still_spared(w, &has_branches_open, error);
    }
    if (status == T4_OK && has_branches_open)
        status = settle_branches(w, error);
    p.deadline_ns = deadline_of(w);
    if (status == T4_OK)
        status = pass_run(&p, error);
    p.visit = await_exact_copy;
    if (status == T4_OK)
        status = pass_run(&p, error);
    if (status == T4_OK)
        status = site_mirror_endpoints(w->to.root, w->from.root, error);
    if (status == T4_OK)
        status = hold_check(&w->to, error);
    return status == T4_OK ? hold_set_role(&w->from, SITE_STANDBY, error) : status;
}

static t4_status
decide_or_abort(struct switchover *w, struct error *error)
{
    t4_status status = decide(w, error), undone;

    if (status == T4_OK || !is_begun(&w->to.site))
        return status;
    undone = abort_switchover(w, &(struct error){0});
    if (undone == T4_E_EXISTS && is_decided(w)) /* by another run */
        return T4_OK;
    return error_wrap(error, undone == T4_OK || undone == T4_E_NOTFOUND
                                 ? "the switchover was aborted"
                                 : "the switchover is unfinished");
}

static t4_status
switch_sites(struct switchover *w, struct error *error)
{
    const struct site_object *to = &w->to.site;
    t4_status status = T4_OK;

    if (to->role == SITE_PRIMARY)
        return refuse_role(&w->to, error);
    if (site_follows(to))
        status = site_read(w->from.root, &w->from.site, error);
    if (status == T4_OK && site_follows(to) &&
        !(to->role == SITE_TAKING && is_decided(w)))
        status = decide_or_abort(w, error);
    if (status == T4_OK && to->role == SITE_TAKING &&
        (status = hold_set_role(&w->to, SITE_OPENING, error)) == T4_E_PRECONDITION)
        status = T4_OK; /* one of its servers was faster */
    if (status == T4_OK && to->role == SITE_OPENING)
        status = open_site(w->sites, SIDE_OWN, &w->to, error);
    return status != T4_OK || to->role == SITE_PRIMARY ? status
                                                       : refuse_role(&w->to, error);
}

static t4_status
with_both(struct switchover *w, t4_status (*fn)(struct switchover *, struct error *),
          struct error *error)
{
    t4_status status = hold_open(w->sites, w->sites->own, &w->to, error);

    w->from.root = sites_handle(w->sites, w->sites->other);
    if (status == T4_OK && site_follows(&w->to.site) && w->sites->other == NULL)
        status = refuse_role(&w->to, error);
    if (status == T4_OK)
        status = w->to.site.role == SITE_YIELDING || w->to.site.role == SITE_FENCED
                     ? refuse_role(&w->to, error)
                     : fn(w, error);
    objectlog_close(w->from.root);
    objectlog_close(w->to.root);
    buffer_free(&w->finished);
    return status;
}

t4_status
switchover_run(const struct sites *s, uint64_t patience_ns, struct error *error)
{
    return with_both(&(struct switchover){.sites = s, .patience_ns = patience_ns},
                     switch_sites, error);
}

t4_status
switchover_abort(const struct sites *s, struct error *error)
{
    return with_both(&(struct switchover){.sites = s}, abort_switchover, error);
}

t4_status
switchover_mention_recovery(struct error *error)
{
    const struct error before = *error;

    if (before.status == T4_E_CORRUPT && before.hint[0] != '\0') /* it leads there too */
        return before.status;
    return error_hint(error, "%s%sif the primary is lost, " RECOVER_HINT, before.hint,
                      before.hint[0] != '\0' ? "; " : "");
}

/* --- the servers' part -------------------------------------------------------------- */

static t4_status
follow_decision(struct switchover *w, bool is_overdue, struct error *error)
{
    t4_status status = hold_open(w->sites, w->sites->other, &w->from, error);

    if (status == T4_OK && (is_decided(w) || is_aborted(w)))
        status =
            hold_set_role(&w->to, is_decided(w) ? SITE_OPENING : SITE_STANDBY, error);
    else if (status == T4_OK && is_overdue && w->from.site.change != w->to.site.change)
        status = abort_switchover(w, error); /* the primary was never told */
    objectlog_close(w->from.root);
    return status;
}

t4_status
sites_tend(const struct sites *s, struct site_object *site, uint64_t age_ns,
           struct error *error)
{
    struct switchover w = {.sites = s, .to = {sites_handle(s, s->own), *site}};
    t4_status status = T4_OK;

    if (site->role == SITE_ASKED)
        status = hold_set_role(&w.to, SITE_TAKING, error);
    else if (site->role == SITE_TAKING && s->other != NULL)
        status =
            follow_decision(&w, age_ns / MILLISECOND > site->patience_ms + 1000, error);
    else if (site->role == SITE_YIELDING && age_ns >= SECOND &&
             (age_ns - SECOND) / MILLISECOND >= site->patience_ms)
        status = hold_set_role(&w.to, SITE_OPENING, error);
    if (status == T4_OK && w.to.site.role == SITE_OPENING &&
        (site->role != SITE_OPENING || age_ns >= HELP_AFTER_NS))
        status = open_site(s, SIDE_OWN, &w.to, error);
    *site = w.to.site;
    objectlog_close(w.to.root);
    return status == T4_E_PRECONDITION ? T4_OK : status;
}
