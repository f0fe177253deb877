/*
 * folding.c - the folds that run beside the checkpointer, each on a thread of its own.
 *
 * A fold takes the newest runs of the newest checkpoint that no other fold has taken.  Later
 * checkpoints put their runs on top, and the first one after the fold's end names its result
 * instead of its inputs.  So a long fold of the base holds up neither checkpoints nor the
 * short folds of their runs.
 *
 * The objects of a fold have the index after that of the checkpoint where it began.  Once
 * there is a newer checkpoint they look like orphans, so every removal spares them.
 *
 * A compaction also makes a fold due, or a deleted value would stay in an idle database's base.
 *
 * Threads: the checkpointer's, except for fold_main() and what it calls.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/array.h"
#include "base/memory.h"
#include "base/scale.h"
#include "data/checkpoint/checkpoint_int.h"
#include "plugin/object/fate.h"
#include "plugin/object/guest.h"

#define FREE_RUNS_LEAST 8u /* folding fewer gains too little room for its cost */
#define LOOK_NS (SECOND / 10)
#define AWAY_LOOK_NS (10 * SECOND)
#define FILE_NS scaled(25 * MILLISECOND) /* 120 MiB a second */
#define RUNS_HURRY 52u

/* --- on the fold's thread ----------------------------------------------------------- */

/* [lock] A fold would take a whole core from the clients, so it hurries only if it must. */
static void
yield_to_writers(struct fold *f)
{
    struct checkpointer *c = f->owner;
    uint64_t now = checkpointer_now(c), due = f->file_ns + FILE_NS;
    bool is_needed = c->awaits_fold || c->view.runs >= RUNS_HURRY;

    if (!is_needed && now < c->marked_ns + SECOND && now < due)
        condition_wait_for(&c->wake, &c->lock, due - now);
    f->file_ns = checkpointer_now(c);
}

static t4_status
between_files(void *arg, struct error *error)
{
    struct fold *f = arg;
    struct checkpointer *c = f->owner;
    bool ends;

    mutex_lock(&c->lock);
    if (f->may_yield)
        yield_to_writers(f);
    ends = f->is_cancelled;
    if (c->awaits_fold) /* then this is the checkpoint's progress */
        lag_note_progress(c, c->lag.built);
    mutex_unlock(&c->lock);
    return ends ? error_set(error, T4_E_CANCELLED, "stopped") : T4_OK;
}

static void *
fold_main(void *arg)
{
    struct fold *f = arg;
    struct checkpointer *c = f->owner;
    struct metrics *metrics = c->options.metrics;
    struct run_target target = checkpointer_target(c, f->log, f->index);
    uint64_t began = checkpointer_now(c);
    t4_status status;

    object_work_in_background(true);
    target.between = between_files;
    target.arg = f;
    target.compacted = f->compacted;
    status = fold_list(&target, &f->after, f->span, &f->error);
    if (status == T4_OK && metrics != NULL) {
        metric_add(metrics, METRIC_CHECKPOINT_FOLDS, 1);
        metric_add(metrics, METRIC_CHECKPOINT_REUSED, (int64_t)target.reused);
        metric_observe(metrics, METRIC_CHECKPOINT_SECONDS, checkpointer_now(c) - began);
    }
    mutex_lock(&c->lock);
    f->span = target.folded;
    f->status = status;
    f->has_ended = true;
    condition_broadcast(&c->wake);
    lazy_wake(&c->thread);
    mutex_unlock(&c->lock);
    return NULL;
}

/* --- folds and lists ---------------------------------------------------------------- */

/* [lock] Returns where the fold's inputs begin among the runs, or n if one is missing. */
static uint32_t
find_inputs(const struct fold *f, const struct checkpoint_run *run, uint32_t n)
{
    uint32_t at = 0;

    while (at < n && !run_is_same(&run[at], &f->before.run[0]))
        at++;
    for (uint32_t i = 0; i < f->span; i++)
        if (at + i >= n || !run_is_same(&run[at + i], &f->before.run[i]))
            return n;
    return at;
}

/* How many of the newest runs do not need a parent that is away.  A base may name its files. */
static uint32_t
readable_runs(const struct checkpointer *c, const struct checkpoint_run *run, uint32_t n)
{
    uint32_t own = 0;

    if (!object_parent_is_away(c->options.store))
        return n;
    while (own < n && !run[own].is_base &&
           !object_is_inherited(c->options.store, run[own].term))
        own++;
    return own;
}

/* [lock] How many of the newest runs no fold has taken, and a new one could read. */
static uint32_t
free_runs(const struct checkpointer *c, const struct checkpoint_run *run, uint32_t n)
{
    uint32_t least = readable_runs(c, run, n);

    for (const struct fold *f = c->folds; f != NULL; f = f->next) {
        uint32_t at = find_inputs(f, run, n);

        least = at < least ? at : least;
    }
    return least;
}

