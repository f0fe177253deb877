/*
 * steps.c - passes over the keys of a change: to review, to rehearse and to write them.  See steps.h.
 *
 * Each pass reads the temporary file once, and holds one step or one batch in memory.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "travel/steps.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/env/task.h"
#include "base/memory.h"
#include "data/sort/sort.h"
#include "travel/plan_int.h"

#define STEP_BYTES (8u << 20) /* other writes wait for a step */
#define ROW_BYTES 256u /* what a review needs for an object, besides plan_bytes() */
#define NONE slice_of("", 0)

/* One key in the file. */
struct change {
    t4_kv before, wanted; /* `before` has no value */
    int64_t seen;
    struct t4_order order;
    struct t4_slice note;
};

/* --- the file ----------------------------------------------------------------------- */

static uint64_t
step_bytes(const struct travel_context *c)
{
    return plan_max_bytes(c) < STEP_BYTES ? plan_max_bytes(c) : STEP_BYTES;
}

struct sort *
steps_new_sort(const struct travel_context *c)
{
    return sort_new(c->env, c->tmp, (size_t)step_bytes(c) / 2);
}

void
steps_encode_kv(struct buffer *out, const t4_kv *kv, struct t4_slice known)
{
    bool is_known = slice_equal(kv->value, known);

    buffer_append_varint(out, (uint64_t)kv->create_revision);
    buffer_append_varint(out, (uint64_t)kv->mod_revision);
    buffer_append_varint(out, (uint64_t)kv->version);
    buffer_append_varint(out, (uint64_t)kv->lease);
    buffer_append_u8(out, is_known);
    if (!is_known)
        buffer_append_counted(out, kv->value);
}

t4_kv
steps_decode_kv(struct byte_reader *r, struct t4_slice key, struct t4_slice known)
{
    t4_kv kv = {.key = key};

    kv.create_revision = (int64_t)reader_varint(r);
    kv.mod_revision = (int64_t)reader_varint(r);
    kv.version = (int64_t)reader_varint(r);
    kv.lease = (int64_t)reader_varint(r);
    kv.value = reader_u8(r) ? known : reader_counted(r);
    return kv;
}

static t4_difference
difference_of(const struct change *k)
{
    return (t4_difference){.key = k->wanted.key,
                           .before = past_existing(&k->before),
                           .after = past_existing(&k->wanted)};
}

static struct travel_turn
turn_of(const struct steps *s, const struct change *k)
{
    t4_difference d = difference_of(k);
    struct travel_turn turn = travel_turn_of(s->context->node_options->formats, &d);

    turn.order = k->order;
    return turn;
}

static uint64_t
bytes_of(const struct change *k)
{
    t4_difference d = difference_of(k);

    return plan_bytes(&d);
}

/* The file is sorted by `rank`, which may be empty, and then by the key. */
static t4_status
put(struct steps *s, struct sort *file, struct t4_slice rank, const struct change *k,
    struct error *error)
{
    struct buffer *b = &s->record;
    size_t n = rank.len + k->wanted.key.len;

    buffer_clear(b);
    buffer_append_slice(b, rank);
    buffer_append_slice(b, k->wanted.key);
    buffer_append_varint(b, rank.len);
    buffer_append_varint(b, (uint64_t)(k->seen + 1));
    buffer_append_varint(b, k->order.stage);
    buffer_append_varint(b, k->order.rank);
    steps_encode_kv(b, &k->before, k->before.value);
    steps_encode_kv(b, &k->wanted, NONE);
    buffer_append_counted(b, k->note);
    return sort_add(file, slice_of(b->data, n), slice_of(b->data + n, b->len - n), error);
}

