/*
 * endpoint_command.c - t4 endpoint status and health, t4 defrag, t4 alarm list and disarm.
 *
 * Runs on: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <string.h>

#include "base/env/env.h"
#include "base/json_writer.h"
#include "cli/answer_table.h"
#include "cli/client_command.h"
#include "cli/commands.h"
#include "cli/endpoints.h"
#include "cli/named_branch.h"
#include "cli/output.h"
#include "cli/server_task.h"
#include "cli/words.h"
#include "format/wire/failure.h"
#include "server/progress.h"
#include "server/run.h"

/* --- one endpoint at a time  -------------------------------------------------------------- */

struct round_flags {
    bool cluster;
};

static const struct flag round_flags[] = {
    SWITCH(round_flags, cluster, "cluster",
           "use the endpoints of all members of the cluster"),
    FLAGS_END,
};

struct round {
    struct client_session *s;
    struct cells cells; /* of the table */
    bool failed;
    struct buffer json;
    int (*visit)(struct round *r, struct client *c, const char *endpoint,
                 struct error *error);
};

static bool
visit_endpoint(void *arg, const char *endpoint)
{
    struct round *r = arg;
    struct client_options options = client_options_of(r->s->v);
    struct client *c = NULL;
    struct error error = {0};
    int code = 1;

    /* The visit itself reports a server that does not answer. */
    if (client_make(r->s->queue, endpoint, &options, &c, &error) == T4_OK &&
        named_branch_check_server(r->s->v, c, &error) != T4_E_PRECONDITION) {
        error = (struct error){0};
        code = r->visit(r, c, endpoint, &error);
    }
    client_free(c);
    if (code != 0)
        r->failed = true;
    if (error.message[0] != '\0' && code != 0)
        complain(r->s->v, &error, EXIT_FAILED);
    return true;
}

static void
visit_members(struct round *r)
{
    Etcdserverpb__MemberListRequest request = ETCDSERVERPB__MEMBER_LIST_REQUEST__INIT;
    Etcdserverpb__MemberListResponse *list =
        client_session_ask(r->s, "/etcdserverpb.Cluster/MemberList", &request,
                           &etcdserverpb__member_list_response__descriptor);

    r->failed = list == NULL;
    for (size_t i = 0; list != NULL && i < list->n_members; i++)
        for (size_t k = 0; k < list->members[i]->n_clienturls; k++)
            visit_endpoint(r, list->members[i]->clienturls[k]);
    client_free_answer(list);
}

typedef int visit_fn(struct round *r, struct client *c, const char *endpoint,
                     struct error *error);

/* `heading` is the table's; NULL if the output is the same in every format. */
static int
visit_all(struct client_session *s, visit_fn *visit, const char *const *heading)
{
    struct round r = {.s = s, .visit = visit};
    struct error error = {0};

    jw_array(&r.json, NULL);
    if (((const struct round_flags *)s->v->flags)->cluster)
        visit_members(&r);
    else if (endpoints_each(s->v->client.endpoints, s->v->environment, visit_endpoint, &r,
                            &error) != T4_OK) {
        buffer_free(&r.json);
        return complain(s->v, &error, EXIT_USAGE);
    }
    jw_array_end(&r.json);
    if (heading != NULL && s->style.form == ANSWER_JSON)
        print_json(&r.json);
    buffer_free(&r.json);
    if (heading != NULL && s->style.form == ANSWER_TABLE)
        cells_print_table(&r.cells, heading);
    return r.failed ? EXIT_FAILED : EXIT_OK;
}

static int
ask(struct round *r, struct client *c, const char *method, const void *request,
    const ProtobufCMessageDescriptor *answer, void *out, struct error *error)
{
    return client_session_call(r->s, c, method, request, answer, out, error);
}

/* --- status -------------------------------------------------------------------------------- */

static const char *
boolean(bool b)
{
    return b ? "true" : "false";
}

static const char *const status_heading[] = {"ENDPOINT",
                                             "ID",
                                             "VERSION",
                                             "STORAGE VERSION",
                                             "DB SIZE",
                                             "IN USE",
                                             "PERCENTAGE NOT IN USE",
                                             "QUOTA",
                                             "IS LEADER",
                                             "IS LEARNER",
                                             "RAFT TERM",
                                             "RAFT INDEX",
                                             "RAFT APPLIED INDEX",
                                             "ERRORS",
                                             "DOWNGRADE TARGET VERSION",
                                             "DOWNGRADE ENABLED",
                                             NULL};

