/*
 * auth_apply_command.c - t4 auth apply: makes users and roles match a file.
 *
 * It changes only what differs, because a change can end tokens and watches.  That also
 * makes it safe to start over after a request with an unknown outcome.
 *
 * Each change waits for the log, and perhaps for the bucket.  So changes are queued, and those
 * that do not depend on each other are sent together.  A dry run only skips the sending.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>
#include <unistd.h>

#include "base/env/env.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/usage/workers.h"
#include "cli/endpoints.h"
#include "cli/output.h"
#include "cli/password.h"
#include "cli/quota_command.h"
#include "cli/users_file.h"
#include "data/accounts/accounts.h"
#include "format/wire/etcd_error.h"
#include "server/progress.h"
#include "server/run.h"

#define RETRY_US 500000
#define BATCH_MAX 128u
#define BATCH_HASHES_MAX 8u /* hashing them must not outlast the command's timeout */

struct apply_flags {
    bool prune, dry_run;
    int64_t wait_ns;
};

/* One queued request. */
struct change {
    struct apply *apply;
    ProtobufCMessage *request; /* a copy */
    enum etcd_error harmless;  /* somebody else was first */
    const char *line;          /* reports its success */
    size_t subject;            /* the line's place in the report */
    const char *user;          /* for an error's message, or NULL */
    struct error error;
    struct client_call call;
};

struct apply {
    struct client_session *session; /* NULL inside a server */
    struct service *service;        /* else NULL */
    struct pool *pool;
    struct users_file file;
    struct error error; /* the first failure; no request follows it */
    bool dry_run;

