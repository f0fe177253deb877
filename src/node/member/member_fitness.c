/*
 * member_fitness.c - finds out what keeps this server from leading well, for the rule in
 * log/replication/fitness.c, and logs why a member is dropped.
 *
 * Only a leader uses the store all the time.  If it fails, every server makes the same test, so
 * the lead moves only if the fault is the leader's.
 *
 * SPDX-License-Identifier: Apache-2.0
 */

#include "base/log.h"
#include "base/shortage.h"
#include "base/units.h"
#include "node/commit/intake_int.h"
#include "node/keeper/self_test_int.h"
#include "node/lead/lead_int.h"
#include "node/member/member_int.h"

#define LACKING_US 2000000u     /* until keys that cannot be fetched count as trouble */
#define STALLED_MIN_US 5000000u /* a short election timeout makes no disk faster */
#define APPLY_PATIENCE 6u       /* see member_watch_progress() */
#define TEST_EVERY_US 3000000u
#define TEST_TIMEOUT_NS (2 * SECOND)
/* At the end of an outage, one server may pass a test before another does. */
#define TESTS_IN_A_ROW 3
#define TEST_VALID_US (4 * TEST_EVERY_US)

/* --- the store ---------------------------------------------------------------------- */

/* 1: the test has passed; -1: it has failed; 0: it says nothing about this server. */
static void
note_test(struct member *m, int result)
{
    struct member_fitness *f = &m->fitness;

    ASSERT(mutex_is_held(&m->lock) && result >= -1 && result <= 1);
    if (f->tests * result <= 0)
        f->tests = 0;
    if (f->tests * result < TESTS_IN_A_ROW)
        f->tests += result;
    f->tested_at = m->machine.now;
}

uint64_t
member_test_store(void *member)
{
    struct member *m = member;
    struct object_version known;
    struct lock_version v;
    t4_status status;
    bool is_due, is_void;

    mutex_lock(&m->lock);
    is_due = m->is_running && m->fitness.must_test;
    m->fitness.must_test = false;
    known = VERSION_OF(&m->known.body);
    mutex_unlock(&m->lock);
    if (!is_due)
        return UNTIL_WOKEN;
    status = member_get_lock(m->core, TEST_TIMEOUT_NS, known, &v, &(struct error){0});
    /* A store that is lost or has moved fails for everyone, and must not get a scratch object. */
    is_void =
        member_lock_is_lost(status) || (status == T4_OK && v.body.move != MOVE_NONE);
    if (status == T4_OK && !is_void)
        status = self_test_write(m->core, m->core->options.store, "-fitness",
                                 *OBJECT_ONCE(TEST_TIMEOUT_NS), &(struct error){0});
    mutex_lock(&m->lock);
    note_test(m, is_void ? 0 : status == T4_OK ? 1 : -1);
    mutex_unlock(&m->lock);
    return UNTIL_WOKEN;
}

static void
look_at_store(struct member *m, struct cluster_event *tick)
{
    struct member_fitness *f = &m->fitness;
    uint64_t now = m->machine.now;
    bool leader_fails = member_leads(m)
                            ? metric_get(&m->core->metrics, METRIC_STORE_DEGRADED) != 0
                            : atomic_load(&m->leader_lacks_store);

    if (now - f->tested_at >= TEST_VALID_US)
        f->tests = 0;
    if (leader_fails && !m->machine.o.replica && now >= f->test_at) {
        f->test_at = now + TEST_EVERY_US;
        f->must_test = true;
        lazy_wake(&f->tester);
    }
    if (leader_fails && f->tests == -TESTS_IN_A_ROW)
        tick->trouble |= TROUBLE_STORE;
    if (f->tests < TESTS_IN_A_ROW)
        tick->doubts |= TROUBLE_STORE;
}

/* --- the rest ----------------------------------------------------------------------- */

/* Most writes then wait for a thread, so another server should lead. */
static bool
lacks_thread(struct member *m)
{
    if (!atomic_load(&m->intake->drain_queued) || !shortage_of(RESOURCE_THREADS))
        m->fitness.had_thread_at = m->machine.now;
    return m->machine.now - m->fitness.had_thread_at > m->machine.o.wait;
}

/*
 * Counts how long a follower has had work, and has neither written nor applied an entry.
 * The time between two ticks counts only up to a limit, because the whole process may have been
 * starved.  A long entry keeps all followers busy alike, so applying one gets more time.
 */
void
member_watch_progress(struct member *m, const struct disk_view *disk)
{
    const struct cluster *c = &m->machine;
    uint64_t applied = publication_now(m->publication).index;
    uint64_t progress = applied + wal_last_index(m->core->wal);
    uint64_t now = core_now(m->core) / 1000, passed = now - m->progress_seen_at;

    ASSERT(now >= m->progress_seen_at);
    if (passed > c->o.wait)
        passed = c->o.wait;
    if (m->is_applying && disk->trouble == NULL)
        passed /= APPLY_PATIENCE;
    if (c->role != CLUSTER_FOLLOWER)
        m->leader_commit = 0;
    if (c->role == CLUSTER_FOLLOWER && progress == m->progress &&
        now >= c->allowed_until && (m->leader_commit > applied || disk->trouble != NULL))
        m->stalled_for += passed;
    else
        m->stalled_for = 0;
    m->progress = progress;
    m->progress_seen_at = now;
    m->is_stalled = m->stalled_for >= c->o.stuck && m->stalled_for >= STALLED_MIN_US;
}

void
member_examine(struct member *m, bool cannot_fetch, struct cluster_event *tick)
{
    struct member_fitness *f = &m->fitness;
    uint64_t now = core_now(m->core) / 1000;

    ASSERT(mutex_is_held(&m->lock));
    tick->full = lacks_thread(m) || atomic_load(&m->limits->disk_full);
    if (!cannot_fetch)
        f->fetched_at = m->machine.now;
    if (m->machine.now - f->fetched_at >= LACKING_US)
        tick->trouble |= TROUBLE_KEYS;
    if (!filling_is_complete(m->lead->filling))
        tick->doubts |= TROUBLE_KEYS;
    look_at_store(m, tick);
    tick->id = atomic_exchange(&f->waited_ns, 0) / 1000;
    if (m->asked.head != NULL && m->read_sent != 0 && now - m->read_sent > tick->id)
        tick->id = now - m->read_sent;
}

/* --- the log ------------------------------------------------------------------------ */

static const char *
explain_drop(const struct member *m, uint32_t i)
{
    const struct cluster *c = &m->machine;

    return c->peer[i].abstains     ? "it is stopping, or has no room"
           : cluster_is_slow(c, i) ? "it stores writes far more slowly than the others"
           : !m->peer[i].is_up || c->now - c->peer[i].heard >= c->o.drop
               ? "it does not answer"
           : c->is_outvoted ? "most servers cannot reach this leader"
                            : "it does not keep up";
}

void
member_log_drops(struct member *m)
{
    const struct cluster *c = &m->machine;
    bool has_members = c->role == CLUSTER_LEADER && !c->by_votes;

    ASSERT(mutex_is_held(&m->lock));
    for (uint32_t i = SELF + 1; i < c->o.nodes; i++) {
        bool is_dropped = has_members && c->set.inc[i] != 0 && c->wanted.inc[i] == 0;

        if (is_dropped && !m->peer[i].is_dropped)
            LOG_INFO("dropping a member from the sync set", "member",
                     log_hex(m->peer[i].id).text, "reason", explain_drop(m, i), NULL);
        m->peer[i].is_dropped = is_dropped;
    }
}
