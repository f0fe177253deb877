/*
 * filling.c - makes requests wait while the engine is filled from a checkpoint.
 *
 * A read of one key need not wait if the version that it finds is newer than the
 * checkpoint.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/log.h"
#include "base/memory.h"
#include "base/usage/guests.h"
#include "data/history/history.h"
#include "data/hydrate/page.h"
#include "format/entry.h"
#include "node/commit/publication_int.h"
#include "node/engine/filling_int.h"
#include "node/mirror.h"

#define WAIT_NS UINT64_C(20000000000)
#define THREADS 8u
#define STALLED_TIMEOUTS 3u /* of requests to the store, without any new records */

/* --- start and stop ------------------------------------------------------------------------ */

static void
poke(void *arg)
{
    struct filling *f = arg;

    atomic_store(&f->advanced_ns, core_now(f->core));
    engine_work_poke(f->engine_work);
}

static void
complete(void *arg)
{
    struct filling *f = arg;

    engine_work_poke(f->engine_work); /* a compaction may be waiting */
    if (f->core->hub != NULL)         /* so may watches that start before the log */
        watch_hub_wake(f->core->hub);
}

static t4_status
rebuild(void *arg, const struct run_index *run, size_t which, struct buffer *object,
        struct error *error)
{
    struct filling *f = arg;
    struct rebuild_options options = {.env = f->core->options.env,
                                      .store = f->core->options.store,
                                      .incarnation = f->core->options.standby != NULL
                                                         ? 0
                                                         : f->core->identity.incarnation,
                                      .timeout_ns = f->core->options.lead.timeout_ns};

    return history_rebuild(&options, run, which, object, error);
}

/*
 * The rest of the checkpoint is gone for good.  The engine cannot go back to the newest one
 * under its readers, so the node reopens, and is not ready until it has caught up again.
 */
static void
start_over(struct filling *f, const struct error *why)
{
    struct core *c = f->core;
    /* Its owner reopens a single server only while that does not lead. */
    bool leads_alone = c->member == NULL && atomic_load(&c->leading);

    if (atomic_exchange(&f->is_retired, true) && !leads_alone)
        return;
    core_doom_engine(c);
    if (leads_alone)
        core_set_leading(c, false);
    if (c->options.vacant == NULL) {
        core_fatal(c, why);
    } else if (!atomic_load(&c->stopping)) {
        LOG_WARN("starting over from the newest checkpoint", "reason", why->message,
                 NULL);
        c->options.vacant(c->options.deposed_arg);
    }
}

/* A checkpoint leaves the list before its objects are deleted, and never returns to it. */
static t4_status
check_listed(void *arg, const struct checkpoint_object *c, struct error *error)
{
    struct filling *f = arg;
    const struct node_options *o = &f->core->options;
    struct manifest_object *m = mem_alloc(sizeof *m);
    struct buffer text = {0};
    t4_status status =
        object_get(o->store, slice_str(MANIFEST_KEY), 0, T4_TO_THE_END, OBJECT_TEXT_MAX,
                   OBJECT_ONCE(o->lead.timeout_ns), &text, NULL, error);

    if (status == T4_E_NOTFOUND || status == T4_E_CORRUPT) {
        status = T4_OK; /* more damage */
    } else if (status == T4_OK && manifest_decode(buffer_slice(&text), m) == T4_OK &&
               !manifest_lists(m, c->term, c->index)) {
        error_set(error, T4_E_UNAVAILABLE,
                  "the checkpoint at revision %" PRId64
                  " was removed from %s before this server had loaded it",
                  c->revision, object_url(o->store));
        status = error_hint(error, "open the database again; it will load a newer one");
        start_over(f, error);
    }
    buffer_free(&text);
    mem_free(m);
    return status;
}

static bool
is_stopping(const void *core)
{
    return ((const struct core *)core)->stopping;
}

static bool
take_permit(void *arg)
{
    struct core *c = ((struct filling *)arg)->core;

    return usage_take_permit(c->options.guest, PERMIT_HYDRATION, is_stopping, c);
}

static void
return_permit(void *arg)
{
    usage_return_permit(((struct filling *)arg)->core->options.guest, PERMIT_HYDRATION);
}

static struct hydration_options
options_of(struct filling *f)
{
    return (struct hydration_options){
        .env = f->core->options.env,
        .store = f->core->options.store,
        .mvcc = f->core->mvcc,
        .timeout_ns = f->core->options.lead.timeout_ns,
        .threads = THREADS,
        .memory = f->core->options.hydration_bytes,
        .metrics = &f->core->metrics,
        .arg = f,
        .check_listed = check_listed,
        .poke = poke,
        .complete = complete,
        .rebuild = rebuild,
        .take_permit = f->core->options.guest != NULL ? take_permit : NULL,
        .return_permit = return_permit};
}

