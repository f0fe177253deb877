/*
 * heal.c - replaces the damaged log of a single server, if the store has what it lacks (I3).
 *
 * The new log has the chain's entries up to the damage, and the old log's after it.  So writes
 * that were never uploaded survive, and the join that follows sees an ordinary log.  Nothing
 * on the disk changes before the store has shown that it has those entries.  With
 * --accept-loss, it need only have those that the disk still shows.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/units.h"
#include "log/leadership/leadership_int.h"

/* A read of the chain after the newest checkpoint. */
struct reading {
    struct leadership *l;
    uint64_t end;        /* the last entry so far */
    uint64_t own_end;    /* up to here, the chain has the entries that this log had */
    uint64_t term;       /* no entry of this log had a higher one; 0: unknown */
    uint64_t foreign;    /* the first entry of the chain with a higher term; 0: none */
    uint64_t generation; /* of the chain's last reset entry; 0: none was read */
    uint64_t last;       /* take() gets the entries up to here */
    uint64_t taken;      /* the last one that it has accepted */
    bool met_damage;     /* the entries before a damaged segment are good all the same */
    wal_replay_fn *take;
    void *arg;
};

/* A later leader may have given the same indexes to other entries. */
static void
reach(struct reading *r, uint64_t index, uint64_t term)
{
    r->end = index;
    if (r->l->options.built_in || term <= r->l->memory.led_term)
        r->own_end = index;
}

static t4_status
on_entry(void *arg, uint64_t index, struct t4_slice entry, const struct segment *segment,
         struct error *error)
{
    struct reading *r = arg;
    struct entry e;
    t4_status status;

    CHECK(entry_head(entry, &e)); /* the reader has checked it */
    if (r->foreign == 0 && r->term != 0 && e.term > r->term)
        r->foreign = index;
    if (e.kind == ENTRY_RESET)
        r->generation = e.reset.generation;
    reach(r, index, segment->term);
    if (index > r->last)
        return T4_OK;
    status = r->take(r->arg, index, entry, error);
    if (status == T4_OK)
        r->taken = index;
    return status;
}

static const struct checkpoint_object *
newest(const struct leadership *l)
{
    static const struct checkpoint_object none;
    const struct manifest_object *m = objectlog_manifest(l->chain);

    return m->n_checkpoints > 0 ? &m->newest : &none;
}

static t4_status
read_chain(struct reading *r, struct error *error)
{
    const struct checkpoint_object *c = newest(r->l);
    struct objectlog_tail tail;
    t4_status status;

    if (r->l->found != OBJECTLOG_COMPLETE)
        return T4_OK;
    reach(r, c->index, c->term);
    objectlog_begin_at(r->l->chain, &c->place);
    status = objectlog_read(r->l->chain, on_entry, r, &tail, error);
    r->met_damage = status == T4_E_CORRUPT && objectlog_failed_slot(r->l->chain) != 0;
    return status;
}

static t4_status
fetch(void *l, uint64_t last, wal_replay_fn *take, void *arg, struct error *error)
{
    struct reading r = {.l = l, .last = last, .take = take, .arg = arg};
    t4_status status = read_chain(&r, error);

    return r.met_damage && r.taken == last ? T4_OK : status;
}

/* True if the store's history has gone on without this log's entries up to `index`. */
static bool
has_replaced(const struct reading *chain, uint64_t index)
{
    return chain->foreign != 0 && chain->foreign <= index;
}

/*
 * True if t4 recover has given up this log's end.  A built-in store may be several terms behind its
 * server, so the terms do not show that, and the reset entry would be taken to fill the gap.
 */
static bool
was_given_up(const struct reading *chain, const struct wal_remains *r)
{
    return chain->l->options.built_in && r->has_end &&
           chain->generation > r->generation &&
           objectlog_lock(chain->l->chain)->writer == BY_RECOVERY;
}

/* True if the chain has every entry that the log or the engine still shows. */
static bool
has_all_remains(const struct reading *chain, const struct wal_remains *r,
                uint64_t flushed)
{
    return r->has_end && larger(r->last, flushed) <= chain->own_end;
}

static bool
has_every_write(const struct reading *chain, const struct wal_remains *r,
                uint64_t flushed)
{
    const struct leadership *l = chain->l;
    const struct lock_object *lock = objectlog_lock(l->chain);

    if (l->found != OBJECTLOG_COMPLETE || chain->end < flushed ||
        chain->end < l->memory.place.last_index || chain->end < lock->released_index ||
        chain->end < (l->memory.rule == RULE_OBJECT ? r->object_frontier : r->last))
        return false;
    if (!r->has_end && r->proven_term != 0 && r->proven_term == l->memory.led_term &&
        r->proven_last <= chain->own_end)
        return true;
    if (l->options.built_in) /* on a full disk, it leads without the lock */
        return lock->released && l->memory.lock_counter > 0 && l->memory.led_term == 0;
    return l->memory.rule == RULE_OBJECT || (lock->released && turn_is_ours(l));
}

