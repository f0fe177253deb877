/*
 * parts.c - writes the objects of a plan so that no watcher misses one.
 *
 * A watcher of a kind that loses its connection resumes after the last revision it saw.  If
 * that revision had more objects of the kind, it would never learn of them.  So each
 * transaction, or part, has at most one.  The first also has all other keys, and checks the
 * whole plan for conflicts.  The rest go out in batches, which share their commits.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "base/hash.h"
#include "base/memory.h"
#include "base/units.h"
#include "travel/plan_int.h"

/* We cannot know when a controller has seen a write, so we give it ample time. */
#define STAGE_PAUSE_NS (2000 * MILLISECOND)
#define KINDS_MAX 100u        /* in a part; bounds the search among them */
#define PART_BYTES (1u << 20) /* a part or a batch ends once it has this many */
#define BATCH_MAX 64u
#define LISTED_SHARE 2048u /* of the backlog, for each transaction that is listed alone */

struct part {
    struct travel_write write;
    struct plan *plan;
    size_t first, end; /* of the plan's turns */
    struct buffer operations;
    struct error failure; /* within the commit role */
};

/* --- the order ---------------------------------------------------------------------- */

struct travel_turn
travel_turn_of(const struct formats *formats, const t4_difference *d)
{
    const t4_kv *kv = d->after != NULL ? d->after : d->before;
    struct travel_turn t = {.key = d->key,
                            .create_revision = kv != NULL ? kv->create_revision : 0};
    struct t4_name name;

    t.is_object = formats_name(formats, d->key, slice_of("", 0), &name) != NULL;
    if (t.is_object)
        t.kind = hash_bytes(hash_bytes(0, name.group.data, name.group.len),
                            name.kind.data, name.kind.len);
    if (name.flags & T4_NAME_IS_NAMESPACE)
        t.place = d->before != NULL ? -1 : 1;
    return t;
}

/* Without a format's advice, age decides: an object can only refer to an older one. */
void
travel_rank_turn(const struct travel_turn *t, uint8_t rank[TURN_RANK_BYTES])
{
    put_u64be(rank, (uint64_t)t->order.stage << 2 | (uint64_t)(t->place + 2));
    put_u64be(rank + 8, t->order.rank);
    put_u64be(rank + 16, (uint64_t)t->create_revision);
}

static int
compare_turns(const void *left, const void *right)
{
    const struct travel_turn *a = left, *b = right;
    uint8_t x[TURN_RANK_BYTES], y[TURN_RANK_BYTES];
    int order;

    travel_rank_turn(a, x);
    travel_rank_turn(b, y);
    order = memcmp(x, y, sizeof x);
    return order != 0 ? order : slice_compare(a->key, b->key);
}

static struct travel_turn *
turns(const struct plan *p, size_t *n)
{
    *n = p->turns.len / sizeof(struct travel_turn);
    return (struct travel_turn *)(void *)p->turns.data;
}

/* Appends the operations of the part that begins at *next, and returns their size. */
static uint64_t
take_turns(const struct plan *p, size_t *next, struct buffer *operations)
{
    size_t n, first = *next;
    const struct travel_turn *t = turns(p, &n);
    uint64_t bytes = 0;

    for (; *next < n && *next - first < KINDS_MAX && bytes < PART_BYTES; ++*next) {
        for (size_t i = first; i < *next; i++)
            if (t[i].kind == t[*next].kind || t[i].order.stage != t[*next].order.stage)
                return bytes;
        bytes += plan_add_operation(operations, plan_find(p, t[*next].key));
    }
    return bytes;
}

uint64_t
parts_divide(struct plan *p)
{
    size_t n, taken = 0;
    const struct item *item = items(p, &n);
    struct travel_turn *t;
    uint64_t bytes = 0;

    buffer_clear(&p->turns);
    if (p->operations.len == 0)
        return 0;
    if (p->request->dry_run || p->object_bytes == 0)
        return p->bytes;
    buffer_clear(&p->operations);
    for (size_t i = 0; i < n; i++)
        if (item[i].is_written && item[i].turn.is_object)
            buffer_append(&p->turns, &item[i].turn, sizeof item[i].turn);
        else if (item[i].is_written)
            bytes += plan_add_operation(&p->operations, &item[i]);
    t = turns(p, &n);
    if (n == 0)
        return bytes;
    qsort(t, n, sizeof *t, compare_turns);
    p->context->progress->stage = t[0].order.stage;
    bytes += take_turns(p, &taken, &p->operations);
    p->turns.len -= taken * sizeof *t;
    memmove(t, t + taken, p->turns.len);
    return bytes;
}

