/*
 * yield.c - brings each database of the primary to rest, and waits for its copy.
 *
 * Here `other` is the primary, and `own` the standby.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/hints.h"
#include "format/copies.h"
#include "format/removals.h"
#include "log/leadership/recovery.h"
#include "log/objectlog/hosted.h"
#include "log/objectlog/survey.h"
#include "sites/switchover/pass.h"

#define CLAIM_AFTER_NS (3 * SECOND) /* servers that watch `site` need no claim */
#define SILENT_NS (15 * SECOND)     /* a leader reads its lock every ten seconds */
#define STOPPING_NS (5 * SECOND)    /* and then needs a moment to release it */
#define CLAIMS_MOST 5u /* a server that answers more of them does not see `site` */

/* --- the end of a chain ------------------------------------------------------------- */

t4_status
find_chain_end(struct objectlog *c, struct slot_range *e, struct error *error)
{
    t4_status status = objectlog_refresh_manifest(c, error);
    uint64_t first = first_needed_slot(objectlog_manifest(c));
    struct log_survey s = {};

    if (status == T4_OK)
        status = survey_list(c, first, &s, error);
    *e = (struct slot_range){first, s.free, s.slots.len > 0 ? s.last + 1 : first};
    log_survey_free(&s);
    return status;
}

static t4_status
fetch_slot(struct objectlog *c, uint64_t slot, struct buffer *out, struct error *error)
{
    char key[SLOT_KEY_BYTES];

    slot_key(key, slot);
    return objectlog_fetch(c, key, SEGMENT_OBJECT_MAX, out, error);
}

/* A chain that has lost a segment must not pass for a shorter one. */
static t4_status
check_reach(struct objectlog *c, const struct slot_range *e, uint64_t index,
            struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(c);
    bool reaches = m->newest.index >= index || m->floor.last_index >= index;
    struct buffer bytes = {0};
    t4_status status = T4_OK;
    struct segment s;

    for (uint64_t slot = e->free; status == T4_OK && !reaches && slot-- > e->first;)
        reaches = (status = fetch_slot(c, slot, &bytes, error)) == T4_OK &&
                  segment_decode(buffer_slice(&bytes), &s) == T4_OK && !s.fence &&
                  s.last_index == index;
    buffer_free(&bytes);
    if (status != T4_OK || reaches)
        return status;
    error_set(error, T4_E_BUSY, "the log in %s does not reach its last entry, %" PRIu64,
              url_of_log(c), index);
    return error_hint(error, "check it with t4 verify");
}

/* Leftovers beyond the end would later be in the way of the new primary's segments. */
static t4_status
fill_holes(struct visit *v, const struct slot_range *e, struct error *error)
{
    const struct lock_object *lock = objectlog_lock(v->other);
    const struct manifest_object *m = objectlog_manifest(v->other);
    struct buffer bytes = {0};
    char key[SLOT_KEY_BYTES];
    t4_status status = T4_OK;

    objectlog_encode_segment(&bytes, &(struct segment){.cluster_id = lock->cluster_id,
                                                       .lineage = lock->lineage,
                                                       .generation = m->generation,
                                                       .term = m->term,
                                                       .writer = lock->holder,
                                                       .fence = true});
    for (uint64_t slot = e->free; status == T4_OK && slot < e->after; slot++) {
        slot_key(key, slot);
        if ((status = hold_check(v->pass->hold, error)) == T4_OK)
            status = objectlog_create(v->other, key, buffer_slice(&bytes), error);
        if (status == T4_E_EXISTS)
            status = T4_OK;
    }
    buffer_free(&bytes);
    return status;
}

/* --- closing ------------------------------------------------------------------------ */

