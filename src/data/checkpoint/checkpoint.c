/*
 * checkpoint.c - the checkpointer's thread: what is due when, and what happens after
 * failures.
 *
 * The thread sleeps until an accepted segment makes something due: enough log for a
 * checkpoint, an entry that is old enough, or enough raw slots for an archive.  If
 * nothing is written, history expires (window.c), and then nothing is due, except one look
 * at the store per day.  A failure is
 * shown, counted, and tried again after a pause, because no request depends on this
 * thread.  lag.c slows writers down if the thread works, but cannot keep up.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/checkpoint/checkpoint.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/env/pages.h"
#include "base/hints.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/scale.h"
#include "base/units.h"
#include "data/checkpoint/aside.h"
#include "data/checkpoint/checkpoint_int.h"
#include "plugin/object/guest.h"

#define LEAST_NS (60 * SECOND)
#define LOW_DISK_NS SECOND         /* replaces LEAST_NS while the local disk is low */
#define COLLECT_EVERY 4u           /* least intervals between two rounds of removal */
#define FULL_STORE_NS (5 * SECOND) /* replaces those while the store is full */
#define ARCHIVES_PER_TURN 16u
#define DAY_NS (86400 * SECOND)
#define RETRY_NS (10 * SECOND)
#define RETRY_MAX_NS (300 * SECOND)

uint64_t
checkpointer_now(const struct checkpointer *c)
{
    return c->options.env->boot_ns(c->options.env->state);
}

/*
 * --- called by other threads
 * ------------------------------------------------------------------
 */

/* A long round of removal is progress too, so pacing must not lapse. */
static void
on_removing(void *arg, const char *, uint64_t)
{
    struct checkpointer *c = arg;

    mutex_lock(&c->lock);
    lag_note_progress(c, 0);
    mutex_unlock(&c->lock);
}

struct checkpointer *
checkpointer_new(const struct checkpointer_options *options)
{
    struct checkpointer *c = pages_zalloc(sizeof *c);

    c->options = *options;
    c->collector.removing = on_removing;
    c->collector.arg = c;
    c->repair.reports.raw_slots = options->has_gap;
    c->repair.due_ns = options->has_gap ? 0 : UINT64_MAX;
    c->space.room = c->space.history_bytes = UINT64_MAX;
    if (c->options.least_interval_ns == 0)
        c->options.least_interval_ns =
            options->set.interval_ns < LEAST_NS ? options->set.interval_ns : LEAST_NS;
    if (c->options.fold_runs == 0)
        c->options.fold_runs = FOLD_RUNS;
    if (c->options.build_bytes == 0)
        c->options.build_bytes = scaled(BUILD_BYTES);
    mutex_init(&c->lock);
    lazy_init(&c->thread);
    condition_init(&c->wake);
    condition_init(&c->shown);
    condition_init(&c->idle);
    return c;
}

void
checkpointer_mark(struct checkpointer *c, const struct checkpoint_mark *mark)
{
    uint64_t now = checkpointer_now(c);

    mutex_lock(&c->lock);
    c->mark = *mark;
    c->known[mark->place.next_slot % KNOWN_SLOTS] = mark->place;
    c->bytes += mark->bytes;
    c->raw_bytes += mark->bytes;
    c->marked_ns = now;
    if (c->first_ns == 0)
        c->first_ns = now;
    lag_update(c);
    mutex_unlock(&c->lock);
    lazy_wake(&c->thread);
}

struct checkpoint_mark
checkpointer_newest_mark(struct checkpointer *c)
{
    struct checkpoint_mark mark;

    mutex_lock(&c->lock);
    mark = c->mark;
    mutex_unlock(&c->lock);
    return mark;
}

void
checkpointer_wake(struct checkpointer *c)
{
    lazy_wake(&c->thread);
}

void
checkpointer_stop(struct checkpointer *c)
{
    mutex_lock(&c->lock);
    c->stop = true;
    if (c->log != NULL)
        objectlog_stop(c->log);
    folding_interrupt(c);
    lag_update(c);
    condition_broadcast(&c->wake);
    mutex_unlock(&c->lock);
}

