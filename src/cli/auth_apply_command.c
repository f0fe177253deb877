/*
 * auth_apply_command.c - t4 auth apply: makes users and roles match a file.
 *
 * It changes only what differs, because a change can end tokens and watches.  That also
 * makes it safe to start over after a request with an unknown outcome.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdarg.h>
#include <string.h>
#include <unistd.h>

#include "base/env/env.h"
#include "base/log.h"
#include "cli/endpoints.h"
#include "cli/output.h"
#include "cli/password.h"
#include "cli/quota_command.h"
#include "cli/users_file.h"
#include "format/wire/etcd_error.h"
#include "server/run.h"

#define RETRY_US 500000
#define LINE_BYTES 2200 /* two names of 1 KiB, and some words */

struct apply_flags {
    bool prune;
    int64_t wait_ns;
};

struct apply {
    struct client_session *session; /* NULL inside a server */
    struct service *service;        /* else NULL */
    struct pool *pool;
    struct users_file file;
    struct error error; /* the first failure; no request follows it */
};

/* --- requests ----------------------------------------------------------------------- */

static void
reconnect(struct apply *a)
{
    struct client_session *s = a->session;

    client_free(s->client);
    s->client = NULL;
    endpoints_connect(s->v, s->queue, &s->client, &a->error);
}

static void *
call_in_server(struct apply *a, const ProtobufCMessage *request)
{
    char path[AUTH_PATH_BYTES];
    const ProtobufCMethodDescriptor *m = auth_method(request, path);
    struct buffer bytes = {0};
    void *response = NULL;

    if (server_call(a->service, path, request, &bytes, &a->error) == T4_OK &&
        (response = protobuf_c_message_unpack(m->output, NULL, bytes.len, bytes.data)) ==
            NULL)
        error_set(&a->error, T4_E_INTERNAL, "the response to %s is malformed", path);
    buffer_free(&bytes);
    return response;
}

static void *
ask(struct apply *a, const void *request)
{
    if (a->error.status != T4_OK)
        return NULL;
    return a->session != NULL ? auth_call(a->session, request, &a->error)
                              : call_in_server(a, request);
}

static bool
succeeds(struct apply *a, const void *request)
{
    void *response = ask(a, request);
    bool good = response != NULL;

    client_free_answer(response);
    return good;
}

__attribute__((format(printf, 2, 3))) static void
say(const struct apply *a, const char *format, ...)
{
    char line[LINE_BYTES];
    va_list list;

    va_start(list, format);
    vsnprintf(line, sizeof line, format, list);
    va_end(list);
    if (a->session == NULL)
        log_printf(LOG_LEVEL_INFO, "--initial-users: %s", line);
    else if (!PRINT_FACTS(TEXT_FACT("message", line)))
        puts(line);
}

/* Clears the failure if it is this one. */
static bool
tolerate(struct apply *a, enum etcd_error expected)
{
    /* DENIED: our own login has failed, not the request. */
    if (a->error.status == T4_E_DENIED || !etcd_error_in(a->error.message, expected))
        return false;
    a->error = (struct error){0};
    return true;
}

/* --- roles -------------------------------------------------------------------------- */

static bool
contains(Authpb__Permission **list, size_t n, const Authpb__Permission *p)
{
    for (size_t i = 0; i < n; i++)
        if (list[i]->permtype == p->permtype && permission_same_range(list[i], p))
            return true;
    return false;
}

static Etcdserverpb__AuthRoleGetResponse *
get_role(struct apply *a, char *name)
{
    Etcdserverpb__AuthRoleGetRequest get = ETCDSERVERPB__AUTH_ROLE_GET_REQUEST__INIT;

    get.role = name;
    return ask(a, &get);
}

/* This function and the next return true if they have changed the role. */
static bool
grant_missing(struct apply *a, char *name, struct permission_list wanted)
{
    Etcdserverpb__AuthRoleGrantPermissionRequest grant =
        ETCDSERVERPB__AUTH_ROLE_GRANT_PERMISSION_REQUEST__INIT;
    Etcdserverpb__AuthRoleGetResponse *now = get_role(a, name);
    bool changed = false;

    grant.name = name;
    for (size_t i = 0; now != NULL && i < wanted.n; i++) {
        grant.perm = wanted.permission[i];
        if (!contains(now->perm, now->n_perm, grant.perm))
            changed |= succeeds(a, &grant);
    }
    client_free_answer(now);
    return changed;
}

