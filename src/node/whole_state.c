/*
 * whole_state.c - calls that read the whole database: HashKV, Hash and snapshots.
 *
 * They run on a dedicated thread and never block a write. They read the engine in slices
 * (data/snapshot) and sort in temporary files under <data>/tmp.
 *
 * Threads: any may call node_state_submit(). The rest runs on t4-state, which may block.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/array.h"
#include "base/env/file.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/usage/usage.h"
#include "data/snapshot/snapshot.h"
#include "data/sort/sort.h"
#include "node/member/member_int.h"
#include "node/node_int.h"

/* etcd requires a peer URL in a snapshot. This is its default; a restore replaces it. */
#define PEER_URL "http://localhost:2380"
#define WAITING_MAX 7u
#define REPEATS_MAX 8 /* attempts, if compactions keep overtaking us */

void
whole_state_open(struct whole_state *s)
{
    struct error error = {0};

    s->temporary_dir = env_path(s->core->data_dir, "tmp");
    /* A full disk must not prevent startup. There may be room by the first call. */
    if (temporary_clean(s->core->options.env, s->temporary_dir, &error) != T4_OK)
        LOG_WARN("cannot create or empty the folder for temporary files", "reason",
                 error.message, NULL);
}

void
whole_state_close(struct whole_state *s)
{
    mutex_destroy(&s->lock);
    mem_free(s->temporary_dir);
}

void
whole_state_start(struct whole_state *s)
{
    usage_set_capacity(usage_clients(s->core->usage, s->core->options.guest),
                       USAGE_SNAPSHOTS, WAITING_MAX);
    s->worker = workers_new_shared(&(struct workers_options){
        "t4-state", .threads = 1, .waiting = USAGE_SNAPSHOTS, .time = USAGE_READ_TIME});
}

bool
node_state_submit(struct node *n, struct node_state_job *job)
{
    struct whole_state *s = &n->whole_state;
    bool accepted;

    mutex_lock(&s->lock);
    accepted =
        s->worker != NULL && workers_offer(s->worker, &job->job, job->account) == NULL;
    mutex_unlock(&s->lock);
    return accepted;
}

struct discard {
    struct job job;
    struct env *env;
    struct env_file *file;
};

static void
run_discard(struct job *job)
{
    struct discard *d = container_of(job, struct discard, job);

    d->env->close(d->env->state, d->file);
    mem_free(d);
}

void
node_state_discard(struct node *n, struct env_file *file)
{
    struct whole_state *s = &n->whole_state;
    struct discard *d = mem_alloc(sizeof *d);
    bool is_running;

    *d = (struct discard){{.run = run_discard}, s->core->options.env, file};
    mutex_lock(&s->lock);
    is_running = s->worker != NULL;
    if (is_running)
        workers_submit(s->worker, &d->job);
    mutex_unlock(&s->lock);
    if (!is_running)
        run_discard(&d->job);
}

void
whole_state_stop(struct whole_state *s)
{
    struct workers *worker;

    mutex_lock(&s->lock);
    worker = s->worker;
    s->worker = NULL;
    mutex_unlock(&s->lock);
    workers_free(worker);
}

/* --- one call ----------------------------------------------------------------------------- */

struct work {
    struct whole_state *state;
    struct node_state_job *job;
    struct task task;
    uint32_t epoch;              /* of the engine that we read */
    struct published now;        /* the position that we read at */
    struct lease_record *leases; /* by id, taken as unsigned */
    size_t n_leases, lease_capacity;
    struct accounts *accounts;
    struct catalog *catalog;
};

static bool
is_over(void *arg)
{
    struct work *w = arg;

    return atomic_load(&w->job->cancelled) || atomic_load(&w->state->core->stopping);
}

