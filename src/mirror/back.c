/*
 * back.c - the way back: repeats the revisions of a t4 server in an etcd.
 *
 * Each revision becomes one transaction, so the numbers stay equal as long as nothing else
 * changes etcd.  A lease that expired there would, so we keep all its leases alive.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "mirror/back.h"

#include <inttypes.h>

#include "base/env/env.h"
#include "base/memory.h"
#include "base/owned.h"
#include "pb/t4pb/mirror.pb-c.h"

#define UPKEEP_NS (250 * MILLISECOND)
#define SILENCE_NS (30 * SECOND)
/* etcd's limit of 128 operations applies to each path through nested transactions. */
#define FAN_OUT 32u
#define RENEWALS 256u /* keepalives in flight */
#define SAMPLES 128u  /* events of one revision to compare, at a round trip each */

struct run {
    struct way_back *b;
    struct response_header t4, etcd; /* at the start */
    struct client_stream *watch;
    bool is_writable;
    int64_t received, compacted;
    struct lease_ids leases; /* of etcd */
    uint64_t *due_ns;        /* their next renewals */
    uint64_t upkeep_ns;
};

static t4_status
needs_snapshot(struct error *error)
{
    error_wrap(error, "this etcd cannot follow with equal revisions");
    return error_hint(error, "go back by snapshot: t4 snapshot save, then etcdutl "
                             "snapshot restore; that etcd can follow");
}

/* --- leases and compaction ---------------------------------------------------------- */

static t4_status
grant(struct run *r, int64_t id, struct error *error)
{
    Etcdserverpb__LeaseGrantRequest q = ETCDSERVERPB__LEASE_GRANT_REQUEST__INIT;
    void *response = NULL;
    t4_status status = remote_lease_ttl(r->b->t4, id, ENDED_LEASE_TTL, &q.ttl, error);

    q.id = id;
    if (status == T4_OK)
        status =
            REMOTE_ASK(r->b->etcd, "Lease/LeaseGrant", &q, lease_grant, &response, error);
    remote_free(response);
    return status == T4_E_PRECONDITION ? T4_OK : status; /* it exists */
}

