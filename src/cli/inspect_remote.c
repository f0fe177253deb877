/*
 * inspect_remote.c - t4 inspect over the network. It reads keys with paged Range calls,
 * and changes with a watch.
 *
 * To read the changes between two revisions, we watch from the first. We stop at an event
 * past the second, or at a progress response that has reached it. The server may ignore a
 * progress request while the watch catches up, so we repeat it after each short silence.
 *
 * Threads: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/inspect_remote.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/queue.h>

#include "base/hash_table.h"
#include "base/memory.h"
#include "format/wire/failure.h"

#define ASK_AGAIN_NS UINT64_C(100000000)
#define HELD_BYTES ((uint64_t)256 << 20)
#define PAGE_BYTES ((uint64_t)4 << 20) /* target size of a page */
#define PAGE_KEYS_MAX 1000
#define PROBE_KEYS 64 /* of a page that may have no selected key */

static uint8_t zero[1] = {0}; /* the smallest key; as a range end, unbounded */

/* [lo, hi) as the API has it. */
static void
set_range(struct t4_slice lo, struct t4_slice hi, ProtobufCBinaryData *key,
          ProtobufCBinaryData *end)
{
    *key = lo.len > 0 ? data_of(lo) : (ProtobufCBinaryData){1, zero};
    *end = hi.len > 0 ? data_of(hi) : (ProtobufCBinaryData){1, zero};
}

struct inspected_version
version_of_kv(const Mvccpb__KeyValue *kv, bool deleted)
{
    return (struct inspected_version){
        .key = slice_of_data(&kv->key),
        .value = slice_of_data(&kv->value),
        .revision = kv->mod_revision,
        .create_revision = kv->create_revision,
        .version = kv->version,
        .lease = kv->lease,
        .deleted = deleted,
    };
}

/* --- Range ------------------------------------------------------------------------------------- */

static Etcdserverpb__RangeResponse *
range(struct remote *r, const Etcdserverpb__RangeRequest *request, struct error *error)
{
    const ProtobufCMessageDescriptor *type = &etcdserverpb__range_response__descriptor;
    const char *method = "/etcdserverpb.KV/Range";
    Etcdserverpb__RangeResponse *answer;

    if (r->session != NULL)
        client_session_call(r->session, r->client, method, request, type, &answer, error);
    else
        client_ask(r->client, method, request, type, r->timeout_ns, &answer, error);
    if (answer != NULL && answer->header != NULL && r->header.revision == 0) {
        r->header = *answer->header;
        r->header.base.n_unknown_fields = 0; /* they are freed with the answer */
    }
    return answer;
}

t4_status
remote_count(struct remote *r, struct t4_slice lo, struct t4_slice hi, int64_t revision,
             uint64_t *count, struct error *error)
{
    Etcdserverpb__RangeRequest request = ETCDSERVERPB__RANGE_REQUEST__INIT;
    Etcdserverpb__RangeResponse *answer;

    set_range(lo, hi, &request.key, &request.range_end);
    request.revision = revision;
    request.count_only = 1;
    request.serializable = r->serializable;
    answer = range(r, &request, error);
    if (answer == NULL)
        return error->status;
    *count = (uint64_t)answer->count;
    client_free_answer(answer);
    return T4_OK;
}

/* How many keys the next page should have. */
static int64_t
page_of(const Etcdserverpb__RangeResponse *last)
{
    uint64_t bytes = 1, n = last->n_kvs > 0 ? last->n_kvs : 1;

    for (size_t i = 0; i < last->n_kvs; i++)
        bytes += last->kvs[i]->key.len + last->kvs[i]->value.len;
    n = n * PAGE_BYTES / bytes;
    return n < 1 ? 1 : n > PAGE_KEYS_MAX ? PAGE_KEYS_MAX : (int64_t)n;
}

/* Sets `b` to the smallest key that is greater than `key`. */
static struct t4_slice
behind(struct buffer *b, struct t4_slice key)
{
    buffer_clear(b);
    buffer_append_slice(b, key);
    buffer_append_u8(b, 0);
    return buffer_slice(b);
}

struct scan {
    struct remote *remote;
    int64_t revision;  /* 0 until the first response */
    int64_t page_keys; /* of the next page with values */
    inspect_version_fn *give;
    void *arg;
    bool is_stopped;
    struct error *error;
};

