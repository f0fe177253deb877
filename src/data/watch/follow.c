/*
 * follow.c - reads the log for the watchers: its tail for the synced ones, passes over
 * older parts for the others.
 *
 * One tail reader serves all synced watchers; without any, it is closed.  An unsynced
 * watcher is in one of three places: stalled at its stream while that has no room,
 * waiting for a pass, or in a pass.  A pass starts at the lowest revision that a watcher
 * waits for, and reads one slice at a time for all its members.  A watcher that needs a
 * revision not far ahead joins it.  When a pass has read everything up to the tail's
 * position, its members become synced.  A watcher that starts before the oldest log entry
 * is first served from stored versions (scan.c).  So is one whose entries cannot be read.
 *
 * Entry points: follow_tail(), follow_passes(); follow_place() and follow_displace() for
 * watchers that come and go; follow_move() and follow_join() for others.  Runs in the
 * hub's turn.
 *
 * Invariants
 *  (1) a synced watcher has been given every event that it asked for up to hub.done, and
 *      a member of a pass up to pass.done; no watcher is in two places
 *  (2) members become synced only when the pass has read up to hub.limit in a turn in
 *      which the tail has done so, too: no entry lies between the two
 *  (3) between turns, an open tail reader stands after entry hub.done_index, or before it
 *      at entries that change no keys; follow_tail_briefly() may leave it further on
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/watch/watch_int.h"
#include "format/entry.h"
#include "format/jump.h"
#include "format/wire/etcd_error.h"

#define SLICE_ENTRIES 256
#define BRIEF_COST 128u /* see events_cost() */

/* --- places of watchers ------------------------------------------------------------- */

static void
list_in(struct watcher **list, struct watcher *w)
{
    w->place_next = *list;
    w->place_link = list;
    if (*list != NULL)
        (*list)->place_link = &w->place_next;
    *list = w;
}

static void
list_out(struct watcher *w)
{
    *w->place_link = w->place_next;
    if (w->place_next != NULL)
        w->place_next->place_link = w->place_link;
}

static void
close_reader(struct wal_reader **r)
{
    if (*r != NULL)
        wal_reader_close(*r);
    *r = NULL;
}

static void
close_tail(struct watch_hub *h)
{
    close_reader(&h->tail_reader);
    h->ahead.len = 0;
}

void
follow_displace(struct watch_hub *h, struct watcher *w)
{
    ONE_THREAD(&h->hub_thread);
    if (w->place == PLACE_SYNCED) {
        watch_index_remove(&h->synced, w);
        return;
    }
    if (w->place == PLACE_BELOW && h->below_end == &w->place_next)
        h->below_end = w->place_link;
    list_out(w);
    h->n_unsynced--;
    w->stream->n_unsynced--;
    if (w->place == PLACE_PASS) {
        struct pass *p = w->pass;

        w->pass = NULL;
        watch_index_remove(&p->index, w);
        if (p->members == NULL && p->scan != NULL)
            scan_left(h, p->scan);
        else if (p->members == NULL)
            close_reader(&p->reader);
    }
}

void
follow_join(struct watch_hub *h, struct watcher *w, struct pass *p)
{
    follow_displace(h, w);
    w->place = PLACE_PASS;
    w->pass = p;
    list_in(&p->members, w);
    watch_index_add(&p->index, w);
    h->n_unsynced++;
    w->stream->n_unsynced++;
}

void
follow_place(struct watch_hub *h, struct watcher *w, enum watcher_place place)
{
    ONE_THREAD(&h->hub_thread);
    w->place = (uint8_t)place;
    if (place == PLACE_SYNCED) {
        watch_index_add(&h->synced, w);
        if (w->stream->eager_link != NULL)
            h->announced = w->stream->answered = 0;
        return;
    }
    if (place == PLACE_BELOW) { /* first come, first served */
        list_in(h->below_end, w);
        h->below_end = &w->place_next;
    } else {
        list_in(place == PLACE_STALLED ? &w->stream->stalled : &h->waiting, w);
    }
    h->n_unsynced++;
    w->stream->n_unsynced++;
}

void
follow_move(struct watch_hub *h, struct watcher *w, enum watcher_place place)
{
    follow_displace(h, w);
    follow_place(h, w, place);
}

void
follow_unstall(struct watch_stream *s)
{
    while (s->stalled != NULL)
        follow_move(s->hub, s->stalled, PLACE_WAITING);
}

void
follow_stall_refused(struct watch_hub *h)
{
    while (h->refused != NULL) {
        struct watcher *w = h->refused;

        h->refused = w->refused_next;
        w->refused = false;
        if (w->is_overwhelmed) /* its client then reads the keys again */
            watcher_compacted(w, w->next + 1);
        else
            follow_move(h, w, PLACE_STALLED);
    }
}

