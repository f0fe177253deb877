/*
 * upload.c - the leader's loop: uploads, rule changes, the lease and releasing the lock.
 *
 * Under OBJECT we send a segment as soon as entries are synced and the window has room.
 * Later entries go with the next one. If the last segment held several entries, we linger
 * for up to two fifths of a PUT (12 ms at most) while their clients write again. That
 * keeps the clients from splitting into ever smaller groups that share the window.
 *
 * Under LOCAL we send a segment when it is full or old enough, or a request waits for it.
 * Later entries wait until one of these applies to them.
 *
 * The loop never waits for a segment. The chain's threads upload it and wake us.
 *
 * Even the newest entries are read back from the local log. Catching up and keeping up
 * thus share one path, and we upload nothing that recovery would not find.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/log.h"
#include "format/entry.h"
#include "log/leadership/leadership_int.h"
#include "log/objectlog/hosted.h"

#define LINGER_MAX_NS (12 * MILLISECOND)
#define LEASE_UNUSED_NS (60 * SECOND)
#define PROOF_NS (10 * SECOND)
#define STUCK_NS (2 * SECOND)
#define ROOM_PAUSE_MAX_NS (256 * SECOND)
#define NOTE_NS (300 * SECOND)

enum work {
    WORK_UPLOAD = 1,
    WORK_LOOK = 2, /* check the lock */
    WORK_ERRAND = 4,
    WORK_STOP = 8,
    WORK_DECIDED = 16, /* the oldest segment in flight has an outcome */
    WORK_CHECK = 32,   /* see store_check.c */
    WORK_REMEMBER = 64,
    WORK_RAISE = 128,
    WORK_READERS = 256 /* see readers.c */
};

static bool
is_local(const struct leadership *l)
{
    return l->options.rule == RULE_LOCAL;
}

/* --- waiting for something to do --------------------------------------------------------------- */

/*
 * [lock] Returns how long to wait for the clients that we just answered. With a window of
 * one, clients can split into two groups that wait for each other's PUT. Lingering merges
 * them.
 */
static uint64_t
linger_until(const struct leadership *l)
{
    uint64_t most = l->put_ns * 2 / 5 < LINGER_MAX_NS ? l->put_ns * 2 / 5 : LINGER_MAX_NS;
    uint64_t expected =
        l->last_entries + (l->options.set.window == 1 ? l->entries_before : 0);
    uint64_t from = l->answered_ns, quiet_from;

    if (l->last_entries <= 1 || l->synced - l->sent >= expected ||
        l->unsent_bytes >= l->options.set.segment_bytes)
        return 0;
    if (l->unsent_since_ns > from + most)
        return 0; /* the waiting entry is another client's */
    if (l->unsent_since_ns > from)
        from = l->unsent_since_ns;
    quiet_from = l->synced_ns > from ? l->synced_ns : from;
    if (quiet_from + most / 2 < from + most) /* they have stopped arriving */
        return quiet_from + most / 2;
    return from + most;
}

/* [lock] When the next segment is to be sent. */
static uint64_t
send_at(const struct leadership *l, uint64_t now)
{
    uint64_t at = l->unsent_since_ns + l->options.set.upload_age_ns;

    if (!is_local(l) && !atomic_load(&l->delays_uploads))
        return linger_until(l);
    if (atomic_load(&l->is_stuck))
        return l->retry_ns;
    if ((l->hurry_to > l->sent || l->unsent_bytes >= l->options.set.segment_bytes) &&
        l->retry_ns <= now)
        return now;
    return at < l->retry_ns ? l->retry_ns : at;
}

/*
 * [lock] Returns when to check the lock: often enough to answer claims while the lease is
 * in use, and at once if a request waits.
 */
