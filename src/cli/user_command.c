/*
 * user_command.c - t4 user add, delete, get, list, passwd, grant-role and revoke-role.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <string.h>

#include "cli/auth_command.h"
#include "cli/commands.h"
#include "cli/password.h"
#include "cli/target.h"
#include "cli/words.h"
#include "pb/t4pb/branch.pb-c.h"
#include "server/run.h"

struct user_flags {
    const char *password, *password_file;
    bool interactive, no_password, detail;
};

/* --- new passwords ------------------------------------------------------------------ */

/* `given` is a password from the command line, or NULL.  Returns the exit status. */
static int
new_password(const struct invocation *v, const char *given, char **out)
{
    const struct user_flags *f = v->flags;
    struct error error = {0};
    t4_status status = T4_OK;

    if (f->password_file != NULL)
        status = password_read_new(v, f->password_file, &given, &error);
    else if (given == NULL && !f->interactive)
        status = password_read_new(v, "-", &given, &error);
    else if (given == NULL)
        status = password_prompt_twice(v->pool, v->word[0], &given, &error);
    else if (given[0] == '\0') /* most likely an unset shell variable */
        return misused(v, "use --no-password for a user who logs in by certificate",
                       "the password is empty");
    *out = (char *)(uintptr_t)given;
    return status == T4_OK ? EXIT_OK : complain(v, &error, EXIT_USAGE);
}

/* --- subcommands -------------------------------------------------------------------- */

/* Takes NAME:PASSWORD out of the process list before anything can block. */
static int
hide_and_add(struct invocation *v)
{
    v->word[0] = word_hide(v->pool, v->word[0]);
    return client_session_run(v);
}

static int
add(struct client_session *s)
{
    const struct user_flags *f = s->v->flags;
    Etcdserverpb__AuthUserAddRequest request = ETCDSERVERPB__AUTH_USER_ADD_REQUEST__INIT;
    Authpb__UserAddOptions options = AUTHPB__USER_ADD_OPTIONS__INIT;
    int sources = f->no_password + (f->password != NULL) + (f->password_file != NULL);
    char *rest = auth_argument(s, 0);
    int status = EXIT_OK;

    if (sources > 1)
        return misused(s->v, "choose one",
                       "--no-password, --new-user-password and --new-user-password-file "
                       "are mutually exclusive");
    /* With one of these flags, a colon is part of the name. */
    request.name = sources == 0 ? strsep(&rest, ":") : rest;
    request.options = &options;
    options.no_password = f->no_password;
    if (request.name[0] == '\0')
        return misused(s->v, "write t4 user add NAME", "the user name is empty");
    if (!f->no_password)
        status = new_password(s->v, sources == 0 ? rest : f->password, &request.password);
    return status != EXIT_OK ? status
                             : auth_change(s, &request, "User %s created", request.name);
}

/* Branches have their own copy of the users.  If we cannot list them, we say nothing. */
static int
warn_of_branches(struct client_session *s, int status)
{
    T4__V1__BranchRequest request = T4__V1__BRANCH_REQUEST__INIT;
    T4__V1__Report *r = NULL;
    struct buffer names = {0};

    if (status == EXIT_OK)
        client_session_call(s, s->client, "/t4.v1.Branch/List", &request.base,
                            &t4__v1__report__descriptor, &r, &(struct error){0});
    if (r == NULL)
        return status;
    for (size_t i = 1; i < r->n_branches; i++) /* the first is the database itself */
        buffer_printf(&names, "%s%s", i > 1 ? ", " : "", r->branches[i]->name);
    if (names.len > 0)
        fprintf(stderr,
                "t4 %s: warning: %s may still log in to these branches as before: %s\n"
                "  repeat the command on each of them, or unfork them\n",
                s->v->name, s->v->word[0], (const char *)names.data);
    buffer_free(&names);
    client_free_answer(r);
    return status;
}

static int
passwd(struct client_session *s)
{
    Etcdserverpb__AuthUserChangePasswordRequest request =
        ETCDSERVERPB__AUTH_USER_CHANGE_PASSWORD_REQUEST__INIT;
    int status = new_password(s->v, NULL, &request.password);

    request.name = auth_argument(s, 0);
    return status != EXIT_OK
               ? status
               : warn_of_branches(s, auth_change(s, &request, "Password updated"));
}

static int
delete_user(struct client_session *s)
{
    Etcdserverpb__AuthUserDeleteRequest request =
        ETCDSERVERPB__AUTH_USER_DELETE_REQUEST__INIT;
    int status;

    request.name = auth_argument(s, 0);
    status = auth_change(s, &request, "User %s deleted", request.name);
    note_removed(s->v, s->client, status, "1 user",
                 "add the user and grant the roles again");
    return warn_of_branches(s, status);
}

