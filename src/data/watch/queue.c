/*
 * queue.c - the queue of each stream, and sending it.
 *
 * One queue per stream holds answers and batches of events in the order in which they
 * became due.  All promises about order follow from that: a watcher is created before it
 * gets events, and a progress message comes after the events that it covers.  While a
 * batch waits, it takes further revisions of its watcher, so a busy stream gets several
 * in one message.  It stops when it is large, or when a progress message follows.
 *
 * Events are encoded once, into blocks that all batches refer to.  When a message is
 * made, small events are copied into it, so that the transport does not have to handle
 * many little pieces.  Large ones are passed on as they are.
 *
 * Entry points: queue_answer(), queue_event(), queues_pump().  Runs in the hub's turn.
 *
 * Invariants
 *  (1) all events of a revision are in one batch
 *  (2) once the first fragment of a batch is sent, the rest is sent before anything else,
 *      because clients join fragments without looking at what comes between
 *  (3) backlog = sum of the charges of the batches in queue and pieces
 *  (4) a watcher has at most one notification in the queue, behind all of its events
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "data/watch/watch_int.h"
#include "format/wire/fields.h"

#define BATCH_BYTES (64u * 1024) /* a batch of this size takes no further revision */
#define FAST_FACTOR 16u          /* for that and the backlog, if the client reads fast */
#define BURST_PART 8u            /* of what the client has read in WATCH_MEASURE_NS */
#define BATCH_REVISIONS 1000
#define COPY_BELOW 2048 /* events are copied if they are smaller than this on average */
#define COPY_MAX (64u * 1024 * 1024)
#define EVENT_CHARGE 64 /* for a link and the heads of its block, besides the bytes */
#define RETRY_NS 100000000u
#define FRAGMENT_BYTES 2 /* size of the field "fragment" */

/* --- the queue ---------------------------------------------------------------------- */

void
queue_mark_dirty(struct watch_stream *s)
{
    ONE_THREAD(&s->hub->hub_thread);
    if (s->dirty)
        return;
    s->dirty = true;
    s->dirty_next = s->hub->dirty;
    s->hub->dirty = s;
}

static void
put(struct watch_stream *s, struct item *i)
{
    i->next = NULL;
    i->link = s->queue_end;
    *s->queue_end = i;
    s->queue_end = &i->next;
    queue_mark_dirty(s);
}

static void
take(struct watch_stream *s, struct item *i)
{
    *i->link = i->next;
    if (i->next != NULL)
        i->next->link = i->link;
    else
        s->queue_end = i->link;
    if (i->kind != ITEM_EVENTS)
        s->n_answers--;
    if (i->kind == ITEM_PROGRESS)
        s->n_progress--;
}

static struct batch *
batch_of(struct item *i)
{
    return container_of(i, struct batch, item);
}

static void
charge(struct watch_stream *s, struct batch *b, size_t n)
{
    b->charge += n;
    s->backlog += n;
    s->hub->backlog += n;
}

static void
discharge(struct watch_stream *s, struct batch *b, size_t n)
{
    b->charge -= n;
    s->backlog -= n;
    s->hub->backlog -= n;
}

static void
batch_free(struct watch_stream *s, struct batch *b)
{
    discharge(s, b, b->charge);
    s->hub->n_events -= b->events.n_links;
    chain_free(&b->events);
    mem_free(b);
}

struct item *
queue_answer(struct watch_stream *s, enum item_kind kind, int64_t watch_id,
             int64_t revision)
{
    struct item *i = mem_zalloc(sizeof *i);

    i->kind = kind;
    i->watch_id = watch_id;
    i->revision = revision;
    s->n_answers++;
    s->n_progress += kind == ITEM_PROGRESS;
    put(s, i);
    return i;
}

static void
drop_notice(struct watcher *w)
{
    if (w->notice == NULL)
        return;
    take(w->stream, w->notice);
    mem_free(w->notice);
    w->notice = NULL;
}