/* *k is valid until the next call.  DONE: the file has ended, and will begin again. */
static t4_status
take(const struct steps *s, struct sort *file, struct change *k, struct error *error)
{
    struct past past = travel_past(s->context);
    struct t4_slice key, value;
    struct byte_reader r;
    t4_status status = past_check_cancelled(&past, error);
    size_t rank;

    if (status == T4_OK)
        status = sort_next(file, &key, &value, error);
    if (status == T4_E_NOTFOUND)
        sort_rewind(file);
    if (status != T4_OK)
        return status == T4_E_NOTFOUND ? T4_DONE : status;
    r = reader_of(value);
    rank = (size_t)reader_varint(&r);
    key = slice_of(key.data + rank, key.len - rank);
    k->seen = (int64_t)reader_varint(&r) - 1;
    k->order.stage = (uint32_t)reader_varint(&r);
    k->order.rank = (uint32_t)reader_varint(&r);
    k->before = steps_decode_kv(&r, key, NONE);
    k->wanted = steps_decode_kv(&r, key, NONE);
    k->note = reader_counted(&r);
    return T4_OK;
}

/* Ends a pass that has copied the keys to `copy`. */
static t4_status
replace_file(struct steps *s, struct sort *copy, t4_status status)
{
    sort_free(s->by_key);
    s->by_key = copy;
    return status == T4_DONE ? T4_OK : status;
}

static void
hold(struct steps *s, uint64_t more)
{
    usage_hold(&s->held, travel_account(s->context), USAGE_WORK_MEMORY,
               sort_bytes(s->by_key) + more);
}

bool
steps_add_with(struct steps *s, const t4_difference *d, int64_t seen,
               struct t4_slice note)
{
    static const t4_kv missing;
    struct change k = {.before = *(d->before != NULL ? d->before : &missing),
                       .wanted = *(d->after != NULL ? d->after : &missing),
                       .seen = seen,
                       .note = note};

    if (s->failure.status != T4_OK)
        return false;
    if (!plan_takes(s->request, d))
        return true;
    k.wanted.key = d->key;
    s->keys++;
    s->bytes += plan_bytes(d);
    s->note_bytes += note.len;
    s->lacks_seen |= seen < 0 && s->request->if_revision > 0;
    if (turn_of(s, &k).is_object) {
        s->objects++;
        s->object_bytes += plan_bytes(d);
        s->deletion_bytes += d->after == NULL ? plan_bytes(d) + ROW_BYTES : 0;
    }
    past_span_add(&s->span, d->key);
    if (s->by_key == NULL)
        s->by_key = steps_new_sort(s->context);
    s->failure.status = put(s, s->by_key, NONE, &k, &s->failure);
    hold(s, 0);
    return s->failure.status == T4_OK;
}

bool
steps_add(void *steps, const t4_difference *d)
{
    return steps_add_with(steps, d, -1, NONE);
}

void
steps_free(struct steps *s)
{
    sort_free(s->by_key);
    past_span_free(&s->span);
    buffer_free(&s->record);
    usage_hold(&s->held, NULL, USAGE_WORK_MEMORY, 0);
}

/* One view serves all steps, because opening it may replay much of the log. */
static t4_status
find_seen(struct steps *s, struct error *error)
{
    struct past_view_options o = past_span_lookups(&s->span, s->database);
    struct past past = travel_past(s->context);
    struct sort *copy = steps_new_sort(s->context);
    struct past_view *view;
    struct change k;
    t4_status status;
    t4_kv kv;

    o.moment.revision = s->request->if_revision;
    status = past_open(&past, &o, &view, error);
    while (status == T4_OK && (status = take(s, s->by_key, &k, error)) == T4_OK &&
           (status = past_get(view, k.wanted.key, &kv, error)) == T4_OK) {
        k.seen = revision_if_exists(&kv);
        status = put(s, copy, NONE, &k, error);
    }
    s->report->bytes_read += (int64_t)past.bytes_read;
    past_close(view);
    return replace_file(s, copy, status);
}

/* --- the review of objects ---------------------------------------------------------- */

struct rows {
    struct region memory;
    struct buffer list; /* an array of struct t4_row */
    uint64_t bytes;
};

static struct t4_row *
rows_in(const struct rows *r, size_t *n)
{
    *n = r->list.len / sizeof(struct t4_row);
    return (struct t4_row *)(void *)r->list.data;
}

