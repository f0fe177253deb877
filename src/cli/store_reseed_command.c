/*
 * store_reseed_command.c - t4 store reseed.
 *
 * Threads: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <sys/stat.h>

#include "cli/client_command.h"
#include "cli/commands.h"
#include "cli/endpoints.h"
#include "cli/given_store.h"
#include "cli/output.h"
#include "cli/server_task.h"
#include "cli/words.h"
#include "recover/reseed/reseed.h"
#include "server/progress.h"
#include "server/run.h"

#define INTERRUPTED "run the same command again to resume"

struct reseed_flags {
    const char *to;
    struct text_list data_dir, promoted, replace;
    int64_t above_revision;
    bool accept_loss, none_promoted, as_primary;
};

/* The running servers come first. */
struct donors {
    struct client_session *session;
    size_t n, n_running;
    const char *name[DONORS_MAX + 1];
    struct client *client[DONORS_MAX];
    struct donor *stopped[DONORS_MAX];
    struct run_options options;
    struct backends backends;
};

static t4_status
ask_server(struct donors *d, struct client *c, const T4__V1__ReseedRequest *q,
           T4__V1__ReseedResponse **out, struct error *error)
{
    struct server_task task = {0};
    int code;

    if (q->step == STEP(SEED))
        server_task_follow(&task, d->session->v, c, "Reseed");
    code = server_reseed_step(c, q, CLIENT_FOREVER, out, error);
    if (q->step == STEP(SEED)) { /* its thread uses the task */
        progress_end();
        server_task_free(&task);
        progress_begin("store reseed", INTERRUPTED, NULL);
    }
    if (code == CLIENT_UNIMPLEMENTED)
        error_hint(error, "that server is " NOT_OUR_SERVER);
    return code == 0 ? T4_OK : error->status;
}

static t4_status
ask(void *arg, size_t i, const T4__V1__ReseedRequest *q, T4__V1__ReseedResponse **out,
    struct error *error)
{
    struct donors *d = arg;
    struct buffer response = {0};
    t4_status status;

    progress_show("%s %s", q->step == STEP(SEED) ? "saving" : "looking at",
                  q->name[0] != '\0' ? q->name : d->name[i]);
    if (i < d->n_running)
        return ask_server(d, d->client[i], q, out, error);
    status = donor_step(d->stopped[i], q, &response, error);
    if (status == T4_OK && (*out = t4__v1__reseed_response__unpack(
                                NULL, response.len, response.data)) == NULL)
        status = error_set(error, T4_E_NOMEM, "out of memory");
    buffer_free(&response);
    return status;
}

static void
say(void *, const char *line)
{
    progress_hold(true);
    if (!PRINT_FACTS(TEXT_FACT("message", line)))
        puts(line);
    fflush(stdout);
    progress_hold(false);
}

static bool
add_name(void *arg, const char *name)
{
    struct donors *d = arg;

    if (d->n <= DONORS_MAX)
        d->name[d->n++] = pool_copy(d->session->v->pool, slice_str(name));
    return true;
}

/* --to stands for --object-store, so that a seal's keys and all other settings apply to it. */
static t4_status
read_settings(struct donors *d, const char *to, struct error *error)
{
    const struct invocation *given = d->session->v;
    struct invocation v = given_with_setting(given, "object-store", to);
    t4_status status = given_settings(&v, NULL, &d->options, error);

    if (v.client.branch != NULL)
        d->options.set.place.branch = v.client.branch;
    if (status != T4_OK || d->options.backends.place.object_store != NULL)
        return status;
    error_set(error, T4_E_INVALID, "--data-dir needs --to");
    return error_hint(error, "name the emptied prefix, or a new one");
}

static t4_status
open_donors(struct donors *d, struct error *error)
{
    const struct invocation *v = d->session->v;
    const struct reseed_flags *f = v->flags;
    struct client_options options = client_options_of(v);
    t4_status status = T4_OK;

    options.database = options.branch = NULL;
    for (size_t i = 0; i < d->n_running && status == T4_OK; i++) {
        status =
            client_make(d->session->queue, d->name[i], &options, &d->client[i], error);
        if (status == T4_OK)
            status =
                client_connect(d->client[i], (uint64_t)v->client.dial_timeout_ns, error);
        if (status == T4_E_UNAVAILABLE || status == T4_E_TIMEOUT)
            error_hint(error, "leave out a server that is down, or name its --data-dir");
    }
    if (status == T4_OK && d->n > d->n_running)
        status = backends_load_engine(&d->backends, &d->options.backends, error);
    for (size_t i = d->n_running; i < d->n && status == T4_OK; i++)
        status = donor_open(&(struct donor_options){.set = &d->options.set,
                                                    .stores = &d->options.backends,
                                                    .backends = &d->backends,
                                                    .data_dir = d->name[i],
                                                    .is_primary = f->as_primary},
                            &d->stopped[i], error);
    return status;
}