static bool
fills_gap(const struct reading *chain, const struct wal_remains *r, uint64_t flushed)
{
    bool was_uploaded =
        r->after <= chain->l->memory.place.last_index || r->after <= r->object_frontier;

    /* An engine that is ahead of the log will be discarded. */
    return r->has_end && r->after <= (was_uploaded ? chain->end : chain->own_end) &&
           (flushed <= r->last || flushed <= chain->own_end);
}

/* Copies no more than the engine, the join and the next checkpoint will read. */
static uint64_t
choose_base(const struct leadership *l, const struct wal_remains *r, uint64_t flushed)
{
    uint64_t needed = smaller(smaller(flushed, l->memory.place.last_index), r->last);

    return smaller(newest(l)->index, needed > r->after ? needed : r->after);
}

static t4_status
skip_entry(void *, uint64_t, struct t4_slice, struct error *)
{
    return T4_OK;
}

t4_status
leadership_check_log(const struct leadership *l, struct wal *wal, uint64_t flushed,
                     struct error *error)
{
    uint64_t place = l->memory.place.last_index, last = wal_last_index(wal);
    /* If the log has lost uploaded entries, the join compares older ones with the store. */
    uint64_t from = place > last && wal_has(wal, last) ? wal_first_index(wal) - 1
                                                       : place - wal_has(wal, place);
    t4_status status =
        wal_replay(wal, from, smaller(flushed, last), skip_entry, NULL, error);

    return status == T4_E_NOTFOUND ? T4_OK : status;
}

t4_status
leadership_heal_log(struct leadership *l, const struct wal_options *options,
                    uint64_t flushed, bool *keeps_engine, char **folder,
                    struct error *error)
{
    const struct error damage = *error;
    struct wal_repair plan = {.fetch = fetch, .arg = l};
    struct reading chain = {.l = l};
    t4_status status = wal_find_remains(options, &plan.remains, error);

    *folder = NULL;
    *keeps_engine = false;
    if (status == T4_OK)
        status = leadership_identify(l, &(struct leadership_ids){0}, error);
    l->opened = false; /* the repair may take long */
    if (status == T4_OK)
        status = acquire_check_store(l, error);
    if (status == T4_OK && plan.remains.has_end)
        chain.term =
            larger(plan.remains.term, larger(l->memory.led_term, l->memory.place.term));
    if (status == T4_OK)
        status = read_chain(&chain, error);
    /* Part of a chain cannot show that it has every write, but it may fill the gap. */
    if (chain.met_damage && fills_gap(&chain, &plan.remains, flushed) &&
        chain.foreign == 0 && newest(l)->index <= plan.remains.last)
        status = T4_OK;
    else if (chain.met_damage && l->options.set.accept_loss &&
             has_all_remains(&chain, &plan.remains, flushed))
        return wal_set_aside(options, l->data_dir, folder, error);
    if (status == T4_OK) {
        /* After a re-seed, the store may have other entries than those that we uploaded. */
        bool is_forked = has_replaced(
            &chain, larger(l->memory.place.last_index, plan.remains.object_frontier));
        bool can_repair = !is_forked && fills_gap(&chain, &plan.remains, flushed);

        if (was_given_up(&chain, &plan.remains))
            return wal_set_aside(options, l->data_dir, folder, error);
        if (!is_forked && has_every_write(&chain, &plan.remains, flushed) &&
            (!can_repair || newest(l)->index > plan.remains.last))
            return wal_set_aside(options, l->data_dir, folder, error);
        if (!can_repair && l->options.set.discard_divergent_tail &&
            (is_forked || has_replaced(&chain, plan.remains.last)))
            return wal_set_aside(options, l->data_dir, folder, error);
        if (!can_repair) {
            *error = damage;
            return error->status;
        }
        plan.base = choose_base(l, &plan.remains, flushed);
        *keeps_engine = plan.base <= flushed && flushed <= plan.remains.last;
        status = wal_repair(options, l->data_dir, &plan, folder, error);
    }
    if (status == T4_OK)
        return T4_OK;
    error_wrap(error, "%s; cannot repair it from the object store", damage.message);
    if (error->hint[0] == '\0')
        error_hint(error, "start again once the store answers and the disk has room");
    return status;
}
