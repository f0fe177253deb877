/*
 * initial_users.h - turns authentication on before the first client connects, for
 * --initial-users and --initial-access.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_INITIAL_USERS_H
#define SERVER_INITIAL_USERS_H

#include "base/buffer.h"
#include "base/error.h"
#include "server/options.h"

/* In the data directory of the one server that has generated root's password. */
#define INITIAL_PASSWORD_FILE "initial-password"

struct service;
struct ProtobufCMessage;

/*
 * Calls a gRPC method with the server's own authority, and appends the encoded response.
 * UNAVAILABLE: trying again may help.
 */
t4_status server_call(struct service *service, const char *method,
                      const struct ProtobufCMessage *request, struct buffer *response,
                      struct error *error);

/*
 * One attempt to apply a users file through server_call(), unless the leader has
 * authentication on.  The command t4 auth apply has the implementation.
 */
typedef t4_status users_applier(struct service *service, const char *path,
                                struct error *error);

/* Call it before the node opens, which makes the data directory look used. */
t4_status initial_users_prepare(const struct run_options *o, struct error *error);
/* True if this start may still turn authentication on. */
bool initial_users_are_due(const struct run_options *o);
/* Returns OK once this server may accept clients.  BUSY: call it again. */
t4_status initial_users_step(struct service *service, users_applier *apply,
                             const struct run_options *o, struct error *error);

#endif
