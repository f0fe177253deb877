/*
 * rounds.c - the elected server's rounds.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/hints.h"
#include "fleet/catalog/copies.h"
#include "log/objectlog/site.h"
#include "plugin/object/redirect.h"
#include "plugin/object/seal.h"
#include "sites/standby/standby_int.h"

#define SWITCHING_NS                                                                     \
    (50 * MILLISECOND)          /* between rounds, while a switchover waits for them */
#define FAILING_NS (5 * SECOND) /* the longest pause that failures add */
#define PRUNE_NS (3600 * SECOND)

static void
wake(void *standby)
{
    lazy_wake(&((struct standby *)standby)->copier);
}

static struct follower *
exchange_follower(struct standby *s, struct follower *next)
{
    struct follower *old;

    mutex_lock(&s->lock);
    old = s->follower;
    s->follower = next;
    if (next != NULL && s->is_stopping)
        follower_cancel(next);
    mutex_unlock(&s->lock);
    return old;
}

void
standby_drop_follower(struct standby *s)
{
    follower_free(exchange_follower(s, NULL));
    tenant_copies_free(s->tenants);
    s->tenants = NULL;
}

static t4_status
make_follower(struct standby *s, struct error *error)
{
    const struct standby_options *o = &s->options;
    struct follower_options options;
    t4_status status = seal_check_copy(o->source_url, object_url(o->store),
                                       o->set->standby.unsealed, error);

    if (status == T4_OK && s->source == NULL)
        status = o->open_source(o->arg, o->source_url, &s->source, error);
    options = (struct follower_options){.env = o->env,
                                        .source = s->source,
                                        .target = o->store,
                                        .site = s->site,
                                        .timeout_ns = o->set->lead.timeout_ns,
                                        .keep_ns = o->set->standby.keep_ns,
                                        .keeps_until_ns = &s->for_nodes.keeps_until_ns,
                                        .wake = wake,
                                        .arg = s};
    if (status == T4_OK && s->follower == NULL)
        exchange_follower(s, follower_new(&options));
    if (status == T4_OK && s->tenants == NULL && s->catalog != NULL)
        s->tenants = tenant_copies_new(s->catalog, &options);
    return status;
}

static void
note_progress(struct standby *s, const struct follower_progress *p)
{
    struct standby_report *r = &s->report;

    mutex_lock(&s->lock);
    if (p->revision > 0)
        r->revision = p->revision;
    if (p->fresh_ns != 0 && s->is_elected && !s->is_set_back) {
        if (!r->is_complete) /* a promotion shows the report that is in the store */
            lazy_wake(&s->elector);
        r->is_complete = true;
        r->lag_ms = 0;
        s->report_ns = p->fresh_ns;
    }
    if (p->lock.counter > 0) {
        snprintf(r->leader, sizeof r->leader, "%s",
                 p->lock.released ? "" : p->lock.address);
        r->uploads_later =
            !p->lock.released && (p->lock.rule == RULE_LOCAL || p->lock.n_members > 0);
    }
    condition_broadcast(&s->changed);
    mutex_unlock(&s->lock);
}

static const char *
remedy_for(const struct error *e)
{
    if (e->status == T4_E_PRECONDITION)
        return RECOVER_HINT;
    return e->status == T4_E_CORRUPT ? "check the URL; if it is right, " RECOVER_HINT
                                     : e->hint;
}

/* One failure may be a race, such as with an unfork. */
static void
note_result(struct standby *s, const struct error *e)
{
    const struct error *shown = e->status == T4_OK ? &s->tenant_failure : e;
    const char *remedy = remedy_for(shown);

    if (e->status == T4_OK && s->n_failures >= 2)
        LOG_INFO("copying from the primary again", NULL);
    s->n_failures = e->status == T4_OK ? 0 : s->n_failures + 1;
    /* An outage must not hide that the store which came back has another history. */
    if (s->n_failures == 2 || (s->n_failures > 2 && e->status == T4_E_PRECONDITION &&
                               e->status != s->last_status))
        LOG_WARN("cannot copy from the primary; retrying", "reason", e->message, "hint",
                 remedy, NULL);
    s->last_status = e->status;
    if (e->status == T4_OK || e->status == T4_E_CORRUPT || e->status == T4_E_PRECONDITION)
        s->cut_off_ns = 0;
    else if (s->cut_off_ns == 0)
        s->cut_off_ns = env_now_ns(s->options.env);
    mutex_lock(&s->lock);
    if (shown->status == T4_OK)
        s->report.problem[0] = '\0';
    else if (s->n_failures != 1)
        snprintf(s->report.problem, sizeof s->report.problem, "%.340s%s%.160s",
                 shown->message, remedy[0] != '\0' ? "; " : "", remedy);
    mutex_unlock(&s->lock);
}

