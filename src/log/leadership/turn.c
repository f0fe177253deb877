/*
 * turn.c - decides when a starting or deposed server may take the lock.
 *
 * The holder of a watched lock only reads it (upload.c: look). A candidate therefore
 * writes a claim first, and a live holder answers by changing the lock. The holder is
 * gone once any claim has gone unanswered for 1.25 times its lease, or 1.25 times its
 * check interval if it has no lease. Its last check, which started its lease, must have
 * preceded the claim (lease.pml). Data format 2 has no claims: there, the holder rewrites
 * the lock, and a candidate waits for it to stop changing.
 *
 * Waiting never frees a LOCAL lock, because its holder's disk may have the only copy of
 * acknowledged writes. The exception is a command's temporary node, which acknowledges
 * nothing under that rule. Its successor jumps, because the command may have owed a jump.
 *
 * An operator who starts a server wants it to lead, so it takes the lock at once unless a
 * lease is in use. A deposed server returns on its own, so it never deposes a server that
 * may be alive. Otherwise two servers would trade the lock forever.
 *
 * A host serves a branch or a fleet's database on demand. It takes the lock from another
 * host as a starting server does, but never from a server of the database's own that may
 * be alive. Such a server, or a command, asks the host to release the lock.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/hints.h"
#include "base/log.h"
#include "include/t4.h"
#include "log/leadership/leadership_int.h"
#include "log/leadership/recovery.h"
#include "log/objectlog/hosted.h"

#define LOOK_NS (SECOND / 4)
#define DEPOSED_LOOK_NS (2 * SECOND)
#define CLAIM_PAUSE_NS (5 * SECOND)
#define CLAIM_PAUSE_MAX_NS (30 * SECOND)
#define RETURN_PAUSE_MAX_NS (300 * SECOND) /* a deposed server may wait forever */
#define COMMAND_NS (15 * SECOND) /* a live command has replaced the rule LOCAL by then */

/* Our observations of another server's lock. */
struct turn {
    uint64_t counter, since;     /* it has not changed since then */
    uint64_t claim_at, pause_ns; /* when to claim it again */
    uint64_t abandoned;          /* the counter of a lock whose holder is long gone */
};

bool
turn_is_ours(const struct leadership *l)
{
    const struct lock_object *lock = objectlog_lock(l->chain);

    /*
     * Ours is the last term we asked for, the last we led if asking failed, or that of
     * our own bootstrap.  A repair may have raised it, or an earlier one of ours if the store
     * was set back.  If a take-over got our own lock and then failed, and the next one could not
     * swap, the lock has the term before the one that we asked for.
     */
    return lock->holder == l->options.incarnation &&
           (lock->term == l->memory.term || lock->term == l->memory.led_term ||
            (lock->term == 1 && lock->counter == 1) ||
            (l->memory.joining && l->memory.taken.was_ours &&
             lock->term + 1 == l->memory.term) ||
            (lock_is_repaired(lock) &&
             (term_is_repair_up_to(lock->term, l->memory.term) ||
              term_is_repair_of(lock->term, l->memory.led_term))));
}

bool
lock_needs_holders_disk(const struct lock_object *lock)
{
    return lock->rule == RULE_LOCAL && !lock_is_half_taken(lock);
}

static t4_status
refuse_local(struct leadership *l, struct error *error)
{
    const struct lock_object *lock = objectlog_lock(l->chain);

    error_set(error, T4_E_INVALID,
              "the store %s is led by the data directory of %s (term %" PRIu64
              ") with asynchronous upload: its newest writes may be on that disk only",
              object_url(l->options.store),
              lock_is_repaired(lock)     ? "its last leader"
              : lock->address[0] != '\0' ? lock->address
                                         : "an unnamed server",
              lock->term);
    return error_hint(error, "stop that server (it releases the lock, unless it has "
                             "--start-without-store), or start it again on its own data "
                             "directory; if that disk is lost, " RECOVER_HINT);
}

/* The lock names this directory, with a term that the directory has never seen. */
static t4_status
refuse_older_self(struct leadership *l, struct error *error)
{
    error_set(error, T4_E_INVALID,
              "the data directory %s went back to an earlier moment: it led the store %s "
              "in term %" PRIu64 ", and remembers none above %" PRIu64
              "; what it acknowledged since may be lost",
              l->data_dir, object_url(l->options.store), objectlog_lock(l->chain)->term,
              l->memory.term);
    return error_hint(error, "put its newer disk back; if that is lost, " RECOVER_HINT);
}

/* True if the holder has been silent long enough to have lost its lease. */
static bool
is_silent(const struct lock_object *lock, const struct turn *t, uint64_t now)
{
    uint64_t lease = lock->lease_ms > 0 ? lock->lease_ms * MILLISECOND : LOCK_LOOK_NS;

    if (lock_is_half_taken(lock))
        return now - t->since >= COMMAND_NS;
    if (lock->is_watched ? lock->claimant == 0 : lock->lease_ms == 0)
        return false;                       /* it has no reason to change the lock */
    return now - t->since >= lease * 5 / 4; /* lease.pml: WAIT */
}