void
travel_enter_stage(const struct travel_context *c, uint32_t stage, bool is_watched)
{
    if (c->progress->has_begun && stage != c->progress->stage && is_watched)
        travel_pause(c, STAGE_PAUSE_NS);
    c->progress->stage = stage;
}

/* --- objects that change before their turn ------------------------------------------ */

/* Controllers react to the earlier parts, and that is not a conflict. */
static bool
is_reaction(const struct plan *p, struct target *t, const struct item *item,
            const t4_kv *now)
{
    const struct formats *formats = p->context->node_options->formats;
    struct t4_change change = {
        .event = T4_ON_UPDATE, .cause = "", .key = now->key, .value = now->value};
    struct t4_write write;
    t4_kv old;

    if (item->found == 0 || now->version == 0 || now->create_revision > item->found)
        return false;
    if (item->wanted.version == 0 && travel_is_deleting(formats, now))
        return true;
    if (plan_read(t, now->key, (uint64_t)item->found, &old, &(struct error){0}) != T4_OK)
        return false;
    change.old = travel_row(&old);
    return formats_examine(formats, &change, T4_WRITE_ROUTINE, &write) &&
           write.flags != 0;
}

static t4_status
decide_again(struct plan *p, struct target *t, struct item *item, t4_kv now,
             struct error *error)
{
    const struct travel_request *q = p->request;
    const t4_kv *conflict = NULL;
    t4_status status = T4_OK;

    now = travel_copy_kv(p->memory, &now, false); /* the next read would end it */
    if (p->revise != NULL) {
        t4_kv wanted = item->planned;

        status = p->revise(p, item->note, &now, &wanted, &conflict, error);
        item->wanted.value = wanted.value; /* another thread may be reading the key */
        item->wanted.version = wanted.version;
    }
    if (conflict != NULL && q->strategy == T4_MERGE_FAIL)
        item->is_in_conflict = true;
    else if (past_same(&now, &item->wanted))
        item->is_written = false;
    else if (plan_spares(p, &now, &item->wanted))
        item->has_successor = true;
    else if (q->if_revision > 0 ||
             (q->op == TRAVEL_MERGE && q->strategy != T4_MERGE_THEIRS))
        item->is_in_conflict = !is_reaction(p, t, item, &now);
    return status;
}

static bool
is_dropped(const struct item *item)
{
    return item->has_successor || item->is_in_conflict || item->lacks_lease;
}

/* [commit role] */
static enum etcd_error
admit_part(struct node_request *r, struct evaluation *e)
{
    struct part *part = container_of(r, struct part, write.request);
    enum etcd_error refusal = travel_admit_write(r, e);
    struct target t = {.evaluation = e};
    const struct travel_turn *turn = (const void *)part->plan->turns.data;
    t4_status status = T4_OK;

    if (refusal == ETCD_OK)
        refusal = node_evaluated_read(e, &t.reader, &(int64_t){0}, &(int64_t){0});
    if (refusal != ETCD_OK)
        return refusal;
    buffer_clear(&part->operations);
    for (size_t i = part->first; i < part->end && status == T4_OK; i++) {
        struct item *item = plan_find(part->plan, turn[i].key);
        t4_kv now;

        status = plan_read(&t, turn[i].key, STAMP_NEWEST, &now, &part->failure);
        if (status == T4_OK && revision_if_exists(&now) != item->found)
            status = decide_again(part->plan, &t, item, now, &part->failure);
        item->lacks_lease = item->lease != 0 && !node_evaluated_has_lease(e, item->lease);
        if (item->is_written && !is_dropped(item))
            plan_add_operation(&part->operations, item);
    }
    mvcc_read_end(&t.reader);
    buffer_free(&t.ikey);
    plan_set_operations(r, &part->operations);
    stored_observe(part->plan, e);
    return status == T4_OK ? ETCD_OK : ETCD_FAILURE;
}

/* --- the report --------------------------------------------------------------------- */

