/*
 * recovery.c - frees a store that has lost all its members, or most of its voters.
 *
 * Surviving voters only need a lock that names them as members.  They then compare their logs
 * and jump the revisions, as after a crash of all servers.  The same lock lets restarted members
 * go on if they are too few, or if their logs are damaged.
 *
 * Without survivors, we take the lock under the rule LOCAL, which says that writes may be missing.
 * If we are interrupted, the next run goes on.  So does --take-over-now, which also jumps.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "log/leadership/recovery.h"

#include "base/hints.h"
#include "base/log.h"
#include "log/leadership/leadership_int.h"

#define CLAIM_SECONDS 75u /* a leader with members reads the lock once a minute */

static t4_status
note_entry(void *arg, uint64_t index, struct t4_slice bytes,
           const struct segment *segment, struct error *error)
{
    struct recovery *r = arg;

    r->writer = segment->writer;
    return last_entry_advance(&r->last, index, bytes, error);
}

static void
begin_at_checkpoint(struct objectlog *chain, struct recovery *r)
{
    const struct manifest_object *m = objectlog_manifest(chain);

    r->last.generation = m->generation;
    r->last.revision = 1;
    r->last.eras = m->eras;
    eras_cut(&r->last.eras, m->n_checkpoints > 0 ? m->newest.index : 0);
    if (m->n_checkpoints > 0) {
        r->last.index = m->newest.index;
        r->last.revision = m->newest.revision;
        r->last.time_ms = m->newest.time_ms;
        objectlog_begin_at(chain, &m->newest.place);
    }
}

t4_status
recovery_find_end(struct objectlog *chain, struct recovery *r, struct error *error)
{
    begin_at_checkpoint(chain, r);
    return objectlog_read(chain, note_entry, r, &(struct objectlog_tail){}, error);
}

t4_status
recovery_survey(struct objectlog *chain, struct recovery *r, struct log_survey *s,
                struct error *error)
{
    begin_at_checkpoint(chain, r);
    return survey_log(chain, note_entry, r, s, error);
}

/* Claims the lock. A live leader, or an election, changes it. */
static t4_status
check_is_dead(const struct recovery_options *o, struct objectlog *chain,
              struct error *error)
{
    t4_status status = objectlog_claim(chain, error);
    uint64_t counter = objectlog_lock(chain)->counter;

    for (unsigned left = CLAIM_SECONDS; left > 0 && status == T4_OK; left--) {
        o->wait_second(left);
        status = objectlog_look_at_lock(chain, error);
        if (status == T4_OK && objectlog_lock(chain)->counter != counter)
            status = T4_E_PRECONDITION;
    }
    if (status != T4_E_PRECONDITION)
        return status;
    error_set(error, T4_E_BUSY, "the cluster is running: %s holds the lock",
              objectlog_lock(chain)->address);
    return error_hint(error,
                      "it needs no recovery; check the network between its servers");
}

/* An interrupted run has erased the members, whatever they were. */
static bool
may_have_had_votes(const struct lock_object *l)
{
    return lock_has_votes(l) || lock_has_former_voters(l) ||
           (l->n_members == 0 && l->data_format >= DATA_FORMAT_VOTES);
}

/*
 * Lets the chain end before any damaged slots at its end.  Segments after a damaged or stray slot
 * cannot be applied, so they are an error, unless they may be given up too.
 */
static t4_status
read_to_damage(struct objectlog *chain, bool gives_up_segments, struct chain_end *end,
               struct recovery *r, struct error *error)
{
    struct log_survey s = {};
    t4_status status = recovery_survey(chain, r, &s, error);
    uint64_t slot = s.tail.next_slot, stray = s.end == END_STRAY_SLOT ? slot : 0;

