/*
 * run.c - `t4 run`: starts the parts in order, waits for a signal, and stops them.
 *
 * Startup: options -> logging -> metrics and health -> bind the client addresses ->
 * engine plugin -> store -> snapshot (with --from-snapshot) -> node (locks the data
 * directory, recovers, takes the lead) -> gRPC. Whatever can fail comes before taking the
 * lead, so that a failed start does not depose a working server.
 *
 * Shutdown: report not ready -> drain gRPC (within --shutdown-grace) -> node -> plugins
 * -> metrics and health.
 *
 * Only the main thread receives signals. SIGTERM, SIGINT and SIGHUP:
 *   while starting    exit at once. Nothing has been acknowledged, and recovery may be
 *                     interrupted anywhere (I4).
 *   while serving     begin the shutdown.
 *   while stopping    exit at once, with a failure status, if it is the second one from
 *                     outside. A removed member stops by sending itself SIGTERM.
 * Other signals:
 *   SIGNAL_VACANT     we send this to ourselves when we are deposed and no server leads
 *                     any more. Everything except metrics and health restarts.
 *   SIGUSR1, SIGUSR2  hold and release the sync thread if T4_TEST_HOLD_SYNC=1. Otherwise
 *                     they are ignored.
 *
 * Invariant: after a fatal error in the node, the process exits without writing anything
 * more (I2).
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/run.h"
#include "base/env/coarse.h"
#include "base/usage/usage.h"
#include "server/auto_tls.h"
#include "server/crash.h"

#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "api/console/console.h"
#include "api/grpc/grpc.h"
#include "api/http/http.h"
#include "api/listen/listen.h"
#include "api/otlp/otlp.h"
#include "api/rest/rest.h"
#include "api/tls/tls.h"
#include "auth/jwt.h"
#include "base/env/ending.h"
#include "base/env/env.h"
#include "base/flag_names.h"
#include "base/log.h"
#include "base/log_writer.h"
#include "base/scale.h"
#include "base/shortage.h"
#include "base/units.h"
#include "doctor/doctor.h"
#include "fleet/fleet.h"
#include "fleet/rotation/watch.h"
#include "log/leadership/prefix_guard.h"
#include "mirror/mirror.h"
#include "node/cluster.h"
#include "node/fitness.h"
#include "node/mirror.h"
#include "plugin/backends/backends.h"
#include "plugin/store_requests.h"
#include "recover/reseed/reseed.h"
#include "server/addresses.h"
#include "server/descriptors.h"
#include "server/emptied.h"
#include "server/etcd_flags.h"
#include "server/exposure.h"
#include "server/first_start.h"
#include "server/fleet_start.h"
#include "server/from_snapshot.h"
#include "server/memory_plan.h"
#include "server/move_at_start.h"
#include "server/options.h"
#include "server/owner.h"
#include "server/peers.h"
#include "server/progress.h"
#include "server/role.h"
#include "server/scripts.h"
#include "server/systemd.h"
#include "server/tasks.h"
#include "service/service.h"
#include "sites/standby/standby.h"

/* We close a connection that has not revealed its protocol by then. */
#define GREETING_NS (10 * SECOND)
/*
 * After this much silence we send our HTTP/2 SETTINGS first: some clients wait for them.
 */
#define SILENCE_NS (1 * SECOND)
/* Added to --max-request-memory per connection: its idle state and a small request. */
#define CONNECTION_BYTES 32768u
/* How long a service manager waits for a server that has started, but is not ready. */
#define READY_PATIENCE_NS (5 * SECOND)
#define LOOP_DESCRIPTORS                                                                 \
    3u /* of each polling thread; the reserve for files has the first's */

struct server {
    struct run_options options;
    struct memory_plan memory;
    struct reseeder *reseeder;
    struct doctor *doctor;
    struct key_watch *keys;
    struct usage *usage;
    struct listen *listen;
    struct tls *tls; /* NULL without TLS */
    uint32_t max_connections;
    uint32_t max_relays; /* HTTP connections of clients over TLS */
    struct http_server *http;
    struct backends backends;
    struct token_format *jwt;    /* NULL: simple tokens */
    struct error no_auth_plugin; /* why backends has none */
    struct audit_file *audit;
    struct tracer *tracer; /* NULL unless tracing is on */
    struct node_options node_options;
    struct format_holds format_holds;
    struct node *node;
    struct service *service;
    struct fleet *_Atomic fleet;
    struct addresses *addresses; /* of the fleet's databases */
    struct catalog *catalog;     /* NULL without --fleet */
    struct rest *rest;
    struct rest_tasks *tasks;
    struct grpc_api *api;
    struct peers *peers;     /* NULL without --peer-listen */
    struct mirror *mirror;   /* NULL unless the database mirrors etcd */
    bool lacks_branch;       /* a standby has not copied --branch yet */
    struct standby *standby; /* NULL on a primary */
    struct site_watch *role;
    struct site_object site; /* as of the last opening */
    bool was_refused;        /* the node did not open */
    _Atomic bool serves, said_ready;
    enum { AWAITS_NOTHING, AWAITS_READY, AWAITS_LATE } awaits; /* await_ready() */
    uint64_t serves_since_ns;
    _Atomic bool has_service; /* the node's threads may use it */
    bool returns;             /* started again after it was deposed */
    bool was_asked_to_stop;   /* by a signal from outside */
    bool has_failed_for_good; /* another start would fail in the same way */
    bool has_applied_users;   /* a rejoin must not undo a later auth disable */
    users_applier *apply_users;
};

/*
 * A mirror of `t4 etcd` becomes a member within its process.  A kubelet needs over half a minute
 * to replace the pod that its API server depends on.
 */
static bool
is_promoted_to_member(const struct server *s)
{
    return s->peers == NULL && s->standby == NULL &&
           s->options.set.peers.listen != NULL &&
           node_mirror_record(s->node).phase >= MIRROR_PROMOTED;
}

static void
report(const struct error *e)
{
    if (e->hint[0] != '\0')
        LOG_ERROR(e->message, "hint", e->hint, NULL);
    else
        LOG_ERROR(e->message, NULL);
}

/* --- readiness ---------------------------------------------------------------------- */

/* "127.0.0.1:3379,unix:/path" */
static void
append_addresses(struct buffer *out, const struct address *addresses, size_t n)
{
    char text[ADDRESS_TEXT_BYTES];

    for (size_t i = 0; i < n; i++) {
        address_format(&addresses[i], text, sizeof text);
        if (i > 0)
            buffer_append_u8(out, ',');
        buffer_append(out, text, strlen(text));
    }
    buffer_append_u8(out, '\0');
}

