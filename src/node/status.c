/*
 * status.c - a node's accessors, status and metrics.
 *
 * Threads: any.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/usage/usage.h"
#include "log/leadership/lag.h"
#include "node/cluster.h"
#include "node/health.h"
#include "node/node_int.h"
#include "node/shared_quota.h"
#include "node/standby.h"

/* Keys counted per scrape, which takes about 20 ms. */
#define KEYS_COUNTED 100000u

struct env *
node_env(struct node *n)
{
    return n->core.options.env;
}

const struct node_options *
node_options_of(const struct node *n)
{
    return &n->core.options;
}

const char *
node_temporary_dir(const struct node *n)
{
    return n->whole_state.temporary_dir;
}

struct workers *
node_workers(struct node *n)
{
    return n->workers;
}

struct watch_hub *
node_watch_hub(struct node *n)
{
    return n->core.hub;
}

struct metrics *
node_metrics(struct node *n)
{
    return &n->core.metrics;
}

struct usage *
node_usage(struct node *n)
{
    return n->core.usage;
}

struct usage_account *
node_clients(struct node *n)
{
    return usage_clients(n->core.usage, n->core.options.guest);
}

struct task_list *
node_tasks(struct node *n)
{
    return &n->core.tasks;
}

const char *
node_error_text(const struct node_request *r)
{
    if (r->error == ETCD_FAILURE && r->failure != NULL)
        return r->failure->text;
    if (r->error == ETCD_OVER_LIMIT && r->refusal != NULL)
        return r->refusal->text;
    return etcd_error_text(r->error);
}

void
node_header(struct node *n, struct response_header *out)
{
    *out = core_header(&n->core, publication_now(&n->publication).revision);
}

/* The memory engine has no file, so report its content instead. */
static uint64_t
db_bytes(const struct t4_engine_stats *stats)
{
    return stats->file_bytes > 0 ? stats->file_bytes : stats->in_use_bytes;
}

/* What memtables are about to add to the engine, as the quota counts it. */
static uint64_t
coming(struct node *n, const struct t4_engine_stats *stats)
{
    uint64_t used = limits_used(&n->limits);

    return used > stats->in_use_bytes ? used - stats->in_use_bytes : 0;
}

struct node_size
node_size(struct node *n)
{
    struct node_size size = {.is_estimate = n->limits.is_estimate};

    size.used = limits_used(&n->limits);
    size.written = mvcc_inserted_bytes(n->core.mvcc);
    size.revision = publication_now(&n->publication).revision;
    return size;
}

static void
look_at_checkpoints(struct lead *l, struct checkpoint_view *out)
{
    struct checkpointer *c = lead_hold_checkpoints(l);

    if (c != NULL)
        checkpointer_look(c, out);
    lead_release_checkpoints(l);
}

void
node_lag_history(struct node *n, struct lag_history *out)
{
    leadership_lag_history(n->core.leadership, out);
}

enum loss_level
node_store_loss(struct node *n, struct store_loss *out)
{
    if (out == NULL)
        return n->core.loss.level;
    store_loss_look(&n->core, out);
    return out->level;
}

void
node_status(struct node *n, struct node_status *out)
{
    struct published now = publication_now(&n->publication);
    struct t4_engine_stats stats = {.size = sizeof stats};

    if (core_engine_stats(&n->core, &stats) != T4_OK)
        stats = (struct t4_engine_stats){0};
    *out = (struct node_status){
        .cluster_id = n->core.identity.cluster_id,
        .member_id = n->core.identity.member_id,
        .term = n->core.term,
        .index = now.index,
        .applied_index = now.index,
        .revision = now.revision,
        .compacted_revision = now.compacted,
        .db_bytes = db_bytes(&stats),
        .db_in_use_bytes = stats.in_use_bytes,
        .db_coming_bytes = coming(n, &stats),
        .db_records = stats.records,
        .nospace = atomic_load(&n->limits.nospace) || atomic_load(&n->limits.disk_full),
        .disk_full = atomic_load(&n->limits.disk_full),
        .corrupt = atomic_load(&n->limits.corrupt),
        .data_format = n->core.identity.format,
        .quota_bytes = n->core.options.database.quota_bytes,
        .quota_used_bytes = limits_used(&n->limits),
        .stopping = atomic_load(&n->core.stopping),
        .name = n->core.name,
        .advertise_urls = n->core.advertise_urls,
        .engine_name = n->core.engine_name,
        .has_store = n->core.leadership != NULL,
        .store_is_built_in = n->core.options.store_is_built_in,
    };
    store_loss_look(&n->core, &out->loss);
    out->n_damaged_guests = n->core.loss.own_watch.n_damaged;
    out->disk_lasts_s = (uint64_t)metric_get(&n->core.metrics, METRIC_OUTAGE_DISK_LEFT);
    out->n_alarms = limits_look(&n->limits, now.index, out->alarm);
    if (n->core.leadership != NULL)
        leadership_look(n->core.leadership, &out->leadership);
    if (mvcc_pin(n->core.mvcc)) {
        out->began_from_checkpoint = n->filling.hydration != NULL;
        if (n->filling.hydration != NULL)
            hydration_look(n->filling.hydration, &out->hydration);
        mvcc_unpin(n->core.mvcc);
    }
    look_at_checkpoints(&n->lead, &out->checkpoint);
    /* A former leader does not try again, so its last failure would stay forever. */
    out->checkpoint.failing &= n->core.leading;
    out->checkpoint.repairs |= n->core.leading && n->lead.scrubbing.is_confirming;
}

void
node_look_at_disk(struct node *n, struct disk_view *out)
{
    limits_look_at_disk(&n->limits, out);
}

