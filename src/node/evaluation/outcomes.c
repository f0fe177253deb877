/*
 * outcomes.c - see outcome.h and outcomes_int.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/log.h"
#include "base/usage/usage.h"
#include "format/wire/fields.h"
#include "node/node_int.h"

#define EACH_OUTCOME(all, o)                                                             \
    for (uint32_t i_ = 0; i_ < OUTCOME_LISTS; i_++)                                      \
        for (struct outcome *o = (all)->list[i_].first; o != NULL; o = o->next)

void
outcomes_init(struct outcomes *all, struct env *env, uint64_t seed)
{
    env->random(env->state, &all->sender, sizeof all->sender);
    all->sender |= 1;
    all->hash_seed = seed;
    mutex_init(&all->lock);
    condition_init(&all->built);
    for (uint32_t i = 0; i < OUTCOME_LISTS; i++)
        all->list[i].last = &all->list[i].first;
}

void
outcomes_free(struct outcomes *all)
{
    buffer_free(&all->cutoffs);
    condition_destroy(&all->built);
    mutex_destroy(&all->lock);
}

/* [lock] */
static void
decide(struct evaluation *e, struct outcome *o, enum outcome_state state, uint64_t index)
{
    o->state = state;
    o->index = index;
    if (o->timer != NULL)
        publication_wake_at(e->publication, index, o->timer);
}

/* [lock] The leader may still respond. */
static void
hide_pending(struct evaluation *e, uint64_t term, uint64_t index, const char *why)
{
    bool any = false;

    EACH_OUTCOME (&e->outcomes, o)
        if (o->state == OUTCOME_PENDING && o->id.term <= term) {
            decide(e, o, OUTCOME_HIDDEN, index);
            any = true;
        }
    if (any)
        LOG_INFO(OUTCOME_HIDDEN_MESSAGE, "reason", why, NULL);
}

/* --- responses that depend on keys -------------------------------------------------- */

/* [lock] */
static bool
needs_keys(const struct outcome *o)
{
    const struct node_request *r = o->request;

    return o->state == OUTCOME_COMMITTED && !o->has_response &&
           (r->op == NODE_TXN || r->op == NODE_DELETE_RANGE ||
            (r->op == NODE_PUT && r->put.prev_kv));
}

/* As much as a leader grants to a delete. */
static uint64_t
memory_limit(const struct core *c)
{
    return usage_limit(usage_clients(c->usage, c->options.guest), USAGE_WORK_MEMORY) / 2 *
           3;
}

/* Triggers change what is written, but never the response, so they need not run. */
static enum etcd_error
evaluate_again(const struct evaluation *e, const struct outcome *o)
{
    struct core *c = e->core;
    struct node_request *r = o->request;
    struct response_header header = core_header(c, o->revision_before);
    struct budget fixed = {.max_bytes = memory_limit(c)};
    struct mvcc_reader reader;
    enum etcd_error error = etcd_read_error(mvcc_read_begin(c->mvcc, &reader));
    struct txn *t;

    if (error != ETCD_OK)
        return error;
    ASSERT(mvcc_compacted(c->mvcc) <= (o->compacted > 0 ? o->compacted : 0)); /* (2) */
    t = txn_new(e->outcomes.hash_seed);
    txn_begin(t, &reader, &request_any_lease, o->revision_before, o->compacted, &header);
    txn_use_budget(t, &fixed);
    error = request_evaluate_keys(r, t);
    txn_delete(t);
    mvcc_read_end(&reader);
    return error;
}

/* [lock], which it releases meanwhile.  Returns the bytes of the response. */
static uint64_t
build(struct evaluation *e, struct outcome *o, bool has_keys)
{
    struct outcomes *all = &e->outcomes;
    bool is_built;

    o->is_building = true;
    mutex_unlock(&all->lock);
    is_built = has_keys && evaluate_again(e, o) == ETCD_OK;
    if (!is_built)
        LOG_INFO(
            OUTCOME_HIDDEN_MESSAGE, "reason",
            has_keys
                ? "this server has too little memory for them, or cannot read its engine"
                : "this server has not loaded their keys yet",
            NULL);
    mutex_lock(&all->lock);
    o->is_building = false;
    o->has_response = is_built;
    if (!is_built)
        decide(e, o, OUTCOME_HIDDEN, o->index);
    condition_broadcast(&all->built);
    return o->request->response.length;
}

