/*
 * databases.c - the databases of a fleet.  The members are the fields of t4.v1.Database.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/rest/route.h"
#include "fleet/catalog/message.h"
#include "fleet/catalog/record.h"
#include "pb/t4pb/database.pb-c.h"

/* Sends c->in, whose settings become the field `database`.  The caller frees the result. */
static json_t *
call(struct rest_call *c, const char *action)
{
    const ProtobufCMethodDescriptor *m = protobuf_c_service_descriptor_get_method_by_name(
        &t4__v1__database__descriptor, action);
    json_t *request = json_copy(c->in);
    const ProtobufCMessage *response;
    ProtobufCMessage *message;
    char path[64];

    snprintf(path, sizeof path, "/t4.v1.Database/%s", action);
    if (strcmp(member_text(c->in, "client_ca"), "default") == 0)
        member_set(c->in, "client_ca", NULL);
    rest_set(request, "database", json_incref(c->in));
    message = message_from_json(m->input, request, c->memory);
    if (m->input == &t4__v1__database_upload_request__descriptor)
        ((T4__V1__DatabaseUploadRequest *)message)->data =
            rest_to_pb(rest_bytes(c->in, "data"));
    response = rest_rpc(c, path, message, m->output);
    json_decref(request);
    return response != NULL ? message_to_json(response) : NULL;
}

static void
answer(struct rest_call *c, const char *action)
{
    json_t *response = call(c, action);

    if (response == NULL)
        return;
    if (rest_has(response, "database"))
        CHECK(json_object_update(c->out, json_object_get(response, "database")) == 0);
    json_object_del(response, "database");
    CHECK(json_object_update(c->out, response) == 0);
    json_decref(response);
}

static void
create_database(struct rest_call *c)
{
    t4_moment at = rest_moment(c->in, "template_at");

    if (rest_label(c->in, "template_at") != NULL) {
        rest_fail(c, PROBLEM_INVALID, "template_at must be a revision or a time");
        return;
    }
    member_set_int(c->in, "template_revision", at.revision);
    member_set_int(c->in, "template_time", at.time_ms);
    answer(c, "Create");
    if (rest_bool(c->out, "repeated"))
        c->status = 200;
    else if (c->problem == PROBLEM_NONE)
        rest_header(c, "Location", "%s" REST_ROOT "/databases/%s", rest_base(c),
                    rest_text(c->out, "name"));
}

static void
set_database(struct rest_call *c)
{
    json_t *fields = json_array(), *limits = json_object_get(c->in, "limits");

    for (void *i = json_object_iter(c->in); i != NULL;
         i = json_object_iter_next(c->in, i))
        if (record_is_setting(json_object_iter_key(i)) &&
            json_object_iter_value(i) != limits)
            CHECK(json_array_append_new(fields, json_string(json_object_iter_key(i))) ==
                  0);
    for (void *i = json_object_iter(limits); i != NULL;
         i = json_object_iter_next(limits, i))
        CHECK(json_array_append_new(
                  fields, json_sprintf("limits.%s", json_object_iter_key(i))) == 0);
    rest_set(c->in, "fields", fields);
    answer(c, "Set");
}

/* Each route needs a handler of its own name. */
#define HANDLER(name, action)                                                            \
    static void name(struct rest_call *c)                                                \
    {                                                                                    \
        answer(c, action);                                                               \
    }
HANDLER(list_databases, "List")
HANDLER(get_database, "Show")
HANDLER(drop_database, "Drop")
HANDLER(undrop_database, "Undrop")
HANDLER(sleep_database, "Sleep")
HANDLER(wake_database, "Wake")
HANDLER(attach_database, "Attach")
HANDLER(detach_database, "Detach")
HANDLER(upload_snapshot, "Upload")
HANDLER(get_fleet, "Summary")

/* clang-format off */
#define MOST ((INT64_C(1) << 53) - 1)
#define NAME REQUIRED("name", TEXT, "The database.", .min = 1, .max = 40)
#define WARNING OPTIONAL("warning", TEXT, "Something that the administrator should know.")
#define FLEET .scope = REST_SERVER_ONLY

static const struct rest_field limit_fields[] = {
    OPTIONAL("connections", INT, "Connections.", .max = MOST),
    OPTIONAL("watchers", INT, "Watchers.", .max = MOST),
    OPTIONAL("requests_per_second", INT, "Requests a second.", .max = MOST),
    OPTIONAL("bytes_in_flight", INT, "Memory of requests in progress.", .max = MOST),
    {0}};

