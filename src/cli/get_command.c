/*
 * get_command.c - t4 get: one request, a stream, a past moment, or a selection of objects.
 *
 * Runs on: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdlib.h>

#include "base/env/when.h"
#include "base/memory.h"
#include "cli/commands.h"
#include "cli/inspect_remote.h"
#include "cli/kv_words.h"
#include "cli/travel_ask.h"
#include "cli/words.h"
#include "server/run.h"

struct reading {
    struct client_session *s;
    const struct get_flags *f;
    struct travel_link link; /* also holds the value formats */
    struct documents documents;
    t4_moment asked;
    /* A response that we put together from pages. */
    Etcdserverpb__ResponseHeader header;
    Etcdserverpb__RangeResponse response;
    struct owned *memory;
};

/* --- output ------------------------------------------------------------------------- */

/* These forms can be printed piece by piece. */
static bool
prints_pieces(const struct reading *g)
{
    return g->documents.decoder != NULL || g->s->style.form == ANSWER_SIMPLE;
}

static void
print_keys(struct reading *g, const Etcdserverpb__RangeResponse *r)
{
    for (size_t i = 0; i < r->n_kvs; i++) {
        const Mvccpb__KeyValue *kv = r->kvs[i];
        const struct t4_row row = {slice_of_data(&kv->key),
                                   slice_of_data(&kv->value),
                                   kv->create_revision,
                                   kv->mod_revision,
                                   kv->version,
                                   kv->lease};

        if (g->documents.decoder != NULL)
            documents_print(&g->documents, &row);
        else
            decoding_notice(&g->link.decoding, row.key, row.value);
    }
    if (g->documents.decoder == NULL)
        print_range(&g->s->style, r);
}

static int
print_response(struct reading *g, const Etcdserverpb__RangeResponse *r)
{
    struct error error = {0};

    if (g->f->count_only && g->s->style.form == ANSWER_SIMPLE)
        printf("%" PRId64 "\n", r->count);
    else
        print_keys(g, r);
    /* A mistyped kind may be a custom resource, so it is not an error. */
    if (r->count == 0 && !g->f->count_only && selects_objects(&g->f->decode))
        fputs("t4 get: no object matches the selection\n", stderr);
    return documents_end(&g->documents, g->s->v, &error) == T4_OK
               ? EXIT_OK
               : complain(g->s->v, &error, EXIT_FAILED);
}

static ProtobufCBinaryData
keep(struct reading *g, struct t4_slice bytes)
{
    return data_of(owned_copy(g->memory, bytes));
}

/* Prints the key at once or, if the form or the order needs all of them, keeps it. */
static void
add_key(struct reading *g, const t4_kv *from)
{
    Etcdserverpb__RangeResponse *r = &g->response,
                                piece = ETCDSERVERPB__RANGE_RESPONSE__INIT;
    Mvccpb__KeyValue one = MVCCPB__KEY_VALUE__INIT, *kv = &one;

    one.key = data_of(from->key);
    one.value = data_of(from->value);
    one.create_revision = from->create_revision;
    one.mod_revision = from->mod_revision;
    one.version = from->version;
    one.lease = from->lease;
    if (prints_pieces(g) && g->f->sort_by == 0 && g->f->order == 0) {
        piece.n_kvs = 1;
        piece.kvs = &kv;
        print_keys(g, &piece);
        return;
    }
    one.key = keep(g, from->key);
    one.value = keep(g, from->value);
    if (r->n_kvs % 1024 == 0)
        r->kvs = mem_realloc(r->kvs, (r->n_kvs + 1024) * sizeof(void *));
    r->kvs[r->n_kvs++] = memcpy(owned_add(g->memory, sizeof one), &one, sizeof one);
}

/* --- one request -------------------------------------------------------------------- */

/*
 * Reads the stream to its end.  What can be printed as it arrives is printed.  The rest
 * is appended to *rest: concatenated protobuf messages decode as their merge.
 */
