/*
 * lua_host.h - loads the Lua plugin, and gives it a database that misbehaves on request.
 *
 * Every key exists, and ranges never end.  Reading "refused" fails, "slow" and "very slow"
 * burn CPU time under a lock, and "nested" and "nested loop" run a script in another VM.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FUZZ_LUA_HOST_H
#define FUZZ_LUA_HOST_H

#include <pthread.h>
#include <string.h>
#include <time.h>

#include "base/slice.h"
#include "must.h"
#include "plugin/plugin.h"

#define MS 1000000ull

static struct plugin *plugin;
static struct t4_language_ops language;

struct t4_session {
    struct t4_vm *vm;
    struct t4_program *program;
    uint32_t entry; /* of the function f; 0 if it is missing */
    struct t4_script_limits limits;
    struct t4_call call;
    struct t4_outcome outcome;
    struct t4_session *nested;
    char chain[128];
};

static uint32_t call_f(struct t4_session *s, struct t4_slice json,
                       const struct t4_slice *strings, size_t n_strings);

static bool
is(struct t4_slice s, const char *text)
{
    return slice_equal(s, slice_str(text));
}

/* A jump out of here would leave the lock taken, and the next call would notice. */
static void
burn(int ms)
{
    static _Thread_local pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    clock_t until = clock() + ms * (CLOCKS_PER_SEC / 1000);

    MUST(pthread_mutex_trylock(&lock) == 0);
    while (clock() < until)
        continue;
    pthread_mutex_unlock(&lock);
}

static t4_status
host_get(struct t4_session *s, struct t4_slice key, int64_t revision, struct t4_row *row)
{
    MUST(key.len > 0 && revision >= 0);
    *row = (struct t4_row){key, slice_str("old"), 42, 42, 1, 0};
    if (is(key, "slow") || is(key, "very slow"))
        burn(is(key, "slow") ? 2 : 60);
    if (is(key, "nested"))
        MUST(call_f(s->nested, slice_str(""), NULL, 0) == T4_END_OK);
    if (is(key, "nested loop"))
        MUST(call_f(s->nested, slice_str("{\"loop\":true}"), NULL, 0) == T4_END_FUEL);
    return is(key, "refused") ? T4_E_DENIED : T4_OK;
}

static t4_status
host_scan(struct t4_session *s, const struct t4_scan *scan, const struct t4_row **out,
          size_t *n)
{
    static struct t4_row rows[300];

    MUST(scan->key.len > 0 && scan->range_end.len > 0 && scan->limit >= 0);
    *n = scan->limit > 0 && scan->limit < 300 ? (size_t)scan->limit : 300;
    for (size_t i = 0; i < *n; i++)
        if (rows[i].version == 0)
            host_get(s, slice_str("key"), 0, &rows[i]);
    *out = rows;
    return T4_OK;
}

static t4_status
host_put(struct t4_session *s, struct t4_slice key, struct t4_slice value, int64_t lease,
         uint32_t flags, struct t4_row *previous)
{
    MUST(!(flags & T4_KEEP_VALUE) || value.len == 0);
    MUST(!(flags & T4_KEEP_LEASE) || lease == 0);
    return previous != NULL ? host_get(s, key, 0, previous) : T4_OK;
}

static void
check_printable(struct t4_slice message)
{
    for (size_t i = 0; i < message.len; i++)
        MUST(message.data[i] >= ' ' && message.data[i] != 0xff);
}

static t4_status
host_log(struct t4_session *s, int32_t level, struct t4_slice message)
{
    MUST(s != NULL && level >= T4_LOG_ERROR && level <= T4_LOG_DEBUG);
    check_printable(message);
    return T4_OK;
}

static t4_status
host_require(struct t4_session *s, struct t4_slice name, struct t4_slice *source)
{
    static const char *const modules[][2] = {
        {"helper", "return {twice = function(x) return 2 * x end}"},
        {"loop_a", "return require 'loop_b'"},
        {"loop_b", "return require 'loop_a'"},
        {"broken", "error('broken module')"},
        {"ffi_literal", "return 1LL"},
    };

    for (size_t i = 0; i < sizeof modules / sizeof modules[0]; i++) {
        *source = slice_str(modules[i][1]);
        if (is(name, modules[i][0]))
            return T4_OK;
    }
    snprintf(s->chain, sizeof s->chain, "require '%.*sx'", (int)name.len, name.data);
    *source = slice_str(s->chain);
    return strstr(s->chain, "chain") != NULL ? T4_OK : T4_E_NOTFOUND;
}

static t4_status
host_function(struct t4_session *s, struct t4_slice name, uint32_t flags, uint32_t entry)
{
    (void)flags;
    if (is(name, "f"))
        s->entry = entry;
    return T4_OK;
}

static struct t4_vm *
open_vm(int signal)
{
    struct t4_vm_options options = {sizeof options, signal, 16 << 20};
    struct error error = {0};
    struct t4_vm *vm = NULL;

    if (plugin == NULL)
        MUST(plugin_load_language(NULL, "lua", &plugin, &language, &error) == T4_OK);
    MUST(language.vm_open(plugin_state(plugin), NULL, &options, &vm) == T4_OK);
    return vm;
}

/* Starts a session.  Its time limit is so long that only the other limits matter. */
static uint32_t
load(struct t4_session *s, struct t4_vm *vm, struct t4_slice source)
{
    struct t4_compile request = {
        .size = sizeof request,
        .session = s,
        .name = slice_str("main"),
        .source = source,
        .limits = {1000000, 16 << 20, 30000 * MS, 1 << 20},
        .require = host_require,
        .function = host_function,
    };

    *s = (struct t4_session){
        .vm = vm, .limits = request.limits, .outcome.size = sizeof s->outcome};
    language.compile(vm, &s->call, &request, &s->program, &s->outcome);
    check_printable(s->outcome.message);
    return s->outcome.end;
}

static uint32_t
call_f(struct t4_session *s, struct t4_slice json, const struct t4_slice *strings,
       size_t n_strings)
{
    static const struct t4_script_host host = {.size = sizeof host,
                                               .get = host_get,
                                               .scan = host_scan,
                                               .put = host_put,
                                               .log = host_log};
    struct t4_run request = {.size = sizeof request,
                             .entry = s->entry,
                             .host = &host,
                             .session = s,
                             .limits = s->limits,
                             .json = json,
                             .strings = strings,
                             .n_strings = n_strings};

    s->outcome = (struct t4_outcome){.size = sizeof s->outcome};
    language.run(s->vm, &s->call, s->program, &request, &s->outcome);
    MUST(s->outcome.fuel <= s->limits.fuel && s->outcome.memory <= s->limits.memory);
    check_printable(s->outcome.message);
    return s->outcome.end;
}

static void
unload(struct t4_session *s)
{
    language.program_free(s->vm, s->program);
}

#endif
