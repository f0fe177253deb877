/*
 * lib_kv.c - the tables kv and lease: the database as Lua functions.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <inttypes.h>
#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "sandbox.h"

enum { ROW_FUEL = 10, FIRST_PAGE = 8, LARGEST_PAGE = 256 };

/* The lowest key.  As a range_end, it means that there is no upper bound. */
static const struct t4_slice zero_byte = {(const uint8_t *)"", 1};

static bool
parse_decimal(struct t4_slice s, int64_t *n)
{
    char text[NUMBER_MAX] = "", *end;

    if (s.len == 0 || s.len >= sizeof text || s.data[0] <= ' ')
        return false;
    memcpy(text, s.data, s.len);
    errno = 0;
    *n = strtoll(text, &end, 10);
    return errno == 0 && end == text + s.len;
}

/* A lease id has 64 bits, more than a Lua number holds, so it is a decimal string. */
static void
push_lease(lua_State *L, int64_t id)
{
    char text[NUMBER_MAX];

    snprintf(text, sizeof text, "%" PRId64, id);
    lua_pushstring(L, text);
}

void
set_lease(lua_State *L, int64_t id)
{
    if (id != 0) {
        push_lease(L, id);
        lua_setfield(L, -2, "lease");
    }
}

static int64_t
check_lease(lua_State *L, int i)
{
    int64_t id;

    if (!parse_decimal(check_bytes(L, i, "the lease id"), &id))
        sandbox_error(L, "the lease id must be a decimal integer");
    return id;
}

static struct t4_slice
check_key(lua_State *L)
{
    struct t4_slice key = check_bytes(L, 1, "the key");

    if (key.len == 0)
        sandbox_error(L, "the key must not be empty");
    sandbox_charge(L, key.len / 16);
    return key;
}

/* nil counts as 0. */
static int64_t
check_count(lua_State *L, int i, const char *what)
{
    int64_t n = lua_isnoneornil(L, i) ? 0 : check_integer(L, i, what);

    if (n < 0)
        sandbox_error(L, "%s must not be negative", what);
    return n;
}

void
push_row(lua_State *L, const struct t4_row *row)
{
    if (row->version == 0) {
        lua_pushnil(L);
        return;
    }
    lua_createtable(L, 0, 6);
    set_slice(L, "key", row->key);
    set_slice(L, "value", row->value);
    set_number(L, "mod", row->mod_revision);
    set_number(L, "create", row->create_revision);
    set_number(L, "version", row->version);
    set_lease(L, row->lease);
}

static void
push_rows(lua_State *L, const struct t4_row *rows, size_t n)
{
    sandbox_charge(L, n * ROW_FUEL);
    json_push_array(L, n);
    for (size_t i = 0; i < n; i++) {
        push_row(L, &rows[i]);
        lua_rawseti(L, -2, (int)i + 1);
    }
}

/* --- reads -------------------------------------------------------------------------- */

static struct t4_row
read_row(lua_State *L, struct t4_slice key, int64_t revision)
{
    struct t4_row row = {0};

    HOST(L, HOST_FUEL, get, key, revision, &row);
    return row.version != 0 ? row : (struct t4_row){0};
}

/* Arguments: key, options. */
static struct t4_row
read_argument(lua_State *L)
{
    struct t4_slice key = check_key(L);

    unpack_options(L, 2, (const char *const[]){"rev", NULL});
    return read_row(L, key, check_count(L, 3, "rev"));
}

static int
kv_get(lua_State *L)
{
    struct t4_row row = read_argument(L);

    push_row(L, &row);
    return 1;
}

static int
kv_value(lua_State *L)
{
    struct t4_row row = read_argument(L);

    if (row.version == 0)
        lua_pushnil(L);
    else
        push_slice(L, row.value);
    vm_of(L)->last_value = lua_tostring(L, -1);
    vm_of(L)->last_mod = (double)row.mod_revision;
    lua_pushnumber(L, (double)row.mod_revision);
    return 2;
}

static int
kv_exists(lua_State *L)
{
    lua_pushboolean(L, read_argument(L).version != 0);
    return 1;
}

static int
kv_history(lua_State *L)
{
    struct t4_slice key = check_key(L);
    const struct t4_row *rows = NULL;
    size_t n = 0;
    int64_t limit;

    unpack_options(L, 2, (const char *const[]){"limit", NULL});
    limit = check_count(L, 3, "limit");
    HOST(L, HOST_FUEL, history, key, limit, &rows, &n);
    push_rows(L, rows, n);
    return 1;
}

