/*
 * leases.c - grants, keepalives and expiry.
 *
 * Leases are logged, but their clocks are not. A lease may expire late, but never early.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/log.h"
#include "base/memory.h"
#include "base/usage/usage.h"
#include "format/wire/fields.h"
#include "node/evaluation/evaluation_int.h"

#define EXPIRE_TURN 64u /* one internal request expires at most this many leases */
#define EXPIRE_TURN_NS 1000000u /* and holds the role about this long */
#define LIST_ITEM_BYTES 24u /* of a key or an id in a response, besides the key itself */
#define PAGE_COUNTED_KEYS 10000u /* then a page of leases ends */

/* --- the table ------------------------------------------------------------------------------ */

static bool
leases_has(void *table, int64_t id)
{
    return lease_is_alive(table, id);
}

void
leases_changed(struct evaluation *e)
{
    struct lease *first =
        mirror_is_active(e->mirror.phase) ? NULL : lease_first(e->leases);
    uint64_t before = atomic_load_explicit(&e->next_expiry_ns, memory_order_relaxed);
    uint64_t next = first != NULL && !first->rests ? first->expires_ns : 0;

    ASSERT(role_is_held(e->role));
    atomic_store_explicit(&e->next_expiry_ns, next, memory_order_relaxed);
    atomic_store(&e->has_ending_lease, first != NULL && first->is_ending);
    if (next != 0 && (before == 0 || next < before))
        core_stir(e->core);
    metric_set(&e->core->metrics, METRIC_LEASES, (int64_t)lease_table_count(e->leases));
}

void
leases_catch_up(struct evaluation *e)
{
    struct lease_delays d = publication_lease_delays(e->publication);

    e->leases_index = d.published;
    for (size_t i = 0; i < d.n_late; i++) {
        struct lease *l = lease_find(e->leases, d.late[i].id);

        if (l == NULL)
            continue;
        lease_extend(e->leases, l, d.late[i].started_ns);
        if (l->unanswered == d.late[i].answered)
            l->unanswered = 0;
    }
    mem_free(d.late);
}

void
leases_excuse(struct evaluation *e, uint64_t since_ns)
{
    leases_catch_up(e);
    lease_shift_all(e->leases, core_lease_now(e->core) - since_ns);
    leases_changed(e);
}

/*
 * True if the lease had expired at that time. Its time starts only when its grant or last
 * keepalive is answered: a client must not lose a lease before hearing of it.
 */
static bool
has_expired(struct evaluation *e, struct lease *l, uint64_t at)
{
    if (l->is_ending)
        return true;
    if (l->expires_ns <= at)
        leases_catch_up(e);
    if (l->expires_ns <= at && (l->release_index > e->leases_index || l->unanswered != 0))
        lease_renew(e->leases, l, core_lease_now(e->core));
    return l->expires_ns <= at;
}

/* A relayed keepalive is in time as long as its lease exists: node_on_expiry() sees to that. */
static uint64_t
arrival_of(const struct node_request *keepalive)
{
    return keepalive->is_relayed ? 0 : keepalive->arrived_ns;
}

bool
leases_may_expire(struct evaluation *e, const struct node_request *r)
{
    const struct lease *l;

    if (r->op != NODE_LEASE_KEEPALIVE)
        return true;
    l = lease_find(e->leases, r->lease.id);
    return l != NULL && l->expires_ns <= arrival_of(r);
}

/* Only those that came before `r` count, or refused keepalives could hold it up forever. */
bool
leases_keepalive_precedes(struct evaluation *e, const struct node_request *keepalive,
                          const struct node_request *r)
{
    const struct lease *l = lease_find(e->leases, keepalive->lease.id);

    return l != NULL && l->expires_ns <= r->arrived_ns &&
           keepalive->arrived_ns <= r->arrived_ns &&
           arrival_of(keepalive) < l->expires_ns;
}

/* --- records -------------------------------------------------------------------------------- */

