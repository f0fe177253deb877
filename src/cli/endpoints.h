/*
 * endpoints.h - how every command finds the running server.
 *
 * The endpoints come from --endpoints, T4_ENDPOINTS or ETCDCTL_ENDPOINTS, in that order.
 * The default is CLIENT_DEFAULT_ENDPOINT.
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
/* Creates a client for the first endpoint that responds, or else for the last. */
t4_status endpoints_connect(const struct invocation *v, struct client_queue *queue,
                            struct client **out, struct error *error);
/* Fetches an HTTP page from the first endpoint that responds.  `options` may be NULL. */
t4_status endpoints_get(const char *list, char *const *environment,
                        const struct client_options *options, const char *path,
                        struct buffer *body, struct error *error);

/*
 * Finds the built-in store of --data-dir.  NOTFOUND: there is none.  If a server is
 * running, the hint then names its store.
 */
t4_status endpoints_find_store(const struct run_options *o, char *const *environment,
                               struct buffer *url, struct error *error);

#endif
