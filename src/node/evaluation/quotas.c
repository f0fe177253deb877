/*
 * quotas.c - holds writes to the quotas of prefixes, and counts a prefix that has no figure.
 *
 * A count walks the prefix within the commit role, a millisecond at a time.  Writes in between
 * adjust the part that is done, so the sum is exact when it is logged.
 *
 * Writes go on during the first count of a new quota.  A figure can also be missing after a
 * restore, when the quota is already promised.  A write that grows the prefix then does the
 * next slice and queues up again, until the count is complete.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/units.h"
#include "base/usage/usage.h"
#include "data/txn/stepwise.h"
#include "node/evaluation/evaluation_int.h"

#define SLICE_NS MILLISECOND
#define CLOCK_KEYS 16u /* between two looks at the clock */

/* --- counting ----------------------------------------------------------------------- */

/* The keys that are still to be counted.  `end` needs room for the prefix. */
static struct range_request
rest_of(const struct prefix_use *p, uint8_t *end)
{
    return (struct range_request){.key = p->next.len > 0 ? buffer_slice(&p->next)
                                                         : p->prefix,
                                  .range_end = range_prefix_end(p->prefix, end)};
}

/* Adds keys to p->bytes until the time is up.  NOTFOUND: it has reached the end. */
static t4_status
walk_on(struct evaluation *e, struct prefix_use *p, const struct range_request *rest,
        uint64_t until_ns)
{
    struct buffer lo = {0}, hi = {0};
    struct mvcc_reader reader;
    struct mvcc_walk walk;
    t4_status status = mvcc_read_begin(e->core->mvcc, &reader);

    if (status != T4_OK)
        return status;
    buffer_append_u8(&lo, SPACE_KEYS);
    buffer_append_slice(&lo, rest->key);
    if (!range_is_open(rest->range_end)) {
        buffer_append_u8(&hi, SPACE_KEYS);
        buffer_append_slice(&hi, rest->range_end);
    }
    mvcc_walk_begin(&walk, &reader, buffer_slice(&lo), buffer_slice(&hi), STAMP_NEWEST);
    for (uint32_t n = 1; n % CLOCK_KEYS != 0 || core_now(e->core) < until_ns; n++) {
        struct t4_slice ikey;
        struct version v;
        bool exists;

        status = mvcc_walk_step(&walk, &ikey, &v, &exists);
        if (status != T4_OK)
            break;
        if (exists)
            p->bytes += ikey.len - 1 + v.value.len;
        buffer_assign(&p->next, slice_of(ikey.data + 1, ikey.len - 1));
        buffer_append_u8(&p->next, 0); /* the next possible key */
    }
    mvcc_walk_end(&walk);
    mvcc_read_end(&reader);
    buffer_free(&lo);
    buffer_free(&hi);
    return status;
}

/* Urgent, like the quota itself.  A deletion frees the row. */
static enum etcd_error
log_figure(struct evaluation *e, struct prefix_use *p, bool is_deletion)
{
    struct mutation record = prefix_use_record(p, p->bytes);
    enum etcd_error error;

    if (is_deletion)
        record = (struct mutation){SPACE_SYSTEM, MUTATION_TOMBSTONE, .key = p->key};
    apply_hand_over(e);
    e->origin = origin_of_task("quota-count");
    error = apply_record(e, &record, true);
    if (error == ETCD_OK)
        prefix_uses_apply(&e->prefixes, record.key, is_deletion ? NULL : &record.value);
    return error;
}

static enum etcd_error
count(struct evaluation *e, struct prefix_use *p, uint64_t until_ns)
{
    uint8_t end[ACCOUNT_NAME_MAX];
    struct range_request rest;
    t4_status status;

    prefix_use_enter_term(p, e->core->term);
    rest = rest_of(p, end);
    if (!filling_range_is_here(e->filling, &rest))
        return ETCD_NOT_HYDRATED;
    status = walk_on(e, p, &rest, until_ns);
    return status == T4_E_NOTFOUND ? log_figure(e, p, false) : etcd_read_error(status);
}

void
quotas_begin_count(struct evaluation *e, struct t4_slice prefix)
{
    struct prefix_use *p = prefix_uses_find(&e->prefixes, prefix);

    if (p == NULL || p->is_logged)
        return;
    prefix_use_enter_term(p, e->core->term);
    p->is_new = true;
    count(e, p, core_now(e->core) + SLICE_NS); /* the keeper continues, or tries again */
}