/* A lease that does not exist yet is being granted to the request's user. */
static struct t4_slice
logged_owner(const struct evaluation *e, int64_t id)
{
    const struct lease *l = lease_find(e->leases, id);

    return l != NULL ? l->owner : e->origin.user;
}

static struct mutation
lease_record(const struct evaluation *e, uint8_t key[LEASE_KEY_BYTES],
             struct buffer *value, int64_t id, int64_t ttl, int64_t remaining)
{
    struct mutation m = {.space = SPACE_SYSTEM};

    lease_key_encode(key, id);
    m.key = slice_of(key, LEASE_KEY_BYTES);
    if (value == NULL) {
        m.flags = MUTATION_TOMBSTONE;
        return m;
    }
    lease_value_encode(value, ttl, remaining, logged_owner(e, id));
    m.value = buffer_slice(value);
    return m;
}

/* Logs the lease with its full TTL remaining. */
static enum etcd_error
leases_log(struct evaluation *e, int64_t id, int64_t ttl, bool urgent)
{
    uint8_t key[LEASE_KEY_BYTES];
    struct buffer value = {0};
    struct mutation record = lease_record(e, key, &value, id, ttl, ttl);
    enum etcd_error error = apply_record(e, &record, urgent);

    buffer_free(&value);
    return error;
}

/* --- accounts ----------------------------------------------------------------------- */

/* The log records no addresses, so after a replay the leases without a user count as one. */
void
leases_charge(struct evaluation *e, struct lease *l, const struct node_request *r)
{
    enum usage_kind kind = l->owner.len > 0 ? USAGE_USER : USAGE_OTHERS;

    lease_charge(
        l, r != NULL && r->account != NULL
               ? usage_account_ref(r->account)
               : usage_account_get(usage_clients(e->core->usage, e->core->options.guest),
                                   kind, l->owner));
}

static bool
may_grant(struct node_request *r, int64_t n)
{
    if (r == NULL || n <= 0)
        return true;
    r->refusal = usage_check(r->account, USAGE_LEASES, (uint64_t)n);
    return r->refusal == NULL;
}

/* --- transactions ------------------------------------------------------------------- */

enum etcd_error
leases_begin_txn(struct evaluation *e)
{
    struct response_header header = core_header(e->core, e->now.revision);
    t4_status status;

    e->reader_is_filling = !filling_is_complete(e->filling);
    status = mvcc_read_begin(e->core->mvcc, &e->reader);
    e->txn_leases = (struct txn_leases){leases_has, e->leases};
    txn_begin(e->txn, &e->reader, &e->txn_leases, e->now.revision, e->now.compacted,
              &header);
    txn_use_budget(e->txn, e->budget);
    return etcd_read_error(status);
}

static void
keep_record(struct evaluation *e, struct mutation m, struct buffer *records)
{
    m.key = txn_keep(e->txn, m.key);
    m.value = txn_keep(e->txn, m.value);
    buffer_append(records, &m, sizeof m);
}

static void
add_record(struct evaluation *e, const struct lease_change *c, struct buffer *records)
{
    uint8_t key[LEASE_KEY_BYTES];
    struct buffer value = {0};
    struct mutation m = lease_record(e, key, c->kind == LEASE_REVOKED ? NULL : &value,
                                     c->id, c->ttl, c->ttl);

    keep_record(e, m, records);
    buffer_free(&value);
}

static void
change_table(struct evaluation *e, const struct lease_change *c,
             const struct node_request *r)
{
    static const enum metric counter[] = {[LEASE_GRANTED] = METRIC_LEASES_GRANTED,
                                          [LEASE_RENEWED] = METRIC_LEASES_RENEWED,
                                          [LEASE_REVOKED] = METRIC_LEASES_REVOKED};
    struct lease *l = lease_find(e->leases, c->id);
    uint64_t now = core_lease_now(e->core);

    metric_add_alone(&e->core->metrics, counter[c->kind], 1);
    if (c->kind == LEASE_GRANTED) {
        l = lease_add(e->leases, c->id, c->ttl, c->ttl, e->origin.user, now);
        leases_charge(e, l, r);
    } else if (c->kind == LEASE_RENEWED) {
        l->ttl = l->logged_remaining = c->ttl;
        l->rests = l->is_ending = false;
        lease_renew(e->leases, l, now);
    }
    if (c->kind == LEASE_REVOKED) {
        lease_remove(e->leases, l);
    } else {
        l->release_index = e->now.index;
        publication_await_lease(e->publication, c->id, e->now.index);
    }
    leases_changed(e);
}

