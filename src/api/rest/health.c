/*
 * health.c - the routes that say how this server is doing: status, diagnosis and durability.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/rest/rest_int.h"
#include "base/memory.h"
#include "base/units.h"
#include "doctor/doctor.h"
#include "fleet/catalog/message.h"
#include "log/leadership/lag.h"
#include "node/cluster.h"
#include "node/standby.h"
#include "pb/t4pb/server.pb-c.h"
#include "plugin/object/place.h"
#include "service/conceal.h"
#include "service/member_health.h"
#include "service/mirror.h"

#define MINUTE_MS 60000

struct health {
    struct node *node;
    struct node_status status;
    struct node_cluster_view cluster;
    struct node_health health;
    struct object_place place;
    bool clustered, uploads, shows_stores;
    int64_t now_ms;
};

static void
look(struct rest_call *c, struct health *h)
{
    struct env *env = node_env(service_node(c->service));

    h->node = service_node(c->service);
    node_status(h->node, &h->status);
    node_cluster_look(h->node, &h->cluster);
    h->place = object_place(node_options_of(h->node)->store);
    h->shows_stores = c->use.database == NULL &&
                      service_caller_has_role(c->service, &c->caller, ROLE_MONITOR);
    service_conceal_status(c->service, h->shows_stores, &h->status);
    if (!h->shows_stores)
        h->place.main_url = slice_str("");
    h->clustered = node_is_clustered(h->node);
    service_health(c->service, &h->health);
    h->uploads =
        h->clustered ? h->cluster.leader == h->status.member_id : node_leads(h->node);
    h->now_ms = (int64_t)(env->wall_ns(env->state) / MILLISECOND);
    c->revision = h->status.revision;
}

static void
add_standby(struct rest_call *c, const struct health *h)
{
    const struct node_standby *standby = node_options_of(h->node)->standby;
    struct standby_report v;
    json_t *o;

    if (!node_standby_look(h->node, &v))
        return;
    o = rest_object(c->out, "standby");
    rest_set_text(o, "primary", h->shows_stores ? standby->primary : "");
    rest_set_text(o, "copier", v.name);
    rest_set_int(o, "lag_ms", (int64_t)v.lag_ms);
    rest_set_bool(o, "complete", v.is_complete);
    rest_set_bool(o, "uploads_later", v.uploads_later);
}

static void
add_members(struct rest_call *c)
{
    json_t *o = rest_object(c->out, "members");
    struct cluster_health cluster;

    service_cluster_health(c->service, &cluster);
    rest_set_int(o, "total", cluster.n);
    rest_set_int(o, "reachable", cluster.n_reachable);
}

/* An alarm may quote an error of the store. */
static json_t *
alarms_for(struct rest_call *c, const struct health *h)
{
    json_t *alarms = doctor_alarms(c->service), *value;
    const char *name;

    for (size_t i = 0;
         !h->shows_stores && c->use.database == NULL && i < json_array_size(alarms); i++)
        json_object_foreach(json_array_get(alarms, i), name, value)
        {
            char *text =
                json_is_string(value) ? mem_strdup(json_string_value(value)) : NULL;

            if (text != NULL) {
                service_conceal_unless(c->service, false, text);
                CHECK(json_string_set(value, text) == 0);
            }
            mem_free(text);
        }
    return alarms;
}

