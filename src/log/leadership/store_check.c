/*
 * store_check.c - the leader notices a lock or a manifest that is missing, damaged or older.
 *
 * No server can start without them, so an upload would make nothing durable.  The first
 * finding pauses uploads.  The third in a row counts as a loss, which we report, and repair
 * if the other object shows that we still lead.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/log.h"
#include "format/epoch.h"
#include "log/leadership/leadership_int.h"
#include "log/leadership/prefix_guard.h"
#include "log/objectlog/uploads.h"

#define CHECK_NS UPLOADS_LOOK_NS /* readers count on that */
#define CONFIRM_NS SECOND
#define LOST_NS (5 * SECOND)  /* between checks during a loss */
#define FRESH_NS (2 * SECOND) /* such a recent read of the lock saves ours */
#define FINDINGS 3u
/* Uploads wait for a check, so start low and double after each failure. */
#define FIRST_TIMEOUT_NS (2 * SECOND)

/* A check may leave out the lock, and the mark then comes with the one that confirms it. */
uint64_t prefix_mark_ns = CHECK_NS + CONFIRM_NS + FIRST_TIMEOUT_NS;

enum verdict {
    INTACT,
    UNDECIDED,  /* a request failed, or the store contradicts itself */
    SUPERSEDED, /* it has a higher term */
    MISSING,
    REPLACEABLE, /* damaged or older */
    UNUSABLE     /* another database's, or without a tag to replace */
};

struct finding {
    const char *key;
    enum verdict verdict;
    bool is_older;
    uint64_t epoch;
    struct t4_object_info info;
    struct error why;
};

/* --- when --------------------------------------------------------------------------- */

uint64_t
store_check_at(const struct leadership *l)
{
    const struct store_check *k = &l->check;
    uint32_t rounds = 1;

    ASSERT(mutex_is_held(&l->lock));
    if (l->options.built_in && l->found != OBJECTLOG_COMPLETE)
        return UINT64_MAX;
    if (k->findings >= FINDINGS)
        return k->last_ns + LOST_NS;
    if (k->findings > 0 || k->doubts_lock)
        return k->last_ns + CONFIRM_NS;
    if (!k->is_wanted && l->synced == k->synced && l->n_flights == 0 &&
        l->options.idle_rounds != NULL)
        rounds = l->options.idle_rounds(l->options.arg);
    return k->last_ns + (rounds > 1 ? rounds : 1) * CHECK_NS;
}

static void
tell_if_wanted(struct leadership *l, const struct lock_object *lock)
{
    if (l->options.lock_wanted != NULL && lock->data_format >= DATA_FORMAT_STANDBY &&
        (lock_is_read_only(lock) ||
         (lock->claimant == HANDOVER_CLAIMANT && !lock_is_hosted(lock))))
        l->options.lock_wanted(l->options.arg);
}

void
leadership_saw_lock(struct leadership *l, const struct lock_object *lock)
{
    struct store_check *k = &l->check;
    uint64_t now = env_now_ns(l->options.env);
    bool is_news;

    mutex_lock(&l->lock);
    is_news = !k->is_wanted || lock == NULL;
    k->is_wanted = true;
    k->doubts_lock = lock == NULL;
    k->fresh_until_ns = lock != NULL ? now + FRESH_NS : 0;
    if (lock != NULL && version_is_older(k->lock, VERSION_OF(lock)))
        k->lock = VERSION_OF(lock);
    mutex_unlock(&l->lock);
    if (is_news)
        leadership_wake(l);
    if (lock != NULL)
        tell_if_wanted(l, lock);
}

/* --- reading ------------------------------------------------------------------------ */

static t4_status
find_listed(void *arg, struct t4_slice key, const struct t4_object_info *)
{
    struct finding *f = arg;

    if (slice_equal(key, slice_str(f->key)))
        f->verdict = UNDECIDED;
    return T4_OK;
}

/* A store may miss an object for minutes, so a listing must agree (I8). */
static void
confirm_absence(struct leadership *l, struct finding *f, uint64_t timeout_ns)
{
    f->verdict = MISSING;
    if (object_list(l->options.store, slice_str(f->key), slice_of(NULL, 0), OBJECT_PAGE,
                    OBJECT_ONCE(timeout_ns), find_listed, f, &f->why) != T4_OK)
        f->verdict = UNDECIDED;
    error_set(&f->why, T4_E_NOTFOUND, "%s is missing", f->key);
}

typedef t4_status version_decoder(struct leadership *l, struct t4_slice text,
                                  struct object_version *out);

