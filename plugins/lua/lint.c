/*
 * lint.c - runs lint.lua over a module that the sandbox has loaded.
 *
 * lint.lua needs LuaJIT's bytecode inspection, which the sandbox must not have.  So it
 * gets its own interpreter, where the module is compiled but never run.  Servers lint
 * what they load, so its work is bounded, and it never makes a load fail.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <luajit.h>
#include <lualib.h>
#include <string.h>

#include "sandbox.h"

enum { LINT_INSTRUCTIONS = 10000000 };

static const unsigned char lint_source[] = {
#embed "lint.lua" suffix(, 0)
};

static void
give_up(lua_State *linter, lua_Debug *frame)
{
    (void)frame;
    lua_pushliteral(linter, "the module is too large to check for mistakes");
    lua_error(linter);
}

static int
warn(lua_State *linter)
{
    const struct t4_compile *c = lua_touserdata(linter, lua_upvalueindex(1));
    char message[256];

    copy_printable(message, sizeof message, to_slice(linter, 2));
    c->warning(c->session, (uint32_t)lua_tointeger(linter, 1), message);
    return 0;
}

/*
 * Copies the string keys of L's top table, `levels` deep.  A host function becomes its
 * signature, such as "2 with options", and any other value true.  Allocates nothing in L.
 */
static void
copy_names(lua_State *L, lua_State *linter, int levels)
{
    const struct host_function *f = to_host_function(L, -1);

    if (f != NULL && f->most != VARIADIC) {
        lua_pushfstring(linter, "%d%s", f->most, f->has_options ? " with options" : "");
        return;
    }
    if (levels == 0 || !lua_istable(L, -1)) {
        lua_pushboolean(linter, 1);
        return;
    }
    lua_newtable(linter);
    for (lua_pushnil(L); lua_next(L, -2); lua_pop(L, 1)) {
        if (lua_type(L, -2) == LUA_TSTRING) {
            copy_names(L, linter, levels - 1);
            lua_setfield(linter, -2, lua_tostring(L, -2));
        }
    }
}

/* Pushes a table from the lines "FIRST-LAST" of each trigger's function to its kind. */
static void
copy_triggers(lua_State *L, lua_State *linter, struct t4_slice module)
{
    lua_newtable(linter);
    lua_rawgeti(L, LUA_REGISTRYINDEX, SLOT_TRIGGERS);
    for (lua_pushnil(L); lua_next(L, -2); lua_pop(L, 1)) {
        uint32_t flags = trigger_push_call(L);
        const char *kind = flags & T4_TRIGGER_EACH_TXN ? "txn"
                           : flags & T4_TRIGGER_AFTER  ? "after"
                                                       : "before";
        lua_Debug call;

        lua_getinfo(L, ">S", &call);
        if (strlen(call.source) != 1 + module.len ||
            memcmp(call.source + 1, module.data, module.len) != 0)
            continue;
        /* If triggers share their lines, a before trigger among them may assign the value. */
        lua_pushfstring(linter, "%d-%d", call.linedefined, call.lastlinedefined);
        lua_pushvalue(linter, -1);
        lua_rawget(linter, -3);
        if (lua_isnil(linter, -1) || !(flags & T4_TRIGGER_AFTER)) {
            lua_pop(linter, 1);
            lua_pushstring(linter, kind);
        }
        lua_rawset(linter, -3);
    }
}

static int
run_linter(lua_State *linter)
{
    struct t4_vm *vm = lua_touserdata(linter, 1);
    struct t4_slice source = vm->compile->source;

    luaL_openlibs(linter);
    luaJIT_setmode(linter, 0, LUAJIT_MODE_ENGINE | LUAJIT_MODE_OFF);
    if (luaL_loadstring(linter, (const char *)lint_source) != 0 ||
        luaL_loadbufferx(linter, (const char *)source.data, source.len, "=module", "t") !=
            0)
        lua_error(linter);
    lua_rawgeti(vm->L, LUA_REGISTRYINDEX, SLOT_MAIN);
    copy_names(vm->L, linter, 1);
    lua_rawgeti(vm->L, LUA_REGISTRYINDEX, SLOT_GLOBALS);
    copy_names(vm->L, linter, 2);
    copy_triggers(vm->L, linter, vm->compile->name);
    lua_pushlightuserdata(linter, (void *)vm->compile);
    lua_pushcclosure(linter, warn, 1);
    lua_sethook(linter, give_up, LUA_MASKCOUNT, LINT_INSTRUCTIONS);
    lua_call(linter, 5, 0);
    return 0;
}

/* Stays outside the sandbox, so that its time does not count against the module's limit. */
void
lint_module(lua_State *L)
{
    struct t4_vm *vm = vm_of(L);
    lua_State *linter;

    sandbox_leave(vm);
    linter = luaL_newstate();
    if (linter == NULL)
        return;
    if (lua_cpcall(linter, run_linter, vm) != 0)
        vm->compile->warning(vm->compile->session, 0, lua_tostring(linter, -1));
    lua_close(linter);
}
