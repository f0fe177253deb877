/*
 * stream.c - streams and their watchers: carries out requests.
 *
 * Answers and their order are those of etcd 3.7.  A watcher that starts below the
 * compacted revision is first created, then canceled.  A create that is refused is
 * answered as created and canceled at once, with id -1.  Cancelling an unknown id gets no
 * answer.  A progress request is only answered if every watcher of the stream is synced.
 *
 * Everything that a client can make pile up has a bound.  An option bounds watchers, and
 * the stream's backlog (queue.c) bounds events.  Limits in this file bound requests that
 * the hub has not reached yet, and answers that the client does not read; beyond them,
 * the stream is ended.
 *
 * Entry points: stream_command(), streams_notify(), streams_announce(), streams_end().  Runs in
 * the hub's turn.
 *
 * SPDX-License-Identifier: Apache-2.0
 */

#include "base/hash.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/units.h"
#include "data/watch/watch_int.h"
#include "format/wire/etcd_error.h"

/* The longest key that can be stored, plus the zero byte that makes "just after it". */
#define KEY_MAX (16 * 1024 + 1)
#define ANSWERS_SPARE 4096 /* unread answers allowed, plus one for each watcher */
#define CHARGE_STEP 4096u
#define PROGRESS_MAX 128 /* unanswered progress requests; further ones are dropped */
#define EAGER_NS (150 * MILLISECOND) /* Kubernetes asks again after 100 ms */
/* What an announcement costs, in messages; see streams_announce(). */
#define ANNOUNCEMENT_MIN 10u
#define ANNOUNCEMENT_BURST 100u
#define WATCHERS_PER_MESSAGE 100u

/* --- watchers by id ----------------------------------------------------------------- */

static uint64_t
id_hash(const struct watch_stream *s, int64_t id)
{
    return hash_u64(hash_u64((uintptr_t)s ^ s->hub->seed) ^ (uint64_t)id);
}

static struct watcher *
find_watcher(struct watch_stream *s, int64_t id)
{
    struct watcher *w = hash_table_find(&s->hub->ids, id_hash(s, id));

    while (w != NULL && (w->stream != s || w->id != id))
        w = hash_table_find_next(&w->link);
    return w;
}

/* --- the account -------------------------------------------------------------------- */

/* Rounding keeps the atomic operations away from streams whose clients keep up. */
void
stream_settle(struct watch_stream *s)
{
    struct usage_account *a = stream_account(s);
    size_t answers = s->n_answers * sizeof(struct item) / CHARGE_STEP * CHARGE_STEP;
    size_t events = (s->backlog + s->sending) / CHARGE_STEP * CHARGE_STEP;

    usage_hold(&s->held_watchers, a, USAGE_WATCHERS, s->n_watchers);
    usage_hold(&s->held_memory, a, USAGE_WATCH_MEMORY, s->watcher_bytes + answers);
    usage_hold(&s->held_events, a, USAGE_EVENT_MEMORY, events);
}

static size_t
bytes_of(const struct watcher *w)
{
    return WATCHER_BYTES + w->key.len + w->end.len;
}

/* --- watchers ----------------------------------------------------------------------- */

/* Its batches must be dropped or orphaned first. */
static void
watcher_free(struct watcher *w)
{
    struct watch_stream *s = w->stream;
    struct watch_hub *h = s->hub;

    follow_displace(h, w);
    hash_table_remove(&h->ids, &w->link);
    *w->stream_link = w->stream_next;
    if (w->stream_next != NULL)
        w->stream_next->stream_link = w->stream_link;
    s->latest_left |= w->start == s->latest_start;
    s->n_watchers--;
    h->n_watchers--;
    s->n_notified -= w->progress_notify;
    h->n_notified -= w->progress_notify;
    s->watcher_bytes -= bytes_of(w);
    stream_settle(s);
    mem_free(w);
}

void
watcher_compacted(struct watcher *w, int64_t compacted)
{
    /* Like etcd, leave the header's revision zero here. */
    struct item *i = queue_answer(w->stream, ITEM_COMPACTED, w->id, 0);

    i->compacted = compacted;
    queue_orphan(w);
    watcher_free(w);
}

