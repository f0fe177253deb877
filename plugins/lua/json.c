/*
 * json.c - JSON (RFC 8259) to Lua values and back.
 *
 * A JSON library would allocate outside the arena and could not be interrupted.  This
 * code builds Lua values directly, charges fuel as it goes, and runs no metamethods.
 *
 * The decoder accepts every valid text.  Only fuel and memory stop it, which no script can
 * catch.  So a trigger that calls it with pcall cannot mistake valid JSON for something else.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <float.h>
#include <math.h>
#include <openssl/crypto.h>
#include <string.h>

#include "sandbox.h"

enum {
    STACKED_DEPTH = 64, /* the decoder keeps so many levels on the Lua stack */
    ENCODE_DEPTH = 512, /* bounds the C stack */
    VALUE_FUEL = 5,
    FRACTION_FUEL = 100
};

static const char escape_letters[] = "\"\\bfnrt/", escaped_bytes[] = "\"\\\b\f\n\r\t/";

void
json_push_array(lua_State *L, size_t n)
{
    lua_createtable(L, (int)n, 0);
    lua_rawgeti(L, LUA_REGISTRYINDEX, SLOT_ARRAY);
    lua_setmetatable(L, -2);
}

/* Skips the characters that stand for themselves in a JSON string. */
static const uint8_t *
skip_plain(const uint8_t *p, const uint8_t *end)
{
    while (p < end && *p >= ' ' && *p != '"' && *p != '\\') {
        size_t len = *p < 0x80 ? 1 : utf8_length(p, (size_t)(end - p));

        if (len == 0)
            break;
        p += len;
    }
    return p;
}

/* --- decoding ----------------------------------------------------------------------- */

struct decoder {
    lua_State *L;
    const uint8_t *at, *end;
    unsigned options;
    const char *error;
    int depth;
    int outer; /* a stack slot: nil, or a table of the levels beyond STACKED_DEPTH */
};

static bool
refuse(struct decoder *d, const char *why)
{
    d->error = why;
    return false;
}

static bool
take(struct decoder *d, char c)
{
    if (d->at == d->end || *d->at != c)
        return false;
    d->at++;
    return true;
}

static void
skip_space(struct decoder *d)
{
    while (take(d, ' ') || take(d, '\n') || take(d, '\r') || take(d, '\t'))
        continue;
}

static bool
take_token(struct decoder *d, char c)
{
    skip_space(d);
    return take(d, c);
}

static bool
take_word(struct decoder *d, const char *word)
{
    size_t n = strlen(word);

    if ((size_t)(d->end - d->at) < n || memcmp(d->at, word, n) != 0)
        return false;
    d->at += n;
    return true;
}

static bool
take_digits(struct decoder *d)
{
    const uint8_t *start = d->at;

    while (d->at < d->end && *d->at >= '0' && *d->at <= '9')
        d->at++;
    return d->at > start;
}

/* Reads \uXXXX. */
static bool
take_code_unit(struct decoder *d, uint32_t *unit)
{
    *unit = 0;
    if (!take_word(d, "\\u"))
        return false;
    for (int i = 0; i < 4; i++) {
        if (d->at == d->end || OPENSSL_hexchar2int(*d->at) < 0)
            return false;
        *unit = *unit << 4 | (uint32_t)OPENSSL_hexchar2int(*d->at++);
    }
    return true;
}

static bool
decode_escape(struct decoder *d, struct text *t)
{
    static const uint8_t first_byte[] = {0, 0, 0xc0, 0xe0, 0xf0};
    const char *letter =
        d->end - d->at < 2 ? NULL
                           : memchr(escape_letters, d->at[1], sizeof escape_letters - 1);
    uint32_t c, low;
    char utf8[4];
    size_t len;

    if (letter != NULL) {
        text_add(t, d->L, &escaped_bytes[letter - escape_letters], 1);
        d->at += 2;
        return true;
    }
    if (!take_code_unit(d, &c))
        return refuse(d, "invalid escape");
    /* A surrogate without a partner is encoded like a character, as in WTF-8. */
    if (c >= 0xd800 && c <= 0xdbff) {
        const uint8_t *next = d->at;

        if (take_code_unit(d, &low) && low >= 0xdc00 && low <= 0xdfff)
            c = 0x10000 + ((c - 0xd800) << 10) + (low - 0xdc00);
        else
            d->at = next;
    }
    len = c < 0x80 ? 1 : c < 0x800 ? 2 : c < 0x10000 ? 3 : 4;
    for (size_t i = len - 1; i > 0; i--, c >>= 6)
        utf8[i] = (char)(0x80 | (c & 0x3f));
    utf8[0] = (char)(first_byte[len] | c);
    text_add(t, d->L, utf8, len);
    return true;
}

