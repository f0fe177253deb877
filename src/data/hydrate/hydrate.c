/*
 * hydrate.c - the handle: begin and resume, threads, questions and waits, progress.
 *
 * A task is for a key, a range within a unit, or a whole unit.  It is queued, then one of
 * the threads fetches and merges its records, then the engine thread gets them as a
 * piece.  When they are installed, the requests that wait for the task are answered.
 * Keys and small ranges go first, then units that a request waits for, then the
 * background, where half of the threads take one unit after the other.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/hydrate/hydrate.h"

#include <stdio.h>

#include "base/env/pages.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/units.h"
#include "data/hydrate/hydrate_int.h"
#include "data/mvcc/count.h"
#include "format/entry.h"

#define TASKS_MAX 4096u        /* for keys and parts of units */
#define INTERVALS_MAX 4096u    /* per unit; after that, the whole unit is fetched */
#define MERGE_BYTES (6u << 20) /* about what one unit takes: its files and its records */
#define RETRY_NS (SECOND / 2)
#define AGAIN_NS (60 * SECOND)
#define HEAD_START_NS (SECOND / 10)
#define HEAD_START_MAX_NS (SECOND / 2)
#define TELL_NS (5 * SECOND)

/* --- waits -------------------------------------------------------------------------- */

/*
 * Settles one of the things that w waits for.  True: it was the last, so call done().
 * [lock]
 */
static bool
settle(struct hydration_wait *w, t4_status status)
{
    if (status != T4_OK)
        w->status = status;
    return --w->pending == 0;
}

/* Settles all waits on a list, and frees the list. */
static void
answer(struct hydration *h, struct wait_link *links, t4_status status)
{
    struct wait_link *over = NULL;

    mutex_lock(&h->lock);
    while (links != NULL) {
        struct wait_link *next = links->next;

        if (settle(links->wait, status)) {
            links->next = over;
            over = links;
        } else {
            mem_free(links);
        }
        links = next;
    }
    mutex_unlock(&h->lock);
    while (over != NULL) {
        struct wait_link *next = over->next;
        struct hydration_wait *w = over->wait;

        mem_free(over);
        w->done(w, w->status);
        over = next;
    }
}

/* Adds a wait to a list.  [lock] */
static void
hang_on(struct wait_link **list, struct hydration_wait *w)
{
    struct wait_link *link = mem_alloc(sizeof *link);

    link->wait = w;
    link->next = *list;
    *list = link;
    w->pending++;
}

/* Moves the links of waits whose time is over from a list to *out.  [lock] */
static void
take_late(struct wait_link **list, uint64_t now, struct wait_link **out)
{
    while (*list != NULL) {
        struct wait_link *link = *list;

        if (link->wait->until_ns == 0 || link->wait->until_ns > now) {
            list = &link->next;
            continue;
        }
        *list = link->next;
        link->next = *out;
        *out = link;
    }
}

void
hydration_tick(struct hydration *h)
{
    struct wait_link *late = NULL;
    uint64_t now = env_now_ns(h->options.env);

    mutex_lock(&h->lock);
    take_late(&h->loading_waits, now, &late);
    for (struct task *t = h->all; t != NULL; t = t->all_next)
        take_late(&t->waits, now, &late);
    mutex_unlock(&h->lock);
    answer(h, late, T4_E_TIMEOUT);
}

/* --- tasks -------------------------------------------------------------------------- */

static enum mvcc_mark mark_of_piece(struct mvcc_piece *p, struct buffer *value);
static void piece_done(struct mvcc_piece *p);

/* Creates a task for part of a unit.  [lock] */
static struct task *
new_task(struct hydration *h, uint32_t unit, struct t4_slice lo, struct t4_slice hi)
{
    struct task *t = mem_zalloc(sizeof *t);

    ASSERT(mutex_is_held(&h->lock));
    t->h = h;
    t->unit = unit;
    t->piece.mark = mark_of_piece;
    t->piece.done = piece_done;
    t->point = hi.len == 0;
    t->piece.hurried = true;
    buffer_append_slice(&t->lo, lo);
    buffer_append_slice(&t->hi, hi);
    t->all_next = h->all;
    t->all_link = &h->all;
    if (h->all != NULL)
        h->all->all_link = &t->all_next;
    h->all = t;
    h->n_small++;
    return t;
}

