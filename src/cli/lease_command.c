/*
 * lease_command.c - t4 lease grant, revoke, timetolive, keep-alive, list.
 *
 * Runs on: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <time.h>

#include "base/parse.h"
#include "cli/client_command.h"
#include "cli/commands.h"
#include "cli/words.h"
#include "server/run.h"

struct lease_flags {
    bool keys, once;
};

/* Parses the subcommand's ID argument. */
static int
read_id(const struct invocation *v, int64_t *id)
{
    if (word_parse_id(v->word[0], id))
        return EXIT_OK;
    return misused(v, "t4 lease list shows them",
                   "\"%.64s\" is not a lease ID (a hexadecimal number)", v->word[0]);
}

static int
grant(struct client_session *s)
{
    Etcdserverpb__LeaseGrantRequest request = ETCDSERVERPB__LEASE_GRANT_REQUEST__INIT;
    Etcdserverpb__LeaseGrantResponse *answer;

    if (!value_parse_int(s->v->word[0], &request.ttl))
        return misused(s->v, "write t4 lease grant SECONDS",
                       "\"%.64s\" is not a TTL (a whole number of seconds)",
                       s->v->word[0]);
    answer = client_session_ask(s, "/etcdserverpb.Lease/LeaseGrant", &request,
                                &etcdserverpb__lease_grant_response__descriptor);
    if (answer == NULL)
        return s->status;
    print_lease_grant(&s->style, answer);
    client_free_answer(answer);
    return EXIT_OK;
}

static int
revoke(struct client_session *s)
{
    Etcdserverpb__LeaseRevokeRequest request = ETCDSERVERPB__LEASE_REVOKE_REQUEST__INIT;
    Etcdserverpb__LeaseRevokeResponse *answer;
    int status = read_id(s->v, &request.id);

    if (status != EXIT_OK)
        return status;
    answer = client_session_ask(s, "/etcdserverpb.Lease/LeaseRevoke", &request,
                                &etcdserverpb__lease_revoke_response__descriptor);
    if (answer == NULL)
        return s->status;
    if (s->style.form == ANSWER_SIMPLE)
        printf("lease %016" PRIx64 " revoked\n", (uint64_t)request.id);
    else
        print_message(&s->style, answer);
    client_free_answer(answer);
    return EXIT_OK;
}

static int
timetolive(struct client_session *s)
{
    const struct lease_flags *f = s->v->flags;
    Etcdserverpb__LeaseTimeToLiveRequest request =
        ETCDSERVERPB__LEASE_TIME_TO_LIVE_REQUEST__INIT;
    Etcdserverpb__LeaseTimeToLiveResponse *answer;
    int status = read_id(s->v, &request.id);

    if (status != EXIT_OK)
        return status;
    request.keys = f->keys;
    answer = client_session_ask(s, "/etcdserverpb.Lease/LeaseTimeToLive", &request,
                                &etcdserverpb__lease_time_to_live_response__descriptor);
    if (answer == NULL)
        return s->status;
    print_lease_time(&s->style, f->keys, answer);
    client_free_answer(answer);
    return EXIT_OK;
}

static int
list(struct client_session *s)
{
    Etcdserverpb__LeaseLeasesRequest request = ETCDSERVERPB__LEASE_LEASES_REQUEST__INIT;
    Etcdserverpb__LeaseLeasesResponse *answer =
        client_session_ask(s, "/etcdserverpb.Lease/LeaseLeases", &request,
                           &etcdserverpb__lease_leases_response__descriptor);

    if (answer == NULL)
        return s->status;
    print_leases(&s->style, answer);
    client_free_answer(answer);
    return EXIT_OK;
}

/* --- keep-alive ------------------------------------------------------------------------------ */

/* Sends one request, opening *stream first if it is NULL.  Returns NULL on failure. */
static Etcdserverpb__LeaseKeepAliveResponse *
renew(struct client_session *s, struct client_stream **stream, int64_t id,
      struct error *error)
{
    Etcdserverpb__LeaseKeepAliveRequest request =
        ETCDSERVERPB__LEASE_KEEP_ALIVE_REQUEST__INIT;
    Etcdserverpb__LeaseKeepAliveResponse *answer = NULL;
    int code = 0;

    request.id = id;
    if (*stream == NULL)
        code = client_stream_open(s->client, "/etcdserverpb.Lease/LeaseKeepAlive",
                                  CLIENT_FOREVER, stream, error);
    if (code == 0)
        code = client_stream_send(*stream, &request, error);
    if (code == 0)
        code = client_stream_receive(
            *stream, &etcdserverpb__lease_keep_alive_response__descriptor,
            (uint64_t)s->v->client.command_timeout_ns, &answer, error);
    if (code == 0 && answer == NULL)
        error_set(error, T4_E_UNAVAILABLE, "the server ended the stream");
    return answer;
}