void
quotas_settle(struct evaluation *e, struct node_request *r)
{
    struct prefix_uses *t = &e->prefixes;
    uint64_t until_ns = core_now(e->core) + SLICE_NS;
    enum etcd_error error = ETCD_OK;
    bool is_over = false;

    /* Backwards, because a deletion moves the rows that follow. */
    for (size_t i = t->n; i > 0 && !is_over; i--) {
        struct prefix_use *p = t->row[i - 1];

        if (p->is_logged && p->limit != QUOTA_NONE)
            continue;
        error = p->is_logged ? log_figure(e, p, true) : count(e, p, until_ns);
        is_over = error != ETCD_OK || core_now(e->core) >= until_ns;
    }
    atomic_store(&t->is_unsettled, is_over);
    apply_answer(e, r, error);
}

/* --- writes ------------------------------------------------------------------------- */

/* Without authentication nobody is root. */
static bool
is_root(const struct evaluation *e, const struct node_request *r)
{
    return accounts_state(e->accounts)->enabled && usage_is_root(r->account);
}

static bool
lacks_figure(const struct prefix_use *p)
{
    return p->limit != QUOTA_NONE && p->growth > 0 && !p->is_logged && !p->is_new;
}

/* During a count `bytes` is too low, so this errs only in the write's favour. */
static bool
is_exceeded(const struct prefix_use *p)
{
    return p->growth > 0 && p->bytes + (uint64_t)p->growth > p->limit;
}

static struct prefix_use *
find_obstacle(const struct evaluation *e)
{
    struct prefix_use *p = e->prefixes.touched;

    while (p != NULL && !is_exceeded(p) && !lacks_figure(p))
        p = p->next_touched;
    return p;
}

enum etcd_error
quotas_check_writes(struct evaluation *e, const struct node_request *r)
{
    t4_status status = T4_OK;

    if (e->prefixes.n == 0 || is_root(e, r))
        return ETCD_OK;
    prefix_uses_begin(&e->prefixes);
    for (size_t i = 0; i < txn_count_writes(e->txn) && status == T4_OK; i++) {
        const struct mutation *m = txn_write_at(e->txn, i);

        if (m != NULL)
            status = prefix_uses_weigh(&e->prefixes, &e->reader, e->core->term, m);
    }
    if (status != T4_OK)
        return etcd_read_error(status);
    return find_obstacle(e) != NULL ? ETCD_PREFIX_FULL : ETCD_OK;
}

static enum etcd_error
explain(const struct prefix_use *p, struct failure_report *failure)
{
    if (failure == NULL)
        return ETCD_PREFIX_FULL;
    failure_set(failure, CODE_RESOURCE_EXHAUSTED,
                "t4: the write would exceed the quota of %" PRIu64
                " bytes under the prefix \"%.*s\"; "
                "delete keys there, or ask root to raise it",
                p->limit, SLICE_ARGS(p->prefix));
    failure->cause = CAUSE_PREFIX_FULL;
    return ETCD_FAILURE;
}

/* Resubmits the request after one more slice, or once the prefix is on this disk. */
static void
await_count(struct evaluation *e, struct node_request *r, struct prefix_use *p)
{
    uint8_t end[ACCOUNT_NAME_MAX];
    struct range_request rest = rest_of(p, end);
    enum etcd_error error;

    chain_free(&r->response);
    budget_reset(&r->budget);
    switch (filling_range_ready(e->filling, &rest, &r->hydration)) {
    case HYDRATION_WAITS: return;
    case HYDRATION_REFUSED: error = filling_error(r->hydration.status); break;
    default: error = count(e, p, core_now(e->core) + SLICE_NS); break;
    }
    apply_hand_over(e);
    if (error == ETCD_OK)
        r->hydration.done(&r->hydration, T4_OK);
    else
        apply_answer(e, r, error);
}

void
quotas_refuse(struct evaluation *e, struct node_request *r)
{
    struct prefix_use *p = find_obstacle(e);

    if (is_exceeded(p))
        apply_answer(e, r, explain(p, r->failure));
    else
        await_count(e, r, p);
}
