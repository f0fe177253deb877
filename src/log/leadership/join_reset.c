/*
 * join_reset.c - the entry that jumps the revisions and begins an era (I10).
 *
 * If the lock was LOCAL, we may be unable to prove that we have everything its holder
 * acknowledged.  It may have issued unknown revisions, so ours continue above those.  A cluster's
 * leader does the same if members stay silent.
 *
 * SPDX-License-Identifier: Apache-2.0
 */

#include "base/log.h"
#include "format/jump.h"
#include "log/leadership/join_int.h"

void
join_report_jump(const char *why, const struct entry *reset)
{
    LOG_WARN(why, "newest_kept", log_i64(reset->reset.base_revision).text, "revision",
             log_i64(reset->revision).text, NULL);
}

static const char *
why_reset(const struct join *j)
{
    if (j->l->log_is_short)
        return "any writes that only the store's lost objects had are gone; revisions "
               "continue above all that may have been issued";
    if (j->is_ahead_of_store)
        return "the store may lack writes that it once had, and another server may have "
               "later ones; revisions continue above all that may have been issued";
    if (j->is_alone)
        return "going on alone, because no member could vouch for its log: writes that "
               "only silent or damaged members have are lost; revisions continue above "
               "all that may have been issued";
    if (j->joint->was_half_taken)
        return "a command was interrupted while it took the lock; revisions continue "
               "above all that may have been issued";
    if (j->joint->was_ours)
        return "this directory's log may have lost its end (it is torn or damaged, or "
               "the disk went back to an earlier moment): writes it had acknowledged "
               "there and not uploaded are lost; revisions continue above all that it "
               "may have issued";
    return "took over from a server with asynchronous upload: writes it had acknowledged "
           "and not uploaded are lost; revisions continue above all that it may have "
           "issued";
}

t4_status
join_append_reset(struct join *j, uint64_t tail_end, struct error *error)
{
    struct leadership *l = j->l;
    struct entry_state base = {l->revision, l->time_ms, 0}; /* of the chain's end ... */
    struct buffer entry = {0};
    struct entry e = {.term = j->term};
    struct jump jump = {JUMP_LOST_TAIL, .above = l->loss.revision};
    struct era_list eras = *join_eras(l);
    struct new_era era = {&eras, j->is_alone ? ERA_ALONE : ERA_LOST_TAIL,
                          .writer = l->options.incarnation,
                          .slot = l->memory.place.next_slot};
    struct entry_state last = {0};
    t4_status status = T4_OK;

    if (l->local_end > tail_end) /* ... or of our own tail above it */
        status = join_state_at(l, l->local_end, &base, error);
    if (status != T4_OK)
        return status;
    e.time_ms = base.time_ms;
    e.reset.generation = ++j->generation;
    e.reset.base_index = l->local_end;
    e.reset.base_revision = base.revision;
    e.origin = origin_of_task(j->is_alone ? ALONE_TASK : "reset");
    jump.known = base.revision;
    jump.had_voters = lock_has_former_voters(objectlog_lock(l->chain));
    join_own_state(l, l->local_end, &last, &(struct error){0});
    era.after_term = last.term;
    era.in_doubt = l->local_end > tail_end ? l->local_end - tail_end : 0;
    l->options.env->random(l->options.env->state, era.id, sizeof era.id);
    era_encode_reset(l->options.now_ms(l->options.arg), &e, jump_revision(jump),
                     eras_are_kept(&eras, l->ids.data_format) ? &era : NULL, &entry);
    /*
     * In a member's log alone, the entry would make that log the best one after a crash. The
     * others would then give up their tails without a word.
     */
    if (l->is_clustered)
        status = upload_with_reset(l, &e, buffer_slice(&entry), error);
    if (status == T4_OK) { /* first, because a restart would not report our own entry */
        join_report_jump(why_reset(j), &e);
        status = join_append(j, e.index, e.revision, buffer_slice(&entry), error);
    }
    if (status == T4_OK)
        status = join_flush(j, error);
    buffer_free(&entry);
    return status;
}