static enum etcd_error
refuse(const struct work *w, const char *what, const struct error *error)
{
    if (error->status == T4_E_CANCELLED)
        return ETCD_STOPPED;
    if (error->status == T4_E_UNAVAILABLE)
        return ETCD_NOT_HYDRATED;
    LOG_ERROR(what, "reason", error->message, "hint", error->hint, NULL);
    metric_add(&w->state->core->metrics, METRIC_REQUESTS_FAILED, 1);
    if (error->status == T4_E_NOSPACE)
        return ETCD_NO_ROOM_TO_SORT;
    if (error->status == T4_E_NOMEM)
        return ETCD_ENGINE_NO_MEMORY;
    return error->status == T4_E_CORRUPT ? ETCD_READ_FAILED : ETCD_TEMPORARY_FAILED;
}

/* Checks that the disk has room for `times` the engine's content. */
static t4_status
check_room(struct whole_state *s, uint64_t times, struct error *error)
{
    struct env *env = s->core->options.env;
    struct t4_engine_stats stats = {.size = sizeof stats};
    uint64_t have, want;
    t4_status status = env->mkdir(env->state, s->temporary_dir, error);

    /* After the data directory was removed, a snapshot is the only way to save the data. */
    if (status == T4_E_NOTFOUND &&
        env->mkdir(env->state, s->core->data_dir, error) == T4_OK)
        status = env->mkdir(env->state, s->temporary_dir, error);
    if (status != T4_OK)
        return status;
    if (core_engine_stats(s->core, &stats) != T4_OK ||
        env->free_space(env->state, s->temporary_dir, &have, NULL) != T4_OK)
        return T4_OK; /* unknown, so just try */
    want = stats.in_use_bytes * times + s->core->options.wal.reserve_bytes;
    if (have >= want)
        return T4_OK;
    error_set(error, T4_E_NOSPACE,
              "%s has %" PRIu64 " bytes free, and temporary files may need %" PRIu64,
              s->temporary_dir, have, want);
    return error_hint(error, "free some disk space, or compact the history");
}

static void
add_lease(struct work *w, int64_t id, const struct version *v)
{
    struct lease_record *l;

    array_make_room(w->leases, w->n_leases, w->lease_capacity);
    l = &w->leases[w->n_leases];
    l->id = id;
    if (lease_value_decode(v->value, &l->ttl, &l->remaining))
        w->n_leases++;
}

static t4_status
add_system_record(struct work *w, struct t4_slice key, const struct version *v)
{
    int64_t id;

    if (lease_key_decode(key, &id))
        add_lease(w, id, v);
    else if (accounts_is_key(key) && !accounts_apply(&w->accounts, key, &v->value))
        return T4_E_CORRUPT;
    if (script_is_key(key) && !catalog_apply(&w->catalog, key, &v->value))
        return T4_E_CORRUPT;
    return T4_OK;
}

/*
 * Space 's' keeps only its newest versions, so we cannot read it at an older index. We
 * retry until the published index is the same before and after opening the reader. Its
 * engine then holds nothing newer.
 */
static t4_status
read_system_records(struct work *w, struct error *error)
{
    struct whole_state *s = w->state;
    struct mvcc_reader reader;
    struct mvcc_walk walk;
    struct t4_slice ikey;
    struct version v;
    t4_status status;

    for (;;) {
        w->now = publication_now(s->publication);
        status = mvcc_read_begin(s->core->mvcc, &reader);
        if (status != T4_OK || publication_now(s->publication).index == w->now.index)
            break;
        mvcc_read_end(&reader);
    }
    w->n_leases = 0;
    accounts_unref(w->accounts);
    w->accounts = accounts_new();
    catalog_unref(w->catalog);
    w->catalog = catalog_new();
    if (status == T4_OK) {
        mvcc_walk_begin(&walk, &reader, slice_str("s"), slice_of(NULL, 0), w->now.index);
        while (status == T4_OK && (status = mvcc_walk_next(&walk, &ikey, &v)) == T4_OK)
            status = add_system_record(w, slice_of(ikey.data + 1, ikey.len - 1), &v);
        mvcc_walk_end(&walk);
        mvcc_read_end(&reader);
    }
    if (status == T4_E_NOTFOUND)
        return T4_OK;
    return error_set(error, status == T4_E_NOMEM ? status : T4_E_CORRUPT,
                     "the storage engine cannot be read: %s", status_text(status));
}