void
checkpointer_hurry(struct checkpointer *c, uint64_t bytes, uint64_t timeout_ns)
{
    uint64_t now = checkpointer_now(c), until = now + timeout_ns, index = 0;

    mutex_lock(&c->lock);
    if (c->bytes >= bytes) {
        index = c->hurried = c->mark.index;
        lazy_wake(&c->thread);
    }
    for (; c->view.index < index && !c->view.failing && !c->stop && now < until;
         now = checkpointer_now(c))
        condition_wait_for(&c->shown, &c->lock, SECOND / 10);
    mutex_unlock(&c->lock);
}

void
checkpointer_settle(struct checkpointer *c, uint64_t timeout_ns)
{
    uint64_t now = checkpointer_now(c), until = now + timeout_ns;

    mutex_lock(&c->lock);
    c->is_settling = true;
    c->purge_ns = 0;
    lazy_wake(&c->thread);
    for (; c->is_settling && !c->has_ended && !c->stop && now < until;
         now = checkpointer_now(c))
        condition_wait_for(&c->idle, &c->lock, SECOND / 10);
    c->is_settling = false;
    mutex_unlock(&c->lock);
}

void
checkpointer_look(struct checkpointer *c, struct checkpoint_view *out)
{
    mutex_lock(&c->lock);
    *out = c->view;
    out->repairs = !out->repair_fails &&
                   (c->repair.why[0] != '\0' || c->repair.due_ns != UINT64_MAX);
    if (c->repair.why[0] != '\0' && !out->failing) {
        out->lacks_data = true;
        memcpy(out->why, c->repair.why, sizeof out->why);
    }
    if (c->mark.place.next_slot > c->view.archived)
        out->raw_slots = c->mark.place.next_slot - c->view.archived;
    lag_describe(c, out);
    mutex_unlock(&c->lock);
}

/* --- what is due -------------------------------------------------------------------- */

static struct checkpoint_space
look_at_space(const struct checkpointer *c)
{
    struct checkpoint_space space = {.room = UINT64_MAX, .history_bytes = UINT64_MAX};

    if (c->options.space != NULL)
        c->options.space(c->options.arg, &space);
    return space;
}

bool
checkpointer_fills_disk(const struct checkpointer *c)
{
    return c->space.room != UINT64_MAX && c->space.due_bytes == 1;
}

/* Work that could wait is due once the disk runs low or fills up, even if nothing is written. */
static void
update_space(struct checkpointer *c)
{
    bool was_low = c->space.room != UINT64_MAX, was_full = checkpointer_fills_disk(c);

    c->space = look_at_space(c);
    if (c->space.room == UINT64_MAX ||
        (was_low && (was_full || !checkpointer_fills_disk(c))))
        return;
    c->dirty = true;
    mutex_lock(&c->lock);
    c->purge_ns = 0;
    mutex_unlock(&c->lock);
}

static bool
is_store_full(const struct checkpointer *c)
{
    return c->options.store_is_full != NULL && c->options.store_is_full(c->options.arg);
}

static uint64_t
least_interval(const struct checkpointer *c)
{
    return smaller(c->options.least_interval_ns,
                   c->space.due_bytes > 0 ? LOW_DISK_NS : UINT64_MAX);
}

/* [lock] True if the size of the log calls for a checkpoint, whatever its age. */
static bool
has_enough_log(const struct checkpointer *c)
{
    return c->bytes >= c->options.set.interval_bytes ||
           (c->space.due_bytes > 0 && c->bytes >= c->space.due_bytes);
}

uint64_t
checkpoint_bytes(const struct checkpoint_object *o)
{
    return runs_size(o->run, o->n_runs);
}

static void
earlier(uint64_t *next, uint64_t at)
{
    if (at < *next)
        *next = at;
}

/* [lock] When a checkpoint is needed even without a write, so that old values can go. */
static uint64_t
owed_at(const struct checkpointer *c)
{
    if (folding_awaits_name(c))
        return 0;
    return c->renew_ns != 0 && c->options.advance != NULL ? c->renew_ns : UINT64_MAX;
}

/*
 * [lock] Returns when the next checkpoint is due; UINT64_MAX: there is nothing to put
 * into one, no room for it, or a fold goes first.
 */
