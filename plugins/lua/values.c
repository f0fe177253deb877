/*
 * values.c - moves strings, numbers and options between C and Lua.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <math.h>
#include <stdlib.h>
#include <string.h>

#include <openssl/asn1.h>

#include "sandbox.h"

void
text_start(struct text *t, lua_State *L)
{
    lua_pushnil(L);
    t->slot = lua_gettop(L);
    t->bytes = t->small;
    t->len = 0;
    t->size = sizeof t->small;
}

void
text_add(struct text *t, lua_State *L, const char *bytes, size_t n)
{
    sandbox_charge(L, 1 + n / 16);
    if (n > t->size - t->len) {
        size_t size = t->len + n + t->size;
        char *larger = lua_newuserdata(L, size);

        memcpy(larger, t->bytes, t->len);
        lua_replace(L, t->slot);
        t->bytes = larger;
        t->size = size;
    }
    memcpy(t->bytes + t->len, bytes, n);
    t->len += n;
}

/* The string replaces the slot and everything above it. */
void
text_push(const struct text *t, lua_State *L)
{
    lua_pushlstring(L, t->bytes, t->len);
    lua_replace(L, t->slot);
    lua_settop(L, t->slot);
}

size_t
utf8_length(const uint8_t *s, size_t n)
{
    unsigned long c;
    int length = UTF8_getc(s, n < 4 ? (int)n : 4, &c);

    return length > 0 && c <= 0x10ffff ? (size_t)length : 0;
}

size_t
copy_printable(char *out, size_t size, struct t4_slice in)
{
    size_t n = 0;

    for (size_t i = 0; i < in.len && n + 5 <= size;) {
        size_t len = utf8_length(in.data + i, in.len - i);

        if (len == 0 || in.data[i] < ' ' || in.data[i] == 0x7f) {
            n += (size_t)snprintf(out + n, 5, "\\x%02x", in.data[i++]);
        } else {
            memcpy(out + n, in.data + i, len);
            n += len;
            i += len;
        }
    }
    out[n] = '\0';
    return n;
}

bool
is_integer(double n)
{
    return fabs(n) <= MAX_EXACT && n == (double)(int64_t)n;
}

/* Most results contain integers, and snprintf() shows in the profile of a short call. */
static size_t
format_integer(char out[NUMBER_MAX], int64_t n)
{
    char text[NUMBER_MAX] = "", *first = text + sizeof text - 1;
    int64_t rest = n < 0 ? -n : n;

    do {
        *--first = (char)('0' + rest % 10);
        rest /= 10;
    } while (rest > 0);
    if (n < 0)
        *--first = '-';
    return (size_t)(stpcpy(out, first) - out);
}

size_t
format_number(char out[NUMBER_MAX], double n)
{
    char *comma;

    if (is_integer(n))
        return format_integer(out, (int64_t)n);
    /* With an exponent, json.decode does not take a large number for a 64-bit id. */
    for (int digits = 15; digits <= 17; digits++) {
        if (fabs(n) > MAX_EXACT && fabs(n) < 1e17)
            snprintf(out, NUMBER_MAX, "%.*e", digits - 1, n);
        else
            snprintf(out, NUMBER_MAX, "%.*g", digits, n);
        if (strtod(out, NULL) == n)
            break;
    }
    comma = strchr(out, ','); /* a program that embeds libt4 may have set a locale */
    if (comma != NULL)
        *comma = '.';
    return strlen(out);
}

int64_t
check_integer(lua_State *L, int i, const char *what)
{
    if (lua_type(L, i) != LUA_TNUMBER || !is_integer(lua_tonumber(L, i)))
        sandbox_error(L, "%s must be an integer", what);
    return (int64_t)lua_tonumber(L, i);
}

struct t4_slice
to_slice(lua_State *L, int i)
{
    size_t len = 0;
    const char *s = lua_tolstring(L, i, &len);

    return (struct t4_slice){(const uint8_t *)s, len};
}

