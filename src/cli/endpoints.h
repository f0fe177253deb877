/*
 * endpoints.h - how every command finds the running server.
 *
 * The endpoints come from --endpoints, T4_ENDPOINTS or ETCDCTL_ENDPOINTS, in that order.
 * The default is CLIENT_DEFAULT_ENDPOINT.  A context (context.h) sets T4_ENDPOINTS.
 *
 * Main thread only.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_ENDPOINTS_H
#define CLI_ENDPOINTS_H

#include "api/client/client.h"
#include "base/buffer.h"
#include "cli/command.h"
#include "server/options.h"

/*
 * Calls each() for every endpoint until it returns false.  `list` is the flag's value, or
 * NULL.  INVALID: the list has an empty entry.
 */
t4_status endpoints_each(const char *list, char *const *environment,
                         bool (*each)(void *arg, const char *endpoint), void *arg,
                         struct error *error);
/* Does a variable name the server? */
bool endpoints_are_named(char *const *environment);

/*
 * Creates a client for the first endpoint that responds, or else for the last.  Fails if the
 * server does not serve the selected branch (named_branch.h).
 */
t4_status endpoints_connect(const struct invocation *v, struct client_queue *queue,
                            struct client **out, struct error *error);
/* Replaces *client, which must have no streams, with a connection to the next endpoint. */
t4_status endpoints_connect_next(const struct invocation *v, struct client_queue *queue,
                                 struct client **client, struct error *error);

/* Fetches an HTTP page from the first endpoint that responds.  `options` may be NULL. */
t4_status endpoints_get(const char *list, char *const *environment,
                        const struct client_options *options, const char *path,
                        struct buffer *body, struct error *error);

/* Copies a text field of the JSON of /status.  False: there is none. */
bool status_page_field(const struct buffer *page, const char *name, char *out, size_t n);

/*
 * Finds the store of a command that names none: the built-in one of --data-dir, else that of
 * the running server, else that of the default directory.  A command that writes gets the
 * server's only if it is the default.  NOTFOUND: the user must name one.
 */
t4_status endpoints_find_store(const struct invocation *v, const struct run_options *o,
                               bool only_reads, struct buffer *url, struct error *error);

#endif
