/*
 * acquire.c - acquires a term: bootstrap and take-over.
 *
 * turn.c decides whether we may take the term (I5), and objectlog/ takes it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/hints.h"
#include "base/log.h"
#include "format/site.h"
#include "format/sst/sst.h"
#include "log/leadership/leadership_int.h"

#define RETRY_NS (2 * SECOND)
#define RETRY_MAX_NS (60 * SECOND)
#define SAY_AGAIN_NS (600 * SECOND) /* between repeats of the same log message */
#define LOOK_NS SECOND
#define BOOTSTRAP_WAIT_NS (15 * SECOND)

/*
 * A store's messages vary with each response (request ids, timings), so we compare only
 * their status and hint. For our own messages the text counts too.
 */
static bool
is_news(const struct leadership *l, t4_status status, const struct error *why)
{
    uint64_t now = l->options.env->boot_ns(l->options.env->state);

    return l->said_ns == 0 || status != l->sought ||
           strcmp(why->hint, l->why.hint) != 0 ||
           (!acquire_is_passing(status) && strcmp(why->message, l->why.message) != 0) ||
           now - l->said_ns >= SAY_AGAIN_NS;
}

/* Logs the reason, and the hint if there is one. */
static void
warn_of(const char *message, const struct error *why)
{
    LOG_WARN(message, "reason", why->message, "hint", why->hint, NULL);
}

void
leadership_seek(struct leadership *l, t4_status status, const struct error *why)
{
    bool news;

    mutex_lock(&l->lock);
    news = is_news(l, status, why);
    l->why = *why;
    condition_broadcast(&l->changed);
    mutex_unlock(&l->lock);
    l->sought = status;
    if (!news)
        return;
    l->said_ns = l->options.env->boot_ns(l->options.env->state);
    warn_of("not leading yet", why);
}

t4_status
leadership_pause(struct leadership *l, uint64_t ns, struct error *error)
{
    bool stop;

    mutex_lock(&l->lock);
    leadership_check_locked(l);
    if (!l->stopping && !l->finish)
        condition_wait_for(&l->wake, &l->lock, ns);
    stop = l->stopping || l->finish;
    mutex_unlock(&l->lock);
    return stop ? error_set(error, T4_E_CANCELLED, "stopped before it became the leader")
                : T4_OK;
}

/* --- opening ------------------------------------------------------------------------------ */

void
acquire_show_degraded(struct leadership *l)
{
    metric_set(l->options.metrics, METRIC_STORE_DEGRADED,
               l->degraded || l->is_detached || leadership_store_is_lost(l) ||
                   l->follower_why[0] != '\0');
}

void
leadership_note_follower(struct leadership *l, const struct error *why)
{
    mutex_lock(&l->lock);
    snprintf(l->follower_why, sizeof l->follower_why, "%s",
             why != NULL ? why->message : "");
    acquire_show_degraded(l);
    mutex_unlock(&l->lock);
}

bool
leadership_follower_fails(struct leadership *l, char *why, size_t size)
{
    mutex_lock(&l->lock);
    snprintf(why, size, "%s", l->follower_why);
    mutex_unlock(&l->lock);
    return why[0] != '\0';
}

void
leadership_note_degraded(struct leadership *l, const struct error *why)
{
    bool before;

    mutex_lock(&l->lock);
    before = l->degraded;
    l->degraded = why != NULL;
    l->store_is_full = why != NULL && why->status == T4_E_NOSPACE && !l->options.built_in;
    snprintf(l->degraded_why, sizeof l->degraded_why, "%s",
             why != NULL ? why->message : "");
    condition_broadcast(&l->changed);
    acquire_show_degraded(l);
    mutex_unlock(&l->lock);
    if (before == (why != NULL))
        return; /* /status shows the newest reason; the log has the first */
    if (l->options.changed != NULL)
        l->options.changed(l->options.arg);
    if (why != NULL)
        warn_of("the object store is not responding correctly; retrying", why);
    else
        LOG_INFO("the object store answers again", NULL);
}

