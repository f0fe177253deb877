/*
 * publish.c - turns a mark into a checkpoint in the manifest.
 *
 * Order: files, run indexes, the checkpoint's object, then a compare-and-swap of the
 * manifest, which names it.  If that fails, the objects are orphans.  They are removed
 * once there is a newer checkpoint (or a newer leader).
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/log.h"
#include "data/checkpoint/checkpoint_int.h"

static void
update_eras(struct checkpointer *c, struct manifest_object *next)
{
    uint64_t uploaded = checkpointer_newest_mark(c).index;
    struct era_list eras;

    if (c->options.read_eras == NULL)
        return;
    c->options.read_eras(c->options.arg, &eras);
    eras_cut(&eras, uploaded > next->newest.index ? uploaded : next->newest.index);
    if (eras.n > 0)
        next->eras = eras;
}

t4_status
publish_eras(struct checkpointer *c, struct error *error)
{
    struct manifest_object next = *objectlog_manifest(c->log);
    const struct era_list *listed = &objectlog_manifest(c->log)->eras;
    bool is_urgent = false;

    update_eras(c, &next);
    for (uint32_t i = next.eras.n; i-- > 0;) {
        if (listed->n > 0 &&
            memcmp(next.eras.era[i].id, eras_newest(listed)->id, ERA_ID_BYTES) == 0)
            break;
        is_urgent |= (ERA_BIT(next.eras.era[i].cause) & ERAS_WITH_LOSS) != 0;
    }
    return is_urgent ? publish_manifest(c, &next, error) : T4_OK;
}

t4_status
publish_manifest(struct checkpointer *c, struct manifest_object *next,
                 struct error *error)
{
    const struct collector *g = &c->collector;
    t4_status status = g->may_remove != NULL ? g->may_remove(g->arg, error) : T4_OK;

    if (status != T4_OK)
        return status;
    next->term = c->options.term;
    update_eras(c, next);
    if (next->generation < c->options.generation)
        next->generation = c->options.generation;
    status = objectlog_write_manifest(c->log, c->options.term, next, error);
    if (status == T4_E_PRECONDITION &&
        objectlog_manifest(c->log)->term == c->options.term)
        return error_set(error, T4_E_UNAVAILABLE,
                         "another process has changed the manifest");
    return status;
}

t4_status
publish_survey(struct checkpointer *c, uint64_t last, struct error *error)
{
    return log_read(c->log, c->options.wal, &objectlog_manifest(c->log)->newest.place,
                    c->survey.index, last, survey_entry, &c->survey, error);
}

static void
take_finished_folds(struct checkpointer *c, struct run_list *list)
{
    mutex_lock(&c->lock);
    folding_apply(c, list);
    mutex_unlock(&c->lock);
}

struct building {
    struct builder builder;
    struct checkpointer *c;
};

static t4_status
between_files(void *arg, struct error *error)
{
    struct building *b = arg;

    mutex_lock(&b->c->lock);
    lag_note_progress(b->c, builder_progress(&b->builder));
    mutex_unlock(&b->c->lock);
    return checkpointer_between(b->c, error);
}

/* Completes the survey on the way. */
static t4_status
build_entry(void *arg, uint64_t index, struct t4_slice bytes, struct error *error)
{
    struct building *b = arg;
    struct survey *survey = &b->c->survey;
    t4_status status =
        index > survey->index ? survey_entry(survey, index, bytes, error) : T4_OK;

    return status == T4_OK ? builder_entry(&b->builder, index, bytes, error) : status;
}

/* The first run already depends on the compacted revision at the end of the interval. */
static int64_t
compacted_at(const struct survey *s, const struct checkpoint_mark *mark)
{
    return s->index < mark->index && s->compacted < mark->compacted ? mark->compacted
                                                                    : s->compacted;
}

static t4_status
build(struct checkpointer *c, struct run_list *list, const struct checkpoint_mark *mark,
      const struct checkpoint_object *base, struct error *error)
{
    const struct checkpoint_object *newest = &objectlog_manifest(c->log)->newest;
    struct run_target target = checkpointer_target(c, c->log, mark->index);
    struct chain_floor place = newest->place;
    int64_t compacted = compacted_at(&c->survey, mark);
    struct building b = {.c = c};
    t4_status status;

    *list = (struct run_list){.n = base->n_runs};
    memcpy(list->run, base->run, base->n_runs * sizeof list->run[0]);
    target.between = between_files;
    target.arg = &b;
    builder_begin(&b.builder, &target, list, base->index, mark->index, compacted,
                  c->options.build_bytes);
    b.builder.part.region.pool = c->options.pool;
    b.builder.await_room = folding_await_room;
    b.builder.arg = c;
    status = log_read(c->log, c->options.wal, &place, base->index, mark->index,
                      build_entry, &b, error);
    if (status == T4_OK && c->survey.compacted != compacted) /* the next try knows it */
        status =
            error_set(error, T4_E_INVALID,
                      "the log is compacted to revision %" PRId64 " instead of %" PRId64,
                      c->survey.compacted, compacted);
    if (status == T4_OK)
        status = builder_end(&b.builder, error);
    builder_free(&b.builder);
    return status;
}