/* Logs where to connect. */
static void
log_serving(struct server *s, const char *message)
{
    const struct run_options *o = &s->options;
    struct buffer endpoints = {0}, metrics = {0};
    struct node_status status;

    append_addresses(&endpoints, o->listen, o->n_listen);
    append_addresses(&metrics, o->metrics, o->n_metrics);
    node_status(s->node, &status);
    LOG_INFO(message, "endpoints", (const char *)endpoints.data, "revision",
             log_i64(status.revision).text, "data_dir", o->set.place.data_dir, "engine",
             status.engine_name, "metrics",
             o->n_metrics > 0 ? (const char *)metrics.data : "off",
             s->standby != NULL ? "role" : NULL, "standby", NULL);
    buffer_free(&endpoints);
    buffer_free(&metrics);
}

/* Logs "ready" the first time that /readyz and gRPC's health check would pass.  Any thread. */
static bool
has_been_ready(struct server *s)
{
    if (s->serves && !s->said_ready && service_is_ready(s->service) &&
        !atomic_exchange(&s->said_ready, true))
        /* Programs that start etcd wait for this line of its log. */
        log_serving(s,
                    s->options.etcd != NULL ? "ready to serve client requests" : "ready");
    return s->said_ready;
}

static void
notify_started(const struct run_options *o, bool is_ready)
{
    struct buffer endpoints = {0};
    char text[600];

    append_addresses(&endpoints, o->listen, o->n_listen);
    snprintf(text, sizeof text, "READY=1\nSTATUS=%s %s",
             is_ready ? "Serving" : "Not ready; t4 status says why. Listening on",
             (const char *)endpoints.data);
    systemd_notify(text);
    buffer_free(&endpoints);
}

/*
 * Looks whether a server that has started is ready; no event tells that of a standby or a mirror.
 * Returns the time until the next look, or 0 for none.
 *
 * systemd does not wait for long.  The first of three voters needs a second one, whose start may
 * come after this one in a script, and a boot must not hang on an outage of the store.
 */
static uint64_t
await_ready(struct server *s)
{
    if (s->awaits != AWAITS_NOTHING && has_been_ready(s)) {
        notify_started(&s->options, true);
        s->awaits = AWAITS_NOTHING;
    } else if (s->awaits == AWAITS_READY &&
               env_now_ns(env_posix()) - s->serves_since_ns >= READY_PATIENCE_NS) {
        if (s->options.set.peers.listen != NULL)
            log_serving(s, "serving reads only");
        notify_started(&s->options, false);
        s->awaits = AWAITS_LATE;
    }
    return s->awaits == AWAITS_NOTHING ? 0
           : s->awaits == AWAITS_READY ? 20 * MILLISECOND
                                       : 200 * MILLISECOND;
}

#define SIGNAL_VACANT SIGRTMIN
#define SIGNAL_SCRIPTS (SIGRTMIN + 1) /* stops a script inside a slow instruction */

/* --- signals ------------------------------------------------------------------------ */

/* Arguments for exit_at_once(), set before the signals are unblocked. */
static volatile sig_atomic_t exit_status_on_signal;
static const char *volatile words_on_signal;
static volatile sig_atomic_t stops_unasked; /* so the next signal is only the first */

static bool
is_from_outside(const siginfo_t *info)
{
    return info->si_code != SI_USER || info->si_pid != getpid();
}

static void
exit_at_once(int, siginfo_t *info, void *)
{
    if (!is_from_outside(info))
        return;
    if (stops_unasked) {
        stops_unasked = false;
        return;
    }
    log_writer_last_words(words_on_signal);
    ending_now(exit_status_on_signal);
}

/* The gRPC library aborts silently when malloc() fails. */
static void
say_abort(int)
{
    log_writer_last_words("t4: ended by abort(): the line above says why; if there is "
                          "none, a library ran out of memory\n");
}

static void
set_of_stop_signals(sigset_t *set)
{
    sigemptyset(set);
    sigaddset(set, SIGTERM);
    sigaddset(set, SIGINT);
    sigaddset(set, SIGHUP);
}

static bool
is_test_switch_on(const char *name)
{
    const char *value = getenv(name);

    return value != NULL && strcmp(value, "1") == 0;
}

/* Called before any other thread exists, so that all of them inherit the mask. */
static void
prepare_signals(void)
{
    const int stop[] = {SIGTERM, SIGINT, SIGHUP};
    struct sigaction action = {.sa_sigaction = exit_at_once,
                               .sa_flags = SA_SIGINFO | SA_RESTART},
                     old;
    sigset_t set;

    for (size_t i = 0; i < sizeof stop / sizeof stop[0]; i++) {
        /* Leave SIGHUP ignored under nohup(1). */
        if (stop[i] == SIGHUP && sigaction(SIGHUP, NULL, &old) == 0 &&
            old.sa_handler == SIG_IGN)
            continue;
        sigaction(stop[i], &action, NULL);
    }
    signal(SIGPIPE, SIG_IGN);
    signal(SIGABRT, say_abort);
    set_of_stop_signals(&set);
    sigaddset(&set, SIGNAL_VACANT);
    if (is_test_switch_on("T4_TEST_HOLD_SYNC")) {
        sigaddset(&set, SIGUSR1);
        sigaddset(&set, SIGUSR2);
    } else {
        signal(SIGUSR1, SIG_IGN);
        signal(SIGUSR2, SIG_IGN);
    }
    pthread_sigmask(SIG_BLOCK, &set, NULL);
}

/* Makes stop signals exit at once, with a preformatted log line that has no timestamp. */
static void
let_signals_exit(const struct run_options *o, int status, const char *text,
                 const char *json)
{
    sigset_t set;

    exit_status_on_signal = status;
    words_on_signal = o->set.process.log_format == LOG_FORM_JSON ? json : text;
    set_of_stop_signals(&set);
    pthread_sigmask(SIG_UNBLOCK, &set, NULL);
}

/* Even the first step of a start may wait for a name server. */
static void
let_signals_end_start(const struct run_options *o)
{
    let_signals_exit(o, EXIT_OK,
                     "stopped while starting; run the same command to resume\n",
                     "{\"level\":\"info\",\"message\":\"stopped while starting; run the "
                     "same command to resume\"}\n");
}