static bool
revoke_others(struct apply *a, char *name, struct permission_list wanted)
{
    Etcdserverpb__AuthRoleRevokePermissionRequest request =
        ETCDSERVERPB__AUTH_ROLE_REVOKE_PERMISSION_REQUEST__INIT;
    Etcdserverpb__AuthRoleGetResponse *now = get_role(a, name);
    bool changed = false;

    request.role = name;
    for (size_t i = 0; now != NULL && i < now->n_perm; i++) {
        request.key = now->perm[i]->key;
        request.range_end = now->perm[i]->range_end;
        if (!contains(wanted.permission, wanted.n, now->perm[i]))
            changed |= succeeds(a, &request);
        tolerate(a, ETCD_PERMISSION_NOT_GRANTED);
    }
    client_free_answer(now);
    return changed;
}

static void
apply_role(struct apply *a, char *name, struct permission_list wanted)
{
    Etcdserverpb__AuthRoleAddRequest add = ETCDSERVERPB__AUTH_ROLE_ADD_REQUEST__INIT;
    bool created, granted, revoked;

    add.name = name;
    created = succeeds(a, &add);
    tolerate(a, ETCD_ROLE_EXISTS);
    /* Grant first, so that clients keep their access while a range grows or shrinks. */
    granted = grant_missing(a, name, wanted);
    revoked = revoke_others(a, name, wanted);
    if (revoked) /* that has removed all permissions with the same range */
        grant_missing(a, name, wanted);
    if (created || granted || revoked)
        say(a, "Role %s %s", name, created ? "created" : "updated");
}

/* --- users -------------------------------------------------------------------------- */

static void
apply_grants(struct apply *a, char *name, struct name_list wanted)
{
    Etcdserverpb__AuthUserGetRequest get = ETCDSERVERPB__AUTH_USER_GET_REQUEST__INIT;
    Etcdserverpb__AuthUserGrantRoleRequest grant =
        ETCDSERVERPB__AUTH_USER_GRANT_ROLE_REQUEST__INIT;
    Etcdserverpb__AuthUserRevokeRoleRequest take =
        ETCDSERVERPB__AUTH_USER_REVOKE_ROLE_REQUEST__INIT;
    Etcdserverpb__AuthUserGetResponse *now;

    get.name = grant.user = take.name = name;
    now = ask(a, &get);
    if (now == NULL)
        return;
    for (size_t i = 0; i < wanted.n; i++) {
        grant.role = wanted.name[i];
        if (!name_listed((struct name_list){now->roles, now->n_roles}, grant.role) &&
            succeeds(a, &grant))
            say(a, "Role %s is granted to user %s", grant.role, name);
    }
    for (size_t i = 0; i < now->n_roles; i++) {
        take.role = now->roles[i];
        if (!name_listed(wanted, take.role) && succeeds(a, &take))
            say(a, "Role %s is revoked from user %s", take.role, name);
    }
    client_free_answer(now);
}

/* Only a login can tell whether the password is already right. */
static void
apply_password(struct apply *a, char *name, char *password)
{
    Etcdserverpb__AuthenticateRequest login = ETCDSERVERPB__AUTHENTICATE_REQUEST__INIT;
    Etcdserverpb__AuthUserChangePasswordRequest change =
        ETCDSERVERPB__AUTH_USER_CHANGE_PASSWORD_REQUEST__INIT;
    struct client_flags *own = a->session != NULL ? &a->session->v->client : NULL;

    login.name = change.name = name;
    login.password = change.password = password;
    if (succeeds(a, &login) ||
        !(tolerate(a, ETCD_AUTH_FAILED) || tolerate(a, ETCD_AUTH_NOT_ENABLED)) ||
        !succeeds(a, &change))
        return;
    say(a, "Password of user %s updated", name);
    if (own != NULL && own->user != NULL && strcmp(own->user, name) == 0) {
        own->password = password;
        reconnect(a);
    }
}