static uint64_t
look_at(const struct leadership *l)
{
    uint64_t at = l->looked_ns + LOCK_LOOK_NS;

    if (l->options.built_in || l->is_clustered)
        return UINT64_MAX; /* there is no rival, or the protocol watches the lock */
    if (is_local(l) && l->options.hand_over != NULL)
        at = l->looked_ns + HOSTED_LOOK_NS;
    if (!is_local(l) && objectlog_lock(l->chain)->lease_ms > 0)
        at = l->looked_ns + l->options.set.lease_ns / 2;
    if (!is_local(l) && atomic_load(&l->renew_wanted))
        at = 0;
    return at > l->not_before_ns ? at : l->not_before_ns;
}

/* [lock] Returns the work that is due, and in *sleep_ns the time until more is. */
static unsigned
due(const struct leadership *l, uint64_t now, uint64_t *sleep_ns)
{
    unsigned work = 0;
    uint64_t check_at = store_check_at(l);
    uint64_t next = look_at(l) < check_at ? look_at(l) : check_at;
    bool uploads = l->check.findings == 0;

    leadership_check_locked(l);
    if (l->stopping || l->finish)
        return WORK_STOP;
    if (l->errand != NULL)
        work |= WORK_ERRAND;
    if (check_at <= now)
        work |= WORK_CHECK;
    if (readers_at(l) <= now)
        work |= WORK_READERS;
    else if (readers_at(l) < next)
        next = readers_at(l);
    if (uploads && l->is_reminded && l->uploaded >= l->synced)
        work |= WORK_REMEMBER;
    if (uploads && objectlog_append_is_decided(l->chain))
        work |= WORK_DECIDED;
    if (uploads && l->synced > l->sent && objectlog_append_fits(l->chain)) {
        uint64_t at = send_at(l, now);

        if (at <= now)
            work |= WORK_UPLOAD;
        else if (at < next)
            next = at;
    }
    if (uploads && l->options.built_in && !l->taken && l->retry_ns != 0 &&
        l->retry_ns <= now)
        work |= WORK_UPLOAD; /* even with nothing to send, it takes the lock */
    if (look_at(l) <= now)
        work |= WORK_LOOK;
    if (uploads && (!l->options.built_in || l->taken) && l->not_before_ns <= now &&
        l->required > objectlog_lock(l->chain)->data_format)
        work |= WORK_RAISE;
    if (next > now + LOCK_LOOK_NS) /* the built-in store needs no look */
        next = now + LOCK_LOOK_NS;
    *sleep_ns = next > now ? next - now : 0;
    return work;
}

/* [lock] */
static void
sleep_for(struct leadership *l, uint64_t ns)
{
    l->sleeping = true;
    l->woken = false;
    condition_wait_for(&l->wake, &l->lock, ns);
    l->sleeping = false;
}

static unsigned
wait_for_work(struct leadership *l)
{
    unsigned work;
    uint64_t sleep_ns;

    mutex_lock(&l->lock);
    while ((work = due(l, env_now_ns(l->options.env), &sleep_ns)) == 0)
        sleep_for(l, sleep_ns);
    mutex_unlock(&l->lock);
    return work;
}

/* --- segments ----------------------------------------------------------------------------------------- */

static uint64_t
synced_now(struct leadership *l)
{
    uint64_t synced;

    mutex_lock(&l->lock);
    synced = l->synced;
    mutex_unlock(&l->lock);
    return synced;
}

static void
close_reader(struct leadership *l)
{
    wal_reader_close(l->reader);
    l->reader = NULL;
}

