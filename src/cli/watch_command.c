/*
 * watch_command.c - t4 watch: events as they happen, until Ctrl-C.
 *
 * After a lost connection or an expired token, the watch resumes after the last revision
 * it saw, so no event is missed or repeated.  Any other cancellation ends the command.
 *
 * Runs on: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/json_writer.h"
#include "base/memory.h"
#include "cli/client_command.h"
#include "cli/commands.h"
#include "cli/inspect_remote.h"
#include "cli/inspect_rows.h"
#include "cli/kv_words.h"
#include "format/wire/failure.h"
#include "server/run.h"

struct watch_flags {
    bool prefix, prev_kv, progress;
    int64_t revision;
    struct decode_flags decode;
};

struct watching {
    struct client_session *s;
    Etcdserverpb__WatchCreateRequest create;
    bool created;
    unsigned token_retries;
    struct decoding decoding;
    struct rows rows; /* with --decode */
};

/* The server sends only a revision; etcd's clients supply this text. */
#define COMPACTED_TEXT "etcdserver: mvcc: required revision has been compacted"

#define MANAGER_WIDTH 25

enum outcome { GO_ON, NEW_TOKEN, LOST, ENDED };

/* Moves the resume point past this response. */
static void
note_revision(struct watching *w, const Etcdserverpb__WatchResponse *r)
{
    int64_t revision = r->header == NULL ? 0 : r->header->revision;

    if (r->created && w->create.start_revision > 0)
        return; /* its history is still to come */
    for (size_t i = 0; i < r->n_events; i++)
        if (r->events[i]->kv != NULL && i + 1 == r->n_events)
            revision = r->events[i]->kv->mod_revision;
    if (revision >= w->create.start_revision)
        w->create.start_revision = revision + 1;
}

static void
begin_decoded(struct watching *w)
{
    static const char *const heading[] = {"REVISION", "OP", "MANAGER", "OBJECT", NULL};

    rows_begin(&w->rows, w->s->style.form == ANSWER_JSON, heading);
    w->rows.decoder = w->decoding.decoder;
    /* Rows are printed one by one, so their columns cannot adapt. */
    w->rows.width[1] = strlen("delete");
    w->rows.width[2] = MANAGER_WIDTH;
    w->create.prev_kv = 1;
}

static void
print_decoded(struct rows *rows, const Mvccpb__Event *e)
{
    const struct inspected_version v = version_of_kv(
                                       e->kv,
                                       e->type == MVCCPB__EVENT__EVENT_TYPE__DELETE),
                                   previous = version_of_kv(
                                       e->prev_kv != NULL ? e->prev_kv : e->kv,
                                       e->prev_kv == NULL);
    struct t4_row old, new;
    const struct t4_row *before = row_of_version(&previous, &old),
                        *after = row_of_version(&v, &new);
    struct t4_write write;
    char revision[24];

    if (rows->json) {
        rows_history(rows, &v, &previous);
        return;
    }
    write = manager_of(rows->decoder, before, after);
    snprintf(revision, sizeof revision, "%" PRId64, v.revision);
    rows_cell_text(rows, 0, revision);
    rows_cell_text(rows, 1, v.deleted ? "delete" : "put");
    rows_cell_optional(rows, 2, slice_str(write.tool));
    rows_cell_object(rows, 3, rows->decoder, v.key, v.deleted ? previous.value : v.value);
    if (!v.deleted)
        append_version(&rows->below, rows->decoder, before, after);
    rows_next(rows);
    rows_end(rows);
}

static void
print_progress(const struct watching *w, const Etcdserverpb__WatchResponse *r)
{
    int64_t revision = r->header == NULL ? 0 : r->header->revision;
    struct buffer json = {0};

    if (!w->rows.json) {
        if (!w->s->v->client.json) /* etcdctl prints this with any --write-out */
            printf("progress notify: %" PRId64 "\n", revision);
        if (w->decoding.decoder == NULL)
            print_watch(&w->s->style, r);
        return;
    }
    jw_object(&json, NULL);
    jw_number(&json, "revision", revision);
    jw_text(&json, "op", "progress");
    jw_object_end(&json);
    print_json(&json);
}

