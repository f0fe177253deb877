/*
 * publication.c - the committed position of the log, and the responses that wait for it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/commit/publication_int.h"

#include "base/array.h"
#include "base/memory.h"
#include "base/prefetch.h"
#include "base/trace/trace.h"
#include "base/usage/connections.h"
#include "node/core/request_int.h"

#define LEASE_LAG_NS 10000000u /* a publication later than this moves a lease's expiry */
#define HELD_NS UINT64_C(30000000000)
#define HELD_BYTES_MAX (64u << 20)
#define STAGED_ROWS_MAX (1u << 21) /* 16 bytes each */

/* --- accounts ----------------------------------------------------------------------- */

static size_t
rows_of(const struct accounts *a)
{
    return accounts_n_users(a) + accounts_n_roles(a) + accounts_n_quotas(a);
}

/*
 * [lock] Publishes the accounts that are staged up to `index`.  Returns the ones that they
 * replace: releasing those calls the auth plugin, so it must happen without the lock.
 */
static struct staged_accounts *
publish_accounts(struct publication *p, uint64_t index)
{
    struct staged_accounts *replaced = NULL;
    const struct auth_state *state;

    while (p->staged != NULL && p->staged->index <= index) {
        struct staged_accounts *s = p->staged;
        struct accounts *old = p->accounts;

        p->staged = s->next;
        p->staged_rows -= rows_of(s->accounts);
        p->accounts = s->accounts;
        *s = (struct staged_accounts){.next = replaced, .accounts = old};
        replaced = s;
    }
    if (replaced == NULL)
        return NULL;
    if (p->staged == NULL)
        p->staged_tail = &p->staged;
    state = accounts_state(p->accounts);
    /* The switch first: a reader that sees the new serial trusts what it reads next. */
    atomic_store(&p->auth_enabled, state->enabled);
    atomic_store(&p->accounts_serial, accounts_serial(p->accounts));
    if (p->core->options.guest == NULL)
        usage_expect_logins(p->core->usage, state->enabled);
    metric_set(&p->core->metrics, METRIC_AUTH_ENABLED, state->enabled);
    metric_set(&p->core->metrics, METRIC_AUTH_REVISION, (int64_t)state->revision);
    if (p->core->hub != NULL)
        watch_hub_ask_guards(p->core->hub);
    return replaced;
}

static void
announce_accounts(struct publication *p, const struct staged_accounts *replaced)
{
    if (replaced == NULL)
        return;
    mutex_lock(&p->observer.lock);
    if (p->observer.fn != NULL)
        p->observer.fn(p->observer.arg);
    mutex_unlock(&p->observer.lock);
}

static void
release_accounts(struct staged_accounts *list)
{
    for (struct staged_accounts *next; list != NULL; list = next) {
        next = list->next;
        accounts_unref(list->accounts);
        mem_free(list);
    }
}

void
publication_stage(struct publication *p, uint64_t index, struct accounts *a)
{
    struct staged_accounts *s = mem_alloc(sizeof *s), *replaced;

    *s = (struct staged_accounts){.index = index, .accounts = accounts_ref(a)};
    mutex_lock(&p->lock);
    *p->staged_tail = s;
    p->staged_tail = &s->next;
    p->staged_rows += rows_of(a);
    replaced = publish_accounts(p, p->now.index);
    mutex_unlock(&p->lock);
    announce_accounts(p, replaced);
    release_accounts(replaced);
}

void
publication_note_modules(struct publication *p, uint64_t index)
{
    mutex_lock(&p->lock);
    p->modules_index = index;
    mutex_unlock(&p->lock);
}

bool
publication_can_stage(struct publication *p)
{
    size_t rows;

    mutex_lock(&p->lock);
    rows = p->staged_rows;
    mutex_unlock(&p->lock);
    return rows < STAGED_ROWS_MAX;
}

struct accounts *
publication_accounts(struct publication *p)
{
    struct accounts *a;

    mutex_lock(&p->lock);
    a = accounts_ref(p->accounts);
    mutex_unlock(&p->lock);
    return a;
}