/* Takes entries up to `limit` into l->raw, until the segment is full. */
static t4_status
gather(struct leadership *l, struct batch *b, uint64_t limit, struct error *error)
{
    if (l->reader == NULL) {
        t4_status status = wal_reader_open_at(l->wal, l->sent + 1, &l->reader, error);

        if (status != T4_OK)
            return error_wrap(error, "reading the log for the upload"), status;
    }
    while (l->raw.len < l->options.set.segment_bytes && b->last < limit) {
        struct t4_slice bytes;
        struct entry e;
        uint64_t index;
        t4_status status = wal_reader_next(l->reader, limit, &index, &bytes, error);

        if (status == T4_E_NOTFOUND)
            return T4_OK;
        if (status != T4_OK)
            return status;
        if (index != b->last + 1 || !entry_head(bytes, &e))
            return error_set(error, T4_E_CORRUPT,
                             "entry %" PRIu64 " of the local log cannot be uploaded",
                             b->last + 1);
        /* A large entry goes alone, so that only it needs a large segment. */
        if (b->entries > 0 && l->raw.len + bytes.len > SMALL_ENTRY_MAX) {
            close_reader(l);
            break;
        }
        segment_entry_append(&l->raw, bytes);
        b->last = index;
        b->entries++;
        b->bytes += wal_frame_size(bytes.len);
        b->revision = e.revision;
        if (entry_data_format(&e) > l->ids.data_format)
            l->ids.data_format = entry_data_format(&e);
        if (e.kind != ENTRY_NORMAL)
            b->compacted = e.compact_revision;
    }
    return T4_OK;
}

void
upload_from(struct leadership *l, uint64_t uploaded)
{
    close_reader(l);
    l->uploaded = l->sent = uploaded;
    l->n_flights = 0;
}

/* Returns an empty batch that follows the newest one in flight. */
static struct batch
next_batch(const struct leadership *l)
{
    struct batch b = {.first = l->sent + 1,
                      .last = l->sent,
                      .revision = l->revision,
                      .compacted = l->compacted};

    if (l->n_flights > 0) {
        const struct batch *newest =
            &l->flights[(l->oldest + l->n_flights - 1) % WINDOW_MAX];

        b.revision = newest->revision;
        b.compacted = newest->compacted;
    }
    return b;
}

/* `limit` is the index that gather() could have read up to. */
static void
note_sent(struct leadership *l, const struct batch *b, uint64_t limit)
{
    l->sent = b->last;
    mutex_lock(&l->lock);
    l->unsent_bytes -= b->bytes < l->unsent_bytes ? b->bytes : l->unsent_bytes;
    if (l->synced <= b->last) {
        l->unsent_bytes = l->unsent_since_ns = 0;
    } else if (b->last >= limit) {
        /* After a full segment we keep the old time, so the next is due at once. */
        l->unsent_since_ns = b->began_ns;
    }
    mutex_unlock(&l->lock);
    l->flights[(l->oldest + l->n_flights++) % WINDOW_MAX] = *b;
}

void
leadership_require_format(struct leadership *l, uint32_t data_format)
{
    mutex_lock(&l->lock);
    l->required = data_format;
    condition_signal(&l->wake);
    mutex_unlock(&l->lock);
}

/* Call it after reading entries, and before the store gets them (I15). */
static t4_status
raise_format(struct leadership *l, struct error *error)
{
    uint32_t required = atomic_load(&l->required);

    if (required > l->ids.data_format)
        l->ids.data_format = required;
    /* In a cluster the protocol raises the lock, so our copy of it may be out of date. */
    while (l->is_clustered &&
           l->ids.data_format > objectlog_lock(l->chain)->data_format) {
        t4_status status = objectlog_look_at_lock(l->chain, error);

        if (status == T4_OK)
            break;
        if (status == T4_E_PRECONDITION ||
            (status = leadership_pause(l, SECOND, error)) != T4_OK)
            return status;
    }
    return objectlog_raise_format(l->chain, l->ids.data_format, error);
}

bool
leadership_is_stuck(struct leadership *l)
{
    return atomic_load_explicit(&l->is_stuck, memory_order_relaxed);
}

/*
 * Under LOCAL, our memory may have the last copy of a damaged entry's write. An exit would
 * lose it, so we stay up for a snapshot, and keep trying.
 */
