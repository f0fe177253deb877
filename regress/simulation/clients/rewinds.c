/*
 * rewinds.c - judges restores and jumps, the two ways in which the database goes back.
 *
 * An era is the revisions between two jumps.  sql-like-docs/guide/recovery.md says when a
 * server may jump, and what that may lose.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/memory.h"
#include "clients/clients.h"

#define JUMP (INT64_C(1) << 36)
#define ERAS 16384
/* The store may fail for this long between the wait for a member and the jump. */
#define JUMP_DELAY (10 * SECOND)
/* A server needs this long to start, or to connect again. */
#define REJOIN_TIME (2 * SECOND)

struct era {
    int64_t highest;    /* that a client has seen */
    int64_t uploaded;   /* the highest that was acknowledged as being in the bucket */
    int64_t kept;       /* a jump has dropped all above it; 0: not known */
    int64_t first_base; /* that the watches have seen */
    bool may_lose;      /* that jump */
    bool was_logged;    /* the jump to this era */
    bool passes_damage; /* its leader had lost an entry that the store lacks too */
};

static struct era eras[ERAS];
static int64_t era_now;
static uint64_t advanced_at;
static const struct server *last_with_damaged_log;
static struct restore *newest_restore;
struct reported_jump {
    int64_t kept, base;
};
static struct buffer reported; /* of those, by servers and by re-seeds */
static struct {
    int64_t previous, base;
} unchecked; /* a jump that the watches have seen */

static uint64_t
earlier_by(uint64_t time, uint64_t ns)
{
    return time > ns ? time - ns : 0;
}

/* --- jumps --------------------------------------------------------------------------- */

static bool
can_jump(void)
{
    return world.is_cluster ? !world.waits_forever : !world.commits_by_upload;
}

/* With elections by the lock, one bad disk loses nothing. */
bool
may_have_lost(uint64_t since)
{
    return trouble_since(TROUBLE_LOSS, since) ||
           (can_jump() && !world.commits_by_upload &&
            (!world.is_cluster || world.has_both_modes) &&
            trouble_during(TROUBLE_BAD_DISK, earlier_by(since, 1), sim_now()) > 0);
}

bool
loss_lies_between(int64_t low, int64_t high)
{
    return low / JUMP < high / JUMP && eras[low / JUMP].may_lose;
}

bool
revision_was_kept(int64_t revision)
{
    const struct era *e = &eras[revision / JUMP];

    return !e->may_lose || revision <= e->kept;
}

static void
check_loss(const struct era *e)
{
    if (e->kept != 0 && e->highest > e->kept && !e->may_lose)
        sim_fail("lost-write",
                 "a jump kept revision %" PRId64 ", but clients have seen %" PRId64
                 " and no disk was bad",
                 e->kept, e->highest);
    if (e->kept != 0 && e->uploaded > e->kept &&
        !(e->may_lose && voters_may_lack_uploads()))
        sim_fail("lost-write",
                 "a jump kept revision %" PRId64 ", but %" PRId64
                 " was acknowledged as uploaded",
                 e->kept, e->uploaded);
}

void
rewinds_see_upload(int64_t revision)
{
    struct era *e = &eras[revision / JUMP];

    if (revision > e->uploaded)
        e->uploaded = revision;
    check_loss(e);
}

static void
judge_jump(const struct call *c, int64_t revision)
{
    uint64_t from = earlier_by(advanced_at, world.member_wait_ns + JUMP_DELAY);
    bool was_asked = trouble_since(TROUBLE_JUMP, from);
    bool has_reason =
        world.is_cluster
            ? trouble_during(TROUBLE_SILENCE, from, sim_now()) + REJOIN_TIME >=
                  world.member_wait_ns
            : trouble_during(TROUBLE_BAD_DISK, from, sim_now()) > 0 ||
                  world.torn_at > from;
    /* If the lock has no members, such a leader waits for nobody, and must lose no write. */
    bool passes_damage = eras[revision / JUMP].passes_damage &&
                         trouble_during(TROUBLE_BAD_DISK, from, sim_now()) > 0;

    if (!was_asked && !passes_damage && (!can_jump() || !has_reason))
        sim_fail("needless-jump", "%s has jumped from revision %" PRId64 " to %" PRId64,
                 c->name, eras[era_now].highest, revision);
    if (!was_asked && !eras[revision / JUMP].was_logged)
        sim_fail("silent-jump", "no server has logged the jump to %" PRId64, revision);
    eras[era_now].may_lose = was_asked || (can_jump() && has_reason)
                                 ? may_have_lost(from)
                                 : trouble_since(TROUBLE_LOSS, from);
    era_now = revision / JUMP;
    sim_count("jumps");
}

void
rewinds_see_revision(const struct call *c, int64_t revision)
{
    struct era *e;

    if (revision < 1 || revision / JUMP >= ERAS)
        sim_fail("bad-response", "%s has the revision %" PRId64, c->name, revision);
    e = &eras[revision / JUMP];
    if (revision <= e->highest)
        return;
    if (revision / JUMP > era_now)
        judge_jump(c, revision);
    e->highest = revision;
    advanced_at = sim_now();
    check_loss(e);
}

