/*
 * shipment.c - moves one database and its branches while servers use them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/hints.h"
#include "base/memory.h"
#include "base/units.h"
#include "format/branch_limits.h"
#include "format/branches.h"
#include "log/objectlog/ages.h"
#include "log/objectlog/hosted.h"
#include "plugin/object/redirect.h"
#include "sites/move/online_int.h"

#define PAUSE_MS 1400u /* leaves the servers time to resume within 2 s */
#define UPLOAD_PAUSE_MS 10000u
#define PASSES_MAX 8u
#define FEW_CHANGES 8u
#define TRIES 30u
#define RETRY_NS (100 * MILLISECOND)
/* `moving` would stop the creation of a tenant. */
#define TENANT_CLAIM_KEY TRANSIT_KEY "-source"

static bool
is_root_shipment(const struct shipment *s)
{
    return s == s->online->root;
}

static uint64_t
request_ns(const struct shipment *s)
{
    return s->online->mover->options.set->lead.timeout_ns;
}

struct object_store *
mover_set_view(struct mover *m, enum mover_view slot, struct object_store *store)
{
    struct object_store *old = m->view[slot];

    if (store != NULL) {
        store = object_view(store, object_folder(store));
        object_cancel_alone(store);
    }
    mutex_lock(&m->lock);
    m->view[slot] = store;
    if (m->is_stopping && store != NULL)
        object_cancel(store);
    mutex_unlock(&m->lock);
    object_close(old);
    return store;
}

t4_status
online_pause(const struct online *o, uint64_t ns, struct error *error)
{
    struct mover *m = o->mover;

    mutex_lock(&m->lock);
    if (ns > 0 && !m->is_stopping)
        condition_wait_for(&m->stopped, &m->lock, ns);
    mutex_unlock(&m->lock);
    if (m->is_stopping || (m->n_aborts > 0 && o->run != 0))
        return error_set(error, T4_E_CANCELLED, "%s",
                         m->is_stopping ? "the server is stopping"
                                        : "the move was aborted");
    return T4_OK;
}

/* --- small objects of the source ---------------------------------------------------- */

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
        .timeout_ns = request_ns(s), .tries = TRIES, .busy_pause_ns = RETRY_NS};
    t4_status status = object_put(s->source, &put, &policy, version, error);

    return status == T4_OK || status == T4_E_CANCELLED || status == T4_E_DENIED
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
    snprintf(next.to, sizeof next.to, "%s", s->to);
    transit_encode(&text, &next);
    status = swap_in_source(s, slice_str(TRANSIT_KEY), &text, &s->version, error);
    if (status == T4_OK)
        s->transit = next;
    buffer_free(&text);
    return status;
}

/* --- taking ------------------------------------------------------------------------- */

static t4_status
refuse_superseded(struct error *error)
{
    return error_set(error, T4_E_PRECONDITION,
                     "another command has aborted this move, or has taken it over");
}

static struct t4_slice
claim_key(const struct shipment *s)
{
    return slice_str(is_root_shipment(s) ? MOVING_KEY : TENANT_CLAIM_KEY);
}

static t4_status
check_target_is_empty(struct shipment *s, struct error *error)
{
    struct object_cursor l = {.store = s->target};
    t4_status status;

    while ((status = copier_list_next(s->copier, &l, error)) == T4_OK && !l.has_ended) {
        struct t4_slice key = buffer_slice(&l.key);

        if (slice_equal(key, claim_key(s)) ||
            (slice_has_prefix(key, slice_str(PROBE_PREFIX)) &&
             !slice_equal(key, slice_str(TRANSIT_KEY))))
            continue;
        status = move_refuse_occupied(T4_E_PRECONDITION, s->to, key, error);
        break;
    }
    object_cursor_free(&l);
    return status;
}