/* --- lifetime ----------------------------------------------------------------------- */

void
publication_init(struct publication *p, struct core *core,
                 struct engine_work *engine_work)
{
    p->core = core;
    p->engine_work = engine_work;
    mutex_init(&p->lock);
    mutex_init(&p->observer.lock);
    p->staged_tail = &p->staged;
    p->tail = &p->head;
    p->durable_tail = &p->durable;
    p->held_tail = &p->held;
}

void
publication_free(struct publication *p)
{
    release_accounts(p->staged);
    accounts_unref(p->accounts);
    mem_free(p->late);
    buffer_free(&p->awaited);
    mutex_destroy(&p->observer.lock);
    mutex_destroy(&p->lock);
}

void
publication_begin(struct publication *p, struct published at)
{
    p->now = at;
}

void
publication_replace(struct publication *p, struct published at, struct accounts *a)
{
    struct staged_accounts *replaced;

    publication_stage(p, at.index, a);
    mutex_lock(&p->lock);
    CHECK(at.index > p->now.index && at.revision >= p->now.revision);
    p->now = at;
    replaced = publish_accounts(p, UINT64_MAX);
    mutex_unlock(&p->lock);
    announce_accounts(p, replaced);
    watch_hub_publish(p->core->hub, at.index, at.revision, at.compacted);
    release_accounts(replaced);
}

struct published
publication_now(struct publication *p)
{
    struct published now;

    mutex_lock(&p->lock);
    now = p->now;
    mutex_unlock(&p->lock);
    return now;
}

/* [lock] */
static void
fire_if_due(struct publication *p)
{
    if (p->timer == NULL || p->timer_index > p->now.index)
        return;
    timer_set(p->timer, 0);
    p->timer = NULL;
}

void
publication_wake_at(struct publication *p, uint64_t index, struct timer *timer)
{
    mutex_lock(&p->lock);
    if (p->timer == NULL || index < p->timer_index)
        p->timer_index = index;
    p->timer = timer;
    fire_if_due(p);
    mutex_unlock(&p->lock);
}

/* --- traces ------------------------------------------------------------------------- */

/* [lock] Records what a traced request still needs to be committed. */
static void
trace_commit(struct publication *p, const struct node_request *r)
{
    if (r->release_index > atomic_load(&p->traced_index))
        atomic_store(&p->traced_index, r->release_index);
    if (r->release_index > atomic_load(&p->synced_index))
        trace_step(r->trace, TRACE_SYNC);
    else if (p->core->member != NULL)
        trace_step(r->trace, TRACE_REPLICATE);
    else if (p->core->leadership != NULL && p->core->options.commit_rule != RULE_LOCAL)
        trace_step(r->trace, TRACE_UPLOAD);
}

void
publication_synced(struct publication *p, uint64_t index)
{
    uint64_t before = atomic_exchange(&p->synced_index, index);

    if (atomic_load(&p->traced_index) <= before) /* no traced request waits for a sync */
        return;
    mutex_lock(&p->lock);
    for (const struct node_request *r = p->head; r != NULL && r->release_index <= index;
         r = r->next)
        if (r->trace != NULL)
            trace_commit(p, r);
    mutex_unlock(&p->lock);
}

/* --- answers -------------------------------------------------------------------------------- */

/* [lock] Tells the role that a lease's time starts now. */
static void
add_late_lease(struct publication *p, int64_t id, uint64_t answered)
{
    ASSERT(mutex_is_held(&p->lock));
    array_make_room(p->late, p->n_late, p->late_capacity);
    p->late[p->n_late++] = (struct late_lease){id, core_lease_now(p->core), answered};
}

static void
confirmed(struct leadership_wait *w, bool leads)
{
    struct node_request *r = container_of(w, struct node_request, wait);

    if (r->op == NODE_LEASE_KEEPALIVE && r->error == ETCD_OK) {
        mutex_lock(&r->publication->lock);
        add_late_lease(r->publication, r->lease.id, r->evaluated_ns);
        mutex_unlock(&r->publication->lock);
    }
    r->next = NULL;
    request_answer_all(r, leads ? r->error : ETCD_NO_LEADER);
}

