/*
 * lib_bytes.c - hex, base64, sha256, crc32c, and struct for binary records.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <isa-l/crc.h>
#include <math.h>
#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <openssl/sha.h>
#include <string.h>

#include "sandbox.h"

static struct t4_slice
check_input(lua_State *L)
{
    struct t4_slice s = check_bytes(L, 1, "the argument");

    sandbox_charge(L, 20 + s.len / 4);
    return s;
}

static int
push_hex(lua_State *L, struct t4_slice s)
{
    static const char digits[] = "0123456789abcdef";
    char *out = lua_newuserdata(L, 2 * s.len);

    for (size_t i = 0; i < s.len; i++) {
        out[2 * i] = digits[s.data[i] >> 4];
        out[2 * i + 1] = digits[s.data[i] & 15];
    }
    lua_pushlstring(L, out, 2 * s.len);
    return 1;
}

static int
hex_encode(lua_State *L)
{
    return push_hex(L, check_input(L));
}

static int
hex_decode(lua_State *L)
{
    struct t4_slice s = check_input(L);
    char *out = lua_newuserdata(L, s.len / 2);

    for (size_t i = 0; i < s.len; i += 2) {
        int high = OPENSSL_hexchar2int(s.data[i]),
            low = i + 1 < s.len ? OPENSSL_hexchar2int(s.data[i + 1]) : -1;

        if (high < 0 || low < 0)
            sandbox_error(L, "invalid hex at byte %d", (int)i + (high < 0 ? 1 : 2));
        out[i / 2] = (char)(high * 16 + low);
    }
    lua_pushlstring(L, out, s.len / 2);
    return 1;
}

static int
base64_encode(lua_State *L)
{
    struct t4_slice s = check_input(L);
    uint8_t *out = lua_newuserdata(L, (s.len + 2) / 3 * 4 + 1);

    lua_pushlstring(L, (char *)out, (size_t)EVP_EncodeBlock(out, s.data, (int)s.len));
    return 1;
}

/* Unlike OpenSSL's decoder alone, this accepts the URL alphabet and missing padding. */
static int
base64_decode(lua_State *L)
{
    struct t4_slice s = check_input(L);
    size_t valid =
        strspn((const char *)s.data, "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
                                     "abcdefghijklmnopqrstuvwxyz0123456789+/-_");
    uint8_t *out = lua_newuserdata(L, s.len + 1);

    for (int i = 0; i < 2 && s.len > 0 && s.data[s.len - 1] == '='; i++)
        s.len--;
    if (valid < s.len || s.len % 4 == 1)
        sandbox_error(L, "invalid base64 at byte %d", (int)valid + (valid < s.len));
    for (size_t at = 0; at < s.len; at += 4) {
        uint8_t group[] = "AAAA";

        for (size_t i = at; i < at + 4 && i < s.len; i++)
            group[i % 4] = s.data[i] == '-' ? '+' : s.data[i] == '_' ? '/' : s.data[i];
        EVP_DecodeBlock(out + at / 4 * 3, group, 4);
    }
    lua_pushlstring(L, (char *)out, s.len * 3 / 4);
    return 1;
}

static int
sha256(lua_State *L)
{
    struct t4_slice s = check_input(L);
    uint8_t digest[SHA256_DIGEST_LENGTH];

    sandbox_charge(L, 200);
    if (SHA256(s.data, s.len, digest) == NULL)
        sandbox_stop(vm_of(L), T4_END_MEMORY);
    return push_hex(L, (struct t4_slice){digest, sizeof digest});
}

static int
crc32c(lua_State *L)
{
    struct t4_slice s = check_input(L);

    lua_pushnumber(L, ~crc32_iscsi((uint8_t *)(uintptr_t)s.data, (int)s.len, UINT32_MAX));
    return 1;
}

/* --- struct ------------------------------------------------------------------------- */

struct format {
    const char *rest;
    bool big_endian;
    char kind; /* of the current field: i, I, d, c or s */
    size_t size;
};

static size_t
read_size(struct format *f, size_t otherwise)
{
    const char *start = f->rest;
    size_t n = 0;

    while (*f->rest >= '0' && *f->rest <= '9' && f->rest - start < 9)
        n = n * 10 + (size_t)(*f->rest++ - '0');
    return f->rest > start ? n : otherwise;
}

static bool
next_field(lua_State *L, struct format *f)
{
    for (;;) {
        char c = *f->rest++;

        sandbox_charge(L, 5);
        f->kind = c >= 'a' ? 'i' : 'I';
        switch (c) {
        case '\0': return false;
        case ' ': continue;
        case '<':
        case '>': f->big_endian = c == '>'; continue;
        case 'b':
        case 'B': f->size = 1; return true;
        case 'h':
        case 'H': f->size = 2; return true;
        case 'l':
        case 'L': f->size = 8; return true;
        case 'i':
        case 'I':
            f->size = read_size(f, 4);
            luaL_argcheck(L, f->size >= 1 && f->size <= 8, 1,
                          "an integer has 1 to 8 bytes");
            return true;
        case 'c':
        case 'd':
        case 's':
            f->kind = c;
            f->size = c == 'c' ? read_size(f, 1) : sizeof(double);
            return true;
        default: sandbox_error(L, "unknown format letter '%c'", c);
        }
    }
}