/* --- reading the log ---------------------------------------------------------------- */

void
follow_failed(struct watch_hub *h, const struct error *error)
{
    if (h->ended)
        return;
    streams_end(h, error->status == T4_E_NOTFOUND ? ETCD_READ_FAILED
                                                  : etcd_read_error(error->status));
    h->options.failed(h->options.failed_arg, error);
}

static t4_status
next_entry(struct watch_hub *h, struct wal_reader *r, struct t4_slice *entry,
           struct error *error)
{
    uint64_t index;

    if (r != h->tail_reader || h->ahead.len == 0)
        return wal_reader_next(r, h->limit, &index, entry, error);
    *entry = h->ahead;
    h->ahead.len = 0;
    return T4_OK;
}

/* The stored versions have the same events.  This closes all readers. */
static void
bypass_log(struct watch_hub *h)
{
    if (h->log_missing < h->revision)
        h->log_missing = h->revision;
    follow_detach(h);
    follow_attach(h);
}

/* Pays for an entry of the tail, or keeps it for later and returns false. */
static bool
afford(struct watch_hub *h, struct t4_slice entry, size_t *budget)
{
    size_t cost = events_cost(h, entry, *budget);

    if (cost > *budget) {
        h->ahead = entry;
        return false;
    }
    *budget -= cost;
    return true;
}

/*
 * Gives out a slice of entries with index <= hub.limit, and returns in *done the revision
 * reached.  True: every watcher of the index has everything up to the limit.  `budget` may
 * be NULL.
 */
static bool
read_slice(struct watch_hub *h, struct wal_reader *r, struct watch_index *ix,
           int64_t *done, size_t *budget)
{
    struct error error;
    t4_status status = T4_OK;
    bool is_unreadable = false;
    size_t bytes = 0;

    for (uint32_t i = 0; i < SLICE_ENTRIES && bytes < SLICE_BYTES; i++) {
        struct t4_slice entry;

        status = next_entry(h, r, &entry, &error);
        is_unreadable = status != T4_OK && status != T4_E_NOTFOUND;
        if (status == T4_OK && budget != NULL && !afford(h, entry, budget))
            break;
        if (status == T4_OK)
            status = events_of_entry(h, ix, entry, done, &error);
        if (status != T4_OK || h->refused != NULL)
            break;
        bytes += entry.len;
    }
    events_end_slice(h);
    follow_stall_refused(h);
    if (is_unreadable && budget == NULL) /* a brief turn leaves it to the hub's thread */
        bypass_log(h);
    else if (!is_unreadable && status != T4_OK && status != T4_E_NOTFOUND)
        follow_failed(h, &error);
    return status == T4_E_NOTFOUND;
}

/* True if a reset entry lies ahead.  A client may have seen writes that it has lost (I10). */
static bool
jump_is_ahead(const struct watch_hub *h)
{
    return jump_lies_between(h->done, h->compacted);
}

void
follow_tail(struct watch_hub *h)
{
    uint64_t before = h->entries;
    struct error error;
    bool more;

    if (jump_is_ahead(h)) { /* no watcher stays synced, so gather() cancels them */
        follow_detach(h);
        follow_attach(h);
    }
    more = h->done < h->revision && !watch_index_empty(&h->synced);
    if (more && h->tail_reader == NULL &&
        wal_reader_open_at(h->options.wal, h->done_index + 1, &h->tail_reader, &error) !=
            T4_OK) {
        h->tail_reader = NULL;
        more = false;
        follow_detach(h); /* dropped already, or unreadable: scans find the events */
        follow_attach(h);
    }
    while (more && !h->ended && h->tail_reader != NULL) {
        more = !read_slice(h, h->tail_reader, &h->synced, &h->done, NULL) &&
               !watch_index_empty(&h->synced);
        queues_pump(h);
        if (more)
            readers_measure(h);
    }
    /*
     * No watcher is synced, perhaps since the middle of this.  Watchers that will be
     * synced later already have everything up to here, so an old reader would repeat
     * entries to them.
     */
    if (watch_index_empty(&h->synced))
        close_tail(h);
    h->done = h->revision;
    h->done_index = h->limit;
    h->tail_entries = h->entries - before;
}

void
follow_tail_briefly(struct watch_hub *h)
{
    size_t budget = BRIEF_COST;

    /* An incomplete engine may have to fetch previous values from the store. */
    if (h->tail_reader != NULL && !watch_index_empty(&h->synced) && !jump_is_ahead(h) &&
        mvcc_is_complete(h->options.mvcc) &&
        read_slice(h, h->tail_reader, &h->synced, &h->done, &budget)) {
        h->done = h->revision;
        h->done_index = h->limit;
    }
}

/* --- passes ------------------------------------------------------------------------- */

/*
 * Finds the pass that will reach the watcher's revision first, or NULL.  *unused: a free
 * pass.
 */