/* Starts after the opening quote. */
static bool
decode_string(struct decoder *d)
{
    const uint8_t *stop = skip_plain(d->at, d->end);
    struct text t;

    if (stop < d->end && *stop == '"') {
        lua_pushlstring(d->L, (const char *)d->at, (size_t)(stop - d->at));
        d->at = stop + 1;
        return true;
    }
    for (text_start(&t, d->L);; stop = skip_plain(d->at, d->end)) {
        text_add(&t, d->L, (const char *)d->at, (size_t)(stop - d->at));
        d->at = stop;
        if (take(d, '"'))
            break;
        if (d->at == d->end)
            return refuse(d, "unterminated string");
        if (*d->at != '\\')
            return refuse(d, *d->at < ' ' ? "control character in a string"
                                          : "invalid UTF-8");
        if (!decode_escape(d, &t))
            return false;
    }
    text_push(&t, d->L);
    return true;
}

/* Reads a number's text.  *whole: it has no fraction and no exponent. */
static bool
take_number(struct decoder *d, bool *whole)
{
    const uint8_t *integer_end;

    take(d, '-');
    if (!take(d, '0') && !take_digits(d))
        return refuse(d, "expected a value");
    integer_end = d->at;
    if (take(d, '.') && !take_digits(d))
        return refuse(d, "expected a digit");
    if (take(d, 'e') || take(d, 'E')) {
        if (!take(d, '+'))
            take(d, '-');
        if (!take_digits(d))
            return refuse(d, "expected a digit");
    }
    *whole = d->at == integer_end;
    return true;
}

/* Copies a number's digits without leading and trailing zeros.  False: they do not fit. */
static bool
significant_digits(char out[NUMBER_MAX], const char *text)
{
    size_t n = 0, end = 0;

    for (; *text != '\0' && (*text | 0x20) != 'e'; text++) {
        if (*text < '0' || (*text == '0' && (n == 0 || n == NUMBER_MAX - 1)))
            continue;
        if (n == NUMBER_MAX - 1)
            return false;
        out[n++] = *text;
        end = *text != '0' ? n : end;
    }
    out[end] = '\0';
    return true;
}

/* Would n, the double nearest to `text`, be encoded as the same value? */
static bool
survives_as_double(lua_State *L, const char *text, double n)
{
    char encoded[NUMBER_MAX], before[NUMBER_MAX], after[NUMBER_MAX];

    if (!significant_digits(before, text))
        return false;
    if (strlen(before) <= DBL_DIG && (isnormal(n) || before[0] == '\0'))
        return true;
    sandbox_charge(L, FRACTION_FUEL);
    format_number(encoded, n);
    return significant_digits(after, encoded) && strcmp(before, after) == 0;
}

/* Replaces the text on top of the stack. */
static void
make_exact_number(lua_State *L)
{
    struct t4_slice text = to_slice(L, -1);

    memcpy(lua_newuserdata(L, text.len), text.data, text.len);
    lua_rawgeti(L, LUA_REGISTRYINDEX, SLOT_NUMBER);
    lua_setmetatable(L, -2);
    lua_replace(L, -2);
}

static bool
decode_number(struct decoder *d)
{
    const uint8_t *start = d->at;
    bool whole = false, fits;
    double n;

    if (!take_number(d, &whole))
        return false;
    /* Unlike strtod(), LuaJIT's conversion ignores the locale. */
    lua_pushlstring(d->L, (const char *)start, (size_t)(d->at - start));
    n = lua_tonumber(d->L, -1);
    fits = (n != 0 || lua_isnumber(d->L, -1)) && (whole ? is_integer(n) : isfinite(n));
    if (d->options & JSON_EXACT) {
        if (!fits || (!whole && !survives_as_double(d->L, lua_tostring(d->L, -1), n))) {
            make_exact_number(d->L);
            return true;
        }
    } else if (!fits) { /* a lease id, say: keep its digits */
        return !(d->options & JSON_STRICT) ||
               refuse(d, whole ? "integer too large to be exact" : "number out of range");
    }
    lua_pop(d->L, 1);
    lua_pushnumber(d->L, n);
    return true;
}

