/*
 * forgetting.c - the checkpointer's work for t4 forget.
 *
 * It stores the request in the manifest, makes a clean checkpoint unless there is one, reads the
 * newest one, takes everything older off the list, and deletes it.  Each step follows from what
 * the store has, so any leader can go on.  Other work runs between the steps.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "data/checkpoint/checkpoint_int.h"

#define LOOK_NS (SECOND / 10) /* at a fold or an upload */
#define WAIT_NS (2 * SECOND)  /* for anything else */
#define READ_NS (2 * SECOND)  /* of reading files, before other work has a turn */
#define FILES_AHEAD 8u

static bool
reaches_beyond(const struct forgetting *f, uint64_t index)
{
    return f->index > index || f->compacted_by > index;
}

void
checkpointer_forget(struct checkpointer *c, const struct forgetting *request)
{
    mutex_lock(&c->lock);
    /* The caller repeats it, so it can wait until we have heard of its upload. */
    if (request->number > c->forget.wanted.number &&
        !reaches_beyond(request, c->mark.index)) {
        c->forget.wanted = *request;
        c->forget.due_ns = 0;
    }
    mutex_unlock(&c->lock);
    lazy_wake(&c->thread);
}

/* A request that has arrived meanwhile does not wait. */
static t4_status
come_back(struct checkpointer *c, uint64_t ns)
{
    uint64_t stored = objectlog_manifest(c->log)->forgetting.number;

    mutex_lock(&c->lock);
    c->forget.due_ns = c->forget.wanted.number > stored ? 0
                       : ns == UINT64_MAX               ? ns
                                                        : checkpointer_now(c) + ns;
    mutex_unlock(&c->lock);
    return T4_OK;
}

void
forgetting_open(struct checkpointer *c)
{
    c->forget.cut.n_kept = 0; /* a restore may have brought old runs back */
    come_back(c, objectlog_manifest(c->log)->forgetting.number > 0 ? 0 : UINT64_MAX);
}

/* Tells the command why it waits.  This is only a hint, so a failure does not matter. */
static void
say(struct checkpointer *c, const char *problem)
{
    struct forget_state *s = &c->forget;

    if (strncmp(s->said, problem, sizeof s->said - 1) != 0 &&
        forget_write_report(c->log, &objectlog_manifest(c->log)->forgetting, problem,
                            false, &(struct error){0}) == T4_OK)
        snprintf(s->said, sizeof s->said, "%s", problem);
}

static t4_status
wait_for(struct checkpointer *c, const char *problem)
{
    say(c, problem);
    return come_back(c, WAIT_NS);
}

static t4_status
wait_for_removal(struct checkpointer *c)
{
    return wait_for(c, c->collector.result.paused == GC_HELD
                           ? "a fork or a copy holds the store; if it was killed, run "
                             "t4 gc --drop-holds"
                           : "the list of branches is lost; run t4 recover");
}

static t4_status
await_new_entry(struct checkpointer *c, uint64_t after)
{
    c->options.advance(c->options.arg, after + 1);
    return come_back(c, LOOK_NS);
}

static t4_status
swap(struct checkpointer *c, struct manifest_object *next, struct error *error)
{
    t4_status status = publish_manifest(c, next, error);

    if (status != T4_OK)
        return status;
    c->forget.cut.n_kept = 0;
    c->forget.said[0] = '\0';
    file_set_free(&c->forget.read);
    checkpointer_tell_covered(c);
    return come_back(c, 0);
}

/* A later request never takes back a part of an earlier one. */
static t4_status
store_request(struct checkpointer *c, struct forgetting wanted, struct error *error)
{
    struct manifest_object next = *objectlog_manifest(c->log);
    const struct forgetting *old = &next.forgetting;

    CHECK(wanted.number > old->number);
    if (objectlog_lock(c->log)->data_format < DATA_FORMAT_FORGETTING)
        objectlog_look_at_lock(c->log, error);
    if (objectlog_lock(c->log)->data_format < DATA_FORMAT_FORGETTING) /* I15 */
        return error_set(error, T4_E_UNAVAILABLE,
                         "the store does not have data format %u yet",
                         DATA_FORMAT_FORGETTING);
    if (old->index > wanted.index) {
        wanted.index = old->index;
        wanted.time_ms = old->time_ms;
    }
    if (old->revision > wanted.revision)
        wanted.revision = old->revision;
    if (old->compacted_by > wanted.compacted_by)
        wanted.compacted_by = old->compacted_by;
    next.forgetting = wanted;
    return swap(c, &next, error);
}