static void
print_events(struct watching *w, const Etcdserverpb__WatchResponse *r)
{
    Etcdserverpb__WatchResponse selected = *r;

    selected.events = mem_alloc(r->n_events * sizeof(void *));
    selected.n_events = 0;
    for (size_t i = 0; i < r->n_events; i++) {
        const Mvccpb__KeyValue *kv = r->events[i]->kv;

        if (kv == NULL || !selection_has(w->decoding.selection, slice_of_data(&kv->key)))
            continue;
        decoding_notice(&w->decoding, slice_of_data(&kv->key), slice_of_data(&kv->value));
        if (w->decoding.decoder != NULL)
            print_decoded(&w->rows, r->events[i]);
        else
            selected.events[selected.n_events++] = r->events[i];
    }
    if (selected.n_events > 0)
        print_watch(&w->s->style, &selected);
    mem_free(selected.events);
}

static enum outcome
take(struct watching *w, const Etcdserverpb__WatchResponse *r)
{
    if (r->canceled &&
        client_renew_token(w->s->client, r->cancel_reason, &w->token_retries))
        return NEW_TOKEN;
    if (r->canceled) {
        struct error why;

        failure_split(slice_str(r->cancel_reason), T4_E_CANCELLED, &why);
        fprintf(stderr, "watch was canceled (%s)\n",
                r->compact_revision > 0 ? COMPACTED_TEXT : why.message);
        print_hint(&why);
        if (w->s->style.form != ANSWER_SIMPLE && w->decoding.decoder == NULL)
            print_watch(&w->s->style, r);
        if (r->compact_revision > 0)
            fprintf(stderr, "  the oldest revision to watch from is %" PRId64 "\n",
                    r->compact_revision);
        return ENDED;
    }
    w->token_retries = 0;
    note_revision(w, r);
    if (r->created) {
        w->created = true;
        return GO_ON;
    }
    if (r->n_events == 0)
        print_progress(w, r);
    else
        print_events(w, r);
    fflush(stdout);
    return ferror(stdout) ? ENDED : GO_ON;
}

static enum outcome
follow(struct watching *w, struct client_stream *stream, struct error *error)
{
    while (!client_interrupted()) {
        Etcdserverpb__WatchResponse *r;
        enum outcome outcome;
        int code = client_stream_receive(
            stream, &etcdserverpb__watch_response__descriptor, CLIENT_LOOK_NS, &r, error);

        if (code == CLIENT_TIMEOUT && !client_stream_ended(stream))
            continue;
        if (code == 0 && r == NULL)
            error_set(error, T4_E_UNAVAILABLE, "the server ended the stream");
        if (r == NULL)
            return LOST;
        outcome = take(w, r);
        client_free_answer(r);
        if (outcome != GO_ON)
            return outcome;
    }
    return GO_ON;
}

static enum outcome
watch_once(struct watching *w, struct error *error)
{
    Etcdserverpb__WatchRequest request = ETCDSERVERPB__WATCH_REQUEST__INIT;
    struct client_stream *stream;
    enum outcome outcome = LOST;

    request.request_union_case =
        ETCDSERVERPB__WATCH_REQUEST__REQUEST_UNION_CREATE_REQUEST;
    request.create_request = &w->create;
    if (client_stream_open(w->s->client, "/etcdserverpb.Watch/Watch", CLIENT_FOREVER,
                           &stream, error) != 0)
        return LOST;
    if (client_stream_send(stream, &request, error) == 0)
        outcome = follow(w, stream, error);
    client_stream_close(stream);
    return outcome;
}