static void
fill(const struct checkpointer *c, const struct checkpoint_mark *mark,
     const struct run_list *list, struct checkpoint_object *o)
{
    const struct manifest_object *m = objectlog_manifest(c->log);

    *o = (struct checkpoint_object){.cluster_id = m->cluster_id,
                                    .lineage = m->lineage,
                                    .generation = c->options.generation > m->generation
                                                      ? c->options.generation
                                                      : m->generation,
                                    .term = c->options.term,
                                    .index = mark->index,
                                    .revision = c->survey.revision,
                                    .compacted = c->survey.compacted,
                                    .time_ms = c->survey.time_ms,
                                    .place = mark->place,
                                    .n_runs = list->n};
    memcpy(o->run, list->run, list->n * sizeof o->run[0]);
}

void
checkpoint_pack(const struct checkpoint_object *c, char key[CHECKPOINT_KEY_BYTES],
                struct buffer *object, uint8_t sha[HASH_BYTES])
{
    checkpoint_encode(object, c);
    sha256(buffer_slice(object), sha);
    checkpoint_key(key, c->term, c->revision, c->index);
}

t4_status
checkpoint_put(struct objectlog *log, const struct checkpoint_object *o,
               uint8_t sha[SHA256_BYTES], struct error *error)
{
    struct buffer object = {0};
    char key[CHECKPOINT_KEY_BYTES];
    t4_status status;

    checkpoint_pack(o, key, &object, sha);
    status = objectlog_create(log, key, buffer_slice(&object), error);
    buffer_free(&object);
    return status;
}

static void
report(struct checkpointer *c, const struct checkpoint_object *o, uint64_t began)
{
    struct metrics *m = c->options.metrics;
    char runs[24];

    snprintf(runs, sizeof runs, "%" PRIu32, o->n_runs);
    LOG_INFO("checkpoint", "index", log_u64(o->index).text, "revision",
             log_i64(o->revision).text, "runs", runs, NULL);
    if (m != NULL) {
        metric_add(m, METRIC_CHECKPOINTS, 1);
        metric_observe(m, METRIC_CHECKPOINT_SECONDS, checkpointer_now(c) - began);
    }
}

t4_status
publish(struct checkpointer *c, const struct checkpoint_mark *mark,
        const struct checkpoint_object *base, struct error *error)
{
    uint64_t began = checkpointer_now(c);
    struct checkpoint_object o;
    struct manifest_object next;
    struct run_list list;
    uint8_t sha[SHA256_BYTES];
    bool is_changed;
    t4_status status = mark->compacted == 0 || base != NULL
                           ? publish_survey(c, mark->index, error)
                           : T4_OK;

    if (status != T4_OK)
        return status;
    status = build(c, &list, mark,
                   base != NULL ? base : &objectlog_manifest(c->log)->newest, error);
    if (status != T4_OK)
        return error_wrap(error, "the checkpoint at entry %" PRIu64, mark->index), status;
    take_finished_folds(c, &list);
    fill(c, mark, &list, &o);
    status = checkpoint_put(c->log, &o, sha, error);
    if (status != T4_OK)
        return status;
    next = *objectlog_manifest(c->log);
    is_changed = !runs_are_same(&o, &next.newest);
    list_add(&next, &o, sha);
    status = publish_manifest(c, &next, error);
    if (status != T4_OK)
        return status;
    if (is_changed)
        c->changed = o.index;
    folding_follow_manifest(c);
    c->dirty = true;
    c->renew_ns = 0;
    c->survey = (struct survey){.index = o.index,
                                .revision = o.revision,
                                .compacted = o.compacted,
                                .time_ms = o.time_ms};
    report(c, &o, began);
    return T4_OK;
}

/* Checks that the index of every run exists.  CORRUPT: one is missing or damaged. */
static t4_status
look_at_runs(struct checkpointer *c, const struct checkpoint_object *o,
             struct error *error)
{
    t4_status status = T4_OK;

