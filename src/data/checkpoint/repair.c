/*
 * repair.c - decides when the store is repaired, and when history is given up.
 *
 * Whatever a hash proves is written again at once.  If that does not restore the present
 * state, a new checkpoint does: from the local log, or with a base from the engine.  None of
 * this harms a store that only seemed to miss an object.  Giving up history would, so that
 * waits until the loss has lasted (I8).  It is a swap of the manifest, which fails if another
 * server leads.  The intact objects of that history are only set aside (aside.h).
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/hints.h"
#include "base/log.h"
#include "base/memory.h"
#include "data/checkpoint/aside.h"
#include "data/checkpoint/checkpoint_int.h"

#define WAIT_INTERVALS 20u /* of least_interval_ns: 20 minutes by default */
#define WAIT_LEAST_NS (10 * SECOND)
#define LOOKS_PER_WAIT 5u
#define SUSPECTS_MAX 1024u /* files; the scrub reports the others again */
#define UPLOAD_NS (60 * SECOND)
#define RETURN_HINT                                                                      \
    "restore the object within --history-retention to get that history back"

/* --- reports ------------------------------------------------------------------------ */

/* [lock] */
static void
note_slot(struct repair_reports *r, uint64_t slot)
{
    for (uint32_t i = 0; i < r->n_slots; i++)
        if (r->slot[i] == slot)
            return;
    if (r->n_slots < REPORTED_SLOTS_MAX)
        r->slot[r->n_slots++] = slot;
}

void
checkpointer_mend(struct checkpointer *c, const struct store_damage *d)
{
    struct repair_state *r = &c->repair;
    struct file_name f;

    if (d->kind == DAMAGED_RECORD)
        return;
    mutex_lock(&c->lock);
    if (d->kind == DAMAGED_SEGMENT || d->kind == DAMAGED_ARCHIVE)
        note_slot(&r->reports, d->slot);
    else
        r->reports.checkpoints = true;
    if (sst_key_parse(slice_str(d->key), f.sha256, &f.term, &f.index) &&
        r->suspects.n < SUSPECTS_MAX)
        file_set_insert(&r->suspects, f.sha256, f.term, f.index);
    r->due_ns = 0;
    mutex_unlock(&c->lock);
    checkpointer_wake(c);
}

void
repair_suspect(struct checkpointer *c, unsigned work)
{
    struct repair_reports *r = &c->repair.reports;

    mutex_lock(&c->lock);
    r->raw_slots |= work == WORK_ARCHIVE;
    r->checkpoints |= work != WORK_ARCHIVE;
    r->newest_files |= (work & (WORK_FOLD | WORK_CHECKPOINT | WORK_FORGET)) != 0;
    c->repair.due_ns = 0;
    mutex_unlock(&c->lock);
}

/* --- is it lost? -------------------------------------------------------------------- */

t4_status
repair_fetch(struct checkpointer *c, const char *key, size_t limit, struct buffer *object,
             struct error *error)
{
    bool is_listed = false;
    t4_status status = checkpointer_between(c, error);

    if (status == T4_OK)
        status = objectlog_fetch(c->log, key, limit, object, error);
    if (status != T4_E_NOTFOUND)
        return status;
    status = objectlog_list(c->log, key, "", object_note_any, &is_listed, error);
    if (status != T4_OK)
        return status;
    return is_listed
               ? error_set(error, T4_E_UNAVAILABLE,
                           "the store lists the object %s, but does not return it", key)
               : error_set(error, T4_E_CORRUPT, "the object %s is missing", key);
}

static uint64_t
wait_ns(const struct checkpointer *c)
{
    uint64_t ns = WAIT_INTERVALS * c->options.least_interval_ns;

    return ns > WAIT_LEAST_NS ? ns : WAIT_LEAST_NS;
}

static bool
has_lasted(const struct repair_pass *p, const struct lasting_loss *loss)
{
    return p->began_ns - loss->since_ns >= wait_ns(p->c);
}

bool
repair_may_give_up(struct repair_pass *p, uint64_t id, const struct error *why)
{
    const struct repair_state *r = &p->c->repair;
    struct lasting_loss loss = {id, p->began_ns};

    for (size_t i = 0; i < r->n_losses; i++)
        if (r->loss[i].id == id)
            loss = r->loss[i];
    p->loss = mem_realloc(p->loss, (p->n_losses + 1) * sizeof loss);
    p->loss[p->n_losses++] = loss;
    if (p->is_manual || (p->is_final && has_lasted(p, &loss)))
        return true;
    p->pending = *why;
    return false;
}

