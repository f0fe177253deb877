/*
 * online.c - `t4 store move --online`: the order of its steps, and each server's answers.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "sites/move/online.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/env/lazy.h"
#include "base/hints.h"
#include "base/log.h"
#include "base/units.h"
#include "fleet/reseed.h"
#include "format/servers.h"
#include "log/objectlog/hosted.h"
#include "log/route/route.h"
#include "node/cluster.h"
#include "node/reseed.h"
#include "sites/move/shipment.h"

#define PAUSE_MS 1400u /* leaves the servers time to resume within 2 s */
#define UPLOAD_PAUSE_MS 10000u
#define LOOK_NS (SECOND / 2)
#define GLANCE_NS (5 * SECOND) /* for a store that may be gone */
#define ANSWER_NS (15 * SECOND)
#define ANSWER_BYTES 40u
#define ARRIVED UINT64_C(2) /* the last answer; questions are odd */

enum mover_view {
    VIEW_WATCH,
    VIEW_OWN,
    VIEW_ROOT_SOURCE,
    VIEW_ROOT_TARGET,
    VIEW_TENANT_SOURCE,
    VIEW_TENANT_TARGET,
    MOVER_VIEWS
};

struct mover {
    struct mover_options options;
    struct lazy_thread watch;
    uint64_t answered; /* [watch] */
    bool has_settled;  /* [watch] */

    struct mutex lock;
    struct condition stopped;
    struct object_store *view[MOVER_VIEWS]; /* [lock to set] a stop cancels them */
    _Atomic bool is_stopping;
    _Atomic int n_aborts; /* that wait for their turn */
};

/* A database with its branches.  Only the root and one tenant are open at a time. */
struct served {
    struct shipment shipment;
    struct online *online;
    struct catalog_place place; /* of a tenant */
    struct object_store *store; /* an open tenant's, with its route */
    bool is_finished;
};

/* One run of the move. */
struct online {
    struct mover *mover;
    struct online_report *report;
    struct task *task;
    uint64_t run;          /* 0: it aborts the move */
    struct shipment *root; /* main, or the catalog */
    struct buffer tenants; /* pointers to their shipments */

    /* Of the root. */
    struct node *node;
    struct object_store *store;
    struct node_directory_view identity;
};

typedef t4_status shipment_step(struct shipment *s, struct error *error);

static struct served *
served(struct shipment *s)
{
    return container_of(s, struct served, shipment);
}

/* Puts a new view of `store` into the slot, and returns it.  NULL only closes the old one. */
static struct object_store *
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

/* CANCELLED: the server stops, or an abort waits. */
static t4_status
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

/* --- locks -------------------------------------------------------------------------- */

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
        if (s->is_tenant)
            error_wrap(error, "database %s", served(s)->place.name);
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
    if (!l.released && l.n_members == 0 && l.rule == RULE_OBJECT)
        s->patience_ms = PAUSE_MS; /* a freeze holds up its clients */
    branch_folder_parse(key, &folder);
    if (l.released || l.move != MOVE_NONE || lock_is_hosted(&l) ||
        (!s->is_tenant && folder.id == object_folder(served(s)->online->store).id))
        return T4_OK;
    if (folder.id != 0)
        return refuse_branch_server(s, folder, &l, error);
    error_set(error, T4_E_BUSY,
              "%.200s holds %.*s of %s, and is not one of these servers", l.address,
              SLICE_ARGS(key), object_url(s->source));
    return error_hint(error,
                      "stop it cleanly; t4 branch list shows who serves each branch");
}

/* Fails as a mark would if a branch has a server of its own. */
static t4_status
check_branch_lock(struct shipment *s, struct t4_slice key, struct buffer *text,
                  enum move_state, struct error *error)
{
    return slice_equal(key, slice_str(LOCK_KEY)) ||
                   check_holder(s, key, buffer_slice(text), error) == T4_OK
               ? T4_E_EXISTS
               : error->status;
}