static void
get_status(struct rest_call *c)
{
    struct health h;
    const struct node_status *s = &h.status;

    look(c, &h);
    rest_set_text(c->out, "name", s->name);
    if (fleet_has_catalog(c->rest->options.fleet))
        rest_set_bytes(c->out, "database", fleet_tenant_name(c->use.database));
    rest_set_text(c->out, "branch", h.place.branch);
    if (h.place.outside_name != NULL && c->use.database == NULL) {
        rest_set_text(c->out, "outside_branch", h.place.outside_name);
        rest_set_text(c->out, "parent_store", h.shows_stores ? h.place.parent_url : "");
    }
    rest_set_bool(c->out, "hosted", c->use.database != NULL);
    rest_set_bytes(c->out, "store", h.place.main_url);
    rest_set_text(c->out, "version", T4_VERSION);
    rest_set_int(c->out, "time", h.now_ms);
    rest_set_text(c->out, "state",
                  h.health.leads                              ? "leading"
                  : h.health.leader != 0 || h.health.is_ready ? "following"
                                                              : "waiting");
    rest_set_bool(c->out, "clustered", h.clustered);
    rest_set_bool(c->out, "mirror", service_is_mirror(c->service));
    rest_set_int(c->out, "cluster_id", (int64_t)s->cluster_id);
    rest_set_int(c->out, "member_id", (int64_t)s->member_id);
    if (h.health.leader != 0)
        rest_set_int(c->out, "leader_id", (int64_t)h.health.leader);
    rest_set_int(c->out, "term", (int64_t)s->term);
    rest_set_int(c->out, "revision", s->revision);
    if (s->compacted_revision > 0)
        rest_set_int(c->out, "compacted_revision", s->compacted_revision);
    rest_set_int(c->out, "data_format", s->data_format);
    rest_set_text(c->out, "engine", s->engine_name);
    rest_set_int(c->out, "used_bytes", (int64_t)s->quota_used_bytes);
    if (s->quota_bytes > 0)
        rest_set_int(c->out, "quota_bytes", s->quota_bytes);
    rest_set_bool(c->out, "hydrated", !s->began_from_checkpoint || s->hydration.complete);
    rest_set(c->out, "alarms", alarms_for(c, &h));
    add_standby(c, &h);
    add_members(c);
}

static void
get_diagnosis(struct rest_call *c)
{
    T4__V1__DiagnoseRequest q = T4__V1__DIAGNOSE_REQUEST__INIT;
    const ProtobufCMessage *response;
    json_t *servers;

    q.limit = rest_int(c->in, "limit");
    response = rest_rpc(c, "/t4.v1.Server/Diagnose", &q.base,
                        &t4__v1__diagnose_response__descriptor);
    if (response == NULL)
        return;
    CHECK(json_object_update_new(c->out, message_to_json(response)) == 0);
    /* The facts that the servers were compared by are not part of this route. */
    servers = json_object_get(c->out, "servers");
    for (size_t i = 0; i < json_array_size(servers); i++) {
        const json_t *s = json_array_get(servers, i);

        json_array_set_new(
            servers, i,
            json_pack("{sO* sO* sO* sO*}", "name", json_object_get(s, "name"), "version",
                      json_object_get(s, "version"), "fleet", json_object_get(s, "fleet"),
                      "error", json_object_get(s, "error")));
    }
}

static const char *
mode_of(const struct health *h)
{
    if (!h->status.has_store || h->status.store_is_built_in)
        return "built-in";
    if (h->clustered)
        return "cluster";
    return h->status.leadership.rule == RULE_OBJECT ? "synchronous" : "asynchronous";
}

static void
add_lag_history(struct rest_call *c, const struct health *h)
{
    struct lag_history lag;
    int64_t minutes = rest_int(c->in, "minutes");

    node_lag_history(h->node, &lag);
    for (int64_t age = (minutes < lag.n ? minutes : lag.n) - 1; age >= 0; age--) {
        json_t *point = rest_add(c->out, "lag_history");

        rest_set_int(point, "time", h->now_ms - age * MINUTE_MS);
        rest_set_int(point, "ms",
                     lag.peak_ms[(lag.newest - (uint64_t)age) % LAG_MINUTES]);
    }
}

