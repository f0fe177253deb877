/*
 * waiting.c - calls whose function has found nothing to do, and waits for a change or a time.
 *
 * A call waits on the server that its client has asked.  Each run is an ordinary request, which
 * is permitted, forwarded and applied once like any other.  A run that waits answers with a
 * Wait: the ranges that it read at its revision, and a time.  When the caller's time is up,
 * a last run without may_wait gives the result.
 *
 * Calls with the same function and arguments form a line, and what one of them finds holds for
 * all.  A woken line therefore runs only its first call, and goes on until one has to wait again.
 *
 * Invariants
 *  (1) A line is armed or woken.  An armed one watches its ranges from the revision after the
 *      run, so it misses no change.  A woken one has a running call, or is about to get one.
 *  (2) A call belongs to its job or its request while it runs, and otherwise to its line.
 *  (3) Every call runs again after a change of modules, users or roles: see epoch_of().
 *
 * Threads: any.  Further runs start on t4-wait.
 * Lock: the locks of the hub, the pool and the timer may be taken under waiting.lock.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "auth/foreign.h"
#include "base/env/timer.h"
#include "base/hash.h"
#include "base/memory.h"
#include "base/trace/trace.h"
#include "base/units.h"
#include "base/usage/usage.h"
#include "format/wire/decode.h"
#include "format/wire/fields.h"
#include "service/service_int.h"

#define BUCKETS 4096u
#define WIDTH_MAX 64u    /* calls of one line that run at once */
#define CALL_BYTES 1024u /* of a call, its line and its stream */
#define LATEST_US (SERVICE_WAIT_MS_MAX * UINT64_C(1000))
#define CLOCK_SLACK_MS 500u
#define NEVER UINT64_MAX

enum { LINKED = 1, CANCELLED = 2, FINISHED = 4 }; /* of service_request.wait_state */

struct waiting_call {
    struct waiting *waiting;
    struct service_request *request;
    void (*done)(struct service_request *r); /* the transport's */
    struct job job;
    _Atomic uint32_t holds; /* its runs, and a service_cancel_wait() that may come */
    enum service_op op;     /* as it was sent: a run turns a put into a call */
    union {
        struct put_request put;
        struct txn_request txn;
    };
    struct script_request script; /* from its first wait on */
    uint64_t id, began_ns, until_ns, n_endings;
    uint64_t epoch; /* before its last run */
    struct usage_holding place, memory;

    /* [lock] */
    struct line *line; /* NULL until its first wait */
    struct waiting_call *previous, *next;
    bool is_running;
    enum etcd_error end; /* it must not run again */
    const char *why;     /* of ETCD_FAILURE */
};

/* A stream at the hub.  It may outlive its line. */
struct alarm {
    struct waiting *waiting;
    struct service_watch watch; /* a survey expects the guard inside one; no caller */
    struct watch_stream *stream;
    struct line *line;     /* [lock] NULL once the stream is being closed */
    uint32_t n_unanswered; /* [lock] watchers whose creation the hub has yet to confirm */
};

/* [lock] */
struct line {
    struct line *next, **link; /* in its bucket */
    uint64_t hash;
    bool is_personal; /* it has one call, whose function has looked at its caller */
    struct waiting_call *first, *last;
    uint32_t n_running;
    uint32_t n_served; /* since it was woken */

    struct alarm *alarm; /* NULL: it is woken */
    uint64_t due_ns, epoch;
    struct waiting_call *unchecked; /* the first that may have an older epoch */
    size_t pending;                 /* its position in waiting.pending, from 1; or 0 */
};

struct waiting {
    struct service *service;
    struct workers *thread;
    struct timer timer;
    uint64_t seed;

    struct mutex lock; /* protects the rest */
    struct condition closed;
    struct line **buckets; /* NULL until the first wait */
    struct buffer
        pending; /* woken lines that have not advanced yet; NULL for a freed one */
    uint64_t last_id, n_calls, n_alarms;
    uint64_t n_endings; /* calls of service_end_waits() */
    bool is_stopped;
};