static unsigned
shift_of_byte(const struct format *f, size_t i)
{
    return 8 * (unsigned)(f->big_endian ? f->size - 1 - i : i);
}

static void
pack_number(lua_State *L, struct text *t, const struct format *f, int arg)
{
    double n = luaL_checknumber(L, arg), span = ldexp(1, 8 * (int)f->size);
    double lowest = f->kind == 'i' ? -span / 2 : 0;
    uint64_t bits;
    char bytes[8];

    memcpy(&bits, &n, sizeof bits);
    if (f->kind != 'd') {
        luaL_argcheck(L, is_integer(n) && n >= lowest && n < lowest + span, arg,
                      "the number does not fit the field");
        bits = (uint64_t)(int64_t)n;
    }
    for (size_t i = 0; i < f->size; i++)
        bytes[i] = (char)(bits >> shift_of_byte(f, i));
    text_add(t, L, bytes, f->size);
}

static int
struct_pack(lua_State *L)
{
    struct format f = {.rest = luaL_checkstring(L, 1)};
    struct text t;
    int arg = 2;

    text_start(&t, L);
    for (; next_field(L, &f); arg++) {
        luaL_argcheck(L, arg < t.slot, arg, "value expected");
        if (f.kind == 'c' || f.kind == 's') {
            size_t len;
            const char *s = luaL_checklstring(L, arg, &len);

            luaL_argcheck(L, len == (f.kind == 'c' ? f.size : strlen(s)), arg,
                          "the string does not fit the field");
            text_add(&t, L, s, len + (f.kind == 's'));
        } else {
            pack_number(L, &t, &f, arg);
        }
    }
    if (arg < t.slot && !lua_isnil(L, arg))
        sandbox_warn(
            L, "struct.pack ignores its argument %d: the format has no field for it",
            arg);
    text_push(&t, L);
    return 1;
}

static double
unpack_number(lua_State *L, const struct format *f, const uint8_t *bytes)
{
    uint64_t bits = 0, sign = (uint64_t)1 << (8 * f->size - 1);
    double n;

    for (size_t i = 0; i < f->size; i++)
        bits |= (uint64_t)bytes[i] << shift_of_byte(f, i);
    if (f->kind == 'd') {
        memcpy(&n, &bits, sizeof n);
        return isnan(n) ? NAN : n; /* LuaJIT keeps pointers in the bits of a NaN */
    }
    n = f->kind == 'i' ? (double)(int64_t)((bits ^ sign) - sign) : (double)bits;
    if (!is_integer(n))
        sandbox_error(L, "integer too large to be exact");
    return n;
}

static int
struct_unpack(lua_State *L)
{
    struct format f = {.rest = luaL_checkstring(L, 1)};
    struct t4_slice s = check_bytes(L, 2, "the data");
    uint64_t at =
        lua_isnoneornil(L, 3) ? 0 : (uint64_t)check_integer(L, 3, "the position") - 1;

    luaL_argcheck(L, at <= s.len, 3, "the position is outside the data");
    lua_settop(L, 2);
    for (; next_field(L, &f); at += f.size) {
        luaL_checkstack(L, 4, "too many fields");
        if (f.kind == 's')
            f.size = strnlen((const char *)s.data + at, s.len - at) + 1;
        luaL_argcheck(L, f.size <= s.len - at, 2, "the data is too short");
        if (f.kind == 'c' || f.kind == 's')
            push_slice(L, (struct t4_slice){s.data + at, f.size - (f.kind == 's')});
        else
            lua_pushnumber(L, unpack_number(L, &f, s.data + at));
    }
    lua_pushnumber(L, (double)at + 1);
    return lua_gettop(L) - 2;
}

void
bytes_open(lua_State *L)
{
    static const struct host_function hashes[] = {
        {"sha256", sha256, .most = 1},
        {"crc32c", crc32c, .most = 1},
        {0},
    };
    static const struct host_function hex[] = {
        {"hex.encode", hex_encode, .most = 1},
        {"hex.decode", hex_decode, .most = 1},
        {0},
    };
    static const struct host_function base64[] = {
        {"base64.encode", base64_encode, .most = 1},
        {"base64.decode", base64_decode, .most = 1},
        {0},
    };
    static const struct host_function records[] = {
        {"struct.pack", struct_pack, .most = VARIADIC},
        {"struct.unpack", struct_unpack, .most = 3},
        {0},
    };

    lib_add_host(L, "_G", hashes);
    lib_add_host(L, "hex", hex);
    lib_add_host(L, "base64", base64);
    lib_add_host(L, "struct", records);
}