/* The move is decided, so failures do not matter. */
static void
name_outside_branches(struct shipment *s, struct t4_slice lock_key)
{
    const struct online_report *report = served(s)->online->report;
    struct buffer key = {}, text = {};
    struct registry r = {};

    buffer_printf(&key, "%.*s" REGISTRY_KEY, (int)(lock_key.len - strlen(LOCK_KEY)),
                  (const char *)lock_key.data);
    if (copier_get(s->copier, s->source, buffer_slice(&key), BRANCH_OBJECT_MAX, &text,
                   &(struct error){}) != T4_OK ||
        registry_decode(buffer_slice(&text), &r) != T4_OK)
        registry_free(&r);
    for (size_t i = 0; i < r.n; i++)
        if (r.line[i].is_outside && branch_is_ready(&r.line[i]))
            report->outside_branch(report->arg, served(s)->place.name, r.line[i].name);
    registry_free(&r);
    buffer_free(&text);
    buffer_free(&key);
}

/* The holder's next swap must still succeed, so only the mark changes. */
static t4_status
edit_held_lock(struct shipment *s, struct t4_slice key, struct buffer *text,
               enum move_state mark, struct error *error)
{
    if (mark == MOVE_BEGUN && check_holder(s, key, buffer_slice(text), error) != T4_OK)
        return error->status;
    if (mark == MOVE_DONE)
        name_outside_branches(s, key);
    return transit_mark(text, mark, shipment_to(s)) ? T4_OK : T4_E_EXISTS;
}

/* --- shipments ---------------------------------------------------------------------- */

static t4_status
check_cancelled(struct shipment *s, struct error *error)
{
    return online_pause(served(s)->online, 0, error);
}

static struct shipment *
new_shipment(struct online *o, const struct catalog_place *tenant)
{
    struct served *d = mem_alloc(sizeof *d);

    *d = (struct served){
        .shipment = {.timeout_ns = o->mover->options.set->lead.timeout_ns,
                     .run = o->run,
                     .claim = {o->identity.cluster_id, o->identity.lineage},
                     .has_servers = true,
                     .is_tenant = tenant != nullptr,
                     .edit_lock = edit_held_lock,
                     .check_cancelled = check_cancelled},
        .online = o};
    if (tenant != nullptr)
        d->place = *tenant;
    return &d->shipment;
}

static struct object_store *
set_view_of(struct shipment *s, enum mover_view of_root, struct object_store *store)
{
    return mover_set_view(served(s)->online->mover, of_root + 2 * s->is_tenant, store);
}

/* Close it even after a failure. */
static t4_status
open_shipment(struct shipment *s, struct error *error)
{
    struct served *d = served(s);
    struct route_view route;

    if (s->is_tenant && fleet_open_store(d->online->mover->options.fleet, d->place.url,
                                         d->place.seal_key, &d->store, error) != T4_OK)
        return error_wrap(error, "cannot move the database %s", d->place.name);
    if (!route_look(s->is_tenant ? d->store : d->online->store, &route))
        return error_set(error, T4_E_PRECONDITION,
                         "another command has finished this move");
    shipment_open(s, set_view_of(s, VIEW_ROOT_SOURCE, route.source),
                  set_view_of(s, VIEW_ROOT_TARGET, route.target));
    return T4_OK;
}

static void
close_shipment(struct shipment *s)
{
    copier_free(s->copier);
    s->copier = nullptr;
    s->source = set_view_of(s, VIEW_ROOT_SOURCE, nullptr);
    s->target = set_view_of(s, VIEW_ROOT_TARGET, nullptr);
    object_close(served(s)->store);
    served(s)->store = nullptr;
}

static void
free_shipment(struct shipment *s)
{
    copier_sync_free(&s->sync);
    mem_free(served(s));
}

static t4_status
with_attempts(struct shipment *s, shipment_step *step, struct error *error)
{
    t4_status status = step(s, error);

    for (unsigned i = 1; i < MOVE_ATTEMPTS && status == T4_E_BUSY; i++) {
        if (s->is_taken) /* ends our freeze */
            (void)shipment_take(s, &(struct error){0});
        if ((status = online_pause(served(s)->online, LOOK_NS, error)) == T4_OK)
            status = step(s, error);
    }
    return status;
}