/* Raising a waiting one in place could put it ahead of an older answer for the stream. */
void
queue_notice(struct watcher *w, uint64_t now_ns)
{
    ASSERT(w->place == PLACE_SYNCED && w->told <= w->stream->hub->done);
    drop_notice(w);
    w->idle_since_ns = now_ns;
    w->told = w->stream->hub->done;
    w->notice = queue_answer(w->stream, ITEM_NOTICE, w->id, w->told);
    w->notice->watcher = w;
}

/* True if memory is short, and streams whose clients do not read must get less. */
static bool
is_tight(const struct watch_hub *h)
{
    return block_account_bytes(h->memory) >= h->options.memory_bytes / 2;
}

static bool
is_greedy(const struct usage_account *a)
{
    return usage_held(a, USAGE_EVENT_MEMORY) > BATCH_BYTES &&
           !usage_has_room(a, USAGE_EVENT_MEMORY, 1);
}

/*
 * A stream sends one message for each round trip between two threads, and on busy cores that takes
 * milliseconds.  So its messages and its backlog grow with what its client has lately read.
 */
static size_t
widened(const struct watch_stream *s, size_t bytes)
{
    const struct watch_hub *h = s->hub;
    size_t factor = 1 + 4 * s->read_bytes / h->options.stream_backlog_bytes;

    if (h->backlog >= h->options.memory_bytes)
        return bytes;
    return bytes * (factor < FAST_FACTOR ? factor : FAST_FACTOR);
}

size_t
watch_stream_burst(const struct watch_stream *s)
{
    size_t bytes = s->read_bytes / BURST_PART,
           most = 2 * s->hub->options.stream_backlog_bytes;

    if (bytes > most)
        bytes = most;
    return bytes < WATCH_STREAM_SHARE || is_tight(s->hub) ? WATCH_STREAM_SHARE : bytes;
}

/*
 * Returns how much may wait for the stream.  A client that reads usually has no message
 * with the transport when the events of a turn arrive, so slow clients do not hurt it.
 * Once all streams together have reached the bound, each still gets one revision at a
 * time: otherwise it would never advance.  Revisions can be large, so at twice the bound the
 * accounts that hold more than their share get nothing until they have read something.
 */
static size_t
room_of(const struct watch_stream *s)
{
    const struct watch_hub *h = s->hub;
    size_t all = h->options.memory_bytes + h->n_streams * WATCH_STREAM_SHARE;
    size_t room = h->options.stream_backlog_bytes;

    if (!is_tight(h))
        return widened(s, room);
    if (block_account_bytes(h->memory) >= 2 * all && is_greedy(stream_account(s)))
        return 0;
    if (block_account_bytes(h->memory) >= all)
        return 1;
    return room > WATCH_STREAM_SHARE && atomic_load(&s->state) != STREAM_IDLE
               ? WATCH_STREAM_SHARE
               : room;
}

bool
queue_has_room(const struct watch_stream *s)
{
    return s->backlog < room_of(s);
}

bool
queue_has_revision(const struct watcher *w, int64_t revision)
{
    return w->last != NULL && w->last->item.revision == revision;
}

static struct batch *
batch_new(struct watcher *w)
{
    struct watch_stream *s = w->stream;
    struct batch *b = mem_zalloc(sizeof *b);

    b->item.kind = ITEM_EVENTS;
    b->item.watch_id = w->id;
    b->watcher = w;
    b->fragment = w->fragment;
    b->seal = s->seal;
    chain_init(&b->events);
    if (w->last != NULL)
        w->last->next = b;
    else
        w->first = b;
    w->last = b;
    charge(s, b, sizeof *b);
    s->hub->n_batches++;
    put(s, &b->item);
    return b;
}

