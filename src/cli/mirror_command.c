/*
 * mirror_command.c - `t4 mirror`: status, promote and back.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/report.h"
#include "cli/client_command.h"
#include "cli/commands.h"
#include "cli/output.h"
#include "cli/words.h"
#include "mirror/back.h"
#include "pb/t4pb/mirror.pb-c.h"
#include "server/progress.h"
#include "server/run.h"

#define PROMOTE_TIMEOUT_NS (600 * SECOND) /* it may need a snapshot of etcd */

/* --- status and promote ------------------------------------------------------------- */

static void
print_status(const struct client_session *s, const T4__V1__MirrorResponse *m)
{
    struct report r = {0};

    if (s->style.form != ANSWER_SIMPLE && s->style.form != ANSWER_JSON) {
        print_message(&s->style, m);
        return;
    }
    report_text(&r, "state", "state", m->state);
    report_i64(&r, "revision", "revision", m->header != NULL ? m->header->revision : 0);
    report_i64(&r, "etcd_revision", "etcd revision", m->etcd_revision);
    report_i64(&r, "lag", "lag", m->lag);
    report_hex(&r, "etcd_cluster_id", "etcd cluster", m->etcd_cluster_id);
    if (strcmp(m->state, "promoted") == 0) {
        report_bool(&r, "fenced", "etcd refuses writes", m->fenced);
    } else {
        report_text(&r, "endpoint", "etcd endpoint", m->endpoint);
        report_u64(&r, "silence_ms", "etcd silent for (ms)", m->silence_ms);
        report_text(&r, "problem", m->problem[0] != '\0' ? "problem" : NULL, m->problem);
    }
    output_report(&r);
    report_free(&r);
}

static int
status(struct client_session *s)
{
    T4__V1__MirrorStatusRequest request = T4__V1__MIRROR_STATUS_REQUEST__INIT;
    T4__V1__MirrorResponse *m = client_session_ask(s, "/t4.v1.Mirror/Status", &request,
                                                   &t4__v1__mirror_response__descriptor);
    bool is_well;

    if (m == NULL)
        return s->status;
    print_status(s, m);
    is_well = strcmp(m->state, "following") == 0 || strcmp(m->state, "promoted") == 0;
    client_free_answer(m);
    return is_well ? EXIT_OK : EXIT_FAILED;
}

struct promote_flags {
    bool force;
    int64_t bump_revision;
};

static int
promote(struct client_session *s)
{
    T4__V1__MirrorPromoteRequest request = T4__V1__MIRROR_PROMOTE_REQUEST__INIT;
    const struct promote_flags *f = s->v->flags;
    T4__V1__MirrorResponse *m;
    struct error error = {0};
    int code;

    if (f->bump_revision > 0 && !f->force)
        return misused(s->v, "a normal promotion keeps all revisions",
                       "--bump-revision needs --force");
    if (!client_session_connect(s))
        return s->status;
    if (!flag_given(s->v, "command-timeout"))
        s->v->client.command_timeout_ns = PROMOTE_TIMEOUT_NS;
    request.force = f->force;
    request.bump_revision = f->bump_revision;
    progress_begin("mirror promote", "the server carries on; see t4 mirror status", NULL);
    progress_show("waiting for the server");
    code = client_session_call(s, s->client, "/t4.v1.Mirror/Promote", &request,
                               &t4__v1__mirror_response__descriptor, &m, &error);
    progress_end();
    if (code == GRPC_STATUS_UNAVAILABLE || code == CLIENT_TIMEOUT)
        error_hint(
            &error,
            "the outcome is unknown: see t4 mirror status, or repeat this command");
    if (code == CLIENT_UNIMPLEMENTED)
        error_hint(&error, "that server is " NOT_OUR_SERVER);
    if (code != 0)
        return complain(s->v, &error, EXIT_FAILED);
    if (s->style.form != ANSWER_SIMPLE)
        print_status(s, m);
    else
        printf("Promoted: t4 continues from etcd's revision %" PRId64 ".\n%s\n",
               m->etcd_revision,
               m->fenced ? "etcd is fenced, so it refuses writes. Stop it, because it "
                           "still answers reads with old data."
                         : "etcd is NOT fenced: it may still accept writes, which t4 "
                           "would lack. Never let it serve "
                           "clients again.");
    client_free_answer(m);
    return EXIT_OK;
}

/* --- back --------------------------------------------------------------------------- */

struct back_flags {
    struct mirror_settings etcd;
    bool unfence, finish;
};

static bool
show_progress(const struct way_back *b)
{
    static bool announced, warned;

    if (b->users_may_differ && !warned)
        fputs("t4 mirror back: etcd's users and roles may differ from t4's; only a "
              "snapshot copies them\n",
              stderr);
    if (b->has_caught_up && !announced) {
        PRINT_FACTS(TEXT_FACT("state", "following"),
                    NUMBER_FACT("revision", b->revision));
        printf("etcd follows t4 with equal revisions, and has reached %" PRId64 ".\n",
               b->revision);
        fflush(stdout);
    }
    warned |= b->users_may_differ;
    announced = b->has_caught_up;
    return !client_interrupted();
}

