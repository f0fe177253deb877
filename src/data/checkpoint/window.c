/*
 * window.c - where the window of history begins, and when it next frees something.
 *
 * The window ends now, so it moves without writes.  A checkpoint has left it when both the
 * time of its last entry and its measured age say so (I8).  Then all that is older may go.
 *
 * Checkpoints that add nothing to an older one cause no work.  So an idle database comes to
 * rest, even if it logs an empty entry now and then.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/hints.h"
#include "data/checkpoint/checkpoint_int.h"
#include "data/checkpoint/expiry.h"
#include "log/objectlog/ages.h"
#include "plugin/object/parent.h"

#define STEP_LEAST_NS (SECOND / 4)
#define STEP_MOST_NS (15 * MINUTE)
#define ROUNDS_OF_SLACK 12u /* least intervals, so three rounds */

uint64_t
expiry_step_ns(uint64_t retention_ns)
{
    if (retention_ns == 0 || retention_ns / 4 > STEP_MOST_NS)
        return STEP_MOST_NS;
    return retention_ns / 4 > STEP_LEAST_NS ? retention_ns / 4 : STEP_LEAST_NS;
}

uint64_t
window_step_ms(const struct checkpointer *c)
{
    return expiry_step_ns(c->options.set.retention_ns) / MILLISECOND;
}

uint64_t
window_now_ms(const struct checkpointer *c)
{
    struct env *env = c->options.env;
    uint64_t ms = objectlog_manifest(c->log)->newest.time_ms;
    uint64_t wall_ms = c->options.trusts_entry_times ? 0 : env_wall_ms(env);

    if (ms < c->survey.time_ms)
        ms = c->survey.time_ms;
    return ms > wall_ms ? ms : wall_ms;
}

static uint64_t
time_until(uint64_t at, uint64_t now)
{
    return at > now ? at - now : 0;
}

/* How much later than the retention history goes when all is well. */
static uint64_t
slack_ms(const struct checkpointer *c)
{
    return (c->options.set.interval_ns + ROUNDS_OF_SLACK * c->options.least_interval_ns) /
               MILLISECOND +
           2 * window_step_ms(c);
}

/* --- measuring ---------------------------------------------------------------------- */

/* The manifest does not show which checkpoint was the first to name a fold. */
static t4_status
find_last_change(struct checkpointer *c, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(c->log);

    for (uint32_t i = list_find_present(m, c->changed); i > 0; i--) {
        struct checkpoint_object o;
        t4_status status =
            objectlog_fetch_checkpoint(c->log, &m->checkpoint[i], &o, error);

        if (status == T4_OK ? runs_are_same(&o, &m->newest) : status != T4_E_CORRUPT)
            return status;
        c->changed = m->checkpoint[i - 1].index;
    }
    return T4_OK;
}

t4_status
window_measure(struct checkpointer *c, struct window *w, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(c->log);
    const struct aside *aside = c->collector.aside;
    const struct checkpoint_name *name[2 * MANIFEST_CHECKPOINTS_MAX];
    t4_status status = find_last_change(c, error);

    *w = (struct window){.end_ms = window_now_ms(c),
                         .length_ms = c->options.set.retention_ns / MILLISECOND};
    if (status != T4_OK || w->length_ms == 0 || c->options.trusts_entry_times ||
        (m->n_checkpoints == 1 && list_next_to_expire(m, c->changed) == NULL &&
         aside == NULL))
        return status;
    for (uint32_t i = 0; i < m->n_checkpoints; i++)
        name[w->n_ages++] = &m->checkpoint[i];
    for (uint32_t i = 0; aside != NULL && i < aside->history.n_checkpoints; i++)
        if (!list_has(m, &aside->history.checkpoint[i]))
            name[w->n_ages++] = &aside->history.checkpoint[i];
    for (uint32_t i = 0; i < w->n_ages; i++)
        w->age[i].id = get_u64be(name[i]->sha256);
    status = ages_measure(c->log, AGES_OF_CHECKPOINTS, w->age, w->n_ages, error);
    for (uint32_t i = 0; i < w->n_ages; i++) {
        uint64_t leaves_ms = name[i]->time_ms + w->length_ms;

        if (w->age[i].ms < w->length_ms && leaves_ms <= w->end_ms)
            w->end_ms = leaves_ms - 1;
    }
    return status == T4_E_NOSPACE ? T4_OK : status; /* retiring is what makes room */
}

/* How long until its measured age has reached the retention. */
static uint64_t
lacking_age_ms(const struct window *w, const struct checkpoint_name *name)
{
    for (uint32_t i = 0; i < w->n_ages; i++)
        if (w->age[i].id == get_u64be(name->sha256))
            return time_until(w->length_ms, w->age[i].ms);
    return 0;
}

/* Without a retention, what a checkpoint has replaced stays only until writes pause. */
static uint64_t
leaves_at_ms(const struct checkpointer *c, const struct checkpoint_name *name)
{
    uint64_t retention_ms = c->options.set.retention_ns / MILLISECOND;

    return name->time_ms + (retention_ms > 0 ? retention_ms : window_step_ms(c));
}

uint64_t
window_wait_ms(const struct checkpointer *c, const struct window *w)
{
    const struct checkpoint_name *next =
        list_next_to_expire(objectlog_manifest(c->log), c->changed);
    uint64_t by_time, by_age;

    if (next == NULL)
        return UINT64_MAX;
    by_time = time_until(leaves_at_ms(c, next), window_now_ms(c));
    by_age = lacking_age_ms(w, next);
    return by_time > by_age ? by_time : by_age;
}

