/*
 * command_client.c - gives t4's commands our gRPC client, because gRPC's core is left out.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/client/client.h"
#include "base/assert.h"
#include "base/memory.h"
#include "clients/clients.h"

struct client {
    struct server *server;
    char token[TOKEN_BYTES];
};

SYS(struct client_queue *, client_queue_new, void)
{
    return NULL;
}

SYS(void, client_queue_free, struct client_queue *q)
{
    (void)q;
}

/* The endpoint is a server's name. */
SYS(t4_status, client_make, struct client_queue *q, const char *endpoint,
    const struct client_options *options, struct client **out, struct error *error)
{
    (void)q, (void)options, (void)error;
    *out = mem_zalloc(sizeof **out);
    for (unsigned i = 0; i < world.n_servers; i++)
        if (strcmp(world.servers[i]->name, endpoint) == 0)
            (*out)->server = world.servers[i];
    if (world.stray != NULL && strcmp(world.stray->name, endpoint) == 0)
        (*out)->server = world.stray;
    CHECK((*out)->server != NULL);
    return T4_OK;
}

SYS(void, client_free, struct client *c)
{
    mem_free(c);
}

SYS(const char *, client_endpoint, const struct client *c)
{
    return c->server->name;
}

SYS(t4_status, client_connect, struct client *c, uint64_t timeout_ns, struct error *error)
{
    /* The real client gives a login the time of its request, not that of the connection. */
    struct call login = {c->server, .patience_ns = MINUTE};

    (void)timeout_ns;
    if (!server_runs(c->server))
        return error_set(error, T4_E_UNAVAILABLE, "%s is down", c->server->name);
    /* t4 store reseed repeats a request, and so its login, while the leader is missing. */
    for (unsigned tries = 0; tries < 3; tries++)
        if (!clients.has_auth || c->server == world.stray ||
            log_in_by(login, "root", PASSWORD, c->token))
            return T4_OK;
    return error_set(error, T4_E_UNAVAILABLE, "cannot log in to %s", c->server->name);
}

SYS(int, client_ask, struct client *c, const char *method, const void *request,
    const ProtobufCMessageDescriptor *answer, uint64_t timeout_ns, ProtobufCMessage **out,
    struct error *error)
{
    struct call call = {c->server, timeout_ns < 5 * MINUTE ? timeout_ns : 5 * MINUTE,
                        .token = c->token};
    const ProtobufCMessage *response;
    uint8_t *bytes;

    grpc_begin(&call, strrchr(method, '.') + 1, request);
    grpc_wait(&call, SIM_NEVER);
    if ((response = grpc_end(&call)) == NULL) {
        error_set(error, T4_E_UNAVAILABLE, "%s: %s", call.name, call.message);
        return (int)call.code;
    }
    bytes = mem_alloc(protobuf_c_message_get_packed_size(response));
    *out = protobuf_c_message_unpack(answer, NULL,
                                     protobuf_c_message_pack(response, bytes), bytes);
    mem_free(bytes);
    return 0;
}