t4_status
filling_begin(struct filling *f, const struct checkpoint_object *c, struct error *error)
{
    struct hydration_options options = options_of(f);

    return hydration_begin(&options, c, &f->hydration, error);
}

t4_status
filling_prepare(struct filling *f, struct object_store *store,
                const struct checkpoint_object *c, struct hydration **out,
                struct error *error)
{
    struct hydration_options options = options_of(f);

    options.store = store;
    return hydration_prepare(&options, c, out, error);
}

t4_status
filling_resume(struct filling *f, struct error *error)
{
    struct hydration_options options = options_of(f);
    struct buffer mark = {0};
    t4_status status = mvcc_read_mark(f->core->mvcc, &mark, error);

    if (status == T4_OK && f->core->options.store == NULL) {
        error_set(error, T4_E_INVALID,
                  "the storage engine in %s is not complete: the rest is in the object "
                  "store",
                  f->core->data_dir);
        error_hint(error,
                   "start with the object store that this data directory last used");
        status = T4_E_INVALID;
    } else if (status == T4_OK) {
        status = hydration_resume(&options, buffer_slice(&mark), &f->hydration, error);
    } else if (status == T4_E_NOTFOUND) {
        status = T4_OK;
    }
    buffer_free(&mark);
    return status;
}

void
filling_start(struct filling *f)
{
    atomic_store(&f->advanced_ns, core_now(f->core));
    if (f->hydration != NULL)
        hydration_start(f->hydration);
}

void
filling_stop(struct filling *f)
{
    if (f->hydration != NULL)
        hydration_stop(f->hydration);
}

void
filling_free(struct filling *f)
{
    hydration_free(f->hydration);
    f->hydration = NULL;
}

/* --- what is read ------------------------------------------------------------------------------ */

/* Collects everything that one request reads. */
struct question {
    struct filling *filling;
    struct hydration_wait *wait;
    struct mvcc_reader reader;
    struct buffer lo, hi;
    bool leases_too; /* see node_request.admit_reads_leases */
};

static bool
begin(struct question *q, struct filling *f, struct hydration_wait *w)
{
    *q = (struct question){.filling = f, .wait = w};
    hydration_wait_begin(w);
    return mvcc_read_begin(f->core->mvcc, &q->reader) == T4_OK;
}

static enum hydration_answer
end(struct question *q)
{
    enum hydration_answer answer = HYDRATION_REFUSED;

    if (q->reader.view != NULL)
        answer = hydration_wait_end(q->filling->hydration, q->wait, WAIT_NS);
    else
        q->wait->status = T4_E_IO;
    mvcc_read_end(&q->reader);
    buffer_free(&q->lo);
    buffer_free(&q->hi);
    return answer;
}

static void
ask_key(struct question *q, struct t4_slice key, int64_t revision)
{
    struct version v;

    buffer_clear(&q->lo);
    buffer_append_u8(&q->lo, SPACE_KEYS);
    buffer_append_slice(&q->lo, key);
    if (mvcc_get(&q->reader, buffer_slice(&q->lo),
                 revision > 0 ? (uint64_t)revision : STAMP_NEWEST, &v) == T4_OK &&
        v.stamp > (uint64_t)hydration_checkpoint(q->filling->hydration)->revision)
        return;
    hydration_ask(q->filling->hydration, q->wait, buffer_slice(&q->lo),
                  slice_of(NULL, 0));
}

static void
set_bounds(struct question *q, struct t4_slice key, struct t4_slice range_end)
{
    buffer_clear(&q->lo);
    buffer_clear(&q->hi);
    buffer_append_u8(&q->lo, SPACE_KEYS);
    if (!(key.len == 1 && key.data[0] == 0)) /* "from the first key on" */
        buffer_append_slice(&q->lo, key);
    buffer_append_u8(&q->hi, range_is_open(range_end) ? SPACE_KEYS + 1 : SPACE_KEYS);
    if (!range_is_open(range_end))
        buffer_append_slice(&q->hi, range_end);
}

