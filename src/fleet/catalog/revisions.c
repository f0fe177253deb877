/*
 * revisions.c - keeps the revisions of a name from going back when its database changes (I10).
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "fleet/catalog/catalog_int.h"
#include "fleet/catalog/stored.h"
#include "format/jump.h"
#include "log/leadership/recovery.h"

struct namesakes {
    struct work *work;
    const char *name;
    uint64_t except_id;
    int64_t since; /* records whose keys are older do not count */
    size_t n;
    int64_t revision, catalog_revision;
    t4_status status;
};

static bool
note_namesake(void *namesakes, struct t4_slice, struct record *r, const struct error *why)
{
    struct namesakes *n = namesakes;
    struct catalog *c = n->work->catalog;
    struct place p = {0};

    if (why != NULL || strcmp(r->name, n->name) != 0 || r->state == RECORD_CREATING ||
        r->tenant.id == n->except_id || r->key_created < n->since)
        return true;
    if (r->state != RECORD_DELETED)
        place_open(c, r, &p, &n->work->error);
    n->n++;
    n->status = stored_note_revision(c->set, r, p.store, &n->revision, &n->work->error);
    place_close(&p);
    return n->status == T4_OK;
}

static t4_status
find_namesakes(struct namesakes *n)
{
    static const char *const prefixes[] = {LIVE_PREFIX, DROPPED_PREFIX, DETACHED_PREFIX,
                                           DELETED_PREFIX};

    for (size_t i = 0; i < sizeof prefixes / sizeof *prefixes && n->status == T4_OK; i++)
        if (keys_scan(n->work->catalog, prefixes[i], slice_str(""), note_namesake, n,
                      &n->catalog_revision, &n->work->error) != T4_OK)
            return n->work->error.status;
    return n->status;
}

/* A catalog that has jumped may have lost names.  After a restore, all databases began with it. */
t4_status
revisions_find_last(struct work *w, const char *name, int64_t *revision)
{
    struct namesakes n = {.work = w, .name = name};
    t4_status status = find_namesakes(&n);

    *revision = n.revision > n.catalog_revision ? n.revision : n.catalog_revision;
    if (n.n == 0 && !jump_lies_between(0, n.catalog_revision))
        *revision = 0;
    return status;
}

/* --- undrop ------------------------------------------------------------------------- */

static bool
is_mid_jump(const struct lock_object *lock)
{
    return !lock->released && lock->writer == BY_UNDROP;
}

static bool
must_jump(const struct lock_object *lock, int64_t last)
{
    return lock->move == MOVE_NONE &&
           (is_mid_jump(lock) ||
            (last > 1 && !jump_lies_between(last, lock->released_revision)));
}

static t4_status
jump(struct work *w, struct objectlog *log, int64_t above)
{
    const struct lock_object *lock = objectlog_lock(log);
    struct recovery end = {0};
    uint64_t term = 0;
    t4_status status;

    if (!lock->released && !is_mid_jump(lock))
        return error_set(
            &w->error, T4_E_PRECONDITION,
            "it was not closed cleanly, so a disk may have its newest writes");
    if ((status = recovery_find_end(log, &end, &w->error)) != T4_OK)
        return status;
    if (end.last.index < lock->released_index)
        return error_set(&w->error, T4_E_CORRUPT, "the end of its log is missing");
    objectlog_want_format(log, DATA_FORMAT_ORIGINS);
    status =
        stored_reserve_revision((struct jump){JUMP_REUSED_NAME, .above = above,
                                              .now_ms = env_wall_ms(w->catalog->env)},
                                &above, &w->error);
    if (status == T4_OK)
        status = objectlog_take_over(log, &term, &w->error);
    if (status == T4_OK)
        status = recovery_find_end(log, &end, &w->error);
    if (status == T4_OK)
        status = begin_era(
            log,
            &(struct era_start){ERA_UNDROP, .jump = {JUMP_LOST_TAIL, .above = above}},
            &end.last, nullptr, &w->error);
    if (status == T4_OK)
        status = objectlog_release(log, end.last.index, end.last.revision, &w->error);
    w->has_lost_race = status == T4_E_PRECONDITION;
    return status;
}

t4_status
revisions_pass_heirs(struct work *w, const struct record *dropped, const struct family *f)
{
    struct namesakes n = {
        .work = w, .name = f->at[0].name, .except_id = dropped->tenant.id};
    t4_status status;

    if (strcmp(n.name, dropped->name) == 0)
        n.since = dropped->key_created;
    status = find_namesakes(&n);
    for (const struct relative *r = f->at; status == T4_OK && r < f->at + f->n; r++) {
        struct objectlog_options o = place_log_options(&f->place, r->store);
        struct objectlog *log = NULL;
        enum objectlog_found found;

        if (!must_jump(objectlog_lock(r->log), n.revision))
            continue;
        o.writer = BY_UNDROP; /* a deletion must not take it for its own */
        status = objectlog_open(&o, &log, &found, &w->error);
        if (status == T4_OK && found != OBJECTLOG_COMPLETE)
            status = error_set(&w->error, T4_E_CORRUPT, "its data is missing");
        if (status == T4_OK && must_jump(objectlog_lock(log), n.revision))
            status = jump(w, log, n.revision);
        objectlog_close(log);
        if (status != T4_OK) {
            error_wrap(&w->error,
                       "%s cannot continue above the revisions of its successor",
                       r->name);
            error_hint(&w->error, "try again, or give it an unused name with --as");
        }
    }
    return status;
}