static struct task *
new_unit_task(struct hydration *h, uint32_t unit)
{
    struct unit *u = &h->unit[unit];
    struct task *t = new_task(h, unit, buffer_slice(&u->lo), map_unit_end(h, unit));

    t->whole = true;
    t->piece.hurried = false;
    h->n_small--;
    u->task = t;
    return t;
}

/* Removes a task, which must not be queued, and returns the waits for it.  [lock] */
static struct wait_link *
end_task(struct hydration *h, struct task *t)
{
    struct wait_link *links = t->waits;

    ASSERT(mutex_is_held(&h->lock));
    *t->all_link = t->all_next;
    if (t->all_next != NULL)
        t->all_next->all_link = t->all_link;
    if (t->whole)
        h->unit[t->unit].task = NULL;
    else
        h->n_small--;
    if (t->background)
        h->n_background--;
    buffer_free(&t->piece.records);
    buffer_free(&t->lo);
    buffer_free(&t->hi);
    mem_free(t);
    return links;
}

/* Puts a task into its queue.  [lock] */
static void
queue(struct hydration *h, struct task *t)
{
    struct task_queue *q = t->whole ? &h->units : &h->small;

    ASSERT(mutex_is_held(&h->lock));
    t->next = NULL;
    *q->end = t;
    q->end = &t->next;
    condition_signal(&h->work);
}

/* Takes the first task of a queue; NULL: it is empty.  [lock] */
static struct task *
unqueue(struct task_queue *q)
{
    struct task *t = q->first;

    if (t == NULL)
        return NULL;
    q->first = t->next;
    if (q->first == NULL)
        q->end = &q->first;
    return t;
}

/* --- asking ------------------------------------------------------------------------- */

static struct task *
find_task(struct hydration *h, uint32_t unit, struct t4_slice lo, struct t4_slice hi)
{
    for (struct task *t = h->all; t != NULL; t = t->all_next)
        if (t->unit == unit && !t->whole && !t->ranks &&
            slice_equal(buffer_slice(&t->lo), lo) &&
            slice_equal(buffer_slice(&t->hi), hi))
            return t;
    return NULL;
}

/* Asks for part of one unit; hi.len 0: for one key.  [lock] */
static void
ask_part(struct hydration *h, struct hydration_wait *w, uint32_t unit, struct t4_slice lo,
         struct t4_slice hi)
{
    struct unit *u = &h->unit[unit];
    struct task *t = u->task;

    ASSERT(mutex_is_held(&h->lock));
    if (u->done || map_covers(u, lo, hi) || !fetch_may_hold(h, lo, hi))
        return;
    /* The whole unit may be queued behind all others of a listing. */
    if (t != NULL && !t->begun)
        t = NULL;
    if (t == NULL)
        t = find_task(h, unit, lo, hi);
    if (t == NULL && h->n_small >= TASKS_MAX) {
        w->status = T4_E_BUSY;
        return;
    }
    if (t == NULL) {
        t = u->n >= INTERVALS_MAX && u->task == NULL ? new_unit_task(h, unit)
                                                     : new_task(h, unit, lo, hi);
        queue(h, t);
    }
    hang_on(&t->waits, w);
}

/*
 * Asks for a range over several units; the first and the last are fetched whole, too.
 * [lock]
 */
static void
ask_units(struct hydration *h, struct hydration_wait *w, struct t4_slice lo,
          struct t4_slice hi)
{
    uint32_t unit = map_unit_of(h, lo);

