/*
 * metrics.c - the fleet on /metrics: sums, totals, and a few series for each open database.
 *
 * A sum of counters must not fall when a database goes to sleep.  So a closing node hands
 * its counts over in one step, under the lock that a scrape holds.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "fleet/metrics.h"

#include <inttypes.h>

#include "base/memory.h"
#include "base/metrics.h"
#include "fleet/backups.h"
#include "fleet/endpoints.h"
#include "fleet/fleet_int.h"
#include "node/cluster.h"
#include "plugin/object/guest.h"

#define NAMED_MAX 1000u /* databases with series of their own; and as many failed ones */
#define SHOWN_SHARE 0.7 /* of a quota; most sleepers need no series */

struct meter {
    const char *name;
    struct node *node;
};

struct meters {
    _Atomic uint64_t events[FLEET_EVENTS];
    _Atomic uint64_t backup_ms, backup_overdue_ms; /* see struct backup_times */
    struct mutex lock;
    struct buffer open;     /* [lock] struct meter, oldest first */
    struct metrics *closed; /* [lock] NULL until one has */
    struct histogram wakes; /* [lock] */
};

/* --- sums --------------------------------------------------------------------------- */

enum kind {
    KIND_counter,
    KIND_gauge,
    KIND_gauge_ms = KIND_gauge,
    KIND_histogram,
    KIND_histogram_long = KIND_histogram,
    KIND_histogram_fine = KIND_histogram
};

static const enum kind kinds[METRIC_COUNT] = {
#define METRIC(id, kind, name, labels, help) [METRIC_##id] = KIND_##kind,
#define ALIAS(id, kind, name, labels, help)
#include "base/metrics.tbl"
#undef METRIC
#undef ALIAS
};

/* Alerts compare the other gauges with one database's quota, leader or revision. */
static const enum metric summed_gauges[] = {
    METRIC_WATCH_STREAMS, METRIC_WATCHERS,           METRIC_WATCH_BACKLOG,
    METRIC_WATCH_MEMORY,  METRIC_ETCD_WATCH_STREAMS, METRIC_ETCD_WATCHERS,
    METRIC_LEASES};

/* Every wake elects a leader, which is not the flapping that this counter is watched for. */
static void
add_counts(struct metrics *sum, const struct metrics *m)
{
    for (enum metric id = 0; id < METRIC_COUNT; id++) {
        const struct histogram *from = &m->histogram[id];
        struct histogram *to = &sum->histogram[id];

        if (kinds[id] == KIND_counter && id != METRIC_LEADER_CHANGES)
            metric_add_alone(sum, id, metric_get(m, id));
        if (kinds[id] != KIND_histogram)
            continue;
        to->sum_ns += from->sum_ns;
        for (size_t i = 0; i < sizeof to->bucket / sizeof *to->bucket; i++)
            if (from->bucket[i] != 0)
                to->bucket[i] += from->bucket[i];
    }
}

static void
render_sums(const struct meters *all, const struct metrics *own, struct buffer *out)
{
    const struct meter *open = (const struct meter *)(const void *)all->open.data;
    struct metrics *sum = mem_zalloc(sizeof *sum);

    add_counts(sum, own);
    for (enum metric id = 0; id < METRIC_COUNT; id++)
        metric_set(sum, id, metric_get(own, id));
    if (all->closed != NULL)
        add_counts(sum, all->closed);
    for (size_t i = 0; i < all->open.len / sizeof *open; i++) {
        const struct metrics *m = node_metrics(open[i].node);

        add_counts(sum, m);
        for (size_t k = 0; k < sizeof summed_gauges / sizeof *summed_gauges; k++)
            metric_add_alone(sum, summed_gauges[k], metric_get(m, summed_gauges[k]));
    }
    metrics_render(sum, out);
    mem_free(sum);
}

/* --- one database ------------------------------------------------------------------- */

enum figure {
    SIZE,
    QUOTA,
    REVISION,
    REQUESTS,
    FAILED,
    WATCHERS,
    LEADS,
    LAG,
    STORE_REQUESTS,
    COST,
    N_NAMED, /* the rest appear only in totals */
    NO_LEADER = N_NAMED,
    NO_SPACE,
    STORE_FAILS,
    BUCKET_COMMITS,
    N_FIGURES
};

