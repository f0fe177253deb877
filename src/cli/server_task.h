/*
 * server_task.h - long calls to a server, and its progress while a command waits for one.
 *
 * The progress line's thread asks the server, over a connection of its own.  So a command
 * that is quick or has no terminal sends nothing extra.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_SERVER_TASK_H
#define CLI_SERVER_TASK_H

#include "cli/client_command.h"
#include "pb/t4pb/store.pb-c.h"

struct server_task {
    const char *method;
    char endpoint[512];
    struct client_options options;
    struct client_queue *queue;
    struct client *client;
};

/* Call it after progress_begin().  `method` is the call's name, such as "Snapshot". */
void server_task_follow(struct server_task *t, const struct invocation *v,
                        const struct client *c, const char *method);
/* Call it after progress_end().  A struct of zeros is allowed. */
void server_task_free(struct server_task *t);

/* Sends one step of t4.v1.Store/Reseed, even to a server without a leader.  Like client_ask(). */
int server_reseed_step(struct client *c, const T4__V1__ReseedRequest *q,
                       uint64_t timeout_ns, T4__V1__ReseedResponse **out,
                       struct error *error);

#endif