static uint64_t
checkpoint_at(const struct checkpointer *c, uint64_t now)
{
    uint64_t at,
        least = c->published_ns + least_interval(c) / (has_enough_log(c) ? 2 : 1);

    ASSERT(mutex_is_held(&c->lock));
    if (smaller(c->bytes, c->space.live_bytes) >= c->space.room ||
        folding_holds_checkpoints(c))
        return UINT64_MAX;
    if (c->first_ns == 0 || (c->is_settling && owed_at(c) <= now))
        return owed_at(c);
    if (c->hurried > c->view.index || lag_is_urgent(c))
        return now;
    at = has_enough_log(c) ? now : c->first_ns + c->options.set.interval_ns;
    return c->published_ns != 0 && at < least ? least : at;
}

/* [lock] Returns when the next round of removal is due. */
static uint64_t
collect_at(const struct checkpointer *c)
{
    uint64_t day = c->listed_ns + DAY_NS;
    uint64_t at = c->collected_ns + (c->space.room != UINT64_MAX
                                         ? least_interval(c) / 4
                                         : COLLECT_EVERY * c->options.least_interval_ns);

    ASSERT(mutex_is_held(&c->lock));
    if (c->store_is_full)
        at = smaller(at, c->collected_ns + FULL_STORE_NS);
    if (!c->dirty && at < c->retire_ns)
        at = c->retire_ns;
    return (c->dirty || c->retire_ns != 0) && at < day ? at : day;
}

/* [lock] Returns the work that is due now, or how long to sleep. */
static unsigned
due(const struct checkpointer *c, uint64_t now, bool is_held, uint64_t *sleep_ns)
{
    uint64_t next = UINT64_MAX, at;
    unsigned work = 0;

    ASSERT(mutex_is_held(&c->lock));
    if (c->stop)
        return WORK_STOP;
    if (c->paused || is_held) {
        *sleep_ns = DAY_NS;
        return 0;
    }
    if (c->retry_ns > now) {
        *sleep_ns = c->retry_ns - now;
        return 0;
    }
    if (c->log == NULL)
        return WORK_OPEN;
    earlier(&next, c->repair.due_ns);
    if (c->repair.due_ns <= now)
        work |= WORK_REPAIR;
    earlier(&next, c->forget.due_ns);
    if (c->forget.due_ns <= now)
        work |= WORK_FORGET;
    if (archive_is_due_locked(c) && !(c->repair.blocked & WORK_ARCHIVE))
        work |= WORK_ARCHIVE;
    at = checkpoint_at(c, now);
    earlier(&next, at);
    if (at <= now)
        work |= WORK_CHECKPOINT;
    earlier(&next, folding_purge_at(c));
    if (folding_has_work(c))
        work |= WORK_FOLD;
    at = c->repair.blocked & WORK_COLLECT ? UINT64_MAX : collect_at(c);
    earlier(&next, at);
    if (at <= now)
        work |= WORK_COLLECT;
    *sleep_ns = next - now;
    return work;
}

/* [lock] Nothing signals the end of a hold, or that a low disk has room again. */
static bool
must_poll(const struct checkpointer *c, bool is_held)
{
    return is_held || c->space.due_bytes > 0 || c->space.room != UINT64_MAX ||
           c->lag.is_blocked;
}

/* As due(), and tells those who wait for the thread. */
static unsigned
find_work(struct checkpointer *c, uint64_t *sleep_ns)
{
    bool is_held = c->options.held != NULL && c->options.held(c->options.arg);
    unsigned work;

    update_space(c);
    c->store_is_full = is_store_full(c);
    mutex_lock(&c->lock);
    work = c->has_ended ? WORK_STOP : due(c, checkpointer_now(c), is_held, sleep_ns);
    c->lag.is_blocked = lag_is_urgent(c) && !(work & WORK_CHECKPOINT);
    if (!c->busy)
        lag_begin_window(c);
    c->busy = work != 0;
    lag_update(c);
    condition_broadcast(&c->idle);
    if (work == 0 && c->log != NULL)
        c->last_work = 0;
    if (work == 0 && !folding_is_under_way(c) && c->forget.due_ns == UINT64_MAX)
        c->is_settling = false;
    c->view.purges = c->folds != NULL && c->log != NULL && !c->paused && !is_held &&
                     c->space.room == UINT64_MAX && !c->view.failing &&
                     objectlog_manifest(c->log)->newest.compacted > c->purged;
    if (must_poll(c, is_held))
        *sleep_ns = smaller(*sleep_ns, LOW_DISK_NS);
    mutex_unlock(&c->lock);
    return work;
}

