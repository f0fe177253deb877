/*
 * drop.c - drops a database, brings it back, and finally deletes its data.
 *
 * A drop records the counters of all locks.  The data is deleted only if they are unchanged,
 * so a restored catalog cannot delete a database that was used again.
 *
 * The record decides between a deletion and an undrop: a deletion sets `deleting` before it
 * writes to the store.  It then marks the lock, which a restored catalog sees too.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "data/history/history.h"
#include "fleet/catalog/catalog_int.h"
#include "fleet/catalog/stored.h"
#include "log/objectlog/survey.h"
#include "plugin/object/guest.h"

#define MARK "a dropped database" /* tells our mark from that of t4 branch unfork */

struct search {
    const char *id;
    struct record *newest;
    size_t n;
};

static int64_t
dropped_at(const struct record *r)
{
    return member_int(r->json, "delete_after") - member_int(r->json, "retention_ms");
}

/* The clock decides only between records that a restore has written together. */
static bool
is_later_drop(const struct record *a, const struct record *b)
{
    return a->key_created != b->key_created ? a->key_created > b->key_created
                                            : dropped_at(a) >= dropped_at(b);
}

static bool
choose(void *search, struct t4_slice, struct record *r, const struct error *why)
{
    struct search *s = search;

    if (why != NULL ||
        (s->id[0] != '\0' && strcmp(s->id, member_text(r->json, "id")) != 0))
        return true;
    if (s->n++ == 0 || is_later_drop(r, s->newest)) {
        record_copy(s->newest, r);
        buffer_append_slice(&s->newest->stored, buffer_slice(&r->stored));
    }
    return true;
}

/* Finds the one that the request names by its id, or else the last to be dropped. */
static t4_status
find_dropped(struct work *w, struct record *out)
{
    const char *name = w->in.named->name;
    struct search s = {w->in.named->id, out, 0};
    char prefix[CATALOG_KEY_BYTES];
    t4_status status = record_check_name(name, &w->error);

    record_free(out);
    snprintf(prefix, sizeof prefix, DROPPED_PREFIX "%s.", name);
    if (status == T4_OK)
        status =
            keys_scan(w->catalog, prefix, slice_str(""), choose, &s, NULL, &w->error);
    if (s.n > 1)
        member_set(
            w->out, "warning",
            json_sprintf("%zu dropped databases had the name %s, and this is the last "
                         "to be dropped; t4 database list --dropped --json shows "
                         "the ids of the others, for --id",
                         s.n, name));
    return status == T4_OK && out->json == NULL ? T4_E_NOTFOUND : status;
}

/*
 * A restored catalog may have the record of a database that has moved on.  Call this after
 * reading the locks: a fleet that attaches it later changes them.
 */
static t4_status
check_owner(struct work *w, struct family *f, bool force)
{
    struct error why = {0};
    t4_status status = place_check_claim(&f->place, &why);
    bool is_unclaimed = status == T4_E_NOTFOUND || status == T4_E_CORRUPT;

    if (status == T4_OK || (is_unclaimed && force))
        return T4_OK;
    w->error = why;
    if (is_unclaimed) {
        error_set(&w->error, T4_E_PRECONDITION,
                  "the object store does not show that the database is in this fleet");
        return error_hint(&w->error, "t4 database detach keeps its data; add --force to "
                                     "drop it anyway");
    }
    if (status == T4_E_PRECONDITION)
        error_hint(&w->error, "drop it there, and run t4 database detach here");
    return status;
}

/* A backup or a switchover must not wait for such a database until it is deleted. */
static bool
has_lost_data(const struct record *r, const struct family *f)
{
    bool has = json_object_get(r->json, "lost") != NULL;

    for (size_t i = 0; i < f->n && !has; i++) {
        t4_status status = objectlog_refresh_manifest(f->at[i].log, &(struct error){0});
        struct chain_end end = {0};

        if (status == T4_OK)
            survey_end(f->at[i].log, UINT64_MAX, &end, &(struct error){0});
        has = status == T4_E_CORRUPT || end.n_damaged > 0;
    }
    return has;
}

