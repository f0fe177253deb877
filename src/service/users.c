/*
 * users.c - logins, and requests about users and roles.
 *
 * Anything with a password waits for a worker of the password queue first.  A change then
 * goes through the log with the hash.  A login writes only this server's public key, once.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/encode.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/usage/usage.h"
#include "data/accounts/signers.h"
#include "format/wire/fields.h"
#include "plugin/plugin.h"
#include "service/host.h"
#include "service/service_int.h"

#define LOGIN_BYTES_MAX 8192 /* anybody can make a login wait in memory */
#define PLUGIN_TIMEOUT_NS UINT64_C(10000000000) /* for one password */

/* --- passwords ---------------------------------------------------------------------- */

enum etcd_error
service_plugin_failed(const struct error *error)
{
    LOG_ERROR("the auth plugin failed", "reason", error->message, "hint", error->hint,
              NULL);
    return ETCD_AUTH_UNAVAILABLE;
}

static struct t4_call
plugin_call(const struct service *s, struct error *error)
{
    struct env *env = node_env(s->node);

    return (struct t4_call){.error = error,
                            .deadline_ns = env->boot_ns(env->state) + PLUGIN_TIMEOUT_NS};
}

enum etcd_error
service_hash_password(const struct service *s, struct t4_slice password,
                      struct buffer *hash)
{
    struct error error = {0};
    struct t4_call call = plugin_call(s, &error);
    t4_status status = s->options.auth_ops->hash_password(
        s->options.auth_plugin, &call, password,
        buffer_reserve(hash, T4_PASSWORD_HASH_MAX), &hash->len);

    return status == T4_OK && hash->len <= T4_PASSWORD_HASH_MAX
               ? ETCD_OK
               : service_plugin_failed(&error);
}

static enum etcd_error
check_password(const struct service *s, struct usage_account *account,
               const struct auth_user *user, struct t4_slice password)
{
    struct error error = {0};
    struct t4_call call = plugin_call(s, &error);

    if (user == NULL) { /* take just as long, so that the time does not reveal names */
        struct buffer unused = {0};

        service_hash_password(s, slice_str(""), &unused);
        buffer_free(&unused);
        return ETCD_AUTH_FAILED;
    }
    if (user->no_password)
        return ETCD_NO_PASSWORD_USER;
    switch (s->options.auth_ops->authenticate(s->options.auth_plugin, &call, user->name,
                                              password, user->password_hash)) {
    case T4_OK: return ETCD_OK;
    case T4_E_DENIED:
        if (error.message[0] != '\0' && usage_may_log(account))
            LOG_WARN("the auth plugin refused a login", "reason", error.message, "hint",
                     error.hint, NULL);
        return ETCD_AUTH_FAILED;
    default: return service_plugin_failed(&error);
    }
}

static void
queue_password(struct service_request *r,
               void (*run)(struct password_job *job, enum etcd_error refusal))
{
    r->password_job.run = run;
    password_queue_submit(r->service->passwords, &r->password_job,
                          r->caller != NULL ? r->caller->peer : NULL,
                          r->node.accounts.user);
}

/* --- logins ------------------------------------------------------------------------- */

/* The check took a while, so the user may have been deleted or got a new password. */
static enum etcd_error
issue_token(struct service_request *r, const struct auth_user *checked)
{
    struct accounts *a = service_current_accounts(r->service);
    const struct auth_user *user = accounts_user(a, accounts_find_user(a, checked->name));
    enum etcd_error error = ETCD_AUTH_FAILED;
    struct response_header header;
    struct buffer token = {0};

    if (user != NULL && user->tokens_since == checked->tokens_since)
        error = tokens_issue(r->service->tokens, a, user->name, &token);
    service_begin_answer(r, &header);
    wire_bytes_field(&r->node.response, PB_AUTHENTICATE_RESPONSE_TOKEN,
                     buffer_slice(&token));
    buffer_free(&token);
    accounts_unref(a);
    return error;
}