static Etcdserverpb__RangeResponse *
read_page(struct scan *s, struct t4_slice lo, struct t4_slice hi, bool keys_only,
          int64_t limit)
{
    Etcdserverpb__RangeRequest request = ETCDSERVERPB__RANGE_REQUEST__INIT;
    Etcdserverpb__RangeResponse *page;

    set_range(lo, hi, &request.key, &request.range_end);
    request.revision = s->revision;
    request.limit = limit;
    request.keys_only = keys_only;
    request.serializable = s->remote->serializable;
    page = range(s->remote, &request, s->error);
    if (page != NULL && s->revision == 0 && page->header != NULL)
        s->revision = page->header->revision;
    return page;
}

static void
give_keys(struct scan *s, Mvccpb__KeyValue *const *kvs, size_t n)
{
    for (size_t i = 0; i < n && !s->is_stopped; i++) {
        struct inspected_version v = version_of_kv(kvs[i], false);

        s->is_stopped = !s->give(s->arg, &v);
    }
}

static t4_status
scan_range(struct scan *s, struct t4_slice lo, struct t4_slice hi)
{
    struct buffer next = {0};
    t4_status status = T4_OK;

    for (bool more = true; more && !s->is_stopped;) {
        Etcdserverpb__RangeResponse *page = read_page(s, lo, hi, false, s->page_keys);

        if (page == NULL) {
            status = s->error->status;
            break;
        }
        give_keys(s, page->kvs, page->n_kvs);
        more = page->more && page->n_kvs > 0;
        if (more) {
            lo = behind(&next, slice_of_data(&page->kvs[page->n_kvs - 1]->key));
            s->page_keys = page_of(page);
        }
        client_free_answer(page);
    }
    buffer_free(&next);
    return status;
}

/* Reads the values of each run of selected keys in a page that has only keys. */
static t4_status
scan_runs(struct scan *s, const Etcdserverpb__RangeResponse *page)
{
    struct buffer end = {0};
    t4_status status = T4_OK;

    for (size_t first = 0, i = 0; i <= page->n_kvs && status == T4_OK; i++) {
        if (i < page->n_kvs &&
            selection_has(s->remote->selection, slice_of_data(&page->kvs[i]->key)))
            continue;
        if (s->remote->keys_only)
            give_keys(s, page->kvs + first, i - first);
        else if (i > first)
            status = scan_range(s, slice_of_data(&page->kvs[first]->key),
                                behind(&end, slice_of_data(&page->kvs[i - 1]->key)));
        first = i + 1;
    }
    buffer_free(&end);
    return status;
}

/* Lists keys first, so that no other object's value crosses the network. */
static t4_status
scan_selection(struct scan *s, struct t4_slice lo, struct t4_slice hi)
{
    struct selection *selection = s->remote->selection;
    struct buffer next = {0};
    t4_status status = T4_OK;
    int64_t limit = PROBE_KEYS;

    do {
        Etcdserverpb__RangeResponse *page = read_page(s, lo, hi, true, limit);

        status = page != NULL ? scan_runs(s, page) : s->error->status;
        lo = slice_of(NULL, 0);
        if (page != NULL && page->more && page->n_kvs > 0) {
            struct t4_slice last = slice_of_data(&page->kvs[page->n_kvs - 1]->key);
            bool is_selected = selection_has(selection, last);

            lo = is_selected ? behind(&next, last) : selection_skip(selection, last);
            /* Pages grow while there is nothing to skip. */
            limit = is_selected || slice_has_prefix(lo, last) ? 2 * limit : PROBE_KEYS;
            limit = limit < PAGE_KEYS_MAX ? limit : PAGE_KEYS_MAX;
        }
        client_free_answer(page);
    } while (status == T4_OK && !s->is_stopped && lo.len > 0 &&
             (hi.len == 0 || slice_compare(lo, hi) < 0));
    buffer_free(&next);
    return status;
}

t4_status
remote_keys(struct remote *r, struct t4_slice lo, struct t4_slice hi, int64_t revision,
            inspect_version_fn *give, void *arg, struct error *error)
{
    /* Start small until we know the values' size. */
    struct scan s = {r, revision, 4, give, arg, false, error};

    return r->selection != NULL ? scan_selection(&s, lo, hi) : scan_range(&s, lo, hi);
}

/* --- a watch from one revision to another ----------------------------------------------------- */

/* Returns false to stop. */
typedef bool event_fn(void *arg, const Mvccpb__Event *e);