static void
note_stuck(struct leadership *l, const struct error *damage)
{
    if (damage != NULL)
        l->retry_ns = env_now_ns(l->options.env) + STUCK_NS;
    if (atomic_exchange(&l->is_stuck, damage != NULL) == (damage != NULL))
        return;
    if (damage != NULL)
        LOG_ERROR("a write was damaged before its upload; refusing further writes",
                  "reason", damage->message, "hint",
                  "run t4 snapshot save before you stop this server, and restore from "
                  "that snapshot",
                  NULL);
    else
        LOG_INFO("the log can be read again; accepting writes", NULL);
    if (l->options.changed != NULL)
        l->options.changed(l->options.arg);
}

/* Sends one segment of entries up to `limit`. The window must have room. */
static t4_status
send(struct leadership *l, uint64_t limit, struct error *error)
{
    struct batch b = next_batch(l);
    t4_status status;

    buffer_clear(&l->raw);
    status = gather(l, &b, limit, error);
    if (is_local(l) && atomic_load(&l->leads)) {
        if (wal_is_unreadable(status, error) ||
            (status == T4_E_NOTFOUND && error->op == FILE_OP_OPEN)) /* it was removed */
            status = error->status = T4_E_CORRUPT;
        note_stuck(l, status == T4_E_CORRUPT ? error : NULL);
    }
    if (status == T4_E_CORRUPT) {
        close_reader(l);
        status =
            b.entries > 0 ? T4_OK : status; /* upload the entries before the damage */
    }
    if (status == T4_OK)
        status = raise_format(l, error);
    if (status != T4_OK || b.entries == 0)
        return status;
    b.raw_bytes = (uint32_t)l->raw.len;
    b.began_ns = env_now_ns(l->options.env);
    status = objectlog_append_begin(l->chain, b.first, b.last, l->uploaded,
                                    buffer_slice(&l->raw), error);
    buffer_clear(&l->raw); /* frees it, if it is huge */
    if (status == T4_OK)
        note_sent(l, &b, limit);
    return status;
}

static void
note_uploaded(struct leadership *l, const struct batch *b)
{
    uint64_t now = env_now_ns(l->options.env);

    mutex_lock(&l->lock);
    lag_history_note(&l->lag, l->waiting_since_ns, now);
    l->object_index = b->last;
    l->object_revision = b->revision;
    l->waiting_bytes -= b->bytes < l->waiting_bytes ? b->bytes : l->waiting_bytes;
    /* The count is inexact if the log was ahead of the store at startup. */
    if (l->synced <= b->last)
        l->waiting_since_ns = l->waiting_bytes = 0;
    else /* what is left came after the segment was gathered */
        l->waiting_since_ns = b->began_ns;
    mutex_unlock(&l->lock);
    l->uploaded = b->last;
    l->revision = b->revision;
    l->compacted = b->compacted;
    l->entries_before = l->last_entries;
    l->last_entries = b->entries;
    l->put_ns = now - b->began_ns;
    metric_observe(l->options.metrics, METRIC_STORE_PUT, l->put_ns);
    metric_add(l->options.metrics, METRIC_STORE_SEGMENTS, 1);
    metric_add(l->options.metrics, METRIC_STORE_UPLOADED, (int64_t)b->raw_bytes);
    metric_set(l->options.metrics, METRIC_OBJECT_INDEX, (int64_t)b->last);
    metric_set(l->options.metrics, METRIC_OBJECT_REVISION, b->revision);
    wal_set_object_frontier(l->wal, b->last);
    objectlog_place(l->chain, &l->memory.place);
    objectlog_comes_to(l->chain, b->last, b->revision);
}

/* Waits until the oldest segment in flight is stored. */
static t4_status
collect(struct leadership *l, struct batch *b, struct error *error)
{
    uint64_t last;
    t4_status status = objectlog_append_wait(l->chain, &last, error);

    if (status != T4_OK) {
        upload_from(l,
                    l->uploaded); /* nothing of what is in flight is known to be stored */
        return status;
    }
    *b = l->flights[l->oldest];
    l->oldest = (l->oldest + 1) % WINDOW_MAX;
    l->n_flights--;
    note_uploaded(l, b);
    return T4_OK;
}