static void
get_durability(struct rest_call *c)
{
    struct health h;
    const struct node_status *s = &h.status;
    const struct leadership_view *v = &s->leadership;
    json_t *o;

    look(c, &h);
    rest_set_text(c->out, "mode", mode_of(&h));
    rest_set_bool(c->out, "mirror", service_is_mirror(c->service));
    add_standby(c, &h);
    rest_set_text(c->out, "store", v->url);
    rest_set_bool(c->out, "same_disk", h.place.shares_disk || s->store_is_built_in);
    rest_set_int(c->out, "revision", s->revision);
    if (s->loss.level != LOSS_NONE)
        rest_set_text(c->out, "store_loss", s->loss.what);
    if (s->loss.level == LOSS_OF_RECOVERY)
        rest_set_bool(c->out, "store_lost", true);
    if (h.cluster.by_majority)
        rest_set_int(c->out, "voters", h.cluster.n_voters);
    if (!h.uploads || !s->has_store)
        return;
    if (h.clustered)
        rest_set_int(c->out, "sync_members", h.cluster.n_members);
    rest_set_int(c->out, "store_revision", v->object_revision);
    rest_set_text(c->out, "store_error", v->degraded ? v->why : NULL);
    o = rest_object(c->out, "lag");
    if (v->synced_index > v->object_index) {
        rest_set_int(o, "entries", (int64_t)(v->synced_index - v->object_index));
        if (s->revision > v->object_revision)
            rest_set_int(o, "revisions", s->revision - v->object_revision);
        rest_set_int(o, "bytes", (int64_t)v->waiting_bytes);
        rest_set_int(o, "ms", (int64_t)(v->waiting_ns / MILLISECOND));
    }
    if (s->checkpoint.index != 0) {
        o = rest_object(c->out, "checkpoint");
        rest_set_int(o, "revision", s->checkpoint.revision);
        rest_set_int(o, "time", (int64_t)s->checkpoint.time_ms);
    }
    if (s->checkpoint.recovery_ms != 0) {
        o = rest_object(c->out, "recovery");
        rest_set_int(o, "ms", (int64_t)s->checkpoint.recovery_ms);
        rest_set_int(o, "log_bytes", (int64_t)s->checkpoint.pending_bytes);
        rest_set_bool(o, "writes_paced", s->checkpoint.paces);
    }
    add_lag_history(c, &h);
}

static const struct rest_field alarm_fields[] = {
    REQUIRED("name", TEXT,
             "NOT_READY, DIVERGED, CORRUPT, NOSPACE, STORE, CHECKPOINT, CLOCK, AUDIT, "
             "STANDBY, PARENT or MEMBERS."),
    REQUIRED("text", TEXT, "What is wrong."),
    REQUIRED("advice", TEXT, "What to do."),
    OPTIONAL("reason", TEXT, "The error behind it."),
    {0}};

static const struct rest_field finding_fields[] = {
    REQUIRED("check", TEXT, "Its name, such as `quota_nearly_full`."),
    REQUIRED("severity", TEXT, "How bad it is.", .choices = "critical|warning|note"),
    REQUIRED("text", TEXT, "What is wrong."),
    OPTIONAL("reason", TEXT, "The error or the file behind it."),
    REQUIRED("advice", TEXT, "What to do."),
    REQUIRED("command", TEXT, "For a shell, without the flags that reach the database."),
    OPTIONAL("on_host", BOOL, "The command is for the server's machine."),
    OPTIONAL("subject", TEXT, "It tells the findings of one check apart."),
    OPTIONAL("database", TEXT, "The database of a fleet that it is about."),
    REQUIRED("servers", TEXT, "Those that have found it.", .list = true),
    OPTIONAL("weight", INT, "It orders the findings of one check."),
    {0}};