static void
ask_range(struct question *q, struct t4_slice key, struct t4_slice range_end,
          int64_t revision)
{
    if (range_is_single(range_end)) {
        /* A version that is not published yet does not hide the checkpoint's from a read. */
        ask_key(q, key,
                revision > 0 ? revision
                             : publication_now(q->filling->publication).revision);
        return;
    }
    set_bounds(q, key, range_end);
    hydration_ask(q->filling->hydration, q->wait, buffer_slice(&q->lo),
                  buffer_slice(&q->hi));
}

/* Sets *count, to -1 if the whole range is asked for.  False: READY means "ask again". */
static bool
ask_page(struct question *q, const struct range_request *r, int64_t revision,
         int64_t *count)
{
    /* One more key than the limit tells whether there are more. */
    struct hydration_page page = {.revision = revision,
                                  .keys = r->count_only ? 0 : (uint64_t)r->limit + 1};
    enum page_state state;

    set_bounds(q, r->key, r->range_end);
    page.lo = buffer_slice(&q->lo);
    page.hi = buffer_slice(&q->hi);
    state = hydration_ask_page(q->filling->hydration, q->wait, &page);
    *count = state == PAGE_COUNTED ? page.count : -1;
    return state != PAGE_AGAIN;
}

/* Asks for a lease's key list and, with `keys`, for the keys already visible in it. */
static void
ask_lease(struct question *q, int64_t id, bool keys)
{
    uint8_t lo[9] = {SPACE_ATTACHMENTS}, hi[9] = {SPACE_ATTACHMENTS};
    struct t4_slice end = slice_of(hi, 9), ikey;
    struct mvcc_walk walk;
    struct version v;

    put_u64be(lo + 1, (uint64_t)id);
    put_u64be(hi + 1, (uint64_t)id + 1);
    if ((uint64_t)id == UINT64_MAX) { /* to the end of the space */
        hi[0]++;
        end.len = 1;
    }
    hydration_ask(q->filling->hydration, q->wait, slice_of(lo, 9), end);
    if (!keys)
        return;
    mvcc_walk_begin(&walk, &q->reader, slice_of(lo, 9), end, STAMP_NEWEST);
    while (mvcc_walk_next(&walk, &ikey, &v) == T4_OK)
        ask_key(q, slice_of(ikey.data + 9, ikey.len - 9), 0);
    mvcc_walk_end(&walk);
}

static void
ask_put(struct question *q, const struct put_request *put)
{
    ask_key(q, put->key, 0);
    if (q->leases_too && put->lease != 0)
        ask_lease(q, put->lease, false);
}

static void ask_txn(struct question *q, const struct txn_request *txn);

static void
ask_operation(struct question *q, const struct operation *o)
{
    switch (o->kind) {
    case OPERATION_RANGE:
        ask_range(q, o->range.key, o->range.range_end, o->range.revision);
        break;
    case OPERATION_PUT: ask_put(q, &o->put); break;
    case OPERATION_DELETE_RANGE:
        ask_range(q, o->delete_range.key, o->delete_range.range_end, 0);
        break;
    case OPERATION_TXN: ask_txn(q, &o->txn); break;
    default: break;
    }
}

static void
ask_txn(struct question *q, const struct txn_request *txn)
{
    for (uint32_t i = 0; i < txn->n_compare; i++)
        ask_range(q, txn->compare[i].key, txn->compare[i].range_end, 0);
    for (uint32_t i = 0; i < txn->n_success; i++)
        ask_operation(q, &txn->success[i]);
    for (uint32_t i = 0; i < txn->n_failure; i++)
        ask_operation(q, &txn->failure[i]);
}

bool
filling_is_complete(const struct filling *f)
{
    return mvcc_is_complete(f->core->mvcc);
}

bool
filling_advances(const struct filling *f)
{
    return !filling_is_complete(f) &&
           core_now(f->core) < atomic_load(&f->advanced_ns) +
                                   STALLED_TIMEOUTS * f->core->options.lead.timeout_ns;
}

bool
filling_fails(const struct filling *f, char *why, size_t size)
{
    struct hydration_view v;

    if (filling_is_complete(f) || !mvcc_pin(f->core->mvcc))
        return false;
    hydration_look(f->hydration, &v);
    mvcc_unpin(f->core->mvcc);
    snprintf(why, size, "%s", v.why);
    return v.why[0] != '\0';
}

uint64_t
filling_missing_bytes(const struct filling *f)
{
    struct hydration_view v;

    if (filling_is_complete(f) || !mvcc_pin(f->core->mvcc))
        return 0;
    hydration_look(f->hydration, &v);
    mvcc_unpin(f->core->mvcc);
    return v.bytes > v.bytes_done ? v.bytes - v.bytes_done : 0;
}

