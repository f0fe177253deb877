/*
 * apply.c - makes the keys of a range match those that the request brings.
 *
 * The plan is made at its place in the log, in one walk over the range, so no other write can
 * come between the comparison and the transaction.  Only the differences take memory.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/array.h"
#include "base/encode.h"
#include "base/memory.h"
#include "format/travel/content.h"
#include "travel/plan_int.h"

#define STEPS_BEFORE_SEEK 16u

struct application {
    struct plan plan;
    int64_t compared;   /* the revision of the last walk; 0: there was none */
    bool needs_history; /* the engine no longer shows what if_revision saw */
};

/* One pass over the request's keys and the stored ones. */
struct comparison {
    struct plan *plan;
    struct target *target;
    bool shows_reviewed;    /* the engine has the state at if_revision */
    size_t planned, passed; /* the items of earlier walks, and how many are behind us */

    struct buffer lo, hi;
    struct mvcc_walk walk;
    t4_kv stored;     /* version 0: the end */
    bool is_prunable; /* it belongs to neither a lease nor a trigger */
};

static void
begin_walk(struct comparison *c)
{
    mvcc_walk_begin(&c->walk, &c->target->reader, buffer_slice(&c->lo),
                    slice_of(c->hi.data, c->hi.data[0] == SPACE_KEYS ? c->hi.len : 0),
                    STAMP_NEWEST);
}

static t4_status
step(struct comparison *c, struct error *error)
{
    struct t4_slice ikey;
    struct version v;
    t4_status status = mvcc_walk_next(&c->walk, &ikey, &v);

    c->stored =
        status == T4_OK ? past_kv(slice_of(ikey.data + 1, ikey.len - 1), &v) : (t4_kv){};
    c->is_prunable = status == T4_OK && v.lease == 0 && !(v.flags & VERSION_BY_TRIGGER);
    return plan_engine_status(status, error);
}

static t4_status
seek(struct comparison *c, struct t4_slice key, struct error *error)
{
    mvcc_walk_end(&c->walk);
    c->lo.len = 1;
    buffer_append_slice(&c->lo, key);
    begin_walk(c);
    return step(c, error);
}

/* A client could not put it either. */
static t4_status
check_pair(const struct plan *p, const t4_kv *kv, struct error *error)
{
    uint64_t most = (uint64_t)p->context->node_options->requests.max_bytes;

    if (kv->key.len > KEY_BYTES_MAX)
        return error_set(error, T4_E_INVALID, "the key %s is longer than 16 KiB",
                         excerpt_of(kv->key).text);
    if (kv->key.len + kv->value.len <= most)
        return T4_OK;
    error_set(error, T4_E_NOSPACE,
              "the value of %s has %zu bytes, but --max-request-bytes is %" PRIu64,
              excerpt_of(kv->key).text, kv->value.len, most);
    error_cause(error, CAUSE_TOO_LARGE);
    return error_hint(error, "nothing was written; leave it out, or raise that limit");
}

/* Plans to give the key this value, or to delete it if `wanted` is NULL. */
static t4_status
add(struct comparison *c, struct t4_slice key, const t4_kv *wanted, struct error *error)
{
    size_t n;
    const struct item *earlier = items(c->plan, &n);
    struct item *item;
    t4_kv seen;

    while (c->passed < c->planned &&
           slice_compare(earlier[c->passed].wanted.key, key) < 0)
        c->passed++;
    if (c->passed < c->planned && slice_equal(earlier[c->passed].wanted.key, key))
        return T4_OK;
    if (wanted != NULL && check_pair(c->plan, wanted, error) != T4_OK)
        return error->status;
    item = plan_add_item(c->plan, &(t4_difference){.key = key, .after = wanted},
                         slice_str(""));
    if (item == NULL || !c->shows_reviewed)
        return T4_OK;
    if (plan_read(c->target, key, (uint64_t)c->plan->request->if_revision, &seen,
                  error) != T4_OK)
        return error->status;
    item->seen = revision_if_exists(&seen);
    return T4_OK;
}

/* Moves past the stored keys before `wanted`, or past all of them if that is NULL. */
static t4_status
pass_others(struct comparison *c, const t4_kv *wanted, struct error *error)
{
    const struct travel_request *q = c->plan->request;
    t4_status status = T4_OK;

    for (unsigned steps = 0;
         status == T4_OK && c->stored.version > 0 &&
         (wanted == NULL || slice_compare(c->stored.key, wanted->key) < 0);
         steps++) {
        if (!q->prune && wanted == NULL)
            break;
        if (!q->prune && steps == STEPS_BEFORE_SEEK)
            return seek(c, wanted->key, error);
        if (q->prune && c->is_prunable && q->content.len == 0) {
            error_set(error, T4_E_PRECONDITION,
                      "the input has no keys, so pruning would delete all of them");
            return error_hint(error, "nothing was written; if you want that, use t4 del "
                                     "--prefix");
        }
        if (q->prune && c->is_prunable)
            status = add(c, c->stored.key, NULL, error);
        if (status == T4_OK)
            status = step(c, error);
    }
    return status;
}

static t4_status
compare(struct comparison *c, struct error *error)
{
    struct byte_reader content = reader_of(c->plan->request->content);
    t4_status status = step(c, error);
    t4_kv wanted;

    while (status == T4_OK && content_next(&content, &wanted) &&
           (status = pass_others(c, &wanted, error)) == T4_OK) {
        bool exists = c->stored.version > 0 && slice_equal(c->stored.key, wanted.key);

        if (!exists || !past_same(&c->stored, &wanted))
            status = add(c, wanted.key, &wanted, error);
        if (exists && status == T4_OK)
            status = step(c, error);
    }
    return status == T4_OK ? pass_others(c, NULL, error) : status;
}