enum etcd_error
leases_apply_work(struct evaluation *e, const struct script_work *w,
                  struct buffer *records, bool urgent)
{
    const struct lease_change *changes = (const void *)w->lease_changes.data;
    size_t n = w->lease_changes.len / sizeof *changes;
    struct node_request *r = container_of((uintptr_t)w, struct node_work, work)->request;
    struct effects f = {.urgent = urgent};
    enum etcd_error error;
    int64_t more = 0;

    for (size_t i = 0; i < n; i++)
        more += (changes[i].kind == LEASE_GRANTED) - (changes[i].kind == LEASE_REVOKED);
    if (!may_grant(r, more))
        return ETCD_OVER_LIMIT;
    for (size_t i = 0; i < n; i++)
        if (script_lease_change(w, changes[i].id) == &changes[i])
            add_record(e, &changes[i], records);
    f.mutation = txn_mutations(e->txn, &f.n, &f.new_revision);
    f.extra = (const void *)records->data;
    f.n_extra = records->len / sizeof *f.extra;
    if (!f.new_revision && f.n_extra == 0)
        return ETCD_OK;
    error = apply_effects(e, &f);
    for (size_t i = 0; error == ETCD_OK && i < n; i++)
        change_table(e, &changes[i], r);
    return error;
}

/* --- mirrored leases ---------------------------------------------------------------- */

enum etcd_error
leases_copy(struct evaluation *e, int64_t id, int64_t ttl)
{
    const struct lease *l = lease_find(e->leases, id);
    struct lease_change change = {l == NULL ? LEASE_GRANTED : LEASE_RENEWED, id, ttl};
    enum etcd_error error;

    if ((l != NULL ? l->ttl : 0) == ttl)
        return ETCD_OK;
    if (ttl > 0) {
        error = leases_log(e, id, ttl, false);
    } else {
        uint8_t key[LEASE_KEY_BYTES];
        struct mutation record = lease_record(e, key, NULL, id, 0, 0);

        change.kind = LEASE_REVOKED;
        error = apply_record(e, &record, true);
    }
    if (error == ETCD_OK)
        change_table(e, &change, NULL);
    apply_hand_over(e);
    leases_catch_up(e); /* a mirror has no other lease requests to empty this list */
    return error;
}

void
leases_renew_all(struct evaluation *e)
{
    uint64_t count;
    int64_t *ids = lease_ids_by_expiry(e->leases, &count);

    leases_catch_up(e);
    lease_restart_all(e->leases, core_lease_now(e->core), UINT64_MAX);
    for (uint64_t i = 0; i < count; i++) {
        lease_find(e->leases, ids[i])->release_index = e->now.index;
        publication_await_lease(e->publication, ids[i], e->now.index);
    }
    mem_free(ids);
    leases_changed(e);
}

/* --- requests ------------------------------------------------------------------------------- */

static int64_t
leases_free_id(struct evaluation *e)
{
    struct env *env = e->core->options.env;
    int64_t id;

    do {
        env->random(env->state, &id, sizeof id);
        id &= INT64_MAX;
    } while (id == 0 || lease_find(e->leases, id) != NULL);
    return id;
}