    ASSERT(mutex_is_held(&h->lock));
    for (; unit < h->n_units; unit++) {
        struct unit *u = &h->unit[unit];
        struct t4_slice begin = buffer_slice(&u->lo), end = map_unit_end(h, unit);

        if (slice_compare(begin, hi) >= 0)
            break;
        if (slice_compare(lo, begin) >= 0 && slice_compare(hi, end) <= 0) {
            ask_part(h, w, unit, lo, hi);
            break;
        }
        if (u->done || !fetch_may_hold(h, slice_compare(lo, begin) > 0 ? lo : begin,
                                       slice_compare(hi, end) < 0 ? hi : end))
            continue;
        if (u->task == NULL)
            queue(h, new_unit_task(h, unit));
        hang_on(&u->task->waits, w);
    }
}

void
hydration_ask(struct hydration *h, struct hydration_wait *w, struct t4_slice lo,
              struct t4_slice hi)
{
    if (hydration_is_complete(h) || lo.data[0] == SPACE_SYSTEM)
        return;
    mutex_lock(&h->lock);
    if (h->stopping)
        w->status = T4_E_CANCELLED;
    else if (!h->loaded)
        hang_on(&h->loading_waits, w);
    else if (hi.len == 0)
        ask_part(h, w, map_unit_of(h, lo), lo, hi);
    else if (slice_compare(lo, hi) < 0)
        ask_units(h, w, lo, hi);
    mutex_unlock(&h->lock);
}

bool
hydration_has_range(struct hydration *h, struct hydration_wait *w, struct t4_slice lo,
                    struct t4_slice hi)
{
    uint32_t pending;
    bool has;

    mutex_lock(&h->lock);
    pending = w->pending;
    if (h->stopping)
        w->status = T4_E_CANCELLED;
    else
        ask_units(h, w, lo, hi);
    has = w->pending == pending && w->status == T4_OK;
    mutex_unlock(&h->lock);
    return has;
}

/* [lock] */
static void
ask_rank(struct hydration *h, struct hydration_wait *w, struct t4_slice ikey)
{
    struct task *t = h->all;

    while (t != NULL && !(t->ranks && slice_equal(buffer_slice(&t->lo), ikey)))
        t = t->all_next;
    if (h->stopping || (t == NULL && h->n_small >= TASKS_MAX)) {
        w->status = h->stopping ? T4_E_CANCELLED : T4_E_BUSY;
        return;
    }
    if (t == NULL) {
        t = new_task(h, 0, ikey, slice_of(NULL, 0));
        t->ranks = true;
        queue(h, t);
    }
    hang_on(&t->waits, w);
}

bool
hydration_has_rank(struct hydration *h, struct hydration_wait *w, struct t4_slice ikey,
                   int64_t *rank)
{
    uint32_t i = 0;

    mutex_lock(&h->lock);
    while (i < RANKS_KEPT && !slice_equal(buffer_slice(&h->rank[i].ikey), ikey))
        i++;
    if (i < RANKS_KEPT)
        *rank = h->rank[i].keys;
    else if (h->n_done < h->n_units) /* otherwise the threads may have ended */
        ask_rank(h, w, ikey);
    mutex_unlock(&h->lock);
    return i < RANKS_KEPT;
}

enum hydration_answer
hydration_wait_end(struct hydration *h, struct hydration_wait *w, uint64_t ns)
{
    bool last;

    mutex_lock(&h->lock);
    w->until_ns = env_now_ns(h->options.env) + ns;
    last = settle(w, T4_OK);
    mutex_unlock(&h->lock);
    if (!last)
        return HYDRATION_WAITS;
    return w->status == T4_OK ? HYDRATION_READY : HYDRATION_REFUSED;
}

bool
hydration_is_complete(struct hydration *h)
{
    return atomic_load_explicit(&h->complete, memory_order_acquire);
}

/* --- the engine thread -------------------------------------------------------------- */

static enum mvcc_mark
mark_of_piece(struct mvcc_piece *p, struct buffer *value)
{
    struct task *t = container_of(p, struct task, piece);
    struct hydration *h = t->h;
    enum mvcc_mark what = MVCC_MARK_KEEP;

    mutex_lock(&h->lock);
    if (t->whole && h->n_done + 1 == h->n_units)
        what = MVCC_MARK_DELETE;
    else if (t->whole)
        what = MVCC_MARK_PUT;
    if (what == MVCC_MARK_PUT)
        mark_encode(h, t->unit, value);
    mutex_unlock(&h->lock);
    return what;
}

