/*
 * plan.c - writes the result of a merge or an apply, or of all or one step of a restore or an undo.
 *
 * A plan lists keys with the values that they should get.  Making it takes long, and
 * clients keep writing meanwhile.  So we compare it with the target only at the
 * transaction's place in the log, where nothing else can write.  So their writes never
 * force a retry.  That transaction writes all keys but the objects that parts.c holds back.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdlib.h>

#include "base/bounds.h"
#include "base/memory.h"
#include "data/lease/lease.h"
#include "format/merges.h"
#include "format/wire/decode.h"
#include "format/wire/fields.h"
#include "node/triggers.h"
#include "node/unfinished.h"
#include "travel/plan_int.h"

/* Every data format takes such an entry.  The rest is for triggers. */
#define ENTRY_MAX (SMALL_SEGMENT_MAX / 4 * 3)
#define KEY_OVERHEAD 128u /* also bounds the number of keys */
#define TALLIES_MAX 1000u
#define TALLY_BYTES                                                                      \
    400u /* of a kind and its group, so that the report fits in a message */

/* --- making a plan ------------------------------------------------------------------ */

/* A server with little memory has a smaller backlog, and must not die of a merge. */
uint64_t
plan_max_bytes(const struct travel_context *c)
{
    uint64_t share = c->node_options->backlog_bytes / 4;

    return share < ENTRY_MAX ? share : ENTRY_MAX;
}

uint64_t
plan_bytes(const t4_difference *d)
{
    /* The entry repeats the key for each lease that it joins or leaves. */
    size_t copies = 1 + (d->after != NULL && d->after->lease != 0) +
                    (d->before != NULL && d->before->lease != 0);

    return copies * d->key.len + (d->after != NULL ? d->after->value.len : 0) +
           KEY_OVERHEAD;
}

void
plan_init(struct plan *p, const struct travel_context *c, const struct travel_request *q,
          t4_report *report)
{
    *p = (struct plan){.context = c, .request = q, .report = report};
    p->max_bytes = plan_max_bytes(c);
    p->root = owned_new(0, &p->memory);
}

void
plan_free(struct plan *p)
{
    buffer_free(&p->items);
    buffer_free(&p->operations);
    buffer_free(&p->turns);
    buffer_free(&p->triggers.writes);
    buffer_free(&p->expiry.keys);
    buffer_free(&p->expiry.due);
    buffer_free(&p->record);
    owned_free(p->root);
    usage_hold(&p->held, NULL, USAGE_WORK_MEMORY, 0);
}

/* The plan has its own limit, and only one is made at a time, so this is never refused. */
void
plan_hold(struct plan *p, unsigned copies)
{
    usage_hold(&p->held, travel_account(p->context), USAGE_WORK_MEMORY,
               copies * p->bytes + p->base_bytes + p->triggers.write_bytes +
                   (p->expiry.bytes < p->max_bytes ? p->expiry.bytes : p->max_bytes));
}

/* Objects take several transactions, so only memory limits them. */
static uint64_t
size_limit(const struct travel_context *c, uint64_t bytes, uint64_t object_bytes)
{
    return bytes - object_bytes > plan_max_bytes(c) ? plan_max_bytes(c)
                                                    : c->node_options->backlog_bytes / 2;
}

bool
plan_fits(const struct travel_context *c, uint64_t bytes, uint64_t object_bytes,
          uint64_t base_bytes)
{
    return bytes <= size_limit(c, bytes, object_bytes) &&
           base_bytes <= c->node_options->backlog_bytes;
}

/* One of many steps is small, unless it has a single large value, which must come back too. */
static bool
is_too_large(const struct plan *p)
{
    return !plan_is_one_of_many(p) &&
           !plan_fits(p->context, p->bytes, p->object_bytes, p->base_bytes);
}

bool
plan_takes(const struct travel_request *q, const t4_difference *d)
{
    return !q->deleted_only || (d->before == NULL && d->after != NULL);
}

/* The rest of a lease's keys must join those that were written before the interruption. */
static bool
is_written_already(const struct plan *p, const t4_kv *wanted)
{
    struct ended_lease *ended;
    int64_t lease;

    if (!travel_has_written(p->context, wanted->key, &lease))
        return false;
    if (lease != 0 && (ended = revival_find(p->revival, wanted->lease)) != NULL)
        ended->granted = lease;
    return true;
}

struct item *
plan_add_item(struct plan *p, const t4_difference *d, struct t4_slice note)
{
    struct item item = {.wanted = d->after != NULL ? *d->after : (t4_kv){.key = d->key},
                        .seen = -1};
    bool has_base = p->request->op == TRAVEL_MERGE && d->before != NULL;

    if (!plan_takes(p->request, d) || is_written_already(p, &item.wanted))
        return NULL;
    item.turn = travel_turn_of(p->context->node_options->formats, d);
    if (item.turn.is_object && !p->request->change.one_revision)
        p->object_bytes += plan_bytes(d);
    p->keys++;
    p->bytes += plan_bytes(d);
    p->base_bytes += note.len + (has_base ? d->before->value.len : 0);
    if (is_too_large(p))
        return NULL; /* keep counting, so that the error has the whole size */
    item.wanted = item.planned = travel_copy_kv(p->memory, &item.wanted, false);
    if (has_base)
        item.base = travel_copy_kv(p->memory, d->before, false);
    if (note.len > 0)
        item.note = owned_copy(p->memory, note);
    buffer_append(&p->items, &item, sizeof item);
    plan_hold(p, 1);
    return (struct item *)(void *)(p->items.data + p->items.len - sizeof item);
}