/* Its holder is gone, and has left every acknowledged write in the chain. */
static t4_status
release_for_holder(struct visit *v, struct error *error)
{
    struct lock_object next = *objectlog_lock(v->other);
    struct recovery end = {0};
    struct objectlog *c;
    t4_status status;

    next.term++;
    status = seize(v, v->other, &next, &c, error);
    if (status == T4_OK)
        status = recovery_find_end(c, &end, error);
    if (status == T4_OK && end.last.index >= next.released_index)
        status = objectlog_release(c, end.last.index, end.last.revision, error);
    objectlog_close(c);
    return status;
}

static bool
is_side_branch(const struct visit *v)
{
    return v->branch != NULL && !v->is_production;
}

/* A repaired lock does not vouch for the end of the log. */
static bool
needs_holder(const struct lock_object *lock)
{
    return !lock->released || lock_is_repaired(lock);
}

/* True if every acknowledged write is in the chain, so that a fence loses none. */
static bool
can_be_seized(const struct lock_object *lock)
{
    return lock->rule == RULE_OBJECT && lock->n_members == 0;
}

static const char *
holder_of(const struct lock_object *lock)
{
    return lock->address[0] != '\0' ? lock->address : "its last leader";
}

static t4_status
advise_on_branch(const struct visit *v, struct error *error)
{
    return error_hint(error,
                      lock_is_hosted(objectlog_lock(v->other))
                          ? "read that server's log, or start it if it is down; or give "
                            "the branch up with t4 branch unfork %s --force"
                          : BRANCH_SERVER_HINT,
                      v->branch);
}

static t4_status
claim_lock(struct visit *v, struct error *error)
{
    struct lock_object next = *objectlog_lock(v->other);

    next.claimant = HANDOVER_CLAIMANT;
    return objectlog_write_lock(v->other, &next, error);
}

static t4_status
ask_holder(struct visit *v, struct error *error)
{
    const struct lock_object lock = *objectlog_lock(v->other);
    uint64_t now = env_now_ns(v->pass->sites->env), waited;
    bool has_own_server = is_side_branch(v) && !lock_is_hosted(&lock);
    t4_status status = T4_OK;

    if (lock.counter != v->noted && lock.claimant != 0)
        v->since_ns = now;
    v->noted = lock.counter;
    waited = now - v->since_ns;
    if (has_own_server && lock.released) {
        error_set(error, T4_E_INVALID, "no server has opened it since its repair");
        return advise_on_branch(v, error);
    }
    if (lock.claimant != HANDOVER_CLAIMANT && !lock.released &&
        (waited >= CLAIM_AFTER_NS || (has_own_server && v->n_claims == 0))) {
        status = claim_lock(v, error);
        v->n_claims += status == T4_OK;
        v->since_ns = now;
    } else if (lock.claimant != 0 && can_be_seized(&lock) &&
               waited >= SILENT_NS + lock.lease_ms * MILLISECOND * 5 / 4) {
        status = release_for_holder(v, error);
    } else if (has_own_server && !can_be_seized(&lock) &&
               waited >= SILENT_NS + STOPPING_NS) {
        error_set(error, T4_E_INVALID,
                  "its server, %s, has not released it, and may have writes that the "
                  "store lacks",
                  holder_of(&lock));
        return advise_on_branch(v, error);
    }
    if (status != T4_OK && status != T4_E_PRECONDITION)
        return status;
    if (has_own_server && v->n_claims > CLAIMS_MOST) {
        error_set(error, T4_E_INVALID, "its server, %s, keeps running", holder_of(&lock));
        return advise_on_branch(v, error);
    }
    if (is_side_branch(v)) {
        error_set(error, T4_E_BUSY, "%s has not released it", holder_of(&lock));
        return advise_on_branch(v, error);
    }
    error_set(error, T4_E_BUSY, "%s has not released the lock of %s",
              lock.address[0] != '\0' ? lock.address : "the last leader",
              url_of_log(v->other));
    return error_hint(
        error,
        "start the primary's servers; if it has no bucket, stop its server cleanly");
}