/* A decoded Wait. */
struct finding {
    int64_t revision;
    struct t4_slice message;
    uint64_t us, n_ranges;
    bool is_personal;
};

/* Besides the keys, a run depends on these.  The hub asks its guards when one changes. */
static uint64_t
epoch_of(struct service *s)
{
    uint64_t epoch = hash_u64(service_accounts_serial(s));

    return hash_u64(epoch + node_modules_serial(s->node)) + s->disconnects;
}

/* --- lines -------------------------------------------------------------------------- */

static void
start(struct waiting_call *c)
{
    c->is_running = true;
    c->line->n_running++;
    workers_submit_for(c->waiting->thread, &c->job, c->place.account);
}

static void
end_call(struct waiting_call *c, enum etcd_error error, const char *why)
{
    if (c->end == ETCD_OK) {
        c->end = error;
        c->why = why;
    }
    if (!c->is_running)
        start(c);
}

/* While its calls keep finding work, a line runs more of them at once, so they share commits. */
static void
advance(struct line *l)
{
    uint32_t width = l->n_served < WIDTH_MAX ? l->n_served : WIDTH_MAX;

    if (l->alarm == NULL) {
        for (struct waiting_call *c = l->first;
             c != NULL && (l->n_running == 0 || l->n_running < width); c = c->next)
            if (!c->is_running)
                start(c);
    } else if (l->n_running == 0) {
        while (l->unchecked != NULL && l->unchecked->epoch == l->epoch)
            l->unchecked = l->unchecked->next;
        if (l->unchecked != NULL)
            start(l->unchecked);
    }
}

static void
disarm(struct line *l)
{
    if (l->alarm == NULL)
        return;
    l->alarm->line = NULL;
    watch_stream_close(l->alarm->stream);
    l->alarm = NULL;
    l->due_ns = NEVER;
}

/*
 * The line advances when the hub has closed its stream.  By then the hub has also told all other
 * lines that the same change concerns, so they can go in the order of their arrival.
 */
static void
wake(struct waiting *w, struct line *l)
{
    disarm(l);
    if (l->pending > 0)
        return;
    buffer_append(&w->pending, &l, sizeof(struct line *));
    l->pending = w->pending.len / sizeof(struct line *);
}

static int
by_arrival(const void *a, const void *b)
{
    const struct line *x = *(struct line *const *)a, *y = *(struct line *const *)b;
    uint64_t first = x != NULL ? x->first->id : 0, second = y != NULL ? y->first->id : 0;

    return (first > second) - (first < second);
}

static void
advance_pending(struct waiting *w)
{
    struct line **lines = (void *)w->pending.data;
    size_t n = w->pending.len / sizeof(struct line *);

    if (n > 1)
        qsort(lines, n, sizeof(struct line *), by_arrival);
    for (size_t i = 0; i < n; i++)
        if (lines[i] != NULL) {
            lines[i]->pending = 0;
            advance(lines[i]);
        }
    buffer_clear(&w->pending);
}

static uint64_t
hash_of(const struct waiting *w, const struct script_request *q)
{
    uint64_t hash = hash_bytes(w->seed, q->name.data, q->name.len);

    hash = hash_bytes(hash, q->json.data, q->json.len);
    for (size_t i = 0; i < q->n_strings; i++)
        hash = hash_bytes(hash, q->strings[i].data, q->strings[i].len);
    return hash;
}

static bool
is_same_call(const struct script_request *a, const struct script_request *b)
{
    bool same = a->n_strings == b->n_strings && slice_equal(a->name, b->name) &&
                slice_equal(a->json, b->json);

    for (size_t i = 0; same && i < a->n_strings; i++)
        same = slice_equal(a->strings[i], b->strings[i]);
    return same;
}