/* An unknown name is never shown: it may be a password in the wrong field. */
static enum etcd_error
report_failed_login(const struct service_request *r, const struct auth_user *user,
                    enum etcd_error error)
{
    struct service *s = r->service;
    struct t4_slice name = user != NULL ? user->name : slice_str("(unknown)");
    const char *host = r->caller != NULL ? r->caller->peer->host : "this process";
    char text[ACCOUNT_NAME_MAX + 1];

    if (s->trial != NULL && !node_auth_is_enabled(s->node)) {
        trial_note(s->trial, &(struct trial_refusal){host, name, service_op_name(r->op),
                                                     .error = error});
        return ETCD_AUTH_NOT_ENABLED; /* clients then continue without a token */
    }
    snprintf(text, sizeof text, "%.*s", (int)name.len, (const char *)name.data);
    if (usage_may_log(r->node.account))
        LOG_WARN("login failed", "client", host, "user", text, "error",
                 etcd_error_text(error), NULL);
    return error;
}

static void
log_in(struct password_job *job, enum etcd_error error)
{
    struct service_request *r = container_of(job, struct service_request, password_job);
    struct service *s = r->service;

    if (error == ETCD_OK) {
        struct accounts *a = service_current_accounts(s);
        const struct auth_user *user =
            accounts_user(a, accounts_find_user(a, r->node.accounts.user));

        error = check_password(s, r->node.account, user, r->auth.password);
        if (error == ETCD_OK)
            error = issue_token(r, user);
        if (error == ETCD_OK)
            service_list_signer(s);
        audit_decision(s, r, user != NULL ? user->name : slice_str(""), slice_str(""),
                       error);
        if (error != ETCD_OK)
            error = report_failed_login(r, user, error);
        accounts_unref(a);
        if (error != ETCD_OK &&
            (s->router != NULL ? r->route.is_unconfirmed : !service_is_ready(s)))
            error = service_withhold_denial(r, error);
    } else if (!node_auth_is_enabled(s->node)) {
        error = ETCD_AUTH_NOT_ENABLED; /* a trial refuses nobody */
    }
    metric_add(s->metrics, error == ETCD_OK ? METRIC_LOGINS : METRIC_LOGINS_FAILED, 1);
    if (error == ETCD_OK)
        service_answer(r, ETCD_OK);
    else
        service_refuse(r, error);
}

void
service_authenticate(struct service_request *r)
{
    const struct service *s = r->service;

    if (!node_auth_is_enabled(s->node) && s->trial == NULL)
        service_refuse(r, ETCD_AUTH_NOT_ENABLED);
    else if (s->options.auth_ops == NULL)
        service_refuse(r, ETCD_NO_USERS);
    else if (r->bytes > LOGIN_BYTES_MAX)
        service_refuse(r, ETCD_AUTH_FAILED);
    else
        queue_password(r, log_in);
}

/* --- users and roles ---------------------------------------------------------------- */

/* As in etcd, a change to the empty password takes the client's hash instead. */
static bool
needs_hashing(const struct service_request *r)
{
    const struct accounts_request *q = &r->node.accounts;

    return (q->op == ACCOUNTS_USER_ADD && !q->no_password) ||
           (q->op == ACCOUNTS_USER_CHANGE_PASSWORD && r->auth.password.len > 0);
}

static bool
needs_plugin(const struct service_request *r)
{
    enum accounts_op op = r->node.accounts.op;

    return op == ACCOUNTS_ENABLE || op == ACCOUNTS_USER_ADD || op == ACCOUNTS_ROLE_ADD ||
           needs_hashing(r);
}

enum etcd_error
service_check_accounts(const struct service *, const struct service_request *r)
{
    return needs_hashing(r) && r->auth.password.len > PASSWORD_BYTES_MAX
               ? ETCD_PASSWORD_TOO_LONG
               : ETCD_OK;
}