static void
apply_user(struct apply *a, size_t i)
{
    Etcdserverpb__AuthUserAddRequest add = ETCDSERVERPB__AUTH_USER_ADD_REQUEST__INIT;
    Authpb__UserAddOptions options = AUTHPB__USER_ADD_OPTIONS__INIT;

    add.name = a->file.users.name[i];
    add.password = (char *)(uintptr_t)a->file.passwords[i];
    add.options = &options;
    options.no_password = add.password == NULL;
    if (password_has_outer_blank(add.password) && a->session != NULL)
        command_warn(a->session->v, "the password of %s " PASSWORD_HAS_BLANK, add.name);
    else if (password_has_outer_blank(add.password))
        LOG_WARN("--initial-users: a password " PASSWORD_HAS_BLANK, "user", add.name,
                 NULL);
    if (succeeds(a, &add))
        say(a, "User %s created", add.name);
    else if (tolerate(a, ETCD_USER_EXISTS) && add.password != NULL)
        apply_password(a, add.name, add.password);
    apply_grants(a, add.name, a->file.grants[i]);
    if (a->error.status != T4_OK)
        error_wrap(&a->error, "user %s", add.name);
}

/* --- quotas ------------------------------------------------------------------------- */

static const struct quota *
find_quota(const struct quota_list *list, const struct quota *q)
{
    for (size_t i = 0; i < list->n; i++)
        if (list->quota[i].subject == q->subject &&
            slice_equal(list->quota[i].name, q->name))
            return &list->quota[i];
    return NULL;
}

static void
say_quota(struct apply *a, const struct quota *q, const char *what)
{
    say(a, "Quota of %s %s %s", quota_subject_names[q->subject],
        quota_shown_name(a->pool, q->name), what);
}

static void
prune_quota(struct apply *a, const struct quota *q)
{
    const struct apply_flags *f = a->session->v->flags;

    if (!f->prune)
        say_quota(a, q, "is not in the file; --prune would remove it");
    else if (succeeds(a, quota_remove_request(a->pool, q)))
        say_quota(a, q, "removed");
}

static void
apply_quotas(struct apply *a)
{
    T4__V1__QuotaListRequest list = T4__V1__QUOTA_LIST_REQUEST__INIT;
    T4__V1__QuotaResponse *m = ask(a, &list);
    struct quota_list wanted = a->file.quotas, now = {0};

    if (m == NULL)
        return;
    now.quota = pool_alloc(a->pool, m->n_quotas * sizeof *now.quota);
    for (; now.n < m->n_quotas; now.n++)
        now.quota[now.n] = quota_of_item(m->quotas[now.n]);
    for (size_t i = 0; i < wanted.n; i++) {
        const struct quota *q = &wanted.quota[i], *old = find_quota(&now, q);

        if ((old == NULL || memcmp(old->limit, q->limit, sizeof q->limit) != 0) &&
            succeeds(a, quota_set_request(a->pool, q)))
            say_quota(a, q, "set");
    }
    for (size_t i = 0; a->session != NULL && i < now.n; i++)
        if (now.quota[i].subject < QUOTA_SUBJECTS &&
            find_quota(&wanted, &now.quota[i]) == NULL)
            prune_quota(a, &now.quota[i]);
    client_free_answer(m);
}

/* --- the command -------------------------------------------------------------------- */

static void
prune_one(struct apply *a, const char *kind, const char *name, const void *deletion)
{
    const struct apply_flags *f = a->session->v->flags;

    if (!f->prune)
        say(a, "%s %s is not in the file; --prune would delete it", kind, name);
    else if (succeeds(a, deletion))
        say(a, "%s %s deleted", kind, name);
}

static void
prune(struct apply *a)
{
    Etcdserverpb__AuthUserListRequest list_users =
        ETCDSERVERPB__AUTH_USER_LIST_REQUEST__INIT;
    Etcdserverpb__AuthRoleListRequest list_roles =
        ETCDSERVERPB__AUTH_ROLE_LIST_REQUEST__INIT;
    Etcdserverpb__AuthUserDeleteRequest user =
        ETCDSERVERPB__AUTH_USER_DELETE_REQUEST__INIT;
    Etcdserverpb__AuthRoleDeleteRequest role =
        ETCDSERVERPB__AUTH_ROLE_DELETE_REQUEST__INIT;
    Etcdserverpb__AuthUserListResponse *users = ask(a, &list_users);
    Etcdserverpb__AuthRoleListResponse *roles = ask(a, &list_roles);

    for (size_t i = 0; users != NULL && i < users->n_users; i++) {
        user.name = users->users[i];
        if (!name_listed(a->file.users, user.name))
            prune_one(a, "User", user.name, &user);
    }
    for (size_t i = 0; roles != NULL && i < roles->n_roles; i++) {
        role.role = roles->roles[i];
        if (!name_listed(a->file.roles, role.role) && strcmp(role.role, "root") != 0)
            prune_one(a, "Role", role.role, &role);
    }
    client_free_answer(users);
    client_free_answer(roles);
}