    struct name_list roles, users; /* that existed at the start */
    struct change *batch;
    size_t n_batch, n_hashes;
    /* The lines for each role, for each user, and for the rest.  Each ends with a NUL. */
    struct buffer *report;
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
call_in_server(struct apply *a, const ProtobufCMessage *request, struct error *error)
{
    char path[AUTH_PATH_BYTES];
    const ProtobufCMethodDescriptor *m = auth_method(request, path);
    struct buffer bytes = {0};
    void *response = NULL;

    if (server_call(a->service, path, request, &bytes, error) == T4_OK &&
        (response = protobuf_c_message_unpack(m->output, NULL, bytes.len, bytes.data)) ==
            NULL)
        error_set(error, T4_E_INTERNAL, "the response to %s is malformed", path);
    buffer_free(&bytes);
    return response;
}

static void *
ask(struct apply *a, const void *request)
{
    if (a->error.status != T4_OK)
        return NULL;
    return a->session != NULL ? auth_call(a->session, request, &a->error)
                              : call_in_server(a, request, &a->error);
}

/* Clears the failure if it is this one. */
static bool
tolerate(struct error *error, enum etcd_error expected)
{
    /* DENIED: our own login has failed, not the request. */
    if (error->status == T4_E_DENIED || !etcd_error_in(error->message, expected))
        return false;
    *error = (struct error){0};
    return true;
}

/* --- the report --------------------------------------------------------------------- */

static size_t
subject_of_user(const struct apply *a, size_t i)
{
    return a->file.roles.n + i;
}

static size_t
last_subject(const struct apply *a)
{
    return subject_of_user(a, a->file.users.n);
}

/* What goes before a participle such as "created". */
static const char *
would_be(const struct apply *a)
{
    return a->dry_run ? "would be " : "";
}

/* A role gets only its first line. */
static void
note(struct apply *a, size_t subject, const char *line)
{
    if (subject >= a->file.roles.n || a->report[subject].len == 0)
        buffer_append(&a->report[subject], line, strlen(line) + 1);
}

static void
print_report(struct apply *a)
{
    if (a->session != NULL)
        progress_end();
    for (struct buffer *lines = a->report; lines <= a->report + last_subject(a);
         lines++) {
        for (size_t at = 0; at < lines->len;) {
            const char *line = (const char *)lines->data + at;

            if (a->session == NULL)
                log_printf(LOG_LEVEL_INFO, "--initial-users: %s", line);
            else if (!PRINT_FACTS(TEXT_FACT("message", line)))
                puts(line);
            at += strlen(line) + 1;
        }
        buffer_free(lines);
    }
}

/* --- batches ------------------------------------------------------------------------ */

static void
send_in_server(void *batch, size_t i)
{
    struct change *c = (struct change *)batch + i;

    client_free_answer(call_in_server(c->apply, c->request, &c->error));
}

static void
send_batch_in_server(struct apply *a)
{
    workers_each("t4-users", (uint32_t)a->n_batch, a->n_batch, send_in_server, a->batch);
}

static struct t4_slice
pack(const ProtobufCMessage *message, struct buffer *room)
{
    uint8_t *bytes =
        buffer_reserve(room, protobuf_c_message_get_packed_size(message) + 1);

    return slice_of(bytes, protobuf_c_message_pack(message, bytes));
}

static void
send_batch_as_client(struct apply *a)
{
    struct client_session *s = a->session;
    struct change *c, *end = a->batch + a->n_batch;

    for (c = a->batch; c < end; c++) {
        char path[AUTH_PATH_BYTES];
        struct buffer room = {0};

        auth_method(c->request, path);
        client_call_start(s->client, client_method(s->client, path),
                          pack(c->request, &room),
                          (uint64_t)s->v->client.command_timeout_ns, &c->call);
        buffer_free(&room);
    }
    for (size_t n = 0; n < a->n_batch;)
        n += client_queue_next(s->queue, CLIENT_FOREVER) != NULL;
    for (c = a->batch; c < end; c++) {
        client_call_code(&c->call, &c->error);
        client_call_end(&c->call);
    }
}

/* These refusals leave no effect, and a request by itself can avoid them. */
static bool
may_pass_alone(const struct error *error)
{
    return client_needs_login(error->message) ||
           etcd_error_in(error->message, ETCD_BACKLOG_FULL) ||
           etcd_error_in(error->message, ETCD_TOO_MANY_REQUESTS);
}

static void
finish_change(struct apply *a, struct change *c)
{
    if (c->error.status != T4_OK && a->error.status == T4_OK &&
        may_pass_alone(&c->error)) {
        client_free_answer(ask(a, c->request));
        c->error = a->error;
        a->error = (struct error){0};
    }
    if (c->error.status == T4_OK) {
        note(a, c->subject, c->line);
    } else if ((c->harmless == ETCD_OK || !tolerate(&c->error, c->harmless)) &&
               a->error.status == T4_OK) {
        a->error = c->error;
        if (c->user != NULL)
            error_wrap(&a->error, "user %s", c->user);
    }
}

/* Sends the queued changes, and waits for all of them. */
static void
flush(struct apply *a)
{
    bool goes_on = a->error.status == T4_OK;

    if (goes_on && !a->dry_run)
        (a->session != NULL ? send_batch_as_client : send_batch_in_server)(a);
    for (struct change *c = a->batch; c < a->batch + a->n_batch; c++) {
        if (goes_on)
            finish_change(a, c);
        client_free_answer(c->request);
    }
    a->n_batch = a->n_hashes = 0;
}

static void
queue(struct apply *a, const void *request, size_t subject, enum etcd_error harmless,
      const char *line)
{
    const ProtobufCMessage *message = request;
    struct buffer room = {0};
    struct t4_slice bytes = pack(message, &room);
    bool is_user = subject >= subject_of_user(a, 0) && subject < last_subject(a);

    a->batch[a->n_batch++] = (struct change){
        a,
        protobuf_c_message_unpack(message->descriptor, NULL, bytes.len, bytes.data),
        harmless,
        line,
        subject,
        .user = is_user ? a->file.users.name[subject - subject_of_user(a, 0)] : NULL};
    buffer_free(&room);
    if (a->n_batch == BATCH_MAX || a->n_hashes == BATCH_HASHES_MAX)
        flush(a);
}

/* A dry run must fail where the server would. */
static void
check_length(struct apply *a, const char *text, size_t most, enum etcd_error refusal)
{
    if (a->dry_run && a->error.status == T4_OK && text != NULL && strlen(text) > most)
        error_set(&a->error, T4_E_INVALID, "%s", etcd_error_text(refusal));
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

static void
add_role(struct apply *a, size_t i)
{
    Etcdserverpb__AuthRoleAddRequest add = ETCDSERVERPB__AUTH_ROLE_ADD_REQUEST__INIT;

    add.name = a->file.roles.name[i];
    check_length(a, add.name, ACCOUNT_NAME_MAX, ETCD_NAME_TOO_LONG);
    if (!name_listed(a->roles, add.name))
        queue(a, &add, i, ETCD_ROLE_EXISTS,
              pool_printf(a->pool, "Role %s %screated", add.name, would_be(a)));
}

/* NULL for a new role, too. */
static Etcdserverpb__AuthRoleGetResponse *
get_role(struct apply *a, char *name)
{
    Etcdserverpb__AuthRoleGetRequest get = ETCDSERVERPB__AUTH_ROLE_GET_REQUEST__INIT;

    get.role = name;
    return name_listed(a->roles, name) ? ask(a, &get) : NULL;
}

/* Returns true if the role has permissions that the file lacks. */
static bool
grant_missing(struct apply *a, size_t role)
{
    Etcdserverpb__AuthRoleGrantPermissionRequest grant =
        ETCDSERVERPB__AUTH_ROLE_GRANT_PERMISSION_REQUEST__INIT;
    struct permission_list wanted = a->file.permissions[role];
    Etcdserverpb__AuthRoleGetResponse *now = get_role(a, a->file.roles.name[role]);
    size_t n_now = now != NULL ? now->n_perm : 0, n_right = 0;
    const char *line;

    grant.name = a->file.roles.name[role];
    line = pool_printf(a->pool, "Role %s %supdated", grant.name, would_be(a));
    for (size_t i = 0; i < wanted.n; i++) {
        grant.perm = wanted.permission[i];
        if (n_now > 0 && contains(now->perm, n_now, grant.perm))
            n_right++;
        else
            queue(a, &grant, role, ETCD_OK, line);
    }
    client_free_answer(now);
    return n_right < n_now;
}

static void
revoke_others(struct apply *a, size_t role)
{
    Etcdserverpb__AuthRoleRevokePermissionRequest request =
        ETCDSERVERPB__AUTH_ROLE_REVOKE_PERMISSION_REQUEST__INIT;
    struct permission_list wanted = a->file.permissions[role];
    Etcdserverpb__AuthRoleGetResponse *now = get_role(a, a->file.roles.name[role]);
    const char *line;

    request.role = a->file.roles.name[role];
    line = pool_printf(a->pool, "Role %s %supdated", request.role, would_be(a));
    for (size_t i = 0; now != NULL && i < now->n_perm; i++) {
        request.key = now->perm[i]->key;
        request.range_end = now->perm[i]->range_end;
        if (!contains(wanted.permission, wanted.n, now->perm[i]))
            queue(a, &request, role, ETCD_PERMISSION_NOT_GRANTED, line);
    }
    client_free_answer(now);
}

/* Granting comes first, so that clients keep their access while a range grows or shrinks. */
static void
apply_permissions(struct apply *a)
{
    bool *has_others = pool_alloc(a->pool, a->file.roles.n + 1);

    for (size_t i = 0; i < a->file.roles.n; i++)
        has_others[i] = grant_missing(a, i);
    flush(a);
    for (size_t i = 0; i < a->file.roles.n; i++)
        if (has_others[i])
            revoke_others(a, i);
    flush(a);
    for (size_t i = 0; i < a->file.roles.n; i++)
        if (has_others[i]) /* that has removed all permissions with the same range */
            grant_missing(a, i);
}

/* --- users -------------------------------------------------------------------------- */

static void
apply_grants(struct apply *a, size_t user, bool revokes)
{
    Etcdserverpb__AuthUserGetRequest get = ETCDSERVERPB__AUTH_USER_GET_REQUEST__INIT;
    Etcdserverpb__AuthUserGrantRoleRequest grant =
        ETCDSERVERPB__AUTH_USER_GRANT_ROLE_REQUEST__INIT;
    Etcdserverpb__AuthUserRevokeRoleRequest take =
        ETCDSERVERPB__AUTH_USER_REVOKE_ROLE_REQUEST__INIT;
    const char *is = a->dry_run ? "would be" : "is";
    struct name_list wanted = a->file.grants[user], now = {0};
    Etcdserverpb__AuthUserGetResponse *response;

    get.name = grant.user = take.name = a->file.users.name[user];
    response = name_listed(a->users, get.name) ? ask(a, &get) : NULL;
    if (response != NULL)
        now = (struct name_list){response->roles, response->n_roles};
    for (size_t i = 0; !revokes && i < wanted.n; i++) {
        grant.role = wanted.name[i];
        if (!name_listed(now, grant.role))
            queue(a, &grant, subject_of_user(a, user), ETCD_OK,
                  pool_printf(a->pool, "Role %s %s granted to user %s", grant.role, is,
                              get.name));
    }
    for (size_t i = 0; revokes && i < now.n; i++) {
        take.role = now.name[i];
        if (!name_listed(wanted, take.role))
            queue(a, &take, subject_of_user(a, user), ETCD_ROLE_NOT_GRANTED,
                  pool_printf(a->pool, "Role %s %s revoked from user %s", take.role, is,
                              get.name));
    }
    client_free_answer(response);
}

/* Only a login can tell whether the password is already right. */
static void
apply_password(struct apply *a, size_t user, char *password)
{
    Etcdserverpb__AuthenticateRequest login = ETCDSERVERPB__AUTHENTICATE_REQUEST__INIT;
    Etcdserverpb__AuthUserChangePasswordRequest change =
        ETCDSERVERPB__AUTH_USER_CHANGE_PASSWORD_REQUEST__INIT;
    struct client_flags *own = a->session != NULL ? &a->session->v->client : NULL;
    char *name = a->file.users.name[user];
    bool is_own = own != NULL && own->user != NULL && strcmp(own->user, name) == 0;

    if (a->error.status != T4_OK)
        return;
    login.name = change.name = name;
    login.password = change.password = password;
    client_free_answer(ask(a, &login));
    if (a->error.status == T4_OK)
        return;
    if (!tolerate(&a->error, ETCD_AUTH_FAILED) &&
        !tolerate(&a->error, ETCD_AUTH_NOT_ENABLED)) {
        error_wrap(&a->error, "user %s", name);
        return;
    }
    if (is_own) /* the change ends our token */
        flush(a);
    a->n_hashes++;
    queue(a, &change, subject_of_user(a, user), ETCD_OK,
          pool_printf(a->pool, "Password of user %s %supdated", name, would_be(a)));
    if (!is_own || a->dry_run)
        return;
    flush(a);
    if (a->error.status == T4_OK) {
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
    check_length(a, add.name, ACCOUNT_NAME_MAX, ETCD_NAME_TOO_LONG);
    if (!name_listed(a->users, add.name)) {
        check_length(a, add.password, PASSWORD_BYTES_MAX, ETCD_PASSWORD_TOO_LONG);
        a->n_hashes += add.password != NULL;
        queue(a, &add, subject_of_user(a, i), ETCD_USER_EXISTS,
              pool_printf(a->pool, "User %s %screated", add.name, would_be(a)));
    } else if (add.password != NULL) {
        apply_password(a, i, add.password);
    }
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

static const char *
quota_line(struct apply *a, const struct quota *q, const char *verb, const char *what)
{
    return pool_printf(a->pool, "Quota of %s %s %s%s", quota_subject_names[q->subject],
                       quota_shown_name(a->pool, q->name), verb, what);
}

static void
prune_quota(struct apply *a, const struct quota *q)
{
    const struct apply_flags *f = a->session->v->flags;

    if (!f->prune)
        note(a, last_subject(a),
             quota_line(a, q, "is ", "not in the file; --prune would remove it"));
    else
        queue(a, quota_remove_request(a->pool, q), last_subject(a), ETCD_OK,
              quota_line(a, q, would_be(a), "removed"));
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

        if (old == NULL || memcmp(old->limit, q->limit, sizeof q->limit) != 0)
            queue(a, quota_set_request(a->pool, q), last_subject(a), ETCD_OK,
                  quota_line(a, q, would_be(a), "set"));
    }
    flush(a);
    for (size_t i = 0; a->session != NULL && i < now.n; i++)
        if (now.quota[i].subject < QUOTA_SUBJECTS &&
            find_quota(&wanted, &now.quota[i]) == NULL)
            prune_quota(a, &now.quota[i]);
    flush(a);
    client_free_answer(m);
}

/* --- the command -------------------------------------------------------------------- */

static void
prune_one(struct apply *a, const char *kind, const char *name, const void *deletion)
{
    const struct apply_flags *f = a->session->v->flags;

    if (!f->prune)
        note(a, last_subject(a),
             pool_printf(a->pool, "%s %s is not in the file; --prune would delete it",
                         kind, name));
    else
        queue(a, deletion, last_subject(a), ETCD_OK,
              pool_printf(a->pool, "%s %s %sdeleted", kind, name, would_be(a)));
}

static void
prune(struct apply *a)
{
    Etcdserverpb__AuthUserDeleteRequest user =
        ETCDSERVERPB__AUTH_USER_DELETE_REQUEST__INIT;
    Etcdserverpb__AuthRoleDeleteRequest role =
        ETCDSERVERPB__AUTH_ROLE_DELETE_REQUEST__INIT;

    for (size_t i = 0; i < a->users.n; i++) {
        user.name = a->users.name[i];
        if (!name_listed(a->file.users, user.name))
            prune_one(a, "User", user.name, &user);
    }
    for (size_t i = 0; i < a->roles.n; i++) {
        role.role = a->roles.name[i];
        if (!name_listed(a->file.roles, role.role) && strcmp(role.role, "root") != 0)
            prune_one(a, "Role", role.role, &role);
    }
    flush(a);
}

/* Each flush stands where later changes depend on earlier ones. */
static void
make_changes(struct apply *a, bool is_enabled)
{
    Etcdserverpb__AuthEnableRequest enable = ETCDSERVERPB__AUTH_ENABLE_REQUEST__INIT;

    for (size_t i = 0; i < a->file.roles.n; i++)
        add_role(a, i);
    for (size_t i = 0; i < a->file.users.n; i++)
        apply_user(a, i);
    flush(a);
    for (size_t i = 0; i < a->file.users.n; i++)
        apply_grants(a, i, false);
    apply_permissions(a);
    flush(a);
    for (size_t i = 0; i < a->file.users.n; i++)
        apply_grants(a, i, true);
    flush(a);
    if (a->session != NULL && a->error.status == T4_OK)
        prune(a);
    if (a->file.has_quotas)
        apply_quotas(a);
    /* This comes last, so that running clients already have their users. */
    if (!is_enabled)
        queue(a, &enable, last_subject(a), ETCD_OK,
              a->dry_run ? "Authentication would be enabled" : "Authentication Enabled");
    flush(a);
}

static void
compare_and_change(struct apply *a, bool is_enabled)
{
    Etcdserverpb__AuthUserListRequest list_users =
        ETCDSERVERPB__AUTH_USER_LIST_REQUEST__INIT;
    Etcdserverpb__AuthRoleListRequest list_roles =
        ETCDSERVERPB__AUTH_ROLE_LIST_REQUEST__INIT;
    Etcdserverpb__AuthUserListResponse *users = ask(a, &list_users);
    Etcdserverpb__AuthRoleListResponse *roles = ask(a, &list_roles);

    if (users != NULL && roles != NULL) {
        a->users = (struct name_list){users->users, users->n_users};
        a->roles = (struct name_list){roles->roles, roles->n_roles};
        a->batch = mem_alloc(BATCH_MAX * sizeof *a->batch);
        a->report = mem_zalloc((last_subject(a) + 1) * sizeof *a->report);
        make_changes(a, is_enabled);
        print_report(a);
        mem_free(a->report);
        mem_free(a->batch);
    }
    client_free_answer(users);
    client_free_answer(roles);
}

static t4_status
attempt(struct apply *a)
{
    Etcdserverpb__AuthStatusRequest get = ETCDSERVERPB__AUTH_STATUS_REQUEST__INIT;
    Etcdserverpb__AuthStatusResponse *status;

    a->error = (struct error){0};
    if (a->session != NULL)
        reconnect(a);
    status = ask(a, &get);
    /* A server has no login, so it must not change a database that is protected. */
    if (status != NULL && (a->session != NULL || !status->enabled))
        compare_and_change(a, status->enabled);
    client_free_answer(status);
    return a->error.status;
}

static int
apply(struct client_session *s)
{
    const struct apply_flags *f = s->v->flags;
    struct env *env = env_posix();
    uint64_t deadline = env->boot_ns(env->state) + (uint64_t)f->wait_ns;
    struct apply a = {.session = s, .pool = s->v->pool, .dry_run = f->dry_run};
    bool announced = false;
    t4_status status;

    if (users_file_read(s->v->pool, s->v->word[0], &a.file, &a.error) != T4_OK)
        return complain(s->v, &a.error, EXIT_USAGE);
    for (size_t i = 0; i < a.file.roles.n; i++)
        for (size_t k = 0; k < a.file.permissions[i].n; k++)
            warn_of_star(s->v,
                         (const char *)a.file.permissions[i].permission[k]->key.data);
    for (;;) {
        progress_begin_wait();
        status = attempt(&a);
        progress_end();
        if (status == T4_OK)
            return EXIT_OK;
        if ((status != T4_E_UNAVAILABLE && status != T4_E_TIMEOUT) ||
            env->boot_ns(env->state) >= deadline)
            return complain(s->v, &a.error, EXIT_FAILED);
        if (!announced)
            fprintf(stderr, "t4 %s: %s; retrying\n", s->v->name, a.error.message);
        announced = true;
        usleep(RETRY_US);
    }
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
    SWITCH(apply_flags, dry_run, "dry-run", "show what would change, and change nothing"),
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