static t4_status
gather(struct plan *p, struct target *t, int64_t revision, int64_t compacted,
       struct error *error)
{
    struct application *a = container_of(p, struct application, plan);
    const struct travel_request *q = p->request;
    struct comparison c = {.plan = p,
                           .target = t,
                           .shows_reviewed =
                               q->if_revision > 0 && q->if_revision >= compacted};
    bool is_first = a->compared == 0;
    t4_status status;

    if (q->if_revision > revision)
        return error_set(error, T4_E_FUTURE,
                         "revision %" PRId64
                         " does not exist yet; the newest is %" PRId64,
                         q->if_revision, revision);
    if (revision == a->compared)
        return T4_OK;
    items(p, &c.planned);
    past_bounds(SPACE_KEYS, q->key, q->range_end, &c.lo, &c.hi);
    begin_walk(&c);
    status = compare(&c, error);
    mvcc_walk_end(&c.walk);
    buffer_free(&c.lo);
    buffer_free(&c.hi);
    if (status != T4_OK)
        return status;
    a->compared = revision;
    /* A key that only a later walk finds has changed since the first, so it is a conflict. */
    a->needs_history =
        is_first && q->if_revision > 0 && !c.shows_reviewed && p->items.len > 0;
    return a->needs_history
               ? error_set(error, T4_E_COMPACTED, "the reviewed revision is compacted")
               : T4_OK;
}

/* A client may have attached a key to a lease since the walk that planned to delete it. */
static t4_status
spare_leased(struct plan *p, struct t4_slice, const t4_kv *now, t4_kv *wanted,
             const t4_kv **, struct error *)
{
    if (wanted->version == 0 && now->lease != 0)
        *wanted = travel_copy_kv(p->memory, now, false);
    return T4_OK;
}

/* --- dangers ------------------------------------------------------------------------ */

/* Only root could give the key its lease back, so a deployer's undo would not. */
static t4_status
check_leases(const struct plan *p, t4_report *report, struct error *error)
{
    size_t n;
    const struct item *item = items(p, &n);
    char text[400];

    for (size_t i = 0; i < n; i++) {
        if (!item[i].is_written || !item[i].is_leased)
            continue;
        snprintf(text, sizeof text,
                 "%s has a lease, as a lock or a registration does, and would become "
                 "permanent",
                 excerpt_of(item[i].wanted.key).text);
        return plan_add_danger(p->context, p->request, report, "leased-key", text, error);
    }
    return T4_OK;
}

/* An apply is one revision, so it cannot write objects in turn as parts.c does. */
static t4_status
check_kinds(const struct plan *p, t4_report *report, struct error *error)
{
    size_t n, m = 0;
    const struct item *item = items(p, &n);
    uint64_t *kinds = mem_alloc((n + 1) * sizeof *kinds);
    bool repeats = false;

    for (size_t i = 0; i < n; i++)
        if (item[i].is_written && item[i].turn.is_object)
            kinds[m++] = item[i].turn.kind;
    qsort(kinds, m, sizeof *kinds, u64_order);
    for (size_t i = 1; i < m; i++)
        repeats |= kinds[i] == kinds[i - 1];
    mem_free(kinds);
    if (!repeats)
        return T4_OK;
    return plan_add_danger(
        p->context, p->request, report, "missed-objects",
        "one revision would change several objects of a kind, so their "
        "watchers may miss some; use kubectl, or restart the API "
        "servers and the controllers afterwards",
        error);
}

static t4_status
add_dangers(const struct plan *p, t4_report *report, struct error *error)
{
    if (p->report->count == 0)
        return T4_OK;
    return check_leases(p, report, error) == T4_OK ? check_kinds(p, report, error)
                                                   : error->status;
}

/* A report of its own makes a danger new each time that the node asks. */
t4_status
apply_check_dangers(const struct plan *p, struct error *error)
{
    t4_report *report = travel_report_new();
    t4_status status = add_dangers(p, report, error);

    owned_free(report);
    return status;
}

/* --- the request -------------------------------------------------------------------- */

t4_status
travel_apply(const struct travel_context *c, const struct travel_request *given,
             t4_report *report, struct error *error)
{
    struct travel_request q = *given;
    struct past_database database;
    struct application a = {};
    t4_status status;

    if (q.key.len == 0)
        return error_set(error, T4_E_INVALID, "an apply needs a range of keys");
    if (content_check(q.content, q.key, q.range_end, error) != T4_OK)
        return error->status;
    q.change.one_revision = true;
    plan_init(&a.plan, c, &q, report);
    a.plan.gather = gather;
    a.plan.revise = spare_leased;
    status = travel_open(c, q.branch, &database, error);
    if (status == T4_OK)
        status = plan_apply(&a.plan, q.branch, &database, error);
    /* Now that the plan has its keys, it looks them up in the history. */
    if (a.needs_history) {
        a.needs_history = false;
        a.plan.failure = *error = (struct error){};
        status = plan_apply(&a.plan, q.branch, &database, error);
    }
    if (status == T4_OK) /* the transaction has already refused what it had to */
        (void)add_dangers(&a.plan, report, &(struct error){});
    plan_free(&a.plan);
    travel_close(&database);
    return status;
}