    log_survey_free(&s);
    *end = s.rest;
    r->meets_lost_archive =
        status == T4_OK && s.end == END_LOST_ARCHIVE && !s.has_archived_slots;
    if (status == T4_OK && log_is_broken(&s) &&
        (s.end != END_DAMAGED_SLOT || slot < end->first))
        status = gives_up_segments && (s.end == END_DAMAGED_SLOT || stray != 0)
                     ? survey_end(chain, slot, end, error)
                     : error->status;
    if (stray != 0) {
        end->first = stray < end->first ? stray : end->first;
        end->n_damaged++;
    }
    if (status == T4_OK && chain_end_is_lost(end))
        objectlog_accept_loss(chain, &(struct objectlog_loss){.last_slot = end->last,
                                                              .has_damaged_end = true,
                                                              .damaged_from = end->first,
                                                              .stray_slot = stray});
    return status;
}

t4_status
recovery_give_up_damage(struct objectlog *chain, struct recovery *r, struct error *error)
{
    struct chain_end end = {0};
    t4_status status = read_to_damage(chain, true, &end, r, error);

    if (status == T4_OK && end.n_damaged > 0)
        LOG_WARN("giving up the damaged end of a log", "store",
                 object_url(objectlog_options(chain)->store), "newest_kept",
                 log_i64(r->last.revision).text, NULL);
    return status;
}

/* The lock, or a segment after a missing one, shows that the log went further. */
static bool
has_hole(const struct chain_end *end, const struct recovery *r)
{
    return end->known_index > r->last.index ||
           r->lock.released_revision > r->last.revision ||
           lock_shows_more(&r->lock, r->last.index, r->last.revision);
}

static t4_status
accept_loss(const struct recovery_options *o, struct objectlog *chain,
            const struct chain_end *end, struct recovery *r, struct error *error)
{
    bool loses_end = chain_end_is_lost(end) || has_hole(end, r);
    struct jump jump = loses_end ? objectlog_end_jump(chain, end)
                                 : (struct jump){.cause = JUMP_LOST_TAIL};
    t4_status status =
        o->wait_second != NULL && (r->lock.n_members > 0 ||
                                   ((loses_end || o->above > 0) && !r->lock.released))
            ? check_is_dead(o, chain, error)
            : T4_OK;
    /* A lock that was set back is behind the segments that we give up. */
    uint64_t term = end->highest_term + 1;
    struct era_start start =
        o->reseed != nullptr ? *o->reseed
                             : (struct era_start){ERA_RECOVERY, .jump.cause = jump.cause};
    struct last_entry last;

    objectlog_want_format(chain, o->data_format);
    jump.above =
        jump.known > r->lock.released_revision ? jump.known : r->lock.released_revision;
    if (o->above > jump.above)
        jump.above = o->above;
    if (loses_end && !chain_end_is_lost(end))
        objectlog_accept_loss(chain, &(struct objectlog_loss){.last_slot = end->last,
                                                              .index = end->known_index,
                                                              .revision = jump.above});
    if (status == T4_OK)
        status = objectlog_take_from_members(chain, &term, error);
    if (status == T4_OK) /* a late upload may have arrived before the fence */
        status = recovery_find_end(chain, r, error);
    if (status != T4_OK)
        return status;
    last = r->last;
    start.jump.above = jump.above;
    start.jump.hidden = jump.hidden;
    start.jump.had_voters |= may_have_had_votes(&r->lock);
    status = begin_era(chain, &start, &last, &r->last.revision, error);
    r->new_revision = last.revision;
    return status == T4_OK ? objectlog_release(chain, last.index, last.revision, error)
                           : status;
}

static t4_status
end_votes(const struct recovery_options *o, struct objectlog *chain, struct error *error)
{
    t4_status status = o->wait_second != NULL ? check_is_dead(o, chain, error) : T4_OK;

    CHECK(!o->accept_loss);
    return status == T4_OK ? objectlog_end_votes(chain, error) : status;
}

bool
recovery_is_unfinished(const struct lock_object *lock)
{
    return !lock->released && lock->writer == BY_RECOVERY;
}