static struct line *
line_for(struct waiting *w, const struct waiting_call *c, uint64_t hash, bool is_personal)
{
    struct line **bucket, *l;

    if (w->buckets == NULL)
        w->buckets = mem_zalloc(BUCKETS * sizeof(struct line *));
    bucket = &w->buckets[(is_personal ? c->id : hash) % BUCKETS];
    for (l = *bucket; l != NULL && !is_personal; l = l->next)
        if (l->hash == hash && !l->is_personal &&
            is_same_call(&l->first->script, &c->script))
            return l;
    l = mem_alloc(sizeof *l);
    *l = (struct line){*bucket, bucket, hash, is_personal, .due_ns = NEVER};
    if (l->next != NULL)
        l->next->link = &l->next;
    return *bucket = l;
}

/* The call is running.  It may have arrived before others that were quicker to wait. */
static void
join(struct line *l, struct waiting_call *c)
{
    c->line = l;
    c->previous = l->last;
    while (c->previous != NULL && c->previous->id > c->id)
        c->previous = c->previous->previous;
    c->next = c->previous != NULL ? c->previous->next : l->first;
    *(c->previous != NULL ? &c->previous->next : &l->first) = c;
    *(c->next != NULL ? &c->next->previous : &l->last) = c;
    l->n_running++;
    metric_set(c->waiting->service->metrics, METRIC_SCRIPT_WAITING,
               (int64_t)++c->waiting->n_calls);
}

/* The call is running. */
static void
leave(struct waiting_call *c)
{
    struct waiting *w = c->waiting;
    struct line *l = c->line;

    *(c->previous != NULL ? &c->previous->next : &l->first) = c->next;
    *(c->next != NULL ? &c->next->previous : &l->last) = c->previous;
    if (l->unchecked == c)
        l->unchecked = c->next;
    l->n_running--;
    l->n_served += l->alarm == NULL && c->end == ETCD_OK;
    c->line = NULL;
    metric_set(w->service->metrics, METRIC_SCRIPT_WAITING, (int64_t)--w->n_calls);
    if (l->first != NULL) {
        advance(l);
        return;
    }
    disarm(l);
    if (l->pending > 0)
        ((struct line **)(void *)w->pending.data)[l->pending - 1] = NULL;
    if ((*l->link = l->next) != NULL)
        l->next->link = l->link;
    mem_free(l);
}

/* Starts with NULL, and returns NULL at the end. */
static struct line *
next_line(const struct waiting *w, const struct line *l, size_t *bucket)
{
    struct line *next = l != NULL ? l->next : NULL;

    while (next == NULL && w->buckets != NULL && *bucket < BUCKETS)
        next = w->buckets[(*bucket)++];
    return next;
}

/* --- the hub and the clock ---------------------------------------------------------- */

/* Every message but the answers to our requests is an event, or says that some were lost. */
static void
on_message(void *arg, struct chain *message, bool)
{
    struct alarm *a = arg;

    chain_free(message);
    mutex_lock(&a->waiting->lock);
    if (a->line != NULL && a->n_unanswered-- > 0)
        watch_stream_sent(a->stream);
    else if (a->line != NULL)
        wake(a->waiting, a->line);
    mutex_unlock(&a->waiting->lock);
}

static void
on_end(void *arg, int error)
{
    struct alarm *a = arg;
    struct waiting *w = a->waiting;
    enum etcd_error why = service_error_for_client(w->service, (enum etcd_error)error);

    mutex_lock(&w->lock);
    if (a->line != NULL) {
        for (struct waiting_call *c = a->line->first; c != NULL; c = c->next)
            end_call(c, why, NULL);
        disarm(a->line);
    }
    mutex_unlock(&w->lock);
}

static void
on_closed(void *arg)
{
    struct waiting *w = ((struct alarm *)arg)->waiting;

    mem_free(arg);
    mutex_lock(&w->lock);
    advance_pending(w);
    if (--w->n_alarms == 0)
        condition_signal(&w->closed);
    mutex_unlock(&w->lock);
}

