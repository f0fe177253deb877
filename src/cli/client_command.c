/*
 * client_command.c - flags, credentials and sessions of the client commands.
 *
 * Runs on: the main thread, unless a command that asks on other threads shows progress meanwhile.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/client_command.h"

#include <signal.h>
#include <stdatomic.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "base/env/env.h"
#include "cli/context.h"
#include "cli/endpoints.h"
#include "cli/kubeadm.h"
#include "cli/named_branch.h"
#include "cli/password.h"
#include "cli/target.h"
#include "cli/unused.h"
#include "cli/words.h"
#include "fleet/catalog/record.h"
#include "server/progress.h"
#include "server/run.h"
#include "tools/cert/cert.h"

/* etcdctl's global flags with its defaults, plus selectors and secrets in files. */
const struct flag client_flags[] = {
    OUTPUT_FLAGS(ANSWER_FORMS, "output format: simple, json, fields, table or protobuf"),
    FLAG(client_flags, endpoints, "endpoints", TEXT, "LIST",
         "host:port, http://host:port, https://host:port or unix:PATH; with several, "
         "separated by commas, the first that responds is used",
         .default_text = CLIENT_DEFAULT_ENDPOINT, .variable = "T4_ENDPOINTS"),
    FLAG(client_flags, context, "context", NAME, "NAME",
         "take the endpoints and credentials from this entry of t4 context list",
         .variable = "T4_CONTEXT"),
    FLAG(client_flags, branch, "branch", NAME, "NAME", "work on this branch",
         .variable = "T4_BRANCH"),
    FLAG(client_flags, database, "database", NAME, "NAME",
         "work on this database of a fleet", .variable = "T4_DATABASE"),
    FLAG(client_flags, command_timeout_ns, "command-timeout", DURATION, "TIME",
         "how long to wait for a response", .default_text = "5s"),
    FLAG(client_flags, dial_timeout_ns, "dial-timeout", DURATION, "TIME",
         "how long to try each endpoint; applies if there are several, or if this flag "
         "is given",
         .default_text = "2s"),
    SWITCH(client_flags, hex, "hex",
           "print keys and values as \\x61\\x62 (simple), ids in hexadecimal (fields)"),
    FLAG(client_flags, keepalive_time_ns, "keepalive-time", DURATION, "TIME",
         "ping the server after this much idle time; values below 10s count as 10s",
         .default_text = "2s"),
    FLAG(client_flags, keepalive_timeout_ns, "keepalive-timeout", DURATION, "TIME",
         "drop the connection if a ping is not answered within this time",
         .default_text = "6s"),
    FLAG(client_flags, max_request_bytes, "max-request-bytes", NUMBER, "SIZE",
         "largest request to send; 0: no limit", .default_text = "0"),
    FLAG(client_flags, max_receive_bytes, "max-recv-bytes", NUMBER, "SIZE",
         "largest response to accept; 0: no limit", .default_text = "0"),
    SWITCH(client_flags, debug, "debug", "log each call on standard error"),
    FLAG(client_flags, cacert, "cacert", PATH, "FILE",
         "verify the server against these CAs instead of the system's",
         .variable = "T4_CACERT", .not_with = "insecure-skip-tls-verify"),
    FLAG(client_flags, cert, "cert", PATH, "FILE",
         "the client certificate; for NAME.pem from t4 cert, --key and --cacert default "
         "to the files beside it",
         .variable = "T4_CERT"),
    FLAG(client_flags, key, "key", PATH, "FILE",
         "its private key, unless --cert contains it", .variable = "T4_KEY"),
    FLAG(client_flags, key_password_file, "key-password-file", PATH, "FILE",
         "file with the passphrase of that key", .variable = "T4_KEY_PASSWORD_FILE",
         .only_with = "cert key"),
    SWITCH(client_flags, kubeadm, "kubeadm",
           "on a control-plane machine: default to localhost:2379 and kubeadm's "
           "certificates",
           .variable = "T4_KUBEADM"),
    FLAG(client_flags, kubeadm_dir, "kubeadm-dir", PATH, "DIR",
         "kubeadm's certificatesDir; implies --kubeadm", .default_text = KUBEADM_DIR,
         .variable = "T4_KUBEADM_DIR"),
    SWITCH(client_flags, skip_verify, "insecure-skip-tls-verify",
           "use TLS without verifying the server"),
    SWITCH(client_flags, insecure_transport, "insecure-transport",
           "if false, host:port uses TLS even without a certificate flag",
           .default_text = "true"),
    FLAG(client_flags, user, "user", SECRET, "NAME[:PASSWORD]",
         "log in as this user; prompts for the password if none is given",
         .variable = "T4_USER", .not_with = "auth-jwt-token token-file"),
    FLAG(client_flags, password_file, "password-file", PATH, "FILE",
         "read the password from the first line of this file; - is standard input",
         .variable = "T4_PASSWORD_FILE",
         .not_with = "password auth-jwt-token token-file"),
    FLAG(client_flags, password, "password", SECRET, "PASSWORD",
         "the password; the prompt, a file or the variable is safer",
         .variable = "T4_PASSWORD", .not_with = "auth-jwt-token token-file"),
    FLAG(client_flags, token, "auth-jwt-token", SECRET, "TOKEN",
         "send this token instead of logging in", .variable = "T4_JWT_TOKEN",
         .not_with = "token-file"),
    FLAG(client_flags, token_file, "token-file", PATH, "FILE",
         "send the token in this file instead of logging in",
         .variable = "T4_TOKEN_FILE"),
    /* Hidden: these are refused or have no effect. */
    FLAG(client_flags, absent, "discovery-srv", TEXT, "DOMAIN", NULL, .letter = 'd'),
    FLAG(client_flags, absent, "discovery-srv-name", TEXT, "NAME", NULL),
    SWITCH(client_flags, ignored, "insecure-discovery", NULL,
           .only_with = "discovery-srv"),
    FLAGS_END,
};

