/*
 * kv_command.c - t4 put, t4 get, t4 del, t4 compact.
 *
 * Runs on: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <unistd.h>

#include "base/parse.h"
#include "cli/client_command.h"
#include "cli/commands.h"
#include "cli/kv_words.h"
#include "cli/travel_ask.h"
#include "cli/words.h"
#include "server/run.h"

/* --- put ----------------------------------------------------------------------------------- */

static int
put(struct client_session *s)
{
    Etcdserverpb__PutRequest request;
    Etcdserverpb__PutResponse *answer;
    struct error error = {0};

    if (put_request_make(s->v, &request, &error) != T4_OK)
        return complain(s->v, &error, EXIT_USAGE);
    answer = client_session_ask(s, "/etcdserverpb.KV/Put", &request,
                                &etcdserverpb__put_response__descriptor);
    if (answer == NULL)
        return s->status;
    print_put(&s->style, answer);
    client_free_answer(answer);
    return EXIT_OK;
}

static const struct flag put_flags[] = {
    FLAG(put_flags, lease, "lease", ID, "ID",
         "attach the key to this lease (hexadecimal)"),
    SWITCH(put_flags, prev_kv, "prev-kv", "also print the previous key and value"),
    SWITCH(put_flags, ignore_value, "ignore-value", "keep the current value"),
    SWITCH(put_flags, ignore_lease, "ignore-lease", "keep the current lease"),
    FLAGS_END,
};

const struct command put_command = {
    .name = "put",
    .what = "store a value under a key",
    .usage = "[--FLAG=VALUE]... KEY VALUE\n"
             "[--FLAG=VALUE]... KEY          (the value comes from standard input)",
    .flags = put_flags,
    .flags_bytes = sizeof(struct put_flags),
    .takes = TAKES_CLIENT_FLAGS | PRINTS_KEYS | LIKE_ETCDCTL | DROPS_ARGUMENTS,
    .least = 1,
    .most = 2,
    .ask = put,
};

/* --- get ----------------------------------------------------------------------------------- */

/*
 * Reads the stream to its end.  Simple output is printed as it arrives.  Everything else
 * is appended to *rest: concatenated protobuf messages decode as their merge.
 */
