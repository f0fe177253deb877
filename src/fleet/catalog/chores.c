/*
 * chores.c - what a fleet does by itself.  Each chore runs on a worker, one round at a time.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "fleet/catalog/catalog_int.h"
#include "log/objectlog/ages.h"

#define ALIVE_NS (3 * SECOND)      /* a long creation rewrites its record this often */
#define ABANDONED_NS (10 * SECOND) /* and the leader takes over one that does not */
#define SIZE_PART 8u               /* a smaller change of size is not worth a write, */
#define QUOTA_PART 100u            /* unless it is this much of the quota */

#define AGES_OF_RECORDS AGES_PREFIX "records"

/* Returns the names that pass the test, each in TENANT_NAME_BYTES.  It runs under the lock. */
static struct buffer
names_that(struct catalog *c, listed_test *test, void *arg)
{
    struct buffer names = {0};

    mutex_lock(&c->lock);
    for (size_t i = 0; i < c->n_listed; i++)
        if (test(c, c->listed[i], arg))
            buffer_append(&names, c->listed[i]->name, TENANT_NAME_BYTES);
    mutex_unlock(&c->lock);
    return names;
}

void
chores_for_each(struct catalog *c, const char *what, listed_test *test, void *arg,
                t4_status (*step)(struct work *w, const char *name))
{
    struct buffer names = names_that(c, test, arg);

    for (size_t at = 0; at < names.len && !c->is_stopping; at += TENANT_NAME_BYTES) {
        const char *name = (const char *)names.data + at;
        struct work w = {.catalog = c};
        t4_status status = step(&w, name);

        if (status != T4_OK && status != T4_E_NOTFOUND && !w.has_lost_race &&
            !c->is_stopping)
            LOG_WARN(what, "name", name, "reason", w.error.message, NULL);
    }
    buffer_free(&names);
}

static bool
leads(const struct catalog *c)
{
    return node_leads(service_node(c->service));
}

/* --- creations ---------------------------------------------------------------------- */

static bool
is_in_progress(const struct catalog *c, const struct listed *l)
{
    for (const struct creation *k = c->creations; k != NULL; k = k->next)
        if (strcmp(k->name, l->name) == 0)
            return true;
    return false;
}

static bool
is_interrupted(struct catalog *c, struct listed *l, void *)
{
    return !l->is_ready && !is_in_progress(c, l) &&
           (l->creator == c->member_id ||
            (leads(c) && env_now_ns(c->env) - l->seen_ns > ABANDONED_NS));
}

static bool
lacks_unit(struct catalog *c, struct listed *l, void *)
{
    bool is_due =
        l->is_ready && l->lacks_unit && leads(c) && env_now_ns(c->env) >= l->unit_due_ns;

    if (is_due)
        l->unit_due_ns = env_now_ns(c->env) + MINUTE;
    return is_due;
}

/* For the records of 0.4.0, before a restart with another flag can change their meaning. */
static t4_status
add_unit(struct work *w, const char *name)
{
    struct record r = {0}, next = {0};
    t4_status status = keys_get_named(w, name, "", &r);

    if (status == T4_OK && record_lacks_unit(r.json)) {
        record_copy(&next, &r);
        record_set_unit(next.json, r.tenant.compaction_mode);
        status = keys_replace(w, &r, &next, 0);
    }
    record_free(&next);
    record_free(&r);
    return status;
}

static void
finish_creations(struct catalog *c)
{
    if (c->is_standby || !service_is_ready(c->service))
        return;
    chores_for_each(c, "cannot record the unit of a database's retention", lacks_unit,
                    NULL, add_unit);
    chores_for_each(c, "cannot finish creating a database", is_interrupted, NULL,
                    create_resume);
    arrivals_settle(c);
}

static bool
needs_sign_of_life(struct catalog *c, struct listed *l, void *)
{
    return !l->is_ready && l->creator == c->member_id && is_in_progress(c, l) &&
           env_now_ns(c->env) - l->seen_ns > ALIVE_NS;
}

/* The bytes stay the same, so the creation's own transaction still succeeds. */
static t4_status
rewrite(struct work *w, const char *name)
{
    struct record r = {0}, same = {0};
    t4_status status = keys_get(w->catalog, LIVE_PREFIX, name, &r, &w->error);

    if (status == T4_OK && r.state == RECORD_CREATING) {
        record_copy(&same, &r);
        status = keys_replace(w, &r, &same, 0);
    }
    record_free(&r);
    record_free(&same);
    return status;
}

