/*
 * sleepers.c - see sleepers.h.
 *
 * The leader of the server's own database visits all sleepers in rounds.  It tells the other
 * servers of a loss, and each then checks that database itself until the loss has ended.
 * Each server also compares its own sleepers' directories with what their stores have given up.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "fleet/sleepers.h"

#include <stdio.h>

#include "base/env/lazy.h"
#include "base/hints.h"
#include "base/memory.h"
#include "base/units.h"
#include "data/branch/branch.h"
#include "data/scrub/overdue.h"
#include "fleet/endpoints.h"
#include "fleet/fleet_int.h"
#include "format/servers.h"
#include "format/unreadable.h"
#include "node/standby.h"
#include "plugin/object/guest.h"
#include "plugin/object/place.h"

#define ROUND_NS (24 * HOUR)
#define BRIEF_TIMEOUT_NS (3 * SECOND)
#define FAILURES_MAX 3u /* in a row; it is visited again after RETRY_NS or more */
#define RETRY_NS (10 * MINUTE)
#define DUTY_NS (30 * SECOND)
#define REWAKE_NS (60 * MINUTE) /* a node that could not finish has gone back to sleep */
#define FIRST_SWEEP_NS (5 * SECOND) /* after a start; the server may have missed a wake */
#define SWEEP_NS (10 * MINUTE)
#define SWEEP_STEP_NS (20 * MILLISECOND)
#define SUSPECTS_MAX 1000u

struct suspect {
    char name[FLEET_NAME_BYTES];
    struct store_loss loss;
    uint64_t id; /* of the database that has the loss; 0: not known */
    uint64_t due_ns, pause_ns;
};

struct visit {
    char name[FLEET_NAME_BYTES];
    struct object_store *family, *store; /* [lock to set] */
    uint64_t id, retention_ns;
    bool lacks_claim;  /* so nothing but hints may be written (invariant 7) */
    bool lacks_folder; /* so its store cannot even be opened */
    bool is_removed;   /* only its branches are left */
    bool is_orphaned;  /* an ancestor is, so no other scrub reads that one's files */
    struct scrub *scrub;
    uint64_t due_ns;
    unsigned failures;
};

struct sleepers {
    struct fleet *fleet;
    struct node *own;
    struct store_watch *watch;
    struct lazy_thread thread;
    struct timer delay;
    struct visit of_round, of_suspect; /* [thread] */
    struct visit of_caller;            /* of sleepers_visit() */
    struct buffer queue;               /* [thread] the names that the round still lacks */
    uint64_t round_ns;                 /* [thread] when the next begins */
    bool is_in_round;                  /* [thread] */
    struct buffer failed;              /* [thread] the names to visit again */
    uint64_t retry_ns, failing_ns;     /* [thread] when; since when there are any */
    struct object_store *store;        /* a view for `duty`, from start to stop */
    struct scrub_duty duty;            /* [thread] */
    uint64_t duty_ns;                  /* [thread] when to note it again */
    struct cached *cached;             /* [thread] see sweep() */
    struct buffer
        woken; /* [thread] of struct cached: when the sweep may wake them again */
    size_t n_cached, n_swept;         /* [thread] */
    uint64_t sweep_ns, next_sweep_ns; /* [thread] its next step; its next beginning */

    struct mutex lock;          /* a leaf */
    struct suspect *suspect;    /* [lock] */
    size_t n;                   /* [lock] */
    bool is_stopping;           /* [lock] */
    struct scrub_delays delays; /* [lock] */
};

/* A short --scrub-interval shortens all other periods too. */
static uint64_t
period(const struct sleepers *s, uint64_t ns)
{
    uint64_t interval = s->fleet->options.node.scrub.interval_ns;

    return interval > 0 ? smaller(interval, ns) : ns;
}

const char *
sleepers_own_name(const struct sleepers *s)
{
    struct object_store *store = s->fleet->options.node.store;

    return object_folder(store).id != 0 ? object_place(store).branch : "";
}

/* --- the suspects ------------------------------------------------------------------- */

static struct suspect *
find_suspect(struct sleepers *s, const char *name)
{
    ASSERT(mutex_is_held(&s->lock));
    for (size_t i = 0; i < s->n; i++)
        if (strcmp(s->suspect[i].name, name) == 0)
            return &s->suspect[i];
    return NULL;
}