/* A branch's log still has what its parent has taken away. */
static void
answer_without_losses(struct service_request *r)
{
    struct accounts *a = service_current_accounts(r->service);
    struct response_header header;

    chain_free(&r->node.response);
    service_begin_answer(r, &header);
    r->node.error = accounts_evaluate(a, &r->node.accounts, node_env(r->service->node),
                                      &r->node.response, &(struct auth_records){0});
    if (r->node.error != ETCD_OK)
        chain_free(&r->node.response);
    accounts_unref(a);
}

static void
logged(struct node_request *node)
{
    struct service_request *r = container_of(node, struct service_request, node);

    if (r->service->heritage != NULL && node->error == ETCD_OK &&
        node->accounts.op < ACCOUNTS_QUOTA_LIST)
        answer_without_losses(r);
    buffer_free(&r->auth.hash);
    service_finish(r);
}

static void
submit_with_hash(struct service_request *r)
{
    r->node.accounts.password_hash = buffer_slice(&r->auth.hash);
    if (r->caller != NULL && accounts_request_adds_signer(&r->node.accounts))
        r->node.accounts.password_hash.len = 0; /* then it only names no user */
    service_through_log(r, logged);
}

static void
hash_and_submit(struct password_job *job, enum etcd_error error)
{
    struct service_request *r = container_of(job, struct service_request, password_job);

    if (error == ETCD_OK)
        error = service_hash_password(r->service, r->auth.password, &r->auth.hash);
    if (error == ETCD_OK) {
        submit_with_hash(r);
        return;
    }
    buffer_free(&r->auth.hash);
    service_refuse(r, error);
}

static bool
names_foreign_identity(const struct service_options *o, struct t4_slice name)
{
    for (const struct auth_layer *l = o->auth_stack; l < o->auth_stack + o->n_auth_stack;
         l++) {
        struct t4_slice plugin = slice_str(plugin_descriptor(l->plugin)->name);

        if (l->ops.verify_token != NULL && name.len > plugin.len + 1 &&
            slice_has_prefix(name, plugin) && name.data[plugin.len] == ':')
            return true;
    }
    return false;
}

void
service_require_auth(struct service *s, const _Atomic bool *is_required)
{
    s->requires_auth = is_required;
}

/* The fleet would refuse every later request, even the one that turns it on again. */
static bool
locks_everybody_out(const struct service_request *r)
{
    const _Atomic bool *is_required = r->service->requires_auth;

    return r->node.accounts.op == ACCOUNTS_DISABLE && is_required != NULL && *is_required;
}

void
service_accounts(struct service_request *r)
{
    struct accounts_request *q = &r->node.accounts;

    if (q->op == ACCOUNTS_REVOKE_TOKENS) {
        q->may_be_foreign = names_foreign_identity(&r->service->options, q->user);
        q->accepts_jwt = r->service->options.jwt != NULL;
    }
    /* It comes from a fleet's catalog, also on another server.  The API has no reset. */
    if (q->op == ACCOUNTS_USER_CHANGE_PASSWORD && r->caller == NULL &&
        r->service->options.is_guest)
        q->op = ACCOUNTS_USER_RESET_PASSWORD;
    r->auth.hash = (struct buffer){0};
    if (r->node.accounts.op == ACCOUNTS_QUOTA_LIST) {
        service_read(r); /* here, because each server has its own use to show */
    } else if (needs_plugin(r) && r->service->options.auth_ops == NULL) {
        service_refuse(r, ETCD_NO_USERS);
    } else if (locks_everybody_out(r)) {
        service_refuse(
            r, failure_set(r->node.failure, CODE_FAILED_PRECONDITION,
                           "t4: this database must keep authentication on" HINT_MARK
                           "the fleet's administrator can lift that with t4 database set "
                           "--no-auth"));
    } else if (needs_hashing(r)) {
        queue_password(r, hash_and_submit);
    } else {
        r->node.accounts.malformed_hash =
            !base64_decode(&r->auth.hash, r->auth.hash_in_base64);
        submit_with_hash(r);
    }
}
