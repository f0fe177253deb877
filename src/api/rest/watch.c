/*
 * watch.c - sends changes of keys as server-sent events.
 *
 * The id "7.2" names the third change that this watch sees in revision 7.  The id "7"
 * means that the client has all of revision 7.
 *
 * Callbacks of the hub and of the connection only raise signals.  The watch thread does the
 * work.  It converts a few events at a time, so a slow client's backlog stays in the hub,
 * which shares and limits it.  For the same reason, the server decodes only one event at a
 * time for all streams, and no account pays for that memory.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "api/rest/keys_int.h"
#include "api/rest/rest_int.h"
#include "base/env/thread.h"
#include "base/json_writer.h"
#include "base/memory.h"
#include "format/wire/decode.h"
#include "format/wire/fields.h"

#define FIELDS_PER_TURN 256u          /* then other streams get the thread */
#define DECODED_PER_TURN (256u << 10) /* bytes */
#define TEXT_PER_TURN (64u << 10)     /* bytes */
#define SKIPPED_PER_PROGRESS 100u     /* events outside the selection */

enum signal {
    HAS_MESSAGE = 1,
    WRITABLE = 2,
    CLIENT_GONE = 4,
    HUB_ENDED = 8,
    HUB_CLOSED = 16,
    CONTINUES = 32
};

struct position {
    int64_t revision, index;
};

/* The hub fills the chain before it raises HAS_MESSAGE. */
struct message {
    struct chain chain;
    uint32_t link, offset; /* of the next unread byte */
    uint32_t fields;       /* a bit for each field number that was read */
    int64_t revision;
};

struct event_stream {
    struct http_request *http;
    struct workers *thread;
    struct job job;
    struct service_watch watch;
    struct watch_stream *hub;
    enum etcd_error hub_error; /* set before HUB_ENDED */

    struct mutex lock;
    unsigned signals; /* [lock] the job is queued if there are any */

    /* [the watch thread] */
    struct message message;
    bool has_message, is_blocked, is_closing;
    struct position first, last; /* the first event to send, and the last one seen */
    struct rest_view view;
    struct selection *selection; /* may be NULL */
    struct buffer text;          /* the events of this turn */
    uint32_t skipped;            /* events since the last id was sent */
};

static const struct rest_field event_fields[] = {
    INCLUDE(rest_kv_fields),
    OPTIONAL("previous", OBJECT, "With `prev_kv`: the key before the change.", REST_KV),
    INCLUDE(rest_diff_fields),
    OPTIONAL("manager", TEXT,
             "With `decode`: the program that wrote, if a format can tell."),
    OPTIONAL("routine", BOOL,
             "With `decode`: a format calls the write routine, such as a heartbeat."),
    OPTIONAL("revision", INT64, "In `progress`: you have all changes up to this one."),
    {0},
};

/* --- callbacks ---------------------------------------------------------------------- */

static void
raise_signal(struct event_stream *s, enum signal signal)
{
    mutex_lock(&s->lock);
    if (s->signals == 0)
        workers_submit(s->thread, &s->job);
    s->signals |= signal;
    mutex_unlock(&s->lock);
}

static void
on_message(void *arg, struct chain *message, bool more)
{
    struct event_stream *s = arg;

    (void)more;
    chain_splice(&s->message.chain, message);
    raise_signal(s, HAS_MESSAGE);
}

static void
on_hub_ended(void *arg, int error)
{
    struct event_stream *s = arg;

    s->hub_error = service_error_for_client(s->watch.service, (enum etcd_error)error);
    raise_signal(s, HUB_ENDED);
}

static void
on_hub_closed(void *arg)
{
    raise_signal(arg, HUB_CLOSED);
}

static void
on_client_gone(struct http_request *r)
{
    raise_signal(r->state, CLIENT_GONE);
}

static void
on_writable(struct http_request *r)
{
    raise_signal(r->state, WRITABLE);
}

static void
release(struct http_request *r)
{
    struct event_stream *s = r->state;

    chain_free(&s->message.chain);
    selection_free(s->selection);
    mutex_destroy(&s->lock);
    mem_free(s);
}

/* --- events ------------------------------------------------------------------------- */