static t4_status
open_chain(struct env *env, struct object_store *store, uint64_t timeout_ns,
           struct objectlog **chain, enum objectlog_found *found, struct error *error)
{
    struct objectlog_options options = {.env = env,
                                        .store = store,
                                        .address = "",
                                        .writer = BY_RECOVERY,
                                        .timeout_ns = timeout_ns};

    env->random(env->state, &options.incarnation, sizeof options.incarnation);
    options.incarnation |= 1;
    return objectlog_open(&options, chain, found, error);
}

t4_status
recovery_await_silence(const struct recovery_options *o, struct error *error)
{
    struct objectlog *chain;
    t4_status status = T4_OK;

    /* No server can lead a store that does not open. */
    if (o->wait_second == nullptr ||
        open_chain(o->env, o->store, o->timeout_ns, &chain, &(enum objectlog_found){},
                   &(struct error){}) != T4_OK)
        return T4_OK;
    if (objectlog_lock(chain)->counter > 0 && !objectlog_lock(chain)->released)
        status = check_is_dead(o, chain, error);
    objectlog_close(chain);
    return status;
}

t4_status
recovery_fence(struct env *env, struct object_store *store, uint64_t timeout_ns,
               uint64_t *term, struct error *error)
{
    enum objectlog_found found;
    struct objectlog *chain;
    t4_status status = open_chain(env, store, timeout_ns, &chain, &found, error);

    if (status == T4_OK)
        status = found == OBJECTLOG_COMPLETE
                     ? objectlog_take_from_members(chain, term, error)
                     : error_set(error, T4_E_CORRUPT, "the store %s is incomplete",
                                 object_url(store));
    objectlog_close(chain);
    return status;
}

t4_status
recovery_run(const struct recovery_options *o, struct recovery *out, struct error *error)
{
    struct chain_end end = {0};
    enum objectlog_found found;
    struct objectlog *chain;
    t4_status status = open_chain(o->env, o->store, o->timeout_ns, &chain, &found, error);

    if (status != T4_OK)
        return status;
    *out = (struct recovery){.lock = *objectlog_lock(chain)};
    out->is_needed = out->lock.n_members > 0 || recovery_is_unfinished(&out->lock);
    if (found != OBJECTLOG_COMPLETE) {
        error_set(error, T4_E_NOTFOUND, "the store %s is empty or incomplete",
                  object_url(o->store));
        status = error_hint(
            error, "check the bucket and the prefix; if they are right, " RECOVER_HINT);
    } else if (out->is_needed || o->gives_up_lost_end) {
        /* With --alone, the survivors decide what becomes of the lost end. */
        status =
            read_to_damage(chain, o->is_alone || (o->gives_up_lost_end && o->accept_loss),
                           &end, out, error);
        /* The segments that a leader has on their way look like a hole too. */
        out->is_needed |= end.n_damaged > 0 ||
                          (o->accept_loss && (o->above > 0 || has_hole(&end, out)));
    }
    if (status == T4_OK && o->is_alone && out->lock.n_members > 0 &&
        !lock_has_former_voters(&out->lock))
        status = end_votes(o, chain, error);
    if (status == T4_OK && out->is_needed && !o->is_alone &&
        !(o->gives_up_lost_end && o->accept_loss) && !chain_end_is_lost(&end) &&
        out->last.revision < out->lock.released_revision)
        status = error_set(error, T4_E_CORRUPT,
                           "the store %s has lost a part of the log; restore the missing "
                           "objects below wal/ first",
                           object_url(o->store));
    if (status == T4_OK && o->reseed != nullptr)
        status = o->reseed->tail(o->reseed->arg, &out->last, nullptr, nullptr, error);
    if (status == T4_OK && out->is_needed && o->accept_loss)
        status = accept_loss(o, chain, &end, out, error);
    else if (status == T4_OK && o->accept_loss && o->checks_any_holder &&
             o->wait_second != NULL && !out->lock.released)
        status = check_is_dead(o, chain, error);
    objectlog_close(chain);
    return status;
}