static bool
decode_scalar(struct decoder *d)
{
    if (take(d, '"'))
        return decode_string(d);
    if (take_word(d, "true"))
        lua_pushboolean(d->L, 1);
    else if (take_word(d, "false"))
        lua_pushboolean(d->L, 0);
    else if (take_word(d, "null"))
        lua_pushlightuserdata(d->L, NULL);
    else
        return decode_number(d);
    return true;
}

/* Pushes the key of the next member: its position in an array, or for 0 its name. */
static bool
decode_key(struct decoder *d, int position)
{
    if (position > 0) {
        lua_pushinteger(d->L, position);
        return true;
    }
    if (!take_token(d, '"'))
        return refuse(d, "expected a name in double quotes");
    return decode_string(d) && (take_token(d, ':') || refuse(d, "expected ':'"));
}

/*
 * Each open level has two values on the stack: its table, and the key of the member that
 * is being read.  The stack is small, so deep levels move their parent's to d->outer.
 * In both functions, the inner level's table is on top.
 */
static void
open_level(struct decoder *d)
{
    int moved = d->depth++ - STACKED_DEPTH;

    luaL_checkstack(d->L, 8, "JSON");
    if (moved < 0)
        return;
    if (lua_isnil(d->L, d->outer)) {
        lua_newtable(d->L);
        lua_replace(d->L, d->outer);
    }
    lua_insert(d->L, -3);
    lua_rawseti(d->L, d->outer, 2 * moved + 1);
    lua_rawseti(d->L, d->outer, 2 * moved + 2);
}

static void
close_level(struct decoder *d)
{
    int moved = --d->depth - STACKED_DEPTH;

    for (int i = 2; moved >= 0 && i > 0; i--) {
        lua_rawgeti(d->L, d->outer, 2 * moved + i);
        lua_insert(d->L, -2);
    }
}

/* Stores a finished value, and closes the levels that end with it. */
static bool
end_member(struct decoder *d)
{
    for (; d->depth > 0; close_level(d)) {
        bool in_array = lua_type(d->L, -2) == LUA_TNUMBER;
        int next = in_array ? (int)lua_tointeger(d->L, -2) + 1 : 0;

        lua_rawset(d->L, -3);
        if (take_token(d, ','))
            return decode_key(d, next);
        if (!take(d, in_array ? ']' : '}'))
            return refuse(d, in_array ? "expected ',' or ']'" : "expected ',' or '}'");
    }
    return true;
}

/* Reads a scalar, an empty container, or the start of another one. */
static bool
decode_step(struct decoder *d)
{
    bool array = take_token(d, '[');

    sandbox_charge(d->L, VALUE_FUEL);
    if (array)
        json_push_array(d->L, 0);
    else if (take(d, '{'))
        lua_createtable(d->L, 0, 4);
    else
        return decode_scalar(d) && end_member(d);
    if (take_token(d, array ? ']' : '}'))
        return end_member(d);
    open_level(d);
    return decode_key(d, array);
}

bool
json_push_decoded(lua_State *L, struct t4_slice text, unsigned options)
{
    struct decoder d = {L,
                        text.data,
                        text.data + text.len,
                        options,
                        "unexpected text after the value",
                        .outer = lua_gettop(L) + 1};
    bool valid;

    sandbox_charge(L, text.len / 8);
    lua_pushnil(L);
    if (!(options & JSON_STRICT))
        take_word(&d, "\xef\xbb\xbf"); /* many readers skip a byte order mark */
    do
        valid = decode_step(&d);
    while (valid && d.depth > 0);
    if (valid)
        skip_space(&d);
    valid = valid && d.at == d.end;
    if (!valid)
        lua_pushfstring(L, "invalid JSON at byte %d: %s", (int)(d.at - text.data) + 1,
                        d.error);
    lua_replace(L, d.outer);
    lua_settop(L, d.outer);
    return valid;
}

/* --- encoding ----------------------------------------------------------------------- */

/* The tables that are being encoded, innermost first. */
struct level {
    const struct level *outer;
    const void *table;
};

static void encode_value(lua_State *L, struct text *t, const struct level *outer);