static void
add_status(struct cells *c, const char *endpoint, const Etcdserverpb__StatusResponse *a)
{
    const Etcdserverpb__DowngradeInfo *down = a->downgradeinfo;
    uint64_t member = a->header == NULL ? 0 : a->header->member_id;
    char errors[1024] = "";

    cells_add(c, "%s", endpoint);
    cells_add(c, "%" PRIx64, member);
    cells_add(c, "%s", a->version);
    cells_add(c, "%s", a->storageversion);
    cells_add_size(c, (uint64_t)a->dbsize);
    cells_add_size(c, (uint64_t)a->dbsizeinuse);
    cells_add(c, "%d%%",
              a->dbsize == 0 ? 0 : (int)(100 - a->dbsizeinuse * 100 / a->dbsize));
    cells_add_size(c, (uint64_t)a->dbsizequota);
    cells_add(c, "%s", boolean(a->leader == member));
    cells_add(c, "%s", boolean(a->islearner));
    cells_add(c, "%" PRIu64, a->raftterm);
    cells_add(c, "%" PRIu64, a->raftindex);
    cells_add(c, "%" PRIu64, a->raftappliedindex);
    for (size_t i = 0; i < a->n_errors; i++)
        snprintf(errors + strlen(errors), sizeof errors - strlen(errors), "%s%s",
                 i == 0 ? "" : ", ", a->errors[i]);
    cells_add(c, "%s", errors);
    cells_add(c, "%s", down == NULL ? "" : down->targetversion);
    cells_add(c, "%s", boolean(down != NULL && down->enabled));
}

static void
print_status(struct round *r, const char *endpoint, const Etcdserverpb__StatusResponse *a)
{
    const Etcdserverpb__DowngradeInfo *down = a->downgradeinfo;

    switch (r->s->style.form) {
    case ANSWER_JSON:
        jw_object(&r->json, NULL);
        jw_text(&r->json, "Endpoint", endpoint);
        message_json_append(&r->json, "Status", &a->base);
        jw_object_end(&r->json);
        break;
    case ANSWER_FIELDS:
        print_message(&r->s->style, a);
        printf("\"Endpoint\" : \"%s\"\n\"DowngradeTargetVersion\" : \"%s\"\n"
               "\"DowngradeEnabled\" : %s\n\n",
               endpoint, down == NULL ? "" : down->targetversion,
               boolean(down != NULL && down->enabled));
        break;
    default:
        add_status(&r->cells, endpoint, a);
        if (r->s->style.form == ANSWER_SIMPLE)
            cells_print_line(&r->cells);
    }
}

static int
report_status(struct round *r, struct client *c, const char *endpoint,
              struct error *error)
{
    Etcdserverpb__StatusRequest request = ETCDSERVERPB__STATUS_REQUEST__INIT;
    Etcdserverpb__StatusResponse *answer;
    int code = ask(r, c, "/etcdserverpb.Maintenance/Status", &request,
                   &etcdserverpb__status_response__descriptor, &answer, error);

    if (code == 0)
        print_status(r, endpoint, answer);
    client_free_answer(answer);
    return code;
}

/* --- health -------------------------------------------------------------------------------- */

/* Lists the alarms in `text`, which stays empty if there are none. */
static void
name_alarms(const Etcdserverpb__AlarmResponse *a, char *text, size_t size)
{
    text[0] = '\0';
    for (size_t i = 0; i < a->n_alarms; i++) {
        size_t used = strlen(text);
        const char *name =
            a->alarms[i]->alarm == ETCDSERVERPB__ALARM_TYPE__NOSPACE   ? "NOSPACE "
            : a->alarms[i]->alarm == ETCDSERVERPB__ALARM_TYPE__CORRUPT ? "CORRUPT "
                                                                       : "UNKNOWN ";

        snprintf(text + used, size - used, "%s%s", used == 0 ? "Active Alarm(s): " : "",
                 name);
    }
}

/* Reads a key and the alarms.  `why` stays empty if the server is healthy. */
static void
examine(struct round *r, struct client *c, char *why, size_t size)
{
    Etcdserverpb__RangeRequest range = ETCDSERVERPB__RANGE_REQUEST__INIT;
    Etcdserverpb__AlarmRequest alarms = ETCDSERVERPB__ALARM_REQUEST__INIT;
    Etcdserverpb__RangeResponse *answer;
    Etcdserverpb__AlarmResponse *raised;
    struct error error = {0};
    int code;

    range.key = (ProtobufCBinaryData){6, (uint8_t *)(uintptr_t) "health"};
    code = ask(r, c, "/etcdserverpb.KV/Range", &range,
               &etcdserverpb__range_response__descriptor, &answer, &error);
    client_free_answer(answer);
    why[0] = '\0';
    if (code != 0 && code != GRPC_STATUS_PERMISSION_DENIED) { /* that is a sign of life */
        snprintf(why, size, "%s", client_wire_text(c, &error));
        return;
    }
    if (ask(r, c, "/etcdserverpb.Maintenance/Alarm", &alarms,
            &etcdserverpb__alarm_response__descriptor, &raised, &error) != 0)
        snprintf(why, size, "Unable to fetch the alarm list");
    else
        name_alarms(raised, why, size);
    client_free_answer(raised);
}

