/*
 * scan.c - catches up below the kept log: makes events from the versions of keys.
 *
 * The log is ordered by revision, but mvcc orders versions by key.  So a scan goes over
 * all keys of a watcher's range, and keeps the versions with the smallest revisions that
 * the watcher does not have yet.  They form the *window*, which holds a limited number of
 * bytes: keys, no values.  Then the scan gives them out in the order (revision, sub), as
 * the log had them, and reads each value when an event is encoded.  Versions that did not
 * fit are left for the watcher's next scan, unless the log reaches back far enough by
 * then.
 *
 * A scan is a pass (follow.c) with another source.  Waiting watchers whose ranges lie
 * within its own share it, and watchers without room stall.  Few scans run at once.
 * Other watchers wait in the order in which they came, and queue up again for their next
 * window.
 *
 * Each turn does a slice of work with its own reader, so nothing of the engine is held
 * between turns.  Writes in the meantime are above the scan's target revision.  But a
 * compaction may remove versions during the search.  So each slice that gives out events
 * starts its reader, then checks whether one has overtaken it.
 *
 * Entry points: scans_take(), scans_run(), scans_overtaken(), scan_left(), scans_close().
 * Runs on the hub's thread.
 *
 * Invariants
 *  (1) the window holds every version with done < revision <= to in the part of the range
 *      searched so far (COLLECTS), or in the whole range (GIVES)
 *  (2) the window ends between two revisions; only a single revision may exceed its bound
 *  (3) a scan without members either gives, and waits for watchers that stalled, or is
 *      not in use
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "base/array.h"
#include "base/heap.h"
#include "base/memory.h"
#include "base/shortage.h"
#include "data/watch/watch_int.h"

#define EVENT_COST 4 /* cost of giving out an event, in examined records */
#define LOOK 1024    /* how many waiting watchers to check for sharing a scan */
#define LOOK_COST 16 /* this many such checks cost as much as one record */
/* A version's place in the window, plus the overhead of its allocation. */
#define FOUND_COST (sizeof(struct found) + 8)

struct found_key {
    uint32_t sub;
    uint32_t length; /* of the user key */
    bool deleted;
    uint8_t bytes[];
};

static size_t
found_bytes(const struct found *f)
{
    return sizeof *f->key + f->key->length + FOUND_COST;
}

/*
 * --- the window: a heap with the newest revision on top, sorted later
 * -----------------------
 */

static bool
is_newer(struct found a, struct found b)
{
    return a.revision > b.revision;
}

DEFINE_HEAP(heap, struct found, is_newer, HEAP_UNTRACKED);

/* Drops the newest revision of the window; the next scan will find it again. */
static void
cut_newest(struct scan *s)
{
    int64_t revision = s->window[0].revision;

    while (s->n > 0 && s->window[0].revision == revision) {
        struct found f = s->window[0];

        heap_remove(s->window, --s->n, 0);
        s->bytes -= found_bytes(&f);
        mem_free(f.key);
    }
    s->to = revision - 1;
}

static void
window_add(struct scan *s, struct t4_slice key, const struct version *v, size_t bound)
{
    struct found f = {(int64_t)v->stamp, mem_alloc(sizeof *f.key + key.len)};

    f.key->sub = v->sub;
    f.key->length = (uint32_t)key.len;
    f.key->deleted = v->flags & VERSION_TOMBSTONE;
    if (key.len > 0)
        memcpy(f.key->bytes, key.data, key.len);
    array_make_room(s->window, s->n, s->capacity);
    heap_push(s->window, s->n++, f);
    s->bytes += found_bytes(&f);
    if (f.revision < s->lowest)
        s->lowest = f.revision;
    while (s->bytes > bound && s->window[0].revision > s->lowest)
        cut_newest(s);
}

static int
in_log_order(const void *left, const void *right)
{
    const struct found *a = left, *b = right;

    if (a->revision != b->revision)
        return a->revision < b->revision ? -1 : 1;
    return (a->key->sub > b->key->sub) - (a->key->sub < b->key->sub);
}

/* --- scans and their members -------------------------------------------------------- */

