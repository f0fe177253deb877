/*
 * hub.c - the hub's thread, its commands, and this folder's interface (watch.h).
 *
 * One turn: look at what is published -> give synced watchers everything up to it ->
 * carry out queued requests -> do a slice of a pass, and of scans, for unsynced watchers
 * -> send.  Requests run after the tail, so "now" is never older than anything that their
 * client can have seen.
 *
 * While the thread sleeps, a publisher may borrow a turn for a few live events.  That
 * saves a wake-up, and the events leave together with the response to their write.
 *
 * Locks: hub.lock guards the queue of commands, hub.published_lock the published state.
 * Both are leaves, held for a few instructions, and never while calling a transport, the
 * log or the engine.
 *
 * After the stop, or if the log cannot be read, the thread only ends streams that are
 * still opened, and releases those that are closed.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "base/shortage.h"
#include "data/watch/recheck.h"
#include "data/watch/watch_int.h"

#define NEVER UINT64_MAX
/* If more requests of a stream than this wait for the hub, the stream is ended. */
#define REQUESTS_SPARE 4096 /* plus one for each watcher that it may have */
#define QUEUED_BYTES_MAX (64u << 20)
#define REQUEST_BYTES_FREE WATCH_STREAM_SHARE /* are not charged to the account */
/* See pace(). */
#define PACE_BURST_NS 100000000u
#define PACE_MAX_NS 20000000u

/* --- the thread --------------------------------------------------------------------- */

/* Looks for idle watchers at most ten times in the interval of progress_notify. */
static void
tick(struct watch_hub *h)
{
    uint64_t now;

    if (h->n_notified == 0 || h->options.progress_interval_ns == 0) {
        h->next_tick_ns = NEVER;
        return;
    }
    now = env_now_ns(h->options.env);
    if (h->next_tick_ns == NEVER || now >= h->next_tick_ns) {
        uint64_t gap = h->options.progress_interval_ns / 10 + 1;
        uint64_t due = streams_notify(h, now);

        /* Rounded up, so that watchers with nearly the same time share a look. */
        h->next_tick_ns = ((due > now ? due : now) / gap + 1) * gap;
    }
}

/*
 * A message costs both sides far more than another event in it.  So once writes have
 * fanned out into many messages, new entries wait a moment and then share messages.  This
 * is a token bucket, which occasional writes and writes with one watcher never empty.  The
 * pause is short because it delays all watchers, including those that wait for a lock.
 */
static void
pace(struct watch_hub *h, uint64_t messages, uint64_t entries)
{
    uint64_t now;

    if (messages <= entries)
        return;
    now = env_now_ns(h->options.env);
    if (h->paced_until_ns + PACE_BURST_NS < now)
        h->paced_until_ns = now - PACE_BURST_NS;
    h->paced_until_ns += (messages - entries) * h->options.pace_ns;
    if (h->paced_until_ns > now + PACE_MAX_NS)
        h->paced_until_ns = now + PACE_MAX_NS;
    h->pacing = h->paced_until_ns > now;
}

static bool
wants_entries(const struct watch_hub *h)
{
    return h->n_watchers > 0 && !h->pacing;
}

/* The lock must be held. */
static bool
has_work(struct watch_hub *h)
{
    ASSERT(mutex_is_held(&h->lock));
    if (h->head != NULL || (h->stopping && !h->stopped) || h->exiting || h->pausing ||
        h->refusal != h->refusal_seen)
        return true;
    if (h->ended)
        return false;
    return follow_has_passes(h) || atomic_load(&h->ask_guards) ||
           (wants_entries(h) && atomic_load(&h->index) != h->done_index);
}

/* [lock] Sleeps until a signal or the next timer.  False: a timer is due. */
static bool
doze(struct watch_hub *h)
{
    uint64_t due = h->pacing ? h->paced_until_ns : h->next_tick_ns;
    bool signalled = true;

    if (h->retry_ns != 0 && h->retry_ns < due)
        due = h->retry_ns;
    if (!h->pacing && streams_await_announcement(h) && h->announce_ns < due)
        due = h->announce_ns;
    h->sleeping = true;
    h->wake_ns = due;
    if (due == NEVER || h->ended) {
        condition_wait(&h->wake, &h->lock);
    } else {
        uint64_t now = env_now_ns(h->options.env);

        signalled = now < due && condition_wait_for(&h->wake, &h->lock, due - now);
    }
    h->sleeping = false;
    while (h->borrowed)
        condition_wait(&h->wake, &h->lock);
    return signalled;
}