bool
window_needs_checkpoint(const struct checkpointer *c)
{
    const struct manifest_object *m = objectlog_manifest(c->log);

    return c->options.set.retention_ns == 0 &&
           list_next_to_expire(m, c->changed) == m->checkpoint;
}

/* --- before history goes ------------------------------------------------------------ */

t4_status
window_archive(struct checkpointer *c, struct window *w, bool is_hurried,
               struct error *error)
{
    const struct manifest_object *m = collector_manifest(&c->collector);
    uint32_t i = w->length_ms == 0; /* then the newest two stay */
    const struct chain_floor floor = m->floor;
    struct checkpoint_name left;
    t4_status status = T4_OK;

    while (i < m->n_checkpoints && leaves_at_ms(c, &m->checkpoint[i]) > w->end_ms &&
           !(is_hurried && w->length_ms == 0))
        i++;
    if (i >= m->n_checkpoints || c->store_is_full || (c->repair.blocked & WORK_ARCHIVE))
        return T4_OK;
    left = m->checkpoint[i];
    while (status == T4_OK && !list_is_reached(&left, &m->floor) &&
           (status = checkpointer_between(c, error)) == T4_OK)
        status = archive_up_to(c, left.index, error);
    /* A standby gets until the next round to copy these archives. */
    for (; c->started && m->floor.next_slot > floor.next_slot && i < m->n_checkpoints;
         i++)
        if (!list_is_reached(&m->checkpoint[i], &floor) &&
            w->end_ms >= m->checkpoint[i].time_ms + w->length_ms)
            w->end_ms = m->checkpoint[i].time_ms + w->length_ms - 1;
    if (status == T4_E_CORRUPT)
        repair_suspect(c, WORK_ARCHIVE);
    /* The checkpoints can go without it. */
    return status == T4_E_CORRUPT || status == T4_E_NOSPACE || status == T4_E_NOTFOUND
               ? T4_OK
               : status;
}

t4_status
window_read_newest(struct checkpointer *c, uint64_t after_term,
                   const struct record_copy *source, struct error *error)
{
    t4_status status = run_check_checkpoint(c->log, &objectlog_manifest(c->log)->newest,
                                            after_term, source, error);

    if (status != T4_E_CORRUPT)
        return status;
    error_wrap(error, "no history is given up while the newest checkpoint is incomplete");
    return error_hint(error, RECOVER_HINT);
}

/* True if the list has a checkpoint from which a lost file of the newest one may be rebuilt. */
static bool
has_older_runs(const struct checkpointer *c, const struct manifest_object *m)
{
    return list_find_present(m, c->changed) + 1 < m->n_checkpoints;
}

/* A branch's history cannot give back what it has inherited, so those files are not read. */
t4_status
window_check_last(struct checkpointer *c, const struct manifest_object *next,
                  struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(c->log);
    const struct object_parent *outside =
        object_known_parent(objectlog_options(c->log)->store);
    const struct ancestry *a;
    t4_status status;

    if (!(has_older_runs(c, m) && !has_older_runs(c, next)) &&
        (list_next_to_expire(m, c->changed) == NULL ||
         list_next_to_expire(next, c->changed) != NULL))
        return T4_OK;
    status = object_ancestry(objectlog_options(c->log)->store, &a, error);
    if (status == T4_OK)
        status = window_read_newest(
            c, a->n == 0 && outside != NULL ? outside->term : ancestry_inherited(a),
            c->options.advance != NULL ? &c->options.copy : NULL, error);
    if (status == T4_E_CORRUPT)
        repair_suspect(c, WORK_CHECKPOINT);
    return status;
}

/* --- what is late ------------------------------------------------------------------- */

static void
note_clocks(const struct checkpointer *c, const struct window *w,
            const struct checkpoint_name *next, struct history_delays *d)
{
    struct env *env = c->options.env;
    uint64_t wall_ms = env_wall_ms(env);
    uint64_t by_time = leaves_at_ms(c, next), by_age = wall_ms + lacking_age_ms(w, next);

    if (by_age > wall_ms && by_age > by_time + slack_ms(c))
        d->from_ms[KEPT_BY_CLOCKS] = by_time + slack_ms(c);
    else if (next->time_ms > wall_ms + slack_ms(c))
        d->from_ms[KEPT_BY_CLOCKS] = by_age + slack_ms(c);
}

void
window_explain(struct checkpointer *c, const struct window *w, t4_status status)
{
    const struct manifest_object *m = objectlog_manifest(c->log);
    const struct checkpoint_name *next = list_next_to_expire(m, c->changed);
    const struct collector *g = &c->collector;
    struct history_delays d = {0};
    uint64_t *branches = &d.from_ms[KEPT_BY_BRANCHES];

    if (next != NULL)
        d.late_ms = leaves_at_ms(c, next) + slack_ms(c);
    if (g->result.paused == GC_HELD)
        d.from_ms[KEPT_BY_HOLD] = d.late_ms;
    else if (g->result.paused == GC_REGISTRY_LOST || status == T4_E_CORRUPT)
        d.from_ms[KEPT_BY_LOSS] = d.late_ms;
    else if (next != NULL && w->n_ages > 0)
        note_clocks(c, w, next, &d);
    for (const struct known_pin *pin = g->pins; pin != NULL; pin = pin->next) {
        const struct checkpoint_object *o = &pin->checkpoint;
        uint64_t from_ms =
            o->time_ms + c->options.set.retention_ns / MILLISECOND + slack_ms(c);

        if (m->n_checkpoints > 0 &&
            o->index < m->checkpoint[m->n_checkpoints - 1].index &&
            (*branches == 0 || from_ms < *branches))
            *branches = from_ms;
    }
    mutex_lock(&c->lock);
    c->view.delays = d;
    mutex_unlock(&c->lock);
}