t4_status
drop_record(struct work *w, const struct record *old, struct record *heir,
            int64_t unchanged_since)
{
    struct catalog *c = w->catalog;
    struct record next = {0};
    struct family family = {0};
    bool force = heir != NULL || w->in.named->force, is_forced = false;
    t4_status status;

    status = family_retire(c, old, &family, &w->error);
    if (status == T4_E_PRECONDITION || status == T4_E_CORRUPT) {
        is_forced = force;
        error_hint(&w->error, "add --force to drop it anyway");
    }
    if (status != T4_OK && family.place.store == NULL)
        error_hint(&w->error,
                   "t4 database detach --force removes its record, but not its data");
    if (status == T4_OK || is_forced)
        status = family.place.store != NULL ? check_owner(w, &family, force) : T4_OK;
    else if (status == T4_E_PRECONDITION && family.place.store != NULL)
        check_owner(w, &family, force); /* its reason is the better one */
    if (status == T4_OK && !is_forced)
        status = family_shut_out(w, &family);
    if (status == T4_OK) {
        int64_t retention_ms = (int64_t)(c->set->fleet.drop_retention_ns / MILLISECOND);

        is_forced |= force && has_lost_data(old, &family);
        record_copy(&next, old);
        member_set_text(next.json, "state", "dropped");
        member_set_text(next.json, "locks", family.digest);
        member_set_text(next.json, "ends", family.ends);
        member_set(next.json, "forced", is_forced ? json_true() : NULL);
        member_set(next.json, "retention_ms", json_integer(retention_ms));
        member_set_int(next.json, "delete_after",
                       (int64_t)env_wall_ms(c->env) + retention_ms);
        status = keys_succeed(w, old, &next, heir, unchanged_since);
    }
    family_close(&family);
    if (status == T4_OK) {
        LOG_INFO("dropped a database", "name", old->name, NULL);
        show_answer(w, heir != NULL ? heir : &next, false);
    }
    record_free(&next);
    return status;
}

/* Its data was lost after the drop.  The new digests let the deletion take what is left. */
static t4_status
force_later(struct work *w, const struct record *old, const struct family *f,
            struct record *next)
{
    record_copy(next, old);
    member_set(next->json, "forced", json_true());
    if (f->n > 0) { /* otherwise not even its folder exists */
        member_set_text(next->json, "locks", f->digest);
        member_set_text(next->json, "ends", f->ends);
        member_set(next->json, "problem", NULL);
    }
    return keys_replace(w, old, next, 0);
}

t4_status
drop_force_if_empty(struct work *w, const struct record *r)
{
    struct record next = {0};
    struct family f = {0};
    t4_status status = family_open(w->catalog, r, false, &f, &w->error);
    bool is_empty = status != T4_OK && f.n == 0 && object_lacks_folder(&w->error);

    if (status == T4_E_CORRUPT && f.n > 0) {
        status = f.n == 1 ? place_check_complete(&f.place, &w->error) : T4_OK;
        is_empty = status == T4_E_NOTFOUND;
    }
    if (is_empty && (status = force_later(w, r, &f, &next)) == T4_OK)
        LOG_WARN("the re-seeded store has no data of a dropped database; backups and "
                 "standbys now leave it out",
                 "name", r->name, NULL);
    family_close(&f);
    record_free(&next);
    return status;
}

/* Older damage stops a backup too.  Only a repeated drop takes the time to look for it. */
static bool
has_lost_history(const struct family *f)
{
    bool has = false;

    for (size_t i = 0; i < f->n && !has; i++)
        has = history_is_damaged(f->at[i].log);
    return has;
}

/* With --force, it has the effect that it would have had the first time. */
static t4_status
repeat_drop(struct work *w, const struct record *old)
{
    struct record next = {0};
    struct family f = {0};
    t4_status status = T4_OK;

    if (w->in.named->force && stored_is_at_both_sites(old)) {
        bool is_lost;

        status = family_open(w->catalog, old, false, &f, &w->error);
        is_lost = status == T4_OK ? has_lost_data(old, &f) || has_lost_history(&f)
                  : f.n > 0       ? status == T4_E_CORRUPT
                                  : object_lacks_folder(&w->error);
        if (is_lost)
            status = f.n > 0 ? check_owner(w, &f, true) : T4_OK;
        if (is_lost && status == T4_OK)
            status = force_later(w, old, &f, &next);
    }
    family_close(&f);
    if (status == T4_OK)
        show_answer(w, next.json != NULL ? &next : old, true);
    record_free(&next);
    return status;
}