static void
hold_signals(void)
{
    sigset_t set;

    set_of_stop_signals(&set);
    pthread_sigmask(SIG_BLOCK, &set, NULL);
}

/*
 * Feeds systemd's watchdog, unless a call to the disk has held up writes for a whole interval.
 * Returns the time until the next try, which is short then, because the call may still return.
 *
 * Only the server's own database counts, so that no tenant or branch can end all others. A server
 * that has the last copy of its data must stay up for a snapshot.
 */
static uint64_t
feed_watchdog(struct server *s, uint64_t every)
{
    struct node_status status;
    struct disk_view disk;

    node_status(s->node,
                &status); /* it proves that the commit pipeline's locks are not stuck */
    node_look_at_disk(s->node, &disk);
    if (disk.is_hung && disk.pending_ns >= every && !disk.is_gone)
        return every / 8;
    systemd_notify("WATCHDOG=1");
    return every;
}

/* Waits for a signal.  Meanwhile it reports readiness, and feeds systemd's watchdog. */
static int
next_signal(struct server *s, const sigset_t *set, siginfo_t *info)
{
    uint64_t every = systemd_watchdog_ns();

    for (;;) {
        uint64_t look_ns = await_ready(s);
        uint64_t feed_ns = every > 0 ? feed_watchdog(s, every) : 0;
        uint64_t ns =
            look_ns > 0 && (feed_ns == 0 || look_ns < feed_ns) ? look_ns : feed_ns;
        const struct timespec wait = {(time_t)(ns / SECOND), (long)(ns % SECOND)};
        int number = ns > 0 ? sigtimedwait(set, info, &wait) : sigwaitinfo(set, info);

        if (number > 0)
            return number;
    }
}

/* Waits until the server must stop. Returns true if it should then restart. */
static bool
wait_for_stop(struct server *s)
{
    bool hold = is_test_switch_on("T4_TEST_HOLD_SYNC");
    siginfo_t info;
    sigset_t set;
    int number;

    set_of_stop_signals(&set);
    sigaddset(&set, SIGNAL_VACANT);
    if (hold) {
        sigaddset(&set, SIGUSR1);
        sigaddset(&set, SIGUSR2);
    }
    for (;;) {
        number = next_signal(s, &set, &info);
        if (number == SIGUSR1 || number == SIGUSR2) {
            node_hold_sync(s->node, number == SIGUSR1);
            LOG_WARN(number == SIGUSR1 ? "test: the log's sync is held"
                                       : "test: the log's sync is released",
                     NULL);
            continue;
        }
        if (number == SIGNAL_VACANT && s->peers == NULL && node_leads(s->node) &&
            !is_promoted_to_member(s) &&
            !role_is_outdated(s->role, &(struct site_object){0}))
            continue; /* we did not send it */
        if (number == SIGNAL_VACANT)
            return true;
        s->was_asked_to_stop = is_from_outside(&info);
        LOG_INFO("stopping", "signal", sigabbrev_np(number), NULL);
        return false;
    }
}

/* --- starting ----------------------------------------------------------------------- */

/* On any thread. */
static void
fatal(void *, const struct error *error)
{
    report(error);
    log_writer_flush();
    emptied_clean_up();
    ending_now(EXIT_FAILED);
}

/* Runs on the store thread, possibly during startup. */
static void
leading(void *arg)
{
    struct server *s = arg;

    if (atomic_load(&s->has_service))
        server_scripts_reload(s->service, &s->options.set.script);
    has_been_ready(s);
}

static void
lock_wanted(void *server)
{
    role_doubt(((struct server *)server)->role);
}

/* Another server leads. We keep running, so that an operator can see why. */
static void
deposed(void *arg, const struct error *why)
{
    struct server *s = arg;
    struct fleet *fleet = s->fleet;

    LOG_ERROR("deposed: writes are refused; only old state can be read here", "reason",
              why->message, "hint", why->hint, NULL);
    if (fleet != NULL)
        fleet_depose(fleet);
    role_doubt(s->role);
}

/* Runs on a node thread, which cannot stop the node itself. */
static void
vacant(void *)
{
    kill(getpid(), SIGNAL_VACANT);
}

static void
set_state(struct server *s, enum http_state state, const char *reason)
{
    struct renamed_text room;
    char status[300];

    if (reason != NULL)
        reason = flag_names_apply(reason, &room);
    if (state != HTTP_READY) {
        atomic_store(&s->serves, false);
        s->awaits = AWAITS_NOTHING;
    }
    if (s->http != NULL)
        http_set_state(s->http, state, reason);
    if (state != HTTP_STARTING)
        progress_end();
    if (state == HTTP_STARTING) {
        progress_show("%s", reason);
        snprintf(status, sizeof status, "STATUS=Starting: %.280s", reason);
        systemd_notify(status);
    }
}

/* On the accepting thread.  Unlike t4 run, etcd asks probes for a client's certificate. */
static enum tls_for
purpose_of(const struct server *s, enum listen_for which, int fd)
{
    if (which == LISTEN_FOR_PROBES)
        return s->options.etcd != NULL ? TLS_FOR_CERTIFIED_PROBES : TLS_FOR_PROBES;
    return listen_is_http_only(s->listen, fd) ? TLS_FOR_HTTP_CLIENTS : TLS_FOR_CLIENTS;
}

static enum http_door
door_for(enum tls_for purpose)
{
    return purpose == TLS_FOR_CLIENTS        ? HTTP_DOOR_BESIDE_GRPC
           : purpose == TLS_FOR_HTTP_CLIENTS ? HTTP_DOOR_ALONE
                                             : HTTP_DOOR_PROBES;
}

/* On the accepting thread. */
static void
take_http(void *arg, enum listen_for which, int fd)
{
    struct server *s = arg;
    const struct peer_origin origin = {.listener = listen_database(s->listen, fd)};

    http_add_connection(s->http, door_for(purpose_of(s, which, fd)), fd,
                        peer_new_from(fd, "", &origin));
}

static void
take_grpc(void *arg, enum listen_for, int fd)
{
    struct server *s = arg;

    grpc_api_connect(s->api, fd, listen_database(s->listen, fd));
}

/* On the accepting thread. */
static void
take_tls(void *arg, enum listen_for which, int fd)
{
    struct server *s = arg;

    tls_accept(s->tls, purpose_of(s, which, fd), fd, listen_database(s->listen, fd));
}