static void
add_row(struct rows *r, const t4_kv *kv)
{
    struct t4_row row = travel_row(kv);
    uint8_t *copy = region_alloc(&r->memory, kv->key.len + kv->value.len);

    row.key.data = memcpy(copy, kv->key.data, kv->key.len);
    row.value.data = copy + kv->key.len;
    if (kv->value.len > 0)
        memcpy(copy + kv->key.len, kv->value.data, kv->value.len);
    buffer_append(&r->list, &row, sizeof row);
    r->bytes += plan_bytes(&(t4_difference){.key = kv->key, .after = kv}) + ROW_BYTES;
}

static void
free_rows(struct rows *r)
{
    region_free(&r->memory);
    buffer_free(&r->list);
    r->bytes = 0;
}

/* Tells which objects were deleted together with those that come back, and stay missing. */
static t4_status
find_dependents(struct steps *s, struct error *error)
{
    const struct travel_context *c = s->context;
    struct travel_dependents what = {
        .selection = s->selects_objects ? s->request->selection : NULL};
    struct rows all = {0}, created = {0};
    uint64_t most = travel_max_held(c);
    struct change k;
    t4_status status;

    while ((status = take(s, s->by_key, &k, error)) == T4_OK) {
        t4_kv bare = {.key = k.wanted.key};

        if (!s->selects_objects)
            travel_warn_if_terminating(c, turn_of(s, &k), &k.wanted, s->report);
        if (all.bytes > most || !travel_is_missed(c->node_options->formats, bare.key))
            continue;
        add_row(&all, &bare);
        if (k.before.version == 0)
            add_row(&created, &bare);
        hold(s, all.bytes);
    }
    what.rows = rows_in(&all, &what.n_rows);
    what.origins = rows_in(&created, &what.n_origins);
    if (status == T4_DONE && all.bytes <= most)
        travel_find_dependents(c, s->database, &what, s->report);
    else if (what.n_origins > 0)
        travel_warn(s->report, NONE,
                    "the objects are too many to search for their dependents, so any "
                    "that were deleted with them stay missing");
    free_rows(&all);
    free_rows(&created);
    return status == T4_DONE ? T4_OK : status;
}

static t4_status
review_rows(struct steps *s, const struct rows *r, struct t4_order *order,
            struct error *error)
{
    size_t n;
    const struct t4_row *rows = rows_in(r, &n);

    hold(s, r->bytes);
    return travel_review(s->context, s->request, s->database, rows, n, order, s->report,
                         error);
}

static t4_status
review_together(struct steps *s, struct error *error)
{
    struct t4_order *order = mem_zalloc(s->objects * sizeof *order), *next = order;
    struct sort *copy = steps_new_sort(s->context);
    struct rows all = {0};
    struct change k;
    t4_status status;

    while ((status = take(s, s->by_key, &k, error)) == T4_OK)
        if (turn_of(s, &k).is_object)
            add_row(&all, &k.wanted);
    if (status == T4_DONE)
        status = review_rows(s, &all, order, error);
    free_rows(&all);
    while (status == T4_OK && (status = take(s, s->by_key, &k, error)) == T4_OK) {
        if (turn_of(s, &k).is_object)
            k.order = *next++;
        status = put(s, copy, NONE, &k, error);
    }
    mem_free(order);
    return replace_file(s, copy, status);
}

/*
 * Namespaces and deletions decide whether other objects are dangerous, so each batch has all of
 * them.  If the deletions are too many for that, an object that goes in another batch seems to stay.
 */
static bool
is_in_every_batch(const struct steps *s, const struct change *k)
{
    return turn_of(s, k).place != 0 ||
           (k->wanted.version == 0 &&
            s->deletion_bytes <= travel_max_held(s->context) / 2);
}

static t4_status
review_batch(struct steps *s, struct rows *batch, const struct rows *shared,
             struct error *error)
{
    size_t n;
    struct t4_row *rows;
    t4_status status;

    buffer_append_slice(&batch->list, buffer_slice(&shared->list));
    batch->bytes += shared->bytes;
    rows = rows_in(batch, &n);
    qsort(rows, n, sizeof *rows, slice_order);
    status = review_rows(s, batch, NULL, error);
    free_rows(batch);
    return status;
}