static const char *const health_heading[] = {"ENDPOINT", "HEALTH", "TOOK", "ERROR", NULL};

static void
print_unhealthy(const char *endpoint, const char *why)
{
    struct error error;

    failure_split(slice_str(why), T4_E_UNAVAILABLE, &error);
    fprintf(stderr, "%s is unhealthy: failed to commit proposal: %s\n", endpoint,
            error.message);
    print_hint(&error);
}

/* why: what is wrong, or "". */
static void
print_health(struct round *r, const char *endpoint, const char *took, const char *why)
{
    const char *healthy = boolean(why[0] == '\0');

    switch (r->s->style.form) {
    case ANSWER_JSON:
        jw_object(&r->json, NULL);
        jw_text(&r->json, "endpoint", endpoint);
        jw_bool(&r->json, "health", why[0] == '\0');
        jw_text(&r->json, "took", took);
        if (why[0] != '\0')
            jw_text(&r->json, "error", why);
        jw_object_end(&r->json);
        break;
    case ANSWER_FIELDS:
        printf(
            "\"Endpoint\" : \"%s\"\n\"Health\" : %s\n\"Took\" : %s\n\"Error\" : %s\n\n",
            endpoint, healthy, took, why);
        break;
    case ANSWER_TABLE:
        cells_add(&r->cells, "%s", endpoint);
        cells_add(&r->cells, "%s", healthy);
        cells_add(&r->cells, "%s", took);
        cells_add(&r->cells, "%s", why);
        break;
    default:
        if (why[0] == '\0')
            printf("%s is healthy: successfully committed proposal: took = %s\n",
                   endpoint, took);
        else
            print_unhealthy(endpoint, why);
    }
}

static int
report_health(struct round *r, struct client *c, const char *endpoint, struct error *)
{
    uint64_t began = posix_now_ns();
    char why[600], took[64];

    examine(r, c, why, sizeof why);
    snprintf(took, sizeof took, "%.6fms", (double)(posix_now_ns() - began) / 1e6);
    print_health(r, endpoint, took, why);
    return why[0] != '\0';
}

static int
endpoint_status(struct client_session *s)
{
    return visit_all(s, report_status, status_heading);
}

static int
endpoint_health(struct client_session *s)
{
    return visit_all(s, report_health, health_heading);
}

static const struct command endpoint_status_command = {
    .name = "status",
    .what = "show the version, size and log position of each server",
    .usage = "[--FLAG=VALUE]...",
    .takes = TAKES_CLIENT_FLAGS | PRINTS_TABLE,
    .flags = round_flags,
    .flags_bytes = sizeof(struct round_flags),
    .unused = "dial-timeout",
    .ask = endpoint_status,
};

static const struct command health_command = {
    .name = "health",
    .what = "check that each server responds and has no alarm",
    .usage = "[--FLAG=VALUE]...",
    .takes = TAKES_CLIENT_FLAGS | PRINTS_TABLE,
    .flags = round_flags,
    .flags_bytes = sizeof(struct round_flags),
    .unused = "dial-timeout",
    .ask = endpoint_health,
};

const struct command endpoint_command = {
    .name = "endpoint",
    .what = "show the status or health of servers",
    .subcommand =
        (const struct command *const[]){&endpoint_status_command, &health_command, NULL},
};

/* --- defragmentation ------------------------------------------------------------------------ */