static const struct {
    const char *name, *kind, *help;
} named[N_NAMED] = {
    {"t4_database_size_bytes", "gauge", "The size that counts against the quota"},
    {"t4_database_quota_bytes", "gauge", "The database's quota"},
    {"t4_database_revision", "gauge", "The newest revision on this server"},
    {"t4_database_requests_total", "counter", "Requests since the database woke"},
    {"t4_database_requests_failed_total", "counter", "Requests that got an error"},
    {"t4_database_watchers", "gauge", "Watchers on this server"},
    {"t4_database_is_leader", "gauge", "1 if this server leads the database"},
    {"t4_database_store_lag_seconds", "gauge", "Age of the oldest write not uploaded"},
    {"t4_database_store_requests_total", "counter", "Requests to the object store"},
    {"t4_database_store_dollars_per_month", "gauge",
     "Cost of its store requests at S3's list prices"}};

static const char *const troubles[N_FIGURES - N_NAMED] = {"no_leader", "no_space",
                                                          "store", "bucket_commits"};

/* Not node_refresh_metrics(), which counts keys. */
static void
measure(struct node *node, double v[N_FIGURES])
{
    const struct metrics *m = node_metrics(node);
    struct node_cluster_view cluster;
    struct object_spending spent;
    struct node_status status;
    struct node_health health;
    int64_t requests = 0;

    node_status(node, &status);
    node_health(node, &health);
    node_cluster_look(node, &cluster);
    object_spending(node_options_of(node)->store, &spent);
    for (enum metric id = METRIC_REQUESTS_RANGE; id < METRIC_REQUESTS_FAILED; id++)
        requests += metric_get(m, id);
    v[SIZE] = (double)status.quota_used_bytes;
    v[QUOTA] = (double)status.quota_bytes;
    v[REVISION] = (double)status.revision;
    v[REQUESTS] = (double)requests;
    v[FAILED] = (double)metric_get(m, METRIC_REQUESTS_FAILED);
    v[WATCHERS] = (double)metric_get(m, METRIC_WATCHERS);
    v[LEADS] = health.leads;
    v[LAG] = health.leads ? (double)status.leadership.waiting_ns / 1e9 : 0;
    v[STORE_REQUESTS] = (double)(spent.writes + spent.reads + spent.deletes);
    v[COST] = spent.dollars_a_month;
    v[NO_LEADER] = health.leader == 0 && !health.is_ready; /* a standby needs none */
    v[NO_SPACE] = status.nospace;
    v[STORE_FAILS] = health.leads && status.leadership.degraded;
    v[BUCKET_COMMITS] = health.leads && node_is_clustered(node) && !cluster.never_syncs &&
                        cluster.n_members + cluster.n_joining == 0;
}

struct open_troubles
fleet_troubles_of(struct node *node)
{
    double v[N_FIGURES];

    measure(node, v);
    return (struct open_troubles){v[NO_LEADER] > 0, v[NO_SPACE] > 0, v[STORE_FAILS] > 0,
                                  v[BUCKET_COMMITS] > 0};
}

void
fleet_list_health(const struct fleet *f, tenant_health_fn *fn, void *arg)
{
    if (f->catalog != NULL)
        f->catalog->list_health(f->catalog->arg, fn, arg);
}

/* --- the page ----------------------------------------------------------------------- */

struct census {
    uint32_t in_state[FLEET_FAILED + 1];
    struct buffer *failed; /* gets their series; may be NULL */
};

/* A name that could be selected needs no escapes in a label. */
static void
count_state(void *arg, const struct fleet_view *view)
{
    struct census *c = arg;

    if (c->in_state[view->state]++ < NAMED_MAX && view->state == FLEET_FAILED &&
        c->failed != NULL)
        buffer_printf(c->failed, "t4_database_failed{database=\"%s\"} 1\n", view->name);
}

static void
count_name(void *arg, const char *)
{
    ++*(uint32_t *)arg;
}

