/*
 * copy.c - copies what a watch does not show: snapshots, users, leases and compactions.
 *
 * etcd reveals password hashes only in a snapshot, so each change of users costs one.
 *
 * SPDX-License-Identifier: Apache-2.0
 */

#include "base/log.h"
#include "base/memory.h"
#include "data/snapshot/adopt.h"
#include "data/sort/sort.h"
#include "mirror/mirror_int.h"
#include "node/restore.h"

#define SILENCE_NS (60 * SECOND)

/* --- snapshots ---------------------------------------------------------------------- */

static t4_status
receive(struct mirror *m, struct client_stream *stream, struct env_file *file,
        struct error *error)
{
    struct env *env = node_env(m->node);
    uint64_t heard_ns = mirror_now(m);
    t4_status status = T4_OK;

    while (status == T4_OK) {
        Etcdserverpb__SnapshotResponse *r;
        int code =
            client_stream_receive(stream, &etcdserverpb__snapshot_response__descriptor,
                                  REMOTE_POLL_NS, &r, error);

        if (r != NULL) {
            status = env->pwrite(env->state, file, r->blob.data, r->blob.len,
                                 m->copied_bytes, error);
            m->copied_bytes += r->blob.len;
            heard_ns = mirror_now(m);
            remote_free(r);
        } else if (code != CLIENT_TIMEOUT || mirror_now(m) - heard_ns > SILENCE_NS) {
            return code == 0 ? T4_OK : error->status;
        }
        if (mirror_is_over(m))
            status = error_set(error, T4_E_CANCELLED, "the mirror is stopping");
    }
    return status;
}

static t4_status
download(struct mirror *m, struct client *c, struct snapshot_file **out,
         struct error *error)
{
    Etcdserverpb__SnapshotRequest request = ETCDSERVERPB__SNAPSHOT_REQUEST__INIT;
    struct env *env = node_env(m->node);
    char *path = temporary_path(env, node_temporary_dir(m->node));
    struct client_stream *stream;
    struct env_file *file;
    t4_status status =
        env->open(env->state, path, ENV_CREATE | ENV_EXCLUSIVE, &file, error);

    m->copied_bytes = 0;
    if (status == T4_OK) {
        if (client_stream_open(c, "/etcdserverpb.Maintenance/Snapshot", CLIENT_FOREVER,
                               &stream, error) != 0 ||
            client_stream_send(stream, &request, error) != 0 ||
            client_stream_send_end(stream, error) != 0)
            status = error->status;
        else
            status = receive(m, stream, file, error);
        client_stream_close(stream);
        env->close(env->state, file);
    }
    if (status == T4_OK)
        status = snapshot_open(env, path, false, out, error);
    metric_add(node_metrics(m->node), METRIC_MIRROR_SNAPSHOTS, status == T4_OK);
    env->unlink(env->state, path, NULL);
    mem_free(path);
    return status;
}

static t4_status
adopt_users(struct mirror *m, struct snapshot_file *f, struct error *error)
{
    struct accounts *present = node_accounts(m->node);
    struct auth_records records = {0};
    t4_status status = snapshot_account_changes(f, present, &records, error);

    if (status == T4_OK)
        status = mirror_commit(m, &(struct mirror_change){.accounts = &records}, error);
    if (status == T4_OK && records.n > 0)
        LOG_INFO("copied etcd's users and roles", NULL);
    auth_records_free(&records);
    accounts_unref(present);
    return status;
}

static t4_status
adopt_keys(struct mirror *m, struct snapshot_file *f, struct error *error)
{
    struct mirror_record record = {MIRROR_FOLLOWING, .cluster_id = m->etcd};
    struct node_restore_request request = {.origin = origin_of_task("mirror"),
                                           .mirror = &record};
    t4_status status =
        snapshot_state_open(f, node_temporary_dir(m->node), &request.foreign, error);

    if (status == T4_OK && request.foreign->revision > m->applied)
        status = node_restore(m->node, &request, &(struct node_restored){0}, error);
    else if (status == T4_OK) /* etcd has never had a key */
        status = mirror_set_phase(m, MIRROR_FOLLOWING, error);
    snapshot_state_close(request.foreign);
    mirror_note_applied(m);
    if (status == T4_OK)
        LOG_INFO("copied a snapshot of etcd", "revision", log_i64(m->applied).text, NULL);
    return status;
}