void
folding_apply(const struct checkpointer *c, struct run_list *list)
{
    ASSERT(mutex_is_held(&c->lock));
    for (const struct fold *f = c->folds; f != NULL; f = f->next) {
        uint32_t at = find_inputs(f, list->run, list->n);

        if (f->has_ended && f->status == T4_OK && at < list->n)
            run_list_replace(list, at, f->span,
                             f->after.n + f->span > f->before.n ? f->after.run : NULL);
    }
}

bool
folding_is_under_way(const struct checkpointer *c)
{
    ASSERT(mutex_is_held(&c->lock));
    for (const struct fold *f = c->folds; f != NULL; f = f->next)
        if (!f->has_ended)
            return true;
    return false;
}

bool
folding_has_base(struct checkpointer *c, uint64_t index, bool *has_result)
{
    const struct fold *f;

    mutex_lock(&c->lock);
    for (f = c->folds; f != NULL && (f->index != index || f->span < f->before.n);)
        f = f->next;
    *has_result = f != NULL && f->has_ended && f->status == T4_OK;
    mutex_unlock(&c->lock);
    return f != NULL;
}

bool
folding_holds_checkpoints(const struct checkpointer *c)
{
    /* With little room, a checkpoint could take the space that the fold needs. */
    return folding_is_under_way(c) && c->space.room != UINT64_MAX;
}

/* [lock] */
static struct fold *
find_failed(const struct checkpointer *c)
{
    struct fold *f = c->folds;

    while (f != NULL && (!f->has_ended || f->status == T4_OK))
        f = f->next;
    return f;
}

t4_status
folding_await_room(void *arg, struct run_list *list, uint32_t *available,
                   struct error *error)
{
    struct checkpointer *c = arg;

    mutex_lock(&c->lock);
    for (;;) {
        folding_apply(c, list);
        *available = free_runs(c, list->run, list->n);
        if (list->n < RUNS_HIGH || *available >= FREE_RUNS_LEAST || c->stop || c->paused)
            break;
        if (!folding_is_under_way(c)) { /* the folds that took the runs have failed */
            *available = readable_runs(c, list->run, list->n);
            if (*available < FREE_RUNS_LEAST)
                *available = list->n;
            break;
        }
        c->awaits_fold = true;
        condition_wait_for(&c->wake, &c->lock, LOOK_NS);
        c->awaits_fold = false;
    }
    mutex_unlock(&c->lock);
    return checkpointer_between(c, error);
}

/* --- what is due -------------------------------------------------------------------- */

/* With limited room: about how much a fold of all runs writes. */
static uint64_t
folded_bytes(const struct checkpointer *c, const struct checkpoint_object *newest)
{
    uint64_t before = checkpoint_bytes(newest);

    return newest->compacted >= c->space.compacted && c->space.live_bytes < before
               ? c->space.live_bytes
               : before;
}

/* With limited room a fold must fit, and is also due if it halves the checkpoint. */
static bool
is_due_with_little_room(const struct checkpointer *c,
                        const struct checkpoint_object *newest)
{
    uint64_t before = checkpoint_bytes(newest), after = folded_bytes(c, newest);

    return c->folds == NULL && after <= c->space.room &&
           (fold_is_due(newest->run, newest->n_runs, (uint32_t)c->options.fold_runs) ||
            (newest->n_runs >= 2 && after < before / 2));
}

/* [lock] How many of the newest checkpoint's runs should be folded now; 0: none. */
static uint32_t
due_span(const struct checkpointer *c)
{
    const struct checkpoint_object *newest = &objectlog_manifest(c->log)->newest;
    struct fold_rules rules = {.runs = (uint32_t)c->options.fold_runs,
                               .available = free_runs(c, newest->run, newest->n_runs),
                               .shared = c->shared,
                               .unfolded_bytes = c->space.unfolded_bytes,
                               .base_age_ms = newest->time_ms - c->base_ms};

    if (c->space.room == UINT64_MAX)
        return fold_due_span(newest->run, newest->n_runs, &rules);
    return is_due_with_little_room(c, newest)
               ? fold_span(newest->run, newest->n_runs, c->shared)
               : 0;
}

/* Naming the result may take an empty entry. */
static bool
may_have_garbage(const struct checkpointer *c)
{
    return c->log != NULL && c->options.advance != NULL &&
           (objectlog_manifest(c->log)->newest.compacted > c->purged ||
            (c->receipt_runs > 0 &&
             objectlog_manifest(c->log)->newest.n_runs > c->receipt_runs));
}

/* With little room, the fold must fit, and free a quarter. */
static bool
is_purge_affordable(const struct checkpointer *c)
{
    const struct checkpoint_object *newest = &objectlog_manifest(c->log)->newest;
    uint64_t after = folded_bytes(c, newest);

    return c->space.room == UINT64_MAX ||
           (after <= c->space.room && after < checkpoint_bytes(newest) / 4 * 3);
}

