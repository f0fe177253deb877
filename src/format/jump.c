/*
 * jump.c - see jump.h.
 *
 * Where a history forks, the side that takes over must get above all that the other side can
 * still reach.  So each size leaves room for the smaller ones:
 *
 *   cause        gaps                    leaves room for
 *   lost tail    1, or 65 with voters    writes that were not uploaded; the voters' own jumps
 *   re-seed      6, or 70 with voters    a few lost tails
 *                102 from a standby      a re-seed of its primary
 *   promotion    256, or 128             a re-seed or t4 recover, and many lost tails
 *   reused name  128 above the clock     the same, and whatever nothing records any more
 *   lost fleet   640 plus the clock      promotions, reused names, and an earlier restore
 *   copy         the same                the same
 *
 * Two sides may also jump from one state for the same cause, so each adds a *spread*, which fits
 * below the next size.  After a lost tail it is 34 bits of the new era's id, because both sides may
 * jump in the same instant.  If each then takes a million writes, they meet in one case of 8,000.
 *
 * Re-seeds and promotions add up to 16 gaps of the clock's microseconds instead.  They come one
 * after the other, and clients move from the first to the second.  A watch from a revision that is
 * too high waits in silence, so the second must be above the first, which random bits would achieve
 * only half the time.  It is far below if the spread has wrapped around in between.  Adding the whole
 * clock would outrun the room that the other causes leave.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/jump.h"

#include "format/era.h"

/* A leader refuses writes once this many revisions are not uploaded. */
#define GAP (INT64_C(1) << 36)
/* A client that saw the last revision watches from the next, which must be compacted too. */
#define STEP 2
#define ONE_JUMP (GAP + STEP)
#define ERA_SPREAD (GAP / 4)
#define LARGEST_JUMP (ONE_JUMP + ERA_SPREAD)

#define VOTERS_ROOM (64 * GAP)
/* More would outrun the room that promotions and restores of backups leave for a re-seed. */
#define RESEED_SKIPPED_JUMPS 4
#define STANDBY_ROOM (96 * GAP)
#define PROMOTION_ROOM (256 * GAP)
#define NAME_ROOM (128 * GAP)
#define FLEET_ROOM (512 * GAP)

#define SPREAD (16 * GAP) /* of microseconds: 12.7 days */

#define HIDDEN_JUMPS_MAX 1024u /* a damaged disk may report any generation */

/* Apart from their jumps, revisions count more slowly than the microseconds since 2025. */
#define CLOCK_START_MS UINT64_C(1735689600000)
#define REVISIONS_PER_MS 1000
#define CLOCK_MAX_MS                                                                     \
    (UINT64_C(1) << 50) /* after that start; even a wrong clock leaves room */

static int64_t
higher(int64_t a, int64_t b)
{
    return a > b ? a : b;
}

static int64_t
add(int64_t revision, int64_t more)
{
    return revision > INT64_MAX - more ? INT64_MAX : revision + more;
}

uint64_t
jump_clock_ms(uint64_t now_ms)
{
    uint64_t ms = now_ms > CLOCK_START_MS ? now_ms - CLOCK_START_MS : 0;

    return ms < CLOCK_MAX_MS ? ms : CLOCK_MAX_MS;
}

static int64_t
clock_revision(uint64_t now_ms)
{
    return (int64_t)jump_clock_ms(now_ms) * REVISIONS_PER_MS;
}

static int64_t
spread(uint64_t now_ms)
{
    return (int64_t)(now_ms % (SPREAD / REVISIONS_PER_MS)) * REVISIONS_PER_MS;
}

int64_t
jump_highest_known(struct jump j)
{
    uint64_t hidden = j.hidden < HIDDEN_JUMPS_MAX ? j.hidden : HIDDEN_JUMPS_MAX;

    return higher(add(j.known, (int64_t)hidden * (VOTERS_ROOM + LARGEST_JUMP)), j.above);
}

int64_t
jump_revision(struct jump j)
{
    int64_t known = jump_highest_known(j), clock = clock_revision(j.now_ms);
    int64_t lost_tail = (j.had_voters ? VOTERS_ROOM : 0) + ONE_JUMP;
    /* Adding the clock puts a restore above an earlier one from the same state. */
    int64_t above_all = add(higher(known, add(j.known, FLEET_ROOM + clock)), NAME_ROOM);

    switch (j.cause) {
    case JUMP_REPLACED_STATE: return add(known, STEP);
    case JUMP_LOST_TAIL:
    case JUMP_TEMPLATE: return add(known, lost_tail);
    case JUMP_RESEED:
        return add(known, RESEED_SKIPPED_JUMPS * LARGEST_JUMP + spread(j.now_ms) +
                              (j.was_standby ? STANDBY_ROOM + ONE_JUMP : lost_tail));
    case JUMP_PROMOTION: /* only one standby at a time can be in a switchover */
        return add(add(known, higher(j.size, GAP)),
                   STEP + (j.size >= PROMOTION_ROOM ? spread(j.now_ms) : 0));
    case JUMP_BUMP: return add(known, higher(j.size, 0));
    case JUMP_REUSED_NAME: return add(higher(known, clock), NAME_ROOM);
    case JUMP_COPY: /* where a restored fleet ends up, so that only the clock orders them */
        return add(above_all, ONE_JUMP);
    case JUMP_LOST_FLEET: break;
    }
    return above_all;
}

int64_t
jump_into_era(int64_t revision, const struct new_era *era)
{
    /* The clock orders the other causes, and a spread from the id would undo that. */
    if (era->cause != ERA_LOST_TAIL && era->cause != ERA_ALONE &&
        era->cause != ERA_RECOVERY)
        return revision;
    return add(revision, (int64_t)(get_u64be(era->id) % ERA_SPREAD));
}

/*
 * During a switchover, the other site may already be a standby, and be promoted as well.  It then
 * jumps further, and wins (sites.pml: SAMEJUMP).
 */
int64_t
jump_promotion_size(bool was_taking_over)
{
    return was_taking_over ? PROMOTION_ROOM / 2 : PROMOTION_ROOM;
}

/* A disk that a re-seed has not seen may have jumped, and its generation must not recur. */
uint64_t
jump_generations(enum jump_cause cause)
{
    return cause == JUMP_RESEED ? RESEED_SKIPPED_JUMPS + 1 : 1;
}

bool
jump_lies_between(int64_t from, int64_t to)
{
    return to > from && (uint64_t)to - (uint64_t)from >= (uint64_t)GAP;
}