static t4_status
lock_version(struct leadership *l, struct t4_slice text, struct object_version *out)
{
    struct lock_object lock = {0};
    t4_status status = lock_decode(text, &lock);

    *out = VERSION_OF(&lock);
    if (status == T4_OK)
        tell_if_wanted(l, &lock);
    return status;
}

static t4_status
manifest_version(struct leadership *, struct t4_slice text, struct object_version *out)
{
    struct manifest_object manifest = {0};
    t4_status status = manifest_decode(text, &manifest);

    *out = VERSION_OF(&manifest);
    return status;
}

static void
examine(struct leadership *l, struct finding *f, version_decoder *decode,
        struct object_version known)
{
    struct object_version found = {0};
    struct buffer text = {0};
    t4_status read, status;

    f->info.size = sizeof f->info;
    read =
        object_get(l->options.store, slice_str(f->key), 0, T4_TO_THE_END, OBJECT_TEXT_MAX,
                   OBJECT_ONCE(l->check.timeout_ns), &text, &f->info, &f->why);
    status = read == T4_OK ? decode(l, buffer_slice(&text), &found) : read;
    buffer_free(&text);
    if (status == T4_E_NOTFOUND) {
        confirm_absence(l, f, l->check.timeout_ns);
    } else if (status == T4_E_CORRUPT) {
        f->verdict = read == T4_OK ? REPLACEABLE : UNUSABLE;
        error_set(&f->why, status, "%s is damaged", f->key);
    } else if (status != T4_OK) {
        f->verdict = UNDECIDED;
    } else if ((status = version_check(f->key, found, known, &f->why)) != T4_OK) {
        f->is_older = status == T4_E_CORRUPT;
        f->verdict = f->is_older ? REPLACEABLE : UNUSABLE;
    } else {
        f->verdict =
            found.term > l->check.term && !l->options.built_in ? SUPERSEDED : INTACT;
        f->epoch = epoch_of(found.counter);
    }
}

/*
 * If the whole prefix was set back, a new lock or manifest would only hide that.  NOTFOUND
 * unless the store has our newest checkpoint's object, and the log since then.
 */
static t4_status
check_the_rest(struct leadership *l, const struct manifest_object *m, struct error *why)
{
    char key[CHECKPOINT_KEY_BYTES + SLOT_KEY_BYTES];
    uint64_t slot = m->floor.next_slot;
    struct chain_floor end;
    t4_status status = T4_OK;

    if (m->n_checkpoints > 0) {
        checkpoint_key(key, m->newest.term, m->newest.revision, m->newest.index);
        status = object_head(l->options.store, slice_str(key),
                             OBJECT_ONCE(l->check.timeout_ns), NULL, why);
        if (slot < m->newest.place.next_slot)
            slot = m->newest.place.next_slot;
    }
    if (status == T4_OK) {
        status = objectlog_find_free_slot(l->chain, slot, &slot, why);
        slot_key(key, slot);
    }
    objectlog_place(l->chain, &end);
    if (status == T4_E_NOTFOUND || (status == T4_OK && slot < end.next_slot))
        return error_set(why, T4_E_NOTFOUND, "%s is missing", key);
    return status;
}

/* --- reporting ---------------------------------------------------------------------- */

bool
leadership_store_is_lost(struct leadership *l)
{
    return l != NULL && atomic_load(&l->check.is_lost);
}

bool
leadership_describe_loss(struct leadership *l, char *out, size_t size)
{
    bool is_lost;

    mutex_lock(&l->lock);
    is_lost = l->check.is_lost;
    if (is_lost)
        snprintf(out, size, "%s", l->check.what);
    mutex_unlock(&l->lock);
    return is_lost;
}

struct newest_manifest *
leadership_manifest(struct leadership *l)
{
    return &l->check.manifest;
}

void
store_check_report(struct leadership *l, const char *what)
{
    struct store_check *k = &l->check;
    bool is_lost = what != NULL, was_lost;

    mutex_lock(&l->lock);
    was_lost = atomic_exchange(&k->is_lost, is_lost);
    if (is_lost) {
        snprintf(k->what, sizeof k->what, "%.239s", what);
        snprintf(k->why, sizeof k->why, "%.300s, so " STORE_LOSS_ADVICE, what);
    }
    acquire_show_degraded(l);
    mutex_unlock(&l->lock);
    if ((was_lost || is_lost) && l->options.loss_changed != NULL)
        l->options.loss_changed(l->options.arg);
    if (was_lost == is_lost)
        return;
    if (is_lost)
        LOG_ERROR("no server could start from the object store; uploads are paused",
                  "store", object_url(l->options.store), "reason", k->why, NULL);
    if (l->options.changed != NULL)
        l->options.changed(l->options.arg);
}