static bool
is_awaited(struct checkpointer *c)
{
    bool someone_waits;

    mutex_lock(&c->lock);
    someone_waits = c->hurried > c->view.index;
    mutex_unlock(&c->lock);
    return someone_waits;
}

/*
 * Picks one kind of the work that is due.  The kinds take turns, so one that keeps failing,
 * or is always due, cannot stop the others.  For example, removal may be what makes room for
 * the checkpoint that failed.  Archives get several turns in a row, unless someone waits for a
 * checkpoint.
 */
static unsigned
take_turn(struct checkpointer *c, unsigned work)
{
    /* An archive takes ARCHIVE_FULL or more, so this many catch up with a checkpoint. */
    uint64_t archives = ARCHIVES_PER_TURN + c->published_bytes / ARCHIVE_FULL;

    if (work == WORK_OPEN)
        return work;
    if ((work & ~c->failing & (WORK_CHECKPOINT | WORK_FOLD)) && is_awaited(c))
        archives = 0;
    /* Other work may fail for the same damage. */
    if ((work & ~c->failing & WORK_REPAIR) && c->last_work == 0)
        return c->last_work = WORK_REPAIR;
    /* An archive is a small step, and they must keep up with the writers. */
    if ((work & ~c->failing & WORK_ARCHIVE) && c->archives_in_a_row++ < archives)
        return WORK_ARCHIVE;
    c->archives_in_a_row = 0;
    do
        c->last_work = c->last_work == 0 || c->last_work == WORK_FORGET
                           ? WORK_ARCHIVE
                           : c->last_work * 2;
    while (!(work & c->last_work));
    return c->last_work;
}

/* --- opening ------------------------------------------------------------------------ */

static void
show(struct checkpointer *c)
{
    const struct manifest_object *m = objectlog_manifest(c->log);
    const struct checkpoint_object *newest = &m->newest;
    struct metrics *metrics = c->options.metrics;
    uint64_t bytes = checkpoint_bytes(newest);

    mutex_lock(&c->lock);
    condition_broadcast(&c->shown);
    c->view.index = newest->index;
    c->view.revision = newest->revision;
    c->view.time_ms = newest->time_ms;
    c->view.runs = newest->n_runs;
    c->view.bytes = bytes;
    c->view.kept = m->n_checkpoints;
    c->view.archived = m->floor.next_slot;
    mutex_unlock(&c->lock);
    if (metrics == NULL)
        return;
    metric_set(metrics, METRIC_CHECKPOINT_INDEX, (int64_t)newest->index);
    metric_set(metrics, METRIC_CHECKPOINT_REVISION, newest->revision);
    metric_set(metrics, METRIC_CHECKPOINT_RUNS, newest->n_runs);
    metric_set(metrics, METRIC_CHECKPOINT_BYTES, (int64_t)bytes);
    metric_set(metrics, METRIC_CHECKPOINTS_KEPT, m->n_checkpoints);
}

void
checkpointer_tell_covered(struct checkpointer *c)
{
    const struct manifest_object *m = objectlog_manifest(c->log);

    show(c);
    if (m->newest.index > 0 && c->options.covered != NULL)
        c->options.covered(c->options.arg, m->newest.index);
}

/*
 * Finds out what was logged since the newest checkpoint, before this process started to
 * count.
 */
