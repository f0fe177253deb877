/*
 * jump.h - chooses where revisions continue when some may have been used elsewhere (I10).
 *
 * Only jump.c knows the sizes.  Servers of older releases recognize a jump by its size, so
 * none may become smaller.  Pure functions, any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_JUMP_H
#define FORMAT_JUMP_H

#include <stdint.h>

/* No database begins above this, which leaves room for all its later jumps. */
#define REVISION_HIGHEST (INT64_C(1) << 62)

enum jump_cause {
    /* The log goes on and has lost nothing: a restore in place, or a promoted branch. */
    JUMP_REPLACED_STATE,
    /* The end of the log may be lost: a take-over, --member-wait, t4 recover. */
    JUMP_LOST_TAIL,
    /* The store was filled from one disk, and others may have gone on. */
    JUMP_RESEED,
    /* A standby was promoted, and the old site may go on. */
    JUMP_PROMOTION,
    /* t4 restore made a new database, and its source may go on. */
    JUMP_COPY,
    /* A copy under another name in a fleet, which has clients of its own. */
    JUMP_TEMPLATE,
    /* The operator chose the size, with --bump-revision. */
    JUMP_BUMP,
    /*
     * These two reserve a revision that no client of a name can have seen.  Each database that
     * comes back under that name then makes a JUMP_LOST_TAIL `above` it.
     */
    JUMP_REUSED_NAME,
    JUMP_LOST_FLEET,
};

/* What is known.  Zero stands for "nothing", or "no". */
struct jump {
    enum jump_cause cause;
    int64_t known; /* the highest revision of the history that goes on */
    int64_t
        above; /* the highest that the operator, or another history, is known to have used */
    uint64_t hidden;  /* jumps that damaged disks may have made after `known` */
    bool had_voters;  /* they jump without the store */
    bool was_standby; /* JUMP_RESEED: the disk is a standby's */
    uint64_t now_ms;  /* the wall clock */
    int64_t size;     /* JUMP_BUMP, and JUMP_PROMOTION: see jump_promotion_size() */
};

/*
 * Returns the revision at which the database continues, and below which all are compacted.
 * It stops at INT64_MAX, so whoever takes a number from outside checks REVISION_HIGHEST.
 */
int64_t jump_revision(struct jump j);

/*
 * The last step, for a jump that begins an era: sets it apart from another side's jump for the same
 * cause.  It reads the era's cause and id.  era_encode_reset() calls it.
 */
struct new_era;
int64_t jump_into_era(int64_t revision, const struct new_era *era);

/* The first step of jump_revision(): the highest revision that `known`, `above` and `hidden` allow. */
int64_t jump_highest_known(struct jump j);

/* The milliseconds since 2025, within bounds even if the clock is wrong. */
uint64_t jump_clock_ms(uint64_t now_ms);

/* A promotion stores its size in `site` first, so that all its databases jump alike. */
int64_t jump_promotion_size(bool was_taking_over);

/* By how much a reset entry of this cause raises the log's generation. */
uint64_t jump_generations(enum jump_cause cause);

/* True if only a jump gets from one revision to the other while nothing is uploaded. */
bool jump_lies_between(int64_t from, int64_t to);

#endif