static void
leases_grant(struct evaluation *e, struct node_request *r)
{
    struct response_header header = core_header(e->core, e->now.revision);
    int64_t id = r->lease_grant.id, ttl = r->lease_grant.ttl;
    enum etcd_error error;

    if (id == 0)
        id = leases_free_id(e);
    if (ttl < LEASE_TTL_MIN)
        ttl = LEASE_TTL_MIN;
    if (ttl > LEASE_TTL_MAX)
        error = ETCD_LEASE_TTL_TOO_LARGE;
    else if (lease_find(e->leases, id) != NULL)
        error = ETCD_LEASE_EXISTS;
    else if (!may_grant(r, 1))
        error = ETCD_OVER_LIMIT;
    else
        error = leases_log(e, id, ttl, false);
    if (error == ETCD_OK) {
        struct lease *l =
            lease_add(e->leases, id, ttl, ttl, e->origin.user, core_lease_now(e->core));

        r->evaluated_ns = core_now(e->core);
        l->release_index = e->now.index;
        leases_charge(e, l, r);
        metric_add_alone(&e->core->metrics, METRIC_LEASES_GRANTED, 1);
        r->lease_grant.id = id;
        wire_header_field(&r->response, PB_HEADER, &header);
        wire_varint_field(&r->response, PB_LEASE_GRANT_RESPONSE_ID, (uint64_t)id);
        wire_varint_field(&r->response, PB_LEASE_GRANT_RESPONSE_TTL, (uint64_t)ttl);
    }
    apply_answer(e, r, error);
}

/* Makes a lease that keeps some keys stay expired, also after a restart. */
static void
add_expired_record(struct evaluation *e, const struct lease *l, struct buffer *records)
{
    uint8_t key[LEASE_KEY_BYTES];
    struct buffer value = {0};
    struct mutation m = lease_record(e, key, &value, l->id, l->ttl, 0);

    keep_record(e, m, records);
    buffer_free(&value);
}

/* One attempt to end a lease. */
struct ending {
    uint64_t memory; /* for its keys; 0: the request's budget, for all of them */
    bool is_expiry, avoids_disk, skips_triggers;
    uint64_t used; /* afterwards: the memory that its keys took */
};

/* Deletes the lease's first keys in one revision, and with the last key its record. */
static enum etcd_error
end_part(struct evaluation *e, struct lease *l, struct ending *how)
{
    struct budget fixed = {.max_bytes = how->memory};
    bool is_partial = false;
    struct lease_change change = {LEASE_REVOKED, l->id, 0};
    struct buffer records = {0};
    enum etcd_error error;
    struct node_work n;

    if (!filling_lease_ready(e->filling, l->id, true))
        return ETCD_NOT_HYDRATED;
    error = leases_begin_txn(e);
    if (error != ETCD_OK)
        return error;
    mvcc_avoid_disk(&e->reader, how->avoids_disk);
    if (how->memory != 0) {
        txn_use_budget(e->txn, &fixed);
        error = txn_expire(e->txn, l->id, &is_partial);
    } else {
        error = txn_revoke(e->txn, l->id);
    }
    how->used = how->memory != 0 ? fixed.bytes : e->budget->bytes;
    if (how->memory != 0 && how->used > how->memory)
        how->used = how->memory;
    mvcc_avoid_disk(&e->reader, false);
    scripting_begin(e->scripting, NULL, &n);
    triggers_attach(e, &n);
    n.work.user = e->origin.user;
    n.work.expires = true;
    /* Triggers see the lease as ended from its first part on, so they cannot prolong it. */
    buffer_append(&n.work.lease_changes, &change, sizeof change);
    if (error == ETCD_OK && !how->skips_triggers)
        error = triggers_fire(e, &n);
    if (is_partial) {
        struct buffer *changes = &n.work.lease_changes;

        changes->len -= sizeof change;
        memmove(changes->data, changes->data + sizeof change, changes->len);
        add_expired_record(e, l, &records);
    }
    if (error == ETCD_OK)
        error = leases_apply_work(e, &n.work, &records, true);
    if (error == ETCD_OK && is_partial) {
        l->is_ending = true;
        l->rests = false;
        l->logged_remaining = 0;
        lease_renew(e->leases, l, core_lease_now(e->core)); /* it is due now */
    }
    if (error == ETCD_OK && how->is_expiry && !is_partial)
        metric_add(&e->core->metrics, METRIC_LEASES_EXPIRED, 1);
    mvcc_read_end(&e->reader);
    script_work_free(&n.work);
    buffer_free(&records);
    return error;
}

