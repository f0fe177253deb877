/*
 * lib_base.c - the part of Lua's standard library that scripts may use.
 *
 * stock[] lists every function that is taken from LuaJIT, with the way it is charged.
 * Scripts cannot reach any other, such as load, getfenv, newproxy or string.dump.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <ctype.h>
#include <math.h>
#include <string.h>

#include "sandbox.h"

/* What a stock function pays before it runs, besides its arguments and results. */
enum price {
    FREE,   /* takes constant time, and is called directly */
    SELECT, /* nothing; argument 1 is a position */
    SUB,    /* nothing; arguments 2 and 3 are positions */
    TEXT,   /* the length of all string arguments, which it may convert to numbers */
    NUMBER, /* the same; argument 2 is a base */
    REPEAT, /* the length of argument 1, times argument 2 */
    REMOVE, /* the elements after position 2 */
    CONCAT  /* the elements from position 3 to position 4 */
};

static const struct {
    const char *library;
    enum price price;
    const char *names[30];
} stock[] = {
    {"_G",
     FREE,
     {"assert", "error", "ipairs", "next", "pairs", "rawequal", "rawget", "rawset",
      "setmetatable", "type", "_VERSION"}},
    {"_G", SELECT, {"select"}},
    {"_G", SUB, {"unpack"}},
    {"_G", NUMBER, {"tonumber"}},
    {"string", FREE, {"len"}},
    {"string", SUB, {"byte"}},
    {"string", TEXT, {"char", "lower", "reverse", "upper"}},
    {"string", REPEAT, {"rep"}},
    {"table", REMOVE, {"remove"}},
    {"table", CONCAT, {"concat"}},
    {"math", FREE, {"abs",   "acos", "asin",  "atan",  "atan2", "ceil",  "cos",
                    "cosh",  "deg",  "exp",   "floor", "fmod",  "frexp", "huge",
                    "ldexp", "log",  "log10", "modf",  "pi",    "pow",   "rad",
                    "sin",   "sinh", "sqrt",  "tan",   "tanh"}},
    {"math", TEXT, {"max", "min"}},
    {"bit", TEXT, {"band", "bor", "bxor"}},
    {"bit",
     FREE,
     {"arshift", "bnot", "bswap", "lshift", "rol", "ror", "rshift", "tobit", "tohex"}},
};

/*
 * Returns argument i as a position, and clamps the argument too.  LuaJIT would truncate
 * 2^31 to a negative number, and then loop 2^31 times.
 */
static double
position(lua_State *L, int i, double otherwise)
{
    const double limit = POSITION_MAX;
    double n;

    if (lua_isnoneornil(L, i))
        return otherwise;
    n = luaL_checknumber(L, i);
    if (n > -limit && n < limit)
        return trunc(n);
    n = n > 0 ? limit : -limit;
    lua_pushnumber(L, n);
    lua_replace(L, i);
    return n;
}

static double
string_length(lua_State *L, int i)
{
    return lua_type(L, i) == LUA_TSTRING ? (double)lua_objlen(L, i) : 0;
}

/* In f(kv.value(key)), Lua passes the second result too, which the author did not mean. */
static bool
ends_with_results_of_kv_value(lua_State *L)
{
    const struct t4_vm *vm = vm_of(L);

    return lua_gettop(L) >= 2 && lua_type(L, -1) == LUA_TNUMBER &&
           lua_tonumber(L, -1) == vm->last_mod &&
           (lua_type(L, -2) == LUA_TSTRING ? lua_tostring(L, -2) == vm->last_value
                                           : lua_isnil(L, -2));
}

/*
 * A revision up to 36 looks just like a base that the author has written.  We must not guess,
 * unless both give the same number, as with a single digit.
 */
static void
drop_revision_as_base(lua_State *L)
{
    double base;

    if (lua_gettop(L) != 2 || !ends_with_results_of_kv_value(L))
        return;
    base = lua_tonumber(L, 2);
    if (base >= 2 && base <= 36 && base != 10 &&
        (lua_objlen(L, 1) != 1 || !isdigit((uint8_t)*lua_tostring(L, 1))))
        sandbox_error(
            L,
            "tonumber cannot tell whether %d is a base or the second result of "
            "kv.value; write tonumber((kv.value(key))), or with a base, use kv.get",
            (int)base);
    lua_pop(L, 1);
}

