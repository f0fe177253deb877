/*
 * http.c - the server, and its pages for metrics and health. See http.h.
 *
 * One table lists the paths. A page is a quick function that fills a buffer and returns a
 * status. Pages hold the lock while they read the node, so none can be using it after
 * http_set_service(NULL) returns.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/http/http.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/resource.h>

#include "api/http/http_int.h"
#include "api/http/probes.h"
#include "api/http/process.h"
#include "api/http/status.h"
#include "base/buffer.h"
#include "base/env/env.h"
#include "base/env/thread.h"
#include "base/json_writer.h"
#include "base/memory.h"
#include "doctor/doctor.h"
#include "fleet/backups.h"
#include "fleet/metrics.h"
#include "node/cluster.h"
#include "node/node.h"
#include "service/mirror.h"
#include "service/predefined.h"

#define REASON_BYTES 1024 /* the advice is at the end of a reason */
#define MORE_METRICS 8

struct http_server {
    struct http_loop *of_probes, *of_clients;
    uint64_t drain_began_ns;
    struct mutex lock;
    enum http_state state;             /* [lock] */
    char reason[REASON_BYTES];         /* [lock] */
    struct buffer told;                /* [lock] as of the last reason_for() */
    struct node_health health;         /* [lock] as of the last view_now() */
    struct service *service;           /* [lock] may be NULL */
    struct fleet *fleet;               /* [lock] may be NULL */
    const struct doctor *doctor;       /* [lock] may be NULL */
    bool has_catalog;                  /* [lock] */
    struct probe_counts *counts;       /* [lock] */
    struct probe_counts *guest_counts; /* [lock] never shown */
    struct {
        http_render *render;
        void *arg;
    } more[MORE_METRICS]; /* [lock] */
};

/* --- pages -------------------------------------------------------------------------- */

/* [lock] NULL if the chosen database is not open. */
static struct service *
service_of(const struct http_server *s, const struct http_request *r)
{
    ASSERT(mutex_is_held(&s->lock));
    return r->is_guest ? r->service : s->service;
}

/* [lock] True if the page may go to somebody who must not learn about the server. */
static bool
is_among_tenants(const struct http_server *s, struct http_request *r)
{
    return (r->is_guest || s->has_catalog) && exchange_of(r)->loop == s->of_clients;
}

/* [lock] A probe needs no user, and a reason may name the store. */
static const char *
reason_for(struct http_server *s, struct http_request *r, const char *why)
{
    if (is_among_tenants(s, r))
        return "";
    if (!exchange_of(r)->loop->options.is_like_etcd)
        return why;
    s->told.len = 0;
    like_etcd_hide_urls(why, &s->told);
    return (const char *)s->told.data;
}

/* [lock] The process's state, and once that is ready, the database's health. */
static struct probe_view
view_now(struct http_server *s, struct http_request *r)
{
    struct probe_view v = {.state = s->state, .reason = reason_for(s, r, s->reason)};
    struct service *service = service_of(s, r);
    struct node_status status;

    if (service == NULL)
        return v;
    node_status(service_node(service), &status);
    v.nospace = status.nospace;
    v.corrupt = status.corrupt;
    service_health(service, &s->health);
    v.refuses_writes = s->state == HTTP_READY && s->health.refuses_writes;
    if (s->state == HTTP_READY && (!s->health.is_ready || s->health.why[0] != '\0')) {
        v.state = s->health.is_ready ? HTTP_DEGRADED : HTTP_NOT_LEADING;
        v.reason = reason_for(s, r, s->health.why);
    }
    return v;
}

static bool
serves(const struct probe_view *v)
{
    return v->state == HTTP_READY || v->state == HTTP_DEGRADED;
}

static unsigned
page_alive(struct http_server *s, struct http_request *r, struct buffer *out)
{
    (void)s;
    (void)r;
    buffer_append_text(out, "ok\n");
    return MHD_HTTP_OK;
}

