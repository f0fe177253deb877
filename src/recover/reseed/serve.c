/*
 * serve.c - runs a server's donor on a thread of its own, and watches its previous store.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/lazy.h"
#include "base/env/task.h"
#include "base/memory.h"
#include "base/units.h"
#include "base/usage/workers.h"
#include "recover/reseed/donor_int.h"
#include "service/catalog.h"
#include "sites/move/online.h"

#define WAITING_MAX 8u
/* Less than --member-wait, after which forgotten servers may go on there without the others. */
#define WATCH_NS (5 * SECOND)
#define HOSTED_PER_WATCH 8u
#define OUTSIDE_BYTES_MAX (256u << 10) /* for the names of branches in a response */

struct reseeder {
    struct donor *donor;
    struct mover *mover;
    struct service_catalog hook;
    struct workers *worker; /* [donor.lock] NULL until the first request */
    _Atomic uint32_t n_requests;
    struct lazy_thread watch;
    struct object_store *old, *old_tenant, *new_tenant; /* [donor.lock to set] */
    T4__V1__ReseedResponse *hosted; /* the watch's list of databases, or NULL */
    size_t next_hosted;
};

struct queued_step {
    struct job job;
    struct reseeder *reseeder;
    struct service_request *request;
};

static void
forget_hosted(struct reseeder *r)
{
    if (r->hosted != NULL)
        protobuf_c_message_free_unpacked(&r->hosted->base, NULL);
    r->hosted = NULL;
    r->next_hosted = 0;
}

/* Borrows main, or the catalog.  Call fleet_leave() if own->node is set. */
static t4_status
borrow_own(struct donor *d, struct subject *own, struct error *error)
{
    *own = (struct subject){
        .donor = d, .store = d->options.backends->store, .dir = d->own_dir};
    own->node = fleet_borrow_node(d->options.fleet, "", &own->use);
    return own->node != NULL
               ? node_directory_look(d->env, own->dir, &own->identity, error)
               : error_set(error, T4_E_UNAVAILABLE, "the server is stopping");
}

static void
list_hosted(struct reseeder *r)
{
    struct error ignored = {0};
    struct buffer list = {0};
    struct subject own;

    if (borrow_own(r->donor, &own, &ignored) == T4_OK &&
        list_databases(&own, &list, &ignored) == T4_OK && list.len > 0)
        r->hosted = t4__v1__reseed_response__unpack(NULL, list.len, list.data);
    if (own.node != NULL)
        fleet_leave(&own.use);
    buffer_free(&list);
}

static struct object_store *
open_tenant(struct donor *d, const ProtobufCBinaryData *record, const char *address,
            struct object_store *beside, struct object_store **slot)
{
    struct object_store *store = NULL;
    struct catalog_place place;
    struct error ignored = {0};

    if (catalog_locate(d->options.set, address, slice_of(record->data, record->len),
                       &place, &ignored) == T4_OK &&
        !place.is_outside && !url_lacks_folder(d->env, place.url))
        fleet_open_store_beside(beside, d->options.set, place.url, place.seal_key, &store,
                                &ignored);
    donor_set_store(d, slot, store);
    return store;
}

/* One that was not saved has no new lock, so its only copy stays usable. */
static void
fence_hosted(struct reseeder *r, const T4__V1__ReseedDatabase *h, const char *from,
             const char *to)
{
    const ProtobufCBinaryData *record = list_record_of(r->hosted, h->name);
    struct donor *d = r->donor;
    struct object_store *old = r->old, *current = d->options.backends->store;
    struct branch_folder folder = {h->parent, h->id};
    char address[LOCATION_BYTES];

    if (record != NULL) {
        old = open_tenant(d, record, from, old, &r->old_tenant);
        current = open_tenant(d, record, to, current, &r->new_tenant);
    }
    if (old != NULL && current != NULL) {
        url_address(object_url(current), false, address);
        old = object_view(old, folder);
        current = object_view(current, folder);
        (void)moved_fence(d, old, current, address, false, NULL, &(struct error){0});
        object_close(old);
        object_close(current);
    }
    donor_set_store(d, &r->old_tenant, NULL);
    donor_set_store(d, &r->new_tenant, NULL);
}