/* Its data comes next.  `id` may be NULL, and a negative index is left out. */
static void
begin_event(struct event_stream *s, const char *type, const struct position *id)
{
    if (id != NULL) {
        buffer_append_text(&s->text, "id: ");
        jw_number(&s->text, nullptr, id->revision);
        if (id->index >= 0) { /* the writer takes the index for a next element */
            size_t comma = s->text.len;

            jw_number(&s->text, nullptr, id->index);
            s->text.data[comma] = '.';
        }
        buffer_append_u8(&s->text, '\n');
    }
    buffer_append_text(&s->text, "event: ");
    buffer_append_text(&s->text, type);
    buffer_append_text(&s->text, "\ndata: ");
    s->skipped = 0;
}

static void
end_event(struct event_stream *s)
{
    buffer_append_text(&s->text, "\n\n");
}

static void
send_progress(struct event_stream *s, int64_t revision, struct position id)
{
    begin_event(s, "progress", &id);
    jw_object(&s->text, nullptr);
    jw_i64(&s->text, "revision", revision);
    jw_object_end(&s->text);
    end_event(s);
}

static void
send_change(struct event_stream *s, struct t4_slice event)
{
    struct byte_reader in = reader_of(event);
    t4_kv kv = {0}, previous = {0};
    struct rest_item item;
    struct wire_field f;

    while (wire_next_field(&in, &f)) {
        if (f.number == PB_EVENT_KV)
            kv = key_decode(f.bytes);
        else if (f.number == PB_EVENT_PREV_KV)
            previous = key_decode(f.bytes);
    }
    s->last.index = kv.mod_revision == s->last.revision ? s->last.index + 1 : 0;
    s->last.revision = kv.mod_revision;
    if (s->last.revision == s->first.revision && s->last.index < s->first.index)
        return;
    if (!selection_has(s->selection, kv.key)) {
        s->skipped++;
        return;
    }
    begin_event(s, kv.version > 0 ? "put" : "delete", &s->last);
    item = rest_item_begin(&s->view, &s->text, nullptr);
    rest_write_kv_members(&item, &kv);
    if (previous.version > 0)
        rest_write_kv(&s->view, &s->text, "previous", &previous);
    if (previous.version > 0 && kv.version > 0)
        rest_write_fields(&item, "fields", &previous, &kv);
    rest_examine(&item, T4_WRITE_ROUTINE | T4_WRITE_TOOL, &previous, &kv);
    rest_item_end(&item);
    end_event(s);
}

static void
close_stream(struct event_stream *s, enum etcd_error error)
{
    if (s->is_closing)
        return;
    if (error != ETCD_OK) {
        struct rest_call failed = {.out = json_object()};
        struct buffer json;

        rest_fail_service(&failed, error, NULL);
        if (error == ETCD_OVER_LIMIT && s->watch.limit != NULL)
            rest_name_limit(&failed, s->watch.limit);
        json = rest_render(rest_problem_fields, failed.out, nullptr);
        begin_event(s, "error", nullptr);
        buffer_append_slice(&s->text, buffer_slice(&json));
        end_event(s);
        buffer_free(&json);
        json_decref(failed.out);
    }
    s->is_closing = true;
    watch_stream_close(s->hub);
}

/* --- the hub's messages ------------------------------------------------------------- */

/* Returns up to n bytes, which are all in one block. */
static struct t4_slice
read_part(struct message *m, size_t n)
{
    const struct link *l = &m->chain.links[m->link];
    struct t4_slice part =
        slice_of(l->block->data + l->start + m->offset, l->length - m->offset);

    if (part.len > n)
        part.len = n;
    m->offset += (uint32_t)part.len;
    while (m->link < m->chain.n_links && m->offset == m->chain.links[m->link].length) {
        m->link++;
        m->offset = 0;
    }
    return part;
}

/* Makes a copy only if the bytes span blocks. */
static struct t4_slice
read_bytes(struct message *m, size_t n, struct buffer *copy)
{
    while (copy->len < n) {
        struct t4_slice part = read_part(m, n - copy->len);

        if (part.len == n)
            return part;
        buffer_append_slice(copy, part);
    }
    return buffer_slice(copy);
}

static uint64_t
read_varint(struct message *m)
{
    uint64_t value = 0;
    uint8_t byte = 0x80;

    for (int shift = 0; byte & 0x80; shift += 7) {
        byte = *read_part(m, 1).data;
        value |= (uint64_t)(byte & 0x7f) << shift;
    }
    return value;
}