struct t4_slice
check_bytes(lua_State *L, int i, const char *what)
{
    if (lua_type(L, i) == LUA_TNUMBER) {
        char text[NUMBER_MAX];

        lua_pushlstring(L, text, format_number(text, lua_tonumber(L, i)));
        lua_replace(L, i < 0 ? i - 1 : i);
    } else if (is_exact_number(L, i)) {
        push_slice(L, (struct t4_slice){lua_touserdata(L, i), lua_objlen(L, i)});
        lua_replace(L, i < 0 ? i - 1 : i);
    } else if (lua_type(L, i) != LUA_TSTRING) {
        sandbox_error(L, "%s must be a string, got %s", what, luaL_typename(L, i));
    }
    return to_slice(L, i);
}

void
push_slice(lua_State *L, struct t4_slice s)
{
    /* A string that exists already allocates nothing, but is still compared. */
    sandbox_charge(L, s.len / 64);
    lua_pushlstring(L, s.len > 0 ? (const char *)s.data : "", s.len);
}

void
push_slices(lua_State *L, const struct t4_slice *s, size_t n)
{
    json_push_array(L, n);
    for (size_t i = 0; i < n; i++) {
        push_slice(L, s[i]);
        lua_rawseti(L, -2, (int)i + 1);
    }
}

int
check_length(lua_State *L, int i)
{
    luaL_checktype(L, i, LUA_TTABLE);
    /* A table with a key at each power of two is small, but has a huge length. */
    luaL_argcheck(L, lua_objlen(L, i) <= POSITION_MAX, i, "the table is too long");
    return (int)lua_objlen(L, i);
}

void
set_slice(lua_State *L, const char *name, struct t4_slice s)
{
    push_slice(L, s);
    lua_setfield(L, -2, name);
}

void
set_number(lua_State *L, const char *name, int64_t n)
{
    lua_pushnumber(L, (double)n);
    lua_setfield(L, -2, name);
}

bool
push_field(lua_State *L, int table, const char *name)
{
    lua_pushstring(L, name);
    lua_rawget(L, table);
    return !lua_isnil(L, -1);
}

int
check_choice(lua_State *L, int i, const char *what, const char *const *choices)
{
    const char *given;

    if (lua_type(L, i) != LUA_TSTRING)
        sandbox_error(L, "the %s must be a string, got %s", what, luaL_typename(L, i));
    given = lua_tostring(L, i);
    for (int n = 0; choices[n] != NULL; n++)
        if (strcmp(given, choices[n]) == 0)
            return n;
    lua_pushstring(L, *choices);
    while (*++choices != NULL) {
        lua_pushfstring(L, "%s%s", choices[1] != NULL ? ", " : " or ", *choices);
        lua_concat(L, 2);
    }
    sandbox_error(L, "unknown %s '%s'; use %s", what, given, lua_tostring(L, -1));
}

void
unpack_options(lua_State *L, int i, const char *const *names)
{
    lua_settop(L, i);
    for (int n = 0; names[n] != NULL; n++)
        lua_pushnil(L);
    if (lua_isnil(L, i))
        return;
    if (!lua_istable(L, i))
        sandbox_error(L, "the options must be a table, got %s", luaL_typename(L, i));
    for (lua_pushnil(L); lua_next(L, i);)
        lua_replace(L, i + 1 + check_choice(L, -2, "option", names));
}

struct t4_slice
push_prefix_end(lua_State *L, struct t4_slice *prefix)
{
    size_t n = prefix->len;

    sandbox_charge(L, n / 16);
    while (n > 0 && prefix->data[n - 1] == 0xff)
        n--;
    if (n == 0) {
        lua_pushlstring(L, "", 1);
    } else {
        char last = (char)(prefix->data[n - 1] + 1);

        lua_pushlstring(L, (const char *)prefix->data, n - 1);
        lua_pushlstring(L, &last, 1);
        lua_concat(L, 2);
    }
    if (prefix->len == 0)
        *prefix = to_slice(L, -1);
    return to_slice(L, -1);
}
