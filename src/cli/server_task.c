/*
 * server_task.c - see server_task.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/server_task.h"

#include <string.h>

#include "base/units.h"
#include "format/wire/etcd_error.h"
#include "server/progress.h"

#define ASK_NS SECOND   /* the end of the command may wait this long */
#define LOGIN_TRIES 12u /* each waits in the server */

/* After any failure, the line shows the command's own text. */
static void
ask(void *arg, char *text, size_t n)
{
    struct server_task *t = arg;
    T4__V1__DescribeResponse *about = NULL;
    struct error error = {0};

    if (t->queue == NULL) {
        t->queue = client_queue_new();
        client_make(t->queue, t->endpoint, &t->options, &t->client, &error);
    }
    if (t->client == NULL || client_describe(t->client, ASK_NS, &about, &error) != 0)
        return;
    for (size_t i = 0; i < about->n_tasks; i++) {
        const T4__V1__Task *task = about->tasks[i];

        if (strcmp(task->method, t->method) != 0)
            continue;
        if (task->percent >= 0)
            snprintf(text, n, "the server is %s: %d%%", task->step, (int)task->percent);
        else
            snprintf(text, n, "the server is %s", task->step);
    }
    client_free_answer(about);
}

void
server_task_follow(struct server_task *t, const struct invocation *v,
                   const struct client *c, const char *method)
{
    *t = (struct server_task){.method = method, .options = client_options_of(v)};
    t->options.setup_timeout_ns = ASK_NS;
    snprintf(t->endpoint, sizeof t->endpoint, "%s", client_endpoint(c));
    progress_ask(ask, t);
}

void
server_task_free(struct server_task *t)
{
    if (t->queue == NULL)
        return;
    client_free(t->client);
    client_queue_free(t->queue);
}

/* A server takes logins again only when it has missed its leader for a few elections. */
int
server_reseed_step(struct client *c, const T4__V1__ReseedRequest *q, uint64_t timeout_ns,
                   T4__V1__ReseedResponse **out, struct error *error)
{
    for (unsigned tries = 1;; tries++) {
        int code =
            client_ask(c, "/t4.v1.Store/Reseed", q, &t4__v1__reseed_response__descriptor,
                       timeout_ns, out, error);

        if (code == 0 || !etcd_error_in(error->message, ETCD_NO_LEADER))
            return code;
        error_hint(error,
                   "without a leader, that also stands for a wrong password or a user "
                   "other than root");
        if (tries == LOGIN_TRIES)
            return code;
    }
}