static t4_status
refuse_namespaces(struct error *error)
{
    error_set(error, T4_E_NOSPACE, "the namespaces are too many for the server's memory");
    error_cause(error, CAUSE_TOO_LARGE);
    return error_hint(error, "nothing was written; split the change with --prefix");
}

static t4_status
review_in_batches(struct steps *s, struct error *error)
{
    uint64_t most = travel_max_held(s->context);
    struct rows shared = {0}, batch = {0};
    t4_status status = T4_OK;
    struct change k;

    travel_warn(s->report, NONE,
                "the objects are too large to check together, so they are checked only "
                "for dangers, and written in the order of their creation");
    while (status == T4_OK && (status = take(s, s->by_key, &k, error)) == T4_OK) {
        if (turn_of(s, &k).is_object && is_in_every_batch(s, &k))
            add_row(&shared, &k.wanted);
        if (shared.bytes > most)
            status = refuse_namespaces(error);
    }
    if (status == T4_DONE)
        status = T4_OK;
    while (status == T4_OK && (status = take(s, s->by_key, &k, error)) == T4_OK) {
        task_advance(task_current(), TASK_RECORDS, 1);
        if (!turn_of(s, &k).is_object || is_in_every_batch(s, &k))
            continue;
        if (batch.bytes > most / 4)
            status = review_batch(s, &batch, &shared, error);
        add_row(&batch, &k.wanted);
    }
    if (status == T4_DONE)
        status = review_batch(s, &batch, &shared, error);
    free_rows(&batch);
    free_rows(&shared);
    return status;
}

static t4_status
review(struct steps *s, struct error *error)
{
    t4_status status;

    task_step(task_current(), "checking the objects", TASK_RECORDS, s->keys);
    status = s->undeletes ? T4_OK : find_dependents(s, error);
    if (status == T4_OK)
        status = s->object_bytes + s->objects * ROW_BYTES <= travel_max_held(s->context)
                     ? review_together(s, error)
                     : review_in_batches(s, error);
    hold(s, 0);
    return status;
}

/* --- plans -------------------------------------------------------------------------- */

static void
begin_plan(const struct steps *s, struct plan *p, const struct travel_request *q,
           t4_report *report)
{
    plan_init(p, s->context, q, report);
    p->revise = s->revise;
    p->revival = s->revival;
    p->undone_merges = s->undone_merges;
    if (s->undone_merges.first > 0)
        p->write_record = merge_record_undo;
}

/* Returns NULL if the plan does not keep it. */
static struct item *
add_to_plan(struct plan *p, const struct change *k)
{
    t4_difference d = difference_of(k);
    struct item *item = plan_add_item(p, &d, k->note);

    if (item != NULL) {
        item->seen = k->seen;
        item->turn.order = k->order;
    }
    return item;
}

/* The service checks the keys again at each of their writes.  They are kept in `memory`. */
static t4_status
apply_plan(const struct steps *s, struct plan *p, struct owned *memory,
           struct error *error)
{
    size_t n;
    const struct item *item = items(p, &n);

    if (s->admits_keys) {
        struct t4_slice *key = owned_add(memory, (n + 1) * sizeof *key);

        for (size_t i = 0; i < n; i++)
            key[i] = owned_copy(memory, item[i].wanted.key);
        if (travel_admit_keys(s->context, key, n, error) != T4_OK)
            return error->status;
    }
    return plan_apply(p, p->request->branch, s->database, error);
}

static t4_status
apply_at_once(struct steps *s, struct error *error)
{
    struct plan plan;
    struct change k;
    t4_status status;

    begin_plan(s, &plan, s->request, s->report);
    while ((status = take(s, s->by_key, &k, error)) == T4_OK)
        add_to_plan(&plan, &k);
    status = replace_file(s, steps_new_sort(s->context), status);
    hold(s, 0);
    if (status == T4_OK)
        status = apply_plan(s, &plan, owned_of(s->report), error);
    plan_free(&plan);
    return status;
}

/* --- passes ------------------------------------------------------------------------- */

struct passes {
    struct steps *steps;
    struct plan_step step;
    struct plan_access access;
    struct sort *left_out;  /* the keys that triggers maintain; NULL: none */
    struct sort *triggered; /* the last rehearsal's triggers wrote these for other keys */
    struct error failure;   /* of that sort */
    bool is_unsure;         /* that rehearsal could not tell which keys those are */
};