uint64_t
folding_purge_at(const struct checkpointer *c)
{
    ASSERT(mutex_is_held(&c->lock));
    return c->folds == NULL && may_have_garbage(c) && is_purge_affordable(c) ? c->purge_ns
                                                                             : UINT64_MAX;
}

bool
folding_awaits_name(const struct checkpointer *c)
{
    ASSERT(mutex_is_held(&c->lock));
    for (const struct fold *f = c->folds; f != NULL; f = f->next)
        if (f->has_ended && f->status == T4_OK)
            return may_have_garbage(c);
    return false;
}

/* A run dates from the oldest listed checkpoint that may have named it. */
static uint64_t
first_named_ms(const struct manifest_object *m, const struct checkpoint_run *run)
{
    uint64_t ms = m->newest.time_ms;

    for (uint32_t i = 0; i < m->n_checkpoints && m->checkpoint[i].index >= run->index;
         i++)
        ms = m->checkpoint[i].time_ms;
    return ms;
}

/* A stored response (script/receipt.h) may quote a compacted value, and expires only later. */
static bool
has_receipt(const struct run_index *run)
{
    struct t4_slice prefix = slice_str("scall/id/"), key, value;
    struct sst_cursor cursor;
    struct error ignored;
    struct sst *s;
    bool has;

    if (run->system.len == 0 ||
        sst_open(buffer_slice(&run->system), &s, &ignored) != T4_OK)
        return false;
    sst_cursor_init(&cursor, s);
    has = sst_cursor_seek(&cursor, prefix, &key, &value, &ignored) == T4_OK &&
          slice_has_prefix(key, prefix);
    sst_cursor_free(&cursor);
    sst_close(s);
    return has;
}

t4_status
folding_find_garbage(struct checkpointer *c, bool is_hurried, uint32_t *span,
                     uint64_t *wait_ms, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(c->log);
    const struct checkpoint_run *run = m->newest.run;
    uint32_t own = fold_own_runs(run, m->newest.n_runs, c->shared);
    uint64_t now_ms = window_now_ms(c), due_ms;
    struct run_index lowest;
    t4_status status;

    *span = 0;
    *wait_ms = 0;
    if (own == 0) {
        c->receipt_runs = 0;
        return T4_OK;
    }
    status = run_fetch(c->log, &run[own - 1], &lowest, error);
    if (status != T4_OK)
        return status;
    c->receipt_runs = has_receipt(&lowest) ? m->newest.n_runs - own + 1 : 0;
    if (lowest.compacted < m->newest.compacted || (c->receipt_runs > 0 && own > 1))
        *span = own;
    run_index_free(&lowest);
    due_ms = (own == m->newest.n_runs ? c->base_ms : first_named_ms(m, &run[own - 1])) +
             fold_patience_ms(run, own, is_hurried ? 0 : window_step_ms(c));
    if (due_ms > now_ms)
        *wait_ms = due_ms - now_ms;
    return T4_OK;
}

/*
 * Before a sleep it does not wait for a small one, which would cost a wake.  With little room it
 * never waits, because writes may be refused until then.
 */
static t4_status
plan_purge(struct checkpointer *c, uint32_t *span, struct error *error)
{
    bool is_due, is_settling;
    uint64_t wait_ms;
    t4_status status;

    mutex_lock(&c->lock);
    is_due = folding_purge_at(c) <= checkpointer_now(c);
    is_settling = c->is_settling;
    mutex_unlock(&c->lock);
    if (!is_due)
        return T4_OK;
    if (object_parent_is_away(c->options.store)) {
        mutex_lock(&c->lock);
        c->purge_ns = checkpointer_now(c) + AWAY_LOOK_NS;
        mutex_unlock(&c->lock);
        return T4_OK;
    }
    status = folding_find_garbage(c, is_settling, span, &wait_ms, error);
    if (status == T4_OK && *span == 0) {
        c->purged = objectlog_manifest(c->log)->newest.compacted;
    } else if (status == T4_OK && wait_ms > 0 && c->space.room == UINT64_MAX) {
        *span = 0;
        mutex_lock(&c->lock);
        if (c->is_settling == is_settling)
            c->purge_ns = checkpointer_now(c) + wait_ms * MILLISECOND;
        mutex_unlock(&c->lock);
    }
    return status;
}

bool
folding_has_work(const struct checkpointer *c)
{
    /* Only a later checkpoint can name a fold, and only garbage is worth an idle one. */
    return find_failed(c) != NULL || (c->first_ns != 0 && due_span(c) > 0) ||
           folding_purge_at(c) <= checkpointer_now(c);
}

/* --- beginning and ending ----------------------------------------------------------- */