/* Returns true if the loss is news. */
static bool
note(struct sleepers *s, const char *name, uint64_t id, const struct store_loss *loss)
{
    struct suspect *k;
    bool is_news = true;

    mutex_lock(&s->lock);
    if ((k = find_suspect(s, name)) == NULL && s->n < SUSPECTS_MAX) {
        s->suspect = mem_realloc(s->suspect, (s->n + 1) * sizeof *k);
        k = &s->suspect[s->n++];
        *k = (struct suspect){.pause_ns = 2 * SECOND};
        snprintf(k->name, sizeof k->name, "%s", name);
    }
    if (k != NULL && loss != NULL) {
        is_news = loss->level > k->loss.level;
        s->watch->n_damaged += k->loss.level == LOSS_NONE;
        k->loss = *loss;
        k->id = id;
    }
    mutex_unlock(&s->lock);
    return is_news;
}

void
sleepers_suspect(struct sleepers *s, const char *name, uint64_t id,
                 const struct store_loss *loss)
{
    note(s, name, id, loss);
    lazy_wake(&s->thread);
}

void
fleet_suspect(struct fleet *f, const char *name)
{
    sleepers_suspect(f->sleepers, name, 0, NULL);
}

void
sleepers_hurry(struct sleepers *s, const char *name)
{
    struct suspect *k;

    mutex_lock(&s->lock);
    if ((k = find_suspect(s, name)) != NULL) {
        k->due_ns = 0;
        k->pause_ns = SECOND;
    }
    mutex_unlock(&s->lock);
    if (k != NULL)
        lazy_wake(&s->thread);
}

void
sleepers_take(struct sleepers *s, const char *name, uint64_t id, struct store_loss *out)
{
    struct suspect *k;

    *out = (struct store_loss){0};
    mutex_lock(&s->lock);
    if ((k = find_suspect(s, name)) != NULL) {
        if (k->id == 0 || k->id == id)
            *out = k->loss;
        s->watch->n_damaged -= k->loss.level != LOSS_NONE;
        *k = s->suspect[--s->n];
    }
    mutex_unlock(&s->lock);
}

static void
acquit(struct sleepers *s, const char *name)
{
    sleepers_take(s, name, 0, &(struct store_loss){0});
}

struct loss_listing {
    fleet_loss_fn *fn;
    void *arg;
};

static void
list_awake(void *listing, const struct fleet_view *view)
{
    const struct loss_listing *l = listing;
    struct store_loss loss;

    if (view->service != NULL &&
        node_store_loss(service_node(view->service), &loss) != LOSS_NONE)
        l->fn(l->arg, view->name, &loss);
}

void
fleet_list_losses(struct fleet *f, fleet_loss_fn *fn, void *arg)
{
    struct sleepers *s = f->sleepers;

    if (s->watch->n_damaged == 0)
        return;
    fleet_list(f, list_awake, &(struct loss_listing){fn, arg});
    mutex_lock(&s->lock);
    for (size_t i = 0; i < s->n; i++) {
        struct suspect k = s->suspect[i];

        mutex_unlock(&s->lock);
        if (k.loss.level != LOSS_NONE)
            fn(arg, k.name, &k.loss);
        mutex_lock(&s->lock);
    }
    mutex_unlock(&s->lock);
}

/* --- finding a database ------------------------------------------------------------- */

static t4_status
get(const struct visit *v, const char *key, struct buffer *out)
{
    return object_get(v->store, slice_str(key), 0, T4_TO_THE_END, BRANCH_OBJECT_MAX,
                      OBJECT_ONCE(BRIEF_TIMEOUT_NS), out, NULL, NULL);
}

static t4_status
read_registry(const struct visit *v, struct registry *out)
{
    struct buffer text = {0};
    t4_status status = get(v, REGISTRY_KEY, &text);

    if (status == T4_OK)
        status = registry_decode(buffer_slice(&text), out);
    buffer_free(&text);
    return status == T4_E_NOTFOUND ? T4_E_CORRUPT : status;
}

/* A database that has left this fleet is none of our business.  The scrub reports a lost claim. */
static t4_status
check_claim(const struct fleet_catalog *catalog, struct visit *v)
{
    struct buffer text = {0};
    t4_status status = get(v, FLEET_KEY, &text);

    v->lacks_claim = status != T4_OK;
    if (status == T4_E_NOTFOUND || status == T4_E_CORRUPT)
        status = strchr(v->name, '/') == NULL ? T4_OK : T4_E_CORRUPT;
    else if (status == T4_OK &&
             catalog->check_claim(catalog->arg, v->store, buffer_slice(&text),
                                  &(struct error){0}) != T4_OK)
        status = T4_E_NOTFOUND;
    buffer_free(&text);
    return status;
}