static void
check_kept(struct era *e, int64_t kept, int64_t base)
{
    struct span all = span_of_prefix("/");
    const char *key;

    e->kept = kept;
    check_loss(e);
    if (e->highest > e->kept)
        sim_count("jumps that lost writes");
    if (!e->may_lose && history_has(e->kept) &&
        (key = history_difference(&all, e->kept, base, false)) != NULL)
        sim_fail("bad-jump", "%s differs between revisions %" PRId64 " and %" PRId64, key,
                 e->kept, base);
}

/* Returns 0 if nobody has reported a jump to this revision. */
static int64_t
kept_by(int64_t base)
{
    struct reported_jump j;

    for (size_t at = 0; at < reported.len; at += sizeof j) {
        memcpy(&j, reported.data + at, sizeof j);
        if (j.base == base)
            return j.kept;
    }
    return 0;
}

/*
 * A jump has a spread, so only its report says what it has kept.  The watches may see the jump before
 * that, or after it.  If they have missed writes or a restore between two jumps, it proves nothing.
 */
static void
check_reported(void)
{
    int64_t kept = unchecked.base;

    while (kept / JUMP > unchecked.previous / JUMP)
        kept = kept_by(kept);
    if (kept != 0 && kept / JUMP == unchecked.previous / JUMP) {
        check_kept(&eras[kept / JUMP], kept, unchecked.base);
        unchecked.base = 0;
    }
}

static void
see_report(struct reported_jump j)
{
    buffer_append(&reported, &j, sizeof j);
    check_reported();
}

void
rewinds_see_reseed(struct t4_slice output)
{
    static const char intro[] = " up to revision ";
    struct buffer said = {0};
    struct reported_jump j;

    buffer_append_slice(&said, output);
    buffer_append_u8(&said, '\0');
    for (const char *at = (const char *)said.data; (at = strstr(at, intro)) != NULL; at++)
        if (sscanf(at + strlen(intro), "%" SCNd64 "; %*[^0-9\n]%" SCNd64, &j.kept,
                   &j.base) == 2 &&
            j.base / JUMP > j.kept / JUMP)
            see_report(j);
    buffer_free(&said);
}

static void
check_jump(int64_t previous, int64_t base)
{
    eras[base / JUMP].first_base = base;
    unchecked.previous = previous;
    unchecked.base = base;
    check_reported();
}

void
rewinds_see_log(const struct server *s, const char *line)
{
    const char *jump = strstr(line, " newest_kept=");
    struct reported_jump j;

    if (strstr(line, "the log is damaged; ") != NULL)
        last_with_damaged_log = s;
    if (jump != NULL && sscanf(jump, " newest_kept=%" SCNd64 " revision=%" SCNd64,
                               &j.kept, &j.base) == 2) {
        struct era *e = &eras[j.base / JUMP % ERAS];

        see_report(j);
        e->was_logged = true;
        /* Followers log the same jump. */
        e->passes_damage |= world.is_cluster && s == last_with_damaged_log &&
                            strstr(line, "the store may lack writes") != NULL;
    }
    if (jump != NULL && world.is_fleet && may_have_lost(0))
        tenants_doubt();
    /* A server that returns after a loss may have applied what was lost. */
    if (strstr(line, "DIVERGED: ") != NULL && !s->is_damaged && !may_have_lost(0))
        sim_fail("diverged", "%s: %s", s->machine->name, line);
}

/* --- restores ------------------------------------------------------------------------ */

bool
restore_is_open(void)
{
    return newest_restore != NULL && newest_restore->closed_at == SIM_NEVER;
}

struct restore *
restore_open(int64_t target)
{
    if (restore_is_open())
        return NULL;
    newest_restore = mem_alloc(sizeof *newest_restore);
    *newest_restore = (struct restore){.target = target, .closed_at = SIM_NEVER};
    return newest_restore;
}

void
restore_close(struct restore *r)
{
    r->closed_at = sim_now();
}

bool
may_have_rewound(uint64_t since)
{
    return (newest_restore != NULL && newest_restore->closed_at >= since) ||
           may_have_lost(since);
}

static void
check_restore(int64_t base)
{
    struct restore *r = newest_restore;
    struct span all = span_of_prefix("/");
    const char *key;

    if (r == NULL || r->landed != 0)
        sim_fail("unasked-restore",
                 "nobody asked for a restore or a compaction at %" PRId64, base);
    if (r->was_refused)
        sim_fail("refused-but-applied", "a refused restore has made revision %" PRId64,
                 base);
    if (r->not_after != 0 && base > r->not_after)
        sim_fail("late-restore",
                 "the restore at %" PRId64 " has undone revision %" PRId64
                 ", which its client wrote after giving up",
                 base, r->not_after);
    r->landed = base;
    key = history_difference(&all, r->target, base, false);
    if (key != NULL && revision_was_kept(r->target))
        sim_fail("bad-restore", "%s differs between revisions %" PRId64 " and %" PRId64,
                 key, r->target, base);
    sim_count("checked restores");
}

void
restore_was_reported(int64_t revision)
{
    if (newest_restore->landed == 0 && eras[revision / JUMP].first_base == revision)
        check_restore(revision);
}

void
rewinds_see_base(int64_t previous, int64_t base)
{
    if (base / JUMP > previous / JUMP)
        check_jump(previous, base);
    else
        check_restore(base);
}