static t4_status
open_history(struct work *w, int64_t revision, bool holds, struct revisions **out,
             struct error *error)
{
    struct revisions_options options = {
        .env = w->state->core->options.env,
        .dir = w->state->temporary_dir,
        .mvcc = w->state->core->mvcc,
        .holds = holds,
        .stop = is_over,
        .arg = w,
    };
    struct t4_engine_stats stats = {.size = sizeof stats};
    t4_status status;

    core_engine_stats(w->state->core, &stats);
    task_step(&w->task, "sorting the history", TASK_RECORDS, stats.records);
    status = revisions_open(&options, revision, out, error);
    if (holds)
        engine_work_poke(w->state->engine_work);
    if (w->epoch != atomic_load(&w->state->filling->epoch))
        return error_set(error, T4_E_UNAVAILABLE, "the storage engine was replaced");
    if (status == T4_OK && revisions_contradict_counts(*out)) {
        core_engine_damaged(w->state->core);
        return error_set(error, T4_E_CORRUPT,
                         "the storage engine's keys do not match its stored counts");
    }
    return status;
}

/*
 * Opens the current state. Reading it can take longer than a client waits between its
 * compactions, so they must not overtake us. We retry if one came just before the hold.
 */
static t4_status
open_now(struct work *w, struct revisions **out, struct error *error)
{
    t4_status status = T4_E_PRECONDITION;

    for (int i = 0; i < REPEATS_MAX && status == T4_E_PRECONDITION; i++) {
        status = read_system_records(w, error);
        if (status == T4_OK)
            status = open_history(w, w->now.revision, true, out, error);
    }
    return status;
}

static struct snapshot_facts
facts_of(const struct work *w)
{
    const struct whole_state *s = w->state;

    return (struct snapshot_facts){
        .member_id = s->core->identity.member_id,
        .index = w->now.index > 0 ? w->now.index : 1,
        .term = s->core->term,
        .name = s->core->name,
        .peer_url = PEER_URL,
        .client_urls = s->core->advertise_urls,
        .lease = w->leases,
        .n_leases = w->n_leases,
        .accounts = w->accounts,
        .catalog = w->catalog,
    };
}

/* Waits for hydration, unless the call has been cancelled. */
static enum etcd_error
begin(struct work *w, struct whole_state *s, struct node_state_job *job,
      const char *method)
{
    t4_status status;

    *w = (struct work){.state = s, .job = job, .epoch = atomic_load(&s->filling->epoch)};
    task_begin(&w->task, &s->core->tasks, method);
    if (is_over(w))
        return ETCD_STOPPED;
    status = filling_fetch_all(s->filling);
    if (is_over(w))
        return ETCD_STOPPED;
    return status == T4_OK ? ETCD_OK : filling_error(status);
}

static void
end(struct work *w)
{
    task_end(&w->task);
    mem_free(w->leases);
    catalog_unref(w->catalog);
    accounts_unref(w->accounts);
}

/* --- the calls ---------------------------------------------------------------------------- */

static enum etcd_error
hash_kv(struct work *w, int64_t revision, struct node_kv_hash *out)
{
    struct error error = {0};
    struct revisions *h = NULL;
    t4_status status = check_room(w->state, 1, &error);

    w->now = publication_now(w->state->publication);
    if (revision > 0 && revision < w->now.compacted)
        return ETCD_COMPACTED;
    if (revision > w->now.revision)
        return ETCD_FUTURE_REVISION;
    if (revision < 0) { /* etcd hashes nothing in this case */
        out->revision = revision;
        out->compacted = w->now.compacted;
        out->hash = revisions_hash_of_none();
        return ETCD_OK;
    }
    if (status == T4_OK)
        status = revision > 0 ? open_history(w, revision, false, &h, &error)
                              : open_now(w, &h, &error);
    if (status == T4_E_PRECONDITION)
        return ETCD_COMPACTED;
    if (status == T4_OK) {
        out->revision = revisions_revision(h);
        out->compacted = revisions_compacted(h);
        status = revisions_hash(h, &out->hash, &error);
    }
    revisions_free(h);
    return status == T4_OK ? ETCD_OK : refuse(w, "HashKV failed", &error);
}

