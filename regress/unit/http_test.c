/*
 * http_test.c - health pages of api/http for states that a whole server reaches rarely.
 *
 * We compile http.c against a fake node whose alarm the test controls, and send requests
 * through socket pairs. regress/t/030_server.t and 540_http.t test a real server, and the
 * latter confirms that these alarm texts are etcd's.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <stdlib.h>
#include <unistd.h>

#include "api/http/http.c"
#include "base/env/coarse.h"
#include "base/env/task.h"
#include "base/usage/usage.h"
#include "fleet/select.h"
#include "node/restore.h"
#include "node/standby.h"
#include "service/conceal.h"
#include "service/member_health.h"
#include "service/stakes.h"

/* --- a node whose alarm can be raised ----------------------------------------------- */

struct node {
    struct metrics metrics;
    _Atomic bool nospace;
};

void
node_status(struct node *n, struct node_status *out)
{
    *out = (struct node_status){.nospace = n->nospace};
}

void
node_script_metrics(struct node *, struct buffer *)
{
}

void
node_refresh_metrics(struct node *n)
{
    metric_set(&n->metrics, METRIC_REVISION, 4711);
}

struct metrics *
node_metrics(struct node *n)
{
    return &n->metrics;
}

struct env *
node_env(struct node *n)
{
    (void)n;
    return env_posix();
}

struct task_list *
node_tasks(struct node *n)
{
    static struct task_list none;

    (void)n;
    return &none;
}

/* The node stands in for its service, which has no users. */
struct node *
service_node(const struct service *s)
{
    return (struct node *)s;
}

/* 807_health.t and the tests of a full disk check the real reasons. */
void
service_health(const struct service *s, struct node_health *out)
{
    *out = (struct node_health){.leader = 1, .leads = true, .is_ready = true};
    if (service_node(s)->nospace)
        snprintf(out->why, sizeof out->why, "NOSPACE: no room");
}

#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wunused-parameter"
void
node_restore_look(struct node *n, struct node_restore_view *out)
{
    *out = (struct node_restore_view){0};
}

void
node_database_id(const struct node *n, char out[NODE_DATABASE_ID_BYTES])
{
    (void)n;
    out[0] = '\0';
}

bool
node_is_clustered(const struct node *n)
{
    return false;
}

void
node_cluster_look(struct node *n, struct node_cluster_view *out)
{
    *out = (struct node_cluster_view){.may_serve = true};
}

const struct node_options *
node_options_of(const struct node *n)
{
    static const struct node_options without_store;

    return &without_store;
}

/* A single server's page lists no members. */
void
service_cluster_health(const struct service *s, struct cluster_health *out)
{
    fail();
}

const char *
member_state_name(enum member_state state)
{
    return "";
}

bool
node_standby_look(const struct node *n, struct standby_report *out)
{
    return false;
}

const struct service_options *
service_limits(const struct service *s)
{
    static const struct service_options defaults;

    return &defaults;
}

bool
service_render_trial(struct service *s, struct buffer *out)
{
    return false;
}

bool
access_log_in(struct service *s, struct exchange *x, http_handler *then)
{
    return false;
}

bool
access_check(struct service *s, struct exchange *x, bool needs_monitor)
{
    return true;
}

struct usage_account *
service_account_of(struct service *s, const struct caller *c)
{
    return NULL;
}

struct usage *
node_usage(struct node *n)
{
    static struct usage *table;

    if (table == NULL)
        table = usage_new(1, coarse_now_ns);
    return table;
}

void
caller_release(struct caller *c)
{
}

/* Without a fleet, the server has only its own database. */
enum etcd_error
fleet_select(struct fleet *f, const struct fleet_selectors *s,
             char name[FLEET_NAME_BYTES], struct failure_report *failure)
{
    abort();
}

enum etcd_error
fleet_select_for(struct fleet *f, struct caller *caller, struct fleet_selectors *s,
                 char name[FLEET_NAME_BYTES], struct failure_report *failure)
{
    abort();
}

enum fleet_entry
fleet_enter(struct fleet *f, const char *name, struct fleet_use *u)
{
    abort();
}

void
fleet_leave_database(struct fleet_use *u)
{
    abort();
}

void
fleet_add_transport(struct fleet *f, const struct fleet_transport *t)
{
    abort();
}

const char *
fleet_name(const struct fleet_database *d)
{
    abort();
}

void
fleet_render_metrics(struct fleet *f, bool with_names, struct buffer *out)
{
    abort();
}

bool
node_auth_is_enabled(const struct node *n)
{
    return false;
}

void
service_conceal(const struct service *s, char *text)
{
}