static int
compare_differences(const void *a, const void *b)
{
    return slice_compare((*(const t4_difference *const *)a)->key,
                         (*(const t4_difference *const *)b)->key);
}

static void
sort_differences(const t4_difference **list, size_t n, size_t n_sorted)
{
    if (n > n_sorted)
        qsort(list, n, sizeof *list, compare_differences);
}

/* Runs the step that begins with *k, and leaves the next key there.  DONE: there is none. */
static t4_status
run_step(struct passes *g, struct sort *file, const struct travel_request *q,
         t4_report *report, struct change *k, struct error *error)
{
    struct steps *s = g->steps;
    struct plan_step *step = &g->step;
    uint64_t bytes = 0, n = 0;
    struct plan plan;
    t4_status status;

    step->earlier = *report;
    step->earlier_bytes = step->listed_bytes;
    step->earlier_puts = step->puts;
    step->stage = file != g->left_out ? k->order.stage : s->context->progress->stage;
    begin_plan(s, &plan, q, report);
    plan.step = step;
    plan.triggers.is_unseen = report != s->report;
    do {
        struct item *item = add_to_plan(&plan, k);

        if (item != NULL && file == g->left_out)
            item->is_left_out = item->is_held_back = true;
        bytes += bytes_of(k) + k->note.len;
        n++;
    } while ((status = take(s, file, k, error)) == T4_OK &&
             (!step->is_one_of_many || bytes + bytes_of(k) <= step_bytes(s->context)));
    step->has_more = status == T4_OK;
    if (status == T4_OK || status == T4_DONE)
        status = apply_plan(s, &plan, plan.memory, error);
    if (s->admits_keys)
        travel_forget_keys(s->context);
    plan_free(&plan);
    revival_count(s->revival, true);
    sort_differences(report->changes, report->n_changes, step->earlier.n_changes);
    sort_differences(report->conflicts, report->n_conflicts, step->earlier.n_conflicts);
    if (q->dry_run && step->earlier.target_revision > 0)
        report->target_revision = step->earlier.target_revision;
    task_advance(task_current(), TASK_RECORDS, n);
    return status == T4_OK && !step->has_more ? T4_DONE : status;
}

static t4_status
run_file(struct passes *g, struct sort *file, const struct travel_request *q,
         t4_report *report, struct error *error)
{
    struct change k;
    t4_status status = take(g->steps, file, &k, error);

    while ((status == T4_OK || status == T4_DONE) &&
           (q->dry_run || report->unresolved == 0 ||
            g->steps->context->progress->has_begun)) {
        if (status == T4_DONE)
            return T4_DONE;
        status = run_step(g, file, q, report, &k, error);
    }
    return status == T4_DONE ? T4_OK : status;
}

static t4_status
run_pass(struct passes *g, bool is_dry, t4_report *report, struct error *error)
{
    struct steps *s = g->steps;
    struct travel_request q = *s->request;
    t4_status status;

    q.dry_run = is_dry;
    q.count_only |= report != s->report;
    g->step.listed_bytes = (struct plan_listed){0};
    g->step.puts = 0;
    revival_count(s->revival, false);
    task_step(task_current(), is_dry ? "trying the keys" : "writing the keys",
              TASK_RECORDS, s->keys);
    status = run_file(g, s->by_key, &q, report, error);
    /* They come last, to see what the triggers have made of them. */
    if (status == T4_DONE && g->left_out != NULL && report == s->report)
        status = run_file(g, g->left_out, &q, report, error);
    plan_close_view(&g->access, s->report);
    return status == T4_DONE ? T4_OK : status;
}

/* --- the rehearsal ------------------------------------------------------------------ */

static void
note_triggered(struct plan_step *step, struct t4_slice key)
{
    struct passes *g = container_of(step, struct passes, step);

    if (g->triggered == NULL)
        g->triggered = steps_new_sort(g->steps->context);
    if (g->failure.status == T4_OK)
        g->failure.status = sort_add(g->triggered, key, NONE, &g->failure);
}

