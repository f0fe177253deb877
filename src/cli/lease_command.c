/*
 * lease_command.c - t4 lease grant, revoke, timetolive, keep-alive, list.
 *
 * Runs on: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <time.h>

#include "base/env/env.h"
#include "base/parse.h"
#include "base/units.h"
#include "cli/client_command.h"
#include "cli/commands.h"
#include "cli/target.h"
#include "cli/words.h"
#include "data/lease/lease.h"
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

    if (!value_parse_count(s->v->word[0], value_parse_duration, SECOND, &request.ttl))
        return misused(s->v, "write t4 lease grant SECONDS, or a duration such as 5m",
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

/* The response to a revocation does not say how many keys it deleted. */
static int64_t
count_keys(struct client_session *s, int64_t id)
{
    Etcdserverpb__LeaseTimeToLiveRequest request =
        ETCDSERVERPB__LEASE_TIME_TO_LIVE_REQUEST__INIT;
    Etcdserverpb__LeaseTimeToLiveResponse *answer = NULL;
    int64_t n = 0;

    request.id = id;
    request.keys = true;
    if (client_session_call(s, s->client, "/etcdserverpb.Lease/LeaseTimeToLive", &request,
                            &etcdserverpb__lease_time_to_live_response__descriptor,
                            &answer, &(struct error){0}) == 0) {
        n = (int64_t)answer->n_keys;
        client_free_answer(answer);
    }
    return n;
}

static int
revoke(struct client_session *s)
{
    Etcdserverpb__LeaseRevokeRequest request = ETCDSERVERPB__LEASE_REVOKE_REQUEST__INIT;
    Etcdserverpb__LeaseRevokeResponse *answer;
    int64_t keys;
    int status = read_id(s->v, &request.id);

    if (status != EXIT_OK)
        return status;
    if (!client_session_connect(s))
        return s->status;
    keys = notes_are_shown() ? count_keys(s, request.id) : 0;
    answer = client_session_ask(s, "/etcdserverpb.Lease/LeaseRevoke", &request,
                                &etcdserverpb__lease_revoke_response__descriptor);
    if (answer == NULL)
        return s->status;
    if (s->style.form == ANSWER_SIMPLE)
        printf("lease %016" PRIx64 " revoked\n", (uint64_t)request.id);
    else
        print_message(&s->style, answer);
    if (answer->header != NULL)
        note_deleted(s->v, s->client, keys, answer->header->revision, NULL);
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
    fflush(stdout);
    for (size_t i = 0; i < answer->base.n_unknown_fields; i++)
        if (answer->base.unknown_fields[i].tag == LEASE_RESTS_FIELD)
            fputs("This lease rests: the branch has inherited it, so it does not expire "
                  "until "
                  "a client renews it.\n",
                  stderr);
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

/* A new leader gives every lease its full TTL again, so a lease may outlast a failover. */
#define FAILOVER_SECONDS 15

struct keeping {
    struct client_session *s;
    struct client_stream *stream; /* NULL until the first request */
    int64_t id;
    int64_t ttl;          /* from the last response; 0 before the first */
    uint64_t deadline_ns; /* after this, assume that the lease has ended */
};

/* A silent server must leave us time to renew the lease through another one. */
static uint64_t
patience_ns(const struct keeping *k)
{
    int64_t timeout_ns = k->s->v->client.command_timeout_ns, seconds = k->ttl / 3 + 1;

    return (uint64_t)(k->ttl > 0 && seconds < timeout_ns / 1000000000
                          ? seconds * 1000000000
                          : timeout_ns);
}

/* Sends one request.  Returns NULL on failure. */
static Etcdserverpb__LeaseKeepAliveResponse *
renew(struct keeping *k, struct error *error)
{
    Etcdserverpb__LeaseKeepAliveRequest request =
        ETCDSERVERPB__LEASE_KEEP_ALIVE_REQUEST__INIT;
    Etcdserverpb__LeaseKeepAliveResponse *answer = NULL;
    int code = 0;

    request.id = k->id;
    if (k->stream == NULL)
        code = client_stream_open(k->s->client, "/etcdserverpb.Lease/LeaseKeepAlive",
                                  CLIENT_FOREVER, &k->stream, error);
    if (code == 0)
        code = client_stream_send(k->stream, &request, error);
    if (code == 0)
        code = client_stream_receive(k->stream,
                                     &etcdserverpb__lease_keep_alive_response__descriptor,
                                     patience_ns(k), &answer, error);
    if (code == 0 && answer == NULL)
        error_set(error, T4_E_UNAVAILABLE, "the server ended the stream");
    return answer;
}

/* Returns NULL after Ctrl-C, or after a failure, which sets the session's status. */
static Etcdserverpb__LeaseKeepAliveResponse *
renew_anywhere(struct keeping *k)
{
    bool announced = false;
    unsigned retries = 0;

    while (!client_interrupted()) {
        struct error error = {0};
        Etcdserverpb__LeaseKeepAliveResponse *answer = renew(k, &error);

        if (answer != NULL)
            return answer;
        client_stream_close(k->stream); /* a stream keeps the token it was opened with */
        k->stream = NULL;
        if (client_renew_token(k->s->client, error.message, &retries))
            continue;
        /* Only a lease that we have renewed before waits for a server. */
        if (k->ttl == 0 || posix_now_ns() > k->deadline_ns ||
            (error.status != T4_E_UNAVAILABLE && error.status != T4_E_TIMEOUT)) {
            k->s->status = complain(k->s->v, &error, EXIT_FAILED);
            break;
        }
        if (!announced)
            fprintf(stderr,
                    "t4 lease keep-alive: the connection was lost (%s); reconnecting\n",
                    error.message);
        announced = true;
        if (!client_session_reconnect(k->s, k->deadline_ns))
            break;
    }
    if (announced && k->s->status != EXIT_OK)
        fputs("t4 lease keep-alive: giving up; assume that the lease has expired\n",
              stderr);
    return NULL;
}

/* Renews the lease and prints the result.  False: the lease or the command has ended. */
static bool
keep_alive_once(struct keeping *k, bool once)
{
    Etcdserverpb__LeaseKeepAliveResponse *answer = renew_anywhere(k);

    if (answer == NULL)
        return false;
    k->ttl = answer->ttl;
    if (k->ttl > 0) {
        k->deadline_ns =
            posix_now_ns() + (uint64_t)(k->ttl + FAILOVER_SECONDS) * 1000000000u;
        print_lease_keep_alive(&k->s->style, answer);
    } else if (once) {
        fprintf(stderr, "t4 lease keep-alive: etcdserver: requested lease not found\n");
        k->s->status = EXIT_FAILED;
    } else if (k->s->style.form == ANSWER_SIMPLE) {
        printf("lease %016" PRIx64 " expired or revoked.\n", (uint64_t)k->id);
    }
    fflush(stdout);
    client_free_answer(answer);
    return k->ttl > 0;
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
    struct keeping k = {.s = s};
    int status = read_id(s->v, &k.id);

    if (status != EXIT_OK)
        return status;
    if (!client_session_connect(s))
        return s->status;
    client_catch_signals();
    while (keep_alive_once(&k, f->once) && !f->once)
        pause_between(k.ttl);
    client_stream_close(k.stream);
    return s->status;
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
    .unused = "debug",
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