static uint64_t
held_size(const struct node_request *r)
{
    return r->bytes + r->response.length + 16384u;
}

/*
 * An upload makes nothing durable while no server could recover it.  Uploads go on, because
 * the repair may need them, so the backlog does not limit these requests.  The intake holds back
 * ordinary writes, except those that were already on their way.
 */
static bool
waits_for_repair(struct publication *p, struct node_request *r)
{
    bool fits;

    if (p->core->loss.level != LOSS_OF_RECOVERY || r->error != ETCD_OK ||
        p->core->options.store_is_built_in)
        return false;
    if (!(r->object_durable && !r->ignores_loss) &&
        !(core_writes_await_repair(p->core) && request_is_client_write(r)))
        return false;
    r->next = NULL;
    r->wait.until_ns = core_now(p->core) + HELD_NS;
    mutex_lock(&p->lock);
    fits = p->held_bytes < HELD_BYTES_MAX && !p->core->stopping;
    if (fits) {
        p->held_bytes += held_size(r);
        *p->held_tail = r;
        p->held_tail = &r->next;
    }
    mutex_unlock(&p->lock);
    if (fits)
        core_stir(p->core);
    else
        request_answer_all(r, ETCD_UNKNOWN_OUTCOME);
    return true;
}

/* Answers a request, or passes it to the engine thread if it has work there. */
static void
finish(struct publication *p, struct node_request *r)
{
    bool physical =
        (r->op == NODE_COMPACT && r->compact.physical) || r->op == NODE_DEFRAGMENT;

    if (waits_for_repair(p, r))
        return;
    if (physical && r->error == ETCD_OK) {
        trace_step(r->trace, TRACE_RUN);
        engine_work_add(p->engine_work, r);
    } else if (r->wait.term == 0) {
        r->done(r);
    } else {
        trace_step(r->trace, TRACE_CONFIRM_LEADER);
        r->publication = p;
        r->wait.done = confirmed;
        r->wait.is_brief = true;
        if (!p->core->confirm(p->core->member, &r->wait))
            confirmed(&r->wait, false);
    }
}

/* [lock] Queues a committed request that must also reach the store. True if it did. */
static bool
waits_for_store(struct publication *p, struct node_request *r)
{
    ASSERT(mutex_is_held(&p->lock));
    /* That refusal reveals nothing, and a follower would never hear of the upload. */
    if (r->error == ETCD_NO_LEADER)
        return false;
    if (!r->object_durable || (atomic_load(&p->stored_index) >= r->release_index &&
                               !leadership_store_is_lost(p->core->leadership)))
        return false;
    trace_step(r->trace, TRACE_UPLOAD);
    r->next = NULL;
    *p->durable_tail = r;
    p->durable_tail = &r->next;
    return true;
}

static inline const struct node_request *
newest_answer(const struct publication *p)
{
    return container_of(p->tail, struct node_request, next);
}

void
publication_answer(struct publication *p, struct node_request *r, uint64_t index,
                   enum etcd_error error)
{
    bool now, hurry = false;

    r->error = error;
    r->release_index = index;
    r->next = NULL;
    mutex_lock(&p->lock);
    /* Never overtake a waiting response: they leave in the order of evaluation. */
    now = p->now.index >= index && p->head == NULL;
    if (p->deposed) {
        if (error == ETCD_OK)
            r->error = ETCD_UNKNOWN_OUTCOME;
        now = true;
    } else if (!now) {
        ASSERT(p->head == NULL || newest_answer(p)->release_index <= index);
        if (r->trace != NULL)
            trace_commit(p, r);
        *p->tail = r;
        p->tail = &r->next;
    } else if (waits_for_store(p, r)) {
        now = false;
        hurry = true;
    }
    mutex_unlock(&p->lock);
    if (now)
        finish(p, r);
    if (hurry)
        leadership_hurry(p->core->leadership, index);
}