/* As in the Go implementation: 200 means that this server accepts writes. */
static unsigned
page_leader(struct http_server *s, struct http_request *r, struct buffer *out)
{
    struct probe_view v = view_now(s, r);
    bool leads = serves(&v) && (service_of(s, r) == NULL || s->health.leads);

    if (leads && v.corrupt) /* NOSPACE still allows the deletes that end it */
        v.reason = "ALARM CORRUPT";
    else if (leads && !v.refuses_writes) {
        buffer_append_text(out, "ok\n");
        return MHD_HTTP_OK;
    }
    buffer_printf(out, "%s%s%s\n", leads ? "writes are refused" : "not leading",
                  v.reason[0] != '\0' ? ": " : "", v.reason);
    return MHD_HTTP_SERVICE_UNAVAILABLE;
}

static bool
has_parameter(const struct http_request *r, const char *name, const char *value)
{
    for (size_t i = 0; i < r->n_parameters; i++)
        if (slice_equal(r->parameters[i].name, slice_str(name)) &&
            slice_equal(r->parameters[i].value, slice_str(value)))
            return true;
    return false;
}

static bool
is_excluded(void *request, const char *name)
{
    return has_parameter(request, "exclude", name);
}

/* [lock] */
static void
render_parts(struct http_server *s, struct buffer *out)
{
    probe_render_metrics(s->counts, out);
    for (size_t i = 0; i < MORE_METRICS; i++)
        if (s->more[i].render != NULL)
            s->more[i].render(s->more[i].arg, out);
}

/* [lock] A probe must not open files, so it goes without the figures of the process. */
static void
ask_doctor(struct http_server *s, struct http_request *r, bool is_probe,
           struct doctor_summary *out)
{
    struct buffer metrics = {0};

    *out = (struct doctor_summary){0};
    if (s->doctor == NULL || service_of(s, r) == NULL)
        return;
    if (!r->is_guest && !is_probe)
        process_render(&metrics);
    if (!r->is_guest)
        render_parts(s, &metrics);
    doctor_summarize(s->doctor, service_of(s, r), buffer_slice(&metrics), is_probe, out);
    buffer_free(&metrics);
}

/* With the lock held. */
static unsigned
answer_probe(struct http_server *s, struct http_request *r, const char *path,
             struct buffer *out)
{
    struct probe_query query = {
        .verbose = http_parameter(r, "verbose").data != NULL,
        .serializable = slice_equal(http_parameter(r, "serializable"), slice_str("true")),
        .excludes = is_excluded,
        .arg = r};
    struct probe_view view = view_now(s, r);
    struct doctor_summary found;

    if (view.state == HTTP_READY && strcmp(path, "/readyz") == 0) {
        ask_doctor(s, r, true, &found);
        if (found.degraded[0] != '\0') {
            view.state = HTTP_DEGRADED;
            view.reason = reason_for(s, r, found.degraded);
        }
    }
    return probe_answer(path, &view, &query, r->is_guest ? s->guest_counts : s->counts,
                        out);
}

static unsigned
page_version(struct http_server *s, struct http_request *r, struct buffer *out)
{
    (void)s;
    (void)r;
    jw_object(out, NULL);
    jw_text(out, "etcdserver", NODE_ETCD_VERSION);
    jw_text(out, "etcdcluster", NODE_ETCD_MINOR ".0");
    jw_text(out, "storage", NODE_ETCD_MINOR ".0");
    jw_object_end(out);
    return MHD_HTTP_OK;
}

/* etcd also shows its command line here, which may hold secrets. */
static unsigned
page_variables(struct http_server *s, struct http_request *r, struct buffer *out)
{
    struct rlimit limit = {0};

    (void)s;
    if (r->is_guest) {
        buffer_append_text(out, "{\n}\n");
        return MHD_HTTP_OK;
    }
    getrlimit(RLIMIT_NOFILE, &limit);
    buffer_printf(out, "{\n\"file_descriptor_limit\": %" PRIu64 "\n}\n",
                  (uint64_t)limit.rlim_cur);
    return MHD_HTTP_OK;
}