/* It refuses nothing: no client sees the events, and each run is checked by itself. */
static const char *
on_question(struct watch_guard *guard, struct t4_slice, struct t4_slice, bool)
{
    struct alarm *a = container_of(guard, struct alarm, watch.guard);
    uint64_t epoch = epoch_of(a->waiting->service);

    mutex_lock(&a->waiting->lock);
    if (a->line != NULL && a->line->epoch != epoch)
        wake(a->waiting, a->line);
    mutex_unlock(&a->waiting->lock);
    return NULL;
}

static void
watch_range(struct alarm *a, struct t4_slice key, struct t4_slice end, int64_t revision)
{
    a->n_unanswered++;
    watch_stream_create(a->stream,
                        &(struct watch_create){key, end, .start_revision = revision + 1});
}

static void
arm(struct waiting *w, struct line *l, const struct finding *found)
{
    static const struct watch_transport transport = {on_message, on_end, on_closed};
    struct byte_reader in = reader_of(found->message);
    struct alarm *a = mem_alloc(sizeof *a);
    struct wire_field key, end;

    disarm(l);
    *a = (struct alarm){w, {.guard.refusal = on_question}, .line = l};
    a->stream = watch_stream_open_guarded(node_watch_hub(w->service->node),
                                          &a->watch.guard, &transport, a);
    w->n_alarms++;
    l->alarm = a;
    l->n_served = 0;
    while (wire_next_field(&in, &key))
        if (key.number == PB_WAIT_BOUNDS && wire_next_field(&in, &end))
            watch_range(a, key.bytes, end.bytes, found->revision);
    if (a->n_unanswered == 0) /* the hub asks only about watchers */
        watch_range(a, slice_of("", 1), slice_of(NULL, 0), found->revision);
    if (found->us > 0) {
        uint64_t ns = (found->us < LATEST_US ? found->us : LATEST_US) * 1000;

        l->due_ns = timer_now_ns() + ns;
        timer_set(&w->timer, ns);
    }
}

static void
on_time(struct timer *timer)
{
    struct waiting *w = container_of(timer, struct waiting, timer);
    uint64_t now = timer_now_ns(), next = NEVER, pause;
    size_t bucket = 0;

    mutex_lock(&w->lock);
    for (struct line *l = NULL; (l = next_line(w, l, &bucket)) != NULL;) {
        if (l->due_ns <= now)
            wake(w, l);
        next = l->due_ns < next ? l->due_ns : next;
        for (struct waiting_call *c = l->first; c != NULL; c = c->next)
            if (!c->is_running && c->until_ns <= now)
                start(c);
            else if (!c->is_running && c->until_ns < next)
                next = c->until_ns;
    }
    pause = w->n_calls * 1000; /* this keeps the search to a few percent of the time */
    if (next != NEVER)
        timer_set(timer, next - now > pause ? next - now : pause);
    mutex_unlock(&w->lock);
}

/* --- a call ------------------------------------------------------------------------- */

static void
release(struct waiting_call *c, uint32_t holds)
{
    struct service_request *r = c->request;

    if (atomic_fetch_sub(&c->holds, holds) > holds)
        return;
    r->done = c->done;
    mem_free(c);
    r->done(r);
}

static void
finish(struct waiting_call *c)
{
    mutex_lock(&c->waiting->lock);
    if (c->line != NULL)
        leave(c);
    mutex_unlock(&c->waiting->lock);
    usage_hold(&c->place, NULL, USAGE_WAITING_CALLS, 0);
    usage_hold(&c->memory, NULL, USAGE_WATCH_MEMORY, 0);
    release(c, atomic_fetch_or(&c->request->wait_state, FINISHED) & CANCELLED ? 1 : 2);
}