/* Takes the answers up to `index` off the list that begins at *head.  [lock] */
static struct node_request *
take_released(struct node_request **head, struct node_request ***tail, uint64_t index)
{
    struct node_request *released = *head, **end = head;

    while (*end != NULL && (*end)->release_index <= index)
        end = &(*end)->next;
    if (end == head)
        return NULL;
    *head = *end;
    *end = NULL;
    if (*head == NULL)
        *tail = head;
    return released;
}

/* The released answers that need not wait for the store, too.  [lock] */
static struct node_request *
leave_durable(struct publication *p, struct node_request *released, bool *hurry)
{
    struct node_request *go = NULL, **end = &go;

    while (released != NULL) {
        struct node_request *r = released;

        released = r->next;
        if (waits_for_store(p, r)) {
            *hurry = true;
            continue;
        }
        *end = r;
        end = &r->next;
    }
    *end = NULL;
    return go;
}

static void
finish_all(struct publication *p, struct node_request *released)
{
    while (released != NULL) {
        struct node_request *next = released->next;

        prefetch(next, sizeof *next);
        finish(p, released);
        released = next;
    }
}

/* --- leases --------------------------------------------------------------------------------- */

struct awaited_lease {
    int64_t id;
    uint64_t index, evaluated_ns;
};

/* [lock] A lease's time starts now. Note it if that is long after its evaluation. */
static void
start_lease(struct publication *p, int64_t id, uint64_t evaluated_ns, uint64_t now_ns)
{
    if (now_ns - evaluated_ns >= LEASE_LAG_NS)
        add_late_lease(p, id, 0);
}

static void
note_lease(struct publication *p, const struct node_request *r, uint64_t now_ns)
{
    if (r->error == ETCD_OK &&
        (r->op == NODE_LEASE_GRANT || r->op == NODE_LEASE_KEEPALIVE))
        start_lease(p, r->op == NODE_LEASE_GRANT ? r->lease_grant.id : r->lease.id,
                    r->evaluated_ns, now_ns);
}

static void
note_awaited_leases(struct publication *p, uint64_t now_ns)
{
    struct awaited_lease *all = (void *)p->awaited.data;
    size_t kept = 0;

    for (size_t i = 0; i < p->awaited.len / sizeof *all; i++) {
        if (all[i].index > p->now.index)
            all[kept++] = all[i];
        else
            start_lease(p, all[i].id, all[i].evaluated_ns, now_ns);
    }
    p->awaited.len = kept * sizeof *all;
}

void
publication_await_lease(struct publication *p, int64_t id, uint64_t index)
{
    struct awaited_lease lease = {id, index, core_now(p->core)};

    mutex_lock(&p->lock);
    buffer_append(&p->awaited, &lease, sizeof lease);
    mutex_unlock(&p->lock);
}

struct lease_delays
publication_lease_delays(struct publication *p)
{
    struct lease_delays delays;

    mutex_lock(&p->lock);
    delays = (struct lease_delays){p->now.index, p->late, p->n_late};
    p->late = NULL;
    p->n_late = p->late_capacity = 0;
    mutex_unlock(&p->lock);
    return delays;
}

/* --- advancing ------------------------------------------------------------------------------ */