static void
convert_field(struct event_stream *s)
{
    struct message *m = &s->message;
    struct response_header header;
    struct buffer copy = {};
    uint64_t tag = read_varint(m), number = tag >> 3, length = read_varint(m);
    /* In a field of type 0, the second varint was the value. */
    struct t4_slice bytes = read_bytes(m, (tag & 7) != 0 ? length : 0, &copy);

    m->fields |= 1u << number;
    if (number == PB_HEADER && wire_read_header(bytes, &header))
        m->revision = header.revision;
    else if (number == PB_WATCH_RESPONSE_EVENTS)
        send_change(s, bytes);
    buffer_free(&copy);
}

static void
finish_message(struct event_stream *s)
{
    struct message *m = &s->message;
    int64_t before = s->first.revision - 1;

    if (m->fields & 1u << PB_WATCH_RESPONSE_COMPACT_REVISION)
        close_stream(s, ETCD_COMPACTED);
    else if (m->fields & 1u << PB_WATCH_RESPONSE_CANCELED)
        close_stream(s, s->watch.refusal != ETCD_OK ? s->watch.refusal : ETCD_STOPPED);
    else if (m->fields & 1u << PB_WATCH_RESPONSE_CREATED)
        /* An id at once, so that any reconnect is exact. */
        send_progress(
            s, before,
            (struct position){before + (s->first.index > 0), s->first.index - 1});
    else if (!(m->fields & 1u << PB_WATCH_RESPONSE_EVENTS) && m->revision > before)
        send_progress(s, m->revision, (struct position){m->revision, -1});
    else if (s->skipped >= SKIPPED_PER_PROGRESS) /* the hub does not see us as idle */
        send_progress(s, s->last.revision, (struct position){s->last.revision, -1});
    chain_free(&m->chain);
    m->link = m->offset = m->fields = 0;
    s->has_message = false;
    if (!s->is_closing)
        watch_stream_sent(s->hub);
}

static void
take_turn(struct job *job)
{
    struct event_stream *s = container_of(job, struct event_stream, job);
    unsigned signals;

    mutex_lock(&s->lock);
    signals = s->signals;
    s->signals &= HUB_CLOSED; /* it stays raised, so nothing queues the job again */
    mutex_unlock(&s->lock);
    if (signals & HUB_CLOSED) {
        http_stream_end(s->http);
        return;
    }
    if (signals & (HUB_ENDED | CLIENT_GONE))
        close_stream(s, (signals & HUB_ENDED) ? s->hub_error : ETCD_OK);
    if (signals & HAS_MESSAGE)
        s->has_message = true;
    if (signals & WRITABLE)
        s->is_blocked = false;
    s->view.work = 0;
    if (s->has_message && s->message.chain.length > TEXT_PER_TURN / 2)
        buffer_reserve(&s->text, TEXT_PER_TURN + TEXT_PER_TURN / 4);
    for (unsigned n = 0; s->has_message && !s->is_blocked && !s->is_closing; n++) {
        if (n == FIELDS_PER_TURN || s->view.work >= DECODED_PER_TURN ||
            s->text.len >= TEXT_PER_TURN) {
            raise_signal(s, CONTINUES);
            break;
        }
        if (s->message.link < s->message.chain.n_links)
            convert_field(s);
        else
            finish_message(s);
    }
    if (s->text.len > 0)
        s->is_blocked = !http_stream_write(s->http, buffer_slice(&s->text));
    buffer_free(&s->text);
}

/* --- the route ---------------------------------------------------------------------- */

static bool
parse_event_id(const char *id, struct position *next)
{
    char revision[19], index[19] = "";
    int end = 0;

    if (sscanf(id, "%18[0-9]%n.%18[0-9]%n", revision, &end, index, &end) < 1 ||
        id[end] != '\0')
        return false;
    next->revision = strtoll(revision, NULL, 10) + (index[0] == '\0');
    next->index = index[0] == '\0' ? 0 : strtoll(index, NULL, 10) + 1;
    return next->revision > 0;
}