static void
render_one(struct buffer *out, const char *name, const char *kind, const char *help,
           double value)
{
    metrics_head(out, name, kind, help);
    buffer_printf(out, "%s %.15g\n", name, value);
}

static void
render_states(struct fleet *f, bool with_names, struct buffer *out)
{
    struct census c = {.failed = with_names ? out : NULL};
    uint32_t known = 0, others = 0;

    metrics_head(out, "t4_database_failed", "gauge",
                 "1 while the database cannot be opened");
    fleet_list(f, count_state, &c);
    /* The table has no entry for most sleepers, but each has its endpoints. */
    endpoints_list(f, count_name, &known);
    for (enum fleet_state state = FLEET_WAKING; state <= FLEET_FAILED; state++)
        others += c.in_state[state];
    c.in_state[FLEET_ASLEEP] = known > others ? known - others : 0;
    metrics_head(out, "t4_fleet_databases", "gauge",
                 "Databases and branches besides the server's own");
    for (enum fleet_state state = FLEET_ASLEEP; state <= FLEET_FAILED; state++)
        buffer_printf(out, "t4_fleet_databases{state=\"%s\"} %" PRIu32 "\n",
                      fleet_state_name(state), c.in_state[state]);
    render_one(out, "t4_fleet_failures_total", "counter",
               "Times that a database failed, or could not be opened",
               (double)f->meters->events[FLEET_FAILURE]);
    render_one(out, "t4_fleet_refusals_total", "counter",
               "Requests refused because their database could not wake",
               (double)f->meters->events[FLEET_REFUSAL]);
}

static void
render_open(const struct meters *all, bool with_names, struct buffer *out)
{
    const struct meter *open = (const struct meter *)(const void *)all->open.data;
    size_t n = all->open.len / sizeof *open;
    struct buffer series[N_NAMED] = {0};
    double total[N_FIGURES] = {0};

    for (size_t i = 0; i < n; i++) {
        double v[N_FIGURES];

        measure(open[i].node, v);
        for (int k = 0; k < N_FIGURES; k++)
            total[k] += v[k];
        for (int k = 0; k < N_NAMED && with_names && i < NAMED_MAX; k++)
            buffer_printf(&series[k], "%s{database=\"%s\"} %.15g\n", named[k].name,
                          open[i].name, v[k]);
    }
    for (int k = 0; k < N_NAMED; k++) {
        metrics_head(out, named[k].name, named[k].kind, named[k].help);
        buffer_append_slice(out, buffer_slice(&series[k]));
        buffer_free(&series[k]);
    }
    metrics_head(out, "t4_fleet_troubled_databases", "gauge",
                 "Open databases that have this problem");
    for (int k = N_NAMED; k < N_FIGURES; k++)
        buffer_printf(out, "t4_fleet_troubled_databases{problem=\"%s\"} %.0f\n",
                      troubles[k - N_NAMED], total[k]);
    render_one(out, "t4_fleet_leaders", "gauge", "Databases that this server leads",
               total[LEADS]);
    render_one(out, "t4_fleet_size_bytes", "gauge", "The size of all open databases",
               total[SIZE]);
    render_one(out, "t4_fleet_store_dollars_per_month", "gauge",
               "Cost of all their store requests at S3's list prices", total[COST]);
    metrics_head(out, "t4_fleet_wake_seconds", "histogram", "Time to open a database");
    histogram_fine_render(&all->wakes, "t4_fleet_wake_seconds", "", out);
}

static const char *const problems[TENANT_PROBLEMS] = {"no_space", "corrupt",
                                                      "missing_data", "locked"};

struct tenant_series {
    uint32_t most; /* of each kind */
    uint32_t n_with[TENANT_PROBLEMS], n_shares, n_unprotected;
    struct buffer problems, shares;
};

static void
add_tenant(void *series, const char *name, const struct tenant_health *h)
{
    struct tenant_series *s = series;

    for (int k = 0; k < TENANT_PROBLEMS; k++)
        if (h->has[k] && s->n_with[k]++ < s->most)
            buffer_printf(&s->problems,
                          "t4_tenant_problem{database=\"%s\",problem=\"%s\"} 1\n", name,
                          problems[k]);
    if (h->quota_share > SHOWN_SHARE && s->n_shares++ < s->most)
        buffer_printf(&s->shares, "t4_tenant_quota_used_ratio{database=\"%s\"} %.3f\n",
                      name, h->quota_share);
    s->n_unprotected += h->is_unprotected;
}

