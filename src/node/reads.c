/*
 * reads.c - reads at the published state.
 *
 * No lock of the pipeline is taken.  Threads: any.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "data/txn/page.h"
#include "node/node_int.h"
#include "node/published.h"
#include "node/quotas.h"
#include "node/sample.h"

/* What a transaction may take for each of max_keys, as a range may. */
#define BRIEF_STEPS_PER_KEY 10u
#define BRIEF_BYTES_PER_KEY 1024u

/*
 * We take the revision before the data, so a client that lists and then watches from the
 * header's revision + 1 misses nothing. If a compaction passes that revision in between,
 * we start over.
 */
t4_status
node_begin_read(struct node *n, struct published *now, struct response_header *header,
                struct mvcc_reader *reader)
{
    for (;;) {
        t4_status status;

        *now = publication_now(&n->publication);
        *header = core_header(&n->core, now->revision);
        status = mvcc_read_begin(n->core.mvcc, reader);
        if (status != T4_OK || mvcc_compacted(n->core.mvcc) <= now->revision)
            return status;
        mvcc_read_end(reader);
    }
}

/* Begins the read of a range or else a transaction, on an engine that has its data. */
static enum etcd_error
begin_filled(struct node *n, const struct range_request *range,
             const struct txn_request *txn, struct published *now,
             struct response_header *header, struct mvcc_reader *reader)
{
    for (;;) {
        uint32_t epoch = atomic_load(&n->filling.epoch);
        enum etcd_error error = epoch == 0 ? ETCD_OK
                                : range != NULL
                                    ? filling_confirm_range(&n->filling, range)
                                    : filling_confirm_txn(&n->filling, txn);

        if (error == ETCD_OK)
            error = etcd_read_error(node_begin_read(n, now, header, reader));
        if (error != ETCD_OK || epoch == atomic_load(&n->filling.epoch))
            return error;
        mvcc_read_end(reader);
    }
}

/* The reader comes first: its engine keeps only the newest version of a record. */
enum etcd_error
node_prefix_bytes(struct node *n, struct t4_slice prefix, int64_t *bytes)
{
    struct mvcc_reader reader;
    struct buffer ikey = {0};
    struct version v;
    uint64_t figure;
    t4_status status = mvcc_read_begin(n->core.mvcc, &reader);

    *bytes = -1;
    if (status != T4_OK)
        return etcd_read_error(status);
    buffer_printf(&ikey, "%c" PREFIX_USE_KEY, SPACE_SYSTEM);
    buffer_append_slice(&ikey, prefix);
    status = mvcc_get(&reader, buffer_slice(&ikey),
                      publication_now(&n->publication).index, &v);
    if (status == T4_OK && prefix_use_decode(v.value, &figure))
        *bytes = (int64_t)figure;
    mvcc_read_end(&reader);
    buffer_free(&ikey);
    return etcd_read_error(status);
}

enum etcd_error
node_sample(struct node *n, struct t4_slice key, struct t4_slice range_end,
            struct mvcc_sample *s, int64_t *revision)
{
    struct range_request range = {.key = key, .range_end = range_end};
    struct response_header header;
    struct mvcc_reader reader;
    struct published now;
    enum etcd_error error = begin_filled(n, &range, NULL, &now, &header, &reader);
    t4_status status;

    if (error != ETCD_OK)
        return error;
    *revision = now.revision;
    status = mvcc_sample(&reader, key, range_end, now.revision, s);
    mvcc_read_end(&reader);
    return status == T4_E_CANCELLED ? ETCD_STOPPED : etcd_read_error(status);
}

static enum etcd_error
read_range(struct node *n, const struct range_request *r, uint32_t max_keys,
           bool avoids_disk, bool *too_long, struct budget *budget, struct chain *out)
{
    struct published now;
    struct response_header header;
    struct mvcc_reader reader;
    enum etcd_error error = begin_filled(n, r, NULL, &now, &header, &reader);

    if (error != ETCD_OK)
        return error;
    mvcc_avoid_disk(&reader, avoids_disk);
    error =
        range_read(&reader, r, now.revision, &header, max_keys, too_long, budget, out);
    mvcc_read_end(&reader);
    return error;
}

static bool
is_early_page(struct node *n, const struct range_request *r)
{
    return !filling_is_complete(&n->filling) && range_is_page(r);
}

/* Which keys a page needs depends on its revision, so that is fixed first.  May block. */
static enum etcd_error
read_early_page(struct node *n, const struct range_request *r, struct budget *budget,
                struct chain *out)
{
    for (;;) {
        uint32_t epoch = atomic_load(&n->filling.epoch);
        int64_t latest = publication_now(&n->publication).revision, count;
        struct response_header header = core_header(&n->core, latest);
        struct mvcc_reader reader;
        enum etcd_error error =
            r->revision > latest
                ? ETCD_FUTURE_REVISION
                : filling_confirm_page(&n->filling, r,
                                       r->revision > 0 ? r->revision : latest, &count);
        bool is_same_engine;

        if (error == ETCD_OK)
            error = etcd_read_error(mvcc_read_begin(n->core.mvcc, &reader));
        if (error != ETCD_OK)
            return error;
        is_same_engine = epoch == atomic_load(&n->filling.epoch);
        if (is_same_engine)
            error = range_read_page(&reader, r, latest, &header, count, budget, out);
        mvcc_read_end(&reader);
        if (is_same_engine)
            return error;
    }
}