/* --- the servers -------------------------------------------------------------------- */

static struct t4_slice
hex_after(char room[ANSWER_BYTES], const char *prefix, uint64_t n)
{
    snprintf(room, ANSWER_BYTES, "%s%016" PRIx64, prefix, n);
    return slice_str(room);
}

/* From now on this server needs the old store no more, even after a restart. */
static t4_status
settle_in(struct mover *m, struct object_store *target, struct error *error)
{
    const char *url = m->options.next_store;
    const struct t4_slice claim = slice_str(MOVING_KEY);

    if (m->has_settled)
        return T4_OK;
    fleet_set_store_url(m->options.fleet, url);
    /* The run that has decided may have died before it removed its claim. */
    if (object_remove(mover_set_view(m, VIEW_WATCH, target), &claim, 1,
                      OBJECT_ONCE(GLANCE_NS), error) != T4_OK ||
        m->options.remember(m->options.arg, error) != T4_OK)
        return error->status;
    m->has_settled = true;
    LOG_INFO("the object store has moved", "store", object_url(m->options.store), "hint",
             "make it --object-store, and remove --next-object-store", NULL);
    return T4_OK;
}

/* A turn of the thread that answers a move, on each server with a next store. */
static uint64_t
answer_move(void *mover)
{
    struct mover *m = mover;
    struct object_store *own = mover_set_view(m, VIEW_WATCH, m->options.store);
    struct t4_put put = {.size = sizeof put};
    char key[ANSWER_BYTES], body[ANSWER_BYTES];
    struct node_directory_view id;
    struct route_view route;
    struct error error = {0};
    uint64_t answer;

    object_head(own, slice_str(LOCK_KEY), OBJECT_ONCE(GLANCE_NS), NULL,
                NULL); /* updates the route */
    route_look(own, &route);
    answer = route.has_moved ? ARRIVED : route.question;
    if (answer == m->answered || answer == 0)
        return LOOK_NS;
    if ((!route.has_moved || settle_in(m, route.target, &error) == T4_OK) &&
        node_directory_look(m->options.env, m->options.own_dir, &id, &error) == T4_OK) {
        put.key = hex_after(key, TRANSIT_KEY "-", id.member_id);
        put.body = hex_after(body, "", answer);
        if (object_put(mover_set_view(m, VIEW_WATCH, route.target), &put,
                       OBJECT_ONCE(GLANCE_NS), NULL, &error) == T4_OK) {
            m->answered = answer;
            return route.has_moved ? UNTIL_WOKEN : LOOK_NS;
        }
    }
    if (error.status == T4_E_BUSY || m->is_stopping)
        return LOOK_NS;
    LOG_WARN("cannot take part in the move of the object store; retrying", "reason",
             error.message, NULL);
    return GLANCE_NS;
}

/* The store's list, because our copy may lack a server that has just joined. */
static t4_status
read_movers(struct online *o, struct server_list *list, struct error *error)
{
    struct buffer text = {0};
    t4_status status;

    if (!node_is_clustered(o->node)) {
        list->n = 1;
        list->server[0] = (struct listed_server){.id = o->identity.member_id};
        return node_holds_term(o->node)
                   ? T4_OK
                   : error_set(error, T4_E_PRECONDITION, "this server does not lead");
    }
    status = copier_get(o->root->copier, o->store, slice_str(SERVERS_KEY),
                        SERVERS_TEXT_MAX, &text, error);
    if (status == T4_OK && (status = servers_decode(buffer_slice(&text), list)) != T4_OK)
        error_set(error, status, "the object " SERVERS_KEY " is damaged");
    buffer_free(&text);
    return status;
}