static t4_status
look_back(struct checkpointer *c, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(c->log);
    const struct checkpoint_object *newest = &m->newest;
    struct env *env = c->options.env;
    uint64_t now = checkpointer_now(c), wall_ms, age_ns = 0, bytes, raw_bytes;
    struct checkpoint_mark mark;
    t4_status status = T4_OK;

    c->survey = m->n_checkpoints > 0 ? (struct survey){newest->index,
                                                       newest->revision,
                                                       newest->compacted,
                                                       newest->time_ms,
                                                       0,
                                                       0,
                                                       false}
                                     : (struct survey){.revision = 1, .compacted = -1};
    mutex_lock(&c->lock);
    mark = c->mark;
    bytes = c->bytes;
    raw_bytes = c->raw_bytes;
    c->floor_slot = m->floor.next_slot;
    mutex_unlock(&c->lock);
    if (mark.index > newest->index)
        status = publish_survey(c, mark.index, error);
    if (status != T4_OK)
        return status;
    wall_ms = env_wall_ms(env);
    if (c->survey.bytes > 0 && wall_ms > c->survey.first_time_ms)
        age_ns = (wall_ms - c->survey.first_time_ms) * 1000000;
    if (age_ns > c->options.set.interval_ns || age_ns >= now)
        age_ns = c->options.set.interval_ns < now ? c->options.set.interval_ns : now - 1;
    mutex_lock(&c->lock); /* marks that arrived meanwhile are added on top */
    c->bytes += c->survey.bytes - bytes;
    c->raw_bytes += c->survey.bytes - raw_bytes;
    if (c->survey.bytes > 0)
        c->first_ns = now - age_ns;
    mutex_unlock(&c->lock);
    if (m->n_checkpoints == 0 && m->floor.next_slot == 0) {
        c->listed_ns = now; /* nothing can be garbage yet */
        c->collector.slots_are_known = true;
    } else {
        c->dirty = true;
    }
    return T4_OK;
}

static t4_status
open_log(struct checkpointer *c, struct error *error)
{
    struct objectlog_options options = {.env = c->options.env,
                                        .store = c->options.store,
                                        .incarnation = c->options.incarnation,
                                        .address = c->options.address,
                                        .timeout_ns = c->options.timeout_ns,
                                        .newest = c->options.newest,
                                        .first_pause_ns = c->options.first_pause_ns};
    enum objectlog_found found;
    struct objectlog *log;
    t4_status status = objectlog_open(&options, &log, &found, error);

    if (status != T4_OK)
        return status;
    mutex_lock(&c->lock);
    c->log = log;
    if (c->stop)
        objectlog_stop(log);
    mutex_unlock(&c->lock);
    c->collector.log = log;
    c->collector.term = c->options.term;
    /* A store may miss an existing object for a while.  That says nothing about who leads. */
    if (found != OBJECTLOG_COMPLETE)
        return error_set(error, T4_E_UNAVAILABLE,
                         "the store %s reports that the object %s is missing",
                         object_url(c->options.store), CLUSTER_KEY);
    if (objectlog_manifest(log)->term != c->options.term)
        return error_set(error, T4_E_PRECONDITION,
                         "the manifest of %s has term %" PRIu64 ", not ours (%" PRIu64
                         "): another server leads",
                         object_url(c->options.store), objectlog_manifest(log)->term,
                         c->options.term);
    status = look_back(c, error);
    if (status != T4_OK)
        return status;
    /* If this fails, the next manifest has them. */
    (void)publish_eras(c, &(struct error){0});
    folding_follow_manifest(c);
    forgetting_open(c);
    checkpointer_tell_covered(c);
    return T4_OK;
}

static void
close_log(struct checkpointer *c)
{
    struct objectlog *log = c->log;

    mutex_lock(&c->lock);
    c->log = NULL;
    mutex_unlock(&c->lock);
    objectlog_close(log);
    c->collector.log = NULL;
}

/* --- working ------------------------------------------------------------------------ */

t4_status
checkpointer_between(void *arg, struct error *error)
{
    struct checkpointer *c = arg;
    bool stop;

    mutex_lock(&c->lock);
    stop = c->stop || c->paused;
    mutex_unlock(&c->lock);
    return stop ? error_set(error, T4_E_CANCELLED, "stopped") : T4_OK;
}

struct run_target
checkpointer_target(const struct checkpointer *c, struct objectlog *log, uint64_t index)
{
    return (struct run_target){.log = log,
                               .term = c->options.term,
                               .index = index,
                               .metrics = c->options.metrics,
                               .copy = c->options.copy,
                               .uploads_early = true};
}

static t4_status
checkpoint(struct checkpointer *c, bool is_forced, const struct checkpoint_object *base,
           struct error *error)
{
    struct checkpoint_mark mark;
    uint64_t bytes;
    bool by_time, is_owed;
    t4_status status;