/* On the thread of TLS, as the next one. */
static void
take_plain(void *arg, enum tls_for purpose, int fd, struct peer *peer)
{
    struct server *s = arg;

    http_add_connection(s->http, door_for(purpose), fd, peer);
}

static void
take_session(void *arg, int fd, struct tls_session *session)
{
    struct server *s = arg;

    grpc_api_connect_tls(s->api, fd, session);
}

static t4_status
open_addresses(struct server *s, enum listen_for which, const struct address *addresses,
               size_t n, const char *flag, struct error *error)
{
    t4_status st = T4_OK;

    for (size_t i = 0; i < n && st == T4_OK; i++) {
        const struct listen_address a = {addresses[i].host,
                                         addresses[i].port,
                                         addresses[i].fd,
                                         addresses[i].https,
                                         addresses[i].https && !addresses[i].http,
                                         addresses[i].http_only};

        st = listen_open(s->listen, which, &a,
                         a.http_only ? "listen-client-http-urls" : flag, error);
    }
    return st;
}

/* Scales the settings that still have their defaults to the available memory. */
static void
plan_memory(struct server *s)
{
    struct settings *set = &s->options.set;

    memory_plan(set->clients.memory_limit, &s->memory);
    set->database.memtable_bytes = scaled(s->memory.memtable);
    if (!s->options.upload_segment_given)
        set->lead.segment_bytes = s->memory.segment;
    if (!s->options.request_memory_given)
        set->grpc.memory_bytes = s->memory.requests;
}

/* The accounts outlive a node that is opened again, as the HTTP connections do. */
static void
start_usage(struct server *s)
{
    struct env *env = env_posix();
    uint64_t seed;

    env->random(env->state, &seed, sizeof seed);
    s->usage = usage_new(seed, coarse_now_ns);
    usage_set_limit(usage_server(s->usage), USAGE_WORK_MEMORY, s->memory.work);
    memory_plan_share(&s->memory, usage_server(s->usage));
}

static t4_status
start_tls(struct server *s, struct error *error)
{
    const struct tls_settings *set = &s->options.set.tls;
    t4_status st;

    if (set->cert_file == NULL)
        return T4_OK;
    st = tls_start(set, s->max_relays, take_plain, s, &s->tls, error);
    if (st != T4_OK)
        return st;
    http_add_metrics(s->http, tls_render_metrics, s->tls);
    listen_serve_tls(s->listen, take_tls, s);
    listen_pace_tls(s->listen, tls_is_busy, s->tls);
    return T4_OK;
}

/* HTTP may take three quarters of the connections, so that gRPC always has room. */
static t4_status
start_http_server(struct server *s, struct error *error)
{
    const struct settings *set = &s->options.set;
    const struct etcd_flags *etcd = s->options.etcd;
    struct http_options options = {
        .max_connections = s->max_connections - s->max_connections / 4,
        .usage = s->usage,
        .body_bytes = set->grpc.memory_bytes / 4,
        .response_bytes = s->memory.answers,
        .set = set,
        .is_like_etcd = etcd != NULL,
        .has_http_addresses = etcd != NULL && etcd->http_urls != NULL};

    if (set->tls.cert_file != NULL && options.max_connections > s->max_relays)
        options.max_connections = s->max_relays;
    return http_start(&options, &s->http, error);
}

static t4_status
start_http(struct server *s, struct error *error)
{
    const struct run_options *o = &s->options;
    struct listen_options options = {.greeting_ns = GREETING_NS,
                                     .silence_ns = SILENCE_NS,
                                     .unix_mode = o->set.clients.unix_mode,
                                     .unacknowledged_ns =
                                         o->set.grpc.keepalive_timeout_ns};
    uint32_t extra = (o->set.tls.cert_file != NULL ? TLS_EXTRA_DESCRIPTORS : 0) +
                     (o->set.peers.listen != NULL ? PEERS_DESCRIPTORS : 0) +
                     LOOP_DESCRIPTORS * (grpc_api_threads(&o->set.grpc) - 1);
    t4_status st;

    plan_memory(s);
    start_usage(s);
    st = descriptors_plan(o->set.clients.max_connections, extra, &s->max_connections,
                          error);
    if (o->set.clients.max_connections == 0 && s->max_connections > s->memory.connections)
        s->max_connections = s->memory.connections;
    if (st == T4_OK && o->set.tls.cert_file != NULL)
        s->max_relays =
            TLS_RELAYS + descriptors_plan_pairs(o->set.clients.max_connections, extra,
                                                &s->max_connections);
    options.max_connections = s->max_connections;
    options.usage = s->usage;
    usage_set_limit(usage_server(s->usage), USAGE_CONNECTIONS, s->max_connections);
    if (st == T4_OK)
        st = listen_start(&options, &s->listen, error);
    if (st == T4_OK)
        st = start_http_server(s, error);
    if (st != T4_OK)
        return st;
    http_add_metrics(s->http, listen_render_metrics, s->listen);
    http_add_metrics(s->http, store_requests_render, NULL);
    listen_serve_http(s->listen, take_http, s);
    st = auto_tls_issue(o, error);
    if (st == T4_OK)
        st = start_tls(s, error);
    if (st == T4_OK)
        st = open_addresses(s, LISTEN_FOR_PROBES, o->metrics, o->n_metrics,
                            "metrics-addr", error);
    return st == T4_OK ? listen_begin(s->listen, LISTEN_FOR_PROBES, error) : st;
}

static t4_status
start_tracing(struct server *s, struct error *error)
{
    t4_status st = otlp_start(&s->options.set, s->options.source, &s->tracer, error);

    if (s->tracer != NULL)
        http_add_metrics(s->http, otlp_render_metrics, s->tracer);
    return st;
}

/* A server whose database has authentication off may lack the default plugin. */
static t4_status
load_auth(struct server *s, struct error *error)
{
    const struct auth_settings *set = &s->options.set.auth;
    t4_status st = backends_load_auth(&s->backends, &s->options.backends, error);

    if (st == T4_E_NOTFOUND && s->backends.n_auth == 0 && set->plugin == NULL &&
        !set->trial) {
        s->no_auth_plugin = *error;
        st = T4_OK;
    }
    if (st == T4_OK && strcmp(set->token, "simple") != 0)
        st = jwt_open(set->token, &s->jwt, error);
    return st;
}