static bool
is_too_large(const struct evaluation *e, enum etcd_error error)
{
    return error == ETCD_CHANGE_TOO_LARGE || error == ETCD_NO_ROOM_FOR_CHANGE ||
           error == ETCD_NO_SPACE ||
           (error == ETCD_OVER_LIMIT && e->budget->refusal == &budget_too_large);
}

/*
 * Ends a lease in one revision if it can.  Nobody could split this request, so otherwise it
 * deletes as many keys as fit, and leaves the lease with `is_ending` for the next call.
 */
static enum etcd_error
leases_end(struct evaluation *e, struct lease *l, bool is_expiry, bool avoids_disk)
{
    uint64_t memory = usage_limit(usage_clients(e->core->usage, e->core->options.guest),
                                  USAGE_WORK_MEMORY);
    uint64_t part = txn_memory_within(entry_bytes_max(e->core->identity.format));
    uint64_t least = txn_memory_of_one_key();
    struct ending how = {.memory = is_expiry ? memory : 0,
                         .is_expiry = is_expiry,
                         .avoids_disk = avoids_disk};
    enum etcd_error error;

    if (part > memory)
        part = memory;
    if (l->is_ending)
        how.memory = part;
    error = end_part(e, l, &how);
    while (is_too_large(e, error) && how.used / 2 >= least) {
        budget_reset(e->budget);
        how.memory = how.used / 2 < part ? how.used / 2 : part;
        error = end_part(e, l, &how);
    }
    if (error != ETCD_CHANGE_TOO_LARGE && error != ETCD_REQUEST_TOO_LARGE)
        return error;
    /* So few keys fit, unless their triggers add too much.  No trigger may keep a lease alive. */
    how.skips_triggers = true;
    error = end_part(e, l, &how);
    if (error == ETCD_OK)
        LOG_ERROR("deleted keys of a lease without running their triggers", "reason",
                  "the triggers change too much for one revision", NULL);
    return error;
}

/* Other requests and the flush get their turns between the revisions of a large lease. */
static void
leases_revoke(struct evaluation *e, struct node_request *r)
{
    struct lease *l = lease_find(e->leases, r->lease.id);
    enum etcd_error error = ETCD_OK;

    /* The expiry may have finished our work, and the id may be in use again. */
    if (l != NULL && (l->is_ending || !r->lease.is_ending))
        error = leases_end(e, l, false, rehearsal_avoids_disk(r));
    else if (!r->lease.is_ending)
        error = ETCD_LEASE_NOT_FOUND;
    if (rehearsal_takes_over(e, r, error))
        return;
    if (error == ETCD_OK && (l = lease_find(e->leases, r->lease.id)) != NULL &&
        l->is_ending) {
        r->lease.is_ending = e->has_deferred = true;
        apply_hand_over(e);
        e->rehearsals.resubmit(r->intake, r);
        return;
    }
    if (error == ETCD_OK) {
        struct response_header header = core_header(e->core, e->now.revision);

        wire_header_field(&r->response, PB_HEADER, &header);
    }
    apply_answer(e, r, error);
}