static int
run_back(const struct invocation *v, struct way_back *b)
{
    struct error error = {0};
    t4_status result;

    client_catch_signals();
    result = way_back_run(b, &error);
    show_progress(b);
    if (result == T4_OK) {
        PRINT_FACTS(TEXT_FACT("state", "finished"), NUMBER_FACT("revision", b->revision));
        printf("t4 refuses writes after revision %" PRId64
               ". Point the clients at etcd now.\n",
               b->revision);
        return EXIT_OK;
    }
    if (result == T4_E_CANCELLED && !b->finish) {
        PRINT_FACTS(TEXT_FACT("state", "stopped"), NUMBER_FACT("revision", b->revision));
        printf("Stopped at revision %" PRId64
               ". Continue before a lease expires in etcd.\n",
               b->revision);
        return EXIT_OK;
    }
    complain(v, &error, EXIT_FAILED);
    if (b->t4_may_be_fenced)
        fputs("  t4 has all the data, but may refuse writes: repeat this command, or "
              "reopen "
              "t4 with t4 alarm disarm\n",
              stderr);
    return EXIT_FAILED;
}

static int
back(struct client_session *s)
{
    const struct back_flags *f = s->v->flags;
    struct way_back b = {
        .unfence = f->unfence, .finish = f->finish, .progress = show_progress};
    struct mirror_settings etcd = f->etcd;
    struct remote_access access = {0};
    struct error error = {0};
    int exit_status;

    etcd.endpoints = s->v->word[0];
    if (strchr(etcd.endpoints, ',') != NULL || s->style.form > ANSWER_JSON)
        return misused(
            s->v, "write t4 mirror back HOST:PORT",
            "this command takes one endpoint of etcd, and prints text or JSON");
    if (!client_session_connect(s))
        return s->status;
    b.t4 = s->client;
    if (remote_access_load(&access, &etcd, &error) == T4_OK &&
        client_make(s->queue, etcd.endpoints, &access.options, &b.etcd, &error) ==
            T4_OK) {
        exit_status = run_back(s->v, &b);
    } else {
        exit_status = complain(s->v, &error, EXIT_USAGE);
    }
    client_free(b.etcd);
    remote_access_free(&access);
    return exit_status;
}

/* --- tables ------------------------------------------------------------------------- */

static const struct command mirror_status_command = {
    .name = "status",
    .what = "show how far a mirror is behind etcd",
    .usage = "[--FLAG=VALUE]...",
    .text = "The exit status is 0 if the mirror is following or promoted.\n",
    .takes = TAKES_CLIENT_FLAGS,
    .ask = status,
};

static const struct flag promote_flags[] = {
    SWITCH(promote_flags, force, "force",
           "take over even if etcd is gone, so that its writes cannot be stopped"),
    FLAG(promote_flags, bump_revision, "bump-revision", NUMBER, "N",
         "with --force, continue exactly N revisions above etcd's, instead of far above "
         "it",
         .valid = "0 to 1000000000000000"),
    FLAGS_END,
};

static const struct command promote_command = {
    .name = "promote",
    .what = "stop etcd's writes, and let the mirror take over",
    .usage = "[--FLAG=VALUE]...",
    .text = "Move all clients to the mirror first.  Repeating the command is safe.\n",
    .flags = promote_flags,
    .flags_bytes = sizeof(struct promote_flags),
    .takes = TAKES_CLIENT_FLAGS,
    .ask = promote,
};

static const struct flag back_flags[] = {
    SWITCH(back_flags, unfence, "unfence",
           "let etcd accept writes again, which the promotion has stopped"),
    SWITCH(back_flags, finish, "finish",
           "catch up, stop t4's writes, copy the rest, and exit"),
    FLAG(back_flags, etcd.cacert, "mirror-cacert", PATH, "FILE",
         "verify etcd against these CAs"),
    FLAG(back_flags, etcd.cert, "mirror-cert", PATH, "FILE",
         "the client certificate for etcd"),
    FLAG(back_flags, etcd.key, "mirror-key", PATH, "FILE", "its private key"),
    FLAG(back_flags, etcd.user, "mirror-user", SECRET, "NAME[:PASSWORD]",
         "an etcd user with the root role"),
    FLAG(back_flags, etcd.password_file, "mirror-password-file", PATH, "FILE",
         "file with that user's password"),
    FLAGS_END,
};

static const struct command back_command = {
    .name = "back",
    .what = "make an etcd follow t4 with equal revisions",
    .usage = "[--FLAG=VALUE]... ETCD",
    .text =
        "ETCD is an endpoint of the old cluster, or of one that was restored from a "
        "snapshot\n"
        "of t4.  No client may write to it.  Without --finish, this runs until Ctrl-C.\n",
    .flags = back_flags,
    .flags_bytes = sizeof(struct back_flags),
    .takes = TAKES_CLIENT_FLAGS | GIVES_ADVICE,
    .least = 1,
    .most = 1,
    .ask = back,
};

const struct command mirror_command = {
    .name = "mirror",
    .what = "take over from a live etcd, or go back to one",
    .subcommand = (const struct command *const[]){&mirror_status_command,
                                                  &promote_command, &back_command, NULL},
};