/* Describes the current state.  [lock] */
static void
view(const struct hydration *h, struct hydration_view *v)
{
    ASSERT(mutex_is_held(&h->lock));
    *v = (struct hydration_view){.units = h->n_units,
                                 .units_done = h->n_done,
                                 .bytes = h->bytes,
                                 .bytes_done = h->bytes_done,
                                 .fetched = h->fetched,
                                 .elapsed_ns = env_now_ns(h->options.env) - h->began_ns};
}

/* [lock] True every few seconds, when it is time for a log line. */
static bool
is_news(struct hydration *h)
{
    uint64_t now = env_now_ns(h->options.env);

    ASSERT(mutex_is_held(&h->lock));
    if (h->n_done < h->n_units && now - h->told_ns < TELL_NS)
        return false;
    h->told_ns = now;
    return true;
}

static void
tell(const struct hydration_view *v)
{
    char seconds[24], left[24];

    snprintf(seconds, sizeof seconds, "%.1f", (double)v->elapsed_ns / 1e9);
    snprintf(left, sizeof left, "%.1f",
             v->bytes_done > 0
                 ? (double)v->elapsed_ns / 1e9 * (double)(v->bytes - v->bytes_done) /
                       (double)v->bytes_done
                 : 0.0);
    LOG_INFO(v->units_done == v->units
                 ? "the storage engine now holds the whole checkpoint"
                 : "filling the storage engine from the checkpoint",
             "percent", log_u64(v->bytes > 0 ? v->bytes_done * 100 / v->bytes : 100).text,
             "bytes", log_u64(v->bytes_done).text, "fetched_bytes",
             log_u64(v->fetched).text, "seconds", seconds, "seconds_left", left, NULL);
}

static void
piece_done(struct mvcc_piece *p)
{
    struct task *t = container_of(p, struct task, piece);
    struct hydration *h = t->h;
    struct hydration_view now;
    struct wait_link *links;
    bool complete, news = false;

    mutex_lock(&h->lock);
    h->installing -= p->records.len;
    if (t->whole) {
        map_unit_done(h, t->unit);
        while (h->first_missing < h->n_units && h->unit[h->first_missing].done)
            h->first_missing++;
        if (h->first_missing > 0)
            mvcc_installed_below(h->options.mvcc, map_unit_end(h, h->first_missing - 1));
        if (h->n_done == h->n_units)
            h->why[0] = '\0';
        news = is_news(h);
        view(h, &now);
        metric_set(h->options.metrics, METRIC_HYDRATION_DONE, (int64_t)h->bytes_done);
    } else if (!t->is_early) {
        map_add_interval(&h->unit[t->unit], buffer_slice(&t->lo), buffer_slice(&t->hi));
    }
    links = end_task(h, t);
    complete = h->n_done == h->n_units;
    condition_broadcast(&h->work);
    condition_broadcast(&h->came);
    mutex_unlock(&h->lock);
    if (news)
        tell(&now);
    /* Tell mvcc first: after complete(), a compaction may start. */
    if (complete && !atomic_load(&h->complete)) {
        mvcc_hydrated(h->options.mvcc);
        atomic_store_explicit(&h->complete, true, memory_order_release);
        mutex_lock(&h->lock);
        condition_broadcast(&h->work); /* the threads end */
        mutex_unlock(&h->lock);
        h->options.complete(h->options.arg);
    }
    answer(h, links, T4_OK);
}

/* Returns whether everything was installed where this key is.  Engine thread. */
static bool
holds(void *arg, struct t4_slice ikey)
{
    struct hydration *h = arg;
    bool held = true;

    if (hydration_is_complete(h) || ikey.data[0] == SPACE_SYSTEM)
        return true;
    mutex_lock(&h->lock);
    held = h->loaded && h->unit[map_unit_of(h, ikey)].done;
    mutex_unlock(&h->lock);
    return held;
}