static int
watch_until_interrupted(struct watching *w)
{
    struct error error = {0};

    client_catch_signals();
    while (!client_interrupted()) {
        enum outcome outcome = watch_once(w, &error);

        if (outcome == ENDED)
            return EXIT_FAILED;
        if (outcome == GO_ON)
            break;
        if (outcome == NEW_TOKEN ||
            client_renew_token(w->s->client, error.message, &w->token_retries))
            continue;
        /* Only a watch that was running waits for the server. */
        if (!w->created || error.status != T4_E_UNAVAILABLE)
            return complain(w->s->v, &error, EXIT_FAILED);
        fprintf(stderr,
                "t4 watch: the connection was lost (%s); resuming at revision %" PRId64
                " when the server is back\n",
                error.message, w->create.start_revision);
        if (!client_session_reconnect(w->s, CLIENT_FOREVER))
            return w->s->status;
    }
    return EXIT_OK;
}

static int
make_range(struct watching *w, const struct invocation *v)
{
    const struct watch_flags *f = v->flags;

    if (v->n == 2 && f->prefix)
        return misused(v, "remove one of them",
                       "--prefix and the end of a range are mutually exclusive");
    if (v->n == 0)
        return EXIT_OK;
    w->create.key = data_of_text(v->word[0]);
    if (v->n == 2)
        w->create.range_end = data_of_text(v->word[1]);
    if (f->prefix)
        range_of_prefix(v->pool, &w->create.key, &w->create.range_end);
    else if (w->create.key.len == 0) /* as clientv3 does */
        range_from_key(&w->create.key, &(ProtobufCBinaryData){0});
    return EXIT_OK;
}

static int
select_objects(struct watching *w)
{
    struct t4_slice key = slice_of_data(&w->create.key),
                    end = slice_of_data(&w->create.range_end);
    int status = decoding_select(&w->decoding, &key, &end);

    w->create.key = data_of(key);
    w->create.range_end = data_of(end);
    return status;
}

static int
watch(struct client_session *s)
{
    const struct watch_flags *f = s->v->flags;
    struct watching w = {.s = s, .create = ETCDSERVERPB__WATCH_CREATE_REQUEST__INIT};
    int status;

    w.create.start_revision = f->revision;
    w.create.prev_kv = f->prev_kv;
    w.create.progress_notify = f->progress;
    status = make_range(&w, s->v);
    if (status == EXIT_OK)
        status = decoding_begin(&w.decoding, s->v, &f->decode);
    if (status == EXIT_OK)
        status = decoding_check_form(&w.decoding);
    if (status == EXIT_OK)
        status = decoding_ask_prefix(&w.decoding, s);
    if (status == EXIT_OK)
        status = select_objects(&w);
    if (w.decoding.decoder != NULL)
        begin_decoded(&w);
    if (status == EXIT_OK)
        status = client_session_connect(s) ? watch_until_interrupted(&w) : s->status;
    decoding_end(&w.decoding);
    return status;
}

static const struct flag watch_flags[] = {
    SWITCH(watch_flags, prefix, "prefix", "all keys that begin with KEY"),
    FLAG(watch_flags, revision, "rev", NUMBER, "REVISION",
         "start at this revision instead of now"),
    SWITCH(watch_flags, prev_kv, "prev-kv", "also print the previous key and value",
           .not_with = "decode"),
    SWITCH(watch_flags, progress, "progress-notify",
           "print the current revision while the watch is idle"),
    SELECT_FLAGS(watch_flags, decode),
    DECODE_FLAGS(watch_flags, decode, "name the objects, and show changes by field"),
    FORMAT_FLAGS(watch_flags, decode),
    FLAGS_END,
};

const struct command watch_command = {
    .name = "watch",
    .what = "show changes to keys as they happen",
    .usage = "[--FLAG=VALUE]... KEY [END]\n"
             "[--object=KIND[/NAME]] [-n NAMESPACE] [--FLAG=VALUE]...",
    .text = "Press Ctrl-C to stop.\n",
    .flags = watch_flags,
    .flags_bytes = sizeof(struct watch_flags),
    .takes = TAKES_CLIENT_FLAGS | PRINTS_KEYS | LIKE_ETCDCTL,
    .unused = "debug",
    .least = 1,
    .most = 2,
    .ask = watch,
};