static struct watcher *
watcher_new(struct watch_stream *s, const struct watch_create *c, int64_t id)
{
    static const uint8_t first_key[1] = {0};
    struct t4_slice key = c->key.len > 0 ? c->key : slice_of(first_key, 1);
    bool open = range_is_open(c->range_end);
    size_t end = open ? 0 : c->range_end.len;
    struct watch_hub *h = s->hub;
    struct watcher *w = mem_zalloc(sizeof *w + key.len + end);

    memcpy(w->bytes, key.data, key.len);
    w->key = slice_of(w->bytes, key.len);
    if (end > 0)
        memcpy(w->bytes + key.len, c->range_end.data, end);
    w->end = slice_of(w->bytes + key.len, end);
    w->open = open;
    w->id = id;
    w->start = c->start_revision;
    w->progress_notify = c->progress_notify;
    w->prev_kv = c->prev_kv;
    w->fragment = c->fragment;
    w->no_put = c->no_put;
    w->no_delete = c->no_delete;
    w->idle_since_ns = h->options.env->boot_ns(h->options.env->state);

    w->stream = s;
    w->stream_next = s->watchers;
    w->stream_link = &s->watchers;
    if (s->watchers != NULL)
        s->watchers->stream_link = &w->stream_next;
    s->watchers = w;
    /*
     * has_future() only has to look at all watchers if the one with the latest start has
     * left.
     */
    if (w->start > s->latest_start) {
        s->latest_start = w->start;
        s->latest_left = false;
    }
    hash_table_add(&h->ids, w, id_hash(w->stream, w->id));
    s->n_watchers++;
    h->n_watchers++;
    s->n_notified += w->progress_notify;
    h->n_notified += w->progress_notify;
    s->watcher_bytes += bytes_of(w);
    stream_settle(s);
    return w;
}

/* --- permission --------------------------------------------------------------------- */

static void end(struct watch_stream *s, int error);

static const char *
ask_guard(struct watch_stream *s, struct t4_slice key, struct t4_slice end, bool running)
{
    return s->guard != NULL ? s->guard->refusal(s->guard, key, end, running) : NULL;
}

void
streams_ask_guards(struct watch_hub *h)
{
    for (struct watch_stream *s = h->streams; s != NULL; s = s->next)
        for (struct watcher *w = s->watchers, *next; w != NULL; w = next) {
            const char *reason =
                ask_guard(s, w->key, w->open ? slice_of("", 1) : w->end, true);

            next = w->stream_next;
            if (reason == NULL)
                continue;
            if (s->guard->ends_with != 0) {
                end(s, s->guard->ends_with);
                break;
            }
            queue_answer(s, ITEM_REVOKED, w->id, h->done)->reason = reason;
            queue_orphan(w); /* it was entitled to the events that are queued */
            watcher_free(w);
        }
}

/* --- requests ----------------------------------------------------------------------- */

/*
 * Returns why a create is refused, in etcd's words if etcd has any; NULL: it is accepted.
 */
static const char *
refusal(struct watch_stream *s, const struct watch_create *c)
{
    const char *forbidden;

    if (c->start_revision < 0)
        return etcd_error_text(ETCD_COMPACTED);
    forbidden = ask_guard(s, c->key, c->range_end, false);
    if (forbidden != NULL)
        return forbidden;
    if (c->range_end.len > 0 && !range_is_open(c->range_end) &&
        slice_compare(c->key, c->range_end) >= 0)
        return "mvcc: watcher range is empty";
    if (c->key.len > KEY_MAX || c->range_end.len > KEY_MAX)
        return "t4: key or range_end of the watch is too long: at most 16385 bytes, as "
               "no key is longer than 16384";
    if (s->n_watchers >= s->hub->options.watchers_per_stream)
        return "t4: too many watchers on this stream; open another one";
    if (c->watch_id != 0 && find_watcher(s, c->watch_id) != NULL)
        return "mvcc: duplicate watch ID provided on the WatchStream";
    return NULL;
}

/*
 * A client that resumes starts right after what it has seen, and that is published.  etcd
 * allows a later start, and the watch then waits.  But usually it means that this
 * database was restored from an older snapshot.  etcd's gRPC proxy watches from almost
 * 2^63, only to learn of a lost leader.
 */
static void
notice_later(struct watch_hub *h, int64_t start, int64_t now)
{
    if (start <= now + 1 || start > INT64_MAX / 2 || h->told_of_later ||
        (h->options.has_newest != NULL && !h->options.has_newest(h->options.failed_arg)))
        return;
    h->told_of_later = true;
    LOG_WARN("a watch starts above the newest revision, and gets no events until then",
             "start_revision", log_i64(start).text, "revision", log_i64(now).text, "hint",
             "if its client has seen a later state than the snapshot that this database "
             "was restored from, restore again with --above-revision",
             NULL);
}