static void
leases_keep_alive(struct evaluation *e, struct node_request *r)
{
    struct response_header header = core_header(e->core, e->now.revision);
    struct lease *l = lease_find(e->leases, r->lease.id);
    enum etcd_error error = ETCD_OK;
    uint64_t now;
    int64_t ttl = 0; /* etcd's response for a missing lease */

    r->evaluated_ns = core_now(e->core);
    now = core_lease_now(e->core);
    /* Intake checked the proof, but it may have lapsed since. */
    if (!core_is_proven(e->core)) {
        apply_answer(e, r, ETCD_NO_LEADER);
        return;
    }
    if (l != NULL && has_expired(e, l, arrival_of(r))) {
        /* Never revive an expired lease. Revoke it, and answer after that commits. */
        error = atomic_load(&e->limits->corrupt) ? ETCD_CORRUPT
                                                 : leases_end(e, l, true, false);
        l = NULL;
    } else if (l != NULL && (l->rests || l->logged_remaining < l->ttl)) {
        /* A restart restores the logged time, so log the full TTL before promising it. */
        error = leases_log(e, l->id, l->ttl, true);
        if (error == ETCD_OK) {
            l->logged_remaining = l->ttl;
            l->rests = false;
        }
    }
    if (error == ETCD_OK && l != NULL) {
        lease_renew(e->leases, l, now);
        metric_add_alone(&e->core->metrics, METRIC_LEASES_RENEWED, 1);
        l->release_index = e->now.index;
        if (e->core->member != NULL && !e->has_entry) /* see apply_answer() */
            l->unanswered = r->evaluated_ns;
        ttl = l->ttl;
    }
    wire_header_field(&r->response, PB_HEADER, &header);
    wire_varint_field(&r->response, PB_LEASE_KEEP_ALIVE_RESPONSE_ID,
                      (uint64_t)r->lease.id);
    wire_varint_field(&r->response, PB_LEASE_KEEP_ALIVE_RESPONSE_TTL, (uint64_t)ttl);
    apply_answer(e, r, error);
}

/* Adds up to `most` keys, and counts all. */
static enum etcd_error
leases_keys(struct evaluation *e, int64_t id, uint64_t most, uint64_t *count,
            struct chain *out)
{
    uint8_t lo[9] = {SPACE_ATTACHMENTS}, hi[9] = {SPACE_ATTACHMENTS};
    struct mvcc_reader reader;
    struct mvcc_walk walk;
    struct t4_slice ikey;
    struct version v;
    t4_status status = mvcc_read_begin(e->core->mvcc, &reader);

    if (status != T4_OK)
        return etcd_read_error(status);
    put_u64be(lo + 1, (uint64_t)id);
    put_u64be(hi + 1, (uint64_t)id + 1);
    mvcc_walk_begin(&walk, &reader, slice_of(lo, 9),
                    (uint64_t)id == UINT64_MAX ? slice_of(NULL, 0) : slice_of(hi, 9),
                    STAMP_NEWEST);
    while ((status = mvcc_walk_next(&walk, &ikey, &v)) == T4_OK) {
        struct t4_slice key = slice_of(ikey.data + 9, ikey.len - 9);

        if (++*count > most)
            continue;
        if (!budget_respond(e->budget, 0, LIST_ITEM_BYTES + key.len))
            break;
        wire_message_head(out, PB_LEASE_TIME_TO_LIVE_RESPONSE_KEYS,
                          key.len); /* a repeated bytes field, possibly empty */
        chain_append(out, key.data, key.len);
    }
    mvcc_walk_end(&walk);
    mvcc_read_end(&reader);
    return status == T4_OK ? ETCD_OVER_LIMIT : etcd_read_error(status);
}

/* A read of the lease table is valid only if this server still leads afterwards. */
static void
answer_if_proven(struct evaluation *e, struct node_request *r, enum etcd_error error)
{
    apply_answer(e, r, core_is_proven(e->core) ? error : ETCD_NO_LEADER);
}

static void
write_times(struct evaluation *e, const struct lease *l, struct chain *out)
{
    wire_varint_field(out, PB_LEASE_TIME_TO_LIVE_RESPONSE_TTL,
                      (uint64_t)lease_remaining(l, core_lease_now(e->core)));
    wire_varint_field(out, PB_LEASE_TIME_TO_LIVE_RESPONSE_GRANTED_TTL, (uint64_t)l->ttl);
    wire_varint_field(out, LEASE_RESTS_FIELD, l->rests);
}