bool
plan_add(void *plan, const t4_difference *d)
{
    plan_add_item(plan, d, slice_of("", 0));
    return true;
}

void
plan_add_conflict(struct plan *p, const t4_difference *d)
{
    struct item *item = plan_add_item(p, d, slice_of("", 0));

    if (item != NULL)
        item->is_doubtful = true;
}

static t4_status
check_size(const struct plan *p, struct error *error)
{
    const struct travel_request *q = p->request;
    uint64_t limit = size_limit(p->context, p->bytes, p->object_bytes);
    bool writes = p->bytes > limit;

    if (!is_too_large(p))
        return T4_OK;
    error_set(error, T4_E_NOSPACE,
              "the %s is too large for one transaction: it %s %" PRIu64
              " keys with %.1f MiB, "
              "and the limit is %" PRIu64 " MiB",
              travel_operations[q->op].origin, writes ? "writes" : "replaces", p->keys,
              (double)(writes ? p->bytes : p->base_bytes) / (1 << 20),
              (writes ? limit : p->context->node_options->backlog_bytes) >> 20);
    error_cause(error, CAUSE_TOO_LARGE);
    return error_hint(
        error, "nothing was written; %s",
        q->op == TRAVEL_MERGE    ? "split it with --prefix, or promote the branch"
        : q->op == TRAVEL_APPLY  ? "split the keys among longer prefixes"
        : q->change.one_revision ? "leave out --one-revision, or split it with --prefix"
                                 : "it grew while it was being prepared, so try again");
}

/* --- comparing it with the target --------------------------------------------------- */

t4_status
plan_engine_status(t4_status status, struct error *error)
{
    if (status == T4_OK || status == T4_E_NOTFOUND)
        return T4_OK;
    return error_set(error, status, "cannot read the storage engine: %s",
                     status_text(status));
}

t4_status
plan_read(struct target *t, struct t4_slice key, uint64_t stamp, t4_kv *out,
          struct error *error)
{
    struct version v;
    t4_status status;

    if (t->view != NULL)
        return past_get(t->view, key, out, error);
    buffer_clear(&t->ikey);
    buffer_append_u8(&t->ikey, SPACE_KEYS);
    buffer_append_slice(&t->ikey, key);
    status = mvcc_get(&t->reader, buffer_slice(&t->ikey), stamp, &v);
    *out = status == T4_OK ? past_kv(key, &v) : (t4_kv){.key = key};
    return plan_engine_status(status, error);
}

static bool
target_has_lease(const struct target *t, int64_t id)
{
    return t->view == NULL ? node_evaluated_has_lease(t->evaluation, id)
                           : plan_lists_lease(&t->leases, id);
}

uint64_t
plan_add_operation(struct buffer *operations, const struct item *item)
{
    const t4_kv *kv = &item->wanted;
    struct operation put = {
        OPERATION_PUT, .put = {.key = kv->key, .value = kv->value, .lease = item->lease}};
    struct operation delete = {OPERATION_DELETE_RANGE, .delete_range = {.key = kv->key}};

    buffer_append(operations, kv->version > 0 ? &put : &delete, sizeof put);
    return plan_bytes(&(t4_difference){.key = kv->key, .after = kv});
}

/* A probe has a report of its own. */
static const t4_report *
earlier_report(const struct plan *p)
{
    static const t4_report none;

    return p->step != NULL && !p->triggers.is_probing ? &p->step->earlier : &none;
}

static void
forget_changes(struct plan *p)
{
    const t4_report *earlier = earlier_report(p);
    t4_report *r = p->report;
    size_t n;
    struct item *item = items(p, &n);

    buffer_clear(&p->operations);
    r->count = earlier->count;
    r->created = earlier->created;
    r->updated = earlier->updated;
    r->deleted = earlier->deleted;
    r->n_changes = earlier->n_changes;
    r->n_tallies = earlier->n_tallies;
    r->more = earlier->more ||
              (!p->request->count_only && r->conflicting > (int64_t)r->n_conflicts);
    for (size_t i = 0; i < n; i++) {
        item[i].tally = NULL;
        item[i].is_counted = false;
    }
}

static void
forget_conflicts(struct plan *p)
{
    const t4_report *earlier = earlier_report(p);
    t4_report *r = p->report;

    r->conflicting = earlier->conflicting;
    r->skipped = earlier->skipped;
    r->unresolved = earlier->unresolved;
    r->n_conflicts = earlier->n_conflicts;
}

t4_tally *
plan_tally(struct plan *p, const t4_kv *kv)
{
    t4_report *r = p->report;
    struct t4_name name;
    const char *format =
        formats_name(p->context->node_options->formats, kv->key, kv->value, &name);
    t4_tally *t;

    if (format == NULL || name.kind.len + name.group.len > TALLY_BYTES)
        return NULL;
    for (size_t i = r->n_tallies; i-- > 0;) {
        t = (t4_tally *)(uintptr_t)r->tallies[i];
        if (slice_equal(t->kind, name.kind) && slice_equal(t->group, name.group) &&
            slice_equal(t->format, slice_str(format)))
            return t;
    }
    if (r->n_tallies == TALLIES_MAX)
        return NULL;
    t = travel_add_tally(r);
    t->format = owned_copy(owned_of(r), slice_str(format));
    t->kind = owned_copy(owned_of(r), name.kind);
    t->group = owned_copy(owned_of(r), name.group);
    return t;
}