/* --- the present state -------------------------------------------------------------- */

t4_status
repair_await_entry(struct checkpointer *c, uint64_t index, struct error *error)
{
    uint64_t until = checkpointer_now(c) + UPLOAD_NS;

    while (checkpointer_between(c, error) == T4_OK) {
        bool is_stored;

        c->options.advance(c->options.arg, index);
        mutex_lock(&c->lock);
        if (c->mark.index < index)
            condition_wait_for(&c->wake, &c->lock, SECOND / 20);
        is_stored = c->mark.index >= index;
        mutex_unlock(&c->lock);
        if (is_stored)
            return T4_OK;
        if (checkpointer_now(c) > until)
            return error_set(error, T4_E_TIMEOUT,
                             "the newest writes have not reached the object store");
    }
    return T4_E_CANCELLED;
}

struct rebasing {
    struct checkpointer *c;
    struct checkpoint_object base;
};

static t4_status
write_base(void *arg, const struct checkpoint_seed *state, struct sst_source records,
           struct error *error)
{
    struct rebasing *r = arg;
    struct checkpointer *c = r->c;
    uint64_t newest = objectlog_manifest(c->log)->newest.index;
    struct run_target target = checkpointer_target(c, c->log, newest + 1);

    if (state->index < newest)
        return error_set(error, T4_E_UNAVAILABLE,
                         "the storage engine has not reached the newest checkpoint yet");
    target.between = checkpointer_between;
    target.arg = c;
    r->base.index = state->index;
    return seed_write_base(&target, state, records, &r->base, error);
}

/* Makes a checkpoint that needs no earlier part of the store's log, or nothing earlier at all. */
static t4_status
checkpoint_anew(struct checkpointer *c, bool has_new_base, struct error *error)
{
    uint64_t least = objectlog_manifest(c->log)->newest.index + 1;
    struct rebasing r = {.c = c};
    struct error why = *error;
    t4_status status = T4_OK;

    if (c->options.advance == NULL)
        return error_hint(error,
                          "start the server that led last on its own data directory, "
                          "which repairs this; if that is lost, " RECOVER_HINT);
    if (c->options.suspects != NULL)
        c->options.suspects(c->options.arg);
    folding_cancel(c);
    if (has_new_base)
        status = c->options.read_engine(c->options.arg, write_base, &r, error);
    if (status == T4_OK)
        status =
            repair_await_entry(c, r.base.index > least ? r.base.index : least, error);
    if (status == T4_OK)
        status = checkpointer_publish_now(c, has_new_base ? &r.base : NULL, error);
    if (status != T4_OK)
        return error_wrap(error, "%.300s; making a checkpoint without it", why.message),
               status;
    LOG_WARN(has_new_base ? "wrote a new base from the storage engine"
                          : "wrote a checkpoint from the local log, to cover a gap",
             "reason", why.message, NULL);
    return T4_OK;
}

/* --- giving up ---------------------------------------------------------------------- */

/* Lets the log begin at the oldest checkpoint that covers the gap. */
static t4_status
cut_log_after(struct repair_pass *p, uint64_t gap_end, struct error *error)
{
    struct manifest_object *m = &p->next;
    struct checkpoint_object after = m->newest, o;

    for (uint32_t i = 1; i < m->n_checkpoints; i++) {
        t4_status status =
            objectlog_fetch_checkpoint(p->c->log, &m->checkpoint[i], &o, error);

        if (status == T4_OK && o.place.next_slot >= gap_end)
            after = o;
        else if (status != T4_OK && status != T4_E_CORRUPT)
            return status;
    }
    if (after.place.next_slot < m->archive.next_slot)
        return T4_OK;
    m->archive = after.place;
    if (m->floor.next_slot <= m->archive.next_slot)
        m->floor = m->archive;
    p->log_begins = after.revision;
    return T4_OK;
}