static struct pass *
find_pass(struct watch_hub *h, const struct watcher *w, struct pass **unused)
{
    struct pass *best = NULL;

    *unused = NULL;
    for (int i = 0; i < PASSES; i++) {
        struct pass *p = &h->pass[i];

        if (p->reader == NULL)
            *unused = p;
        else if (p->done < w->next && (best == NULL || p->done > best->done))
            best = p;
    }
    return best;
}

/* Starts a pass at the watcher's revision; false: the log cannot supply it. */
static bool
begin_pass(struct watch_hub *h, struct pass *p, const struct watcher *w)
{
    struct error error;
    t4_status status = wal_reader_open(h->options.wal, w->next, &p->reader, &error);

    p->done = w->next - 1;
    if (status == T4_OK)
        return true;
    p->reader = NULL;
    return false;
}

/*
 * Lets waiting watchers join passes, and starts passes for those that none will reach.
 * Watchers that need more than the log has wait for a scan.
 */
static void
gather(struct watch_hub *h)
{
    struct pass *unused = NULL;
    struct watcher *lowest = NULL;

    do {
        if (lowest != NULL && !begin_pass(h, unused, lowest) && !h->ended)
            h->log_missing = lowest->next;
        lowest = NULL;
        for (struct watcher *w = h->waiting, *next; w != NULL; w = next) {
            struct pass *p = find_pass(h, w, &unused);

            next = w->place_next;
            if (w->next < h->compacted) {
                watcher_compacted(w, h->compacted);
            } else if (w->next <= h->log_missing) {
                scans_take(h, w);
            } else if (p != NULL && (unused == NULL || w->next - p->done <= NEAR)) {
                follow_join(h, w, p);
            } else if (lowest == NULL || w->next < lowest->next) {
                lowest = w;
            }
        }
    } while (lowest != NULL && unused != NULL && !h->ended);
}

/* As in etcd, cancels members of a pass that a compaction has overtaken. */
static void
cancel_overtaken(struct watch_hub *h)
{
    for (int i = 0; i < PASSES; i++)
        for (struct watcher *w = h->pass[i].members, *next; w != NULL; w = next) {
            next = w->place_next;
            if (h->pass[i].done + 1 < h->compacted && w->next < h->compacted)
                watcher_compacted(w, h->compacted);
        }
    scans_overtaken(h);
    h->passes_compacted = h->compacted;
}

static uint32_t
passes_running(const struct watch_hub *h)
{
    uint32_t n = 0;

    for (int i = 0; i < PASSES; i++)
        n += h->pass[i].reader != NULL;
    return n;
}

bool
follow_has_passes(struct watch_hub *h)
{
    return h->waiting != NULL || passes_running(h) > 0 || scans_have_work(h);
}

static void
one_slice(struct watch_hub *h)
{
    struct pass *p;

    do
        p = &h->pass[h->next_pass++ % PASSES];
    while (p->reader == NULL);
    if (read_slice(h, p->reader, &p->index, &p->done, NULL))
        while (p->members != NULL)
            follow_move(h, p->members, PLACE_SYNCED);
}

void
follow_passes(struct watch_hub *h)
{
    uint64_t before;
    uint32_t running;

    if (h->passes_compacted != h->compacted)
        cancel_overtaken(h);
    if (h->waiting != NULL)
        gather(h);
    before = h->entries;
    /*
     * Do one slice of one pass.  Continue until every pass has read at least twice as
     * much as the log has grown: otherwise, under a steady load, the passes would never
     * reach its end.
     */
    while (!h->ended && (running = passes_running(h)) > 0) {
        one_slice(h);
        queues_pump(h);
        if (h->entries - before >= 2 * running * h->tail_entries)
            break;
    }
    if (!h->ended)
        scans_run(h);
}

void
follow_close(struct watch_hub *h)
{
    close_tail(h);
    for (int i = 0; i < PASSES; i++)
        close_reader(&h->pass[i].reader);
    scans_close(h);
}

void
follow_detach(struct watch_hub *h)
{
    for (struct watch_stream *s = h->streams; s != NULL; s = s->next)
        for (struct watcher *w = s->watchers; w != NULL; w = w->stream_next) {
            int64_t done = w->place == PLACE_SYNCED ? h->done
                           : w->place == PLACE_PASS ? w->pass->done
                                                    : 0;

            if (w->next <= done)
                w->next = done + 1;
            follow_move(h, w, PLACE_WAITING);
        }
    follow_close(h);
}

void
follow_attach(struct watch_hub *h)
{
    h->done = h->revision;
    h->done_index = h->limit;
    for (struct watcher *w = h->waiting, *next; w != NULL; w = next) {
        next = w->place_next;
        if (w->next > h->done)
            follow_move(h, w, PLACE_SYNCED);
    }
}