t4_status
drop_database(struct work *w)
{
    struct record old = {0};
    t4_status status = keys_get_named(w, w->in.named->name, w->in.named->id, &old);

    if (status == T4_OK)
        status = drop_record(w, &old, NULL, 0);
    else if (status == T4_E_NOTFOUND && (status = find_dropped(w, &old)) == T4_OK)
        status = repeat_drop(w, &old);
    record_free(&old);
    return status;
}

static bool
is_marked(const struct family *f)
{
    const struct lock_object *lock = objectlog_lock(f->at[0].log);

    return lock->move == MOVE_REMOVED && strcmp(lock->moved, MARK) == 0;
}

/* --- undrop ------------------------------------------------------------------------- */

/*
 * An undrop may change the lock just before a deletion changes the record.  That deletion can
 * never mark the lock, so it has deleted nothing, and the undrop need not fail as well.
 */
static t4_status
check_not_deleting(struct work *w, const struct record *r)
{
    uint64_t counter = (uint64_t)member_int(r->json, "counter");
    struct family f = {0};
    bool has_lost = false;

    if (!member_bool(r->json, "deleting"))
        return T4_OK;
    if (counter > 0 &&
        family_open(w->catalog, r, false, &f, &(struct error){0}) == T4_OK) {
        const struct lock_object *lock = objectlog_lock(f.at[0].log);

        has_lost = lock->counter > counter && lock->released && !is_marked(&f);
    }
    family_close(&f);
    return has_lost ? T4_OK
                    : error_set(&w->error, T4_E_NOTFOUND,
                                "the data of %s is being deleted", r->name);
}

static t4_status
revive(struct work *w, const struct record *old, struct record *next)
{
    struct catalog *c = w->catalog;
    struct family family = {0};
    struct record other = {0};
    int64_t revision = 0, unused;
    t4_status status = keys_get(c, LIVE_PREFIX, next->name, &other, &w->error);

    record_free(&other);
    if (check_not_deleting(w, old) != T4_OK)
        return w->error.status;
    if (status == T4_OK) {
        error_set(&w->error, T4_E_EXISTS, "the name %s is in use again", next->name);
        return error_hint(&w->error, "choose another one with --as");
    }
    if (status == T4_E_NOTFOUND)
        status = attach_check_unique(w, next, &revision);
    if (status == T4_OK)
        status = reach_check(w, next, &unused);
    if (status == T4_OK)
        status = family_open(c, next, false, &family, &w->error);
    if (status == T4_E_CORRUPT && family.n > 0) /* it comes back as it was */
        status = T4_OK;
    if (status == T4_OK && is_marked(&family))
        status = error_set(&w->error, T4_E_NOTFOUND, "the data of %s has been deleted",
                           old->name);
    if (status == T4_OK)
        status = place_claim(&family.place, false, &w->error);
    if (status == T4_OK) {
        status = family_touch(&family, &w->error);
        w->has_lost_race = status == T4_E_PRECONDITION;
    }
    if (status == T4_OK)
        status = revisions_pass_heirs(w, old, &family);
    if (status == T4_OK)
        status = keys_replace(w, old, next, revision);
    if (status == T4_OK)
        family_wake_unfinished(&family);
    family_close(&family);
    return status;
}

/* The database of a repeated request is live already. */
static t4_status
repeat_undo(struct work *w, const char *name)
{
    struct record r = {0};
    t4_status status = keys_get_named(w, name, w->in.named->id, &r);

    if (status == T4_OK && w->in.named->id[0] == '\0' &&
        !member_bool(r.json, "undropped"))
        status = T4_E_NOTFOUND; /* it has only the same name */
    if (status == T4_OK) {
        show_answer(w, &r, true);
    } else if (status == T4_E_NOTFOUND) {
        error_set(&w->error, status, "%s is not a dropped database, or has been deleted",
                  w->in.named->name);
        error_hint(&w->error, "t4 database list --dropped shows them");
    }
    record_free(&r);
    return status;
}