bool
leadership_store_is_full(struct leadership *l)
{
    return l->store_is_full;
}

static void
on_degraded(void *arg, const struct error *why)
{
    struct leadership *l = arg;

    /* One good request does not show that a standby follows again.  Only a whole round does. */
    if (why != NULL || l->options.follow_ns == 0)
        leadership_note_degraded(l, why);
}

t4_status
acquire_open(struct leadership *l, struct error *error)
{
    struct objectlog_options options = {
        .env = l->options.env,
        .store = l->options.store,
        .incarnation = l->options.incarnation,
        .address = l->address,
        .lease_ms =
            l->options.rule == RULE_OBJECT ? l->options.set.lease_ns / MILLISECOND : 0,
        .timeout_ns = l->options.set.timeout_ns,
        .window = l->options.set.window,
        .use = l->options.follow_ns != 0 ? USE_FOLLOW : USE_WRITE,
        /* Otherwise the probe, which runs beside these reads, may take longer anyway. */
        .overlaps_reads = l->is_elected || l->options.is_probed,
        .arg = l,
        .degraded = on_degraded,
        .decided = leadership_wake,
        .note_slot = own_slots_note,
    };
    struct objectlog *old, *chain;
    bool degraded;
    t4_status status;

    mutex_lock(&l->lock);
    old = l->chain;
    l->chain = NULL;
    mutex_unlock(&l->lock);
    objectlog_close(old);
    probing_begin(l, false);
    status = objectlog_open(&options, &chain, &l->found, error);
    if (status != T4_OK)
        return status;
    probing_begin(l, true);
    mutex_lock(&l->lock); /* leadership_stop() looks for it */
    l->chain = chain;
    if (l->stopping)
        objectlog_stop(chain);
    /* The rest of its way to the uploads may still fail. */
    degraded = l->degraded && !l->is_detached && !l->is_attaching;
    mutex_unlock(&l->lock);
    if (degraded) /* left over from the previous chain handle */
        on_degraded(l, NULL);
    kept_lock_meet_store(l);
    return T4_OK;
}

bool
acquire_is_passing(t4_status status)
{
    return status == T4_E_UNAVAILABLE || status == T4_E_TIMEOUT ||
           status == T4_E_UNKNOWN || status == T4_E_BUSY || status == T4_E_IO ||
           status == T4_E_DENIED;
}

/* --- is this store the one we know? --------------------------------------------------------- */

/*
 * The name to remember. The built-in store has no fixed URL: it moves with the directory.
 */
static const char *
store_name(const struct leadership *l)
{
    return l->options.built_in ? BUILT_IN_URL : object_url(l->options.store);
}

static t4_status
set_back(struct leadership *l, const char *what, uint64_t seen, uint64_t there,
         struct error *error)
{
    error_set(error, T4_E_INVALID,
              "the store %s is older than this data directory remembers: %s is %" PRIu64
              ", but was %" PRIu64,
              object_url(l->options.store), what, there, seen);
    error_cause(error, CAUSE_WRONG_DIRECTORY);
    return error_hint(error, RECOVER_HINT);
}

static t4_status
other_store(struct leadership *l, struct error *error)
{
    error_set(error, T4_E_INVALID,
              "the data directory %s keeps its log in the store %s; %s is empty",
              l->data_dir, l->memory.url, object_url(l->options.store));
    return error_hint(error, "start with the store it belongs to%s",
                      l->options.built_in ? ": name it with --object-store" : "");
}

/*
 * If the chain had lost its end before a repair, other objects now stand where we remember ours.
 * So compare the logs again from an earlier checkpoint on, which also uploads what is missing.
 */