/* Nobody changes c->end once it is set. */
static void
fail(struct waiting_call *c)
{
    struct node_request *r = &c->request->node;

    r->error = c->end;
    if (c->end == ETCD_FAILURE)
        failure_set(r->failure, CODE_CANCELLED, "t4: %s", c->why);
    finish(c);
}

static bool
read_finding(struct t4_slice response, struct finding *out)
{
    struct byte_reader in = reader_of(response);
    struct response_header header = {};
    struct wire_field f;
    bool waits = false;

    while (wire_next_field(&in, &f)) {
        if (f.number == PB_HEADER)
            wire_read_header(f.bytes, &header);
        waits |= f.number == PB_CALL_RESPONSE_WAIT;
        if (f.number == PB_CALL_RESPONSE_WAIT)
            *out = (struct finding){header.revision, .message = f.bytes};
    }
    for (in = reader_of(out->message); waits && wire_next_field(&in, &f);) {
        out->n_ranges += f.number == PB_WAIT_BOUNDS;
        out->is_personal |= f.number == PB_WAIT_IS_PERSONAL;
        if (f.number == PB_WAIT_US)
            out->us = f.v;
    }
    out->n_ranges /= 2;
    return waits;
}

/* A call that has a place keeps it. */
static bool
charge(struct waiting_call *c, const struct finding *found)
{
    struct node_request *r = &c->request->node;
    uint64_t bytes = CALL_BYTES + c->request->bytes + found->message.len +
                     found->n_ranges * WATCHER_BYTES;

    if (c->place.amount == 0 &&
        ((r->refusal = usage_check(r->account, USAGE_WAITING_CALLS, 1)) != NULL ||
         (r->refusal = usage_check(r->account, USAGE_WATCH_MEMORY, bytes)) != NULL))
        return false;
    usage_hold(&c->place, r->account, USAGE_WAITING_CALLS, 1);
    usage_hold(&c->memory, r->account, USAGE_WATCH_MEMORY, bytes);
    return true;
}

/* We do not learn when another issuer revokes a token, so its expiry must end a wait. */
static const struct foreign_identity *
foreign_of(const struct service_request *r)
{
    return r->caller != NULL ? r->caller->foreign : NULL;
}

/* The last run must find the token expired, also by a coarser clock. */
static void
limit_to_token(struct waiting_call *c, uint64_t now)
{
    const struct foreign_identity *id = foreign_of(c->request);
    struct env *env = node_env(c->waiting->service->node);
    uint64_t now_ms, left_ms;

    if (id == NULL)
        return;
    now_ms = env_wall_ms(env);
    left_ms = (id->expires_ms > now_ms ? id->expires_ms - now_ms : 0) + CLOCK_SLACK_MS;
    if (left_ms < SERVICE_WAIT_MS_MAX && now + left_ms * MILLISECOND < c->until_ns)
        c->until_ns = now + left_ms * MILLISECOND;
}

/* [lock] Hands the call to its line. */
static void
rest(struct waiting_call *c, const struct finding *found)
{
    struct waiting *w = c->waiting;
    uint64_t now = timer_now_ns();
    struct line *l;

    if (c->line != NULL && c->line->is_personal != found->is_personal)
        leave(c);
    if (c->line == NULL) {
        c->script = c->request->node.script;
        join(line_for(w, c, hash_of(w, &c->script), found->is_personal), c);
    }
    l = c->line;
    c->is_running = false;
    l->n_running--;
    if (l->epoch != c->epoch)
        l->unchecked = l->first;
    if (l->alarm == NULL || l->epoch != c->epoch) {
        l->epoch = c->epoch;
        arm(w, l, found);
    }
    limit_to_token(c, now);
    timer_set(&w->timer, c->until_ns > now ? c->until_ns - now : 0);
    advance(l);
}