/* Revoking a lease with keys would use up a revision. */
static t4_status
revoke_if_empty(struct run *r, int64_t id, struct error *error)
{
    Etcdserverpb__LeaseTimeToLiveRequest look =
        ETCDSERVERPB__LEASE_TIME_TO_LIVE_REQUEST__INIT;
    Etcdserverpb__LeaseRevokeRequest revoke = ETCDSERVERPB__LEASE_REVOKE_REQUEST__INIT;
    Etcdserverpb__LeaseTimeToLiveResponse *lease;
    void *response = NULL;
    t4_status status;

    look.id = revoke.id = id;
    look.keys = true;
    status = REMOTE_ASK(r->b->etcd, "Lease/LeaseTimeToLive", &look, lease_time_to_live,
                        &lease, error);
    if (status == T4_OK && lease->n_keys == 0)
        status = REMOTE_ASK(r->b->etcd, "Lease/LeaseRevoke", &revoke, lease_revoke,
                            &response, error);
    remote_free(lease);
    remote_free(response);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

static t4_status
receive_renewal(struct run *r, struct client_stream *stream, uint64_t lease,
                struct error *error)
{
    Etcdserverpb__LeaseKeepAliveResponse *response;
    int code = client_stream_receive(stream,
                                     &etcdserverpb__lease_keep_alive_response__descriptor,
                                     REMOTE_TIMEOUT_NS, &response, error);

    if (response != NULL) {
        r->due_ns[lease] = posix_now_ns() + (uint64_t)response->ttl * (SECOND / 4);
        remote_free(response);
        return T4_OK;
    }
    if (code == 0)
        return error_set(error, T4_E_UNAVAILABLE, "etcd ended the keepalive stream");
    if (code != CLIENT_TIMEOUT || r->is_writable)
        return error->status;
    /* etcd waits for the revocation, which the fence prevents. */
    error_set(error, T4_E_TIMEOUT,
              "the lease %" PRIx64
              " has expired in the fenced etcd, which would delete its keys",
              (uint64_t)r->leases.id[lease]);
    return error_hint(
        error, "restart etcd, which resets its leases' TTLs, and try again at once");
}

/* The last renewal runs while t4 is fenced, so it must not cost a round trip per lease. */
static t4_status
renew_due(struct run *r, struct error *error)
{
    Etcdserverpb__LeaseKeepAliveRequest q = ETCDSERVERPB__LEASE_KEEP_ALIVE_REQUEST__INIT;
    struct client_stream *stream;
    uint64_t now = posix_now_ns(), sent[RENEWALS];
    t4_status status = T4_OK;

    if (client_stream_open(r->b->etcd, "/etcdserverpb.Lease/LeaseKeepAlive",
                           CLIENT_FOREVER, &stream, error) != 0)
        return error->status;
    for (uint64_t next = 0; next < r->leases.n && status == T4_OK;) {
        size_t n = 0;

        for (; next < r->leases.n && n < RENEWALS && status == T4_OK; next++) {
            if (r->due_ns[next] > now)
                continue;
            q.id = r->leases.id[next];
            sent[n++] = next;
            if (client_stream_send(stream, &q, error) != 0)
                status = error->status;
        }
        for (size_t i = 0; i < n && status == T4_OK; i++)
            status = receive_renewal(r, stream, sent[i], error);
    }
    /* etcd would count a cancelled stream as a failure. */
    if (status == T4_OK && client_stream_send_end(stream, error) == 0) {
        void *none;

        client_stream_receive(stream,
                              &etcdserverpb__lease_keep_alive_response__descriptor,
                              REMOTE_TIMEOUT_NS, &none, error);
        remote_free(none);
    }
    client_stream_close(stream);
    return status;
}

static t4_status
renew_leases(struct run *r, bool all, struct error *error)
{
    struct lease_ids ids;
    t4_status status = remote_leases(r->b->etcd, &ids, error);
    uint64_t *due_ns = mem_zalloc((ids.n + 1) * sizeof *due_ns);

    for (uint64_t i = 0, old = 0; i < ids.n && !all; i++) {
        while (old < r->leases.n && r->leases.id[old] < ids.id[i])
            old++;
        if (old < r->leases.n && r->leases.id[old] == ids.id[i])
            due_ns[i] = r->due_ns[old];
    }
    mem_free(r->leases.id);
    mem_free(r->due_ns);
    r->leases = ids;
    r->due_ns = due_ns;
    return status == T4_OK && ids.n > 0 ? renew_due(r, error) : status;
}

static t4_status
compact(struct run *r, struct error *error)
{
    Etcdserverpb__CompactionRequest q = ETCDSERVERPB__COMPACTION_REQUEST__INIT;
    void *response = NULL;
    t4_status status;

    q.revision = r->compacted;
    status = remote_compacted(r->b->t4, &q.revision, r->b->revision, error);
    if (status == T4_OK && q.revision > r->compacted)
        status = REMOTE_ASK(r->b->etcd, "KV/Compact", &q, compaction, &response, error);
    r->compacted = q.revision;
    remote_free(response);
    return status == T4_E_COMPACTED ? T4_OK : status;
}

static t4_status
upkeep(struct run *r, bool is_last, struct error *error)
{
    struct lease_ids wanted = {0};
    t4_status status;

    if (!r->b->progress(r->b))
        return error_set(error, T4_E_CANCELLED, "interrupted");
    if (!r->is_writable || (!is_last && posix_now_ns() < r->upkeep_ns))
        return T4_OK;
    status = renew_leases(r, is_last, error);
    if (status == T4_OK)
        status = remote_leases(r->b->t4, &wanted, error);
    for (uint64_t i = 0; i < wanted.n && status == T4_OK; i++)
        if (!lease_ids_contain(&r->leases, wanted.id[i]))
            status = grant(r, wanted.id[i], error);
    for (uint64_t i = 0; i < r->leases.n && status == T4_OK; i++)
        if (!lease_ids_contain(&wanted, r->leases.id[i]))
            status = revoke_if_empty(r, r->leases.id[i], error);
    mem_free(wanted.id);
    r->upkeep_ns = posix_now_ns() + UPKEEP_NS;
    return status == T4_OK ? compact(r, error) : status;
}

/* Runs once etcd has passed all comparisons. */
static t4_status
make_writable(struct run *r, struct error *error)
{
    bool fenced;

    if (r->is_writable)
        return T4_OK;
    if (remote_is_fenced(r->b->etcd, r->t4.cluster_id, &fenced, error) != T4_OK)
        return error->status;
    if (fenced && !r->b->unfence) {
        error_set(error, T4_E_PRECONDITION, "etcd is still fenced by the promotion");
        return error_hint(error, "make sure that no client uses etcd, and add --unfence");
    }
    if (fenced && (renew_leases(r, true, error) != T4_OK ||
                   remote_set_fence(r->b->etcd, r->t4.cluster_id, false, error) != T4_OK))
        return error->status;
    r->is_writable = true;
    return T4_OK;
}

/* --- revisions ---------------------------------------------------------------------- */

struct step {
    Etcdserverpb__RequestOp op;
    union {
        Etcdserverpb__PutRequest put;
        Etcdserverpb__DeleteRangeRequest delete;
        Etcdserverpb__TxnRequest txn;
    };
};

static void
describe_event(struct step *s, const Mvccpb__KeyValue *kv)
{
    if (kv->version > 0) {
        etcdserverpb__put_request__init(&s->put);
        s->put.key = kv->key;
        s->put.value = kv->value;
        s->put.lease = kv->lease;
        s->op.request_case = ETCDSERVERPB__REQUEST_OP__REQUEST_REQUEST_PUT;
        s->op.request_put = &s->put;
    } else {
        etcdserverpb__delete_range_request__init(&s->delete);
        s->delete.key = kv->key;
        s->op.request_case = ETCDSERVERPB__REQUEST_OP__REQUEST_REQUEST_DELETE_RANGE;
        s->op.request_delete_range = &s->delete;
    }
}

static void
describe_events(struct owned *memory, Etcdserverpb__TxnRequest *txn,
                Mvccpb__Event *const *events, size_t n)
{
    size_t share = 1;

    while (share * FAN_OUT < n)
        share *= FAN_OUT;
    etcdserverpb__txn_request__init(txn);
    txn->success = owned_add(memory, FAN_OUT * sizeof(void *));
    for (size_t i = 0; i < n; i += share) {
        struct step *s = owned_add(memory, sizeof *s);

        etcdserverpb__request_op__init(&s->op);
        txn->success[txn->n_success++] = &s->op;
        if (share == 1) {
            describe_event(s, events[i]->kv);
        } else {
            s->op.request_case = ETCDSERVERPB__REQUEST_OP__REQUEST_REQUEST_TXN;
            s->op.request_txn = &s->txn;
            describe_events(memory, &s->txn, events + i, n - i < share ? n - i : share);
        }
    }
}

static t4_status
send_events(struct run *r, Mvccpb__Event *const *events, size_t n, struct error *error)
{
    Etcdserverpb__TxnRequest *txn = owned_new(sizeof *txn, NULL);
    Etcdserverpb__TxnResponse *response;
    t4_status status;

    describe_events(owned_of(txn), txn, events, n);
    status = REMOTE_ASK(r->b->etcd, "KV/Txn", txn, txn, &response, error);
    if (status == T4_OK && response->header != NULL)
        r->b->revision = response->header->revision;
    remote_free(response);
    owned_free(txn);
    return status;
}

static t4_status
skipped(const struct run *r, struct error *error)
{
    error_set(error, T4_E_UNSUPPORTED, "t4 has no event for revision %" PRId64,
              r->b->revision + 1);
    return needs_snapshot(error);
}

static bool
is_put_again(Mvccpb__Event *const *events, size_t i, size_t n)
{
    return i + 1 < n && slice_equal(remote_key_value(events[i]->kv).key,
                                    remote_key_value(events[i + 1]->kv).key);
}

static t4_status
repeat(struct run *r, Mvccpb__Event *const *events, size_t n, struct error *error)
{
    t4_status status =
        r->received == r->b->revision + 1 ? make_writable(r, error) : skipped(r, error);

    if (status != T4_OK)
        return status;
    for (size_t i = 0; i < n; i++)
        if (is_put_again(events, i, n)) {
            error_set(error, T4_E_UNSUPPORTED,
                      "revision %" PRId64
                      " deletes a key and puts it again, which etcd refuses",
                      r->received);
            return needs_snapshot(error);
        }
    status = send_events(r, events, n, error);
    if (status == T4_E_NOTFOUND) { /* a lease */
        for (size_t i = 0; i < n; i++)
            if (events[i]->kv->lease != 0 &&
                grant(r, events[i]->kv->lease, error) != T4_OK)
                return error->status;
        status = send_events(r, events, n, error);
    }
    if (status == T4_E_INVALID || status == T4_E_NOSPACE) {
        error_wrap(error, "revision %" PRId64 " exceeds a limit of etcd", r->received);
        return error_hint(error,
                          "raise that limit and try again, or go back by snapshot");
    }
    if (status != T4_OK || r->b->revision == r->received)
        return status;
    error_set(error, T4_E_CORRUPT,
              "something else has changed it, so revision %" PRId64 " became %" PRId64,
              r->received, r->b->revision);
    return needs_snapshot(error);
}

static t4_status
differs(const struct run *r, struct error *error)
{
    error_set(error, T4_E_CORRUPT, "its revision %" PRId64 " is not t4's",
              r->b->revision);
    return needs_snapshot(error);
}

static t4_status
compare(struct run *r, Mvccpb__Event *const *events, size_t n, struct error *error)
{
    for (size_t i = 0; i < n; i += 1 + n / SAMPLES) {
        Etcdserverpb__RangeRequest q = ETCDSERVERPB__RANGE_REQUEST__INIT;
        Etcdserverpb__RangeResponse *response;
        struct key_value ours = remote_key_value(events[i]->kv), theirs = {0};
        bool same;

        if (is_put_again(events, i, n))
            continue;
        q.key = events[i]->kv->key;
        if (REMOTE_ASK(r->b->etcd, "KV/Range", &q, range, &response, error) != T4_OK)
            return error->status;
        if (response->n_kvs > 0)
            theirs = remote_key_value(response->kvs[0]);
        same = wire_same_version(&ours, &theirs);
        remote_free(response);
        if (!same)
            return differs(r, error);
    }
    return T4_OK;
}

static t4_status
take_response(struct run *r, const Etcdserverpb__WatchResponse *w, struct error *error)
{
    t4_status status = T4_OK;

    for (size_t first = 0, end = 0; end < w->n_events && status == T4_OK; first = end) {
        r->received = w->events[first]->kv->mod_revision;
        while (end < w->n_events && w->events[end]->kv->mod_revision == r->received)
            end++;
        status = (r->received == r->etcd.revision ? compare : repeat)(
            r, w->events + first, end - first, error);
        if (status == T4_OK)
            status = upkeep(r, false, error);
    }
    return status;
}

static t4_status
follow_until(struct run *r, int64_t revision, struct error *error)
{
    uint64_t heard_ns = posix_now_ns();
    t4_status status = T4_OK;

    while (status == T4_OK && r->received < revision) {
        Etcdserverpb__WatchResponse *w;

        status = remote_watch_next(r->watch, REMOTE_POLL_NS, &w, error);
        if (w != NULL) {
            status = take_response(r, w, error);
            heard_ns = posix_now_ns();
        } else if (status == T4_OK) {
            status = revision < INT64_MAX && posix_now_ns() - heard_ns > SILENCE_NS
                         ? skipped(r, error)
                         : upkeep(r, false, error);
        }
        remote_free(w);
    }
    return status;
}

/* --- the whole run ------------------------------------------------------------------ */

/* The mirror would copy each of our writes, and we would send it again. */
static t4_status
refuse_mirror(struct client *t4, struct error *error)
{
    T4__V1__MirrorStatusRequest q = T4__V1__MIRROR_STATUS_REQUEST__INIT;
    T4__V1__MirrorResponse *response;
    t4_status status = remote_ask(t4, "/t4.v1.Mirror/Status", &q,
                                  &t4__v1__mirror_response__descriptor, &response, error);

    if (status == T4_OK && strcmp(response->state, "promoted") != 0) {
        status = error_set(error, T4_E_INVALID,
                           "t4 is still a mirror, so etcd has all the data");
        error_hint(error, "point the clients at etcd again");
    }
    remote_free(response);
    return status == T4_E_PRECONDITION ? T4_OK : status;
}

/* A cheap check of the whole state, at etcd's revision. */
static t4_status
compare_totals(struct run *r, struct error *error)
{
    struct way_back *b = r->b;
    struct users_version ours, theirs;
    struct response_header now;
    int64_t in_t4, in_etcd;

    if (remote_key_count(b->t4, b->revision, &in_t4, error) != T4_OK ||
        remote_key_count(b->etcd, 0, &in_etcd, error) != T4_OK ||
        remote_header(b->etcd, &now, error) != T4_OK ||
        remote_users_version(b->t4, &ours, error) != T4_OK ||
        remote_users_version(b->etcd, &theirs, error) != T4_OK)
        return error->status;
    b->users_may_differ = ours.value != theirs.value;
    return in_t4 == in_etcd && now.revision == b->revision ? T4_OK : differs(r, error);
}

static t4_status
begin(struct run *r, struct error *error)
{
    struct way_back *b = r->b;

    if (remote_header(b->etcd, &r->etcd, error) != T4_OK)
        return remote_explain(error);
    if (refuse_mirror(b->t4, error) != T4_OK ||
        remote_header(b->t4, &r->t4, error) != T4_OK)
        return error->status;
    b->revision = r->etcd.revision;
    if (r->t4.cluster_id == r->etcd.cluster_id)
        return error_set(error, T4_E_INVALID,
                         "both endpoints belong to the same database");
    if (b->revision > r->t4.revision)
        return differs(r, error);
    if (compare_totals(r, error) != T4_OK)
        return error->status;
    return remote_watch(b->t4, b->revision, &r->watch, &r->received, error);
}

static t4_status
catch_up(struct run *r, struct error *error)
{
    if (remote_header(r->b->t4, &r->t4, error) != T4_OK ||
        follow_until(r, r->t4.revision, error) != T4_OK ||
        make_writable(r, error) != T4_OK)
        return error->status;
    return upkeep(r, r->b->t4_may_be_fenced, error);
}

static t4_status
finish(struct run *r, struct error *error)
{
    if (catch_up(r, error) != T4_OK) /* a second pass shortens the pause */
        return error->status;
    r->b->t4_may_be_fenced = true;
    if (remote_set_fence(r->b->t4, r->etcd.cluster_id, true, error) != T4_OK ||
        catch_up(r, error) != T4_OK)
        return error->status;
    return compare_totals(r, error);
}

t4_status
way_back_run(struct way_back *b, struct error *error)
{
    struct run r = {.b = b};
    t4_status status = begin(&r, error);

    if (status == T4_OK)
        status = catch_up(&r, error);
    b->has_caught_up = status == T4_OK;
    if (status == T4_OK)
        status = b->finish ? finish(&r, error) : follow_until(&r, INT64_MAX, error);
    client_stream_close(r.watch);
    mem_free(r.leases.id);
    mem_free(r.due_ns);
    if (status != T4_E_COMPACTED)
        return status;
    error_set(error, status, "t4 has compacted past etcd's revision %" PRId64,
              b->revision);
    return needs_snapshot(error);
}
