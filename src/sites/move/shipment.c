/*
 * shipment.c - takes, marks and copies the source of a move, and decides.  See shipment.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "sites/move/shipment.h"

#include <stdio.h>

#include "base/hints.h"
#include "base/units.h"
#include "format/branch_limits.h"
#include "format/branches.h"
#include "log/objectlog/ages.h"

#define PASSES_MAX 8u
#define FEW_CHANGES 8u
#define TRIES 30u
#define RETRY_NS (100 * MILLISECOND)

static void
advance_task(void *task, uint64_t bytes)
{
    task_advance(task, TASK_BYTES, bytes);
}

void
shipment_open(struct shipment *s, struct object_store *source,
              struct object_store *target)
{
    s->source = source;
    s->target = target;
    snprintf(s->claim.source, sizeof s->claim.source, "%s", object_url(source));
    s->copier = copier_new(&(struct copier_options){
        source, target, s->timeout_ns, .memory_bytes = s->has_servers ? 64u << 20 : 0,
        .copied = advance_task, .arg = task_current()});
}

/* --- probe/transit ------------------------------------------------------------------ */

const char *
shipment_to(const struct shipment *s)
{
    return object_url_inner(object_url(s->target));
}

/* Some stores take one write a second to an object, so this tries again soon. */
static t4_status
swap_in_source(struct shipment *s, struct t4_slice key, const struct buffer *text,
               struct t4_object_info *version, struct error *error)
{
    const struct t4_object_info old = *version;
    const struct t4_put put = {
        sizeof put, old.tag_length > 0 ? T4_PUT_IF_MATCH : T4_PUT_IF_ABSENT, key,
        buffer_slice(text), slice_of(old.tag, old.tag_length)};
    const struct object_policy policy = {
        .timeout_ns = s->timeout_ns, .tries = TRIES, .busy_pause_ns = RETRY_NS};
    t4_status status = object_put(s->source, &put, &policy, version, error);

    return status == T4_OK || status == T4_E_CANCELLED || status == T4_E_DENIED ||
                   status == T4_E_NOSPACE
               ? status
               : (error->status = T4_E_BUSY);
}

static t4_status
get_transit(struct shipment *s, struct transit *out, struct t4_object_info *version,
            struct error *error)
{
    struct buffer text = {0};
    t4_status status = copier_get_tagged(s->copier, s->source, slice_str(TRANSIT_KEY),
                                         OBJECT_TEXT_MAX, &text, version, error);

    *out = (struct transit){0};
    if (status == T4_OK && (status = transit_decode(buffer_slice(&text), out)) != T4_OK)
        error_set(error, status, "the object " TRANSIT_KEY " of %s is damaged",
                  object_url(s->source));
    buffer_free(&text);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

t4_status
shipment_read(struct shipment *s, struct error *error)
{
    return get_transit(s, &s->transit, &s->version, error);
}

t4_status
shipment_write(struct shipment *s, enum transit_phase phase, struct error *error)
{
    struct transit next = s->transit;
    struct buffer text = {0};
    t4_status status;

    CHECK(next.phase != TRANSIT_MOVED);
    next.counter++;
    next.phase = phase;
    snprintf(next.to, sizeof next.to, "%s", shipment_to(s));
    transit_encode(&text, &next);
    status = swap_in_source(s, slice_str(TRANSIT_KEY), &text, &s->version, error);
    if (status == T4_OK)
        s->transit = next;
    buffer_free(&text);
    return status;
}

static t4_status
refuse_superseded(struct error *error)
{
    return error_set(error, T4_E_PRECONDITION,
                     "another command has aborted this move, or has taken it over");
}

t4_status
shipment_take(struct shipment *s, struct error *error)
{
    t4_status status = shipment_read(s, error);

    if (status != T4_OK || s->transit.phase == TRANSIT_MOVED)
        return status;
    if (s->is_taken && s->transit.run != s->run)
        return refuse_superseded(error);
    if (s->is_taken && s->transit.phase == TRANSIT_OPEN)
        return T4_OK;
    s->transit.run = s->run;
    status = shipment_write(s, TRANSIT_OPEN, error);
    s->is_taken |= status == T4_OK;
    return status;
}

t4_status
shipment_confirm(struct shipment *s, struct error *error)
{
    struct t4_object_info version;
    struct transit t;
    t4_status status = get_transit(s, &t, &version, error);

    return status == T4_OK && (t.run != s->transit.run || t.phase == TRANSIT_MOVED)
               ? refuse_superseded(error)
               : status;
}

/* --- marks -------------------------------------------------------------------------- */

static t4_status
mark_one_lock(struct shipment *s, struct t4_slice key, lock_edit_fn *edit,
              enum move_state mark, struct error *error)
{
    struct t4_object_info version;
    struct buffer text = {0};
    t4_status status = copier_get_tagged(s->copier, s->source, key, OBJECT_TEXT_MAX,
                                         &text, &version, error);