/* etcd reports these facts as labels on metrics that are always 1. */
static void
render_identity(struct node *node, struct buffer *out)
{
    struct node_status status;

    node_status(node, &status);
    metrics_head(out, "etcd_server_id", "gauge", "This server's member id, as a label");
    buffer_printf(out, "etcd_server_id{server_id=\"%" PRIx64 "\"} 1\n", status.member_id);
    if (!node_is_clustered(node)) { /* or else api/peer lists the members */
        metrics_head(out, "etcd_network_known_peers", "gauge",
                     "The members of the cluster: this one");
        buffer_printf(out,
                      "etcd_network_known_peers{Local=\"%" PRIx64 "\",Remote=\"%" PRIx64
                      "\"} 1\n",
                      status.member_id, status.member_id);
    }
    metrics_head(out, "etcd_server_version", "gauge",
                 "The etcd version that this server matches, as a label");
    buffer_printf(out,
                  "etcd_server_version{server_version=\"" NODE_ETCD_VERSION "\"} 1\n");
    metrics_head(out, "etcd_cluster_version", "gauge",
                 "The matching etcd cluster version, as a label");
    buffer_printf(out,
                  "etcd_cluster_version{cluster_version=\"" NODE_ETCD_MINOR "\"} 1\n");
}

/* A single database's metrics need no user, as in etcd, but the names of its branches do. */
static bool
may_see_names(const struct http_server *s, struct http_request *r)
{
    return exchange_of(r)->loop == s->of_probes || s->has_catalog ||
           !node_auth_is_enabled(service_node(s->service));
}

void
http_render_process(void *arg, struct buffer *out)
{
    struct http_server *s = arg;

    mutex_lock(&s->lock);
    process_render(out);
    render_parts(s, out);
    mutex_unlock(&s->lock);
}

static unsigned
page_metrics(struct http_server *s, struct http_request *r, struct buffer *out)
{
    struct probe_view v = view_now(s, r);
    struct service *service = service_of(s, r);

    buffer_append_text(out, "# HELP t4_build_info Version of the server, as a label\n"
                            "# TYPE t4_build_info gauge\n"
                            "t4_build_info{version=\"" T4_VERSION
                            "\",etcd=\"" NODE_ETCD_VERSION "\"} 1\n"
                            "# HELP t4_ready 1 while requests are served (as /readyz)\n"
                            "# TYPE t4_ready gauge\n");
    buffer_append_text(out, serves(&v) && !v.corrupt ? "t4_ready 1\n" : "t4_ready 0\n");
    if (!r->is_guest) {
        process_render(out);
        render_parts(s, out);
        if (s->doctor != NULL)
            doctor_render_metrics(s->doctor, out);
    }
    if (service != NULL) {
        struct node *node = service_node(service);

        render_identity(node, out);
        node_refresh_metrics(node);
        if (r->is_guest || s->fleet == NULL)
            metrics_render(node_metrics(node), out);
        else
            fleet_render_metrics(s->fleet, may_see_names(s, r), out);
        if (r->is_guest ? !node_auth_is_enabled(node) : may_see_names(s, r))
            node_script_metrics(node, out);
    }
    return MHD_HTTP_OK;
}

static unsigned
page_starting(struct http_server *s, struct http_request *r, struct buffer *out)
{
    (void)s;
    if (has_parameter(r, "format", "text")) {
        buffer_append_text(out, "starting or stopping\n");
    } else {
        jw_object(out, NULL);
        jw_text(out, "state", "starting or stopping");
        jw_object_end(out);
        buffer_append_u8(out, '\n');
    }
    return MHD_HTTP_OK;
}

static unsigned
page_status(struct http_server *s, struct http_request *r, struct buffer *out)
{
    char database[FLEET_NAME_BYTES] = "";
    struct doctor_summary found;
    bool is_monitor;

    if (s->has_catalog) {
        struct t4_slice name = fleet_tenant_name(r->use.database);

        snprintf(database, sizeof database, "%.*s", SLICE_ARGS(name));
    }
    ask_doctor(s, r, false, &found);
    is_monitor = service_caller_has_role(service_of(s, r), &r->caller, ROLE_MONITOR);
    caller_release(&r->caller); /* as in access_check() */
    status_render(service_of(s, r), is_monitor, database, &found,
                  r->is_guest || s->fleet == NULL ? 0
                                                  : fleet_backup_times(s->fleet).last_ms,
                  has_parameter(r, "format", "text"), out);
    return MHD_HTTP_OK;
}

