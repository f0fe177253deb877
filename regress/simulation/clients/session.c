/*
 * session.c - makes calls as root, and judges the errors that no fault explains.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <stdlib.h>
#include <sys/param.h>

#include "clients/clients.h"
#include "format/data_format.h"
#include "os/disk.h"

static char root_token[TOKEN_BYTES];
static bool token_is_valid;
static uint64_t next_login;

bool
log_in(struct server *s, const char *user, char token[TOKEN_BYTES])
{
    return log_in_by((struct call){.server = s}, user, PASSWORD, token);
}

bool
log_in_by(struct call c, const char *user, const char *password, char token[TOKEN_BYTES])
{
    Etcdserverpb__AuthenticateRequest q = ETCDSERVERPB__AUTHENTICATE_REQUEST__INIT;
    const Etcdserverpb__AuthenticateResponse *a;

    q.name = field_of(user);
    q.password = field_of(password);
    grpc_begin(&c, "Auth/Authenticate", &q);
    grpc_wait(&c, SIM_NEVER);
    a = grpc_end(&c);
    if (a != NULL)
        snprintf(token, TOKEN_BYTES, "%s", a->token);
    return a != NULL;
}

const char *
token_of_root(struct server *s)
{
    if (!clients.has_auth)
        return NULL;
    /* A login costs more CPU than a hundred puts. */
    if (!token_is_valid && sim_now() >= next_login) {
        next_login = sim_now() + 500 * MILLISECOND;
        token_is_valid = log_in(s, "root", root_token);
    }
    return root_token;
}

void
ask_begin(struct call *c, const char *method, const void *request)
{
    if (c->token == NULL)
        c->token = token_of_root(c->server);
    c->floor = history_floor();
    c->format = stored_format();
    grpc_begin(c, method, request);
}

/* A follower passes on the errors of its leader. */
bool
some_server_is_damaged(void)
{
    for (unsigned i = 0; i < world.n_servers; i++)
        if (world.servers[i]->is_damaged)
            return true;
    return false;
}

bool
some_disk_was_full(void)
{
    for (unsigned i = 0; i < world.n_servers; i++) {
        struct disk *d = world.servers[i]->machine->disk;

        if (disk_space_left(d) < disk_health(d)->volume_bytes / 2)
            return true;
    }
    return trouble_during(TROUBLE_FULL_DISK, 0, sim_now()) > 0;
}

static bool
is_unexplained(const struct call *c)
{
    if (call_says(c, "database space exceeded") ||
        call_says(c, "no room for such a large"))
        return !some_disk_was_full();
    switch (c->code) {
    case CODE_DATA_LOSS:
        return !some_server_is_damaged() && !trouble_since(TROUBLE_BUCKET, c->began) &&
               trouble_during(TROUBLE_LISTING, c->began, sim_now()) == 0;
    case CODE_DENIED: return c->token == root_token;
    case CODE_INTERNAL: return trouble_during(TROUBLE_ANY, c->began, sim_now()) == 0;
    default: return false;
    }
}

/* I19.  A leader's own clients are not covered, nor are those of a server that stops. */
static bool
is_needlessly_unknown(const struct call *c)
{
    const struct server *s = c->server;
    const char *service = c->method->input->name;

    if (!call_says(c, "previous leader failure") ||
        !(strstr(service, "etcdserverpb.") != NULL ||
          strstr(service, ".CallRequest") != NULL) ||
        strstr(service, ".Member") != NULL || strstr(service, ".MoveLeader") != NULL)
        return false;
    /* The server's clock may run a little fast. */
    return sim_now() - c->began < MIN(c->patience_ns, 30 * SECOND) / 100 * 97 &&
           c->format >= DATA_FORMAT_WRITE_IDS && s->unsure_at < c->began &&
           s->process == c->process && !s->may_exit && !s->is_damaged;
}

void *
ask_end(struct call *c)
{
    void *response = grpc_end(c);

    if (c->token == root_token &&
        (c->code == CODE_UNAUTHENTICATED || call_says(c, "user name is empty")))
        token_is_valid = false;
    if (is_unexplained(c))
        sim_fail("unexplained-error", "%s got code %d: %s", c->name, (int)c->code,
                 c->message);
    if (is_needlessly_unknown(c))
        sim_fail("needless-unknown", "%s: %s", c->name, c->message);
    sim_count(c->code == CODE_OK    ? "calls that succeeded"
              : call_was_refused(c) ? "calls that were refused"
                                    : "calls with an unknown outcome");
    return response;
}

void *
ask(struct call *c, const char *method, const void *request)
{
    ask_begin(c, method, request);
    grpc_wait(c, SIM_NEVER);
    return ask_end(c);
}

void
ask_or_fail(const char *method, const void *request)
{
    struct call c = {.server = server_any(), .patience_ns = MINUTE};

    /* By this server's clock, the token of another may have expired. */
    if (clients.has_auth && trouble_since(TROUBLE_CLOCK, 0))
        token_is_valid = log_in(c.server, "root", root_token);
    if (ask(&c, method, request) == NULL)
        sim_fail("set-up", "%s: %s", c.name, c.message);
}

int64_t
metric_in(const struct buffer *page, const char *name)
{
    char start[80], digits[24];
    size_t n = (size_t)snprintf(start, sizeof start, "\n%s ", name), left;
    const uint8_t *at = page->len > 0 ? memmem(page->data, page->len, start, n) : NULL;

    if (at == NULL)
        return -1;
    left = page->len - (size_t)(at - page->data) - n;
    snprintf(digits, sizeof digits, "%.*s", left < 20 ? (int)left : 20,
             (const char *)at + n);
    return strtoll(digits, NULL, 10);
}

int64_t
metric_of(struct server *s, const char *name)
{
    struct buffer page = {0};
    int64_t n = server_page(s, "/metrics", &page) == 200 ? metric_in(&page, name) : -1;

    buffer_free(&page);
    return n;
}