/* --- the threads -------------------------------------------------------------------- */

static bool
is_passing(t4_status status)
{
    return status != T4_E_CORRUPT && status != T4_E_CANCELLED &&
           status != T4_E_UNSUPPORTED;
}

/* Logs a failure if it is a new one.  Needs the lock, and releases it meanwhile. */
static void
note_failure(struct hydration *h, const struct error *error, bool passing)
{
    bool news = strncmp(h->why, error->message, sizeof h->why - 1) != 0;

    ASSERT(mutex_is_held(&h->lock));
    if (!news)
        return;
    snprintf(h->why, sizeof h->why, "%s", error->message);
    h->why_passes = passing;
    mutex_unlock(&h->lock);
    if (passing)
        LOG_WARN("the checkpoint cannot be read; still trying", "reason", error->message,
                 NULL);
    else
        LOG_ERROR("a range of keys cannot be read", "reason", error->message, "hint",
                  error->hint, NULL);
    mutex_lock(&h->lock);
}

/*
 * Reads the run indexes, in the background.  Needs the lock, and releases it meanwhile.
 */
static void
load(struct hydration *h)
{
    struct wait_link *links;
    struct error error = {0};
    t4_status status;

    ASSERT(mutex_is_held(&h->lock));
    h->loading = true;
    mutex_unlock(&h->lock);
    status = fetch_runs(h, &error);
    if (status == T4_E_CORRUPT)
        status = fetch_confirm_damage(h, &error);
    mutex_lock(&h->lock);
    if (status == T4_OK && !map_build(h)) {
        status = error_set(&error, T4_E_CORRUPT,
                           "the storage engine's mark does not match its checkpoint");
        map_free(h);
        fetch_free(h);
    }
    h->loading = false;
    h->loaded = status == T4_OK;
    if (status != T4_OK) {
        note_failure(h, &error, is_passing(status));
        if (!h->stopping)
            condition_wait_for(&h->work, &h->lock,
                               is_passing(status) ? RETRY_NS : AGAIN_NS);
        return;
    }
    metric_set(h->options.metrics, METRIC_HYDRATION_BYTES, (int64_t)h->bytes);
    links = h->loading_waits;
    h->loading_waits = NULL;
    condition_broadcast(&h->work);
    mutex_unlock(&h->lock);
    answer(h, links, T4_OK);
    mutex_lock(&h->lock);
}

/*
 * Clients are usually waiting when the threads start.  The background would take CPU and
 * disk from their first requests, so it begins a little later, unless it has little to do.
 * [lock]
 */
static bool
requests_go_first(const struct hydration *h)
{
    return h->n_units > h->n_threads &&
           env_now_ns(h->options.env) - h->started_ns <
               (h->n_small > 0 ? HEAD_START_MAX_NS : HEAD_START_NS);
}

/* Returns the next unit that no request has asked for.  [lock] */
static struct task *
background_task(struct hydration *h)
{
    ASSERT(mutex_is_held(&h->lock));
    if (h->n_background >= (h->n_threads + 1) / 2 || h->options.only_asked)
        return NULL;
    for (; h->next < h->n_units; h->next++) {
        struct unit *u = &h->unit[h->next];

        if (!u->done && u->task == NULL) {
            struct task *t = new_unit_task(h, h->next++);

            t->background = true;
            h->n_background++;
            return t;
        }
    }
    return NULL;
}

/*
 * Returns the next whole unit.  There is none while the engine thread has enough to
 * install, or memory allows no further merge: a listing asks for all units at once.
 * Needs the lock.
 */
static struct task *
next_unit(struct hydration *h, bool only_asked)
{
    struct task *t;

    ASSERT(mutex_is_held(&h->lock));
    if (h->installing > h->options.memory / 4 ||
        h->n_merging > h->options.memory / MERGE_BYTES)
        return NULL;
    t = unqueue(&h->units);
    return t != NULL || only_asked ? t : background_task(h);
}