static t4_status
descend(struct visit *v, const char *path)
{
    struct registry r = {0};
    t4_status status = T4_OK;

    while (*path != '\0' && (status = read_registry(v, &r)) == T4_OK) {
        size_t n = strcspn(path, "/");
        const struct branch_line *line = registry_find_name(&r, slice_of(path, n));

        if (line == NULL) {
            status = T4_E_NOTFOUND;
            break;
        }
        v->is_orphaned |= v->is_removed;
        v->is_removed = !branch_is_ready(line);
        object_enter(v->store,
                     (struct branch_folder){object_folder(v->store).id, line->id});
        path += n + (path[n] == '/');
    }
    registry_free(&r);
    return status;
}

/* NOTFOUND: it no longer exists.  Call leave() even after a failure. */
static t4_status
arrive(struct sleepers *s, struct visit *v)
{
    const struct fleet_catalog *catalog = s->fleet->catalog;
    struct object_store *base = s->fleet->options.node.store;
    const char *branch = name_branch(s->fleet, v->name);
    char database[FLEET_NAME_BYTES];
    struct tenant t = {0};
    struct error error = {0};
    t4_status status = T4_OK;

    if (catalog != NULL) {
        snprintf(database, sizeof database, "%.*s", (int)strcspn(v->name, "/"), v->name);
        status = catalog->find(catalog->arg, database, &t, &v->family, &error);
        v->lacks_folder = status != T4_OK && object_lacks_folder(&error);
        base = v->family;
    }
    if (status != T4_OK)
        return status;
    base = object_view(base, catalog != NULL ? object_folder(base)
                                             : (struct branch_folder){0, 0});
    object_cancel_alone(base);
    mutex_lock(&s->lock);
    v->store = base;
    if (s->is_stopping)
        object_cancel(base);
    mutex_unlock(&s->lock);
    if (catalog != NULL)
        status = check_claim(catalog, v);
    if (status == T4_OK && branch != NULL)
        status = descend(v, branch);
    v->id = t.id ^ object_folder(v->store).id;
    v->retention_ns =
        catalog != NULL ? t.retention_ns : s->fleet->options.node.checkpoint.retention_ns;
    return status;
}

static void
leave(struct sleepers *s, struct visit *v)
{
    struct visit old = *v;

    mutex_lock(&s->lock);
    *v = (struct visit){0};
    mutex_unlock(&s->lock);
    scrub_free(old.scrub);
    object_close(old.store);
    object_close(old.family);
}

static struct scrub *
new_scrub(struct sleepers *s, const struct visit *v, bool is_brief)
{
    const struct node_options *o = &s->fleet->options.node;

    return scrub_new(&(struct scrub_options){
        .env = o->env,
        .store = v->store,
        .timeout_ns = is_brief ? BRIEF_TIMEOUT_NS : o->lead.timeout_ns,
        .set = {v == &s->of_round ? o->scrub.interval_ns : 0, o->scrub.rate},
        .spent_until_ns = &s->watch->spent_until_ns,
        .is_hosted = !v->is_orphaned,
        .is_tenant = s->fleet->catalog != NULL,
        .is_brief = is_brief});
}

/* A branch that is not listed may have been removed, or the store may have gone back (I16). */
static t4_status
check_trail(struct sleepers *s, const struct visit *v, uint64_t id)
{
    const struct branch_options o = {
        .env = s->fleet->env, .store = v->store, .timeout_ns = BRIEF_TIMEOUT_NS};
    struct buffer trail = {0};
    struct error error = {0};
    enum trail_verdict verdict;
    bool is_removed =
        cache_read_trail(s->fleet, id, &trail, &error) == T4_OK &&
        branch_check_trail(&o, v->name, &trail, &verdict, &error) == T4_OK &&
        branches_is_proven(s->fleet, verdict);

    buffer_free(&trail);
    return is_removed ? T4_OK : T4_E_CORRUPT;
}

