/*
 * tasks.h - the work of commands that a server also does for its REST clients.
 *
 * A task reaches only places that the server's settings or its own store name.  The main thread
 * calls these functions; the tasks run on the threads of the REST API.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_TASKS_H
#define SERVER_TASKS_H

#include "api/rest/rest.h"
#include "server/role.h"

/* Both arguments must outlive the result. */
struct rest_tasks *tasks_new(const struct run_options *o, struct site_watch *role);
/* Cancels the running tasks, and refuses new ones.  Accepts NULL. */
void tasks_stop(struct rest_tasks *tasks);
/* True if a client has asked for a switchover, and may still be waiting for the response. */
bool tasks_have_switched(struct rest_tasks *tasks);
/* Call it after rest_free().  Accepts NULL. */
void tasks_free(struct rest_tasks *tasks);

#endif