static int
receive_pieces(struct reading *g, struct client_stream *stream, struct buffer *rest,
               struct error *error)
{
    for (;;) {
        Etcdserverpb__RangeStreamResponse *piece;
        int code = client_stream_receive(
            stream, &etcdserverpb__range_stream_response__descriptor,
            (uint64_t)g->s->v->client.command_timeout_ns, &piece, error);

        if (piece == NULL)
            return code;
        if (piece->range_response != NULL) {
            Etcdserverpb__RangeResponse part = *piece->range_response;
            uint8_t *to;

            if (prints_pieces(g)) {
                print_keys(g, &part);
                part.n_kvs = 0;
            }
            to = buffer_reserve(rest, protobuf_c_message_get_packed_size(&part.base) + 1);
            rest->len += protobuf_c_message_pack(&part.base, to);
        }
        client_free_answer(piece);
    }
}

/* Like client_session_ask() for a range, by RangeStream.  Returns what is left to print. */
static void *
stream_range(struct reading *g, const Etcdserverpb__RangeRequest *request)
{
    struct client_session *s = g->s;
    struct client_stream *stream;
    struct buffer rest = {0};
    struct error error = {0};
    void *answer = NULL;

    if (!client_session_connect(s))
        return NULL;
    if (client_stream_open(s->client, "/etcdserverpb.KV/RangeStream", CLIENT_FOREVER,
                           &stream, &error) == 0) {
        if (client_stream_send(stream, request, &error) == 0 &&
            client_stream_send_end(stream, &error) == 0 &&
            receive_pieces(g, stream, &rest, &error) == 0 &&
            (answer = protobuf_c_message_unpack(&etcdserverpb__range_response__descriptor,
                                                NULL, rest.len, rest.data)) == NULL)
            error_set(&error, T4_E_NOMEM, "the response does not fit in memory");
        client_stream_close(stream);
    }
    buffer_free(&rest);
    if (answer == NULL)
        s->status = complain(s->v, &error, EXIT_FAILED);
    return answer;
}

static int
get_range(struct reading *g, const Etcdserverpb__RangeRequest *request)
{
    Etcdserverpb__RangeResponse *answer =
        g->f->stream ? stream_range(g, request)
                     : client_session_ask(g->s, "/etcdserverpb.KV/Range", request,
                                          &etcdserverpb__range_response__descriptor);
    int status = answer != NULL ? print_response(g, answer) : g->s->status;

    client_free_answer(answer);
    return status;
}

/* --- a past moment ------------------------------------------------------------------ */

static bool
take_page(void *arg, const t4_report *page)
{
    struct reading *g = arg;
    char time[WHEN_BYTES];

    if (g->header.revision == 0 && g->asked.time_ms > 0)
        fprintf(stderr, "t4 get: at %s, revision %" PRId64 "\n",
                when_format((uint64_t)g->asked.time_ms, time), page->at.revision);
    g->header.revision = page->at.revision;
    g->response.more = page->more != 0;
    g->response.count += page->count;
    for (size_t i = 0; i < page->n_kvs; i++)
        add_key(g, page->kvs[i]);
    return !ferror(stdout);
}

static int
get_at(struct reading *g, struct travel_request q)
{
    static const char *const excluded[] = {
        "rev",         "sort-by",        "order",         "min-mod-rev",
        "max-mod-rev", "min-create-rev", "max-create-rev"};
    struct invocation *v = g->s->v;
    struct error error = {0};

    for (size_t i = 0; i < sizeof excluded / sizeof excluded[0]; i++)
        if (flag_given(v, excluded[i]))
            return misused(v, "remove one of them", "--at does not work with --%s",
                           excluded[i]);
    if (travel_parse_moment(g->f->at, &q.at, &q.at_mark, &error) != T4_OK)
        return complain(v, &error, EXIT_USAGE);
    if (!client_session_connect(g->s))
        return g->s->status;
    g->link.client = g->s->client;
    g->asked = q.at;
    /* One key needs no selection, so the server need not know its prefix. */
    if (g->link.decoding.selection != NULL && q.range_end.len == 0 &&
        selection_has(g->link.decoding.selection, q.key))
        q.object = q.name_space = slice_of(NULL, 0);
    q.limit = g->f->limit;
    q.keys_only = g->f->keys_only;
    q.count_only = g->f->count_only;
    return travel_send_pages(&g->link, q, take_page, g, &error) == T4_OK
               ? print_response(g, &g->response)
               : travel_complain(v, &error);
}

/* --- a selection, which etcd's API lacks -------------------------------------------- */

static bool
is_between(int64_t value, int64_t least, int64_t most)
{
    return value >= least && (most <= 0 || value <= most);
}

