/*
 * kv_command.c - t4 put, t4 del, t4 compact.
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
    .alias = "compaction",
    .what = "discard the history before a revision",
    .usage = "[--FLAG=VALUE]... REVISION",
    .flags = compact_flags,
    .flags_bytes = sizeof(struct compact_flags),
    .takes = TAKES_CLIENT_FLAGS,
    .least = 1,
    .most = 1,
    .ask = compact,
};