static void
encode_string(lua_State *L, struct text *t)
{
    struct t4_slice s = to_slice(L, -1);
    const uint8_t *end = s.data + s.len;

    sandbox_charge(L, s.len / 16);
    text_add(t, L, "\"", 1);
    for (const uint8_t *p = s.data; p < end; p++) {
        const uint8_t *start = p;
        const char *known;
        char escape[8] = "\\";

        p = skip_plain(p, end);
        text_add(t, L, (const char *)start, (size_t)(p - start));
        if (p == end)
            break;
        if (*p == 0xed && end - p > 2 && (p[1] & 0xe0) == 0xa0 && (p[2] & 0xc0) == 0x80) {
            /* An unpaired surrogate, as decode_escape() leaves it. */
            snprintf(escape, sizeof escape, "\\ud%03x",
                     (p[1] & 0x3fu) << 6 | (p[2] & 0x3fu));
            text_add(t, L, escape, strlen(escape));
            p += 2;
            continue;
        }
        if (*p >= 0x80)
            sandbox_error(
                L, "cannot encode a string that is not UTF-8 as JSON; use base64.encode");
        known = memchr(escaped_bytes, *p, sizeof escaped_bytes - 1);
        if (known != NULL)
            escape[1] = escape_letters[known - escaped_bytes];
        else
            snprintf(escape, sizeof escape, "\\u%04x", *p);
        text_add(t, L, escape, strlen(escape));
    }
    text_add(t, L, "\"", 1);
}

static bool
is_array(lua_State *L, int table)
{
    bool marked = false;

    if (lua_getmetatable(L, table)) {
        lua_rawgeti(L, LUA_REGISTRYINDEX, SLOT_ARRAY);
        marked = lua_rawequal(L, -1, -2);
        lua_pop(L, 2);
    }
    return marked || lua_objlen(L, table) > 0;
}

static noreturn void
refuse_keys(lua_State *L)
{
    sandbox_error(
        L, "cannot encode a table as JSON unless its keys are all strings, or 1 to n");
}

static void
encode_array(lua_State *L, struct text *t, int table, const struct level *level)
{
    int n = 0;

    for (lua_pushnil(L); lua_next(L, table); lua_pop(L, 1))
        n++;
    sandbox_charge(L, (uint64_t)n);
    text_add(t, L, "[", 1);
    for (int i = 1; i <= n; i++) {
        lua_rawgeti(L, table, i);
        if (lua_isnil(L, -1))
            refuse_keys(L);
        if (i > 1)
            text_add(t, L, ",", 1);
        encode_value(L, t, level);
    }
    text_add(t, L, "]", 1);
}

/* Names are sorted, so that equal tables give equal texts on every server. */
static void
encode_object(lua_State *L, struct text *t, int table, const struct level *level)
{
    int n = push_sorted_keys(L, table);

    text_add(t, L, "{", 1);
    for (int i = 1; i <= n; i++) {
        lua_rawgeti(L, -1, i);
        if (lua_type(L, -1) != LUA_TSTRING)
            refuse_keys(L);
        if (i > 1)
            text_add(t, L, ",", 1);
        encode_string(L, t);
        text_add(t, L, ":", 1);
        lua_rawget(L, table);
        encode_value(L, t, level);
    }
    text_add(t, L, "}", 1);
    lua_pop(L, 1);
}

static void
encode_number(lua_State *L, struct text *t, double n)
{
    char text[NUMBER_MAX];

    if (!isfinite(n))
        sandbox_error(L, "cannot encode infinity or NaN as JSON");
    if (!is_integer(n))
        sandbox_charge(L, FRACTION_FUEL);
    text_add(t, L, text, format_number(text, n));
}

static void
encode_table(lua_State *L, struct text *t, int table, const struct level *outer)
{
    const struct level level = {outer, lua_topointer(L, table)};
    int depth = 1;

    for (; outer != NULL; outer = outer->outer, depth++)
        if (outer->table == level.table)
            sandbox_error(L, "cannot encode a table as JSON: it contains itself");
    if (depth > ENCODE_DEPTH)
        sandbox_error(
            L,
            "cannot encode a table as JSON: it is nested too deeply (limit: %d levels)",
            ENCODE_DEPTH);
    sandbox_charge(L, (uint64_t)depth / 64);
    luaL_checkstack(L, 12, "JSON");
    (is_array(L, table) ? encode_array : encode_object)(L, t, table, &level);
}