/* [lock] The leader's response will probably still come, but nothing guarantees that. */
static void
build_all(struct evaluation *e)
{
    struct outcomes *all = &e->outcomes;
    uint64_t bytes = 0;

    for (uint32_t i = 0; i < OUTCOME_LISTS; i++)
        for (struct outcome *o = all->list[i].first; o != NULL;) {
            if (o->is_building) {
                condition_wait(&all->built, &all->lock);
                o = all->list[i].first; /* it may have ended */
                continue;
            }
            if (needs_keys(o) && bytes > memory_limit(e->core))
                decide(e, o, OUTCOME_HIDDEN, o->index);
            else if (needs_keys(o)) /* the role must not wait for the store */
                bytes += build(e, o, filling_is_complete(e->filling));
            o = o->next;
        }
}

/* --- following the log -------------------------------------------------------------- */

static void
find_lease(struct outcome *o, const struct entry *head, struct byte_reader mutations)
{
    const struct node_request *r = o->request;
    struct mutation m;
    int64_t id, ttl, remaining;

    for (uint32_t i = 0; i < head->mutations && entry_next(&mutations, &m); i++)
        if (m.space == SPACE_SYSTEM && !(m.flags & MUTATION_TOMBSTONE) &&
            lease_key_decode(m.key, &id) &&
            lease_value_decode(m.value, &ttl, &remaining) &&
            (r->op == NODE_LEASE_GRANT || id == r->lease.id)) {
            o->lease = id;
            o->ttl = ttl;
        }
}

/* [lock] */
static void
note_entry(struct evaluation *e, struct outcome *o, const struct entry *head,
           struct byte_reader mutations)
{
    struct node_request *r = o->request;
    /* They disagree if the leader has another --call-key-prefix. */
    bool is_as_sent = (r->op == NODE_SCRIPT) == (head->result.len > 0);

    o->revision = head->revision;
    o->revision_before = e->now.revision;
    o->compacted = e->now.compacted;
    o->lease = 0;
    if (r->op == NODE_LEASE_GRANT || r->op == NODE_LEASE_REVOKE)
        find_lease(o, head, mutations);
    if (r->op == NODE_SCRIPT && is_as_sent) {
        struct byte_reader result = reader_of(head->result);
        struct response_header header =
            core_header(e->core, (int64_t)reader_varint(&result));

        wire_header_field(&r->response, PB_HEADER, &header);
        chain_append(&r->response, result.next, reader_left(&result));
        o->has_response = true;
    }
    decide(e, o, is_as_sent ? OUTCOME_COMMITTED : OUTCOME_HIDDEN, head->index);
}

/* [lock] */
static void
note_own(struct evaluation *e, const struct entry *head, struct byte_reader mutations)
{
    const struct write_id *id = &head->origin.id;
    struct outcome *found = e->outcomes.list[id->serial % OUTCOME_LISTS].first;

    if (id->is_cutoff) {
        EACH_OUTCOME (&e->outcomes, o)
            if (o->state == OUTCOME_PENDING && o->id.term == head->term &&
                o->id.serial <= id->serial)
                decide(e, o, OUTCOME_NO_EFFECT, head->index);
        return;
    }
    while (found != NULL && found->id.serial != id->serial)
        found = found->next;
    if (found == NULL) /* it has its response */
        return;
    ASSERT(found->state != OUTCOME_NO_EFFECT); /* I19 */
    if (found->state != OUTCOME_COMMITTED)     /* or it is a revocation's next entry */
        note_entry(e, found, head, mutations);
}

void
outcomes_note(struct evaluation *e, const struct entry *head,
              struct byte_reader mutations)
{
    struct outcomes *all = &e->outcomes;