void
service_conceal_unless(const struct service *s, bool may_see, char *text)
{
}

bool
service_caller_has_role(struct service *s, const struct caller *c, uint32_t roles)
{
    return true;
}

void
service_conceal_status(const struct service *s, bool may_see, struct node_status *status)
{
}

bool
fleet_has_catalog(const struct fleet *f)
{
    abort();
}

struct backup_times
fleet_backup_times(struct fleet *f)
{
    abort();
}

void
doctor_summarize(const struct doctor *d, struct service *s, struct t4_slice metrics,
                 bool is_probe, struct doctor_summary *out)
{
    abort();
}

void
doctor_render_metrics(const struct doctor *d, struct buffer *page)
{
    abort();
}

void
service_stakes(const struct service *service, struct stakes *out)
{
    abort();
}
#pragma GCC diagnostic pop

/* --- requests ----------------------------------------------------------------------- */

#define MAX_CONNECTIONS 16

static const struct settings no_settings;
static const struct http_options options = {
    .set = &no_settings, .max_connections = MAX_CONNECTIONS, .response_bytes = 1 << 20};
static struct http_server *server;
static struct node *node;
static bool of_probe; /* new connections count as probes */

static int
connect_to_server(void)
{
    struct timeval limit = {.tv_sec = 20};
    int fd[2];

    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, fd), 0);
    setsockopt(fd[0], SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof limit);
    http_add_connection(server, of_probe ? HTTP_DOOR_PROBES : HTTP_DOOR_BESIDE_GRPC,
                        fd[1], peer_new(fd[1], ""));
    return fd[0];
}

/*
 * Sends a request that closes the connection. The response is valid until the next call.
 */
static const char *
exchange(int fd, const char *path)
{
    static char answer_text[65536];
    char request[256];
    size_t len = 0;
    ssize_t n;

    snprintf(request, sizeof request,
             "GET %s HTTP/1.1\r\nHost: t4\r\nConnection: close\r\n\r\n", path);
    assert_int_equal(send(fd, request, strlen(request), MSG_NOSIGNAL), strlen(request));
    while ((n = read(fd, answer_text + len, sizeof answer_text - 1 - len)) > 0)
        len += (size_t)n;
    close(fd);
    answer_text[len] = '\0';
    return answer_text;
}

static void
expect(const char *path, int status, const char *body)
{
    const char *text = exchange(connect_to_server(), path),
               *end = strstr(text, "\r\n\r\n");

    assert_non_null(end);
    assert_int_equal(atoi(text + strlen("HTTP/1.1 ")), status);
    if (body != NULL)
        assert_string_equal(end + 4, body);
}

static int
start_server(void **state)
{
    (void)state;
    node = calloc(1, sizeof *node);
    return http_start(&options, &server, NULL) == T4_OK ? 0 : -1;
}

static int
stop_server(void **state)
{
    (void)state;
    http_stop(server);
    free(node);
    return 0;
}

/* --- tests -------------------------------------------------------------------------- */

static bool
excludes_nothing(void *arg, const char *name)
{
    (void)arg;
    (void)name;
    return false;
}

static void
states(void **state)
{
    (void)state;
#define FAILS(check, why) "[-]" check " failed: " why "\n"
    expect("/readyz", 503,
           "[+]data_corruption ok\n" FAILS("serializable_read", "starting")
               FAILS("linearizable_read", "starting") "[+]non_learner ok\n\n");
    http_set_state(server, HTTP_STARTING, "recovering the log");
    expect("/readyz/serializable_read", 503,
           FAILS("serializable_read", "starting: recovering the log") "\n");
    expect("/readyz?exclude=serializable_read&exclude=linearizable_read", 200, "ok\n");
    expect("/health", 503,
           "{\"health\":\"false\",\"reason\":\"starting: recovering the log\"}\n");
    expect("/livez", 200, "ok\n");
    expect("/healthz/leader", 503, "not leading: recovering the log\n");
    http_set_state(server, HTTP_READY, "");
    expect("/readyz", 200, "ok\n");
    expect("/healthz/leader", 200, "ok\n");
    expect("/health", 200, "{\"health\":\"true\",\"reason\":\"\"}");
    http_set_state(server, HTTP_DEGRADED, "the \"store\" is out of reach");
    expect("/readyz", 200, "degraded: the \"store\" is out of reach\n");
    expect("/health", 200, "{\"health\":\"true\",\"reason\":\"\"}");
    http_set_state(server, HTTP_NOT_LEADING, "another leads");
    expect("/readyz/linearizable_read", 503,
           FAILS("linearizable_read", "not leading: another leads") "\n");
    expect("/healthz/leader", 503, "not leading: another leads\n");
    expect("/readyz/serializable_read", 200, "ok\n");
    expect("/health", 503, "{\"health\":\"false\",\"reason\":\"RAFT NO LEADER\"}\n");
    expect("/health?serializable=true", 200, "{\"health\":\"true\",\"reason\":\"\"}");
    expect("/livez", 200, "ok\n");
    http_set_state(server, HTTP_STOPPING, "a \"quoted\" reason");
    expect("/readyz/serializable_read", 503,
           FAILS("serializable_read", "stopping: a \"quoted\" reason") "\n");
    expect("/health", 503,
           "{\"health\":\"false\",\"reason\":\"stopping: a \\\"quoted\\\" reason\"}\n");
    expect("/healthz", 200, "ok\n");
}