static t4_status
name_donors(struct donors *d, struct error *error)
{
    const struct invocation *v = d->session->v;
    const struct reseed_flags *f = v->flags;

    if (f->to != NULL && !backends_is_url(f->to))
        return error_set(error, T4_E_INVALID, "--to is not a URL of at most 1000 bytes");
    if (f->promoted.n > 0 && f->none_promoted)
        return error_set(error, T4_E_INVALID,
                         "give either --promoted or --none-promoted");
    if ((f->data_dir.n == 0 || client_flag_typed(v, "endpoints")) &&
        endpoints_each(v->client.endpoints, v->environment, add_name, d, error) != T4_OK)
        return error->status;
    d->n_running = d->n;
    for (size_t i = 0; i < f->data_dir.n; i++)
        add_name(d, f->data_dir.text[i]);
    if (d->n > DONORS_MAX)
        return error_set(error, T4_E_INVALID, "name at most %u servers", DONORS_MAX);
    if (f->data_dir.n > 0)
        return read_settings(d, f->to, error);
    for (size_t i = 0; i < v->n_settings; i++)
        command_warn(v, "--%s has no effect, because the servers use their own settings",
                     v->setting[i].setting->name);
    return T4_OK;
}

static int
reseed(struct client_session *s)
{
    const struct reseed_flags *f = s->v->flags;
    struct donors d = {.session = s};
    struct error error = {0};
    int result = EXIT_USAGE;

    umask(077);
    if (name_donors(&d, &error) == T4_OK) {
        struct reseed_options options = {d.n,
                                         d.name,
                                         f->to,
                                         f->accept_loss,
                                         &d,
                                         ask,
                                         say,
                                         f->promoted.text,
                                         f->promoted.n,
                                         f->none_promoted,
                                         f->above_revision,
                                         f->replace.text,
                                         f->replace.n};

        progress_begin("store reseed", INTERRUPTED, NULL);
        result = open_donors(&d, &error) == T4_OK && reseed_run(&options, &error) == T4_OK
                     ? EXIT_OK
                     : EXIT_FAILED;
        progress_end();
    }
    for (size_t i = 0; i < DONORS_MAX; i++) {
        client_free(d.client[i]);
        donor_close(d.stopped[i]);
    }
    backends_close(&d.backends);
    run_options_free(&d.options);
    return result == EXIT_OK ? result : complain(s->v, &error, result);
}

static const struct flag reseed_flags[] = {
    FLAG(reseed_flags, to, "to", TEXT, "URL",
         "the target: an empty prefix; running servers default to their own"),
    FLAG(reseed_flags, data_dir, "data-dir", LIST, "DIR",
         "the data directory of a stopped server; repeat it for each"),
    SWITCH(reseed_flags, accept_loss, "accept-loss",
           "go on without the databases and writes that cannot be saved"),
    FLAG(reseed_flags, above_revision, "above-revision", NUMBER, "REVISION",
         "continue above this revision too, which a copy that you give up has reached",
         .valid = "1 to 1000000000000000000", .not_with = "endpoints"),
    FLAG(reseed_flags, replace, "replace", LIST, "NAME",
         "give up what the target has of this database or branch; repeat it for each",
         .only_with = "accept-loss"),
    SWITCH(reseed_flags, as_primary, "as-primary",
           "take these directories although another site was the primary",
           .not_with = "endpoints"),
    FLAG(reseed_flags, promoted, "promoted", LIST, "BRANCH",
         "a branch that had replaced its parent; repeat it for each"),
    SWITCH(reseed_flags, none_promoted, "none-promoted",
           "none of these servers' branches had replaced its parent"),
    FLAGS_END,
};

const struct command store_reseed_command = {
    .name = "reseed",
    .what = "fill a lost object store from the servers' disks",
    .usage = "--endpoints=SERVER,... [--to=URL] [--accept-loss]\n"
             "--data-dir=DIR... --to=URL [--accept-loss] [--FLAG=VALUE]...",
    .text = "Name every server. To resume, run the same command again.\n",
    .flags = reseed_flags,
    .flags_bytes = sizeof(struct reseed_flags),
    .takes = TAKES_CLIENT_FLAGS | TAKES_SETTINGS | HAS_OWN_FORMS,
    .settings = "storage-engine database-key-dir",
    .unused = "database command-timeout",
    .ask = reseed,
};
