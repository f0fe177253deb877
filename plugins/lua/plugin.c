/*
 * plugin.c - the descriptor and the language table: VMs and their images.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <dlfcn.h>
#include <luajit.h>
#include <lualib.h>
#include <string.h>

#include "sandbox.h"

/* Every run copies the image, and every VM keeps one for each module. */
#define IMAGE_MAX ((size_t)2 << 20)
/* The copy is faster if the image is aligned like the arena. */
#define IMAGE_ALIGNMENT 64u

static void
clear_table(lua_State *L, int table)
{
    for (lua_pushnil(L); lua_next(L, table);) {
        lua_pop(L, 1);
        lua_pushvalue(L, -1);
        lua_pushnil(L);
        lua_rawset(L, table);
    }
}

/* Collects the allowed names in a new table, then drops the rest of LuaJIT's libraries. */
static int
open_libraries(lua_State *L)
{
    static const lua_CFunction stock[] = {luaopen_base, luaopen_string, luaopen_table,
                                          luaopen_math, luaopen_bit};

    for (size_t i = 0; i < sizeof stock / sizeof stock[0]; i++) {
        lua_pushcfunction(L, stock[i]);
        lua_call(L, 0, 0);
    }
    lua_newtable(L);
    base_open(L);
    string_open(L);
    lua_newtable(L);
    lua_setfield(L, LUA_REGISTRYINDEX, "_LOADED");
    lua_pushnil(L);
    lua_setfield(L, LUA_REGISTRYINDEX, "_PRELOAD");
    clear_table(L, LUA_GLOBALSINDEX);
    /* The rest reuses what this frees, which keeps the image small. */
    lua_gc(L, LUA_GCCOLLECT, 0);
    sort_open(L);
    bytes_open(L);
    json_open(L);
    kv_open(L);
    context_open(L);
    module_open(L);
    lua_rawseti(L, LUA_REGISTRYINDEX, SLOT_GLOBALS);
    lua_gc(L, LUA_GCCOLLECT, 0);
    return 0;
}

static struct t4_program *
save_image(struct t4_vm *vm)
{
    struct t4_program *program =
        vm->host->alloc(vm->host, sizeof *program + IMAGE_ALIGNMENT + vm->arena->top);

    if (program != NULL) {
        program->image = (char *)(program + 1);
        program->image += IMAGE_ALIGNMENT - (uintptr_t)program->image % IMAGE_ALIGNMENT;
        program->len = vm->arena->top;
        arena_save(vm->arena, program->image);
    }
    return program;
}

static void
program_free(struct t4_vm *vm, struct t4_program *program)
{
    if (program != NULL)
        vm->host->free(vm->host, program);
}

static void
vm_close(struct t4_vm *vm)
{
    watchdog_remove(vm->watchdog, vm);
    program_free(vm, vm->base);
    if (vm->arena != NULL)
        arena_close(vm->arena);
    vm->host->free(vm->host, vm);
}

static bool
create_interpreter(struct t4_vm *vm, uint64_t memory)
{
    static const struct t4_script_limits unlimited = {INT64_MAX, INT64_MAX, INT64_MAX, 1};
    struct t4_outcome outcome = {.size = sizeof outcome};

    vm->arena = arena_open(memory < IMAGE_MAX   ? IMAGE_MAX
                           : memory < ARENA_MAX ? memory
                                                : ARENA_MAX);
    if (vm->arena == NULL)
        return false;
    sandbox_execute(vm, NULL, NULL, &unlimited, open_libraries, &outcome);
    if (outcome.end == T4_END_OK)
        vm->base = save_image(vm);
    return vm->base != NULL;
}

static t4_status
vm_open(void *plugin, struct t4_call *call, const struct t4_vm_options *options,
        struct t4_vm **out)
{
    struct watchdog *watchdog = plugin;
    const struct t4_host *host = watchdog->host;
    struct t4_vm *vm;