static void
release(struct scan *s)
{
    for (size_t i = s->given; i < s->n; i++)
        mem_free(s->window[i].key);
    mem_free(s->window);
    s->window = NULL;
    s->n = s->capacity = s->given = s->bytes = 0;
    s->state = SCAN_UNUSED;
}

void
scan_left(struct watch_hub *h, struct scan *s)
{
    /*
     * Stalled watchers may return for the rest, and finding it again means reading the
     * whole range.
     */
    if (s->state == SCAN_GIVES && s->given < s->n && s->bytes <= h->options.scan_bytes)
        s->parked = h->n_parked++;
    else
        release(s);
}

static struct t4_slice
user_key(const struct buffer *ikey)
{
    return slice_of(ikey->data + 1, ikey->len - 1);
}

/* True if the watcher's whole range lies within the scan's. */
static bool
covers(const struct scan *s, const struct watcher *w)
{
    if (slice_compare(w->key, user_key(&s->lo)) < 0)
        return false;
    if (s->hi.len == 0 || w->open)
        return s->hi.len == 0;
    if (w->end.len == 0)
        return slice_compare(w->key, user_key(&s->hi)) < 0;
    return slice_compare(w->end, user_key(&s->hi)) <= 0;
}

void
scans_take(struct watch_hub *h, struct watcher *w)
{
    for (int i = 0; i < SCANS; i++) {
        struct scan *s = &h->scan[i];
        int64_t done = s->pass.done;

        if (s->state != SCAN_UNUSED && done < w->next &&
            w->next <= (s->state == SCAN_GIVES ? s->to : done + NEAR) && covers(s, w)) {
            follow_join(h, w, &s->pass);
            return;
        }
    }
    follow_move(h, w, PLACE_BELOW);
}

/* Returns a watcher's range as internal keys; *hi empty: up to the end of the space. */
static void
range_of(const struct watcher *w, struct buffer *lo, struct buffer *hi)
{
    buffer_clear(lo);
    buffer_append_u8(lo, SPACE_KEYS);
    buffer_append_slice(lo, w->key);
    buffer_clear(hi);
    if (w->open)
        return;
    buffer_append_u8(hi, SPACE_KEYS);
    buffer_append_slice(hi, w->end.len > 0 ? w->end : w->key);
    if (w->end.len == 0)
        buffer_append_u8(hi, 0);
}

/*
 * Is everything that the first waiting watcher will read in the engine?  The others wait
 * behind it for as long as the store takes to deliver its range.
 */
static bool
first_is_ready(struct watch_hub *h)
{
    struct buffer lo = {0}, hi = {0};
    bool ready;

    if (mvcc_is_complete(h->options.mvcc))
        return true;
    if (h->options.range_ready == NULL)
        return false;
    range_of(h->below, &lo, &hi);
    if (h->below->open)
        buffer_append_u8(&hi, SPACE_KEYS + 1);
    ready = h->options.range_ready(h->options.fetch_arg, buffer_slice(&lo),
                                   buffer_slice(&hi));
    buffer_free(&lo);
    buffer_free(&hi);
    if (ready)
        events_end_slice(h); /* its reader may have begun before the range was complete */
    return ready;
}

/*
 * Starts a scan for the first waiting watcher, and lets others join if it covers them and
 * they are about as far behind.  Returns the cost.
 */
static uint64_t
begin(struct watch_hub *h, struct scan *s)
{
    const struct watcher *first = h->below;
    int64_t wanted = first->next;
    uint64_t looked = 0;

    range_of(first, &s->lo, &s->hi);
    buffer_assign(&s->position, buffer_slice(&s->lo));
    s->position_stamp = STAMP_NEWEST;
    s->state = SCAN_COLLECTS;
    s->pass.done = wanted - 1;
    s->to = h->revision;
    s->lowest = INT64_MAX;
    for (struct watcher *w = h->below, *next; w != NULL && looked < LOOK; w = next) {
        next = w->place_next;
        looked++;
        if (w->next > wanted + NEAR || w->next < wanted - NEAR || !covers(s, w))
            continue;
        if (w->next <= s->pass.done)
            s->pass.done = w->next - 1;
        follow_join(h, w, &s->pass);
    }
    metric_add(h->options.metrics, METRIC_WATCH_SCANS, 1);
    return looked / LOOK_COST;
}