struct reading {
    int64_t to;
    event_fn *take;
    void *arg;
    bool awaits_event; /* one must come, so no progress is requested */
    int64_t compacted; /* out: set if a compaction cancelled the watch */
    bool created, done;
};

static t4_status
take_answer(struct reading *w, const Etcdserverpb__WatchResponse *a, struct error *error)
{
    if (a->canceled && a->compact_revision <= 0)
        return error_set(error, T4_E_DENIED, "the server ended the watch: %s",
                         failure_plain(a->cancel_reason));
    if (a->canceled) {
        w->compacted = a->compact_revision;
        error_set(error, T4_E_INVALID, "the server ended the watch: compacted");
        return error_hint(
            error, "the history was compacted during the request; use a later revision");
    }
    if (a->created) {
        w->created = true;
        return T4_OK;
    }
    for (size_t i = 0; i < a->n_events && !w->done; i++) {
        const Mvccpb__Event *e = a->events[i];

        if (e->kv == NULL)
            continue;
        w->done = e->kv->mod_revision > w->to || !w->take(w->arg, e);
    }
    if (a->n_events == 0 && a->header != NULL && a->header->revision >= w->to)
        w->done = true;
    return T4_OK;
}

static t4_status
ask_for_progress(struct client_stream *stream, struct error *error)
{
    Etcdserverpb__WatchRequest request = ETCDSERVERPB__WATCH_REQUEST__INIT;
    Etcdserverpb__WatchProgressRequest progress =
        ETCDSERVERPB__WATCH_PROGRESS_REQUEST__INIT;

    request.request_union_case =
        ETCDSERVERPB__WATCH_REQUEST__REQUEST_UNION_PROGRESS_REQUEST;
    request.progress_request = &progress;
    return client_stream_send(stream, &request, error) == 0 ? T4_OK : error->status;
}

static t4_status
follow(struct reading *w, struct client_stream *stream, uint64_t timeout_ns,
       struct error *error)
{
    uint64_t silent_ns = 0;
    t4_status status = T4_OK;

    while (status == T4_OK && !w->done) {
        Etcdserverpb__WatchResponse *a;
        int code = client_stream_receive(
            stream, &etcdserverpb__watch_response__descriptor, ASK_AGAIN_NS, &a, error);

        if (a != NULL) {
            bool before = w->created;

            silent_ns = 0;
            status = take_answer(w, a, error);
            client_free_answer(a);
            if (status == T4_OK && !before && w->created && !w->awaits_event)
                status = ask_for_progress(stream, error);
        } else if (code == CLIENT_TIMEOUT && !client_stream_ended(stream)) {
            silent_ns += ASK_AGAIN_NS;
            if (silent_ns >= timeout_ns)
                return error->status; /* nothing came in time */
            if (w->created && !w->awaits_event)
                status = ask_for_progress(stream, error);
        } else {
            if (code == 0)
                error_set(error, T4_E_UNAVAILABLE, "the server ended the stream");
            return error->status;
        }
    }
    return status;
}

/* etcd before 3.4.25 and 3.5.8 reports progress ahead of events that it has yet to send. */
static bool
has_false_progress(const struct remote *r)
{
    unsigned minor, patch;

    return sscanf(r->status->version, "3.%4u.%4u", &minor, &patch) == 2 &&
           (minor < 4 || (minor == 4 && patch < 25) || (minor == 5 && patch < 8));
}

/*
 * Reads the events after `from` through w->to, for [lo, hi) or, if hi.data is NULL, lo.
 */
static t4_status
read_events(struct remote *r, struct t4_slice lo, struct t4_slice hi, int64_t from,
            struct reading *w, struct error *error)
{
    Etcdserverpb__WatchRequest request = ETCDSERVERPB__WATCH_REQUEST__INIT;
    Etcdserverpb__WatchCreateRequest create = ETCDSERVERPB__WATCH_CREATE_REQUEST__INIT;
    struct client_stream *stream;
    t4_status status = T4_OK;

