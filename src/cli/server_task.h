/*
 * server_task.h - shows the server's progress while a command waits for a long call.
 *
 * The progress line's thread asks the server, over a connection of its own.  So a command
 * that is quick or has no terminal sends nothing extra.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_SERVER_TASK_H
#define CLI_SERVER_TASK_H

#include "cli/client_command.h"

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

#endif