/*
 * While we lead, the memory only saves the next start some reading. A full disk or a moved
 * folder is therefore not fatal: we retry with a later segment.
 */
static t4_status
remember(struct leadership *l, struct error *error)
{
    t4_status status = store_memory_write(l, error);

    if (status != T4_E_NOSPACE && !built_in_is_away(l, status, error))
        return status;
    atomic_store(&l->remember, true);
    return T4_OK;
}

/* Report only after the chain has accepted it (chain.pml -DEARLY shows the loss). */
static t4_status
collect_and_tell(struct leadership *l, struct error *error)
{
    struct batch b;
    t4_status status = collect(l, &b, error);

    if (status != T4_OK)
        return status;
    l->options.uploaded(l->options.arg, b.last, b.revision, b.compacted);
    l->answered_ns = env_now_ns(l->options.env);
    if (atomic_exchange(&l->remember, false) ||
        env_now_ns(l->options.env) - l->stored_ns > MEMORY_NS)
        status = remember(l, error);
    l->options.accepted(l->options.arg, b.last, b.compacted, b.raw_bytes,
                        &l->memory.place);
    return status;
}

/*
 * A single server uploads its tail before it leads, and only a leader's checkpointer
 * deletes history.  In a full store, each would wait for the other.
 */
static void
make_room_until_decided(struct leadership *l)
{
    uint64_t pause_ns = SECOND, next_ns = 0;

    mutex_lock(&l->lock);
    while (l->n_flights > 0 && !l->finish && !objectlog_append_is_decided(l->chain)) {
        if (!l->store_is_full || env_now_ns(l->options.env) < next_ns) {
            sleep_for(l, SECOND);
            continue;
        }
        mutex_unlock(&l->lock);
        l->options.make_room(l->options.arg, l->memory.term);
        next_ns = env_now_ns(l->options.env) + pause_ns;
        pause_ns *= pause_ns < ROOM_PAUSE_MAX_NS ? 2 : 1;
        mutex_lock(&l->lock);
    }
    mutex_unlock(&l->lock);
}

t4_status
upload_all(struct leadership *l, uint64_t last, struct error *error)
{
    t4_status status = T4_OK;
    struct batch b;

    while (status == T4_OK && l->uploaded < last) {
        leadership_check(l);
        if (l->sent < last && objectlog_append_fits(l->chain)) {
            status = send(l, last, error);
            continue;
        }
        if (!l->is_clustered)
            make_room_until_decided(l);
        status = collect(l, &b, error);
    }
    return status;
}

struct last_segment {
    uint64_t tail_bytes; /* from the current entry on */
    uint64_t room;
    uint64_t first;
    struct buffer raw;
};

static t4_status
measure_tail(void *arg, uint64_t, struct t4_slice entry, struct error *)
{
    struct last_segment *s = arg;

    s->tail_bytes += wal_frame_size(entry.len);
    if (entry_needs_large_segment(entry)) /* so the data format allows one */
        s->room = ENTRY_BYTES_MAX + SMALL_ENTRY_MAX / 2;
    return T4_OK;
}

static t4_status
gather_tail(void *arg, uint64_t index, struct t4_slice entry, struct error *)
{
    struct last_segment *s = arg;

    if (s->tail_bytes <= s->room)
        segment_entry_append(&s->raw, entry);
    else
        s->first = index + 1;
    s->tail_bytes -= wal_frame_size(entry.len);
    return T4_OK;
}

/*
 * The tail may end in entries that a later leader replaced. In the chain without the reset
 * entry, they would contradict committed ones. So both go into one segment, as far as they fit.
 */