/* Tells the collector which objects to spare. */
static void
spare(struct checkpointer *c)
{
    c->collector.n_spared = 0;
    for (const struct fold *f = c->folds; f != NULL; f = f->next)
        c->collector.spared[c->collector.n_spared++] = f->index;
}

static void
drop(struct checkpointer *c, struct fold *f)
{
    mutex_lock(&c->lock);
    list_remove(&c->folds, f, next);
    f->is_cancelled = true;
    mutex_unlock(&c->lock);
    objectlog_stop(f->log);
    if (c->started)
        thread_join(&f->thread);
    objectlog_close(f->log);
    mem_free(f);
    spare(c);
}

t4_status
folding_begin(struct checkpointer *c, uint32_t span, struct error *error)
{
    const struct checkpoint_object *newest = &objectlog_manifest(c->log)->newest;
    enum objectlog_found found;
    struct objectlog *log;
    struct fold *f;
    t4_status status = objectlog_open(objectlog_options(c->log), &log, &found, error);

    if (status != T4_OK)
        return status;
    CHECK(c->collector.n_spared < FOLDS_MAX);
    f = mem_alloc(sizeof *f);
    *f = (struct fold){.owner = c,
                       .log = log,
                       .index = newest->index + 1,
                       .compacted = newest->compacted,
                       .span = span,
                       .before.n = newest->n_runs,
                       .next = c->folds};
    memcpy(f->before.run, newest->run, sizeof f->before.run);
    f->after = f->before;
    mutex_lock(&c->lock);
    c->folds = f;
    f->may_yield = c->started && !folding_holds_checkpoints(c);
    mutex_unlock(&c->lock);
    spare(c);
    if (c->started)
        thread_start_or_run(&f->thread, "t4-fold", fold_main, f);
    else
        fold_main(f);
    return T4_OK;
}

t4_status
folding_step(struct checkpointer *c, struct error *error)
{
    struct fold *failed;
    uint32_t span;
    t4_status status;

    mutex_lock(&c->lock);
    failed = find_failed(c);
    mutex_unlock(&c->lock);
    if (failed != NULL) {
        /* The next fold does without the parent, so checkpoints need not pause. */
        status = readable_runs(c, failed->before.run, failed->span) < failed->span
                     ? T4_OK
                     : failed->status;
        *error = failed->error;
        drop(c, failed);
    } else if ((status = fold_find_shared(c->log, &c->shared, error)) == T4_OK) {
        mutex_lock(&c->lock);
        span = due_span(c);
        /*
         * Without a pending checkpoint, naming this fold forces one.  In a small database
         * that makes the next fold due, so the two would alternate without a pause.
         */
        if (span > 0 && c->first_ns == 0 && c->space.room == UINT64_MAX)
            c->purge_ns = checkpointer_now(c) + c->options.least_interval_ns;
        mutex_unlock(&c->lock);
        if (span == 0)
            status = plan_purge(c, &span, error);
        if (status == T4_OK && span > 0)
            status = folding_begin(c, span, error);
    }
    if (status != T4_OK)
        error_wrap(error, "folding the runs of the newest checkpoint");
    return status;
}

/* The list may be shorter than the base is old, so this remembers its time. */
static void
note_base(struct checkpointer *c, const struct manifest_object *m)
{
    const struct checkpoint_run *base;

    if (m->newest.n_runs == 0)
        return;
    base = &m->newest.run[m->newest.n_runs - 1];
    if (run_is_same(base, &c->base))
        return;
    c->base_ms = first_named_ms(m, base);
    c->base = *base;
}

void
folding_follow_manifest(struct checkpointer *c)
{
    const struct manifest_object *m = objectlog_manifest(c->log);

    for (struct fold *f = c->folds, *next; f != NULL; f = next) {
        bool is_needed;

        next = f->next;
        mutex_lock(&c->lock);
        is_needed = find_inputs(f, m->newest.run, m->newest.n_runs) < m->newest.n_runs;
        mutex_unlock(&c->lock);
        if (!is_needed)
            drop(c, f);
    }
    note_base(c, m);
}

void
folding_interrupt(struct checkpointer *c)
{
    ASSERT(mutex_is_held(&c->lock));
    for (struct fold *f = c->folds; f != NULL; f = f->next) {
        f->is_cancelled = true;
        objectlog_stop(f->log);
    }
}

void
folding_cancel(struct checkpointer *c)
{
    while (c->folds != NULL)
        drop(c, c->folds);
}

uint64_t
folding_unnamed_bytes(struct checkpointer *c)
{
    uint64_t bytes = 0;

    mutex_lock(&c->lock);
    for (const struct fold *f = c->folds; f != NULL; f = f->next)
        bytes += f->has_ended ? f->after.run[0].bytes : runs_size(f->before.run, f->span);
    mutex_unlock(&c->lock);
    return bytes;
}
