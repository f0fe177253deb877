/*
 * page.c - just enough HTTP to fetch a page of a t4 server.
 *
 * It speaks HTTP/1.0, so that the response ends with the connection.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "api/client/client_int.h"
#include "base/encode.h"

#define RESPONSE_MAX ((size_t)64 * 1024)
#define READ_BYTES 4096

enum {
    HTTP_OK = 200,
    HTTP_BAD_REQUEST = 400,
    HTTP_UNAUTHORIZED = 401,
    HTTP_FORBIDDEN = 403
};

struct response {
    struct buffer bytes;
    int status; /* 0: it is not HTTP */
    const char *body;
};

static void
append_password(const struct client_options *o, struct buffer *out)
{
    struct buffer pair = {0};

    buffer_append_slice(&pair, slice_str(o->user));
    buffer_append_u8(&pair, ':');
    buffer_append_slice(&pair, slice_str(o->password));
    buffer_append_slice(out, slice_str("\r\nAuthorization: Basic "));
    base64_append(out, buffer_slice(&pair));
    buffer_free(&pair);
}

static void
make_request(const struct client *c, const char *path, struct buffer *out)
{
    buffer_append_slice(out, slice_str("GET "));
    buffer_append_slice(out, slice_str(path));
    buffer_append_slice(out, slice_str(" HTTP/1.0\r\nHost: "));
    buffer_append_slice(out, slice_str(c->authority));
    if (c->options.database != NULL)
        buffer_printf(out, "\r\nt4-database: %s", c->options.database);
    if (c->options.branch != NULL)
        buffer_printf(out, "\r\nt4-branch: %s", c->options.branch);
    if (!GRPC_SLICE_IS_EMPTY(c->token)) {
        buffer_append_slice(out, slice_str("\r\nAuthorization: "));
        buffer_append(out, GRPC_SLICE_START_PTR(c->token), GRPC_SLICE_LENGTH(c->token));
    } else if (c->options.user != NULL) { /* --metrics-addr has no gRPC to log in with */
        append_password(&c->options, out);
    }
    buffer_append_slice(out, slice_str("\r\n\r\n"));
}

/* Returns NULL, or why it failed. */
static const char *
exchange(int fd, const struct buffer *request, gpr_timespec deadline, struct buffer *out)
{
    struct pollfd p = {.fd = fd, .events = POLLIN};
    ssize_t n = send(fd, request->data, request->len, MSG_NOSIGNAL);

    if (n != (ssize_t)request->len)
        return strerror(n < 0 ? errno : EMSGSIZE);
    while (out->len < RESPONSE_MAX) {
        if (poll(&p, 1, milliseconds_until(deadline)) == 0)
            return strerror(ETIMEDOUT);
        n = recv(fd, buffer_reserve(out, READ_BYTES), READ_BYTES, 0);
        if (n > 0)
            out->len += (size_t)n;
        else if (n == 0)
            return out->len > 0 ? NULL : "it closed the connection";
        else if (errno != EAGAIN)
            return strerror(errno);
    }
    return strerror(EMSGSIZE);
}

/* Returns NULL, or what is wrong. */
static const char *
parse_response(struct response *r)
{
    static const char length_header[] = "\r\nContent-Length:";
    const char *text, *end, *length;

    buffer_append_u8(&r->bytes, '\0');
    text = (const char *)r->bytes.data;
    end = strstr(text, "\r\n\r\n");
    if (end == NULL || strncmp(text, "HTTP/1.", 7) != 0)
        return NULL;
    r->status = (int)strtol(text + 8, NULL, 10);
    r->body = end + 4;
    length = strcasestr(text, length_header);
    if (length != NULL && length < end &&
        strtoull(length + strlen(length_header), NULL, 10) > strlen(r->body))
        return "the response was cut off";
    return NULL;
}

static t4_status
fetch(struct client *c, const char *path, struct response *r, struct error *error)
{
    gpr_timespec deadline = deadline_in(c->options.setup_timeout_ns);
    struct buffer request = {0};
    struct tls_tunnel *tunnel;
    const char *why;
    int fd = -1;
    t4_status status = dial(c, false, deadline, &fd, &tunnel, error);

    if (status != T4_OK)
        return status;
    make_request(c, path, &request);
    why = exchange(fd, &request, deadline, &r->bytes);
    if (why == NULL)
        why = parse_response(r);
    if (tunnel_refused(c, tunnel, error))
        status = T4_E_DENIED;
    else if (why != NULL)
        status =
            error_set(error, T4_E_UNAVAILABLE, "no answer from %s: %s", c->endpoint, why);
    close(fd);
    tls_tunnel_close(tunnel);
    buffer_free(&request);
    return status;
}

static t4_status
explain(const struct client *c, const struct response *r, struct error *error)
{
    bool is_from_t4 = failure_plain(r->body) != r->body;

    if (is_from_t4 && r->status != HTTP_UNAUTHORIZED)
        return failure_split(slice_of(r->body, strcspn(r->body, "\r\n\033")),
                             c->options.database != NULL || c->options.branch != NULL
                                 ? T4_E_PRECONDITION
                                 : T4_E_INVALID,
                             error);
    if (r->status == HTTP_BAD_REQUEST && !c->uses_tls) {
        needs_tls(c, error);
        return error->status = T4_E_DENIED; /* callers must know that a server is there */
    }
    if (r->status == HTTP_UNAUTHORIZED || r->status == HTTP_FORBIDDEN) {
        failure_split(slice_of(r->body, strcspn(r->body, "\r\n\033")), T4_E_DENIED,
                      error);
        error_wrap(error, "%s refused the request", c->endpoint);
        error_hint(error, "give --user and the right password");
        return hint_at_blank(c, error);
    }
    if (r->status == 0)
        error_set(error, T4_E_INVALID,
                  "%s answers, but not as a t4 server: it does not speak HTTP",
                  c->endpoint);
    else
        error_set(error, T4_E_INVALID, "%s answers, but not as a t4 server: status %d",
                  c->endpoint, r->status);
    return error_hint(error,
                      "give an address of --listen or --metrics-addr of a t4 server");
}

t4_status
client_get_page(struct client *c, const char *path, struct buffer *body,
                struct error *error)
{
    struct response r = {.body = ""};
    t4_status status;

    /* Basic authentication cannot carry a name with a colon, so that needs a token. */
    if (c->options.user != NULL && strchr(c->options.user, ':') != NULL &&
        prepare_call(c, c->options.setup_timeout_ns, error) != 0)
        return error->status;
    status = fetch(c, path, &r, error);
    if (status == T4_OK && r.status != HTTP_OK)
        status = explain(c, &r, error);
    if (status == T4_OK)
        buffer_append_slice(body, slice_str(r.body));
    buffer_free(&r.bytes);
    return status;
}