static bool
take_selected(void *arg, const struct inspected_version *v)
{
    struct reading *g = arg;
    const struct get_flags *f = g->f;

    if (!is_between(v->revision, f->min_mod, f->max_mod) ||
        !is_between(v->create_revision, f->min_create, f->max_create))
        return true;
    if (!f->count_only && f->limit > 0 && g->response.count == f->limit &&
        f->sort_by == 0 && f->order == 0) {
        g->response.more = true;
        return false;
    }
    g->response.count++;
    if (!f->count_only)
        add_key(g, &(t4_kv){v->key, v->value, v->create_revision, v->revision, v->version,
                            v->lease});
    return !ferror(stdout);
}

static int
compare_numbers(int64_t a, int64_t b)
{
    return (a > b) - (a < b);
}

static int
in_order(const void *x, const void *y, void *arg)
{
    const Mvccpb__KeyValue *a = *(void *const *)x, *b = *(void *const *)y;
    const struct get_flags *f = arg;
    const int by_key = slice_compare(slice_of_data(&a->key), slice_of_data(&b->key));
    /* In the order of --sort-by's choices. */
    const int by[] = {by_key, compare_numbers(a->version, b->version),
                      compare_numbers(a->create_revision, b->create_revision),
                      compare_numbers(a->mod_revision, b->mod_revision),
                      slice_compare(slice_of_data(&a->value), slice_of_data(&b->value))};
    int order = by[f->sort_by];

    return order == 0 ? by_key : (order > 0) == (f->order == 0) ? 1 : -1;
}

static void
sort_and_cut(struct reading *g)
{
    Etcdserverpb__RangeResponse *r = &g->response;
    struct get_flags f = *g->f;

    if (r->n_kvs > 1)
        qsort_r(r->kvs, r->n_kvs, sizeof(void *), in_order, &f);
    if (f.limit > 0 && r->n_kvs > (uint64_t)f.limit) {
        r->n_kvs = (size_t)(r->count = f.limit);
        r->more = true;
    }
    for (size_t i = 0; f.keys_only && i < r->n_kvs; i++)
        r->kvs[i]->value.len = 0;
}

static int
get_selected(struct reading *g, struct t4_slice key, struct t4_slice range_end,
             const Etcdserverpb__RangeRequest *request)
{
    struct decoding *d = &g->link.decoding;
    struct remote remote = {
        .session = g->s,
        .serializable = request->serializable,
        .keys_only =
            request->count_only ||
            (request->keys_only &&
             request->sort_target != ETCDSERVERPB__RANGE_REQUEST__SORT_TARGET__VALUE)};
    struct error error = {0};
    int status = d->selection == NULL ? decoding_select(d, &key, &range_end) : EXIT_OK;

    if (status != EXIT_OK)
        return status;
    if (!client_session_connect(g->s))
        return g->s->status;
    remote.client = g->s->client;
    remote.selection = d->selection;
    if (remote_keys(&remote, key, range_limit(g->s->v->pool, key, range_end),
                    request->revision, take_selected, g, &error) != T4_OK)
        return complain(g->s->v, &error, EXIT_FAILED);
    if (remote.header.revision > 0)
        g->header = remote.header;
    sort_and_cut(g);
    return print_response(g, &g->response);
}

/* --- the command -------------------------------------------------------------------- */

static int
read_keys(struct reading *g, const Etcdserverpb__RangeRequest *request)
{
    const struct get_flags *f = g->f;
    struct travel_request q = {.op = TRAVEL_READ,
                               .key = slice_of_data(&request->key),
                               .range_end = slice_of_data(&request->range_end)};
    int status;

    if (g->s->v->n > 0 && q.key.len == 0 &&
        (f->at != NULL || selects_objects(&f->decode)))
        return misused(g->s->v, "add --prefix to read all keys", "the key is empty");
    status = travel_decode(&g->link, &f->decode, &q);
    if (status == EXIT_OK)
        status = decoding_check_form(&g->link.decoding);
    if (status == EXIT_OK && f->at == NULL)
        status = decoding_ask_prefix(&g->link.decoding, g->s);
    if (status != EXIT_OK)
        return status;
    g->documents = (struct documents){
        .decoder = f->keys_only || f->count_only ? NULL : g->link.decoding.decoder,
        .json = g->s->style.form == ANSWER_JSON,
        .brief = f->decode.brief,
        .value_only = f->value_only};
    if (f->at != NULL)
        return get_at(g, q);
    return selects_objects(&f->decode) ? get_selected(g, q.key, q.range_end, request)
                                       : get_range(g, request);
}