    if (options->signal != 0 && !sandbox_handle_signal(options->signal))
        return host->fail(call, T4_E_INVALID,
                          "cannot handle the signal for script time limits", NULL,
                          "choose an unused signal, such as SIGRTMIN");
    vm = host->alloc(host, sizeof *vm);
    if (vm != NULL) {
        *vm =
            (struct t4_vm){.host = host, .watchdog = watchdog, .signal = options->signal};
        host->random(&vm->random, sizeof vm->random);
        if (create_interpreter(vm, options->max_memory) &&
            (vm->signal == 0 || watchdog_add(watchdog, vm))) {
            *out = vm;
            return T4_OK;
        }
        vm_close(vm);
    }
    return host->fail(call, T4_E_NOMEM, "cannot create a Lua interpreter: out of memory",
                      NULL, NULL);
}

static void
compile(struct t4_vm *vm, struct t4_call *call, const struct t4_compile *request,
        struct t4_program **program, struct t4_outcome *outcome)
{
    const char *problem = "the server is out of memory";

    *program = NULL;
    vm->compile = request;
    vm->run = NULL;
    sandbox_execute(vm, call, vm->base, &request->limits, module_compile, outcome);
    if (outcome->end != T4_END_OK)
        return;
    if (vm->arena->top > IMAGE_MAX)
        problem = "the loaded module takes more than 2 MiB; keep large data in keys";
    else if ((*program = save_image(vm)) != NULL)
        return;
    outcome->end = T4_END_MEMORY;
    outcome->message = (struct t4_slice){(const uint8_t *)problem, strlen(problem)};
}

static void
run(struct t4_vm *vm, struct t4_call *call, const struct t4_program *program,
    const struct t4_run *request, struct t4_outcome *outcome)
{
    vm->compile = NULL;
    vm->run = request;
    sandbox_execute(vm, call, program, &request->limits, module_run, outcome);
}

/* A program that embeds libt4 may export the same functions from another Lua. */
static bool
is_bound_to_luajit(void)
{
    Dl_info lua, luajit;

    return dladdr((void *)lua_pushvalue, &lua) &&
           dladdr((void *)luaJIT_setmode, &luajit) && lua.dli_fbase == luajit.dli_fbase;
}

static t4_status
load(const struct t4_host *host, struct t4_call *call, const struct t4_values *values,
     void **plugin)
{
    (void)values;
    if (!is_bound_to_luajit())
        return host->fail(call, T4_E_UNSUPPORTED,
                          "this program exports another Lua, which conflicts with LuaJIT",
                          NULL,
                          "link that Lua statically, and do not export its symbols");
    *plugin = host->alloc(host, sizeof(struct watchdog));
    if (*plugin == NULL)
        return host->fail(call, T4_E_NOMEM, "out of memory", NULL, NULL);
    watchdog_init(*plugin, host);
    return T4_OK;
}

static void
unload(void *plugin)
{
    struct watchdog *watchdog = plugin;

    watchdog_destroy(watchdog);
    watchdog->host->free(watchdog->host, watchdog);
}

const struct t4_plugin *
t4_plugin_v1(void)
{
    static const struct t4_language_ops ops = {
        .size = sizeof ops,
        .min_minor = 2,
        .api = SANDBOX_API,
        .vm_open = vm_open,
        .vm_close = vm_close,
        .compile = compile,
        .program_free = program_free,
        .run = run,
    };
    static const struct t4_role role = {
        .kind = T4_ROLE_LANGUAGE, .name = "lua", .ops = &ops};
    static const struct t4_plugin plugin = {
        T4_PLUGIN_HEAD("lua", "0.1.0", 7),
        .license = "Apache-2.0",
        .summary = "scripts and triggers in Lua 5.1, in a sandbox on LuaJIT",
        .roles = &role,
        .n_roles = 1,
        .load = load,
        .unload = unload,
    };

    return &plugin;
}
