/*
 * module.c - loads a module with its dependencies, and calls its functions.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>

#include "sandbox.h"

enum { REQUIRE_DEPTH = 16, SOURCE_PIECE = 1024, STRINGS_MAX = 4096 };

static const uint8_t t4test_source[] = {
#embed "t4test.lua"
};

/* The parser runs no hook.  Feeding it in pieces lets the limits stop it. */
static const char *
read_source(lua_State *L, void *arg, size_t *size)
{
    struct t4_slice *rest = arg;
    const char *piece = (const char *)rest->data;

    *size = rest->len < SOURCE_PIECE ? rest->len : SOURCE_PIECE;
    if (*size == 0)
        return NULL;
    sandbox_charge(L, *size);
    rest->data += *size;
    rest->len -= *size;
    return piece;
}

static void
push_new_globals(lua_State *L)
{
    lua_createtable(L, 0, 64);
    lua_rawgeti(L, LUA_REGISTRYINDEX, SLOT_GLOBALS);
    for (lua_pushnil(L); lua_next(L, -2);) {
        lua_pushvalue(L, -2);
        lua_insert(L, -2);
        lua_rawset(L, -5);
    }
    lua_pop(L, 1);
    lua_pushvalue(L, -1);
    lua_setfield(L, -2, "_G");
}

/*
 * Pushes new globals, and the compiled source that uses them.  Bytecode is refused,
 * because LuaJIT does not verify it.  A literal such as 1LL makes the parser load the FFI
 * library, which shows in _LOADED only the first time.  So these errors cannot be caught.
 */
static void
push_chunk(lua_State *L, const char *name, struct t4_slice source)
{
    push_new_globals(L);
    if (lua_loadx(L, read_source, &source, lua_pushfstring(L, "=%s", name), "t") != 0)
        sandbox_stop_with_message(L, T4_END_ERROR);
    lua_remove(L, -2);
    lua_getfield(L, LUA_REGISTRYINDEX, "_LOADED");
    if (push_field(L, lua_gettop(L), "ffi")) {
        lua_pushfstring(L, "%s: 64-bit and imaginary literals are not supported", name);
        sandbox_stop_with_message(L, T4_END_ERROR);
    }
    lua_pop(L, 2);
    lua_pushvalue(L, -2);
    lua_setfenv(L, -2);
}

/* Pops a value, and stores it in a table of the registry under the name at index 1. */
static void
register_value(lua_State *L, int table)
{
    lua_rawgeti(L, LUA_REGISTRYINDEX, table);
    lua_pushvalue(L, 1);
    lua_pushvalue(L, -3);
    lua_rawset(L, -3);
    lua_pop(L, 2);
}

uint32_t
module_add_entry(lua_State *L)
{
    int entry;

    lua_rawgeti(L, LUA_REGISTRYINDEX, SLOT_ENTRIES);
    entry = (int)lua_objlen(L, -1) + 1;
    lua_insert(L, -2);
    lua_rawseti(L, -2, entry);
    lua_pop(L, 1);
    return (uint32_t)entry;
}

/* Pops the function. */
static void
report_function(lua_State *L, struct t4_slice name, uint32_t flags)
{
    struct t4_vm *vm = vm_of(L);
    uint32_t entry = module_add_entry(L);

    if (vm->compile->function != NULL) {
        sandbox_leave(vm);
        sandbox_return(vm,
                       vm->compile->function(vm->compile->session, name, flags, entry));
    }
}

bool
module_may_declare(lua_State *L, const char *function)
{
    const struct t4_vm *vm = vm_of(L);

    if (vm->compile == NULL)
        sandbox_error(L, "%s works only while the module loads; move it to the top level",
                      function);
    return vm->requiring == 0;
}

/* The two functions that t4test.lua is built on. */
static int
test_declare(lua_State *L)
{
    struct t4_slice name = check_bytes(L, 1, "the name of the test");

    luaL_checktype(L, 2, LUA_TFUNCTION);
    lua_settop(L, 2);
    if (module_may_declare(L, "t.test"))
        report_function(L, name, 0);
    return 0;
}