enum hydration_answer
filling_range_ready(struct filling *f, const struct range_request *r,
                    struct hydration_wait *w)
{
    struct question q;

    if (filling_is_complete(f))
        return HYDRATION_READY;
    if (begin(&q, f, w))
        ask_range(&q, r->key, r->range_end, r->revision);
    return end(&q);
}

enum hydration_answer
filling_page_ready(struct filling *f, const struct range_request *r, int64_t revision,
                   struct hydration_wait *w)
{
    struct question q;
    int64_t count;

    if (begin(&q, f, w))
        ask_page(&q, r, revision, &count);
    return end(&q);
}

enum hydration_answer
filling_txn_ready(struct filling *f, const struct txn_request *r,
                  struct hydration_wait *w)
{
    struct question q;

    if (filling_is_complete(f))
        return HYDRATION_READY;
    if (begin(&q, f, w))
        ask_txn(&q, r);
    return end(&q);
}

static void
ask_request(struct question *q, const struct node_request *r)
{
    static const uint8_t all_leases[] = {SPACE_ATTACHMENTS, SPACE_ATTACHMENTS + 1};

    q->leases_too = r->admit_reads_leases;
    switch ((int)r->op) {
    case NODE_PUT: ask_put(q, &r->put); break;
    case NODE_DELETE_RANGE:
        ask_range(q, r->delete_range.key, r->delete_range.range_end, 0);
        break;
    case NODE_TXN: ask_txn(q, &r->txn); break;
    case NODE_MIRROR:
        for (size_t i = 0; i < r->mirror->n_events; i++)
            ask_key(q, r->mirror->events[i].kv.key, 0);
        for (size_t i = 0; i < r->mirror->n_leases; i++)
            ask_lease(q, r->mirror->leases[i].id, false);
        break;
    case NODE_LEASE_REVOKE: ask_lease(q, r->lease.id, true); break;
    case NODE_LEASE_KEEPALIVE:
    case NODE_LEASE_TIME_TO_LIVE:
        if (r->lease.keys || q->leases_too)
            ask_lease(q, r->lease.id, false);
        break;
    case NODE_LEASE_LEASES:
        if (q->leases_too || r->lease.limit > 0)
            hydration_ask(q->filling->hydration, q->wait, slice_of(all_leases, 1),
                          slice_of(all_leases + 1, 1));
        break;
    default: break;
    }
}

enum hydration_answer
filling_request_ready(struct filling *f, struct node_request *r)
{
    struct question q;

    if (filling_is_complete(f))
        return HYDRATION_READY;
    if (begin(&q, f, &r->hydration))
        ask_request(&q, r);
    return end(&q);
}

static void
nobody_waits(struct hydration_wait *w, t4_status)
{
    mem_free(w);
}

bool
filling_range_is_here(struct filling *f, const struct range_request *r)
{
    struct hydration_wait *w = mem_zalloc(sizeof *w);
    enum hydration_answer answer;

    w->done = nobody_waits;
    answer = filling_range_ready(f, r, w);
    if (answer != HYDRATION_WAITS)
        mem_free(w);
    return answer == HYDRATION_READY;
}

bool
filling_lease_ready(struct filling *f, int64_t id, bool keys)
{
    struct hydration_wait *w;
    struct question q;
    enum hydration_answer answer;

    if (filling_is_complete(f))
        return true;
    w = mem_zalloc(sizeof *w);
    w->done = nobody_waits;
    if (begin(&q, f, w))
        ask_lease(&q, id, keys);
    answer = end(&q);
    if (answer != HYDRATION_WAITS)
        mem_free(w);
    return answer == HYDRATION_READY;
}

/* --- history older than the log, for watches --------------------------------------------------- */

#define HUB_PAUSE_NS UINT64_C(1000000000)

struct range_wait {
    struct hydration_wait wait;
    struct filling *filling;
};

static void
pause_hub(struct filling *f)
{
    atomic_store(&f->hub_pause_ns, core_now(f->core) + HUB_PAUSE_NS);
}

static void
range_came(struct hydration_wait *w, t4_status status)
{
    struct range_wait *r = container_of(w, struct range_wait, wait);
    struct filling *f = r->filling;

    mem_free(r);
    if (status != T4_OK)
        pause_hub(f);
    atomic_store(&f->hub_waits, false);
    if (status == T4_OK)
        watch_hub_wake(f->core->hub);
}

