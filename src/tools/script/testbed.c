/*
 * testbed.c - a temporary database for the tests of modules.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "tools/script/testbed.h"

#include <errno.h>
#include <semaphore.h>
#include <signal.h>
#include <stdlib.h>

#include "base/env/ending.h"
#include "base/env/file.h"
#include "base/env/tree.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/units.h"
#include "data/script/tally.h"
#include "plugin/formats/formats.h"

struct testbed {
    char *dir;
    struct env env;
    struct formats *formats;
    struct node *node;
    struct service *service; /* validates requests */
    struct node_request request;
    const struct t4_caller *who;
    sem_t answered;
};

/* Not in the struct, because env.state belongs to the real env's file functions. */
static _Atomic uint64_t elapsed_ms;

static uint64_t
wall_ns(void *)
{
    return (TESTBED_START_MS + elapsed_ms) * 1000000;
}

/* It moves in whole seconds, so a lease's remaining TTL shows exactly whether it is over. */
static uint64_t
boot_ns(void *)
{
    return (1 + elapsed_ms / 1000) * SECOND;
}

void
testbed_advance(uint64_t ms)
{
    elapsed_ms += ms;
}

static t4_status
skip_sync(void *, struct env_file *, struct error *)
{
    return T4_OK;
}

static t4_status
skip_sync_dir(void *, const char *, struct error *)
{
    return T4_OK;
}

static void
fatal(void *arg, const struct error *error)
{
    const struct testbed *t = arg;

    LOG_ERROR("the temporary database failed", "reason", error->message, NULL);
    env_remove_tree(t->dir);
    ending_now(EXIT_FAILURE);
}

static t4_status
open_node(struct testbed *t, const char *plugin_dir, struct error *error)
{
    struct node_options o;

    t->env = *env_posix();
    t->env.wall_ns = wall_ns;
    t->env.boot_ns = boot_ns;
    t->env.sync = t->env.datasync = skip_sync;
    t->env.sync_dir = skip_sync_dir;
    node_options_default(&o);
    o.env = &t->env;
    o.data_dir = t->dir;
    o.plugin_dir = plugin_dir;
    o.formats = t->formats;
    o.fatal = fatal;
    o.fatal_arg = t;
    o.wal.segment_bytes = 1 << 20;
    o.wal.reserve_bytes = 0;
    o.script.signal = SIGRTMIN;
    /* The module's header sets its limits.  The real server may allow any of them. */
    o.script.max_fuel = INT64_C(1000000000000);
    o.script.max_memory = 1 << 30;
    o.script.max_time_ns = o.script.exclusive_ns = 3600 * SECOND;
    return node_open(&o, &t->node, error);
}

t4_status
testbed_open(const char *plugin_dir, struct testbed **out, struct error *error)
{
    const char *tmp = getenv("TMPDIR");
    char *dir = env_path(tmp != NULL && tmp[0] != '\0' ? tmp : "/tmp", "t4-test-XXXXXX");
    struct service_options options;
    struct testbed *t;
    t4_status status;

    *out = NULL;
    script_errors_mute();
    if (mkdtemp(dir) == NULL) {
        error_set(error, T4_E_IO, "cannot create %s: %s", dir, strerror(errno));
        mem_free(dir);
        return error_hint(error, "set TMPDIR to a writable directory");
    }
    t = mem_zalloc(sizeof *t);
    t->dir = dir;
    sem_init(&t->answered, 0, 0);
    elapsed_ms = 0;
    status =
        formats_load(plugin_dir, getenv("T4_VALUE_FORMATS"), NULL, 0, &t->formats, error);
    if (status == T4_OK)
        status = open_node(t, plugin_dir, error);
    if (status != T4_OK) {
        testbed_close(t);
        return status;
    }
    service_options_default(&options);
    options.node = t->node;
    t->service = service_new(&options);
    *out = t;
    return T4_OK;
}

void
testbed_close(struct testbed *t)
{
    if (t == NULL)
        return;
    if (t->service != NULL) {
        service_stop(t->service);
        node_stop(t->node);
        service_free(t->service);
        node_close(t->node);
    }
    formats_free(t->formats);
    env_remove_tree(t->dir);
    sem_destroy(&t->answered);
    mem_free(t->dir);
    mem_free(t);
}

/* --- requests ----------------------------------------------------------------------- */

static void
describe(struct node_request *r, struct evaluation *, struct t4_caller *out)
{
    *out = *container_of(r, struct testbed, request)->who;
}

static enum etcd_error
permit_keys(struct node_request *, uint32_t, struct t4_slice, struct t4_slice)
{
    return ETCD_OK;
}

static enum etcd_error
permit_lease(struct node_request *, struct evaluation *, uint32_t, int64_t)
{
    return ETCD_OK;
}

static void
answered(struct node_request *r)
{
    sem_post(&container_of(r, struct testbed, request)->answered);
}

static enum etcd_error
submit(struct testbed *t, struct service_request r)
{
    static const struct node_guard guard = {describe, permit_keys, permit_lease};
    enum etcd_error error;
    bool too_long;

    r.node.failure = t->request.failure;
    error = service_check(t->service, &r);
    if (error != ETCD_OK)
        return error;
    if (r.op == SERVICE_RANGE)
        return node_range(t->node, &r.range, 0, &too_long, NULL, &t->request.response);
    t->request.guard = &guard;
    t->request.done = answered;
    if (r.op == SERVICE_SCRIPT)
        node_script_submit(t->node, &t->request, false);
    else
        node_submit(t->node, &t->request);
    while (sem_wait(&t->answered) != 0)
        continue;
    return t->request.error;
}

bool
testbed_run(struct testbed *t, const struct service_request *r,
            const struct t4_caller *who, struct buffer *response,
            struct failure_report *failure)
{
    struct chain *chain = &t->request.response;
    enum etcd_error error;

    t->who = who;
    t->request = r->node;
    t->request.failure = failure;
    chain_init(chain);
    error = submit(t, *r);
    if (error == ETCD_OK) {
        chain_flatten(chain, response);
    } else if (error != ETCD_FAILURE) {
        failure_set(failure, (enum failure_code)etcd_error_code(error), "%s",
                    etcd_error_text(error));
    }
    chain_free(chain);
    return error == ETCD_OK;
}

t4_status
testbed_load(struct testbed *t, struct t4_slice source,
             const struct script_files *dependencies, struct error *error)
{
    static const struct t4_caller nobody = {.size = sizeof nobody};
    struct t4_slice *sources = mem_alloc((dependencies->n + 1) * sizeof *sources);
    struct service_request r = {.op = SERVICE_SCRIPT,
                                .node = {.op = NODE_SCRIPT,
                                         .script = {.op = SCRIPT_LOAD,
                                                    .strings = sources,
                                                    .n_strings = dependencies->n + 1}}};
    struct failure_report failure;
    struct buffer response = {0};
    bool ok;

    sources[0] = source;
    for (size_t i = 0; i < dependencies->n; i++)
        sources[i + 1] = buffer_slice(&dependencies->file[i].text);
    ok = testbed_run(t, &r, &nobody, &response, &failure);
    buffer_free(&response);
    mem_free(sources);
    return ok ? T4_OK : error_set(error, T4_E_INVALID, "%s", failure.text);
}