/* Losing the race is not an error: the next read shows what the other server did. */
static t4_status
claim(struct leadership *l, struct turn *t, struct error *error)
{
    uint64_t most = l->options.returns ? RETURN_PAUSE_MAX_NS : CLAIM_PAUSE_MAX_NS;
    t4_status status = objectlog_claim(l->chain, error);

    t->pause_ns = t->pause_ns == 0 ? CLAIM_PAUSE_NS : t->pause_ns * 2;
    if (t->pause_ns > most)
        t->pause_ns = most;
    t->counter = objectlog_lock(l->chain)->counter;
    t->since = env_now_ns(l->options.env); /* count from after the response */
    t->claim_at = t->since + t->pause_ns;
    return status == T4_E_PRECONDITION ? T4_OK : status;
}

/* Without a lease, a fence is all that it takes.  But that deposes a live holder too. */
static bool
may_depose(const struct leadership *l, const struct turn *t)
{
    const struct lock_object *lock = objectlog_lock(l->chain);

    return !l->options.returns || lock->counter == t->abandoned ||
           (l->options.yields && lock_is_hosted(lock));
}

/* A server's flag also covers the databases that its lost disk hosted. */
static bool
takes_over_now(const struct leadership *l)
{
    return l->options.set.take_over_now &&
           (l->options.hand_over == NULL || lock_is_hosted(objectlog_lock(l->chain)));
}

/* Decides from the last read whether we may take the lock, and claims it if needed. */
static t4_status
judge(struct leadership *l, struct turn *t, bool *is_free, struct error *error)
{
    const struct lock_object *lock = objectlog_lock(l->chain);
    uint64_t now = env_now_ns(l->options.env);

    *is_free = false;
    if (lock->n_members > 0)
        return objectlog_refuse_members(l->chain, error);
    *is_free =
        lock->released || turn_is_ours(l) || takes_over_now(l) ||
        (!lock_needs_holders_disk(lock) && lock->lease_ms == 0 && may_depose(l, t));
    if (*is_free || lock_needs_holders_disk(lock))
        return T4_OK;
    if (lock->counter != t->counter) {
        t->counter = lock->counter;
        t->since = now;
    }
    *is_free = is_silent(lock, t, now);
    return !*is_free && lock->is_watched && lock->claimant == 0 && now >= t->claim_at
               ? claim(l, t, error)
               : T4_OK;
}

static void
say_who_leads(struct leadership *l)
{
    const struct lock_object *lock = objectlog_lock(l->chain);
    struct error why = {0};

    error_set(&why, T4_E_PRECONDITION,
              "%.200s leads (term %" PRIu64 "); waiting until it releases the lock, or "
              "its lease of %" PRIu64 " ms has run out",
              lock->address[0] != '\0' ? lock->address : "another server", lock->term,
              lock->lease_ms);
    leadership_seek(l, T4_E_PRECONDITION, &why);
}

/* True if the holder has shown a sign of life, or if waiting could never prove it dead. */
static bool
may_be_alive(const struct lock_object *lock, const struct turn *t)
{
    if (t->counter != 0 && lock->counter != t->counter)
        return true;
    return lock->rule == RULE_LOCAL ? lock_needs_holders_disk(lock)
                                    : !lock->is_watched && lock->lease_ms == 0;
}

/* Not BUSY, after which we would try again. */
static t4_status
refuse_in_use(struct leadership *l, struct error *error)
{
    const struct lock_object *lock = objectlog_lock(l->chain);

    error_set(error, T4_E_REFUSED, "%s",
              lock->address[0] != '\0' ? lock->address : "another server");
    if (!lock_is_hosted(lock))
        error_cause(error, CAUSE_STORE_IN_USE);
    error_prepend(error, "the store %s is in use by ", object_url(l->options.store));
    if (lock_is_half_taken(lock))
        return error_hint(error, "try again in a few seconds");
    if (l->options.hand_over != NULL && !lock_is_hosted(lock))
        return error_hint(error, "connect to that server, or stop it");
    if (l->options.hand_over != NULL && lock->rule == RULE_LOCAL)
        return error_hint(error, "stop that server; if its disk is lost, " RECOVER_HINT);
    return error_hint(
        error, "stop that server first%s",
        lock->rule != RULE_LOCAL
            ? ""
            : ", or use its data directory; if its disk is lost, " RECOVER_HINT);
}

/*
 * A host's clients cannot wait minutes for a claim, so it claims and refuses them.  A later
 * attempt sees by the store's clock that nobody has answered.  That only tells us to go on:
 * we still wait for a lease by our own clock.
 */
