/*
 * diagnostics.c - the routes for settings, plugins, log events, watchers and requests.
 *
 * Each describes only this server, from its memory.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/rest/rest_int.h"
#include "base/env/thread.h"
#include "base/log_recent.h"
#include "base/memory.h"
#include "base/settings/shown.h"
#include "base/units.h"
#include "data/watch/survey.h"
#include "fleet/select.h"
#include "plugin/plugin.h"
#include "service/conceal.h"
#include "service/slow.h"
#include "service/traffic.h"

/* --- settings and plugins ----------------------------------------------------------- */

static void
set_shown(json_t *o, const char *name, const struct setting *s,
          const struct settings *values)
{
    struct buffer text = {0};

    setting_show(s, values, &text);
    rest_set_bytes(o, name, buffer_slice(&text));
    buffer_free(&text);
}

static void
list_settings(struct rest_call *c)
{
    const struct settings_in_effect *now = &c->rest->options.settings;
    struct settings defaults;

    settings_default(&defaults);
    for (size_t i = 0; i < settings_count; i++) {
        const struct setting *s = &settings_table[i];
        bool is_default;
        json_t *o;

        if ((s->takers & SETTINGS_SERVER) == 0 ||
            (s->group >= SETTINGS_OTHER_NAMES && now->source[i] == FROM_DEFAULT))
            continue;
        o = rest_add(c->out, "items");
        rest_set_text(o, "name", s->name);
        rest_set_text(o, "group", settings_group_title[s->group]);
        rest_set_text(o, "text", s->help);
        set_shown(o, "value", s, now->values);
        set_shown(o, "default", s, &defaults);
        is_default = slice_equal(rest_bytes(o, "value"), rest_bytes(o, "default"));
        rest_set_text(o, "source",
                      now->source[i] == FROM_FLAG       ? "flag"
                      : now->source[i] == FROM_VARIABLE ? "env"
                      : now->source[i] == FROM_FILE     ? "file"
                      : is_default                      ? "default"
                                                        : "derived");
        if (s->default_text != NULL)
            continue;
        /* A zero only means that nothing was set. */
        json_object_del(o, "default");
        if (is_default && now->source[i] == FROM_DEFAULT)
            json_object_del(o, "value");
    }
}

static const struct rest_field setting_fields[] = {
    REQUIRED("name", TEXT, "The flag of `t4 run`, without dashes in front."),
    OPTIONAL("value", TEXT, "The value, if one is set. `***` replaces possible secrets."),
    OPTIONAL("default", TEXT, "The default, if it is fixed."),
    REQUIRED("source", TEXT,
             "A derived value follows from the machine or other settings.",
             .choices = "default|derived|env|file|flag"),
    REQUIRED("group", TEXT, "Its heading in the help."),
    REQUIRED("text", TEXT, "What it does."),
    {0}};

static void
add_plugin(void *out, const struct t4_plugin *p)
{
    json_t *o = rest_add(out, "items");

    rest_set_text(o, "name", p->name);
    rest_set_text(o, "version", p->version);
    rest_set_text(o, "summary", p->summary);
    rest_set_text(o, "license", p->license);
    rest_set_format(o, "abi", "%u.%u", p->abi_major, p->abi_minor);
    for (size_t i = 0; i < p->n_roles; i++) {
        json_t *role = rest_add(o, "roles");

        rest_set_text(role, "kind", plugin_role_kind(p->roles[i].kind));
        rest_set_text(role, "name", p->roles[i].name);
    }
}

static void
list_plugins(struct rest_call *c)
{
    plugin_each_loaded(add_plugin, c->out);
}

static const struct rest_field plugin_fields[] = {
    REQUIRED("name", TEXT, "Its name."),
    REQUIRED("version", TEXT, "Its version."),
    REQUIRED("abi", TEXT, "The plugin ABI that it was compiled for."),
    OPTIONAL("summary", TEXT, "What it does."),
    OPTIONAL("license", TEXT, "Its license."),
    REQUIRED("roles", OBJECT, "What it provides.", .list = true,
             .of = FIELDS(REQUIRED("kind", TEXT, "For example `storage engine`."),
                          REQUIRED("name", TEXT, "The name that selects it."))),
    {0}};

/* --- log events and slow calls ------------------------------------------------------ */

#define LEVELS "error|warn|info"

static void
list_events(struct rest_call *c)
{
    static const char *const names[] = {"error", "warn", "info"};
    int lowest = rest_choice(c->in, "level", LEVELS);
    int64_t room = rest_int(c->in, "limit");
    uint64_t after = (uint64_t)rest_int(c->in, "after");
    struct log_event e = {.id = UINT64_MAX};

    while (room > 0 && log_recent_before(e.id, &e) && e.id > after) {
        int level = (int)e.level - LOG_LEVEL_ERROR;
        json_t *o;

        if (level > lowest ||
            (c->use.database != NULL &&
             e.database_id != fleet_log_sink(c->use.database)->database_id))
            continue;
        o = rest_add(c->out, "items");
        rest_set_int(o, "id", (int64_t)e.id);
        rest_set_int(o, "time", (int64_t)e.time_ms);
        rest_set_text(o, "level", names[level]);
        service_conceal(c->service, e.text);
        rest_set_text(o, "text", e.text);
        room--;
    }
}