/* Renews the lease and prints the result.  Returns the TTL, or -1 on failure. */
static int64_t
keep_alive_once(struct client_session *s, struct client_stream **stream, int64_t id,
                bool once)
{
    Etcdserverpb__LeaseKeepAliveResponse *answer;
    struct error error = {0};
    unsigned retries = 0;
    int64_t ttl;

    while ((answer = renew(s, stream, id, &error)) == NULL) {
        if (!client_renew_token(s->client, error.message, &retries)) {
            complain(s->v, &error, EXIT_FAILED);
            return -1;
        }
        client_stream_close(*stream); /* a stream keeps the token it was opened with */
        *stream = NULL;
    }
    ttl = answer->ttl;
    if (ttl > 0)
        print_lease_keep_alive(&s->style, answer);
    else if (once)
        fprintf(stderr, "t4 lease keep-alive: etcdserver: requested lease not found\n");
    else if (s->style.form == ANSWER_SIMPLE)
        printf("lease %016" PRIx64 " expired or revoked.\n", (uint64_t)id);
    fflush(stdout);
    client_free_answer(answer);
    return ttl;
}

/* Sleeps for a third of the TTL, like etcd's clients, or until interrupted. */
static void
pause_between(int64_t ttl)
{
    uint64_t looks = (uint64_t)ttl * 1000000000u / 3 / CLIENT_LOOK_NS + 1;
    struct timespec pause = {.tv_nsec = CLIENT_LOOK_NS};

    for (uint64_t i = 0; i < looks && !client_interrupted(); i++)
        nanosleep(&pause, NULL);
}

static int
keep_alive(struct client_session *s)
{
    const struct lease_flags *f = s->v->flags;
    struct client_stream *stream = NULL;
    int64_t id, ttl;
    int status = read_id(s->v, &id);

    if (status != EXIT_OK)
        return status;
    if (!client_session_connect(s))
        return s->status;
    client_catch_signals();
    while (!client_interrupted()) {
        ttl = keep_alive_once(s, &stream, id, f->once);
        if (ttl < 0 || (ttl == 0 && f->once))
            status = EXIT_FAILED;
        if (f->once || ttl <= 0)
            break;
        pause_between(ttl);
    }
    client_stream_close(stream);
    return status;
}

/* --- the commands ----------------------------------------------------------------------------- */

static const struct command grant_command = {
    .name = "grant",
    .what = "create a lease that expires TTL seconds after its last renewal",
    .usage = "[--FLAG=VALUE]... TTL",
    .takes = TAKES_CLIENT_FLAGS,
    .least = 1,
    .most = 1,
    .ask = grant,
};

static const struct command revoke_command = {
    .name = "revoke",
    .what = "end a lease, and delete its keys",
    .usage = "[--FLAG=VALUE]... ID",
    .takes = TAKES_CLIENT_FLAGS,
    .least = 1,
    .most = 1,
    .ask = revoke,
};

static const struct flag time_flags[] = {
    SWITCH(lease_flags, keys, "keys", "also list the attached keys"),
    FLAGS_END,
};

static const struct command timetolive_command = {
    .name = "timetolive",
    .what = "show how long a lease has left",
    .usage = "[--keys] [--FLAG=VALUE]... ID",
    .flags = time_flags,
    .flags_bytes = sizeof(struct lease_flags),
    .takes = TAKES_CLIENT_FLAGS,
    .least = 1,
    .most = 1,
    .ask = timetolive,
};

static const struct flag keep_flags[] = {
    SWITCH(lease_flags, once, "once", "renew once and exit"),
    FLAGS_END,
};

static const struct command keep_alive_command = {
    .name = "keep-alive",
    .what = "keep a lease alive until Ctrl-C",
    .usage = "[--once] [--FLAG=VALUE]... ID",
    .flags = keep_flags,
    .flags_bytes = sizeof(struct lease_flags),
    .takes = TAKES_CLIENT_FLAGS,
    .least = 1,
    .most = 1,
    .ask = keep_alive,
};

static const struct command list_command = {
    .name = "list",
    .what = "list the leases",
    .usage = "[--FLAG=VALUE]...",
    .takes = TAKES_CLIENT_FLAGS,
    .ask = list,
};

const struct command lease_command = {
    .name = "lease",
    .what = "grant, revoke, inspect and renew leases",
    .subcommand =
        (const struct command *const[]){&grant_command, &revoke_command,
                                        &timetolive_command, &keep_alive_command,
                                        &list_command, NULL},
};
