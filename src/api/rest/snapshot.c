/*
 * snapshot.c - downloads the whole state as an etcd snapshot file.
 *
 * A download keeps its worker while it waits for the client, so only a few may run at once.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/rest/rest_int.h"
#include "base/env/thread.h"
#include "base/memory.h"
#include "pb/etcd/rpc.pb-c.h"

#define DOWNLOADS_OF_ONE 2u /* database, with its branches in a fleet */

struct download {
    struct service_snapshot snapshot; /* cancelled when the client has gone */
    enum etcd_error error;            /* of the build */
    uint8_t piece[65536];

    struct mutex lock;
    struct condition changed;
    bool is_built, may_continue; /* [lock] */
};

static void
announce(struct download *d, bool *event)
{
    mutex_lock(&d->lock);
    *event = true;
    condition_broadcast(&d->changed);
    mutex_unlock(&d->lock);
}

static void
await(struct download *d, bool *event)
{
    mutex_lock(&d->lock);
    while (!*event)
        condition_wait(&d->changed, &d->lock);
    *event = false;
    mutex_unlock(&d->lock);
}

static void
on_writable(struct http_request *r)
{
    struct download *d = r->state;

    announce(d, &d->may_continue);
}

static void
on_closed(struct http_request *r)
{
    struct download *d = r->state;

    service_snapshot_cancel(&d->snapshot);
    on_writable(r);
}

static void
release(struct http_request *r)
{
    struct download *d = r->state;

    condition_destroy(&d->changed);
    mutex_destroy(&d->lock);
    mem_free(d);
}

static void
built(struct service_snapshot *snapshot, enum etcd_error error)
{
    struct download *d = container_of(snapshot, struct download, snapshot);

    d->error = error;
    announce(d, &d->is_built);
}

static void
send_file(struct rest_call *c, struct download *d)
{
    struct service_snapshot *s = &d->snapshot;
    size_t n;

    rest_header(c, "Content-Disposition", "attachment; filename=\"snapshot.db\"");
    http_stream_begin(c->http, 200, MEDIA_BYTES, NULL);
    while (!s->is_complete && !service_snapshot_is_cancelled(s) &&
           service_snapshot_next(s, d->piece, sizeof d->piece, &n) == ETCD_OK)
        if (!http_stream_write(c->http, slice_of(d->piece, n)) && !s->is_complete)
            await(d, &d->may_continue);
    if (!s->is_complete)
        http_abort(c->http);
    service_snapshot_end(s);
    c->is_answered = true;
    http_stream_end(c->http);
}

static enum etcd_error
download(struct rest_call *c)
{
    static const struct http_events events = {on_closed, on_writable};
    struct download *d = mem_zalloc(sizeof *d);
    enum etcd_error error = service_snapshot_begin(c->service, &d->snapshot, &c->caller);

    if (error != ETCD_OK) {
        mem_free(d);
        return error;
    }
    mutex_init(&d->lock);
    condition_init(&d->changed);
    c->http->state = d;
    c->http->release = release;
    if (!http_subscribe(c->http, &events) || !service_snapshot_build(&d->snapshot, built))
        return ETCD_TOO_MANY_REQUESTS;
    await(d, &d->is_built);
    if (d->error != ETCD_OK)
        return d->error;
    send_file(c, d);
    return ETCD_OK;
}

/* Returns NULL if too many are running.  The first slots are for the server's own database. */
static const struct usage_account **
take_slot(struct rest_call *c)
{
    const struct usage_account **all = c->rest->downloads, **slot = NULL;
    unsigned mine = 0;

    mutex_lock(&c->rest->lock);
    for (size_t i = c->use.database != NULL ? DOWNLOADS_OF_ONE : 0; i < DOWNLOADS_MAX;
         i++) {
        mine += all[i] == rest_tenant(c);
        if (all[i] == NULL && slot == NULL)
            slot = &all[i];
    }
    if (mine >= DOWNLOADS_OF_ONE)
        slot = NULL;
    if (slot != NULL)
        *slot = rest_tenant(c);
    mutex_unlock(&c->rest->lock);
    return slot;
}

static void
get_snapshot(struct rest_call *c)
{
    Etcdserverpb__AuthStatusRequest catch_up = ETCDSERVERPB__AUTH_STATUS_REQUEST__INIT;
    const struct usage_account **slot;
    enum etcd_error error = ETCD_TOO_MANY_REQUESTS;

    if (!rest_bool(c->in, "serializable") &&
        rest_rpc(c, "/etcdserverpb.Auth/AuthStatus", &catch_up.base,
                 &etcdserverpb__auth_status_response__descriptor) == NULL)
        return;
    slot = take_slot(c);
    if (slot != NULL) {
        error = download(c);
        mutex_lock(&c->rest->lock);
        *slot = NULL;
        mutex_unlock(&c->rest->lock);
    }
    if (error != ETCD_OK)
        rest_fail_service(c, error, NULL);
}

/* clang-format off */
const struct rest_route rest_snapshot_routes[] = {
    ROUTE(GET, "/snapshot", get_snapshot, "Download a snapshot", .roles = ROLE_BACKUP,
          .doc = "The same file as `t4 snapshot save` writes. It contains password "
                 "hashes. A failure during the download breaks the connection. Two can run at a time.",
          .params = FIELDS(OPTIONAL("serializable", BOOL, "Take what this server has, even without a leader.")),
          .media = MEDIA_BYTES),
    {0}};
/* clang-format on */