static t4_status
refuse_for_space(const struct steps *s, struct error *error)
{
    *s->context->refusal = ETCD_OK;
    error_set(error, T4_E_NOSPACE,
              "the %s does not fit: the database's quota or its disk has too little room "
              "for %" PRIu64 " keys with %.1f MiB",
              travel_operations[s->request->op].origin, s->keys,
              (double)s->bytes / (1 << 20));
    return error_hint(error, "nothing was written; " TRAVEL_MAKE_ROOM ", and try again");
}

/* Tries all steps, without showing them to the caller. */
static t4_status
try_all(struct passes *g, bool *has_conflicts, struct error *error)
{
    t4_report *trial = travel_report_new();
    t4_status status;

    sort_free(g->triggered);
    g->triggered = NULL;
    g->step.note_triggered = g->step.is_one_of_many ? note_triggered : NULL;
    status = run_pass(g, true, trial, error);
    g->step.note_triggered = NULL;
    *has_conflicts = trial->unresolved > 0;
    g->is_unsure =
        trial->n_dangers > 0; /* steps are not reviewed, so it is the only one */
    owned_free(trial);
    if (status != T4_OK && travel_lacks_space(g->steps->context))
        return refuse_for_space(g->steps, error);
    if (status == T4_OK && g->failure.status != T4_OK)
        status = (*error = g->failure).status;
    return status;
}

/* The keys must ascend.  *at begins empty. */
static t4_status
is_triggered(struct passes *g, struct t4_slice *at, struct t4_slice key, bool *out,
             struct error *error)
{
    t4_status status = T4_OK;