static void
render_tenants(const struct fleet *f, bool with_names, struct buffer *out)
{
    struct tenant_series s = {.most = with_names ? NAMED_MAX : 0};

    fleet_list_health(f, add_tenant, &s);
    metrics_head(out, "t4_tenant_problem", "gauge",
                 "1 while the tenant or one of its branches has this problem");
    buffer_append_slice(out, buffer_slice(&s.problems));
    metrics_head(out, "t4_tenant_quota_used_ratio", "gauge",
                 "The share of its quota that it uses with its branches, if above 0.7");
    buffer_append_slice(out, buffer_slice(&s.shares));
    metrics_head(out, "t4_fleet_troubled_tenants", "gauge",
                 "Tenants that have this problem, asleep or awake");
    for (int k = 0; k < TENANT_PROBLEMS; k++)
        buffer_printf(out, "t4_fleet_troubled_tenants{problem=\"%s\"} %" PRIu32 "\n",
                      problems[k], s.n_with[k]);
    render_one(out, "t4_fleet_unprotected_tenants", "gauge",
               "Tenants that require neither a login nor a certificate", s.n_unprotected);
    buffer_free(&s.problems);
    buffer_free(&s.shares);
}

/* The deadline is stored first, so that no reader pairs a new backup with an old deadline. */
void
fleet_set_backup_times(struct fleet *f, struct backup_times times)
{
    f->meters->backup_overdue_ms = times.overdue_ms;
    f->meters->backup_ms = times.last_ms;
}

struct backup_times
fleet_backup_times(struct fleet *f)
{
    struct backup_times times = {.last_ms = f->meters->backup_ms};

    times.overdue_ms = f->meters->backup_overdue_ms;
    return times;
}

void
fleet_render_metrics(struct fleet *f, bool with_names, struct buffer *out)
{
    struct meters *all = f->meters;

    render_states(f, with_names, out);
    render_tenants(f, with_names, out);
    render_one(out, "t4_fleet_backup_timestamp_seconds", "gauge",
               "When the last t4 backup succeeded; 0 if none is recorded",
               (double)(f->meters->backup_ms / 1000));
    mutex_lock(&all->lock);
    render_open(all, with_names, out);
    render_sums(all, node_metrics(service_node(f->options.own)), out);
    mutex_unlock(&all->lock);
}

/* --- counting ----------------------------------------------------------------------- */

struct meters *
meters_new(void)
{
    struct meters *all = mem_zalloc(sizeof *all);

    mutex_init(&all->lock);
    return all;
}

void
meters_free(struct meters *all)
{
    ASSERT(all->open.len == 0);
    buffer_free(&all->open);
    mem_free(all->closed);
    mutex_destroy(&all->lock);
    mem_free(all);
}

void
meters_count(struct meters *all, enum fleet_event event)
{
    all->events[event]++;
}

void
meters_add(struct meters *all, const char *name, struct node *node, uint64_t wake_ns)
{
    const struct meter m = {name, node};

    mutex_lock(&all->lock);
    buffer_append(&all->open, &m, sizeof m);
    histogram_fine_observe(&all->wakes, wake_ns);
    mutex_unlock(&all->lock);
}

void
meters_remove(struct meters *all, const struct node *node)
{
    struct meter *open;
    size_t i = 0, n;

    mutex_lock(&all->lock);
    open = (struct meter *)(void *)all->open.data;
    n = all->open.len / sizeof *open;
    while (i < n && open[i].node != node)
        i++;
    if (i < n) {
        if (all->closed == NULL)
            all->closed = mem_zalloc(sizeof *all->closed);
        add_counts(all->closed, node_metrics(open[i].node));
        memmove(open + i, open + i + 1, (n - i - 1) * sizeof *open);
        all->open.len -= sizeof *open;
    }
    mutex_unlock(&all->lock);
}