    if (objectlog_lock(c->log)->data_format < DATA_FORMAT_NEWEST) /* it may have risen */
        objectlog_look_at_lock(c->log, &(struct error){0});
    mutex_lock(&c->lock);
    is_owed = !is_forced && owed_at(c) <= checkpointer_now(c);
    mark = c->mark;
    mutex_unlock(&c->lock);
    if (is_owed && mark.index <= objectlog_manifest(c->log)->newest.index &&
        (status = repair_await_entry(c, objectlog_manifest(c->log)->newest.index + 1,
                                     error)) != T4_OK)
        return status;
    mutex_lock(&c->lock);
    mark = c->mark;
    bytes = c->bytes;
    by_time = !is_forced && !is_owed && !has_enough_log(c) && c->hurried <= c->view.index;
    mutex_unlock(&c->lock);
    status = by_time ? publish_survey(c, mark.index, error) : T4_OK;
    if (status != T4_OK)
        return status;
    if (by_time && !c->survey.worthy) {
        mutex_lock(&c->lock); /* look again an interval after the next segment */
        c->first_ns = c->mark.index > mark.index ? checkpointer_now(c) : 0;
        mutex_unlock(&c->lock);
        return T4_OK;
    }
    status = publish(c, &mark, base, error);
    if (status != T4_OK)
        return status;
    c->published_ns = checkpointer_now(c);
    c->published_bytes = bytes;
    mutex_lock(&c->lock);
    c->bytes -= bytes;
    c->lag.built = 0;
    c->first_ns = c->mark.index > mark.index ? c->published_ns : 0;
    mutex_unlock(&c->lock);
    checkpointer_tell_covered(c);
    return T4_OK;
}

t4_status
checkpointer_publish_now(struct checkpointer *c, const struct checkpoint_object *base,
                         struct error *error)
{
    return checkpoint(c, true, base, error);
}

/* A busy database has a round after each checkpoint.  Waiting a step lets that come first. */
static void
plan_next_round(struct checkpointer *c, const struct window *w)
{
    uint64_t wait_ms = window_wait_ms(c, w), now = checkpointer_now(c);

    c->renew_ns = 0;
    c->dirty |= c->collector.aside != NULL; /* the lost object may return at any time */
    if (wait_ms >= DAY_NS / MILLISECOND)
        return;
    if (window_needs_checkpoint(c))
        c->renew_ns = now + wait_ms * MILLISECOND;
    else
        c->retire_ns = now + (wait_ms + window_step_ms(c)) * MILLISECOND;
}

static t4_status
collect_round(struct checkpointer *c, struct error *error)
{
    uint64_t now = checkpointer_now(c);
    bool all = c->listed_ns == 0 || now - c->listed_ns >= DAY_NS;
    struct gc_result before = c->collector.result;
    struct window w = {0};
    t4_status status;

    c->dirty = false;
    c->retire_ns = 0;
    status = collect(&c->collector, all, error);
    if (status == T4_OK && c->collector.result.paused == GC_RUNS)
        status = publish_retirement(c, &w, error);
    else if (status == T4_E_CORRUPT)
        publish_retirement_of_damaged(c);
    if (status == T4_OK && c->collector.result.paused == GC_RUNS && !c->store_is_full)
        status = repair_take_back(c, false, error);
    if (status == T4_OK && c->collector.result.paused == GC_RUNS)
        plan_next_round(c, &w);
    window_explain(c, &w, status);
    if (c->collector.result.paused == GC_REGISTRY_LOST &&
        before.paused != GC_REGISTRY_LOST)
        LOG_WARN("nothing is deleted in the object store: " REGISTRY_KEY
                 " is missing or out of date",
                 "hint", RECOVER_HINT, NULL);
    c->dirty |= c->collector.result.paused == GC_HELD;
    if (status == T4_OK && c->collector.registry_is_trusted &&
        c->options.tend_branches != NULL)
        c->options.tend_branches(c->options.arg, all);
    if (status != T4_OK) {
        c->dirty = true;
        return error_wrap(error, "removing unneeded objects"), status;
    }
    c->collected_ns = now;
    if (all && c->listed_ns != 0)
        c->purged = 0; /* a branch that shared runs may have gone */
    if (all)
        c->listed_ns = now;
    if (c->options.metrics != NULL)
        metric_add(c->options.metrics, METRIC_CHECKPOINT_REMOVED,
                   (int64_t)(c->collector.result.objects - before.objects));
    show(c);
    return T4_OK;
}