static int
defragment(struct round *r, struct client *c, const char *endpoint, struct error *error)
{
    Etcdserverpb__DefragmentRequest request = ETCDSERVERPB__DEFRAGMENT_REQUEST__INIT;
    Etcdserverpb__DefragmentResponse *answer = NULL;
    struct invocation *v = r->s->v;
    int64_t timeout_ns = v->client.command_timeout_ns;
    uint64_t began = posix_now_ns();
    struct server_task task;
    int code = client_connect(c, (uint64_t)timeout_ns, error) != T4_OK;

    progress_begin(v->name, "the server continues; t4 status shows its progress", NULL);
    progress_show("waiting for the server");
    server_task_follow(&task, v, c, "Defragment");
    /* The work grows with the data, so the default of a few seconds does not apply. */
    if (!flag_given(v, "command-timeout"))
        v->client.command_timeout_ns = (int64_t)CLIENT_FOREVER;
    if (code == 0)
        code = ask(r, c, "/etcdserverpb.Maintenance/Defragment", &request,
                   &etcdserverpb__defragment_response__descriptor, &answer, error);
    v->client.command_timeout_ns = timeout_ns;
    progress_end();
    server_task_free(&task);
    client_free_answer(answer);
    if (!PRINT_FACTS(TEXT_FACT("endpoint", endpoint),
                     BOOL_FACT("defragmented", code == 0),
                     NUMBER_FACT("took_ms", (posix_now_ns() - began) / 1000000)) &&
        code == 0)
        printf("Finished defragmenting etcd member[%s]. took %.6fms\n", endpoint,
               (double)(posix_now_ns() - began) / 1e6);
    if (code != 0) {
        fprintf(stderr, "Failed to defragment etcd member[%s] (%s)\n", endpoint,
                error->message);
        print_hint(error);
    }
    error->message[0] = '\0'; /* already printed */
    return code;
}

static int
defrag(struct client_session *s)
{
    return visit_all(s, defragment, NULL);
}

const struct command defrag_command = {
    .name = "defrag",
    .what = "release unused space in a server's files",
    .usage = "[--FLAG=VALUE]...",
    .takes = TAKES_CLIENT_FLAGS,
    .flags = round_flags,
    .flags_bytes = sizeof(struct round_flags),
    .unused = "write-out dial-timeout",
    .ask = defrag,
};

/* --- alarms --------------------------------------------------------------------------------- */

static Etcdserverpb__AlarmResponse *
ask_alarm(struct client_session *s, Etcdserverpb__AlarmRequest *request)
{
    return client_session_ask(s, "/etcdserverpb.Maintenance/Alarm", request,
                              &etcdserverpb__alarm_response__descriptor);
}

static void
print_alarms(const struct client_session *s, const Etcdserverpb__AlarmResponse *a)
{
    if (s->style.form != ANSWER_SIMPLE) {
        print_message(&s->style, a);
        return;
    }
    for (size_t i = 0; i < a->n_alarms; i++)
        printf("memberID:%" PRIu64 " alarm:%s \n", a->alarms[i]->memberid,
               a->alarms[i]->alarm == ETCDSERVERPB__ALARM_TYPE__NOSPACE ? "NOSPACE"
                                                                        : "CORRUPT");
}

/* Disarms the alarms one by one, like etcdctl, and prints each response. */
static int
disarm_all(struct client_session *s, const Etcdserverpb__AlarmResponse *raised)
{
    for (size_t i = 0; i < raised->n_alarms; i++) {
        Etcdserverpb__AlarmRequest request = ETCDSERVERPB__ALARM_REQUEST__INIT;
        Etcdserverpb__AlarmResponse *answer;

        request.action = ETCDSERVERPB__ALARM_REQUEST__ALARM_ACTION__DEACTIVATE;
        request.memberid = raised->alarms[i]->memberid;
        request.alarm = raised->alarms[i]->alarm;
        answer = ask_alarm(s, &request);
        if (answer == NULL)
            return s->status;
        print_alarms(s, answer);
        client_free_answer(answer);
    }
    return EXIT_OK;
}

static int
list_alarms(struct client_session *s)
{
    Etcdserverpb__AlarmRequest request = ETCDSERVERPB__ALARM_REQUEST__INIT;
    Etcdserverpb__AlarmResponse *answer = ask_alarm(s, &request);

    if (answer == NULL)
        return s->status;
    print_alarms(s, answer);
    client_free_answer(answer);
    return EXIT_OK;
}

static int
disarm_alarms(struct client_session *s)
{
    Etcdserverpb__AlarmRequest request = ETCDSERVERPB__ALARM_REQUEST__INIT;
    Etcdserverpb__AlarmResponse *answer = ask_alarm(s, &request);
    int status = answer == NULL ? s->status : disarm_all(s, answer);

    client_free_answer(answer);
    return status;
}

static const struct command alarm_list_command = {
    .name = "list",
    .what = "list the active alarms",
    .usage = "[--FLAG=VALUE]...",
    .takes = TAKES_CLIENT_FLAGS,
    .ask = list_alarms,
};

static const struct command disarm_command = {
    .name = "disarm",
    .what = "clear all alarms",
    .usage = "[--FLAG=VALUE]...",
    .takes = TAKES_CLIENT_FLAGS,
    .ask = disarm_alarms,
};

const struct command alarm_command = {
    .name = "alarm",
    .what = "list or disarm alarms",
    .subcommand =
        (const struct command *const[]){&alarm_list_command, &disarm_command, NULL},
};