static const struct rest_field promise_fields[] = {
    REQUIRED("text", TEXT, "The same for people."),
    REQUIRED("setup", TEXT, "What the promise rests on.",
             .choices =
                 "no_bucket|synchronous|asynchronous|lock|majority|standby|mirror"),
    OPTIONAL("servers", INT, "The running servers that may lead."),
    REQUIRED("one_server_loses", TEXT, "The writes that are lost with a server's disk.",
             .choices = "nothing|not_uploaded|everything"),
    OPTIONAL("survives_one_server", BOOL, "The other servers then go on serving."),
    REQUIRED("all_disks_lose", TEXT, "The writes that are lost with all disks.",
             .choices = "nothing|not_uploaded|everything"),
    REQUIRED(
        "failures", OBJECT,
        "What each failure would cost at this moment, also while there are findings.",
        .list = true,
        .of = FIELDS(
            REQUIRED("event", TEXT, "Such as `a server's disk is lost`."),
            REQUIRED("loses", TEXT, "The writes that are lost."),
            REQUIRED("outcome", TEXT, "What happens then."),
            OPTIONAL("alarming", BOOL, "It costs more than this set-up is meant to."))),
    {0}};

static const struct rest_field diagnosis_fields[] = {
    OPTIONAL("promise", OBJECT, "What the next failure costs, if all findings are notes.",
             .of = promise_fields),
    REQUIRED("findings", OBJECT, "Worst first.", .list = true, .of = finding_fields),
    REQUIRED("servers", OBJECT, "This one comes first.", .list = true,
             .of = FIELDS(REQUIRED("name", TEXT, "Its `--node-id`."),
                          OPTIONAL("version", TEXT, "Its version of t4."),
                          OPTIONAL("fleet", BOOL, "It has checked a whole fleet."),
                          OPTIONAL("error", TEXT, "Why it was not checked."))),
    {0}};

static const struct rest_field standby_fields[] = {
    REQUIRED("primary", TEXT,
             "The URL of the primary's store. Empty for a tenant or a live branch."),
    REQUIRED("copier", TEXT, "The server that copies it."),
    REQUIRED("lag_ms", INT,
             "The copy has every write that was in that store this long ago."),
    REQUIRED("complete", BOOL, "False until the first copy is complete."),
    REQUIRED("uploads_later", BOOL,
             "The primary acknowledges writes before its store has them."),
    {0}};

static const struct rest_field status_fields[] = {
    REQUIRED("name", TEXT, "The server's `--node-id`."),
    REQUIRED("branch", TEXT, "The branch that it serves: `main`, or a full name."),
    OPTIONAL("outside_branch", TEXT,
             "If this is an outside branch: its name in its parent."),
    OPTIONAL("parent_store", TEXT, "The URL of that parent's store."),
    OPTIONAL("database", TEXT, "In a fleet: the database's name, or `catalog`."),
    REQUIRED("hosted", BOOL,
             "This is a tenant or a live branch, so it does not show the server's "
             "settings and paths."),
    REQUIRED("store", TEXT,
             "The URL of main's object store. Empty if `hosted`, or without root or "
             "`t4:monitor`."),
    REQUIRED("version", TEXT, "The version of t4."),
    REQUIRED("time", TIME, "The server's clock."),
    REQUIRED("state", TEXT, "A waiting server has no leader, or was deposed.",
             .choices = "leading|following|waiting"),
    REQUIRED("clustered", BOOL, "The server runs with `--peer-listen`."),
    REQUIRED("mirror", BOOL, "The server mirrors an etcd, which commits the writes."),
    OPTIONAL("standby", OBJECT, "Only on a standby.", .of = standby_fields),
    REQUIRED("cluster_id", ID, "The cluster."),
    REQUIRED("member_id", ID, "This server."),
    OPTIONAL("leader_id", ID, "The leader."),
    REQUIRED("term", INT64, "The leader's term."),
    REQUIRED("revision", INT64, "The newest revision on this server."),
    REQUIRED("compacted_revision", INT64, "The revision of the last compaction, or 0."),
    REQUIRED("data_format", INT, "The format of the stored data."),
    REQUIRED("engine", TEXT, "The storage engine."),
    REQUIRED("used_bytes", INT, "The size that counts against the quota."),
    OPTIONAL("quota_bytes", INT, "The quota, if there is one."),
    REQUIRED("hydrated", BOOL, "False while the server fills its disk from the store."),
    REQUIRED("members", OBJECT,
             "The servers that have joined. `/members` has each one's state.",
             .of = FIELDS(REQUIRED("total", INT, "Their number."),
                          REQUIRED("reachable", INT,
                                   "How many this server reaches, counting itself."))),
    REQUIRED("alarms", OBJECT, "Empty if this server and all other members are healthy.",
             .list = true, .of = alarm_fields),
    {0}};