void
publication_advance(struct publication *p, struct published to)
{
    uint64_t now_ns = core_now(p->core);
    struct node_request *released = NULL;
    struct staged_accounts *replaced;
    bool compacted, hurry = false;

    mutex_lock(&p->lock);
    if (p->deposed || to.index <= p->now.index) {
        mutex_unlock(&p->lock);
        return;
    }
    if (to.compacted < p->now.compacted)
        to.compacted = p->now.compacted;
    compacted = to.compacted > p->now.compacted;
    CHECK(to.revision >= p->now.revision); /* published revisions never go back */
    /*
     * Do all this under one lock, so that a client with a response also sees its entry.
     */
    if (p->now.index < p->modules_index && p->core->hub != NULL)
        watch_hub_ask_guards(p->core->hub);
    p->now = to;
    replaced = publish_accounts(p, to.index);
    mvcc_publish(p->core->mvcc, to.index, to.compacted);
    fire_if_due(p);
    released = take_released(&p->head, &p->tail, to.index);
    for (struct node_request *r = released; r != NULL; r = r->next)
        note_lease(p, r, now_ns);
    note_awaited_leases(p, now_ns);
    if (p->core->leadership != NULL)
        released = leave_durable(p, released, &hurry);
    mutex_unlock(&p->lock);

    /*
     * Tell the hub first. A watch "from now", created after a response, must not report
     * that write.
     */
    if (p->core->hub != NULL)
        watch_hub_publish(p->core->hub, to.index, to.revision, to.compacted);
    if (compacted)
        mvcc_compact(p->core->mvcc, to.compacted);
    core_note_write(p->core);
    announce_accounts(p, replaced);
    finish_all(p, released);
    release_accounts(replaced);
    if (hurry)
        leadership_hurry(p->core->leadership, to.index);
    if (compacted || mvcc_frozen_count(p->core->mvcc) > 0)
        engine_work_poke(p->engine_work);
}

void
publication_stored(struct publication *p, uint64_t index, int64_t revision)
{
    struct node_request *released;

    atomic_store(&p->stored_revision, revision);
    mutex_lock(&p->lock);
    /*
     * Under the lock, or a request could read the old index and join the list too late.
     */
    atomic_store(&p->stored_index, index);
    released = take_released(&p->durable, &p->durable_tail, index);
    mutex_unlock(&p->lock);
    finish_all(p, released);
}

bool
publication_release_held(struct publication *p, uint64_t now)
{
    bool is_repaired = p->core->loss.level != LOSS_OF_RECOVERY, any;
    struct node_request *released = NULL, **end = &released;

    mutex_lock(&p->lock);
    while (p->held != NULL && (is_repaired || p->held->wait.until_ns <= now)) {
        p->held_bytes -= held_size(p->held);
        *end = p->held;
        end = &p->held->next;
        p->held = *end;
    }
    *end = NULL;
    any = p->held != NULL;
    if (!any)
        p->held_tail = &p->held;
    mutex_unlock(&p->lock);
    if (is_repaired)
        finish_all(p, released);
    else
        request_answer_all(released, ETCD_UNKNOWN_OUTCOME);
    return any;
}

uint64_t
publication_awaited_upload(struct publication *p)
{
    uint64_t index = 0;

    mutex_lock(&p->lock);
    for (const struct node_request *r = p->durable; r != NULL; r = r->next)
        index = r->release_index;
    for (const struct node_request *r = p->head; r != NULL; r = r->next)
        if (r->object_durable)
            index = r->release_index;
    mutex_unlock(&p->lock);
    return index;
}

/* --- stopping ------------------------------------------------------------------------------- */

/* Fails every waiting request, after a failure of log or store or a change of leader. */
static void
refuse_all(struct publication *p, bool deposed)
{
    struct node_request *all;

    mutex_lock(&p->lock);
    p->deposed |= deposed;
    *p->durable_tail = p->head;
    *p->held_tail = p->durable;
    all = p->held;
    p->head = p->durable = p->held = NULL;
    p->held_tail = &p->held;
    p->held_bytes = 0;
    p->tail = &p->head;
    p->durable_tail = &p->durable;
    mutex_unlock(&p->lock);
    for (const struct node_request *r = all; r != NULL; r = r->next)
        metric_add(&p->core->metrics, METRIC_PROPOSALS_FAILED, 1);
    request_answer_all(all, ETCD_UNKNOWN_OUTCOME);
}

void
publication_refuse(struct publication *p)
{
    refuse_all(p, false);
}

void
publication_depose(struct publication *p)
{
    refuse_all(p, true);
    engine_work_poke(p->engine_work); /* writes may wait there */
}

void
publication_roll_back(struct publication *p)
{
    struct staged_accounts *staged;

    mutex_lock(&p->lock);
    staged = p->staged;
    p->staged = NULL;
    p->staged_tail = &p->staged;
    p->staged_rows = 0;
    mutex_unlock(&p->lock);
    release_accounts(staged);
    publication_refuse(p);
}