static int
test_request(lua_State *L)
{
    struct t4_slice request = json_push_encoded(L, 1), response = {0};

    HOST(L, HOST_FUEL, test, request, &response);
    if (!json_push_decoded(L, response, 0))
        lua_error(L);
    return 1;
}

/* Pushes the globals, the chunk and its arguments; returns the number of arguments. */
static int
push_dependency(lua_State *L, const char *name)
{
    struct t4_vm *vm = vm_of(L);
    const struct t4_compile *c = vm->compile;
    struct t4_slice source = {0};
    t4_status status;

    if ((c->flags & T4_COMPILE_TESTS) && strcmp(name, "t4test") == 0) {
        push_chunk(L, name, (struct t4_slice){t4test_source, sizeof t4test_source});
        lua_pushcfunction(L, test_declare);
        lua_pushcfunction(L, test_request);
        return 2;
    }
    sandbox_leave(vm);
    status = c->require != NULL ? c->require(c->session, to_slice(L, 1), &source)
                                : T4_E_NOTFOUND;
    sandbox_return(vm, status == T4_E_NOTFOUND ? T4_OK : status);
    if (status != T4_OK) {
        /* Not catchable: a module must not change when another one is loaded later. */
        luaL_where(L, 1);
        lua_pushfstring(L, "%smodule '%s' not found; load it first", lua_tostring(L, -1),
                        name);
        sandbox_stop_with_message(L, T4_END_ERROR);
    }
    push_chunk(L, name, source);
    return 0;
}

static int
require(lua_State *L)
{
    struct t4_vm *vm = vm_of(L);
    const char *name = luaL_checkstring(L, 1);

    lua_settop(L, 1);
    lua_rawgeti(L, LUA_REGISTRYINDEX, SLOT_MODULES);
    lua_pushvalue(L, 1);
    lua_rawget(L, 2);
    if (lua_toboolean(L, -1))
        return 1;
    if (!lua_isnil(L, -1))
        sandbox_error(
            L, "module '%s' requires itself, directly or through another module", name);
    module_may_declare(L, "require");
    if (vm->depth >= REQUIRE_DEPTH) /* the parser needs much of the C stack */
        sandbox_error(L, "require is nested too deeply");
    lua_pushboolean(L, 0);
    register_value(L, SLOT_MODULES);

    sandbox_nest(L);
    vm->requiring++;
    if (lua_pcall(L, push_dependency(L, name), 1, 0) != 0)
        sandbox_stop_with_message(L, T4_END_ERROR);
    vm->requiring--;
    sandbox_unnest(L);

    if (!lua_toboolean(L, -1))
        lua_pop(L, 1); /* it returned nothing, so its globals stand for it */
    lua_pushvalue(L, -1);
    register_value(L, SLOT_MODULES);
    return 1;
}

static int
readonly(lua_State *L)
{
    if (!module_may_declare(L, "readonly"))
        return 0;
    for (; lua_gettop(L) > 0; lua_remove(L, 1)) {
        sandbox_charge(L, (uint64_t)lua_gettop(L));
        check_bytes(L, 1, "the name of the function");
        lua_pushboolean(L, 1);
        register_value(L, SLOT_READ_ONLY);
    }
    return 0;
}

/* Pushes the global named by the value on top of the stack; true if clients may call it. */
static bool
push_exported(lua_State *L, int globals)
{
    lua_pushvalue(L, -1);
    lua_rawget(L, globals);
    return lua_type(L, -2) == LUA_TSTRING && lua_tostring(L, -2)[0] != '_' &&
           lua_isfunction(L, -1) && !lua_iscfunction(L, -1);
}

/* In the order of their names, because the order of a table differs between VMs. */
static void
report_functions(lua_State *L)
{
    enum { GLOBALS = 1, READ_ONLY, NAMES, NAME };
    int n;

    lua_settop(L, 0);
    lua_rawgeti(L, LUA_REGISTRYINDEX, SLOT_MAIN);
    lua_rawgeti(L, LUA_REGISTRYINDEX, SLOT_READ_ONLY);
    for (lua_pushnil(L); lua_next(L, READ_ONLY); lua_pop(L, 1)) {
        lua_pop(L, 1);
        if (!push_exported(L, GLOBALS))
            sandbox_error(L, "readonly: the module has no function '%s'",
                          lua_tostring(L, -2));
    }
    n = push_sorted_keys(L, GLOBALS);
    for (int i = 1; i <= n; i++) {
        lua_rawgeti(L, NAMES, i);
        if (push_exported(L, GLOBALS)) {
            bool read_only = push_field(L, READ_ONLY, lua_tostring(L, NAME));

            lua_pop(L, 1);
            report_function(L, to_slice(L, NAME), read_only ? T4_FUNCTION_READ_ONLY : 0);
        }
        lua_settop(L, NAMES);
    }
}