static void
show_life(struct catalog *c)
{
    chores_for_each(c, "cannot report the progress of a creation", needs_sign_of_life,
                    NULL, rewrite);
}

/* --- dropped and detached databases ------------------------------------------------- */

struct due {
    struct record record;
    uint64_t retention_ms; /* unless it is 0, ... */
    size_t age;            /* ... this one of the ages must have reached it */
};

struct expiry {
    struct catalog *catalog;
    struct due *due;  /* by the wall clock */
    struct age *ages; /* of all records that have a retention */
    size_t n, n_ages;
};

/* Older releases did not record the retention. */
static uint64_t
retention_of(const struct catalog *c, const struct record *r)
{
    if (r->state != RECORD_DROPPED)
        return r->state == RECORD_DETACHED ? DETACHED_KEEP_MS : DELETED_KEEP_MS;
    if (member_bool(r->json, "deleting"))
        return 0;
    return json_object_get(r->json, "retention_ms") != NULL
               ? (uint64_t)member_int(r->json, "retention_ms")
               : c->set->fleet.drop_retention_ns / MILLISECOND;
}

static bool
note_due(void *expiry, struct t4_slice, struct record *r, const struct error *why)
{
    struct expiry *e = expiry;
    struct due due = {*r, .age = e->n_ages};
    uint64_t after_ms;

    if (why != NULL || json_object_get(r->json, "problem") != NULL)
        return true;
    after_ms = (uint64_t)member_int(r->json, "delete_after");
    due.retention_ms = retention_of(e->catalog, r);
    if (due.retention_ms > 0) { /* a second drop of a database gets another id */
        e->ages = mem_realloc(e->ages, (e->n_ages + 1) * sizeof *e->ages);
        e->ages[e->n_ages++] = (struct age){.id = r->tenant.id + after_ms};
    }
    if (after_ms > env_wall_ms(e->catalog->env))
        return true;
    e->due = mem_realloc(e->due, (e->n + 1) * sizeof *e->due);
    e->due[e->n++] = due;
    *r = (struct record){0};
    return true;
}

void
chores_measure(struct catalog *c, const char *key, struct age *things, size_t n)
{
    const struct node_options *o = node_options_of(service_node(c->service));
    struct objectlog *log = objectlog_new(&(struct objectlog_options){
        .env = o->env, .store = o->store, .timeout_ns = o->lead.timeout_ns});
    struct error error = {0};

    if (ages_measure(log, key, things, n, &error) != T4_OK && !c->is_stopping)
        LOG_WARN("cannot record the ages of dropped databases; they may stay longer",
                 "reason", error.message, NULL);
    objectlog_close(log);
}

/* Deals with what is due and has reached its age.  It frees the lists. */
static void
expire(struct expiry *e, const char *ages_key, bool is_complete)
{
    struct catalog *c = e->catalog;

    if (is_complete && e->n_ages > 0)
        chores_measure(c, ages_key, e->ages, e->n_ages);
    for (struct due *d = e->due; d < e->due + e->n; d++) {
        bool is_old = d->retention_ms == 0 || e->ages[d->age].ms >= d->retention_ms;
        struct record *r = &d->record;
        struct work w = {.catalog = c};

        if (is_old && r->state == RECORD_DROPPED)
            purge_begin(c, r);
        else if (is_old && !c->is_stopping && keys_replace(&w, r, NULL, 0) != T4_OK &&
                 !w.has_lost_race)
            LOG_WARN("cannot remove an expired record yet", "name", r->name, "reason",
                     w.error.message, NULL);
        record_free(r);
    }
    mem_free(e->due);
    mem_free(e->ages);
}

static bool
find_due(struct expiry *e, const char *prefix)
{
    return keys_scan(e->catalog, prefix, slice_str(""), note_due, e, NULL,
                     &(struct error){0}) == T4_OK;
}