static enum etcd_error
serve_range(struct node *n, const struct range_request *r, uint32_t max_keys,
            bool avoids_disk, bool *too_long, struct budget *budget, struct chain *out)
{
    enum etcd_error error = ETCD_OK;

    do {
        bool is_early = is_early_page(n, r);

        if (too_long != NULL)
            *too_long = is_early && max_keys > 0;
        if (!is_early)
            error = read_range(n, r, max_keys, avoids_disk, too_long, budget, out);
        else
            error = max_keys > 0 ? ETCD_OK : read_early_page(n, r, budget, out);
        /* The newest revision is never compacted, so a compaction overtook us. */
    } while (error == ETCD_COMPACTED && r->revision <= 0);
    if ((too_long != NULL && *too_long) || (avoids_disk && error == ETCD_READ_FAILED))
        return error; /* counted when it is repeated */
    metric_add(&n->core.metrics, METRIC_REQUESTS_RANGE, 1);
    if (error != ETCD_OK)
        metric_add(&n->core.metrics, METRIC_REQUESTS_FAILED, 1);
    return error;
}

enum etcd_error
node_range(struct node *n, const struct range_request *r, uint32_t max_keys,
           bool *too_long, struct budget *budget, struct chain *out)
{
    return serve_range(n, r, max_keys, false, too_long, budget, out);
}

/* False: a compaction overtook a read of the newest revision, which is never compacted. */
static bool
chunk_stands(const struct range_request *r, const struct range_progress *p,
             enum etcd_error e)
{
    return e != ETCD_COMPACTED || r->revision > 0 || p->next.len > 0;
}

enum etcd_error
node_range_chunk(struct node *n, const struct range_request *r, size_t max_bytes,
                 uint32_t max_keys, struct range_progress *p,
                 struct response_header *header, struct chain *out)
{
    struct response_header now_header;
    struct mvcc_reader reader;
    struct published now;
    enum etcd_error e;

    do {
        bool first = p->next.len == 0;

        e = begin_filled(n, r, NULL, &now, &now_header, &reader);
        if (e != ETCD_OK)
            return e;
        if (first) {
            *header = now_header;
            p->revision = r->revision > 0 ? r->revision : now.revision;
            metric_add(&n->core.metrics, METRIC_REQUESTS_RANGE, 1);
        }
        e = p->revision > now.revision
                ? ETCD_FUTURE_REVISION
                : range_read_chunk(&reader, r, max_bytes, max_keys, p, out);
        mvcc_read_end(&reader);
    } while (!chunk_stands(r, p, e));
    if (e != ETCD_OK)
        metric_add(&n->core.metrics, METRIC_REQUESTS_FAILED, 1);
    return e;
}

static bool
no_lease(void *, int64_t)
{
    return false; /* a read-only transaction never asks */
}

static enum etcd_error
serve_txn(struct node *n, const struct txn_request *r, uint32_t max_keys,
          bool avoids_disk, bool *too_long, struct budget *budget, struct chain *out)
{
    struct budget brief = {.max_steps = max_keys * BRIEF_STEPS_PER_KEY,
                           .max_bytes = (uint64_t)max_keys * BRIEF_BYTES_PER_KEY};
    struct txn_leases leases = {no_lease, NULL};
    struct response_header header;
    struct mvcc_reader reader;
    struct published now;
    struct txn *txn;
    enum etcd_error error;

    /* etcd treats any nested transaction as a write. */
    if (atomic_load_explicit(&n->limits.corrupt, memory_order_relaxed) &&
        txn_is_nested(r)) {
        metric_add(&n->core.metrics, METRIC_REQUESTS_TXN, 1);
        metric_add(&n->core.metrics, METRIC_REQUESTS_FAILED, 1);
        return ETCD_CORRUPT;
    }
    error = begin_filled(n, NULL, r, &now, &header, &reader);
    if (error != ETCD_OK)
        return error;
    mvcc_avoid_disk(&reader, avoids_disk);
    txn = txn_new(now.index);
    txn_begin(txn, &reader, &leases, now.revision, mvcc_compacted(n->core.mvcc), &header);
    txn_use_budget(txn, max_keys > 0 ? &brief : budget);
    error = txn_txn(txn, r, out);
    txn_delete(txn);
    mvcc_read_end(&reader);
    *too_long = max_keys > 0 && (error == ETCD_OVER_LIMIT || error == ETCD_TOO_MUCH_WORK);
    if (*too_long || (avoids_disk && error == ETCD_READ_FAILED))
        return *too_long ? ETCD_OK : error; /* counted when it is repeated */
    metric_add(&n->core.metrics, METRIC_REQUESTS_TXN, 1);
    if (error != ETCD_OK) {
        chain_free(out);
        metric_add(&n->core.metrics, METRIC_REQUESTS_FAILED, 1);
    }
    return error;
}