static int
get(struct client_session *s)
{
    const struct user_flags *f = s->v->flags;
    Etcdserverpb__AuthUserGetRequest request = ETCDSERVERPB__AUTH_USER_GET_REQUEST__INIT;
    Etcdserverpb__AuthUserGetResponse *r;
    int status = EXIT_OK;

    request.name = auth_argument(s, 0);
    r = auth_ask(s, &request);
    if (r == NULL)
        return s->status;
    if (f->detail) {
        printf("User: %s\n", request.name);
        for (size_t i = 0; i < r->n_roles && status == EXIT_OK; i++) {
            putchar('\n');
            status = role_show(s, r->roles[i]);
        }
    } else if (s->style.form == ANSWER_SIMPLE) {
        printf("User: %s\nRoles:", request.name);
        for (size_t i = 0; i < r->n_roles; i++)
            printf(" %s", r->roles[i]);
        putchar('\n');
    } else {
        print_message(&s->style, r);
    }
    client_free_answer(r);
    return status;
}

static int
list(struct client_session *s)
{
    Etcdserverpb__AuthUserListRequest request =
        ETCDSERVERPB__AUTH_USER_LIST_REQUEST__INIT;
    Etcdserverpb__AuthUserListResponse *r = auth_ask(s, &request);

    return r == NULL ? s->status : auth_print_names(s, r, r->users, r->n_users);
}

static int
grant_role(struct client_session *s)
{
    Etcdserverpb__AuthUserGrantRoleRequest request =
        ETCDSERVERPB__AUTH_USER_GRANT_ROLE_REQUEST__INIT;

    request.user = auth_argument(s, 0);
    request.role = auth_argument(s, 1);
    return auth_change(s, &request, "Role %s is granted to user %s", request.role,
                       request.user);
}

static int
revoke_role(struct client_session *s)
{
    Etcdserverpb__AuthUserRevokeRoleRequest request =
        ETCDSERVERPB__AUTH_USER_REVOKE_ROLE_REQUEST__INIT;

    request.name = auth_argument(s, 0);
    request.role = auth_argument(s, 1);
    return auth_change(s, &request, "Role %s is revoked from user %s", request.role,
                       request.name);
}

#define PASSWORD_FLAGS                                                                   \
    FLAG(user_flags, password_file, "new-user-password-file", PATH, "FILE",              \
         "read the new password from the first line of this file"),                      \
        SWITCH(user_flags, interactive, "interactive",                                   \
               "ask for the new password; if false, read it from standard input",        \
               .default_text = "true", .not_with = "new-user-password* no-password")

static const struct flag add_flags[] = {
    PASSWORD_FLAGS,
    FLAG(user_flags, password, "new-user-password", SECRET, "PASSWORD",
         "the new password; the prompt or a file is safer"),
    SWITCH(user_flags, no_password, "no-password",
           "the user logs in only by certificate"),
    FLAGS_END,
};

static const struct flag passwd_flags[] = {PASSWORD_FLAGS, FLAGS_END};

static const struct flag get_flags[] = {
    SWITCH(user_flags, detail, "detail", "also show the permissions of each role"),
    FLAGS_END,
};

#define WITH(table) .flags = table, .flags_bytes = sizeof(struct user_flags)

const struct command user_command = {
    .name = "user",
    .what = "manage users, their passwords and their roles",
    .subcommand =
        (const struct command *const[]){
            AUTH_SUBCOMMAND(add, "add", "[--FLAG=VALUE]... NAME[:PASSWORD]", 1, 1,
                            "create a user", WITH(add_flags), .run = hide_and_add),
            AUTH_SUBCOMMAND(delete_user, "delete", "[--FLAG=VALUE]... NAME", 1, 1,
                            "delete a user"),
            AUTH_SUBCOMMAND(get, "get", "[--detail] [--FLAG=VALUE]... NAME", 1, 1,
                            "show a user's roles", WITH(get_flags)),
            AUTH_SUBCOMMAND(list, "list", "[--FLAG=VALUE]...", 0, 0, "list the users"),
            AUTH_SUBCOMMAND(passwd, "passwd", "[--FLAG=VALUE]... NAME", 1, 1,
                            "change a user's password", WITH(passwd_flags)),
            AUTH_SUBCOMMAND(grant_role, "grant-role", "[--FLAG=VALUE]... NAME ROLE", 2, 2,
                            "grant a role to a user"),
            AUTH_SUBCOMMAND(revoke_role, "revoke-role", "[--FLAG=VALUE]... NAME ROLE", 2,
                            2, "revoke a role from a user"),
            NULL},
};