    if (from >= w->to)
        return T4_OK;
    if (!w->awaits_event && has_false_progress(r)) {
        error_set(error, T4_E_UNSUPPORTED,
                  "etcd %s cannot tell when it has sent all changes", r->status->version);
        return error_hint(error, "upgrade it to 3.4.31, or to 3.5.13 or later");
    }
    set_range(lo, hi, &create.key, &create.range_end);
    if (hi.data == NULL)
        create.range_end = (ProtobufCBinaryData){0, NULL};
    create.start_revision = from + 1;
    create.prev_kv = 1;
    create.fragment = 1;
    request.request_union_case =
        ETCDSERVERPB__WATCH_REQUEST__REQUEST_UNION_CREATE_REQUEST;
    request.create_request = &create;
    if (client_stream_open(r->client, "/etcdserverpb.Watch/Watch", CLIENT_FOREVER,
                           &stream, error) != 0)
        return error->status;
    if (client_stream_send(stream, &request, error) != 0)
        status = error->status;
    else
        status = follow(w, stream, r->timeout_ns, error);
    client_stream_close(stream);
    return status;
}

/* --- the beginning ------------------------------------------------------------------------------ */

static bool
enough(void *, const Mvccpb__Event *)
{
    return false;
}

/*
 * A watch from revision 1 is refused with the compacted revision, if there is one.  On all
 * keys it ends at the first event; a user who may not read them watches only the subject.
 */
static t4_status
find_compacted(struct remote *r, struct error *error)
{
    struct reading w = {
        .to = r->revision, .take = enough, .awaits_event = has_false_progress(r)};
    t4_status status;

    r->compacted = -1;
    if (w.awaits_event && r->revision <= 1)
        return T4_OK;
    status = read_events(r, slice_of(NULL, 0), slice_of("", 0), 0, &w, error);
    if (status == T4_E_DENIED && r->subject.len > 0) {
        if (w.awaits_event) { /* the subject may never have had an event */
            *error = (struct error){0};
            return T4_OK;
        }
        status = read_events(r, r->subject, slice_of(NULL, 0), 0, &w, error);
    }
    if (status == T4_E_INVALID && w.compacted > 0) {
        r->compacted = w.compacted;
        *error = (struct error){0};
        return T4_OK;
    }
    return status;
}

t4_status
remote_begin(struct remote *r, struct error *error)
{
    Etcdserverpb__StatusRequest request = ETCDSERVERPB__STATUS_REQUEST__INIT;
    Etcdserverpb__RangeRequest ask = ETCDSERVERPB__RANGE_REQUEST__INIT;
    Etcdserverpb__RangeResponse *answer;

    if (client_ask(r->client, "/etcdserverpb.Maintenance/Status", &request,
                   &etcdserverpb__status_response__descriptor, r->timeout_ns, &r->status,
                   error) != 0)
        return error->status;
    ask.key = r->subject.len > 0 ? data_of(r->subject) : (ProtobufCBinaryData){1, zero};
    ask.count_only = 1;
    answer = range(r, &ask, error); /* linearizable: its revision is the newest */
    if (answer == NULL)
        return error->status;
    r->revision = answer->header != NULL ? answer->header->revision : 0;
    client_free_answer(answer);
    return find_compacted(r, error);
}

void
remote_end(struct remote *r)
{
    client_free_answer(r->status);
    r->status = NULL;
}

/* --- a scan of versions ------------------------------------------------------------- */

struct kept {
    TAILQ_ENTRY(kept) link;
    struct inspected_version v;
    uint8_t value[];
};

/* The versions of one key. */
struct trail {
    struct hash_link link;
    TAILQ_HEAD(kept_list, kept) versions; /* newest first */
    uint64_t n_versions;
    struct kept *base; /* the one that was valid at the start, or NULL */
    size_t key_bytes;
    uint8_t key[];
};

struct collection {
    struct selection *selection;
    uint64_t most;
    struct hash_table trails;
    uint64_t bytes;
};

static struct t4_slice
key_of(const struct trail *t)
{
    return slice_of(t->key, t->key_bytes);
}

static struct trail *
find_trail(struct collection *c, struct t4_slice key)
{
    uint64_t hash = hash_bytes(1, key.data, key.len);
    struct trail *t;

    for (t = hash_table_find(&c->trails, hash); t != NULL;
         t = hash_table_find_next(&t->link))
        if (slice_equal(key_of(t), key))
            return t;
    t = mem_zalloc(sizeof *t + key.len);
    TAILQ_INIT(&t->versions);
    t->key_bytes = key.len;
    if (key.len > 0)
        memcpy(t->key, key.data, key.len);
    hash_table_add(&c->trails, t, hash);
    c->bytes += sizeof *t + key.len;
    return t;
}