static t4_status
doubt_place(struct leadership *l, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(l->chain);
    struct chain_floor *place = &l->memory.place;
    struct checkpoint_object c = m->newest;

    if (m->term < place->term + REPAIR_TERMS / 2 ||
        place->next_slot <= m->archive.next_slot || l->wal == NULL ||
        place->last_index > wal_last_index(l->wal))
        return T4_OK;
    for (uint32_t i = 0; i < m->n_checkpoints; i++) {
        const struct checkpoint_name *name = &m->checkpoint[i];
        t4_status status;

        if (name->term > place->term || name->index > place->last_index)
            continue;
        status = i > 0 ? objectlog_fetch_checkpoint(l->chain, name, &c, error) : T4_OK;
        if (status == T4_E_CORRUPT ||
            (status == T4_OK && c.place.next_slot < m->archive.next_slot))
            continue;
        if (status == T4_OK)
            *place = c.place;
        return status;
    }
    *place = m->archive.term <= place->term ? m->archive : (struct chain_floor){0};
    return T4_OK;
}

t4_status
acquire_check_role(const struct leadership *l, const struct lock_object *lock,
                   enum store_use use, struct error *error)
{
    return store_role_check(&(struct role_facts){.url = object_url(l->options.store),
                                                 .data_dir = l->data_dir,
                                                 .wanted = IDS_OF(&l->ids),
                                                 .lock = lock},
                            use, error);
}

/*
 * A copier makes a lost lock anew, and a switchover may follow before we have seen it.  Its lock
 * has the other site's last term, which we may have read.  The next leader's has a newer one.
 */
static bool
is_made_anew(const struct store_memory *m, const struct lock_object *lock)
{
    uint64_t seen = m->place.term > m->term ? m->place.term : m->term;

    return store_memory_was_standby(m) &&
           (lock->term > seen || (lock->term == seen && lock->writer == BY_ROLES));
}

t4_status
acquire_check_store(struct leadership *l, struct error *error)
{
    const struct lock_object *lock = objectlog_lock(l->chain);
    const struct manifest_object *manifest = objectlog_manifest(l->chain);
    const struct store_memory *m = &l->memory;
    bool known = m->lock_counter > 0 && m->cluster_id == l->ids.cluster_id &&
                 m->lineage == l->ids.lineage;

    if (l->found == OBJECTLOG_EMPTY && known && strcmp(m->url, store_name(l)) != 0)
        return other_store(l, error);
    if (l->found == OBJECTLOG_EMPTY && known)
        return set_back(l, "the lock's counter", m->lock_counter, 0, error);
    if (l->found == OBJECTLOG_EMPTY)
        return T4_OK;
    if (acquire_check_role(l, lock, USE_EXAMINE, error) != T4_OK)
        return T4_E_INVALID;
    join_meet_store(l);
    if (known && lock->counter < m->lock_counter && is_made_anew(m, lock))
        l->memory.lock_counter = lock->counter;
    if (known && lock->counter < m->lock_counter)
        return set_back(l, "the lock's counter", m->lock_counter, lock->counter, error);
    if (known && l->found == OBJECTLOG_COMPLETE &&
        manifest->counter < m->manifest_counter)
        return set_back(l, "the manifest's counter", m->manifest_counter,
                        manifest->counter, error);
    if (known && doubt_place(l, error) != T4_OK)
        return error->status;
    return join_verify_place(l, error);
}

t4_status
acquire_note_counters(struct leadership *l, struct error *error)
{
    const char *url = store_name(l);

    l->memory.probed = l->probed || (l->memory.probed && strcmp(l->memory.url, url) == 0);
    snprintf(l->memory.url, sizeof l->memory.url, "%s", url);
    l->memory.incarnation = l->options.incarnation;
    l->memory.cluster_id = l->ids.cluster_id;
    l->memory.lineage = l->ids.lineage;
    if (objectlog_lock(l->chain)->counter > l->memory.lock_counter)
        l->memory.lock_counter = objectlog_lock(l->chain)->counter;
    if (objectlog_manifest(l->chain)->counter > l->memory.manifest_counter)
        l->memory.manifest_counter = objectlog_manifest(l->chain)->counter;
    return store_memory_write(l, error);
}