static const struct rest_field setting_fields[] = {
    OPTIONAL("labels", TEXT, "Your own keys and values.", .map = true),
    OPTIONAL("quota_bytes", INT, "The size limit. 0: the server's. -1: none.", .min = -1, .max = MOST),
    OPTIONAL("history_retention", TEXT, "As `--history-retention`, such as `24h`. Empty: the server's."),
    OPTIONAL("auto_compaction_mode", TEXT, "As `--auto-compaction-mode`. Empty: the server's."),
    OPTIONAL("auto_compaction_retention", TEXT, "As `--auto-compaction-retention`. Empty: the server's."),
    OPTIONAL("upload_max_age", TEXT, "As `--upload-max-age`. Empty: the server's."),
    OPTIONAL("sleep", TEXT, "Whether it closes when it is idle.", .choices = "auto|never"),
    OPTIONAL("etcd_prefix", TEXT, "The `--etcd-prefix` of its Kubernetes API servers, separated by spaces. Empty: the server's."),
    OPTIONAL("lua", BOOL, "It may run scripts and triggers."),
    OPTIONAL("no_auth", BOOL, "It is served even while its authentication is off."),
    OPTIONAL("listen", TEXT, "Its own addresses.", .list = true),
    OPTIONAL("certificate_names", TEXT, "Common names that select it, under the server's CAs.", .list = true),
    OPTIONAL("client_ca", TEXT, "Its own CAs in PEM. Clients then need a certificate from one of them. `default`: none.", .min = 1),
    OPTIONAL("seal_key", TEXT, "A file in `--database-key-dir`. It cannot be changed.", .min = 1),
    OPTIONAL("limits", OBJECT, "Its limits on each server. 0: none of its own.",
             .of = limit_fields, .title = "DatabaseLimits"),
    {0}};

static const struct rest_field load_fields[] = {
    REQUIRED("size_bytes", INT, "Its size, or the last known one if it sleeps."),
    REQUIRED("requests_per_minute", INT, "Requests to this server."),
    REQUIRED("cost_cents_per_month", INT, "This server's requests to the bucket, at S3's list prices."),
    {0}};

static const struct rest_field database_fields[] = {
    REQUIRED("name", TEXT, "The database."),
    REQUIRED("id", TEXT, "It tells databases apart that have had the same name."),
    REQUIRED("state", TEXT, "What the catalog says.", .choices = "creating|ready|dropped|detached|invalid"),
    REQUIRED("url", TEXT, "Its place in the bucket."),
    REQUIRED("created", INT, "When it was created or attached, in milliseconds since 1970."),
    OPTIONAL("delete_after", INT, "When the data of a dropped one is deleted."),
    REQUIRED("endpoints", TEXT, "Its URLs on this server.", .list = true),
    OPTIONAL("run_state", TEXT, "Its state on this server, if it is ready.",
             .choices = "asleep|waking|awake|closing|failed"),
    OPTIONAL("problem", TEXT, "Why it has failed, is invalid, or has not been deleted."),
    INCLUDE(load_fields),
    OPTIONAL("alarms", TEXT, "Up to 16 alarms, such as `NOSPACE` or `CORRUPT in BRANCH`.", .list = true),
    OPTIONAL("auth_enabled", BOOL, "Its authentication is on. If not, it is open with `no_auth`, and refuses all clients without."),
    OPTIONAL("missing_data", BOOL, "The bucket lacks objects of it or of a branch."),
    OPTIONAL("last_failure", TEXT, "Why it last failed on this server, if it has not been awake since."),
    OPTIONAL("effective_quota_bytes", INT, "Its own quota, or else the server's. -1: none.", .min = -1, .max = MOST),
    OPTIONAL("quota_used_percent", INT, "The share of that which it uses with its branches."),
    OPTIONAL("branches", INT, "The number of its branches."),
    OPTIONAL("branch_names", TEXT, "Their names, if you get this database alone.", .list = true),
    OPTIONAL("awake_branches", TEXT, "Those of them that are awake on this server.", .list = true),
    OPTIONAL("branch_bytes", INT, "What they have added since their forks."),
    OPTIONAL("uncounted_branches", INT, "Branches that are too old to count against the quota."),
    OPTIONAL("revision", INT64, "Its revision, while it is awake."),
    OPTIONAL("leader", TEXT, "The member id of its leader, while it is awake."),
    INCLUDE(setting_fields),
    {0}};

static const struct rest_field result_fields[] = {
    INCLUDE(database_fields),
    OPTIONAL("root_password", TEXT, "A generated password. No other response has it."),
    OPTIONAL("repeated", BOOL, "An earlier request had already made this change."),
    WARNING,
    {0}};

static const struct rest_field named[] = {
    NAME, OPTIONAL("id", TEXT, "Only if the database has this id.", .min = 1, .max = 16), {0}};