static void
push_json(lua_State *L, struct t4_slice json, unsigned options)
{
    if (json.len == 0)
        lua_pushnil(L);
    else if (!json_push_decoded(L, json, options))
        sandbox_error(L, "the value format returned %s", lua_tostring(L, -1));
}

/* Arguments: row, options. */
static int
kv_decode(lua_State *L)
{
    enum { SHOW_SECRETS = 3, EXACT, KEY, VALUE, MOD };
    struct t4_slice name = {0}, value = {0};
    struct t4_row row = {.version = 1};

    if (lua_isnoneornil(L, 1)) { /* as kv.get returns for a missing key */
        lua_pushnil(L);
        return 1;
    }
    if (!lua_istable(L, 1))
        sandbox_error(L, "the row must be a table, got %s", luaL_typename(L, 1));
    unpack_options(L, 2, (const char *const[]){"show_secrets", "exact", NULL});
    push_field(L, 1, "key");
    push_field(L, 1, "value");
    push_field(L, 1, "mod");
    row.key = check_bytes(L, KEY, "the row's key");
    row.value = check_bytes(L, VALUE, "the row's value");
    row.mod_revision = check_count(L, MOD, "the row's mod");
    /* Nothing can interrupt a format, so its work is paid for in advance. */
    HOST(L, HOST_FUEL + row.key.len / 16 + 2 * row.value.len, decode, &row,
         lua_toboolean(L, SHOW_SECRETS) ? T4_RENDER_SECRETS : 0, &name, &value);
    push_json(L, value, lua_toboolean(L, EXACT) ? JSON_EXACT : 0);
    push_json(L, name, 0);
    return 2;
}

/* Arguments: from, to. */
static struct t4_scan
check_range(lua_State *L)
{
    struct t4_scan scan = {.size = sizeof scan};

    scan.key = check_bytes(L, 1, "the start of the range");
    scan.range_end = check_bytes(L, 2, "the end of the range");
    if (scan.range_end.len == 0)
        sandbox_error(L, "the end of the range must not be empty; \"\\0\" means no end");
    if (scan.key.len == 0)
        scan.key = zero_byte;
    sandbox_charge(L, (scan.key.len + scan.range_end.len) / 16);
    return scan;
}

/* Turns the arguments (prefix, ...) into (from, to, ...). */
static void
prefix_to_range(lua_State *L)
{
    struct t4_slice prefix = check_bytes(L, 1, "the prefix");

    push_prefix_end(L, &prefix);
    lua_insert(L, 2);
}

static int
compare(struct t4_slice a, struct t4_slice b)
{
    int order = memcmp(a.data, b.data, a.len < b.len ? a.len : b.len);

    return order != 0 ? order : (a.len > b.len) - (a.len < b.len);
}

static bool
is_below_end(struct t4_slice key, const struct t4_scan *scan)
{
    return compare(scan->range_end, zero_byte) == 0 || compare(key, scan->range_end) < 0;
}

/* Pushes the rows that follow the key at index `after` in the scan's order; nil: all. */
static size_t
push_page(lua_State *L, struct t4_scan scan, int after)
{
    const struct t4_row *rows = NULL;
    size_t n = 0;
    bool empty = false;

    if (!lua_isnil(L, after)) {
        struct t4_slice last = to_slice(L, after);

        if (scan.flags & T4_SCAN_DESCENDING) {
            empty = compare(last, scan.key) <= 0;
            if (is_below_end(last, &scan))
                scan.range_end = last;
        } else if (compare(last, scan.key) >= 0) {
            /* The next key is `last` with the NUL that ends every Lua string. */
            scan.key = (struct t4_slice){last.data, last.len + 1};
        }
    }
    if (!empty && is_below_end(scan.key, &scan))
        HOST(L, HOST_FUEL, scan, &scan, &rows, &n);
    push_rows(L, rows, n);
    return n;
}

/* An empty name would select more than the script meant. */
static struct t4_slice
check_selector(lua_State *L, int i, const char *what)
{
    struct t4_slice name = {0};

    if (!lua_isnil(L, i) && (name = check_bytes(L, i, what)).len == 0)
        sandbox_error(L, "%s must not be empty", what);
    return name;
}

/*
 * Arguments: from, to, options.  Leaves the options `after`, `object` and `namespace` at the
 * indexes 3 to 5.
 */