static void
create(struct watch_stream *s, const struct watch_create *c)
{
    struct watch_hub *h = s->hub;
    const char *reason = refusal(s, c);
    int64_t now = h->done, id = c->watch_id;
    struct watcher *w;

    if (reason != NULL) {
        queue_answer(s, ITEM_REFUSED, -1, now)->reason = reason;
        return;
    }
    if (id == 0) {
        while (find_watcher(s, s->next_id) != NULL)
            s->next_id++;
        id = s->next_id++;
    }
    w = watcher_new(s, c, id);
    w->next = w->start > 0 ? w->start : now + 1;
    w->told = w->next - 1;
    notice_later(h, w->start, now);
    queue_answer(s, ITEM_CREATED, id, now);
    follow_place(h, w, w->next > now ? PLACE_SYNCED : PLACE_WAITING);
}

static void
cancel(struct watch_stream *s, int64_t id)
{
    struct watcher *w = find_watcher(s, id);

    if (w == NULL)
        return;
    queue_drop(w);
    watcher_free(w);
    queue_answer(s, ITEM_CANCELED, id, s->hub->done);
}

static bool
is_synced(const struct watcher *w, int64_t now)
{
    return w->place == PLACE_SYNCED && w->start <= now;
}

/*
 * True if a watcher has not reached its start yet.  Only looks at all of them if
 * necessary.
 */
static bool
has_future(struct watch_stream *s, int64_t now)
{
    if (s->latest_start > now && s->latest_left) {
        s->latest_start = 0;
        s->latest_left = false;
        for (const struct watcher *w = s->watchers; w != NULL; w = w->stream_next)
            if (w->start > s->latest_start)
                s->latest_start = w->start;
    }
    return s->latest_start > now;
}

static void
begin_eager(struct watch_stream *s)
{
    struct watch_hub *h = s->hub;

    s->eager_until_ns = env_now_ns(h->options.env) + EAGER_NS;
    if (s->eager_link != NULL)
        return;
    s->eager_next = h->eager;
    s->eager_link = &h->eager;
    if (h->eager != NULL)
        h->eager->eager_link = &s->eager_next;
    h->eager = s;
}

static void
end_eager(struct watch_stream *s)
{
    if (s->eager_link == NULL)
        return;
    *s->eager_link = s->eager_next;
    if (s->eager_next != NULL)
        s->eager_next->eager_link = s->eager_link;
    s->eager_link = NULL;
}

/*
 * The message speaks for the current revision.  Events from now on are newer, so they
 * must go into batches after it.
 */
static void
progress(struct watch_stream *s)
{
    int64_t now = s->hub->done;

    if (s->n_notified > 0)
        begin_eager(s);
    if (s->watchers == NULL || s->n_progress >= PROGRESS_MAX || s->n_unsynced > 0 ||
        has_future(s, now)) {
        s->hub->announced = 0; /* some of its watchers may be told all the same */
        return;
    }
    queue_answer(s, ITEM_PROGRESS, -1, now);
    s->answered = now;
    s->seal++;
}

/* Returns the number of notifications. */
static uint64_t
announce(struct watch_stream *s, uint64_t now_ns)
{
    int64_t now = s->hub->done;
    uint64_t n = 0;

    for (struct watcher *w = s->watchers; w != NULL; w = w->stream_next)
        if (w->progress_notify && is_synced(w, now) && w->told < now) {
            queue_notice(w, now_ns);
            n++;
        }
    return n;
}

/*
 * Kubernetes answers a read once its watch has reached the store's revision, but asks for
 * progress only every 100 ms.  So until it may ask again, we tell it of each new revision.
 *
 * A token bucket thins these announcements out under heavy writes.  The hub's timer sends the
 * one that was held back.
 */
void
streams_announce(struct watch_hub *h)
{
    uint64_t now_ns = env_now_ns(h->options.env), messages = 0, watchers = 0;
    uint64_t burst_ns = ANNOUNCEMENT_BURST * h->options.pace_ns;

    if (now_ns < h->announce_ns)
        return;
    h->announced = h->done;
    for (struct watch_stream *s = h->eager, *next; s != NULL; s = next) {
        next = s->eager_next;
        if (now_ns >= s->eager_until_ns) {
            end_eager(s);
        } else if (s->answered < h->done) {
            messages += announce(s, now_ns);
            watchers += s->n_watchers;
        }
    }
    if (messages > 0 && messages < ANNOUNCEMENT_MIN)
        messages = ANNOUNCEMENT_MIN;
    if (h->announce_ns + burst_ns < now_ns)
        h->announce_ns = now_ns - burst_ns;
    h->announce_ns += (messages + watchers / WATCHERS_PER_MESSAGE) * h->options.pace_ns;
}

