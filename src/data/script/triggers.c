/*
 * triggers.c - runs the triggers for the writes of one request.
 *
 * A request is first evaluated as if there were no triggers.  If one covers its writes, we
 * take them back and make them again one by one, each after its `before` triggers.  The
 * writes of a trigger get the same treatment when it returns, one level deeper.
 *
 * Events for `after` triggers wait in one queue, so each trigger sees the changes of a key
 * in the order in which they happened.  That keeps an index correct when another trigger
 * changes its keys.
 *
 * Runs in the commit role.  DEPTH_MAX bounds the recursion.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/env/env.h"
#include "base/log.h"
#include "data/script/script_int.h"
#include "format/wire/fields.h"

#define DEPTH_MAX 8u
#define STEPS_MAX 1000u

struct event {
    struct t4_change change;
    const struct script_item *writer; /* the trigger that made it, or NULL */
    uint32_t depth;
    struct t4_slice request_key; /* the request's own write that led to this one */
};

struct firing {
    struct script_work *work;
    struct buffer queue;         /* of struct event */
    struct t4_slice request_key; /* of the event that is being fired */
    /* What the log-only triggers have used so far. */
    size_t trial_bytes;
    uint64_t trial_ns;
};

static enum etcd_error redo_writes(struct firing *f, size_t first,
                                   const struct script_item *writer, uint32_t depth);

bool
script_triggers_cover(const struct catalog *c, const struct txn *txn, size_t first)
{
    for (size_t i = first; i < txn_count_writes(txn); i++) {
        const struct mutation *m = txn_write_at(txn, i);

        if (m != NULL && catalog_covers(c, m->key))
            return true;
    }
    return false;
}

static bool
is_after(const struct script_item *trigger)
{
    return trigger->is.flags & T4_TRIGGER_AFTER;
}

static bool
matches(const struct script_item *trigger, const struct event *e)
{
    return trigger != e->writer && (trigger->is.events & e->change.event) &&
           trigger_covers(&trigger->is, e->change.key);
}

static bool
is_put(const struct t4_change *c)
{
    return c->event & (T4_ON_CREATE | T4_ON_UPDATE);
}

/* --- one run ------------------------------------------------------------------------ */

static void
add_step(const struct t4_session *s, const struct t4_change *c, uint32_t depth,
         bool failed)
{
    struct script_work *w = s->work;
    struct chain step;
    char event[32];

    if (!w->explains || !work_shows_run(s) || w->n_steps++ >= STEPS_MAX)
        return;
    snprintf(event, sizeof event, "%s %s", is_after(s->item) ? "after" : "before",
             event_name(c->event));
    chain_init(&step);
    wire_bytes_field(&step, PB_STEP_TRIGGER, slice_str(s->item->title));
    wire_bytes_field(&step, PB_STEP_EVENT, slice_str(event));
    wire_bytes_field(&step, PB_STEP_KEY, c->key);
    wire_varint_field(&step, PB_STEP_DEPTH, depth);
    wire_bytes_field(&step, PB_STEP_OUTCOME,
                     slice_str(failed       ? "refused"
                               : s->changed ? "changed"
                                            : "passed"));
    wire_bytes_field(&step, PB_STEP_MESSAGE, slice_str(failed ? w->failure->text : ""));
    wire_varint_field(&step, PB_STEP_WRITES, s->n_writes);
    wire_varint_field(&step, PB_STEP_FUEL, s->fuel);
    wire_varint_field(&step, PB_STEP_LOG_ONLY, s->item->is.mode == TRIGGER_LOG_ONLY);
    work_add_field(&w->steps, PB_CALL_RESPONSE_STEPS, &step);
}

/*
 * Triggers and definer functions write keys that their caller may not read.  So the caller
 * learns only which of its own writes failed.  The log and root's dry runs get the real key.
 */
static enum etcd_error
blame(const struct firing *f, const struct t4_session *s, struct t4_slice key)
{
    struct script_work *w = s->work;
    const char *verb = s->refused ? "refused" : "failed on";
    enum failure_cause cause = w->failure->cause;
    bool is_for_caller = w->is_limited || (!w->explains && !w->expires &&
                                           s->item->is.mode != TRIGGER_LOG_ONLY);
    bool is_indirect = is_for_caller && !slice_equal(key, f->request_key);

    key = abridged(is_indirect ? f->request_key : key);
    if (is_for_caller && w->function != NULL && w->function->module->header.definer)
        WORK_FAIL(w, w->failure->code, "trigger %s %s a write of %s: %s", s->item->title,
                  verb, w->function->title, w->failure->text);
    else
        WORK_FAIL(w, w->failure->code, "trigger %s %s %s\"%.*s\": %s", s->item->title,
                  verb, is_indirect ? "a write caused by " : "", SLICE_ARGS(key),
                  w->failure->text);
    w->failure->cause = cause;
    return ETCD_FAILURE;
}