/* A new database creates its lock and then looks for our claim, so we list once more. */
static t4_status
claim_target(struct shipment *s, struct error *error)
{
    const struct node_directory_view *id = &s->online->identity;
    struct moving_object claim = {.cluster_id = id->cluster_id, .lineage = id->lineage};
    struct t4_slice key = claim_key(s);
    const char *source = object_url_inner(object_url(s->source));
    t4_status status = move_put_claim(s->copier, key, claim, source, true, error);

    if (status == T4_E_NOTFOUND && (status = check_target_is_empty(s, error)) == T4_OK &&
        (status = move_put_claim(s->copier, key, claim, source, false, error)) == T4_OK &&
        (status = check_target_is_empty(s, error)) != T4_OK)
        (void)copier_remove(s->copier, &key, 1, &(struct error){0});
    return status;
}

t4_status
shipment_take(struct shipment *s, struct error *error)
{
    t4_status status = shipment_read(s, error);

    if (status != T4_OK || s->transit.phase == TRANSIT_MOVED)
        return status;
    if (s->is_taken && s->transit.run != s->online->run)
        return refuse_superseded(error);
    if (s->is_taken && s->transit.phase == TRANSIT_OPEN)
        return T4_OK;
    if (!s->is_taken && (status = claim_target(s, error)) != T4_OK)
        return status;
    s->transit.run = s->online->run;
    status = shipment_write(s, TRANSIT_OPEN, error);
    s->is_taken |= status == T4_OK;
    return status;
}

/* --- marks -------------------------------------------------------------------------- */

/* Only a command lets go by itself, so nothing else is worth another attempt. */
static t4_status
refuse_branch_server(struct shipment *s, struct branch_folder folder,
                     const struct lock_object *l, struct error *error)
{
    struct object_store *view = object_view(s->source, folder);
    const struct ancestry *a;

    if (object_ancestry(view, &a, error) != T4_OK) {
        error->status = T4_E_BUSY; /* it may have been removed just now */
    } else {
        error_set(error,
                  strcmp(l->address, TEMPORARY_HOLDER) == 0 ? T4_E_BUSY
                                                            : T4_E_PRECONDITION,
                  "branch %s: %.200s holds it, and is not one of these servers", a->name,
                  l->address);
        error_hint(error, BRANCH_SERVER_HINT, a->name);
        if (!is_root_shipment(s))
            error_wrap(error, "database %s", s->place.name);
    }
    object_close(view);
    return error->status;
}

/* The servers that have answered lead their own database and the hosted ones. */
static t4_status
check_holder(struct shipment *s, struct t4_slice key, struct t4_slice text,
             struct error *error)
{
    struct branch_folder folder = {0};
    struct lock_object l;

    if (lock_decode(text, &l) != T4_OK) {
        error_set(error, T4_E_CORRUPT, "the object %.*s of %s is damaged",
                  SLICE_ARGS(key), object_url(s->source));
        return error_hint(error, RECOVER_HINT);
    }
    s->commits_in_store |= !l.released && l.n_members == 0 && l.rule == RULE_OBJECT;
    branch_folder_parse(key, &folder);
    if (l.released || l.move != MOVE_NONE || lock_is_hosted(&l) ||
        (is_root_shipment(s) && folder.id == object_folder(s->online->store).id))
        return T4_OK;
    if (folder.id != 0)
        return refuse_branch_server(s, folder, &l, error);
    error_set(error, T4_E_BUSY,
              "%.200s holds %.*s of %s, and is not one of these servers", l.address,
              SLICE_ARGS(key), object_url(s->source));
    return error_hint(error,
                      "stop it cleanly; t4 branch list shows who serves each branch");
}

static t4_status
mark_one_lock(struct shipment *s, struct t4_slice key, enum move_state mark,
              struct error *error)
{
    struct t4_object_info version;
    struct buffer text = {0};
    t4_status status = copier_get_tagged(s->copier, s->source, key, OBJECT_TEXT_MAX,
                                         &text, &version, error);

    if (status == T4_OK && mark == MOVE_BEGUN)
        status = check_holder(s, key, buffer_slice(&text), error);
    if (status == T4_OK && transit_mark(&text, mark, s->to))
        status = swap_in_source(s, key, &text, &version, error);
    buffer_free(&text);
    return status == T4_E_NOTFOUND ? (error->status = T4_E_BUSY) : status;
}