static unsigned
page_trial(struct http_server *s, struct http_request *r, struct buffer *out)
{
    if (service_of(s, r) != NULL && service_render_trial(service_of(s, r), out))
        return MHD_HTTP_OK;
    buffer_append_text(
        out, "no trial is running: it needs --auth-trial, and authentication off\n");
    return MHD_HTTP_NOT_FOUND;
}

#define JSON "application/json"

/* The probes of etcd (probes.c) are not in the table. */
static const struct page {
    const char *path, *type;
    unsigned (*render)(struct http_server *, struct http_request *, struct buffer *);
    bool is_etcds; /* accepts only GET, as in etcd */
    /* With authentication on.  As in etcd, monitors and probes need no user. */
    enum { NEEDS_USER, PUBLIC, FOR_MONITORS /* public, except among tenants */ } access;
    enum http_need need;
} pages[] = {
    {"/metrics", "text/plain; version=0.0.4; charset=utf-8", page_metrics, false,
     FOR_MONITORS, HTTP_LOOKS},
    {"/healthz", HTTP_TEXT, page_alive, false, PUBLIC, HTTP_STATIC},
    {"/healthz/leader", HTTP_TEXT, page_leader, false, PUBLIC, HTTP_LOOKS},
    {"/version", JSON, page_version, true, PUBLIC, HTTP_STATIC},
    {"/debug/vars", JSON "; charset=utf-8", page_variables, true, FOR_MONITORS,
     HTTP_STATIC},
    {"/status", JSON, page_status, false, NEEDS_USER, HTTP_WAKES},
    {"/auth/trial", HTTP_TEXT, page_trial, false, FOR_MONITORS, HTTP_LOOKS},
};

/* It replaces a page that needs a user. */
static const struct page starting = {
    .type = JSON, .render = page_starting, .access = PUBLIC};

static const struct page *
page_of(const char *path)
{
    for (size_t i = 0; i < sizeof pages / sizeof pages[0]; i++)
        if (strcmp(path, pages[i].path) == 0)
            return &pages[i];
    return NULL;
}

/* --- requests ----------------------------------------------------------------------- */

static enum http_need
page_need(const struct http_request *r)
{
    const char *path = (const char *)r->path.data;
    const struct page *page = page_of(path);

    if (page != NULL)
        return page->need;
    /* A restart does not cure a database, so /livez does not ask it. */
    return probe_is_path(path) && !slice_has_prefix(r->path, slice_str("/livez"))
               ? HTTP_LOOKS
               : HTTP_STATIC;
}

static bool
is_for_server(const struct http_request *r)
{
    (void)r;
    return true;
}

/* Programs get 404 for "/", as from etcd.  Browsers are sent to the console. */
static void
refuse_path(struct http_request *r)
{
    const struct http_server *s = r->mount_arg;
    bool has_console = exchange_of(r)->loop == s->of_clients;
    const char *accept = http_header(r, "accept");
    struct buffer text = {0};

    if (has_console && (r->path.len == 0 || slice_equal(r->path, slice_str("/"))) &&
        strcmp(r->method, "GET") == 0 && accept != NULL &&
        strstr(accept, "text/html") != NULL) {
        http_add_header(r, MHD_HTTP_HEADER_LOCATION, "%s%sui/",
                        r->path.len == 0 ? r->base : "", r->path.len == 0 ? "/" : "");
        http_respond(r, MHD_HTTP_FOUND, NULL, NULL);
        return;
    }
    buffer_append_text(&text, "404 page not found; available pages:");
    for (size_t i = 0; i < sizeof pages / sizeof pages[0]; i++)
        buffer_printf(&text, " %s", pages[i].path);
    buffer_printf(&text,
                  " /health /livez /readyz\n"
                  "The web console is at /ui/ and the REST API at /t4/v1%s.\n",
                  has_console ? "" : ", both on the address of --listen");
    http_respond(r, MHD_HTTP_NOT_FOUND, HTTP_TEXT, &text);
}