static int
receive_pieces(struct client_session *s, struct client_stream *stream,
               struct buffer *rest, struct error *error)
{
    for (;;) {
        Etcdserverpb__RangeStreamResponse *piece;
        int code = client_stream_receive(
            stream, &etcdserverpb__range_stream_response__descriptor,
            (uint64_t)s->v->client.command_timeout_ns, &piece, error);

        if (piece == NULL)
            return code;
        if (piece->range_response != NULL) {
            Etcdserverpb__RangeResponse part = *piece->range_response;
            uint8_t *to;

            if (s->style.form == ANSWER_SIMPLE) {
                print_range(&s->style, &part);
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
stream_range(struct client_session *s, const Etcdserverpb__RangeRequest *request)
{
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
            receive_pieces(s, stream, &rest, &error) == 0 &&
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
get(struct client_session *s)
{
    const struct get_flags *f = s->v->flags;
    Etcdserverpb__RangeRequest request;
    Etcdserverpb__RangeResponse *answer;
    struct error error = {0};

    if (f->value_only && s->style.form != ANSWER_SIMPLE)
        return misused(s->v, "remove one of them",
                       "--print-value-only is for --write-out=simple");
    if (get_request_make(s->v, &request, &error) != T4_OK)
        return complain(s->v, &error, EXIT_USAGE);
    s->style.value_only = f->value_only;
    if (f->at != NULL)
        return get_at(s, &request);
    answer = f->stream ? stream_range(s, &request)
                       : client_session_ask(s, "/etcdserverpb.KV/Range", &request,
                                            &etcdserverpb__range_response__descriptor);
    if (answer == NULL)
        return s->status;
    if (f->count_only && s->style.form == ANSWER_SIMPLE)
        printf("%" PRId64 "\n", answer->count);
    else
        print_range(&s->style, answer);
    client_free_answer(answer);
    return EXIT_OK;
}

static const struct flag get_flags[] = {
    SWITCH(get_flags, prefix, "prefix", "all keys that begin with KEY"),
    SWITCH(get_flags, from_key, "from-key", "all keys from KEY on"),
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
           .not_with = "at"),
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
    FLAGS_END,
};

const struct command get_command = {
    .name = "get",
    .what = "read keys",
    .usage = "[--FLAG=VALUE]... KEY [END]",
    .flags = get_flags,
    .flags_bytes = sizeof(struct get_flags),
    .takes = TAKES_CLIENT_FLAGS | PRINTS_KEYS | LIKE_ETCDCTL | DROPS_ARGUMENTS,
    .least = 1,
    .most = 2,
    .ask = get,
};

/* --- del ----------------------------------------------------------------------------------- */

static int
del(struct client_session *s)
{
    Etcdserverpb__DeleteRangeRequest request;
    Etcdserverpb__DeleteRangeResponse *answer;
    struct error error = {0};

    if (del_request_make(s->v, &request, &error) != T4_OK)
        return complain(s->v, &error, EXIT_USAGE);
    answer = client_session_ask(s, "/etcdserverpb.KV/DeleteRange", &request,
                                &etcdserverpb__delete_range_response__descriptor);
    if (answer == NULL)
        return s->status;
    print_delete(&s->style, answer);
    /* Scripts delete single keys in loops, and the note costs a request. */
    if (answer->header != NULL && (request.range_end.len > 0 || isatty(STDERR_FILENO)))
        note_deleted(s->v, s->client, answer->deleted, answer->header->revision,
                     ((const struct del_flags *)s->v->flags)->prefix ? s->v->word[0]
                                                                     : NULL);
    client_free_answer(answer);
    return EXIT_OK;
}

static const struct flag del_flags[] = {
    SWITCH(del_flags, prefix, "prefix", "all keys that begin with KEY"),
    SWITCH(del_flags, from_key, "from-key", "all keys from KEY on"),
    SWITCH(del_flags, prev_kv, "prev-kv", "also print the deleted keys and values"),
    SWITCH(del_flags, range, "range",
           "no effect; accepted for compatibility with etcdctl"),
    FLAGS_END,
};

const struct command del_command = {
    .name = "del",
    .what = "delete keys",
    .usage = "[--FLAG=VALUE]... KEY [END]",
    .flags = del_flags,
    .flags_bytes = sizeof(struct del_flags),
    .takes = TAKES_CLIENT_FLAGS | PRINTS_KEYS | LIKE_ETCDCTL,
    .least = 1,
    .most = 2,
    .unused = "range",
    .ask = del,
};

/* --- compact ------------------------------------------------------------------------------- */

struct compact_flags {
    bool physical;
};

static int
compact(struct client_session *s)
{
    const struct compact_flags *f = s->v->flags;
    Etcdserverpb__CompactionRequest request = ETCDSERVERPB__COMPACTION_REQUEST__INIT;
    Etcdserverpb__CompactionResponse *answer;
    char what[64];

    if (!value_parse_int(s->v->word[0], &request.revision))
        return misused(s->v, "write t4 compact REVISION",
                       "\"%.64s\" is not a revision (a whole number)", s->v->word[0]);
    request.physical = f->physical;
    /* The removal grows with the data, so the default of a few seconds does not apply. */
    if (f->physical && !flag_given(s->v, "command-timeout")) {
        struct error error = {0};

        if (!client_session_connect(s))
            return s->status;
        if (client_connect(s->client, (uint64_t)s->v->client.command_timeout_ns,
                           &error) != T4_OK)
            return complain(s->v, &error, EXIT_FAILED);
        s->v->client.command_timeout_ns = (int64_t)CLIENT_FOREVER;
    }
    answer = client_session_ask(s, "/etcdserverpb.KV/Compact", &request,
                                &etcdserverpb__compaction_response__descriptor);
    if (answer == NULL)
        return s->status;
    if (s->style.form == ANSWER_SIMPLE) /* etcdctl prints this line in every format */
        printf("compacted revision %" PRId64 "\n", request.revision);
    else
        print_message(&s->style, answer);
    snprintf(what, sizeof what, "the versions before revision %" PRId64,
             request.revision);
    note_destroyed(s->v, s->client, what,
                   "t4 get --at and t4 restore still reach them for --history-retention");
    client_free_answer(answer);
    return EXIT_OK;
}

static const struct flag compact_flags[] = {
    SWITCH(compact_flags, physical, "physical",
           "wait until the engine has removed the old versions"),
    FLAGS_END,
};

const struct command compact_command = {
    .name = "compact",
    .what = "discard the history before a revision",
    .usage = "[--FLAG=VALUE]... REVISION",
    .flags = compact_flags,
    .flags_bytes = sizeof(struct compact_flags),
    .takes = TAKES_CLIENT_FLAGS,
    .least = 1,
    .most = 1,
    .ask = compact,
};
