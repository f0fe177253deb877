/*
 * mirroring.c - logs the changes that come from a mirrored etcd, and refuses all others.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/txn/stepwise.h"
#include "format/wire/decode.h"
#include "node/evaluation/evaluation_int.h"

void
mirroring_set(struct evaluation *e, struct mirror_record record)
{
    e->mirror = record;
    e->core->is_mirror = mirror_is_active(record.phase);
}

bool
mirroring_refuses(const struct node_request *r)
{
    return (request_changes_data(r) && !r->dry_run) || r->op == NODE_LEASE_KEEPALIVE ||
           (r->op == NODE_ACCOUNTS && r->accounts.op >= ACCOUNTS_ENABLE);
}

/* --- keys --------------------------------------------------------------------------- */

static enum etcd_error
compare(struct evaluation *e, const struct key_value *theirs)
{
    struct key_value ours;
    enum etcd_error error = txn_get(e->txn, theirs->key, 0, &ours);

    if (error != ETCD_OK || wire_same_version(&ours, theirs))
        return error;
    return ETCD_CORRUPT;
}

/* We compute versions ourselves, so that a different history shows up at once. */
static enum etcd_error
repeat(struct evaluation *e, const struct key_value *kv)
{
    struct put_request put = {.key = kv->key, .value = kv->value, .lease = kv->lease};
    size_t before = txn_count_writes(e->txn);
    enum etcd_error error = txn_validate_put(&put);
    struct chain unused;

    chain_init(&unused);
    if (error == ETCD_OK && kv->version > 0)
        error = txn_put(e->txn, &put, &unused);
    else if (error == ETCD_OK)
        error = txn_delete_range(e->txn, &(struct delete_range_request){.key = kv->key},
                                 &unused);
    chain_free(&unused);
    if (error != ETCD_OK)
        return error;
    return txn_count_writes(e->txn) > before ? compare(e, kv) : ETCD_CORRUPT;
}

static enum etcd_error
log_revision(struct evaluation *e, const struct mirror_event *events, size_t n)
{
    enum etcd_error error = ETCD_OK;
    struct effects f = {0};

    if (events->kv.mod_revision != e->now.revision + 1)
        return ETCD_CORRUPT;
    if (e->limits->disk_full)
        return ETCD_NO_SPACE;
    for (size_t i = 0; i < n && error == ETCD_OK; i++)
        if (events[i].kv.lease != 0 && !node_evaluated_has_lease(e, events[i].kv.lease))
            error = leases_copy(e, events[i].kv.lease, events[i].ttl);
    if (error != ETCD_OK || (error = leases_begin_txn(e)) != ETCD_OK)
        return error;
    for (size_t i = 0; i < n && error == ETCD_OK; i++)
        error = repeat(e, &events[i].kv);
    if (error == ETCD_OK) {
        f.mutation = txn_mutations(e->txn, &f.n, &f.new_revision);
        error = apply_effects(e, &f);
    }
    mvcc_read_end(&e->reader);
    apply_hand_over(e);
    return error;
}

static enum etcd_error
log_events(struct evaluation *e, const struct mirror_change *c)
{
    enum etcd_error error = ETCD_OK;

    for (size_t first = 0, end = 0; end < c->n_events && error == ETCD_OK; first = end) {
        while (end < c->n_events &&
               c->events[end].kv.mod_revision == c->events[first].kv.mod_revision)
            end++;
        error = log_revision(e, c->events + first, end - first);
    }
    return error;
}

/* A transaction may write a key twice, and only its last event must match. */
static bool
is_superseded(const struct mirror_change *c, size_t i)
{
    for (size_t later = i + 1; later < c->n_events; later++)
        if (slice_equal(c->events[later].kv.key, c->events[i].kv.key))
            return true;
    return false;
}

static enum etcd_error
compare_events(struct evaluation *e, const struct mirror_change *c)
{
    enum etcd_error error = leases_begin_txn(e);

    if (error != ETCD_OK)
        return error;
    for (size_t i = 0; i < c->n_events && error == ETCD_OK; i++) {
        error = compare(e, &c->events[i].kv);
        if (error == ETCD_CORRUPT && is_superseded(c, i))
            error = ETCD_OK;
    }
    mvcc_read_end(&e->reader);
    return error;
}

/* --- everything else ---------------------------------------------------------------- */

static enum etcd_error
stop_at_key(void *, struct t4_slice, struct t4_slice *)
{
    return ETCD_LEASE_EXISTS;
}

static enum etcd_error
log_lease(struct evaluation *e, const struct mirror_lease *l)
{
    enum etcd_error error =
        l->ttl == 0 ? node_visit_lease(e, l->id, stop_at_key, NULL) : ETCD_OK;

    /* The deletions of its keys are still on their way.  The mirror will ask again. */
    if (error == ETCD_LEASE_EXISTS)
        return ETCD_OK;
    return error == ETCD_OK ? leases_copy(e, l->id, l->ttl) : error;
}

static enum etcd_error
log_phase(struct evaluation *e, struct mirror_record *record)
{
    struct mutation m = {.space = SPACE_SYSTEM, .key = slice_str(MIRROR_KEY)};
    struct buffer value = {0};
    enum etcd_error error;

    record->revision = e->now.revision;
    mirror_record_encode(&value, record);
    m.value = buffer_slice(&value);
    error = apply_record(e, &m, true);
    if (error == ETCD_OK) {
        mirroring_set(e, *record);
        leases_renew_all(e); /* etcd may have renewed any of them just now */
    }
    buffer_free(&value);
    return error;
}

static bool
is_acceptable(const struct evaluation *e, const struct mirror_change *c)
{
    if (e->mirror.phase != MIRROR_NONE)
        return mirror_is_active(e->mirror.phase);
    return c->record != NULL && e->now.revision <= 1 &&
           lease_table_count(e->leases) == 0 &&
           accounts_state(e->accounts)->revision <= 1;
}

void
mirroring_evaluate(struct evaluation *e, struct node_request *r)
{
    const struct mirror_change *c = r->mirror;
    enum etcd_error error = ETCD_NOT_LEADER;

    if (is_acceptable(e, c))
        error = c->only_compare ? compare_events(e, c) : log_events(e, c);
    for (size_t i = 0; i < c->n_leases && error == ETCD_OK; i++)
        error = log_lease(e, &c->leases[i]);
    if (error == ETCD_OK && c->compact_to > 0 && c->compact_to > e->now.compacted &&
        c->compact_to <= e->now.revision)
        error = apply_compaction(e, c->compact_to);
    apply_hand_over(e);
    if (error == ETCD_OK && c->accounts != NULL && c->accounts->n > 0)
        error = users_log(e, c->accounts);
    apply_hand_over(e);
    if (error == ETCD_OK && c->record != NULL)
        error = log_phase(e, c->record);
    apply_answer(e, r, error);
}