static enum etcd_error
fail_as_too_deep(struct t4_session *s)
{
    buffer_clear(&s->work->details);
    WORK_FAIL(s->work, CODE_UNKNOWN,
              "triggers are nested more than %u deep; t4 script explain shows the chain",
              DEPTH_MAX);
    s->work->failure->cause = CAUSE_SCRIPT_ERROR;
    tally_error(s);
    return ETCD_FAILURE;
}

static enum etcd_error
run_trigger(const struct firing *f, struct t4_session *s, const struct t4_change *changes,
            size_t n, uint32_t depth)
{
    struct t4_run run = {.changes = changes, .n_changes = n};
    struct script_work *w = s->work;
    enum etcd_error error = depth <= DEPTH_MAX ? run_item(s, &run) : fail_as_too_deep(s);

    metric_add_alone(w->runtime->options.metrics, METRIC_TRIGGER_RUNS, 1);
    add_step(s, changes, depth, error == ETCD_FAILURE);
    return error == ETCD_FAILURE ? blame(f, s, changes->key) : error;
}

/* Log-only triggers have their own allowance, or they could make another trigger fail. */
static enum etcd_error
run_log_only(struct firing *f, struct t4_session *s, const struct t4_change *changes,
             size_t n, uint32_t depth)
{
    struct script_work *w = f->work;
    uint64_t deadline = w->deadline_ns, began = posix_now_ns(), spent;
    size_t bytes = w->written_bytes;
    enum etcd_error error;

    w->written_bytes = f->trial_bytes;
    w->deadline_ns = began + w->runtime->options.set.exclusive_ns - f->trial_ns;
    error = run_trigger(f, s, changes, n, depth);
    spent = posix_now_ns() - began;
    f->trial_bytes = w->written_bytes;
    f->trial_ns += spent;
    w->written_bytes = bytes;
    w->deadline_ns = deadline != 0 ? deadline + spent : 0;
    return error;
}

static void
log_ignored(struct script_work *w, bool log_only)
{
    if (w->explains)
        return;
    metric_add_alone(w->runtime->options.metrics, METRIC_TRIGGER_IGNORED, 1);
    if (runtime_may_log(w->runtime))
        LOG_WARN(log_only ? "a log-only trigger would have refused a write"
                          : "a lease ended without the work of a trigger",
                 "reason", w->failure->text, NULL);
}

/*
 * Runs a trigger, and the `before` triggers of its writes.  It may replace the value in
 * `changes`.  If it refuses an expiry, *kept is set.
 */
static enum etcd_error
fire(struct firing *f, const struct script_item *trigger, struct t4_change *changes,
     size_t n, uint32_t depth, bool *kept)
{
    struct script_work *w = f->work;
    struct t4_session s = {.work = w, .module = trigger->module, .item = trigger};
    size_t writes = txn_count_writes(w->txn), leases = w->lease_changes.len,
           queued = f->queue.len;
    bool log_only = trigger->is.mode == TRIGGER_LOG_ONLY;
    enum etcd_error error = log_only ? run_log_only(f, &s, changes, n, depth)
                                     : run_trigger(f, &s, changes, n, depth);

    if (error == ETCD_OK && !log_only) {
        if (w->first_writer == NULL && (s.changed || s.n_writes > 0))
            w->first_writer = trigger;
        if (s.changed)
            changes->value = s.value;
        error = redo_writes(f, writes, trigger, depth + 1);
        if (error == ETCD_OK) {
            txn_credit_triggers(w->txn, writes);
            return error;
        }
    }
    txn_roll_back(w->txn, writes);
    w->lease_changes.len = leases;
    f->queue.len = queued;
    if (error != ETCD_FAILURE)
        return error;
    if (!log_only && s.refused && !is_after(trigger) && changes->event == T4_ON_EXPIRE)
        *kept = true;
    else if (log_only || (w->expires && (is_after(trigger) || depth == 1)))
        log_ignored(w, log_only);
    else
        return error;
    buffer_clear(&w->details);
    return ETCD_OK;
}

/* --- before ------------------------------------------------------------------------- */

/* Reads what the write is about to replace. */
static enum etcd_error
read_old(struct script_work *w, struct t4_change *c)
{
    struct key_value kv;
    enum etcd_error error = txn_get(w->txn, c->key, 0, &kv);

    if (w->is_filling)
        kv.value = txn_keep(w->txn, kv.value);
    c->old = (struct t4_row){kv.key,          kv.value,   kv.create_revision,
                             kv.mod_revision, kv.version, kv.lease};
    if (is_put(c))
        c->event = kv.version > 0 ? T4_ON_UPDATE : T4_ON_CREATE;
    return error;
}

/* A trigger may have deleted the key first. */
static bool
changes_anything(const struct t4_change *c)
{
    return is_put(c) || c->old.version > 0;
}