/*
 * Ends a task without a piece: either its range has failed (and nothing else), or (OK)
 * another task was faster.  Needs the lock, and releases it meanwhile.
 */
static void
drop_task(struct hydration *h, struct task *t, t4_status status)
{
    struct wait_link *links;

    ASSERT(mutex_is_held(&h->lock));
    if (t->whole && status != T4_OK)
        h->unit[t->unit].failed = true;
    links = end_task(h, t);
    mutex_unlock(&h->lock);
    answer(h, links, status);
    mutex_lock(&h->lock);
}

/* Needs the lock, and releases it meanwhile. */
static t4_status
find_rank(struct hydration *h, const struct task *t, struct error *error)
{
    struct rank *kept;
    t4_status status;
    int64_t keys;

    if (h->n_done == h->n_units) /* nobody needs it, and the checkpoint may be gone */
        return T4_OK;
    mutex_unlock(&h->lock);
    status = fetch_rank(h, buffer_slice(&t->lo), &keys, error);
    mutex_lock(&h->lock);
    if (status != T4_OK)
        return status;
    kept = &h->rank[h->n_ranks++ % RANKS_KEPT];
    buffer_assign(&kept->ikey, buffer_slice(&t->lo));
    kept->keys = keys;
    return T4_OK;
}

/* Needs the lock, and releases it meanwhile. */
static void
install(struct hydration *h, struct task *t)
{
    h->installing += t->piece.records.len;
    mvcc_install(h->options.mvcc, &t->piece);
    mutex_unlock(&h->lock);
    h->options.poke(h->options.arg);
    mutex_lock(&h->lock);
}

t4_status
hydration_install_early(struct hydration *h, struct task *t, struct error *error)
{
    t4_status status = T4_OK;

    mutex_lock(&h->lock);
    while (!h->stopping && h->installing > h->options.memory / 4)
        condition_wait(&h->came, &h->lock);
    if (h->stopping) {
        status = error_set(error, T4_E_CANCELLED, "the database is stopping");
    } else if (h->unit[t->unit].done) { /* see run_task() */
        status = T4_E_NOTFOUND;
    } else {
        struct task *early = new_task(h, t->unit, slice_of(NULL, 0), slice_of(NULL, 0));

        early->is_early = true;
        early->piece.hurried = t->piece.hurried; /* one queue keeps them in order */
        early->piece.records = t->piece.records;
        t->piece.records = (struct buffer){0};
        install(h, early);
    }
    mutex_unlock(&h->lock);
    return status;
}

/*
 * Runs one task.  Once its unit is done, nothing more goes to the engine thread.  Pieces
 * queued by then are installed before the compaction that may follow completion.  Later
 * ones could bring back what the compaction has removed.  Needs the lock, and releases it
 * meanwhile.
 */
static void
run_task(struct hydration *h, struct task *t)
{
    struct error error = {0};
    t4_status status = T4_OK;

    ASSERT(mutex_is_held(&h->lock));
    t->begun = true;
    if (t->ranks) {
        status = find_rank(h, t, &error);
    } else if (!h->unit[t->unit].done) {
        mutex_unlock(&h->lock);
        status = fetch_task(h, t, &error);
        mutex_lock(&h->lock);
    }
    if (status == T4_OK && (t->ranks || h->unit[t->unit].done)) {
        drop_task(h, t, T4_OK);
        return;
    }
    if (status == T4_OK) {
        if (h->why_passes) /* keep showing damage until it is repaired */
            h->why[0] = '\0';
        install(h, t);
        return;
    }
    if (h->stopping || status == T4_E_CANCELLED) {
        drop_task(h, t, T4_E_CANCELLED);
        return;
    }
    note_failure(h, &error, is_passing(status));
    if (!is_passing(status)) {
        drop_task(h, t, status);
        return;
    }
    condition_wait_for(&h->work, &h->lock, RETRY_NS);
    queue(h, t);
}

