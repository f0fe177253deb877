/*
 * snapshot.c - the whole state as an etcd database file, piece by piece.
 *
 * The node builds the file on its own thread (node/whole_state.c).  The transport then
 * takes the pieces at its client's pace.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/assert.h"
#include "base/memory.h"
#include "format/codec/codec.h"
#include "node/cluster.h"
#include "service/service_int.h"

static enum etcd_error
permit(const struct service_snapshot *d, bool running)
{
    struct service_request r = {
        .op = SERVICE_SNAPSHOT, .caller = d->caller, .running = running};

    if (node_is_diverged(d->service->node))
        return ETCD_DIVERGED;
    return running ? service_permit(d->service, &r) : service_permit_now(d->service, &r);
}

enum etcd_error
service_snapshot_begin(struct service *s, struct service_snapshot *d,
                       const struct caller *caller)
{
    d->service = s;
    d->caller = caller;
    return node_has_stopped(s->node) ? ETCD_STOPPED : permit(d, false);
}

static void
build(struct job *job)
{
    struct service_snapshot *d = container_of(job, struct service_snapshot, state.job);
    struct node *n = d->service->node;
    enum etcd_error error = node_snapshot(n, &d->state, &d->file, &d->left);

    if (error == ETCD_OK)
        d->hash = sha256_stream_new();
    d->built(d, service_error_for_client(d->service, error));
}

bool
service_snapshot_build(struct service_snapshot *d,
                       void (*built)(struct service_snapshot *d, enum etcd_error error))
{
    d->built = built;
    d->state.job.run = build;
    d->state.account = service_account_of(d->service, d->caller);
    return node_state_submit(d->service->node, &d->state);
}

enum etcd_error
service_snapshot_next(struct service_snapshot *d, uint8_t *piece, size_t room, size_t *n)
{
    struct env *env = node_env(d->service->node);
    size_t wanted = d->left < room ? (size_t)d->left : room;
    enum etcd_error error = permit(d, true);

    ASSERT(room >= SHA256_BYTES && !d->is_complete);
    if (error != ETCD_OK)
        return error;
    if (d->left == 0) { /* etcd's tools expect the file's SHA-256 at its end */
        sha256_end(d->hash, piece);
        *n = SHA256_BYTES;
        d->is_complete = true;
        return ETCD_OK;
    }
    if (env->pread(env->state, d->file, piece, wanted, d->offset, n, NULL) != T4_OK ||
        *n != wanted)
        return ETCD_TEMPORARY_FAILED;
    sha256_add(d->hash, slice_of(piece, wanted));
    d->offset += wanted;
    d->left -= wanted;
    return ETCD_OK;
}

void
service_snapshot_cancel(struct service_snapshot *d)
{
    atomic_store(&d->state.cancelled, true);
}

bool
service_snapshot_is_cancelled(const struct service_snapshot *d)
{
    return atomic_load(&d->state.cancelled);
}

void
service_snapshot_end(struct service_snapshot *d)
{
    if (d->file != NULL)
        node_state_discard(d->service->node, d->file);
    sha256_stream_free(d->hash);
}