enum etcd_error
node_hash_kv(struct node *n, struct node_state_job *job, int64_t revision,
             struct node_kv_hash *out)
{
    struct work w;
    enum etcd_error e = begin(&w, &n->whole_state, job, "HashKV");

    if (e == ETCD_OK)
        e = hash_kv(&w, revision, out);
    node_header(n, &out->header);
    end(&w);
    return e;
}

/* Computes a result from the current state. */
typedef t4_status use_fn(const struct work *w, struct revisions *h,
                         const struct snapshot_facts *facts, void *out,
                         struct error *error);

/* `room` is the temporary space needed, in engine sizes. `what` is logged on failure. */
static enum etcd_error
with_everything(struct node *n, struct node_state_job *job, uint64_t room,
                const char *method, const char *what, use_fn *use, void *out)
{
    struct error error = {0};
    struct snapshot_facts facts;
    struct revisions *h = NULL;
    struct work w;
    enum etcd_error e = begin(&w, &n->whole_state, job, method);
    t4_status status;

    if (e != ETCD_OK) {
        end(&w);
        return e;
    }
    status = check_room(&n->whole_state, room, &error);
    if (status == T4_OK)
        status = open_now(&w, &h, &error);
    facts = facts_of(&w);
    if (status == T4_OK)
        status = use(&w, h, &facts, out, &error);
    revisions_free(h);
    end(&w);
    return status == T4_OK ? ETCD_OK : refuse(&w, what, &error);
}

static t4_status
use_for_hash(const struct work *, struct revisions *h, const struct snapshot_facts *facts,
             void *out, struct error *error)
{
    struct node_kv_hash *result = out;

    return snapshot_hash(h, facts, &result->hash, error);
}

enum etcd_error
node_hash(struct node *n, struct node_state_job *job, struct node_kv_hash *out)
{
    enum etcd_error e =
        with_everything(n, job, 1, "Hash", "Hash failed", use_for_hash, out);

    node_header(n, &out->header);
    return e;
}

struct snapshot_result {
    struct env_file *file;
    uint64_t size;
};

static t4_status
use_for_snapshot(const struct work *w, struct revisions *h,
                 const struct snapshot_facts *facts, void *out, struct error *error)
{
    struct snapshot_result *result = out;
    t4_status status =
        snapshot_write(w->state->core->options.env, w->state->temporary_dir, h, facts,
                       &result->file, &result->size, error);

    if (status != T4_OK)
        return status;
    LOG_INFO("sending a snapshot to a client", "revision",
             log_i64(revisions_revision(h)).text, "bytes", log_u64(result->size).text,
             NULL);
    return T4_OK;
}

/*
 * A start applies only what it knows to be committed, which can be far less than it has served.
 * A stale read passes, but a snapshot may become all that is left of the database.
 */
static bool
may_lack_writes(struct node *n)
{
    bool is_behind =
        publication_now(&n->publication).index < n->whole_state.acknowledged_to;

    if (n->core.member != NULL)
        return member_may_lack_writes(n->core.member, is_behind);
    return is_behind && n->core.options.standby == NULL && !atomic_load(&n->core.leading);
}

enum etcd_error
node_snapshot(struct node *n, struct node_state_job *job, struct env_file **file,
              uint64_t *size)
{
    struct snapshot_result result = {NULL, 0};
    enum etcd_error e = may_lack_writes(n)
                            ? ETCD_SNAPSHOT_BEHIND
                            : with_everything(n, job, 2, "Snapshot", "a snapshot failed",
                                              use_for_snapshot, &result);

    *file = result.file;
    *size = result.size;
    return e;
}