/* [lock], which it releases meanwhile.  The small tasks of waiting requests need no permit. */
static void
run_permitted(struct hydration *h, struct task *t)
{
    bool has_permit = false;

    if (h->options.take_permit != NULL) {
        mutex_unlock(&h->lock);
        has_permit = h->options.take_permit(h->options.arg);
        mutex_lock(&h->lock);
    }
    run_task(h, t);
    if (!has_permit)
        return;
    mutex_unlock(&h->lock);
    h->options.return_permit(h->options.arg);
    mutex_lock(&h->lock);
}

static void
run_unit(struct hydration *h, struct task *t)
{
    h->n_merging++;
    run_permitted(h, t);
    h->n_merging--;
}

/* True if there is nothing left to do.  [lock] */
static bool
is_over(const struct hydration *h)
{
    ASSERT(mutex_is_held(&h->lock));
    return atomic_load(&h->complete) && h->small.first == NULL && h->units.first == NULL;
}

/* [lock] A thread that waited to be joined would keep its stack while the database is open. */
static void
retire(struct hydration *h)
{
    uint32_t i = 0;

    while (!pthread_equal(h->thread[i].t, pthread_self()))
        i++;
    thread_detach(&h->thread[i]);
    h->thread[i] = h->thread[--h->n_threads];
    fetch_shrink_cache(h, 0);
    condition_broadcast(&h->work);
}

static void *
thread_main(void *arg)
{
    struct hydration *h = arg;

    mutex_lock(&h->lock);
    while (!h->stopping && !is_over(h)) {
        bool is_early = requests_go_first(h);
        struct task *t;

        if (!h->loaded && !h->loading)
            load(h);
        else if (h->loaded && (t = unqueue(&h->small)) != NULL)
            run_task(h, t);
        else if (h->loaded && h->n_prefetch > 0)
            fetch_prefetched(h);
        else if (h->loaded && (t = next_unit(h, is_early)) != NULL)
            run_unit(h, t);
        else if (is_early)
            condition_wait_for(&h->work, &h->lock, HEAD_START_NS);
        else if (!condition_wait_for(&h->work, &h->lock, AGAIN_NS))
            h->next = 0; /* try failed units again */
    }
    if (!h->stopping)
        retire(h);
    mutex_unlock(&h->lock);
    return NULL;
}

/* --- life --------------------------------------------------------------------------- */

static struct hydration *
hydration_new(const struct hydration_options *options)
{
    struct hydration *h = pages_zalloc(sizeof *h);

    h->options = *options;
    h->small.end = &h->small.first;
    h->units.end = &h->units.first;
    mutex_init(&h->lock);
    condition_init(&h->work);
    condition_init(&h->came);
    h->began_ns = h->told_ns = env_now_ns(h->options.env);
    return h;
}

t4_status
hydration_prepare(const struct hydration_options *options,
                  const struct checkpoint_object *c, struct hydration **out,
                  struct error *error)
{
    struct hydration *h = hydration_new(options);
    t4_status status;

    h->checkpoint = *c;
    status = fetch_runs(h, error);
    *out = status == T4_OK ? h : NULL;
    if (status != T4_OK)
        hydration_free(h);
    return status;
}

t4_status
hydration_seed(struct hydration *h, struct error *error)
{
    const struct checkpoint_object *c = &h->checkpoint;
    struct mvcc_state state = {c->index, c->revision, c->time_ms};
    struct mvcc_piece system = {0};
    struct buffer mark = {0};
    t4_status status = fetch_system(h, &system, error);

    if (status == T4_OK) {
        mutex_lock(&h->lock);
        if (!h->loaded) /* a failed attempt may be repeated */
            map_build(h);
        h->loaded = true;
        metric_set(h->options.metrics, METRIC_HYDRATION_BYTES, (int64_t)h->bytes);
        metric_set(h->options.metrics, METRIC_HYDRATION_DONE, 0);
        mark_encode(h, UINT32_MAX, &mark);
        mutex_unlock(&h->lock);
        status = mvcc_seed(h->options.mvcc, &state, &system, buffer_slice(&mark), error);
    }
    buffer_free(&mark);
    buffer_free(&system.records);
    if (status == T4_OK)
        mvcc_hydrate(h->options.mvcc, holds, h);
    return status;
}