static void
purge(struct catalog *c)
{
    struct expiry dropped = {.catalog = c}, gone = {.catalog = c};

    if (c->is_standby || (leads(c) && c->set->standby.source != NULL))
        copies_prune(c);
    if (!leads(c))
        return;
    expire(&dropped, AGES_OF_DROPS, find_due(&dropped, DROPPED_PREFIX));
    if (env_now_ns(c->env) < c->forget_ns)
        return;
    c->forget_ns = env_now_ns(c->env) + HOUR;
    /* These stand for no data, but they keep a name's revisions from going back (I10). */
    expire(&gone, AGES_OF_RECORDS,
           find_due(&gone, DETACHED_PREFIX) && find_due(&gone, DELETED_PREFIX));
}

/* --- sleepers ----------------------------------------------------------------------- */

struct period {
    uint64_t from_ms, to_ms, length_ms;
};

/* Its id gives each database a time of day, which spreads the looks and survives restarts. */
static bool
has_its_turn(struct catalog *, struct listed *l, void *period)
{
    const struct period *p = period;
    uint64_t shift = l->id % p->length_ms;

    return l->is_ready &&
           (p->from_ms + shift) / p->length_ms != (p->to_ms + shift) / p->length_ms;
}

static void
note_asleep(void *is_asleep, const struct fleet_view *view)
{
    *(bool *)is_asleep = view->state == FLEET_ASLEEP;
}

static bool
needs_waking(const struct catalog *c, const struct lock_object *lock,
             const struct registry *branches)
{
    for (size_t i = 0; i < branches->n; i++)
        if (branches->line[i].state == BRANCH_READY && branches->line[i].until_ms != 0 &&
            branches->line[i].until_ms <= env_wall_ms(c->env))
            return lock->move == MOVE_NONE;
    return !lock->released && lock->move == MOVE_NONE;
}

/* Two requests: the lock, and the registry of branches. */
static t4_status
look_at(struct work *w, const char *name)
{
    struct catalog *c = w->catalog;
    const struct registry *branches;
    struct record r = {0};
    struct place p = {0};
    t4_status status = T4_OK;
    bool is_asleep;

    fleet_look(c->fleet, name, note_asleep, &is_asleep);
    if (is_asleep && (status = keys_get(c, LIVE_PREFIX, name, &r, &w->error)) == T4_OK &&
        (status = place_open(c, &r, &p, &w->error)) == T4_OK) {
        struct objectlog_options o = place_log_options(&p, p.store);
        struct objectlog *log = objectlog_new(&o);

        status = objectlog_look_at_lock(log, &w->error);
        if (status == T4_OK)
            status = objectlog_read_registry(log, &branches, &w->error);
        if (status == T4_OK && needs_waking(c, objectlog_lock(log), branches))
            fleet_wake(c->fleet, name);
        objectlog_close(log);
    }
    place_close(&p);
    record_free(&r);
    return status;
}

static void
look_at_sleepers(struct catalog *c)
{
    struct period p = {c->looked_ms, env_wall_ms(c->env),
                       c->options.look_ns / MILLISECOND};

    c->looked_ms = p.to_ms;
    if (p.from_ms != 0 && p.from_ms < p.to_ms && leads(c))
        chores_for_each(c, "cannot check a sleeping database", has_its_turn, &p, look_at);
}

static bool
never_sleeps(struct catalog *, struct listed *l, void *)
{
    return l->never_sleeps;
}

t4_status
chores_wake(struct work *w, const char *name)
{
    bool is_asleep;

    fleet_look(w->catalog->fleet, name, note_asleep, &is_asleep);
    if (is_asleep)
        fleet_wake(w->catalog->fleet, name);
    return T4_OK;
}

static void
keep_awake(struct catalog *c)
{
    chores_for_each(c, "cannot wake a database", never_sleeps, NULL, chores_wake);
}

static bool
has_new_size(struct catalog *c, struct listed *l, void *)
{
    bool has = l->has_new_size;

    l->has_new_size = false;
    return has && leads(c);
}