static t4_status
mark_lock(struct visit *v, struct error *error)
{
    struct lock_object next = *objectlog_lock(v->other);
    t4_status status;

    if (objectlog_check_role(v->other, USE_WRITE, error) != T4_OK)
        return T4_E_INVALID;
    if (needs_holder(&next))
        return ask_holder(v, error);
    next.move = MOVE_STANDBY;
    memcpy(next.moved, v->pass->hold->site.other, sizeof next.moved);
    next.released = false; /* the chain will grow */
    next.rule = RULE_OBJECT;
    next.claimant = 0;
    lock_sign(&next, BY_SERVER, "");
    if (next.data_format < DATA_FORMAT_STANDBY)
        next.data_format = DATA_FORMAT_STANDBY;
    status = hold_check(v->pass->hold, error); /* sites.pml: CHECKFIRST */
    return status == T4_OK ? objectlog_write_lock(v->other, &next, error) : status;
}

/* A fork registers and then reads the lock, so one of us sees the other. */
static t4_status
mark_and_drop_holds(struct visit *v, struct error *error)
{
    const struct lock_object *lock = objectlog_lock(v->other);
    t4_status status = lock->move != MOVE_STANDBY && !lock_is_retired(lock)
                           ? mark_lock(v, error)
                           : T4_OK;

    return status == T4_OK ? drop_holds(v, v->other, false, error) : status;
}

/* Writes pause by now, so this waits for no server that a branch has got meanwhile. */
t4_status
close_database(struct visit *v, struct error *error)
{
    const struct lock_object *lock = objectlog_lock(v->other);
    t4_status status = need_lock(v->other, error);

    if (status != T4_OK)
        return status;
    if (!is_side_branch(v) || lock->move != MOVE_NONE || !needs_holder(lock) ||
        lock_is_hosted(lock))
        return mark_and_drop_holds(v, error);
    error_set(error, T4_E_INVALID, "%s has opened it during the switchover",
              holder_of(lock));
    return error_hint(error, "repeat the command");
}

/* --- the copy ----------------------------------------------------------------------- */

static t4_status
not_copied(const struct visit *v, struct error *error)
{
    if (v->branch != NULL)
        error_set(error, T4_E_BUSY, "the standby has not caught up with it");
    else
        error_set(error, T4_E_BUSY, "%s has not caught up with %s", url_of_log(v->own),
                  url_of_log(v->other));
    return error_hint(error, "t4 standby status shows the lag; check the log of the "
                             "standby's servers, or raise --timeout");
}

static t4_status
find_copied_end(struct visit *v, struct slot_range *e, struct error *error)
{
    t4_status status = find_chain_end(v->own, e, error);

    if (status == T4_OK)
        return store_role_check(
            &(struct role_facts){.url = url_of_log(v->other),
                                 .wanted = IDS_OF(objectlog_manifest(v->own)),
                                 .lock = objectlog_lock(v->other)},
            USE_EXAMINE, error);
    return status == T4_E_CORRUPT ? not_copied(v, error) : status;
}

/* The last one counts.  Only one child can replace its parent, so no two threads write at once. */
t4_status
find_production(struct visit *v, struct error *)
{
    struct outlook *outlook = v->pass->arg;

    if (is_side_branch(v))
        outlook->has_branches = true;
    else if (!v->is_tenant)
        outlook->production = object_folder(objectlog_options(v->other)->store);
    return T4_OK;
}