uint64_t
streams_notify(struct watch_hub *h, uint64_t now_ns)
{
    uint64_t interval = h->options.progress_interval_ns, oldest_ns = now_ns;

    for (struct watch_stream *s = h->streams; s != NULL; s = s->next)
        for (struct watcher *w = s->watchers; w != NULL; w = w->stream_next) {
            bool in_pieces = s->pieces != NULL && s->pieces->watcher == w;

            if (!w->progress_notify)
                continue;
            if (!is_synced(w, h->done) || w->last != NULL || in_pieces ||
                w->notice != NULL || now_ns - w->idle_since_ns < interval) {
                oldest_ns = w->idle_since_ns < oldest_ns ? w->idle_since_ns : oldest_ns;
                continue;
            }
            queue_notice(w, now_ns);
        }
    return oldest_ns + interval;
}

/* --- life --------------------------------------------------------------------------- */

static void
let_go(struct watch_stream *s)
{
    while (s->watchers != NULL) {
        queue_drop(s->watchers);
        watcher_free(s->watchers);
    }
    end_eager(s);
    queue_free(s);
    s->sending = 0;
    stream_settle(s);
}

static void
end(struct watch_stream *s, int error)
{
    if (s->ended)
        return;
    s->ended = true;
    let_go(s);
    s->transport->end(s->arg, error);
}

void
streams_end(struct watch_hub *h, int error)
{
    h->ended = error;
    for (struct watch_stream *s = h->streams; s != NULL; s = s->next)
        end(s, error);
}

void
streams_follow_refusal(struct watch_hub *h)
{
    int refusal = atomic_load_explicit(&h->refusal, memory_order_relaxed);

    if (refusal != 0 && h->refusal_seen == 0)
        for (struct watch_stream *s = h->streams; s != NULL; s = s->next)
            end(s, refusal);
    h->refusal_seen = refusal;
}

static void
stream_open(struct watch_stream *s)
{
    struct watch_hub *h = s->hub;

    s->next = h->streams;
    s->link = &h->streams;
    if (s->next != NULL)
        s->next->link = &s->next;
    h->streams = s;
    h->n_streams++;
    if (h->ended || h->refusal_seen)
        end(s, h->ended ? h->ended : h->refusal_seen);
}

void
stream_free(struct watch_stream *s)
{
    struct watch_hub *h = s->hub;

    ONE_THREAD(&s->hub->hub_thread);
    let_go(s);
    for (struct watch_stream **link = &h->dirty; s->dirty; link = &(*link)->dirty_next)
        if (*link == s) {
            *link = s->dirty_next;
            break;
        }
    *s->link = s->next;
    if (s->next != NULL)
        s->next->link = s->link;
    h->n_streams--;
    mem_free(s);
}

void
stream_command(struct watch_hub *h, struct command *c)
{
    struct watch_stream *s = c->stream;

    ONE_THREAD(&h->hub_thread);
    switch (c->kind) {
    case COMMAND_OPEN: stream_open(s); return;
    case COMMAND_SENT:
        atomic_store(&s->sent_queued, false); /* from here on, c may be queued again */
        queue_mark_dirty(s);
        return;
    case COMMAND_CLOSE:
        let_go(s);
        s->guard = NULL; /* it ends with closed() */
        s->transport->closed(s->arg);
        stream_free(s);
        return;
    case COMMAND_SURVEY:
        survey_run(h, c->survey);
        mem_free(c);
        return;
    case COMMAND_FLOOD: end(s, ETCD_TOO_MANY_REQUESTS); return;
    case COMMAND_CREATE:
        if (!s->ended)
            create(s, &c->create);
        break;
    case COMMAND_CANCEL:
        if (!s->ended)
            cancel(s, c->watch_id);
        break;
    case COMMAND_PROGRESS:
        if (!s->ended)
            progress(s);
        break;
    }
    if (s->n_answers > h->options.watchers_per_stream + ANSWERS_SPARE)
        end(s, ETCD_TOO_MANY_REQUESTS);
}