/* Waits until there is something to do, and takes the commands. */
static struct command *
wait_for_work(struct watch_hub *h, bool *stopping, bool *exiting)
{
    struct command *commands;
    bool time_over = false;

    mutex_lock(&h->lock);
    while (!has_work(h) && !time_over)
        time_over = !doze(h);
    if (h->pacing && (time_over || env_now_ns(h->options.env) >= h->paced_until_ns))
        h->pacing = false;
    commands = h->head;
    h->head = NULL;
    h->tail = &h->head;
    *stopping = h->stopping && !h->stopped;
    *exiting = h->exiting;
    mutex_unlock(&h->lock);
    return commands;
}

static void
look_at_published(struct watch_hub *h)
{
    mutex_lock(&h->published_lock);
    h->limit = h->published.index;
    h->revision = h->published.revision;
    h->compacted = h->published.compacted;
    mutex_unlock(&h->published_lock);
}

static void
carry_out(struct watch_hub *h, struct command *c)
{
    while (c != NULL) {
        struct command *next = c->next;
        struct watch_stream *s = c->stream;
        size_t size = c->size;

        if (size > 0) {
            atomic_fetch_sub(&s->requests, 1);
            atomic_fetch_sub(&s->request_bytes, size);
            usage_release(c->payer, USAGE_REQUEST_MEMORY, size);
        }
        stream_command(h, c); /* a close frees the stream, and c is part of it */
        if (size > 0)
            mem_free(c);
        c = next;
    }
}

static void
stop(struct watch_hub *h)
{
    streams_end(h, h->stop_error);
    follow_close(h);
    h->next_tick_ns = NEVER;
    atomic_store(&h->interested, false);
    mutex_lock(&h->lock);
    h->stopped = true;
    condition_broadcast(&h->over);
    mutex_unlock(&h->lock);
}

static void
pause_if_asked(struct watch_hub *h)
{
    if (!atomic_load_explicit(&h->pausing, memory_order_relaxed))
        return;
    follow_detach(h);
    mutex_lock(&h->lock);
    h->paused = true;
    condition_broadcast(&h->over);
    while (h->paused)
        condition_wait(&h->wake, &h->lock);
    mutex_unlock(&h->lock);
    look_at_published(h);
    follow_attach(h);
}

/* True if a command may depend on the newest revision. */
static bool
has_request(const struct command *c)
{
    while (c != NULL && c->kind == COMMAND_SENT)
        c = c->next;
    return c != NULL;
}

static void
turn(struct watch_hub *h, struct command *commands, bool stopping)
{
    ONE_THREAD(&h->hub_thread);
    streams_follow_refusal(h);
    if (!h->ended) {
        uint64_t batches = h->n_batches;

        if (!h->pacing || stopping || h->pausing || has_request(commands) ||
            follow_has_passes(h))
            look_at_published(h);
        if (atomic_exchange(&h->ask_guards, false))
            streams_ask_guards(h);
        follow_tail(h);
        pace(h, h->n_batches - batches, h->tail_entries);
    }
    carry_out(h, commands);
    if (!h->ended) {
        follow_passes(h);
        if (streams_await_announcement(h))
            streams_announce(h);
        tick(h);
        readers_measure(h);
        queues_pump(h);
        atomic_store(&h->interested, wants_entries(h));
    }
    queues_tell(h);
    if (stopping)
        stop(h);
    pause_if_asked(h);
}

static void *
hub_main(void *arg)
{
    struct watch_hub *h = arg;
    bool stopping = false, exiting = false;

    shortage_insist(true);
    while (!exiting) {
        struct command *commands = wait_for_work(h, &stopping, &exiting);

        turn(h, commands, stopping);
    }
    return NULL;
}

/* --- a publisher's turn ------------------------------------------------------------- */

static void
borrowed_turn(struct watch_hub *h)
{
    uint64_t batches = h->n_batches, entries = h->entries;
    bool insisted;

    ONE_THREAD(&h->hub_thread);
    look_at_published(h);
    if (atomic_load(&h->ask_guards)) /* no event may leave before the thread has asked */
        return;
    insisted = shortage_insist(true); /* previous values may come from the engine */
    follow_tail_briefly(h);
    shortage_insist(insisted);
    pace(h, h->n_batches - batches, h->entries - entries);
    if (streams_await_announcement(h) && h->done_index == h->limit)
        streams_announce(h);
    queues_pump(h);
    queues_tell(h);
}