void
plan_add_to_tally(t4_tally *t, bool is_new, bool is_deleted)
{
    if (t == NULL)
        return;
    t->count++;
    t->created += is_new;
    t->deleted += is_deleted;
    t->updated = t->count - t->created - t->deleted;
}

void
plan_uncount(struct plan *p, struct item *item)
{
    t4_report *r = p->report;

    ASSERT(item->is_counted);
    item->is_counted = false;
    item->tally = NULL;
    r->count--;
    r->created -= item->is_new;
    r->deleted -= !item->is_new && item->wanted.version == 0;
    r->updated = r->count - r->created - r->deleted;
}

static void
note_change(struct plan *p, struct travel_page *changes, struct item *item,
            const t4_difference *d)
{
    struct t4_order order = item->turn.order;

    travel_note_change(changes, d);
    item->turn = travel_turn_of(p->context->node_options->formats, d);
    item->turn.order = order;
    item->is_reviewed = item->is_counted = true;
    item->is_new = d->before == NULL;
    item->tally = plan_tally(p, d->after != NULL ? d->after : d->before);
}

static bool
is_successor(const struct plan *p, const t4_kv *now, const t4_kv *wanted)
{
    return p->step != NULL && p->step->spares_successors && now->version > 0 &&
           now->create_revision != wanted->create_revision;
}

bool
plan_spares(const struct plan *p, const t4_kv *now, const t4_kv *wanted)
{
    return is_successor(p, now, wanted) || (p->request->deleted_only && now->version > 0);
}

/*
 * Without its lease, a lock or a registration would never go away.  Only root may attach a
 * key here, because that needs permission for all of the lease's keys.
 */
static bool
can_have_lease(const struct plan *p, const struct target *t, const t4_kv *now,
               int64_t lease)
{
    return lease == 0 || (target_has_lease(t, lease) &&
                          (lease == now->lease || !travel_is_limited(p->context)));
}

/* Returns the lease if the plan has granted it again, or is still to do so.  Else NULL. */
static struct ended_lease *
own_lease(const struct plan *p, const struct target *t, int64_t id)
{
    struct ended_lease *l = revival_find(p->revival, id);

    if (l == NULL)
        return NULL;
    if (l->granted != 0)
        return target_has_lease(t, l->granted) ? l : NULL;
    return !p->has_granted && !target_has_lease(t, id) ? l : NULL;
}

static void
forget_needed_leases(struct plan *p)
{
    revival_forget_needs(p->revival);
    p->lacks_leases = false;
    p->report->leases = earlier_report(p)->leases;
}

/* Once a change has begun, a conflict no longer stops the other keys. */
static bool
is_prevented(const struct plan *p)
{
    return p->report->unresolved > 0 && !p->context->progress->has_begun;
}

static bool
must_grant(const struct plan *p)
{
    return p->lacks_leases && !is_prevented(p) && !p->request->dry_run;
}

/* Lists the key if it is in conflict.  Returns whether to write it. */
static bool
resolve(struct travel_page *conflicts, struct item *item, const t4_kv *now)
{
    const struct travel_request *q = conflicts->request;
    int64_t strategy = item->strategy != T4_MERGE_FAIL ? item->strategy : q->strategy;
    bool diverged = item->has_diverged || item->is_disputed;
    bool is_newer = q->if_revision > 0 && item->seen != revision_if_exists(now);
    t4_difference d = {.key = item->wanted.key,
                       .before = past_existing(now),
                       .after = past_existing(&item->wanted),
                       .base = past_existing(&item->base),
                       .revision = now->mod_revision};

    if (!diverged && !is_newer)
        return true;
    if (item->is_guess && strategy == T4_MERGE_THEIRS)
        strategy = item->strategy;
    if (is_newer && !(diverged && strategy == T4_MERGE_OURS))
        strategy = T4_MERGE_FAIL;
    item->is_contested = true;
    conflicts->report->conflicting++;
    conflicts->report->unresolved += strategy == T4_MERGE_FAIL;
    item->is_reviewed = strategy == T4_MERGE_FAIL;
    travel_list(conflicts, &d, true);
    return strategy == T4_MERGE_THEIRS;
}

/* Lets the plan's maker adapt the value, and lists its conflict. */
static t4_status
revise(struct plan *p, struct travel_page *conflicts, struct item *item, const t4_kv *now,
       struct error *error)
{
    const t4_kv *conflict = NULL;
    t4_status status;

    if (p->revise == NULL || item->is_held_back)
        return T4_OK;
    item->wanted = item->planned;
    status = p->revise(p, item->note, now, &item->wanted, &conflict, error);
    item->wanted.key = item->planned.key;
    if (status != T4_OK || conflict == NULL)
        return status;
    item->is_contested = true;
    p->report->conflicting++;
    travel_list(conflicts,
                &(t4_difference){.key = item->wanted.key,
                                 .before = past_existing(now),
                                 .after = past_existing(conflict),
                                 .revision = now->mod_revision},
                true);
    if (p->request->strategy == T4_MERGE_FAIL) {
        p->report->unresolved++;
        item->wanted = travel_copy_kv(p->memory, now, false);
    }
    return T4_OK;
}