static void
leases_time_to_live(struct evaluation *e, struct node_request *r)
{
    struct response_header header = core_header(e->core, e->now.revision);
    struct lease *l = lease_find(e->leases, r->lease.id);
    enum etcd_error error = ETCD_OK;

    wire_header_field(&r->response, PB_HEADER, &header);
    wire_varint_field(&r->response, PB_LEASE_TIME_TO_LIVE_RESPONSE_ID,
                      (uint64_t)r->lease.id);
    if (l == NULL)
        wire_varint_field(&r->response, PB_LEASE_TIME_TO_LIVE_RESPONSE_TTL, (uint64_t)-1);
    else
        write_times(e, l, &r->response);
    if (l != NULL && r->lease.keys)
        error = leases_keys(e, l->id, UINT64_MAX, &(uint64_t){0}, &r->response);
    answer_if_proven(e, r, error);
}

/* `details` may be NULL. */
static void
write_status(struct chain *out, int64_t id, const struct chain *details)
{
    size_t length = 1 + varint_size((uint64_t)id);

    if (details != nullptr)
        length += varint_size(LEASE_DETAILS_FIELD << 3) + varint_size(details->length) +
                  details->length;
    wire_message_head(out, PB_LEASE_LEASES_RESPONSE_LEASES, length);
    wire_varint_field(out, PB_LEASE_STATUS_ID, (uint64_t)id);
    if (details == nullptr)
        return;
    wire_message_head(out, LEASE_DETAILS_FIELD, details->length);
    for (const struct link *l = details->links; l < details->links + details->n_links;
         l++)
        chain_append(out, l->block->data + l->start, l->length);
}

/* The table has no order, but the records are sorted by id. */
static enum etcd_error
find_leases_from(struct evaluation *e, int64_t id, const struct lease **out, uint32_t *n)
{
    uint8_t lo[1 + LEASE_KEY_BYTES] = {SPACE_SYSTEM};
    uint32_t most = *n;
    struct mvcc_reader reader;
    struct mvcc_walk walk;
    struct t4_slice ikey;
    struct version v;
    t4_status status = mvcc_read_begin(e->core->mvcc, &reader);

    *n = 0;
    if (status != T4_OK)
        return etcd_read_error(status);
    lease_key_encode(lo + 1, id);
    mvcc_walk_begin(&walk, &reader, slice_of(lo, sizeof lo), slice_of(NULL, 0),
                    STAMP_NEWEST);
    while (*n < most && (status = mvcc_walk_next(&walk, &ikey, &v)) == T4_OK &&
           lease_key_decode(slice_of(ikey.data + 1, ikey.len - 1), &id))
        *n += (out[*n] = lease_find(e->leases, id)) != nullptr;
    mvcc_walk_end(&walk);
    mvcc_read_end(&reader);
    return etcd_read_error(status);
}

static enum etcd_error
list_page(struct evaluation *e, struct node_request *r)
{
    const struct lease *lease[LEASE_PAGE_MAX + 1];
    uint32_t limit = r->lease.limit < LEASE_PAGE_MAX ? r->lease.limit : LEASE_PAGE_MAX;
    uint32_t n = limit + 1, i = 0;
    enum etcd_error error = find_leases_from(e, r->lease.id, lease, &n);
    struct chain details;

    chain_init(&details);
    for (uint64_t counted = 0;
         error == ETCD_OK && i < n && i < limit && counted < PAGE_COUNTED_KEYS; i++) {
        uint64_t count = 0;

        write_times(e, lease[i], &details);
        error = leases_keys(e, lease[i]->id, LEASE_PAGE_KEYS, &count, &details);
        wire_varint_field(&details, LEASE_COUNT_FIELD, count);
        write_status(&r->response, lease[i]->id, &details);
        chain_clear(&details);
        counted += count;
    }
    chain_free(&details);
    if (i < n)
        write_status(&r->response, lease[i]->id, nullptr);
    return error;
}

static enum etcd_error
list_all(struct evaluation *e, struct node_request *r)
{
    uint64_t count = lease_table_count(e->leases);
    int64_t *ids;

    if (!budget_respond(e->budget, 0, count * LIST_ITEM_BYTES))
        return ETCD_OVER_LIMIT;
    ids = lease_ids_by_expiry(e->leases, &count);
    for (uint64_t i = 0; i < count; i++)
        write_status(&r->response, ids[i], nullptr);
    mem_free(ids);
    return ETCD_OK;
}