/* --- a clean checkpoint ------------------------------------------------------------- */

static t4_status
make_checkpoint(struct checkpointer *c, struct error *error)
{
    uint64_t newest = objectlog_manifest(c->log)->newest.index;

    if (checkpointer_newest_mark(c).index <= newest)
        return await_new_entry(c, newest);
    come_back(c, LOOK_NS);
    return checkpointer_publish_now(c, NULL, error);
}

static t4_status
begin_fold(struct checkpointer *c, struct error *error)
{
    const struct checkpoint_object *newest = &objectlog_manifest(c->log)->newest;
    uint64_t bytes = checkpoint_bytes(newest);

    if ((c->space.live_bytes < bytes ? c->space.live_bytes : bytes) > c->space.room)
        return wait_for(c, "the disk has no room for a new checkpoint; free some space");
    folding_cancel(c);
    c->forget.fold = (struct forget_fold){objectlog_manifest(c->log)->forgetting.number,
                                          newest->index + 1};
    come_back(c, LOOK_NS);
    return folding_begin(c, newest->n_runs, error);
}

/* Sets forget.cut, or else works towards a checkpoint at which it can. */
static t4_status
prepare_cut(struct checkpointer *c, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(c->log);
    struct forget_cut cut;
    bool has_ended, can_fold = m->newest.index >= m->forgetting.compacted_by &&
                               m->newest.compacted >= m->forgetting.revision;
    t4_status status;

    if (c->forget.fold.number == m->forgetting.number &&
        folding_has_base(c, c->forget.fold.index, &has_ended))
        return has_ended ? make_checkpoint(c, error) : come_back(c, LOOK_NS);
    status = forget_find_cut(c->log, &m->forgetting, &cut, error);
    if (status != T4_OK)
        return status;
    if (cut.n_kept == 0)
        return can_fold && cut.n_clean == 0 ? begin_fold(c, error)
                                            : make_checkpoint(c, error);
    /* At once, because an ordinary archive could reach across the cut. */
    while (status == T4_OK && !list_is_reached(&cut.first, &m->floor))
        status = archive_up_to(c, cut.first.index, error);
    if (status == T4_E_NOTFOUND)
        status = T4_OK;
    if (m->floor.next_slot < cut.place.next_slot) /* only fences are in between */
        cut.place = m->floor;
    if (status == T4_OK)
        c->forget.cut = cut;
    return status == T4_OK ? come_back(c, 0) : status;
}

/* --- reading it --------------------------------------------------------------------- */

static bool
was_read(const struct checkpointer *c, const struct run_sst *f)
{
    return file_set_has(&c->forget.read, f->info.sha256, f->term, f->index);
}

/* OBJECT_ENOUGH: it is time for other work. */
static t4_status
read_run(struct checkpointer *c, const struct checkpoint_run *name, uint64_t until_ns,
         struct error *error)
{
    struct buffer object = {0};
    struct run_index run;
    t4_status status = run_fetch(c->log, name, &run, error);

    if (status != T4_OK)
        return status;
    for (size_t k = 0, ahead = 0; status == T4_OK && k < run.n; k++) {
        const struct run_sst *f = &run.sst[k];

        if (was_read(c, f))
            continue;
        for (ahead = ahead > k ? ahead : k + 1; ahead < run.n && ahead <= k + FILES_AHEAD;
             ahead++)
            if (!was_read(c, &run.sst[ahead]))
                run_prefetch_file(c->log, &run.sst[ahead]);
        status = run_check_file(c->log, &run, k, &c->options.copy, &object, error);
        if (status == T4_OK)
            file_set_insert(&c->forget.read, f->info.sha256, f->term, f->index);
        if (status == T4_OK)
            status = checkpointer_now(c) < until_ns ? checkpointer_between(c, error)
                                                    : OBJECT_ENOUGH;
    }
    object_ahead_end(c->options.store);
    buffer_free(&object);
    run_index_free(&run);
    return status;
}