t4_status
upload_with_reset(struct leadership *l, const struct entry *reset, struct t4_slice bytes,
                  struct error *error)
{
    struct last_segment s = {.room = SMALL_ENTRY_MAX - bytes.len,
                             .first = l->uploaded + 1};
    struct batch b = {.last = reset->index,
                      .revision = reset->revision,
                      .compacted = reset->compact_revision};
    t4_status status =
        wal_replay(l->wal, l->uploaded, l->local_end, measure_tail, &s, error);

    if (status == T4_OK)
        status = wal_replay(l->wal, l->uploaded, l->local_end, gather_tail, &s, error);
    segment_entry_append(&s.raw, bytes);
    if (status == T4_OK)
        status = raise_format(l, error);
    if (status == T4_OK)
        status = upload_all(l, s.first - 1, error);
    b.began_ns = env_now_ns(l->options.env);
    b.raw_bytes = (uint32_t)s.raw.len;
    if (status == T4_OK)
        status = objectlog_append(l->chain, s.first, reset->index, l->uploaded,
                                  buffer_slice(&s.raw), error);
    buffer_free(&s.raw);
    if (status == T4_OK) {
        upload_from(l, reset->index);
        note_uploaded(l, &b);
    }
    return status;
}

static t4_status
upload(struct leadership *l, struct error *error)
{
    t4_status status = l->options.built_in ? built_in_take(l, error) : T4_OK;

    if (status != T4_OK || (l->options.built_in && l->sent == synced_now(l)))
        return status;
    return send(l, synced_now(l), error);
}

/* Uploads everything, and sends the events. */
static t4_status
drain(struct leadership *l, struct error *error)
{
    uint64_t last = synced_now(l);
    t4_status status = T4_OK;

    while (status == T4_OK && l->uploaded < last) {
        leadership_check(l);
        status = l->sent < last && objectlog_append_fits(l->chain)
                     ? upload(l, error)
                     : collect_and_tell(l, error);
    }
    return status;
}

/* --- rule and lease -------------------------------------------------------------------------------------- */

/* Switches from LOCAL to OBJECT once all entries written under LOCAL are uploaded. */
static t4_status
settle(struct leadership *l, struct error *error)
{
    t4_status status = T4_OK;

    if (is_local(l) || l->uploaded < l->local_end)
        return T4_OK;
    if (objectlog_lock(l->chain)->rule != RULE_OBJECT)
        status = objectlog_change_rule(l->chain, RULE_OBJECT, error);
    if (status == T4_E_UNAVAILABLE) /* see miss_lock(); retry with the next segment */
        return T4_OK;
    if (status == T4_OK && l->memory.rule != RULE_OBJECT) {
        l->memory.rule = RULE_OBJECT;
        status = remember(l, error);
    }
    return status;
}

static void
answer_waits(struct leadership *l, bool proven)
{
    struct leadership_wait *w;

    mutex_lock(&l->lock);
    w = l->waits;
    l->waits = NULL;
    l->n_waits = 0;
    mutex_unlock(&l->lock);
    while (w != NULL) {
        struct leadership_wait *next = w->next;

        w->done(w, proven);
        w = next;
    }
}

/*
 * The store reports the lock missing, which it may do wrongly for minutes. Meanwhile a
 * successful conditional write is our proof. store_check.c decides whether it is lost.
 */
static t4_status
miss_lock(struct leadership *l, uint64_t lease_ms, struct error *error)
{
    uint64_t now = env_now_ns(l->options.env);

    if (!l->misses_lock) {
        l->misses_lock = true;
        LOG_WARN("the store says that it has no lock; this server keeps leading", "store",
                 object_url(l->options.store), "known_cause",
                 "a bucket whose versioning was switched on a few minutes ago", NULL);
    }
    if (now - l->proved_ns < PROOF_NS)
        return T4_E_UNAVAILABLE;
    l->proved_ns = now;
    return objectlog_renew(l->chain, lease_ms, error);
}