void
queue_event(struct watcher *w, int64_t revision, struct block *event)
{
    struct watch_stream *s = w->stream;
    struct batch *b = w->last;

    CHECK(revision <=
          s->hub->revision); /* nothing is shown before it is committed (I1) */
    if (!queue_has_revision(w, revision)) {
        size_t full = is_tight(s->hub) ? WATCH_STREAM_SHARE : widened(s, BATCH_BYTES);

        drop_notice(w); /* the event says more, and may join a batch ahead of it */
        w->told = revision;
        if (b == NULL || b->seal != s->seal || b->events.length >= full ||
            b->revisions >= BATCH_REVISIONS)
            b = batch_new(w);
        b->links_before = b->events.n_links;
        b->revision_before = b->item.revision;
        b->charge_before = b->charge;
        b->item.revision = revision;
        b->revisions++;
    }
    chain_append_block(&b->events, event, 0, event->capacity);
    charge(s, b, event->capacity + EVENT_CHARGE);
    s->hub->n_events++;
}

void
queue_undo(struct watcher *w)
{
    struct watch_stream *s = w->stream;
    struct batch *b = w->last, **link = &w->first;

    s->hub->n_events -= b->events.n_links - b->links_before;
    chain_cut(&b->events, b->links_before);
    discharge(s, b, b->charge - b->charge_before);
    b->item.revision = b->revision_before;
    queue_mark_dirty(s);
    if (--b->revisions > 0)
        return;
    for (w->last = NULL; *link != b; link = &(*link)->next)
        w->last = *link;
    *link = NULL;
    take(s, &b->item);
    batch_free(s, b);
}

void
queue_orphan(struct watcher *w)
{
    struct batch *pieces = w->stream->pieces;

    for (struct batch *b = w->first; b != NULL; b = b->next)
        b->watcher = NULL;
    w->first = w->last = NULL;
    if (pieces != NULL && pieces->watcher == w)
        pieces->watcher = NULL;
    if (w->notice != NULL)
        w->notice->watcher = NULL;
    w->notice = NULL;
}

void
queue_drop(struct watcher *w)
{
    struct watch_stream *s = w->stream;

    if (s->pieces != NULL && s->pieces->watcher == w)
        s->pieces->watcher = NULL; /* its fragments must still be sent: invariant (2) */
    while (w->first != NULL) {
        struct batch *b = w->first;

        w->first = b->next;
        take(s, &b->item);
        batch_free(s, b);
    }
    w->last = NULL;
    drop_notice(w);
    queue_mark_dirty(s); /* there is room again, so stalled watchers may continue */
}

void
queue_free(struct watch_stream *s)
{
    if (s->pieces != NULL)
        batch_free(s, s->pieces);
    s->pieces = NULL;
    while (s->queue != NULL) {
        struct item *i = s->queue;

        take(s, i);
        if (i->kind == ITEM_EVENTS)
            batch_free(s, batch_of(i));
        else
            mem_free(i);
    }
}

/* --- messages ----------------------------------------------------------------------- */

static void
message_head(struct watch_stream *s, int64_t revision, int64_t watch_id,
             struct chain *out)
{
    struct response_header header = s->hub->options.header;

    header.raft_term = atomic_load_explicit(&s->hub->term, memory_order_relaxed);
    header.revision = revision;
    wire_header_field(out, PB_HEADER, &header);
    wire_varint_field(out, PB_WATCH_RESPONSE_WATCH_ID, (uint64_t)watch_id);
}

static void
answer_message(struct watch_stream *s, struct item *i, struct chain *out)
{
    bool has_reason = i->kind == ITEM_REFUSED || i->kind == ITEM_REVOKED;
    bool canceled = has_reason || i->kind == ITEM_CANCELED || i->kind == ITEM_COMPACTED;

    message_head(s, i->revision, i->watch_id, out);
    wire_varint_field(out, PB_WATCH_RESPONSE_CREATED,
                      i->kind == ITEM_CREATED || i->kind == ITEM_REFUSED);
    wire_varint_field(out, PB_WATCH_RESPONSE_CANCELED, canceled);
    wire_varint_field(out, PB_WATCH_RESPONSE_COMPACT_REVISION, (uint64_t)i->compacted);
    if (has_reason)
        wire_bytes_field(out, PB_WATCH_RESPONSE_CANCEL_REASON, slice_str(i->reason));
    if (i->kind == ITEM_NOTICE && i->watcher != NULL)
        i->watcher->notice = NULL;
    mem_free(i);
}