/* Fills the report and p->operations.  The node may ask for this more than once. */
static t4_status
settle(struct plan *p, struct target *t, struct error *error)
{
    const struct travel_request *q = p->request;
    t4_report *r = p->report;
    struct travel_page changes = {q, r, p->context->budget, 0}, conflicts = changes;
    size_t n;
    struct item *item = items(p, &n);

    forget_conflicts(p);
    forget_needed_leases(p);
    if (p->step != NULL) {
        changes.bytes = p->step->earlier_bytes.changes;
        conflicts.bytes = p->step->earlier_bytes.conflicts;
    }
    forget_changes(p);
    p->triggers.may_fire = false;
    for (size_t i = 0; i < n; i++) {
        const t4_kv *wanted = &item[i].wanted;
        t4_difference d = {.key = wanted->key};
        struct ended_lease *lease;
        t4_kv now;
        t4_status status = plan_read(t, d.key, STAMP_NEWEST, &now, error);

        if (status == T4_OK)
            status = revise(p, &conflicts, &item[i], &now, error);
        if (status != T4_OK)
            return status;
        d.after = past_existing(wanted);
        lease = own_lease(p, t, wanted->lease);
        item[i].lease = wanted->lease;
        item[i].found = revision_if_exists(&now);
        item[i].is_leased = now.lease != 0;
        item[i].is_written = item[i].is_reviewed = item[i].has_successor = false;
        item[i].differs = !past_same(&now, wanted) && !plan_spares(p, &now, wanted);
        item[i].has_diverged = q->op == TRAVEL_MERGE &&
                               (item[i].is_doubtful || !past_same(&now, &item[i].base));
        if (past_same(&now, wanted) || item[i].is_held_back)
            continue;
        d.before = past_existing(&now);
        item[i].has_successor = is_successor(p, &now, wanted);
        if (plan_spares(p, &now, wanted))
            continue;
        item[i].is_covered =
            t->evaluation != NULL && node_evaluated_has_trigger(t->evaluation, d.key);
        p->triggers.may_fire |= item[i].is_covered;
        if (p->triggers.writes_withheld) {
            item[i].lease = 0;
        } else if ((lease == NULL && !can_have_lease(p, t, &now, wanted->lease)) ||
                   expiry_explains(p, &item[i])) {
            item[i].is_withheld = true;
            r->skipped++;
            continue;
        } else if (!resolve(&conflicts, &item[i], &now)) {
            item[i].is_withheld = true;
            continue;
        }
        note_change(p, &changes, &item[i], &d);
        if (lease != NULL) {
            r->leases += !lease->is_needed && !lease->is_counted;
            p->lacks_leases |= lease->granted == 0;
            lease->is_needed = true;
            item[i].lease = lease->granted; /* none in a dry run */
        }
        plan_add_operation(&p->operations, &item[i]);
        item[i].is_written = true;
    }
    if (p->step != NULL)
        p->step->listed_bytes = (struct plan_listed){changes.bytes, conflicts.bytes};
    if (p->triggers.is_probing)
        plan_shape_probe(p);
    else if (must_grant(p) || plan_stays_untried(p))
        buffer_clear(&p->operations);
    if (is_prevented(p) && !q->dry_run)
        forget_changes(p);
    return T4_OK;
}

/* --- through a node ----------------------------------------------------------------- */

static void
sort_items(struct plan *p)
{
    size_t n;
    struct item *item = items(p, &n);

    if (n > 1)
        qsort(item, n, sizeof *item, slice_order);
}

struct item *
plan_find(const struct plan *p, struct t4_slice key)
{
    size_t n;
    struct item *all = items(p, &n);

    return bsearch(&(struct item){.wanted.key = key}, all, n, sizeof *all, slice_order);
}

/* Plans to undo the writes to the scan's key after `since`, unless it is planned already. */
static t4_status
undo_later_writes(struct plan *p, size_t planned, struct mvcc_scan *scan,
                  struct t4_slice key, uint64_t since)
{
    struct item item = {.wanted.key = key};
    bool written = false;
    struct version v;
    t4_status status;

    while ((status = mvcc_scan_version(scan, &v)) == T4_OK && v.stamp > since)
        written = true;
    if (status == T4_OK)
        item.wanted = past_kv(key, &v);
    if (written && (planned == 0 || bsearch(&item, p->items.data, planned, sizeof item,
                                            slice_order) == NULL))
        plan_add(p, &(t4_difference){.key = key, .after = past_existing(&item.wanted)});
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/*
 * A restore's plan lists the keys that differed at report->before.  Every other key had
 * the wanted value then, and the engine still has that version.
 */
static t4_status
catch_up(struct plan *p, struct target *t, int64_t revision, int64_t compacted,
         struct error *error)
{
    int64_t since = p->report->before.revision;
    size_t planned = p->items.len / sizeof(struct item);
    struct buffer lo = {0}, hi = {0};
    t4_status status = T4_OK;
    struct mvcc_scan scan;
    struct t4_slice ikey;

    if (revision == since)
        return T4_OK;
    if (compacted > since || revision < since) {
        error_set(error, T4_E_BUSY,
                  "the database was compacted or restored while the restore was being "
                  "prepared");
        return error_hint(error, "nothing was written; try again");
    }
    past_bounds(SPACE_KEYS, p->request->key, p->request->range_end, &lo, &hi);
    mvcc_scan_begin(&scan, &t->reader, buffer_slice(&lo), STAMP_NEWEST,
                    slice_of(hi.data, hi.data[0] == SPACE_KEYS ? hi.len : 0), 1,
                    (uint64_t)revision);
    while (status == T4_OK && (status = mvcc_scan_key(&scan, &ikey)) == T4_OK)
        status = undo_later_writes(
            p, planned, &scan, slice_of(ikey.data + 1, ikey.len - 1), (uint64_t)since);
    mvcc_scan_end(&scan);
    buffer_free(&lo);
    buffer_free(&hi);
    sort_items(p);
    p->report->before = (t4_moment){.revision = revision};
    status = plan_engine_status(status, error);
    return status == T4_OK ? check_size(p, error) : status;
}

static t4_status
gather(struct plan *p, struct target *t, int64_t revision, int64_t compacted,
       struct error *error)
{
    size_t planned = p->items.len;
    t4_status status = p->gather(p, t, revision, compacted, error);