/* A round deletes what the one before has retired.  A full store gets no pause between them. */
static t4_status
collect_rounds(struct checkpointer *c, struct error *error)
{
    uint64_t counter;
    t4_status status;

    do {
        counter = objectlog_manifest(c->log)->counter;
        status = collect_round(c, error);
    } while (status == T4_OK && objectlog_manifest(c->log)->counter != counter &&
             is_store_full(c) && checkpointer_between(c, NULL) == T4_OK);
    return status;
}

t4_status
checkpointer_make_room(const struct checkpointer_options *options, struct error *error)
{
    struct checkpointer *c = checkpointer_new(options);
    t4_status status = open_log(c, error);

    if (status == T4_OK)
        status = collect_rounds(c, error);
    checkpointer_free(c);
    return status;
}

t4_status
checkpointer_repair(const struct checkpointer_options *options, struct error *error)
{
    struct checkpointer *c = checkpointer_new(options);
    t4_status status = open_log(c, error);

    if (status == T4_OK) {
        const struct manifest_object *m = objectlog_manifest(c->log);

        c->mark.place = m->newest.place;
        status = repair_step(c, true, error);
        if (status == T4_E_CORRUPT && c->repair.gap.next_slot == 0 &&
            publish_without_damaged(c, error) == T4_OK)
            status = repair_step(c, true, error);
    }
    checkpointer_free(c);
    return status;
}

t4_status
checkpointer_take_back(const struct checkpointer_options *options, struct error *error)
{
    struct checkpointer *c = checkpointer_new(options);
    t4_status status = open_log(c, error);

    if (status == T4_OK)
        status = aside_read(&c->collector, objectlog_manifest(c->log), error);
    if (status == T4_OK)
        status = repair_take_back(c, true, error);
    checkpointer_free(c);
    return status;
}

t4_status
checkpointer_do(struct checkpointer *c, unsigned work, struct error *error)
{
    if (work & WORK_OPEN)
        return open_log(c, error);
    if (work & WORK_REPAIR)
        return repair_step(c, false, error);
    if (work & WORK_ARCHIVE)
        return archive_step(c, error);
    if (work & WORK_CHECKPOINT)
        return checkpoint(c, false, NULL, error);
    if (work & WORK_FOLD)
        return folding_step(c, error);
    if (work & WORK_FORGET)
        return forgetting_step(c, error);
    return collect_rounds(c, error);
}

/* --- outcomes ----------------------------------------------------------------------- */

static void
note_failure(struct checkpointer *c, unsigned kind, t4_status status,
             const struct error *error)
{
    uint64_t pause = smaller(RETRY_NS, least_interval(c));

    for (unsigned i = 0; i < c->failures && pause < RETRY_MAX_NS; i++)
        pause *= 2;
    c->failures++;
    if (status == T4_E_CORRUPT && kind != WORK_REPAIR) {
        repair_suspect(c, kind);
        if (c->options.suspects != NULL)
            c->options.suspects(c->options.arg);
    }
    c->retry_ns = checkpointer_now(c) + (pause < RETRY_MAX_NS ? pause : RETRY_MAX_NS);
    mutex_lock(&c->lock);
    c->view.failing = true;
    c->view.lacks_data = status == T4_E_CORRUPT || kind == WORK_REPAIR;
    c->view.repair_fails |= kind == WORK_REPAIR;
    c->lag.built = 0;
    lag_update(c);
    snprintf(c->view.why, sizeof c->view.why, "%s", error->message);
    mutex_unlock(&c->lock);
    if (c->options.metrics != NULL)
        metric_add(c->options.metrics, METRIC_CHECKPOINT_FAILURES, 1);
    LOG_WARN("checkpointing fails; trying again", "reason", error->message, "hint",
             error->hint, NULL);
    /* What the thread knew may be wrong now, so start again from what the store says. */
    close_log(c);
}

static void
note_success(struct checkpointer *c)
{
    if (c->failures == 0 || c->failing != 0)
        return;
    c->failures = 0;
    mutex_lock(&c->lock);
    c->view.failing = c->view.lacks_data = c->view.repair_fails = false;
    c->view.why[0] = '\0';
    mutex_unlock(&c->lock);
}