static void
deliver(struct deferred *d)
{
    struct watch_hub *h = container_of(d, struct watch_hub, deliver);

    mutex_lock(&h->lock);
    /* Otherwise the thread or the other borrower checks the index after its turn. */
    if (h->sleeping && !h->borrowed && !h->ended && !h->pacing) {
        h->borrowed = true;
        mutex_unlock(&h->lock);
        borrowed_turn(h);
        mutex_lock(&h->lock);
        h->borrowed = false;
        if (!h->sleeping || h->pacing || has_work(h) ||
            (streams_await_announcement(h) && h->announce_ns < h->wake_ns))
            condition_signal(&h->wake);
    }
    mutex_unlock(&h->lock);
}

/* --- the hub ------------------------------------------------------------------------ */

void
watch_hub_set_term(struct watch_hub *h, uint64_t term)
{
    atomic_store_explicit(&h->term, term, memory_order_relaxed);
}

struct watch_hub *
watch_hub_new(const struct watch_hub_options *options)
{
    struct watch_hub *h = mem_zalloc(sizeof *h);

    h->options = *options;
    atomic_store(&h->term, options->header.raft_term);
    options->env->random(options->env->state, &h->seed, sizeof h->seed);
    mutex_init(&h->lock);
    mutex_init(&h->published_lock);
    condition_init(&h->wake);
    condition_init(&h->over);
    h->tail = &h->head;
    watch_index_init(&h->synced, h->seed);
    for (int i = 0; i < PASSES; i++)
        watch_index_init(&h->pass[i].index, h->seed);
    for (int i = 0; i < SCANS; i++) {
        watch_index_init(&h->scan[i].pass.index, h->seed);
        h->scan[i].pass.scan = &h->scan[i];
    }
    h->below_end = &h->below;
    h->deliver.run = deliver;
    chain_init(&h->scratch);
    h->memory = block_account_open();
    h->next_tick_ns = NEVER;
    return h;
}

void
watch_hub_start(struct watch_hub *h)
{
    look_at_published(h);
    h->done = h->revision;
    h->done_index = h->limit;
    h->started = true;
    thread_start(&h->thread, "t4-watch", hub_main, h);
}

void
watch_hub_stop(struct watch_hub *h, int error)
{
    if (!h->started)
        return;
    mutex_lock(&h->lock);
    h->stop_error = error;
    h->stopping = true;
    condition_signal(&h->wake);
    while (!h->stopped)
        condition_wait(&h->over, &h->lock);
    mutex_unlock(&h->lock);
}

void
watch_hub_refuse(struct watch_hub *h, int error)
{
    mutex_lock(&h->lock);
    h->refusal = error;
    condition_signal(&h->wake);
    mutex_unlock(&h->lock);
}

void
watch_hub_pause(struct watch_hub *h)
{
    mutex_lock(&h->lock);
    h->pausing = true;
    condition_signal(&h->wake);
    while (!h->paused)
        condition_wait(&h->over, &h->lock);
    mutex_unlock(&h->lock);
}

void
watch_hub_resume(struct watch_hub *h)
{
    mutex_lock(&h->lock);
    h->pausing = h->paused = false;
    condition_signal(&h->wake);
    mutex_unlock(&h->lock);
}

void
watch_hub_free(struct watch_hub *h)
{
    deferred_wait(&h->deliver);
    if (h->started) {
        mutex_lock(&h->lock);
        h->exiting = true;
        condition_signal(&h->wake);
        mutex_unlock(&h->lock);
        thread_join(&h->thread);
    }
    while (h->streams != NULL)
        stream_free(h->streams);
    follow_close(h);
    watch_index_free(&h->synced);
    for (int i = 0; i < PASSES; i++)
        watch_index_free(&h->pass[i].index);
    for (int i = 0; i < SCANS; i++)
        watch_index_free(&h->scan[i].pass.index);
    chain_free(&h->scratch);
    block_account_close(h->memory);
    buffer_free(&h->ikey);
    hash_table_free(&h->ids, nullptr);
    condition_destroy(&h->over);
    condition_destroy(&h->wake);
    mutex_destroy(&h->published_lock);
    mutex_destroy(&h->lock);
    mem_free(h);
}

void
watch_hub_wake(struct watch_hub *h)
{
    mutex_lock(&h->lock);
    if (h->sleeping)
        condition_signal(&h->wake);
    mutex_unlock(&h->lock);
}

void
watch_hub_ask_guards(struct watch_hub *h)
{
    atomic_store(&h->ask_guards, true);
}

void
watch_hub_recheck(struct watch_hub *h)
{
    watch_hub_ask_guards(h);
    watch_hub_wake(h);
}