static const struct rest_field durability_fields[] = {
    REQUIRED("mode", TEXT, "What makes a write durable.",
             .choices = "built-in|synchronous|asynchronous|cluster"),
    REQUIRED("mirror", BOOL, "The server mirrors an etcd, which commits the writes."),
    OPTIONAL("standby", OBJECT, "Only on a standby.", .of = standby_fields),
    REQUIRED("store", TEXT,
             "The URL of the object store. Empty for a tenant or a live branch, or "
             "without root or `t4:monitor`."),
    REQUIRED(
        "same_disk", BOOL,
        "The store is on the data directory's file system, so a lost disk takes both."),
    REQUIRED("revision", INT64, "The newest committed revision on this server."),
    OPTIONAL(
        "sync_members", INT,
        "The servers that sync writes in a cluster. With 0, the store commits them."),
    OPTIONAL("voters", INT,
             "Present while a majority elects. Each write is on more than half of them."),
    OPTIONAL("store_revision", INT64, "The newest revision in the store."),
    OPTIONAL("store_error", TEXT, "Why uploads are failing now."),
    OPTIONAL(
        "store_lost", BOOL,
        "The store has lost an object that a recovery needs. Followers report it too."),
    OPTIONAL("store_loss", TEXT,
             "Which object is lost. Without `store_lost`, only the past or a branch "
             "needs it."),
    OPTIONAL("lag", OBJECT, "What is waiting for upload.",
             .of = FIELDS(REQUIRED("entries", INT, "Log entries."),
                          REQUIRED("revisions", INT, "Committed revisions among them."),
                          REQUIRED("bytes", INT, "Their size."),
                          REQUIRED("ms", INT, "The age of the oldest."))),
    OPTIONAL("checkpoint", OBJECT, "The newest checkpoint.",
             .of = FIELDS(REQUIRED("revision", INT64, "Its revision."),
                          REQUIRED("time", TIME, "Its time."))),
    OPTIONAL("recovery", OBJECT, "What a start on an empty disk would take now.",
             .of =
                 FIELDS(REQUIRED("ms", INT, "The estimated time until its first answer."),
                        REQUIRED("log_bytes", INT, "The log that it would replay."),
                        REQUIRED("writes_paced", BOOL,
                                 "Writes are being slowed down to limit that log."))),
    REQUIRED("lag_history", OBJECT,
             "One item for each minute that this server has led, oldest first.",
             .list = true,
             .of = FIELDS(REQUIRED("time", TIME, "A time in that minute."),
                          REQUIRED("ms", INT, "The highest lag."))),
    {0}};

const struct rest_route rest_health_routes[] = {
    ROUTE(GET, "/status", get_status,
          "Show whether this server and its cluster are healthy", .access = REST_USER,
          .scope = REST_SERVER_TOO, .response = status_fields),
    ROUTE(GET, "/diagnosis", get_diagnosis, "List what needs attention on all servers",
          .doc = "This is the list of `t4 doctor`. It wakes no other database.",
          .roles = ROLE_MONITOR, .scope = REST_SERVER_TOO,
          .params = FIELDS(OPTIONAL("limit", INT,
                                    "The most databases for each check and server.",
                                    .min = 1, .max = DOCTOR_LIMIT_MAX, .preset = "5")),
          .response = diagnosis_fields),
    ROUTE(GET, "/durability", get_durability, "Show how far the object store is behind",
          .doc = "Only the leader uploads, so other servers omit the optional members.",
          .access = REST_USER,
          .params = FIELDS(OPTIONAL("minutes", INT, "How much lag history to return.",
                                    .max = LAG_MINUTES, .preset = "10")),
          .response = durability_fields),
    {0}};