static struct t4_scan
check_scan(lua_State *L)
{
    static const char *const options[] = {"after", "object",    "namespace", "limit",
                                          "order", "keys_only", "rev",       NULL};
    static const char *const orders[] = {"asc", "desc", NULL};
    enum { AFTER = 4, OBJECT, NAMESPACE, LIMIT, ORDER, KEYS_ONLY, REV };
    struct t4_scan scan = check_range(L);

    unpack_options(L, 3, options);
    scan.limit = check_count(L, LIMIT, "limit");
    scan.revision = check_count(L, REV, "rev");
    if (!lua_isnil(L, ORDER) && check_choice(L, ORDER, "order", orders) == 1)
        scan.flags |= T4_SCAN_DESCENDING;
    if (lua_toboolean(L, KEYS_ONLY))
        scan.flags |= T4_SCAN_KEYS_ONLY;
    if (!lua_isnil(L, AFTER))
        check_bytes(L, AFTER, "after");
    scan.object = check_selector(L, OBJECT, "object");
    scan.name_space = check_selector(L, NAMESPACE, "namespace");
    lua_settop(L, NAMESPACE);
    lua_remove(L, 3);
    return scan;
}

static int
kv_range(lua_State *L)
{
    push_page(L, check_scan(L), 3);
    return 1;
}

static int
kv_prefix(lua_State *L)
{
    prefix_to_range(L);
    return kv_range(L);
}

/* Pages start small: a loop that ends early then conflicts with fewer writes. */
struct cursor {
    struct t4_scan scan; /* its limit is the size of the current page */
    int64_t remaining;   /* of the script's limit */
    int position, rows;  /* in the page */
};

/* Upvalues 1, 2, 4 and 5 keep the scan's strings alive. */
#define LAST_KEY lua_upvalueindex(3)
#define CURSOR lua_upvalueindex(6)
#define PAGE lua_upvalueindex(7)

static int
each_next(lua_State *L)
{
    struct cursor *c = lua_touserdata(L, CURSOR);

    if (c->position == c->rows && c->rows == c->scan.limit && c->remaining > 0) {
        int size = c->rows == 0             ? FIRST_PAGE
                   : c->rows < LARGEST_PAGE ? 2 * c->rows
                                            : c->rows;

        c->scan.limit = size < c->remaining ? size : c->remaining;
        c->rows = (int)push_page(L, c->scan, LAST_KEY);
        c->position = 0;
        c->remaining -= c->rows;
        lua_replace(L, PAGE);
    }
    if (c->position == c->rows)
        return 0;
    lua_rawgeti(L, PAGE, ++c->position);
    lua_getfield(L, -1, "key");
    lua_replace(L, LAST_KEY);
    return 1;
}

static int
kv_each(lua_State *L)
{
    struct cursor c = {0};

    host_run(L);
    prefix_to_range(L);
    c.scan = check_scan(L);
    c.remaining = c.scan.limit > 0 ? c.scan.limit : INT64_MAX;
    c.scan.limit = 0;
    memcpy(lua_newuserdata(L, sizeof c), &c, sizeof c);
    lua_pushnil(L);
    lua_pushcclosure(L, each_next, 7);
    return 1;
}

static int
kv_count(lua_State *L)
{
    const struct t4_row *rows = NULL;
    struct t4_scan scan;
    size_t n = 0;

    if (lua_gettop(L) == 1)
        prefix_to_range(L);
    scan = check_range(L);
    scan.flags = T4_SCAN_COUNT_ONLY;
    if (is_below_end(scan.key, &scan))
        HOST(L, HOST_FUEL, scan, &scan, &rows, &n);
    sandbox_charge(L, n * ROW_FUEL);
    lua_pushnumber(L, (double)n);
    return 1;
}

/* --- writes ------------------------------------------------------------------------- */

struct write {
    struct t4_slice key, value;
    int64_t lease, ttl;
    uint32_t flags;
};

static int64_t
check_ttl(lua_State *L, int i)
{
    int64_t ttl = check_integer(L, i, "ttl");

    if (ttl < 1)
        sandbox_error(L, "ttl must be at least 1 second");
    return ttl;
}