void
leadership_lacks_lock(struct leadership *l, const struct error *why)
{
    struct finding f = {.key = LOCK_KEY, .verdict = REPLACEABLE, .why = *why};

    if (leadership_store_is_lost(l))
        return;
    if (why->status == T4_E_NOTFOUND)
        confirm_absence(l, &f, l->options.set.timeout_ns);
    if (f.verdict != UNDECIDED)
        store_check_report(l, f.why.message);
}

static void
report_findings(struct leadership *l, const struct finding *lock,
                const struct finding *manifest)
{
    char both[300];

    snprintf(both, sizeof both, "%.140s and %.140s", lock->why.message,
             manifest->why.message);
    store_check_report(l, lock->verdict < MISSING       ? manifest->why.message
                          : manifest->verdict < MISSING ? lock->why.message
                                                        : both);
}

/* --- repairing ---------------------------------------------------------------------- */

/*
 * A rival may have taken the lost lock, and be about to swap the manifest.  A lease on our
 * old term would then be wrong (I5), so we give that term up.  LOCAL has no lease.
 */
static t4_status
rewrite_lock(struct leadership *l, const struct t4_object_info *old, struct error *error)
{
    struct error why = {0};
    t4_status status;

    if (l->options.rule == RULE_LOCAL)
        return objectlog_rewrite_lock(l->chain, old, &why) == T4_OK ? T4_OK : T4_E_BUSY;
    /* A released lock vouches for every acknowledged write, and for the chain's end. */
    status = upload_all(l, l->sent > l->local_end ? l->sent : l->local_end, error);
    if (status != T4_OK)
        return status;
    if (objectlog_put_lock_back(l->chain, old, l->uploaded, l->revision, &why) != T4_OK)
        return T4_E_BUSY;
    return error_set(error, T4_E_PRECONDITION,
                     "the lock of %s was lost; this server recreated it",
                     object_url(l->options.store));
}

/*
 * A prefix that was set back looks intact to a server that has seen nothing newer, and that server
 * would lead beside us.  Our last segment shows it the gap (loss.c).  Both objects must rule out a
 * newer leader, which may have erased that segment.
 */
static void
show_rollback(struct leadership *l, const struct finding *worse,
              const struct finding *other)
{
    struct manifest_object m;

    if (!worse->is_older || (!other->is_older && other->verdict != INTACT))
        return;
    newest_manifest_copy(&l->check.manifest, &m);
    objectlog_repeat_last_segment(l->chain, m.floor.next_slot, l->check.timeout_ns);
}

/* `f` is the only object that is wrong, or NULL.  BUSY: the loss lasts. */
static t4_status
repair(struct leadership *l, const struct finding *f, struct error *error)
{
    bool is_lock = f != NULL && strcmp(f->key, LOCK_KEY) == 0;
    const struct t4_object_info *old;
    struct manifest_object m;
    struct error why = {0};
    t4_status status;

    newest_manifest_copy(&l->check.manifest, &m);
    /* In a cluster, a swap that changed the members may have been lost with the lock. */
    if ((f != NULL && f->verdict == UNUSABLE) || (is_lock && l->is_clustered) ||
        m.term != l->check.term)
        return T4_E_BUSY;
    status = check_the_rest(l, &m, &why);
    if (status == T4_E_NOTFOUND && f == NULL)
        store_check_report(l, why.message);
    if (status != T4_OK || f == NULL)
        return status == T4_OK ? T4_OK : T4_E_BUSY;
    old = f->verdict == MISSING ? NULL : &f->info;
    if (is_lock)
        return rewrite_lock(l, old, error);
    return objectlog_rewrite_manifest(l->chain, old, &m, &why) == T4_OK ? T4_OK
                                                                        : T4_E_BUSY;
}

static t4_status
try_to_resume(struct leadership *l, const struct finding *f, struct error *error)
{
    t4_status status = repair(l, f, error);

    if (status != T4_OK)
        return status == T4_E_BUSY ? T4_OK : status;
    if (l->options.built_in) { /* nothing else reads them before the next swap */
        objectlog_look_at_lock(l->chain, &(struct error){0});
        objectlog_refresh_manifest(l->chain, &(struct error){0});
    }
    LOG_WARN("the object store has its lock and manifest again; uploads resume", "hint",
             "find out what changed the bucket, and run t4 verify",
             f != NULL ? "rewritten" : NULL, f != NULL ? f->key : NULL, NULL);
    l->check.findings = 0;
    store_check_report(l, NULL);
    /* Releases the reads that have waited only for this. */
    l->options.uploaded(l->options.arg, l->uploaded, l->revision, l->compacted);
    return T4_OK;
}