static int
get(struct client_session *s)
{
    struct reading g = {.s = s,
                        .f = s->v->flags,
                        .link.v = s->v,
                        .header = ETCDSERVERPB__RESPONSE_HEADER__INIT,
                        .response = ETCDSERVERPB__RANGE_RESPONSE__INIT};
    Etcdserverpb__RangeRequest request;
    struct error error = {0};
    void *root;
    int status;

    if (g.f->value_only && s->style.form != ANSWER_SIMPLE)
        return misused(s->v, "remove one of them",
                       "--print-value-only is for --write-out=simple");
    if (get_request_make(s->v, &request, &error) != T4_OK)
        return complain(s->v, &error, EXIT_USAGE);
    s->style.value_only = g.f->value_only;
    g.response.header = &g.header;
    root = owned_new(0, &g.memory);
    status = read_keys(&g, &request);
    decoding_end(&g.link.decoding);
    mem_free(g.response.kvs);
    owned_free(root);
    return status;
}

static const struct flag get_flags[] = {
    SWITCH(get_flags, prefix, "prefix", "all keys that begin with KEY"),
    SWITCH(get_flags, from_key, "from-key", "all keys from KEY on"),
    SELECT_FLAGS(get_flags, decode),
    DECODE_FLAGS(get_flags, decode, "print the values as YAML, or with -w json as JSON",
                 .not_with = "keys-only count-only"),
    BRIEF_FLAG(get_flags, decode),
    FLAG(get_flags, revision, "rev", NUMBER, "REVISION",
         "read at this revision instead of the current one"),
    FLAG(get_flags, at, "at", TEXT, "MOMENT",
         "read at " MOMENT_HELP ", even if it is compacted"),
    FLAG(get_flags, limit, "limit", NUMBER, "N", "at most N keys; 0: all",
         .default_text = "0"),
    /* In the order of the API's numbers. */
    FLAG(get_flags, sort_by, "sort-by", CHOICE, "WHAT",
         "KEY, CREATE, MODIFY, VALUE or VERSION", .default_text = "KEY",
         .valid = "KEY|VERSION|CREATE|MODIFY|VALUE"),
    FLAG(get_flags, order, "order", CHOICE, "ORDER", "ASCEND or DESCEND",
         .default_text = "ASCEND", .valid = "ASCEND|DESCEND"),
    SWITCH(get_flags, keys_only, "keys-only", "omit the values"),
    SWITCH(get_flags, count_only, "count-only", "print only the number of keys"),
    SWITCH(get_flags, value_only, "print-value-only",
           "print only the values (simple output)", .not_with = "count-only"),
    SWITCH(get_flags, stream, "stream", "read a large range in pieces (RangeStream)",
           .not_with = "at object namespace"),
    FLAG(get_flags, consistency, "consistency", CHOICE, "l|s",
         "l: linearizable; s: serializable", .default_text = "l", .valid = "l|s",
         .not_with = "at"),
    FLAG(get_flags, min_mod, "min-mod-rev", NUMBER, "REVISION",
         "only keys last modified at this revision or later"),
    FLAG(get_flags, max_mod, "max-mod-rev", NUMBER, "REVISION",
         "only keys last modified at this revision or earlier"),
    FLAG(get_flags, min_create, "min-create-rev", NUMBER, "REVISION",
         "only keys created at this revision or later"),
    FLAG(get_flags, max_create, "max-create-rev", NUMBER, "REVISION",
         "only keys created at this revision or earlier"),
    FORMAT_FLAGS(get_flags, decode),
    FLAGS_END,
};

const struct command get_command = {
    .name = "get",
    .what = "read keys",
    .usage = "[--FLAG=VALUE]... KEY [END]\n"
             "[--object=KIND[/NAME]] [-n NAMESPACE] [--FLAG=VALUE]...",
    .flags = get_flags,
    .flags_bytes = sizeof(struct get_flags),
    .takes = TAKES_CLIENT_FLAGS | PRINTS_KEYS | LIKE_ETCDCTL | DROPS_ARGUMENTS,
    .least = 1,
    .most = 2,
    .ask = get,
};