int
client_flags_check(const struct invocation *v)
{
    if (v->client.write_out ==
        ((v->command->takes & PRINTS_TABLE) != 0 ? ANSWER_PROTOBUF : ANSWER_TABLE))
        return misused(v, "choose another format",
                       "this command does not support --write-out=%s",
                       v->client.write_out == ANSWER_TABLE ? "table" : "protobuf");
    if (v->client.command_timeout_ns == 0)
        return misused(v, "valid: a duration such as 500ms or 5s",
                       "invalid value \"0\" for --command-timeout");
    warn_of_unused_format(v);
    return EXIT_OK;
}

/* --- credentials -------------------------------------------------------------------- */

/* Scripts pass empty values for "none", and etcdctl accepts that. */
static const char *
nonempty(const char *text)
{
    return text != NULL && text[0] != '\0' ? text : NULL;
}

/* A flag overrides the variables of its alternatives too. */
static void
choose_identity(struct invocation *v)
{
    struct client_flags *f = &v->client;
    bool typed_user, in_user;

    f->user = nonempty(f->user);
    f->password = nonempty(f->password);
    f->token = nonempty(f->token);
    typed_user = f->user != NULL && client_flag_typed(v, "user");
    in_user = typed_user && strchr(f->user, ':') != NULL;
    if (typed_user && !client_flag_typed(v, "auth-jwt-token"))
        f->token = NULL;
    if ((in_user || client_flag_typed(v, "password-file")) &&
        !client_flag_typed(v, "password"))
        f->password = NULL;
    if (in_user && !client_flag_typed(v, "password-file"))
        f->password_file = NULL;
    f->token_file = nonempty(f->token_file);
    if ((typed_user || client_flag_typed(v, "auth-jwt-token")) &&
        !client_flag_typed(v, "token-file"))
        f->token_file = NULL;
    if (f->token != NULL || f->token_file != NULL)
        f->user = NULL;
}

static t4_status
load_password(struct invocation *v, struct error *error)
{
    struct client_flags *f = &v->client;
    const char *colon = strchr(f->user, ':');
    t4_status status;

    if (f->password_file != NULL)
        return password_read(v->pool, f->password_file, &f->password, error);
    if (colon != NULL) {
        size_t n = (size_t)(colon - f->user);

        f->password = colon + 1;
        f->user = memcpy(pool_alloc(v->pool, n + 1), f->user, n);
        return T4_OK;
    }
    status = password_prompt(v->pool, "Password: ", &f->password, error);
    if (status == T4_E_NOTFOUND)
        error_hint(error,
                   "set T4_PASSWORD, or use --password-file=FILE (- is standard input)");
    return status;
}