    mutex_lock(&all->lock);
    if (head->kind != ENTRY_NORMAL)
        build_all(e);
    if (head->kind == ENTRY_RESET) /* clients may have seen entries that are now lost */
        hide_pending(e, head->term, head->index, "the revisions have jumped");
    if (head->term != all->term) {
        all->term = head->term;
        all->term_index = head->index;
        buffer_clear(&all->cutoffs);
        EACH_OUTCOME (all, o)
            if (o->state == OUTCOME_PENDING && o->id.term < head->term)
                decide(e, o, OUTCOME_NO_EFFECT, head->index);
    }
    if (head->origin.id.sender == all->sender)
        note_own(e, head, mutations);
    mutex_unlock(&all->lock);
}

/* [lock] Nobody builds the response of an entry that is not published, except the role. */
static void
undecide(struct outcome *o)
{
    CHECK(!o->is_building);
    chain_free(&o->request->response);
    o->has_response = false;
    o->state = OUTCOME_PENDING;
    o->index = 0;
}

void
outcomes_roll_back(struct evaluation *e, uint64_t index)
{
    struct outcomes *all = &e->outcomes;

    mutex_lock(&all->lock);
    if (all->term_index > index)
        all->term = all->term_index = 0;
    EACH_OUTCOME (all, o)
        if (o->index > index)
            undecide(o);
    mutex_unlock(&all->lock);
}

void
outcomes_skip(struct evaluation *e)
{
    struct outcomes *all = &e->outcomes;

    outcomes_roll_back(e, publication_now(e->publication).index);
    mutex_lock(&all->lock);
    build_all(e);
    hide_pending(e, UINT64_MAX, 0, "this server loads a checkpoint");
    mutex_unlock(&all->lock);
}

/* --- on the leader ------------------------------------------------------------------ */

static struct write_id *
find_cutoff(const struct outcomes *all, uint64_t sender)
{
    struct write_id *cutoff = (void *)all->cutoffs.data;

    for (size_t i = 0; i < all->cutoffs.len / sizeof *cutoff; i++)
        if (cutoff[i].sender == sender)
            return &cutoff[i];
    return NULL;
}

void
outcomes_add_cutoff(struct outcomes *all, const struct write_id *id)
{
    struct write_id *cutoff = find_cutoff(all, id->sender);

    if (cutoff != NULL)
        *cutoff = *id;
    else
        buffer_append(&all->cutoffs, id, sizeof *id);
}

enum etcd_error
outcomes_admit(const struct evaluation *e, const struct write_id *id)
{
    const struct write_id *cutoff = find_cutoff(&e->outcomes, id->sender);

    if (id->term != e->core->term || (cutoff != NULL && id->serial <= cutoff->serial))
        return ETCD_NO_LEADER;
    /* A full disk may keep this directory in an older format than the follower's. */
    return e->core->identity.format < DATA_FORMAT_WRITE_IDS ? ETCD_FORMAT_TOO_OLD
                                                            : ETCD_OK;
}

/* --- for the router ----------------------------------------------------------------- */

bool
node_outcome_begin(struct node *n, struct outcome *o, struct node_request *r,
                   uint64_t term)
{
    struct outcomes *all = &n->evaluation.outcomes;

    if (n->core.identity.format < DATA_FORMAT_WRITE_IDS)
        return false;
    mutex_lock(&all->lock);
    *o = (struct outcome){.id = {all->sender, ++all->serial, term}, .request = r};
    *all->list[all->serial % OUTCOME_LISTS].last = o;
    all->list[all->serial % OUTCOME_LISTS].last = &o->next;
    if (term < all->term)
        decide(&n->evaluation, o, OUTCOME_NO_EFFECT, all->term_index);
    mutex_unlock(&all->lock);
    return true;
}

enum outcome_state
node_outcome_look(struct node *n, struct outcome *o, struct timer *timer)
{
    struct outcomes *all = &n->evaluation.outcomes;
    enum outcome_state state;

    mutex_lock(&all->lock);
    state = o->state;
    o->timer = timer;
    if (o->index > publication_now(&n->publication).index) {
        state = OUTCOME_PENDING;
        publication_wake_at(&n->publication, o->index, timer);
    }
    mutex_unlock(&all->lock);
    return state;
}