static struct kept *
keep(struct collection *c, const struct trail *t, struct inspected_version v)
{
    struct kept *k = mem_alloc(sizeof *k + v.value.len);

    if (v.value.len > 0)
        memcpy(k->value, v.value.data, v.value.len);
    k->v = v;
    k->v.key = key_of(t);
    k->v.value.data = k->value;
    c->bytes += sizeof *k + v.value.len;
    return k;
}

static void
skip_oldest(struct collection *c, struct trail *t)
{
    struct kept *oldest = TAILQ_LAST(&t->versions, kept_list),
                *next = TAILQ_PREV(oldest, kept_list, link);

    next->v.skipped = oldest->v.skipped + 1;
    next->v.first_skipped =
        oldest->v.skipped > 0 ? oldest->v.first_skipped : oldest->v.revision;
    c->bytes -= sizeof *oldest + oldest->v.value.len;
    TAILQ_REMOVE(&t->versions, oldest, link);
    mem_free(oldest);
}

static bool
collect_base(void *collection, const struct inspected_version *v)
{
    struct collection *c = collection;
    struct trail *t = find_trail(c, v->key);

    t->base = keep(c, t, *v);
    return c->bytes <= HELD_BYTES;
}

static bool
collect_event(void *collection, const Mvccpb__Event *e)
{
    struct collection *c = collection;
    struct inspected_version v =
        version_of_kv(e->kv, e->type == MVCCPB__EVENT__EVENT_TYPE__DELETE);
    struct trail *t;
    struct kept *k;

    if (!selection_has(c->selection, v.key))
        return true;
    t = find_trail(c, v.key);
    if (t->n_versions == 0 && t->base == NULL && e->prev_kv != NULL)
        t->base = keep(c, t, version_of_kv(e->prev_kv, false));
    k = keep(c, t, v);
    TAILQ_INSERT_HEAD(&t->versions, k, link);
    if (++t->n_versions > c->most && c->most > 0)
        skip_oldest(c, t);
    return c->bytes <= HELD_BYTES;
}

static int
by_key(const void *a, const void *b)
{
    const struct trail *const *x = a, *const *y = b;

    return slice_compare(key_of(*x), key_of(*y));
}

/* Frees the trail.  Returns whether more are wanted. */
static bool
give_trail(struct trail *t, bool is_wanted, const struct version_scan *q)
{
    struct kept *k;

    if (t->base != NULL)
        TAILQ_INSERT_TAIL(&t->versions, t->base, link);
    for (k = TAILQ_FIRST(&t->versions); is_wanted && k != NULL; k = TAILQ_NEXT(k, link))
        is_wanted = q->give(q->arg, &k->v);
    if (is_wanted && q->end_key != NULL)
        is_wanted = q->end_key(q->arg);
    while ((k = TAILQ_FIRST(&t->versions)) != NULL) {
        TAILQ_REMOVE(&t->versions, k, link);
        mem_free(k);
    }
    mem_free(t);
    return is_wanted;
}

t4_status
remote_scan(struct remote *r, const struct version_scan *q, struct error *error)
{
    struct collection c = {.selection = r->selection, .most = q->most};
    struct reading w = {.to = q->to, .take = collect_event, .arg = &c};
    struct trail **all;
    t4_status status = T4_OK;
    bool is_wanted;
    size_t n = 0;

    if (slice_equal(q->hi, slice_of(zero, 1))) /* the API would take it for unbounded */
        return T4_OK;
    if (!q->only_changed && q->from > 0)
        status = remote_keys(r, q->lo, q->hi, q->from, collect_base, &c, error);
    if (status == T4_OK)
        status = read_events(r, q->lo, q->hi.data != NULL ? q->hi : slice_of("", 0),
                             q->from > 0 ? q->from : 0, &w, error);
    if (status == T4_OK && c.bytes > HELD_BYTES) {
        error_set(error, T4_E_NOSPACE, "the changes exceed %llu MiB",
                  (unsigned long long)(HELD_BYTES >> 20));
        status = error_hint(
            error, "narrow the request with --prefix, --from-rev, --to-rev or --limit");
    }
    all = mem_alloc((c.trails.n + 1) * sizeof(struct trail *));
    for (struct trail *t = NULL; (t = hash_table_after(&c.trails, t)) != NULL;)
        all[n++] = t;
    qsort(all, n, sizeof(struct trail *), by_key);
    is_wanted = status == T4_OK;
    for (size_t i = 0; i < n; i++)
        is_wanted = give_trail(all[i], is_wanted, q);
    mem_free(all);
    hash_table_free(&c.trails, NULL);
    return status;
}