    if (planned > 0 && p->items.len > planned)
        sort_items(p);
    return status == T4_OK ? check_size(p, error) : status;
}

/* True if the restore also covers keys that are written while it is being prepared. */
static bool
restores_range(const struct plan *p)
{
    const struct travel_request *q = p->request;

    return q->op == TRAVEL_RESTORE && q->n_keys == 0 && !q->deleted_only &&
           p->step == NULL && !p->context->progress->has_begun;
}

static void
describe_caller(struct node_request *r, struct evaluation *e, struct t4_caller *out)
{
    const struct travel_context *c =
        container_of(r, struct travel_write, request)->context;

    c->describe(c->arg, e, out);
}

/* Triggers have their own rights, so they never ask about keys or leases. */
static const struct node_guard guard = {.describe = describe_caller};

static enum etcd_error
deny(struct node_request *, uint32_t, struct t4_slice, struct t4_slice)
{
    return ETCD_PERMISSION_DENIED;
}

/* A dry run then words a refusal as a real write does.  stored.c filters the triggers' writes. */
static const struct node_guard concealing_guard = {.describe = describe_caller,
                                                   .keys = deny};

struct node_request
plan_request(const struct plan *p)
{
    struct node_request r = {.op = NODE_TXN, .origin = p->context->origin};

    if (p->context->describe != NULL && p->node == p->context->node)
        r.guard = &guard;
    r.origin.name = slice_str(travel_operations[p->request->op].origin);
    return r;
}

void
plan_set_operations(struct node_request *r, const struct buffer *operations)
{
    r->txn = (struct txn_request){
        .success = (const void *)operations->data,
        .n_success = (uint32_t)(operations->len / sizeof(struct operation))};
}

int64_t
plan_take_response(struct node_request *r, struct buffer *copy)
{
    struct response_header header = {0};

    buffer_clear(copy);
    chain_flatten(&r->response, copy);
    chain_free(&r->response);
    wire_read_header(wire_find_field(buffer_slice(copy), PB_HEADER).bytes, &header);
    return header.revision;
}

/* The record is in the merge's last entry, so the base moves only when all keys have. */
static t4_status
move_base(struct plan *p, struct target *t, int64_t revision, struct error *error)
{
    struct node_request *r = &p->write.request;
    struct version v;
    t4_status status = mvcc_get(&t->reader, slice_str("s" MERGES_KEY), STAMP_NEWEST, &v);
    bool exists = status == T4_OK && !(v.flags & VERSION_TOMBSTONE);

    if (plan_engine_status(status, error) != T4_OK)
        return status;
    buffer_clear(&p->record);
    p->is_outdated =
        !p->write_record(p, exists ? v.value : slice_of("", 0), revision, &p->record);
    if (p->is_outdated) {
        error_set(error, T4_E_BUSY, "other merges or restores keep changing the target");
        return error_hint(error, "nothing was written; try again");
    }
    p->record_change = (struct mutation){.space = SPACE_SYSTEM,
                                         .key = slice_str(MERGES_KEY),
                                         .value = buffer_slice(&p->record)};
    r->record = p->record.len > 0 ? &p->record_change : NULL;
    return T4_OK;
}

/* A rehearsal asks for room for all steps so far, or the undo would raise NOSPACE halfway. */
static bool
has_room(const struct plan *p, struct evaluation *e)
{
    struct plan_step *step = p->step;
    size_t n;
    const struct item *item = items(p, &n);

    if (!plan_is_one_of_many(p) || !p->triggers.is_unseen || p->triggers.is_probing)
        return true;
    step->puts = step->earlier_puts;
    for (size_t i = 0; i < n; i++)
        if (item[i].is_written && item[i].wanted.version > 0)
            step->puts += plan_bytes(
                &(t4_difference){.key = item[i].wanted.key, .after = &item[i].wanted});
    return step->puts == 0 || node_has_room_for_unfinished(e, step->puts);
}

/* [commit role] Replaces the request's transaction with the real one. */
static enum etcd_error
admit(struct node_request *r, struct evaluation *e)
{
    struct plan *p = container_of(r, struct plan, write.request);
    enum etcd_error refusal = travel_admit_write(r, e);
    struct target t = {.evaluation = e};
    int64_t revision, compacted;
    t4_status status = T4_OK;
    bool must_conceal;

    if (refusal == ETCD_OK)
        refusal = node_evaluated_read(e, &t.reader, &revision, &compacted);
    if (refusal != ETCD_OK)
        return refusal;
    r->record = NULL;
    r->as_expiry = p->expiry.n_tried > 0;
    ASSERT(r->dry_run || !r->as_expiry);
    /* A dry run would show what triggers read and write with their own rights. */
    must_conceal = r->dry_run && !p->triggers.is_probing && travel_is_limited(p->context);
    r->no_triggers = p->triggers.are_skipped =
        must_conceal && p->request->op != TRAVEL_APPLY;
    if (must_conceal)
        r->guard = &concealing_guard;
    if (!p->context->progress->has_begun)
        p->report->target_revision = revision;
    if (restores_range(p) && !p->triggers.is_probing)
        status = catch_up(p, &t, revision, compacted, &p->failure);
    else if (p->gather != NULL && !p->triggers.is_probing)
        status = gather(p, &t, revision, compacted, &p->failure);
    if (status == T4_OK)
        status = settle(p, &t, &p->failure);
    if (status == T4_OK && !p->triggers.is_probing)
        status = expiry_compare(p, &t, &p->failure);
    p->triggers.needs_probes = status == T4_OK && plan_needs_probes(p);
    if (status == T4_OK && !p->triggers.needs_probes && !r->dry_run)
        status = plan_check_triggers(p, &p->failure);
    if (status == T4_OK && !p->triggers.needs_probes && !r->dry_run &&
        p->request->op == TRAVEL_APPLY)
        status = apply_check_dangers(p, &p->failure);
    if (p->triggers.needs_probes)
        buffer_clear(&p->operations);
    else if (status == T4_OK && p->write_record != NULL && !r->dry_run)
        status = move_base(p, &t, revision, &p->failure);
    mvcc_read_end(&t.reader);
    buffer_free(&t.ikey);
    r->bytes = (uint32_t)parts_divide(p); /* for the quota */
    if (status == T4_OK && !has_room(p, e))
        return ETCD_NO_SPACE;
    if (status == T4_OK && !r->dry_run && p->operations.len > 0 &&
        (p->turns.len > 0 || (p->step != NULL && p->step->has_more)))
        status = travel_record_progress(p, e, revision, &p->failure);
    plan_set_operations(r, &p->operations);
    stored_forget(p);
    stored_observe(p, e);
    return status == T4_OK ? ETCD_OK : ETCD_FAILURE;
}

/* [commit role] Ends a merge of several transactions. */
static enum etcd_error
admit_base(struct node_request *r, struct evaluation *e)
{
    struct plan *p = container_of(r, struct plan, write.request);
    struct target t = {.evaluation = e};
    int64_t revision, compacted;
    enum etcd_error refusal = node_evaluated_read(e, &t.reader, &revision, &compacted);

    if (refusal != ETCD_OK)
        return refusal;
    if (move_base(p, &t, revision, &p->failure) != T4_OK)
        refusal = ETCD_FAILURE;
    mvcc_read_end(&t.reader);
    return refusal;
}

static t4_status
send_write(struct plan *p, struct buffer *response, struct error *error)
{
    t4_status status;

    p->write.request.object_durable = true;
    status = travel_submit(p->context, p->node, &p->write, error);
    p->answered_at = plan_take_response(&p->write.request, response);
    if (p->failure.status == T4_OK)
        return status;
    *error = p->failure;
    return error->status;
}

/*
 * Until admit(), the transaction only compares.  That makes the node fetch the keys that
 * its disk lacks.  One comparison covers a range, which gets the request a worker.
 */
static t4_status
submit_once(struct plan *p, struct buffer *response, struct error *error)
{
    const struct travel_request *q = p->request;
    struct node_request *r = &p->write.request;
    size_t n, n_expired;
    const struct item *item = items(p, &n);
    const struct t4_slice *expired = slices_in(&p->expiry.keys, &n_expired);
    struct compare *compare = mem_zalloc((n + n_expired + 1) * sizeof *compare);
    bool reads_range = restores_range(p) || p->gather != NULL;
    t4_status status;

    for (size_t i = 0; i < n; i++)
        compare[i].key = item[i].wanted.key;
    for (size_t i = 0; i < n_expired; i++)
        compare[n++].key = expired[i];
    compare[n].key = reads_range ? q->key : slice_of("", 1);
    compare[n].range_end = reads_range ? q->range_end : slice_of("\0", 2);
    *r = plan_request(p);
    r->txn = (struct txn_request){.compare = compare, .n_compare = (uint32_t)n + 1};
    r->dry_run = q->dry_run;
    r->admit = admit;
    status = send_write(p, response, error);
    mem_free(compare);
    return status;
}

/* Only a plan that meets triggers pays for the probes. */
static t4_status
submit(struct plan *p, struct buffer *response, struct error *error)
{
    t4_status status = submit_once(p, response, error);

    while (status == T4_OK && p->triggers.needs_probes &&
           (status = plan_leave_to_triggers(p, error)) == T4_OK)
        status = submit_once(p, response, error);
    return status;
}

t4_status
plan_submit_unseen(struct plan *p, struct buffer *response, struct error *error)
{
    const struct travel_request *request = p->request;
    struct travel_request dry = *request;
    t4_report *report = p->report;
    bool was_unseen = p->triggers.is_unseen;
    t4_status status;

    dry.dry_run = dry.count_only = true;
    p->request = &dry;
    p->report = travel_report_new();
    p->report->before = report->before;
    p->triggers.is_unseen = true;
    status = submit(p, response, error);
    p->triggers.is_unseen = was_unseen;
    owned_free(p->report);
    p->request = request;
    p->report = report;
    return status;
}

static t4_status
check_dry_run(struct t4_slice response, struct error *error)
{
    struct wire_field f = wire_find_field(response, PB_CALL_RESPONSE_FAILURE);

    if (f.number == 0)
        return T4_OK;
    error_set(error, T4_E_REFUSED, "%.*s",
              SLICE_ARGS(wire_find_field(f.bytes, PB_FAILURE_MESSAGE).bytes));
    return error_cause(
        error, failure_cause_named(wire_find_field(f.bytes, PB_FAILURE_CAUSE).bytes));
}

static t4_status
grant_leases(struct plan *p, struct error *error)
{
    t4_status status = revival_grant(p->revival, p->context, p->node, error);

    p->has_granted = true;
    revival_renew(p->revival, p->context, p->node);
    return status;
}

static t4_status
transact(struct plan *p, struct error *error)
{
    struct buffer response = {0};
    t4_status status = submit(p, &response, error);

    if (status == T4_OK && must_grant(p) && (status = grant_leases(p, error)) == T4_OK)
        status = submit(p, &response, error);
    if (status == T4_OK && p->request->dry_run)
        status = check_dry_run(buffer_slice(&response), error);
    else if (status == T4_OK && p->operations.len > 0)
        status = parts_write(p, p->answered_at, error);
    if (status == T4_OK) {
        stored_list(p);
        plan_warn_of_triggers(p);
        expiry_warn(p);
    }
    if (status == T4_OK && p->turns.len > 0 && p->write_record != NULL) {
        buffer_clear(&p->operations);
        p->write.request = plan_request(p);
        p->write.request.admit = admit_base;
        status = send_write(p, &response, error);
    }
    buffer_free(&response);
    return status;
}

/* steps.c reviews all steps together.  An apply brings a client's own values, as a put does. */
static bool
is_reviewed(const struct plan *p)
{
    return p->step == NULL && p->request->op != TRAVEL_APPLY;
}

/* Reviews what the last comparison would write, and notes the order that the formats want. */
static t4_status
review(struct plan *p, const struct past_database *target, struct error *error)
{
    size_t n;
    const struct item *item = items(p, &n);
    struct t4_row *rows = mem_alloc((2 * n + 1) * sizeof *rows), *created = rows + n;
    struct t4_order *order = mem_zalloc((n + 1) * sizeof *order);
    struct travel_dependents what = {.origins = created, .rows = rows};
    t4_status status = T4_OK;

    for (size_t i = 0; i < n; i++) {
        if (!item[i].is_reviewed || !item[i].turn.is_object)
            continue;
        rows[what.n_rows++] = travel_row(&item[i].wanted);
        if (item[i].is_new && p->request->op != TRAVEL_MERGE)
            created[what.n_origins++] = (struct t4_row){.key = item[i].wanted.key};
        travel_warn_if_terminating(p->context, item[i].turn, &item[i].wanted, p->report);
    }
    if (what.n_rows > 0)
        status = travel_review(p->context, p->request, target, rows, what.n_rows, order,
                               p->report, error);
    if (status == T4_OK)
        travel_find_dependents(p->context, target, &what, p->report);
    for (size_t i = 0; i < what.n_rows; i++)
        plan_find(p, rows[i].key)->turn.order = order[i];
    mem_free(order);
    mem_free(rows);
    return status;
}

/* Finds a danger, or a trigger or quota that objects, before the first object is written. */
static t4_status
rehearse_objects(struct plan *p, const struct past_database *target, struct error *error)
{
    struct buffer response = {0};
    size_t n, objects = 0;
    const struct item *item = items(p, &n);
    t4_status status;

    for (size_t i = 0; i < n; i++)
        objects += item[i].turn.is_object;
    if (objects == 0)
        return T4_OK;
    status = plan_submit_unseen(p, &response, error);
    if (status == T4_OK && objects > 1 && !p->request->change.one_revision)
        status = check_dry_run(buffer_slice(&response), error);
    buffer_free(&response);
    return status == T4_OK ? review(p, target, error) : status;
}

static t4_status
apply_through_node(struct plan *p, struct plan_access *a, const char *name,
                   const struct past_database *target, struct error *error)
{
    t4_status status =
        a->has_leader ? T4_OK : travel_lead(p->context, name, &a->leader, error);

    a->has_leader = true;
    p->node = a->leader.node;
    p->is_watched = a->leader.node_store == NULL;
    if (p->step != NULL && !p->request->dry_run)
        travel_enter_stage(p->context, p->step->stage, p->is_watched);
    if (status == T4_OK &&
        object_folder(a->leader.store).id != object_folder(target->store).id)
        status =
            error_set(error, T4_E_BUSY, "the branch %s was replaced meanwhile", name);
    if (status == T4_OK)
        revival_renew(p->revival, p->context, p->node);
    if (status == T4_OK && is_reviewed(p) && !p->request->dry_run)
        status = rehearse_objects(p, target, error);
    if (status == T4_OK)
        status = transact(p, error);
    if (status == T4_E_UNKNOWN && p->context->progress->began > 0)
        p->context->progress->has_begun = true;
    if (status == T4_E_UNKNOWN)
        error_hint(error, "all of it or none of it was written; --dry-run shows which");
    return status;
}

/* --- without a node ----------------------------------------------------------------- */

/* Leaves a->target without a view if it has scripts. */
static t4_status
open_view(const struct plan *p, struct plan_access *a, const struct past_database *target,
          struct error *error)
{
    struct past_view_options o = {.database = *target, .system = true};
    struct past_view *system;
    t4_status status;
    int64_t id;
    t4_kv kv;