/* Gives the chunk on the stack a print(), which logs.  A module has nowhere to print. */
static void
add_print(lua_State *L)
{
    static const char source[] = "log('info', ...)";

    lua_getfenv(L, -1);
    lua_pushliteral(L, "print");
    luaL_loadbuffer(L, source, strlen(source), "=t4test");
    lua_pushvalue(L, -3);
    lua_setfenv(L, -2);
    lua_rawset(L, -3);
    lua_pop(L, 1);
}

int
module_compile(lua_State *L)
{
    const struct t4_compile *c = vm_of(L)->compile;

    for (int slot = SLOT_MODULES; slot <= SLOT_READ_ONLY; slot++) {
        lua_newtable(L);
        lua_rawseti(L, LUA_REGISTRYINDEX, slot);
    }
    push_slice(L, c->name);
    lua_pushboolean(L, 0);
    register_value(L, SLOT_MODULES);
    push_chunk(L, lua_tostring(L, 1), c->source);
    if (c->flags & T4_COMPILE_TESTS)
        add_print(L);
    lua_call(L, 0, 0);
    lua_rawseti(L, LUA_REGISTRYINDEX, SLOT_MAIN);
    if (!(c->flags & T4_COMPILE_TESTS)) {
        report_functions(L);
        trigger_report_all(L);
    }
    lua_settop(L, 0);
    lua_gc(L, LUA_GCCOLLECT, 0);
    if (c->warning != NULL)
        lint_module(L);
    return 0;
}

static void
push_arguments(lua_State *L, const struct t4_run *run)
{
    if (run->n_strings > STRINGS_MAX) {
        lua_pushfstring(L, "a call has at most %d string arguments", STRINGS_MAX);
        sandbox_stop_with_message(L, T4_END_ARGUMENTS);
    }
    if (run->json.len == 0)
        lua_newtable(L);
    else if (!json_push_decoded(L, run->json, 0))
        sandbox_stop_with_message(L, T4_END_ARGUMENTS);
    lua_rawgeti(L, LUA_REGISTRYINDEX, SLOT_MAIN);
    lua_pushliteral(L, "args");
    lua_pushvalue(L, -3);
    lua_rawset(L, -3);
    lua_pop(L, 1);
    luaL_checkstack(L, (int)run->n_strings, "too many arguments");
    for (size_t i = 0; i < run->n_strings; i++)
        push_slice(L, run->strings[i]);
}

int
module_run(lua_State *L)
{
    struct t4_vm *vm = vm_of(L);
    const struct t4_run *run = vm->run;

    lua_rawgeti(L, LUA_REGISTRYINDEX, SLOT_ENTRIES);
    lua_rawgeti(L, 1, (int)run->entry);
    lua_remove(L, 1);
    if (lua_type(L, 1) != (run->n_changes > 0 ? LUA_TTABLE : LUA_TFUNCTION))
        sandbox_error(L, "the module defines different functions each time it loads");
    if (run->n_changes > 0) {
        trigger_run(L);
    } else {
        push_arguments(L, run);
        lua_call(L, 1 + (int)run->n_strings, 1);
        vm->outcome->result = json_push_encoded(L, 1);
    }
    /* The result stays in the arena: the collector does not run again. */
    if (vm->outcome->result.len > run->limits.result)
        sandbox_stop(vm, T4_END_RESULT);
    return 0;
}

void
module_open(lua_State *L)
{
    static const struct host_function functions[] = {
        {"require", require, .most = 1},
        {"readonly", readonly, .most = VARIADIC},
        {"trigger", trigger_declare, .most = 1},
        {0},
    };

    lib_add_host(L, "_G", functions);
}