/* Users come first, so that no new key is served under old permissions. */
static t4_status
copy_snapshot(struct mirror *m, struct client *c, bool with_keys, struct error *error)
{
    struct snapshot_file *f = NULL;
    t4_status status = download(m, c, &f, error);

    if (status == T4_OK)
        status = adopt_users(m, f, error);
    if (status == T4_OK && with_keys)
        status = adopt_keys(m, f, error);
    snapshot_close(f);
    if (status == T4_OK)
        return T4_OK;
    error->status = T4_E_IO; /* a damaged download must not pass for divergence */
    return error_wrap(error, "cannot copy a snapshot of %s", client_endpoint(c));
}

t4_status
mirror_copy(struct mirror *m, struct client *c, enum copy_what what, struct error *error)
{
    struct users_version theirs;
    t4_status status;

    mutex_lock(&m->snapshot_lock);
    m->is_copying = what == COPY_EVERYTHING;
    status = remote_users_version(c, &theirs, error);
    if (status == T4_OK &&
        (what == COPY_EVERYTHING || theirs.value != m->users_version ||
         (what == COPY_PASSWORDS && !theirs.is_exact && theirs.value != NO_USERS)))
        status = copy_snapshot(m, c, what == COPY_EVERYTHING, error);
    /* A hash can return to an old value, so it must be the snapshot's own. */
    if (status == T4_OK && !theirs.is_exact && theirs.value != m->users_version) {
        struct users_version after;

        if (remote_users_version(c, &after, error) != T4_OK ||
            after.value != theirs.value)
            theirs.value = 0;
    }
    if (status == T4_OK) {
        m->users_version = theirs.value;
        m->has_exact_users = theirs.is_exact;
    }
    m->is_copying = false;
    mutex_unlock(&m->snapshot_lock);
    mirror_wake_forwarder(m);
    return status;
}

/* --- leases and compactions --------------------------------------------------------- */

/* A client may have reused an id with another TTL, which only `thorough` finds. */
static t4_status
list_lease_changes(struct mirror *m, struct client *c, bool thorough,
                   struct buffer *changes, struct error *error)
{
    uint64_t n;
    int64_t *ours =
        node_lease_ids(m->node, &n); /* first, or a new lease would seem revoked */
    struct lease_ids theirs;
    t4_status status = remote_leases(c, &theirs, error);

    for (uint64_t i = 0; i < n && status == T4_OK; i++)
        if (!lease_ids_contain(&theirs, ours[i]))
            buffer_append(changes, &(struct mirror_lease){ours[i], 0},
                          sizeof(struct mirror_lease));
    for (uint64_t i = 0; i < theirs.n && status == T4_OK; i++) {
        struct mirror_lease lease = {.id = theirs.id[i]};

        if (m->stopping) {
            status = error_set(error, T4_E_CANCELLED, "the mirror is stopping");
        } else if (thorough || node_lease_ttl(m->node, lease.id) == 0) {
            status = remote_lease_ttl(c, lease.id, ENDED_LEASE_TTL, &lease.ttl, error);
            buffer_append(changes, &lease, sizeof lease);
        }
    }
    mem_free(ours);
    mem_free(theirs.id);
    return status;
}

t4_status
mirror_copy_rest(struct mirror *m, struct client *c, bool thorough, struct error *error)
{
    struct mirror_change change = {0};
    struct buffer leases = {0};
    struct node_status ours;
    t4_status status =
        mirror_copy(m, c, thorough ? COPY_PASSWORDS : COPY_CHANGED_USERS, error);

    node_status(m->node, &ours);
    change.compact_to = ours.compacted_revision;
    if (status == T4_OK)
        status = remote_compacted(c, &change.compact_to, ours.revision, error);
    if (status == T4_OK)
        status = list_lease_changes(m, c, thorough, &leases, error);
    change.leases = (const void *)leases.data;
    change.n_leases = leases.len / sizeof *change.leases;
    if (status == T4_OK &&
        (change.n_leases > 0 || change.compact_to != ours.compacted_revision))
        status = mirror_commit(m, &change, error);
    buffer_free(&leases);
    return status;
}