/*
 * The members have everything up to this revision: sends each to where it gets the rest.
 */
static void
dismiss(struct watch_hub *h, struct scan *s, int64_t done)
{
    while (s->pass.members != NULL) {
        struct watcher *w = s->pass.members;

        if (w->next <= done)
            w->next = done + 1;
        follow_move(h, w, w->next > h->done ? PLACE_SYNCED : PLACE_WAITING);
    }
    release(s);
}

/* A compaction has overtaken what the scan would give next; see cancel_overtaken(). */
static void
overtaken(struct watch_hub *h, struct scan *s, int64_t compacted)
{
    for (struct watcher *w = s->pass.members, *next; w != NULL; w = next) {
        next = w->place_next;
        if (w->next < compacted)
            watcher_compacted(w, compacted);
    }
    dismiss(h, s, s->pass.done);
}

void
scans_overtaken(struct watch_hub *h)
{
    for (struct watcher *w = h->below, *next; w != NULL; w = next) {
        next = w->place_next;
        if (w->next < h->compacted)
            watcher_compacted(w, h->compacted);
    }
    for (int i = 0; i < SCANS; i++)
        if (h->scan[i].state != SCAN_UNUSED && h->scan[i].pass.done + 1 < h->compacted)
            overtaken(h, &h->scan[i], h->compacted);
}

/* --- slices ------------------------------------------------------------------------- */

/*
 * Puts a slice of the range's versions into the window.  NOTFOUND: the range is finished.
 * *looked counts the keys and versions examined.
 */
static t4_status
collect_slice(struct watch_hub *h, struct scan *s, struct mvcc_reader *reader,
              uint64_t budget, uint64_t *looked)
{
    struct mvcc_scan scan;
    struct t4_slice ikey;
    struct version v;
    t4_status status = T4_OK;

    mvcc_scan_begin(&scan, reader, buffer_slice(&s->position), s->position_stamp,
                    buffer_slice(&s->hi), (uint64_t)s->pass.done + 1, (uint64_t)s->to);
    while (*looked < budget) {
        status = mvcc_scan_key(&scan, &ikey);
        if (status != T4_OK)
            break;
        for (++*looked; *looked < budget; ++*looked) {
            status = mvcc_scan_version(&scan, &v);
            if (status != T4_OK)
                break;
            window_add(s, slice_of(ikey.data + 1, ikey.len - 1), &v,
                       h->options.scan_bytes);
            /* A full window has dropped newer revisions: skip them. */
            scan.to = (uint64_t)s->to;
        }
        if (status != T4_OK && status != T4_E_NOTFOUND)
            break;
        status = T4_OK;
    }
    mvcc_scan_position(&scan, &s->position, &s->position_stamp);
    mvcc_scan_end(&scan);
    return status;
}

static uint64_t
collect(struct watch_hub *h, struct scan *s, uint64_t budget)
{
    struct mvcc_reader reader;
    struct error error;
    uint64_t looked = 0;
    t4_status status = mvcc_read_begin(h->options.mvcc, &reader);

    if (status == T4_OK) {
        status = collect_slice(h, s, &reader, budget, &looked);
        mvcc_read_end(&reader);
    }
    metric_add(h->options.metrics, METRIC_WATCH_SCANNED, (int64_t)looked);
    if (status == T4_E_NOTFOUND) {
        if (s->n > 0)
            qsort(s->window, s->n, sizeof *s->window, in_log_order);
        s->state = SCAN_GIVES;
    } else if (status == T4_E_NOMEM) { /* its watchers get a new scan */
        shortage_wait(RESOURCE_MEMORY, &(uint64_t){0});
        dismiss(h, s, s->pass.done);
    } else if (status != T4_OK) {
        error_set(&error, status, "a watch cannot read the versions of keys: %s",
                  status_text(status));
        follow_failed(h, &error);
    }
    return looked + 1;
}