static t4_status
open_backends(struct server *s, struct error *error)
{
    const struct backends_options *options = &s->options.backends;
    t4_status st;

    set_state(s, HTTP_STARTING, "loading the storage engine's plugin");
    st = backends_load_engine(&s->backends, options, error);
    if (st == T4_OK)
        st = load_auth(s, error);
    if (st == T4_OK)
        st = backends_load_formats(&s->backends, options, error);
    if (st == T4_OK && s->options.set.auth.audit_log != NULL)
        st = audit_file_open(s->options.set.auth.audit_log,
                             s->options.set.fleet.enabled ? FLEET_CATALOG : NULL,
                             &s->audit, error);
    if (st != T4_OK)
        return st;
    set_state(s, HTTP_STARTING, "opening the object store");
    st = backends_open_store(&s->backends, options, error);
    s->lacks_branch = st == T4_E_NOTFOUND && s->backends.store != NULL &&
                      options->place.branch != NULL && site_follows(&s->site);
    return s->lacks_branch ? T4_OK : st;
}

static void
show_wait(void *s, const char *reason)
{
    set_state(s, HTTP_STARTING, reason);
}

/* Settles which database the node will find. */
static t4_status
prepare_data(struct server *s, struct error *error)
{
    struct run_options *o = &s->options;
    t4_status st = T4_OK;

    if (o->etcd != NULL && move_at_start_is_due(o)) {
        set_state(s, HTTP_STARTING, "moving the database to the object store");
        st = move_at_start(o, &s->backends, fatal, error);
    }
    if (st == T4_OK && o->etcd != NULL)
        st = first_start_admit(
            &(struct first_start){o, s->backends.store, s->peers, show_wait, s}, error);
    if (st == T4_OK && o->set.begin.from_snapshot != NULL) {
        set_state(s, HTTP_STARTING, "restoring the snapshot");
        st = from_snapshot(o, s->backends.store, error);
    }
    return st;
}

static t4_status
open_primary(void *server, const char *url, struct object_store **out,
             struct error *error)
{
    const struct server *s = server;
    t4_status st = role_other_url(&s->options, &s->site, &url, error);

    return st == T4_OK ? role_open_other(&s->options, url, out, error) : st;
}

static void
start_standby(struct server *s)
{
    const char *primary;
    struct error why;

    role_other_url(&s->options, &s->site, &primary,
                   &why); /* the copier reports a failure */
    s->standby = standby_start(&(struct standby_options){
        env_posix(), &s->options.set, s->backends.store, primary, open_primary, s});
    while (standby_wait_for_copy(s->standby, &why) == T4_E_BUSY)
        set_state(s, HTTP_STARTING, why.message);
}

static bool
wants_majority(const struct server *s)
{
    return s->peers != NULL && s->options.set.peers.elections == NODE_ELECTIONS_MAJORITY;
}

/* A new standby waits for its store, here as in the later steps. */
static t4_status
check_fleet_prefix(struct server *s, struct error *error)
{
    const struct timespec pause = {.tv_nsec = 500000000};

    for (;; nanosleep(&pause, NULL)) {
        t4_status st = fleet_check_prefix(&s->options, wants_majority(s), error);

        if (s->options.set.standby.source == NULL || !object_is_passing(st))
            return st;
        set_state(s, HTTP_STARTING, error->message);
    }
}

static t4_status
open_node(struct server *s, struct error *error)
{
    const struct settings *set = &s->options.set;
    struct node_options options;
    t4_status st;

    node_options_default(&options);
    node_options_take(&options, set);
    options.data_dir = options.server_dir = s->options.own_dir;
    options.usage = s->usage;
    options.backlog_bytes = s->memory.backlog;
    options.watch_bytes = s->memory.watches;
    options.hydration_bytes = s->memory.hydration;
    options.env = env_posix();
    options.script.signal = (uint64_t)SIGNAL_SCRIPTS;
    options.name = set->clients.node_id;
    options.advertise_urls = set->clients.advertise_urls;
    if (s->backends.engine_plugin != NULL) {
        options.engine_ops = &s->backends.engine_ops;
        options.engine_plugin = plugin_state(s->backends.engine_plugin);
    }
    options.store = s->backends.store;
    options.formats = s->backends.formats;
    options.fatal = fatal;
    options.fatal_arg = s;
    options.deposed = deposed;
    options.leading = leading;
    options.deposed_arg = s;
    options.vacant = vacant;
    options.lock_wanted = lock_wanted;
    options.clustered = s->peers != NULL;
    options.standby = standby_for_nodes(s->standby);
    options.format_holds = &s->format_holds;
    s->format_holds.by_peers = options.clustered; /* until the fleet has heard them all */
    s->format_holds.are_over = false;
    options.new_member_id = fleet_earlier_member_id(&s->options);
    options.wants_majority = wants_majority(s);
    st = options.clustered ? peers_identify(s->peers, &options, error) : T4_OK;
    /* The first check may have found the store down, and no peer has vouched for the prefix. */
    if (st == T4_OK && options.wants_majority && options.new_cluster_id == 0)
        st = fleet_check_prefix(&s->options, false, error);
    if (st != T4_OK)
        return st;
    if (s->returns) { /* these flags applied to the first start only */
        options.returns = !options.clustered;
        options.database.moved = options.lead.take_over_now =
            options.lead.discard_divergent_tail = options.lead.accept_loss = false;
    }
    set_state(s, HTTP_STARTING,
              "recovering the log and joining it with the object store");
    crash_guard(set->place.data_dir, options.data_dir);
    s->node_options = options;
    if (is_test_switch_on("T4TEST_NEW_PREFIX")) /* the tests start hundreds of clusters */
        prefix_mark_ns = 0;
    st = node_open(&options, &s->node, error);
    if (s->options.etcd != NULL)
        first_start_finish(&s->options);
    if (s->options.etcd != NULL && st == T4_OK)
        emptied_watch(s->options.own_dir);
    if (st == T4_E_CORRUPT && !set->fleet.enabled && options.store != NULL)
        fleet_explain_failure(options.store, error);
    s->was_refused = st == T4_E_INVALID || st == T4_E_CORRUPT;
    s->has_failed_for_good = st == T4_E_CORRUPT || st == T4_E_UNSUPPORTED;
    return st;
}