/* Schedules a retry after a failed check, unless the error is final. */
static t4_status
look_later(struct leadership *l, t4_status status)
{
    if (status == T4_E_PRECONDITION || status == T4_E_UNSUPPORTED ||
        status == T4_E_CANCELLED)
        return status;
    l->not_before_ns = env_now_ns(l->options.env) + SECOND / 2;
    return T4_OK;
}

/* The lock must record the lease in use and, periodically, the chain's end (loss.c). */
static bool
is_to_be_written(struct leadership *l, uint64_t lease_ms, uint64_t now)
{
    const struct lock_object *lock = objectlog_lock(l->chain);

    if (lease_ms == lock->lease_ms && (lease_ms == 0 || now - l->noted_ns < NOTE_NS ||
                                       lock->released_index >= l->uploaded))
        return false;
    l->noted_ns = now;
    return true;
}

/*
 * Checks that the lock is ours, and answers any claim. The lease counts from before the
 * request was sent (lease.pml). The lock records whether a lease is in use, so we write
 * it when that changes and otherwise only read it.
 */
static t4_status
look(struct leadership *l, struct error *error)
{
    uint64_t sent = env_now_ns(l->options.env),
             lease_ms = is_local(l) ? 0 : l->options.set.lease_ns / MILLISECOND;
    bool wanted = atomic_exchange(&l->renew_wanted, false), is_asked = false;
    t4_status status;

    if (atomic_exchange(&l->lease_used, false) || wanted)
        l->used_ns = sent;
    if (sent - l->used_ns >= LEASE_UNUSED_NS) {
        lease_ms = 0;
        atomic_store(&l->lease_until_ns, 0); /* before others see that it ended */
    }
    status = is_to_be_written(l, lease_ms, sent)
                 ? objectlog_renew(l->chain, lease_ms, error)
                 : objectlog_keep_hosted(l->chain, &is_asked, error);
    if (is_asked && l->options.hand_over != NULL)
        l->options.hand_over(l->options.arg);
    if (is_asked && l->options.lock_wanted != NULL)
        l->options.lock_wanted(l->options.arg);
    if (status == T4_OK)
        leadership_saw_lock(l, objectlog_lock(l->chain));
    else if (status == T4_E_NOTFOUND || status == T4_E_CORRUPT ||
             status == T4_E_UNAVAILABLE)
        leadership_saw_lock(l, NULL); /* a swap reports a lost lock as UNAVAILABLE */
    if (status == T4_E_NOTFOUND)
        status = miss_lock(l, lease_ms, error);
    if (status != T4_OK) {
        atomic_store(&l->renew_wanted, wanted);
        return look_later(l, status);
    }
    l->looked_ns = sent;
    l->misses_lock = false;
    if (lease_ms == 0)
        return T4_OK;
    metric_add(l->options.metrics, METRIC_STORE_RENEWALS, 1);
    /* The lock is unchanged, so no other server led in between. */
    mutex_lock(&l->lock);
    atomic_store(&l->lease_until_ns, sent + l->options.set.lease_ns);
    if (l->is_unproven)
        l->options.unproven(l->options.arg, false);
    l->is_unproven = false;
    mutex_unlock(&l->lock);
    answer_waits(l, true);
    return T4_OK;
}

/* --- stopping ----------------------------------------------------------------------------------------------- */