static const struct rest_field event_fields[] = {
    REQUIRED("id", INT64, "Counts from 1 at each start of the process."),
    REQUIRED("time", TIME, "When it happened."),
    REQUIRED("level", TEXT, "How serious it is.", .choices = LEVELS),
    REQUIRED("text", TEXT, "The start of the log line, in the text format."),
    {0}};

static void
list_slow_calls(struct rest_call *c)
{
    struct slow_call *calls = mem_alloc(SLOW_CALLS_KEPT * sizeof *calls);
    size_t n = service_slow_calls(c->service, calls);

    rest_set_int(c->out, "threshold_ms", SLOW_CALL_MS);
    for (const struct slow_call *s = calls; s < calls + n; s++) {
        struct t4_slice subject = slice_of(s->subject, s->subject_len);
        bool is_shown = strcmp(s->request, "Script") == 0 ||
                        rest_may_read(c, subject, slice_of(NULL, 0));
        json_t *o = rest_add(c->out, "items");

        rest_set_int(o, "time", (int64_t)s->time_ms);
        rest_set_int(o, "ms", (int64_t)s->duration_ms);
        rest_set_text(o, "request", s->request);
        rest_set_text(o, "action", s->action);
        rest_set_bytes(o, "subject", is_shown ? subject : slice_str(""));
        rest_set_text(o, "client", s->client);
        rest_set_text(o, "error", s->error != ETCD_OK ? etcd_error_text(s->error) : NULL);
    }
    mem_free(calls);
}

static const struct rest_field slow_call_fields[] = {
    REQUIRED("time", TIME, "When it ended."),
    REQUIRED("ms", INT, "How long it took inside the server."),
    REQUIRED("request", TEXT, "For example `Put`."),
    OPTIONAL("action", TEXT, "The operation of a `Branch` request."),
    REQUIRED("subject", BYTES,
             "The first 200 bytes of its script name or key, if you may read that."),
    REQUIRED("client", TEXT, "The client's address."),
    OPTIONAL("error", TEXT, "Why it failed."),
    {0}};

/* --- traffic ------------------------------------------------------------------------ */

static void
get_traffic(struct rest_call *c)
{
    static const char *const names[TRAFFIC_KINDS] = {"reads", "writes", "calls"};
    struct env *env = node_env(service_node(c->service));
    struct traffic_step *steps = mem_alloc(TRAFFIC_STEPS * sizeof *steps);
    size_t n = service_traffic(c->service, steps);
    uint64_t now_ms = env->wall_ns(env->state) / MILLISECOND;

    for (const struct traffic_step *s = steps; s < steps + n; s++) {
        json_t *item = rest_add(c->out, "items");

        rest_set_int(item, "time", (int64_t)(now_ms - s->age_ms));
        rest_set_int(item, "ms", (int64_t)s->length_ms);
        for (int kind = 0; kind < TRAFFIC_KINDS; kind++) {
            const struct traffic_figures *f = &s->of[kind];
            json_t *o = rest_object(item, names[kind]);

            rest_set_int(o, "requests", (int64_t)f->requests);
            rest_set_int(o, "failed", (int64_t)f->failed);
            if (f->p50_us == 0)
                continue;
            rest_set_int(o, "p50_us", (int64_t)f->p50_us);
            rest_set_int(o, "p99_us", (int64_t)f->p99_us);
        }
    }
    mem_free(steps);
}

static const struct rest_field request_fields[] = {
    REQUIRED("requests", INT, "How many arrived. Above 1,024, this is a close estimate."),
    REQUIRED("failed", INT, "How many of them got an error."),
    OPTIONAL("p50_us", INT,
             "Their median time inside the server, in microseconds. It is rounded up by "
             "at most a quarter."),
    OPTIONAL("p99_us", INT, "The same for the 99th percentile."),
    {0}};

#define AS_REQUESTS .of = request_fields, .title = "Requests"

static const struct rest_field traffic_fields[] = {
    REQUIRED("time", TIME, "The start of the interval."),
    REQUIRED("ms", INT, "Its length."),
    REQUIRED("reads", OBJECT, "Ranges and read-only transactions.", AS_REQUESTS),
    REQUIRED("writes", OBJECT,
             "Puts, deletes, other transactions, and grants and revocations of leases.",
             AS_REQUESTS),
    REQUIRED("calls", OBJECT, "Calls of script functions.", AS_REQUESTS),
    {0}};