static void
wait_or_fail(struct waiting_call *c, const struct finding *found)
{
    struct waiting *w = c->waiting;
    bool has_room = charge(c, found), rests;

    trace_step(c->request->node.trace, TRACE_WAIT);
    mutex_lock(&w->lock);
    if (!has_room)
        end_call(c, ETCD_OVER_LIMIT, NULL);
    if (w->is_stopped || c->n_endings != w->n_endings)
        end_call(c, ETCD_STOPPED, NULL);
    rests = c->end == ETCD_OK;
    if (rests)
        rest(c, found);
    mutex_unlock(&w->lock);
    if (!rests)
        fail(c);
}

static void
ran(struct service_request *r)
{
    struct chain *response = &r->node.response;
    struct finding found = {};
    uint8_t *bytes;

    if (r->node.error != ETCD_OK || !r->may_wait) {
        finish(r->waiting);
        return;
    }
    bytes = mem_alloc(response->length + 1);
    chain_copy(response, bytes);
    if (read_finding(slice_of(bytes, response->length), &found)) {
        chain_free(response);
        wait_or_fail(r->waiting, &found);
    } else {
        finish(r->waiting);
    }
    mem_free(bytes);
}

static void
submit(struct waiting_call *c)
{
    struct service *s = c->waiting->service;
    struct service_request *r = c->request;

    c->epoch = epoch_of(s);
    r->may_wait = timer_now_ns() < c->until_ns;
    r->done = ran;
    service_submit(s, r);
}

static void
run_again(struct job *job)
{
    struct waiting_call *c = container_of(job, struct waiting_call, job);
    struct service_request *r = c->request;
    bool has_ended;

    mutex_lock(&c->waiting->lock);
    has_ended = c->end != ETCD_OK;
    mutex_unlock(&c->waiting->lock);
    if (has_ended) {
        fail(c);
        return;
    }
    r->op = c->op;
    if (c->op == SERVICE_PUT)
        r->node.put = c->put;
    else if (c->op == SERVICE_TXN)
        r->node.txn = c->txn;
    r->running = foreign_of(r) == NULL; /* the wait may outlast one of our own tokens */
    r->may_keep_thread = false;
    metric_add(c->waiting->service->metrics, METRIC_SCRIPT_WAKEUPS, 1);
    submit(c);
}

/* The last run must answer before the client gives up. */
static uint64_t
patience_of(struct service *s, const struct service_request *r)
{
    uint64_t ms = service_wait_ms(s, r), now = env_now_ns(node_env(s->node));
    uint64_t ns = ms <= SERVICE_WAIT_MS_MAX ? ms * MILLISECOND : 0;
    uint64_t left = r->deadline_ns > now ? r->deadline_ns - now : 0;

    left -= left / 4 < SECOND ? left / 4 : SECOND;
    return r->deadline_ns != 0 && left < ns ? left : ns;
}

void
service_submit_waiting(struct service *s, struct service_request *r)
{
    struct waiting_call *c = mem_alloc(sizeof *c);
    struct waiting *w = s->waiting;

    *c = (struct waiting_call){w,
                               r,
                               r->done,
                               {.run = run_again},
                               .holds = 2,
                               .op = r->op,
                               .began_ns = timer_now_ns(),
                               .is_running = true};
    c->until_ns = c->began_ns + patience_of(s, r);
    if (r->op == SERVICE_PUT)
        c->put = r->node.put;
    else if (r->op == SERVICE_TXN)
        c->txn = r->node.txn;
    mutex_lock(&w->lock);
    c->id = ++w->last_id;
    c->n_endings = w->n_endings;
    mutex_unlock(&w->lock);
    r->waiting = c;
    if (atomic_fetch_or(&r->wait_state, LINKED) & CANCELLED) {
        c->holds = 1;
        end_call(c, ETCD_FAILURE, "the caller has stopped waiting");
    }
    submit(c);
}

void
service_cancel_wait(struct service_request *r)
{
    struct waiting_call *c;

    if (atomic_fetch_or(&r->wait_state, CANCELLED) != LINKED)
        return;
    c = r->waiting;
    mutex_lock(&c->waiting->lock);
    end_call(c, ETCD_FAILURE, "the caller has stopped waiting");
    mutex_unlock(&c->waiting->lock);
    release(c, 1);
}