/* Arguments: key, value, options. */
static struct write
check_write(lua_State *L)
{
    static const char *const options[] = {"lease", "ttl", "ignore_value", "ignore_lease",
                                          NULL};
    enum { LEASE = 4, TTL, IGNORE_VALUE, IGNORE_LEASE };
    struct write w = {.key = check_key(L)};

    unpack_options(L, 3, options);
    if (!lua_toboolean(L, IGNORE_VALUE))
        w.value = check_bytes(L, 2, "the value");
    else if (lua_isnil(L, 2))
        w.flags |= T4_KEEP_VALUE;
    else
        sandbox_error(L, "with ignore_value, the value must be nil");
    if (lua_toboolean(L, IGNORE_LEASE))
        w.flags |= T4_KEEP_LEASE;
    if (!lua_isnil(L, LEASE))
        w.lease = check_lease(L, LEASE);
    if (!lua_isnil(L, TTL))
        w.ttl = check_ttl(L, TTL);
    if ((w.lease != 0) + (w.ttl != 0) + lua_toboolean(L, IGNORE_LEASE) > 1)
        sandbox_error(L, "use only one of lease, ttl and ignore_lease");
    return w;
}

static void
write_row(lua_State *L, struct write w, struct t4_row *previous)
{
    if (w.ttl != 0)
        HOST(L, HOST_FUEL, lease_grant, w.ttl, &w.lease);
    HOST(L, HOST_FUEL + w.value.len / 16, put, w.key, w.value, w.lease, w.flags,
         previous);
}

static int
kv_put(lua_State *L)
{
    struct t4_row previous = {0};

    write_row(L, check_write(L), &previous);
    push_row(L, &previous);
    return 1;
}

static int
kv_cas(lua_State *L)
{
    int64_t expected = check_integer(L, 2, "the expected revision");
    struct t4_row row;
    struct write w;

    lua_remove(L, 2);
    w = check_write(L);
    row = read_row(L, w.key, 0);
    if (expected == 0 ? row.version != 0 : row.mod_revision != expected) {
        lua_pushboolean(L, 0);
        push_row(L, &row);
        return 2;
    }
    write_row(L, w, NULL);
    lua_pushboolean(L, 1);
    return 1;
}

static int
kv_incr(lua_State *L)
{
    struct write w = {.key = check_key(L)};
    int64_t by = lua_isnoneornil(L, 2) ? 1 : check_integer(L, 2, "the increment"), n = 0;
    struct t4_row row = read_row(L, w.key, 0);
    char text[NUMBER_MAX];

    if (row.version != 0 && !parse_decimal(row.value, &n))
        sandbox_error(L, "the value of '%s' is not an integer", lua_tostring(L, 1));
    if (__builtin_add_overflow(n, by, &n) || !is_integer((double)n))
        sandbox_error(L, "the value of '%s' would be too large to be exact",
                      lua_tostring(L, 1));
    w.value = (struct t4_slice){(uint8_t *)text, format_number(text, (double)n)};
    w.flags = row.lease != 0 ? T4_KEEP_LEASE : 0;
    write_row(L, w, NULL);
    lua_pushnumber(L, (double)n);
    return 1;
}

static int
kv_delete(lua_State *L)
{
    struct t4_slice key = check_key(L), no_end = {0};
    struct t4_row previous = {0};
    int64_t count = 0;

    /* With only a warning, the script would go on as if the keys were gone. */
    if (lua_istable(L, 2) && push_field(L, 2, "prefix") && lua_toboolean(L, -1))
        sandbox_error(L, "kv.delete has no option 'prefix'; use kv.delete_prefix");
    HOST(L, HOST_FUEL, remove, key, no_end, &count, &previous);
    push_row(L, &previous);
    return 1;
}

static int
kv_delete_range(lua_State *L)
{
    struct t4_scan range = check_range(L);
    int64_t count = 0;

    if (is_below_end(range.key, &range))
        HOST(L, HOST_FUEL, remove, range.key, range.range_end, &count, NULL);
    sandbox_charge(L, (uint64_t)count * ROW_FUEL);
    lua_pushnumber(L, (double)count);
    return 1;
}

static int
kv_delete_prefix(lua_State *L)
{
    prefix_to_range(L);
    return kv_delete_range(L);
}

/* --- waiting ------------------------------------------------------------------------ */

static int
kv_wait(lua_State *L)
{
    int64_t us = -1;
    int32_t waits;

    if (!lua_isnoneornil(L, 1)) {
        double seconds = lua_tonumber(L, 1);

        if (lua_type(L, 1) != LUA_TNUMBER || isnan(seconds))
            sandbox_error(L, "the time to wait must be a number of seconds");
        us = (int64_t)round(fmin(fmax(seconds, 0), 1e9) * 1e6);
    }
    waits = HOST_BEGIN(L, CONTEXT_FUEL, wait, us);
    sandbox_return(vm_of(L), T4_OK);
    lua_pushboolean(L, waits);
    return 1;
}