static t4_status
open_service(struct server *s, struct error *error)
{
    struct service_options options;

    service_options_default(&options);
    options.node = s->node;
    options.audit = s->audit;
    options.tracer = s->tracer;
    options.set = s->options.set.requests;
    options.auth = s->options.set.auth;
    options.awaits_users = initial_users_are_due(&s->options);
    options.jwt = s->jwt;
    if (s->options.etcd != NULL)
        options.peer_url = s->options.etcd->peer_urls;
    options.call_prefix = s->options.set.script.call_prefix;
    if (s->backends.n_auth > 0) {
        options.auth_ops = &s->backends.auth[0].ops;
        options.auth_plugin = plugin_state(s->backends.auth[0].plugin);
        options.auth_stack = s->backends.auth;
        options.n_auth_stack = s->backends.n_auth;
    } else if (node_auth_is_enabled(s->node)) {
        *error = s->no_auth_plugin;
        return error_wrap(error, "authentication is on, but its plugin is missing");
    }
    s->service = service_new(&options);
    if (s->mirror != NULL)
        mirror_serve(s->mirror, s->service);
    http_set_service(s->http, s->service);
    if (!s->returns)
        warn_of_exposure(&s->options,
                         node_auth_is_enabled(s->node) || options.awaits_users);
    atomic_store(&s->has_service, s->peers == NULL); /* a member's is not complete yet */
    return server_scripts_start(s->service, &s->options.set.script, error);
}

static void
open_fleet(struct server *s)
{
    const struct run_options *o = &s->options;

    s->fleet = fleet_new(&(struct fleet_options){
        .set = &o->set,
        .audience = !o->serve_branches_given      ? FLEET_THIS_MACHINE
                    : o->set.fleet.serve_branches ? FLEET_EVERYBODY
                                                  : FLEET_NOBODY,
        .node = s->node_options,
        .own = s->service});
    s->addresses = addresses_new(o, s->fleet, s->listen, s->tls);
    s->catalog = fleet_open_catalog(o, s->fleet);
    s->reseeder = reseeder_start(&(struct donor_options){
        &o->set, &o->backends, &s->backends, o->set.place.data_dir, s->fleet, s->catalog,
        o->followed[0] != NULL, role_note_former_lock, s->role, false, false});
    http_set_fleet(s->http, s->fleet);
}

static void
start_doctor(struct server *s)
{
    const struct run_options *o = &s->options;
    struct doctor_options options = {.fleet = s->fleet,
                                     .settings = {&o->set, o->source},
                                     .render_metrics = http_render_process,
                                     .arg = s->http};

    options.exposure = exposure_of(o);
    options.keys = s->keys = key_watch_new(&o->set, s->fleet, s->node);
    s->doctor = doctor_start(&options);
}

static void
start_grpc(struct server *s)
{
    struct grpc_api_options options;

    grpc_api_options_default(&options);
    options.service = s->service;
    options.fleet = s->fleet;
    options.selects_by_host = s->options.set.fleet.domain != NULL;
    options.set = s->options.set.grpc;
    options.set.memory_bytes += s->max_connections * (uint64_t)CONNECTION_BYTES;
    options.max_calls = options.max_streams = (uint32_t)s->memory.streams;
    options.max_response_bytes = s->memory.answers;
    set_state(s, HTTP_STARTING, "opening the clients' addresses");
    s->api = grpc_api_start(&options);
    http_add_metrics(s->http, grpc_api_render_metrics, s->api);
    if (s->options.set.clients.gateway)
        grpc_api_mount_gateway(s->api, s->http);
    grpc_api_pass_http(s->api, s->http);
    listen_serve_grpc(s->listen, take_grpc, s);
    if (s->tls != NULL)
        tls_serve_http2(s->tls, take_session, s);
}

static bool
stop_is_pending(void)
{
    sigset_t pending, stop;

    set_of_stop_signals(&stop);
    sigaddset(&stop, SIGNAL_VACANT);
    sigpending(&pending);
    for (int number = 1; number < NSIG; number++)
        if (sigismember(&stop, number) == 1 && sigismember(&pending, number) == 1)
            return true;
    return false;
}

/* Returns false if a signal came before this server could serve clients. */
static bool
wait_for_cluster(struct server *s)
{
    const struct timespec pause = {.tv_nsec = 10000000};
    struct node_cluster_view view, shown = {0};

    for (; !stop_is_pending(); nanosleep(&pause, NULL)) {
        node_cluster_look(s->node, &view);
        if (view.may_serve)
            return true;
        if (strcmp(view.why, shown.why) != 0)
            set_state(s, HTTP_STARTING, view.why);
        shown = view;
    }
    return false;
}

/* BUSY: a signal came first. */
static t4_status
apply_initial_users(struct server *s, struct error *error)
{
    const struct timespec pause = {.tv_nsec = 100000000};
    t4_status st = T4_OK;

    while (s->standby == NULL && !s->has_applied_users &&
           (st = initial_users_step(s->service, s->apply_users, &s->options, error)) ==
               T4_E_BUSY &&
           !stop_is_pending()) {
        set_state(s, HTTP_STARTING, error->message);
        nanosleep(&pause, NULL);
    }
    s->has_applied_users = st == T4_OK;
    return st;
}

/* A new disk needs the store for the records.  BUSY: a signal came first. */
static t4_status
start_catalog(struct server *s, struct error *error)
{
    const struct timespec pause = {.tv_nsec = 100000000};
    t4_status st;

    while ((st = catalog_start(s->catalog, error)) == T4_E_UNAVAILABLE) {
        if (stop_is_pending())
            return T4_E_BUSY;
        set_state(s, HTTP_STARTING, error->message);
        nanosleep(&pause, NULL);
    }
    return st;
}

/* BUSY: a signal came before the first copy of etcd was complete. */
static t4_status
open_mirror(struct server *s, struct error *error)
{
    t4_status st = T4_OK;

    s->mirror = mirror_open(s->node, &s->options.set.mirror,
                            s->options.set.peers.listen != NULL ? vacant : NULL);
    while (s->mirror != NULL && (st = mirror_wait(s->mirror, error)) == T4_E_BUSY &&
           !stop_is_pending())
        set_state(s, HTTP_STARTING, error->message);
    return st;
}

/* It is normal for a member to wait a moment for its leader, so it says so only later. */
static void
begin_serving(struct server *s)
{
    set_state(s, HTTP_READY, "");
    atomic_store(&s->serves, true);
    s->serves_since_ns = env_now_ns(env_posix());
    s->awaits = AWAITS_READY;
    if (!has_been_ready(s) && s->options.set.peers.listen == NULL)
        log_serving(s, "serving reads only");
}

/* --- stopping ----------------------------------------------------------------------- */