/* Both sites must end with the same branches, and the copier gives up none without proof (I16). */
static t4_status
check_no_missing_branch(struct visit *v, struct error *error)
{
    const struct registry *copy, *original = NULL;
    struct removed_ids removed = {};
    struct buffer text = {};
    t4_status status = objectlog_read_registry(v->own, &copy, error);

    if (status == T4_E_CORRUPT) /* the copier replaces it */
        return not_copied(v, error);
    for (size_t i = 0; status == T4_OK && i < copy->n; i++) {
        const struct branch_line *line = &copy->line[i];

        if (!branch_is_missing(line))
            continue;
        if (original == NULL) {
            if ((status = objectlog_read_registry(v->other, &original, error)) != T4_OK)
                break;
            status =
                objectlog_fetch(v->other, REMOVED_KEY, OBJECT_TEXT_MAX, &text, error);
            removed_ids_decode(buffer_slice(&text), &removed);
            status = status == T4_E_NOTFOUND || status == T4_E_CORRUPT ? T4_OK : status;
        }
        if (status == T4_OK && registry_find(original, line->id) == NULL &&
            !removed_ids_has(&removed, line->id)) {
            error_set(error, T4_E_INVALID,
                      "%s may have the only copy of the branch %s%s%s",
                      url_of_log(v->own), v->branch != NULL ? v->branch : "",
                      v->branch != NULL ? "/" : "", line->name);
            status = error_hint(error, MISSING_HINT);
        }
    }
    buffer_free(&text);
    return status;
}

/*
 * The copier looks at a sleeping database only once an hour, so its report may lack a fork.  Each
 * segment has the hash of the one before, so the copy's last one stands for all.  The primary's
 * manifest is read last, because it says which slots may be gone.
 */
static t4_status
check_no_fork(struct visit *v, const struct slot_range *e, struct error *error)
{
    const struct manifest_object *own = objectlog_manifest(v->own),
                                 *other = objectlog_manifest(v->other);
    struct buffer copy = {}, original = {};
    struct segment s = {.fence = true};
    uint64_t slot = e->free;
    t4_status status = T4_OK;
    bool is_lost = false, differs = false;

    while (status == T4_OK && s.fence && slot > e->first)
        if ((status = fetch_slot(v->own, --slot, &copy, error)) == T4_OK)
            status = segment_decode(buffer_slice(&copy), &s);
    if (status == T4_OK && !s.fence) {
        status = fetch_slot(v->other, slot, &original, error);
        is_lost = status == T4_E_NOTFOUND;
        differs = status == T4_OK &&
                  segment_decode(buffer_slice(&original), &s) == T4_OK &&
                  !slice_equal(buffer_slice(&copy), buffer_slice(&original));
    }
    buffer_free(&copy);
    buffer_free(&original);
    /* The exact comparison reports damage, if it lasts. */
    if (object_is_passing(status) || status == T4_E_CANCELLED ||
        (status = objectlog_refresh_manifest(v->other, error)) != T4_OK)
        return status;

    const struct copy_summary a = copy_of_manifest(own), b = copy_of_manifest(other);

    if (slot < other->floor.next_slot)
        is_lost = differs = false;
    differs |= copies_compare(&a, &b).relation == COPY_FORKED;
    if (!differs && !is_lost)
        return T4_OK;
    /* A leader uploads a lost segment again. */
    error_set(error, differs ? T4_E_INVALID : T4_E_BUSY,
              "%s does not continue the history of its copy %s", url_of_log(v->other),
              url_of_log(v->own));
    return error_hint(error, "each may have writes that the other lacks; " RECOVER_HINT);
}

/* Waits for what the primary had at the first call, so that writes pause only briefly. */
t4_status
await_recent_copy(struct visit *v, struct error *error)
{
    t4_status status = need_lock(v->other, error);
    struct slot_range e;

    if (status != T4_OK || lock_is_retired(objectlog_lock(v->other)))
        return status;
    find_production(v, error);
    status = objectlog_check_role(v->other, USE_WRITE, error);
    if (status == T4_OK && v->noted == 0 &&
        (status = find_chain_end(v->other, &e, error)) == T4_OK) {
        v->noted = e.free;
        v->noted_index = objectlog_manifest(v->other)->newest.index;
    }
    if (status == T4_OK)
        status = find_copied_end(v, &e, error);
    if (status != T4_OK || (status = check_no_fork(v, &e, error)) != T4_OK)
        return status;
    return e.free < v->noted || objectlog_manifest(v->own)->newest.index < v->noted_index
               ? not_copied(v, error)
               : check_no_missing_branch(v, error);
}