    for (uint32_t i = 0; i < o->n_runs && status == T4_OK; i++) {
        struct run_index run;

        status = run_fetch(c->log, &o->run[i], &run, error);
        if (status == T4_OK)
            run_index_free(&run);
    }
    return status;
}

t4_status
publish_without_damaged(struct checkpointer *c, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(c->log);
    struct manifest_object next = *m;
    struct checkpoint_object o = m->newest;
    struct error reason;
    uint32_t i = 0;
    t4_status status = look_at_runs(c, &o, &reason);

    if (status == T4_OK)
        return T4_OK;
    /* Never go back past a restore: that would undo it. */
    while (status == T4_E_CORRUPT && !checkpoint_is_restored(&m->checkpoint[i]) &&
           ++i < m->n_checkpoints) {
        status = objectlog_fetch_checkpoint(c->log, &m->checkpoint[i], &o, error);
        if (status == T4_OK)
            status = o.place.next_slot >= m->archive.next_slot
                         ? look_at_runs(c, &o, error)
                         : T4_E_CORRUPT;
    }
    if (status == T4_E_CORRUPT)
        return T4_OK; /* none is whole: whatever needs one will report the damage */
    if (status != T4_OK)
        return status;
    LOG_WARN("the newest checkpoint is damaged; continuing from an older one", "reason",
             reason.message, "revision", log_i64(o.revision).text, NULL);
    list_begin_at(&next, i, &o);
    return publish_manifest(c, &next, error);
}

/* Gives up the log below the oldest kept checkpoint, which nobody needs any more. */
static t4_status
cut_log(struct checkpointer *c, struct manifest_object *next, bool *changed,
        struct error *error)
{
    struct checkpoint_object oldest;
    const struct chain_floor *place = &oldest.place;
    t4_status status = objectlog_fetch_checkpoint(
        c->log, &next->checkpoint[next->n_checkpoints - 1], &oldest, error);

    if (status != T4_OK)
        return status;
    /* This only cuts archives, and they end at the floor. */
    if (place->next_slot >= next->floor.next_slot)
        place = &next->floor;
    if (c->options.remembered != NULL &&
        c->options.remembered(c->options.arg) < place->last_index)
        c->dirty = true; /* try again in the next round */
    else if (place->next_slot > next->archive.next_slot ||
             place->last_index > next->archive.last_index) {
        next->archive = *place;
        *changed = true;
    }
    return T4_OK;
}

/* What the last round has kept beside the present state. */
static uint64_t
history_bytes(struct checkpointer *c, const struct manifest_object *m)
{
    uint64_t kept = c->collector.result.kept_bytes;
    uint64_t present = checkpoint_bytes(&m->newest) + folding_unnamed_bytes(c);

    return kept > present ? kept - present : 0;
}

/*
 * Takes off enough checkpoints for the history to fit its share of the disk.  This assumes that they
 * are of equal size; the next round measures again.
 */
static bool
trim_to_limit(struct checkpointer *c, struct manifest_object *m, uint32_t n,
              uint64_t bytes)
{
    /* No write may come to push the one before the newest off the list. */
    if (checkpointer_fills_disk(c))
        return list_trim_all(m);
    return list_trim(m, n - (uint32_t)(n * c->space.history_bytes / bytes));
}

t4_status
publish_retirement(struct checkpointer *c, struct window *w, struct error *error)
{
    struct manifest_object next;
    uint64_t bytes = history_bytes(c, objectlog_manifest(c->log));
    bool is_over_limit = bytes > c->space.history_bytes, changed, is_shorter = false;
    bool had_aside = c->collector.aside != NULL;
    t4_status status;

    if (c->options.filling != NULL && c->options.filling(c->options.arg)) {
        c->dirty = true; /* try again in a later round */
        return T4_OK;
    }
    status = window_measure(c, w, error);
    if (status == T4_OK)
        status = window_archive(c, w, false, error);
    if (status == T4_OK)
        status = aside_shorten(c, w, is_over_limit, &is_shorter, error);
    if (status == T4_OK && is_shorter)
        status = aside_save_shorter(c, error);
    if (status != T4_OK)
        return status;
    next = *objectlog_manifest(c->log);
    is_over_limit &= !had_aside && next.n_checkpoints > 0; /* that goes first */
    changed = list_retire(&next, w->end_ms, w->length_ms);
    if (is_over_limit)
        changed |=
            trim_to_limit(c, &next, objectlog_manifest(c->log)->n_checkpoints, bytes);
    if (is_over_limit || list_oldest_serves(&next, w->end_ms, w->length_ms))
        status = cut_log(c, &next, &changed, error);
    if (status == T4_E_CORRUPT && changed)
        status = T4_OK; /* the damaged checkpoint will come off the list in its turn */
    if (status != T4_OK || !changed)
        return status;
    status = window_check_last(c, &next, error);
    if (status == T4_OK)
        status = publish_manifest(c, &next, error);
    c->dirty |= status == T4_OK;
    return status;
}