/* Upvalues: the stock function and its price. */
static int
priced_call(lua_State *L)
{
    enum price price = (enum price)lua_tointeger(L, lua_upvalueindex(2));
    int n = lua_gettop(L);
    double cost = 0;
    double len = price >= REMOVE ? check_length(L, 1) : string_length(L, 1);

    switch (price) {
    case SELECT:
        if (lua_isnumber(L, 1)) /* it may be "#" */
            position(L, 1, 0);
        break;
    case SUB:
        position(L, 2, 0);
        position(L, 3, 0);
        break;
    case NUMBER:
        drop_revision_as_base(L);
        n = lua_gettop(L);
        [[fallthrough]];
    case TEXT:
        for (int i = 1; i <= n; i++)
            cost += string_length(L, i) / 8;
        break;
    case REPEAT: cost = (len + 1) * position(L, 2, 0) / 8; break;
    case REMOVE: cost = len - position(L, 2, len); break;
    case CONCAT: cost = position(L, 4, len) - position(L, 3, 1); break;
    default: break;
    }
    sandbox_charge(L, cost > 0 ? 20 + (uint64_t)cost : 20);
    lua_pushvalue(L, lua_upvalueindex(1));
    lua_insert(L, 1);
    lua_call(L, n, LUA_MULTRET);
    len = string_length(L, 1);
    sandbox_charge(L, (uint64_t)(n + lua_gettop(L)) / 2 + (uint64_t)len / 16);
    return lua_gettop(L);
}

/* The next two are common, and priced_call() would double their time. */
static int
string_sub(lua_State *L)
{
    size_t len;
    const char *s = luaL_checklstring(L, 1, &len);
    double from = position(L, 2, 1);
    double to = position(L, 3, -1);

    from = fmax(from < 0 ? from + (double)len + 1 : from, 1);
    to = fmin(to < 0 ? to + (double)len + 1 : to, (double)len);
    len = to >= from ? (size_t)to - (size_t)from + 1 : 0;
    sandbox_charge(L, len / 16);
    lua_pushlstring(L, len > 0 ? s + (size_t)from - 1 : s, len);
    return 1;
}

static int
table_insert(lua_State *L)
{
    int args = lua_gettop(L);
    int n = check_length(L, 1) + 1;
    int at;

    luaL_argcheck(L, args == 2 || args == 3, args, "two or three arguments expected");
    at = args == 3 ? (int)position(L, 2, n) : n;
    sandbox_charge(L, at < n ? (uint64_t)(n - at) : 0);
    for (int i = n; i > at; i--) {
        lua_rawgeti(L, 1, i - 1);
        lua_rawseti(L, 1, i);
    }
    lua_rawseti(L, 1, at);
    return 0;
}

static bool
protected_call(lua_State *L, int nargs)
{
    struct t4_vm *vm = vm_of(L);
    int depth = vm->depth;
    int failed;

    sandbox_nest(L);
    failed = lua_pcall(L, nargs, LUA_MULTRET, 0);
    vm->depth = depth;
    sandbox_charge(L, failed ? 500 : 0); /* unwinding is slow */
    return failed == 0;
}

static int
base_pcall(lua_State *L)
{
    luaL_checkany(L, 1);
    lua_pushboolean(L, 1);
    lua_insert(L, 1);
    if (protected_call(L, lua_gettop(L) - 2))
        return lua_gettop(L);
    lua_pushboolean(L, 0);
    lua_replace(L, 1);
    return 2;
}

/* The handler runs after the error has unwound the stack, as an ordinary function. */
static int
base_xpcall(lua_State *L)
{
    luaL_checktype(L, 2, LUA_TFUNCTION);
    lua_pushboolean(L, 1);
    lua_insert(L, 1);
    lua_pushvalue(L, 3);
    lua_remove(L, 3);
    lua_insert(L, 1); /* handler, true, function, arguments... */
    if (protected_call(L, lua_gettop(L) - 3))
        return lua_gettop(L) - 1;
    lua_pushvalue(L, 1);
    lua_insert(L, 3);
    protected_call(L, 1);
    lua_settop(L, 3);
    lua_pushboolean(L, 0);
    lua_replace(L, 2);
    return 2;
}

void
push_tostring(lua_State *L, int i)
{
    if (luaL_getmetafield(L, i, "__tostring")) {
        lua_pushvalue(L, i);
        sandbox_call(L, 1, 1);
        if (!lua_isstring(L, -1))
            luaL_error(L, "'__tostring' must return a string");
    } else if (lua_isstring(L, i)) {
        lua_pushvalue(L, i);
        /* LuaJIT prints only 14 digits, too few for a revision or a counter. */
        if (lua_type(L, i) == LUA_TNUMBER && is_integer(lua_tonumber(L, i)))
            check_bytes(L, -1, "the number");
        lua_tostring(L, -1);
    } else if (lua_islightuserdata(L, i)) {
        lua_pushliteral(L, "null");
    } else if (lua_isboolean(L, i)) {
        lua_pushstring(L, lua_toboolean(L, i) ? "true" : "false");
    } else {
        lua_pushstring(L, luaL_typename(L, i));
    }
}