bool
node_has_store(const struct node *n)
{
    return n != NULL && n->core.leadership != NULL && !n->core.options.store_is_built_in;
}

bool
node_leads(const struct node *n)
{
    return atomic_load(&n->core.leading);
}

void
node_on_lead_change(struct node *n, void (*fn)(void *arg), void *arg)
{
    core_on_lead_change(&n->core, fn, arg);
}

/* --- metrics -------------------------------------------------------------------------------- */

/* Returns how many entries wait to be acknowledged until the store has them. */
static int64_t
refresh_store_metrics(struct node *n)
{
    struct checkpoint_view checkpoint = {0};
    struct leadership_view v;
    struct metrics *m = &n->core.metrics;

    if (node_leads(n))
        look_at_checkpoints(&n->lead, &checkpoint);
    metric_set(m, METRIC_STORE_DAMAGED_GUESTS, n->core.loss.own_watch.n_damaged);
    metric_set(m, METRIC_CHECKPOINT_LAG, (int64_t)checkpoint.pending_bytes);
    metric_set(m, METRIC_RECOVERY_MS, (int64_t)checkpoint.recovery_ms);
    leadership_look(n->core.leadership, &v);
    metric_set(
        m, METRIC_STORE_LAG,
        v.synced_index > v.object_index ? (int64_t)(v.synced_index - v.object_index) : 0);
    metric_set(m, METRIC_STORE_LAG_BYTES, (int64_t)v.waiting_bytes);
    metric_set(m, METRIC_STORE_LAG_MS, (int64_t)(v.waiting_ns / 1000000));
    return n->core.options.commit_rule == RULE_OBJECT && n->core.member == NULL
               ? metric_get(m, METRIC_STORE_LAG)
               : 0;
}

/*
 * Continues the previous call's count at the current revision. The total is exact if one
 * call covers all keys, and approximate if keys change between calls.
 */
static void
count_keys(struct node *n)
{
    const struct range_request all = {.range_end = slice_of("", 1), .count_only = true};
    struct range_progress *p = &n->keys.progress;
    struct response_header header;
    struct mvcc_reader reader;
    struct published now;
    struct chain none;

    if (!mvcc_is_complete(n->core.mvcc) || !mutex_try_lock(&n->keys.lock))
        return;
    chain_init(&none);
    if (node_begin_read(n, &now, &header, &reader) == T4_OK) {
        p->revision = now.revision;
        if (range_read_chunk(&reader, &all, SIZE_MAX, KEYS_COUNTED, p, &none) ==
                ETCD_OK &&
            p->done) {
            metric_set(&n->core.metrics, METRIC_KEYS, p->count);
            buffer_free(&p->next);
            *p = (struct range_progress){0};
        }
        mvcc_read_end(&reader);
    }
    mutex_unlock(&n->keys.lock);
}

static void
refresh_role_metrics(struct node *n)
{
    struct metrics *m = &n->core.metrics;
    struct node_cluster_view view;
    struct node_health health;
    struct standby_report standby = {0};

    node_cluster_look(n, &view);
    node_health(n, &health);
    metric_set(m, METRIC_STANDBY, node_standby_look(n, &standby));
    metric_set(m, METRIC_STANDBY_LAG, (int64_t)standby.lag_ms);
    metric_set(m, METRIC_STANDBY_FAILING, standby.problem[0] != '\0');
    metric_set(m, METRIC_IS_LEADER, health.leads);
    metric_set(m, METRIC_HAS_LEADER, health.leader != 0);
    metric_set(m, METRIC_STORE_LEADING, health.leads && n->core.leadership != NULL);
    metric_set(m, METRIC_LEARNER, view.is_replica);
    metric_set(m, METRIC_SYNC_MEMBERS, view.n_members);
    metric_set(m, METRIC_VOTERS, view.n_voters);
    metric_set(m, METRIC_WANTS_MAJORITY, n->core.options.wants_majority);
}

void
node_refresh_metrics(struct node *n)
{
    struct published now = publication_now(&n->publication);
    struct metrics *m = &n->core.metrics;
    struct t4_engine_stats stats = {.size = sizeof stats};
    int64_t waiting = 0;
    uint32_t queued = intake_length(&n->intake);

    metric_set(m, METRIC_REVISION, now.revision);
    metric_set(m, METRIC_COMPACTED_REVISION, now.compacted > 0 ? now.compacted : 0);
    metric_set(m, METRIC_INDEX, (int64_t)now.index);
    metric_set(m, METRIC_FLUSHED_INDEX, (int64_t)mvcc_flushed_index(n->core.mvcc));
    if (n->core.leadership != NULL)
        waiting = refresh_store_metrics(n);
    if (core_engine_stats(&n->core, &stats) == T4_OK) {
        metric_set(m, METRIC_DB_BYTES, (int64_t)(db_bytes(&stats) + coming(n, &stats)));
        metric_set(m, METRIC_DB_IN_USE,
                   (int64_t)(stats.in_use_bytes + coming(n, &stats)));
    }
    count_keys(n);
    refresh_role_metrics(n);
    metric_set(m, METRIC_QUOTA, n->core.options.database.quota_bytes);
    metric_set(m, METRIC_PENDING, queued + waiting + n->engine_work.n_writes);
    metric_set(m, METRIC_TERM, (int64_t)n->core.term);
    metric_set(m, METRIC_WAL_SEGMENTS, (int64_t)wal_segments(n->core.wal));
    metric_set(m, METRIC_COMMIT_QUEUE, queued);
    metric_set(m, METRIC_MEMTABLES_FROZEN, mvcc_frozen_count(n->core.mvcc));
    metric_set(m, METRIC_MEMTABLE_BYTES, (int64_t)mvcc_held_bytes(n->core.mvcc));
}