    if (status == T4_OK)
        status = edit(s, key, &text, mark, error);
    if (status == T4_OK && mark != MOVE_DONE) /* move.pml: NOCHECK */
        status = shipment_confirm(s, error);
    if (status == T4_OK)
        status = swap_in_source(s, key, &text, &version, error);
    buffer_free(&text);
    /* A tenant may be half created or deleted.  If its lock is there, a pass will meet it. */
    if (status == T4_E_EXISTS || (status == T4_E_NOTFOUND && s->is_tenant &&
                                  slice_equal(key, slice_str(LOCK_KEY))))
        return T4_OK;
    return status == T4_E_NOTFOUND ? (error->status = T4_E_BUSY) : status;
}

t4_status
shipment_mark(struct shipment *s, lock_edit_fn *edit, enum move_state mark,
              struct error *error)
{
    struct object_cursor l = {.store = s->source, .prefix = slice_str(BRANCHES_PREFIX)};
    t4_status status = T4_OK;

    s->has_open_lock = false;
    while (status == T4_OK &&
           (status = copier_list_next(s->copier, &l, error)) == T4_OK && !l.has_ended)
        if (transit_is_lock(buffer_slice(&l.key)))
            status = mark_one_lock(s, buffer_slice(&l.key), edit, mark, error);
    object_cursor_free(&l);
    return status == T4_OK ? mark_one_lock(s, slice_str(LOCK_KEY), edit, mark, error)
                           : status;
}

t4_status
shipment_withdraw(struct shipment *s, struct error *error)
{
    t4_status status = shipment_read(s, error);

    /* Without servers, release 0.6.0 marked the lock and wrote nothing else. */
    if (status != T4_OK || s->transit.phase == TRANSIT_MOVED ||
        (s->transit.counter == 0 && s->has_servers) ||
        (s->run != 0 && s->transit.run != 0 && s->transit.run != s->run))
        return status;
    s->transit.run = s->transit.question = 0;
    status = shipment_write(s, TRANSIT_OPEN, error);
    return status == T4_OK && !s->transit.is_split
               ? shipment_mark(s, s->edit_lock, MOVE_NONE, error)
               : status;
}

/* --- copying ------------------------------------------------------------------------ */

bool
shipment_carries(const struct shipment *s, struct t4_slice key)
{
    struct t4_slice name = branch_relative_key(key);

    if (slice_has_prefix(name, slice_str(PROBE_PREFIX)))
        return slice_has_prefix(name, slice_str(AGES_PREFIX)) ||
               slice_equal(name, slice_str(BOUND_NAMES_KEY)) ||
               slice_equal(name, slice_str(SIZES_KEY));
    return !slice_equal(key, slice_str(MOVING_KEY)) &&
           (s->is_tenant || !slice_equal(key, slice_str(CLUSTER_KEY)));
}

t4_status
shipment_refuse_nested(const struct shipment *s, struct t4_slice key, struct error *error)
{
    size_t n = nested_store_prefix(key);

    if (n == 0)
        return T4_OK;
    /* Our mark does not stop that database's servers, so both it and its copy could lead. */
    error_set(error, T4_E_INVALID, "the store %s holds another database below %.*s",
              object_url(s->source), (int)n, (const char *)key.data);
    return error_hint(error,
                      "move that one to a prefix of its own and delete what it leaves "
                      "behind, or copy this one with t4 restore --into");
}

static t4_status
select_for_target(void *shipment, struct t4_slice key, struct error *error)
{
    struct shipment *s = shipment;

    if (!shipment_carries(s, key))
        return T4_E_NOTFOUND;
    if (shipment_refuse_nested(s, key, error) != T4_OK)
        return error->status;
    return s->check_cancelled != nullptr ? s->check_cancelled(s, error) : T4_OK;
}

static void
prepare_for_target(void *shipment, struct t4_slice key, struct buffer *body)
{
    struct shipment *s = shipment;
    struct manifest_object m;
    struct lock_object l;

    if (slice_equal(key, slice_str(MANIFEST_KEY)) &&
        manifest_decode(buffer_slice(body), &m) == T4_OK)
        s->floor = m.floor.next_slot;
    if (!transit_is_lock(key))
        return;
    if (lock_decode(buffer_slice(body), &l) != T4_OK || l.move == MOVE_NONE) {
        s->has_open_lock = true;
    } else if (transit_has_mark(&l) || (l.move == MOVE_BEGUN && !s->has_servers)) {
        l.move = MOVE_NONE;
        l.moved[0] = '\0';
        lock_encode(body, &l);
    }
}

static t4_status
confirm_overwrite(void *shipment, struct t4_slice key, struct t4_slice old,
                  struct error *error)
{
    t4_status status = shipment_confirm(shipment, error);