/* Pops the value. */
static void
encode_value(lua_State *L, struct text *t, const struct level *outer)
{
    int i = lua_gettop(L);

    sandbox_charge(L, VALUE_FUEL);
    switch (lua_type(L, i)) {
    case LUA_TNIL:
    case LUA_TLIGHTUSERDATA: text_add(t, L, "null", 4); break;
    case LUA_TBOOLEAN:
        if (lua_toboolean(L, i))
            text_add(t, L, "true", 4);
        else
            text_add(t, L, "false", 5);
        break;
    case LUA_TNUMBER: encode_number(L, t, lua_tonumber(L, i)); break;
    case LUA_TSTRING: encode_string(L, t); break;
    case LUA_TUSERDATA: text_add(t, L, lua_touserdata(L, i), lua_objlen(L, i)); break;
    case LUA_TTABLE: encode_table(L, t, i, outer); break;
    default: sandbox_error(L, "cannot encode a %s as JSON", luaL_typename(L, i));
    }
    lua_pop(L, 1);
}

struct t4_slice
json_push_encoded(lua_State *L, int i)
{
    struct text t;

    text_start(&t, L);
    lua_pushvalue(L, i);
    encode_value(L, &t, NULL);
    text_push(&t, L);
    return to_slice(L, -1);
}

/* --- the library -------------------------------------------------------------------- */

static int
json_encode(lua_State *L)
{
    luaL_checkany(L, 1);
    json_push_encoded(L, 1);
    return 1;
}

static int
json_decode(lua_State *L)
{
    struct t4_slice text = check_bytes(L, 1, "the JSON text");

    unpack_options(L, 2, (const char *const[]){"strict", "exact", NULL});
    if (!json_push_decoded(L, text,
                           (lua_toboolean(L, 3) ? JSON_STRICT : 0u) |
                               (lua_toboolean(L, 4) ? JSON_EXACT : 0u)))
        sandbox_error(L, "%s", lua_tostring(L, -1));
    return 1;
}

static int
json_number(lua_State *L)
{
    struct t4_slice text = check_bytes(L, 1, "the number");
    struct decoder d = {L, text.data, text.data + text.len, .options = JSON_EXACT};

    sandbox_charge(L, text.len / 8);
    if (!decode_number(&d) || d.at != d.end)
        sandbox_error(L, "json.number needs the text of a JSON number");
    return 1;
}

static int
number_tostring(lua_State *L)
{
    check_bytes(L, 1, "the number");
    return 1;
}

static int
number_equal(lua_State *L)
{
    check_bytes(L, 1, "the number");
    check_bytes(L, 2, "the number");
    lua_pushboolean(L, lua_rawequal(L, 1, 2));
    return 1;
}

static int
number_concat(lua_State *L)
{
    check_bytes(L, 1, "an operand of ..");
    check_bytes(L, 2, "an operand of ..");
    lua_concat(L, 2);
    return 1;
}

static int
json_array(lua_State *L)
{
    if (lua_isnoneornil(L, 1)) {
        json_push_array(L, 0);
        return 1;
    }
    luaL_checktype(L, 1, LUA_TTABLE);
    luaL_argcheck(L, !luaL_getmetafield(L, 1, "__metatable"), 1,
                  "its metatable is protected");
    lua_settop(L, 1);
    lua_rawgeti(L, LUA_REGISTRYINDEX, SLOT_ARRAY);
    lua_setmetatable(L, 1);
    return 1;
}

static int
json_type(lua_State *L)
{
    luaL_checkany(L, 1);
    if (lua_istable(L, 1))
        lua_pushstring(L, is_array(L, 1) ? "array" : "object");
    else if (is_exact_number(L, 1))
        lua_pushliteral(L, "number");
    else
        lua_pushstring(L, lua_islightuserdata(L, 1) ? "null" : luaL_typename(L, 1));
    return 1;
}

void
json_open(lua_State *L)
{
    static const struct host_function functions[] = {
        {"json.encode", json_encode, .most = 1},
        {"json.decode", json_decode, .most = 2, .has_options = true},
        {"json.array", json_array, .most = 1},
        {"json.number", json_number, .most = 1},
        {"json.type", json_type, .most = 1},
        {0},
    };
    static const luaL_Reg exact[] = {
        {"__tostring", number_tostring},
        {"__eq", number_equal},
        {"__concat", number_concat},
        {NULL, NULL},
    };

    lib_add_host(L, "json", functions);
    lua_getfield(L, 1, "json");
    lua_pushlightuserdata(L, NULL);
    lua_setfield(L, -2, "null");
    lua_pop(L, 1);
    lua_newtable(L);
    lua_rawseti(L, LUA_REGISTRYINDEX, SLOT_ARRAY);
    lua_newtable(L);
    luaL_setfuncs(L, exact, 0);
    lua_rawseti(L, LUA_REGISTRYINDEX, SLOT_NUMBER);
}