/* A bucket returns object by object, so they take turns for as long as we watch. */
static void
fence_next_hosted(struct reseeder *r, const char *from, const char *to)
{
    if (r->hosted == NULL)
        list_hosted(r);
    for (size_t i = 0;
         i < HOSTED_PER_WATCH && r->hosted != NULL && !r->donor->is_stopping; i++) {
        const T4__V1__ReseedDatabase *h = r->hosted->databases[r->next_hosted++];

        if (!h->is_unlisted && h->name[0] != '\0')
            fence_hosted(r, h, from, to);
        if (r->next_hosted == r->hosted->n_databases)
            forget_hosted(r);
    }
}

static uint64_t
watch_previous(void *arg)
{
    struct reseeder *r = arg;
    struct donor *d = r->donor;
    struct object_store *own = d->options.backends->store, *old;
    const char *used = object_url(own);
    char from[LOCATION_BYTES], to[LOCATION_BYTES], *url;
    struct lock_object lock = {0};
    struct error ignored = {0};

    url_address(used, d->is_fleet, to);
    if (!moved_from(d, to, from))
        return UNTIL_WOKEN;
    url = url_readdress(used, to, from);
    if (r->old == NULL || url_is_directory(url) || strcmp(url, object_url(r->old)) != 0) {
        moved_open(d, url, &old, &ignored);
        donor_set_store(d, &r->old, old);
    }
    mem_free(url);
    if (r->old != NULL &&
        moved_fence(d, r->old, own, to, false, &lock, &ignored) == T4_OK) {
        if (lock_is_read_only(&lock))
            d->options.saw_former_lock(d->options.arg, &lock);
        fence_next_hosted(r, from, to);
    }
    return WATCH_NS;
}

/* --- an online move, whose requests share the method and the thread ----------------- */

static t4_status
remember_move(void *donor, struct error *error)
{
    return moved_record_online(donor, error);
}

static t4_status
list_own_records(void *donor, list_record_fn *fn, void *arg, struct error *error)
{
    struct subject own;
    t4_status status = borrow_own(donor, &own, error);

    if (status == T4_OK)
        status = list_records(&own, fn, arg, error);
    if (own.node != NULL)
        fleet_leave(&own.use);
    return status;
}

static void
append_outside_branch(void *response, const char *database, const char *name)
{
    T4__V1__ReseedDatabase branch = T4__V1__RESEED_DATABASE__INIT, *one = &branch;
    T4__V1__ReseedResponse r = T4__V1__RESEED_RESPONSE__INIT;
    struct buffer *out = response;

    branch.name = (char *)(uintptr_t)database;
    branch.branch = (char *)(uintptr_t)name;
    r.n_databases = 1;
    r.databases = &one;
    if (out->len < OUTSIDE_BYTES_MAX)
        append_response(out, &r);
}

static t4_status
move_step(struct reseeder *r, const T4__V1__ReseedRequest *q, struct buffer *out,
          struct error *error)
{
    T4__V1__ReseedResponse response = T4__V1__RESEED_RESPONSE__INIT;
    struct online_report report = {append_outside_branch, .arg = out};
    const struct donor *d = r->donor;
    const char *next = d->options.stores->next_store;
    char to[LOCATION_BYTES], given[LOCATION_BYTES];
    t4_status status;

    url_address(q->to, false, to);
    url_address(next != NULL ? next : object_url(d->options.backends->store),
                next == NULL && d->is_fleet, given);
    if (strcmp(to, given) != 0) {
        error_set(error, T4_E_PRECONDITION, "this server's --next-object-store is %s",
                  next != NULL ? given : "not set");
        return error_hint(
            error, "restart the servers one at a time with --next-object-store=%s", to);
    }
    status = q->step == STEP(ABORT_MOVE) ? mover_abort(r->mover, error)
                                         : mover_run(r->mover, &report, error);
    response.target = to;
    response.is_stored = next == NULL;
    response.detached = report.detached;
    if (status == T4_OK)
        append_response(out, &response);
    else
        buffer_clear(out);
    return status;
}

/* --- requests ----------------------------------------------------------------------- */