/*
 * Makes a message from a head and the events [from, to) of a batch, which take `length`
 * bytes.  Small events are copied into one block with the head, because one piece is
 * cheapest to send.
 */
static void
assemble(struct chain *out, const struct chain *head, const struct batch *b,
         uint32_t from, uint32_t to, size_t length)
{
    size_t all = head->length + length;
    struct block *whole;
    uint8_t *p;

    /* Refer to large events, and copy small ones into one block. */
    if (length / (to - from) >= COPY_BELOW || all > COPY_MAX) {
        chain_copy(head, chain_reserve(out, head->length));
        chain_commit(out, head->length);
        for (uint32_t i = from; i < to; i++) {
            const struct link *l = &b->events.links[i];

            chain_append_block(out, l->block, l->start, l->length);
        }
        return;
    }
    whole = block_new((uint32_t)all, out->account);
    chain_copy(head, whole->data);
    p = whole->data + head->length;
    for (uint32_t i = from; i < to; i++) {
        const struct link *l = &b->events.links[i];

        memcpy(p, l->block->data + l->start, l->length);
        p += l->length;
    }
    chain_append_block(out, whole, 0, (uint32_t)all);
    block_unref(whole);
}

/*
 * Makes the next message of s->pieces: everything, unless it is large and may be split.
 */
static void
events_message(struct watch_stream *s, struct chain *out)
{
    struct chain *head = &s->hub->scratch;
    struct batch *b = s->pieces;
    uint32_t from = s->piece, to = from, n = b->events.n_links;
    uint32_t limit = s->hub->options.fragment_bytes;
    size_t length = 0;
    bool whole;

    out->account = s->hub->memory; /* copies of events are counted, too */
    chain_clear(head);
    /*
     * Show the whole store's revision, so a client that catches up sees how far behind it
     * is.
     */
    message_head(s, s->hub->revision, b->item.watch_id, head);
    /*
     * etcd's rule: a message, or each piece of at least one event, stays below the limit.
     */
    whole = !b->fragment || (from == 0 && head->length + b->events.length < limit);
    do
        length += b->events.links[to++].length;
    while (to < n &&
           (whole ||
            head->length + FRAGMENT_BYTES + length + b->events.links[to].length < limit));
    wire_varint_field(head, PB_WATCH_RESPONSE_FRAGMENT, to < n);
    assemble(out, head, b, from, to, length);
    s->hub->n_sent += to - from;
    s->piece = to;
    if (to == n) {
        s->pieces = NULL;
        batch_free(s, b);
    }
}

static void
begin_events(struct watch_stream *s, struct batch *b)
{
    struct watcher *w = b->watcher;

    s->pieces = b;
    s->piece = 0;
    if (w == NULL)
        return;
    w->first = b->next;
    if (w->first == NULL)
        w->last = NULL;
    if (w->progress_notify)
        w->idle_since_ns = s->hub->options.env->boot_ns(s->hub->options.env->state);
}

/* Returns the metric for the time that sending the message takes. */
static enum metric
next_message(struct watch_stream *s, struct chain *out)
{
    if (s->pieces == NULL) {
        struct item *i = s->queue;
        bool progress = i->kind == ITEM_PROGRESS || i->kind == ITEM_NOTICE;

        take(s, i);
        if (i->kind != ITEM_EVENTS) {
            answer_message(s, i, out);
            return progress ? METRIC_WATCH_SEND_PROGRESS : METRIC_WATCH_SEND_ANSWER;
        }
        begin_events(s, batch_of(i));
    }
    events_message(s, out);
    return METRIC_WATCH_SEND;
}

/* --- sending ------------------------------------------------------------------------ */

static bool
has_message(const struct watch_stream *s)
{
    return s->pieces != NULL || s->queue != NULL;
}

/* True: the transport can take a message.  False: it will call when it can. */
static bool
transport_ready(struct watch_stream *s)
{
    int state = atomic_load(&s->state);

    while (state != STREAM_IDLE)
        if (state == STREAM_BUSY_MORE ||
            atomic_compare_exchange_strong(&s->state, &state, STREAM_BUSY_MORE))
            return false;
    return true;
}