static bool
find_tls(void *arg, const char *endpoint)
{
    *(bool *)arg = !name_matches("http://* unix:*", endpoint);
    return !*(bool *)arg;
}

/* Whoever gives a certificate believes that the connection is encrypted. */
static void
warn_if_plain(const struct invocation *v)
{
    static const char *const flags[] = {"cacert", "cert", "insecure-skip-tls-verify"};
    bool uses_tls = false;

    endpoints_each(v->client.endpoints, v->environment, find_tls, &uses_tls,
                   &(struct error){0});
    for (size_t i = 0; !uses_tls && i < sizeof flags / sizeof flags[0]; i++)
        if (client_flag_typed(v, flags[i]))
            command_warn(
                v,
                "--%s has no effect, because http:// and unix: endpoints do not use TLS",
                flags[i]);
}

/*
 * Finds NAME.key and ca.pem beside NAME.pem, where t4 cert puts them.  This applies only to a
 * certificate that is unusable alone, so it changes no command that works without it.  If
 * ca.pem is missing, loading fails instead of trusting the system's CAs.
 */
static void
complete_certificate(struct invocation *v)
{
    struct client_flags *f = &v->client;
    const char *key, *slash;

    if (f->cert == NULL || f->key != NULL || !name_matches("*.pem", f->cert))
        return;
    key = pool_printf(v->pool, "%.*skey", (int)(strlen(f->cert) - 3), f->cert);
    if (access(key, F_OK) != 0 || !certificate_lacks_key(f->cert))
        return;
    f->key = key;
    slash = strrchr(f->cert, '/');
    if (f->cacert == NULL && !f->skip_verify)
        f->cacert = pool_printf(v->pool, "%.*sca.pem",
                                slash != NULL ? (int)(slash + 1 - f->cert) : 0, f->cert);
}

int
client_credentials_load(struct invocation *v)
{
    struct client_flags *f = &v->client;
    struct error error = {0};
    t4_status status = T4_OK;

    if (f->absent != NULL)
        return misused(v, "use --endpoints=LIST",
                       "--discovery-srv needs DNS discovery, which t4 does not support");
    choose_identity(v);
    if (f->user == NULL && f->token == NULL && f->token_file == NULL &&
        ((f->password != NULL && client_flag_typed(v, "password")) ||
         client_flag_typed(v, "password-file")))
        return misused(v, "add --user=NAME", "a password needs a user");
    complete_certificate(v);
    if (f->cacert != NULL || f->cert != NULL || f->key != NULL || f->skip_verify ||
        !f->insecure_transport)
        status = tls_client_new(&(struct tls_client_options){f->cacert, f->cert, f->key,
                                                             f->key_password_file,
                                                             f->skip_verify, NULL},
                                &f->tls, &error);
    if (status == T4_OK && f->tls != NULL)
        warn_if_plain(v);
    if (status == T4_OK && f->user != NULL && f->password == NULL)
        status = load_password(v, &error);
    return status == T4_OK ? EXIT_OK : complain(v, &error, EXIT_USAGE);
}

/* --- sessions ------------------------------------------------------------------------------ */

struct client_options
client_options_of(const struct invocation *v)
{
    const struct client_flags *f = &v->client;

    return (struct client_options){
        .keepalive_time_ns = (uint64_t)f->keepalive_time_ns,
        .keepalive_timeout_ns = (uint64_t)f->keepalive_timeout_ns,
        .max_send_bytes = f->max_request_bytes,
        .max_receive_bytes = f->max_receive_bytes,
        .setup_timeout_ns = (uint64_t)f->command_timeout_ns,
        .tls = f->tls,
        .user = f->user,
        .password = f->password,
        .token = f->token,
        .token_file = f->token_file,
        .via = "command",
        .check_endpoint = context_check_endpoint,
        .check_arg = v,
        .database = f->database,
        .branch = named_branch_header(v),
    };
}