/* Reads the range first, so that most failures get an HTTP status instead of an event. */
static bool
find_start(struct rest_call *c, struct rest_range range, struct position *first)
{
    const char *id = rest_text(c->in, "Last-Event-ID");
    struct key_scan scan = {c, .keys_only = true};
    struct node_status status;

    *first = (struct position){rest_int(c->in, "from_rev"), 0};
    if (id[0] != '\0' && !parse_event_id(id, first))
        return rest_fail(c, PROBLEM_INVALID,
                         "Last-Event-ID must be the id of an event, such as 42.0");
    owned_free(key_scan_read(&scan, range, 1));
    if (c->problem != PROBLEM_NONE)
        return false;
    if (first->revision == 0)
        first->revision = scan.at.revision + 1;
    if (first->revision > scan.at.revision + 1)
        return rest_fail_service(c, ETCD_FUTURE_REVISION, NULL);
    node_status(service_node(c->service), &status);
    return first->revision >= status.compacted_revision ||
           rest_fail(c, PROBLEM_COMPACTED,
                     "changes before revision %" PRId64
                     " are compacted; list the keys, and watch from the revision after "
                     "the list's",
                     status.compacted_revision);
}

static void
watch_keys(struct rest_call *c)
{
    static const struct watch_transport transport = {on_message, on_hub_ended,
                                                     on_hub_closed};
    static const struct http_events events = {on_client_gone, on_writable};
    struct event_stream *s;
    struct rest_range range;
    struct selection *selection = NULL;
    struct position first;

    if (!rest_read_view(c) || !rest_range(c, c->in, &range) ||
        !rest_select(c, &range, &selection) || !find_start(c, range, &first)) {
        selection_free(selection);
        return;
    }
    s = mem_alloc(sizeof *s);
    *s = (struct event_stream){.http = c->http,
                               .thread = c->rest->watch_thread,
                               .job.run = take_turn,
                               .watch.caller = &c->http->caller,
                               .watch.is_counted = true,
                               .signals = CONTINUES, /* we queue the job below */
                               .first = first,
                               .view = c->view,
                               .selection = selection};
    s->view.call = NULL; /* the stream outlives it */
    mutex_init(&s->lock);
    chain_init(&s->message.chain);
    c->http->state = s;
    c->http->release = release;
    if (!http_subscribe(c->http, &events)) {
        rest_fail(c, PROBLEM_BUSY, "too many streams are open; try again later");
        return;
    }
    http_stream_begin(c->http, 200, MEDIA_EVENTS, ": ping\n\n");
    s->hub = service_watch_open(c->service, &s->watch, &transport, s);
    watch_stream_create(
        s->hub, &(struct watch_create){
                    range.key, range.end, .start_revision = first.revision,
                    .progress_notify = true, .prev_kv = rest_bool(c->in, "prev_kv"),
                    .no_put = strcmp(rest_text(c->in, "only"), "delete") == 0,
                    .no_delete = strcmp(rest_text(c->in, "only"), "put") == 0});
    c->is_answered = true;
    mutex_lock(&s->lock); /* the stream must not end before the submit returns */
    workers_submit(s->thread, &s->job);
    mutex_unlock(&s->lock);
}

/* clang-format off */
const struct rest_route rest_watch_routes[] = {
    ROUTE(GET, "/watch", watch_keys, "Stream changes as server-sent events",
          .doc = "The events are `put`, `delete`, `progress` and `error`. The first is "
                 "`progress`. An `error` carries a problem, and ends the stream.",
          .access = REST_RIGHTS,
          .params = FIELDS(
              INCLUDE(rest_range_fields),
              INCLUDE(rest_selection_fields),
              OPTIONAL("from_rev", INT64, "Start at this revision instead of the next one.",
                       .min = 1),
              OPTIONAL("only", TEXT, "Send only this kind of change.",
                       .choices = "put|delete"),
              OPTIONAL("prev_kv", BOOL, "Add each key's previous state. `fields` needs it."),
              INCLUDE(rest_preview_fields),
              INCLUDE(rest_decode_fields)),
          .headers = FIELDS(
              OPTIONAL("Last-Event-ID", TEXT, "Resume after this event. Keep the same "
                       "range and `only`. Overrides `from_rev`.")),
          .response = event_fields, .media = MEDIA_EVENTS),
    {0},
};
/* clang-format on */