/* --- an empty prefix --------------------------------------------------------------------------- */

/* After a slip in the prefix, this line is the first sign of a second database. */
void
acquire_log_creation(const struct leadership *l)
{
    if (l->local_end > 0) /* only the store is new */
        return;
    LOG_INFO("created a new database, because the store was empty", "store",
             object_url(l->options.store), "cluster_id", log_hex(l->ids.cluster_id).text,
             NULL);
}

/*
 * Creates `leader-lock`, the manifest and `cluster`, or waits while another server does.
 */
t4_status
acquire_bootstrap(struct leadership *l, struct error *error)
{
    uint64_t until = l->options.env->boot_ns(l->options.env->state) + BOOTSTRAP_WAIT_NS;
    t4_status status;

    for (;;) {
        if (l->found == OBJECTLOG_COMPLETE)
            return T4_OK;
        if (l->found == OBJECTLOG_EMPTY ||
            objectlog_lock(l->chain)->holder == l->options.incarnation) {
            l->founded_ns = env_now_ns(l->options.env);
            /* An older local log's tail is uploaded under the rule it was written by. */
            objectlog_want_format(l->chain, l->ids.data_format);
            status = objectlog_bootstrap(l->chain, l->ids.cluster_id, l->ids.lineage,
                                         l->options.rule, error);
            if (status == T4_OK) {
                l->found = OBJECTLOG_COMPLETE;
                acquire_log_creation(l);
                status = acquire_note_counters(l, error);
            }
            if (status != T4_E_PRECONDITION)
                return status;
        } else if (objectlog_lock(l->chain)->term > 1) { /* so the setup did finish */
            error_set(
                error, T4_E_CORRUPT,
                "the store %s has been in use, but reports that the object %s is missing",
                object_url(l->options.store), CLUSTER_KEY);
            return error_hint(error,
                              "try again in a few minutes; if this lasts, " RECOVER_HINT);
        } else if (l->options.env->boot_ns(l->options.env->state) > until) {
            error_set(error, T4_E_INVALID,
                      "the store %s was created by another data directory (%s) and never "
                      "finished",
                      object_url(l->options.store), objectlog_lock(l->chain)->address);
            return error_hint(
                error,
                "start the server that created it; if it is gone for good, nothing "
                "was acknowledged there: delete all objects of the prefix");
        }
        error_set(error, T4_E_PRECONDITION, "another server is setting up the store");
        leadership_seek(l, T4_E_PRECONDITION, error);
        status = leadership_pause(l, LOOK_NS, error);
        if (status == T4_OK)
            status = acquire_open(l, error);
        if (status == T4_OK)
            status = acquire_check_store(l, error);
        if (status != T4_OK)
            return status;
    }
}

/* --- acquiring ------------------------------------------------------------------------------------ */

/* With an empty log we will need the newest checkpoint, so prefetch its run indexes. */
static void
look_ahead(struct leadership *l)
{
    const struct manifest_object *m = objectlog_manifest(l->chain);
    char key[SST_KEY_BYTES];

    if (l->found != OBJECTLOG_COMPLETE || l->local_end > 0 || m->n_checkpoints == 0)
        return;
    for (uint32_t i = 0; i < m->newest.n_runs; i++) {
        const struct checkpoint_run *run = &m->newest.run[i];

        run_key(key, run->sha256, run->term, run->index);
        object_ahead(l->options.store, slice_str(key), RUN_OBJECT_MAX);
    }
}

/*
 * A refused directory has seen that another one led after it.  If the store is set back later, it
 * must not pass for the last leader (I16), and after a repair it must jump (I10).
 */