/* No round runs any more, so an earlier problem would be shown for good. */
static void
note_lost_role(struct standby *s)
{
    mutex_lock(&s->lock);
    snprintf(s->report.problem, sizeof s->report.problem,
             "the standby's store has lost its object " SITE_KEY
             "; if this lasts, run t4 recover with both sites' stores");
    mutex_unlock(&s->lock);
}

static void
prune_if_due(struct standby *s)
{
    uint64_t now = env_now_ns(s->options.env),
             every_ns = s->options.set->standby.keep_ns / 4;

    if (!follower_forget(s->follower) && now >= s->prune_ns &&
        follower_prune(s->follower))
        s->prune_ns = now + (every_ns > 0 && every_ns < PRUNE_NS ? every_ns : PRUNE_NS);
}

/* One database's failure must not slow down the rounds of the others. */
static void
copy_tenants(struct standby *s, bool is_switching, struct follower_progress *p)
{
    struct error why = {0};

    if (s->tenants != NULL)
        why.status = tenant_copies_round(s->tenants, is_switching, p, &why);
    /* In an online move, the databases leave before the catalog, and then look idle. */
    if (s->tenants == NULL || p->lock.move == MOVE_BEGUN)
        p->fresh_ns = 0;
    if (why.status != T4_OK && why.status != T4_E_CANCELLED &&
        s->tenant_failure.status == T4_OK)
        LOG_WARN("cannot copy all databases of the fleet; retrying", "reason",
                 why.message, "hint", remedy_for(&why), NULL);
    s->tenant_failure = why;
}

/* After the primary's store has moved, commands must find the new one too. */
static void
record_source(struct standby *s, struct site_object site)
{
    struct site_object next = site;

    site_set_other(&next, s->source_url);
    if (strcmp(object_url_inner(next.other), object_url_inner(site.other)) != 0)
        (void)site_swap(s->site, &site, &next,
                        &(struct error){0}); /* or the next round does */
}

static t4_status
run_round(struct standby *s, const struct site_object *site, struct error *error)
{
    bool is_switching = site->role != SITE_STANDBY;
    struct follower_progress p;
    t4_status status = make_follower(s, error);

    if (status != T4_OK)
        return status;
    status = follower_round(s->follower, is_switching, &p, error);
    if (status == T4_OK && !is_switching &&
        store_role_check(&(struct role_facts){.url = s->primary, .lock = &p.lock},
                         USE_COPY, error) != T4_OK) {
        error_set(error, T4_E_INVALID, "%s is no longer the primary's store", s->primary);
        /* This site was the primary, and has lost its store since. */
        if (strcmp(object_url_inner(p.lock.moved),
                   object_url_inner(object_url(s->options.store))) == 0)
            return error_hint(error, RECOVER_HINT);
        return error_hint(error, "restart with --standby-of=%.*s%s",
                          (int)(object_url_inner(s->primary) - s->primary), s->primary,
                          object_url_inner(p.lock.moved));
    }
    if (status == T4_OK && !is_switching)
        record_source(s, *site);
    if (s->options.set->fleet.enabled)
        copy_tenants(s, is_switching, &p);
    note_progress(s, &p);
    if (status == T4_OK && !is_switching)
        prune_if_due(s);
    return status;
}

uint64_t
standby_copier_turn(void *standby)
{
    struct standby *s = standby;
    uint64_t began_ns = env_now_ns(s->options.env),
             every_ns = s->options.set->standby.interval_ns, took_ns;
    struct site_object site = {.role = SITE_STANDBY};
    struct error error = {0};
    bool is_elected, is_set_back;

    mutex_lock(&s->lock);
    is_elected = s->is_elected;
    is_set_back = s->is_set_back;
    s->is_set_back = false;
    mutex_unlock(&s->lock);
    if (is_set_back)
        standby_drop_follower(s);
    error.status = is_elected ? site_read(s->site, &site, &error) : T4_E_CANCELLED;
    if (error.status == T4_OK)
        error.status = site_follows(&site) ? run_round(s, &site, &error) : T4_E_CANCELLED;
    if (error.status == T4_E_CANCELLED) {
        if (is_elected && !site_follows(&site) && site.counter == 0)
            note_lost_role(s);
        standby_drop_follower(s);
        s->cut_off_ns = 0;
        return is_elected ? every_ns : UNTIL_WOKEN;
    }
    note_result(s, &error);
    if (site.role != SITE_STANDBY)
        return s->n_failures < 2 ? SWITCHING_NS : every_ns;
    if (s->n_failures >= 2)
        return s->n_failures * every_ns / 2 < FAILING_NS ? s->n_failures * every_ns / 2
                                                         : FAILING_NS;
    took_ns = env_now_ns(s->options.env) - began_ns;
    return took_ns < every_ns ? every_ns - took_ns : 0;
}