/* Each segment has the hash of the one before, and each fence a random id. */
static t4_status
compare_chains(struct visit *v, struct error *error)
{
    struct buffer a = {0}, b = {0};
    struct slot_range end, copy = {0};
    t4_status status = find_chain_end(v->other, &end, error);
    bool is_same;

    if (status == T4_OK)
        status =
            check_reach(v->other, &end, objectlog_lock(v->other)->released_index, error);
    if (status == T4_OK)
        status = fill_holes(v, &end, error);
    if (status == T4_OK)
        status = find_copied_end(v, &copy, error);
    manifest_encode(&a, objectlog_manifest(v->other));
    manifest_encode(&b, objectlog_manifest(v->own));
    is_same = slice_equal(buffer_slice(&a), buffer_slice(&b)) && copy.free == end.after;
    if (status == T4_OK && is_same && copy.free > copy.first) {
        if ((status = fetch_slot(v->other, copy.free - 1, &a, error)) == T4_OK)
            status = fetch_slot(v->own, copy.free - 1, &b, error);
        is_same = slice_equal(buffer_slice(&a), buffer_slice(&b));
    }
    buffer_free(&a);
    buffer_free(&b);
    return status == T4_OK && !is_same ? not_copied(v, error) : status;
}

static t4_status
compare_registries(struct visit *v, struct error *error)
{
    const struct registry *copy;
    char names[BRANCH_WORD_BYTES];
    t4_status status = objectlog_read_registry(v->other, &v->children, error);

    if (status != T4_OK ||
        (status = objectlog_read_registry(v->own, &copy, error)) != T4_OK)
        return status;
    /* A fork that has failed at the standby may have left a registry there. */
    if (v->children->counter == 0 && registry_names(copy, names, sizeof names) == 0)
        return T4_OK;
    return copy->n == v->children->n &&
                   memcmp(copy->put_id, v->children->put_id, PUT_ID_BYTES) == 0
               ? T4_OK
               : not_copied(v, error);
}

/* The copy's lock gets the last term and entry, so the standby can open without the primary. */
t4_status
await_exact_copy(struct visit *v, struct error *error)
{
    const struct lock_object *lock = objectlog_lock(v->other);
    const struct site_hold *standby = v->pass->arg;
    t4_status status = need_lock(v->other, error);

    if (status == T4_OK && lock->move != MOVE_STANDBY && !lock_is_retired(lock))
        status = close_database(v, error); /* a replaced parent can still be forked */
    if (status == T4_OK && lock->move != MOVE_REMOVED)
        status = compare_chains(v, error);
    if (status == T4_OK)
        status = compare_registries(v, error);
    return status == T4_OK ? site_mirror_lock(standby->root, v->own, lock, true, error)
                           : status;
}

/* --- before writes pause ------------------------------------------------------------ */

/* Servers that do not watch `site` yet must learn of it, so that they close the hosted branches. */
static t4_status
alert_servers(struct visit *v, struct error *error)
{
    const struct lock_object *lock = objectlog_lock(v->other);

    return lock->move == MOVE_NONE && !lock->released && lock->claimant == 0
               ? claim_lock(v, error)
               : T4_OK;
}

/* Does for a branch what the two passes in the pause would do, so that those can skip it. */
t4_status
close_branch(struct visit *v, struct error *error)
{
    t4_status status;

    if (!is_side_branch(v) && v->is_tenant)
        return T4_OK;
    if ((status = need_lock(v->other, error)) != T4_OK)
        return status;
    if (!is_side_branch(v))
        return alert_servers(v, error);
    /* A sleeping tenant gets its last visit by the copier only once the catalog is closed. */
    if ((status = mark_and_drop_holds(v, error)) != T4_OK || v->is_tenant)
        return status;
    status = await_exact_copy(v, error);
    v->is_final = status == T4_OK && objectlog_lock(v->other)->move == MOVE_STANDBY;
    return status;
}