t4_status
upload_finish(struct leadership *l, struct error *error)
{
    t4_status status = drain(l, error);

    if (l->options.built_in && l->uploaded == synced_now(l)) {
        l->memory.led_term = 0; /* the store holds everything: see built_in.c */
        /*
         * Nothing was written here, but a server that was killed has left its lock.  Or the
         * store was restored, and a move needs a counter as proof of this clean stop.
         */
        if (l->found == OBJECTLOG_COMPLETE &&
            (!objectlog_lock(l->chain)->released || l->memory.lock_counter == 0))
            status = built_in_take(l, error);
    }
    if (l->options.built_in && !l->taken) /* no writes, or its disk is failing */
        return l->memory.led_term == 0 ? remember(l, error) : T4_OK;
    if (status == T4_OK)
        status = settle(l, error);
    /* On a full disk this gives up the log's reserve, whose room the release needs too. */
    if (status == T4_OK && l->options.built_in)
        status = remember(l, error);
    if (status == T4_OK && kept_lock_is_valid(l) && !atomic_load(&l->must_release)) {
        LOG_INFO("keeping the store's lock for the next start", "hint",
                 "to release it, start and stop the server without --start-without-store",
                 NULL);
        return remember(l, error);
    }
    if (status == T4_OK)
        status = kept_lock_drop(l, error);
    if (status == T4_OK)
        status = objectlog_release(l->chain, l->uploaded, l->revision, error);
    if (status == T4_E_UNAVAILABLE) { /* see miss_lock() */
        LOG_WARN("the lock was not released", "reason", error->message, NULL);
        return T4_OK;
    }
    if (status == T4_OK) {
        l->memory.lock_counter = objectlog_lock(l->chain)->counter;
        status = remember(l, error);
    }
    return status;
}

/* The store keeps the log above the remembered place, and no segment may follow for months. */
static t4_status
remember_while_idle(struct leadership *l, struct error *error)
{
    mutex_lock(&l->lock);
    l->is_reminded = false;
    mutex_unlock(&l->lock);
    if ((l->options.built_in && !l->taken) || l->remembered >= l->memory.place.last_index)
        return T4_OK;
    return remember(l, error);
}

/* Does the due work, most urgent for clients first. No step waits for a segment. */
static t4_status
do_work(struct leadership *l, unsigned work, struct error *error)
{
    t4_status status = probing_refusal(l, error);

    if (status != T4_OK)
        return status;
    if (work & WORK_ERRAND)
        errand_run(l);
    if (l->check.findings != 0) /* the errand may have paused the uploads */
        work &= ~(unsigned)(WORK_DECIDED | WORK_UPLOAD);
    if (work & WORK_DECIDED) {
        status = collect_and_tell(l, error);
        if (status == T4_OK)
            status = settle(l, error);
    }
    if (status == T4_OK && (work & WORK_UPLOAD)) {
        status = upload(l, error);
        if ((status == T4_E_BUSY && l->options.built_in) ||
            (status == T4_E_CORRUPT && leadership_is_stuck(l)))
            status = T4_OK; /* again at l->retry_ns */
    }
    if (status == T4_OK && (work & WORK_REMEMBER))
        status = remember_while_idle(l, error);
    if (status == T4_OK && (work & WORK_LOOK))
        status = look(l, error);
    if (status == T4_OK && (work & WORK_RAISE) &&
        (status = raise_format(l, error)) != T4_OK)
        status = look_later(l, status);
    if (status == T4_OK && (work & WORK_CHECK))
        status = store_check(l, error);
    if (status == T4_OK && (work & WORK_CHECK))
        kept_lock_tend(l);
    if (status == T4_OK && (work & WORK_READERS) && l->check.findings == 0)
        readers_tend(l);
    return status;
}

t4_status
lead(struct leadership *l, struct error *error)
{
    t4_status status = settle(l, error);

    store_check_begin(l);
    readers_begin(l);
    l->looked_ns = l->used_ns = l->noted_ns = env_now_ns(l->options.env);
    while (status == T4_OK) {
        unsigned work = wait_for_work(l);

        if (work & WORK_STOP) {
            if (leadership_store_is_lost(l))
                LOG_WARN("the object store is still incomplete; keep this data directory",
                         NULL);
            else if (!l->is_clustered)
                status = upload_finish(l, error);
            break;
        }
        status = do_work(l, work, error);
    }
    answer_waits(l, false);
    return status;
}