static t4_status
await_answers(struct online *o, uint64_t wanted, struct error *error)
{
    uint64_t until_ns = env_now_ns(o->mover->options.env) + ANSWER_NS;
    char key[ANSWER_BYTES], body[ANSWER_BYTES];
    struct buffer text = {0};
    struct server_list list;
    t4_status status = read_movers(o, &list, error);

    task_step(o->task, "waiting for all servers to answer", TASK_UNCOUNTED, 0);
    for (uint32_t i = 0; status == T4_OK && i < list.n;) {
        if (copier_get(o->root->copier, o->root->target,
                       hex_after(key, TRANSIT_KEY "-", list.server[i].id), ANSWER_BYTES,
                       &text, error) == T4_OK &&
            slice_equal(buffer_slice(&text), hex_after(body, "", wanted))) {
            i++;
        } else if (env_now_ns(o->mover->options.env) < until_ns) {
            status = online_pause(o, LOOK_NS / 4, error);
        } else {
            error_set(error, T4_E_PRECONDITION,
                      "the server %s (%" PRIx64 ") has not answered in %s",
                      list.server[i].name, list.server[i].id, shipment_to(o->root));
            status =
                error_hint(error, "run it with the same --next-object-store, or remove "
                                  "it; then repeat the command");
        }
    }
    buffer_free(&text);
    return status;
}

static t4_status
ask_servers(struct shipment *root, struct error *error)
{
    struct online *o = served(root)->online;
    struct env *env = o->mover->options.env;
    struct transit *t = &root->transit;
    t4_status status;

    env->random(env->state, &t->question, sizeof t->question);
    t->question |= 1;
    status = shipment_write(root, TRANSIT_OPEN, error);
    return status == T4_OK ? await_answers(o, t->question, error) : status;
}

/* --- tenants ------------------------------------------------------------------------ */

static struct shipment *
tenant_at(const struct online *o, size_t i)
{
    return i < o->tenants.len / sizeof(void *)
               ? ((struct shipment **)(void *)o->tenants.data)[i]
               : NULL;
}

static t4_status
add_shipment(void *online, struct t4_slice record, struct error *error)
{
    struct online *o = online;
    const struct settings *set = o->mover->options.set;
    struct catalog_place place, next;
    struct shipment *s;

    if (catalog_locate(set, set->place.object_store, record, &place, error) ==
        T4_E_UNSUPPORTED)
        return error->status;
    o->report->detached += place.is_detached;
    if (place.url[0] == '\0' || place.is_detached || place.is_deleted)
        return T4_OK;
    catalog_locate(set, o->mover->options.next_store, record, &next, error);
    if (place.is_outside || next.is_outside) {
        error_set(error, T4_E_PRECONDITION,
                  "the database %s lies outside the fleet's prefix", place.name);
        return error_hint(error,
                          "detach it, move it by itself, and attach it afterwards");
    }
    for (size_t i = 0; (s = tenant_at(o, i)) != NULL; i++)
        if (served(s)->place.id == place.id &&
            strcmp(served(s)->place.url, place.url) == 0)
            return T4_OK;
    s = new_shipment(o, &place);
    buffer_append(&o->tenants, &s, sizeof(void *));
    return T4_OK;
}

/* One that was deleted meanwhile stays in the list, so that its copy goes too. */
static t4_status
find_tenants(struct online *o, struct error *error)
{
    const struct mover_options *server = &o->mover->options;

    if (!server->set->fleet.enabled)
        return T4_OK;
    if (keys_catch_up(server->catalog, error) != T4_OK)
        return error->status = T4_E_BUSY;
    o->report->detached = 0;
    return server->list_records(server->arg, add_shipment, o, error);
}

static t4_status
each_unmoved_tenant(struct online *o, shipment_step *step, const char *verb,
                    struct error *error)
{
    t4_status status = T4_OK;
    struct shipment *s;

    for (size_t i = 0; status == T4_OK && (s = tenant_at(o, i)) != NULL; i++) {
        char text[TASK_STEP_BYTES];

        if (served(s)->is_finished)
            continue;
        snprintf(text, sizeof text, "%s database %zu of %zu", verb, i + 1,
                 o->tenants.len / sizeof(void *));
        task_step(o->task, text, TASK_BYTES, 0);
        if ((status = open_shipment(s, error)) == T4_OK &&
            (status = with_attempts(s, step, error)) != T4_OK)
            (void)shipment_withdraw(s, &(struct error){0});
        close_shipment(s);
    }
    return status == T4_E_BUSY ? (error->status = T4_E_PRECONDITION) : status;
}