bool
filling_hub_range_ready(void *arg, struct t4_slice lo, struct t4_slice hi)
{
    struct filling *f = arg;
    struct range_wait *r;
    enum hydration_answer answer;

    if (filling_is_complete(f))
        return true;
    if (atomic_load(&f->hub_waits) || core_now(f->core) < atomic_load(&f->hub_pause_ns))
        return false;
    /* Set this before asking: range_came() may clear it before we return. */
    atomic_store(&f->hub_waits, true);
    r = mem_zalloc(sizeof *r);
    r->filling = f;
    r->wait.done = range_came;
    hydration_wait_begin(&r->wait);
    hydration_ask(f->hydration, &r->wait, lo, hi);
    answer = hydration_wait_end(f->hydration, &r->wait, WAIT_NS);
    if (answer == HYDRATION_WAITS)
        return false;
    mem_free(r);
    if (answer == HYDRATION_REFUSED)
        pause_hub(f);
    atomic_store(&f->hub_waits, false);
    return answer == HYDRATION_READY;
}

struct fetching {
    struct hydration_wait wait;
    struct mutex lock;
    struct condition over;
    bool is_over; /* [lock] */
    t4_status status;
};

static void
fetched(struct hydration_wait *w, t4_status status)
{
    struct fetching *f = container_of(w, struct fetching, wait);

    mutex_lock(&f->lock);
    f->status = status;
    f->is_over = true;
    condition_signal(&f->over);
    mutex_unlock(&f->lock);
}

/*
 * Blocks until what `o` reads is on this disk. Retries after failures unless `once`.  With
 * `count`, it is a page (ask_page()) with a revision.
 */
static t4_status
fetch(struct filling *f, const struct operation *o, bool once, int64_t *count)
{
    struct fetching w = {.wait = {.done = fetched}};
    t4_status status = T4_OK;

    mutex_init(&w.lock);
    condition_init(&w.over);
    while (status != T4_E_CORRUPT && status != T4_E_CANCELLED &&
           !filling_is_complete(f)) {
        enum hydration_answer answer;
        struct question q;
        bool is_final = true, began;

        if (once && status != T4_OK)
            break;
        began = begin(&q, f, &w.wait);
        if (began && count != NULL)
            is_final = ask_page(&q, &o->range, o->range.revision, count);
        else if (began)
            ask_operation(&q, o);
        answer = end(&q);
        status = answer == HYDRATION_REFUSED ? w.wait.status : T4_OK;
        if (answer == HYDRATION_READY && !is_final)
            continue;
        if (answer != HYDRATION_WAITS)
            break;
        mutex_lock(&w.lock);
        while (!w.is_over)
            condition_wait(&w.over, &w.lock);
        w.is_over = false;
        mutex_unlock(&w.lock);
        status = w.status;
    }
    condition_destroy(&w.over);
    mutex_destroy(&w.lock);
    return status;
}

void
filling_fetch(void *arg, struct t4_slice key, int64_t revision)
{
    struct operation o = {.kind = OPERATION_RANGE,
                          .range = {.key = key, .revision = revision}};

    fetch(arg, &o, false, NULL);
}

t4_status
filling_fetch_all(struct filling *f)
{
    /* from the first key on: "\0" to "\0" */
    struct operation o = {
        .kind = OPERATION_RANGE,
        .range = {.key = slice_of("", 1), .range_end = slice_of("", 1)}};

    return fetch(f, &o, true, NULL);
}

static enum etcd_error
confirm(struct filling *f, const struct operation *o, int64_t *count)
{
    t4_status status = fetch(f, o, true, count);

    return status == T4_OK ? ETCD_OK : filling_error(status);
}

enum etcd_error
filling_confirm_range(struct filling *f, const struct range_request *r)
{
    return filling_is_complete(f)
               ? ETCD_OK
               : confirm(f, &(struct operation){.kind = OPERATION_RANGE, .range = *r},
                         NULL);
}

enum etcd_error
filling_confirm_page(struct filling *f, const struct range_request *r, int64_t revision,
                     int64_t *count)
{
    struct operation o = {.kind = OPERATION_RANGE, .range = *r};

    o.range.revision = revision;
    *count = -1;
    return confirm(f, &o, count);
}

enum etcd_error
filling_confirm_txn(struct filling *f, const struct txn_request *r)
{
    return filling_is_complete(f)
               ? ETCD_OK
               : confirm(f, &(struct operation){.kind = OPERATION_TXN, .txn = *r}, NULL);
}

enum etcd_error
filling_error(t4_status status)
{
    return status == T4_E_CORRUPT ? ETCD_DATA_MISSING : ETCD_NOT_HYDRATED;
}