/* The move is decided, so failures do not matter. */
static void
name_outside_branches(struct shipment *s, struct t4_slice key)
{
    const struct online_report *report = s->online->report;
    struct buffer text = {0};
    struct registry r = {0};

    if (copier_get(s->copier, s->source, key, BRANCH_OBJECT_MAX, &text,
                   &(struct error){0}) != T4_OK ||
        registry_decode(buffer_slice(&text), &r) != T4_OK)
        registry_free(&r);
    for (size_t i = 0; i < r.n; i++)
        if (r.line[i].is_outside && branch_is_ready(&r.line[i]))
            report->outside_branch(report->arg, s->place.name, r.line[i].name);
    registry_free(&r);
    buffer_free(&text);
}

t4_status
shipment_mark(struct shipment *s, enum move_state mark, struct error *error)
{
    struct object_cursor l = {.store = s->source};
    t4_status status = T4_OK;

    s->has_open_lock = false;
    s->commits_in_store = false;
    while (status == T4_OK &&
           (status = copier_list_next(s->copier, &l, error)) == T4_OK && !l.has_ended)
        if (transit_is_lock(buffer_slice(&l.key)))
            status = mark_one_lock(s, buffer_slice(&l.key), mark, error);
        else if (mark == MOVE_DONE &&
                 slice_equal(branch_relative_key(buffer_slice(&l.key)),
                             slice_str(REGISTRY_KEY)))
            name_outside_branches(s, buffer_slice(&l.key));
    object_cursor_free(&l);
    return status;
}

t4_status
shipment_check_branches(struct shipment *s, struct error *error)
{
    struct object_cursor l = {.store = s->source, .prefix = slice_str(BRANCHES_PREFIX)};
    struct buffer text = {0};
    t4_status status = T4_OK;

    while (status == T4_OK &&
           (status = copier_list_next(s->copier, &l, error)) == T4_OK && !l.has_ended) {
        struct t4_slice key = buffer_slice(&l.key);

        if (!transit_is_lock(key))
            continue;
        status = copier_get(s->copier, s->source, key, OBJECT_TEXT_MAX, &text, error);
        if (status == T4_OK)
            status = check_holder(s, key, buffer_slice(&text), error);
        else if (status == T4_E_NOTFOUND) /* the marks will not rely on this */
            status = T4_OK;
    }
    buffer_free(&text);
    object_cursor_free(&l);
    return status;
}

/* --- copying ------------------------------------------------------------------------ */

static t4_status
select_for_shipment(void *shipment, struct t4_slice key, struct error *error)
{
    struct shipment *s = shipment;
    struct t4_slice name = branch_relative_key(key);

    if (slice_equal(key, slice_str(MOVING_KEY)) ||
        (is_root_shipment(s) && slice_equal(key, slice_str(CLUSTER_KEY))) ||
        (slice_has_prefix(name, slice_str(PROBE_PREFIX)) &&
         !slice_has_prefix(name, slice_str(AGES_PREFIX)) &&
         !slice_equal(name, slice_str(BOUND_NAMES_KEY)) &&
         !slice_equal(name, slice_str(SIZES_KEY))))
        return T4_E_NOTFOUND;
    return move_refuse_nested(s->source, key, error) == T4_OK
               ? online_pause(s->online, 0, error)
               : error->status;
}

static void
prepare_for_target(void *shipment, struct t4_slice key, struct buffer *body)
{
    struct shipment *s = shipment;
    struct manifest_object m;
    struct lock_object l;

    if (transit_is_lock(key) && !transit_mark(body, MOVE_NONE, "") &&
        (lock_decode(buffer_slice(body), &l) != T4_OK || l.move == MOVE_NONE))
        s->has_open_lock = true;
    if (slice_equal(key, slice_str(MANIFEST_KEY)) &&
        manifest_decode(buffer_slice(body), &m) == T4_OK)
        s->floor = m.floor.next_slot;
}