/* --- the steps ---------------------------------------------------------------------- */

static bool
is_pending(const struct shipment *s, t4_status status)
{
    return status == T4_OK && s->transit.phase != TRANSIT_MOVED;
}

static t4_status
take_and_reserve(struct shipment *s, struct error *error)
{
    t4_status status = shipment_take(s, error);

    return is_pending(s, status) ? shipment_reserve(s, error) : status;
}

static t4_status
check_branches(struct shipment *s, struct error *error)
{
    return shipment_mark(s, check_branch_lock, MOVE_BEGUN, error);
}

static t4_status
check_tenant(struct shipment *s, struct error *error)
{
    t4_status status = shipment_read(s, error);

    return is_pending(s, status) ? check_branches(s, error) : status;
}

static t4_status
copy_tenant_ahead(struct shipment *s, struct error *error)
{
    t4_status status = take_and_reserve(s, error);

    return is_pending(s, status) ? shipment_copy(s, error) : status;
}

static t4_status
switch_database(struct shipment *s, struct error *error)
{
    t4_status status = take_and_reserve(s, error);

    s->patience_ms = UPLOAD_PAUSE_MS;
    if (is_pending(s, status) &&
        (status = shipment_mark(s, s->edit_lock, MOVE_BEGUN, error)) == T4_OK)
        status = shipment_switch(s, error);
    if (status == T4_OK)
        status = shipment_finish(s, error);
    served(s)->is_finished = status == T4_OK;
    return status;
}

static t4_status
copy_all_ahead(struct shipment *root, struct error *error)
{
    struct online *o = served(root)->online;
    t4_status status = take_and_reserve(root, error);

    if (!is_pending(root, status) ||
        (status = object_probe(root->target, slice_str(PROBE_PREFIX), error)) != T4_OK ||
        (status = find_tenants(o, error)) != T4_OK ||
        (status = check_branches(root, error)) != T4_OK ||
        (status = each_unmoved_tenant(o, check_tenant, "checking", error)) != T4_OK ||
        (status = ask_servers(root, error)) != T4_OK ||
        (status = each_unmoved_tenant(o, copy_tenant_ahead, "copying", error)) != T4_OK)
        return status;
    task_step(o->task, "copying the store", TASK_BYTES, 0);
    return shipment_copy(root, error);
}

/*
 * A mark would end a server that knows no next store, and keeps one from starting.  So the
 * answers before it protect the servers, and those after it the data.
 */
static t4_status
shut_others_out(struct shipment *root, struct error *error)
{
    t4_status status = shipment_take(root, error);

    if (is_pending(root, status) && (status = ask_servers(root, error)) == T4_OK &&
        (status = shipment_mark(root, root->edit_lock, MOVE_BEGUN, error)) == T4_OK)
        status = ask_servers(root, error);
    return status;
}

/* A tenant's record precedes its first write, and that write would reopen the phase. */
static t4_status
switch_all_tenants(struct shipment *root, struct error *error)
{
    struct online *o = served(root)->online;
    t4_status status;

    root->transit.is_split = true;
    if ((status = shipment_write(root, TRANSIT_OPEN, error)) != T4_OK ||
        (status = find_tenants(o, error)) != T4_OK ||
        (status = each_unmoved_tenant(o, switch_database, "switching", error)) != T4_OK ||
        (status = shipment_write(root, TRANSIT_CLOSING, error)) != T4_OK ||
        (status = find_tenants(o, error)) != T4_OK)
        return status;
    return each_unmoved_tenant(o, switch_database, "switching", error);
}

static t4_status
switch_root(struct shipment *root, struct error *error)
{
    struct online *o = served(root)->online;
    t4_status status = shipment_take(root, error);

    if (is_pending(root, status) && o->mover->options.set->fleet.enabled)
        status = switch_all_tenants(root, error);
    task_step(o->task, "switching to the new store", TASK_BYTES, 0);
    return status == T4_OK ? switch_database(root, error) : status;
}