/* --- revisions and ids -------------------------------------------------------------- */

static int
kv_rev(lua_State *L)
{
    lua_pushnumber(L, (double)host_revision(L));
    return 1;
}

static int
kv_uid(lua_State *L)
{
    struct t4_slice id = {0};

    HOST(L, CONTEXT_FUEL, unique_id, &id);
    push_slice(L, id);
    return 1;
}

/* kv.REV is fetched on demand, because it makes every other commit a conflict. */
static int
kv_index(lua_State *L)
{
    struct t4_slice token = {0};

    if (strcmp(luaL_checkstring(L, 2), "REV") != 0)
        return 0;
    HOST(L, CONTEXT_FUEL, revision_token, &token);
    push_slice(L, token);
    return 1;
}

/* --- leases ------------------------------------------------------------------------- */

/* Ends a host call.  If the lease does not exist, pushes nil and returns false. */
static bool
lease_found(lua_State *L, t4_status status)
{
    sandbox_return(vm_of(L), status == T4_E_NOTFOUND ? T4_OK : status);
    if (status != T4_OK)
        lua_pushnil(L);
    return status == T4_OK;
}

static int
lease_grant(lua_State *L)
{
    int64_t ttl = check_ttl(L, 1), id = 0;

    HOST(L, HOST_FUEL, lease_grant, ttl, &id);
    push_lease(L, id);
    return 1;
}

static int
lease_revoke(lua_State *L)
{
    int64_t id = check_lease(L, 1);

    lua_pushboolean(L, lease_found(L, HOST_BEGIN(L, HOST_FUEL, lease_revoke, id)));
    return 1;
}

static int
lease_keepalive(lua_State *L)
{
    int64_t id = check_lease(L, 1), ttl = 0;

    if (lease_found(L, HOST_BEGIN(L, HOST_FUEL, lease_keepalive, id, &ttl)))
        lua_pushnumber(L, (double)ttl);
    return 1;
}

static int
lease_ttl(lua_State *L)
{
    int64_t id = check_lease(L, 1), left = 0, granted = 0;

    if (!lease_found(L, HOST_BEGIN(L, HOST_FUEL, lease_ttl, id, &left, &granted)))
        return 1;
    lua_pushnumber(L, (double)left);
    lua_pushnumber(L, (double)granted);
    return 2;
}

static int
lease_keys(lua_State *L)
{
    int64_t id = check_lease(L, 1);
    const struct t4_slice *keys = NULL;
    size_t n = 0;

    if (lease_found(L, HOST_BEGIN(L, HOST_FUEL, lease_keys, id, &keys, &n))) {
        sandbox_charge(L, n * ROW_FUEL);
        push_slices(L, keys, n);
    }
    return 1;
}

void
kv_open(lua_State *L)
{
    static const struct host_function kv[] = {
        {"kv.get", kv_get, .most = 2, .has_options = true},
        {"kv.value", kv_value, .most = 2, .has_options = true},
        {"kv.exists", kv_exists, .most = 2, .has_options = true},
        {"kv.history", kv_history, .most = 2, .has_options = true},
        {"kv.decode", kv_decode, .most = 2, .has_options = true},
        {"kv.range", kv_range, .most = 3, .has_options = true},
        {"kv.prefix", kv_prefix, .most = 2, .has_options = true},
        {"kv.each", kv_each, .most = 2, .has_options = true},
        {"kv.count", kv_count, .most = 2},
        {"kv.put", kv_put, .most = 3, .has_options = true},
        {"kv.cas", kv_cas, .most = 4, .has_options = true},
        {"kv.incr", kv_incr, .most = 2},
        {"kv.delete", kv_delete, .most = 1},
        {"kv.delete_range", kv_delete_range, .most = 2},
        {"kv.delete_prefix", kv_delete_prefix, .most = 1},
        {"kv.wait", kv_wait, .most = 1},
        {"kv.rev", kv_rev, .most = 0},
        {"kv.uid", kv_uid, .most = 0},
        {0},
    };
    static const struct host_function lease[] = {
        {"lease.grant", lease_grant, .most = 1},
        {"lease.revoke", lease_revoke, .most = 1},
        {"lease.keepalive", lease_keepalive, .most = 1},
        {"lease.ttl", lease_ttl, .most = 1},
        {"lease.keys", lease_keys, .most = 1},
        {0},
    };

    lib_add_host(L, "kv", kv);
    lib_set_index(L, "kv", kv_index);
    lib_add_host(L, "lease", lease);
}