static void
stop_grpc(struct server *s)
{
    uint64_t grace_ns = (uint64_t)s->options.set.process.shutdown_grace_ns;
    bool answered;

    /* It has only reads, and all writes wait until it has reopened. */
    if (s->standby != NULL && role_is_outdated(s->role, &(struct site_object){0}))
        grace_ns = 100 * MILLISECOND;
    http_begin_drain(s->http);
    answered = grpc_api_drain(s->api, grace_ns);
    if (!grpc_api_hang_up(s->api, answered))
        listen_cut_grpc(s->listen, answered);
    if (tasks_have_switched(s->tasks)) /* its response must get out */
        grace_ns = (uint64_t)s->options.set.process.shutdown_grace_ns;
    http_finish_drain(s->http, grace_ns);
    grpc_api_stop(s->api);
}

/* Stops everything except metrics and health. Also safe after a partial start. */
static void
stop_serving(struct server *s)
{
    role_watch(s->role, NULL);
    tasks_stop(s->tasks);
    if (s->listen != NULL)
        listen_close(s->listen, LISTEN_FOR_CLIENTS);
    addresses_stop(s->addresses);
    if (s->tls != NULL)
        tls_serve_http2(s->tls, NULL, NULL);
    if (s->doctor != NULL)
        http_set_doctor(s->http, NULL);
    doctor_stop(s->doctor);
    key_watch_stop(s->keys);
    reseeder_stop(s->reseeder);
    standby_stop(s->standby);
    if (s->api != NULL)
        stop_grpc(s);
    if (s->node != NULL && is_test_switch_on("T4_TEST_HOLD_SYNC"))
        node_hold_sync(s->node, false);
    catalog_stop(s->catalog);
    fleet_stop(s->fleet);
    mirror_stop(s->mirror);
    /* Stopping the node answers the calls that grpc_api_free() waits for. */
    if (s->service != NULL)
        service_stop(s->service);
    if (s->node != NULL)
        node_stop(s->node);
    mirror_join(s->mirror);
    if (s->peers != NULL) {
        http_remove_metrics(s->http, peers_render_metrics);
        peers_close(s->peers);
    }
    if (s->http != NULL)
        http_set_service(s->http, NULL);
    if (s->api != NULL) {
        http_remove_metrics(s->http, grpc_api_render_metrics);
        grpc_api_free(s->api);
    }
    rest_free(s->rest);
    s->rest = NULL;
    tasks_free(s->tasks);
    s->tasks = NULL;
    atomic_store(&s->has_service, false);
    catalog_close(s->catalog);
    s->catalog = NULL;
    reseeder_free(s->reseeder);
    s->reseeder = NULL;
    doctor_free(s->doctor);
    s->doctor = NULL;
    key_watch_free(s->keys);
    s->keys = NULL;
    service_free(s->service);
    addresses_free(s->addresses);
    s->addresses = NULL;
    fleet_free(atomic_exchange(&s->fleet, NULL));
    mirror_free(s->mirror);
    audit_file_close(s->audit);
    jwt_free(s->jwt);
    if (s->node != NULL)
        node_close(s->node);
    standby_free(s->standby);
    s->standby = NULL;
    backends_close(&s->backends);
    s->api = NULL;
    s->peers = NULL;
    s->mirror = NULL;
    s->service = NULL;
    s->audit = NULL;
    s->jwt = NULL;
    s->node = NULL;
    s->backends = (struct backends){0};
}

static void
stop(struct server *s)
{
    /* Requests get their grace, and the last upload its 10 seconds. */
    uint64_t ns = (uint64_t)s->options.set.process.shutdown_grace_ns + 10 * SECOND;

    systemd_notify("STOPPING=1\nSTATUS=Stopping");
    shortage_give_up_after(ns);
    role_watch_fleet(s->role, NULL);
    if (s->peers == NULL && s->fleet != NULL) /* no other server could serve meanwhile */
        fleet_close_branches(s->fleet, ns);
    set_state(s, HTTP_STOPPING, "closing connections");
    if (s->peers != NULL)
        peers_leave(s->peers);
    stop_serving(s);
    if (s->http != NULL)
        http_remove_metrics(s->http, listen_render_metrics);
    if (s->tls != NULL) {
        listen_close(s->listen, LISTEN_FOR_PROBES);
        http_remove_metrics(s->http, tls_render_metrics);
        tls_stop(s->tls);
    }
    listen_stop(s->listen);
    http_stop(s->http);
    usage_free(s->usage);
    if (s->tracer != NULL)
        otlp_stop(s->tracer);
}