t4_status
hydration_begin(const struct hydration_options *options,
                const struct checkpoint_object *c, struct hydration **out,
                struct error *error)
{
    t4_status status = hydration_prepare(options, c, out, error);

    if (status == T4_OK)
        status = hydration_seed(*out, error);
    if (status != T4_OK) {
        hydration_free(*out);
        *out = NULL;
    }
    return status;
}

t4_status
hydration_resume(const struct hydration_options *options, struct t4_slice mark,
                 struct hydration **out, struct error *error)
{
    struct hydration *h = hydration_new(options);

    *out = NULL;
    if (!mark_decode(h, mark)) {
        hydration_free(h);
        error_set(error, T4_E_CORRUPT,
                  "the storage engine's mark of hydration is damaged");
        return error_hint(
            error, "stop the server and delete the engine's folder: the next start "
                   "restores it from the log and the object store");
    }
    mvcc_hydrate(options->mvcc, holds, h);
    *out = h;
    return T4_OK;
}

const struct checkpoint_object *
hydration_checkpoint(const struct hydration *h)
{
    return &h->checkpoint;
}

void
hydration_start(struct hydration *h)
{
    h->n_threads = h->options.threads > 0 ? h->options.threads : 1;
    h->started_ns = env_now_ns(h->options.env);
    h->thread = mem_zalloc(h->n_threads * sizeof *h->thread);
    mutex_lock(&h->lock);
    thread_start(&h->thread[0], "t4-hydrate", thread_main, h);
    for (uint32_t i = 1; i < h->n_threads; i++) /* these only add speed */
        if (!thread_try_start(&h->thread[i], "t4-hydrate", thread_main, h,
                              THREAD_STACK_BYTES))
            h->n_threads = i;
    mutex_unlock(&h->lock);
}

void
hydration_stop(struct hydration *h)
{
    struct wait_link *links = NULL, **end = &links;

    mutex_lock(&h->lock);
    h->stopping = true;
    condition_broadcast(&h->work);
    condition_broadcast(&h->came);
    mutex_unlock(&h->lock);
    for (uint32_t i = 0; i < h->n_threads; i++)
        thread_join(&h->thread[i]);
    mem_free(h->thread);
    h->thread = NULL;
    h->n_threads = 0;
    mutex_lock(&h->lock);
    *end = h->loading_waits;
    h->loading_waits = NULL;
    for (struct task *t = h->all; t != NULL; t = t->all_next) {
        while (*end != NULL)
            end = &(*end)->next;
        *end = t->waits;
        t->waits = NULL;
    }
    mutex_unlock(&h->lock);
    answer(h, links, T4_E_CANCELLED);
}

void
hydration_free(struct hydration *h)
{
    if (h == NULL)
        return;
    if (h->thread != NULL)
        hydration_stop(h);
    if (h->all != NULL) /* the pieces are part of the tasks freed below */
        mvcc_take_pieces(h->options.mvcc);
    mutex_lock(&h->lock);
    while (h->all != NULL)
        end_task(h, h->all);
    mutex_unlock(&h->lock);
    fetch_free(h);
    map_free(h);
    buffer_free(&h->mark_bits);
    for (uint32_t i = 0; i < RANKS_KEPT; i++)
        buffer_free(&h->rank[i].ikey);
    condition_destroy(&h->came);
    condition_destroy(&h->work);
    mutex_destroy(&h->lock);
    mem_free(h);
}

void
hydration_look(struct hydration *h, struct hydration_view *out)
{
    mutex_lock(&h->lock);
    view(h, out);
    out->complete = atomic_load(&h->complete);
    for (uint32_t i = 0; i < h->n_units; i++)
        out->failed += h->unit[i].failed;
    snprintf(out->why, sizeof out->why, "%s", h->why);
    mutex_unlock(&h->lock);
}
