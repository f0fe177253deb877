/*
 * auth_command.c - t4 auth enable, disable and status; calls to Auth and Quota.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/auth_command.h"

#include <inttypes.h>
#include <stdarg.h>
#include <string.h>

#include "cli/commands.h"
#include "cli/output.h"
#include "format/wire/etcd_error.h"
#include "pb/t4pb/quota.pb-c.h"
#include "server/run.h"

/* --- calls -------------------------------------------------------------------------- */

char *
auth_argument(const struct client_session *s, int n)
{
    return (char *)(uintptr_t)s->v->word[n];
}

const ProtobufCMethodDescriptor *
auth_method(const ProtobufCMessage *request, char path[AUTH_PATH_BYTES])
{
    const ProtobufCServiceDescriptor *service =
        strcmp(request->descriptor->package_name, "t4.v1") == 0
            ? &t4__v1__quota__descriptor
            : &etcdserverpb__auth__descriptor;
    const ProtobufCMethodDescriptor *m = service->methods;

    while (m->input != request->descriptor)
        m++;
    snprintf(path, AUTH_PATH_BYTES, "/%s/%s", service->name, m->name);
    return m;
}

void *
auth_call(struct client_session *s, const ProtobufCMessage *request, struct error *error)
{
    char path[AUTH_PATH_BYTES];
    const ProtobufCMethodDescriptor *m = auth_method(request, path);
    void *response;

    client_session_call(s, s->client, path, request, m->output, &response, error);
    return response;
}

void *
auth_ask(struct client_session *s, const void *request)
{
    struct error error = {0};
    void *response = NULL;

    if (client_session_connect(s) && (response = auth_call(s, request, &error)) == NULL)
        s->status = complain(s->v, &error, EXIT_FAILED);
    return response;
}

int
auth_change(struct client_session *s, const void *request, const char *format, ...)
{
    void *response = auth_ask(s, request);
    va_list list;

    if (response == NULL)
        return s->status;
    if (s->style.form == ANSWER_SIMPLE) {
        va_start(list, format);
        vprintf(format, list);
        va_end(list);
        putchar('\n');
    } else {
        print_message(&s->style, response);
    }
    client_free_answer(response);
    return EXIT_OK;
}

int
auth_print_names(struct client_session *s, void *response, char *const *names, size_t n)
{
    if (s->style.form != ANSWER_SIMPLE)
        print_message(&s->style, response);
    else
        for (size_t i = 0; i < n; i++)
            puts(names[i]);
    client_free_answer(response);
    return EXIT_OK;
}

/* --- t4 auth ------------------------------------------------------------------------ */

/* The same, but discards the response. */
static bool
auth_succeeds(struct client_session *s, const void *request, struct error *error)
{
    void *response = auth_call(s, request, error);
    bool good = response != NULL;

    client_free_answer(response);
    return good;
}

static bool
grant_root_role(struct client_session *s, struct error *error)
{
    Etcdserverpb__AuthRoleAddRequest add = ETCDSERVERPB__AUTH_ROLE_ADD_REQUEST__INIT;
    Etcdserverpb__AuthUserGrantRoleRequest grant =
        ETCDSERVERPB__AUTH_USER_GRANT_ROLE_REQUEST__INIT;
    char root[] = "root";

    add.name = grant.user = grant.role = root;
    return (auth_succeeds(s, &add, error) ||
            etcd_error_in(error->message, ETCD_ROLE_EXISTS)) &&
           auth_succeeds(s, &grant, error);
}

static int
enable(struct client_session *s)
{
    Etcdserverpb__AuthEnableRequest request = ETCDSERVERPB__AUTH_ENABLE_REQUEST__INIT;
    struct error error = {0};
    bool enabled;

    if (!client_session_connect(s))
        return s->status;
    enabled = auth_succeeds(s, &request, &error);
    if (!enabled && etcd_error_in(error.message, ETCD_ROOT_ROLE_MISSING))
        enabled = grant_root_role(s, &error) && auth_succeeds(s, &request, &error);
    if (enabled) {
        if (!PRINT_FACTS(BOOL_FACT("enabled", true)))
            puts("Authentication Enabled"); /* with any --write-out, like etcdctl */
        return EXIT_OK;
    }
    if (etcd_error_in(error.message, ETCD_ROOT_USER_MISSING))
        error_hint(&error, "create it first: t4 user add root");
    return complain(s->v, &error, EXIT_FAILED);
}

static int
disable(struct client_session *s)
{
    Etcdserverpb__AuthDisableRequest request = ETCDSERVERPB__AUTH_DISABLE_REQUEST__INIT;

    s->style.form = ANSWER_SIMPLE; /* like etcdctl */
    return auth_change(s, &request,
                       output_is_json() ? "{\"enabled\":false}"
                                        : "Authentication Disabled");
}

static int
status(struct client_session *s)
{
    Etcdserverpb__AuthStatusRequest request = ETCDSERVERPB__AUTH_STATUS_REQUEST__INIT;
    Etcdserverpb__AuthStatusResponse *r = auth_ask(s, &request);

    if (r == NULL)
        return s->status;
    if (s->style.form == ANSWER_SIMPLE)
        printf("Authentication Status: %s\nAuthRevision: %" PRIu64 "\n",
               r->enabled ? "true" : "false", r->authrevision);
    else
        print_message(&s->style, r);
    client_free_answer(r);
    return EXIT_OK;
}

const struct command auth_command = {
    .name = "auth",
    .what = "turn authentication on or off",
    .subcommand =
        (const struct command *const[]){
            AUTH_SUBCOMMAND(enable, "enable", "[--FLAG=VALUE]...", 0, 0,
                            "require every client to log in", .unused = "write-out"),
            AUTH_SUBCOMMAND(disable, "disable", "[--FLAG=VALUE]...", 0, 0,
                            "let every client do everything", .unused = "write-out"),
            AUTH_SUBCOMMAND(status, "status", "[--FLAG=VALUE]...", 0, 0,
                            "show whether authentication is on"),
            &auth_apply_command, &initial_password_command, &reset_root_command, NULL},
};