t4_status
sleepers_check(struct sleepers *s, const char *name, uint64_t id)
{
    const struct suspect *k;
    struct scrub_view view;
    struct visit v = {0};
    t4_status status;

    if (node_store_loss(s->own, NULL) == LOSS_OF_RECOVERY)
        return T4_E_UNAVAILABLE;
    mutex_lock(&s->lock);
    k = find_suspect(s, name);
    status = k != NULL && k->loss.level != LOSS_OF_HISTORY ? T4_E_CORRUPT : T4_OK;
    mutex_unlock(&s->lock);
    if (status != T4_OK)
        return status;
    snprintf(v.name, sizeof v.name, "%s", name);
    status = arrive(s, &v);
    if (v.store != NULL && (status == T4_E_NOTFOUND || (status == T4_OK && v.id != id)) &&
        check_trail(s, &v, id) != T4_OK) {
        leave(s, &v);
        return T4_E_CORRUPT;
    }
    if (status == T4_OK && !v.is_removed) {
        scrub_step(v.scrub = new_scrub(s, &v, true), &view);
        status = view.status == T4_OK && !view.is_certain ? T4_E_CORRUPT : view.status;
    }
    leave(s, &v);
    if (status == T4_E_CORRUPT)
        sleepers_suspect(s, name, 0, NULL);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/* --- a visit ------------------------------------------------------------------------ */

static void
note_state(void *state, const struct fleet_view *view)
{
    *(enum fleet_state *)state = view->state;
}

static enum fleet_state
state_of(struct sleepers *s, const char *name)
{
    enum fleet_state state = FLEET_AWAKE;

    if (strcmp(name, sleepers_own_name(s)) != 0)
        fleet_look(s->fleet, name, note_state, &state);
    return state;
}

/* While it opens or closes, the loss is on its way between its node and the suspects. */
bool
fleet_suspects(struct fleet *f, const char *name)
{
    struct sleepers *s = f->sleepers;
    enum fleet_state state = state_of(s, name);
    bool is_suspect;

    mutex_lock(&s->lock);
    is_suspect = find_suspect(s, name) != NULL;
    mutex_unlock(&s->lock);
    return is_suspect || state == FLEET_WAKING || state == FLEET_CLOSING;
}

t4_status
sleepers_visit(struct sleepers *s, const char *name, sleeper_fn *fn,
               void (*branch)(void *arg, const char *word), void *arg)
{
    struct visit *v = &s->of_caller;
    struct registry r = {0};
    t4_status status;

    if (branch == NULL && state_of(s, name) == FLEET_AWAKE)
        return T4_OK;
    snprintf(v->name, sizeof v->name, "%s", name);
    status = arrive(s, v);
    if (status == T4_OK && branch != NULL &&
        (status = read_registry(v, &r)) == T4_E_CORRUPT) /* it may never have had one */
        status = T4_OK;
    for (size_t i = 0; status == T4_OK && branch != NULL && i < r.n; i++)
        if (r.line[i].name[0] != '\0')
            branch(arg, r.line[i].name);
    if (status == T4_OK && !v->is_removed && !v->lacks_claim &&
        state_of(s, name) != FLEET_AWAKE)
        status = fn(arg, v->store, v->retention_ns);
    registry_free(&r);
    leave(s, v);
    return status;
}

/* A drop or an unfork removes the name before it deletes any object. */
static t4_status
confirm_name(struct sleepers *s, const struct visit *v)
{
    struct visit again = {0};
    t4_status status;

    memcpy(again.name, v->name, sizeof again.name);
    status = arrive(s, &again);
    if (status == T4_OK && (again.is_removed || again.id != v->id))
        status = T4_E_NOTFOUND;
    if (v->lacks_folder && again.lacks_folder)
        status = T4_OK;
    leave(s, &again);
    return status;
}

static void
conclude(struct sleepers *s, const struct visit *v, const struct scrub_view *view)
{
    struct fleet *f = s->fleet;
    t4_status status = view->loss.level != LOSS_NONE ? confirm_name(s, v) : T4_E_NOTFOUND;
    enum fleet_state state = state_of(s, v->name);
    bool is_unreadable = store_loss_is_unreadable(&view->loss);

    if (status == T4_E_NOTFOUND)
        acquit(s, v->name);
    if (status != T4_OK || state == FLEET_AWAKE)
        return;
    if (f->cluster != NULL && node_leads(s->own))
        cluster_suspect(f, v->name);
    if (!note(s, v->name, v->id, &view->loss))
        return;
    LOG_ERROR("the object store has lost data of a sleeping database", "name", v->name,
              "reason", view->loss.what, "hint",
              is_unreadable ? UNREADABLE_HINT : "if this lasts, " RECOVER_HINT, NULL);
    /* Only its node can put back what the directory still has. */
    if (!view->lacks_record && !is_unreadable && state == FLEET_ASLEEP &&
        !node_is_standby(s->own) && cache_has(f, v->id))
        table_wake(f, v->name);
}

static void
enqueue(struct sleepers *s, const char *parent, const char *word)
{
    char name[FLEET_NAME_BYTES] = "";

    if (snprintf(name, sizeof name, "%s%s%s", parent, parent[0] != '\0' ? "/" : "",
                 word) < (int)sizeof name)
        buffer_append(&s->queue, name, sizeof name);
}

/* A branch is found through its parents, so the retry begins at the top. */
static void
visit_again(struct sleepers *s, const struct visit *v)
{
    char name[FLEET_NAME_BYTES] = "";

    if (v != &s->of_round)
        return;
    mutex_lock(&s->lock);
    snprintf(s->delays.name, sizeof name, "%s", v->name[0] != '\0' ? v->name : "main");
    mutex_unlock(&s->lock);
    if (s->fleet->catalog != NULL)
        memcpy(name, v->name, strcspn(v->name, "/"));
    else
        snprintf(name, sizeof name, "%s", sleepers_own_name(s));
    for (size_t at = 0; at < s->failed.len; at += sizeof name)
        if (strcmp((const char *)s->failed.data + at, name) == 0)
            return;
    buffer_append(&s->failed, name, sizeof name);
}

static void
begin(struct sleepers *s, struct visit *v)
{
    t4_status status = arrive(s, v), listed = T4_OK;
    struct registry r = {0};

    if (status == T4_OK && v == &s->of_round && (listed = read_registry(v, &r)) == T4_OK)
        for (size_t i = 0; i < r.n; i++)
            if (r.line[i].name[0] != '\0')
                enqueue(s, v->name, r.line[i].name);
    registry_free(&r);
    if (listed != T4_OK && listed != T4_E_CORRUPT) /* a scrub reports a lost one */
        visit_again(s, v);
    if (status == T4_OK && !v->is_removed && state_of(s, v->name) != FLEET_AWAKE) {
        v->scrub = new_scrub(s, v, false);
        return;
    }
    if (v->lacks_folder)
        conclude(
            s, v,
            &(struct scrub_view){.loss = {LOSS_OF_RECOVERY, "its folder is missing"}});
    else if (status == T4_OK || status == T4_E_NOTFOUND)
        acquit(s, v->name);
    else if (status != T4_E_CANCELLED) {
        metric_add(node_metrics(s->own), METRIC_SCRUB_FAILURES, 1);
        visit_again(s, v);
    }
    leave(s, v);
}

/* Returns when to call it again. */
static uint64_t
proceed(struct sleepers *s, struct visit *v)
{
    struct scrub_view view;
    uint64_t ns;

    if (env_now_ns(s->fleet->env) < v->due_ns)
        return v->due_ns;
    ns = scrub_step(v->scrub, &view);
    v->due_ns = env_now_ns(s->fleet->env) + smaller(ns, HOUR);
    v->failures = view.status != T4_OK ? v->failures + 1 : 0;
    metric_add(node_metrics(s->own), METRIC_SCRUB_BYTES, (int64_t)view.bytes);
    metric_add(node_metrics(s->own), METRIC_SCRUB_FAILURES, view.status != T4_OK);
    view.is_idle |= view.loss.level == LOSS_OF_RECOVERY; /* that cannot wait for a pass */
    if (view.is_idle)
        conclude(s, v, &view);
    if (v->failures == FAILURES_MAX)
        visit_again(s, v);
    if (view.is_idle || v->failures == FAILURES_MAX)
        leave(s, v);
    return v->due_ns;
}

/* --- the thread --------------------------------------------------------------------- */

static uint64_t
begin_suspect(struct sleepers *s, uint64_t now)
{
    struct suspect *k = NULL;
    uint64_t at = UINT64_MAX;

    mutex_lock(&s->lock);
    for (size_t i = 0; i < s->n; i++)
        if (s->suspect[i].due_ns < at)
            at = (k = &s->suspect[i])->due_ns;
    if (k != NULL && at <= now) {
        k->pause_ns = smaller(2 * k->pause_ns, period(s, 10 * MINUTE));
        k->due_ns = now + k->pause_ns;
        memcpy(s->of_suspect.name, k->name, sizeof k->name);
    }
    mutex_unlock(&s->lock);
    if (at <= now)
        begin(s, &s->of_suspect);
    return at;
}

static void
enqueue_tenant(void *sleepers, const char *name)
{
    if (strchr(name, '/') == NULL)
        enqueue(sleepers, "", name);
}

/* Only a standby fills *copy. */
static bool
scrubs(const struct sleepers *s, struct standby_report *copy)
{
    return node_standby_look(s->own, copy)
               ? node_options_of(s->own)->standby->is_copier && copy->is_complete
               : node_leads(s->own);
}

/* A standby learns of a database before it has the data, so a round waits for the copier. */
static bool
may_visit(const struct sleepers *s, uint64_t now)
{
    uint64_t began_ns = s->round_ns - period(s, ROUND_NS);
    struct standby_report copy;

    return scrubs(s, &copy) && (!node_is_standby(s->own) || s->queue.len == 0 ||
                                copy.lag_ms < (now - began_ns) / MILLISECOND);
}

/* The end of a round, or of a retry of its failures. */
static void
end_round(struct sleepers *s, uint64_t now)
{
    struct env *env = s->fleet->env;
    uint64_t grace_ns = scrub_grace_ns(s->fleet->options.node.scrub.interval_ns);
    size_t n = s->failed.len / FLEET_NAME_BYTES;

    s->is_in_round = false;
    if (n == 0 || s->failing_ns == 0)
        s->failing_ns = n == 0 ? 0 : now;
    s->retry_ns =
        n > 0 ? now + period(s, RETRY_NS + (now - s->failing_ns) / 8) : UINT64_MAX;
    if (n == 0)
        s->duty.now.round_ms = env_wall_ms(env);
    else if (now - s->failing_ns < grace_ns)
        n = 0;
    else
        LOG_WARN("cannot scrub some sleeping databases or branches; trying again",
                 "first",
                 s->failed.data[0] != '\0' ? (const char *)s->failed.data : "main", NULL);
    mutex_lock(&s->lock);
    s->delays.n_failing = n;
    mutex_unlock(&s->lock);
}

/* The order is random, so a leader that often restarts neglects no database. */
static uint64_t
begin_next(struct sleepers *s, uint64_t now)
{
    struct fleet *f = s->fleet;
    uint64_t spent_ns = s->watch->spent_until_ns, random;
    uint8_t *name;

    if (f->options.node.scrub.interval_ns == 0)
        return UINT64_MAX;
    if (s->queue.len == 0 && s->is_in_round)
        end_round(s, now);
    if (s->queue.len == 0 && now < smaller(s->round_ns, s->retry_ns))
        return smaller(s->round_ns, s->retry_ns);
    if (!may_visit(s, now))
        return now + period(s, SCRUB_DELAY_NS);
    s->is_in_round = true;
    if (s->queue.len == 0 && now < s->round_ns) {
        buffer_append_slice(&s->queue, buffer_slice(&s->failed));
        buffer_free(&s->failed);
        return now;
    }
    if (s->queue.len == 0) {
        buffer_free(&s->failed);
        s->round_ns = now + period(s, ROUND_NS);
        if (f->catalog != NULL)
            endpoints_list(f, enqueue_tenant, s);
        else
            enqueue(s, "", sleepers_own_name(s));
        return now;
    }
    f->env->random(f->env->state, &random, sizeof random);
    name = s->queue.data + random % (s->queue.len / FLEET_NAME_BYTES) * FLEET_NAME_BYTES;
    memcpy(s->of_round.name, name, FLEET_NAME_BYTES);
    s->queue.len -= FLEET_NAME_BYTES;
    memmove(name, s->queue.data + s->queue.len, FLEET_NAME_BYTES);
    if (s->queue.len == 0)
        buffer_free(&s->queue);
    begin(s, &s->of_round);
    s->of_round.due_ns = spent_ns;
    return now;
}

/* Far sooner than the scrub itself, which a series of short terms never reaches. */
static uint64_t
duty_period(const struct sleepers *s)
{
    return smaller(DUTY_NS,
                   scrub_patience_ns(s->fleet->options.node.scrub.interval_ns) / 64);
}

/* Returns when to call it again. */
static uint64_t
note_duty(struct sleepers *s, uint64_t now)
{
    const struct node_options *o = &s->fleet->options.node;
    uint64_t interval = o->scrub.interval_ns;
    uint64_t finished_ms =
        1000 * (uint64_t)metric_get(node_metrics(s->own), METRIC_SCRUB_FINISHED);
    struct scrub_duty *d = &s->duty;
    bool is_on_duty;

    if (interval == 0 || now < s->duty_ns)
        return interval == 0 ? UINT64_MAX : s->duty_ns;
    if ((is_on_duty = scrubs(s, &(struct standby_report){0})))
        scrub_duty_note(d,
                        &(struct scrub_options){.env = o->env,
                                                .store = s->store,
                                                .timeout_ns = o->lead.timeout_ns,
                                                .set = o->scrub},
                        node_store_loss(s->own, NULL) != LOSS_OF_RECOVERY);
    else
        *d = (struct scrub_duty){0};
    if (finished_ms > d->finished_ms)
        d->finished_ms = finished_ms;
    mutex_lock(&s->lock);
    s->delays.pass_ms = scrub_duty_overdue_ms(d, interval, d->finished_ms);
    s->delays.round_ms = scrub_duty_overdue_ms(d, interval, d->now.round_ms);
    if (!is_on_duty)
        s->delays.n_failing = s->failing_ns = 0;
    mutex_unlock(&s->lock);
    return s->duty_ns = now + duty_period(s);
}

/*
 * Wakes the database if its directory has history that its store has given up.  The clock only
 * says when to look again.  Returns whether it did.
 */
static bool
sweep_directory(struct sleepers *s, struct cached *c, uint64_t now)
{
    struct env *env = s->fleet->env;
    struct manifest_object *m = mem_alloc(sizeof *m);
    uint64_t oldest_ms = UINT64_MAX, now_ms = env_wall_ms(env);
    uint64_t pause_ms = period(s, ROUND_NS) / MILLISECOND;
    struct buffer text = {0};
    struct visit v = {0};
    t4_status status =
        cache_name(s->fleet, c->id, v.name) ? arrive(s, &v) : T4_E_NOTFOUND;

    if (status == T4_OK && v.id == c->id && !v.is_removed && !v.lacks_claim &&
        (status = get(&v, MANIFEST_KEY, &text)) == T4_OK &&
        manifest_decode(buffer_slice(&text), m) == T4_OK)
        oldest_ms = cache_oldest_ms(s->fleet, c->id, m);
    if (oldest_ms == 0) {
        table_wake(s->fleet, v.name);
        buffer_append(&s->woken,
                      &(struct cached){c->id, .due_ns = now + period(s, REWAKE_NS)},
                      sizeof *c);
    } else if (oldest_ms != UINT64_MAX) {
        uint64_t end_ms = oldest_ms + v.retention_ns / MILLISECOND;

        pause_ms = smaller(pause_ms, end_ms - smaller(end_ms, now_ms));
    } else if (object_is_passing(status)) {
        pause_ms = 0;
    }
    c->due_ns = now + pause_ms * MILLISECOND;
    leave(s, &v);
    buffer_free(&text);
    mem_free(m);
    return oldest_ms == 0;
}

/* A directory that has stayed closed keeps its time, and so does one that we have woken. */
static void
begin_sweep(struct sleepers *s, uint64_t now)
{
    size_t n, at = 0, n_woken = 0;
    struct cached *all = cache_list(s->fleet, &n), *woken = (void *)s->woken.data;

    for (size_t i = 0; i < s->woken.len / sizeof *woken; i++)
        if (woken[i].due_ns > now)
            woken[n_woken++] = woken[i];
    s->woken.len = n_woken * sizeof *woken;
    for (size_t k = 0; k < n; k++) {
        struct cached *c = &all[k];

        while (at < s->n_cached && s->cached[at].closed_ns < c->closed_ns)
            at++;
        for (size_t i = at; i < s->n_cached && s->cached[i].closed_ns == c->closed_ns;
             i++)
            if (s->cached[i].id == c->id)
                c->due_ns = s->cached[i].due_ns;
        for (size_t i = 0; i < n_woken; i++)
            if (woken[i].id == c->id)
                c->due_ns = woken[i].due_ns;
    }
    mem_free(s->cached);
    s->cached = all;
    s->n_cached = n;
    s->n_swept = 0;
}

/* Only an open node removes such history.  Returns when to call it again. */
static uint64_t
sweep(struct sleepers *s, uint64_t now)
{
    if (s->fleet->options.node.engine_ops == NULL) /* the log must stay */
        return UINT64_MAX;
    if (s->n_swept == s->n_cached && now >= s->next_sweep_ns) {
        s->next_sweep_ns = now + period(s, SWEEP_NS);
        begin_sweep(s, now);
    }
    while (s->n_swept < s->n_cached && s->cached[s->n_swept].due_ns > now)
        s->n_swept++;
    if (s->n_swept == s->n_cached)
        return s->next_sweep_ns;
    if (now >= s->sweep_ns)
        s->sweep_ns =
            now +
            (sweep_directory(s, &s->cached[s->n_swept++], now) ? SECOND : SWEEP_STEP_NS);
    return s->sweep_ns;
}

struct scrub_delays
fleet_scrub_delays(struct fleet *f)
{
    struct scrub_delays d;

    mutex_lock(&f->sleepers->lock);
    d = f->sleepers->delays;
    mutex_unlock(&f->sleepers->lock);
    return d;
}

static uint64_t
turn(void *sleepers)
{
    struct sleepers *s = sleepers;
    uint64_t now = env_now_ns(s->fleet->env), at;

    at = s->of_round.scrub != NULL ? proceed(s, &s->of_round) : begin_next(s, now);
    at = smaller(at, s->of_suspect.scrub != NULL ? proceed(s, &s->of_suspect)
                                                 : begin_suspect(s, now));
    at = smaller(at, note_duty(s, now));
    at = smaller(at, sweep(s, now));
    now = env_now_ns(s->fleet->env);
    return at == UINT64_MAX ? UNTIL_WOKEN : at > now ? at - now : 0;
}

static void
on_delay(struct timer *t)
{
    lazy_wake(&container_of(t, struct sleepers, delay)->thread);
}

struct sleepers *
sleepers_new(struct fleet *f)
{
    struct sleepers *s = mem_zalloc(sizeof *s);

    s->fleet = f;
    s->own = service_node(f->options.own);
    s->watch = node_options_of(s->own)->watch;
    mutex_init(&s->lock);
    lazy_init(&s->thread);
    timer_init(&s->delay, on_delay);
    return s;
}

void
sleepers_start(struct sleepers *s)
{
    struct object_store *store = s->fleet->options.node.store;
    bool has_suspects;

    if (store == NULL)
        return;
    s->store = object_view(store, object_folder(store));
    object_cancel_alone(s->store);
    s->retry_ns = UINT64_MAX;
    s->duty_ns = env_now_ns(s->fleet->env) + duty_period(s);
    s->round_ns = env_now_ns(s->fleet->env) + period(s, SCRUB_DELAY_NS);
    s->next_sweep_ns = env_now_ns(s->fleet->env) + period(s, FIRST_SWEEP_NS);
    lazy_start(&s->thread, "t4-scrub", turn, s);
    mutex_lock(&s->lock);
    has_suspects = s->n > 0;
    mutex_unlock(&s->lock);
    timer_set(&s->delay,
              has_suspects ? MILLISECOND : smaller(duty_period(s), FIRST_SWEEP_NS));
}

void
sleepers_stop(struct sleepers *s)
{
    mutex_lock(&s->lock);
    s->is_stopping = true;
    if (s->store != NULL)
        object_cancel(s->store);
    if (s->of_round.store != NULL)
        object_cancel(s->of_round.store);
    if (s->of_suspect.store != NULL)
        object_cancel(s->of_suspect.store);
    if (s->of_caller.store != NULL)
        object_cancel(s->of_caller.store);
    mutex_unlock(&s->lock);
    lazy_stop(&s->thread);
    leave(s, &s->of_round);
    leave(s, &s->of_suspect);
    object_close(s->store);
    s->store = NULL;
}

void
sleepers_free(struct sleepers *s)
{
    timer_destroy(&s->delay);
    lazy_destroy(&s->thread);
    mutex_destroy(&s->lock);
    buffer_free(&s->queue);
    buffer_free(&s->failed);
    buffer_free(&s->woken);
    mem_free(s->cached);
    mem_free(s->suspect);
    mem_free(s);
}