static void
note_later_leader(struct leadership *l)
{
    const struct lock_object *lock = objectlog_lock(l->chain);
    struct store_memory *m = &l->memory;

    if (turn_is_ours(l) || lock->n_members > 0 || lock->term <= m->term ||
        lock->counter <= m->lock_counter || lock->cluster_id != m->cluster_id ||
        lock->lineage != m->lineage || strcmp(m->url, store_name(l)) != 0)
        return;
    m->lock_counter = lock->counter;
    m->joining = true;
    m->taken = (struct previous_lock){.rule = RULE_LOCAL};
    (void)store_memory_write(l, &(struct error){0});
}

/* A start heals its log only from the remembered place on, and doubt_place() has gone further back. */
static void
note_older_damage(struct leadership *l, struct error *error)
{
    if (error_is_in(error, l->data_dir) &&
        l->memory.place.last_index < l->stored.place.last_index &&
        store_memory_write(l, &(struct error){0}) == T4_OK)
        error_hint(error, "start the server again: it repairs the log from the object "
                          "store; also check the disk");
}

/* The leader still runs, so its retention may remove the part of the log that we read. */
static t4_status
check_logs(struct leadership *l, struct error *error)
{
    uint64_t counter = objectlog_manifest(l->chain)->counter;
    t4_status status = l->is_detached ? T4_OK : check_loss(l, error);

    if (status == T4_OK && (status = check_tail(l, error)) == T4_E_CORRUPT)
        note_older_damage(l, error);
    return status == T4_E_INVALID ? join_unless_overtaken(l, counter, status) : status;
}

/* These checks can refuse the start, so they run before we depose the leader. */
static t4_status
await_turn(struct leadership *l, struct error *error)
{
    t4_status status =
        l->is_detached ? detached_check_turn(l, error) : turn_wait(l, error);

    if (status == T4_OK)
        status = check_logs(l, error);
    if (status == T4_E_INVALID && l->chain != NULL)
        note_later_leader(l);
    return status;
}

/* One attempt, from looking at the store to a joined log. */
t4_status
acquire_attempt(struct leadership *l, struct leadership_acquired *out,
                struct error *error)
{
    struct previous_lock j = {0};
    const struct lock_object *lock;
    uint64_t term = 0;
    t4_status status = l->opened ? T4_OK : acquire_open(l, error);

    l->opened = false;
    if (l->is_detached)
        detached_catch_up(l);
    if (status == T4_OK)
        status = acquire_check_store(l, error);
    /* A server that has read another's lock must stop, even if the next request fails. */
    if (detached_outlasts(l, status, error) && l->chain != NULL &&
        !kept_lock_is_in_store(l))
        return await_turn(l, error);
    if (status == T4_OK && l->found != OBJECTLOG_COMPLETE)
        status = probing_result(l, error);
    if (status == T4_OK)
        status = acquire_bootstrap(l, error);
    /* If the prefix is emptied while we wait, we must not found it anew with its ids. */
    if (status == T4_OK && l->memory.lock_counter == 0 &&
        !objectlog_lock(l->chain)->released)
        status = acquire_note_counters(l, error);
    if (status == T4_OK)
        status = await_turn(l, error);
    if (status != T4_OK)
        return status;
    look_ahead(l);
    status = probing_result(l, error);
    if (status != T4_OK)
        return status;
    lock = objectlog_lock(l->chain);
    /*
     * If an earlier attempt failed after its swap, the lock names us and hides its
     * previous holder. We therefore remember the previous lock until a join completes.
     */
    if (!l->memory.joining || !turn_is_ours(l))
        l->memory.taken =
            (struct previous_lock){.was_ours = turn_is_ours(l),
                                   .released = lock->released && !lock_is_repaired(lock),
                                   .was_half_taken = lock_is_half_taken(lock),
                                   .released_index = lock->released_index,
                                   .rule = lock->rule};
    /* The last leader's writes may have gone with the end of the chain (I10). */
    l->gap_was_end &= !l->memory.taken.released;
    if (l->gap_was_end)
        l->memory.taken = (struct previous_lock){.rule = RULE_LOCAL};
    l->memory.joining = true;
    j = l->memory.taken;
    /* A new store continues the terms that this directory took in its built-in one. */
    if (lock->term == 1 && l->recovered_term > 1)
        term = l->recovered_term + 1;
    /* A lock that was set back is behind the segments that we give up. */
    if (l->loss.last_term > lock->term && l->loss.last_term >= term)
        term = l->loss.last_term + 1;
    l->memory.term = term != 0 ? term : lock->term + 1;
    objectlog_want_format(l->chain, l->ids.data_format);
    status = acquire_note_counters(l, error);
    /* Our fence hides the gap, so the lock must tell the next server that a jump is due. */
    if (status == T4_OK)
        status = l->gap_was_end && lock->n_members == 0
                     ? objectlog_take_from_members(l->chain, &term, error)
                     : objectlog_take_over(l->chain, &term, error);
    if (status == T4_OK)
        status = acquire_note_counters(l, error);
    if (status == T4_OK) {
        kept_lock_extend(l, term);
        status = l->is_detached ? detached_join(l, term, out, error)
                                : join_logs(l, &j, term, out, error);
    }
    /* The lock was an old one and proves nothing, so the next start must jump (I10). */
    if (status == T4_E_CORRUPT && objectlog_term_was_used(l->chain)) {
        l->memory.taken = (struct previous_lock){.rule = RULE_LOCAL};
        (void)store_memory_write(l, NULL);
    }
    return status == T4_E_IO ? T4_E_INTERNAL
                             : status; /* a local disk error: do not retry */
}