    while (g->triggered != NULL && slice_compare(*at, key) < 0 &&
           (status = sort_next(g->triggered, at, &(struct t4_slice){0}, error)) == T4_OK)
        continue;
    if (status == T4_E_NOTFOUND) {
        sort_free(g->triggered);
        g->triggered = NULL;
    }
    *out = status == T4_OK && g->triggered != NULL && slice_equal(*at, key);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/* A step cannot tell that the triggers of another one maintain its key, such as a counter. */
static t4_status
leave_to_triggers(struct passes *g, struct error *error)
{
    struct steps *s = g->steps;
    struct sort *copy = steps_new_sort(s->context);
    struct t4_slice at = NONE;
    t4_status status = T4_OK;
    bool is_left_out;
    struct change k;

    while (status == T4_OK && (status = take(s, s->by_key, &k, error)) == T4_OK &&
           (status = is_triggered(g, &at, k.wanted.key, &is_left_out, error)) == T4_OK) {
        if (is_left_out && g->left_out == NULL)
            g->left_out = steps_new_sort(s->context);
        status = put(s, is_left_out ? g->left_out : copy, NONE, &k, error);
    }
    return replace_file(s, copy, status);
}

/* Keys whose triggers write each other have all been left out, so nothing would write them. */
static t4_status
check_left_out(struct passes *g, struct error *error)
{
    struct t4_slice at = NONE;
    bool is_written;
    struct change k;
    t4_status status;

    while ((status = take(g->steps, g->left_out, &k, error)) == T4_OK &&
           (status = is_triggered(g, &at, k.wanted.key, &is_written, error)) == T4_OK)
        if (!is_written)
            return plan_cannot_tell(g->steps->request, error);
    return status == T4_DONE ? T4_OK : status;
}

/* Finds a conflict, or a trigger or quota that objects, before the first step is written. */
static t4_status
rehearse(struct passes *g, bool *has_conflicts, struct error *error)
{
    t4_status status = try_all(g, has_conflicts, error);

    if (status == T4_OK && g->triggered != NULL)
        status = leave_to_triggers(g, error);
    if (status != T4_OK || g->left_out == NULL)
        return status;
    status = try_all(g, has_conflicts, error);
    return status == T4_OK ? check_left_out(g, error) : status;
}

/* Leaves only the conflicts in the report, and only if they still prevent the change. */
static t4_status
list_conflicts(struct passes *g, struct error *error)
{
    t4_report *r = g->steps->report;
    t4_status status = run_pass(g, true, r, error);

    r->count = r->created = r->updated = r->deleted = 0;
    r->n_changes = r->n_tallies = 0;
    if (r->unresolved == 0)
        r->n_conflicts = (size_t)(r->conflicting = r->skipped = r->leases = 0);
    r->more = !g->steps->request->count_only && r->conflicting > (int64_t)r->n_conflicts;
    return status;
}

/* --- writing ------------------------------------------------------------------------ */

/* Puts the plain keys first, and the objects in the order of their turns. */
static t4_status
sort_by_turn(struct steps *s, struct error *error)
{
    struct sort *copy = steps_new_sort(s->context);
    t4_status status = T4_OK;
    struct change k;

    while (status == T4_OK && (status = take(s, s->by_key, &k, error)) == T4_OK) {
        struct travel_turn turn = turn_of(s, &k);
        uint8_t rank[TURN_RANK_BYTES] = {0};

        if (turn.is_object)
            travel_rank_turn(&turn, rank);
        status = put(s, copy, slice_of(rank, sizeof rank), &k, error);
    }
    return replace_file(s, copy, status);
}

/* After a dry run, the service checks that the caller may still see what the report lists. */
static t4_status
admit_listed(const struct steps *s, struct error *error)
{
    t4_report *r = s->report;
    size_t n = r->n_changes + r->n_conflicts;
    struct t4_slice *key = owned_add(owned_of(r), (n + 1) * sizeof *key);

    for (size_t i = 0; i < n; i++)
        key[i] = (i < r->n_changes ? r->changes[i] : r->conflicts[i - r->n_changes])->key;
    return travel_admit_keys(s->context, key, n, error);
}

static t4_status
run_passes(struct passes *g, struct error *error)
{
    struct steps *s = g->steps;
    struct travel_progress *progress = s->context->progress;
    t4_report *report = s->report;
    bool is_dry = s->request->dry_run, has_conflicts = false;
    t4_status status = T4_OK;

    if (g->step.is_one_of_many || (s->keys > 1 && !is_dry && !progress->has_begun))
        status = rehearse(g, &has_conflicts, error);
    if (status == T4_OK && is_dry) {
        status = run_pass(g, true, report, error);
        /* Later changes are not in the list, so an if_revision must not cover them. */
        if (s->request->op == TRAVEL_RESTORE && report->before.revision > 0)
            report->target_revision = report->before.revision;
        return status == T4_OK && s->admits_keys ? admit_listed(s, error) : status;
    }
    if (status == T4_OK && has_conflicts && !progress->has_begun)
        status = list_conflicts(g, error);
    if (status != T4_OK || report->unresolved > 0)
        return status;
    if (g->is_unsure && plan_refuse_unsure(s->context, s->request, error) != T4_OK)
        return error->status;
    if (s->objects > 0 && (status = sort_by_turn(s, error)) != T4_OK)
        return status;
    progress->planned = (int64_t)s->keys;
    return run_pass(g, false, report, error);
}

t4_status
steps_apply(struct steps *s, struct error *error)
{
    const struct travel_context *c = s->context;
    bool one_revision = s->request->change.one_revision;
    struct passes g = {
        .steps = s,
        .step = {.access = &g.access,
                 .spares_successors = s->undeletes,
                 .is_one_of_many = s->bytes > plan_max_bytes(c) && !one_revision}};
    t4_status status = s->failure.status;

    if (status != T4_OK)
        return (*error = s->failure).status;
    if (s->by_key == NULL)
        s->by_key = steps_new_sort(c);
    if (!s->selects_objects &&
        (one_revision || plan_fits(c, s->bytes, s->object_bytes, s->note_bytes)))
        return apply_at_once(s, error);
    g.step.is_one_of_many |= !s->selects_objects; /* its notes may be what is too large */
    if (s->objects > 0)
        status = review(s, error);
    if (status == T4_OK && s->lacks_seen)
        status = find_seen(s, error);
    if (status == T4_OK)
        status = run_passes(&g, error);
    plan_end_access(&g.access, s->revival, s->report);
    sort_free(g.left_out);
    sort_free(g.triggered);
    return status;
}