t4_status
drop_undo(struct work *w)
{
    static const char *const of_drop[] = {"delete_after", "retention_ms", "locks",
                                          "forced",       "problem",      "deleting",
                                          "counter",      "ends"};
    const char *name =
        w->in.named->new_name[0] != '\0' ? w->in.named->new_name : w->in.named->name;
    struct record old = {0}, next = {0};
    t4_status status = find_dropped(w, &old);

    if (status == T4_E_NOTFOUND)
        return repeat_undo(w, name);
    if (status == T4_OK) {
        char *url = place_url(w->catalog, &old);

        record_copy(&next, &old);
        for (size_t i = 0; i < sizeof of_drop / sizeof *of_drop; i++)
            member_set(next.json, of_drop[i], NULL);
        member_set_text(next.json, "state", "ready");
        member_set(next.json, "undropped", json_true());
        member_set(next.json, "arrived", json_true());
        member_set_text(next.json, "name", name);
        /* Its prefix keeps the old name. */
        if (strcmp(name, old.name) != 0 && !place_is_chosen(&old))
            place_set_url(w->catalog, &next, url);
        mem_free(url);
        status = record_check(&next, w->catalog->set, &w->error);
    }
    if (status == T4_OK)
        status = revive(w, &old, &next);
    if (status == T4_OK) {
        LOG_INFO("brought a dropped database back", "name", name, NULL);
        fleet_find_branches(w->catalog->fleet, name);
        fleet_wake(w->catalog->fleet, name);
        show_answer(w, &next, false);
    }
    record_free(&old);
    record_free(&next);
    return status;
}

/* --- deletion ----------------------------------------------------------------------- */

/* As t4 branch unfork does.  A holder is fenced first. */
static t4_status
mark(struct objectlog *log, struct error *error)
{
    struct lock_object next = *objectlog_lock(log);
    uint64_t term = 0;

    if (next.counter == 0 || strcmp(next.moved, MARK) == 0)
        return T4_OK; /* it has no readable lock, or is marked */
    if (!next.released && next.move == MOVE_NONE) {
        t4_status status = next.n_members > 0
                               ? objectlog_take_from_members(log, &term, error)
                               : objectlog_take_over(log, &term, error);

        if (status != T4_OK)
            return status;
        next = *objectlog_lock(log);
    }
    if (next.data_format < DATA_FORMAT_BRANCHES)
        next.data_format = DATA_FORMAT_BRANCHES;
    next.move = MOVE_REMOVED;
    snprintf(next.moved, sizeof next.moved, MARK);
    return objectlog_write_lock(log, &next, error);
}

static t4_status
keep(struct work *w, const struct record *r)
{
    static const char why[] = "its data was kept, because a lock has changed since the "
                              "drop; undrop it, and drop it again to delete it";
    struct record next = {0};
    t4_status status;

    record_copy(&next, r);
    member_set_text(next.json, "problem", why);
    member_set(next.json, "deleting", NULL);
    member_set(next.json, "counter", NULL);
    status = keys_replace(w, r, &next, 0);
    if (status == T4_OK)
        LOG_WARN("keeping the data of a dropped database", "name", r->name, "reason", why,
                 NULL);
    record_free(&next);
    return status;
}

/* A change of sites rewrites all locks. */
static bool
has_only_changed_sites(const struct record *r, const struct family *f)
{
    const struct lock_object *lock = objectlog_lock(f->at[0].log);

    return lock->writer == BY_ROLES && strcmp(f->ends, member_text(r->json, "ends")) == 0;
}

/*
 * OK: nobody has used it since the drop.  PRECONDITION: somebody may have.  A deletion that
 * has begun is given up only if the lock has changed: then a slow server cannot mark it later.
 */