static enum etcd_error
redo_write(struct firing *f, struct event *e)
{
    struct script_work *w = f->work;
    struct t4_change *c = &e->change;
    bool covered = catalog_covers(w->catalog, c->key), kept = false;
    enum etcd_error error = read_old(w, c);

    f->request_key = e->request_key;
    for (size_t i = 0; covered && i < w->catalog->n_triggers; i++) {
        const struct script_item *trigger = w->catalog->triggers[i];

        if (error != ETCD_OK || kept || !changes_anything(c))
            break;
        if (!is_after(trigger) && matches(trigger, e) &&
            (error = fire(f, trigger, c, 1, e->depth, &kept)) == ETCD_OK)
            error = read_old(w, c);
    }
    if (error != ETCD_OK || !changes_anything(c))
        return error;
    if (kept) { /* the lease ends all the same, so the key loses it */
        c->event = T4_ON_UPDATE;
        c->value = c->old.value;
    }
    if (c->lease != 0 && !script_lease_exists(w, c->lease))
        return WORK_FAIL(w, CODE_NOT_FOUND,
                         "a trigger revoked the lease of a key that is being put");
    if (covered)
        buffer_append(&f->queue, e, sizeof *e);
    return txn_write(w->txn, c->key, is_put(c) ? &c->value : NULL, c->lease);
}

/* Turns a deletion into an expiry if the key's lease has ended. */
static enum etcd_error
classify(struct script_work *w, struct event *e)
{
    struct t4_change *c = &e->change;
    enum etcd_error error = is_put(c) ? ETCD_OK : read_old(w, c);

    c->cause = e->writer != NULL ? "trigger" : w->function != NULL ? "script" : "client";
    if (!is_put(c) && ((w->expires && e->writer == NULL) ||
                       (c->old.lease != 0 && !script_lease_exists(w, c->old.lease)))) {
        c->event = T4_ON_EXPIRE;
        c->cause = "expire";
    }
    return error;
}

static enum etcd_error
redo_writes(struct firing *f, size_t first, const struct script_item *writer,
            uint32_t depth)
{
    struct script_work *w = f->work;
    enum etcd_error error = ETCD_OK;
    struct buffer list = {0};
    struct event *events;

    if (!script_triggers_cover(w->catalog, w->txn, first))
        return ETCD_OK;
    for (size_t i = first; i < txn_count_writes(w->txn); i++) {
        const struct mutation *m = txn_write_at(w->txn, i);
        struct event e = {.writer = writer, .depth = depth};

        if (m == NULL)
            continue;
        e.request_key = writer != NULL ? f->request_key : m->key;
        e.change = (struct t4_change){
            m->flags & MUTATION_TOMBSTONE ? T4_ON_DELETE : T4_ON_UPDATE, .key = m->key,
            .value = m->value, .lease = m->lease};
        buffer_append(&list, &e, sizeof e);
    }
    txn_roll_back(w->txn, first);
    events = (void *)list.data;
    for (size_t i = 0; error == ETCD_OK && i < list.len / sizeof *events; i++)
        if ((error = classify(w, &events[i])) == ETCD_OK)
            error = redo_write(f, &events[i]);
    buffer_free(&list);
    return error;
}

/* --- after -------------------------------------------------------------------------- */

static enum etcd_error
fire_after(struct firing *f, const struct script_item *trigger,
           const struct buffer *round)
{
    const struct event *events = (const void *)round->data;
    enum etcd_error error = ETCD_OK;
    struct buffer all = {0};
    uint32_t depth = 0;
    bool unused;

    for (size_t i = 0; error == ETCD_OK && i < round->len / sizeof *events; i++) {
        struct t4_change change = events[i].change;

        if (!matches(trigger, &events[i]))
            continue;
        depth = events[i].depth > depth ? events[i].depth : depth;
        if (all.len == 0)
            f->request_key = events[i].request_key;
        if (trigger->is.flags & T4_TRIGGER_EACH_TXN)
            buffer_append(&all, &change, sizeof change);
        else
            error = fire(f, trigger, &change, 1, events[i].depth, &unused);
    }
    if (all.len > 0)
        error = fire(f, trigger, (void *)all.data, all.len / sizeof events->change, depth,
                     &unused);
    buffer_free(&all);
    return error;
}

enum etcd_error
script_fire(struct script_work *w)
{
    struct firing f = {.work = w};
    enum etcd_error error = redo_writes(&f, 0, NULL, 1);

    while (error == ETCD_OK && f.queue.len > 0) {
        struct buffer round = f.queue;

        f.queue = (struct buffer){0};
        for (size_t i = 0; error == ETCD_OK && i < w->catalog->n_triggers; i++)
            if (is_after(w->catalog->triggers[i]))
                error = fire_after(&f, w->catalog->triggers[i], &round);
        buffer_free(&round);
    }
    buffer_free(&f.queue);
    if (error == ETCD_FAILURE && !w->explains)
        metric_add_alone(w->runtime->options.metrics, METRIC_TRIGGER_REFUSALS, 1);
    return error;
}