const struct rest_route rest_database_routes[] = {
    ROUTE(GET, "/fleet", get_fleet, "Sum up the fleet", FLEET,
          .response = FIELDS(
              REQUIRED("url", TEXT, "Its place in the bucket."),
              REQUIRED("databases", INT, "Databases, without the dropped ones."),
              REQUIRED("dropped", INT, "Databases that can still be brought back."),
              REQUIRED("awake", INT, "Databases and branches that are open on this server."),
              REQUIRED("failed", INT, "Those that have failed on this server."),
              OPTIONAL("last_backup", INT, "When the last backup succeeded, in milliseconds since 1970."),
              OPTIONAL("troubled", TEXT, "The first 100 databases with an alarm, a full quota or missing data.", .list = true),
              INCLUDE(load_fields))),
    ROUTE(GET, "/databases", list_databases, "List the databases", FLEET,
          .doc = "It wakes none of them.",
          .params = FIELDS(
              OPTIONAL("prefix", TEXT, "Only names that begin with this.", .max = 40),
              OPTIONAL("dropped", BOOL, "List the dropped databases instead."),
              OPTIONAL("limit", INT, "The size of a page.", .min = 1, .max = 1000, .preset = "1000"),
              OPTIONAL("token", TEXT, "The `next` of the previous page.")),
          .response = FIELDS(
              REQUIRED("items", OBJECT, "The databases, by name.", .list = true,
                       .of = database_fields, .title = "Database"),
              OPTIONAL("next", TEXT, "The token of the next page, if there is one."),
              WARNING)),
    ROUTE(POST, "/databases", create_database, "Create a database", FLEET,
          .doc = "Repeating the request gives 200. A different request for the same name gives `already-exists`.",
          .body = FIELDS(
              NAME, INCLUDE(setting_fields),
              OPTIONAL("root_password", TEXT, "If it is missing, one is generated, except with `client_ca`, "
                       "`no_auth` or `keep_users`.", .max = PASSWORD_BYTES_MAX),
              OPTIONAL("template", TEXT, "Copy this database, or a branch such as `blue/preview`."),
              OPTIONAL("template_at", MOMENT, "At this revision or time.", .min = 1),
              OPTIONAL("snapshot", TEXT, "Or start from the snapshot that was uploaded under this id."),
              OPTIONAL("keep_users", BOOL, "Keep the source's users and roles. Otherwise root is the only user."),
              OPTIONAL("replace", BOOL, "The snapshot replaces the data of an existing database, which keeps its settings."),
              OPTIONAL("keep_revisions", BOOL, "Continue at the snapshot's revision instead of far above it.")),
          .status = 201, .other_status = 200, .response = result_fields),
    ROUTE(POST, "/databases:upload", upload_snapshot, "Send a piece of a snapshot", FLEET,
          .doc = "Send all pieces, and then the request to create the database, to the same server.",
          .params = FIELDS(
              OPTIONAL("snapshot", TEXT, "The id from the response to the first piece.", .max = 16),
              OPTIONAL("offset", INT, "Where the piece begins.", .max = MOST)),
          .raw_body = "data", .body = FIELDS(REQUIRED("data", BYTES, "The piece.")),
          .response = FIELDS(REQUIRED("snapshot", TEXT, "The id of the upload."),
                             REQUIRED("size_bytes", INT, "How much has arrived."))),
    ROUTE(GET, "/databases/{name}", get_database, "Show a database", FLEET,
          .doc = "It does not wake the database.", .params = named, .response = result_fields),
    ROUTE(PATCH, "/databases/{name}", set_database, "Change a database's settings", FLEET,
          .doc = "It replaces the settings that the body has, and of `limits` only the given ones.",
          .params = named, .needs_body = true,
          .body = FIELDS(INCLUDE(setting_fields),
                         OPTIONAL("disarm", BOOL, "End its alarms and those of its branches. A quota with room also ends `NOSPACE`."),
                         OPTIONAL("root_password", TEXT, "A new password for its user root.",
                                  .min = 1, .max = PASSWORD_BYTES_MAX)),
          .response = result_fields),
    ROUTE(DELETE, "/databases/{name}", drop_database, "Drop a database", FLEET,
          .doc = "Its data and its branches are deleted after `--drop-retention`. It is safe to repeat with `id`.",
          .params = FIELDS(INCLUDE(named),
                           OPTIONAL("force", BOOL, "Even if it is damaged, or a lock is not released.")),
          .response = result_fields),
    ROUTE(POST, "/databases/{name}:undrop", undrop_database, "Bring a dropped database back", FLEET,
          .params = FIELDS(INCLUDE(named), OPTIONAL("new_name", TEXT, "Under this name.", .max = 40)),
          .response = result_fields),
    ROUTE(POST, "/databases/{name}:sleep", sleep_database, "Close a database until its next request", FLEET,
          .doc = "One with running leases stays awake, and `warning` says so.",
          .params = named, .response = result_fields),
    ROUTE(POST, "/databases/{name}:wake", wake_database, "Open a database", FLEET,
          .params = named, .response = result_fields),
    ROUTE(POST, "/databases/{name}:attach", attach_database, "Adopt a database where it is", FLEET,
          .doc = "It is safe to repeat. While another server or fleet has the database, a dry run "
                 "makes the other checks too, and returns that refusal as `warning`.",
          .dry_run = true, .params = FIELDS(NAME),
          .body = FIELDS(
              REQUIRED("url", TEXT, "Its place, in the fleet's own bucket."), INCLUDE(setting_fields),
              OPTIONAL("force", BOOL, "Even if a lock is not released, or another fleet has not detached it.")),
          .response = result_fields),
    ROUTE(POST, "/databases/{name}:detach", detach_database, "Let a database go", FLEET,
          .doc = "`t4 run` or another fleet can then serve it at `url`. It is safe to repeat with `id`.",
          .params = FIELDS(INCLUDE(named),
                           OPTIONAL("force", BOOL, "Even if it cannot be read or closed. Its newest writes may then be missing there.")),
          .response = result_fields),
    {0}};
/* clang-format on */
