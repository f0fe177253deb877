/*
 * compiler.c - a host for language plugins that takes its modules from files.
 *
 * The plugin's opaque session is the struct compiler.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "tools/script/compiler.h"

#include <stdio.h>

#include "base/memory.h"
#include "data/script/header.h"
#include "format/wire/failure.h"

/* These only end a runaway test.  The testbed's database enforces a module's own limits. */
static const struct t4_script_limits limits = {.fuel = 200000000,
                                               .memory = 256 << 20,
                                               .cpu_ns = UINT64_C(60000000000),
                                               .result = 1 << 20};

static t4_status
on_require(struct t4_session *session, struct t4_slice name, struct t4_slice *source)
{
    struct compiler *c = (void *)session;

    if (script_files_add_module(&c->dependencies, c->path, name, c->error) != T4_OK)
        return T4_E_CANCELLED;
    *source = buffer_slice(&c->dependencies.file[c->dependencies.n - 1].text);
    return T4_OK;
}

static t4_status
on_function(struct t4_session *session, struct t4_slice name, uint32_t, uint32_t entry)
{
    struct compiler *c = (void *)session;
    struct failure_report printable;

    failure_set(&printable, CODE_UNKNOWN, "%.*s", SLICE_ARGS(name));
    c->function = mem_realloc(c->function, (c->n_functions + 1) * sizeof *c->function);
    c->function[c->n_functions++] =
        (struct compiled_function){mem_strdup(printable.text), entry};
    return T4_OK;
}

static void
on_warning(struct t4_session *session, uint32_t line, const char *message)
{
    struct compiler *c = (void *)session;

    c->warning(c, line, message);
}

static t4_status
on_test(struct t4_session *session, struct t4_slice request, struct t4_slice *response)
{
    struct compiler *c = (void *)session;

    *response = c->request(c, request);
    return T4_OK;
}

static t4_status
on_log(struct t4_session *session, int32_t, struct t4_slice line)
{
    struct compiler *c = (void *)session;

    if (c->log != NULL)
        c->log(line);
    return T4_OK;
}

static t4_status
open_language(struct compiler *c, struct t4_slice language, struct error *error)
{
    struct t4_vm_options options = {.size = sizeof options, .max_memory = limits.memory};
    char name[64];
    t4_status status;

    snprintf(name, sizeof name, "%.*s", SLICE_ARGS(language));
    status = plugin_load_language(c->plugin_dir, name, &c->plugin, &c->ops, error);
    if (status != T4_OK)
        return status;
    return c->ops.vm_open(plugin_state(c->plugin), &(struct t4_call){.error = error},
                          &options, &c->vm);
}

t4_status
compiler_open(struct compiler *c, struct t4_slice source, struct error *error)
{
    /* A test file has no header. */
    struct script_header header = {.language = slice_str(script_extension(c->path)),
                                   .name = slice_str(basename(c->path))};
    t4_status status = c->is_test ? T4_OK : script_header_parse(source, &header, error);
    struct t4_outcome outcome = {.size = sizeof outcome};
    struct t4_compile request = {
        .size = sizeof request,
        .flags = c->is_test ? T4_COMPILE_TESTS : 0,
        .session = (void *)c,
        .name = header.name,
        .source = source,
        .limits = limits,
        .require = on_require,
        .function = on_function,
        .warning = c->warning != NULL ? on_warning : NULL,
    };

    if (status != T4_OK || (status = open_language(c, header.language, error)) != T4_OK)
        return status;
    if (header.api > c->ops.api)
        return error_set(error, T4_E_UNSUPPORTED,
                         "the module needs a newer t4: this one supports api=%u",
                         c->ops.api);
    c->error = error;
    c->ops.compile(c->vm, &(struct t4_call){0}, &request, &c->program, &outcome);
    if (outcome.end == T4_END_HOST)
        return error_wrap(error, "cannot find a dependency");
    if (outcome.end != T4_END_OK)
        return error_set(error, T4_E_INVALID, "%.*s", SLICE_ARGS(outcome.message));
    return T4_OK;
}

struct t4_outcome
compiler_run_test(struct compiler *c, size_t function)
{
    static const struct t4_script_host host = {
        .size = sizeof host, .log = on_log, .test = on_test};
    struct t4_outcome outcome = {.size = sizeof outcome};
    struct t4_run run = {.size = sizeof run,
                         .entry = c->function[function].entry,
                         .host = &host,
                         .session = (void *)c,
                         .limits = limits};

    c->ops.run(c->vm, &(struct t4_call){0}, c->program, &run, &outcome);
    return outcome;
}

void
compiler_close(struct compiler *c)
{
    if (c->program != NULL)
        c->ops.program_free(c->vm, c->program);
    if (c->vm != NULL)
        c->ops.vm_close(c->vm);
    plugin_unload(c->plugin);
    while (c->n_functions > 0)
        mem_free(c->function[--c->n_functions].name);
    mem_free(c->function);
    script_files_free(&c->dependencies);
}