/* Work that is no longer due is no longer failing.  A fold that has only begun may be. */
static void
note_done(struct checkpointer *c, unsigned still_due)
{
    mutex_lock(&c->lock);
    lag_note_progress(c, 0);
    if (folding_is_under_way(c) || folding_has_work(c))
        still_due |= WORK_FOLD;
    mutex_unlock(&c->lock);
    c->failing &= still_due;
}

static uint64_t
end(struct checkpointer *c)
{
    mutex_lock(&c->lock);
    folding_interrupt(c);
    c->busy = false;
    c->has_ended = c->lag.is_blocked = true;
    lag_update(c);
    condition_broadcast(&c->idle);
    mutex_unlock(&c->lock);
    return UNTIL_WOKEN;
}

static t4_status
do_in_background(struct checkpointer *c, unsigned kind, struct error *error)
{
    const struct checkpointer_options *o = &c->options;
    bool has_permit = o->take_permit != NULL && o->take_permit(o->arg);
    t4_status status;

    object_work_in_background(true);
    status = checkpointer_do(c, kind, error);
    object_work_in_background(false);
    if (has_permit)
        o->return_permit(o->arg);
    return status;
}

static uint64_t
turn(void *arg)
{
    struct checkpointer *c = arg;
    struct error error = {0};
    uint64_t sleep_ns = 0;
    unsigned work = find_work(c, &sleep_ns), kind;
    t4_status status;

    if (work == 0)
        return sleep_ns;
    if (work & WORK_STOP)
        return end(c);
    kind = take_turn(c, work);
    status = kind == WORK_OPEN ? checkpointer_do(c, kind, &error)
                               : do_in_background(c, kind, &error);
    if (kind != WORK_OPEN && status == T4_OK)
        note_done(c, work & ~kind & ~c->repair.blocked);
    else if (kind != WORK_OPEN)
        c->failing |= kind;
    if (status == T4_E_PRECONDITION) {
        if (c->options.deposed != NULL)
            c->options.deposed(c->options.arg, &error);
        return end(c);
    }
    if (status == T4_OK && !(work & WORK_OPEN))
        note_success(c);
    else if (status != T4_OK && checkpointer_between(c, NULL) == T4_OK)
        note_failure(c, kind, status, &error);
    return 0;
}

/* --- life --------------------------------------------------------------------------- */

void
checkpointer_start(struct checkpointer *c, const struct checkpoint_mark *mark)
{
    c->mark = *mark;
    c->mark.bytes = 0;
    c->first_slot = mark->place.next_slot;
    c->known[mark->place.next_slot % KNOWN_SLOTS] = mark->place;
    c->started = true;
    lazy_start(&c->thread, "t4-checkpoint", turn, c);
    lazy_wake(&c->thread);
}

void
checkpointer_pause(struct checkpointer *c)
{
    mutex_lock(&c->lock);
    c->paused = true;
    while (c->busy)
        condition_wait(&c->idle, &c->lock);
    mutex_unlock(&c->lock);
    folding_cancel(c);
    close_log(c); /* the thread will start again from what the store says */
    c->failing = 0;
}

void
checkpointer_restored(struct checkpointer *c, const struct checkpoint_object *restored)
{
    mutex_lock(&c->lock);
    c->mark =
        (struct checkpoint_mark){.index = restored->index, .place = restored->place};
    c->first_ns = 0;
    mutex_unlock(&c->lock);
}

void
checkpointer_resume(struct checkpointer *c)
{
    mutex_lock(&c->lock);
    c->paused = false;
    mutex_unlock(&c->lock);
    lazy_wake(&c->thread);
}

void
checkpointer_free(struct checkpointer *c)
{
    if (c == NULL)
        return;
    checkpointer_stop(c);
    lazy_stop(&c->thread);
    folding_cancel(c);
    lazy_destroy(&c->thread);
    objectlog_close(c->log);
    collector_free(&c->collector);
    repair_state_free(&c->repair);
    file_set_free(&c->forget.read);
    condition_destroy(&c->wake);
    condition_destroy(&c->shown);
    condition_destroy(&c->idle);
    mutex_destroy(&c->lock);
    mem_free(c);
}