void
watch_hub_publish(struct watch_hub *h, uint64_t index, int64_t revision,
                  int64_t compacted)
{
    mutex_lock(&h->published_lock);
    h->published.index = index;
    h->published.revision = revision;
    h->published.compacted = compacted;
    mutex_unlock(&h->published_lock);
    atomic_store(&h->index, index);
    /*
     * Before it sleeps, the hub sets `interested` and then checks the index a last time.
     */
    if (atomic_load(&h->interested) && !defer(&h->deliver))
        watch_hub_wake(h);
}

/* --- streams ------------------------------------------------------------------------ */

static void
append_command(struct watch_hub *h, struct command *c)
{
    c->next = NULL;
    mutex_lock(&h->lock);
    *h->tail = c;
    h->tail = &c->next;
    if (h->sleeping)
        condition_signal(&h->wake);
    /* Touch nothing after this: a close may already have freed the hub. */
    mutex_unlock(&h->lock);
}

static void
enqueue(struct command *c, int kind, struct watch_stream *s)
{
    c->kind = (__typeof__(c->kind))kind;
    c->stream = s;
    append_command(s->hub, c);
}

void
watch_hub_survey(struct watch_hub *h, struct watch_survey *s)
{
    struct command *c = mem_zalloc(sizeof *c);

    c->kind = COMMAND_SURVEY;
    c->survey = s;
    append_command(h, c);
}

/* Allocates a request with `bytes` more after it; NULL: too many are queued already. */
static struct command *
request_new(struct watch_stream *s, size_t bytes)
{
    size_t size = sizeof(struct command) + bytes;
    size_t queued = atomic_fetch_add(&s->request_bytes, size);
    struct usage_account *payer = queued > REQUEST_BYTES_FREE ? stream_account(s) : NULL;
    struct command *c;

    if (atomic_fetch_add(&s->requests, 1) >=
            s->hub->options.watchers_per_stream + REQUESTS_SPARE ||
        queued > QUEUED_BYTES_MAX ||
        usage_charge(payer, USAGE_REQUEST_MEMORY, size) != NULL) {
        if (!atomic_exchange(&s->flood_queued, true))
            enqueue(&s->flood, COMMAND_FLOOD, s);
        return NULL;
    }
    c = mem_zalloc(size);
    c->size = size;
    c->payer = payer;
    return c;
}

struct watch_stream *
watch_stream_open_guarded(struct watch_hub *h, struct watch_guard *guard,
                          const struct watch_transport *transport, void *arg)
{
    struct watch_stream *s = mem_zalloc(sizeof *s);

    s->hub = h;
    s->guard = guard;
    s->transport = transport;
    s->arg = arg;
    s->queue_end = &s->queue;
    enqueue(&s->open, COMMAND_OPEN, s);
    return s;
}

struct watch_stream *
watch_stream_open(struct watch_hub *h, const struct watch_transport *transport, void *arg)
{
    return watch_stream_open_guarded(h, NULL, transport, arg);
}

void
watch_stream_sent(struct watch_stream *s)
{
    if (atomic_exchange(&s->state, STREAM_IDLE) == STREAM_BUSY_MORE &&
        !atomic_exchange(&s->sent_queued, true))
        enqueue(&s->sent, COMMAND_SENT, s);
}

void
watch_stream_close(struct watch_stream *s)
{
    enqueue(&s->close, COMMAND_CLOSE, s);
}

void
watch_stream_create(struct watch_stream *s, const struct watch_create *request)
{
    size_t key = request->key.len, end = request->range_end.len;
    struct command *c = request_new(s, key + end);
    uint8_t *bytes;

    if (c == NULL)
        return;
    bytes = (uint8_t *)(c + 1);
    c->create = *request;
    if (key > 0)
        memcpy(bytes, request->key.data, key);
    if (end > 0)
        memcpy(bytes + key, request->range_end.data, end);
    c->create.key.data = bytes;
    c->create.range_end.data = bytes + key;
    enqueue(c, COMMAND_CREATE, s);
}

void
watch_stream_cancel(struct watch_stream *s, int64_t watch_id)
{
    struct command *c = request_new(s, 0);

    if (c == NULL)
        return;
    c->watch_id = watch_id;
    enqueue(c, COMMAND_CANCEL, s);
}

void
watch_stream_progress(struct watch_stream *s)
{
    struct command *c = request_new(s, 0);

    if (c != NULL)
        enqueue(c, COMMAND_PROGRESS, s);
}