static t4_status
attempt(struct apply *a)
{
    Etcdserverpb__AuthStatusRequest get = ETCDSERVERPB__AUTH_STATUS_REQUEST__INIT;
    Etcdserverpb__AuthEnableRequest enable = ETCDSERVERPB__AUTH_ENABLE_REQUEST__INIT;
    Etcdserverpb__AuthStatusResponse *status;

    a->error = (struct error){0};
    if (a->session != NULL)
        reconnect(a);
    status = ask(a, &get);
    /* A server has no login, so it must not change a database that is protected. */
    if (status == NULL || (a->session == NULL && status->enabled)) {
        client_free_answer(status);
        return a->error.status;
    }
    for (size_t i = 0; i < a->file.roles.n; i++)
        apply_role(a, a->file.roles.name[i], a->file.permissions[i]);
    for (size_t i = 0; i < a->file.users.n && a->error.status == T4_OK; i++)
        apply_user(a, i);
    if (a->session != NULL)
        prune(a);
    if (a->file.has_quotas)
        apply_quotas(a);
    /* This comes last, so that running clients already have their users. */
    if (!status->enabled && succeeds(a, &enable))
        say(a, "Authentication Enabled");
    client_free_answer(status);
    return a->error.status;
}

static int
apply(struct client_session *s)
{
    const struct apply_flags *f = s->v->flags;
    struct env *env = env_posix();
    uint64_t deadline = env->boot_ns(env->state) + (uint64_t)f->wait_ns;
    struct apply a = {.session = s, .pool = s->v->pool};
    bool announced = false;
    t4_status status;

    if (users_file_read(s->v->pool, s->v->word[0], &a.file, &a.error) != T4_OK)
        return complain(s->v, &a.error, EXIT_USAGE);
    for (size_t i = 0; i < a.file.roles.n; i++)
        for (size_t k = 0; k < a.file.permissions[i].n; k++)
            warn_of_star(s->v,
                         (const char *)a.file.permissions[i].permission[k]->key.data);
    while ((status = attempt(&a)) != T4_OK) {
        if ((status != T4_E_UNAVAILABLE && status != T4_E_TIMEOUT) ||
            env->boot_ns(env->state) >= deadline)
            return complain(s->v, &a.error, EXIT_FAILED);
        if (!announced)
            fprintf(stderr, "t4 %s: %s; retrying\n", s->v->name, a.error.message);
        announced = true;
        usleep(RETRY_US);
    }
    return EXIT_OK;
}

t4_status
auth_apply_in_server(struct service *service, const char *path, struct error *error)
{
    struct pool pool = {0};
    struct apply a = {.service = service, .pool = &pool};
    Etcdserverpb__AuthStatusRequest get = ETCDSERVERPB__AUTH_STATUS_REQUEST__INIT;
    Etcdserverpb__AuthStatusResponse *status = ask(&a, &get);

    /* A follower that lags must not need the file if the leader has authentication on. */
    if (status != NULL && !status->enabled &&
        users_file_read(&pool, path, &a.file, &a.error) == T4_OK)
        attempt(&a);
    client_free_answer(status);
    pool_free(&pool);
    *error = a.error;
    return error->status;
}

static const struct flag flags[] = {
    SWITCH(apply_flags, prune, "prune",
           "delete the users, roles and quotas that are not in FILE"),
    FLAG(apply_flags, wait_ns, "wait", DURATION, "TIME",
         "retry for this long while the server is unavailable"),
    FLAGS_END,
};

const struct command auth_apply_command = {
    .name = "apply",
    .what = "make users and roles match a file, and turn authentication on",
    .usage = "[--FLAG=VALUE]... FILE",
    .least = 1,
    .most = 1,
    .takes = TAKES_CLIENT_FLAGS | TAKES_SECRETS | HAS_OWN_FORMS,
    .flags = flags,
    .flags_bytes = sizeof(struct apply_flags),
    .ask = apply,
};
