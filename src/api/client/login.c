/*
 * login.c - logs in, and does so again when the server no longer accepts the token.
 *
 * A request that was refused for its token has not been applied, so it is safe to repeat.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/client/login.h"

#include <string.h>

#include "api/client/client_int.h"
#include "base/env/text.h"
#include "format/wire/etcd_error.h"
#include "pb/etcd/rpc.pb-c.h"

/* More than one, because a change of any user or role can outdate a new token at once. */
#define RETRIES_MAX 3

t4_status
set_token(struct client *c, const char *token, struct error *error)
{
    /* The core would reject the header and log its bytes. */
    for (const char *p = token; *p != '\0'; p++)
        if (*p < ' ' || *p > '~')
            return error_set(
                error, T4_E_INVALID,
                "the token contains a character that is not printable ASCII");
    grpc_slice_unref(c->token);
    c->token = grpc_slice_from_copied_string(token);
    return T4_OK;
}

t4_status
read_token_file(struct client *c, struct error *error)
{
    static const char space[] = " \t\n";
    struct buffer text = {0};
    /* Messages omit the path: it may be the token itself. */
    t4_status status =
        text_read_file(c->options.token_file, "the token file", &text, error);

    if (status == T4_OK) {
        char *token = (char *)text.data + strspn((char *)text.data, space);
        char *end = token + strcspn(token, space);

        if (end == token || end[strspn(end, space)] != '\0') {
            status = error_set(error, T4_E_INVALID,
                               "the token file must contain one token and nothing else");
        } else {
            *end = '\0';
            status = set_token(c, token, error);
        }
        explicit_bzero(text.data, text.len);
    }
    buffer_free(&text);
    c->logged_in = status == T4_OK;
    return status;
}

static int
log_in(struct client *c, uint64_t timeout_ns, struct error *error)
{
    Etcdserverpb__AuthenticateRequest request = ETCDSERVERPB__AUTHENTICATE_REQUEST__INIT;
    Etcdserverpb__AuthenticateResponse *response;
    int code;

    request.name = (char *)(uintptr_t)c->options.user;
    request.password = (char *)(uintptr_t)c->options.password;
    set_token(c, "", error); /* an expired token must not fail the login itself */
    code = ask_once(c, "/etcdserverpb.Auth/Authenticate", &request,
                    &etcdserverpb__authenticate_response__descriptor, timeout_ns,
                    &response, error);
    if (code == 0) {
        code = set_token(c, response->token, error) == T4_OK ? 0 : GRPC_STATUS_INTERNAL;
        protobuf_c_message_free_unpacked(&response->base, NULL);
    } else if (etcd_error_in(error->message, ETCD_AUTH_NOT_ENABLED)) {
        *error = (struct error){0}; /* like etcd's clients, go on without a token */
        code = 0;
    } else if (code == GRPC_STATUS_INVALID_ARGUMENT) {
        error->status = T4_E_DENIED; /* a wrong password is not a usage error */
        hint_at_blank(c, error);
    } else if (code == CLIENT_TIMEOUT) {
        error_hint(error, "the login at %s timed out; the request was not sent",
                   c->endpoint);
    }
    c->logged_in = code == 0;
    return code;
}

bool
password_has_outer_blank(const char *password)
{
    return password != NULL && password[0] != '\0' &&
           (strchr(" \t", password[0]) != NULL ||
            strchr(" \t", password[strlen(password) - 1]) != NULL);
}

t4_status
hint_at_blank(const struct client *c, struct error *error)
{
    if (password_has_outer_blank(c->options.password))
        error_hint(error, "the password begins or ends with a space or a tab; remove it, "
                          "unless it is part of the password");
    return error->status;
}

int
prepare_call(struct client *c, uint64_t timeout_ns, struct error *error)
{
    if (c->uses_tls && client_connect(c, timeout_ns, error) != T4_OK)
        return GRPC_STATUS_UNAVAILABLE;
    if (c->options.token_file != NULL && !c->logged_in)
        return read_token_file(c, error) == T4_OK ? 0 : GRPC_STATUS_UNAUTHENTICATED;
    return c->options.user != NULL && !c->logged_in ? log_in(c, timeout_ns, error) : 0;
}

bool
client_has_token(const struct client *c)
{
    return !GRPC_SLICE_IS_EMPTY(c->token);
}

bool
client_needs_login(const char *reason)
{
    /* etcd passes the last one on from its auth package.  t4 never sends it. */
    return etcd_error_in(reason, ETCD_INVALID_TOKEN) ||
           etcd_error_in(reason, ETCD_AUTH_OLD_REVISION) ||
           etcd_error_in(reason, ETCD_USER_EMPTY) ||
           strstr(reason, "revision in header is old") != NULL;
}

bool
client_renew_token(struct client *c, const char *reason, unsigned *retries)
{
    if (!c->logged_in || !client_needs_login(reason))
        return false;
    c->logged_in = false;
    return (*retries)++ < RETRIES_MAX;
}

int
client_ask(struct client *c, const char *method, const void *request,
           const ProtobufCMessageDescriptor *answer, uint64_t timeout_ns, void *out,
           struct error *error)
{
    if (answer != NULL)
        memset(out, 0, sizeof(void *));
    for (unsigned retries = 0;;) {
        int code = prepare_call(c, timeout_ns, error);

        if (code == 0)
            code = ask_once(c, method, request, answer, timeout_ns, out, error);
        if (code == 0 || !client_renew_token(c, error->message, &retries))
            return code;
        *error = (struct error){0};
    }
}

int
client_describe(struct client *c, uint64_t timeout_ns, T4__V1__DescribeResponse **out,
                struct error *error)
{
    T4__V1__DescribeRequest request = T4__V1__DESCRIBE_REQUEST__INIT;

    return client_ask(c, "/t4.v1.Server/Describe", &request,
                      &t4__v1__describe_response__descriptor, timeout_ns, out, error);
}