static t4_status
save_size(struct work *w, const char *name)
{
    struct catalog *c = w->catalog;
    struct record r = {0}, next = {0};
    struct listed *l;
    int64_t size, saved;
    t4_status status = keys_get(c, LIVE_PREFIX, name, &r, &w->error);

    saved = member_int(r.json, "size_bytes");
    mutex_lock(&c->lock);
    l = follow_find(c, name);
    size = l != NULL && l->id == r.tenant.id ? (int64_t)l->size_bytes : saved;
    mutex_unlock(&c->lock);
    if (status == T4_OK && r.state == RECORD_READY &&
        (llabs(size - saved) > saved / SIZE_PART ||
         (r.tenant.quota_bytes > 0 &&
          llabs(size - saved) > r.tenant.quota_bytes / QUOTA_PART))) {
        record_copy(&next, &r);
        member_set_int(next.json, "size_bytes", size);
        status = keys_replace(w, &r, &next, 0);
    }
    mutex_lock(&c->lock);
    if (w->has_lost_race && (l = follow_find(c, name)) != NULL)
        l->has_new_size = true;
    mutex_unlock(&c->lock);
    record_free(&r);
    record_free(&next);
    return status;
}

static void
update_records(struct catalog *c)
{
    home_watch(c);
    backup_watch(c);
    chores_for_each(c, "cannot record the size of a database", has_new_size, NULL,
                    save_size);
    if (c->is_standby)
        return;
    alarms_save(c);
    losses_save(c);
}

static void
watch_tenants(struct catalog *c)
{
    if (c->is_standby)
        return;
    alarms_watch(c);
    losses_search(c);
    losses_follow_reseed(c);
}

/* --- the disk ----------------------------------------------------------------------- */

static enum tenant_fate
fate_of(void *catalog, const char *database, uint64_t id)
{
    struct catalog *c = catalog;
    const struct listed *l;
    bool is_listed;

    mutex_lock(&c->lock);
    l = follow_find(c, database);
    is_listed = l != NULL && l->id == id;
    mutex_unlock(&c->lock);
    return is_listed                ? TENANT_LISTED
           : keys_is_deleted(c, id) ? TENANT_DELETED
                                    : TENANT_UNLISTED;
}

static void
note_closing(void *is_closing, const struct fleet_view *view)
{
    *(bool *)is_closing |= view->state == FLEET_CLOSING;
}

static uint64_t pause_of(const struct catalog *c, void (*round)(struct catalog *c));

static void
tidy_disk(struct catalog *c)
{
    uint64_t now = env_now_ns(c->env);
    bool must_prune, is_closing = false;

    mutex_lock(&c->lock);
    must_prune = c->must_prune || (c->prune_ns != 0 && now >= c->prune_ns);
    c->must_prune = false;
    mutex_unlock(&c->lock);
    if (must_prune) {
        fleet_list(c->fleet, note_closing, &is_closing);
        /* What it has kept may be deleted by the next purge. */
        c->prune_ns = fleet_prune(c->fleet, fate_of, c) ? 0 : now + pause_of(c, purge);
    }
    mutex_lock(&c->lock);
    c->must_prune |= is_closing; /* its directory may be the next */
    mutex_unlock(&c->lock);
    fleet_make_room(c->fleet);
    upload_expire(c);
}

/* --- the schedule ------------------------------------------------------------------- */

static void (*const rounds[N_CHORES])(struct catalog *c) = {
    purge,          look_at_sleepers, finish_creations, show_life,    keep_awake,
    update_records, watch_tenants,    tidy_disk,        awake_publish};

static uint64_t
pause_of(const struct catalog *c, void (*round)(struct catalog *c))
{
    uint64_t ns = round == purge              ? c->set->fleet.drop_retention_ns / 4
                  : round == look_at_sleepers ? c->options.look_ns / 4
                                              : 0;

    return ns < SECOND / 2 ? SECOND / 2 : ns < MINUTE ? ns : MINUTE;
}

static void
run(struct job *job)
{
    struct chore *chore = container_of(job, struct chore, job);
    struct catalog *c = chore->catalog;
    void (*round)(struct catalog *) = rounds[chore - c->chores];

    round(c);
    mutex_lock(&c->lock);
    chore->is_running = false;
    chore->due_ns = env_now_ns(c->env) + pause_of(c, round);
    mutex_unlock(&c->lock);
}

void
chores_tick(struct catalog *c)
{
    uint64_t now = env_now_ns(c->env);

    ASSERT(mutex_is_held(&c->lock));
    for (struct chore *chore = c->chores; chore < c->chores + N_CHORES; chore++) {
        if (chore->is_running || now < chore->due_ns)
            continue;
        chore->is_running = true;
        chore->catalog = c;
        chore->job.run = run;
        workers_submit(c->chore_workers, &chore->job);
    }
}