static t4_status
give_up(struct repair_pass *p, struct error *error)
{
    struct checkpointer *c = p->c;
    const struct manifest_object before = *objectlog_manifest(c->log);
    t4_status status = T4_OK;
    char revision[24];

    if (p->log_begins == 0 && p->next.n_checkpoints == before.n_checkpoints)
        return T4_OK;
    /* Our own next start must find its place in the log.  An upload saves that place. */
    if (p->log_begins != 0 && c->options.remembered != NULL &&
        c->options.remembered(c->options.arg) < p->next.archive.last_index)
        status = repair_await_entry(c, checkpointer_newest_mark(c).index + 1, error);
    c->collector.aside_state = ASIDE_UNREAD;
    if (status == T4_OK)
        status = aside_add(c->log, &before, &p->next, c->repair.gap.next_slot,
                           &c->repair.hopeless, error);
    if (status == T4_OK)
        status = publish_manifest(c, &p->next, error);
    if (status != T4_OK)
        return status;
    archive_note_floor(c);
    c->collector.fences_due_at = 1; /* the log may have been cut above raw segments */
    for (uint32_t i = 0; i < before.n_checkpoints; i++) {
        const struct checkpoint_name *name = &before.checkpoint[i];

        snprintf(revision, sizeof revision, "%" PRId64, name->revision);
        if (!manifest_lists(&p->next, name->term, name->index))
            LOG_WARN("set aside an older checkpoint, because an object is lost",
                     "revision", revision, "hint", RETURN_HINT, NULL);
    }
    snprintf(revision, sizeof revision, "%" PRId64, p->log_begins);
    if (p->log_begins != 0)
        LOG_WARN("set aside the log before a checkpoint, because an object is lost; of "
                 "earlier moments, only checkpoints can be restored",
                 "revision", revision, "hint", RETURN_HINT, NULL);
    return T4_OK;
}

/* --- taking back -------------------------------------------------------------------- */

/* Lets p->next begin with as much of the log that was set aside as has no gap. */
static t4_status
extend_log(struct repair_pass *p, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(p->c->log);
    struct manifest_object *next = &p->next;
    struct chain_floor end;
    t4_status status = T4_OK;

    p->reports.n_slots = p->aside->n_slots;
    memcpy(p->reports.slot, p->aside->slot, sizeof p->reports.slot);
    next->archive = p->aside->history.archive;
    if (p->drops_restore)
        status = cut_log_after(p, 0, error);
    if (status == T4_OK && next->archive.next_slot < m->archive.next_slot &&
        (status = repair_archives(p, next->archive, &end, error)) == T4_E_NOTFOUND) {
        status = cut_log_after(p, end.next_slot, error);
        if (next->archive.next_slot < end.next_slot)
            next->archive = m->archive;
    }
    if (next->archive.next_slot >= m->archive.next_slot)
        next->archive = m->archive;
    next->floor = m->floor;
    return status;
}

static t4_status
take_back(struct repair_pass *p, struct error *error)
{
    struct checkpointer *c = p->c;
    const struct manifest_object *m = objectlog_manifest(c->log);
    t4_status status = T4_OK;

    if (!aside_has_history(p->aside, m)) /* another repair has listed it */
        return aside_save(c, error);
    p->next = *m;
    if (aside_has_checkpoints(p->aside, m))
        status = repair_aside_checkpoints(p, error);
    if (status == T4_OK && p->aside->history.archive.next_slot < m->archive.next_slot)
        status = extend_log(p, error);
    /* Nothing depends on this, so an object that stays unreadable must not fail the round. */
    if (status != T4_OK)
        return p->is_manual || status == T4_E_PRECONDITION ? status : T4_OK;
    if (m->counter != p->next.counter || !list_has_more_history(&p->next, m))
        return T4_OK;
    if ((status = publish_manifest(c, &p->next, error)) != T4_OK)
        return status;
    LOG_INFO("history that was set aside can be restored again", NULL);
    *c->collector.aside = *p->aside;
    return aside_save(c, error);
}

static void
free_pass(struct repair_pass *p)
{
    file_set_free(&p->listed);
    file_set_free(&p->whole);
    file_set_free(&p->broken);
    buffer_free(&p->object);
    mem_free(p->aside);
    mem_free(p);
}

t4_status
repair_take_back(struct checkpointer *c, bool is_manual, struct error *error)
{
    const struct aside *aside = c->collector.aside;
    struct repair_pass *p;
    t4_status status;

    /* A new loss comes first, and the scrub may not know all of it yet. */
    if (aside == NULL || c->repair.n_losses > 0 ||
        !aside_may_return(aside, objectlog_manifest(c->log)))
        return T4_OK;
    p = mem_zalloc(sizeof *p);
    p->c = c;
    p->is_manual = is_manual;
    p->aside = mem_alloc(sizeof *aside);
    *p->aside = *aside;
    status = take_back(p, error);
    free_pass(p);
    return status == T4_E_CORRUPT ? T4_OK
                                  : status; /* the newest checkpoint is incomplete */
}

/* --- a pass ------------------------------------------------------------------------- */