static t4_status
respect_own_server(struct leadership *l, struct turn *t, struct error *error)
{
    const struct lock_object *lock = objectlog_lock(l->chain);
    int64_t lease_ms =
        (int64_t)(lock->lease_ms > 0 ? lock->lease_ms : LOCK_LOOK_NS / MILLISECOND);
    bool is_half_taken = lock_is_half_taken(lock);
    int64_t patience_ms =
        is_half_taken ? (int64_t)(COMMAND_NS / MILLISECOND) : 2 * lease_ms + 1000;
    struct t4_object_info info = {.size = sizeof info};

    if (!is_half_taken && (!lock->is_watched || lock->n_members > 0))
        return refuse_in_use(l, error);
    if (!is_half_taken && lock->claimant == 0)
        (void)objectlog_claim(l->chain, error);
    else if (object_head(l->options.store, slice_str(LOCK_KEY),
                         OBJECT_ONCE(l->options.set.timeout_ns), &info, error) == T4_OK &&
             info.modified_ms > 0 && info.date_ms - info.modified_ms > patience_ms)
        t->abandoned = lock->counter;
    return t->abandoned != 0 ? T4_OK : refuse_in_use(l, error);
}

static t4_status
meet_host(struct leadership *l, struct turn *t, struct error *error)
{
    const struct lock_object *lock = objectlog_lock(l->chain);
    t4_status status;

    if (lock->released || turn_is_ours(l))
        return T4_OK;
    if (l->options.hand_over != NULL)
        return lock_is_hosted(lock) ? T4_OK : respect_own_server(l, t, error);
    if (l->options.returns && !l->options.yields)
        return T4_OK;
    status = objectlog_await_handover(l->chain, &t->since, error);
    if (t->since != 0)
        t->counter = lock->counter;
    return status == T4_OK ? objectlog_check_role(l->chain, USE_WRITE, error) : status;
}

t4_status
turn_meet_host(struct leadership *l, struct error *error)
{
    return meet_host(l, &(struct turn){0}, error);
}

t4_status
turn_wait(struct leadership *l, struct error *error)
{
    struct turn t = {0};
    uint64_t term = objectlog_lock(l->chain)->term;
    bool was_hosted = lock_is_hosted(objectlog_lock(l->chain));
    t4_status met = meet_host(l, &t, error);

    if (met != T4_OK)
        return met;
    /* A host that closes makes a last checkpoint, so read the manifest again. */
    if (was_hosted &&
        (objectlog_lock(l->chain)->released || objectlog_lock(l->chain)->term != term)) {
        met = acquire_open(l, error);
        if (met != T4_OK)
            return met;
    }
    for (;;) {
        bool is_free, in_use = may_be_alive(objectlog_lock(l->chain), &t);
        t4_status status = judge(l, &t, &is_free, error);

        if (status != T4_OK || is_free)
            return status;
        if (in_use && l->options.yields)
            return refuse_in_use(l, error);
        /* A disk that went back may have started without the store, and would wait for itself. */
        if (lock_needs_holders_disk(objectlog_lock(l->chain)) &&
            (!l->options.returns ||
             (kept_lock_is_wanted(l) &&
              objectlog_lock(l->chain)->holder == l->options.incarnation)))
            return objectlog_lock(l->chain)->holder == l->options.incarnation
                       ? refuse_older_self(l, error)
                       : refuse_local(l, error);
        say_who_leads(l);
        status = leadership_pause(l, LOOK_NS, error);
        if (status == T4_OK)
            status = objectlog_look_at_lock(l->chain, error);
        if (status == T4_E_NOTFOUND) /* start over; opening reports what is missing */
            return error_set(error, T4_E_UNAVAILABLE,
                             "the store %s says that it has no lock",
                             object_url(l->options.store));
        if (status != T4_OK)
            return status;
    }
}

bool
turn_comes_back(struct leadership *l, bool has_tail)
{
    struct turn t = {0};
    struct error error = {0};
    bool is_free = false, is_open = false, is_said = false;

    l->options.returns = true;
    l->options.set.take_over_now = false;
    while (!is_free && leadership_pause(l, DEPOSED_LOOK_NS, &error) == T4_OK) {
        t4_status status =
            is_open ? objectlog_look_at_lock(l->chain, &error) : acquire_open(l, &error);

        if (status == T4_OK) /* a repair writes the lock last */
            status = objectlog_refuse_old_lock(l->chain, &error);
        /* After any other server, history has gone on without our tail. */
        if (status == T4_OK && has_tail)
            return lock_is_repaired(objectlog_lock(l->chain)) && turn_is_ours(l);
        if (status == T4_OK)
            status = judge(l, &t, &is_free, &error);
        is_open = status == T4_OK;
        if (is_open || is_said || acquire_is_passing(status))
            continue;
        is_said = true; /* keep trying: it may be repaired */
        LOG_WARN("cannot regain leadership", "reason", error.message, NULL);
    }
    return is_free;
}