/* Each object may be a transaction, so the report of millions has to join them. */
static t4_transaction *
list_transaction(const struct plan *p, int64_t revision)
{
    t4_report *r = p->report;
    t4_transaction *last;

    if (r->n_transactions <= p->context->node_options->backlog_bytes / LISTED_SHARE)
        return travel_add_transaction(r);
    last = (t4_transaction *)(uintptr_t)r->transactions[r->n_transactions - 1];
    if (last->revision + 1 != revision)
        return travel_add_transaction(r);
    last->first_revision = travel_first_revision(last);
    return last;
}

static void
note_transaction(struct plan *p, const struct buffer *operations, int64_t revision)
{
    const struct operation *op = (const void *)operations->data;
    int64_t n = (int64_t)(operations->len / sizeof *op);
    t4_transaction *t = list_transaction(p, revision);

    t->revision = revision;
    t->count += n;
    for (int64_t i = 0; i < n; i++)
        t->deleted += op[i].kind == OPERATION_DELETE_RANGE;
    p->context->progress->written += n;
    if (revision > p->report->revision)
        p->report->revision = revision;
}

/* The first transaction has reported all objects as written. */
static void
correct_report(struct plan *p)
{
    t4_report *r = p->report;
    size_t n, kept = p->step != NULL ? p->step->earlier.n_changes : 0;
    const struct travel_turn *t = turns(p, &n);

    for (size_t i = 0; i < n; i++) {
        struct item *item = plan_find(p, t[i].key);

        if (!is_dropped(item))
            continue;
        plan_uncount(p, item);
        r->skipped += item->lacks_lease;
        r->unresolved += item->is_in_conflict;
    }
    for (size_t i = kept; i < r->n_changes; i++) {
        const struct item *item = plan_find(p, r->changes[i]->key);

        if (item == NULL || !is_dropped(item))
            r->changes[kept++] = r->changes[i];
    }
    r->n_changes = kept;
}

/* --- writing ------------------------------------------------------------------------ */

/* Submits the parts from *next on, and returns their number. */
static size_t
begin_batch(struct plan *p, struct part *batch, size_t *next)
{
    size_t n, count = 0;
    const struct travel_turn *t = turns(p, &n), *first = &t[*next];

    travel_enter_stage(p->context, first->order.stage, p->is_watched);
    for (uint64_t bytes = 0; *next < n && count < BATCH_MAX && bytes < PART_BYTES &&
                             t[*next].order.stage == first->order.stage;) {
        struct part *part = &batch[count++];
        struct node_request *r = &part->write.request;

        *part =
            (struct part){.write.request = plan_request(p), .plan = p, .first = *next};
        r->bytes = (uint32_t)take_turns(p, next, &part->operations);
        r->admit = admit_part;
        r->object_durable = *next == n;
        part->end = *next;
        bytes += r->bytes;
        plan_set_operations(r, &part->operations);
        travel_begin_write(p->context, p->node, &part->write);
    }
    return count;
}

/* Waits for every part, and returns the first failure. */
static t4_status
end_batch(struct plan *p, struct part *batch, size_t n, struct error *error)
{
    struct buffer response = {0};
    t4_status status = T4_OK;

    for (struct part *part = batch; part < batch + n; part++) {
        struct error why = {0};
        t4_status own = travel_await_write(&part->write, &why);
        int64_t revision = plan_take_response(&part->write.request, &response);

        if (own == T4_OK && part->operations.len > 0)
            note_transaction(p, &part->operations, revision);
        if (own != T4_OK && status == T4_OK) {
            *error = part->failure.status != T4_OK ? part->failure : why;
            status = error->status;
        }
        buffer_free(&part->operations);
    }
    buffer_free(&response);
    return status;
}

t4_status
parts_write(struct plan *p, int64_t revision, struct error *error)
{
    const struct travel_context *c = p->context;
    size_t n = p->turns.len / sizeof(struct travel_turn);
    t4_status status = T4_OK;
    struct part *batch;

    p->report->revision = revision;
    if (n > 0 || p->step != NULL)
        note_transaction(p, &p->operations, revision);
    if (c->progress->began == 0)
        return T4_OK;
    c->progress->has_begun = true;
    if (c->has_begun != NULL)
        *c->has_begun = true;
    batch = mem_alloc(BATCH_MAX * sizeof *batch);
    for (size_t next = 0; next < n && status == T4_OK;)
        status = end_batch(p, batch, begin_batch(p, batch, &next), error);
    mem_free(batch);
    correct_report(p);
    return status;
}