static void
run_step(struct job *job)
{
    struct queued_step *s = container_of(job, struct queued_step, job);
    struct service_request *request = s->request;
    const T4__V1__ReseedRequest *q = (const void *)request->database.message;
    struct reseeder *r = s->reseeder;
    struct buffer out = {0};
    struct error error = {0};
    struct accounts *accounts;
    struct task task;
    bool is_move = q->step == STEP(MOVE) || q->step == STEP(ABORT_MOVE);
    enum etcd_error result = service_catalog_admit(request, &accounts);

    if (r->donor->is_stopping)
        result = ETCD_STOPPED;
    task_begin(&task, node_tasks(service_node(request->service)),
               is_move ? "Move" : "Reseed");
    if (result == ETCD_OK && (is_move ? move_step(r, q, &out, &error)
                                      : donor_step(r->donor, q, &out, &error)) != T4_OK)
        result = failure_from_error(request->node.failure, failure_code_of(error.status),
                                    &error);
    task_end(&task);
    if (q->step == STEP(SWITCH) && q->name[0] == '\0')
        lazy_wake(&r->watch);
    if (q->step == STEP(ABORT_MOVE))
        mover_count_waiting_aborts(r->mover, -1);
    r->n_requests--;
    service_catalog_answer(request, result, buffer_slice(&out));
    accounts_unref(accounts);
    buffer_free(&out);
    mem_free(s);
}

static void
submit(void *arg, struct service_request *request)
{
    struct reseeder *r = arg;
    const T4__V1__ReseedRequest *q = (const void *)request->database.message;
    enum etcd_error refusal;

    mutex_lock(&r->donor->lock);
    refusal = r->donor->is_stopping          ? ETCD_STOPPED
              : r->n_requests >= WAITING_MAX ? ETCD_TOO_MANY_REQUESTS
                                             : ETCD_OK;
    if (refusal == ETCD_OK) {
        struct queued_step *s = mem_alloc(sizeof *s);

        *s = (struct queued_step){{.run = run_step}, r, request};
        if (q->step == STEP(ABORT_MOVE))
            mover_count_waiting_aborts(r->mover, 1);
        r->n_requests++;
        if (r->worker == NULL)
            r->worker = workers_new("t4-reseed", 1);
        workers_submit(r->worker, &s->job);
    }
    mutex_unlock(&r->donor->lock);
    if (refusal != ETCD_OK)
        service_catalog_answer(request, refusal, (struct t4_slice){0});
}

struct reseeder *
reseeder_start(const struct donor_options *o)
{
    struct reseeder *r = mem_zalloc(sizeof *r);
    char from[LOCATION_BYTES], to[LOCATION_BYTES];

    donor_open(o, &r->donor, NULL);
    r->mover = mover_start(&(struct mover_options){.env = r->donor->env,
                                                   .set = o->set,
                                                   .fleet = o->fleet,
                                                   .catalog = o->catalog,
                                                   .store = o->backends->store,
                                                   .own_dir = r->donor->own_dir,
                                                   .next_store = o->stores->next_store,
                                                   .arg = r->donor,
                                                   .remember = remember_move,
                                                   .list_records = list_own_records});
    r->hook = (struct service_catalog){submit, r};
    service_attach_reseeder(fleet_own_service(o->fleet), &r->hook);
    lazy_init(&r->watch);
    lazy_start(&r->watch, "t4-old-store", watch_previous, r);
    url_address(object_url(o->backends->store), r->donor->is_fleet, to);
    if (moved_from(r->donor, to, from))
        lazy_wake(&r->watch);
    return r;
}

static void
cancel(struct object_store *store)
{
    if (store != NULL)
        object_cancel(store);
}

void
reseeder_stop(struct reseeder *r)
{
    if (r == NULL)
        return;
    mutex_lock(&r->donor->lock);
    r->donor->is_stopping = true;
    cancel(r->donor->target);
    cancel(r->donor->tenant);
    cancel(r->old);
    cancel(r->old_tenant);
    cancel(r->new_tenant);
    mutex_unlock(&r->donor->lock);
    mover_stop(r->mover);
    lazy_stop(&r->watch);
}

void
reseeder_free(struct reseeder *r)
{
    if (r == NULL)
        return;
    if (r->worker != NULL)
        workers_free(r->worker);
    lazy_destroy(&r->watch);
    mover_free(r->mover);
    forget_hosted(r);
    object_close(r->old);
    donor_close(r->donor);
    mem_free(r);
}