/* Returns false after refusing the path or the method. */
static bool
is_page_request(struct http_request *r)
{
    const char *path = (const char *)r->path.data;
    const struct page *page = page_of(path);
    bool etcds = page == NULL || page->is_etcds;

    if (page == NULL && !probe_is_path(path)) {
        refuse_path(r);
        return false;
    }
    if (strcmp(r->method, "GET") == 0 || (!etcds && strcmp(r->method, "HEAD") == 0))
        return true;
    http_add_header(r, MHD_HTTP_HEADER_ALLOW, "%s", etcds ? "GET" : "GET, HEAD");
    http_respond_copy(r, MHD_HTTP_METHOD_NOT_ALLOWED, HTTP_TEXT,
                      slice_str("Method Not Allowed\n"));
    return false;
}

static void
refuse_page(struct http_request *r, unsigned status, const char *message)
{
    struct buffer text = {0};

    if (r->use.error == ETCD_OK && !is_page_request(r))
        return;
    if (status == MHD_HTTP_CONTENT_TOO_LARGE) {
        status = MHD_HTTP_BAD_REQUEST;
        message = "400 bad request: no page here takes a body";
    }
    if (status == MHD_HTTP_UNAUTHORIZED)
        http_add_header(r, MHD_HTTP_HEADER_WWW_AUTHENTICATE, "Basic realm=\"t4\"");
    buffer_printf(&text, "%s\n", message);
    http_respond(r, status, HTTP_TEXT, &text);
}

/* [lock] --metrics-addr is open earlier than the clients' port, which waits for the same. */
static bool
knows_users(const struct http_server *s, struct service *service)
{
    struct node_cluster_view view;

    if (service == NULL || service != s->service)
        return service != NULL;
    node_cluster_look(service_node(service), &view);
    if (!view.may_serve)
        return view.is_diverged; /* it has a history, and its operator needs the page */
    return s->state != HTTP_STARTING || node_auth_is_enabled(service_node(service)) ||
           !service_limits(service)->awaits_users;
}

static void
serve_page(struct http_request *r)
{
    struct http_server *s = r->mount_arg;
    const char *path = (const char *)r->path.data;
    const struct page *page = page_of(path);
    struct buffer out = {0};
    struct service *service;
    bool needs_monitor;
    unsigned status;

    if (!is_page_request(r))
        return;
    mutex_lock(&s->lock);
    service = service_of(s, r);
    if (page != NULL && page->access == NEEDS_USER && !knows_users(s, service))
        page = &starting;
    needs_monitor =
        page != NULL && page->access == FOR_MONITORS && is_among_tenants(s, r);
    if (needs_monitor && service == NULL && !r->is_guest) {
        mutex_unlock(&s->lock);
        exchange_refuse_stopping(exchange_of(r));
        return;
    }
    if ((needs_monitor || (page != NULL && page->access == NEEDS_USER)) &&
        service != NULL &&
        (access_log_in(service, exchange_of(r), serve_page) ||
         !access_check(service, exchange_of(r), needs_monitor))) {
        mutex_unlock(&s->lock);
        return;
    }
    status = page != NULL ? page->render(s, r, &out) : answer_probe(s, r, path, &out);
    mutex_unlock(&s->lock);
    http_respond(r, status,
                 page != NULL && status == MHD_HTTP_OK ? page->type : HTTP_TEXT, &out);
}

/* --- start and stop ----------------------------------------------------------------- */

t4_status
http_start(const struct http_options *o, struct http_server **out, struct error *error)
{
    struct http_server *s = mem_zalloc(sizeof *s);
    /* Pages ignore a tiny body, because Patroni sends "{}" with GET /version. */
    const struct http_mount mount = {.handle = serve_page,
                                     .refuse = refuse_page,
                                     .is_for_server = is_for_server,
                                     .need = page_need,
                                     .arg = s,
                                     .max_body = 64};
    const struct http_options for_probes = {.max_connections = HTTP_PROBE_CONNECTIONS,
                                            .response_bytes = o->response_bytes,
                                            .is_like_etcd = o->is_like_etcd,
                                            .has_http_addresses = o->has_http_addresses,
                                            .is_for_probes = true};

    *out = NULL;
    mutex_init(&s->lock);
    s->counts = probe_counts_new();
    s->guest_counts = probe_counts_new();
    s->of_probes = http_loop_start(&for_probes, &mount);
    s->of_clients = http_loop_start(o, &mount);
    if (s->of_probes == NULL || s->of_clients == NULL) {
        error_set(error, T4_E_IO, "cannot start the HTTP library: %s", strerror(errno));
        http_stop(s);
        return error_hint(error, "raise the limit on open files or threads");
    }
    *out = s;
    return T4_OK;
}