/* Gives the window's next revision to all members that have room for it. */
static t4_status
give_revision(struct watch_hub *h, struct scan *s, struct error *error)
{
    int64_t revision = s->window[s->given].revision;
    size_t next = s->given;
    t4_status status = T4_OK;

    h->entries++;
    for (; status == T4_OK && next < s->n && s->window[next].revision == revision;
         next++) {
        const struct found_key *key = s->window[next].key;

        status = events_of_version(h, &s->pass.index, slice_of(key->bytes, key->length),
                                   revision, key->deleted, error);
    }
    follow_stall_refused(h);
    /* If no member had room, keep the revision for those that return. */
    if (status != T4_OK || s->pass.members == NULL)
        return status;
    for (; s->given < next; s->given++) {
        s->bytes -= found_bytes(&s->window[s->given]);
        mem_free(s->window[s->given].key);
    }
    s->pass.done = revision;
    return T4_OK;
}

static uint64_t
give(struct watch_hub *h, struct scan *s, uint64_t budget)
{
    struct error error;
    uint64_t cost = 0, bytes = h->bytes_read;
    t4_status status = events_begin_slice(h, &error);
    int64_t compacted = mvcc_compacted(h->options.mvcc);

    if (status == T4_OK && s->pass.done + 1 < compacted)
        overtaken(h, s, compacted);
    while (status == T4_OK && s->pass.members != NULL && s->given < s->n &&
           cost < budget && h->bytes_read - bytes < SLICE_BYTES) {
        size_t before = s->given;

        status = give_revision(h, s, &error);
        cost += EVENT_COST * (s->given - before + 1);
    }
    events_end_slice(h);
    if (status != T4_OK)
        follow_failed(h, &error);
    else if (s->pass.members != NULL && s->given == s->n)
        dismiss(h, s, s->to);
    return cost + 1;
}

/* --- turns -------------------------------------------------------------------------- */

/*
 * Returns a free scan, or the one that has waited longest for stalled watchers, or NULL.
 */
static struct scan *
free_scan(struct watch_hub *h)
{
    struct scan *oldest = NULL;

    for (int i = 0; i < SCANS; i++) {
        struct scan *s = &h->scan[i];

        if (s->state == SCAN_UNUSED)
            return s;
        if (s->pass.members == NULL && (oldest == NULL || s->parked < oldest->parked))
            oldest = s;
    }
    if (oldest != NULL)
        release(oldest);
    return oldest;
}

static struct scan *
next_scan(struct watch_hub *h)
{
    for (int i = 0; i < SCANS; i++) {
        struct scan *s = &h->scan[h->next_scan++ % SCANS];

        if (s->pass.members != NULL)
            return s;
    }
    return NULL;
}

bool
scans_have_work(struct watch_hub *h)
{
    for (int i = 0; i < SCANS; i++)
        if (h->scan[i].pass.members != NULL)
            return true;
    return h->below != NULL && first_is_ready(h);
}

void
scans_run(struct watch_hub *h)
{
    /* Even if the tail has much to give, scans get a share of the time. */
    uint64_t budget = h->options.scan_records + h->tail_entries, used = 0;

    if (h->n_unsynced == 0)
        scans_close(h);
    if (!scans_have_work(h))
        return;
    while (used < budget && !h->ended) {
        struct scan *s;
        uint64_t left;

        while (h->below != NULL && first_is_ready(h) && (s = free_scan(h)) != NULL)
            used += begin(h, s);
        s = next_scan(h);
        if (s == NULL)
            break;
        /* At least a key and one version of it, or the scan would never advance. */
        left = used + 2 < budget ? budget - used : 2;
        used += s->state == SCAN_COLLECTS ? collect(h, s, left) : give(h, s, left);
        queues_pump(h);
    }
}

void
scans_close(struct watch_hub *h)
{
    for (int i = 0; i < SCANS; i++) {
        struct scan *s = &h->scan[i];

        release(s);
        buffer_free(&s->lo);
        buffer_free(&s->hi);
        buffer_free(&s->position);
    }
}