    a->past = travel_past(p->context);
    status = past_open(&a->past, &o, &system, error);
    while (status == T4_OK && (status = past_next(system, &kv, error)) == T4_OK) {
        a->has_scripts |= slice_has_prefix(kv.key, slice_str("script/"));
        if (lease_key_decode(kv.key, &id))
            buffer_append(&a->target.leases, kv.key.data + kv.key.len - 8, 8);
    }
    if (status == T4_DONE && !a->has_scripts) {
        o = travel_view_options(p->request, (t4_moment){0});
        if (p->step != NULL) /* dependents lie outside the range */
            o = (struct past_view_options){0};
        o.database = *target;
        o.is_for_lookups = true;
        status = past_open(&a->past, &o, &a->target.view, error);
    }
    past_close(system);
    return status == T4_DONE ? T4_OK : status;
}

/* A dry run that only reads the store.  DONE: the target has scripts, which need a node. */
static t4_status
preview(struct plan *p, struct plan_access *a, const struct past_database *target,
        struct error *error)
{
    t4_status status = a->target.view == NULL && !a->has_scripts
                           ? open_view(p, a, target, error)
                           : T4_OK;

    if (status != T4_OK || a->has_scripts)
        return status != T4_OK ? status : T4_DONE;
    p->report->target_revision = past_moment(a->target.view).revision;
    return settle(p, &a->target, error);
}

void
plan_close_view(struct plan_access *a, t4_report *report)
{
    report->bytes_read += (int64_t)a->past.bytes_read;
    a->past.bytes_read = 0;
    past_close(a->target.view);
    a->target.view = NULL;
    buffer_free(&a->target.leases);
}

void
plan_end_access(struct plan_access *a, struct revival *revival, t4_report *report)
{
    plan_close_view(a, report);
    revival_stop(revival);
    if (a->has_leader)
        travel_release(&a->leader);
}

/* --- choices and conditions --------------------------------------------------------- */

static t4_status
choose(struct plan *p, const struct t4_slice *keys, size_t n_keys, int64_t strategy,
       struct error *error)
{
    for (size_t i = 0; i < n_keys && p->items.len > 0; i++) {
        struct item *item = plan_find(p, keys[i]);

        if (item == NULL)
            continue;
        if (item->strategy != T4_MERGE_FAIL && item->strategy != strategy)
            return error_set(error, T4_E_INVALID,
                             "the request chooses both sides for the same key");
        item->strategy = strategy;
    }
    return T4_OK;
}

/* The engine cannot answer this, because a compaction forgets deletions. */
static t4_status
find_seen(struct plan *p, const struct past_database *target, struct error *error)
{
    struct past_view_options o;
    struct past_span span = {0};
    struct past past = travel_past(p->context);
    struct past_view *view;
    size_t n;
    struct item *item = items(p, &n);
    t4_status status;
    t4_kv kv;

    if (n == 0 || p->request->if_revision == 0 || item[0].seen >= 0)
        return T4_OK;
    past_span_add(&span, item[0].wanted.key);
    past_span_add(&span, item[n - 1].wanted.key);
    o = past_span_lookups(&span, target);
    o.moment.revision = p->request->if_revision;
    status = past_open(&past, &o, &view, error);
    past_span_free(&span);
    for (size_t i = 0; i < n && status == T4_OK; i++)
        if ((status = past_get(view, item[i].wanted.key, &kv, error)) == T4_OK)
            item[i].seen = revision_if_exists(&kv);
    p->report->bytes_read += (int64_t)past.bytes_read;
    past_close(view);
    return status;
}

/* --- warnings and totals ------------------------------------------------------------- */

static void
complete_report(struct plan *p)
{
    size_t n;
    const struct item *item = items(p, &n);

    for (size_t i = 0; i < n; i++) {
        if (item[i].has_successor)
            travel_warn_missing(
                p->report, item[i].wanted.key,
                "it was created again during the restore, and stays as it is");
        if (item[i].is_guess && item[i].is_reviewed && !item[i].is_written)
            travel_warn(
                p->report, item[i].wanted.key,
                "the history no longer shows whether the source has deleted it, so "
                "only --theirs with this key deletes it; --strategy=ours keeps it");
        plan_add_to_tally(item[i].tally, item[i].is_new, item[i].wanted.version == 0);
    }
}

/* The service checks only a caller who is there. */
static t4_status
check_absent_caller(const struct plan *p, struct error *error)
{
    size_t n;
    const struct item *item = items(p, &n);

    for (size_t i = 0; i < n; i++)
        if (!travel_may_change(p->context, item[i].wanted.key))
            return error_set(error, T4_E_DENIED, "its user may no longer write them");
    return T4_OK;
}

t4_status
plan_apply(struct plan *p, const char *name, const struct past_database *target,
           struct error *error)
{
    const struct travel_context *c = p->context;
    struct plan_access own = {0}, *access = p->step != NULL ? p->step->access : &own;
    t4_status status = check_size(p, error);

    if (p->step != NULL)
        sort_items(p);
    if (status == T4_OK)
        status = choose(p, p->request->ours, p->request->n_ours, T4_MERGE_OURS, error);
    if (status == T4_OK)
        status =
            choose(p, p->request->theirs, p->request->n_theirs, T4_MERGE_THEIRS, error);
    if (status == T4_OK)
        status = find_seen(p, target, error);
    if (status == T4_OK && c->progress->present > 0)
        status = check_absent_caller(p, error);
    if (status != T4_OK)
        return status;
    if (!p->request->dry_run || p->gather != NULL ||
        (c->node != NULL && travel_is_own(c, target->store)) ||
        (status = preview(p, access, target, error)) == T4_DONE) {
        plan_hold(p, 2); /* it is encoded as a transaction */
        status = apply_through_node(p, access, name, target, error);
    }
    if (p->step == NULL)
        plan_end_access(&own, p->revival, p->report);
    if (status == T4_OK && is_reviewed(p) && p->request->dry_run)
        status = review(p, target, error);
    if (status == T4_OK)
        complete_report(p);
    return status;
}