static t4_status
confirm_run(void *shipment, struct error *error)
{
    struct shipment *s = shipment;
    struct t4_object_info version;
    struct transit t;
    t4_status status = get_transit(s, &t, &version, error);

    return status == T4_OK && (t.run != s->online->run || t.phase == TRANSIT_MOVED)
               ? refuse_superseded(error)
               : status;
}

static void
advance_task(void *task, uint64_t bytes)
{
    task_advance(task, TASK_BYTES, bytes);
}

t4_status
shipment_copy(struct shipment *s, struct error *error)
{
    struct buffer text = {0};
    struct lock_object l;
    t4_status status = T4_OK;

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
    return status == T4_E_CORRUPT ? error_hint(error, RECOVER_HINT) : status;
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

    if (s->has_open_lock) /* the freeze would hold up writes, and then fail */
        return error_set(error, T4_E_BUSY, "%s has got a new branch during the move",
                         object_url(s->source));
    s->transit.patience_ms = s->commits_in_store ? PAUSE_MS : UPLOAD_PAUSE_MS;
    if ((status = shipment_write(s, TRANSIT_FROZEN, error)) != T4_OK ||
        (status = copy_the_rest(s, error)) != T4_OK ||
        (status = shipment_write(s, TRANSIT_MOVED, error)) != T4_E_BUSY)
        return status;
    error_wrap(error, "the last changes of %s were not copied within %u ms",
               object_url(s->source), (unsigned)s->transit.patience_ms);
    return error_hint(error, "run the command again when there are fewer writes");
}

t4_status
shipment_finish(struct shipment *s, struct error *error)
{
    struct t4_slice claim = claim_key(s);
    t4_status status = T4_OK;

    CHECK(s->transit.phase == TRANSIT_MOVED);
    if (!is_root_shipment(s)) /* the servers remove that one, after creating `cluster` */
        status = copier_remove(s->copier, &claim, 1, error);
    if (status == T4_OK)
        status = shipment_mark(s, MOVE_DONE, error);
    s->is_finished = status == T4_OK;
    return status;
}

/* --- lifetime ----------------------------------------------------------------------- */

struct shipment *
shipment_new(struct online *o)
{
    struct shipment *s = mem_zalloc(sizeof *s);

    s->online = o;
    s->sync.select = select_for_shipment;
    s->sync.edit = prepare_for_target;
    s->sync.confirm = confirm_run;
    s->sync.arg = s;
    return s;
}

t4_status
shipment_open(struct shipment *s, struct error *error)
{
    struct mover *m = s->online->mover;
    enum mover_view first = is_root_shipment(s) ? VIEW_ROOT_SOURCE : VIEW_TENANT_SOURCE;
    struct route_view route;

    if (!is_root_shipment(s) &&
        fleet_open_store(m->options.fleet, s->place.url, s->place.seal_key, &s->store,
                         error) != T4_OK)
        return error_wrap(error, "cannot move the database %s", s->place.name);
    if (!route_look(s->store != NULL ? s->store : s->online->store, &route))
        return refuse_superseded(error);
    s->to = route.to;
    s->source = mover_set_view(m, first, route.source);
    s->target = mover_set_view(m, first + 1, route.target);
    s->copier = copier_new(&(struct copier_options){.source = s->source,
                                                    .target = s->target,
                                                    .timeout_ns = request_ns(s),
                                                    .memory_bytes = 64u << 20,
                                                    .copied = advance_task,
                                                    .arg = s->online->task});
    return T4_OK;
}

void
shipment_close(struct shipment *s)
{
    enum mover_view first = is_root_shipment(s) ? VIEW_ROOT_SOURCE : VIEW_TENANT_SOURCE;

    copier_free(s->copier);
    s->source = mover_set_view(s->online->mover, first, NULL);
    s->target = mover_set_view(s->online->mover, first + 1, NULL);
    object_close(s->store);
    s->copier = NULL;
    s->store = NULL;
}

void
shipment_free(struct shipment *s)
{
    copier_sync_free(&s->sync);
    mem_free(s);
}
