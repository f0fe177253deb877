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
#include "reseed/donor_int.h"
#include "service/catalog.h"

#define WAITING_MAX 8u
/* Less than --member-wait, after which a forgotten server would lead there alone. */
#define WATCH_NS (5 * SECOND)

struct reseeder {
    struct donor *donor;
    struct service_catalog hook;
    struct workers *worker; /* [donor.lock] NULL until the first request */
    _Atomic uint32_t n_requests;
    struct lazy_thread watch;
    struct object_store *old; /* [donor.lock to set] */
};

struct queued_step {
    struct job job;
    struct reseeder *reseeder;
    struct service_request *request;
};

static uint64_t
watch_previous(void *arg)
{
    struct reseeder *r = arg;
    struct donor *d = r->donor;
    struct object_store *own = d->options.backends->store, *old;
    const char *used = object_url(own);
    char from[LOCATION_BYTES], to[LOCATION_BYTES], *url;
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
    if (r->old != NULL)
        moved_fence(d, r->old, own, to, false, &ignored);
    return WATCH_NS;
}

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
    enum etcd_error result = service_catalog_admit(request, &accounts);

    if (r->donor->is_stopping)
        result = ETCD_STOPPED;
    task_begin(&task, node_tasks(service_node(request->service)), "Reseed");
    if (result == ETCD_OK && donor_step(r->donor, q, &out, &error) != T4_OK)
        result = failure_from_error(request->node.failure, failure_code_of(error.status),
                                    &error);
    task_end(&task);
    if (q->step == STEP(SWITCH) && q->name[0] == '\0')
        lazy_wake(&r->watch);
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
    enum etcd_error refusal;

    mutex_lock(&r->donor->lock);
    refusal = r->donor->is_stopping          ? ETCD_STOPPED
              : r->n_requests >= WAITING_MAX ? ETCD_TOO_MANY_REQUESTS
                                             : ETCD_OK;
    if (refusal == ETCD_OK) {
        struct queued_step *s = mem_alloc(sizeof *s);

        *s = (struct queued_step){{.run = run_step}, r, request};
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
    mutex_unlock(&r->donor->lock);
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
    object_close(r->old);
    donor_close(r->donor);
    mem_free(r);
}
