/*
 * scripts.c - loads the modules of --script-dir, and checks --call-key-prefix.
 *
 * The directory is one Load request, so either all of its modules take effect or none.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/scripts.h"

#include <sys/stat.h>

#include "base/env/file.h"
#include "base/env/text.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/owned.h"
#include "format/wire/decode.h"
#include "format/wire/fields.h"
#include "node/cluster.h"

struct loading {
    struct service_request request;
    struct failure_report failure;
    const char *dir;
    struct buffer sources; /* of slices */
    struct error error;    /* the first problem with a file */
};

static const char *
reason_of(const struct node_request *r)
{
    return r->error == ETCD_FAILURE ? r->failure->text : etcd_error_text(r->error);
}

/* --- the directory ------------------------------------------------------------------ */

/* Kubernetes keeps hidden entries beside the links of a mounted ConfigMap. */
static bool
is_ignored(const char *name, const char *path)
{
    struct stat st;

    return name[0] == '.' || name[strlen(name) - 1] == '~' ||
           strstr(name, "_test.") != NULL ||
           (stat(path, &st) == 0 && !S_ISREG(st.st_mode));
}

/* A .lua file must be a module.  Any other file is one if it starts like one. */
static void
add_file(void *arg, const char *name)
{
    struct loading *l = arg;
    const char *extension = strrchr(name, '.');
    bool is_lua = extension != NULL && strcmp(extension, ".lua") == 0;
    char *path = env_path(l->dir, name);
    struct buffer text = {0};
    struct error error = {0};

    if (l->error.status == T4_OK && !is_ignored(name, path)) {
        if (text_read_file(path, path, &text, &error) == T4_OK &&
            !slice_has_prefix(buffer_slice(&text), slice_str("#!t4")))
            error_set(&error, T4_E_INVALID,
                      "%s does not start with \"#!t4 lua name=NAME\"", path);
        if (error.status == T4_OK) {
            struct t4_slice source = owned_copy(owned_of(l), buffer_slice(&text));

            buffer_append(&l->sources, &source, sizeof source);
        } else if (is_lua || error.status != T4_E_INVALID) {
            l->error = error;
        }
    }
    buffer_free(&text);
    mem_free(path);
}

/* Prepares the request.  It can be sent if there are sources and no error. */
static struct loading *
read_directory(const char *dir)
{
    struct loading *l = owned_new(sizeof *l, NULL);
    struct node_request *r = &l->request.node;
    struct env *env = env_posix();

    l->dir = dir;
    env->list(env->state, dir, add_file, l, &l->error);
    l->request.op = SERVICE_SCRIPT;
    r->origin = origin_of_task("script-dir");
    r->failure = &l->failure;
    r->script =
        (struct script_request){SCRIPT_LOAD, .strings = (const void *)l->sources.data,
                                .n_strings = l->sources.len / sizeof(struct t4_slice)};
    chain_init(&r->response);
    return l;
}

static void
log_warnings(const struct loading *l)
{
    const struct chain *response = &l->request.node.response;
    uint8_t *bytes = mem_alloc(response->length + 1);
    struct byte_reader r = reader_of(slice_of(bytes, response->length));
    struct wire_field f;

    chain_copy(response, bytes);
    while (wire_next_field(&r, &f))
        if (f.number == PB_MODULES_RESPONSE_WARNINGS)
            log_printf(LOG_LEVEL_WARN, "--script-dir: %.*s", SLICE_ARGS(f.bytes));
    mem_free(bytes);
}

/* Frees `l`.  A server that does not lead leaves the loading to the one that does. */
static t4_status
finish(struct loading *l, struct error *error)
{
    struct node_request *r = &l->request.node;

    *error = l->error;
    if (r->error != ETCD_OK && r->error != ETCD_NO_LEADER)
        error_set(error, T4_E_INVALID, "%s", reason_of(r));
    if (error->status != T4_OK) {
        error_wrap(error, "--script-dir=%s", l->dir);
    } else if (r->error == ETCD_OK) {
        log_warnings(l);
        LOG_INFO("the modules are up to date", "script_dir", l->dir, NULL);
    }
    chain_free(&r->response);
    buffer_free(&l->sources);
    owned_free(l);
    return error->status;
}

static void
reloaded(struct service_request *r)
{
    struct error error;

    if (finish(container_of(r, struct loading, request), &error) != T4_OK)
        LOG_ERROR("cannot load the modules; the stored ones stay in use", "reason",
                  error.message, NULL);
}

void
server_scripts_reload(struct service *service, const struct script_settings *set)
{
    struct loading *l;

    if (set->dir == NULL || !node_leads(service_node(service)))
        return;
    l = read_directory(set->dir);
    l->request.done = reloaded;
    if (l->error.status == T4_OK && l->sources.len > 0)
        service_submit(service, &l->request);
    else
        reloaded(&l->request);
}

/* --- starting ----------------------------------------------------------------------- */

static t4_status
check_prefix(struct service *service, const char *prefix, struct error *error)
{
    struct service_request r = {SERVICE_RANGE, .may_keep_thread = true};
    char *end = mem_strdup(prefix);
    struct buffer bytes = {0};
    bool is_used;

    end[strlen(end) - 1]++;
    r.range = (struct range_request){slice_str(prefix), slice_str(end),
                                     .serializable = true, .count_only = true};
    service_submit_and_wait(service, &r);
    is_used =
        wire_find_field(chain_flatten(&r.node.response, &bytes), PB_RANGE_RESPONSE_COUNT)
            .v != 0;
    chain_free(&r.node.response);
    buffer_free(&bytes);
    mem_free(end);
    if (r.node.error != ETCD_OK)
        LOG_WARN("cannot check that --call-key-prefix is unused", "reason",
                 reason_of(&r.node), NULL);
    if (!is_used)
        return T4_OK;
    error_set(error, T4_E_INVALID, "keys exist below --call-key-prefix=%s", prefix);
    return error_hint(error,
                      "choose another prefix, or start without it and delete them");
}

t4_status
server_scripts_start(struct service *service, const struct script_settings *set,
                     struct error *error)
{
    struct loading *l;

    if (set->no_triggers)
        LOG_WARN(
            "--no-triggers: writes are not checked, and derived keys are not updated",
            NULL);
    if (set->call_prefix != NULL &&
        check_prefix(service, set->call_prefix, error) != T4_OK)
        return error->status;
    if (set->dir == NULL)
        return T4_OK;
    l = read_directory(set->dir);
    if (node_is_clustered(service_node(service))) /* it cannot commit without its peers */
        l->request.node.error = ETCD_NO_LEADER;
    else if (l->error.status == T4_OK && l->sources.len > 0)
        service_submit_and_wait(service, &l->request);
    return finish(l, error);
}

t4_status
server_scripts_check(const struct script_settings *set, struct error *error)
{
    struct loading *l;

    if (set->dir == NULL)
        return T4_OK;
    l = read_directory(set->dir);
    l->request.node.error = ETCD_NO_LEADER;
    return finish(l, error);
}