static void
leases_list(struct evaluation *e, struct node_request *r)
{
    struct response_header header = core_header(e->core, e->now.revision);

    wire_header_field(&r->response, PB_HEADER, &header);
    answer_if_proven(e, r, r->lease.limit > 0 ? list_page(e, r) : list_all(e, r));
}

/*
 * Revokes expired leases for one turn, with one entry each. The keeper resubmits while
 * more are due.
 */
static void
leases_expire(struct evaluation *e, struct node_request *r)
{
    uint64_t until = core_now(e->core) + EXPIRE_TURN_NS;
    enum etcd_error error = core_is_proven(e->core) ? ETCD_OK : ETCD_NO_LEADER;
    unsigned ended = 0;

    while (error == ETCD_OK && ended < EXPIRE_TURN &&
           (ended == 0 || core_now(e->core) < until)) {
        struct lease *l = lease_first(e->leases);
        bool avoids_disk = ended > 0 || !r->was_cold;

        if (l == NULL || !has_expired(e, l, r->expire.due_ns))
            break;
        apply_hand_over(e); /* the previous entry; apply_answer() takes the last */
        error = leases_end(e, l, true, avoids_disk);
        if (error == ETCD_READ_FAILED && avoids_disk) {
            rehearsal_take_expiry(e, r, l->id);
            return;
        }
        ended++;
    }
    apply_answer(e, r, error);
}

/* Logs the remaining TTLs that are due, as far as they fit into a small entry. */
static void
leases_log_remainders(struct evaluation *e, struct node_request *r)
{
    uint64_t count, now = core_lease_now(e->core);
    struct lease **due = lease_due_remainders(e->leases, now, &count);
    struct mutation *record = mem_alloc(count * sizeof *record);
    uint8_t(*key)[LEASE_KEY_BYTES] = mem_alloc(count * sizeof *key);
    struct buffer *value = mem_zalloc(count * sizeof *value);
    struct effects f = {.extra = record};
    enum etcd_error error = ETCD_OK;

    for (uint64_t i = 0, bytes = 0; i < count && bytes < SMALL_ENTRY_MAX / 2; i++) {
        record[f.n_extra++] = lease_record(e, key[i], &value[i], due[i]->id, due[i]->ttl,
                                           lease_remaining_up(due[i], now));
        bytes += LEASE_KEY_BYTES + value[i].len;
    }
    count = f.n_extra;
    if (count > 0)
        error = apply_effects(e, &f);
    for (uint64_t i = 0; i < count; i++) {
        if (error == ETCD_OK) {
            due[i]->logged_remaining = lease_remaining_up(due[i], now);
            due[i]->logged_index = e->now.index;
        }
        buffer_free(&value[i]);
    }
    mem_free(value);
    mem_free(key);
    mem_free(record);
    mem_free(due);
    apply_answer(e, r, error);
}

/* --- dispatch ------------------------------------------------------------------------------- */

void
leases_evaluate(struct evaluation *e, struct node_request *r)
{
    if ((int)r->op < NODE_INTERNAL && !r->was_cold)
        metric_add(&e->core->metrics, METRIC_REQUESTS_LEASE, 1);
    leases_catch_up(e);
    switch ((int)r->op) {
    case NODE_LEASE_GRANT: leases_grant(e, r); break;
    case NODE_LEASE_REVOKE: leases_revoke(e, r); break;
    case NODE_LEASE_KEEPALIVE: leases_keep_alive(e, r); break;
    case NODE_LEASE_TIME_TO_LIVE: leases_time_to_live(e, r); break;
    case NODE_LEASE_LEASES: leases_list(e, r); break;
    case NODE_INTERNAL_EXPIRE: leases_expire(e, r); break;
    default: leases_log_remainders(e, r); break;
    }
    leases_changed(e);
}