/* Makes the next message and hands it over.  Some messages are timed. */
static void
send_next(struct watch_stream *s)
{
    struct watch_hub *h = s->hub;
    struct env *env = h->options.env;
    uint64_t events = h->n_sent, ns;
    uint32_t times = metric_sample(&h->n_messages);
    enum metric metric;
    struct chain out;

    ns = times > 0 ? env->boot_ns(env->state) : 0;
    chain_init(&out);
    metric = next_message(s, &out);
    events = h->n_sent - events;
    queues_tell(h); /* update the metrics before the client can compare them */
    s->sent_bytes += out.length;
    s->has_sent = true;
    s->transport->send(s->arg, &out, has_message(s));
    chain_free(&out);
    if (times == 0)
        return;
    ns = env->boot_ns(env->state) - ns;
    metric_observe_sample(h->options.metrics, metric, ns, times);
    if (events > 0)
        metric_observe_sample(h->options.metrics, METRIC_WATCH_SEND_EVENT, ns / events,
                              times);
}

static void
pump(struct watch_stream *s)
{
    struct watch_hub *h = s->hub;
    size_t room, before = s->sent_bytes;

    while (!s->ended && has_message(s) && transport_ready(s)) {
        atomic_store(&s->state, STREAM_BUSY);
        send_next(s);
        s->sending = s->sent_bytes - before > BATCH_BYTES ? s->sent_bytes - before : 0;
    }
    /*
     * The charge must end when the message is sent.  Asking before send() would let that
     * queue a command behind the stream's close.
     */
    if (s->sending > 0 && transport_ready(s))
        s->sending = 0;
    stream_settle(s);
    if (s->stalled == NULL)
        return;
    room = room_of(s);
    if (room == 0 && h->retry_ns == 0)
        h->retry_ns = h->options.env->boot_ns(h->options.env->state) + RETRY_NS;
    /* Wait until half is gone: every return of a watcher costs a search in the log. */
    if (room > 0 && s->backlog <= room / 2)
        follow_unstall(s);
}

void
queues_tell(struct watch_hub *h)
{
    struct metrics *m = h->options.metrics;

    metric_set(m, METRIC_WATCH_STREAMS, (int64_t)h->n_streams);
    metric_set(m, METRIC_ETCD_WATCH_STREAMS, (int64_t)h->n_streams);
    metric_set(m, METRIC_WATCHERS, (int64_t)h->n_watchers);
    metric_set(m, METRIC_ETCD_WATCHERS, (int64_t)h->n_watchers);
    metric_set(m, METRIC_WATCHERS_UNSYNCED, (int64_t)h->n_unsynced);
    metric_set(m, METRIC_ETCD_SLOW_WATCHERS, (int64_t)h->n_unsynced);
    metric_set(m, METRIC_WATCH_EVENTS, (int64_t)h->n_sent);
    metric_set(m, METRIC_ETCD_EVENTS, (int64_t)h->n_sent);
    metric_set(m, METRIC_ETCD_PENDING_EVENTS, (int64_t)h->n_events);
    metric_set(m, METRIC_WATCH_BACKLOG, (int64_t)h->backlog);
    metric_set(m, METRIC_WATCH_MEMORY, (int64_t)block_account_bytes(h->memory));
}

void
queues_pump(struct watch_hub *h)
{
    /* Transports release the memory of other streams without telling us. */
    if (h->retry_ns != 0 &&
        h->options.env->boot_ns(h->options.env->state) >= h->retry_ns) {
        h->retry_ns = 0;
        for (struct watch_stream *s = h->streams; s != NULL; s = s->next)
            if (s->stalled != NULL)
                queue_mark_dirty(s);
    }
    defer_begin();
    while (h->dirty != NULL) {
        struct watch_stream *s = h->dirty;

        h->dirty = s->dirty_next;
        s->dirty = false;
        pump(s);
    }
    defer_end();
}