/* --- watchers ----------------------------------------------------------------------- */

/* The call belongs to the hub's thread until is_done. */
struct watcher_list {
    struct watch_survey survey;
    struct rest_call *call;
    struct mutex lock;
    struct condition changed;
    bool is_done; /* [lock] */
};

static void
add_watcher(struct watch_survey *survey, const struct watcher_view *w)
{
    struct rest_call *c = container_of(survey, struct watcher_list, survey)->call;
    const struct caller *caller = service_watch_caller(w);
    json_t *o = rest_add(c->out, "items");

    if (rest_may_read(c, w->key, w->range_end))
        rest_set_range(c, o, (struct rest_range){w->key, w->range_end});
    else
        rest_set_bool(o, "hidden", true);
    rest_set_text(o, "client", caller != NULL ? caller->peer->host : NULL);
    rest_set_int(o, "behind", w->behind);
    rest_set_int(o, "backlog_bytes", (int64_t)w->backlog_bytes);
}

static void
end_watchers(struct watch_survey *survey, uint64_t total)
{
    struct watcher_list *list = container_of(survey, struct watcher_list, survey);

    rest_set_int(list->call->out, "total", (int64_t)total);
    mutex_lock(&list->lock);
    list->is_done = true;
    condition_signal(&list->changed);
    mutex_unlock(&list->lock);
}

static void
list_watches(struct rest_call *c)
{
    struct watcher_list list = {
        .survey = {(uint32_t)rest_int(c->in, "limit"), add_watcher, end_watchers},
        .call = c};

    mutex_init(&list.lock);
    condition_init(&list.changed);
    service_watch_survey(c->service, &list.survey);
    mutex_lock(&list.lock);
    while (!list.is_done)
        condition_wait(&list.changed, &list.lock);
    mutex_unlock(&list.lock);
    condition_destroy(&list.changed);
    mutex_destroy(&list.lock);
}

static const struct rest_field watcher_fields[] = {
    INCLUDE(rest_range_fields),
    OPTIONAL("hidden", BOOL, "The range is left out, because you may not read it."),
    OPTIONAL("client", TEXT, "The client's address."),
    REQUIRED("behind", INT, "How many revisions it has to catch up on."),
    REQUIRED("backlog_bytes", INT, "The unsent events of its whole stream."),
    {0}};

#define ITEMS(doc, fields) REQUIRED("items", OBJECT, doc, .list = true, .of = fields)
#define LIMIT(most)                                                                      \
    OPTIONAL("limit", INT, "The most items to return.", .min = 1, .max = most,           \
             .preset = "100")

const struct rest_route rest_diagnostics_routes[] = {
    ROUTE(GET, "/config", list_settings, "List this server's settings",
          .doc = "To change a setting, restart the server.", .roles = ROLE_MONITOR,
          .scope = REST_SERVER_ONLY,
          .response = FIELDS(ITEMS("The settings.", setting_fields))),
    ROUTE(GET, "/plugins", list_plugins, "List the plugins that this server has loaded",
          .roles = ROLE_MONITOR, .scope = REST_SERVER_ONLY,
          .response = FIELDS(ITEMS("The plugins.", plugin_fields))),
    ROUTE(GET, "/events", list_events, "List recent events from this server's log",
          .doc = "The server keeps the last 500 events above the debug level in memory. "
                 "A tenant or a branch gets only its own.",
          .scope = REST_SERVER_TOO,
          .params =
              FIELDS(OPTIONAL("level", TEXT, "The lowest level to return.",
                              .choices = LEVELS, .preset = "info"),
                     OPTIONAL("after", INT64, "Return only events with a higher id."),
                     LIMIT(LOG_RECENT_EVENTS)),
          .response = FIELDS(ITEMS("Newest first.", event_fields))),
    ROUTE(GET, "/watches", list_watches, "List this server's watchers",
          .doc = "This includes gRPC clients and waiting locks.", .roles = ROLE_MONITOR,
          .params = FIELDS(LIMIT(1000)),
          .response = FIELDS(ITEMS("Those that are behind come first.", watcher_fields),
                             REQUIRED("total", INT, "The number of all watchers."))),
    ROUTE(GET, "/slowlog", list_slow_calls, "List this server's last 128 slow requests",
          .roles = ROLE_MONITOR,
          .response = FIELDS(ITEMS("Newest first.", slow_call_fields),
                             REQUIRED("threshold_ms", INT, "What counts as slow."))),
    ROUTE(GET, "/traffic", get_traffic,
          "Show this server's requests and latency of the last 15 minutes",
          .doc = "It covers gRPC and HTTP. A leader also counts what followers forward.",
          .access = REST_USER,
          .response =
              FIELDS(ITEMS("One for every 10 seconds, oldest first.", traffic_fields))),
    {0}};