static t4_status
run_pass(struct repair_pass *p, struct error *error)
{
    struct checkpointer *c = p->c;
    const struct manifest_object *m = objectlog_manifest(c->log);
    const struct chain_floor *gap = &c->repair.gap;
    struct error gap_why = {0};
    t4_status status = objectlog_check_term(c->log, c->options.term, error);

    if (status == T4_OK)
        status = repair_log(p, &gap_why, error);
    if (status == T4_OK && gap->next_slot > m->newest.place.next_slot) {
        *error = gap_why;
        status = checkpoint_anew(c, false, error);
    }
    if (status == T4_OK && p->reports.checkpoints) {
        status = repair_newest_checkpoint(p, error);
        if (status == T4_E_CORRUPT)
            status = checkpoint_anew(c, true, error);
        if (status == T4_OK)
            c->repair.patient_until_ns = 0;
    }
    p->next = *m;
    if (status == T4_OK && p->reports.checkpoints)
        status = repair_older_checkpoints(p, error);
    if (status == T4_OK && p->drops_restore)
        status = cut_log_after(p, 0, error);
    if (status == T4_OK && gap->next_slot != 0 &&
        repair_may_give_up(p, gap->next_slot, &gap_why))
        status = cut_log_after(p, gap->next_slot, error);
    return status == T4_OK ? give_up(p, error) : status;
}

static void
begin_pass(struct repair_pass *p)
{
    struct checkpointer *c = p->c;
    struct repair_state *r = &c->repair;

    p->began_ns = checkpointer_now(c);
    mutex_lock(&c->lock);
    p->reports = r->reports;
    r->reports = (struct repair_reports){0};
    r->due_ns = UINT64_MAX;
    mutex_unlock(&c->lock);
    for (size_t i = 0; i < r->n_losses; i++)
        p->is_final |= has_lasted(p, &r->loss[i]);
    p->is_final &= c->options.filling == NULL || !c->options.filling(c->options.arg);
    p->reports.raw_slots |= p->is_manual;
    p->reports.checkpoints |= r->n_losses > 0 || p->is_manual;
    /* What we give up may be the last source of another object that is lost too. */
    p->reports.newest_files |= p->is_final;
    if (p->is_final)
        file_set_free(&r->hopeless);
}

static void
repeat_pass(struct repair_pass *p)
{
    struct repair_state *r = &p->c->repair;

    mutex_lock(&p->c->lock);
    r->reports.raw_slots |= p->reports.raw_slots;
    r->reports.checkpoints |= p->reports.checkpoints;
    r->reports.newest_files |= p->reports.newest_files;
    for (uint32_t i = 0; i < p->reports.n_slots; i++)
        note_slot(&r->reports, p->reports.slot[i]);
    r->due_ns = 0;
    mutex_unlock(&p->c->lock);
    mem_free(p->loss);
}

static void
end_pass(struct repair_pass *p)
{
    struct checkpointer *c = p->c;
    struct repair_state *r = &c->repair;
    bool waits = p->pending.status != T4_OK;

    if (waits && r->n_losses == 0)
        LOG_WARN("a part of the history cannot be rebuilt, and will be set aside",
                 "reason", p->pending.message, "hint",
                 "restore the object to keep all history", NULL);
    mem_free(r->loss);
    r->loss = p->loss;
    r->n_losses = waits ? p->n_losses : 0;
    /* Their failures would only delay the other work. */
    r->blocked = waits ? r->blocked | (c->failing & (WORK_ARCHIVE | WORK_COLLECT)) : 0;
    if (p->n_losses == 0 && p->broken.n == 0)
        file_set_free(&r->hopeless);
    mutex_lock(&c->lock);
    snprintf(r->why, sizeof r->why, "%s", p->pending.message);
    if (r->due_ns != 0 && waits)
        r->due_ns = checkpointer_now(c) + wait_ns(c) / LOOKS_PER_WAIT;
    else if (r->due_ns != 0)
        file_set_free(&r->suspects);
    mutex_unlock(&c->lock);
}

t4_status
repair_step(struct checkpointer *c, bool is_manual, struct error *error)
{
    struct repair_pass *p = mem_zalloc(sizeof *p);
    t4_status status;

    p->c = c;
    p->is_manual = is_manual;
    begin_pass(p);
    status = run_pass(p, error);
    if (status == T4_OK)
        end_pass(p);
    else
        repeat_pass(p);
    if (p->yields)
        status = T4_OK;
    free_pass(p);
    return status;
}

void
repair_state_free(struct repair_state *r)
{
    file_set_free(&r->suspects);
    file_set_free(&r->hopeless);
    mem_free(r->loss);
}