/* --- all calls ---------------------------------------------------------------------- */

void
service_end_waits(struct service *s)
{
    struct waiting *w = s->waiting;
    size_t bucket = 0;

    mutex_lock(&w->lock);
    w->n_endings++;
    for (struct line *l = NULL; (l = next_line(w, l, &bucket)) != NULL;)
        for (struct waiting_call *c = l->first; c != NULL; c = c->next)
            end_call(c, ETCD_STOPPED, NULL);
    mutex_unlock(&w->lock);
}

static bool
is_selected(const struct script_request *q, const struct waiting_call *c)
{
    struct t4_slice name = c->script.name;

    if (q->number != 0 && (uint64_t)q->number != c->id)
        return false;
    return q->name.len == 0 ||
           (slice_has_prefix(name, q->name) &&
            (name.len == q->name.len || name.data[q->name.len] == '.'));
}

static void
list_call(const struct waiting_call *c, struct chain *out)
{
    const struct usage_account *a = c->place.account;
    struct chain one;

    chain_init(&one);
    wire_varint_field(&one, PB_SCRIPT_ID, c->id);
    wire_bytes_field(&one, PB_SCRIPT_NAME, c->script.name);
    if (a != NULL && usage_account_kind(a) == USAGE_USER &&
        utf8_valid(usage_account_name(a)))
        wire_bytes_field(&one, PB_SCRIPT_USER, usage_account_name(a));
    wire_varint_field(&one, PB_SCRIPT_ELAPSED_MS,
                      (timer_now_ns() - c->began_ns) / MILLISECOND);
    wire_message_field(out, PB_RUNNING_RESPONSE_SCRIPTS, &one);
}

/* A running call may still commit, so only the runtime can report it as killed. */
void
waiting_list(struct waiting *w, const struct script_request *q, struct chain *out)
{
    size_t bucket = 0;

    mutex_lock(&w->lock);
    for (struct line *l = NULL; (l = next_line(w, l, &bucket)) != NULL;)
        for (struct waiting_call *c = l->first; c != NULL; c = c->next) {
            if (!is_selected(q, c))
                continue;
            if (!c->is_running)
                list_call(c, out);
            if (q->op == SCRIPT_KILL)
                end_call(c, ETCD_FAILURE, "the script was killed");
        }
    mutex_unlock(&w->lock);
}

struct waiting *
waiting_new(struct service *s)
{
    struct waiting *w = mem_zalloc(sizeof *w);
    struct env *env = node_env(s->node);

    w->service = s;
    w->thread = workers_new_shared(
        &(struct workers_options){"t4-wait", .threads = 1, .waiting = -1, .time = -1});
    env->random(env->state, &w->seed, sizeof w->seed);
    w->last_id =
        hash_u64(w->seed) >> 20; /* apart from other servers' ids, and the runtime's */
    mutex_init(&w->lock);
    condition_init(&w->closed);
    timer_init(&w->timer, on_time);
    if (s->options.is_guest)
        usage_set_capacity(s->clients, USAGE_WAITING_CALLS, USAGE_UNLIMITED);
    return w;
}

void
waiting_stop(struct waiting *w)
{
    mutex_lock(&w->lock);
    w->is_stopped = true;
    mutex_unlock(&w->lock);
    service_end_waits(w->service);
}

void
waiting_free(struct waiting *w)
{
    workers_free(w->thread);
    timer_destroy(&w->timer);
    mutex_lock(&w->lock);
    CHECK(w->n_calls == 0);
    while (w->n_alarms > 0)
        condition_wait(&w->closed, &w->lock);
    mutex_unlock(&w->lock);
    condition_destroy(&w->closed);
    mutex_destroy(&w->lock);
    buffer_free(&w->pending);
    mem_free(w->buckets);
    mem_free(w);
}
