/*
 * auth_command.h - what t4 auth, t4 user and t4 role share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_AUTH_COMMAND_H
#define CLI_AUTH_COMMAND_H

#include "cli/client_command.h"

/* The table entry of a subcommand; more members may follow. */
#define AUTH_SUBCOMMAND(function, name_, usage_, least_, most_, what_, ...)              \
    &(const struct command)                                                              \
    {                                                                                    \
        .name = name_, .what = what_, .usage = usage_, .least = least_, .most = most_,   \
        .takes = TAKES_CLIENT_FLAGS | TAKES_SECRETS | LIKE_ETCDCTL, .ask = function,     \
        __VA_ARGS__                                                                      \
    }

/* The command's n-th argument, typed as protobuf-c wants it. */
char *auth_argument(const struct client_session *s, int n);
/* The method of the Auth service that takes this request, and its path. */
#define AUTH_PATH_BYTES 80
const ProtobufCMethodDescriptor *auth_method(const ProtobufCMessage *request,
                                             char path[AUTH_PATH_BYTES]);
/* For t4 run --initial-users; see server/initial_users.h. */
struct service;
t4_status auth_apply_in_server(struct service *service, const char *path,
                               struct error *error);
/* Returns the response, or NULL with *error.  The session must be connected. */
void *auth_call(struct client_session *s, const ProtobufCMessage *request,
                struct error *error);
/* Like client_session_ask(); the type of the request selects the method. */
void *auth_ask(struct client_session *s, const void *request);
/* Sends a request.  Prints the given line as simple output, else the response. */
int auth_change(struct client_session *s, const void *request, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Prints a response that lists names, and frees it. */
int auth_print_names(struct client_session *s, void *response, char *const *names,
                     size_t n);
/* Fetches and prints a role's permissions.  Returns the exit status. */
int role_show(struct client_session *s, char *name);

extern const struct command auth_apply_command;

#define AUTH_CALL ((Authpb__Permission__Type)100) /* our own type, for functions */
/* People write a star for a prefix, which grants a key with that character in its name. */
void warn_of_star(const struct invocation *v, const char *key);
/* Accepts read, write, readwrite and call. */
bool permission_type_parse(const char *word, Authpb__Permission__Type *out);

#endif