    return status == T4_OK ? shipment_check_own(shipment, key, old, error) : status;
}

t4_status
shipment_copy(struct shipment *s, struct error *error)
{
    struct buffer text = {0};
    struct lock_object l;
    t4_status status = T4_OK;

    CHECK(s->is_taken && s->is_reserved);
    s->sync.select = select_for_target;
    s->sync.edit = prepare_for_target;
    s->sync.confirm = confirm_overwrite;
    s->sync.arg = s;
    if (s->sync.cluster_id == 0 &&
        copier_get(s->copier, s->source, slice_str(LOCK_KEY), OBJECT_TEXT_MAX, &text,
                   error) == T4_OK &&
        lock_decode(buffer_slice(&text), &l) == T4_OK) {
        s->sync.cluster_id = l.cluster_id;
        s->sync.lineage = l.lineage;
    }
    buffer_free(&text);
    for (unsigned i = 0;
         status == T4_OK && i < PASSES_MAX && (i == 0 || s->sync.changes > FEW_CHANGES);
         i++)
        status = copier_sync(s->copier, &s->sync, error);
    if (status == T4_E_CORRUPT)
        error_hint(error, "%s" RECOVER_HINT,
                   s->has_servers ? "" : "undo the move with --abort; then ");
    return status;
}

/* --- the switch --------------------------------------------------------------------- */

/* Each thread of a server may still write once, so a second pass finds the source at rest. */
static t4_status
copy_the_rest(struct shipment *s, struct error *error)
{
    t4_status status = T4_E_BUSY;

    for (unsigned i = 0; i < 3 && status == T4_E_BUSY; i++) {
        if ((status = copier_sync(s->copier, &s->sync, error)) != T4_OK)
            break;
        status = s->sync.is_inexact || s->has_open_lock
                     ? error_set(error, T4_E_BUSY,
                                 "%s keeps changing, or its listings are wrong",
                                 object_url(s->source))
                     : copier_check_end(s->copier, buffer_slice(&s->sync.last), s->floor,
                                        error);
        if (status == T4_E_INVALID)
            status = error->status = T4_E_BUSY;
    }
    return status;
}

t4_status
shipment_switch(struct shipment *s, struct error *error)
{
    t4_status status;

    s->sync.knows_target = false; /* the copy may have taken hours */
    if ((status = shipment_copy(s, error)) != T4_OK)
        return status;
    if (s->has_open_lock) /* the freeze would hold up writes, and then fail */
        return error_set(error, T4_E_BUSY, "%s has got a new branch during the move",
                         object_url(s->source));
    s->transit.patience_ms = s->patience_ms;
    if ((status = shipment_write(s, TRANSIT_FROZEN, error)) != T4_OK ||
        (status = copy_the_rest(s, error)) != T4_OK ||
        (status = shipment_write(s, TRANSIT_MOVED, error)) != T4_E_BUSY ||
        !s->has_servers)
        return status;
    error_wrap(error, "the last changes of %s were not copied within %u ms",
               object_url(s->source), s->patience_ms);
    return error_hint(error, "run the command again when there are fewer writes");
}