void
publish_retirement_of_damaged(struct checkpointer *c)
{
    struct error error;

    /*
     * If the newest one is damaged, an older one may be needed: see
     * publish_without_damaged().
     */
    if (look_at_runs(c, &objectlog_manifest(c->log)->newest, &error) != T4_OK)
        return;
    (void)publish_retirement(c, &(struct window){0},
                             &error); /* if this fails, the next round tries again */
}

/*
 * Deletes what `next` no longer lists, before it is written.  The checkpoint objects go first.  A
 * fork that has read one has its hold by then, which stops the second round.
 */
static t4_status
make_room_for(struct collector *g, const struct manifest_object *next,
              struct error *error)
{
    t4_status status;

    g->assumed = next;
    g->only_checkpoints = true;
    status = collect(g, true, error);
    g->only_checkpoints = false;
    if (status == T4_OK && g->result.paused == GC_RUNS)
        status = collect(g, true, error);
    g->assumed = NULL;
    return status;
}

static t4_status
publish_in_full_store(struct checkpointer *c, struct collector *g,
                      struct manifest_object *next, struct error *error)
{
    t4_status status = publish_manifest(c, next, error);

    if (status != T4_E_NOSPACE)
        return status;
    status = make_room_for(g, next, error);
    if (status == T4_OK && objectlog_manifest(c->log)->counter != next->counter)
        status = error_set(error, T4_E_UNAVAILABLE, "a server has changed the manifest");
    if (status == T4_OK)
        status = publish_manifest(c, next, error);
    return status == T4_OK
               ? T4_OK
               : error_hint(error, "the manifest may still list deleted history: run the "
                                   "same command again once the bucket accepts writes");
}

t4_status
publish_retirement_by_hand(struct collector *g, const struct gc_options *o,
                           struct error *error)
{
    struct checkpointer *c = checkpointer_new(&(struct checkpointer_options){
        .env = o->env, .term = g->term, .set.retention_ns = o->retention_ns});
    struct manifest_object before, next;
    const struct registry *registry;
    struct window w = {0};
    bool changed = false, again = true, is_shorter = false;
    t4_status status = pins_read(g, false, &registry, error);

    c->log = c->collector.log = g->log;
    c->collector.plan = g->plan;
    if (status == T4_OK)
        status = aside_read(&c->collector, objectlog_manifest(g->log), error);
    if (status == T4_OK)
        status = window_measure(c, &w, error);
    if (status == T4_E_DENIED && o->dry_run) /* it could only not store the ages */
        status = T4_OK;
    if (status == T4_OK && g->result.paused == GC_RUNS)
        status = window_archive(c, &w, true, error);
    if (status == T4_OK && g->result.paused == GC_RUNS)
        status = aside_shorten(c, &w, false, &is_shorter, error);
    before = next = *collector_manifest(g);
    while (status == T4_OK && g->result.paused == GC_RUNS && again) {
        again = list_retire(&next, w.end_ms, w.length_ms);
        if (!again && list_oldest_serves(&next, w.end_ms, w.length_ms))
            status = cut_log(c, &next, &again, error);
        changed |= again;
    }
    /* Without a server's disk, only the history can bring back a lost file (I16). */
    if (status == T4_OK && (changed || is_shorter))
        status = window_read_newest(c, 0, NULL, error);
    if (status == T4_OK && objectlog_manifest(g->log)->counter != before.counter)
        status = error_set(error, T4_E_UNAVAILABLE, "a server has changed the manifest");
    for (uint32_t i = next.n_checkpoints; status == T4_OK && i < before.n_checkpoints;
         i++)
        o->retiring(o->arg, &before.checkpoint[i]);
    if (o->dry_run) { /* the preview of the removal goes by the shorter record */
        g->plan->manifest = next;
        g->aside = c->collector.aside;
        c->collector.aside = nullptr;
        g->aside_is_assumed = true;
    } else if (status == T4_OK && is_shorter) {
        status = aside_save_shorter(c, error);
    }
    if (status == T4_OK && changed && !o->dry_run)
        status = publish_in_full_store(c, g, &next, error);
    c->log = NULL;
    checkpointer_free(c);
    return status;
}