void
http_add_connection(struct http_server *s, enum http_door door, int fd, struct peer *peer)
{
    http1_add(door == HTTP_DOOR_PROBES ? s->of_probes : s->of_clients, door, fd, peer);
}

void
http_over_h2(struct http_server *s, struct h2_web *out)
{
    http2_describe(s->of_clients, out);
}

void
http_mount(struct http_server *s, const struct http_mount *mount)
{
    http_loop_mount(s->of_clients, s->service, mount);
}

void
http_begin_drain(struct http_server *s)
{
    s->drain_began_ns = posix_now_ns();
    http_loop_set_mode(s->of_clients, MODE_DRAINING);
}

void
http_finish_drain(struct http_server *s, uint64_t grace_ns)
{
    http_loop_wait(s->of_clients, s->drain_began_ns + grace_ns);
    http_loop_set_mode(s->of_clients, MODE_CUTTING);
}

void
http_set_state(struct http_server *s, enum http_state state, const char *reason)
{
    mutex_lock(&s->lock);
    s->state = state;
    snprintf(s->reason, sizeof s->reason, "%s", reason);
    mutex_unlock(&s->lock);
}

void
http_set_service(struct http_server *s, struct service *service)
{
    if (service == NULL) {
        http_loop_unmount(s->of_clients);
        http_loop_unmount(s->of_probes);
    }
    mutex_lock(&s->lock);
    s->service = service;
    s->fleet = NULL;
    mutex_unlock(&s->lock);
}

static void
on_closing(void *arg, struct fleet_database *d, bool is_overdue)
{
    struct http_server *s = arg;

    http_loop_evict(s->of_clients, d, is_overdue);
    http_loop_evict(s->of_probes, d, is_overdue);
}

void
http_set_doctor(struct http_server *s, const struct doctor *doctor)
{
    mutex_lock(&s->lock);
    s->doctor = doctor;
    mutex_unlock(&s->lock);
}

void
http_set_fleet(struct http_server *s, struct fleet *fleet)
{
    struct http_loop *const loops[] = {s->of_clients, s->of_probes};

    fleet_add_transport(fleet,
                        &(struct fleet_transport){.arg = s, .closing = on_closing});
    mutex_lock(&s->lock);
    s->fleet = fleet;
    s->has_catalog = fleet_has_catalog(fleet);
    mutex_unlock(&s->lock);
    for (size_t i = 0; i < 2; i++) {
        mutex_lock(&loops[i]->lock);
        loops[i]->fleet = fleet;
        mutex_unlock(&loops[i]->lock);
    }
}

void
http_add_metrics(struct http_server *s, http_render *render, void *arg)
{
    mutex_lock(&s->lock);
    for (size_t i = 0; i < MORE_METRICS; i++) {
        if (s->more[i].render == NULL) {
            s->more[i].render = render;
            s->more[i].arg = arg;
            break;
        }
    }
    mutex_unlock(&s->lock);
}

void
http_remove_metrics(struct http_server *s, http_render *render)
{
    mutex_lock(&s->lock);
    for (size_t i = 0; i < MORE_METRICS; i++)
        if (s->more[i].render == render)
            s->more[i].render = NULL;
    mutex_unlock(&s->lock);
}

void
http_stop(struct http_server *s)
{
    if (s == NULL)
        return;
    http_loop_stop(s->of_clients);
    http_loop_stop(s->of_probes);
    buffer_free(&s->told);
    probe_counts_free(s->counts);
    probe_counts_free(s->guest_counts);
    mutex_destroy(&s->lock);
    mem_free(s);
}

const char *
http_library_version(void)
{
    return MHD_get_version();
}