/*
 * A repair writes the manifest before the lock.  A deposed server waits for the rest in
 * turn_comes_back(), and so it must if the repair begins while it reopens the database.
 */
static bool
meets_unfinished_repair(const struct leadership *l)
{
    return l->options.returns && !l->options.yields && l->options.vacant != NULL &&
           !l->options.built_in && l->chain != NULL && l->found == OBJECTLOG_COMPLETE &&
           objectlog_manifest(l->chain)->term > objectlog_lock(l->chain)->term;
}

/* The log gets each new kind of failure once. */
static void
note_failed_return(struct leadership *l, t4_status status, const struct error *why)
{
    if (status != l->sought && l->degraded)
        warn_of("cannot resume the uploads yet; retrying", why);
    l->sought = status;
    leadership_note_degraded(l, why);
}

t4_status
acquire(struct leadership *l, struct leadership_acquired *out, struct error *error)
{
    uint64_t pause_ns = RETRY_NS;

    l->said_ns = 0;
    if (!l->is_detached && detached_may_lead(l, detached_glance(l, error), error))
        return detached_begin(l, out, error);
    for (;;) {
        uint64_t asked = l->memory.term;
        t4_status status = l->options.built_in ? acquire_built_in(l, out, error)
                                               : acquire_attempt(l, out, error);

        if (detached_may_lead(l, status, error))
            return detached_begin(l, out, error);
        status = loss_pass_damage(l, status, false);
        /* A 404 may be wrong.  If it lasts, the next attempt refuses the store. */
        if (status == T4_E_NOTFOUND && error->cause == CAUSE_STORE &&
            !l->options.built_in)
            status = error->status = T4_E_UNAVAILABLE;
        if (status == T4_E_CORRUPT && meets_unfinished_repair(l))
            status = error->status = T4_E_UNAVAILABLE;
        if (status != T4_E_PRECONDITION && !acquire_is_passing(status) &&
            !detached_outlasts(l, status, error))
            return status;
        if (l->is_detached)
            note_failed_return(l, status, error);
        else
            leadership_seek(l, status, error);
        /* Back off if the attempt took a term, because each leaves a permanent fence. */
        if (l->memory.term == asked)
            pause_ns = RETRY_NS;
        else if (pause_ns < RETRY_MAX_NS)
            pause_ns *= 2;
        if (leadership_pause(l, pause_ns, error) != T4_OK)
            return T4_E_CANCELLED;
    }
}