static t4_status
move_online(struct online *o, struct error *error)
{
    t4_status status;

    if ((status = with_attempts(o->root, copy_all_ahead, error)) != T4_OK ||
        (status = with_attempts(o->root, shut_others_out, error)) != T4_OK ||
        (status = with_attempts(o->root, switch_root, error)) != T4_OK) {
        with_attempts(o->root, shipment_withdraw, &(struct error){0});
        return status;
    }
    return await_answers(o, ARRIVED, error) == T4_OK
               ? T4_OK
               : error_wrap(error,
                            "the store has moved, but the old one is still needed");
}

static t4_status
refuse_abort(struct error *error)
{
    error_set(
        error, T4_E_PRECONDITION,
        "the move cannot be undone, because databases may already use the new store");
    return error_hint(error, "finish it with t4 store move --online");
}

static t4_status
abort_online(struct online *o, struct error *error)
{
    const struct transit *t = &o->root->transit;
    t4_status status = with_attempts(o->root, shipment_withdraw, error);

    return status == T4_OK && (t->is_split || t->phase == TRANSIT_MOVED)
               ? refuse_abort(error)
               : status;
}

static t4_status
run_online(struct online *o, t4_status (*work)(struct online *, struct error *),
           struct error *error)
{
    struct mover *m = o->mover;
    struct fleet_use use = {0};
    t4_status status;

    if ((o->node = fleet_borrow_node(m->options.fleet, "", &use)) == NULL)
        return error_set(error, T4_E_UNAVAILABLE, "the server is stopping");
    o->store = mover_set_view(m, VIEW_OWN, m->options.store);
    status = node_directory_look(m->options.env, m->options.own_dir, &o->identity, error);
    o->root = new_shipment(o, nullptr);
    if (node_options_of(o->node)->standby != NULL) {
        error_set(error, T4_E_PRECONDITION, "this server belongs to a standby");
        status = error_hint(error, "start a new standby in the other store instead");
    }
    if (status == T4_OK && (status = open_shipment(o->root, error)) == T4_OK)
        status = work(o, error);
    close_shipment(o->root);
    free_shipment(o->root);
    for (size_t i = 0; tenant_at(o, i) != NULL; i++)
        free_shipment(tenant_at(o, i));
    buffer_free(&o->tenants);
    fleet_leave(&use);
    return status == T4_E_BUSY ? (error->status = T4_E_PRECONDITION) : status;
}

/* --- the mover ---------------------------------------------------------------------- */

t4_status
mover_run(struct mover *m, struct online_report *report, struct error *error)
{
    struct online o = {.mover = m, .report = report, .task = task_current()};

    m->options.env->random(m->options.env->state, &o.run, sizeof o.run);
    o.run |= 1;
    return m->options.next_store != NULL ? run_online(&o, move_online, error) : T4_OK;
}

t4_status
mover_abort(struct mover *m, struct error *error)
{
    struct online o = {.mover = m, .task = task_current()};

    return m->options.next_store != NULL ? run_online(&o, abort_online, error)
                                         : refuse_abort(error);
}

void
mover_count_waiting_aborts(struct mover *m, int change)
{
    m->n_aborts += change;
}

struct mover *
mover_start(const struct mover_options *options)
{
    struct mover *m = mem_zalloc(sizeof *m);

    m->options = *options;
    mutex_init(&m->lock);
    condition_init(&m->stopped);
    lazy_init(&m->watch);
    lazy_start(&m->watch, "t4-next-store", answer_move, m);
    if (options->next_store != NULL)
        lazy_wake(&m->watch);
    return m;
}

void
mover_stop(struct mover *m)
{
    mutex_lock(&m->lock);
    m->is_stopping = true;
    for (size_t i = 0; i < MOVER_VIEWS; i++)
        if (m->view[i] != NULL)
            object_cancel(m->view[i]);
    condition_broadcast(&m->stopped);
    mutex_unlock(&m->lock);
    lazy_stop(&m->watch);
}

void
mover_free(struct mover *m)
{
    lazy_destroy(&m->watch);
    for (size_t i = 0; i < MOVER_VIEWS; i++)
        object_close(m->view[i]);
    condition_destroy(&m->stopped);
    mutex_destroy(&m->lock);
    mem_free(m);
}