/*
 * With a full disk the node is unhealthy, but it serves reads and so still gets clients.
 */
static void
alarm_degrades(void **state)
{
    (void)state;
    http_set_service(server, (struct service *)node);
    http_set_state(server, HTTP_READY, "");
    expect("/readyz", 200, "ok\n");
    node->nospace = true;
    expect("/readyz", 200, "degraded: NOSPACE: no room\n");
    expect("/health", 503, "{\"health\":\"false\",\"reason\":\"ALARM NOSPACE\"}\n");
    expect("/health?exclude=NOSPACE", 200, "{\"health\":\"true\",\"reason\":\"\"}");
    expect("/health?exclude=CORRUPT&exclude=NOSPACE", 200, NULL);
    expect("/health?exclude=CORRUPT", 503, NULL);
    assert_non_null(strstr(exchange(connect_to_server(), "/metrics"), "\nt4_ready 1\n"));
}

/* The response matches etcd's text for the CORRUPT alarm. */
static void
corruption_is_told(void **state)
{
    const struct probe_view v = {.state = HTTP_READY, .reason = "", .corrupt = true};
    const struct probe_query q = {.excludes = excludes_nothing};
    struct probe_counts *counts = probe_counts_new();
    struct buffer out = {0};

    (void)state;
    assert_int_equal(probe_answer("/readyz/data_corruption", &v, &q, counts, &out), 503);
    buffer_append_u8(&out, 0);
    assert_string_equal((char *)out.data,
                        FAILS("data_corruption", "alarm activated: CORRUPT") "\n");
    buffer_clear(&out);
    assert_int_equal(probe_answer("/health", &v, &q, counts, &out), 503);
    buffer_append_u8(&out, 0);
    assert_string_equal((char *)out.data,
                        "{\"health\":\"false\",\"reason\":\"ALARM CORRUPT\"}\n");
    buffer_free(&out);
    probe_counts_free(counts);
}

static void
metrics_need_the_node(void **state)
{
    (void)state;
    assert_null(strstr(exchange(connect_to_server(), "/metrics"), "t4_revision"));
    http_set_service(server, (struct service *)node);
    assert_non_null(
        strstr(exchange(connect_to_server(), "/metrics"), "\nt4_revision 4711\n"));
    http_set_service(server, NULL);
    assert_null(strstr(exchange(connect_to_server(), "/metrics"), "t4_revision"));
    assert_non_null(strstr(exchange(connect_to_server(), "/metrics"), "\nt4_ready 0\n"));
}

/* At the limit, a new connection replaces the oldest idle one. */
static void
connections_are_bounded(void **state)
{
    int fd[MAX_CONNECTIONS];

    (void)state;
    for (size_t i = 0; i < MAX_CONNECTIONS; i++)
        fd[i] = connect_to_server();
    of_probe = true;
    expect("/healthz", 200, "ok\n"); /* probes have their own limit */
    of_probe = false;
    expect("/healthz", 200, "ok\n");
    assert_int_equal(recv(fd[0], &(char){0}, 1, MSG_DONTWAIT), 0);
    close(fd[0]);
    for (size_t i = 1; i < MAX_CONNECTIONS; i++)
        assert_non_null(strstr(exchange(fd[i], "/healthz"), "200 OK"));
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(states, start_server, stop_server),
        cmocka_unit_test_setup_teardown(alarm_degrades, start_server, stop_server),
        cmocka_unit_test(corruption_is_told),
        cmocka_unit_test_setup_teardown(metrics_need_the_node, start_server, stop_server),
        cmocka_unit_test_setup_teardown(connections_are_bounded, start_server,
                                        stop_server),
    };

    return cmocka_run_group_tests_name("http", tests, NULL, NULL);
}