/* The history may be the last source of a lost file (I16).  OBJECT_ENOUGH: some files are left. */
static t4_status
read_newest(struct checkpointer *c, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(c->log);
    uint64_t until_ns = checkpointer_now(c) + READ_NS;
    struct checkpoint_object o;
    t4_status status = objectlog_fetch_checkpoint(c->log, &m->checkpoint[0], &o, error);

    for (uint32_t i = o.n_runs; status == T4_OK && i-- > 0;)
        status = read_run(c, &o.run[i], until_ns, error);
    return status;
}

/* --- giving the rest up ------------------------------------------------------------- */

static t4_status
unlist(struct checkpointer *c, struct error *error)
{
    const struct checkpointer_options *o = &c->options;
    const struct forget_cut *cut = &c->forget.cut;
    const struct registry *registry;
    struct manifest_object next;
    t4_status status = read_newest(c, error);

    if (status == OBJECT_ENOUGH)
        return come_back(c, 0);
    if (status == T4_OK)
        status = pins_read(&c->collector, false, &registry, error);
    if (status != T4_OK)
        return status;
    if (c->collector.result.paused != GC_RUNS)
        return wait_for_removal(c);
    if (o->filling != NULL && o->filling(o->arg))
        return wait_for(c, "a server is still loading a checkpoint");
    /* Our own next start must find its place in the log.  An upload saves that place. */
    if (o->remembered != NULL && o->remembered(o->arg) < cut->place.last_index)
        return await_new_entry(c, checkpointer_newest_mark(c).index);
    next = *objectlog_manifest(c->log);
    CHECK(manifest_lists(&next, cut->first.term, cut->first.index));
    while (next.checkpoint[next.n_checkpoints - 1].index < cut->first.index)
        list_take_off(&next, next.n_checkpoints - 1);
    if (cut->place.next_slot >= next.archive.next_slot)
        next.archive = cut->place;
    next.forgetting.is_unlisted = true;
    return swap(c, &next, error);
}

static t4_status
delete_unlisted(struct checkpointer *c, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(c->log);
    bool is_pinned;
    t4_status status;

    if (forget_is_done(c->log))
        return come_back(c, UINT64_MAX);
    is_pinned = forget_is_pinned(c->log, &m->forgetting);
    c->listed_ns = 0; /* so the round lists all slots */
    if ((status = checkpointer_do(c, WORK_COLLECT, error)) != T4_OK)
        return status;
    if (c->collector.result.paused != GC_RUNS)
        return wait_for_removal(c);
    if (!collector_has_finished(&c->collector, m))
        return wait_for(c, "the store is full");
    status = forget_write_report(c->log, &m->forgetting, "", is_pinned, error);
    return status == T4_OK ? come_back(c, UINT64_MAX) : status;
}

/* After a forced promotion or another loss, new entries use the request's indexes again. */
static t4_status
shorten_request(struct checkpointer *c, uint64_t end, struct error *error)
{
    struct manifest_object next = *objectlog_manifest(c->log);

    if (next.forgetting.index > end)
        next.forgetting.index = end;
    next.forgetting.compacted_by = end;
    return swap(c, &next, error);
}

t4_status
forgetting_step(struct checkpointer *c, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(c->log);
    const struct forget_cut *cut = &c->forget.cut;
    uint64_t end = checkpointer_newest_mark(c).index;
    struct forgetting wanted;
    t4_status status;

    mutex_lock(&c->lock);
    wanted = c->forget.wanted;
    mutex_unlock(&c->lock);
    if (reaches_beyond(&m->forgetting, end))
        return shorten_request(c, end, error);
    if (wanted.number > m->forgetting.number)
        return store_request(c, wanted, error);
    if (m->forgetting.number == 0)
        return come_back(c, UINT64_MAX);
    if (m->forgetting.is_unlisted)
        status = delete_unlisted(c, error);
    else if (cut->n_kept > 0 && manifest_lists(m, cut->first.term, cut->first.index))
        status = unlist(c, error);
    else
        status = prepare_cut(c, error);
    if (status == T4_E_CORRUPT)
        say(c, "the store is incomplete, so nothing is given up; run t4 recover");
    else if (status == T4_E_NOSPACE || status == T4_E_DENIED)
        say(c, "the store refuses a request; the leader's log says why");
    if (status != T4_OK && status != T4_E_PRECONDITION)
        error_wrap(error, "forgetting history");
    return status;
}