static t4_status
check_unused(struct work *w, const struct record *r, struct family *f)
{
    const struct lock_object *lock = objectlog_lock(f->at[0].log);
    t4_status status;

    if (is_marked(f))
        return T4_OK;
    if (lock->move ==
        MOVE_STANDBY) /* the other site had begun, so no switch has opened it */
        return member_bool(r->json, "deleting") ? T4_OK : T4_E_PRECONDITION;
    if (member_bool(r->json, "deleting"))
        return lock->counter == (uint64_t)member_int(r->json, "counter") ||
                       (!lock->released && lock->writer == BY_CATALOG)
                   ? T4_OK
                   : T4_E_PRECONDITION;
    if ((strcmp(f->digest, member_text(r->json, "locks")) != 0 &&
         !has_only_changed_sites(r, f)) ||
        (!member_bool(r->json, "forced") && family_check_idle(f, &w->error) != T4_OK))
        return T4_E_PRECONDITION;
    /* A forced attach cannot touch a lock that is not released. */
    status = place_check_claim(&f->place, &w->error);
    if (status == T4_E_NOTFOUND && lock->counter > 0 && !lock->released)
        return place_claim(&f->place, false, &w->error); /* a 404 proves nothing (I8) */
    return status == T4_E_NOTFOUND || status == T4_E_CORRUPT ? T4_OK : status;
}

/* Each server needs this record to remove a directory that was not closed cleanly. */
static t4_status
bury(struct work *w, const struct record *r, const struct family *f)
{
    static const char *const for_standby[] = {"url", "path", "seal_key", "lineage"};
    struct record last = {0};
    int64_t revision = 0;
    /* An earlier attempt may have erased the registry, and then `f` lacks the branches. */
    t4_status status =
        stored_note_revision(w->catalog->set, r, f->place.store, &revision, &w->error);

    if (status != T4_OK)
        return status;
    last.json = json_object();
    member_set_int(last.json, "version", RECORD_VERSION);
    member_set_text(last.json, "name", r->name);
    member_set_id(last.json, "id", r->tenant.id);
    member_set_text(last.json, "state", "deleted");
    for (size_t i = 0; i < sizeof for_standby / sizeof *for_standby; i++)
        member_set_text(last.json, for_standby[i], member_text(r->json, for_standby[i]));
    for (size_t i = 0; i < f->n; i++) /* for the next database of that name (I10) */
        if (objectlog_lock(f->at[i].log)->released_revision > revision)
            revision = objectlog_lock(f->at[i].log)->released_revision;
    member_set_id(last.json, "first_revision", (uint64_t)revision);
    member_set_int(last.json, "delete_after",
                   (int64_t)env_wall_ms(w->catalog->env) + DELETED_KEEP_MS);
    status = keys_replace(w, r, &last, 0);
    record_free(&last);
    return status;
}

t4_status
drop_purge(struct work *w, const struct record *r)
{
    struct record doomed = {0};
    struct family f = {0};
    t4_status status = family_open(w->catalog, r, false, &f, &w->error);

    if (status == T4_E_CORRUPT && f.n > 0) /* the digest covers what is missing */
        status = T4_OK;
    if (status == T4_OK && (status = check_unused(w, r, &f)) == T4_E_PRECONDITION) {
        family_close(&f);
        return keep(w, r);
    }
    if (status == T4_OK && !member_bool(r->json, "deleting")) {
        w->is_deleting = true;
        record_copy(&doomed, r);
        member_set(doomed.json, "deleting", json_true());
        member_set_int(doomed.json, "counter",
                       (int64_t)objectlog_lock(f.at[0].log)->counter);
        status = keys_replace(w, r, &doomed, 0);
        r = &doomed;
    }
    for (size_t i = 0; status == T4_OK && i < f.n; i++) {
        struct objectlog *log = f.at[i].log;

        if (objectlog_lock(log)->counter > 0 && !objectlog_lock(log)->released &&
            objectlog_lock(log)->move == MOVE_NONE)
            status = objectlog_refresh_manifest(log, &w->error); /* for the fence */
        if (status == T4_OK)
            status = mark(log, &w->error);
    }
    if (status == T4_OK)
        status = place_erase(&f.place, true, &w->error);
    if (status == T4_OK)
        status = bury(w, r, &f);
    if (status == T4_OK)
        LOG_INFO("deleted a dropped database", "name", r->name, "url",
                 object_url(f.place.store), NULL);
    family_close(&f);
    record_free(&doomed);
    return status;
}