/* --- a check ------------------------------------------------------------------------ */

static t4_status
judge(struct leadership *l, const struct finding *lock, const struct finding *manifest,
      struct error *error)
{
    const struct finding *worse = lock->verdict > manifest->verdict ? lock : manifest;
    const struct finding *other = worse == lock ? manifest : lock;
    bool is_reseeded = manifest->epoch > epoch_of(objectlog_manifest(l->chain)->counter);
    struct store_check *k = &l->check;

    /* In an intact store, the next upload or look finds the new leader. */
    if ((k->findings > 0 || is_reseeded) &&
        (worse->verdict == SUPERSEDED || other->verdict == SUPERSEDED))
        return error_set(error, T4_E_PRECONDITION, "another server leads %s",
                         object_url(l->options.store));
    /* Re-seeding writes the lock last. */
    if (is_reseeded && k->findings >= FINDINGS)
        return worse->verdict == INTACT ? reseed_continue(l, error) : T4_OK;
    if (worse->verdict == INTACT && k->findings >= FINDINGS)
        return try_to_resume(l, NULL, error);
    if (worse->verdict < MISSING && k->findings < FINDINGS)
        k->findings = 0;
    if (worse->verdict < MISSING)
        return T4_OK;
    if (lock->verdict == MISSING || lock->verdict == UNUSABLE)
        leadership_mark_prefix(l);
    if (!is_reseeded)
        show_rollback(l, worse, other);
    if (k->findings < FINDINGS && ++k->findings < FINDINGS)
        return T4_OK;
    report_findings(l, lock, manifest);
    return other->verdict == INTACT ? try_to_resume(l, worse, error) : T4_OK;
}

t4_status
store_check(struct leadership *l, struct error *error)
{
    struct finding lock = {.key = LOCK_KEY}, manifest = {.key = MANIFEST_KEY};
    struct object_version known = VERSION_OF(objectlog_lock(l->chain));
    struct store_check *k = &l->check;
    uint64_t now = env_now_ns(l->options.env);
    bool reads_lock;

    if (l->options.built_in) { /* it may not have taken its term yet */
        newest_manifest_note(&k->manifest, objectlog_manifest(l->chain));
        k->term = newest_manifest_version(&k->manifest).term;
    }
    mutex_lock(&l->lock);
    reads_lock = k->findings > 0 || now >= k->fresh_until_ns;
    if (version_is_older(known, k->lock))
        known = k->lock;
    k->is_wanted = k->doubts_lock = false;
    k->synced = l->synced;
    mutex_unlock(&l->lock);
    examine(l, &manifest, manifest_version, newest_manifest_version(&k->manifest));
    if (reads_lock)
        examine(l, &lock, lock_version, known);
    k->last_ns = env_now_ns(l->options.env);
    if (k->last_ns - now < FIRST_TIMEOUT_NS)
        k->timeout_ns = FIRST_TIMEOUT_NS;
    else if (k->timeout_ns < l->options.set.timeout_ns / 2)
        k->timeout_ns *= 2;
    if (manifest.verdict == INTACT && prefix_give_way(l, error) != T4_OK)
        return error->status;
    /* After an online move, a voter must still be able to start without the store. */
    if (manifest.verdict == INTACT && k->findings == 0 && !l->options.built_in &&
        strncmp(l->stored.url, object_url(l->options.store), sizeof l->stored.url - 1) !=
            0)
        (void)acquire_note_counters(l, NULL);
    readers_after_check(l, manifest.verdict == INTACT && lock.verdict == INTACT);
    return judge(l, &lock, &manifest, error);
}

void
store_check_begin(struct leadership *l)
{
    struct store_check *k = &l->check;

    k->term = l->memory.term;
    k->findings = 0;
    k->last_ns = env_now_ns(l->options.env);
    k->timeout_ns = FIRST_TIMEOUT_NS;
    k->synced = l->uploaded;
    newest_manifest_note(&k->manifest, objectlog_manifest(l->chain));
    store_check_report(l, NULL);
}

void
store_check_declare_loss(struct leadership *l)
{
    if (l->check.findings < FINDINGS)
        store_check_report(l, LOCK_KEY " is missing");
    l->check.findings = FINDINGS;
}