static t4_status
start_serving(struct server *s, struct error *error)
{
    const struct run_options *o = &s->options;
    t4_status st =
        open_addresses(s, LISTEN_FOR_CLIENTS, o->listen, o->n_listen, "listen", error);

    first_start_drop_mirror(&s->options);
    run_options_follow_store(&s->options);
    if (st == T4_OK && o->set.standby.source != NULL) /* before the role is saved there */
        st = owner_check(o->set.place.data_dir, error);
    if (st == T4_OK &&
        o->set.standby.source != NULL) /* and before it is saved below that */
        st = check_fleet_prefix(s, error);
    if (st == T4_OK) {
        st = role_settle(s->role, &s->site, error);
        s->has_failed_for_good = s->site.role == SITE_FENCED;
    }
    if (st == T4_OK && o->set.peers.listen != NULL && !site_follows(&s->site) &&
        o->set.mirror.endpoints == NULL)
        st = peers_open(o, &s->peers, error);
    if (st != T4_OK)
        return st;
    st = first_start_refuse_etcd(o, error);
    if (st == T4_OK)
        st = owner_check(o->set.place.data_dir, error);
    if (st == T4_OK)
        st = fleet_check_directory(o, error);
    if (st == T4_OK)
        st = check_fleet_prefix(s, error);
    if (st == T4_OK)
        st = open_backends(s, error);
    if (st == T4_OK && site_follows(&s->site))
        start_standby(s);
    else if (st == T4_OK && !s->returns)
        st = prepare_data(s, error);
    if (st == T4_OK && s->lacks_branch)
        st = role_await_branch(o, &s->site, &s->backends.store, show_wait, s, error);
    if (st == T4_OK && s->standby == NULL)
        st = initial_users_prepare(o, error);
    if (st == T4_OK)
        st = open_node(s, error);
    /* Clients are about to be served, so from here a signal must stop us gracefully. */
    hold_signals();
    if (st == T4_OK)
        role_watch(s->role, s->node);
    if (st == T4_OK && s->peers == NULL && s->standby == NULL &&
        (st = open_mirror(s, error)) == T4_E_BUSY)
        return T4_OK;
    if (st == T4_OK)
        st = open_service(s, error);
    if (st == T4_OK) {
        open_fleet(s);
        role_watch_fleet(s->role, s->fleet);
        start_doctor(s);
        start_grpc(s);
    }
    if (st == T4_OK && s->peers != NULL) {
        st = peers_start(s->peers,
                         &(struct peers_parts){s->service, s->api, s->backends.store,
                                               s->memory.backlog, leading, s, fatal,
                                               s->fleet, stop_is_pending},
                         error);
        if (st == T4_E_CANCELLED && stop_is_pending())
            return T4_OK;
        s->has_failed_for_good = st == T4_E_INVALID;
    }
    if (st == T4_OK && s->peers != NULL)
        http_add_metrics(s->http, peers_render_metrics, s->peers);
    if (st == T4_OK) {
        http_set_doctor(s->http, s->doctor);
        s->tasks = tasks_new(o, s->role);
        s->rest = rest_start(
            &(struct rest_options){s->http, s->fleet, {&o->set, o->source}, s->tasks});
        console_mount(s->http);
    }
    if (st == T4_OK && !atomic_exchange(&s->has_service, true))
        server_scripts_reload(s->service, &s->options.set.script);
    if (st != T4_OK || (s->peers != NULL && !wait_for_cluster(s)))
        return st;
    if (s->peers != NULL && mirror_is_active(node_mirror_record(s->node).phase)) {
        error_set(error, T4_E_INVALID,
                  "this database still mirrors etcd, so a cluster cannot serve it");
        return error_hint(error, "start one server with --mirror, and promote it first");
    }
    if ((st = apply_initial_users(s, error)) != T4_OK)
        return st == T4_E_BUSY ? T4_OK : st;
    if (s->catalog != NULL && (st = start_catalog(s, error)) != T4_OK)
        return st == T4_E_BUSY ? T4_OK : st;
    shortage_begin_serving();
    fleet_start(s->fleet);
    if (s->standby != NULL)
        standby_set_catalog(s->standby, s->catalog);
    key_watch_start(s->keys, s->catalog);
    addresses_start(s->addresses);
    st = listen_begin(s->listen, LISTEN_FOR_CLIENTS, error);
    if (st == T4_OK)
        begin_serving(s);
    return st;
}

static t4_status
reopen_databases(struct server *s, struct error *error)
{
    s->was_refused = false;
    shortage_insist(true);
    atomic_store(&s->said_ready, false);
    let_signals_end_start(&s->options);
    return start_serving(s, error);
}

static t4_status
change_role(struct server *s, bool yields, struct error *error)
{
    LOG_INFO("reopening, because the role of this site changes", NULL);
    if (yields && s->peers != NULL)
        peers_leave_together(s->peers);
    if (s->node != NULL)
        node_release_lock_at_stop(s->node);
    set_state(s, HTTP_STARTING, "changing the role of this site");
    stop_serving(s);
    s->returns = true;
    return reopen_databases(s, error);
}

/*
 * Restarts a deposed server when no other leads. Its uncommitted state may differ from
 * the store's history, so it recovers from both logs like any starting server.
 */
static t4_status
start_again(struct server *s, struct error *error)
{
    bool is_promoted = is_promoted_to_member(s);
    struct site_object site;

    if (role_is_outdated(s->role, &site))
        return change_role(s, !site_follows(&site), error);
    LOG_INFO(is_promoted
                 ? "reopening the promoted database as the first member of a cluster"
             : s->peers != NULL ? "reopening the database to rejoin the cluster"
                                : "there is no leader; restarting to take over",
             NULL);
    set_state(s, HTTP_STARTING,
              s->peers != NULL ? "rejoining the cluster" : "taking the lead again");
    stop_serving(s);
    if (is_promoted)
        s->options.set.mirror.endpoints = NULL;
    s->returns = true;
    return reopen_databases(s, error);
}

static int
serve(struct server *s)
{
    struct error error = {0};
    t4_status st;

    let_signals_end_start(&s->options);
    st = start_http(s, &error);
    if (st == T4_OK)
        st = start_tracing(s, &error);
    if (st == T4_OK)
        st = start_serving(s, &error);
    while (st == T4_OK ? wait_for_stop(s)
                       : s->was_refused && role_explains_failure(s->role))
        st = st == T4_OK ? start_again(s, &error) : change_role(s, false, &error);
    hold_signals();
    if (st != T4_OK)
        report(&error);
    stops_unasked = !s->was_asked_to_stop;
    let_signals_exit(&s->options, EXIT_FAILED, "stopped by a second signal\n",
                     "{\"level\":\"warn\",\"message\":\"stopped by a second signal\"}\n");
    stop(s);
    if (st == T4_OK)
        LOG_INFO("stopped", NULL);
    if (st != T4_OK && s->has_failed_for_good)
        return (int)s->options.set.process.final_exit_status;
    return st == T4_OK ? EXIT_OK : EXIT_FAILED;
}

int
server_run(const struct given_settings *given, char *const *environment,
           users_applier *apply_users)
{
    struct server s = {0};
    struct run_options *o = &s.options;
    struct error error = {0};
    int status = EXIT_OK;

    if (run_options_make(given, environment, o, &error) != T4_OK) {
        fprintf(stderr, "t4 %s: %s\n", given->etcd != NULL ? "etcd" : "run",
                error.message);
        if (error.hint[0] != '\0')
            fprintf(stderr, "  %s\n", error.hint);
        run_options_free(o);
        return EXIT_USAGE;
    }
    run_options_configure_log(o);
    umask(077);
    prepare_signals();
    log_writer_start();
    progress_begin_start();
    LOG_INFO("starting", "version", T4_VERSION, "settings", o->changed, NULL);
    for (size_t i = 0; i < o->n_warnings; i++)
        LOG_WARN(o->warnings[i], NULL);
    if (o->etcd != NULL)
        etcd_flags_log(o->etcd);
    s.apply_users = apply_users;
    s.role =
        role_new(o, &s.format_holds, &(struct role_events){show_wait, vacant, fatal, &s});
    status = serve(&s);
    role_free(s.role);
    emptied_clean_up();
    log_writer_flush();
    run_options_free(o);
    return status;
}
