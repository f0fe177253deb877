/*
 * opening.c - removes the marks from a site's locks, after a jump of revisions if it was promoted.
 *
 * SPDX-License-Identifier: Apache-2.0
 */

#include "base/assert.h"
#include "base/hints.h"
#include "base/log.h"
#include "format/jump.h"
#include "log/leadership/recovery.h"
#include "log/objectlog/damage.h"
#include "sites/switchover/pass.h"

#define LATE_SWAPS_MOST 1000

static t4_status
unmark(struct visit *v, struct objectlog *c, struct lock_object *next,
       struct error *error)
{
    t4_status status = hold_check(v->pass->hold, error);

    if (next->move == MOVE_STANDBY)
        lock_sign(next, BY_ROLES, NULL);
    if (next->holder == 0)
        next->holder = v->pass->hold->site.change;
    next->move = MOVE_NONE;
    next->moved[0] = '\0';
    next->released = true;
    return status == T4_OK ? objectlog_write_lock(c, next, error) : status;
}

/*
 * The old primary's garbage collector may swap its manifest after the last comparison.  Ours
 * must stay ahead, or that site's copier would take this store for one that was set back.
 */
static t4_status
outrun_late_swaps(struct visit *v, struct objectlog *c, struct error *error)
{
    t4_status status = objectlog_refresh_manifest(c, error);
    struct manifest_object next = *objectlog_manifest(c);

    if (status == T4_E_CORRUPT) /* one damaged database must not keep the others closed */
        return T4_OK;
    if (status != T4_OK ||
        next.term > objectlog_lock(c)->term) /* it has a leader already */
        return status;
    next.counter += LATE_SWAPS_MOST;
    status = hold_check(v->pass->hold, error);
    return status == T4_OK ? objectlog_write_manifest(c, next.term, &next, error)
                           : status;
}

/* A released lock is written even without a mark, so that a late one fails (sites.pml: NOREWRITE). */
static t4_status
open_as_it_is(struct visit *v, struct error *error)
{
    struct objectlog *c = v->pass->side == SIDE_OWN ? v->own : v->other;
    t4_status status = need_lock(c, error);
    struct lock_object next = *objectlog_lock(c);

    /* A repair makes its lock anew. */
    if (status == T4_E_CORRUPT && (v->branch != NULL || v->is_tenant)) {
        LOG_WARN("a database has lost its lock, and stays closed", "reason",
                 error->message, "hint", RECOVER_HINT, NULL);
        return T4_OK;
    }
    if (status == T4_OK && next.move == MOVE_STANDBY)
        status = outrun_late_swaps(v, c, error);
    return status == T4_OK && (next.move == MOVE_STANDBY ||
                               (next.move == MOVE_NONE && next.released))
               ? unmark(v, c, &next, error)
               : status;
}

/* Leaders send one segment at a time as far as a late copier can reach. */
static t4_status
announce_late_slots(struct objectlog *c, struct error *error)
{
    struct manifest_object next = *objectlog_manifest(c);
    struct chain_floor end;

    objectlog_place(c, &end);
    if (next.barrier < end.next_slot + SITE_SLOTS_AHEAD)
        next.barrier = end.next_slot + SITE_SLOTS_AHEAD;
    return objectlog_write_manifest(c, end.term, &next, error);
}

static t4_status
jump(struct visit *v, struct objectlog *c, struct error *error)
{
    const struct site_object *site = &v->pass->hold->site;
    struct lock_object next = *objectlog_lock(c);
    struct env *env = v->pass->sites->env;
    const struct era_start start = {
        ERA_PROMOTION, .jump = {JUMP_PROMOTION, .above = next.released_revision,
                                .now_ms = env_wall_ms(env), .size = site->jump}};
    struct recovery end = {0};
    t4_status status = recovery_find_end(c, &end, error);

    if (status == T4_OK)
        status = announce_late_slots(c, error);
    if (status == T4_OK)
        status = end.writer == site->change /* an earlier run has jumped */
                     ? era_publish(c, &end.last, error)
                     : begin_era(c, &start, &end.last, nullptr, error);
    if (status == T4_OK)
        status =
            objectlog_remove(c, (struct t4_slice[]){slice_str(SKIPPED_KEY)}, 1, error);
    next.promoted_index = next.released_index = end.last.index;
    next.released_revision = end.last.revision;
    return status == T4_OK ? unmark(v, c, &next, error) : status;
}

static t4_status
open_with_jump(struct visit *v, struct error *error)
{
    t4_status status = need_lock(v->own, error);
    struct lock_object next = *objectlog_lock(v->own);
    struct objectlog *c;

    if (status == T4_OK && next.move != MOVE_NONE)
        status = drop_holds(v, v->own, true, error);
    if (status != T4_OK || next.move != MOVE_STANDBY)
        return status;
    next.term += next.holder == v->pass->hold->site.change ? 1 : PROMOTION_TERMS;
    status = seize(v, v->own, &next, &c, error);
    if (status == T4_OK)
        status = jump(v, c, error);
    objectlog_close(c);
    return status;
}

/* The pass skips a damaged database, and a repair may then replace its lock with the mark. */
static t4_status
open_or_note_damage(struct visit *v, struct error *error)
{
    t4_status status = open_with_jump(v, error), noted;
    bool has_log = false;
    struct error why;

    if (status == T4_E_CORRUPT && objectlog_lock(v->own)->move == MOVE_STANDBY &&
        objectlog_refresh_manifest(v->own, &why) == T4_OK &&
        objectlog_mend_archives(v->own, &why) == T4_OK)
        status = open_with_jump(v, error);
    if ((status != T4_E_CORRUPT && status != T4_E_NOTFOUND) ||
        v->pass->hold->site.role != SITE_OPENING || (v->branch == NULL && !v->is_tenant))
        return status;
    noted = objectlog_list(v->own, "wal/", "", object_note_any, &has_log, &why);
    if (noted == T4_OK && has_log)
        noted = objectlog_create(v->own, SKIPPED_KEY, slice_str(""), &why);
    if (noted == T4_OK || noted == T4_E_EXISTS)
        return status;
    *error = why;
    return noted;
}

t4_status
open_rest(const struct sites *s, const struct site_hold *h, struct error *error)
{
    _Atomic uint64_t n_damaged = 0;

    return pass_run(
        &(struct pass){.sites = s,
                       .hold = h,
                       .side = SIDE_OWN,
                       .visit = h->site.jump > 0 ? open_or_note_damage : open_as_it_is,
                       .n_damaged = &n_damaged,
                       .deadline_ns = UINT64_MAX},
        error);
}

t4_status
open_site(const struct sites *s, enum site_side side, struct site_hold *h,
          struct error *error)
{
    struct sites tolerant = *s;
    const struct pass p = {.sites = &tolerant,
                           .hold = h,
                           .side = side,
                           .visit = open_as_it_is,
                           .deadline_ns = UINT64_MAX};
    uint64_t change = h->site.change;
    t4_status status;

    CHECK(h->site.role == SITE_OPENING && (h->site.jump == 0 || side == SIDE_OWN));
    /* Nothing can mend a catalog while the site is closed, so it is read up to any damage. */
    tolerant.accepts_loss = true;
    status = h->site.jump > 0 ? open_rest(s, h, error) : pass_run(&p, error);
    if (status == T4_OK)
        status = hold_set_role(h, SITE_PRIMARY, error);
    /* Another process may have finished first. */
    return status != T4_OK && site_read(h->root, &h->site, &(struct error){0}) == T4_OK &&
                   h->site.role == SITE_PRIMARY && h->site.change == change
               ? T4_OK
               : status;
}