int
client_session_run(struct invocation *v)
{
    struct client_session s = {
        .v = v,
        .style = {.form = (enum answer_form)v->client.write_out, .hex = v->client.hex}};
    int status = client_flags_check(v);

    if (status == EXIT_OK)
        status = client_credentials_load(v);
    if (status == EXIT_OK) {
        s.queue = client_queue_new();
        status = v->command->ask(&s);
        client_free(s.client);
        client_queue_free(s.queue);
    }
    return status;
}

bool
client_session_connect(struct client_session *s)
{
    struct error error = {0};

    if (s->client == NULL &&
        endpoints_connect(s->v, s->queue, &s->client, &error) != T4_OK)
        s->status = complain(s->v, &error,
                             error.status == T4_E_INVALID ? EXIT_USAGE : EXIT_FAILED);
    return s->client != NULL;
}

bool
client_session_reconnect(struct client_session *s, uint64_t deadline_ns)
{
    const struct timespec pause = {.tv_nsec = CLIENT_LOOK_NS};

    while (!client_interrupted()) {
        struct error error = {0};
        t4_status status;

        nanosleep(&pause, NULL);
        status = endpoints_connect_next(s->v, s->queue, &s->client, &error);
        if (status == T4_OK)
            break;
        if ((status != T4_E_UNAVAILABLE && status != T4_E_TIMEOUT) ||
            posix_now_ns() > deadline_ns) {
            s->status = complain(s->v, &error, EXIT_FAILED);
            return false;
        }
    }
    return true;
}

void *
client_session_ask(struct client_session *s, const char *method, const void *request,
                   const ProtobufCMessageDescriptor *answer)
{
    struct error error = {0};
    void *out = NULL;

    if (client_session_connect(s) &&
        client_session_call(s, s->client, method, request, answer, &out, &error) != 0)
        s->status = complain(s->v, &error, EXIT_FAILED);
    return out;
}

/* The members of a fleet are those of its catalog, which is always awake. */
static bool
turns_to_catalog(const struct invocation *v, struct client *c, const struct error *error)
{
    if (error->cause != CAUSE_NO_DATABASE || named_branch(v) != NULL ||
        !name_matches("endpoint* member* move-leader alarm* defrag usage*list", v->name))
        return false;
    if (name_matches("alarm* defrag", v->name) && notes_are_shown())
        fprintf(stderr,
                "t4 %s: this applies only to the fleet's catalog; --database selects a "
                "tenant\n",
                v->name);
    client_select_database(c, FLEET_CATALOG);
    return true;
}

static int
ask_with_progress(struct client_session *s, struct client *c, const char *method,
                  const void *request, const ProtobufCMessageDescriptor *answer,
                  void *out, struct error *error)
{
    bool has_begun = progress_begin_wait();
    int code = client_ask(c, method, request, answer,
                          (uint64_t)s->v->client.command_timeout_ns, out, error);

    if (has_begun)
        progress_end();
    return code;
}

int
client_session_call(struct client_session *s, struct client *c, const char *method,
                    const void *request, const ProtobufCMessageDescriptor *answer,
                    void *out, struct error *error)
{
    struct env *env = env_posix();
    uint64_t began = env->boot_ns(env->state);
    int code = ask_with_progress(s, c, method, request, answer, out, error);

    if (code != 0 && turns_to_catalog(s->v, c, error)) {
        error_clear(error);
        code = ask_with_progress(s, c, method, request, answer, out, error);
    }
    if (s->v->client.debug)
        fprintf(stderr, "t4 %s: debug: %s of %s: code %d after %.3f ms\n", s->v->name,
                method, client_endpoint(c), code,
                (double)(env->boot_ns(env->state) - began) / 1e6);
    return code;
}

void
client_free_answer(void *message)
{
    protobuf_c_message_free_unpacked(message, NULL);
}

/* --- signals ------------------------------------------------------------------------------- */

static _Atomic bool interrupted; /* the handler may run on one of gRPC's threads */

static void
interrupt(int)
{
    atomic_store(&interrupted, true);
}

void
client_catch_signals(void)
{
    struct sigaction action = {.sa_handler = interrupt};

    sigaction(SIGINT, &action, NULL);
    sigaction(SIGTERM, &action, NULL);
}

bool
client_interrupted(void)
{
    return atomic_load(&interrupted);
}