static bool
fetch_keys(struct filling *f, const struct node_request *r)
{
    struct range_request range = {.key = request_first_key(r)};

    if (r->op == NODE_DELETE_RANGE)
        range.range_end = r->delete_range.range_end;
    return (r->op == NODE_TXN ? filling_confirm_txn(f, &r->txn)
                              : filling_confirm_range(f, &range)) == ETCD_OK;
}

/* Any leader finishes such a revocation, because the lease is logged with no time left. */
static enum outcome_state
look_at_ending_lease(struct node *n, int64_t id, int64_t *revision)
{
    uint8_t ikey[1 + LEASE_KEY_BYTES] = {SPACE_SYSTEM};
    struct mvcc_reader reader;
    struct published now;
    struct version v;
    int64_t ttl, remaining;
    t4_status status;
    bool is_ending;

    if (mvcc_read_begin(n->core.mvcc, &reader) != T4_OK)
        return OUTCOME_HIDDEN;
    now = publication_now(&n->publication); /* the engine keeps only the newest version */
    *revision = now.revision;
    lease_key_encode(ikey + 1, id);
    status = mvcc_get(&reader, slice_of(ikey, sizeof ikey), now.index, &v);
    is_ending = status == T4_OK && lease_value_decode(v.value, &ttl, &remaining) &&
                remaining == 0;
    mvcc_read_end(&reader);
    if (status != T4_OK && status != T4_E_NOTFOUND)
        return OUTCOME_HIDDEN;
    return is_ending ? OUTCOME_PENDING : OUTCOME_COMMITTED;
}

static enum outcome_state
respond_without_keys(struct node *n, const struct outcome *o)
{
    struct node_request *r = o->request;
    struct response_header header = core_header(&n->core, o->revision);
    enum outcome_state state = r->op == NODE_LEASE_REVOKE && o->lease != 0
                                   ? look_at_ending_lease(n, o->lease, &header.revision)
                                   : OUTCOME_COMMITTED;

    if (state != OUTCOME_COMMITTED)
        return state;
    wire_header_field(&r->response, PB_HEADER, &header);
    if (r->op == NODE_LEASE_GRANT) {
        wire_varint_field(&r->response, PB_LEASE_GRANT_RESPONSE_ID, (uint64_t)o->lease);
        wire_varint_field(&r->response, PB_LEASE_GRANT_RESPONSE_TTL, (uint64_t)o->ttl);
    } else if (r->op == NODE_ALARM) {
        request_list_alarm(r, r->alarm.member, r->alarm.kind);
    }
    return state;
}

enum outcome_state
node_outcome_respond(struct node *n, struct outcome *o)
{
    struct outcomes *all = &n->evaluation.outcomes;
    enum outcome_state state;
    bool has_keys, has_response;

    mutex_lock(&all->lock);
    has_keys = !needs_keys(o);
    mutex_unlock(&all->lock);
    has_keys = has_keys || fetch_keys(&n->filling, o->request);
    mutex_lock(&all->lock);
    while (o->is_building)
        condition_wait(&all->built, &all->lock);
    if (needs_keys(o))
        build(&n->evaluation, o, has_keys);
    state = o->state;
    has_response = o->has_response;
    mutex_unlock(&all->lock);
    return state == OUTCOME_COMMITTED && !has_response ? respond_without_keys(n, o)
                                                       : state;
}

void
node_outcome_end(struct node *n, struct outcome *o, bool keeps_response)
{
    struct outcomes *all = &n->evaluation.outcomes;
    auto list = &all->list[o->id.serial % OUTCOME_LISTS];
    struct outcome **at = &list->first;

    mutex_lock(&all->lock);
    while (o->is_building)
        condition_wait(&all->built, &all->lock);
    while (*at != o)
        at = &(*at)->next;
    if ((*at = o->next) == NULL)
        list->last = at;
    mutex_unlock(&all->lock);
    if (!keeps_response)
        chain_free(&o->request->response);
}
