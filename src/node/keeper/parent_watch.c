/*
 * parent_watch.c - see parent_watch.h and parent_watch_int.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/when.h"
#include "base/log.h"
#include "base/units.h"
#include "data/branch/outside.h"
#include "node/node_int.h"

#define EVERY_NS MINUTE
#define RETRY_NS SECOND

static void
recall(struct parent_watch *w, struct parent_report *out)
{
    mutex_lock(&w->lock);
    *out = w->shown;
    mutex_unlock(&w->lock);
}

/* --- looking ------------------------------------------------------------------------ */

static void
log_change(const struct parent_watch *w, enum parent_fate before,
           const struct parent_report *r)
{
    const struct object_parent *parent = object_known_parent(w->store);

    if (r->fate == PARENT_NONE)
        LOG_INFO("this branch was detached, and is now an ordinary database", NULL);
    else if (r->fate == PARENT_KEEPS)
        LOG_INFO(before == PARENT_NONE ? "this database is an outside branch"
                                       : "this branch can rely on its parent again",
                 "branch", parent->ancestry.name, "parent", parent->url, NULL);
    else
        LOG_WARN("this branch cannot rely on its parent", "reason", r->why.message,
                 "hint", r->why.hint, NULL);
}

static void
show(struct parent_watch *w, uint64_t number, const struct parent_report *r)
{
    struct env *env = w->core->options.env;
    bool is_soon = parent_warning_ms(r) <= env_wall_ms(env);
    enum parent_fate before = r->fate;
    char time[WHEN_BYTES];
    bool warns = false;

    mutex_lock(&w->lock);
    if (number > w->shown_look) {
        before = w->shown.fate;
        w->shown_look = number;
        w->shown = *r;
        warns = is_soon && w->warned_until_ms != r->until_ms;
        if (warns)
            w->warned_until_ms = r->until_ms;
    }
    mutex_unlock(&w->lock);
    if (r->fate != before)
        log_change(w, before, r);
    if (warns)
        LOG_WARN(
            "this branch expires soon, and its parent then deletes its inherited files",
            "time", when_format(r->until_ms, time), "hint",
            "run t4 branch set --expires at the parent, or t4 branch detach here", NULL);
}

static t4_status
look(struct parent_watch *w, struct parent_report *r)
{
    uint64_t timeout_ns = w->core->options.lead.timeout_ns, number;
    enum parent_fate before;
    struct error error = {0};
    t4_status status;

    mutex_lock(&w->lock);
    number = ++w->n_looks;
    before = w->shown.fate;
    mutex_unlock(&w->lock);
    status = object_look_at_parent(w->store, OBJECT_ONCE(timeout_ns), r, &error);
    /* Ask again, so that a single failed request does not raise an alarm. */
    if (status == T4_OK && r->fate != before && r->fate > PARENT_KEEPS)
        status = object_look_at_parent(w->store, OBJECT_RETRY(timeout_ns), r, &error);
    if (status == T4_OK && !w->core->stopping)
        show(w, number, r);
    return status;
}

enum parent_fate
parent_watch_refresh(struct parent_watch *w)
{
    struct parent_report before, now;

    recall(w, &before);
    /* The thread keeps asking a parent that fails, which may take long. */
    if (before.fate == PARENT_UNREADABLE ||
        (before.fate == PARENT_NONE && !object_is_outside(w->store)) ||
        look(w, &now) != T4_OK)
        return before.fate;
    if (now.fate != before.fate || now.lacks_inherits)
        lazy_wake(&w->thread);
    return now.fate;
}

/* --- mending ------------------------------------------------------------------------ */

static bool
may_mend(const struct parent_watch *w)
{
    const struct core *c = w->core;

    return c->leading && c->options.standby == NULL && object_folder(w->store).id == 0 &&
           !leadership_store_is_lost(c->leadership);
}

/*
 * The parent may delete the files at any time, so we copy them.  If one is gone already, the scrub
 * has the engine's keys written instead, and a later call succeeds.
 */
static t4_status
save(struct parent_watch *w, struct error *error)
{
    const struct node_options *o = &w->core->options;
    t4_status status = outside_save(
        &(struct branch_options){
            .env = o->env, .store = w->store, .timeout_ns = o->lead.timeout_ns},
        error);

    if (status == T4_E_CORRUPT)
        w->suspect_loss(w->arg);
    w->is_saved = status == T4_OK;
    if (w->is_saved)
        LOG_INFO("this branch has saved its keys in its own store", NULL);
    return status;
}

static t4_status
mend(struct parent_watch *w, const struct parent_report *r)
{
    struct error error = {0};
    t4_status status = T4_OK;

    if (r->lacks_inherits && r->fate != PARENT_UNKNOWN) {
        status = object_restore_inherits(
            w->store, OBJECT_RETRY(w->core->options.lead.timeout_ns), &error);
        if (status == T4_OK)
            LOG_WARN("the object " INHERITS_KEY " was lost, and was written again", NULL);
        w->suspect_loss(w->arg); /* it may have a loss to end */
    }
    if (status == T4_OK && (r->fate == PARENT_RELEASED || r->seems_gone) && !w->is_saved)
        status = save(w, &error);
    if (status != T4_OK && status != T4_E_CORRUPT && w->pause_ns == 0 &&
        !w->core->stopping)
        LOG_WARN("this branch cannot make up for its parent yet; trying again", "reason",
                 error.message, NULL);
    return status;
}

static uint64_t
turn(void *parent_watch)
{
    struct parent_watch *w = parent_watch;
    uint64_t ns = w->core->options.scrub.interval_ns;
    struct parent_report r;
    t4_status status = look(w, &r);

    if (status == T4_OK && r.fate == PARENT_NONE)
        return UNTIL_WOKEN;
    /* An ordinary branch's rights may end at its folder.  Its reads would find a parent. */
    if (status == T4_E_DENIED && object_folder(w->store).id != 0 &&
        !object_is_outside(w->store))
        return UNTIL_WOKEN;
    /* A save after a denial may have been needless, and a later release needs its own. */
    if (status == T4_OK && r.fate == PARENT_KEEPS)
        w->is_saved = false;
    if (status == T4_OK && may_mend(w))
        status = mend(w, &r);
    if (ns == 0 || ns > EVERY_NS)
        ns = EVERY_NS;
    if (status == T4_OK && r.fate != PARENT_UNREADABLE) {
        w->pause_ns = 0;
        return ns;
    }
    w->pause_ns = w->pause_ns + RETRY_NS < ns ? w->pause_ns + RETRY_NS : ns;
    return w->pause_ns;
}

/* --- life --------------------------------------------------------------------------- */

void
parent_watch_init(struct parent_watch *w)
{
    mutex_init(&w->lock);
    lazy_init(&w->thread);
    lazy_start(&w->thread, "t4-parent", turn, w);
}

void
parent_watch_begin(struct parent_watch *w)
{
    lazy_wake(&w->thread);
}

void
parent_watch_stop(struct parent_watch *w)
{
    lazy_stop(&w->thread);
}

void
parent_watch_free(struct parent_watch *w)
{
    lazy_destroy(&w->thread);
    mutex_destroy(&w->lock);
}

void
node_parent_report(struct node *n, struct parent_report *out)
{
    struct self_test *t = n->core.options.watch->self_test;

    *out = (struct parent_report){0};
    if (t != NULL)
        recall(&t->parent, out);
}