enum etcd_error
node_txn_read_only(struct node *n, const struct txn_request *r, uint32_t max_keys,
                   bool *too_long, struct budget *budget, struct chain *out)
{
    return serve_txn(n, r, max_keys, false, too_long, budget, out);
}

enum etcd_error
node_read_from_memory(struct node *n, const struct range_request *range,
                      const struct txn_request *txn, uint32_t max_keys, bool *too_long,
                      struct chain *out)
{
    return range != NULL ? serve_range(n, range, max_keys, true, too_long, NULL, out)
                         : serve_txn(n, txn, max_keys, true, too_long, NULL, out);
}

struct workers *
node_disk_workers(struct node *n)
{
    return n->evaluation.rehearsals.disk_workers;
}

/* --- is it here? ---------------------------------------------------------------------------- */

enum hydration_answer
node_range_ready(struct node *n, const struct range_request *r, struct hydration_wait *w)
{
    bool needs_proof = !r->serializable; /* another thread may free r once it waits */
    enum hydration_answer answer = HYDRATION_READY;

    if (is_early_page(n, r)) {
        int64_t latest = publication_now(&n->publication).revision;

        if (r->revision <= latest)
            answer = filling_page_ready(&n->filling, r,
                                        r->revision > 0 ? r->revision : latest, w);
    } else {
        answer = filling_range_ready(&n->filling, r, w);
    }
    /* Renew the lease during the fetch.  The caller still checks it after the read (I5). */
    if (answer == HYDRATION_WAITS && needs_proof)
        core_is_proven(&n->core);
    return answer;
}

enum hydration_answer
node_txn_ready(struct node *n, const struct txn_request *r, struct hydration_wait *w)
{
    return filling_txn_ready(&n->filling, r, w);
}

enum etcd_error
node_hydration_error(t4_status status)
{
    return filling_error(status);
}

/* --- is it proven? -------------------------------------------------------------------------- */

bool
node_is_proven(struct node *n)
{
    return n->core.member == NULL && core_is_proven(&n->core);
}

bool
node_when_proven(struct node *n, struct leadership_wait *w)
{
    w->term = 0;
    if (n->core.member != NULL)
        return n->core.confirm(n->core.member, w);
    core_stir(&n->core); /* the keeper times the wait out */
    return n->core.leadership != NULL && leadership_when_proven(n->core.leadership, w);
}

bool
node_has_format(const struct node *n, uint32_t data_format)
{
    return n->core.identity.format >= data_format;
}

int64_t
node_compacted_revision(struct node *n)
{
    return publication_now(&n->publication).compacted;
}

/* --- users and roles ---------------------------------------------------------------- */

struct accounts *
node_accounts(struct node *n)
{
    return publication_accounts(&n->publication);
}

void
node_on_accounts(struct node *n, void (*fn)(void *arg), void *arg)
{
    struct publication *p = &n->publication;

    mutex_lock(&p->observer.lock);
    p->observer.fn = fn;
    p->observer.arg = arg;
    mutex_unlock(&p->observer.lock);
}

uint64_t
node_accounts_serial(const struct node *n)
{
    return atomic_load(&n->publication.accounts_serial);
}

bool
node_auth_is_enabled(const struct node *n)
{
    return atomic_load(&n->publication.auth_enabled);
}

void
node_database_id(const struct node *n, char out[NODE_DATABASE_ID_BYTES])
{
    snprintf(out, NODE_DATABASE_ID_BYTES, "%016" PRIx64 "%016" PRIx64,
             n->core.identity.cluster_id, n->core.identity.lineage);
}

struct wal *
node_log(struct node *n, uint64_t *committed)
{
    *committed = publication_now(&n->publication).index;
    return n->core.wal;
}

/* --- reads of the evaluated state --------------------------------------------------- */

void
node_leave_role(struct node *n)
{
    role_leave(&n->role);
    intake_wake(&n->intake);
}

struct mirror_record
node_mirror_record(struct node *n)
{
    struct mirror_record record = role_take(&n->role)->mirror;

    node_leave_role(n);
    return record;
}

int64_t
node_lease_ttl(struct node *n, int64_t id)
{
    const struct lease *l = lease_find(role_take(&n->role)->leases, id);
    int64_t ttl = l != NULL ? l->ttl : 0;

    node_leave_role(n);
    return ttl;
}

int64_t *
node_lease_ids(struct node *n, uint64_t *count)
{
    int64_t *ids = lease_ids_by_expiry(role_take(&n->role)->leases, count);

    node_leave_role(n);
    return ids;
}