static int
base_tostring(lua_State *L)
{
    luaL_checkany(L, 1);
    push_tostring(L, 1);
    return 1;
}

static int
base_getmetatable(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    if (!luaL_getmetafield(L, 1, "__metatable") && !lua_getmetatable(L, 1))
        lua_pushnil(L);
    return 1;
}

/* SplitMix64.  Not while loading: a module must load the same way in every VM. */
static int
math_random(lua_State *L)
{
    uint64_t z = vm_of(L)->random += 0x9e3779b97f4a7c15u;
    double low = luaL_optnumber(L, 1, 0);
    double high = luaL_optnumber(L, 2, low);
    double r;

    host_run(L);
    z = (z ^ (z >> 30)) * 0xbf58476d1ce4e5b9u;
    z = (z ^ (z >> 27)) * 0x94d049bb133111ebu;
    r = (double)((z ^ (z >> 31)) >> 11) * 0x1p-53;
    if (lua_gettop(L) > 0) {
        low = lua_gettop(L) > 1 ? low : 1;
        luaL_argcheck(L, low <= high, lua_gettop(L) > 1 ? 2 : 1, "interval is empty");
        r = floor(r * (high - low + 1)) + low;
    }
    lua_pushnumber(L, r);
    return 1;
}

/* Pushes a library, and creates it if needed.  "_G" is the table at index 1. */
static void
push_library(lua_State *L, const char *name)
{
    if (name[0] == '_') {
        lua_pushvalue(L, 1);
        return;
    }
    lua_getfield(L, 1, name);
    if (lua_isnil(L, -1)) {
        lua_pop(L, 1);
        lua_newtable(L);
        lua_pushvalue(L, -1);
        lua_setfield(L, 1, name);
    }
}

void
lib_add(lua_State *L, const char *library, const luaL_Reg *functions)
{
    push_library(L, library);
    luaL_setfuncs(L, functions, 0);
    lua_pop(L, 1);
}

static int
call_host_function(lua_State *L)
{
    const struct host_function *f = lua_touserdata(L, lua_upvalueindex(1));

    if (lua_gettop(L) > f->most - f->has_options && ends_with_results_of_kv_value(L))
        lua_pop(L, 1);
    for (int i = f->most + 1; i <= lua_gettop(L); i++) {
        if (!lua_isnil(L, i)) {
            sandbox_warn(L, "%s ignores its argument %d", f->name, i);
            break;
        }
    }
    return f->call(L);
}

void
lib_add_host(lua_State *L, const char *library, const struct host_function *list)
{
    push_library(L, library);
    for (const struct host_function *f = list; f->name != NULL; f++) {
        const char *dot = strchr(f->name, '.');

        lua_pushlightuserdata(L, (void *)f);
        lua_pushcclosure(L, call_host_function, 1);
        lua_setfield(L, -2, dot != NULL ? dot + 1 : f->name);
    }
    lua_pop(L, 1);
}

const struct host_function *
to_host_function(lua_State *L, int i)
{
    const struct host_function *f;

    if (lua_tocfunction(L, i) != call_host_function)
        return NULL;
    lua_getupvalue(L, i, 1);
    f = lua_touserdata(L, -1);
    lua_pop(L, 1);
    return f;
}

void
lib_set_index(lua_State *L, const char *library, lua_CFunction index)
{
    push_library(L, library);
    lua_createtable(L, 0, 1);
    lua_pushcfunction(L, index);
    lua_setfield(L, -2, "__index");
    lua_setmetatable(L, -2);
    lua_pop(L, 1);
}

void
base_open(lua_State *L)
{
    static const luaL_Reg own[] = {
        {"getmetatable", base_getmetatable},
        {"pcall", base_pcall},
        {"tostring", base_tostring},
        {"xpcall", base_xpcall},
        {NULL, NULL},
    };

    for (size_t i = 0; i < sizeof stock / sizeof stock[0]; i++) {
        lua_getglobal(L, stock[i].library);
        push_library(L, stock[i].library);
        for (const char *const *name = stock[i].names; *name != NULL; name++) {
            lua_getfield(L, 2, *name);
            if (stock[i].price != FREE) {
                lua_pushinteger(L, stock[i].price);
                lua_pushcclosure(L, priced_call, 2);
            }
            lua_setfield(L, 3, *name);
        }
        lua_settop(L, 1);
    }
    lib_add(L, "_G", own);
    lib_add(L, "math", (const luaL_Reg[]){{"random", math_random}, {NULL, NULL}});
    lib_add(L, "string", (const luaL_Reg[]){{"sub", string_sub}, {NULL, NULL}});
    lib_add(L, "table", (const luaL_Reg[]){{"insert", table_insert}, {NULL, NULL}});
}
